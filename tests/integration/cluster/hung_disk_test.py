"""A disk that hangs costs clients only what no quorum can give them."""
import time

import pytest

from testing.cluster import STEADY, wait_condition, wait_equal
from testing.exposition import probe
from testing.load_balancer import LoadBalancer
from testing.resp import RespError, encode, error_of, info, ok, unanswered
from testing.server import REAL_FAULTS
from testing.wait import wait_until

REFUSED = "TRYAGAIN the circuit breaker"


def hang(*nodes):
    for node in nodes:
        ok(node.command("FAULT.INJECT", "slow-disk", 60_000))


def heal(*nodes):
    for node in nodes:
        ok(node.command("FAULT.CLEAR"))


def is_ready(node):
    return probe(node, "/readyz")[0] == 200


def use(node):
    """Sends each kind of request, and more writes than fit into the leader's window for a follower."""
    with node.client() as client, node.client() as worker:
        count = int(client.command("GET", "n") or 0)
        assert [client.command("INCR", "n") for _ in range(300)] == list(range(count + 1, count + 301))
        for size in (300_000, 3_000_000):
            ok(client.command("SET", "large", b"x" * size))
            assert client.command("STRLEN", "large") == size
        assert client.pipeline([("MULTI",), ("INCR", "n"), ("GET", "missing"), ("EXEC",)])[-1] == [count + 301, None]
        assert client.command("EVAL", "return redis.call('INCR', 'n')", 0) == count + 302
        worker.send(encode("BLPOP", "jobs", 0))
        ok(client.command("RPUSH", "jobs", "job"))
        assert worker.read() == [b"jobs", b"job"]


@pytest.mark.parametrize("role, fsync", [
    pytest.param("leader", "always", marks=pytest.mark.smoke), ("follower", "always"),
    pytest.param("leader", "everysec", marks=pytest.mark.slow),
    pytest.param("follower", "everysec", marks=pytest.mark.slow)])
def test_every_node_serves_beside_one_hung_disk(start_cluster, role, fsync):
    cluster = start_cluster(REAL_FAULTS | STEADY | {"raft.fsync": fsync}, metrics=True)
    hung = cluster.leader() if role == "leader" else cluster.followers()[0]
    others = [node for node in cluster.servers if node is not hung]
    hang(hung)
    use(hung)
    wait_condition(hung, "disk-stalled")
    wait_until("another node leads", lambda: any(node.leads() for node in others))
    for node in cluster.servers:
        use(node)
    wait_until("a load balancer prefers the others", lambda: not is_ready(hung) and all(map(is_ready, others)))
    assert hung.command("PING") == "PONG"
    with hung.client() as client:
        ok(client.command("SET", "last", 1))
        assert client.command("WAITAOF", 1, 0, 100)[0] == 0
        assert info(client, "runtime")["breaker_low_opened"] == "0"
    hung.kill()  # It loses entries that it has applied.
    hung.start()
    wait_equal(cluster.servers)
    assert hung.command("MGET", "n", "last") == [b"1208", b"1"]


def test_the_load_balancer_drains_a_node_until_it_stops_serving(start_cluster):
    cluster = start_cluster(REAL_FAULTS | STEADY, metrics=True)
    hung = cluster.wait_serving() and cluster.followers()[0]
    servers = [hung, *(node for node in cluster.servers if node is not hung)]
    with LoadBalancer(servers, prefers_first=True) as balancer, balancer.client() as old:
        assert info(old, "server")["tcp_port"] == str(hung.port)
        hang(hung)
        ok(old.command("SET", "key", 1))
        wait_until("HAProxy drains the node", lambda: balancer.count(",NOLB,") == 1, pause=0.1)
        with balancer.client() as new:
            assert info(new, "server")["tcp_port"] != str(hung.port)
        assert old.command("INCR", "key") == 2
        hung.pause()
        with pytest.raises(ConnectionError):
            old.read()
        hung.resume()
        heal(hung)
        balancer.wait_all_up()


def test_a_checkpoint_fails_while_the_log_lacks_its_entries(start_cluster):
    cluster = start_cluster(REAL_FAULTS | STEADY)
    hung = cluster.wait_serving() and cluster.followers()[0]
    hang(hung)
    ok(hung.command("SET", "key", "in memory"))
    assert "cannot store the applied entries" in error_of(hung.command("RAFT.CHECKPOINT"))
    ok(hung.command("SET", "key", "changed"))
    heal(hung)
    wait_until("a checkpoint succeeds", lambda: not isinstance(hung.command("RAFT.CHECKPOINT"), RespError))
    hung.kill()
    hung.start()
    wait_equal(cluster.servers)
    assert hung.command("GET", "key") == b"changed"


@pytest.mark.slow
def test_a_shard_serves_beside_its_leaders_hung_disk(start_shards):
    shards = start_shards(shards=1, nodes=3, args=REAL_FAULTS | STEADY)
    hung = shards.leader(0)
    hang(hung)
    assert shards.command("INCR", "n") == 1
    shards.clusters[0].leader(other_than=hung)
    assert shards.command("INCR", "n") == 2
    with hung.client() as client:
        assert client.pipeline([("READONLY",), ("GET", "n")]) == ["OK", b"2"]
    heal(hung)


@pytest.mark.slow
@pytest.mark.probed
def test_a_node_stops_serving_once_too_many_entries_wait_for_its_disk(start_cluster):
    cluster = start_cluster(REAL_FAULTS | STEADY, metrics=True)
    leader, hung = cluster.leader(), cluster.followers()[0]
    hang(hung)
    with leader.client() as client:
        for _ in range(140):
            ok(client.command("SET", "large", b"x" * 1_000_000))
    wait_condition(hung, "reads-stalled")
    assert hung.status()["last_index"] < leader.status()["last_index"] and "loading" not in hung.conditions()
    assert isinstance(hung.command("SET", "refused", 1), RespError) and not is_ready(hung)
    heal(hung)
    wait_until("the node is ready", lambda: is_ready(hung))
    assert hung.command("SET", "refused", 2, "NX") == "OK"


@pytest.mark.probed
@pytest.mark.parametrize("leader_too", [True, pytest.param(False, marks=pytest.mark.slow)], ids=["all", "followers"])
def test_reads_go_on_and_writes_are_refused_while_no_quorum_can_store(start_cluster, leader_too):
    cluster = start_cluster(REAL_FAULTS | STEADY, metrics=True)
    leader, followers = cluster.leader(), cluster.followers()
    with leader.client() as writer:
        hang(*followers, *[leader] * leader_too)
        term = leader.status()["term"]
        writer.send(encode("SET", "waits", 1))
        for node in cluster.servers:
            wait_condition(node, "writes-stalled")
            wait_condition(node, "overloaded")
        wait_until("all nodes are ready", lambda: all(map(is_ready, cluster.servers)))
        for node in cluster.servers:
            assert error_of(node.command("SET", "refused", 1)).startswith(REFUSED)
            assert node.command("GET", "refused") is None
        assert leader.status()["term"] == term
        heal(leader, *followers)
        ok(writer.read())
    for node in cluster.servers:
        wait_until("the stall has ended", lambda: "writes-stalled" not in node.conditions())
        clients = [node.client() for _ in range(10)]  # More than a half-open circuit admits.
        for client in clients:
            client.send(encode("SET", "accepted", 1))
        assert [client.read() for client in clients] == ["OK"] * 10


def test_a_leader_hands_over_only_if_a_quorum_can_store_its_votes(start_cluster):
    """One follower stores every entry, but could not win an election."""
    cluster = start_cluster(REAL_FAULTS | STEADY)
    leader, (follower, _) = cluster.leader(), cluster.followers()
    term = leader.status()["term"]
    ok(leader.command("SET", "kept", 1))
    wait_equal(cluster.servers)
    hang(follower)
    ok(leader.command("FAULT.INJECT", "fsync-error"))
    leader.ask("SET", "other", 1)
    wait_condition(follower, "writes-stalled")
    assert [node.command("GET", "kept") for node in cluster.servers] == [b"1"] * 3
    assert leader.status()["term"] == term
    heal(follower)
    cluster.leader(other_than=leader)
    heal(leader)


@pytest.mark.parametrize("backend", ["segments", *(pytest.param(name, marks=pytest.mark.slow)
                                                   for name in ("rocksdb", "leveldb"))])
def test_no_loop_or_probe_waits_for_a_hung_periodic_sync(start_node, backend):
    options = {} if backend == "segments" else {"storage.backend": backend}
    node = start_node(REAL_FAULTS | options | {"raft.fsync": "everysec", "runtime.network-threads-max": 1})
    with node.client() as client, node.client() as writer:
        ok(client.command("SET", "kept", 1))
        hang(node)

        def write_waits():
            writer.send(encode("SET", "large", b"x" * 16_000))
            while info(client, "runtime")["breaker_normal"] == "closed":
                if not unanswered(writer):
                    return isinstance(writer.read(), RespError)
            return True
        wait_until("the log has no room", write_waits, pause=0)
        assert client.command("GET", "kept") == b"1" and "used_memory_backends" in info(client, "memory")
        heal(node)


@pytest.mark.slow
def test_a_pause_of_the_process_is_no_stalled_disk(start_node):
    limits = {"runtime.breaker.min-failures": 1, "runtime.breaker.timeout-normal-ms": 2000}
    node = start_node(REAL_FAULTS | limits)
    with node.client() as client, node.client() as writer:
        last_index = node.status()["last_index"]
        hang(node)
        writer.send(encode("SET", "key", 1))
        wait_until("the write is in the log", lambda: node.status()["last_index"] > last_index)
        node.pause()
        time.sleep(2.5)
        node.resume()
        time.sleep(0.3)  # Lets the loops report to the breaker.
        heal(node)
        ok(writer.read())
        assert info(client, "runtime")["breaker_normal_opened"] == "0"
