"""A redis-server and redis-cli replicate from Kiwi. They get all data, and then every change."""
import pathlib
import random
import socket
import subprocess
import threading

import pytest

from testing import paths, redis_diff
from testing.command_generator import Generator
from testing.contexts import in_every_context
from testing.ports import free_port
from testing.replication import LIBRARY, differences, follow, random_commands
from testing.resp import Client, info
from testing.server import LOG_ENGINES
from testing.wait import join_all, wait_until


def expect_equal(server, replica):
    """Compares the data once the replica has a final write, and so all earlier ones."""
    with server.client() as client, replica.client() as redis:
        client.command("SET", "last", client.command("TIME")[1])
        last = client.command("GET", "last")
        wait_until("the replica has the last write", lambda: redis.command("GET", "last") == last)
    found = differences(redis_diff.Client(server.port, 2), redis_diff.Client(replica.port, 2))
    assert not found, found


@pytest.mark.smoke
def test_a_redis_server_follows(node, start_reference):
    replica = start_reference()
    client, generator = redis_diff.Client(node.port, 2), Generator(7)
    for _ in range(40):
        random_commands(client, generator, 100)
    client.call("SELECT", 0)
    client.call("FUNCTION", "LOAD", LIBRARY)
    with replica.client() as redis:
        follow(redis, node)
        expect_equal(node, replica)
        for _ in range(100):
            random_commands(client, generator, 100)
        expect_equal(node, replica)
        assert redis.command("FUNCTION", "LIST"), "functions come along"
        # A replica that leaves keeps all data.
        assert redis.command("REPLICAOF", "NO", "ONE") == "OK"
        assert redis.command("FCALL", "answer", 0) == 42
        assert redis.command("SET", "own", "write") == "OK"


@pytest.mark.parametrize("engine", LOG_ENGINES)
@pytest.mark.smoke
def test_every_engine_sends_its_data(start_node, engine):
    node = start_node({"storage.backend": engine})
    value = random.Random(1).randbytes(300_000)  # It fills several rows of an engine.
    assert node.command("SET", "key", value) == "OK"
    with socket.create_connection(("127.0.0.1", node.port), 60) as replica, replica.makefile("rb") as stream:
        replica.sendall(b"SYNC\r\n")
        header = next(line for line in stream if line.strip())
        data = stream.read(int(header.removeprefix(b"$")))
    assert data.startswith(b"REDIS") and value in data


@pytest.mark.slow
def test_a_replica_attaches_during_writes(cluster, start_reference):
    """Nothing is lost or doubled between the data and the changes, while clients write."""
    replica = start_reference()
    redis = replica.client()
    source = cluster.followers()[0]
    with cluster.leader().client() as writer:
        for i in range(200):
            writer.pipeline([("INCR", f"n{j}") for j in range(50)] + [("RPUSH", "list", i)])
            if i == 50:
                redis.command("REPLICAOF", "127.0.0.1", source.port)
        wait_until("the replica has the data",
                   lambda: info(redis, "replication")["master_link_status"] == "up", 60)
        writer.pipeline([("INCR", f"n{j}") for j in range(50)])
    expect_equal(source, replica)
    assert redis.command("GET", "n7") == b"201"
    assert redis.command("LRANGE", "list", 0, -1) == [str(i).encode() for i in range(200)]


def synchronizations(client):
    """Returns the numbers of full syncs, partial syncs and refused partial syncs."""
    stats = info(client, "stats")
    return tuple(int(stats[name]) for name in ("sync_full", "sync_partial_ok", "sync_partial_err"))


def cut_off(client, replica, redis, meanwhile):
    """Disconnects the replica, calls meanwhile() while the replica is paused, and waits until it reconnects."""
    number = int(info(client, "stats")["total_connections_received"])
    replica.pause()
    assert client.command("CLIENT", "KILL", "TYPE", "replica") == 1
    meanwhile()
    replica.resume()
    wait_until("the replica is back", lambda: int(info(client, "stats")["total_connections_received"]) > number and
               info(redis, "replication")["master_link_status"] == "up", 60)


def test_a_replica_resumes_with_a_partial_sync(node, start_reference, client):
    replica = start_reference()
    redis = replica.client()
    before = info(client, "replication")
    assert (before["repl_backlog_active"], before["repl_backlog_histlen"]) == ("0", "0"), before
    writer, generator = redis_diff.Client(node.port, 2), Generator(8)
    random_commands(writer, generator, 500)
    follow(redis, node)
    assert synchronizations(client) == (1, 0, 1), "it has asked whether it may continue with its own data"
    for i in range(3):
        random_commands(writer, generator, 200)
        cut_off(client, replica, redis, lambda: random_commands(writer, generator, 300))
        assert synchronizations(client) == (1, i + 1, 1), synchronizations(client)
        expect_equal(node, replica)
    ours, theirs = info(client, "replication"), info(redis, "replication")
    assert ours["repl_backlog_active"] == "1" and ours["master_replid"] == theirs["master_replid"], (ours, theirs)
    assert int(ours["repl_backlog_first_byte_offset"]) + int(ours["repl_backlog_histlen"]) == \
        int(ours["master_repl_offset"]) + 1, ours
    wait_until("the replica has told how far it is", lambda: f"offset={ours['master_repl_offset']}," in
               info(client, "replication")["slave0"], 30)

    assert client.command("CONFIG", "SET", "repl-backlog-size", 20_000) == "OK"
    cut_off(client, replica, redis, lambda: client.pipeline([("SET", f"k{i}", "x" * 1000) for i in range(100)]))
    assert synchronizations(client) == (2, 3, 2), synchronizations(client)
    expect_equal(node, replica)

    assert client.command("CONFIG", "SET", "repl-backlog-ttl", 1) == "OK"
    assert redis.command("REPLICAOF", "NO", "ONE") == "OK"
    wait_until("the backlog is freed", lambda: info(client, "replication")["repl_backlog_active"] == "0")


class Follower(Client):
    """A client that replicates. After the reply and any RDB file, it reads the stream."""

    def __init__(self, server, stream, offset, version="8.1.1"):
        super().__init__(server.port, timeout=30)
        self.command("REPLCONF", "capa", "eof", "capa", "psync2", "version", version)
        self.answer = self.command("PSYNC", stream, offset)
        if self.answer.startswith("FULLRESYNC"):
            self.take(int(self._line()[1:]))

    def take(self, size):
        return self._exactly(size)


@pytest.mark.slow
def test_psync_accepts_every_offset_in_the_backlog(start_node):
    pick = random.Random(9)
    node = start_node({"repl-ping-replica-period": 3600})
    writer = node.client()
    with Follower(node, "?", -1) as first:
        _, stream, begin = first.answer.split()
        begin = int(begin)
        for i in range(2000):
            writer.command("SET", f"k{i % 7}", "x" * (i % 100))
        end = int(info(writer, "replication")["master_repl_offset"])
        sent = first.take(end - begin)
        for _ in range(100):
            at = pick.randint(begin, end)
            with Follower(node, stream, at + 1) as follower:
                assert follower.answer == f"CONTINUE {stream}", follower.answer
                assert follower.take(end - at) == sent[at - begin:], f"other bytes from {at} on"
        assert synchronizations(writer) == (1, 100, 0), synchronizations(writer)
        strange = [(stream, end + 2), (stream, begin - 1), (stream, 2**63 - 1), (stream, -2**63), (stream, 0),
                   (stream[:-1], end), (stream + "0", end), ("", end), ("\0" * 40, 1), ("0" * 40, end),
                   ("x" * 100_000, 1)]
        for name, at in strange:
            with Follower(node, name, at) as follower:
                assert follower.answer == f"FULLRESYNC {stream} {end}", (name[:50], at, follower.answer)
        assert synchronizations(writer) == (1 + len(strange), 100, len(strange)), synchronizations(writer)
        for at in "", "one", 2**63, "1 ":
            with node.client() as client:
                assert client.command("PSYNC", stream, at) == "ERR value is not an integer or out of range"
        writer.command("SET", "last", 1)
        while first.read() != [b"SET", b"last", b"1"]:  # a SELECT may come before it
            pass


def test_an_older_replica_follows_only_while_no_field_has_a_time(node, client, reference):
    client.command("HSET", "h", "f", 1)
    follow(reference, node)
    client.pipeline([("HEXPIRE", "h", 1000, "FIELDS", 1, "f"), ("SET", "later", 1)])
    wait_until("the replica logs the reason", lambda: "only Valkey 9 or later" in reference.log.read_text())
    wait_until("Kiwi logs it", lambda: "closing a Redis replica" in node.log.read_text())
    assert reference.command("KEYS", "*") == [b"h"], "it keeps its data, and gets nothing more"
    client.command("HPERSIST", "h", "FIELDS", 1, "f")
    expect_equal(node, reference)
    assert synchronizations(client)[:2] == (2, 0), "the backlog holds commands that it does not know"


def test_valkey_9_gets_the_fields_that_expire(node, client):
    with Follower(node, "?", -1, version="9.0.0") as first:
        _, stream, offset = first.answer.split()
        client.command("HSETEX", "h", "EX", 1000, "FIELDS", 1, "f", 1)
        while first.read()[0] != b"hsetex":
            pass
    for version, answers in (("10.0.1", ["CONTINUE", "FULLRESYNC"]), ("8.1.1", ["NOMASTERLINK"] * 2)):
        for name, answer in zip((stream, "?"), answers):
            with Follower(node, name, int(offset) + 1, version) as follower:
                assert follower.answer.startswith(answer), (version, follower.answer)


def test_the_name_of_an_expired_field_never_reaches_a_replica_as_a_key(node, client):
    client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    with Follower(node, "?", -1, version="9.0.0") as replica:
        client.pipeline([("HSET", "h", "live", 1), ("HSETEX", "h", "PX", 1, "FIELDS", 2, "victim", 1, "other", 1)])
        wait_until("the fields expire", lambda: client.command("HEXISTS", "h", "victim") == 0)
        client.command("HSETEX", "h", "PXAT", 1, "FIELDS", 2, "victim", 1, "live", 1)
        while (command := replica.read())[0] != b"unlink":
            pass
        assert command == [b"unlink", b"h"]


def test_newer_commands_reach_an_older_replica(node, client, start_reference):
    replica = start_reference({"propagation-error-behavior": "panic"})
    follow(replica, node)
    client.pipeline([line.split() for line in (
        "MSETEX 4 a 1 b 2 c 3 d 4 EX 1000", "SET a 5 IFNE 0", "DELIFEQ b 2", "DELEX c IFEQ 3",
        "HSETEX h FIELDS 3 a 1 b 2 c 3", "HGETDEL h FIELDS 1 a", "HEXPIRE h 0 FIELDS 1 b",
        "XADD s 1-1 f 1", "XADD s 2-1 f 1", "XADD s KEEPREF 3-1 f 1", "XGROUP CREATE s g 0",
        "XREADGROUP GROUP g c STREAMS s >", "XDELEX s DELREF IDS 1 1-1", "XACKDEL s g ACKED IDS 1 2-1",
        "XADD s DELREF MAXLEN 1 4-1 f 1")])
    assert client.pipeline([("DBSIZE",), ("HLEN", "h"), ("XLEN", "s")]) == [4, 1, 1]
    expect_equal(node, replica)
    assert synchronizations(client)[0] == 1


def test_the_writes_of_a_script_take_no_more_memory_than_a_replica_may(start_node):
    node = start_node()
    client = node.client()
    assert client.command("CONFIG", "SET", "client-output-buffer-limit", "replica 4mb 0 0") == "OK"
    with Follower(node, "?", -1) as first:
        _, stream, offset = first.answer.split()
        node.forget_peak()
        before = node.peak_bytes()
        script = "for i = 1, 2000 do redis.call('SETRANGE', 'k', 0, ARGV[1]) end return 1"
        assert client.command("EVAL", script, 0, "x" * 100_000) == 1
        assert node.peak_bytes() - before < 100_000_000
    with Follower(node, stream, int(offset) + 1) as second:
        assert second.answer.startswith("FULLRESYNC")
        client.command("SET", "last", 1)
        while second.read() != [b"SET", b"last", b"1"]:  # A SELECT may come before it.
            pass


def test_redis_cli_saves_a_file(node, client, start_reference):
    client.command("SET", "key", "value", "EX", 1000)
    client.command("RPUSH", "list", *range(1000))
    client.command("HSET", "hash", "f", "x" * 3_000_000)
    client.command("FUNCTION", "LOAD", LIBRARY)
    reference = start_reference({"dbfilename": "from-kiwi.rdb"})
    reference.stop()
    path = pathlib.Path(reference.folder) / "from-kiwi.rdb"
    done = subprocess.run([paths.reference("redis-cli"), "-p", str(node.port), "--rdb", str(path)], timeout=60,
                          capture_output=True, text=True, check=False)
    assert "finished with success" in done.stdout + done.stderr, done
    reference.start()
    with reference.client() as loaded:
        assert loaded.command("GET", "key") == b"value"
        assert 0 < loaded.command("TTL", "key") <= 1000
        assert loaded.command("LLEN", "list") == 1000
        assert loaded.command("HSTRLEN", "hash", "f") == 3_000_000
        assert loaded.command("FCALL", "answer", 0) == 42


def test_migrate_moves_keys_to_another_server(start_reference, client):
    other = start_reference()
    redis = other.client()
    move = ("MIGRATE", "127.0.0.1", other.port)
    client.pipeline([("SET", "a", 1, "EX", 100), ("RPUSH", "b", 1, 2), ("SET", "c", 3)])
    assert client.command(*move, "a", 2, 5000) == "OK"
    assert client.command(*move, "", 2, 5000, "COPY", "KEYS", "b", "c", "none") == "OK"
    assert client.command(*move, "none", 2, 5000) == "NOKEY"
    assert client.pipeline([("EXISTS", key) for key in "abc"]) == [0, 1, 1]
    redis.command("SELECT", 2)
    assert redis.pipeline([("GET", "a"), ("LRANGE", "b", 0, -1), ("GET", "c")]) == [b"1", [b"1", b"2"], b"3"]
    assert 0 < redis.command("TTL", "a") <= 100
    assert client.command(*move, "c", 2, 5000).startswith("ERR Target instance replied with error: BUSYKEY")
    assert client.command(*move, "c", 2, 5000, "REPLACE") == "OK" and client.command("EXISTS", "c") == 0
    assert client.command("MIGRATE", "127.0.0.1", free_port(), "b", 0, 100).startswith("IOERR ")
    assert client.command("MIGRATE", "127.0.0.1", 2**32 + other.port, "b", 0, 100).startswith("IOERR ")
    assert client.command("EVAL", "return redis.call('MIGRATE', 'h', 1, 'b', 0, 100)", 0).startswith("ERR ")
    assert client.command("EXISTS", "b") == 1


def test_a_key_deleted_on_its_way_stays_deleted(node, client):
    other = node.client()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        got = []

        def target():
            with listener.accept()[0] as connection:
                while command := connection.recv(1 << 16):
                    got.append(command.split(b"\r\n")[2])
                    if got[-1] == b"RESTORE":
                        other.command("DEL", "a")
                    connection.sendall(b"+OK\r\n")

        client.command("SET", "a", 1)
        thread = threading.Thread(target=target, daemon=True)
        thread.start()
        assert client.command("MIGRATE", "127.0.0.1", listener.getsockname()[1], "a", 0, 5000) == "OK"
        join_all([thread], 10)
        assert got == [b"SELECT", b"RESTORE", b"DEL"], got


@in_every_context
def test_a_replica_does_not_use_an_expired_source(node, client, reference, run):
    assert client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0) == "OK"
    with reference.client() as redis:
        follow(redis, node)
        client.pipeline([("SADD", "stays", "a"), ("SADD", "brief", "b"), ("PEXPIRE", "brief", 20)])
        # A read of the source would have it removed, so only the write looks at it.
        wait_until("the source has expired", lambda: run(client, "SUNIONSTORE", "union", "stays", "brief") == 1)
        client.command("SET", "last", 1)
        wait_until("the replica has the last write", lambda: redis.command("EXISTS", "last"))
        assert redis.command("SMEMBERS", "union") == [b"a"]


def test_an_expiry_keeps_its_place_after_swapdb(node, client, reference):
    assert client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0) == "OK"
    follow(reference, node)
    client.pipeline([("SELECT", 1), ("SET", "key", "brief", "PX", 20), ("SELECT", 0), ("SET", "key", "lasting")])
    # A read of the key would have it removed.
    client.command("SET", "clock", 1, "PX", 20)
    wait_until("the key has expired", lambda: not client.command("EXISTS", "clock"))
    client.pipeline([("MULTI",), ("SWAPDB", 0, 1), ("SET", "key", "new"), ("EXEC",)])
    expect_equal(node, reference)


def test_a_replica_follows_a_claim_that_only_moves_its_group(node, client, reference):
    follow(reference, node)
    client.pipeline([("XADD", "stream", "5-1", "f", "v"), ("XGROUP", "CREATE", "stream", "group", 0)])
    assert client.command("XCLAIM", "stream", "group", "consumer", 0, "1-1", "LASTID", "5-1") == []
    expect_equal(node, reference)


def test_a_replica_loses_the_keys_that_the_server_removes_by_itself(client, node, reference, start_node):
    with reference.client() as redis:
        follow(redis, node)
        client.command("MSET", "moved", 1, "evicted", 1)
        wait_until("the replica has the keys", lambda: redis.command("DBSIZE") == 2)
        assert client.command("MIGRATE", "127.0.0.1", start_node().port, "moved", 0, 5000) == "OK"
        assert client.command("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", 1) == "OK"
        wait_until("the replica has no keys", lambda: redis.command("DBSIZE") == 0, 20)
