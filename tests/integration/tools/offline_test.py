"""kiwi-ctl check, log and salvage, which work on files."""
import hashlib
import re
import socket
import subprocess

import pytest

from testing.checkpoints import make_unloadable
from testing.ctl import ctl, ctl_command, succeeded
from testing.resp import TIMEOUT_SECONDS, encode, ok
from testing.server import FAULTS, LOG_ENGINES
from testing.suites import slow_except


def refused(result):
    assert result.returncode == 1, result
    return result.stderr


def contents(folder):
    return {path: (path.stat().st_mtime_ns, path.is_file() and hashlib.sha1(path.read_bytes()).digest())
            for path in folder.rglob("*")}


def flip_bit(path, offset):
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


def commands(folder, *options):
    """Returns the lines of `kiwi-ctl log` from the user on."""
    return [line[line.index("user="):] for line in succeeded(ctl("log", folder, *options)).splitlines()]


@pytest.mark.parametrize("engine", slow_except("segments", LOG_ENGINES))
def test_the_tools_read_every_engine_and_change_nothing(start_node, tmp_path, engine):
    node = start_node({"raft.log-engine": engine, "raft.log-dir": tmp_path / "log"})
    ok(node.command("SET", "a", 1))
    assert bool(list(node.folder.glob("state/db-*/CURRENT"))) == (engine != "segments")
    tools = [("check", node.folder), ("log", node.folder), ("salvage", node.folder, tmp_path / "backup")]
    for tool in tools:
        assert f"in use by process {node.process.pid}" in refused(ctl(*tool))
    node.kill()

    before = contents(node.folder), contents(tmp_path / "log")
    (tmp_path / "scratch").mkdir()
    check, log, salvage = [succeeded(ctl(*tool, env={"TMPDIR": str(tmp_path / "scratch")})) for tool in tools]
    assert "no damage found" in check and "keys=1" in salvage and "warning" not in salvage
    assert re.search(r"^\d+:\d+ term=\d+ time=20\d\d-\d\d-\d\dT[\d:.]+Z user=default db=0 SET a 1$", log, re.M)
    assert (contents(node.folder), contents(tmp_path / "log")) == before
    assert not contents(tmp_path / "scratch")

    (tmp_path / "log").rename(tmp_path / "moved")
    assert "the log is missing" in refused(ctl("check", node.folder))
    succeeded(ctl("check", node.folder, "--log-dir", tmp_path / "moved"))


def test_check_names_each_damaged_file(node):
    for i in range(20):
        ok(node.command("SET", i, f"value {i:02}" * 200))
    node.stop()
    segment = next(path for path in (node.folder / "log").glob("*.segment") if b"value 03" in path.read_bytes())
    flip_bit(segment, segment.read_bytes().index(b"value 03"))
    flip_bit(node.folder / "state" / "checkpoint", -1)
    said = refused(ctl("check", node.folder))
    assert f"{node.folder}/log" in said and segment.name in said and "kiwi-ctl-" not in said
    assert re.search(rf"{node.folder}/state/checkpoint: block \d+ is damaged", said)
    assert segment.name in refused(ctl("log", node.folder))


def test_check_refuses_what_is_no_backup(node, tmp_path):
    ok(node.command("SET", "a", 1))
    backup = tmp_path / "backup"
    succeeded(ctl("backup", backup, node=node))
    assert "keys=1" in succeeded(ctl("check", backup))
    backup.write_bytes(backup.read_bytes()[:-24])
    assert "lacks its last block" in refused(ctl("check", backup))
    assert "not a data directory" in refused(ctl("check", tmp_path))
    assert "No such file" in refused(ctl("check", tmp_path / "missing" / "backup"))
    assert not (tmp_path / "missing").exists()


def test_log_filters_commands_and_hides_passwords(node, client):
    ok(client.command("ACL", "SETUSER", "anna", "on", ">secret", "~*", "+@all"))
    client.pipeline([("AUTH", "anna", "secret"), ("SELECT", 2), ("SET", "a b", "x" * 100), ("MULTI",), ("INCR", "n"),
                     ("DEL", "n"), ("EXEC",), ("ONCE", "receipt", 100, "INCR", "m"),
                     ("EVAL", "redis.call('set', 'c', 1)", 0), ("CONFIG", "SET", "requirepass", "secret")])
    node.stop()

    everything = succeeded(ctl("log", node.folder, "--whole"))
    assert "_user-set anna (redacted)" in everything and "x" * 100 in everything
    assert "secret" not in everything and hashlib.sha256(b"secret").hexdigest()[:16] not in everything
    assert commands(node.folder, "--command", "set") == [f'user=anna db=2 SET "a b" {"x" * 64}...(100 bytes)']
    in_transaction, once = commands(node.folder, "--command", "Incr")
    assert in_transaction == "user=anna db=2 (exec) INCR n" and once.endswith("INCR m")
    (script,) = commands(node.folder, "--command", "evalsha")
    assert "redis.call" in script
    index = re.search(r"^(\d+):\d+ .* SET ", everything, re.M)[1]
    chosen = succeeded(ctl("log", node.folder, "--from", index, "--to", index))
    assert set(re.findall(r"^\d+", chosen, re.M)) == {index}


def test_salvage_repeats_random_choices(node, client, start_node, tmp_path):
    client.pipeline([("SADD", "set", *range(100)), ("MULTI",), ("SET", "a", 1), ("SET", "b", 1), ("EXEC",),
                     ("SPOP", "set", 50), ("EVAL", "redis.call('set', 'c', math.random(1e9))", 0)])
    state = [("SORT_RO", "set"), ("MGET", "a", "b", "c")]
    expected = client.pipeline(state)
    node.stop()
    succeeded(ctl("salvage", node.folder, tmp_path / "backup"))
    with start_node({"restore-from": tmp_path / "backup"}).client() as restored:
        assert restored.pipeline(state) == expected


def test_salvage_drops_only_the_unloadable_keys_of_a_backup(node, client, start_node, tmp_path):
    # The values lie inside their objects, beside them among others, and in blocks of their own.
    for name in ("good", "broken", "other"):
        client.pipeline([("SET", f"{{a}}{name}-small", 1), ("XADD", f"{{a}}{name}-stream", "1-1", "f", "v"),
                         ("SET", f"{{a}}{name}-large", "x" * 300_000)])
    broken = ["{a}broken-small", "{a}broken-stream", "{a}broken-large"]
    backup, salvaged = tmp_path / "backup", tmp_path / "salvaged"
    succeeded(ctl("backup", backup, node=node))
    make_unloadable(backup, *broken)

    assert sorted(re.findall(r"^unloadable db=0 .* key=(.*)", refused(ctl("check", backup)), re.M)) == sorted(broken)
    assert "a malformed value" in refused(ctl("salvage", backup, salvaged))
    succeeded(ctl("salvage", backup, salvaged, "--drop-unloadable-keys"))
    assert succeeded(ctl("check", salvaged)).count("dropped db=0") == 3
    ok(client.command("DEL", *broken))
    assert start_node({"restore-from": salvaged}).command("DEBUG", "DIGEST") == client.command("DEBUG", "DIGEST")


def test_backup_leaves_no_file_that_does_not_load(node, tmp_path):
    ok(node.command("SET", "broken", 1))
    sent = tmp_path / "sent"
    succeeded(ctl("backup", sent, node=node))
    make_unloadable(sent, "broken")

    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(TIMEOUT_SECONDS)
        command = ctl_command("--node", f"127.0.0.1:{server.getsockname()[1]}",
                              "backup", "--local", tmp_path / "backup")
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process, server.accept()[0] as connection:
            for piece in (sent.read_bytes(), b""):
                assert b"RAFT.FETCH_BACKUP" in connection.recv(1000)
                connection.sendall(encode("index", 1, "term", 1, "piece", piece))
            said = process.communicate(timeout=TIMEOUT_SECONDS)[1]
    assert process.returncode == 1 and "does not load" in said and "key=broken" in said
    assert not list(tmp_path.glob("backup*"))


def test_check_warns_of_writes_that_a_stopped_machine_may_have_lost(start_node):
    node = start_node({"raft.fsync": "everysec", **FAULTS, "fault.boot-id": "earlier"})
    node.kill()
    assert "may have lost acknowledged writes" in succeeded(ctl("check", node.folder))
