"""/livez and /readyz tell a supervisor what it must know, and nothing else."""
import http.client
import os
import signal

import pytest

from testing import certificates
from testing.cluster import STEADY
from testing.exposition import get, probe
from testing.ports import free_port
from testing.resp import ok
from testing.server import FAULTS, Server
from testing.wait import wait_until

OK, NOT_READY = (200, "ok\n"), (503, "not ready\n")


def wait_ready(node, expected=OK):
    wait_until(f"/readyz of {node} answers {expected}", lambda: probe(node, "/readyz") == expected, pause=0.05)


@pytest.mark.smoke
def test_probes_need_no_token_and_have_no_rate_limit(start_node):
    node = start_node({"metrics.port": free_port(), "metrics.token": "secret", "metrics.rate-limit": 1})
    wait_ready(node)
    assert get(node.metrics_port, "/health")[0] == 401
    assert {get(node.metrics_port, path) for path in ["/livez", "/readyz"] * 10} == {OK}


def test_the_endpoint_listens_on_ipv6(start_node):
    node = start_node({"metrics.port": free_port(), "metrics.bind": "::1"})
    assert get(node.metrics_port, "/livez", host="::1") == OK


@pytest.mark.parametrize("https", [False, True])
def test_a_loading_node_is_alive_but_not_ready(tmp_path, https):
    """The node hangs before it opens its data, because its label is a pipe without a writer."""
    os.mkfifo(tmp_path / "data-label")
    tls = {"metrics.tls": "yes", **certificates.node().server_args()} if https else {}
    node = Server({"metrics.port": free_port(), **tls}, folder=tmp_path).start(wait=False)

    def status(path):
        address = "127.0.0.1", node.metrics_port
        connection = (http.client.HTTPSConnection(*address, context=certificates.client_context()) if https
                      else http.client.HTTPConnection(*address))
        try:
            connection.request("GET", path)
            return connection.getresponse().status
        except OSError:
            return None
        finally:
            connection.close()

    try:
        wait_until("the node is alive", lambda: node.check_alive() and status("/livez") == 200)
        assert (status("/readyz"), status("/health")) == (503, 503)
    finally:
        node.kill()


def test_a_signal_ends_the_loading(tmp_path):
    os.mkfifo(tmp_path / "data-label")
    node = Server({"metrics.port": free_port()}, folder=tmp_path).start(wait=False)
    wait_ready(node, NOT_READY)
    node.process.send_signal(signal.SIGTERM)
    node.expect_exit(0)


def test_readiness_follows_the_disk_the_log_and_the_leader(start_cluster):
    cluster = start_cluster(FAULTS | STEADY, metrics=True)
    leader, (node, other) = cluster.leader(), cluster.followers()
    for server in cluster.servers:
        wait_ready(server)

    node.command("FAULT.INJECT", "fsync-error")
    ok(leader.command("SET", "a", 1))
    wait_ready(node, NOT_READY)
    assert probe(node, "/livez") == OK

    node.kill()
    ok(leader.command("SET", "a", 2))
    missed = leader.status()["commit_index"]
    node.start(wait=False)
    wait_ready(node)
    assert node.status()["applied_index"] >= missed

    leader.kill()
    other.kill()
    wait_ready(node, NOT_READY)
    assert probe(node, "/livez") == OK


@pytest.mark.slow
def test_a_learner_that_will_not_be_promoted_is_ready(start_cluster):
    cluster = start_cluster({"raft.replication-factor": 3}, metrics=True)
    node = cluster.new_node()
    node.args["raft.join"] = f"127.0.0.1:{cluster.leader().raft_port}"
    node.start(wait=False)
    wait_ready(node)
    assert node.status()["part"] == "learner"
