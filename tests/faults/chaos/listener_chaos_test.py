"""Runs workers, subscribers, caches, locks and transactions under the faults of chaos_test.py. See README.md."""
import collections
import contextlib
import json
import threading

import pytest

import listener_checks
import workload
from listener_workload import OPTIONS, ROLES, Appender, Producer, list_groups, queue_names
from nemesis import FAULTS, ONLY_IF_NAMED
from runs import CACHE, LOSSLESS, PROCESSES, Run, ShardedRun, chosen_faults
from testing.server import SHORT_LOG
from testing.suites import by_depth, smoke
from testing.wait import wait_until

KEEPS_A_CACHE = [*LOSSLESS, "snapshot", "resize"]
CACHE_FAULTS = [*KEEPS_A_CACHE, "kill-majority"]
DURABLE_FAULTS = [*(name for name in FAULTS if name not in ONLY_IF_NAMED), "snapshot", "resize"]
POPS = {"BLPOP", "BRPOP", "BLMPOP", "BLMOVE", "BRPOPLPUSH", "BZPOPMIN", "BZPOPMAX", "BZMPOP", "XREADGROUP"}
COVERING_SECONDS = 60  # A shorter run may miss one of the pops, or of the other checks.


class WithListeners:
    """Replaces the clients and the checks of a run."""
    clients_per_process = len(ROLES) // PROCESSES

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.settings |= {"roles": ROLES, "pace": 25, "follower_reads": 0.7, "weak_reads": 0}
        self.shard_of = {}  # By client port, also for members that have been replaced.

    def publish_ports(self):
        clusters = self.shards.clusters if self.settings.get("sharded") else []
        self.shard_of |= {node.port: i for i, cluster in enumerate(clusters) for node in cluster.servers}
        super().publish_ports()

    def read_back(self):
        client = workload.new_client(0, self.ports, self.settings)

        def inspect(role, key):
            with contextlib.suppress(OSError):
                return role(client, threading.Event()).inspect(key)
        for epoch in range(client.epoch() + 1):
            for role, keys in ((Producer, queue_names(epoch)), (Appender, list_groups(epoch))):
                for key in keys:
                    wait_until(f"{key} is read back", lambda: inspect(role, key))
        client.disconnect()
        client.recorder.close()

    def check_history(self):
        is_cache = self.servers()[0].args.get("storage.backend") == "memory"
        outages = [{**outage._asdict(), "empties": is_cache and not set(outage.faults) <= set(KEEPS_A_CACHE)}
                   for outage in self.nemesis.outages]
        (self.folder / "run.json").write_text(json.dumps({"outages": outages, "shards": self.shard_of}))
        history = listener_checks.load(self.folder)
        delivered = collections.Counter(pop.command for pop in history["pop"] for _ in pop.elements)
        counts = {kind: len(listener_checks.answered(history[kind]))
                  for kind in ("push", "message", "change", "lock", "transaction")}
        counts["received"] = sum(len(subscription.received) for subscription in history["subscription"])
        counts["invalidated"] = sum(bool(read["dropped"]) for cache in history["cache"] for read in cache.reads)
        print(f"events: {counts}\ndelivered: {dict(delivered)}; "
              f"{sum(pop.outcome == 'unknown' for pop in history['pop'])} pops are unknown")
        if violations := listener_checks.report(history):
            pytest.fail(violations, pytrace=False)
        assert delivered and counts["received"], "the run had nothing to judge"
        if self.ran >= COVERING_SECONDS:
            assert all(counts.values()) and set(delivered) == POPS, "a check had nothing to judge"


class ListenerRun(WithListeners, Run):
    pass


class ShardedListenerRun(WithListeners, ShardedRun):
    pass


@pytest.mark.parametrize("layout, seconds", [
    smoke("durable", 1), *(pytest.param(layout, by_depth(60, 600), id=layout, marks=pytest.mark.suite("consensus"))
                           for layout in ("durable", "cache", "shards"))])
def test_listeners_lose_nothing(tmp_path, seed, pytestconfig, layout, seconds):
    option = pytestconfig.option
    seconds = option.seconds or seconds
    chosen = chosen_faults(option)
    options = OPTIONS | (CACHE | SHORT_LOG if layout == "cache" else {}) | chosen["options"]
    faults = chosen["faults"] or (CACHE_FAULTS if options.get("storage.backend") == "memory" else DURABLE_FAULTS)
    chosen |= {"faults": faults, "options": options, "leases": option.leases}
    if layout == "shards":
        ShardedListenerRun(tmp_path, seed, option.shards, option.nodes, **chosen).check(seconds)
    else:
        ListenerRun(tmp_path, seed, option.nodes, readindex=option.readindex, **chosen).check(seconds)
