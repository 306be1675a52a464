"""Nodes hold several times their tier-memory, and no client can tell which values are cold (docs/guides/capacity.md).

The commands themselves are checked by the matrix's cold conditions, and by any suite under `pytest --cold`.
"""
import concurrent.futures
import contextlib
import itertools
import pathlib
import random
import shutil
import threading
import time

import pytest

from testing.cgroups import memory_cgroups
from testing.cluster import STEADY, Cluster, join, wait_condition, wait_equal
from testing.ctl import ctl, succeeded
from testing.resp import RespError, error_of, info, ok
from testing.server import FAULTS, REAL_FAULTS, REPORT_UNKNOWN, Server
from testing.shards import key_slot
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.suites import slow_except
from testing.upgrades import BASE_LEVEL, HOLD, RELEASED, RELEASED_LEVEL
from testing.wait import wait_until

MB = 1 << 20
LIMIT = 16 * MB
TIERED = {"storage.tier-memory": LIMIT}
TIER_IS_FULL = "OOM command not allowed when used memory > 'storage.tier-memory'."
VALUE_BYTES = 4000
KEYS = 12_000  # Three times the limit.
NOISE = random.Random(1).randbytes(4 * MB)  # Too long for a compressor to find its repetitions.


def value_of(i, size=VALUE_BYTES):
    start = i * 2654435761 % (len(NOISE) - size)
    return b"%9d" % i + NOISE[start:start + size - 9]


def in_batches(node, numbers, command_of):
    """Yields each number with the reply to its command."""
    with node.client() as client:
        for begin in range(0, len(numbers), 200):
            batch = numbers[begin:begin + 200]
            yield from zip(batch, client.pipeline([command_of(i) for i in batch]))


def fill(node, numbers=range(KEYS), size=VALUE_BYTES):
    for i, reply in in_batches(node, numbers, lambda i: ("SET", f"key:{i}", value_of(i, size))):
        assert reply == "OK", (i, reply)


def assert_values(node, numbers=range(KEYS), size=VALUE_BYTES):
    for i, reply in in_batches(node, numbers, lambda i: ("GET", f"key:{i}")):
        assert reply == value_of(i, size), (i, reply and reply[:80])


def tier(node, field):
    return int(info(node, "tiering")[f"tier_{field}"])


def await_within_limit(node):
    wait_until(f"{node} has spilled", lambda: tier(node, "used_bytes") <= tier(node, "memory"))
    assert tier(node, "cold_bytes") > tier(node, "resident_bytes")


def await_no_condition(node, name):
    wait_until(f"{name} has ended", lambda: name not in node.conditions())


def slow_down_cold_reads(node, ms):
    ok(node.command("FAULT.DISK", "paths", "/cold/"))
    ok(node.command("FAULT.DISK", "slow-read-ms", ms))


# --- one node ---


@pytest.mark.parametrize("backend", ["segments", "leveldb", pytest.param("rocksdb", marks=pytest.mark.slow)])
def test_the_data_exceed_the_limit_through_a_replay_and_a_checkpoint(start_node, backend):
    node = start_node(TIERED | {"storage.backend": backend})
    fill(node)
    for checkpoint in (False, True):
        await_within_limit(node)
        if checkpoint:
            ok(node.command("RAFT.CHECKPOINT"))
        node.kill()
        node.start()
        assert_values(node)
    assert tier(node, "blocking_load_count") < tier(node, "fetch_count") / 20
    files = [file.read_bytes() for file in (node.folder / "cold").rglob("*.l*")]
    assert files and not any(value_of(i)[:30] in file for file in files for i in range(0, KEYS, 500))
    node.stop()
    assert not (node.folder / "cold" / "rows").exists()


def test_hot_keys_stay_in_memory_and_some_commands_load_nothing(start_node):
    node = start_node(TIERED | {"raft.fsync": "no"})
    fill(node)
    await_within_limit(node)
    before = tier(node, "fetch_count")
    commands = ["EXISTS {}", "TTL {}", "TYPE {}", "TOUCH {}", "SET {} new", "SET {} new EX 1000", "DEL {}", "UNLINK {}"]
    for _, reply in in_batches(node, range(KEYS // 2), lambda i: commands[i % 8].format(f"key:{i}").split()):
        ok(reply)
    assert (tier(node, "fetch_count"), tier(node, "blocking_load_count")) == (before, 0)

    def hot_keys_are_resident():
        assert_values(node, range(KEYS - 500, KEYS))
        fetched = tier(node, "fetch_count")
        assert_values(node, range(KEYS - 500, KEYS))
        return tier(node, "fetch_count") == fetched
    wait_until("the hot keys are read from memory", hot_keys_are_resident)


def test_a_request_for_too_many_cold_values_is_refused_but_a_script_may_walk_them(start_node):
    node = start_node(TIERED | {"raft.fsync": "no"})
    fill(node)
    await_within_limit(node)
    keys = [f"key:{i}" for i in range(KEYS)]
    assert "a quarter of storage.tier-memory" in error_of(node.command("MGET", *keys))
    with node.client() as client:
        replies = client.pipeline([("MULTI",), *(("APPEND", key, "x") for key in keys), ("EXEC",), ("GET", keys[0])])
    assert "a quarter of storage.tier-memory" in error_of(replies[-2]) and replies[-1] == value_of(0)
    # The script's writes make every value resident, so it must spill while it runs.
    script = """local most = 0
        for i = 0, ARGV[1] - 1 do most = math.max(most, redis.call('SETRANGE', 'key:' .. i, 0, 'x')) end
        return most"""
    spills = tier(node, "spills")
    assert node.command("EVAL", script, 0, KEYS) == VALUE_BYTES
    assert tier(node, "used_bytes") < 1.25 * LIMIT and tier(node, "spills") > spills + KEYS / 2
    assert node.command("GET", "key:7") == b"x" + value_of(7)[1:]


def test_a_transaction_spills_while_it_runs_and_while_it_is_replayed(start_node):
    """A node without a tier, or with a larger one, accepts transactions that this one would refuse."""
    node = start_node({"raft.fsync": "no"})
    numbers, size = range(1500), 100_000
    fill(node, numbers, size)
    ok(node.command("RAFT.CHECKPOINT"))
    touches = [("EXPIRE", f"key:{i}", 10_000) for i in numbers]
    with node.client() as client:
        assert client.pipeline([("MULTI",), *touches, ("EXEC",)])[-1] == [1] * len(numbers)
    node.kill()
    node.args |= TIERED
    with node.start().client() as client:
        assert client.command("TTL", "key:0") > 0
        # Admission looks for these keys in the wrong database.
        replies = client.pipeline([("MULTI",), ("SWAPDB", 0, 1), ("SELECT", 1), *touches, ("SWAPDB", 0, 1), ("EXEC",)])
        assert replies[-1][2:-1] == [1] * len(numbers)
    assert len(node.command("DEBUG", "DIGEST-VALUE", *(touch[1] for touch in touches))) == len(numbers)
    assert node.peak_private_bytes() < len(numbers) * size
    assert_values(node, numbers[::7], size)


@pytest.mark.parametrize("size", [pytest.param(1, id="one-node"), pytest.param(3, id="follower")])
def test_a_checkpoint_keeps_no_cold_value_in_memory_that_changes_meanwhile(start_cluster, size):
    cluster = start_cluster(STEADY | TIERED | {"raft.fsync": "no"}, size)
    node = (cluster.followers() or cluster.servers)[0]
    numbers, value_bytes = range(600), 100_000
    fill(node, numbers, value_bytes)
    await_within_limit(node)
    ok(node.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", "1mb"))
    ok(node.command("BGREWRITEAOF"))
    wait_until("the checkpoint runs", lambda: node.status()["checkpoint_running"] == "yes")
    script = "for i = 0, ARGV[1] - 1 do redis.call('EXPIRE', 'key:' .. i, 10000) end return 'done'"
    assert node.command("EVAL", script, 0, len(numbers)) == b"done"
    assert tier(node, "used_bytes") < 2 * LIMIT
    for _, reply in in_batches(node, numbers[::7], lambda i: ("APPEND", f"key:{i}", "+")):
        assert reply == value_bytes + 1

    # The log repeats each APPEND, so the checkpoint must have the values from before it.
    ok(node.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", 0))
    wait_until("the checkpoint is complete", lambda: node.status()["checkpoint_running"] == "no")
    node.kill()
    node.start()
    for i, reply in in_batches(node, numbers, lambda i: ("GET", f"key:{i}")):
        assert reply == value_of(i, value_bytes) + (b"" if i % 7 else b"+"), i


def test_a_start_without_a_tier_removes_the_rows_of_a_killed_node(start_node):
    node = start_node(TIERED)
    node.kill()
    assert (node.folder / "cold" / "rows").exists()
    del node.args["storage.tier-memory"]
    node.start()
    assert not (node.folder / "cold" / "rows").exists()


def test_unspillable_data_raise_tier_full(start_node):
    node = start_node(TIERED | {"raft.fsync": "no"})
    for i in range(8):
        node.command("SETRANGE", f"large:{i}", 2 * MB - 100, "x")
    wait_condition(node, "tier-full")
    for write in ("SET", "key", "value"), ("EVAL", "return redis.call('SET', 'key', 'value')", 0):
        assert error_of(node.command(*write)).startswith(TIER_IS_FULL)
    assert info(node, "memory")["maxmemory"] == "0" and tier(node, "unspillable_bytes") > LIMIT / 2
    node.kill()
    assert node.start().command("DEL", *(f"large:{i}" for i in range(4))) == 4
    wait_until("writes are accepted", lambda: node.command("SET", "key", "value") == "OK")
    await_no_condition(node, "tier-full")


@pytest.mark.smoke
def test_a_cache_evicts_at_five_times_the_limit_or_when_its_tier_is_full(start_node):
    node = start_node(TIERED | {"storage.backend": "memory"})
    fill(node, range(2 * KEYS))
    assert int(info(node, "memory")["maxmemory"]) == 5 * LIMIT
    assert KEYS < node.command("DBSIZE") < 2 * KEYS
    ok(node.command("FLUSHALL"))
    fill(node, range(150_000), size=100)
    wait_until("small values are evicted", lambda: tier(node, "used_bytes") <= LIMIT)
    assert 50_000 < node.command("DBSIZE") < 150_000 and "tier-full" not in node.conditions()


@pytest.mark.parametrize("maxmemory", [0, "1gb"])
def test_the_quota_of_a_protected_queue_counts_the_tier(start_node, maxmemory):
    """Streams never leave memory, so they would fill the tier, and empty the cache, far below maxmemory."""
    node = start_node(TIERED | {"raft.fsync": "no", "maxmemory": maxmemory, "maxmemory-policy": "allkeys-lru",
                                "maxmemory-evict-databases": 0, "maxmemory-protected-percent": 25})
    fill(node, range(KEYS // 2))
    with node.client() as client:
        ok(client.command("SELECT", 1))
        for i in range(KEYS // 4):  # These values can leave, so they do not count.
            ok(client.command("SET", i, value_of(i)))
        for i in range(30):
            client.command("XADD", "jobs", "*", "job", value_of(i, LIMIT // 100))
        wait_until("the queue is refused", lambda: client.command("XADD", "jobs", "*", "job", 1) == TIER_IS_FULL)
        wait_until("the condition names the tier", lambda: "tier-memory" in node.conditions().get("maxmemory", ""))
        fill(node, range(100))
        assert node.command("DBSIZE") == KEYS // 2
        ok(client.command("XTRIM", "jobs", "MAXLEN", 0))
        wait_until("the queue grows again", lambda: client.command("XADD", "jobs", "*", "job", 1) != TIER_IS_FULL)


def test_a_logged_script_names_the_tier_only_once_all_members_can(start_node):
    node = start_node(TIERED | {HOLD: BASE_LEVEL, "raft.fsync": "no"})
    for i in range(8):
        node.command("SETRANGE", f"large:{i}", 2 * MB - 100, "x")
    wait_condition(node, "tier-full")
    assert "'maxmemory'" in error_of(node.command("EVAL", "return redis.call('SET', 'key', 'value')", 0))


@pytest.mark.needs("root")
@pytest.mark.slow
@pytest.mark.parametrize("checkpoint", [False, True], ids=["log", "checkpoint"])
def test_a_start_without_the_tier_that_the_data_need_is_refused(checkpoint):
    node = Server(TIERED | {"raft.fsync": "no"})
    with memory_cgroups(1, 256 * MB) as (group,), contextlib.closing(node):
        node.launcher = group.launcher()
        node.start()
        for i in range(3000):
            ok(node.command("SETRANGE", i, 100_000, "x"))
        if checkpoint:
            ok(node.command("RAFT.CHECKPOINT"))
        node.kill()
        del node.args["storage.tier-memory"]
        assert "set tier-memory" in node.refused_start() and group.kills() == 0
        node.args |= TIERED
        assert node.start().command("DBSIZE") == 3000


@pytest.mark.parametrize("args, error", [
    ({"storage.tier-memory": "1mb"}, "must be between 16.00M and"),
    ({"storage.tier-memory": "100000gb"}, "three quarters"),
    ({"storage.tier-dir": "/"}, "would have no effect"),
    (TIERED | {"storage.tier-dir": "/usr"}, "Kiwi has not created it"),
], ids=["small", "large", "dir-alone", "foreign-dir"])
def test_options_that_cannot_work_are_refused(args, error):
    assert error in Server(args).refused_start()


# --- faults of the cold store ---


@pytest.mark.needs("namespaces")
def test_a_full_disk_raises_tier_failed_until_it_has_room(tmp_path):
    disk = SmallDisk(120)
    node = SmallDiskServer(disk, TIERED | {"dir": tmp_path / "data", "storage.tier-dir": disk.folder / "cold"})
    with node:
        fill(node)
        disk.fill()
        replies = dict(in_batches(node, range(KEYS, 2 * KEYS), lambda i: ("SET", f"key:{i}", value_of(i))))
        assert error_of(replies[2 * KEYS - 1]).startswith("MISCONF")
        wait_condition(node, "tier-failed")
        assert_values(node, [i for i in range(2 * KEYS) if not isinstance(replies.get(i), RespError)])
        assert node.command("DEL", "key:0") == 1
        disk.give_back()
        await_no_condition(node, "tier-failed")
        wait_until("writes are accepted", lambda: node.command("SET", "key:0", value_of(0)) == "OK")
        fill(node, range(KEYS, KEYS + KEYS // 2))
        assert_values(node, range(KEYS + KEYS // 2))


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("layout", slow_except("shared", ["shared", "leveldb", "own", "cache"]))
def test_deleting_keys_frees_a_disk_that_cold_values_have_filled(tmp_path, layout):
    disk = SmallDisk(160 if layout == "leveldb" else 100)  # LevelDB needs room for compactions after the restart.
    node = SmallDiskServer(disk, TIERED | REPORT_UNKNOWN | {
        "shared": {},
        "leveldb": {"storage.backend": "leveldb"},
        "own": {"dir": tmp_path / "data", "storage.tier-dir": disk.folder / "cold"},
        "cache": {"storage.backend": "memory", "maxmemory": "1gb"}}[layout])
    numbers = itertools.count()
    batch = []

    def accepts(count):
        batch[:] = itertools.islice(numbers, count)
        return {reply for _, reply in in_batches(node, batch, lambda i: ("SET", f"key:{i}", value_of(i)))} == {"OK"}

    with node:
        wait_until("the disk is full", lambda: not accepts(200), 120, pause=0)
        wait_until("FLUSHALL is accepted", lambda: node.command("FLUSHALL") == "OK")
        wait_until("the disk has room", lambda: accepts(2 * LIMIT // VALUE_BYTES) or node.command("FLUSHALL") is None,
                   60, pause=0.5)
        # The disk has no room for a checkpoint of the new keys, so they may rightly fill it again.
        wait_until("FLUSHALL is accepted again", lambda: node.command("FLUSHALL") == "OK")
        node.kill()
        node.start()
        wait_until("writes are accepted after a restart", lambda: accepts(1))
        if layout == "cache":
            return

        # SAVE alone is refused as long as the old log and checkpoint leave no room for its file.
        wait_until("a checkpoint begins", lambda: not isinstance(node.command("BGREWRITEAOF"), RespError))
        wait_until("a checkpoint has replaced the log", lambda: node.command("SAVE") == "OK", pause=0.5)
        live = LIMIT * 3 // 2 // VALUE_BYTES
        wait_until("cold values fit", lambda: accepts(live) or node.command("FLUSHALL") is None, pause=0.5)
        wait_until("values are cold", lambda: tier(node, "cold_bytes") > LIMIT // 4)
        node.kill()
        node.start()
        wait_until("values are cold again", lambda: tier(node, "cold_bytes") > LIMIT // 4)
        assert_values(node, batch)
        wait_until("writes are accepted beside the cold values", lambda: accepts(1))


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("during_checkpoint", [False, True])
def test_the_log_leaves_the_space_of_deleted_cold_values_to_a_restart(during_checkpoint):
    disk = SmallDisk(170)
    with SmallDiskServer(disk, TIERED | {"raft.checkpoint-bytes": "400mb"}) as node:
        fill(node)
        await_within_limit(node)
        if during_checkpoint:
            ok(node.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", "1mb"))
            ok(node.command("BGREWRITEAOF"))
            wait_until("the checkpoint runs", lambda: node.status()["checkpoint_running"] == "yes")
        ok(node.command("FLUSHALL"))
        ok(node.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", 0))
        wait_until("the cold store has shrunk", lambda: tier(node, "disk_bytes") < 4 * MB)
        wait_until("the log has taken all that it may", lambda: (
            node.command("SET", "key", NOISE[:100_000]) != "OK" or shutil.disk_usage(disk.inside()).free < 6 * MB),
            pause=0)
        wait_until("writes are accepted", lambda: node.command("SET", "key", "last") == "OK")
        node.kill()
        assert node.start().command("GET", "key") == b"last"
        assert node.command("DBSIZE") == 1


def damage_rows(node):
    for table in (node.folder / "cold" / "rows").glob("*.sst"):
        with contextlib.suppress(FileNotFoundError), open(table, "r+b") as file:
            file.write(bytes(table.stat().st_size // 2))


def read_until_disconnected(node):
    with pytest.raises(OSError):
        assert_values(node)


def test_a_damaged_row_restarts_the_node_once_and_never_gives_a_wrong_reply(start_node):
    node = start_node(TIERED)
    fill(node)
    damage_rows(node)
    read_until_disconnected(node)
    node.wait_ready()
    assert_values(node)
    assert "the cold store is unreadable" in node.log.read_text()
    damage_rows(node)
    read_until_disconnected(node)
    node.expect_exit(1)
    assert "replace its disk" in node.log_tail()
    assert_values(node.start())


def test_a_node_whose_cold_store_is_removed_restarts(start_node):
    node = start_node(TIERED)
    fill(node)
    (node.folder / "cold").rename(node.folder / "gone")

    def restarted():
        with contextlib.suppress(OSError):
            list(in_batches(node, range(1000), lambda i: ("SET", f"key:{i}", value_of(i))))
        return "have been removed" in node.log.read_text()
    wait_until("the node has noticed", restarted)
    node.wait_ready()
    fill(node, range(KEYS // 2))
    assert_values(node)


@pytest.mark.slow
def test_a_slow_disk_grows_the_storage_pool_and_spares_hot_keys(start_node):
    node = start_node(TIERED | FAULTS)
    fill(node)
    ok(node.command("SET", "hot", "value"))
    done = threading.Event()

    def read_cold(seed):
        chance = random.Random(seed)
        with node.client() as client:
            while not done.is_set():
                i = chance.randrange(KEYS)
                assert client.command("GET", f"key:{i}") == value_of(i)

    slow_down_cold_reads(node, 5)
    with concurrent.futures.ThreadPoolExecutor(50) as pool:
        readers = [pool.submit(read_cold, seed) for seed in range(50)]
        try:
            wait_until("the pool has grown", lambda: int(info(node, "runtime")["storage_threads"]) >= 4)
            with node.client() as client:
                tasks = int(info(client, "runtime")["storage_tasks_run"]) - tier(client, "fetch_count")
                assert all(client.command("GET", "hot") == b"value" for _ in range(2000))
                assert int(info(client, "runtime")["storage_tasks_run"]) - tier(client, "fetch_count") < tasks + 1000
        finally:
            done.set()
    for reader in readers:
        reader.result()


@pytest.mark.slow
def test_a_slow_load_inside_a_script_is_not_poison(start_node):
    node = start_node(TIERED | FAULTS | {"storage.tier-spill": "all"})
    fill(node)
    slow_down_cold_reads(node, 3000)
    with node.client() as client, concurrent.futures.ThreadPoolExecutor(1) as pool:
        reply = pool.submit(node.command, "EVAL", "return redis.call('APPEND', 'key:0', 'x')", 0)
        while not reply.done():
            assert info(client, "raft")["raft_slow_apply"] == ""
            time.sleep(0.05)
    assert reply.result() == VALUE_BYTES + 1
    ok(node.command("FAULT.DISK", "clear", ""))


# --- clusters, backups and tools ---


def test_nodes_with_and_without_a_tier_agree_through_a_follower_a_snapshot_and_a_failover():
    cluster = Cluster(STEADY | TIERED)
    del cluster.nodes[3].args["storage.tier-memory"]
    with cluster:
        fill(cluster.followers()[0])
        cluster.nodes[1].kill()
        survivor = cluster.leader(other_than=cluster.nodes[1])
        for _, reply in in_batches(survivor, range(0, KEYS, 3), lambda i: ("EXPIRE", f"key:{i}", 10_000)):
            assert reply == 1
        cluster.compact_logs()
        cluster.nodes[1].start()
        wait_equal(cluster.servers)
        assert "snapshot installed" in cluster.nodes[1].log.read_text()
        for node in cluster.servers[:2]:
            await_within_limit(node)
            assert_values(node, range(0, KEYS, 5))


def test_a_follower_reads_the_cold_values_of_many_entries_at_once(start_cluster):
    cluster = start_cluster(STEADY | REAL_FAULTS | TIERED | {"raft.fsync": "no"})
    leader, follower = cluster.leader(), cluster.followers()[0]
    fill(leader)
    wait_until("the follower has the keys", lambda: follower.command("DBSIZE") == KEYS)
    slow_down_cold_reads(follower, 50)
    follower.pause()
    for i in range(300):
        assert leader.command("EXPIRE", f"key:{i}", 10_000) == 1
    follower.resume()
    tasks = pathlib.Path(f"/proc/{follower.process.pid}/task")

    def count_readers():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # A thread has just ended.
            return sum(name.read_text().startswith("kiwi-fetch") for name in tasks.glob("*/comm"))
    wait_until("many threads read at once", lambda: (count_readers() or 0) >= 7, pause=0.005)
    ok(follower.command("FAULT.DISK", "clear", ""))
    wait_equal(cluster.servers)


def test_an_index_fetches_cold_documents_before_it_locks_them(start_node):
    node = start_node(TIERED | {"raft.fsync": "no"})
    for _, reply in in_batches(node, range(KEYS), lambda i: ("HSET", f"doc:{i}", "n", i, "blob", value_of(i))):
        assert reply == 2
    await_within_limit(node)
    ok(node.command("FT.CREATE", "numbers", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC"))
    wait_until("the index is built", lambda: node.command("FT.SEARCH", "numbers", "*", "LIMIT", 0, 0) == [KEYS])
    assert tier(node, "blocking_load_count") < tier(node, "fetch_count") / 10


def test_cold_keys_move_between_shards(start_shards):
    shards = start_shards(balanced=False, args=TIERED)
    fill(shards.leader(0))
    await_within_limit(shards.leader(0))
    shards.migrate(0, 1, 0, 16382)
    moved = [i for i in range(KEYS) if key_slot(f"key:{i}") != 16383][:3000]
    assert_values(shards.leader(1), moved)
    await_within_limit(shards.leader(1))
    wait_until("the source has freed its rows", lambda: tier(shards.leader(0), "rows") < 10)


def test_a_backup_restores_with_and_without_a_tier(start_node, tmp_path):
    node = start_node(TIERED)
    fill(node)
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    for args in ({}, TIERED):
        clone = start_node(args | {"restore-from": tmp_path / "backup"})
        assert_values(clone)
    await_within_limit(clone)
    ok(node.command("FLUSHALL"))
    succeeded(ctl("restore", tmp_path / "backup", "--match", "*", "--yes", "--tier-memory", "16mb", "--tier-dir",
                  tmp_path / "cold", node=node))
    assert_values(node)
    assert (tmp_path / "cold").exists() and not (tmp_path / "cold" / "rows").exists()


@pytest.mark.suite("durability")
@pytest.mark.heavy
def test_the_last_release_restores_a_tiered_nodes_backup(start_node, tmp_path):
    node = start_node(TIERED | {HOLD: RELEASED_LEVEL})
    fill(node)
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    assert_values(start_node({"restore-from": tmp_path / "backup"}, binary=RELEASED))


# --- gigabytes in containers ---


@contextlib.contextmanager
def timed(what):
    begin = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - begin:.1f} s")


def in_containers(test):
    for mark in (pytest.mark.suite("stress"), pytest.mark.needs("root"), pytest.mark.exclusive,
                 pytest.mark.timeout(1800)):
        test = mark(test)
    return test


@in_containers
def test_one_node_of_1_gb_holds_4_gb(tmp_path):
    keys, size = range(1 << 20), 4096
    args = {"storage.tier-memory": "512mb"}
    with memory_cgroups(1, 1024 * MB) as (group,):
        node, clone = Server(args), Server(args | {"restore-from": tmp_path / "backup"})
        node.launcher = clone.launcher = group.launcher()
        with node:
            with timed("fill"):
                fill(node, keys[:-20_000], size)
            with timed("checkpoint"):
                ok(node.command("RAFT.CHECKPOINT", timeout=600))
            fill(node, keys[-20_000:], size)
            print(f"peak {node.peak_private_bytes() // MB} MB", info(node, "tiering"))
            node.kill()
            with timed("start"):
                node.start()
            assert_values(node, keys[::17], size)
            with timed("backup"):
                succeeded(ctl("backup", tmp_path / "backup", node=node, timeout=600))
            print(f"peak {node.peak_private_bytes() // MB} MB")
        with contextlib.closing(clone.start(wait=False)):
            with timed("restore"):
                wait_until("the clone serves", lambda: clone.check_alive() and clone.answers(), 600, pause=0.2)
            assert clone.command("DBSIZE") == len(keys)
            assert_values(clone, keys[5::17], size)
        assert group.kills() == 0


@in_containers
def test_three_nodes_of_512_mb_hold_1500_mb_through_a_failover_and_a_join():
    keys, size = range(384 << 10), 4096
    cluster = Cluster(STEADY | {"storage.tier-memory": "256mb"})
    newcomer = cluster.new_node()
    with memory_cgroups(4, 512 * MB) as groups:
        for node, group in zip([*cluster.servers, newcomer], groups):
            node.launcher = group.launcher()
        with cluster:
            with timed("fill"):
                fill(cluster.followers()[0], keys[:-10_000], size)
            (lost := cluster.leader()).kill()
            leader = cluster.leader(other_than=lost)
            fill(leader, keys[-10_000:], size)
            with timed("join"):
                join(newcomer, leader)
                wait_until("the newcomer has the keys", lambda: newcomer.ask("DBSIZE") == len(keys), 600, pause=0.5)
            for node in (leader, newcomer):
                assert_values(node, keys[::13], size)
                print(f"peak {node.peak_private_bytes() // MB} MB")
        assert [group.kills() for group in groups] == [0] * 4
