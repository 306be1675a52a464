#!/usr/bin/env python3
"""Rolling upgrades with two builds: kiwi-server, and kiwi-server-next, which is one feature level ahead and knows a
command more (next_build.cc). --next names the second one."""
import pathlib
import sys
import threading

from cluster_group import Group
from resp import RespError
from server import ROOT, Server, wait_until
from stories import run_stories

NEXT = str(ROOT / "build" / "tests" / "integration" / "kiwi-server-next")


def ask(server, *args):
    with server.client(timeout=60) as client:
        return client.command(*args)


def replace_build(server, binary):
    assert server.stop() == 0
    server.binary = binary
    server.start()


def assert_refuses_to_start(server, binary):
    """An older build than the data need ends with the reason, and leaves them to the newer one."""
    newer = server.binary
    assert server.stop() == 0
    server.binary = binary
    server.start(wait=False)
    assert server.wait_exit(60) == 1
    assert "at feature level 2, and this build supports 1" in server.log_tail()
    server.binary = newer
    server.start()


class Writer(threading.Thread):
    """Counts through all nodes by turns. What was acknowledged must be there at the end."""

    def __init__(self, servers):
        super().__init__()
        self.servers = servers
        self.ended = threading.Event()
        self.acknowledged = self.sent = 0

    def run(self):
        while not self.ended.is_set():
            server = self.servers[self.sent % len(self.servers)]
            self.sent += 1
            try:
                reply = ask(server, "INCR", "counter")
            except OSError:
                continue  # it is being replaced
            self.acknowledged += not isinstance(reply, RespError)

    def end(self):
        self.ended.set()
        self.join()


def assert_not_yet(server):
    reply = ask(server, "NEXTSET", "k", "v")
    assert isinstance(reply, RespError) and "needs feature level 2" in reply, reply
    with server.client(timeout=60) as client:
        assert client.command("MULTI") == "OK"
        assert "needs feature level 2" in client.command("NEXTSET", "k", "v")
        assert "EXECABORT" in client.command("EXEC")


def a_new_command_waits_for_the_last_node(binary):
    with Group(binary) as group:
        writer = Writer(group.servers)
        writer.start()
        try:
            # The leader last: newer followers forward to it meanwhile.
            leader = group.leader()
            order = [s for s in group.servers if s is not leader] + [leader]
            for number, server in enumerate(order):
                for old in order[number:]:
                    assert "unknown command" in ask(old, "NEXTSET", "k", "v")
                for new in order[:number]:
                    assert_not_yet(new)
                replace_build(server, NEXT)
                group.leader()
            for number, server in enumerate(order):
                wait_until("the new command works on every node",
                           lambda s=server, n=number: ask(s, "NEXTSET", f"k{n}", "v") == "OK")
        finally:
            writer.end()
        assert writer.acknowledged > 0
        for server in order:
            assert ask(server, "GET", "k") is None, "what was refused has no effect"
            assert [ask(server, "GET", f"k{n}") for n in range(3)] == [b"v"] * 3
            assert writer.acknowledged <= int(ask(server, "GET", "counter")) <= writer.sent
        wait_until("all nodes have the same data", lambda: len({ask(s, "DEBUG", "DIGEST") for s in order}) == 1)
        assert_refuses_to_start(order[0], binary)


def a_lone_server_is_upgraded_at_once(binary):
    with Server(binary) as server:
        assert ask(server, "SET", "a", "b") == "OK"
        assert "unknown command" in ask(server, "NEXTSET", "k", "v")
        replace_build(server, NEXT)
        assert ask(server, "NEXTSET", "k", "v") == "OK"
        assert_refuses_to_start(server, binary)
        assert (ask(server, "GET", "a"), ask(server, "GET", "k")) == (b"b", b"v")


if __name__ == "__main__":
    if "--next" in sys.argv:
        at = sys.argv.index("--next")
        NEXT = str(pathlib.Path(sys.argv[at + 1]).resolve())
        del sys.argv[at:at + 2]
    sys.exit(run_stories([a_new_command_waits_for_the_last_node, a_lone_server_is_upgraded_at_once], __doc__))
