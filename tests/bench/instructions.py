#!/usr/bin/env python3
"""`make bench-instructions`: counts the instructions of a request with callgrind, on Kiwi and on Valkey.

The counts of one node repeat on a noisy machine, where times do not. Those of three nodes vary somewhat more, with
the timing of their messages. The counts cover all nodes, but only the threads that serve requests, and not their
timers. System calls do not show in them, so each row also has the processor time of a request. That is measured by
turns, without callgrind and with default options, and includes all threads.

A GET costs a share of its batch and its own work. The rows get-50 and get-p16 differ only in that share, which gives
the cost of a batch; set-50 and set-p16 then give that of a SET. Valkey's three nodes are a primary, which gets all
requests, and two replicas, for which no client waits.
"""
import argparse
import collections
import contextlib
import os
import pathlib
import re
import shutil
import signal
import struct
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, replace
from statistics import median

import report
from run import STOP_SIGNALS, Bench, Side, add_choice, exit_cleanly, find_peer
from testing import paths
from testing.wait import wait_until
from workloads import GET, SET, Phase, Workload

KEYS = 2000
DEPTH = 16
FILL = Phase("", SET, KEYS, pipeline=100, requests=KEYS, distribution="sequential", connections=4, waits=False)
CALLGRIND = ("valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes",
             "--separate-callers=48", "--separate-recs=1", "--dump-line=no")
# With these options, the slowness of callgrind causes neither an election nor a larger pool.
CALM = {"raft.heartbeat-ms": 500, "raft.election-timeout-min-ms": 4000, "raft.leader-wait-ms": 20000,
        "runtime.scaling.interval-ms": 1000, "runtime.scaling.enabled": "no"}
SLOW_NS_PER_TICK = 1e-4
IDLE_SECONDS = 0.25
# A thread counts if it runs one of these functions.
SERVING = re.compile(r"kiwi::(request|engine)::(Session::|Applier::Apply\(|ClientBatch::Run)|"
                     r"kiwi::raft::(LogWriter::Write|DataLinks::BeforePoll)|readQueryFromClient")
# These functions and their callees do not count.
PERIODIC = re.compile(r"uv__run_timers|RunTicks|LookForDueWork|ReleaseThreadCache|AddTimer|serverCron|"
                      r"processTimeEvents")
# Finds the innermost frame of a stack that has a namespace below kiwi. Frames are separated by apostrophes.
NAMESPACE = re.compile(r"(?:^|')(?:\w+ )?kiwi::([a-z_]+)::")


@dataclass(frozen=True)
class Setup:
    title: str
    persistence: str
    nodes: int


@dataclass(frozen=True)
class Row:
    """`requests` are counted. Node 0 is the leader."""
    title: str
    commands: tuple
    connections: int
    requests: int
    pipeline: int = 1
    node: int = 0

    def phase(self, **limit):
        return Phase(self.title, self.commands, KEYS, pipeline=self.pipeline, connections=self.connections, waits=False,
                     **limit)

    def target(self, side, nodes):
        return [nodes[self.node if side.is_kiwi else 0]]


SETUPS = {"cache-1": Setup("One cache node", "cache", 1), "cache-3": Setup("Three cache nodes", "cache", 3),
          "durable-1": Setup("One durable node", "durable", 1), "durable-3": Setup("Three durable nodes", "durable", 3)}
ROWS = {"get-1": Row("GET, 1 connection", GET, 1, 300),
        "get-50": Row("GET, 50 connections", GET, 50, 2000),
        "get-p16": Row(f"GET, 50 pipelines of {DEPTH}", GET, 50, 6400, DEPTH),
        "set-1": Row("SET, 1 connection", SET, 1, 200),
        "set-50": Row("SET, 50 connections", SET, 50, 1500),
        "set-p16": Row(f"SET, 50 pipelines of {DEPTH}", SET, 50, 6400, DEPTH),
        "set-follower": Row("SET through a follower, 1 connection", SET, 1, 200, node=1)}


def read_dump(path):
    """Returns the instructions of one thread by stack. A stack is a function, followed by its callers."""
    names, costs, stack, inclusive = {}, collections.Counter(), "", False
    for line in path.read_text().splitlines():
        if line.startswith(("fn=", "cfn=")):
            number, _, name = line.partition("=")[2].partition(" ")
            name = names.setdefault(number, name)  # Only the first mention has the name.
            stack = name if line.startswith("fn=") else stack
        elif line.startswith("calls="):
            inclusive = True  # The next line repeats the cost of the callee.
        elif line.startswith(tuple("0123456789+-*")):
            if not inclusive and len(fields := line.split()) > 1:
                costs[stack] += int(fields[1])
            inclusive = False
    return costs


def count_by_namespace(dumps):
    counts = collections.Counter()
    for costs in map(read_dump, dumps):
        if any(map(SERVING.match, costs)):
            for stack, cost in costs.items():
                if not PERIODIC.search(stack):
                    counts[found[1] if (found := NAMESPACE.search(stack)) else "other"] += cost
    if not counts:
        raise RuntimeError("no thread ran a function of SERVING; the server may lack symbols")
    return counts


def slow_down_ticks(node):
    """Overwrites Ticks::rate_.ns_per_tick, because the server's time limits would otherwise split every iteration."""
    symbols = subprocess.run(["nm", node.binary], capture_output=True, text=True, check=True).stdout
    offset = int(re.search(r"^(\w+) . _ZN4kiwi5Ticks5rate_E$", symbols, re.M)[1], 16)
    process = pathlib.Path(f"/proc/{node.process.pid}")
    base = next(int(line.partition("-")[0], 16) for line in (process / "maps").read_text().splitlines()
                if line.endswith(os.path.realpath(node.binary)))
    with open(process / "mem", "r+b", buffering=0) as memory:
        memory.seek(base + offset + 8)
        memory.write(struct.pack("d", SLOW_NS_PER_TICK))


class Counter(Bench):
    """Runs the nodes of one side under callgrind. `stack` discards them."""

    def __init__(self, args, workload, side, stack):
        super().__init__(args, pathlib.Path(stack.enter_context(temporary_folder(args))))
        self.workload, self.side = replace(workload, options=CALM if side.is_kiwi else {}), side
        self.clocks, self.vgdb_prefix = self.folder / "clocks", f"--vgdb-prefix={self.folder}/vgdb"
        self.clocks.write_bytes(struct.pack("qq", 0, 0))
        self.nodes = self.start_servers(self.workload, side, stack)
        self.drive(self.workload, FILL, self.nodes[:1])
        # The group commit of a single durable node waits for a number of Ticks.
        if side.is_kiwi and (workload.nodes > 1 or workload.persistence == "cache"):
            for node in self.nodes:
                slow_down_ticks(node)
        with open(self.clocks, "r+b") as clocks:
            clocks.write(struct.pack("qq", time.monotonic_ns(), time.time_ns()))
        self.tell("instrumentation", "on")
        if side.is_kiwi:
            wait_until("the nodes accept writes", lambda: self.nodes[0].ask("SET", "serving", 1) == "OK")
            self.nodes.sort(key=lambda node: not node.leads())

    def place(self, workload, servers, stack):
        super().place(workload, servers, stack)
        callgrind = [*CALLGRIND, self.vgdb_prefix, f"--callgrind-out-file={self.folder}/dump.%p"]
        launcher = callgrind
        if self.side.is_kiwi:
            # A node of a new cluster restarts itself, and only then needs callgrind.
            restart = "\n".join([*callgrind, self.side.binary])
            launcher = ["env", f"LD_PRELOAD={self.args.preload}", f"SLOW_CLOCKS_FILE={self.clocks}",
                        f"RESTART_COMMAND={restart}", *(callgrind if len(servers) == 1 else [])]
        for server in servers:
            server.launcher = launcher

    def tell(self, *command):
        """Sends a command to the callgrind of all nodes at once."""
        calls = [subprocess.Popen(["vgdb", self.vgdb_prefix, f"--pid={node.process.pid}", *command], text=True,
                                  stdout=subprocess.PIPE, stderr=subprocess.STDOUT) for node in self.nodes]
        for call in calls:
            output = call.communicate()[0]
            if call.returncode != 0:
                raise RuntimeError(f"vgdb failed: {output}")

    def wait_idle(self):
        """Waits until the followers have caught up. Asking them would add to the counts."""
        def idle():
            before = sum(node.processor_seconds() for node in self.nodes)
            time.sleep(IDLE_SECONDS)
            return sum(node.processor_seconds() for node in self.nodes) - before < IDLE_SECONDS / 10
        wait_until("the nodes are idle", idle)

    def in_step(self):
        """Returns true if the first node still leads, and all nodes have its whole log."""
        return not self.side.is_kiwi or (self.nodes[0].leads() and
                                         len({node.status()["last_index"] for node in self.nodes}) == 1)

    def count(self, row, label):
        """Returns the instructions of one request by namespace."""
        target = row.target(self.side, self.nodes)
        self.drive(self.workload, row.phase(requests=row.requests // 5), target)
        self.wait_idle()
        wait_until("the followers have the leader's log", self.in_step)
        self.tell("zero")
        self.drive(self.workload, row.phase(requests=row.requests), target)
        self.wait_idle()
        self.tell("dump")
        if not self.in_step():
            raise RuntimeError(f"{label}: a node lost contact under callgrind, so the count is wrong; run it again")
        dumps = {path: f"{label}.{i}-{path.name.rpartition('-')[2]}" for i, node in enumerate(self.nodes)
                 for path in self.folder.glob(f"dump.{node.process.pid}.*-*")}
        counts = count_by_namespace(dumps)
        for path, name in dumps.items():
            if self.args.dumps:
                shutil.copy(path, self.args.dumps / name)
            path.unlink()
        return {name: count / row.requests for name, count in counts.most_common()}


def temporary_folder(args):
    return tempfile.TemporaryDirectory(prefix="kiwi-bench-", dir=args.dir)


def count_instructions(args, setup, workload, rows, sides):
    """Returns {name of a side: {name of a row: the instructions of a request}}."""
    totals = {side.name: {} for side in sides}
    for side in sides:
        with contextlib.ExitStack() as stack:
            counter = Counter(args, workload, side, stack)
            for name in rows:
                counts = counter.count(ROWS[name], f"{side.name.replace(' ', '-')}.{setup}.{name}")
                totals[side.name][name] = sum(counts.values())
                parts = ", ".join(f"{space} {count:,.0f}" for space, count in counts.items() if count >= 50)
                print(f"{setup:9} {name:12} {side.name:8} {totals[side.name][name]:8,.0f} instructions"
                      f"{f': {parts}' if side.is_kiwi else ''}", flush=True)
    return totals


def measure_times(args, workload, rows, sides):
    """Returns {name of a side: {name of a row: the microseconds of processor time of a request in each round}}."""
    times = {side.name: {name: [] for name in rows} for side in sides}
    for i in range(args.rounds):
        for side in sides[::-1 if i % 2 else 1]:
            with temporary_folder(args) as folder, contextlib.ExitStack() as stack:
                bench = Bench(args, pathlib.Path(folder))
                nodes = bench.start_servers(workload, side, stack)
                bench.drive(workload, FILL, nodes[:1])
                for name in rows:
                    row = ROWS[name]
                    before = sum(node.processor_seconds() for node in nodes)
                    total = bench.drive(workload, row.phase(seconds=args.seconds), row.target(side, nodes))
                    spent = sum(node.processor_seconds() for node in nodes) - before
                    times[side.name][name].append(spent * 1e6 / (total["rate"] * total["seconds"]))
    return times


def split_batch(counts):
    """Returns the instructions of a batch, and of a command without its batch, as far as `counts` determine them."""
    if not counts.keys() >= {"get-50", "get-p16"}:
        return {}
    batch = (counts["get-50"] - counts["get-p16"]) * DEPTH / (DEPTH - 1)
    return {"each batch": batch} | {f"each {command.upper()}, without its batch": counts[name] - batch / DEPTH
                                    for command in ("get", "set") if (name := f"{command}-p16") in counts}


def table(counts, times):
    """Yields the lines of one set-up. Its ratios are those of the first side to each other side."""
    ours = next(iter(counts))
    yield f"| request | server | instructions | {ours} to it | processor time, µs | {ours} to it |"
    yield "|---|---|---:|---:|---:|---:|"
    counts = {side: each | split_batch(each) for side, each in counts.items()}
    for name in counts[ours]:
        for side in counts:
            rounds = times[side].get(name)
            cells = [f"{counts[side][name]:,.0f}", f"{counts[ours][name] / counts[side][name]:.2f}", "", ""]
            if rounds:
                cells[2:] = report.cell(rounds, 1, 2), f"{median(a / b for a, b in zip(times[ours][name], rounds)):.2f}"
            title = ""
            if side == ours:
                title, cells[1], cells[3] = ROWS[name].title if name in ROWS else name, "", ""
            yield f"| {title} | {side} | {' | '.join(cells)} |"


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--kiwi-binary", default=str(paths.kiwi_server()), help="it must have its symbols")
    add("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    add("--against", metavar="OLD_BINARY", help="also measure an older build of Kiwi")
    add("--valkey-binary")
    add("--no-valkey", action="store_true")
    add("--load-client", default=str(paths.build_dir / "tests/bench/workload_load"))
    add("--preload", default=str(paths.build_dir / "tests/bench/libunder_callgrind.so"))
    add_choice(parser, "--setups", SETUPS)
    add_choice(parser, "--rows", ROWS)
    add("--seconds", type=float, default=2, help="the duration of each turn for processor time")
    add("--rounds", type=int, default=3, help="of processor time; 0 only counts instructions")
    add("--dumps", type=pathlib.Path, metavar="FOLDER", help="keep callgrind's files, one for each thread")
    add("--dir", help="the folder for the servers' data (default: the temporary folder)")
    return parser.parse_args()


def main():
    args = parse_arguments()
    sides = [Side("Kiwi", args.kiwi_binary)] + ([Side("old Kiwi", args.against)] if args.against else [])
    if not args.no_valkey:
        peer = find_peer("valkey", {"valkey": args.valkey_binary} if args.valkey_binary else {})
        sides.append(peer or sys.exit("found no valkey-server; run deps/peers.sh, or use --valkey-binary"))
    if args.dumps:
        args.dumps.mkdir(parents=True, exist_ok=True)
    for number in STOP_SIGNALS:
        signal.signal(number, exit_cleanly)
    lines = []
    for name in args.setups:
        setup = SETUPS[name]
        workload = Workload("", 1, (), setup.persistence, nodes=setup.nodes)
        if rows := [row for row in args.rows if ROWS[row].node < setup.nodes]:
            counts = count_instructions(args, name, workload, rows, sides)
            lines += ["", f"### {setup.title}", "", *table(counts, measure_times(args, workload, rows, sides))]
    print("", f"Machine: {report.machine()}.",
          ", ".join(f"{side.name} {side.describe()['version']}" for side in sides) + ".",
          f"Times are medians of {args.rounds} rounds of {args.seconds:g} s, with their range." if args.rounds else "",
          *lines, sep="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
