"""kiwi-ctl import from a source that refuses PSYNC, and perhaps DUMP, CLIENT PAUSE and CLIENT TRACKING too."""
import signal

import pytest

from testing import redis_diff
from testing.ctl import RunningImport, ctl, refusal, succeeded
from testing.migration import Counter, managed_url
from testing.replication import LIBRARY, ReplicatedGenerator, holds_writes, random_commands
from testing.resp import info, ok
from testing.wait import wait_until


@pytest.fixture
def source(start_reference):
    server = start_reference()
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


@pytest.mark.parametrize("forbidden", [(), ("client|tracking",), ("subscribe",)])
def test_changes_arrive_with_and_without_tracking(forbidden, node, source, tmp_path):
    with RunningImport(tmp_path, node, "--follow", managed_url([source], *forbidden)) as running:
        running.await_line("stop the writers")
        ok(source.command("RENAME", "k", "new"))
        await_value(node, "new", b"1")
        await_value(node, "k", None)
        assert running.finish() == 0 and bool(forbidden) == ("announces no changes" in running.said())
    assert 0 < node.command("TTL", "new") <= 600


def test_a_string_that_looks_like_a_hyperloglog_is_copied_byte_for_byte(node, source, tmp_path):
    ok(source.command("PFADD", "h", 1))
    with RunningImport(tmp_path, node, "--follow", managed_url([source])) as running:
        running.await_line("stop the writers")
        ok(source.command("SETRANGE", "h", 5, "x"))
        assert running.finish() == 0
    assert node.command("GET", "h") == source.command("GET", "h")


def test_lost_messages_cause_a_rescan(node, source, tmp_path):
    with RunningImport(tmp_path, node, "--follow", managed_url([source])) as running:
        running.await_line("stop the writers")
        replies = source.client().pipeline([("MULTI",), ("CLIENT", "KILL", "USER", "tenant"), ("DEL", "k"), ("EXEC",)])
        assert replies[-1] == [2, 1]
        await_value(node, "k", None)
        running.await_line("some changes were not announced")
        assert running.finish() == 0


@pytest.mark.parametrize("write, check, reply", [
    (("FLUSHDB",), ("DBSIZE",), 0),
    (("SWAPDB", 0, 1), ("KEYS", "*"), [b"one"]),
    (("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">"), ("XACK", "x", "g", "1-1"), 1)],
    ids=["flush", "swap", "stream"])
def test_writes_that_name_no_key_are_found(write, check, reply, node, source, tmp_path):
    source.client().pipeline([("XADD", "x", "1-1", "f", 1), ("XGROUP", "CREATE", "x", "g", 0), ("SELECT", 1),
                              ("SET", "one", 1)])
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch", "--skip-compare",
                       managed_url([source])) as running:
        running.await_line("starts the cutover")
        ok(source.command("SET", "k", 2))
        await_value(node, "k", b"2")
        source.command(*write)
        running.start_cutover()
        assert running.wait() == 0
    assert node.command(*check) == reply


@pytest.mark.parametrize("forbidden", [(), ("client|tracking",)])
def test_a_busy_large_key_is_named_and_copied_in_the_pause(forbidden, node, source, chance, tmp_path):
    ok(source.command("SET", "busy", chance.randbytes(2 << 20)))
    with source.client() as writer, RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch",
                                                  managed_url([source], *forbidden)) as running:
        wait_until("the key is named", lambda: writer.command("APPEND", "busy", "x") and
                   "the key busy in database 0 changes faster" in running.said(), pause=0.001)
        length = writer.command("APPEND", "busy", "last")
        running.await_line("starts the cutover")
        assert forbidden or node.command("STRLEN", "busy") < length  # A rescan copies every key.
        running.start_cutover()
        assert running.wait() == 0
    assert node.command("GET", "busy") == source.command("GET", "busy")


@pytest.mark.parametrize("forbidden", [(), ("dump", "client|tracking")])
def test_idle_times_are_no_writes(forbidden, node, start_node):
    """Kiwi as the source has no write counter, so each check reads the stream again."""
    source = start_node()
    source.client().pipeline([("XADD", "x", "1-1", "f", 1), ("XGROUP", "CREATE", "x", "g", 0), ("EXPIRE", "x", 600),
                              *(("XGROUP", "CREATECONSUMER", "x", "g", i) for i in range(200))])
    succeeded(ctl("import", "--cutover", "--no-watch", managed_url([source], *forbidden), node=node))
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


def test_a_source_that_restarts_empty_does_not_empty_kiwi(node, source, tmp_path):
    with RunningImport(tmp_path, node, "--follow", managed_url([source])) as running:
        running.await_line("stop the writers")
        running.process.send_signal(signal.SIGSTOP)
        source.stop()
        managed_url([source.start()])
        running.process.send_signal(signal.SIGCONT)
        assert running.wait() == 2 and "has restarted" in running.said()
    assert 0 < node.command("TTL", "k") <= 600


@pytest.mark.parametrize("forbidden, key", [((), "the key k"), (("client|tracking",), "an unknown key")])
def test_a_write_after_the_cutover_is_reported(forbidden, key, node, source, tmp_path):
    url = managed_url([source], *forbidden)
    with source.client() as straggler, RunningImport(tmp_path, node, "--cutover", url) as running:
        running.await_line("waiting for the clients to move")
        assert source.client().pipeline([("CLIENT", "UNPAUSE"), ("SET", "k", "late")]) == ["OK", "OK"]
        running.await_line(f"not imported: a write to {key}")
        straggler.close()
        assert running.wait() == 1
    assert node.command("GET", "k") == b"1"


@pytest.mark.slow
def test_scanned_keys_reach_their_shards(start_shards, source, tmp_path):
    shards = start_shards(2)
    keys = [shards.key_on(index) for index in range(2)]
    ok(source.command("SET", keys[0], "moved"))
    with RunningImport(tmp_path, shards.leader(0), "--follow", managed_url([source])) as running:
        running.await_line("stop the writers")
        ok(source.command("RENAME", *keys))
        assert running.finish() == 0
    assert [shards.command("GET", key) for key in keys] == [None, b"moved"]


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


def test_a_restart_of_kiwi_is_noticed_although_its_run_id_stays(node, start_cluster, tmp_path):
    old = start_cluster().wait_serving()
    ok(old.command("SET", "k", 1))
    run_id = info(old, "server")["run_id"]
    with RunningImport(tmp_path, node, "--follow", managed_url([old])) as running:
        running.await_line("stop the writers")
        running.process.send_signal(signal.SIGSTOP)
        old.stop()
        assert info(old.start(), "server")["run_id"] == run_id
        running.process.send_signal(signal.SIGCONT)
        assert running.wait() == 2 and "has restarted" in running.said()
