"""What clients see of a slot's keys, watches and channels while it moves between shards."""
import pytest

from testing.resp import Client, as_dict, encode, error_of, info, ok
from testing.shards import SLOTS, await_migration, key_slot, migrate_command
from testing.wait import wait_until

# The slot of the tag "f" moves. That of "b" lies in the same stripe, and stays.
MOVING = key_slot("f")


class Replica(Client):
    """Sends SYNC and keeps the RDB file in `data`."""

    def __init__(self, server):
        super().__init__(server.port)
        self.send(encode("SYNC"))
        self.data = self._exactly(int(self._line().strip()[1:]))

    def next_command(self):
        return next(command for command in iter(self.read, None) if command[0].lower() not in (b"ping", b"select"))

    def assert_closed(self):
        with pytest.raises(ConnectionError):
            self.next_command()


def slot_stats(client, *args):
    return [(slot, as_dict(stats)) for slot, stats in ok(client.command("CLUSTER", "SLOT-STATS", *args))]


def assert_sees_only(server, key):
    client = server.client()
    assert client.command("DBSIZE") == 1
    assert client.command("KEYS", "*") == [key]
    assert client.command("SCAN", 0, "COUNT", 1000) == [b"0", [key]]
    assert set(client.pipeline([("RANDOMKEY",)] * 10)) == {key}
    assert info(client, "keyspace")["db0"].startswith("keys=1,expires=0,")
    assert client.command("CLUSTER", "COUNTKEYSINSLOT", MOVING) == 0
    assert client.command("CLUSTER", "GETKEYSINSLOT", MOVING, 10) == []
    assert slot_stats(client, "SLOTSRANGE", MOVING, MOVING) == []


def test_imported_keys_are_hidden_until_their_slot_arrives(start_shards):
    shards = start_shards(balanced=False, args={"notify-keyspace-events": "EA"})
    shards.migrate(0, 1, key_slot("a"), key_slot("a"))
    source, target = shards.leader(0), shards.leader(1)
    source.client().pipeline([("SET", f"{{f}}moving{i}", i, "EX", 1000) for i in range(100)] + [("SET", "b", 1)])
    ok(target.command("SET", "{a}own", 1))
    digest = target.command("DEBUG", "DIGEST")
    events, monitor, early_replica = target.client(), target.client(), Replica(target)
    events.command("PSUBSCRIBE", "__keyevent*")
    monitor.command("MONITOR")

    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "copying"))
    ok(shards.admin(*migrate_command(target, MOVING, MOVING)))
    wait_until("the target stores imported keys", lambda: target.command("DEBUG", "DIGEST") != digest)
    assert_sees_only(target, b"{a}own")
    late_replica = Replica(target)
    assert b"{a}own" in late_replica.data and b"moving" not in late_replica.data
    ok(target.command("SET", "{a}own", "last"))
    assert events.read()[-1] == b"{a}own"
    assert early_replica.next_command()[1:] == late_replica.next_command()[1:] == [b"{a}own", b"last"]
    while "last" not in (line := monitor.read()):
        assert "_shard" not in line

    source_replica = Replica(source)
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    wait_until("the slot has arrived", lambda: target.command("DBSIZE") == 101)
    assert_sees_only(source, b"b")
    for replica in (early_replica, late_replica, source_replica):
        replica.assert_closed()
    assert b"moving" in Replica(target).data and b"moving" not in Replica(source).data


def test_a_full_cache_evicts_no_key_of_a_moving_slot(start_shards):
    shards = start_shards(balanced=False, args={"maxmemory-policy": "allkeys-lru"})
    shards.migrate(0, 1, key_slot("a"), key_slot("a"))
    source, target = shards.leader(0), shards.leader(1)
    source.client().pipeline([("SET", f"{{f}}{i}", i) for i in range(100)] + [("SET", "b", 1)])
    ok(target.command("SET", "a", 1))
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    ok(shards.admin(*migrate_command(target, MOVING, MOVING)))
    await_migration(source, "frozen")

    ok(source.command("CONFIG", "SET", "maxmemory", 1))
    for server, key, left in ((source, "b", 100), (target, "a", 0)):
        wait_until("the other key is evicted", lambda: server.command("DBSIZE") == left)
        assert error_of(server.command("SET", key, 1)).startswith("OOM")
    ok(source.command("CONFIG", "SET", "maxmemory", 0))
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    assert shards.command("MGET", *(f"{{f}}{i}" for i in range(100))) == [b"%d" % i for i in range(100)]


def test_watches_tracking_and_shard_channels_follow_a_slot(start_shards):
    shards = start_shards(balanced=False)
    source = shards.leader(0)
    watcher, bystander, tracker, resp2, resp3 = (source.client() for _ in range(5))
    ok(watcher.command("WATCH", "{f}missing"))
    ok(bystander.command("WATCH", "b"))
    tracker.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "f")])
    resp2.command("SSUBSCRIBE", "f")
    resp3.pipeline([("HELLO", 3), ("SSUBSCRIBE", "f"), ("SSUBSCRIBE", "b")])

    shards.migrate(0, 1, MOVING, MOVING)
    assert tracker.read() == [b"invalidate", None]
    assert resp2.read() == [b"sunsubscribe", b"f", 0]
    assert resp2.command("GET", "b") is None  # It has left the mode of subscribers.
    assert resp3.read() == [b"sunsubscribe", b"f", 1]
    assert source.command("PUBSUB", "SHARDCHANNELS") == [b"b"]

    shards.leader(1).client().pipeline([("SET", "{f}missing", 1), ("DEL", "{f}missing")])
    shards.migrate(1, 0, MOVING, MOVING)
    assert watcher.pipeline([("MULTI",), ("SET", "f", 1), ("EXEC",)])[-1] is None
    assert bystander.pipeline([("MULTI",), ("SET", "b", 1), ("EXEC",)])[-1] == ["OK"]


def test_clusterscan_walks_over_all_shards(start_shards):
    shards = start_shards()
    keys = sorted(f"{{{tag}}}{i}".encode() for tag in "abf" for i in range(20))
    for tag, index in (("a", 1), ("b", 0), ("f", 0)):
        shards.leader(index).client().pipeline([("SET", f"{{{tag}}}{i}", 1) for i in range(20)])

    def walk(*options, cursor=0):
        found = []
        while cursor != b"0":
            cursor, page = ok(shards.command("CLUSTERSCAN", cursor, "COUNT", 7, *options))
            found += page
        return sorted(found)

    assert walk() == keys
    assert walk("SLOT", key_slot("b")) == walk("MATCH", "{b}*") == keys[20:40]
    assert walk("MATCH", "*}19") == [b"{a}19", b"{b}19", b"{f}19"]
    assert walk("TYPE", "hash") == walk("SLOT", 1, "MATCH", "{b}*") == []
    assert error_of(shards.command("CLUSTERSCAN", "0-{b}-x")) == "ERR Invalid cursor"
    assert error_of(shards.command("CLUSTERSCAN", "0-{b}-0", "SLOT", 1)).startswith("ERR Cursor slot mismatch")

    cursor, page = shards.command("CLUSTERSCAN", "0-{f}-0", "COUNT", 15)
    assert len(page) == 15 and key_slot(cursor) == MOVING
    shards.migrate(0, 1, MOVING, MOVING)
    assert error_of(shards.leader(0).command("CLUSTERSCAN", cursor)).startswith(f"MOVED {MOVING} ")
    assert walk(cursor=cursor) == keys  # The other shard has its own order, and begins the slot again.


def test_slot_stats_without_shards(start_node):
    client = start_node({"cluster-enabled": "yes"}).client()
    client.pipeline([("SET", "{b}1", 1), ("SET", "{b}2", 1), ("SET", "a", "x" * 100_000)])

    def slots(*args):
        return [slot for slot, _ in slot_stats(client, *args)]

    (_, used), (_, empty) = slot_stats(client, "SLOTSRANGE", key_slot("b"), key_slot("b") + 1)
    assert used["key-count"] == 2 and used["memory-bytes"] > 0
    assert empty == {"key-count": 0, "memory-bytes": 0}
    assert slots("SLOTSRANGE", 0, SLOTS - 1) == list(range(SLOTS))
    assert slots("ORDERBY", "key-count", "LIMIT", 3) == [key_slot("b"), key_slot("a"), 0]
    assert slots("ORDERBY", "memory-bytes", "DESC", "LIMIT", 2) == [key_slot("a"), key_slot("b")]
    assert slots("ORDERBY", "key-count", "LIMIT", 2, "ASC") == [0, 1]
    for args, error in [("SLOTSRANGE 5 3", "Start slot number 5 is greater"), ("SLOTSRANGE 1 16384", "Invalid or out"),
                        ("SLOTSRANGE 1 2 3", "unknown subcommand"), ("ORDERBY size", "Unrecognized sort metric"),
                        ("ORDERBY key-count LIMIT 0", "Limit has to lie"), ("ORDERBY key-count LIMIT", "syntax error"),
                        ("ORDERBY key-count ASC DESC", "Multiple filters")]:
        assert error_of(client.command("CLUSTER", "SLOT-STATS", *args.split())).startswith("ERR " + error)
