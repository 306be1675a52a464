"""Clients in Sentinel mode find the leader of three nodes, and the next one after a failover."""
import time

import pytest

from testing.cluster import ELECTION, STEADY, Cluster
from testing.ports import free_port
from testing.resp import Client, as_dict
from testing.wait import wait_until

NAME = "shop"


@pytest.fixture
def cluster(start_cluster):
    return start_cluster({"network.sentinel-master-name": NAME, **STEADY})


def address(server):
    return [b"127.0.0.1", str(server.port).encode()]


@pytest.mark.smoke
def test_every_node_names_the_leader(cluster):
    leader = cluster.leader()
    for server in cluster.servers:
        with server.client() as client:
            wait_until("it is linked to both peers", lambda: [
                as_dict(peer)["flags"] for peer in client.command("SENTINEL", "SENTINELS", NAME)] == ["sentinel"] * 2)
            assert client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME) == address(leader), "the leader"
            assert client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other") is None, "another name"
            assert client.command("SENTINEL", "MASTER", "other") == "ERR No such master with that name", "another name"
            master = as_dict(client.command("SENTINEL", "MASTER", NAME))
            assert (master["name"], master["ip"], master["port"], master["flags"]) == \
                (NAME, "127.0.0.1", str(leader.port), "master")
            assert (master["num-slaves"], master["num-other-sentinels"], master["quorum"]) == ("2", "2", "2")
            masters = client.command("SENTINEL", "MASTERS")
            assert [as_dict(m)["name"] for m in masters] == [NAME]
            replicas = [as_dict(r) for r in client.command("SENTINEL", "REPLICAS", NAME)]
            assert {int(r["port"]) for r in replicas} == {s.port for s in cluster.servers} - {leader.port}
            assert {r["flags"] for r in replicas} == {"slave"}
            sentinels = [as_dict(s) for s in client.command("SENTINEL", "SENTINELS", NAME)]
            assert {int(s["port"]) for s in sentinels} == {s.port for s in cluster.servers} - {server.port}
            assert client.command("SENTINEL", "CKQUORUM", NAME) == \
                "OK 3 usable Sentinels. Quorum and failover authorization can be reached"


def test_the_sentinel_port_follows_the_leader():
    cluster = Cluster({"network.sentinel-master-name": NAME, **STEADY})
    ports = {node: node.args.setdefault("network.sentinel-port", free_port()) for node in cluster.servers}
    old, (node, other) = cluster.start().leader(), cluster.followers()
    with Client(ports[node]) as client:
        assert client.command("HELLO", 3)[b"mode"] == b"sentinel"
        assert client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME) == address(old)
        assert f"master0:name={NAME},status=ok,address=127.0.0.1:{old.port},slaves=2,sentinels=3\r\n".encode() in \
            client.command("INFO", "sentinel")
        assert {int(sentinel[b"port"]) for sentinel in client.command("SENTINEL", "SENTINELS", NAME)} == \
            {peer.port + ports[node] - node.port for peer in (old, other)}
        client.pipeline([("SUBSCRIBE", "+switch-master"), ("PSUBSCRIBE", "+*")])
        assert old.command("RAFT.TRANSFER_LEADER", other.id) == "OK"
        message = f"{NAME} 127.0.0.1 {old.port} 127.0.0.1 {other.port}".encode()
        assert client.read() == [b"message", b"+switch-master", message]
        assert client.read() == [b"pmessage", b"+*", b"+switch-master", message]


@pytest.mark.slow
def test_living_replicas_are_never_down(cluster):
    """The test lasts longer than the interval between the quorum checks of the leader."""
    deadline = time.monotonic() + 2 * STEADY[ELECTION] / 1000
    with cluster.leader().client() as client:
        while time.monotonic() < deadline:
            replicas = client.command("SENTINEL", "REPLICAS", NAME)
            assert [as_dict(r)["flags"] for r in replicas] == ["slave", "slave"]


def test_failover_is_followed(cluster):
    old = cluster.leader()
    listeners = [server.client() for server in cluster.followers()]
    for listener in listeners:
        assert listener.command("SUBSCRIBE", "+switch-master") == [b"subscribe", b"+switch-master", 1]
    old.kill()
    new = cluster.leader(other_than=old)
    for listener in listeners:
        assert listener.read() == \
            [b"message", b"+switch-master", f"{NAME} 127.0.0.1 {old.port} 127.0.0.1 {new.port}".encode()], "the message"
        listener.close()
    for server in cluster.alive():
        with server.client() as client:
            assert client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME) == address(new), "the new leader"
            wait_until("the dead node is marked", lambda c=client: any(
                "s_down" in as_dict(r)["flags"] for r in c.command("SENTINEL", "REPLICAS", NAME)), 30)
    last = cluster.followers()[0]
    new.kill()
    with last.client() as client:  # clients must ask somebody else
        wait_until("no leader is named", lambda: client.command(
            "SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME) is None, 30)
        assert client.command("SENTINEL", "CKQUORUM", NAME).startswith("NOQUORUM"), "CKQUORUM"
