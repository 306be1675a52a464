"""An import owns its target: import mode, keys in pieces, and the plan of --dry-run."""
import json
import re
import signal

import pytest

from testing import paths, redis_diff
from testing.cluster import wait_condition, wait_equal
from testing.ctl import RunningImport, ctl, refusal, succeeded
from testing.events import add_rule, events_in
from testing.migration import as_importer, managed_url
from testing.replication import NO_DELAY, differences, follow, source_url, start_sentinels
from testing.resp import error_of, info, ok
from testing.suites import slow_except
from testing.wait import wait_until

LONG_AGO_MS = 1_000_000_000_000


@pytest.fixture
def source(start_reference):
    server = start_reference(NO_DELAY)
    ok(server.command("SET", "k", 1, "EX", 600))
    return server


def begin_import(node):
    ok(node.command("IMPORT", "BEGIN", 7))
    return as_importer(node)


def write_overdue_data(importer):
    assert importer.pipeline([
        ("SET", "string", 1, "PXAT", LONG_AGO_MS), ("INCR", "string"),
        ("RPUSH", "list", "a"), ("PEXPIREAT", "list", LONG_AGO_MS), ("RPUSH", "list", "b"),
        ("HSETEX", "hash", "PXAT", LONG_AGO_MS, "FIELDS", 1, "f", 1), ("HINCRBY", "hash", "f", 1),
        ("SET", "renewed", 1, "PXAT", LONG_AGO_MS), ("EXPIRE", "renewed", 600)]) == ["OK", 2, 1, 1, 2, 1, 2, "OK", 1]


def expect_overdue_data(client):
    assert client.pipeline([("GET", "string"), ("LLEN", "list"), ("HGETALL", "hash"), ("HLEN", "hash")]) == \
        [b"2", 2, [b"f", b"2"], 1]
    assert len(client.command("KEYS", "*")) == len(client.command("SCAN", 0, "COUNT", 100)[1]) == 4


@pytest.mark.parametrize("checkpoint", [False, True])
def test_nothing_expires_until_the_mode_ends_even_across_a_restart(checkpoint, node):
    write_overdue_data(begin_import(node))
    if checkpoint:
        node.command("RAFT.CHECKPOINT")
    node.kill()
    node.start()
    wait_condition(node, "importing")
    expect_overdue_data(node.client())
    assert "had not finished" in ctl("import", "--finish", node=node).stderr
    assert node.command("KEYS", "*") == [b"renewed"]
    wait_until("the overdue keys are removed", lambda: node.command("DBSIZE") == 1)
    assert info(node, "health")["health"] == "healthy"


def test_an_import_raises_one_durable_event(node):
    add_rule(node.command, "log", "")
    write_overdue_data(begin_import(node))
    succeeded(ctl("import", "--finish", node=node))
    assert events_in(node.command, "log")[0] == (1, "import", "")


def test_a_backup_of_partial_data_keeps_the_mode(node, start_node, tmp_path):
    write_overdue_data(begin_import(node))
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    restored = start_node({"restore-from": tmp_path / "backup"}, folder=tmp_path / "restored")
    expect_overdue_data(restored.client())
    assert "import mode" in error_of(restored.command("SET", "k", 1))
    succeeded(ctl("import", "--finish", node=restored))
    assert restored.command("SET", "k", 1) == "OK"


@pytest.mark.slow
def test_a_snapshot_and_a_new_leader_keep_the_mode(cluster):
    leader, lagging = cluster.leader(), cluster.followers()[0]
    lagging.stop()
    write_overdue_data(begin_import(leader))
    cluster.compact_logs()
    lagging.start()
    wait_equal(cluster.servers)
    leader.kill()
    cluster.leader(other_than=leader)
    expect_overdue_data(lagging.client())
    assert "import mode" in error_of(lagging.command("SET", "k", 1))
    succeeded(ctl("import", "--finish", node=lagging))
    wait_until("it takes writes", lambda: lagging.command("SET", "k", 1) == "OK")


def test_only_the_importer_writes(node, client):
    importer = begin_import(node)
    for write in [("SET", "k", 1)], [("FLUSHALL",)], [("MULTI",), ("SET", "k", 1), ("EXEC",)], \
            [("EVAL", "return redis.call('SET', 'k', 1)", 0)], [("ONCE", "r", 10, "SET", "k", 1)], \
            [("FUNCTION", "FLUSH")], [("BLPOP", "l", 1)]:
        assert "READONLY The cluster is in import mode" in str(client.pipeline(write)), write
    assert importer.pipeline([("EVAL", "return redis.call('SET', 'k', 1)", 0), ("DBSIZE",)]) == ["OK", 1]

    ok(client.command("IMPORT", "BEGIN", 8))
    assert "is not running" in error_of(importer.command("SET", "k", 2))
    assert "is not running" in error_of(importer.command("IMPORT", "END", 7))
    assert client.pipeline([("IMPORT", "END", 8), ("IMPORT", "END", 8), ("IMPORT", "BEGIN", 8), ("INCR", "k")]) == \
        ["OK", "OK", "OK", 2]
    assert "is not running" in error_of(importer.command("SET", "k", 3))


def test_a_cache_evicts_nothing_until_the_mode_ends(start_node):
    node = start_node({"storage.backend": "memory", "maxmemory": "2mb"})
    replies = begin_import(node).pipeline([("SET", i, "v" * 10_000) for i in range(400)])
    assert error_of(replies[-1]).startswith("OOM") and node.command("DBSIZE") == replies.count("OK")
    ok(node.command("IMPORT", "END", 7))
    assert set(node.client().pipeline([("SET", i, "v" * 10_000) for i in range(400)])) == {"OK"}


def test_a_cache_that_restarts_empty_fails_the_import(start_node, source, tmp_path):
    node = start_node({"storage.backend": "memory"})
    with RunningImport(tmp_path, node, "--follow", "--skip-compare", source_url(source)) as running:
        running.await_line("stop the writers")
        node.kill()
        node.start()
        assert running.finish() != 0 and "is not running" in running.said()


def test_one_import_runs_at_a_time_and_an_abandoned_one_is_replaced(node, source, tmp_path):
    again = ("import", "--flush", "--yes", source_url(source))
    with RunningImport(tmp_path, node, "--follow", source_url(source)) as running:
        running.await_line("stop the writers")
        assert "another import" in refusal(ctl(*again, node=node))
        assert "another import" in refusal(ctl("import", "--finish", node=node))
        running.process.send_signal(signal.SIGKILL)
    assert "import mode" in error_of(node.command("SET", "k", 2))
    assert "add --flush" in refusal(ctl("import", source_url(source), node=node))
    succeeded(ctl(*again, node=node))
    assert node.command("INCR", "k") == 2


@pytest.mark.parametrize("psync", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_large_keys_of_all_types_travel_in_pieces(psync, start_node, source, chance):
    node = start_node({"proto-max-bulk-len": "1mb"})
    words = [chance.randbytes(1000) for _ in range(1200)]
    source.client().pipeline([
        ("SET", "string", b"".join(words)), ("RPUSH", "list", *words), ("SADD", "set", *words),
        ("HSET", "hash", *(part for word in words for part in (word, 1))),
        ("ZADD", "zset", *(part for pair in enumerate(words) for part in pair)),
        *(("XADD", "stream", "*", "f", word) for word in words), ("XGROUP", "CREATE", "stream", "g", 0),
        ("XREADGROUP", "GROUP", "g", "c", "COUNT", 700, "STREAMS", "stream", ">"),
        *(("EXPIRE", key, 600) for key in ("string", "list", "set", "hash", "zset", "stream"))])
    url = source_url(source) if psync else managed_url([source])
    assert succeeded(ctl("import", "--skip-settings", url, node=node)).startswith("7 keys")
    assert not differences(redis_diff.Client(node.port, 2), redis_diff.Client(source.port, 2))


def test_only_the_importer_may_exceed_the_bulk_limit(start_node, chance):
    source, node = start_node(), start_node({"proto-max-bulk-len": "1mb"})
    element = chance.randbytes(2 << 20)
    document = json.dumps([chance.randbytes(500).hex() for _ in range(2000)], separators=(",", ":"))
    assert source.client().pipeline([("RPUSH", "list", element), ("JSON.SET", "json", "$", document)]) == [1, "OK"]
    succeeded(ctl("import", "--skip-settings", source_url(source), node=node))
    assert node.client().pipeline([("LINDEX", "list", 0), ("JSON.GET", "json")]) == [element, document.encode()]

    stranger = node.client()
    ok(stranger.command("IMPORT", "ATTACH", 7))
    stranger.send(b"*2\r\n$4\r\nECHO\r\n$2000000\r\n")
    assert "invalid bulk length" in error_of(stranger.read())


def test_a_source_with_an_unfinished_import_is_refused(node, start_node):
    source = start_node()
    ok(begin_import(source).command("SET", "k", 1))
    assert "itself in import mode" in refusal(ctl("import", source_url(source), node=node))
    assert node.command("SET", "own", 1) == "OK"


def test_a_client_that_blocked_earlier_takes_nothing_from_the_import(node, client):
    client.send(b"BLPOP queue 0\r\n")
    wait_until("it blocks", lambda: info(node, "clients")["blocked_clients"] == "1")
    assert begin_import(node).command("RPUSH", "queue", "job") == 1
    assert "import mode" in error_of(client.read()) and node.command("LLEN", "queue") == 1


def test_a_key_whose_piece_is_refused_is_left_out_whole(start_node, source, chance):
    node = start_node({"maxmemory": "2mb"})
    source.command("RPUSH", "list", *(chance.randbytes(1000) for _ in range(4000)))
    said = refusal(ctl("import", "--keep-going", source_url(source), node=node))
    assert said.count("not imported: the key list in database 0: OOM") == 1
    assert node.command("EXISTS", "list") == 0


@pytest.mark.parametrize("flags, copied", [([], True), (["--skip-settings"], False), (["--dry-run"], False)])
def test_settings_are_named_and_copied(flags, copied, node, source):
    wanted = {"maxmemory-policy": "allkeys-lru", "notify-keyspace-events": "xE"}
    ok(source.command("CONFIG", "SET", "maxmemory", "100mb", *(word for pair in wanted.items() for word in pair)))
    done = ctl("import", *flags, source_url(source), node=node)
    assert done.returncode == 0, done
    for name, value in wanted.items():
        assert f'{name} is "{value}" on the source' in done.stdout + done.stderr
        assert (node.command("CONFIG", "GET", name)[1] == value.encode()) == copied
    assert node.command("CONFIG", "GET", "maxmemory")[1] == b"0"


def test_the_limits_of_clients_are_named_if_they_differ(node, source):
    assert "settings that differ: none" in succeeded(ctl("import", "--dry-run", source_url(source), node=node))
    wanted = {"client-output-buffer-limit": "pubsub 0 0 0", "client-query-buffer-limit": "2gb", "timeout": 60}
    ok(source.command("CONFIG", "SET", *(word for pair in wanted.items() for word in pair)))
    said = succeeded(ctl("import", "--dry-run", source_url(source), node=node))
    assert all(f"setting: {name} is" in said for name in wanted)


def test_a_source_without_a_limit_leaves_a_cache_its_policy(start_node, source):
    node = start_node({"storage.backend": "memory", "maxmemory": "100mb"})
    succeeded(ctl("import", source_url(source), node=node))
    assert node.command("CONFIG", "GET", "maxmemory-policy")[1] == b"allkeys-lrfu"


def test_a_dry_run_changes_nothing(node, source):
    [sentinel] = start_sentinels(source, 1, down_after=4000)
    ok(node.command("SET", "own", 1))
    words = ("import", "--dry-run", "--flush", "--json", source_url(sentinel))
    plan = {line["topic"]: line["text"] for line in json.loads(succeeded(ctl(*words, node=node)))["plan"]}
    assert "for 1 keys" in plan["memory needed"] and "down-after-milliseconds 5000" in plan["cannot be paused"]
    assert "cannot stop all writes" in refusal(ctl(*words, "--cutover", node=node))
    assert node.client().pipeline([("KEYS", "*"), ("IMPORT", "STATUS")]) == [[b"own"], [b"state", b"none", b"id", b"0"]]
    assert info(source, "stats")["total_forks"] == "0"


@pytest.mark.parametrize("forbidden, keys", [(None, None), ((), 1), (("client|tracking",), 2)])
def test_the_expected_pause_says_what_must_be_read_again(forbidden, keys, node, source):
    source.command("XADD", "stream", "*", "f", 1)
    url = source_url(source) if forbidden is None else managed_url([source], *forbidden)
    said = succeeded(ctl("import", "--dry-run", url, node=node))
    assert "expected pause: about" in said
    assert f"{keys} keys are read again" in said if keys else "read again" not in said


@pytest.mark.parametrize("is_kiwi", slow_except(False, [False, True]))
def test_the_permissions_in_the_guide_suffice(is_kiwi, node, start_reference, start_node):
    source = start_node() if is_kiwi else start_reference(NO_DELAY)
    rules = re.search(r"`(~\* .*?)`,\s+and on Kiwi also `(.*?)`", (paths.ROOT / "docs/guides/migrate.md").read_text())
    ok(source.command("ACL", "SETUSER", "mover", "on", ">secret", *rules[1].split(), *rules[2].split() * is_kiwi))
    ok(source.command("SET", "k", 1))
    done = ctl("import", "--cutover", source_url(source).replace("//", "//mover:secret@"), node=node)
    assert done.returncode == 0 and "1 keys compared" in done.stdout and "refuses" not in done.stderr, done


def test_only_an_administrator_controls_the_mode(client):
    assert client.pipeline([("ACL", "SETUSER", "app", "on", ">app", "~*", "+@read", "+@write", "+@connection"),
                            ("AUTH", "app", "app")]) == ["OK", "OK"]
    assert all("NOPERM" in client.command("IMPORT", action, 7) for action in ("BEGIN", "END"))


@pytest.mark.slow
def test_a_large_key_starts_again_after_a_failover(cluster, source, chance, tmp_path):
    words = [chance.randbytes(1000) for _ in range(1000)]
    for _ in range(50):
        source.command("RPUSH", "list", *words)
    leader, other = cluster.leader(), cluster.followers()[0]
    with RunningImport(tmp_path, other, source_url(source)) as running:
        wait_until("pieces arrive", lambda: leader.command("LLEN", "list") > 0, pause=0.001)
        leader.kill()
        assert running.wait() == 0 and "sending the key list in database 0 again" in running.said()
    assert other.command("LLEN", "list") == 50_000 and other.command("LRANGE", "list", 0, 999) == words


@pytest.mark.slow
def test_large_keys_reach_their_shards(start_shards, source, chance):
    shards, value = start_shards(2), chance.randbytes(2 << 20)
    keys = [shards.key_on(index) for index in range(2)]
    for key in keys:
        ok(source.command("SET", key, value))
    succeeded(ctl("import", "--cutover", source_url(source), node=shards.leader(0)))
    assert [shards.command("APPEND", key, "x") for key in keys] == [len(value) + 1] * 2


def test_a_replica_of_the_target_gets_all_pieces(node, source, start_reference, chance):
    replica, value = start_reference(), chance.randbytes(3 << 19)
    follow(replica, node)
    assert source.client().pipeline([("SET", "large", value), ("CONFIG", "SET", "notify-keyspace-events", "EA")]) == \
        ["OK", "OK"]
    succeeded(ctl("import", source_url(source), node=node))
    wait_until("the replica has the value", lambda: replica.command("GET", "large") == value)
