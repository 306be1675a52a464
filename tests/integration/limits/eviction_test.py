"""Keys are evicted as maxmemory-policy says, and all nodes evict the same ones."""
import threading
import time

import pytest

from testing import full_cache
from testing.cluster import STEADY, wait_equal
from testing.resp import RespError, encode, info, ok
from testing.suites import slow_except
from testing.wait import wait_until

LIMIT = 8_000_000
VALUE = "x" * 1000
KEYS = 30_000  # more than three times as many as fit


def options(policy):
    return {"maxmemory": LIMIT, "maxmemory-policy": policy}


def fill(client, prefix="k", keys=KEYS, more=()):
    for begin in range(0, keys, 100):
        replies = client.pipeline([("SET", f"{prefix}{i}", VALUE, *more) for i in range(begin, begin + 100)])
        assert replies == ["OK"] * 100, next(r for r in replies if r != "OK")


def used(client):
    return int(info(client, "memory")["used_memory_dataset"])


def expect_within_limit(client):
    wait_until("the data are below maxmemory", lambda: used(client) <= LIMIT * 1.02)


@pytest.mark.slow
def test_lru_evicts_old_keys_first(start_node):
    node = start_node(options("allkeys-lru"))
    client = node.client()
    fill(client, keys=3000)
    loved = [f"k{i}" for i in range(0, 3000, 30)]
    for begin in range(0, KEYS, 500):
        fill(client, f"n{begin}:", 500)
        if begin % 5000 == 0:  # Access times have a resolution of one second.
            moment = client.command("TIME")[0]
            wait_until("the next second", lambda m=moment: client.command("TIME")[0] != m, pause=0.05)
        client.pipeline([("GET", key) for key in loved])
    kept = sum(client.pipeline([("EXISTS", key) for key in loved]))
    others = sum(client.pipeline([("EXISTS", f"k{i}") for i in range(1, 3000, 30)]))
    assert kept >= 95 and others <= 20, (kept, others)
    assert int(info(client, "stats")["evicted_keys"]) > KEYS / 2
    expect_within_limit(client)


@pytest.mark.slow
def test_lfu_keeps_frequent_keys(start_node):
    node = start_node(options("allkeys-lfu"))
    client = node.client()
    fill(client, keys=1000)
    for _ in range(300):
        client.pipeline([("GET", f"k{i}") for i in range(100)])
    # Each counter grows by chance; the mean hardly differs between runs.
    counters = client.pipeline([("OBJECT", "FREQ", f"k{i}") for i in range(100)])
    assert sum(counters) / 100 > 10, counters
    fill(client, "n")
    kept = sum(client.pipeline([("EXISTS", f"k{i}") for i in range(100)]))
    assert kept >= 95, kept


@pytest.mark.parametrize("policy", ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"])
@pytest.mark.slow
def test_volatile_policies_evict_only_keys_with_a_ttl(policy, start_node):
    node = start_node(options(policy))
    client = node.client()
    fill(client, "forever", 2000)
    fill(client, "soon", 1000, ("EX", 1000))
    fill(client, "late", 20_000, ("EX", 100_000))
    assert client.command("EXISTS", *[f"forever{i}" for i in range(2000)]) == 2000, policy
    if policy == "volatile-ttl":
        assert client.command("EXISTS", *[f"soon{i}" for i in range(1000)]) < 50
    client.command("CONFIG", "SET", "maxmemory-policy", "noeviction")
    reply = [r for r in client.pipeline([("SET", f"x{i}", VALUE) for i in range(10_000)]) if r != "OK"]
    assert reply and reply[0].startswith("OOM "), "noeviction refuses"
    client.command("CONFIG", "SET", "maxmemory-policy", policy)
    client.pipeline([("PERSIST", f"{name}{i}") for name in ("soon", "late") for i in range(20_000)])
    reply = client.pipeline([("SET", f"x{i}", VALUE) for i in range(10_000)])[-1]
    assert isinstance(reply, RespError) and reply.startswith("OOM "), "no key is left that may go"


@pytest.mark.smoke
def test_a_lower_limit_takes_effect(start_node):
    node = start_node({"maxmemory-policy": "allkeys-random"})
    client = node.client()
    fill(client)
    assert used(client) > 3 * LIMIT
    assert client.command("CLIENT", "PAUSE", 100_000, "WRITE") == "OK"
    assert client.command("CONFIG", "SET", "maxmemory", LIMIT) == "OK"
    time.sleep(0.3)  # three rounds
    assert client.command("DBSIZE") == KEYS, "no key goes while clients are paused"
    assert client.command("CLIENT", "UNPAUSE") == "OK"
    expect_within_limit(client)
    assert client.command("DBSIZE") > 3000, "no more than needed goes"


@pytest.mark.slow
def test_large_values_fit(start_node):
    node = start_node(options("allkeys-lru"))
    client = node.client()
    fill(client)
    before = client.command("DBSIZE")
    assert client.command("SET", "huge", "x" * (LIMIT + 1)).startswith("OOM "), "it can never fit"
    assert client.command("DBSIZE") > before * 0.9, "nothing goes for it"
    assert client.command("SETRANGE", "large", LIMIT // 2, "x") == LIMIT // 2 + 1
    *_, made = client.pipeline([("MULTI",), ("SETRANGE", "other", LIMIT // 2, "x"), ("SET", "a", 1), ("EXEC",)])
    assert made == [LIMIT // 2 + 1, "OK"], made
    expect_within_limit(client)


def test_all_nodes_evict_the_same_keys(start_cluster):
    cluster = start_cluster(STEADY | options("allkeys-lru"))

    def run(server, prefix):
        with server.client() as client:
            fill(client, prefix, 4000)

    threads = [threading.Thread(target=run, args=(s, f"{i}:"), daemon=True) for i, s in enumerate(cluster.servers)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    wait_equal(cluster.servers)
    last = cluster.servers[0]
    last.kill()
    last.start()
    wait_equal(cluster.servers)
    with last.client() as client:
        expect_within_limit(client)


def test_writes_that_outrun_the_headroom_stay_on_their_loop(start_node):
    """A batch that moves to a worker is taken from a queue a second time."""
    node = start_node(options("allkeys-lru") | {"storage.backend": "memory", "runtime.network-threads-max": 1})
    control, clients = node.client(), [node.client() for _ in range(40)]
    fill(control, keys=8000)
    before = info(control)
    for burst in range(5):
        node.pause()
        for number, client in enumerate(clients):
            client.send(b"".join(encode("SET", f"{burst}:{number}:{i}", VALUE) for i in range(8)))
        node.resume()
        assert {client.read() for client in clients for _ in range(8)} == {"OK"}
    after = info(control)
    grown = {name: int(after[name]) - int(before[name])
             for name in ("evicted_keys", "requests_normal", "total_reads_processed")}
    assert grown["evicted_keys"] > 1000
    assert grown["requests_normal"] < 1.25 * grown["total_reads_processed"], grown
    expect_within_limit(control)


@pytest.mark.parametrize("policy", ["allkeys-lfu", "volatile-ttl"])
def test_a_hash_tag_does_not_shield_keys_from_eviction(start_node, policy):
    client = start_node(options(policy) | {"lfu-log-factor": 0}).client()
    fill(client, "hot", 200, ("EX", 100_000))
    hot = [f"hot{i}" for i in range(200)]
    client.pipeline([("TOUCH", *hot)] * 10)
    fill(client, "{cold}", 10_000, ("EX", 1000))
    assert int(info(client, "stats")["evicted_keys"]) > 1000
    assert client.command("EXISTS", *hot) >= 190


def test_a_key_keeps_its_history_when_its_encoding_changes(start_node):
    client = start_node(options("allkeys-lfu") | {"lfu-log-factor": 0, "lfu-decay-time": 0}).client()
    for write in (("SADD", "set"), ("HSET", "hash", "f"), ("ZADD", "zset", 1), ("RPUSH", "list"), ("APPEND", "string")):
        key = write[1]
        client.pipeline([(*write, 1), ("EXPIRE", key, 1000), *[("TOUCH", key)] * 50, (*write, "x" * 20_000)])
        assert client.command("OBJECT", "FREQ", key) >= 50, key
        assert client.command("TTL", key) > 0, key


@pytest.mark.parametrize("size", slow_except(1, [1, 3]))
def test_a_queue_beside_a_full_cache_loses_no_job(start_cluster, size):
    pop_and_reserve = """local job = redis.call('LPOP', KEYS[1])
                         redis.call('ZADD', KEYS[2], ARGV[1], job)
                         return job"""
    cluster = start_cluster(full_cache.OPTIONS, size)
    jobs = [b"%d %s" % (number, b"x" * 2000) for number in range(300)]
    with full_cache.full_cache(cluster.servers):
        clients = [server.client() for server in cluster.servers]
        for number, job in enumerate(jobs):
            assert clients[number % size].command("RPUSH", "jobs", job) == 1
            assert clients[number // 3 % size].command("EVAL", pop_and_reserve, 2, "jobs", "reserved", number) == job
    assert clients[0].command("ZRANGE", "reserved", 0, -1) == jobs


@pytest.mark.parametrize("add", [("RPUSH",), ("SADD",), ("ZADD", 1), ("XADD", "*", "field")], ids=lambda add: add[0])
def test_elements_of_16_kb_take_the_memory_that_is_counted(start_node, add):
    client = start_node({"storage.backend": "memory"}).client()
    before = info(client, "memory")
    for i in range(2000):
        ok(client.command(add[0], i % 20, *add[1:], b"%16000d" % i))

    def counted():
        after = info(client, "memory")
        pages, data = (int(after[name]) - int(before[name]) for name in ("allocator_active", "used_memory_dataset"))
        return pages < 1.15 * data
    wait_until("the allocator holds little more than the data", counted)
