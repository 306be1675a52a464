"""A node whose machine lost unsynced data does not vote until it has caught up or the cluster is recovered."""
import contextlib
import os
import shutil
import time

import pytest

from testing.cluster import join, wait_condition
from testing.ctl import ctl, recover, succeeded
from testing.disk_damage import lose_log_summary
from testing.resp import encode, ok
from testing.server import FAULTS
from testing.shards import await_state, start_uninitialized
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)

LAX = {**FAULTS, "raft.fsync": "everysec", "fault.boot-id": "one"}
TOLD = "run kiwi-ctl recover"


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(LAX)


def crash_machine(node, boot_id):
    """The node's file layer keeps unsynced data in memory, so a kill loses them."""
    node.kill()
    node.args["fault.boot-id"] = boot_id
    node.start(wait=False)


def part(node):
    return node.status().get("part")


@pytest.mark.slow
def test_a_killed_process_is_trusted(start_cluster):
    """With raft.fsync everysec, the writes of a killed process survive in the page cache."""
    cluster = start_cluster({**LAX, "fault.file-layer": "no"})
    follower = cluster.followers()[0]
    for i in range(50):
        assert follower.ask("SET", f"key{i}", i) == "OK"
    follower.kill()
    follower.start(wait=False)
    cluster.wait_serving()
    assert TOLD not in follower.log_tail(100)
    follower.stop()
    follower.args["fault.boot-id"] = "two"
    follower.start(wait=False)
    cluster.wait_serving()
    assert TOLD not in follower.log_tail(100), "it had ended in order"


def test_a_crashed_machine_votes_only_after_catching_up(cluster):
    """raft.fsync everysec: a node whose machine has crashed lacks what it acknowledged. It takes no part in
    elections until a leader has caught it up."""
    leader = cluster.leader()
    first, second = [n for n in cluster.servers if n is not leader]
    for i in range(200):
        assert leader.ask("SET", f"key{i}", i) == "OK"
    crash_machine(first, "two")
    wait_until("the node has caught up", lambda: part(first) == "voter")
    wait_until("all is there", lambda: first.ask("DBSIZE") == 200)
    assert "this node votes again" in first.log_tail(100)

    for i in range(200):
        assert leader.ask("SET", f"more{i}", i) == "OK"
    first.kill()  # The leader may have changed. Now the other two need each other to elect one.
    leader, (second,) = cluster.leader(), cluster.followers()
    leader.pause()
    crash_machine(first, "three")
    wait_until("the log may be truncated", lambda: part(first) == "log_maybe_truncated")
    wait_until("the operator is told",
               lambda: TOLD in first.log_tail(100), 20)
    assert first.ask("SET", "x", "y").startswith("LOADING")
    assert not second.leads(), "a candidate without the acknowledged writes could win as well"
    # A restart of the process does not clear that state.
    first.kill()
    first.start(wait=False)
    wait_until("the node still reports that its log may be truncated", lambda: part(first) == "log_maybe_truncated")
    leader.resume()
    cluster.wait_serving()
    wait_until("the node is a full member again", lambda: part(first) == "voter")
    assert first.ask("GET", "more199") == b"199"


def sync_a_key_and_cut_the_power(cluster):
    leader = cluster.leader()
    assert leader.ask("SET", "kept", "yes") == "OK"
    syncs = {n.id: n.status()["log_syncs"] for n in cluster.servers}

    def synced():
        leader.ask("SET", "tick", "tock")  # else there is nothing to sync
        return all(n.status()["log_syncs"] >= syncs[n.id] + 2 for n in cluster.servers)
    wait_until("every node has synced it", synced, 20, 0.1)
    for node in cluster.servers:
        node.kill()


def test_the_nodes_recover_by_themselves_once_all_machines_are_back(cluster):
    sync_a_key_and_cut_the_power(cluster)
    nodes = cluster.servers
    for node in nodes[:2]:
        crash_machine(node, "two")
        wait_condition(node, "no-quorum")
    assert "kiwi-ctl recover" in nodes[0].ask("GET", "kept") + ctl("--timeout", 1, "status", node=nodes[0]).stdout
    time.sleep(3)  # Longer than the nodes wait before they recover.
    assert {node.status()["generation"] for node in nodes[:2]} == {1}, "the third node may have more"
    crash_machine(nodes[2], "two")
    for node in nodes:
        wait_condition(node, "recovered-after-power-cut")
        assert "may be lost, as raft.fsync allows" in node.log.read_text()
    wait_until("all vote", lambda: all(part(node) == "voter" for node in nodes))
    assert nodes[2].ask("GET", "kept") == b"yes"
    for node in nodes:
        node.stop()
    for node in nodes:
        node.start(wait=False)
    assert cluster.wait_serving().ask("GET", "kept") == b"yes", "the cluster needs no second recovery"


@pytest.mark.slow
def test_an_automatic_recovery_yields_to_one_that_an_operator_has_made_elsewhere(cluster, tmp_path):
    succeeded(ctl("backup", tmp_path / "backup", node=cluster.leader()))
    sync_a_key_and_cut_the_power(cluster)
    successor = cluster.new_node()
    start_uninitialized([successor])
    recover([successor], "--from", tmp_path / "backup")
    wait_until("the successor serves", lambda: successor.ask("SET", "elsewhere", "yes") == "OK")
    successor.stop()
    for node in cluster.servers:
        crash_machine(node, "two")
    for node in cluster.servers:
        wait_condition(node, "recovered-after-power-cut")
    successor.start(wait=False)
    for node in cluster.servers:
        await_state(node, "fenced")
    wait_until("the successor serves again", lambda: successor.ask("GET", "elsewhere") == b"yes")


@pytest.mark.slow
def test_the_nodes_recover_from_a_second_power_cut_during_the_copying(start_cluster):
    """No rate limit applies to a snapshot that the quorum needs, so only its size makes the copying last."""
    cluster = start_cluster(LAX)
    nodes = cluster.servers
    ok(cluster.leader().command("SET", "ballast", os.urandom(30_000_000)))
    sync_a_key_and_cut_the_power(cluster)
    for node in nodes:
        crash_machine(node, "two")
    wait_until("all have begun the generation", lambda: all(node.status().get("generation") == 2 for node in nodes))
    wait_until("a node copies the data",
               lambda: any("receiving a snapshot" in node.log.read_text() for node in nodes), pause=0.01)
    for node in nodes:
        node.kill()
    for node in nodes:
        crash_machine(node, "three")
    for node in nodes:
        wait_condition(node, "recovered-after-power-cut")
    assert cluster.wait_serving().ask("GET", "kept") == b"yes"


@pytest.mark.slow
def test_learners_neither_prevent_nor_miss_an_automatic_recovery(start_cluster):
    cluster = start_cluster({**LAX, "raft.replication-factor": 3})
    running, late = (join(cluster.new_node(), cluster.leader()) for _ in range(2))
    wait_until("both have the data", lambda: part(running) == part(late) == "learner")
    late.stop()
    sync_a_key_and_cut_the_power(cluster)
    for node in cluster.servers:
        crash_machine(node, "two")
    wait_condition(running, "recovered-after-power-cut")
    late.start(wait=False)
    wait_until("the late learner serves", lambda: late.ask("GET", "kept") == b"yes")


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["wiped", "damaged", "raft.fsync always"])
def test_an_operator_must_recover_if_more_than_unsynced_writes_may_be_lost(cluster, obstacle):
    sync_a_key_and_cut_the_power(cluster)
    nodes = cluster.servers
    if obstacle == "wiped":
        shutil.rmtree(nodes[2].folder)
    elif obstacle == "damaged":
        shutil.rmtree(nodes[2].folder / "state")
    else:
        nodes[2].args["raft.fsync"] = "always"
    for node in nodes:
        crash_machine(node, "two")
    wait_until("all answer", lambda: all(node.status() for node in nodes))
    time.sleep(5)  # Twice as long as the nodes wait before they recover.
    assert nodes[0].status()["generation"] == 1
    assert "loses" in recover(nodes)
    assert cluster.wait_serving().ask("GET", "kept") == b"yes"


@pytest.mark.parametrize("compacted", [False, True])
@pytest.mark.slow
def test_a_node_with_writes_that_a_recovery_lost_is_fenced(cluster, compacted):
    """Two machines lose acknowledged writes and are recovered. The third keeps them until it is replaced."""
    keeper, *others = cluster.servers
    keeper.stop()
    keeper.args["fault.file-layer"] = "no"  # The process's writes survive in the page cache.
    keeper.start(wait=False)
    cluster.wait_serving()
    for node in others:
        assert node.ask("FAULT.DISK", "lie-all-syncs", 1) == "OK"
    for i in range(100):
        assert keeper.ask("SET", f"lost{i}", i) == "OK"
    wait_until("the third knows that all is committed", lambda: keeper.status()["applied_index"] > 100, 20, 0.05)
    if compacted:
        assert keeper.ask("RAFT.CHECKPOINT") == "OK"
    keeper.kill()
    for node in others:
        node.kill()
        lose_log_summary(node)
        crash_machine(node, "two")
    for node in others:
        wait_until("the log may be truncated", lambda n=node: part(n) == "log_maybe_truncated")
    recover(others)
    wait_until("the two continue", lambda: others[0].ask("SET", "after", "yes") == "OK")
    assert others[0].ask("GET", "lost99") is None

    keeper.start(wait=False)
    await_state(keeper, "fenced")
    succeeded(ctl("replace", "--yes", keeper.id, node=others[0]))
    wait_until("it is caught up", lambda: keeper.ask("GET", "after") == b"yes", 30, 0.1)
    assert keeper.ask("GET", "lost99") is None
    assert (keeper.folder / "quarantine/1/log").exists()
    others[0].kill()
    assert wait_until("it counts again", lambda: keeper.ask("SET", "with", "two") == "OK")


def test_a_checkpoint_does_not_run_ahead_of_the_log(start_node):
    """Backups, snapshots and the data for Redis replicas are all made of checkpoints."""
    node = start_node({**LAX, "raft.fsync": "no"})
    ok(node.command("SET", "k", "saved"))
    ok(node.command("FAULT.DISK", "paths", ".segment"))
    ok(node.command("FAULT.DISK", "slow-sync-ms", 1000))
    checkpoint = node.folder / "state" / "checkpoint"
    before = checkpoint.stat().st_ino
    ok(node.command("BGREWRITEAOF"))
    wait_until("the checkpoint is in place", lambda: checkpoint.stat().st_ino != before)
    crash_machine(node, "two")
    wait_until("the node serves", lambda: node.ask("GET", "k") == b"saved")
    assert "log is older than the checkpoint" not in node.log_tail(100)


def test_a_checkpoint_replaces_stale_entries_of_a_log_that_failed(start_cluster):
    """A node whose log cannot be synced still saves its data. Its disk then has uncommitted entries at that index."""
    cluster = start_cluster({**LAX, "raft.fsync": "no", "raft.leader-wait-ms": 200, "raft.checksum-interval-ms": 0})
    old = cluster.wait_serving()
    other = cluster.followers()[0]
    last = old.status()["last_index"]
    ok(old.command("FAULT.INJECT", "partition"))
    with contextlib.ExitStack() as stack:
        for i in range(1, 11):
            stack.enter_context(old.client()).send(encode("SET", "uncommitted", i))
            wait_until("the entry is appended",
                       lambda i=i: old.status()["last_index"] >= last + i or not old.leads(), pause=0.001)
        wait_until("the others accept a write", lambda: other.ask("SET", "k", "new") == "OK")
    ok(old.command("FAULT.CLEAR"))
    wait_until("the node has caught up", lambda: old.ask("GET", "k") == b"new")
    ok(old.command("FAULT.DISK", "paths", ".segment"))
    ok(old.command("FAULT.DISK", "fail-all-syncs", 1))
    ok(old.command("RAFT.CHECKPOINT"))
    crash_machine(old, "two")
    wait_until("the node votes again", lambda: part(old) == "voter")
    wait_until("the node serves", lambda: old.ask("GET", "k") == b"new")
