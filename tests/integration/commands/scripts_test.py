#!/usr/bin/env python3
"""Scripts and functions: alike on all nodes, after restarts and from snapshots; and none that never ends costs a
node its place."""
import hashlib
import sys
import threading
import time

from cluster_group import Group
from resp import RespError, encode
from server import Server, wait_equal, wait_until
from stories import run_stories

LIMITER = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n"
# What could differ between nodes: time, random numbers, the order of tables, texts of tables.
ODD = """
local t = {}
for i = 1, 50 do t[{}] = i t['f' .. i] = i end
local order = ''
for k, v in pairs(t) do order = order .. v .. ',' end
redis.call('SET', KEYS[1], order .. tostring({}) .. tostring(math.random()) .. redis.call('TIME')[1])
redis.call('SADD', KEYS[2], unpack({1, 2, 3, 4, 5, 6, 7, 8, 9}))
redis.call('SPOP', KEYS[2], 4)
return redis.call('XADD', KEYS[3], '*', 'a', cjson.encode({1, {a = 2}}))
"""
LIBRARY = """#!lua name=bank
redis.register_function('transfer', function(keys, args)
  redis.call('DECRBY', keys[1], args[1])
  return redis.call('INCRBY', keys[2], args[1])
end)
redis.register_function{function_name='total', flags={'no-writes'}, callback=function(keys)
  local sum = 0
  for _, key in ipairs(keys) do sum = sum + (tonumber(redis.call('GET', key)) or 0) end
  return sum
end}
"""


def ask(server, *args):
    with server.client(timeout=60) as client:
        return client.command(*args)


def error_of(reply):
    assert isinstance(reply, RespError), reply
    return str(reply)


def programs_survive(binary):
    with Server(binary) as server:
        sha = ask(server, "SCRIPT", "LOAD", LIMITER)
        assert ask(server, "FUNCTION", "LOAD", LIBRARY) == b"bank"
        assert ask(server, "EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", 1, "a", 10) == "OK"
        for how in ("log", "checkpoint"):
            if how == "checkpoint":
                assert ask(server, "SAVE") == "OK"
            server.kill()
            server.start()
            assert ask(server, "EVALSHA", sha, 1, "n", 100000) == (1 if how == "log" else 2)
            assert ask(server, "FCALL", "transfer", 2, "a", "b", 1) == (1 if how == "log" else 2)
            assert ask(server, "FCALL_RO", "total", 2, "a", "b") == 10
        assert ask(server, "SCRIPT", "FLUSH") == "OK"
        assert error_of(ask(server, "EVALSHA", sha, 1, "n", 1)).startswith("NOSCRIPT")
        assert ask(server, "EVAL", LIMITER, 1, "n", 1) == 3


def a_flush_comes_between_no_eval_and_its_script(binary):
    with Server(binary) as server, server.client(timeout=30) as client:
        sha = client.command("SCRIPT", "LOAD", LIMITER)
        client.command("EVALSHA", sha, 1, "n", 100000)
        replies = client.pipeline([("EVAL", LIMITER, 1, "n", 1), ("SCRIPT", "FLUSH"), ("EVAL", LIMITER, 1, "n", 1),
                                   ("EVALSHA", sha, 1, "n", 1), ("SCRIPT", "FLUSH"), ("EVALSHA", sha, 1, "n", 1),
                                   ("SCRIPT", "LOAD", LIMITER), ("EVALSHA", sha, 1, "n", 1)])
        assert replies[:5] == [2, "OK", 3, 4, "OK"], replies
        assert error_of(replies[5]).startswith("NOSCRIPT")
        assert replies[7] == 5


def reads_stay_out_of_the_log(binary):
    with Server(binary) as server, server.client(timeout=30) as client:
        client.command("SET", "a", "b")
        before = client.command("INFO", "raft")
        for _ in range(20):
            assert client.command("EVAL", "return redis.call('GET', KEYS[1])", 1, "a") == b"b"
            assert client.command("EVAL_RO", "return redis.call('GET', 'a')", 0) == b"b"
        index = [line for line in before.splitlines() if b"applied" in line or b"last_index" in line]
        after = client.command("INFO", "raft").splitlines()
        assert index and all(line in after for line in index), (index, after)


def a_script_that_writes_logs_its_lines_once(binary):
    with Server(binary) as server:
        assert ask(server, "EVAL", "redis.log(redis.LOG_WARNING, 'one line') return redis.call('INCR', 'n')", 0) == 1
        assert ask(server, "EVAL", "redis.log(redis.LOG_WARNING, 'a read') return 1", 0) == 1
        wait_until("the read has logged its line", lambda: "script: a read" in server.log_tail())
        assert server.log_tail().count("script: one line") == 1, server.log_tail()


def transactions_hold_scripts(binary):
    with Server(binary) as server, server.client(timeout=30) as client:
        replies = client.pipeline([("MULTI",), ("SET", "n", 5), ("EVAL", LIMITER, 1, "n", 1), ("GET", "n"), ("EXEC",)])
        assert replies[-1] == ["OK", 6, b"6"], replies
        server.kill()
        server.start()
        assert ask(server, "GET", "n") == b"6"


def evalsha_finds_what_its_transaction_brings(binary):
    with Server(binary) as server, server.client(timeout=30) as client:
        sha = hashlib.sha1(LIMITER.encode()).hexdigest()
        replies = client.pipeline([("MULTI",), ("EVAL", LIMITER, 1, "n", 100000),
                                   *[("EVALSHA", sha, 1, "n", 1)] * 3, ("EXEC",)])
        assert replies[-1] == [1, 2, 3, 4], replies


def calls_by_sha_repeat_no_text_in_the_log(binary):
    with Server(binary) as server, server.client(timeout=60) as client:
        for transaction in (True, False):
            script = f"{LIMITER} -- {transaction} {'x' * (1 << 20)}"
            client.command("DEL", "n")
            assert client.command("EVAL", script, 1, "n", 100000) == 1
            calls = [("EVALSHA", hashlib.sha1(script.encode()).hexdigest(), 1, "n", 1)] * 1500
            replies = client.pipeline([("MULTI",), *calls, ("EXEC",)])[-1] if transaction else client.pipeline(calls)
            assert replies == list(range(2, 1502)), str(replies)[:200]


def a_waiting_client_gets_what_a_script_leaves(binary):
    with Server(binary) as server, server.client(timeout=30) as waiting, server.client(timeout=30) as client:
        waiting.send(encode("BLPOP", "q", 0))
        wait_until("it waits", lambda: b"blocked_clients:1" in client.command("INFO", "clients"))
        client.command("EVAL", "redis.call('RPUSH', 'q', 'a') redis.call('LPOP', 'q') redis.call('RPUSH', 'q', 'b')", 0)
        assert waiting.read() == [b"q", b"b"]


def nodes_run_the_same(binary):
    with Group(binary) as group:
        servers = group.servers
        assert ask(servers[0], "FUNCTION", "LOAD", LIBRARY) == b"bank"

        def work(server, number):
            with server.client(timeout=60) as client:
                for i in range(60):
                    reply = client.command("EVAL", ODD, 3, f"odd{number}-{i}", f"set{number}", f"stream{number}")
                    assert not isinstance(reply, RespError), reply
                    client.command("FCALL", "transfer", 2, "a", "b", i)
                    client.command("EVAL", LIMITER, 1, f"n{i}", 100000)
                    replies = client.pipeline([("MULTI",), ("EVAL", LIMITER, 1, "multi", 100000), ("GET", "multi"),
                                               ("EXEC",)])[-1]
                    assert replies[0] == int(replies[1]), replies

        threads = [threading.Thread(target=work, args=(s, n)) for n, s in enumerate(servers)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        wait_equal(servers)
        assert {ask(s, "FCALL_RO", "total", 2, "a", "b") for s in servers} == {0}

        # One from the log, one from a checkpoint, one from a snapshot: all know the programs.
        behind = group.followers()[0]
        behind.kill()
        others = [s for s in servers if s is not behind]
        work(others[0], 7)
        for server in others:
            assert ask(server, "SAVE") == "OK"
        behind.start()
        wait_equal(servers)
        assert {ask(s, "FCALL_RO", "total", 2, "a", "b") for s in servers} == {0}
        assert len({ask(s, "FUNCTION", "DUMP") for s in servers}) == 1


def an_endless_script_ends(binary):
    """On every node, while the leader keeps its term and others are answered."""
    with Group(binary) as group:
        leader = group.leader()
        ask(leader, "CONFIG", "SET", "busy-reply-threshold", 200)
        term = [line for line in ask(leader, "INFO", "raft").splitlines() if b"term" in line]
        with leader.client(timeout=120) as client:
            client.send(encode("EVAL", "redis.call('SET', KEYS[1], 1) while true do end", 1, "endless"))
            time.sleep(1)
            assert error_of(ask(leader, "PING")).startswith("BUSY")
            assert error_of(ask(leader, "SCRIPT", "KILL")).startswith("UNKILLABLE")
            assert "the limit of time or memory" in error_of(client.read())
        wait_equal(group.servers)
        assert {ask(s, "GET", "endless") for s in group.servers} == {b"1"}
        assert term == [line for line in ask(leader, "INFO", "raft").splitlines() if b"term" in line]
        with leader.client(timeout=120) as client:
            client.send(encode("EVAL", "while true do end", 0))
            time.sleep(1)
            assert ask(leader, "SCRIPT", "KILL") == "OK"
            assert "killed by user" in error_of(client.read())


STORIES = [programs_survive, a_flush_comes_between_no_eval_and_its_script, reads_stay_out_of_the_log,
           a_script_that_writes_logs_its_lines_once, transactions_hold_scripts,
           evalsha_finds_what_its_transaction_brings, calls_by_sha_repeat_no_text_in_the_log,
           a_waiting_client_gets_what_a_script_leaves, nodes_run_the_same, an_endless_script_ends]

if __name__ == "__main__":
    sys.exit(run_stories(STORIES, __doc__))
