"""A leader is judged by its progress, and a state without leases ends by itself or is reported."""
import contextlib
import os
import time

import pytest

from testing.cluster import STEADY, Cluster, join, wait_condition
from testing.relay import Relay
from testing.resp import ok
from testing.server import FAULTS
from testing.wait import wait_until

PATIENT = FAULTS | STEADY | {"raft.leader-wait-ms": 30_000, "runtime.breaker.enabled": "no"}


def has_lease(leader):
    """Only a leader with a lease answers a DEL of a missing key without a log entry."""
    before = leader.status()["last_index"]
    return all(leader.ask("DEL", "missing") == 0 for _ in range(5)) and leader.status()["last_index"] == before


def test_a_single_node_that_has_grown_has_its_lease():
    cluster = Cluster(STEADY, size=0)
    first = cluster.new_node(1)
    raft_port = first.args.pop("raft.port")
    ok(first.start().command("SET", "key", 1))
    first.stop()
    first.args["raft.port"] = raft_port
    first.start()
    wait_until("it serves", lambda: first.ask("SET", "key", 2) == "OK")
    others = [join(cluster.new_node(i), first) for i in (2, 3)]
    wait_until("all vote", lambda: all(node.status().get("part") == "voter" for node in others))
    wait_until("the leader has a lease", lambda: any(has_lease(node) for node in (first, *others)))


def test_the_lease_returns_after_a_failed_transfer(start_cluster):
    cluster = start_cluster(FAULTS | STEADY)
    leader, (target, other) = cluster.leader(), cluster.followers()
    wait_until("the target has the log", lambda: target.status()["applied_index"] == leader.status()["last_index"])
    ok(leader.command("FAULT.INJECT", "drop", "from", leader.id, "to", target.id))
    assert leader.command("RAFT.TRANSFER_LEADER", target.id) != "OK"
    wait_until("the leader has a lease", lambda: has_lease(leader) or has_lease(other))


@pytest.mark.slow
def test_a_leader_whose_heartbeats_take_longer_than_a_lease_says_so(start_cluster):
    cluster = start_cluster(PATIENT)
    leader = cluster.leader()
    cluster.followers()[0].stop()  # The leader would otherwise give way.
    ok(leader.command("FAULT.INJECT", "delay", 450, "from", leader.id))
    wait_condition(leader, "no-lease")
    ok(leader.command("FAULT.CLEAR"))
    wait_until("the condition ends", lambda: "no-lease" not in str(leader.status().get("conditions")))


def keep_writing(node, seconds):
    end = time.monotonic() + seconds
    with node.client() as client:
        while time.monotonic() < end:
            ok(client.command("INCR", "n"))
            time.sleep(0.1)


def test_a_leader_whose_network_becomes_slow_gives_way(start_cluster):
    cluster = start_cluster(PATIENT)
    leader, followers = cluster.leader(), cluster.followers()
    keep_writing(followers[0], 3)  # The followers learn the usual round trip.
    ok(leader.command("FAULT.INJECT", "delay", 200, "from", leader.id))
    wait_until("another node leads", lambda: ok(followers[0].command("INCR", "n")) and not leader.leads())
    assert "giving up the leadership" in leader.log.read_text()
    cluster.leader(other_than=leader)


@pytest.mark.slow
@pytest.mark.parametrize("fault, nodes", [(("delay", 50), 3), (("delay", 200), 1), (("slow-disk", 7000), 2)],
                         ids=["all links", "one follower", "the disks of all followers"])
def test_a_leader_stays_if_no_other_would_do_better(start_cluster, fault, nodes):
    cluster = start_cluster(PATIENT)
    leader = cluster.leader()
    term, slowed = leader.status()["term"], [*cluster.followers(), leader][:nodes]
    keep_writing(leader, 3)
    for node in slowed:
        ok(node.command("FAULT.INJECT", *fault))
    keep_writing(leader, 10)
    assert leader.leads() and leader.status()["term"] == term
    for node in slowed:
        ok(node.command("FAULT.CLEAR"))


@pytest.mark.slow
def test_a_handover_for_a_slow_disk_is_not_repeated_unless_the_disk_hangs(start_cluster):
    cluster = start_cluster(PATIENT)
    leader, follower = cluster.leader(), cluster.followers()[0]

    def await_handover(sync_ms):
        ok(leader.command("FAULT.INJECT", "slow-disk", sync_ms))
        wait_until("another node leads", lambda: ok(follower.command("INCR", "n")) and not leader.leads())

    await_handover(250)
    assert "disk=slow" in leader.log.read_text()
    ok(cluster.leader(other_than=leader).command("RAFT.TRANSFER_LEADER", leader.id))
    wait_until("the first node leads again", leader.leads)
    term = leader.status()["term"]
    keep_writing(follower, 40)  # Longer than the cooldown of a full disk.
    assert leader.leads() and leader.status()["term"] == term
    await_handover(5000)
    leader.kill()


@contextlib.contextmanager
def cluster_behind(relay_class):
    cluster = Cluster(PATIENT, tls=False)
    with contextlib.ExitStack() as stack:
        cluster.route_through({node.id: stack.enter_context(contextlib.closing(relay_class(node.raft_port)))
                               for node in cluster.servers})
        yield stack.enter_context(cluster)


def test_a_leader_whose_entry_breaks_every_connection_resigns():
    class Filter(Relay):
        def passes(self, data):
            return b"undeliverable" not in data

    with cluster_behind(Filter) as cluster:
        leader = cluster.wait_serving()
        assert leader.ask("SET", "key", "undeliverable", timeout=1) != "OK"
        assert cluster.leader(other_than=leader).command("SET", "key", 1, "NX") == "OK"
        assert "its entries do not reach" in leader.log.read_text()
        leader.kill()  # A clean stop would wait for the write.


@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_large_entry_on_slow_links_causes_no_election(role):
    bytes_per_second = 200_000

    class Narrow(Relay):
        def passes(self, data):
            time.sleep(len(data) / bytes_per_second)
            return True

    with cluster_behind(Narrow) as cluster:
        leader = cluster.wait_serving()
        term, node = leader.status()["term"], leader if role == "leader" else cluster.followers()[0]
        ok(node.command("SET", "key", os.urandom(10 * bytes_per_second), timeout=120))
        assert leader.leads() and leader.status()["term"] == term
