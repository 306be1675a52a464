"""With default options, a full cache survives in its container, and fills again: `make verify SUITE=stress`.

Each node has its own memory cgroup. A cache under pressure may refuse writes and disconnect slow readers, but must
accept ordinary writes again afterwards. Each test prints the peak of every node, and its last INFO before it.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import threading
import time

import pytest

from testing.cgroups import memory_cgroups
from testing.cluster import Cluster
from testing.resp import RespError, encode, info, ok, unanswered
from testing.server import REPORT_UNKNOWN, Server
from testing.wait import join_all, wait_until

MB = 1 << 20
CACHE = {"storage.backend": "memory", **REPORT_UNKNOWN}  # A node without a leader then keeps its connections.
ORDINARY_BYTES = 1000
KEY_OVERHEAD_BYTES = 60  # An estimate, which only sizes the load.
WRITERS = 4
DEADLINE_SECONDS = 600
REPORTED = ("used_memory", "used_memory_dataset", "allocator_active", "allocator_resident", "mem_clients_normal",
            "used_memory_raft_log", "search_used_memory_indexes")

pytestmark = [pytest.mark.suite("stress"), pytest.mark.needs("root"), pytest.mark.exclusive,
              pytest.mark.parametrize("limit", [
                  pytest.param(256 * MB, id="256mb"),
                  pytest.param(2048 * MB, id="2gb", marks=pytest.mark.suite("stress", full=True))])]
both_sizes = pytest.mark.parametrize("nodes", [1, 3], ids=["single", "three"])


@contextlib.contextmanager
def report_peak(node, group, limit):
    """Samples the cgroup and INFO in separate threads, because a node at its limit may stop answering."""
    done, latest, peak = threading.Event(), {}, (0, {})

    def sample_cgroup():
        nonlocal peak
        while not done.wait(0.01):
            if (usage := group.unreclaimable_bytes()) > peak[0]:
                peak = usage, latest

    def sample_info():
        nonlocal latest
        while not done.wait(0.1):
            with contextlib.suppress(OSError, AttributeError):  # The node is down, or replies with an error.
                latest = info(node)

    threads = [threading.Thread(target=target, daemon=True) for target in (sample_cgroup, sample_info)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        join_all(threads)
        usage, fields = peak
        print(f"\nnode {node.id} ({fields.get('raft_role')}): {'KILLED' if group.kills() else 'alive'}, "
              f"peak {usage / limit:.0%} of the limit; in MB:",
              *(f"{name}={int(fields[name]) // MB}" for name in REPORTED if name in fields), end="")


class Cache:
    """Writes random values to a running cluster. Keys are numbered, and amounts are shares of maxmemory."""

    def __init__(self, cluster, chance):
        self.cluster = cluster
        self.chance = chance
        self.maxmemory = int(info(cluster.leader(), "memory")["maxmemory"])
        assert self.maxmemory, "the nodes see the limit of their cgroup"
        self.refusals = collections.Counter()
        self._noise = chance.randbytes(2 * MB)
        self._next_key = 0

    def leader(self):
        """Works like Cluster.leader(), but fails at once if a node has been killed."""
        return wait_until("all nodes know one leader", lambda: all(node.check_alive() for node in self.cluster.servers)
                          and self.cluster.agreed_leader())

    def value(self, number, size):
        start = number * 7919 % MB
        return self._noise[start:start + size]

    def accepted(self, replies):
        """Returns true if no reply is an error. Only a lack of memory or of a leader may cause one."""
        codes = [reply.split()[0] for reply in replies if isinstance(reply, RespError)]
        assert set(codes) <= {"OOM", "LOADING"}, {reply for reply in replies if isinstance(reply, RespError)}
        self.refusals.update(codes)
        return not codes

    def write(self, size, share, command=None):
        """Pipelines new keys to the leader at full speed, and returns their numbers. `command` replaces SET."""
        command = command or (lambda number: ("SET", number, self.value(number, size)))
        depth = max(1, MB // 4 // (size + KEY_OVERHEAD_BYTES))
        first = self._next_key
        self._next_key += int(self.maxmemory * share) // (size + KEY_OVERHEAD_BYTES)
        numbers, leader = range(first, self._next_key), self.leader()

        def write_part(part):
            with leader.client() as client:
                for start in range(0, len(part), depth):
                    self.accepted(client.pipeline([command(number) for number in part[start:start + depth]]))

        with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(write_part, (numbers[writer::WRITERS] for writer in range(WRITERS))))
        return numbers

    def write_until(self, what, condition, size=ORDINARY_BYTES, command=None):
        """Writes until condition() holds after a round in which all writes succeeded."""
        def reached():
            refused = self.refusals.total()
            self.write(size, 1 / 16, command)
            return self.refusals.total() == refused and condition()
        wait_until(what, reached, DEADLINE_SECONDS, pause=0)

    def figures(self, name):
        return [int(info(node)[name]) for node in self.cluster.servers]

    def fill(self, size=ORDINARY_BYTES, command=None):
        self.write_until("the cache evicts", lambda: any(self.figures("evicted_keys")), size, command)

    def assert_recovers(self):
        """Keys and indexes must take 90 % of maxmemory. The buffers in used_memory could hide a drained cache."""
        def is_full():
            held = map(sum, zip(self.figures("used_memory_dataset"), self.figures("search_used_memory_indexes")))
            return min(held) >= 0.9 * self.maxmemory
        self.write(ORDINARY_BYTES, 1 / 4)
        self.write_until("the cache accepts writes and is full again", is_full)


@pytest.fixture
def cache(limit, nodes, chance):
    with memory_cgroups(nodes, limit) as groups, contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(CACHE, nodes)))
        for node, group in zip(cluster.servers, groups):
            node.launcher = group.launcher()
            stack.enter_context(report_peak(node, group, limit))
        cache = Cache(cluster.start(), chance)
        yield cache
        print(f"\nmaxmemory {cache.maxmemory // MB} MB, refused writes: {dict(cache.refusals)}", end="")
        assert not any(group.kills() for group in groups), "the kernel has killed a node"


@pytest.mark.parametrize("nodes, through", [(1, "leader"), (3, "leader"), (3, "follower")],
                         ids=["single", "three-leader", "three-follower"])
def test_burst_of_writers(cache, through):
    cache.fill(20_000)
    target = cache.leader() if through == "leader" else cache.cluster.followers()[0]
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(target.client()) for _ in range(4000)]
        cache.accepted([writer.command("PING") for writer in writers])
        for turn in range(3):
            # The target finds all requests at once. Its peers pause too, or they would elect another leader.
            for node in cache.cluster.servers:
                node.pause()
            for number, writer in enumerate(writers):
                writer.send(encode("SET", f"burst:{turn}:{number}", cache.value(number, 20_000)))
            for node in cache.cluster.servers:
                node.resume()
            cache.accepted([writer.read() for writer in writers])
            cache.assert_recovers()


def test_a_rolling_restart_lowers_the_limit(limit, chance):
    with memory_cgroups(3, 2 * limit) as groups, contextlib.closing(Cluster(CACHE)) as cluster:
        for node, group in zip(cluster.servers, groups):
            node.launcher = group.launcher()
        cache = Cache(cluster.start(), chance)
        cache.fill(20_000)
        for node, group in zip(cluster.servers, groups):
            node.stop()
            group.set_limit(limit // 2)
            node.start(wait=False)
            wait_until("the node votes again", lambda: node.check_alive() and node.status().get("ready") == "yes",
                       DEADLINE_SECONDS)
            assert int(info(node)["used_memory_dataset"]) > limit // 8, "the cache is still warm"
            cache.write(20_000, 1 / 2)
        wait_until("maxmemory has followed", lambda: max(cache.figures("maxmemory")) < limit // 2)
        Cache(cluster, chance).assert_recovers()


@both_sizes
def test_shifting_value_sizes(cache):
    survivors = []  # Reads keep these keys from being evicted, so that the pages of earlier sizes stay in use.
    for size in (100, 1000, 16 << 10, 200_000, 100):
        print(f"{size} bytes", end=", ", flush=True)
        for _ in range(5):
            survivors += cache.write(size, 1 / 4)[::32]
            with cache.leader().client() as client:
                for start in range(0, len(survivors), 1000):
                    cache.accepted([client.command("TOUCH", *survivors[start:start + 1000])])
    cache.assert_recovers()


@both_sizes
def test_large_replies_to_slow_readers(cache, limit):
    cache.fill()
    fields = [word for number in range(1000) for word in (number, cache.value(number, 1000))]
    ok(cache.leader().command("HSET", "hash", *fields))
    ok(cache.leader().command("SET", "string", cache.value(0, MB)))
    with contextlib.ExitStack() as stack:
        # One reply of a megabyte for each reader would take half of the container. Each asks for 16.
        readers = [stack.enter_context(node.client())
                   for node in cache.cluster.servers for _ in range(limit // (2 * MB))]
        for number, reader in enumerate(readers):
            reader.send((encode("HGETALL", "hash") if number % 2 else encode("GET", "string")) * 16)
        for _ in range(8):
            for reader in readers:
                with contextlib.suppress(ConnectionError):
                    if not unanswered(reader):
                        reader.sock.recv(64 << 10)
            cache.write(ORDINARY_BYTES, 1 / 16)
    cache.assert_recovers()


@both_sizes
def test_mass_expiry(cache):
    begin = time.time()
    cache.fill(300)
    due = 2 * time.time() - begin + 2  # Replacing the keys takes about as long as writing them did.

    def command(number):
        return "SET", number, cache.value(number, 300), *(("PXAT", int(due * 1000)) if number % 16 else ())

    cache.write(300, 1, command)
    wait_until("the keys are due", lambda: time.time() > due, DEADLINE_SECONDS)
    # Larger values do not fit between the keys that remain.
    cache.write_until("no key with a TTL is left",
                      lambda: ",expires=0," in info(cache.leader(), "keyspace")["db0"], 4000)
    cache.assert_recovers()


@both_sizes
def test_search_index(cache):
    texts = [" ".join(f"w{cache.chance.randrange(50_000)}" for _ in range(20)) for _ in range(10_000)]

    def command(number):
        return ("HSET", f"doc:{number}", "tag", f"t{number % 100}", "price", number, "text", texts[number % len(texts)],
                "body", cache.value(number, 800))

    cache.fill(command=command)
    ok(cache.leader().command("FT.CREATE", "index", "PREFIX", 1, "doc:", "SCHEMA", "tag", "TAG",
                              "price", "NUMERIC", "text", "TEXT"))
    cache.write_until("the index is built", lambda: not any(cache.figures("search_building_indexes")), command=command)
    cache.write(ORDINARY_BYTES, 1, command)
    for node in cache.cluster.servers:
        assert ok(node.command("FT.SEARCH", "index", "@tag:{t7}", "NOCONTENT"))[0] > 0
    cache.assert_recovers()


@pytest.mark.parametrize("nodes", [3], ids=["three"])
def test_join_under_writes(cache):
    cache.fill()
    member = cache.cluster.followers()[0]
    member.kill()
    member.start(wait=False)
    cache.write_until(f"{member} has copied the data", lambda: member.status().get("ready") == "yes")
    cache.assert_recovers()


def test_a_durable_node_without_maxmemory_refuses_writes(limit, chance):
    with memory_cgroups(1, limit) as (group,), contextlib.closing(Server({"raft.fsync": "no"})) as node:
        node.launcher = group.launcher()
        keys, value = itertools.count(), chance.randbytes(100_000)
        with node.start().client() as client:
            wait_until("a write is refused", lambda: "OOM" in str(client.command("SET", next(keys), value)),
                       DEADLINE_SECONDS, pause=0)
            assert client.command("DBSIZE") == next(keys) - 1
            wait_until("the node reports it", lambda: client.command("SET", next(keys), value) != "OK" and
                       "memory-pressure" in node.conditions(), pause=0)
            ok(client.command("FLUSHALL"))
            wait_until("writes succeed again", lambda: client.command("SET", "key", value) == "OK")
        assert not group.kills()


@pytest.mark.parametrize("factor", [1, 16])
def test_a_durable_node_evicts_if_maxmemory_fills_its_container(limit, factor, chance):
    options = {"raft.fsync": "no", "maxmemory": factor * limit, "maxmemory-policy": "allkeys-lru"}
    with memory_cgroups(1, limit) as (group,), contextlib.closing(Server(options)) as node:
        node.launcher = group.launcher()
        value = chance.randbytes(100_000)
        with node.start().client() as client:
            for key in range(limit * 3 // 2 // len(value)):
                wait_until("the write succeeds", lambda: client.command("SET", key, value) == "OK")
        assert not group.kills()
