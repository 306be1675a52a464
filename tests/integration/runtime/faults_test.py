"""Faults hit the real server, on any node, for a set time (docs/guides/faults.md)."""
import collections
import os
import re
import select
import signal

import pytest

from testing.cluster import STEADY, Cluster, wait_condition
from testing.ctl import LocalCluster, ctl, succeeded
from testing.resp import as_dict, encode, error_of, info, ok
from testing.server import LOG_ENGINES, LONE_WORKER, REAL_FAULTS, Server
from testing.wait import wait_until

HOUR_MS = 3_600_000
HANG_MS = 60_000  # The longest delay of a disk.
SOON_SECONDS = 30  # Far less than HANG_MS.


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(REAL_FAULTS | STEADY)


def listed(node, *words):
    """Returns the node and the kind of each fault in FAULT.LIST. The kind is None for a node that cannot be reached."""
    return [(entry["node"], entry.get("kind")) for entry in map(as_dict, ok(node.command("FAULT.LIST", *words)))]


def events(node, *words):
    return [as_dict(entry)["event"] for entry in ok(node.command("FAULT.LOG", *words))]


def inject(through, *words):
    """Repeats the command while the peer links are not up yet, in which case nothing is injected."""
    def confirmed():
        reply = through.command("FAULT.INJECT", *words)
        return "cannot be reached" not in str(reply) and ok(reply)
    return wait_until("the target confirms the fault", confirmed)


def is_waiting(client):
    return not select.select([client.sock], [], [], 0.3)[0]


@pytest.mark.smoke
def test_one_follower_partitions_slows_and_crashes_the_others(start_cluster):
    cluster = start_cluster(REAL_FAULTS | STEADY, size=5, tls=True)
    leader, (asked, slowed, crashed, _) = cluster.leader(), cluster.followers()

    inject(asked, "partition", "NODE", leader.id, "FOR", 2000)
    wait_until("the partition has ended", lambda: len(events(leader)) == 2)
    assert re.fullmatch(r"inject partition id=1 amount=0 for_ms=2000 expire partition id=1 hits=[1-9]\d*",
                        " ".join(events(leader)))
    cluster.wait_serving()
    succeeded(ctl("transfer", leader.id, node=asked))  # The next faults must hit followers.
    wait_until("all nodes answer", lambda: listed(asked) == [])

    inject(asked, "slow-disk", HANG_MS, "NODE", slowed.id, "FOR", HOUR_MS)
    wait_until("it is listed", lambda: listed(asked) == [(slowed.id, "slow-disk")])
    with leader.client(SOON_SECONDS) as client:
        ok(client.command("SET", "key", 1))
        assert client.command("WAITAOF", 0, 3, 0)[1] == client.command("WAITAOF", 0, 4, 300)[1] == 3
        assert asked.command("FAULT.CLEAR", "NODE", slowed.id) == 1
        assert client.command("WAITAOF", 0, 4, 0)[1] == 4

    inject(asked, "crash", "NODE", crashed.id)
    crashed.expect_exit(-signal.SIGKILL)
    assert asked.command("GET", "key") == b"1"
    wait_until("it is listed as silent", lambda: listed(asked) == [(crashed.id, None)])
    assert "tls-cluster" not in "".join(node.log.read_text() for node in cluster.servers)


def test_every_node_lists_the_fault_of_a_node_that_is_cut_off(cluster):
    leader, (asked, victim) = cluster.leader(), cluster.followers()
    inject(asked, "clock-skew", 1, "NODE", victim.id)
    assert victim.command("FAULT.CLEAR") == 1
    inject(asked, "partition", "NODE", victim.id)
    for node in (asked, leader):
        wait_until("it lists the fault", lambda: listed(node) == [(victim.id, "partition"), (victim.id, None)])
    assert 0 < as_dict(asked.command("FAULT.LIST")[0])["left_ms"] <= 60_000
    assert error_of(asked.command("FAULT.CLEAR", "NODE", "*")).startswith(f"INCOMPLETE node {victim.id}")
    assert victim.command("FAULT.CLEAR") == 1
    wait_until("the list is empty", lambda: listed(asked) == listed(leader) == [])
    victim.kill()
    wait_until("the leader has lost the node", lambda: listed(leader) == [(victim.id, None)])
    assert "tls-cluster" not in "".join(node.log.read_text() for node in cluster.servers)


def test_clear_is_local_unless_it_names_nodes(cluster):
    asked, second, third = cluster.servers
    for node in cluster.servers:
        assert [inject(asked, kind, 1, "NODE", node.id) for kind in ("clock-skew", "delay")] == [1, 2]
    assert asked.command("FAULT.CLEAR") == 2
    assert asked.command("FAULT.CLEAR", 1, "NODE", second.id) == 1
    assert listed(third) == [(2, "delay"), (3, "clock-skew"), (3, "delay")]
    assert listed(asked, "NODE", 2) == [(2, "delay")]
    assert events(asked, 1, "NODE", 2) == ["clear clock-skew id=1"]
    assert "needs one NODE" in error_of(asked.command("FAULT.CLEAR", 2, "NODE", "*"))
    assert asked.command("FAULT.CLEAR", "NODE", "*") == 3
    assert listed(asked) == []


def test_a_refused_fault_is_not_injected(cluster):
    asked, target, closed = cluster.servers
    closed.stop()
    del closed.args["fault.enabled"]
    closed.start()
    wait_until("all nodes answer", lambda: listed(asked) == [])
    for words, error in [("NODE 9", "there is no node 9"), ("NODE *", "the id of one node"), ("NODE 0", "of one node"),
                         ("NODE 3", "node 3 refuses: fault injection is disabled"), ("NODE", "usage"),
                         ("TO 9", "there is no node 9"), ("NODE 2 FROM 9", "there is no node 9"),
                         ("NODE 2 FROM 1 TO 3", "node 2 can disturb only its own links"),
                         *((f"NODE 2 FOR {ms}", "FOR needs a duration") for ms in (0, -1, "2s", 1.5, 1 << 62))]:
        assert error in error_of(asked.command("FAULT.INJECT", "partition", *words.split())), words
    ok(asked.command("ACL", "SETUSER", "app", "on", ">secret", "+@all", "-@admin"))
    with asked.client() as client:
        ok(client.command("AUTH", "app", "secret"))
        assert error_of(client.command("FAULT.INJECT", "crash", "NODE", target.id)).startswith("NOPERM")
    assert events(asked) == events(target) == []


def test_a_revoked_user_cannot_inject_through_a_node_that_lags(cluster):
    leader, (lagging, target) = cluster.leader(), cluster.followers()
    ok(lagging.command("ACL", "SETUSER", "operator", "on", ">secret", "+@admin"))
    with lagging.client() as client:
        ok(client.command("AUTH", "operator", "secret"))
        wait_until("the target accepts the user",
                   lambda: client.command("FAULT.INJECT", "pause", 1, "NODE", target.id) == 1)
        inject(lagging, "partition", "FROM", leader.id)
        ok(target.command("ACL", "DELUSER", "operator"))
        assert "other rules for your user" in error_of(client.command("FAULT.INJECT", "crash", "NODE", target.id))


def test_a_fault_may_be_active_after_a_timeout(start_cluster):
    cluster = start_cluster(REAL_FAULTS | {"raft.election-timeout-min-ms": 20_000})
    asked, target = cluster.followers()
    # The second call never follows, so the target begins the fault by itself.
    inject(asked, "delay", 2500, "FROM", target.id, "TO", asked.id)
    assert "may be active" in error_of(asked.command("FAULT.INJECT", "clock-skew", "NODE", target.id))
    wait_until("the fault has begun", lambda: listed(target, "NODE", target.id) == [(target.id, "clock-skew")])


def test_a_fault_is_a_warning_that_changes_neither_readiness_nor_leadership(cluster):
    leader, asked = cluster.leader(), cluster.followers()[0]
    inject(asked, "duplicate", "NODE", leader.id)
    wait_condition(leader, "fault-injected")
    wait_until("the cluster is healthy", lambda: ctl("status", node=asked).returncode == 0)
    assert f"warning: fault-injected on node {leader.id}" in succeeded(ctl("status", node=asked))
    assert (leader.status()["ready"], leader.status()["role"]) == ("yes", "leader")


def test_a_fault_reaches_a_node_of_the_same_shard(start_shards):
    first, second = start_shards(2, 3, args=REAL_FAULTS | STEADY).clusters
    asked, target, _ = second.servers
    inject(asked, "clock-skew", 1, "NODE", target.id)
    assert listed(target, "NODE", target.id) == [(target.id, "clock-skew")]
    assert not any(map(events, first.servers))


# --- real files ---


@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_a_slow_disk_delays_a_write_until_the_fault_expires(start_node, engine):
    node = start_node(REAL_FAULTS | {"raft.log-engine": engine})
    with node.client(SOON_SECONDS) as client:
        ok(client.command("FAULT.INJECT", "slow-disk", HANG_MS, "FOR", 1000))
        ok(client.command("SET", "key", 1))
        assert events(node)[-1] == "expire slow-disk id=1"


@pytest.mark.parametrize("engine", ["rocksdb", "leveldb"])
def test_disk_faults_reach_the_cold_store(start_node, engine):
    """The read blocks the only worker, which must not keep FAULT.CLEAR waiting."""
    node = start_node(REAL_FAULTS | LONE_WORKER |
                      {"storage.tier-memory": "16mb", "raft.log-engine": engine, "raft.fsync": "no"})

    def fill(prefix):
        with node.client() as client:
            client.pipeline([("SET", f"{prefix}:{i}", os.urandom(100_000)) for i in range(50)])
    ok(node.command("FAULT.DISK", "paths", "/cold/"))
    for prefix in range(8):
        fill(prefix)
    wait_until("most values are cold", lambda: int(info(node, "tiering")["tier_cold_bytes"]) > 20 << 20)
    inject(node, "slow-disk", HANG_MS)
    with node.client(SOON_SECONDS) as client:
        client.send(encode("MGET", *(f"{prefix}:{i}" for prefix in range(8) for i in range(0, 50, 10))))
        assert is_waiting(client)
        ok(node.command("FAULT.CLEAR", timeout=SOON_SECONDS))
        assert all(client.read())

    ok(node.command("FAULT.DISK", "paths", "/cold/"))
    inject(node, "fsync-error")
    wait_until("the tier fails", lambda: fill(os.urandom(4).hex()) or "tier-failed" in node.conditions())


@pytest.mark.needs("ptrace")
@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_enabling_faults_changes_no_sync(tmp_path, engine):
    def durable_calls(args):
        """Counts the calls that make the log durable during 50 writes."""
        node, trace = Server(args | {"raft.log-engine": engine}), tmp_path / "trace"
        node.launcher = ["strace", "-D", "-f", "-y", "-o", trace, "-e", "trace=pwrite64,fdatasync,recvfrom"]
        with node, node.client() as client:
            for command in (("SET", "a", 1), ("ECHO", "begin"), *(("SET", i, i) for i in range(50)), ("ECHO", "end")):
                ok(client.command(*command))
            text = wait_until("strace has caught up", lambda: re.search(r"begin(.*)\\nend", trace.read_text(), re.S))[1]
        return collections.Counter(re.findall(r"(pwrite64|fdatasync)\(\d+<[^>]*(?:\.segment|\d\.log)>", text))
    without, enabled = durable_calls({}), durable_calls(REAL_FAULTS)
    # The node adds a few entries of its own.
    assert without.keys() == enabled.keys() and enabled
    assert all(50 <= count < 75 for count in [*without.values(), *enabled.values()])


def test_enabling_faults_keeps_unsynced_writes_through_a_kill(start_node):
    node = start_node(REAL_FAULTS | {"raft.fsync": "no"})
    ok(node.command("SET", "key", 1))
    node.kill()
    assert node.start().command("GET", "key") == b"1"


# --- messages ---


def test_a_node_without_tls_names_tls_cluster_if_its_peer_speaks_tls():
    cluster = Cluster()
    cluster.servers[0].tls = True
    for node in cluster.servers:
        node.start(wait=False)
    wait_until("the node names the option", lambda: "check tls-cluster" in cluster.servers[1].log.read_text())


def test_a_new_local_cluster_shows_no_node_as_down(tmp_path):
    with LocalCluster(tmp_path) as cluster:
        assert cluster.said().count("connected") >= 2 and " down" not in cluster.said()
