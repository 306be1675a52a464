"""A command is admitted and reported by the same rules, whichever way it reaches its handler.

The tests that take the fixture `server` also run against Redis, which proves their expectations.
"""
import concurrent.futures
import hashlib

import pytest

from testing import valkey_changes
from testing.contexts import in_every_context, in_multi, in_script
from testing.ports import free_port
from testing.resp import as_dict, encode, error_of, info, ok, unanswered
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

VALUE = "x" * 1000


@pytest.fixture(params=["node", "reference"])
def server(request):
    return request.getfixturevalue(request.param)


def block(server, client, *command):
    before = info(server, "clients")["blocked_clients"]
    client.send(encode(*command))
    wait_until("the client is blocked", lambda: info(server, "clients")["blocked_clients"] != before)
    return client


@in_every_context
def test_a_full_cache_takes_the_writes_of_many_clients(start_node, run):
    node = start_node({"maxmemory": "1mb", "maxmemory-policy": "allkeys-lru", "raft.fsync": "no"})
    clients = [node.client() for _ in range(20)]
    for number, client in enumerate(clients):
        requests = [request for i in range(100) for request in run.requests("SET", f"{number}:{i}", VALUE)]
        client.send(b"".join(encode(*request) for request in requests))
    for client in clients:
        for _ in requests:
            assert client.read() in ("OK", "QUEUED", ["OK"])
    assert int(info(node, "stats")["evicted_keys"]) > 0


@in_every_context
def test_a_full_server_refuses_writes(server, run):
    ok(server.command("CONFIG", "SET", "maxmemory", 1))
    assert "OOM " in str(server.client().pipeline(run.requests("SET", "key", 1)))
    assert server.command("DBSIZE") == 0


def test_a_cache_evicts_nothing_for_an_upper_bound(start_node):
    client = start_node({"maxmemory": "20mb", "maxmemory-policy": "allkeys-lru"}).client()
    client.pipeline([("SETRANGE", f"page{i}", 1_000_000, "x") for i in range(12)])
    # Each COPY might add a megabyte, but all except the first find their target taken.
    assert client.pipeline(in_multi(*[("COPY", "page0", "copy")] * 12))[-1] == [1] + [0] * 11
    assert client.command("DBSIZE") == 13


@pytest.mark.parametrize("wrap", [lambda call: [call], in_multi], ids=["alone", "multi"])
def test_a_script_that_has_written_is_not_refused_halfway(server, wrap):
    reserve = "return redis.call('ZADD', KEYS[2], 1, redis.call('LPOP', KEYS[1]))"
    client = server.client()
    client.command("RPUSH", "jobs", "job")
    *before, last = wrap(("EVAL", reserve, 2, "jobs", "reserved"))
    client.pipeline(before)
    ok(server.command("CONFIG", "SET", "maxmemory", 1))
    client.command(*last)
    assert client.command("ZRANGE", "reserved", 0, -1) == [b"job"]


def test_a_transaction_is_not_refused_halfway(client):
    """Valkey runs the LPOP and then refuses the script."""
    client.command("RPUSH", "jobs", "job")
    ok(client.command("CONFIG", "SET", "maxmemory", 1))
    *_, reply = client.pipeline(in_multi(("LPOP", "jobs"), in_script("SADD", "reserved", "job")))
    assert error_of(reply).startswith("EXECABORT") and client.command("LLEN", "jobs") == 1


@pytest.mark.parametrize("prepare", [
    [("RENAME", "large", "source")],
    [("COPY", "large", "source"), ("SET", "source", "small", "NX")],
    [("SETRANGE", "source", 1_000_000, "x")],
    [("SWAPDB", 0, 1)],
], ids=lambda commands: commands[0][0])
def test_copies_of_a_value_from_the_same_transaction_must_fit(start_node, prepare):
    node = start_node({"maxmemory": "10mb"})
    node.command("SETRANGE", "large", 1_000_000, "x")
    node.command("SETRANGE", "source", 1_000_000, "x", db=1)
    copies = [("COPY", "source", f"copy{i}") for i in range(20)]
    assert "OOM " in error_of(node.client().pipeline(in_multi(*prepare, *copies))[-1])


def test_a_chain_of_small_copies_fits(start_node):
    client = start_node({"maxmemory": "10mb"}).client()
    client.pipeline([("SADD", "a", 1), ("SADD", "b", 1)])
    chain = [("SUNIONSTORE", "a", "a", "b"), ("SINTERSTORE", "b", "a", "b")] * 20
    assert client.pipeline(in_multi(*chain))[-1] == [1] * 40


def test_a_full_cache_without_a_leader_answers(start_cluster):
    cluster = start_cluster({"maxmemory": "2mb", "maxmemory-policy": "allkeys-lru", "raft.leader-wait-ms": 100})
    survivor, *others = cluster.servers
    wait_until("the value is stored", lambda: survivor.command("SET", "old", VALUE * 1200) == "OK")
    wait_until("the limit is known", lambda: info(survivor, "memory")["maxmemory"] != "0")
    for node in others:
        node.kill()
    wait_until("it knows no leader", lambda: not survivor.status()["leader_address"])
    assert error_of(survivor.command("SET", "new", VALUE * 1200)).startswith("LOADING")


def test_evalsha_finds_the_script_of_the_previous_transaction(server):
    by_text = in_script("INCR", "count")
    by_sha = ("EVALSHA", hashlib.sha1(by_text[1].encode()).hexdigest(), *by_text[2:])
    assert server.client().pipeline(in_multi(by_text) + in_multi(by_sha))[-1] == [2]


@in_every_context
def test_monitor_and_slowlog_show_what_the_client_sent(node, reference, run):
    def observe(server):
        monitor, client = server.client(), server.client()
        ok(client.command("CONFIG", "SET", "slowlog-log-slower-than", 0))
        ok(monitor.command("MONITOR"))
        run(client, "SET", "key", 1)
        client.command("PING")
        shown = list(iter(lambda: monitor.read().partition("] ")[2], '"PING"'))
        slow = [entry[3] for entry in client.command("SLOWLOG", "GET")]
        return shown, [args for args in slow if args[0] in (b"MULTI", b"EVAL", b"EXEC")]
    assert observe(node) == observe(reference)


def monitored(monitor, count):
    return [monitor.read().split('"')[1] for _ in range(count)]


def test_monitor_keeps_the_order_of_a_pipeline(server):
    ok((monitor := server.client()).command("MONITOR"))
    server.client().pipeline([("SET", "key", 1), ("PING",), ("MULTI",), ("EXEC", "now"), ("DEL", "key")])
    assert monitored(monitor, 5) == ["SET", "PING", "MULTI", "EXEC", "DEL"]


def test_monitor_shows_a_blocking_command_when_it_arrives(server):
    ok((monitor := server.client()).command("MONITOR"))
    (worker := server.client()).send(encode("BLPOP", "jobs", 0))
    assert monitored(monitor, 1) == ["BLPOP"]
    server.command("RPUSH", "jobs", "job")
    assert worker.read() == [b"jobs", b"job"] and worker.command("PING") == "PONG"
    assert monitored(monitor, 2) == ["RPUSH", "PING"]


@pytest.mark.parametrize("command", ["GET", "INCR"])
def test_slowlog_shows_the_commands_of_a_script(server, command):
    ok(server.command("CONFIG", "SET", "slowlog-log-slower-than", 0))
    server.command(*in_script(command, "key"))
    assert [entry[3][0] for entry in server.command("SLOWLOG", "GET", 2)] == [b"EVAL", command.encode()]


def test_a_script_that_has_written_may_ping(server):
    assert server.command("EVAL", "redis.call('INCR', 'key') return redis.call('PING')", 0) == "PONG"


@pytest.mark.parametrize("length", [2, 2000])
@pytest.mark.parametrize("command", [("LREM", "list", 0, "absent"), ("LTRIM", "list", 0, -1)])
def test_a_list_that_keeps_its_elements_is_watched_alike_at_any_size(node, client, length, command):
    """Valkey 9.1 runs the transaction in both cases. Valkey 8.1 aborts it after LTRIM."""
    client.pipeline([("RPUSH", "list", *range(length)), ("WATCH", "list")])
    ok(node.command(*command))
    assert client.pipeline(in_multi())[-1] == []


@in_every_context
def test_a_read_is_tracked(server, run):
    reader = server.client()
    run(reader, "SET", "key", 1)  # The same script has written before.
    reader.command("HELLO", 3)
    ok(reader.command("CLIENT", "TRACKING", "ON"))
    run(reader, "GET", "key")
    assert info(server, "stats")["tracking_total_keys"] == "1"


@in_every_context
def test_a_denied_command_is_in_the_acl_log(server, run):
    ok(server.command("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all", "-incr"))
    server.client().pipeline([("AUTH", "app", "any"), *run.requests("INCR", "key")])
    [entry] = map(as_dict, server.command("ACL", "LOG"))
    assert (entry["object"], entry["count"]) == ("incr", 1)


def test_a_rejected_exec_discards_its_transaction(server):
    *_, rejected, value = server.client().pipeline([("MULTI",), ("SET", "key", 1), ("EXEC", "now"), ("GET", "key")])
    assert rejected == "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"
    assert value is None


def test_a_woken_client_needs_its_permission_again(node, client):
    ok(node.command("ACL", "SETUSER", "app", "on", "nopass", "~*", "+@all"))
    ok(client.command("AUTH", "app", "any"))
    block(node, client, "BLPOP", "jobs", 0)
    ok(node.command("ACL", "SETUSER", "app", "resetkeys"))
    node.command("RPUSH", "jobs", "job")
    assert error_of(client.read()).startswith("NOPERM")
    assert node.command("LLEN", "jobs") == 1


def test_a_woken_client_obeys_the_state_of_its_node(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    worker = block(follower, follower.client(), "BLPOP", "jobs", 0)
    impatient = follower.client()
    impatient_id = impatient.command("CLIENT", "ID")
    block(follower, impatient, "BLPOP", "other", 0)
    pushes = in_multi(("CLIENT", "PAUSE", 600_000, "WRITE"), ("RPUSH", "jobs", "first"), ("RPUSH", "other", "job"))
    assert follower.client().pipeline(pushes)[-1] == ["OK", 1, 1]
    for _ in range(20):  # A pop would commit within these round trips to the leader.
        assert follower.command("LLEN", "jobs") == 1
    assert unanswered(worker)
    assert follower.command("CLIENT", "UNBLOCK", impatient_id) == 1 and impatient.read() is None
    ok(follower.command("CLIENT", "UNPAUSE"))
    assert worker.read() == [b"jobs", b"first"]

    block(follower, worker, "BLPOP", "jobs", 0)
    ok(follower.command("CONFIG", "SET", "network.read-only", "yes"))
    leader.command("RPUSH", "jobs", "second")
    assert error_of(worker.read()).startswith("READONLY")
    assert leader.command("LLEN", "jobs") == 1


@pytest.mark.parametrize("wrap", [lambda call: [call], in_multi], ids=["plain", "multi"])
def test_a_node_that_refuses_writes_runs_a_script_up_to_its_write(server, wrap):
    script = "if ARGV[1] then redis.call('PUBLISH', 'c', 'm') return redis.pcall('SET', 'k', 1) end return 'read'"
    client = server.client()
    assert client.command("EVAL", script, 0, "write") == "OK"
    ok(client.command("CONFIG", "SET", "min-replicas-to-write", 1))
    wait_until("writes are refused", lambda: "NOREPLICAS" in client.command("SET", "k", 1))
    assert client.pipeline(wrap(("EVAL", script, 0)))[-1] in (b"read", [b"read"])
    refused = "NOREPLICAS Not enough good replicas to write."
    assert client.pipeline(wrap(("EVAL", script, 0, "write")))[-1] in (refused, [refused])
    assert len(client.command("SCRIPT", "LOAD", script)) == 40


def test_the_rules_of_cluster_mode_hold_in_scripts_and_transactions(start_node, start_reference):
    node = start_node({"cluster-enabled": "yes"}).client()
    reference = start_reference({"cluster-enabled": "yes", "cluster-port": free_port()}).client()
    ok(reference.command("CLUSTER", "ADDSLOTSRANGE", 0, 16383))
    wait_until("the reference serves", lambda: b"cluster_state:ok" in reference.command("CLUSTER", "INFO"))
    call = "local reply = redis.pcall(unpack(ARGV)) return type(reply) == 'table' and reply.err or reply"
    heads = ("", "#!lua\n", "#!lua flags=allow-cross-slot-keys\n", "redis.call('SET', KEYS[1], 1) ")
    for command in [("SELECT", 1), ("MOVE", "a", 1), ("SWAPDB", 0, 1), ("COPY", "a", "{a}2", "DB", 1), ("INCR", "b"),
                    ("SORT", "a", "BY", "w*"), ("SORT_RO", "a", "GET", "#"), ("MGET", "a", "b")]:
        for requests in ([command], in_multi(command, ("INCR", "a")),
                         *([("EVAL", head + call, 1, "a", *command)] for head in heads)):
            requests = [*requests, ("GET", "a")]
            expected = valkey_changes.with_cluster_databases(repr(reference.pipeline(requests)))
            # Kiwi words this error of scripts as Redis 7.0 does.
            expected = expected.replace(
                "\"ERR Command 'mget' in script attempted to access keys that don't hash to the same slot\"",
                "'ERR Script attempted to access a non local key in a cluster node'")
            assert repr(node.pipeline(requests)) == expected, requests


def test_a_follower_in_cluster_mode_runs_scripts_that_only_read(start_cluster):
    cluster = start_cluster({"cluster-enabled": "yes"})
    ok(cluster.leader().command("SET", "key", 1))
    client = cluster.followers()[0].client()
    assert client.command("EVAL", "return 1", 0) == 1
    assert error_of(client.command(*in_script("GET", "key"))).startswith("MOVED")
    ok(client.command("READONLY"))
    assert client.command(*in_script("GET", "key")) == b"1"
    assert error_of(client.command(*in_script("INCR", "key"))).startswith("READONLY")
    assert cluster.leader().command("GET", "key") == b"1"


def test_a_later_reset_lends_no_permissions_to_a_transaction(server):
    server.command("SET", "secret", "hidden")
    client = server.client()
    ok(client.command("ACL", "SETUSER", "guest", "on", ">word", "~own", "+@all"))
    ok(client.command("AUTH", "guest", "word"))
    read = ("EVAL_RO", "return redis.call('GET', 'secret')", 0)
    *_, replies, _ = client.pipeline([*in_multi(("SET", "own", 1), read), ("RESET",)])
    assert "No permissions to access a key" in error_of(replies[1])


def test_a_subscriber_misses_its_own_earlier_message(server):
    client = server.client()
    assert client.pipeline([("SET", "key", 1), ("PUBLISH", "news", "old"), ("SUBSCRIBE", "news")])[1] == 0


@in_every_context
def test_a_pause_holds_the_rest_of_a_pipeline(server, run):
    client = server.client()
    requests = [("CLIENT", "PAUSE", 600_000, "WRITE"), *run.requests("SET", "key", 1)]
    client.send(b"".join(encode(*request) for request in requests))
    wait_until("the write is held", lambda: info(server, "clients")["blocked_clients"] == "1")
    assert server.command("GET", "key") is None
    ok(server.command("CLIENT", "UNPAUSE"))
    for _ in requests:
        ok(client.read())
    assert server.command("GET", "key") == b"1"


def test_a_pause_does_not_hold_the_exec_of_an_aborted_transaction(server):
    client = server.client()
    assert client.pipeline([("MULTI",), ("SET", "key", 1), ("NOSUCH",)])[1] == "QUEUED"
    ok(server.command("CLIENT", "PAUSE", 600_000, "WRITE"))
    assert client.command("EXEC").startswith("EXECABORT")
    ok(server.command("CLIENT", "UNPAUSE"))


def test_a_pause_answers_the_reads_before_a_write(server):
    ok(server.command("CLIENT", "PAUSE", 600_000, "WRITE"))
    client = server.client()
    client.send(encode("GET", "key") + encode("SET", "key", 1))
    assert client.read() is None
    ok(server.command("CLIENT", "UNPAUSE"))
    assert client.read() == "OK"


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru"])
def test_a_transaction_counts_the_growth_of_a_key_once(start_node, policy):
    client = start_node({"maxmemory": "10mb", "maxmemory-policy": policy}).client()
    for old_bit in (0, 1):
        bits = [("SETBIT", "filter", 48_000_000 + i, 1) for i in range(14)]
        assert client.pipeline(in_multi(*bits))[-1] == [old_bit] * 14
    ok(client.pipeline(in_multi(*[("PFADD", "visitors", i) for i in range(1000)]))[-1])


def test_a_cache_refuses_nothing_for_an_upper_bound(start_node):
    client = start_node({"maxmemory": "2mb", "maxmemory-policy": "allkeys-lru"}).client()
    client.command("ZADD", "all", *[word for i in range(10_000) for word in (i, f"{i:040}")])
    client.command("ZADD", "one", 1, f"{1:040}")
    assert client.command("ZINTERSTORE", "both", 2, "all", "one") == 1
    assert client.pipeline(in_multi(*[("ZRANGESTORE", f"top{i}", "all", 0, 4) for i in range(10)]))[-1] == [5] * 10
    ok(client.pipeline(in_multi(*[("PFADD", f"visitors{i}", 1) for i in range(300)]))[-1])
    assert "OOM " in error_of(client.command("SETRANGE", "huge", 3_000_000, "x"))
    assert client.command("ZCARD", "all") == 10_000


def test_a_cache_takes_more_uploads_than_fit_at_once(start_node):
    node = start_node({"maxmemory": "8mb", "maxmemory-policy": "allkeys-lru"})

    def write(number):
        with node.client() as client:
            return [client.command("SET", f"{number}:{i}", b"x" * 3_000_000) for i in range(3)]

    with concurrent.futures.ThreadPoolExecutor(6) as pool:
        assert list(pool.map(write, range(6))) == [["OK"] * 3] * 6


def test_a_cache_evicts_nothing_for_the_overhead_of_arguments(start_node):
    client = start_node({"maxmemory": "4mb", "maxmemory-policy": "allkeys-lru"}).client()
    client.pipeline([("SET", i, VALUE) for i in range(2000)])
    assert client.command("RPUSH", "numbers", *range(30_000)) == 30_000
    assert client.command("RPUSH", "numbers", *range(50_000)) == 80_000
    assert client.command("DBSIZE") == 2001


@pytest.mark.parametrize("fill", [("SWAPDB", 0, 1), ("EVAL", "return redis.call('RPUSH', 'jobs', 'job')", 0)],
                         ids=lambda command: command[0])
def test_a_write_that_names_no_key_serves_a_blocked_client_first(server, fill):
    server.command("RPUSH", "jobs", "job", db=1)
    worker = block(server, server.client(), "BLPOP", "jobs", 0)
    client = server.client()
    client.command(*fill)
    assert client.command("LPOP", "jobs") is None
    assert worker.read() == [b"jobs", b"job"]


@pytest.mark.parametrize("wrap", [lambda call: [call], in_multi], ids=["alone", "multi"])
def test_the_limit_holds_for_a_pipeline_of_scripts(start_node, wrap):
    client = start_node({"maxmemory": "5mb"}).client()
    grow = "return redis.call('SETRANGE', KEYS[1], 1000000, 'x')"
    client.pipeline([request for i in range(30) for request in wrap(("EVAL", grow, 1, i))])
    assert 4 <= client.command("DBSIZE") <= 6
