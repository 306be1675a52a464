"""The rolling upgrade from version 0.9 enables JSON, and can be rolled back until then.

`make test-upgrade` passes the real version 0.9 as --older-server. Otherwise this build stands in for it, held at
feature level 1.
"""
from testing import paths
from testing.cluster import STEADY, wait_equal
from testing.json_model import Model, check_calls
from testing.mixed_load import MixedLoad
from testing.resp import error_of, ok
from testing.upgrades import feature_level, restart_with
from testing.wait import wait_until

HOLD = "raft.feature-level-max"
# Every node runs this script, and stores what it has seen. So the digests differ if one of them knows JSON too early.
RECORD = """
redis.call('INCR', 'scripts')
local reply = redis.pcall(unpack(ARGV))
redis.call('RPUSH', 'seen', type(reply) == 'table' and reply.err or 'accepted')
return reply"""


def assert_json_is_refused(server, payload):
    assert any(words in error_of(server.command("JSON.SET", "doc", "$", "{}"))
               for words in ("unknown command", "needs feature level 2"))
    assert "Bad data format" in error_of(server.command("RESTORE", "doc", 0, payload))
    for call in (("JSON.SET", "doc", "$", "{}"), ("JSON.GET", "doc"), ("RESTORE", "doc", 0, payload),
                 ("SCAN", 0, "TYPE", "ReJSON-RL")):
        error_of(server.command("EVAL", RECORD, 0, *call))
    for call in (("JSON.DEBUG",), ("JSON.DEBUG", "HELP"), ("IMPORT",), ("IMPORT", "ATTACH", 1)):
        assert "Unknown command" in error_of(server.command("EVAL", RECORD, 0, *call))


def test_json_waits_for_the_last_node_of_version_0_9(start_cluster, node, pytestconfig, seed):
    ok(node.command("JSON.SET", "doc", "$", "[1]"))
    payload = node.command("DUMP", "doc")
    old, new = pytestconfig.option.older_server or paths.kiwi_server(), paths.kiwi_server()
    cluster = start_cluster(STEADY | {HOLD: 1}, binary=old)
    first, second, last = *cluster.followers(), cluster.leader()

    with MixedLoad(cluster.servers, seed) as load:
        def replace(server, binary, hold):
            server.args[HOLD] = hold
            restart_with(server, binary)
            cluster.wait_serving()
            load.await_progress()

        def assert_still_old():
            for server in cluster.servers:
                assert feature_level(server) == 1
                assert_json_is_refused(server, payload)

        for server in (first, second):
            replace(server, new, 0)
            assert_still_old()
        ok(second.command("RAFT.CHECKPOINT"))  # The way back must load a checkpoint of the new version.
        replace(second, old, 1)
        assert_still_old()
        seen = [server.command("LRANGE", "seen", 0, -1) for server in cluster.servers]
        assert seen[0] == seen[1] == seen[2]

        for server in (second, last):
            replace(server, new, 0)
        wait_until("the level rises", lambda: all(feature_level(server) == 2 for server in cluster.servers))
        model = Model(seed, ["doc:1", "doc:2"])
        for server in cluster.servers:
            with server.client() as client:
                check_calls(client, model, 50)
        assert first.command("RESTORE", "doc", 0, payload) == "OK"
    wait_equal(cluster.servers)

    last.stop()
    last.binary, last.args[HOLD] = old, 1
    assert "feature level 2" in last.refused_start(), "there is no way back once the level has risen"


def test_only_a_node_that_has_caught_up_blames_the_feature_level(start_cluster):
    """The level of a node that lags, such as a new member, may be lower than that of its cluster."""
    follower = start_cluster(STEADY | {HOLD: 1, "fault.enabled": "yes", "raft.leader-wait-ms": 500}).followers()[0]
    wait_until("the follower refuses JSON", lambda: "needs feature level 2" in follower.command("JSON.GET", "doc"))
    ok(follower.command("FAULT.INJECT", "partition"))
    wait_until("the follower refuses reads", lambda: str(follower.command("GET", "key")).startswith("LOADING"))
    assert error_of(follower.command("JSON.GET", "doc")).startswith("LOADING")
    ok(follower.command("FAULT.CLEAR"))
