#!/usr/bin/env python3
"""`make bench-tiering`: measures a node whose data exceed its memory, beside Kvrocks. Needs root.

Both servers sync each write, and run in equal memory cgroups, which include the page cache. They take turns in each
round. Kvrocks is filled without syncs to save time. Its block cache gets half of Kiwi's tier-memory, which leaves the
other half for its write buffers. "hot" reads 10,000 keys, "cold" reads all keys after the server's files have been
dropped from the page cache, and "zipf" has nine GETs to one SET.

The last rows are Kiwi's alone: its start without a tier and without a cgroup, and the p99 of hot GETs at a fixed rate,
with and without 50 other clients that read cold keys from a disk that takes 5 ms.

With --capacity, it instead fills a node with values of each size, until the node has refused writes for five seconds.
"""
import argparse
import collections
import concurrent.futures
import contextlib
import json
import math
import os
import subprocess
import time
from statistics import median

from run import KVROCKS, Kvrocks, find_peer
from testing import paths
from testing.cgroups import memory_cgroups
from testing.resp import info, ok
from testing.server import REAL_FAULTS, Server
from testing.wait import wait_until

MB = 1 << 20
VALUE_BYTES = 1024
HOT_KEYS = 10_000
GET, SET = "GET {key}", "SET {key} {value}"
TARGETS = {"hot GET": 1.5, "cold GET": 0.8, "zipf": 1.2, "SET": 1.0}


class ConfinedKvrocks(Kvrocks):
    """The default block cache of 4 GB would outgrow the cgroup."""

    def command_line(self):
        return [*super().command_line(), "--rocksdb.block_cache_size", str(self.args["cache_bytes"] // MB)]


def drive(server, *commands, **options):
    words = [f"{name}={value}" for name, value in ({"port": server.port, "value_bytes": VALUE_BYTES} | options).items()]
    output = subprocess.check_output([paths.build_dir / "tests/bench/workload_load", *words,
                                      *(f"command={command}" for command in commands)], text=True)
    return json.loads(output.splitlines()[-1])


def fill(server, keys):
    drive(server, f"1 {SET}", keys=keys, requests=keys, distribution="sequential", pipeline=64, connections=4)


def drop_page_cache(server):
    for path in filter(lambda path: path.is_file(), server.folder.rglob("*")):
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def timed_start(server):
    server.stop()
    drop_page_cache(server)
    begin = time.monotonic()
    server.start(wait=False)
    wait_until("the server serves", lambda: server.check_alive() and server.answers(), 600, pause=0.02)
    return time.monotonic() - begin


def turn(server, keys, seconds):
    """Returns the figures of one server."""
    fill(server, keys)
    if isinstance(server, Kvrocks):
        server.args["appendfsync"] = "always"
    figures = {"start, s": timed_start(server)}
    drive(server, f"1 {GET}", keys=HOT_KEYS, requests=3 * HOT_KEYS, distribution="sequential")
    figures["hot GET"] = drive(server, f"1 {GET}", keys=HOT_KEYS, seconds=seconds, distribution="uniform")["rate"]
    drop_page_cache(server)
    figures["cold GET"] = drive(server, f"1 {GET}", keys=keys, seconds=seconds, distribution="uniform")["rate"]
    figures["zipf"] = drive(server, f"9 {GET}", f"1 {SET}", keys=keys, seconds=2 * seconds, distribution="zipf")["rate"]
    figures["SET"] = drive(server, f"1 {SET}", keys=keys, seconds=3 * seconds, distribution="uniform")["rate"]
    figures["peak private memory, MB"] = server.peak_private_bytes() / MB
    figures["disk, MB"] = sum(path.stat().st_size for path in server.folder.rglob("*")) / MB
    return figures


def slow_disk(seconds):
    args = {"storage.tier-memory": "64mb"} | REAL_FAULTS
    with Server(args) as node, concurrent.futures.ThreadPoolExecutor(1) as pool:
        def hot_p99():
            return drive(node, f"1 {GET}", keys=100, seconds=seconds, rate=2000, distribution="uniform")["p99_ms"]

        fill(node, 400_000)
        ok(node.command("RAFT.CHECKPOINT"))
        hot_p99()
        figures = {"hot p99 alone, ms": hot_p99()}
        ok(node.command("FAULT.DISK", "paths", "/cold/"))
        ok(node.command("FAULT.DISK", "slow-read-ms", 5))
        cold = pool.submit(drive, node, f"1 {GET}", keys=400_000, seconds=seconds + 1, distribution="uniform")
        figures["hot p99 beside cold reads, ms"] = hot_p99()
        figures["storage threads"] = int(info(node, "runtime")["storage_threads"])
        return figures | {"cold GET on that disk": cold.result()["rate"]}


def capacity(value_bytes, container_bytes):
    """Returns a row of the guide's table. Stops at ten times tier-memory, beyond which the design does not aim."""
    noise, keys, refused_since, reply = os.urandom(8 * MB), 0, None, "OK"
    node = Server({"storage.tier-memory": container_bytes // 2})

    def pair_of(i):
        start = i * 2654435761 % (7 * MB)
        return f"session:{i:012}", noise[start:start + value_bytes]

    with memory_cgroups(1, container_bytes) as (group,):
        node.launcher = group.launcher()
        with node, node.client() as client:
            while keys * value_bytes < 5 * container_bytes and time.monotonic() < (refused_since or math.inf) + 5:
                numbers = range(keys, keys + 256_000 // value_bytes)
                reply = client.command("MSET", *(part for i in numbers for part in pair_of(i)))
                if reply == "OK":
                    keys, refused_since = numbers.stop, None
                else:
                    refused_since = refused_since or time.monotonic()
                    time.sleep(0.1)
            end = " ".join(node.conditions()) if refused_since else "not reached"
    return f"| {value_bytes} | {keys} | {keys * value_bytes / container_bytes:.1f} | {end}: {reply} |"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, default=2000, help="the size of the values")
    parser.add_argument("--seconds", type=float, default=10, help="the duration of the shortest phase")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--capacity", type=int, nargs="+", metavar="VALUE_BYTES")
    parser.add_argument("--container-megabytes", type=int, default=256, help="for --capacity")
    args = parser.parse_args()
    if args.capacity:
        print("| value | keys | values / container | limit |\n|---|---|---|---|")
        for value_bytes in args.capacity:
            print(capacity(value_bytes, args.container_megabytes * MB), flush=True)
        return
    keys, tier_bytes = args.megabytes * MB // VALUE_BYTES, args.megabytes * MB // 5
    results = collections.defaultdict(lambda: collections.defaultdict(list))

    def note(side, figures):
        print(side, figures, flush=True)
        for name, figure in figures.items():
            results[name][side].append(figure)

    for _ in range(args.rounds):
        kiwi = Server({"storage.tier-memory": tier_bytes})
        kvrocks = ConfinedKvrocks({"appendfsync": "no", "cache_bytes": tier_bytes // 2},
                                  binary=find_peer(KVROCKS, {}).binary)
        for side, server in (("Kiwi", kiwi), ("Kvrocks", kvrocks)):
            with memory_cgroups(1, 2 * tier_bytes) as (group,):
                server.launcher = group.launcher()
                with server:
                    note(side, turn(server, keys, args.seconds))
                    if server is kiwi:
                        kiwi.args, kiwi.launcher = {}, []
                        note(side, {"start without a tier, s": timed_start(kiwi)})
        note("Kiwi", slow_disk(args.seconds))

    print("\n| median; loads in requests a second | Kiwi | Kvrocks | ratio | target |\n|---|---|---|---|---|")
    for name, sides in results.items():
        own, peer = (median(sides[side]) if sides[side] else None for side in ("Kiwi", "Kvrocks"))
        compared = f"{peer:.5g} | {own / peer:.2f}" if peer else "|"
        print(f"| {name} | {own:.5g} | {compared} | {TARGETS.get(name, '')} |")


if __name__ == "__main__":
    main()
