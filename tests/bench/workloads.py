"""The workloads of `make bench` and their targets."""
import os
from dataclasses import dataclass, field, replace

KB = 1024
CONNECTIONS = 50
# Each request takes an idle connection, so there must be enough of them to cover a slow reply.
FIXED_RATE_CONNECTIONS = 500
SET, GET = ("1 SET {key} {value}",), ("1 GET {key}",)
MIXED = ("9 GET {key}", *SET)
HSET = ("1 HSET {key} field {value}",)
CACHE = ("9 GET {key}", "1 SET {missed} {value} EX {ttl}")
LEADERBOARD = ("5 ZINCRBY board {score} {key}", "4 ZREVRANK board {key}", "1 ZREVRANGE board 0 9 WITHSCORES")

# The options of Kiwi and of a peer for each kind of persistence.
PERSISTENCE = {
    "durable": ({"raft.fsync": "always"}, {"appendonly": "yes", "appendfsync": "always", "save": ""}),
    "everysec": ({"raft.fsync": "everysec"}, {"appendonly": "yes", "appendfsync": "everysec", "save": ""}),
    "cache": ({"storage.backend": "memory"}, {"appendonly": "no", "save": ""}),
}
# These limits apply while a member is replaced.
LONGEST_WAIT_MS = 1000
PEAK_MEMORY_RATIO = 1.3
# Small documents must reach this share of the throughput of their text in strings.
SHARE_OF_STRINGS = 0.7
# An index may raise the processor time of a write to a key that it does not cover by this factor.
UNCOVERED_COST = 1.02
# A tag or a range matches MATCHES documents, and each query returns PAGE of them.
MATCHES, PAGE = 1000, 10
DIMENSIONS, RECALL = 768, 0.95
# docs/performance.md leads with these workloads, so a published run gives their rounds at least SHOWN_SECONDS.
SHOWN = ("three-durable", "three-cache", "zones-durable", "zones-cache", "fill-1gb", "set-64b", "set-4kb", "get",
         "cache-64b", "cache-full-1gb")
SHOWN_SECONDS = 5
# Each section has its own rows in the data file, so it can be measured and published without the others.
SECTIONS = PEERS, FULL_CACHE, BACKENDS, FIXED_POOLS = "peers", "full-cache", "backends", "fixed-pools"


@dataclass(frozen=True)
class Phase:
    """One run of the load client; see workload_load.cc. A phase without a title only prepares the next ones.

    `ratio` is the least wanted throughput, relative to the first peer. `no_worse` names the figures in which Kiwi must
    match that peer. `p99_ratio` limits its p99, `wait_ratio` its longest wait, `user_ratio` its processor time outside
    the kernel, and `memory_ratio` its peak private memory.
    With several nodes, a peer's client sends WAIT after each pipeline, unless `waits` is false. With `joins`, a further
    node joins after a third of the time.
    With `spread`, the connections go to all nodes of Kiwi, as behind one address, but still to a peer's primary.
    `route` puts clients into the zone of every node. Kiwi's use their "own" node or "any" node, and a peer's use
    its primary. `get_ratio` then limits the mean and the p99 of GET, relative to the first peer.
    With a `load`, the client sends at a fixed rate: this share of the first peer's throughput, which is measured
    beforehand and becomes `rate`. Each node then writes a checkpoint, or rewrites its AOF, during the phase.
    `share_of` names another phase, of whose throughput Kiwi must reach SHARE_OF_STRINGS.
    `cost_of` names another phase, whose processor time Kiwi may exceed by the factor UNCOVERED_COST.
    `connections` replaces CONNECTIONS or FIXED_RATE_CONNECTIONS.
    search.py sets `file`, which has the requests of a phase without `commands`.
    """
    title: str
    commands: tuple
    keys: int
    value_bytes: int = 64
    pipeline: int = 1
    seconds: float = 0
    requests: int = 0
    distribution: str = "uniform"
    ratio: float = 0
    no_worse: tuple = ()
    p99_ratio: float = 0
    wait_ratio: float = 0
    user_ratio: float = 0
    memory_ratio: float = 0
    waits: bool = True
    joins: bool = False
    spread: bool = False
    route: str = ""
    get_ratio: float = 0
    load: float = 0
    rate: int = 0
    share_of: str = ""
    cost_of: str = ""
    file: str = ""
    connections: int = 0


@dataclass(frozen=True)
class Workload:
    """Phases that run in order on new servers. `kind` is "plain", "bullmq", "replacement" or "search".

    With `sync_us`, each node has a simulated disk, whose syncs take between these two times. With `round_trip_us`, each
    node is in a zone of its own.
    `peer` replaces the usual peers, whose packages lack JSON and search. With `alone`, Kiwi has no peer.
    `variants` maps names to options of further Kiwi servers, which take turns like peers. A phase's `ratio` applies to
    each of them.
    """
    name: str
    rounds: int
    phases: tuple
    persistence: str = "durable"
    options: dict = field(default_factory=dict)
    kind: str = "plain"
    tls: bool = False
    nodes: int = 1
    sync_us: tuple = ()
    round_trip_us: int = 0
    peer: str = ""
    alone: bool = False
    variants: dict = field(default_factory=dict)
    section: str = PEERS

    def scaled(self, time, data, published):
        """Returns this workload with durations multiplied by `time`, and data sizes by `data`."""
        least_seconds = SHOWN_SECONDS if published and self.name in SHOWN else 0
        phases = tuple(replace(p, seconds=max(p.seconds * time, min(p.seconds, least_seconds)),
                               keys=max(1, int(p.keys * data)),
                               requests=p.requests and max(1, int(p.requests * data))) for p in self.phases)
        least = 8 * KB * KB * self.nodes  # A peer counts its backlog of 10 MB.
        options = {key: max(int(value * data), least) if key == "maxmemory" else value
                   for key, value in self.options.items()}
        return replace(self, phases=phases, options=options)


def fill(title, keys, value_bytes=KB, commands=SET, **target):
    return Phase(title, commands, keys, value_bytes, 16, requests=keys, distribution="sequential", **target)


def lru(megabytes):
    return {"persistence": "cache", "options": {"maxmemory": megabytes * KB * KB, "maxmemory-policy": "allkeys-lru"}}


def in_cache(title, commands, keys, value_bytes, pipeline=1, *, ratio=1.0, seconds=8, **rest):
    """Returns a phase with the targets of the cache mode."""
    title = f"Cache: {title}" + (f", pipeline {pipeline}" if pipeline > 1 else "")
    return Phase(title, commands, keys, value_bytes, pipeline, seconds, ratio=ratio, p99_ratio=1.5, wait_ratio=1.5,
                 **rest)


def joining(size, megabytes, seconds):
    """Returns the workload of a full cache of three nodes, which a fourth joins."""
    keys = megabytes * KB
    phase = Phase(f"Cache: SET 1 KB into a full {size}, three nodes, a fourth joins", SET, 4 * keys, KB,
                  seconds=seconds, memory_ratio=1.2, waits=False, joins=True)
    return Workload(f"cache-join-{size.replace(' ', '').lower()}", 1, (fill("", keys), phase), nodes=3,
                    **lru(megabytes))


def evicting(nodes):
    """Returns the caches of 128 MB that are full, and then get SETs that nearly all evict."""
    def phase(title, value_bytes, pipeline=1, ratio=1.0, **rest):
        targets = {"ratio": 1.5 if pipeline == 1 else 2.0}
        if nodes == 1:
            targets = {"ratio": ratio, "user_ratio": 0.6, "wait_ratio": 1.5, "memory_ratio": 1.05}
        return Phase(f"Full cache, {'one node' if nodes == 1 else 'three nodes'}: {title}", SET, 8_000_000,
                     value_bytes, pipeline, seconds=3, p99_ratio=1.25, **targets, **rest)

    def filled(size, value_bytes, *phases):
        keys = 256 * KB * KB // (value_bytes + 64)
        return Workload(f"evict-{nodes}-{size}", 5, (fill("", keys, value_bytes), *phases), nodes=nodes,
                        section=FULL_CACHE, **lru(128))
    return (filled("64b", 64, phase("64 B", 64), phase("64 B, 2,000 connections", 64, connections=2000),
                   phase("1 KB after 64 B, pipeline 16", KB, 16)),
            filled("1kb", KB, phase("1 KB, pipeline 16", KB, 16, ratio=1.5)),
            filled("4kb", 4 * KB, phase("4 KB", 4 * KB)))


def backends(suffix, nodes, *phases):
    """Returns a workload that compares the default backend with the two others that store the log on disk."""
    variants = {name: {"storage.backend": name.lower()} for name in ("RocksDB", "LevelDB")}
    return Workload(f"backends-{suffix}", 3, (fill("", 200_000, 64), *phases), nodes=nodes, alone=True,
                    variants=variants, section=BACKENDS)


def fixed_pools():
    """Returns the workload that compares the default options with pools of one thread, and of one for each core."""
    def fixed(threads):
        return {f"runtime.{pool}-threads-{bound}": threads for pool in ("network", "storage")
                for bound in ("min", "max")}

    def phase(title, commands, pipeline=1, **rest):
        return Phase(f"Pools: {title}", commands, 100_000, pipeline=pipeline, seconds=2, ratio=0.95, **rest)
    return Workload("fixed-pools", 5, (
        fill("", 100_000, 64), fill("", 5000, commands=("1 RPUSH list {score}",)),
        phase("GET", GET), phase("SET", SET),
        phase("GET, pipeline 16", GET, 16), phase("SET, pipeline 16", SET, 16),
        phase("GET, pipeline 1,000", GET, 1000), phase("SET, pipeline 1,000", SET, 1000),
        phase("nine GETs to one SET, 2,000 connections", MIXED, connections=2000),
        phase("SORT of 5,000 elements", ("1 SORT list LIMIT 0 1",), connections=100)),
        alone=True, variants={"smallest": fixed(1), "one a core": fixed(os.cpu_count())}, section=FIXED_POOLS)


def replicated(suffix, pipeline, **target):
    return Phase(f"Cache: SET 64 B, three nodes, {suffix}", SET, 1_000_000, pipeline=pipeline, seconds=8, **target)


def ordinary(mode):
    """Returns the workload of three nodes whose clients send one request at a time, to any node."""
    def phase(title, commands, connections, waits):
        title = f"{mode.capitalize()}: {title}, {connections} connections, against {'WAIT 1' if waits else 'no WAIT'}"
        ratio = {3: 0.7, 48: 0.9}[connections] if (mode, commands) == ("durable", MIXED) else 0
        return Phase(title, commands, 100_000, seconds=8, waits=waits, spread=True, connections=connections,
                     ratio=ratio)
    phases = [phase(title, commands, connections, waits)
              for title, commands, waits in (("9 GETs to 1 SET", MIXED, False),
                                             ("SET", SET, False), ("SET", SET, True))
              for connections in (3, 48)]
    return Workload(f"three-{mode}", 3, (fill("", 100_000, 64), *phases), mode, nodes=3)


def zones(mode, get_ratio=0, **disk):
    """Returns the workload of three zones, with a node and clients in each."""
    def phase(title, route, seconds=10, **target):
        return Phase(title and f"{mode.capitalize()}: {title}", MIXED, 100_000, seconds=seconds, waits=False, rate=3000,
                     connections=144, route=route, **target)
    phases = (phase("", "own", 1), phase("clients use their zone's node", "own", get_ratio=get_ratio),
              phase("clients use any node", "any"))
    return Workload(f"zones-{mode}", 3, (fill("", 100_000, 64), *phases), mode, nodes=3, round_trip_us=1000, **disk)


def tail(name, title, rounds, **where):
    phase = Phase(title, SET, 500_000, seconds=15, load=0.5, no_worse=("p99_ms", "p999_ms"))
    return Workload(name, rounds, (fill("", 500_000, 64), phase), **where)


def documents(size, value_bytes, keys, beside_strings=False):
    """Returns the workload of documents of one size, which may begin with the same texts in strings."""
    def phase(title, command, share_of=""):
        return Phase(f"{title}, {size}", (f"1 {command}",), keys, value_bytes, seconds=4,
                     share_of=f"{share_of}, {size}" if share_of and beside_strings else "")
    strings = (fill("", keys, value_bytes), phase("SET JSON text", "SET {key} {document}"),
               phase("GET JSON text", "GET {key}"), Phase("", ("1 FLUSHALL",), 1, requests=1))
    return Workload(f"json-{size.replace(' ', '').lower()}", 2, (
        *(strings if beside_strings else ()),
        fill("", keys, value_bytes, ("1 JSON.SET {key} $ {document}",)),
        phase("JSON.SET a document", "JSON.SET {key} $ {document}", "SET JSON text"),
        phase("JSON.GET a document", "JSON.GET {key} $", "GET JSON text"),
        phase("JSON.SET a member", "JSON.SET {key} $.n {score}"),
        phase("JSON.GET a member", "JSON.GET {key} $.last"),
        phase("JSON.NUMINCRBY", "JSON.NUMINCRBY {key} $.n 1"),
        phase("JSON.ARRAPPEND", "JSON.ARRAPPEND {key} $.a {score}")), peer="kvrocks")


def queries(title, seconds=5, **target):
    return Phase(f"Search: {title}", (), 1, seconds=seconds, **target)


def search(name, rounds, what, documents, *phases, **peer):
    """Returns a workload of search.py. It syncs once a second, so that the load measures the index and not the disk."""
    load = fill(f"Search: index {what}", documents, commands=())
    return Workload(f"search-{name}", rounds, (load, *phases), "everysec", kind="search", **peer)


def uncovered(title, **target):
    return Phase(title, HSET, 100_000, pipeline=16, seconds=3, **target)


NO_STALL = {"ratio": 1.2, "no_worse": ("max_ms",)}
ZIPF = {"distribution": "zipf", "no_worse": ("hit_percent",)}

WORKLOADS = (
    ordinary("durable"),
    ordinary("cache"),
    zones("durable", get_ratio=0.2, sync_us=(1000, 2000)),
    zones("cache"),
    Workload("fill-1gb", 2, (
        fill("Fill 1 GB with 1 KB values, pipeline 16", 1_000_000, **NO_STALL),
        Phase("SET 1,000 hot keys of that 1 GB, pipeline 16", SET, 1000, KB, 16, seconds=50, **NO_STALL))),
    Workload("fill-4gb", 1, (
        fill("Fill 4 GB with 1 KB values, pipeline 16", 4_000_000),
        Phase("SET 1,000 hot keys of that 4 GB, pipeline 16", SET, 1000, KB, 16, seconds=50, **NO_STALL))),
    Workload("set-64b", 3, (
        Phase("SET 64 B", SET, 1_000_000, seconds=8, ratio=1.2, no_worse=("p99_ms",)),
        Phase("SET 64 B, pipeline 16", SET, 1_000_000, pipeline=16, seconds=8, ratio=1.8, no_worse=("p99_ms",)))),
    Workload("set-4kb", 3, (Phase("SET 4 KB", SET, 50_000, 4 * KB, seconds=10, ratio=1.2),)),
    tail("tail-1", "SET 64 B at half load", 3),
    tail("tail-3", "SET 64 B at half load, three nodes", 3, nodes=3),
    tail("tail-slow-1", "SET 64 B at half load, syncs of 1 ms", 1, sync_us=(1000, 1000)),
    tail("tail-slow-3", "SET 64 B at half load, three nodes, syncs and links of 1 ms", 1, nodes=3,
         sync_us=(1000, 1000), round_trip_us=2000),
    Workload("set-100kb", 2, (Phase("SET 100 KB", SET, 2000, 100 * KB, seconds=8, ratio=1.2),)),
    Workload("get", 2, (
        fill("", 200_000),
        Phase("GET 1 KB", GET, 200_000, seconds=5),
        Phase("GET 1 KB, pipeline 16", GET, 200_000, pipeline=16, seconds=5))),
    Workload("tls", 2, (
        fill("", 200_000, 64),
        Phase("GET 64 B over TLS", GET, 200_000, seconds=4, ratio=1.0),
        Phase("GET 64 B over TLS, pipeline 16", GET, 200_000, pipeline=16, seconds=4, ratio=1.0),
        Phase("SET 64 B over TLS", SET, 200_000, seconds=4, ratio=1.0),
        Phase("SET 64 B over TLS, pipeline 16", SET, 200_000, pipeline=16, seconds=4, ratio=1.0)), tls=True),
    Workload("cache-64b", 3, (
        fill("", 1_000_000, 64),
        in_cache("GET 64 B", GET, 1_000_000, 64, seconds=5),
        in_cache("GET 64 B", GET, 1_000_000, 64, 16, ratio=1.3, seconds=5),
        in_cache("SET 64 B", SET, 1_000_000, 64, seconds=5),
        in_cache("SET 64 B", SET, 1_000_000, 64, 16, ratio=1.3, seconds=5)), "cache"),
    Workload("cache-4kb", 3, (in_cache("SET 4 KB", SET, 50_000, 4 * KB),), "cache"),
    Workload("cache-commands", 2, (
        fill("", 200_000, 64),
        in_cache("MSET of 100 keys", ("1 MSET" + " {key} {value}" * 100,), 200_000, 64, seconds=4),
        Phase("", ("1 PFADD monday {value}", "1 PFADD tuesday {value}"), 1, pipeline=16, requests=200_000),
        in_cache("PFCOUNT of two keys", ("1 PFCOUNT monday tuesday",), 1, 64, ratio=0, seconds=4)), "cache"),
    Workload("cache-100kb", 3, (
        fill("", 2000, 100 * KB),
        in_cache("GET 100 KB", GET, 2000, 100 * KB, seconds=5),
        in_cache("SET 100 KB", SET, 2000, 100 * KB, seconds=5)), "cache"),
    Workload("cache-zipf", 2, (
        Phase("", ("1 SET {key} {value} EX {ttl}",), 500_000, KB, 16, requests=800_000, distribution="zipf"),
        in_cache("Zipf, 1 KB", CACHE, 500_000, KB, **ZIPF),
        in_cache("Zipf, 1 KB", CACHE, 500_000, KB, 16, ratio=1.1, **ZIPF)), **lru(128)),
    joining("128 MB", 128, 20),
    Workload("cache-full-1gb", 2, (
        fill("", KB * KB),
        in_cache("SET 1 KB into a full 1 GB", SET, 4 * KB * KB, KB, 16, seconds=30, memory_ratio=1.05)), **lru(1024)),
    joining("1 GB", 1024, 60),
    Workload("cache-three", 2, (
        replicated("against WAIT 1", 1, ratio=2.0),
        replicated("against WAIT 1, pipeline 16", 16, ratio=2.0),
        replicated("against no WAIT", 1, waits=False),
        replicated("against no WAIT, pipeline 16", 16, waits=False)), "cache", nodes=3),
    Workload("bullmq", 2, (Phase("BullMQ jobs of 1 KB", (), 1, KB, seconds=8),), kind="bullmq"),
    Workload("leaderboard", 2, (
        fill("", 500_000, commands=("1 ZADD board {score} {key}",)),
        Phase("Leaderboard of 500,000 players", LEADERBOARD, 500_000, seconds=8))),
    documents("100 B", 100, 200_000, beside_strings=True),
    documents("30 KB", 30 * KB, 2000),
    documents("500 KB", 500 * KB, 200),
    search("filters", 2, "a million hashes by two tags and a number", 1_000_000,
           queries("a tag", ratio=1.0), queries("a range", ratio=1.0), queries("a tag and a range, sorted", ratio=1.0),
           Phase("Search: 2,000 SETs a second, without queries", SET, 100_000, seconds=5, rate=2000),
           Phase("Search: 2,000 SETs a second, beside tag queries", SET, 100_000, seconds=5, rate=2000),
           peer="kvrocks"),
    search("groups", 1, "a million hashes by a tag and a number", 1_000_000,
           queries("GROUPBY with COUNT and SUM into 1,000 groups, one client", connections=1), alone=True),
    search("texts", 1, "100,000 texts of 1 KB", 100_000, queries("two frequent words"), alone=True),
    search("vectors", 1, f"100,000 vectors of {DIMENSIONS} dimensions", 100_000,
           queries(f"the {PAGE} nearest vectors, at a recall of {RECALL}", 15, ratio=1.0), peer="redis"),
    Workload("search-uncovered", 9, (
        fill("", 100_000, 64, HSET),
        uncovered("Search: HSET without any index, pipeline 16"),
        Phase("", ("1 FT.CREATE index PREFIX 1 doc: SCHEMA field TAG",), 1, requests=1),
        uncovered("Search: HSET outside an index, pipeline 16", cost_of="Search: HSET without any index, pipeline 16")),
        "cache", alone=True),
    Workload("replacement", 1, (
        fill("", 500_000),
        Phase("Three nodes, SET 1 KB, one member replaced", SET, 500_000, KB, seconds=600)),
        kind="replacement", alone=True),
    *evicting(1),
    *evicting(3),
    backends("one", 1, Phase("One node: SET 64 B", SET, 200_000, seconds=3),
             Phase("One node: SET 64 B, pipeline 16", SET, 200_000, pipeline=16, seconds=3),
             Phase("One node: GET 64 B", GET, 200_000, seconds=3),
             Phase("One node: SET 4 KB", SET, 50_000, 4 * KB, seconds=3)),
    backends("three", 3, Phase("Three nodes: SET 64 B", SET, 200_000, seconds=3, spread=True)),
    fixed_pools(),
)
