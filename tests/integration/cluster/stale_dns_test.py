"""Nodes that move to other IP addresses find each other while DNS still gives the old ones.

Each node has a hosts file of its own. A node moves to 127.0.0.1, because that is the source address of all connections
on the loopback interface.
"""
import contextlib
import socket

import pytest

from testing import certificates
from testing.cluster import STEADY, Cluster, wait_state
from testing.resp import error_of, ok
from testing.server import Server
from testing.shards import Shards
from testing.wait import wait_until

OLD, NEW, ASIDE = "127.0.0.2", "127.0.0.1", "127.0.0.3"
SECRET = {"raft.secret": "s3" * 20}

pytestmark = pytest.mark.needs("namespaces")


def name(node):
    return f"node{node.raft_port}.test"


def place(node, address, others, folder, others_at=OLD):
    """Makes the next start listen at `address`. Its DNS has `others_at` for all the other nodes, for good."""
    hosts = folder / name(node)
    hosts.write_text("".join(f"{address if each is node else others_at} {name(each)}\n" for each in others))
    node.args |= {"raft.bind": address, "raft.announce-host": name(node)}
    if node.tls:
        certificate = certificates.shared_ca().issue(name(node), (name(node), NEW))
        node.args |= certificate.server_args() | {"tls.node-names": ".test"}
    node.launcher = ["unshare", "-rm", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', str(hosts)]


@contextlib.contextmanager
def silence(node):
    """A listener with a full backlog drops packets, as the address of a deleted pod does."""
    with socket.create_server((OLD, node.raft_port), backlog=0), socket.socket() as filler:
        filler.setblocking(False)
        filler.connect_ex((OLD, node.raft_port))
        yield


@contextlib.contextmanager
def stranger(node):
    """A node of another cluster with the same secret has got the old address."""
    other = Server(SECRET | {"raft.port": node.raft_port, "raft.node-id": 9, "raft.bootstrap": "yes"}, tls=node.tls)
    if node.tls:
        other.args |= certificates.shared_ca().issue("stranger", (OLD, NEW, ASIDE)).server_args()
    with contextlib.closing(other):
        # An empty node would rightly replace the member, so this one gets data where nobody calls it.
        other.args["raft.bind"] = ASIDE
        other.start(wait=False)
        wait_until("the other node has data", lambda: other.ask("SET", "own", 1) == "OK")
        other.stop()
        other.args["raft.bind"] = OLD
        other.start(wait=False)
        wait_until("the other node listens", other.status)
        yield


@pytest.mark.parametrize("backend, at_old_address, tls", [
    ("segments", stranger, False), ("memory", silence, False),
    pytest.param("segments", stranger, True, marks=pytest.mark.slow)])
def test_two_moved_members_form_a_quorum(tmp_path, backend, at_old_address, tls):
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(SECRET | {"storage.backend": backend}, tls=tls)))
        for node in cluster.servers:
            place(node, OLD, cluster.servers, tmp_path)
            node.args["raft.initial-members"] = ",".join(f"{n.id}@{name(n)}:{n.raft_port}" for n in cluster.servers)
        ok(cluster.start().wait_serving().command("SET", "kept", 1))
        *moved, third = cluster.servers
        for node in moved:
            node.stop()
            stack.enter_context(at_old_address(node))
            place(node, NEW, cluster.servers, tmp_path)
            node.start()
            wait_until("the node votes again", lambda: node.status().get("ready") == "yes")
        assert set(third.members("address").values()) == {f"{name(n)}:{n.raft_port}" for n in cluster.servers}
        third.stop()
        wait_until("the moved nodes serve", lambda: all(node.ask("GETSET", "kept", 1) == b"1" for node in moved))


@pytest.mark.slow
def test_an_empty_node_at_the_old_address_does_not_replace_a_member_that_the_leader_hears(tmp_path):
    with contextlib.closing(Cluster(SECRET | STEADY, tls=False)) as cluster:
        for node in cluster.servers:
            place(node, OLD, cluster.servers, tmp_path)
            node.args["raft.initial-members"] = ",".join(f"{n.id}@{name(n)}:{n.raft_port}" for n in cluster.servers)
        leader, moved = cluster.start().wait_serving(), cluster.followers()[0]
        moved.stop()
        empty = cluster.new_node()
        empty.args |= {"raft.bind": OLD, "raft.port": moved.raft_port}
        place(moved, ASIDE, cluster.servers, tmp_path)  # It reaches the leader, but cannot be reached.
        moved.start(wait=False)
        wait_until("the member has connected", lambda: "connected to another node" in moved.log_tail())
        wait_state(empty.start(wait=False), "uninitialized")
        assert leader.members("connected")[moved.id] == "no"
        assert "is running" in error_of(empty.command("RAFT.CLUSTER", "JOIN", f"{OLD}:{leader.raft_port}"))


def test_a_shard_reaches_a_moved_node_of_another_shard(tmp_path):
    class NamedShards(Shards):
        def new_cluster(self, nodes=None, args=None):
            cluster = super().new_cluster(nodes, args)
            members.extend(cluster.servers)
            for node in members:
                place(node, NEW, members, tmp_path, others_at=NEW)
            return cluster

    members = []
    with NamedShards(args=SECRET, tls=False):
        first, second = members
        first.stop()
        place(first, NEW, members, tmp_path)
        first.start()
        wait_until("a change reaches both shards", lambda: first.ask("ACL", "SETUSER", "anna") == "OK")
        assert b"anna" in second.command("ACL", "USERS")
