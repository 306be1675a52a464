"""`kiwi-ctl recover` recovers from the data that the nodes still have, and fences old disks (see recover.md)."""
import os
import pty
import re
import shutil
import subprocess

import pytest

from testing.cluster import STEADY, wait_condition, wait_equal
from testing.crc32c import crc32c
from testing.ctl import ctl, ctl_command, on_raft_ports, recover, refusal, succeeded, try_recover
from testing.ports import free_port
from testing.relay import Relay
from testing.resp import encode, error_of, ok
from testing.server import FAULTS, PROCESS_SECONDS
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)


def await_state(server, state):
    wait_until(f"{server} is {state}", lambda: server.status().get("state") == state)


def wipe(server):
    server.kill()
    shutil.rmtree(server.folder)
    server.start(wait=False)


def lose_quorum(cluster):
    """Returns the survivor, and then the killed nodes."""
    survivor, lost = cluster.wait_serving(), cluster.followers()
    ok(survivor.command("SET", "key", "precious"))
    for server in lost:
        server.kill()
    return survivor, *lost


def test_one_command_recovers_from_the_survivor_and_fences_old_disks(start_cluster):
    cluster = start_cluster(STEADY)
    cluster_id = cluster.leader().status()["cluster_id"]
    survivor, (first, second) = cluster.wait_serving(), cluster.followers()
    ok(survivor.command("SET", "key", "precious"))
    with survivor.client() as client:
        for server in (first, second):
            server.pause()  # Unlike a kill, this takes no time in which the leader could step down.
        client.send(encode("SET", "never committed", "yes"))
        for server in (first, second):
            server.kill()
        with pytest.raises(ConnectionError):  # The outcome is unknown.
            client.read()

    plan = succeeded(ctl("recover", "--yes", node=survivor))
    assert f"stop   node {first.id} at" in plan and f"only node {first.id} and node {second.id}" in plan
    assert survivor.command("MGET", "key", "never committed") == [b"precious", b"yes"]
    assert (survivor.status()["cluster_id"], survivor.status()["generation"]) == (cluster_id, 2)

    # The two would be a majority of the old generation.
    for server in (first, second):
        server.start(wait=False)
    for server in (first, second):
        await_state(server, "fenced")
        assert error_of(server.command("SET", "key", "old")).startswith("LOADING fenced")
    wait_until("status names the state", lambda: "unavailable: fenced on node" in ctl("status", node=survivor).stdout)
    advice = succeeded(try_recover([first], "--yes"))
    assert "nothing to recover" in advice and f"replace {first.id}" in advice
    for server in (first, second):
        succeeded(ctl("replace", "--yes", server.id, node=survivor))
    assert cluster.voters() == {1, 2, 3}
    wait_equal(cluster.servers)


@pytest.mark.slow
@pytest.mark.parametrize("line", ["raft.initial-members", "raft.join"])
def test_wiped_members_bootstrap_no_second_cluster_beside_the_survivor(cluster, line):
    survivor, *lost = lose_quorum(cluster)
    if line == "raft.join":
        for server in cluster.servers:
            server.args[line] = re.sub(r"\d@", "", server.args.pop("raft.initial-members"))
    survivor.stop()
    survivor.start(wait=False)
    wipe(lost[0])
    await_state(lost[0], "uninitialized")
    recover([lost[0]])
    wipe(lost[1])
    for server in cluster.servers:
        wait_until(f"{server} has the data", lambda: server.ask("GET", "key") == b"precious")


@pytest.mark.slow
def test_nothing_changes_without_consent_to_the_present_plan(cluster):
    survivor, first, second = lose_quorum(cluster)
    plan = re.search(r"--plan (\w+)", refusal(try_recover([survivor])))[1]
    assert "does not have the hash" in refusal(try_recover([survivor], "--plan", plan, "--empty"))
    assert "generation 1, not 2" in refusal(try_recover([survivor], "--yes", "--generation", 2))
    assert survivor.status()["generation"] == 1 and survivor.status()["state"] != "fenced"
    succeeded(try_recover([survivor], "--plan", plan))
    assert "nothing to recover" in recover([survivor], "--generation", 1, "--from", "/an/expired/backup")

    # A job that was left in Git must not end a later generation.
    wipe(first)
    wipe(second)
    wait_until("all vote", lambda: len(cluster.voters()) == 3)
    first.kill()
    second.kill()
    assert "generation 2, not 1" in refusal(try_recover([survivor], "--yes", "--generation", 1))


@pytest.mark.parametrize(("answer", "generation"), [("no", 1), ("yes", 2)])
def test_a_terminal_is_asked(node, answer, generation):
    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"{answer}\n".encode())
    subprocess.run(ctl_command("recover", "--empty", node=node), stdin=terminal, timeout=PROCESS_SECONDS, check=False)
    os.close(keyboard)
    os.close(terminal)
    assert node.status()["generation"] == generation


def test_a_plan_that_has_waited_does_not_end_a_later_generation(node):
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(ctl_command("recover", "--empty", node=node), stdin=terminal, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT) as waiting:
        try:
            shown = b""
            while b"Type yes" not in shown:
                shown += waiting.stdout.read1() or pytest.fail(shown.decode())
            recover([node], "--empty")
            ok(node.command("SET", "key", "of generation 2"))
            os.write(keyboard, b"yes\n")
            assert b"another recovery has ended" in waiting.communicate(timeout=PROCESS_SECONDS)[0]
        finally:
            waiting.kill()
            os.close(keyboard)
            os.close(terminal)
    assert node.command("GET", "key") == b"of generation 2"


def test_a_majority_that_may_have_lost_the_end_of_its_log_continues(start_cluster):
    cluster = start_cluster({"raft.fsync": "everysec", **FAULTS, "fault.boot-id": "one"})
    ok(cluster.wait_serving().command("SET", "key", 1))
    majority = [cluster.leader(), cluster.followers()[0]]
    ok(majority[0].command("RAFT.CHECKPOINT"))
    for server in cluster.servers:
        server.kill()
    # With all voters back, the nodes would recover by themselves.
    for server in majority:
        server.args["fault.boot-id"] = "two"
        server.start(wait=False)
    wait_until("the majority answers", lambda: all(server.status() for server in majority))
    assert "loses" in recover(majority)
    wait_until("the key is back", lambda: majority[1].ask("GET", "key") == b"1")


@pytest.mark.slow
def test_the_operator_chooses_the_history_of_a_diverged_member(cluster, tmp_path):
    keeper, older = cluster.wait_serving(), cluster.followers()
    for server in older:
        server.stop()
        shutil.copytree(server.folder, tmp_path / str(server.id))
        server.start()
    wait_until("it takes a write", lambda: keeper.ask("SET", "key", "first history") == "OK")
    for server in cluster.servers:
        server.stop()
    for server in older:
        shutil.rmtree(server.folder)
        shutil.copytree(tmp_path / str(server.id), server.folder)
        server.start(wait=False)
    wait_until("they take a write", lambda: older[0].ask("SET", "key", "second history") == "OK")
    keeper.start(wait=False)
    await_state(keeper, "needs-recovery")
    wait_condition(keeper, "log-diverged")
    assert "loses" in recover(cluster.servers, "--from-node", keeper.id)
    assert [server.command("GET", "key") for server in cluster.servers] == [b"first history"] * 3


def test_a_single_node_with_a_damaged_log_continues_from_its_checkpoint(node):
    ok(node.command("SET", "saved", 1))
    ok(node.command("RAFT.CHECKPOINT"))
    ok(node.command("SET", "later", 1))
    node.kill()
    shutil.rmtree(node.folder / "log")
    await_state(node.start(wait=False), "needs-recovery")
    assert "its log is damaged" in recover([node])
    assert node.command("MGET", "saved", "later") == [b"1", None]


@pytest.mark.slow
@pytest.mark.parametrize("uninitialized", [False, True])
def test_a_job_does_not_recover_beside_silent_members(start_cluster, tmp_path, uninitialized):
    """The silent members may hold the generation that the job's last run began."""
    cluster = start_cluster({"raft.bootstrap": "no"})
    succeeded(ctl("backup", tmp_path / "backup", node=cluster.leader()))
    for server in cluster.servers:
        server.kill()
    survivor = cluster.servers[0]
    wipe(survivor) if uninitialized else survivor.start(wait=False)
    wait_until("it listens", survivor.status)
    for named in ([survivor], cluster.servers):
        result = try_recover(named, "--from", tmp_path / "backup", "--generation", 1, "--yes")
        assert "may have ended" in refusal(result)


def test_create_bootstraps_once_with_a_record(start_cluster, tmp_path):
    cluster, record = start_cluster({"raft.bootstrap": "no"}), tmp_path / "record"

    def create(*args, seconds=30):
        words, env = on_raft_ports(cluster.servers, "--timeout", seconds, "create", *args)
        return ctl(*words, env=env)

    def wipe_all():
        for server in cluster.servers:
            server.kill()
        for server in cluster.servers:
            wipe(server)
        for server in cluster.servers:
            await_state(server, "uninitialized")

    assert "the nodes form" in succeeded(create("--record", tmp_path / "late"))
    wipe_all()
    assert "was created before" in refusal(create("--record", tmp_path / "late"))
    succeeded(create("--record", record, "--record-only"))
    assert cluster.servers[0].status()["state"] == "uninitialized"
    cluster.servers[2].kill()
    assert refusal(create("--record", record, seconds=1)) and cluster.servers[0].status()["state"] == "uninitialized"
    await_state(cluster.servers[2].start(wait=False), "uninitialized")
    assert "created" in succeeded(create("--record", record))
    ok(cluster.servers[2].command("SET", "key", 1))
    assert "the nodes form" in succeeded(create("--record", record))
    wipe_all()
    assert "was created before" in refusal(create("--record", record))
    assert "no node that answers has data" in refusal(try_recover(cluster.servers, "--yes"))
    recover(cluster.servers, "--empty", "--generation", 1)
    assert cluster.wait_serving().status()["generation"] == 2
    succeeded(create("--record", record))


def test_a_wiped_member_starts_no_empty_rival_of_its_silent_peers(cluster):
    first, *others = cluster.servers
    for server in others:
        server.kill()
    wipe(first)
    await_state(first, "uninitialized")
    assert "no node knows the cluster" in refusal(try_recover([first], "--empty", "--yes"))


def test_uninitialized_nodes_lead_no_recovery_to_a_cluster_that_only_calls_them(cluster):
    leader, (gone, _) = cluster.wait_serving(), cluster.followers()
    gone.args["raft.initial-members"] = f"{gone.id}@127.0.0.1:{gone.raft_port}"
    gone.args["raft.bootstrap"] = "no"
    wipe(gone)
    wait_until("it is called", lambda: "calls this node" in str(gone.ask("DBSIZE")))
    assert "name one of its nodes" in refusal(try_recover([gone], "--empty", "--yes"))
    assert leader.command("DBSIZE") == 1


def test_a_plan_is_refused_while_absent_members_may_have_moved(cluster):
    stale, fresh, lost = cluster.servers
    stale.stop()
    wait_until("the others take a write", lambda: fresh.ask("SET", "late", "kept") == "OK")
    for node in (lost, fresh):
        node.kill()
    for node in (stale, fresh):
        node.args["raft.port"] = free_port()
        wait_until("it answers", node.start(wait=False).status)
    assert "may have moved too" in refusal(try_recover([stale], "--yes"))
    assert "know of no archive" in recover([stale, fresh], "--from-node", fresh.id)
    wait_until("the write has survived", lambda: stale.ask("GET", "late") == b"kept")


@pytest.mark.slow
def test_a_plan_is_refused_while_a_node_hears_from_an_absent_member(start_cluster):
    nodes = start_cluster(size=5).servers
    for node in nodes[:0:-1]:
        node.kill()
    nodes[1].args["raft.port"] = free_port()
    nodes[1].start(wait=False)
    named = f":{nodes[1].raft_port} is running"
    wait_until("the refusal names its address", lambda: named in refusal(try_recover(nodes[:1])))


def test_another_protocol_version_is_not_blamed_on_the_secret(start_node):
    class OtherVersion(Relay):
        def rewrite(self, data):
            if data[16:24] != b"KIWIPEER":
                return data
            hello = b"KIWIPEER\x01" + data[25:]
            return data[:12] + crc32c(0, data[:12] + hello).to_bytes(4, "little") + hello
    relay = OtherVersion(start_node({"raft.port": free_port(), "raft.bootstrap": "yes"}).raft_port)
    message = refusal(ctl("recover", f"127.0.0.1:{relay.port}"))
    relay.close()
    assert "another version" in message and "secret" not in message
