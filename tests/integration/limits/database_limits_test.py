"""maxmemory-per-database keeps the memory of one application from hurting the others."""
import pytest

from testing import exposition
from testing.cluster import STEADY, wait_condition, wait_equal
from testing.ports import free_port
from testing.resp import encode, error_of, info, ok
from testing.server import ConfiguredServer, Server
from testing.upgrades import feature_level
from testing.wait import wait_until

OPTION = "maxmemory-per-database"
MB = 1 << 20
VALUE = "v" * 10_000
FULL = f"OOM command not allowed when used memory > '{OPTION}' in database 1."
LIMITED = {OPTION: "1:1mb"}
EVICTING = LIMITED | {"maxmemory-policy": "allkeys-lru"}
IN_DATABASE_1 = "redis.call('SELECT', 1) return redis.call(unpack(ARGV))"


def limits(node):
    return node.command("CONFIG", "GET", OPTION)[1].decode()


def used(node):
    return int(info(node, "memory").get("used_memory_db_1", 0))


def sets(count, *options, prefix="key"):
    return [("SET", f"{prefix}:{i}", VALUE, *options) for i in range(count)]


def run(node, db, commands):
    """Sends the commands in one pipeline, and returns their replies."""
    with node.client() as client:
        return client.pipeline([("SELECT", db), *commands])[1:]


def fill(node):
    """Takes database 1 beyond its limit."""
    ok(node.command("SETRANGE", "ballast", 2 * MB, "x", db=2))
    ok(node.command("SWAPDB", 1, 2))


@pytest.mark.parametrize("size, options, refused", [
    pytest.param(1, {"maxmemory-policy": "allkeys-lru"}, False, marks=pytest.mark.smoke, id="cache"),
    pytest.param(1, {"maxmemory-policy": "allkeys-lru", "maxmemory": 0}, False, id="without-maxmemory"),
    pytest.param(1, {"maxmemory-policy": "allkeys-lru", "maxmemory-evict-databases": 0}, True, id="protected"),
    pytest.param(1, {"maxmemory-policy": "volatile-lru"}, True, id="no-candidates"),
    pytest.param(1, {"maxmemory-policy": "allkeys-lru", "storage.tier-memory": "16mb"}, False, id="tiered"),
    pytest.param(3, {"maxmemory-policy": "allkeys-lru"}, False, id="cache-on-a-follower"),
    pytest.param(3, {}, True, id="store-on-a-follower")])
def test_a_user_that_leaks_keys_causes_no_error_and_no_eviction_for_another(start_cluster, size, options, refused):
    cluster = start_cluster(STEADY | LIMITED | {"maxmemory": "4mb"} | options, size)
    node = (cluster.followers() or cluster.servers)[0]
    ok(node.command("ACL", "SETUSER", "leaky", "on", ">secret", "~*", "+@all", "db=1"))
    leaky, replies = node.client(), []
    assert leaky.pipeline([("AUTH", "leaky", "secret"), ("SELECT", 1)]) == ["OK", "OK"]
    for turn in range(4):
        assert set(run(node, 0, sets(40, "EX", 9999, prefix=turn))) == {"OK"}
        replies += leaky.pipeline(sets(150, prefix=turn))
    assert set(replies) == ({"OK", FULL} if refused else {"OK"})
    assert node.command("DBSIZE") == 160 and 70 < node.command("DBSIZE", db=1) < 110
    assert (int(info(node, "stats")["evicted_keys"]) == 0) == refused
    wait_equal(cluster.servers)


def test_every_way_into_a_full_database_is_refused(start_node):
    node = start_node(LIMITED)
    fill(node)
    ok(node.command("SET", "source", VALUE))
    dump = node.command("DUMP", "source")
    direct = [("SET", "key", 1), ("APPEND", "ballast", "x"), ("RESTORE", "key", 0, dump), ("SET", "key", "u" * 3 * MB),
              ("COPY", "ballast", "key"), ("ONCE", "receipt", 60, "SET", "key", 1),
              ("EVAL", "#!lua\nreturn redis.call('SET', 'key', 1)", 0)]
    assert run(node, 1, direct) == [FULL] * len(direct)
    assert FULL in error_of(node.command("EVAL", "return redis.call('SET', 'key', 1)", 0, db=1))

    library = "#!lua name=lib\nredis.register_function('run', function(_, ARGV) " + IN_DATABASE_1 + " end)"
    ok(node.command("FUNCTION", "LOAD", library, db=1))
    for command in ("MOVE", "source", 1), ("COPY", "source", "key", "DB", 1):
        assert run(node, 0, [command, ("ONCE", "receipt", 60, *command)]) == [FULL, FULL]
        assert FULL in error_of(node.command("EVAL", "return redis.call(unpack(ARGV))", 0, *command))
        assert FULL in error_of(run(node, 0, [("MULTI",), ("DEL", "other"), command, ("EXEC",)])[-1])
    for script in ("EVAL", IN_DATABASE_1, 0), ("FCALL", "run", 0):
        assert FULL in error_of(node.command(*script, "SET", "key", 1))
    assert FULL in error_of(run(node, 0, [("MULTI",), ("DEL", "source"), ("SELECT", 1), *sets(1), ("EXEC",)])[-1])
    assert node.command("KEYS", "*", db=1) == [b"ballast"] and node.command("KEYS", "*") == [b"source"]


def test_a_full_database_can_be_read_and_drained(start_node):
    node = start_node(LIMITED)
    ok(node.command("MSET", "a", 1, "b", 2, "c", 3, "d", 4, db=2))
    fill(node)
    assert run(node, 1, [("GET", "a"), ("COPY", "a", "copy", "DB", 0), ("MOVE", "a", 0)]) == [b"1", 1, 1]
    assert node.command("EVAL", IN_DATABASE_1, 0, "DEL", "b") == 1
    assert run(node, 1, [("MULTI",), ("DEL", "c"), ("SELECT", 0), *sets(1), ("EXEC",)])[-1] == [1, "OK", "OK"]
    ok(node.command("EVAL", "redis.call('SELECT', 0) return redis.call('SET', 'key', 1)", 0, db=1))
    assert run(node, 1, [*sets(1), ("DEL", "ballast"), *sets(1)]) == [FULL, 1, "OK"]


@pytest.mark.parametrize("options", [LIMITED, EVICTING], ids=["store", "cache"])
def test_a_value_above_the_limit_is_refused_and_evicts_nothing(start_node, options):
    node = start_node(options)
    ok(node.command("SETRANGE", "large", 2 * MB, "x"))
    large = [("SET", "upload", "u" * 3 * MB), ("SETRANGE", "key", 2 * MB, "x")]
    assert run(node, 1, sets(1) + large) == ["OK", FULL, FULL]
    assert run(node, 0, [("MOVE", "large", 1), ("COPY", "large", "copy", "DB", 1)]) == [FULL, FULL]
    assert node.command("DBSIZE", db=1) == 1


@pytest.mark.parametrize("options", [LIMITED, EVICTING], ids=["store", "cache"])
@pytest.mark.parametrize("db, leak", [
    (0, lambda i: ("MOVE", f"key:{i}", 1)),
    (0, lambda i: ("COPY", "key:0", i, "DB", 1)),
    (0, lambda i: ("EVAL", IN_DATABASE_1, 0, "SET", i, VALUE)),
    (1, lambda i: ("EVAL", "return redis.call('SET', ARGV[1], string.rep('v', 10000))", 0, i)),
    (1, lambda i: ("RPUSH", i % 50, VALUE))], ids=["move", "copy", "select", "script", "growth"])
def test_a_leak_stops_at_the_limit(start_node, options, db, leak):
    node = start_node(options | {"raft.fsync": "no"})
    run(node, 0, sets(200))
    with node.client() as client:
        ok(client.command("SELECT", db))
        replies = [client.command(*leak(i)) for i in range(200)]
    assert any(FULL in str(reply) for reply in replies) == (options is LIMITED)
    wait_until("the database is at its limit", lambda: 0.8 * MB < used(node) < 1.05 * MB)


@pytest.mark.parametrize("script", [
    pytest.param("redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, 0) return redis.call('ZADD', KEYS[1], 1, ARGV[1])",
                 id="rate-limiter"),
    pytest.param("#!lua flags=allow-oom\nreturn redis.call('ZADD', KEYS[1], 1, ARGV[1])", id="allow-oom")])
def test_a_leak_through_scripts_that_a_full_database_admits_is_bounded(start_node, script):
    node = start_node(LIMITED | {"maxmemory": "2mb", "raft.fsync": "no"})
    calls = [("EVAL", script, 1, i, VALUE) for i in range(250)]
    assert run(node, 1, calls)[-1] == FULL
    assert FULL in error_of(run(node, 1, [("MULTI",), calls[-1], ("EXEC",)])[-1])
    ok(node.command("SET", "other", VALUE))
    wait_until("the use is measured", lambda: MB < used(node) < 1.15 * MB)
    assert run(node, 1, [("EVAL", "return redis.call('ZCARD', 0)", 0), ("DEL", *range(30)), calls[-1]]) == [1, 30, 1]


@pytest.mark.parametrize("leak", ["redis.call('SELECT', 1) redis.call('SET', 'key', 1)",
                                  "redis.call('MOVE', 'source', 1)", "redis.call('COPY', 'source', 'key', 'DB', 1)"],
                         ids=["select", "move", "copy"])
def test_a_script_that_has_written_adds_nothing_to_another_full_database(start_node, leak):
    node = start_node(LIMITED)
    fill(node)
    assert FULL in error_of(node.command("EVAL", "redis.call('SET', 'source', 1) " + leak, 0))
    assert node.command("KEYS", "*", db=1) == [b"ballast"]


def test_faulty_scripts_through_all_nodes_take_a_database_to_little_over_twice_its_limit(start_cluster):
    cluster = start_cluster(LIMITED | STEADY)
    leak = "redis.call('DEL', 'old') for i = 1, 1e9 do redis.call('SET', ARGV[1] .. i, ARGV[2]) end"
    assert set(run(cluster.leader(), 1, sets(90))) == {"OK"}
    for turn, node in enumerate(cluster.servers * 3):
        assert FULL in error_of(node.command("EVAL", leak, 0, f"{turn}:", VALUE, db=1))
        wait_until("all have measured the use", lambda: all(used(each) > 1.5 * MB for each in cluster.servers))
    assert cluster.leader().command("DBSIZE", db=1) * len(VALUE) < 2.5 * MB


def test_the_limit_of_a_database_bounds_only_what_a_script_adds_to_it(start_node):
    node = start_node(LIMITED)
    fill(node)
    assert node.command("EVAL", "return #redis.call('GETDEL', 'ballast')", 0, db=1) == 2 * MB + 1
    wait_until("there is room", lambda: run(node, 1, sets(1)) == ["OK"])
    assert FULL in error_of(node.command("EVAL", IN_DATABASE_1, 0, "SETRANGE", "large", 2 * MB, "x"))
    script, elsewhere = ("EVAL", "return redis.call('SET', 'a', 1)", 0), ("SETRANGE", "large", 2 * MB, "x")
    assert run(node, 1, [("MULTI",), script, ("SELECT", 0), elsewhere, ("EXEC",)])[-1] == ["OK", "OK", 2 * MB + 1]


@pytest.mark.parametrize("db", [0, 1], ids=["selects", "begins"])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_one_script_adds_no_more_than_the_limit_of_a_database(start_cluster, in_transaction, db):
    cluster = start_cluster(LIMITED | STEADY | {"maxmemory": "20mb"})
    node = cluster.wait_serving() and cluster.followers()[0]
    leak = ("EVAL", "redis.call('SELECT', 1) for i = 1, 1e9 do redis.call('SET', i, ARGV[1]) end", 0, VALUE)
    reply = run(node, db, [("MULTI",), leak, ("EXEC",)])[-1][0] if in_transaction else run(node, db, [leak])[0]
    assert FULL in error_of(reply)
    assert 0.9 * MB < node.command("DBSIZE", db=1) * len(VALUE) < 1.1 * MB
    ok(node.command("SET", "other", VALUE))
    wait_equal(cluster.servers)


def test_a_lower_limit_evicts_without_a_write_and_survives_a_restart(start_node):
    node = start_node({"maxmemory-policy": "volatile-ttl"})
    for db in 0, 1:
        run(node, db, sets(200, "EX", 9999))
    ok(node.command("CONFIG", "SET", OPTION, "15:1G,1:500kb,2:0"))
    wait_until("the database has shrunk", lambda: node.command("DBSIZE", db=1) < 52)
    for before_kill in ("PING",), ("RAFT.CHECKPOINT",):
        ok(node.command(*before_kill))
        node.kill()
        assert limits(node.start()) == "1:512000,15:1000000000"
    assert node.command("DBSIZE") == 200 and node.command("DBSIZE", db=1) > 35
    assert run(node, 0, [("MULTI",), ("CONFIG", "SET", OPTION, ""), ("EXEC",)])[-1] == ["OK"]
    assert set(run(node, 1, sets(200))) == {"OK"} and node.command("DBSIZE", db=1) == 200


def test_the_operator_sees_a_full_database(start_node):
    node = start_node({OPTION: "1:1mb,3:2mb", "metrics.port": free_port()})
    fill(node)
    wait_condition(node, "database-full")
    message = node.conditions()["database-full"]
    assert "database 1 " in message and "database 3" not in message
    wait_until("the use is measured", lambda: used(node) > 2 * MB)
    families, memory = exposition.scrape(node.metrics_port), info(node, "memory")
    assert exposition.value(families, "kiwi_database_max_bytes", db="1") == int(memory["maxmemory_db_1"]) == MB
    assert exposition.value(families, "kiwi_database_bytes", db="3") == int(memory["used_memory_db_3"]) == 0
    ok(node.command("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"))
    wait_until("the condition ends", lambda: "database-full" not in node.conditions())


def test_bad_limits_are_refused(start_node):
    node = start_node(LIMITED)
    for wrong in ("1", "1mb", "1:", ":1mb", "1:1mb,", "1:-1", "1:1zb", "63:1mb", "-1:1mb", "1:1mb 2:1mb", "1:50%"):
        assert "a list such as 1:2gb" in error_of(node.command("CONFIG", "SET", OPTION, wrong))
    assert "database 1 twice" in error_of(node.command("CONFIG", "SET", OPTION, "1:1mb,1:2mb"))
    assert "database 16, which does not exist" in error_of(node.command("CONFIG", "SET", OPTION, "16:1mb"))
    assert "database 1, which does not exist" in error_of(node.command("CONFIG", "SET", "databases", 1))
    assert "database 16, which does not exist" in Server({OPTION: "16:1mb"}).refused_start()
    assert limits(node) == f"1:{MB}"


def test_a_file_sets_and_keeps_the_limits():
    node = ConfiguredServer(f"{OPTION} 1:1mb\n").start()
    ok(node.command("CONFIG", "SET", OPTION, "2:2kb,3:1kb"))
    ok(node.command("CONFIG", "REWRITE"))
    node.stop()
    node.file.write_text(node.file.read_text().replace("2:2048,3:1024", "4:1kb"))
    assert limits(node.start()) == "4:1024"


def test_a_confined_user_cannot_change_the_limits(start_node):
    node = start_node(LIMITED)
    ok(node.command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "db=1"))
    client = node.client()
    ok(client.command("AUTH", "app", "secret"))
    for name in OPTION, OPTION.upper(), "storage." + OPTION:
        assert error_of(client.command("CONFIG", "SET", "timeout", 0, name, "")).startswith("NOPERM")
    ok(client.command("CONFIG", "SET", "timeout", 0))
    assert limits(node) == f"1:{MB}"


def test_the_limits_wait_for_their_feature_level(start_node):
    node = start_node(LIMITED | {"raft.feature-level-max": 4})
    assert limits(node) == "" and "needs feature level 5" in error_of(node.command("CONFIG", "SET", OPTION, "2:1mb"))
    wait_condition(node, "settings-not-in-force")
    node.stop()
    del node.args["raft.feature-level-max"]
    assert feature_level(node.start()) == 5
    wait_until("the limit is in force", lambda: limits(node) == f"1:{MB}")


def test_the_limit_of_database_0_applies_to_each_shard(start_shards):
    assert "only database 0" in Server({"cluster-enabled": "yes"} | LIMITED).refused_start()
    shards = start_shards(2)
    assert "only database 0" in error_of(shards.leader(0).command("CONFIG", "SET", OPTION, "1:1mb"))
    ok(shards.leader(1).command("CONFIG", "SET", OPTION, "0:1mb"))
    for index in 0, 1:
        node, key = shards.leader(index), shards.key_on(index)
        wait_until("the shard has the limit", lambda: limits(node) == f"0:{MB}")
        replies = run(node, 0, sets(150, prefix=f"{{{key}}}"))
        assert 70 < replies.count("OK") < 110 and replies[-1] == FULL.replace("database 1", "database 0")


@pytest.mark.parametrize("size", [pytest.param(100_000, id="plain"), pytest.param(2_200_000, id="uploads")])
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_writes_in_flight_count_together(start_node, policy, size):
    node = start_node({OPTION: f"1:{5 * size}", "maxmemory-policy": policy})
    clients = [node.client() for _ in range(12)]
    for i, client in enumerate(clients):
        ok(client.command("SELECT", 1))
        client.send(encode("SET", i, b"x" * size)[:-1])
    for client in clients:
        client.send(b"\n")
    assert {client.read() for client in clients} == ({"OK", FULL} if policy == "noeviction" else {"OK"})
    wait_until("the database is within its limit", lambda: 1 < node.command("DBSIZE", db=1) < 5)
