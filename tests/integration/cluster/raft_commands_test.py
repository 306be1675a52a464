"""The replies and arguments of RAFT.STATUS, RAFT.NODE, RAFT.CLUSTER and WAIT."""
import os

from testing.cluster import STEADY, create, wait_state
from testing.ports import free_port
from testing.resp import as_dict, error_of, ok
from testing.server import Server
from testing.wait import wait_until


def text_status(node):
    return dict(line.split(":", 1) for line in node.command("RAFT.STATUS", "TEXT").decode().splitlines())


def change(node, *words):
    """Runs RAFT.NODE, and repeats it while the previous change is under way."""
    wait_until(f"RAFT.NODE {words}", lambda: node.command("RAFT.NODE", *words) == "OK", pause=0.1)


def test_status_shows_the_members_as_they_were_added(cluster):
    leader, port = cluster.leader(), free_port()
    change(leader, "ADD", 4, f"127.0.0.1:{port}")
    status, text = leader.status(), text_status(leader)
    assert (status["role"], status["part"]) == ("leader", "voter") and int(status["cluster_id"]) > 0
    for name in "role", "term", "cluster_id", "part":
        assert text[name] == str(status[name])
    learner = as_dict(status["members"][-1])
    assert learner.pop("id") == 4
    assert learner | {"address": f"127.0.0.1:{port}", "client_address": "", "role": "learner", "match": 0,
                      "last_contact_ms": -1, "connected": "no", "applied": -1, "ready": ""} == learner
    fields = dict(field.split("=") for field in text["member4"].split(","))
    assert list(fields) == list(learner) == ["address", "client_address", "role", "state", "match", "lag_entries",
                                             "lag_ms", "last_contact_ms", "connected", "applied", "ready",
                                             "conditions", "standby"]
    assert all(fields[name] == str(learner[name]) for name in ("address", "role", "match", "connected"))

    change(leader, "REMOVE", 4)
    change(leader, "ADD", 5, f"[::1]:{port}", "localhost:6379")
    assert (leader.members("address")[5], leader.members("client_address")[5]) == (f"::1:{port}", "localhost:6379")
    assert 4 not in leader.members()
    assert error_of(leader.command("RAFT.NODE", "REMOVE", 9)).startswith("ERR ")


def test_status_shows_a_snapshot_that_is_being_sent(start_cluster):
    cluster = start_cluster(STEADY | {"raft.snapshot-bytes-per-second": "1mb"})
    leader, (receiver, _) = cluster.leader(), cluster.followers()
    receiver.kill()
    for i in range(16):
        ok(leader.command("SET", i, os.urandom(1 << 20)))
    cluster.compact_logs()
    receiver.start(wait=False)
    line = wait_until("the transfer begins", lambda: text_status(leader).get(f"snapshot{receiver.id}"))
    fields = dict(field.split("=") for field in line.split(","))
    assert list(fields) == ["direction", "bytes_done", "bytes_estimated", "started_unix_ms", "progressed_unix_ms"]
    assert fields["direction"] == "sending" and int(fields["bytes_estimated"]) > 0
    snapshot = as_dict(wait_until("the map shows it", lambda: leader.status()["snapshots"])[0])
    assert list(snapshot) == ["peer", *fields] and (snapshot["peer"], snapshot["direction"]) == (receiver.id, "sending")


def test_transfer_leader_without_an_id_chooses_a_voter(cluster):
    leader = cluster.leader()
    assert leader.command("RAFT.TRANSFER_LEADER") == "OK"
    cluster.leader(other_than=leader)


def test_init_on_a_member_only_describes_its_cluster(cluster):
    node = cluster.servers[1]
    assert as_dict(node.command("RAFT.CLUSTER", "INIT")) == \
        {"cluster_id": node.status()["cluster_id"], "node_id": 2, "members": [1, 2, 3]}


def test_join_tries_each_contact():
    first, second = (Server({"raft.node-id": i, "raft.port": free_port()}).start(wait=False) for i in (1, 2))
    create([first])
    wait_state(second, "uninitialized")
    assert second.command("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{free_port()}", f"127.0.0.1:{first.raft_port}") == "OK"
    wait_until("the node is a member", lambda: 2 in first.members())


def test_wait_counts_the_nodes_that_have_the_last_write_of_its_connection(cluster):
    leader, (gone, _) = cluster.leader(), cluster.followers()
    with leader.client() as early, leader.client() as late:
        assert early.pipeline([("SET", "a", 1), ("WAIT", 2, 0)]) == ["OK", 2]
        gone.kill()
        assert late.pipeline([("SET", "a", 2), ("WAIT", 2, 50)]) == ["OK", 1]
        assert early.command("WAIT", 2, 50) == 2


def test_wait_counts_no_replica_on_a_single_node(client):
    assert client.pipeline([("SET", "a", 1), ("WAIT", 0, 0)]) == ["OK", 0]
