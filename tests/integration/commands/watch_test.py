"""After each sequence of steps on a watched key, EXEC runs or aborts as it does in redis-server.

Each script runs against a lone server, and against a cluster of three whose watching client is connected to
the leader and the other one to a follower, or the reverse; each time with an EXEC that writes and with one
that only reads.
"""
import shlex
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from testing.cluster import STEADY
from testing.contexts import SCRIPT, in_multi
from testing.resp import RespError, encode, info, ok
from testing.server import NO_DISK
from testing.suites import by_depth, slow
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

# The steps before EXEC. WATCH, UNWATCH and what follows "own" are the watching client's, the rest is sent by
# another one. Steps of our own:
#   many 3          sets MANY keys in database 3
#   restore x k     RESTORE under k of what DUMP answers for x
#   outlive 300     waits until keys that were given so many milliseconds are past their time
MANY = 5000
SCRIPTS = """
watch k
watch k; set x 1
watch k; set k 1
watch k; set k 1; del k
watch k; set k 1; unlink k
watch k; set k 1; getdel k
watch k; set k 1; flushall
watch k; set k 1; flushdb async
watch k; hset k f v; hdel k f
watch k; set k 1 px 1; outlive 1
watch k; set k 1 px 1; outlive 1; get k
watch k; set k 1 pxat 1
watch k; set k 1; expire k -1
watch k; set k 1; set k 2 pxat 1
watch k; append k ''; del k
watch k; setrange k 0 ''
watch k; incr k; getex k pxat 1
watch k; set x 1; rename x k; rename k x
watch k; set x 1; copy x k; del k
watch k; select 1; set k 1; move k 0; select 0; move k 1
watch k; set x 1; restore x k; del k
select 1; set k 1; watch k; swapdb 0 1; swapdb 0 1
select 1; set k 1; watch k; swapdb 0 1; select 0; flushdb
select 1; set k 1; many 1; watch k; swapdb 0 1; select 0; flushdb
set x 1; watch k; swapdb 0 1
watch k; select 1; set k 1; del k
watch k; del k
watch k; expire k 10
watch k; flushdb
set x 1; watch k; flushall
many 0; watch k; flushall
many 0; watch k; set k 1; flushall

set k 1; watch k
set k 1; watch k; set x 1
set k 1; watch k; get k; touch k; strlen k; getex k; persist k
set k 1; watch k; set k 1
set k 1; set x 1; watch k; setnx k 2; set k 2 nx; renamenx x k; copy x k; msetnx k 2 p 3
set k 1; watch k; del k
set k 1; watch k; del k; set k 1
set k 1; watch k; expire k 100
set k 1; watch k; expire k 100 xx
set k 1 ex 100; watch k; persist k
set k 1; watch k; append k ''
set k 1; watch k; setrange k 0 ''
set k 1; watch k; rename k x
set k 1; watch k; rename k x; rename x k
set k 1; watch k; rename k k
set k 1; watch k; move k 1
set k 1; watch k; move k 1; select 1; move k 0
set k 1; set x 1; watch k; restore x k
set k 1; watch k; swapdb 0 1
set k 1; watch k; swapdb 0 1; swapdb 1 0
set k 1; watch k; swapdb 1 2
set k 1; watch k; swapdb 0 0
set k 1; watch k; flushall async
set k 1; watch k; flushdb; set k 1
set k 1; watch k; select 1; flushdb
set k 1; many 0; watch k; flushall; set k 1
hset k f v; watch k; hset k f v
hset k f v; watch k; hdel k g
hset k f v; watch k; hsetnx k f w
xadd k 1-1 f v; watch k; xadd k 2-1 f v
xadd k 1-1 f v; watch k; xgroup create k g 0
watch k; xgroup create k g 0 mkstream
xadd k 1-1 f v; xgroup create k g 0; watch k; xreadgroup group g c streams k >
xadd k 1-1 f v; xgroup create k g 0; xreadgroup group g c streams k >; watch k; xack k g 1-1
xadd k 1-1 f v; xgroup create k g 0; xreadgroup group g c streams k >; watch k; xclaim k g d 0 1-1
xadd k 1-1 f v; xgroup create k g 0; watch k; xgroup createconsumer k g c; xgroup delconsumer k g c
xadd k 1-1 f v; xgroup create k g 0; watch k; xgroup setid k g 1-1; xgroup destroy k g
xadd k 1-1 f v; watch k; xsetid k 5-1
xadd k 1-1 f v; watch k; xdel k 1-1
xadd k 1-1 f v; watch k; xtrim k maxlen 0

set k 1 px 300; watch k; outlive 300
set k 1 px 300; watch k; outlive 300; get k
set k 1 px 300; watch k; outlive 300; set k 1
set k 1 px 300; watch k; outlive 300; flushall
set k 1 px 300; watch k; outlive 300; rename k x
set k 1 px 1; outlive 1; watch k
set k 1 px 1; outlive 1; watch k; get k
set k 1 px 1; outlive 1; watch k; del k
set k 1 px 1; outlive 1; watch k; flushdb
set k 1 px 1; outlive 1; watch k; swapdb 0 1
set k 1 px 1; outlive 1; watch k; set k 1
set k 1 px 1; outlive 1; watch k; set k 1; del k

watch k; own set k 1; own del k
watch k; set k 1; unwatch
set k 1; set l 1; watch k; set l 2; watch l
watch k; set l 2; watch l
set k 1; watch k; set k 2; watch l
watch k; set k 1; del k; watch k
set l 1; watch j k l; set k 1; del k
own select 1; watch k; own select 0; set k 1; del k
own select 1; watch k; own select 0; select 1; set k 1; del k
"""
TRANSACTIONS = (("SET", "result", 1), ("GET", "result"))


def take(words, watcher, other):
    name, *args = words
    if name == "own":
        watcher.command(*args)
    elif name in ("watch", "unwatch"):
        ok(watcher.command(*words))
    elif name == "many":
        ok(other.command("SELECT", args[0]))
        for begin in range(0, MANY, 1000):
            ok(other.command("MSET", *[word for i in range(begin, begin + 1000) for word in (f"many:{i}", "v")]))
    elif name == "restore":
        ok(other.command("RESTORE", args[1], 0, other.command("DUMP", args[0]), "REPLACE"))
    elif name == "outlive":
        time.sleep(int(args[0]) / 1000 + 0.02)
    else:
        other.command(*words)


def exec_runs(script, transaction, watcher, other):
    """Returns true if EXEC ran after the script's steps."""
    while True:
        for client in (watcher, other):
            ok(client.command("SELECT", 0))
        ok(other.command("FLUSHALL"))
        late = False
        for step in script.split("; "):
            take(shlex.split(step), watcher, other)
            # A key that should expire after its WATCH must live until then, even on a slow machine.
            late = late or (step == "watch k" and "px 300" in script and other.command("EXISTS", "k") == 0)
        ok(watcher.command("MULTI"))
        assert watcher.command(*transaction) == "QUEUED"
        ran = ok(watcher.command("EXEC")) is not None
        if not late:
            return ran


def compare(redis, watching, writing, stride=1):
    wrong = []
    with redis.client() as its_watcher, redis.client() as its_other, \
            watching.client() as watcher, writing.client() as other:
        for script in list(filter(None, SCRIPTS.splitlines()))[::stride]:
            for transaction in TRANSACTIONS:
                expected = exec_runs(script, transaction, its_watcher, its_other)
                if exec_runs(script, transaction, watcher, other) != expected:
                    verb = "runs" if expected else "aborts"
                    wrong.append(f"{script}; multi; {' '.join(map(str, transaction))}; exec: Redis {verb} it")
    assert not wrong, "\n  ".join(["", *wrong])


def test_watch_matches_redis_on_one_node(reference, node):
    compare(reference, node, node)


@pytest.mark.parametrize("stride", [pytest.param(8, id="sample"), slow(1, id="all")])
def test_watch_matches_redis_across_nodes(reference, cluster, stride):
    leader, follower = cluster.leader(), cluster.followers()[0]
    compare(reference, leader, follower, stride)
    compare(reference, follower, leader, stride)


@pytest.mark.parametrize("through", ["node", "follower"])
def test_watches_in_random_pipelines_match_redis(request, reference, chance, through):
    server = request.getfixturevalue("node") if through == "node" else request.getfixturevalue("cluster").followers()[0]

    def command():
        key = chance.choice("ab")
        return chance.choice([("WATCH", key), ("WATCH", key), ("INCR", key), ("INCR", key), ("GET", key), ("MULTI",),
                              ("MULTI",), ("EXEC",), ("EXEC",), ("UNWATCH",), ("DISCARD",), ("KEYS", key),
                              ("ECHO", key), ("GET",), ("EVAL_RO", SCRIPT, 1, key, "GET", key),
                              ("SELECT", chance.randrange(2))])

    def replies(client, commands):
        return ["error" if isinstance(reply, RespError) else reply for reply in client.pipeline(commands)]

    with reference.client() as theirs, server.client() as ours:
        for _ in range(300):
            commands = [command() for _ in range(chance.randrange(1, 30))]
            assert replies(ours, commands) == replies(theirs, commands), commands
        replies(ours, [("DISCARD",)]), replies(theirs, [("DISCARD",)])
        for name in ("cmdstat_watch", "cmdstat_multi"):
            assert info(ours)[name].split(",")[0] == info(theirs)[name].split(",")[0]


def test_a_write_before_the_watch_aborts_no_slow_transaction(client):
    for _ in range(200):
        assert client.pipeline([("SET", "k", 1), ("WATCH", "k"), ("MULTI",), ("FLUSHDB",), ("EXEC",)])[-1] == ["OK"]


def test_a_refusal_after_a_watch_is_reported_once(node, client):
    ok(client.command("ACL", "SETUSER", "u", "on", ">p", "+@all", "~a"))
    with node.client() as user:
        ok(user.command("AUTH", "u", "p"))
        replies = user.pipeline([("INCR", "a"), ("WATCH", "a"), ("GET", "b"), ("INCR", "a")])
    assert replies[:2] == [1, "OK"] and replies[2].startswith("NOPERM") and replies[3] == 2
    assert info(client)["errorstat_NOPERM"] == "count=1"
    assert [entry[:2] for entry in client.command("ACL", "LOG")] == [[b"count", 1]]


def test_a_watch_after_a_write_of_its_pipeline_loses_no_update(cluster):
    def increment(server):
        done = 0
        with server.client() as client:
            while done < 30:
                count = client.pipeline([("INCR", "other"), ("WATCH", "count"), ("GET", "count")])[-1]
                update = in_multi(("SET", "count", int(count or 0) + 1))
                done += client.pipeline([("INCR", "other"), *update])[-1] == ["OK"]

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(increment, cluster.servers * 2))
    assert cluster.leader().command("GET", "count") == b"180"


@pytest.mark.parametrize("transactions",
                         [300, pytest.param(by_depth(10_000, 100_000), marks=pytest.mark.suite("compatibility"))])
def test_other_keys_of_the_slot_abort_no_transaction(start_cluster, transactions):
    cluster = start_cluster(STEADY | NO_DISK)
    leader, follower = cluster.leader(), cluster.followers()[0]
    watch = ("WATCH", *(f"{{shop}}account:{i}" for i in range(100)))
    writes = [("INCR", f"{{shop}}counter:{i}") for i in range(100)]
    with leader.client() as other, follower.client() as client:
        for n in range(transactions):
            ok(client.command(*watch))
            other.send(b"".join(encode(*write) for write in writes))
            assert client.pipeline(in_multi(("INCR", "done")))[-1] == [n + 1]
            assert [other.read() for _ in writes] == [n + 1] * len(writes)


FLOOD = "for i = 1, 70000 do redis.call('INCR', 'other') end"


def test_a_watch_outlasts_any_number_of_other_changes(node, client):
    for changed, reply in (("other", [1]), ("k", None)):
        ok(client.command("WATCH", "k"))
        ok(node.command("INCR", changed))
        ok(node.command("EVAL", FLOOD, 0))
        assert client.pipeline(in_multi(("INCR", "done")))[-1] == reply


def test_exec_waits_for_an_entry_with_too_many_changes(start_node):
    node = start_node({"busy-reply-threshold": 600_000})
    client, other = node.client(), node.client()
    ok(client.command("WATCH", "k"))
    other.send(encode("EVAL", FLOOD + " for i = 1, 3e7 do end", 0))
    wait_until("the changes are made", lambda: int(info(client, "persistence")["rdb_changes_since_last_save"]) >= 70000)
    assert client.pipeline(in_multi(("INCR", "done")))[-1] == [1]
    ok(other.read())


def test_a_trim_that_removes_nothing_is_no_change(node, client):
    client.command("RPUSH", "l", "a", "b")
    for last, reply in ((1, []), (0, None)):
        client.command("WATCH", "l")
        assert node.command("LTRIM", "l", 0, last) == "OK"
        assert client.pipeline([("MULTI",), ("EXEC",)])[1] == reply
