"""Migrates from old and current Redis and Valkey, and back, under writes of all types and with passwords."""
import contextlib
import os
import shutil
import signal
import socket
import subprocess
import threading
import time

import pytest

from testing import paths, redis_diff
from testing.ctl import RunningImport, ctl, ctl_command, succeeded
from testing.ports import free_port
from testing.replication import (LIBRARY, NO_DELAY, ReplicatedGenerator, down_after_ms, first_difference, follow,
                                 random_commands, replicated_part, source_url, start_sentinels)
from testing.resp import info, ok
from testing.server import ConfiguredServer, Reference
from testing.shards import SLOTS, form_valkey_cluster, key_slot
from testing.wait import join_all, wait_until

HOUR_MS = 3600_000
FIELD_EXPIRY_COMMANDS = ("HPEXPIRE", "HSETEX", "HGETEX")

pytestmark = [pytest.mark.soak, pytest.mark.usefixtures("journals")]


def start_peer(peer, args=None):
    server = Reference(args, binary=None if peer == "reference" else paths.peer(peer))
    command = server.command_line()
    at = command.index("--enable-debug-command")  # Redis 6 does not know it.
    return server.start(command=command[:at] + command[at + 2:])


class PortableGenerator(ReplicatedGenerator):
    """Generates only commands that all versions execute alike."""

    def command(self):
        # Redis 6 rounds the shortest timeout down to 0, and blocks for ever.
        command = [b"0.002" if word == b"0.001" else word for word in super().command() or ()]
        words = [word.lower() for word in command]
        unportable = (
            b"zrangestore" in words or  # It can crash Redis 6.2.6.
            words[:1] == [b"lset"] and len(b"".join(words[2:3])) > 9)  # Newer servers cut the index to 32 bits.
        return None if unportable else command


def logged_in(server, *login):
    client = redis_diff.Client(server.port, 2)
    assert client.call("AUTH", *login) == "+OK"
    return client


def newer_commands(chance):
    """Returns writes that only newer servers have. The others refuse them."""
    key, field, ms = f"new{chance.randrange(20)}", f"f{chance.randrange(9)}", chance.randrange(HOUR_MS, 2 * HOUR_MS)
    hash_key, stream, entry = f"h:{key}", f"x:{key}", f"{chance.randrange(1, 30)}-1"
    return chance.sample([
        ("HSET", hash_key, field, "v" * chance.choice((1, 100))), ("HINCRBYFLOAT", hash_key, "float", "0.5"),
        ("HPEXPIRE", hash_key, ms, chance.choice(("NX", "GT", "LT")), "FIELDS", 2, field, "float"),
        ("HSETEX", hash_key, "PX", ms, "FIELDS", 1, field, 1),
        ("HSETEX", f"b:{key}", "PX", 1, "FIELDS", 1, field, 1),
        ("HSETEX", f"b:{key}", "FNX", "FIELDS", 1, field, 2), ("HSETNX", f"b:{key}", field, 3),
        ("HSETEX", f"b:{key}", "KEEPTTL", "FIELDS", 1, field, 4), ("HINCRBY", f"b:{key}", field, 10),
        ("HGETEX", hash_key, "EX", ms, "FIELDS", 1, field), ("HGETEX", hash_key, "PERSIST", "FIELDS", 1, field),
        ("HPERSIST", hash_key, "FIELDS", 1, field), ("HGETDEL", hash_key, "FIELDS", 1, field),
        ("COPY", hash_key, f"h:copy:{key}", "REPLACE"), ("MSETEX", 2, key, 1, f"{key}b", 2, "PX", ms),
        ("SET", key, 2, "IFEQ", 1, "PX", ms), ("DELIFEQ", key, 2), ("DELEX", key, "IFEQ", 2),
        ("SET", key, 3, "IFNE", 1), ("SET", key, 4, "IFDNE", "0" * 16), ("INCREX", f"n:{key}", "PX", ms),
        ("XADD", stream, entry, "a", 1), ("XADD", stream, "KEEPREF", "MAXLEN", "~", 50, entry, "a", 1),
        ("XADD", f"i:{key}", "IDMPAUTO", "p", "*", "a", field), ("XGROUP", "CREATE", stream, "g", 0),
        ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", stream, ">"),
        ("XREADGROUP", "GROUP", "g", "d", "COUNT", 1, "CLAIM", 0, "STREAMS", stream, ">"),
        ("XNACK", stream, "g", chance.choice(("SILENT", "FAIL", "FATAL")), "IDS", 1, entry),
        ("XDELEX", stream, "DELREF", "IDS", 1, entry), ("XACKDEL", stream, "g", "ACKED", "IDS", 1, entry),
        ("EVAL", "redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], ARGV[1])", 1, f"e:{key}", ms),
    ], 10)


def read_stream(client, key):
    groups = [redis_diff.fields(group) for group in client.call("XINFO", "GROUPS", key)]
    return client.call("XRANGE", key, "-", "+"), [
        (group[b"name"], group[b"last-delivered-id"],
         [entry[:2] for entry in client.call("XPENDING", key, group[b"name"], "-", "+", 10 ** 6)]) for group in groups]


def read_everything(client):
    """Reads by ordinary commands, which the comparison of kiwi-ctl does not use. Returns values and expiry times."""
    values, times = {}, {}
    fields_expire = client.call("COMMAND", "INFO", "HPEXPIRETIME") != [None]
    for (db, key), (kind, value, at_ms) in redis_diff.contents(client).items():
        if key.startswith(b"b:"):  # A paused source still shows a hash whose last field has expired.
            continue
        client.call("SELECT", db)
        values[db, key] = read_stream(client, key) if kind == "+stream" else replicated_part((kind, value))
        if isinstance(at_ms, redis_diff.Error):  # Redis 6 has no PEXPIRETIME.
            left_ms = client.call("PTTL", key)
            at_ms = left_ms if left_ms < 0 else time.time_ns() // 10 ** 6 + left_ms
        times[db, key] = at_ms
        for field, _ in value if kind == "+hash" and fields_expire else ():
            times[db, key, field] = client.call("HPEXPIRETIME", key, "FIELDS", 1, field)[0]
    return values, times


def expect_same_data(copy, source, tolerance_ms=50):
    (copied_values, copied_times), (values, times) = read_everything(copy), read_everything(source)
    assert copied_values.keys() == values.keys()
    assert copied_values == values, first_difference(copied_values, values)
    assert [place for place in times.keys() & copied_times.keys()
            if abs(copied_times[place] - times[place]) > tolerance_ms] == []


@pytest.mark.parametrize("peer", ["redis-6.2", "redis-7.0", "reference", "redis", "valkey", "kiwi"])
def test_a_live_migration_loses_nothing(peer, start_cluster, seed, chance, tmp_path):
    source = start_cluster().followers()[0] if peer == "kiwi" else start_peer(peer, {"repl-diskless-sync-delay": 1})
    kiwi = start_cluster().followers()[0]
    source.command("CONFIG", "SET", "requirepass", "theirs")
    kiwi.command("CONFIG", "SET", "requirepass", "ours")
    writer, generator = logged_in(source, "theirs"), PortableGenerator(seed)
    has_functions = writer.call("FUNCTION", "LOAD", LIBRARY) == b"lib"
    writer.call("ACL", "SETUSER", "app", "on", ">app", "~app:*", "resetchannels", "&news", "+@read", "-keys")
    writer.call("ACL", "SETUSER", "app", "(~log +set)")  # Redis 6 has no selectors.
    writer.call("ACL", "SETUSER", "app", "-@search", "+vadd")  # Only Redis 8 may know these.

    def write():
        for _ in range(10):
            random_commands(writer, generator, 50)
            for command in newer_commands(chance):
                writer.call(*command)

    for _ in range(20):
        write()
    log = tmp_path / "import.log"
    with log.open("wb") as out, contextlib.ExitStack() as stack:
        run = subprocess.Popen(ctl_command("import", "--follow", "--cutover", "--no-watch", source_url(source),
                                           node=kiwi), stdout=out, stderr=out,
                               env=os.environ | {"KIWI_IMPORT_AUTH": "theirs", "REDISCLI_AUTH": "ours"})
        stack.callback(run.kill)
        wait_until("it has caught up", lambda: write() or run.poll() is not None or "USR1" in log.read_text(), 120)
        writer.call("ACL", "SETUSER", "late", "on", ">late", "+ping")
        for _ in range(10):
            write()
        run.send_signal(signal.SIGUSR1)
        print(run.wait(120), log.read_text())
        assert run.returncode == 0 and " keys compared, 0 differences" in log.read_text()

    ours = logged_in(kiwi, "ours")
    expect_same_data(ours, writer, tolerance_ms=2000 if peer == "redis-6.2" else 50)
    assert not has_functions or ours.call("FCALL", "answer", 0) == 42
    assert ours.call("ACL", "USERS") == writer.call("ACL", "USERS")
    assert "WRONGPASS" in ours.call("AUTH", "theirs")
    writer.call("CLIENT", "UNPAUSE")
    for user in ("app", "late"):
        clients = [logged_in(server, user, user) for server in (kiwi, source)]
        for command in (("GET", "app:1"), ("GET", "other"), ("KEYS", "none"), ("SET", "log", 1), ("SET", "app:1", 1)):
            assert len({"NOPERM" in str(client.call(*command)) for client in clients}) == 1, (user, command)


class Counter(threading.Thread):
    """Increments a key on one server until move(). `acknowledged` counts the replies."""

    def __init__(self, server, key):
        super().__init__(daemon=True)
        self.key, self.acknowledged, self.client = key, 0, server.client(timeout=600)
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            while self.client.command("INCR", self.key) == self.acknowledged + 1:
                self.acknowledged += 1
                time.sleep(0.002)

    def await_progress(self):
        before = self.acknowledged
        wait_until("the source takes writes", lambda: self.acknowledged > before + 1, 20)

    def move(self):
        self.client.sock.shutdown(socket.SHUT_RDWR)
        join_all([self])


def start_valkey_cluster():
    """Returns two masters with half of the slots each, a replica of the first one, and a master without slots."""
    servers = [start_peer("valkey", {"cluster-enabled": "yes", "cluster-port": free_port(), **NO_DELAY})
               for _ in range(4)]
    form_valkey_cluster(servers, [(0, SLOTS // 2 - 1), (SLOTS // 2, SLOTS - 1)])
    ok(servers[2].command("CLUSTER", "REPLICATE", servers[0].command("CLUSTER", "MYID")))
    wait_until("the replica follows", lambda: info(servers[2], "replication").get("master_link_status") == "up")
    return servers


@pytest.mark.parametrize("peer, down_after", [("redis", 5000), ("valkey", 30_000), ("cluster", None)])
def test_an_interrupted_cutover_loses_no_write_and_freezes_no_source(peer, down_after, node, chance, journals,
                                                                     tmp_path):
    if peer == "cluster":
        servers, sentinels = start_valkey_cluster(), []
    else:
        servers = [start_peer(peer, NO_DELAY) for _ in range(3)]
        for replica in servers[1:]:
            follow(replica, servers[0])
        sentinels = start_sentinels(servers[0], 3, down_after)
    counters = []
    for tag in "ab":  # These are in different halves of the slots.
        master = servers[key_slot(tag) * 2 // SLOTS if peer == "cluster" else 0]
        master.client().pipeline([("SET", f"{{{tag}}}{i}", i, "EX", 3600) for i in range(10_000)])
        counters.append(Counter(master, tag))
    words = ("--cutover", "--flush", "--yes", source_url(servers[0]))

    def expect_all_writes():
        assert all(int(node.command("GET", counter.key)) == counter.acknowledged for counter in counters)

    for _ in range(20):
        with RunningImport(tmp_path, node, *words) as running:
            # Each phase gets its share of the signals, however short it is.
            phase, seconds = chance.choice([("", 2), ("waiting for the source", 2), ("writes now", 0.3),
                                            ("keys compared", 0.3), ("pausing the source", 0.02)])
            running.await_line(phase)
            time.sleep(chance.uniform(0, seconds))
            running.process.send_signal(chance.choice([signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL]))
            code = running.wait()
            if code == 0 or "clients can move" in running.said():
                expect_all_writes()
            if "--unpause undoes" in running.said():  # The signal came too late to prevent the cutover.
                succeeded(ctl("import", "--unpause", source_url(servers[0])))
                shutil.rmtree(journals)
        for counter in counters:
            counter.await_progress()
        assert all(down_after_ms(sentinel) == down_after for sentinel in sentinels)

    with RunningImport(tmp_path, node, *words) as running:
        running.await_line("waiting for the clients to move")
        for counter in counters:
            counter.move()
        assert running.wait() == 0
    expect_all_writes()
    assert node.command("DBSIZE") == 20_002
    assert all(b"paused_actions:none" not in server.command("INFO", "clients") for server in servers)
    assert not any("+odown" in sentinel.log.read_text() for sentinel in sentinels)


@pytest.mark.parametrize("peer", ["redis-7.0", "reference", "redis", "valkey"])
def test_the_way_back_is_open(peer, node, seed, chance):
    """Only Valkey 9 gets fields that expire. A replica stops at a command that it cannot execute."""
    replica = start_peer(peer, {"propagation-error-behavior": "panic"})
    writer, generator = redis_diff.Client(node.port, 2), PortableGenerator(seed)
    for round_number in range(400):
        if round_number == 100:
            follow(replica, node)
        random_commands(writer, generator, 20)
        for command in newer_commands(chance):
            if peer == "valkey" or command[0] not in FIELD_EXPIRY_COMMANDS:
                writer.call(*command)
    node.command("SET", "last", 1)
    wait_until("the replica has the last write", lambda: replica.command("EXISTS", "last"))
    expect_same_data(redis_diff.Client(replica.port, 2), writer)
    assert info(node, "stats")["sync_full"] == "1"


@pytest.mark.parametrize("peer", ["redis-6.2", "redis-7.0", "redis"])
def test_the_stock_file_starts_kiwi(peer, tmp_path):
    stock = paths.peer(peer).parents[1] / "etc" / "redis.conf"
    server = ConfiguredServer(stock.read_text(), {"pidfile": tmp_path / "pid"}).start()
    assert server.command("SET", "a", 1) == "OK"
