"""An archive restores the data before any command, or fails clearly (docs/guides/backup.md)."""
import contextlib
import io
import os
import re
import shutil
import struct
import subprocess

import pytest

from testing.cluster import STEADY, Cluster
from testing.crc32c import crc32c
from testing.ctl import ctl, ctl_command, recover, succeeded, try_recover
from testing.documents import headings
from testing.exposition import scrape, value
from testing.keys import KEY_FILE, key_id, new_key, write_keys
from testing.ports import free_port
from testing.resp import encode, error_of, fetch_backup, ok
from testing.runbook import BACKUP, Machines, example_conf, follow, procedure
from testing.server import FAULTS, PROCESS_SECONDS, Server
from testing.suites import slow_except
from testing.upgrades import HOLD, RELEASED_LEVEL, next_build, supported_level
from testing.wait import wait_until

START, UNDO = headings(BACKUP, "Start the archiver", "Undo a command")
LAST_BACKUP = "kiwi_last_backup_timestamp_seconds"
NO_CHECKS = {"raft.checksum-interval-ms": 0}
FLUSH = "return redis.call('FlushAll')"


@pytest.fixture
def archive(tmp_path):
    return tmp_path / "archive"


def varint(number):
    return bytes([number]) if number < 128 else bytes([number % 128 + 128]) + varint(number // 128)


def read_varint(stream):
    (byte,) = stream.read(1)
    return byte if byte < 128 else byte - 128 + 128 * read_varint(stream)


@contextlib.contextmanager
def listed_backups(archive):
    """Yields the index, term, time and encoded stamp of each backup in the manifest, and stores the changed list."""
    stream = io.BytesIO((archive / "manifest").read_bytes()[:-4])
    heading = stream.read(len(b"KIWI-ARCHIVE\x02"))
    _, *numbers, count = (read_varint(stream) for _ in range(8))
    records = [io.BytesIO(stream.read(read_varint(stream))) for _ in range(count)]
    backups = [[read_varint(r), read_varint(r), read_varint(r) // 2, r.read()] for r in records]
    yield backups
    records = [varint(index) + varint(term) + varint(2 * time) + stamp for index, term, time, stamp in backups]
    fields = b"".join([*map(varint, [*numbers, len(records)]), *(varint(len(r)) + r for r in records), stream.read()])
    manifest = heading + varint(len(fields)) + fields
    (archive / "manifest").write_bytes(manifest + struct.pack("<I", crc32c(0, manifest)))


def catch_up(node, archive, *options):
    return succeeded(ctl("archive", archive, "--once", *options, node=node))


@contextlib.contextmanager
def archiver(node, archive, *login):
    """Runs an archiver, and kills it at the end. Yields a function that returns its output so far."""
    log = archive.with_name("archiver.log")
    with open(log, "w") as out:
        process = subprocess.Popen(ctl_command(*login, "archive", archive, "--poll-ms", 20, node=node),
                                   stdout=out, stderr=out)

    def said():
        assert process.poll() is None, log.read_text()
        return log.read_text()
    try:
        yield said
    finally:
        process.kill()
        process.wait(PROCESS_SECONDS)


def listed(archive, *options):
    return succeeded(ctl("log", archive, *options)).splitlines()


def last_position(archive, word, *options):
    return listed(archive, "--match", word, *options)[-1].split()[0]


def restored(archive, args=None):
    return Server({"restore-from": archive, **(args or {})})


def refusal(archive, args=None):
    """Returns the output of a restore that must fail and leave no data."""
    server = restored(archive, args)
    said = server.refused_start()
    assert not list(server.folder.glob("state*"))
    return said


def digest(node):
    return ok(node.command("DEBUG", "DIGEST"))


def metric(node, name):
    return value(scrape(node.metrics_port, "/metrics/storage"), name)


def run_pipeline(node, *commands):
    with node.client() as client:
        return [ok(reply) for reply in client.pipeline(commands)]


def test_a_restore_stops_before_a_flush_in_any_context(start_node, archive):
    node = start_node({"raft.checksum-interval-ms": 10})
    sha = ok(node.command("SCRIPT", "LOAD", FLUSH))
    ok(node.command("SET", "first", 1))
    catch_up(node, archive)  # Only the backup has the text of this script.
    ok(node.command("FUNCTION", "LOAD", f"#!lua name=lib\nredis.register_function('wipe', function() {FLUSH} end)"))
    large = os.urandom(5 << 20)
    mistakes = {
        "pipeline": [("FLUSHALL",), ("SET", "later", 1)],
        "transaction": [("MULTI",), ("SET", "inside", 1), ("FLUSHALL",), ("EXEC",)],
        "script": [("EVAL", "redis.call('SET', 'inside', 1) " + FLUSH, 0)],
        "stored script": [("EVALSHA", sha, 0)],
        "function": [("FCALL", "wipe", 0)],
        "upload": [("FLUSHALL",)],
    }
    points = {}
    for name, mistake in mistakes.items():
        run_pipeline(node, ("SADD", "random", *range(100)), ("SPOP", "random", 50), ("XADD", "stream", "*", "f", name),
                     ("SET", "expiring", 1, "EX", 100_000))
        last_write = ("SET", "last", large if name == "upload" else name)
        run_pipeline(node, last_write)
        expected = digest(node)
        run_pipeline(node, ("DEL", "last"), last_write, *mistake)
        catch_up(node, archive)
        points[last_position(archive, "flushall")] = expected
    assert len(points) == len(mistakes) and len(listed(archive, "--command", "_upload")) > 2
    for position, expected in points.items():
        with restored(archive, {"until-index": position}) as server:
            assert digest(server) == expected, position
    with restored(archive) as server:
        assert digest(server) == digest(node)


def test_a_restore_keeps_the_earlier_writes_of_other_clients_in_the_entry(start_node, archive):
    node = start_node(FAULTS | NO_CHECKS)
    catch_up(node, archive)
    ok(node.command("FAULT.INJECT", "slow-disk", 50))

    def flush_between_others():
        ok(node.command("FLUSHALL"))
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(node.client()) for _ in range(9)]
            for i, client in enumerate(clients):
                client.send(encode("FLUSHALL") if i == 5 else encode("SET", f"key{i}", 1))
            for client in clients:
                ok(client.read())
        catch_up(node, archive)
        lines = [line.split() for line in listed(archive)[-9:]]
        at = next(i for i, line in enumerate(lines) if line[-1] == "FLUSHALL")
        indexes = [line[0].split(":")[0] for line in lines]
        return 0 < at < 8 and indexes[at - 1] == indexes[at + 1] and (lines[at][0], lines[:at])
    position, earlier = wait_until("one entry has writes before and behind the flush", flush_between_others)
    with restored(archive, {"until-index": position}) as server:
        assert set(server.command("KEYS", "*")) == {line[-2].encode() for line in earlier}
    assert "has no command" in refusal(archive, {"until-index": position.split(":")[0] + ":9"})


def test_a_restore_stops_before_a_time_and_can_keep_times_to_live(start_node, archive):
    node = start_node(FAULTS | NO_CHECKS)
    ok(node.command("FAULT.INJECT", "clock-skew", -86_400_000))  # All of this happens yesterday.
    ok(node.command("SET", "kept", 1))  # The backup gets the time of this entry.
    catch_up(node, archive)
    run_pipeline(node, ("SET", "session", 1, "EX", 3600), ("SET", "kept", 1))
    wait_until("the flush gets a later time", lambda: node.command("SET", "kept", 1) == "OK"
               and node.command("PTTL", "session") < 3_600_000)
    left_ms = node.command("PTTL", "session")
    ok(node.command("FLUSHALL"))
    catch_up(node, archive)
    time = re.search(r"time=(\S+)", listed(archive, "--command", "flushall")[0])[1]
    assert listed(archive, "--from-time", time)[-1].endswith("FLUSHALL")
    assert not listed(archive, "--to-time", "2001-01-01T00:00:00Z")

    with restored(archive, {"until-time": time}) as server:
        wait_until("the session has expired", lambda: server.command("KEYS", "*") == [b"kept"])
    keeping = restored(archive, {"until-time": time})
    keeping.start(command=[*keeping.command_line(), "--keep-ttl"]).stop()
    keeping.args = {}
    ok(keeping.start().command("SET", "clock", "runs"))
    assert 0 < keeping.command("PTTL", "session") <= left_ms

    assert "the archive ends with entry" in refusal(archive, {"until-time": "2999-01-01T00:00:00Z"})
    assert "no backup from before" in refusal(archive, {"until-time": "2001-01-01T00:00:00Z"})
    assert "no time in UTC" in refusal(archive, {"until-time": "2026-02-30T00:00:00Z"})


def test_damage_fails_the_restore(start_node, archive, tmp_path):
    node, other = start_node(NO_CHECKS), start_node(NO_CHECKS)
    # The length of a frame's head varies, and a foreign file that is longer than the manifest says counts as damaged.
    for server, folder, payload in ((node, archive, os.urandom(64)), (other, tmp_path / "foreign", 1)):
        catch_up(server, folder)
        for key in ("first", "second"):
            ok(server.command("SET", key, payload))
            catch_up(server, folder)

    def flip(path):
        path.write_bytes(path.read_bytes().replace(b"second", b"sec0nd"))

    def take_foreign(path):
        shutil.copy(max((tmp_path / "foreign").glob(path.name[:4] + "*")), path)

    def cut(path):
        os.truncate(path, path.stat().st_size - 1)

    def lose_manifest(path):
        path.unlink()
        path.with_suffix("").unlink()

    for number, (files, damage, message) in enumerate([
            ("log-*", os.unlink, "is missing"), ("log-*", cut, "cut short"), ("log-*", flip, "damaged"),
            ("log-*", take_foreign, "another cluster"), ("backup-*", take_foreign, "another cluster"),
            ("backup-*", cut, "backup-"), ("manifest.copy", lose_manifest, "lost its manifest")]):
        copy = shutil.copytree(archive, tmp_path / str(number))
        damage(max(copy.glob(files)))
        assert message in refusal(copy)
        checked = ctl("check", copy)
        assert checked.returncode == 1 and message in checked.stderr

    last_good = re.search(r"--until-index (\d+) restores", refusal(tmp_path / "0"))[1]
    with restored(tmp_path / "0", {"until-index": last_good}) as server:
        assert server.command("KEYS", "*") == [b"first"]
    assert "lost its manifest" in ctl("archive", copy, node=node).stderr
    assert "another cluster" in ctl("archive", archive, node=other).stderr


def test_a_cluster_that_has_lost_writes_does_not_continue_the_archive(start_node, archive, tmp_path):
    node = start_node(NO_CHECKS)
    node.stop()
    older = shutil.copytree(node.folder, tmp_path / "older")
    node.start()
    for _ in range(3):
        node.stop()
        ok(node.start().command("INCR", "lost"))
        catch_up(node, archive)
    rolled_back = Server(NO_CHECKS, folder=older).start()
    assert "lost committed writes" in ctl("archive", archive, node=rolled_back).stderr
    for _ in range(20):
        ok(rolled_back.command("INCR", "other"))
    assert "lost committed writes" in ctl("archive", archive, node=rolled_back).stderr


def test_the_archiver_continues_after_a_recovery_and_keeps_the_histories_apart(node, archive):
    def flush():
        ok(node.command("FLUSHALL"))
        return wait_until("it is archived", lambda: said() and listed(archive, "--command", "flushall"))[0].split()[0]

    with archiver(node, archive) as said:
        for generation in (1, 2):
            wait_until("it has a backup", lambda: said().count("stored a backup") == generation)
            assert node.command("INCR", "counter") == generation
            position = flush()
            recover([node], "--from", archive, "--until-index", position)
        wait_until("it has a backup", lambda: said().count("stored a backup") == 3)
    assert "generation=3" in succeeded(ctl("check", archive))
    assert "generation-2" in refusal(archive, {"until-index": position})
    recover([node], "--from", archive / "generation-2", "--until-index", position)
    assert node.command("GET", "counter") == b"2"


def test_a_replayed_archive_has_the_level_of_its_last_entry(start_cluster, archive):
    source, older = (start_cluster({HOLD: RELEASED_LEVEL}, 1).leader() for _ in range(2))
    catch_up(source, archive)
    source.stop()
    del source.args[HOLD]
    ok(source.start().command("SET", "a", 1))
    catch_up(source, archive)
    max(archive.glob("backup-*")).unlink()
    assert f"supports only {RELEASED_LEVEL}" in try_recover([older], "--yes", "--from", archive).stderr


def test_a_restore_refuses_data_of_a_higher_feature_level(archive, tmp_path):
    with Server() as current:
        level = supported_level(current)
    held, too_new = {"raft.feature-level-max": level}, f"at feature level {level + 1}"
    with Server(held, binary=next_build()) as node:
        catch_up(node, archive)
        node.stop()
        node.args = {}
        ok(node.start().command("NEXTSET", "key", 1))
        catch_up(node, archive)
    newest = max(archive.glob("backup-*"))
    for source in (newest, archive):
        assert too_new in refusal(source)
    newest.unlink()  # The restore now meets the level in an entry.
    assert too_new in Server(held | {"restore-from": archive}, binary=next_build()).refused_start()
    with Server({"restore-from": archive}, binary=next_build()) as server:
        assert server.command("GET", "key") == b"1"


def test_an_older_backup_does_not_pass_for_a_lost_one_that_was_ahead_of_the_entries(start_node, archive):
    node = start_node(NO_CHECKS)
    catch_up(node, archive)
    with listed_backups(archive) as backups:
        backups.append([127, *backups[0][1:]])  # This one has no file.
    assert "the archive ends with entry" in refusal(archive)


def test_one_run_takes_a_backup_although_a_follower_gave_the_entries(start_cluster, archive):
    leader = start_cluster(STEADY | NO_CHECKS).wait_serving()
    ok(leader.command("SET", "key", 1))
    wait_until("the leader has compacted its log", lambda: leader.command("RAFT.CHECKPOINT") == "OK"
               and leader.status()["first_index"] > leader.status()["last_index"])
    assert "stored a backup" in catch_up(leader, archive)


def test_only_a_stored_backup_counts_and_all_nodes_know_it(start_cluster, tmp_path):
    cluster = start_cluster(STEADY, metrics=True)
    follower = cluster.followers()[0]
    with follower.client() as client:
        fetch_backup(client, tmp_path / "fetched")
    assert metric(follower, LAST_BACKUP) == 0
    succeeded(ctl("backup", tmp_path / "stored", node=follower))
    wait_until("all nodes know it", lambda: all(metric(node, LAST_BACKUP) > 0 for node in cluster.alive()))
    assert re.search(f"^last backup: .*Z, in {tmp_path}/stored$", ctl("status", node=cluster.leader()).stdout, re.M)
    (tmp_path / "stored").unlink()
    assert "stored, which is missing" in ctl("status", node=follower).stdout
    # The second backup holds the metadata item of the first, which does not describe its clone.
    succeeded(ctl("backup", tmp_path / "second", node=follower))
    with restored(tmp_path / "second") as clone:
        assert clone.status()["backup_unix_ms"] == 0


def test_a_recovery_compares_the_survivor_with_the_archive(start_cluster, archive):
    cluster = start_cluster(STEADY)
    leader, (survivor, other) = cluster.wait_serving(), cluster.followers()
    catch_up(leader, archive)
    wait_until("it knows the archive", lambda: survivor.status()["archived_index"] != 0)
    survivor.stop()
    ok(leader.command("SET", "late", 1))
    catch_up(leader, archive)
    leader.kill()
    other.kill()
    survivor.start(wait=False)
    wait_until("it knows the archive again",
               lambda: survivor.ask("RAFT.STATUS") and survivor.status()["archived_index"])

    def plan(*flags):
        result = try_recover([survivor], *flags)
        return result.stdout + result.stderr
    assert re.search(f"the archive holds newer writes, .* add --from {archive}", plan())
    archive.rename(archive.with_name("elsewhere"))
    assert "cannot be read from here, may hold newer writes" in plan()
    archive.mkdir()
    os.mkfifo(archive / "manifest")  # Opening it blocks, as on a dead network mount.
    wait_until("only the archive times out", lambda: "cannot be read from here" in plan("--timeout", 3))


def test_a_dead_archiver_holds_the_log_only_within_a_bound(start_node, archive):
    node = start_node(NO_CHECKS | {"metrics.port": free_port(), "raft.log-max-bytes": "4mb",
                                   "raft.checkpoint-bytes": "1mb", "raft.max-entry-bytes": "1mb"})
    assert metric(node, LAST_BACKUP) == 0
    catch_up(node, archive)
    backup_time = metric(node, LAST_BACKUP)
    ok(node.command("SET", "held", 1))
    ok(node.command("RAFT.CHECKPOINT"))
    node.stop()
    ok(node.start().command("RAFT.CHECKPOINT"))
    assert metric(node, LAST_BACKUP) == backup_time > 0
    assert "gap" not in catch_up(node, archive)

    end = node.status()["archived_index"]
    wait_until("the log is compacted anyway",
               lambda: ok(node.command("SET", "large", "x" * 500_000)) and node.status()["first_index"] > end + 1)
    said = catch_up(node, archive)
    assert "gap in the archive" in said and "stored a backup" in said
    assert "has a gap" in node.conditions()["archive-failed"]
    assert "lacks the entries" in refusal(archive, {"until-index": end + 2})
    assert "has a gap" in ctl("check", archive).stderr and "has a gap" in ctl("log", archive).stderr
    with restored(archive) as server:
        assert digest(server) == digest(node)

    ok(node.command("SET", "unarchived", 1))
    ok(node.command("RAFT.ARCHIVE", "FORGET"))
    assert node.status()["archived_index"] == 0


def test_retention_keeps_what_its_period_needs(start_node, archive):
    node = start_node(NO_CHECKS)

    def backups_after(*options):
        ok(node.command("INCR", "counter"))
        catch_up(node, archive, *options)
        return sorted(archive.glob("backup-*"))
    (first,) = backups_after()
    wait_until("a second backup is due", lambda: len(backups_after("--backup-every", "1s")) == 2, pause=0.2)
    first_log, second = min(archive.glob("log-*")), max(archive.glob("backup-*"))
    backups_after()

    damaged = shutil.copytree(archive, archive.with_name("damaged"))
    os.truncate(damaged / second.name, second.stat().st_size - 1)
    with restored(damaged) as server:
        assert digest(server) == digest(node) and "cannot use a backup" in server.log.read_text()

    wait_until("the first backup expires", lambda: backups_after("--retain", "1s") == [second], pause=0.2)
    assert not first.exists() and not first_log.exists()
    succeeded(ctl("check", archive))
    with restored(archive) as server:
        assert digest(server) == digest(node)


def test_retention_outlasts_jumps_of_the_clock(start_node, archive):
    node = start_node(NO_CHECKS)
    year_ms = 365 * 86_400_000

    def backups_after_jump(jump_ms):
        """Moves the times of the stored backups instead of the archiver's clock."""
        with listed_backups(archive) as backups:
            for backup in backups:
                backup[2] -= jump_ms
        for backup in list(archive.glob("backup-*")):
            name, time = backup.name.rsplit("-", 1)
            backup.rename(archive / f"{name}-{int(time) - jump_ms}")
        ok(node.command("INCR", "counter"))
        catch_up(node, archive, "--retain", "2d")
        return len(list(archive.glob("backup-*")))
    catch_up(node, archive)
    assert [backups_after_jump(year_ms) for _ in range(3)] == [2, 3, 3]
    backups_after_jump(-20 * year_ms)
    assert [backups_after_jump(year_ms) for _ in range(3)][-1] == 3
    succeeded(ctl("check", archive))


def test_an_archiver_needs_rights_and_the_listing_hides_passwords(node, archive):
    ok(node.command("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-@admin", "+raft.status"))
    assert "NOPERM" in ctl("--user", "app", "--password", "secret", "archive", archive, node=node).stderr
    assert error_of(node.command("RAFT.ARCHIVE", "FETCH", 2, 1, 0)).startswith("MISMATCH")
    catch_up(node, archive)
    run_pipeline(node, ("ACL", "SETUSER", "app", ">another"), ("CONFIG", "SET", "requirepass", "secret"))
    succeeded(ctl("--password", "secret", "archive", archive, "--once", node=node))
    lines = [line for line in listed(archive, "--whole") if "_user" in line]
    assert len(lines) >= 2 and not re.search("secret|another|[0-9a-f]{64}", "".join(lines))


def test_an_archiver_follows_a_change_of_its_password(node, archive, tmp_path):
    def set_password(password):
        (tmp_path / "password").write_text(password)
        ok(node.command("ACL", "SETUSER", "archiver", "reset", "on", f">{password}", "+@admin", "+raft.status"))

    set_password("first")
    with archiver(node, archive, "--user", "archiver", "--password-file", tmp_path / "password") as said:
        wait_until("it has a backup", lambda: "stored a backup" in said())
        (tmp_path / "password").write_text("second")  # The file may change long before the cluster does.
        assert node.command("CLIENT", "KILL", "USER", "archiver") > 0
        ok(node.command("SET", "early-job", 1))
        wait_until("the write is archived", lambda: "early-job" in ctl("log", archive).stdout, pause=0.1)
        set_password("second")
        assert node.command("CLIENT", "KILL", "USER", "archiver") > 0
        ok(node.command("SET", "late-job", 1))
        wait_until("the write is archived", lambda: "late-job" in ctl("log", archive).stdout, pause=0.1)


def test_a_restarted_archiver_waits_until_the_cluster_adopts_its_password_file(node, archive, tmp_path):
    file = tmp_path / "password"
    login = ("--user", "archiver", "--password-file", file)
    file.write_text("first")
    ok(node.command("ACL", "SETUSER", "archiver", "on", ">first", "+@admin", "+raft.status"))
    with archiver(node, archive, *login) as said:
        wait_until("it has a backup", lambda: "stored a backup" in said())
    file.write_text("second")
    assert "WRONGPASS" in ctl(*login, "archive", archive, "--once", node=node).stderr
    assert "WRONGPASS" in ctl("--user", "archiver", "--password", "second", "archive", archive, node=node).stderr
    with archiver(node, archive, *login) as said:
        wait_until("it complains", lambda: re.search("trying again: .*WRONGPASS", said()))
        ok(node.command("SET", "early-job", 1))
        ok(node.command("ACL", "SETUSER", "archiver", "resetpass", ">second"))
        wait_until("the write is archived", lambda: said() and "early-job" in ctl("log", archive).stdout, pause=0.1)


@pytest.mark.slow
def test_an_encrypted_archive_outlasts_kills_a_rotation_and_a_failover(start_cluster, archive, tmp_path):
    old, new = new_key(), new_key()
    keys = write_keys(tmp_path / "keys", old)
    cluster = start_cluster(STEADY | {KEY_FILE: keys}, tls=True, metrics=True)
    leader = cluster.leader()
    ok(leader.command("ACL", "SETUSER", "archiver", "on", ">pass", "+raft.status", "+raft.archive",
                      "+raft.fetch_backup"))
    login = ("--user", "archiver", "--password", "pass")
    plain = os.urandom(12).hex()

    def write(key):
        wait_until("the cluster takes a write", lambda: cluster.leader().ask("SET", key, plain) == "OK")
        wait_until("the write is archived", lambda: said() and key in ctl("log", archive, "--key-file", keys).stdout)

    with archiver(leader, archive, *login) as said:
        wait_until("it has a backup", lambda: "stored a backup" in said())
        assert "is in use by process" in ctl("archive", archive, node=leader).stderr
        write("old key")
    with open(max(archive.glob("log-*")), "ab") as log:
        log.write(b"a torn frame")
    ok(leader.command("SET", "unarchived", plain))
    write_keys(keys, new, old)
    for node in cluster.servers:
        succeeded(ctl("rotate-key", node=node))

    leader = cluster.leader()
    with archiver(leader, archive, *login) as said:
        wait_until("it has a backup under the new key", lambda: f"key={key_id(new)}" in said())
        leader.kill()
        write("new leader")
        expected = digest(cluster.leader())
        ok(cluster.leader().command("FLUSHALL"))
        write("too late")
        assert "gap" not in said()
    cluster.close()

    assert not any(plain.encode() in file.read_bytes() for file in archive.iterdir())
    succeeded(ctl("check", archive, "--key-file", keys))
    early, flush = (last_position(archive, word, "--key-file", keys) for word in ("unarchived", "flushall"))
    with restored(archive, {"until-index": early, KEY_FILE: keys}) as server:
        assert server.command("KEYS", "*") == [b"old key"]
    write_keys(keys, new)
    assert key_id(old) in refusal(archive, {"until-index": early, KEY_FILE: keys})
    with Cluster({"restore-from": archive, "until-index": flush, KEY_FILE: keys}) as three:
        for node in three.servers:
            wait_until(f"{node} has the data", lambda: node.ask("DEBUG", "DIGEST") == expected)


def test_the_guide_undoes_a_flush(tmp_path):
    machines = Machines(tmp_path, example_conf())
    machines.start_cluster()
    node = machines.servers[1]
    wait_until("the cluster takes writes", lambda: node.ask("SET", "saved", "yes") == "OK")
    flushed, position = False, ""
    for section, machine, command, shown in procedure(BACKUP, START, depth=3) + procedure(BACKUP, UNDO, depth=3):
        if section == UNDO and not flushed:
            flushed = run_pipeline(node, ("SET", "logged", "yes"), ("FLUSHALL",), ("SET", "later", "yes"))
        if command.startswith("kiwi-ctl log"):
            position = machines.run(machine, command).split()[0]
        command, *shown = (text.replace("INDEX:RECORD", position) for text in (command, *shown))
        follow(machines, section, machine, command, shown)
    expected = [b"yes", b"yes", None]
    for node in machines.servers.values():
        wait_until(f"{node} has the data", lambda: node.ask("MGET", "saved", "logged", "later") == expected)


@pytest.mark.parametrize("size", slow_except(1, [1, 3]))
def test_the_archive_never_runs_ahead_of_the_disks(size, archive):
    """After a power cut of all machines, even the former followers alone have all that was archived."""
    with Cluster(FAULTS | STEADY | NO_CHECKS | {"raft.fsync": "no"}, size) as cluster:
        leader = cluster.wait_serving()
        survivors = cluster.followers() or [leader]
        catch_up(leader, archive)
        ok(leader.command("SET", "archived", 1))
        catch_up(leader, archive)
        for node in cluster.servers:
            node.kill()
        for node in survivors:
            node.args["fault.boot-id"] = "after the cut"
            node.start(wait=False)
        wait_until("the nodes answer", lambda: all(node.status() for node in survivors))
        recover(survivors)
        wait_until("the cluster serves", lambda: survivors[0].ask("SET", "later", 1) == "OK")
        assert survivors[0].command("GET", "archived") == b"1"
        catch_up(survivors[0], archive)


def test_a_time_before_the_first_write_is_refused(start_cluster, archive):
    cluster = start_cluster(STEADY | NO_CHECKS)
    catch_up(cluster.leader(), archive)
    ok(cluster.leader().command("SET", "k", 1))
    catch_up(cluster.leader(), archive)
    assert "from before that point" in refusal(archive, {"until-time": "2001-01-01T00:00:00Z"})
