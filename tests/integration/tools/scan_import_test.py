"""kiwi-ctl import from a source that refuses PSYNC, and perhaps DUMP, CLIENT PAUSE and notifications too."""
import signal

import pytest

from testing import redis_diff
from testing.ctl import RunningImport, ctl, refusal, succeeded
from testing.migration import Counter, managed_url
from testing.replication import LIBRARY, ReplicatedGenerator, holds_writes, random_commands
from testing.resp import info, ok
from testing.wait import wait_until

pytestmark = pytest.mark.usefixtures("journals")


@pytest.fixture
def source(start_reference):
    server = start_reference({"notify-keyspace-events": "EAm"})
    ok(server.command("SET", "k", 1, "EX", 600))
    return server


def await_value(node, key, value):
    wait_until(f"{key} is {value} in Kiwi", lambda: node.command("GET", key) == value)


@pytest.mark.parametrize("forbidden", [(), ("dump",)], ids=["dump", "plain-reads"])
def test_a_cutover_under_writes_copies_everything(forbidden, node, source, seed, tmp_path):
    writer, generator = redis_diff.Client(source.port, 2), ReplicatedGenerator(seed)
    random_commands(writer, generator, 1000)
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch",
                       managed_url([source], *forbidden)) as running:
        wait_until("it has caught up", lambda: random_commands(writer, generator, 100) or
                   "starts the cutover" in running.said() or running.process.poll())
        random_commands(writer, generator, 1000)
        assert writer.call("FUNCTION", "LOAD", LIBRARY) == b"lib"
        running.start_cutover()
        assert running.wait() == 0 and " keys compared, 0 differences" in running.said()
    assert holds_writes(source) and node.command("FCALL", "answer", 0) == 42
    values = [{place: held[:2] for place, held in redis_diff.contents(redis_diff.Client(server.port, 2)).items()
               if held[0] not in ("+stream", "+zset") and held[2] < 0} for server in (node, source)]
    assert values[0] == values[1]


def test_a_plain_import_says_that_it_is_not_a_point_in_time_copy(node, source):
    done = ctl("import", managed_url([source], "acl", "client"), node=node)
    assert done.returncode == 1 and "not imported: the users" in done.stderr, done
    assert "a scan is not a point-in-time copy" in done.stderr and 0 < node.command("TTL", "k") <= 600


@pytest.mark.parametrize("events, forbidden, rescans", [("EAm", (), False), ("KA", (), False), ("", (), True),
                                                        ("EA", ("psubscribe",), True)])
def test_changes_arrive_with_and_without_notifications(events, forbidden, rescans, node, source, tmp_path):
    ok(source.command("CONFIG", "SET", "notify-keyspace-events", events))
    with RunningImport(tmp_path, node, "--follow", managed_url([source], *forbidden)) as running:
        running.await_line("caught up")
        ok(source.command("RENAME", "k", "a__:b"))
        await_value(node, "a__:b", b"1")
        await_value(node, "k", None)
        assert running.finish() == 0 and rescans == ("sends no keyspace notifications" in running.said())
    assert 0 < node.command("TTL", "a__:b") <= 600


def test_lost_notifications_cause_a_rescan(node, source, tmp_path):
    with RunningImport(tmp_path, node, "--follow", managed_url([source])) as running:
        running.await_line("caught up")
        wait_until("the import has all its connections",
                   lambda: source.command("CLIENT", "LIST").count(b" user=tenant ") == 3)
        replies = source.client().pipeline([("MULTI",), ("CLIENT", "KILL", "USER", "tenant"), ("DEL", "k"), ("EXEC",)])
        assert replies[-1] == [3, 1]
        await_value(node, "k", None)
        running.await_line("notifications were lost")
        assert running.finish() == 0


def test_writes_without_notifications_are_found_under_the_pause(node, source, tmp_path):
    client = source.client()
    client.pipeline([("XADD", "x", "1-1", "f", 1), ("XGROUP", "CREATE", "x", "g", 0), ("SELECT", 1), ("SET", "one", 1),
                     ("SELECT", 2), ("SET", "two", 2)])
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch", "--skip-compare",
                       managed_url([source])) as running:
        running.await_line("starts the cutover")
        ok(source.command("SET", "k", 2))
        await_value(node, "k", b"2")
        client.pipeline([("FLUSHDB",), ("SWAPDB", 0, 1), ("SELECT", 1),
                         ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">")])
        running.start_cutover()
        assert running.wait() == 0
    assert node.client().pipeline([("KEYS", "*"), ("SELECT", 2), ("DBSIZE",), ("SELECT", 1), ("GET", "k"),
                                   ("XACK", "x", "g", "1-1")]) == [[b"one"], "OK", 0, "OK", b"2", 1]


def test_a_last_rescan_holds_no_expiry_time_again(node, start_node):
    """Kiwi as the source has no write counter, so each check rescans. Idle times make a stream look changed."""
    source = start_node()
    source.client().pipeline([("XADD", "x", "1-1", "f", 1), ("XGROUP", "CREATE", "x", "g", 0), ("EXPIRE", "x", 600),
                              *(("XGROUP", "CREATECONSUMER", "x", "g", i) for i in range(2000))])
    succeeded(ctl("import", "--cutover", "--no-watch", managed_url([source], "dump"), node=node))
    assert 0 < node.command("TTL", "x") <= 600


@pytest.mark.slow
def test_a_source_that_cannot_pause_must_be_quiet(node, source, tmp_path):
    url = managed_url([source], "client|pause")
    assert "use --follow instead" in refusal(ctl("import", "--cutover", url, node=node))
    assert node.command("DBSIZE") == 0

    ok(source.command("DEBUG", "POPULATE", 20_000))
    counter = Counter(source, "n")
    with RunningImport(tmp_path, node, "--follow", url) as running:
        running.await_line("stop the writers")
        assert running.finish() == 2 and "the source still takes writes" in running.said()
    with RunningImport(tmp_path, node, "--follow", "--flush", "--yes", url) as running:
        running.await_line("stop the writers")
        counter.finish()
        assert running.finish() == 0 and "20002 keys compared, 0 differences" in running.said()
    assert int(node.command("GET", "n")) == counter.acknowledged


def test_a_write_in_kiwi_is_reported_and_kept(node, source, tmp_path):
    ok(node.command("SET", "own", 1))
    with RunningImport(tmp_path, node, "--follow", managed_url([source])) as running:
        running.await_line("caught up")
        ok(node.command("SET", "k", "newer"))
        ok(source.command("FLUSHALL"))
        assert running.finish() == 1 and "the key k in database 0: it has changed on both sides" in running.said()
    assert node.command("MGET", "k", "own") == [b"newer", b"1"]


def test_a_source_that_restarts_empty_does_not_empty_kiwi(node, source, tmp_path):
    with RunningImport(tmp_path, node, "--follow", managed_url([source])) as running:
        running.await_line("caught up")
        running.process.send_signal(signal.SIGSTOP)
        source.stop()
        managed_url([source.start()])
        running.process.send_signal(signal.SIGCONT)
        assert running.wait() == 2 and "has restarted" in running.said()
    assert 0 < node.command("TTL", "k") <= 600


@pytest.mark.parametrize("events", ["EA", ""])
def test_a_write_after_the_cutover_is_reported(events, node, source, tmp_path):
    ok(source.command("CONFIG", "SET", "notify-keyspace-events", events))
    with source.client() as straggler, RunningImport(tmp_path, node, "--cutover", managed_url([source])) as running:
        running.await_line("waiting for the clients to move")
        assert source.client().pipeline([("CLIENT", "UNPAUSE"), ("SET", "k", "late")]) == ["OK", "OK"]
        running.await_line("not imported: a write to the key k in database 0")
        straggler.close()
        assert running.wait() == 1
    assert node.command("GET", "k") == b"1"


@pytest.mark.slow
def test_scanned_keys_reach_their_shards(start_shards, source, tmp_path):
    shards = start_shards(2)
    keys = [shards.key_on(index) for index in range(2)]
    ok(source.command("SET", keys[0], "moved"))
    with RunningImport(tmp_path, shards.leader(0), "--follow", managed_url([source])) as running:
        running.await_line("caught up")
        ok(source.command("RENAME", *keys))
        assert running.finish() == 0
    assert [shards.command("GET", key) for key in keys] == [None, b"moved"]


def test_a_late_write_that_changes_no_value_is_reported(node, source, tmp_path):
    straggler = source.client()
    ok(straggler.command("SET", "same", 1))
    with RunningImport(tmp_path, node, "--cutover", managed_url([source])) as running:
        running.await_line("clients can move")
        straggler.pipeline([("CLIENT", "UNPAUSE"), ("SET", "same", 1)])
        running.await_line("a write to an unknown key")
        assert running.finish() != 0


@pytest.mark.slow
def test_a_scan_does_not_continue_in_a_restarted_source(node, source, tmp_path):
    keys, scans = 40_000, []
    source.client().pipeline([("EVAL", f"for i = 2, {keys} do redis.call('SET', i, ARGV[1]) end", 0, "v" * 500),
                              ("SAVE",)])

    def has_stalled():
        scans.append(info(source, "commandstats")["cmdstat_scan"])
        return scans[-2:-1] == scans[-1:]
    with RunningImport(tmp_path, node, managed_url([source])) as running:
        wait_until("the copy has begun", lambda: node.command("DBSIZE") > 0)
        node.pause()
        wait_until("the import waits for Kiwi", has_stalled, pause=0.5)
        running.process.send_signal(signal.SIGSTOP)  # It may only have been slow, and must not find the source down.
        source.stop()
        source.start()
        wait_until("the source has loaded its keys", lambda: source.ask("DBSIZE") == keys)
        managed_url([source])  # The restart has dropped the user.
        running.process.send_signal(signal.SIGCONT)
        node.resume()
        running.wait()
        assert "has restarted" in running.said() or node.command("DBSIZE") == keys
