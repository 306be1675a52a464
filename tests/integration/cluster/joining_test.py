#!/usr/bin/env python3
"""Nodes that join a cluster or leave it: whom they serve meanwhile, and what they tell the others."""
import contextlib
import socket
import threading
import time
import urllib.error
import urllib.request

from cluster_group import Group
from resp import RespError, info
from server import Server, free_port, wait_until
from stories import run_stories

LOADING = "LOADING Kiwi is joining a cluster"


def health(server):
    """The status and the reason that /health answers."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{server.args['metrics.port']}/health", timeout=10) as answer:
            return answer.status, answer.read().decode().strip()
    except urllib.error.HTTPError as answer:
        return answer.code, answer.read().decode().strip()
    except OSError as error:
        return 0, str(error)


def ask(server, *command, timeout=30):
    """One command on a connection of its own; None while the server restarts."""
    try:
        with server.client(timeout) as client:
            return client.command(*command)
    except OSError:
        return None


def status(server):
    reply = ask(server, "RAFT.STATUS", "TEXT")
    return dict(line.split(":", 1) for line in reply.decode().splitlines()) if reply else {}


@contextlib.contextmanager
def joiner(binary, contacts, **more):
    """A node that joins by itself; not started yet."""
    options = {"raft.port": free_port(), "metrics.port": free_port(), "raft.join": contacts, "fault.enabled": "yes"}
    server = Server(binary, {**options, **{k.replace("_", "."): v for k, v in more.items()}})
    try:
        yield server
    except BaseException:
        print(f"--- the node that joins\n{server.log_tail(30)}", flush=True)
        raise
    finally:
        server.remove()


def observed_group(binary, options=None):
    """Three nodes that answer /health and take faults."""
    group = Group(binary, {"fault.enabled": "yes", **(options or {})})
    for server in group.servers:
        server.args["metrics.port"] = free_port()
    return group


def serves(server):
    return ask(server, "SET", "probe", server.port) == "OK" and health(server) == (200, "ok")


def a_node_joins_by_itself(binary):
    """Until it has the cluster's data it serves nobody, and says so; nothing is written or read before."""
    raft_port = free_port()
    with joiner(binary, f"127.0.0.1:{free_port()},127.0.0.1:{raft_port}") as node:
        node.start(wait=False)
        wait_until("it listens", lambda: ask(node, "INFO"), 60)
        with node.client() as client:
            for command in (["GET", "a"], ["SET", "a", "b"], ["DBSIZE"], ["WATCH", "a"], ["PING"]):
                reply = client.command(*command)
                assert isinstance(reply, RespError) and reply.startswith(LOADING), (command, reply)
            assert client.command("MULTI") == "OK"
            assert client.command("SET", "a", "b").startswith(LOADING)
            assert client.command("EXEC").startswith("EXECABORT")
            assert info(client)["loading"] == "1"
            assert client.command("CONFIG", "GET", "raft.join")[1] != b""
        assert status(node)["part"] == "joining"
        code, reason = health(node)
        assert code == 503 and "join" in reason, (code, reason)

        with Server(binary, {"raft.port": raft_port}) as first:
            assert ask(first, "SET", "a", "b") == "OK"
            wait_until("it serves", lambda: serves(node), 60)
            assert ask(node, "GET", "a") == b"b"
            assert info(node.client())["loading"] == "0"
            # The option stays in its file.
            assert node.stop() == 0
            node.start()
            wait_until("it serves after a restart", lambda: serves(node), 60)
            assert "raft.join has no effect" in node.log_tail(50)


def nodes_that_all_join_say_so(binary):
    """Nobody began the cluster: each says what it waits for. Once one node has begun it, all become members."""
    ports = [free_port() for _ in range(3)]
    contacts = ",".join(f"127.0.0.1:{p}" for p in ports)
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(joiner(binary, contacts, raft_port=p)) for p in ports]
        for node in nodes:
            node.start(wait=False)
        for node in nodes:
            wait_until("the reason", lambda n=node: "start one node without raft.join" in health(n)[1], 60)
        first = nodes[0]
        assert first.stop() == 0
        del first.args["raft.join"]
        first.start()
        for node in nodes:
            wait_until("it serves", lambda n=node: serves(n), 60)


def a_crash_while_joining(binary):
    """Killed at any moment of it, a node is a member in the end, and served nobody before."""
    with Server(binary, {"raft.port": free_port()}) as first:
        for i in range(200):
            assert ask(first, "SET", f"key{i}", "x" * 1000) == "OK"
        with joiner(binary, f"127.0.0.1:{first.args['raft.port']}") as node:
            for i in range(8):
                node.start(wait=False)
                until = time.monotonic() + i * 0.15
                while time.monotonic() < until:
                    with contextlib.suppress(OSError):
                        reply = ask(node, "GET", "key7")
                        assert reply is None or reply == b"x" * 1000 or reply.startswith(LOADING), reply
                node.kill()
            node.start(wait=False)
            wait_until("it serves", lambda: serves(node), 60)
            assert ask(node, "GET", "key199") == b"x" * 1000


def data_of_its_own(binary):
    """raft.join is no way to lose data: a node that has taken writes does not start with it."""
    with joiner(binary, f"127.0.0.1:{free_port()}") as node:
        contacts = node.args.pop("raft.join")
        node.start()
        node.stop()
        node.args["raft.join"] = contacts  # it was never used: it may join
        node.start(wait=False)
        wait_until("it waits", lambda: (ask(node, "GET", "a") or "").startswith(LOADING), 60)
        node.stop()
        del node.args["raft.join"]
        node.start()
        assert ask(node, "SET", "a", "b") == "OK"
        node.stop()
        node.args["raft.join"] = contacts
        node.start(wait=False)
        assert node.wait_exit(60) == 1
        assert "empty the data directory" in node.log_tail(3), node.log_tail(3)
        del node.args["raft.join"]
        node.start()
        assert ask(node, "GET", "a") == b"b"
        node.stop()
        node.args.update({"raft.join": contacts, "restore-from": node.folder / "backup"})
        node.start(wait=False)
        assert node.wait_exit(60) == 1
        assert "a restored node creates a new cluster" in node.log_tail(3), node.log_tail(3)


def told_to_join(binary):
    """RAFT.CLUSTER JOIN: from the moment when the operator says so, nothing is acknowledged that joining removes."""
    options = {"raft.port": free_port(), "metrics.port": free_port()}
    with Server(binary, options) as node, socket.create_server(("127.0.0.1", free_port())) as silent:
        contact = f"127.0.0.1:{silent.getsockname()[1]}"  # accepts connections and says nothing
        answer = []
        joining = threading.Thread(target=lambda: answer.append(ask(node, "RAFT.CLUSTER", "JOIN", contact, timeout=90)))
        joining.start()
        # A write that came first would be kept, and the node with it.
        wait_until("it refuses clients", lambda: str(ask(node, "GET", "a")).startswith(LOADING), 15)
        assert ask(node, "SET", "a", "b").startswith(LOADING)
        assert health(node)[0] == 503
        joining.join()
        assert isinstance(answer[0], RespError), answer
        assert ask(node, "SET", "a", "b") == "OK", "it goes on alone"
        assert ask(node, "FLUSHALL") == "OK"

        with Server(binary, {"raft.port": free_port()}) as first:
            assert ask(first, "SET", "a", "theirs") == "OK"
            assert ask(node, "RAFT.CLUSTER", "JOIN", f"127.0.0.1:{first.args['raft.port']}") == "OK"

            def joined():
                """Nobody is told that there is no key a, and no write is acknowledged that is gone later."""
                with contextlib.suppress(OSError), node.client() as client:
                    value, written = client.pipeline([["GET", "a"], ["SET", "b", "c"]])
                    assert value == b"theirs" or value.startswith(LOADING), value
                    return value == b"theirs" and written == "OK"
            wait_until("it is a member", joined, 60, 0)
            assert ask(first, "GET", "b") == b"c"


def cut_off_in_one_direction(binary):
    """A follower that hears the leader and is not heard by it serves nobody, and /health says so."""
    with observed_group(binary) as group:
        for server in group.servers:
            wait_until("it is healthy", lambda s=server: health(s) == (200, "ok"), 60)
        leader, follower = group.leader(), group.followers()[0]
        ids = {server: server.args["raft.node-id"] for server in group.servers}
        for source, target in ((follower, leader), (leader, follower)):
            fault = ["FAULT.INJECT", "partition", "from", ids[source], "to", ids[target]]
            assert not isinstance(ask(follower, *fault), RespError)
            wait_until("it is not healthy", lambda: health(follower)[0] == 503, 30)
            for other in group.servers:
                if other is not follower:
                    wait_until("the others are healthy", lambda s=other: health(s) == (200, "ok"), 30)
            assert not isinstance(ask(follower, "FAULT.CLEAR"), RespError)
            wait_until("it is healthy again", lambda: health(follower) == (200, "ok"), 30)
        # A leader that loses the others.
        leader = group.leader()
        for server in group.servers:
            if server is not leader:
                server.kill()
        wait_until("it is not healthy", lambda: health(leader)[0] == 503, 30)


def expect_end(client):
    try:
        more = client.read()
    except ConnectionError:
        return
    raise AssertionError(f"the connection stands, and brings {more!r}")


def a_removed_node(binary):
    """It says what happened and where the cluster is, to those who wait as well, and ends their connections."""
    with observed_group(binary, {"raft.leader-wait-ms": 60000}) as group:
        leader, removed = group.leader(), group.followers()[0]
        wait_until("it is healthy", lambda: health(removed) == (200, "ok"), 60)
        others = [f"127.0.0.1:{s.port}" for s in group.servers if s is not removed]
        wait_until("it knows where the others serve clients", lambda: all(
            any(f"client_address={other}" in text for text in status(removed).values()) for other in others), 60)

        idle, waits = removed.client(60), [removed.client(60) for _ in range(2)]
        assert idle.command("PING") == "PONG"
        # What these ask for does not reach the leader any more.
        node_id = removed.args["raft.node-id"]
        cut = ask(removed, "FAULT.INJECT", "partition", "from", node_id, "to", leader.args["raft.node-id"])
        assert not isinstance(cut, RespError), cut
        waits[0].send(b"GET a\r\n")
        waits[1].send(b"SET a b\r\n")
        assert ask(leader, "RAFT.NODE", "REMOVE", node_id) == "OK"
        for client in waits:
            reply = client.read()
            assert isinstance(reply, RespError) and "removed from its cluster" in reply, reply
            expect_end(client)
        expect_end(idle)

        def refuses():
            reply = ask(removed, "GET", "a")
            return reply and reply.startswith("CLUSTERDOWN This node was removed") and all(o in reply for o in others)
        assert refuses(), ask(removed, "GET", "a")
        assert status(removed)["part"] == "removed"
        assert health(removed) == (503, "this node was removed from its cluster")
        assert removed.stop() == 0
        removed.start(wait=False)
        wait_until("it stays removed", refuses, 60)
        assert health(removed) == (503, "this node was removed from its cluster")


if __name__ == "__main__":
    raise SystemExit(run_stories([
        a_node_joins_by_itself,
        nodes_that_all_join_say_so,
        a_crash_while_joining,
        data_of_its_own,
        told_to_join,
        cut_off_in_one_direction,
        a_removed_node,
    ], __doc__))
