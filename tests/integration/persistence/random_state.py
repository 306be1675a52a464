"""Drives a server into unusual states: rare options, extreme values, changed limits, mutated RESTORE payloads."""
import functools

from matrix import commands, sizes
from testing import command_generator as names
from testing.command_generator import Generator
from testing.contexts import LIBRARY
from testing.resp import ok
from testing.wait import wait_until

TOP = 2 ** 64 - 1
LIMITS = {"hash-max-listpack-entries": (0, 2, 512), "hash-max-listpack-value": (0, 8, 64, 100_000),
          "set-max-intset-entries": (0, 2, 512, 100_000), "zset-max-listpack-entries": (0, 2, 128, 100_000),
          "zset-max-listpack-value": (0, 8, 64, 100_000), "hll-sparse-max-bytes": (0, 30, 3000),
          "set-max-listpack-entries": (0, 2, 128, 100_000), "set-max-listpack-value": (0, 8, 64, 100_000),
          "stream-node-max-entries": (0, 1, 2, 3, 100), "stream-node-max-bytes": (0, 1, 60, 4096)}
# These commands would end the state, or talk to another server.
LEFT_OUT = {"flushall", "flushdb", "migrate"}
# The script stores what a read returns, so that a difference in its order becomes one in the data.
STORE_REPLY = "redis.call('SET', 'reply:' .. redis.sha1hex(cjson.encode(redis.pcall(unpack(ARGV)))), 1)"


class DenseStreams(Generator):
    """Draws stream ids from a small range, so that they meet deleted entries and each other."""

    def stream_id(self):
        if self.chance(0.01):
            return self.one(b"%d-%d" % (TOP, TOP), b"%d-0" % TOP, b"3-%d" % TOP, b"%d-1" % 2 ** 63, b"0-0")
        return b"%d-%d" % (self.random.randrange(7), self.chance(0.1))

    new_stream_id = stream_id

    def stream_edit(self, key):
        count, at = self.one(0, 1, 2, 2 ** 63 - 1), self.stream_id()
        add, delete = ["XADD", key, at, self.one("f", ""), "v"], ["XDEL", key, *self.some(self.stream_id, 3)]
        return self.one(add, add, add, add, add, delete, delete, ["XTRIM", key, "MINID", at], ["XSETID", key, at],
                        ["XSETID", key, at], ["XSETID", key, at, "ENTRIESADDED", count],
                        ["XGROUP", "SETID", key, "g0", at, "ENTRIESREAD", count])

    def command(self):
        if self.chance(0.3):
            edit = self.stream_edit(self.random.choice(names.STREAM_KEYS))
            return [part if isinstance(part, bytes) else str(part).encode() for part in edit]
        return super().command()


@functools.cache
def crc_of_byte(value):
    for _ in range(8):
        value = value >> 1 ^ (0x95AC9329AC4BC9B5 if value & 1 else 0)
    return value


def sealed(body):
    """Appends the CRC-64 that ends a DUMP payload."""
    crc = 0
    for byte in body:
        crc = crc_of_byte(crc & 0xff ^ byte) ^ crc >> 8
    return bytes(body) + crc.to_bytes(8, "little")


class StateBuilder:
    """Sends random writes to one server. The matrix supplies a call of every write in the command table."""

    def __init__(self, client, seed):
        self.client = client
        self.generator = DenseStreams(seed)
        self.random = self.generator.random
        table = [command for command in commands.read_table(client, client) if "write" in command.flags]
        self.writes = {command.name.split("|")[0].encode() for command in table}
        self.calls = [commands.Calls(command, 1) for command in table if command.name not in LEFT_OUT]
        self.accepted_mutations = 0

    def build(self, count):
        """Sends `count` commands of all families, and about as many that edit streams or restore payloads."""
        for _ in range(count // 100):
            self.client.pipeline([self.command() for _ in range(100)])
            # Later commands would undo most rare states of a stream, so some streams stay as they are.
            kept = [b"kept:%d" % self.random.randrange(1 << 32) for _ in range(4)]
            self.client.pipeline([self.generator.stream_edit(key) for key in kept for _ in range(25)])
            self.restore_mutated([self.generator.key() for _ in range(12)] + kept[:2] * 4)
            self.client.pipeline([self.generator.stream_edit(key) for key in kept[:2] for _ in range(4)])
        self.wait_for_field_removal()
        ok(self.client.command("SELECT", 0))
        self.add_expiring_fields()
        self.add_producers_and_released_entries()

    def add_producers_and_released_entries(self):
        one, key = self.generator.one, "redis-8"
        self.client.pipeline([("XGROUP", "CREATE", key, "g", 0, "MKSTREAM"), ("XCFGSET", key, "IDMP-MAXSIZE", 70)])
        ids = self.client.pipeline([("XADD", key, *one(["IDMP", one("p", "q"), self.random.randrange(200)],
                                                       ["IDMPAUTO", "p"]), "*", "f", i % 50) for i in range(300)])
        self.client.command("XREADGROUP", "GROUP", "g", "c", "COUNT", 100, "STREAMS", key, ">")
        self.client.pipeline([("XNACK", key, "g", one("SILENT", "FAIL", "FATAL"), "IDS", 1, entry, "FORCE")
                              for entry in self.random.sample(ids, 90)])

    def add_expiring_fields(self):
        """Makes hashes in which some fields expire, but not while a test runs."""
        for size in 1, 20, 700:
            key, fields = b"expiring:%d" % size, [b"f%d" % i for i in range(size)]
            self.client.pipeline([self.generator.one(
                ["HSET", key, field, ""], ["HSETEX", key, "EX", self.random.randrange(10 ** 6, 10 ** 7), "FIELDS", 1,
                                           field, field], ["HGETDEL", key, "FIELDS", 1, self.random.choice(fields)])
                for field in fields] + [["HSETEX", key, "PXAT", 2 ** 62, "FIELDS", 1, "last", 1]])

    def wait_for_field_removal(self):
        """A mutated payload can hold expired fields. The state changes until the server has removed them."""
        for db in range(16):
            for key in self.client.pipeline([("SELECT", db), ("SCAN", 0, "COUNT", 10 ** 6, "TYPE", "hash")])[1][1]:
                wait_until("the expired fields are removed",
                           lambda k=key: self.client.command("HLEN", k) == len(self.client.command("HKEYS", k)))

    def command(self):
        draw = self.random.random()
        if draw < 0.1:
            return self.random.choice(self.calls).draw(sizes.Size("", 0), False, self.random)
        return self.rare_command() if draw < 0.2 else self.generator.command()

    def rare_command(self):
        """Returns a command that the generator avoids, because two servers would not agree on its result."""
        one, key = self.generator.one, self.generator.key
        limit, stream, number = one(*LIMITS), key(names.STREAM_KEYS), one(0, 1, 2 ** 63 - 1)
        text = self.generator.value().hex()
        return one(
            ["CONFIG", "SET", limit, one(*LIMITS[limit])], ["SPOP", key(names.SET_KEYS), one(1, 2, 40)],
            ["XADD", stream, "*", "", ""] if self.generator.chance(0.1) else ["DEL", stream],
            ["XGROUP", "CREATE", stream, "", "$", "MKSTREAM", "ENTRIESREAD", number],
            ["XCLAIM", stream, one("g0", ""), "", 0, self.generator.stream_id(), "FORCE", "RETRYCOUNT", number,
             one("TIME", "IDLE"), number, "LASTID", self.generator.stream_id()],
            ["PEXPIREAT", key(), 2 ** 63 - 1 - one(0, 1)], ["ZADD", key(names.ZSET_KEYS), "inf", "", "-inf", text],
            [one("RPUSH", "SADD", "APPEND"), key(), b"w" * one(4070, 4096, 20_000)],
            ["ONCE", f"receipt:{text[:2]}", 1_000_000, "INCR", key()], ["SCRIPT", "LOAD", f"return '{text}'"],
            ["FUNCTION", "LOAD", "REPLACE", f"{LIBRARY} --{text}"],
            ["EVAL", STORE_REPLY, 0, *self.unordered_read()], ["EVAL", STORE_REPLY, 0, *self.unordered_read()])

    def unordered_read(self):
        key = self.generator.key
        sets, hashes, zsets = key(names.SET_KEYS), key(names.HASH_KEYS), key(names.ZSET_KEYS)
        return self.generator.one(
            ["SMEMBERS", sets], ["HKEYS", hashes], ["SRANDMEMBER", sets, 3], ["HRANDFIELD", hashes, 3],
            ["ZRANDMEMBER", zsets, 3], ["SSCAN", sets, 0], ["HSCAN", hashes, 0], ["ZSCAN", zsets, 0], ["SCAN", 0],
            ["RANDOMKEY"], ["KEYS", "*"])

    def restore_mutated(self, keys):
        """Changes a few bytes in the payloads of small values, and restores those that the server accepts."""
        restores = []
        for key, payload in zip(keys, self.client.pipeline([("DUMP", key) for key in keys])):
            if payload is None or len(payload) > 1000:
                continue
            body = bytearray(payload[:-8])
            for _ in range(self.random.randrange(1, 3)):
                at = self.random.randrange(len(body) - 2)
                body[at] = self.generator.one(body[at] + 1, body[at] - 1, 0, 0xff, self.random.randrange(256)) % 256
            restores.append(("RESTORE", key, 0, sealed(body), "REPLACE"))
        self.accepted_mutations += self.client.pipeline(restores).count("OK")

    def repeatable_writes(self, count):
        """Returns writes whose results depend only on the data, and not on a server's clock or random numbers."""
        drawn = (self.generator.command() for _ in range(count))
        wanted = self.writes - {b"xclaim", b"xautoclaim", b"spop"} | {b"select"}

        def follows_layout(words):
            """SORT may return a set unsorted, and a restored set has another order."""
            return words[0] == b"sort" and b"by" in words and b"store" not in words
        return [args for args in drawn
                if args[0].lower() in wanted and not follows_layout([word.lower() for word in args])]
