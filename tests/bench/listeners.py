#!/usr/bin/env python3
"""`make bench-listeners`: measures job queues and PUBLISH, with workers and subscribers on all nodes.

The queues run on three durable nodes. A round trip of 1 ms is an injected delay on the leader's messages. Producers use
the leader, and each worker takes one job at a time. The consumer group sends no XACK, so its entries stay pending.

The peer is a Valkey primary with `appendfsync always` and two replicas. It has no injected delay, and all its clients
use the primary. `WAIT 1` follows each push and each pop; with BullMQ, it follows only the adding of jobs.

The commits of a pipeline are the growth of the leader's commit index until the producer has its last reply. They
include the pops that the workers commit meanwhile.

PUBLISH and SET go to the leader of a cache without a delay. Each node has one subscriber.
Each round starts new servers, which then take turns row by row.
"""
import argparse
import concurrent.futures
import contextlib
import pathlib
import signal
import socket
import sys
import tempfile
import time
from dataclasses import replace
from functools import partial

import report
from replication import DELAYS, KEYS, WARM_UP_SECONDS
from run import STOP_SIGNALS, Bench, Side, exit_cleanly, find_peer
from testing import paths
from testing.resp import info, ok
from testing.wait import wait_until
from workloads import KB, SET, Phase, Workload

PRODUCERS, WORKERS = 10, 30
PIPELINE, PIPELINE_WORKERS = 300, 9
TAIL_SECONDS = 0.3  # The producers outlast the workers, so that the last pops find jobs.
# The commands that push and pop a job.
QUEUES = {"BLPOP": ("RPUSH list {value}", "BLPOP list 10"),
          "consumer group": ("XADD stream * job {value}",
                             "XREADGROUP GROUP group worker COUNT 1 BLOCK 10000 STREAMS stream >")}
PUBLISH = ("1 PUBLISH channel {value}",)
# The title and the number of digits of each figure.
COLUMNS = {"rate": ("jobs or requests a second", 0), "commits": ("commits", 0), "pipeline_ms": ("pipeline, ms", 1)}


def figure(server, name):
    with server.client() as client:
        return int(info(client)[name])


def drain(subscriber):
    while subscriber.sock.recv(1 << 20):
        pass


class Nodes:
    """The running servers of one side, with the leader first. `stack` discards them."""

    def __init__(self, args, folder, workload, side, stack):
        self.side, self.seconds = side, args.seconds
        self.bench = Bench(args, folder / side.name)
        self.workload = workload if side.is_kiwi else replace(workload, options={})
        self.servers = self.bench.start_servers(self.workload, side, stack)
        self.leader = self.servers[0]
        self.worker_nodes = self.servers if side.is_kiwi else [self.leader] * len(self.servers)
        if self.workload.options == DELAYS:
            ok(self.leader.command("FAULT.INJECT", "delay", 1, "from", self.leader.id))

    def drive(self, servers, commands, kind="plain", **phase):
        return self.bench.drive(replace(self.workload, kind=kind), Phase("", commands, KEYS, **phase), servers,
                                wait_replicas=int(not self.side.is_kiwi))

    def measure(self, row):
        ok(self.leader.command("FLUSHALL"))
        ok(self.leader.command("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM"))
        figures = row(self)
        if self.side.is_kiwi and not self.leader.leads():
            raise RuntimeError(f"{self.side.name} changed its leader")
        return figures

    def jobs(self, push, pop):
        with concurrent.futures.ThreadPoolExecutor() as pool:
            producers = pool.submit(self.drive, [self.leader], (f"1 {push}",), connections=PRODUCERS,
                                    seconds=self.seconds + TAIL_SECONDS)
            figures = self.drive(self.worker_nodes, (f"1 {pop}",), connections=WORKERS, seconds=self.seconds)
            producers.result()
        return figures

    def bullmq(self):
        return self.drive(self.worker_nodes, (), "bullmq", value_bytes=KB, connections=WORKERS, seconds=self.seconds)

    def pipeline(self, push, pop, workers):
        if not self.side.is_kiwi:
            return {}
        with concurrent.futures.ThreadPoolExecutor() as pool, self.leader.client() as client:
            pops = workers and pool.submit(self.drive, self.servers, (f"1 {pop}",), connections=workers,
                                           requests=PIPELINE)
            wait_until("the workers wait",
                       lambda: sum(figure(server, "blocked_clients") for server in self.servers) == workers)
            before, begin = int(info(client)["raft_commit_index"]), time.monotonic()
            replies = client.pipeline([push.format(value="x" * 64).split()] * PIPELINE)
            milliseconds = (time.monotonic() - begin) * 1e3
            commits = int(info(client)["raft_commit_index"]) - before
            for reply in replies:
                ok(reply)
            if pops:
                pops.result()
        return {"commits": commits, "pipeline_ms": milliseconds}

    def beside_subscribers(self, commands, connections):
        with concurrent.futures.ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
            readers = []
            for server in self.servers:
                subscriber = stack.enter_context(server.client(timeout=None))
                ok(subscriber.command("SUBSCRIBE", "channel"))
                stack.callback(subscriber.sock.shutdown, socket.SHUT_RDWR)
                readers.append(pool.submit(drain, subscriber))
            self.drive([self.leader], commands, connections=connections, seconds=WARM_UP_SECONDS)
            figures = self.drive([self.leader], commands, connections=connections, seconds=self.seconds)
            if any(reader.done() for reader in readers):
                raise RuntimeError(f"{self.side.name} disconnected a subscriber")
        return figures


def queue_rows():
    rows = {f"{name}, {PRODUCERS} producers, {WORKERS} workers": partial(Nodes.jobs, push=push, pop=pop)
            for name, (push, pop) in QUEUES.items()}
    rows[f"BullMQ, {WORKERS} jobs in flight, 3 workers"] = Nodes.bullmq
    return rows | {f"{PIPELINE} pipelined {push.split()[0]}s, {workers} waiting workers":
                   partial(Nodes.pipeline, push=push, pop=pop, workers=workers)
                   for push, pop in QUEUES.values() for workers in (0, PIPELINE_WORKERS)}


def publish_rows(where):
    return {f"{name}, {where}, {connections} connection{'s' * (connections > 1)}":
            partial(Nodes.beside_subscribers, commands=commands, connections=connections)
            for connections in (1, 50) for name, commands in (("PUBLISH", PUBLISH), ("SET", SET))}


# Each workload has its rows, as {title: a function of Nodes that returns the figures}.
GROUPS = ((Workload("queues", 1, (), options=DELAYS, nodes=3), queue_rows()),
          (Workload("publish-1", 1, (), "cache", alone=True), publish_rows("one node")),
          (Workload("publish-3", 1, (), "cache", nodes=3, alone=True), publish_rows("three nodes")))


def measure(args, folder, workload, rows, sides):
    """Returns {title of a row: {name of a side: [the figures of each round]}}."""
    figures = {title: {} for title in rows}
    for i in range(args.rounds):
        with contextlib.ExitStack() as stack:
            entrants = [Nodes(args, folder, workload, side, stack) for side in sides]
            first = i % len(entrants)
            for title, row in rows.items():
                for nodes in entrants[first:] + entrants[:first]:
                    if turn := nodes.measure(row):
                        figures[title].setdefault(nodes.side.name, []).append(turn)
                        print(f"{title:44} {nodes.side.name:8}",
                              *(f"{key} {turn[key]:,.0f}" for key in COLUMNS if key in turn), flush=True)
    return figures


def lines(title, row):
    """Yields a line of the table for each side of a row. Ratios refer to the first side."""
    baseline = next(iter(row.values()))
    for name, rounds in row.items():
        is_first = rounds is baseline
        cells = [report.cell([each[key] for each in rounds], 1, digits) if key in rounds[0] else ""
                 for key, (_, digits) in COLUMNS.items()]
        ratio = report.cell(report.ratios(rounds, baseline), 1, 2) if "rate" in rounds[0] and not is_first else ""
        yield f"| {' | '.join([title if is_first else '', name, ratio, *cells])} |"


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("--kiwi-binary", nargs="+", default=[str(paths.kiwi_server())], help="several builds take turns")
    add("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    add("--valkey-binary")
    add("--load-client", default=str(paths.build_dir / "tests/bench/workload_load"))
    add("--only", choices=[workload.name for workload, _ in GROUPS], nargs="+")
    add("--seconds", type=float, default=1.5, help="the duration of each turn")
    add("--rounds", type=int, default=3)
    add("--dir", help="the folder for the servers' data (default: the temporary folder)")
    return parser.parse_args()


def main():
    args = parse_arguments()
    peer = find_peer("valkey", {"valkey": args.valkey_binary} if args.valkey_binary else {})
    if not peer:
        sys.exit("found no valkey-server; run deps/peers.sh, or use --valkey-binary")
    for number in STOP_SIGNALS:
        signal.signal(number, exit_cleanly)
    builds = [Side(f"Kiwi {i}" if len(args.kiwi_binary) > 1 else "Kiwi", binary)
              for i, binary in enumerate(args.kiwi_binary, 1)]
    table = [f"| row | server | ratio to {builds[0].name} | {' | '.join(title for title, _ in COLUMNS.values())} |",
             "|---|---|---:|" + "---:|" * len(COLUMNS)]
    with tempfile.TemporaryDirectory(prefix="kiwi-bench-", dir=args.dir) as folder:
        for workload, rows in GROUPS:
            if not args.only or workload.name in args.only:
                sides = builds if workload.alone else [*builds, peer]
                for title, row in measure(args, pathlib.Path(folder), workload, rows, sides).items():
                    table += lines(title, row)
    print("", f"Machine: {report.machine()}.", *(f"{side.name} is {side.binary}." for side in builds),
          f"Valkey is version {peer.describe()['version']}, and has no injected delay.",
          f"Figures are medians of {args.rounds} rounds of {args.seconds:g} s, with their range in parentheses.",
          "", *table, sep="\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
