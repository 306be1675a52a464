"""Migrates from old and current Redis, Valkey and Kvrocks, and back, under writes of all types and with passwords."""
import contextlib
import functools
import os
import signal
import socket
import subprocess
import threading
import time

import pytest

from testing import certificates, paths, redis_diff
from testing.command_generator import COUNTED_KEYS
from testing.ctl import RunningImport, ctl, ctl_command, refusal, succeeded
from testing.migration import SIGNALS, expect_all_writes, interrupt_cutovers, start_counters
from testing.replication import (LIBRARY, NO_DELAY, ReplicatedGenerator, first_difference, follow, random_commands,
                                 replicated_part, source_url)
from testing.resp import info, ok
from testing.server import ConfiguredServer, Reference
from testing.wait import join_all, wait_until

HOUR_MS = 3600_000
FIELD_EXPIRY_COMMANDS = ("HPEXPIRE", "HSETEX", "HGETEX")

pytestmark = pytest.mark.suite("applications")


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
        if words[:1] == [b"pfmerge"]:  # Redis 6 merges some corrupt values, and no command corrupts these keys.
            return [b"PFMERGE", b"merged", *COUNTED_KEYS]
        unportable = (
            words[:1] == [b"pfdebug"] or  # It changes an encoding without notifying an import that scans.
            b"zrangestore" in words or  # It can crash Redis 6.2.6, as can a huge offset of SETRANGE.
            words[:1] == [b"setrange"] and len(b"".join(words[2:3])) > 18 or
            # Redis 6.2.6 overflows on a huge count, and then crashes or sends a part of its reply.
            words[:1] == [b"sort"] and any(len(word) > 18 and word.isdigit() for word in words) or
            # Redis 6.2.6 creates the hash before it refuses an infinite sum, and keeps it without fields.
            words[:1] == [b"hincrbyfloat"] and b"inf" in b"".join(words[3:]) or
            # Redis 6 accepts a decrement that overflows, which an import then reports.
            words[:1] == [b"decrby"] and b"%d" % -2 ** 63 in words[2:] or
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
    """Leaves out pending entries whose message is deleted, which only Redis 6 keeps after XCLAIM."""
    groups = [redis_diff.fields(group) for group in client.call("XINFO", "GROUPS", key)]
    entries = client.call("XRANGE", key, "-", "+")
    ids = {entry[0] for entry in entries}
    return entries, [
        (group[b"name"], group[b"last-delivered-id"],
         [row[:2] for row in client.call("XPENDING", key, group[b"name"], "-", "+", 10 ** 6) if row[0] in ids])
        for group in groups]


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
    apart = {place: (copied_times[place], times[place]) for place in times.keys() & copied_times.keys()
             if abs(copied_times[place] - times[place]) > tolerance_ms}
    assert not apart, str(apart)


@pytest.mark.parametrize("forbidden", ["", "-psync", "-psync -dump"], ids=["psync", "scan", "plain-reads"])
@pytest.mark.parametrize("peer", ["redis-6.2", "redis-7.0", "reference", "redis", "valkey", "kiwi"])
def test_a_live_migration_loses_nothing(peer, forbidden, start_cluster, seed, chance, tmp_path):
    source = start_cluster().followers()[0] if peer == "kiwi" else start_peer(peer, {"repl-diskless-sync-delay": 1})
    kiwi = start_cluster().followers()[0]
    source.command("CONFIG", "SET", "requirepass", "theirs")
    kiwi.command("CONFIG", "SET", "requirepass", "ours")
    writer, generator = logged_in(source, "theirs"), PortableGenerator(seed)
    has_functions = writer.call("FUNCTION", "LOAD", LIBRARY) == b"lib"
    writer.call("ACL", "SETUSER", "app", "on", ">app", "~app:*", "resetchannels", "&news", "+@read", "-keys")
    writer.call("ACL", "SETUSER", "app", "(~log +set)")  # Redis 6 has no selectors.
    writer.call("ACL", "SETUSER", "app", "-@search", "+vadd")  # Only Redis 8 may know these.
    assert writer.call("ACL", "SETUSER", "default", *forbidden.split()) == "+OK"

    # Valkey 9.1 can hang on a pipeline that continues after a blocking command (valkey-io/valkey#4531).
    pipeline_size = 1 if peer == "valkey" else 50

    def write():
        for _ in range(10):
            for _ in range(50 // pipeline_size):
                random_commands(writer, generator, pipeline_size)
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
        assert bool(forbidden) == ("scans its keys" in log.read_text())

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


@pytest.mark.parametrize("peer, source", [
    pytest.param("redis", {"down_after": 5000}, id="sentinel-5s"),
    pytest.param("valkey", {"down_after": 30_000}, id="sentinel-30s"),
    pytest.param("valkey", {"cluster": True}, id="cluster"),
    pytest.param("redis", {"psync": False}, id="scan"),
    pytest.param("valkey", {"cluster": True, "psync": False}, id="scanned-cluster")])
def test_an_interrupted_cutover_loses_no_write_and_freezes_no_source(peer, source, node, chance, tmp_path):
    interrupt_cutovers(functools.partial(start_peer, peer), node, chance, tmp_path, rounds=20, keys=10_000,
                       **source)


def write_to_kvrocks(client, chance):
    """Changes keys of all types. Kvrocks lacks many of the commands that the generator has."""
    n = chance.randrange(20)
    word = chance.choice((str(chance.randrange(-9, 99)), "007", "", "w" * 300, chance.randbytes(9)))
    for command in chance.sample([
            ("SET", f"s{n}", word), ("SET", f"s{n}", word, "PX", HOUR_MS), ("RENAME", f"s{n}", f"l{n}x"),
            ("SETBIT", f"bits{n}", chance.randrange(20_000), 1), ("RPUSH", f"l{n}", word, n), ("LPOP", f"l{n}"),
            ("SADD", f"set{n}", word), ("HSET", f"h{n}", word, word), ("PEXPIRE", f"h{n}", HOUR_MS),
            ("ZADD", f"z{n}", chance.choice((chance.random(), 1e-300, "-inf", 2 ** 60)), word), ("DEL", f"z{n}"),
            ("XADD", f"x{n}", "*", "f", word), ("XGROUP", "CREATE", f"x{n}", "g", 0),
            ("XREADGROUP", "GROUP", "g", f"c{chance.randrange(3)}", "COUNT", 1, "STREAMS", f"x{n}", ">")], 7):
        client.call(*command)


def read_as_kvrocks_allows(client):
    reads = {"+string": ("GET",), "+bitmap": ("GET",), "+list": ("LRANGE", 0, -1), "+set": ("SMEMBERS",),
             "+hash": ("HGETALL",), "+zset": ("ZRANGE", 0, -1, "WITHSCORES")}
    values = {}
    for key in client.call("KEYS", "[slbhzx]*"):
        kind = client.call("TYPE", key)
        value = read_stream(client, key) if kind == "+stream" else client.call(reads[kind][0], key, *reads[kind][1:])
        if kind in ("+set", "+hash"):
            value = sorted(value) if kind == "+set" else redis_diff.fields(value)
        values[key] = replicated_part((kind, value)) if kind == "+zset" else value, client.call("PTTL", key) > 0
    return values


def test_a_migration_from_kvrocks_loses_nothing(node, chance, tmp_path):
    """Kvrocks can neither pause nor notify, so an import must fail while it still takes writes."""
    source = Reference(binary=paths.peer("kvrocks"))
    source.start(command=[source.binary, "--port", str(source.port), "--bind", "127.0.0.1", "--dir", source.folder,
                          "--workers", "2"])
    url, writer = source_url(source), redis_diff.Client(source.port, 2)
    counters = start_counters(lambda half: source, 10_000)
    assert "use --follow instead" in refusal(ctl("import", "--cutover", url, node=node))

    def write_until(running, text):
        wait_until(f"the import says {text}",
                   lambda: write_to_kvrocks(writer, chance) or text in running.said() or running.process.poll())

    for _ in range(20):
        with RunningImport(tmp_path, node, "--follow", "--flush", "--yes", url) as running:
            write_until(running, chance.choice(("", "scans its keys", "keys (", "caught up")))
            time.sleep(chance.uniform(0, 1))
            running.process.send_signal(chance.choice(SIGNALS))
            assert running.wait() != 0
        for counter in counters:
            counter.await_progress()

    with RunningImport(tmp_path, node, "--follow", "--flush", "--yes", url) as running:
        write_until(running, "stop the writers")
        for _ in range(200):
            write_to_kvrocks(writer, chance)
        for counter in counters:
            counter.finish()
        assert running.finish() == 0 and " keys compared, 0 differences" in running.said()
        running.await_line("BITFIELD returns different values")
    expect_all_writes(node, counters)
    ours, theirs = read_as_kvrocks_allows(redis_diff.Client(node.port, 2)), read_as_kvrocks_allows(writer)
    assert ours == theirs, first_difference(ours, theirs)

    node.command("FLUSHALL")
    assert source.command("PFADD", "visitors", 1) == 1
    assert "cannot import the type hyperloglog" in refusal(ctl("import", "--flush", "--yes", url, node=node))


def test_redis_6_may_claim_a_deleted_entry(node, tmp_path):
    """Redis 6 keeps the entry pending for its new consumer, whereas later versions and Kiwi drop it."""
    source = start_peer("redis-6.2", NO_DELAY)
    source.client().pipeline([("XADD", "x", "1-1", "f", 1), ("XADD", "x", "2-1", "f", 2),
                              ("XGROUP", "CREATE", "x", "g", 0), ("XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", ">"),
                              ("XDEL", "x", "1-1")])
    with RunningImport(tmp_path, node, "--follow", source_url(source)) as running:
        running.await_line("stop the writers")
        assert len(source.command("XCLAIM", "x", "g", "b", 0, "1-1", "2-1", "JUSTID")) == 2
        assert running.finish() == 0 and "1 keys compared, 0 differences" in running.said()
    assert [entry[:2] for entry in node.command("XPENDING", "x", "g", "-", "+", 9)] == [[b"2-1", b"b"]]


def test_the_comparison_with_redis_6_corrects_late_expiry_times(node, tmp_path):
    source = start_peer("redis-6.2", NO_DELAY)
    with RunningImport(tmp_path, node, "--follow", source_url(source)) as running:
        running.await_line("stop the writers")
        running.process.send_signal(signal.SIGSTOP)
        source.client().pipeline([("SET", "late", 1), ("EXPIRE", "late", 100)])
        wait_until("the import lags", lambda: source.command("TTL", "late") < 95, pause=0.2)
        running.process.send_signal(signal.SIGCONT)
        assert running.finish() == 0
    assert node.command("TTL", "late") < 96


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


def test_slow_replies_shorten_no_expiry_time(node, tmp_path):
    source = start_peer("redis-6.2")
    keys = [f"k{i}" for i in range(60_000)]
    earliest_ms = time.time() * 1000 + HOUR_MS
    source.client().pipeline([("SET", key, 1, "PX", HOUR_MS) for key in keys])
    with RunningImport(tmp_path, node, "--cutover", "--no-watch", source_url(source)) as running:
        wait_until("it compares", lambda: "cmdstat_pttl" in info(source, "commandstats"), pause=0.001)
        for _ in range(4):
            source.command("DEBUG", "SLEEP", 2.6)
            time.sleep(0.03)
        assert running.wait() == 0
    assert min(node.client().pipeline([("PEXPIRETIME", key) for key in keys])) > earliest_ms - 1000


def test_the_guide_leads_back_from_a_cluster_with_tls(start_node, tmp_path):
    """Like the production cluster, the node has only a TLS port, needs a password, and asks for no certificate."""
    node = start_node({"tls-auth-clients": "no"}, tls=True)
    old = start_peer("redis", NO_DELAY)
    ok(old.command("SET", "before", 1))
    succeeded(ctl("import", "--cutover", "--no-watch", source_url(old), node=node))
    admin = node.client()
    admin.pipeline([("SET", "after", 2), ("CONFIG", "SET", "requirepass", "secret")])

    own = certificates.CA(tmp_path, "unrelated").issue("redis")
    for name, file in ("ca.crt", certificates.node().ca), ("redis.crt", own.cert), ("redis.key", own.key):
        (tmp_path / name).write_bytes(file.read_bytes())
    script = (paths.ROOT / "docs/guides/migrate.md").read_text().split("```sh\n")[1].split("```")[0]
    script = script.replace("redis-cli", f"{paths.reference('redis-cli')} -e -p {old.port}")
    subprocess.run(["bash", "-ec", script.replace("10.0.0.1 6379", f"127.0.0.1 {node.port}")], cwd=tmp_path,
                   env=os.environ | {"TARGET_PASSWORD": "secret"}, check=True, timeout=60)
    wait_until("the old master has caught up", lambda: old.ask("GET", "after") == b"2" and
               len({info(server, "replication")["master_repl_offset"] for server in (old, admin)}) == 1)
    ok(old.command("REPLICAOF", "NO", "ONE"))
    ok(old.command("CONFIG", "SET", "tls-replication", "no", "masterauth", ""))
    succeeded(ctl("import", "--unpause", source_url(old)))
    assert old.client().pipeline([("INCR", "before"), ("INCR", "after")]) == [2, 3]


class PacedWriter(threading.Thread):
    """Sends `rate` writes a second to random sessions and to the list "huge", until a write waits for the pause."""

    def __init__(self, source, keys, rate, chance):
        super().__init__(daemon=True)
        self.client, self.keys, self.rate, self.chance = source.client(timeout=None), keys, rate, chance
        self.batches, self.answered_at, self.longest_wait = 0, time.monotonic(), 0
        self.start()

    def run(self):
        begin, size = time.monotonic(), max(self.rate // 100, 3)
        with contextlib.suppress(OSError):
            while True:
                sent_at = time.monotonic()
                self.client.pipeline([("MULTI",), ("INCR", "batches"), ("RPUSH", "huge", "x"),
                                      *(("SET", f"session:{self.chance.randrange(self.keys)}", self.batches, "PX",
                                         24 * HOUR_MS) for _ in range(size - 2)), ("EXEC",)])
                self.batches, self.answered_at = self.batches + 1, time.monotonic()
                self.longest_wait = max(self.longest_wait, self.answered_at - sent_at)
                time.sleep(max(0, begin + self.batches * size / self.rate - time.monotonic()))


@pytest.mark.exclusive
def test_the_pause_is_short_however_large_the_data(node, chance, tmp_path, pytestconfig):
    """The pause lasts from the source's last reply to a writer until the import says that clients can move."""
    keys, megabytes, rate = pytestconfig.option.keys, pytestconfig.option.megabytes or 50, pytestconfig.option.rate
    source = start_peer("redis", {**NO_DELAY, "repl-timeout": 600})
    filler = source.client(timeout=600)
    ok(filler.command("CONFIG", "SET", "client-output-buffer-limit", "replica 4gb 0 0"))
    for first in range(0, keys, 100_000):
        filler.command("EVAL", "for i = ARGV[1], ARGV[2] - 1 do redis.call('SET', 'session:' .. i, i, 'EX', 86400) end",
                       0, first, min(keys, first + 100_000))
    for _ in range(megabytes):
        filler.command("RPUSH", "huge", *(chance.randbytes(1024) for _ in range(1024)))

    writer, begin = PacedWriter(source, keys, rate, chance), time.monotonic()
    with RunningImport(tmp_path, node, "--cutover", "--no-watch", source_url(source)) as running:
        wait_until("the import ends", lambda: running.process.poll() is not None, 7200, pause=0.01)
        pause_s = time.monotonic() - writer.answered_at
        assert running.wait() == 0
    writer.client.sock.shutdown(socket.SHUT_RDWR)
    join_all([writer])
    achieved = writer.batches * max(rate // 100, 3) / (writer.answered_at - begin)
    print(f"{keys} keys, one of {megabytes} MB, {achieved:.0f} writes a second: the import took "
          f"{time.monotonic() - begin:.0f} s and paused writes for {pause_s:.2f} s; "
          f"the longest wait before that was {writer.longest_wait:.2f} s")
    assert node.client().pipeline([("DBSIZE",), ("GET", "batches"), ("LLEN", "huge")]) == \
        [keys + 2, b"%d" % writer.batches, megabytes * 1024 + writer.batches]
    assert pause_s < 2


def test_a_type_that_kiwi_lacks_is_refused_before_anything_changes(node):
    source = start_peer("redis", NO_DELAY)
    assert source.command("ARSET", "array", 0, "v") == 1
    done = ctl("import", "--dry-run", source_url(source), node=node)
    assert done.returncode == 1 and "types that Kiwi lacks: array (1 keys)" in done.stdout, done
    assert "Kiwi is unchanged" in refusal(ctl("import", source_url(source), node=node))
