"""`kiwi-ctl recover --from` takes a cluster back to a backup, and `--restore-from` makes a clone."""
import contextlib
import os
import re
import shutil
import subprocess

import pytest

from testing.cluster import STEADY, Cluster, wait_equal
from testing.ctl import ctl, ctl_command, on_raft_ports, recover, refusal, succeeded, try_recover
from testing.disk_damage import find_file, segments
from testing.keys import KEY_FILE, key_id, new_key, write_keys
from testing.resp import error_of, ok
from testing.server import PROCESS_SECONDS, ConfiguredServer
from testing.shards import await_state
from testing.wait import wait_until


@pytest.fixture
def file(tmp_path):
    return tmp_path / "backup"


def back_up(server, file):
    ok(server.command("SET", "saved", "yes"))
    succeeded(ctl("backup", file, node=server))
    ok(server.command("SET", "later", "yes"))


def is_restored(server):
    return server.ask("MGET", "saved", "later") == [b"yes", None]


def wipe_all(servers):
    for server in servers:
        server.kill()
        shutil.rmtree(server.folder)
    for server in servers:
        server.start(wait=False)
    wait_until("all nodes answer", lambda: all(server.status() for server in servers))


def test_users_keep_their_newest_version(cluster, file):
    leader = cluster.wait_serving()
    ok(leader.command("ACL", "SETUSER", "former", "on", ">stolen", "+@all", "~*"))
    back_up(leader, file)
    ok(leader.command("ACL", "DELUSER", "former"))
    ok(leader.command("ACL", "SETUSER", "recent", "on", ">secret"))
    for source in (("--from", file), ("--empty",)):
        assert "keep the newest version" in recover(cluster.servers[:1], *source)
        for server in cluster.servers:
            assert server.command("ACL", "USERS") == [b"default", b"recent"]
            assert is_restored(server) if "--from" in source else server.command("DBSIZE") == 0


@pytest.mark.parametrize("size", [1, 3])
def test_a_new_password_locks_out_all_stolen_users(start_cluster, file, tmp_path, size):
    cluster = start_cluster(size=size)
    first = cluster.wait_serving()
    ok(first.command("ACL", "SETUSER", "other", "on", ">stolen", "+@all", "~*"))
    back_up(first, file)
    (tmp_path / "password").write_text("new\n")
    recover(cluster.servers, "--from", file, "--set-password-file", tmp_path / "password")
    for server in cluster.servers:
        server.kill()
        server.start(wait=False)

    def read(*login):
        with first.client() as client:
            return client.pipeline([("AUTH", *login), ("GET", "saved")])
    wait_until("the new password works", lambda: first.ask("PING") and read("new") == ["OK", b"yes"])
    assert error_of(read("other", "stolen")[0]).startswith("WRONGPASS")
    assert error_of(first.command("GET", "saved")).startswith("NOAUTH")


def test_a_cluster_that_has_lost_all_disks_keeps_its_id(start_cluster, file):
    cluster = start_cluster({"raft.bootstrap": "no"})
    cluster_id = cluster.wait_serving().status()["cluster_id"]
    back_up(cluster.leader(), file)
    assert f"cluster={cluster_id} shard=1 generation=1" in succeeded(ctl("check", file))

    # Uninitialized nodes elsewhere must not take the place of a cluster that still runs.
    outsider = cluster.new_node().start(wait=False)
    wait_until("it answers", outsider.status)
    assert "still has a node" in refusal(try_recover([outsider], "--yes", "--from", file))

    wipe_all(cluster.servers)
    plan = recover(cluster.servers[:1], "--from", file)
    assert "with old passwords" in plan and "kiwi-ctl remove" not in plan
    assert all(is_restored(server) and server.status()["cluster_id"] == cluster_id for server in cluster.servers)


def test_a_restore_on_new_machines_is_healthy_once_the_old_ones_are_removed(cluster, file):
    back_up(cluster.wait_serving(), file)
    for server in cluster.servers:
        server.kill()
    with contextlib.closing(Cluster({"raft.bootstrap": "no"})) as new:
        wipe_all(new.servers)
        assert "kiwi-ctl remove" in recover(new.servers, "--from", file)
        for old_id in (4, 5, 6):
            succeeded(ctl("remove", old_id, "--yes", node=new.servers[0]))
        succeeded(ctl("status", "--wait", node=new.servers[0]))
        assert all(map(is_restored, new.servers))


def test_a_node_that_bootstrapped_a_new_cluster_restores_a_backup_of_the_old(node, file):
    ok(node.command("ACL", "SETUSER", "app", "on"))
    back_up(node, file)
    wipe_all([node])
    node.wait_ready()
    assert "comes from another cluster" in recover([node], "--from", file)
    assert is_restored(node) and b"app" in node.command("ACL", "USERS")


def test_a_restore_that_follows_an_equal_one_takes_effect(cluster, file):
    back_up(cluster.wait_serving(), file)
    assert re.search(r"as of \S+Z, \d+ s ago", recover(cluster.servers, "--from", file))
    assert not any((server.folder / "recovery-job").exists() for server in cluster.servers)
    ok(cluster.wait_serving().command("SET", "later", "yes"))
    assert "generation 3 serves" in recover(cluster.servers, "--from", file)
    assert is_restored(cluster.wait_serving())


def test_a_plain_backup_is_restored_without_being_rewritten(start_node, file):
    node = start_node()
    ok(node.command("SET", "ballast", os.urandom(1 << 20)))
    back_up(node, file)
    command = ["prlimit", "--fsize=100000", *ctl_command("recover", "--yes", "--from", file, node=node)]
    succeeded(subprocess.run(command, capture_output=True, text=True, timeout=PROCESS_SECONDS, check=False))
    assert is_restored(node)


def test_a_plan_shows_the_age_of_the_surviving_data(cluster):
    leader = cluster.wait_serving()
    ok(leader.command("SET", "k", "v"))
    plan = try_recover(cluster.servers, "--from-node", leader.id).stdout
    assert re.search(r"has applied the writes until \S+Z, \d+ s ago", plan)


def test_a_bad_source_or_key_fences_nothing(start_node, file, tmp_path):
    old, new = new_key(), new_key()
    keys = write_keys(tmp_path / "keys", old)
    node = start_node({KEY_FILE: keys})
    back_up(node, file)
    os.truncate(shutil.copy(file, tmp_path / "cut"), file.stat().st_size - 1)
    assert "cut" in refusal(try_recover([node], "--yes", "--from", tmp_path / "cut"))
    write_keys(keys, new, old)
    ok(node.command("RAFT.ROTATE_KEY"))
    # First kiwi-ctl lacks a key. Then the node holds one that its next start would lack.
    for of_tool, of_node, missing in ((new, [new, old], old), (old, [new], old), (old, [old], new)):
        write_keys(keys, *of_node)
        some = write_keys(tmp_path / "some", of_tool)
        assert key_id(missing) in refusal(try_recover([node], "--yes", "--from", file, "--key-file", some))
    write_keys(keys, new)
    assert node.command("SET", "still", "serving") == "OK" and node.status()["generation"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("moment", ["a disk is fenced", "accepted a join token"])
def test_an_interrupted_recovery_can_be_repeated(cluster, file, moment):
    ok(cluster.wait_serving().command("SET", "ballast", os.urandom(4 << 20)))
    back_up(cluster.leader(), file)
    plan = re.search(r"--plan (\w+)", refusal(try_recover(cluster.servers, "--from", file)))[1]
    args = ("--from", file, "--generation", 1, "--plan", plan)
    tokens = sum(server.log.read_text().count(moment) for server in cluster.servers)

    def reached():
        if moment == "a disk is fenced":
            return any(server.status().get("state") == "fenced" for server in cluster.servers)
        return sum(server.log.read_text().count(moment) for server in cluster.servers) > tokens
    with subprocess.Popen(ctl_command(*on_raft_ports(cluster.servers, "recover", *args)[0])) as process:
        wait_until(moment, lambda: reached() or process.poll() is not None, PROCESS_SECONDS, 0.002)
        process.kill()
    succeeded(try_recover(cluster.servers, *args))
    wait_until("all have the backup", lambda: all(map(is_restored, cluster.servers)))
    ok(cluster.servers[0].command("SET", "after", 1))
    assert "nothing to recover" in succeeded(try_recover(cluster.servers, *args))
    assert cluster.servers[0].command("GET", "after") == b"1"


def test_a_killed_recovery_leaves_no_temporary_files(node, file, tmp_path):
    back_up(node, file)
    (scratch := tmp_path / "scratch").mkdir()
    words, env = on_raft_ports([node], "recover", "--from", file)
    keyboard, terminal = os.openpty()
    with open(out := tmp_path / "out", "w") as stdout:
        process = subprocess.Popen(ctl_command(*words), stdin=terminal, stderr=stdout,
                                   env=os.environ | env | {"TMPDIR": str(scratch)})
    try:
        wait_until("it asks for consent", lambda: "Type yes" in out.read_text())
        assert list(scratch.iterdir())
    finally:
        process.kill()
        process.wait(PROCESS_SECONDS)
        os.close(keyboard)
        os.close(terminal)
    wait_until("the files are gone", lambda: not list(scratch.iterdir()))


@pytest.mark.parametrize("newest, from_file", [("summary", True), ("summary", False), ("checkpoint", False)])
def test_a_damaged_node_keeps_its_newest_users(start_node, file, tmp_path, newest, from_file):
    node = start_node({KEY_FILE: write_keys(tmp_path / "keys", new_key())})
    ok(node.command("ACL", "SETUSER", "thief", "on", ">stolen", "+@all"))
    back_up(node, file)
    node.stop()
    older = (node.folder / "log-summary").read_bytes()
    assert node.start().command("ACL", "DELUSER", "thief") == 1
    if newest == "checkpoint":
        ok(node.command("RAFT.CHECKPOINT"))
    node.stop()
    if newest == "checkpoint":
        (node.folder / "log-summary").write_bytes(older)
    segments(node.folder)[-1].unlink()
    await_state(node.start(wait=False), "needs-recovery")
    assert "WRONGPASS" in error_of(node.command("AUTH", "thief", "stolen"))
    recover([node], *["--from", file] * from_file)
    assert node.command("ACL", "USERS") == [b"default"] and node.command("GET", "saved") == b"yes"


@pytest.mark.slow
@pytest.mark.parametrize("from_file", [False, True])
def test_the_users_on_damaged_disks_prevail_over_those_of_a_stale_node(start_cluster, file, from_file):
    cluster = start_cluster(STEADY)
    leader, (follower, stale) = cluster.leader(), cluster.followers()
    ok(leader.command("ACL", "SETUSER", "thief", "on", ">stolen", "+@all"))
    back_up(leader, file)
    wait_equal(cluster.servers)
    stale.stop()
    assert leader.command("ACL", "DELUSER", "thief") == 1
    for server in (follower, leader):
        server.stop()
        segments(server.folder)[-1].unlink()
    for server in cluster.servers:
        server.start(wait=False)
    wait_until("all nodes answer", lambda: all(server.status() for server in cluster.servers))
    recover(cluster.servers, *["--from", file] * from_file)
    assert [server.command("ACL", "USERS") for server in cluster.servers] == [[b"default"]] * 3


@pytest.mark.parametrize("has_summary", [False, True])
def test_a_node_without_a_checkpoint_gets_the_users_of_the_backup_only_as_a_last_resort(node, file, has_summary):
    ok(node.command("ACL", "SETUSER", "thief", "on", ">stolen", "+@all"))
    back_up(node, file)
    assert node.command("ACL", "DELUSER", "thief") == 1
    node.stop()
    find_file(node.folder, "checkpoint").unlink()
    if not has_summary:
        (node.folder / "log-summary").unlink()
    await_state(node.start(wait=False), "needs-recovery")
    assert ("with old passwords" in recover([node], "--from", file)) != has_summary
    assert (b"thief" in node.command("ACL", "USERS")) != has_summary


@pytest.mark.parametrize("trouble", ["an older disk", "a poison record", "damage after the restore"])
def test_no_failure_brings_a_deleted_user_back(start_node, file, tmp_path, trouble):
    node = start_node({"fault.enabled": "yes", "fault.file-layer": "no", "fault.poison": "no"})
    ok(node.command("ACL", "SETUSER", "thief", "on", ">stolen", "+@all"))
    back_up(node, file)
    node.stop()
    shutil.copytree(node.folder, tmp_path / "older")
    node.start()
    for name in (*range(10), "poison:segfault"):
        ok(node.command("SET", name, 1))
    assert node.command("ACL", "DELUSER", "thief") == 1
    if trouble == "an older disk":
        succeeded(ctl("backup", file := tmp_path / "newer", node=node))
        node.kill()
        shutil.rmtree(node.folder)
        shutil.copytree(tmp_path / "older", node.folder)
        node.start()
    elif trouble == "a poison record":
        node.kill()
        node.args["fault.poison"] = "yes"
        node.start(wait=False)
        wait_until("it is stuck", lambda: node.status().get("stuck_at"))
    recover([node], "--from", file)
    if trouble == "damage after the restore":
        node.kill()
        segments(node.folder)[-1].unlink()
        await_state(node.start(wait=False), "needs-recovery")
        recover([node])
    assert node.command("ACL", "USERS") == [b"default"]


@pytest.mark.parametrize("rule", ["off", "-@all"])
def test_a_backup_of_another_cluster_unlocks_no_default_user(start_node, file, rule):
    other, node = start_node(), start_node()
    ok(other.command("ACL", "SETUSER", "default", ">old"))
    succeeded(ctl("backup", file, node=other, env={"REDISCLI_AUTH": "old"}))
    ok(node.command("ACL", "SETUSER", "admin", "on", ">secret", "+@all", "~*"))
    ok(node.command("ACL", "SETUSER", "default", rule))
    succeeded(ctl("--user", "admin", "recover", "--yes", "--from", file, node=node, env={"REDISCLI_AUTH": "secret"}))
    with node.client() as client:
        assert error_of(client.pipeline([("AUTH", "default", "old"), ("DBSIZE",)])[1]).startswith(("NOAUTH", "NOPERM"))


def test_no_node_is_restarted_that_could_not_start_again(start_cluster, file, tmp_path):
    keys = write_keys(tmp_path / "keys", new_key())
    (tmp_path / "users").write_text("user default on nopass ~* &* +@all\n")
    cluster = start_cluster(STEADY | {KEY_FILE: keys, "aclfile": tmp_path / "users"})
    leader, follower = cluster.wait_serving(), cluster.followers()[0]
    back_up(leader, file)
    keys.rename(tmp_path / "elsewhere")
    assert "key file" in refusal(ctl("replace", "--yes", follower.id, node=leader))
    (tmp_path / "elsewhere").rename(keys)
    (tmp_path / "users").write_text("user default on typo\n")
    assert "could not start again" in refusal(try_recover(cluster.servers, "--yes", "--from", file))
    assert "could not start again" in refusal(ctl("replace", "--yes", follower.id, node=leader))
    assert follower.command("GET", "later") == b"yes"


@pytest.mark.parametrize("option", ["raft.log-dir", "unixsocket"])
def test_no_node_is_restarted_with_a_wrong_path(file, tmp_path, option):
    with ConfiguredServer("") as node:
        back_up(node, file)
        node.file.write_text(f"{option} {tmp_path}/missing/name\n")
        assert "could not start again" in refusal(ctl("recover", "--yes", "--from", file, node=node))


def test_no_password_is_set_that_a_rewritten_configuration_would_undo(tmp_path):
    (tmp_path / "password").write_text("new\n")
    with ConfiguredServer("") as node:
        ok(node.command("ACL", "SETUSER", "thief", "on", ">stolen", "+@all"))
        ok(node.command("CONFIG", "REWRITE"))
        done = ctl("recover", "--yes", "--set-password-file", tmp_path / "password", node=node)
        assert "set the new password there" in refusal(done)


@pytest.mark.slow
def test_a_restore_keeps_many_megabytes_of_users(start_cluster, file):
    cluster = start_cluster(STEADY)
    leader = cluster.wait_serving()
    for number in range(20):
        ok(leader.command("ACL", "SETUSER", f"user{number}", "~" + "x" * (1 << 20)))
    back_up(leader, file)
    recover(cluster.servers, "--from", file)
    assert [len(node.command("ACL", "USERS")) for node in cluster.servers] == [21] * 3


def test_a_restore_into_a_new_cluster_leaves_the_source_alone(cluster, start_cluster, file):
    original, other = cluster.wait_serving(), start_cluster()
    ok(original.command("ACL", "SETUSER", "app", "on"))
    back_up(original, file)
    recover(other.servers, "--from", file)
    assert all(is_restored(server) and b"app" in server.command("ACL", "USERS") for server in other.servers)
    assert original.command("GET", "later") == b"yes"


def test_a_clone_is_a_cluster_of_its_own(cluster, start_node, file):
    original = cluster.wait_serving()
    back_up(original, file)
    alone = start_node({"restore-from": file})
    with Cluster({"restore-from": file}) as three:
        three.wait_serving()
        wait_equal(three.servers)
        assert is_restored(alone) and is_restored(three.servers[0])
        assert len({server.status()["cluster_id"] for server in (original, alone, three.servers[0])}) == 3
    assert original.command("GET", "later") == b"yes"
