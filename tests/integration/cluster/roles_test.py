"""The role that a node names to its clients, what happens to them when it changes, and WAIT on a follower."""
import re

import pytest

from testing.cluster import STEADY, Cluster
from testing.ports import free_port
from testing.resp import as_dict, encode, info, ok, unanswered
from testing.server import FAULTS, Server
from testing.wait import wait_until

PRIMARY = ("master", "master", "master")
REPLICA = ("slave", "slave", "replica")


def roles(client):
    """Returns what INFO, ROLE and HELLO say."""
    return info(client)["role"], client.command("ROLE")[0].decode(), as_dict(client.command("HELLO"))["role"]


def is_closed(client):
    try:
        client.command("ECHO", "open")
        return False
    except ConnectionError:
        return True


def test_every_node_acts_as_the_same_primary(cluster):
    leader, (follower, other) = cluster.leader(), cluster.followers()
    clients = {server: server.client() for server in cluster.servers}
    for server, client in clients.items():
        assert roles(client) == PRIMARY
        assert client.pipeline([("SET", "a", 1), ("WAIT", 2, 0), ("REPLICAOF", "NO", "ONE")]) == ["OK", 2, "OK"]
        wait_until("WAIT without a write counts the connected nodes", lambda: server.command("WAIT", 0, 0) == 2)
        fields = info(client)
        assert fields["raft_role"] == ("leader" if server is leader else "follower") and "master_host" not in fields
        others = {peer.port for peer in cluster.servers if peer is not server}
        assert {int(re.search(r"port=(\d+)", fields[f"slave{i}"])[1]) for i in range(2)} == others
        assert {int(port) for _, port, _ in client.command("ROLE")[2]} == others

    def offsets():
        return {int(offset) for _, _, offset in follower.command("ROLE")[2]} | {follower.command("ROLE")[1]}
    wait_until("a follower shows no lag for idle nodes", lambda: len(offsets()) == 1)

    ok(leader.command("RAFT.TRANSFER_LEADER", other.id))
    assert cluster.leader() is other
    leader.stop()
    with follower.client() as late:
        assert late.pipeline([("SET", "a", 2), ("WAIT", 2, 100)]) == ["OK", 1]
        late.send(encode("WAIT", 2, 0))
        wait_until("WAIT blocks", lambda: info(follower, "clients")["blocked_clients"] == "1")
        leader.start()
        assert late.read() == 2
    assert roles(clients[follower]) == roles(clients[other]) == PRIMARY, "the handover has closed no connection"


def test_failover_works_on_a_follower(cluster):
    old, (asked, other) = cluster.leader(), cluster.followers()
    assert "is not a replica" in old.command("FAILOVER", "TO", "127.0.0.1", old.port)
    assert asked.command("FAILOVER", "TO", "127.0.0.1", old.port) == "OK" and old.leads()
    wait_until("the node knows that the others are ready",
               lambda: set(asked.members("ready").values()) == {"yes"})
    assert asked.command("FAILOVER") == "OK" and other.leads()
    assert asked.command("FAILOVER", "TO", "127.0.0.1", asked.port) == "OK" and asked.leads()

    old.pause()
    try:
        wait_until("the frozen node counts as failed", lambda: len(other.command("ROLE")[2]) == 1)
        assert other.command("FAILOVER") == "OK" and other.leads()
    finally:
        old.resume()


def test_a_read_only_follower_is_no_primary(cluster):
    node = cluster.followers()[0]
    ok(node.command("CONFIG", "SET", "network.read-only", "yes"))
    told = node.client()
    assert roles(told) == REPLICA
    ok(node.command("CONFIG", "SET", "network.read-only", "no"))
    wait_until("the misinformed client is disconnected", lambda: is_closed(told))
    assert roles(node.client()) == PRIMARY


def test_a_node_that_refuses_clients_is_no_primary_and_corrects_that(start_cluster):
    node = start_cluster(FAULTS | {"raft.leader-wait-ms": 300}).followers()[0]
    plain, *told = (node.client() for _ in range(4))
    assert roles(plain) == PRIMARY
    ok(plain.command("FAULT.INJECT", "partition"))
    wait_until("the node refuses clients", lambda: not node.answers())
    assert roles(node.client()) == REPLICA
    for client, question in zip(told, ("INFO", "ROLE", "HELLO")):
        ok(client.command(question))
    ok(plain.command("FAULT.CLEAR"))
    for client in told:
        wait_until("the misinformed client is disconnected", lambda: is_closed(client))
    assert plain.command("SET", "a", 1) == "OK"


def test_real_roles_come_with_sentinel_ports_and_end_connections():
    cluster = Cluster(STEADY)
    for node in cluster.servers:
        node.args["network.sentinel-port"] = free_port()
    old, (new, bystander) = cluster.start().leader(), cluster.followers()
    assert [roles(node.client()) for node in (old, new, bystander)] == [PRIMARY, REPLICA, REPLICA]
    assert int(info(new)["master_port"]) == old.port
    assert "RAFT.TRANSFER_LEADER" in new.command("REPLICAOF", "NO", "ONE")

    silent, busy, subscriber, blocked, replica = old.client(), new.client(), new.client(), old.client(), new.client()
    admin, listener, unaffected = old.client(), new.client(), bystander.client()
    assert silent.command("PING") == busy.command("PING") == "PONG" and roles(unaffected) == REPLICA
    listener.command("SUBSCRIBE", "news")
    subscriber.pipeline([("HELLO", 3), ("SUBSCRIBE", "news")])  # It may send any command.
    blocked.send(encode("BLPOP", "jobs", 0))
    replica.send(b"SYNC\r\n")
    wait_until("the replica is known", lambda: new.command("CLIENT", "LIST", "TYPE", "replica"))
    assert admin.command("RAFT.TRANSFER_LEADER", new.id) == "OK"

    acknowledged = 0
    with pytest.raises(ConnectionError):
        while acknowledged < 100_000:
            acknowledged = ok(busy.command("INCR", "n"))
    assert int(new.command("GET", "n") or 0) == acknowledged, "no write has lost its reply"
    for client in (silent, subscriber, blocked):
        wait_until("the client is disconnected", lambda: not unanswered(client))
        with pytest.raises(ConnectionError):
            client.read()
    assert not is_closed(admin) and not is_closed(unaffected) and new.command("CLIENT", "LIST", "TYPE", "replica")
    ok(old.command("PUBLISH", "news", "later"))
    assert listener.read() == [b"message", b"news", b"later"]
    assert [info(node)["role"] for node in (old, new)] == ["slave", "master"]


@pytest.mark.slow
@pytest.mark.parametrize("value, sentinel, expected", [("yes", False, REPLICA), ("no", True, PRIMARY)])
def test_the_option_overrides_the_default(value, sentinel, expected):
    cluster = Cluster(STEADY | {"network.real-roles": value})
    for node in cluster.servers:
        node.args["network.sentinel-port"] = free_port() if sentinel else 0
    assert roles(cluster.start().followers()[0].client()) == expected


def test_cluster_mode_needs_real_roles():
    assert "real-roles = no" in Server({"cluster-enabled": "yes", "network.real-roles": "no"}).refused_start()
