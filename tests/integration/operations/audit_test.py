"""The audit log records each login, denial and chosen command once, and no secret. See docs/guides/security.md."""
import json
import os
import signal
import time

import pytest

from testing.cluster import STEADY, Cluster, wait_equal
from testing.contexts import ALL_CONTEXTS, LIBRARY
from testing.exposition import scrape, value
from testing.ports import free_port
from testing.resp import Client, encode, error_of, info, ok
from testing.server import FAULTS, Server
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.wait import wait_until

SECRET = "s3cret"


def audited(server, args=None):
    """Gives a server that has not started an audit log, and returns it."""
    server.audit = server.log.with_suffix(".audit")
    server.args |= {"log.audit-file": server.audit, "metrics.port": free_port(), **(args or {})}
    return server


def start_audited_cluster(args, size=3):
    cluster = Cluster(FAULTS | STEADY | args, size)
    for server in cluster.servers:
        audited(server)
    return cluster.start()


def parse(text):
    assert SECRET not in text and text.isascii()
    return [json.loads(line) for line in text.split("\n")[:-1]]


def all_lines(server):
    """Stops the server, which completes its audit log, and returns the lines."""
    server.stop()
    return parse(server.audit.read_text())


def address(client):
    return "127.0.0.1:%d" % client.sock.getsockname()[1]


def of(client, lines, *fields):
    """Returns the `fields` of each line of a client that connect() has made."""
    own = [line for line in lines if line.get("client") == client.address]
    return [tuple(line.get(field) for field in fields) for line in own if line["client_id"] == client.id]


def connect(server, *credentials):
    client = server.client()
    client.address = address(client)
    client.id = ok(client.command("HELLO", 2, *(("AUTH", *credentials) if credentials else ())))[7]
    return client


def add_user(server, *rules):
    ok(server.command("ACL", "SETUSER", "app", "on", f">{SECRET}", *(rules or ("~*", "&*", "+@all"))))


def metric(server, name, **labels):
    return value(scrape(server.metrics_port), f"kiwi_audit_{name}", **labels)


def test_loading_an_acl_file_names_the_users_that_it_changes(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user kept on\nuser changed on\nuser removed on\n")
    server = audited(Server({"aclfile": file})).start()
    file.write_text("user kept on\nuser changed off\nuser added on\n")
    ok(server.command("ACL", "LOAD"))
    assert [line["names"] for line in all_lines(server) if line["event"] == "users_loaded"] == [
        ["added", "changed", "removed"]]


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.smoke
def test_a_write_is_recorded_once_in_every_context(size):
    cluster = start_audited_cluster({"log.audit-categories": "list"}, size)
    node = (cluster.followers() or cluster.servers)[0]
    add_user(node)
    ok(node.command("FUNCTION", "LOAD", LIBRARY))
    client, waiter, expected = connect(node, "app", SECRET), connect(node, "app", SECRET), []
    for name in ("plain", "multi", "script", "script_in_multi", "function"):
        assert ALL_CONTEXTS[name](client, "RPUSH", name, SECRET) == 1
        expected.append(("rpush", [name], {"plain": None, "multi": "multi"}.get(name, "script")))
    # The first run of this script is abandoned at its write.
    assert client.command("EVAL", "redis.call('LLEN', 'a') return redis.call('RPUSH', 'a', ARGV[1])", 0, SECRET) == 1
    assert client.command("ONCE", "receipt", 60, "RPUSH", "b", SECRET) == 1
    assert client.command("ONCE", "other", 60, "EVAL", "return redis.call('RPUSH', 'b', 1)", 0) == 2
    waiter.send(encode("BLPOP", "queue", 0))
    wait_until("the client blocks", lambda: info(client)["blocked_clients"] == "1")
    assert client.pipeline([("RPUSH", "c", SECRET), ("LLEN", "c"), ("RPUSH", "queue", SECRET)]) == [1, 1, 1]
    ok(waiter.read())
    expected += [("llen", ["a"], "script"), ("rpush", ["a"], "script"), ("rpush", ["receipt", "b"], "once"),
                 ("rpush", ["b"], "script"), ("rpush", ["c"], None), ("llen", ["c"], None), ("rpush", ["queue"], None)]
    wait_equal(cluster.servers)
    applied = node.status()["applied_index"]
    node.stop()
    node.start()
    wait_until("the node has replayed its log", lambda: node.command("LLEN", "b") == 2)

    lines = [line for server in cluster.servers for line in all_lines(server) if line.get("user") == "app"]
    calls = [line for line in lines if line["event"] == "command"]
    assert of(client, calls, "command", "keys", "context") == expected
    assert of(waiter, calls, "command", "keys") == [("blpop", ["queue"])]
    assert len(calls) == len(expected) + 1 and {(line["node"], line["result"]) for line in calls} == {(node.id, "ok")}
    indexes = [line["index"] for line in calls if line["command"] != "llen"]
    assert indexes == sorted(indexes) and len(set(indexes)) >= len(indexes) - 1 and indexes[-1] <= applied
    assert not any("index" in line for line in calls if line["command"] == "llen")


def test_denials_are_recorded_in_every_context():
    node = audited(Server(), {"log.audit-categories": "none"}).start()
    add_user(node, "~own", "+@all", "-del")
    client = connect(node, "app", SECRET)
    for name in ("plain", "multi", "script"):
        for command in (("DEL", "own"), ("SET", "foreign", SECRET), ("PUBLISH", "news", SECRET)):
            client.pipeline(ALL_CONTEXTS[name].requests(*command) if name != "script" else
                            [ALL_CONTEXTS[name].wrap(command, [])])
    error_of(client.command("SORT", "own", "BY", SECRET + "*"))
    client.pipeline([("MULTI",), ("SET", "own", SECRET)])
    add_user(node, "-set")
    error_of(client.command("EXEC")[0])

    lines = [line for line in all_lines(node) if line.get("result") == "denied"]
    assert of(client, lines, "command", "reason", "keys", "names", "context") == [
        *((*denial, context) for context in (None, "multi", "script") for denial in (
            ("del", "command", ["own"], None), ("set", "key", ["foreign"], None),
            ("publish", "channel", None, ["news"]))),
        ("sort", None, ["own"], None, None), ("set", "command", ["own"], None, "multi")]


def test_logins_are_recorded_on_both_ports():
    port = free_port()
    node = audited(Server({"network.sentinel-port": port, "network.sentinel-password": SECRET})).start()
    ok(node.command("CONFIG", "SET", "requirepass", SECRET))
    for client in (node.client(), Client(port)):
        client.pipeline([("SUBSCRIBE", SECRET), (SECRET,), ("AUTH", "no" + SECRET), ("AUTH", SECRET, "default"),
                         ("HELLO", 2, "AUTH", "default", SECRET, "SETNAME", "name"), ("AUTH", SECRET)])

    lines = [line for line in all_lines(node) if line["event"] == "login" or line.get("command") == "subscribe"]
    assert [(line.get("port"), line["event"], line["user"], line["result"]) for line in lines] == [
        (where, *event) for where in (None, "sentinel") for event in (
            ("command", None, "denied"), ("login", "default", "denied"), ("login", None, "denied"),
            ("login", "default", "ok"), ("login", "default", "ok"))]


def test_a_client_can_neither_leak_nor_forge_nor_hide():
    node = audited(Server(), {"log.audit-categories": "admin dangerous scripting"}).start()
    add_user(node)
    client = connect(node, "app", SECRET)
    for option in ("file", "categories", "keys", "queue-bytes"):
        error_of(client.command("CONFIG", "SET", f"log.audit-{option}", "none"))
    error_of(client.command("ACL", "SETUSER", "other", SECRET))
    error_of(client.command("CONFIG", "SET", SECRET, "requirepass"))
    error_of(client.command("EVAL", "return redis.error_reply(ARGV[1] .. ' x')", 0, SECRET))
    ok(client.command("CONFIG", "SET", "metrics.token", SECRET))
    ok(client.command("SORT", b'"}\n{\xff\\' + b"k" * 300))
    ok(client.command("EVAL", "for i = 1, 1000 do redis.call('KEYS', '*') end redis.call('FLUSHALL')", 0))
    client.pipeline([("MULTI",), ("AUTH", "default", "any"), ("FLUSHDB",), ("EXEC",)])

    lines = [line for line in all_lines(node) if line["event"] == "command"]
    assert node.audit.stat().st_mode & 0o777 == 0o600
    assert set(of(client, lines, "user")) == {("app",)}
    assert of(client, lines, "command", "result", "names", "count") == [
        *[("config|set", "error", None, None)] * 4, ("acl|setuser", "error", None, None),
        ("config|set", "error", None, None), ("eval", "error", None, None),
        ("config|set", "ok", ["metrics.token"], None), ("sort", "ok", None, None),
        *[("keys", "ok", None, None)] * 128, ("keys", "ok", None, 872), ("flushall", "ok", None, None),
        ("eval", "ok", None, None), ("flushdb", "ok", None, None)]
    assert [line["keys"] for line in lines if "keys" in line] == [[r'"}\x0a{\xff\x5c' + "k" * 250 + r"\..."]]


def test_the_names_of_keys_can_be_left_out():
    node = audited(Server(), {"log.audit-categories": "all", "log.audit-keys": "no"}).start()
    add_user(node, "+@all", "~s*")
    client = connect(node, "app", SECRET)
    for command in (("SET", SECRET, 1), ("GET", "no" + SECRET), ("PUBLISH", SECRET, 1)):
        client.command(*command)
    assert of(client, all_lines(node), "result")[-3:] == [("ok",), ("denied",), ("denied",)]


def test_a_node_that_is_cut_off_records_unknown_outcomes_and_revoked_logins():
    cluster = start_audited_cluster({"raft.leader-wait-ms": 100})
    node = cluster.leader()
    add_user(node)
    ok(node.command("EVAL", "return redis.call('DEL', 'a')", 0))  # The next call goes to the log at once.
    writer = connect(node)
    ok(writer.command("FAULT.INJECT", "partition"))
    writer.send(b"".join(encode(*command) for command in [
        ("FLUSHALL",), ("MULTI",), ("FLUSHDB",), ("EXEC",), ("EVAL", "return redis.call('DEL', 'a')", 0)]))
    with pytest.raises(ConnectionError):
        writer.read()
    others = [server for server in cluster.servers if server is not node]
    wait_until("the others change the password",
               lambda: others[0].ask("ACL", "SETUSER", "app", "resetpass", ">new") == "OK")
    late = connect(node, "app", SECRET)
    ok(node.command("FAULT.CLEAR"))
    wait_equal(cluster.servers)
    assert error_of(late.command("PING")).startswith("NOAUTH")

    lines = all_lines(node)
    assert of(late, lines, "event", "user") == [("login", "app"), ("login_revoked", "app"), ("command", "app")]
    # A slow machine may end a pass early, and the rest of the pipeline then never runs.
    unknown = of(writer, lines, "command", "result")[1:]
    assert unknown and unknown == [("flushall", "unknown"), ("flushdb", "unknown"), ("eval", "unknown")][:len(unknown)]


def test_a_client_that_is_gone_is_still_recorded():
    node = audited(Server(FAULTS)).start()
    add_user(node)
    idle, hasty = connect(node, "app", SECRET), connect(node)
    ok(node.command("SET", "a", 1))
    ok(node.command("FAULT.INJECT", "slow-disk", 200))
    hasty.send(encode("FLUSHALL"))
    hasty.close()
    wait_until("the write is applied", lambda: node.command("DBSIZE") == 0)
    assert node.command("ACL", "DELUSER", "app") == 1
    lines = all_lines(node)
    assert of(hasty, lines, "command", "result") == [("flushall", "ok")]
    assert of(idle, lines, "event") == [("login",), ("login_revoked",)]


def test_the_file_can_be_renamed_or_deleted():
    node = audited(Server()).start()
    for remove in (lambda: node.audit.rename(node.audit.with_suffix(".1")), node.audit.unlink):
        ok(node.command("FLUSHDB"))
        wait_until("the line is written", lambda: node.audit.exists() and "flushdb" in node.audit.read_text())
        remove()
        node.process.send_signal(signal.SIGHUP)
    ok(node.command("FLUSHALL"))
    assert [line.get("command", line["event"]) for line in all_lines(node)] == ["flushall", "stop"]


def test_a_path_that_is_unfit_stops_the_start(tmp_path):
    assert "log.audit-file" in Server({"log.audit-file": tmp_path}).refused_start()


def test_a_line_names_all_that_changed_or_counts_it():
    node = audited(Server(), {"log.audit-queue-bytes": "64kb"}).start()
    client = connect(node)
    ok(client.command("ACL", "DELUSER", *["nobody"] * 500, "anna"))
    ok(client.command("ACL", "DELUSER", *["nobody"] * 50_000, "anna"))
    (named, no_count), (cut, count) = of(client, all_lines(node), "names", "name_count")
    assert (named[-1], no_count) == ("anna", None)
    assert len(cut) < count == 50_001


def test_calls_that_share_a_line_count_all_their_keys():
    node = audited(Server(), {"log.audit-categories": "write"}).start()
    client = connect(node)
    ok(client.command("EVAL", "for i = 1, 130 do redis.call('MSET', 'a' .. i, 1, 'b' .. i, 1) end", 0))
    assert (["a129", "b129"], 4, 2) in of(client, all_lines(node), "keys", "key_count", "count")


def test_a_flood_without_a_login_is_bounded():
    began = time.monotonic()
    node = audited(Server()).start()
    admin = connect(node)
    ok(admin.command("CONFIG", "SET", "requirepass", SECRET))
    node.client().pipeline([("GET", "a")] * 3990 + [("AUTH", "wrong")] * 10)
    ok(admin.command("FLUSHALL"))
    lost = metric(node, "lost_lines_total", reason="rate")
    lines = all_lines(node)
    denied = sum(line.get("result") == "denied" for line in lines)
    assert 1000 <= denied <= 1001 + 10 * (time.monotonic() - began) and denied + lost == 4000
    assert sum(line["count"] for line in lines if line["event"] == "lost") == lost
    assert of(admin, lines, "command")[-1] == ("flushall",)


def test_a_stalled_file_costs_only_counted_lines():
    node = audited(Server(), {"log.audit-queue-bytes": "64kb"})
    os.mkfifo(node.audit)
    reader = os.open(node.audit, os.O_RDONLY | os.O_NONBLOCK)
    client = connect(node.start())
    assert client.pipeline([("KEYS", "*")] * 2000) == [[]] * 2000
    lost = metric(node, "lost_lines_total", reason="overflow")
    assert lost > 0 and metric(node, "queued_bytes") <= 65 << 10
    os.set_blocking(reader, True)
    written = reported = 0
    with open(reader) as pipe:
        while reported < lost or written < 2000 - lost:
            line = json.loads(pipe.readline())
            written += line.get("command") == "keys"
            reported += line.get("count", 0)
    assert (written, reported) == (2000 - lost, lost)
    ok(client.command("FLUSHALL"))  # The node stops although nobody takes this line.


@pytest.mark.needs("namespaces")
def test_lines_wait_for_space_on_a_full_disk():
    disk = SmallDisk(1)
    node = audited(SmallDiskServer(disk), {"storage.backend": "memory", "log.audit-file": disk.folder / "audit"})
    node.audit = disk.inside("audit")
    client = connect(node.start())
    disk.fill()
    assert client.pipeline([("FLUSHALL",)] * 100) == ["OK"] * 100
    wait_until("a write fails", lambda: metric(node, "write_errors_total") > 0)
    disk.give_back()
    node.stop()
    whole = "".join(line for line in node.audit.read_text().splitlines(True) if line.endswith("}\n"))
    assert of(client, parse(whole), "command") == [("flushall",)] * 100
    node.close()
