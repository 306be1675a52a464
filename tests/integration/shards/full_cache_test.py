"""Moves slots into shards that are at maxmemory."""
import pytest

from testing.ctl import ctl, succeeded
from testing.resp import info, ok
from testing.shards import SLOTS, await_migration, key_slot, migrate_command, slot_counts
from testing.wait import wait_until

VALUE = b"x" * 20_000


def store(server, keys, *options):
    with server.client() as client:
        assert set(client.pipeline([("SET", key, VALUE, *options) for key in keys])) == {"OK"}


def tagged(tag, count, prefix=""):
    return [f"{{{tag}}}{prefix}{i}" for i in range(count)]


def figure(server, section, name):
    with server.client() as client:
        return int(info(client, section)[name])


def test_target_evicts_only_what_its_policy_allows(start_shards):
    shards = start_shards(2)
    source, target = shards.leader(0), shards.leader(1)
    small, large, own = shards.key_on(0, "small"), shards.key_on(0, "large"), shards.key_on(1)
    store(source, tagged(small, 50), "EX", 1000)
    store(source, tagged(large, 150))
    store(target, tagged(own, 150))
    store(target, tagged(own, 100, "expiring"), "EX", 1000)
    ok(shards.admin("CONFIG", "SET", "maxmemory", figure(target, "memory", "used_memory_dataset")))

    def migrate(tag, policy, outcome):
        ok(shards.admin("CONFIG", "SET", "maxmemory-policy", policy))
        ok(shards.admin(*migrate_command(target, key_slot(tag), key_slot(tag))))
        return await_migration(source, outcome)["message"]

    assert "the target is full" in migrate(small, "noeviction", "failed")
    assert target.command("DBSIZE") == 250

    migrate(small, "volatile-lru", "success")
    assert target.command("EXISTS", *tagged(small, 50)) == 50
    assert target.command("EXISTS", *tagged(own, 100, "expiring")) <= 55
    assert figure(target, "stats", "evicted_keys") >= 45

    # The keys with a time to live cannot free enough memory, so none is evicted.
    keys = target.command("DBSIZE")
    assert "the target is full" in migrate(large, "volatile-lru", "failed")
    assert target.command("DBSIZE") == keys
    assert source.command("EXISTS", *tagged(large, 150)) == target.command("EXISTS", *tagged(own, 150)) == 150


@pytest.mark.slow
def test_shard_with_few_expiring_keys_is_no_cache(start_shards):
    shards = start_shards(2)
    first, second = shards.leader(0), shards.leader(1)
    store(first, tagged(shards.key_on(0), 200))
    store(first, tagged(shards.key_on(0), 5, "expiring"), "EX", 1000)
    store(second, tagged(shards.key_on(1), 50))
    limit = figure(first, "memory", "used_memory_dataset")
    ok(shards.admin("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "volatile-lru"))
    ok(shards.admin("SHARD", "DRAIN", 2))
    wait_until("the planner finds no space", lambda: "no other shard has space" in ctl(
        "shard", "remove", 2, "--dry-run", node=first).stderr, pause=0.1)


def test_shard_of_a_full_cache_can_be_removed(start_shards):
    shards = start_shards(2)
    first, second = shards.leader(0), shards.leader(1)
    limit = figure(first, "memory", "used_memory_dataset") + (4 << 20)
    ok(shards.admin("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", "allkeys-lru"))
    keys = [f"key{i}" for i in range(600)]
    store(first, [key for key in keys if key_slot(key) < SLOTS // 2])
    store(second, [key for key in keys if key_slot(key) >= SLOTS // 2])
    evicted, arriving = figure(first, "stats", "evicted_keys"), second.command("KEYS", "*")
    assert evicted > 0

    ok(shards.admin("SHARD", "DRAIN", 2))
    wait_until("the plan has small steps", lambda: ctl(
        "shard", "remove", 2, "--dry-run", node=first).stdout.count("shard 2  shard 1") >= 4, pause=0.1)
    succeeded(ctl("shard", "remove", "--yes", 2, node=first))
    assert slot_counts(first) == {1: SLOTS}
    assert figure(first, "stats", "evicted_keys") > evicted + len(arriving) // 2
    assert len(set(first.command("KEYS", "*")) & set(arriving)) > len(arriving) // 5
    wait_until("the data fit", lambda: figure(first, "memory", "used_memory_dataset") <= limit)
