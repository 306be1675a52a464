"""SAVE, BGSAVE and the option `save` write the RDB file that CONFIG GET names, or say why they cannot."""
import os
import pathlib
import random
import shutil

import pytest

import golden_data
from testing import paths, redis_diff
from testing.ctl import ctl, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.replication import differences
from testing.resp import error_of, info, ok
from testing.server import Server
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.upgrades import HOLD, RELEASED_LEVEL
from testing.wait import wait_until

LIBRARY = "#!lua name=saved\nredis.register_function('saved', function() return 42 end)"


def persistence(node):
    with node.client() as client:
        return info(client, "persistence")


def rdb_file(node):
    folder, name = (node.command("CONFIG", "GET", option)[1].decode() for option in ("dir", "dbfilename"))
    return pathlib.Path(folder, name)


def await_save(node):
    wait_until("the save has ended", lambda: persistence(node)["rdb_bgsave_in_progress"] == "0")
    return persistence(node)["rdb_last_bgsave_status"]


def background_save(node):
    assert node.command("BGSAVE") == "Background saving started"
    assert await_save(node) == "ok"


def begin_endless_save(node):
    ok(node.command("DEBUG", "POPULATE", 2000, "key", 1000))
    ok(node.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", 1))
    assert node.command("BGSAVE") == "Background saving started"


@pytest.mark.parametrize("peer", ["reference", *(pytest.param(name, marks=pytest.mark.suite("applications"))
                                                 for name in ("valkey", "redis"))])
@pytest.mark.smoke
def test_other_servers_load_the_same_data(node, client, start_reference, tmp_path, peer):
    """The reference server is too old for hash fields with a TTL."""
    for reply in client.pipeline(list(golden_data.before_checkpoint())):
        ok(reply)
    client.pipeline([("SELECT", 3), ("SET", "elsewhere", 1, "EX", 1000), ("SELECT", 0), ("FUNCTION", "LOAD", LIBRARY)])
    ok(client.command("HPEXPIREAT", "hash:fields", golden_data.FAR_FUTURE_MS + 9, "FIELDS", 1, "late"))
    field_times = ("HPEXPIRETIME", "hash:fields", "FIELDS", 3, "kept", "early", "late")
    if peer == "reference":
        ok(client.command("HPERSIST", *field_times[1:]))
    if peer == "redis":
        ok(client.command("CONFIG", "SET", "storage.rdb-dialect", "redis"))
    background_save(node)

    (tmp_path / "copy").mkdir()
    shutil.copy(rdb_file(node), tmp_path / "copy")
    other = start_reference(folder=tmp_path / "copy", binary=None if peer == "reference" else paths.peer(peer))
    wait_until("the file is loaded", lambda: other.ask("FCALL", "saved", 0) == 42)
    assert differences(redis_diff.Client(node.port, 2), redis_diff.Client(other.port, 2)) == []
    assert peer == "reference" or other.command(*field_times) == node.command(*field_times)


@pytest.mark.parametrize("dialect, header", [("valkey", b"VALKEY080"), ("redis", b"REDIS0012")])
def test_kiwi_imports_expiring_fields_in_both_dialects(start_node, dialect, header):
    node, copy = start_node({"storage.rdb-dialect": dialect}), start_node()
    ok(node.command("HSET", "h", "a", 1, "b", 2, "c", 3))
    for field, ms in (("b", 7), ("c", 0)):
        ok(node.command("HPEXPIREAT", "h", golden_data.FAR_FUTURE_MS + ms, "FIELDS", 1, field))
    ok(node.command("SAVE"))
    assert rdb_file(node).read_bytes().startswith(header)
    succeeded(ctl("import", rdb_file(node), node=copy))
    for read in (("HPEXPIRETIME", "h", "FIELDS", 3, *"abc"), ("HMGET", "h", *"abc")):
        assert copy.command(*read) == node.command(*read)


def test_the_fields_describe_the_file_and_not_the_checkpoint(node):
    def fields():
        now = persistence(node)
        assert node.command("LASTSAVE") == int(now["rdb_last_save_time"])
        return int(now["rdb_last_save_time"]), int(now["rdb_saves"]), now["rdb_changes_since_last_save"] != "0"

    ok(node.command("SET", "a", 1))
    ok(node.command("RAFT.CHECKPOINT"))
    assert fields() == (0, 0, True) and not rdb_file(node).exists()
    ok(node.command("SAVE"))
    assert fields() == (int(rdb_file(node).stat().st_mtime), 1, False)

    os.utime(rdb_file(node), (1000, 1000))
    ok(node.command("SET", "a", 2))
    ok(node.command("RAFT.CHECKPOINT"))
    unfinished = node.folder / "dump.rdb.partial"
    unfinished.write_bytes(b"REDIS")
    node.kill()
    node.start()
    assert fields() == (1000, 0, True) and not unfinished.exists()


def test_a_follower_saves_all_acknowledged_writes(cluster):
    leader, follower = cluster.wait_serving(), cluster.followers()[0]
    ok(leader.command("SET", "a", "acknowledged"))
    background_save(follower)
    assert b"acknowledged" in rdb_file(follower).read_bytes()


def test_save_points_and_shutdowns_write_the_file(start_node):
    node = start_node({"dbfilename": "other.rdb"})
    file = rdb_file(node)
    ok(node.command("SET", "a", "by a save point"))
    ok(node.command("CONFIG", "SET", "save", "3600 1 1 1"))
    wait_until("the file is written", lambda: file.exists() and b"by a save point" in file.read_bytes())

    for points, words, saves in (("3600 1", None, True), ("3600 1", [], True), ("3600 1", ["NOSAVE"], False),
                                 ("", ["SAVE", "NOW"], True), ("", None, False)):
        value = random.randbytes(16)
        ok(node.command("CONFIG", "SET", "save", points))
        ok(node.command("SET", "a", value))
        if words is None:
            node.stop()
        else:
            with pytest.raises(ConnectionError):
                node.command("SHUTDOWN", *words)
            node.expect_exit(0)
        assert (value in file.read_bytes()) == saves, (points, words)
        node.start()


def test_a_running_save_can_be_cancelled_and_does_not_hold_up_a_shutdown(node):
    assert node.command("BGSAVE", "foo") == "ERR syntax error"
    assert "not in progress" in error_of(node.command("BGSAVE", "CANCEL"))
    begin_endless_save(node)
    assert node.command("BGSAVE", "SCHEDULE") == "ERR Background save already in progress"
    assert node.command("BGSAVE", "CANCEL") == "Background saving cancelled"
    await_save(node)
    assert node.command("LASTSAVE") == 0
    assert node.command("BGSAVE") == "Background saving started"
    node.stop()
    assert not list(node.folder.glob("dump.rdb*"))


@pytest.mark.parametrize("signal", [False, True], ids=["SAVE", "SIGTERM"])
def test_a_save_in_the_foreground_ignores_the_rate_limit_of_checkpoints(node, signal):
    begin_endless_save(node)
    value = random.randbytes(16)
    ok(node.command("SET", "last", value))
    if signal:
        ok(node.command("CONFIG", "SET", "shutdown-on-sigterm", "save"))
        node.stop()
    else:
        ok(node.command("SAVE"))
    assert value in (node.folder / "dump.rdb").read_bytes()


@pytest.mark.parametrize("reason", ["encrypted", "memory"])
def test_a_node_that_must_not_write_the_file_says_so(start_node, tmp_path, reason):
    keys = {KEY_FILE: write_keys(tmp_path / "keys", new_key())}
    node = start_node(keys if reason == "encrypted" else {"storage.backend": "memory"})
    for command in (("SAVE",), ("BGSAVE",), ("SHUTDOWN", "SAVE"), ("CONFIG", "SET", "save", "1 1")):
        assert reason in error_of(node.command(*command)), command
    assert await_save(node) == "err" and not rdb_file(node).exists()


@pytest.mark.needs("namespaces")
def test_a_save_leaves_room_for_the_log():
    """The values compress in the log and the checkpoint, but not in the RDB file."""
    node = SmallDiskServer(SmallDisk(64)).start()
    ok(node.command("SAVE"))
    before = next(node.disk.inside().rglob("dump.rdb"))
    content = before.read_bytes()
    for key in range(6):
        ok(node.command("SETRANGE", key, 10 << 20, "x"))
    assert node.command("BGSAVE") == "Background saving started"
    assert await_save(node) == "err"
    assert "too little space" in error_of(node.command("SAVE"))
    assert before.read_bytes() == content and not before.with_name("dump.rdb.partial").exists()
    ok(node.command("SET", "a", 1))
    assert "out of space" not in node.log.read_text()


def test_the_file_cannot_be_aimed_at_another_path(node):
    for option in ("dir", "dbfilename"):
        assert error_of(node.command("CONFIG", "SET", option, "other.rdb"))
    for name in ("identity", "../dump.rdb"):
        assert "ends in .rdb" in Server({"dbfilename": name}).refused_start()


def test_an_aof_is_not_promised(start_node):
    node = start_node({"raft.fsync": "no"})
    for setting in (("appendfsync", "always"), ("appendonly", "yes")):
        assert "raft.fsync" in error_of(node.command("CONFIG", "SET", *setting))
    ok(node.command("CONFIG", "SET", "appendonly", "yes", "appendfsync", "no"))
    (node.folder / "appendonlydir").mkdir()
    assert "never updates" in error_of(node.command("BGREWRITEAOF"))


def test_options_that_ask_for_missing_behaviour_are_refused(client):
    for setting in (("import-mode", "yes"), ("locale-collate", "de_DE"), ("shutdown-on-sigterm", "safe")):
        assert error_of(client.command("CONFIG", "SET", *setting)), setting


def test_a_stream_is_exported_as_valkey_exports_it(node, start_reference, start_node):
    old, reference = start_node({HOLD: RELEASED_LEVEL}), start_reference({"rdbcompression": "no"})
    for server in (node, old, reference):
        for command in ("XADD s 1-1 a 1", "XADD s 2-1 a 2", "XADD s 3-1 b 3 c 4", "XDEL s 2-1"):
            ok(server.command(*command.split()))
    # Only the type and the footer differ.
    expected = reference.command("DUMP", "s")[1:-10]
    script = ("EVAL", "redis.call('SET', 'written', 1) return redis.call('DUMP', 's')", 0)
    assert node.command("DUMP", "s")[1:-10] == node.command(*script)[1:-10] == expected
    assert b"\xff\xff" in old.command(*script)[:30], "below its level, a logged DUMP states no number of elements"
    for server in (node, old):
        ok(server.command("SAVE"))
        assert expected in (server.folder / "dump.rdb").read_bytes()
