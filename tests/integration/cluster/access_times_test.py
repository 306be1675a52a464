"""OBJECT IDLETIME and OBJECT FREQ count the reads on all nodes."""
from testing.cluster import STEADY, wait_equal
from testing.resp import error_of, ok


def make_idle(server, key, db=0):
    ok(server.command("SET", "model", "value"))
    ok(server.command("RESTORE", key, 0, server.command("DUMP", "model"), "IDLETIME", 10_000, db=db))


def test_the_idle_time_counts_a_read_on_any_node(cluster):
    for reader in cluster.servers:
        key = f"read-on-{reader.id}"
        make_idle(reader, key)
        wait_equal(cluster.servers)
        assert all(server.command("OBJECT", "IDLETIME", key) >= 9999 for server in cluster.servers)
        assert reader.command("GET", key) == b"value"
        assert all(server.command("OBJECT", "IDLETIME", key) < 1000 for server in cluster.servers)
    assert cluster.leader().command("OBJECT", "IDLETIME", "missing") is None
    assert "more than 64 KB" in error_of(cluster.leader().command("OBJECT", "IDLETIME", "k" * 100_000))


def test_a_transaction_asks_the_other_nodes_and_a_script_cannot(cluster):
    reader, asker = cluster.followers()
    make_idle(reader, "key", db=3)
    assert reader.command("GET", "key", db=3) == b"value"
    assert asker.client().pipeline([("MULTI",), ("SELECT", 3), ("OBJECT", "IDLETIME", "key"), ("EXEC",)])[-1][1] < 1000
    reply = asker.command("EVAL", "return redis.call('OBJECT', 'IDLETIME', KEYS[1])", 1, "model")
    assert "cannot ask the other nodes" in error_of(reply)


def test_the_frequency_is_the_highest_of_all_nodes(start_cluster):
    cluster = start_cluster({"maxmemory-policy": "allkeys-lfu", "lfu-log-factor": 0, "lfu-decay-time": 0})
    reader = cluster.followers()[0].client()
    ok(reader.command("SET", "key", 1))
    reader.pipeline([("GET", "key")] * 100)
    assert all(100 <= server.command("OBJECT", "FREQ", "key") <= 110 for server in cluster.servers * 2)


def test_a_silent_node_makes_the_idle_time_unknown(start_cluster):
    cluster = start_cluster(STEADY)
    leader, silent = cluster.leader(), cluster.followers()[0]
    make_idle(leader, "key")
    silent.pause()
    assert error_of(leader.command("OBJECT", "IDLETIME", "key")).startswith(f"TRYAGAIN node {silent.id}")
    silent.resume()


def test_the_idle_time_counts_the_reads_on_a_shards_follower(start_shards):
    shards = start_shards(2, nodes=3)
    leader, reader, key = shards.leader(1), shards.clusters[1].followers()[0].client(), shards.key_on(1)
    ok(leader.command("SET", key, "value"))
    ok(leader.command("RESTORE", key, 0, leader.command("DUMP", key), "REPLACE", "IDLETIME", 10_000))
    assert reader.pipeline([("READONLY",), ("GET", key)])[1] == b"value"
    assert leader.command("OBJECT", "IDLETIME", key) < 1000
