"""What clients see while nodes of a cache are missing or joining."""
import os

import pytest

from testing.cluster import STEADY, wait_equal
from testing.resp import RespError, encode, info, ok
from testing.server import SHORT_LOG
from testing.wait import wait_until

CACHE = {"storage.backend": "memory"}


def waits(node, client, *command):
    """Returns True if the node answers 20 PINGs of another client before it answers `command`."""
    client.send(encode(*command))
    with node.client() as other:
        for _ in range(20):
            other.command("PING")
    client.sock.setblocking(False)
    try:
        return not client.sock.recv(1000)
    except BlockingIOError:
        return True


def test_after_the_wait_for_a_leader_only_blocking_commands_wait(start_cluster):
    cluster = start_cluster(CACHE | {"raft.leader-wait-ms": 2000})
    survivor = cluster.followers()[0]
    for node in cluster.servers:
        if node is not survivor:
            node.kill()
    wait_until("the survivor knows no leader", lambda: "knows no leader" in str(survivor.ask("GET", "key")))
    wait_until("a write is refused at once", lambda: not waits(survivor, survivor.client(), "SET", "key", 1))
    wait_until("a read is refused at once", lambda: not waits(survivor, survivor.client(), "GET", "key"))
    assert all("LOADING" in str(survivor.command(*call)) for call in (("GET", "key"), ("SET", "key", 1)))
    wait_until("a pop waits", lambda: waits(survivor, survivor.client(), "BLPOP", "jobs", 0))


def test_a_joining_node_asks_for_a_retry_instead_of_rejecting_a_password(start_cluster):
    cluster = start_cluster(CACHE)
    leader, joining = cluster.leader(), cluster.followers()[0]
    ok(leader.command("ACL", "SETUSER", "app", "on", ">secret"))
    joining.kill()
    others = [node for node in cluster.servers if node is not joining]
    for node in others:
        node.pause()
    joining.start(wait=False)
    reply = wait_until("the node answers", lambda: joining.ask("AUTH", "app", "secret"))
    assert isinstance(reply, RespError) and "LOADING" in str(reply)
    for node in others:
        node.resume()
    wait_until("the node knows the user", lambda: joining.ask("AUTH", "app", "secret") == "OK")


def test_a_learner_without_a_leader_refuses_at_once(start_cluster):
    cluster = start_cluster(CACHE | {"raft.leader-wait-ms": 2000, "raft.replication-factor": 3})
    learner = cluster.new_node()
    learner.args["raft.join"] = f"127.0.0.1:{cluster.leader().raft_port}"
    with learner:
        wait_until("the learner serves", lambda: learner.ask("SET", "key", 1) == "OK")
        for node in cluster.servers:
            node.pause()
        wait_until("the learner knows no leader", lambda: learner.status()["leader_id"] == 0)
        wait_until("a read is refused at once", lambda: not waits(learner, learner.client(), "GET", "key"))
        for node in cluster.servers:
            node.resume()


def fail_over_beside_a_late_follower(cluster):
    """Returns the follower, which has missed 20 MB, once the cache serves again."""
    leader, (late, current) = cluster.leader(), cluster.followers()
    ok(leader.command("SET", "key", 0))
    wait_equal(cluster.servers)
    late.pause()
    for key in range(200):
        wait_until("the write succeeds", lambda: leader.ask("SET", key, os.urandom(100_000)) == "OK")
    wait_equal([leader, current])
    leader.kill()
    late.resume()
    wait_until("the cache serves", lambda: current.ask("SET", "key", 1) == "OK", 60)
    wait_equal([late, current])
    return late


def test_a_failover_needs_no_snapshot_for_a_late_follower(start_cluster):
    cluster = start_cluster(CACHE | STEADY)
    snapshots = {node: node.log.read_text().count("receiving a snapshot") for node in cluster.servers}
    late = fail_over_beside_a_late_follower(cluster)
    assert late.log.read_text().count("receiving a snapshot") == snapshots[late]


def test_a_snapshot_that_the_quorum_needs_ignores_the_rate_limit(start_cluster):
    """At the limit, the transfer would take minutes."""
    late = fail_over_beside_a_late_follower(
        start_cluster(CACHE | SHORT_LOG | {"raft.snapshot-bytes-per-second": "64kb"}))
    assert "receiving a snapshot" in late.log.read_text()


@pytest.mark.parametrize("write", [("SET",), ("HSET", "hash")], ids=lambda write: write[0])
def test_the_extra_page_of_a_large_block_counts_for_maxmemory(start_node, write):
    node = start_node(CACHE)
    before = int(info(node, "memory")["used_memory_dataset"])
    for key in range(100):
        node.command(*write, key, os.urandom(16_000))
    assert int(info(node, "memory")["used_memory_dataset"]) - before >= 100 * 20_480
