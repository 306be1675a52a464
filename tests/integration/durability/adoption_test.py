"""The first start of a single node adopts the files of Redis or Valkey. See docs/guides/migrate.md."""
import shutil

import pytest

from testing.resp import encode, ok
from testing.server import Server
from testing.wait import wait_until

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
    assert (folder / "dump.rdb").read_bytes() == content

    node.stop()
    for path in folder.iterdir():
        if not path.name.startswith("dump.rdb"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    assert node.start().command("DBSIZE") == 0


def test_an_aof_is_replayed_without_expiring_keys_early(start_node, tmp_path):
    write_aof(tmp_path, commands("SET session 1 PXAT 5", "INCR session", "SET x 1 PXAT 5", "SELECT 2", "PUT b 999 1"),
              commands("MULTI", "PERSIST session", "APPEND order er", "EXEC", "PFCOUNT visits", "MULTI", "DEL order")
              + b"*1\r\n$4\r\nEX")
    (tmp_path / "dump.rdb").write_bytes(b"an older file")
    node = start_node(AOF | {"rename-command": "SETEX PUT"}, folder=tmp_path)
    assert node.command("MGET", "order", "session", "x") == [b"older", b"2", None]
    assert node.command("GET", "b", db=2) == b"1"
    wait_until("the expired key is removed", lambda: node.command("DBSIZE") == 2)

    node.stop()
    (tmp_path / "appendonlydir" / "1.aof").write_bytes(commands("SET later 1"))
    assert node.start().command("GET", "later") is None
    wait_until("the log warns", lambda: "has changed its data since" in node.log.read_text())


@pytest.mark.parametrize("increments, args, reason", [
    ([commands("SET a 1")[:-2]], {"aof-load-truncated": "no"}, "incomplete"),
    ([commands("MULTI", "SET a 1"), commands("SET b 1")], {}, "incomplete"),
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


def test_an_interrupted_adoption_is_repeated(start_node, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(RDB)
    (tmp_path / "staged" / "checkpoint.partial").mkdir(parents=True)
    assert start_node(folder=tmp_path).command("GET", "order") == b"old"


def test_a_single_node_in_cluster_mode_serves_what_it_adopts(start_node, tmp_path):
    (tmp_path / "dump.rdb").write_bytes(RDB)
    assert start_node({"cluster-enabled": "yes"}, folder=tmp_path).command("GET", "order") == b"old"


def test_declined_persistence_needs_no_disk_unless_the_node_has_data(start_node, tmp_path):
    declined = {"save": "", "appendonly": "no"}
    (tmp_path / "dump.rdb").write_bytes(RDB)
    with Server(declined, folder=tmp_path) as node:
        assert node.command("CONFIG", "GET", "maxmemory-policy")[1] == b"noeviction"
        assert node.command("DBSIZE") == 0 and {path.suffix for path in tmp_path.iterdir()} <= {".rdb", ".log"}
    start_node(folder=tmp_path).stop()
    assert start_node(declined, folder=tmp_path).command("GET", "order") == b"old"
