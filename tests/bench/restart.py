#!/usr/bin/env python3
"""`make bench-restart`: measures how long Kiwi and Valkey with AOF need to answer after a crash and after a stop.

Each server runs a workload with a sync every second, and is then paused. A copy of its folder stands for the files that
`kill -9` would leave, so the crash and the orderly stop are measured on the same state. The target for both is Valkey's
time, or 5 s if that is more. The exit code is 1 if Kiwi misses it.

With the defaults, a run takes an hour, 7 GB of memory and 25 GB of disk. With --together it takes 15 minutes, but needs
10 GB and 35 GB, and the loads compete for the processors.
"""
import argparse
import concurrent.futures
import contextlib
import hashlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from run import PHASE_LIMIT_SECONDS, STOP_SIGNALS, Bench, Side, exit_cleanly, find_peer
from testing import paths
from testing.resp import ok
from testing.wait import wait_until
from workloads import KB, SET, Phase, Workload, fill

ALWAYS_QUICK_SECONDS = 5
PRICES = 300
SUM_PRICES = """local sum = 0
for _, price in ipairs(redis.call('HVALS', 'prices')) do sum = sum + price end
return redis.call('SET', KEYS[1], sum)"""


def workloads(seconds, megabytes, value_bytes):
    keys = max(1, megabytes * KB * KB // value_bytes)
    call = f"1 EVALSHA {hashlib.sha1(SUM_PRICES.encode()).hexdigest()} 1 {{key}}"
    return (
        Workload("bullmq", 1, (Phase("BullMQ", (), 1, value_bytes, seconds=seconds),), "everysec", kind="bullmq"),
        Workload("scripts", 1, (Phase("Scripts", (call,), 200, pipeline=4, seconds=seconds),), "everysec"),
        Workload("set", 1, (fill("", keys, value_bytes), Phase("SET", SET, keys, value_bytes, 16, seconds=seconds)),
                 "everysec"))


def timed(run):
    begin = time.monotonic()
    run()
    return time.monotonic() - begin


class Trial:
    """One server with one workload. `stack` discards the server."""

    def __init__(self, args, folder, workload, side, stack):
        self.workload, self.side = workload, side
        self.bench = Bench(args, folder / f"{workload.name}-{side.name}")
        self.server, = self.bench.start_servers(workload, side, stack)
        self.rate = 0

    def load(self):
        """Runs the workload, and leaves the server paused."""
        if self.workload.name == "scripts":
            ok(self.server.command("HSET", "prices", *(word for i in range(PRICES) for word in (i, i))))
            ok(self.server.command("SCRIPT", "LOAD", SUM_PRICES))
        for phase in self.workload.phases:
            self.rate = self.bench.drive(self.workload, phase, [self.server])["rate"]
        self.server.pause()
        os.killpg(self.server.process.pid, signal.SIGSTOP)  # Valkey may have a child that rewrites the AOF.

    def start(self):
        self.server.start(wait=False)
        wait_until(f"{self.side.name} answers",
                   lambda: self.server.check_alive() and self.server.ask("EXISTS", "k") == 0, PHASE_LIMIT_SECONDS)

    def measure_start(self):
        os.sync()
        seconds = timed(self.start)
        assert self.server.command("DBSIZE") > 0, f"{self.side.name} has lost its data"
        self.server.kill()
        shutil.rmtree(self.server.folder)
        return seconds

    def measure(self):
        """Returns the seconds from a crash to the first reply, from SIGTERM to the exit, and from there to a reply."""
        server, crashed = self.server, self.bench.folder / "crashed"
        subprocess.run(["cp", "-a", "--reflink=auto", server.folder, crashed], check=True)
        os.sync()
        server.process.send_signal(signal.SIGTERM)
        os.killpg(server.process.pid, signal.SIGCONT)
        stop = timed(lambda: server.expect_exit(0))
        start = self.measure_start()
        crashed.rename(server.folder)
        return self.measure_start(), stop, start


def verdict(name, kiwi, valkey):
    """Prints whether Kiwi's times meet the target, and returns True if they do."""
    met = True
    for event, ours, theirs in (("kill -9", kiwi[0], valkey[0]), ("an orderly stop", sum(kiwi[1:]), sum(valkey[1:]))):
        limit = max(theirs, ALWAYS_QUICK_SECONDS)
        met &= ours <= limit
        print(f"{name}, from {event} to the first reply: {ours:.1f} s, target {limit:.1f} s: "
              f"{'met' if ours <= limit else 'MISSED'}")
    return met


def run_trials(args, folder, cases):
    """Loads all `cases` at the same time, and restarts them one by one. Yields each trial with its times."""
    with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool, contextlib.ExitStack() as stack:
        trials = [Trial(args, folder, workload, side, stack) for workload, side in cases]
        list(pool.map(Trial.load, trials))
        for trial in trials:
            yield trial, trial.measure()


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--kiwi-binary", default=str(paths.kiwi_server()))
    add("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    add("--valkey-binary")
    add("--load-client", default=str(paths.build_dir / "tests/bench/workload_load"))
    add("--only", nargs="+", choices=[workload.name for workload in workloads(1, 1, 1)])
    add("--seconds", type=float, default=600, help="the duration of each load")
    add("--megabytes", type=int, default=3072, help="the size of the values that the workload set overwrites")
    add("--value-bytes", type=int, default=KB, help="the size of a value or a job")
    add("--together", action="store_true", help="run all loads at the same time; restarts still run alone")
    add("--dir", help="the folder for the servers' data (default: the temporary folder)")
    return parser.parse_args()


def main():
    args = parse_arguments()
    valkey = find_peer("valkey", {"valkey": args.valkey_binary} if args.valkey_binary else {})
    if not valkey:
        sys.exit("found no valkey-server; run deps/peers.sh, or use --valkey-binary")
    for number in STOP_SIGNALS:
        signal.signal(number, exit_cleanly)
    sides = (Side("Kiwi", args.kiwi_binary), valkey)
    cases = [(workload, side) for workload in workloads(args.seconds, args.megabytes, args.value_bytes)
             if not args.only or workload.name in args.only for side in sides]
    print(f"Valkey is version {valkey.describe()['version']}. Times are in seconds.\n")
    print("| workload | server | per second | kill -9 to reply | SIGTERM to exit | start to reply |")
    print("|---|---|---:|---:|---:|---:|", flush=True)
    results = {}
    with tempfile.TemporaryDirectory(prefix="kiwi-bench-", dir=args.dir) as folder:
        for group in [cases] if args.together else [[case] for case in cases]:
            for trial, times in run_trials(args, pathlib.Path(folder), group):
                results.setdefault(trial.workload.name, []).append(times)
                print(f"| {trial.workload.name} | {trial.side.name} | {trial.rate:,.0f} |",
                      *(f"{seconds:.2f} |" for seconds in times), flush=True)
    print()
    met = [verdict(name, *times) for name, times in results.items()]
    return 0 if all(met) else 1


if __name__ == "__main__":
    sys.exit(main())
