"""A healthy start and stop logs no warning, so that every warning deserves an operator's attention."""
import re

import pytest

from testing.cluster import Cluster
from testing.server import Server
from testing.shards import Shards
from testing.wait import wait_until

PASSWORD = "a password of the test"
SECURED = {"requirepass": PASSWORD, "raft.secret": "a secret that the nodes of the test share"}
CACHE = {"storage.backend": "memory", "maxmemory": "100mb"}
# An overloaded test machine may really be slow.
SLOWNESS = re.compile(r"is slow|writes waited|name=(disk-stalled|lagging)")


@pytest.fixture(autouse=True)
def log_in(monkeypatch):
    connect = Server.client

    def client(server, *args, **options):
        connection = connect(server, *args, **options)
        connection.command("AUTH", PASSWORD)
        return connection
    monkeypatch.setattr(Server, "client", client)


def warnings(nodes):
    lines = [f"{node}: {line}" for node in nodes for line in node.log.read_text().splitlines()]
    return [line for line in lines if re.search(r" \d+ (warning|error) \w+: ", line) and not SLOWNESS.search(line)]


def await_healthy(cluster):
    cluster.wait_serving()
    wait_until("no node has a condition", lambda: not any(node.conditions() for node in cluster.servers))


def await_logged(node, text):
    wait_until(f"{node} logs {text!r}", lambda: text in node.log.read_text())


def restart_in_turns(cluster):
    for node in cluster.servers:
        node.stop()
        node.start()
        await_healthy(cluster)


def stop_at_once(nodes):
    for node in nodes:
        node.process.terminate()
    for node in nodes:
        node.expect_exit(0)


def restart_in_every_way(clusters):
    nodes = [node for cluster in clusters for node in cluster.servers]
    for cluster in clusters:
        await_healthy(cluster)
        restart_in_turns(cluster)
    stop_at_once(nodes)
    for node in nodes:
        node.start(wait=False)
    for cluster in clusters:
        await_healthy(cluster)
    stop_at_once(nodes)
    assert warnings(nodes) == []


@pytest.mark.parametrize("size, args, tls", [
    pytest.param(1, {}, True, id="one"),
    pytest.param(1, CACHE, False, id="cache"),
    pytest.param(3, {}, True, id="three"),
    pytest.param(3, CACHE, False, id="three-caches", marks=pytest.mark.slow),
    pytest.param(3, {"raft.shutdown-wait": 60}, False, id="three-in-turns", marks=pytest.mark.slow),
])
def test_starts_and_stops_log_no_warning(size, args, tls):
    with Cluster(SECURED | args, size, tls=tls) as cluster:
        restart_in_every_way([cluster])


@pytest.mark.slow
def test_starts_and_stops_of_shards_log_no_warning():
    with Shards(2, 3, args=SECURED, tls=True) as shards:
        restart_in_every_way(shards.clusters)


def test_a_member_that_is_away_causes_a_warning_only_if_it_has_crashed():
    with Cluster(SECURED) as cluster:
        await_healthy(cluster)
        away, *others = cluster.servers
        away.stop()
        for node in others:
            await_logged(node, "a condition has begun name=member-down")
        away.start()
        await_healthy(cluster)
        assert warnings(cluster.servers) == []

        away.kill()
        for node in others:
            wait_until(f"{node} warns", lambda: any("name=member-down" in line for line in warnings([node])), 30)


def test_nodes_that_start_far_apart_log_no_warning():
    cluster = Cluster(SECURED)
    first, *others = cluster.servers
    for condition in ("uninitialized", "no-quorum"):
        first.start(wait=False)
        await_logged(first, f"a condition has begun name={condition}")
        for node in others:
            node.start(wait=False)
        await_healthy(cluster)
        stop_at_once(cluster.servers)
    assert warnings(cluster.servers) == []


def test_another_secret_causes_a_warning():
    with Cluster(SECURED) as cluster:
        stranger, *others = cluster.servers
        stranger.stop()
        stranger.args["raft.secret"] = "another secret than that of the other nodes"
        stranger.start(wait=False)
        for node in (stranger, *others):
            wait_until(f"{node} warns", lambda: any("another raft.secret" in line for line in warnings([node])))
