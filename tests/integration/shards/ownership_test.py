"""Tests that commands run only where their slot is served, before, during and after a migration."""
import contextlib
from concurrent.futures import ThreadPoolExecutor
import threading

import pytest

from testing.cluster import STEADY
from testing.resp import encode, error_of, info, ok, unanswered
from testing.server import FIXED_POOLS
from testing.shards import await_migration, key_slot
from testing.wait import wait_until

SLOT = key_slot("{m}")  # This slot moves, and that of "{s}" stays.
LARGE = b"x" * (3 << 20)  # Such a value is uploaded ahead of its command.
INCR = "return redis.call('incr', KEYS[1])"
GET_UNDECLARED = "return redis.call('get', ARGV[1])"


@pytest.fixture
def shards(start_shards):
    """Two shards of one node, of which the first has all slots."""
    return start_shards(balanced=False, args=FIXED_POOLS)


def moved_to(server):
    return f"MOVED {SLOT} 127.0.0.1:{server.port}"


def send(server, *commands):
    """Sends the commands on a new connection, and returns it without reading."""
    client = server.client()
    client.send(b"".join(encode(*command) for command in commands))
    return client


def replies(client, count):
    with client:
        return [client.read() for _ in range(count)]


def await_blocked(server, count):
    with server.client() as client:
        wait_until("the clients are blocked", lambda: int(info(client, "clients")["blocked_clients"]) == count)


def resume_migration(server, outcome="success"):
    ok(server.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    await_migration(server, outcome)


@contextlib.contextmanager
def unapplied_freeze(server):
    """Lets a migration that is paused while copying log its freeze. The node applies it only after the block."""
    def logged_steps():
        return sum(path.read_bytes().count(b"_shard-step") for path in (server.folder / "log").iterdir())

    # A new connection might have to wait for the applier before it may send DEBUG.
    control = server.client()
    assert control.command("DEBUG", "STRIPE-HOLDERS") == 0
    holder = send(server, ("DEBUG", "HOLD-STRIPES", 60, "{s}"))
    wait_until("the stripe is held", lambda: control.command("DEBUG", "STRIPE-HOLDERS") == 1)
    stalled = send_behind(server, ("SET", "{s}stalled", 1))
    steps = logged_steps()
    ok(control.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    wait_until("the freeze is logged", lambda: logged_steps() > steps)
    yield
    with control:
        ok(control.command("DEBUG", "RELEASE-STRIPES"))
    assert replies(holder, 1) == replies(stalled, 1) == ["OK"]


def send_behind(server, *commands):
    """Sends commands to a node whose applier is stalled, and waits until it has logged something."""
    index = server.status()["commit_index"]
    client = send(server, *commands)
    wait_until("the commands are logged", lambda: server.status()["commit_index"] > index)
    return client


def test_a_frozen_slot_holds_its_commands_until_it_has_moved(shards):
    source, target = shards.leader(0), shards.leader(1)
    moved = moved_to(target)
    assert target.command("GET", "{m}n") == moved_to(source)
    ok(source.command("SET", "{m}n", 1))
    once = ("ONCE", "{m}receipt", 600, "INCR", "{m}n")
    assert source.command(*once) == 2
    ok(source.command("XADD", "{m}stream", "1-1", "f", "v"))
    watcher = source.client()
    ok(watcher.command("WATCH", "{m}n"))
    blocked = [send(source, ("BLPOP", "{m}list", 0)), send(source, ("XREAD", "BLOCK", 0, "STREAMS", "{m}stream", "$"))]
    staying = send(source, ("BLPOP", "{s}list", 0))
    await_blocked(source, 3)

    shards.hold_migration(SLOT, "frozen")
    waiting = [send(source, command) for command in [
        ("GET", "{m}n"), ("INCR", "{m}n"), ("DEL", "{m}missing"), ("SET", "{m}large", LARGE), once, ("WATCH", "{m}n"),
        ("EVAL", INCR, 1, "{m}n"), ("BLPOP", "{m}list", 0), ("SSUBSCRIBE", "{m}"), ("SPUBLISH", "{m}", "text")]]
    pipeline = send(source, ("INCR", "{s}n"), ("INCR", "{m}n"), ("INCR", "{s}n"))
    transaction = send(source, ("MULTI",), ("INCR", "{m}n"), ("EXEC",), ("PING",))
    assert pipeline.read() == 1
    assert [transaction.read(), transaction.read()] == ["OK", "QUEUED"]
    assert "non local key" in error_of(source.command("EVAL", GET_UNDECLARED, 1, "{s}", "{m}n"))
    assert "TRYAGAIN" in error_of(source.command("EVAL", "return redis.call('flushall')", 1, "{s}"))
    send(source, ("INCR", "{m}n")).close()
    assert all(map(unanswered, [*waiting, *blocked, pipeline, transaction]))
    resume_migration(source)

    assert {replies(client, 1)[0] for client in [*waiting, *blocked]} == {moved}
    assert replies(pipeline, 2) == [moved, 2]
    assert replies(transaction, 2) == [moved, "PONG"]
    assert target.command(*once) == 2
    assert target.command("GET", "{m}n") == b"2"
    assert source.command("RPUSH", "{s}list", "a") == 1
    assert replies(staying, 1) == [[b"{s}list", b"a"]]
    with watcher:
        assert watcher.pipeline([("MULTI",), ("INCR", "{s}n"), ("EXEC",)]) == ["OK", "QUEUED", None]
        *queued, aborted = watcher.pipeline([("MULTI",), ("INCR", "{m}n"), ("EXEC",)])
        assert queued == ["OK", moved] and aborted.startswith("EXECABORT")
        assert watcher.pipeline([("READONLY",), ("GET", "{m}n")]) == ["OK", moved]

    # The earlier writes of a script stay when it meets a foreign key.
    script = "redis.call('incr', '{s}n') return redis.call('incr', '{m}n')"
    assert "non local key" in error_of(source.command("EVAL", script, 0))
    assert source.command("GET", "{s}n") == b"3"
    assert target.command("EVAL", GET_UNDECLARED, 1, "{m}other", "{m}n") == b"2"
    ok(target.command("DEBUG", "POPULATE", 100))
    assert target.command("DBSIZE") == 3

    source.stop()
    source.args["cluster-enabled"] = "no"
    assert "belongs to a shard" in source.refused_start()


def test_waiting_commands_run_after_an_abort(shards):
    source = shards.leader(0)
    popper, impatient = send(source, ("BLPOP", "{m}list", 0)), send(source, ("BLPOP", "{m}other", 1))
    ok(source.command("SET", "{m}k", "v"))
    shards.hold_migration(SLOT, "frozen")
    assert replies(impatient, 1) == [None]
    pusher = send(source, ("RPUSH", "{m}list", "a"), ("INCR", "{m}n"), ("GET", "{m}n"))
    script = send(source, ("EVAL", GET_UNDECLARED, 0, "{m}k"))
    ok(source.command("PING"))
    assert all(map(unanswered, [popper, pusher, script]))
    ok(source.command("CLUSTER", "CANCELSLOTMIGRATIONS"))
    resume_migration(source, "cancelled")
    assert replies(pusher, 3) == [1, 1, b"1"]
    assert replies(popper, 1) == [[b"{m}list", b"a"]]
    assert replies(script, 1) == [b"v"]

    target = shards.leader(1)
    await_migration(target, "failed", "cancelled")
    shards.hold_migration(SLOT, "frozen")
    flushes = [send(source, ("FLUSHALL",)), send(source, ("MULTI",), ("FLUSHDB",), ("EXEC",))]
    assert [flushes[1].read(), flushes[1].read()] == ["OK", "QUEUED"]
    assert all(map(unanswered, flushes))
    resume_migration(source)
    assert [replies(client, 1) for client in flushes] == [["OK"], [["OK"]]]
    assert shards.command("GET", "{m}k") == b"v"


def test_writes_that_are_logged_after_the_freeze_have_no_effect(shards):
    source, target = shards.leader(0), shards.leader(1)
    moved = moved_to(target)
    shards.hold_migration(SLOT, "copying")
    with unapplied_freeze(source):
        pipeline = send_behind(source, ("INCR", "{s}n"), ("INCR", "{m}n"), ("PING",), ("GET", "{m}n"), ("MULTI",),
                               ("INCR", "{m}n"), ("EXEC",), ("INCR", "{s}n"))
        elsewhere = send_behind(source, ("INCR", "{s}other"))
        once = send_behind(source, ("ONCE", "{m}receipt", 600, "EVAL", INCR, 1, "{m}n"))
        large = send_behind(source, ("SET", "{m}large", LARGE))
    assert replies(elsewhere, 1) == [1]
    resume_migration(source)
    assert replies(pipeline, 8) == [1, moved, "PONG", moved, "OK", "QUEUED", moved, 2]
    assert replies(once, 1) == replies(large, 1) == [moved]
    assert target.command("DBSIZE") == 0

    # The replay of the log skips the same records.
    source.kill()
    source.start()
    wait_until("the node leads", source.leads)
    assert source.command("MGET", "{s}n", "{s}other") == [b"2", b"1"]
    assert source.command("DBSIZE") == 3


def test_counters_are_exact_while_their_slot_moves_back_and_forth(shards):
    servers = {server.port: server for server in shards.servers}
    done = threading.Event()

    def count(key, commands):
        """Repeats commands that each add 1 to the key, follows MOVED, and returns the number that have run."""
        total = 0
        with contextlib.ExitStack() as stack:
            clients = {port: stack.enter_context(server.client()) for port, server in servers.items()}
            port = shards.leader(0).port
            while not done.is_set():
                for reply in clients[port].pipeline(commands):
                    reply = reply[0] if isinstance(reply, list) else reply
                    if isinstance(reply, int):
                        total += 1
                        assert reply == total, key
                    elif reply.startswith("MOVED"):
                        port = int(reply.rpartition(":")[2])
                    else:
                        assert reply in ("OK", "QUEUED") or reply.startswith("EXECABORT"), reply
        return total

    loads = {"{m}a": [("INCR", "{m}a")] * 8,
             "{m}b": [("MULTI",), ("INCR", "{m}b"), ("EXEC",)] * 2,
             "{m}c": [("EVAL", INCR, 1, "{m}c")] * 2}
    with ThreadPoolExecutor(len(loads)) as pool:
        totals = {key: pool.submit(count, key, commands) for key, commands in loads.items()}
        try:
            for turn in range(6):
                shards.migrate(turn % 2, 1 - turn % 2, SLOT, SLOT)
        finally:
            done.set()
    for key, total in totals.items():
        assert int(shards.command("GET", key)) == total.result() > 0


@pytest.mark.slow
def test_followers_skip_the_same_writes_and_redirect_without_a_majority(start_shards):
    shards = start_shards(nodes=3, balanced=False, args=STEADY)
    source, target = shards.leader(0), shards.leader(1)
    followers = shards.clusters[0].followers()
    reader = send(followers[0], ("READONLY",), ("XREAD", "BLOCK", 0, "STREAMS", "{m}stream", "$"))
    await_blocked(followers[0], 1)
    shards.hold_migration(SLOT, "copying")
    with unapplied_freeze(source):
        writer = send_behind(source, ("INCR", "{s}n"), ("INCR", "{m}n"))
    resume_migration(source)
    assert replies(writer, 2) == [1, moved_to(target)]
    assert replies(reader, 2)[1].startswith(f"MOVED {SLOT} ")
    with followers[0].client() as client:
        assert client.pipeline([("READONLY",), ("GET", "{s}n")]) == ["OK", b"1"]

    shards.await_agreement()
    source.kill()
    followers[1].kill()
    wait_until("the shard is down", lambda: error_of(followers[0].command("GET", "{s}n")).startswith("CLUSTERDOWN"))
    assert followers[0].command("GET", "{m}n") == moved_to(target)
