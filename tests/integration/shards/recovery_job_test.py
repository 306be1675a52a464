"""A recovery is a job that the nodes store and finish, whatever happens to kiwi-ctl."""
import contextlib
import os
import pathlib
import re
import shutil
import subprocess
import time

import pytest

from testing.cluster import wait_condition
from testing.ctl import ctl, ctl_command, on_raft_ports, recover, refusal, succeeded, try_recover
from testing.keys import KEY_FILE, new_key, write_keys
from testing.ports import free_port
from testing.resp import ok
from testing.server import FAULTS, PROCESS_SECONDS
from testing.suites import by_depth
from testing.wait import wait_until

SLOW_SNAPSHOTS = {"raft.snapshot-bytes-per-second": "256kb"}
UNSYNCED = {**FAULTS, "raft.fsync": "everysec", "fault.file-layer": "no"}


@pytest.fixture
def folder(tmp_path):
    return tmp_path / "backup"


def save_and_spoil(shards, folder):
    """Backs up one key of each shard, overwrites the keys, and returns them."""
    keys = [shards.key_on(index) for index in range(len(shards.clusters))]
    for key in keys:
        ok(shards.command("SET", key, "saved"))
    succeeded(ctl("backup", folder, node=shards.leader(0)))
    spoil(shards, keys)
    return keys


def spoil(shards, keys):
    for index, key in enumerate(keys):
        wait_until(f"{key} is written", lambda i=index, k=key: shards.leader(i).ask("SET", k, "spoiled") == "OK")


def values(shards, keys):
    """Returns the set of the values of the keys. A shard that does not serve contributes None."""
    def read(cluster, key):
        return next((reply for node in cluster.alive() if isinstance(reply := node.ask("GET", key), bytes)), None)
    return set(map(read, shards.clusters, keys))


def holds_job(node):
    return (node.folder / "recovery-job").exists()


@contextlib.contextmanager
def restoring(shards, folder, until=r"plan \w+\n"):
    """Runs a restore of all shards. The block begins at the output line `until`, and its end kills kiwi-ctl."""
    words, env = on_raft_ports(shards.servers, "recover", "--yes", "--from", folder)
    with subprocess.Popen(ctl_command(*words), env=os.environ | env, stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, text=True) as process:
        try:
            # A plan leaves out a node that is already down, and that node then needs an operator.
            assert any(re.fullmatch(until, line) for line in process.stdout)
            yield process
        finally:
            process.kill()


def slow_first_shard(start_shards, args=None):
    """Returns two shards. The three nodes of the first need seconds to copy their data, and the second has one node."""
    shards = start_shards(1, 3, args=SLOW_SNAPSHOTS | (args or {}))
    shards.add_shard(shards.new_cluster(1))
    shards.migrate(0, 1, 8192, 16383)
    ok(shards.command("SET", shards.key_on(0, "ballast"), os.urandom(900_000)))
    return shards


@pytest.mark.slow
def test_a_restore_waits_for_a_slow_first_shard(start_shards, folder):
    shards = slow_first_shard(start_shards)
    keys = save_and_spoil(shards, folder)
    assert "shard 2: generation 2 serves" in recover(shards.servers, "--from", folder)
    assert values(shards, keys) == {b"saved"}
    wait_until("the nodes have dropped the job", lambda: not any(map(holds_job, shards.servers)))


def test_the_nodes_finish_a_restore_without_kiwi_ctl(start_shards, folder, tmp_path):
    shards = slow_first_shard(start_shards, {KEY_FILE: write_keys(tmp_path / "keys", new_key())})
    keys = [shards.key_on(0), shards.key_on(1)]
    for key in keys:
        ok(shards.command("SET", key, "saved"))
    succeeded(ctl("backup", folder, node=shards.leader(0), env=on_raft_ports(shards.servers)[1]))
    spoil(shards, keys)
    second = shards.leader(1)
    with restoring(shards, folder) as process:
        wait_until("the second shard is fenced", lambda: second.status().get("state") == "fenced", pause=0.005)
        assert pathlib.Path(f"/proc/{process.pid}/oom_score_adj").read_text() == "1000\n"
    second.kill()
    assert b"restore" not in (second.folder / "recovery-job").read_bytes(), "the job is encrypted"
    shutil.rmtree(folder)
    wait_until("the first shard has begun", lambda: shards.clusters[0].servers[0].status().get("generation") == 2)
    second.start(wait=False)
    wait_until("both shards are restored", lambda: values(shards, keys) == {b"saved"})
    assert {node.status()["generation"] for node in shards.servers} == {2}


def test_an_unfinished_restore_names_its_obstacle_and_admits_no_plain_recovery(start_shards, folder):
    shards = slow_first_shard(start_shards)
    keys = save_and_spoil(shards, folder)
    first, second = shards.clusters[0].servers, shards.leader(1)
    with restoring(shards, folder):
        wait_until("the second shard is fenced", lambda: second.status().get("state") == "fenced", pause=0.005)
        for node in first:
            node.kill()
    wait_condition(second, "recovering")
    wait_until("it names a missing node", lambda: "does not answer" in second.ask("GET", keys[1]))
    assert f"the restore from {folder} is under way" in second.ask("GET", keys[1])
    assert "run kiwi-ctl recover" not in second.ask("GET", keys[1])
    assert "is unfinished" in refusal(try_recover([second], "--timeout", 1, "--yes", "--shard", 2, "--lost", 1))
    for node in first:
        node.start(wait=False)
    output = recover(shards.servers, "--from", folder)
    assert "found the restore" in output and "plan for" not in output
    assert values(shards, keys) == {b"saved"}


def test_a_restore_that_waits_is_cancelled(start_shards, folder):
    shards = start_shards(2, 1)
    keys = save_and_spoil(shards, folder)
    first, second = shards.servers
    (second.folder / "recovery-job").mkdir()  # The node cannot store the job.
    with restoring(shards, folder):
        wait_condition(first, "recovering")
    assert "--yes" in refusal(try_recover([first], "--cancel"))
    assert recover([first], "--cancel").count("is unchanged") == 2
    (second.folder / "recovery-job").rmdir()
    assert "no node that answers has a recovery" in recover([first], "--cancel")
    wait_until("both shards serve their present keys", lambda: values(shards, keys) == {b"spoiled"})


@pytest.mark.slow
def test_a_cancelled_restore_leaves_a_fenced_shard_its_keys(start_shards, folder):
    shards = slow_first_shard(start_shards)
    keys = save_and_spoil(shards, folder)
    second = shards.leader(1)
    with restoring(shards, folder):
        wait_until("the second shard is fenced", lambda: second.status().get("state") == "fenced", pause=0.005)
        for node in shards.clusters[0].servers:
            node.kill()
    result = try_recover([second], "--cancel", "--yes")
    assert result.returncode == 2 and "shard 2 keeps its data, but is fenced" in result.stdout
    assert not holds_job(second)
    try_recover([second], "--timeout", 5, "--yes", "--shard", 2, "--lost", 1)
    wait_until("it has begun a generation", lambda: second.status().get("generation") == 3)
    recover([second], "--waive", "--shard", 2)
    wait_until("it serves its present key", lambda: second.ask("GET", keys[1]) == b"spoiled")


@pytest.mark.slow
def test_a_repeated_restore_waits_for_a_node_that_restarts(start_shards, folder):
    shards = slow_first_shard(start_shards)
    keys = save_and_spoil(shards, folder)
    node = shards.clusters[0].servers[2]
    with restoring(shards, folder):
        wait_until("the job is stored", lambda: all(map(holds_job, shards.servers)), pause=0.005)
    with restoring(shards, folder, until="found the restore.*\n") as repeated:
        wait_until("the node has joined", lambda: node.status().get("generation") == 2)
        node.kill()
        wait_until("both shards are restored", lambda: values(shards, keys) == {b"saved"})
        spoil(shards, keys)
        node.start()
        assert "plan for" not in repeated.communicate(timeout=PROCESS_SECONDS)[0] and repeated.returncode == 0
    assert values(shards, keys) == {b"spoiled"}


@pytest.mark.slow
def test_later_shards_merge_their_surviving_keys_while_others_restart(start_shards, folder):
    shards = start_shards(1, 1)
    for _ in range(2):
        shards.add_shard(shards.new_cluster(1))
    shards.migrate(0, 1, 6000, 10999)
    shards.migrate(0, 2, 11000, 16383)
    keys = save_and_spoil(shards, folder)
    # Another cluster's backup covers all shards. This one lacks the upper slots, which keep their keys.
    other = start_shards(2, 1)
    succeeded(ctl("backup", "--local", folder / "other", node=other.leader(0)))
    assert "shard 3: generation 2 serves" in recover(shards.servers, "--from", folder / "other")
    assert shards.leader(0).command("GET", keys[0]) is None
    assert shards.leader(2).command("GET", keys[2]) == b"spoiled"


@pytest.mark.slow
def test_a_node_that_moves_during_a_restore_keeps_the_job(start_shards, folder):
    shards = slow_first_shard(start_shards)
    keys = save_and_spoil(shards, folder)
    second = shards.leader(1)
    with restoring(shards, folder):
        wait_until("the second shard is fenced", lambda: second.status().get("state") == "fenced", pause=0.005)
        second.kill()
    second.args["raft.port"] = free_port()
    second.start(wait=False)
    wait_until("it names the obstacle", lambda: "address has changed" in str(second.ask("GET", keys[1])))
    assert "is unfinished" in refusal(try_recover(shards.servers, "--timeout", 1, "--yes"))
    recover(shards.servers, "--from", folder)
    assert values(shards, keys) == {b"saved"}


@pytest.mark.slow
def test_a_job_that_no_other_node_knows_ends_with_its_runner(cluster, folder):
    succeeded(ctl("backup", folder, node=cluster.wait_serving()))
    # Only one node at a time can store a job, so the runner cannot spread it.
    for runner in cluster.servers:
        others = [node for node in cluster.servers if node is not runner]
        for node in others:
            (node.folder / "recovery-job").mkdir()
        assert try_recover(cluster.servers, "--timeout", 1, "--yes", "--from", folder).returncode != 0
        if holds_job(runner):
            runner.kill()
        for node in others:
            (node.folder / "recovery-job").rmdir()
        if not runner.alive():
            break
    assert holds_job(runner)
    wait_until("the others take a write", lambda: others[0].ask("SET", "later", "kept") == "OK")
    runner.start(wait=False)
    wait_until("the runner has dropped the job", lambda: not holds_job(runner))
    wait_until("the runner serves the write", lambda: runner.ask("GET", "later") == b"kept")


@pytest.mark.slow
def test_a_node_that_misses_the_new_generation_joins_it_later(start_shards, folder):
    shards = slow_first_shard(start_shards)
    keys = save_and_spoil(shards, folder)
    nodes = shards.clusters[0].servers
    with restoring(shards, folder):
        donor = wait_until("a node has taken the token", lambda: next(
            (node for node in nodes if "generation=2" in node.log.read_text().rpartition("taking part")[2]
             .partition("accepted a join token")[2]), None), pause=0.002)
        late = next(node for node in nodes if node is not donor)
        late.kill()
    wait_until("the others serve", lambda: values(shards, keys) == {b"saved"})
    late.start(wait=False)
    wait_until("the node serves without an operator", lambda: late.status().get("state") == "serving")


@pytest.mark.slow
@pytest.mark.parametrize("rounds", [by_depth(3, 50)])
def test_an_interrupted_restore_ends_with_all_shards_or_none(start_shards, folder, chance, rounds):
    shards = start_shards(3, 3)
    keys = save_and_spoil(shards, folder)
    began = time.monotonic()
    recover(shards.servers, "--from", folder)
    duration = time.monotonic() - began
    outcomes = []
    for _ in range(rounds):
        spoil(shards, keys)
        victim = chance.choice([None, *chance.sample(shards.servers, 2)])
        with restoring(shards, folder) as process:
            time.sleep(chance.uniform(0, duration))
            if victim:
                victim.kill()
                if chance.random() < 0.5:
                    victim.start(wait=False)
                    process.wait(PROCESS_SECONDS)
        if victim and not victim.alive():
            victim.start(wait=False)

        def settled():
            return not any(map(holds_job, shards.servers)) and \
                all(node.status().get("state") == "serving" for node in shards.servers) and \
                None not in (found := values(shards, keys)) and found
        outcomes.append(wait_until("all nodes serve without an operator", settled))
        assert outcomes[-1] in ({b"saved"}, {b"spoiled"})
    print(f"{outcomes.count({b'saved'})} of {rounds} restores took effect")


def cut_power(shards, boot_id):
    for node in shards.servers:
        node.kill()
    for node in shards.servers:
        node.args["fault.boot-id"] = boot_id
        node.start(wait=False)


@pytest.mark.slow
def test_all_shards_recover_by_themselves_after_a_power_cut(start_shards):
    shards = start_shards(2, 3, args=UNSYNCED)
    keys = [shards.key_on(0), shards.key_on(1)]
    spoil(shards, keys)
    cut_power(shards, "after the power cut")
    wait_until("both shards serve", lambda: values(shards, keys) == {b"spoiled"})
    for node in shards.servers:
        wait_condition(node, "recovered-after-power-cut")
        assert node.status()["generation"] == 2


@pytest.mark.slow
def test_shards_recover_from_a_second_power_cut_while_one_is_still_fenced(start_shards):
    shards = start_shards(2, 3, args=UNSYNCED)
    first, second = shards.clusters
    keys = [shards.key_on(0), shards.key_on(1)]
    spoil(shards, keys)
    cut_power(shards, "after the first power cut")
    wait_until("shard 1 begins a generation",
               lambda: any(" shard=1 generation=2 index=" in node.log.read_text() for node in first.servers),
               pause=0.005)
    for node in second.servers:
        node.pause()  # Shard 2 would begin as soon as shard 1 has a leader.
    first.leader()
    cut_power(shards, "after the second power cut")
    wait_until("both shards serve", lambda: values(shards, keys) == {b"spoiled"})
    wait_until("the jobs are over", lambda: not any(map(holds_job, shards.servers)))
    assert first.leader().status()["generation"] == 3


@pytest.mark.slow
def test_disks_of_an_ended_generation_do_not_recover_by_themselves(start_shards, tmp_path):
    """A copy of a running node's disk looks as if its machine had crashed."""
    shards = start_shards(1, 1, args=UNSYNCED)
    nodes = shards.add_shard(shards.new_cluster(3)).servers
    shards.migrate(0, 1, 8192, 16383)
    for node in nodes:
        node.kill()
        shutil.copytree(node.folder, tmp_path / f"copy{node.id}")
        node.start(wait=False)
        shards.clusters[1].wait_serving()
    recover(nodes, "--shard", 2, "--from-node", shards.leader(1).id)
    for node in nodes:
        node.kill()
    for node in nodes:
        shutil.rmtree(node.folder)
        shutil.copytree(tmp_path / f"copy{node.id}", node.folder)
        node.args["fault.boot-id"] = "after the copy"
        node.start(wait=False)
    wait_until("all answer", lambda: all(node.status() for node in nodes))
    time.sleep(5)  # Twice as long as the nodes wait before they recover.
    assert [node.status().get("generation") for node in nodes] == [1, 1, 1]
