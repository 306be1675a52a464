"""Documents and their index survive a crash, a snapshot and a slot migration at any size. Use --megabytes=2048."""
import json
import random
import time

import pytest

from testing.cluster import STEADY
from testing.resp import ok
from testing.shards import key_slot
from testing.suites import by_depth

pytestmark = [pytest.mark.suite("consensus"), *by_depth([], [pytest.mark.exclusive])]
DOCUMENT_BYTES = 8192
GROUPS = 64
PATIENCE_SECONDS = 600
CREATE = ("FT.CREATE", "docs", "ON", "JSON", "PREFIX", 1, "doc:", "SCHEMA", "$.n", "AS", "n", "NUMERIC",
          "$.group", "AS", "group", "TAG", "$.title", "AS", "title", "TEXT")


@pytest.fixture
def count(pytestconfig):
    return ((pytestconfig.option.megabytes or by_depth(128, 2048)) << 20) // DOCUMENT_BYTES


def document(n):
    return {"n": n, "group": f"g{n % GROUPS}", "title": f"report w{n}",
            "body": random.Random(n).randbytes(DOCUMENT_BYTES // 2).hex()}


def load(server, numbers):
    with server.client() as client:
        for at in range(0, len(numbers), 200):
            requests = [("JSON.SET", f"doc:{n}", "$", json.dumps(document(n))) for n in numbers[at:at + 200]]
            assert set(client.pipeline(requests)) == {"OK"}


def check(server, count, step):
    def search(*args):
        return ok(server.command("FT.SEARCH", "docs", *args, "TIMEOUT", 0, timeout=PATIENCE_SECONDS))

    begin = time.monotonic()
    assert search("report", "LIMIT", 0, 0) == [count]
    print(f"{step}: the first answer took {time.monotonic() - begin:.1f} s, peak {server.peak_bytes() >> 20} MB")
    assert search("@group:{g0} @n:[1 +inf]", "NOCONTENT", "SORTBY", "n", "LIMIT", 0, 1) == [
        (count - 1) // GROUPS, b"doc:%d" % GROUPS]
    for n in range(0, count, count // 100):
        total, key, (_, text) = search(f"w{n}")
        assert (total, key, json.loads(text)) == (1, b"doc:%d" % n, document(n))


def test_one_node_through_a_crash(node, count):
    load(node, range(count))
    ok(node.command(*CREATE))
    check(node, count, "build")
    node.kill()
    node.start()
    check(node, count, "restart")


def test_three_nodes_through_a_snapshot_and_a_failover(start_cluster, count):
    cluster = start_cluster(STEADY)
    leader, (present, absent) = cluster.leader(), cluster.followers()
    ok(leader.command(*CREATE))
    absent.stop()
    load(leader, range(count))
    check(present, count, "load")
    cluster.compact_logs(PATIENCE_SECONDS)
    absent.start(wait=False)
    cluster.wait_serving(PATIENCE_SECONDS)
    leader.kill()
    cluster.leader(other_than=leader)
    check(absent, count, "snapshot")


def test_shards_through_a_migration(start_shards, count):
    shards = start_shards()
    ok(shards.leader(0).command(*CREATE))
    owners = shards.owners()
    for first, last, index in owners:
        load(shards.leader(index), [n for n in range(count) if first <= key_slot(f"doc:{n}") <= last])
    check(shards.leader(0), count, "load")
    first, last, source = owners[0]
    shards.migrate(source, 1 - source, first, (first + last) // 2)
    check(shards.leader(1), count, "migration")
