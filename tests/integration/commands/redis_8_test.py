"""The additions of Redis 8.8 to the core types.

Each test runs on Kiwi. The suite `compatibility` also runs it on Redis itself, which proves the expected replies.
"""
import random
import shlex

import pytest

from testing import paths, redis_diff, replication
from testing.resp import encode, info, ok, pairs
from testing.server import Reference
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

SYNTAX = "ERR syntax error"
MAX = 2 ** 63 - 1
FUTURE_MS = 4102444800000
# Consumer c has the first three of five entries pending.
STREAM = [*((f"XADD s {i} f v", f"{i}-0") for i in range(1, 6)), ("XGROUP CREATE s g 0", "OK"),
          ("XREADGROUP GROUP g c COUNT 3 STREAMS s >", ...)]

LAG = "EVAL \"local group = redis.call('XINFO', 'GROUPS', 's')[1] return {group[10], group[12]}\" 1 s"
LAST = "EVAL \"local read = redis.call('XREAD', 'STREAMS', 's', '+') return read and read[1][2][1][1]\" 1 s"


def claimed(*entries):
    """Returns the reply of XREADGROUP CLAIM for pairs of an id and its earlier deliveries."""
    return [["s", [[f"{entry}-0", ["f", "v"], ..., deliveries] for entry, deliveries in entries]]]


# Each dialogue is a list of commands with their replies. An ellipsis matches anything.
DIALOGUES = {
    "increx": [
        ("INCREX n", [1, 1]), (f"INCREX n BYINT 5 PXAT {FUTURE_MS}", [6, 5]), ("INCREX n EX 5 ENX", [7, 1]),
        ("INCREX n UBOUND 3 PERSIST", [7, 0]), ("PEXPIRETIME n", FUTURE_MS), ("INCREX n UBOUND 3 SATURATE", [3, -4]),
        ("INCREX n BYFLOAT 0.25 PERSIST", ["3.25", "0.25"]), ("TTL n", -1),
        ("INCREX n BYFLOAT -9 LBOUND 1.5 SATURATE", ["1.5", "-1.75"]),
        ("INCREX n", "ERR value is not an integer or out of range"), ("INCREX none UBOUND 0", [0, 0]),
        ("INCREX none EXAT 1", [1, 1]), ("EXISTS none", 0), (f"SET i {MAX}", "OK"), ("INCREX i", [MAX, 0]),
        (f"INCREX i UBOUND -{MAX} SATURATE", "ERR applied increment would overflow"),
        ("INCREX i ENX", "ERR ENX flag requires an expiration"), ("INCREX i EX 1 EX 1", SYNTAX),
        ("INCREX i LBOUND 2 UBOUND 1", "ERR LBOUND can't be greater than UBOUND")],
    "bitop": [
        ("MSET a wwww b Uc c F", "OK"), ("BITOP DIFF d a b c", 4), ("GET d", " \x14ww"), ("BITOP DIFF1 d c a b", 4),
        ("GET d", "1www"), ("BITOP ANDOR d a b c", 4), ("GET d", "Wc\0\0"), ("BITOP ONE d a b c", 4),
        ("GET d", " \x14ww"), ("BITOP diff d a", "ERR BITOP DIFF must be called with at least two source keys.")],
    "aggregate_count": [
        ("ZADD y inf a", 1), ("ZADD z 5 a 7 b", 2), ("SADD s a", 1),
        ("ZUNION 2 z y WEIGHTS 2 3 AGGREGATE COUNT WITHSCORES", ["b", "2", "a", "5"]),
        ("ZINTERSTORE d 3 z y s AGGREGATE COUNT", 1), ("ZSCORE d a", "3")],
    "xnack": [
        *STREAM, ("XNACK s g SILENT IDS 2 3 4", 1), ("XNACK s g FATAL IDS 1 1", 1),
        ("XNACK s g FAIL IDS 2 5 9 FORCE RETRYCOUNT 7", 1), ("XPENDING s g", [4, "1-0", "5-0", [["c", "1"]]]),
        ("XPENDING s g IDLE 9999999 - + 9", [["1-0", "", -1, MAX], ["3-0", "", -1, 0], ["5-0", "", -1, 7]]),
        ("XCLAIM s g d 9999999 1", [["1-0", ["f", "v"]]]), ("XPENDING s g - + 1", [["1-0", "d", ..., MAX]]),
        ("XACK s g 3", 1), ("XNACK s g NEVER IDS 1 1", "ERR mode must be SILENT, FAIL, or FATAL"),
        ("XNACK s g FAIL IDS 2 1", "ERR number of IDs doesn't match numids")],
    "claim": [
        *STREAM, ("XNACK s g FAIL IDS 2 3 1", 2),
        ("XREADGROUP GROUP g d COUNT 3 CLAIM 9999999 STREAMS s >", claimed((3, 1), (1, 1), (4, 0))),
        ("XCLAIM s g c 0 2 IDLE 20000000 JUSTID", ["2-0"]), ("XCLAIM s g c 0 4 IDLE 30000000 JUSTID", ["4-0"]),
        ("XREADGROUP GROUP g d CLAIM 9999999 STREAMS s >", claimed((4, 1), (2, 1), (5, 0))),
        ("XREADGROUP GROUP g d CLAIM 9999999 STREAMS s >", None), ("XPENDING s g", [5, "1-0", "5-0", [["d", "5"]]]),
        ("XREADGROUP GROUP g d CLAIM -1 STREAMS s >", "ERR min-idle-time must be a positive integer")],
    "entries_read_and_lag": [
        *STREAM, (LAG, [3, 2]), ("XTRIM s MAXLEN 1", 4), (LAG, [3, 1]), ("XGROUP SETID s g $ ENTRIESREAD 99", "OK"),
        (LAG, [5, 0]), ("XADD s 6 f v", "6-0"), (LAG, [5, 1]), ("XGROUP DESTROY s g", 1),
        ("XGROUP CREATE s g $ ENTRIESREAD 99", "OK"), (LAG, [6, 0]), ("DEL s", 1),
        ("XGROUP CREATE s g $ MKSTREAM ENTRIESREAD 99", "OK"), (LAG, [0, 0])],
    "last_entry": [
        *STREAM, ("XDEL s 5", 1), (LAST, "4-0"), ("XSETID s 9", "OK"), (LAST, "4-0"),
        ("XREAD BLOCK 0 STREAMS s +", [["s", [["4-0", ["f", "v"]]]]]), ("XTRIM s MAXLEN 0", 4), (LAST, None)],
    "producers": [
        (f"XADD s {FUTURE_MS} f v", ...), ("XCFGSET s IDMP-MAXSIZE 2", "OK"),
        *((f"XADD s {option} * {fields}", f"{FUTURE_MS}-{seq}") for option, fields, seq in (
            ("IDMP p a", "f v", 1), ("IDMP p a", "other v", 1), ("IDMP q a", "f v", 2), ("IDMPAUTO p", "a 1 b 2", 3),
            ("IDMPAUTO p", "b 2 a 1", 3), ("IDMP p b", "f v", 4), ("IDMP p a", "f v", 5))),
        (f"XIDMPRECORD s r a {FUTURE_MS}", "OK"), ("XADD s IDMP r a * f v", f"{FUTURE_MS}-0"), ("XLEN s", 6),
        (f"XIDMPRECORD s r a {FUTURE_MS}-1", "ERR IID already exists for this producer with a different stream ID"),
        ("XCFGSET s IDMP-DURATION 5", "OK"), ("XADD s IDMP r a * f v", f"{FUTURE_MS}-6"),
        ("XCFGSET s IDMP-DURATION 0", "ERR IDMP-DURATION must be between 1 and 86400 seconds"),
        ("XADD s IDMP p a 9-* f v", "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")],
    "empty_json_arrays": [
        ("EVAL \"cjson.decode_array_with_array_mt(true) return cjson.encode(cjson.decode('[[],{}]'))\" 0", "[[],{}]")],
}
# Redis 8.8 has dumped this stream after "XADD s IDMPAUTO p * a 1 b 2", which made the entry FUTURE_MS-1.
RECORDED = bytes.fromhex(
    "1b0110000003bb2cc3d80000000000000000003131000000130002010001010181660200010201000100018176020401000100010101"
    "0201816102010181620202010801ff0281000003bb2cc3d8000181000003bb2cc3d8000000000200406440640101700110c5b282935f"
    "77a53123e1ff7a302a11f281000003bb2cc3d8000101000e003c5ae0b02edec8e3")


def start_redis():
    return Reference(binary=paths.peer("redis"))


@pytest.fixture(name="server", params=["kiwi", pytest.param("redis", marks=pytest.mark.suite("compatibility"))])
def kiwi_or_redis(request):
    if request.param == "kiwi":
        yield request.getfixturevalue("node")
    else:
        with start_redis() as redis:
            yield redis


def matches(reply, expected):
    if isinstance(expected, list):
        return isinstance(reply, list) and len(reply) == len(expected) and all(map(matches, reply, expected))
    return expected is ... or (reply.decode() if isinstance(reply, bytes) else reply) == expected


def play(server, dialogue):
    with server.client() as client:
        for line, expected in dialogue:
            reply = client.command(*shlex.split(line))
            assert matches(reply, expected), (line, reply)


def describe_stream(server, key="s"):
    """Leaves out the fields that Kiwi shows only if their feature is in use."""
    stream = redis_diff.without_times(server.command("XINFO", "STREAM", key, "FULL", "COUNT", 0))
    unused = () if pairs(stream).get(b"iids-added") else replication.PRODUCER_FIELDS
    return replication.without_fields(stream, b"nacked-count", b"lag", b"entries-read", *unused)


@pytest.mark.parametrize("name", DIALOGUES)
def test_replies(server, name):
    play(server, DIALOGUES[name])


@pytest.mark.parametrize("name", DIALOGUES)
def test_an_older_replica_follows(node, reference, name):
    replication.follow(reference, node)
    play(node, [*DIALOGUES[name], ("SET end 1", "OK")])
    wait_until("the replica has all writes", lambda: reference.command("EXISTS", "end"))
    assert replication.differences(redis_diff.Client(node.port, 2), redis_diff.Client(reference.port, 2)) == []


def test_idmpauto_recognises_a_message_that_redis_has_recorded(server):
    ok(server.command("RESTORE", "s", 0, RECORDED))
    play(server, [("XADD s IDMPAUTO p * b 2 a 1", f"{FUTURE_MS}-1"), ("XLEN s", 2)])


def test_a_stream_keeps_the_limits_of_its_creation(node):
    play(node, [("XADD old 1 f v", "1-0"), ("CONFIG SET stream-idmp-maxsize 1", "OK"), ("XADD new 1 f v", "1-0")])
    for key, length in ("old", 3), ("new", 4):
        ok(node.command("RESTORE", key, 0, node.command("DUMP", key), "REPLACE"))
        for message in "aba":
            node.command("XADD", key, "IDMP", "p", message, "*", "f", "v")
        assert node.command("XLEN", key) == length


def test_lag_stays_within_the_stream_if_the_counters_are_wrong(node):
    """Redis reports -2, 6 and 7."""
    play(node, [*STREAM, ("XTRIM s MAXLEN 3", 2), ("XGROUP SETID s g $ ENTRIESREAD 5", "OK"),
                ("XSETID s 5 ENTRIESADDED 3", "OK"), (LAG, [5, 0]), ("XSETID s 5 ENTRIESADDED 11", "OK"), (LAG, [5, 0]),
                ("XGROUP SETID s g 4 ENTRIESREAD 4", "OK"), (LAG, [4, None])])


def test_the_scans_of_claim_are_bounded(node):
    node.command("EVAL", "for i = 1, 5000 do redis.call('XADD', 's', i, 'f', 'v') end", 1, "s")
    play(node, [("XGROUP CREATE s g 0", "OK"), ("XREADGROUP GROUP g c STREAMS s >", ...),
                ("XREADGROUP GROUP g c CLAIM 1 STREAMS s s > >", "ERR CLAIM cannot read a key twice"),
                ("CONFIG SET storage.apply-work-limit 2000000", "OK")])
    loop = "for i = 1, 100 do redis.call('XREADGROUP', 'GROUP', 'g', 'c', unpack(ARGV)) end return 1"
    assert node.command("EVAL", loop, 1, "s", "STREAMS", "s", ">") == 1
    claim = "EVAL", loop, 1, "s", "COUNT", 1, "CLAIM", 0, "STREAMS", "s", ">"
    assert node.command(*claim) == 1
    # CLAIM skips trimmed entries at once, but steps over those that XDEL has removed.
    assert node.command("XTRIM", "s", "MINID", 2000) == 1999
    assert node.command(*claim) == 1
    assert node.command("XDEL", "s", *range(2001, 5000)) == 2999
    assert "exceeded the limit" in str(node.command(*claim))


def test_claim_takes_entries_in_order_of_delivery(node):
    rng, client = random.Random(1), node.client()
    client.pipeline([*(("XADD", "s", i, "f", "v") for i in range(1, 301)), ("XGROUP", "CREATE", "s", "g", 0)])
    for _ in range(60):
        for _ in range(20):
            ids, consumer = rng.sample(range(1, 301), rng.choice([1, 3, 30])), rng.randrange(30)
            client.command(*rng.choice([
                *[("XCLAIM", "s", "g", consumer, 0, *ids, "TIME", 1000 * rng.randint(1, 9), "FORCE", "JUSTID")] * 6,
                ("XACK", "s", "g", *ids), ("XNACK", "s", "g", "FAIL", "IDS", 1, ids[0], "FORCE"),
                ("XGROUP", "DELCONSUMER", "s", "g", consumer), ("XTRIM", "s", "MINID", rng.randrange(30)),
                ("XREADGROUP", "GROUP", "g", consumer, "COUNT", 3, "STREAMS", "s", 0)]))
        if rng.random() < 0.2:
            ok(client.command("RESTORE", "s", 0, client.command("DUMP", "s"), "REPLACE"))
        present = {entry[0] for entry in client.command("XRANGE", "s", "-", "+")}
        pending = [entry for entry in client.command("XPENDING", "s", "g", "IDLE", 10**9, "-", "+", 300)
                   if entry[0] in present]
        released = {entry[0] for entry in pending if entry[2] == -1}
        idle = [entry[0] for entry in sorted(pending, key=lambda entry: -entry[2]) if entry[2] != -1]
        client.pipeline([("COPY", "s", "copy", "REPLACE"), ("XGROUP", "SETID", "copy", "g", "$")])
        reply = client.command("XREADGROUP", "GROUP", "g", "c", "CLAIM", 10**9, "STREAMS", "copy", ">")
        taken = [entry[0] for entry in reply[0][1]]
        assert set(taken[:len(released)]) == released and taken[len(released):] == idle


@pytest.mark.parametrize("removal", ["XDEL s 1 150 250", "XTRIM s MAXLEN 120", "XTRIM s MAXLEN 0"])
def test_the_copy_of_a_stream_is_complete_and_independent(server, removal):
    play(server, [*STREAM, *((f"XADD s {i} f{i % 2} v", f"{i}-0") for i in range(6, 251)), (removal, ...),
                  ("XADD s IDMP p a * f v", ...), ("COPY s copy", 1)])
    original = describe_stream(server)
    assert describe_stream(server, "copy") == original
    assert server.command("XADD", "copy", "IDMP", "p", "a", "*", "f", "v") == server.command(
        "XREVRANGE", "s", "+", "-", "COUNT", 1)[0][0]
    play(server, [("XACK copy g 2", 1), ("XADD copy * f v", ...), ("XTRIM copy MAXLEN 1", ...), ("XLEN copy", 1)])
    assert describe_stream(server) == original


@pytest.mark.parametrize("line", ["INCREX n BYFLOAT {}", "INCRBYFLOAT n {}", "HINCRBYFLOAT n f {}"])
def test_long_floats_cost_more_work(node, line):
    ok(node.command("CONFIG", "SET", "storage.apply-work-limit", 500000))
    loop = "for i = 1, 100 do redis.call(unpack(ARGV)) end return 1"
    assert node.command("EVAL", loop, 1, "n", *line.format("1").split()) == 1
    assert "exceeded the limit" in str(node.command("EVAL", loop, 1, "n", *line.format("1e4900").split()))


def test_item_events_leave_out_long_keys(node):
    assert events_of(node, "hI", [f"HSET {'k' * 1025} a 1", "HSET h a 1"]) == ["__subkeyspaceitem:h\na hset"]


def test_records_expire(server):
    play(server, [("XADD s 1 f v", "1-0"), ("XCFGSET s IDMP-DURATION 1", "OK"), ("XADD s IDMP gone a * f v", ...)])
    first = server.command("XADD", "s", "IDMP", "p", "a", "*", "f", "v")
    wait_until("the message is new again", lambda: server.command("XADD", "s", "IDMP", "p", "a", "*", "f", 1) != first)
    assert pairs(server.command("XINFO", "STREAM", "s"))[b"pids-tracked"] == 1


@pytest.mark.parametrize("min_idle, wake", [(9999999, "XNACK s g FAIL IDS 1 1"), (300, "PING")])
def test_a_waiting_claim_gets_a_released_or_idle_entry(server, min_idle, wake):
    play(server, [("XADD s 1 f v", ...), ("XGROUP CREATE s g 0", "OK")])
    with server.client() as plain, server.client() as claiming:
        plain.command("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
        plain.send(encode(*"XREADGROUP GROUP g c BLOCK 0 STREAMS s >".split()))
        claiming.send(encode(*f"XREADGROUP GROUP g d BLOCK 0 CLAIM {min_idle} STREAMS s >".split()))
        if wake != "PING":
            wait_until("both wait", lambda: int(info(server, "clients")["blocked_clients"]) == 2)
        server.command(*wake.split())
        assert matches(claiming.read(), claimed((1, 1)))


@pytest.mark.parametrize("deleted", [1, 40])
@pytest.mark.parametrize("live_first", [True, False])
def test_xnack_wakes_a_claim_whatever_deleted_entries_it_releases(server, deleted, live_first):
    ids = list(range(1, deleted + 2))
    play(server, [*((f"XADD s {i} f v", ...) for i in ids), ("XGROUP CREATE s g 0", "OK"),
                  ("XREADGROUP GROUP g c STREAMS s >", ...), ("XTRIM s MAXLEN 1", deleted)])
    with server.client() as claiming:
        claiming.send(encode(*"XREADGROUP GROUP g d BLOCK 0 CLAIM 9999999 STREAMS s >".split()))
        wait_until("it waits", lambda: info(server, "clients")["blocked_clients"] == "1")
        server.command("XNACK", "s", "g", "FAIL", "IDS", len(ids), *(ids[::-1] if live_first else ids))
        assert matches(claiming.read(), claimed((ids[-1], 1)))


def events_of(server, classes, lines):
    ok(server.command("CONFIG", "SET", "notify-keyspace-events", classes))
    with server.client() as listener:
        listener.command("PSUBSCRIBE", "*")
        play(server, [*((line, ...) for line in lines), ("PUBLISH end end", ...)])
        messages = iter(lambda: listener.read()[2:], [b"end", b"end"])
        return [f"{channel.decode().replace('@0__', '')} {text.decode()}" for channel, text in messages]


def test_replacing_a_value_raises_events(server):
    lines = "SET k 1", "SET k 2", "INCR k", "SADD s a", "SUNIONSTORE k s", "RENAME s k", "INCREX n EX 9"
    assert [event.removeprefix("__keyspace:") for event in events_of(server, "Kgoc", lines)] == [
        "k overwritten", "k overwritten", "k type_changed", "s rename_from", "k rename_to", "k overwritten", "n expire"]


def test_subkey_events_name_the_fields(server):
    assert events_of(server, "hSTIV", ["HSET h a 1 bb 2", "HDEL h none", "SET k 1"]) == [
        "__subkeyspace:h hset|1:a,2:bb", "__subkeyevent:hset 1:h|1:a,2:bb", "__subkeyspaceitem:h\na hset",
        "__subkeyspaceitem:h\nbb hset", "__subkeyspaceevent:hset|h 1:a,2:bb"]
    lines = "HINCRBY h a 1", "HEXPIRE h 99 FIELDS 2 a none", "HSETEX h EX 99 FIELDS 1 c 1", "HDEL h none bb"
    assert [event.split()[1] for event in events_of(server, "hS", lines)] == [
        "hincrby|1:a", "hexpire|1:a", "hset|1:c", "hexpire|1:c", "hdel|2:bb"]


@pytest.mark.parametrize("fields", ["a 1", "a 1 stays 1"])
def test_the_class_h_reports_expired_fields(server, fields):
    play(server, [("CONFIG SET notify-keyspace-events KSh", "OK"), (f"HSET h {fields}", ...)])
    with server.client() as listener:
        listener.command("PSUBSCRIBE", "*")
        server.command("HPEXPIRE", "h", 20, "FIELDS", 1, "a")
        assert [listener.read()[3] for _ in range(4)] == [b"hexpire", b"hexpire|1:a", b"hexpired", b"hexpired|1:a"]


def random_command(chance):
    def one(*choices):
        return chance.choice(choices)

    def some(*options):
        return " ".join(chance.sample(options, chance.randrange(len(options) + 1)))

    def number():
        return one(0, 1, -1, 5, -7, MAX, -MAX, "2.5", "x")

    def entry():
        return f"{FUTURE_MS}-{chance.randrange(40)}"

    def key():
        return one("a", "b", "c", "none")
    expiry = one(f"PXAT {FUTURE_MS}", "PERSIST", "EX 0")
    return one(
        f"INCREX n {some(f'BYINT {number()}', f'LBOUND {number()}', f'UBOUND {number()}', 'SATURATE', expiry, 'ENX')}",
        f"INCREX f BYFLOAT {number()} {some(f'LBOUND {number()}', f'UBOUND {number()}', 'SATURATE', expiry)}",
        "PEXPIRETIME n", "DEL n f", f"SETRANGE {one('a', 'b', 'c')} {one(0, 3, 9, 20000)} {chance.random()}",
        f"BITOP {one('DIFF', 'DIFF1', 'ANDOR', 'ONE', 'AND')} d {key()} {some(key(), key(), key())}", "GET d",
        f"XADD s IDMP {one('p', 'q')} {chance.randrange(6)} * f v", f"XADD s IDMPAUTO p * f {chance.randrange(4)}",
        f"XNACK s g {one('SILENT', 'FAIL', 'FATAL')} {some(f'IDS 2 {entry()} {entry()}', 'FORCE', 'RETRYCOUNT 3')}",
        f"XREADGROUP GROUP g {one('c', 'd')} COUNT 2 {some('CLAIM 9999999', 'NOACK')} STREAMS s >",
        f"XACK s g {entry()}", f"XAUTOCLAIM s g c 9999999 0 COUNT 1 {some('JUSTID')}", "XPENDING s g").split()


@pytest.mark.suite("compatibility")
def test_random_commands_and_payloads_agree_with_redis(node, seed):
    chance = random.Random(seed)
    with start_redis() as redis, redis.client() as theirs, node.client() as ours:
        for _ in range(30):
            commands = [line.split() for line in ("FLUSHALL", f"XADD s {FUTURE_MS} f v", "XGROUP CREATE s g 0",
                                                  "XCFGSET s IDMP-MAXSIZE 3", "XADD s IDMP p a * f v")]
            commands += [random_command(chance) for _ in range(300)]
            for command, got, wanted in zip(commands, ours.pipeline(commands), theirs.pipeline(commands)):
                if command[0].startswith("X"):
                    got, wanted = map(redis_diff.without_times, (got, wanted))
                assert got == wanted, command
            for source, target in (ours, theirs), (theirs, ours):
                ok(target.command("RESTORE", "copy", 0, source.command("DUMP", "s")))
                assert describe_stream(target, "copy") == describe_stream(source) == describe_stream(target)
