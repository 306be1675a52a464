#!/usr/bin/env python3
"""`make bench-memory`: prints the bytes that a key takes in Kiwi and in Valkey, by type, elements and their size.

A figure is what FLUSHALL takes off `used_memory`. So it includes the key, its place in the table and the allocator's
rounding, but no buffers. The cost of a database's first key is subtracted. Each shape is measured when it is filled,
and after nine of ten elements were removed; keys with one element are deleted instead. All keys share a hash tag,
because a few thousand keys would otherwise show mostly the fixed cost of 16,384 slots.

JSON documents are compared with their text in strings, on Kiwi alone.
"""
import argparse
import contextlib
import itertools
import json
import os
import statistics
import time

from run import find_peer
from testing.resp import info, ok
from testing.server import Reference, Server
from testing.wait import wait_until

TYPES = ("string", "list", "set", "zset", "hash", "hash-ttl", "stream", "json")
COUNTS = (1, 10, 100, 1000, 10_000)
SIZES = (8, 50, 200, 1000)  # Bytes of a member or value. A field's name has 8 more.
ELEMENTS_MAX, BYTES_MAX = 20_000, 4_000_000  # For one shape, unless one key is larger.
KEY_TAG = "{k}"
PART = 100  # Elements in one command.


def element(i, size):
    return b"e%07d" % (i * 7919 % 10_000_000) + b"x" * (size - 8)  # Shuffles the order.


def add(kind, key, numbers, size):
    """Returns the commands that add these elements."""
    values = [element(i, size) for i in numbers]
    fields = [part for i, value in zip(numbers, values) for part in (element(i, 8), value)]
    if kind == "stream":
        return [("XADD", key, f"{1_700_000_000_000 + i}-0", "field", value) for i, value in zip(numbers, values)]
    if kind == "zset":
        return [("ZADD", key, *(part for i, value in zip(numbers, values) for part in (i * 7919 % 10_007, value)))]
    if kind == "hash-ttl":
        return [("HSETEX", key, "EX", 86_400, "FIELDS", len(values), *fields)]
    if kind == "hash":
        return [("HSET", key, *fields)]
    return [({"string": "SET", "list": "RPUSH", "set": "SADD"}[kind], key, *values)]


def remove(kind, key, count, size):
    """Returns the command that leaves a tenth of the elements."""
    if kind == "list":
        return "LTRIM", key, -count // 10, -1
    if kind == "stream":
        return "XTRIM", key, "MAXLEN", count // 10
    name, size = {"set": ("SREM", size), "zset": ("ZREM", size)}.get(kind, ("HDEL", 8))
    return name, key, *(element(i, size) for i in range(count) if i % 10)


def settled_info(client):
    """Returns INFO once tables are resized, and checkpoints and background frees have ended."""
    samples = []

    def is_settled():
        time.sleep(0.02)
        samples.append(info(client))
        used = [int(sample["used_memory"]) for sample in samples[-3:]]
        busy = int(samples[-1]["aof_rewrite_in_progress"]) or int(samples[-1]["lazyfree_pending_objects"])
        return not busy and len(used) == 3 and max(used) - min(used) < 1000

    wait_until("the used memory settles", is_settled)
    return samples[-1]


def fill_and_flush(server, commands):
    """Returns what FLUSHALL takes off used_memory, and off used_memory_dataset."""
    with server.client() as client:
        for at in range(0, len(commands), 500):
            for reply in client.pipeline(commands[at:at + 500]):
                ok(reply)
    with server.client() as client:
        client.pipeline([("SET", KEY_TAG, 0), ("DEL", KEY_TAG)])  # Kiwi keeps its last entry, however large.
        full = settled_info(client)
        ok(client.command("FLUSHALL", "SYNC"))
        empty = settled_info(client)
    return [int(full[name]) - int(empty[name]) for name in ("used_memory", "used_memory_dataset")]


def bytes_of(server, commands):
    """Repeats a measurement that disagrees with the dataset's own count, because Kiwi's log may resize its buffers."""
    figures = []
    while len(figures) < 3:
        freed, counted = fill_and_flush(server, commands)
        if isinstance(server, Reference) or abs(freed - counted) < 0.03 * counted + 10_000:
            return freed
        figures.append(freed)
    return statistics.median(figures)


def measure(bases, kind, count, size):
    """Returns each server's bytes per key, filled and emptied. `bases` maps servers to their fixed costs."""
    keys = [f"{KEY_TAG}:{i:08}" for i in range(max(1, min(ELEMENTS_MAX, BYTES_MAX // size) // count))]
    fill = [command for key in keys for at in range(0, count, PART)
            for command in add(kind, key, range(at, min(at + PART, count)), size)]
    if count == 1:
        thin, left = [("DEL", key) for i, key in enumerate(keys) if i % 10], len(keys) // 10
    else:
        thin, left = [remove(kind, key, count, size) for key in keys], len(keys)
    return ([(bytes_of(server, fill) - base) / len(keys) for server, base in bases.items()],
            [(bytes_of(server, fill + thin) - base) / left for server, base in bases.items()])


def small_document(i):
    return json.dumps({"id": i, "name": f"user {i}", "email": f"user{i}@example.com", "active": i % 3 > 0,
                       "score": i % 1000 / 8, "tags": ["a", "b"][:i % 3]}, separators=(",", ":"))


def compare_documents(server, count):
    texts = {f"user:{i:08}": small_document(i) for i in range(count)}
    documents, strings = (bytes_of(server, [(name, key, *path, text) for key, text in texts.items()]) / count
                          for name, *path in (("JSON.SET", "$"), ("SET",)))
    print(f"\n{count:,} documents with {statistics.mean(map(len, texts.values())):.0f} bytes of text take "
          f"{documents:.1f} bytes each, and {strings:.1f} as strings: {documents / strings:.2f} (target: at most 1)")


def compare_with_valkey(kiwi_binary, kinds):
    valkey = find_peer("valkey", {})
    print(f"Valkey {valkey.describe()['version']}\n")
    print("| type | elements | bytes each | Kiwi | Valkey | ratio | emptied: Kiwi | Valkey | ratio |")
    print("|---|" + "---:|" * 8)
    ratios = {}
    with contextlib.ExitStack() as stack:
        servers = [stack.enter_context(Server({"raft.fsync": "no"}, binary=kiwi_binary)),
                   stack.enter_context(Reference({"hz": 500}, binary=valkey.binary))]
        first_key = [("SET", KEY_TAG + "first", 0)]
        for server in servers:
            fill_and_flush(server, first_key)  # The first FLUSHALL allocates its own latency histogram.
        bases = {server: bytes_of(server, first_key) for server in servers}
        for shape in itertools.product(kinds, COUNTS, SIZES):
            if shape[0] == "string" and shape[1] > 1:
                continue
            row = list(shape)
            for state, (ours, theirs) in zip(("filled", "emptied"), measure(bases, *shape)):
                ratios[*shape, state] = ours / theirs
                row += [f"{ours:,.0f}", f"{theirs:,.0f}", f"{ours / theirs:.2f}"]
            print("| " + " | ".join(map(str, row)) + " |", flush=True)
    worst = max(ratios, key=ratios.get)
    print(f"\nmean: {statistics.mean(ratios.values()):.2f}, worst: {ratios[worst]:.2f} {worst}, "
          f"above 1.3: {sum(ratio > 1.3 for ratio in ratios.values())} of {len(ratios)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kiwi-binary")
    parser.add_argument("--only", nargs="+", choices=TYPES, default=TYPES)
    parser.add_argument("--documents", type=int, default=1_000_000)
    args = parser.parse_args()
    os.environ["MALLOC_CONF"] = "tcache:false"  # Kiwi's used_memory would count the free blocks that threads keep.
    if kinds := [kind for kind in args.only if kind != "json"]:
        compare_with_valkey(args.kiwi_binary, kinds)
    if "json" in args.only:
        with Server({"raft.fsync": "no"}, binary=args.kiwi_binary) as server:
            compare_documents(server, args.documents)


if __name__ == "__main__":
    main()
