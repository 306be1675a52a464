"""maxmemory-evict-databases protects a queue beside a cache. Version 0.11 lacks it, so it waits for a feature level."""
import pytest

from testing.cluster import STEADY, wait_equal
from testing.ctl import ctl, succeeded
from testing.resp import error_of, info, ok, pairs
from testing.server import Server
from testing.suites import slow_except
from testing.upgrades import BASE_LEVEL, HOLD, LEVEL
from testing.wait import wait_until

LIST = "maxmemory-evict-databases"
PROTECTING = {"maxmemory": "4mb", "maxmemory-policy": "allkeys-lru", LIST: "1"}
PINNED = {HOLD: BASE_LEVEL}
JOBS = 500


def policy_and_list(node):
    values = pairs(ok(node.command("CONFIG", "GET", "maxmemory-*")))
    return values[b"maxmemory-policy"].decode(), values[LIST.encode()].decode()


def store(node, db, count):
    with node.client() as client:
        for reply in client.pipeline([("SELECT", db), *(("SET", i, "v" * 2000, "EX", 9999) for i in range(count))]):
            ok(reply)


def restart_with_options(cluster, node, options):
    node.stop()
    node.args |= options
    node.start()
    cluster.wait_serving()


@pytest.mark.parametrize("size, policy", [(1, "volatile-ttl"), (3, "allkeys-lru")])
def test_an_overflowing_cache_evicts_no_protected_key(start_cluster, size, policy):
    cluster = start_cluster(STEADY | PROTECTING | {"maxmemory-policy": policy}, size)
    node = (cluster.followers() or cluster.servers)[0]
    store(node, 0, JOBS // 2)
    store(node, 1, 5000)
    store(node, 0, JOBS)
    assert node.command("DBSIZE") == JOBS and 0 < node.command("DBSIZE", db=1) < 2000
    for db, reported in enumerate(["noeviction", policy]):
        with node.client() as client:
            ok(client.command("SELECT", db))
            assert info(client, "memory")["maxmemory_policy"] == reported

    ok(node.command("CONFIG", "SET", "maxmemory", "500kb"))
    wait_until("the cache is empty", lambda: node.command("DBSIZE", db=1) == 0)
    assert error_of(node.command("SET", "more", 1)).startswith("OOM") and node.command("DBSIZE") == JOBS
    wait_equal(cluster.servers)


def test_the_list_is_checked_and_survives_a_restart(node):
    for wrong in ("", "1,", ",1", "63", "-1", "1 2", "all,1"):
        assert "a list such as 1,2" in error_of(node.command("CONFIG", "SET", LIST, wrong))
    ok(node.command("CONFIG", "SET", LIST, "62,1,1"))
    store(node, 0, 3)
    ok(node.command("RAFT.CHECKPOINT"))
    node.kill()
    assert policy_and_list(node.start()) == ("noeviction", "1,62")
    ok(node.command("CONFIG", "SET", LIST, "ALL"))
    wait_until("the node warns", lambda: "no longer protected from eviction db=0 keys=3" in node.log.read_text())


def test_cluster_mode_refuses_a_list(start_shards):
    assert "only database 0" in Server({"cluster-enabled": "yes", LIST: 1}).refused_start()
    assert "only database 0" in error_of(start_shards(1).leader(0).command("CONFIG", "SET", LIST, 1))


def test_config_set_waits_for_the_feature_level(start_cluster):
    follower = start_cluster(STEADY | PINNED).followers()[0]
    change = ("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", LIST, 1)
    with follower.client() as client:
        for reply in client.command(*change), client.pipeline([("MULTI",), change, ("EXEC",)])[-1][0]:
            assert f"needs feature level {LEVEL}" in error_of(reply)
    assert policy_and_list(follower) == ("noeviction", "all")


@pytest.mark.parametrize("size", slow_except(3, [1, 3]))
@pytest.mark.parametrize("since", ["bootstrap", "restart"])
def test_a_configured_policy_waits_together_with_its_list(start_cluster, size, since):
    cluster = start_cluster(PINNED | (PROTECTING if since == "bootstrap" else {}), size)
    for node in cluster.servers * (since == "restart"):
        restart_with_options(cluster, node, PROTECTING)
    for node in cluster.servers:
        wait_until("the condition names the level",
                   lambda: f"waits for feature level {LEVEL}" in node.conditions().get("settings-not-in-force", ""))
        assert policy_and_list(node) == ("noeviction", "all")
        restart_with_options(cluster, node, {HOLD: 0})
    wait_until("the settings change", lambda: policy_and_list(node) != ("noeviction", "all"))
    assert policy_and_list(node) == ("allkeys-lru", "1")


def test_a_policy_waits_for_a_voter_that_lacks_the_list(start_cluster):
    cluster = start_cluster()
    for node, databases in zip(cluster.servers, ["1", "1", "all"]):
        restart_with_options(cluster, node, PROTECTING | {LIST: databases, "maxmemory-samples": 7})
    wait_until("another setting changes", lambda: node.command("CONFIG", "GET", "maxmemory-samples")[1] == b"7")
    assert policy_and_list(node) == ("noeviction", "all")


def test_a_cache_keeps_its_list_through_a_quorum_loss(start_cluster):
    cluster = start_cluster({"storage.backend": "memory"})
    ok(cluster.leader().command("CONFIG", "SET", LIST, 1))
    wait_equal(cluster.servers)
    for node in cluster.servers[1:]:
        node.kill()
    for node in cluster.servers[1:]:
        node.start(wait=False)
    assert policy_and_list(cluster.wait_serving()) == ("allkeys-lrfu", "1")


@pytest.mark.parametrize("source, target", [(PROTECTING, {}), ({}, PROTECTING), (PROTECTING, PINNED)],
                         ids=["copied", "kept", "refused"])
def test_an_import_unprotects_no_database(start_node, source, target):
    node = start_node(target)
    done = ctl("import", f"redis://127.0.0.1:{start_node(source).port}", node=node)
    if target == PINNED:
        assert done.returncode != 0 and "--skip-settings" in done.stdout + done.stderr
        assert policy_and_list(node) == ("noeviction", "all")
    else:
        succeeded(done)
        assert policy_and_list(node) == ("allkeys-lru", "1")
