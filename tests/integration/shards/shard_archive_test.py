"""One archiver follows all shards, and every command reads their archives as one (docs/guides/backup.md)."""
import os
import re
import shutil
from time import sleep

import pytest

from testing.ctl import Background, ctl, ctl_command, on_raft_ports, recover, refusal, succeeded, try_recover
from testing.paths import is_sanitized
from testing.resp import ok
from testing.shards import raft_address, shard_status, start_uninitialized
from testing.wait import wait_until

KEYS = {f"key{i}": f"value{i}".encode() for i in range(100)}


@pytest.fixture
def archive(tmp_path):
    return tmp_path / "archive"


def fill(shards):
    for key, value in KEYS.items():
        ok(shards.command("SET", key, value))


def contents(shards):
    values = {key: shards.command("GET", key) for key in KEYS}
    return {key: value for key, value in values.items() if value is not None}


def catch_up(shards, archive, *options):
    return succeeded(ctl(*options, "archive", archive, "--once", node=shards.servers[0]))


def pass_a_millisecond():
    """Gives the next write a later time than all earlier ones, so that a time separates them."""
    sleep(0.005)


def mark(shards, archive, index, name):
    """Writes to a shard, and returns the time of that write once a running archiver has stored it."""
    pass_a_millisecond()
    ok(shards.command("SET", shards.key_on(index, "mark"), name))
    line = wait_until(f"{name} is archived", lambda: ctl("log", archive, "--match", name).stdout, pause=0.1)
    return re.search(r"time=(\S+)", line)[1]


def test_every_command_takes_the_archive_of_all_shards(start_shards, start_node, archive):
    shards = start_shards(2)
    first, second = shards.servers
    fill(shards)
    assert "shard 2: archived index=" in catch_up(shards, archive)
    shards.migrate(0, 1, 0, 2000)
    ok(second.command("FLUSHALL"))
    pass_a_millisecond()
    ok(shards.command("SET", shards.key_on(0, "later"), 1))
    catch_up(shards, archive)
    assert re.findall(r"archive cluster=\d+ shard=(\d)", succeeded(ctl("check", archive))) == ["1", "2"]
    flush = succeeded(ctl("log", archive, "--command", "flushall"))
    position, time = re.match(r"(\S+) shard=2 .*time=(\S+)", flush).groups()
    assert "own log positions" in refusal(ctl("log", archive, "--from", 2))
    assert "own log positions" in refusal(ctl("restore", archive, "--match=*", "--until-index", position, node=first))

    clone = start_node({"restore-from": archive, "until-time": time})
    assert clone.command("MGET", *KEYS) == list(KEYS.values()) and clone.command("DBSIZE") == len(KEYS)
    succeeded(ctl("restore", archive / "shard-2", "--match", "key1*", "--until-index", position, node=first))
    assert shards.command("GET", "key1") == b"value1" and contents(shards) != KEYS
    succeeded(ctl("restore", archive, "--match", "key*", "--until-time", time, node=second))
    assert contents(shards) == KEYS and shards.count_keys() == len(KEYS) + 1

    recover(shards.servers, "--from", archive, "--until-time", time)
    assert contents(shards) == KEYS and shards.count_keys() == len(KEYS)
    shutil.rmtree(archive / "shard-2")
    assert "lacks shard 2" in refusal(ctl("check", archive))


@pytest.mark.slow
def test_a_time_selects_the_generation_of_each_shard(start_shards, archive):
    shards = start_shards(2)
    first = shards.servers[0]
    catch_up(shards, archive)
    fill(shards)
    pass_a_millisecond()
    ok(first.command("FLUSHALL"))  # Shard 2 is idle, so its first generation ends before that time.
    catch_up(shards, archive)
    time = re.search(r"time=(\S+)", succeeded(ctl("log", archive, "--command", "flushall")))[1]

    recover(shards.servers, "--shard", 2, "--empty")
    catch_up(shards, archive)
    succeeded(ctl("restore", archive, "--match", "*", "--until-time", time, node=first))
    assert contents(shards) == KEYS
    for _ in range(2):
        for server in shards.servers:
            ok(server.command("FLUSHALL"))
        catch_up(shards, archive)
        assert "shard-2/generation-1" in recover(shards.servers, "--from", archive, "--until-time", time)
        assert contents(shards) == KEYS


def test_an_archive_that_lacks_a_shard_is_not_restored_in_silence(start_shards, archive):
    shards = start_shards(2)
    catch_up(shards, archive)
    (archive / "shard-2").rename(archive / "shard-2.damaged")
    said = refusal(try_recover(shards.servers, "--yes", "--from", archive))
    assert "lacks shard 2" in said and f"--from {archive}/shard-1" in said
    assert "shard 2 is not restored" in try_recover(shards.servers, "--from", archive / "shard-1").stdout
    assert "RAFT.ARCHIVE FORGET" in refusal(ctl("archive", archive, "--once", node=shards.servers[0]))
    ok(shards.admin("RAFT.ARCHIVE", "FORGET", index=1))
    catch_up(shards, archive)
    assert (archive / "shard-2" / "manifest").exists()


@pytest.mark.slow
def test_a_shard_is_removed_only_after_its_last_writes_are_archived(start_shards, archive):
    shards = start_shards(2)
    first = shards.servers[0]
    catch_up(shards, archive)
    wait_until("it is reported", lambda: shard_status(first)["shards"][1]["archived"])
    fill(shards)
    assert "lacks the last writes of shard 2" in refusal(ctl("--timeout", 3, "shard", "remove", "--yes", 2, node=first))
    wait_until("it is removed", lambda: catch_up(shards, archive)
               and ctl("--timeout", 3, "shard", "remove", "--yes", 2, node=first).returncode == 0)


def test_keys_return_from_a_backup_of_shards_after_their_slots_have_moved(start_shards, tmp_path):
    shards = start_shards(2)
    fill(shards)
    succeeded(ctl("backup", tmp_path / "backup", node=shards.servers[0]))
    shards.migrate(0, 1, 0, 4000)
    for server in shards.servers:
        ok(server.command("FLUSHALL"))
    assert "restored 100 keys" in succeeded(ctl("restore", tmp_path / "backup", "--match", "*", node=shards.servers[0]))
    assert contents(shards) == KEYS


def test_a_damaged_archive_of_one_shard_does_not_stop_the_others(start_shards, archive, tmp_path):
    shards = start_shards(2)
    catch_up(shards, archive)
    for manifest in archive.glob("shard-2/manifest*"):
        manifest.write_bytes(b"junk")
    assert "shard 2" in refusal(ctl("archive", archive, "--once", node=shards.servers[0]))
    with Background(tmp_path, shards.servers[0], "archive", archive, "--poll-ms", 20) as archiver:
        archiver.await_line("a shard is not archived, trying again: shard 2")
        mark(shards, archive / "shard-1", 0, "despite-the-damage")


@pytest.mark.slow
def test_the_archiver_restarts_a_failed_shard(start_shards, archive, tmp_path):
    shards = start_shards(2)
    (archive / "shard-2").mkdir(parents=True)
    (archive / "shard-2" / "manifest").write_bytes(b"junk")
    with Background(tmp_path, shards.servers[0], "archive", archive, "--poll-ms", 20) as archiver:
        archiver.await_line("a shard is not archived")
        (archive / "shard-2").rename(tmp_path / "damaged")
        archiver.await_line("shard 2: stored a backup")


@pytest.mark.slow
def test_the_archiver_follows_added_recovered_and_removed_shards(start_shards, start_node, archive, tmp_path):
    shards = start_shards(1)
    first = shards.servers[0]
    fill(shards)
    with Background(tmp_path, first, "archive", archive, "--poll-ms", 20) as archiver:
        archiver.await_line("stored a backup")
        alone = mark(shards, archive, 0, "before-the-split")
        shards.add_shard()
        archiver.await_line("shard 2: stored a backup")
        shards.migrate(0, 1, 0, 8000)
        ok(shards.command("SET", "key0", "changed"))
        split = mark(shards, archive, 1, "after-the-split")
        assert start_node({"restore-from": archive, "until-time": alone}).command("MGET", *KEYS) == list(KEYS.values())

        recover(shards.servers, "--shard", 2, "--from", archive / "shard-2")
        wait_until("the new generation is archived", lambda: archiver.said().count("shard 2: stored a backup") == 2)
        succeeded(ctl("restore", archive, "--match", "key0", "--until-time", split, node=first))
        assert shards.command("GET", "key0") == b"changed"
        recovered = mark(shards, archive, 1, "after-the-recovery")

        succeeded(ctl("shard", "remove", "--yes", 2, node=first))
        archiver.await_line("shard 2 has been removed")
        shards.servers[1].kill()
        ok(first.command("SET", "key1", "last-write"))
        wait_until("it is archived", lambda: "key1" in ctl("log", archive, "--match", "last-write").stdout, pause=0.1)
    succeeded(ctl("check", archive))
    expected = KEYS | {"key0": b"changed"}
    clone = start_node({"restore-from": archive, "until-time": recovered})
    assert clone.command("MGET", *KEYS) == list(expected.values())
    ok(first.command("FLUSHALL"))
    recover([first], "--from", archive)
    assert {key: first.command("GET", key) for key in KEYS} == expected | {"key1": b"last-write"}


@pytest.mark.slow
def test_a_running_archiver_notices_that_the_cluster_gets_shards(start_shards, start_node, archive, tmp_path):
    factory = start_shards(1)
    (first,), added = factory.new_cluster().start().servers, factory.new_cluster().servers
    with Background(tmp_path, first, "archive", archive, "--poll-ms", 20) as archiver:
        archiver.await_line("stored a backup")
        for key, value in KEYS.items():
            ok(first.command("SET", key, value))
        pass_a_millisecond()
        ok(first.command("SET", "key0", "mistake"))
        succeeded(ctl("shard", "add", *start_uninitialized(added), node=first))
        archiver.await_line("shard 2: stored a backup")
    succeeded(ctl("archive", archive, "--once", node=added[0]))
    assert start_node({"restore-from": archive}).command("MGET", *KEYS) == [b"mistake", *list(KEYS.values())[1:]]
    time = re.search(r"time=(\S+)", succeeded(ctl("log", archive, "--command", "set", "--match", "mistake")))[1]
    recover([first], "--from", archive, "--until-time", time)
    assert [server.status()["generation"] for server in (first, *added)] == [2, 2]
    assert b"value0" in (server.command("GET", "key0") for server in (first, *added))


def test_an_archive_of_one_shard_grows_into_that_of_the_cluster(start_shards, archive):
    shards = start_shards(1)
    first = shards.servers[0]
    succeeded(ctl("archive", archive, "--once", "--local", node=first))
    wait_until("it is reported", lambda: shard_status(first)["shards"][0]["archived"])
    added = shards.new_cluster()
    start_uninitialized(added.servers)
    said = succeeded(ctl("--timeout", 3, "shard", "add", *map(raft_address, added.servers), node=first))
    assert "no archiver follows shard 2" in said

    ok(shards.admin("ACL", "SETUSER", "old", "on", ">secret", "+raft.status", "+raft.archive", "+raft.fetch_backup"))
    assert "cannot list the shards" in catch_up(shards, archive, "--user", "old", "--password", "secret")
    catch_up(shards, archive)
    assert (archive / "manifest").exists() and [path.name for path in archive.glob("shard-*")] == ["shard-2"]
    assert re.findall(r"archive cluster=\d+ shard=(\d)", succeeded(ctl("check", archive / "shard-1"))) == ["1"]


@pytest.mark.suite("stress")
def test_a_restore_holds_only_one_shard_in_memory(start_shards, tmp_path):
    shards, shard_mb = start_shards(2), 300
    for index, server in enumerate(shards.servers):
        tag = shards.key_on(index)
        with server.client() as client:
            for i in range(shard_mb * 16):
                ok(client.command("SET", f"{{{tag}}}{i}", os.urandom(60_000)))
    succeeded(ctl("backup", tmp_path / "backup", node=shards.servers[0]))
    shards.migrate(0, 1, 0, 0)  # The second shard now needs both files.
    words, env = on_raft_ports(shards.servers, "recover", "--yes", "--from", tmp_path / "backup")
    command = [str(word) for word in ctl_command(*words)]
    _, status, usage = os.wait4(os.posix_spawn(command[0], command, os.environ | env), 0)
    assert status == 0 and shards.count_keys() == 2 * shard_mb * 16
    assert usage.ru_maxrss / 1024 < 1.5 * shard_mb or is_sanitized()
