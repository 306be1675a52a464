"""kiwi-ctl import: the data of a redis-server moves to Kiwi, from its RDB file and while clients keep writing."""
import contextlib
import pathlib
import re
import shutil
import signal
import subprocess
import threading
import time

import pytest

from testing import redis_diff
from testing.cluster import wait_condition
from testing.ctl import RunningImport, ctl, ctl_command, refusal, succeeded, traced
from testing.migration import as_importer, managed_url, stall_under_pause, unread_bytes
from testing.ports import free_port
from testing.replication import LIBRARY, NO_DELAY, ReplicatedGenerator, differences, follow, random_commands
from testing.resp import encode, info, ok, pairs
from testing.server import FAULTS
from testing.suites import slow_except
from testing.wait import wait_until

RECORDED = pathlib.Path(__file__).parent / "recorded"
OWN_LIBRARY = LIBRARY.replace("=lib", "=own").replace("answer", "own")
YEAR_2100_MS = 4102444800000


def url(redis):
    return f"redis://127.0.0.1:{redis.port}"


def rdb_file(body):
    return b"REDIS0009\xfe\0" + body + b"\xff" + bytes(8)


def missing(said):
    return re.findall(r"not imported: (.*?): ", said)


def write_all_types(redis, seed):
    """Random commands leave small values; these are large enough for the other encodings."""
    client, generator = redis_diff.Client(redis.port, 2), ReplicatedGenerator(seed)
    for _ in range(40):
        random_commands(client, generator, 100)
    client.call("SELECT", 2)
    client.call("SET", "packed", "abc" * 1000)
    client.call("RPUSH", "list", *(f"element {i}" for i in range(3000)))
    client.call("SADD", "ints", *range(2000))
    client.call("SADD", "set", *(f"member {i}" for i in range(2000)))
    client.call("HSET", "hash", *(f"word {i}" for i in range(4000)))
    client.call("ZADD", "zset", "inf", "last", *(part for i in range(2000) for part in (i / 7, f"member {i}")))
    client.call("SELECT", 0)
    assert client.call("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"lib"
    return client, generator


def expect_same_contents(kiwi, redis):
    for _ in range(3):  # a key may expire while the two are read
        found = differences(redis_diff.Client(kiwi.port, 2), redis_diff.Client(redis.port, 2))
        if not found:
            return
    raise AssertionError(found)


class Import:
    """`kiwi-ctl import --follow`, until it is stopped."""

    def __init__(self, kiwi, redis, *words):
        self.out = pathlib.Path(redis.folder) / "import.out"
        with open(self.out, "wb") as out:
            self.process = subprocess.Popen(ctl_command("import", url(redis), "--follow", *words, node=kiwi),
                                            stdout=out, stderr=out)

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.process.kill()
        self.process.wait(30)

    def said(self):
        return self.out.read_text()

    def wait_close(self):
        wait_until("it has caught up", lambda: "stop the writers" in self.said() or self.process.poll() is not None)
        assert self.process.poll() is None, self.said()

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(60)

    def cut_over(self):
        self.process.send_signal(signal.SIGUSR1)
        return self.process.wait(60)


def test_a_file_is_imported(node, reference, client):
    writer, _ = write_all_types(reference, seed=11)
    writer.call("SET", "expires", "soon", "PX", 1)
    assert writer.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu") == "+OK"
    assert writer.call("SAVE") == "+OK"
    path = reference.folder / "dump.rdb"
    done = ctl("import", path, node=node)
    assert done.returncode == 0 and re.match(r"\d+ keys \(\d+ in database 0, .* in \d", done.stdout), done
    expect_same_contents(node, reference)
    assert client.command("FCALL", "answer", 0) == 42

    client.command("SET", "own", "key")
    assert "needs an empty cluster" in refusal(ctl("import", path, node=node))
    assert client.command("GET", "own") == b"key"
    done = ctl("import", "--flush", "--yes", path, node=node)
    assert done.returncode == 0 and client.command("GET", "own") is None, done


@pytest.mark.needs("ptrace")
def test_small_keys_share_their_writes_to_the_socket(start_node, tmp_path):
    node = start_node(FAULTS)
    ok(node.command("FAULT.INJECT", "slow-disk", 100))  # Unanswered requests pile up.
    keys = 5000
    path, trace = tmp_path / "dump.rdb", tmp_path / "trace"
    path.write_bytes(rdb_file(b"".join(b"\0\4%04d\1v" % key for key in range(keys))))
    succeeded(traced(trace, ctl_command("import", path, node=node), "-e", "trace=sendto"))
    assert node.command("DBSIZE") == keys
    assert 0 < trace.read_text().count("sendto(") < keys / 20


@pytest.mark.slow
def test_import_errors_name_their_cause(start_node, reference):
    node = start_node({"databases": 3})
    writer = reference.client()
    writer.pipeline([("SET", "a", 1), ("SELECT", 2), ("SET", "b", 2)])
    writer.command("SAVE")
    path = reference.folder / "dump.rdb"
    data = path.read_bytes()

    def refused(*words):
        done = ctl("import", *words, node=node)
        assert done.returncode == 1, done
        return done.stderr

    path.write_bytes(data[:-20])
    assert f"at byte {len(data) - 20}: the file ends too early" in refused(path)
    path.write_bytes(data.replace(b"\0\x01a", b"\x63\x01a"))
    assert "unknown type or opcode 99" in refused(path)
    path.write_bytes(data.replace(b"\xfe\x02", b"\xfe\x05"))
    assert "the checksum is wrong" in refused(path)
    path.write_bytes(data[:-8].replace(b"\xfe\x02", b"\xfe\x05") + bytes(8))
    assert "Kiwi has no database 5" in refused(path)
    assert node.command("DBSIZE") == 0, "the checks come first"
    path.write_bytes(rdb_file(b"\x02\x01a\0"))
    assert "the key a in database 0: ERR Bad data format" in refused(path)
    assert "this cluster itself" in refused("--flush", url(node))
    assert "No such file" in refused("nowhere.rdb")
    assert "Connection refused" in refused(f"redis://127.0.0.1:{free_port()}")
    writer.command("CONFIG", "SET", "requirepass", "secret")
    assert "NOAUTH" in refused(url(reference))
    assert "WRONGPASS" in refused(url(reference).replace("//", "//:wrong@"))
    done = ctl("import", url(reference), env={"KIWI_IMPORT_AUTH": "secret"}, node=node)
    assert done.returncode == 0 and done.stdout.startswith("2 keys"), done


@pytest.mark.slow
def test_a_large_import_outlasts_the_connection_to_redis(node, start_reference):
    """Nothing is lost of what still has to be read then, for longer than a second."""
    reference = start_reference(NO_DELAY)
    client = reference.client()
    ours = node.client()
    client.pipeline([("SET", f"k{i}", i) for i in range(300_000)])
    done = ctl("import", url(reference), timeout=300, node=node)
    assert done.returncode == 0 and ours.command("DBSIZE") == 300_000, done


@pytest.mark.parametrize("diskless", slow_except("yes", ["yes", "no"]))
def test_an_import_follows_concurrent_writes(diskless, node, start_reference):
    """Kiwi has at the end what a replica of Redis has: some details of streams differ on all replicas."""
    replica = start_reference()
    reference = start_reference({"repl-diskless-sync": diskless, "repl-diskless-sync-delay": 0})
    client, generator = write_all_types(reference, seed=12)
    with replica.client() as other:
        follow(other, reference)
    with reference.client() as source, Import(node, reference) as run:
        # The replica has caused the first fork. Both copies must start from the same data to end with the same.
        wait_until("the snapshot for the import is taken", lambda: int(info(source, "stats")["total_forks"]) >= 2)
        for _ in range(50):
            random_commands(client, generator, 100)
        run.wait_close()
        for _ in range(50):
            random_commands(client, generator, 100)
        client.call("SELECT", 0)
        client.call("SET", "last", "one")
        assert run.stop() == 0, run.said()
        assert " commands followed" in run.said().splitlines()[-1], run.said()
        assert " keys compared, 0 differences" in run.said(), run.said()
    with replica.client() as other:
        wait_until("the replica has the last write", lambda: other.command("GET", "last") == b"one")
    expect_same_contents(node, replica)


@pytest.mark.slow
def test_a_key_extended_in_time_stays(node, start_reference):
    """The command that extends its life arrives when the old time is over."""
    reference = start_reference(NO_DELAY)
    client = reference.client()
    ours = node.client()
    client.pipeline([("HSET", "session", "user", 1), ("PEXPIRE", "session", 6000), ("SET", "k", "v", "EX", 1000)])
    with Import(node, reference) as run:
        run.wait_close()
        left = client.command("PTTL", "session")
        assert left > 0, "this machine is too slow for the test"
        run.process.send_signal(signal.SIGSTOP)
        client.pipeline([("HSET", "session", "seen", 2), ("EXPIRE", "session", 500), ("SET", "gone", 1, "PX", 1)])
        time.sleep(left / 1000 + 0.1)
        run.process.send_signal(signal.SIGCONT)
        assert run.stop() == 0, run.said()
    assert ours.command("HGETALL", "session") == [b"user", b"1", b"seen", b"2"]
    assert 0 < ours.command("TTL", "session") <= 500 and 900 < ours.command("TTL", "k") <= 1000
    assert ours.command("EXISTS", "gone") == 0


@pytest.mark.slow
def test_an_import_resumes_after_a_broken_connection(node, start_reference):
    """The import continues where it was."""
    reference = start_reference(NO_DELAY)
    client = reference.client()
    ours = node.client()
    with Import(node, reference) as run:
        run.wait_close()
        for i in range(50):
            client.pipeline([("INCR", "n"), ("MULTI",), ("INCR", "m"), ("RPUSH", "l", i), ("EXEC",)])
            if i % 20 == 10:
                client.command("CLIENT", "KILL", "TYPE", "replica")
        assert client.command("WAIT", 1, 20000) == 1, "Redis sees what is safe in Kiwi"
        assert ours.pipeline([("GET", "n"), ("GET", "m"), ("LLEN", "l")]) == [b"50", b"50", 50]
        client.command("SET", "last", "one")
        assert run.stop() == 0, run.said()
    assert ours.command("GET", "last") == b"one"


@pytest.mark.slow
def test_an_import_survives_a_failover(cluster, reference):
    """What was not acknowledged is sent again to the next leader."""
    client = reference.client()
    client.pipeline([("SET", f"k{i}", i) for i in range(200_000)])
    client.command("SAVE")
    leader = cluster.leader()
    other = cluster.followers()[0]
    with subprocess.Popen(ctl_command("import", reference.folder / "dump.rdb", node=other),
                          stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
        with other.client() as ours:
            wait_until("keys arrive", lambda: ours.command("DBSIZE") > 1000)
            leader.kill()
        out, err = run.communicate(timeout=120)
    assert run.returncode == 0 and out.startswith("200000 keys (200000 in database 0)"), (out, err)
    with other.client() as ours:
        assert ours.command("DBSIZE") == 200_000
        assert ours.pipeline([("GET", f"k{i}") for i in range(0, 200_000, 997)]) == \
            [str(i).encode() for i in range(0, 200_000, 997)]


@pytest.mark.slow
def test_an_import_stops_when_an_outcome_is_unknown(node, start_reference):
    """Commands that may or may not have been executed end the import; an idle connection may break."""
    reference = start_reference(NO_DELAY)
    client = reference.client()
    with Import(node, reference) as run:
        run.wait_close()
        node.kill()
        node.start()
        client.command("SET", "a", 1)
        wait_until("Kiwi has answered the write", lambda: client.command("WAIT", 1, 1000) == 1)
        node.pause()  # so that no reply comes
        client.command("INCR", "a")
        wait_until("the import has sent it", lambda: unread_bytes(node) > 0)
        node.kill()
        node.start()
        assert run.process.wait(60) == 2, run.said()
        assert "start the import again, with --flush" in run.said(), run.said()
    with Import(node, reference, "--flush", "--yes") as run:
        run.wait_close()
        assert run.stop() == 0
    expect_same_contents(node, reference)


@pytest.mark.smoke
def test_a_cutover_copies_users_and_leaves_the_source_paused(node, start_reference):
    reference = start_reference(NO_DELAY)
    source = reference.client()
    source.pipeline([("SET", "k", "v", "EX", 600), ("FUNCTION", "LOAD", LIBRARY),
                     ("ACL", "SETUSER", "app", "on", ">app", "~k*", "+get", "+select|0", "(~o* +set)"),
                     ("CONFIG", "SET", "requirepass", "theirs")])
    # The cutover needs the password that the rehearsal has copied.
    for words in ([], ["--cutover", "--no-watch", "--flush", "--yes"]):
        said = succeeded(ctl("import", *words, url(reference), env={"KIWI_IMPORT_AUTH": "theirs"}, node=node))
    assert "1 keys compared, 0 differences" in said
    with node.client() as ours, reference.client() as late:
        assert "NOAUTH" in str(ours.command("GET", "k"))
        assert ours.pipeline([("AUTH", "theirs"), ("FCALL", "answer", 0)]) == ["OK", 42]
        assert 0 < ours.command("TTL", "k") <= 600
        assert ours.pipeline([("AUTH", "app", "app"), ("GET", "k"), ("SET", "o", 1)]) == ["OK", b"v", "OK"]
        assert "NOPERM" in str(ours.command("SET", "k", 1))
        late.command("AUTH", "theirs")
        late.send(encode("SET", "late", 1))
        wait_until("the write waits", lambda: b"blocked_clients:1" in source.command("INFO", "clients"))
        source.command("CLIENT", "UNPAUSE")


def test_an_import_removes_no_password(node, client, start_reference):
    reference = start_reference(NO_DELAY)
    reference.command("ACL", "SETUSER", "admin", "on", "nopass", "+@all")
    client.pipeline([("ACL", "SETUSER", "admin", "on", ">admin"), ("CONFIG", "SET", "requirepass", "ours")])
    before = client.command("ACL", "LIST")
    done = ctl("import", url(reference), env={"REDISCLI_AUTH": "ours"}, node=node)
    assert done.returncode == 1 and missing(done.stderr) == ["the user admin"], done
    assert client.command("ACL", "LIST") == before


def test_an_import_gives_anonymous_clients_no_more_rights(node, client, reference):
    client.pipeline([("ACL", "SETUSER", "admin", "on", ">admin", "~*", "&*", "+@all"), ("AUTH", "admin", "admin"),
                     ("ACL", "SETUSER", "default", "-@write")])
    assert reference.command("CONFIG", "SET", "repl-diskless-sync-delay", 0) == "OK"
    done = ctl("--user", "admin", "import", url(reference), env={"REDISCLI_AUTH": "admin"}, node=node)
    assert done.returncode == 0 and "NOPERM" in node.command("SET", "k", 1), done


def test_the_comparison_lists_what_differs_before_it_pauses(node, start_reference, tmp_path):
    reference = start_reference(NO_DELAY)
    reference.client().pipeline([("MSET", "same", 1, "value", 1, "time", 1, "lost", 1), ("XADD", "s", "1-1", "a", 1),
                                 ("SETRANGE", "large", 2 << 20, "x")])
    with RunningImport(tmp_path, node, "--follow", "--cutover", url(reference)) as running:
        running.await_line("starts the cutover")
        as_importer(node).pipeline([("MSET", "value", 2, "extra", 1), ("EXPIRE", "time", 1000), ("DEL", "lost"),
                                    ("XGROUP", "CREATE", "s", "g", 0), ("SETRANGE", "large", 5, "y")])
        reference.command("FLUSHDB", db=5)  # All keys are compared again after that.
        assert running.wait() == 1 and "are paused" not in running.said()
    assert sorted(name.split()[2] for name in missing(running.said())) == "extra large lost s time value".split()


@pytest.mark.parametrize("psync", [True, False])
def test_after_the_first_round_only_changed_keys_are_read(psync, node, start_reference, tmp_path):
    reference = start_reference(NO_DELAY)
    source = reference.client()
    source.pipeline([("DEBUG", "POPULATE", 2000), ("SET", "moved", 1)])
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch",
                       url(reference) if psync else managed_url([reference])) as running:
        running.await_line("starts the cutover")
        source.pipeline([("CONFIG", "RESETSTAT"), ("MOVE", "moved", 1), ("SET", "key:7", "new", "EX", 600)])
        running.start_cutover()
        assert running.wait() == 0 and "2001 keys compared, 0 differences" in running.said()
    calls = info(source, "commandstats")
    assert "cmdstat_scan" not in calls and 3 <= int(re.match(r"calls=(\d+)", calls["cmdstat_dump"])[1]) < 50
    assert node.command("GET", "moved", db=1) == b"1" and 0 < node.command("TTL", "key:7") <= 600


def test_a_large_key_that_changes_is_not_dumped_again(node, start_reference, tmp_path):
    reference = start_reference(NO_DELAY)
    source = reference.client()
    source.command("SETRANGE", "large", 2 << 20, "x")
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch", url(reference)) as running:
        running.await_line("starts the cutover")
        source.pipeline([("CONFIG", "RESETSTAT"), ("APPEND", "large", "y")])
        running.start_cutover()
        assert running.wait() == 0
    calls = info(source, "commandstats")
    assert "cmdstat_strlen" in calls and "cmdstat_dump" not in calls


def test_the_comparison_finds_a_change_that_the_source_does_not_propagate(node, start_reference):
    reference = start_reference(NO_DELAY)
    with Import(node, reference) as run:
        run.wait_close()
        replies = reference.client().pipeline([("SET", "bits", "a"),
                                               ("BITFIELD", "bits", "OVERFLOW", "FAIL", "SET", "u8", "#6", 256)])
        assert replies == ["OK", [None]]
        assert run.stop() == 1 and missing(run.said()) == ["the key bits in database 0"], run.said()
    assert (reference.command("STRLEN", "bits"), node.command("STRLEN", "bits")) == (7, 1)


@pytest.mark.slow
def test_a_source_that_refuses_the_checks_is_imported_with_a_warning(node, start_reference):
    reference = start_reference(NO_DELAY)
    reference.command("SET", "k", "v", "EX", 600)
    reference.command("ACL", "SETUSER", "few", "on", ">few", "+psync", "+replconf", "+ping")
    source = url(reference).replace("//", "//few:few@")
    done = ctl("import", "--cutover", "--skip-users", source, node=node)
    assert done.returncode == 1 and "cannot stop all writes" in done.stderr, done
    done = ctl("import", "--skip-users", source, node=node)
    assert done.returncode == 0 and "warning: the source was not checked" in done.stderr, done
    assert 0 < node.command("TTL", "k") <= 600
    done = ctl("import", "--flush", "--yes", source, node=node)
    assert done.returncode == 1 and missing(done.stderr) == ["the users (see --skip-users)"], done


@pytest.mark.slow
def test_a_cutover_from_kiwi_outlasts_a_new_leader_and_pauses_all_nodes(node, client, start_cluster):
    blue = start_cluster()
    first = blue.leader()
    source, other = (server for server in blue.servers if server is not first)
    first.client().pipeline([("FUNCTION", "LOAD", LIBRARY), ("ACL", "SETUSER", "app", "on", ">app", "+ping")])
    with Import(node, source, "--cutover", "--no-watch") as run:
        wait_until("it has caught up", lambda: "starts the cutover" in run.said())
        first.kill()
        blue.leader(other_than=first)
        wait_until("the cluster takes writes", lambda: other.ask("SET", "after", 1) == "OK")
        assert run.cut_over() == 0 and "1 keys compared, 0 differences" in run.said(), run.said()
        assert re.search(f"node {first.id} of .* is down", run.said())
    assert client.pipeline([("GET", "after"), ("FCALL", "answer", 0), ("AUTH", "app", "app")]) == [b"1", 42, "OK"]
    for server in source, other:
        with server.client() as late:
            late.send(encode("SET", "late", 1))
            wait_until("the write waits", lambda: info(server, "clients")["blocked_clients"] == "1")


def test_a_cutover_from_kiwi_guards_each_member_although_they_share_a_run_id(node, cluster):
    with Import(node, cluster.leader(), "--cutover", "--no-watch") as run:
        wait_until("it has caught up", lambda: "starts the cutover" in run.said())
        assert run.cut_over() == 0, run.said()
    assert all("cmdstat_client|pause" in info(server) for server in cluster.servers)


@pytest.mark.slow
def test_a_node_of_kiwi_is_not_mistaken_for_its_cluster(cluster, start_cluster):
    """Both clusters have the same id."""
    source = cluster.followers()[0]
    assert "this cluster itself" in refusal(ctl("import", "--flush", url(source), node=source))
    with Import(start_cluster().leader(), source) as run:
        run.wait_close()
        source.kill()
        assert run.process.wait(60) == 2 and "may lack its last writes" in run.said(), run.said()


@pytest.mark.suite("applications")
def test_a_cutover_from_kiwi_keeps_the_writes_to_every_node(node, client, cluster):
    acknowledged = dict.fromkeys(cluster.servers, 0)

    def write(server):
        with contextlib.suppress(OSError), server.client(timeout=300) as writer:
            while True:
                acknowledged[server] += isinstance(writer.command("INCR", f"n{server.id}"), int)

    leader = cluster.leader()
    with Import(node, leader, "--cutover", "--no-watch") as run:
        for server in cluster.servers:
            threading.Thread(target=write, args=(server,), daemon=True).start()
        wait_until("it has caught up", lambda: "starts the cutover" in run.said())
        assert leader.command("FAILOVER") == "OK"
        goal = max(acknowledged.values()) + 50
        wait_until("all nodes take writes", lambda: min(acknowledged.values()) > goal)
        assert run.cut_over() == 0 and "3 keys compared, 0 differences" in run.said(), run.said()
    assert {server: int(client.command("GET", f"n{server.id}")) for server in cluster.servers} == acknowledged


@pytest.mark.suite("applications")
def test_a_source_that_falls_silent_fails_the_import(node, start_reference):
    reference = start_reference(NO_DELAY)
    with Import(node, reference) as run:
        run.wait_close()
        reference.pause()
        run.process.send_signal(signal.SIGINT)
        assert run.process.wait(200) == 2 and "does not send its last changes" in run.said(), run.said()
        reference.resume()


def test_a_replica_of_a_follower_is_not_imported_into_its_own_cluster(cluster, start_reference):
    replica = start_reference(NO_DELAY)
    follow(replica, cluster.followers()[0])
    done = ctl("import", "--flush", url(replica), node=cluster.leader())
    assert done.returncode == 1 and "or a replica of it" in done.stderr, done


@pytest.mark.parametrize("write", [None, "INCR", "DEL"])
def test_following_proves_without_a_pause_that_the_source_is_quiet(write, node, start_reference):
    reference = start_reference(NO_DELAY)
    source = reference.client()
    source.pipeline([("SET", f"brief{i}", 1, "PX", 20 * i) for i in range(1, 1000)] +
                    [("SET", i, 1) for i in range(5000)])
    with Import(node, reference) as run:
        run.wait_close()
        run.process.send_signal(signal.SIGINT)
        keys = iter(range(5000))
        while write and run.process.poll() is None:
            source.command(write, next(keys))
            time.sleep(0.02)
        assert run.process.wait(60) == (2 if write else 0), run.said()
    assert "cmdstat_client|pause" not in info(reference, "commandstats")


def test_fields_that_expire_are_no_writes(node, start_node):
    source = start_node()
    source.client().pipeline([("HSETEX", key, "PX", 20 * i, "FIELDS", 1, i, 1)
                              for i in range(1, 1000) for key in ("shared", f"own{i}")])
    with Import(node, source) as run:
        run.wait_close()
        assert run.stop() == 0, run.said()


@pytest.mark.parametrize("psync", [True, False])
def test_a_replica_without_its_master_is_never_caught_up(psync, node, start_reference, tmp_path):
    master, replica = start_reference(NO_DELAY), start_reference(NO_DELAY)
    follow(replica, master)
    with RunningImport(tmp_path, node, "--follow", url(replica) if psync else managed_url([replica])) as running:
        running.await_line("clients")
        master.stop()
        wait_until("the link is down", lambda: info(replica, "replication")["master_link_status"] == "down")
        assert running.finish() == 2 and "has lost its master" in running.said()
        running.await_line("compares only it")


def test_the_end_of_the_source_completes_nothing(node, start_reference):
    master = start_reference(NO_DELAY)
    with Import(node, master) as run:
        run.wait_close()
        master.stop()
        assert run.stop() == 2 and "may lack its last writes" in run.said(), run.said()
    assert node.command("IMPORT", "STATUS")[1] == b"running"


@pytest.mark.parametrize("psync", slow_except(True, [True, False]))
def test_following_fails_after_a_promotion(psync, node, start_reference, tmp_path):
    master, replica = start_reference(NO_DELAY), start_reference(NO_DELAY)
    follow(replica, master)
    with RunningImport(tmp_path, node, "--follow", url(master) if psync else managed_url([master])) as running:
        running.await_line("move the clients if the exit code is 0")
        replica.command("REPLICAOF", "NO", "ONE")
        assert running.finish() == 2 and "a failover has promoted" in running.said()


def test_a_source_that_ends_during_the_copy_completes_nothing(node, start_reference, tmp_path):
    source = start_reference({"repl-diskless-sync-delay": 600})
    source.command("SET", "k", 1)
    with RunningImport(tmp_path, node, "--follow", "--skip-users", url(source)) as running:
        running.await_line("waiting for the source")
        node.command("CLIENT", "PAUSE", 600_000, "WRITE")
        source.command("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        wait_until("it waits for Kiwi", lambda: info(node, "clients")["blocked_clients"] == "1")
        source.kill()
        node.command("CLIENT", "UNPAUSE")
        assert running.wait() == 2


def test_a_repeated_import_copies_a_return_to_earlier_rules(node, start_reference, tmp_path):
    source = start_reference(NO_DELAY)
    source.client().pipeline([("SET", "k", 1), ("ACL", "SETUSER", "support", "off", ">secret")])

    def enabled():
        return b"user support on" in b" ".join(node.command("ACL", "LIST"))

    with RunningImport(tmp_path, node, "--follow", "--cutover", url(source)) as running:
        running.await_line("starts the cutover")
        source.command("ACL", "SETUSER", "support", "on")
        wait_until("the change arrives", enabled)
        assert running.finish() == 2
    source.command("ACL", "SETUSER", "support", "off")
    succeeded(ctl("import", "--flush", "--yes", url(source), node=node))
    assert not enabled()


def test_ctrl_c_ends_the_wait_for_the_data(node, start_reference, tmp_path):
    source = start_reference({"repl-diskless-sync-delay": 600})
    with RunningImport(tmp_path, node, url(source)) as running:
        wait_until("it has sent PSYNC", lambda: info(source, "replication")["connected_slaves"] == "1")
        assert running.finish() == 2 and "Kiwi is unchanged" in running.said()


def test_flush_asks_about_keys_that_come_after_its_check(node, start_reference, tmp_path):
    source = start_reference({"repl-diskless-sync-delay": 600})
    with RunningImport(tmp_path, node, "--flush", url(source)) as running:
        running.await_line("waiting for the source")
        node.command("SET", "own", 1)
        source.command("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        assert running.wait() == 1 and "--flush deletes the 1 keys" in running.said()
    assert node.command("GET", "own") == b"1"


def test_users_that_only_kiwi_has_are_kept_and_named(node, start_reference):
    node.command("ACL", "SETUSER", "own")
    done = ctl("import", url(start_reference(NO_DELAY)), node=node)
    assert done.returncode == 0 and "Kiwi keeps its user own" in done.stderr, done
    assert node.command("ACL", "USERS") == [b"default", b"own"]


def test_the_plan_names_a_user_that_is_replaced(node, start_reference):
    source = start_reference(NO_DELAY)
    source.command("ACL", "SETUSER", "shop", "on", ">old", "~*", "+@all")
    node.command("ACL", "SETUSER", "shop", "on", ">new", "~*", "+@all", "-@dangerous")
    plan = ctl("import", "--dry-run", url(source), node=node).stdout
    line, = (line for line in plan.splitlines() if "gets the source's" in line)
    assert "user shop" in line and line.endswith("+@all") and "#" not in line


def test_users_gain_rights_only_with_a_flag(node, start_node):
    own = "on >secret %R~a:* &news +@read -keys +select|0 db=0,1"
    wider = ["+keys", "+select|1", "~b:*", "~a:*", "allkeys", "&other", "allchannels", "db=2", "alldbs", "(+ping)"]
    narrower = ["off", "-get", "resetkeys %R~a:b*", "resetchannels", "db=1", "-@all +get", "(%R~a:1 +get db=0)"]
    source = start_node()
    for i, change in enumerate([*wider, *narrower]):
        assert node.command("ACL", "SETUSER", i, *own.split()) == "OK"
        assert source.command("ACL", "SETUSER", i, *own.split(), *change.split()) == "OK"
    node.command("ACL", "SETUSER", "retired", "off", ">secret")
    source.command("ACL", "SETUSER", "retired", "on", ">secret")
    refused = [*range(len(wider)), "retired"]
    before = [node.command("ACL", "GETUSER", name) for name in refused]
    for flags in ([], ["--keep-going"]):
        said = refusal(ctl("import", *flags, url(source), node=node))
        assert missing(said) == [f"the user {name}" for name in refused] and ("unchanged" in said) != bool(flags)
        assert [node.command("ACL", "GETUSER", name) for name in refused] == before
    succeeded(ctl("import", "--widen-users", url(source), node=node))
    assert node.command("ACL", "LIST") == source.command("ACL", "LIST")


def test_an_imported_deny_list_covers_the_commands_of_kiwi(node, reference):
    reference.command("ACL", "SETUSER", "listed", "+@all", "-acl")
    succeeded(ctl("import", url(reference), node=node))
    assert b"no permissions" in node.command("ACL", "DRYRUN", "listed", "RAFT.FETCH_BACKUP", 0)


def test_a_grant_during_the_import_does_not_widen_a_user_of_kiwi(node, start_node, tmp_path):
    source = start_node()
    for server in (node, source):
        server.command("ACL", "SETUSER", "shop", "on", ">secret", "~*", "+get")
    with RunningImport(tmp_path, node, "--follow", url(source)) as running:
        running.await_line("press Ctrl-C")
        source.command("ACL", "SETUSER", "shop", "+set")
        assert running.finish() == 1 and missing(running.said()) == ["the user shop"]
    assert b"+set" not in b"".join(node.command("ACL", "LIST"))


def test_a_password_that_kiwi_gets_during_the_import_stays(node, start_reference, tmp_path):
    source = start_reference(NO_DELAY)
    source.command("ACL", "SETUSER", "default", "-flushall")
    with RunningImport(tmp_path, node, "--follow", url(source)) as running:
        running.await_line("press Ctrl-C")
        node.command("ACL", "SETUSER", "default", ">strong")
        assert running.finish() == 0
    assert node.client().command("GET", "k").startswith("NOAUTH")


def test_a_source_that_counts_its_replicas_is_warned(node, start_reference, tmp_path):
    source = start_reference({"min-replicas-to-write": 1})
    with RunningImport(tmp_path, node, "--follow", url(source)) as running:
        running.await_line("raise min-replicas-to-write")


def test_flush_asks_before_it_overwrites_a_library(node, start_reference):
    source = start_reference(NO_DELAY)
    source.command("FUNCTION", "LOAD", LIBRARY)
    node.command("FUNCTION", "LOAD", LIBRARY.replace("42", "43"))
    assert "the 0 keys and 1 function libraries" in refusal(ctl("import", "--flush", url(source), node=node))
    assert node.command("FCALL", "answer", 0) == 43
    succeeded(ctl("import", "--flush", "--yes", url(source), node=node))
    assert node.command("FCALL", "answer", 0) == 42


def test_a_refusal_by_kiwi_fails_the_comparison(node, start_reference):
    source = start_reference(NO_DELAY)
    source.command("SET", "k", 1)
    node.command("ACL", "SETUSER", "default", "-dump")
    done = ctl("import", "--cutover", "--no-watch", "--skip-users", url(source), node=node)
    assert done.returncode == 2 and "the comparison did not finish" in done.stderr, done


def test_the_stream_of_a_replica_begins_in_its_current_database(node, start_reference):
    master, replica = start_reference(NO_DELAY), start_reference(NO_DELAY)
    follow(replica, master)
    master.command("SET", "k", "old", db=3)
    wait_until("the replica has the key", lambda: replica.command("GET", "k", db=3))
    with Import(node, replica) as run:
        run.wait_close()
        master.command("SET", "k", "new", db=3)
        wait_until("the write arrives", lambda: b"new" in (node.command("GET", "k"), node.command("GET", "k", db=3)))
    assert node.command("GET", "k") is None


@pytest.mark.parametrize("psync, command", [(True, "acl"), (True, "info"), (True, "dump"), (False, "function")])
def test_a_refusal_after_the_start_fails_the_import(psync, command, node, start_reference, tmp_path):
    source = start_reference(NO_DELAY)
    source.client().pipeline([("SET", "k", 1), ("FUNCTION", "LOAD", LIBRARY)])
    address = managed_url([source])
    if psync:
        source.command("ACL", "SETUSER", "tenant", "+@all")
    with RunningImport(tmp_path, node, "--follow", address) as running:
        running.await_line("stop the writers")
        source.client().pipeline([("ACL", "SETUSER", "tenant", f"-{command}"), ("SET", "k", 2)])
        assert running.finish() != 0 and "NOPERM" in running.said()
    assert len(node.command("FUNCTION", "LIST")) == 1


def test_function_commands_may_come_twice(node, client, tmp_path):
    """Each master of a cluster sends them."""
    dump = client.pipeline([("FUNCTION", "LOAD", OWN_LIBRARY), ("FUNCTION", "DUMP"), ("FUNCTION", "FLUSH")])[1]
    commands = [("LOAD", LIBRARY), ("RESTORE", dump), ("DELETE", "lib")]
    (tmp_path / "appendonly.aof").write_bytes(b"".join(2 * encode("FUNCTION", *command) for command in commands))
    succeeded(ctl("import", tmp_path / "appendonly.aof", node=node))
    assert [pairs(library)[b"library_name"] for library in client.command("FUNCTION", "LIST")] == [b"own"]


def test_a_mistyped_url_is_not_repeated():
    for source in ("redis:/u:SECRET@host", "u:SECRET@host:6379", "redis://:SECRET"):
        assert "SECRET" not in refusal(ctl("import", source))


def test_a_replica_cannot_be_cut_over(node, start_reference):
    replica = start_reference({"replicaof": f"127.0.0.1 {free_port()}"})
    done = ctl("import", "--cutover", url(replica), node=node)
    assert done.returncode == 1 and "name its master" in done.stderr, done


def test_a_write_during_the_pause_fails_the_cutover(node, start_reference, tmp_path):
    reference = start_reference(NO_DELAY)
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch", url(reference)) as running:
        stall_under_pause(running, node)
        assert reference.client().pipeline([("CLIENT", "UNPAUSE"), ("SET", "late", 1)]) == ["OK", "OK"]
        node.resume()
        assert running.wait() == 2 and "took writes during its pause" in running.said()
    assert reference.command("SET", "again", 1) == "OK" and "import mode" in node.command("SET", "k", 1)


def test_a_source_that_a_failover_has_demoted_is_not_cut_over(node, start_reference):
    reference, successor = start_reference(NO_DELAY), start_reference(NO_DELAY)
    follow(successor, reference)
    with Import(node, reference, "--cutover", "--no-watch") as run:
        wait_until("it has caught up", lambda: "starts the cutover" in run.said())
        assert reference.command("FAILOVER", "TO", "127.0.0.1", successor.port) == "OK"
        wait_until("the source is a replica", lambda: info(reference, "replication").get("master_link_status") == "up")
        assert run.cut_over() != 0, run.said()


@pytest.mark.suite("applications")
def test_a_cutover_waits_for_a_busy_source(node, start_reference):
    reference = start_reference({**NO_DELAY, "busy-reply-threshold": 10})
    with Import(node, reference, "--cutover", "--no-watch") as run, reference.client() as busy:
        wait_until("it has caught up", lambda: "starts the cutover" in run.said())
        busy.send(encode("EVAL", "while true do end", 0))
        wait_until("the source is busy", lambda: "BUSY" in reference.command("PING"))
        run.process.send_signal(signal.SIGUSR1)
        wait_until("the import notices it", lambda: "does not serve" in run.said() or run.process.poll() is not None)
        assert reference.command("SCRIPT", "KILL") == "OK"
        assert run.process.wait(60) == 0 and "are paused for 24 hours" in run.said(), run.said()
    reference.command("CLIENT", "UNPAUSE")


def test_a_node_of_kiwi_must_prove_that_it_has_all_writes(node, start_node):
    source = start_node({"raft.read-consistency": "any"})
    assert source.command("ACL", "SETUSER", "default", "-client|consistency") == "OK"
    done = ctl("import", "--cutover", url(source), node=node)
    assert done.returncode == 1 and "Kiwi is unchanged: the source refuses a linearizable read" in done.stderr, done


def test_hexadecimal_scores_are_converted(node, client, tmp_path):
    path = tmp_path / "appendonly.aof"
    path.write_bytes(encode("ZADD", "0x1", "NX", "0x10", "0x2", "-0X.8", "b") + encode("ZINCRBY", "0x1", "0xa", "0x2"))
    assert ctl("import", path, node=node).returncode == 0
    assert client.command("ZRANGE", "0x1", 0, -1, "WITHSCORES") == [b"b", b"-0.5", b"0x2", b"26"]


@pytest.mark.parametrize("preamble", ["yes", "no"])
def test_the_folder_of_an_aof_is_imported(preamble, node, start_reference):
    reference = start_reference({"appendonly": "yes", "aof-use-rdb-preamble": preamble, "aof-timestamp-enabled": "yes"})
    writer, generator = write_all_types(reference, seed=13)
    writer.call("BGREWRITEAOF")
    wait_until("the AOF is rewritten", lambda: b"aof_rewrite_in_progress:0" in writer.call("INFO", "persistence"))
    random_commands(writer, generator, 1000)
    reference.stop()
    folder = reference.folder / "appendonlydir"
    done = ctl("import", next(folder.glob("*.base.*")), node=node)
    assert done.returncode == 1 and missing(done.stderr) == ["the other files of this AOF"], done
    done = ctl("import", folder, node=node)
    assert done.returncode == 0, done
    expect_same_contents(node, reference.start())
    done = ctl("import", folder, node=node)
    assert done.returncode == 1 and "Kiwi is unchanged: an import needs an empty cluster" in done.stderr, done


def test_an_aof_is_checked_first_and_its_torn_end_is_listed(node, client, tmp_path):
    path = tmp_path / "appendonly.aof"
    expired = b"\xfc" + (1000).to_bytes(8, "little")
    whole = rdb_file(expired + b"\0\1a\1v" + expired + b"\0\1b\1v") + encode("PERSIST", "a") + encode("INCR", "n")
    client.command("SET", "own", 1)
    path.write_bytes(whole + encode("BF.ADD", "filter", 1))
    done = ctl("import", "--flush", path, node=node)
    assert done.returncode == 1 and missing(done.stderr) == ["the command bf.add"], done
    assert client.command("KEYS", "*") == [b"own"]
    for end in (encode("INCR", "n")[:-3], encode("MULTI") + encode("INCR", "n")):
        path.write_bytes(whole + end)
        done = ctl("import", "--flush", "--yes", path, node=node)
        assert done.returncode == 1 and missing(done.stderr) == [f"the end of {path}"], done
        assert client.command("MGET", "a", "b", "n") == [b"v", None, b"1"]


@pytest.mark.parametrize("name", ["redis-8.8", "valkey-9.1"])
def test_the_formats_of_newer_servers_are_imported(name, node, client):
    """record_sources.py has written each key once into the RDB part, and once as commands."""
    done = ctl("import", "--keep-going", RECORDED / name, node=node)
    arrays = ["the key rdb:array in database 0", "ARSET aof:array in database 0"] if name == "redis-8.8" else []
    assert missing(done.stderr) == arrays and done.returncode == (1 if arrays else 0), done
    for part in ("rdb", "aof"):
        for key in (f"{part}:small", f"{part}:large"):
            assert client.command("HMGET", key, "stays", "expires", "float") == [b"1", b"2", b"1.5"]
            stays, expires = client.command("HPEXPIRETIME", key, "FIELDS", 2, "stays", "expires")
            assert stays == -1 and abs(expires - YEAR_2100_MS) < 2000
        assert abs(client.command("PEXPIRETIME", f"{part}:several") - YEAR_2100_MS) < 2000
        pending = client.command("XPENDING", f"{part}:stream", "g", "-", "+", 10)
        assert [(entry[1], entry[3]) for entry in pending] == [(b"", 0) if arrays else (b"c", 1), (b"c", 1)]
        assert client.command("XLEN", f"{part}:stream") == (3 if arrays else 2)
        if arrays:
            assert (pending[0][2], len(client.command("XINFO", "CONSUMERS", f"{part}:stream", "g"))) == (-1, 1)
            assert pairs(client.command("XINFO", "STREAM", f"{part}:stream"))[b"idmp-duration"] == 1000


@pytest.mark.parametrize("header, record", [(b"REDIS0013", b"\xf3\1meta\2\5\0"), (b"VALKEY080", b"\xf3\3job\1\2\3")])
def test_opcode_243_is_skipped_in_both_dialects(header, record, node, tmp_path):
    path = tmp_path / "dump.rdb"
    path.write_bytes(header + rdb_file(record + b"\0\1k\1v")[len(header):])
    done = ctl("import", path, node=node)
    assert done.returncode == 0 and node.command("GET", "k") == b"v", done


def test_a_first_start_names_the_files_of_redis_that_it_ignores(start_node, tmp_path):
    shutil.copytree(RECORDED / "valkey-9.1", tmp_path / "appendonlydir")
    (tmp_path / "dump.rdb").write_bytes(rdb_file(b"\0\1k\1v"))
    node = start_node(folder=tmp_path)
    assert node.command("GET", "k") == b"v"
    wait_condition(node, "file-not-loaded")
    assert "appendonlydir" in node.conditions()["file-not-loaded"]
