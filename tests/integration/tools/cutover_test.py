"""A cutover fences the whole source or refuses, reports late writes, and leaves the source serving if it fails."""
import contextlib
import json
import os
import signal
import subprocess

import pytest

from testing.cluster import STEADY
from testing.ctl import RunningImport, ctl, ctl_command, refusal, succeeded
from testing.migration import interrupt_cutovers, managed_url, stall_under_pause, start_valkey_cluster
from testing.ports import free_port
from testing.replication import NO_DELAY, down_after_ms, follow, holds_writes, source_url, start_sentinels
from testing.resp import as_dict, info, ok
from testing.shards import SLOTS, form_valkey_cluster, key_slot, set_slot
from testing.suites import slow_except
from testing.wait import wait_until

DAY_MS = 24 * 3600_000
PAUSED = "writes on the source are paused"
COMMITTED = "clients can move to Kiwi"


@pytest.fixture
def master(start_reference):
    server = start_reference(NO_DELAY)
    ok(server.command("SET", "k", 1))  # A jump of the wall clock would make an expiry time differ.
    return server


@pytest.fixture
def replica(start_reference, master):
    server = start_reference(NO_DELAY)
    follow(server, master)
    return server


def cut_over(source, node, *words):
    return ctl("import", "--cutover", source_url(source), *words, node=node)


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


@pytest.mark.slow
def test_nodes_that_announce_one_address_are_refused(node, cluster):
    source = cluster.servers[0]
    announce_port(cluster, source.port)
    said = refusal(cut_over(source, node))
    assert "Kiwi is unchanged" in said and "is not at its address" in said


@pytest.mark.slow
def test_a_foreign_node_at_the_address_of_a_member_is_not_trusted(node, start_cluster, start_reference):
    cluster = start_cluster(STEADY)
    leader = announce_port(cluster, node.port)  # The foreign node leads a cluster of its own.
    follower = next(server for server in cluster.servers if server is not leader)
    assert "is not at its address" in refusal(ctl("--timeout", 3, "import", "--finish", node=follower))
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
    wait_until("status notices it", lambda: "another shard answers" in ctl("--timeout", 1, "status", node=first).stdout)


def test_a_master_that_announces_the_address_of_another_is_refused(node, start_reference):
    masters = [start_reference({"cluster-enabled": "yes", "cluster-port": free_port(), **NO_DELAY}) for _ in range(2)]
    form_valkey_cluster(masters, [(0, 99), (100, SLOTS - 1)])
    ok(masters[1].command("CONFIG", "SET", "cluster-announce-port", masters[0].port))
    wait_until("both have one address",
               lambda: masters[0].command("CLUSTER", "NODES").count(b":%d@" % masters[0].port) == 2)
    assert "is not at its address" in refusal(ctl("import", source_url(masters[0]), node=node))


def test_unpause_releases_the_replicas_but_no_promoted_one(node, master, replica, start_reference):
    chained = start_reference()
    follow(chained, replica)
    succeeded(cut_over(master, node))
    ok(chained.command("REPLICAOF", "NO", "ONE"))
    wait_until("it has left", lambda: info(replica, "replication")["connected_slaves"] == "0")
    succeeded(ctl("import", "--unpause", source_url(master)))
    ok(master.command("SET", "k", 2))
    wait_until("the replica follows again", lambda: replica.command("GET", "k") == b"2")
    assert holds_writes(chained)


def test_a_replica_that_cannot_be_paused_is_refused(node, master, replica):
    ok(replica.command("CONFIG", "SET", "requirepass", "other"))
    said = refusal(cut_over(master, node))
    assert "Kiwi is unchanged: cannot stop all writes" in said and str(replica.port) in said


def test_a_source_that_refuses_the_pause_is_refused(node, master):
    ok(master.command("ACL", "SETUSER", "default", "-client|pause"))
    assert "use --follow instead" in refusal(cut_over(master, node))
    assert node.command("DBSIZE") == 0


def test_a_pause_that_cannot_be_renewed_fails_the_cutover(node, master, replica, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)
        ok(replica.command("ACL", "SETUSER", "default", "-client|pause"))
        node.resume()
        assert running.wait() == 1 and COMMITTED not in running.said()
    ok(master.command("SET", "k", 2))


def test_shards_without_slots_are_paused(node, start_shards):
    shards = start_shards(2, balanced=False)
    succeeded(cut_over(shards.leader(0), node))
    assert [info(server, "clients")["paused_actions"] for server in shards.servers] == ["write", "write"]


def test_unpause_without_the_master_says_what_to_do(node, master):
    succeeded(cut_over(master, node, "--no-watch"))
    master.stop()
    assert "run CLIENT UNPAUSE on the other servers" in refusal(ctl("import", "--unpause", source_url(master)))


@pytest.mark.slow
def test_unreachable_servers_are_named_and_a_quorum_of_them_is_refused(node, master, replica):
    first, second, third = start_sentinels(master, 3, down_after=5000)
    for server in replica, second, third:
        server.stop()
    assert "2 Sentinels of mymaster are unreachable" in refusal(cut_over(master, node))
    second.start(command=[second.binary, second.folder / "sentinel.conf", "--sentinel"])
    wait_until("it knows the master", lambda: as_dict(second.command("SENTINEL", "MASTER", "mymaster"))["runid"])
    done = cut_over(master, node)
    assert done.returncode == 0 and all(f":{down.port}" in done.stderr for down in (replica, third)), done
    succeeded(ctl("import", "--unpause", source_url(master)))
    assert down_after_ms(first) == down_after_ms(second) == 5000


@pytest.mark.slow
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
def test_sentinels_stay_fenced_if_unpause_cannot_log_in(node, master):
    [sentinel] = start_sentinels(master, 1, down_after=5000)
    ok(master.command("ACL", "SETUSER", "mover", "on", ">secret", "~*", "&*", "+@all"))
    url = source_url(master).replace("//", "//mover:secret@")
    succeeded(ctl("import", "--cutover", url, node=node))
    refusal(ctl("import", "--unpause", url.replace("secret", "typo")))
    assert down_after_ms(sentinel) == DAY_MS + 5000 and holds_writes(master)
    succeeded(ctl("import", "--unpause", url))
    assert down_after_ms(sentinel) == 5000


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
        wait_until("the pause continues", lambda: renewals() > goal, pause=0.2)
        node.resume()
        assert running.wait() == 0
    assert "+sdown master" not in sentinel.log.read_text()


@pytest.mark.slow
def test_the_long_pause_begins_only_after_the_sentinels_are_fenced(node, master, tmp_path):
    [sentinel] = start_sentinels(master, 1, down_after=5000)
    ok(master.command("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 100_000))
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)
        ok(sentinel.command("ACL", "SETUSER", "default", "-sentinel|set"))
        node.resume()
        assert running.wait() == 1 and "SENTINEL SET failed" in running.said()
    calls = [entry[3] for entry in master.command("SLOWLOG", "GET", -1)]
    assert max(int(call[2]) for call in calls if call[:2] == [b"CLIENT", b"PAUSE"]) < DAY_MS


@pytest.mark.slow
@pytest.mark.parametrize("event", ["write", "failover"])
def test_an_event_during_the_commit_fails_the_cutover(event, node, master, replica, tmp_path):
    """A silent Sentinel delays the commit."""
    silent, *others = start_sentinels(master, 3, down_after=30_000)
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)
        silent.pause()
        node.resume()
        running.await_line("pausing the source for 24 hours")
        if event == "write":
            assert master.client().pipeline([("CLIENT", "UNPAUSE"), ("SET", "k", 2)]) == ["OK", "OK"]
        else:
            ok(replica.command("REPLICAOF", "NO", "ONE"))
        assert running.wait() == 2 and COMMITTED not in running.said()
    silent.resume()
    assert not holds_writes(master) and down_after_ms(others[0]) == 30_000


@contextlib.contextmanager
def importing(server, slot, owner):
    """Lets a master accept commands for a slot that it does not serve."""
    set_slot(server, slot, "IMPORTING", owner.command("CLUSTER", "MYID"))
    yield lambda *command: ok(server.client().pipeline([("ASKING",), command])[1])
    set_slot(server, slot, "STABLE")


def test_keys_of_a_foreign_slot_fail_the_import(node, start_reference):
    outsider, owner, _, _ = start_valkey_cluster(start_reference)
    complaint = f":{outsider.port} has keys of slot {key_slot('a')}"
    with importing(outsider, key_slot("a"), owner) as ask:
        ask("SET", "a", "stray")
    assert complaint in refusal(cut_over(owner, node, "--skip-compare"))
    with importing(outsider, key_slot("a"), owner) as ask:
        ask("DEL", "a")
    succeeded(cut_over(owner, node))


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
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        running.await_line("starts the cutover")
        follow(late, master)
        # The import polls the replicas just before it copies the users.
        for name in "first", "second":
            ok(master.command("ACL", "SETUSER", name))
            wait_until("the user arrives", lambda n=name: node.command("ACL", "GETUSER", n))
        ok(late.command("REPLICAOF", "NO", "ONE"))
        running.start_cutover()
        assert running.wait() == 2 and "a failover has promoted" in running.said()


@pytest.mark.parametrize("cutover", slow_except([], [[], ["--cutover", "--no-watch"]]), ids=["follow", "cutover"])
@pytest.mark.parametrize("change", ["promoted", "adopted"])
def test_a_chained_replica_must_stay_in_the_tree(change, cutover, node, master, replica, start_reference, tmp_path):
    chained = start_reference()
    follow(chained, replica)
    with RunningImport(tmp_path, node, "--follow", *cutover, source_url(master)) as running:
        running.await_line("starts the cutover" if cutover else "press Ctrl-C")
        if change == "promoted":
            ok(chained.command("REPLICAOF", "NO", "ONE"))
        else:
            follow(chained, start_reference(NO_DELAY))
        running.process.send_signal(signal.SIGUSR1 if cutover else signal.SIGINT)
        assert running.wait() == 2 and f":{chained.port}" in running.said()
    assert info(chained, "clients")["paused_actions"] == "none"


def test_a_promoted_replica_that_is_still_listed_fails_the_import(node, master, start_reference, tmp_path):
    promoted = start_reference()
    with RunningImport(tmp_path, node, "--follow", source_url(master)) as running:
        running.await_line("press Ctrl-C")
        follow(start_reference({"replica-announce-port": promoted.port}), master)
        assert running.finish() == 2 and f"has promoted 127.0.0.1:{promoted.port}" in running.said()
    assert "Kiwi is unchanged: a failover" in ctl("import", "--follow", source_url(master), node=node).stderr


@pytest.mark.slow
def test_unpause_after_a_long_pause_starts_no_failover(node, master, replica):
    [sentinel] = start_sentinels(master, 1, down_after=5000)

    def ping_age_ms():
        return int(as_dict(sentinel.command("SENTINEL", "MASTER", "mymaster"))["last-ping-sent"])

    succeeded(cut_over(master, node, "--no-watch"))
    wait_until("a PING is overdue", lambda: ping_age_ms() > 5000, pause=0.2)
    succeeded(ctl("import", "--unpause", source_url(master)))
    wait_until("the master answers", lambda: ping_age_ms() == 0)
    assert down_after_ms(sentinel) == 5000 and "+sdown master" not in sentinel.log.read_text()


def test_unpause_refuses_during_the_watch(node, master, tmp_path):
    with master.client() as client, RunningImport(tmp_path, node, "--cutover", source_url(master)) as running:
        client.command("PING")
        running.await_line(COMMITTED)
        for host in "127.0.0.1", "localhost":
            assert "end it first" in refusal(ctl("import", "--unpause", f"redis://{host}:{master.port}"))
        assert running.finish() == 0
    succeeded(ctl("import", "--unpause", source_url(master)))


@pytest.mark.slow
def test_unpause_waits_until_sentinel_sees_a_master_again(node, master):
    [sentinel] = start_sentinels(master, 1, down_after=5000)

    def role():
        return as_dict(sentinel.command("SENTINEL", "MASTER", "mymaster"))["role-reported"]

    succeeded(cut_over(master, node, "--no-watch"))
    follow(master, node)
    ok(master.command("CLIENT", "UNPAUSE"))
    assert "is a replica" in refusal(ctl("import", "--unpause", source_url(master)))
    wait_until("Sentinel sees a replica", lambda: role() == "slave", 30, pause=0.2)
    ok(master.command("REPLICAOF", "NO", "ONE"))
    succeeded(ctl("import", "--unpause", source_url(master)))
    assert (role(), down_after_ms(sentinel)) == ("master", 5000)


def test_going_back_to_the_paused_source_keeps_later_writes(node, master, replica):
    succeeded(cut_over(master, node, "--no-watch"))
    follow(master, node)
    ok(node.command("SET", "later", 1))
    for server in master, replica:
        ok(server.command("CLIENT", "UNPAUSE"))
    wait_until("the offsets are equal",
               lambda: len({info(server, "replication")["master_repl_offset"] for server in (master, node)}) == 1)
    ok(master.command("REPLICAOF", "NO", "ONE"))
    wait_until("the replica has the write", lambda: replica.command("GET", "later") == b"1")
    succeeded(ctl("import", "--unpause", source_url(master)))
    assert master.command("INCR", "later") == 2


def test_a_replica_that_has_lost_its_link_is_paused(node, master, replica, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch", source_url(master)) as running:
        running.await_line("starts the cutover")
        ok(replica.command("CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong"))
        assert replica.command("CLIENT", "KILL", "TYPE", "master") == 1
        running.start_cutover()
        assert running.wait() == 0
    assert info(replica, "clients")["paused_actions"] == "write"


@pytest.mark.parametrize("how", [signal.SIGINT, signal.SIGKILL, *(
    pytest.param(how, marks=pytest.mark.slow) for how in (signal.SIGTERM, signal.SIGHUP))], ids=lambda how: how.name)
def test_a_signal_under_the_pause_leaves_the_source_serving(how, node, master, tmp_path):
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)
        running.process.send_signal(how)
        ok(master.command("SET", "k", 2, timeout=20))  # The import still waits for Kiwi.
        node.resume()
        assert running.wait() != 0 and COMMITTED not in running.said()


@pytest.mark.slow
@pytest.mark.parametrize("source", [{"down_after": 5000}, {"cluster": True}, {"cluster": True, "psync": False}],
                         ids=["sentinel", "cluster", "scan"])
def test_a_cutover_can_be_interrupted_and_repeated(source, node, start_reference, chance, tmp_path):
    interrupt_cutovers(start_reference, node, chance, tmp_path, rounds=1, keys=500, **source)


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


def test_a_late_write_is_noticed_while_the_stream_cannot_resume(node, master, tmp_path):
    with master.client() as late, RunningImport(tmp_path, node, "--cutover", source_url(master)) as running:
        running.await_line("waiting for the clients to move")
        late.pipeline([("CONFIG", "SET", "maxclients", 1), ("CLIENT", "KILL", "TYPE", "replica"),
                       ("CLIENT", "UNPAUSE"), ("SET", "late", 1)])
        assert running.wait() == 2 and "may have taken writes that Kiwi lacks" in running.said()
        ok(late.command("CONFIG", "SET", "maxclients", 100))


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
def test_a_repeated_cutover_that_fails_leaves_the_first_pause(node, master, start_node, tmp_path):
    succeeded(cut_over(master, node))
    other = start_node()
    with RunningImport(tmp_path, other, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, other)
        running.process.send_signal(signal.SIGINT)
        other.resume()
        assert running.wait() == 2
    assert int(info(master, "clients")["paused_timeout_milliseconds"]) > DAY_MS / 2


def test_a_repeated_import_destroys_no_newer_data(node, master):
    succeeded(cut_over(master, node, "--flush"))
    ok(node.command("SET", "k", "newer"))
    for words in ([], ["--flush", "--yes"]):
        assert "has finished" in refusal(cut_over(master, node, *words))
    assert node.command("GET", "k") == b"newer"
    ok(node.command("FLUSHALL"))
    succeeded(ctl("import", source_url(master), node=node))
    assert node.command("GET", "k") == b"1"


def test_users_are_copied_until_the_commit_and_watched_afterwards(node, master, tmp_path):
    ok(master.command("ACL", "SETUSER", "revoked", "on", ">old"))
    with master.client() as straggler, \
            RunningImport(tmp_path, node, "--follow", "--cutover", source_url(master)) as running:
        stall_under_pause(running, node)
        assert master.command("ACL", "DELUSER", "revoked") == 1
        node.resume()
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


def test_an_interrupt_keeps_unpause_from_releasing_the_source(node, master, replica):
    succeeded(ctl("import", "--cutover", "--no-watch", source_url(master), node=node))
    with master.client() as watcher:
        replica.pause()
        command = ctl_command("import", "--unpause", source_url(master))
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
            wait_until("it has connected", lambda: b"name=kiwi-ctl-import" in watcher.command("CLIENT", "LIST"))
            process.send_signal(signal.SIGINT)
            replica.resume()
            assert "the source stays paused" in process.communicate(timeout=60)[1]
    assert holds_writes(master)


@pytest.mark.slow
def test_a_master_may_close_its_idle_connection(node, start_reference):
    masters = [start_reference({"cluster-enabled": "yes", "cluster-port": free_port(), **NO_DELAY}) for _ in range(2)]
    form_valkey_cluster(masters, [(0, SLOTS // 2 - 1), (SLOTS // 2, SLOTS - 1)])
    for master in masters:
        ok(master.command("CONFIG", "SET", "repl-diskless-sync-delay", 3, "timeout", 1))
    succeeded(ctl("import", source_url(masters[0]), node=node))


def test_any_node_of_a_cluster_names_it_for_unpause(node, start_reference):
    servers = start_valkey_cluster(start_reference)
    replica = source_url(servers[2])
    succeeded(ctl("import", "--cutover", "--no-watch", replica, node=node))
    succeeded(ctl("import", "--unpause", replica))
    assert {info(server, "clients")["paused_actions"] for server in servers} == {"none"}


@pytest.mark.parametrize("is_kiwi", slow_except(False, [False, True]))
def test_a_slot_that_moves_away_and_back_fails_the_import(is_kiwi, node, start_reference, start_shards, tmp_path):
    shards = start_shards(2) if is_kiwi else None
    servers = [shards.leader(0), shards.leader(1)] if is_kiwi else start_valkey_cluster(start_reference)
    slot = key_slot("b")
    with RunningImport(tmp_path, node, "--follow", managed_url(servers)) as running:
        running.await_line("stop the writers")
        for old, new in (0, 1), (1, 0):
            if is_kiwi:
                shards.migrate(old, new, slot, slot)
                continue
            old_id, new_id = (servers[i].command("CLUSTER", "MYID") for i in (old, new))
            set_slot(servers[new], slot, "IMPORTING", old_id)
            for i in new, old:
                set_slot(servers[i], slot, "NODE", new_id)
        assert running.finish() != 0 and "the source is migrating slots" in running.said()


@pytest.mark.slow
def test_a_sentinel_may_be_the_source(node, master, start_reference):
    [sentinel] = start_sentinels(master, 1, down_after=5000)
    ok(sentinel.command("SENTINEL", "MONITOR", "other", "127.0.0.1", start_reference().port, 1))
    ok(sentinel.command("ACL", "SETUSER", "default", ">secret"))
    words, login = ("import", source_url(sentinel)), {"KIWI_IMPORT_SENTINEL_AUTH": "secret"}
    assert "choose one of its masters with --master" in refusal(ctl(*words, node=node, env=login))
    succeeded(ctl(*words, "--cutover", "--master", "mymaster", node=node, env=login))
    assert node.command("GET", "k") == b"1" and holds_writes(master)
    succeeded(ctl(*words, "--unpause", "--master", "mymaster", env=login))
    assert not holds_writes(master)


@pytest.mark.slow
def test_a_cutover_waits_for_a_script_of_the_source(node, start_reference, tmp_path):
    source = start_reference({"busy-reply-threshold": 10})
    url = f"redis://127.0.0.1:{source.port}"
    with RunningImport(tmp_path, node, "--cutover", "--follow", "--no-watch", url) as running, source.client() as busy:
        running.await_line("starts the cutover")
        busy.send(b"EVAL 'while true do end' 0\r\n")
        wait_until("the source is busy", lambda: source.command("PING").startswith("BUSY"))
        running.start_cutover()
        running.await_line("the cutover waits")
        ok(source.command("SCRIPT", "KILL"))
        assert running.wait() == 0, running.said()
