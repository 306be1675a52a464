"""A data directory that was put back from an older copy has no detectable damage, yet it must destroy nothing."""
import shutil

import pytest

from testing.cluster import STEADY
from testing.ctl import ctl, recover
from testing.shards import await_state
from testing.wait import wait_until


def part(node):
    return node.status().get("part")


def save_copy(node, copy):
    node.stop()
    shutil.copytree(node.folder, copy)
    node.start()


def put_back(node, copy):
    node.kill()
    shutil.rmtree(node.folder)
    shutil.copytree(copy, node.folder)
    node.start(wait=False)


def write_keys(node):
    for i in range(20):
        wait_until("the write is acknowledged", lambda i=i: node.ask("SET", f"key{i}", i) == "OK")


def test_a_follower_with_an_older_copy_catches_up(start_cluster, tmp_path):
    cluster = start_cluster()
    follower = cluster.followers()[0]
    save_copy(follower, tmp_path / "copy")
    write_keys(follower)
    put_back(follower, tmp_path / "copy")
    wait_until("it has all writes", lambda: follower.ask("DBSIZE") == 20)
    wait_until("it votes again", lambda: part(follower) == "voter")


@pytest.mark.slow
def test_an_intact_node_keeps_its_writes_until_a_recovery(start_cluster, tmp_path):
    cluster = start_cluster(STEADY)
    intact = cluster.leader()
    rolled_back, behind = cluster.followers()
    save_copy(rolled_back, tmp_path / "copy")
    behind.stop()
    write_keys(intact)
    intact.kill()
    put_back(rolled_back, tmp_path / "copy")
    behind.start(wait=False)
    wait_until("the two continue", lambda: behind.ask("SET", "later", 1) == "OK")
    intact.start(wait=False)

    wait_until("it reports the divergence", lambda: part(intact) == "log_diverged")
    assert "kiwi-ctl recover" in await_state(intact, "needs-recovery")
    assert intact.status()["commit_index"] > 10
    assert "has writes that the leader lacks" in ctl("replace", "--yes", intact.id, node=behind).stderr
    recover(cluster.servers, "--from-node", intact.id)
    cluster.wait_serving()
    assert behind.ask("MGET", "key19", "later") == [b"19", None]
