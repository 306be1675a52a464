"""A member whose users are stale grants nothing that the cluster has revoked, and denies nothing it has granted."""
import contextlib

import pytest

from testing import certificates
from testing.cluster import STEADY, wait_equal
from testing.resp import Client, RespError, as_dict, encode, error_of, info, ok
from testing.server import FAULTS
from testing.wait import wait_until

LARGE = b"x" * (3 << 20)  # The value goes into the log as an upload.
STORE = "return redis.call('SET', 'secret:' .. ARGV[1], 1)"


@pytest.fixture
def cluster(start_cluster):
    return start_cluster(STEADY | {**FAULTS, "raft.leader-wait-ms": 3000})


def login(server, *credentials):
    client = server.client()
    ok(client.command("AUTH", *credentials))
    return client


def lag(follower, leader):
    ok(follower.command("FAULT.INJECT", "delay", 400, "from", leader.id))


def send(client, *commands):
    client.send(b"".join(encode(*command) for command in commands))
    return client


def last_reply(client, count=1):
    """Returns the last of `count` replies, or an error if the server closes the connection."""
    try:
        return [client.read() for _ in range(count)][-1]
    except OSError as error:
        return RespError(f"closed: {error}")


def refused(reply):
    return isinstance(reply, RespError) or (isinstance(reply, list) and any(map(refused, reply)))


@pytest.mark.parametrize("revocation", [("DELUSER", "app"), ("SETUSER", "app", "resetkeys", "~app:*", "-@admin")],
                         ids=["deleted", "restricted"])
@pytest.mark.smoke
def test_a_revocation_reaches_every_context_on_a_lagging_follower(cluster, node, revocation):
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(leader.command("ACL", "SETUSER", "app", "on", ">pw", "~*", "&*", "+@all"))
    ok(leader.command("SET", "secret:old", "hidden"))
    attempts = [
        [("SET", "secret:plain", 1)],
        [("SET", "secret:upload", LARGE)],
        [("MULTI",), ("SET", "secret:multi", 1), ("EXEC",)],
        [("EVAL", STORE, 0, "script")],
        [("MULTI",), ("EVAL", STORE, 0, "script-in-multi"), ("EXEC",)],
        [("ONCE", "app:receipt1", 60, "SET", "secret:once", 1)],
        [("ONCE", "app:receipt2", 60, "EVAL", STORE, 0, "script-in-once")],
        [("ONCE", "secret:receipt", 60, "SET", "app:once", 1)],
        [("GET", "secret:old")],
        [("SET", "app:own", 1), ("GET", "secret:old")],
        [("LPOP", "secret:missing")],
        [("MIGRATE", "127.0.0.1", node.port, "secret:old", 0, 5000)],
        [("CONFIG", "SET", "requirepass", "mine")],
        [("ACL", "DELUSER", "other")],
    ]
    clients = [login(follower, "app", "pw") for _ in attempts]
    waiter = send(login(follower, "app", "pw"), ("BLPOP", "secret:queue", 0))
    with follower.client() as probe:
        wait_until("the client blocks", lambda: int(info(probe)["blocked_clients"]) == 1)
    ok(leader.command("ACL", "SETUSER", "other"))

    lag(follower, leader)
    ok(leader.command("RPUSH", "secret:queue", "job"))
    ok(leader.command("ACL", *revocation))
    for client, commands in zip(clients, attempts):
        with contextlib.suppress(OSError):
            send(client, *commands)
    for client, commands in zip(clients, attempts):
        assert refused(last_reply(client, len(commands))), commands[-1][:2]
    # The pop is allowed only if the follower was quick enough to log it before the revocation.
    popped = not refused(last_reply(waiter))

    ok(follower.command("FAULT.CLEAR"))
    wait_equal(cluster.servers)
    assert set(leader.command("KEYS", "secret:*")) == {b"secret:old"} | (set() if popped else {b"secret:queue"})
    assert b"other" in leader.command("ACL", "USERS")
    assert node.command("DBSIZE") == 0


def test_a_grant_reaches_every_context_on_a_lagging_follower(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    admin = leader.client()
    ok(admin.command("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all"))
    queued = login(follower, "app", "pw")
    assert queued.pipeline([("MULTI",), ("SET", "a", 1)]) == ["OK", "QUEUED"]
    ok(admin.command("ACL", "SETUSER", "app", "resetkeys", "~app:*", "-@admin"))
    weak = ("CLIENT", "CONSISTENCY", "ANY")
    attempts = [[("GET", "a")], [("SET", "a", 1)], [weak, ("SET", "a", 1)], [("SET", "app:own", 1), ("GET", "a")],
                [("MULTI",), ("SET", "a", 1), ("EXEC",)], [("EVAL", STORE, 0, "script")],
                [("SORT", "app:list", "BY", "weight:*")], [("PUBLISH", "other", "text")], [("SUBSCRIBE", "news")],
                [weak, ("FT.CREATE", "i", "SCHEMA", "t", "TAG")]]
    clients = [login(follower, "app", "pw") for _ in attempts]
    lag(follower, leader)
    ok(admin.command("ACL", "SETUSER", "app", "allkeys", "allchannels"))
    sent = [*zip(clients, attempts), (queued, [("EXEC",)])]
    for client, commands in sent:
        send(client, *commands)
    for client, commands in sent:
        assert not refused(last_reply(client, len(commands))), commands
    assert error_of(queued.command("CONFIG", "GET", "dir")).startswith("NOPERM")
    assert [as_dict(entry)["count"] for entry in follower.command("ACL", "LOG")] == [1]


def test_requests_that_stay_allowed_run_once_and_in_order(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(leader.command("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all"))
    client, admin = login(follower, "app", "pw"), login(follower, "app", "pw")
    lag(follower, leader)
    ok(leader.command("ACL", "SETUSER", "app", "-set"))
    send(admin, ("ACL", "DELUSER", "nobody"))
    replies = client.pipeline([("INCR", "n"), ("SET", "n", 7), ("SELECT", 1), ("INCRBY", "n", 5), ("GET", "n"),
                               ("MULTI",), ("INCR", "n"), ("EXEC",), ("MULTI",), ("INCR", "n")])
    assert error_of(replies.pop(1)).startswith("NOPERM")
    assert replies == [1, "OK", 5, b"5", "OK", "QUEUED", [6], "OK", "QUEUED"]
    assert client.command("EXEC") == [7]
    assert admin.read() == 0
    ok(follower.command("FAULT.CLEAR"))
    wait_equal(cluster.servers)


def test_a_lagging_follower_checks_certificates_against_current_users(start_cluster):
    cluster = start_cluster(STEADY | {**FAULTS, "raft.leader-wait-ms": 3000,
                                      "tls-auth-clients-user": "CN"}, tls=True)
    leader, follower = cluster.leader(), cluster.followers()[0]
    contexts = [certificates.shared_ca().issue(name, hosts=()).context() for name in ("deleted", "disabled", "new")]
    for name in "deleted", "disabled":
        ok(leader.command("ACL", "SETUSER", name, "on", "+@all"))
    wait_equal(cluster.servers)
    lag(follower, leader)
    for change in ("DELUSER", "deleted"), ("SETUSER", "disabled", "off"), ("SETUSER", "new", "on", "+@all"):
        ok(leader.command("ACL", *change))
    clients = [send(Client(follower.port, tls=context), ("ACL", "WHOAMI")) for context in contexts]
    assert [client.read() for client in clients] == [b"default", b"default", b"new"]


def test_a_lagging_follower_takes_no_revoked_login(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    admin = leader.client()
    ok(admin.command("ACL", "SETUSER", "app", "on", ">old", "~*", "+@all"))
    reset = login(follower, "app", "old")
    lag(follower, leader)
    ok(admin.command("ACL", "SETUSER", "app", "<old", ">new"))
    ok(admin.command("CONFIG", "SET", "requirepass", "pw"))

    unauthenticated = [send(follower.client(), command) for command in
                       [("SET", "a", 1), ("GET", "a"), ("SUBSCRIBE", "news"), ("MONITOR",), ("CONFIG", "GET", "dir")]]
    old = [send(follower.client(), command) for command in [("AUTH", "app", "old"), ("HELLO", 2, "AUTH", "app", "old")]]
    new = send(follower.client(), ("AUTH", "app", "new"))
    send(reset, ("RESET",), ("SET", "a", 1))
    assert [error_of(client.read())[:6] for client in unauthenticated] == ["NOAUTH"] * len(unauthenticated)
    assert [error_of(client.read())[:9] for client in old] == ["WRONGPASS"] * len(old)
    assert new.read() == "OK"
    assert error_of(last_reply(reset, 2)).startswith("NOAUTH")
    assert admin.command("GET", "a") is None


def test_a_revoked_user_neither_publishes_nor_administers_on_a_lagging_follower(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(leader.command("ACL", "SETUSER", "app", "on", ">pw", "&*", "+@all"))
    attempts = [("PUBLISH", "news", "forged"), ("SPUBLISH", "news", "forged"), ("SUBSCRIBE", "news"), ("MONITOR",),
                ("CONFIG", "SET", "slowlog-max-len", 1), ("RAFT.FETCH_BACKUP", 0)]
    clients = [login(follower, "app", "pw") for _ in attempts]
    lag(follower, leader)
    ok(leader.command("ACL", "SETUSER", "app", "-@all"))
    for client, command in zip(clients, attempts):
        send(client, command)
    assert [error_of(client.read())[:6] for client in clients] == ["NOPERM"] * len(attempts)


def test_an_unauthenticated_client_cannot_stop_a_lagging_follower(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    lag(follower, leader)
    ok(leader.command("CONFIG", "SET", "requirepass", "pw"))
    assert error_of(follower.command("SHUTDOWN")).startswith("NOAUTH")


def test_a_revoked_subscriber_of_a_lagging_follower_gets_no_later_message(cluster):
    leader, (follower, third) = cluster.leader(), cluster.followers()
    ok(leader.command("ACL", "SETUSER", "app", "on", ">pw", "&news", "+@all"))
    revoked, allowed = login(follower, "app", "pw"), follower.client()
    for subscriber in revoked, allowed:
        assert subscriber.command("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    admin = login(third, "default", "any")
    lag(follower, leader)
    ok(admin.command("ACL", "SETUSER", "app", "resetchannels"))
    admin.command("PUBLISH", "news", "secret")
    assert allowed.read() == [b"message", b"news", b"secret"]
    assert revoked.sock.recv(1) == b""


def test_a_snapshot_ends_the_logins_of_a_user_that_was_deleted_and_created_again(start_cluster):
    cluster = start_cluster(STEADY | FAULTS)
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(leader.command("ACL", "SETUSER", "app", "on", ">stolen", "~*", "+@all"))
    thief, operator = login(follower, "app", "stolen"), login(follower, "default", "any")
    assert thief.command("GET", "secret") is None
    ok(operator.command("FAULT.INJECT", "partition", "from", leader.id, "to", follower.id))
    assert leader.command("ACL", "DELUSER", "app") == 1
    ok(leader.command("ACL", "SETUSER", "app", "on", ">new", "~*", "+@all"))
    ok(leader.command("SET", "secret", "hidden"))
    last = leader.status()["last_index"]
    wait_until("the leader has compacted its log",
               lambda: leader.ask("RAFT.CHECKPOINT") == "OK" and leader.status()["first_index"] > last)
    ok(operator.command("FAULT.CLEAR"))
    wait_until("the follower has the snapshot", lambda: operator.command("GET", "secret") == b"hidden")
    assert refused(last_reply(send(thief, ("GET", "secret"))))


def test_a_client_that_logged_in_during_a_partition_cannot_subscribe(start_cluster):
    cluster = start_cluster({**FAULTS, "raft.leader-wait-ms": 200})
    follower = cluster.followers()[0]
    operator = login(follower, "default", "any")
    wait_until("the follower has caught up", lambda: operator.command("GET", "a") is None)
    for other in cluster.servers:
        if other is not follower:
            ok(operator.command("FAULT.INJECT", "partition", "from", other.id, "to", follower.id))
    wait_until("the password is set", lambda: other_than(cluster, follower).command(
        "CONFIG", "SET", "requirepass", "pw") in ("OK", RespError("NOAUTH Authentication required.")))
    with pytest.raises(ConnectionError):
        follower.command("SUBSCRIBE", "news")


def other_than(cluster, server):
    return next(other for other in cluster.servers if other is not server)


def test_a_restarted_member_serves_only_operators_without_a_majority(start_cluster):
    cluster = start_cluster({"raft.leader-wait-ms": 100})
    member = cluster.wait_serving()
    admin = member.client()
    ok(admin.command("ACL", "SETUSER", "default", "resetpass", ">pw"))
    for server in cluster.servers:
        server.kill()

    member.start(wait=False)
    assert error_of(wait_until("the member answers", lambda: member.ask("RAFT.STATUS"))).startswith("NOAUTH")
    operator = login(member, "pw")
    assert as_dict(operator.command("RAFT.STATUS"))["term"] > 0
    ok(operator.command("DEBUG", "DIGEST"))
    ok(operator.command("CLIENT", "CONSISTENCY", "ANY"))
    for command in [("GET", "serving"), ("MONITOR",), ("SYNC",), ("CONFIG", "GET", "dir"),
                    ("RAFT.FETCH_BACKUP", 0), ("CLIENT", "TRACKING", "ON", "BCAST"), ("FUNCTION", "DUMP"),
                    ("EVAL", "return 1", 0)]:
        assert error_of(operator.command(*command)).startswith("LOADING"), command
    with pytest.raises(ConnectionError), login(member, "pw") as subscriber:
        subscriber.command("SUBSCRIBE", "news")

    other_than(cluster, member).start(wait=False)
    wait_until("the login is confirmed", lambda: operator.command("GET", "serving") == b"3")


def test_a_restarted_member_drops_a_login_that_was_revoked_while_it_was_down(start_cluster):
    cluster = start_cluster(STEADY | {"raft.leader-wait-ms": 100})
    leader, (member, third) = cluster.wait_serving(), cluster.followers()
    member.kill()
    ok(leader.command("ACL", "SETUSER", "default", "resetpass", ">pw"))
    leader.kill()
    third.kill()

    unauthenticated = member.start().client()
    third.start(wait=False)

    def reply():
        error = error_of(unauthenticated.command("GET", "serving"))
        return not error.startswith("LOADING") and error
    assert wait_until("the member has caught up", reply).startswith("NOAUTH")
