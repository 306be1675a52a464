"""A cluster whose members changed comes back after restarts of some and of all nodes."""
import pytest

from testing.cluster import STEADY, Cluster, join
from testing.ports import free_port
from testing.resp import RespError
from testing.server import FAULTS
from testing.wait import wait_until

pytestmark = pytest.mark.probed


def grow(cluster, node_id, votes=True):
    """Starts an empty node and lets it join; returns it once it votes and takes clients, or has the data."""
    contact = next(iter(cluster.servers))
    node = cluster.nodes[node_id] = join(cluster.new_node(node_id), contact)

    def arrived():
        role = contact.members().get(node_id)
        if votes:
            return role in ("voter", "leader") and node.answers()
        return role == "learner" and node.status().get("applied_index")
    wait_until(f"node {node_id} is a member", arrived, 90, 0.05)
    return node


def grown(size, options=None):
    """Returns a cluster that began as a single node and grew by joins."""
    cluster = Cluster(FAULTS | STEADY | (options or {}), size=0)
    cluster.nodes[1] = cluster.new_node(1)
    assert cluster.start().nodes[1].ask("SET", "first", "1") == "OK"
    for node_id in range(2, size + 1):
        grow(cluster, node_id)
    cluster.wait_serving()
    return cluster


def check(cluster):
    """Checks that every node accepts writes and has the first key."""
    cluster.wait_serving(90)
    for node in cluster.servers:
        assert node.ask("GET", "first") == b"1", f"lost on node {node.id}"


def checkpoint_all(cluster):
    for node in cluster.servers:
        reply = node.ask("RAFT.CHECKPOINT", timeout=60)
        assert reply == "OK", f"node {node.id}: {reply}"


@pytest.mark.slow
def test_a_grown_cluster_restarts():
    """All nodes are stopped one after the other and started again, with and without a checkpoint between."""
    cluster = grown(3)
    for end in ("stop", "kill", "stop"):
        for node in cluster.servers:
            getattr(node, end)()
        for node in cluster.servers:
            node.start(wait=False)
        check(cluster)
        checkpoint_all(cluster)  # for the last round


@pytest.mark.parametrize("checkpoint", [False, True])
@pytest.mark.slow
def test_a_member_is_replaced(checkpoint):
    """After a rolling restart the new member still counts: the cluster survives the loss of another one."""
    cluster = grown(3)
    leader = cluster.leader()
    gone = cluster.followers()[0]
    assert leader.ask("RAFT.NODE", "REMOVE", gone.id) == "OK"
    del cluster.nodes[gone.id]
    gone.kill()
    grow(cluster, 4)
    if checkpoint:
        checkpoint_all(cluster)
    for node in cluster.servers:
        node.stop()
        node.start(wait=False)
        check(cluster)
    lost = next(n for n in cluster.servers if n.id != 4)
    lost.kill()
    del cluster.nodes[lost.id]
    check(cluster)


@pytest.mark.parametrize("end", ["stop", "kill"])
@pytest.mark.slow
def test_the_last_voter_leads_after_each_restart(end):
    """The last remaining voter leads again after each restart, however it was stopped."""
    cluster = grown(2)
    leader = cluster.leader()
    other = cluster.followers()[0]
    assert leader.ask("RAFT.NODE", "REMOVE", other.id) == "OK"
    del cluster.nodes[other.id]
    getattr(leader, end)()
    other.kill()
    for _ in range(2):
        leader.start()
        check(cluster)
        getattr(leader, end)()


def test_the_only_voter_beside_a_learner_restarts():
    """With a replication factor of 1, the second node stays a learner, so the first can lead alone."""
    cluster = grown(1, {"raft.replication-factor": 1})
    only = cluster.nodes[1]
    learner = grow(cluster, 2, votes=False)
    for end in ("kill", "stop"):
        learner.kill()
        getattr(only, end)()
        only.start()
        assert only.ask("SET", end, "x") == "OK"
        learner.start(wait=False)
        check(cluster)


@pytest.mark.smoke
def test_a_promotion_that_would_lose_the_majority_is_refused():
    """Promoting an absent learner beside a single voter would cause permanent quorum loss."""
    cluster = grown(1)
    only = cluster.nodes[1]
    assert only.ask("RAFT.NODE", "ADD", 2, f"127.0.0.1:{free_port()}") == "OK"
    for words in ((), ("FORCE",)):
        refused = only.ask("RAFT.NODE", "PROMOTE", 2, *words)
        assert isinstance(refused, RespError), refused
    assert "no majority" in refused, refused
    check(cluster)


def move(node):
    """Ends a node and gives it another raft port."""
    node.stop()
    node.args["raft.port"] = free_port()


def wait_for_addresses(cluster):
    wanted = {n.id: f"127.0.0.1:{n.raft_port}" for n in cluster.servers}
    for node in cluster.servers:
        wait_until(f"node {node.id} knows where all are", lambda: node.members("address") == wanted, 60, 0.1)
    check(cluster)


@pytest.mark.slow
def test_members_change_their_addresses():
    """The cluster finds a node that restarts at another address, and also two such nodes at once."""
    cluster = grown(3)
    first, second, third = cluster.servers
    move(third)
    third.start(wait=False)
    wait_for_addresses(cluster)
    move(first)
    move(second)
    first.start(wait=False)
    second.start(wait=False)
    wait_for_addresses(cluster)
    for node in cluster.servers:  # The new addresses are also on their disks.
        node.kill()
    for node in cluster.servers:
        node.start(wait=False)
    wait_for_addresses(cluster)


@pytest.mark.slow
def test_all_members_change_their_addresses_at_once():
    """No node can find another. An operator gives one node a peer's address, and then gives the leader the last one."""
    cluster = grown(3)
    first, second, third = cluster.servers
    for node in cluster.servers:
        move(node)
    for node in cluster.servers:
        node.start(wait=False)
    wait_until("the nodes answer", lambda: all(n.answers() for n in cluster.servers), 60, 0.05)
    assert first.ask("RAFT.NODE", "ADDRESS", 2, f"127.0.0.1:{second.raft_port}") == "OK"
    leader = wait_until("two of them elect a leader", cluster.claimed_leader, 60, 0.05)
    refused = leader.ask("RAFT.NODE", "ADDRESS", 3, f"127.0.0.1:{second.raft_port}")
    assert isinstance(refused, RespError) and "has this address" in refused, refused
    assert leader.ask("RAFT.NODE", "ADDRESS", 3, f"127.0.0.1:{third.raft_port}") == "OK"
    wait_for_addresses(cluster)
