"""Rolling upgrades and their way back, with two builds that are one feature level apart."""
import re
import shutil
import signal
import subprocess

import pytest

from testing import paths
from testing.cluster import STEADY, Cluster, wait_equal, wait_state
from testing.ctl import ctl, ctl_command, succeeded, try_recover
from testing.documents import headings, pattern
from testing.mixed_load import MixedLoad
from testing.resp import RespError, error_of, ok
from testing.runbook import OPERATE, Machines, Page, example_conf, follow
from testing.server import FAULTS, Server
from testing.shards import Shards, await_migration, migrate_command
from testing.upgrades import BASE_LEVEL, HOLD, LEVEL, RELEASED_LEVEL, feature_level, next_build, restart_with
from testing.upgrades import supported_level
from testing.wait import wait_until

PREPARE, UPGRADE, ROLL_BACK, FINALIZE, BLUE_GREEN = headings(
    OPERATE, "Prepare an upgrade", "Rolling upgrade", "Roll back", "Finalize the upgrade", "Blue-green upgrade")


def steps_of(section):
    """The guide upgrades from the last release, and these tests from this build."""
    text = re.sub(rf"(level\S*?(:| = )){LEVEL - 1}\b", rf"\g<1>{LEVEL}", OPERATE.read_text())
    return [step for step in Page(text, depth=3).steps if step[0] == section]


def too_new(level):
    return f"at feature level {level + 1}, but the node supports only {level}"


def assert_refuses_to_start(server):
    """A build that is too old for the data exits with the reason. So does a newer one that is held at the old level."""
    old_level = supported_level(server) - 1
    server.stop()
    for binary, limit in ((paths.kiwi_server(), 0), (next_build(), old_level)):
        server.binary, server.args[HOLD] = binary, limit
        assert too_new(old_level) in server.refused_start()
    del server.args[HOLD]
    server.start()


def assert_not_yet(server):
    refusal = f"needs feature level {feature_level(server) + 1}"
    reply = server.command("NEXTSET", "k", "v")
    assert isinstance(reply, RespError) and refusal in reply, reply
    with server.client() as client:
        assert client.command("MULTI") == "OK"
        assert refusal in client.command("NEXTSET", "k", "v")
        assert "EXECABORT" in client.command("EXEC")
    # Every node runs this script, so the digests differ if one of them knows the command too early.
    script = "redis.call('INCR', 'scripts') return redis.call('NEXTSET', 'k', 'v')"
    assert "Unknown command" in error_of(server.command("EVAL", script, 0))


def test_a_new_command_waits_for_the_last_node(cluster, seed):
    # The leader comes last, so that newer followers forward to it meanwhile.
    order = [*cluster.followers(), cluster.leader()]
    with MixedLoad(cluster.servers, seed) as load:
        for number, server in enumerate(order):
            for old in order[number:]:
                assert "unknown command" in old.command("NEXTSET", "k", "v")
            for new in order[:number]:
                assert_not_yet(new)
            restart_with(server, next_build())
            cluster.wait_serving()
            load.await_progress()
        for number, server in enumerate(order):
            wait_until("the new command works on every node",
                       lambda s=server, n=number: s.command("NEXTSET", f"k{n}", "v") == "OK")
    for server in order:
        assert server.command("GET", "k") is None, "a refused command has no effect"
        assert [server.command("GET", f"k{n}") for n in range(3)] == [b"v"] * 3
    wait_equal(order)
    assert_refuses_to_start(order[0])


def test_the_guide_rolls_forward_and_back_under_load(tmp_path, seed):
    machines = Machines(tmp_path, example_conf())
    machines.start_cluster()
    servers = list(machines.servers.values())
    builds = {PREPARE: paths.kiwi_server(), UPGRADE: next_build(), ROLL_BACK: paths.kiwi_server()}
    with MixedLoad(servers, seed) as load:
        for section in (PREPARE, UPGRADE, ROLL_BACK, UPGRADE, FINALIZE):
            for server in servers:
                server.binary = builds.get(section, server.binary)
            for machine in [1] if section == PREPARE else machines.servers:
                for _, _, command, shown in steps_of(section):
                    follow(machines, section, machine, command, shown)
                load.await_progress()
            if section == UPGRADE:
                for server in servers:
                    assert_not_yet(server)
                assert servers[0].command("RAFT.CHECKPOINT") == "OK", "the older build must load this checkpoint"
        wait_until("the new command works", lambda: servers[2].command("NEXTSET", "k", "v") == "OK")
    wait_equal(servers)


def test_the_guide_moves_a_load_from_blue_to_green(start_cluster, seed):
    blue, green = start_cluster(STEADY), start_cluster(STEADY, binary=next_build())
    ((_, _, command, shown),) = steps_of(BLUE_GREEN)
    words = command.replace("10.0.0.1:6379", f"127.0.0.1:{blue.followers()[0].port}").split()[1:]
    assert blue.leader().command("ACL", "SETUSER", "app", "on", ">secret", "+@all", "~*") == "OK"
    with MixedLoad(blue.servers, seed) as load:
        load.await_progress()
        arguments = ctl_command(*words, node=green.servers[0])
        with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True) as importer:
            try:
                wait_until("green has the data", lambda: green.servers[0].command("DBSIZE") > 0)
                assert blue.leader().command("SET", "later", 1) == "OK"
                wait_until("green follows", lambda: green.servers[0].command("EXISTS", "later"))
                load.await_progress()
                importer.send_signal(signal.SIGUSR1)
                for expected in shown:
                    assert any(re.search(pattern(expected), line) for line in importer.stdout)
                load.await_failures()  # A node of blue that still accepted writes would keep its clients.
                load.servers = green.servers
                load.await_progress()
                for server in blue.servers:
                    server.stop()
                output = importer.communicate(timeout=120)[0]
                assert importer.returncode == 0, output
            finally:
                importer.kill()
    assert green.servers[1].command("AUTH", "app", "secret") == "OK"


def test_a_lone_server_is_upgraded_at_once_unless_its_level_is_held(node):
    assert node.command("SET", "a", "b") == "OK"
    node.args[HOLD] = supported_level(node)
    restart_with(node, next_build())
    assert_not_yet(node)
    restart_with(node, paths.kiwi_server())
    assert "unknown command" in node.command("NEXTSET", "k", "v")
    del node.args[HOLD]
    restart_with(node, next_build())
    assert node.command("NEXTSET", "k", "v") == "OK"
    assert_refuses_to_start(node)
    assert (node.command("GET", "a"), node.command("GET", "k")) == (b"b", b"v")


def test_an_older_build_refuses_a_backup_of_a_higher_level(node, tmp_path):
    level = supported_level(node)
    restart_with(node, next_build())
    assert node.command("NEXTSET", "k", "v") == "OK"
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    older = Server({"restore-from": tmp_path / "backup"})
    assert too_new(level) in older.refused_start()


def test_a_clone_waits_until_all_members_support_its_level(node, tmp_path):
    ok(node.command("SET", "k", "v"))
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    clone = Cluster()
    donor, _, older = clone.servers
    donor.args["restore-from"] = tmp_path / "backup"
    older.args[HOLD] = RELEASED_LEVEL
    for server in clone.servers:
        server.start(wait=False)
    wait_state(donor, "uninitialized", f":{older.raft_port} supports a lower feature level")
    older.stop()
    del older.args[HOLD]
    older.start(wait=False)
    wait_until("the member has the data", lambda: older.ask("GET", "k") == b"v")


def test_a_recovery_does_not_lower_the_level(cluster):
    survivor, older, lost = cluster.servers
    ok(survivor.command("SET", "a", 1))
    for node in (older, lost):
        node.kill()
    shutil.rmtree(older.folder)
    older.args[HOLD] = LEVEL - 1
    older.start(wait=False)
    wait_until("the older node answers", older.status)
    refused = try_recover([survivor, older], "--yes")
    assert refused.returncode != 0 and too_new(LEVEL - 1) in refused.stderr, refused
    assert feature_level(survivor) == LEVEL


def test_new_nodes_start_at_the_level_of_their_build(node, start_cluster):
    assert feature_level(node) == supported_level(node) == LEVEL
    for server in start_cluster(STEADY, binary=next_build()).servers:
        assert feature_level(server) == supported_level(server) == LEVEL + 1


@pytest.mark.smoke
def test_a_level_below_the_lowest_is_refused():
    assert f"a level of at least {BASE_LEVEL}" in Server({HOLD: BASE_LEVEL - 1}).refused_start()


def test_only_a_node_that_has_caught_up_blames_the_feature_level(start_cluster):
    """The level of a node that lags, such as a new member, may be lower than that of its cluster."""
    args = STEADY | {HOLD: LEVEL, **FAULTS, "raft.leader-wait-ms": 500}
    follower = start_cluster(args, binary=next_build()).followers()[0]
    wait_until("the follower refuses the command", lambda: "needs feature level" in follower.command("NEXTSET", "k", 1))
    ok(follower.command("FAULT.INJECT", "partition"))
    wait_until("the follower refuses reads", lambda: str(follower.command("GET", "key")).startswith("LOADING"))
    assert error_of(follower.command("NEXTSET", "k", 1)).startswith("LOADING")
    ok(follower.command("FAULT.CLEAR"))


def test_slots_move_only_to_a_shard_of_at_least_the_same_level():
    with Shards(shards=1, args={HOLD: LEVEL}, binary=next_build()) as shards:
        shards.add_shard(shards.new_cluster(args={HOLD: 0}))
        old, new = shards.leader(0), shards.leader(1)
        wait_until("the new shard is ahead", lambda: feature_level(new) > LEVEL)
        shards.migrate(0, 1, 0, 9)
        ok(shards.admin(*migrate_command(old, 0, 9), index=1))
        assert f"the target is at feature level {LEVEL}" in await_migration(new, "failed")["message"]
