"""Measures from outside what a server spends on a call and on a value, and compares that with the four bounds.

Each measurement returns {what: share of its allowance}, so a share above 1 is a fault. The allowances are generous:
a fault multiplies the long argument by the number of repeats, which exceeds them many times.
"""
import contextlib
import functools
import math
import resource
import time

from matrix.stretches import FULL, KEY, silently
from testing.cluster import STEADY, Cluster
from testing.contexts import LIBRARY, in_multi
from testing.resp import info, ok
from testing.server import NO_DISK, ServerFailure
from testing.shards import Shards, key_slot
from testing.wait import wait_until

MB = 1 << 20
WORK = 200_000
GROWTH = 4 * MB
REPEAT = "redis.call('DEL', 'logged') while true do redis.pcall(unpack(ARGV)) end"
EMPTY_LOOP = "redis.call('DEL', 'logged') while true do end"
CALL = "redis.call('DEL', 'logged') redis.pcall(unpack(ARGV))"
SET_WORK = ("CONFIG", "SET", "storage.apply-work-limit")
SHELF = 9  # The database that keeps the value from which each call gets its copies.
COPIES = 3


def processor_seconds(node):
    return time.clock_gettime(~node.process.pid << 3 | 2)  # This is how clock_getcpuclockid makes the clock's id.


def has_jemalloc(client):
    """Returns false with a sanitizer, whose allocator retains freed memory and reserves terabytes of addresses."""
    return "jemalloc" in info(client, "memory")["mem_allocator"]


def confine(node):
    """Makes a runaway allocation fail before it endangers the machine."""
    limit = node.data_bytes() + 1500 * MB
    resource.prlimit(node.process.pid, resource.RLIMIT_DATA, (limit, limit))


def seconds_per_work(node, client):
    """Returns the processor time of one unit of work, which is an instruction of Lua.

    A sanitizer slows the commands down severalfold, but not the Lua library. Such a build has no unit of time, and
    runs the cells only to find memory errors, crashes and hangs.
    """
    if not has_jemalloc(client):
        return math.inf

    def loop():
        before = processor_seconds(node)
        client.command("EVAL", EMPTY_LOOP, 0)
        return processor_seconds(node) - before
    limit = client.command("CONFIG", "GET", SET_WORK[-1])[1]
    ok(client.command(*SET_WORK, 10 * WORK))
    seconds = min(loop() for _ in range(5))
    ok(client.command(*SET_WORK, limit))
    return seconds / (10 * WORK)


def work_of(elements, size):
    """Returns the price of reading so many elements and bytes, as in commands/core/budget.h."""
    return 100 * elements + size // 16


def lowest(measure, tries=3):
    """Measures again while a share is above 1, since interruptions and background work only add to it."""
    shares = measure()
    for _ in range(tries - 1):
        if max(shares.values()) > 1:
            shares = {what: min(share, shares[what]) for what, share in measure().items()}
    return shares


@functools.lru_cache(maxsize=4)
def encoded(recipe):
    return silently(recipe.requests(FULL))


def in_transaction(args):
    size = sum(map(len, args)) + 100 * len(args)
    return in_multi(*[args] * max(2, min(400, MB // size)))


CONTEXTS = {"plain": lambda args: [args], "multi": in_transaction, "script": lambda args: [("EVAL", REPEAT, 0, *args)],
            "once": lambda args: [("ONCE", "receipt", 1000, *args)],
            # The small limit of work would often end a call before it shows how much memory it can take.
            "leisure": lambda args: [(*SET_WORK, 250 * WORK), ("EVAL", CALL, 0, *args), (*SET_WORK, WORK)]}


class ApplyMeter:
    """A leader, which has the client, and a follower, which applies the log as a restart would. Budgets are small."""

    def __init__(self):
        self._start()
        self._unit = seconds_per_work(self._nodes["leader"], self._client)

    def _start(self):
        self._cluster = Cluster({**STEADY, **NO_DISK, "storage.apply-work-limit": WORK,
                                 "storage.apply-growth-limit": GROWTH}).start()
        self._cluster.followers()[1].stop()
        self._nodes = {"leader": self._cluster.leader(), "follower": self._cluster.followers()[0]}
        self._client, self._witness = (node.client() for node in self._nodes.values())
        ok(self._witness.command("SELECT", SHELF))
        self._measures_memory = has_jemalloc(self._client)
        for node in self._nodes.values() if self._measures_memory else ():
            confine(node)
        self._shelved = None

    def _run(self, requests):
        """Returns when both nodes have applied the encoded requests."""
        self._client.send(requests)
        ok(self._client.read())
        if not ok(self._witness.command("EXISTS", KEY)):
            self._shelved = None

    def _spend(self, requests):
        """Returns the processor time and the peak growth of the memory of each node."""
        requests, before = silently(requests), {}
        for role, node in self._nodes.items():
            node.forget_peak()
            before[role] = node.peak_bytes(), processor_seconds(node)
        self._run(requests)
        return {role: (processor_seconds(node) - before[role][1], node.peak_bytes() - before[role][0])
                for role, node in self._nodes.items()}

    def _fill(self, recipe, keys):
        if self._shelved != recipe:
            self._run(silently([("FLUSHALL", "SYNC"), ("FUNCTION", "LOAD", "REPLACE", LIBRARY), ("SELECT", SHELF)]))
            self._run(encoded(recipe))
            self._shelved, self._value_bytes = recipe, self._client.command("MEMORY", "USAGE", KEY) or 0
        self._run(silently([("SELECT", 0), ("FLUSHDB", "SYNC"), ("SELECT", SHELF),
                            *(("COPY", KEY, key, "DB", 0) for key in keys), ("SELECT", 0)]))

    def measure(self, call, context, recipe):
        """Runs the call in one of CONTEXTS, with the recipe's value at each key that it reads."""
        requests, keys = CONTEXTS[context](call.args(FULL)), call.keys(FULL)
        try:
            return lowest(lambda: self._measure(requests, recipe, keys))
        except OSError:
            for node in self._nodes.values():
                with contextlib.suppress(ServerFailure):  # The test's supervisor reports it.
                    node.kill()
            self._start()
            return {"a node crashed or hung": float("inf")}

    def _measure(self, requests, recipe, keys):
        self._fill(recipe, keys)
        words = [word for request in requests for word in request]
        size = sum(len(word) for word in words if isinstance(word, bytes)) + len(keys) * self._value_bytes
        # An argument counts as several elements, because it may take a search of a packed value or of a stream's leaf.
        free_work = work_of(6 * len(words) + len(keys) * FULL.many, size)
        charged = requests[0][-1] if requests[0][:-1] == SET_WORK else WORK
        shares = {}
        for role, (seconds, peak) in self._spend(requests).items():
            shares[f"time on the {role}"] = seconds / self._unit / (30 * charged + 10 * free_work)
            if self._measures_memory:
                shares[f"peak on the {role}"] = peak / (16 * MB + 4 * GROWTH + 8 * size + 500 * len(words))
            if peak > 16 * MB:  # Free pages that are still resident would hide the next peak.
                self._nodes[role].command("MEMORY", "PURGE")
        return shares


class StorageMeter:
    """A node that stores data, and the target of its MIGRATE. The first must run without jemalloc's thread caches."""

    def __init__(self, node, target):
        self._node, self._target, self._client = node, target, node.client()
        self._measures_memory = has_jemalloc(self._client)
        if self._measures_memory:
            confine(node)
        self._unit = seconds_per_work(node, self._client)

    def _seconds(self, *command):
        before = processor_seconds(self._node)
        reply = self._client.command(*command)
        return processor_seconds(self._node) - before, reply

    def _memory(self):
        """Returns the bytes that the allocator holds, and the bytes that count against maxmemory."""
        def settled():
            fields = info(self._client, "memory")
            return fields["lazyfree_pending_objects"] == "0" and fields
        fields = wait_until("all values are freed", settled, pause=0.002)
        return int(fields["used_memory"]) - int(fields["used_memory_raft_log"]), int(fields["used_memory_dataset"])

    def _build(self, requests):
        self._client.send(requests)
        self._client.read()

    def _clear(self):
        """Removes all data. Returns the bytes that the allocator got back, and the bytes that had been charged."""
        before = self._memory()
        self._build(silently([("FLUSHALL", "SYNC"), ("FUNCTION", "FLUSH", "SYNC"), ("SCRIPT", "FLUSH", "SYNC")]))
        return [old - new for old, new in zip(before, self._memory())]

    def measure_value(self, recipe, key):
        """Measures the recipe's value under the name `key`, and some copies of it."""
        copies = [("COPY", KEY, f"copy{i}") for i in range(COPIES)]
        return self.measure(encoded(recipe), silently([*copies, ("RENAME", KEY, key)]), key=key)

    def measure(self, *requests, key=None):
        """Measures whatever the encoded requests store."""
        return lowest(lambda: self._measure(requests, key))

    def _measure(self, requests, key):
        shares = {}
        for request in requests:
            self._build(request)
        held, charged = self._clear()
        for request in requests:
            self._build(request)

        def spend(what, *command):
            seconds, reply = self._seconds(*command)
            shares[f"time of {what}"] = seconds / self._unit / (100 * WORK + 10 * charged)
            return ok(reply)
        allowed = 1.25 * charged + (128 << 10)
        spend("the digest", "DEBUG", "DIGEST")
        spend("saving and loading", "DEBUG", "RELOAD")
        shares["checkpoint bytes"] = next(self._node.folder.glob("state*/checkpoint")).stat().st_size / allowed / 2
        if key and (dump := spend("DUMP", "DUMP", key)):
            shares["DUMP bytes"] = len(dump) / allowed
            spend("MIGRATE", "MIGRATE", "127.0.0.1", self._target.port, key, 0, 60000, "COPY", "REPLACE")
            spend("RESTORE", "RESTORE", key, 0, dump, "REPLACE")
            ok(self._target.command("FLUSHALL"))
        reloaded, charged_again = self._clear()
        if self._measures_memory:
            shares["memory"] = held / allowed
            shares["memory after a reload"] = reloaded / (1.25 * charged_again + (128 << 10))
        shares["charge after a reload"] = charged_again / allowed / 1.5
        return shares


class MigrationMeter:
    """Two shards that pass a slot back and forth. Their logs are in memory, so the peak covers the bytes sent."""

    def __init__(self):
        self._shards = Shards(balanced=False, args=NO_DISK).start()
        self._nodes, self._owner = self._shards.servers, 0
        with self._nodes[0].client() as client:
            self._unit = seconds_per_work(self._nodes[0], client)
            self._measures_memory = has_jemalloc(client)
        for node in self._nodes if self._measures_memory else ():
            confine(node)

    def measure(self, recipe, suffix):
        """Moves the recipe's value under a name that ends with `suffix`."""
        key = b"{%s}%s" % (KEY, suffix)
        with self._nodes[self._owner].client() as client:
            client.send(silently([("FLUSHALL", "SYNC")]) + encoded(recipe) + silently([("RENAME", KEY, key)]))
            ok([client.read() for _ in range(3)][-1])
            charged = ok(client.command("MEMORY", "USAGE", key)) or 0
        return lowest(lambda: self._move(charged))

    def _move(self, charged):
        for node in self._nodes:
            node.command("MEMORY", "PURGE")
            node.forget_peak()
        before = [(processor_seconds(node), node.peak_bytes()) for node in self._nodes]
        self._shards.migrate(self._owner, 1 - self._owner, key_slot(KEY), key_slot(KEY))
        self._owner = 1 - self._owner
        seconds = max(processor_seconds(node) - old for node, (old, _) in zip(self._nodes, before))
        peak = max(node.peak_bytes() - old for node, (_, old) in zip(self._nodes, before))
        return {"time of a slot migration": seconds / self._unit / (200 * WORK + 10 * charged),
                "peak of a slot migration": self._measures_memory * peak / (32 * MB + 12 * charged)}
