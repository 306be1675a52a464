"""maxmemory-evict-databases protects a queue beside a cache."""
import re

import pytest

from testing import exposition, paths
from testing.cluster import STEADY, wait_condition, wait_equal
from testing.ctl import ctl, succeeded
from testing.documents import headings
from testing.ports import free_port
from testing.resp import encode, error_of, info, ok, pairs
from testing.server import FAULTS, ConfiguredServer, Server
from testing.wait import wait_until

GUIDE = paths.ROOT / "docs" / "guides" / "cache.md"
RECIPE, = headings(GUIDE, "Protect a database from eviction")
LIST = "maxmemory-evict-databases"
QUOTA = "maxmemory-protected-percent"
PROTECTING = {"maxmemory": "4mb", "maxmemory-policy": "allkeys-lru", LIST: "1"}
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
@pytest.mark.smoke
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


def memory(node, field):
    return int(info(node, "memory").get(field, 0))


def burst(cluster, db, count, size, keys=1):
    """Completes `count` MSETs at the same time, through all nodes. Returns the first words of their replies."""
    clients = [cluster.servers[i % 3].client() for i in range(count)]
    for i, client in enumerate(clients):
        ok(client.command("SELECT", db))
        client.send(encode("MSET", *(arg for key in range(keys) for arg in (f"burst:{i}:{key}", b"x" * size)))[:-1])
    leader = cluster.leader()
    ok(leader.command("FAULT.INJECT", "delay", 50, "from", leader.id))
    for client in clients:
        client.send(b"\n")
    return {client.read().split()[0] for client in clients}


each_burst = pytest.mark.parametrize("limit, size", [
    pytest.param(4 << 20, 250_000, id="plain"),
    pytest.param(24 << 20, 2_200_000, id="uploads", marks=pytest.mark.suite("stress"))])


@each_burst
def test_a_burst_through_all_nodes_keeps_to_maxmemory(start_cluster, limit, size):
    cluster = start_cluster(STEADY | FAULTS | PROTECTING | {"maxmemory": limit})
    assert burst(cluster, 0, 3 * limit // size, size) == {"OK", "OOM"}
    assert 0.7 * limit < len(cluster.leader().command("KEYS", "burst:*")) * size < 1.15 * limit


@pytest.mark.suite("stress")
def test_a_burst_of_commands_with_several_uploads_keeps_to_maxmemory(start_cluster):
    limit, size = 48 << 20, 2_200_000
    cluster = start_cluster(STEADY | FAULTS | PROTECTING | {"maxmemory": limit})
    assert burst(cluster, 0, 18, size, keys=4) == {"OK", "OOM"}
    keys = cluster.leader().command("KEYS", "burst:*")
    assert len(keys) * size < 1.25 * limit and set(cluster.leader().command("MGET", *keys)) == {b"x" * size}


@each_burst
def test_a_burst_into_a_full_cache_is_never_refused(start_cluster, limit, size):
    cluster = start_cluster(STEADY | FAULTS | PROTECTING | {"maxmemory": limit})
    for key in range(limit // size + 1):
        ok(cluster.leader().command("SETRANGE", key, size, "x", db=1))
    assert burst(cluster, 1, 3 * limit // size, size) == {"OK"}


def test_a_few_cache_keys_are_found_among_many_jobs(start_node):
    node = start_node(PROTECTING | {"maxmemory": 0})
    ok(node.command("EVAL", "for i = 1, 50000 do redis.call('SET', 'job:' .. i, '') end", 0))
    for key in range(10):
        ok(node.command("SETRANGE", key, 200_000, "x", db=1))
    ok(node.command("CONFIG", "SET", "maxmemory", memory(node, "used_memory_dataset")))
    store(node, 0, 800)
    assert node.command("DBSIZE") == 50_800 and node.command("DBSIZE", db=1) < 5


def test_the_quota_refuses_only_the_growth_of_protected_databases(start_node):
    node = start_node(PROTECTING | {QUOTA: 25, "metrics.port": free_port()})
    store(node, 0, 10)
    client, job = node.client(), "j" * 2000
    ok(client.command("SELECT", 2))
    ok(client.command("RPUSH", "jobs", *[job] * 700))
    wait_until("the condition names the database", lambda: "database 2 " in node.conditions().get("maxmemory", ""))
    families = exposition.scrape(node.metrics_port)
    assert exposition.value(families, "kiwi_database_bytes", db="2") == memory(node, "used_memory_db_2") > 1_400_000
    assert memory(node, "used_memory_protected") > memory(node, "maxmemory_protected") > 1_000_000

    push, script = ("RPUSH", "jobs", job), ("EVAL", "return redis.call(unpack(ARGV))", 0)
    for command in push, script + push:
        assert "OOM" in error_of(client.command(*command)) and "OOM" in error_of(node.command(*command))
        ok(node.command(*command, db=1))
    ok(client.pipeline([("MULTI",), ("LPOP", "jobs"), ("SELECT", 1), push, ("EXEC",)])[-1])
    assert "OOM" in error_of(client.pipeline([("MULTI",), ("SELECT", 2), push, ("EXEC",)])[-1])

    for pop in ("BLPOP", "jobs", 0), (*script, "LPOP", "jobs"), ("LPOP", "jobs", 700):
        assert ok(node.command(*pop, db=2))
    wait_until("the condition ends", lambda: "maxmemory" not in node.conditions())
    ok(node.command(*push, db=2))


def test_nodes_agree_at_the_quota_after_a_restart(start_cluster):
    cluster = start_cluster(STEADY | PROTECTING | {QUOTA: 5})
    follower = cluster.followers()[0]
    push = "redis.call('SELECT', 0) return redis.call('RPUSH', 'jobs', string.rep('j', 50000))"
    wait_until("the quota is reached", lambda: "OOM" in str(follower.command("EVAL", push, 0)))
    length = ok(follower.command("EVAL", push, 0, db=1))  # An admitted write is applied, whatever the quota.
    follower.kill()
    wait_condition(follower.start(), "maxmemory")
    wait_equal(cluster.servers)
    assert cluster.leader().command("LLEN", "jobs") == length


def test_the_recipe_of_the_guide():
    section = GUIDE.read_text().split("# " + RECIPE)[1]
    configuration, transaction = re.findall(r"```\n(.*?)```", section, re.S)[:2]
    node = ConfiguredServer(configuration.replace("4gb", "2mb")).start()
    ok(node.command("SET", "page:7", "old", db=1))
    assert node.client().pipeline([line.split() for line in transaction.splitlines()])[-1] == ["OK", 1, "OK", 1]
    store(node, 1, 3000)
    assert node.command("DBSIZE", db=1) < 1100 and node.command("RPOP", "jobs") == b"render:7"


def test_the_list_is_checked_and_survives_a_restart(node):
    for wrong in ("", "1,", ",1", "63", "-1", "1 2", "all,1"):
        assert "a list such as 1,2" in error_of(node.command("CONFIG", "SET", LIST, wrong))
    assert "database 16, which does not exist" in error_of(node.command("CONFIG", "SET", LIST, "1,16"))
    assert "database 16, which does not exist" in Server({LIST: 16}).refused_start()
    ok(node.command("CONFIG", "SET", "databases", 63))
    ok(node.command("CONFIG", "SET", LIST, "62,1,1"))
    assert "database 62, which does not exist" in error_of(node.command("CONFIG", "SET", "databases", 62))
    store(node, 0, 3)
    ok(node.command("RAFT.CHECKPOINT"))
    node.kill()
    assert policy_and_list(node.start()) == ("noeviction", "1,62")
    ok(node.command("CONFIG", "SET", LIST, "ALL"))
    wait_until("the node warns", lambda: "no longer protected from eviction db=0 keys=3" in node.log.read_text())


def test_cluster_mode_refuses_a_list(start_shards):
    assert "only database 0" in Server({"cluster-enabled": "yes", LIST: 1}).refused_start()
    assert "only database 0" in error_of(start_shards(1).leader(0).command("CONFIG", "SET", LIST, 1))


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


@pytest.mark.parametrize("source, target", [(PROTECTING, {}), ({}, PROTECTING)], ids=["copied", "kept"])
def test_an_import_unprotects_no_database(start_node, source, target):
    node = start_node(target)
    succeeded(ctl("import", f"redis://127.0.0.1:{start_node(source).port}", node=node))
    assert policy_and_list(node) == ("allkeys-lru", "1")
