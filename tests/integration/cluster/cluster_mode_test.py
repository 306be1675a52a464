"""Cluster clients see redirections, replica reads and the slot map; plain clients see WAIT."""
import re
import subprocess
import threading
import time

import pytest

from testing import paths
from testing.cluster import STEADY
from testing.ports import free_port
from testing.resp import RespError, encode, info
from testing.wait import join_all, wait_until

CROSSSLOT = "CROSSSLOT Keys in request don't hash to the same slot"
SLOT_OF_A = 15495


@pytest.fixture
def cluster(start_cluster):
    return start_cluster({"cluster-enabled": "yes", **STEADY})


def cli(port, *args):
    done = subprocess.run([paths.reference("redis-cli"), "-c", "-p", str(port), *args], timeout=30, text=True,
                          capture_output=True, check=False)
    return done.stdout.strip()


def slots_master(client):
    """Returns the master's port in CLUSTER SLOTS and the number of replicas, or None without a master."""
    slots = client.command("CLUSTER", "SLOTS")
    if isinstance(slots, RespError) or len(slots) != 1:
        return None
    assert slots[0][:2] == [0, 16383], "the range of slots"
    assert all(node[0] == b"127.0.0.1" for node in slots[0][2:]), slots
    return slots[0][2][1], len(slots[0]) - 3


@pytest.mark.smoke
def test_followers_redirect(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    moved = f"MOVED {SLOT_OF_A} 127.0.0.1:{leader.port}"
    with follower.client() as client:
        assert client.command("SET", "a", 1) == moved, "a write on a follower"
        assert client.command("GET", "a") == moved, "a read on a follower"
        assert leader.command("EVALSHA", client.command("SCRIPT", "LOAD", "return 1"), 0) == 1
        assert client.command("WATCH", "a") == moved, "WATCH on a follower"
        assert client.command("MSET", "a", 1, "b", 2) == CROSSSLOT, "two slots"
        assert client.command("FLUSHALL") == "READONLY You can't write against a read only replica.", \
            "a write without keys"
        assert client.command("PING") == "PONG", "a command without keys"
        assert client.pipeline([("MULTI",), ("GET", "a"), ("PING",), ("EXEC",)]) == \
            ["OK", moved, "QUEUED",
             "EXECABORT Transaction discarded because of previous errors."], "MULTI on a follower"
    assert cli(follower.port, "SET", "a", "followed") == "OK", "redis-cli -c"
    assert cli(follower.port, "GET", "a") == "followed", "redis-cli -c"


def test_the_leader_refuses_cross_slot_commands(cluster):
    with cluster.leader().client() as client:
        assert client.command("MSET", "a", 1, "b", 2) == CROSSSLOT, "two slots"
        assert client.command("MSET", "{a}1", 1, "{a}2", 2) == "OK", "one slot"
        assert client.pipeline([("MULTI",), ("SET", "a", 1), ("SET", "b", 1), ("EXEC",), ("EXEC",)]) == \
            ["OK", "QUEUED", "QUEUED", CROSSSLOT, "ERR EXEC without MULTI"], "MULTI over two slots"
        assert client.command("SELECT", 1) == "ERR DB index is out of range"
        assert client.command("SELECT", 0) == "OK", "SELECT 0"
        assert client.command("MOVE", "a", 1) == "ERR DB index is out of range"
        assert client.command("SWAPDB", 0, 1) == "ERR SWAPDB is not allowed in cluster mode"
        assert client.command("COPY", "a", "{a}c", "DB", 1) == "ERR DB index is out of range"
        assert client.command("SORT", "{a}list", "BY", "{a}weight:*", "GET", "#", "GET", "{a}*->f") == []
        for pattern in ("*", "{b}*", "{*}", "*{a}", "{}{a}*"):
            assert "may be in different slots" in client.command("SORT", "{a}list", "GET", pattern), pattern
        assert client.command("SET", "a", 1) == "OK"
        assert client.command("CLUSTER", "COUNTKEYSINSLOT", SLOT_OF_A) == 3, "keys of the slot"
        assert info(client, "cluster")["cluster_enabled"] == "1", "INFO cluster"


def test_replicas_answer_readonly_connections(cluster):
    leader = cluster.leader()
    with leader.client() as writer:
        for follower in cluster.followers():
            with follower.client() as reader:
                assert reader.command("READONLY") == "OK"
                for i in range(50):
                    assert writer.command("SET", "a", i) == "OK"
                    assert reader.command("GET", "a") == str(i).encode(), "a replica's read is not old"
                assert reader.pipeline([("MULTI",), ("GET", "a"), ("EXEC",)]) == ["OK", "QUEUED", [b"49"]], \
                    "a transaction of reads"
                moved = f"MOVED {SLOT_OF_A} 127.0.0.1:{leader.port}"
                assert reader.command("SET", "a", 1) == moved, "a write under READONLY"
                assert reader.command("READWRITE") == "OK"
                assert reader.command("GET", "a") == moved, "a read after READWRITE"


def test_all_nodes_report_the_same_topology(cluster):
    leader = cluster.leader()
    ids, replids = {}, set()
    for server in cluster.servers:
        with server.client() as client:
            wait_until("all replicas are shown", lambda c=client: slots_master(c) == (leader.port, 2))
            ids[server.port] = client.command("CLUSTER", "MYID").decode()
            lines = client.command("CLUSTER", "NODES").decode().splitlines()
            assert len(lines) == 3
            mine = next(line for line in lines if "myself" in line)
            assert mine.startswith(f"{ids[server.port]} 127.0.0.1:{server.port}@"), mine
            assert ("master" in mine.split()[2]) == (server is leader), mine
            assert "cluster_state:ok" in client.command("CLUSTER", "INFO").decode()
            replids.add(info(client, "replication")["master_replid"])
            wait_until("it is linked to both peers", lambda: len(client.command("CLUSTER", "LINKS")) == 4)
            links = client.command("CLUSTER", "LINKS")
            assert sorted(link[1] for link in links) == [b"from", b"from", b"to", b"to"]
            assert all(abs(time.time() * 1000 - link[5]) < 60_000 for link in links), links
    assert len(set(ids.values())) == 3, "ids differ"
    assert len(replids) == 1, "one replication id"


def test_failover_moves_the_map(cluster):
    old = cluster.leader()
    with old.client() as client:
        assert client.command("SET", "kept", "yes") == "OK"
    old.kill()
    new = cluster.leader(other_than=old)
    for server in cluster.alive():
        with server.client() as client:
            wait_until("the dead node is not named in CLUSTER SLOTS",
                       lambda c=client: slots_master(c) == (new.port, 1), 30)
            wait_until("the dead node is marked", lambda c=client: any(
                f":{old.port}@" in line and "fail" in line.split()[2]
                for line in c.command("CLUSTER", "NODES").decode().splitlines()), 30)
        assert cli(server.port, "GET", "kept") == "yes", "redis-cli -c after the failover"
    old.start()
    cluster.leader()
    with old.client() as client:  # It knows the other nodes from its own checkpoint and log.
        wait_until("the node is back", lambda: slots_master(client) == (new.port, 2))


@pytest.mark.slow
def test_without_a_majority_the_cluster_is_down(cluster):
    survivor, *others = cluster.servers
    for server in others:
        server.kill()
    wait_until("CLUSTERDOWN", lambda: survivor.ask("SET", "a", 1) == "CLUSTERDOWN The cluster is down", 30)
    with survivor.client() as client:
        client.command("READONLY")
        assert client.command("GET", "a") == "CLUSTERDOWN The cluster is down", "a read without a leader"
        assert "cluster_state:fail" in client.command("CLUSTER", "INFO").decode()
    for server in others:
        server.start(wait=False)
    for server in others:
        server.wait_ready()
    cluster.leader()


@pytest.mark.slow
def test_a_moved_address_is_announced(cluster):
    leader, moving = cluster.leader(), cluster.followers()[0]
    moving.stop()
    port = moving.port = free_port()
    moving.start()
    with leader.client() as client:
        wait_until("the new port is known", lambda: f":{port}@" in
                   client.command("CLUSTER", "NODES").decode(), 30)


def test_followers_serve_everything_without_cluster_mode(start_cluster):
    cluster = start_cluster(STEADY)
    with cluster.followers()[0].client() as client:
        assert client.command("CLUSTER", "SLOTS") == "ERR This instance has cluster support disabled", \
            "CLUSTER in plain mode"
        assert client.pipeline([("SELECT", 1), ("MSET", "a", 1, "b", 2), ("GET", "b")]) == ["OK", "OK", b"2"], \
            "a follower takes everything"


def test_wait_costs_no_thread(start_cluster):
    """Many clients wait for a dead node. Other clients are served meanwhile, and the waits time out."""
    cluster = start_cluster(STEADY)
    leader, gone = cluster.leader(), cluster.followers()[0]
    gone.kill()
    clients = [leader.client() for _ in range(40)]
    for client in clients:
        client.command("SET", "a", 1)
    begin = time.monotonic()
    answers = []

    def ask(client):
        answers.append(client.command("WAIT", 2, 700))

    threads = [threading.Thread(target=ask, args=(client,), daemon=True) for client in clients]
    for thread in threads:
        thread.start()
    with leader.client() as other:
        for i in range(100):
            assert other.command("SET", f"k{i}", i) == "OK", "SET while others wait"
    for thread in threads:
        thread.join()
    assert answers == [1] * 40, "one other node has the write"
    assert time.monotonic() - begin >= 0.7, "WAIT ended before its time"
    with leader.client() as forever:
        unblocked_from_elsewhere(leader, forever)
        result = []
        waiting = threading.Thread(target=lambda: result.append(forever.command("WAIT", 2, 0)), daemon=True)
        waiting.start()
        gone.start()
        join_all([waiting])
        assert result == [2], "WAIT without a limit ends when the node is back"
    for client in clients:
        client.close()


def unblocked_from_elsewhere(leader, client):
    """CLIENT UNBLOCK ends a WAIT like a timeout, or with an error. It ignores clients that do not wait."""
    number = client.command("CLIENT", "ID")
    client.command("SET", "a", 2)
    with leader.client() as other:
        assert other.command("CLIENT", "UNBLOCK", number) == 0, "nobody waits yet"
        for reason, wanted in (("TIMEOUT", 1), ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")):
            client.send(encode("WAIT", 2, 0))
            wait_until("it waits", lambda r=reason: other.command("CLIENT", "UNBLOCK", number, r) == 1)
            assert client.read() == wanted, f"WAIT ended by {reason}"
        assert other.command("CLIENT", "UNBLOCK", number) == 0, "it waits no more"
        assert other.command("CLIENT", "PAUSE", 60_000, "WRITE") == "OK"
        client.send(encode("SET", "a", 3))
        wait_until("it is held", lambda: re.search(rb"id=%d [^\n]*flags=b" % number, other.command("CLIENT", "LIST")))
        assert other.command("CLIENT", "UNBLOCK", number, "ERROR") == 0, "a pause is no wait of its own"
        assert other.command("CLIENT", "UNPAUSE") == "OK"
        assert client.read() == "OK", "the write behind the pause"
        assert client.command("WAIT", 0, 0) == 1, "WAIT for what there is"
