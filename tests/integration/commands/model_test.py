"""Random commands of all families: the reference server gives the same replies, and all nodes get the same data."""
import itertools
import random
import time

import pytest

from testing import redis_diff
from testing.cluster import STEADY, Cluster, wait_equal
from testing.command_generator import Generator
from testing.server import Reference, Server
from testing.suites import by_depth, slow_except

pytestmark = pytest.mark.smoke

SMALL_STREAM_NODES = {"stream-node-max-entries": 7}  # Approximate trimming removes whole nodes.


def check_nodes_agree(seed, writes=5000):
    """Checks random writes on three nodes, one of which catches up from a snapshot.

    The result of SPOP depends on the internal order of the members, so that order must be equal too.
    """
    generator = Generator(seed)
    with Cluster(STEADY | {"raft.checkpoint-entries": 100, "raft.checkpoint-bytes": "64kb"}) as cluster:
        def write(count):
            with cluster.leader().client() as client:
                for _ in range(count // 50):
                    commands = [generator.command() for _ in range(50)]
                    client.pipeline([[b"SPOP", c[1], b"2"] if c[0].lower() == b"spop" and len(c) > 1 else c
                                     for c in commands])
        write(writes)
        wait_equal(cluster.servers)
        stopped = cluster.followers()[0]
        stopped.kill()
        write(writes)
        dice = random.Random(seed)
        cluster.leader().command("ZADD", "mixed",
                                 *(w for _ in range(3000) for w in (dice.randrange(50), dice.randbytes(3).hex())))
        cluster.compact_logs()
        stopped.start()
        wait_equal(cluster.servers)
        # Members that are not in order: what is found must not depend on how a node's tree has grown.
        cluster.leader().command("ZREMRANGEBYLEX", "mixed", "[7", "+")
        wait_equal(cluster.servers)
        write(writes)
        wait_equal(cluster.servers)
        assert "snapshot installed" in stopped.log.read_text()


@pytest.mark.parametrize("resp", [2, 3])
def test_command_info_matches_redis(node, reference, resp):
    redis_diff.Comparison(node, reference, resp).compare_command_info()


@pytest.mark.parametrize("resp", slow_except(3, [2, 3]))
def test_random_commands_and_info_match_redis(start_node, start_reference, resp):
    comparison = redis_diff.Comparison(start_node(SMALL_STREAM_NODES), start_reference(SMALL_STREAM_NODES), resp)
    comparison.compare_info()
    comparison.compare_random_commands(seed=1, count=10_000)
    comparison.compare_info()


def test_random_writes_have_one_result():
    check_nodes_agree(seed=7, writes=1500)


@pytest.mark.suite("compatibility")
def test_one_seed_after_another(seed, pytestconfig):
    deadline = time.monotonic() + (pytestconfig.option.seconds or by_depth(120, 300))
    for current in itertools.count(seed):
        print(f"seed {current}", flush=True)
        with Server(SMALL_STREAM_NODES) as node, Reference(SMALL_STREAM_NODES) as reference:
            for resp in (2, 3):
                redis_diff.Comparison(node, reference, resp).compare_random_commands(current, 50_000)
        check_nodes_agree(current)
        if time.monotonic() > deadline:
            break


@pytest.mark.parametrize("packed, member", [(0, "m" * 65), (128, "m")], ids=["long", "many"])
def test_the_member_that_converts_a_sorted_set_keeps_a_negative_zero(node, reference, packed, member):
    commands = [*[("ZADD", "z", i - 64, i) for i in range(packed)], ("ZADD", "z", "-0", member),
                ("ZRANGE", "z", 0, -1, "WITHSCORES"), ("ZSCORE", "z", member)]
    assert node.client().pipeline(commands) == reference.client().pipeline(commands)
