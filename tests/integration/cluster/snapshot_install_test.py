"""A follower frees its old data before it loads a snapshot, and nobody sees the gap."""
import time

import pytest

from testing.cluster import wait_equal
from testing.resp import ok
from testing.server import FAULTS, LOG_ENGINES
from testing.suites import slow_except
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)

VALUE_BYTES = 10_000


def fill(node, keys, value):
    with node.client() as client:
        for first in range(0, keys, 50):
            ok(client.command("MSET", *(word for key in range(first, first + 50) for word in (key, value))))


def leave_behind(cluster, keys):
    """Returns a stopped follower whose checkpoint has old values for all keys, and which needs a snapshot."""
    leader = cluster.wait_serving()
    follower = cluster.followers()[0]
    fill(leader, keys, b"o" * VALUE_BYTES)
    wait_until("the follower has all keys", lambda: follower.ask("EXISTS", keys - 1) == 1)
    wait_until("the follower has a checkpoint", lambda: follower.ask("RAFT.CHECKPOINT") == "OK")
    follower.stop()
    fill(cluster.leader(), 50, b"n" * VALUE_BYTES)
    cluster.compact_logs()
    return follower


def isolate_behind_snapshot(cluster, follower, key, value):
    """Cuts the follower off, and sets a key that it can get only in a snapshot."""
    ok(follower.command("FAULT.INJECT", "partition"))
    others = [node for node in cluster.servers if node is not follower]
    wait_until("the others accept a write", lambda: others[0].ask("SET", key, value) == "OK")
    last = others[0].status()["last_index"]
    for node in others:
        wait_until("the log is compacted",
                   lambda: node.ask("RAFT.CHECKPOINT") == "OK" and node.status()["first_index"] > last)


def start_alone(cluster, follower, prepare):
    """Starts the follower, and calls `prepare` before a snapshot can arrive."""
    others = cluster.alive()
    for node in others:
        node.pause()
    try:
        follower.start()
        return prepare()
    finally:
        for node in others:
            node.resume()


@pytest.mark.slow
def test_a_snapshot_does_not_double_the_memory(cluster):
    keys = 8000
    follower = leave_behind(cluster, keys)
    usual = start_alone(cluster, follower, lambda: follower.forget_peak() or follower.rss_bytes())
    wait_until("the follower has the new data", lambda: follower.ask("GETRANGE", 0, 0, 0) == b"n")
    wait_until("it has installed a snapshot", lambda: "snapshot installed" in follower.log.read_text())
    assert follower.peak_bytes() - usual < keys * VALUE_BYTES / 2


@pytest.mark.parametrize("engine", slow_except("segments", LOG_ENGINES))
@pytest.mark.smoke
def test_stale_reads_see_the_old_data_or_the_new(start_cluster, engine):
    keys = 1000
    # One worker must suffice for the load and for the reads that wait for it.
    cluster = start_cluster({"storage.backend": engine, **FAULTS,
                             "runtime.storage-threads-min": 1, "runtime.storage-threads-max": 1})
    fill(cluster.wait_serving(), keys, b"o" * VALUE_BYTES)
    wait_equal(cluster.servers)
    follower = cluster.followers()[0]
    size = follower.command("DBSIZE")
    # A restarted follower would serve no reads before the snapshot, so this one keeps running.
    isolate_behind_snapshot(cluster, follower, 0, b"n" * VALUE_BYTES)

    with follower.client() as client:
        ok(client.command("CLIENT", "CONSISTENCY", "ANY"))

        def has_new_data():
            count, value, info = replies = client.pipeline([("DBSIZE",), ("GET", 0), ("INFO", "keyspace")])
            if any(str(reply).startswith("LOADING") for reply in replies):
                # A lower bound, so a slow machine cannot fail it.
                assert time.monotonic() - began >= 1, "reads must wait through the first second of a load"
                return False
            assert count == size and len(value) == VALUE_BYTES and b"keys=%d," % size in info
            return value.startswith(b"n")
        began = time.monotonic()
        assert not has_new_data()
        client.command("FAULT.CLEAR")
        wait_until("the follower has the new data", has_new_data, pause=0)
    wait_until("it came in a snapshot", lambda: "snapshot installed" in follower.log.read_text())
    follower.kill()
    follower.start()
    wait_equal(cluster.servers)


def test_a_snapshot_that_is_damaged_after_its_check_is_fetched_again(start_cluster):
    cluster = start_cluster()
    follower = leave_behind(cluster, 100)
    follower.args |= FAULTS
    # The slow sync of the log delays the load. If the damage comes too late anyway, it must do no harm either.
    start_alone(cluster, follower, lambda: ok(follower.command("FAULT.INJECT", "slow-disk", 300)))
    wait_until("the snapshot is checked", lambda: "snapshot checked" in follower.log.read_text())
    with open(next(follower.folder.glob("state-*/checkpoint")), "r+b") as file:
        file.seek(-100, 2)
        file.write(b"damage")
    wait_equal(cluster.servers)


def test_a_checkpoint_that_a_snapshot_aborts_is_no_failure(start_cluster):
    cluster = start_cluster(FAULTS)
    leader = cluster.wait_serving()
    follower = cluster.followers()[0]
    fill(leader, 200, b"o" * VALUE_BYTES)
    wait_equal(cluster.servers)
    ok(follower.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", 1))
    follower.command("BGREWRITEAOF")
    wait_until("the checkpoint runs", lambda: follower.status()["checkpoint_running"] == "yes")
    isolate_behind_snapshot(cluster, follower, "missed", 1)
    follower.command("FAULT.CLEAR")
    wait_until("the snapshot is installed", lambda: "snapshot installed" in follower.log.read_text())
    wait_until("the checkpoint has ended", lambda: follower.status()["checkpoint_running"] == "no")
    assert follower.status()["checkpoint_ok"] == "yes"
    assert "cannot write a checkpoint" not in follower.log.read_text()
