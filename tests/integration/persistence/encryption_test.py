"""Encryption at rest hides and protects the data, and survives wrong keys and kills (docs/guides/security.md)."""
import hashlib
import itertools
import os
import re
import shutil
import struct
import subprocess

import pytest

from testing import paths
from testing.cluster import STEADY, Cluster, wait_equal
from testing.crc32c import crc32c
from testing.ctl import ctl, recover, succeeded
from testing.disk_damage import damage_file, find_file
from testing.exposition import scrape, value
from testing.documents import section
from testing.keys import KEY_FILE, NONE, key_id, new_key, write_keys
from testing.ports import free_port
from testing.replication import follow as follow_as_replica
from testing.resp import RespError, error_of, info, ok
from testing.runbook import Machines, Page, example_conf, follow
from testing.server import FAULTS, LOG_ENGINES, Server
from testing.shards import await_state
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.suites import slow_except
from testing.wait import wait_until

GUIDE = section(paths.ROOT / "docs" / "guides" / "security.md", "Encryption at rest")
OLD, NEW = new_key(), new_key()
KEY_COMMAND = "storage.encryption-key-command"


def word(name):
    """Returns 24 digits that do not compress."""
    return hashlib.sha256(name.encode()).hexdigest()[:24].encode()


def fill(node):
    """Puts a key into the checkpoint, another one into the log, and a user into both. Returns all their words."""
    ok(node.command("ACL", "SETUSER", word("user"), "on", "nopass"))
    ok(node.command("SET", word("saved key"), word("saved value")))
    ok(node.command("RAFT.CHECKPOINT"))
    ok(node.command("SET", word("logged key"), word("logged value")))
    return {word(name) for name in ("user", "saved key", "saved value", "logged key", "logged value")}


def check_filled(node):
    assert node.command("MGET", word("saved key"), word("logged key")) == [word("saved value"), word("logged value")]


def files_of(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and path.name != "kiwi.lock"}


def found_in(contents, words):
    """Returns the words of which a half occurs, since the end of a sector may split the other half."""
    return {wanted for data in contents for wanted in words if wanted[:12] in data or wanted[12:] in data}


def keyed(tmp_path, *keys, name="keys"):
    return {KEY_FILE: write_keys(tmp_path / name, *keys)}


def rotate(node, *keys):
    write_keys(node.args[KEY_FILE], *keys)
    return succeeded(ctl("rotate-key", node=node))


def needed_keys(node):
    with node.client() as client:
        return info(client, "raft")["raft_encryption_keys_needed"].split(",")


def tamper(path):
    """Changes a bit in the first piece of an encrypted file, and mends the piece's checksum."""
    data = bytearray(path.read_bytes())
    begin, end = 70, min(70 + 8192 + 20, len(data)) - 4
    data[begin + 40] ^= 1
    data[end:end + 4] = struct.pack("<I", crc32c(0, data[begin:end]))
    path.write_bytes(data)


@pytest.mark.parametrize("encrypted", [True, False])
@pytest.mark.parametrize("engine", slow_except("segments", LOG_ENGINES))
@pytest.mark.smoke
def test_files_show_keys_and_values_only_without_encryption(tmp_path, start_node, engine, encrypted):
    node = start_node({"storage.backend": engine} | (keyed(tmp_path, OLD) if encrypted else {}))
    words = fill(node)
    node.stop()
    assert found_in(files_of(node.folder).values(), words) == (set() if encrypted else words)

    check_filled(node.start())
    backup = tmp_path / "backup"
    succeeded(ctl("backup", backup, node=node))
    assert found_in([backup.read_bytes()], words) == (set() if encrypted else words)


def test_a_redis_replica_gets_the_data_of_an_encrypted_node(tmp_path, start_node, reference):
    node = start_node(keyed(tmp_path, OLD))
    fill(node)
    follow_as_replica(reference, node)
    check_filled(reference)


def test_a_wrong_or_missing_key_stops_a_member_and_changes_nothing(tmp_path, start_cluster):
    cluster = start_cluster(STEADY | keyed(tmp_path, OLD))
    fill(cluster.leader())
    node = cluster.followers()[0]
    node.kill()
    before = files_of(node.folder)

    node.args |= keyed(tmp_path, NEW, NONE, name="wrong")
    assert re.search(f"encrypted with the key {key_id(OLD)}, but .* has only {key_id(NEW)}", node.refused_start())
    node.args[KEY_FILE].write_text(OLD[:-1])
    assert "key 1 is invalid" in node.refused_start()
    node.args[KEY_FILE].unlink()
    assert "cannot get keys from the key file" in node.refused_start()
    del node.args[KEY_FILE]
    assert "no key is given" in node.refused_start()
    assert files_of(node.folder) == before
    assert OLD[:-1] not in node.log.read_text()

    node.args[KEY_FILE] = tmp_path / "keys"
    check_filled(node.start())
    assert not (node.folder / "quarantine").exists()


@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_existing_data_are_encrypted_only_with_consent(tmp_path, start_node, engine):
    node = start_node({"storage.backend": engine})
    words = fill(node)
    assert "has no keys" in node.command("RAFT.ROTATE_KEY")
    node.stop()
    node.args |= keyed(tmp_path, NEW)
    assert "none --decrypt-only" in node.refused_start()

    write_keys(node.args[KEY_FILE], NEW, NONE)
    assert needed_keys(node.start()) == [NONE, key_id(NEW)]
    assert "older backups: none" in rotate(node, NEW, NONE)
    node.kill()
    if engine == "segments":  # The other engines delete old entries when they compact.
        assert not found_in(files_of(node.folder).values(), words)
    write_keys(node.args[KEY_FILE], NEW)
    check_filled(node.start())


@pytest.mark.parametrize("at_first", [True, False])
def test_the_bootstrap_record_shows_no_password_hash(tmp_path, start_node, at_first):
    node = start_node(keyed(tmp_path, NEW) if at_first else {})
    (tmp_path / "password").write_text("new\n")
    recover([node], "--set-password-file", tmp_path / "password")
    hashed = {hashlib.sha256(b"new").hexdigest()[:24].encode()}
    if not at_first:
        assert found_in([(node.folder / "identity").read_bytes()], hashed)
        node.stop()
        node.args |= keyed(tmp_path, NEW, NONE)
        node.start(wait=False)
        wait_until("it rotates", lambda: ctl("rotate-key", node=node, env={"REDISCLI_AUTH": "new"}).returncode == 0)
    node.kill()
    assert not found_in(files_of(node.folder).values(), hashed)


def test_a_node_warns_of_a_lost_key_and_rotates_away_from_it(tmp_path, start_node):
    node = start_node(keyed(tmp_path, OLD) | {"metrics.port": free_port()})
    fill(node)

    def warns():
        return value(scrape(node.metrics_port), "kiwi_encryption_key_source_failed")

    node.args[KEY_FILE].write_text("")
    wait_until("the node warns", lambda: warns() and "could not start this node again" in node.log.read_text())
    assert "there is no key" in ctl("rotate-key", node=node).stderr
    write_keys(node.args[KEY_FILE], NEW)
    wait_until("it names the key", lambda: key_id(OLD) in node.conditions().get("key-source-failed", ""))
    succeeded(ctl("rotate-key", node=node))
    wait_until("the warning ends", lambda: not warns())
    node.kill()
    check_filled(node.start())


def test_status_names_a_follower_that_could_not_start_again(tmp_path):
    cluster = Cluster(STEADY)
    for node in cluster.servers:
        node.args |= keyed(tmp_path, OLD, name=f"keys{node.id}")
    node = cluster.start().followers()[0]
    node.args[KEY_FILE].unlink()
    wait_until("status names it",
               lambda: f"key-source-failed on node {node.id} " in ctl("status", node=cluster.leader()).stdout)


def test_a_hanging_key_check_does_not_hold_up_the_shutdown(tmp_path, start_node):
    node = start_node(keyed(tmp_path, OLD) | {"storage.encryption-key-timeout-ms": 600_000})
    os.mkfifo(tmp_path / "pipe")
    os.replace(tmp_path / "pipe", node.args[KEY_FILE])
    with open(node.args[KEY_FILE], "w", encoding="ascii"):  # This waits until the node reads.
        node.stop()


def test_the_checkpoint_of_another_node_with_the_same_key_is_refused(tmp_path, start_node):
    own, other = (start_node(keyed(tmp_path, OLD)) for _ in range(2))
    for node in (own, other):
        fill(node)
        node.stop()
    shutil.copy(find_file(other.folder, "checkpoint"), find_file(own.folder, "checkpoint"))
    for command in (("check", own.folder), ("salvage", own.folder, tmp_path / "salvaged")):
        assert "belongs to another node" in ctl(*command, "--key-file", own.args[KEY_FILE]).stderr
    assert "belongs to another node" in await_state(own.start(wait=False), "needs-recovery")


def test_the_checkpoint_outlives_a_lost_log(tmp_path, start_node):
    node = start_node(keyed(tmp_path, OLD))
    fill(node)
    node.stop()
    shutil.rmtree(node.folder / "log")
    await_state(node.start(wait=False), "needs-recovery")
    assert "LOADING" in error_of(node.command("RAFT.ROTATE_KEY")), "its files still need the key"
    recover([node])
    node.stop()
    assert node.start().command("GET", word("saved key")) == word("saved value")


def test_rotate_key_does_not_let_one_node_speak_for_several(tmp_path, start_node):
    node = start_node(keyed(tmp_path, OLD))
    write_keys(node.args[KEY_FILE], NEW, OLD)
    assert "takes one --node" in ctl("--node", "127.0.0.1:1", "rotate-key", node=node).stderr


@pytest.mark.needs("namespaces")
def test_a_rotation_on_a_full_disk_leaves_the_node_writable(tmp_path):
    disk = SmallDisk(128)
    with SmallDiskServer(disk, keyed(tmp_path, OLD)) as node:
        fill(node)  # Its checkpoint waits until the log has its spare file.
        disk.fill(leave=512 << 10)
        write_keys(node.args[KEY_FILE], NEW, OLD)
        assert re.search("segment.*No space left", node.command("RAFT.ROTATE_KEY"))
        ok(node.command("SET", "a", 1))
        node.kill()

        disk.fill()
        write_keys(node.args[KEY_FILE], new_key(), NEW, OLD)
        assert "put the previous key first" in node.refused_start()
        write_keys(node.args[KEY_FILE], NEW, OLD)
        node.start()
        disk.give_back()
        wait_until("the node takes writes", lambda: node.ask("SET", "b", 1) == "OK")
        assert key_id(OLD) in rotate(node, NEW, OLD)
        assert node.command("GET", "a") == b"1"


@pytest.mark.parametrize("engine", ["segments", *(pytest.param(e, marks=pytest.mark.slow) for e in LOG_ENGINES[1:])])
def test_a_rotation_survives_a_power_cut_at_each_sync(tmp_path, start_node, engine):
    """The node must refuse to start without the old key, or else have all data."""
    key = new_key()
    node = start_node({"storage.backend": engine} | FAULTS | keyed(tmp_path, key))
    fill(node)
    for step in itertools.count(1):
        old, key = key, new_key()
        write_keys(node.args[KEY_FILE], key, old)
        ok(node.command("SET", "step", step))
        ok(node.command("FAULT.DISK", "fail-sync", step))
        finished = not isinstance(node.command("RAFT.ROTATE_KEY"), RespError)
        node.kill()
        if not finished:
            write_keys(node.args[KEY_FILE], key)
            assert f"encrypted with the key {key_id(old)}" in node.refused_start()
            write_keys(node.args[KEY_FILE], key, old)
            assert key_id(old) in rotate(node.start(), key, old)
            node.kill()
        write_keys(node.args[KEY_FILE], key)
        check_filled(node.start())
        assert node.command("GET", "step") == str(step).encode()
        if finished and step > 3:  # A sync in the background may have taken the fault.
            break


def test_members_with_different_keys_exchange_snapshots_and_repair_damage(tmp_path, chance):
    cluster = Cluster(STEADY)
    keys = {node: new_key() for node in cluster.servers}
    for node, key in keys.items():
        node.args |= keyed(tmp_path, key, name=f"keys{node.id}")
    words = fill(cluster.start().leader())
    node = cluster.followers()[0]
    ok(node.command("RAFT.CHECKPOINT"))
    node.stop()
    tamper(find_file(node.folder, "checkpoint"))
    leader = cluster.leader()
    rotate(leader, NEW, keys[leader])

    write_keys(node.args[KEY_FILE], OLD, keys[node])  # This node is in the middle of a rotation.
    node.start()
    wait_until("the node is repaired", lambda: node.status().get("part") == "voter")
    wait_equal(cluster.servers)
    assert "fails authentication" in (node.folder / "quarantine" / "1" / "reason").read_text()
    rotate(node, OLD, keys[node])
    node.stop()
    assert not found_in(files_of(node.folder).values(), words)

    write_keys(node.args[KEY_FILE], OLD)
    damage_file(node, find_file(node.folder, "checkpoint"), "flipped bit", chance)
    node.start()
    wait_until("the node is repaired again", lambda: node.status().get("part") == "voter")
    check_filled(node)


def test_offline_tools_and_restores_need_the_key(tmp_path, start_node):
    node = start_node(keyed(tmp_path, OLD))
    words = fill(node)
    node.stop()
    with_key = ("--key-file", node.args[KEY_FILE])
    backup = tmp_path / "salvaged"
    for command in (("check", node.folder), ("log", node.folder), ("salvage", node.folder, backup)):
        assert "no key is given" in ctl(*command).stderr
    assert f"keys={key_id(OLD)}" in succeeded(ctl("check", node.folder, *with_key))
    assert word("logged key").decode() in succeeded(ctl("log", node.folder, "--key-command", f"echo {OLD}"))
    succeeded(ctl("salvage", node.folder, backup, *with_key))
    assert not found_in([backup.read_bytes()], words)

    restored = Server({"restore-from": backup} | keyed(tmp_path, NEW, name="other"))
    assert f"encrypted with the key {key_id(OLD)}" in restored.refused_start()
    write_keys(restored.args[KEY_FILE], NEW, OLD)
    check_filled(restored.start())
    assert needed_keys(restored) == [key_id(NEW)]

    tamper(backup)
    assert "fails authentication" in ctl("check", backup, *with_key).stderr
    assert "fails authentication" in Server({"restore-from": backup} | node.args).refused_start()


def test_a_key_command_has_a_time_limit_and_is_out_of_reach_of_clients(start_node):
    assert "did not finish in time" in Server({KEY_COMMAND: "sleep 600", "storage.encryption-key-timeout-ms": 50}
                                              ).refused_start()
    assert "exited with 3" in Server({KEY_COMMAND: f"echo {OLD}; exit 3"}).refused_start()
    node = start_node({KEY_COMMAND: f"echo {OLD}"})
    assert needed_keys(node) == [key_id(OLD)]
    assert OLD not in str(node.command("CONFIG", "GET", "*"))
    for option in (KEY_COMMAND, KEY_FILE):
        assert error_of(node.command("CONFIG", "SET", option, "true"))


class Shells(Machines):
    """Machines that also run shell commands, which must succeed."""

    def run(self, machine, command, shown=()):
        if command.startswith(("systemctl", "kiwi-ctl", "curl")):
            return super().run(machine, command, shown)
        return subprocess.run(["bash", "-e", "-o", "pipefail", "-c", self.translate(machine, command)], check=True,
                              capture_output=True, text=True, timeout=120).stdout


def test_the_procedures_of_the_guide_work(tmp_path):
    conf = example_conf()
    machines = Shells(tmp_path, re.sub(r"^(initial-members.*|port = 16379)\n", "", conf, flags=re.M))
    machines.start(1)
    node = machines.servers[1]
    node.wait_ready()
    fill(node)
    for step in Page(GUIDE, depth=3).steps:
        follow(machines, *step)
        node.wait_ready()
        check_filled(node)
    assert needed_keys(node) == [NONE]
