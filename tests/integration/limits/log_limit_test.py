"""Writes wait for a checkpoint when the log reaches its limit, but never silently and never forever."""
from testing.cluster import STEADY
from testing.resp import ok
from testing.server import FAULTS
from testing.wait import wait_until

VALUE = b"v" * 100_000


def test_writes_continue_after_the_limit_is_set_below_the_size_of_the_log(start_cluster):
    cluster = start_cluster({**FAULTS, "raft.checksum-interval-ms": 0, **STEADY})
    leader = cluster.wait_serving()
    slow = cluster.followers()[0]
    ok(slow.command("FAULT.INJECT", "slow-disk", 60_000))
    for _ in range(30):
        ok(leader.command("SET", "key", VALUE))
    # The leader keeps the entries of this checkpoint for the slow follower.
    ok(leader.command("RAFT.CHECKPOINT"))
    limits = ("raft.checkpoint-bytes", "64kb", "raft.checkpoint-percent", 0, "raft.log-max-bytes", "1mb")
    ok(leader.command("CONFIG", "SET", *limits))
    try:
        ok(leader.command("SET", "key", 1))
    finally:
        slow.kill()  # A shutdown would wait for its sync.


def test_a_wait_for_a_checkpoint_is_reported(start_node):
    node = start_node({**FAULTS, "raft.fsync": "no", "raft.checkpoint-bytes": "64kb", "raft.log-max-bytes": "1mb"})
    ok(node.command("FAULT.INJECT", "slow-disk", 1500))
    with node.client() as client:
        wait_until("the log names the cause",
                   lambda: ok(client.command("SET", "key", VALUE)) and "wait for a checkpoint" in node.log.read_text())
    node.kill()
