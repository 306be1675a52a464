"""Keys expire while nobody writes. Reads see the exact expiry time, and delete the keys through the log."""
import time

import pytest

from testing.resp import RespError, error_of, info, ok
from testing.server import FAULTS, REPORT_UNKNOWN
from testing.wait import wait_until

pytestmark = pytest.mark.smoke


@pytest.fixture(params=["always", "everysec"])
def client(request, start_node):
    """A connection to a server without active expiry, for each value of raft.fsync."""
    with start_node({"raft.fsync": request.param}).client() as connection:
        assert connection.command("DEBUG", "SET-ACTIVE-EXPIRE", "0") == "OK"
        yield connection


def past(deadline):
    """Waits until the wall clock has passed `deadline` (seconds)."""
    while time.time() <= deadline:
        time.sleep(0.001)


def make(client, lifetime_ms, *keys):
    """Sets keys with a time to live, and returns the wall-clock second at which all of them have expired.

    It reads the times together with the writes, because a later read might come too late and delete the keys.
    """
    sets = [("SET", key, "v", "PX", lifetime_ms) for key in keys]
    asks = [("PEXPIRETIME", key) for key in keys]
    *_, made = client.pipeline([("MULTI",), *sets, *asks, ("EXEC",)])
    assert made[:len(keys)] == ["OK"] * len(keys), made
    return max(made[len(keys):]) / 1000 + 0.001


def test_a_read_sees_the_exact_time_and_deletes(client):
    past(make(client, 30, "a", "b", "c"))
    assert client.command("DBSIZE") == 3, "nobody has looked"
    assert client.command("GET", "a") is None
    assert client.command("DBSIZE") < 3
    past(make(client, 30, "a", "b", "c"))
    assert client.command("MGET", "a", "b", "c") == [None, None, None]
    assert client.command("DBSIZE") == 0
    for read in (("TTL", "k"), ("PTTL", "k")):
        past(make(client, 20, "k"))
        assert client.command(*read) == -2
    past(make(client, 20, "k"))
    assert client.command("EXISTS", "k") == 0
    past(make(client, 20, "k"))
    assert client.command("HGETALL", "k") == [], "a slow read"


def test_an_expired_key_is_counted_once(client):
    client.command("CONFIG", "RESETSTAT")
    before = info(client, "stats")["expired_keys"]
    past(make(client, 20, "k"))
    assert client.command("GET", "k") is None
    stats = info(client, "stats")
    assert int(stats["expired_keys"]) == int(before) + 1, stats["expired_keys"]
    assert stats["keyspace_misses"] == "1"
    assert stats["keyspace_hits"] == "1", "only the PEXPIRETIME of make() has found the key"
    assert "calls=1," in info(client, "commandstats")["cmdstat_get"]


def test_no_client_can_become_an_import_source(client):
    assert client.command("CLIENT", "IMPORT-SOURCE", "ON") == "ERR Server is not in import mode"
    assert client.command("CLIENT", "IMPORT-SOURCE", "OFF") == "OK"


def test_keys_scan_and_randomkey_skip_expired_keys(client):
    client.command("SET", "stays", "v")
    for read, answer in ((("KEYS", "*"), [b"stays"]), (("SCAN", "0"), [b"0", [b"stays"]]),
                         (("RANDOMKEY",), b"stays")):
        past(make(client, 20, *[f"k{i}" for i in range(100)]))
        for _ in range(20 if read[0] == "RANDOMKEY" else 1):
            assert client.command(*read) == answer, read
    client.command("FLUSHALL")


def test_time_counts_down_while_nobody_writes(client):
    client.command("SET", "k", "v", "PX", 100_000)
    client.command("SET", "idle", "v")
    first = client.command("PTTL", "k")
    wait_until("the time counts down", lambda: first - client.command("PTTL", "k") >= 1200)
    assert client.command("OBJECT", "IDLETIME", "idle") >= 1
    begin = time.monotonic()
    client.command("GET", "idle")
    idle = client.command("OBJECT", "IDLETIME", "idle")
    assert idle <= 1 + time.monotonic() - begin, idle


def test_transactions_see_keys_expire(client):
    past(make(client, 20, "k", "l"))
    client.command("MULTI")
    for command in (("GET", "k"), ("CLIENT", "SETNAME", "once"), ("EXISTS", "l"), ("DBSIZE",)):
        assert client.command(*command) == "QUEUED"
    assert client.command("EXEC") == [None, "OK", 0, 0]
    past(make(client, 20, "k"))
    client.command("MULTI")
    client.command("KEYS", "*")
    assert client.command("EXEC") == [[]]
    past(make(client, 20, "k"))
    assert client.command("WATCH", "k") == "OK"
    client.command("MULTI")
    client.command("SET", "k", "new")
    assert client.command("EXEC") == ["OK"], "it was gone before the watch began"
    client.command("FLUSHALL")
    deadline = make(client, 1000, "k")
    client.command("WATCH", "k")
    client.command("MULTI")
    client.command("GET", "other")
    past(deadline)
    assert client.command("EXEC") is None, "a watched key went by its time"


def test_pipelines_see_keys_expire(client):
    past(make(client, 20, "a", "b"))
    replies = client.pipeline([["PING"], ["GET", "a"], ["SET", "a", "new"], ["GET", "a"],
                               ["GET", "b"], ["DBSIZE"], ["HGETALL", "b"], ["PING"]])
    assert replies[:5] == ["PONG", None, "OK", b"new", None] and replies[6:] == [[], "PONG"], replies
    client.command("FLUSHALL")


def test_pause_cron_stops_active_expiry(node):
    client = node.client()
    assert client.command("DEBUG", "PAUSE-CRON", "1") == "OK"
    past(make(client, 20, "k"))
    time.sleep(0.5)  # Five rounds of active expiry.
    assert client.command("DBSIZE") == 1
    assert client.command("DEBUG", "PAUSE-CRON", "0") == "OK"
    wait_until("the key is deleted", lambda: client.command("DBSIZE") == 0)


def test_nothing_is_deleted_while_clients_are_paused(node):
    client = node.client()
    assert client.command("DEBUG", "SET-ACTIVE-EXPIRE", "0") == "OK"
    deadline = make(client, 20, "a", "b", "c")
    assert client.command("CLIENT", "PAUSE", "100000", "WRITE") == "OK"
    assert client.command("DEBUG", "SET-ACTIVE-EXPIRE", "1") == "OK"
    past(deadline)
    assert client.command("MGET", "a", "b") == [None, None], "their time counts all the same"
    time.sleep(0.3)  # Three rounds of active expiry.
    assert client.command("DBSIZE") == 3
    assert info(client, "stats")["expired_keys"] == "0"
    assert client.command("CLIENT", "UNPAUSE") == "OK"
    assert client.command("MGET", "a", "b", "c") == [None, None, None]
    assert client.command("DBSIZE") == 0, "the first read after the pause deletes them"
    assert info(client, "stats")["expired_keys"] == "3"


@pytest.mark.parametrize("known", [True, False], ids=["after_a_failed_write", "the_read_finds_the_fault"])
@pytest.mark.smoke
def test_an_expired_key_is_not_served_while_the_log_fails(start_node, known):
    """The key is not reported as missing either, because only a log entry makes sure that it stays gone."""
    node = start_node({"raft.fsync": "always", **FAULTS, **REPORT_UNKNOWN})
    with node.client() as client:
        ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", "0"))
        ok(client.command("FT.CREATE", "docs", "PREFIX", 1, "doc", "SCHEMA", "n", "NUMERIC"))
        ok(client.command("SET", "lasting", "v", "EX", 1000))
        client.pipeline([("HSET", "doc", "n", 1), ("HSET", "hash", "field", 1, "other", 2)])
        assert client.command("FT.SEARCH", "docs", "*")[0] == 1
        client.pipeline([("MULTI",), ("PEXPIRE", "doc", 2000), ("HPEXPIRE", "hash", 2000, "FIELDS", 1, "field"),
                         ("EXEC",)])
        deadline = make(client, 2000, "k")
        ok(client.command("FAULT.DISK", "fail-all-syncs", "1"))
        while known and not isinstance(client.command("SET", "x", "y"), RespError):
            pass
        past(deadline)
        for read in [("GET", "k"), ("EXISTS", "k"), ("PTTL", "k"), ("KEYS", "*"), ("SCAN", 0, "COUNT", 100_000),
                     ("HGET", "hash", "field"), ("HGETALL", "hash"), ("FT.SEARCH", "docs", "*"), ("WATCH", "k"),
                     ("EVAL", "return redis.call('GET', KEYS[1])", 1, "k")]:
            assert error_of(client.command(*read)).startswith("MISCONF"), read
        assert "MISCONF" in error_of(client.pipeline([("MULTI",), ("GET", "k"), ("EXEC",)])[-1])
        assert client.command("GET", "lasting") == b"v"
        ok(client.command("CLIENT", "CONSISTENCY", "ANY"))
        assert error_of(client.command("GET", "k")).startswith("MISCONF")
        ok(client.command("FAULT.DISK", "fail-all-syncs", "0"))
    wait_until("the key is gone", lambda: node.command("GET", "k") is None)


def test_the_first_read_after_a_pause_deletes_a_key_that_is_hidden_already(client):
    """Regression test: it did so only if a read during the pause had advanced the replicated clock itself."""
    past(make(client, 1, "key"))
    assert client.command("SET", "other", 1) == "OK"
    assert client.command("CLIENT", "PAUSE", 1_000_000, "WRITE") == "OK"
    assert client.command("GET", "key") is None
    assert info(client, "stats")["expired_keys"] == "0"
    assert client.command("CLIENT", "UNPAUSE") == "OK"
    assert client.command("GET", "key") is None
    assert info(client, "stats")["expired_keys"] == "1"
