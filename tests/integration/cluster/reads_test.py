"""Reads follow the consistency level of their connection, also during a partition (docs/decisions/017)."""
import time

import pytest

from testing.cluster import ELECTION, STEADY
from testing.ctl import ctl
from testing.exposition import scrape
from testing.resp import RespError, info, ok
from testing.server import FAULTS
from testing.wait import wait_until

READONLY = "READONLY You can't write against a read only replica."
BOUND_MS = 3000


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(FAULTS | STEADY)


def set_option(node, name, value):
    assert node.ask("CONFIG", "SET", name, value) == "OK", f"CONFIG SET {name} {value}"


def followers(cluster):
    leader = cluster.wait_serving()
    return leader, [n for n in cluster.servers if n is not leader]


def unix_ms(client):
    seconds, microseconds = client.command("TIME")
    return int(seconds) * 1000 + int(microseconds) // 1000


def cut_off(cluster, node):
    others = [n for n in cluster.servers if n is not node]
    for other in others:
        for end in (node, other):
            for a, b in ((node, other), (other, node)):
                reply = end.ask("FAULT.INJECT", "partition", "from", a.id, "to", b.id)
                assert reply is not None and not isinstance(reply, RespError), reply


def heal(cluster):
    for node in cluster.servers:
        node.ask("FAULT.CLEAR")
    cluster.wait_serving()


@pytest.mark.smoke
def test_each_connection_has_its_own_consistency_level(cluster):
    """The option applies to connections that have not chosen a level. RESET returns to it."""
    node = followers(cluster)[1][0]
    with node.client() as plain, node.client() as chosen:
        assert plain.command("CLIENT", "CONSISTENCY") == b"linearizable", "the default"
        assert chosen.command("CLIENT", "CONSISTENCY", "BOUNDED", 250) == "OK", "bounded"
        set_option(node, "raft.read-consistency", "bounded")
        assert plain.command("CLIENT", "CONSISTENCY") == b"bounded 1000", "the option"
        set_option(node, "raft.read-max-staleness-ms", 70)
        assert plain.command("CLIENT", "CONSISTENCY") == b"bounded 70", "its bound"
        assert chosen.command("CLIENT", "CONSISTENCY") == b"bounded 250", "chosen"
        assert chosen.command("RESET") == "RESET"
        assert chosen.command("CLIENT", "CONSISTENCY") == b"bounded 70", "after RESET"
        set_option(node, "raft.read-consistency", "any")
        assert chosen.command("CLIENT", "CONSISTENCY") == b"any", "the option"
        set_option(node, "raft.read-consistency", "linearizable")
        assert chosen.command("CLIENT", "CONSISTENCY") == b"linearizable", "the option"
        refused = node.ask("CONFIG", "SET", "raft.read-consistency", "eventual")
        assert isinstance(refused, RespError), refused


def test_a_connection_sees_its_own_writes(cluster):
    """This holds on followers and at every level, because a node applies a write before it replies."""
    leader, (node, _) = followers(cluster)
    with node.client() as client, leader.client() as other:
        for level in (["LINEARIZABLE"], ["BOUNDED", 60000], ["ANY"]):
            assert client.command("CLIENT", "CONSISTENCY", *level) == "OK", "the level"
            for i in range(100):
                assert client.command("SET", "own", i) == "OK"
                assert client.command("GET", "own") == str(i).encode(), f"an own write read at {level}"
                assert client.pipeline([("SET", "own", f"p{i}"), ("GET", "own")]) == ["OK", f"p{i}".encode()], \
                    "behind the write in one batch"
                assert client.pipeline([("MULTI",), ("GET", "own"), ("STRLEN", "own"), ("EXEC",)])[-1] == \
                    [f"p{i}".encode(), len(f"p{i}")], "reads in MULTI"
        # A batch may change its level, and a linearizable read in it sees all writes.
        for i in range(100):
            assert other.command("SET", "theirs", i) == "OK", "SET on another node"
            replies = client.pipeline([("CLIENT", "CONSISTENCY", "ANY"), ("GET", "theirs"),
                                       ("CLIENT", "CONSISTENCY", "LINEARIZABLE"), ("GET", "theirs")])
            assert replies[1] is None or int(replies[1]) <= i, replies
            assert replies[3] == str(i).encode(), "a linearizable read behind one of any age"


def expire_before_bound(cluster, client, key, bound_ms):
    """Leaves a key that expired more than `bound_ms` ago but is still visible, and sets the client to that bound.

    Any log entry would advance the replicated clock and so hide the key. Without active expiry and checksum entries the
    clock lags, as it does just after a restart of all nodes.
    """
    for server in cluster.servers:
        ok(server.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
        set_option(server, "raft.checksum-interval-ms", 0)
    ok(client.command("CLIENT", "CONSISTENCY", "ANY"))

    def outlives_bound():
        ok(client.command("SET", key, "v", "PX", 100))
        expiry_ms = unix_ms(client) + 100
        # The margin allows for a follower's clock that steps back to the leader's.
        wait_until("the bound has passed", lambda: unix_ms(client) > expiry_ms + bound_ms + 300)
        return client.command("GET", key) == b"v"
    wait_until("the expired key is still visible", outlives_bound)  # A new cluster logs a few entries of its own.
    ok(client.command("CLIENT", "CONSISTENCY", "BOUNDED", bound_ms))


def test_a_bounded_read_sees_no_key_that_expired_before_its_bound(cluster):
    _, (node, _) = followers(cluster)
    get = ("GET", "session")
    reads = [([get], None),
             ([("MULTI",), get, ("EXEC",)], [None]),
             ([("EVAL_RO", "return redis.call('GET', KEYS[1])", 1, "session")], None),
             # A key that has expired before WATCH does not abort the transaction.
             ([("WATCH", "session"), ("MULTI",), ("SET", "other", 1), ("EXEC",)], ["OK"])]
    with node.client() as client:
        for commands, expected in reads:
            expire_before_bound(cluster, client, "session", bound_ms=50)
            assert client.pipeline(commands)[-1] == expected, commands

        ok(client.command("CLIENT", "CONSISTENCY", "BOUNDED", 86_400_000))
        ok(client.command("SET", "session", "v", "PX", 200))
        ok(client.command("GET", "session"))
        cut_off(cluster, node)
        wait_until("the key is due", lambda: ok(client.command("PTTL", "session")) <= 1)
        ok(client.command("GET", "session"))  # Within its bound, a read needs no leader.


@pytest.mark.slow
def test_a_bounded_read_that_cannot_delete_an_expired_key_is_refused(cluster):
    _, (node, _) = followers(cluster)
    with node.client() as client:
        expire_before_bound(cluster, client, "session", BOUND_MS)
        assert node.command("GET", "other") is None  # A linearizable read renews the node's proof of freshness.
        cut_off(cluster, node)
        other, expired = client.pipeline([("GET", "other"), ("GET", "session")])
        assert other is None, "the node is fresh enough, so only the expired key can cause a refusal"
        assert isinstance(expired, RespError) and expired.startswith("MASTERDOWN "), expired


@pytest.mark.slow
def test_isolated_followers_answer_reads_by_level(cluster):
    """Bounded reads work until the bound has passed, ANY reads always work, and linearizable reads fail."""
    leader, (node, _) = followers(cluster)
    assert leader.ask("SET", "news", "old") == "OK"
    refused = node.status()["reads_stale_refused"]
    with node.client() as bounded, node.client() as anyhow, node.client() as strict:
        bounded.command("CLIENT", "CONSISTENCY", "BOUNDED", BOUND_MS)
        anyhow.command("CLIENT", "CONSISTENCY", "ANY")
        assert bounded.command("GET", "news") == b"old", "a bounded read while all is well"
        until = time.monotonic() + BOUND_MS / 1000  # This stalls unless the node renews its proof of freshness.
        while time.monotonic() < until:
            assert bounded.command("GET", "news") == b"old", "and again"

        proved = time.monotonic()
        assert strict.command("GET", "news") == b"old", "this read proves the node fresh"
        cut_off(cluster, node)
        assert leader.ask("SET", "news", "new") == "OK", "a write of the majority"
        acknowledged = time.monotonic()
        while True:
            asked = time.monotonic()
            reply = bounded.command("GET", "news")
            if isinstance(reply, RespError):
                break
            assert reply == b"old", "the cut-off node"
            assert asked - acknowledged <= BOUND_MS / 1000, "older than the bound"
        assert time.monotonic() - proved >= 0.8 * BOUND_MS / 1000, "refused before the bound, allowing for drift"
        assert reply.startswith("MASTERDOWN "), reply
        # Each connection has its own bound, so the same data may be fresh enough for only one of them.
        assert node.ask("ECHO", "x") == b"x", "a command that reads nothing"
        assert anyhow.command("GET", "news") == b"old", "a read of any age"
        assert anyhow.pipeline([("MULTI",), ("GET", "news"), ("EXEC",)])[-1] == [b"old"], "in MULTI"
        replies = bounded.pipeline([("CLIENT", "CONSISTENCY", "BOUNDED", 86400000), ("GET", "news")])
        assert replies == ["OK", b"old"], "with a wider bound"
        with pytest.raises(ConnectionError):
            strict.command("GET", "news")
        reply = node.command("GET", "news")
        assert isinstance(reply, RespError) and reply.startswith("LOADING"), reply
        reply = anyhow.command("SET", "news", "mine")
        assert isinstance(reply, RespError), f"a write on a cut-off node: {reply}"
        assert anyhow.command("PING") == "PONG", "PING fails only where reads do"
        assert anyhow.command("GET", "news") == b"old", "a read of any age"
        assert node.status()["reads_stale_refused"] > refused

        heal(cluster)
        bounded.command("CLIENT", "CONSISTENCY", "BOUNDED", BOUND_MS)
        time.sleep(BOUND_MS / 1000 + 0.05)  # From here on, the old value would be too stale.
        assert bounded.command("GET", "news") == b"new", "bounded, after healing"
        assert node.command("GET", "news") == b"new", "linearizable, after healing"
        wait_until("reads of any age come to see it", lambda: anyhow.command("GET", "news") == b"new")


@pytest.mark.slow
def test_a_last_node_still_answers(start_cluster):
    """With two of three nodes dead, the last one answers weak reads at once."""
    # A request that waited for a leader would take this long.
    cluster = start_cluster({"raft.leader-wait-ms": 60000})
    others = [cluster.leader(), cluster.followers()[0]]
    node = cluster.followers()[1]
    life_s = 3
    with node.client() as client, node.client() as plain:
        assert client.command("SET", "last", "seen") == "OK"
        begin = time.monotonic()
        assert client.command("SET", "brief", "yes", "PX", life_s * 1000) == "OK"
        for other in others:
            other.kill()
        killed = time.monotonic()
        client.command("CLIENT", "CONSISTENCY", "ANY")
        assert client.command("GET", "last") == b"seen", "without a leader"
        # No leader can log the key's deletion, and a weak read does not request it.
        time.sleep(max(0, killed + life_s + 0.1 - time.monotonic()))
        if killed - begin < life_s * 0.9:
            assert client.command("MGET", "last", "brief") == [b"seen", b"yes"], "a key past its time"
            assert client.pipeline([("MULTI",), ("GET", "brief"), ("EXEC",)])[-1] == [b"yes"], "in MULTI"
        assert plain.command("CONFIG", "SET", "raft.read-consistency", "any") == "OK"
        assert plain.command("GET", "last") == b"seen", "by the option"


def test_a_read_only_node_refuses_writes(cluster):
    """network.read-only refuses the writes of the node's own clients. Replicated writes arrive, and keys expire."""
    leader, (node, _) = followers(cluster)
    for read_only in (node, leader):
        writer = leader if read_only is node else node
        assert writer.ask("SET", "w", "1") == "OK", "SET elsewhere"
        with read_only.client() as client:
            assert client.pipeline([("MULTI",), ("SET", "w", "2")]) == ["OK", "QUEUED"], "before"
            set_option(read_only, "network.read-only", "yes")
            assert client.command("EXEC") == "EXECABORT Transaction discarded because of: " + READONLY
            assert client.command("SET", "w", "3") == READONLY
            assert client.command("FLUSHALL") == READONLY
            assert client.pipeline([("MULTI",), ("GET", "w"), ("DEL", "w"), ("EXEC",)]) == \
                ["OK", "QUEUED", READONLY, "EXECABORT Transaction discarded because of previous errors."]
            assert client.pipeline([("MULTI",), ("GET", "w"), ("EXEC",)])[-1] == [b"1"], "reads in MULTI"
            assert client.command("GET", "w") == b"1"
            assert writer.ask("SET", "brief", "x", "PX", 50) == "OK", "SET PX elsewhere"
            wait_until("the key goes", lambda: client.command("GET", "brief") is None)
            set_option(read_only, "network.read-only", "no")
            assert client.command("SET", "w", "4") == "OK"


def test_readonly_connections_read_at_their_level(start_cluster):
    """With cluster-enabled, READONLY connections read at their level, even without a leader if the level allows it."""
    cluster = start_cluster({"cluster-enabled": "yes", **STEADY})
    leader = cluster.leader()
    follower, other = cluster.followers()
    with leader.client() as client:
        assert client.command("SET", "a", "1") == "OK"
    with follower.client() as client:
        assert client.command("CLIENT", "CONSISTENCY", "ANY") == "OK"
        assert client.command("GET", "a").startswith("MOVED "), "it is READONLY that keeps a read here"
        assert client.command("READONLY") == "OK"
        wait_until("it has arrived", lambda: client.command("GET", "a") == b"1")
        assert client.command("CLIENT", "CONSISTENCY", "BOUNDED", 86400000) == "OK"
        assert client.command("GET", "a") == b"1", "a bounded read"
        leader.kill()
        other.kill()
        wait_until("it misses the leader", lambda: client.command("SET", "a", "2").startswith("CLUSTERDOWN"))
        assert client.pipeline([("CLIENT", "CONSISTENCY", "LINEARIZABLE"), ("GET", "a")])[1].startswith("CLUSTERDOWN")
        assert client.pipeline([("CLIENT", "CONSISTENCY", "BOUNDED", 86400000), ("GET", "a")]) == ["OK", b"1"], \
            "bounded, without a leader"
        assert client.pipeline([("CLIENT", "CONSISTENCY", "ANY"), ("GET", "a"), ("WATCH", "a"), ("MULTI",),
                                ("GET", "a"), ("EXEC",)]) == ["OK", b"1", "OK", "OK", "QUEUED",
                                                              [b"1"]], "any, without a leader"
        assert client.command("SET", "a", "2").startswith("CLUSTERDOWN")
        replies = client.pipeline([("CLIENT", "CONSISTENCY", "BOUNDED", 1), ("GET", "a")])
        assert replies[1].startswith("MASTERDOWN "), replies


@pytest.mark.slow
def test_read_latency_is_reported_by_level(start_cluster):
    """kiwi_read_seconds and RAFT.STATUS distinguish the levels, and do not count writes."""
    cluster = start_cluster(STEADY, metrics=True)
    leader, follower = cluster.leader(), cluster.followers()[0]

    def load(server, level):
        with server.client() as client:
            client.command("CLIENT", "CONSISTENCY", *level)
            for i in range(80):
                client.command("SET", "k", i)
                assert client.command("GET", "k") is not None
                client.command("GET", "k")

    def counts(server):
        samples = scrape(server.metrics_port, "/metrics/raft")["kiwi_read_seconds"].samples
        return {dict(labels)["level"]: count for (name, labels), count in samples.items()
                if name == "kiwi_read_seconds_count"}

    set_option(follower, "raft.follower-leases", "no")
    for server, level, label in ((leader, ["LINEARIZABLE"], "lease"), (follower, ["LINEARIZABLE"], "read_index"),
                                 (follower, ["BOUNDED", 60000], "bounded"), (follower, ["ANY"], "any"),
                                 (leader, ["ANY"], "any")):
        for _ in range(5):
            before = counts(server)
            load(server, level)
            after = counts(server)
            grown = {name: after[name] - before[name] for name in after if after[name] != before[name]}
            # A lease can expire on a busy machine, and the leader then asks a quorum.
            if len(set(grown) & {"lease", "read_index"}) < 2:
                break
        assert list(grown) == [label] and 10 <= grown[label] <= 30, (level, grown)
        with server.client() as client:
            line = info(client, "raft")[f"raft_reads_{label}"]
        assert line.startswith(f"sampled={after[label]:.0f},p50_us="), line


@pytest.mark.slow
@pytest.mark.parametrize("followers_restart", [False, True])
def test_a_lease_ends_before_nodes_with_shorter_timeouts_elect_a_leader(start_cluster, followers_restart):
    """The followers have the shorter timeout from the start, or get it by a restart after their last promise."""
    long, short = {ELECTION: 20_000}, {ELECTION: 500}
    cluster = start_cluster(FAULTS | (long if followers_restart else short))
    old, *others = cluster.servers
    if not followers_restart:
        old.stop()
        old.args |= long
        old.start(wait=False)
    wait_until("the node with the long timeout leads", lambda: ctl("transfer", old.id, node=old) and old.leads())
    wait_until("it serves", lambda: old.ask("SET", "k", "old") == "OK" and old.ask("GET", "k") == b"old")
    ok(old.command("FAULT.INJECT", "partition"))
    if followers_restart:
        for node in others:
            node.kill()
            node.args |= short
            node.start(wait=False)
    wait_until("the others accept a write", lambda: others[0].ask("SET", "k", "new") == "OK")
    assert old.command("GET", "k") != b"old"
