"""Settings that decide the result of a write are equal on all nodes, whatever their files say."""
import pytest

from testing.cluster import STEADY, Cluster, wait_equal
from testing.contexts import in_multi
from testing.resp import encode, error_of, ok
from testing.server import ConfiguredServer
from testing.wait import wait_until


def setting(server, name):
    return server.command("CONFIG", "GET", name)[1].decode()


def test_all_nodes_allow_a_script_the_commands_that_its_own_node_allows(cluster):
    follower = cluster.followers()[0]
    script = "redis.call('SET', 'a', 1) redis.call('DEBUG', 'SLEEP', 0) return redis.call('INCR', 'a')"
    assert follower.command("DEBUG", "SET-DISABLE-DENY-SCRIPTS", 1) == "OK"
    assert "not allowed from script" in error_of(cluster.leader().command("EVAL", script, 0))
    assert follower.command("EVAL", script, 0) == 2
    assert [server.command("GET", "a") for server in cluster.servers] == [b"2"] * 3


def await_setting(servers, name, value):
    wait_until(f"{name} is {value}", lambda: {setting(server, name) for server in servers} == {value})


def restart(server, changes):
    """Restarts the server with these options changed. None removes an option."""
    server.stop()
    server.args = {name: value for name, value in (server.args | changes).items() if value is not None}
    server.start()


def test_a_standalone_node_applies_the_options_that_have_changed(start_node):
    node = start_node({"databases": 20, "hash-max-listpack-entries": 7, "maxmemory": "1gb"})
    ok(node.command("CONFIG", "SET", "databases", 30, "maxmemory", 10**8))
    assert node.command("SET", "a", "b", db=29) == "OK"
    node.kill()
    node.args |= {"databases": 21, "hash-max-listpack-entries": 8}
    node.start()
    assert setting(node, "maxmemory") == str(10**8), "an unchanged option does not undo CONFIG SET"
    # The number of databases stays if they hold keys, even keys that are only in the log. The rest follows the file.
    assert (setting(node, "databases"), setting(node, "hash-max-listpack-entries")) == ("30", "8")
    assert node.command("GET", "a", db=29) == b"b"
    assert "database 29 holds 1 keys" in node.log.read_text()
    assert node.command("SAVE") == "OK"
    assert node.command("DEL", "a", db=29) == 1
    restart(node, {"maxmemory": None})
    assert (setting(node, "databases"), setting(node, "maxmemory")) == ("21", "0")
    assert "out of range" in error_of(node.command("SELECT", 21))


def test_a_setting_takes_effect_once_all_voters_have_started_with_it(start_cluster):
    cluster = start_cluster({"maxmemory": "1gb", "maxmemory-samples": 7})
    servers, policy = cluster.servers, "maxmemory-policy"
    ok(cluster.wait_serving().command("CONFIG", "SET", "maxmemory", 10**8))
    # The last node changes only maxmemory-samples, which shows when the leader has considered all three.
    for server in servers:
        restart(server, {"maxmemory-samples": None} | ({} if server is servers[-1] else {policy: "allkeys-lru"}))
    await_setting(servers, "maxmemory-samples", "5")
    assert setting(servers[0], policy) == "noeviction"
    restart(servers[-1], {policy: "allkeys-lru"})
    await_setting(servers, policy, "allkeys-lru")
    assert setting(servers[0], "maxmemory") == str(10**8), "an unchanged option does not undo CONFIG SET"

    ok(cluster.wait_serving().command("CONFIG", "SET", policy, "allkeys-lfu"))
    for server in servers:
        restart(server, {"maxmemory-samples": 7})
    await_setting(servers, "maxmemory-samples", "7")
    assert setting(servers[0], policy) == "allkeys-lfu", "a value takes effect only once"


def test_a_setting_takes_effect_after_all_nodes_were_killed(cluster):
    """Without a checkpoint, the new leader logs its settings as if the cluster were new."""
    for server in cluster.servers:
        server.kill()
        server.args["maxmemory-policy"] = "allkeys-lru"
    cluster.start()
    await_setting(cluster.servers, "maxmemory-policy", "allkeys-lru")


def test_a_rewritten_file_does_not_undo_a_later_config_set():
    with ConfiguredServer("maxmemory 1gb\n") as node:
        ok(node.command("CONFIG", "SET", "maxmemory", 10**8))
        before = node.status()["last_index"]  # A reply can precede the update of applied_index.
        rewrite, later = node.client().pipeline([("CONFIG", "REWRITE"), ("CONFIG", "SET", "maxmemory", 10**9)])
        assert rewrite == later == "OK"
        wait_until("the saved value is recorded", lambda: node.status()["applied_index"] >= before + 2)
        restart(node, {})
        assert setting(node, "maxmemory") == str(10**9)


def test_the_first_write_of_a_new_cluster_finds_its_settings_and_users(tmp_path):
    (tmp_path / "users.acl").write_text("user alice on >secret +@all\n")
    cluster = Cluster(STEADY | {"databases": 32, "aclfile": tmp_path / "users.acl"})
    for server in cluster.servers:
        server.start(wait=False)
    node = cluster.servers[0]
    wait_until("a write is accepted", lambda: node.ask("SET", "k", "v") == "OK", 30, 0.001)
    assert node.client().pipeline([("SELECT", 31), ("AUTH", "alice", "secret")]) == ["OK", "OK"]


def test_nodes_with_different_files_agree():
    cluster = Cluster(STEADY)
    for server, databases in zip(cluster.servers, (32, 16, 24)):
        server.args.update({"databases": databases, "maxmemory": databases << 30, "hash-max-listpack-value": databases})
    cluster.start()
    servers = cluster.servers
    wait_until("all have the settings of the first leader's file", lambda: len(
        {setting(s, name) for s in servers for name in ("databases", "hash-max-listpack-value")}) == 1)
    wait_until("the nodes whose files differ say so",
               lambda: sum("settings-not-in-force" in server.conditions() for server in servers) == 2)
    for number, server in enumerate(servers):
        assert server.command("CONFIG", "SET", "databases", 21 + number) == "OK"
        wait_until("a change holds everywhere",
                   lambda n=number: {setting(s, "databases") for s in servers} == {str(21 + n)})
    assert cluster.followers()[0].command("SET", "k", "v", db=22) == "OK"
    assert "holds 1 keys" in error_of(cluster.leader().command("CONFIG", "SET", "databases", 16))
    assert cluster.followers()[1].command("SET", "m", "v") == "OK"
    assert cluster.followers()[0].command("MOVE", "m", 20) == 1
    for server in servers:
        assert "out of range" in error_of(server.command("MOVE", "k", 23, db=22))
        assert server.command("HSET", f"h{server.port}", "field", "x" * 25) == 1
    wait_equal(servers)
    for server in servers:
        server.kill()
    for server in servers:
        server.start(wait=False)
    for server in servers:
        server.wait_ready()
    cluster.leader()
    assert {setting(s, "databases") for s in servers} == {"23"}, "the replicated value counts, not the file"
    assert servers[0].command("GET", "k", db=22) == b"v"
    wait_equal(servers)


def test_a_transaction_cannot_wait_for_the_log(node, client):
    """Regression test: CONFIG SET of a replicated setting inside EXEC waited for locks that EXEC held."""
    mixed, databases, local = client.pipeline(in_multi(
        ("CONFIG", "SET", "hash-max-listpack-entries", 5, "timeout", 5), ("CONFIG", "SET", "databases", 20),
        ("CONFIG", "SET", "timeout", 5)))[-1]
    assert "inside a transaction" in error_of(mixed) and "inside a transaction" in error_of(databases)
    assert local == "OK"
    assert setting(node, "hash-max-listpack-entries") == "512"


def test_a_refused_config_set_brings_back_no_older_value(cluster):
    one, other = cluster.wait_serving(), cluster.followers()[0]
    ok(one.command("CONFIG", "SET", "maxmemory", 10**8))
    ok(other.command("CONFIG", "SET", "maxmemory", 10**9))
    ok(one.command("DBSIZE"))  # Unlike CONFIG, it waits until this node has applied the change.
    assert error_of(one.command("CONFIG", "SET", "maxmemory", 2 * 10**9, "maxclients", 2 * 10**9))
    assert setting(one, "maxmemory") == str(10**9)


def test_config_set_on_a_follower_counts_although_its_own_copy_has_the_value(cluster):
    """The follower's copy may be out of date."""
    leader, follower = cluster.wait_serving(), cluster.followers()[0]
    before = leader.status()["last_index"]
    ok(follower.command("CONFIG", "SET", "maxmemory-policy", setting(follower, "maxmemory-policy")))
    assert leader.status()["last_index"] > before


def test_config_set_undoes_no_concurrent_change_of_another_setting(start_node):
    node = start_node({"raft.fsync": "no"})
    with node.client() as one, node.client() as other:
        for size in range(10**9, 10**9 + 1000):
            other.send(b"".join(encode("CONFIG", "SET", "hash-max-listpack-entries", n) for n in range(10)))
            assert one.pipeline([("MULTI",), ("CONFIG", "SET", "maxmemory", size), ("EXEC",)])[-1] == ["OK"]
            assert [other.read() for _ in range(10)] == ["OK"] * 10
            assert int(one.command("CONFIG", "GET", "maxmemory")[1]) == size


def test_a_setting_changes_at_its_place_in_a_transaction(cluster):
    with cluster.followers()[0].client() as client:
        replies = client.pipeline(in_multi(
            ("HSET", "before", "a", 1, "b", 2), ("CONFIG", "SET", "HASH-max-ziplist-entries", 1, "maxmemory", "1gb"),
            ("HSET", "after", "a", 1, "b", 2), ("CONFIG", "SET", "maxmemory", "much"),
            ("CONFIG", "SET", "maxmemory", 1, "maxmemory", 2)))[-1]
        assert replies[:3] == [2, "OK", 2]
        assert "memory value" in error_of(replies[3]) and "duplicate" in error_of(replies[4])
        assert client.pipeline(in_multi(("CONFIG", "SET", "lfu-log-factor", 7)))[-1] == ["OK"]
        ok(client.command("WATCH", "before"))
        ok(cluster.leader().command("HSET", "before", "a", 2))
        assert client.pipeline(in_multi(("CONFIG", "SET", "maxmemory", 1)))[-1] is None
    for node in cluster.servers:
        assert node.command("OBJECT", "ENCODING", "after") == b"hashtable"
        assert (setting(node, "maxmemory"), setting(node, "lfu-log-factor")) == (str(1 << 30), "7")
    wait_equal(cluster.servers)


@pytest.mark.slow
def test_a_transaction_too_large_for_the_log_is_refused(start_cluster):
    """Regression test: a leader accepted transactions that its followers refused forever, which blocked all writes."""
    value = b"x" * (100 << 20)
    options = {"raft.election-timeout-min-ms": 1000, "raft.log-max-bytes": "2gb", "client-query-buffer-limit": "2gb"}
    cluster = start_cluster(options)
    leader = cluster.leader()
    with leader.client(timeout=120) as client:
        assert client.command("MULTI") == "OK"
        replies = [client.command("SET", f"k{i}", value) for i in range(11)]
        assert replies[:10] == ["QUEUED"] * 10, replies
        assert "at most 1 GB" in error_of(replies[10])
        assert "EXECABORT" in error_of(client.command("EXEC"))
        assert client.command("SET", "a", "b") == "OK"
    for server in cluster.servers:
        assert server.command("GET", "a") == b"b"
