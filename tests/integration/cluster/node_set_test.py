"""Nodes that share one configuration (raft.host-pattern) and follow a size, as the pods of a StatefulSet do."""
import pytest

from testing.cluster import wait_state
from testing.node_set import NodeSet
from testing.resp import RespError
from testing.wait import wait_until


def test_a_set_grows_shrinks_and_reuses_old_disks(tmp_path):
    nodes = NodeSet(tmp_path, 3)
    nodes.create(0, 1, 2, 3)
    assert nodes.settle(3) == [1, 2, 3]
    nodes.write()
    nodes.wait_log(3, "allows only 3 nodes")
    nodes.resize(5)
    nodes.start(4)
    old_ids = nodes.settle(5)

    nodes.kill(3, 4)
    nodes.resize(3)
    nodes.settle(3)

    nodes.resize(5)
    nodes.start(3, 4)
    wait_until("both have new ids", lambda: all(n.status().get("node_id", 0) > max(old_ids) for n in nodes.nodes[3:]))
    nodes.settle(5)
    nodes.check(5)


def test_initial_members_without_disks_form_no_second_cluster(tmp_path):
    nodes = NodeSet(tmp_path, 4)
    nodes.create(0, 1, 2, 3)
    nodes.settle(4)
    nodes.write()
    nodes.kill(3)
    nodes.kill(0, 1, 2, lose_disk=True)
    nodes.start(0, 1, 2)
    for number in range(3):
        wait_state(nodes.nodes[number], "uninitialized", "127.0.0.13:")
    nodes.start(3)
    for number in range(3):
        wait_state(nodes.nodes[number], "uninitialized", "has no leader")
        assert isinstance(nodes.nodes[number].command("GET", "key"), RespError)


@pytest.mark.slow
def test_stopped_nodes_stay_members_and_lost_disks_are_replaced(tmp_path):
    nodes = NodeSet(tmp_path, 5)
    nodes.create(*range(5))
    ids = nodes.settle(5)
    nodes.write()
    nodes.kill(0, 4, lose_disk=True)
    nodes.resize("no number")
    nodes.wait_log(1, "keeping the size size=5")
    nodes.resize(5)
    nodes.start(0, 4)
    assert nodes.settle(5) == ids
    nodes.check(5)


@pytest.mark.slow
def test_a_disk_of_an_earlier_cluster_is_not_deleted(tmp_path):
    nodes = NodeSet(tmp_path, 4)
    nodes.create(0, 1, 2, 3)
    nodes.settle(4)
    nodes.write()
    nodes.check(4)
    cluster_id = nodes.nodes[3].status()["cluster_id"]
    nodes.kill(3)
    nodes.kill(0, 1, 2, lose_disk=True)
    nodes.resize(3)
    nodes.create(0, 1, 2)
    nodes.settle(3)
    nodes.resize(4)
    nodes.start(3)
    nodes.wait_log(3, "another cluster")
    assert nodes.nodes[3].status()["cluster_id"] == cluster_id


@pytest.mark.slow
def test_a_removed_node_keeps_its_data_from_a_later_cluster(tmp_path):
    nodes = NodeSet(tmp_path, 4)
    nodes.create(0, 1, 2, 3)
    nodes.settle(4)
    nodes.kill(3)
    nodes.resize(3)
    nodes.settle(3)
    nodes.start(3)
    nodes.wait_log(3, "allows only 3 nodes")
    cluster_id = nodes.nodes[3].status()["cluster_id"]

    nodes.nodes[3].pause()
    nodes.kill(0, 1, 2, lose_disk=True)
    nodes.create(0, 1, 2)
    nodes.settle(3)
    nodes.resize(4)
    nodes.nodes[3].resume()
    wait_state(nodes.nodes[3], "fenced", "is already initialized")
    assert nodes.nodes[3].status()["cluster_id"] == cluster_id


@pytest.mark.parametrize("args, size, reason", [
    ({}, 1, "must hold a number of nodes from 3"),
    ({"raft.announce-host": "127.0.0.20"}, 3, "does not fit raft.host-pattern"),
    ({"raft.join": "127.0.0.1:1"}, 3, "replaces raft.node-id"),
    ({"raft.size-file": ""}, 3, "both options or neither")])
def test_a_wrong_configuration_is_refused(tmp_path, args, size, reason):
    node = NodeSet(tmp_path, size).nodes[0]
    node.args |= args
    assert reason in node.refused_start()
