"""A record that crashes, hangs or exhausts the applier is skipped, as docs/guides/recover.md says."""
import contextlib
import itertools
import json
import re
import signal
import threading
import time

import pytest

from testing.cluster import wait_equal
from testing.ctl import ctl, recover, succeeded
from testing.exposition import health, scrape, value
from testing.ports import free_port
from testing.resp import RespError, as_dict, encode, error_of, ok
from testing.runbook import RECOVER, Machines, example_conf, follow, procedure
from testing.server import FIXED_POOLS, LONE_WORKER
from testing.suites import slow_except
from testing.wait import join_all, wait_until

# With this limit, a hang is recognised after five seconds.
POISON = {"fault.enabled": "yes", "fault.file-layer": "no", "fault.poison": "yes", "storage.apply-work-limit": 100_000}
SCRIPT = "redis.call('INCR', 'partial') redis.call('PUBLISH', 'news', 'x') redis.call('SET', 'poison:' .. ARGV[1], 1)"
CONTEXTS = {
    "alone": lambda effect: [("SET", f"poison:{effect}", "alone")],
    "multi": lambda effect: [("MULTI",), ("INCR", "partial"), ("SET", f"poison:{effect}", "multi"), ("EXEC",)],
    "script": lambda effect: [("EVAL", SCRIPT, 0, effect)],
    "once": lambda effect: [("ONCE", f"receipt{time.time_ns()}", 60, "SET", f"poison:{effect}", "once")],
}


def call(node, commands):
    """Returns the last reply, or None if the connection ends first."""
    with contextlib.suppress(OSError), node.client() as client:
        return client.pipeline(commands)[-1]
    return None


def poison(node, commands):
    """Sends the commands until the node takes them. Its connection then ends, or it answers that they are banned."""
    def taken():
        with node.client() as client:
            try:
                reply = client.pipeline(commands)[-1]
            except OSError:
                return True
        return not isinstance(reply, RespError) or "RAFT.UNBAN" in reply
    wait_until(f"{node} listens", node.answers)
    wait_until(f"{node} takes the poison", taken)


def bans(node):
    return [ban for ban in str(node.status().get("bans", "")).split(",") if ban]


def wait_skipped(servers, count):
    """Waits until all servers have so many bans and accept writes."""
    wait_until(f"{count} poison records are skipped", lambda: all(
        node.check_alive() and len(bans(node)) == count and node.ask("SET", "serving", 1) == "OK" for node in servers))


def stuck_at(node):
    return wait_until(f"{node} is stuck", lambda: node.status().get("stuck_at"))


def checkpoint_blocker(node):
    """Returns the path at which a folder makes checkpoints and starts fail."""
    return next(node.folder.glob("state*")) / "checkpoint.new"


def wait_fault(node, text):
    wait_until(f"{node} says: {text}", lambda: text in node.status().get("write_fault", ""))


def interrupt(servers, count, stop):
    """Kills or stops the servers once the poison has hung them `count` times, the last time for a second."""
    def hangs(node):
        runs = node.log.read_text().split("kind=poison")
        return len(runs) > count and "holds up all writes" in runs[-1]
    wait_until("the record hangs", lambda: all(map(hangs, servers)))
    for node in servers:
        node.process.send_signal(signal.SIGTERM if stop else signal.SIGKILL)
    for node in servers:
        node.expect_exit(1 if stop else -signal.SIGKILL)


@contextlib.contextmanager
def other_writes(servers):
    """Writes through all servers meanwhile, and then checks that no acknowledged write is lost."""
    acknowledged, numbers, stop = [], itertools.count(), threading.Event()

    def write(node):
        while not stop.wait(0.01):
            if node.ask("SADD", "others", number := next(numbers)) == 1:
                acknowledged.append(number)
    writers = [threading.Thread(target=write, args=(node,)) for node in servers]
    for writer in writers:
        writer.start()
    try:
        wait_until("other writes are acknowledged", lambda: acknowledged)
        yield
    finally:
        stop.set()
        join_all(writers)
    assert all(ok(servers[0].command("SMISMEMBER", "others", *acknowledged)))


@pytest.mark.parametrize("effect", ["segfault", pytest.param("hang", marks=[pytest.mark.slow, pytest.mark.heavy])])
@pytest.mark.parametrize("target", slow_except("follower", ["single", "leader", "follower"]))
@pytest.mark.smoke
def test_service_returns_without_an_operator(start_cluster, target, effect):
    cluster = start_cluster(POISON, 1 if target == "single" else 3)
    with other_writes(cluster.servers):
        for count, (context, commands) in enumerate(CONTEXTS.items(), 1):
            node = cluster.followers()[0] if target == "follower" else cluster.leader()
            start = time.monotonic()
            poison(node, commands(effect))
            wait_skipped(cluster.servers, count)
            print(f"{target} {effect} {context}: service was down for {time.monotonic() - start:.1f} s")
            for node in cluster.servers:
                wait_until("the call is refused", lambda: "RAFT.UNBAN" in str(call(node, commands(effect))))
    wait_equal(cluster.servers)
    assert cluster.leader().command("EXISTS", "partial", f"poison:{effect}") == 0


@pytest.mark.parametrize("effect", ["stack-overflow", "failed-check", "bad-alloc",
                                    pytest.param("spin", marks=pytest.mark.slow)])
def test_a_skip_keeps_the_earlier_records_and_is_reported(start_node, tmp_path, effect):
    node = start_node(POISON | {"metrics.port": free_port(), "log.audit-file": tmp_path / "audit"})
    poison(node, [("INCR", "before"), ("SET", f"poison:{effect}", 1), ("INCR", "after")])
    wait_skipped([node], 1)
    assert node.command("MGET", "before", f"poison:{effect}", "after") == [b"1", None, None]
    position, name = bans(node)[0].split("=")
    assert name == "set" and position.endswith(":1")
    assert len(re.findall(rf"while applying the log signal=\d+ position={position} ", node.log.read_text())) == 2
    assert value(scrape(node.metrics_port), "kiwi_raft_skipped_poison_records", node="1") == 1
    node.stop()
    assert node.shares_keys() or f"poison:{effect}".encode() in (node.folder / "poison-record").read_bytes()
    lines = map(json.loads, (tmp_path / "audit").read_text().splitlines())
    (line,) = [line for line in lines if line["event"] == "skip_poison"]
    assert (line["position"], line["command"]) == (position, "set")


@pytest.mark.parametrize("size", [1, 3])
def test_queued_poison_records_cost_one_outage(start_cluster, start_node, tmp_path, size):
    cluster = start_cluster(POISON, size)
    archive = tmp_path / "archive"
    succeeded(ctl("archive", archive, "--once", node=cluster.leader()))
    bad_calls = [("SET", "poison:segfault", i) for i in range(50)]
    poison(cluster.leader(), [("INCR", "before"), *bad_calls, ("INCR", "after")])
    wait_skipped(cluster.servers, 1)
    wait_equal(cluster.servers)
    assert [node.log.read_text().count("crashed while applying") for node in cluster.servers] == [2] * size
    assert cluster.leader().command("MGET", "before", "after") == [b"1", None]
    if size == 1:
        succeeded(ctl("archive", archive, "--once", node=cluster.leader()))
        restored = start_node(POISON | {"restore-from": archive})
        assert restored.command("MGET", "before", "after", "serving") == [b"1", None, b"1"]


def test_a_record_that_exhausts_memory_is_skipped(start_node):
    node = start_node(POISON | {"storage.apply-growth-limit": "1mb"})
    poison(node, CONTEXTS["alone"]("leak"))
    node.expect_exit(-signal.SIGKILL)  # The node cannot see this limit in advance.
    node.start(wait=False)
    wait_skipped([node], 1)
    assert node.log.read_text().count("ran out of memory while applying") == 2


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_an_orderly_stop_during_a_hang_does_not_prevent_the_skip(start_cluster, size):
    cluster = start_cluster(POISON | {"shutdown-timeout": 1}, size)
    node = cluster.followers()[0] if size == 3 else cluster.leader()
    with cluster.leader().client() as client:
        client.send(encode("SET", "poison:hang", 1))
        interrupt([node], 1, stop=True)
    node.start(wait=False)
    wait_skipped(cluster.servers, 1)


@pytest.mark.slow
@pytest.mark.parametrize("stop", [False, True])
@pytest.mark.parametrize("size", [1, 3])
def test_an_interrupted_record_is_retried_and_never_skipped(start_cluster, size, stop):
    cluster = start_cluster(POISON | {"shutdown-timeout": 1, "storage.apply-work-limit": 10**9}, size)
    with cluster.leader().client() as client:
        client.send(encode("SET", "poison:hang", 1))
        for attempt in range(2):
            interrupt(cluster.servers, attempt + 1, stop)
            for node in cluster.servers:
                if attempt == 1:
                    node.args["fault.poison"] = "no"  # The record is harmless after all.
                node.start(wait=False)
    for node in cluster.servers:
        wait_until("the record has run", lambda: node.ask("GET", "poison:hang") == b"1")
        assert not bans(node) and not (stop and "action=hold" in node.log.read_text())


def test_a_single_node_stops_in_the_middle_of_a_replayed_record(start_node):
    node = start_node(POISON | {"fault.poison": "no", "shutdown-timeout": 1, "storage.apply-work-limit": 10**9})
    ok(node.command("SET", "poison:hang", 1))
    node.kill()
    node.args["fault.poison"] = "yes"
    interrupt([node.start(wait=False)], 1, stop=True)
    node.args["fault.poison"] = "no"
    assert node.start().command("GET", "poison:hang") == b"1"
    assert "kills=0" in node.log.read_text()


def test_a_mark_that_is_older_than_the_log_is_no_proof(start_node, tmp_path):
    node = start_node(POISON | {"fault.poison": "no", "raft.log-dir": tmp_path / "log"})
    node.stop()
    mark = node.folder / "apply-mark"
    old = mark.read_bytes()
    ok(node.start().command("SET", "poison:segfault", 1))
    node.kill()
    mark.write_bytes(old)
    node.args["fault.poison"] = "yes"
    node.start(wait=False)
    wait_fault(node, "cannot prove that it has never finished it")


def test_a_slow_record_that_has_finished_leaves_no_proof(start_node):
    node = start_node(POISON | {"fault.poison": "no"})
    ok(node.command("DEBUG", "SET-DISABLE-DENY-SCRIPTS", 1))
    ok(node.command("EVAL", "redis.call('SET', 'poison:segfault', 1) redis.call('DEBUG', 'SLEEP', 0.5)", 0))
    node.kill()
    node.args["fault.poison"] = "yes"
    node.start(wait=False)
    wait_fault(node, "cannot prove that it has never finished it. Restart this node to try")


@pytest.mark.parametrize("remedy", ["retry", "consent"])
def test_a_node_that_was_killed_in_a_record_waits_and_retries(start_node, remedy):
    node = start_node(POISON)
    poison(node, CONTEXTS["alone"]("kill"))

    def killed(times):
        if not node.alive():
            node.expect_exit(-signal.SIGKILL)
            if remedy == "retry" and "kills=1" in node.log.read_text():
                node.args["fault.poison"] = "no"  # The next kill was the last.
            node.start(wait=False)
        elif node.status().get("stuck_at") and f"kills={times}" not in node.log.read_text():
            node.kill()  # A restart cuts the back-off short.
            node.start(wait=False)
        return f"killed {times} times. It tries again by itself in" in node.status().get("write_fault", "")
    if remedy == "retry":
        wait_until("it has the key", lambda: not killed(2) and node.ask("GET", "poison:kill") == b"alone")
        assert "restarting to retry the record" in node.log.read_text()
    else:
        wait_until("the back-off is long", lambda: killed(7))
        assert "Retry it first" in ctl("recover", node=node).stderr
        succeeded(ctl("recover", "--yes", "--skip-poison", stuck_at(node), node=node))
        wait_skipped([node], 1)


def test_a_second_skip_bans_a_script_until_an_operator_lifts_the_ban(start_node):
    node = start_node(POISON | LONE_WORKER)
    script = "return redis.call('SET', ARGV[1], 1)"
    with node.client() as client:
        client.send(encode("EVAL", script, 0, "poison:segfault") + encode("EVAL", script, 0, "poison:bad-alloc"))
        wait_until("the first is skipped", lambda: bans(node))
    poison(node, [("EVAL", script, 0, "poison:bad-alloc")])  # It may not have reached the log.
    wait_skipped([node], 2)
    sha = node.command("SCRIPT", "LOAD", script)
    position = bans(node)[1].removesuffix(f"={sha.decode()}")
    assert position in error_of(node.command("EVALSHA", sha, 0, "harmless"))
    assert position in error_of(call(node, [("MULTI",), ("SET", "a", 1), ("EVAL", script, 0, "harmless"), ("EXEC",)]))
    assert "no such ban" in error_of(node.command("RAFT.UNBAN", "1:1"))
    succeeded(ctl("unban", position, node=node))
    assert node.command("EVAL", script, 0, "harmless") == "OK" and node.command("EXISTS", "a") == 0


def test_subscribers_get_no_message_of_a_record_that_does_not_finish(start_node):
    # Without a disk, a hang is never ended.
    node = start_node(POISON | FIXED_POOLS | {"storage.backend": "memory", "storage.apply-work-limit": 10_000_000})
    # A net loop may apply a quick script, and would then answer nobody. One whose last call was slow goes to a worker.
    script = f"for i = 1, 1000000 do end {SCRIPT}"
    with node.client() as subscriber, node.client() as client:
        subscriber.command("SUBSCRIBE", "news")
        client.command("EVAL", script, 0, "harmless")
        assert subscriber.read() == [b"message", b"news", b"x"]
        try:
            client.send(encode("EVAL", script, 0, "hang"))
            wait_until("the script hangs", lambda: "command=_script" in node.status().get("slow_apply", ""))
            assert subscriber.pipeline([("PING",)] * 2) == [[b"pong", b""]] * 2
        finally:
            node.kill()


@pytest.mark.parametrize("remedy", slow_except("consent", ["return", "consent", "retry"]))
def test_the_cluster_waits_for_a_member_that_is_down(start_cluster, remedy):
    cluster = start_cluster(POISON | LONE_WORKER, metrics=True)
    ok(cluster.leader().command("SET", "kept", 1))
    absent = cluster.followers()[0]
    absent.stop()
    poison(cluster.leader(), CONTEXTS["alone"]("segfault"))
    (position,) = {stuck_at(node) for node in cluster.alive()}
    for node in cluster.alive():
        wait_fault(node, f"node {absent.id} does not answer")
        assert "LOADING" in error_of(node.command("GET", "kept"))
        assert position in str(health(node))
        assert value(scrape(node.metrics_port), "kiwi_raft_stuck", node=str(node.id)) == 1
    if remedy == "retry":
        for node in (stuck := cluster.alive()):
            node.stop()
            (node.folder / "apply-mark").unlink()
            node.args["fault.poison"] = "no"  # A build with a fix.
        for node in stuck:
            node.start(wait=False)
        wait_until("the record has run", lambda: node.ask("GET", "poison:segfault") == b"alone")
        return
    if remedy == "consent":
        assert "not stuck at" in ctl("recover", "--yes", "--skip-poison", "1:0", node=node).stderr
        for ignored in ["--shard", 2], ["--plan", "0"]:
            assert ctl("recover", "--yes", "--skip-poison", position, *ignored, node=node).returncode == 1
        succeeded(ctl("recover", "--yes", "--skip-poison", position, node=node))
        wait_skipped(cluster.alive(), 1)
    absent.start(wait=False)
    wait_skipped(cluster.servers, 1)
    wait_equal(cluster.servers)
    assert absent.command("MGET", "kept", "poison:segfault") == [b"1", None]


def test_a_node_that_fails_alone_is_repaired_and_nothing_is_skipped(start_cluster):
    cluster = start_cluster(POISON | {"fault.poison": "no"})
    weak = cluster.followers()[0]
    weak.stop()
    weak.args["fault.poison"] = "yes"
    weak.start()
    cluster.wait_serving()
    poison(next(node for node in cluster.servers if node is not weak), [("SET", "poison:bad-alloc", 1)])
    wait_until("it has the key", lambda: weak.ask("GET", "poison:bad-alloc") == b"1")
    wait_equal(cluster.servers)
    assert weak.log.read_text().count("crashed while applying") == 2 and not bans(weak)


def test_the_survivor_of_a_quorum_loss_does_not_skip_what_the_others_acknowledged(start_cluster):
    cluster = start_cluster(POISON | {"fault.poison": "no"})
    survivor = cluster.followers()[0]
    survivor.stop()
    survivor.args["fault.poison"] = "yes"
    survivor.start()
    others = [node for node in cluster.servers if node is not survivor]
    cluster.wait_serving()
    for node in others:  # Without checkpoints, they cannot repair the survivor.
        checkpoint_blocker(node).mkdir()
    poison(others[0], CONTEXTS["alone"]("segfault"))
    stuck_at(survivor)
    for node in cluster.servers:
        node.kill()
    survivor.args["fault.poison"] = "no"
    survivor.start(wait=False)
    wait_until("it listens", survivor.status)
    recover([survivor])
    wait_until("it has the key", lambda: survivor.ask("GET", "poison:segfault") == b"alone")


def test_an_acknowledged_record_is_not_skipped_without_consent(start_node):
    node = start_node(POISON | {"fault.poison": "no"})
    ok(node.command("SET", "poison:segfault", 1))
    ok(node.command("ACL", "SETUSER", "default", "resetpass", ">secret"))
    node.kill()
    node.args["fault.poison"] = "yes"
    node.start(wait=False)
    wait_until("it is stuck", lambda: "cannot prove" in str(call(node, [("AUTH", "secret"), ("RAFT.STATUS",)])))
    position = as_dict(call(node, [("AUTH", "secret"), ("RAFT.STATUS",)]))["stuck_at"]
    assert "NOAUTH" in error_of(node.command("RAFT.SKIP_POISON", position))

    node.stop()
    assert f"while it applied a command position={position} command=set" in succeeded(ctl("check", node.folder))
    node.args["fault.poison"] = "no"  # A build with a fix.
    node.start(wait=False)
    wait_until("it has the key", lambda: call(node, [("AUTH", "secret"), ("GET", "poison:segfault")]) == b"1")


@pytest.mark.parametrize("size", slow_except(1, [1, 3]))
def test_the_guide_skips_an_acknowledged_record(tmp_path, size):
    conf = example_conf()
    alone = re.sub(r"^(initial-members.*|port = 16379)\n", "", conf, flags=re.M)
    machines = Machines(tmp_path, conf if size == 3 else alone)
    for machine in range(1, size + 1):
        machines.environment[machine] = "--fault.poison no"
    machines.start_cluster(size)
    nodes = list(machines.servers.values())
    wait_until("the cluster takes writes", lambda: nodes[0].ask("SET", "kept", "yes") == "OK")
    ok(nodes[0].command("SET", "poison:segfault", 1))
    wait_until("all nodes have applied it", lambda: all(node.ask("GET", "poison:segfault") == b"1" for node in nodes))
    machines.environment.clear()
    for node in nodes:
        node.kill()
    for machine in machines.servers:
        machines.start(machine)
    (position,) = {stuck_at(node) for node in nodes}
    for section, machine, command, shown in procedure(RECOVER, "Poison records"):
        follow(machines, section, machine, command.replace("INDEX:RECORD", position),
               [line.replace("INDEX:RECORD", position) for line in shown])
    wait_skipped(nodes, 0)
    assert nodes[0].command("MGET", "kept", "poison:segfault") == [b"yes", None]


@pytest.mark.slow
@pytest.mark.parametrize("fixed", [False, True])
def test_every_replay_gets_past_a_skipped_record(start_cluster, start_node, tmp_path, fixed):
    cluster = start_cluster(POISON)
    ok(cluster.leader().command("SET", "kept", 1))
    archive = tmp_path / "archive"
    succeeded(ctl("archive", archive, "--once", node=cluster.leader()))
    # Two nodes write no checkpoint, so the record stays in their logs.
    absent = cluster.followers()[0]
    absent.stop()
    blocked = cluster.alive()
    poison(cluster.leader(), CONTEXTS["script"]("segfault"))
    for node in blocked:
        stuck_at(node)
        checkpoint_blocker(node).mkdir()
    succeeded(ctl("recover", "--yes", "--skip-poison", stuck_at(node), node=node))
    wait_skipped(blocked, 1)
    wait_until("a write follows", lambda: node.ask("SET", "later", 1) == "OK")
    succeeded(ctl("archive", archive, "--once", node=node))

    def check(node):
        wait_until(f"{node} has the data", lambda: node.ask("MGET", "kept", "partial", "later") == [b"1", None, b"1"])
        wait_until("the call is refused", lambda: "RAFT.UNBAN" in str(call(node, CONTEXTS["script"]("segfault"))))

    replays = {"fault.poison": "no" if fixed else "yes"}
    check(start_node(POISON | replays | {"restore-from": archive}))

    # A member that catches up meets the record before its skip entry.
    absent.args |= replays
    absent.start(wait=False)
    if fixed:
        wait_fault(absent, "has executed a poison record that its cluster has skipped")
    else:
        check(absent)

    for node in blocked:
        node.kill()
        node.args |= replays
        checkpoint_blocker(node).rmdir()
    succeeded(ctl("salvage", node.folder, tmp_path / "salvaged"))
    check(start_node({"restore-from": tmp_path / "salvaged"}))
    for node in blocked:
        node.start(wait=False)
    joiner = cluster.new_node()
    joiner.args |= replays | {"raft.join": f"127.0.0.1:{node.raft_port}"}
    for node in (*cluster.servers, joiner.start(wait=False)):
        check(node)
    assert [node.log.read_text().count("crashed while applying") for node in blocked] == [2, 2]
    wait_equal([*cluster.servers, joiner])


def test_a_shard_skips_a_record_without_crashing_the_others(start_shards):
    shards = start_shards(2, 3, args=POISON)
    owner, *others = sorted(shards.clusters, key=lambda cluster: isinstance(
        cluster.leader().command("GET", "poison:segfault"), RespError))
    poison(owner.leader(), CONTEXTS["alone"]("segfault"))
    wait_until("the call is refused", lambda: any(
        "RAFT.UNBAN" in str(call(node, CONTEXTS["alone"]("segfault"))) for node in owner.servers))
    assert not any("while applying" in node.log.read_text() for cluster in others for node in cluster.servers)
