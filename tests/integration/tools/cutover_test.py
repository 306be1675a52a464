"""A cutover fences the whole source or refuses, reports late writes, and leaves the source serving if it fails."""
import contextlib
import json
import os
import signal
import subprocess

import pytest

from testing.cluster import STEADY
from testing.ctl import RunningImport, ctl, ctl_command, refusal, succeeded
from testing.migration import forget_migration, interrupt_cutovers
from testing.ports import free_port
from testing.replication import NO_DELAY, down_after_ms, follow, holds_writes, source_url, start_sentinels
from testing.resp import as_dict, info, ok
from testing.shards import SLOTS, form_valkey_cluster
from testing.wait import wait_until

pytestmark = pytest.mark.usefixtures("journals")

DAY_MS = 24 * 3600_000
PAUSED = "holds back writes now"
COMMITTED = "clients can move to Kiwi"


@pytest.fixture
def master(start_reference):
    server = start_reference(NO_DELAY)
    ok(server.command("SET", "k", 1, "EX", 600))
    return server


@pytest.fixture
def replica(start_reference, master):
    server = start_reference(NO_DELAY)
    follow(server, master)
    return server


def cut_over(source, node, *words):
    return ctl("import", "--cutover", source_url(source), *words, node=node)


def stall_under_pause(running, node):
    """Keeps a cutover from ending once it has paused its source, because Kiwi takes no writes."""
    running.await_line("starts the cutover")
    ok(node.command("CLIENT", "PAUSE", 600_000, "WRITE"))
    running.start_cutover()
    running.await_line(PAUSED)
    wait_until("it waits for Kiwi", lambda: info(node, "clients")["blocked_clients"] == "1")


def announce_port(cluster, port):
    """Restarts all members with this port for clients, and returns the leader. Cluster.leader() goes by that port."""
    for server in cluster.servers:
        server.stop()
        server.args["cluster-announce-port"] = port
    for server in cluster.servers:
        server.start(wait=False)
    for server in cluster.servers:
        server.wait_ready()
    for server in cluster.servers:
        wait_until("all announce it",
                   lambda s=server: set(s.members("client_address").values()) == {f"127.0.0.1:{port}"})
    return wait_until("one leads", cluster.claimed_leader)


def test_nodes_that_announce_one_address_are_refused(node, cluster):
    source = cluster.servers[0]
    announce_port(cluster, source.port)
    said = refusal(cut_over(source, node))
    assert "Kiwi is unchanged" in said and "is not at its address" in said


def test_a_stranger_at_the_address_of_a_member_is_not_trusted(node, start_cluster, start_reference):
    cluster = start_cluster(STEADY)
    leader = announce_port(cluster, node.port)  # The stranger leads a cluster of its own.
    follower = next(server for server in cluster.servers if server is not leader)
    assert "is not at its address" in refusal(ctl("--timeout", 1, "import", "--finish", node=follower))
    assert "is not at its address" in ctl("status", node=leader).stdout

    mirror = start_reference(NO_DELAY)
    follow(mirror, follower)
    assert "cannot tell whether" in refusal(ctl("import", source_url(mirror), node=leader))


def test_a_shard_that_announces_the_address_of_another_is_not_mistaken_for_it(start_shards):
    shards = start_shards(2)
    first, second = shards.leader(0), shards.leader(1)
    second.stop()
    second.args["cluster-announce-port"] = first.port
    second.start()
    wait_until("status notices it", lambda: "another shard answers" in ctl("--timeout", 1, "status", node=first).stderr)


def test_a_master_that_announces_the_address_of_another_is_refused(node, start_reference):
    masters = [start_reference({"cluster-enabled": "yes", "cluster-port": free_port(), **NO_DELAY}) for _ in range(2)]
    form_valkey_cluster(masters, [(0, 99), (100, SLOTS - 1)])
    ok(masters[1].command("CONFIG", "SET", "cluster-announce-port", masters[0].port))
    wait_until("both have one address",
               lambda: masters[0].command("CLUSTER", "NODES").count(b":%d@" % masters[0].port) == 2)
    assert "is not at its address" in refusal(ctl("import", source_url(masters[0]), node=node))


def test_a_promoted_replica_takes_no_writes_until_unpause(node, master, replica, start_reference):
    chained = start_reference()
    follow(chained, replica)
    succeeded(cut_over(master, node))
    ok(chained.command("REPLICAOF", "NO", "ONE"))
    assert holds_writes(chained) and holds_writes(master)
    succeeded(ctl("import", "--unpause", source_url(master)))
    ok(master.command("SET", "k", 2))
    wait_until("the replica follows again", lambda: replica.command("GET", "k") == b"2")


def test_a_replica_that_cannot_be_paused_is_refused(node, master, replica):
    ok(replica.command("CONFIG", "SET", "requirepass", "other"))
    said = refusal(cut_over(master, node))
    assert "Kiwi is unchanged: cannot stop all writes" in said and str(replica.port) in said


def test_a_source_that_refuses_the_pause_is_refused(node, master):
    ok(master.command("ACL", "SETUSER", "default", "-client|pause"))
    assert "use --follow instead" in refusal(cut_over(master, node))
    assert node.command("DBSIZE") == 0


def test_shards_without_slots_are_paused(node, start_shards):
    shards = start_shards(2, balanced=False)
    succeeded(cut_over(shards.leader(0), node))
    assert [info(server, "clients")["paused_actions"] for server in shards.servers] == ["write", "write"]


def test_unpause_reaches_a_replica_without_its_master(node, master, replica):
    succeeded(cut_over(master, node, "--no-watch"))
    master.stop()
    ok(replica.command("CONFIG", "SET", "requirepass", "other"))
    assert refusal(ctl("import", "--unpause", source_url(master))).count("may still be paused") == 1
    assert replica.client().pipeline([("AUTH", "other"), ("CONFIG", "SET", "requirepass", "")]) == ["OK", "OK"]
    succeeded(ctl("import", "--unpause", source_url(master)))
    assert info(replica, "clients")["paused_actions"] == "none"


@pytest.mark.slow
def test_servers_that_are_away_are_named_and_a_quorum_of_them_is_refused(node, master, replica):
    first, second, third = start_sentinels(master, 3, down_after=5000)
    for server in replica, second, third:
        server.stop()
    assert "2 Sentinels of mymaster are away" in refusal(cut_over(master, node))
    second.start(command=[second.binary, second.folder / "sentinel.conf", "--sentinel"])
    wait_until("it knows the master", lambda: as_dict(second.command("SENTINEL", "MASTER", "mymaster"))["runid"])
    done = cut_over(master, node)
    assert done.returncode == 0 and all(f":{away.port}" in done.stderr for away in (replica, third)), done
    master.stop()
    succeeded(ctl("import", "--unpause", source_url(master)))
    assert down_after_ms(first) == down_after_ms(second) == 5000


def test_sentinels_are_fenced_until_unpause(node, master, replica):
    [sentinel] = start_sentinels(master, 1, down_after=5000)
    ok(sentinel.command("SENTINEL", "MONITOR", "alias", "127.0.0.1", master.port, 1))
    wait_until("it knows the master", lambda: as_dict(sentinel.command("SENTINEL", "MASTER", "alias"))["runid"])
    succeeded(cut_over(master, node))
    assert down_after_ms(sentinel) == DAY_MS + 5000 and holds_writes(master)
    assert down_after_ms(sentinel, "alias") > DAY_MS
    succeeded(ctl("import", "--unpause", source_url(master)))
    assert down_after_ms(sentinel) == 5000
    ok(master.command("SET", "k", 2))


@pytest.mark.slow
def test_a_sentinel_that_cannot_be_fenced_is_refused(node, master):
    [sentinel] = start_sentinels(master, 1, down_after=4000)
    assert "SENTINEL SET mymaster down-after-milliseconds 5000" in refusal(cut_over(master, node))
    ok(sentinel.command("SENTINEL", "SET", "mymaster", "down-after-milliseconds", 5000))
    ok(sentinel.command("ACL", "SETUSER", "default", ">secret"))
    assert "KIWI_IMPORT_SENTINEL_AUTH" in refusal(cut_over(master, node))
    succeeded(ctl("import", "--cutover", source_url(master), node=node, env={"KIWI_IMPORT_SENTINEL_AUTH": "secret"}))


@pytest.mark.slow
def test_a_long_comparison_starts_no_failover(node, master, replica, tmp_path):
    [sentinel] = start_sentinels(master, 1, down_after=5000)
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)

        def renewals():
            return int(info(master, "commandstats")["cmdstat_client|pause"].split(",")[0].removeprefix("calls="))

        goal = renewals() + 20  # These take twice as long as the Sentinel waits.
        wait_until("the pause goes on", lambda: renewals() > goal, pause=0.2)
        ok(node.command("CLIENT", "UNPAUSE"))
        assert running.wait() == 0
    assert "+sdown master" not in sentinel.log.read_text()


def test_a_failover_before_the_pause_fails_the_cutover(node, master, replica, tmp_path):
    """The old master does not know yet that it has been replaced."""
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        running.await_line("starts the cutover")
        ok(replica.command("REPLICAOF", "NO", "ONE"))
        running.start_cutover()
        assert running.wait() == 2
        running.await_line("a failover has promoted")


def test_the_promotion_of_a_late_replica_fails_the_cutover(node, master, start_reference, tmp_path):
    late = start_reference(NO_DELAY)
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--skip-users", source_url(master)) as running:
        running.await_line("starts the cutover")
        follow(late, master)

        def acknowledged():
            return {line.split("offset=")[1].split(",")[0] for name, line in info(master, "replication").items()
                    if name in ("slave0", "slave1") and "port=0," in line}

        for _ in range(2):  # The import reads INFO after each acknowledgement.
            before = acknowledged()
            master.command("INCR", "n")
            wait_until("the import acknowledges it", lambda old=before: acknowledged() != old)
        ok(late.command("REPLICAOF", "NO", "ONE"))
        running.start_cutover()
        assert running.wait() == 2 and "a failover has promoted" in running.said()


def test_a_replica_that_has_lost_its_link_is_paused(node, master, replica, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch", source_url(master)) as running:
        running.await_line("starts the cutover")
        ok(replica.command("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong"))
        assert replica.command("CLIENT", "KILL", "TYPE", "master") == 1
        running.start_cutover()
        assert running.wait() == 0
    assert info(replica, "clients")["paused_actions"] == "write"


def test_a_waiting_import_ends_once_another_has_finished(node, master, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as forgotten:
        forgotten.await_line("starts the cutover")
        succeeded(cut_over(master, node, "--flush", "--yes", "--no-watch"))
        assert forgotten.wait() != 0 and "has finished" in forgotten.said()


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL, *(
    pytest.param(how, marks=pytest.mark.slow) for how in (signal.SIGTERM, signal.SIGHUP))], ids=lambda how: how.name)
def test_a_signal_under_the_pause_leaves_the_source_serving(how, node, master, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)
        running.process.send_signal(how)
        ok(master.command("SET", "k", 2, timeout=20))  # The import still waits for Kiwi.
        ok(node.command("CLIENT", "UNPAUSE"))
        assert running.wait() != 0 and COMMITTED not in running.said()


@pytest.mark.slow
@pytest.mark.parametrize("source", [{"down_after": 5000}, {"cluster": True}, {"cluster": True, "psync": False}],
                         ids=["sentinel", "cluster", "scan"])
def test_a_cutover_can_be_interrupted_and_repeated(source, node, start_reference, chance, journals, tmp_path):
    interrupt_cutovers(start_reference, node, chance, journals, tmp_path, rounds=1, keys=500, **source)


def test_ctrl_c_starts_no_cutover(node, master, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        running.await_line("starts the cutover")
        assert running.finish() == 2 and PAUSED not in running.said()


def test_the_source_is_watched_until_its_clients_have_moved(node, master, replica, tmp_path):
    with master.client() as straggler, RunningImport(tmp_path, node, "--cutover", source_url(master)) as running:
        running.await_line("waiting for the clients to move")
        ok(replica.command("REPLICAOF", "NO", "ONE"))
        for server in master, replica:
            assert server.client().pipeline([("CLIENT", "UNPAUSE"), ("SET", "late", 1)]) == ["OK", "OK"]
        running.await_line(f"not imported: SET late on 127.0.0.1:{master.port}")
        running.await_line(f"not imported: 1 changes on 127.0.0.1:{replica.port}")
        assert running.process.poll() is None
        straggler.close()
        assert running.wait() == 1


def test_a_restart_of_the_watched_source_is_reported(node, master, tmp_path):
    with master.client(), RunningImport(tmp_path, node, "--cutover", source_url(master)) as running:
        running.await_line("waiting for the clients to move")
        running.process.send_signal(signal.SIGSTOP)
        master.stop()
        master.start()
        running.process.send_signal(signal.SIGCONT)
        assert running.wait() == 2
        running.await_line("may have taken writes that Kiwi lacks")


@pytest.mark.slow
def test_a_repeated_cutover_that_fails_leaves_the_first_pause(node, master, journals, tmp_path):
    succeeded(cut_over(master, node))
    forget_migration(journals)
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        running.await_line("starts the cutover")
        ok(node.command("SET", "k", "newer"))
        running.start_cutover()
        assert running.wait() == 1
    assert int(info(master, "clients")["paused_timeout_milliseconds"]) > DAY_MS / 2


def test_a_repeated_import_destroys_no_newer_data(node, master, journals):
    succeeded(cut_over(master, node, "--flush"))
    ok(node.command("SET", "k", "newer"))
    for words in ([], ["--only-this-node"], ["--flush", "--yes"], ["--replace", "--yes"]):
        assert "has finished" in refusal(cut_over(master, node, *words))
    forget_migration(journals)  # Another machine has no record.
    assert "--flush deletes the 1 keys" in refusal(cut_over(master, node, "--flush"))
    assert node.command("GET", "k") == b"newer"
    succeeded(ctl("import", "--flush", "--yes", source_url(master), node=node))
    assert node.command("GET", "k") == b"1"


def test_a_finished_migration_admits_only_other_nodes(node, master, start_reference, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--only-this-node", source_url(master)) as running:
        running.await_line("stop the writers")
        assert running.finish() == 0
    assert node.command("DEL", "k") == 1
    alias = source_url(master).replace("127.0.0.1", "localhost")
    assert "has finished" in refusal(ctl("import", "--only-this-node", alias, node=node))
    succeeded(cut_over(start_reference(NO_DELAY), node, "--only-this-node", "--no-watch"))
    assert node.command("DBSIZE") == 0


def test_a_resumed_cutover_lists_the_keys_that_the_source_has_deleted(node, master, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        running.await_line("starts the cutover")
        assert running.finish() == 2
    assert master.command("DEL", "k") == 1
    for words in ([], ["--replace", "--yes"]):
        assert "the key k in database 0: only Kiwi has it" in refusal(cut_over(master, node, *words))


def test_users_are_copied_until_the_commit_and_watched_afterwards(node, master, tmp_path):
    ok(master.command("ACL", "SETUSER", "revoked", "on", ">old"))
    with master.client() as straggler, \
            RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)
        assert master.command("ACL", "DELUSER", "revoked") == 1
        ok(node.command("CLIENT", "UNPAUSE"))
        running.await_line("waiting for the clients to move")
        assert node.command("ACL", "USERS") == [b"default"]
        ok(master.command("ACL", "SETUSER", "late"))
        straggler.close()
        assert running.wait() == 1 and "not imported: a change of the user late" in running.said()


def test_json_announces_the_cutover(node, master):
    *events, result = map(json.loads, succeeded(cut_over(master, node, "--json", "--no-watch")).splitlines())
    assert events[-1] == {"event": "clients_can_move"} and result["cutover"]


@pytest.mark.parametrize("answer, code, value", [(b"no", 1, b"own"), (b"yes", 0, b"1")])
def test_flush_asks_on_a_terminal(node, master, answer, code, value):
    ok(node.command("SET", "k", "own"))
    with contextlib.ExitStack() as stack:
        keyboard, terminal = (stack.enter_context(open(fd, "r+b", buffering=0)) for fd in os.openpty())
        keyboard.write(answer + b"\n")
        done = subprocess.run(ctl_command("import", "--flush", source_url(master), node=node), stdin=terminal,
                              capture_output=True, text=True, timeout=60)
    assert done.returncode == code and "--flush deletes the 1 keys" in done.stderr, done
    assert node.command("GET", "k") == value
