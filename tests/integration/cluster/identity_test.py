"""Only a join token makes a disk a member: bootstrap, cloning, replacing, and the states of conditions.md."""
import re
import shutil

import pytest

from testing.cluster import STEADY, Cluster, wait_equal, wait_state
from testing.ctl import ctl, succeeded
from testing.exposition import health, scrape
from testing.ports import free_port
from testing.resp import RespError, fetch_backup, ok
from testing.server import FAULTS, Server
from testing.suites import slow_except
from testing.wait import wait_until


@pytest.fixture
def cluster(start_cluster):
    cluster = start_cluster(STEADY)
    ok(cluster.leader().command("SET", "key", "kept"))
    return cluster


def address(node):
    return f"127.0.0.1:{node.raft_port}"


def wipe(node):
    node.kill()
    shutil.rmtree(node.folder)


def wait_whole(cluster):
    """Waits until all members vote, and have the key."""
    wait_until("all vote", lambda: cluster.voters() == set(cluster.nodes))
    for node in cluster.servers:
        wait_until(f"{node} has the key", lambda: node.ask("GET", "key") == b"kept")


def replace(cluster, *args):
    wait_until("the leader replaces the member", lambda: cluster.leader().ask("RAFT.NODE", "REPLACE", *args) == "OK")


def quarantined(node):
    return (node.folder / "quarantine").is_dir()


def test_clusters_with_one_configuration_share_no_id_and_no_hash_seed():
    cluster, ids, orders = Cluster(), set(), []
    for _ in range(2):
        ok(cluster.start().leader().command("MSET", *(f"{{tag}}{i // 2}" for i in range(400))))
        order, *others = (node.command("KEYS", "*") for node in cluster.servers)
        assert others == [order] * 2
        orders.append(order)
        ids.add(cluster.leader().status()["cluster_id"])
        for node in cluster.servers:
            wipe(node)
    assert len(ids) == 2 and orders[0] != orders[1]


@pytest.mark.slow
def test_a_node_of_a_new_cluster_does_not_join_the_cluster_that_calls_its_address(cluster):
    former = cluster.followers()[0]
    former.stop()
    new = Cluster()
    heir = new.nodes[former.id]
    for node in new.servers:
        node.args["raft.initial-members"] = node.args["raft.initial-members"].replace(address(heir), address(former))
    heir.args["raft.port"] = former.raft_port
    wait_state(heir.start(wait=False), "uninitialized", "no listed peer belongs to it")
    for node in set(new.servers) - {heir}:
        wait_state(node.start(wait=False), "uninitialized")
    assert heir.command("GET", "key").startswith("LOADING uninitialized")

    ok(cluster.leader().command("RAFT.NODE", "REMOVE", former.id))
    new.wait_serving()
    assert heir.command("GET", "key") is None
    assert cluster.leader().command("GET", "serving") is None


@pytest.mark.slow
def test_a_wiped_member_of_a_clone_comes_back(cluster, tmp_path):
    succeeded(ctl("backup", tmp_path / "backup", node=cluster.leader()))
    for node in cluster.servers:
        wipe(node)
    for node in cluster.servers:
        node.start(wait=False, command=[*node.command_line(), "--restore-from", tmp_path / "backup"])
    wait_whole(cluster)
    wipe(cluster.nodes[3])
    cluster.nodes[3].start()
    wait_whole(cluster)


def test_a_clone_takes_the_configured_password(start_node, tmp_path):
    original = start_node()
    ok(original.command("SET", "key", "kept"))
    with original.client() as client:
        ok(client.command("CONFIG", "SET", "requirepass", "stolen"))
        backup = fetch_backup(client, tmp_path / "monday")
    clone = Cluster({"requirepass": "new", "restore-from": backup})

    def read(node, password):
        try:
            with node.client() as client:
                return client.pipeline([["AUTH", password], ["GET", "key"]])[1]
        except OSError:
            return None

    for node in clone.servers:
        node.start(wait=False)
    for node in clone.servers:
        wait_until("the new password works", lambda: read(node, "new") == b"kept")
        assert isinstance(read(node, "stolen"), RespError)


def test_replace_fences_the_disk_of_a_dead_member(cluster):
    dead = cluster.followers()[0]
    dead.kill()
    replace(cluster, dead.id)
    assert cluster.leader().members()[dead.id] == "learner"
    wait_state(dead.start(wait=False), "fenced", "kiwi-ctl replace")
    ok(cluster.claimed_leader().command("RAFT.NODE", "REPLACE", dead.id))
    wait_whole(cluster)
    assert quarantined(dead)


@pytest.mark.parametrize("leads", slow_except(True, [False, True]))
def test_replace_gives_a_running_member_a_new_disk(cluster, leads):
    node = cluster.leader() if leads else cluster.followers()[0]
    replace(cluster, node.id)
    wait_until("it has set its data aside", lambda: quarantined(node))
    wait_whole(cluster)
    wait_equal(cluster.servers)


def test_replace_moves_a_member_to_an_uninitialized_node(cluster):
    old, new = cluster.followers()[0], cluster.new_node().start(wait=False)
    wait_state(new, "uninitialized")
    replace(cluster, old.id, address(new))
    cluster.nodes[old.id] = new
    wait_whole(cluster)
    assert new.status()["node_id"] == old.id
    wait_state(old, "fenced")


@pytest.mark.slow
def test_replace_keeps_the_disk_of_a_node_that_asks_meanwhile(start_cluster):
    cluster = start_cluster(STEADY | FAULTS)
    leader, (old, other) = cluster.leader(), cluster.followers()
    ok(leader.command("SET", "key", "kept"))
    old.kill()
    new = cluster.nodes[old.id] = cluster.new_node()
    new.args["raft.initial-members"] = ",".join(f"{node.id}@{address(node)}" for node in cluster.servers)
    wait_state(new.start(wait=False), "uninitialized", "no member at")
    ok(other.command("FAULT.INJECT", "delay", 250, "from", leader.id))  # The node asks during a slow commit.
    succeeded(ctl("replace", "--yes", old.id, address(new), node=leader))
    wait_whole(cluster)


@pytest.mark.parametrize("step", ["remove", "replace"])
def test_a_fenced_node_comes_back_as_it_advises(cluster, step):
    leader, gone = cluster.leader(), cluster.followers()[0]
    gone.kill()
    ok(leader.command("RAFT.NODE", step, gone.id))
    ok(leader.command("RAFT.NODE", "ADD", 4, "127.0.0.1:1"))  # Uses an id that the node takes for free.
    ok(leader.command("RAFT.NODE", "REMOVE", 4))
    wait_state(gone.start(wait=False), "fenced", "kiwi-ctl replace")
    advice = re.search(r"run kiwi-ctl (.*) against", gone.status()["write_fault"])[1]
    assert "is a voter" in succeeded(ctl("--yes", *advice.split(), node=gone))
    wait_until("it has the data", lambda: gone.ask("GET", "key") == b"kept")
    assert gone.status()["node_id"] == (5 if step == "remove" else gone.id)


def test_replace_refuses_to_lose_data(cluster):
    leader, (first, second) = cluster.leader(), cluster.followers()
    outsider = Server({"raft.port": free_port(), "raft.bootstrap": "yes"}).start()
    assert "another cluster" in leader.command("RAFT.NODE", "REPLACE", first.id, address(outsider))
    assert f"is node {second.id}" in leader.command("RAFT.NODE", "REPLACE", first.id, address(second))
    assert "only voter" in outsider.command("RAFT.NODE", "REPLACE", 1)
    assert "another cluster" in ctl("replace", "--yes", address(outsider), node=leader).stderr
    assert cluster.voters() == set(leader.members()) == set(cluster.nodes)


def test_a_copy_of_a_member_does_not_displace_it(cluster):
    leader, original = cluster.leader(), cluster.followers()[0]
    copy = Server(original.args | {"raft.port": free_port()})
    original.pause()
    shutil.copytree(original.folder, copy.folder, dirs_exist_ok=True)
    original.resume()
    copy.start(wait=False)
    ok(leader.command("SET", "key", "new"))
    wait_until("the copy answers", copy.status)
    assert isinstance(copy.command("GET", "key"), RespError)
    assert original.command("GET", "key") == b"new"
    assert leader.members("address")[original.id] == address(original)


def uninitialized(cluster, node):
    for other in cluster.servers:
        other.kill()
    shutil.rmtree(node.folder)
    node.start(wait=False)


def waiting(cluster, node):
    """The node gets its join token, but no snapshot reaches it."""
    wipe(node)
    for other in cluster.alive():
        ok(other.command("FAULT.INJECT", "partition", "from", other.id, "to", node.id))
    node.start(wait=False)


def needs_recovery(cluster, node):
    """The node has lost its log, and has no peer to repair it from."""
    for other in cluster.followers():
        ok(cluster.leader().command("RAFT.NODE", "REMOVE", other.id))
    node.stop()
    shutil.rmtree(node.folder / "log")
    node.start(wait=False)


def fenced(cluster, node):
    ok(cluster.leader().command("RAFT.NODE", "REMOVE", node.id))


@pytest.mark.parametrize("cause", [uninitialized, waiting, needs_recovery, fenced])
def test_each_state_has_one_name_everywhere(start_cluster, cause):
    cluster, state = start_cluster(STEADY | FAULTS, metrics=True), cause.__name__.replace("_", "-")
    node = cluster.leader() if cause is needs_recovery else cluster.followers()[0]
    assert "generation 1," in succeeded(ctl("status", node=node))
    assert list(scrape(node.metrics_port)["kiwi_raft_generation"].samples.values()) == [1]
    cause(cluster, node)
    wait_state(node, state, "kiwi-ctl" if cause is not uninitialized else "does not answer")
    assert node.command("GET", "key").startswith(f"LOADING {state}: ")
    code, text = health(node)
    assert code == 503 and text.startswith(f"{state}: ")
    samples = scrape(node.metrics_port)["kiwi_node_state"].samples
    assert [dict(labels)["state"] for (_, labels), number in samples.items() if number] == [state]
    status = ctl("status", node=node)
    assert status.returncode in (1, 3) and f"unavailable: {state} on node" in status.stdout
