"""An older copy of a sole voter never leads beside its cluster, nor a new cluster beside the old one."""
import os
import pty
import shutil
import subprocess
import time

import pytest

from testing.cluster import Cluster, create, join, wait_condition, wait_state
from testing.ctl import ctl, ctl_command, on_raft_ports, refusal, succeeded, try_recover
from testing.ports import free_port
from testing.resp import ok
from testing.server import FAULTS
from testing.shards import await_state, raft_address
from testing.wait import wait_until

# With these options, a copy of a running node's disk looks as if its machine had crashed, once the boot id changes.
LAX = FAULTS | {"raft.fsync": "everysec", "fault.file-layer": "no", "fault.boot-id": "before"}


def put_back(node, copy=None):
    """Starts the node again on a copy of a disk, or on an empty one."""
    node.kill()
    shutil.rmtree(node.folder)
    if copy:
        shutil.copytree(copy, node.folder)
    return node.start(wait=False)


def outgrow(copy, args=None):
    """Copies a sole voter's disk, adds two voters, writes `key`, and kills the first node. Returns all three."""
    cluster = Cluster(args, size=0)
    first = create([cluster.new_node(1).start(wait=False)])
    ok(first.command("SET", "key", "old"))
    first.pause()
    shutil.copytree(first.folder, copy)
    first.resume()
    others = [join(cluster.new_node(i), first) for i in (2, 3)]
    wait_until("all vote", lambda: all(node.status().get("part") == "voter" for node in others))
    wait_until("the write is acknowledged", lambda: others[0].ask("SET", "key", "new") == "OK")
    first.kill()
    wait_until("the others continue", lambda: others[0].ask("SET", "key", "new") == "OK")
    return first, *others


def test_an_older_copy_follows_the_cluster_that_calls_it(tmp_path):
    first, *_ = outgrow(tmp_path / "copy")

    def follows():
        """On a busy machine the call may come too late, and the node stops instead."""
        put_back(first, tmp_path / "copy")
        wait_until("it follows or stops",
                   lambda: first.ask("GET", "key") == b"new" or first.status().get("state") == "fenced")
        return first.status()["state"] == "serving"
    assert any(follows() for _ in range(10))
    wait_until("it votes again", lambda: first.status().get("part") == "voter")


def test_an_older_copy_that_has_led_stops_and_keeps_its_data(tmp_path):
    first, *others = outgrow(tmp_path / "copy")
    for node in others:
        node.pause()
    put_back(first, tmp_path / "copy").wait_ready()
    for i in range(50):  # Its log becomes the longest.
        ok(first.command("SET", "key", f"forked{i}"))
    for node in others:
        node.resume()
    assert "older copy" in await_state(first, "fenced")

    for node in others:
        node.pause()
    first.stop()
    assert "older copy" in await_state(first.start(wait=False), "fenced")
    assert first.status()["last_index"] > 50
    for node in others:
        node.resume()
    wait_until("the cluster serves its own data", lambda: others[0].ask("GET", "key") == b"new")
    succeeded(ctl("replace", "--yes", first.id, node=others[0]))
    wait_until("it has the cluster's data", lambda: first.ask("GET", "key") == b"new")


def test_a_recovery_prefers_the_members_to_an_older_copy_that_has_led(tmp_path):
    first, second, third = outgrow(tmp_path / "copy")
    wait_until("it has the write", lambda: second.ask("GET", "key") == b"new")
    third.kill()
    second.pause()
    put_back(first, tmp_path / "copy")
    for _ in range(2):  # Its term becomes high, too.
        first.wait_ready()
        first.stop()
        first.start()
    for i in range(50):
        ok(first.command("SET", "key", f"forked{i}"))
    second.resume()
    await_state(first, "fenced")
    succeeded(try_recover([second, first], "--yes"))
    wait_until("it has the cluster's data", lambda: first.ask("GET", "key") == b"new")


@pytest.mark.slow
def test_an_older_copy_of_a_running_machine_does_not_recover_by_itself(tmp_path):
    first, second, third = outgrow(tmp_path / "copy", LAX)
    third.kill()
    wait_until("no leader is left", lambda: not second.status()["leader_id"])
    first.args["fault.boot-id"] = "after"
    put_back(first, tmp_path / "copy")
    wait_until("it has heard the call", lambda: "older copy" in first.log.read_text())
    time.sleep(5)  # Twice as long as a node waits before it recovers.
    assert [node.status()["generation"] for node in (first, second)] == [1, 1]
    third.start(wait=False)
    wait_until("the cluster serves its own data", lambda: second.ask("GET", "key") == b"new")


@pytest.mark.slow
def test_copies_from_a_growing_cluster_do_not_recover_without_its_learner():
    cluster = Cluster(LAX, size=0)
    first = create([cluster.new_node(1).start(wait=False)])
    voters = [first, join(cluster.new_node(2), first)]
    wait_until("both vote", lambda: voters[1].status().get("part") == "voter")
    succeeded(ctl("add", 3, f"127.0.0.1:{free_port()}", node=first))
    for node in voters:
        node.kill()
    for node in voters:
        node.args["fault.boot-id"] = "after"
        node.start(wait=False)
    wait_condition(first, "no-quorum")
    time.sleep(5)  # Twice as long as a node waits before it recovers.
    assert first.status()["generation"] == 1


def test_a_sole_voter_keeps_its_generation_after_a_power_cut():
    """A new generation would fence the real cluster, if this disk were a copy that is cut off from it."""
    node = create([Cluster(LAX, size=0).new_node(1).start(wait=False)])
    node.kill()
    node.args["raft.port"] = free_port()  # The log gets a membership change that no checkpoint covers.
    node.start()
    wait_until("it has stored its address", lambda: "updating the record" in node.log.read_text())
    ok(node.command("SET", "key", "kept"))
    node.kill()
    node.args["fault.boot-id"] = "after"
    assert node.start().command("GET", "key") == b"kept"
    assert node.status()["generation"] == 1


def test_a_member_of_another_cluster_reports_the_call_and_serves(start_cluster):
    cluster = start_cluster()
    reused, *others = cluster.servers
    for node in others:
        node.pause()
    del reused.args["raft.initial-members"]
    create([put_back(reused)])
    for node in others:
        node.resume()
    wait_condition(reused, "foreign-caller")
    ok(reused.command("SET", "key", 1))


def recreate_first_shard(shards):
    """Makes a new cluster at the address of shard 1, while shard 2 is down. Returns the nodes of both."""
    one, two = shards.servers
    two.kill()
    create([put_back(one)])
    return one, two


def test_an_empty_cluster_at_the_address_of_a_shard_takes_no_writes(start_shards):
    shards = start_shards()
    key = shards.key_on(1)
    one, two = recreate_first_shard(shards)
    two.start(wait=False)
    assert "another cluster calls this node" in await_state(one, "waiting")
    assert str(one.ask("SET", key, 1)).startswith("LOADING waiting")


def test_no_waiver_while_another_cluster_serves_the_slots(start_shards):
    shards = start_shards()
    key = shards.key_on(1)
    one, two = recreate_first_shard(shards)
    ok(one.command("SET", key, "other"))
    wait_state(two.start(wait=False), "waiting", "another cluster")
    wait_condition(one, "foreign-caller")
    assert one.command("GET", key) == b"other"
    assert f"another cluster serves slots of this shard at {raft_address(one)}" in refusal(
        try_recover([two], "--shard", 2, "--waive", "--yes"))
    one.kill()
    succeeded(try_recover([two], "--shard", 2, "--waive", "--yes"))


def test_create_asks_on_a_terminal():
    node = Cluster(size=0).new_node(1).start(wait=False)
    wait_state(node, "uninitialized")
    words, _ = on_raft_ports([node], "create")
    keyboard, terminal = pty.openpty()
    try:
        for answer, state in ((b"no\n", "uninitialized"), (b"yes\n", "serving")):
            os.write(keyboard, answer)
            result = subprocess.run(ctl_command(*words), stdin=terminal, capture_output=True, text=True, timeout=60,
                                    check=False)
            assert "kiwi-ctl recover" in result.stderr and (result.returncode == 0) == (state == "serving")
            wait_state(node, state)
    finally:
        os.close(keyboard)
        os.close(terminal)
