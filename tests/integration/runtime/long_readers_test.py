"""Checks that a long read and the applier do not wait for each other, and that each read still sees one moment.

An endless script runs until the test kills it, so any reply that arrives before that was sent while it ran.
"""
import contextlib
import itertools
import threading

import pytest

from testing.resp import encode, error_of, info, ok, unanswered
from testing.wait import join_all, wait_until

UNLIMITED = {"busy-reply-threshold": 0, "storage.apply-work-limit": 1 << 60}
ENDLESS = "redis.call('strlen', 'k') while true do end"
ENDLESS_CALLS = "while true do redis.call('strlen', 'k') end"
LIBRARY = """#!lua name=long
redis.register_function{function_name='endless', flags={'no-writes'}, callback=function() %s end}
redis.register_function('count', function(keys) return redis.call('incr', keys[1]) end)""" % ENDLESS
COUNT = "return redis.call('incr', KEYS[1])"
ACCOUNTS = [f"account:{i}" for i in range(12)]
# The keys are not declared, and are touched in any order.
TRANSFER = "redis.call('decr', ARGV[1]) for i = 1, 300 do end return redis.call('incr', ARGV[2])"


def calls(node, command):
    stats = info(node, "commandstats").get(f"cmdstat_{command}", "calls=0")
    return int(stats.split(",")[0].removeprefix("calls="))


def in_multi(*commands):
    return [("MULTI",), *commands, ("EXEC",)]


def send(client, commands):
    client.send(b"".join(encode(*command) for command in commands))


@contextlib.contextmanager
def repeating(node, *makers):
    """Calls each `maker(client, round)` again and again, on a thread of its own. Yields the rounds done by each."""
    stop, failures, rounds = threading.Event(), [], [0] * len(makers)

    def run(i):
        try:
            with node.client() as client:
                while not stop.is_set():
                    makers[i](client, rounds[i])
                    rounds[i] += 1
        except Exception as failure:
            failures.append(failure)
            stop.set()

    threads = [threading.Thread(target=run, args=(i,)) for i in range(len(makers))]
    for thread in threads:
        thread.start()
    try:
        yield rounds
    finally:
        stop.set()
        join_all(threads)
        assert not failures


READERS = {
    "declared key": [("EVAL_RO", ENDLESS, 1, "k")],
    "undeclared key": [("EVAL", ENDLESS, 0)],
    "many calls": [("EVAL_RO", ENDLESS_CALLS, 1, "k")],
    "function": [("FCALL_RO", "endless", 0)],
    "transaction": in_multi(("GET", "k"), ("EVAL_RO", ENDLESS, 0)),
}


@pytest.mark.parametrize("kind", READERS)
def test_all_writes_pass_an_endless_read(start_node, kind):
    node = start_node(UNLIMITED)
    node.command("FUNCTION", "LOAD", LIBRARY)
    with node.client() as reader, node.client() as writer:
        send(reader, READERS[kind])
        wait_until("the read has begun", lambda: calls(node, "strlen") > 0)
        try:
            for key in ("other", "{k}same-stripe", "k"):
                ok(writer.command("SET", key, 1))
                assert writer.command("EVAL", COUNT, 1, key) == 2
                assert writer.command("FCALL", "count", 1, key) == 3
                assert writer.pipeline(in_multi(("EVAL", COUNT, 1, key)))[-1] == [4]
            ok(writer.command("ACL", "SETUSER", "locks-all-stripes"))
        finally:
            ok(node.command("CONFIG", "SET", "busy-reply-threshold", 1))
            family = "FUNCTION" if kind == "function" else "SCRIPT"
            wait_until("it is killed", lambda: node.command(family, "KILL") == "OK")
        assert "killed" in str([reader.read() for _ in READERS[kind]][-1])


@contextlib.contextmanager
def held_stripe(node, key):
    """Stands for a read that cannot yield, such as an SUNION of huge sets."""
    with node.client() as holder:
        holder.send(encode("DEBUG", "HOLD-STRIPES", 600, key))
        wait_until("the stripe is held", lambda: node.command("DEBUG", "STRIPE-HOLDERS") == 1)
        try:
            yield
        finally:
            ok(node.command("DEBUG", "RELEASE-STRIPES"))
        ok(holder.read())


def test_a_script_waits_only_for_the_stripes_that_it_touches(start_cluster):
    cluster = start_cluster()
    leader, follower = cluster.leader(), cluster.followers()[0]
    undeclared = "return redis.call('incr', 'a')"
    with held_stripe(leader, "held"), held_stripe(follower, "held"):
        for node, base in ((leader, 0), (follower, 4)):
            with node.client() as client:
                assert client.command("EVAL", COUNT, 1, "a") == base + 1
                assert client.command("EVAL", undeclared, 0) == base + 2
                transaction = in_multi(("EVAL", undeclared, 0), ("EVAL_RO", "return 7", 0))
                assert client.pipeline(transaction)[-1] == [base + 3, 7]
                assert client.command("ONCE", f"receipt{base}", 60, "EVAL", COUNT, 1, "a") == base + 4


@pytest.mark.parametrize("announced", [False, True])
def test_reads_pass_a_script_until_they_could_see_half_of_it(node, announced):
    script = "redis.call('set', 'a', 1) redis.call('set', 'held', 1) redis.call('set', 'b', 1)"
    ok(node.command("CONFIG", "SET", "notify-keyspace-events", "K$" if announced else ""))
    with node.client() as subscriber, node.client() as writer, node.client() as both, node.client() as later:
        subscriber.command("SUBSCRIBE", "__keyspace@0__:a")
        with held_stripe(node, "held"):
            writer.send(encode("EVAL", script, 1, "a"))
            wait_until("the script has written", lambda: calls(node, "set") == 1)
            both.send(encode("MGET", "b", "a"))
            later.send(encode("GET", "b"))
            if not announced:
                assert later.read() is None
            assert node.command("PING") == "PONG"
            assert unanswered(both) and unanswered(writer)
        assert both.read() == [b"1", b"1"]
        if announced:
            assert later.read() == b"1"


def transfer(client, n):
    source, target = ACCOUNTS[n * 7 % 12], ACCOUNTS[n * 5 % 11]
    if n % 3:
        assert isinstance(client.command("EVAL", TRANSFER, 0, source, target), int)
    else:
        assert len(client.pipeline(in_multi(("DECR", source), ("EVAL", COUNT, 1, target)))[-1]) == 2


def test_readers_of_several_keys_see_whole_transfers(node):
    slow_sum = """local sum = 0
        for _, key in ipairs(ARGV) do sum = sum + redis.call('get', key) for i = 1, 20000 do end end
        return sum"""
    ok(node.command("MSET", *itertools.chain(*((key, 0) for key in ACCOUNTS))))
    pause = ("EVAL_RO", "for i = 1, 20000 do end return 0", 0)

    def by_mget(client, _):
        assert sum(map(int, client.command("MGET", *ACCOUNTS))) == 0

    def by_script(client, n):
        declared = ACCOUNTS if n % 2 else []
        assert client.command("EVAL_RO", slow_sum, len(declared), *declared, *ACCOUNTS) == 0

    def by_transaction(client, _):
        commands = itertools.chain(*((("GET", key), pause) for key in ACCOUNTS))
        assert sum(map(int, client.pipeline(in_multi(*commands))[-1])) == 0

    with repeating(node, transfer, transfer, by_mget, by_script, by_transaction) as rounds:
        wait_until("all have made progress", lambda: min(rounds) >= 30)


def test_a_walk_over_the_keys_sees_one_moment(node):
    script = """local seen, count, cursor = {}, 0, '0'
        repeat
            local page = redis.call('scan', cursor, 'count', 5)
            cursor = page[1]
            for _, key in ipairs(page[2]) do seen[redis.call('get', key)] = true count = count + 1 end
            for i = 1, 20000 do end
        until cursor == '0'
        for i = 0, 49 do assert(seen[tostring(i)]) end
        return {count, #redis.call('keys', '*'), redis.call('dbsize')}"""
    ok(node.command("MSET", *itertools.chain(*((f"key:{i}", i) for i in range(50)))))

    def walk(client, _):
        listed, matched, size = client.command("EVAL_RO", script, 0)
        assert listed == matched == size

    def change(client, n):
        ok(client.command("RENAME", f"key:{n}", f"key:{n + 50}"))
        client.command(*(("DEL", f"extra:{n - 1}") if n % 2 else ("SET", f"extra:{n}", "x")))

    with repeating(node, change, walk) as rounds:
        wait_until("both have made progress", lambda: min(rounds) >= 30)


def test_a_long_sort_sees_one_moment(node, client):
    numbers = range(5000)
    client.command("RPUSH", "list", *numbers)
    ok(client.command("MSET", *itertools.chain(*((f"w:{i}", 0) for i in numbers))))

    def shift(client, n):
        client.pipeline(in_multi(("DECR", f"w:{n % 100}"), ("INCR", f"w:{4999 - n % 100}")))

    def sort(client, _):
        weights = list(map(int, client.command("SORT_RO", "list", "BY", "w:*", "GET", "w:*")))
        assert sum(weights) == 0 and weights == sorted(weights)

    with repeating(node, shift, sort) as rounds:
        wait_until("both have made progress", lambda: min(rounds) >= 8)


@pytest.mark.parametrize("change", [("APPEND", "large", "x"), ("SWAPDB", 0, 1)])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_read_of_what_was_not_saved_is_repeated_and_ends(node, change, in_transaction):
    ok(node.command("SET", "large", b"x" * (1 << 20)))
    pause = "for i = 1, 500000 do end"
    script = f"local first = redis.call('strlen', 'large') {pause} return {{first, 0, redis.call('strlen', 'large')}}"
    length = ("STRLEN", "large")
    commands = in_multi(length, ("EVAL_RO", pause, 0), length) if in_transaction else [("EVAL_RO", script, 0)]

    def read(client, _):
        first, _, last = client.pipeline(commands)[-1]
        assert first == last

    with repeating(node, lambda client, _: client.command(*change), read) as rounds:
        wait_until("both have made progress", lambda: min(rounds) >= 8)
    if change[0] == "APPEND":
        assert int(info(node, "stats")["keyspace_misses"]) == 0


def load_version(version):
    """The function `versions` returns its own version, and that of the data."""
    return ("FUNCTION", "LOAD", "REPLACE", f"""#!lua name=versioned
        redis.register_function{{function_name='versions', flags={{'no-writes'}},
            callback=function(keys) return {{{version}, tonumber(redis.call('get', keys[1]))}} end}}""")


def test_a_long_transaction_sees_functions_and_keys_of_one_moment(node, client):
    def upgrade(client, n):
        assert client.pipeline(in_multi(load_version(n), ("SET", "version", n)))[-1][-1] == "OK"

    def read(client, _):
        commands = in_multi(("EVAL_RO", "for i = 1, 500000 do end", 0), ("FCALL_RO", "versions", 1, "version"))
        of_function, of_data = client.pipeline(commands)[-1][-1]
        assert of_function == of_data

    upgrade(client, 0)
    with repeating(node, upgrade, read) as rounds:
        wait_until("both have made progress", lambda: min(rounds) >= 8)


def test_a_function_that_starts_over_is_looked_up_again(node, client):
    """The value is too large to be saved for the reader, so each change of it makes the reader start over."""
    def upgrade(client, n):
        library = f"""#!lua name=sized
            redis.register_function{{function_name='sizes', flags={{'no-writes'}}, callback=function(keys)
                for i = 1, 500000 do end redis.call('exists', 'large') for i = 1, 20000000 do end
                return {{{n}, redis.call('strlen', keys[1]) - 2 ^ 20}} end}}"""
        commands = in_multi(("FUNCTION", "LOAD", "REPLACE", library), ("SETRANGE", "large", (1 << 20) + n - 1, "x"))
        assert client.pipeline(commands)[-1][-1] == (1 << 20) + n

    upgrade(client, 0)
    with node.client() as reader:
        for n in range(1, 6):
            before = calls(node, "exists")
            reader.send(encode("FCALL_RO", "sizes", 1, "large"))
            wait_until("the function runs", lambda: calls(node, "exists") > before, pause=0.001)
            upgrade(client, n)
            of_function, of_data = reader.read()
            assert of_function == of_data


def test_a_new_function_waits_for_the_script_of_its_transaction(node, client):
    client.pipeline([load_version(1), ("MSET", "version", 1)])
    script = "redis.call('set', 'a', 1) redis.call('set', 'held', 1) redis.call('set', 'version', 2)"
    with node.client() as writer, node.client() as reader:
        with held_stripe(node, "held"):
            send(writer, in_multi(load_version(2), ("EVAL", script, 0)))
            wait_until("the script has written", lambda: calls(node, "set") == 1)
            reader.send(encode("FCALL_RO", "versions", 1, "version"))
            assert unanswered(reader)
        assert reader.read() == [2, 2]


WAITERS = {
    "set": [("SET", "held", 1)],
    "script": [("EVAL", COUNT, 1, "held")],
    "undeclared": [("EVAL", "return redis.call('incr', 'held')", 0)],
    "transaction": in_multi(("INCR", "held"), ("EVAL", COUNT, 1, "held")),
    "logged by its handler": [("ACL", "SETUSER", "somebody")],
}


def test_no_command_is_charged_for_its_wait(start_cluster):
    """The threshold of the slow log is half the wait, which is far longer than any of these commands."""
    wait_us = 1_000_000
    cluster = start_cluster({"slowlog-log-slower-than": wait_us // 2})
    leader, follower = cluster.leader(), cluster.followers()[0]
    for commands in WAITERS.values():
        with follower.client() as writer, follower.client() as reader:
            with held_stripe(leader, "held"), held_stripe(follower, "held"):
                send(writer, commands)
                reader.send(encode("SORT_RO", "held"))
                ok(leader.command("DEBUG", "SLEEP", wait_us / 1e6))
            replies = [writer.read() for _ in commands]
            assert "ERR" not in str(replies)
            reply = reader.read()
            assert reply == [] or error_of(reply).startswith("WRONGTYPE")
    for node in (leader, follower):
        assert {entry[3][0] for entry in node.command("SLOWLOG", "GET", -1)} <= {b"DEBUG"}
        for name, stats in info(node, "commandstats").items():
            assert name == "cmdstat_debug" or int(stats.split(",")[1].removeprefix("usec=")) < wait_us // 2, name
