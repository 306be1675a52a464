#!/usr/bin/env python3
"""Members that lose their disk, and logs that come back under an id that is not theirs any more."""
import contextlib
import pathlib
import shutil
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "chaos"))
from group import Cluster, Node, as_dict, raft_options  # noqa: E402
from resp import RespError  # noqa: E402
from server import Server, free_port, wait_until  # noqa: E402
from stories import run_stories  # noqa: E402

# A busy machine elects nobody by itself.
STEADY = {"raft.election-timeout-min-ms": 1500}


@contextlib.contextmanager
def cluster_of(binary, size, start=True):
    cluster = Cluster(size, binary, STEADY)
    first = list(cluster.nodes.values())  # a test may take some off the list
    try:
        yield cluster.start(90) if start else cluster
    except BaseException:
        for node in cluster.nodes.values():
            print(f"--- node {node.id}\n{node.server.log_tail(40)}", file=sys.stderr)
        raise
    finally:
        for node in first:
            node.kill()
        cluster.remove()


def roles(node):
    return {m["id"]: m["role"] for m in map(as_dict, node.status().get("members", []))}


def empty(node):
    """Power is cut, and the disk is replaced by an empty one."""
    node.kill()
    shutil.rmtree(node.server.folder)


def says(node, text):
    return text in node.server.log_tail(200)


def wait_voter(cluster, node_id, seconds=120):
    """Until the node votes (again), by its own word as well, and takes writes, as all others do."""
    def votes():
        leader = cluster.leader()
        return (cluster.nodes[node_id].status().get("part") == "voter"
                and leader and roles(leader).get(node_id) in ("voter", "leader"))
    wait_until(f"node {node_id} votes again; {cluster.nodes[node_id].server.log_tail(30)}", votes, seconds, 0.05)
    return cluster.wait_serving(seconds)


def check_data(cluster, **expected):
    for node in cluster.nodes.values():
        for key, value in expected.items():
            reply = node.ask("GET", key, timeout=60)
            assert reply == value.encode(), f"node {node.id}: {key} is {reply!r}"


def lead(cluster, node):
    def leads():
        leader = cluster.leader()
        if leader and leader is not node:
            cluster.say(leader, "transfer", id=node.id)
        return node.leads()
    wait_until(f"node {node.id} leads", leads, 60, 0.1)


def refuses(node):
    """Answers with an error, never with an empty value."""
    reply = node.ask("GET", "acked", timeout=60)
    assert isinstance(reply, RespError), f"node {node.id} answers {reply!r} without a majority"


def an_emptied_member_does_not_vote(binary):
    """One of three is down, the second loses its disk: what only the third has must not be lost."""
    with cluster_of(binary, 3) as cluster:
        leader = cluster.leader()
        late, emptied = (n for n in cluster.nodes.values() if n is not leader)
        late.server.stop()
        assert leader.ask("SET", "acked", "yes") == "OK"  # on the disks of the leader and of `emptied`
        leader.kill()
        empty(emptied)
        late.server.start(wait=False)
        emptied.server.start(wait=False)
        wait_until("the emptied node knows that it has lost its log",
                   lambda: says(emptied, "this node's log was lost or replaced"), 60, 0.05)
        for _ in range(3):  # each waits for a leader for longer than an election takes
            refuses(late)
            refuses(emptied)
        leader.server.start(wait=False)
        wait_voter(cluster, emptied.id)
        check_data(cluster, acked="yes")


def each_member_is_emptied_in_turn(binary):
    """Under a living leader each comes back by itself; in the end none of the first disks is left."""
    with cluster_of(binary, 3) as cluster:
        assert cluster.leader().ask("SET", "first", "1") == "OK"
        for node in cluster.nodes.values():
            empty(node)
            node.server.start(wait=False)
            wait_voter(cluster, node.id)
            assert node.ask("SET", f"by-{node.id}", "x") == "OK"
        check_data(cluster, first="1", **{f"by-{i}": "x" for i in cluster.nodes})


def two_of_five_at_once(binary):
    with cluster_of(binary, 5) as cluster:
        assert cluster.leader().ask("SET", "first", "1") == "OK"
        emptied = [n for n in cluster.nodes.values() if not n.leads()][:2]
        for node in emptied:
            empty(node)
        for node in emptied:
            node.server.start(wait=False)
        for node in emptied:
            wait_voter(cluster, node.id)
        check_data(cluster, first="1")


def who_slept_follows_a_leader_that_it_does_not_know(binary):
    """While a member is down, another one comes back with a new log, a third one joins, and each leads."""
    with cluster_of(binary, 5) as cluster:
        asleep, emptied, *_ = (n for n in cluster.nodes.values() if not n.leads())
        asleep.server.stop()
        awake = {i: n for i, n in cluster.nodes.items() if n is not asleep}
        cluster.nodes, everybody = awake, cluster.nodes
        empty(emptied)
        emptied.server.start(wait=False)
        leader = wait_voter(cluster, emptied.id)
        joined = cluster.join(6)
        cluster.nodes[6] = joined
        assert joined.ask("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{leader.raft_port}", timeout=60) == "OK"
        wait_voter(cluster, 6)
        cluster.nodes = {**everybody, 6: joined}
        for unknown in (emptied, joined):
            asleep.server.stop()
            lead(cluster, unknown)
            assert unknown.ask("SET", "led-by", unknown.id) == "OK"
            asleep.server.start(wait=False)
            wait_until(f"the sleeper has what node {unknown.id} wrote; {asleep.server.log_tail(20)}",
                       lambda: asleep.ask("GET", "led-by") == str(unknown.id).encode(), 60, 0.1)


def a_cluster_begins_with_all_its_members(binary):
    """Two of three new nodes wait for the third, until an operator gives it up; then it has to join."""
    with cluster_of(binary, 3, start=False) as cluster:
        third = cluster.nodes.pop(3)
        for node in cluster.nodes.values():
            node.server.start(wait=False)
        for node in cluster.nodes.values():
            wait_until("it says who is missing", lambda: says(node, "missing=3"), 60, 0.1)
            refuses(node)
        for node in cluster.nodes.values():
            assert node.ask("RAFT.ACCEPT_LOSS") == "OK"
        cluster.wait_serving(60)
        assert cluster.leader().ask("SET", "acked", "yes") == "OK"
        cluster.nodes[3] = third
        third.server.start(wait=False)
        wait_voter(cluster, 3)
        check_data(cluster, acked="yes")


def a_joined_member_is_emptied(binary):
    """It asks to join again, and the leader knows it by its address: it keeps its id."""
    with cluster_of(binary, 3) as cluster:
        assert cluster.leader().ask("SET", "first", "1") == "OK"
        port = free_port()
        options = {**raft_options(4, port, {}, STEADY), "raft.join": f"127.0.0.1:{cluster.nodes[1].raft_port}"}
        joined = Node(4, Server(binary, options), port)
        try:
            cluster.nodes[4] = joined
            joined.server.start(wait=False)
            wait_voter(cluster, 4)
            empty(joined)
            joined.server.start(wait=False)
            wait_until("it comes back as a learner first", lambda: any(
                says(n, "rejoins as a learner node=4") for n in cluster.nodes.values()), 60, 0.05)
            wait_voter(cluster, 4)
            assert set(roles(cluster.leader())) == {1, 2, 3, 4}, roles(cluster.leader())
            check_data(cluster, first="1")
        finally:
            joined.server.remove()


def two_nodes_with_one_id(binary):
    """The second one is told so and harms nobody; once the first one is gone, it takes its place."""
    with cluster_of(binary, 3) as cluster:
        first = next(n for n in cluster.nodes.values() if not n.leads())
        port = free_port()
        members = {i: n.raft_port for i, n in cluster.nodes.items()}
        second = Node(first.id, Server(binary, raft_options(first.id, port, members, STEADY)), port)
        try:
            second.server.start(wait=False)
            wait_until("it says why it does not join", lambda: says(second, "do two nodes have the same"), 60, 0.1)
            cluster.wait_serving(60)
            first.server.stop()
            cluster.nodes[first.id] = second
            wait_voter(cluster, first.id)
            first.server.start(wait=False)
            wait_until("the first one knows that its data are old", lambda: says(first, "this node's data are outdated"), 60, 0.1)
            cluster.wait_serving(60)
        finally:
            second.server.remove()
            cluster.nodes[first.id] = first


def an_old_disk_comes_back(binary):
    """From a cluster of the same name that began earlier: it must not mix its entries with the new ones."""
    with cluster_of(binary, 3) as cluster:
        assert cluster.leader().ask("SET", "old", "1") == "OK"
        for node in cluster.nodes.values():
            node.server.stop()
        kept = cluster.nodes[3].server.folder.with_name("kept")
        shutil.copytree(cluster.nodes[3].server.folder, kept)
        for node in cluster.nodes.values():
            empty(node)
        cluster.start(90)
        assert cluster.leader().ask("SET", "new", "1") == "OK"
        third = cluster.nodes.pop(3)
        empty(third)
        kept.rename(third.server.folder)
        third.server.start(wait=False)
        wait_until("nobody knows its log", lambda: says(third, "another log"), 60, 0.1)
        refuses(third)
        cluster.wait_serving(60)
        check_data(cluster, new="1")
        assert cluster.leader().ask("GET", "old") is None
        third.kill()


if __name__ == "__main__":
    raise SystemExit(run_stories([
        an_emptied_member_does_not_vote,
        each_member_is_emptied_in_turn,
        two_of_five_at_once,
        who_slept_follows_a_leader_that_it_does_not_know,
        a_cluster_begins_with_all_its_members,
        a_joined_member_is_emptied,
        two_nodes_with_one_id,
        an_old_disk_comes_back,
    ], __doc__))
