"""Connections to different nodes behave as if they had reached one server (docs/guides/clients.md)."""
import hashlib

import pytest

from testing.cluster import STEADY
from testing.contexts import in_multi
from testing.resp import encode, error_of, info, ok, unanswered
from testing.wait import wait_until

INVALIDATE = b"__redis__:invalidate"


def listed(client, *filters):
    """Returns the node of each client in CLIENT LIST, by client id."""
    lines = ok(client.command("CLIENT", "LIST", *filters)).decode().splitlines()
    return {int(line["id"]): int(line["node"]) for line in (dict(f.split("=", 1) for f in x.split()) for x in lines)}


def connect(node, *commands):
    """Returns a new client, with its `id`, that has run the commands."""
    client = node.client()
    client.id, *_ = map(ok, client.pipeline([("CLIENT", "ID"), *commands]))
    return client


def assert_closed(client):
    with pytest.raises(ConnectionError):
        while True:
            client.read()


def wait_linked(cluster):
    clients = [connect(node) for node in cluster.servers]
    ids = {client.id for client in clients}
    wait_until("all nodes reach each other", lambda: all(ids <= set(listed(client)) for client in clients))
    for client in clients:
        client.close()


def cut(a, b):
    """Cuts the link between two nodes in both directions."""
    for node in (a, b):
        ok(node.command("FAULT.INJECT", "partition", "from", a.id, "to", b.id))
        ok(node.command("FAULT.INJECT", "partition", "from", b.id, "to", a.id))


def sha(script):
    return hashlib.sha1(script.encode()).hexdigest()


@pytest.fixture
def cluster(start_cluster):
    cluster = start_cluster(STEADY | {"fault.enabled": "yes", "fault.file-layer": "no", "raft.fsync": "no"})
    wait_linked(cluster)
    return cluster


@pytest.fixture
def nodes(cluster):
    """The leader and the two followers."""
    return cluster.leader(), *cluster.followers()


def test_ids_are_not_reused_after_a_restart_without_a_disk(start_node):
    node = start_node({"storage.backend": "memory"})
    before = {connect(node).id for _ in range(20)}
    node.kill()
    node.start()
    after = {connect(node).id for _ in range(20)}
    assert len(before | after) == 40 and max(before | after) < 2**53


def test_list_kill_and_unblock_reach_all_nodes(nodes):
    workers = {node: connect(node, ("CLIENT", "SETNAME", "worker")) for node in nodes}
    admin = connect(nodes[1])
    assert listed(admin, "NAME", "worker") == {worker.id: node.id for node, worker in workers.items()}
    assert next(iter(listed(admin).values())) == nodes[1].id, "the clients of the asked node come first"

    first, _, last = workers.values()
    last.send(encode("BLPOP", "jobs", 0))
    wait_until("it is unblocked", lambda: admin.command("CLIENT", "UNBLOCK", last.id, "ERROR") == 1)
    assert error_of(last.read()).startswith("UNBLOCKED")
    assert admin.command("CLIENT", "UNBLOCK", last.id) == 0

    assert admin.command("CLIENT", "KILL", "127.0.0.1:%d" % first.sock.getsockname()[1]) == "OK"
    assert error_of(admin.command("CLIENT", "KILL", "127.0.0.1:1")) == "ERR No such client"
    assert admin.command("CLIENT", "KILL", "ID", first.id) == 0
    assert admin.command("CLIENT", "KILL", "NAME", "worker") == 2
    for worker in workers.values():
        assert_closed(worker)

    # A long list takes the bulk lane.
    wide, *others = (connect(nodes[2], ("CLIENT", "SETNAME", "w" * 16_000)) for _ in range(7))
    assert {client.id for client in (wide, *others)} <= set(listed(admin))
    assert "longer than 16 KB" in error_of(wide.command("CLIENT", "SETNAME", "w" * 17_000))
    assert admin.command("CLIENT", "KILL", "ID", admin.id, wide.id, "SKIPME", "no") == 2
    assert_closed(admin)


def test_client_commands_in_transactions_and_without_replies(nodes):
    admin = connect(nodes[1])
    for write in ([], [("SET", "large", "x" * 100_000), ("GET", "large")]):
        victim = connect(nodes[2])
        kill = ("CLIENT", "KILL", "ID", victim.id)
        ok(admin.command("WATCH", "watched"))
        ok(nodes[0].command("INCR", "watched"))
        assert admin.pipeline(in_multi(*write, kill))[-1] is None
        assert victim.command("PING") == "PONG", "an aborted transaction has no effect on other nodes"
        *_, replies, after = admin.pipeline([*in_multi(("CLIENT", "LIST", "ID", victim.id), *write, kill), ("PING",)])
        assert replies[0].startswith(b"id=%d " % victim.id)
        assert (replies[1:], after) == (["OK", b"x" * 100_000, 1] if write else [1], "PONG")
        assert_closed(victim)

    victim = connect(nodes[2])
    admin.send(encode("CLIENT", "REPLY", "SKIP") + encode("CLIENT", "KILL", "ID", victim.id))
    assert admin.command("PING") == "PONG"
    assert_closed(victim)
    assert "too many" in error_of(admin.pipeline(in_multi(*[("CLIENT", "LIST")] * 101))[-1][-1])

    ok(admin.command("ACL", "SETUSER", "app", "on", "nopass", "+@all", "-@admin"))
    victim, app = connect(nodes[2]), connect(nodes[1], ("AUTH", "app", "any"))
    assert error_of(app.command("CLIENT", "KILL", "ID", victim.id)).startswith("NOPERM")
    assert nodes[2].command("CLIENT", "KILL", "USER", "app") == 1
    assert victim.command("PING") == "PONG"


def test_a_pause_holds_the_writes_of_all_nodes(nodes):
    ok(nodes[1].command("CLIENT", "PAUSE", 600_000, "WRITE"))
    writers = [connect(node) for node in nodes]
    for node, writer in zip(nodes, writers):
        writer.send(encode("INCR", "n"))
        wait_until("the write is held", lambda: info(node, "clients")["blocked_clients"] == "1")
    assert nodes[2].command("GET", "n") is None
    ok(nodes[2].command("CLIENT", "UNPAUSE"))
    assert sorted(writer.read() for writer in writers) == [1, 2, 3]


def test_a_node_that_does_not_answer_is_named(cluster, nodes):
    leader, live, silent = nodes
    admin, victim, unreachable = connect(leader), connect(live), connect(silent)
    silent.pause()
    for command in (("KILL", "ID", unreachable.id), ("UNBLOCK", unreachable.id), ("KILL", "TYPE", "pubsub"),
                    ("PAUSE", 600_000, "WRITE"), ("UNPAUSE",)):
        assert error_of(admin.command("CLIENT", *command)).startswith(f"INCOMPLETE node {silent.id} did not answer")
        assert info(live, "clients")["paused_actions"] == ("write" if command[0] == "PAUSE" else "none")
    assert "did not answer" in error_of(admin.command("CLIENT", "TRACKING", "ON", "REDIRECT", unreachable.id))
    assert set(listed(admin).values()) == {leader.id, live.id}
    assert admin.command("CLIENT", "UNBLOCK", victim.id) == 0
    assert admin.command("CLIENT", "KILL", "ID", victim.id) == 1
    assert admin.command("CLIENT", "KILL", "ID", victim.id) == 0
    # If each of these waited for the node, they would exceed the timeout of the test's client.
    assert all(reply.startswith("NOSCRIPT") for reply in admin.pipeline([("EVALSHA", sha(""), 0)] * 1000))
    assert admin.command("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    assert live.command("PUBLISH", "news", "x") == 1

    silent.resume()
    wait_linked(cluster)


def test_a_node_that_is_not_running_has_no_clients(cluster, nodes):
    leader, live, dead = nodes
    admin, gone = connect(leader), connect(dead)
    subscriber = connect(live, ("SUBSCRIBE", "news"))
    dead.kill()
    wait_until("its port is found closed", lambda: admin.command("CLIENT", "UNBLOCK", gone.id) == 0)
    assert admin.command("CLIENT", "KILL", "ID", gone.id) == 0
    assert admin.command("CLIENT", "KILL", "TYPE", "pubsub") == 1
    assert_closed(subscriber)
    assert admin.pipeline([("CLIENT", "PAUSE", 600_000, "WRITE"), ("CLIENT", "UNPAUSE")]) == ["OK", "OK"]
    assert error_of(admin.command("CLIENT", "TRACKING", "ON", "REDIRECT", gone.id)).endswith("does not exist")

    dead.start()
    wait_linked(cluster)
    cut(leader, dead)
    assert error_of(admin.command("CLIENT", "UNPAUSE")).startswith(f"INCOMPLETE node {dead.id} ")


def test_a_node_stops_while_clients_wait_for_another(nodes):
    clients = [connect(nodes[1]) for _ in range(3)]
    nodes[2].pause()
    for client, command in zip(clients, [("CLIENT", "LIST"), ("SUBSCRIBE", "news"), ("EVALSHA", sha(""), 0)]):
        client.send(encode(*command))
    clients[0].close()
    nodes[1].stop()
    nodes[2].resume()


def test_subscriptions_are_counted_once_they_are_confirmed(nodes):
    _, near, far = nodes
    ok(near.command("FAULT.INJECT", "delay", 20, "from", near.id, "to", far.id))
    subscriber, publisher = connect(near, ("HELLO", 3)), connect(far)
    for prefix, count in (("", ("NUMSUB", "news")), ("S", ("SHARDNUMSUB", "news")), ("P", ("NUMPAT",))):
        for verb, wanted in (("SUBSCRIBE", 1), ("UNSUBSCRIBE", 0)):
            ok(subscriber.command(prefix + verb, "news"))
            assert publisher.command("PUBSUB", *count) in (wanted, [b"news", wanted])
    ok(subscriber.pipeline(in_multi(("INCR", "n"), ("SUBSCRIBE", "news")))[-1])
    assert publisher.command("PUBLISH", "news", "x") == 1
    assert subscriber.read() == [b"message", b"news", b"x"]
    assert subscriber.command("RESET") == "RESET"
    assert publisher.command("PUBSUB", "CHANNELS") == []

    ok(publisher.command("CONFIG", "SET", "notify-keyspace-events", "Em"))
    ok(subscriber.command("SUBSCRIBE", "__keyevent@0__:keymiss"))
    assert publisher.command("GET", "missing") is None
    assert subscriber.read() == [b"message", b"__keyevent@0__:keymiss", b"missing"]


def test_invalidations_reach_a_target_on_another_node(nodes):
    leader, near, far = nodes
    target = connect(far, ("SUBSCRIBE", INVALIDATE))
    reader = connect(near, ("HELLO", 3))
    assert "does not exist" in error_of(reader.command("CLIENT", "TRACKING", "ON", "REDIRECT", target.id + 1000))
    assert reader.pipeline(in_multi(("CLIENT", "TRACKING", "ON", "REDIRECT", target.id)))[-1] == ["OK"]
    assert reader.pipeline([("CLIENT", "GETREDIR"), ("GET", "k")]) == [target.id, None]
    ok(leader.command("SET", "k", 1))
    assert target.read() == [b"message", INVALIDATE, [b"k"]]
    ok(leader.command("FLUSHALL"))
    assert target.read() == [b"message", INVALIDATE, None]

    assert leader.command("CLIENT", "KILL", "ID", target.id) == 1
    wait_until("the target has left", lambda: far.command("PUBSUB", "CHANNELS") == [])
    assert reader.command("GET", "k") is None
    ok(leader.command("SET", "k", 2))
    assert reader.read() == [b"tracking-redir-broken", target.id]


@pytest.mark.parametrize("heals", [True, pytest.param(False, marks=pytest.mark.slow)])
def test_a_cache_is_flushed_when_invalidations_may_be_lost(nodes, heals):
    leader, near, far = nodes
    target, bystander = connect(far, ("HELLO", 3)), connect(far, ("HELLO", 3), ("CLIENT", "TRACKING", "ON"))
    reader = connect(near, ("HELLO", 3), ("CLIENT", "TRACKING", "ON", "REDIRECT", target.id))
    cut(near, far)
    assert target.read() == [b"invalidate", None]
    wait_until("the reader's node has lost the link", lambda: "INCOMPLETE" in near.command("CLIENT", "UNPAUSE"))
    assert reader.command("GET", "k") is None
    ok(leader.command("SET", "k", 1))
    assert reader.read() == [b"tracking-redir-broken", target.id]
    if not heals:
        assert_closed(reader)
    for node in (near, far):
        ok(node.command("FAULT.CLEAR"))
    assert target.read() == [b"invalidate", None], "the client has cached a key after the first flush"
    assert unanswered(bystander)


def test_a_script_is_known_on_all_nodes(nodes):
    leader, near, far = nodes
    ways = [lambda name: [("EVALSHA", name, 0)], lambda name: [("EVALSHA_RO", name.upper(), 0)],
            lambda name: [("SET", "k", 1), ("EVALSHA", name, 0)], lambda name: in_multi(("EVALSHA", name, 0)),
            lambda name: [("ONCE", "receipt", 60, "EVALSHA", name, 0)], lambda name: [("SCRIPT", "EXISTS", name)]]
    for i, way in enumerate(ways):
        script = f"return 1 -- {i}"
        assert near.command(("EVAL", "EVAL_RO")[i % 2], script, 0) == 1
        assert far.client().pipeline(way(sha(script)))[-1] in (1, [1])
    assert leader.command("SCRIPT", "SHOW", sha(script)) == script.encode()

    # A node that has missed a flush still has the script, but must not bring it back.
    ok(leader.command("FAULT.INJECT", "delay", 300, "from", leader.id, "to", near.id))
    ok(far.command("SCRIPT", "FLUSH"))
    assert error_of(far.command("EVALSHA", sha(script), 0)).startswith("NOSCRIPT")


def test_settings_and_cursors_carry_over_to_another_node(nodes):
    leader, near, far = nodes
    ok(leader.command("DEBUG", "POPULATE", 1000))
    keys, cursor, turn = set(), None, 0
    while cursor != b"0":
        cursor, found = nodes[(turn := turn + 1) % 3].command("SCAN", cursor or 0, "COUNT", 50)
        keys.update(found)
    assert len(keys) == 1000

    pooled = connect(far, ("GET", "k"))  # A new connection would catch up anyway, to confirm its login.
    ok(leader.command("FAULT.INJECT", "delay", 50, "from", leader.id, "to", far.id))
    ok(near.command("CONFIG", "SET", "maxmemory", 10**9))
    assert pooled.command("CONFIG", "GET", "maxmemory") == [b"maxmemory", b"1000000000"]


def test_in_cluster_mode_the_commands_stay_on_their_node(start_cluster):
    first, second, _ = start_cluster({"cluster-enabled": "yes", "raft.fsync": "no"}).servers
    admin, other = connect(first), connect(second)
    assert set(listed(admin).values()) == {first.id}
    assert admin.command("CLIENT", "KILL", "ID", other.id) == 0
    assert "does not exist" in error_of(admin.command("CLIENT", "TRACKING", "ON", "REDIRECT", other.id))
    ok(admin.command("CLIENT", "PAUSE", 600_000, "WRITE"))
    assert info(other, "clients")["paused_actions"] == "none"
