#!/usr/bin/env python3
"""`make bench-traces TRACES=FOLDER`: replays cache traces through Kiwi and Valkey, and prints their misses.

A trace is a file *.trace.xz with one key of four bytes for each access. An access is a read, and a write after a miss.
All servers get the same memory for data, beyond what they use when they are empty. They count idle time in seconds, so
the replay is paced, and they all take each step together.
"""
import argparse
import contextlib
import lzma
import os
import pathlib
import statistics
import time

from run import find_peer
from testing.resp import info, ok
from testing.server import Reference, Server

SHARES = (0.03, 0.1, 0.3)  # The memory suffices for about this share of a trace's keys.
POLICIES = {"Valkey": ("allkeys-lru", "allkeys-lfu"), "Kiwi": ("allkeys-lru", "allkeys-lrfu")}
VALUE = os.urandom(4000)
STEP = 50  # Accesses in one pipeline.


def start_cache(stack, name, policy, data_bytes):
    """Returns a connection to a new server."""
    options = {"maxmemory-policy": policy}
    server = (Server(options | {"raft.fsync": "no"}) if name == "Kiwi"
              else Reference(options, binary=find_peer("valkey", {}).binary))
    client = stack.enter_context(stack.enter_context(server).client())
    keys = range(1000)
    client.pipeline([("SET", key, "") for key in keys] + [("DEL", *keys)])
    empty = int(info(client)["used_memory_dataset" if name == "Kiwi" else "used_memory"])
    ok(client.command("CONFIG", "SET", "maxmemory", empty + data_bytes))
    return client


def replay(accesses, clients, seconds):
    """Returns the misses of each client."""
    misses = dict.fromkeys(clients, 0)
    begin = time.monotonic()
    for at in range(0, len(accesses), STEP):
        time.sleep(max(0, begin + seconds * at / len(accesses) - time.monotonic()))
        keys = accesses[at:at + STEP]
        for side, client in clients.items():
            missed = {key for key, size in zip(keys, client.pipeline([("STRLEN", key) for key in keys])) if not size}
            assert set(client.pipeline([("SET", key, VALUE) for key in missed])) <= {"OK"}
            misses[side] += len(missed)
    return misses


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("--accesses", type=int, default=100_000, help="replay this many from the start of each trace")
    parser.add_argument("--seconds", type=float, default=300, help="the least time that a trace takes")
    args = parser.parse_args()
    sides = [(name, policy) for name, policies in POLICIES.items() for policy in policies]
    print("| trace | memory | " + " | ".join(" ".join(side) for side in sides) + " | lrfu against Valkey's better |")
    print("|---|---:|" + "---:|" * (len(sides) + 1))
    changes = []
    for path in sorted(args.folder.glob("*.trace.xz")):
        with lzma.open(path) as file:
            data = file.read(4 * args.accesses)
        accesses = [data[at:at + 4] for at in range(0, len(data), 4)]
        sizes = [int(share * len(set(accesses)) * 4096) for share in SHARES]
        with contextlib.ExitStack() as stack:
            clients = {(size, side): start_cache(stack, *side, size) for size in sizes for side in sides}
            misses = replay(accesses, clients, args.seconds)
        for size in sizes:
            row = [misses[size, side] / len(accesses) for side in sides]
            changes.append(row[-1] / min(row[:2]) - 1)
            print(f"| {path.name.split('.')[0]} | {size / 1e6:.1f} MB | " + " | ".join(f"{share:.1%}" for share in row)
                  + f" | {changes[-1]:+.1%} |", flush=True)
    print(f"\nmean: {statistics.mean(changes):+.1%}")


if __name__ == "__main__":
    main()
