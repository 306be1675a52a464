"""Uses shards with programs that are written for a Valkey cluster. These tests need deps/peers.sh."""
import subprocess

import pytest
import redis
from redis.cluster import RedisCluster

from testing import paths
from testing.ports import free_port
from testing.shards import shard_status
from testing.wait import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.heavy]

LIBRARY = "#!lua name=lib\nredis.register_function('first', function(keys) return redis.call('GET', keys[1]) end)"


def valkey_cli(*arguments):
    cli = paths.peer("valkey").with_name("valkey-cli")
    result = subprocess.run([cli, "--cluster", *map(str, arguments), "--cluster-yes"], capture_output=True, text=True,
                            timeout=120, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def test_valkey_cli_checks_and_rebalances(start_shards):
    shards = start_shards(3, nodes=3, balanced=False)
    address = f"127.0.0.1:{shards.leader(0).port}"
    shards.leader(0).command("EVAL", "for i = 1, 3000 do redis.call('SET', 'key:' .. i, i) end", 0)
    assert "All 16384 slots covered" in valkey_cli("check", address)
    valkey_cli("rebalance", address, "--cluster-use-empty-masters", "--cluster-use-atomic-slot-migration")
    shards.await_agreement()
    assert sorted(shard["slot-count"] for shard in shard_status(shards.leader(0))["shards"]) == [5461, 5461, 5462]
    assert "3000 keys in 3 primaries" in valkey_cli("check", address)
    assert shards.command("GET", "key:7") == b"7"


def heard(client, subscribe, publish):
    """Returns the first message that each of several channels gets."""
    texts = []
    for channel in "abc":
        with client.pubsub(node=client.get_node_from_key(channel if subscribe == "ssubscribe" else "z")) as listener:
            listener.execute_command(subscribe.upper(), channel)
            listener.parse_response()
            client.execute_command(publish, channel, "hello", target_nodes=client.get_node_from_key(channel))
            texts.append(listener.parse_response()[-1])
    return texts


def pipelined(client):
    with client.pipeline() as pipeline:
        for key in "abcabc":
            pipeline.incr(f"count:{key}")
        return pipeline.get("a").delete("count:a").execute()


def locked(client):
    with client.lock("lock", timeout=10) as lock:
        return lock.owned(), client.lock("lock").acquire(blocking=False)


def from_replica(client):
    reader = RedisCluster(startup_nodes=client.get_nodes(), read_from_replicas=True)
    return wait_until("replicas have the key", lambda: {reader.get("a") for _ in range(12)} == {b"1"})


# Each call returns what an application may rely on, so the result must not depend on the server.
CALLS = [
    lambda c: (len(c.get_primaries()), len(c.get_replicas())),
    lambda c: c.mset_nonatomic({"a": 1, "b": 2, "c": 3}),
    lambda c: c.mget_nonatomic(["a", "b", "c", "d"]),
    lambda c: c.mget("a", "b"),
    lambda c: (c.exists("a", "b", "d"), c.touch("a", "b"), c.unlink("c", "d")),
    lambda c: (c.dbsize(target_nodes="primaries"), sorted(c.keys(target_nodes="primaries")), sorted(c.scan_iter())),
    lambda c: (c.rpush("{l}1", 1, 2), c.brpoplpush("{l}1", "{l}2", 1), c.blpop(["{l}0", "{l}2"], 1), c.sort("{l}1")),
    lambda c: (c.zadd("{z}1", {"x": 1}), c.zunionstore("{z}2", ["{z}1"]), c.bzpopmin("{z}2", 1)),
    lambda c: (c.xadd("s", {"f": 1}, id="1-1"), c.xgroup_create("s", "g", 0), c.xreadgroup("g", "c", {"s": ">"})),
    lambda c: (c.eval("return redis.call('GET', KEYS[1])", 1, "b"), c.eval("return 1", 0)),
    lambda c: c.eval("return redis.call('GET', 'b')", 1, "a"),
    lambda c: (sha := c.script_load("return KEYS[1]"), c.script_exists(sha), c.evalsha(sha, 1, "c"), c.script_flush()),
    lambda c: (set(c.function_load(LIBRARY).values()), c.fcall("first", 1, "a"), c.fcall("first", 1, "b")),
    lambda c: set(c.function_delete("lib").values()),
    lambda c: set(c.acl_setuser("anna", enabled=True, nopass=True, target_nodes="primaries").values()),
    lambda c: c.acl_deluser("anna", target_nodes=c.get_default_node()),
    lambda c: (c.config_set("maxmemory-policy", "allkeys-lru"), c.config_get("maxmemory-policy")),
    lambda c: (c.ping(target_nodes="all"), c.echo("x", target_nodes="random"), c.config_resetstat()),
    lambda c: (c.cluster_keyslot("a"), c.cluster_countkeysinslot(15495), c.cluster_get_keys_in_slot(3300, 5)),
    lambda c: {name: c.cluster_info()[f"cluster_{name}"] for name in ("state", "slots_ok", "known_nodes", "size")},
    lambda c: sorted(len(nodes["replicas"]) for nodes in c.cluster_slots().values()),
    lambda c: sorted((node["flags"].replace("myself,", ""), node["connected"]) for node in c.cluster_nodes().values()),
    lambda c: sorted(len(shard["nodes"]) for shard in c.cluster_shards()),
    lambda c: len(c.cluster_replicas(c.cluster_myid(c.get_primaries()[0]).decode())),
    lambda c: c.cluster_count_failure_report(c.cluster_myid(c.get_primaries()[0]).decode()),
    lambda c: c.cluster_save_config(target_nodes=c.get_default_node()),
    lambda c: (c.info()["cluster_enabled"], c.object("encoding", "a"), c.memory_usage("a") > 0, c.wait(1, 5000) >= 1),
    lambda c: c.execute_command("SELECT", 1, target_nodes="random"),
    lambda c: heard(c, "subscribe", "PUBLISH"),
    lambda c: heard(c, "ssubscribe", "SPUBLISH"),
    pipelined,
    locked,
    from_replica,
    lambda c: (set(c.flushall().values()), c.dbsize(target_nodes="primaries")),
]


def results(port):
    def result(call):
        try:
            return call(client)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            return type(error).__name__
    client = RedisCluster("127.0.0.1", port, socket_timeout=30)
    return list(map(result, CALLS))


def test_redis_py_gets_the_results_of_a_valkey_cluster(start_shards, start_reference):
    options = {"cluster-enabled": "yes", "repl-diskless-sync-delay": 0, "repl-ping-replica-period": 1}
    valkeys = [start_reference(options | {"cluster-port": free_port()}, binary=paths.peer("valkey")) for _ in range(9)]
    valkey_cli("create", *(f"127.0.0.1:{server.port}" for server in valkeys), "--cluster-replicas", 2)
    wait_until("all replicas are listed", lambda: all(
        sum(len(nodes) for _, _, *nodes in server.command("CLUSTER", "SLOTS")) == 9 for server in valkeys))
    expected = results(valkeys[0].port)
    print(*expected, sep="\n")
    assert results(start_shards(3, nodes=3).leader(0).port) == expected
