"""Runs the clients and faults of chaos_test.py against several shards, while slots migrate all the time."""
import collections
import contextlib
import random
import threading
import time

import pytest

import chaos_test
import workload
from nemesis import Nemesis
from testing.cluster import wait_equal
from testing.resp import as_dict
from testing.server import FAULTS
from testing.shards import Shards, key_slot, shard_status
from testing.suites import by_depth
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.probed

SKEW_MS = 100


class Nemeses:
    """Injects the faults of each round into a random shard."""

    def __init__(self, clusters, chance, settings, faults, without):
        self.chance = chance
        self.each = [Nemesis(cluster, chance, settings, faults, without) for cluster in clusters]

    @property
    def count(self):
        return sum((collections.Counter(nemesis.count) for nemesis in self.each), collections.Counter())

    @property
    def slowest_heal(self):
        return max(nemesis.slowest_heal for nemesis in self.each)

    @property
    def outages(self):
        return [outage for nemesis in self.each for outage in nemesis.outages]

    def round(self, log):
        index = self.chance.randrange(len(self.each))
        self.each[index].round(lambda text: log(f"shard {index + 1}: {text}"))


class Mover(threading.Thread):
    """Keeps asking random shards to migrate a part of their slots, and notes how the migrations end."""

    def __init__(self, shards, chance):
        super().__init__()
        self.shards, self.chance = shards, chance
        self.stop = threading.Event()
        self.states = {}

    def run(self):
        while not self.stop.wait(0.1):
            with contextlib.suppress(RuntimeError):  # A fault changes the members of a cluster meanwhile.
                self.migrate(*self.chance.sample(self.shards.clusters, 2))

    def migrate(self, source, target):
        node = self.chance.choice(source.servers)
        migrations = node.ask("CLUSTER", "GETSLOTMIGRATIONS", timeout=1)
        slots, name = node.ask("CLUSTER", "SLOTS", timeout=1), target.servers[0].ask("CLUSTER", "MYID", timeout=1)
        if not (isinstance(migrations, list) and isinstance(slots, list) and isinstance(name, bytes)):
            return
        exports = {it["name"]: it["state"] for it in map(as_dict, migrations) if it["operation"] == "EXPORT"}
        self.states |= exports
        own = [(first, last) for first, last, *nodes in slots if any(port == node.port for _, port, *_ in nodes)]
        if own and "queued" not in exports.values():
            # The ranges are multiples of 512 slots, which keeps the slot map small.
            first, last = self.chance.choice(own)
            last = min(last, (first // 512 + self.chance.randint(1, 6)) * 512 - 1)
            node.ask("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", name, timeout=1)


class ShardedRun(chaos_test.Run):
    def __init__(self, folder, seed, shards, nodes, *, faults=(), without=(), leases=False, options=None):
        args = {**FAULTS, "raft.checkpoint-entries": 1500, **(chaos_test.LEASES if leases else {}), **(options or {})}
        self.shards = Shards(shards, nodes, args=args, metrics=True).start()
        super().__init__(folder, seed, nodes, leases=leases, cluster=self.shards.clusters[0])
        # Each migration may shift a time to live by the difference of two clocks.
        self.settings |= {"sharded": True, "skew_ms": SKEW_MS, "expiry_slack_ms": 30 + 6 * SKEW_MS}
        self.nemesis = Nemeses(self.shards.clusters, random.Random(f"{seed}-nemesis"), self.nemesis_settings(), faults,
                               [*without, "restored-backup"])
        self.mover = Mover(self.shards, random.Random(f"{seed}-mover"))

    def servers(self):
        return self.shards.servers

    def check(self, seconds):
        print(f"histories and data folders stay in {self.folder} after a failure")
        assert self.shards.admin("FUNCTION", "LOAD", workload.LIBRARY) == b"chaos"
        self.first_term = self.term()
        self.mover.start()
        try:
            self.disturb(seconds)
        finally:
            self.mover.stop.set()
            join_all([self.mover])
        self.report()
        ends = collections.Counter(self.mover.states.values())
        print(f"migrations: {dict(ends)}")
        assert ends["success"] > 0
        self.await_rest()
        self.read_back()
        self.check_history()
        self.check_strikes()

    def await_rest(self):
        def rests(server):
            return all(as_dict(entry)["state"] in ("success", "failed")
                       for entry in server.command("CLUSTER", "GETSLOTMIGRATIONS"))
        time.sleep(1)  # A request of the mover may still be on its way.
        wait_until("all migrations have ended", lambda: all(map(rests, self.servers())))
        self.shards.await_agreement()
        assert sum(shard["slot-count"] for shard in shard_status(self.servers()[0])["shards"]) == 16384
        for cluster in self.shards.clusters:
            wait_equal(cluster.servers)

    def read_back(self):
        keys = workload.all_keys(self.ran)
        for index, cluster in enumerate(self.shards.clusters):
            slots = {slot for first, last, owner in self.shards.owners() if owner == index
                     for slot in range(first, last + 1)}
            workload.read_back(cluster.servers, [key for key in keys if key_slot(key[0]) in slots],
                               self.folder / "history.final")


@pytest.mark.slow
def test_shards_are_linearizable_while_slots_migrate(tmp_path, seed):
    ShardedRun(tmp_path, seed, shards=2, nodes=3).check(seconds=20)


@pytest.mark.suite("consensus")
def test_a_long_run_is_linearizable_while_slots_migrate(tmp_path, seed, pytestconfig):
    option = pytestconfig.option
    seconds = option.seconds or by_depth(60, 120)
    chosen = chaos_test.chosen_faults(option)
    ShardedRun(tmp_path, seed, option.shards, option.nodes, leases=option.leases, **chosen).check(seconds)
