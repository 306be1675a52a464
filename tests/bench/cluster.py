#!/usr/bin/env python3
"""`make bench-cluster`: three nodes of Kiwi, of etcd, and of redis-server with WAIT, by turns in one run.

SET throughput and latency at 50 connections, 64-byte values, pipeline 1 and 16; everything is synced
before it is acknowledged (raft.fsync always; etcd's default; appendfsync always, one master and two
replicas, WAIT 1 after each pipeline). All nine processes are up, only one cluster is driven at a time;
the order changes from round to round. Then the time without service: after kill -9 of Kiwi's leader,
and at a graceful transfer. A full run updates docs/performance.md and its data file.
"""
import argparse
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

import page
import report
from testing import paths
from testing.cluster import Cluster
from testing.ports import free_port
from testing.resp import Client, RespError
from testing.server import Reference, close_all
from testing.wait import join_all, wait_until

CONNECTIONS = 50
DEPTHS = (1, 16)
SYSTEMS = ("kiwi", "redis", "etcd")
# The targets: Kiwi's rate divided by the other system's, by pipeline depth.
TARGETS = {("etcd", 1): 6.0, ("etcd", 16): 15.0, ("redis", 1): 1.6, ("redis", 16): 2.5}
# The targets for the time without service, in ms: median and worst.
GAPS_WANTED = {"kill": (page.KILL, 600, 800), "transfer": (page.TRANSFER, 50, 50)}
NAMES = {"kiwi": "Kiwi", "redis": "Valkey", "etcd": "etcd"}
PEERS = "Valkey 8.1 and etcd 3.4"


class KiwiCluster:
    kind = "resp"

    def __init__(self, args, folder):
        options = {"raft.fsync": "always", **dict(args.kiwi_option)}
        self.cluster = Cluster(options, args.kiwi_nodes, binary=args.kiwi_binary, folder=folder / "kiwi")

    def start(self):
        self.cluster.start()

    def port(self):
        return wait_until("one leader", self.cluster.agreed_leader, 20, 0.1).port

    def stop(self):
        self.cluster.close()


class RedisCluster:
    kind = "resp-wait"

    def __init__(self, args, folder):
        options = {"appendonly": "yes", "appendfsync": "always", "save": ""}
        self.servers = [Reference(options, folder=folder / "redis1")]
        for i in (2, 3):
            follow = {**options, "replicaof": f"127.0.0.1 {self.servers[0].port}"}
            self.servers.append(RedisReplica(follow, folder=folder / f"redis{i}"))

    def start(self):
        for server in self.servers:
            server.start()
        with self.servers[0].client() as client:
            wait_until("two replicas follow", lambda: client.command("WAIT", 2, 100) == 2, 30, 0.1)

    def port(self):
        return self.servers[0].port

    def stop(self):
        close_all(self.servers)


class RedisReplica(Reference):
    def command_line(self):
        line = super().command_line()
        at = line.index("--replicaof") + 1
        return line[:at] + line[at].split() + line[at + 1:]


class EtcdCluster:
    kind = "etcd"

    def __init__(self, args, folder):
        self.folder = folder
        self.nodes = [(f"n{i}", free_port(), free_port()) for i in (1, 2, 3)]
        self.processes = []

    def start(self):
        members = ",".join(f"{name}=http://127.0.0.1:{peer}" for name, _, peer in self.nodes)
        for name, port, peer in self.nodes:
            client_url, peer_url = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{peer}"
            log = open(self.folder / f"etcd-{name}.log", "wb")
            self.processes.append(subprocess.Popen(
                ["etcd", "--name", name, "--data-dir", str(self.folder / f"etcd-{name}"),
                 "--listen-client-urls", client_url, "--advertise-client-urls", client_url,
                 "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url,
                 "--initial-cluster", members, "--initial-cluster-state", "new", "--log-level", "error"],
                stdout=log, stderr=log, stdin=subprocess.DEVNULL, start_new_session=True))
        wait_until("etcd has a leader", self.leader_port, 30, 0.2)

    def leader_port(self):
        for _, port, _ in self.nodes:
            try:
                request = urllib.request.Request(f"http://127.0.0.1:{port}/v3/maintenance/status", b"{}", method="POST")
                status = json.load(urllib.request.urlopen(request, timeout=2))
            except (OSError, ValueError):
                continue
            if status.get("leader") == status["header"]["member_id"]:
                return port
        return None

    def port(self):
        return wait_until("etcd has a leader", self.leader_port, 30, 0.2)

    def stop(self):
        for process in self.processes:
            process.kill()
            process.wait(10)


CLUSTERS = {"kiwi": KiwiCluster, "redis": RedisCluster, "etcd": EtcdCluster}


def drive(args, cluster, depth):
    done = subprocess.run([args.load_client, cluster.kind, str(cluster.port()), str(CONNECTIONS), str(depth),
                           str(args.seconds)],
                          capture_output=True, text=True, timeout=args.seconds + 60)
    if done.returncode != 0:
        raise RuntimeError(f"{cluster.kind}: {done.stderr}")
    return json.loads(done.stdout)


def throughput(args, systems, folder):
    """Measures the systems in turn, and returns {system: {depth: [figures, …]}}."""
    clusters = {name: CLUSTERS[name](args, folder) for name in systems}
    figures = {name: {depth: [] for depth in DEPTHS} for name in systems}
    try:
        for cluster in clusters.values():
            cluster.start()
        for i in range(args.rounds):
            for depth in DEPTHS:
                for name in systems[i % len(systems):] + systems[:i % len(systems)]:
                    time.sleep(1.0)  # Lets the previous system finish its work.
                    got = drive(args, clusters[name], depth)
                    figures[name][depth].append(got)
                    print(f"{name:6} P={depth:<3} {got['rate'] / 1e3:8.1f} k/s  p50 {got['p50_ms']:7.2f} ms  "
                          f"p99 {got['p99_ms']:7.2f} ms", flush=True)
    finally:
        for cluster in clusters.values():
            cluster.stop()
    return figures


class Prober(threading.Thread):
    """Sends a command, by default a write, to one node continuously, and records the time of each success."""

    def __init__(self, node, *command):
        super().__init__(daemon=True)
        self.node, self.command = node, command or ("SET", f"probe:{node.id}", "x" * 64)
        self.ended = False
        self.answered = []
        self.failed = []  # When each failed request began and ended.

    def run(self):
        client = None
        while not self.ended:
            began = time.monotonic()
            try:
                client = client or Client(self.node.port, timeout=5)
                if isinstance(client.command(*self.command), RespError):
                    self.failed.append((began, time.monotonic()))
                else:
                    self.answered.append(time.monotonic())
                time.sleep(0.001)
            except (OSError, ValueError):
                self.failed.append((began, time.monotonic()))
                client = client and client.close()
                time.sleep(0.005)


def longest_gap(cluster, disturb):
    """Calls disturb(leader), and returns the seconds in which no client of any node got an OK."""
    leader = cluster.wait_serving(60)
    probers = [Prober(node) for node in cluster.servers]
    for prober in probers:
        prober.start()
    time.sleep(0.5)
    at = time.monotonic()
    disturb(leader)

    def served():
        return any(p.answered and p.answered[-1] > at + 0.3 for p in probers)
    time.sleep(1.0)
    wait_until("service again", served, 60, 0.05)
    time.sleep(0.5)
    for prober in probers:
        prober.ended = True
    join_all(probers, 10)
    times = sorted(t for p in probers for t in p.answered if t > at - 0.2)
    return max(b - a for a, b in zip(times, times[1:]))


def pauses(args, folder):
    cluster = KiwiCluster(args, folder / "pauses").cluster
    figures = {"kill": [], "transfer": []}
    try:
        cluster.start()
        for _ in range(args.kills):
            killed = []

            def kill(leader):
                killed.append(leader)
                leader.kill()
            figures["kill"].append(longest_gap(cluster, kill))
            killed[0].start(wait=False)
            print(f"kill -9 of the leader: {figures['kill'][-1]:.3f} s without service", flush=True)
        for _ in range(args.kills if args.transfers is None else args.transfers):
            def transfer(leader):
                target = min(i for i in cluster.nodes if i != leader.id)
                reply = leader.ask("RAFT.TRANSFER_LEADER", target)
                if reply != "OK":
                    raise RuntimeError(f"the transfer: {reply}")
            figures["transfer"].append(longest_gap(cluster, transfer))
            print(f"graceful transfer: {figures['transfer'][-1] * 1e3:.0f} ms without service", flush=True)
    finally:
        cluster.close()
    return figures


def gap_rows(gaps):
    out = []
    for key, (case, usual, worst) in GAPS_WANTED.items():
        if times := gaps[key]:
            out += [page.Row(case, "", "times", str(len(times))),
                    page.measured(case, "Kiwi", "median, ms", times, 1e-3, 0, at_most=usual),
                    page.measured(case, "Kiwi", "worst, ms", [max(times)], 1e-3, 0, at_most=worst)]
    return out


def rate_rows(figures):
    out = []
    for depth in DEPTHS:
        for name in figures:
            parts, where = figures[name][depth], (f"pipeline {depth}", NAMES[name])
            out += [page.measured(*where, page.RATE, [part["rate"] for part in parts], 1e3),
                    *(page.measured(*where, f"{p}, ms", [part[f"{p}_ms"] for part in parts], 1, 2)
                      for p in ("p50", "p99"))]
            if name != "kiwi" and "kiwi" in figures:
                out.append(page.measured(*where, page.RATIO, report.ratios(figures["kiwi"][depth], parts), 1, 2,
                                         at_least=TARGETS[name, depth]))
    return out


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--kiwi-binary", default=str(paths.kiwi_server()))
    parser.add_argument("--kiwi-nodes", type=int, default=3, help="1, to try this script itself")
    parser.add_argument("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    parser.add_argument("--load-client", default=str(paths.ROOT / "build/tests/bench/cluster_load"))
    parser.add_argument("--systems", default=",".join(SYSTEMS), help="none: only the time without service")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--kills", type=int, default=20, help="of the leader, and as many transfers; 0: none")
    parser.add_argument("--transfers", type=int, help="fewer than kills")
    parser.add_argument("--dir", help="where the data folders go (default: the temporary folder)")
    parser.add_argument("--quick", action="store_true", help="1 round of 2 s, 2 kills; writes no document")
    args = parser.parse_args()
    if args.quick:
        args.rounds, args.seconds, args.kills = 1, 2.0, min(args.kills, 2)

    load = os.getloadavg()[0]
    folder = pathlib.Path(tempfile.mkdtemp(prefix="kiwi-bench-cluster-", dir=args.dir))
    try:
        figures = {} if args.systems == "none" else throughput(args, args.systems.split(","), folder)
        gaps = pauses(args, folder) if args.kills and args.kiwi_nodes > 1 else None
    finally:
        shutil.rmtree(folder, ignore_errors=True)
    rows = [*report.conditions(args.kiwi_binary, load, f"{args.rounds} rounds of {args.seconds:g} s", PEERS),
            *rate_rows(figures), *(gap_rows(gaps) if gaps else ())]
    print(page.for_terminal(rows))
    if not args.quick and args.kiwi_nodes > 1 and set(SYSTEMS) == set(figures) and gaps:
        page.publish("cluster", rows)
    return 0


if __name__ == "__main__":
    sys.exit(main())
