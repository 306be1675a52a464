"""A planted divergence is detected, contained and repaired as docs/guides/recover.md says."""
import itertools
import shutil

import pytest

from testing.cluster import STEADY, wait_condition, wait_equal
from testing.ctl import ctl, succeeded, try_recover
from testing.resp import error_of, info, ok
from testing.wait import wait_until

pytestmark = pytest.mark.probed

QUICK = {"raft.checksum-interval-ms": 50}
PLANTED = "planted-divergence"


def state(node):
    return node.status().get("divergence")


def wait_state(nodes, wanted):
    wait_until(f"{nodes} report {wanted}", lambda: all(state(node) == wanted for node in nodes), pause=0.05)


def has_evidence(node):
    return (node.folder / "diverged.checkpoint").exists()


def plant(node):
    ok(node.command("DEBUG", "DIVERGE"))
    numbers = itertools.count()

    def planted():
        node.ask("SET", "trigger", next(numbers))
        return node.ask("EXISTS", PLANTED) == 1 or has_evidence(node)
    wait_until("the node has written the planted key", planted, pause=0.05)


def wait_healthy(cluster):
    wait_state(cluster.servers, "none")
    cluster.wait_serving()
    wait_equal(cluster.servers)
    wait_until("the checksums are equal", lambda: len({node.status()["checksum"] for node in cluster.servers}) == 1)


@pytest.mark.smoke
def test_a_diverged_follower_stops_serving_until_it_is_repaired(start_cluster, tmp_path):
    cluster = start_cluster(QUICK | STEADY)
    leader, follower = cluster.leader(), cluster.followers()[0]
    assert "no divergence alarm" in error_of(follower.command("RAFT.DIVERGENCE", "REPAIR"))
    plant(follower)
    wait_state([follower], "diverged")
    assert error_of(follower.command("GET", "trigger")).startswith("LOADING")
    assert error_of(follower.command("RAFT.FETCH_BACKUP", 0))
    wait_until("the evidence is kept", lambda: has_evidence(follower))
    wait_until("the leader accepts writes", lambda: leader.ask("SET", "later", 1) == "OK")

    follower.kill()
    check = ctl("check", follower.folder)
    assert check.returncode == 1 and "has diverged" in check.stderr
    assert "has diverged" in succeeded(ctl("salvage", follower.folder, tmp_path / "salvaged"))

    # Without peers, only the stored mark can tell the node.
    for node in cluster.alive():
        node.pause()
    follower.start(wait=False)
    assert wait_until("the node answers", lambda: state(follower)) == "diverged"
    for node in cluster.servers:
        node.resume()

    ok(follower.command("RAFT.DIVERGENCE", "REPAIR"))
    wait_healthy(cluster)
    assert follower.command("MGET", PLANTED, "later") == [None, b"1"]
    assert has_evidence(follower)


def test_a_diverged_leader_hands_over_and_repairs_itself(start_cluster):
    cluster = start_cluster(QUICK | STEADY | {"raft.auto-repair-divergence": "yes"})
    leader = cluster.leader()
    plant(leader)
    wait_until("the evidence is kept", lambda: has_evidence(leader))
    wait_healthy(cluster)
    assert leader.command("EXISTS", PLANTED) == 0
    assert [node for node in cluster.servers if has_evidence(node)] == [leader]


def test_without_a_majority_writes_wait_for_the_operator(start_cluster):
    cluster = start_cluster(QUICK | STEADY)
    absent = cluster.followers()[0]
    absent.kill()
    leader, follower = cluster.leader(), cluster.followers()[0]
    plant(follower)
    wait_state(cluster.alive(), "disputed")
    for node in cluster.alive():
        assert error_of(node.command("SET", "a", 1)).startswith("MISCONF")
        wait_condition(node, "disputed")
    ok(leader.command("RAFT.DIVERGENCE", "REPAIR"))
    wait_state(cluster.alive(), "none")
    wait_until("the old leader has the chosen data", lambda: leader.ask("EXISTS", PLANTED) == 1)

    # The third node never wrote the key, so it must take the chosen data, too.
    absent.args["raft.auto-repair-divergence"] = "yes"
    absent.start(wait=False)
    wait_until("the third node has the chosen data", lambda: absent.ask("EXISTS", PLANTED) == 1)
    wait_healthy(cluster)


@pytest.mark.slow
def test_a_diverged_last_survivor_can_be_recovered(start_cluster):
    cluster = start_cluster(QUICK | STEADY)
    survivor = cluster.followers()[0]
    plant(survivor)
    wait_state([survivor], "diverged")
    lost = [node for node in cluster.servers if node is not survivor]
    for node in lost:
        node.kill()
    for node in lost:
        shutil.rmtree(node.folder)
        node.start(wait=False)
    wait_until("they are uninitialized", lambda: all(node.status().get("state") == "uninitialized" for node in lost))
    assert "has diverged" in try_recover([survivor], "--yes", "--timeout", 3).stdout
    wait_until("it accepts its data", lambda: survivor.ask("RAFT.DIVERGENCE", "ACCEPT") == "OK")
    wait_healthy(cluster)


@pytest.mark.probed(writes=False)
def test_a_single_node_reports_a_replay_that_differs(start_node):
    node = start_node({"raft.checksum-interval-ms": 0})
    plant(node)
    with node.client() as client:
        def progress():
            fields = info(client)
            return int(fields["raft_applied_index"]), fields["rdb_changes_since_last_save"]
        index, changes = progress()
        ok(client.command("CONFIG", "SET", "raft.checksum-interval-ms", 1))
        wait_until("a check is logged", lambda: progress()[0] > index)
        ok(client.command("SET", "last", 1))
        assert progress()[1] == str(int(changes) + 1), "a check must not count as a change"
    node.kill()
    node.start()
    assert state(node) == "disputed"
    assert error_of(node.command("SET", "a", 1)).startswith("MISCONF")
    assert node.command("GET", "last") == b"1"

    # The evidence is a new checkpoint, so the next start replays no check.
    wait_until("the evidence is kept", lambda: has_evidence(node))
    node.kill()
    node.start()
    assert state(node) == "disputed"
    assert "no other voter" in error_of(node.command("RAFT.DIVERGENCE", "REPAIR"))
    ok(node.command("RAFT.DIVERGENCE", "ACCEPT"))
    ok(node.command("SET", "a", 1))
    node.kill()
    node.start()
    assert state(node) == "none"
