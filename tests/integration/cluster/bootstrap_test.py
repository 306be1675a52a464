"""Nodes without data bootstrap a cluster only on request, unless they are a cache."""
import re
import shutil
import subprocess

import pytest

from testing.cluster import Cluster, wait_state
from testing.ctl import Background, ctl, succeeded
from testing.resp import error_of, ok
from testing.wait import wait_until

DEFAULT = {"raft.bootstrap": "auto"}


def start_without_data(cluster):
    for node in cluster.servers:
        node.kill()
        shutil.rmtree(node.folder)
    for node in cluster.servers:
        node.start(wait=False)


@pytest.mark.smoke
def test_durable_nodes_without_their_volumes_wait_for_the_command_that_they_log(start_cluster):
    cluster = start_cluster(DEFAULT, tls=False)
    ok(cluster.leader().command("SET", "order", 1000))
    last = cluster.servers[-1]
    logged = last.log.stat().st_size
    start_without_data(cluster)
    for node in cluster.servers:
        wait_state(node, "uninitialized", "this node and its peers have no data; run kiwi-ctl create")
        assert error_of(node.command("INCR", "order")).startswith("LOADING")
    command = wait_until("a node logs the command",
                         lambda: re.search(r'command="kiwi-ctl (create .*)"', last.log.read_text()[logged:]))[1]
    assert "created cluster" in succeeded(ctl(*command.split()))
    cluster.wait_serving()
    assert cluster.voters() == {1, 2, 3}


def test_create_says_what_it_waits_for(start_cluster, tmp_path):
    cluster = start_cluster(DEFAULT | {"raft.secret": "s" * 32}, tls=False)
    start_without_data(cluster)
    for node in cluster.servers:
        wait_state(node, "uninitialized", "run kiwi-ctl create")
    addresses = [f"127.0.0.1:{node.raft_port}" for node in cluster.servers]
    with Background(tmp_path, None, "create", "--timeout", 3600, *addresses) as create:
        create.await_line("pass --secret-file")
        assert create.process.poll() is None


def test_a_cache_bootstraps_by_itself(start_cluster):
    cluster = start_cluster(DEFAULT | {"storage.backend": "memory"})
    start_without_data(cluster)
    cluster.wait_serving()


def test_the_check_of_the_configuration_says_that_durable_nodes_wait():
    def checked(options):
        command = [*Cluster(options).servers[0].command_line(), "--check-config"]
        return succeeded(subprocess.run(command, capture_output=True, text=True, check=False))
    assert "wait for kiwi-ctl create" in checked(DEFAULT)
    assert "kiwi-ctl create" not in checked({"raft.bootstrap": "no"})
    assert "kiwi-ctl create" not in checked(DEFAULT | {"storage.backend": "memory"})
