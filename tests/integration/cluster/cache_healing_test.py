"""A cluster in cache mode heals without an operator. It may come back empty, but never stale."""
import pytest

from testing.cluster import wait_condition, wait_equal
from testing.ctl import ctl, recover, refusal, succeeded, try_recover
from testing.resp import info, ok
from testing.wait import wait_until

CACHE = {"storage.backend": "memory"}


def restart_at_once(nodes):
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start(wait=False)


def start_with_learner(start_cluster):
    cluster = start_cluster(CACHE | {"raft.replication-factor": 3})
    learner = cluster.new_node()
    learner.args["raft.join"] = f"127.0.0.1:{cluster.leader().raft_port}"
    cluster.nodes[learner.id] = learner.start()
    return cluster


def await_obstacle(node, text):
    wait_until(f"{node} logs why it waits", lambda: f'cannot restart yet reason="{text}' in node.log.read_text())


def test_a_rolling_restart_keeps_the_keys_of_a_full_cache(start_cluster):
    cluster = start_cluster(CACHE | {"maxmemory": "4mb", "maxmemory-policy": "allkeys-lru"})
    leader = cluster.leader()
    with leader.client() as client:
        for batch in range(60):
            assert set(client.pipeline([("SET", f"{batch}:{i}", "x" * 2000) for i in range(50)])) == {"OK"}
    assert int(info(leader, "stats")["evicted_keys"]) > 0
    ok(leader.command("SET", "kept", "yes"))
    keys = leader.command("DBSIZE")
    for node in cluster.servers:
        node.stop()
        node.start(wait=False)
        # A readiness probe is all that an orchestrator waits for.
        wait_until(f"{node} is ready", lambda: b"ready:1" in (node.ask("INFO", "health") or b""))
    leader = cluster.leader()
    assert leader.status()["generation"] == 1
    assert leader.command("GET", "kept") == b"yes"
    assert leader.command("DBSIZE") > keys * 0.9  # Eviction may go on for a moment after the last write.
    wait_equal(cluster.servers)


def test_after_a_quorum_loss_the_cache_waits_for_all_voters_and_drops_only_its_keys(start_cluster):
    cluster = start_cluster(CACHE | {"maxmemory": "50mb"})
    leader = cluster.leader()
    survivor, other = cluster.followers()
    ok(leader.command("SET", "key", "old"))
    ok(leader.command("ACL", "SETUSER", "app", "on", ">secret"))
    ok(leader.command("CONFIG", "SET", "maxmemory", "60mb"))
    leader.command("FUNCTION", "LOAD", "#!lua name=lib\nredis.register_function('one', function() return 1 end)")
    ok(leader.command("FT.CREATE", "index", "PREFIX", 1, "doc:", "SCHEMA", "tag", "TAG"))
    ok(leader.command("EVENTS", "ADD", "log", "PREFIX", "doc:", "ON", "del", "MAXLEN", 10))
    wait_equal(cluster.servers)
    cluster_id = leader.status()["cluster_id"]
    leader.kill()
    restart_at_once([other])
    await_obstacle(survivor, f"127.0.0.1:{leader.raft_port} does not answer")
    assert survivor.status()["generation"] == 1

    leader.start(wait=False)
    cluster.wait_serving()
    for node in cluster.servers:
        assert node.command("GET", "key") is None
        assert (node.status()["cluster_id"], node.status()["generation"]) == (cluster_id, 2)
        assert node.command("AUTH", "app", "secret") == "OK"
        assert node.command("CONFIG", "GET", "maxmemory") == [b"maxmemory", b"%d" % (60 << 20)]
        assert node.command("FCALL", "one", 0) == 1
        assert len(node.command("FT._LIST")) == len(node.command("EVENTS", "LIST")) == 1
        wait_condition(node, "cache-emptied")
        assert "recovering" not in node.conditions()


@pytest.mark.parametrize("file, valid", [("untouched", "set"), ("saved", "set"), ("reverted", "set"),
                                         ("deployed", "set"), ("edited", "edited")])
def test_healing_loads_the_acl_file_only_if_it_was_edited(start_cluster, tmp_path, file, valid):
    path = tmp_path / "users.acl"
    path.write_text("user app on >first\n")
    cluster = start_cluster(CACHE | {"aclfile": path})
    leader = cluster.leader()
    if file == "deployed":
        path.write_text("user app on >first\nuser other on >first\n")
    if file in ("saved", "reverted"):
        ok(leader.command("ACL", "SETUSER", "app", "resetpass", ">saved"))
        ok(leader.command("ACL", "SAVE"))
    ok(leader.command("ACL", "SETUSER", "app", "resetpass", ">set"))
    wait_equal(cluster.servers)
    if file == "edited":  # The survivor cannot tell whether it has missed an ACL LOAD.
        path.write_text("user app on >edited\n")
    if file == "reverted":  # A restarted container has the file of its image again.
        path.write_text("user app on >first\n")
    restart_at_once(cluster.servers[:2])
    cluster.wait_serving()
    for node in cluster.servers:
        passwords = ("first", "saved", "set", "edited")
        assert [word for word in passwords if node.ask("AUTH", "app", word) == "OK"] == [valid]


def test_an_operator_cannot_recover_the_stale_keys_of_a_survivor(start_cluster):
    cluster = start_cluster(CACHE)
    survivor, *lost = cluster.servers
    ok(survivor.command("SET", "key", "old"))
    for node in lost:
        node.kill()
    wait_condition(survivor, "no-quorum")
    assert "may hold deleted values" in refusal(try_recover([survivor], "--yes"))
    recover([survivor], "--empty")
    wait_until("the survivor serves", lambda: survivor.ask("DBSIZE") == 0)


def test_a_cache_that_has_lost_every_node_is_created_again(start_cluster):
    cluster = start_cluster(CACHE)
    ok(cluster.leader().command("SET", "key", "old"))
    restart_at_once(cluster.servers)
    assert cluster.wait_serving().command("GET", "key") is None


@pytest.mark.slow
def test_a_learner_that_has_missed_the_new_generation_drops_its_keys_and_rejoins(start_cluster):
    cluster = start_with_learner(start_cluster)
    *voters, learner = cluster.servers
    ok(cluster.leader().command("SET", "key", "old"))
    wait_equal(cluster.servers)
    learner.pause()
    restart_at_once(voters[1:])
    wait_until("the voters serve", lambda: voters[0].ask("SET", "new", 1) == "OK")
    learner.resume()
    wait_until("the learner has the new data", lambda: learner.ask("MGET", "key", "new") == [None, b"1"])
    succeeded(ctl("status", "--wait", node=voters[0]))


@pytest.mark.slow
def test_a_learner_that_survives_alone_starts_the_cache_again(start_cluster):
    cluster = start_with_learner(start_cluster)
    ok(cluster.leader().command("SET", "key", "old"))
    restart_at_once(cluster.servers[:3])
    assert cluster.wait_serving().command("GET", "key") is None


@pytest.mark.slow
def test_a_durable_member_keeps_the_others_from_emptying_the_cluster(start_cluster):
    cluster = start_cluster(CACHE)
    survivor, lost, durable = cluster.servers
    del durable.args["storage.backend"]
    restart_at_once([lost, durable])
    await_obstacle(survivor, f"127.0.0.1:{durable.raft_port} does not run in cache mode")
    assert survivor.status()["generation"] == 1
