"""kiwi-ctl creates, shows, grows and shrinks a sharded cluster."""
import json
import re
import shlex
import subprocess

import pytest

from testing import certificates, paths
from testing.cluster import STEADY
from testing.ctl import LocalCluster, ctl, ctl_command, succeeded
from testing.exposition import get
from testing.ports import free_port
from testing.resp import error_of, ok
from testing.shards import SLOTS, key_slot, migrations, raft_address, shard_status, slot_counts, start_uninitialized
from testing.wait import wait_until

pytestmark = pytest.mark.probed

KEYS = [f"key{i}" for i in range(200)]


def address(server):
    return f"127.0.0.1:{server.port}"


def exports(server):
    return [entry["state"] for entry in migrations(server) if entry["operation"] == "EXPORT"]


def fill(shards):
    for key in KEYS:
        ok(shards.command("SET", key, key))


def check(shards, count):
    """Asserts that `count` shards share the slots about evenly, and have all keys."""
    shards.await_agreement()
    first = shards.leader(0)
    counts = slot_counts(first)
    assert len(counts) == count and all(abs(slots * count / SLOTS - 1) < 0.1 for slots in counts.values()), counts
    assert [shards.command("GET", key) for key in KEYS] == [key.encode() for key in KEYS]
    flags = certificates.client().cli_args() if first.tls else []
    said = subprocess.run([paths.reference("valkey-cli"), *flags, "--cluster", "check", address(first)],
                          capture_output=True, text=True, timeout=60, check=False)
    assert f"{len(KEYS)} keys in {count} primaries" in succeeded(said), said


def start_until(line, *words, node):
    """Starts kiwi-ctl, and returns its process once it has printed `line`."""
    tool = subprocess.Popen(ctl_command(*words, node=node), stdout=subprocess.PIPE, text=True)
    assert any(line in printed for printed in tool.stdout), tool.wait()
    return tool


def test_a_cluster_grows_to_three_shards_and_shrinks_to_two(start_shards):
    shards = start_shards(shards=1)
    first = shards.leader(0)
    fill(shards)
    second, third = shards.new_cluster(), shards.new_cluster()
    two, three = start_uninitialized(second.servers + third.servers)
    assert "Would create" in succeeded(ctl("shard", "add", two, "--dry-run", node=first))
    assert slot_counts(first) == {1: SLOTS}

    # A full target stops the command, which continues once there is room.
    succeeded(ctl("shard", "add", "--no-rebalance", two, node=first))
    shards.add_shard(second)
    ok(shards.admin("CONFIG", "SET", "maxmemory", 1))
    full = ctl("shard", "add", two, node=first)
    assert full.returncode == 1 and "full" in full.stderr, full
    # The report of the limit must not arrive after it is lifted.
    wait_until("the planner knows the limit", lambda: "too full" in ctl("rebalance", "--dry-run", node=first).stderr)
    ok(shards.admin("CONFIG", "SET", "maxmemory", 0))
    wait_until("there is a plan", lambda: "shard 2" in ctl("rebalance", "--dry-run", node=first).stdout)
    assert slot_counts(first) == {1: SLOTS, 2: 0}

    # The migration outlives the command, and status shows it.
    ok(first.command("DEBUG", "SLOTMIGRATION", "PAUSE", "COPYING"))
    with start_until("copying", "rebalance", node=second.leader()) as tool:
        tool.kill()
    assert re.search("shard 1: moving the slots .* to shard 2: copying", succeeded(ctl("status", node=first)))
    with start_until("Waiting for a running migration", "rebalance", node=first) as tool:
        ok(first.command("DEBUG", "SLOTMIGRATION", "RESUME"))
        assert tool.wait(60) == 0

    assert "Shard 3 is in service" in succeeded(ctl("shard", "add", three, node=second.leader()))
    shards.clusters.append(third)
    check(shards, 3)

    for refused in (1, 9):
        assert ctl("shard", "remove", "--yes", refused, node=first).returncode == 1
    assert "Would move" in succeeded(ctl("shard", "remove", 2, "--dry-run", node=first))
    at = ("shard", "remove", "--at", raft_address(second.leader()))
    assert "slots of shard 2" in succeeded(ctl(*at, "--dry-run", node=first))
    unconfirmed = ctl(*at, node=first)
    assert unconfirmed.returncode == 1 and "slots of shard 2" in unconfirmed.stderr and "--yes" in unconfirmed.stderr
    assert not any(shard["draining"] for shard in shard_status(first)["shards"])
    assert "Shard 2 is removed" in succeeded(ctl("shard", "remove", "--yes", 2, node=second.leader()))
    assert "already removed" in succeeded(ctl("shard", "remove", "--yes", 2, node=first))
    assert "No shard has" in succeeded(ctl(*at, node=first))
    shards.clusters.remove(second)
    check(shards, 2)


def test_status_and_other_commands_say_which_shards_they_cover(start_shards):
    shards = start_shards(shards=2)
    first, second = shards.leader(0), shards.leader(1)
    ok(shards.command("SET", shards.key_on(1), 1))

    def shown():
        return [(shard["id"], shard["slots"], shard["keys"], shard["raft"]["role"], len(shard["health"]))
                for shard in json.loads(succeeded(ctl("status", "--json", node=first)))["shards"]]
    wait_until("it has the key", lambda: shown() == [(1, "0-8191", 0, "leader", 1), (2, "8192-16383", 1, "leader", 1)])
    assert re.search(rf"^2 +1 +leader .* {address(second)} .* \d+ +\w+", succeeded(ctl("status", node=second)), re.M)

    with second.client() as client:
        client.pipeline([("CLIENT", "TRACE", "t1"), ("SET", shards.key_on(1), 2)])
    assert "node 1 of shard 2" in succeeded(ctl("trace", "t1", node=first))
    assert "only on shard 2" in ctl("promote", 7, node=second).stderr
    assert "one shard" in ctl("--node", address(first), "remove", 7, node=second).stderr

    succeeded(ctl("shard", "balancer", "on", node=second))
    assert shard_status(first)["balancing"] == 1
    succeeded(ctl("shard", "balancer", "off", node=second))
    assert succeeded(ctl("shard", "spare", "list", node=second)) == ""

    first.kill()
    down = ctl("--timeout", 1, "status", node=second)
    assert down.returncode == 1 and "unreachable on shard 1: " in down.stdout, down
    assert re.search("^1 +down", down.stdout, re.M), down
    succeeded(ctl("status", "--local", node=second))


def test_local_shards_keep_their_slots_when_they_start_again(tmp_path):
    def start(ports=None):
        return LocalCluster(tmp_path, "--requirepass", "pw", tls=True, flags=["--shards", 2], size=2, ports=ports)

    def run(*words):
        return succeeded(ctl("--node", f"127.0.0.1:{cluster.ports[0]}", "--password", "pw", *flags, *words))

    def slots():
        return {shard["id"]: shard["slots"] for shard in json.loads(run("status", "--json"))["shards"]}

    with start() as cluster:
        flags = shlex.split(re.search(r"Try: redis-cli -c --askpass -p \d+ (.*)", cluster.said())[1])
        assert slots() == {1: "0-8191", 2: "8192-16383"}
        run("shard", "remove", "--yes", 2)
    with start(cluster.ports):
        assert slots() == {1: "0-16383"}
    other = ctl("cluster", "create", "--dir", tmp_path)
    assert other.returncode == 1 and "--shards 2 --nodes 1" in other.stderr, other


@pytest.mark.slow
def test_a_migration_is_repeated_after_a_failover_and_ends_if_its_target_is_unreachable(start_shards):
    shards = start_shards(shards=2, nodes=3, balanced=False, args=STEADY)
    fill(shards)
    old = shards.leader(0)
    ok(old.command("DEBUG", "SLOTMIGRATION", "PAUSE", "COPYING"))
    with start_until("copying", "rebalance", node=shards.leader(1)) as tool:
        old.kill()
        assert "trying again" in tool.stdout.read() and tool.wait() == 0
    assert exports(shards.leader(0)) == ["success", "failed"]
    old.start()
    check(shards, 2)

    third = shards.add_shard(shards.new_cluster(1)).leader()
    for index in 0, 1:
        ok(shards.leader(index).command("DEBUG", "SLOTMIGRATION", "PAUSE", "COPYING"))
    command = ctl_command("rebalance", node=third)
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as tool:
        assert any("copying" in line for line in tool.stdout)
        third.kill()
        for index in 0, 1:
            ok(shards.leader(index).command("DEBUG", "SLOTMIGRATION", "RESUME"))
        assert "the migration has failed: the target" in tool.stderr.read() and tool.wait() == 1
    assert [shards.command("GET", key) for key in KEYS] == [key.encode() for key in KEYS]


@pytest.mark.slow
def test_commands_work_beside_the_running_balancer(start_shards):
    shards = start_shards(shards=2, args={"shard.rest-ms": 100, "shard.migration-bytes": "64kb"})
    fill(shards)
    first = shards.leader(0)
    succeeded(ctl("shard", "balancer", "on", node=first))
    third = shards.new_cluster()
    succeeded(ctl("shard", "add", *start_uninitialized(third.servers), node=first, timeout=300))
    shards.clusters.append(third)
    succeeded(ctl("shard", "remove", "--yes", 2, node=first, timeout=300))
    del shards.clusters[1]
    check(shards, 2)


@pytest.mark.slow
def test_rebalance_fails_if_a_full_shard_leaves_the_data_uneven(start_shards):
    shards = start_shards(shards=2)
    first = shards.leader(0)
    for key in KEYS:
        ok(shards.command("SET", key, "x" * (100_000 if key_slot(key) < SLOTS // 2 else 1)))
    ok(shards.admin("CONFIG", "SET", "maxmemory", 1))
    wait_until("it has no plan", lambda: "too full" in ctl("rebalance", "--dry-run", node=first).stderr, pause=0.2)
    full = ctl("rebalance", node=first)
    assert full.returncode == 1 and "shard 2 is too full" in full.stderr, full


@pytest.mark.slow
def test_a_member_without_cluster_enabled_is_unhealthy_and_does_not_lead(start_shards):
    shards = start_shards(shards=1, args=STEADY)
    cluster, first = shards.clusters[0], shards.leader(0)
    plain = cluster.new_node()
    plain.args |= {"cluster-enabled": "no", "raft.join": raft_address(first), "metrics.port": free_port()}
    plain.start(wait=False)
    wait_until("it votes", lambda: plain.id in cluster.voters())
    wait_until("it is unhealthy", lambda: "lacks cluster-enabled" in str(get(plain.args["metrics.port"], "/health")))
    assert error_of(plain.command("GET", "key")).startswith("LOADING waiting")
    assert error_of(first.command("RAFT.TRANSFER_LEADER", plain.id))
    ok(first.command("SET", "key", 1))
    assert f"leader changed leader={plain.id} " not in plain.log.read_text()


def test_the_row_of_a_node_without_quorum_names_its_condition(start_shards):
    shards = start_shards(1, 1)
    survivor, *others = shards.add_shard(shards.new_cluster(3)).servers
    for node in others:
        node.kill()
    wait_until("it has no quorum", lambda: "no-quorum" in survivor.conditions())
    rows = re.findall(r"^2 +\d .*", ctl("status", node=shards.leader(0)).stdout, re.M)
    assert [row.rstrip().split("  ")[-1].strip() for row in rows] == ["unavailable: no-quorum", *["no answer"] * 2]
