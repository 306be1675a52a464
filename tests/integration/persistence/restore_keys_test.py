"""`kiwi-ctl restore --match` copies chosen keys into the running cluster (docs/guides/backup.md)."""
import json
import os

import pytest

from testing.ctl import ctl, refusal, succeeded
from testing.events import add_rule
from testing.resp import ok
from testing.wait import wait_until

VALUES = {
    ("SET", "lost:string", "text", "EX", 100_000): ("GET", "lost:string"),
    ("RPUSH", "lost:list", "a", "b"): ("LRANGE", "lost:list", 0, -1),
    ("SADD", "lost:set", 1, 2): ("SMEMBERS", "lost:set"),
    ("ZADD", "lost:zset", 1.5, "a"): ("ZRANGE", "lost:zset", 0, -1, "WITHSCORES"),
    ("HSETEX", "lost:hash", "EX", 100_000, "FIELDS", 1, "f", "v"): ("HPEXPIRETIME", "lost:hash", "FIELDS", 1, "f"),
    ("XADD", "lost:stream", "1-1", "f", "v"): ("XRANGE", "lost:stream", "-", "+"),
}


@pytest.fixture
def node(start_node):
    return start_node()


@pytest.fixture
def backup(tmp_path):
    return tmp_path / "backup"


def in_database(node, index, *command):
    with node.client() as client:
        return client.pipeline([("SELECT", index), command])[1]


@pytest.mark.smoke
def test_keys_return_as_of_a_position_and_other_writes_stay(node, tmp_path):
    archive = tmp_path / "archive"
    succeeded(ctl("archive", archive, "--once", node=node))
    for write in VALUES:
        node.command(*write)
    ok(in_database(node, 3, "SET", "lost:elsewhere", 1))
    ok(node.command("SET", "other", "old"))
    reads = [*VALUES.values(), ("PEXPIRETIME", "lost:string")]
    before = [node.command(*read) for read in reads]
    ok(node.command("FLUSHALL"))
    ok(node.command("MSET", "other", "new", "lost:newer", "new"))
    succeeded(ctl("archive", archive, "--once", node=node))
    position = succeeded(ctl("log", archive, "--command", "flushall")).split()[0]

    restore = ("restore", archive, "--match", "lost:*", "--until-index", position)
    assert "7 to create, 0 to overwrite" in succeeded(ctl(*restore, node=node))
    assert [node.command(*read) for read in reads] == before
    assert in_database(node, 3, "GET", "lost:elsewhere") == b"1"
    assert node.command("MGET", "other", "lost:newer") == [b"new", b"new"]
    again = json.loads(succeeded(ctl("--json", *restore, node=node)))
    assert (again["unchanged"], again["restored"]) == (7, 0)


def test_no_key_is_overwritten_without_consent(node, backup):
    ok(node.command("MSET", "a", "old", "b", "old", "c", "old"))
    succeeded(ctl("backup", backup, node=node))
    node.command("DEL", "a", "c")
    ok(node.command("SET", "b", "new"))
    restore = ("restore", backup, "--match", "a", "--match", "b")
    asked = ctl(*restore, node=node)
    assert "--yes" in refusal(asked) and "1 to create, 1 to overwrite" in asked.stdout
    assert node.command("MGET", "a", "b") == [None, b"new"]
    succeeded(ctl(*restore, "--keep-existing", node=node))
    assert node.command("MGET", "a", "b") == [b"old", b"new"]
    succeeded(ctl(*restore, "--yes", node=node))
    assert node.command("MGET", "a", "b", "c") == [b"old", b"old", None]
    assert "no key" in refusal(ctl("restore", backup, "--match", "typo*", node=node))
    assert "--match" in refusal(ctl("restore", backup, node=node))


def test_an_expired_key_returns_only_with_keep_ttl(node, tmp_path):
    archive = tmp_path / "archive"
    succeeded(ctl("archive", archive, "--once", node=node))
    ok(node.command("SET", "session", 1, "PX", 2000))
    node.command("DEL", "session")
    ok(node.command("SET", "timer", 1, "PX", 2000))
    succeeded(ctl("archive", archive, "--once", node=node))
    position = succeeded(ctl("log", archive, "--command", "del")).split()[0]
    wait_until("the time has passed", lambda: not node.command("EXISTS", "timer"))
    restore = ("restore", archive, "--match", "session", "--until-index", position)
    assert "1 expired" in succeeded(ctl(*restore, node=node))
    assert "restored 1 keys" in succeeded(ctl(*restore, "--keep-ttl", node=node))


def test_hash_fields_that_have_expired_since_are_left_out(node, tmp_path):
    archive = tmp_path / "archive"
    succeeded(ctl("archive", archive, "--once", node=node))
    assert node.command("HSET", "partly", "stays", 1) == 1
    with node.client() as client:
        client.pipeline([*(("HSETEX", key, "PX", 2000, "FIELDS", 1, "f", 1) for key in ("partly", "wholly")),
                         ("DEL", "partly")])
    wait_until("the fields have expired", lambda: not node.command("EXISTS", "wholly"))
    ok(node.command("SET", "wholly", "live"))
    succeeded(ctl("archive", archive, "--once", node=node))
    position = succeeded(ctl("log", archive, "--command", "del")).split()[0]
    restore = ("restore", archive, "--match", "*ly", "--until-index", position)
    first = ctl(*restore, node=node)
    assert "1 to create, 0 to overwrite, 0 unchanged, 1 expired" in succeeded(first)
    assert "1 keys and 1 hash fields have expired" in first.stdout
    assert (node.command("HKEYS", "partly"), node.command("GET", "wholly")) == ([b"stays"], b"live")
    assert "0 to overwrite, 1 unchanged" in succeeded(ctl(*restore, node=node))


def test_the_stream_of_a_live_rule_is_never_overwritten(node, backup):
    for index, key in ((0, "log"), (0, "g"), (2, "log")):
        ok(in_database(node, index, "XADD", key, "*", "old", 1))
    succeeded(ctl("backup", backup, node=node))
    add_rule(node.command, "log", "k")
    ok(node.command("SET", "k", 1))
    entries = node.command("XRANGE", "log", "-", "+")
    for selection in (("log",), ("log", "--to-db", 0), ("g", "--to-prefix", "lo")):
        assert "rewind the readers" in ctl("restore", backup, "--yes", "--match", *selection, node=node).stdout
        assert node.command("XRANGE", "log", "-", "+") == entries


def test_a_key_that_is_too_large_is_named_and_the_others_return(node, backup):
    ok(node.command("MSET", "large", os.urandom(2 << 20), "small", 1))
    succeeded(ctl("backup", backup, node=node))
    ok(node.command("FLUSHALL"))
    ok(node.command("CONFIG", "SET", "proto-max-bulk-len", "1mb"))
    said = refusal(ctl("restore", backup, "--match", "*", node=node))
    assert "large" in said and "proto-max-bulk-len" in said
    assert node.command("KEYS", "*") == [b"small"]


def test_a_missing_database_stops_the_restore_before_any_write(node, start_node, backup):
    ok(node.command("SET", "key", 1))
    ok(in_database(node, 5, "SET", "key", 1))
    succeeded(ctl("backup", backup, node=node))
    small = start_node({"databases": 2})
    assert "no database 5" in refusal(ctl("restore", backup, "--match", "*", node=small))
    assert small.command("DBSIZE") == 0


def test_a_queue_is_rescued_beside_the_live_one(node, backup):
    assert node.command("RPUSH", "jobs", "old") == 1
    ok(in_database(node, 2, "SET", "twice", 2))
    ok(node.command("SET", "twice", 0))
    succeeded(ctl("backup", backup, node=node))
    ok(node.command("LSET", "jobs", 0, "new"))
    for target in (("--to-prefix", "rescued:"), ("--to-db", 5)):
        assert "1 to create, 0 to overwrite" in succeeded(ctl("restore", backup, "--match", "jobs", *target, node=node))
    assert node.command("LPOP", "rescued:jobs") == in_database(node, 5, "LPOP", "jobs") == b"old"
    assert node.command("LRANGE", "jobs", 0, -1) == [b"new"]
    assert "several databases hold twice" in refusal(ctl("restore", backup, "--match", "*", "--to-db", 6, node=node))
    assert in_database(node, 6, "DBSIZE") == 0
