"""A user that leaks connections or loops in a script hurts only itself, and the operator still gets in."""
import contextlib
import threading

import pytest

from testing import certificates
from testing.cluster import STEADY, wait_equal
from testing.ctl import ctl, succeeded
from testing.resp import Client, RespError, as_dict, encode, error_of, info, ok
from testing.server import ConfiguredServer
from testing.upgrades import HOLD, RELEASED_LEVEL
from testing.wait import join_all, wait_until

APP = ("app", "on", ">pw", "~*", "&*", "+@all", "-@admin")
OTHER = ("other", *APP[1:])
AUTH = ("AUTH", "app", "pw")
TOO_MANY = "ERR max number of clients reached"
WORK = "apply-work-limit=100000"
EXCEEDED = "Script exceeded the limit"
LOOP = "for i = 1, 1e6 do end return 1"  # It ends, so only the user's limit can make it fail.
COUNT_UP = "for i = 1, 5000 do redis.call('INCR', KEYS[1]) end return 1"


@pytest.fixture
def connect():
    """Returns a function that opens a connection, which stays open until the test ends."""
    with contextlib.ExitStack() as stack:
        yield lambda node: stack.enter_context(node.client())


def log_in(client, user="app"):
    ok(client.command("AUTH", user, "pw"))
    return client


def start_empty(start_node, options, password="", **arguments):
    """Returns a node without logged-in clients. By default, 4 of its 20 maxclients are reserved."""
    node = start_node({"maxclients": 20} | options, **arguments)
    with node.client() as client:
        ok(client.command("CONFIG", "SET", "requirepass", password))
        ok(client.command("CLIENT", "KILL", "USER", "default"))
        ok(client.command("RESET"))
    return node


def leak(connect, node, command, count):
    """Opens connections, and returns those that got no error for `command`."""
    held = []
    for _ in range(count):
        client = connect(node)
        reply = client.command(*command)
        assert reply == TOO_MANY or not isinstance(reply, RespError)
        held += [client] * (reply != TOO_MANY)
    return held


# --- the connections of a user ---

@pytest.mark.parametrize("login", [pytest.param(AUTH, marks=pytest.mark.smoke), ("HELLO", 3, *AUTH)])
def test_a_login_beyond_the_limit_is_no_failed_login(node, client, connect, login):
    ok(client.command("ACL", "SETUSER", *APP, "maxclients=2"))
    first, _ = leak(connect, node, login, 15)
    refused = connect(node)
    assert refused.command(*login) == TOO_MANY
    assert refused.sock.recv(1) == b""
    assert client.command("ACL", "LOG") == []
    stats = info(client)
    assert (stats["rejected_connections"], stats["acl_access_denied_auth"]) == ("14", "0")
    wait_until("the log names the limit", lambda: "user=app maxclients=2" in node.log.read_text())
    assert error_of(connect(node).command("AUTH", "app", "wrong")).startswith("WRONGPASS")

    ok(first.command(*login))
    assert client.command("CLIENT", "KILL", "USER", "app") == 2
    assert len(leak(connect, node, login, 3)) == 2


def test_requests_after_a_refused_login_do_not_run(node, client, connect):
    ok(client.command("ACL", "SETUSER", *APP, "maxclients=1"))
    log_in(connect(node))
    with pytest.raises(ConnectionError):
        connect(node).pipeline([AUTH, ("SET", "k", "as default")])
    assert client.command("EXISTS", "k") == 0


def test_a_connection_counts_for_its_present_user(node, client, connect):
    ok(client.command("ACL", "SETUSER", *APP, "maxclients=1"))
    ok(client.command("ACL", "SETUSER", *OTHER))
    for leave in ("AUTH", "other", "pw"), ("RESET",):
        holder = log_in(connect(node))
        assert log_in(connect(node), "other").command(*AUTH) == TOO_MANY
        ok(holder.command(*leave))
    log_in(connect(node)).close()
    wait_until("the closed connection has left", lambda: leak(connect, node, AUTH, 1))


def test_the_default_user_counts_from_its_first_command(node, client, connect):
    ok(client.command("ACL", "SETUSER", *APP))
    ok(client.command("CLIENT", "KILL", "USER", "default"))
    ok(client.command("ACL", "SETUSER", "default", "maxclients=2"))
    connect(node)
    assert len(leak(connect, node, ("GET", "k"), 3)) == 1
    app = log_in(connect(node))
    assert app.pipeline([("PING",), ("RESET",), ("PING",)]) == ["PONG", "RESET", TOO_MANY]


def test_logins_by_certificate_count(start_node):
    node = start_node({"tls-auth-clients-user": "CN"}, tls=True)
    ok(node.command("ACL", "SETUSER", *APP, "maxclients=1"))
    context = certificates.shared_ca().issue("app").context()
    with Client(node.port, tls=context) as first:
        assert first.command("ACL", "WHOAMI") == b"app"
        with Client(node.port, tls=context) as second:
            assert second.command("PING") == TOO_MANY


# --- the reserve for administrators ---

@contextlib.contextmanager
def connecting(node, command):
    """Keeps opening connections, and holds the last hundred. Without a command, they send no byte."""
    stop, opened = threading.Event(), []

    def run():
        while not stop.is_set():
            with contextlib.suppress(OSError):
                opened.append(node.client() if command else Client(node.port))
                opened[-1].command(*command) if command else stop.wait(0.005)
            if len(opened) > 100:
                opened.pop(0).close()
    thread = threading.Thread(target=run)
    thread.start()
    try:
        wait_until("the leak is under way", lambda: len(opened) >= 40)
        yield
    finally:
        stop.set()
        join_all([thread])
        for client in opened:
            client.close()


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("flood", [AUTH, None])
def test_the_operator_gets_in_during_a_leak(start_node, connect, tls, flood):
    node = start_empty(start_node, {"user": " ".join(APP)}, tls=tls)
    assert len(leak(connect, node, AUTH, 25)) == 16
    with connecting(node, flood):
        assert "maxclients" in ctl("status", node=node).stdout
        operator = connect(node)
        assert operator.pipeline([("PING",), ("SET", "k", 1), ("CLIENT", "KILL", "USER", "app")]) == ["PONG", "OK", 16]


@pytest.mark.parametrize("password", ["", "pw"])
def test_the_operator_gets_in_if_the_application_is_the_default_user_too(start_node, connect, password):
    node = start_empty(start_node, {}, password)

    def connect_as_default(node):
        return log_in(connect(node), "default")
    assert len(leak(connect_as_default, node, ("GET", "k"), 25)) == 20
    operator = connect_as_default(node)
    ok(operator.command("CLIENT", "SETINFO", "LIB-NAME", "tool"))
    assert info(operator)["rejected_connections"] == "5"
    ok(operator.command("CLIENT", "LIST"))
    assert not leak(connect_as_default, node, ("PING",), 5)
    assert operator.command("CLIENT", "KILL", "USER", "default") == 20
    assert operator.command("PING") == "PONG"


def test_libraries_and_tools_close_no_connection_of_a_full_node(start_node, connect):
    node = start_empty(start_node, {})
    held = leak(connect, node, ("PING",), 20)
    for command in ("CONFIG", "GET", "databases"), ("CLIENT", "NO-EVICT", "on"), ("SLOWLOG", "LEN"):
        newcomer = connect(node)
        ok(newcomer.command(*command))
        assert newcomer.command("GET", "k") == TOO_MANY
    assert "maxclients" in ctl("status", node=node).stdout
    assert [client.command("PING") for client in held] == ["PONG"] * 20


def test_an_operator_with_its_own_user_works_beside_an_application_with_all_rights(start_node, connect):
    node = start_empty(start_node, {"user": "app on >pw ~* +@all"})
    assert len(leak(lambda node: log_in(connect(node)), node, ("PING",), 25)) == 20
    operator = connect(node)
    ok(operator.command("SET", "k", 1))
    ok(operator.command("ACL", "SETUSER", "other", "on", ">pw", "+@all", "maxclients=1"))
    assert log_in(connect(node), "other").command("PING") == TOO_MANY
    assert operator.command("CLIENT", "KILL", "USER", "app") == 20


@pytest.mark.parametrize("command", [None, ("PING",)])
def test_connections_that_never_log_in_leave_room_for_those_that_do(start_node, connect, command):
    node = start_empty(start_node, {"user": " ".join(APP)}, "pw")
    oldest = connect(node)
    for _ in range(300):
        client = connect(node)
        if command:
            assert error_of(client.command(*command)).startswith("NOAUTH")
    assert oldest.read() == TOO_MANY
    assert command or client.read() == TOO_MANY
    assert len(leak(connect, node, AUTH, 20)) == 16


def test_the_reserve_can_be_sized_and_turned_off(start_node, connect):
    node = start_empty(start_node, {"maxclients": 10, "maxclients-reserved": 7, "user": " ".join(APP)})
    assert len(leak(connect, node, AUTH, 5)) == 3
    operator = connect(node)
    ok(operator.command("CONFIG", "SET", "maxclients-reserved", 0))
    wait_until("the refused clients have left", lambda: info(operator)["connected_clients"] == "4")
    assert len(leak(connect, node, AUTH, 6)) == 6
    assert connect(node).read() == TOO_MANY


# --- the work of a user ---

@pytest.fixture
def limited(node, client, connect):
    ok(client.command("ACL", "SETUSER", *APP, WORK))
    return log_in(connect(node))


@pytest.mark.smoke
def test_the_limit_holds_for_scripts_and_functions_of_its_user(client, limited):
    ok(client.command("FUNCTION", "LOAD", "#!lua name=lib\n"
                      f"redis.register_function('write', function(KEYS) {COUNT_UP} end)\n"
                      "redis.register_function{function_name='read', flags={'no-writes'}, "
                      f"callback=function() {LOOP} end}}"))
    for call in (("EVAL", LOOP, 0), ("EVAL_RO", LOOP, 0), ("EVAL", COUNT_UP, 1, "k"), ("FCALL", "write", 1, "k"),
                 ("FCALL_RO", "read", 0)):
        assert EXCEEDED in error_of(limited.command(*call))
        assert EXCEEDED in error_of(limited.pipeline([("MULTI",), call, ("EXEC",)])[-1][0])
        assert client.command(*call) == 1
    assert limited.command("EVAL", "return redis.call('SET', KEYS[1], 1)", 1, "k") == "OK"
    ok(client.command("ACL", "SETUSER", "app", "apply-work-limit=none"))
    assert limited.command("EVAL", COUNT_UP, 1, "k") == 1


def test_the_rule_cannot_raise_the_limit_of_the_cluster(client, limited):
    ok(client.command("CONFIG", "SET", "storage.apply-work-limit", 100_000))
    ok(client.command("ACL", "SETUSER", "app", "apply-work-limit=1000000000"))
    assert EXCEEDED in error_of(limited.command("EVAL", COUNT_UP, 1, "k"))


def test_an_expensive_transaction_is_discarded(client, limited):
    ok(client.command("SADD", "set", *range(1000)))
    transaction = [("MULTI",), *[("SUNIONSTORE", "copy", "set")] * 5, ("EXEC",)]
    assert error_of(limited.pipeline(transaction)[-1]).startswith("EXECABORT")
    assert client.command("EXISTS", "copy") == 0
    assert client.pipeline(transaction)[-1] == [1000] * 5


def test_runaways_refuse_only_their_own_user(start_node, connect):
    node = start_node({"user": " ".join((*APP, WORK))})
    app, other, operator = log_in(connect(node)), connect(node), connect(node)
    runaway, short = ("EVAL", COUNT_UP, 1, "k"), ("EVAL", "return redis.call('INCR', KEYS[1])", 1, "n")
    assert EXCEEDED in error_of(app.command(*runaway)) and other.command(*short) == 1
    # The pause lets both users' calls enter the same log entry.
    ok(operator.command("CLIENT", "PAUSE", 60_000, "WRITE"))
    for waiting, (client, call) in enumerate(((app, runaway), (other, short)), 1):
        client.send(encode(*call) * 10)
        wait_until("the calls wait", lambda: info(operator)["blocked_clients"] == str(waiting))
    ok(operator.command("CLIENT", "UNPAUSE"))
    assert [other.read() for _ in range(10)] == list(range(2, 12))
    assert [error_of(app.read()) for _ in range(10)][-1].startswith("BUSY")


# --- the rules ---

def test_the_rules_are_shown_and_saved_only_if_they_are_set(start_node, tmp_path):
    file = tmp_path / "users.acl"
    file.touch()
    node = start_node({"aclfile": file})
    ok(node.command("ACL", "SETUSER", *APP))
    fields, line = node.command("ACL", "GETUSER", "app"), node.command("ACL", "LIST")[0]
    for wrong in ("maxclients=0", "maxclients=", "maxclients=-1", "maxclients=4294967296", "apply-work-limit=999",
                  "apply-work-limit=5ms"):
        assert "The limit must be a number" in error_of(node.command("ACL", "SETUSER", "app", wrong))
    assert "Syntax error" in error_of(node.command("ACL", "SETUSER", "app", "(maxclients=1)"))

    ok(node.command("ACL", "SETUSER", "app", WORK, "MaxClients=7"))
    ok(node.command("ACL", "SAVE"))
    ok(node.command("ACL", "SETUSER", "app", "reset", *APP[1:]))
    assert node.command("ACL", "GETUSER", "app") == fields
    ok(node.command("ACL", "LOAD"))
    assert node.command("ACL", "GETUSER", "app") == [*fields, b"maxclients", 7, b"apply-work-limit", 100_000]
    assert node.command("ACL", "LIST")[0] == line + b" maxclients=7 apply-work-limit=100000"
    ok(node.command("ACL", "SETUSER", "app", "maxclients=none", "apply-work-limit=none"))
    assert node.command("ACL", "LIST")[0] == line


def test_the_rules_wait_for_their_feature_level(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text(f"user {' '.join(APP)} maxclients=7\n")
    node = ConfiguredServer(f"aclfile {file}\n", {HOLD: RELEASED_LEVEL}).start()
    assert "maxclients" not in as_dict(node.command("ACL", "GETUSER", "app"))
    wait_until("the node reports it", lambda: "users-not-in-force" in node.conditions())
    for command in (("SETUSER", "app", "maxclients=1"), ("SETUSER", "app", WORK), ("LOAD",)):
        assert "needs feature level 5" in error_of(node.command("ACL", *command))
    node.stop()
    del node.args[HOLD]
    node.start()
    wait_until("the rule applies", lambda: as_dict(node.command("ACL", "GETUSER", "app")).get("maxclients") == 7)


def check_limits(node, connect, key):
    """Expects the rules maxclients=1 and WORK. Returns how far a runaway script has counted `key` up."""
    app, = leak(connect, node, AUTH, 3)
    assert EXCEEDED in error_of(app.command("EVAL", COUNT_UP, 1, key))
    assert EXCEEDED in error_of(app.pipeline([("MULTI",), ("EVAL", COUNT_UP, 1, key), ("EXEC",)])[-1][0])
    other = connect(node)
    assert other.command("EVAL", COUNT_UP, 1, "{" + key + "}other") == 1
    return other.command("GET", key)


def test_all_nodes_stop_a_script_at_the_same_call_also_at_replay(start_cluster, connect):
    cluster = start_cluster(STEADY)
    follower, restarted = cluster.followers()
    ok(follower.command("ACL", "SETUSER", *APP, "maxclients=1", WORK))
    count = check_limits(follower, connect, "a")
    assert check_limits(cluster.leader(), connect, "b") == count
    ok(follower.command("ACL", "SETUSER", "app", "apply-work-limit=none"))
    restarted.kill()
    restarted.start()
    wait_equal(cluster.servers)


def test_the_limits_hold_on_every_shard(start_shards, connect):
    shards = start_shards(2, 1)
    ok(shards.leader(1).command("ACL", "SETUSER", *APP, "maxclients=1", WORK))
    first, second = (check_limits(shards.leader(index), connect, shards.key_on(index)) for index in range(2))
    assert first == second


def test_an_archive_restores_the_rules_and_the_results_under_them(start_node, node, connect, tmp_path):
    archive = ("archive", tmp_path / "archive", "--once")
    succeeded(ctl(*archive, node=node))  # The later writes are replayed.
    ok(node.command("ACL", "SETUSER", *APP, "maxclients=1", WORK))
    count = check_limits(node, connect, "a")
    succeeded(ctl(*archive, node=node))
    clone = start_node({"restore-from": tmp_path / "archive"})
    assert clone.command("GET", "a") == count == check_limits(clone, connect, "b")
