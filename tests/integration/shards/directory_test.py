"""The directory of shards: adding and removing shards, and how every node describes them."""
import contextlib
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from testing import leader_changes, paths
from testing.cluster import STEADY, create
from testing.ctl import ctl, on_raft_ports, succeeded
from testing.ports import free_port
from testing.resp import as_dict, error_of, ok
from testing.shards import (SLOTS, Shards, await_migration, await_state, key_slot, migrate_command, raft_address,
                            shard_status, start_uninitialized)
from testing.wait import wait_until

pytestmark = pytest.mark.probed


def cluster_info(server):
    return dict(line.split(":") for line in server.command("CLUSTER", "INFO").decode().split())


def masters(server):
    """Returns CLUSTER SLOTS as (first, last, the master's port)."""
    return [(first, last, master[1]) for first, last, master, *_ in server.command("CLUSTER", "SLOTS")]


def listed(server, field="id"):
    return [shard[field] for shard in shard_status(server)["shards"]]


def thread_names(server):
    names = set()
    for task in Path(f"/proc/{server.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
            names.add((task / "comm").read_text().strip())
    return names


def check_with_valkey_cli(server):
    if server.tls:
        return
    done = subprocess.run([paths.reference("valkey-cli"), "--cluster", "check", f"127.0.0.1:{server.port}"],
                          capture_output=True, text=True, timeout=60)
    assert done.returncode == 0 and "All 16384 slots covered" in done.stdout, done.stdout + done.stderr


def test_running_cluster_becomes_the_first_shard():
    shards = Shards()
    first, second = shards.new_cluster().start(), shards.new_cluster()
    one, two = first.leader(), second.servers[0]
    shards.clusters.append(first)
    ok(one.command("SET", "old", "data"))
    assert "kiwi-report" not in thread_names(one), "the services of a shard start only when they are needed"

    outsider = shards.new_cluster().start().leader()
    assert "is already initialized" in error_of(one.command("SHARD", "ADD", raft_address(outsider)))
    assert "belongs to shard 1" in error_of(one.command("SHARD", "ADD", raft_address(one)))
    assert "does not answer" in error_of(one.command("SHARD", "ADD", f"127.0.0.1:{free_port()}"))
    assert "no shards" in error_of(one.command("SHARD", "DRAIN", 1))
    assert (shard_status(one)["shard"], listed(one)) == (0, []), "a refused ADD must change nothing"

    shards.add_shard(second)
    assert "kiwi-report" in thread_names(one)
    assert two.status()["cluster_id"] == one.status()["cluster_id"]
    assert one.command("GET", "old") == b"data"
    assert two.command("GET", "old") == f"MOVED {key_slot('old')} 127.0.0.1:{one.port}"
    assert shards.admin("SHARD", "ADD", raft_address(two), index=1) == 2, "any node takes it, and again"
    assert listed(two, "slots") == ["0-16383", ""]
    wait_until("the sizes are known", lambda: listed(two, "keys") == [1, 0])
    check_with_valkey_cli(two)


def test_unfit_nodes_are_refused(start_shards):
    shards = start_shards(shards=1, args={"raft.secret": "the secret of the shards"})
    for args, reason in (({"raft.secret": "quite another secret"}, "raft.secret"),
                         ({"cluster-enabled": "no"}, "cluster-enabled yes")):
        uninitialized = start_uninitialized(shards.new_cluster(args=args).servers)
        assert reason in error_of(shards.leader(0).command("SHARD", "ADD", *uninitialized))
    assert listed(shards.leader(0)) == [1]

    plain = shards.new_cluster(args={"cluster-enabled": "no"}).start().leader()
    ok(plain.command("SET", "key", "value", db=1))
    assert "set cluster-enabled" in error_of(plain.command("SHARD", "BALANCER", "OFF"))
    plain.stop()
    plain.args["cluster-enabled"] = "yes"
    assert "database 0" in error_of(plain.start().command("SHARD", "BALANCER", "OFF"))


@pytest.mark.slow
def test_second_shard_and_bootstrap_exclude_each_other():
    shards = Shards(args=STEADY)
    first, second = shards.new_cluster(3, {"raft.bootstrap": "yes"}).start(), shards.new_cluster()
    shards.clusters.append(first)
    assert "raft.bootstrap no" in error_of(shards.admin("SHARD", "ADD", *start_uninitialized(second.servers)))
    for server in first.servers:
        server.stop()
        server.args["raft.bootstrap"] = "no"
        server.start()
    shards.add_shard(second)
    member = first.followers()[0]
    ok(member.command("RAFT.CHECKPOINT"))
    member.stop()
    member.args["raft.bootstrap"] = "yes"
    assert "needs raft.bootstrap no" in member.refused_start()
    # Without its disk, it learns of the second shard only as a member. It must not lead then.
    shutil.rmtree(member.folder)
    member.start(wait=False)
    wait_until("it refuses", lambda: "needs raft.bootstrap no" in str(member.ask("DBSIZE")))
    wait_until("it follows no leader", lambda: member.status()["leader_address"] == "")


def test_second_shard_waits_for_a_member_that_restarts():
    shards = Shards(args=STEADY)
    first, second = shards.new_cluster(3).start(), shards.new_cluster()
    shards.clusters.append(first)
    member = first.followers()[0]
    member.stop()
    add = ("SHARD", "ADD", *start_uninitialized(second.servers))
    assert re.match(f"TRYAGAIN .*:{member.raft_port} does not answer", error_of(shards.leader(0).command(*add)))
    member.start(wait=False)
    assert shards.admin(*add) == 2


def test_interrupted_addition_makes_one_shard(start_shards):
    """Shard 1 stops after it has bootstrapped the shard, and before it has listed it."""
    shards = start_shards(shards=1)
    first = shards.leader(0)
    second = shards.add_shard()
    ok(shards.admin("SHARD", "REMOVE", 2))  # This leaves the same state.
    second.servers[0].stop()
    await_state(second.servers[0].start(wait=False), "waiting")
    shards.clusters.remove(second)
    shards.add_shard(second)
    assert listed(first) == [1, 2]


def test_every_node_describes_all_shards(start_shards):
    shards = start_shards(shards=3)
    shards.migrate(0, 2, 7, 7)
    one, two, three = shards.servers
    names = [server.command("CLUSTER", "MYID").decode() for server in shards.servers]
    assert len({server.command("CLUSTER", "MYSHARDID") for server in shards.servers}) == 3
    for own, server in enumerate(shards.servers):
        assert masters(server) == [(0, 6, one.port), (7, 7, three.port), (8, 5460, one.port),
                                   (5461, 10921, two.port), (10922, 16383, three.port)]
        lines = [line.split() for line in server.command("CLUSTER", "NODES").decode().splitlines()]
        assert [line[0] for line in lines] == names
        assert [line[2] for line in lines] == ["myself,master" if i == own else "master" for i in range(3)]
        assert len({line[6] for line in lines}) == 3, "the epochs must differ"
        assert [line[8:] for line in lines] == [["0-6", "8-5460"], ["5461-10921"], ["7", "10922-16383"]]
        assert [as_dict(shard)["slots"] for shard in server.command("CLUSTER", "SHARDS")] == [
            [0, 6, 8, 5460], [5461, 10921], [7, 7, 10922, 16383]]
        info = cluster_info(server)
        assert [info[f"cluster_{name}"] for name in ("state", "slots_ok", "known_nodes", "size")] == [
            "ok", str(SLOTS), "3", "3"]
        assert server.command("CLUSTER", "REPLICAS", names[1]) == []
        assert [(link[3].decode(), link[1]) for link in server.command("CLUSTER", "LINKS")] == [
            (name, direction) for name in names if name != names[own] for direction in (b"to", b"from")]
    check_with_valkey_cli(two)

    key = shards.key_on(1)
    ok(shards.command("SET", key, "kept"))
    before = masters(one)
    for server in shards.servers:
        server.kill()
    for server in shards.servers:
        server.start(wait=False)
    shards.await_agreement()
    assert [masters(server) for server in shards.servers] == [before] * 3
    assert shards.command("GET", key) == b"kept"


def test_other_shards_learn_of_a_new_leader_during_its_first_writes(start_shards):
    """A client that is told of the former leader closes its connection to the new one."""
    shards = start_shards(2, 3, args=STEADY)
    cluster, key = shards.clusters[1], shards.key_on(1)
    informed = []
    with shards.leader(0).client() as observer:
        for _ in range(20):
            old, heir = cluster.leader(), cluster.followers()[0]
            with heir.client() as writer:
                leader_changes.depose(old, [heir], "transfer")
                for _ in range(5):
                    ok(writer.command("SET", key, "value"))
            informed.append(masters(observer)[1][2] == heir.port)
    assert informed.count(True) >= 16, informed  # A busy machine can delay a few announcements.


def test_only_a_shard_without_slots_is_removed(start_shards):
    shards = start_shards(shards=3, balanced=False)
    one, two, three = shards.servers
    shards.migrate(0, 1, 0, 9)
    assert "cannot be removed" in error_of(shards.admin("SHARD", "REMOVE", 1))
    assert "no shard 9" in error_of(shards.admin("SHARD", "REMOVE", 9))
    for force in ((), ("FORCE",)):
        assert "still has 10 slots" in error_of(shards.admin("SHARD", "REMOVE", 2, *force))
    ok(shards.admin("SHARD", "DRAIN", 2, index=2))
    wait_until("the mark is known", lambda: listed(two, "draining") == [0, 1, 0])
    ok(shards.admin("SHARD", "DRAIN", 2, "CANCEL"))
    assert listed(one, "draining") == [0, 0, 0]

    shards.migrate(1, 0, 0, 9)
    ok(shards.admin("SHARD", "REMOVE", 2))
    wait_until("all know of the removal", lambda: all(listed(server) == [1, 3] for server in shards.servers))
    assert two.command("GET", "key") == f"MOVED {key_slot('key')} 127.0.0.1:{one.port}"
    assert shards.admin("SHARD", "ADD", raft_address(two)) == 2, "a removed shard can come back"
    shards.await_agreement()

    three.kill()
    assert "add FORCE" in error_of(shards.admin("SHARD", "REMOVE", 3))
    ok(shards.admin("SHARD", "REMOVE", 3, "FORCE"))
    assert listed(one) == listed(two) == [1, 2]


@pytest.mark.slow
def test_removal_waits_for_a_shard_that_has_no_leader(start_shards):
    shards = start_shards(shards=1, args=STEADY)
    second = shards.add_shard(shards.new_cluster(nodes=3))
    absent = [second.leader(), second.followers()[0]]
    for server in absent:
        server.kill()
    wait_until("the survivor answers",
               lambda: error_of(shards.leader(0).command("SHARD", "REMOVE", 2)).startswith("TRYAGAIN"))
    absent[0].start(wait=False)
    wait_until("shard 2 is removed", lambda: shards.admin("SHARD", "REMOVE", 2) == "OK")


def test_other_shards_continue_without_the_first():
    shards = Shards(shards=2, args=STEADY).start()
    large = shards.add_shard(shards.new_cluster(nodes=3))
    shards.migrate(1, 2, 12000, SLOTS - 1)
    one, two = shards.leader(0), shards.leader(1)
    keys = [shards.key_on(i) for i in range(3)]
    one.kill()

    old = large.leader()
    old.stop()
    new = large.leader(other_than=old)
    wait_until("shard 2 knows the new leader", lambda: masters(two)[-1] == (12000, SLOTS - 1, new.port))
    assert two.command("GET", keys[2]) == f"MOVED {key_slot(keys[2])} 127.0.0.1:{new.port}"
    for server in (two, *large.alive()):
        wait_until("only shard 1 has failed", lambda: listed(server, "state") == ["fail", "ok", "ok"])
        assert (cluster_info(server)["cluster_state"], cluster_info(server)["cluster_slots_fail"]) == ("ok", "8192")
        assert masters(server)[0] == (0, 8191, one.port), "clients refuse a map that lacks slots"
    assert two.command("CLUSTER", "COUNT-FAILURE-REPORTS", shard_status(two)["shards"][0]["nodes"][0]["name"]) == 1
    for key in keys[1:]:
        ok(shards.command("SET", key, "served"))
    assert error_of(two.command("SHARD", "DRAIN", 2)).startswith("TRYAGAIN")

    # A migration needs the witness, and fails without freezing the slots.
    ok(two.command(*migrate_command(new, 11000, 11999)))
    assert "witness" in await_migration(two, "failed")["message"]
    one.start()
    shards.migrate(1, 2, 11000, 11999)
    assert masters(one)[-1] == (11000, SLOTS - 1, new.port)


@pytest.mark.slow
def test_shard_without_a_majority_takes_down_only_its_slots(start_shards):
    shards = start_shards(nodes=3, args=STEADY)
    keys = [shards.key_on(i) for i in range(2)]
    for down, up in ((1, 0), (0, 1)):
        lost = shards.clusters[down].followers()
        for server in lost:
            server.kill()
        for server in shards.clusters[up].servers:
            wait_until("the slots count as failed", lambda: cluster_info(server)["cluster_slots_fail"] == "8192")
            assert cluster_info(server)["cluster_state"] == "ok"
        survivor, = shards.clusters[down].alive()
        assert cluster_info(survivor)["cluster_state"] == "fail"
        assert [(first, last) for first, last, _ in masters(survivor)] == [(0, 8191), (8192, SLOTS - 1)]
        ok(shards.leader(up).command("SET", keys[up], "served"))
        for server in lost:
            server.start()
        shards.await_agreement()


@pytest.mark.slow
def test_all_members_must_be_cluster_enabled(start_shards):
    shards = start_shards(shards=1, args=STEADY)
    mixed = shards.new_cluster(nodes=3)
    mixed.nodes[3].args["cluster-enabled"] = "no"
    refusal = f"{raft_address(mixed.nodes[3])}.* needs cluster-enabled yes"
    assert re.search(refusal, error_of(shards.admin("SHARD", "ADD", *start_uninitialized(mixed.servers))))
    create(mixed.servers)
    assert re.search(refusal, error_of(mixed.nodes[1].command("SHARD", "BALANCER", "OFF")))


@pytest.mark.slow
def test_directory_follows_members_and_addresses(start_shards):
    shards = start_shards(tls=True)
    one, two = shards.servers
    for moved, other, index in ((two, one, 1), (one, two, 0)):
        moved.stop()
        moved.args["raft.port"] = free_port()
        # A shard whose voters have all moved could be a copy, so it waits for the operator.
        await_state(moved.start(wait=False), "waiting")
        words, env = on_raft_ports([moved], "address")
        succeeded(ctl(*words, env=env))
        moved.wait_ready()
        wait_until("the new address is known",
                   lambda: listed(other, "nodes")[index][0]["raft-address"] == raft_address(moved))
    member = shards.clusters[1].new_node()
    start_uninitialized([member])
    ok(member.command("RAFT.CLUSTER", "JOIN", raft_address(two)))
    wait_until("the new member is listed", lambda: len(one.command("CLUSTER", "SLOTS")[1]) == 4)
    wait_until("the new member knows the shards", lambda: shard_status(member).get("shard") == 2)
