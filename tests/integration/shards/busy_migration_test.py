"""Migrates keys that are large, or written or expiring meanwhile."""
import itertools
import json
import re
import socket
import threading
import time

import pytest

from persistence.random_state import StateBuilder
from testing import command_generator as names
from testing.cluster import STEADY
from testing.paths import is_sanitized
from testing.resp import RespError, encode, error_of, info, ok, unanswered
from testing.shards import ENDED, await_migration, key_slot, migrate_command, migrations
from testing.suites import by_depth
from testing.upgrades import HOLD, LEVEL, finalize_upgrade, next_build, unpin
from testing.wait import join_all, wait_until

SLOT = key_slot("{t}")
KINDS = ("list", "zset", "hash", "stream", "set", "string", "json")


def figure(server, name):
    with server.client() as client:
        return int(info(client)[name])


def begin_paused(source, target, phase="copying"):
    wait_until("earlier migrations have ended", lambda: all(entry["state"] in ENDED for entry in migrations(source)))
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", phase))
    sent = figure(source, "raft_shard_migration_keys")
    ok(source.command(*migrate_command(target, SLOT, SLOT)))
    wait_until("the copy has begun", lambda: figure(source, "raft_shard_migration_keys") > sent)


def resume(source, outcome="success"):
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    return await_migration(source, outcome)["message"]


def run_all(server, commands):
    with server.client() as client:
        commands = iter(commands)
        while batch := list(itertools.islice(commands, 200)):
            assert not [reply for reply in client.pipeline(batch) if isinstance(reply, RespError)]


def await_time(server, delay_ms):
    def now_ms():
        seconds, microseconds = map(int, server.command("TIME"))
        return seconds * 1000 + microseconds // 1000
    end_ms = now_ms() + delay_ms
    wait_until("the time has passed", lambda: now_ms() > end_ms)


# --- large keys under load ---

FILL = """
    local kind, pad = ARGV[1], string.rep('x', 180)
    if kind == 'json' then
        local texts = {}
        for i = tonumber(ARGV[2]), tonumber(ARGV[3]) do texts[#texts + 1] = '"' .. i .. pad .. '"' end
        redis.call('JSON.SET', KEYS[1], '$', '{"count":0,"texts":[],"log":""}', 'NX')
        redis.call('JSON.ARRAPPEND', KEYS[1], '$.texts', unpack(texts))
        return
    end
    for i = tonumber(ARGV[2]), tonumber(ARGV[3]) do
        local text = i .. pad
        if kind == 'list' then redis.call('RPUSH', KEYS[1], text)
        elseif kind == 'zset' then redis.call('ZADD', KEYS[1], i * 7919 % 100003, text)
        elseif kind == 'hash' then redis.call('HSET', KEYS[1], i, text)
        elseif kind == 'stream' then redis.call('XADD', KEYS[1], '1-' .. i, 'f', text)
        elseif kind == 'set' then redis.call('SADD', KEYS[1], text)
        else redis.call('APPEND', KEYS[1], text) end
    end"""


def fill(server, kind, key, size):
    """Adds elements until the key takes `size` bytes, and returns their number."""
    count = 0
    with server.client() as client:
        while (client.command("MEMORY", "USAGE", key) or 0) < size:
            assert client.command("EVAL", FILL, 1, key, kind, count + 1, count + 5000) is None
            count += 5000
    return count


def write(kind, key, number, count):
    """Returns a write that would show if it were lost or repeated. Every other one changes an old element."""
    old, text = number * 7919 % count + 1, f"{number:0100}"
    member = f"{old}{'x' * 180}"
    return {"list": [("RPUSH", key, text), ("LPOP", key)],
            "zset": [("ZINCRBY", key, 1, text), ("ZINCRBY", key, 0.5, member)],
            "hash": [("HINCRBY", key, text, 1), ("HSET", key, old, text)],
            "stream": [("XADD", key, f"2-{number}", "f", text), ("XDEL", key, f"1-{old}")],
            "set": [("SADD", key, text), ("SREM", key, member)],
            # A sanitizer's realloc copies the whole document each time that it grows.
            "json": [("JSON.NUMINCRBY", key, "$.count", 2) if is_sanitized() and number % 500
                     else ("JSON.STRAPPEND", key, "$.log", f'"{number}"'),
                     ("JSON.NUMINCRBY", key, "$.count", 1)],
            "string": [("APPEND", key, text), ("SETRANGE", key, old * 100, text)]}[kind][number % 2]


def migrate_under_load(shards, kind, size):
    """Moves a key to the other shard under up to 5,000 writes a second, and compares it with one that stayed."""
    key, twin = "{t}key", "{t}twin"
    source, target = shards.leader(shards.owner(key)), shards.leader(1 - shards.owner(key))
    count = fill(source, kind, key, size)
    stop, written, longest_s = threading.Event(), 0, 0.0

    def load():
        nonlocal written, longest_s
        client, began = source.client(), time.monotonic()
        while not stop.is_set():
            due = int((time.monotonic() - began) * 5000) - written
            batch = [write(kind, key, written + i, count) for i in range(min(max(due, 1), 500))]
            sent = time.monotonic()
            while batch:
                replies = client.pipeline(batch)
                done = list(itertools.takewhile(lambda reply: not isinstance(reply, RespError), replies))
                assert all(str(reply).startswith("MOVED") for reply in replies[len(done):]), replies
                written, batch = written + len(done), batch[len(done):]
                client = target.client() if batch else client
            waited_s = time.monotonic() - sent
            longest_s = max(longest_s, waited_s)
            # No target could catch up with a source that the load saturates, as it would under a sanitizer.
            stop.wait(0.002 + (3 * waited_s if is_sanitized() else 0))

    writer = threading.Thread(target=load)
    writer.start()
    try:
        wait_until("the load runs", lambda: written)
        sent_before, written_before, began = figure(source, "raft_shard_migration_bytes"), written, time.monotonic()
        ok(shards.admin(*migrate_command(target, SLOT, SLOT), index=shards.owner(key)))
        wait_until("the migration has ended", lambda: migrations(source)[0]["state"] in ENDED, 600, 0.05)
        took_s, written_meanwhile = time.monotonic() - began, written - written_before
        await_migration(source, "success")
        wait_until("the load continues", lambda: written > written_before + written_meanwhile + 10)
    finally:
        stop.set()
        join_all([writer])
    sent = figure(source, "raft_shard_migration_bytes") - sent_before
    print(f"{kind}: {sent >> 20} MB sent in {took_s:.1f} s under {written_meanwhile / took_s:.0f} writes/s; the slot "
          f"waited {figure(source, 'raft_shard_migration_wait_us') // 1000} ms, a client {longest_s * 1000:.0f} ms")
    assert sent < 1.2 * size + (1 << 20) + 400 * written, "the key was sent once"

    for first in range(1, count, 5000):
        assert target.command("EVAL", FILL, 1, twin, kind, first, first + 4999) is None
    run_all(target, (write(kind, twin, number, count) for number in range(written)))
    assert len(set(target.command("DEBUG", "DIGEST-VALUE", key, twin))) == 1
    assert target.command("DEL", key, twin) == 2
    shards.await_agreement()


def test_large_keys_migrate_under_load(start_shards):
    shards = start_shards(balanced=False)
    for kind in KINDS:
        migrate_under_load(shards, kind, 6 << 20)


@pytest.mark.suite("slow", full=True)
@pytest.mark.exclusive
@pytest.mark.parametrize("kind", KINDS[:4])
def test_a_gigabyte_migrates_under_load(start_shards, kind):
    migrate_under_load(start_shards(balanced=False), kind, 1 << 30)


def test_huge_elements_and_pending_lists_travel_in_pieces(start_shards, chance):
    shards = start_shards(balanced=False)
    source, target = shards.leader(0), shards.leader(1)
    fill(source, "stream", "{t}stream", 6 << 20)
    reads = [("XREADGROUP", "GROUP", "workers", f"worker{i % 3}", "COUNT", 1000, "STREAMS", "{t}stream", ">")
             for i in range(10)]
    run_all(source, [("XGROUP", "CREATE", "{t}stream", group, 0) for group in ("idle", "workers")] + reads * 2
            + [("RPUSH", "{t}list", chance.randbytes(5 << 20)), ("SET", b"{t}" + chance.randbytes(3 << 19), 1)])
    begin_paused(source, target)
    run_all(source, reads + [("LPUSH", "{t}list", chance.randbytes(3 << 20))])
    expected = describe(source)
    resume(source)
    assert describe(target) == expected


def test_a_changed_setting_fails_the_migration(start_shards):
    shards = start_shards(balanced=False)
    source, target = shards.leader(0), shards.leader(1)
    count = fill(source, "stream", "{t}stream", 1)
    begin_paused(source, target)
    wait_until("the key is copied", lambda: figure(target, "used_memory_dataset") > count * 180)
    run_all(source, [("XADD", "{t}stream", "MAXLEN", "~", count, "*", "f", 1)])
    ok(source.command("CONFIG", "SET", "stream-node-max-entries", 1))
    assert "a setting that affects writes was changed" in resume(source, "failed")


@pytest.mark.parametrize("level", [LEVEL, LEVEL + 1])
def test_writes_are_repeated_at_the_level_of_the_source(start_shards, level):
    shards = start_shards(balanced=False, args={HOLD: LEVEL}, binary=next_build())
    source, target = shards.leader(0), shards.leader(1)
    finalize_upgrade(target)
    if level > LEVEL:
        finalize_upgrade(source)
    shards.await_agreement()
    count = fill(source, "string", "{t}string", 1)
    begin_paused(source, target)
    wait_until("the key is copied", lambda: figure(target, "used_memory_dataset") > count * 180)
    ok(source.command("APPENDLEVEL", "{t}string"))
    resume(source)
    assert target.command("GETRANGE", "{t}string", -2, -1) == b"x%d" % level


def test_the_target_refuses_writes_once_the_source_is_at_a_higher_level(start_shards):
    shards = start_shards(1, args=STEADY | {HOLD: LEVEL}, binary=next_build())
    cluster = shards.add_shard(shards.new_cluster(nodes=3))
    *others, pinned = cluster.servers
    for server in others:
        unpin(server)
    pinned.stop()
    source, target = cluster.leader(other_than=pinned), shards.leader(0)
    shards.migrate(0, 1, SLOT, SLOT)
    count = fill(source, "stream", "{t}stream", 1)
    begin_paused(source, target)
    wait_until("the key is copied", lambda: figure(target, "used_memory_dataset") > count * 180)
    finalize_upgrade(pinned)
    ok(source.command("XGROUP", "CREATE", "{t}stream", "workers", "$"))
    # The next pause comes before the handover, which compares the levels too.
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    assert f"the target is at feature level {LEVEL}" in await_migration(source, "failed")["message"]


@pytest.mark.slow
def test_the_backlog_of_writes_is_bounded(start_shards):
    shards = start_shards(balanced=False)
    source, target = shards.leader(0), shards.leader(1)
    ok(source.command("SET", "{t}key", "x" * (2 << 20)))
    begin_paused(source, target)
    for _ in range(300):
        assert source.command("SETRANGE", "{t}key", 0, "y" * (1 << 20)) == 2 << 20
    assert "faster than the target can follow" in resume(source, "failed")


@pytest.mark.slow
def test_the_backlog_of_small_but_costly_writes_is_bounded(start_shards):
    shards = start_shards(balanced=False)
    source, target = shards.leader(0), shards.leader(1)
    fill(source, "list", "{t}key", 20 << 20)
    source.command("RPUSH", "{t}key", "last")
    begin_paused(source, target)
    with source.client() as client:
        def work_seconds():
            client.pipeline([("LINSERT", "{t}key", "AFTER", "last", "x")] * 100)
            return int(re.search(r"usec=(\d+)", info(client, "commandstats")["cmdstat_linsert"])[1]) / 1e6
        wait_until("the work exceeds the backlog's 30 s", lambda: work_seconds() > 40, 120, 0)
    assert "faster than the target can follow" in resume(source, "failed")


# --- random writes ---

def describe(server, horizon_ms=0):
    """Returns the value and the times of each key in SLOT, except those that expire before the horizon."""
    with server.client() as client:
        keys = client.command("CLUSTER", "GETKEYSINSLOT", SLOT, 10 ** 6)
        ends = dict(zip(keys, client.pipeline([("PEXPIRETIME", key) for key in keys])))
        keys = [key for key in keys if ends[key] == -1 or ends[key] > horizon_ms]
        field_ends = {}
        for key, kind in zip(keys, client.pipeline([("TYPE", key) for key in keys])):
            if kind == "hash":
                fields = sorted(client.command("HKEYS", key))
                wait_until("expired fields are removed", lambda: client.command("HLEN", key) == len(fields))
                field_ends[key] = client.command("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
        digests = client.command("DEBUG", "DIGEST-VALUE", *keys)
        return {key: (digest, ends[key], field_ends.get(key)) for key, digest in zip(keys, digests)}


class RandomWrites:
    """Makes writes of all commands. They use many copies of the generator's keys, so that most keys stay large."""

    SPACES = 12
    LIFE_MS_MAX = 30
    KEYS = {*names.KEYS, *names.COUNTED_KEYS, *names.LEX_KEYS, *names.GEO_KEYS, *names.JSON_KEYS, names.DISTANCES}
    # A script may use keys of a slot that stays.
    SWAP = "redis.pcall('RENAME', KEYS[1], '{u}other') redis.pcall('COPY', '{u}other', KEYS[2], 'REPLACE')"

    def __init__(self, server, seed):
        self.builder = StateBuilder(server.client(), seed)
        self.generator, self.random = self.builder.generator, self.builder.random
        self.wanted = self.builder.writes - {b"flushall", b"flushdb", b"migrate", b"function"} | {b"eval"}

    def in_space(self, space, command):
        """Renames the keys. Groups and consumers may get new names too, which does no harm."""
        args = [arg if isinstance(arg, bytes) else str(arg).encode() for arg in command]
        return [b"{t}%d:%s" % (space, arg) if arg in self.KEYS and (arg or i == 1) else arg
                for i, arg in enumerate(args)]

    def large_keys(self):
        fields, numbers = [b"f%d" % i for i in range(300)], range(0, 3000, 5)
        scored = [part for field in fields for part in (self.random.randrange(3), field)]
        document = json.dumps({"f1": 1, "t": True, "s": "", "a": list(numbers)})
        for space in range(self.SPACES):
            commands = [("SET", key, "1" * 3000) for key in names.STRING_KEYS]
            commands += [("DEL", key) for key in self.KEYS - set(names.STRING_KEYS)]
            commands += [("HSET", key, *scored[1:], 1) for key in names.HASH_KEYS]
            commands += [("SADD", key, *numbers) for key in names.SET_KEYS]
            commands += [("RPUSH", key, *numbers) for key in names.LIST_KEYS]
            commands += [("PFADD", key, *numbers) for key in names.HLL_KEYS + names.COUNTED_KEYS]
            commands += [("ZADD", key, *scored) for key in names.ZSET_KEYS + names.LEX_KEYS + names.GEO_KEYS]
            commands += [("JSON.SET", key, "$", document) for key in names.JSON_KEYS]
            # This leaves a tree that would fit into a listpack.
            commands += [("ZREM", "z0", *fields[100:]), ("ZADD", "z0", "-0", "zero")]
            for key in set(names.STREAM_KEYS):
                commands += [("XADD", key, f"0-{i + 1}", "f", "v" * 300) for i in range(30)]
                commands += [("XGROUP", "CREATE", key, group, 0) for group in ("g0", "g1")]
            yield from (self.in_space(space, command) for command in commands)

    def timed_command(self):
        """Returns a write whose result depends on its moment, or on the order of a set."""
        one, key, life = self.generator.one, self.generator.key, self.random.randrange(1, self.LIFE_MS_MAX)
        stream, fields = key(names.STREAM_KEYS), [b"f%d" % i for i in range(self.random.randrange(1, 290))]
        return one(
            ["PEXPIRE", key(), life], ["PERSIST", key()], ["SPOP", key(names.SET_KEYS), *one([], [3])],
            ["HPEXPIRE", key(names.HASH_KEYS), life, "FIELDS", len(fields), *fields],
            ["HPERSIST", key(names.HASH_KEYS), "FIELDS", 1, "f1"], ["HINCRBY", key(names.HASH_KEYS), "f0", 1],
            ["XADD", stream, "MAXLEN", "~", 20, "*", "f", "v" * 300], ["XAUTOCLAIM", stream, "g0", "c1", life, 0],
            ["XREADGROUP", "GROUP", "g0", "c0", "COUNT", 2, "STREAMS", stream, ">"],
            ["SORT", key(names.SET_KEYS), "BY", "nosort", "STORE", key(names.LIST_KEYS)],
            ["ONCE", f"{{t}}receipt:{self.random.random()}", 10 ** 6, "LPOP", key(names.LIST_KEYS)],
            ["EVAL", self.SWAP, 2, key(), key()])

    def draw(self, count):
        commands = []
        while len(commands) < count:
            command = self.timed_command() if self.generator.chance(0.2) else self.builder.command()
            command = self.in_space(self.random.randrange(self.SPACES), command)
            if command[0].lower() in self.wanted:
                commands += [["MULTI"], command, ["EXEC"]] if self.generator.chance(0.05) else [command]
        return commands


def migrate_under_random_writes(shards, seed, rounds):
    writes = RandomWrites(shards.leader(0), seed)
    run_all(shards.leader(0), [("SET", f"{{t}}filler:{i}", i) for i in range(3000)])
    for number in range(rounds):
        source, target = shards.leader(number % 2), shards.leader(1 - number % 2)
        with source.client() as client:
            client.pipeline(list(writes.large_keys()))
            batches = [writes.draw(100) for _ in range(20)]
            # The first writes meet the scan. The target gets the later ones after their times have passed.
            ok(client.command("DEBUG", "SLOTMIGRATION", "PAUSE", "copying"))
            ok(shards.admin(*migrate_command(target, SLOT, SLOT), index=number % 2))
            for batch in batches:
                client.pipeline(batch)
        await_time(source, writes.LIFE_MS_MAX)
        if number % 4 == 1:
            target.stop()
            target.start()
        horizon_ms = (time.time() + 600) * 1000
        expected = describe(source, horizon_ms)
        resume(source)
        shards.await_agreement()
        found = describe(target, horizon_ms)
        different = [key for key in expected.keys() | found.keys() if expected.get(key) != found.get(key)]
        assert not different, [(key, expected.get(key), found.get(key)) for key in different[:3]]


def test_random_writes_give_the_same_data_on_the_target(start_shards, seed):
    migrate_under_random_writes(start_shards(balanced=False), seed, rounds=2)


@pytest.mark.slow
def test_many_random_writes_give_the_same_data_on_the_target(start_shards, seed):
    migrate_under_random_writes(start_shards(balanced=False), seed, rounds=by_depth(20, 100))


# --- events ---

def test_each_key_expires_on_one_shard(start_shards):
    """A migration is rolled back if the wall clock is set, so the check is then repeated."""
    offset = time.time() - time.monotonic()
    try:
        check_expiry_during_migration(start_shards)
    except AssertionError:
        if abs(time.time() - time.monotonic() - offset) < 0.1:
            raise
        check_expiry_during_migration(start_shards)


def check_expiry_during_migration(start_shards):
    shards = start_shards(balanced=False, args={"notify-keyspace-events": "Ex"})
    source, target = shards.leader(0), shards.leader(1)
    listeners = [server.client() for server in (source, target)]
    for listener in listeners:
        listener.command("SUBSCRIBE", "__keyevent@0__:expired")
    # They expire before the copy, during it, while the slot is frozen, and afterwards.
    keys = [b"{t}%d" % i for i in range(1200)]
    run_all(source, [("SET", key, 1, "PX", i + 1) for i, key in enumerate(keys)] + [("SET", "{t}kept", 1)])
    begin_paused(source, target)
    await_time(source, 250)
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    await_migration(source, "frozen")
    await_time(source, 250)
    resume(source)
    wait_until("all have expired", lambda: target.command("DBSIZE") == 1)

    events = []
    for server, listener in zip((source, target), listeners):
        assert server.command("PUBLISH", "__keyevent@0__:expired", f"end:{server.port}") >= 1
        events += [key for key in iter(lambda: listener.read()[2], b"end:%d" % server.port) if key.startswith(b"{t}")]
    assert sorted(events) == sorted(keys)


def test_a_client_that_leaves_stops_waiting_for_a_frozen_slot(start_shards):
    source, target = start_shards(balanced=False).servers
    ok(source.command("SET", "{t}", 0))
    begin_paused(source, target, "frozen")
    await_migration(source, "frozen")
    staying, leaving = source.client(), source.client()
    for client in (staying, leaving):
        client.send(encode("INCR", "{t}"))
    leaving.sock.shutdown(socket.SHUT_WR)
    assert error_of(leaving.read()).startswith("TRYAGAIN")
    assert unanswered(staying)


# --- the cost of a write on the way to the target ---

def peak_growth_mb(server, action):
    server.forget_peak()
    before = server.rss_bytes()
    action()
    return (server.peak_bytes() - before) >> 20


def add_entries(server, key, count, field="f"):
    server.command("EVAL", "for i = 1, tonumber(ARGV[1]) do redis.call('XADD', KEYS[1], '*', ARGV[2], 1) end",
                   1, key, count, field)


def test_the_target_builds_no_reply_of_a_repeated_write(start_shards):
    source, target = start_shards(balanced=False).servers
    for _ in range(10):
        add_entries(source, "{t}s", 10_000, "f" * 1500)  # The field's name is stored once in a block.
    ok(source.command("XGROUP", "CREATE", "{t}s", "g", 0))
    begin_paused(source, target)
    with source.client() as client:
        client.send(encode("CLIENT", "REPLY", "SKIP"))
        client.send(encode("XREADGROUP", "GROUP", "g", "c", "NOACK", "STREAMS", "{t}s", ">"))
        assert client.command("PING") == "PONG"
    assert peak_growth_mb(target, lambda: resume(source)) < 100


def test_a_migration_repeats_no_name_for_each_element_of_a_write(start_shards):
    source, target = start_shards(balanced=False).servers
    name = "n" * 20_000
    ok(source.command("SET", "{t}key", 1))
    assert source.command("SADD", name, *range(10_001)) == 10_001
    add_entries(source, "stream", 10_000)
    ok(source.command("XGROUP", "CREATE", "stream", name, 0))
    begin_paused(source, target)
    assert peak_growth_mb(source, lambda: run_all(source, [
        ("SPOP", name, 10_000), ("XREADGROUP", "GROUP", name, "c", "STREAMS", "stream", ">")])) < 100


def test_a_huge_group_name_does_not_hang_the_target(start_shards):
    shards = start_shards(balanced=False)
    source, target = shards.servers
    group = "g" * (6 << 20)
    add_entries(source, "{t}s", 10_000)
    ok(source.command("XGROUP", "CREATE", "{t}s", group, 0))
    assert len(source.command("XREADGROUP", "GROUP", group, "c", "STREAMS", "{t}s", ">")[0][1]) == 10_000
    source.command("XADD", "{t}s", "*", "f", "v" * (2 << 20))  # Only a large stream travels in pieces.
    ok(shards.admin("CONFIG", "SET", "storage.apply-work-limit", 1000))  # A record now hangs after 5 s.
    shards.migrate(0, 1, SLOT, SLOT)
    assert target.command("XPENDING", "{t}s", group)[0] == 10_000


def test_overwrites_evict_nothing_on_the_target(start_shards):
    shards = start_shards()
    other = 1 - shards.owner("{t}")
    source, target = shards.leader(1 - other), shards.leader(other)
    ok(shards.admin("CONFIG", "SET", "maxmemory", "50mb", "maxmemory-policy", "allkeys-lru"))
    tag = shards.key_on(other)
    run_all(target, [("SET", f"{{{tag}}}{i}", "v" * 10_000) for i in range(2000)])
    run_all(source, [("RPUSH", "{t}list", *["x" * 200] * 1000)] * 5)
    begin_paused(source, target)
    for _ in range(100):
        assert source.command("COPY", "{t}list", "{t}copy", "REPLACE") == 1
    resume(source)
    assert figure(target, "evicted_keys") == 0


def test_a_packed_sorted_set_above_the_limits_keeps_its_scores(start_shards):
    shards = start_shards(balanced=False)
    source, target = shards.servers
    assert source.command("ZADD", "{t}z", *[word for i in range(120) for word in (i, f"{i:050}")]) == 120
    ok(shards.admin("CONFIG", "SET", "zset-max-listpack-entries", 16))
    begin_paused(source, target)
    source.command("ZADD", "{t}z", "-0", f"{5:050}")
    score = source.command("ZSCORE", "{t}z", f"{5:050}")
    resume(source)
    assert target.command("ZSCORE", "{t}z", f"{5:050}") == score


def test_a_step_of_the_clock_of_the_target_fails_the_migration(start_shards):
    source, target = start_shards(balanced=False, args={"fault.enabled": "yes", "fault.file-layer": "no"}).servers
    ok(source.command("SET", "{t}first", "v" * 100_000))
    empty = figure(target, "used_memory_dataset")
    begin_paused(source, target)
    wait_until("the first chunk is stored", lambda: figure(target, "used_memory_dataset") > empty + 50_000)
    target.command("FAULT.INJECT", "clock-skew", -3600_000)
    wait_until("the step is logged", lambda: int(target.command("TIME")[0]) < time.time() - 3000)
    target.kill()
    target.start()  # Its wall clock is right again, so its replicated clock leaps.
    ok(source.command("SET", "{t}session", 1, "EX", 1800))
    assert "clock" in resume(source, "failed")
    assert source.command("TTL", "{t}session") > 0
