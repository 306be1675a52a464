#!/usr/bin/env python3
"""`make bench-runtime`: what priorities, elastic pools and figures do and cost, on this machine.

Parts (--only takes names or prefixes of them):
  priority   High clients at a fixed rate beside a flood of Low ones, with priorities and without, by turns
  weighted   the same command from three levels at once: everybody's share
  channel    clients spread over three priorities against all at one, and the priority channel alone
  metrics    what part of the processor time figures and log lines take, by perf
  storage    a write through the storage interface against one to RocksDB itself
  steps      a load that goes up and down: elastic pools against fixed ones of the maximum size; a plot
  reaction   the time from a step of the load until a pool has a new thread, many times for each pool
  crowd      ten thousand connections that move between loops while they pipeline, every reply checked
  overload   timely replies at twice the capacity, with client timeouts of 0.1 to 1 s

Each part updates docs/performance.md and its data file as soon as it is measured (not with --quick).
"""
import argparse
import json
import os
import pathlib
import random
import re
import selectors
import shutil
import subprocess
import sys
import tempfile
import threading
import time

import page
import runtime_report as report
from report import conditions
from testing import paths
from testing.resp import RespError, encode, info
from testing.server import Server
from testing.wait import join_all, wait_until

KEYS = 200_000
# Functions that record metrics or write log lines.
RECORDS = re.compile(r"CommandRecorder::|RecordStages|StageBlock|StatsBlock|StallWatch|MetricsService|"
                     r"spdlog|fmt::")
HASH_FIELDS = {"big": 10_000, "mid": 1000, "small": 10}

# The flood: O(N) commands on their own connections, and pipelines of SETs.
FLOOD = (f"scans:priority={{low}},connections=50,mix=keys+hmid*4+scan*4,keys={KEYS}",
         f"sets:priority={{low}},connections=50,depth=50,mix=set,keys={KEYS}")
HIGH_RATE = 300  # Pipelines per second, for each kind.
HIGH_KINDS = ("get", "set", "hget")
HIGH = tuple(f"{kind}:priority={{high}},connections=4,rate={HIGH_RATE},mix={kind},keys={KEYS}"
             for kind in HIGH_KINDS)
SORT = ("SORT", "list", "LIMIT", 0, 1)
# For each pool, the names of its threads, and a load that is too much for one of them.
STEP_LOADS = {"event loops": ("kiwi-net-", "step:connections=50,depth=1000,mix=hot"),
              "workers": ("kiwi-worker-", "step:connections=200,mix=hgetall")}
OVERLOADS = {"reads on workers": SORT, "writes": (*SORT, "STORE", "first")}


class Bench:
    def __init__(self, args):
        self.args = args

    def server(self, options=None):
        options = {**(options or {}), **dict(self.args.kiwi_option)}
        return Server(options, binary=self.args.kiwi_binary)

    def load(self, server, seconds, classes, *more):
        """A load client in a process of its own."""
        return Load([self.args.load_client, str(server.port), str(seconds), *more, *classes], seconds)

    # ---- the parts; each returns its rounds in words, and its rows

    def priority(self):
        rounds, seconds = self.args.rounds, self.args.seconds
        figures = {"with": [], "without": []}
        with self.server() as server:
            prefill(server)
            alone = self.load(server, seconds, [c.format(high="high") for c in HIGH]).result()
            for i in range(rounds):
                for mode in ("with", "without") if i % 2 == 0 else ("without", "with"):
                    figures[mode].append(self.mixed_load(server, mode == "with", seconds))
                    print(report.mixed_line(mode, figures[mode][-1]), flush=True)
                    time.sleep(0.5)
        return f"{rounds} rounds of {seconds:g} s", report.priority(alone, figures)

    def mixed_load(self, server, priorities, seconds):
        levels = {"low": "low", "high": "high"} if priorities else {"low": "normal", "high": "normal"}
        flood = self.load(server, seconds + 0.6, [c.format(**levels) for c in FLOOD], "--warm-up", "0.4")
        time.sleep(0.5)  # Lets the flood start.
        high = self.load(server, seconds, [c.format(**levels) for c in HIGH], "--warm-up", "0.3").result()
        return {**flood.result(), **high}

    def weighted(self):
        figures = {}
        seconds = self.args.seconds
        for scheduling in ("strict", "weighted"):
            with self.server({"runtime.priority.scheduling": scheduling}) as server:
                prefill(server)
                classes = [f"{level}:priority={level},connections=16,mix=hgetall"
                           for level in ("high", "normal", "low")]
                figures[scheduling] = [self.load(server, seconds, classes).result()
                                       for _ in range(self.args.rounds)]
        return f"{self.args.rounds} rounds of {seconds:g} s", report.weighted(figures)

    def channel(self):
        alone = self.micro(self.args.channel_bench)
        sides = dict(zip(report.COST_SIDES, (("high", "normal", "low"), ("normal",) * 3, ("normal",))))
        return f"{self.args.cost_rounds} rounds", report.cost(self.compare(sides)) + report.channel_alone(alone)

    def metrics(self):
        """Measures the share of the server's CPU time that goes to metrics and logging."""
        perf = shutil.which("perf")
        if perf is None:
            print("perf is not installed: left out")
            return None
        shares = {}
        with self.server() as server, tempfile.NamedTemporaryFile() as samples:
            prefill(server)
            for test in ("get", "set"):
                for depth in (1, 16):
                    client = subprocess.Popen([*benchmark_command(server, test, depth), "-n", "1000000000"],
                                              stdout=subprocess.DEVNULL)
                    try:
                        shares[f"{test.upper()}, pipeline {depth}"] = [
                            self.share_of_metrics(perf, server, samples.name) for _ in range(self.args.rounds)]
                    finally:
                        client.terminate()
                        client.wait()
        return f"{self.args.rounds} rounds", report.metrics(shares)

    def share_of_metrics(self, perf, server, samples):
        subprocess.run([perf, "record", "-q", "-F", "2999", "-p", str(server.process.pid), "-o", samples,
                        "--", "sleep", str(self.args.seconds)], check=True, capture_output=True)
        table = subprocess.run([perf, "report", "-q", "-i", samples, "--no-children", "--sort", "symbol"],
                               check=True, capture_output=True, text=True).stdout
        percents = re.findall(r"^ *([\d.]+)% +(.*)$", table, re.M)
        return sum(float(percent) for percent, symbol in percents if RECORDS.search(symbol))

    def storage(self):
        medians = self.micro(self.args.storage_bench, "DirectRocksDb|ThroughTheBackend/rocksdb", repetitions=31)
        return "31 rounds", report.storage(medians)

    def micro(self, program, only=".", repetitions=9):
        """Runs a Google Benchmark program, and returns its medians by name. Its files are in memory."""
        done = subprocess.run([program, "--benchmark_format=json", "--benchmark_min_time=0.1",
                               f"--benchmark_filter={only}", f"--benchmark_repetitions={repetitions}",
                               "--benchmark_enable_random_interleaving=true"],
                              env=os.environ | {"TMPDIR": "/dev/shm"}, check=True, capture_output=True, text=True,
                              timeout=300)
        return {b["run_name"]: b for b in json.loads(done.stdout)["benchmarks"] if b.get("aggregate_name") == "median"}

    def compare(self, sides):
        """Returns the rates and the CPU time of a command, by load. `sides` maps names to their clients' priorities.

        Each side has its own server, because a server remembers for a while that it has had High clients.
        """
        servers = {side: self.server({"raft.fsync": "no"}) for side in sides}
        loads = {"GET, pipeline 1": ("get", 1), "GET, pipeline 16": ("get", 16), "SET, pipeline 16": ("set", 16)}
        figures = {name: {side: [] for side in sides} for name in loads}
        names = list(sides)
        try:
            for server in servers.values():
                prefill(server.start())
            for name, (test, depth) in loads.items():
                for i in range(self.args.cost_rounds):
                    for side in names[i % len(names):] + names[:i % len(names)]:
                        figures[name][side].append(self.closed_loop(servers[side], sides[side], test, depth))
                print(report.cost_line(name, names, figures[name]), flush=True)
        finally:
            for server in servers.values():
                server.close()
        return figures

    def closed_loop(self, server, priorities, test, depth):
        classes = [f"class{i}:priority={priority},connections=16,depth={depth},mix={test},keys={KEYS}"
                   for i, priority in enumerate(priorities)]
        seconds, before = self.args.cost_seconds, server.processor_seconds()
        total = self.load(server, seconds, classes, "--warm-up", "0").result()["all"]
        if total["errors"]:
            raise RuntimeError(f"the server replied {total['last_error']}")
        spent = server.processor_seconds() - before
        return {"rate": total["rate"], "cpu_us": spent / (total["rate"] * seconds) * 1e6}

    def steps(self):
        seconds = self.args.step_seconds * len(report.STEPS)
        # Network: pipelines of GETs. Storage: HGETALL of a big hash, which no loop runs.

        def rates(full, least=1):
            return "/".join(str(max(least, round(full * s))) for s in report.STEPS)
        classes = (f"gets:connections=50,depth=16,mix=get,keys={KEYS},rate={rates(self.args.step_gets)}",
                   f"scans:connections=200,mix=hgetall,rate={rates(self.args.step_scans)}")
        fixed = {"runtime.network-threads-min": os.cpu_count(), "runtime.storage-threads-min": 8}
        figures = {"elastic": [], "fixed": []}
        for i in range(self.args.step_rounds):
            for mode in ("elastic", "fixed") if i % 2 == 0 else ("fixed", "elastic"):
                with self.server({"runtime.network-threads-max": os.cpu_count(),
                                  **(fixed if mode == "fixed" else {})}) as server:
                    prefill(server)
                    figures[mode].append(self.one_climb(server, seconds, classes))
                    print(report.steps_line(mode, figures[mode][-1]), flush=True)
        if not self.args.quick:
            report.plot_steps(figures["elastic"][0], page.DOCS / "performance")
        return (f"{self.args.step_rounds} rounds with steps of {self.args.step_seconds:g} s",
                report.steps(figures, self.args.step_seconds))

    def one_climb(self, server, seconds, classes):
        watcher = Watcher(server)
        cpu_before = server.processor_seconds()
        before = watcher.look()
        watcher.start()
        load = self.load(server, seconds, classes, "--warm-up", "0", "--series", str(report.SERIES_MS))
        watcher.begin = time.monotonic()
        result = load.result()
        after = watcher.finish()
        return {"load": result, "seen": watcher.seen, "resizes": watcher.resizes,
                "cpu": server.processor_seconds() - cpu_before,
                "thread_seconds": {pool: float(after[f"{pool}_thread_seconds"]) -
                                   float(before[f"{pool}_thread_seconds"])
                                   for pool in ("network", "storage")},
                "moves": int(after["network_moves"])}

    def reaction(self):
        times = {pool: [] for pool in STEP_LOADS}
        for _ in range(self.args.reaction_rounds):
            for pool, (prefix, load) in STEP_LOADS.items():
                times[pool].append(self.time_growth(prefix, load))
        return f"{self.args.reaction_rounds} rounds", report.reaction(times)

    def time_growth(self, prefix, step):
        """Returns the milliseconds until a new server starts a thread for the load."""
        with self.server({"raft.fsync": "no"}) as server:
            server.command("HSET", "hash:big", *fields(0, HASH_FIELDS["big"]))
            load = self.load(server, report.REACTION_LIMIT_MS / 1000, [step], "--warm-up", "0", "--hold")
            load.wait_connected()
            # A light load keeps the autoscaler sampling, so the step falls anywhere between two of its samples.
            with server.client() as client:
                for _ in range(random.randrange(100, 200)):
                    client.command("GET", "key")
                    time.sleep(0.002)
            tasks = pathlib.Path(f"/proc/{server.process.pid}/task")
            known, begin = set(tasks.iterdir()), time.monotonic()
            load.go()
            try:
                while (passed_ms := 1000 * (time.monotonic() - begin)) < report.REACTION_LIMIT_MS:
                    if any((task / "comm").read_text().startswith(prefix) for task in set(tasks.iterdir()) - known):
                        break
                    time.sleep(0.002)
                return passed_ms
            finally:
                load.process.kill()
                load.process.communicate()

    def crowd(self):
        clients, processes = self.args.crowd, 4
        seconds = self.args.crowd_seconds
        options = {"maxclients": clients + 100, "runtime.priority.queue-normal": 4096}
        with self.server(options) as server, server.client(60) as control:
            control.command("CLIENT", "PRIORITY", "HIGH")
            loads = [self.load(server, seconds,
                               [f"crowd:mix=check,name=p{i},connections={clients // processes},depth=8"], "--hold")
                     for i in range(processes)]
            for load in loads:
                load.wait_connected()
            connected = int(info(control, "clients")["connected_clients"]) - 1
            if connected != clients:
                raise RuntimeError(f"{connected} clients are connected, not {clients}")
            for load in loads:
                load.go()
            swings = 0
            while any(load.running() for load in loads):
                count = (4, 1, 3, 2)[swings % 4]
                reply = control.command("CONFIG", "SET", "runtime.network-threads-min", count,
                                        "runtime.network-threads-max", count)
                if reply != "OK":
                    raise RuntimeError(reply)
                wait_until(f"{count} loops", lambda: loops_are(control, count), 60, 0.02)
                swings += 1
                time.sleep(0.3)
            results = [load.result()["crowd"] for load in loads]
            return (f"one round of {seconds:g} s",
                    report.crowd(clients, seconds, swings, results, info(control, "runtime")))

    def overload(self):
        rows, seconds = [], self.args.overload_seconds
        for kind, command in OVERLOADS.items():
            for timeout in (0.1, 0.3, 1):
                with self.server() as server:
                    server.command("RPUSH", "list", *(i * 7919 % 20011 for i in range(self.args.overload_elements)))
                    capacity = capacity_for(server, command)
                    timely = timely_replies(server, command, 2 * capacity, timeout, seconds)
                rows.append((kind, timeout, capacity, timely / seconds / capacity))
        return f"one round of {seconds:g} s for each row", report.overload(rows)


def capacity_for(server, command, seconds=1.5):
    """Returns the replies a second that patient clients get."""
    clients = [server.client() for _ in range(16)]
    for client in clients:
        client.send(encode(*command))
    done, begin = 0, time.monotonic()
    while time.monotonic() - begin < seconds:
        for client in clients:
            client.read()
            client.send(encode(*command))
        done += len(clients)
    rate = done / (time.monotonic() - begin)
    for client in clients:
        client.read()
        client.close()
    return rate


def timely_replies(server, command, rate, timeout, seconds):
    """Sends `rate` requests a second over a pool of connections. Counts the replies within `timeout`, but no errors."""
    idle, deadlines, timely = [], {}, 0
    due = begin = time.monotonic()
    with selectors.DefaultSelector() as selector:
        while (now := time.monotonic()) < begin + seconds:
            while due < now:
                due += 1 / rate
                client = idle.pop() if idle else server.client()
                client.send(encode(*command))
                deadlines[client] = time.monotonic() + timeout
                selector.register(client.sock, selectors.EVENT_READ, client)
            for key, _ in selector.select(0.002):
                selector.unregister(key.fileobj)
                in_time = time.monotonic() <= deadlines.pop(key.data)
                timely += not isinstance(key.data.read(), RespError) and in_time
                idle.append(key.data)
            while deadlines and deadlines[oldest := next(iter(deadlines))] < now:
                selector.unregister(oldest.sock)
                del deadlines[oldest]
                oldest.close()
    for client in [*idle, *deadlines]:
        client.close()
    return timely


class Load:
    def __init__(self, command, seconds):
        self.seconds = seconds
        # The kernel divides CPU time between sessions first, so this gets its own.
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        stderr=subprocess.PIPE, text=True, start_new_session=True)

    def wait_connected(self):  # with --hold
        if self.process.stdout.readline() != "connected\n":
            self.result()

    def go(self):
        self.process.stdin.write("\n")
        self.process.stdin.flush()

    def running(self):
        return self.process.poll() is None

    def result(self):
        try:
            out, errors = self.process.communicate(timeout=self.seconds + 120)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise
        if self.process.returncode != 0:
            raise RuntimeError(f"the load client failed: {errors[-500:]}")
        return json.loads(out)


class Watcher(threading.Thread):
    """Polls INFO runtime twenty times a second, and records each resize once."""

    INTERVAL = 0.05

    def __init__(self, server):
        super().__init__(daemon=True)
        self.client = server.client(30)
        self.client.command("CLIENT", "PRIORITY", "HIGH")
        self.begin = time.monotonic()
        self.seen = []
        self.resizes = []
        self.known = {"network": 0, "storage": 0}
        self.ended = False
        self.look()

    def look(self):
        figures = info(self.client, "runtime")
        now = time.monotonic() - self.begin
        for pool in self.known:
            count = int(figures[f"{pool}_grown"]) + int(figures[f"{pool}_shrunk"])
            for i in range(min(4, count - self.known[pool]))[::-1]:
                record = dict(part.split("=") for part in figures[f"{pool}_resize_{i}"].split(","))
                self.resizes.append({"pool": pool, "s": now - int(record["ms_ago"]) / 1000, **record})
            self.known[pool] = count
        queued = sum(int(figures[f"queue_{level}"]) for level in ("critical", "high", "normal", "low"))
        self.seen.append({"s": now, "queued": queued + int(figures["backpressure_waiting_clients"]),
                          "network": int(figures["network_threads_alive"]),
                          "storage": int(figures["storage_threads_alive"])})
        return figures

    def run(self):
        while not self.ended:
            self.look()
            time.sleep(self.INTERVAL)

    def finish(self):
        self.ended = True
        join_all([self], 30)
        return self.look()


def loops_are(client, count):
    figures = info(client, "runtime")
    return int(figures["network_threads"]) == int(figures["network_threads_alive"]) == count


def benchmark_command(server, test, pipeline):
    return [paths.reference("redis-benchmark"), "-h", "127.0.0.1", "-p", str(server.port), "-c", "50", "-d", "64", "-r",
            str(KEYS),
            "-P", str(pipeline), "-t", test]


def prefill(server):
    """Writes the keys of redis-benchmark, one large hash, and many small ones."""
    with server.client(60) as client:
        for start in range(0, KEYS, 10000):
            client.pipeline([("SET", b"key:%012d" % i, b"v" * 64) for i in range(start, start + 10000)])
        for name in ("big", "mid"):
            for start in range(0, HASH_FIELDS[name], 1000):
                client.command("HSET", f"hash:{name}", *fields(start, 1000))
        client.pipeline([("HSET", f"hash:{i}", *fields(0, HASH_FIELDS["small"])) for i in range(1000)])


def fields(start, count):
    return [part for i in range(start, start + count) for part in (f"field:{i}", f"value:{i}")]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--build", default=str(paths.ROOT / "build"), help="where the servers and clients are")
    parser.add_argument("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    parser.add_argument("--only", default="", help="parts, separated by commas")
    parser.add_argument("--rounds", type=int, default=5, help="of priority, weighted and metrics")
    parser.add_argument("--seconds", type=float, default=4, help="each of them")
    parser.add_argument("--cost-rounds", type=int, default=15)
    parser.add_argument("--cost-seconds", type=float, default=1)
    parser.add_argument("--step-rounds", type=int, default=2)
    parser.add_argument("--step-seconds", type=float, default=5)
    parser.add_argument("--step-gets", type=float, default=20000, help="pipelines a second at the top")
    parser.add_argument("--step-scans", type=float, default=1500, help="HGETALLs a second at the top")
    parser.add_argument("--reaction-rounds", type=int, default=25)
    parser.add_argument("--crowd", type=int, default=10_000, help="connections")
    parser.add_argument("--crowd-seconds", type=float, default=20)
    parser.add_argument("--overload-seconds", type=float, default=15)
    parser.add_argument("--overload-elements", type=int, default=20_000, help="of the list that is sorted")
    parser.add_argument("--quick", action="store_true", help="few and short rounds; writes no document")
    args = parser.parse_args()
    build = pathlib.Path(args.build)
    args.kiwi_binary = build / "src/kiwi-server"
    args.load_client = str(build / "tests/bench/runtime_load")
    args.channel_bench = str(build / "tests/bench/priority_channel_bench")
    args.storage_bench = str(build / "tests/bench/storage_bench")
    if args.quick:
        args.rounds, args.seconds, args.cost_rounds, args.cost_seconds = 2, 2.0, 3, 0.5
        args.step_rounds, args.step_seconds, args.crowd_seconds, args.overload_seconds = 1, 3.0, 5.0, 10.0
        args.reaction_rounds = 3

    bench = Bench(args)
    parts = {name: getattr(bench, name) for name in report.PARTS}
    chosen = [p for p in parts if not args.only or any(p.startswith(o) for o in args.only.split(","))]
    if not chosen:
        parser.error(f"--only: there are {', '.join(parts)}")
    for part in chosen:
        load = os.getloadavg()[0]  # The other load on the machine.
        begin = time.monotonic()
        result = parts[part]()
        if result is None:
            continue
        rounds, rows = result
        rows = conditions(args.kiwi_binary, load, rounds) + rows
        print(f"\n== {part} ({time.monotonic() - begin:.0f} s)\n{page.for_terminal(rows)}\n", flush=True)
        if not args.quick:
            page.publish(part, rows)
    return 0


if __name__ == "__main__":
    sys.exit(main())
