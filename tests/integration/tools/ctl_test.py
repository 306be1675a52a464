"""kiwi-ctl runs a local cluster, and explains why it cannot reach a node or a leader."""
import contextlib
import json
import re
import signal
import socket
import subprocess
import threading
import time

import pytest

from testing import paths
from testing.ctl import LocalCluster, ctl
from testing.ports import free_port
from testing.resp import encode
from testing.server import FAULTS, PROCESS_SECONDS, Server
from testing.wait import join_all, wait_until


def test_a_local_cluster_survives_a_killed_node(tmp_path):
    with LocalCluster(tmp_path) as cluster:
        leader = cluster.leader()
        other = (leader + 1) % 3
        assert cluster.say(leader, "SET", "kept", "yes") == "OK"
        cluster.kill(leader)
        wait_until("another node serves", lambda: cluster.say(other, "SET", "after", "kill") == "OK")
        assert cluster.say(other, "GET", "kept") == b"yes"
        assert cluster.process.poll() is None, cluster.said()

        # The printed command brings the node back.
        line = re.search(r"in another terminal: (.*)", cluster.said()).group(1)
        again = Server(port=cluster.ports[leader]).start(command=["sh", "-c", f"exec {line}"])
        wait_until("the node is back", lambda: again.ask("GET", "after") == b"kill")
        again.stop()
        for node in {0, 1, 2} - {leader}:
            cluster.kill(node)
        assert cluster.process.wait(20) == 1
        assert "all nodes have exited" in cluster.said()


@pytest.mark.slow
def test_a_paused_node_is_not_reported_as_exited(tmp_path):
    with LocalCluster(tmp_path, "--fault.enabled", "yes") as cluster:
        assert cluster.say(1, "FAULT.INJECT", "pause", 100) >= 1
        assert cluster.say(1, "SET", "a", "b") == "OK"
        assert "has exited" not in cluster.said()


def test_a_node_that_cannot_start_is_reported(tmp_path):
    ports = ",".join(str(free_port()) for _ in range(2))
    refused = ctl("cluster", "create", "--dir", tmp_path, "--ports", ports)
    assert refused.returncode == 1 and "a node has exited; its log in" in refused.stderr, refused
    log = "".join(path.read_text() for path in tmp_path.glob("node*.log"))
    assert "two members" in log, log


@pytest.mark.slow
def test_an_unreachable_node_is_retried_until_the_timeout():
    port = free_port()
    for command in (["status"], ["remove", "2"], ["checkpoint"]):
        begin = time.monotonic()
        result = ctl("--node", f"127.0.0.1:{port}", "--timeout", "2", *command)
        assert result.returncode == 1 and result.stdout == "", result
        assert re.search(r"Connection refused; trying again for [12] s \(--timeout\)", result.stderr), result
        assert time.monotonic() - begin > 1.9, "it gave up before the timeout"


def test_a_server_that_starts_late_is_reached():
    server = Server()
    waiting = subprocess.Popen([paths.kiwi_ctl(), "--node", f"127.0.0.1:{server.port}", "checkpoint"],
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    try:
        assert "trying again" in waiting.stderr.readline()
        server.start()
        assert waiting.communicate(timeout=30)[0] == "OK\n"
        assert waiting.returncode == 0
    finally:
        waiting.kill()


@pytest.mark.slow
def test_quorum_loss_is_reported(tmp_path):
    """Status shows the last node's view. A change blames the missing leader, and not a failed connection."""
    with LocalCluster(tmp_path) as cluster:
        left, *others = range(3)
        for node in others:
            cluster.kill(node)
        node = f"127.0.0.1:{cluster.ports[left]}"
        wait_until("the node has lost its leader", lambda: b"raft_leader_id:0" in cluster.say(left, "INFO", "raft"))
        shown = ctl("--node", node, "status")
        assert shown.returncode == 1 and "no leader," in shown.stdout and "no leader is known" in shown.stdout, shown
        assert "the cluster is down" in shown.stdout
        shown = ctl("--node", node, "status", "--json")
        assert shown.returncode == 1 and json.loads(shown.stdout)["leader_id"] == 0, shown
        refused = ctl("--node", node, "--timeout", "2", "remove", "2")
        assert refused.returncode == 1, refused
        assert "node 1 answers, but knows no leader" in refused.stderr.splitlines()[-1], refused


@pytest.mark.parametrize("command", ["remove 2", "status --local --json"])
def test_the_last_answer_of_a_silent_node_is_reported(command):
    """The final attempt times out at the deadline, which must not hide the node's earlier answer."""
    said = encode("node_id", "1", "state", "serving", "role", "follower", "leader_id", "0", "members", "")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        def answer_twice():
            for _ in range(2):
                with listener.accept()[0] as client:
                    client.recv(1000)
                    client.sendall(said)
        node = threading.Thread(target=answer_twice, daemon=True)
        node.start()
        refused = ctl("--node", f"127.0.0.1:{listener.getsockname()[1]}", "--timeout", "2", *command.split())
        join_all([node], 30)
    assert refused.returncode == 1, refused
    if "status" in command:
        assert json.loads(refused.stdout)["role"] == "follower", refused
    else:
        assert "node 1 answers, but knows no leader" in refused.stderr.splitlines()[-1], refused


def test_the_password_comes_from_an_option_or_the_environment():
    server = Server({"requirepass": "secret"})
    server.start(wait=False)
    node = ["--node", f"127.0.0.1:{server.port}"]
    for words, env in ((["--password", "secret"], {}), ([], {"REDISCLI_AUTH": "secret"}),
                       ([], {"KIWI_CTL_PASSWORD": "secret", "REDISCLI_AUTH": "wrong"})):
        shown = ctl(*node, *words, "status", env=env)
        assert shown.returncode == 0 and "leader 1" in shown.stdout, shown
    shown = ctl(*node, "--password", "secret", "status", "--json")
    status = json.loads(shown.stdout)
    assert shown.returncode == 0 and status["leader_id"] == 1 and status["members"][0]["role"] == "leader", shown
    for words in ([], ["--password", "wrong"]):
        for command in ("status", "checkpoint"):
            refused = ctl(*node, *words, command, env={"REDISCLI_AUTH": ""})
            assert refused.returncode == 1 and re.search("NOAUTH|WRONGPASS", refused.stderr), refused
            assert "trying again" not in refused.stderr


def test_a_missing_password_names_the_flag():
    server = Server({"requirepass": "secret"})
    server.start(wait=False)
    refused = ctl("--node", f"127.0.0.1:{server.port}", "status", env={"REDISCLI_AUTH": ""})
    assert refused.returncode == 1 and "NOAUTH" in refused.stderr and "--password-file" in refused.stderr, refused


def test_a_server_that_echoes_auth_reveals_no_password():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        def echo():
            with listener.accept()[0] as client:
                client.recv(1000)
                client.sendall(b"-ERR no such command, got: 'secret'\r\n")
        server = threading.Thread(target=echo, daemon=True)
        server.start()
        refused = ctl("--node", f"127.0.0.1:{listener.getsockname()[1]}", "--password", "secret", "status")
        join_all([server], 30)
    assert refused.returncode == 1 and "AUTH" in refused.stderr and "secret" not in refused.stderr, refused


def test_a_local_cluster_starts_with_a_password(tmp_path):
    """kiwi-ctl takes the password from the servers' arguments."""
    with LocalCluster(tmp_path, "--requirepass", "secret") as cluster:
        assert cluster.say(0, "GET", "a").startswith("NOAUTH")
        status = ctl("--node", f"127.0.0.1:{cluster.ports[0]}", "-a", "secret", "status")
        assert status.returncode == 0, status
        hint = re.search("Try: redis-cli (.*)", cluster.said())[1].split()
        assert subprocess.run([paths.reference("redis-cli"), *hint, "SET", "a", "1"], input=b"secret\n",
                              capture_output=True, timeout=PROCESS_SECONDS).stdout.endswith(b"OK\n")


def test_a_local_cluster_does_not_wait_for_a_condition_that_lasts(tmp_path):
    with LocalCluster(tmp_path, "--network.read-only", "yes") as cluster:
        assert "waiting" not in cluster.said()
        status = ctl("--node", f"127.0.0.1:{cluster.ports[0]}", "status")
        assert set(re.findall(r"^degraded: (\S+)", status.stdout, re.M)) == {"read-only"}, status


def test_invalid_arguments_fail():
    for words in ([], ["frob"], ["add"], ["add", "1"], ["status", "more"], ["checkpoint", "now"], ["fault"],
                  ["cluster"], ["--node"], ["--node", "x:y", "status"], ["--timeout", "0", "status"]):
        result = ctl(*words)
        assert result.returncode == 1 and result.stdout == "" and result.stderr, (words, result)


def test_a_mistake_names_the_flag_but_no_value():
    for words, message in ((["--pasword", "secret"], "unknown flag --pasword;"), (["secret"], "unexpected arguments"),
                           (["--pasword=secret"], "unknown flag --pasword;")):
        result = ctl("status", *words)
        assert result.returncode == 1 and message in result.stderr and "secret" not in result.stdout + result.stderr


@pytest.mark.parametrize("separator", [[], ["--"]])
def test_restore_passes_its_further_arguments_to_the_server(tmp_path, separator):
    result = ctl("--timeout", 1, "restore", "backup", tmp_path, *separator, "--requirepass", "-hx", "--version")
    assert result.stdout.startswith("kiwi-server "), result


@pytest.mark.smoke
def test_maps_are_readable(start_node):
    node = start_node({**FAULTS, "raft.port": free_port(), "raft.bootstrap": "yes"})

    def run(*words):
        return ctl("--node", f"127.0.0.1:{node.port}", *words).stdout
    assert re.search(r"^bytes +\d+$", run("backup", node.folder / "copy"), re.M)
    assert run("fault", "inject", "delay", "ms", "5", "from", "1") == "1\n"
    assert re.search(r"^kind +delay\n(.*\n)*amount +5$", run("fault", "list"), re.M)
    assert re.search(r"^event +inject delay", run("fault", "log"), re.M)
    lost = ctl("--node", f"127.0.0.1:{node.port}", "fault", "inject", "crash")
    assert lost.returncode == 2 and "not known" in lost.stderr, lost
    node.expect_exit(-signal.SIGKILL)


def test_stopping_the_tool_stops_its_nodes(tmp_path):
    with contextlib.closing(LocalCluster(tmp_path)) as cluster:
        wait_until("the cluster has a leader", lambda: "3 nodes are running" in cluster.said())
        wait_until("every node has loaded its data",
                   lambda: all("leader changed" in cluster.log(node) for node in range(3)))
    assert cluster.process.returncode == 0
    assert all(cluster.log(node).rstrip().endswith("stopped") for node in range(3))


def test_min_replicas_to_write_is_an_outage_only_on_all_nodes(cluster):
    assert cluster.leader().command("CONFIG", "SET", "min-replicas-to-write", 5) == "OK"
    wait_until("the cluster is degraded", lambda: ctl("status", node=cluster.leader()).returncode == 3)
    for node in cluster.servers:
        assert node.command("CONFIG", "SET", "min-replicas-to-write", 5) == "OK"
    wait_until("the cluster is down", lambda: ctl("status", node=cluster.leader()).returncode == 1)
