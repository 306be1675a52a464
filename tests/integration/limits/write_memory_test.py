"""Writes and scripts keep to the free memory of their node, also without maxmemory."""
import pytest

from testing.resp import encode, error_of, info, ok
from testing.wait import wait_until

MB = 1 << 20
NO_ROOM = "OOM this node has too little free memory"
ACCOUNT = "runtime.memory-account-max"


def test_a_write_that_does_not_fit_changes_nothing(node, client):
    client.pipeline([("SETRANGE", "string", 4 * MB, "x"), ("SADD", "set", *range(30_000)),
                     ("JSON.SET", "json", "$", '["%s"]' % ("x" * MB))])
    ok(client.command("CONFIG", "SET", ACCOUNT, 2 * MB))
    for call in [("SETRANGE", "new", 500 * MB, "x"), ("SETBIT", "string", 64 * MB, 1), ("COPY", "string", "new"),
                 ("SUNIONSTORE", "new", "set"), ("SORT", "set", "STORE", "new"), ("JSON.DEL", "json", "$..*")]:
        assert error_of(client.command(*call)).startswith(NO_ROOM), call
        assert error_of(client.command("ONCE", "receipt", 60, *call)).startswith(NO_ROOM), call
        assert NO_ROOM in error_of(client.pipeline([("MULTI",), ("DEL", "set"), call, ("EXEC",)])[-1]), call
    assert client.command("DBSIZE") == 3
    assert client.command("SETBIT", "string", 30 * MB, 1) == 0
    assert "maximum allowed size" in error_of(client.command("SETRANGE", "new", 600 * MB, "x"))
    wait_until("all is released", lambda: int(info(node, "memory")["mem_writes_reserved"]) == 0)


def test_writes_that_fit_one_by_one_wait_for_each_other(start_node):
    node = start_node({ACCOUNT: 4 * MB})
    clients = [node.client() for _ in range(3)]
    for i, client in enumerate(clients):
        client.send(b"".join(encode("SETRANGE", f"{i}:{j}", 2 * MB, "x") for j in range(2)))
    assert [client.read() for client in clients * 2] == [2 * MB + 1] * 6


def test_only_a_script_that_is_not_logged_depends_on_the_account(start_node):
    client = start_node({ACCOUNT: 2 * MB}).client()
    for body in "string.rep('x', 4e6)", "local t = {} for i = 1, 2e5 do t[i] = i end":
        script = f"return pcall(function() {body} end)"
        assert error_of(client.command("EVAL", script, 0)).startswith(NO_ROOM)
        assert client.command("EVAL", "redis.call('SET', 'k', 1) " + script, 0) == 1


@pytest.mark.parametrize("level", [2, 3])
def test_the_growth_limit_bounds_the_lua_heap(start_node, level):
    client = start_node({"storage.apply-growth-limit": "16mb", "raft.feature-level-max": level}).client()
    script = "redis.call('SET', 'k', 1) local s = string.rep('x', 7e6) return #(s .. s)"
    reply = client.command("EVAL", script, 0)
    assert reply == 14e6 if level == 2 else "not enough memory" in error_of(reply)


def test_json_arithmetic_is_refused_above_maxmemory(client):
    client.pipeline([("JSON.SET", "k", "$", "[1]"), ("CONFIG", "SET", "maxmemory", 1)])
    for name in "JSON.NUMINCRBY", "JSON.NUMMULTBY":
        assert error_of(client.command(name, "k", "$[*]", 0.1)).startswith("OOM")


def test_a_large_string_keeps_its_bytes_when_it_moves(client, chance):
    parts = [chance.randbytes(size) for size in (5 * MB + 1, 4 * MB)]
    assert client.pipeline([("APPEND", "key", part) for part in parts] + [("GET", "key")])[-1] == b"".join(parts)
