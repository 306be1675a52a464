"""Rolling upgrades with two builds: kiwi-server, and kiwi-server-next, which is one feature level ahead and knows a
command more (next_build.cc)."""
import threading

from testing import paths
from testing.resp import RespError
from testing.wait import wait_until


def upgrade(server):
    server.stop()
    server.binary = paths.build_dir / "tests" / "integration" / "kiwi-server-next"
    server.start()


def assert_refuses_to_start(server):
    """An older build than the data need ends with the reason, and leaves them to the newer one."""
    newer = server.binary
    server.stop()
    server.binary = paths.kiwi_server()
    server.start(wait=False)
    server.expect_exit(1)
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
                reply = server.command("INCR", "counter")
            except OSError:
                continue  # it is being replaced
            self.acknowledged += not isinstance(reply, RespError)

    def end(self):
        self.ended.set()
        self.join()


def assert_not_yet(server):
    reply = server.command("NEXTSET", "k", "v")
    assert isinstance(reply, RespError) and "needs feature level 2" in reply, reply
    with server.client() as client:
        assert client.command("MULTI") == "OK"
        assert "needs feature level 2" in client.command("NEXTSET", "k", "v")
        assert "EXECABORT" in client.command("EXEC")


def test_a_new_command_waits_for_the_last_node(cluster):
    writer = Writer(cluster.servers)
    writer.start()
    try:
        # The leader last: newer followers forward to it meanwhile.
        leader = cluster.leader()
        order = [s for s in cluster.servers if s is not leader] + [leader]
        for number, server in enumerate(order):
            for old in order[number:]:
                assert "unknown command" in old.command("NEXTSET", "k", "v")
            for new in order[:number]:
                assert_not_yet(new)
            upgrade(server)
            cluster.leader()
        for number, server in enumerate(order):
            wait_until("the new command works on every node",
                       lambda s=server, n=number: s.command("NEXTSET", f"k{n}", "v") == "OK")
    finally:
        writer.end()
    assert writer.acknowledged > 0
    for server in order:
        assert server.command("GET", "k") is None, "what was refused has no effect"
        assert [server.command("GET", f"k{n}") for n in range(3)] == [b"v"] * 3
        assert writer.acknowledged <= int(server.command("GET", "counter")) <= writer.sent
    wait_until("all nodes have the same data", lambda: len({s.command("DEBUG", "DIGEST") for s in order}) == 1)
    assert_refuses_to_start(order[0])


def test_a_lone_server_is_upgraded_at_once(node):
    assert node.command("SET", "a", "b") == "OK"
    assert "unknown command" in node.command("NEXTSET", "k", "v")
    upgrade(node)
    assert node.command("NEXTSET", "k", "v") == "OK"
    assert_refuses_to_start(node)
    assert (node.command("GET", "a"), node.command("GET", "k")) == (b"b", b"v")
