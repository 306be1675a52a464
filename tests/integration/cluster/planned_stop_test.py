"""No planned stop costs the quorum: kiwi-ctl ok-to-stop and raft.shutdown-wait."""
import signal
import subprocess

import pytest

from testing.ctl import ctl, ctl_command, refusal, succeeded
from testing.node_set import NodeSet
from testing.wait import wait_until

CACHE = {"storage.backend": "memory"}
BOTH_MODES = pytest.mark.parametrize("mode", [pytest.param({}, id="durable", marks=pytest.mark.slow),
                                              pytest.param(CACHE, id="cache")])


@pytest.fixture
def start_set(tmp_path):
    """Starts a set whose nodes wait after SIGTERM, and writes a key."""
    servers = []

    def start(size, args=None):
        nodes = NodeSet(tmp_path, size, {"raft.shutdown-wait": 3600, "raft.bootstrap": "no"} | (args or {}), size)
        servers.extend(nodes.nodes)
        nodes.create(*range(size))
        nodes.settle(size)
        nodes.write()
        return nodes
    yield start
    for server in servers:
        if server.alive():
            server.resume()
            send(signal.SIGINT, server)
            server.expect_exit(0)


def send(number, *servers):
    for server in servers:
        if server.alive():
            server.process.send_signal(number)


def await_pending(node):
    wait_until(f"{node} waits", lambda: node.check_alive() and "is down" in node.conditions().get("stop-pending", ""))


def test_ok_to_stop_needs_a_majority_of_the_other_voters(cluster):
    leader, (first, second) = cluster.leader(), cluster.followers()
    assert succeeded(ctl("ok-to-stop", "--wait", node=first)) == f"node {first.id} may stop\n"
    assert "no majority" in refusal(ctl("ok-to-stop", first.id, second.id, node=leader))
    assert "has no node 9" in refusal(ctl("ok-to-stop", "--wait", 9, node=leader))

    second.stop()
    wait_until("the answer is no", lambda: f"node {second.id} is down" in ctl("ok-to-stop", node=first).stderr)
    refusal(ctl("ok-to-stop", "--wait", "--timeout", 1, node=leader))
    succeeded(ctl("ok-to-stop", "--wait", second.id, node=first))
    command = ctl_command("ok-to-stop", "--wait", "--timeout", 120, node=first)
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as waiting:
        waiting.stderr.readline()
        second.start()
        assert waiting.wait() == 0


def test_ok_to_stop_does_not_wait_for_a_single_node(node):
    assert "no majority" in refusal(ctl("ok-to-stop", "--wait", node=node))


@pytest.mark.slow
def test_ok_to_stop_judges_only_the_shard_of_the_node(start_shards):
    whole, degraded = start_shards(2, 3).clusters
    degraded.servers[0].stop()
    wait_until("the answer is no", lambda: "is down" in ctl("ok-to-stop", node=degraded.servers[1]).stderr)
    succeeded(ctl("ok-to-stop", "--wait", node=whole.servers[1]))


@BOTH_MODES
def test_nodes_that_are_signalled_together_take_turns(start_set, mode):
    nodes = start_set(3, mode)
    pair = nodes.nodes[1:]
    send(signal.SIGTERM, *pair)
    wait_until("one has stopped", lambda: not all(node.alive() for node in pair))
    first, second = sorted(pair, key=lambda node: node.alive())
    first.expect_exit(0)
    await_pending(second)
    send(signal.SIGTERM, second)
    wait_until("it still serves", lambda: second.check_alive() and second.ask("SET", "other", 1) == "OK")

    first.start(wait=False)
    second.expect_exit(0)
    second.start(wait=False)
    nodes.settle(3)
    nodes.check(3)

    send(signal.SIGTERM, *nodes.nodes)  # As at an uninstallation.
    for node in nodes.nodes:
        node.expect_exit(0)


@BOTH_MODES
@pytest.mark.parametrize("size", [5, pytest.param(7, marks=pytest.mark.slow)])
def test_a_scale_down_with_a_restart_keeps_the_quorum(start_set, mode, size):
    nodes = start_set(size, mode)
    restarted, *surplus = nodes.nodes[2:]
    heir = surplus[0].status()["node_id"]
    wait_until("a surplus node leads",
               lambda: "OK" in [node.ask("RAFT.TRANSFER_LEADER", heir) for node in nodes.nodes])
    send(signal.SIGTERM, restarted, *surplus)
    restarted.expect_exit(0)
    restarted.start(wait=False)
    for node in surplus:
        node.expect_exit(0)
        assert "gave up the vote" in node.log.read_text()

    # The rollout continues before the new size has arrived.
    nodes.nodes[1].stop()
    nodes.check(1)
    nodes.start(1)
    nodes.resize(3)
    nodes.settle(3)
    nodes.check(3)

    # With a disk, this node remembers members that no longer exist.
    nodes.resize(4)
    nodes.start(3)
    nodes.settle(4)


@pytest.mark.slow
@BOTH_MODES
def test_a_restarted_node_gets_its_vote_back(start_set, mode):
    nodes = start_set(4, mode)
    ids = nodes.settle(4)
    nodes.nodes[3].stop()
    nodes.start(3)
    assert nodes.settle(4) == ids


@pytest.mark.slow
def test_a_surplus_node_gives_up_its_vote_even_if_its_wait_was_in_vain(start_set):
    nodes = start_set(4, {"raft.shutdown-wait": 1})
    nodes.kill(2)
    nodes.write()
    nodes.nodes[3].stop()
    nodes.write()


@pytest.mark.slow
@pytest.mark.parametrize("cause, reason", [("limit", "shutdown-wait has passed"), ("outage", "no member is ready"),
                                           ("sigint", "was interrupted"), ("command", "was interrupted")])
def test_a_wait_can_end_without_a_majority(start_set, cause, reason):
    nodes = start_set(3, {"raft.shutdown-wait": 1} if cause == "limit" else {})
    node, other, hung = nodes.nodes
    hung.pause()
    nodes.write()
    send(signal.SIGTERM, node)
    if cause != "limit":
        await_pending(node)
        {"outage": other.kill, "sigint": lambda: send(signal.SIGINT, node),
         "command": lambda: node.ask("SHUTDOWN")}[cause]()
    node.expect_exit(0)
    assert reason in node.log.read_text()
