#!/usr/bin/env python3
"""What decides the result of a write is equal on all nodes, whatever their files say; and no part of the server
takes what another always refuses."""
import random
import sys

from cluster_group import Group
from command_generator import Generator
from resp import RespError
from server import Server, wait_equal, wait_until
from stories import run_stories


def ask(server, *args, db=0):
    with server.client(timeout=60) as client:
        if db:
            assert client.command("SELECT", db) == "OK"
        return client.command(*args)


def setting(server, name):
    return ask(server, "CONFIG", "GET", name)[1].decode()


def error_of(reply):
    assert isinstance(reply, RespError), reply
    return str(reply)


def a_file_counts_at_each_start_of_a_lone_server(binary):
    with Server(binary, {"databases": 20, "hash-max-listpack-entries": 7}) as server:
        assert setting(server, "databases") == "20"
        assert ask(server, "CONFIG", "SET", "databases", 30) == "OK"
        assert ask(server, "SET", "a", "b", db=29) == "OK"
        server.kill()
        server.args["hash-max-listpack-entries"] = 8
        server.start()
        # What holds keys stays, also where the keys are in the log alone; the rest is as the file says.
        assert (setting(server, "databases"), setting(server, "hash-max-listpack-entries")) == ("30", "8")
        assert ask(server, "GET", "a", db=29) == b"b"
        assert "database 29 holds 1 keys" in server.log.read_text()
        assert ask(server, "SAVE") == "OK"
        assert ask(server, "DEL", "a", db=29) == 1
        server.stop()
        server.start()
        assert setting(server, "databases") == "20"
        assert "out of range" in error_of(ask(server, "SELECT", 20))


def nodes_with_different_files_agree(binary):
    group = Group(binary)
    for server, databases in zip(group.servers, (32, 16, 24)):
        server.args.update({"databases": databases, "maxmemory": databases << 30, "hash-max-listpack-value": databases})
    with group:
        servers = group.servers
        wait_until("all have the settings of the first leader's file", lambda: len(
            {setting(s, name) for s in servers for name in ("databases", "hash-max-listpack-value")}) == 1)
        wait_until("who differs says so", lambda: sum("a setting in this node's configuration has no effect" in s.log.read_text()
                                                      for s in servers) == 2)
        for number, server in enumerate(servers):
            assert ask(server, "CONFIG", "SET", "databases", 21 + number) == "OK"
            wait_until("a change holds everywhere", lambda n=number: {setting(s, "databases") for s in servers} == {str(21 + n)})
        assert ask(group.followers()[0], "SET", "k", "v", db=22) == "OK"
        assert "holds 1 keys" in error_of(ask(group.leader(), "CONFIG", "SET", "databases", 16))
        assert ask(group.followers()[1], "SET", "m", "v") == "OK"
        assert ask(group.followers()[0], "MOVE", "m", 20) == 1
        for server in servers:
            assert "out of range" in error_of(ask(server, "MOVE", "k", 23, db=22))
            assert ask(server, "HSET", f"h{server.port}", "field", "x" * 25) == 1
        wait_equal(servers)
        for server in servers:
            server.kill()
        for server in servers:
            server.start(wait=False)
        for server in servers:
            server.wait_ready()
        group.leader()
        assert {setting(s, "databases") for s in servers} == {"23"}, "the replicated value counts, not the file"
        assert ask(servers[0], "GET", "k", db=22) == b"v"
        wait_equal(servers)


def a_transaction_cannot_wait_for_the_log(binary):
    """CONFIG SET of what is replicated, inside EXEC, once waited for locks that EXEC itself held."""
    with Server(binary) as server, server.client() as client:
        assert client.command("MULTI") == "OK"
        assert client.command("CONFIG", "SET", "hash-max-listpack-entries", 5) == "QUEUED"
        assert client.command("CONFIG", "SET", "timeout", 5) == "QUEUED"
        replies = client.command("EXEC")
        assert "inside a transaction" in error_of(replies[0]), replies
        assert replies[1] == "OK", replies
        assert setting(server, "hash-max-listpack-entries") == "512"


def too_large_for_the_log_is_refused_at_once(binary):
    """A leader once took transactions that its followers refused for ever, and no write went on."""
    value = b"x" * (100 << 20)
    options = {"raft.election-timeout-min-ms": 1000, "raft.log-max-bytes": "2gb", "client-query-buffer-limit": "2gb"}
    with Group(binary, options) as group:
        leader = group.leader()
        with leader.client(timeout=120) as client:
            assert client.command("MULTI") == "OK"
            replies = [client.command("SET", f"k{i}", value) for i in range(11)]
            assert replies[:10] == ["QUEUED"] * 10, replies
            assert "at most 1 GB" in error_of(replies[10])
            assert "EXECABORT" in error_of(client.command("EXEC"))
            assert client.command("SET", "a", "b") == "OK"
        for server in group.servers:
            assert ask(server, "GET", "a") == b"b"


def random_writes_have_one_result(binary, seed=7):
    """On all nodes, also on one that has its data from the log or from a snapshot: what SPOP takes depends on the
    order of the members."""
    generator = Generator(seed)
    with Group(binary, {"raft.snapshot-entries": 100, "raft.snapshot-bytes": "64kb"}) as group:
        def write(count):
            with group.leader().client(timeout=60) as client:
                for _ in range(count // 50):
                    commands = [generator.command() for _ in range(50)]
                    client.pipeline([[b"SPOP", c[1], b"2"] if c[0].lower() == b"spop" and len(c) > 1 else c
                                     for c in commands])
        write(5000)
        wait_equal(group.servers)
        away = group.followers()[0]
        away.kill()
        write(5000)
        dice = random.Random(seed)
        ask(group.leader(), "ZADD", "mixed", *(w for _ in range(3000) for w in (dice.randrange(50), dice.randbytes(3).hex())))
        assert ask(group.leader(), "SAVE") == "OK"
        away.start()
        wait_equal(group.servers)
        # Members that are not in order: what is found must not depend on how a node's tree has grown.
        ask(group.leader(), "ZREMRANGEBYLEX", "mixed", "[7", "+")
        wait_equal(group.servers)
        write(5000)
        wait_equal(group.servers)
        assert "snapshot installed" in away.log.read_text()


TESTS = [a_file_counts_at_each_start_of_a_lone_server, random_writes_have_one_result,
         nodes_with_different_files_agree,
         a_transaction_cannot_wait_for_the_log, too_large_for_the_log_is_refused_at_once]

if __name__ == "__main__":
    sys.exit(run_stories(TESTS, __doc__))
