"""Work and memory follow what a cache holds, and nothing else."""
import contextlib
import pathlib
import re
import time

import pytest

from testing.cluster import STEADY, wait_equal
from testing.contexts import LIBRARY, SCRIPT, in_multi
from testing.exposition import scrape, value
from testing.ports import free_port
from testing.resp import encode, info, ok
from testing.suites import slow_except
from testing.wait import wait_until


def figure(client, name):
    return int(info(client)[name])


def commits_of(client, commands):
    """Returns the replies to a pipeline, and the number of entries that it took."""
    before = figure(client, "raft_commit_index")
    return client.pipeline(commands), figure(client, "raft_commit_index") - before


@pytest.mark.parametrize("read_mode", slow_except("lease", ["lease", "readindex"]))
def test_expiry_keeps_up_under_one_hash_tag(start_cluster, read_mode):
    cluster = start_cluster({"raft.read-mode": read_mode, "raft.fsync": "no"})
    client = cluster.leader().client()
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
    keys = 100_000
    client.command("EVAL", f"for i = 1, {keys} do redis.call('SET', '{{app}}:' .. i, 1, 'PX', 1) end", 0)
    before = figure(client, "raft_commit_index")
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 1))
    wait_until("all keys are gone", lambda: figure(client, "expired_keys") == keys)
    assert figure(client, "raft_commit_index") - before < keys / 400, "each round takes thousands of keys"
    wait_equal(cluster.servers)


def test_a_write_evicts_only_for_itself_after_the_limit_was_lowered(start_node):
    client = start_node({"maxmemory-policy": "allkeys-lru"}).client()
    keys = 200_000
    ok(client.command("DEBUG", "POPULATE", keys))
    ok(client.command("DEBUG", "PAUSE-CRON", 1))
    limit = figure(client, "used_memory_dataset") // 4
    ok(client.command("CONFIG", "SET", "maxmemory", limit))
    ok(client.command("SET", "next", "value"))
    assert 0 < figure(client, "evicted_keys") < keys / 4
    ok(client.command("DEBUG", "PAUSE-CRON", 0))
    wait_until("the rest goes in the background", lambda: figure(client, "used_memory_dataset") <= limit)
    assert figure(client, "used_memory_dataset") > limit * 0.8


def test_evictions_that_fail_let_no_writes_pass_the_limit(start_node):
    limit = 4_000_000
    node = start_node({"maxmemory": limit, "maxmemory-policy": "allkeys-lru", "raft.fsync": "no"})
    clients = [node.client() for _ in range(6)]
    for turn in range(15):
        for n, client in enumerate(clients):
            client.send(encode("MSET", *[word for i in range(1000) for word in (f"{{a}}{turn}:{n}:{i}", "x" * 200)]))
        assert [client.read() for client in clients] == ["OK"] * len(clients)
        assert figure(clients[0], "used_memory_dataset") < 2 * limit


def test_a_cache_evicts_before_its_writes_have_to(start_node):
    client = start_node({"maxmemory-policy": "allkeys-lru"}).client()
    ok(client.command("DEBUG", "POPULATE", 20_000, "key", 1000))
    limit = figure(client, "used_memory_dataset") + 30_000
    ok(client.command("CONFIG", "SET", "maxmemory", limit))
    wait_until("it evicts", lambda: ok(client.command("SET", "next", "value")) and figure(client, "evicted_keys"))
    assert figure(client, "used_memory_dataset") > limit * 0.98


def test_no_live_key_is_evicted_if_expired_ones_free_enough_memory(start_node):
    client = start_node({"maxmemory-policy": "allkeys-random"}).client()
    ok(client.command("DEBUG", "PAUSE-CRON", 1))
    ok(client.command("DEBUG", "POPULATE", 4000, "key", 1000))
    client.pipeline([("SET", i, "x" * 1000, "PX", 1) for i in range(2000)] + [("SET", "last", 1, "PX", 1)])
    wait_until("all are due", lambda: client.command("GET", "last") is None)
    ok(client.command("CONFIG", "SET", "maxmemory", figure(client, "used_memory_dataset") * 9 // 10))
    ok(client.command("DEBUG", "PAUSE-CRON", 0))
    wait_until("they are removed", lambda: client.command("DBSIZE") <= 4000)
    ok(client.command("SET", "later", 1))
    assert figure(client, "evicted_keys") == 0


@pytest.mark.parametrize("policy", ["allkeys-lrfu", "volatile-lrfu"])
def test_a_scan_flushes_no_key_that_was_read_from_an_lrfu_cache(start_node, policy):
    client = start_node({"maxmemory": "4mb", "maxmemory-policy": policy}).client()
    hot = [f"hot{i}" for i in range(200)]
    client.pipeline([("SETEX", key, 1000, "x" * 1000) for key in hot])
    for turn in range(30):
        client.command("TOUCH", *hot)
        client.pipeline([("SETEX", f"{turn}:{i}", 1000, "x" * 1000) for i in range(500)])
    assert figure(client, "evicted_keys") > 10_000 and client.command("EXISTS", *hot) >= 198


@pytest.mark.parametrize("policy", slow_except("allkeys-lrm", ["allkeys-lrm", "volatile-lrm"]))
def test_only_writes_keep_a_key_in_an_lrm_cache(start_node, policy):
    client = start_node({"maxmemory": "4mb", "maxmemory-policy": policy, "maxmemory-samples": 64}).client()
    client.pipeline([("SETEX", key, 1000, 1) for key in ("read", "written")])
    wait_until("reads leave the key idle",
               lambda: client.pipeline([("GET", "read"), ("OBJECT", "IDLETIME", "read")])[1] >= 2)
    assert client.pipeline([("INCR", "written"), ("OBJECT", "IDLETIME", "written")])[1] < 2
    for turn in range(30):
        client.pipeline([("GET", "read"), *(("SETEX", f"{turn}:{i}", 1000, "x" * 1000) for i in range(500))])
    assert figure(client, "evicted_keys") > 10_000 and not client.command("EXISTS", "read")


@pytest.mark.parametrize("write, read, reply", [
    (("HSET", "f", "v"), ("HGETALL",), [b"f", b"v"]),
    (("SADD", "a"), ("SMEMBERS",), [b"a"]),
    (("PFADD", "a"), ("PFCOUNT",), 1),
])
def test_small_reads_share_the_commits_of_their_pipeline(client, write, read, reply):
    replies, commits = commits_of(client, [(words[0], i, *words[1:]) for i in range(100) for words in (write, read)])
    assert replies == [1, reply] * 100 and commits <= 20


def test_reads_of_large_values_share_the_commits_of_their_pipeline(client):
    many = range(3000)
    client.pipeline([*(("XADD", "stream", f"1-{i + 1}", "f", i) for i in many),
                     *(("GEOADD", "places", 13 + i / 1000, 52, i) for i in many),
                     *(("HSET", "hash", i, i) for i in many), ("SADD", "set", *(f"m{i}" for i in many)),
                     ("SADD", "few", "m1", "other"), ("RPUSH", "list", *many), ("SET", "n", 0)])
    short = [("XREVRANGE", "stream", "+", "-", "COUNT", 1), ("SINTER", "few", "set"), ("SUNION", "few", "few"),
             ("MGET", *range(100)), ("GEOSEARCH", "places", "FROMLONLAT", 14, 52, "BYRADIUS", 1, "km"),
             ("HSCAN", "hash", 0), ("ZSCAN", "places", 0), ("LINDEX", "list", 1500),
             ("XREAD", "STREAMS", "stream", "1-2999"), ("OBJECT", "ENCODING", "hash")]
    deferred = [("XRANGE", "stream", "-", "+", "COUNT", 300), ("HSCAN", "hash", 0, "COUNT", 300), ("DUMP", "list"),
                ("SSCAN", "set", 0, "COUNT", 300), ("LPOS", "list", 2999), ("ZRANGE", "places", 0, 299),
                ("LRANGE", "list", 0, 299), ("GEOSEARCH", "places", "FROMLONLAT", 14, 52, "BYRADIUS", 10, "km")]
    for read in short + deferred:
        alone = client.command(*read)
        replies, commits = commits_of(client, [("SET", "n", 1), read] * 20)
        assert replies == ["OK", alone] * 20 and commits <= 10, read


def test_a_long_read_that_cannot_be_deferred_is_not_left_to_the_applier(client):
    client.pipeline([*(("XADD", "s", "*", "f", "x" * 100) for _ in range(2000)), ("XGROUP", "CREATE", "s", "g", 0),
                     ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")])

    def commits(*read):
        return commits_of(client, [("INCR", "n"), read] * 20)[1]

    assert commits("XPENDING", "s", "g", "-", "+", 10) <= 10 and commits("XINFO", "STREAM", "s") <= 10
    assert commits("XPENDING", "s", "g", "IDLE", 10**9, "-", "+", 1) >= 20
    assert commits("XINFO", "STREAM", "s", "FULL", "COUNT", 0) >= 20


def test_a_deferred_read_does_not_see_the_later_writes_of_its_pipeline(client):
    client.pipeline([("HSET", "hash", *(word for i in range(600) for word in (i, 0))), ("RPUSH", "list", *[0] * 3000)])
    replies = client.pipeline([words for i in range(1, 6) for words in (
        ("HSET", "hash", 0, i), ("HVALS", "hash"), ("LSET", "list", 0, i), ("LRANGE", "list", 0, -1))])
    assert [sum(map(int, values)) for values in replies[1::2]] == [1, 1, 2, 2, 3, 3, 4, 4, 5, 5]


@pytest.mark.parametrize("through", slow_except("follower", ["node", "follower", "shard"]))
def test_watches_and_read_only_scripts_share_the_commits_of_their_pipeline(request, start_shards, through):
    key = "k"
    if through == "shard":
        shards = start_shards(2)
        server, key = shards.leader(0), shards.key_on(0)
    elif through == "follower":
        server = request.getfixturevalue("cluster").followers()[0]
    else:
        server = request.getfixturevalue("node")
    client = server.client()
    ok(client.command("FUNCTION", "LOAD", LIBRARY))
    get = ("GET", key)
    scripts = [("EVAL_RO", SCRIPT, 1, key, *get), ("EVAL", f"#!lua flags=no-writes\n{SCRIPT}", 1, key, *get),
               ("FCALL_RO", "run_read_only", 1, key, *get), ("FCALL", "run_read_only", 1, key, *get)]
    client.pipeline(scripts * 2)  # A first call may be long.
    cases = [([script], lambda n: [n]) for script in scripts] + [
        ([("WATCH", key), get, ("UNWATCH",)], lambda n: ["OK", n, "OK"]),
        ([("WATCH", key), *in_multi(get)], lambda n: ["OK", "OK", "QUEUED", [n]]),
        ([("WATCH", key), get, *in_multi(("SET", key, "x", "GET"))], lambda n: ["OK", n, "OK", "QUEUED", [n]])]
    for between, expected in cases:
        replies, commits = commits_of(client, [words for i in range(100) for words in (("SET", key, i), *between)])
        assert replies == [reply for i in range(100) for reply in ("OK", *expected(b"%d" % i))]
        assert commits <= 20, between


def test_a_read_of_a_value_that_its_pipeline_makes_large_is_not_left_to_the_applier(client):
    def commits(size, *move):
        client.pipeline([("DEL", "from", "to"), ("RPUSH", "from", *range(size))])
        replies, count = commits_of(client, [*move, ("SORT_RO", "to", "LIMIT", 0, 1), ("SET", "after", 1)])
        assert replies[-2:] == [[b"0"], "OK"]
        return count

    for move in ([("RENAME", "from", "to")], [("COPY", "from", "to")], in_multi(("RENAME", "from", "to"))):
        assert commits(20_000, *move) > 1, move
    assert min(commits(2, ("RENAME", "from", "to")) for _ in range(5)) == 1


@pytest.mark.parametrize("options", [{}, {"maxmemory": "100mb"}])
def test_scripts_from_one_template_share_the_commits_of_their_pipeline(start_node, options):
    client = start_node(options).client()

    def call(command, i):
        word = chr(97 + i % 26) + chr(97 + i // 26)
        return "EVAL", f"return redis.call([[{command}]], KEYS[1], 'it\\'s {word}' .. {i}) -- {word}", 1, "k"

    client.pipeline([call("RPUSH", 0), call("RPUSH", 1)])
    replies, commits = commits_of(client, [call("RPUSH", i) for i in range(2, 102)])
    assert replies == list(range(3, 103)) and commits <= 50
    assert client.command(*call("INFO", 0)) == b"", "another command makes another template, which is not logged"


def test_a_script_sees_the_function_that_its_pipeline_has_loaded(client):
    ok(client.command("FUNCTION", "LOAD", LIBRARY))
    call = ("FCALL", "run_read_only", 1, "k", "INCR", "k")
    client.pipeline([call] * 2)
    assert client.pipeline([("FUNCTION", "LOAD", "REPLACE", LIBRARY.replace("'no-writes'", "")), call])[1] == 1


@pytest.mark.parametrize("add, remove", [("HSET", "HDEL"), ("ZADD", "ZREM"), ("SADD", "SREM")])
def test_the_memory_of_a_collection_follows_its_elements(client, add, remove):
    elements = [f"{i:080}" for i in range(600)]

    def grow(some):
        client.pipeline([(add, "k", *{"HSET": (e, 1), "ZADD": (1, e), "SADD": (e,)}[add]) for e in some])
        return client.command("MEMORY", "USAGE", "k", "SAMPLES", 0)

    assert grow(elements[:2]) < 700
    grow(elements)
    client.command(remove, "k", *elements[2:])
    assert client.command("MEMORY", "USAGE", "k", "SAMPLES", 0) < 1000


@pytest.mark.parametrize("fields, bytes_max", [(3, 260), (100, 4600), (10_000, 550_000)])
def test_fields_that_expire_take_little_memory(client, fields, bytes_max):
    client.command("HSETEX", "k", "EX", 1000, "FIELDS", fields, *(word for i in range(fields) for word in (i, 1)))
    assert client.command("MEMORY", "USAGE", "k", "SAMPLES", 0) < bytes_max


def test_a_remembered_count_ends_with_each_change_of_the_value(client):
    client.pipeline([("PFADD", "small", *range(5000)), ("PFADD", "large", *range(9000)), ("COPY", "small", "k")])
    small, large = client.pipeline([("PFCOUNT", "small"), ("PFCOUNT", "large")])
    for change in (("PFADD", "k", *range(9000)), ("PFMERGE", "k", "large"),
                   ("SETRANGE", "k", 0, client.command("GET", "large"))):
        replies = client.pipeline([("COPY", "small", "k", "REPLACE"), ("PFCOUNT", "k"), change, ("PFCOUNT", "k")])
        assert replies[1::2] == [small, large], change[0]


@pytest.mark.parametrize("read_mode", ["lease", "readindex"])
def test_only_a_leader_without_a_lease_asks_a_quorum_for_a_followers_read(start_cluster, read_mode):
    cluster = start_cluster(STEADY | {"raft.read-mode": read_mode, "raft.follower-leases": "no"}, metrics=True)
    leader, reader = cluster.leader(), cluster.followers()[0].client()

    def sent():
        return value(scrape(leader.metrics_port), "kiwi_raft_messages_total", node=str(leader.id), type="heartbeat",
                     direction="out")

    before, begin = sent(), time.monotonic()
    for _ in range(500):
        reader.command("GET", "key")
    beyond_routine = sent() - before - 20 * (time.monotonic() - begin)
    assert (beyond_routine > 250) == (read_mode == "readindex")


def test_an_acked_trim_passes_only_the_pending_entries_before_its_end(client):
    client.pipeline([("XADD", "s", f"{i}-0", "f", "v") for i in range(1, 5001)])
    ok(client.command("XGROUP", "CREATE", "s", "g", 0))
    client.command("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")
    client.command("XACK", "s", "g", "3-0", "20-0", "21-0")
    ok(client.command("CONFIG", "SET", "storage.apply-work-limit", 10_000))
    assert client.command("XTRIM", "s", "MAXLEN", 4998, "ACKED") == 2
    assert [entry[0] for entry in client.command("XRANGE", "s", 19, 21)] == [b"19-0", b"21-0"]


def test_info_counts_many_connections(node, client):
    with contextlib.ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(node.client()).command("SUBSCRIBE", "news")
        wait_until("all are counted", lambda: figure(client, "pubsub_clients") == 300)
    wait_until("none is left", lambda: figure(client, "pubsub_clients") == 0)


def waste_memory(start_node, add, remove, size=600):
    """Returns a client of a node that has added 36 MB by Lua calls with `i` and `text`, and removed nine tenths."""
    client = start_node({"active-defrag-ignore-bytes": "1mb", "active-defrag-cycle-min": 25}).client()
    loop = f"local text = ARGV[1] for i = 1, {36_000_000 // size} do"
    ok(client.command("EVAL", f"{loop} redis.call({add}) end", 0, "x" * size))
    ok(client.command("EVAL", f"{loop} if i % 10 > 0 then redis.call({remove}) end end", 0, "x" * size))
    return client


def test_activedefrag_rests_if_it_gains_nothing(start_node):
    # The records of IDMP cannot move.
    client = waste_memory(start_node, "'XADD', i % 10, 'IDMP', i % 1000, i .. text, '*', 'f', 1", "'DEL', i % 10")
    if "jemalloc" not in info(client)["mem_allocator"]:
        pytest.skip("this allocator wastes nothing")
    ok(client.command("CONFIG", "SET", "activedefrag", "yes"))
    running = []
    wait_until("it rests", lambda: time.sleep(0.1) or running.append(figure(client, "active_defrag_running"))
               or running[-5:] == [0] * 5)
    assert figure(client, "allocator_frag_bytes") > 12e6


@pytest.mark.parametrize("add, remove, size", [("'SET', i, text", "'DEL', i", 600),
                                               ("'SET', i, text", "'DEL', i", 1700),
                                               ("'HSET', i % 7, i, text", "'HDEL', i % 7, i", 600),
                                               ("'ZADD', i % 7, i, i .. text", "'ZREM', i % 7, i .. text", 600),
                                               ("'RPUSH', i % 10, text", "'DEL', i % 10", 2500),
                                               ("'XADD', i, '1-1', 'f', text", "'DEL', i", 1000)])
def test_activedefrag_returns_memory_and_changes_no_data(start_node, add, remove, size):
    client = waste_memory(start_node, add, remove, size)
    jemalloc = "jemalloc" in info(client)["mem_allocator"]  # Sanitizers bring an allocator that wastes nothing.
    digest = client.command("DEBUG", "DIGEST")
    wait_until("memory is wasted", lambda: not jemalloc or figure(client, "allocator_frag_bytes") > 25e6)
    assert figure(client, "active_defrag_hits") == 0
    ok(client.command("CONFIG", "SET", "activedefrag", "yes"))
    wait_until("it is returned", lambda: ok(client.command("SET", "busy", 1, "PX", 1))
               and figure(client, "allocator_frag_bytes") < 12e6)
    client.command("DEL", "busy")
    assert client.command("DEBUG", "DIGEST") == digest and bool(figure(client, "active_defrag_hits")) == jemalloc


def test_the_metrics_count_the_keys_of_all_databases(start_node):
    node = start_node({"metrics.port": free_port()})
    node.command("MSET", "a", 1, "b", 2)
    node.command("SET", "c", 3, db=1)
    wait_until("they are counted", lambda: value(scrape(node.metrics_port), "kiwi_keys") == 3)


@pytest.mark.parametrize("limit, counter", [
    ({"maxmemory-clients": "16mb"}, "evicted_clients"),
    ({"client-output-buffer-limit": "normal 16mb 0 0"}, "client_output_buffer_limit_disconnections")])
@pytest.mark.parametrize("call", [("EVAL_RO", "return redis.call('GET', KEYS[1])"),
                                  ("EVAL", "redis.call('INCR', 'calls') return redis.call('GET', KEYS[1])")])
def test_the_replies_of_scripts_in_one_commit_obey_the_limits_of_clients(start_node, limit, counter, call):
    node = start_node(limit)
    ok(node.command("SET", "large", "x" * (4 << 20)))
    node.command(*call, 1, "missing")  # The script is known as a short one.
    with node.client() as client, contextlib.suppress(ConnectionError):
        client.pipeline([("SET", "key", 1), *[(*call, 1, "large")] * 100])
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    assert node.command("GET", "key") == b"1"
    assert int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) < 200 << 10
    assert figure(node, counter) == 1
