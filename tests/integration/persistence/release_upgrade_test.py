"""Upgrades clusters of the last release to this build, node by node, and rolls them back.

golden_test.py covers the files of that release. These tests add its messages, and the state of members and shards.
"""
import runpy

import pytest

from testing import paths
from testing.cluster import wait_equal
from testing.ctl import ctl, succeeded
from testing.mixed_load import MixedLoad
from testing.resp import ok
from testing.shards import SLOTS
from testing.upgrades import CHECKOUT, HOLD, LEVEL, RELEASED, RELEASED_LEVEL, feature_level, restart_with
from testing.wait import wait_until

pytestmark = [pytest.mark.suite("durability"), pytest.mark.heavy]
CHANGED_BY_THE_LOAD = {"digest": None, "dbsize 0": None}


def observe(golden, client):
    """Gives expiry times relative to one of them, because changes of the leader shift them all (decision 013)."""
    seen = golden["observe"](client) | CHANGED_BY_THE_LOAD
    origin = seen["PEXPIRETIME string:expiring"]
    assert abs(origin - golden["FAR_FUTURE_MS"]) < 60_000
    for name, reply in seen.items():
        if "EXPIRETIME" in name:
            seen[name] = [ms - origin if ms > 0 else str(ms) for ms in (reply if isinstance(reply, list) else [reply])]
    return seen


def test_a_node_that_waits_after_sigterm_counts_members_of_the_last_release(start_cluster):
    cluster = start_cluster(binary=RELEASED)
    node = cluster.wait_serving()
    node.args["raft.shutdown-wait"] = 3600
    restart_with(node, paths.kiwi_server())
    cluster.wait_serving()
    node.stop()
    assert "regardless of the quorum" not in node.log.read_text()


def test_a_cluster_upgrades_and_rolls_back_under_load(start_cluster, seed):
    golden = runpy.run_path(next(CHECKOUT.glob("tests/integration/*/golden_data.py")))  # Ours may have newer commands.
    cluster = start_cluster(binary=RELEASED)
    with cluster.wait_serving().client() as client:
        golden["send"](client, (*golden["first_commands"](), *golden["after_checkpoint"]()))
        expected = observe(golden, client)
    for node in cluster.servers:
        node.args[HOLD] = feature_level(node)
    with MixedLoad(cluster.servers, seed) as load:
        for binary in (paths.kiwi_server(), RELEASED, paths.kiwi_server()):
            for node in cluster.servers:
                # The node catches up by a snapshot and then leads, so both builds play both parts.
                succeeded(ctl("ok-to-stop", "--wait", node=node))
                node.stop()
                load.await_progress()
                cluster.compact_logs()
                restart_with(node, binary)
                succeeded(ctl("status", "--wait", node=node))
                succeeded(ctl("transfer", node.id, node=node))
                assert feature_level(node) == RELEASED_LEVEL
                with node.client() as client:
                    assert observe(golden, client) == expected
                    golden["send"](client, golden["random_commands"]())
                load.await_progress()
        for node in cluster.servers:
            del node.args[HOLD]
            restart_with(node, paths.kiwi_server())
            cluster.wait_serving()
        wait_until("the level is that of this build", lambda: feature_level(node) == LEVEL)
    wait_equal(cluster.servers)


def test_slots_migrate_between_the_builds(start_shards):
    shards = start_shards(nodes=3, binary=RELEASED)
    for number in range(200):
        ok(shards.command("SET", number, number))
    for node in shards.servers:
        node.args[HOLD] = feature_level(node)
    for cluster in shards.clusters:
        for node in cluster.servers:
            restart_with(node, paths.kiwi_server())
            cluster.wait_serving()
            shards.await_agreement()
            for source, target in ((0, 1), (1, 0)):
                shards.migrate(source, target, 0, SLOTS // 4)
    assert [int(shards.command("GET", number)) for number in range(200)] == list(range(200))
    for cluster in shards.clusters:
        wait_equal(cluster.servers)
