"""A cluster forms, loses its leader, transfers the leadership, and adds and removes nodes."""
import functools
import signal
import time

import pytest

from testing.cluster import ELECTION, STEADY, join, wait_equal
from testing.contexts import in_multi
from testing.ctl import ctl
from testing.ports import free_port
from testing.resp import RespError, encode, error_of, info, ok
from testing.server import FAULTS
from testing.wait import wait_until

pytestmark = pytest.mark.probed

BACK_SECONDS = 30  # Service must resume within this time. On an idle machine it takes three seconds.


@pytest.fixture
def cluster(start_cluster):
    """A cluster whose nodes must have equal data at the end of the test."""
    cluster = start_cluster(FAULTS | STEADY)
    yield cluster
    wait_equal(cluster.servers)


@pytest.mark.smoke
def test_every_node_accepts_writes(cluster):
    """In a cluster formed by initial-members, a write through any node reaches all nodes."""
    for node in cluster.servers:
        assert node.command("SET", f"through{node.id}", node.id) == "OK"
    for node in cluster.servers:
        for other in cluster.nodes:
            assert node.command("GET", f"through{other}") == str(other).encode()


@pytest.mark.smoke
def test_a_killed_leader_loses_no_write(cluster):
    """After kill -9 of the leader, another node soon serves all acknowledged writes."""
    leader = cluster.leader()
    acked = [f"kept{i}" for i in range(50)]
    for key in acked:
        ok(leader.command("SET", key, "yes"))
    leader.kill()
    others = [n for n in cluster.servers if n is not leader]
    wait_until("service is back",
               lambda: others[0].ask("SET", "after", "kill", timeout=5) == "OK", BACK_SECONDS)
    for node in others:
        with node.client() as client:
            assert client.command("MGET", *acked) == [b"yes"] * len(acked), f"lost on {node.id}"
    leader.start(wait=False)
    cluster.wait_serving()


def test_a_stopping_leader_hands_over(cluster):
    """After SIGTERM to the leader, another node leads in a higher term before the old one exits."""
    leader = cluster.leader()
    term = leader.status()["term"]
    leader.stop()
    other = cluster.followers()[0]
    assert other.ask("SET", "after", "handover") == "OK", cluster.describe()
    assert other.status()["term"] == term + 1, "one orderly election, no more"
    leader.start(wait=False)
    cluster.wait_serving()


@pytest.mark.smoke
def test_leadership_moves_on_request(cluster):
    leader = cluster.leader()
    follower = cluster.followers()[0]
    refused = follower.ask("RAFT.TRANSFER_LEADER")
    assert refused.startswith(f"NOTLEADER the leader is node {leader.id} at 127.0.0.1:{leader.port}"), refused
    assert leader.command("RAFT.TRANSFER_LEADER", follower.id) == "OK"
    assert follower.leads()
    cluster.wait_serving()


@pytest.mark.smoke
def test_nodes_come_and_go(cluster):
    """A fourth node joins through a follower, gets a snapshot and votes. Then a node is removed permanently."""
    leader = cluster.leader()
    follower = cluster.followers()[0]
    with leader.client() as client:
        client.pipeline([("SET", f"bulk{i}", "x" * 100) for i in range(2000)])
    new = cluster.nodes[4] = join(cluster.new_node(4), follower)
    wait_until("it votes", lambda: follower.members().get(4) == "voter" and new.answers())
    wait_equal(cluster.servers)
    assert new.command("GET", "bulk1999") == b"x" * 100
    refused = new.ask("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{follower.raft_port}")
    assert "only an uninitialized node" in refused, refused

    # Its identity outlives a crash.
    new.kill()
    new.start()
    cluster.wait_serving()
    assert new.status()["node_id"] == new.id

    ok(cluster.leader().command("RAFT.NODE", "REMOVE", follower.id))
    wait_until("the removed node knows", lambda: follower.status().get("part") == "removed")
    del cluster.nodes[follower.id]
    assert follower.id not in cluster.leader().members()
    refused = cluster.leader().ask("RAFT.NODE", "ADD", follower.id, "127.0.0.1:1")
    assert "was used before" in refused, refused
    follower.kill()
    cluster.wait_serving()


@pytest.mark.slow
def test_a_removal_that_would_lose_the_majority_is_refused(cluster):
    """With one voter down, removing a running one would end the service permanently, so even FORCE is refused."""
    first = cluster.wait_serving()
    down = next(n for n in cluster.servers if n is not first)
    down.kill()
    reign, since = None, 0.0

    def refused():
        nonlocal reign, since
        leader = cluster.claimed_leader()
        now = leader and (leader.id, leader.status().get("term"))
        if now != reign:
            reign, since = now, time.monotonic()
        # A leader considers a node dead after two election timeouts.
        if not leader or time.monotonic() - since < 4 * STEADY[ELECTION] / 1000:
            return None
        up = next(n for n in cluster.servers if n not in (leader, down))
        reply = leader.ask("RAFT.NODE", "REMOVE", up.id, "FORCE")
        assert reply != "OK" and leader.members().get(up.id, "voter") == "voter", f"removed: {reply}"
        return isinstance(reply, RespError) and "no majority" in reply
    wait_until("it is refused", refused, 60, 0.1)
    down.start(wait=False)
    cluster.wait_serving()


def test_a_partitioned_leader_serves_nobody(cluster):
    """A leader that is cut off accepts nothing. After the partition heals, all nodes agree again."""
    leader = cluster.leader()
    others = [n for n in cluster.servers if n is not leader]
    for other in others:
        ok(other.command("FAULT.INJECT", "partition", "from", leader.id, "to", other.id))
        ok(other.command("FAULT.INJECT", "partition", "from", other.id, "to", leader.id))
    wait_until("the others serve",
               lambda: others[0].ask("SET", "cut", "off", timeout=5) == "OK", BACK_SECONDS)
    reply = leader.ask("GET", "cut")
    assert isinstance(reply, RespError), f"a cut-off node answered {reply}"
    for node in others:
        assert node.command("FAULT.CLEAR") == 2
        assert node.command("FAULT.LIST", "NODE", node.id) == []
    cluster.wait_serving()


def test_a_partitioned_node_is_shown_as_silent(cluster):
    watcher, cut = cluster.leader(), cluster.followers()[0]
    ok(cut.command("FAULT.INJECT", "partition"))
    for node, peer in ((watcher, cut), (cut, watcher)):
        wait_until("the silence shows", lambda: node.members("last_contact_ms")[peer.id] > 1500)
    assert cut.command("FAULT.CLEAR") == 1
    cluster.wait_serving()


def test_a_paused_node_catches_up(cluster):
    node = cluster.followers()[0]
    begin = time.monotonic()
    ok(node.command("FAULT.INJECT", "pause", "300"))
    assert time.monotonic() - begin >= 0.3
    cluster.wait_serving()
    assert node.ask("FAULT.INJECT", "crash") is None
    node.expect_exit(-signal.SIGKILL)
    node.start(wait=False)
    cluster.wait_serving()


@pytest.mark.slow
@pytest.mark.parametrize("all_disks", [True, False], ids=["all disks hang", "the followers' disks hang"])
def test_kiwi_ctl_status_fails_while_writes_cannot_commit(start_cluster, all_disks):
    cluster = start_cluster(FAULTS | STEADY)
    leader = cluster.wait_serving()
    followers = cluster.followers()
    status = functools.partial(ctl, "--timeout", 2, "status", node=followers[0])
    wait_until("the status succeeds", lambda: status().returncode == 0)
    for node in followers + [leader] * all_disks:
        ok(node.command("FAULT.INJECT", "slow-disk", 60_000))
    with leader.client() as writer:
        writer.send(encode("SET", "key", "value"))
        wait_until("the status fails",
                   lambda: (shown := status()).returncode == 1 and "unavailable: writes-stalled" in shown.stdout,
                   30, 0.2)
    for node in cluster.servers:
        node.kill()


@pytest.mark.slow
def test_kiwi_ctl_finds_the_leader_from_any_node(cluster):
    leader = cluster.leader()
    follower = cluster.followers()[0]
    run = functools.partial(ctl, node=follower)
    shown = run("status")
    assert shown.returncode == 0 and f"leader {leader.id}," in shown.stdout, shown
    assert len(shown.stdout.splitlines()) == 3 + len(cluster.nodes), shown.stdout
    assert run("transfer", follower.id).returncode == 0
    assert follower.leads()
    refused = run("remove", "--yes", 98)
    assert refused.returncode == 1 and "no node 98" in refused.stderr, refused
    cluster.wait_serving()


def test_faults_are_refused_unless_enabled(client):
    for command in ("FAULT.INJECT crash", "FAULT.LIST", "FAULT.CLEAR", "FAULT.LOG", "FAULT.DISK clear 1"):
        reply = client.command(*command.split())
        assert isinstance(reply, RespError) and "fault.enabled yes" in reply, (command, reply)
    reply = client.command("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{free_port()}")
    assert "raft.port" in reply, reply


@pytest.mark.parametrize("mode, write", [("close", ("INCR", "n")), ("error", ("INCR", "n")),
                                         ("close", ("CONFIG", "SET", "maxmemory", "1gb"))])
def test_a_write_with_an_unknown_outcome_gets_no_ordinary_error(start_cluster, mode, write):
    cluster = start_cluster(FAULTS | STEADY | {"raft.leader-wait-ms": 100, "network.unknown-outcome": mode})
    with cluster.leader().client() as client:
        ok(client.command("SET", "n", 0))
        ok(client.command("FAULT.INJECT", "partition"))
        client.send(encode("PING") + encode(*write))
        assert client.read() == "PONG"
        if mode == "error":
            assert error_of(client.read()).startswith("UNKNOWN")
        else:
            with pytest.raises(ConnectionError):
                client.read()


def test_a_node_without_its_cluster_disconnects_clients(start_cluster):
    node = start_cluster(FAULTS | {"raft.leader-wait-ms": 500}).followers()[0]
    plain, subscriber, cache = node.client(), node.client(), node.client()
    subscriber.command("SUBSCRIBE", "news")
    cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON")])
    ok(plain.command("FAULT.INJECT", "partition"))
    for listener in (subscriber, cache):
        with pytest.raises(ConnectionError):
            listener.read()
    wait_until("the node knows no leader", lambda: plain.command("PING") != "PONG")
    for request in (("GET", "a"), ("SET", "a", 1), ("BRPOP", "jobs", 0)):
        assert error_of(node.command(*request)).startswith("LOADING")
    wait_until("INFO shows the outage", lambda: info(plain, "replication").get("master_link_status") == "down")


@pytest.mark.slow
@pytest.mark.parametrize("end", ["leaves", "times out"])
def test_a_woken_client_without_a_leader_can_end_its_wait(start_cluster, end):
    cluster = start_cluster(FAULTS | STEADY | {"raft.leader-wait-ms": 200})
    leader, node = cluster.leader(), cluster.followers()[0]
    with node.client() as admin, node.client() as worker:
        worker_id = worker.command("CLIENT", "ID")
        worker.send(encode("BRPOP", "jobs", 0 if end == "leaves" else 5))
        wait_until("the worker waits", lambda: int(info(admin, "clients")["blocked_clients"]) == 1)
        # The pause keeps the pop back until the node has lost its leader.
        push = in_multi(("CLIENT", "PAUSE", 60_000, "WRITE"), ("LPUSH", "jobs", "job"))
        assert admin.pipeline(push)[-1] == ["OK", 1]
        ok(admin.command("FAULT.INJECT", "partition"))
        wait_until("the node knows no leader", lambda: admin.command("PING") != "PONG")
        for side in (admin, leader):
            assert side.command("CLIENT", "UNPAUSE").startswith("INCOMPLETE")
        if end == "leaves":
            wait_until("the worker is woken", lambda: int(info(admin, "clients")["blocked_clients"]) == 0)
            worker.close()
            wait_until("the worker is gone", lambda: not admin.command("CLIENT", "LIST", "ID", worker_id))
        else:
            assert worker.read() is None
        admin.command("FAULT.CLEAR")
    cluster.wait_serving()
    assert node.command("RPOP", "jobs") == b"job"


def test_a_leader_whose_disk_hangs_steps_aside(start_cluster):
    cluster = start_cluster(FAULTS | STEADY)
    leader, client = cluster.leader(), cluster.followers()[0].client()
    ok(leader.command("FAULT.INJECT", "slow-disk", 5000))
    assert [client.command("INCR", "n") for _ in range(3)] == [1, 2, 3]
    wait_until("another node leads", lambda: any(node.leads() for node in cluster.servers if node is not leader))
    leader.kill()


@pytest.mark.slow
def test_the_leader_stays_while_all_disks_are_slow(cluster):
    leader = cluster.leader()
    term = leader.status()["term"]
    for node in cluster.servers:
        ok(node.command("FAULT.INJECT", "slow-disk", 300))
    assert [leader.command("INCR", "n") for _ in range(12)] == list(range(1, 13))
    assert leader.status()["term"] == term
    for node in cluster.servers:
        node.command("FAULT.CLEAR")
