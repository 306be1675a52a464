#!/usr/bin/env python3
"""A redis-server and redis-cli replicate from Kiwi: they get all data, and every change behind them."""
import pathlib
import random
import signal
import socket
import subprocess
import sys
import threading

import redis_diff
from cluster_group import Group
from command_generator import Generator
from resp import Client, encode, info
from server import Server, free_port, redis_server, wait_until
from stories import run_stories

LIBRARY = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)"


def without_reads(held):
    """How many entries a group has read is not known to replicas of Redis either."""
    kind, *rest = held
    if kind != "+stream":
        return held
    stream = redis_diff.fields(rest[0])
    groups = [{name: value for name, value in redis_diff.fields(group).items() if name not in (b"entries-read", b"lag")}
              for group in stream[b"groups"]]
    return kind, {**stream, b"groups": groups}, *rest[1:]


def first_difference(ours, theirs, *path):
    """Where two nested values differ first."""
    if type(ours) is type(theirs) and isinstance(ours, (dict, list, tuple)) and len(ours) == len(theirs):
        for key in ours if isinstance(ours, dict) else range(len(ours)):
            theirs_there = theirs.get(key) if isinstance(theirs, dict) else theirs[key]
            if ours[key] != theirs_there:
                return first_difference(ours[key], theirs_there, *path, key)
    return *path, redis_diff.shorten(ours), redis_diff.shorten(theirs)


def differences(kiwi, redis):
    """What the two servers hold differently; times to live may differ by what a clock may be off."""
    ours, theirs = ({place: without_reads(held) for place, held in redis_diff.contents(client).items()}
                    for client in (kiwi, redis))
    places = [place for place in set(ours) | set(theirs)
              if place not in ours or place not in theirs or ours[place][:2] != theirs[place][:2] or
              not redis_diff.close(ours[place][2], theirs[place][2], 5)]
    return [first_difference(ours.get(place), theirs.get(place), place) for place in places[:5]]


def random_commands(client, generator, count):
    """What cannot stand inside a pipeline, or ends the data, is left out."""
    commands = [generator.command() for _ in range(count)]
    commands = [c for c in commands if c and c[0].lower() not in (b"flushall", b"flushdb")]
    client.send(commands)
    for _ in commands:
        client.read()


def follow(redis, server):
    redis.command("REPLICAOF", "127.0.0.1", server.port)
    wait_until("the replica has the data",
               lambda: info(redis, "replication")["master_link_status"] == "up", 60)


def expect_equal(server, replica):
    """The last command that comes arrives last."""
    with server.client() as client, replica.client() as redis:
        client.command("SET", "last", client.command("TIME")[1])
        last = client.command("GET", "last")
        wait_until("the replica has the last write", lambda: redis.command("GET", "last") == last, 60)
    found = differences(redis_diff.Client(server.port, 2), redis_diff.Client(replica.port, 2))
    assert not found, found


def a_redis_server_follows(binary):
    with Server(binary) as server, redis_server() as replica:
        client, generator = redis_diff.Client(server.port, 2), Generator(7)
        for _ in range(40):
            random_commands(client, generator, 100)
        client.call("SELECT", 0)
        client.call("FUNCTION", "LOAD", LIBRARY)
        with replica.client(timeout=60) as redis:
            follow(redis, server)
            expect_equal(server, replica)
            for _ in range(100):
                random_commands(client, generator, 100)
            expect_equal(server, replica)
            assert redis.command("FUNCTION", "LIST"), "functions come along"
            # Who leaves takes all data along.
            assert redis.command("REPLICAOF", "NO", "ONE") == "OK"
            assert redis.command("FCALL", "answer", 0) == 42
            assert redis.command("SET", "own", "write") == "OK"


def it_follows_through_writes(binary):
    """Nothing is lost or doubled between the data and the changes, while clients write."""
    with Group(binary) as group, redis_server() as replica, replica.client(timeout=60) as redis:
        source = group.followers()[0]
        with group.leader().client(timeout=60) as writer:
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
    """How many were full, partial, and refused to be partial."""
    stats = info(client, "stats")
    return tuple(int(stats[name]) for name in ("sync_full", "sync_partial_ok", "sync_partial_err"))


def cut_off(client, replica, redis, meanwhile):
    """Breaks the connection, and waits until the replica is back. It stands still meanwhile, or it would be back at once."""
    number = int(info(client, "stats")["total_connections_received"])
    replica.process.send_signal(signal.SIGSTOP)
    assert client.command("CLIENT", "KILL", "TYPE", "replica") == 1
    meanwhile()
    replica.process.send_signal(signal.SIGCONT)
    wait_until("the replica is back", lambda: int(info(client, "stats")["total_connections_received"]) > number and
               info(redis, "replication")["master_link_status"] == "up", 60)


def a_replica_goes_on_where_it_was(binary):
    with Server(binary) as server, redis_server() as replica, server.client() as client, \
            replica.client(timeout=60) as redis:
        before = info(client, "replication")
        assert (before["repl_backlog_active"], before["repl_backlog_histlen"]) == ("0", "0"), before
        writer, generator = redis_diff.Client(server.port, 2), Generator(8)
        random_commands(writer, generator, 500)
        follow(redis, server)
        assert synchronizations(client) == (1, 0, 1), "it has asked whether it may go on with its own data"
        for i in range(3):
            random_commands(writer, generator, 200)
            cut_off(client, replica, redis, lambda: random_commands(writer, generator, 300))
            assert synchronizations(client) == (1, i + 1, 1), synchronizations(client)
            expect_equal(server, replica)
        ours, theirs = info(client, "replication"), info(redis, "replication")
        assert ours["repl_backlog_active"] == "1" and ours["master_replid"] == theirs["master_replid"], (ours, theirs)
        assert int(ours["repl_backlog_first_byte_offset"]) + int(ours["repl_backlog_histlen"]) == \
            int(ours["master_repl_offset"]) + 1, ours
        wait_until("the replica has told how far it is", lambda: f"offset={ours['master_repl_offset']}," in
                   info(client, "replication")["slave0"], 30)

        assert client.command("CONFIG", "SET", "repl-backlog-size", 20_000) == "OK"
        cut_off(client, replica, redis, lambda: client.pipeline([("SET", f"k{i}", "x" * 1000) for i in range(100)]))
        assert synchronizations(client) == (2, 3, 2), synchronizations(client)
        expect_equal(server, replica)

        assert client.command("CONFIG", "SET", "repl-backlog-ttl", 1) == "OK"
        assert redis.command("REPLICAOF", "NO", "ONE") == "OK"
        wait_until("the backlog is freed", lambda: info(client, "replication")["repl_backlog_active"] == "0", 30)


class Follower(Client):
    """A client that replicates. Behind the answer, and the data if there are any, it reads the stream."""

    def __init__(self, server, stream, offset):
        super().__init__(server.port, timeout=30)
        self.command("REPLCONF", "capa", "eof", "capa", "psync2")
        self.answer = self.command("PSYNC", stream, offset)
        if self.answer.startswith("FULLRESYNC"):
            self.take(int(self._line()[1:]))

    def take(self, size):
        return self._exactly(size)


def any_place_in_the_stream_can_be_asked_for(binary):
    pick = random.Random(9)
    with Server(binary, {"repl-ping-replica-period": 3600}) as server, server.client() as writer, \
            Follower(server, "?", -1) as first:
        _, stream, begin = first.answer.split()
        begin = int(begin)
        for i in range(2000):
            writer.command("SET", f"k{i % 7}", "x" * (i % 100))
        end = int(info(writer, "replication")["master_repl_offset"])
        sent = first.take(end - begin)
        for _ in range(100):
            at = pick.randint(begin, end)
            with Follower(server, stream, at + 1) as follower:
                assert follower.answer == f"CONTINUE {stream}", follower.answer
                assert follower.take(end - at) == sent[at - begin:], f"other bytes from {at} on"
        assert synchronizations(writer) == (1, 100, 0), synchronizations(writer)
        strange = [(stream, end + 2), (stream, begin - 1), (stream, 2**63 - 1), (stream, -2**63), (stream, 0),
                   (stream[:-1], end), (stream + "0", end), ("", end), ("\0" * 40, 1), ("0" * 40, end),
                   ("x" * 100_000, 1)]
        for name, at in strange:
            with Follower(server, name, at) as follower:
                assert follower.answer == f"FULLRESYNC {stream} {end}", (name[:50], at, follower.answer)
        assert synchronizations(writer) == (1 + len(strange), 100, len(strange)), synchronizations(writer)
        for at in "", "one", 2**63, "1 ":
            with server.client() as client:
                assert client.command("PSYNC", stream, at) == "ERR value is not an integer or out of range"
        writer.command("SET", "last", 1)
        while first.read() != [b"SET", b"last", b"1"]:  # a SELECT may come before it
            pass


def redis_cli_saves_a_file(binary):
    with Server(binary) as server, server.client(timeout=60) as client:
        client.command("SET", "key", "value", "EX", 1000)
        client.command("RPUSH", "list", *range(1000))
        client.command("HSET", "hash", "f", "x" * 3_000_000)
        client.command("FUNCTION", "LOAD", LIBRARY)
        with redis_server(dbfilename="from-kiwi.rdb") as redis:
            redis.stop()
            path = pathlib.Path(redis.folder) / "from-kiwi.rdb"
            done = subprocess.run(["redis-cli", "-p", str(server.port), "--rdb", str(path)], timeout=60,
                                  capture_output=True, text=True, check=False)
            assert "finished with success" in done.stdout + done.stderr, done
            redis.start()
            with redis.client() as loaded:
                assert loaded.command("GET", "key") == b"value"
                assert 0 < loaded.command("TTL", "key") <= 1000
                assert loaded.command("LLEN", "list") == 1000
                assert loaded.command("HSTRLEN", "hash", "f") == 3_000_000
                assert loaded.command("FCALL", "answer", 0) == 42


def keys_move_to_another_server(binary):
    with Server(binary) as server, redis_server() as other, server.client() as client, other.client() as redis:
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
        assert client.command("EVAL", "return redis.call('MIGRATE', 'h', 1, 'b', 0, 100)", 0).startswith("ERR ")
        assert client.command("EXISTS", "b") == 1


def a_key_deleted_on_its_way_stays_deleted(binary):
    with Server(binary) as server, server.client() as client, server.client() as other, \
            socket.create_server(("127.0.0.1", 0)) as listener:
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
        thread.join(10)
        assert got == [b"SELECT", b"RESTORE", b"DEL"], got


STORIES = [a_redis_server_follows, it_follows_through_writes, a_replica_goes_on_where_it_was,
           any_place_in_the_stream_can_be_asked_for, redis_cli_saves_a_file,
           keys_move_to_another_server, a_key_deleted_on_its_way_stays_deleted]

if __name__ == "__main__":
    sys.exit(run_stories(STORIES, __doc__))
