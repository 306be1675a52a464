#!/usr/bin/env python3
"""`make bench-standby`: measures whether three distant standbys slow down the writes of three voters. Needs root.

The voters and the client share one network namespace, and the standbys share another, behind a delay. Rounds with and
without standbys alternate on the same cluster. One connection sends SETs to the leader at a fixed rate. The standbys
stand for other machines, so they run at idle priority and do not sync the voters' disk.
"""
import argparse
import contextlib
import statistics
import time

from testing.cluster import STEADY
from testing.network import Network, address
from testing.resp import ok
from testing.server import Server
from testing.wait import wait_until

FAR, NEAR = 1, 2
RAFT_PORTS = 16_000


class Node(Server):
    def __init__(self, host, number, args):
        self.host = address(host)
        super().__init__({"protected-mode": "no", "raft.bind": self.host, "raft.insecure": "yes",
                          "raft.node-id": number, "raft.port": RAFT_PORTS + number, **STEADY, **args})


@contextlib.contextmanager
def running(nodes):
    with contextlib.ExitStack() as stack:
        for node in nodes:
            stack.callback(node.start(wait=False).close)
        wait_until("the nodes are ready", lambda: all(node.status().get("ready") == "yes" for node in nodes))
        yield


@contextlib.contextmanager
def standbys(network, leader):
    args = {"raft.standby": "yes", "raft.join": f"{leader.host}:{leader.raft_port}", "raft.fsync": "no"}
    nodes = [Node(FAR, leader.status()["last_node_id"] + i, args) for i in (1, 2, 3)]
    for node in nodes:
        node.launcher = [*network.enter(FAR), "chrt", "--idle", "0"]
    with running(nodes):
        yield
        for member, standby in leader.members("standby").items():
            if standby == "yes":
                ok(leader.command("RAFT.NODE", "REMOVE", member))


def median_latency_us(leader, options):
    latencies = []
    with leader.client() as client:
        began = time.perf_counter()
        for i in range(options.rate * options.seconds):
            time.sleep(max(0, began + i / options.rate - time.perf_counter()))
            sent = time.perf_counter()
            ok(client.command("SET", f"key{i}", "x" * 100))
            latencies.append(time.perf_counter() - sent)
    return statistics.median(latencies) * 1e6


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--round-trip-ms", type=int, default=80)
    parser.add_argument("--rate", type=int, default=230, help="SETs a second")
    parser.add_argument("--seconds", type=int, default=4, help="the length of one measurement")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    members = ",".join(f"{i}@{address(NEAR)}:{RAFT_PORTS + i}" for i in (1, 2, 3))
    ratios = []
    with contextlib.closing(Network(1, options.round_trip_ms)) as network:
        voters = [Node(NEAR, i, {"raft.initial-members": members, "raft.bootstrap": "yes"}) for i in (1, 2, 3)]
        with running(voters):
            leader = next(node for node in voters if node.leads())
            for _ in range(options.rounds):
                alone = median_latency_us(leader, options)
                with standbys(network, leader):
                    beside = median_latency_us(leader, options)
                    lag_ms = max(leader.members("lag_ms").values())
                ratios.append(beside / alone)
                print(f"median SET: {alone:.0f} us alone, {beside:.0f} us with standbys, which lag by {lag_ms} ms")
    print(f"the standbys change the median latency by {statistics.median(ratios) - 1:+.1%}; the target is +10%")


if __name__ == "__main__":
    main()
