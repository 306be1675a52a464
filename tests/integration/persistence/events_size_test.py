"""A stream of events survives a crash, a snapshot and a slot migration at any size. Use --megabytes=2048."""
import random

import pytest

from testing.cluster import STEADY
from testing.events import add_rule
from testing.resp import ok, pairs
from testing.shards import key_slot
from testing.suites import by_depth
from testing.wait import wait_until

pytestmark = [pytest.mark.suite("consensus"), *by_depth([], [pytest.mark.exclusive])]
VALUE_BYTES = 4096
PATIENCE_SECONDS = 600
STREAM, PREFIX = "{s}ended", "{s}session:"


@pytest.fixture
def count(pytestconfig):
    return ((pytestconfig.option.megabytes or by_depth(128, 2048)) << 20) // VALUE_BYTES


def value(n):
    return random.Random(n).randbytes(VALUE_BYTES)


def expire_sessions(server, numbers):
    """Moves a value for each number into the stream."""
    if numbers.start == 0:
        add_rule(server.command, STREAM, PREFIX, "expired", numbers.stop + 1, "VALUES")
    with server.client(timeout=PATIENCE_SECONDS) as client:
        for at in range(0, len(numbers), 200):
            requests = [("SET", f"{PREFIX}{n}", value(n), "PX", 100) for n in numbers[at:at + 200]]
            assert set(client.pipeline(requests)) == {"OK"}
    wait_until("all sessions have expired", lambda: server.ask("XLEN", STREAM) == numbers.stop, PATIENCE_SECONDS, 0.1)


def check(server, count):
    """Also checks that the rule and its sequence continue."""
    expire_sessions(server, range(count, count + 1))
    numbers, after = [], b"0"
    with server.client(timeout=PATIENCE_SECONDS) as client:
        while page := ok(client.command("XRANGE", STREAM, b"(" + after, "+", "COUNT", 1000)):
            for after, fields in page:
                entry = pairs(fields)
                numbers.append(int(entry[b"key"][len(PREFIX):]))
                assert (int(entry[b"seq"]), entry[b"value"]) == (len(numbers), value(numbers[-1]))
    assert sorted(numbers) == list(range(count + 1))
    print(f"{len(numbers)} events, peak {server.peak_bytes() >> 20} MB")


def test_one_node_through_a_crash(node, count):
    expire_sessions(node, range(count))
    node.kill()
    node.start()
    check(node, count)


def test_three_nodes_through_a_snapshot_and_a_failover(start_cluster, count):
    cluster = start_cluster(STEADY)
    leader, (present, absent) = cluster.leader(), cluster.followers()
    absent.stop()
    expire_sessions(present, range(count))
    cluster.compact_logs(PATIENCE_SECONDS)
    absent.start(wait=False)
    cluster.wait_serving(PATIENCE_SECONDS)
    leader.kill()
    cluster.leader(other_than=leader)
    check(absent, count)


def test_shards_through_a_migration(start_shards, count):
    shards = start_shards()
    source, slot = shards.owner(STREAM), key_slot(STREAM)
    expire_sessions(shards.leader(source), range(count))
    shards.migrate(source, 1 - source, slot, slot)
    check(shards.leader(1 - source), count)
