"""With storage.backend memory, a node needs no disk, keeps its data once, and fits its container."""
import os
import pathlib

import pytest

from testing import paths
from testing.cluster import STEADY, wait_equal
from testing.ctl import ctl, succeeded
from testing.ports import free_port
from testing.replication import follow
from testing.resp import info, ok
from testing.server import FAULTS, ConfiguredServer, Server, limit_memory, start_after
from testing.wait import wait_until

CACHE = {"storage.backend": "memory"}
MB = 1 << 20
VALUE_BYTES = 100_000
KEYS = 20


def write(node, size):
    with node.client() as client:
        for i in range(size // VALUE_BYTES):
            ok(client.command("SET", i % KEYS, os.urandom(VALUE_BYTES)))


def scratch_files(node):
    """Returns the unnamed files of checkpoints that the node has open."""
    targets = []
    for descriptor in pathlib.Path(f"/proc/{node.process.pid}/fd").iterdir():
        try:
            targets.append(os.readlink(descriptor))
        except FileNotFoundError:
            pass
    return [target for target in targets if "/#" in target or "kiwi-scratch" in target]


def setting(node, name):
    return node.command("CONFIG", "GET", name)[1].decode()


def test_a_single_node_logs_no_values_and_writes_no_files(start_node, tmp_path):
    node = start_node(CACHE | {"dir": tmp_path / "missing", "raft.checkpoint-bytes": "64kb"})
    with node.client() as client:
        for i in range(KEYS):
            ok(client.command("SET", i, os.urandom(VALUE_BYTES)))
            assert int(info(client, "memory")["used_memory_raft_log"]) < VALUE_BYTES
        wait_until("the log is empty", lambda: node.status()["log_bytes"] == 0)
        assert info(client, "raft")["raft_checkpoints"] == "0"
    assert node.command("DBSIZE") == KEYS
    assert not scratch_files(node) and not (tmp_path / "missing").exists()
    node.stop()
    assert node.start().command("DBSIZE") == 0


@pytest.mark.smoke
def test_a_cluster_keeps_only_a_tail_of_its_log(start_cluster):
    cluster = start_cluster(STEADY | CACHE | {"raft.log-cache-bytes": MB, "raft.checkpoint-bytes": "64kb"})
    leader, followers = cluster.leader(), cluster.followers()
    write(leader, 5 * MB)
    wait_until("the leader has dropped all entries", lambda: leader.status()["log_bytes"] == 0)
    for follower in followers:
        wait_until("the follower has only its tail", lambda: 0 < follower.status()["log_bytes"] <= MB)
    wait_equal(cluster.servers)
    for node in cluster.servers:
        assert "checkpoint written" not in node.log.read_text() and not list(node.folder.iterdir())


def test_a_member_that_lags_too_far_gets_a_snapshot(start_cluster):
    limit = 4 * MB
    cluster = start_cluster(STEADY | CACHE | {"raft.log-max-bytes": limit, "raft.checkpoint-bytes": "1mb"})
    leader, (member, _) = cluster.leader(), cluster.followers()
    member.pause()
    write(leader, 3 * limit)
    assert leader.status()["log_bytes"] <= limit
    member.resume()
    wait_equal(cluster.servers)
    assert "snapshot installed" in member.log.read_text()
    wait_until("the scratch files are gone", lambda: not scratch_files(leader) and not scratch_files(member))


def test_the_log_for_a_slow_member_spills_to_scratch_files(start_cluster):
    cluster = start_cluster(STEADY | CACHE | FAULTS | {"raft.log-cache-bytes": MB})
    leader, (member, _) = cluster.leader(), cluster.followers()

    def lags():
        """Adds delays until the writes outrun the member. One long delay would make it seem to be down."""
        ok(member.command("FAULT.INJECT", "delay", 200, "from", member.id))
        write(leader, 5 * MB)
        return leader.status()["log_bytes"] > 10 * MB
    wait_until("the member lags", lags, 180)
    wait_until("the log spills", lambda: write(leader, MB) or scratch_files(leader))
    wait_until("the log has left the memory", lambda: int(info(leader, "memory")["used_memory_raft_log"]) < 3 * MB)
    ok(member.command("FAULT.CLEAR"))
    wait_equal(cluster.servers)
    assert "snapshot installed" not in member.log.read_text()
    wait_until("the scratch files are gone", lambda: not scratch_files(leader))


@pytest.mark.needs("namespaces")
def test_a_member_joins_without_any_writable_directory():
    first, second = (Server(CACHE | {"raft.node-id": i, "raft.port": free_port()}) for i in (1, 2))
    first.args["raft.initial-members"] = f"1@127.0.0.1:{first.raft_port}"
    first.args["raft.bootstrap"] = "yes"
    second.args["raft.join"] = f"127.0.0.1:{first.raft_port}"

    def start(node):
        folders = dict.fromkeys(["/tmp", "/var/tmp", os.environ.get("TMPDIR", "/tmp"), str(node.folder)])
        mounts = [f"mount --rbind {path} {path}; mount -o remount,bind,ro {path}" for path in folders]
        start_after(node, "; ".join(mounts))
    start(first)
    write(first, KEYS * VALUE_BYTES)
    start(second)
    wait_equal([first, second])
    assert second.command("DBSIZE") == KEYS


def test_a_backup_and_a_replica_get_a_checkpoint(start_node, start_reference, tmp_path):
    node = start_node(CACHE)
    write(node, KEYS * VALUE_BYTES)
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    replica = start_reference()
    follow(replica, node)
    wait_until("the replica has the keys", lambda: replica.ask("DBSIZE") == KEYS)
    wait_until("the scratch files are gone", lambda: not scratch_files(node))
    clone = start_node(CACHE | {"restore-from": tmp_path / "backup"})
    assert clone.command("DBSIZE") == KEYS
    clone.kill()
    assert "has been restored before" in clone.refused_start()


@pytest.mark.needs("namespaces")
def test_a_backup_that_would_exceed_the_container_is_refused(tmp_path):
    node = Server(CACHE | {"maxmemory": 0})
    start_after(node, f"{limit_memory(128 * MB)}; mount -t tmpfs none {node.folder}")
    with node.client() as client:
        for i in range(80 * MB // VALUE_BYTES):
            ok(client.command("SET", i, os.urandom(VALUE_BYTES)))
    assert "would exceed the container's memory limit" in ctl("backup", tmp_path / "backup", node=node).stderr
    ok(node.command("SET", "key", "value"))


def test_a_cache_node_cannot_join_a_durable_cluster(start_cluster):
    cluster = start_cluster()
    node = cluster.followers()[0]
    node.kill()
    node.args |= CACHE | {"dir": node.folder / "missing"}
    node.start(wait=False)
    wait_until("the node says why it is not admitted", lambda: "on all nodes or on none" in node.log.read_text())


def test_an_archiver_is_refused(start_node, tmp_path):
    refused = ctl("archive", tmp_path / "archive", node=start_node(CACHE))
    assert refused.returncode != 0 and "keeps no log to archive" in refused.stderr


@pytest.mark.parametrize("args, maxmemory, policy", [
    (CACHE, 320 * MB, "allkeys-lrfu"),
    (CACHE | {"maxmemory": 0, "maxmemory-policy": "noeviction"}, 0, "noeviction"),
    ({}, 0, "noeviction")])
@pytest.mark.needs("namespaces")
def test_defaults_follow_the_container(args, maxmemory, policy):
    node = start_after(Server(args), limit_memory(512 * MB))
    assert (int(setting(node, "maxmemory")), setting(node, "maxmemory-policy")) == (maxmemory, policy)
    assert setting(node, "activedefrag") == ("yes" if args else "no")


@pytest.mark.needs("namespaces")
def test_scratch_files_in_memory_halve_the_default():
    node = Server(CACHE | {"raft.port": free_port(), "raft.bootstrap": "yes"})
    node.args["raft.initial-members"] = f"1@127.0.0.1:{node.raft_port}"
    start_after(node, f"{limit_memory(512 * MB)}; mount -t tmpfs none {node.folder}")
    wait_until("the setting is in force", lambda: int(setting(node, "maxmemory")) == 160 * MB)
    assert int(setting(node, "raft.log-max-bytes")) == 128 * MB


@pytest.mark.parametrize("text, args", [("[storage]\nbackend = memory\n", {}), ("storage.backend memory\n", {}),
                                        ("[network]\ntimeout = 0\n", CACHE)])
def test_a_rewrite_keeps_a_policy_that_differs_from_the_derived_default(text, args):
    node = ConfiguredServer(text, args).start()
    ok(node.command("CONFIG", "SET", "maxmemory-policy", "noeviction"))
    ok(node.command("CONFIG", "REWRITE"))
    node.stop()
    assert setting(node.start(), "maxmemory-policy") == "noeviction"


def test_the_shipped_configuration_evicts():
    text = (paths.ROOT / "conf" / "cache.conf").read_text()
    node = ConfiguredServer(text, {"metrics.port": 0, "maxmemory": MB}).start()
    write(node, KEYS * VALUE_BYTES)
    assert 0 < node.command("DBSIZE") < KEYS


def test_a_durable_node_without_peers_frees_the_applied_entries(node):
    write(node, MB)
    with node.client() as client:
        wait_until("the log's cache is empty", lambda: info(client, "memory")["used_memory_raft_log"] == "0")
        memory = info(client, "memory")
    assert MB < int(memory["used_memory_private"]) < int(memory["used_memory_rss"])


def test_a_full_cache_tells_the_other_nodes_about_reads(start_cluster):
    cluster = start_cluster(CACHE | {"maxmemory": "8mb", "maxmemory-policy": "allkeys-lru"})
    leader, reader = cluster.leader(), cluster.followers()[0]
    for key in range(50):
        ok(leader.command("SET", key, os.urandom(VALUE_BYTES)))

    def only_the_key_in_use_is_fresh():
        reader.command("STRLEN", 0)
        # OBJECT IDLETIME would ask the reader's node.
        used, unused = (int(leader.command("DEBUG", "OBJECT", key).rpartition("idle:")[2]) for key in (0, 1))
        return used + 2 <= unused
    wait_until("the leader has heard of the reads", only_the_key_in_use_is_fresh)


@pytest.mark.needs("namespaces")
def test_a_cache_fits_its_smallest_member(start_cluster):
    cluster = start_cluster({"storage.backend": "memory", "maxmemory": 1024 * MB})
    leader, small = cluster.leader(), cluster.followers()[0]
    for key in range(48):
        assert leader.command("SETRANGE", key, MB - 1, "x") == MB
    small.stop()
    del small.args["maxmemory"]
    start_after(small, limit_memory(80 * MB))
    wait_until("the node votes again", lambda: small.status().get("ready") == "yes")
    assert 0 < small.command("DBSIZE") < 36
    wait_until("the cache says why it is small", lambda: "too small" in leader.conditions().get("memory-pressure", ""))
    small.stop()
    wait_until("the cache may grow again", lambda: "memory-pressure" not in leader.conditions())
