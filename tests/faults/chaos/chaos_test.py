"""Runs concurrent clients against real servers while a nemesis injects faults. See README.md.

After the faults are healed, all nodes must have the same data, and the history of all clients must be linearizable.
The history includes final reads through every node, so it also shows any acknowledged write that is missing.
"""
import contextlib
import json
import random
import subprocess
import time

import pytest

import all_types
import workload
from nemesis import Nemesis, Strikes
from testing import certificates, paths
from testing.cluster import Cluster, wait_equal
from testing.ctl import succeeded
from testing.leases import Renewer
from testing.processes import SPAWN
from testing.server import COLD, FAULTS
from testing.suites import by_depth
from testing.wait import wait_until

pytestmark = pytest.mark.probed

PROCESSES = 4
MOST_NODES = 32
# On a busy machine every holder is slow, and its back-off grows to 30 times this value.
LEASES = {"raft.follower-leases": "yes", "raft.lease-backoff-ms": 2}
OVERTIME_SECONDS = 120  # A run with leases lasts up to this much longer, until each fault has struck one.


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
        self.ports = SPAWN.Array("i", MOST_NODES)
        skew_ms = 3_600_000 if nodes > 1 else 200
        self.settings = {
            "seed": seed, "folder": str(folder), "pace": 150, "follower_reads": 0.2, "weak_reads": 0.2,
            "skew_ms": skew_ms, "drift_percent": 50 if readindex else 9, "alone": nodes == 1,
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
                while time.monotonic() < end + (OVERTIME_SECONDS if self.strikes and self.strikes.missing() else 0):
                    self.nemesis.round(self.log)
            time.sleep(1)  # The history ends with a second without faults.
        finally:
            self.ran = time.monotonic() - self.begin
            stop.set()
            for client in clients:
                client.join(30)
                client.kill()
        assert [client.exitcode for client in clients] == [0] * len(clients), "a client failed or hangs"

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


@pytest.mark.slow
def test_one_node_is_linearizable(tmp_path, seed):
    Run(tmp_path, seed, nodes=1).check(seconds=10)


# These runs leave restores to restore_test.py and to `make chaos`.
@pytest.mark.parametrize("seconds", [4, pytest.param(75, marks=pytest.mark.slow)])
def test_three_nodes_are_linearizable(tmp_path, seed, seconds):
    Run(tmp_path, seed, nodes=3, without=["restored-backup"]).check(seconds)


@pytest.mark.slow
def test_five_nodes_are_linearizable_without_leases(tmp_path, seed):
    Run(tmp_path, seed, nodes=5, without=["restored-backup"], readindex=True).check(seconds=45)


@pytest.mark.slow
def test_writes_lost_by_a_lying_disk_are_noticed(tmp_path, seed):
    # A checkpoint that was never synced would make the node refuse to start, and leave no history to check.
    options = {"raft.checkpoint-entries": 1_000_000, "raft.checkpoint-bytes": "480mb"}
    run = Run(tmp_path, seed, nodes=1, faults=["lying-disk"], options=options)
    with pytest.raises(NotLinearizable):
        run.check(seconds=4)


@pytest.mark.suite("consensus")
@pytest.mark.timeout(1200)
def test_a_cold_a_tiered_and_an_untiered_node_agree(tmp_path, seed, pytestconfig):
    run = Run(tmp_path, seed, nodes=3, without=["restored-backup", "membership"])  # New nodes would have no tier.
    run.cluster.nodes[1].args |= COLD
    run.cluster.nodes[2].args["storage.tier-memory"] = "16mb"
    if paths.is_sanitized():
        run.settings["pace"] = 10  # At the usual pace, the cold node would hardly catch up after a restart.
    run.start()
    # Only values that exceed its limit make the tiered node spill, and then those of the clients leave as well.
    with run.cluster.leader().client() as client:
        client.pipeline([("SETRANGE", f"ballast:{i}", 4000, "x") for i in range(5000)])
    run.disturb(pytestconfig.option.seconds or by_depth(60, 600))
    run.verify()


@pytest.mark.suite("consensus")
def test_a_long_run_is_linearizable(tmp_path, seed, pytestconfig):
    option = pytestconfig.option
    run = Run(tmp_path, seed, option.nodes, readindex=option.readindex, leases=option.leases, **chosen_faults(option))
    run.check(option.seconds or by_depth(90, 120))
