"""Chaos runs on a cluster and on shards: concurrent clients use real servers while a nemesis injects faults.

After the faults are healed, all nodes must have the same data, and the history of all clients must be linearizable.
The history includes final reads through every node, so it also shows any acknowledged write that is missing.
"""
import collections
import contextlib
import json
import random
import subprocess
import threading
import time

import all_types
import workload
from nemesis import Nemesis, Strikes
from testing import certificates, paths
from testing.cluster import Cluster, wait_equal
from testing.ctl import succeeded
from testing.leases import Renewer
from testing.processes import SPAWN
from testing.resp import as_dict
from testing.server import FAULTS, REPORT_UNKNOWN
from testing.shards import Shards, key_slot, shard_status
from testing.wait import join_all, wait_until

PROCESSES = 4
MOST_NODES = 32
# On a busy machine every holder is slow, and its back-off grows to 30 times this value.
LEASES = {"raft.follower-leases": "yes", "raft.lease-backoff-ms": 2}
OVERTIME_SECONDS = 120  # A run lasts up to this much longer, until it has covered what it must.
SKEW_MS = 100  # The limit for shards.
CACHE = {"storage.backend": "memory", "fault.file-layer": "no"}
ONE_AT_A_TIME = ["kill-one", "pause", "halves", "isolated-leader", "one-way", "transfer"]
LOSSLESS = [*ONE_AT_A_TIME, "bridge", "bad-links", "clock-skew", "clock-drift", "membership"]


class NotLinearizable(AssertionError):
    """No order of the operations explains the replies that the clients got."""


class Run:
    """One chaos run, whose histories go into `folder`. `faults` and `without` hold names of nemesis.FAULTS.

    With `leases`, the followers get enough reads to hold read leases, and each kind of fault must strike them.
    """
    clients_per_process = 5

    def __init__(self, folder, seed, nodes, *, faults=(), without=(), readindex=False, leases=False, options=None,
                 cluster=None):
        assert not (readindex and leases), "read leases need raft.read-mode lease, and bounded drift"
        self.folder = folder
        self.strikes = Strikes(Renewer(self.servers)) if leases else None
        args = {**FAULTS, "raft.checkpoint-entries": 1500}  # A node that lags then needs a snapshot.
        if readindex:
            args["raft.read-mode"] = "readindex"
        if leases:
            args |= LEASES
        self.cluster = cluster or Cluster(args | (options or {}), nodes, metrics=True)
        if not cluster:  # These nodes name the requests that had no effect, where the others close the connection.
            for node in self.cluster.servers[::2]:
                node.args |= REPORT_UNKNOWN
        self.ports = SPAWN.Array("i", MOST_NODES)
        skew_ms = 3_600_000 if nodes > 1 else 200
        self.settings = {
            "seed": seed, "folder": str(folder), "pace": 150, "follower_reads": 0.2, "weak_reads": 0.2,
            "skew_ms": skew_ms, "drift_percent": 50 if readindex else 9,
            "certificate": certificates.client() if self.cluster.servers[0].tls else None,
            # Monotonic clocks count the time, except while a standalone node is down.
            "expiry_slack_ms": None if readindex else 30 if nodes > 1 else 30 + 2 * skew_ms,
        }
        if leases:
            self.settings |= {"pace": 40, "follower_reads": 0.8}  # Saturated followers would rarely get a lease.
        self.nemesis = Nemesis(self.cluster, random.Random(f"{seed}-nemesis"), self.nemesis_settings(), faults, without)
        self.first_term = self.begin = self.ran = 0

    def servers(self):
        return self.cluster.servers

    def nemesis_settings(self):
        return {**self.settings, "members_changed": self.publish_ports, "strikes": self.strikes}

    def check(self, seconds):
        """Injects faults for `seconds`, and then checks the nodes and the history."""
        self.start()
        self.disturb(seconds)
        self.verify()

    def start(self):
        print(f"histories and data folders stay in {self.folder} after a failure")
        leader = self.cluster.start().wait_serving()
        wait_until("the function is loaded",
                   lambda: leader.ask("FUNCTION", "LOAD", "REPLACE", workload.LIBRARY) == b"chaos")
        self.first_term = self.term()

    def verify(self):
        self.report()
        wait_equal(self.cluster.servers)
        self.read_back()
        self.check_history()
        self.check_strikes()

    def disturb(self, seconds):
        self.publish_ports()
        self.begin = self.settings["begin"] = time.monotonic()
        stop = SPAWN.Event()
        arguments = (self.clients_per_process, self.ports, self.settings, stop)
        clients = [SPAWN.Process(target=workload.run_threads, args=(i, *arguments)) for i in range(PROCESSES)]
        if "roles" not in self.settings:
            clients.append(SPAWN.Process(target=all_types.run,
                                         args=(self.settings["seed"], self.ports, stop, self.settings["certificate"])))
        for client in clients:
            client.start()
        try:
            wait_until("all clients have started",
                       lambda: len(list(self.folder.glob("history.*"))) >= PROCESSES * self.clients_per_process)
            end = time.monotonic() + seconds
            with self.strikes.renewer if self.strikes else contextlib.nullcontext():
                while time.monotonic() < end + (OVERTIME_SECONDS if self.lacks_coverage() else 0):
                    self.nemesis.round(self.log)
            time.sleep(1)  # The history ends with a second without faults.
        finally:
            self.ran = time.monotonic() - self.begin
            stop.set()
            for client in clients:
                client.join(30)
                client.kill()
        assert [client.exitcode for client in clients] == [0] * len(clients), "a client failed or hangs"

    def lacks_coverage(self):
        return self.strikes and self.strikes.missing()

    def read_back(self):
        workload.read_back(self.cluster.servers, workload.all_keys(self.ran), self.folder / "history.final")

    def check_history(self):
        history = self.folder / "history"
        with open(history, "wb") as out:
            for part in sorted(self.folder.glob("history.*")):
                out.write(part.read_bytes())
        result = subprocess.run([paths.build_dir / "tests/faults/chaos/linearize", history], capture_output=True,
                                text=True, timeout=300, check=False)
        if result.returncode == 1:
            raise NotLinearizable(result.stdout[-6000:] + result.stderr[-2000:])
        print(succeeded(result))

    def check_strikes(self):
        if self.strikes:
            probes = self.strikes.renewer.probes
            print(f"leases: followers read locally in {probes[True]} of {probes.total()} probes")
            print("faults that struck leases:", ", ".join(f"{n} {c}" for n, c in sorted(self.strikes.count.items())))
            assert not self.strikes.missing(), f"these faults never struck a lease: {sorted(self.strikes.missing())}"

    def log(self, text):
        print(f"{time.monotonic() - self.begin:7.1f} s  {text}", flush=True)

    def publish_ports(self):
        ports = [node.port for node in self.servers()]
        with self.ports.get_lock():
            self.ports[:] = ports + [0] * (MOST_NODES - len(ports))

    def term(self):
        return max(int(n.status().get("term", 0)) for n in self.cluster.servers)

    def report(self):
        totals = {"counts": {}, "errors": {}, "answered": {}}
        for part in self.folder.glob("figures.*.json"):
            for name, figures in json.loads(part.read_text()).items():
                for key, count in figures.items():
                    totals[name][key] = totals[name].get(key, 0) + count
        counts = totals["counts"]
        answered = sorted(int(b) for b in totals["answered"])
        gaps = [b - a - 1 for a, b in zip(answered, answered[1:])] or [0]
        span = max(1, answered[-1] - answered[0] + 1) if answered else 1
        print(f"clients: {counts.get('answered', 0) / self.ran:.0f} operations/s answered, "
              f"{counts.get('unknown', 0)} unknown, {counts.get('refused', 0)} refused; something was answered in "
              f"{100 * len(answered) / span:.1f} % of all tenths of a second, longest gap {max(gaps) / 10:.1f} s")
        print(f"errors: {json.dumps(dict(sorted(totals['errors'].items(), key=lambda e: -e[1])[:12]))}")
        faults = ", ".join(f"{n} {c}" for n, c in sorted(self.nemesis.count.items()))
        print(f"faults: {faults or 'none'}; slowest healing {self.nemesis.slowest_heal:.1f} s; "
              f"elections: term {self.first_term} → {self.term()}")


def chosen_faults(option):
    """Returns the arguments of a run that the command line has given."""
    faults, without = (names.replace(",", " ").split() for names in (option.faults, option.without))
    return {"faults": faults, "without": without, "options": dict(pair.split("=", 1) for pair in option.server_option)}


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


class ShardedRun(Run):
    def __init__(self, folder, seed, shards, nodes, *, faults=(), without=(), leases=False, options=None):
        args = {**FAULTS, "raft.checkpoint-entries": 1500, **(LEASES if leases else {}), **(options or {})}
        self.shards = Shards(shards, nodes, args=args, metrics=True).start()
        super().__init__(folder, seed, nodes, leases=leases, cluster=self.shards.clusters[0])
        # Each migration may shift a time to live by the difference of two clocks.
        self.settings |= {"sharded": True, "skew_ms": SKEW_MS, "expiry_slack_ms": 30 + 6 * SKEW_MS}
        self.nemesis = Nemeses(self.shards.clusters, random.Random(f"{seed}-nemesis"), self.nemesis_settings(), faults,
                               [*without, "restored-backup"])
        self.mover = Mover(self.shards, random.Random(f"{seed}-mover"))

    def servers(self):
        return self.shards.servers

    def lacks_coverage(self):
        return super().lacks_coverage() or "success" not in self.mover.states.copy().values()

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


def start_under_nemesis(seed, shards, nodes, *, faults=(), without=(), options=None):
    """Returns running nodes, their nemesis, and with shards a thread that would migrate slots."""
    args = {**FAULTS, "raft.checkpoint-entries": 300, **(options or {})}  # A node that lags needs a snapshot.
    settings = {"skew_ms": 100, "drift_percent": 9, "members_changed": lambda: None}
    plan = (random.Random(f"{seed}-nemesis"), settings, faults, [*without, "restored-backup"])
    if shards == 1:
        cluster = Cluster(args, nodes, metrics=True).start()
        return cluster, Nemesis(cluster, *plan), None
    started = Shards(shards, nodes, args=args, metrics=True).start()
    return started, Nemeses(started.clusters, *plan), Mover(started, random.Random(f"{seed}-mover"))
