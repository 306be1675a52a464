#!/usr/bin/env python3
"""`make bench-traces TRACES=FOLDER`: replays cache traces through Kiwi and Valkey, and prints their misses.

A trace is a file *.trace.xz with one key of four bytes for each access. An access is a read, and a write after a miss.
All servers get the same memory for data, beyond what they use when they are empty. They count idle time in seconds, so
the replay is paced, and they all take each step together.

The servers differ in the private memory that the same data need. So the last column compares Kiwi with the misses that
Valkey would have in Kiwi's private memory, interpolated between Valkey's runs.
"""
import argparse
import contextlib
import lzma
import math
import os
import pathlib
import statistics
import time
from dataclasses import dataclass, field

import plot
from run import find_peer
from testing.resp import info, ok
from testing.server import Reference, Server

SHARES = (0.03, 0.1, 0.3, 0.6)  # The memory suffices for about this share of a trace's keys.
VALKEY_SHARE_MAX = 0.7  # One more run, so that Valkey's private sizes enclose Kiwi's.
SIDES = (("Valkey", "lru"), ("Valkey", "lfu"), ("Kiwi", "lru"), ("Kiwi", "lrfu"))
VALUE = os.urandom(14_000)  # The traces have few keys, and a server's fixed costs should not dominate.
STEP = 50  # Accesses in one pipeline.


@dataclass
class Cache:
    """The steps of a replay take turns on the clients in `readers`, and on those in `writers`."""
    server: Server
    readers: list
    writers: list
    data_bytes: int
    miss_share: float = 0
    private_samples: list = field(default_factory=list)

    @property
    def private_mb(self):
        """The mean of the second half of the replay."""
        return statistics.mean(self.private_samples[len(self.private_samples) // 2:]) / 1e6


def start_cache(stack, name, policy, data_bytes, kiwi_binary):
    options = {"maxmemory-policy": f"allkeys-{policy}"}
    server = (Server(options | {"storage.backend": "memory"}, binary=kiwi_binary) if name == "Kiwi"
              else Reference(options, binary=find_peer("valkey", {}).binary))
    clients = [stack.enter_context(stack.enter_context(server).client())]
    limit_memory(clients[0], name, data_bytes)
    return Cache(server, clients, clients, data_bytes)


def limit_memory(client, name, data_bytes):
    keys = range(1000)
    client.pipeline([("SET", key, "") for key in keys] + [("DEL", *keys)])
    empty = int(info(client)["used_memory_dataset" if name == "Kiwi" else "used_memory"])
    ok(client.command("CONFIG", "SET", "maxmemory", empty + data_bytes))


def read_trace(path, accesses_max):
    """Returns the accesses, and the size of all their values."""
    with lzma.open(path) as file:
        data = file.read(4 * accesses_max)
    accesses = [data[at:at + 4] for at in range(0, len(data), 4)]
    return accesses, len(set(accesses)) * len(VALUE)


def replay(accesses, caches, seconds):
    begin = time.monotonic()
    for at in range(0, len(accesses), STEP):
        time.sleep(max(0, begin + seconds * at / len(accesses) - time.monotonic()))
        keys = accesses[at:at + STEP]
        for cache in caches:
            reader, writer = (clients[at // STEP % len(clients)] for clients in (cache.readers, cache.writers))
            sizes = reader.pipeline([("STRLEN", key) for key in keys])
            missed = {key for key, size in zip(keys, sizes) if not size}
            assert set(writer.pipeline([("SET", key, VALUE) for key in missed])) <= {"OK"}
            cache.miss_share += len(missed) / len(accesses)
            if at % (10 * STEP) == 0:
                cache.private_samples.append(cache.server.private_bytes())


def misses_at(caches, private_mb):
    """Interpolates on a logarithmic scale of memory. Outside the runs, it takes the nearest one."""
    for low, high in zip(caches, caches[1:]):
        if private_mb <= high.private_mb:
            part = max(0, math.log(private_mb / low.private_mb) / math.log(high.private_mb / low.private_mb))
            return low.miss_share + part * (high.miss_share - low.miss_share)
    return caches[-1].miss_share


def run_trace(path, args):
    """Returns the caches of each side, by ascending size."""
    accesses, all_bytes = read_trace(path, args.accesses)
    with contextlib.ExitStack() as stack:
        sides = {side: [start_cache(stack, *side, int(share * all_bytes), args.kiwi_binary)
                        for share in (SHARES if side[0] == "Kiwi" else (*SHARES, VALKEY_SHARE_MAX))] for side in SIDES}
        replay(accesses, [cache for caches in sides.values() for cache in caches], args.seconds)
    return sides


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=pathlib.Path)
    parser.add_argument("--kiwi-binary")
    parser.add_argument("--accesses", type=int, default=100_000, help="replay this many from the start of each trace")
    parser.add_argument("--seconds", type=float, default=300, help="the least time that a trace takes")
    parser.add_argument("--plot", type=pathlib.Path, default="build/traces.svg", help="the picture to write")
    args = parser.parse_args()
    paths = sorted(args.folder.glob("*.trace.xz"))
    if not paths:
        parser.error(f"{args.folder} has no file *.trace.xz")
    print("| trace | data, MB | " + " | ".join(map(" ".join, SIDES)) + " | private MB: Valkey | Kiwi "
          "| lrfu against Valkey's better: equal data | equal private |\n|---|" + "---:|" * (len(SIDES) + 5))
    changes, curves = [], {}
    for path in paths:
        name, sides = path.name.split(".")[0], run_trace(path, args)
        peers = [sides[side] for side in SIDES[:2]]
        for row in zip(*sides.values()):
            ours = row[-1]
            changes.append((ours.miss_share / min(cache.miss_share for cache in row[:2]) - 1,
                            ours.miss_share / min(misses_at(peer, ours.private_mb) for peer in peers) - 1))
            cells = [name, f"{ours.data_bytes / 1e6:.0f}", *(f"{cache.miss_share:.1%}" for cache in row),
                     f"{row[0].private_mb:.0f}", f"{ours.private_mb:.0f}",
                     *(f"{change:+.1%}" for change in changes[-1])]
            print("| " + " | ".join(cells) + " |", flush=True)
        curves[name] = {" ".join(side): [(cache.data_bytes / 1e6, cache.private_mb, 100 * cache.miss_share)
                                         for cache in caches] for side, caches in sides.items()}
    by_data, by_private = map(statistics.mean, zip(*changes))
    print(f"\nmean: {by_data:+.1%} at equal data, {by_private:+.1%} at equal private memory")
    args.plot.write_text(plot.misses_svg(curves))


if __name__ == "__main__":
    main()
