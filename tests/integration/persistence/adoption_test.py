"""A node adopts or reports the RDB files and AOFs in its folder. See docs/guides/migrate.md."""
import os
import re
import shutil
import socket
import string
import time

import pytest

from testing.cluster import wait_condition
from testing.ctl import ctl, succeeded
from testing.keys import KEY_FILE, NONE, new_key, write_keys
from testing.resp import encode, ok
from testing.server import LOG_ENGINES, Server
from testing.wait import wait_until

IGNORED, INCOMPLETE = "file-not-loaded", "adoption-incomplete"
RDB = b"REDIS0009\xfe\x00\x00\x05order\x03old\xff" + bytes(8)
AOF = {"appendonly": "yes"}
LIBRARY = "#!lua name=kept\nredis.register_function('kept', function() return 42 end)"


def write_aof(folder, *increments):
    """Writes a multi-part AOF with RDB as its base."""
    parts = folder / "appendonlydir"
    parts.mkdir()
    (parts / "base.rdb").write_bytes(RDB)
    lines = ["file base.rdb seq 1 type b"]
    for number, content in enumerate(increments):
        (parts / f"{number}.aof").write_bytes(content)
        lines.append(f"file {number}.aof seq {number + 1} type i")
    (parts / "appendonly.aof.manifest").write_text("\n".join(lines) + "\n")


def commands(*calls):
    return b"".join(encode(*call.split()) for call in calls)


def reports(node):
    return node.conditions().keys() & {IGNORED, INCOMPLETE}


def restart(node):
    node.kill()
    return node.start()


def kept_files(node):
    return [file.read_bytes() for file in sorted(node.folder.glob("dump.rdb.kept-*"))]


def save(node, order):
    """Returns the content of the RDB file."""
    ok(node.command("SET", "order", order))
    ok(node.command("SAVE"))
    return (node.folder / "dump.rdb").read_bytes()


def remove_own_files(folder):
    for path in folder.iterdir():
        if not path.name.startswith("dump.rdb"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def test_an_rdb_file_is_adopted_once(start_node, tmp_path):
    source = start_node()
    for call in ("SET string v EX 1000", "RPUSH list a b", "HSET hash f v", "ZADD zset 1 a", "XADD stream 1-1 f v"):
        ok(source.command(*call.split()))
    ok(source.command("SADD", "set", "a", db=3))
    source.command("FUNCTION", "LOAD", LIBRARY)
    ok(source.command("SAVE"))
    folder = tmp_path / "redis"
    folder.mkdir()
    # Without Kiwi's mark and with no checksum, the file is like one of Redis.
    content = (source.folder / "dump.rdb").read_bytes().replace(b"kiwi-cluster", b"other-server")[:-8] + bytes(8)
    (folder / "dump.rdb").write_bytes(content)

    node = start_node(folder=folder)
    assert node.command("DEBUG", "DIGEST") == source.command("DEBUG", "DIGEST")
    assert 0 < node.command("TTL", "string") <= 1000 and node.command("FCALL", "kept", 0) == 42
    ok(node.command("DEL", "list"))
    node.kill()
    assert node.start().command("DBSIZE") == 4
    assert (folder / "dump.rdb").read_bytes() == content and not reports(node)

    node.stop()
    remove_own_files(folder)
    assert node.start().command("DBSIZE") == 0 and reports(node) == {IGNORED}
    ok(node.command("SET", "a", 1))
    assert reports(restart(node)) == {IGNORED}


def test_the_adopted_file_and_the_last_save_raise_nothing(start_node, tmp_path):
    folder = tmp_path / "first"
    folder.mkdir()
    (folder / "dump.rdb").write_bytes(RDB)
    node = start_node(folder=folder)
    assert node.command("LASTSAVE") == 0 and not reports(node)
    save(node, "new")
    save(node, "newer")
    assert not reports(restart(node)) and kept_files(node) == [RDB]
    node.stop()
    assert not reports(start_node(folder=shutil.copytree(folder, tmp_path / "copy", copy_function=shutil.copy)))


@pytest.mark.parametrize("backup", ["of redis", "earlier", "last"])
def test_a_restored_file_is_reported_and_kept(node, backup):
    content = {"of redis": RDB, "earlier": save(node, "old"), "last": save(node, "old" if backup == "last" else "new")}
    ok(node.command("FLUSHALL"))
    node.stop()
    (node.folder / "dump.rdb").write_bytes(content[backup])
    assert node.start().command("DBSIZE") == 0 and reports(node) == {IGNORED}
    save(node, "newest")
    assert kept_files(node) == [content[backup]]
    advice = re.search("`kiwi-ctl (.*)`", restart(node).conditions()[IGNORED])[1].split()
    succeeded(ctl(*advice, "--yes", node=node))
    assert node.command("GET", "order") == b"old"
    os.remove(advice[-1])
    wait_until("the condition ends", lambda: not reports(node))


def test_the_adopted_file_is_reported_if_it_is_put_back(start_node, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(RDB)
    node = start_node(folder=tmp_path)
    (tmp_path / "dump.rdb").write_bytes(RDB)
    wait_condition(node, IGNORED)


def test_a_file_of_kiwi_is_adopted_with_its_age(node):
    save(node, "old")
    node.stop()
    remove_own_files(node.folder)
    os.utime(node.folder / "dump.rdb", (time.time() - 50 * 3600,) * 2)
    assert node.start().command("GET", "order") == b"old"
    assert reports(restart(node)) == {INCOMPLETE} and "50 hours" in node.conditions()[INCOMPLETE]
    (node.folder / "adoption-notes.txt").unlink()
    wait_until("the condition ends", lambda: not reports(node))


def save_and_stop(node):
    ok(node.command("SAVE"))
    node.stop()


@pytest.mark.parametrize("end", [save_and_stop, Server.kill])
@pytest.mark.parametrize("call, adopts", [
    (["GET", "a"], True), (["SET", "a", 1, "PX", 1], False), (["ACL", "SETUSER", "app"], False),
    (["FUNCTION", "LOAD", LIBRARY], False), (["ACL", "SETUSER", "default", "-keys"], False)])
def test_only_a_node_that_has_never_held_data_adopts(node, end, call, adopts):
    ok(node.command(*call))
    end(node)
    (node.folder / "dump.rdb").write_bytes(RDB)
    assert (node.start().command("GET", "order"), reports(node)) == ((b"old", set()) if adopts else (None, {IGNORED}))


def test_an_unused_node_does_not_adopt_its_own_save(node):
    ok(node.command("SAVE"))
    assert not reports(restart(node))


def test_a_member_reports_a_file(cluster):
    cluster.wait_serving()
    follower = cluster.followers()[0]
    (follower.folder / "dump.rdb").write_bytes(RDB)
    wait_condition(restart(follower), IGNORED)
    wait_until("the follower serves", lambda: follower.ask("EXISTS", "order") == 0)


@pytest.mark.parametrize("before, after", [(b"old", b"new"), (None, b"new"), (b"old", None)])
def test_a_failed_start_decides_nothing(before, after):
    node = Server()
    dump = node.folder / "dump.rdb"
    if before:
        dump.write_bytes(RDB)
    with socket.create_server(("127.0.0.1", node.port)):
        assert "cannot listen" in node.refused_start()
    dump.write_bytes(RDB.replace(b"old", after)) if after else dump.unlink()
    assert node.start().command("GET", "order") == after and not reports(node)


def test_an_encrypted_node_needs_consent(tmp_path):
    key = new_key()
    node = Server({KEY_FILE: write_keys(tmp_path / "keys", key)})
    (node.folder / "dump.rdb").write_bytes(RDB)
    assert "none --decrypt-only" in node.refused_start()
    write_keys(tmp_path / "keys", key, NONE)
    node.start()
    write_keys(tmp_path / "keys", key)
    assert restart(node).command("GET", "order") == b"old"


def test_search_indexes_come_from_an_aof(start_node, tmp_path):
    write_aof(tmp_path, commands(
        "FT._CREATEIFNX books PREFIX 1 book: SCHEMA title TEXT", "FT._ALTERIFNX books SCHEMA ADD year NUMERIC",
        "FT._ALIASADDIFNX shelf books", "HSET book:1 title dune year 1965", "HSET draft:1 title x",
        "_FT.CREATE drafts PREFIX 1 draft: SCHEMA title TEXT", "FT._DROPINDEXIFX drafts DD",
        "FT.CREATE dropped SCHEMA a UNKNOWN", "FT._DROPINDEXIFX dropped _FORCEKEEPDOCS",
        "FT.CREATE exotic SCHEMA a UNKNOWN"))
    node = restart(start_node(AOF, folder=tmp_path))
    wait_until("it is built", lambda: node.ask("FT.SEARCH", "shelf", "@year:[0 2000]", "NOCONTENT") == [1, b"book:1"])
    assert node.command("FT._LIST") == [b"books"] and node.command("EXISTS", "draft:1") == 0
    assert re.findall(r"FT\.\S+ (\w+) was not", node.conditions()[INCOMPLETE]) == ["exotic"]


@pytest.mark.parametrize("module, count", [("graphdata", 0), ("ft_index0", 0), ("graphdata", 1), ("ft_index0", 1)])
def test_only_the_record_of_an_unused_module_is_skipped_silently(tmp_path, module, count):
    letters = string.ascii_uppercase + string.ascii_lowercase + string.digits + "-_"
    module_id = sum(letters.index(letter) << (58 - 6 * i) for i, letter in enumerate(module))
    record = b"\xf7\x81" + module_id.to_bytes(8, "big") + bytes([2, 1, 2, count, 0])
    (tmp_path / "dump.rdb").write_bytes(RDB[:9] + record + RDB[9:])
    node = Server(folder=tmp_path)
    if count and module == "graphdata":
        assert "module graphdata" in node.refused_start()
    else:
        assert node.start().command("GET", "order") == b"old" and reports(node) == ({INCOMPLETE} if count else set())


@pytest.mark.parametrize("name", ["dump.rdb", "appendonly.aof"])
def test_expired_keys_take_no_room(start_node, tmp_path, name):
    expired = b"".join(b"\xfc\5" + bytes(7) + b"\0\5%05d\1v" % key for key in range(50_000))
    (tmp_path / name).write_bytes(RDB[:11] + expired + RDB[11:])
    node = start_node(AOF, folder=tmp_path)
    assert node.command("DBSIZE") == 1 and b"expired_keys:0" in node.command("INFO", "stats")


def test_an_aof_is_replayed_without_expiring_keys_early(start_node, tmp_path):
    write_aof(tmp_path, commands("SET session 1 PXAT 5", "INCR session", "SET x 1 PXAT 5", "SELECT 2", "PUT b 999 1"),
              commands("MULTI", "PERSIST session", "APPEND order er", "EXEC", "PFCOUNT visits", "MULTI", "DEL order")
              + b"*1\r\n$4\r\nEX")
    (tmp_path / "dump.rdb").write_bytes(b"an older file")
    node = start_node(AOF | {"rename-command": "SETEX PUT"}, folder=tmp_path)
    assert node.command("MGET", "order", "session", "x") == [b"older", b"2", None]
    assert node.command("GET", "b", db=2) == b"1"
    assert node.command("DBSIZE") == 2 and not reports(node)

    node.stop()
    (tmp_path / "appendonlydir" / "1.aof").write_bytes(commands("SET later 1"))
    assert node.start().command("GET", "later") is None
    assert "appendonly.aof.manifest" in node.conditions()[IGNORED]


@pytest.mark.parametrize("increments, args, reason", [
    ([commands("SET a 1")[:-2]], {"aof-load-truncated": "no"}, "incomplete"),
    ([commands("MULTI", "SET a 1"), commands("SET b 1")], {}, "incomplete"),
    ([commands("SET a 1", "SET b 1").replace(b"$1", b"$91", 1)], {}, "a length is damaged"),
    ([commands("SET a 1", "SET b 1").replace(b"*3", b"*7", 1)], {}, "a length is damaged"),
    ([commands("MULTI", "SET a 1", "EXEB", "SET b 1")], {}, "no EXEC"),
    ([commands("BF.ADD filter a")], {}, "cannot replay its command"),
    ([commands("INCR order")], {}, "not an integer"),
    ([commands("SELECT 16")], {}, "raise the option databases"),
    ([b"garbage\r\n"], {}, "0.aof"),
])
def test_a_node_that_cannot_load_everything_does_not_start(tmp_path, increments, args, reason):
    write_aof(tmp_path, *increments)
    node = Server(AOF | args, folder=tmp_path)
    assert reason in node.refused_start()
    shutil.rmtree(tmp_path / "appendonlydir")
    with node:
        assert node.command("DBSIZE") == 0


def test_a_truncated_rdb_file_gives_no_part(tmp_path):
    (tmp_path / "dump.rdb").write_bytes(RDB[:-9])
    assert "cannot adopt" in Server(folder=tmp_path).refused_start()


def test_a_file_does_not_take_the_place_of_an_interrupted_restore(tmp_path):
    (tmp_path / "dump.rdb").write_bytes(RDB)
    (tmp_path / "staged" / "checkpoint.partial").mkdir(parents=True)
    assert "a restore was cut short" in Server(folder=tmp_path).refused_start()


@pytest.mark.suite("durability")
def test_a_kill_during_a_save_raises_nothing(node, chance):
    save(node, "old")
    for number in range(40):
        ok(node.command("SET", "order", number))
        ok(node.command("BGSAVE"))
        time.sleep(chance.uniform(0, 0.03))
        assert not reports(restart(node)) and kept_files(node) == []


@pytest.mark.suite("durability")
def test_a_kill_in_each_phase_of_an_adoption_loses_nothing(start_reference, tmp_path, pytestconfig, chance):
    """With -s --megabytes=2000, this also compares the time with that of Valkey's start."""
    keys = (pytestconfig.option.megabytes or 50) * 1000
    with open(tmp_path / "dump.rdb", "wb") as file:
        file.write(RDB[:11])
        file.writelines(b"\0\x08%08d\x43\xe8" % key + chance.randbytes(1000) for key in range(keys))
        file.write(RDB[-9:])
        os.fsync(file.fileno())

    def digest_after(name, start):
        began = time.monotonic()
        server = start()
        print(f"{name}: {time.monotonic() - began:.1f} s")
        digest = server.command("DBSIZE"), server.command("DEBUG", "DIGEST", timeout=600)
        server.kill()
        return digest

    assert digest_after("Valkey", lambda: start_reference(folder=tmp_path))[0] == keys
    node = Server(folder=tmp_path)
    expected = digest_after("Kiwi", node.start)
    assert expected[0] == keys
    for sign in ("kiwi.lock", "identity", "state/checkpoint*", "state/checkpoint", "file-ledger", "dump.rdb.adopted"):
        remove_own_files(tmp_path)
        (tmp_path / "dump.rdb.adopted").unlink(missing_ok=True)
        node.start(wait=False)
        while node.check_alive() and not any(tmp_path.glob(sign)):
            time.sleep(0.0005)
        node.kill()
        assert digest_after(f"Kiwi, killed when {sign} appeared", node.start) == expected


def test_a_single_node_in_cluster_mode_serves_what_it_adopts(start_node, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(RDB)
    assert start_node({"cluster-enabled": "yes"}, folder=tmp_path).command("GET", "order") == b"old"


def test_declined_persistence_keeps_only_what_is_saved(start_node, tmp_path):
    declined = {"save": "", "appendonly": "no"}
    (tmp_path / "dump.rdb").write_bytes(RDB)
    with Server(declined, folder=tmp_path) as node:
        assert node.command("CONFIG", "GET", "maxmemory-policy")[1] == b"noeviction"
        assert node.command("GET", "order") == b"old"
        for value in (b"first", b"second"):
            assert node.command("SET", "saved", value) == node.command("SAVE") == "OK"
            assert node.command("SET", "unsaved", 1) == "OK"
            node.kill()
            node.start()
            assert node.command("MGET", "order", "saved", "unsaved") == [b"old", value, None]
        assert reports(node) == set() and {path.suffix for path in tmp_path.iterdir()} <= {".rdb", ".log"}
    start_node(folder=tmp_path).stop()
    assert start_node(declined, folder=tmp_path).command("GET", "order") == b"old"


@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_text_logs_in_the_folder_of_the_raft_log_are_left_alone(start_node, tmp_path, engine):
    logs = tmp_path / "data" / "log"
    (logs / "old").mkdir(parents=True)
    names = ("6379.log", "1.log", "redis.log.1.gz", "old/redis.log")
    for name in names:
        (logs / name).write_text("text")
    (logs.parent / "dump.rdb").write_bytes(RDB)
    node = start_node({"dir": logs.parent, "logfile": logs / "redis.log", "storage.backend": engine})
    ok(node.command("SET", "new", "logged"))
    node.kill()
    assert node.start().command("MGET", "order", "new") == [b"old", b"logged"]
    assert all((logs / name).read_text() == "text" for name in names)
