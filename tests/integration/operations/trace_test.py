"""Tests of log lines: levels of modules, JSON, and requests that are traced through all nodes."""
import json
import re

import pytest

from testing.ctl import ctl
from testing.resp import RespError, ok
from testing.wait import wait_until


def lines_of(server, trace):
    """Returns the lines of RAFT.TRACE."""
    with server.client() as client:
        return [entry[5].decode() for entry in client.command("RAFT.TRACE", trace)]


def test_levels_change_while_it_runs(node, client):
    ok(client.command("SET", "a", 1))
    assert "log written" not in node.log.read_text()
    ok(client.command("CONFIG", "SET", "log.levels", "raft=trace request=error"))
    ok(client.command("SET", "a", 2))
    assert re.search(r" trace raft: log written ", node.log.read_text())
    assert "command executed" not in node.log.read_text(), "another module keeps its level"
    reply = client.command("CONFIG", "SET", "log.levels", "raft=loud")
    assert isinstance(reply, RespError) and "raft=loud names an unknown level" in reply, reply
    ok(client.command("CONFIG", "SET", "log.levels", ""))
    before = node.log.read_text().count("log written")
    ok(client.command("SET", "a", 3))
    assert node.log.read_text().count("log written") == before


@pytest.mark.smoke
def test_every_json_log_line_is_an_object(start_node):
    """Each line is an object, whatever is logged; the format may change while the server runs."""
    node = start_node({"log.format": "json", "loglevel": "trace"})
    with node.client() as client:
        ok(client.command("CLIENT", "TRACE", "order-17"))
        ok(client.command("SET", "a", 1))
    node.stop()
    lines = [json.loads(line) for line in node.log.read_text().splitlines()]
    assert all({"time", "level", "module", "thread", "event"} <= line.keys() for line in lines)
    written = [line for line in lines if line["event"] == "log written"]
    assert written and all(line["module"] == "raft" and isinstance(line["us"], int) for line in written)
    traced = [line["event"] for line in lines if line.get("trace") == "order-17"]
    assert traced[0] == "request received" and "command executed" in traced, traced
    node.args["log.format"] = "text"
    node.start()
    assert " info server: " in node.log.read_text()


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_a_script_logs_one_valid_and_bounded_line(start_node, log_format):
    node = start_node({"log.format": log_format})
    node.command("EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", 0, b"caf\xe9\nforged " + b"a=1 " * 100_000)
    node.stop()
    [line] = [line for line in node.log.read_text().splitlines() if "forged" in line]
    assert "caf" in line and len(line) < 20_000


@pytest.mark.parametrize("text", ["refund for key=a b failed, price=1.10 node=1", 'a="b" c=d "', "{} {:s}  two blanks"])
def test_a_users_text_stays_one_text_in_the_json_log(start_node, text):
    node = start_node({"log.format": "json"})
    node.command("EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", 0, text)
    ok(node.command("DEBUG", "LOG", text))
    ok(node.command("SAVE"))
    node.stop()
    lines = {line["event"]: line for line in map(json.loads, node.log.read_text().splitlines())}
    for event in (f"script: {text}", f"DEBUG LOG: {text}"):
        assert lines[event].keys() == {"time", "level", "module", "thread", "event"}
    assert len(lines["checkpoint written"]) > 5, "fields that were formatted in advance are still fields"


@pytest.mark.smoke
def test_a_trace_shows_each_stage_of_a_request(node, client):
    assert client.command("CLIENT", "TRACE") is None
    assert client.command("CLIENT", "TRACE", "order-17") == b"order-17"
    ok(client.command("SET", "a", 1))
    ok(client.command("GET", "a"))
    assert client.command("CLIENT", "TRACE") == b"order-17"
    ok(client.command("CLIENT", "TRACE", "OFF"))
    count = len(lines_of(node, "order-17"))
    ok(client.command("SET", "a", 2))
    lines = lines_of(node, "order-17")
    assert len(lines) == count, lines
    stages = ["request received command=set", "executing", "write proposed", "entry written to the log",
              "entry committed", "applying", "replying", "request received command=get", "executing", "replying"]
    for line, stage in zip(lines, stages):
        assert line.startswith(stage), (stage, lines)
    assert node.log.read_text().count(" trace=order-17\n") == count, "the log has them, too"
    drawn = ok(client.command("CLIENT", "TRACE", "ON")).decode()
    assert re.fullmatch("[0-9a-f]{16}", drawn), drawn
    replies = client.pipeline([("SET", "b", 1), ("CLIENT", "TRACE", "second"), ("SET", "b", 2)])
    assert replies == ["OK", b"second", "OK"], replies
    assert any("command=set" in line for line in lines_of(node, drawn))
    assert any("command=set" in line for line in lines_of(node, "second")), "from the next command on"
    for id_ in ("a b", "", "a" * 65, 'a"'):
        assert isinstance(client.command("CLIENT", "TRACE", id_), RespError), id_
    client.command("RESET")
    assert client.command("CLIENT", "TRACE") is None


def test_clients_cannot_fill_the_log(node, client):
    """Beyond a limit, lines of traced requests are only kept in memory."""
    ok(client.command("CLIENT", "TRACE", "much"))
    for _ in range(3000):
        ok(client.command("PING"))
    assert len(lines_of(node, "much")) == 8192, "as many as are kept"
    assert node.log.read_text().count("trace=much") < 5000


def test_a_trace_follows_a_write_through_all_nodes(cluster):
    """A write that a follower receives shows up on all nodes, in order, and kiwi-ctl shows them together."""
    leader = cluster.wait_serving()
    follower, other = cluster.followers()
    with follower.client() as client:
        ok(client.command("CLIENT", "TRACE", "order-17"))
        ok(client.command("SET", "a", 1))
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
        return ctl("trace", trace, node=other)
    wait_until("all addresses are known", lambda: not collect("order-17").stderr)
    done = collect("order-17")
    assert done.returncode == 0, done.stderr
    tree = done.stdout.splitlines()
    assert tree[0] == "trace order-17", tree
    nodes = [line for line in tree if re.match("[├└]─ node ", line)]
    assert len(nodes) == 3 and nodes[0].endswith(f":{follower.port}"), tree
    assert re.match(r"│  ├─ \d\d:\d\d:\d\d\.\d{6} +\+0\.000 ms  request received command=set", tree[2]), tree
    assert len(tree) == 1 + 3 + sum(map(len, expected.values())), tree
    unknown = collect("nothing")
    assert unknown.returncode == 1 and "no node has log lines for the trace id nothing" in unknown.stderr, unknown
