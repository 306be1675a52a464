"""Sends the same random commands to Kiwi and to the reference server, and compares the replies.

Commands come in pipelines, and many are malformed. Replies whose order or content is unspecified (KEYS, SCAN, HGETALL,
RANDOMKEY, HRANDFIELD) are compared as sets or by their invariants. Times to live may differ by TIME_SLACK_MS.
"""
import re
import socket
import time

from testing import valkey_changes
from testing.command_generator import COUNTED_KEYS, DISTANCES, Generator
from testing.resp import TIMEOUT_SECONDS, encode

BATCH = 50  # This many commands form one pipeline.
TIME_SLACK_MS = 3000
LONG_FRACTION = re.compile(rb"-?\d+\.\d{6,}(e[+-]\d+)?")

# LOLWUT reads no key, so Kiwi does not flag it as a read, which would wait for linearizability.
# FAILOVER waits for other nodes, which it cannot inside MULTI.
# CLUSTER REPLICATE and SCRIPT DEBUG take more arguments in Valkey 9.1.
# ACL SETUSER and DELUSER reach all nodes by themselves, so no tip tells clients to repeat them.
DESCRIBED_OTHERWISE = {b"failover", b"lolwut", b"cluster|replicate", b"script|debug", b"acl|setuser", b"acl|deluser"}


# Kiwi lacks these fields. Most describe Valkey's threads, its event loop or its hash tables.
INFO_LEFT_OUT = re.compile("main_thread|eventloop_|io_threaded_|hashtable_rehashing|allocator_muzzy|listener0|"
                           "total_watched_keys")

INFO_FREE_FORM = re.compile("redis_build_id|run_id|master_replid|executable|config_file|os$|mem_allocator|"
                            "(cmdstat|errorstat|latency_percentiles)_")


class Error(str):
    """An error reply."""


class Client:
    def __init__(self, port, resp):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb", buffering=1 << 20)
        if resp == 3:
            self.call("HELLO", "3")

    def send(self, commands):
        self.socket.sendall(b"".join(encode(*args) for args in commands))

    def has_reply(self):
        """Returns true if a reply has begun to arrive."""
        self.socket.setblocking(False)
        arrived = bool(self.file.peek(1))
        self.socket.settimeout(TIMEOUT_SECONDS)
        return arrived

    def read(self):
        line = self.file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("the server closed the connection")
        kind, rest = line[:1], line[1:-2]
        if kind == b"+":
            return "+" + rest.decode("latin1")
        if kind == b"-":
            return Error(rest.decode("latin1"))
        if kind == b":":
            return int(rest)
        if kind == b"$":
            size = int(rest)
            return None if size < 0 else self.file.read(size + 2)[:-2]
        if kind == b"=":  # a verbatim string: its format, a colon, the text
            return self.file.read(int(rest) + 2)[4:-2]
        if kind in (b"*", b"~", b">"):
            size = int(rest)
            return None if size < 0 else [self.read() for _ in range(size)]
        if kind == b"%":
            return {"map": [(self.read(), self.read()) for _ in range(int(rest))]}
        if kind == b"_":
            return None
        if kind == b",":
            return ("double", rest)
        if kind == b"#":
            return ("bool", rest)
        raise ValueError("unknown reply %r" % line)

    def call(self, *args):
        self.send([args])
        return self.read()


def flat_pairs(reply):
    if isinstance(reply, dict):
        return sorted(reply["map"])
    if reply and isinstance(reply[0], list):
        return sorted(tuple(pair) for pair in reply)
    return sorted(zip(reply[::2], reply[1::2]))


def comparable_scores(reply):
    """Valkey keeps the sign of a zero in one of its two encodings, and now and then prints a needless digit."""
    if isinstance(reply, (list, tuple)):
        return type(reply)(comparable_scores(part) for part in reply)
    if isinstance(reply, bytes) and LONG_FRACTION.fullmatch(reply):
        return repr(float(reply)).encode()
    return b"0" if reply == b"-0" else reply


def without_count(value):
    """Normalizes a string, because Valkey caches the result of PFCOUNT in a HyperLogLog."""
    return value[:8] + value[16:] if value and value.startswith(b"HYLL") else value


def without_times(reply, before=None):
    """Normalizes a stream's description: delivery times differ, and Kiwi has no radix tree."""
    if isinstance(reply, dict):
        reply = [part for pair in reply["map"] for part in pair]
    if isinstance(reply, list):
        return [without_times(part, reply[i - 1] if i else None) for i, part in enumerate(reply)]
    is_time = isinstance(reply, int) and reply > 10**12
    varies = before in (b"idle", b"inactive", b"active-time", b"radix-tree-keys", b"radix-tree-nodes")
    return "any" if is_time or varies else reply


def without_lag(reply, before=None):
    """Normalizes a stream's description for Valkey, which has faults in these fields. Kiwi follows Redis 8.8."""
    if isinstance(reply, list):
        return [without_lag(part, reply[i - 1] if i else None) for i, part in enumerate(reply)]
    return "any" if before in (b"lag", b"entries-read") else reply


def rounded_scores(reply):
    """Normalizes stored distances, because the last bit of a sine differs between C libraries."""
    if isinstance(reply, (list, tuple)):
        return type(reply)(map(rounded_scores, reply))
    try:
        return b"%.12g" % float(reply)
    except ValueError:
        return reply


def same_sorted(args, kiwi, redis):
    """Handles SORT, whose order is unspecified for equal elements and without sorting."""
    options = [arg.lower() for arg in args[2:]]
    by = [args[2:][i + 1] for i, option in enumerate(options[:-1]) if option == b"by"]
    if kiwi != redis and not by and b"alpha" in options and isinstance(redis, list):
        # Valkey uses strcoll, for which elements are equal if they differ only after a NUL.
        kiwi, redis = ([each and each.partition(b"\0")[0] for each in reply] for reply in (kiwi, redis))
    if kiwi == redis or not by or (all(b"*" in pattern for pattern in by) and b"alpha" not in options):
        return kiwi == redis
    return len(kiwi) == len(redis) if b"limit" in options else sorted(kiwi, key=repr) == sorted(redis, key=repr)


def close(a, b, slack):
    return a == b or (a > 0 and b > 0 and abs(a - b) <= slack)


def same(args, kiwi, redis):
    """Returns true if the replies agree in everything that the command guarantees."""
    if isinstance(kiwi, Error) and valkey_changes.explains(args, kiwi, redis):
        return True
    if type(kiwi) is not type(redis):
        return False
    if isinstance(kiwi, Error) or kiwi is None:
        return kiwi == redis
    name = args[0].lower()
    if name.startswith((b"z", b"bz", b"geo", b"eval")):
        kiwi, redis = comparable_scores(kiwi), comparable_scores(redis)
    if name in (b"keys", b"hkeys", b"hvals", b"smembers", b"sinter", b"sunion", b"sdiff", b"spop"):
        return sorted(kiwi) == sorted(redis)
    if name in (b"sort", b"sort_ro") and isinstance(kiwi, list):
        return same_sorted(args, kiwi, redis)
    if name == b"hgetall":
        return flat_pairs(kiwi) == flat_pairs(redis)
    if name in (b"scan", b"hscan", b"sscan", b"zscan"):
        # One step is comparable only if it is a whole scan. Longer scans are compared with the contents.
        cursor = args[1 if name == b"scan" else 2]
        if cursor.strip(b"-+0") or kiwi[0] != b"0" or redis[0] != b"0":
            return True
        has_pairs = name in (b"hscan", b"zscan") and not {b"NOVALUES", b"NOSCORES"} & set(args)
        if has_pairs and name == b"zscan":  # Valkey prints 17 digits unless the set is packed.
            return [(m, float(score)) for m, score in flat_pairs(kiwi[1])] == \
                [(m, float(score)) for m, score in flat_pairs(redis[1])]
        whole = flat_pairs if has_pairs else sorted
        return whole(kiwi[1]) == whole(redis[1])
    if name in (b"randomkey", b"dump"):
        return True
    if name in (b"hrandfield", b"srandmember", b"zrandmember"):
        return not isinstance(kiwi, list) or len(kiwi) == len(redis)
    if name == b"xinfo":
        return without_lag(without_times(kiwi)) == without_lag(without_times(redis))
    if name == b"xpending" and kiwi and isinstance(kiwi[0], list):
        return [row[:2] + row[3:] for row in kiwi] == [row[:2] + row[3:] for row in redis]
    if name in (b"ttl", b"expiretime"):
        return close(kiwi, redis, TIME_SLACK_MS // 1000)
    if name in (b"pttl", b"pexpiretime"):
        return close(kiwi, redis, TIME_SLACK_MS)
    if name == b"object":
        sub = args[1].lower() if len(args) > 1 else b""
        if sub == b"encoding":
            # Valkey keeps what INCRBYFLOAT and RESTORE wrote as text even where it is an integer.
            # Kiwi packs shorter lists.
            return (kiwi == redis or {kiwi, redis} <= {b"int", b"embstr", b"raw"} or
                    (kiwi, redis) == (b"quicklist", b"listpack"))
        if sub in (b"help", b"refcount", b"idletime", b"freq"):
            return True
    if name == b"dbsize":
        return True  # Valkey also counts expired keys that were not accessed since.
    return kiwi == redis


def walk(client, command, *options):
    cursor, elements = b"0", []
    while True:
        reply = client.call(*command, cursor, *options)
        if isinstance(reply, Error):
            return reply
        elements += reply[1]
        cursor = reply[0]
        if cursor == b"0":
            return elements


def describe_stream(client, key):
    return without_lag(without_times(client.call("XINFO", "STREAM", key, "FULL", "COUNT", "0")))


def contents(client):
    """Returns the contents of the first databases as {(db, key): (type, value, expiry)}."""
    everything = {}
    for db in range(4):
        client.call("SELECT", db)
        keys = set(walk(client, ["SCAN"], "COUNT", 100))
        if keys != set(client.call("KEYS", "*")):
            everything[db, "SCAN and KEYS differ"] = (sorted(keys),)
        for key in keys:
            kind = client.call("TYPE", key)
            if kind == "+string":
                value = client.call("GET", key)
                value = without_count(value) if key in COUNTED_KEYS else value
            elif kind == "+set":
                value = sorted(client.call("SMEMBERS", key))
                if sorted(set(walk(client, ["SSCAN", key], "COUNT", 7))) != value:
                    value = "SSCAN and SMEMBERS differ"
            elif kind == "+zset":
                value = comparable_scores(client.call("ZRANGE", key, "0", "-1", "WITHSCORES"))
                value = rounded_scores(value) if key == DISTANCES else value
                if len(walk(client, ["ZSCAN", key], "COUNT", 7)) < 2 * client.call("ZCARD", key):
                    value = "ZSCAN and ZRANGE differ"
            elif kind == "+stream":
                value = describe_stream(client, key)
            elif kind == "+list":
                value = client.call("LRANGE", key, "0", "-1")
            else:
                value = flat_pairs(client.call("HGETALL", key))
                walked = walk(client, ["HSCAN", key], "COUNT", 7)
                if sorted(set(zip(walked[::2], walked[1::2]))) != value:
                    value = "HSCAN and HGETALL differ"
            everything[db, key] = (kind, value, client.call("PEXPIRETIME", key))
    return everything


def fields(reply):
    """A map reply, or the flat array that RESP2 makes of it, as a dict."""
    pairs = reply["map"] if isinstance(reply, dict) else zip(reply[::2], reply[1::2])
    return {key: value for key, value in pairs}


def command_info(reply, added_flags=lambda name: set()):
    """Returns the parts of a COMMAND INFO entry that must agree, by name, including those of subcommands."""
    if reply is None:
        return {}
    name, arity, flags, first, last, step, categories, tips, specs, subcommands = reply
    keys = []
    for spec in map(fields, specs):
        parts = [fields(spec[part]) for part in (b"begin_search", b"find_keys")]
        keys.append((sorted(spec[b"flags"]), [(p[b"type"], fields(p[b"spec"])) for p in parts]))
    flags = {flag[1:] for flag in flags} | added_flags(name.decode())
    info = {name: (arity, sorted(flags), first, last, step, sorted(categories), sorted(tips), keys)}
    for sub in subcommands:
        info.update(command_info(sub, added_flags))
    return info


def shape(value):
    """Returns the shape of a value, with 0 for digits and a for letters. 0B and 1.50K both give 0a."""
    return re.sub("^0[.]0a$", "0a", re.sub("[A-Za-z]+", "a", re.sub("[0-9]+", "0", value.lstrip("-"))))


def info_shapes(client):
    """The fields of INFO everything, each with the shape of its value."""
    text = client.call("INFO", "everything").decode()
    text = re.sub(r",keys_with_volatile_items=\d+", "", text)  # Valkey 9 has added this count.
    fields = [line.split(":", 1) for line in text.splitlines() if ":" in line]
    return {name: shape(value) for name, value in fields}


class Comparison:
    """Connections to both servers in protocol version `resp`. The first difference raises an AssertionError."""

    def __init__(self, kiwi, redis, resp):
        self.kiwi = Client(kiwi.port, resp)
        self.redis = Client(redis.port, resp)
        self.history = []

    def both(self, *args):
        self.kiwi.call(*args)
        self.redis.call(*args)

    def reset(self):
        self.both("FLUSHALL")
        self.both("SELECT", 0)
        self.history = []

    def report(self, what, kiwi, redis, key=None):
        """Prints the earlier commands on `key`, and raises."""
        for args in self.history:
            if key in args or (key and args[0].lower() in (b"select", b"move")):
                print(shorten(args))
        raise AssertionError(f"{what}\n  kiwi:  {shorten(kiwi)}\n  redis: {shorten(redis)}")

    def run_batch(self, commands):
        self.kiwi.send(commands)
        self.redis.send(commands)
        for args in commands:
            kiwi, redis = self.kiwi.read(), self.redis.read()
            self.history.append(args)
            key_index = 2 if args[0].lower() == b"object" else 1
            key = args[key_index] if len(args) > key_index else None
            # Valkey's SORT converts a sorted set, although it only reads it.
            if (kiwi, redis) == (b"listpack", b"skiplist") and self.was_sorted(key):
                continue
            if not same(args, kiwi, redis):
                self.report(shorten(args), kiwi, redis, key)

    def was_sorted(self, key):
        return any(args[0].lower() in (b"sort", b"sort_ro") and args[1:2] == [key] for args in self.history)

    def compare_contents(self):
        kiwi, redis = contents(self.kiwi), contents(self.redis)
        for place in sorted(set(kiwi) | set(redis), key=repr):
            a, b = kiwi.get(place), redis.get(place)
            if a == b or (a and b and len(a) == 3 and a[:2] == b[:2] and
                          close(a[2], b[2], TIME_SLACK_MS)):
                continue
            self.report("content of %r" % (place,), a, b, place[1])

    def exchange_dumps(self):
        """Checks that each server restores the other's DUMP to the same value."""
        for db in range(3):
            self.both("SELECT", db)
            for key in sorted(self.redis.call("KEYS", "*")):
                for source, target in ((self.kiwi, self.redis), (self.redis, self.kiwi)):
                    reply = target.call("RESTORE", "dumped", 0, source.call("DUMP", key), "REPLACE")
                    if reply != "+OK":
                        self.report("RESTORE of %r" % key, reply, "+OK")
                for client in (self.kiwi, self.redis):
                    kind = client.call("TYPE", "dumped")
                    if kind == "+stream":
                        a, b = (describe_stream(client, name) for name in (key, "dumped"))
                        if a != b:
                            self.report("the restored stream %r" % key, a, b)
                        continue
                    read = {"+string": "GET %s", "+list": "LRANGE %s 0 -1"}.get(kind, "HGETALL %s").split()
                    a, b = (client.call(*(name if word == "%s" else word for word in read))
                            for name in (key, "dumped"))
                    if kind == "+string" and key in COUNTED_KEYS:
                        a, b = without_count(a), without_count(b)
                    if a != b and (kind in ("+string", "+list") or flat_pairs(a) != flat_pairs(b)):
                        self.report("value of the restored %r" % key, a, b)
            self.both("DEL", "dumped")

    def compare_command_info(self):
        """Checks that both servers describe their common commands alike."""
        names = self.kiwi.call("COMMAND", "LIST")
        for name in sorted(names):
            kiwi = command_info(self.kiwi.call("COMMAND", "INFO", name)[0])
            redis = command_info(self.redis.call("COMMAND", "INFO", name)[0], valkey_changes.added_flags)
            for full_name in sorted(set(kiwi) & set(redis) - DESCRIBED_OTHERWISE):
                if kiwi[full_name] != redis[full_name]:
                    self.report("COMMAND INFO of %s" % full_name.decode(), kiwi[full_name],
                                redis[full_name])

    def compare_info(self):
        """Checks that Kiwi has each INFO field of Valkey, with the same name and shape."""
        for client in (self.kiwi, self.redis):
            client.call("SET", "some", "key")
        kiwi, redis = info_shapes(self.kiwi), info_shapes(self.redis)
        for name in sorted(name for name in redis if not INFO_LEFT_OUT.search(name)):
            if name not in kiwi:
                self.report("INFO", "no field " + name, redis[name])
            elif kiwi[name] != redis[name] and not INFO_FREE_FORM.match(name):
                self.report("INFO's field " + name, kiwi[name], redis[name])

    def compare_random_commands(self, seed, count):
        """Compares the replies to `count` commands, and from time to time all data."""
        generator = Generator(seed)
        self.reset()
        for batch in range(1, count // BATCH + 1):
            self.run_batch([generator.command() for _ in range(BATCH)])
            if batch % 40 == 0:
                self.expire_soon(generator)
                self.compare_contents()
                self.exchange_dumps()
                self.reset()
        self.compare_contents()

    def expire_soon(self, generator):
        """Checks that both servers drop keys with short times to live once they have expired."""
        keys = [generator.key() for _ in range(6)]
        commands = [[b"SET", key, b"x", b"PX", b"20"] for key in keys[:3]]
        commands += [[b"PEXPIRE", key, b"20"] for key in keys[3:]]
        self.run_batch(commands)
        time.sleep(0.04)
        self.run_batch([generator.one([b"GET", key], [b"EXISTS", key], [b"SETNX", key, b"1"],
                                      [b"APPEND", key, b"a"], [b"HSETNX", key, b"f", b"v"],
                                      [b"RENAME", key, b"k0"], [b"PERSIST", key], [b"KEYS", b"*"],
                                      [b"SET", key, b"1", b"XX"], [b"DEL", key], [b"PTTL", key],
                                      [b"COPY", key, b"k1"], [b"MOVE", key, b"1"])
                        for key in keys for _ in range(2)])


def shorten(value, limit=400):
    text = repr(value)
    return text if len(text) <= limit else text[:limit] + "… (%d)" % len(text)
