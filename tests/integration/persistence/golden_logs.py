#!/usr/bin/env python3
"""Writes tests/golden/<version>/logs, with the builds of deps/releases.sh. Run it with PYTHONPATH=tests.

Each log holds writes whose result has changed between releases. Its servers are killed, so a later build must replay
them as their author did. <name>.tar.xz has the data directories, and <name>.json what their author found in them.

Most writes store their result in a field of the hash `seen`, so that a failure names the difference. Every release gets
the same commands, also those that it does not know. Existing files never change: a new difference gets a new log.
"""
import argparse
import contextlib
import json
import socket
import tarfile
import threading

import golden_data
from testing import paths
from testing.command_generator import Generator
from testing.resp import RespError, as_dict, encode, ok
from testing.server import REAL_FAULTS, Server
from testing.shards import SLOTS, Shards
from testing.upgrades import VERSIONS, released
from testing.wait import wait_until

GOLDEN = paths.ROOT / "tests" / "golden"
SETTINGS = ("hash-max-listpack-entries", "zset-max-listpack-entries", "maxmemory-policy", "storage.apply-work-limit")
# The directories remember this address of their peers, at which no other test listens.
SHARD_HOST = "127.0.0.122"
# Stores the reply of a command in the field ARGV[1], or its checksum if it is long. An error counts with its text.
NOTE = """local text = cjson.encode({redis.pcall(unpack(ARGV, 2))})
          redis.call('HSET', 'seen', ARGV[1], #text > 150 and redis.sha1hex(text) or text)"""
# Up to 0.10, WATCH compared hash cells, of which each stripe had 1,024. This changes all cells of the tag's stripe.
FLOOD = """for round = 0, 11 do
             local words = {}
             for i = 1, 2000 do words[i] = ARGV[1] .. (round * 2000 + i) end
             redis.call('MSET', unpack(words))
             redis.call('DEL', unpack(words))
           end"""
FILL = "for i = 1, ARGV[2] do redis.call('SET', ARGV[1] .. i, 1) end"
JSON_PAYLOAD = bytes.fromhex("078145e25238df912c0305035b315d000a0033dbab9bf77eebbb")
PAYLOAD_OF_RDB_15 = bytes.fromhex("0001760f008a8cabbeb7947736")
# The entry of this stream was delivered at FAR_FUTURE_MS.
DELIVERED_IN_THE_FUTURE = bytes.fromhex(
    "150110000000000000000100000000000000001d1d000000ffff01010001010181610200010201000100018162020401ff01010001000000"
    "01010167010001010000000000000001000000000000000000d8c32cbb030000020101635f8c20e6a20100005f8c20e6a2010000010000"
    "00000000000100000000000000000b0011ca6bde8df8a946")
LOGS = {}


def log(function):
    """Registers a generator that takes a function to start a server, and returns the servers to keep."""
    LOGS[function.__name__] = function
    return function


def note(name, *command):
    return "EVAL", NOTE, 0, name, *command


def send(client, *commands):
    """Sends commands one at a time. A release may refuse some of them."""
    return [client.command(*command) for command in commands]


def checkpoint(node):
    ok(node.command("BGREWRITEAOF"))
    wait_until("the checkpoint is done",
               lambda: b"aof_rewrite_in_progress:0" in node.command("INFO", "persistence"))


def await_checksum(node):
    """Waits until the log of an idle leader has a checksum of all writes so far, against which a replay is checked."""
    key = b"{%s}checked" % (node.command("RANDOMKEY") or b"")  # A shard serves the slot of its own key.

    def lone_write():
        before = node.status()["last_index"]
        ok(node.command("EVAL", "redis.call('SET', KEYS[1], 1) redis.call('DEL', KEYS[1])", 1, key))
        return node.status()["last_index"] == before + 1 and before + 1
    last = wait_until("a write is the last entry", lone_write)
    wait_until("the log has a checksum", lambda: node.status()["last_index"] > last)


def observe(node):
    """Returns what clients can see of a node, in a form that every release gives alike."""
    with node.client() as client:
        seen = {"digest": golden_data.digest_of(ok(client.command("DEBUG", "DIGEST"))),
                "keys": ok(client.command("DBSIZE")),
                "users": sorted(name.decode() for name in ok(client.command("ACL", "USERS"))),
                "libraries": sorted(as_dict(each)["library_name"] for each in ok(client.command("FUNCTION", "LIST")))}
        for user in seen["users"]:
            seen[f"{user} may"] = [command for command in ("GET k", "SET k v", "RAFT.TRANSFER_LEADER")
                                   if client.command("ACL", "DRYRUN", user, *command.split()) == "OK"]
        for name in SETTINGS:
            seen[name] = ok(client.command("CONFIG", "GET", name))[1].decode()
        indexes = client.command("FT._LIST")
        seen["indexes"] = [] if isinstance(indexes, RespError) else sorted(name.decode() for name in indexes)
        rules = client.command("EVENTS", "LIST")
        seen["event rules"] = [] if isinstance(rules, RespError) else [as_dict(rule)["stream"] for rule in rules]
        if "cluster-enabled" not in node.args:
            fields = [word.decode(errors="replace") for word in ok(client.command("HGETALL", "seen"))]
            seen["seen"] = dict(sorted(zip(fields[::2], fields[1::2])))
            seen["-0"] = str(client.command("ZMSCORE", "zero", "m128", "m129"))
    return seen


# --- WATCH, MIGRATE and eviction ---

def watched(node, name, *meanwhile, key="{w}key", db=0, then_watch=None):
    """Runs a transaction that watches `key`, after `meanwhile`. Returns once it has committed or aborted.

    The second attempt shares a pipeline with those commands, so the node logs it before it knows their effect.
    """
    for pipelined in (False, True):
        field = f"watch: {name}{', pipelined' * pipelined}"
        transaction = [("MULTI",), ("SELECT", 0), ("HSET", "seen", field, "committed"), ("EXEC",)]
        with node.client() as client:
            send(client, ("HSET", "seen", field, "aborted"), ("SELECT", db), ("SET", "{w}key", 1), ("WATCH", key))
            commands = [*meanwhile, *([("WATCH", then_watch)] if then_watch else []), *transaction]
            client.pipeline(commands) if pipelined else send(client, *commands)


@log
def watches(start):
    node = start()
    with node.client() as first, node.client() as second:
        # Only the checkpoint knows what happened between these WATCH commands and their transactions.
        send(first, ("HSET", "seen", "watch: changed before the checkpoint", "aborted"), ("WATCH", "{a}changed"))
        send(second, ("HSET", "seen", "watch: unchanged before the checkpoint", "aborted"), ("WATCH", "{b}same"))
        ok(node.command("SET", "{a}changed", 1))
        checkpoint(node)
        for client, name in ((first, "changed"), (second, "unchanged")):
            send(client, ("MULTI",), ("HSET", "seen", f"watch: {name} before the checkpoint", "committed"), ("EXEC",))
    watched(node, "unchanged")
    watched(node, "changed", ("INCR", "{w}key"))
    watched(node, "created and deleted", ("SET", "{w}new", 1), ("DEL", "{w}new"), key="{w}new")
    watched(node, "created and flushed", ("SET", "{w}new", 1), ("FLUSHDB",), key="{w}new", db=1)
    watched(node, "expired", ("PEXPIREAT", "{w}key", 1))
    watched(node, "changed before its own WATCH", ("INCR", "{w}second"), then_watch="{w}second")
    watched(node, "changed before another WATCH", ("INCR", "{w}key"), then_watch="{w}second")
    watched(node, "same cell", ("EVAL", FLOOD, 0, "{w}"))
    watched(node, "same cell, missing key", ("EVAL", FLOOD, 0, "{w}"), key="{w}missing")
    watched(node, "many changes elsewhere", *[("EVAL", FLOOD, 0, "{elsewhere}")] * 3)
    for size, count in (("small", 3), ("large", 4200)):
        fill = [("SELECT", 2), ("EVAL", FILL, 0, "{elsewhere}", count)]
        for key in ("{w}key", "{w}missing"):
            watched(node, f"{size} flush, {key}", ("EVAL", FILL, 0, "{elsewhere}", count), ("FLUSHDB",), key=key, db=1)
            watched(node, f"{size} swap, {key}", *fill, ("SWAPDB", 1, 2), key=key, db=1)
            for db in (1, 2):
                ok(node.command("FLUSHDB", db=db))
    return [node]


def migrate_beside(node, key, *meanwhile):
    """Moves a key to a mock of a server, which runs `meanwhile` before it acknowledges the first RESTORE."""
    with socket.create_server(("127.0.0.1", 0)) as listener, node.client() as client, node.client() as other:
        ok(client.command("SET", key, "value"))
        client.send(encode("MIGRATE", *listener.getsockname(), key, 0, 60_000))
        with listener.accept()[0] as target:
            while request := target.recv(1 << 16):
                if b"RESTORE" in request:
                    send(other, *meanwhile, ("HINCRBY", "seen", f"migrate: attempts for {key}", 1),
                         note(f"migrate: {key} at the last attempt", "GET", key))
                    meanwhile = ()
                target.sendall(b"+OK\r\n")
        ok(client.read())


@log
def removals(start):
    """MIGRATE and eviction delete a key unless it has changed since they chose it."""
    node = start(REAL_FAULTS)
    migrate_beside(node, "{m}unchanged")
    migrate_beside(node, "{m}changed", ("SET", "{m}changed", "other"))
    migrate_beside(node, "{m}same-cell", ("EVAL", FLOOD, 0, "{m}"))

    ok(node.command("EVAL", """for i = 1, 300 do
                                 redis.call('SETRANGE', '{e}victim' .. i, 20000, 'x')
                                 redis.call('PEXPIREAT', '{e}victim' .. i, ARGV[1])
                               end""", 0, golden_data.FAR_FUTURE_MS))
    # The slow disk keeps a flood between the choice of the victims and their removal.
    ok(node.command("FAULT.INJECT", "slow-disk", 100))
    flood = ("EVAL", f"#!lua flags=allow-oom\n{FLOOD}\nredis.call('RPUSH', 'sizes', redis.call('DBSIZE'))", 0, "{e}")
    floods = [threading.Thread(target=lambda: [node.command(*flood) for _ in range(3)]) for _ in range(2)]
    for thread in floods:
        thread.start()
    ok(node.command("CONFIG", "SET", "maxmemory-policy", "volatile-random", "maxmemory", "5mb"))
    for thread in floods:
        thread.join()
    wait_until("keys are evicted", lambda: node.command("DBSIZE") < 280)
    ok(node.command("CONFIG", "SET", "maxmemory", 0))
    return [node]


# --- budgets ---

NESTED = "local t = {} for i = 1, 100 do t = {t} end"
LOCALS = "local " + ",".join(f"v{i}" for i in range(180))
STREAM = """redis.call('DEL', KEYS[1])
            for i = 1, 60 do redis.call('XADD', KEYS[1], i, 'field', string.rep('v', 100)) end
            for i = 1, 40 do redis.call('XGROUP', 'CREATE', KEYS[1], 'g' .. i, 0) end
            redis.call('XREADGROUP', 'GROUP', 'g1', 'c', 'COUNT', 50, 'STREAMS', KEYS[1], '>')"""
# The set-up and the body of a loop, for each price that has changed.
LOOPS = {
    "plain instructions": ("", "for i = 1, 500 do end"),
    "wide instructions": ("", f"for i = 1, 20 do {LOCALS} end"),
    "names in errors": ("", f"pcall(function() {LOCALS} v179() end)"),
    "error levels": ("local function f(n) if n == 0 then error('x', 60) end f(n - 1) end", "pcall(f, 60)"),
    "errors in handlers": ("", "xpcall(error, error)"),
    "garbage": ("", "for i = 1, 50 do local t = {i, {}} end"),
    "rehashes": ("", "local t = {} for i = 1, 200 do t[i + 0.5] = i end"),
    "growing arrays": ("", "local t = {} for i = 1, 500 do t[i] = i end"),
    "collisions": ("local t = {} for i = 1, 60 do t[i * 2 ^ 40] = i end",
                   "for i = 1, 60 do local v = t[i * 2 ^ 40] end"),
    "similar strings": ("local p = string.rep('a', 200)", "for i = 100, 140 do local s = p .. i .. p end"),
    "lengths": ("local t = {} for i = 1, 600 do t[i] = i end", "for i = 1, 100 do local n = #t end"),
    "lengths of hashes": ("local t = {a = 1, b = 1, c = 1, d = 1, e = 1} for i = 1, 3 do t[i] = i end",
                          "for i = 1, 100 do local n = #t end"),
    "long numbers": ("", "string.format('%99.50f', 1e100)"),
    "parsed numbers": ("", "for i = 1, 20 do local n = '1e300' + 0 end"),
    "nested JSON": (NESTED, "cjson.decode(cjson.encode(t))"),
    "nested MessagePack": ("local packed = string.rep('\\145', 100) .. '\\1'",
                           "cmsgpack.pack(cmsgpack.unpack(packed))"),
    "SPOP": ("", "redis.call('SADD', 'popped', 1, 2, 3, 4, 5) redis.call('SPOP', 'popped', 3)"),
    "BITFIELD": ("local key = string.rep('k', 4000)",
                 "redis.call('BITFIELD', key, 'SET', 'u8', 0, 1, 'SET', 'u8', 8, 1, 'SET', 'u8', 16, 1)"),
    "XTRIM": ("", "redis.call('XTRIM', 'x', 'MAXLEN', 1, 'ACKED')"),
    "XDEL": ("", "redis.call('XDEL', 'x', '100-1', '100-2', '100-3', '100-4')"),
    "XCLAIM": ("", "redis.call('XCLAIM', 'x', 'g1', 'c', 0, 1, 1, 1, 1, 1, 1)"),
    "XREADGROUP CLAIM": ("",
                         "redis.call('XREADGROUP', 'GROUP', 'g1', 'c', 'COUNT', 2, 'CLAIM', 0, 'STREAMS', 'x', '>')"),
    "XREADGROUP of two streams": ("local name = string.rep('c', 2000)",
                                  "redis.call('XREADGROUP', 'GROUP', 'g2', name, 'STREAMS', 'x', 'y', 0, 0)"),
}
GROWING_LOOPS = {
    "strings": ("", "redis.call('SET', 'grown' .. n, string.rep('x', 500))"),
    "appends": ("", "redis.call('APPEND', 'appended', string.rep('x', 500))"),
    "consumers": ("", "redis.call('XREADGROUP', 'GROUP', 'g3', 'consumer' .. n, 'STREAMS', 'x', 0)"),
    "copies": ("", "redis.call('COPY', 'x', 'copy', 'DB', 1, 'REPLACE')"),
    "fields": ("", "redis.call('HSET', 'fields', n, string.rep('x', 70))"),
    "ranges": ("", "redis.call('SETRANGE', 'range' .. n, 300, 'x')"),
    "increments": ("redis.call('JSON.SET', 'number', '$', '1')", "redis.call('JSON.NUMINCRBY', 'number', '$', 1)"),
    "indexes": ("", "redis.call('FT.CREATE', 'i', 'PREFIX', 1, 'i', 'SCHEMA', 'a', 'TAG') "
                    "redis.call('FT.DROPINDEX', 'i')"),
}


def until_stopped(name, setup, body):
    """Returns a script that counts in `seen` how often its budget lets it run `body`."""
    return "EVAL", f"{setup} for n = 1, 3000 do redis.call('HSET', 'seen', ARGV[1], n) {body} end", 0, name


@log
def budgets(start):
    node = start()
    with node.client() as client:
        for key in "xy":
            ok(client.command("EVAL", STREAM, 1, key))
        # The budget of a library is fixed, and this one fits only without the price of its wide instruction.
        client.command("FUNCTION", "LOAD", f"#!lua name=wide\nfor i = 1, 14e6 do end {LOCALS} "
                                           "redis.register_function('wide', function() redis.call('INCR', 'wide') end)")
        client.command("FCALL", "wide", 0)
        ok(client.command("CONFIG", "SET", "storage.apply-work-limit", 300_000))
        for name, loop in LOOPS.items():
            client.command(*until_stopped(f"work: {name}", *loop))
        # Each call pays for the start of its script, which leaves less for the last one.
        calls = [("EVAL", f"{LOCALS} {'v1 = v2 ' * 100} return redis.call('INCR', 'calls{i % 2}')", 0)
                 for i in range(10)]
        send(client, ("MULTI",), *calls, until_stopped("work: after other scripts", "", ""), ("EXEC",))
        # After three runaways, the rest of an entry is refused.
        client.pipeline([until_stopped(f"runaway {i}", "", "") for i in range(6)])
        send(client, ("SETRANGE", "long", 1 << 20, "x"), ("RPUSH", "suffixes", *"g" * 10))
        costly = "SORT", "suffixes", "BY", "nosort", "GET", "lon*", "STORE", "sorted"
        client.pipeline([*[costly] * 4, until_stopped("runaway after commands", "", "")])

        ok(client.command("CONFIG", "SET", "storage.apply-work-limit", 10 ** 9, "storage.apply-growth-limit", "64kb"))
        for name, loop in GROWING_LOOPS.items():
            client.command(*until_stopped(f"growth: {name}", *loop))
        client.command("EVAL", """redis.call('HSET', 'seen', 'heap', 'too small')
                                  local t = {} for i = 1, 20 do t[i] = string.rep(i % 10, 2 ^ 20 + i) end
                                  redis.call('HSET', 'seen', 'heap', 'large enough')""", 0)
        ok(client.command("CONFIG", "SET", "storage.apply-growth-limit", 0))
    return [node]


# --- results of commands ---

def stream_results():
    yield from (("XADD", "stream", i, "field", i) for i in range(1, 11))
    yield "XGROUP", "CREATE", "stream", "ahead", 3, "ENTRIESREAD", 1000
    yield "XGROUP", "CREATE", "stream", "behind", 0, "ENTRIESREAD", 0
    yield "XGROUP", "CREATE", "stream", "moved", 0
    yield "XGROUP", "SETID", "stream", "moved", 5, "ENTRIESREAD", 99
    yield note("stream: entries read", "XINFO", "GROUPS", "stream")
    yield from (("XADD", "trimmed", i, "field", i) for i in range(1, 11))
    yield "XGROUP", "CREATE", "trimmed", "group", 9, "ENTRIESREAD", 1
    yield "XTRIM", "trimmed", "MAXLEN", 3
    yield note("stream: lag", "XINFO", "GROUPS", "trimmed")
    yield "XDEL", "stream", 10
    yield note("stream: XREAD +", "XREAD", "STREAMS", "stream", "+")
    yield "XREADGROUP", "GROUP", "behind", "anna", "COUNT", 2, "STREAMS", "stream", ">"
    yield "RESTORE", "future", 0, DELIVERED_IN_THE_FUTURE
    yield note("stream: XCLAIM", "XCLAIM", "future", "g", "berta", 0, 1, "JUSTID")
    yield "RESTORE", "future", 0, DELIVERED_IN_THE_FUTURE, "REPLACE"
    yield note("stream: XAUTOCLAIM", "XAUTOCLAIM", "future", "g", "berta", 0, 0, "JUSTID")


def collection_results():
    yield "ZADD", "zero", *(word for i in range(128) for word in (i + 1, f"m{i}"))
    yield "ZADD", "zero", "-0", "m128"  # It converts the set to a tree.
    yield "ZADD", "zero", "-0", "m129"
    yield note("score -0", "ZMSCORE", "zero", "m128", "m129")
    yield "EVAL", """for i = 1, 700 do
                       redis.call('HSET', 'hash', 'f' .. i, i)
                       redis.call('SADD', 'set', 'm' .. i)
                       redis.call('ZADD', 'zset', i % 7, 'm' .. i)
                     end
                     for i = 1, 300 do redis.call('SADD', 'integers', i) end""", 0
    for command, key in (("HSCAN", "hash"), ("SSCAN", "set"), ("ZSCAN", "zset"), ("SSCAN", "integers")):
        for cursor, count in ((0, 5), (0, 1000), (100, 5)):
            yield note(f"scan: {key} from {cursor}, count {count}", command, key, cursor, "COUNT", count)
    yield "EVAL", "redis.call('HDEL', 'hash', unpack(redis.call('HSCAN', 'hash', 0, 'COUNT', 9, 'NOVALUES')[2]))", 0
    yield "EVAL", FILL, 0, "{s}", 200
    for cursor, *options in ((0, "COUNT", 5), (0, "COUNT", 150), (12345, "COUNT", 5), (0, "TYPE", "ReJSON-RL")):
        yield note(f"scan: keys from {cursor}, {options[0]} {options[1]}", "SCAN", cursor, *options)
    yield from (("SPOP", "set"), ("SPOP", "set", 20), ("SPOP", "integers", 20), note("SPOP", "SPOP", "set", 3))
    yield from (note(name, name, *words) for name, *words in (
        ("SRANDMEMBER", "set", 3), ("HRANDFIELD", "hash", 3), ("ZRANDMEMBER", "zset", 3), ("RANDOMKEY",),
        ("SINTERCARD", 2, "set", "set", "LIMIT", 200), ("ZINTER", 2, "set", "zset"), ("KEYS", "{s}1?"),
        ("RESTORE", "newer", 0, PAYLOAD_OF_RDB_15), ("INFO", "server"),
        ("IMPORT", "STATUS"), ("EVENTS", "LIST"), ("MEMORY", "USAGE", "missing", "SAMPLES", 0)))


def lua_results():
    for expression in ("redis.REDIS_VERSION, redis.REDIS_VERSION_NUM",
                       r"string.find('a\0b', '\0[b]')", r"string.match('a\0b', 'a\0c')",
                       r"string.gmatch('a\0b', 'a\0c')()", r"string.gsub('a\0b', 'a\0b', 'x')",
                       "string.gsub('aaa', 'a', 'b', 2 ^ 32 + 1)", "bit.tobit(2 ^ 53 + 2)", "bit.tobit(1 / 0)",
                       "load(function() error('x', 0) end)", "string.dump(type)", r"redis.error_reply('a\0b').err"):
        result = f"cjson.encode({{pcall(function() return {expression} end)}})"
        yield "EVAL", f"redis.call('HSET', 'seen', ARGV[1], {result})", 0, f"lua: {expression}"
    yield "ONCE", "status", 3600, "EVAL", r"redis.call('INCR', 'once') return {ok = 'a\0b'}", 0
    yield note("lua: receipt of a status", "GET", "status")


def json_results():
    yield note("json: in a script", "JSON.SET", "scripted", "$", "[1]")
    yield from (("JSON.SET", key, "$", '{"1":1,"a":["x","y"]}') for key in ("first", "second"))
    yield "JSON.MSET", "first", "$.b", 2, "second", "$.missing.child", 3
    yield note("json: MSET without a parent", "JSON.GET", "first")
    yield "JSON.SET", "wide", "$", "123456789012345678901234567890"
    yield note("json: wide integer", "EXISTS", "wide")
    yield "JSON.SET", "second", "$.1", 5
    yield note("json: name of digits", "JSON.GET", "second")
    yield note("json: FORMAT", "JSON.GET", "first", "FORMAT", "STRING", "$.a")
    yield note("json: =~", "JSON.GET", "first", '$.a[?@ =~ "x"]')
    yield note("json: match", "JSON.GET", "first", '$.a[?match(@, "x")]')
    yield note("json: RESTORE", "RESTORE", "restored", 0, JSON_PAYLOAD)


def event_results():
    for stream in ("unread", "replaced", "blocked"):
        yield "EVENTS", "ADD", stream, "PREFIX", "event:", "ON", "set", "MAXLEN", 5
    yield "SET", "event:0", 0
    yield from (("XGROUP", "CREATE", stream, "group", 0) for stream in ("unread", "replaced"))
    yield "SET", "blocked", "no stream"
    yield from (("SET", f"event:{i}", i) for i in range(1, 12))
    yield "EVAL", FILL, 0, "event:", 150
    yield note("events: unread", "XLEN", "unread")
    yield from (("COPY", "unread", "replaced", "REPLACE"), ("SET", "event:0", 1))
    yield "CONFIG", "SET", "maxmemory", "100mb"
    yield "EVENTS", "ADD", "huge", "PREFIX", "huge:", "ON", "set", "MAXLEN", 10 ** 6
    yield "CONFIG", "SET", "maxmemory", 0


def index_results():
    for name in ("kept", "dropped", "emptied"):
        yield "FT.CREATE", name, "PREFIX", 1, f"{name}:", "SCHEMA", "tag", "TAG"
        yield "HSET", f"{name}:1", "tag", "a"
    yield from (("FT.ALIASADD", "alias", "kept"), ("FT.DROPINDEX", "dropped"), ("FT.DROPINDEX", "emptied", "DD"))
    yield note("index: in a script", "FT.CREATE", "scripted", "SCHEMA", "tag", "TAG")
    yield "CONFIG", "SET", "maxmemory", 1
    for name, *words in (("JSON.NUMINCRBY", "first", "$['1']", 1), ("FT.ALIASADD", "late", "kept")):
        yield "EVAL", "redis.call(unpack(ARGV))", 0, name, *words
    yield "CONFIG", "SET", "maxmemory", 0
    yield note("json: incremented without memory", "JSON.GET", "first")


def user_results():
    everything = ("on", "nopass", "~*", "&*", "+@all")
    yield "ACL", "SETUSER", "reader", "on", ">secret", "~k", "+@read"
    yield "ACL", "SETUSER", "no-admin", *everything, "-@admin", "-@dangerous"
    yield "ACL", "SETUSER", "aliases", *everything, "-raft.snapshot", "-raft.void"
    yield "ACL", "SETUSER", "backups", *everything, "-raft.backup", "-hotkeys"
    yield "ACL", "SETUSER", "batch", *everything, "priority=low"
    yield from (("ACL", "SETUSER", "deleted", *everything), ("ACL", "DELUSER", "deleted"))
    yield "AUTH", "no-admin", ""
    yield note("user: FLUSHDB", "FLUSHDB")
    for name, *words in (("FT._LIST",), ("FT.DROPINDEX", "scripted"), ("FT.ALIASDEL", "alias")):
        yield note(f"user: {name}", name, *words)
    # The record of a write names its user by a digest of the rules.
    for user in ("aliases", "backups"):
        yield from (("AUTH", "default", ""), ("ACL", "SETUSER", user, "-flushall"), ("AUTH", user, ""))
        yield from (("HSET", "seen", f"user: {user} writes", 1), note(f"user: {user} runs a script", "PING"))
    yield "AUTH", "default", ""


def publications():
    direct = "PUBLISH", "news", "direct"
    yield from (direct, note("publish: named", "PUBLISH", "news", "scripted"))
    yield from (direct, ("ONCE", "published once", 3600, *note("publish: once", "PUBLISH", "news", "scripted")))
    yield from (direct, ("MULTI",), ("PUBLISH", "news", "logged"), ("SPUBLISH", "news", "logged"),
                note("publish: in a transaction", "PUBLISH", "news", "scripted"), ("EXEC",))
    yield note("publish: nobody", "PUBLISH", "silence", "scripted")
    yield "EVAL", "redis.call('HSET', 'seen', 'publish: computed', redis.call('PUBLISH', 'sil' .. 'ence', ''))", 0


def folded_commands(seed, count):
    """Yields random commands, whose replies reach the key `replies`, and then deletes their keys."""
    generator = Generator(seed)
    for command in (generator.command() for _ in range(count)):
        if command[0].lower() not in (b"flushall", b"swapdb", b"move", b"copy"):
            yield "EVAL", golden_data.FOLD, 0, *command
    yield "EVAL", golden_data.FOLD, 0, "FLUSHDB"


@log
def commands(start):
    node = start()
    with node.client() as client, node.client() as subscriber, node.client() as waiter:
        send(client, *stream_results(), *collection_results(), *lua_results(), *json_results(), *event_results(),
             *index_results(), *user_results())
        cursor = ok(client.command("SCAN", 0, "COUNT", 100))[0]
        client.command(*note("scan: keys from a client's cursor", "SCAN", cursor, "COUNT", 5))
        send(subscriber, ("SUBSCRIBE", "news"), ("SSUBSCRIBE", "news"))
        send(client, *publications())
        waiter.send(encode("BLMOVE", "queue", "taken", "LEFT", "LEFT", 0))
        wait_until("the client waits", lambda: b"blocked_clients:1" in client.command("INFO", "clients"))
        send(client, ("RPUSH", "queue", "a", "b"), *[("ONCE", "receipt", 3600, "INCR", "once")] * 2,
             ("FUNCTION", "LOAD", golden_data.LIBRARY), ("FCALL", "length", 1, "queue"),
             ("MSET", "upload:1", "1" * 1_500_000, "upload:2", "2" * 1_500_000), *folded_commands(0, 300),
             note("replies of random commands", "GET", "replies"), ("DEL", "receipt", "status", "published once"))
    return [node]


@log
def stored_replies(start):
    """A function counts in the state of its library, and a script stores the DUMP of a stream."""
    node = start()
    library = """#!lua name=counting
                 local calls = 0
                 redis.register_function('count', function()
                   calls = calls + 1
                   return redis.call('HINCRBY', 'seen', 'function: counted', calls)
                 end)"""
    send(node, ("FUNCTION", "LOAD", library), ("FCALL", "count", 0), ("FCALL", "count", 0),
         *(("XADD", "stream", i, "field", i) for i in range(1, 4)),
         ("EVAL", "redis.call('HSET', 'seen', 'stream: DUMP', redis.sha1hex(redis.call('DUMP', 'stream')))", 0))
    return [node]


@log
def settings(start):
    """The log remembers the configured settings, so that a restart does not undo a later CONFIG SET."""
    name = SETTINGS[0]
    node = start({name: 60})
    ok(node.command("HSET", "seen", "saved", 1))
    ok(node.command("SAVE"))  # Its file is older than the data, and must not replace them.
    node.kill()
    node.args[name] = 70
    node.start()
    wait_until("the new setting is in force", lambda: node.command("CONFIG", "GET", name)[1] == b"70")
    ok(node.command("HSET", "seen", "restarted", 1))
    ok(node.command("CONFIG", "SET", name, 80, "zset-max-listpack-entries", 7))
    return [node]


@log
def poison(start, args=None, first=("PING",)):
    """A record has crashed the server, which has skipped it and then written a checkpoint."""
    node = start(REAL_FAULTS | {"fault.poison": "yes"} | (args or {}))
    ok(node.command(*first))
    ok(node.command("HSET", "seen", "before the poison", 1))
    with contextlib.suppress(OSError):
        node.command("HSET", "seen", "poison:segfault", 1)
    wait_until("the record is skipped", lambda: node.check_alive() and node.status().get("bans") and
               node.ask("HSET", "seen", "after the poison", 1) in (0, 1))
    return [node]


@log
def unsaved_poison(start):
    """The checkpoint is too slow, so the log still has the poison record, and the entry that says to skip it."""
    fill = "for i = 1, 300 do redis.call('SETRANGE', i, 20000, 'x') end"
    node, = poison(start, {"storage.checkpoint-bytes-per-second": 1000}, ("EVAL", fill, 0))
    assert node.status()["first_index"] == 1 and node.status()["checkpoint_running"] == "yes"
    return [node]


@log
def shards(start):
    """Slots move to a second shard and partly back, while clients write to them."""
    group = start(sharded=True)
    with group.leader(0).client() as client:
        send(client, ("ACL", "SETUSER", "reader", "on", ">secret", "~k", "+@read"),
             ("FUNCTION", "LOAD", golden_data.LIBRARY), ("CONFIG", "SET", SETTINGS[0], 99),
             ("FT.CREATE", "index", "PREFIX", 1, "hash", "SCHEMA", "field", "TAG"))
        for i in range(20):
            send(client, ("SET", f"string{i}", i), ("HSET", f"hash{i}", "field", i), ("ZADD", f"zset{i}", i, "a"),
                 ("XADD", f"stream{i}", 1, "a", i), ("JSON.SET", f"json{i}", "$", "[1]"),
                 ("SADD", f"set{i}", *range(30)))
    stop = threading.Event()

    def write():
        while not stop.wait(0.02):
            for command in (("INCR", "counter"), ("SPOP", "set3", 2), ("SADD", "set3", 1, 2)):
                group.command(*command)
    writer = threading.Thread(target=write)
    writer.start()
    try:
        group.migrate(0, 1, SLOTS // 4, SLOTS - 1)
        group.migrate(1, 0, SLOTS // 4, SLOTS // 2)
    finally:
        stop.set()
        writer.join()
    wait_until("the sources have deleted the moved keys", lambda: sum(
        node.command("DBSIZE") for node in group.servers) == sum(
        len(node.command("KEYS", "*")) for node in group.servers))
    return group.servers


def write_log(version, name, target):
    def start(args=None, sharded=False):
        args = {"raft.snapshot-bytes" if version == "0.9" else "raft.checkpoint-bytes": "8mb", **(args or {})}
        if sharded:
            return stack.enter_context(Shards(balanced=False, args=args, hosts=[SHARD_HOST], binary=released(version)))
        return stack.enter_context(Server(args, binary=released(version)))

    def anonymous(member):
        # Text logs and locks are not part of the format.
        member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
        return None if member.name.endswith(("kiwi.lock", ".log")) else member

    with contextlib.ExitStack() as stack:
        nodes = LOGS[name](start)
        for node in nodes:
            await_checksum(node)
        digests = [node.command("DEBUG", "DIGEST") for node in nodes]
        for node in nodes:
            node.kill()
        target.parent.mkdir(parents=True, exist_ok=True)
        with tarfile.open(target.with_suffix(".tar.xz"), "w:xz") as archive:
            for number, node in enumerate(nodes):
                archive.add(node.folder, str(number), filter=anonymous)
                node.start(wait=False)  # The record is that of a restart, at which 0.9 forgets CONFIG SET.
        expected = []
        for node, digest in zip(nodes, digests):
            node.wait_ready()
            assert node.command("DEBUG", "DIGEST") == digest, "the release cannot replay its own log"
            args = {key: value for key, value in node.args.items() if key in (*SETTINGS, "cluster-enabled")}
            expected.append({"args": args, "seen": observe(node)})
    target.write_text(json.dumps(expected, indent=1) + "\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("versions", nargs="+", choices=VERSIONS)
    for version in parser.parse_args().versions:
        for name in LOGS:
            target = GOLDEN / f"{version}.0" / "logs" / f"{name}.json"
            if not target.exists():
                print(target)
                write_log(version, name, target)


if __name__ == "__main__":
    main()
