"""Tests the alerts of docs/alerts/kiwi.yml, with recorded series and against a real cluster.

`make verify SUITE=slow` breaks a cluster in real ways. Each fault must raise its alerts, and they must end after the
repair. This takes minutes, because the unchanged rules wait before they fire.
"""
import contextlib
import re
import subprocess
import threading
import time

import pytest

from testing import paths
from testing.cluster import Cluster
from testing.ctl import ctl, succeeded
from testing.exposition import scrape
from testing.ports import free_port
from testing.resp import RespError, ok
from testing.server import FAULTS
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.wait import join_all, wait_until
from watched_cluster import Load, Prometheus

DOCS = paths.ROOT / "docs"
RULES = DOCS / "alerts" / "kiwi.yml"
SECONDS = 300  # for an alert to begin or to end
OPTIONS = {**FAULTS, "runtime.breaker.min-failures": 8, "runtime.breaker.timeout-low-ms": 500}


@contextlib.contextmanager
def injected(servers, *fault):
    for server in servers:
        ok(server.command("FAULT.INJECT", *fault))
    try:
        yield
    finally:
        for server in servers:
            ok(server.command("FAULT.CLEAR"))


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
def memory_full(cluster):
    leader = cluster.leader()
    ok(leader.command("CONFIG", "SET", "maxmemory", 1))
    try:
        yield
    finally:
        ok(leader.command("CONFIG", "SET", "maxmemory", 0))


@contextlib.contextmanager
def requests_time_out(cluster):
    """Twelve clients of low priority write to disks that are slower than the time-out of that priority.

    All disks are slow, because the leader would otherwise hand over to a node with a fast one.
    """
    leader, stopping = cluster.leader(), threading.Event()

    def write():
        with leader.client() as client:
            client.command("CLIENT", "PRIORITY", "low")
            while not stopping.is_set():
                if isinstance(client.command("SET", "low", "x"), RespError):
                    time.sleep(0.1)

    threads = [threading.Thread(target=write, daemon=True) for _ in range(12)]
    with injected(cluster.servers, "slow-disk", 1500):
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stopping.set()
    join_all(threads)


@contextlib.contextmanager
def leaders_cut_off(cluster):
    """Six leaders, one after the other."""
    for _ in range(6):
        leader = cluster.leader()
        with injected([leader], "partition"):
            others = [s for s in cluster.servers if s is not leader]
            wait_until("another leader", lambda: any(s.leads() for s in others), 60, 0.2)
    yield


# Each fault has the alerts that it must raise, as Prometheus.alerts names them.
DRILLS = [
    (slow_disk, {"KiwiSlowSyncs"}),
    (node_cut_off, {"KiwiNodeUnavailable", "member-down"}),
    (disks_of_a_majority_fail, {"KiwiClusterDown", "KiwiNodeUnavailable"}),
    (node_stopped, {"KiwiNodeUnavailable", "member-down"}),
    (majority_stopped, {"KiwiClusterDown"}),
    (all_stopped, {"KiwiClusterDown", "KiwiNodeUnavailable"}),
    (disk_nearly_full, {"disk-low"}),
    (memory_full, {"maxmemory", "KiwiOutOfMemory"}),
    (requests_time_out, {"KiwiBreakerOpen"}),
    (leaders_cut_off, {"KiwiRepeatedElections"}),
]


def drill(cluster, prometheus, fault, expected):
    begin = time.monotonic()
    with fault(cluster):
        wait_until(f"{expected} fire", lambda: expected <= prometheus.alerts(), SECONDS, 1)
        print(f"{fault.__name__}: {time.monotonic() - begin:.0f} s")
        for alert in prometheus.get("alerts")["alerts"]:
            if alert["state"] == "firing":
                print(f"        {alert['labels']['alertname']}: {alert['annotations']['summary']}", flush=True)
    if fault is not leaders_cut_off:  # Its alert looks back ten minutes.
        wait_until("all alerts end", lambda: not prometheus.alerts() - {"KiwiRepeatedElections"}, SECONDS, 1)


def test_each_alert_and_each_condition_has_a_runbook_and_no_runbook_is_stale(start_node):
    alerts = re.findall(r"- alert: (\w+)", RULES.read_text())
    anchors = re.findall(r"/guides/conditions\.md#(\w*)", RULES.read_text())
    assert len(anchors) == len(alerts)
    # The rules on conditions compute their anchors, which kiwi_test.yml checks.
    assert [alert for alert, anchor in zip(alerts, anchors) if anchor != alert.lower()] == [
        "KiwiNodeUnavailable", "KiwiNodeDegraded", "KiwiNodeWarning"]

    samples = scrape(start_node({"metrics.port": free_port()}).metrics_port)["kiwi_condition"].samples
    conditions = [dict(labels) for _, labels in samples]
    expected = [(f"Severity {each['severity']}", each["name"]) for each in conditions]
    expected += [("Alerts", alert) for alert in alerts]
    parts = re.findall(r"^## (.*?)$(.*?)(?=^## |\Z)", (DOCS / "guides" / "conditions.md").read_text(), re.M | re.S)
    runbooks = [(part, name) for part, text in parts for name in re.findall(r"^### (.*)$", text, re.M)]
    assert sorted(runbooks) == sorted(expected)
    # The rules and the dashboards name a few conditions themselves.
    named = re.findall(r'"([\w-]+)"', re.search(r"eq \$labels.name (.*?)}}", RULES.read_text())[1])
    named += re.findall(r'kiwi_condition{name="(.*?)"', (DOCS / "grafana" / "dashboards.py").read_text())
    assert set(named) <= {each["name"] for each in conditions}


@pytest.mark.smoke
def test_the_rules_use_only_documented_metrics():
    documented = re.findall(r"^\| `(kiwi_\w+)`", (DOCS / "metrics.md").read_text(), re.M)
    used = re.findall(r"\b(kiwi_\w+?)(?:_sum|_count)?\b", RULES.read_text())
    assert set(used) - set(documented) == {"kiwi_docs"}, "this is a label"


def test_the_rules_pass_their_unit_tests():
    subprocess.run(["promtool", "test", "rules", RULES.with_name("kiwi_test.yml")], check=True)


@pytest.mark.slow
def test_old_disks_raise_a_critical_alert_until_they_meet_their_successor_and_are_fenced(start_cluster):
    cluster = start_cluster({"raft.secret": "s" * 32}, metrics=True)
    *old, survivor = cluster.servers
    for server in old:
        server.kill()
    succeeded(ctl("recover", "--yes", node=survivor, env={"KIWI_RAFT_SECRET": "s" * 32}))

    def restart_old(secret):
        for server in old:
            server.args["raft.secret"] = secret
            server.start(wait=False)
    with Prometheus(cluster) as prometheus:
        restart_old("x" * 32)  # This secret keeps the generations apart.
        wait_until("two leaders are noticed", lambda: prometheus.query(
            'ALERTS{alertname="KiwiTwoLeaders", severity="critical"}'))
        for server in old:
            server.kill()
        restart_old("s" * 32)
        wait_until("both are fenced", lambda: len(prometheus.query('kiwi_condition{name="fenced"} == 1')) == 2)
        wait_until("only that is reported", lambda: prometheus.alerts("") & {"KiwiTwoLeaders", "KiwiNodeUnavailable"}
                   == {"KiwiNodeUnavailable"})


@pytest.mark.slow
def test_a_second_cluster_among_the_same_targets_raises_a_critical_alert(start_cluster):
    cluster = start_cluster(metrics=True)
    cluster.nodes[4] = start_cluster(size=1, metrics=True).servers[0]
    with Prometheus(cluster) as prometheus:
        wait_until("two leaders are noticed", lambda: "KiwiTwoLeaders" in prometheus.alerts(""))


@pytest.mark.slow
@pytest.mark.parametrize("fault, expected", DRILLS, ids=[fault.__name__ for fault, _ in DRILLS])
@pytest.mark.needs("namespaces")
@pytest.mark.heavy
def test_a_fault_raises_its_alerts(fault, expected):
    cluster = Cluster(OPTIONS, metrics=True)
    if fault is disk_nearly_full:
        cluster.nodes[3] = SmallDiskServer(SmallDisk(400), cluster.nodes[3].args)
    with Load(cluster.start()), Prometheus(cluster, "5s") as prometheus:
        # Rates need a sample from before the fault.
        wait_until("all nodes were scraped", lambda: len(prometheus.query("kiwi_info offset 5s")) == 3, 60, 1)
        drill(cluster, prometheus, fault, expected)
