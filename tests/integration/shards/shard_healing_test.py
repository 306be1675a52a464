"""The shards of a cache heal without an operator, and one command creates them again after the loss of every node."""
import pytest

from testing.cluster import wait_condition
from testing.ctl import ctl, on_raft_ports, refusal, succeeded
from testing.resp import ok
from testing.shards import shard_status, start_uninitialized
from testing.wait import wait_until

CACHE = {"storage.backend": "memory"}


def restart_at_once(nodes):
    for node in nodes:
        node.kill()
    start_uninitialized(nodes)


def create(shards, *flags):
    words, env = on_raft_ports(shards.servers, *flags, "create", "--shards", len(shards.clusters))
    return ctl(*words, env=env)


def read(cluster, key):
    """Waits until the shard serves, and returns the key's value."""
    def attempt():
        replies = (node.ask("MGET", key) for node in cluster.servers)
        return next((reply for reply in replies if isinstance(reply, list)), None)
    return wait_until(f"the shard of {key} serves", attempt)[0]


# Each case lists how many nodes each shard loses at once.
@pytest.mark.parametrize("nodes, losses", [
    (1, (0, 1)),
    pytest.param(1, (1, 0), marks=pytest.mark.slow),
    pytest.param(1, (1, 1, 0), marks=pytest.mark.slow),
    pytest.param(3, (2, 0), marks=pytest.mark.slow),
    pytest.param(3, (2, 2), marks=pytest.mark.slow),
    pytest.param(3, (3, 2), marks=pytest.mark.slow)])
def test_the_shards_that_have_lost_quorum_start_again_without_keys(start_shards, nodes, losses):
    shards = start_shards(len(losses), nodes, args=CACHE)
    keys = [shards.key_on(index) for index in range(len(losses))]
    owners = shards.owners()
    for key in keys:
        ok(shards.command("SET", key, "old"))
    ok(shards.admin("ACL", "SETUSER", "app", "on", ">secret"))
    wait_until("all nodes know the user", lambda: all(n.ask("AUTH", "app", "secret") == "OK" for n in shards.servers))
    restart_at_once([node for cluster, count in zip(shards.clusters, losses) for node in cluster.servers[:count]])

    for cluster, count, key in zip(shards.clusters, losses, keys):
        if count:
            wait_condition(cluster.servers[0], "cache-emptied")
        assert read(cluster, key) == (None if count else b"old")
        assert cluster.leader().command("AUTH", "app", "secret") == "OK"
    shards.await_agreement()
    assert shards.owners() == owners


def test_one_command_creates_the_shards_again_only_if_no_node_is_left(start_shards):
    shards = start_shards(2, 1, args=CACHE)
    first, second = shards.servers
    assert "the nodes form cluster" in succeeded(create(shards))

    second.pause()
    restart_at_once([first])
    assert "does not answer" in refusal(create(shards, "--timeout", 1))
    assert first.status()["state"] == "uninitialized"

    restart_at_once([second, first])
    assert "created cluster" in succeeded(create(shards))
    assert [shard["id"] for shard in shard_status(first)["shards"]] == [1, 2]
    assert len({node[1] for _, _, node, *_ in first.command("CLUSTER", "SLOTS")}) == 2, "both shards have slots"


def test_create_refuses_shards_of_unequal_size():
    assert "same number" in refusal(ctl("create", "--shards", 2, "127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"))
