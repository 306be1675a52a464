"""Each command that waits for an entry finishes on a node with one worker and no substitute."""
import concurrent.futures

import pytest

from testing.cluster import STEADY, join, wait_equal
from testing.ctl import ctl, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import ok
from testing.server import LONE_WORKER, ConfiguredServer
from testing.shards import await_migration, raft_address, start_uninitialized
from testing.wait import wait_until

OPTIONS = STEADY | LONE_WORKER
LIBRARY = "#!lua name=l\nredis.register_function('f', function() return 1 end)"
SHARED_CHANGES = [("CONFIG", "SET", "maxmemory", "1gb"), ("ACL", "SETUSER", "app", "on"), ("ACL", "DELUSER", "app"),
                  ("FUNCTION", "LOAD", LIBRARY), ("FUNCTION", "DELETE", "l"), ("FUNCTION", "FLUSH"),
                  ("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"), ("HSET", "{a}", "n", 1), ("FT._LIST",),
                  ("FT.DROPINDEX", "i", "DD")]


def restore_functions(server):
    ok(server.command("FUNCTION", "LOAD", LIBRARY))
    ok(server.command("FUNCTION", "RESTORE", server.command("FUNCTION", "DUMP"), "FLUSH"))


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_writes_checkpoints_and_backups(start_cluster, node, tmp_path, role):
    cluster = start_cluster(OPTIONS)
    server = cluster.leader() if role == "leader" else cluster.followers()[0]
    for command in (*SHARED_CHANGES, ("DEBUG", "POPULATE", 10), ("MIGRATE", "127.0.0.1", node.port, "key:1", 0, 30_000),
                    ("RAFT.CHECKPOINT",), ("SAVE",), ("SET", "last", 1)):
        ok(server.command(*command))
    restore_functions(server)
    with server.client() as replica:
        assert replica.command("PSYNC", "?", -1).startswith("FULLRESYNC")
    succeeded(ctl("backup", tmp_path / "backup", node=server))
    succeeded(ctl("archive", tmp_path / "archive", "--once", node=server))
    wait_equal(cluster.servers)


def test_changes_of_the_membership(start_cluster):
    cluster = start_cluster(OPTIONS)
    ok(cluster.leader().command("RAFT.TRANSFER_LEADER", cluster.followers()[0].id))
    leader = cluster.leader()
    ok(leader.command("RAFT.NODE", "ADD", 4, "127.0.0.1:1"))
    ok(leader.command("RAFT.NODE", "ADDRESS", 4, "127.0.0.1:2"))
    ok(leader.command("RAFT.NODE", "PROMOTE", 4, "FORCE"))
    ok(leader.command("RAFT.NODE", "REPLACE", 4))
    ok(leader.command("RAFT.NODE", "REMOVE", 4))
    join(cluster.new_node(5), leader)
    wait_until("the new node votes", lambda: 5 in cluster.voters())
    ok(cluster.leader().command("FAILOVER"))


def test_a_single_node_rewrites_its_files(tmp_path):
    old, new = new_key(), new_key()
    keys = write_keys(tmp_path / "keys", old)
    node = ConfiguredServer("", OPTIONS | {KEY_FILE: keys}).start()
    write_keys(keys, new, old)
    for command in (*SHARED_CHANGES, ("CONFIG", "REWRITE"), ("RAFT.ROTATE_KEY",), ("DEBUG", "RELOAD")):
        ok(node.command(*command))
    restore_functions(node)


def test_a_single_node_saves_at_its_shutdown(start_node):
    node = start_node(OPTIONS)
    ok(node.command("SAVE"))
    ok(node.command("SET", "last", 1))
    assert node.ask("SHUTDOWN", "SAVE") is None
    node.expect_exit(0)
    assert b"last" in (node.folder / "dump.rdb").read_bytes()


def test_a_substitute_that_blocks_on_the_waiters_lock_holds_nothing_up(start_cluster):
    follower = start_cluster(OPTIONS | {"runtime.storage-substitutes-max": 1}).followers()[0]
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        for reply in pool.map(lambda size: follower.command("CONFIG", "SET", "maxmemory", f"{size}gb"), range(1, 41)):
            ok(reply)


def test_shards(start_shards):
    shards = start_shards(args=OPTIONS)
    second = shards.leader(1)
    for command in SHARED_CHANGES:
        ok(second.command(*command))
    restore_functions(second)
    shards.hold_migration(0, "copying")
    first = shards.leader(0)
    ok(first.command("CLUSTER", "CANCELSLOTMIGRATIONS"))
    ok(first.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    await_migration(first, "cancelled")
    shards.migrate(0, 1, 0, 0)
    shards.add_shard()
    ok(shards.admin("SHARD", "REMOVE", 3, index=1))
    spare = shards.new_cluster(1).servers[0]
    ok(shards.admin("SHARD", "SPARE", "ADD", *start_uninitialized([spare])))
    for words in (("SPARE", "REMOVE", raft_address(spare)), ("PLAN",), ("HEALTH",), ("BALANCER", "ON"), ("DRAIN", 2)):
        ok(shards.admin("SHARD", *words, index=1))
