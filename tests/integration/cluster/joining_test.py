"""Nodes that join or leave a cluster: which clients they serve meanwhile, and what they report."""
import contextlib
import json
import socket
import threading
import time

import pytest

from testing.cluster import STEADY, create, join, wait_state
from testing.ctl import ctl, succeeded
from testing.exposition import health
from testing.ports import free_port
from testing.resp import RespError, info, ok
from testing.server import FAULTS, Server
from testing.wait import wait_until

LOADING = ("LOADING uninitialized: ", "LOADING waiting: ")


def lone(options=None):
    """Returns a running cluster of one node, which others can join."""
    return create([Server({"raft.port": free_port(), **(options or {})}).start(wait=False)])


def joiner(contacts, raft_port=None):
    """Returns a node, not started yet, that joins through `contacts` by itself."""
    return Server({"raft.port": raft_port or free_port(), "metrics.port": free_port(), "raft.join": contacts, **FAULTS})


def serves(server):
    return server.ask("SET", "probe", server.port) == "OK" and health(server) == (200, "ok")


def test_a_node_joins_by_itself():
    """Until the node has the cluster's data, it refuses reads and writes, and says why."""
    raft_port = free_port()
    node = joiner(f"127.0.0.1:{free_port()},127.0.0.1:{raft_port}")
    node.start(wait=False)
    wait_until("it listens", lambda: node.ask("INFO"))
    with node.client() as client:
        for command in (["GET", "a"], ["SET", "a", "b"], ["DBSIZE"], ["WATCH", "a"], ["PING"]):
            reply = client.command(*command)
            assert isinstance(reply, RespError) and reply.startswith(LOADING), (command, reply)
        assert client.command("MULTI") == "OK"
        assert client.command("SET", "a", "b").startswith(LOADING)
        assert client.command("EXEC").startswith("EXECABORT")
        assert info(client)["loading"] == "1"
        assert client.command("CONFIG", "GET", "raft.join")[1] != b""
    assert node.status()["part"] == "joining"
    wait_state(node, "uninitialized", "does not answer")

    first = lone({"raft.port": raft_port})
    assert first.ask("SET", "a", "b") == "OK"
    wait_until("it serves", lambda: serves(node))
    assert node.ask("GET", "a") == b"b"
    assert info(node.client())["loading"] == "0"
    # The option stays in its file.
    node.stop()
    node.start()
    wait_until("it serves after a restart", lambda: serves(node))


def test_nodes_report_that_nobody_created_the_cluster():
    ports = [free_port() for _ in range(3)]
    nodes = [joiner(",".join(f"127.0.0.1:{p}" for p in ports), port).start(wait=False) for port in ports]
    for node in nodes:
        wait_state(node, "uninitialized", "run kiwi-ctl create")
    ok(nodes[0].command("RAFT.CLUSTER", "INIT"))
    for node in nodes:
        wait_until("it serves", lambda n=node: serves(n))


@pytest.mark.slow
def test_a_node_killed_while_joining_still_joins():
    """Whenever it is killed, the node becomes a member in the end, and serves no client before that."""
    first = lone()
    for i in range(200):
        assert first.ask("SET", f"key{i}", "x" * 1000) == "OK"
    node = joiner(f"127.0.0.1:{first.args['raft.port']}")
    for i in range(8):
        node.start(wait=False)
        until = time.monotonic() + i * 0.15
        while time.monotonic() < until:
            with contextlib.suppress(OSError):
                reply = node.ask("GET", "key7")
                assert reply is None or reply == b"x" * 1000 or reply.startswith(LOADING), reply
        node.kill()
    node.start(wait=False)
    wait_until("it serves", lambda: serves(node))
    assert node.ask("GET", "key199") == b"x" * 1000


def test_a_node_with_data_joins_no_other_cluster():
    node, other = lone(), lone()
    ok(node.command("SET", "a", "b"))
    assert "only an uninitialized node" in node.command("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{other.raft_port}")
    node.stop()
    node.args["raft.join"] = f"127.0.0.1:{other.raft_port}"
    assert node.start().command("GET", "a") == b"b"
    assert list(other.members()) == [1]


@pytest.mark.smoke
def test_a_join_is_stored_before_it_is_acknowledged():
    first = lone(FAULTS)
    ok(first.command("SET", "a", "theirs"))
    node = join(Server({"raft.port": free_port(), **FAULTS}), first)
    node.kill()
    first.kill()
    node.start(wait=False)
    assert wait_until("it answers", node.status)["node_id"] == 2
    for command in (["GET", "a"], ["SET", "a", "mine"]):
        assert isinstance(node.command(*command), RespError)
    first.start()
    wait_until("it has the cluster's data", lambda: node.ask("GET", "a") == b"theirs")


@pytest.mark.parametrize("secret", [{}, {"raft.secret": "shared"}])
def test_an_admission_is_audited_and_warns_without_a_secret(tmp_path, secret):
    audit = tmp_path / "audit.log"
    first = lone({"log.audit-file": audit} | secret)
    node = Server({"raft.port": free_port(), "raft.join": f"127.0.0.1:{first.raft_port}"} | secret).start()
    line = wait_until("the audit log has it", lambda: [x for x in audit.read_text().splitlines() if "admission" in x])
    assert json.loads(line[0]).items() >= {"member": 2, "address": f"127.0.0.1:{node.raft_port}"}.items()
    first.stop()
    assert ("without raft.secret" in first.log.read_text()) == (not secret)


def test_a_silent_contact_delays_neither_a_join_nor_a_shutdown():
    first = lone()
    node, stopped = (Server({"raft.port": free_port()}).start(wait=False) for _ in range(2))
    with socket.create_server(("127.0.0.1", free_port())) as silent:
        silent.settimeout(60)
        command = ["RAFT.CLUSTER", "JOIN", f"127.0.0.1:{silent.getsockname()[1]}"]
        wait_state(stopped, "uninitialized")
        asking = threading.Thread(target=stopped.ask, args=command)
        asking.start()
        with silent.accept()[0]:
            stopped.stop()
        asking.join()
        wait_state(node, "uninitialized")
        ok(node.command(*command, f"127.0.0.1:{first.raft_port}"))
    node.wait_ready()


def test_an_added_node_joins_when_it_is_called():
    first = lone()
    ok(first.command("SET", "a", "b"))
    node = Server({"raft.port": free_port()}).start(wait=False)
    succeeded(ctl("add", 7, f"127.0.0.1:{node.raft_port}", node=first))
    wait_until("it has the data", lambda: node.ask("GET", "a") == b"b")
    assert node.status()["node_id"] == 7


def test_kiwi_ctl_joins_an_uninitialized_node():
    first, node = lone(), Server({"raft.port": free_port()}).start(wait=False)
    succeeded(ctl("join", f"127.0.0.1:{first.raft_port}", node=node))
    wait_until("it votes", lambda: first.members().get(2) == "voter")


@pytest.mark.slow
def test_a_one_way_partition_fails_the_health_check(start_cluster):
    """A follower that hears the leader, but cannot reach it, serves no client, and /health says so."""
    cluster = start_cluster(FAULTS | STEADY, metrics=True)
    for server in cluster.servers:
        wait_until("it is healthy", lambda s=server: health(s) == (200, "ok"))
    leader, follower = cluster.leader(), cluster.followers()[0]
    ids = {server: server.args["raft.node-id"] for server in cluster.servers}
    for source, target in ((follower, leader), (leader, follower)):
        fault = ["FAULT.INJECT", "partition", "from", ids[source], "to", ids[target]]
        assert not isinstance(follower.ask(*fault), RespError)
        wait_until("it is not healthy", lambda: health(follower)[0] == 503)
        for other in cluster.servers:
            if other is not follower:
                wait_until("the others serve", lambda s=other: health(s)[0] == 200)
        assert not isinstance(follower.ask("FAULT.CLEAR"), RespError)
        wait_until("it is healthy again", lambda: health(follower) == (200, "ok"))
    # A leader that loses the others.
    leader = cluster.leader()
    for server in cluster.servers:
        if server is not leader:
            server.kill()
    wait_until("it is not healthy", lambda: health(leader)[0] == 503)


def expect_end(client):
    try:
        more = client.read()
    except ConnectionError:
        return
    raise AssertionError(f"the connection stands, and brings {more!r}")


@pytest.mark.slow
def test_a_removed_node_disconnects_its_clients(start_cluster):
    """It tells all clients, including waiting ones, why it stops and where the cluster is, and disconnects them."""
    cluster = start_cluster(FAULTS | STEADY | {"raft.leader-wait-ms": 60000}, metrics=True)
    leader, removed = cluster.leader(), cluster.followers()[0]
    wait_until("it is healthy", lambda: health(removed) == (200, "ok"))
    others = [f"127.0.0.1:{s.port}" for s in cluster.servers if s is not removed]

    idle, waits = removed.client(), [removed.client() for _ in range(2)]
    assert idle.command("PING") == "PONG"
    # These requests no longer reach the leader.
    node_id = removed.args["raft.node-id"]
    cut = removed.ask("FAULT.INJECT", "partition", "from", node_id, "to", leader.args["raft.node-id"])
    assert not isinstance(cut, RespError), cut
    waits[0].send(b"GET a\r\n")
    waits[1].send(b"SET a b\r\n")
    hung_up = f"lost the connection to another node peer={leader.id} stream=messages"
    before = removed.log.read_text().count(hung_up)
    assert leader.ask("RAFT.NODE", "REMOVE", node_id) == "OK"
    # The partition also stops the leader's notice, so the node learns of its removal when both members refuse it.
    wait_until("the leader has hung up", lambda: removed.log.read_text().count(hung_up) > before)
    ok(removed.command("FAULT.CLEAR"))
    for client in waits:
        reply = client.read()
        assert isinstance(reply, RespError) and reply.startswith("LOADING fenced: "), reply
        expect_end(client)
    expect_end(idle)

    def refuses():
        reply = removed.ask("GET", "a")
        return reply and reply.startswith("LOADING fenced: the cluster has removed") and all(o in reply for o in others)
    assert refuses(), removed.ask("GET", "a")
    assert removed.status()["part"] == "removed"
    removed.stop()
    removed.start(wait=False)
    wait_until("it stays removed", refuses)


def test_a_node_keeps_its_process_name_when_it_restarts_as_a_member(start_cluster):
    for server in start_cluster().servers:
        with open(f"/proc/{server.process.pid}/comm") as name:
            assert name.read() == "kiwi-server\n"
