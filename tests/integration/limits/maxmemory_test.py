"""maxmemory also counts writes in flight: in pipelines, in transactions, from many clients and through followers."""
import threading

import pytest

from testing.cluster import STEADY
from testing.resp import RespError, info, ok
from testing.server import REAL_FAULTS
from testing.wait import wait_until

MB = 1_000_000
LIMIT = 100 * MB
LIMITED = {"maxmemory": LIMIT}
VALUE = 28 * MB  # Three such values fit.
KEYS = [f"k{i}" for i in range(10)]


def refused(reply):
    assert reply is None or not isinstance(reply, RespError) or "OOM " in reply, reply
    return isinstance(reply, RespError)


def stored(client):
    """Returns the total size of the values, and checks the limit."""
    total = sum(client.command("STRLEN", key) for key in client.command("KEYS", "*"))
    assert total <= LIMIT, total
    return total


def fill(client):
    return client.pipeline([("SETRANGE", key, VALUE - 1, "x") for key in KEYS])


def test_the_limit_holds_for_a_pipeline(start_node):
    node = start_node(LIMITED)
    client = node.client()
    replies = client.pipeline([("SETRANGE", key, 500 * MB, "x") for key in KEYS])
    assert all(refused(reply) for reply in replies), replies
    replies = fill(client)
    assert [refused(reply) for reply in replies] == 3 * [False] + 7 * [True], replies
    assert stored(client) == 3 * VALUE
    assert client.command("SETRANGE", "k0", VALUE - 2, "yy") == VALUE, "it does not grow"
    replies = client.pipeline([("DEL", "k0"), ("COPY", "k1", "c1"), ("COPY", "k1", "c2"), ("SET", "s", "small"),
                               ("APPEND", "k1", "x" * 5 * MB), ("APPEND", "k1", "x" * 5 * MB),
                               ("APPEND", "k1", "x" * 5 * MB)])
    assert replies[:2] == [1, 1] and refused(replies[2]) and replies[3] == "OK", replies
    assert refused(replies[-1]), replies
    stored(client)
    digest = client.command("DEBUG", "DIGEST")
    node.kill()
    node.start()
    with node.client() as again:
        assert again.command("DEBUG", "DIGEST") == digest


def test_the_limit_holds_for_a_transaction(start_node):
    node = start_node(LIMITED)
    client = node.client()
    for commands in ([("SETRANGE", key, VALUE - 1, "x") for key in KEYS],
                     [("SETRANGE", "k", VALUE - 1, "x"), *[("COPY", "k", key) for key in KEYS]]):
        *_, made = client.pipeline([("MULTI",), *commands, ("EXEC",)])
        assert refused(made) and made.startswith("EXECABORT"), made
        assert client.command("DBSIZE") == 0
    *_, made = client.pipeline([("MULTI",), ("SET", "a", 1), ("COPY", "a", "b"), ("EXEC",)])
    assert made == ["OK", 1], made


@pytest.mark.parametrize("limit", [("maxmemory", 1), ("maxmemory-per-database", "0:1")], ids=["server", "database"])
@pytest.mark.parametrize("layout", ["one-node", "follower", "shards"])
def test_a_full_server_refuses_a_write_that_only_shortens_a_value(start_cluster, start_shards, layout, limit):
    if layout == "shards":
        shards = start_shards(2)
        node, key = shards.leader(0), shards.key_on(0)
    else:
        cluster = start_cluster(STEADY, 3 if layout == "follower" else 1)
        node, key = (cluster.followers() or cluster.servers)[0], "k"
    with node.client() as client:
        assert client.pipeline([("SET", key, "x" * 5000), ("MULTI",), ("SET", key, "y")]) == ["OK", "OK", "QUEUED"]
        ok(node.command("CONFIG", "SET", *limit))
        assert refused(client.command("EXEC"))
        assert refused(client.command("SET", key, "y"))
        assert client.command("STRLEN", key) == 5000


def test_a_full_node_does_not_queue_a_script_that_declares_writes(start_node):
    client = start_node().client()
    ok(client.command("SET", "k", "v"))
    ok(client.command("CONFIG", "SET", "maxmemory", 1))
    for shebang, expected in (("#!lua", "OOM"), ("#!lua flags=allow-oom", "QUEUED"), ("", "QUEUED")):
        _, queued, _ = client.pipeline([("MULTI",), ("EVAL", f"{shebang}\nreturn 1", 0), ("DISCARD",)])
        assert queued.startswith(expected), (shebang, queued)


def test_a_script_is_queued_if_an_earlier_write_of_its_pipeline_frees_memory(start_node):
    client = start_node().client()
    client.command("SETRANGE", "k", VALUE - 1, "x")
    ok(client.command("CONFIG", "SET", "maxmemory", VALUE // 2))
    replies = client.pipeline([("DEL", "k"), ("MULTI",), ("EVAL", "#!lua\nreturn 1", 0), ("EXEC",)])
    assert replies == [1, "OK", "QUEUED", [1]], replies


def fill_from_all(servers):
    """Many clients at once; returns how many were refused."""
    counts = []

    def run(server, key):
        with server.client() as client:
            counts.append(refused(client.command("SETRANGE", key, VALUE - 1, "x")))

    threads = [threading.Thread(target=run, args=(servers[i % len(servers)], key), daemon=True)
               for i, key in enumerate(KEYS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(counts) == len(KEYS), "a client failed"
    return sum(counts)


def test_the_limit_holds_for_concurrent_clients(start_node):
    node = start_node(LIMITED)
    assert fill_from_all([node]) >= 7
    with node.client() as client:
        stored(client)


def test_the_limit_holds_through_followers(start_cluster):
    cluster = start_cluster(STEADY | LIMITED)
    follower = cluster.followers()[0]
    for server in cluster.servers:
        with server.client() as client:  # The first leader's settings reach the other nodes.
            wait_until("the limit is known",
                       lambda: client.command("CONFIG", "GET", "maxmemory")[1] == str(LIMIT).encode())
    with follower.client() as client:
        # More, if the leader still counts what the follower has applied already.
        assert 7 <= sum(map(refused, fill(client))) < len(KEYS)
        stored(client)
        assert client.command("FLUSHALL") == "OK"
    assert fill_from_all(cluster.servers) >= 7
    with follower.client() as client:
        stored(client)
        assert info(client, "memory")["maxmemory"] == str(LIMIT)


def test_a_leader_that_applies_late_refuses_no_write_that_its_follower_knows_to_fit(start_cluster):
    """The followers commit and apply the higher limit while the leader still syncs it."""
    cluster = start_cluster(STEADY | REAL_FAULTS)
    leader, client = cluster.wait_serving(), cluster.followers()[0].client()
    ok(leader.command("CONFIG", "SET", "maxmemory", 1))
    ok(leader.command("FAULT.INJECT", "slow-disk", 300, "FOR", 2000))
    ok(client.command("CONFIG", "SET", "maxmemory", "10mb"))
    assert client.command("SET", "key", 1) == "OK"


SETTING_SCRIPT = ("EVAL", "#!lua\nreturn redis.call('SET', 'key', 1)", 0)


@pytest.mark.parametrize("limit, commands", [
    (1, [("SET", "key", 1)]), (1, [SETTING_SCRIPT]), (1, [("MULTI",), SETTING_SCRIPT, ("EXEC",)]),
    (MB, [("SET", "key", "x" * 2 * MB)])], ids=["set", "script", "queued script", "large"])
def test_a_follower_that_applies_late_refuses_no_write_that_fits(start_cluster, limit, commands):
    cluster = start_cluster(STEADY | REAL_FAULTS | {"raft.follower-leases": "no"})
    leader, follower = cluster.wait_serving(), cluster.followers()[0]
    ok(leader.command("CONFIG", "SET", "maxmemory", limit))
    with follower.client() as client:
        assert client.command("GET", "key") is None  # The read waits until the follower knows the limit.
        assert "OOM " in str(client.pipeline(commands))
        ok(follower.command("FAULT.INJECT", "slow-disk", 300, "FOR", 2000))
        ok(leader.command("CONFIG", "SET", "maxmemory", "10mb"))
        assert client.pipeline(commands)[-1] in ("OK", ["OK"])
