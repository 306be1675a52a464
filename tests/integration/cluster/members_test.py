#!/usr/bin/env python3
"""A cluster whose members changed comes back after restarts of some and of all nodes."""
import contextlib
import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "chaos"))
from group import Cluster, as_dict  # noqa: E402
from resp import RespError  # noqa: E402
from server import free_port, wait_until  # noqa: E402
from stories import run_stories  # noqa: E402

# A busy machine elects nobody by itself.
STEADY = {"raft.election-timeout-min-ms": 1500}


def roles(node):
    return {m["id"]: m["role"] for m in map(as_dict, node.status().get("members", []))}


def join(cluster, node_id, votes=True):
    """Starts an empty node and lets it join; returns it once it votes and takes clients, or has the data."""
    contact = next(iter(cluster.nodes.values()))
    node = cluster.join(node_id)
    cluster.nodes[node_id] = node
    reply = node.ask("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{contact.raft_port}", timeout=60)
    assert reply == "OK", reply

    def arrived():
        role = roles(contact).get(node_id)
        if votes:
            return role in ("voter", "leader") and node.answers()
        return role == "learner" and node.status().get("applied_index")
    wait_until(f"node {node_id} is a member; {node.server.log_tail()}", arrived, 90, 0.05)
    return node


@contextlib.contextmanager
def grown(binary, size, options=None):
    """A single node that became a cluster by joins."""
    with ended(Cluster(1, binary, {**STEADY, **(options or {})})) as cluster:
        cluster.nodes = {1: cluster._make(1, free_port(), {})}
        cluster.nodes[1].server.start()
        assert cluster.nodes[1].ask("SET", "first", "1") == "OK"
        for node_id in range(2, size + 1):
            join(cluster, node_id)
        cluster.wait_serving(60)
        yield cluster


@contextlib.contextmanager
def ended(cluster):
    """Ends its nodes, and shows their logs if something failed."""
    try:
        yield cluster
    except BaseException:
        for node in [*cluster.nodes.values(), *cluster.removed]:
            print(f"--- node {node.id}\n{node.server.log_tail(25)}", file=sys.stderr)
        raise
    finally:
        cluster.remove()


def check(cluster):
    """Everybody takes writes and has the first key."""
    cluster.wait_serving(90)
    for node in cluster.nodes.values():
        assert node.ask("GET", "first", timeout=30) == b"1", f"lost on node {node.id}"


def checkpoint_all(cluster):
    for node in cluster.nodes.values():
        reply = node.ask("RAFT.SNAPSHOT", timeout=60)
        assert reply == "OK", f"node {node.id}: {reply}"


def a_grown_cluster_restarts(binary):
    """All nodes are stopped one after the other and started again, with and without a checkpoint between."""
    with grown(binary, 3) as cluster:
        for end in ("stop", "kill", "stop"):
            for node in cluster.nodes.values():
                getattr(node.server, end)()
            for node in cluster.nodes.values():
                node.server.start(wait=False)
            check(cluster)
            checkpoint_all(cluster)  # for the last round


def a_member_is_replaced(binary):
    """After a rolling restart the new member still counts: the cluster survives the loss of another one."""
    for checkpoint in (False, True):
        with grown(binary, 3) as cluster:
            leader = cluster.leader()
            gone = next(n for n in cluster.nodes.values() if n is not leader)
            assert leader.ask("RAFT.NODE", "REMOVE", gone.id, timeout=30) == "OK"
            cluster.removed.append(cluster.nodes.pop(gone.id))
            gone.kill()
            join(cluster, 4)
            if checkpoint:
                checkpoint_all(cluster)
            for node in list(cluster.nodes.values()):
                code = node.server.stop()
                assert code == 0, f"node {node.id} ended with {code}"
                node.server.start(wait=False)
                check(cluster)
            lost = next(n for n in cluster.nodes.values() if n.id != 4)
            lost.kill()
            del cluster.nodes[lost.id]
            cluster.removed.append(lost)
            check(cluster)


def one_of_two_remains(binary):
    """The only voter that is left leads again after each restart, however it ended."""
    for end in ("stop", "kill"):
        with grown(binary, 2) as cluster:
            leader = cluster.leader()
            other = next(n for n in cluster.nodes.values() if n is not leader)
            assert leader.ask("RAFT.NODE", "REMOVE", other.id, timeout=30) == "OK"
            cluster.removed.append(cluster.nodes.pop(other.id))
            getattr(leader.server, end)()
            other.kill()
            for _ in range(2):
                leader.server.start()
                check(cluster)
                getattr(leader.server, end)()


def the_only_voter_beside_a_learner_restarts(binary):
    """With a replication factor of 1 the second node stays a learner: the first needs nobody to lead."""
    with grown(binary, 1, {"raft.replication-factor": 1}) as cluster:
        only = cluster.nodes[1]
        learner = join(cluster, 2, votes=False)
        for end in ("kill", "stop"):
            learner.kill()
            getattr(only.server, end)()
            only.server.start()
            assert only.ask("SET", end, "x", timeout=30) == "OK"
            learner.server.start(wait=False)
            check(cluster)


def no_vote_that_ends_the_service(binary):
    """A lone node and a learner that is not there would be two voters without a majority, for good."""
    with grown(binary, 1) as cluster:
        only = cluster.nodes[1]
        assert only.ask("RAFT.NODE", "ADD", 2, f"127.0.0.1:{free_port()}", timeout=30) == "OK"
        for words in ((), ("FORCE",)):
            refused = only.ask("RAFT.NODE", "PROMOTE", 2, *words, timeout=30)
            assert isinstance(refused, RespError), refused
        assert "no majority" in refused, refused
        check(cluster)


def addresses(node):
    return {m["id"]: m["address"] for m in map(as_dict, node.status().get("members", []))}


def move(node):
    """Ends a node and gives it another raft port."""
    assert node.server.stop() == 0
    node.raft_port = node.server.args["raft.port"] = free_port()


def wait_for_addresses(cluster):
    wanted = {n.id: f"127.0.0.1:{n.raft_port}" for n in cluster.nodes.values()}
    for node in cluster.nodes.values():
        wait_until(f"node {node.id} knows where all are; {cluster.describe()}", lambda: addresses(node) == wanted, 60, 0.1)
    check(cluster)


def members_move(binary):
    """A node that starts at another address is found there: one, then two at once."""
    with grown(binary, 3) as cluster:
        first, second, third = cluster.nodes.values()
        move(third)
        third.server.start(wait=False)
        wait_for_addresses(cluster)
        move(first)
        move(second)
        first.server.start(wait=False)
        second.server.start(wait=False)
        wait_for_addresses(cluster)
        for node in cluster.nodes.values():  # it is on their disks, too
            node.kill()
        for node in cluster.nodes.values():
            node.server.start(wait=False)
        wait_for_addresses(cluster)


def all_members_move(binary):
    """No node finds another one: an operator tells one where one is, and their leader where the last one is."""
    with grown(binary, 3) as cluster:
        first, second, third = cluster.nodes.values()
        for node in cluster.nodes.values():
            move(node)
        for node in cluster.nodes.values():
            node.server.start(wait=False)
        wait_until("the nodes answer", lambda: all(n.answers() for n in cluster.nodes.values()), 60, 0.05)
        assert first.ask("RAFT.NODE", "ADDRESS", 2, f"127.0.0.1:{second.raft_port}", timeout=30) == "OK"
        leader = wait_until(f"two of them elect a leader; {cluster.describe()}", cluster.leader, 60, 0.05)
        refused = leader.ask("RAFT.NODE", "ADDRESS", 3, f"127.0.0.1:{second.raft_port}", timeout=30)
        assert isinstance(refused, RespError) and "has this address" in refused, refused
        assert leader.ask("RAFT.NODE", "ADDRESS", 3, f"127.0.0.1:{third.raft_port}", timeout=30) == "OK"
        wait_for_addresses(cluster)


STORIES = (a_grown_cluster_restarts, a_member_is_replaced, one_of_two_remains,
           the_only_voter_beside_a_learner_restarts, no_vote_that_ends_the_service, members_move,
           all_members_move)

if __name__ == "__main__":
    sys.exit(run_stories(STORIES, __doc__))
