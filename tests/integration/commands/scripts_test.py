"""Scripts and functions are equal on all nodes, also after restarts and snapshots, and cause no failover."""
import hashlib
import threading

import pytest

from testing.cluster import STEADY, wait_equal
from testing.contexts import in_multi, in_script
from testing.resp import RespError, encode, error_of, ok
from testing.server import FAULTS
from testing.upgrades import BASE_LEVEL, HOLD, LEVEL, RELEASED_LEVEL
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n"
# Results that could differ between nodes: time, random numbers, the order of tables, and their names as text.
ODD = """
local t = {}
for i = 1, 50 do t[{}] = i t['f' .. i] = i end
local order = ''
for k, v in pairs(t) do order = order .. v .. ',' end
redis.call('SET', KEYS[1], order .. tostring({}) .. tostring(math.random()) .. redis.call('TIME')[1])
redis.call('SADD', KEYS[2], unpack({1, 2, 3, 4, 5, 6, 7, 8, 9}))
redis.call('SPOP', KEYS[2], 4)
return redis.call('XADD', KEYS[3], '*', 'a', cjson.encode({1, {a = 2}}))
"""
LIBRARY = """#!lua name=bank
redis.register_function('transfer', function(keys, args)
  redis.call('DECRBY', keys[1], args[1])
  return redis.call('INCRBY', keys[2], args[1])
end)
redis.register_function{function_name='total', flags={'no-writes'}, callback=function(keys)
  local sum = 0
  for _, key in ipairs(keys) do sum = sum + (tonumber(redis.call('GET', key)) or 0) end
  return sum
end}
"""


def test_scripts_and_functions_survive_restarts(node):
    sha = node.command("SCRIPT", "LOAD", LIMITER)
    assert node.command("FUNCTION", "LOAD", LIBRARY) == b"bank"
    assert node.command("EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, "a", 10) == "OK"
    for how in ("log", "checkpoint"):
        if how == "checkpoint":
            assert node.command("SAVE") == "OK"
        node.kill()
        node.start()
        assert node.command("EVALSHA", sha, 1, "n", 100000) == (1 if how == "log" else 2)
        assert node.command("FCALL", "transfer", 2, "a", "b", 1) == (1 if how == "log" else 2)
        assert node.command("FCALL_RO", "total", 2, "a", "b") == 10
    assert node.command("SCRIPT", "FLUSH") == "OK"
    assert error_of(node.command("EVALSHA", sha, 1, "n", 1)).startswith("NOSCRIPT")
    assert node.command("EVAL", LIMITER, 1, "n", 1) == 3


def test_script_flush_keeps_its_place_in_a_pipeline(client):
    sha = client.command("SCRIPT", "LOAD", LIMITER)
    client.command("EVALSHA", sha, 1, "n", 100000)
    replies = client.pipeline([("EVAL", LIMITER, 1, "n", 1), ("SCRIPT", "FLUSH"), ("EVAL", LIMITER, 1, "n", 1),
                               ("EVALSHA", sha, 1, "n", 1), ("SCRIPT", "FLUSH"), ("EVALSHA", sha, 1, "n", 1),
                               ("SCRIPT", "LOAD", LIMITER), ("EVALSHA", sha, 1, "n", 1)])
    assert replies[:5] == [2, "OK", 3, 4, "OK"], replies
    assert error_of(replies[5]).startswith("NOSCRIPT")
    assert replies[7] == 5


def test_reads_stay_out_of_the_log(client):
    client.command("CONFIG", "SET", "raft.checksum-interval-ms", 0)  # A check would be an entry, too.
    client.command("SET", "a", "b")
    before = client.command("INFO", "raft")
    for _ in range(20):
        assert client.command("EVAL", "return redis.call('GET', KEYS[1])", 1, "a") == b"b"
        assert client.command("EVAL_RO", "return redis.call('GET', 'a')", 0) == b"b"
    index = [line for line in before.splitlines() if b"applied" in line or b"last_index" in line]
    after = client.command("INFO", "raft").splitlines()
    assert index and all(line in after for line in index), (index, after)


def test_a_script_that_writes_logs_its_lines_once(node):
    assert node.command("EVAL", "redis.log(redis.LOG_WARNING, 'one line') return redis.call('INCR', 'n')", 0) == 1
    assert node.command("EVAL", "redis.log(redis.LOG_WARNING, 'a read') return 1", 0) == 1
    wait_until("the read has logged its line", lambda: "script: a read" in node.log_tail())
    assert node.log_tail().count("script: one line") == 1, node.log_tail()


def test_transactions_hold_scripts(node, client):
    replies = client.pipeline([("MULTI",), ("SET", "n", 5), ("EVAL", LIMITER, 1, "n", 1), ("GET", "n"), ("EXEC",)])
    assert replies[-1] == ["OK", 6, b"6"], replies
    node.kill()
    node.start()
    assert node.command("GET", "n") == b"6"


def test_evalsha_finds_a_script_from_the_same_transaction(client):
    sha = hashlib.sha1(LIMITER.encode()).hexdigest()
    replies = client.pipeline([("MULTI",), ("EVAL", LIMITER, 1, "n", 100000),
                               *[("EVALSHA", sha, 1, "n", 1)] * 3, ("EXEC",)])
    assert replies[-1] == [1, 2, 3, 4], replies


def test_calls_by_sha_repeat_no_text_in_the_log(client):
    for transaction in (True, False):
        script = f"{LIMITER} -- {transaction} {'x' * (1 << 20)}"
        client.command("DEL", "n")
        assert client.command("EVAL", script, 1, "n", 100000) == 1
        calls = [("EVALSHA", hashlib.sha1(script.encode()).hexdigest(), 1, "n", 1)] * 1500
        replies = client.pipeline([("MULTI",), *calls, ("EXEC",)])[-1] if transaction else client.pipeline(calls)
        assert replies == list(range(2, 1502)), str(replies)[:200]


def test_a_waiting_client_gets_what_a_script_leaves(node, client):
    waiting = node.client()
    waiting.send(encode("BLPOP", "q", 0))
    wait_until("it waits", lambda: b"blocked_clients:1" in client.command("INFO", "clients"))
    client.command("EVAL", "redis.call('RPUSH', 'q', 'a') redis.call('LPOP', 'q') redis.call('RPUSH', 'q', 'b')", 0)
    assert waiting.read() == [b"q", b"b"]


def test_scripts_have_the_same_effect_on_all_nodes(cluster):
    servers = cluster.servers
    assert servers[0].command("FUNCTION", "LOAD", LIBRARY) == b"bank"

    def work(server, number):
        with server.client() as client:
            for i in range(60):
                reply = client.command("EVAL", ODD, 3, f"odd{number}-{i}", f"set{number}", f"stream{number}")
                assert not isinstance(reply, RespError), reply
                client.command("FCALL", "transfer", 2, "a", "b", i)
                client.command("EVAL", LIMITER, 1, f"n{i}", 100000)
                replies = client.pipeline([("MULTI",), ("EVAL", LIMITER, 1, "multi", 100000), ("GET", "multi"),
                                           ("EXEC",)])[-1]
                assert replies[0] == int(replies[1]), replies

    threads = [threading.Thread(target=work, args=(s, n), daemon=True) for n, s in enumerate(servers)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    wait_equal(servers)
    assert {s.command("FCALL_RO", "total", 2, "a", "b") for s in servers} == {0}

    # A follower that catches up from a snapshot also knows the functions.
    behind, other = cluster.followers()
    behind.kill()
    work(other, 7)
    cluster.compact_logs()
    behind.start()
    wait_equal(servers)
    wait_until("the follower logs the snapshot", lambda: "snapshot installed" in behind.log.read_text())
    assert {s.command("FCALL_RO", "total", 2, "a", "b") for s in servers} == {0}
    assert len({s.command("FUNCTION", "DUMP") for s in servers}) == 1


@pytest.mark.slow
def test_an_endless_script_ends(cluster):
    """The script ends on every node, while the leader keeps its term and other clients are served."""
    leader = cluster.leader()
    leader.command("CONFIG", "SET", "busy-reply-threshold", 200)
    term = [line for line in leader.command("INFO", "raft").splitlines() if b"term" in line]
    with leader.client(timeout=120) as client:
        client.send(encode("EVAL", "redis.call('SET', KEYS[1], 1) while true do end", 1, "endless"))
        wait_until("the server is busy", lambda: leader.command("PING").startswith("BUSY"))
        assert error_of(leader.command("SCRIPT", "KILL")).startswith("UNKILLABLE")
        assert "the limit of time or memory" in error_of(client.read())
    wait_equal(cluster.servers)
    assert {s.command("GET", "endless") for s in cluster.servers} == {b"1"}
    assert term == [line for line in leader.command("INFO", "raft").splitlines() if b"term" in line]
    with leader.client(timeout=120) as client:
        client.send(encode("EVAL", "while true do end", 0))
        wait_until("the server is busy", lambda: leader.command("PING").startswith("BUSY"))
        assert leader.command("SCRIPT", "KILL") == "OK"
        assert "killed by user" in error_of(client.read())


def test_seeded_random_numbers_equal_those_of_redis(client, reference):
    script = "math.randomseed(ARGV[1]) return {math.random(100), math.random(-5, 1000000), tostring(math.random())}"
    for seed in (0, 42, -1, 2**31 - 1, 2**40 + 7):
        assert client.command("EVAL", script, 0, seed) == reference.command("EVAL", script, 0, seed)


def test_time_never_repeats_in_scripts_that_write(cluster):
    call = ("EVAL", "local now = redis.call('TIME') redis.call('RPUSH', KEYS[1], now[1], now[2]) return now", 1, "log")
    follower = cluster.followers()[0]
    with follower.client() as client:
        replies = client.pipeline([call] * 100)
        assert client.command("SAVE") == "OK"
        replies += client.pipeline([("MULTI",), *[call] * 100, ("EXEC",)])[-1]
    times = [(int(seconds), int(microseconds)) for seconds, microseconds in replies]
    assert times == sorted(set(times))
    follower.kill()
    follower.start()
    wait_equal(cluster.servers)


def test_script_flush_frees_memory(start_node):
    client = start_node({"maxmemory": "2mb"}).client()
    client.pipeline([("SCRIPT", "LOAD", f"return {i} -- {'x' * 100_000}") for i in range(30)])
    # SCRIPT LOAD reserves no memory, so the limit sees the scripts only at its next measurement.
    wait_until("the scripts fill the memory", lambda: "OOM" in str(client.command("SET", "a", 1)))
    assert client.pipeline([("SCRIPT", "FLUSH"), ("SET", "a", 1)]) == ["OK", "OK"]


def test_eval_stores_its_script_again_after_a_flush_in_the_same_transaction(client):
    sha = client.command("SCRIPT", "LOAD", LIMITER)
    replies = client.pipeline(in_multi(("SCRIPT", "FLUSH"), ("EVAL", LIMITER, 1, "n", 100000),
                                       ("EVALSHA", sha, 1, "n", 1)))
    assert replies[-1] == ["OK", 1, 2]


def test_publish_in_a_script_counts_the_receivers_of_all_nodes(cluster):
    call = ("EVAL", """local counts = {redis.call('PUBLISH', KEYS[1], 'm'), redis.call('PUBLISH', ARGV[1], 'm'),
                                       redis.call('SPUBLISH', KEYS[1], 'm'), redis.call('PUBLISH', 'literal', 'm')}
                       redis.call('RPUSH', 'counts', unpack(counts))
                       return counts""", 1, "news", "unheard")
    proposer = cluster.followers()[0]
    assert proposer.command(*call) == [0, 0, 0, 0]
    subscribers = [server.client() for server in cluster.servers]
    for subscriber, request in zip(subscribers, [("SUBSCRIBE", "news"), ("PSUBSCRIBE", "n*"), ("SSUBSCRIBE", "news")]):
        subscriber.command(*request)
    wait_until("the node knows all subscribers",
               lambda: (proposer.command("PUBLISH", "news", "m"), proposer.command("SPUBLISH", "news", "m")) == (2, 1))
    assert proposer.command(*call) == [2, 0, 1, 0]
    assert proposer.client().pipeline(in_multi(call, ("PUBLISH", "news", "m")))[-1] == [[2, 0, 1, 0], 2]
    proposer.kill()
    proposer.start()
    wait_equal(cluster.servers)


# Builds both the command and the channel, and stores the count, so that nodes that disagree would differ.
BUILT_PUBLISH = """local function call(...) local reply = redis.call(...) return reply end
                   local n = call(ARGV[1] .. 'LISH', 'user:' .. ARGV[2], 'm') call('RPUSH', 'counts', n) return n"""


def test_publish_in_a_script_counts_built_channels_among_many(cluster):
    proposer, other = cluster.followers()

    def expect(counts):
        with proposer.client() as client:
            plain = [("PUBLISH", f"user:{user}", "m") for user in counts]
            wait_until("the node knows all subscribers", lambda: client.pipeline(plain) == list(counts.values()))
            calls = [("EVAL", BUILT_PUBLISH, 0, "PUB", user) for user in counts]
            assert client.pipeline(in_multi(*calls))[-1] == client.pipeline(calls) == list(counts.values())

    def logs_little():
        before = proposer.status()["log_bytes"]
        with proposer.client() as client:
            assert client.pipeline([("EVAL", BUILT_PUBLISH, 0, "PUB", 2)] * 20) == [1] * 20
        return 0 < (proposer.status()["log_bytes"] - before) / 20 < 1000

    with proposer.client() as near, other.client() as far:
        near.pipeline([("SUBSCRIBE", "user:1"), ("SSUBSCRIBE", "user:2"), ("PSUBSCRIBE", "*3")])
        expect({1: 1, 2: 0, 3: 1})
        assert [proposer.command("EVAL", BUILT_PUBLISH, 0, "SPUB", user) for user in (1, 2, 3)] == [0, 1, 0]
        far.pipeline([("PSUBSCRIBE", "user:3*")] + [("SUBSCRIBE", f"user:{user}") for user in range(3000)])
        expect({1: 2, 2: 1, 3: 3, 2999: 1, "x" * 2000: 0})
        wait_until("calls no longer log the subscriptions", logs_little)
        far.command("UNSUBSCRIBE", "user:2")
        expect({1: 2, 2: 0})
        ok(proposer.command("SAVE"))
        expect({1: 2, 3: 3})
        proposer.kill()
        proposer.start()
        wait_equal(cluster.servers)
        expect({1: 1, 2: 0, 3: 2, 2999: 1})
        other.kill()
        with proposer.client() as last:
            last.command("SUBSCRIBE", "user:2")
            expect({1: 0, 2: 1, 3: 0})


def test_publish_in_a_script_refuses_to_guess(node, client):
    pattern = "user:*" + "x" * 70_000
    with node.client() as subscriber:
        subscriber.pipeline([("PSUBSCRIBE", pattern), ("SUBSCRIBE", "other")])
        assert "cannot be counted" in error_of(client.command("EVAL", BUILT_PUBLISH, 0, "PUB", 1))
        assert client.command("EVAL", "redis.call('PUBLISH', 'user:' .. 1, 'm')", 0) is None
        assert client.command("EVAL", "return redis.call('PUBLISH', ARGV[1], 'm')", 0, "user:1") == 0
        subscriber.command("PUNSUBSCRIBE", pattern)
        assert client.command("EVAL", BUILT_PUBLISH, 0, "PUB", 1) == 0


def test_the_messages_of_a_connection_keep_their_order_on_other_nodes(start_cluster):
    def publish(number):
        return ("PUBLISH", "news", number) if number % 2 else in_script("PUBLISH", "news", number)

    def check_order(publisher):
        for number in range(100):
            publisher.command(*publish(number))
        publisher.pipeline([*map(publish, range(100, 200)), *in_multi(*map(publish, range(200, 300)))])
        publisher.command(*publish(301))
        publisher.pipeline(in_multi(publish(303), publish(304)))
        expected = [*range(300), 301, 303, 304]
        assert [int(subscriber.read()[2]) for _ in expected] == expected

    cluster = start_cluster(STEADY | FAULTS)
    leader, (follower, other) = cluster.leader(), cluster.followers()
    subscriber = other.client()
    subscriber.command("SUBSCRIBE", "news")
    check_order(leader.client())
    check_order(follower.client())
    # Now the log is faster than the direct way, on which a plain PUBLISH travels.
    ok(follower.command("FAULT.INJECT", "delay", 200, "from", follower.id, "to", other.id))
    check_order(follower.client())


COUNTER = """#!lua name=l
local n = 0
redis.register_function('count', function() n = n + 1 return n end)
redis.register_function('store', function(keys)
  redis.call('INCR', keys[1])
  n = n + 1
  pcall(redis.call, 'RPUSH', keys[2], n)
  return n
end)"""


def test_a_function_that_changes_its_library_fails_before_its_next_write(cluster):
    client = cluster.followers()[0].client()
    client.command("FUNCTION", "LOAD", COUNTER)
    for call in [("FCALL", "count", 0), ("FCALL", "store", 2, "calls", "numbers")]:
        for reply in client.pipeline([call, call]) + client.pipeline([("MULTI",), call, ("EXEC",)])[-1]:
            assert error_of(reply).startswith("ERR The function has changed 'n'")
    assert client.pipeline([("GET", "calls"), ("EXISTS", "numbers")]) == [b"3", 0]
    wait_equal(cluster.servers)


LARGE_LIBRARY = """#!lua name=l
local large = {}
for i = 1, 10000 do large[i] = i end
redis.register_function('store', function(keys, args)
  for i = 1, 100 do redis.call('INCR', keys[1]) end
  large[5000] = large[5000] + args[1]
  return redis.call('RPUSH', keys[2], large[5000])
end)"""


def test_a_large_library_is_compared_before_every_write(cluster):
    client = cluster.followers()[0].client()
    client.command("FUNCTION", "LOAD", LARGE_LIBRARY)
    assert client.command("FCALL", "store", 2, "calls", "numbers", 0) == 1
    assert "has changed 'large'" in error_of(client.command("FCALL", "store", 2, "calls", "numbers", 1))
    assert client.pipeline([("GET", "calls"), ("LRANGE", "numbers", 0, -1)]) == [b"200", [b"5000"]]
    wait_equal(cluster.servers)


def test_the_change_of_a_library_is_discarded_while_an_older_node_may_apply_it(start_node):
    client = start_node({HOLD: RELEASED_LEVEL}).client()
    client.command("FUNCTION", "LOAD", COUNTER)
    assert client.pipeline([("FCALL", "count", 0), ("FCALL", "store", 2, "calls", "numbers")] * 2) == [1] * 4


STATE = """#!lua name=l
local unset, number, text, call, json = nil, 1, 'a'
local nested = {list = {1, 2}, flag = true}
local letters = ('abc'):gmatch('.')
local function counter() local hidden = 0 return function() hidden = hidden + 1 end end
local counters = {counter()}
redis.register_function('f', function() %s return redis.call('ECHO', 'done') end)"""


@pytest.mark.parametrize("code, variable", [
    ("unset = (unset or 0) + 1", "unset"), ("text = text .. 'b'", "text"), ("number = nil", "number"),
    ("nested.list[2] = 3", "nested"), ("table.insert(nested.list, 3)", "nested"), ("nested.flag = nil", "nested"),
    ("rawset(nested, 'new', {})", "nested"), ("setmetatable(nested.list, {})", "nested"), ("letters()", "letters"),
    ("counters[1]()", "hidden"), ("unset = text:gmatch('.')", "unset"), ("nested.flag = redis.call", "nested"),
    ("nested = {} for i = 1, 1e5 do local garbage = {i} end", "nested"),
    ("number = number + 1 number = number - 1 text = 'a' nested.flag = number == 1", None),
    ("for i = 1, 100 do nested[i] = i end for i = 1, 100 do nested[i] = nil end", None),
    ("for i = 1, 1e5 do local garbage = {nested, text .. i} end", None),
    ("call = call or redis.call json = json or cjson nested.encode = cjson.encode nested.pairs = pairs", None)])
def test_only_a_lasting_change_of_a_library_is_an_error(client, code, variable):
    assert client.command("FUNCTION", "LOAD", STATE % code) == b"l"
    reply = client.command("FCALL", "f", 0)
    assert error_of(reply).startswith(f"ERR The function has changed '{variable}'") if variable else reply == b"done"


def test_coroutines_and_imitated_views_write_alike_on_all_nodes(cluster):
    """The first write ends the attempt as a read from inside the coroutine. The long keys depend on the hash seed."""
    script = """
        local t = setmetatable({}, {__newindex = getmetatable(_G).__newindex, __index = 1})
        for i = 1, 20 do rawset(t, string.rep('k', 40) .. i, i) end
        return coroutine.wrap(function()
            for _, i in next, t do redis.call('RPUSH', KEYS[1], i) end
            return redis.call('LLEN', KEYS[1])
        end)()"""
    for number, server in enumerate(cluster.servers):
        assert server.command("EVAL", script + f" -- {number}", 1, "list") == 20 * (number + 1)
    wait_equal(cluster.servers)


@pytest.mark.parametrize("level", [BASE_LEVEL, LEVEL])
def test_noscript_has_the_text_of_redis_also_in_a_logged_transaction(start_node, level):
    whole, call = "NOSCRIPT No matching script. Please use EVAL.", ("EVALSHA", "0" * 40, 0)
    client = start_node({HOLD: level}).client()
    assert error_of(client.command(*call)) == whole
    logged = client.pipeline([("MULTI",), ("SET", "a", 1), call, ("EXEC",)])[-1][-1]
    assert error_of(logged) == whole
