"""Migrates slots between running shards, and checks what the keys and their clients notice."""
import threading

import pytest

from testing.cluster import STEADY, wait_equal
from testing.resp import RespError, info, ok
from testing.server import FAULTS
from testing.shards import ENDED, await_migration, key_slot, migrate_command, migrations
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.probed

SLOT = key_slot("{t}")


def begin(source, target, first=SLOT, last=SLOT):
    ok(source.command(*migrate_command(target, first, last)))


def begin_paused(source, target, phase):
    """Begins to migrate SLOT, and waits until the target has stored its keys and the source is in `phase`."""
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", phase))
    before = used_memory(target)
    begin(source, target)
    await_migration(source, phase)
    wait_until("the target has a copy", lambda: used_memory(target) > before)


def used_memory(server):
    with server.client() as client:
        return int(info(client, "memory")["used_memory_dataset"])


def resume(source):
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    return await_migration(source, *ENDED)


def describe(server):
    """Returns all that clients can learn of the keys that `fill` writes."""
    keys = sorted(server.command("KEYS", "{t}*"))
    stream = server.command("XINFO", "STREAM", "{t}stream", "FULL")
    expiring = [key for key in keys if b"many" not in key and server.command("TTL", key) > 0]
    return (keys, server.command("DEBUG", "DIGEST-VALUE", *keys), expiring,
            server.command("HTTL", "{t}hash", "FIELDS", 2, "kept", "expiring")[0], stream[:14],
            [entry[:2] + entry[3:] for entry in server.command("XPENDING", "{t}stream", "workers", "-", "+", 10)])


def fill(server, chance):
    commands = [("SET", "{t}string", "text", "EX", 1000), ("SET", "{t}large", chance.randbytes(3 << 20)),
                ("SET", "{t}doomed", 1), ("SET", "{t}persisted", 1, "EX", 1000), ("SADD", "{t}set", *range(5000)),
                ("RPUSH", "{t}list", *range(100)), ("ZADD", "{t}zset", 1.5, "a", "inf", "b"),
                ("HSET", "{t}hash", "kept", 1, "expiring", 2), ("HEXPIRE", "{t}hash", 1000, "FIELDS", 1, "expiring"),
                # These travel in several pieces.
                ("RPUSH", "{t}long-list", *range(8000)), ("EXPIRE", "{t}long-list", 1000),
                ("ZADD", "{t}long-zset", *range(10000)), ("HSET", "{t}hash", *range(10000)),
                *(("XADD", "{t}stream", f"{i}-1", "job", i) for i in range(1, 4)),
                ("XGROUP", "CREATE", "{t}stream", "workers", 0),
                ("XREADGROUP", "GROUP", "workers", "anna", "COUNT", 1, "STREAMS", "{t}stream", ">"),
                ("ONCE", "{t}receipt", 1000, "INCR", "{t}counter"),
                *(("SET", f"{{t}}many:{i}", i) for i in range(5000))]
    with server.client() as client:
        assert not any(isinstance(reply, RespError) for reply in client.pipeline(commands))


@pytest.mark.smoke
def test_all_types_arrive_with_their_latest_changes(start_shards, chance):
    shards = start_shards(balanced=False)
    source, target = shards.leader(0), shards.leader(1)
    fill(source, chance)
    begin_paused(source, target, "copying")
    # Some of these raise no keyspace event, and WATCH does not see them.
    for command in [("DEL", "{t}doomed"), ("PERSIST", "{t}persisted"), ("RENAME", "{t}list", "{t}renamed"),
                    ("SETRANGE", "{t}large", 7, "changed"), ("SET", "{t}new", 1),
                    ("XREADGROUP", "GROUP", "workers", "bob", "COUNT", 1, "STREAMS", "{t}stream", ">")]:
        assert not isinstance(source.command(*command), RespError)
    expected, expires_at = describe(source), source.command("PEXPIRETIME", "{t}string")

    assert resume(source)["state"] == "success"
    assert describe(target) == expected
    assert abs(target.command("PEXPIRETIME", "{t}string") - expires_at) <= 250
    assert target.command("HTTL", "{t}hash", "FIELDS", 1, "expiring")[0] > 0
    assert target.command("ONCE", "{t}receipt", 1000, "INCR", "{t}counter") == 1
    assert source.command("GET", "{t}string") == f"MOVED {SLOT} 127.0.0.1:{target.port}"
    imported, exported = migrations(target)[0], migrations(source)[0]
    assert (imported["operation"], imported["name"]) == ("IMPORT", exported["name"])
    wait_until("the source has deleted its keys", lambda: used_memory(source) < 1 << 20)

    for server in (source, target):
        server.kill()
        server.start()
    assert target.command("DEL", "{t}new") == 1
    expected = describe(target)
    shards.migrate(1, 0, SLOT, SLOT)
    assert describe(source) == expected


@pytest.mark.slow
def test_a_migration_that_cannot_finish_says_why_and_loses_nothing(start_shards):
    shards = start_shards(balanced=False, args=FAULTS)
    source, target = shards.leader(0), shards.leader(1)
    ok(source.command("SET", "{t}key", "x" * (2 << 20)))

    def fails(state, words):
        ended = resume(source)
        assert ended["state"] == state and words in ended["message"], ended
        assert source.command("STRLEN", "{t}key") == 2 << 20
        wait_until("the target has deleted its copy", lambda: used_memory(target) < 1 << 20)

    begin_paused(source, target, "frozen")
    ok(source.command("CLUSTER", "CANCELSLOTMIGRATIONS"))
    fails("cancelled", "cancelled")
    assert source.command("CLUSTER", "CANCELSLOTMIGRATIONS") == "ERR No migrations ongoing"

    begin_paused(source, target, "copying")
    ok(target.command("FLUSHALL"))
    fails("failed", "the target was flushed")

    begin_paused(source, target, "frozen")
    target.kill()
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    assert "not ready in time" in await_migration(source, "aborting")["message"]
    assert source.command("STRLEN", "{t}key") == 2 << 20
    target.start()
    fails("failed", "not ready in time")

    # A clock that is wrong for a moment would make this key expire on the target.
    for server, skew_ms, words in [(target, 3600_000, "clocks of the two shards"), (source, -3600_000, "was set")]:
        begin_paused(source, target, "copying")
        server.command("FAULT.INJECT", "clock-skew", skew_ms)
        ok(source.command("SET", "{t}expiring", 1, "EX", 1000))
        ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
        assert await_migration(source, "frozen", "failed")["state"] == "failed"
        server.command("FAULT.CLEAR", "ALL")
        fails("failed", words)
        assert source.command("DEL", "{t}expiring") == 1

    ok(source.command("CONFIG", "SET", "maxmemory", 1 << 20))
    begin(source, target)
    fails("failed", "the target is full")
    ok(source.command("CONFIG", "SET", "maxmemory", 0))

    begin_paused(source, target, "copying")
    ok(source.command("FLUSHALL"))
    assert "the source was flushed" in resume(source)["message"]
    shards.migrate(0, 1, SLOT, SLOT)
    assert target.command("EXISTS", "{t}key") == 0


BAD_REQUESTS = [
    ("SLOTSRANGE 1", "No end slot for final slot range"),
    ("SLOTSRANGE 1 2", "syntax error"),
    ("SLOTSRANGE 2 1 NODE {other}", "Start slot number 2 is greater than end slot number 1."),
    ("SLOTSRANGE 1 16384 NODE {other}", "Invalid or out of range slot"),
    ("SLOTSRANGE 1 2 NODE x", "Invalid node name: x"),
    ("SLOTSRANGE 1 2 NODE " + "0" * 40, "Unknown node name: " + "0" * 40),
    ("SLOTSRANGE 1 2 NODE {own}", "Target node can not be this node."),
    ("SLOTSRANGE 9000 9001 NODE {other}", "Slots are not served by this node."),
    ("SLOTSRANGE 8000 9001 NODE {other}", "Requested slots span multiple shards"),
    ("SLOTSRANGE 1 2 NODE {other} SLOTSRANGE 2 3 NODE {other}", "Slot ranges in migrations overlap"),
]


def test_bad_requests_get_the_errors_of_valkey(start_shards):
    shards = start_shards()
    source = shards.leader(0)
    names = {name: shards.leader(i).command("CLUSTER", "MYID").decode() for i, name in enumerate(("own", "other"))}
    before = source.command("CLUSTER", "GETSLOTMIGRATIONS")
    for arguments, error in BAD_REQUESTS:
        assert source.command("CLUSTER", "MIGRATESLOTS", *arguments.format(**names).split()) == f"ERR {error}"
    assert source.command("CLUSTER", "GETSLOTMIGRATIONS") == before


def test_leaders_may_die_in_any_phase(start_shards):
    shards = start_shards(nodes=3, balanced=False, args=STEADY)
    stop, acknowledged = threading.Event(), []

    def count():
        server = shards.leader(0)
        while not stop.is_set():
            reply = server.ask("ONCE", f"{{t}}receipt:{len(acknowledged)}", 600, "INCR", "{t}counter")
            if isinstance(reply, int):
                acknowledged.append(reply)
            else:
                server = shards.servers[(shards.servers.index(server) + 1) % len(shards.servers)]

    def counts_on():
        before = len(acknowledged)
        wait_until("the client gets replies", lambda: len(acknowledged) > before + 5)

    def restart_leader(index):
        leader = shards.leader(index)
        leader.kill()
        shards.clusters[index].leader(other_than=leader)
        leader.start()

    ok(shards.command("SET", "{t}ballast", "x" * (1 << 20)))
    client = threading.Thread(target=count)
    client.start()
    try:
        counts_on()
        begin_paused(shards.leader(0), shards.leader(1), "frozen")
        restart_leader(0)
        assert "leader of the source has changed" in await_migration(shards.leader(0), "failed")["message"]
        counts_on()
        wait_until("the target has deleted its copy", lambda: used_memory(shards.leader(1)) < 1 << 20)

        begin_paused(shards.leader(0), shards.leader(1), "copying")
        assert shards.command("APPEND", "{t}ballast", "y") == (1 << 20) + 1
        restart_leader(1)
        assert resume(shards.leader(0))["state"] == "success"
        assert shards.command("GETRANGE", "{t}ballast", -2, -1) == b"xy"
        counts_on()
    finally:
        stop.set()
        join_all([client])
    assert acknowledged == list(range(1, len(acknowledged) + 1))
    for cluster in shards.clusters:
        wait_equal(cluster.servers)
