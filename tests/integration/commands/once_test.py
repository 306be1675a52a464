"""ONCE runs a write once and repeats its reply, under the same rules as the write itself."""
import hashlib

import pytest

from matrix.meters import has_jemalloc
from testing import redis_diff
from testing.cluster import wait_equal
from testing.replication import differences, follow
from testing.resp import RespError, as_dict, encode, error_of, info, ok
from testing.suites import slow_except
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

INCREMENT = "return redis.call('INCR', KEYS[1])"
SHA = hashlib.sha1(INCREMENT.encode()).hexdigest()
LIBRARY = f"#!lua name=lib\nredis.register_function('incr', function(KEYS) {INCREMENT} end)"
EVERY_TYPE = """redis.setresp(3)
return {redis.call('TIME'), math.random(1000), true, false, {double=1.5}, {map={a=1}}, {set={b=true}}, {ok='fine'},
        {err='bad'}, {big_number='12'}, {verbatim_string={format='txt', string='a\\r\\nb'}}, redis.call('GET', 'no')}"""
WRITES = [
    ("INCR", "n"), ("EVAL", INCREMENT, 1, "n"), ("EVALSHA", SHA, 1, "n"), ("FCALL", "incr", 1, "n"),
    ("EVAL", "redis.call('INCR', 'n'); error('late')", 0), ("EVAL", EVERY_TYPE, 0), ("LPOP", "list"),
    ("RPUSH", "list", 3, 1, 2), ("SORT", "list", "BY", "weight:*", "STORE", "sorted"), ("LPUSH", "n", "wrong type"),
    ("SADD", "set", *range(50)), ("SPOP", "set", 5), ("ZINCRBY", "zset", 1.5, "a"), ("XADD", "stream", "*", "f", "v"),
    ("XGROUP", "CREATE", "stream", "g", 0), ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "stream", ">"),
    ("SET", "wide", "x" * 60_000), ("GETDEL", "wide"), ("COPY", "n", "n", "DB", 1),
]


def once(receipt, *command):
    return "ONCE", receipt, 600, *command


def connect(server, protocol=2, user=None):
    client = server.client()
    ok(client.command("HELLO", protocol, *(("AUTH", user, "pw") if user else ())))
    return client


def write_all(server, protocol):
    """Sends each of WRITES with a receipt of its own, and returns the replies."""
    with connect(server, protocol) as client:
        return client.pipeline([once(f"receipt:{i}", *write) for i, write in enumerate(WRITES)])


def load_scripts(server):
    ok(server.command("SCRIPT", "LOAD", INCREMENT))
    ok(server.command("FUNCTION", "LOAD", LIBRARY))


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_retry_gets_the_first_reply_after_a_replay_and_a_checkpoint(node, protocol):
    load_scripts(node)
    replies = write_all(node, protocol)
    assert replies[:4] == [1, 2, 3, 4]
    assert [i for i, reply in enumerate(replies) if isinstance(reply, RespError)] == [4, 9]
    ok(node.command("SCRIPT", "FLUSH"))
    digest = node.command("DEBUG", "DIGEST")
    for _ in range(2):
        assert write_all(node, protocol) == replies
        node.kill()
        node.start()
        assert node.command("DEBUG", "DIGEST") == digest
        ok(node.command("RAFT.CHECKPOINT"))
    assert write_all(node, protocol) == replies
    assert node.command("GET", "n") == b"5"


@pytest.mark.parametrize("protocol", slow_except(2, [2, 3]))
def test_every_node_has_the_same_receipts(cluster, protocol):
    origin, absent = cluster.followers()
    absent.kill()
    load_scripts(origin)
    replies = write_all(origin, protocol)
    origin.kill()
    origin.start()
    wait_equal(cluster.alive())
    cluster.compact_logs()
    absent.start()
    wait_equal(cluster.servers)
    assert all(write_all(server, protocol) == replies for server in cluster.servers)
    assert absent.command("GET", "n") == b"5"
    wait_equal(cluster.servers)


def test_a_write_that_changed_nothing_changes_nothing_on_retry(client):
    calls = [once("r1", "SET", "lock", "mine", "NX"), once("r2", "EVAL", "return redis.call('GET', 'lock')", 0)]
    client.command("SET", "lock", "theirs")
    assert client.pipeline([*calls, ("DEL", "lock"), *calls, ("EXISTS", "lock")]) == [
        None, b"theirs", 1, None, b"theirs", 0]


def test_a_receipt_expires(client):
    assert client.command("ONCE", "r", 1, "INCR", "n") == 1
    wait_until("the write runs again", lambda: client.command("ONCE", "r", 1, "INCR", "n") == 2, pause=0.1)


def test_a_missing_script_leaves_no_receipt(node, client):
    calls = [once("r1", "EVALSHA", SHA, 1, "n"), once("r2", "FCALL", "incr", 1, "n")]
    assert [error_of(reply)[:12] for reply in client.pipeline(calls)] == ["NOSCRIPT No ", "ERR Function"]
    load_scripts(node)
    assert client.pipeline(calls) == [1, 2]
    forged = once("r3", "EVAL",
                  "redis.call('INCR', 'n'); return {err='NOSCRIPT No matching script. Please use EVAL.'}", 0)
    assert client.pipeline([forged, forged, ("GET", "n")])[2] == b"3"


def test_a_large_reply_is_sent_but_not_kept(client):
    client.command("RPUSH", "list", b"x" * 70_000, "next")
    assert client.command(*once("r", "LPOP", "list")) == b"x" * 70_000
    assert error_of(client.command(*once("r", "LPOP", "list"))).startswith("NOREPLY")
    assert client.command("LLEN", "list") == 1


def test_only_the_node_of_the_client_builds_a_large_reply(cluster):
    client = cluster.leader().client()
    client.command("HSET", "h", "f", b"x" * 1_000_000)
    calls = [("HGETEX", "h", "FIELDS", 120, *["f"] * 120),
             ("EVAL", "local t, s = {}, {ok = string.rep('x', 1e6)} for i = 1, 50 do t[i] = s end return t", 1, "h")]
    peaks = [follower.peak_bytes() for follower in cluster.followers()]
    assert [len(client.command(*once(f"r{i}", *call))) for i, call in enumerate(calls)] == [120, 50]
    # All nodes agree on which replies are kept.
    for size in range((64 << 10) - 12, (64 << 10) - 8):
        client.pipeline([("SET", "k", "x" * size), once(f"edge{size}", "GETDEL", "k")])
    wait_equal(cluster.servers)
    if has_jemalloc(client):  # A sanitizer retains freed memory, so its peak is the sum of all allocations.
        for follower, peak in zip(cluster.followers(), peaks):
            assert follower.peak_bytes() < peak + (40 << 20)


def test_repeated_values_in_a_reply_count_as_growth(client):
    value = b"x" * 1_000_000
    client.pipeline([("XADD", "s", 1, "f", value), ("XGROUP", "CREATE", "s", "g", 0),
                     ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">"),
                     ("CONFIG", "SET", "storage.apply-growth-limit", "8mb")])
    for count in 4, 20:
        for i, call in enumerate([("XCLAIM", "s", "g", "c", 0, *[1] * count),
                                  ("XREADGROUP", "GROUP", "g", "c", "STREAMS", *["s"] * count, *[0] * count)]):
            reply = client.command(*once(f"r{count}:{i}", *call))
            assert len(reply) == 4 if count == 4 else "apply-growth-limit" in error_of(reply)
    assert len(client.command("XCLAIM", "s", "g", "c", 0, *[1] * 20, "JUSTID")) == 20


def test_a_receipt_answers_only_its_own_request(node, client):
    call = once("r", "INCRBY", "n", 5)
    assert client.command(*call) == 5
    assert "another command" in error_of(client.command(*once("r", "INCRBY", "n", 6)))
    assert "protocol version" in error_of(connect(node, 3).command(*call))
    head = client.command("GET", "r").removesuffix(b":5\r\n")
    for forged in (b":5", b":5\r\n:6\r\n", b":x\r\n", b"*2\r\n:1\r\n", b"$5\r\nab\r\n", b"$-2\r\n", b"+a\nb\r\n",
                   b"\r\n", b"_\r\n", b">1\r\n:1\r\n", b"*9223372036854775807\r\n", b"$1\r\nabc"):
        assert "no valid receipt" in error_of(client.pipeline([("SET", "r", head + forged), call])[1]), forged
    for overwrite in (("SET", "r", 7), ("SADD", "r", "a")):
        assert "no valid receipt" in error_of(client.pipeline([("DEL", "r"), overwrite, call])[2])
    assert client.command("GET", "n") == b"5"


def test_commands_that_cannot_run_exactly_once_are_refused(client):
    for text, *call in [
        ("1 to 86400 seconds", "ONCE", "r", 0, "INCR", "n"), ("1 to 86400 seconds", "ONCE", "r", 86401, "INCR", "n"),
        ("for 'once'", *once("r")), ("for 'incr'", *once("r", "INCR")), ("unknown command", *once("r", "nosuch")),
        ("unknown command", *once("r", "_evict", "n", 1)), ("unknown command", "_once", "r", 1, 2, "", ""),
        ("may block", *once("r", "BLPOP", "list", 0)),
        ("may block", *once("r", "XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")),
        ("neither a write", *once("r", "GET", "n")), ("neither a write", *once("r", "EVAL_RO", "return 1", 0)),
        ("neither a write", *once("r", "PUBLISH", "a", "b")), ("neither a write", *once("r", "FLUSHALL")),
        ("neither a write", *once("r", "MULTI")), ("neither a write", *once("r", "SORT", "list")),
        ("another server", *once("r", "MIGRATE", "127.0.0.1", 1, "n", 0, 1)),
        ("nested", *once("r") * 10_000, "INCR", "n"), ("bytes or more", *once("r", "SET", "n", b"x" * (2 << 20))),
        ("must not be a key", *once("r", "MSET", "n", 1, "r", 1)),
        ("not allowed from script", "EVAL", "return redis.call('ONCE', 'r', 1, 'INCR', 'n')", 0),
    ]:
        assert text in error_of(client.command(*call)), call[:5]
    assert "inside a transaction" in error_of(client.pipeline([("MULTI",), once("r", "INCR", "n"), ("EXEC",)])[1])
    assert client.command("DBSIZE") == 0


def test_the_user_needs_the_receipt_and_the_inner_command(node, client):
    ok(client.command("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "%R~seen:*", "+@all", "-del"))
    app = connect(node, user="app")
    for call in (once("r", "INCR", "app:n"), once("seen:r", "INCR", "app:n"), once("app:r", "INCR", "seen:n"),
                 once("app:r", "DEL", "app:n"), once("app:r", "EVAL", INCREMENT, 1, "n")):
        assert error_of(app.command(*call)).startswith("NOPERM"), call
        assert b"no permissions" in client.command("ACL", "DRYRUN", "app", *call)
    assert "denied" in error_of(app.command(*once("app:r", "SORT", "app:l", "BY", "*", "STORE", "app:s")))
    refusal = error_of(app.command(*once("app:r1", "EVAL", "redis.call('INCR', 'n')", 0)))
    assert "No permissions to access a key" in refusal
    assert as_dict(client.command("ACL", "LOG", 1)[0])["context"] == "lua"
    assert app.command(*once("app:r2", "COPY", "seen:n", "app:n")) == 0
    ok(client.command("ACL", "SETUSER", "app", "-once"))
    assert "'once'" in error_of(app.command(*once("app:r", "INCR", "app:n")))


def test_cluster_mode_checks_the_receipt_and_the_inner_command(start_node):
    client = start_node({"cluster-enabled": "yes"}).client()
    assert client.command("COMMAND", "GETKEYS", *once("r", "MSET", "a", 1, "b", 2)) == [b"r", b"a", b"b"]
    assert error_of(client.command(*once("r", "INCR", "n"))).startswith("CROSSSLOT")
    assert "out of range" in error_of(client.command(*once("{n}r", "MOVE", "n", 1)))
    assert "no-cluster" in error_of(client.command(*once("{n}r", "EVAL", "#!lua flags=no-cluster\nreturn 1", 0)))
    assert client.command(*once("{n}r", "INCR", "n")) == 1


def test_a_node_that_takes_no_writes_takes_no_once(node, client):
    call = once("r", "EVAL", INCREMENT, 1, "n")
    ok(client.command("CONFIG", "SET", "min-replicas-to-write", 1))
    wait_until("the node refuses writes", lambda: isinstance(client.command("SET", "probe", 1), RespError))
    assert error_of(client.command(*call)).startswith("NOREPLICAS")
    ok(client.command("CONFIG", "SET", "min-replicas-to-write", 0))
    wait_until("the node takes writes", lambda: client.command("SET", "probe", 1) == "OK")

    ok(client.command("CLIENT", "PAUSE", 60_000, "WRITE"))
    writer = node.client()
    writer.send(encode(*call))
    wait_until("the writer waits", lambda: int(info(client)["blocked_clients"]) == 1)
    assert client.command("EXISTS", "n", "r") == 0
    ok(client.command("CLIENT", "UNPAUSE"))
    assert writer.read() == 1


def test_a_full_server_answers_retries_and_refuses_new_calls(cluster):
    client = cluster.followers()[0].client()
    old = [once("r1", "INCR", "n"), once("r2", "EVAL", f"#!lua\n{INCREMENT}", 1, "n")]
    new = [once("r3", "INCR", "n"), once("r4", "EVAL", INCREMENT, 1, "n")]
    assert client.pipeline(old) == [1, 2]
    ok(client.command("CONFIG", "SET", "maxmemory", 1))
    assert client.pipeline(old) == [1, 2]
    assert all(error_of(reply).startswith("OOM") for reply in client.pipeline(new))
    ok(client.command("CONFIG", "SET", "maxmemory", "10mb"))
    assert error_of(client.command(*once("r5", "SETRANGE", "huge", 100 << 20, "x"))).startswith("OOM")
    assert client.pipeline(new) == [3, 4]
    wait_equal(cluster.servers)


@pytest.mark.parametrize("policy", slow_except("allkeys-lru", ["allkeys-lru", "allkeys-random", "volatile-ttl"]))
def test_a_cache_evicts_no_receipt(start_node, policy):
    client = start_node({"maxmemory": "3mb", "maxmemory-policy": policy}).client()
    calls = [once(f"r{i}", "INCR", "n") for i in range(100)]
    calls += [once(f"long{i}", "EVAL", "return string.rep(redis.call('INCR', 'n'), 1000)", 0) for i in range(20)]
    replies = client.pipeline(calls)
    assert client.command("PERSIST", "r0") == 1
    assert set(client.pipeline([("SETEX", f"page:{i}", 3600, "x" * 10_000) for i in range(800)])) == {"OK"}
    assert int(info(client)["evicted_keys"]) > 0
    assert client.pipeline(calls) == replies

    # Receipts alone fill the cache in the end, and it refuses writes.
    filling = client.pipeline([once(f"big{i}", "EVAL", "return string.rep('x', 60000)", 0) for i in range(40)])
    while not isinstance(filling[-1], RespError):
        filling.append(client.command(*once(f"big{len(filling)}", "EVAL", "return string.rep('x', 60000)", 0)))
        assert len(filling) < 100
    assert filling[-1].startswith("OOM")
    assert client.pipeline(calls) == replies


def test_the_inner_command_raises_events_and_wakes_clients(node, client):
    ok(client.command("CONFIG", "SET", "notify-keyspace-events", "Kl"))
    listener, tracker, waiter = node.client(), connect(node, 3), node.client()
    listener.command("SUBSCRIBE", "__keyspace@0__:list")
    tracker.pipeline([("CLIENT", "TRACKING", "ON"), ("LLEN", "list")])
    waiter.send(encode("BLPOP", "list", 0))
    wait_until("the client blocks", lambda: int(info(client)["blocked_clients"]) == 1)
    push = once("r", "RPUSH", "list", "job")
    assert client.pipeline([push, push]) == [1, 1]
    assert client.pipeline([("LLEN", "list"), ("LPUSH", "list", "last")]) == [0, 1]
    assert waiter.read() == [b"list", b"job"]
    assert tracker.read() == [b"invalidate", [b"list"]]
    assert [listener.read()[2] for _ in range(3)] == [b"rpush", b"lpop", b"lpush"]


def test_a_redis_replica_gets_ordinary_commands(node, reference):
    follow(reference, node)
    load_scripts(node)
    assert write_all(node, 2) == write_all(node, 2)
    ok(node.command("SET", "last", 1))
    wait_until("the replica has the last write", lambda: reference.command("EXISTS", "last"))
    assert not differences(redis_diff.Client(node.port, 2), redis_diff.Client(reference.port, 2))
