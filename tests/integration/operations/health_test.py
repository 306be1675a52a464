"""Every report of a node's health shows the same conditions, and each condition ends when its remedy is followed."""
import contextlib
import functools
import json
import os
import pathlib
import re
import socket
import threading
import time

import pytest

from testing import certificates, paths
from testing.cluster import ELECTION, STEADY, Cluster, create, wait_condition, wait_state
from testing.ctl import ctl, refusal, succeeded
from testing.exposition import probe, scrape
from testing.ports import free_port
from testing.prober import Prober
from testing.resp import as_dict, encode, error_of, info, ok
from testing.server import FAULTS, PROCESS_SECONDS, Server
from testing.shards import await_migration, migrate_command
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.wait import join_all, wait_until

WARNING, DEGRADED, UNAVAILABLE = "warning", "degraded", "unavailable"
READY, UNREADY = True, False
# The severity of each condition that this file provokes, and whether the node stays ready if no member does better.
KINDS = {
    "archive-behind": (DEGRADED, READY),
    "busy": (UNAVAILABLE, UNREADY),
    "catching-up": (UNAVAILABLE, UNREADY),
    "certificate-expiring": (WARNING, READY),
    "certificate-not-loaded": (WARNING, READY),
    "checkpoint-failed": (DEGRADED, READY),
    "database-full": (DEGRADED, READY),
    "disk-full": (UNAVAILABLE, READY),
    "disk-low": (DEGRADED, READY),
    "disk-stalled": (DEGRADED, READY),
    "events-backlog": (WARNING, READY),
    "events-lost": (DEGRADED, READY),
    "events-stopped": (DEGRADED, READY),
    "fault-injected": (WARNING, READY),
    "hidden-databases": (DEGRADED, READY),
    "lagging": (DEGRADED, READY),
    "loading": (UNAVAILABLE, UNREADY),
    "log-full": (UNAVAILABLE, READY),
    "maxclients": (DEGRADED, READY),
    "maxmemory": (DEGRADED, READY),
    "member-behind": (DEGRADED, READY),
    "member-down": (DEGRADED, READY),
    "migration-stuck": (DEGRADED, READY),
    "no-quorum": (UNAVAILABLE, UNREADY),
    "not-voting": (DEGRADED, UNREADY),
    "overloaded": (DEGRADED, READY),
    "paused": (DEGRADED, READY),
    "read-only": (DEGRADED, READY),
    "reads-stalled": (UNAVAILABLE, UNREADY),
    "save-failed": (WARNING, READY),
    "settings-not-in-force": (WARNING, READY),
    "shard-down": (DEGRADED, READY),
    "shard-not-archived": (DEGRADED, READY),
    "shutting-down": (UNAVAILABLE, UNREADY),
    "slow-script": (UNAVAILABLE, READY),
    "storage-failed": (UNAVAILABLE, READY),
    "threads-stalled": (UNAVAILABLE, UNREADY),
    "too-few-replicas": (UNAVAILABLE, READY),
    "too-few-voters": (DEGRADED, READY),
    "writes-stalled": (UNAVAILABLE, READY),
}
# The tests of other features provoke the remaining conditions.
ELSEWHERE = {
    "adoption-incomplete": "persistence/adoption_test.py",
    "archive-failed": "persistence/backup_state_test.py",
    "cache-emptied": "cluster/cache_healing_test.py",
    "disputed": "cluster/divergence_test.py",
    "fenced": "cluster/identity_test.py",
    "file-not-loaded": "persistence/adoption_test.py",
    "foreign-caller": "cluster/sole_voter_test.py",
    "importing": "tools/import_mode_test.py",
    "index-building": "search/search_node_test.py",
    "index-missing": "search/search_cluster_test.py",
    "index-failed": "search/search_node_test.py",
    "index-loading": "search/search_node_test.py",
    "key-source-failed": "persistence/encryption_test.py",
    "log-diverged": "cluster/quorum_loss_test.py",
    "memory-pressure": "limits/cache_memory_test.py",
    "needs-recovery": "cluster/identity_test.py",
    "no-lease": "cluster/progress_test.py",
    "not-voting": "persistence/repair_test.py",
    "recovered-after-power-cut": "persistence/crashed_machines_test.py",
    "recovering": "shards/recovery_job_test.py",
    "repairing": "persistence/repair_test.py",
    "tier-failed": "limits/tiering_test.py",
    "tier-full": "limits/tiering_test.py",
    "second-leader": "../unit/raft/node/node_leader_test.cc",
    "standby-votes": "cluster/standby_test.py",
    "stop-pending": "cluster/planned_stop_test.py",
    "uninitialized": "cluster/identity_test.py",
    "users-not-in-force": "commands/acl_test.py",
    "waiting": "cluster/identity_test.py",
}


def conditions(node):
    """Returns the conditions in RAFT.STATUS as dicts, by name."""
    return {each["name"]: each for each in map(as_dict, node.status().get("conditions", []))}


def gauges(node):
    """Returns the value of kiwi_condition for each pair of a name and a severity."""
    samples = scrape(node.metrics_port, "/metrics/runtime")["kiwi_condition"].samples
    return {(dict(labels)["name"], dict(labels)["severity"]): number for (_, labels), number in samples.items()}


def logged(node, name):
    """Returns "begun" or "ended" for each log line about the condition since the latest start."""
    log = node.log.read_text().rpartition("starting kiwi-server")[2]
    return re.findall(rf"a condition has (begun|ended) name={name} ", log)


def eventually(check):
    """Repeats a function until its assertions hold, since other conditions may come and go between two reports."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.2)


def check_http(node, name):
    """Checks the reports that need no connection to the client port."""
    severity, ready = KINDS[name]
    held = [kind for kind, number in gauges(node).items() if number]
    assert (name, severity) in held
    code, text = probe(node, "/health")
    assert code == (503 if any(each == UNAVAILABLE for _, each in held) else 200)
    assert re.search(rf"^{name}: ", text, re.M)
    assert probe(node, "/readyz")[0] == (200 if ready and all(KINDS[each][1] for each, _ in held) else 503)
    assert logged(node, name)[-1:] == ["begun"]


def check_status(node, name):
    """Checks RAFT.STATUS and kiwi-ctl status, and returns the condition."""
    status, held = node.status(), conditions(node)
    assert name in held and held[name]["severity"] == KINDS[name][0]
    assert 0 <= time.time() - held[name]["since_unix_ms"] / 1000 < 600
    severities = {each["severity"] for each in held.values()}
    health = next((each for each in (UNAVAILABLE, DEGRADED) if each in severities), "healthy")
    assert (status["health"], status["ready"]) == (health, "yes" if all(KINDS[each][1] for each in held) else "no")
    if not {"busy", "slow-script"} & set(held):  # As in Redis, a busy node refuses INFO.
        with node.client() as client:
            fields = info(client, "health")
        assert fields["health"] == health
        assert any(text.startswith(f"name={name},severity={KINDS[name][0]},since=") for text in fields.values())

    text, as_json = ctl("status", "--timeout", 1, node=node), ctl("status", "--timeout", 1, "--json", node=node)
    assert re.search(rf"^{KINDS[name][0]}: {name} on node.*\n  remedy: {re.escape(held[name]['remedy'])}$",
                     text.stdout, re.M), text
    report = json.loads(as_json.stdout)
    assert any(each["name"] == name and str(node.id) in each["nodes"] for each in report.get("conditions", []))
    assert text.returncode == as_json.returncode == {"healthy": 0, "degraded": 3, "down": 1}[report["health"]]
    if health == UNAVAILABLE and status["role"] == "leader":
        assert report["health"] == "down"
    elif len(status["members"]) == 1 and "shards" not in report:
        assert report["health"] == health
    else:
        assert health == "healthy" or report["health"] != "healthy"
    return held[name]


def shown(node, name):
    """Waits until all reports show the condition, and returns it."""
    wait_condition(node, name)
    eventually(lambda: check_http(node, name))
    return eventually(lambda: check_status(node, name))


def ended(node, name):
    """Waits until the condition has ended. The log must have one line for each beginning and each end."""
    wait_until(f"{name} has ended on {node}",
               lambda: logged(node, name)[-1:] == ["ended"] and not gauges(node)[name, KINDS[name][0]], pause=0.05)
    lines = logged(node, name)
    assert lines == (["begun", "ended"] * len(lines))[:len(lines)]


def advice(condition, pattern):
    """Returns the words of the remedy that match the pattern."""
    found = re.search(pattern, condition["remedy"])
    assert found, condition
    return found[0].split()


def await_healthy(*servers):
    for node in servers:
        wait_until(f"{node} has no conditions", lambda: probe(node, "/health") == (200, "ok\n"), pause=0.05)
        assert probe(node, "/readyz")[0] == 200


def lone_node(args=None):
    return Server({"metrics.port": free_port(), **(args or {})}).start()


@contextlib.contextmanager
def repeating(*actions, pause=0):
    """Calls each function again and again in a thread of its own, until the block ends."""
    done = threading.Event()

    def repeat(action):
        while not done.wait(pause):
            action()
    threads = [threading.Thread(target=repeat, args=(action,)) for action in actions]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        done.set()
        join_all(threads)


# --- the conditions of a single node ---


def test_each_kind_of_condition_has_a_test():
    assert {name for name, _ in gauges(lone_node())} == KINDS.keys() | ELSEWHERE.keys()
    for name, file in ELSEWHERE.items():
        assert re.search(name.replace("-", "[-_]"), (paths.ROOT / "tests" / "integration" / file).read_text()), name


@pytest.mark.probed
@pytest.mark.parametrize("name, causes, error, remedy", [
    ("too-few-replicas", ["CONFIG SET min-replicas-to-write 1"], "NOREPLICAS", "CONFIG SET min-replicas-to-write 0"),
    ("maxmemory", ["SETRANGE ballast 2000000 x", "CONFIG SET maxmemory 1mb"], "OOM", "DEL ballast"),
    ("database-full", ["SETRANGE ballast 2000000 x", "CONFIG SET maxmemory-per-database 0:1mb"], "OOM", "DEL ballast"),
    ("read-only", ["CONFIG SET network.read-only yes"], "READONLY", None),
    ("paused", ["CLIENT PAUSE 600000 WRITE"], None, None),
    ("storage-failed", ["FAULT.INJECT fsync-error", "SET key 1"], "MISCONF", "FAULT.CLEAR"),
], ids=["too-few-replicas", "maxmemory", "database-full", "read-only", "paused", "storage-failed"])
def test_a_refusal_of_writes_is_named(name, causes, error, remedy):
    """Without a `remedy`, the test runs the command that the node advises."""
    node = lone_node(FAULTS)
    for cause in causes:
        node.ask(*cause.split())
    condition = shown(node, name)
    if error:
        assert error_of(node.command("SET", "key", 2)).startswith(error)
    assert node.command("PING") == "PONG"
    ok(node.command(*(remedy.split() if remedy else advice(condition, r"(?<=run ).*"))))
    ended(node, name)
    await_healthy(node)
    assert node.command("SET", "key", 3) == "OK"


def test_a_busy_script_fails_ping_until_it_is_killed():
    node = lone_node({"busy-reply-threshold": 50, "storage.apply-work-limit": 1 << 60})
    with node.client() as client:
        client.send(encode("EVAL_RO", "while true do end", 0))
        try:
            condition = shown(node, "busy")
            assert error_of(node.command("PING")).startswith("BUSY")
            assert advice(condition, "SCRIPT KILL")
        finally:
            ok(node.command("SCRIPT", "KILL"))
        assert error_of(client.read())
    ended(node, "busy")


@pytest.mark.parametrize("threshold", [50, pytest.param(0, marks=pytest.mark.slow)])
def test_a_slow_script_that_writes_leaves_the_node_ready(threshold):
    node = lone_node({"busy-reply-threshold": threshold, "storage.apply-work-limit": 1 << 60})
    with node.client() as client:
        client.send(encode("EVAL", "redis.call('INCR', 'k') while true do end", 0))
        try:
            shown(node, "slow-script")
            assert probe(node, "/readyz")[0] == 200
        finally:
            node.kill()


def test_a_dead_archiver_is_reported_after_a_restart_too():
    node = lone_node()
    # A backup::ArchiveState with the location "/a", and a patience of 1 ms.
    report = b"\x08\x02/a\x01\x00\x01\x00\x02"
    ok(node.command("RAFT.ARCHIVE", "REPORT", node.status()["generation_id"], report))
    shown(node, "archive-behind")
    node.kill()
    ok(node.start().command(*advice(shown(node, "archive-behind"), "RAFT.ARCHIVE FORGET")))
    await_healthy(node)


def test_a_stopped_rule_is_reported():
    node = lone_node()
    ok(node.command("ACL", "SETUSER", "author", "on", "nopass", "~*", "+@all"))
    with node.client() as client:
        ok(client.command("AUTH", "author", ""))
        ok(client.command("EVENTS", "ADD", "log", "PREFIX", "key", "ON", "set", "MAXLEN", 10))
    ok(node.command("ACL", "SETUSER", "author", "off"))
    assert "its author is disabled" in shown(node, "events-stopped")["message"]
    ok(node.command("ACL", "SETUSER", "author", "on"))
    await_healthy(node)


def test_lost_and_waiting_events_are_reported():
    node = lone_node()
    ok(node.command("EVENTS", "ADD", "log", "PREFIX", "key", "ON", "set", "MAXLEN", 10))
    assert node.command("SET", "log", "text") == node.command("SET", "key", 1) == "OK"
    assert "WRONGTYPE" in shown(node, "events-lost")["message"]
    ok(node.command("DEL", "log"))
    assert node.command("EVENTS", "RESET", "log") == 1
    await_healthy(node)
    ok(node.command("XGROUP", "CREATE", "log", "group", 0, "MKSTREAM"))
    for number in range(11):
        ok(node.command("SET", "key", number))
    assert "unacknowledged" in shown(node, "events-backlog")["message"]
    ok(node.command("XGROUP", "DESTROY", "log", "group"))
    ended(node, "events-backlog")


def test_databases_that_cluster_mode_hides_are_reported():
    node = lone_node()
    ok(node.command("SET", "session", "x", db=3))
    node.stop()
    node.args["cluster-enabled"] = "yes"
    assert "database 3" in shown(node.start(), "hidden-databases")["message"]


@pytest.mark.slow
def test_a_node_without_a_free_worker_says_so():
    node = lone_node({"enable-debug-command": "yes",
                      "runtime.storage-threads-min": 1, "runtime.storage-threads-max": 1})
    with contextlib.ExitStack() as stack:
        for _ in range(4):
            stack.enter_context(node.client()).send(encode("DEBUG", "SLEEP", 600))
        eventually(lambda: check_http(node, "threads-stalled"))
        node.kill()


def test_a_node_that_refuses_new_clients_says_so():
    node = lone_node()
    with node.client() as operator:
        ok(operator.command("CONFIG", "SET", "maxclients", 1))
        eventually(lambda: check_http(node, "maxclients"))
        ok(operator.command("CONFIG", "SET", "maxclients", 100))
        ended(node, "maxclients")


def test_a_failed_checkpoint_is_reported_until_one_succeeds():
    node = lone_node()
    blocker = next(node.folder.glob("state*")) / "checkpoint.new"
    blocker.mkdir()
    ok(node.command("SET", "key", 1))
    assert error_of(node.command("RAFT.CHECKPOINT"))
    shown(node, "checkpoint-failed")
    blocker.rmdir()
    ok(node.command("RAFT.CHECKPOINT"))
    ended(node, "checkpoint-failed")


def test_a_failed_save_is_reported_until_one_succeeds():
    node = lone_node()
    blocker = node.folder / "dump.rdb"
    blocker.mkdir()
    assert error_of(node.command("SAVE"))
    command = advice(shown(node, "save-failed"), "BGSAVE")
    blocker.rmdir()
    ok(node.command(*command))
    ended(node, "save-failed")


def test_certificates_that_expire_or_cannot_be_loaded_are_warnings(tmp_path):
    ca = certificates.CA(tmp_path / "certificates")
    files = ca.issue("node", days=3)
    node = Server({"metrics.port": free_port(), "tls-port": free_port(), **files.server_args()}, tls=False).start()
    files.cert.write_text("damaged")
    for name in ("certificate-expiring", "certificate-not-loaded"):
        shown(node, name)
    assert "would fail to start again" in refusal(ctl("status", "--wait", "--timeout", 1, node=node))
    ca.issue("node")
    for name in ("certificate-expiring", "certificate-not-loaded"):
        ended(node, name)


def test_an_injected_fault_is_a_warning():
    node = lone_node(FAULTS)
    ok(node.command("FAULT.INJECT", "clock-skew", 1))
    assert "clock-skew" in shown(node, "fault-injected")["message"]
    ok(node.command("FAULT.CLEAR"))
    ended(node, "fault-injected")


@pytest.mark.probed
@pytest.mark.needs("namespaces")
def test_a_disk_is_low_before_it_is_full():
    disk = SmallDisk(256)
    node = SmallDiskServer(disk, {"metrics.port": free_port()}).start()
    disk.fill(leave=24 << 20)
    shown(node, "disk-low")
    disk.fill(leave=1 << 20)
    wait_until("writes are refused", lambda: str(node.ask("SET", "key", os.urandom(100_000))).startswith("MISCONF"))
    shown(node, "disk-full")
    assert node.command("PING") == "PONG"
    disk.give_back()
    for name in ("disk-full", "disk-low"):
        ended(node, name)


@pytest.mark.slow
def test_a_full_log_is_reported_until_its_limit_is_raised():
    node = lone_node(FAULTS | {"raft.fsync": "no", "raft.checkpoint-bytes": "64kb", "raft.log-max-bytes": "1mb"})
    ok(node.command("FAULT.INJECT", "slow-disk", 8000))
    with repeating(lambda: node.ask("SET", "key", b"v" * 100_000)):
        option, = advice(shown(node, "log-full"), r"raft\.\S+")
        ok(node.command("CONFIG", "SET", option, "1gb"))
        ended(node, "log-full")
        ok(node.command("FAULT.CLEAR"))
    node.kill()


# --- the conditions of a cluster ---


@pytest.fixture
def cluster(start_cluster):
    cluster = start_cluster(FAULTS | STEADY, metrics=True)
    await_healthy(*cluster.servers)
    return cluster


@pytest.fixture
def systemd(monkeypatch):
    """The socket to which servers with `supervised systemd` send their state."""
    name = f"kiwi-test-{os.getpid()}-{time.time_ns()}"
    monkeypatch.setenv("NOTIFY_SOCKET", "@" + name)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind("\0" + name)
        receiver.settimeout(PROCESS_SECONDS)
        yield receiver


def await_ready(systemd):
    """Waits for READY=1, and returns the names of the notifications before it."""
    return {message.partition(b"=")[0].decode() for message in iter(lambda: systemd.recv(100), b"READY=1")}


@pytest.mark.probed
def test_ping_fails_without_a_quorum_unless_reads_may_be_stale(cluster):
    node, (first, second) = cluster.leader(), cluster.followers()
    first.kill()
    shown(node, "member-down")
    assert node.command("PING") == "PONG"
    assert f"node {first.id}: it is down" in refusal(ctl("status", "--wait", "--timeout", 1, node=node))
    second.kill()
    shown(node, "no-quorum")
    with node.client() as client:
        assert error_of(client.command("PING")).startswith("LOADING no-quorum: ")
        assert client.pipeline([("CLIENT", "CONSISTENCY", "ANY"), ("PING",)]) == ["OK", "PONG"]
    assert probe(node, "/livez")[0] == 200
    for server in (first, second):
        server.start(wait=False)
    succeeded(ctl("status", "--wait", node=node))
    for name in ("no-quorum", "member-down"):
        ended(node, name)


def test_systemd_waits_for_no_quorum_but_readyz_does(start_cluster, systemd):
    cluster = start_cluster(metrics=True)
    node, other, _ = cluster.servers
    for server in cluster.servers:
        server.kill()
    node.args |= {"supervised": "systemd", "raft.leader-wait-ms": 600_000}
    node.start(wait=False)
    await_ready(systemd)
    shown(node, "catching-up")
    other.start(wait=False)
    ended(node, "catching-up")
    assert probe(node, "/readyz")[0] == 200
    node.kill()


def test_ping_fails_with_the_stale_reads_of_a_node_that_has_never_caught_up(start_cluster):
    cluster = start_cluster({"raft.leader-wait-ms": 100})
    for server in cluster.servers:
        server.kill()
    node = cluster.servers[0].start(wait=False)
    wait_condition(node, "no-quorum")
    with node.client() as client:
        for reply in client.pipeline([("CLIENT", "CONSISTENCY", "ANY"), ("GET", "key"), ("PING",)])[1:]:
            assert error_of(reply).startswith("LOADING")


def test_a_node_that_shuts_down_is_not_ready(start_cluster):
    """The leader waits for a successor, which cannot answer."""
    cluster = start_cluster(STEADY, metrics=True)
    leader = cluster.wait_serving()
    for node in cluster.followers():
        node.pause()
    leader.process.terminate()
    wait_until("the node says so", lambda: "shutting-down: " in probe(leader, "/health")[1])
    assert probe(leader, "/readyz")[0] != 200
    leader.expect_exit(0)
    for node in cluster.alive():
        node.kill()


@pytest.mark.probed
def test_a_member_that_cannot_apply_the_log_is_shown_behind(cluster):
    leader, (node, _) = cluster.leader(), cluster.followers()
    ok(node.command("FAULT.INJECT", "fsync-error"))
    ok(leader.command("SET", "key", 1))
    condition = shown(leader, "member-behind")
    assert condition["message"] == f"node {node.id} reports storage-failed"

    header, *rows = (re.split(r"  +", line) for line in ctl("status", node=leader).stdout.splitlines()[1:5])
    applied = {int(row[0]): int(row[header.index("applied")]) for row in rows}
    assert 0 < applied[node.id] <= node.status()["applied_index"] < applied[leader.id]
    ok(node.command("FAULT.CLEAR"))
    succeeded(ctl(*advice(condition, "status --wait"), node=leader))
    assert node.status()["applied_index"] >= applied[leader.id]
    ended(leader, "member-behind")


@pytest.mark.probed
def test_reads_that_stall_without_a_known_cause_are_reported(start_cluster):
    """The follower hears its leader and keeps its connections, but its Raft messages get lost."""
    cluster = start_cluster(FAULTS | STEADY, metrics=True)
    await_healthy(*cluster.servers)
    leader, (node, _) = cluster.leader(), cluster.followers()
    ok(node.command("FAULT.INJECT", "drop", "FROM", node.id, "TO", leader.id))
    shown(node, "reads-stalled")
    assert error_of(node.command("PING")).startswith("LOADING reads-stalled: ")
    Prober.current.await_verdict()
    ok(node.command("FAULT.CLEAR"))
    ended(node, "reads-stalled")


@pytest.mark.slow
@pytest.mark.probed
def test_writes_that_stall_without_a_known_cause_are_reported(cluster):
    """The followers answer heartbeats, but their disks hang. Only the prober writes."""
    leader, followers = cluster.leader(), cluster.followers()
    for node in followers:
        ok(node.command("FAULT.INJECT", "slow-disk", 20_000))
    assert "no majority of the members has stored a write" in shown(leader, "writes-stalled")["message"]
    shown(followers[0], "disk-stalled")
    shown(followers[0], "overloaded")
    Prober.current.await_verdict()
    for node in followers:
        ok(node.command("FAULT.CLEAR"))
    ended(leader, "writes-stalled")
    ended(followers[0], "disk-stalled")


@pytest.mark.slow
def test_a_member_that_lags_is_degraded(start_cluster):
    """With the default waits, the member would refuse reads behind its slow link, and so be unavailable."""
    cluster = start_cluster(FAULTS | {ELECTION: 15_000, "raft.leader-wait-ms": 15_000}, metrics=True)
    await_healthy(*cluster.servers)
    leader, (node, _) = cluster.leader(), cluster.followers()
    for source, target in ((node, leader), (leader, node)):
        ok(node.command("FAULT.INJECT", "delay", 2700, "FROM", source.id, "TO", target.id))
    shown(node, "lagging")
    ok(node.command("FAULT.CLEAR"))
    ended(node, "lagging")


def test_a_cluster_is_degraded_until_it_has_all_its_voters():
    cluster = Cluster({"raft.replication-factor": 3}, size=0, metrics=True)
    first, *others = [cluster.new_node(i).start(wait=False) for i in (1, 2, 3)]
    create([first])
    command = advice(shown(first, "too-few-voters"), r"(?<=kiwi-ctl )add")
    for node in others:
        wait_state(node, "uninitialized")
        succeeded(ctl(*command, node.id, f"127.0.0.1:{node.raft_port}", node=first))
    ended(first, "too-few-voters")
    for node in (first, *others):
        node.kill()


def test_a_setting_is_not_in_force_until_all_voters_have_it(start_cluster):
    cluster = start_cluster(STEADY, metrics=True)
    node = cluster.followers()[0]
    node.stop()
    node.args["maxmemory-policy"] = "allkeys-lru"
    node.start()
    assert "maxmemory-policy" in shown(node, "settings-not-in-force")["message"]
    ok(cluster.leader().command("CONFIG", "SET", "maxmemory-policy", "allkeys-lru"))
    ended(node, "settings-not-in-force")


def test_a_cache_is_degraded_only_if_it_finds_no_key_to_evict():
    node = lone_node({"maxmemory": "4mb", "maxmemory-policy": "volatile-lru"})
    with node.client() as client:
        client.pipeline([("SET", i, "x" * 10_000, "EX", 1000) for i in range(500)])
        assert error_of(client.command("SETRANGE", "huge", 5 << 20, "x")).startswith("OOM")
        uptime = info(client)["uptime_in_seconds"]
        wait_until("the node has measured again", lambda: int(info(client)["uptime_in_seconds"]) > int(uptime) + 1)
        assert "maxmemory" not in node.conditions()
        client.pipeline([("SET", f"lasting:{i}", "x" * 10_000) for i in range(500)])
    shown(node, "maxmemory")


def test_a_dead_shard_leaves_the_others_ready_and_holds_up_a_rollout(start_shards):
    shards = start_shards(metrics=True)
    node, other = shards.servers
    succeeded(ctl("status", "--wait", node=node))
    other.kill()
    shown(node, "shard-down")
    assert "shard 2" in refusal(ctl("status", "--wait", "--timeout", 1, node=node))
    other.start(wait=False)
    succeeded(ctl("status", "--wait", node=node))
    assert other.command("DBSIZE") == 0
    ended(node, "shard-down")


def test_a_shard_that_the_archive_leaves_out_is_reported(start_shards, tmp_path):
    first, second = start_shards(metrics=True).servers
    succeeded(ctl("archive", tmp_path / "archive", "--once", "--local", node=first))
    assert "follows shard 2" in shown(second, "shard-not-archived")["message"]
    succeeded(ctl("archive", tmp_path / "archive", "--once", node=first))
    ended(second, "shard-not-archived")


@pytest.mark.slow
@pytest.mark.probed(writes=False)
def test_a_migration_that_hangs_at_the_handover_is_reported(start_shards):
    source, target = start_shards(args=FAULTS, metrics=True).servers
    ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    ok(source.command(*migrate_command(target, 100, 100)))
    await_migration(source, "frozen")
    ok(source.command("FAULT.INJECT", "slow-disk", 60_000))
    ok(source.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    shown(target, "migration-stuck")
    source.kill()
    source.start()
    ended(target, "migration-stuck")


# --- states that pass ---


def test_a_restarted_member_of_a_shard_answers_ping_as_soon_as_reads(start_shards):
    node = start_shards(2, 3, args=STEADY).clusters[1].followers()[0]
    node.stop()
    begin = time.monotonic()
    node.start(wait=False)

    def first_replies():
        with contextlib.suppress(OSError), node.client() as client:
            return client.pipeline([("DBSIZE",), ("PING",)])
    size, pong = wait_until("the node accepts clients", first_replies)
    held_back = time.monotonic() - begin < 3  # A slower start lets clients in at any moment.
    assert pong == "PONG" or size != 0 or not held_back


def test_a_leader_avoids_a_successor_that_has_just_restarted(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (restarted, other) = cluster.wait_serving(), cluster.followers()
    restarted.kill()
    wait_until("the leader notices", lambda: "member-down" in conditions(leader))
    begin = time.monotonic()
    restarted.start()
    cluster.wait_serving()
    leader.stop()
    assert cluster.leader() is other or time.monotonic() - begin > 10


def test_no_ping_fails_during_a_handover_or_an_election(start_cluster):
    cluster = start_cluster({"raft.leader-wait-ms": 30_000})  # An election may take long on a busy machine.
    old, staying = cluster.wait_serving(), cluster.followers()
    clients, replies = [node.client() for node in staying], set()

    def ping():
        replies.update(client.command("PING") for client in clients)
        time.sleep(0.002)
    with repeating(ping):
        for target in (*staying, old):
            wait_until(f"{target} leads", lambda: cluster.leader().ask("RAFT.TRANSFER_LEADER", target.id) and
                       cluster.leader() is target)
        old.kill()
        ok(cluster.leader(other_than=old).command("SET", "key", 1))
    assert replies == {"PONG"}


SLOW_SCRIPT = "redis.call('INCR', 'n') for i = 1, 3000000 do end"


@pytest.mark.slow
def test_a_saturated_cluster_stays_ready(cluster):
    """The load lasts longer than any stall that the nodes tolerate."""
    def work(client):
        for reply in client.pipeline([("EVAL", SLOW_SCRIPT.replace("3000000", "300000"), 0), ("GET", "n")] * 4):
            ok(reply)
    clients = [node.client() for node in cluster.servers for _ in range(12)]
    with repeating(*(lambda client=client: work(client) for client in clients)):
        end = time.monotonic() + 15
        while time.monotonic() < end:
            for node in cluster.servers:
                assert (probe(node, "/readyz")[0], node.command("PING")) == (200, "PONG"), conditions(node)
            time.sleep(0.1)


# --- replays ---


def fill_log(client, node, seconds=3):
    """Writes scripts whose replay takes that long. Processor time measures them, since the load may change."""
    def processor_seconds():
        fields = pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
        return int(fields[11]) / os.sysconf("SC_CLK_TCK")
    ok(client.command("CONFIG", "SET", "raft.checkpoint-bytes", "480mb"))  # No checkpoint may shorten the replay.
    node.args["raft.checkpoint-bytes"] = "480mb"
    end = processor_seconds() + seconds
    while processor_seconds() < end:
        ok(client.command("EVAL", SLOW_SCRIPT, 0))
    return client.command("GET", "n")


def check_loading(client):
    ping, get, fields = *client.pipeline([("PING",), ("GET", "n")]), info(client)
    for reply in (ping, get):
        assert error_of(reply) == "LOADING Redis is loading the dataset in memory"
    assert (fields["loading"], fields["health"]) == ("1", UNAVAILABLE)
    assert 0 <= float(fields["loading_loaded_perc"]) < 100 and int(fields["loading_eta_seconds"]) >= 0
    assert int(fields["loading_loaded_bytes"]) < int(fields["loading_total_bytes"])
    assert int(fields["loading_start_time"]) <= time.time()


def await_loading(node):
    wait_until(f"{node} replays its log",
               lambda: node.check_alive() and "loading: this node has replayed" in probe(node, "/health")[1])


def test_status_names_a_member_that_it_cannot_ask(cluster):
    leader, (full, frozen) = cluster.wait_serving(), cluster.followers()
    with full.client() as operator:
        ok(operator.command("CONFIG", "SET", "maxclients", 1))
        # The leader may still have the summary that the node sent while the cluster was starting.
        wait_until("status names the condition", lambda: (done := ctl("status", node=leader)).returncode == 3
                   and "it reports to its peers: maxclients" in done.stdout)
        ok(operator.command("CONFIG", "SET", "maxclients", 100))
    frozen.pause()
    assert f"node {frozen.id}: it " in refusal(ctl("status", "--wait", "--timeout", 1, node=leader))
    frozen.resume()


def test_a_short_replay_is_only_a_pause(node):
    with node.client() as client:
        client.pipeline([("INCR", "n")] * 100)
    node.kill()
    node.start(wait=False)
    assert wait_until("the node listens", lambda: node.ask("GET", "n")) == b"100"


@pytest.mark.parametrize("cluster_mode", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_a_single_node_says_that_it_replays(systemd, cluster_mode):
    node = lone_node(cluster_mode and {"cluster-enabled": "yes", "raft.port": free_port(), "raft.bootstrap": "yes"})
    with node.client() as client:
        ok(client.command("SAVE"))
        saved = client.command("LASTSAVE")
        ok(client.command("CONFIG", "SET", "requirepass", "revoked"))
        ok(client.command("AUTH", "revoked"))
        ok(client.command("RAFT.CHECKPOINT"))
        ok(client.command("CONFIG", "SET", "requirepass", "old"))
        ok(client.command("AUTH", "old"))
        count = fill_log(client, node)
    node.kill()
    node.args |= {"requirepass": "new", "supervised": "systemd"}
    await_loading(node.start(wait=False))
    with node.client() as client:
        # The log has revoked one password, and the configuration the other.
        for password in ("revoked", "old"):
            assert error_of(client.command("AUTH", password)).startswith("LOADING")
        ok(client.command("AUTH", "new"))
        assert error_of(client.command("CONFIG", "SET", "maxclients", 1)).startswith("LOADING")
        assert client.command("LASTSAVE") == saved != 0
        check_loading(client)
        assert (probe(node, "/livez")[0], probe(node, "/readyz")[0]) == (200, 503)

        assert await_ready(systemd) == {"EXTEND_TIMEOUT_USEC"}
        assert client.command("GET", "n") == count


@pytest.mark.slow
@pytest.mark.parametrize("sharded", [False, True], ids=["standalone", "shard"])
def test_clients_overlap_the_end_of_a_replay(sharded):
    """Most components start after the replay, while clients are served. ThreadSanitizer checks what they share."""
    node = lone_node({"cluster-enabled": "yes", "raft.port": free_port(), "raft.bootstrap": "yes"} if sharded else {})
    with node.client() as client:
        count = fill_log(client, node)
    node.kill()
    await_loading(node.start(wait=False))
    commands = ["INFO everything", "RAFT.STATUS", "ROLE", "LASTSAVE", "CONFIG GET *",
                "CLUSTER INFO", "CLUSTER NODES", "SHARD STATUS", "SENTINEL MASTERS"]
    actions = [functools.partial(node.command, *line.split()) for line in commands]

    def publish():
        with contextlib.suppress(ConnectionError):  # A publisher is disconnected where others get LOADING.
            assert node.command("PUBLISH", "channel", "message") == 0

    with repeating(*actions, publish, lambda: probe(node, "/metrics"), pause=0.02):
        wait_until("the replay ends", lambda: node.command("GET", "n") == count, PROCESS_SECONDS)
    assert node.command("PUBLISH", "channel", "message") == 0


def test_a_stop_does_not_wait_for_the_replay():
    node = lone_node({"save": "3600 1"})
    with node.client() as client:
        count = fill_log(client, node)
    node.kill()
    await_loading(node.start(wait=False))
    with pytest.raises(ConnectionError):
        node.command("SHUTDOWN")
    node.expect_exit(0)

    node.args["requirepass"] = "new"
    await_loading(node.start(wait=False))
    assert error_of(node.command("SHUTDOWN")).startswith("NOAUTH"), "the configured password counts at once"
    node.stop()
    assert node.log.read_text().count("this node leads") == 1, "only the first start has finished"
    assert not list(node.folder.rglob("*.rdb"))
    del node.args["requirepass"]
    assert node.start().command("GET", "n") == count


def test_a_member_says_that_it_replays(start_cluster, systemd):
    cluster = start_cluster(STEADY, metrics=True)
    leader, (node, _) = cluster.wait_serving(), cluster.followers()
    with node.client() as client:
        count = fill_log(client, node)
    node.stop()
    node.args["supervised"] = "systemd"
    await_loading(node.start(wait=False))
    with node.client() as client:
        check_loading(client)

    def flags(server):
        replicas = map(as_dict, server.command("SENTINEL", "REPLICAS", "mymaster"))
        return next(replica["flags"] for replica in replicas if replica["port"] == str(node.port))
    wait_until("the member is down for Sentinel clients", lambda: flags(leader) == flags(node) == "slave,s_down")
    assert ctl("status", node=leader).returncode == 3
    succeeded(ctl("status", "--wait", node=leader))
    assert node.command("GET", "n") == count
    assert await_ready(systemd) == {"EXTEND_TIMEOUT_USEC"}
    wait_until("the member is up for Sentinel clients", lambda: flags(leader) == "slave")


@pytest.mark.slow
def test_systemd_waits_for_the_replay_of_a_member_without_a_quorum(start_cluster, systemd):
    cluster = start_cluster(STEADY, metrics=True)
    node = cluster.followers()[0]
    with node.client() as client:
        fill_log(client, node)
    for server in (node, *cluster.servers):
        server.stop()
    node.args["supervised"] = "systemd"
    node.start(wait=False)
    assert await_ready(systemd) == {"EXTEND_TIMEOUT_USEC"}
    assert "loading" not in conditions(node)
    ended(node, "loading")


def test_messages_name_the_host_of_a_node():
    cluster = Cluster()
    for node in cluster.servers:
        node.args["raft.initial-members"] = node.args["raft.initial-members"].replace("127.0.0.1", "localhost")
    with cluster:
        cluster.nodes[3].kill()
        down = "node 3 (localhost) is down"
        wait_until("the condition names the host", lambda: down in cluster.nodes[1].conditions().get("member-down", ""))
        assert " leader_host=localhost" in cluster.nodes[1].log.read_text()
        wait_until("kiwi-ctl names the hosts", lambda: "member-down on nodes 1 (localhost), 2 (localhost) " in ctl(
            "status", node=cluster.nodes[1]).stdout, pause=0.5)
