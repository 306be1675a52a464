"""Checkpoints keep the replay at a restart short, however slow the logged commands are."""
import concurrent.futures
import signal
import threading

import pytest

from testing.cluster import STEADY
from testing.resp import info, ok
from testing.server import FAULTS
from testing.wait import wait_until

SLOW_WRITE = ("EVAL", "for i = 1, 1000000 do end return redis.call('INCR', 'n')", 0)
# A shutdown writes a checkpoint for a replay of this length, but a running node does not.
REPLAY_FOR_SHUTDOWN_MS = 700


def replay_ms(node):
    with node.client() as client:
        return int(info(client, "raft")["raft_replay_estimate_ms"])


def write_until(node, what, condition):
    """Runs slow scripts until `condition` holds, and returns the value of their counter."""
    wait_until(what, lambda: ok(node.command(*SLOW_WRITE)) and condition(), pause=0)
    return node.command("GET", "n")


def lengthen_replay(node):
    return write_until(node, "the replay is long", lambda: replay_ms(node) >= REPLAY_FOR_SHUTDOWN_MS)


def test_slow_scripts_cause_a_checkpoint_that_keeps_the_log_for_other_members(start_cluster):
    cluster = start_cluster(STEADY)
    leader, absent = cluster.wait_serving(), cluster.followers()[0]
    absent.stop()
    before = leader.status()
    count = write_until(leader, "a checkpoint is written",
                        lambda: leader.status()["checkpoint_index"] > before["checkpoint_index"])
    wait_until("the checkpoint is logged", lambda: "reason=replay-time" in leader.log.read_text())
    assert leader.status()["first_index"] == before["first_index"]

    absent.start()
    wait_until("the member has caught up", lambda: absent.ask("GET", "n") == count)
    assert "snapshot installed" not in absent.log.read_text()
    leader.kill()
    leader.start()
    wait_until("the old leader has caught up", lambda: leader.ask("GET", "n") == count)
    assert replay_ms(leader) < REPLAY_FOR_SHUTDOWN_MS


def test_a_replay_counts_towards_the_next_checkpoint(start_node):
    node = start_node({"raft.checkpoint-bytes": "480mb"})
    write_until(node, "the replay is long", lambda: replay_ms(node) >= 1000)
    node.stop()
    assert "checkpoint written" not in node.log.read_text()  # The raised option tolerates this replay.
    del node.args["raft.checkpoint-bytes"]
    assert replay_ms(node.start()) >= 250


def test_a_shutdown_writes_a_checkpoint_unless_it_is_hurried_or_the_disk_is_full(start_node):
    def shut_down_now():
        with pytest.raises(ConnectionError):
            node.command("SHUTDOWN", "NOW")

    def signal_twice():
        node.pause()
        node.process.send_signal(signal.SIGTERM)
        node.process.send_signal(signal.SIGINT)
        node.resume()

    def stop_with_a_full_disk():
        ok(node.command("FAULT.INJECT", "disk-full", 0))
        node.process.send_signal(signal.SIGTERM)

    node = start_node(FAULTS)
    for end in (shut_down_now, signal_twice, stop_with_a_full_disk):
        count = lengthen_replay(node)
        end()
        node.expect_exit(0)
        assert "reason=shutdown" not in node.log.read_text(), end.__name__
        assert node.start().command("GET", "n") == count

    count = lengthen_replay(node)
    node.stop()
    assert "reason=shutdown" in node.log.read_text()
    assert node.start().command("GET", "n") == count
    assert replay_ms(node) < 100
    assert node.status()["first_index"] > 1


def test_reads_do_not_count_as_replay(node):
    read = ("LCS", "text", "text", "LEN")
    with node.client() as client:
        ok(client.command("SET", "text", "x" * 1500))
        client.pipeline([("INCR", "n"), read] * 20 + [("MULTI",), ("INCR", "n"), *[read] * 20, ("EXEC",)])
        after_reads = replay_ms(node)
        client.pipeline([SLOW_WRITE] * 10)
    assert replay_ms(node) > 2 * after_reads


def test_the_memory_backend_has_nothing_to_replay(start_node):
    node = start_node({"storage.backend": "memory"})
    ok(node.command(*SLOW_WRITE))
    assert replay_ms(node) == 0


def test_a_backlog_of_scripts_does_not_starve_a_checkpoint(start_node):
    # On a busy machine, one script can outlast the default threshold.
    node = start_node({"raft.fsync": "no", "storage.checkpoint-bytes-per-second": 0, "busy-reply-threshold": 0})
    ok(node.command("DEBUG", "POPULATE", 300_000))
    for start in range(0, 100_000, 10_000):
        node.command("HSET", "large", *(word for i in range(start, start + 10_000) for word in (i, i)))
    # Scripts also run while the checkpoint waits for the disk. With such long ones, that adds little to their count.
    very_slow = ("EVAL", "for i = 1, 3e7 do end return redis.call('INCR', 'n')", 0)
    done = threading.Event()

    def write():
        with node.client() as client:
            while not done.is_set():
                client.command(*very_slow)

    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        writers = [pool.submit(write) for _ in range(4)]
        try:
            before = int(wait_until("the scripts run", lambda: node.command("GET", "n")))
            ok(node.command("RAFT.CHECKPOINT"))
            assert int(node.command("GET", "n")) - before < 60
        finally:
            done.set()
    for writer in writers:
        writer.result()
