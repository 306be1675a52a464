"""A net loop runs the requests that do little work, and leaves the others to a worker."""
import pytest

from testing.cluster import STEADY, wait_equal
from testing.contexts import in_multi
from testing.resp import info
from testing.server import FIXED_POOLS

ROUNDS = 100
CACHE = {**FIXED_POOLS, "storage.backend": "memory"}
TRIM = ("ZREMRANGEBYSCORE", "window", "-inf", -1)


def worker_tasks(nodes, client, commands, replies):
    """Sends a pipeline ROUNDS times. Returns the number of tasks that the workers of each node ran for one of them."""
    def count():
        counts = []
        for node in nodes:
            with node.client() as own:
                own.command("EXISTS", "window")  # Waits until the node has applied the writes.
                counts.append(int(info(own, "runtime")["storage_tasks_run"]))
        return counts

    before = count()
    for _ in range(ROUNDS):
        assert client.pipeline(commands)[-1] == replies
        for node in nodes[1:]:  # Otherwise one task could apply several rounds.
            node.command("EXISTS", "window")
    return [round((after - first) / ROUNDS) for first, after in zip(before, count())]


def add_members(key, count):
    return [("ZADD", key, i, f"{i:0200}") for i in range(count)]


@pytest.mark.parametrize("size", [1, 3])
def test_a_transaction_goes_to_a_worker_only_if_its_values_are_large(start_node, start_cluster, size):
    nodes = [start_node(CACHE)] if size == 1 else start_cluster(CACHE | STEADY).servers
    with nodes[0].client() as client:
        limiter = in_multi(TRIM, ("ZADD", "window", 1, "now"), ("ZCARD", "window"), ("EXPIRE", "window", 600))
        client.pipeline(limiter)
        assert worker_tasks(nodes, client, limiter, [0, 0, 1, 1]) == [0] * size

        # The value is still small when the transaction is proposed, but no longer when it is applied.
        growing = [*add_members("window", 50), *in_multi(TRIM, ("DEL", "window"))]
        assert min(worker_tasks(nodes, client, growing, [0, 1])) >= 1

        client.pipeline(add_members("large", 50))
        moving = in_multi(("RENAMENX", "large", "window"), TRIM, ("RENAMENX", "window", "large"))
        assert min(worker_tasks(nodes, client, moving, [1, 0, 1])) >= 1
    wait_equal(nodes)


def test_short_reads_need_no_worker(start_node):
    node = start_node(CACHE)
    client = node.client()
    client.pipeline([("HSET", "hash", "field", "value"), ("SET", "string", "x"), *add_members("large", 50)])
    assert worker_tasks([node], client, in_multi(("HVALS", "hash")), [[b"value"]]) == [0]
    assert worker_tasks([node], client, [("MGET", *["string", "hash"] * 50)], [b"x", None] * 50) == [0]
    assert worker_tasks([node], client, in_multi(("ZRANGEBYLEX", "large", "+", "-")), [[]]) == [1]
    assert worker_tasks([node], client, in_multi(("LCS", "string", "string")), [b"x"]) == [1]
