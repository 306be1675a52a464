"""A command, transaction or script ends within its budget of work and growth, at the same point on all nodes."""
import pytest

from testing.cluster import STEADY, wait_equal
from testing.resp import RespError, error_of, ok

LIMITS = {"storage.apply-work-limit": 2_000_000, "storage.apply-growth-limit": "4mb"}
SIZE = 2000
MEGABYTE = 1 << 20
SCRIPT_ENDED = "ERR Script exceeded the limit"
REFUSED = "ERR the command exceeds apply-work-limit or apply-growth-limit"


def fill(client):
    members = [f"m{i}" for i in range(SIZE)]
    commands = [
        ("RPUSH", "list", *members), ("SADD", "set", *members), ("SETRANGE", "string", MEGABYTE - 1, "x"),
        ("ZADD", "zset", *[word for member in members for word in (1, member)]),
        ("HSET", "hash", *[word for member in members for word in (member, 1)]),
        ("MSET", *[word for member in members for word in (member, 1)]), ("SET", "text", "ab" * 200),
        ("RPUSH", "wide", "x" * MEGABYTE), ("PFADD", "hll", *members),
        *[("XADD", "stream", "*", "f", 1)] * SIZE, ("XGROUP", "CREATE", "stream", "g", 0),
        ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "stream", ">")]
    for reply in client.pipeline(commands):
        ok(reply)


@pytest.fixture
def client(start_node):
    client = start_node(LIMITS).client()
    fill(client)
    return client


def transaction(client, commands):
    return client.pipeline([("MULTI",), *commands, ("EXEC",)])[-1]


def seal(body):
    """Returns a DUMP payload with this body."""
    body += b"\x0a\x00"
    crc = 0
    for byte in body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x95AC9329AC4BC9B5 if crc & 1 else 0)
    return body + crc.to_bytes(8, "little")


def length(number):
    return b"\x80" + number.to_bytes(4, "big")


def compressed_ones(head, repeats, tail):
    """Returns an LZF string of `head`, 1 + 264 * repeats bytes of 1, and `tail`."""
    block = bytes([len(head)]) + head + b"\x01" + b"\xe0\xff\x00" * repeats + bytes([len(tail) - 1]) + tail
    return b"\xc3" + length(len(block)) + length(len(head) + 1 + 264 * repeats + len(tail)) + block


EXPENSIVE_CALLS = [
    "LREM list 1 missing", "LPOS list missing", "LINSERT list BEFORE missing x", "LRANGE list 0 -1",
    "LMOVE wide wide LEFT RIGHT", "SMEMBERS set", "SINTERCARD 2 set set", "SUNIONSTORE target set",
    "SINTERSTORE target set set", "SDIFFSTORE target set set", "SRANDMEMBER set -100000000",
    "HRANDFIELD hash -100000000", "ZRANDMEMBER zset -100000000", "ZINTERCARD 2 zset set",
    "ZUNIONSTORE target 1 zset", "ZRANGESTORE target zset 0 -1", "GEOSEARCH zset FROMMEMBER m1 BYRADIUS 1 m COUNT 1",
    "BITCOUNT string", "BITPOS string 1", "BITOP NOT target string", "GET string", "DUMP list",
    "COPY hash target REPLACE", "SORT list ALPHA LIMIT 0 1", "LCS text text LEN", "PFMERGE hll hll", "KEYS missing*",
    "SCAN 0 COUNT 100000 TYPE stream", "HSCAN hash 0 COUNT 100000 MATCH *missing", "SWAPDB 1 2",
    "HSCAN hash 0 COUNT 100000 MATCH missing", "SSCAN set 0 COUNT 100000 MATCH missing",
    "ZSCAN zset 0 COUNT 100000 MATCH missing",
    "XPENDING stream g IDLE 99999999 - + 1", "XAUTOCLAIM stream g c 99999999 0 COUNT 1000"]


def test_script_pays_for_the_commands_that_it_calls(client):
    # The calls themselves take less than a fifth of the budget.
    script = "redis.call('SET', 'w', 1) for i = 1, 900 do redis.pcall(unpack(ARGV)) end"
    ok(client.command("EVAL", script, 0, "LINDEX", "list", 5))
    for call in EXPENSIVE_CALLS:
        reply = client.command("EVAL", script, 0, *call.split())
        assert str(reply).startswith(SCRIPT_ENDED), call


def test_script_pays_for_what_its_libraries_do(client):
    for script in ["local t = {} for i = 1, 100 do t[i] = ARGV[1] end return t",
                   "for i = 1, 100 do redis.log(redis.LOG_DEBUG, ARGV[1]) end",
                   "for i = 1, 100 do string.gsub('', '', ARGV[1]) end",
                   "for i = 1, 100 do string.upper(ARGV[1]) end",
                   "for i = 1, 100 do redis.call('EXISTS', ARGV[1]) end",
                   "loadstring('return x' .. string.rep(' or x', 5000))"]:
        assert str(client.command("EVAL", script, 0, "%0" * 250_000)).startswith(SCRIPT_ENDED), script
    assert "too complex" in error_of(client.command("SCRIPT", "LOAD", "return x" + " or x" * 70_000))


def test_script_pays_for_growth_but_not_for_overwriting(client):
    value = "v" * 100_000
    for call in ["'RPUSH', 'grown', ARGV[1]", "'APPEND', 'appended', ARGV[1]", "'SET', 'k' .. i, ARGV[1]",
                 "'PUBLISH', 'channel', ARGV[1]", "'SETRANGE', 'r' .. i, 100000, 'x'", "'COPY', 'wide', 'c' .. i",
                 "'SETBIT', 'b' .. i, 800000, 1", "'BITFIELD', 'f' .. i, 'SET', 'u8', 800000, 1"]:
        reply = client.command("EVAL", f"for i = 1, 100 do redis.call({call}) end", 0, value)
        assert str(reply).startswith(SCRIPT_ENDED), call
    assert 40 <= client.command("LLEN", "grown") <= 43
    ok(client.command("EVAL", "for i = 1, 100 do redis.call('SET', 'k', ARGV[1]) end", 0, value))


def test_searches_that_end_early_are_cheap(client):
    ok(client.command("EVAL", """for i = 0, 999 do
        redis.call('LPOS', 'list', 'm' .. i)
        redis.call('LREM', 'list', 1, 'm' .. i)
        redis.call('SINTER', 'set', 'missing')
    end""", 0))
    assert client.command("LLEN", "list") == SIZE - 1000


def test_amplifying_command_is_refused_before_it_changes_anything(client):
    client.command("RPUSH", "ids", *["ing"] * 10)
    elements = 1 + 132 * 4000
    listpack = compressed_ones((7 + 2 * elements).to_bytes(4, "little") + b"\xff\xff", 4000, b"\x01\xff")
    library = b"#!lua name=l%d\nredis.register_function('f%d', function() end)"
    libraries = b"".join(b"\xf5" + length(len(text)) + text for text in (library % (i, i) for i in range(500)))
    digest = client.command("DEBUG", "DIGEST")
    for command in [("SUNIONSTORE", "text", *["set"] * 50), ("SINTERCARD", 50, *["set"] * 50),
                    ("ZUNIONSTORE", "text", 50, *["zset"] * 50), ("ZINTER", 50, *["zset"] * 50),
                    ("BITOP", "XOR", "text", *["string"] * 50), ("PFMERGE", "merged", *["hll"] * 5000),
                    ("XREADGROUP", "GROUP", "g", "c", "STREAMS", *["stream"] * 50, *[0] * 50),
                    ("SORT", "ids", "BY", "str*", "ALPHA", "STORE", "text"),
                    ("SORT", "ids", "BY", "nosort", "GET", "str*", "STORE", "text"),
                    ("SORT", "list", "ALPHA", *["GET", "missing*"] * 50),
                    ("SETRANGE", "text", 5 * MEGABYTE, "x"),
                    ("RESTORE", "text", 0, seal(b"\x12\x01\x02" + listpack), "REPLACE"),
                    ("FUNCTION", "RESTORE", seal(libraries)),
                    ("FUNCTION", "RESTORE", seal(b"\xf5" + compressed_ones(b"#!lua", 17_000, b" ")))]:
        assert client.command(*command) == REFUSED, command[:2]
    assert client.command("DEBUG", "DIGEST") == digest
    assert client.command("FUNCTION", "LIST") == []
    assert "Too many rules" in error_of(client.command("ACL", "SETUSER", "u", *[f"~{i}" for i in range(20_000)]))


def test_work_in_proportion_to_keys_and_input_is_always_allowed(client):
    dump = client.command("DUMP", "zset")
    ok(client.command("CONFIG", "SET", "storage.apply-work-limit", 1000, "storage.apply-growth-limit", 1000))
    for command in [("ZUNIONSTORE", "target", 3, "zset", "zset", "set"), ("COPY", "string", "copy"),
                    ("LREM", "list", 0, "missing"), ("SORT", "list", "BY", "*", "STORE", "target"),
                    ("RESTORE", "restored", 0, dump), ("KEYS", "m*")]:
        ok(client.command(*command))
    replies = transaction(client, [("SUNIONSTORE", "target", "set"), *[("RPUSH", "more", "x" * 1000)] * 100])
    assert replies == [SIZE, *range(1, 101)]


def test_transaction_over_budget_is_refused_as_a_whole(client):
    for commands in [[("COPY", "string", f"c{i}") for i in range(10)],
                     [("SETRANGE", f"r{i}", MEGABYTE, "x") for i in range(10)],
                     [("SUNIONSTORE", "target", "set")] * 50]:
        assert error_of(transaction(client, [("INCR", "marker"), *commands])).startswith("EXECABORT")
    assert client.command("EXISTS", "marker") == 0
    assert transaction(client, [("SETBIT", "bloom", 8 * MEGABYTE + i, 1) for i in range(100)]) == [0] * 100


@pytest.mark.smoke
def test_all_nodes_and_a_replay_stop_at_the_same_call(start_cluster):
    cluster = start_cluster(STEADY | LIMITS)
    follower = cluster.followers()[0]
    client = follower.client()
    fill(client)
    client.command("HELLO", 3)
    search = "while true do redis.call('INCR', 'rounds') redis.call('LPOS', 'list', 'missing') end"
    assert error_of(client.command("EVAL", search, 0)).startswith(SCRIPT_ENDED)
    # The reads run on one node only, so they must not count.
    rounds = [("LPOS", "list", "missing"), ("LREM", "list", 1, "missing"), ("LMOVE", "list", "moved", "LEFT", "LEFT")]
    replies = transaction(client, [*rounds * 800, ("INCR", "marker")])
    assert not isinstance(replies[2], RespError) and replies[-2:] == [REFUSED, 1]
    scripts = [("EVAL", "for i = 1, 500000 do end return redis.call('INCR', 'scripts')", 0)] * 10
    assert transaction(client, scripts)[-1] == REFUSED
    assert error_of(transaction(client, [("COPY", "string", f"c{i}") for i in range(10)])).startswith("EXECABORT")
    wait_equal(cluster.servers)
    follower.kill()
    follower.start()
    wait_equal(cluster.servers)


def test_a_pipeline_of_runaway_scripts_is_cut_short(start_cluster):
    cluster = start_cluster(LIMITS | STEADY)
    client = cluster.wait_serving().client()
    runaway = ("EVAL", "redis.call('INCR', 'runs') while true do end", 0)
    innocent = ("ONCE", "receipt", 60, "EVAL", "return redis.call('INCR', 'innocent')", 0)
    assert error_of(client.command(*runaway)).startswith(SCRIPT_ENDED)  # The node now knows that the script writes.
    *replies, last = client.pipeline([*[runaway] * 30, innocent])
    ran = sum(reply.startswith(SCRIPT_ENDED) for reply in replies)
    assert ran + sum(reply.startswith("BUSY") for reply in replies) == 30
    assert 3 <= ran < 10
    assert last == 1 or last.startswith("BUSY")
    assert client.pipeline([("GET", "runs"), innocent]) == [b"%d" % (ran + 1), 1]
    wait_equal(cluster.servers)


ENDLESS_PATH = ("JSON.DEL", "deep", "$" + "..[?@" * 8 + ".x" + "]" * 8)
RUNAWAYS = {
    "json": lambda i: [ENDLESS_PATH],
    "once": lambda i: [("ONCE", f"receipt{i}", 60, *ENDLESS_PATH)],
    "multi": lambda i: [("MULTI",), ENDLESS_PATH, ("EXEC",)],
    "sort": lambda i: [("SORT", "ids", "BY", "p*", "ALPHA", "STORE", "target")]}


@pytest.mark.parametrize("kind", RUNAWAYS)
def test_a_pipeline_of_runaway_commands_is_cut_short(start_node, kind):
    node = start_node({"storage.apply-work-limit": 100_000})
    client = node.client()
    client.pipeline([("JSON.SET", "deep", "$", "[" * 100 + "1" + "]" * 100), ("RPUSH", "ids", *[1] * 50),
                     ("SET", "p1", "x" * 20_000)])
    cheap = [("JSON.SET", "cheap", "$", 1), ("MULTI",), ("JSON.NUMINCRBY", "cheap", "$", 1), ("EXEC",)]
    replies = client.pipeline([call for i in range(20) for call in RUNAWAYS[kind](i)] + cheap)
    ran = str(replies).count(REFUSED)
    assert ran + str(replies).count("BUSY") == 20
    assert 3 <= ran < 10
    assert replies[-1] == [b"[2]"]
    assert len(client.command("KEYS", "receipt*")) == (ran if kind == "once" else 0)
    digest = client.command("DEBUG", "DIGEST")
    node.kill()
    node.start()
    assert node.command("DEBUG", "DIGEST") == digest


def test_runaways_are_cut_short_although_each_has_its_own_entry(start_node):
    client = start_node({"storage.apply-work-limit": 100_000, "maxmemory": "1gb"}).client()
    client.pipeline([("RPUSH", "ids", *[1] * 50), ("SET", "p1", "x" * 20_000)])
    *sorts, last = client.pipeline(RUNAWAYS["sort"](0) * 20 + [("SET", "cheap", 1)])
    assert 3 <= sum(not reply.startswith("BUSY") for reply in sorts) < 10 and last == "OK"
