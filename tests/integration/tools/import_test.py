#!/usr/bin/env python3
"""kiwi-ctl import: the data of a redis-server moves to Kiwi, from its RDB file and while clients go on writing."""
import os
import pathlib
import re
import signal
import subprocess
import sys
import time

import redis_diff
from cluster_group import Group
from command_generator import Generator
from replica_test import LIBRARY, differences, follow, random_commands
from server import Server, free_port, redis_server, wait_until
from stories import run_stories
from tool_test import path_of, tool


def node(server):
    return ["--node", f"127.0.0.1:{server.port}"]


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

    def __init__(self, binary, kiwi, redis, *words):
        self.out = pathlib.Path(redis.folder) / "import.out"
        with open(self.out, "wb") as out:
            self.process = subprocess.Popen([path_of(binary), *node(kiwi), "import", url(redis), "--follow", *words],
                                            stdout=out, stderr=out)

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.process.kill()
        self.process.wait(30)

    def said(self):
        return self.out.read_text()

    def wait_close(self):
        wait_until(f"it has caught up: {self.said()}", lambda: "clients can move" in self.said(), 60)

    def stop(self):
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(60)


def a_file_is_imported(binary):
    with Server(binary) as kiwi, redis_server() as redis, kiwi.client() as client:
        writer, _ = write_all_types(redis, seed=11)
        writer.call("SET", "expires", "soon", "PX", 1)
        assert writer.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu") == "+OK"
        assert writer.call("SAVE") == "+OK"
        path = redis.folder / "dump.rdb"
        done = tool(binary, *node(kiwi), "import", path)
        assert done.returncode == 0 and re.match(r"\d+ keys \(\d+ in database 0, .* in \d", done.stdout), done
        expect_same_contents(kiwi, redis)
        assert client.command("FCALL", "answer", 0) == 42

        # Once more: what Kiwi has beside goes only if that is asked for.
        client.command("SET", "own", "key")
        done = tool(binary, *node(kiwi), "import", path)
        assert done.returncode == 0 and "Kiwi holds keys already" in done.stderr, done
        assert client.command("GET", "own") == b"key"
        done = tool(binary, *node(kiwi), "import", "--flush", path)
        assert done.returncode == 0 and client.command("GET", "own") is None, done


def what_cannot_be_imported_is_named(binary):
    with Server(binary, {"databases": 3}) as kiwi, redis_server() as redis, redis.client() as writer:
        writer.pipeline([("SET", "a", 1), ("SELECT", 2), ("SET", "b", 2)])
        writer.command("SAVE")
        path = redis.folder / "dump.rdb"
        data = path.read_bytes()

        def refused(*words):
            done = tool(binary, *node(kiwi), "import", *words)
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
        assert "NOAUTH" in refused(url(redis))
        assert "WRONGPASS" in refused(url(redis).replace("//", "//:wrong@"))
        done = tool(binary, *node(kiwi), "import", url(redis), env={"KIWI_IMPORT_AUTH": "secret"})
        assert done.returncode == 0 and done.stdout.startswith("2 keys"), done


def redis_closes_behind_its_data(binary):
    """Nothing is lost of what still has to be read then, for longer than a second."""
    with Server(binary) as kiwi, redis_server(**{"repl-diskless-sync-delay": 0}) as redis, \
            redis.client(timeout=60) as client, kiwi.client() as ours:
        client.pipeline([("SET", f"k{i}", i) for i in range(300_000)])
        done = tool(binary, *node(kiwi), "import", url(redis), timeout=300)
        assert done.returncode == 0 and ours.command("DBSIZE") == 300_000, done


def clients_go_on_writing(binary):
    """Kiwi has at the end what a replica of Redis has: some details of streams differ on all replicas."""
    for diskless in ("yes", "no"):
        with Server(binary) as kiwi, redis_server() as replica, \
                redis_server(**{"repl-diskless-sync": diskless, "repl-diskless-sync-delay": 0}) as redis:
            client, generator = write_all_types(redis, seed=12)
            with replica.client(timeout=60) as other:
                follow(other, redis)
            with Import(binary, kiwi, redis) as run:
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
            expect_same_contents(kiwi, replica)


def a_key_extended_in_time_stays(binary):
    """The command that extends its life arrives when the old time is over."""
    with Server(binary) as kiwi, redis_server(**{"repl-diskless-sync-delay": 0}) as redis, \
            redis.client() as client, kiwi.client() as ours:
        client.pipeline([("HSET", "session", "user", 1), ("PEXPIRE", "session", 6000), ("SET", "k", "v", "EX", 1000)])
        with Import(binary, kiwi, redis) as run:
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


def a_broken_connection_to_redis(binary):
    """The import goes on where it was, and ends when Redis does."""
    with Server(binary) as kiwi, redis_server(**{"repl-diskless-sync-delay": 0}) as redis, \
            redis.client() as client, kiwi.client() as ours:
        with Import(binary, kiwi, redis) as run:
            run.wait_close()
            for i in range(50):
                client.pipeline([("INCR", "n"), ("MULTI",), ("INCR", "m"), ("RPUSH", "l", i), ("EXEC",)])
                if i % 20 == 10:
                    client.command("CLIENT", "KILL", "TYPE", "replica")
            assert client.command("WAIT", 1, 20000) == 1, "Redis sees what is safe in Kiwi"
            assert ours.pipeline([("GET", "n"), ("GET", "m"), ("LLEN", "l")]) == [b"50", b"50", 50]
            client.command("SET", "last", "one")
            redis.stop()
            assert run.process.wait(60) == 0 and "Redis has ended" in run.said(), run.said()
        assert ours.command("GET", "last") == b"one"


def kiwi_fails_over_during_the_data(binary):
    """What was not acknowledged is sent again to the next leader."""
    with Group(binary) as group, redis_server() as redis, redis.client(timeout=60) as client:
        client.pipeline([("SET", f"k{i}", i) for i in range(200_000)])
        client.command("SAVE")
        leader = group.leader()
        other = group.followers()[0]
        with subprocess.Popen([path_of(binary), *node(other), "import", redis.folder / "dump.rdb"],
                              stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as run:
            with other.client() as ours:
                wait_until("keys arrive", lambda: ours.command("DBSIZE") > 1000)
                leader.kill()
            out, err = run.communicate(timeout=120)
        assert run.returncode == 0 and out.startswith("200000 keys (200000 in database 0)"), (out, err)
        with other.client(timeout=60) as ours:
            assert ours.command("DBSIZE") == 200_000
            assert ours.pipeline([("GET", f"k{i}") for i in range(0, 200_000, 997)]) == \
                [str(i).encode() for i in range(0, 200_000, 997)]


def kiwi_dies_while_it_follows(binary):
    """Commands that may or may not have been executed end the import; an idle connection may break."""
    with Server(binary) as kiwi, redis_server(**{"repl-diskless-sync-delay": 0}) as redis, redis.client() as client:
        with Import(binary, kiwi, redis) as run:
            run.wait_close()
            kiwi.kill()
            kiwi.start()
            client.command("SET", "a", 1)
            with kiwi.client() as ours:
                wait_until("it follows again", lambda: ours.command("GET", "a") == b"1")
            os.kill(kiwi.process.pid, signal.SIGSTOP)  # so that no reply comes
            client.command("INCR", "a")
            time.sleep(0.5)
            kiwi.kill()
            kiwi.start()
            assert run.process.wait(60) == 2, run.said()
            assert "start the import again, with --flush" in run.said(), run.said()
        with Import(binary, kiwi, redis, "--flush") as run:
            run.wait_close()
            assert run.stop() == 0
        expect_same_contents(kiwi, redis)


STORIES = [a_file_is_imported, what_cannot_be_imported_is_named, redis_closes_behind_its_data,
           clients_go_on_writing, a_key_extended_in_time_stays, a_broken_connection_to_redis,
           kiwi_fails_over_during_the_data, kiwi_dies_while_it_follows]


if __name__ == "__main__":
    sys.exit(run_stories(STORIES, __doc__))
