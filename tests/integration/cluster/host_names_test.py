"""Members that are known by name, and the addresses that nodes announce."""
import shutil

import pytest

from testing.cluster import Cluster
from testing.ports import free_port
from testing.resp import as_dict
from testing.server import Server
from testing.wait import wait_until


def test_members_keep_their_names():
    """The names outlast raft.initial-members, and the loss of a member's data."""
    cluster = Cluster()
    names = {node.id: f"localhost:{node.raft_port}" for node in cluster.servers}
    for node in cluster.servers:
        node.args["raft.initial-members"] = ",".join(f"{i}@{name}" for i, name in names.items())

    def assert_names_after_records_are_updated():
        clients = {node.id: f"127.0.0.1:{node.port}" for node in cluster.servers}
        wait_until("the records are current", lambda: cluster.leader().members("client_address") == clients)
        assert cluster.leader().members("address") == names

    with cluster:
        assert_names_after_records_are_updated()

        for node in cluster.servers:
            node.stop()
            del node.args["raft.initial-members"]
            node.args["raft.join"] = ",".join(names.values())
            node.port = free_port()  # The new port shows when the leader has stored the new record.
        cluster.start()
        assert_names_after_records_are_updated()

        wiped = cluster.followers()[0]
        wiped.stop()
        shutil.rmtree(wiped.folder)
        wiped.port = free_port()
        wiped.start()
        cluster.wait_serving()
        assert_names_after_records_are_updated()


@pytest.mark.parametrize("args, audiences", [
    ({}, []),
    ({"raft.bind": "127.0.0.2"}, ["clients"]),
    ({"raft.bind": "127.0.0.2", "raft.announce-host": "localhost"}, ["other nodes"]),
    ({"raft.announce-host": "192.0.2.1"}, ["other nodes", "clients"]),
])
def test_a_node_warns_about_announced_addresses_without_a_listener(args, audiences):
    with Server({"raft.port": free_port(), "raft.bootstrap": "yes", **args}) as node:
        def warned():
            log = node.log.read_text()
            return [to for to in ("other nodes", "clients") if f"address to {to} on which it does not listen" in log]
        wait_until("the warnings are logged", lambda: warned() == audiences)
        node.stop()
        assert warned() == audiences


@pytest.mark.parametrize("options, host, port", [
    ({"announce-ip": "192.0.2.7", "announce-port": 7001, "announce-hostname": "a.test"}, "192.0.2.7", 7001),
    ({"announce-ip": "192.0.2.7", "announce-hostname": "a.test", "preferred-endpoint-type": "hostname"}, "a.test", 0),
    ({"announce-hostname": "a.test"}, "a.test", 0),
    ({"announce-ip": "192.0.2.7", "announce-client-ipv4": "192.0.2.8", "announce-port": 1, "announce-client-port": 2},
     "192.0.2.8", 2),
])
def test_clients_get_the_announced_address(start_node, options, host, port):
    node = start_node({"cluster-enabled": "yes"} | {f"cluster-{name}": value for name, value in options.items()})
    assert node.command("CLUSTER", "SLOTS")[0][2][:2] == [host.encode(), port or node.port]


def test_other_shards_send_clients_to_an_address_that_nodes_do_not_use(start_shards):
    shards = start_shards(2, args={"cluster-announce-tls-port": 7002})
    key = shards.key_on(1)
    moved = shards.leader(1)
    moved.stop()
    moved.args |= {"cluster-announce-ip": "192.0.2.7", "cluster-announce-port": 7001}
    moved.start()
    wait_until("the other shard knows the address",
               lambda: shards.leader(0).command("GET", key).endswith(" 192.0.2.7:7001"))
    [node] = as_dict(shards.leader(0).command("CLUSTER", "SHARDS")[1])["nodes"]
    assert as_dict(node)["tls-port"] == 7002
