"""The balancer scores nodes, moves slots and leaders, and replaces dead members."""
import pytest

from testing.cluster import create
from testing.resp import as_dict, ok
from testing.server import FAULTS
from testing.shards import SLOTS, raft_address, shard_status, slot_counts, start_uninitialized
from testing.wait import wait_until

QUICK = {"shard.rest-ms": 100, "shard.ill-after-ms": 500, "shard.replace-after-ms": 1000}


def rows(shards, *command, index=0):
    reply = shards.admin("SHARD", *command, index=index)
    assert isinstance(reply, list), reply
    return [{name: value.decode() if isinstance(value, bytes) else value for name, value in as_dict(row).items()}
            for row in reply]


def members(shards):
    return {node["id"]: node["voter"] for node in shard_status(shards.leader(0))["shards"][0]["nodes"]}


def add_spare(shards, args=None):
    spare = shards.new_cluster(1, args).servers[0]
    ok(shards.admin("SHARD", "SPARE", "ADD", *start_uninitialized([spare])))
    return spare


def test_new_shard_gets_its_share_and_a_draining_one_is_emptied(start_shards):
    shards = start_shards(shards=2, balanced=False, args=QUICK)
    keys = [f"key{i}" for i in range(100)]
    for key in keys:
        ok(shards.command("SET", key, key))

    # Plans change nothing while the balancer is off. Any node answers.
    [step] = rows(shards, "PLAN", "SLOTS", index=1)
    assert (step["action"], step["source"], step["target"]) == ("migrate", 1, 2)
    assert step["bytes"] > 0 and step["slots"].endswith("-16383")
    assert "because shard 2 has no slots" in step["description"]
    wait_until("the next action is that migration", lambda: rows(shards, "PLAN") == [step])
    # The spare's state changes only in a round of the balancer.
    spare = add_spare(shards)
    wait_until("the spare is ready", lambda: rows(shards, "SPARE", "LIST")[0]["state"] == "ready")
    create([spare])
    wait_until("the balancer has run", lambda: rows(shards, "SPARE", "LIST")[0]["state"] == "unusable")
    assert slot_counts(shards.leader(0)) == {1: SLOTS, 2: 0}
    assert shards.leader(0).command("CLUSTER", "GETSLOTMIGRATIONS") == []

    ok(shards.admin("SHARD", "SPARE", "REMOVE", raft_address(spare)))
    for used in spare, shards.leader(1):
        assert "cannot be a spare" in shards.admin("SHARD", "SPARE", "ADD", raft_address(used))
    assert rows(shards, "SPARE", "LIST") == []

    ok(shards.admin("SHARD", "BALANCER", "ON", index=1))
    wait_until("the new shard has its share", lambda: abs(slot_counts(shards.leader(0))[2] - SLOTS / 2) < SLOTS / 40)
    assert rows(shards, "PLAN", "SLOTS") == []
    ok(shards.admin("SHARD", "DRAIN", 2))
    wait_until("the draining shard is empty", lambda: slot_counts(shards.leader(0)) == {1: SLOTS, 2: 0})
    assert [shards.command("GET", key) for key in keys] == [key.encode() for key in keys]


def test_balancer_starts_nothing_while_a_shard_does_not_serve(start_shards):
    shards = start_shards(shards=3, balanced=False, args=QUICK)
    shards.leader(2).kill()
    wait_until("the plan names the obstacle",
               lambda: rows(shards, "PLAN") == [{"action": "wait", "description": "shard 3 does not serve"}], pause=0.1)


@pytest.mark.slow
def test_ill_node_scores_low_and_dead_one_is_replaced(start_shards):
    shards = start_shards(shards=1, nodes=3, args=QUICK | FAULTS | {"raft.fsync": "always", "availability-zone": "a"})
    victim = shards.clusters[0].followers()[0]

    def victim_is_ill(reason):
        shards.command("INCR", "writes")
        health = next(row for row in rows(shards, "HEALTH") if row["node"] == victim.id)
        return health["score"] < 50 and reason in health["reason"] and health

    assert victim.command("FAULT.INJECT", "slow-disk", 700)
    health = wait_until("the slow disk shows", lambda: victim_is_ill("for a sync"), pause=0.2)
    assert (health["shard"], health["address"], health["zone"]) == (1, raft_address(victim), "a")
    assert health["host"]
    assert victim.command("FAULT.INJECT", "fsync-error")
    health = wait_until("the failing disk shows", lambda: victim_is_ill("log cannot be written"), pause=0.2)
    assert health["score"] == 0

    victim.kill()
    spare = add_spare(shards)
    ok(shards.admin("SHARD", "BALANCER", "ON"))
    expected = {node: 1 for node in {1, 2, 3, 4} - {victim.id}}
    wait_until("the spare has replaced the dead node",
               lambda: members(shards) == expected and not rows(shards, "SPARE", "LIST"), 90, 0.1)
    digest = shards.leader(0).command("DEBUG", "DIGEST")
    wait_until("the spare has the data", lambda: spare.ask("DEBUG", "DIGEST") == digest)


@pytest.mark.slow
def test_replicas_and_leaders_spread_over_hosts(start_shards):
    shards = start_shards(shards=2, nodes=3, args=QUICK | {"raft.replication-factor": 3})
    # Both leaders run on the host "a", and so does a follower of the second shard.
    for cluster, names in zip(shards.clusters, ("abc", "aab")):
        for server, host in zip([cluster.leader(), *cluster.followers()], names):
            ok(server.command("CONFIG", "SET", "shard.host", host))

    def hosts(shard):
        return {row["node"]: row["host"] for row in rows(shards, "HEALTH") if row["shard"] == shard}

    def leader_hosts():
        return {hosts(shard["id"]).get(shard["leader"]) for shard in shard_status(shards.leader(0))["shards"]}

    wait_until("all hosts are reported", lambda: sorted([*hosts(1).values(), *hosts(2).values()]) == list("aaabbc"))
    add_spare(shards, {"shard.host": "c"})
    ok(shards.admin("SHARD", "BALANCER", "ON"))
    wait_until("the second shard has three hosts", lambda: sorted(hosts(2).values()) == list("abc"), 90, 0.1)
    wait_until("the leaders have different hosts", lambda: len(leader_hosts() - {None}) == 2, 60, 0.1)
    wait_until("nothing is left to do", lambda: rows(shards, "PLAN") == [])


@pytest.mark.slow
def test_next_first_leader_replaces_the_dead_one_by_a_restarted_spare(start_shards):
    shards = start_shards(shards=1, nodes=3, args=QUICK)
    spare = add_spare(shards)
    spare.kill()
    wait_until("the spare is missed", lambda: rows(shards, "SPARE", "LIST")[0]["state"] == "unusable")
    ok(shards.admin("SHARD", "BALANCER", "ON"))
    victim = shards.leader(0)
    victim.kill()
    wait_until("the plan names the obstacle", lambda: "is dead, and no spare" in str(rows(shards, "PLAN")), pause=0.1)
    spare.start(wait=False)
    expected = {node: 1 for node in {1, 2, 3, 4} - {victim.id}}
    wait_until("the spare has replaced the dead node", lambda: members(shards) == expected, 90, 0.1)
