"""Search on three nodes: followers, snapshots, and a change of the leader."""
import contextlib
import itertools

from testing.cluster import STEADY, wait_condition, wait_equal
from testing.resp import error_of, ok
from testing.wait import wait_until

CREATE = ("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "n", "NUMERIC")


def keys_with(server, number):
    return ok(server.command("FT.SEARCH", "i", f"@n:[{number} {number}]", "NOCONTENT"))[1:]


def test_every_node_finds_what_any_node_has_acknowledged(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (first, second) = cluster.leader(), cluster.followers()
    ok(first.command(*CREATE))
    assert second.command(*CREATE) == "Index already exists"
    for number in range(30):
        ok(cluster.servers[number % 3].command("HSET", "d:1", "n", number))
        assert [keys_with(server, number) for server in cluster.servers] == [[b"d:1"]] * 3

    # The snapshot replaces the keys and the definitions of a node that has built its indexes.
    ok(leader.command("FT.CREATE", "old", "SCHEMA", "t", "TAG"))
    ok(second.command("FT.INFO", "old"))
    second.stop()
    for command in (("DEL", "d:1"), ("HSET", "d:2", "n", 29), ("FT.DROPINDEX", "old"),
                    ("FT.CREATE", "new", "SCHEMA", "n", "TAG")):
        ok(first.command(*command))
    cluster.compact_logs()
    second.start()
    cluster.wait_serving()
    leader.kill()
    cluster.leader(other_than=leader)
    assert keys_with(second, 29) == [b"d:2"] and second.command("FT._LIST") == [b"i", b"new"]
    assert second.command("FT.SEARCH", "new", "@n:{29}", "NOCONTENT") == [1, b"d:2"]

    ok(second.command("FT.DROPINDEX", "i", "DD"))
    assert first.command("KEYS", "d:*") == [] and first.command("FT._LIST") == [b"new"]
    wait_equal([first, second])


def test_dd_stops_between_two_steps(start_cluster):
    cluster = start_cluster(STEADY | {"fault.enabled": "yes", "fault.file-layer": "no"})
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(leader.command("EVAL", "for i = 1, 100000 do redis.call('HSET', 'd:' .. i, 'n', i) end return 1", 0))
    ok(leader.command(*CREATE))
    wait_equal(cluster.servers)
    ok(follower.command("FAULT.INJECT", "delay", 100))

    @contextlib.contextmanager
    def deletion_that_ends_with(error):
        keys = leader.command("DBSIZE")
        with follower.client() as client:
            client.send(b"FT.DROPINDEX i DD\r\n")
            wait_until("the deletion runs", lambda: leader.command("DBSIZE") < keys)
            yield
            assert error_of(client.read()).startswith(error) and leader.command("DBSIZE") > 0

    with deletion_that_ends_with("READONLY"):
        ok(follower.command("CONFIG", "SET", "read-only", "yes"))
    ok(follower.command("CONFIG", "SET", "read-only", "no"))
    with deletion_that_ends_with("TRYAGAIN a pause"):
        ok(follower.command("CLIENT", "PAUSE", 600_000, "WRITE"))
    ok(follower.command("CLIENT", "UNPAUSE"))
    with deletion_that_ends_with("TRYAGAIN a pause or a shutdown"):
        follower.stop()
    assert leader.command("FT.DROPINDEX", "i", "DD") == "OK" and leader.command("DBSIZE") == 0


def test_a_node_is_not_ready_without_the_indexes_that_it_has_caught_up_on(start_cluster):
    cluster = start_cluster(STEADY | {"fault.enabled": "yes", "fault.file-layer": "no"})
    leader, (running, restarted) = cluster.leader(), cluster.followers()
    wait_until("the node is ready", lambda: running.status()["ready"] == "yes")
    restarted.stop()
    ok(running.command("FAULT.INJECT", "stalled-indexer"))
    ok(leader.command(*CREATE))
    wait_condition(running, "index-building")
    assert running.status()["ready"] == "yes"

    # The node must not learn of the index before its indexer is stalled.
    for server in (leader, running):
        server.pause()
    try:
        restarted.start(wait=False)
        wait_until("the indexer is stalled", lambda: isinstance(restarted.ask("FAULT.INJECT", "stalled-indexer"), int))
    finally:
        for server in (leader, running):
            server.resume()
    wait_condition(restarted, "index-loading")
    assert restarted.status()["ready"] == "no" and "index-loading" not in running.conditions()
    ok(restarted.command("FAULT.CLEAR"))
    wait_until("the node is ready", lambda: restarted.status()["ready"] == "yes")


def test_a_node_that_regains_its_quorum_is_ready_while_it_builds_a_new_index(start_cluster):
    cluster = start_cluster(STEADY | {"fault.enabled": "yes", "fault.file-layer": "no"})
    leader, follower = cluster.leader(), cluster.followers()[0]
    wait_until("the node is ready", lambda: follower.status()["ready"] == "yes")
    ok(follower.command("FAULT.INJECT", "stalled-indexer"))
    partition = ok(follower.command("FAULT.INJECT", "partition"))
    wait_until("the node is not ready", lambda: follower.status()["ready"] == "no")
    ok(leader.command(*CREATE))
    ok(follower.command("FAULT.CLEAR", partition))
    wait_condition(follower, "index-building")
    wait_until("the node is ready", lambda: follower.status()["ready"] == "yes")


def test_a_failed_index_makes_only_a_minority_unready(start_cluster):
    cluster = start_cluster(STEADY)
    leader, followers = cluster.leader(), cluster.followers()
    ok(leader.command("FT.CREATE", "i", "SCHEMA", "t", "TAG"))
    for follower, ready in zip(followers, ("no", "yes")):
        ok(follower.command("CONFIG", "SET", "runtime.memory-account-max", 250_000))
        ok(leader.command("HSET", "k", "t", ready))
        wait_condition(follower, "index-failed")
        if ready == "no":
            wait_condition(follower, "index-missing")
        wait_until(f"ready is {ready}", lambda: followers[0].status()["ready"] == follower.status()["ready"] == ready)
    names = itertools.count()  # A member that answers late has no say.
    wait_until("the leader refuses a definition that does not fit the followers",
               lambda: leader.command("FT.CREATE", next(names), "SCHEMA", "t", "TAG").startswith("OOM a node"))
