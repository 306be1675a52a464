"""The role that a node names to its clients, what happens to them when it changes, and WAIT on a follower."""
import re

import pytest

from testing.cluster import STEADY, Cluster
from testing.ports import free_port
from testing.replication import NO_DELAY, follow
from testing.resp import as_dict, encode, error_of, info, ok, unanswered
from testing.server import FAULTS, Server
from testing.wait import wait_until

PRIMARY = ("master", "master", "master")
REPLICA = ("slave", "slave", "replica")
REAL_ROLES = {"network.real-roles": "yes"}


def roles(client):
    """Returns what INFO, ROLE and HELLO say."""
    return info(client)["role"], client.command("ROLE")[0].decode(), as_dict(client.command("HELLO"))["role"]


def replicas(client):
    """Returns the ports of the listed replicas, after checking that INFO, ROLE and CLIENT LIST agree."""
    fields, role = info(client), client.command("ROLE")
    ports = [int(re.search(r"port=(\d+)", fields[f"slave{i}"])[1]) for i in range(int(fields["connected_slaves"]))]
    assert [int(port) for _, port, _ in role[2]] == ports if role[0] == b"master" else not ports
    assert len(client.command("CLIENT", "LIST", "TYPE", "replica").splitlines()) == len(ports)
    return set(ports)


def ids(nodes, name):
    return {info(node, "server")[name] for node in nodes}


def as_sentinel(node, *words):
    """Sends SLAVEOF in the transaction of a Sentinel, and returns the reply to EXEC."""
    return node.client().pipeline([("MULTI",), ("SLAVEOF", *words), ("CONFIG", "REWRITE"),
                                   ("CLIENT", "KILL", "TYPE", "normal"), ("EXEC",)])[-1]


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
        assert replicas(client) == set() and client.command("CLIENT", "LIST", "TYPE", "master") == b""
    run_ids, processes = ids(cluster.servers, "run_id"), ids(cluster.servers, "kiwi_run_id")
    assert (len(run_ids), len(processes)) == (1, 3)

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
    assert ids(cluster.servers, "run_id") == run_ids and not ids([leader], "kiwi_run_id") & processes


def test_the_run_id_changes_when_the_data_are_lost(start_node, start_cluster):
    single, cluster = start_node({"storage.backend": "memory"}), start_cluster({"storage.backend": "memory"})
    assert ids([single], "run_id") == ids([single], "kiwi_run_id")  # Any crash may lose its unsynced writes.
    for nodes, lost in (([single], [single]), (cluster.servers, cluster.servers[1:])):
        before = ids(nodes, "run_id")
        ok(nodes[0].command("SET", "a", 1))
        for node in lost:
            node.kill()
        for node in lost:
            node.start(wait=False)
        wait_until("the cache is empty", lambda: all(node.ask("EXISTS", "a") == 0 for node in nodes))
        after = ids(nodes, "run_id")
        assert len(after) == 1 and after != before


def test_a_redis_replica_is_listed_at_the_address_that_it_announces(cluster, start_reference):
    node, replica = cluster.followers()[0], start_reference(NO_DELAY | {"replica-announce-ip": "localhost"})
    follow(replica, node)
    client = node.client()
    assert replicas(client) == {replica.port} and info(client)["slave0"].startswith("ip=localhost,")
    assert client.command("ROLE")[1] == int(info(client)["master_repl_offset"])
    assert "not a host" in error_of(client.command("REPLCONF", "ip-address", "a\r\nrole:slave"))


def test_a_refused_replicaof_aborts_its_transaction(cluster):
    leader, (node, _) = cluster.leader(), cluster.followers()
    bystander = leader.client()
    assert error_of(as_sentinel(node, "127.0.0.1", leader.port)).startswith("EXECABORT")
    ok(node.command("CONFIG", "SET", "network.read-only", "yes"))
    assert error_of(as_sentinel(node, "NO", "ONE")).startswith("EXECABORT")
    assert not is_closed(bystander)


@pytest.mark.parametrize("args", [REAL_ROLES, {"cluster-enabled": "yes"}], ids=["real-roles", "cluster"])
def test_real_roles_show_a_primary_with_replicas(start_cluster, args):
    cluster = start_cluster(STEADY | args)
    leader, (first, second) = cluster.leader(), cluster.followers()
    assert len(ids(cluster.servers, "run_id")) == 3
    assert ids(cluster.servers, "run_id") == ids(cluster.servers, "kiwi_run_id")

    def shows_real_roles():
        assert roles(leader.client()) == PRIMARY and replicas(leader.client()) == {first.port, second.port}
        assert roles(first.client()) == REPLICA and replicas(first.client()) == set()
        assert f"addr=127.0.0.1:{leader.raft_port} " in first.command("CLIENT", "LIST", "TYPE", "master").decode()
        return True

    def settled():
        try:
            return shows_real_roles()
        except ConnectionError:  # A change of the leader closes connections.
            return False
    wait_until("the roles are shown", settled)
    assert first.command("REPLICAOF", "NO", "ONE") == "OK" and first.leads()
    wait_until("the node knows the new leader", lambda: second.status()["leader_id"] == first.status()["leader_id"])
    assert as_sentinel(second, "NO", "ONE")[0] == "OK" and wait_until("it leads", second.leads)


@pytest.mark.slow
def test_a_promotion_needs_a_vote_and_a_quorum(start_cluster):
    cluster = start_cluster(REAL_ROLES | {"raft.replication-factor": 3})
    leader, (follower, other) = cluster.leader(), cluster.followers()
    learner = cluster.new_node()
    learner.args["raft.join"] = f"127.0.0.1:{leader.raft_port}"
    wait_until("the learner serves", lambda node=learner.start(): node.ask("GET", "a") is None and node.answers())
    assert [info(node)["slave_priority"] for node in (follower, learner)] == ["100", "0"]
    assert "does not vote" in error_of(learner.command("REPLICAOF", "NO", "ONE"))
    assert error_of(as_sentinel(learner, "NO", "ONE")).startswith("EXECABORT")
    leader.kill()
    other.kill()
    assert "reaches no quorum" in error_of(follower.command("REPLICAOF", "NO", "ONE"))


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
        wait_until("the frozen node counts as failed", lambda: any(
            "disconnected" in as_dict(replica)["flags"] or "s_down" in as_dict(replica)["flags"]
            for replica in other.command("SENTINEL", "REPLICAS", "mymaster")))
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

    silent, busy, subscriber, blocked, replica = old.client(), new.client(), new.client(), old.client(), new.client()
    admin, listener, unaffected = old.client(), new.client(), bystander.client()
    assert silent.command("PING") == busy.command("PING") == "PONG" and roles(unaffected) == REPLICA
    listener.command("SUBSCRIBE", "news")
    subscriber.pipeline([("HELLO", 3), ("SUBSCRIBE", "news")])  # It may send any command.
    blocked.send(encode("BLPOP", "jobs", 0))
    replica.send(b"SYNC\r\n")
    wait_until("the replica is known", lambda: b"cmd=sync" in new.command("CLIENT", "LIST", "TYPE", "replica"))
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
    assert not is_closed(admin) and not is_closed(unaffected)
    assert b"cmd=sync" in new.command("CLIENT", "LIST", "TYPE", "replica")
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
