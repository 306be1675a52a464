#!/usr/bin/env python3
"""Tests of log lines: levels of modules, JSON, and requests that are traced through all nodes."""
import json
import re
import subprocess
import sys

from cluster_group import Group
from resp import RespError
from server import Server, wait_until
from stories import run_stories
from tool_test import path_of


def lines_of(server, trace):
    """The texts of RAFT.TRACE."""
    with server.client() as client:
        return [entry[5].decode() for entry in client.command("RAFT.TRACE", trace)]


def ask(client, *command):
    reply = client.command(*command)
    assert not isinstance(reply, RespError), f"{command}: {reply}"
    return reply


def levels_change_while_it_runs(binary):
    with Server(binary) as server, server.client() as client:
        ask(client, "SET", "a", 1)
        assert "log written" not in server.log.read_text()
        ask(client, "CONFIG", "SET", "log.levels", "raft=trace request=error")
        ask(client, "SET", "a", 2)
        assert re.search(r" trace raft: log written ", server.log.read_text())
        assert "command executed" not in server.log.read_text(), "another module keeps its level"
        reply = client.command("CONFIG", "SET", "log.levels", "raft=loud")
        assert isinstance(reply, RespError) and "raft=loud must have the form module=level" in reply, reply
        ask(client, "CONFIG", "SET", "log.levels", "")
        before = server.log.read_text().count("log written")
        ask(client, "SET", "a", 3)
        assert server.log.read_text().count("log written") == before


def json_lines(binary):
    """Each line is an object, whatever is logged; the format may change while the server runs."""
    with Server(binary, {"log.format": "json", "loglevel": "trace"}) as server:
        with server.client() as client:
            ask(client, "CLIENT", "TRACE", "order-17")
            ask(client, "SET", "a", 1)
        assert server.stop() == 0
        lines = [json.loads(line) for line in server.log.read_text().splitlines()]
        assert all({"time", "level", "module", "thread", "event"} <= line.keys() for line in lines)
        written = [line for line in lines if line["event"] == "log written"]
        assert written and all(line["module"] == "raft" and isinstance(line["us"], int) for line in written)
        traced = [line["event"] for line in lines if line.get("trace") == "order-17"]
        assert traced[0] == "request received" and "command executed" in traced, traced
        server.args["log.format"] = "text"
        server.log.write_text("")
        server.start()
        assert " info server: " in server.log.read_text()


def one_node(binary):
    with Server(binary) as server, server.client() as client:
        assert client.command("CLIENT", "TRACE") is None
        assert ask(client, "CLIENT", "TRACE", "order-17") == b"order-17"
        ask(client, "SET", "a", 1)
        ask(client, "GET", "a")
        assert client.command("CLIENT", "TRACE") == b"order-17"
        ask(client, "CLIENT", "TRACE", "OFF")
        count = len(lines_of(server, "order-17"))
        ask(client, "SET", "a", 2)
        lines = lines_of(server, "order-17")
        assert len(lines) == count, lines
        stages = ["request received command=set", "executing", "write proposed", "entry written to the log",
                  "entry committed", "applying", "replying", "request received command=get", "executing", "replying"]
        for line, stage in zip(lines, stages):
            assert line.startswith(stage), (stage, lines)
        assert server.log.read_text().count(" trace=order-17\n") == count, "the log has them, too"
        drawn = ask(client, "CLIENT", "TRACE", "ON").decode()
        assert re.fullmatch("[0-9a-f]{16}", drawn), drawn
        replies = client.pipeline([("SET", "b", 1), ("CLIENT", "TRACE", "second"), ("SET", "b", 2)])
        assert replies == ["OK", b"second", "OK"], replies
        assert any("command=set" in line for line in lines_of(server, drawn))
        assert any("command=set" in line for line in lines_of(server, "second")), "from the next command on"
        for id_ in ("a b", "", "a" * 65, 'a"'):
            assert isinstance(client.command("CLIENT", "TRACE", id_), RespError), id_
        client.command("RESET")
        assert client.command("CLIENT", "TRACE") is None


def clients_cannot_fill_the_log(binary):
    """Beyond a limit, lines of traced requests are only kept in memory."""
    with Server(binary) as server, server.client() as client:
        ask(client, "CLIENT", "TRACE", "much")
        for _ in range(3000):
            ask(client, "PING")
        assert len(lines_of(server, "much")) == 8192, "as many as are kept"
        assert server.log.read_text().count("trace=much") < 5000


def through_a_follower(binary):
    """A write that a follower receives shows up on all nodes, in order, and kiwi-ctl shows them together."""
    with Group(binary) as group:
        leader = group.leader()
        follower, other = group.followers()
        with follower.client() as client:
            ask(client, "CLIENT", "TRACE", "order-17")
            ask(client, "SET", "a", 1)
        expected = {
            follower: ["request received", "executing", "forwarding", "entry written", "entry committed", "applying",
                       "replying"],
            leader: ["received a forwarded write", "write proposed", "entry written", "entry committed",
                     "entry applied"],
            other: ["entry written", "entry committed", "entry applied"]}
        for server, stages in expected.items():
            lines = wait_until("it is applied there", lambda s=server, n=len(stages): (
                found if len(found := lines_of(s, "order-17")) >= n else None), 10)
            for stage in stages:
                assert sum(line.startswith(stage) for line in lines) == 1, (stage, lines)
            # Others' disks may be faster than this node's.
            order = [next(s for s in stages if line.startswith(s)) for line in lines]
            assert [s for s in order if s != "entry written"] == [s for s in stages if s != "entry written"], lines

        def collect(trace):
            return subprocess.run([path_of(binary), "--node", f"127.0.0.1:{other.port}", "trace", trace],
                                  capture_output=True, text=True, timeout=30, check=False)
        wait_until("all addresses are known", lambda: not collect("order-17").stderr, 30)
        done = collect("order-17")
        assert done.returncode == 0, done.stderr
        tree = done.stdout.splitlines()
        assert tree[0] == "trace order-17", tree
        nodes = [line for line in tree if re.match("[├└]─ node ", line)]
        assert len(nodes) == 3 and nodes[0].endswith(f":{follower.port}"), tree
        assert re.match(r"│  ├─ \d\d:\d\d:\d\d\.\d{6} +\+0\.000 ms  request received command=set", tree[2]), tree
        assert len(tree) == 1 + 3 + sum(map(len, expected.values())), tree
        unknown = collect("nothing")
        assert unknown.returncode == 1 and "no node has lines about nothing" in unknown.stderr, unknown


if __name__ == "__main__":
    sys.exit(run_stories([levels_change_while_it_runs, json_lines, one_node, clients_cannot_fill_the_log,
                          through_a_follower], __doc__))
