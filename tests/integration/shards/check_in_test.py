"""A shard that was wiped, rolled back or copied never serves, and one that keeps running needs no witness."""
import contextlib
import os
import pty
import re
import shutil
import subprocess

import pytest

from testing.cluster import STEADY, create
from testing.ctl import ctl, ctl_command, on_raft_ports, recover, refusal, succeeded, try_recover
from testing.disk_damage import segments
from testing.exposition import get
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import error_of, ok
from testing.shards import SLOTS, Shards, await_state, key_slot, raft_address, shard_status, start_uninitialized
from testing.suites import slow_except
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)


def copy_disk(server, path):
    """Copies the data of a running server, as a volume snapshot does."""
    server.pause()
    shutil.copytree(server.folder, path, dirs_exist_ok=True)
    server.resume()


def restart(server, disk=None):
    """Starts the server again on a copy of `disk`, or on an empty one."""
    server.kill()
    shutil.rmtree(server.folder)
    if disk:
        shutil.copytree(disk, server.folder)
    return server.start(wait=False)


def status_fails(node):
    return ctl("--timeout", 2, "status", node=node).returncode == 1


def test_cold_shard_waits_for_its_witness_and_says_so(start_shards):
    shards = start_shards(metrics=True)
    one, two = shards.servers
    key = shards.key_on(1)
    ok(two.command("SET", key, "kept"))
    one.kill()
    assert two.command("GET", key) == b"kept"
    two.kill()
    await_state(two.start(wait=False), "waiting")
    for command in (("GET", key), ("SET", key, "x"), ("KEYS", "*"), ("SCAN", 0), ("FLUSHALL",), ("PSYNC", "?", -1)):
        assert error_of(two.command(*command)).startswith("LOADING waiting: ")
    wait_until("it names the witness", lambda: "shard 1" in str(get(two.metrics_port, "/health")))
    assert get(two.metrics_port, "/health")[0] != 200 and two.status()["state"] == "waiting"
    one.start()
    two.wait_ready()
    assert two.command("GET", key) == b"kept"


def test_rolling_restart_needs_no_witness(start_shards):
    shards = start_shards(shards=1, args=STEADY)
    second = shards.add_shard(shards.new_cluster(3))
    shards.migrate(0, 1, 0, SLOTS - 1)
    shards.leader(0).kill()
    for server in [*second.followers(), second.leader()]:
        server.stop()
        server.start()
    wait_until("it serves", lambda: second.leader().command("SET", "key", 1) == "OK")


def test_cluster_mode_is_turned_on_node_by_node(start_cluster):
    cluster = start_cluster(STEADY | {"raft.bootstrap": "no"})
    for server in [*cluster.followers(), cluster.leader()]:
        server.stop()
        server.args["cluster-enabled"] = "yes"
        server.start()


@pytest.mark.parametrize("index", slow_except(1, [0, 1]))
def test_older_directory_serves_no_moved_slots(start_shards, tmp_path, index):
    shards = start_shards()
    older, other = shards.leader(index), shards.leader(1 - index)
    key = shards.key_on(index)
    ok(older.command("SET", key, "old"))
    copy_disk(older, tmp_path / "disk")
    shards.migrate(index, 1 - index, key_slot(key), key_slot(key))
    ok(other.command("SET", key, "new"))
    other.pause()
    await_state(restart(older, tmp_path / "disk"), "waiting")
    assert error_of(older.command("SET", key, "lost")).startswith("LOADING")
    other.resume()
    assert "migration" in await_state(older, "needs-recovery")
    assert other.command("GET", key) == b"new" and status_fails(other)


def test_all_members_of_an_older_shard_refuse_clients(start_shards, tmp_path):
    shards = start_shards(shards=1, args=STEADY)
    second = shards.add_shard(shards.new_cluster(3))
    shards.migrate(0, 1, 0, 99)
    for server in second.servers:
        copy_disk(server, tmp_path / str(server.id))
    shards.migrate(1, 0, 0, 9)
    for server in second.servers:
        server.kill()
    for server in second.servers:
        restart(server, tmp_path / str(server.id))
    for server in second.servers:
        await_state(server, "needs-recovery")


def test_member_with_bootstrap_waits_for_its_log_like_any_other(start_shards):
    """Its checkpoint may be older than the second shard, and the others would take its word."""
    cluster = start_shards(shards=1, nodes=3).clusters[0]
    for server in cluster.servers:
        server.kill()
    member = cluster.servers[0]
    member.args["raft.bootstrap"] = "yes"
    await_state(member.start(wait=False), "waiting")


def test_witness_logs_a_migration_between_two_other_shards(start_shards, tmp_path):
    shards = start_shards(shards=3)
    _, two, three = shards.servers
    copy_disk(two, tmp_path / "disk")
    shards.migrate(1, 2, 6000, 6000)
    three.kill()
    await_state(restart(two, tmp_path / "disk"), "needs-recovery")


@pytest.mark.parametrize("index", slow_except(0, [0, 1]))
def test_older_shard_revives_no_deleted_user(start_shards, tmp_path, index):
    shards = start_shards()
    older, other = shards.leader(index), shards.leader(1 - index)
    ok(older.command("ACL", "SETUSER", "leaver", "on", ">secret", "+@all"))
    copy_disk(older, tmp_path / "disk")
    version = shard_status(other)["version"]
    assert older.command("ACL", "DELUSER", "leaver") == 1
    # The witness logs the version of a shard's users a moment after the shard has them.
    wait_until("the witness has logged it", lambda: shard_status(shards.leader(0))["version"] >= version + 2)
    assert "users" in await_state(restart(older, tmp_path / "disk"), "needs-recovery")
    assert error_of(other.command("AUTH", "leaver", "secret")) and status_fails(other)


def test_first_shard_from_before_its_shards_stops_when_it_hears_of_them(start_shards, tmp_path):
    shards = start_shards(shards=1)
    one = shards.leader(0)
    copy_disk(one, tmp_path / "disk")
    shards.add_shard()
    shards.migrate(0, 1, 0, 99)
    restart(one, tmp_path / "disk")
    replies = set()
    wait_until("it needs recovery",
               lambda: replies.add(reply := str(one.ask("SET", "", "lost"))) or "needs-recovery" in reply)
    assert "OK" not in replies


def test_first_shard_from_before_cluster_mode_stops_when_it_is_called(tmp_path):
    shards = Shards(shards=1)
    shards.clusters.append(shards.new_cluster().start())
    with contextlib.closing(shards):
        one = shards.leader(0)
        copy_disk(one, tmp_path / "disk")
        shards.add_shard()
        one.args["cluster-enabled"] = "no"
        assert "lacks cluster-enabled" in await_state(restart(one, tmp_path / "disk"), "waiting")


def test_shards_object_to_each_other_while_their_witness_does_not_confirm(start_shards, tmp_path):
    shards = start_shards(shards=3)
    one, two, three = shards.servers
    for server in (one, two):
        copy_disk(server, tmp_path / str(server.port))
    shards.migrate(1, 2, 6000, 6000)
    three.pause()
    for server in (one, two):
        server.kill()
    for server in (one, two):
        restart(server, tmp_path / str(server.port))
    two.wait_ready()
    one.kill()
    three.resume()
    await_state(two, "needs-recovery")


@pytest.mark.parametrize("copied", [False, True])
def test_waiver_overrules_no_shard_that_knows_better(start_shards, tmp_path, copied):
    shards = start_shards(shards=3)
    one, two, _ = shards.servers
    copy_disk(two, tmp_path / "disk")
    if not copied:
        shards.migrate(1, 2, 6000, 6000)
    one.kill()
    older = shards.new_cluster().servers[0] if copied else two
    if copied:
        copy_disk(two, older.folder)
        older.start(wait=False)
    else:
        restart(two, tmp_path / "disk")
    wait_until("it answers", lambda: str(older.ask("DBSIZE")).startswith("LOADING"))
    try_recover([older], "--shard", 2, "--waive", "--yes")
    await_state(older, "fenced" if copied else "needs-recovery")


@pytest.mark.slow
def test_stale_follower_does_not_answer_for_its_shard(start_shards):
    shards = start_shards(shards=1, args=STEADY)
    one, second = shards.leader(0), shards.add_shard(shards.new_cluster(3))
    for server in second.servers:
        server.kill()
    stale = second.servers[0].start(wait=False)
    await_state(stale, "waiting")
    await_state(restart(one), "uninitialized")
    assert "shard 2 must answer" in refusal(try_recover([one, stale], "--shard", 1, "--empty", "--yes"))


def test_uninitialized_shard_is_not_recovered_as_another_cluster(start_shards):
    one, two = start_shards().servers
    two.kill()
    await_state(restart(one), "uninitialized")
    assert "knows of shard 2" in refusal(try_recover([one], "--shard", 1, "--lost", 2, "--empty", "--yes"))


def test_recovery_does_not_choose_between_copies_of_a_disk(start_shards):
    shards = start_shards()
    original, copy = shards.leader(1), shards.new_cluster().servers[0]
    copy_disk(original, copy.folder)
    await_state(copy.start(wait=False), "fenced")
    assert "copies of one disk" in refusal(try_recover([copy, original], "--shard", 2, "--from-node", 1, "--yes"))


def test_consent_covers_no_slot_that_has_arrived_since(start_shards):
    shards = start_shards()
    empty = ("--shard", 2, "--empty")
    plan = refusal(try_recover(shards.servers, *empty)).split()[-1]
    shards.migrate(0, 1, 0, 0)
    assert "does not have the hash" in refusal(try_recover(shards.servers, *empty, "--plan", plan))


def test_slot_that_arrives_while_the_plan_is_shown_keeps_its_keys(start_shards):
    shards = start_shards()
    key, doomed = shards.key_on(0), shards.key_on(1)
    for name in (key, doomed):
        ok(shards.command("SET", name, "kept"))
    words, env = on_raft_ports(shards.servers, "recover", "--shard", 2, "--empty")
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(ctl_command(*words), stdin=terminal, stdout=subprocess.PIPE, env=os.environ | env) as run:
        try:
            assert any(re.match(rb"plan \w{12}$", line) for line in run.stdout)
            shards.migrate(0, 1, key_slot(key), key_slot(key))
            os.write(keyboard, b"yes\n")
            assert run.wait(120) == 0
        finally:
            run.kill()
            os.close(keyboard)
            os.close(terminal)
    assert [shards.command("GET", name) for name in (key, doomed)] == [b"kept", None]


def lose_log(server):
    server.stop()
    segments(server.folder)[-1].unlink()
    await_state(server.start(wait=False), "needs-recovery")


def test_plan_names_the_slots_that_a_remaining_checkpoint_lacks(start_shards):
    shards = start_shards()
    two = shards.leader(1)
    ok(two.command("RAFT.CHECKPOINT"))
    shards.migrate(0, 1, 0, 99)
    lose_log(two)
    assert "loses  all keys in the slots 0-99\n" in recover(shards.servers)
    shards.await_agreement()


def test_plan_names_the_losses_in_slots_that_the_backup_lacks(start_shards, tmp_path):
    shards = start_shards(balanced=False)
    one, two = shards.servers
    succeeded(ctl("backup", tmp_path / "folder", node=one))
    shards.migrate(0, 1, 0, 8000)
    ok(two.command("RAFT.CHECKPOINT"))
    lose_log(two)
    plan = try_recover(shards.servers, "--from", tmp_path / "folder" / "shard-2").stdout
    assert "loses  all writes to those keys after entry" in plan


@pytest.mark.slow
@pytest.mark.parametrize("from_file", [False, True])
def test_older_users_of_another_shard_replace_none_that_survived_damage(start_shards, tmp_path, from_file):
    shards = start_shards()
    one, two = shards.servers
    ok(one.command("ACL", "SETUSER", "leaver", "on", ">secret", "+@all"))
    succeeded(ctl("backup", tmp_path / "folder", node=one))
    ok(one.command("RAFT.CHECKPOINT"))
    library = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
    assert one.command("FUNCTION", "LOAD", library) == b"l"
    two.stop()
    one.ask("ACL", "DELUSER", "leaver")
    lose_log(one)
    await_state(two.start(wait=False), "waiting")
    recover(shards.servers, *["--shard", 1, "--from", tmp_path / "folder"] * from_file)
    two.wait_ready()
    assert [server.command("ACL", "USERS") for server in shards.servers] == [[b"default"]] * 2
    assert [server.command("FCALL", "f", 0) for server in shards.servers] == [1, 1]


@pytest.mark.slow
def test_users_that_only_a_damaged_second_shard_has_prevail(start_shards, tmp_path):
    shards = start_shards(shards=3)
    one, two, three = shards.servers
    ok(one.command("ACL", "SETUSER", "leaver", "on", ">secret", "+@all"))
    succeeded(ctl("backup", tmp_path / "folder", node=one))
    three.stop()
    one.ask("ACL", "DELUSER", "leaver")
    wait_until("the second shard has the change", lambda: two.command("ACL", "USERS") == [b"default"])
    restart(one)
    lose_log(two)
    three.start(wait=False)
    wait_until("the third shard answers", three.status)
    recover(shards.servers, "--from", tmp_path / "folder")
    assert [server.command("ACL", "USERS") for server in shards.servers] == [[b"default"]] * 3


@pytest.mark.slow
def test_damaged_second_shard_keeps_its_users_without_the_first(start_shards):
    one, two = start_shards().servers
    ok(one.command("ACL", "SETUSER", "leaver", "on", ">secret", "+@all"))
    ok(two.command("RAFT.CHECKPOINT"))
    library = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
    assert one.command("FUNCTION", "LOAD", library) == b"l"
    assert one.command("ACL", "DELUSER", "leaver") == 1
    one.kill()
    lose_log(two)
    # The shard cannot serve before its witness is back.
    try_recover([two], "--timeout", 3, "--yes", "--shard", 2, "--lost", 1)
    wait_until("it has recovered", lambda: two.status().get("generation") == 2 and two.leads())
    assert error_of(two.command("AUTH", "leaver", "secret")).startswith("LOADING")
    one.start(wait=False)
    wait_until("it gets the function", lambda: two.ask("FCALL", "f", 0) == 1)
    assert error_of(two.command("AUTH", "leaver", "secret")).startswith("WRONGPASS")


@pytest.mark.slow
def test_first_shard_with_damaged_logs_is_not_recovered_without_the_second(start_shards):
    shards = start_shards(shards=1, nodes=3, args=STEADY)
    first = shards.clusters[0].servers
    for server in first:
        ok(server.command("RAFT.CHECKPOINT"))
    two = shards.add_shard(shards.new_cluster(1)).servers[0]
    shards.migrate(0, 1, 0, 8000)
    key = shards.key_on(1)
    ok(two.command("SET", key, "kept"))
    for server in first:
        server.pause()
    for server in first:
        server.kill()
        segments(server.folder)[-1].unlink()
    for server in first:
        server.start(wait=False)
    wait_until("the plan knows the second shard", lambda: "plan for shard 1" in try_recover(first).stdout)
    recover(first)
    assert shards.clusters[0].leader().command("GET", key) == f"MOVED {key_slot(key)} 127.0.0.1:{two.port}"


def test_uninitialized_node_takes_its_join_token_with_the_present_key(start_shards, tmp_path):
    keys = write_keys(tmp_path / "keys", new_key())
    shards = start_shards(shards=1, args={KEY_FILE: keys})
    uninitialized = shards.new_cluster().servers[0]
    start_uninitialized([uninitialized])
    write_keys(keys, new_key())
    succeeded(ctl("rotate-key", node=shards.leader(0)))
    assert shards.leader(0).command("SHARD", "ADD", raft_address(uninitialized)) == 2
    wait_until("it serves", lambda: uninitialized.ask("DBSIZE") == 0)


def test_new_password_ends_the_connections_to_all_shards(start_shards, tmp_path):
    shards = start_shards()
    key = shards.key_on(1)
    ok(shards.command("SET", key, "kept"))
    (tmp_path / "password").write_text("new\n")
    password = ("--set-password-file", tmp_path / "password")
    assert "all shards" in refusal(try_recover(shards.servers, "--shard", 1, "--yes", *password))
    assert "only --set-password-file" in refusal(try_recover(shards.servers, "--empty", "--yes", *password))
    with shards.leader(1).client() as intruder:
        assert intruder.command("GET", key) == b"kept"
        recover(shards.servers, *password)
        with pytest.raises(ConnectionError):
            intruder.command("GET", key)
    with shards.servers[1].client() as client:
        assert error_of(client.command("GET", key)).startswith("NOAUTH")
        assert client.pipeline([("AUTH", "new"), ("GET", key)]) == ["OK", b"kept"]


def test_shards_take_no_backup_with_other_databases(start_shards, node, tmp_path):
    with node.client() as client:
        client.pipeline([("SELECT", 1), ("SET", "key", 1)])
    succeeded(ctl("backup", tmp_path / "file", node=node))
    assert "database 0" in refusal(try_recover(start_shards().servers, "--from", tmp_path / "file", "--yes"))


@pytest.mark.parametrize("index", slow_except(1, [0, 1]))
def test_copy_of_a_running_shard_never_takes_over(start_shards, index):
    shards = start_shards()
    original, other = shards.leader(index), shards.leader(1 - index)
    key = shards.key_on(index)
    copy = shards.new_cluster().servers[0]
    copy_disk(original, copy.folder)
    ok(original.command("SET", key, "new"))
    assert raft_address(original) in await_state(copy.start(wait=False), "fenced")
    original.stop()
    original.start()
    assert other.command("GET", key) == f"MOVED {key_slot(key)} 127.0.0.1:{original.port}"
    assert original.command("GET", key) == b"new"
    with contextlib.suppress(ConnectionError):
        assert error_of(copy.command("SET", key, "lost")).startswith("LOADING fenced")


def test_copy_of_a_silent_shard_serves_only_with_a_waiver(start_shards):
    shards = start_shards()
    one, original = shards.servers
    key = shards.key_on(1)
    copy = shards.new_cluster().servers[0]
    copy_disk(original, copy.folder)
    original.stop()
    copy.start(wait=False)
    wait_until("it waits", lambda: "may be a copy" in str(copy.ask("GET", key)))
    recover([copy], "--shard", 2, "--waive")
    wait_until("it is listed", lambda: one.command("GET", key) == f"MOVED {key_slot(key)} 127.0.0.1:{copy.port}")


def test_epoch_that_was_used_twice_leaves_one_owner(start_shards, tmp_path):
    shards = start_shards(shards=3)
    one, two, three = shards.servers
    key = shards.key_on(0)
    for server in (one, two):
        copy_disk(server, tmp_path / str(server.port))
    shards.migrate(0, 2, key_slot(key), key_slot(key))
    for server in shards.servers:
        server.kill()
    for server in (one, two):
        restart(server, tmp_path / str(server.port))
    for server in (one, two):
        server.wait_ready()
    shards.migrate(0, 1, key_slot(key), key_slot(key))
    ok(two.command("SET", key, "two"))
    await_state(three.start(wait=False), "needs-recovery")
    recover([one])
    shards.await_agreement()
    assert error_of(three.command("GET", key)).startswith("MOVED") and two.command("GET", key) == b"two"


def test_first_shard_that_waits_confirms_no_third_one(start_shards):
    shards = start_shards(shards=3)
    one, two, three = shards.servers
    for server in shards.servers:
        server.kill()
    one.start(wait=False)
    three.start(wait=False)
    wait_until("it waits", lambda: "not been confirmed itself" in str(three.ask("DBSIZE")))
    two.start()
    three.wait_ready()


def test_deleted_user_gets_nothing_from_a_shard_that_needs_recovery(start_shards, tmp_path):
    shards = start_shards()
    one, two = shards.servers
    ok(one.command("ACL", "SETUSER", "leaver", "on", ">secret", "+@all", "~*", "&*"))
    copy_disk(two, tmp_path / "disk")
    assert one.command("ACL", "DELUSER", "leaver") == 1
    shards.migrate(1, 0, SLOTS - 1, SLOTS - 1)
    await_state(restart(two, tmp_path / "disk"), "needs-recovery")
    for command in (("SUBSCRIBE", "news"), ("PUBLISH", "news", "x"), ("ACL", "LIST"), ("CONFIG", "GET", "*")):
        with two.client() as client:
            ok(client.command("AUTH", "leaver", "secret"))
            if command[1] == "news":
                with pytest.raises(ConnectionError):
                    client.command(*command)
            else:
                assert error_of(client.command(*command)).startswith("LOADING needs-recovery")


@pytest.mark.slow
@pytest.mark.parametrize("wiped", [False, True])
def test_recovery_finds_the_other_shards_by_their_calls(start_shards, tmp_path, wiped):
    shards = start_shards(shards=1)
    one = shards.leader(0)
    copy_disk(one, tmp_path / "disk")
    two = shards.add_shard().servers[0]
    shards.migrate(0, 1, 0, 99)
    restart(one, None if wiped else tmp_path / "disk")
    wait_until("it is called", lambda: ("calls" if wiped else "needs-recovery") in str(one.ask("DBSIZE")))
    if not wiped:
        two.pause()
        assert "another shard" in refusal(try_recover([one], "--yes"))
        two.resume()
    recover([one], *["--shard", 1, "--empty"] * wiped)
    shards.await_agreement()
    assert shards.owners() == [(0, 99, 1), (100, SLOTS - 1, 0)]


def test_repeated_restore_leaves_a_younger_shard_alone(start_shards, tmp_path):
    shards = start_shards()
    restore = ("--from", tmp_path / "folder", "--generation", 1)
    succeeded(ctl("backup", tmp_path / "folder", node=shards.leader(0)))
    recover(shards.servers, *restore)
    three = shards.add_shard().servers[0]
    copy_disk(three, tmp_path / "disk")
    shards.migrate(0, 2, 0, 99)
    await_state(restart(three, tmp_path / "disk"), "needs-recovery")
    assert "nothing to recover" in recover(shards.servers, *restore)


@pytest.mark.slow
def test_advice_brings_back_a_shard_that_is_younger_than_the_backup(start_shards, tmp_path):
    shards = start_shards()
    one, two = shards.servers
    succeeded(ctl("backup", tmp_path / "old", node=one))
    three = shards.add_shard().servers[0]
    shards.migrate(0, 2, 0, 99)
    for server in (three, one, two):
        server.kill()
    for server in (one, two):
        await_state(restart(server), "uninitialized")
    recover([one, two], "--from", tmp_path / "old")

    await_state(three.start(wait=False), "needs-recovery")
    plan = try_recover([three, one], "--shard", 3).stdout
    assert "a recovery of another shard has taken over" in plan and "because these disks" not in plan
    assert try_recover([three, one], "--timeout", 1, "--shard", 3, "--yes").returncode == 2
    wait_until("the shard advises shard add", lambda: "kiwi-ctl shard add" in three.status()["write_fault"], 20)
    assert "Shard 3 is in service" in succeeded(ctl("shard", "add", "--no-rebalance", raft_address(three), node=one))
    three.wait_ready()


def test_plan_of_a_restore_names_the_slots_that_it_leaves(start_shards, tmp_path):
    shards = start_shards()
    succeeded(ctl("backup", tmp_path / "folder", node=shards.leader(0)))
    restore = ("--shard", 1, "--from", tmp_path / "folder")
    plan = refusal(try_recover(shards.servers, *restore)).split()[-1]
    shards.migrate(0, 1, 8000, 8191)
    result = try_recover(shards.servers, *restore, "--plan", plan)
    assert "does not have the hash" in refusal(result) and "leaves the slots 8000-8191," in result.stdout


@pytest.mark.parametrize("index", slow_except(1, [0, 1]))
def test_wiped_shard_is_uninitialized_and_never_a_second_owner(start_shards, index):
    shards = start_shards()
    wiped, other = shards.leader(index), shards.leader(1 - index)
    key = shards.key_on(1 - index)
    other.pause()
    await_state(restart(wiped), "uninitialized")
    for command in (("SET", key, "lost"), ("SHARD", "BALANCER", "OFF"), ("SHARD", "ADD", raft_address(other))):
        assert error_of(wiped.command(*command)).startswith("LOADING uninitialized")
    assert error_of(wiped.command("RAFT.FETCH_BACKUP", 0))
    other.resume()
    ok(other.command("SET", key, "real"))
    assert status_fails(other)
    if index == 1:
        assert "has lost its data" in error_of(other.command("SHARD", "ADD", raft_address(wiped)))
    # The other shard calls the address, so nobody bootstraps a cluster there.
    wait_until("it is called", lambda: "calls" in str(wiped.ask("PING")))
    assert "calls it" in error_of(wiped.command("RAFT.CLUSTER", "INIT"))


def test_backup_has_one_cluster(start_shards, tmp_path):
    shards = start_shards()
    one, two = shards.servers
    succeeded(ctl("backup", tmp_path / "whole", node=two))
    one.kill()
    outsider = shards.new_cluster().servers[0].start(wait=False)
    ok(create([outsider]).command("SHARD", "BALANCER", "OFF"))
    outsider.stop()
    outsider.port, outsider.args["raft.port"] = one.port, one.raft_port
    outsider.start()
    mixed = ctl("backup", tmp_path / "mixed", node=two)
    assert mixed.returncode == 1 and "another cluster" in mixed.stderr, mixed
    assert status_fails(two)
