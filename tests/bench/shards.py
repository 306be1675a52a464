#!/usr/bin/env python3
"""`make bench-shards`: the migration of slots beside Valkey's atomic migration, and the processor time of a write.

Every shard has one node. Kiwi syncs each write. Valkey stores nothing, because `appendfsync always` slows its migration
far more. The systems take turns. A full run updates docs/performance.md and its data file.
"""
import argparse
import concurrent.futures
import contextlib
import os
import pathlib
import random
import subprocess
import sys
import tempfile
import threading
import time

import page
import report
from testing import paths
from testing.ports import free_port
from testing.resp import RespError, as_dict, encode, ok
from testing.server import Reference, Server, close_all
from testing.shards import Shards, form_valkey_cluster, key_slot, migrate_command
from testing.wait import wait_until

VALUE_BYTES = 1000
LAST_SLOT = 16382  # The other server begins with the remaining slot.
LOAD_BATCH, LOAD_BATCHES_A_SECOND = 25, 200


def start_valkey_pair(folder):
    # A primary that has given away its last slot must stay a primary.
    args = {"cluster-enabled": "yes", "cluster-allow-replica-migration": "no"}
    pair = [Reference(args | {"cluster-port": free_port()}, binary=paths.peer("valkey"),
                      folder=folder / f"valkey{i}").start() for i in range(2)]
    form_valkey_cluster(pair, [(0, LAST_SLOT), (LAST_SLOT + 1, LAST_SLOT + 1)])
    return pair


def fill(server, keys):
    with server.client(timeout=300) as client:
        for first in range(0, len(keys), 1000):
            replies = client.pipeline([("SET", key, os.urandom(VALUE_BYTES)) for key in keys[first:first + 1000]])
            assert set(replies) == {"OK"}, set(replies)


def overwrite(pair, keys, stop):
    """Overwrites random keys at a steady rate until `stop` is set, and follows MOVED. Returns the longest wait.

    Each write has a connection of its own, because Valkey 9.1.0 leaves pipelines unanswered at the handover.
    """
    def are_taken(clients, writes):
        for client, write in zip(clients, writes):
            client.send(write)
        errors = [reply for client in clients if isinstance(reply := client.read(), RespError)]
        assert all(error.startswith("MOVED") for error in errors), errors
        return not errors

    longest = 0.0
    with contextlib.ExitStack() as stack:
        here, there = ([stack.enter_context(server.client()) for _ in range(LOAD_BATCH)] for server in pair)
        while not stop.is_set():
            begin = time.monotonic()
            writes = [encode("SET", key, os.urandom(VALUE_BYTES)) for key in random.choices(keys, k=LOAD_BATCH)]
            while not are_taken(here, writes):
                here, there = there, here
            longest = max(longest, time.monotonic() - begin)
            time.sleep(max(0, begin + 1 / LOAD_BATCHES_A_SECOND - time.monotonic()))
    return longest


def migrate(pair, keys):
    """Moves the keys from the first server to the second. Returns the seconds that it took, and the longest wait."""
    source, target = pair

    def succeeded():
        newest = as_dict(source.command("CLUSTER", "GETSLOTMIGRATIONS")[0])
        assert newest["state"] not in ("failed", "cancelled"), newest
        return newest["state"] == "success"

    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        longest = pool.submit(overwrite, pair, keys, stop)
        try:
            begin = time.monotonic()
            ok(source.command(*migrate_command(target, 0, LAST_SLOT)))
            wait_until("the migration succeeds", succeeded, 600, 0.02)
            seconds = time.monotonic() - begin
            time.sleep(0.5)
        finally:
            stop.set()
    assert target.command("DBSIZE") == len(keys)
    return seconds, longest.result()


def await_idle(servers):
    """Waits until the servers have finished their checkpoints, rewrites and deletions."""
    def idle():
        before = sum(map(Server.processor_seconds, servers))
        time.sleep(1)
        return sum(map(Server.processor_seconds, servers)) - before < 0.1
    wait_until("the servers are idle", idle, 300)
    os.sync()


def migrations(args, folder):
    """Returns the (seconds, longest wait) of all rounds for each system."""
    keys = [key for i in range(args.megabytes * 10**6 // VALUE_BYTES) if key_slot(key := f"key:{i}") <= LAST_SLOT]
    with Shards(balanced=False, folder=folder / "kiwi") as shards:
        pairs = {"Kiwi": [shards.leader(0), shards.leader(1)], "Valkey": start_valkey_pair(folder)}
        try:
            figures = {name: [] for name in pairs}
            for pair in pairs.values():
                fill(pair[0], keys)
            for _ in range(args.rounds):
                for name, pair in pairs.items():
                    await_idle([*pairs["Kiwi"], *pairs["Valkey"]])
                    figures[name].append(migrate(pair, keys))
                    print(name, figures[name][-1], flush=True)
                    pair.reverse()
            return figures
        finally:
            close_all(pairs["Valkey"])


def microseconds_per_write(servers, tags, writes):
    """Sends the same load to each server, all at once."""
    def load(server, tag):
        subprocess.run([paths.reference("valkey-benchmark"), "-p", str(server.port), "-c", "50", "-P", "16",
                        "-r", "100000", "-n", str(writes), "-q", "SET", f"{{{tag}}}:__rand_int__", "x" * 64],
                       check=True, stdout=subprocess.DEVNULL)
    before = sum(map(Server.processor_seconds, servers))
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(load, servers, tags))
    return (sum(map(Server.processor_seconds, servers)) - before) * 1e6 / (writes * len(servers))


def processor_times(args, folder):
    """Returns the microseconds per write of all rounds: without shards, on three shards, and on three separate servers.

    The separate servers compete for cores and the disk as the shards do, so they show what sharding itself costs.
    """
    with contextlib.ExitStack() as stack:
        shards = stack.enter_context(Shards(3, folder=folder / "three"))
        separate = [stack.enter_context(Server({"cluster-enabled": "yes", "raft.port": free_port(),
                                                "raft.bootstrap": "yes"},
                                               folder=folder / f"separate{i}")) for i in range(3)]
        tags = [shards.key_on(i) for i in range(3)]
        rounds = [[microseconds_per_write(servers, tags, args.writes)
                   for servers in (separate[:1], shards.servers, separate)] for _ in range(args.rounds)]
    return zip(*rounds)


def result_rows(megabytes, figures, one, three, separate):
    def divided(ours, theirs):
        return [a / b for a, b in zip(ours, theirs)]
    (kiwi_seconds, kiwi_waits), (valkey_seconds, valkey_waits) = (zip(*figures[name]) for name in ("Kiwi", "Valkey"))
    moving, wait, write = f"migration of {megabytes} MB", "longest wait meanwhile", "processor time of a write"
    return [page.measured(moving, "Kiwi", "s", kiwi_seconds), page.measured(moving, "Valkey", "s", valkey_seconds),
            page.measured(moving, "", "Kiwi divided by Valkey", divided(kiwi_seconds, valkey_seconds), 1, 2, at_most=2),
            page.measured(wait, "Kiwi", "ms", kiwi_waits, 1e-3, 0, at_most=200),
            page.measured(wait, "Valkey", "ms", valkey_waits, 1e-3, 0),
            *(page.measured(write, side, "µs", times, 1, 2)
              for side, times in (("three shards", three), ("no shards", one), ("three separate servers", separate))),
            page.measured(write, "", "three shards divided by no shards", divided(three, one), 1, 2, at_most=1.1),
            page.measured(write, "", "three shards divided by separate servers", divided(three, separate), 1, 2)]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--build", type=pathlib.Path, default=paths.build_dir)
    parser.add_argument("--quick", action="store_true", help="one small round; writes no document")
    args = parser.parse_args()
    paths.build_dir = args.build.resolve()
    args.rounds, args.megabytes, args.writes = (1, 50, 100_000) if args.quick else (3, 1000, 2_000_000)
    load = os.getloadavg()[0]
    with tempfile.TemporaryDirectory(prefix="kiwi-bench-shards-") as name:
        folder = pathlib.Path(name)
        rows = result_rows(args.megabytes, migrations(args, folder), *processor_times(args, folder))
    peer = f"Valkey {report.version(paths.peer('valkey'))}"
    rows = report.conditions(paths.kiwi_server(), load, f"{args.rounds} rounds", peer) + rows
    print(page.for_terminal(rows))
    if not args.quick:
        page.publish("shards", rows)


if __name__ == "__main__":
    sys.exit(main())
