#!/usr/bin/env python3
"""`make bench`: Kiwi and the reference redis-server, on this machine, by turns, with the same client.

Parts (--only takes names or prefixes of them):
  get            GET, a million prefilled keys, 50 connections, pipeline 1 and 16
  set-always     SET; Kiwi raft.fsync always : Redis appendonly yes, appendfsync always
  set-everysec   SET; everysec on both sides
  set-no         SET; raft.fsync no : no persistence at all
  mixed          SET and GET by turns in one connection's pipeline : pure SET at the same depth
  types          the commands of the data types on collections of a hundred and of a million members,
                 raft.fsync always : appendfsync always, and no : no persistence
  scripts        a rate limiter and a token bucket by EVALSHA, the same limiter by FCALL; no persistence on both sides
  ten-million    GET, and SET in the three ways above, with ten million keys; bytes written a SET
  blocking       time from the push of an element until a client that waits in BLPOP has it, with
                 raft.fsync no : no persistence, and always : always
  pubsub         PUBLISH to 100 subscribers of a channel, until all have the message; pipeline 1 and 16
  memory         resident bytes a key, a million keys, after a checkpoint
  elements       bytes an element in hashes, sets, sorted sets, lists and streams of 10 to a million
  restart        time from the start of the process until all keys are served
  recovery       time from the start until the first GET, after kill -9 just before a checkpoint is due; one and ten
                 million keys
  stalls         the longest that a SET takes in five minutes, with ten million keys, everysec on both sides

Each measurement is a fixed number of requests, calibrated on Redis to take about --seconds; both
servers of a part are up, only one is driven at a time, and each waits until both are idle. The order
of the two changes from round to round. Results gather in build/bench/results.json, and a full run
(not --quick) rewrites the tables of docs/performance.md.

--against OLD_BINARY compares two builds of Kiwi instead: GET and SET (raft.fsync always), 15 rounds, and
the interval of the ratio. The exit code is 1 if the new build is slower for sure.
"""
import argparse
import json
import os
import pathlib
import subprocess
import sys
import time

import against
import data_types
import elements
import hit_rate
import report
from testing import paths
from testing.cluster import Cluster
from testing.resp import RespError, encode, info
from testing.server import Reference, Server
from testing.wait import wait_until

KEYS = 1_000_000
MANY_KEYS = 10_000_000
VALUE_BYTES = 64
CONNECTIONS = 50
PIPELINES = (1, 16)
SUBSCRIBERS = 100
MIXED_DEPTHS = (16, 100)
RATE, LONGEST_MS = 1, -1  # columns of redis-benchmark's table
RESULTS = paths.ROOT / "build" / "bench" / "results.json"

# What each durability class asks of each server.
CLASSES = {
    "always": ({"raft.fsync": "always"}, {"appendonly": "yes", "appendfsync": "always", "save": ""}),
    "everysec": ({"raft.fsync": "everysec"}, {"appendonly": "yes", "appendfsync": "everysec", "save": ""}),
    "no": ({"raft.fsync": "no"}, {"appendonly": "no", "save": ""}),
}


LIMITER = """local n = redis.call('INCR', KEYS[1])
if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end
return n"""
BUCKET = """local held = redis.call('HMGET', KEYS[1], 'tokens', 'at')
local now = redis.call('TIME')[1]
local tokens = math.min(10, (tonumber(held[1]) or 10) + (now - (tonumber(held[2]) or now)) * 0.1)
local ok = tokens >= 1
redis.call('HSET', KEYS[1], 'tokens', ok and tokens - 1 or tokens, 'at', now)
redis.call('EXPIRE', KEYS[1], 100)
return ok and 1 or 0"""
LIBRARY = f"#!lua name=bench\nredis.register_function('limit', function(KEYS, ARGV)\n{LIMITER}\nend)"


class Bench:
    def __init__(self, args):
        self.args = args
        self.results = {}

    def server(self, side, options):
        if side == "redis":
            server = Reference(options, folder=self.folder(side))
        else:
            server = Server({**options, **dict(self.args.kiwi_option)}, folder=self.folder(side),
                            binary=self.args.against if side == "old" else self.args.kiwi_binary)
        server.owns_folder = True
        return server

    def folder(self, side):
        return self.args.dir and f"{self.args.dir}/kiwi-bench-{os.getpid()}-{side}-{time.time_ns()}"

    def pair(self, kind):
        return {"redis": self.server("redis", CLASSES[kind][1]),
                "kiwi": self.server("kiwi", CLASSES[kind][0])}

    def rounds(self, name, measure, servers):
        """measure(server, amount) → figure, for both by turns; stores lists of figures under `name`."""
        self.store(name, self.by_turns(measure, servers))

    def by_turns(self, measure, servers):
        """The first one tells how many requests take --seconds."""
        sides = tuple(servers)
        amount = max(1000, int(measure(servers[sides[0]], None) * self.args.seconds))
        figures = {side: [] for side in sides}
        for i in range(self.args.rounds):
            for side in sides if i % 2 == 0 else reversed(sides):
                settle(servers.values())
                figures[side].append(measure(servers[side], amount))
        return figures

    def store(self, name, figures):
        self.results[name] = figures
        print(report.line(name, figures), flush=True)

    # ---- the parts

    def get(self):
        self.throughput("get", "no", "get", prefilled=True, kiwi_options=CLASSES["always"][0])

    def set(self, kind):
        self.throughput(f"set-{kind}", kind, "set", prefilled=False)

    def throughput(self, name, kind, test, prefilled, kiwi_options=None):
        servers = self.pair(kind)
        if kiwi_options:
            servers["kiwi"] = self.server("kiwi", kiwi_options)
        with servers["redis"], servers["kiwi"]:
            for server in servers.values() if prefilled else ():
                prefill(server)
            for pipeline in PIPELINES:
                self.rounds(f"{name} P={pipeline}",
                            lambda s, n: redis_benchmark(s.port, test, pipeline, n), servers)

    def types(self):
        for members in data_types.SIZES:
            for kind in ("always", "no"):
                servers = self.pair(kind)
                with servers["redis"], servers["kiwi"]:
                    for server in servers.values():
                        data_types.fill(server, members)
                    self.run_commands(f"types {members} {kind}", servers, members,
                                      {**data_types.READS, **data_types.WRITES} if kind == "no" else data_types.WRITES)

    def run_commands(self, title, servers, members, commands):
        for name, command in commands.items():
            if members < KEYS and name in data_types.LARGE_ONLY:
                continue
            if self.args.commands and name.split()[0] not in self.args.commands.upper().split(","):
                continue
            for pipeline in PIPELINES:
                self.rounds(f"{title} P={pipeline} {name}",
                            lambda s, n: redis_benchmark(s.port, command, pipeline, n, members), servers)

    def scripts(self):
        servers = self.pair("no")
        with servers["redis"], servers["kiwi"]:
            for server in servers.values():
                with server.client(60) as client:
                    limiter, bucket = (client.command("SCRIPT", "LOAD", text).decode() for text in (LIMITER, BUCKET))
                    client.command("FUNCTION", "LOAD", LIBRARY)
            tests = {"EVALSHA limiter": ("evalsha", limiter, "1", "limit:__rand_int__", "100000"),
                     "FCALL limiter": ("fcall", "limit", "1", "limit:__rand_int__", "100000"),
                     "EVALSHA token bucket": ("evalsha", bucket, "1", "bucket:__rand_int__")}
            for name, test in tests.items():
                for pipeline in PIPELINES:
                    self.rounds(f"scripts {name} P={pipeline}",
                                lambda s, n: redis_benchmark(s.port, test, pipeline, n, 100_000), servers)

    def ten_million(self):
        servers = self.pair("everysec")
        with servers["redis"], servers["kiwi"]:
            for server in servers.values():
                prefill(server, MANY_KEYS)
                if server.kind == "redis":
                    wait_until("the AOF is rewritten", lambda: no_background_save(server), 300, 0.1)
                else:
                    checkpoint(server)
            for pipeline in PIPELINES:
                self.rounds(f"ten-million get P={pipeline}",
                            lambda s, n: redis_benchmark(s.port, "get", pipeline, n, MANY_KEYS), servers)
            for kind in ("everysec", "always", "no"):
                if kind != "everysec":
                    self.change_class(servers, kind)
                for pipeline in PIPELINES:
                    before, sent = written_bytes(servers["kiwi"]), []
                    self.rounds(f"ten-million set-{kind} P={pipeline}", lambda s, n: sent.append((s, n or 0)) or
                                redis_benchmark(s.port, "set", pipeline, n, MANY_KEYS), servers)
                    requests = sum(n for s, n in sent if s is servers["kiwi"])
                    print(f"bytes written a SET: {(written_bytes(servers['kiwi']) - before) / requests:.0f}")

    def change_class(self, servers, kind):
        kiwi, redis = servers["kiwi"], servers["redis"]
        with redis.client(60) as client:
            client.pipeline([("CONFIG", "SET", key, value) for key, value in CLASSES[kind][1].items()])
        kiwi.stop()
        kiwi.args.update(CLASSES[kind][0])
        kiwi.start()
        wait_until("the keys are served", lambda: serves_a_key(kiwi), 120, 0.1)
        checkpoint(kiwi)

    def blocking(self):
        for kind in ("no", "always"):
            servers = self.pair(kind)
            with servers["redis"], servers["kiwi"]:
                self.rounds(f"blocking {kind}", handovers, servers)
        if self.args.kiwi_binary == "redis":
            return
        with (Cluster(CLASSES["always"][0], binary=self.args.kiwi_binary) as cluster,
              self.server("redis", CLASSES["always"][1]) as redis):
            self.rounds("blocking always, Kiwi on three nodes", handovers, {"redis": redis, "kiwi": cluster.leader()})

    def eviction(self):
        """Percent of reads that find their key, with a fifth of the data in memory."""
        for policy in ("allkeys-lru", "allkeys-lfu"):
            figures = {}
            for side in ("redis", "kiwi"):
                server = self.server(side, hit_rate.options(policy))
                with server, server.client(timeout=60) as client:
                    figures[side] = [hit_rate.percent(client, seed) for seed in range(self.args.rounds)]
            self.store(f"eviction {policy}", figures)

    def pubsub(self):
        servers = self.pair("no")
        with servers["redis"], servers["kiwi"]:
            for pipeline in PIPELINES:
                self.rounds(f"pubsub PUBLISH to {SUBSCRIBERS} subscribers P={pipeline}",
                            lambda s, n: self.published(s.port, pipeline, n or 1000 * pipeline), servers)

    def published(self, port, depth, messages):
        done = subprocess.run([self.args.pubsub_client, str(port), str(SUBSCRIBERS), str(depth), str(messages)],
                              check=True, capture_output=True, text=True, timeout=300)
        return float(done.stdout)

    def against(self):
        """Two builds. True: neither GET nor SET has become slower."""
        slower = False
        servers = {side: self.server(side, CLASSES["always"][0]) for side in ("old", "new")}
        with servers["old"], servers["new"]:
            for server in servers.values():
                prefill(server)
            for test in ("get", "set"):
                for pipeline in PIPELINES:
                    figures = self.by_turns(lambda s, n: redis_benchmark(s.port, test, pipeline, n), servers)
                    line, worse = against.judge(f"{test} P={pipeline}", figures)
                    print(line, flush=True)
                    slower = slower or worse
        return not slower

    def mixed(self):
        """Kiwi against itself: the mixed pipeline on the left, the pure one as the measure."""
        with self.server("kiwi", CLASSES["always"][0]) as server:
            prefill(server)
            for depth in MIXED_DEPTHS:
                def run(mode, n):
                    return float(subprocess.run(
                        [self.args.mixed_client, str(server.port), mode, str(depth), str(n)],
                        check=True, capture_output=True, text=True, timeout=300).stdout)
                amount = int(run("set", 5000) * self.args.seconds)
                figures = {"set": [], "mixed": []}
                for i in range(self.args.rounds):
                    for mode in ("set", "mixed") if i % 2 == 0 else ("mixed", "set"):
                        settle([server])
                        figures[mode].append(run(mode, amount))
                self.store(f"mixed depth={depth}", figures)

    def memory(self):
        figures = {"redis": [], "kiwi": []}
        for _ in range(1 if self.args.quick else 3):
            for side, options in (("redis", CLASSES["no"][1]), ("kiwi", CLASSES["always"][0])):
                with self.server(side, options) as server:
                    settle([server])
                    empty = server.rss_bytes()
                    prefill(server)
                    checkpoint(server)
                    figures[side].append((steady_rss(server) - empty) / KEYS)
        self.store("memory", figures)

    def elements(self):
        servers = self.pair("no")
        with servers["redis"], servers["kiwi"]:
            for kind in (*elements.KINDS, "stream"):
                for size in elements.SIZES:
                    self.store(f"elements {kind} of {size}", {
                        side: [elements.bytes_each(server, kind, size)] for side, server in servers.items()})

    def restart(self):
        rewrite_off = {"auto-aof-rewrite-percentage": "0"}
        figures = {}
        for name, side, options, before in (
                ("redis AOF", "redis", {**CLASSES["everysec"][1], **rewrite_off}, None),
                ("redis AOF, RDB preamble", "redis", CLASSES["everysec"][1], "BGREWRITEAOF"),
                ("kiwi, clean stop", "kiwi", CLASSES["always"][0], None),
                ("kiwi, kill -9", "kiwi", CLASSES["always"][0], None)):
            with self.server(side, options) as server:
                prefill(server)
                if before:
                    with server.client(60) as client:
                        client.command(before)
                    wait_until("the AOF is rewritten", lambda: no_background_save(server), 60, 0.1)
                times = []
                for _ in range(self.args.rounds):
                    settle([server])
                    server.kill() if "kill" in name else server.stop()
                    begin = time.monotonic()
                    server.start(wait=False)
                    wait_until("all keys are served", lambda: key_count(server) == KEYS, 120, 0.005)
                    times.append(time.monotonic() - begin)
                figures[name] = times
        self.store("restart", figures)

    def recovery(self):
        figures = {}
        for keys in (KEYS, MANY_KEYS):
            with self.server("kiwi", CLASSES["everysec"][0]) as server:
                prefill(server, keys)
                due = log_bytes_at_checkpoint(server, keys)
                times = []
                for _ in range(self.args.rounds):
                    checkpoint(server)
                    write_until(server, keys, lambda: raft_figure(server, "raft_log_bytes") > 0.9 * due)
                    server.kill()
                    begin = time.monotonic()
                    server.start(wait=False)
                    wait_until("a key is served", lambda: serves_a_key(server), 120, 0.005)
                    times.append(time.monotonic() - begin)
                figures[f"{keys // KEYS} million keys"] = times
        self.store("recovery", figures)

    def stalls(self):
        servers = self.pair("everysec")
        figures = {}
        with servers["redis"], servers["kiwi"]:
            for side, server in servers.items():
                prefill(server, MANY_KEYS)
                settle(servers.values())
                rate = redis_benchmark(server.port, "set", 1, None, MANY_KEYS)
                figures[side] = [redis_benchmark(server.port, "set", 1, int(rate * self.args.stall_seconds), MANY_KEYS,
                                                 LONGEST_MS)]
        self.store("stalls", figures)


def redis_benchmark(port, test, pipeline, requests, numbers=KEYS, column=RATE):
    """Requests per second of one of its tests, or of a command; requests None: a short run that tells the order of
    magnitude. column: of its table, if not the rate."""
    what = ["-t", test] if isinstance(test, str) else list(test)
    name = what[-1] if isinstance(test, str) else " ".join(test).lower()
    done = subprocess.run(
        [paths.reference("redis-benchmark"), "-h", "127.0.0.1", "-p", str(port), "-c", str(CONNECTIONS), "-d",
         str(VALUE_BYTES), "-r", str(numbers), "-P", str(pipeline), "--csv", "-n",
         str(requests or 20000 * pipeline), *what],
        capture_output=True, text=True, timeout=900)
    rows = [line for line in done.stdout.splitlines() if line.lower().startswith(f'"{name}"')]
    if done.returncode != 0 or not rows:
        raise RuntimeError(f"redis-benchmark failed: {done.stdout[-500:]}{done.stderr[-500:]}")
    return float(rows[0].split(",")[column].strip('"'))


def handovers(server, count):
    """Elements a second that pass from a client that pushes to one that waits, one after the other."""
    count = count or 500
    with server.client(60) as pushes, server.client(60) as waits:
        begin = time.monotonic()
        for _ in range(count):
            waits.send(encode("BLPOP", "queue", 0))
            pushes.command("PING")
            pushes.send(encode("RPUSH", "queue", "x"))
            waits.read()
            pushes.read()
        return count / (time.monotonic() - begin)


def written_bytes(server):
    lines = pathlib.Path(f"/proc/{server.process.pid}/io").read_text().splitlines()
    return int(next(line for line in lines if line.startswith("write_bytes")).split()[1])


def prefill(server, keys=KEYS):
    """Keys named as redis-benchmark names them, so that each of its GETs is a hit."""
    value = b"v" * VALUE_BYTES
    with server.client(60) as client:
        for start in range(0, keys, 10000):
            client.send(b"".join(encode("SET", b"key:%012d" % i, value)
                                 for i in range(start, start + 10000)))
            answer = client._exactly(5 * 10000)
            if answer != b"+OK\r\n" * 10000:
                raise RuntimeError(f"a SET was refused: {answer[:200]!r}")


def key_count(server):
    try:
        with server.client(10) as client:
            reply = client.command("DBSIZE")
            return reply if isinstance(reply, int) else -1
    except OSError:
        return -1


def serves_a_key(server):
    try:
        with server.client(10) as client:
            return isinstance(client.command("GET", "key:000000000001"), bytes)
    except OSError:
        return False


def raft_figure(server, name):
    with server.client(60) as client:
        return int(info(client, "raft")[name])


def write_until(server, keys, reached):
    while not reached():
        redis_benchmark(server.port, "set", 16, 50_000, keys)


def log_bytes_at_checkpoint(server, keys):
    """How much the log holds when the next checkpoint begins."""
    checkpoint(server)
    before, largest = raft_figure(server, "raft_checkpoints"), [0]

    def begun():
        largest.append(raft_figure(server, "raft_log_bytes"))
        return raft_figure(server, "raft_checkpoints") != before or not no_background_save(server)
    write_until(server, keys, begun)
    return max(largest)


def no_background_save(server):
    with server.client(60) as client:
        text = client.command("INFO", "persistence").decode()
    return "rdb_bgsave_in_progress:1" not in text and "aof_rewrite_in_progress:1" not in text


def checkpoint(server):
    def begun():  # one that the server began itself may be under way
        with server.client(120) as client:
            reply = client.command("BGSAVE")
        if isinstance(reply, RespError) and "already in progress" not in str(reply):
            raise RuntimeError(f"BGSAVE: {reply}")
        return not isinstance(reply, RespError)
    wait_until("a checkpoint begins", begun, 120, 0.1)
    wait_until("the checkpoint is done", lambda: no_background_save(server), 120, 0.1)


def settle(servers, seconds=8):
    """Waits until the servers use hardly any CPU (a checkpoint of one must not slow the other's turn)."""
    def ticks():
        fields = [pathlib.Path(f"/proc/{s.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
                  for s in servers]
        return sum(int(f[11]) + int(f[12]) for f in fields)
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        before = ticks()
        time.sleep(0.25)
        if ticks() - before <= 1:
            return


def steady_rss(server, seconds=30):
    """Resident bytes once they have not changed by half a percent for two seconds: an allocator
    gives freed pages back to the system after a while, not at once."""
    deadline = time.monotonic() + seconds
    before, since = server.rss_bytes(), time.monotonic()
    while time.monotonic() < min(deadline, since + 2):
        time.sleep(0.25)
        now = server.rss_bytes()
        if abs(now - before) > before / 200:
            before, since = now, time.monotonic()
    return server.rss_bytes()


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--kiwi-binary", default=str(paths.kiwi_server()))
    parser.add_argument("--mixed-client", default=str(paths.ROOT / "build/tests/bench/mixed_pipeline"))
    parser.add_argument("--pubsub-client", default=str(paths.ROOT / "build/tests/bench/pubsub_load"))
    parser.add_argument("--kiwi-option", nargs=2, action="append", default=[], metavar=("KEY", "VALUE"))
    parser.add_argument("--dir", help="where the data folders go (default: the temporary folder)")
    parser.add_argument("--only", default="", help="parts, separated by commas")
    parser.add_argument("--commands", default="", help="those of the part types to measure, separated by commas")
    parser.add_argument("--against", metavar="OLD_BINARY", help="compare with an older build of Kiwi")
    parser.add_argument("--rounds", type=int, help=f"default: 5, with --against {against.ROUNDS}")
    parser.add_argument("--seconds", type=float, default=4)
    parser.add_argument("--stall-seconds", type=float, default=300)
    parser.add_argument("--quick", action="store_true", help="1 round of 1 s; writes no document")
    args = parser.parse_args()
    args.rounds = args.rounds or (against.ROUNDS if args.against else 5)
    if args.quick:
        args.rounds, args.seconds = 1, 1.0

    load = os.getloadavg()[0]  # what else the machine is doing
    bench = Bench(args)
    if args.against:
        return 0 if bench.against() else 1
    parts = {"get": bench.get, **{f"set-{k}": (lambda k=k: bench.set(k)) for k in CLASSES},
             "mixed": bench.mixed, "types": bench.types, "ten-million": bench.ten_million,
             "blocking": bench.blocking, "eviction": bench.eviction, "pubsub": bench.pubsub, "memory": bench.memory,
             "elements": bench.elements, "scripts": bench.scripts, "restart": bench.restart,
             "recovery": bench.recovery, "stalls": bench.stalls}
    chosen = [p for p in parts if not args.only or any(p.startswith(o) for o in args.only.split(","))]
    if not chosen:
        parser.error(f"--only: there are {', '.join(parts)}")
    for part in chosen:
        parts[part]()
    if not args.quick and args.kiwi_binary != "redis":
        RESULTS.parent.mkdir(parents=True, exist_ok=True)
        known = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
        for name in list(known):
            if not args.commands and any(name == p or name.startswith(p + " ") for p in chosen):
                del known[name]
        conditions = {"rounds": args.rounds, "seconds": args.seconds, "load": round(load, 1)}
        measured = {name: {"date": time.strftime("%Y-%m-%d"), **conditions, "figures": figures}
                    for name, figures in bench.results.items()}
        RESULTS.write_text(json.dumps({**known, **measured}, indent=1))
        report.write(paths.ROOT / "docs" / "performance.md", measured)
    return 0


if __name__ == "__main__":
    sys.exit(main())
