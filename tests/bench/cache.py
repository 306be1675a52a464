#!/usr/bin/env python3
"""`make bench-cache`: measures a replicated cache in failures, and its eviction across nodes.

outages   Each node of an empty cache with default options has one client that sends SETs and one that sends GETs.
          The figures are those of the surviving nodes' clients. Healing lasts from the restart, or the end of the
          freeze, until every node votes and accepts writes.
failover  A follower is frozen while values of 1 KB are overwritten. Then the leader is killed, and the follower goes
          on. The figure is the time until a write succeeds.
misses    Replays the traces in TRACES=FOLDER once, as traces.py does. All traces run at the same time, and all caches
          of a trace take each step together. "Spread" uses all nodes in turn. "Apart" reads on a follower, and writes
          on the leader.
reports   The processor time of three nodes for a GET, above half of maxmemory, where they report reads to each other,
          and far below it. Nothing is evicted, so the reports have their shortest period.
queue     A durable node holds a cache and protected jobs. It is compared with a node that protects nothing, and with
          two Valkeys, of which only the queue's is durable. All caches get the same memory and allkeys-lru. Misses are
          those of a Zipf distribution. Then SETs of 1 KB saturate the cache, while one client pushes and pops jobs.
"""
import argparse
import concurrent.futures
import contextlib
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import time
from statistics import mean, median

import report
import traces
from cluster import Prober
from replication import ALL, KEYS, Group, Row, Trio
from run import PHASE_LIMIT_SECONDS, STOP_SIGNALS, Bench, Side, discard, exit_cleanly
from testing import paths
from testing.cluster import Cluster
from testing.resp import info, ok
from testing.server import Reference, Server
from testing.wait import join_all, wait_until
from workloads import GET, KB, PERSISTENCE, Phase, Workload, fill

# Each failure has its action, and its victims among the nodes, of which the first is the leader.
FAILURES = {"a follower is killed": (Server.kill, lambda nodes: nodes[1:2]),
            "a follower freezes": (Server.pause, lambda nodes: nodes[1:2]),
            "the leader is killed": (Server.kill, lambda nodes: nodes[:1]),
            "the leader freezes": (Server.pause, lambda nodes: nodes[:1]),
            "the leader and a follower are killed": (Server.kill, lambda nodes: nodes[:2]),
            "the leader and two followers are killed": (Server.kill, lambda nodes: nodes[:3])}
OUTAGE_COLUMNS = {"wait": "longest wait, ms", "first_error": "first error after, ms", "error": "later errors take, ms",
                  "healed": "healed after, ms"}
LEASE_SECONDS = 1  # The clients run for this long before a failure, so that the followers hold read leases.
REPLIES = 200  # An outage lasts until each client has got this many more replies.
# The nodes that get the reads, and those that get the writes. The first node is the leader.
SPREADS = {"three nodes, spread": (ALL, ALL), "three nodes, apart": (slice(1, 2), slice(0, 1))}
EXTRA_MISSES_MAX = 0.003
REPORT_COST_MAX = 1.03
CACHE_BYTES, JOBS = 32 << 20, 8000
REPORT_TURNS = 4  # In each round, the reports are on and off this many times.


def print_row(*cells):
    print(f"| {' | '.join(map(str, cells))} |", flush=True)


def print_head(*titles):
    print()
    print_row(*titles)
    print("|---|" + "---:|" * (len(titles) - 1))


def start_cluster(args, stack, size=3, **options):
    """Returns a cache that serves, and its nodes with the leader first. `stack` discards them."""
    cluster = Cluster(PERSISTENCE["cache"][0] | options | dict(args.kiwi_option), size, binary=args.kiwi_binary)
    for node in cluster.servers:
        stack.callback(discard, node)
    return cluster, [cluster.start().wait_serving(), *cluster.followers()]


def outage(args, size, fail, choose):
    """Returns the figures of OUTAGE_COLUMNS in seconds. Those of errors are missing if no request failed."""
    with contextlib.ExitStack() as stack:
        cluster, nodes = start_cluster(args, stack, size)
        victims = choose(nodes)
        probers = [Prober(node, *command) for node in nodes for command in ((), ("GET", "key"))]
        clients = [prober for prober in probers if prober.node not in victims]
        for prober in probers:
            prober.start()
        time.sleep(LEASE_SECONDS)
        began = time.monotonic()
        for node in victims:
            fail(node)
        wanted = {client: len(client.answered) + len(client.failed) + REPLIES for client in clients}
        wait_until("the clients get replies",
                   lambda: all(len(client.answered) + len(client.failed) >= wanted[client] for client in clients))
        for prober in probers:
            prober.ended = True
        join_all(clients)
        restarted = time.monotonic()
        for node in victims:
            node.resume() if node.paused else node.start(wait=False)
        cluster.wait_serving()
        wait_until("all nodes vote", lambda: all(node.status().get("ready") == "yes" for node in nodes))
        figures = {"healed": time.monotonic() - restarted}
    replies = [sorted(client.answered + [end for _, end in client.failed]) for client in clients]
    figures["wait"] = max(b - a for times in replies for a, b in zip(times, times[1:]) if b > began)
    if failed := [request for client in clients for request in client.failed]:
        figures |= {"first_error": min(end for _, end in failed) - began,
                    "error": median(end - start for start, end in failed)}
    return figures


def outages(args, _folder):
    print_head("failure", "nodes", *OUTAGE_COLUMNS.values())
    for title, (fail, choose) in FAILURES.items():
        for size in (3, 5):
            if len(choose(range(size))) < size:
                rounds = [outage(args, size, fail, choose) for _ in range(args.rounds)]
                columns = {key: [each[key] for each in rounds if key in each] for key in OUTAGE_COLUMNS}
                print_row(title, size, *(report.cell(values, 1e-3, int(key == "error")) if values else ""
                                         for key, values in columns.items()))


def failover(args, folder):
    def write(megabytes):
        Bench(args, folder).drive(Workload("", 1, ()), fill("", megabytes * KB), [leader])

    def snapshots():
        return sum(node.log.read_text().count("offering a snapshot") for node in (late, current))

    print_head("data, MB", "behind, MB", "seconds until a write succeeds", "snapshots", "target: no snapshot")
    for _ in range(args.rounds):
        with contextlib.ExitStack() as stack:
            _, (leader, late, current) = start_cluster(args, stack, maxmemory=f"{2 * args.data_mb}mb")
            write(args.data_mb)
            wait_until("the followers have the data", lambda: late.ask("DBSIZE") == current.ask("DBSIZE") ==
                       ok(leader.command("DBSIZE")), PHASE_LIMIT_SECONDS)
            late.pause()
            write(args.behind_mb)
            if not leader.leads():
                raise RuntimeError("the leader has changed before the failover")
            before, began = snapshots(), time.monotonic()
            leader.kill()
            late.resume()
            wait_until("a write succeeds", lambda: current.ask("SET", "probe", 1) == "OK", PHASE_LIMIT_SECONDS, 0.01)
            seconds, sent = time.monotonic() - began, snapshots() - before
            print_row(args.data_mb, args.behind_mb, f"{seconds:.2f}", sent, report.verdict(not sent))


def start_caches(args, stack, data_bytes):
    caches = [traces.start_cache(stack, *side, data_bytes, args.kiwi_binary)
              for side in (("Valkey", "lru"), ("Valkey", "lfu"), ("Kiwi", "lrfu"))]
    for readers, writers in SPREADS.values():
        _, nodes = start_cluster(args, stack)
        clients = [stack.enter_context(node.client()) for node in nodes]
        traces.limit_memory(clients[0], "Kiwi", data_bytes)
        caches.append(traces.Cache(nodes[0], clients[readers], clients[writers], data_bytes))
    return caches


def misses(args, _folder):
    files = sorted(args.traces.glob("*.trace.xz")) if args.traces else []
    if not files:
        print("\nmisses: skipped, because TRACES names no folder with files *.trace.xz")
        return
    # The servers end before the pool, so that an interruption also ends the replays.
    with concurrent.futures.ThreadPoolExecutor(len(files)) as pool, contextlib.ExitStack() as stack:
        replays = {}
        for path in files:
            accesses, all_bytes = traces.read_trace(path, args.accesses)
            replays[path.name.split(".")[0]] = accesses, start_caches(args, stack, int(args.share * all_bytes))
        list(pool.map(lambda replay: traces.replay(*replay, args.replay_seconds), replays.values()))
    rows = {name: [cache.miss_share for cache in caches] for name, (_, caches) in replays.items()}
    print_head("trace", "Valkey lru", "Valkey lfu", "one node", *SPREADS,
               f"at most {100 * EXTRA_MISSES_MAX:g} points above one node", "below Valkey")
    for name, shares in (rows | {"mean": list(map(mean, zip(*rows.values())))}).items():
        lru, lfu, one, *three = shares
        print_row(name, *(f"{share:.2%}" for share in shares), report.verdict(max(three) <= one + EXTRA_MISSES_MAX),
                  report.verdict(max(three) < min(lru, lfu)))


def reports(args, folder):
    def processor_us(row, limit):
        ok(trio.servers[0].command("CONFIG", "SET", "maxmemory", limit))
        return trio.measure(row)["processor_us"]

    print_head(f"GET of {KEYS:,} keys on three nodes", "without reports, µs", "with reports, µs", "ratio",
               f"at most {REPORT_COST_MAX}")
    with contextlib.ExitStack() as stack:
        trio = Trio(args, folder, Group(()), Side("Kiwi", args.kiwi_binary), {}, stack)
        used = int(info(trio.servers[0], "memory")["used_memory_dataset"])
        off, on = 100 * used, used * 3 // 2
        for distribution, pipeline in (("zipf", 1), ("uniform", 1), ("uniform", 16)):
            row = Row("", Phase("", GET, KEYS, pipeline=pipeline, distribution=distribution, connections=48), ALL)
            processor_us(row, on)  # The followers get their leases, and the keys their first use.
            rounds = []
            for _ in range(args.rounds):
                turns = {off: [], on: []}
                for limit in (off, on, on, off) * (REPORT_TURNS // 2):
                    turns[limit].append(processor_us(row, limit))
                rounds.append((mean(turns[off]), mean(turns[on])))
            ratios = [reporting / silent for silent, reporting in rounds]
            print_row(f"{distribution}, pipeline {pipeline}", *(report.cell(side, 1, 2) for side in zip(*rounds)),
                      report.cell(ratios, 1, 3), report.verdict(median(ratios) <= REPORT_COST_MAX))


def start_cache_and_queue(args, stack, side):
    """Returns a cache in database 1, and a client of the queue's database."""
    lru, (kiwi, valkey) = {"maxmemory-policy": "allkeys-lru"}, PERSISTENCE["durable"]
    if side == "two Valkeys":
        servers = [stack.enter_context(Reference(options, binary=paths.peer("valkey"))) for options in (lru, valkey)]
    else:
        listed = {"maxmemory-evict-databases": 1 if side == "protected" else "all"}
        servers = [stack.enter_context(Server(kiwi | lru | listed, binary=args.kiwi_binary))] * 2
    cache, jobs = (stack.enter_context(server.client()) for server in servers)
    if side != "unprotected":
        jobs.pipeline([("SET", f"job:{i}", "j" * KB) for i in range(JOBS)])
    ok(cache.command("SELECT", 1))
    traces.limit_memory(cache, "Valkey" if side == "two Valkeys" else "Kiwi", CACHE_BYTES)
    return traces.Cache(servers[0], [cache], [cache], CACHE_BYTES), jobs


def saturate(cache, jobs, seconds):
    """Returns the cache's SETs per second, and the median seconds for pushing and popping a job meanwhile."""
    def sets():
        return int(info(cache.server, "commandstats")["cmdstat_set"].split(",")[0].removeprefix("calls="))

    options = f"-p {cache.server.port} --dbnum 1 -t set -d {KB} -r 100000000 -P 16 -n 2000000000 -q"
    with subprocess.Popen([paths.reference("valkey-benchmark"), *options.split()], stdout=subprocess.DEVNULL) as load:
        try:
            before, times = sets(), [time.monotonic()]
            while times[-1] < times[0] + seconds:
                ok(jobs.pipeline([("LPUSH", "queue", "job"), ("RPOP", "queue")])[0])
                times.append(time.monotonic())
            if load.poll() is not None:
                raise RuntimeError("the cache has refused a write")
            return (sets() - before) / (time.monotonic() - times[0]), median(b - a for a, b in zip(times, times[1:]))
        finally:
            load.kill()


def queue(args, _folder):
    keys = range(1, int(CACHE_BYTES / args.share) // len(traces.VALUE))
    accesses = random.Random(1).choices(keys, [1 / key for key in keys], k=args.accesses)
    with contextlib.ExitStack() as stack:
        sides = {side: start_cache_and_queue(args, stack, side) for side in ("protected", "unprotected", "two Valkeys")}
        traces.replay(accesses, [cache for cache, _ in sides.values()], 30 * args.seconds)
        turns = {side: [] for side in sides}
        for side in [*sides, *reversed(sides)] * args.rounds:
            turns[side].append(saturate(*sides[side], 2 * args.seconds))
        lost = JOBS - sides["protected"][1].command("DBSIZE")
    print_head("cache and queue", "misses", "SETs per second", "median job, ms")
    for side, (cache, _) in sides.items():
        rates, waits = zip(*turns[side])
        print_row(side, f"{cache.miss_share:.2%}", report.cell(rates, 1, 0), report.cell(waits, 1e-3, 2))
    extra_misses = sides["protected"][0].miss_share - sides["two Valkeys"][0].miss_share
    share = median(ours[0] / plain[0] for ours, plain in zip(turns["protected"], turns["unprotected"]))
    print_head("target", "figure", "verdict")
    print_row("no job lost", lost, report.verdict(lost == 0))
    print_row("at most 1 point more misses than Valkey", f"{extra_misses:+.2%}", report.verdict(extra_misses <= 0.01))
    print_row("at least 95 % of the unprotected throughput", f"{share:.1%}", report.verdict(share >= 0.95))


PARTS = {part.__name__: part for part in (outages, failover, misses, reports, queue)}


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--kiwi-binary", default=str(paths.kiwi_server()))
    add("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"), help="for the clusters")
    add("--load-client", default=str(paths.build_dir / "tests/bench/workload_load"))
    add("--only", choices=PARTS, nargs="+", default=PARTS)
    add("--rounds", type=int, default=3)
    add("--data-mb", type=int, default=2000, help="failover: the size of all values")
    add("--behind-mb", type=int, default=200, help="failover: the writes that the follower misses")
    add("--traces", type=pathlib.Path, help="misses: the folder of the traces")
    add("--accesses", type=int, default=100_000, help="misses: replay this many from the start of each trace")
    add("--share", type=float, default=0.1, help="misses: the memory suffices for this share of a trace's keys")
    add("--replay-seconds", type=float, default=300, help="misses: the least time that a trace takes")
    add("--seconds", type=float, default=1.5, help="reports: the duration of each turn; queue: half of it")
    parser.set_defaults(durable=False, tls=False)  # Trio needs these options.
    return parser.parse_args()


def main():
    args = parse_arguments()
    for number in STOP_SIGNALS:
        signal.signal(number, exit_cleanly)
    print(f"Machine: {report.machine()}.\nFigures of several rounds are medians, with their range in parentheses.")
    with tempfile.TemporaryDirectory(prefix="kiwi-bench-") as folder:
        for name in args.only:
            PARTS[name](args, pathlib.Path(folder))
    return 0


if __name__ == "__main__":
    sys.exit(main())
