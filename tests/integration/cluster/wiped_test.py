"""Members lose their disks, and old logs return under an id that no longer belongs to them."""
import shutil

import pytest

from testing.cluster import STEADY, Cluster, join, wait_state
from testing.keys import new_key
from testing.ports import free_port
from testing.resp import RespError, ok
from testing.server import FAULTS, Server
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(FAULTS | STEADY)


def empty(node):
    """Kills the node, and replaces its disk by an empty one."""
    node.kill()
    shutil.rmtree(node.folder)


def says(node, text):
    return text in node.log_tail(200)


def wait_voter(cluster, node_id, seconds=120):
    """Waits until all nodes, including this one, list the node as a voter, and all accept writes."""
    def votes():
        leader = cluster.claimed_leader()
        return (cluster.nodes[node_id].status().get("part") == "voter"
                and leader and leader.members().get(node_id) in ("voter", "leader"))
    wait_until(f"node {node_id} votes again", votes, seconds, 0.05)
    return cluster.wait_serving(seconds)


def check_data(cluster, **expected):
    for node in cluster.servers:
        for key, value in expected.items():
            reply = node.ask("GET", key, timeout=60)
            assert reply == value.encode(), f"node {node.id}: {key} is {reply!r}"


def lead(cluster, node):
    def leads():
        leader = cluster.claimed_leader()
        if leader and leader is not node:
            leader.ask("RAFT.TRANSFER_LEADER", node.id)
        return node.leads()
    wait_until(f"node {node.id} leads", leads, 60, 0.1)


def refuses(node):
    """Checks that the node replies with an error, never with an empty value."""
    reply = node.ask("GET", "acked", timeout=60)
    assert isinstance(reply, RespError), f"node {node.id} answers {reply!r} without a majority"


@pytest.mark.slow
def test_an_emptied_member_does_not_vote(cluster):
    """One of three nodes is down, and a second loses its disk. Writes that only the third has must survive."""
    leader = cluster.leader()
    late, emptied = (n for n in cluster.servers if n is not leader)
    late.stop()
    assert leader.ask("SET", "acked", "yes") == "OK"  # on the disks of the leader and of `emptied`
    leader.kill()
    empty(emptied)
    late.start(wait=False)
    emptied.start(wait=False)
    wait_state(emptied, "uninitialized", "has no leader")
    for _ in range(3):  # Each waits for a leader for longer than an election takes.
        refuses(late)
        refuses(emptied)
    leader.start(wait=False)
    wait_voter(cluster, emptied.id)
    check_data(cluster, acked="yes")


@pytest.mark.slow
def test_each_member_is_emptied_in_turn(cluster):
    """While a leader runs, each member rejoins by itself. In the end, none of the original disks is left."""
    assert cluster.leader().ask("SET", "first", "1") == "OK"
    for node in cluster.servers:
        empty(node)
        node.start(wait=False)
        wait_voter(cluster, node.id)
        assert node.ask("SET", f"by-{node.id}", "x") == "OK"
    check_data(cluster, first="1", **{f"by-{i}": "x" for i in cluster.nodes})


@pytest.mark.slow
def test_two_of_five_members_are_emptied_at_once(start_cluster):
    cluster = start_cluster(FAULTS | STEADY, size=5)
    assert cluster.leader().ask("SET", "first", "1") == "OK"
    emptied = [n for n in cluster.servers if not n.leads()][:2]
    for node in emptied:
        empty(node)
    for node in emptied:
        node.start(wait=False)
    for node in emptied:
        wait_voter(cluster, node.id)
    check_data(cluster, first="1")


@pytest.mark.slow
def test_a_returning_member_follows_an_unknown_leader(start_cluster):
    """While a member is down, another one comes back with a new log, a third one joins, and each leads."""
    cluster = start_cluster(FAULTS | STEADY, size=5)
    asleep, emptied, *_ = (n for n in cluster.servers if not n.leads())
    asleep.stop()
    awake = {i: n for i, n in cluster.nodes.items() if n is not asleep}
    cluster.nodes, everybody = awake, cluster.nodes
    empty(emptied)
    emptied.start(wait=False)
    leader = wait_voter(cluster, emptied.id)
    joined = cluster.nodes[6] = join(cluster.new_node(6), leader)
    wait_voter(cluster, 6)
    cluster.nodes = {**everybody, 6: joined}
    for unknown in (emptied, joined):
        asleep.stop()
        lead(cluster, unknown)
        assert unknown.ask("SET", "led-by", unknown.id) == "OK"
        asleep.start(wait=False)
        wait_until(f"the sleeper has what node {unknown.id} wrote",
                   lambda: asleep.ask("GET", "led-by") == str(unknown.id).encode(), 60, 0.1)


def test_a_cluster_begins_with_all_its_members():
    cluster = Cluster(FAULTS | STEADY)
    *present, third = cluster.servers
    for node in present:
        node.start(wait=False)
    for node in present:
        wait_state(node, "uninitialized", f"127.0.0.1:{third.raft_port} does not answer")
        refuses(node)
    assert "name all nodes" in present[0].command("RAFT.CLUSTER", "INIT", *(
        f"127.0.0.1:{node.raft_port}" for node in present[:1]))
    third.start(wait=False)
    cluster.wait_serving()


@pytest.mark.parametrize("others_run", [True, False])
def test_the_emptied_first_node_of_a_grown_cluster_bootstraps_no_other(others_run):
    """The first node has no list of peers."""
    cluster = Cluster(STEADY, size=0)
    first = cluster.nodes[1] = cluster.new_node(1)
    ok(cluster.start().leader().command("SET", "acked", "yes"))
    for node_id in (2, 3):
        cluster.nodes[node_id] = join(cluster.new_node(node_id), first)
        wait_voter(cluster, node_id)
    others = [] if others_run else cluster.servers[1:]
    for node in others:
        wait_until("it knows that all vote", lambda: "learner" not in node.members().values())
    for node in others:
        node.stop()
    empty(first)
    first.start(wait=False)
    if not others_run:
        wait_state(first, "uninitialized", "kiwi-ctl recover")
        refuses(first)
    for node in others:
        node.start(wait=False)
    wait_voter(cluster, 1)
    check_data(cluster, acked="yes")


@pytest.mark.slow
def test_a_node_that_is_called_while_it_joins_asks_only_once(start_cluster):
    """The members call the admitted node, which invites it to ask by itself. A slow key command delays its restart."""
    cluster = start_cluster(STEADY | {"storage.encryption-key-command": f"sleep 0.5; echo {new_key()}"})
    cluster.nodes[4] = join(cluster.new_node(4), cluster.leader())
    wait_voter(cluster, 4)
    assert sum(server.log.read_text().count("admitted a node") for server in cluster.servers) == 1


def test_a_joined_member_is_emptied(cluster):
    """The node asks to join again. The leader recognizes its address, so it keeps its id."""
    assert cluster.leader().ask("SET", "first", "1") == "OK"
    joined = cluster.new_node(4)
    joined.args["raft.join"] = f"127.0.0.1:{cluster.nodes[1].raft_port}"
    cluster.nodes[4] = joined
    joined.start(wait=False)
    wait_voter(cluster, 4)
    empty(joined)
    joined.start(wait=False)
    wait_voter(cluster, 4)
    assert set(cluster.leader().members()) == {1, 2, 3, 4}, cluster.leader().members()
    check_data(cluster, first="1")


@pytest.mark.slow
def test_a_duplicate_node_id_does_no_harm(cluster):
    """The duplicate disturbs no member, and takes the original's place once that is gone."""
    first = cluster.followers()[0]
    second = Server({**first.args, "raft.port": free_port()}).start(wait=False)
    wait_state(second, "uninitialized", f"node {first.id} is running")
    cluster.wait_serving(60)
    first.stop()
    cluster.nodes[first.id] = second
    wait_voter(cluster, first.id)
    wait_state(first.start(wait=False), "fenced")
    cluster.wait_serving(60)


@pytest.mark.slow
def test_a_disk_of_an_earlier_cluster_is_refused(cluster):
    """The earlier cluster had the same configuration, but its entries must not mix with the new ones."""
    assert cluster.leader().ask("SET", "old", "1") == "OK"
    for node in cluster.servers:
        node.stop()
    kept = cluster.nodes[3].folder.with_name("kept")
    shutil.copytree(cluster.nodes[3].folder, kept)
    for node in cluster.servers:
        empty(node)
    cluster.start()
    assert cluster.leader().ask("SET", "new", "1") == "OK"
    third = cluster.nodes.pop(3)
    empty(third)
    kept.rename(third.folder)
    third.start(wait=False)
    wait_until("nobody knows its log", lambda: says(third, "another cluster"), 60, 0.1)
    refuses(third)
    cluster.wait_serving(60)
    check_data(cluster, new="1")
    assert cluster.leader().ask("GET", "old") is None
    third.kill()
