"""EVENTS appends keyspace events to a stream, in the commit of their write (docs/guides/events.md)."""
import contextlib
import json
import sqlite3
import subprocess

import pytest

from testing import paths, redis_diff
from testing.cluster import STEADY, wait_condition, wait_equal
from testing.command_generator import Generator
from testing.ctl import ctl, refusal, succeeded
from testing.events import add_rule, events_in
from testing.replication import follow
from testing.resp import as_dict, error_of, info, ok, pairs
from testing.shards import Shards
from testing.upgrades import HOLD, RELEASED_LEVEL, feature_level
from testing.wait import wait_until

pytestmark = pytest.mark.smoke


def test_the_stream_has_the_notifications_of_random_commands(start_cluster, start_reference, seed):
    """keyspace_events_test.py compares the notifications with those of Valkey."""
    cluster, replica = start_cluster(STEADY), start_reference()
    leader, (follower, stopped) = cluster.leader(), cluster.followers()
    ok(leader.command("CONFIG", "SET", "notify-keyspace-events", "KA"))
    add_rule(follower.command, "log", "")
    client, generator = redis_diff.Client(follower.port, 2), Generator(seed)
    with follower.client() as subscriber, replica.client() as redis:
        follow(redis, leader)
        subscriber.command("PSUBSCRIBE", "__keyspace@0__:*")
        for round_number in range(40):
            if round_number == 20:
                stopped.kill()
            commands = [c for c in (generator.command() for _ in range(100))
                        if c and c[0].lower() not in (b"flushall", b"flushdb", b"swapdb")]
            client.send(commands)
            for _ in commands:
                client.read()
        ok(leader.command("SET", "last", 1))
        heard = []
        while ("set", "last") not in heard[-1:]:
            _, _, channel, event = subscriber.read()
            if (key := channel.decode("latin-1").partition(":")[2]) != "log":
                heard.append((event.decode(), key))
        stopped.start()  # It derives the events again from its log.
        cluster.wait_serving()
        wait_until("the replica has the last write", lambda: redis.command("GET", "last"))
        for send in (leader.command, stopped.command, redis.command):
            assert events_in(send, "log")[:len(heard)] == [(seq, *event) for seq, event in enumerate(heard, 1)]
    wait_equal(cluster.servers)
    for number, name in enumerate({name for name, _ in heard}):
        add_rule(leader.command, f"rule:{number}", "", name)
        assert leader.command("EVENTS", "DEL", f"rule:{number}") == 1


def test_a_rule_selects_by_database_prefix_and_name(client):
    add_rule(client.command, "log", "s:", "expired,DEL,new", 100, "VALUES")
    assert [as_dict(rule) for rule in client.command("EVENTS", "LIST")] == [
        {"stream": "log", "prefix": "s:", "on": "expired,del,new", "maxlen": 100, "values": 1, "lost": 0,
         "readers": [b"default"], "author": "default", "stopped": 0}]
    try:
        client.pipeline([("MSET", "s:1", 1, "other", 1), ("DEL", "s:1", "other"), ("SELECT", 1), ("SET", "s:2", 1),
                         ("SELECT", 0), ("SET", "s:3", "x" * 5000, "PX", 1)])
        wait_until("the key expires", lambda: client.command("XLEN", "log") == 4)
        assert events_in(client.command, "log") == [(1, "new", "s:1"), (2, "del", "s:1"), (3, "new", "s:3"),
                                                    (4, "expired", "s:3")]
        last = pairs(client.command("XRANGE", "log", "-", "+")[-1][1])
        assert (last[b"value"], last[b"truncated"]) == (b"x" * 4096, b"1")
    finally:
        assert [client.command("EVENTS", "DEL", "log") for _ in range(2)] == [1, 0]
    ok(client.command("SET", "s:4", 1))
    assert client.command("XLEN", "log") == 4


def test_the_sequence_outlives_the_stream(node, start_node, tmp_path):
    add_rule(node.command, "log", "k", "set", 3)
    ok(node.command("EVAL", "for i = 1, 1000 do redis.call('SET', 'k' .. i, 1) end return 1", 0))
    assert events_in(node.command, "log") == [(n, "set", f"k{n}") for n in (998, 999, 1000)]
    seq = 1000
    for command, event in ((("DEL", "log"), None), (("RENAME", "log", "old"), None), (("PEXPIRE", "log", 1), None),
                           (("FLUSHALL",), "flush"), (("SWAPDB", 0, 1), "swapdb")):
        ok(node.command(*command))
        seq += bool(event)
        wait_until("the entries are gone", lambda: events_in(node.command, "log") == [(seq, event, "")] * bool(event))
        ok(node.command("SET", "k", 1))
        seq += 1
        assert events_in(node.command, "log")[-1] == (seq, "set", "k"), command
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    ok(node.command("SET", "k", 3))
    succeeded(ctl("restore", tmp_path / "backup", "--match", "log", "--match", "k", "--yes", node=node))
    assert [number for number, _, _ in events_in(node.command, "log")] == [seq - 1, seq, seq + 1]
    clone = start_node({"restore-from": tmp_path / "backup"})
    ok(clone.command("SET", "k", 2))
    assert events_in(clone.command, "log")[-1] == (seq + 1, "set", "k")


def raise_events(send, count, key="k"):
    ok(send("EVAL", "for i = 1, ARGV[1] do redis.call('SET', KEYS[1], i) end return 1", 1, key, count))


def add_rule_with_group(send, stream="log", prefix="k"):
    add_rule(send, stream, prefix, "set", 10)
    ok(send("XGROUP", "CREATE", stream, "group", 0, "MKSTREAM"))


def listed(node, field):
    return [as_dict(rule)[field] for rule in ok(node.command("EVENTS", "LIST"))]


def test_events_stay_until_every_group_has_acknowledged_them(start_node):
    node = start_node()
    add_rule_with_group(node.command)
    ok(node.command("XGROUP", "CREATE", "log", "fast", 0))
    raise_events(node.command, 500)
    ok(node.command("XREADGROUP", "GROUP", "fast", "c", "NOACK", "STREAMS", "log", ">"))
    raise_events(node.command, 1)
    ids = [entry[0] for entry in node.command("XREADGROUP", "GROUP", "group", "c", "STREAMS", "log", ">")[0][1]]
    assert node.command("XACK", "log", "group", *ids[:200], *ids[201:]) == 500
    raise_events(node.command, 1)
    assert [seq for seq, _, _ in events_in(node.command, "log")] == list(range(201, 503))
    ok(node.command("XACK", "log", "group", ids[200]))
    wait_until("the stream shrinks without another event", lambda: node.command("XLEN", "log") == 10)
    assert listed(node, "lost") == [0]
    ok(node.command("COPY", "log", "copy"))
    ok(node.command("RENAME", "copy", "log"))
    assert listed(node, "lost") == [2]
    ok(node.command("FLUSHALL"))
    assert listed(node, "lost") == [4]


def test_a_loss_above_the_share_is_reported_until_it_is_reset(start_cluster, start_reference):
    cluster, replica = start_cluster(STEADY), start_reference()
    follower = cluster.followers()[0]
    with replica.client() as redis:
        follow(redis, cluster.leader())
    add_rule_with_group(follower.command)
    add_rule_with_group(follower.command, "small", "x")
    raise_events(follower.command, 100, "x")
    raise_events(follower.command, 5000, "k" * 1000)
    ok(follower.command("CONFIG", "SET", "maxmemory", "8mb"))
    wait_condition(follower, "events-lost")
    ok(follower.command("CONFIG", "SET", "maxmemory", 0))
    ok(follower.command("SET", "last", 1))
    wait_until("the replica has the trim",
               lambda: replica.ask("GET", "last") and replica.ask("XLEN", "log") == follower.ask("XLEN", "log"))
    follower.stop()
    follower.start()
    cluster.wait_serving()
    wait_condition(follower, "events-lost")
    left = follower.command("XLEN", "log")
    assert 900 < left < 2100 and listed(follower, "lost") == [5000 - left, 0]
    assert follower.command("EVENTS", "RESET", "log") == 5000 - left
    wait_until("the condition ends", lambda: all("events-lost" not in node.conditions() for node in cluster.servers))
    wait_equal(cluster.servers)


def test_acknowledged_events_above_the_share_are_no_loss(start_node):
    node = start_node()
    for stream in ("grouped", "plain"):
        add_rule(node.command, stream, "k", "set")
    raise_events(node.command, 3000, "k" * 1000)
    ok(node.command("XGROUP", "CREATE", "grouped", "group", "$"))
    ok(node.command("CONFIG", "SET", "maxmemory", "8mb"))
    wait_until("both are trimmed", lambda: node.command("XLEN", "grouped") + node.command("XLEN", "plain") < 2100)
    assert [count > 0 for count in listed(node, "lost")] == [False, True]


def test_the_events_of_one_write_are_bounded_in_bytes(start_node):
    node = start_node({"storage.apply-growth-limit": "4mb"})
    add_rule_with_group(node.command)
    raise_events(node.command, 5000, "k" * (1024 - 128))
    assert [seq for seq, _, _ in events_in(node.command, "log")] == list(range(905, 5001))
    assert listed(node, "lost") == [904]


def test_a_rule_stops_while_its_author_lacks_the_right_to_its_keys(start_cluster, start_node):
    cluster = start_cluster(STEADY)
    leader, follower = cluster.leader(), cluster.followers()[0]
    author = "SETUSER author reset on nopass %R~k* ~log +@all".split()
    ok(leader.command("ACL", *author))
    with follower.client() as client:
        ok(client.command("AUTH", "author", ""))
        add_rule(client.command, "log", "k")
    revocations = [f"SETUSER author {rules}" for rules in (
        "off", "resetkeys ~k1* ~log", "resetkeys %W~k* ~log", "resetkeys ~k* %R~log", "db=1", "nocommands",
        "resetkeys ~log (~k* +set)", "-@all +xrange")]
    revocations.append("DELUSER author")
    for count, revocation in enumerate(revocations, 1):
        ok(leader.command("ACL", *author))
        ok(leader.command("SET", "k-seen", 1))
        ok(leader.command("ACL", *revocation.split()))
        ok(follower.command("EVAL", "return redis.call('SET', 'k-hidden', 1)", 0))
        assert (listed(follower, "stopped"), listed(follower, "lost")) == ([1], [count]), revocation
    wait_condition(follower, "events-stopped")
    assert "it is stopped" in refusal(ctl("import", f"redis://127.0.0.1:{leader.port}", node=start_node()))
    follower.stop()
    follower.start()
    cluster.wait_serving()
    assert [key for _, _, key in events_in(follower.command, "log")] == ["k-seen"] * len(revocations)
    add_rule(leader.command, "log", "k")
    ok(leader.command("SET", "k-again", 1))
    assert events_in(follower.command, "log")[-1][2] == "k-again"
    wait_equal(cluster.servers)


def test_a_rule_does_not_stop_on_a_shard_of_an_older_level():
    with Shards(shards=1, args={HOLD: RELEASED_LEVEL}) as shards:
        shards.add_shard()
        shards.migrate(0, 1, 8000, 16383)
        first, old = shards.servers
        first.stop()
        del first.args[HOLD]
        first.start()
        wait_until("the first shard is ahead", lambda: feature_level(first) > RELEASED_LEVEL)
        ok(shards.admin("ACL", "SETUSER", "author", "on", "nopass", "~*", "+@all"))
        with first.client() as client:
            ok(client.command("AUTH", "author", ""))
            add_rule(client.command, "{a}log", "{a}k")
        ok(shards.admin("ACL", "DELUSER", "author"))
        wait_until("the author is gone", lambda: old.command("ACL", "USERS") == [b"default"])
        ok(old.command("SET", "{a}k", 1))
        assert old.command("XLEN", "{a}log") == 1
        assert (listed(first, "stopped"), listed(old, "stopped")) == ([1], [0])


def test_a_rule_of_an_older_level_has_no_author_and_names_its_readers(start_node):
    node = start_node({HOLD: RELEASED_LEVEL})
    for user in ("author on ~* +@all", "worker on ~log +xreadgroup", "app on ~k* +@all", "gone off ~* +@all"):
        ok(node.command("ACL", "SETUSER", *user.split(), "nopass"))
    with node.client() as client:
        ok(client.command("AUTH", "author", ""))
        add_rule(client.command, "log", "k")
    node.stop()
    del node.args[HOLD]
    ok(node.start().command("ACL", "DELUSER", "author"))
    raise_events(node.command, 1)
    assert listed(node, "author") == [None]
    assert node.command("XLEN", "log") == 1 and listed(node, "readers") == [[b"default", b"worker"]]


def test_bad_rules_are_refused(start_node):
    node = start_node({"maxmemory": "100mb"})
    ok(node.command("SET", "text", 1))
    add_rule(node.command, "log", "replaced", "del", 6000)
    add_rule(node.command, "log", "a", "set", 6000)
    for rule, why in (("s PREFIX a ON expird MAXLEN 1", "unknown event 'expird'"),
                      ("s PREFIX a ON set, MAXLEN 1", "unknown"),
                      ("s PREFIX a ON set MAXLEN 0", "MAXLEN"), ("s PREFIX a ON set MAXLEN 9999999999", "MAXLEN"),
                      ("s ON set PREFIX a MAXLEN 1", "syntax"),
                      ("s PREFIX a ON set MAXLEN 1 VALUES", "VALUES"), ("text PREFIX a ON set MAXLEN 1", "WRONGTYPE")):
        assert why in error_of(node.command("EVENTS", "ADD", *rule.split())), rule
    ok(node.command("ACL", "SETUSER", "app", "on", "nopass", "~a*", "+@all"))
    with node.client() as client:
        ok(client.command("AUTH", "app", ""))
        for stream, prefix in (("a-log", "b"), ("b-log", "a")):
            assert "NOPERM" in error_of(client.command("EVENTS", "ADD", stream, "PREFIX", prefix, "ON", "*", "MAXLEN",
                                                       1))
        assert "NOPERM" in error_of(client.command("EVENTS", "DEL", "log"))
        ok(client.command("SET", "a", 1))
    assert events_in(node.command, "log") == [(1, "set", "a")]
    for number in range(15):
        add_rule(node.command, number, "", "set", 1)
    assert "at most 16" in error_of(node.command("EVENTS", "ADD", "s", "PREFIX", "", "ON", "*", "MAXLEN", 1))


def test_evictions_are_events_and_spare_the_stream(start_node):
    node = start_node({"maxmemory": "8mb", "maxmemory-policy": "allkeys-random"})
    add_rule(node.command, "log", "k", "evicted", 100)
    ok(node.command("XGROUP", "CREATE", "log", "group", 0, "MKSTREAM"))
    with node.client() as client:
        client.pipeline([("SET", f"k{i}", "x" * 200_000) for i in range(500)])
    wait_until("each eviction has its event",
               lambda: events_in(node.command, "log")[-1][0] == int(info(node, "stats")["evicted_keys"]) > 400)
    assert len(node.command("XINFO", "GROUPS", "log")) == 1


def test_events_follow_their_slot(start_shards):
    shards = start_shards()
    assert "hash tag" in error_of(shards.admin("EVENTS", "ADD", "{a}log", "PREFIX", "{a", "ON", "*", "MAXLEN", 9))
    add_rule(shards.leader(1).command, "{a}log", "{a}k")
    for number in range(3):
        ok(shards.command("SET", f"{{a}}k{number}", 1))
        source = shards.owner("{a}")
        shards.migrate(source, 1 - source, 15495, 15495)
    assert events_in(shards.command, "{a}log") == [(n + 1, "set", f"{{a}}k{n}") for n in range(3)]
    ok(shards.admin("CONFIG", "SET", "maxmemory", "8mb"))
    owner = shards.leader(shards.owner("{a}"))
    raise_events(owner.command, 3000, "{a}" + "k" * 1000)
    wait_condition(owner, "events-lost")
    assert owner.command("EVENTS", "RESET", "{a}log") > 0


@pytest.mark.parametrize("count", [5000, pytest.param(100_000, marks=pytest.mark.slow)])
def test_keys_that_expire_together_give_one_event_each_although_the_leader_dies(start_cluster, count):
    cluster = start_cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    add_rule(follower.command, "log", "k", "expired")
    ok(follower.command("EVAL", "for i = 1, ARGV[1] do redis.call('SET', 'k' .. i, 1, 'PX', 500) end return 1", 0,
                        count))
    ok(follower.command("XREAD", "COUNT", 1, "BLOCK", 0, "STREAMS", "log", 0))
    leader.kill()
    wait_until("all keys have expired", lambda: follower.ask("DBSIZE") == 1, 60)
    events = events_in(follower.command, "log")
    assert [seq for seq, _, _ in events] == list(range(1, count + 1))
    assert {key for _, _, key in events} == {f"k{i + 1}" for i in range(count)}


def test_the_recipe_mirrors_hashes_into_sqlite(node, tmp_path):
    def mirrors(wanted):
        with contextlib.suppress(sqlite3.OperationalError), contextlib.closing(sqlite3.connect(tmp_path / "db")) as db:
            return {key: json.loads(fields) for key, fields in db.execute("SELECT * FROM hashes")} == wanted

    for commands, wanted in (
            ([("HSET", "user:1", "a", 1), ("SET", "user:2", "text")], {"user:1": {"a": "1"}}),
            ([("RENAME", "user:1", "user:2"), ("HSET", "user:2", "b", 2)], {"user:2": {"a": "1", "b": "2"}}),
            ([("DEL", "user:2"), ("HSET", "user:3", "a", 3), ("XTRIM", "changes:user:", "MAXLEN", 1)],
             {"user:3": {"a": "3"}}),
            ([("HSET", b"user:\xff", "a", 4)], {"user:3": {"a": "3"}, r"user:\xff": {"a": "4"}}),
            # Like a rollback, this changes a key without an event, and takes the mirror's position from the stream.
            ([("EVENTS", "DEL", "changes:user:"), ("DEL", "user:3", "changes:user:")], {r"user:\xff": {"a": "4"}}),
            ([("FLUSHALL",)], {})):
        for command in commands:
            ok(node.command(*command))
        with subprocess.Popen([paths.ROOT / "examples" / "mirror_sqlite.py", "--url", f"redis://127.0.0.1:{node.port}",
                               "user:", tmp_path / "db"]) as mirror:
            try:
                wait_until("the table is current", lambda: mirrors(wanted))
            finally:
                mirror.kill()
