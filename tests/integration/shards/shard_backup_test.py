"""Backs up a sharded cluster, restores all of its shards or one, and reconnects them."""
import concurrent.futures
import contextlib
import re
import shutil
import threading

import pytest

from testing.ctl import ctl, succeeded
from testing.keys import KEY_FILE
from testing.relay import Relay
from testing.resp import RespError, error_of, info, ok
from testing.server import Server
from testing.shards import Shards, await_migration, key_slot, migrate_command, migrations, shard_status
from testing.wait import join_all, wait_until

KEYS = {f"key{i}": f"value{i}".encode() for i in range(200)}
LIBRARY = "#!lua name=lib\nredis.register_function('echo', function(keys) return keys[1] end)"


def address(cluster):
    return f"127.0.0.1:{cluster.servers[0].port}"


def fill(shards):
    for key, value in KEYS.items():
        ok(shards.command("SET", key, value))


def contents(shards):
    values = {key: shards.command("GET", key) for key in KEYS}
    return {key: value for key, value in values.items() if value is not None}


def without(first, last):
    return {key: value for key, value in KEYS.items() if not first <= key_slot(key) <= last}


def restore(shards, source, nodes=None):
    cluster = shards.new_cluster(nodes, {"restore-from": source}).start()
    for server in cluster.servers:
        del server.args["restore-from"]
    return cluster


def serves_nothing(cluster):
    replies = cluster.leader().client().pipeline([("GET", key) for key in KEYS])
    return all(isinstance(reply, RespError) and reply.startswith("CLUSTERDOWN") for reply in replies)


def refusal(result):
    assert result.returncode == 1, result
    return result.stderr


def test_restore_of_all_shards_leaves_the_original_alone(start_shards, tmp_path):
    shards, folder = start_shards(2), tmp_path / "backup"
    fill(shards)
    ok(shards.admin("ACL", "SETUSER", "reports", "on", ">secret", "~*", "+@read"))
    assert shards.admin("FUNCTION", "LOAD", LIBRARY) == b"lib"
    succeeded(ctl("backup", folder, node=shards.leader(1)))
    assert "exists already" in refusal(ctl("backup", folder, node=shards.leader(0)))
    assert "no damage found" in succeeded(ctl("check", folder))
    ok(shards.command("SET", "later", 1))
    before = shard_status(shards.leader(0))

    clone = Shards()
    clone.clusters = first, second = [restore(clone, folder / f"shard-{number}") for number in (1, 2)]
    assert serves_nothing(first) and serves_nothing(second)
    assert "shard 2 is missing" in refusal(ctl("shard", "reconnect", node=first.leader()))
    assert "still runs" in refusal(ctl("shard", "reconnect", address(second), node=shards.leader(0)))
    succeeded(ctl("shard", "reconnect", address(second), node=first.leader()))
    clone.await_agreement()
    assert contents(clone) == KEYS and clone.count_keys() == len(KEYS)
    assert clone.command("FCALL", "echo", 1, clone.key_on(1)) == clone.key_on(1).encode()
    ok(second.leader().command("AUTH", "reports", "secret"))
    clone.migrate(1, 0, 9000, 12000)
    assert contents(clone) == KEYS

    after = shard_status(shards.leader(0))
    assert (after["sharded-cluster"], after["version"]) == (before["sharded-cluster"], before["version"])
    assert contents(shards) == KEYS and shards.command("GET", "later") == b"1"

    lone = clone.new_cluster(args={"restore-from": folder}).servers[0]
    assert "backup of several shards" in lone.refused_start()
    lone.args |= {"restore-from": folder / "shard-2", "cluster-enabled": "no"}
    assert "set cluster-enabled" in lone.refused_start()

    assert "only shard 2" in ctl("backup", "--local", tmp_path / "part", node=shards.leader(1)).stderr
    shutil.copy(tmp_path / "part", folder / "shard-1")
    assert "another backup" in refusal(ctl("check", folder))
    shards.leader(1).stop()
    assert "shard 2" in refusal(ctl("--timeout", 1, "backup", tmp_path / "failed", node=shards.leader(0)))
    assert not list(tmp_path.glob("failed*"))


@pytest.mark.parametrize("lost", [pytest.param(0, marks=pytest.mark.soak), 1])
def test_one_restored_shard_gives_up_slots_that_have_left(start_shards, tmp_path, lost):
    shards, other = start_shards(2), 1 - lost
    fill(shards)
    succeeded(ctl("backup", tmp_path / "backup", node=shards.leader(0)))
    left, gained = (8192 * lost, 8192 * lost + 2000), (8192 * other, 8192 * other + 2000)
    shards.migrate(lost, other, *left)
    shards.migrate(other, lost, *gained)
    moved = next(key for key in KEYS if left[0] <= key_slot(key) <= left[1])
    ok(shards.command("SET", moved, "newer"))
    former = shards.leader(lost)
    former.kill()

    restored = shards.clusters[lost] = restore(shards, tmp_path / "backup" / f"shard-{lost + 1}")
    assert serves_nothing(restored)
    reconnect = ("shard", "reconnect", address(restored))
    assert "no shard has the keys of the slots %d-%d" % gained in refusal(ctl(*reconnect, node=shards.leader(other)))
    succeeded(ctl(*reconnect, "--accept-loss", node=shards.leader(other)))
    shards.await_agreement()
    assert contents(shards) == without(*gained) | {moved: b"newer"}
    assert shards.count_keys() == len(without(*gained))
    fill(shards)

    # The replaced shard has no access to the others if it returns, and stops serving.
    former.start()
    wait_until("the former shard is detached", lambda: "CLUSTERDOWN" in str(former.command("GET", moved)))
    shards.migrate(lost, other, *gained)
    assert contents(shards) == KEYS
    assert shard_status(former)["sharded-cluster"] != shard_status(restored.leader())["sharded-cluster"]


def test_recovered_shard_waits_and_lost_first_shard_can_be_forgotten(start_shards):
    shards = start_shards(2)
    fill(shards)
    survivor = shards.leader(1)
    name = f"{survivor.id}@{survivor.status()['cluster_id']}"
    survivor.stop()
    survivor.args["recover-as-new-cluster"] = name
    survivor.start()
    assert serves_nothing(shards.clusters[1])
    for server in shards.servers:
        assert "is detached" in refusal(ctl("status", node=server))
    succeeded(ctl("shard", "reconnect", node=shards.leader(0)))
    shards.await_agreement()
    assert contents(shards) == KEYS

    # An interrupted reconnect shows in the status, and can be repeated.
    ok(survivor.command("SHARD", "ISOLATE", 7))
    assert "shard 2: it is cut off" in refusal(ctl("status", node=shards.leader(0)))
    succeeded(ctl("shard", "reconnect", node=shards.leader(0)))
    succeeded(ctl("status", node=survivor))

    shards.clusters.pop(0).leader().kill()
    assert "--accept-loss" in refusal(ctl("shard", "reconnect", "--forget-missing", node=survivor))
    assert "is now shard 1" in succeeded(ctl("shard", "reconnect", "--forget-missing", "--accept-loss", node=survivor))
    assert contents(shards) == without(0, 8191)
    shards.add_shard()
    shards.migrate(0, 1, 10000, 12000)
    assert contents(shards) == without(0, 8191)


@pytest.mark.parametrize("index", [pytest.param(0, marks=pytest.mark.soak), 1])
def test_older_copy_of_a_data_directory_detaches_at_first_contact(start_shards, tmp_path, index):
    shards = start_shards(2)
    fill(shards)
    server, left = shards.leader(index), (8192 * index, 8192 * index + 2000)
    server.stop()
    shutil.copytree(server.folder, tmp_path / "copy")
    server.start()
    shards.migrate(index, 1 - index, *left)
    moved = next(key for key in KEYS if left[0] <= key_slot(key) <= left[1])
    ok(shards.command("SET", moved, "newer"))
    server.stop()
    shutil.rmtree(server.folder)
    shutil.copytree(tmp_path / "copy", server.folder)
    server.start()

    wait_until("the shard is detached", lambda: serves_nothing(shards.clusters[index]))
    assert "is detached" in refusal(ctl("status", node=server))
    succeeded(ctl("shard", "reconnect", node=shards.leader(1 - index)))
    shards.await_agreement()
    assert contents(shards) == KEYS | {moved: b"newer"}


def test_only_node_that_has_lost_its_log_is_detached(start_shards):
    shards = start_shards(1)
    fill(shards)
    server = shards.leader(0)
    ok(server.command("SAVE"))
    server.kill()
    shutil.rmtree(server.folder / "log")
    server.args["accept-lost-log"] = re.search(r"--accept-lost-log (\w+)", server.refused_start())[1]
    server.start()
    assert serves_nothing(shards.clusters[0])
    succeeded(ctl("shard", "reconnect", node=server))
    assert contents(shards) == KEYS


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


@pytest.mark.soak
@pytest.mark.parametrize("encrypted", [False, True])
def test_backups_during_migrations_have_every_key(start_shards, tmp_path, encrypted):
    (tmp_path / "key").write_text("ab" * 32 + "\n")
    (tmp_path / "key").chmod(0o600)
    shards = start_shards(3, args={KEY_FILE: tmp_path / "key"} if encrypted else {})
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
    with contextlib.closing(Shards(args={KEY_FILE: tmp_path / "key"} if encrypted else {})) as clone:
        clone.clusters = [restore(clone, tmp_path / "b7" / f"shard-{n}", 3 if n == 1 else 1) for n in (1, 2, 3)]
        succeeded(ctl("shard", "reconnect", *map(address, clone.clusters), node=clone.leader(0)))
        clone.await_agreement()
        assert contents(clone) == KEYS and clone.count_keys() == len(KEYS)


@pytest.mark.soak
def test_archive_restores_one_shard_to_a_point(start_shards, tmp_path):
    shards = start_shards(2)
    fill(shards)
    archive = ("archive", tmp_path / "archive", "--once")
    assert "only on shard 2" in ctl(*archive, node=shards.leader(1)).stderr
    shards.migrate(0, 1, 0, 2000)
    ok(shards.leader(1).command("FLUSHALL"))
    succeeded(ctl(*archive, node=shards.leader(1)))
    position = succeeded(ctl("log", tmp_path / "archive", "--command", "flushall")).split()[0]
    shards.leader(1).stop()
    args = {"restore-from": tmp_path / "archive", "until-index": position}
    shards.clusters[1] = shards.new_cluster(args=args).start()
    succeeded(ctl("shard", "reconnect", address(shards.clusters[1]), node=shards.leader(0)))
    shards.await_agreement()
    assert contents(shards) == KEYS


@pytest.mark.soak
def test_accepted_loss_detaches_the_shard(start_shards):
    shards = start_shards(2, nodes=3, args={"raft.fsync": "everysec", "fault.enabled": "yes", "fault.boot-id": "one"})
    fill(shards)
    cluster, key = shards.clusters[1], shards.key_on(1)
    with cluster.leader().client() as client:
        ok(client.command("SET", key, KEYS[key]))
        assert client.command("WAITAOF", 1, 2, 0) == [1, 2]
    for server in cluster.servers:
        server.kill()
    for server in cluster.servers:
        server.args["fault.boot-id"] = "two"
        server.start(wait=False)
    wait_until("the shard has a leader", lambda: [
        server.ask("RAFT.ACCEPT_LOSS") for server in cluster.servers] and cluster.agreed_leader(), pause=0.5)
    assert error_of(cluster.leader().command("SET", key, "lost")).startswith("CLUSTERDOWN")
    assert serves_nothing(cluster)
    succeeded(ctl("shard", "reconnect", node=shards.leader(0)))
    shards.await_agreement()
    assert contents(shards) == KEYS


@pytest.mark.parametrize("hindrance", [("CONFIG", "SET", "maxclients", 1), ("CLIENT", "PAUSE", 600_000, "ALL")],
                         ids=["maxclients", "pause"])
def test_busy_shard_is_not_forgotten(start_shards, hindrance):
    shards = start_shards(2)
    first, busy = shards.servers
    with busy.client() as client:
        ok(client.command(*hindrance))
        assert "shard 2 may still run" in refusal(
            ctl("shard", "reconnect", "--forget-missing", "--accept-loss", node=first))
    assert error_of(first.command("GET", shards.key_on(1))).startswith("MOVED")


def test_restored_shard_serves_no_user_that_was_deleted_since(start_shards, tmp_path):
    shards = start_shards(2)
    first, key = shards.leader(0), shards.key_on(1)
    ok(first.command("ACL", "SETUSER", "former", "on", ">secret", "+@all", "~*"))
    succeeded(ctl("backup", tmp_path / "backup", node=first))
    assert first.command("ACL", "DELUSER", "former") == 1
    shards.leader(1).kill()
    shards.clusters[1] = restore(shards, tmp_path / "backup" / "shard-2")

    def write_until_closed(client):
        with client, contextlib.suppress(OSError):
            while client.command("SET", key, "forged") != "OK":
                pass

    former = shards.leader(1).client()
    ok(former.command("AUTH", "former", "secret"))
    writer = threading.Thread(target=write_until_closed, args=(former,), daemon=True)
    writer.start()
    succeeded(ctl("shard", "reconnect", address(shards.clusters[1]), node=first))
    join_all([writer])
    assert shards.command("GET", key) is None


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


class RelayThatDropsPlans(Relay):
    def passes(self, data):
        return b"RECONNECT" not in data


def test_interrupted_reconnect_finds_the_new_first_shard_again(start_shards):
    shards = start_shards(3)
    fill(shards)
    kept = {key: value for key, value in KEYS.items() if isinstance(shards.leader(0).command("GET", key), RespError)}
    shards.clusters.pop(0).leader().kill()
    third, forget = shards.leader(1), ("shard", "reconnect", "--forget-missing", "--accept-loss")
    with contextlib.closing(RelayThatDropsPlans(third.port)) as relay:
        assert "repeat this command" in refusal(ctl("--node", f"127.0.0.1:{relay.port}", *forget))
    assert shard_status(shards.leader(0))["shard"] == 1
    assert "missing" not in succeeded(ctl(*forget, node=third))
    shards.await_agreement()
    assert contents(shards) == kept


@pytest.mark.soak
def test_stranger_at_one_address_does_not_hide_a_shard(start_shards):
    shards = start_shards(1)
    second = shards.add_shard(shards.new_cluster(3).start())
    shards.await_agreement()
    replaced = second.servers[0]
    replaced.stop()
    second.leader(other_than=replaced)
    with Server(port=replaced.port):
        assert "missing" not in succeeded(ctl("shard", "reconnect", "--forget-missing", node=shards.leader(0)))


@pytest.mark.soak
def test_forgotten_shard_keeps_its_keys_until_their_loss_is_accepted(start_shards, tmp_path):
    shards = start_shards(1)
    second = shards.add_shard(shards.new_cluster(3).start())
    shards.migrate(0, 1, 8192, 16383)
    fill(shards)
    first, forget = shards.leader(0), ("shard", "reconnect", "--forget-missing", "--accept-loss")
    for server in second.servers[1:]:
        server.kill()
    wait_until("shard 2 has no leader", lambda: not second.claimed_leader())
    assert "still runs without a leader" in refusal(ctl(*forget, node=first))
    second.servers[0].kill()
    succeeded(ctl(*forget, node=first))

    for server in second.servers:
        server.start(wait=False)
    wait_until("the forgotten shard is detached", lambda: serves_nothing(second))
    assert "loses its keys of the slots 8192-16383" in refusal(ctl("shard", "reconnect", address(second), node=first))
    succeeded(ctl("backup", "--local", tmp_path / "saved", node=second.leader()))
    saved = restore(shards, tmp_path / "saved").leader()
    succeeded(ctl(*forget, node=saved))
    assert saved.command("DBSIZE") == len(without(0, 8191))
    accepted = ctl("shard", "reconnect", address(second), "--accept-loss", node=first)
    assert "shard 2 serves no slots" in succeeded(accepted)


@pytest.mark.soak
def test_backup_of_another_history_takes_no_slots_unasked(start_shards, tmp_path):
    shards = start_shards(2)
    succeeded(ctl("backup", tmp_path / "monday", node=shards.leader(0)))
    shards.migrate(0, 1, 0, 2000)
    succeeded(ctl("backup", tmp_path / "tuesday", node=shards.leader(0)))
    shards.clusters = [restore(shards, tmp_path / "monday" / f"shard-{number}") for number in (1, 2)]
    succeeded(ctl("shard", "reconnect", address(shards.clusters[1]), node=shards.leader(0)))
    shards.leader(1).kill()
    later = restore(shards, tmp_path / "tuesday" / "shard-2")
    refused = refusal(ctl("shard", "reconnect", address(later), node=shards.leader(0)))
    assert "shard 1 has served another history, and loses its keys of the slots 0-2000" in refused


@pytest.mark.soak
def test_backup_and_restore_with_passwords_and_tls(start_shards, tmp_path):
    shards, folder = start_shards(2, tls=True), tmp_path / "backup"
    fill(shards)
    users = {"admin": ["~*", "+@all"], "monitor": ["+raft.status"],
             "backup": ["+shard|status", "+shard|dump", "+shard|hold", "+raft.status", "+raft.fetch_backup"]}
    for user, rules in users.items():
        ok(shards.admin("ACL", "SETUSER", user, "on", ">secret", *rules))
    ok(shards.admin("CONFIG", "SET", "requirepass", "other"))

    def run(user, *words, node):
        return ctl("--user", user, "--password", "secret", *words, node=node)

    first = shards.servers[0]
    assert "only one shard" in refusal(run("monitor", "status", node=first))
    succeeded(run("monitor", "status", "--local", node=first))
    succeeded(run("backup", "backup", folder, node=first))
    with contextlib.closing(Shards(tls=True)) as clone:
        clone.clusters = [clone.new_cluster(args={"restore-from": folder / f"shard-{n}"}) for n in (1, 2)]
        for server in clone.servers:
            server.start(wait=False)
        succeeded(run("admin", "shard", "reconnect", address(clone.clusters[1]), node=clone.servers[0]))
        succeeded(run("admin", "shard", "remove", 2, node=clone.servers[1]))
        assert clone.servers[0].command("GET", "key0").startswith("NOAUTH")
        login = ("AUTH", "admin", "secret")
        assert clone.servers[0].client().pipeline([login, ("DBSIZE",)])[1] == len(KEYS)
        assert clone.servers[1].client().pipeline([login, ("GET", "key0")])[1].endswith(address(clone.clusters[0]))
