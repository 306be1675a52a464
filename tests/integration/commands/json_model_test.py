"""A model judges random paths and writes, through restarts, snapshots and slot migrations."""
import pytest

from testing.cluster import wait_equal
from testing.json_model import Model, check_calls
from testing.resp import info, ok
from testing.shards import await_migration, key_slot, migrate_command
from testing.suites import by_depth
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

KEYS = [f"{{t}}{i}" for i in range(12)]
short_and_long = pytest.mark.parametrize(
    "rounds", [2, pytest.param(by_depth(20, 100), marks=pytest.mark.suite("compatibility"))])


def check(server, model, count):
    with server.client() as client:
        check_calls(client, model, count)


@short_and_long
def test_documents_follow_the_model_through_restarts(node, seed, rounds):
    model = Model(seed, KEYS)
    for _ in range(rounds):
        check(node, model, 1000)
        ok(node.command("RAFT.CHECKPOINT"))  # The loader validates every block.
        check(node, model, 500)
        node.kill()
        node.start()
    check(node, model, 0)


def test_all_members_follow_the_model(cluster, seed):
    model = Model(seed, KEYS)
    follower, absent = cluster.followers()
    absent.stop()
    check(follower, model, 400)
    cluster.compact_logs()
    absent.start()
    check(absent, model, 200)
    wait_equal(cluster.servers)


@short_and_long
def test_documents_follow_the_model_through_migrations(start_shards, seed, rounds):
    shards, model, slot = start_shards(balanced=False), Model(seed, KEYS), key_slot("{t}")
    for number in range(rounds):
        source, target = shards.leader(number % 2), shards.leader(1 - number % 2)
        check(source, model, 100)
        sent = info(source)["raft_shard_migration_keys"]
        ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "copying"))
        ok(shards.admin(*migrate_command(target, slot, slot), index=number % 2))
        wait_until("the copy has begun", lambda: info(source)["raft_shard_migration_keys"] != sent)
        check(source, model, 400)  # The target repeats the writes to large documents.
        ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
        await_migration(source, "success")
        shards.await_agreement()
        check(target, model, 0)
