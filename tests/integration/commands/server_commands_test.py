"""The commands that act on a running server: CONFIG, SAVE, SHUTDOWN, TIME and others."""
import time

import pytest

from testing.resp import encode, error_of, info, ok, pairs, unanswered
from testing.server import FAULTS
from testing.wait import wait_until

pytestmark = pytest.mark.smoke


def test_config_get_matches_names_and_patterns(node):
    assert node.command("CONFIG", "GET", "maxmemor?", "PORT")[::2] == [b"maxmemory", b"port"]
    assert node.command("CONFIG", "GET", "nothing") == []


def test_config_set_and_rewrite_name_their_errors(client):
    assert client.command("CONFIG", "SET", "timeout", 1000) == "OK"
    assert client.command("CONFIG", "GET", "timeout") == [b"timeout", b"1000"]
    assert client.command("CONFIG", "SET", "timeout", 1, "foo") == "ERR syntax error"
    assert client.command("CONFIG", "SET", "foo", 1) == \
        "ERR Unknown option or number of arguments for CONFIG SET - 'foo'"
    assert client.command("CONFIG", "SET", "timeout", "bad").startswith(
        "ERR CONFIG SET failed (possibly related to argument 'timeout') - ")
    assert client.command("CONFIG", "REWRITE") == "ERR The server is running without a config file"


def test_time_is_the_unix_time(client):
    seconds, microseconds = map(int, client.command("TIME"))
    assert abs(seconds - time.time()) < 3600 and 0 <= microseconds < 1_000_000


def test_memory_usage_checks_its_arguments(client):
    assert client.command("MEMORY", "USAGE", "a") is None
    ok(client.command("SET", "a", 1))
    assert client.command("MEMORY", "USAGE", "a", "SAMPLES", 0) > 0
    assert client.command("MEMORY", "USAGE", "a", "SAMPLES", -1) == "ERR syntax error"


def test_function_flush_and_list_check_their_arguments(client):
    assert client.command("FUNCTION", "FLUSH") == "OK"
    assert client.command("FUNCTION", "FLUSH", "now") == "ERR FUNCTION FLUSH only supports SYNC|ASYNC option"
    assert client.command("FUNCTION", "LIST") == []
    assert client.command("FUNCTION", "LIST", "LIBRARYNAME") == "ERR library name argument was not given"


def test_debug_sleep_takes_fractions_of_seconds(client):
    assert client.command("DEBUG", "SLEEP", 0.05) == "OK"
    assert int(info(client, "commandstats")["cmdstat_debug"].split(",")[1].removeprefix("usec=")) >= 40_000


def test_a_write_pause_ends_at_unpause_or_at_its_timeout(node, client):
    with node.client() as writer:
        assert client.command("CLIENT", "PAUSE", 600_000, "WRITE") == "OK"
        writer.send(encode("SET", "a", 1))
        wait_until("the write waits", lambda: info(client, "clients")["blocked_clients"] == "1")
        assert client.command("GET", "a") is None and unanswered(writer)
        assert client.command("CLIENT", "UNPAUSE") == "OK"
        assert writer.read() == "OK"
        assert client.command("CLIENT", "PAUSE", 50, "WRITE") == "OK"
        assert writer.command("SET", "a", 2) == "OK"


def test_a_pause_that_has_timed_out_does_not_make_the_next_one_stricter(client):
    ok(client.command("MULTI"))
    for command in ("CLIENT PAUSE 1 ALL", "DEBUG SLEEP 0.002", "CLIENT PAUSE 600000 WRITE", "INFO clients",
                    "CLIENT UNPAUSE"):
        assert client.command(*command.split()) == "QUEUED"
    assert b"paused_actions:write" in client.command("EXEC")[3]


def test_one_checkpoint_runs_at_a_time(start_node):
    client = start_node(FAULTS).client()
    ok(client.command("SET", "a", 1))
    ok(client.command("FAULT.INJECT", "slow-disk", 200))
    assert client.command("BGREWRITEAOF") == "Background append only file rewriting started"
    wait_until("it meets a running checkpoint", lambda: "already in progress" in client.command("BGREWRITEAOF"))
    ok(client.command("FAULT.CLEAR"))


def test_shutdown_closes_the_connection_without_a_reply(node, client):
    assert client.command("SHUTDOWN", "SAVE", "NOSAVE") == "ERR syntax error"
    assert client.command("SHUTDOWN", "ABORT") == "ERR No shutdown in progress."
    with pytest.raises(ConnectionError):
        client.command("SHUTDOWN", "NOSAVE", "NOW")
    node.expect_exit(0)


def test_a_backup_reports_its_position(node, client):
    ok(client.command("SET", "a", 1))
    report = pairs(ok(client.command("RAFT.FETCH_BACKUP", 0)))
    assert report[b"index"] > 0 and report[b"term"] == node.status()["term"]


def test_each_client_fetches_its_own_backup_up_to_a_limit(node):
    *clients, surplus = [node.client() for _ in range(9)]
    replies = [client.command("RAFT.FETCH_BACKUP", 0) for client in clients]
    assert all(reply[::2] == [b"index", b"term", b"piece"] and reply[-1] for reply in replies)
    assert error_of(surplus.command("RAFT.FETCH_BACKUP", 0)).startswith("TRYAGAIN ")
    position = len(replies[0][-1])
    assert error_of(surplus.command("RAFT.FETCH_BACKUP", position)).startswith("ERR backup failed: ")
    while piece := ok(clients[0].command("RAFT.FETCH_BACKUP", position))[-1]:
        position += len(piece)
    ok(surplus.command("RAFT.FETCH_BACKUP", 0))


@pytest.mark.parametrize("write", ["APPEND k", "RPUSH k", "SADD k", "ZADD k 1", "HSET k f", "XADD k * f"])
def test_a_script_that_writes_may_estimate_memory_usage(client, write):
    script = "redis.call(unpack(ARGV)) return redis.call('MEMORY', 'USAGE', KEYS[1])"
    assert 1000 < client.command("EVAL", script, 1, "k", *write.split(), "x" * 1000) < 1200
