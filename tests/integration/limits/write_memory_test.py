"""Writes and scripts keep to the free memory of their node, also without maxmemory."""
import pytest

from testing.cluster import STEADY, wait_equal
from testing.resp import encode, error_of, info, ok
from testing.wait import wait_until

MB = 1 << 20
NO_ROOM = "OOM this node has too little free memory"
ACCOUNT = "runtime.memory-account-max"


def test_a_write_that_does_not_fit_changes_nothing(node, client):
    client.pipeline([("SETRANGE", "string", 4 * MB, "x"), ("SADD", "set", *range(30_000)),
                     ("JSON.SET", "json", "$", '["%s"]' % ("x" * MB))])
    ok(client.command("CONFIG", "SET", ACCOUNT, 2 * MB))
    for call in [("SETRANGE", "new", 500 * MB, "x"), ("SETBIT", "string", 64 * MB, 1), ("COPY", "string", "new"),
                 ("SUNIONSTORE", "new", "set"), ("SORT", "set", "STORE", "new"), ("JSON.DEL", "json", "$..*")]:
        assert error_of(client.command(*call)).startswith(NO_ROOM), call
        assert error_of(client.command("ONCE", "receipt", 60, *call)).startswith(NO_ROOM), call
        assert NO_ROOM in error_of(client.pipeline([("MULTI",), ("DEL", "set"), call, ("EXEC",)])[-1]), call
    assert client.command("DBSIZE") == 3
    assert client.command("SETBIT", "string", 30 * MB, 1) == 0
    assert "maximum allowed size" in error_of(client.command("SETRANGE", "new", 600 * MB, "x"))
    wait_until("all is released", lambda: int(info(node, "memory")["mem_writes_reserved"]) == 0)


def test_writes_that_fit_one_by_one_wait_for_each_other(start_node):
    node = start_node({ACCOUNT: 4 * MB})
    clients = [node.client() for _ in range(3)]
    for i, client in enumerate(clients):
        client.send(b"".join(encode("SETRANGE", f"{i}:{j}", 2 * MB, "x") for j in range(2)))
    assert [client.read() for client in clients * 2] == [2 * MB + 1] * 6


def test_only_a_script_that_is_not_logged_depends_on_the_account(start_node):
    client = start_node({ACCOUNT: 2 * MB}).client()
    for body in "string.rep('x', 4e6)", "local t = {} for i = 1, 2e5 do t[i] = i end":
        script = f"return pcall(function() {body} end)"
        assert error_of(client.command("EVAL", script, 0)).startswith(NO_ROOM)
        assert client.command("EVAL", "redis.call('SET', 'k', 1) " + script, 0) == 1


def test_the_growth_limit_bounds_the_lua_heap(start_node):
    client = start_node({"storage.apply-growth-limit": "16mb"}).client()
    script = "redis.call('SET', 'k', 1) local s = string.rep('x', 7e6) return #(s .. s)"
    reply = client.command("EVAL", script, 0)
    assert "not enough memory" in error_of(reply)


def test_json_arithmetic_is_refused_above_maxmemory(client):
    client.pipeline([("JSON.SET", "k", "$", "[1]"), ("CONFIG", "SET", "maxmemory", 1)])
    for name in "JSON.NUMINCRBY", "JSON.NUMMULTBY":
        assert error_of(client.command(name, "k", "$[*]", 0.1)).startswith("OOM")


def test_a_large_string_keeps_its_bytes_when_it_moves(client, chance):
    parts = [chance.randbytes(size) for size in (5 * MB + 1, 4 * MB)]
    assert client.pipeline([("APPEND", "key", part) for part in parts] + [("GET", "key")])[-1] == b"".join(parts)


# A script may store 6 MB, and does not start after others have unexpectedly stored 2 MB.
NEARLY_FULL = {ACCOUNT: 8 * MB, "storage.apply-growth-limit": "16mb"}
REFILL = """redis.call('DEL', 'list') for i = 1, ARGV[1] do redis.call('RPUSH', 'list', string.rep('x', 1e5)) end
    return redis.call('INCR', 'runs')"""


@pytest.mark.parametrize("head", ["", "#!lua\n"])
def test_a_script_is_not_refused_for_its_past(start_node, head):
    client = start_node(NEARLY_FULL | {ACCOUNT: 0}).client()
    assert client.command("EVAL", head + REFILL, 0, 100) == 1
    ok(client.command("CONFIG", "SET", ACCOUNT, 2 * MB))
    modest = ("EVAL", head + REFILL, 0, 0)
    assert client.command(*modest) == 2
    assert client.pipeline([("MULTI",), *[modest] * 5, ("EXEC",)])[-1] == [3, 4, 5, 6, 7]


def test_all_nodes_and_a_replay_agree_on_the_headroom(start_cluster):
    cluster = start_cluster(NEARLY_FULL | STEADY)
    cluster.wait_serving()
    follower = cluster.followers()[0]
    client, other = follower.client(), follower.client()
    modest, greedy = ("EVAL", REFILL, 0, 0), ("EVAL", REFILL, 0, 40)
    *replies, last = client.pipeline([("MULTI",), greedy, modest, greedy, ("EXEC",)])[-1]
    assert replies == [1, 2] and "exceeded the limit" in error_of(last), "the scripts share one allowance"

    def is_refused():
        runs = client.pipeline([modest] * 50)[-1]  # The node forgets the greedy calls.
        client.pipeline([("MULTI",), ("INCR", "runs"), modest])
        other.send(encode(*greedy))
        reply = client.command("EXEC")
        ok(other.read())
        if isinstance(reply, list):
            assert reply[1] == reply[0] + 1
            return False
        assert error_of(reply).startswith("BUSY") and client.command("INCR", "runs") == runs + 2
        return True
    wait_until("a transaction is admitted before the greedy script has run", is_refused)
    wait_equal(cluster.servers)
    follower.kill()
    follower.start()
    wait_equal(cluster.servers)


def test_a_script_pays_for_what_its_short_writes_allocate(start_node):
    client = start_node({"storage.apply-growth-limit": MB}).client()
    for count, first, write in [(200, ("SADD", *range(512)), ("SADD", "x")),
                                (200, ("ZADD", *range(256)), ("ZADD", 1, "x")),
                                (700, ("SETRANGE", 8191, "x"), ("APPEND", "x")),
                                (3000, ("DEL",), ("XADD", "*", "a", "b"))]:
        client.pipeline([("FLUSHALL",)] + [(first[0], i + 1, *first[1:]) for i in range(count)])
        reply = client.command("EVAL", "for i = 1, ARGV[1] do redis.call(ARGV[2], i, unpack(ARGV, 3)) end",
                               0, count, *write)
        assert "exceeded the limit" in error_of(reply), write


def test_a_key_pays_for_its_last_chunk_once_in_a_transaction(start_node):
    client = start_node(NEARLY_FULL).client()
    add = ("EVAL", "for i = 1, 4 do redis.call('XADD', i, '*', 'a', 'b') end", 0)
    assert client.pipeline([("MULTI",), *[add] * 3000, ("EXEC",)])[-1] == [None] * 3000


def test_a_long_transaction_reserves_for_conversions(start_node):
    client = start_node({ACCOUNT: 4 * MB}).client()
    client.pipeline([("SADD", 0, *range(512))] + [("COPY", 0, i) for i in range(1, 400)])

    def convert(sets):
        return client.pipeline([("MULTI",), *[("SADD", i % sets, "x") for i in range(1100)], ("EXEC",)])[-1]
    assert NO_ROOM in error_of(convert(400))
    assert sum(convert(10)) == 10


@pytest.mark.parametrize("add", [("RPUSH",), ("SADD",), ("ZADD", 1), ("XADD", "*", "field")], ids=lambda add: add[0])
def test_a_copy_takes_its_memory_at_once(start_node, add):
    client = start_node({}).client()
    client.pipeline([(add[0], "source", *add[1:], b"%2000d" % i) for i in range(100)])
    before = int(info(client, "memory")["used_memory_rss"])
    assert client.pipeline([("COPY", "source", i) for i in range(200)]) == [1] * 200
    assert client.command("DUMP", 0) == client.command("DUMP", "source")
    wait_until("the copies are resident", lambda: int(info(client, "memory")["used_memory_rss"]) > before + 20 * MB)


def test_a_script_copies_only_what_fits_its_headroom(start_node):
    client = start_node(NEARLY_FULL | {ACCOUNT: 0}).client()
    for i in range(100):
        client.command("SADD", "source", b"%100000d" % i)
    assert client.command("COPY", "source", "old") == 1
    ok(client.command("CONFIG", "SET", ACCOUNT, 8 * MB))
    for call in ("COPY", "source", "a"), ("SUNIONSTORE", "b", "source"), ("COPY", "source", "old", "REPLACE"):
        reply = client.command("EVAL", "return redis.call(unpack(ARGV))", 0, *call)
        assert "exceed" in error_of(reply), call
    assert client.command("EXISTS", "a", "b") == 0


def test_a_copy_to_another_database_is_charged(start_node):
    client = start_node({"storage.apply-growth-limit": MB}).client()
    ok(client.command("SET", "k", "x" * 400_000))
    reply = client.pipeline([("MULTI",), *[("COPY", "k", "k", "DB", db) for db in range(1, 7)], ("EXEC",)])[-1]
    assert error_of(reply).startswith("EXECABORT")
    reply = client.command("EVAL", "for db = 7, 12 do redis.call('COPY', 'k', 'k', 'DB', db) end", 0)
    assert "exceed" in error_of(reply)


def test_a_script_does_not_pay_for_lists_that_shrink(start_node):
    client = start_node({"storage.apply-growth-limit": MB}).client()
    client.pipeline([("RPUSH", i + 1, "x" * 1000, "y" * 700) for i in range(2000)])
    assert client.command("OBJECT", "ENCODING", 2000) == b"quicklist"
    assert client.command("EVAL", "for i = 1, 2000 do redis.call('LPOP', i) end", 0) is None
    assert client.command("OBJECT", "ENCODING", 2000) == b"listpack"


def test_a_transaction_that_exceeds_the_headroom_of_its_script_aborts_whole(start_node):
    client = start_node(NEARLY_FULL).client()
    client.command("RPUSH", "list", *"x" * 3000)  # A copy is charged 100 KB, but reserves much less.
    copies = [("COPY", "list", i) for i in range(100)]
    script = ("EVAL", "return redis.call('INCR', 'runs')", 0)
    assert error_of(client.pipeline([("MULTI",), script, *copies, ("EXEC",)])[-1]).startswith("EXECABORT")
    assert client.command("DBSIZE") == 1
    assert client.pipeline([("MULTI",), *copies, script, ("EXEC",)])[-1] == [1] * 101


def test_a_small_sort_reserves_for_the_values_that_it_gets(start_node):
    client = start_node(NEARLY_FULL).client()
    client.pipeline([("RPUSH", "list", *[1] * 10), ("SET", "small1", "x"), ("SETRANGE", "large1", MB, "x")])
    assert client.command("SORT", "list", "GET", "small*", "STORE", "out") == 10
    assert error_of(client.command("SORT", "list", "GET", "large*", "STORE", "out")).startswith(NO_ROOM)
