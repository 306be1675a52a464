#!/usr/bin/env python3
"""`make bench-replication`: measures three nodes under clients that send one request and wait for its reply.

The peer is a Valkey primary with two replicas. Its SET goes to the primary, with `WAIT 1 0` in the same packet, and its
GET goes to a replica. Each round starts new clusters, which then take turns row by row. Wake-ups are the voluntary
context switches of all threads of all nodes; like processor time, they are divided by the requests.

A round trip of 1 ms is an injected delay of 1 ms on the leader's messages, because delays are whole milliseconds. The
rows local-* and holders-* measure SETs on the leader while both followers get GETs, whose cost is included. They need a
server with read leases. The targets apply to the cache mode without TLS, and a missed target is no failure.
"""
import argparse
import concurrent.futures
import contextlib
import pathlib
import signal
import sys
import tempfile
import time
from dataclasses import dataclass, field, replace
from statistics import median

import report
from run import STOP_SIGNALS, Bench, Side, exit_cleanly, find_peer
from testing import paths
from testing.resp import info, ok
from testing.server import NO_DISK, Server
from workloads import GET, KB, SET, Phase, Workload, fill, lru

KEYS = 100_000
WARM_UP_SECONDS = 0.2
LEASE_SECONDS = 0.5  # The followers get GETs for this long before the SETs begin, so that they hold leases.
LEASES = "raft.follower-leases"
READ_COUNTERS = ("follower_reads_local", "follower_reads_fallback")
LEADER, FOLLOWER, FOLLOWERS, ALL = slice(0, 1), slice(1, 2), slice(1, 3), slice(0, 3)
DELAYS = {"fault.enabled": "yes", "fault.file-layer": "no"}


@dataclass(frozen=True)
class Row:
    """Sends `phase` to `nodes`, while the followers together get `read_rate` GETs a second on the same keys.

    The targets are the least `ratio` to the baseline, the most `wake_ups`, and the least `local_percent`.
    """
    name: str
    phase: Phase
    nodes: slice = field(default_factory=lambda: LEADER)
    read_rate: int = 0
    round_trip_ms: int = 0
    ratio: float = 0
    wake_ups: float = 0
    local_percent: float = 0


@dataclass(frozen=True)
class Group:
    """Rows that run in order on the same clusters. `baseline` is "peer", "no leases" or empty."""
    rows: tuple
    baseline: str = ""
    options: dict = field(default_factory=dict)
    prepare: Phase = fill("", KEYS, 64)

    @property
    def needs_leases(self):
        return LEASES in self.options


def closed_loop(name, title, commands, connections, **rest):
    title = f"{title}, {connections} connection{'s' * (connections > 1)}"
    return Row(f"{name}-{connections}", Phase(title, commands, KEYS, connections=connections), **rest)


def mixed(round_trip_ms):
    phase = Phase(f"5,000 a second on all nodes, 9 GETs to 1 SET, Zipf, round trip of {round_trip_ms} ms",
                  ("9 GET {key}", *SET), KEYS, distribution="zipf", rate=5000, connections=60)
    return Row(f"mixed-{round_trip_ms}ms", phase, ALL, round_trip_ms=round_trip_ms)


def local(name, title, percent, **keys):
    phase = Phase(f"1,000 SETs a second, round trip of 1 ms, {title}", SET, KEYS, rate=1000, connections=20, **keys)
    # The rates have no common divisor, so the GETs arrive at every moment between two SETs.
    return Row(f"local-{name}", phase, read_rate=2111, round_trip_ms=1, local_percent=percent)


GROUPS = (
    # The GETs come first, because a follower that has lagged under the SETs is refused leases for a while.
    Group((closed_loop("get-follower", "GET on a follower", GET, 1, nodes=FOLLOWER, ratio=0.9, wake_ups=1.1),
           closed_loop("get-follower", "GET on a follower", GET, 50, nodes=FOLLOWER, ratio=0.95),
           closed_loop("set-follower", "SET through a follower", SET, 1, nodes=FOLLOWER, ratio=0.55, wake_ups=7),
           closed_loop("set-leader", "SET on the leader", SET, 1, ratio=0.85, wake_ups=5),
           closed_loop("set-leader", "SET on the leader", SET, 4, ratio=0.9),
           closed_loop("set-leader", "SET on the leader", SET, 50, ratio=1.3)), "peer"),
    Group((mixed(0), mixed(1)), options=DELAYS),
    Group((local("uniform", "uniform keys", 95), local("zipf", "Zipf keys", 80, distribution="zipf")),
          options=DELAYS | {LEASES: "yes"}),
    Group((local("full", "1 KB into a full 32 MB", 80, value_bytes=KB),),
          options=DELAYS | {LEASES: "yes"} | lru(32)["options"], prepare=fill("", 40_000)),
    Group(tuple(closed_loop("holders", "SET with two lease holders", SET, connections, read_rate=1000, ratio=0.8)
                for connections in (1, 50)), "no leases", {LEASES: "yes"}),
)


def read_counts(servers):
    """Returns the local reads and the fallbacks of all `servers`. They are 0 for a server without read leases."""
    stats = []
    for server in servers:
        with server.client() as client:
            stats.append(info(client, "stats"))
    return [sum(int(each.get(name, 0)) for each in stats) for name in READ_COUNTERS]


def has_leases(side):
    with Server(NO_DISK, binary=side.binary) as server, server.client() as client:
        return READ_COUNTERS[0] in info(client, "stats")


class Trio:
    """The three running nodes of one side, with the leader first. `stack` discards them."""

    def __init__(self, args, folder, group, side, options, stack):
        self.side, self.seconds = side, args.seconds
        self.bench = Bench(args, folder / side.name)
        self.workload = Workload("", 1, (), "durable" if args.durable else "cache", options, tls=args.tls, nodes=3)
        self.servers = self.bench.start_servers(self.workload, side, stack)
        self.drive(group.prepare, LEADER)

    def drive(self, phase, nodes):
        waits = not self.side.is_kiwi and phase.commands == SET
        return self.bench.drive(self.workload, phase, self.servers[LEADER if waits else nodes],
                                wait_replicas=int(waits))

    def usage(self):
        return (sum(server.processor_seconds() for server in self.servers),
                {thread: count for server in self.servers for thread, count in server.wake_ups().items()})

    def count(self, row):
        """Runs the phase of `row`, and returns the client's totals with what the nodes have spent meanwhile."""
        reads_before = read_counts(self.servers[FOLLOWERS])
        seconds_before, threads_before = self.usage()
        totals = self.drive(replace(row.phase, seconds=self.seconds), row.nodes)
        seconds, threads = self.usage()
        hits, fallbacks = (now - then for now, then in zip(read_counts(self.servers[FOLLOWERS]), reads_before))
        requests = totals["rate"] * totals["seconds"]
        wake_ups = sum(count - threads_before.get(thread, 0) for thread, count in threads.items())
        totals |= {"processor_us": (seconds - seconds_before) * 1e6 / requests, "wake_ups": wake_ups / requests}
        return totals | ({"local_percent": 100 * hits / (hits + fallbacks)} if hits + fallbacks else {})

    def measure(self, row):
        leader = self.servers[0]
        with contextlib.ExitStack() as stack:
            if row.round_trip_ms:
                ok(leader.command("FAULT.INJECT", "delay", row.round_trip_ms, "from", leader.id))
                stack.callback(leader.ask, "FAULT.CLEAR")
            if row.read_rate:
                reads = replace(row.phase, commands=GET, rate=row.read_rate, connections=20,
                                seconds=self.seconds + 2 * LEASE_SECONDS)
                pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
                stack.callback(pool.submit(self.drive, reads, FOLLOWERS).result)
                time.sleep(LEASE_SECONDS)
            else:
                self.drive(replace(row.phase, seconds=WARM_UP_SECONDS), row.nodes)
            figures = self.count(row)
        if self.side.is_kiwi and not leader.leads():
            raise RuntimeError(f"{self.side.name} changed its leader during {row.name}")
        return figures


def entrants(group, builds, peer):
    """Returns (side, its options, the name of its baseline) for each cluster that runs the rows of `group`."""
    if group.baseline == "peer":
        return [*((side, group.options, peer.name) for side in builds), (peer, {}, None)]
    out = []
    for side in builds:
        without = replace(side, name=f"{side.name}, no leases") if group.baseline else None
        out.append((side, group.options, without and without.name))
        if without:
            out.append((without, group.options | {LEASES: "no"}, None))
    return out


def measure(args, folder, group, sides):
    """Returns {name of a row: {name of a side: [the figures of each round]}}."""
    figures = {row.name: {} for row in group.rows}
    for i in range(args.rounds if sides else 0):
        with contextlib.ExitStack() as stack:
            trios = [Trio(args, folder, group, side, options, stack) for side, options, _ in sides]
            for row in group.rows:
                for trio in trios[i % len(trios):] + trios[:i % len(trios)]:
                    turn = trio.measure(row)
                    figures[row.name].setdefault(trio.side.name, []).append(turn)
                    print(f"{row.name:16} {trio.side.name:18}{turn['rate']:8,.0f}/s  p50 {turn['p50_ms']:6.3f} ms  "
                          f"wake-ups {turn['wake_ups']:5.2f}  processor {turn['processor_us']:6.1f} µs", flush=True)
    return figures


def cells(row, rounds, baseline, has_targets):
    """Returns the figures of one side in one row. `baseline` has the rounds of the side that it is compared with."""
    values = {key: [each[key] for each in rounds if key in each] for key in set().union(*rounds)}
    ratios, shares = report.ratios(rounds, baseline), values.get("local_percent")
    targets = []
    if row.ratio and ratios:
        targets.append((f"{row.ratio} ×", median(ratios) >= row.ratio))
    if row.wake_ups and ratios:
        targets.append((f"{row.wake_ups} wake-ups", median(values["wake_ups"]) <= row.wake_ups))
    if row.local_percent and shares:
        targets.append((f"{row.local_percent} % local", median(shares) >= row.local_percent))
    return [report.cell(values["rate"], 1e3), report.cell(ratios, 1, 2) if ratios else "",
            *(f"{median(values[key]):.{digits}f}"
              for key, digits in (("wake_ups", 2), ("processor_us", 1), ("p50_ms", 3), ("p99_ms", 3))),
            report.cell(shares) if shares else "",
            ", ".join(f"{text}: {report.verdict(reached)}" for text, reached in targets if has_targets)]


def parse_arguments():
    names = [row.name for group in GROUPS for row in group.rows]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--kiwi-binary", nargs="+", default=[str(paths.kiwi_server())], help="several builds take turns")
    add("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    add("--valkey-binary")
    add("--load-client", default=str(paths.build_dir / "tests/bench/workload_load"))
    add("--only", default="", help=f"names or prefixes, separated by commas:\n{', '.join(names)}")
    add("--tls", action="store_true", help="use TLS for clients and between the nodes")
    add("--durable", action="store_true", help="sync each write, instead of running as a cache")
    add("--seconds", type=float, default=5, help="the duration of each turn")
    add("--rounds", type=int, default=5)
    add("--dir", help="the folder for the servers' data (default: the temporary folder)")
    args = parser.parse_args()
    args.rows = set()
    for prefix in args.only.split(","):
        # A whole name selects only its own row.
        chosen = {prefix} if prefix in names else {name for name in names if name.startswith(prefix)}
        args.rows |= chosen or parser.error(f"--only: no row begins with {prefix}")
    return args


def main():
    args = parse_arguments()
    peer = find_peer("valkey", {"valkey": args.valkey_binary} if args.valkey_binary else {})
    if not peer:
        sys.exit("found no valkey-server; run deps/peers.sh, or use --valkey-binary")
    for number in STOP_SIGNALS:
        signal.signal(number, exit_cleanly)
    builds = [Side(f"Kiwi {i}" if len(args.kiwi_binary) > 1 else "Kiwi", binary)
              for i, binary in enumerate(args.kiwi_binary, 1)]
    with_leases = list(filter(has_leases, builds))
    table = ["| row | server | thousand a second | ratio | wake-ups | processor, µs | p50, ms | p99, ms "
             "| local reads, % | targets |", "|---|---|---:|---:|---:|---:|---:|---:|---:|---|"]
    with tempfile.TemporaryDirectory(prefix="kiwi-bench-", dir=args.dir) as folder:
        for group in GROUPS:
            group = replace(group, rows=[row for row in group.rows if row.name in args.rows])
            able = with_leases if group.needs_leases else builds
            sides = entrants(group, able, peer) if group.rows else []
            figures = measure(args, pathlib.Path(folder), group, sides)
            for row in group.rows:
                rounds = figures[row.name]
                lines = [[side.name, *[""] * 7, "not available"] for side in builds if side not in able]
                lines += [[side.name, *cells(row, rounds[side.name], rounds.get(baseline, []),
                                             not (args.tls or args.durable))] for side, _, baseline in sides]
                table += [f"| {'' if i else row.phase.title} | {' | '.join(line)} |" for i, line in enumerate(lines)]
    print("", f"Machine: {report.machine()}.", *(f"{side.name} is {side.binary}." for side in builds),
          f"Valkey is version {peer.describe()['version']}. The mode is {'durable' if args.durable else 'cache'}, "
          f"and TLS is {'on' if args.tls else 'off'}.",
          f"Figures are medians of {args.rounds} rounds of {args.seconds:g} s, with their range in parentheses.",
          "", *table, sep="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
