"""Follows docs/guides/shards.md from an unsharded cluster to two shards, with the clients of redis-py."""
import redis
from redis.cluster import RedisCluster

from testing import paths
from testing.ctl import ctl, succeeded
from testing.events import add_rule
from testing.ports import free_port
from testing.runbook import Machines, Page, example_conf, follow
from testing.server import Server
from testing.shards import start_uninitialized

CLUSTER_MODE = {"cluster-enabled": "yes", "raft.bootstrap": "no"}
KEYS = [f"key{i}" for i in range(50)]


def guide_step(number):
    """Returns the commands under a numbered heading of the guide."""
    text = (paths.ROOT / "docs/guides/shards.md").read_text()
    return Page(text.split(f"\n### {number}. ")[1].partition("\n#")[0] + "\n").steps


class Counters:
    """Increments KEYS through any client, and checks that no increment is lost or repeated."""

    def __init__(self):
        self.count = 0

    def increment(self, client):
        self.count += 1
        assert [client.incr(key) for key in KEYS] == [self.count] * len(KEYS)


def add_shard(member, counters, client, args=None):
    """Adds a second shard, and checks that the client, which is connected already, follows the keys."""
    new = Server(CLUSTER_MODE | {"raft.port": free_port()} | (args or {}), tls=False)
    succeeded(ctl("shard", "add", *start_uninitialized([new]), node=member))
    counters.increment(client)
    assert len(client.get_primaries()) == 2 and 0 < new.command("DBSIZE") < len(KEYS)


def test_cluster_serves_both_kinds_of_clients_on_its_way_to_shards(tmp_path):
    machines = Machines(tmp_path, example_conf())
    machines.start_cluster()
    follow(machines, "start", 1, "kiwi-ctl status --wait", ["the cluster is healthy"])
    counters = Counters()
    with redis.Redis(port=machines.servers[1].port) as standalone:
        for step in guide_step(1):
            counters.increment(standalone)
            follow(machines, *step)
        client = RedisCluster("127.0.0.1", machines.servers[3].port)
        for either in (client, standalone):
            counters.increment(either)
    with client:
        for step in guide_step(3):
            follow(machines, *step)
            counters.increment(client)
        add_shard(machines.servers[1], counters, client, args={"raft.secret-file": tmp_path / "1/etc/kiwi/secret"})


def test_a_rule_for_events_without_a_hash_tag_prevents_shards(start_node):
    node = start_node(tls=False)
    add_rule(node.command, "log", "session:")
    node.stop()
    node.args |= CLUSTER_MODE | {"raft.port": free_port()}
    new = Server(CLUSTER_MODE | {"raft.port": free_port()}, tls=False)
    assert "lacks the hash tag" in ctl("shard", "add", *start_uninitialized([new]), node=node.start()).stderr


def test_single_node_serves_both_kinds_of_clients_on_its_way_to_shards(start_node):
    node, counters = start_node(tls=False), Counters()
    with redis.Redis(port=node.port) as standalone:
        counters.increment(standalone)
    node.stop()
    node.args |= CLUSTER_MODE | {"raft.port": free_port()}
    node.start()
    with redis.Redis(port=node.port) as standalone, RedisCluster("127.0.0.1", node.port) as client:
        for either in (standalone, client):
            counters.increment(either)
        add_shard(node, counters, client)
