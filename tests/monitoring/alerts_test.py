#!/usr/bin/env python3
"""`make alerts`: breaks a cluster of three in real ways, and waits for the alerts of docs/alerts/kiwi.yml.

Each fault must raise the alerts that stand beside it, and they must end after the repair. Takes about eight
minutes, because the rules wait before they fire, and they are used as they are.
"""
import argparse
import contextlib
import sys
import threading
import time

from watched_cluster import Load, Prometheus, WatchedCluster
from resp import RespError
from server import KIWI, wait_until
from small_disk import SmallDisk, SmallDiskServer

SECONDS = 300  # for an alert to begin or to end
OPTIONS = {"fault.enabled": "yes", "runtime.breaker.min-failures": 8, "runtime.breaker.timeout-low-ms": 500}


def ask(server, *command):
    with server.client(timeout=60) as client:
        reply = client.command(*command)
    assert not isinstance(reply, RespError), (command, reply)
    return reply


@contextlib.contextmanager
def injected(servers, *fault):
    for server in servers:
        ask(server, "FAULT.INJECT", *fault)
    try:
        yield
    finally:
        for server in servers:
            ask(server, "FAULT.CLEAR")


def slow_disk(cluster):
    return injected([cluster.leader()], "slow-disk", 300)


def node_cut_off(cluster):
    return injected(cluster.followers()[:1], "partition")


def disks_of_a_majority_fail(cluster):
    return injected(cluster.followers(), "fsync-error")


@contextlib.contextmanager
def stopped(servers):
    for server in servers:
        server.stop()
    try:
        yield
    finally:
        for server in servers:
            server.start(wait=False)
        for server in servers:
            server.wait_ready()


def node_stopped(cluster):
    return stopped(cluster.followers()[:1])


def majority_stopped(cluster):
    return stopped(cluster.followers())


def all_stopped(cluster):
    return stopped(cluster.servers)


@contextlib.contextmanager
def disk_nearly_full(cluster):
    disk = cluster.servers[2].disk
    disk.fill(leave=20 << 20)
    try:
        yield
    finally:
        disk.give_back()


@contextlib.contextmanager
def requests_time_out(cluster):
    """Twelve clients of low priority write to a disk that is slower than their time-out."""
    leader, stopping = cluster.leader(), threading.Event()

    def write():
        with leader.client(timeout=60) as client:
            client.command("CLIENT", "PRIORITY", "low")
            while not stopping.is_set():
                if isinstance(client.command("SET", "low", "x"), RespError):
                    time.sleep(0.1)

    threads = [threading.Thread(target=write, daemon=True) for _ in range(12)]
    with injected([leader], "slow-disk", 1500):
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stopping.set()
    for thread in threads:
        thread.join(60)


@contextlib.contextmanager
def leaders_cut_off(cluster):
    """Six leaders, one after the other."""
    for _ in range(6):
        leader = cluster.leader(60)
        with injected([leader], "partition"):
            others = [s for s in cluster.servers if s is not leader]
            wait_until("another leader", lambda: any(ask(s, "ROLE")[0] == b"master" for s in others), 60, 0.2)
    yield


FAULTS = [
    (slow_disk, {"KiwiSlowSyncs"}),
    (node_cut_off, {"KiwiPartition", "KiwiReplicationLag", "KiwiNodeCannotServe"}),
    (disks_of_a_majority_fail, {"KiwiWriteStall", "KiwiNodeCannotServe"}),
    (node_stopped, {"KiwiNodeCannotServe", "KiwiReplicationLag"}),
    (majority_stopped, {"KiwiNoLeader"}),
    (all_stopped, {"KiwiNoLeader", "KiwiNodeCannotServe"}),
    (disk_nearly_full, {"KiwiDiskSpace"}),
    (requests_time_out, {"KiwiBreakerOpen"}),
    (leaders_cut_off, {"KiwiRepeatedElections"}),  # the last one: it looks back ten minutes
]


def drill(cluster, prometheus, fault, expected):
    begin = time.monotonic()
    with fault(cluster):
        wait_until(f"{expected} fire", lambda: expected <= prometheus.alerts(), SECONDS, 1)
        print(f"ok      {fault.__name__}: {time.monotonic() - begin:.0f} s")
        for alert in prometheus.get("alerts")["alerts"]:
            if alert["state"] == "firing":
                print(f"        {alert['labels']['alertname']}: {alert['annotations']['summary']}", flush=True)
    if fault is not leaders_cut_off:
        wait_until("all alerts end", lambda: not prometheus.alerts() - {"KiwiRepeatedElections"}, SECONDS, 1)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--server", default=str(KIWI))
    parser.add_argument("--only", default="", help="the name of one fault")
    args = parser.parse_args()
    cluster = WatchedCluster(args.server, OPTIONS)
    last = cluster.servers[2]
    cluster.servers[2] = SmallDiskServer(args.server, SmallDisk(400), last.args, last.port)
    failed = 0
    with cluster, Load(cluster), Prometheus(cluster.targets(), "5s") as prometheus:
        # Rates need a sample from before the fault.
        wait_until("all nodes were scraped", lambda: len(prometheus.query("kiwi_info offset 5s")) == 3, 60, 1)
        for fault, expected in FAULTS:
            if args.only in ("", fault.__name__):
                try:
                    drill(cluster, prometheus, fault, expected)
                except (AssertionError, TimeoutError, OSError) as error:
                    failed += 1
                    print(f"FAILED  {fault.__name__}: {error}; firing: {prometheus.alerts()}", flush=True)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
