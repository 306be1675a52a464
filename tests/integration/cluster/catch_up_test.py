"""A member that needs a snapshot catches up under writes, and the leader's log stays bounded meanwhile."""
import os
import subprocess

import pytest

from testing.cluster import STEADY, wait_equal, wait_state
from testing.ctl import ctl, ctl_command, succeeded
from testing.resp import ok
from testing.server import FAULTS
from testing.wait import wait_until

LOG_LIMIT = 8 << 20
KEYS, VALUE_BYTES = 40, 100_000
# At this rate, the snapshot alone would take a minute.
OPTIONS = STEADY | FAULTS | {"raft.snapshot-bytes-per-second": "64kb", "raft.log-max-bytes": LOG_LIMIT,
                             "raft.checkpoint-bytes": "1mb", "raft.checkpoint-percent": 0,
                             "raft.max-entry-bytes": "1mb", "raft.fsync": "no"}


def write(leader, size):
    """Overwrites the keys with `size` incompressible bytes, and returns the largest size of the log meanwhile."""
    peak = 0
    with leader.client() as client:
        for i in range(size // VALUE_BYTES):
            ok(client.command("SET", i % KEYS, os.urandom(VALUE_BYTES)))
            peak = max(peak, leader.status()["log_bytes"])
    return peak


def snapshots_of(node):
    return node.log.read_text().count("snapshot arrived")


@pytest.fixture
def receiving(start_cluster):
    """Returns a leader, and a member that has begun to receive a snapshot from it."""
    cluster = start_cluster(OPTIONS)
    leader, (member, _) = cluster.leader(), cluster.followers()
    member.kill()
    write(leader, KEYS * VALUE_BYTES)
    cluster.compact_logs()
    member.start(wait=False)
    wait_until("the transfer begins", lambda: member.status().get("snapshots"))
    return leader, member


def test_status_wait_shows_the_progress_of_a_snapshot(receiving):
    leader, member = receiving
    with subprocess.Popen(ctl_command("status", "--wait", node=leader), stderr=subprocess.PIPE, text=True) as process:
        note = next((line for line in process.stderr if "waiting for" in line), "")
        process.kill()
    assert f"is sending a snapshot to node {member.id}" in note


def test_a_snapshot_keeps_ahead_of_the_writes(receiving):
    leader, member = receiving
    write(leader, KEYS * VALUE_BYTES)
    wait_until("the snapshot has arrived", lambda: snapshots_of(member), 30)
    wait_equal([leader, member])
    assert snapshots_of(member) == 1


@pytest.mark.slow
def test_the_log_outlasts_a_slow_check_of_the_snapshot(receiving):
    leader, member = receiving
    ok(member.command("FAULT.INJECT", "slow-disk", 4000))
    write(leader, LOG_LIMIT * 5 // 4)
    ok(member.command("FAULT.CLEAR"))
    wait_equal([leader, member])
    assert snapshots_of(member) == 1
    wait_until("the log shrinks without a write", lambda: leader.status()["log_bytes"] <= LOG_LIMIT // 2)


@pytest.mark.slow
def test_a_stalled_member_holds_the_log_only_within_a_bound(receiving):
    leader, member = receiving
    ok(member.command("FAULT.INJECT", "slow-disk", 60_000))
    assert write(leader, 3 * LOG_LIMIT) <= 2 * LOG_LIMIT + VALUE_BYTES
    assert "dropping entries that a member" in leader.log.read_text()
    member.kill()


@pytest.mark.slow
def test_a_member_that_dies_releases_the_log(receiving):
    leader, member = receiving
    ok(member.command("FAULT.INJECT", "slow-disk", 60_000))
    assert write(leader, LOG_LIMIT * 5 // 4) > LOG_LIMIT
    member.kill()
    wait_until("the log shrinks without a write", lambda: leader.status()["log_bytes"] <= LOG_LIMIT // 2)


@pytest.mark.slow
def test_replace_waits_as_long_as_the_member_makes_progress(start_cluster):
    cluster = start_cluster(OPTIONS | {"raft.snapshot-bytes-per-second": "400kb"})
    leader, old, new = cluster.leader(), cluster.followers()[0], cluster.new_node().start(wait=False)
    write(leader, KEYS * VALUE_BYTES)  # The snapshot takes twice the timeout.
    cluster.compact_logs()
    wait_state(new, "uninitialized")
    result = ctl("--timeout", 5, "replace", "--yes", old.id, f"127.0.0.1:{new.raft_port}", node=leader)
    assert f"node {old.id} is a voter" in succeeded(result)
    assert f"node {old.id} is receiving a snapshot" in result.stderr
