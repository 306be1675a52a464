"""`kiwi-ctl config` acts on all nodes, and `kiwi-ctl status` names options that differ (docs/guides/configure.md)."""
import json
import pathlib
import signal
import socket
import subprocess

import pytest

from testing.cluster import STEADY, Cluster
from testing.ctl import Background, ctl, ctl_command, refusal, succeeded
from testing.exposition import get
from testing.load_balancer import LoadBalancer
from testing.ports import free_port
from testing.resp import ok
from testing.server import ConfiguredServer
from testing.wait import wait_until


def values(servers, name):
    return [server.command("CONFIG", "GET", name)[1].decode() for server in servers]


def differences(node, *login):
    report = json.loads(succeeded(ctl("--json", *login, "status", node=node)))
    return [each["message"] for each in report["conditions"] if each["name"] == "options-differ"]


def limit_files(server, count):
    """Restarts the server with this limit of open files, from which it derives maxclients."""
    server.stop()
    server.start(command=["prlimit", f"--nofile={count}", *server.command_line()])


@pytest.mark.smoke
def test_set_and_get_reach_all_nodes(start_cluster):
    cluster = start_cluster(STEADY)
    cluster.wait_serving()
    follower = cluster.followers()[0]
    lines = succeeded(ctl("config", "set", "maxmemory", "1gb", "slowlog-log-slower-than", -1, "save", "",
                          "tls.node-names", "[a]", node=follower)).splitlines()
    assert "maxmemory is now 1gb in the whole cluster; this survives restarts" in lines
    assert "slowlog-log-slower-than is now -1 on all 3 nodes; a restart undoes this" in lines
    assert lines[-1].endswith(" config rewrite")
    assert values(cluster.servers, "maxmemory") == [str(1 << 30)] * 3
    assert values(cluster.servers, "slowlog-log-slower-than") == ["-1"] * 3
    assert values(cluster.servers, "tls.node-names") == ["[a]"] * 3

    ok(cluster.nodes[2].command("CONFIG", "SET", "timeout", 600))
    table = succeeded(ctl("config", "get", "timeout", "fsync", node=follower))
    assert [" ".join(line.split()) for line in table.splitlines()] == [
        "option value on", "raft.fsync always all 3 nodes", "timeout 0 nodes 1, 3", "timeout 600 node 2"]
    assert json.loads(succeeded(ctl("config", "get", "timeou?", "--json", node=follower)))["options"] == {
        "timeout": [{"value": "0", "nodes": ["node 1", "node 3"]}, {"value": "600", "nodes": ["node 2"]}]}
    assert 'did you mean "timeout"' in refusal(ctl("config", "get", "timeuot", node=follower))


@pytest.mark.parametrize("words, error", [
    ("maxclients many", "maxclients must be an integer"), ("maxclient 5", 'did you mean "maxclients"'),
    ("maxclients", "one value after each name"), ("timeout 8", "named twice"),
    ("port 7000", "differ between nodes"), ("raft.node-id 7", "differ between nodes"),
    ("availability-zone a", "differ between nodes"), ("raft.fsync no", "restart the nodes one at a time"),
    ("hz 20", "has no effect"), ("runtime.storage-threads-min 200", "node 1 refuses the change"),
    ("maxmemory-evict-databases 40", "nothing was changed")])
def test_a_bad_change_changes_nothing(node, words, error):
    assert error in refusal(ctl("config", "set", "timeout", 700, *words.split(), node=node))
    assert values([node], "timeout") == ["0"]


def test_a_refusal_by_the_last_node_is_undone_on_the_others(start_cluster):
    cluster = start_cluster(STEADY)
    limit_files(cluster.nodes[3], 1000)
    cluster.wait_serving()
    before = values(cluster.servers, "maxclients")
    assert before[0] != before[2] and differences(cluster.nodes[1]) == [], "a derived default is no difference"
    error = refusal(ctl("config", "set", "maxmemory", "1gb", "maxclients", 2000, node=cluster.nodes[1]))
    assert "node 3 refuses the change" in error and "nothing was changed" in error
    assert values(cluster.servers, "maxclients") == before and values(cluster.servers, "maxmemory") == ["0"] * 3


def test_an_unreachable_node_is_named(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (alive, dead) = cluster.wait_serving(), cluster.followers()
    dead.kill()
    done = ctl("--json", "config", "set", "timeout", 700, node=alive)
    assert done.returncode == 2 and f"node {dead.id} is unreachable" in done.stderr
    assert [each["node"] for each in json.loads(done.stdout)["failed"]] == [f"node {dead.id}"]
    assert values([leader, alive], "timeout") == ["700"] * 2
    done = ctl("config", "get", "timeout", node=alive)
    assert f"node {dead.id} is unreachable" in refusal(done) and "700" in done.stdout and "all" not in done.stdout
    assert f"warning: node {dead.id} is unreachable" in succeeded(ctl("config", "set", "maxmemory", "1gb", node=alive))


def test_a_load_balancer_suffices_if_the_nodes_are_out_of_reach():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        cluster = Cluster(STEADY | {"cluster-announce-port": closed.getsockname()[1]}, metrics=True)
        for server in cluster.servers:
            server.start(wait=False)
        with LoadBalancer(cluster.servers, "roundrobin") as balancer:
            assert "on all 3 nodes" in succeeded(ctl("config", "set", "timeout", 700, node=balancer))
    assert values(cluster.servers, "timeout") == ["700"] * 3


def test_all_shards_are_covered_with_tls_and_a_password(start_shards):
    shards = start_shards(tls=True)
    first, second = shards.servers
    ok(first.command("ACL", "SETUSER", "ops", "on", ">pass", "~*", "+@all"))
    login = ["--user", "ops", "--password", "pass"]
    succeeded(ctl(*login, "config", "set", "timeout", 700, "maxmemory-samples", 9, node=second))
    assert values(shards.servers, "timeout") == ["700"] * 2 and values(shards.servers, "maxmemory-samples") == ["9"] * 2
    assert differences(first, *login) == []
    ok(second.command("CONFIG", "SET", "timeout", 800))
    assert differences(first, *login) == ["timeout is 700 on node 1 of shard 1; 800 on node 1 of shard 2"]


def test_a_change_that_a_dead_shard_has_not_confirmed_counts_as_made(start_shards):
    first, second = start_shards().servers
    second.kill()
    done = ctl("config", "set", "timeout", 700, "maxmemory-samples", 9, node=first)
    assert done.returncode == 2 and "node 1 of shard 2 is unreachable" in done.stderr
    assert "maxmemory-samples is now 9" in done.stdout and "nothing was changed" not in done.stderr
    assert values([first], "timeout") == ["700"] and values([first], "maxmemory-samples") == ["9"]


def test_a_rollback_spares_a_concurrent_change(start_shards, tmp_path):
    first, second = start_shards().servers
    restored = ["slowlog-max-len", "client-output-buffer-limit"]
    before = [values([second], name) for name in restored]
    ok(second.command("CONFIG", "RESETSTAT"))
    first.kill()  # The other shard waits for it for some seconds before it refuses a cluster-wide option.
    with Background(tmp_path, second, "config", "set", "timeout", 700, restored[0], 7, restored[1], "pubsub 1mb 1mb 5",
                    "maxmemory-samples", 9) as change:
        wait_until("kiwi-ctl has read the options before and after its change",
                   lambda: b"cmdstat_config|get:calls=2," in second.command("INFO", "commandstats"))
        # This change may wait on the node until that of kiwi-ctl is refused, and would then race with the rollback.
        change.process.send_signal(signal.SIGSTOP)
        ok(second.command("CONFIG", "SET", "timeout", 800))
        change.process.send_signal(signal.SIGCONT)
        assert change.wait() == 1 and "keeps its value of timeout" in change.said()
    assert values([second], "timeout") == ["800"] and [values([second], name) for name in restored] == before


def test_secrets_are_never_shown(start_node, tmp_path):
    node = start_node({"metrics.port": free_port()})
    (tmp_path / "token").write_text("token-from-file\n")
    login = ["--password", "top-secret"]
    runs = [ctl("config", "set", "metrics.token", "--value-file", tmp_path / "token", node=node),
            ctl("config", "set", "requirepass", "not", "top-secret", "really", node=node),
            ctl("--json", "config", "set", "requirepass", "top-secret", node=node),
            ctl(*login, "config", "get", "*", node=node), ctl(*login, "--json", "config", "get", "*", node=node)]
    assert [done.returncode for done in runs] == [0, 1, 0, 0, 0]
    assert not any(secret in done.stdout + done.stderr for done in runs for secret in ("top-secret", "token-from"))
    assert get(node.metrics_port, "/metrics", {"Authorization": "Bearer token-from-file"})[0] == 200


def test_the_process_list_hides_a_secret():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        at = f"127.0.0.1:{silent.getsockname()[1]}"
        with subprocess.Popen(ctl_command("--node", at, "config", "set", "requirepass", "top-secret")) as process:
            try:
                with silent.accept()[0]:
                    shown = pathlib.Path(f"/proc/{process.pid}/cmdline").read_text()
            finally:
                process.kill()
    assert "requirepass" in shown and "top-secret" not in shown


def test_rewrite_makes_a_change_survive_a_restart(node):
    configured = ConfiguredServer("timeout 600\n").start()
    succeeded(ctl("config", "set", "timeout", 700, node=configured))
    succeeded(ctl("config", "rewrite", node=configured))
    configured.stop()
    assert values([configured.start()], "timeout") == ["700"]
    assert "without a config file" in refusal(ctl("config", "rewrite", node=node))


def test_status_names_the_options_that_differ():
    cluster = Cluster(STEADY, metrics=True)
    cluster.nodes[2].args |= {"raft.fsync": "everysec", "availability-zone": "b", "save": "900 1"}
    leader = cluster.start().wait_serving()
    ok(cluster.nodes[3].command("CONFIG", "SET", "maxclients", 500, "maxmemory", "1gb"))
    assert sorted(differences(leader)) == ["maxclients is 10000 on nodes 1, 2; 500 on node 3",
                                           "raft.fsync is always on nodes 1, 3; everysec on node 2"]
    text = succeeded(ctl("status", node=leader))
    assert "kiwi-ctl config set maxclients VALUE" in text and text.endswith("the cluster is healthy\n")

    ok(leader.command("ACL", "SETUSER", "viewer", "on", ">pass", "+@all", "-config"))
    assert differences(leader, "--user", "viewer", "--password", "pass") == []
    assert leader.command("ACL", "LOG") == []
