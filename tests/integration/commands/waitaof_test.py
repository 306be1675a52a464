"""WAITAOF: clients wait until their writes are on the disks of one or more nodes."""
import threading

import pytest

from testing.cluster import STEADY
from testing.resp import encode, info
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.smoke


def write_unsynced(client, *wait):
    """Writes until a write is not synced yet. Sometimes a sync follows a write immediately."""
    wait_until("a write is not synced at once", lambda: client.pipeline(
        [("INCR", "n"), ("WAITAOF", *wait)])[1] == [0, 0], 30)


@pytest.mark.parametrize("mode", ["everysec", "no"])
def test_waitaof_returns_after_the_next_sync(mode, start_node):
    node = start_node({"raft.fsync": mode})
    client = node.client()
    for _ in range(2):
        before = int(info(client, "raft")["raft_log_syncs"])
        write_unsynced(client, 0, 0, 0)
        assert client.command("WAITAOF", 1, 0, 0) == [1, 0], f"WAITAOF with raft.fsync {mode}"
        assert int(info(client, "raft")["raft_log_syncs"]) > before, "it did not wait for a sync"
    write_unsynced(client, 1, 0, 1)  # It times out.
    write_unsynced(client, 0, 0, 0)
    number = client.command("CLIENT", "ID")
    client.send(encode("INCR", "n") + encode("WAITAOF", 1, 1, 0))
    with node.client() as other:
        wait_until("it waits", lambda: other.command("CLIENT", "UNBLOCK", number) == 1)
    client.read()
    assert client.read()[1] == 0, "CLIENT UNBLOCK ends it as its time would"


def test_acknowledged_writes_are_synced(client):
    client.command("SET", "a", 1)
    assert client.command("WAITAOF", 0, 0, 0) == [1, 0], "with raft.fsync always"
    assert client.command("WAITAOF", 1, 1, 50) == [1, 0], "there is no other node"


def test_a_memory_log_never_counts_as_synced(start_node):
    node = start_node({"raft.log-engine": "memory"})
    client = node.client()
    client.command("SET", "a", 1)
    assert client.command("WAITAOF", 0, 0, 0) == [0, 0], "a log in memory"
    assert client.command("WAITAOF", 1, 0, 0) == \
        "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.", "a log in memory"


@pytest.mark.parametrize("mode", ["always", "everysec"])
@pytest.mark.slow
def test_every_node_counts_the_others(mode, start_cluster):
    cluster = start_cluster(STEADY | {"raft.fsync": mode})
    leader, (follower, gone) = cluster.leader(), cluster.followers()
    for server in leader, follower:
        with server.client() as client:
            client.command("SET", "a", mode)
            assert client.command("WAITAOF", 1, 2, 0) == [1, 2], "all nodes"
    gone.kill()
    for server in leader, follower:
        with server.client() as client:
            client.command("SET", "a", 2)
            assert client.command("WAITAOF", 1, 1, 0) == [1, 1], "the nodes that are left"
            assert client.command("WAITAOF", 1, 2, 300) == [1, 1], "a node is gone"
    with follower.client() as client:
        client.command("SET", "a", 3)
        replies = []
        waiting = threading.Thread(target=lambda c=client, r=replies: r.append(c.command("WAITAOF", 1, 2, 0)),
                                   daemon=True)
        waiting.start()
        gone.start()
        join_all([waiting])
        assert replies == [[1, 2]], "the node is back"
