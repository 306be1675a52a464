"""Operators change a cluster with kiwi-ctl and with commands, and get clear answers."""
import contextlib
import os
import random
import socket
import time

import pytest

from testing.cluster import ELECTION, STEADY, Cluster, create
from testing.ctl import ctl, ctl_command, succeeded
from testing.ports import free_port
from testing.relay import Relay
from testing.resp import RespError, as_dict
from testing.server import FAULTS, Server, refused_start
from testing.shards import await_state
from testing.wait import wait_until


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(FAULTS | STEADY)


def start_uninitialized(server):
    await_state(server.start(wait=False), "uninitialized")
    return server


def test_kiwi_ctl_backs_up_and_restores(cluster, tmp_path):
    """A backup that kiwi-ctl takes of a cluster restores as a separate server with the same keys."""
    for i in range(100):
        assert cluster.leader().ask("SET", f"key{i}", i) == "OK"
    follower = cluster.followers()[0]
    wait_until("the follower has all", lambda: follower.ask("DBSIZE") == 100)
    shown = succeeded(ctl("backup", tmp_path / "copy", node=follower))
    assert "path" in shown and "copy" in shown, shown
    again = ctl("backup", tmp_path / "copy", node=follower)
    assert again.returncode == 1 and "exists" in again.stderr, again
    assert succeeded(ctl("checkpoint", node=follower)).strip() == "OK"
    restored = Server()
    restored.start(command=ctl_command("restore", tmp_path / "copy", tmp_path / "data", "--port", restored.port,
                                       "--bind", "127.0.0.1"))
    with restored.client() as client:
        assert client.command("DBSIZE") == 100
        assert client.command("GET", "key99") == b"99"
        assert client.command("SET", "more", "x") == "OK"
    restored.stop()


def test_kiwi_ctl_changes_the_membership(cluster):
    """join, add, promote and remove work through any node."""
    follower = cluster.followers()[0]
    assert follower.ask("SET", "a", "b") == "OK"
    new = start_uninitialized(cluster.new_node(4))
    succeeded(ctl("join", f"127.0.0.1:{follower.raft_port}", node=new))
    wait_until("node 4 votes", lambda: follower.members().get(4) == "voter")
    wait_until("node 4 serves", lambda: new.ask("GET", "a") == b"b")
    assert succeeded(ctl("promote", 4, node=new)).strip() == "OK"  # it does already

    succeeded(ctl("add", 9, f"127.0.0.1:{free_port()}", node=follower))
    refused = ctl("promote", 9, node=follower)
    assert refused.returncode == 1 and "caught up" in refused.stderr, refused
    assert "learner" in ctl("status", node=follower).stdout
    succeeded(ctl("remove", "--yes", 9, node=follower))
    refused = ctl("add", 9, f"127.0.0.1:{free_port()}", node=follower)
    assert refused.returncode == 1 and "used before" in refused.stderr, refused
    succeeded(ctl("remove", "--yes", 4, node=follower))
    wait_until("node 4 knows", lambda: new.status().get("part") == "removed")
    cluster.wait_serving()


@pytest.mark.slow
def test_a_join_survives_a_change_of_leader(cluster):
    """The next leader's log is complete, but a joining node accepts only a snapshot, so the leader makes one."""
    leader, value = cluster.leader(), random.Random(1).randbytes(100_000)  # Incompressible.
    for i in range(20):
        assert leader.ask("SET", f"key{i}", value) == "OK"
    assert leader.ask("CONFIG", "SET", "raft.snapshot-bytes-per-second", "64kb") == "OK"  # half a minute
    new = start_uninitialized(cluster.new_node(4))
    succeeded(ctl("join", f"127.0.0.1:{leader.raft_port}", node=new))
    wait_until("a snapshot comes", lambda: "receiving a snapshot" in new.log_tail(100))
    assert leader.status()["first_index"] > 1
    follower = cluster.followers()[0]
    assert follower.status()["first_index"] == 1
    assert leader.ask("RAFT.TRANSFER_LEADER", follower.id) == "OK"
    wait_until("node 4 votes", lambda: follower.members().get(4) == "voter")
    assert follower.status()["first_index"] > 1
    wait_until("node 4 serves", lambda: new.ask("GET", "key19") == value)


@pytest.mark.slow
def test_leader_removes_itself(cluster):
    """A leader that is being removed hands over first. Its successor removes it, and service continues at once."""
    leader = cluster.leader()
    term = leader.status()["term"]
    reply = leader.ask("RAFT.NODE", "REMOVE", leader.id)
    assert isinstance(reply, RespError) and reply.startswith("NOTLEADER the leader is node"), reply
    assert not leader.leads()
    assert leader.members().get(leader.id) == "voter", "nothing was removed yet"
    # kiwi-ctl finds the leader by itself.
    target = cluster.wait_serving()
    succeeded(ctl("remove", "--yes", target.id, node=target))
    wait_until("it knows", lambda: target.status().get("part") == "removed")
    del cluster.nodes[target.id]
    left = cluster.wait_serving()
    assert left.status()["term"] == term + 2, "two orderly elections, no more"
    assert target.id not in left.members()


@pytest.mark.slow
def test_a_node_learns_that_it_was_removed_while_down(cluster):
    """The node restarts, is refused by all peers, and reports its removal instead of campaigning."""
    leader = cluster.leader()
    gone = cluster.followers()[0]
    gone.kill()
    succeeded(ctl("remove", "--yes", gone.id, node=leader))
    del cluster.nodes[gone.id]
    term = cluster.wait_serving().status()["term"]
    del gone.args[ELECTION]  # it would campaign soon
    gone.start(wait=False)
    wait_until("it knows", lambda: gone.status().get("part") == "removed")
    assert "the cluster has removed this node" in await_state(gone, "fenced")
    status = gone.status()
    time.sleep(2)  # Nothing changes during several election timeouts.
    assert gone.status()["term"] == status["term"] and gone.status()["role"] == "follower"
    assert cluster.wait_serving().status()["term"] == term


@pytest.mark.slow
def test_a_follower_counts_slot_keys_linearizably(start_cluster):
    """Keys of a slot are counted at a linearizable point, however far behind the follower is."""
    cluster = start_cluster({"cluster-enabled": "yes", **FAULTS, **STEADY})
    leader = cluster.leader()
    follower = cluster.followers()[0]
    ends = [server.args["raft.node-id"] for server in (leader, follower)]
    with leader.client() as writer, follower.client() as reader:
        slot = writer.command("CLUSTER", "KEYSLOT", "{t}")
        for client in (writer, reader):
            reply = client.command("FAULT.INJECT", "delay", 80, "from", ends[0], "to", ends[1])
            assert not isinstance(reply, RespError), reply
        for i in range(1, 8):
            assert writer.command("SET", "{t}%d" % i, "x") == "OK"
            assert reader.command("CLUSTER", "COUNTKEYSINSLOT", slot) == i
            keys = reader.command("CLUSTER", "GETKEYSINSLOT", slot, 100)
            assert sorted(keys) == [b"{t}%d" % k for k in range(1, i + 1)], keys


@pytest.mark.slow
def test_raft_status_works_in_resp2_and_resp3(cluster):
    with cluster.leader().client() as client:
        flat = client.command("RAFT.STATUS")
        assert isinstance(flat, list) and len(flat) % 2 == 0
        client.command("HELLO", 3)
        told = client.command("RAFT.STATUS")
        assert isinstance(told, dict), type(told)
        assert set(flat[::2]) == set(told), set(flat[::2]) ^ set(told)
        assert len(told[b"members"]) == 3 and all(isinstance(m, dict) for m in told[b"members"])


@pytest.mark.slow
def test_a_node_that_cannot_write_answers_reads(cluster):
    """A node whose disk fails cannot apply new writes, and says so instead of letting clients wait."""
    leader = cluster.wait_serving()
    follower = cluster.followers()[0]
    assert not isinstance(follower.ask("FAULT.INJECT", "fsync-error"), RespError)
    assert leader.ask("SET", "a", "1") == "OK"
    reply = follower.ask("GET", "a")
    assert isinstance(reply, RespError) and "lags too far behind" in reply, reply
    assert follower.ask("SET", "a", "2").startswith("MISCONF")
    # EXEC ends its transaction, whatever its reply. The connection must be newer than the fault, or it would close.
    wait_until("PING fails", lambda: not follower.answers())
    with follower.client(timeout=15) as client:
        assert client.command("MULTI") == "OK"
        assert client.command("SET", "a", "2").startswith("MISCONF")
        reply = client.command("EXEC")
        assert isinstance(reply, RespError) and reply.startswith("EXECABORT"), reply
        assert client.command("MULTI") == "OK"
        assert client.command("GET", "a") == "QUEUED"
        reply = client.command("EXEC")
        assert isinstance(reply, RespError) and "lags too far behind" in reply, reply
        assert client.command("MULTI") == "OK"
    follower.ask("FAULT.CLEAR")
    cluster.wait_serving()
    assert follower.ask("GET", "a") == b"1"


@pytest.mark.slow
def test_unauthenticated_connections_to_the_raft_port_do_no_harm(cluster):
    """A thousand connections that are silent or send garbage keep out neither clients nor members."""
    leader = cluster.leader()
    before = {n.id: n.rss_bytes() for n in cluster.servers}
    crowd = []
    try:
        for i in range(500):
            for node in cluster.servers:
                unauthenticated = socket.create_connection(("127.0.0.1", node.raft_port), timeout=5)
                crowd.append(unauthenticated)
                with contextlib.suppress(OSError):
                    unauthenticated.sendall((b"", os.urandom(600), b"\xff" * 20)[i % 3])
            if i % 50 == 0:
                assert leader.ask("SET", "x", i) == "OK"
        follower = cluster.followers()[0]
        follower.kill()
        follower.start(wait=False)
        assert cluster.wait_serving() is leader
    finally:
        for unauthenticated in crowd:
            unauthenticated.close()
    for node in cluster.servers:
        if node is not follower:
            grown = node.rss_bytes() - before[node.id]
            assert grown < 16 << 20, f"node {node.id} grew by {grown} bytes"
    assert len(leader.log_tail(1000).splitlines()) < 200, "a line for each is too many"


def test_a_node_refuses_faults_on_the_links_of_others(start_cluster):
    node = start_cluster(FAULTS).nodes[3]
    for ends in ("from 1 to 2", "from 1 to *", "from *", "from * to *"):
        assert "only its own links" in node.command("FAULT.INJECT", "partition", *ends.split())
    assert "the same node" in node.command("FAULT.INJECT", "delay", "from", 3, "to", 3)
    for ends in ("from 1", "to 2", "from * to 3"):
        node.command("FAULT.INJECT", "drop", *ends.split())
    listed = [(fault["from"], fault["to"]) for fault in map(as_dict, node.command("FAULT.LIST"))]
    assert listed == [("1", "3"), ("3", "2"), ("*", "3")]


def test_faults_use_configured_defaults_and_are_logged(start_node):
    """fault.enabled enables every fault, omitted arguments come from the options, and FAULT.LOG lists all events."""
    defaults = {"fault.delay-ms": "3", "fault.probability-percent": "50", "fault.clock-skew-ms": "-250"}
    node = start_node({**FAULTS, "raft.port": free_port(), "raft.node-id": "7", "raft.bootstrap": "yes",
                       **defaults})
    with node.client() as client:
        before = time.time() * 1000
        ids = [client.command("FAULT.INJECT", *words) for words in
               (["delay"], ["fsync-error"], ["disk-full"], ["slow-disk", "1"], ["clock-skew"], ["drop", "from", "7"])]
        assert ids == sorted(set(ids)), ids
        listed = {f["id"]: f for f in map(as_dict, client.command("FAULT.LIST"))}
        assert list(listed) == ids, listed
        assert (listed[ids[0]]["amount"], float(listed[ids[0]]["probability"])) == (3, 0.5), listed
        assert listed[ids[4]]["amount"] == -250
        assert listed[ids[1]]["from"] == listed[ids[1]]["to"] == "7", "a fault of this node"
        assert listed[ids[5]]["from"] == "7" and listed[ids[5]]["to"] == "*"
        assert client.command("FAULT.CLEAR", ids[1]) == 1
        log = [as_dict(e) for e in client.command("FAULT.LOG")]
        told = [(e["event"].split(" amount")[0], e["from"], e["to"]) for e in log]
        assert told[0] == (f"inject delay id={ids[0]}", "*", "*"), told
        assert told[1] == (f"inject fsync-error id={ids[1]}", "7", "7"), told
        assert told[-1] == (f"clear fsync-error id={ids[1]}", "7", "7"), told
        assert all(before - 1000 < e["time"] < before + 60_000 for e in log), log
        for fault in ("delay", "fsync-error", "clock-skew"):
            assert f"fault injected node=7 kind={fault} " in node.log_tail(50)
        client.command("FAULT.INJECT", "pause", 10)
        client.command("FAULT.INJECT", "slow-disk", 2)  # Replaces the previous fault.
        for ended in ("pause from=7 to=7 probability=1 amount=10", "slow-disk from=7 to=7 probability=1 amount=1"):
            assert f"fault cleared node=7 kind={ended} " in node.log_tail(50), node.log_tail(50)
        assert "kind=delay from=* to=* " in node.log_tail(50)
        assert client.command("FAULT.CLEAR") == 5


def test_a_cluster_works_behind_address_translation():
    """The nodes are behind relays, as behind NAT, so no file has the address on which a peer listens."""
    cluster = Cluster(FAULTS)
    relays = {}
    try:
        for node in cluster.servers:
            members = []
            for other in cluster.servers:
                if other is not node:
                    relays[node.id, other.id] = Relay(other.raft_port)
                port = node.raft_port if other is node else relays[node.id, other.id].port
                members.append(f"{other.id}@127.0.0.1:{port}")
            node.args["raft.initial-members"] = ",".join(members)
        cluster.start()
        leader = cluster.leader()
        succeeded(ctl("transfer", node=leader))
        leader = cluster.wait_serving()
        assert all(relay.bytes > 0 for relay in relays.values()), "all went through them"
        gone = cluster.followers()[0]
        gone.kill()
        assert leader.ask("SET", "meanwhile", "x") == "OK"
        gone.start(wait=False)
        cluster.wait_serving()
        assert gone.ask("GET", "meanwhile") == b"x"
    finally:
        for relay in relays.values():
            relay.close()


@pytest.mark.slow
def test_an_added_node_joins_only_if_it_is_uninitialized(cluster):
    """`add` is enough: the node learns of it at once, or when it starts."""
    leader = cluster.leader()
    assert leader.ask("SET", "a", "b") == "OK"
    busy = create([cluster.new_node(99).start(wait=False)])
    assert busy.ask("SET", "mine", "yes") == "OK"
    ctl("add", 5, f"127.0.0.1:{busy.raft_port}", node=leader)
    assert "only an uninitialized node" in ctl("join", f"127.0.0.1:{leader.raft_port}", node=busy).stderr

    late = Server({"raft.port": free_port()})
    succeeded(ctl("add", 8, f"127.0.0.1:{late.args['raft.port']}", node=leader))
    late.start()
    wait_until("it votes", lambda: leader.members().get(8) == "voter")
    assert late.ask("GET", "a") == b"b"
    assert busy.ask("MGET", "mine", "a") == [b"yes", None] and leader.members().get(5) != "voter"


def test_a_single_node_grows():
    """The node began without a raft port. After a restart with one, it admits other nodes and keeps its data."""
    ports = [free_port() for _ in range(3)]
    first = Server({"raft.checkpoint-entries": 10})
    later = [Server({"raft.port": port}) for port in ports[1:]]
    first.start()
    with first.client() as client:
        assert client.command("SET", "a", "b") == "OK"
        # Its checkpoint has an address without a port, and its log is compacted up to there.
        wait_until("the log is compacted", lambda: client.command("SET", "c", "d") == "OK" and
                   client.command("RAFT.CHECKPOINT") == "OK" and first.status()["first_index"] > 1)
    first.stop()
    first.args["raft.port"] = ports[0]
    first.start()
    for server in later:
        start_uninitialized(server)
        succeeded(ctl("join", f"127.0.0.1:{ports[0]}", node=server))
    wait_until("all vote",
               lambda: list(first.members().values()).count("learner") == 0 and len(first.members()) == 3, 60)
    for server in later:
        wait_until("it has the key", lambda: server.ask("GET", "a") == b"b")
    # The cluster has grown. Without the raft port, the node would reach no peer and its clients would wait forever.
    first.stop()
    del first.args["raft.port"]
    assert "set raft.port" in first.refused_start()


@pytest.mark.slow
def test_spares_wait_for_a_vote(start_cluster):
    """With a replication factor of three, a fourth node has all data, and votes once one of the three leaves."""
    cluster = start_cluster({**FAULTS, **STEADY, "raft.replication-factor": "3"})
    leader = cluster.leader()
    assert leader.ask("SET", "a", "b") == "OK"
    spare = start_uninitialized(cluster.new_node(4))
    succeeded(ctl("join", f"127.0.0.1:{leader.raft_port}", node=spare))
    wait_until("it has all", lambda: spare.status().get("applied_index") == leader.status()["last_index"])
    time.sleep(0.5)  # The leader checks its learners several times.
    assert leader.members()[4] == "learner"
    assert leader.status()["replication_factor"] == 3
    refused = ctl("promote", 4, node=leader)
    assert refused.returncode == 1 and "raft.replication-factor" in refused.stderr, refused
    gone = cluster.followers()[0]
    succeeded(ctl("remove", "--yes", gone.id, node=leader))
    del cluster.nodes[gone.id]
    wait_until("it votes", lambda: leader.members().get(4) == "voter")
    assert len(leader.members()) == 3


def test_unwritable_folders_stop_the_start(tmp_path):
    """The error names the option, where it was set, and the reason. Nothing else starts."""
    (tmp_path / "file").write_text("")
    for option, section in (("dir", "storage"), ("log-dir", "raft")):
        conf = tmp_path / "kiwi.conf"
        conf.write_text(f"[network]\nport = {free_port()}\n[{section}]\n{option} = {tmp_path}/file/data\n")
        said = refused_start(conf, *(["--dir", tmp_path / "data"] if option != "dir" else []))
        wanted = (f"{conf}:4: [{section}] {option} = {tmp_path}/file/data: "
                  f"cannot create the directory {tmp_path}/file: Not a directory; use ")
        assert wanted in said
