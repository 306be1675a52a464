"""Every release writes random data, and this build takes over its directories. deps/releases.sh builds the releases."""
import pytest

import golden_data
from golden_logs import FLOOD, await_checksum, checkpoint, note, observe, publications, send
from testing import paths
from testing.cluster import wait_equal
from testing.command_generator import KEYS, Generator
from testing.ctl import ctl, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import ok
from testing.server import LOG_ENGINES, Server
from testing.shards import SLOTS
from testing.upgrades import HOLD, LEVEL, VERSIONS, feature_level, released
from testing.wait import wait_until

pytestmark = [pytest.mark.suite("durability"), pytest.mark.heavy]


def write_at_random(nodes, seed, count):
    """Sends `count` commands, scripts and transactions through the nodes. Replies inside scripts are stored too."""
    generator = Generator(seed)
    chance = generator.random
    clients = [node.client() for node in nodes]

    def command():
        words = generator.command()
        if words[0].lower() in (b"flushall", b"flushdb", b"swapdb") and chance.random() < 0.9:
            return command()
        return ("EVAL", golden_data.FOLD, 0, *words) if chance.random() < 0.3 else words

    for number in range(count):
        client = chance.choice(clients)
        if chance.random() < 0.8:
            client.command(*command())
            continue
        steps = [("WATCH", *chance.sample(KEYS, 3)), *(command() for _ in range(chance.randrange(4))),
                 *([("EVAL", FLOOD, 0, "{t}")] if chance.random() < 0.02 else []), ("WATCH", chance.choice(KEYS)),
                 ("MULTI",), ("RPUSH", "committed", number), *(command() for _ in range(chance.randrange(4))),
                 ("EXEC",)]
        client.pipeline(steps) if chance.random() < 0.5 else send(client, *steps)
    send(clients[0], note("replies", "GET", "replies"), note("committed", "LRANGE", "committed", 0, -1))
    for client in clients:
        client.close()


def replace_builds(servers, end):
    for node in servers:
        end(node)
    for node in servers:
        node.binary = paths.kiwi_server()
        node.start(wait=False)
    for node in servers:
        node.wait_ready()


def assert_upgraded(cluster):
    leader = cluster.leader()
    wait_until("the level is that of this build", lambda: feature_level(leader) == LEVEL)
    succeeded(ctl("status", "--wait", node=leader))
    wait_until("no node has a condition", lambda: not any(node.conditions() for node in cluster.servers))
    wait_equal(cluster.servers)


@pytest.mark.parametrize("backend", LOG_ENGINES)
@pytest.mark.parametrize("version", VERSIONS)
def test_random_writes_survive_a_kill_and_an_upgrade(version, backend, start_node, seed, tmp_path):
    args = {"storage.backend": backend}
    if (seed + LOG_ENGINES.index(backend) + VERSIONS.index(version)) % 2:
        args[KEY_FILE] = write_keys(tmp_path / "key", new_key())
    node = start_node(args, binary=released(version))
    write_at_random([node], f"{seed} {backend} before", 200)
    checkpoint(node)
    write_at_random([node], f"{seed} {backend}", 1000)
    await_checksum(node)
    expected = observe(node)
    for _ in ("the old files", "what the first start has left"):
        replace_builds([node], Server.kill)
        assert observe(node) == expected


@pytest.mark.parametrize("version", VERSIONS)
def test_a_password_file_that_changes_with_the_upgrade_is_in_force(version, tmp_path):
    file = tmp_path / "password"
    file.write_text("old\n")
    node = Server({"requirepass-file": file})
    build, node.binary = node.binary, released(version)
    with node.open_for("default", "old") as client:
        ok(client.command("SET", "k", "v"))
    node.stop()
    file.write_text("new\n")
    node.binary = build
    with node.open_for("default", "new") as client:
        assert client.command("GET", "k") == b"v"
        assert client.command("AUTH", "old").startswith("WRONGPASS")


@pytest.mark.parametrize("version, level", [("0.10", 1), ("0.12", 2), ("0.13", 3)])
def test_a_release_that_was_held_at_the_level_before_it_upgrades(version, level, start_node, seed):
    node = start_node({HOLD: level}, binary=released(version))
    write_at_random([node], seed, 1000)
    await_checksum(node)
    expected = observe(node)
    del node.args[HOLD]
    replace_builds([node], Server.kill)
    assert observe(node) == expected


@pytest.mark.parametrize("end", [Server.stop, Server.kill], ids=["stopped", "killed"])
@pytest.mark.parametrize("version", VERSIONS)
def test_three_nodes_come_up_as_a_healthy_cluster(version, end, start_cluster, seed):
    cluster = start_cluster(binary=released(version))
    write_at_random(cluster.servers, f"{seed} before", 200)
    late = cluster.followers()[0]
    end(late)  # A leader of this build will have to send it the rest.
    write_at_random(cluster.alive(), seed, 300)
    with cluster.leader().client() as subscriber, cluster.followers()[0].client() as client:
        ok(subscriber.command("SUBSCRIBE", "news"))
        send(client, *publications())
    await_checksum(cluster.leader())
    expected = observe(cluster.leader())
    replace_builds(cluster.servers, end)
    assert_upgraded(cluster)
    assert [observe(node) for node in cluster.servers] == [expected] * 3
    write_at_random(cluster.servers, f"{seed} after", 100)
    cluster.leader().kill()
    ok(cluster.leader().command("SET", "after a failover", 1))
    wait_equal(cluster.alive())


@pytest.mark.parametrize("version", VERSIONS)
def test_shards_come_up_and_move_slots(version, start_shards):
    shards = start_shards(binary=released(version), balanced=False)
    for number in range(200):
        ok(shards.command("SET", number, number))
    shards.migrate(0, 1, 0, SLOTS // 2)
    replace_builds(shards.servers, Server.kill)
    shards.await_agreement()
    for cluster in shards.clusters:
        assert_upgraded(cluster)
    shards.migrate(1, 0, 0, SLOTS // 4)
    assert [int(shards.command("GET", number)) for number in range(200)] == list(range(200))
