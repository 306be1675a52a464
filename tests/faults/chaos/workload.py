"""The clients of a chaos run. Each records its requests, their times and their replies (history.h).

A client has one connection to a random node, and switches nodes after an error or at random. Key names change every
EPOCH_SECONDS, so that each key's history stays short enough to check. No value is written twice, so that a read
identifies the write that it saw.

Some connections use bounded reads. Such a read may see any state between its start minus the bound and its reply. So it
is recorded with that earlier start, and checked like all other reads.
"""
import json
import pathlib
import random
import time
from concurrent.futures import ThreadPoolExecutor

from testing.certificates import context_of
from testing.resp import Client, RespError, encode
from testing.shards import key_slot
from testing.wait import wait_until

EPOCH_SECONDS = 5
ACCOUNTS = 4
TOTAL = 400
BUCKETS_A_SECOND = 10
TIMEOUT_SECONDS = 1.5
LATE_MS = 3000  # Allows for elections, pauses and slow clocks.

# family: (share of the operations, keys an epoch, {operation: share})
FAMILIES = {
    "r": (35, 10, {"GET": 40, "SET": 25, "SETNX": 10, "DEL": 5, "CAS": 20}),
    "c": (20, 6, {"INCR": 60, "GET": 30, "DEL": 5, "CAS": 5}),
    "l": (15, 5, {"APPEND": 50, "GET": 40, "DEL": 10}),
    "bank": (15, 3, {"GET": 45, "CAS": 55}),
    "t": (15, 24, {"GET": 65, "SETPX": 30, "DEL": 5}),
}


# Writes the ARGV after the first #KEYS if those match the keys' values. Returns 1 if it wrote, and else 0.
SWAP = """
  for i = 1, #KEYS do
    local value = redis.call('GET', KEYS[i])
    if (value and '=' .. value or 'nil') ~= ARGV[i] then return 0 end
  end
  redis.call('MSET', unpack(ARGV, #KEYS + 1))
  return 1
"""
LIBRARY = f"#!lua name=chaos\nredis.register_function('swap', function(KEYS, ARGV) {SWAP} end)"
SCRIPT_SHARE = 0.4  # The share of conditional writes that use a script. The others use a transaction.

BOUNDS_MS = (20, 200, 1000)  # The staleness bounds of weak reads.
MISDIRECTED_SHARE = 0.2  # The share of a cluster client's writes that go to any node of their shard.
ANY_SHARE = 0.25  # The share of weak reads that have no staleness bound.


class Unanswered(Exception):
    """The outcome of a request is unknown: it got no reply, or the reply says so."""


def now_us():
    return time.monotonic_ns() // 1000


def value_text(value):
    if value is None:
        return "nil"
    return "=" + "".join(chr(b) if 33 <= b <= 126 and b != 37 else f"%{b:02X}" for b in value)


def least_life_us(life_ms, slack_ms):
    """Returns how long a key with this TTL must exist. `slack_ms` is None if the clocks may drift without limit."""
    return 0 if slack_ms is None else max(0, int(life_ms * 0.9) - slack_ms) * 1000


def pick(chance, shares):
    return chance.choices(list(shares), list(shares.values()))[0]


def outcome_of(result):
    """Classifies a result in the history's notation."""
    return "unknown" if result == "?" else "refused" if result[0] == "!" else "answered"


class Recorder:
    """One thread's part of the history, and its statistics."""

    def __init__(self, path, client_id):
        self.out = open(path, "w", buffering=1 << 16)
        self.client_id = client_id
        self.counts = {"answered": 0, "unknown": 0, "refused": 0}
        self.errors = {}  # Counts by error code.
        self.answered = {}  # Answered operations by time bucket.
        self.latest = 0

    def write(self, start, key, operation, result):
        end = now_us()
        self.out.write(f"{self.client_id} {start} {'-' if result == '?' else end} {key} {operation} -> {result}\n")
        self.count(outcome_of(result), end)

    def count(self, kind, end):
        self.counts[kind] += 1
        if kind == "answered":
            bucket = end * BUCKETS_A_SECOND // 1_000_000
            self.answered[bucket] = self.answered.get(bucket, 0) + 1

    def error(self, text):
        word = text[:60] if text.startswith(("ERR", "no connection", "READONLY:")) else text.split(" ", 1)[0]
        self.errors[word] = self.errors.get(word, 0) + 1

    def close(self):
        self.out.close()


class ChaosClient:
    def __init__(self, ports, recorder, chance, settings):
        self.ports = ports  # Returns the current client ports of the members.
        self.recorder = recorder
        self.chance = chance
        self.settings = settings
        self.connection = None
        self.uses_left = 0
        self.serial = 0
        self.oldest_us = 0  # How stale this connection's reads may be.

    # ---- the connection

    def connect(self, key, reads):
        """Connects to a node that takes commands for `key`, or only reads with `reads`; raises OSError."""
        if self.connection and self.uses_left > 0:
            self.uses_left -= 1
            return
        self.open(self.chance.choice(self.ports()), self.chance.random() < self.settings["follower_reads"])

    def client_of(self, port):
        host = self.settings.get("hosts", {}).get(port, "127.0.0.1")
        return Client(port, host, timeout=TIMEOUT_SECONDS, tls=context_of(self.settings.get("certificate")))

    def open(self, port, read_only):
        self.disconnect()
        self.connection = self.client_of(port)
        self.uses_left = self.chance.randint(20, 300)
        if read_only:
            reply = self.connection.command("READONLY")  # The node serves the reads itself, through ReadIndex.
            if isinstance(reply, RespError):
                self.recorder.error(f"READONLY: {reply.split(' ', 1)[0]}")
        self.oldest_us = 0
        if self.chance.random() < self.settings["weak_reads"]:
            self.ask_for_less()

    def ask_for_less(self):
        if self.chance.random() < ANY_SHARE:
            level, oldest_us = ("ANY",), None
        else:
            bound_ms = self.chance.choice(BOUNDS_MS)
            slowest = 1 - self.settings["drift_percent"] / 100  # Allows for the drift of a node's clock.
            level, oldest_us = ("BOUNDED", bound_ms), int(bound_ms * 1000 / slowest) + 1000
        reply = self.connection.command("CLIENT", "CONSISTENCY", *level)
        if reply == "OK":
            self.oldest_us = oldest_us
        else:
            self.recorder.error(reply)

    def read_from(self, start):
        """Returns the earliest time whose state a read sent at `start` may see."""
        return 0 if self.oldest_us is None else max(0, start - self.oldest_us)

    def disconnect(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def exchange(self, *commands):
        """Sends the commands and reads all replies. Raises Unanswered on a failure after sending may have begun."""
        try:
            return self.connection.pipeline(commands)
        except (OSError, ValueError) as error:
            self.recorder.error(type(error).__name__)
            self.disconnect()
            raise Unanswered from error

    def result(self, reply, show):
        """Returns the history's notation for a reply. `show` formats replies that are not errors."""
        if not isinstance(reply, RespError):
            return show(reply)
        self.recorder.error(reply)
        return "?" if reply.startswith("UNKNOWN") else "!" + reply.split(" ", 1)[0]

    def do(self, key, operation, command, show):
        start = now_us()
        if operation == "GET":
            start = self.read_from(start)
        try:
            reply, = self.exchange(command)
        except Unanswered:
            self.recorder.write(start, key, operation, "?")
            return None
        self.recorder.write(start, key, operation, self.result(reply, show))
        return reply

    # ---- the operations

    def epoch(self):
        return int((time.monotonic() - self.settings["begin"]) / EPOCH_SECONDS)

    def step(self):
        family = pick(self.chance, {name: share for name, (share, _, _) in FAMILIES.items()})
        _, keys, operations = FAMILIES[family]
        key = f"{family}:{self.epoch()}:{self.chance.randrange(keys)}"
        operation = pick(self.chance, operations)
        self.connect(key, reads=operation == "GET")
        self.serial += 1
        fresh = f"{self.recorder.client_id}.{self.serial}"
        if family == "bank":
            return self.bank(key, operation, fresh)
        if operation == "CAS":
            fresh = str(self.chance.randrange(10**9) * 1000) if family == "c" else fresh
            return self.compare_and_set(key, fresh)

        def ok(reply):
            return "OK" if reply == "OK" else value_text(reply)

        def number(reply):
            return f":{reply}"
        if operation == "GET":
            self.do(key, "GET", ("GET", key), value_text)
        elif operation == "SET":
            self.do(key, f"SET ={fresh}", ("SET", key, fresh), ok)
        elif operation == "SETNX":
            self.do(key, f"SETNX ={fresh}", ("SET", key, fresh, "NX"), ok)
        elif operation == "SETPX":
            self.expiring(key, fresh, ok)
        elif operation == "APPEND":
            self.do(key, f"APPEND ={fresh}", ("APPEND", key, fresh), number)
        else:
            self.do(key, operation, (operation, key), number)

    def expiring(self, key, fresh, ok):
        life_ms = self.chance.randint(100, 1500)
        slack_ms = self.settings["expiry_slack_ms"]  # None if the clocks may drift too much to decide.
        early = least_life_us(life_ms, slack_ms)
        late = 0 if slack_ms is None else (life_ms + slack_ms + LATE_MS) * 1000
        self.do(key, f"SETPX ={fresh} {early} {late}", ("SET", key, fresh, "PX", life_ms), ok)

    def compare_and_set(self, key, fresh):
        start = now_us()
        by_script = self.chance.random() < SCRIPT_SHARE
        try:
            replies = self.exchange(*([] if by_script else [("WATCH", key)]), ("GET", key))
        except Unanswered:
            return
        old = replies[-1]
        self.recorder.write(self.read_from(start), key, "GET", self.result(old, value_text))
        if any(isinstance(reply, RespError) for reply in replies):
            return self.abandon()
        if by_script:
            return self.swap(key, value_text(old), f"={fresh}", ("EVAL", SWAP), {key: old}, (key, fresh))
        self.execute(key, value_text(old), f"={fresh}", ("SET", key, fresh))

    def bank(self, key, operation, fresh):
        """Treats the accounts and a unique tag as one object, which only MSET writes."""
        names = [f"{{{key}}}:{i}" for i in range(ACCOUNTS)] + [f"{{{key}}}:tag"]
        start = now_us()
        transfer = operation == "CAS"
        by_function = self.chance.random() < SCRIPT_SHARE
        watch = [("WATCH", *names)] if transfer and not by_function else []
        try:
            replies = self.exchange(*watch, ("MGET", *names))
        except Unanswered:
            return
        parts = replies[-1]
        self.recorder.write(self.read_from(start), key, "GET", self.result(parts, self.bank_value))
        if not transfer:
            return
        if any(isinstance(r, RespError) for r in replies) or (None in parts and any(parts)):
            return self.abandon()
        if parts[-1] is None:
            new = [TOTAL // ACCOUNTS] * ACCOUNTS
            changed = range(ACCOUNTS)
        else:
            new = [int(p) for p in parts[:-1]]
            changed = self.chance.sample(range(ACCOUNTS), 2)
            amount = self.chance.randint(1, 50)
            new[changed[0]] -= amount
            new[changed[1]] += amount
        command = ["MSET", names[-1], fresh]
        for i in changed:
            command += [names[i], new[i]]
        after = ",".join(map(str, new)) + f",{fresh}"
        if by_function:
            return self.swap(key, self.bank_value(parts), f"={after}", ("FCALL", "swap"),
                             dict(zip(names, parts)), command[1:])
        self.execute(key, self.bank_value(parts), f"={after}", command)

    def bank_value(self, parts):
        """A torn transfer or a wrong sum is a value that nobody wrote, so the checker finds it."""
        if not any(parts):
            return "nil"
        return value_text(b",".join(b"missing" if p is None else p for p in parts))

    def swap(self, key, old, new, call, expected, pairs):
        """Does a conditional write with a script or a function, which compares and writes atomically."""
        values = ["nil" if value is None else b"=" + value for value in expected.values()]
        self.do(key, f"CAS {old} {new}", (*call, len(expected), *expected, *values, *pairs),
                lambda reply: "OK" if reply == 1 else "FAIL")

    def execute(self, key, old, new, command):
        """Sends MULTI, the write and EXEC. The operation takes effect only if no watched key has changed."""
        if self.chance.random() < 0.5:  # Two steps keep the transaction open for a while.
            try:
                reply, = self.exchange(("MULTI",))
            except Unanswered:
                return
            if reply != "OK":
                return self.abandon()
            first = []
        else:
            first = [("MULTI",)]
        start = now_us()
        try:
            replies = self.exchange(*first, command, ("EXEC",))
        except Unanswered:
            return self.recorder.write(start, key, f"CAS {old} {new}", "?")
        if first and replies[0] != "OK":  # The write then ran outside the transaction.
            self.recorder.write(start, key, f"SET {new}", self.result(replies[1], lambda r: "OK"))
            return self.abandon()

        def show(reply):
            return "FAIL" if reply is None else "OK"
        done = replies[-1]
        inner = done[0] if isinstance(done, list) and done and isinstance(done[0], RespError) else done
        self.recorder.write(start, key, f"CAS {old} {new}", self.result(inner, show))

    def abandon(self):
        """Gives up the connection, because the state of its transaction is unknown."""
        self.disconnect()


class ClusterClient(ChaosClient):
    """Sends each operation to the shard that owned its key when the client last looked, as cluster clients do."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.ranges = []  # The reply to CLUSTER SLOTS.
        self.idle = {}  # Maps ports to (connection, oldest_us).
        self.port = None

    def connect(self, key, reads):
        if self.connection:
            self.idle[self.port], self.connection = (self.connection, self.oldest_us), None
        if not self.ranges:
            with self.client_of(self.chance.choice(self.ports())) as client:
                reply = client.command("CLUSTER", "SLOTS")
            self.ranges = reply if isinstance(reply, list) else []
        ranges, self.ranges = self.ranges, []  # The map is kept only if connecting succeeds.
        nodes = next((nodes for first, last, *nodes in ranges if first <= key_slot(key) <= last), None)
        if not nodes:
            raise ConnectionError("no node has the slot")
        any_node = self.chance.random() < (self.settings["follower_reads"] if reads else MISDIRECTED_SHARE)
        self.port = (self.chance.choice(nodes) if any_node else nodes[0])[1]
        self.connection, self.oldest_us = self.idle.pop(self.port, (None, 0))
        if not self.connection or self.chance.random() < 0.01:
            self.open(self.port, read_only=True)
        self.ranges = ranges

    def result(self, reply, show):
        if isinstance(reply, RespError):
            self.ranges = []
        return super().result(reply, show)


def new_client(client_id, ports, settings):
    """Returns a client that writes its history into settings["folder"]. `ports` is padded with zeros."""
    kind = ClusterClient if settings.get("sharded") else ChaosClient
    return kind(lambda: [port for port in ports[:] if port],
                Recorder(f"{settings['folder']}/history.{client_id}", client_id),
                random.Random(f"{settings['seed']}-{client_id}"), settings)


def run_threads(process, threads, ports, settings, stop):
    """Runs the threads of one client process until stop.is_set().

    settings["roles"], if present, holds one class of listener_workload.py for each client, which then takes its steps.
    """
    def live(thread):
        number = process * threads + thread
        client = new_client(number + 1, ports, settings)
        recorder, chance = client.recorder, client.chance
        actor = settings["roles"][number](client, stop) if "roles" in settings else client
        while not stop.is_set():
            try:
                actor.step()
                if settings["pace"]:
                    time.sleep(chance.expovariate(settings["pace"]))
            except OSError:  # nothing was sent
                client.disconnect()
                recorder.error("no connection")
                time.sleep(0.02)
            if recorder.counts["refused"] and recorder.counts["refused"] != recorder.latest:
                recorder.latest = recorder.counts["refused"]
                time.sleep(0.01)
        client.disconnect()
        recorder.close()
        return recorder.counts, recorder.errors, recorder.answered

    with ThreadPoolExecutor(threads) as pool:
        results = list(pool.map(live, range(threads)))
    totals = {"counts": {}, "errors": {}, "answered": {}}
    for parts in results:
        for name, part in zip(totals, parts):
            for key, count in part.items():
                totals[name][key] = totals[name].get(key, 0) + count
    pathlib.Path(f"{settings['folder']}/figures.{process}.json").write_text(json.dumps(totals))


def read_back(nodes, keys, path):
    """Reads every key through every node at the end. Each node counts as one more client."""
    for node in nodes:
        recorder = Recorder(f"{path}.{node.port}", 100000 + node.port)
        for start in range(0, len(keys), 200):
            part = keys[start:start + 200]

            def read():
                try:
                    return read_keys(node, [names for _, names in part])
                except OSError:
                    return None
            asked, replies = wait_until(f"node {node.id} answers its final reads", read, 60, 0.1)
            for (key, names), reply in zip(part, replies):
                if len(names) > 1:
                    recorder.write(asked, key, "GET", ChaosClient.bank_value(None, reply))
                else:
                    recorder.write(asked, key, "GET", value_text(reply))
        recorder.close()


def read_keys(node, all_names):
    """Returns (start time, replies), or None if there was no leader."""
    with node.client(timeout=30) as client:
        client.command("READONLY")
        asked = now_us()
        client.send(b"".join(encode("MGET", *names) if len(names) > 1 else encode("GET", *names)
                             for names in all_names))
        replies = [client.read() for _ in all_names]
    refused = [r for r in replies if isinstance(r, RespError)]
    if any(not r.startswith(("LOADING", "UNKNOWN")) for r in refused):
        raise RuntimeError(f"node {node.id} refuses a read after the run: {refused[0]}")
    return None if refused else (asked, replies)


def all_keys(seconds):
    """Returns (key in the history, key names in the server) for all epochs of a run."""
    keys = []
    for epoch in range(int(seconds / EPOCH_SECONDS) + 1):
        for family, (_, count, _) in FAMILIES.items():
            for i in range(count):
                key = f"{family}:{epoch}:{i}"
                names = ([f"{{{key}}}:{n}" for n in [*range(ACCOUNTS), "tag"]] if family == "bank" else [key])
                keys.append((key, names))
    return keys
