"""kiwi-ctl import: the data of a redis-server moves to Kiwi, from its RDB file and while clients go on writing."""
import pathlib
import re
import signal
import subprocess
import time

import pytest

from testing import redis_diff
from testing.command_generator import Generator
from testing.ctl import ctl, ctl_command
from testing.ports import free_port
from testing.replication import LIBRARY, differences, follow, random_commands
from testing.wait import wait_until


def url(redis):
    return f"redis://127.0.0.1:{redis.port}"


def write_all_types(redis, seed):
    """Random commands leave small values; these are large enough for the other encodings."""
    client, generator = redis_diff.Client(redis.port, 2), Generator(seed)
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
        wait_until("it has caught up", lambda: "clients can move" in self.said())

    def stop(self):
        self.process.send_signal(signal.SIGINT)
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

    # Once more: what Kiwi has beside goes only if that is asked for.
    client.command("SET", "own", "key")
    done = ctl("import", path, node=node)
    assert done.returncode == 0 and "Kiwi holds keys already" in done.stderr, done
    assert client.command("GET", "own") == b"key"
    done = ctl("import", "--flush", path, node=node)
    assert done.returncode == 0 and client.command("GET", "own") is None, done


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
    path.write_bytes(data.replace(b"\0\x01a", b"\x19\x01a"))
    assert "unknown type 25 of a value" in refused(path)
    path.write_bytes(data.replace(b"\xfe\x02", b"\xfe\x05"))
    assert "Kiwi has no database 5" in refused(path)
    path.write_bytes(data.replace(b"\0\x01a\xc0\x01", b"\x02\x01a\0"))
    assert "RESTORE a was refused: ERR Bad data format; --keep-going" in refused(path)
    assert "RESTORE a was refused" in refused(path, "--keep-going"), "and the checksum is wrong"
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
    reference = start_reference({"repl-diskless-sync-delay": 0})
    client = reference.client()
    ours = node.client()
    client.pipeline([("SET", f"k{i}", i) for i in range(300_000)])
    done = ctl("import", url(reference), timeout=300, node=node)
    assert done.returncode == 0 and ours.command("DBSIZE") == 300_000, done


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_an_import_follows_concurrent_writes(diskless, node, start_reference):
    """Kiwi has at the end what a replica of Redis has: some details of streams differ on all replicas."""
    replica = start_reference()
    reference = start_reference({"repl-diskless-sync": diskless, "repl-diskless-sync-delay": 0})
    client, generator = write_all_types(reference, seed=12)
    with replica.client() as other:
        follow(other, reference)
    with Import(node, reference) as run:
        while "clients can move" not in run.said():
            assert run.process.poll() is None, run.said()
            random_commands(client, generator, 100)
        for _ in range(50):
            random_commands(client, generator, 100)
        client.call("SELECT", 0)
        client.call("SET", "last", "one")
        assert run.stop() == 0, run.said()
        assert " commands followed" in run.said().splitlines()[-1], run.said()
    with replica.client() as other:
        wait_until("the replica has the last write", lambda: other.command("GET", "last") == b"one")
    expect_same_contents(node, replica)


@pytest.mark.slow
def test_a_key_extended_in_time_stays(node, start_reference):
    """The command that extends its life arrives when the old time is over."""
    reference = start_reference({"repl-diskless-sync-delay": 0})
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
    """The import goes on where it was, and ends when Redis does."""
    reference = start_reference({"repl-diskless-sync-delay": 0})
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
        reference.stop()
        assert run.process.wait(60) == 0 and "Redis has ended" in run.said(), run.said()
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
    reference = start_reference({"repl-diskless-sync-delay": 0})
    client = reference.client()
    with Import(node, reference) as run:
        run.wait_close()
        node.kill()
        node.start()
        client.command("SET", "a", 1)
        with node.client() as ours:
            wait_until("it follows again", lambda: ours.command("GET", "a") == b"1")
        node.pause()  # so that no reply comes
        client.command("INCR", "a")
        time.sleep(0.5)
        node.kill()
        node.start()
        assert run.process.wait(60) == 2, run.said()
        assert "start the import again, with --flush" in run.said(), run.said()
    with Import(node, reference, "--flush") as run:
        run.wait_close()
        assert run.stop() == 0
    expect_same_contents(node, reference)
