"""The server reports on its clients, users and keys as Valkey does, and enforces its limits on clients."""
import contextlib
import socket

import pytest

from testing.resp import Client, as_dict, encode, error_of, info, ok
from testing.wait import wait_until

pytestmark = pytest.mark.smoke


def client_info(client):
    return dict(field.split("=", 1) for field in client.command("CLIENT", "INFO").decode().split())


def test_client_info_counts_bytes_and_commands(node):
    client = node.client()
    ok(client.command("READONLY"))
    client.command("EVAL", "redis.call('PING')", 0)
    fields = client_info(client)
    sent = encode("READONLY") + encode("EVAL", "redis.call('PING')", 0) + encode("CLIENT", "INFO")
    assert [fields[name] for name in ("flags", "tot-net-in", "tot-net-out", "tot-cmds")] == \
        ["r", str(len(sent)), str(len("+OK\r\n$-1\r\n")), "3"]


def test_refusals_are_numbered_and_counted(node):
    ok(node.command("ACL", "SETUSER", "anna", "on", "nopass", "+get", "~a"))
    client = node.client()
    assert "Syntax error" in error_of(client.command("HELLO", 2, "SETNAME", "early", "AUTH", "anna", "x", "nonsense"))
    assert (client.command("ACL", "WHOAMI"), client.command("CLIENT", "GETNAME")) == (b"default", None)
    ok(client.command("AUTH", "anna", "x"))
    assert error_of(client.command("GET", "b")) == "NOPERM No permissions to access a key"
    assert error_of(client.command("DEL", "a")) == "NOPERM User anna has no permissions to run the 'del' command"
    client.command("GET", "b")
    entries = [as_dict(entry) for entry in node.command("ACL", "LOG")]
    assert [(entry["entry-id"], entry["count"]) for entry in entries] == [(0, 2), (1, 1)]
    stats = info(node, "stats")
    assert (stats["acl_access_denied_key"], stats["acl_access_denied_cmd"]) == ("2", "1")


def test_an_unauthenticated_client_does_not_learn_which_commands_exist(node):
    ok(node.command("ACL", "SETUSER", "default", ">secret"))
    client = node.client()
    assert [error_of(client.command(name)).split()[0] for name in ("NOSUCH", "GET", "AUTH")] == \
        ["NOAUTH", "NOAUTH", "ERR"]


def test_the_zone_is_reported(start_node):
    node = start_node({"availability-zone": "north"})
    assert as_dict(node.command("HELLO"))["availability_zone"] == "north"
    assert info(node, "server")["availability_zone"] == "north"


def test_the_largest_client_is_evicted(start_node):
    node = start_node({"maxmemory-clients": "3mb"})
    small, large, exempt = node.client(), node.client(), node.client()
    ok(exempt.command("CLIENT", "NO-EVICT", "ON"))
    small_id, exempt_id = small.command("CLIENT", "ID"), exempt.command("CLIENT", "ID")
    for client, count in ((exempt, 100), (small, 1)):
        client.pipeline([("MULTI",)] + [("SET", "key", "x" * 50_000)] * count)
    try:
        large.pipeline([("MULTI",)] + [("SET", "key", "x" * 50_000)] * 80)
    except ConnectionError:
        pass  # The eviction may come before the last reply.
    wait_until("a client is evicted", lambda: info(node, "stats")["evicted_clients"] == "1")
    assert node.command("CLIENT", "LIST", "ID", small_id, exempt_id).count(b"\n") == 2


def test_the_input_of_a_blocked_client_counts_for_eviction(start_node):
    node = start_node({"maxmemory-clients": "3mb"})
    blocked = node.client()
    blocked.send(encode("BLPOP", "none", 0))
    wait_until("the client blocks", lambda: info(node, "clients")["blocked_clients"] == "1")
    with contextlib.suppress(ConnectionError):  # The eviction may come before the last byte.
        blocked.send(encode("ECHO", "x" * 4_000_000))
    wait_until("the client is evicted", lambda: info(node, "stats")["evicted_clients"] == "1")


def test_bind_changes_while_the_server_runs(node):
    client = node.client()
    ok(client.command("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"))
    with socket.create_server(("127.0.0.3", node.port)):
        assert "Failed to bind" in error_of(client.command("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.3"))
    with Client(node.port, host="127.0.0.2") as other:
        assert other.command("CONFIG", "GET", "bind") == [b"bind", b"127.0.0.1 127.0.0.2"]


def test_clusterscan_walks_over_all_slots_or_one(start_node):
    client = start_node({"cluster-enabled": "yes"}).client()
    keys = [f"{{{tag}}}{i}".encode() for tag in "abc" for i in range(7)]
    client.pipeline([("SET", key, 1) for key in keys])

    def walk(*options):
        cursor, found = client.command("CLUSTERSCAN", 0, "COUNT", 3, *options)
        while cursor != b"0":
            cursor, page = client.command("CLUSTERSCAN", cursor, "COUNT", 3, *options)
            found += page
        return sorted(found)

    slot = client.command("CLUSTER", "KEYSLOT", "c")
    assert walk() == keys
    assert walk("SLOT", slot) == keys[14:]
    assert walk("SLOT", slot, "MATCH", "*1") == [b"{c}1"]
    assert walk("SLOT", slot + 1) == []
    assert error_of(client.command("CLUSTERSCAN", 0, "SLOT", 16384)) == "ERR Invalid or out of range slot"
    assert len(client.command("CLUSTER", "MYSHARDID")) == 40


def test_clusterscan_in_a_script_is_replayed_alike(start_node):
    node = start_node({"cluster-enabled": "yes"})
    node.client().pipeline([("SET", f"{{{tag}}}{i}", 1) for tag in "abc" for i in range(20)] + [("SAVE",)])
    store = "redis.call('SET', KEYS[1], cjson.encode(redis.call('CLUSTERSCAN', 0, 'COUNT', 5, 'SLOT', ARGV[1])))"
    node.command("EVAL", store, 1, "page", node.command("CLUSTER", "KEYSLOT", "c"))
    page = node.command("GET", "page")
    assert page.count(b"{c}") == 5
    node.kill()
    node.args["cluster-enabled"] = "no"
    node.start()
    assert node.command("GET", "page") == page


def test_a_script_that_writes_never_waits(node):
    script = """redis.call('RPUSH', KEYS[1], 'a')
        return {redis.call('BLPOP', KEYS[1], 0), redis.call('BLPOP', KEYS[1], 0), redis.call('WAIT', 1, 0),
                redis.call('WAITAOF', 1, 1, 0), redis.call('XREAD', 'BLOCK', 0, 'STREAMS', KEYS[1], '$')}"""
    assert node.command("EVAL", script, 1, "list") == [[b"list", b"a"], None, 0, [0, 0], None]


def test_a_library_is_replaced_and_deleted_with_its_functions(node):
    def load(library, function):
        text = f"#!lua name={library}\nserver.register_function('{function}', function() return 1 end)"
        return node.command("FUNCTION", "LOAD", "REPLACE", text)

    assert [load("a", "f"), load("a", "f"), load("a", "g"), load("b", "f")] == [b"a", b"a", b"a", b"b"]
    assert error_of(load("b", "G")) == "ERR Function G already exists"
    ok(node.command("FUNCTION", "DELETE", "a"))
    assert error_of(node.command("FCALL", "g", 0)) == "ERR Function not found"
    assert node.command("FCALL", "f", 0) == 1
