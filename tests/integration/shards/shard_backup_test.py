"""Backs up a sharded cluster, and recovers one of its shards or all (docs/guides/backup.md)."""
import concurrent.futures
import os
import re
import shutil
import subprocess

import pytest

from testing.ctl import ctl, ctl_command, on_raft_ports, recover, refusal, succeeded, try_recover
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import error_of, info, ok
from testing.server import FAULTS
from testing.shards import ENDED, await_migration, key_slot, migrate_command, migrations
from testing.suites import slow_except
from testing.wait import wait_until

KEYS = {f"key{i}": f"value{i}".encode() for i in range(200)}
LIBRARY = "#!lua name=lib\nredis.register_function('echo', function(keys) return keys[1] end)"


def fill(shards):
    for key, value in KEYS.items():
        ok(shards.command("SET", key, value))


def contents(shards):
    values = {key: shards.command("GET", key) for key in KEYS}
    return {key: value for key, value in values.items() if value is not None}


def without(first, last):
    return {key: value for key, value in KEYS.items() if not first <= key_slot(key) <= last}


def key_in(first, last):
    return next(key for key in KEYS if first <= key_slot(key) <= last)


def await_state(server, state):
    wait_until(f"{server} is {state}", lambda: server.status().get("state") == state)


def wipe(*servers):
    for server in servers:
        server.kill()
        shutil.rmtree(server.folder)
    for server in servers:
        await_state(server.start(wait=False), "uninitialized")


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "backup"


@pytest.fixture
def shards(start_shards, folder):
    """Two shards of one node with all KEYS, and their backup in `folder`."""
    started = start_shards(2)
    fill(started)
    succeeded(ctl("backup", folder, node=started.leader(0)))
    return started


def test_a_backup_is_whole_or_fails(shards, folder, tmp_path):
    assert "exists already" in refusal(ctl("backup", folder, node=shards.leader(0)))
    assert "no damage found" in succeeded(ctl("check", folder))
    assert "only shard 2" in ctl("backup", "--local", tmp_path / "part", node=shards.leader(1)).stderr
    shutil.copy(tmp_path / "part", folder / "shard-1")
    assert "another backup" in refusal(ctl("check", folder))
    assert "another backup" in refusal(try_recover(shards.servers, "--yes", "--from", folder))
    shards.leader(1).stop()
    assert "shard 2" in refusal(ctl("--timeout", 1, "backup", tmp_path / "failed", node=shards.leader(0)))
    assert not list(tmp_path.glob("failed*"))


def test_a_clone_of_one_file_has_the_keys_of_its_shard(shards, folder, start_node):
    clone = start_node({"restore-from": folder / "shard-2"})
    assert clone.command("DBSIZE") == len(without(0, 8191))
    ok(clone.command("SET", key_in(0, 8191), "any slot"))


@pytest.mark.slow
@pytest.mark.parametrize("lost", [0, 1])
def test_a_lost_shard_gets_each_slot_from_the_file_that_has_it(shards, folder, lost):
    other = 1 - lost
    left, gained = (8192 * lost, 8192 * lost + 2000), (8192 * other, 8192 * other + 2000)
    shards.migrate(lost, other, *left)
    shards.migrate(other, lost, *gained)
    ok(shards.command("SET", key_in(*left), "newer"))
    owners = shards.owners()
    wipe(shards.servers[lost])

    one_file = refusal(result := try_recover(shards.servers, "--from", folder / f"shard-{lost + 1}"))
    assert "--plan" in one_file and "all keys in the slots %d-%d" % gained in result.stdout
    recover([shards.servers[other]], "--shard", lost + 1, "--from", folder)
    shards.await_agreement()
    assert shards.owners() == owners and shards.count_keys() == len(KEYS)
    assert contents(shards) == KEYS | {key_in(*left): b"newer"}
    shards.migrate(lost, other, *gained)


@pytest.mark.slow
@pytest.mark.parametrize("survives", [True, False])
def test_undoing_a_flush_keeps_the_slots_that_arrived_later(shards, tmp_path, survives):
    archive, second = ("archive", tmp_path / "archive", "--once", "--local"), shards.servers[1]
    assert "only on shard 2" in ctl(*archive, node=second).stderr
    ok(second.command("FLUSHALL"))
    assert shards.command("EXPIRE", key_in(0, 2000), 100_000) == 1
    shards.migrate(0, 1, 0, 2000)
    succeeded(ctl(*archive, node=second))
    position = succeeded(ctl("log", tmp_path / "archive", "--command", "flushall")).split()[0]
    if not survives:
        wipe(second)
    plan = recover(shards.servers[:1], "--from", tmp_path / "archive", "--until-index", position)
    assert (" slots 0-2000, which no backup has" if survives else "end of the archive in the slots 0-2000") in plan
    assert contents(shards) == KEYS and shards.command("TTL", key_in(0, 2000)) > 0


def test_a_restore_stops_if_its_slots_leave_during_the_confirmation(shards, folder, tmp_path):
    words, env = on_raft_ports(shards.servers[:1], "recover", "--shard", 1, "--from", folder)
    keyboard, terminal = os.openpty()
    with open(out := tmp_path / "out", "w") as output:
        process = subprocess.Popen(ctl_command(*words), stdin=terminal, stderr=output, env=os.environ | env)
    try:
        wait_until("it asks for consent", lambda: "Type yes" in out.read_text())
        shards.migrate(0, 1, 0, 2000)
        os.write(keyboard, b"yes\n")
        assert process.wait(60) == 1
    finally:
        process.kill()
        os.close(keyboard)
        os.close(terminal)
    assert "nothing was changed: the slots 0-2000 have moved" in out.read_text()
    assert contents(shards) == KEYS


def test_all_shards_roll_back_to_a_time_although_one_was_idle(shards, tmp_path):
    idle, busy = tmp_path / "idle", tmp_path / "busy"
    for server, archive in zip(shards.servers, (idle, busy)):
        succeeded(ctl("archive", archive, "--once", "--local", node=server))
    ok(shards.servers[1].command("FLUSHALL"))
    succeeded(ctl("archive", busy, "--once", "--local", node=shards.servers[1]))
    time = re.search(r"time=(\S+)", succeeded(ctl("log", busy, "--command", "flushall")))[1]
    until = ("--from", idle, "--from", busy, "--until-time")
    assert "the archive ends" in refusal(try_recover(shards.servers, "--yes", *until, "2999-01-01T00:00:00Z"))
    plan = recover(shards.servers, *until, time)
    assert f"{idle} ends there" in plan and f"{busy} ends there" not in plan
    assert contents(shards) == KEYS


@pytest.mark.parametrize("wiped", slow_except(False, [False, True]))
def test_all_shards_roll_back(shards, folder, wiped):
    cluster_id = shards.servers[0].status()["cluster_id"]
    shards.migrate(0, 1, 0, 2000)
    ok(shards.command("SET", "later", 1))
    if wiped:
        wipe(*shards.servers)
    recover(shards.servers[1:], "--from", folder, "--generation", 1)
    shards.await_agreement()
    assert contents(shards) == KEYS and shards.count_keys() == len(KEYS)
    assert all(server.status()["cluster_id"] == cluster_id for server in shards.servers)

    # The job may stay, also when a new shard has the generation that it names.
    shards.add_shard()
    shards.migrate(1, 2, 9000, 12000)
    assert "nothing to recover" in recover(shards.servers, "--from", folder, "--generation", 1)


def test_another_cluster_takes_the_backup_in_its_own_layout(start_shards, folder):
    original = start_shards(2)
    fill(original)
    ok(original.admin("ACL", "SETUSER", "reports", "on", ">secret", "~*", "+@read"))
    assert original.admin("FUNCTION", "LOAD", LIBRARY) == b"lib"
    succeeded(ctl("backup", folder, node=original.leader(1)))
    copy = start_shards(3)
    assert "another cluster" in recover(copy.servers[:1], "--from", folder)
    assert contents(copy) == KEYS and copy.count_keys() == len(KEYS)
    assert copy.command("FCALL", "echo", 1, copy.key_on(2)) == copy.key_on(2).encode()
    ok(copy.leader(2).command("AUTH", "reports", "secret"))
    assert [server.status()["generation"] for server in original.servers] == [1, 1]


@pytest.mark.parametrize("lost", slow_except(0, [0, 1]))
def test_a_restore_needs_no_password_and_revives_none(start_shards, folder, lost):
    shards = start_shards(2)
    first, server, key = shards.servers[0], shards.servers[lost], shards.key_on(lost)

    def read(node, password):
        with node.client() as client:
            return client.pipeline([("AUTH", password), ("GET", key)])
    ok(server.command("SET", key, 1))
    ok(first.command("CONFIG", "SET", "requirepass", "former"))
    succeeded(ctl("--password", "former", "backup", folder, node=first))
    with first.client() as client:
        assert client.pipeline([("AUTH", "former"), ("CONFIG", "SET", "requirepass", "present")]) == ["OK", "OK"]
    wait_until("both have it", lambda: all(read(node, "present")[0] == "OK" for node in shards.servers))
    wipe(server)
    recover(shards.servers, "--shard", lost + 1, "--from", folder)
    assert read(server, "present") == ["OK", b"1"]
    assert all(error_of(read(node, "former")[0]).startswith("WRONGPASS") for node in shards.servers)


def test_a_clock_jump_blocks_no_migration_after_a_restore(start_shards, folder):
    shards = start_shards(2, args=FAULTS)
    first, second = shards.servers
    succeeded(ctl("backup", folder, node=first))
    ok(second.command("FAULT.INJECT", "clock-skew", 31_000_000_000))
    ok(shards.admin(*migrate_command(first, 9000, 9000), index=1))
    await_migration(second, *ENDED)  # It fails unless it is quicker than the clock.
    wipe(second)
    recover([first], "--shard", 2, "--from", folder)
    succeeded(ctl("shard", "remove", "--yes", 2, node=first))


def test_a_restore_keeps_arriving_slots_of_a_shard_without_other_keys(start_shards, tmp_path):
    shards = start_shards(shards=3, balanced=False)
    source, witness, target = shards.servers
    fill(shards)
    succeeded(ctl("backup", "--local", tmp_path / "target", node=target))
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "FROZEN"))
    ok(shards.admin(*migrate_command(target, 0, 8000)))
    await_migration(source, "frozen")
    witness.kill()
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    await_migration(source, "committed")
    recover([target], "--shard", 3, "--from", tmp_path / "target")
    witness.start()
    wait_until("all keys are served", lambda: shards.count_keys() == len(KEYS))


@pytest.mark.slow
def test_a_backup_from_an_abandoned_history_moves_no_slot(shards, folder, tmp_path):
    shards.migrate(0, 1, 0, 2000)
    succeeded(ctl("backup", tmp_path / "newer", node=shards.leader(0)))
    wipe(*shards.servers)
    recover(shards.servers, "--from", folder)
    ok(shards.servers[0].command("SET", key_in(0, 2000), "later"))
    assert "leaves the slots 0-2000" in recover(shards.servers, "--shard", 2, "--from", tmp_path / "newer" / "shard-2")
    assert contents(shards) == KEYS | {key_in(0, 2000): b"later"}


@pytest.mark.slow
def test_a_lost_shard_that_returns_takes_no_slot_back(start_shards, folder):
    shards = start_shards(3)
    one, two, three = shards.servers
    key = shards.key_on(1)
    succeeded(ctl("backup", folder, node=one))
    shards.migrate(1, 2, key_slot(key), key_slot(key))
    three.kill()
    wipe(one, two)
    recover([one, two], "--from", folder, "--lost", 3)
    ok(two.command("SET", key, "later"))
    await_state(three.start(wait=False), "needs-recovery")
    assert f"its own keys in the slots {key_slot(key)}-" in recover([one])
    assert shards.command("GET", key) == b"later"


@pytest.mark.slow
def test_a_backup_from_before_a_shard_takes_no_slot_from_it(start_shards, folder):
    shards = start_shards(1)
    ok(shards.admin("SHARD", "BALANCER", "OFF"))  # This creates the directory.
    succeeded(ctl("backup", folder, node=shards.leader(0)))
    shards.add_shard()
    shards.migrate(0, 1, 0, 2000)
    one, two = shards.servers
    ok(two.command("SET", key_in(0, 2000), "kept"))
    two.kill()
    wipe(one)
    recover([one], "--from", folder)
    two.start(wait=False)
    await_state(one, "needs-recovery")
    recover([one, two])
    assert shards.command("GET", key_in(0, 2000)) == b"kept"


@pytest.mark.slow
def test_an_older_copy_continues_without_the_slots_that_have_left(shards, tmp_path):
    server = shards.servers[1]
    server.stop()
    shutil.copytree(server.folder, tmp_path / "copy")
    server.start()
    shards.migrate(1, 0, 8192, 10000)
    shards.migrate(0, 1, 0, 2000)
    ok(shards.command("SET", key_in(8192, 10000), "newer"))
    server.stop()
    shutil.rmtree(server.folder)
    shutil.copytree(tmp_path / "copy", server.folder)
    await_state(server.start(wait=False), "needs-recovery")
    plan = recover(shards.servers[:1])
    assert "all keys in the slots 0-2000" in plan and "its own keys in the slots 8192-10000" in plan
    assert contents(shards) == without(0, 2000) | {key_in(8192, 10000): b"newer"}


@pytest.mark.slow
def test_the_first_shard_needs_all_others_or_their_loss(shards):
    first, second = shards.servers
    second.kill()
    assert "shard 2 must answer" in refusal(try_recover([first], "--yes", "--shard", 1, "--empty"))
    assert "give --shard" in refusal(try_recover([first], "--yes", "--empty"))
    await_state(second.start(wait=False), "serving")
    wipe(first)
    recover([second], "--shard", 1, "--empty")
    assert contents(shards) == without(0, 8191)


def test_a_check_in_can_be_waived(shards):
    first, second = shards.servers
    for server in shards.servers:
        server.kill()
    await_state(second.start(wait=False), "waiting")
    recover([second], "--shard", 2, "--waive")
    assert second.command("GET", key_in(8192, 16383)) == KEYS[key_in(8192, 16383)]
    assert second.status()["generation"] == 1
    await_state(first.start(wait=False), "serving")


def test_hold_delays_the_handover_until_it_ends(start_shards, tmp_path):
    shards = start_shards(2)
    source, target, key = shards.leader(0), shards.leader(1), shards.key_on(0)
    move = migrate_command(target, key_slot(key), key_slot(key))

    def target_bytes():
        with target.client() as client:
            return int(info(client, "memory")["used_memory_dataset"])

    # Changes still reach the target, and a backup ends only its own hold.
    ok(source.command("SHARD", "HOLD", 1, 60_000))
    ok(source.command(*move))
    succeeded(ctl("backup", tmp_path / "backup", node=source))
    before = target_bytes()
    ok(source.command("SET", key, "x" * 100_000))
    wait_until("the target has the key", lambda: target_bytes() > before + 90_000)
    assert migrations(source)[0]["state"] == "copying"

    # A hold expires, and a later one reports the handover that it is too late for.
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "FROZEN"))
    ok(source.command("SHARD", "HOLD", 1, 50))
    await_migration(source, "frozen")
    assert error_of(source.command("SHARD", "HOLD", 2, 60_000)).startswith("TRYAGAIN")
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    await_migration(source, "success")
    ok(shards.admin("SHARD", "HOLD", 2, 60_000))
    assert target.command("STRLEN", key) == 100_000


@pytest.mark.slow
@pytest.mark.parametrize("encrypted", [False, True])
def test_backups_during_migrations_have_every_key(start_shards, tmp_path, encrypted):
    shards = start_shards(3, args={KEY_FILE: write_keys(tmp_path / "key", new_key())} if encrypted else {})
    fill(shards)
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        backups = pool.submit(lambda: [ctl("backup", tmp_path / f"b{i}", node=shards.leader(2)) for i in range(8)])
        owner = 0
        while not backups.done():
            shards.migrate(owner, (owner + 1) % 3, 0, 3000)
            owner = (owner + 1) % 3
    for i, result in enumerate(backups.result()):
        succeeded(result)
        succeeded(ctl("check", tmp_path / f"b{i}", *["--key-file", tmp_path / "key"] * encrypted))
    recover(shards.servers, "--from", tmp_path / "b7")
    assert contents(shards) == KEYS and shards.count_keys() == len(KEYS)


def test_encrypted_backup_of_one_shard_is_not_taken_for_all(start_shards, tmp_path):
    (tmp_path / "key").write_text("ab" * 32 + "\n")
    (tmp_path / "key").chmod(0o600)
    first = start_shards(2, args={KEY_FILE: tmp_path / "key"}).leader(0)
    ok(first.command("ACL", "SETUSER", "saver", "on", ">secret", "+raft.status", "+raft.fetch_backup"))
    assert "holds only shard 1" in refusal(
        ctl("--user", "saver", "backup", tmp_path / "backup", node=first, env={"REDISCLI_AUTH": "secret"}))


def test_an_interrupted_backup_can_be_repeated(start_shards, tmp_path):
    first = start_shards(2).leader(0)
    (tmp_path / "backup.partial").mkdir()
    for name in ("shard-1", "shard-2.partial", "shard-3"):
        (tmp_path / "backup.partial" / name).write_text("left behind")
    succeeded(ctl("backup", tmp_path / "backup", node=first))
    assert sorted(file.name for file in (tmp_path / "backup").iterdir()) == ["shard-1", "shard-2", "shards"]
    assert not (tmp_path / "backup.partial").exists()

    (tmp_path / "linked.partial").symlink_to(tmp_path / "backup")
    (tmp_path / "foreign.partial").mkdir()
    (tmp_path / "foreign.partial" / "notes").touch()
    for name in ("linked", "foreign", "named.partial"):
        assert "unfinished backup" in refusal(ctl("backup", tmp_path / name, node=first))
    assert (tmp_path / "backup" / "shards").exists() and (tmp_path / "foreign.partial" / "notes").exists()


def test_a_backup_needs_few_rights(start_shards, folder):
    shards = start_shards(2, tls=True)
    users = {"monitor": ["+raft.status"],
             "backup": ["+shard|status", "+shard|dump", "+shard|hold", "+raft.status", "+raft.fetch_backup"]}
    for user, rules in users.items():
        ok(shards.admin("ACL", "SETUSER", user, "on", ">secret", *rules))

    def run(user, *words):
        return ctl("--user", user, "--password", "secret", *words, node=shards.servers[0])
    partial = run("monitor", "status")
    assert partial.returncode == 1 and "only one shard" in partial.stdout, partial
    succeeded(run("monitor", "status", "--local"))
    succeeded(run("backup", "backup", folder))
