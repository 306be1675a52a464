"""A client meets only the failures that Redis has: a wait, a broken connection, and LOADING when it connects."""
import time

import pytest

from testing.cluster import STEADY, wait_condition
from testing.resp import encode, error_of, info, ok, unanswered
from testing.server import REAL_FAULTS
from testing.wait import wait_until
from testing.workers import busy_worker

SCRIPT = "return redis.call('SET', 'effect', 1)"
REQUESTS = [[("GET", "key")], [("SET", "effect", 1)], [("EVAL", SCRIPT, 0)], [("BLPOP", "jobs", 0)],
            [("MULTI",), ("SET", "effect", 1), ("EXEC",)], [("SET", "effect", 1), ("ECHO", "late")]]
# With these options, a circuit that has opened stays open.
BREAKER = REAL_FAULTS | {"runtime.breaker.open-ms": 3_600_000}


def served(server):
    client = server.client()
    assert client.command("PING") == "PONG"
    return client


def replies_until_closed(client):
    replies = []
    with pytest.raises(ConnectionError), client:
        while True:
            replies.append(client.read())
    return replies


@pytest.mark.smoke
def test_a_cut_off_node_closes_served_connections_and_tells_new_ones_to_wait(start_cluster):
    cluster = start_cluster(REAL_FAULTS | {"raft.leader-wait-ms": 300})
    cluster.wait_serving()
    node = cluster.followers()[0]
    operator, clients = served(node), [served(node) for _ in REQUESTS]
    ok(operator.command("FAULT.INJECT", "partition"))
    wait_condition(node, "no-quorum")
    for client, commands in zip(clients, REQUESTS):
        client.send(b"".join(encode(*command) for command in commands))
    assert [replies_until_closed(client) for client in clients] == [[], [], [], [], ["OK", "QUEUED"], []]

    assert error_of(operator.command("PING")).startswith("LOADING no-quorum: ")
    assert error_of(operator.command("ACL", "SETUSER", "effect")).startswith("LOADING")
    with node.client() as new:
        for _ in range(2):
            assert error_of(new.command("GET", "key")).startswith("LOADING")
            assert info(new, "persistence")["loading"] == "1"
    for command in ("SUBSCRIBE", "news"), ("PSUBSCRIBE", "*"), ("SSUBSCRIBE", "news"), ("PUBLISH", "news", 1):
        with pytest.raises(ConnectionError):
            node.command(*command)
    ok(operator.command("CONFIG", "SET", "raft.read-consistency", "any"))
    assert info(operator, "persistence")["loading"] == "0", "clients that accept stale data need not wait"

    ok(operator.command("FAULT.CLEAR"))
    assert cluster.wait_serving().command("EXISTS", "effect") == 0


def test_cluster_clients_are_sent_away_from_a_cut_off_node(start_cluster):
    node = start_cluster(REAL_FAULTS | {"raft.leader-wait-ms": 300, "cluster-enabled": "yes"}).followers()[0]
    client = node.client()
    ok(client.command("FAULT.INJECT", "partition"))
    wait_condition(node, "no-quorum")
    assert error_of(client.command("GET", "key")).startswith("CLUSTERDOWN")
    assert info(client, "persistence")["loading"] == "0"


def hang_disks(servers):
    """Returns once the circuits of the log are open on the first server, which must lead."""
    for server in reversed(servers):
        ok(server.command("FAULT.INJECT", "slow-disk", 60_000))
    with servers[0].client() as writer:
        writer.send(encode("SET", "first", 1))
        wait_until("the circuit is open", lambda: info(servers[0], "runtime")["breaker_high_log"] == "open")


def send_as(server, user, *commands):
    """Returns a new connection whose last command has begun to run."""
    client = server.client()
    client_id = client.pipeline([("AUTH", user, "any"), *commands[:-1], ("CLIENT", "ID")])[-1]
    client.send(encode(*commands[-1]))
    name = b" cmd=%s " % commands[-1][0].lower().encode()
    wait_until("the command waits", lambda: name in server.command("CLIENT", "LIST", "ID", client_id))
    return client


def add_users(server):
    for user in ("jobs", "web"):
        ok(server.command("ACL", "SETUSER", user, "on", "nopass", "~*", "&*", "+@all"))


def await_clients(server, count):
    wait_until(f"{count} others are left", lambda: info(server, "clients")["connected_clients"] == str(count + 1))


@pytest.mark.smoke
def test_an_open_circuit_holds_the_requests_of_a_user_who_runs_workers_on_another_node(start_cluster):
    cluster = start_cluster(BREAKER | STEADY)
    leader, followers = cluster.wait_serving(), cluster.followers()
    add_users(leader)
    assert followers[0].client().pipeline([("AUTH", "jobs", "any"), ("BLPOP", "jobs", 0.01)]) == ["OK", None]
    hang_disks([leader, *followers])

    held = {"OK": send_as(leader, "jobs", ("SET", "held", 1)), 0: send_as(leader, "web", ("PUBLISH", "news", 1)),
            1: send_as(leader, "jobs", ("EVAL", "return redis.call('INCR', 'script')", 0))}
    send_as(leader, "jobs", ("SET", "dropped", 1)).close()
    refused = leader.client().pipeline([("AUTH", "web", "any"), ("SET", "refused", 1)])[1]
    assert error_of(refused).startswith("TRYAGAIN")
    await_clients(leader, len(held))
    assert all(map(unanswered, held.values()))

    for server in cluster.servers:
        ok(server.command("FAULT.CLEAR"))
    ok(leader.command("CONFIG", "SET", "runtime.breaker.enabled", "no"))
    assert [client.read() for client in held.values()] == list(held)
    assert leader.command("MGET", "held", "script", "dropped", "refused") == [b"1", b"1", None, None]


def test_the_circuit_of_the_workers_holds_requests_too(start_node):
    node = start_node(BREAKER | {"runtime.breaker.timeout-low-ms": 50, "runtime.breaker.min-failures": 1,
                                 "runtime.storage-threads-max": 1})
    assert node.command("BLPOP", "jobs", 0.01) is None
    first, second = node.client(), node.client()
    with busy_worker(node) as operator:
        first.send(encode("KEYS", "none"))
        wait_until("the circuit is open", lambda: info(operator, "runtime")["breaker_low_workers"] == "open")
        second.send(encode("KEYS", "none"))
        wait_until("it has arrived", lambda: info(operator, "runtime")["requests_low"] == "2")
        assert info(operator, "runtime")["queue_low"] == "1"
    ok(operator.command("CONFIG", "SET", "runtime.breaker.enabled", "no"))
    assert first.read() == second.read() == []


def test_a_hung_disk_keeps_neither_departed_clients_nor_changes_of_settings(start_node):
    node = start_node(BREAKER)
    hang_disks([node])
    await_clients(node, 0)
    for command in [("ACL", "SETUSER", "late"), ("CONFIG", "SET", "maxmemory", "1gb"),
                    ("FT.CREATE", "index", "SCHEMA", "name", "TAG")]:
        assert "TRYAGAIN the circuit breaker" in error_of(node.command(*command)), command
    ok(node.command("FAULT.CLEAR"))
    assert node.command("ACL", "USERS") == [b"default"] and node.command("FT._LIST") == []


def test_a_stop_ends_the_requests_that_a_circuit_holds(start_node):
    node = start_node(BREAKER | {"runtime.breaker.min-failures": 1})
    add_users(node)
    assert node.client().pipeline([("AUTH", "jobs", "any"), ("BLPOP", "jobs", 0.01)]) == ["OK", None]
    ok(node.command("CONFIG", "SET", "runtime.breaker.timeout-normal-ms", 1))
    ok(node.command("FAULT.INJECT", "slow-disk", 20))
    wait_until("the circuit is open", lambda: node.command("SET", "key", 1) != "OK")
    held = send_as(node, "jobs", ("SET", "held", 1))
    node.stop()
    assert replies_until_closed(held) == []
    assert node.start().command("GET", "held") is None


def test_a_stopping_leader_waits_until_a_quiet_cluster_client_is_redirected(start_cluster):
    cluster = start_cluster(STEADY | {"cluster-enabled": "yes"})
    leader, followers = cluster.wait_serving(), cluster.followers()
    quiet, other = served(leader), served(leader)
    leader.process.terminate()
    wait_until("another node leads", lambda: any(node.leads() for node in followers))
    wait_until("the other client is redirected", lambda: str(other.command("SET", "key", 1)).startswith("MOVED"))
    time.sleep(0.7)  # No client sends anything, for longer than a redirected one is given.
    assert error_of(quiet.command("SET", "key", 1)).startswith("MOVED")
    leader.expect_exit(0)


def test_a_stop_closes_each_connection_between_its_requests(start_node):
    node = start_node(REAL_FAULTS)
    idle, writer = served(node), served(node)
    ok(node.command("FAULT.INJECT", "slow-disk", 2000))
    writer.send(encode("SET", "key", 1))
    wait_until("the write has begun", lambda: b" cmd=set " in node.command("CLIENT", "LIST"))
    node.process.terminate()
    assert replies_until_closed(idle) == [] and unanswered(writer)
    assert replies_until_closed(writer) == ["OK"]
    node.expect_exit(0)
