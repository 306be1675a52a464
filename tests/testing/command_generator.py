"""Random commands of all families on keys, valid and malformed, from a seed.

Keys, fields and values come from small pools, so that commands meet on the same keys. Times to live
are far in the future or in the past, so that no reply depends on the clock.
"""
import random
import time

STRING_KEYS = [b"k0", b"k1", b"k2", b"{t}a"]  # Most commands get a key of their own type.
HASH_KEYS = [b"k4", b"k5", b"", b"{t}b"]
SET_KEYS = [b"s0", b"s1", b"s2", b"{t}s"]
ZSET_KEYS = [b"z0", b"z1", b"z2", b"{t}z"]
LIST_KEYS = [b"q0", b"q1", b"q2", b"{t}q"]
HLL_KEYS = [b"p0", b"p1", b"{t}p"]
# The bytes of these HyperLogLogs are not compared, because Valkey caches the result of PFCOUNT in them.
COUNTED_KEYS = [b"c0", b"c1"]
LEX_KEYS = [b"l0", b"l1"]  # Sorted sets with a single score, for which lexicographic ranges are defined.
STREAM_KEYS = [b"x0", b"x0", b"x1", b"{t}x"]
GROUPS = [b"g0", b"g0", b"g1"]
CONSUMERS = [b"c0", b"c1", b"c2", b"7"]
GEO_KEYS = [b"g0", b"g1"]
JSON_KEYS = [b"j0", b"j1"]  # Only the matrix uses these, because the reference has no JSON.
DISTANCES = b"gd"  # where distances are stored
PLACES = [b"0", b"180", b"-180", b"85.05112878", b"-85.05112878", b"85.05112879", b"90", b"181", b"x"]
KEYS = (STRING_KEYS + HASH_KEYS + SET_KEYS + ZSET_KEYS + LIST_KEYS + HLL_KEYS + STREAM_KEYS +
        [b"k3", b"k6", b"k7", b"key\r\nwith\x00bytes"])
FIELDS = [b"f%d" % i for i in range(12)] + [b"", b"1", b"-7", b"long field " * 8]
NUMBERS = [b"0", b"1", b"-1", b"2", b"3", b"5", b"10", b"100", b"-100", b"7", b"-3"]
# Hexadecimal numbers and leading spaces are left out: Valkey 8.1 takes some of them for floats, but 9.1 does not.
ODD_NUMBERS = [b"9223372036854775807", b"-9223372036854775808", b"9223372036854775808", b"1.5",
               b"01", b"+1", b"1 ", b"", b"x", b"-0", b"4294967296", b"2147483648",
               b"-9223372036854775807", b"9223372036854775", b"1e3", b"-"]
FLOATS = [b"0", b"1.5", b"-2.25", b"3.0e3", b"0.1", b"1e10", b"-0", b"5", b"100", b"1e-5",
          b"3.14159", b"1234567890.5"]
ODD_FLOATS = [b"inf", b"-inf", b"nan", b"x", b"", b"1 ", b"1e400", b"1e5000",
              b"1e-400", b"+1.5", b"infinity", b"1e17", b"123456789012345678901234567890"]
PAYLOADS = [bytes.fromhex(text) for text in (  # DUMP payloads: "hello", -12345, two small hashes, and an invalid one.
    "000568656c6c6f0a006372df766534200a", "00c1c7cf0a0067eda236b4db26d0",
    "04010161c30940410179" "79e034000179790a0033a0305944b8db8b",
    "0401016101620a0070cd45b7bce5883a", "04000a00933196c0279295bf")]
FIELD_TYPES = [b"u8", b"i8", b"u1", b"i1", b"i5", b"u13", b"i33", b"u63", b"i64"]
ODD_FIELD_TYPES = [b"u64", b"i65", b"u0", b"8", b"", b"U8", b"i08", b"u-1"]
PATTERNS = [b"*", b"k*", b"k[1-3]", b"k?", b"*t*", b"k[^1]", b"\\k1", b"k1", b"", b"[", b"f*",
            b"*1", b"f[0-4]", b"{t}*"]  # not "**": Valkey lets it match everything but ""


def without_short_lives(args):
    """Rules out times to live that end during the run, because replies would then depend on the clock."""
    name = args[0].lower()
    for i in range(2, len(args)):
        is_time = i == 2 and name in (b"setex", b"psetex", b"expire", b"pexpire", b"restore") or \
            name in (b"set", b"getex") and args[i - 1].lower() in (b"ex", b"px")
        if is_time and args[i].isdigit() and int(args[i]) < 1000000:
            args[i] = b"0"
    return args


def without_long_waits(args):
    """Rules out blocking calls, which would make Valkey, and so the test, wait."""
    at = {b"blpop": -1, b"brpop": -1, b"blmove": -1, b"brpoplpush": -1, b"blmpop": 1}.get(args[0].lower())
    if at is not None and len(args) > 1:
        try:
            seconds = float.fromhex(args[at].decode()) if b"x" in args[at] else float(args[at])
        except ValueError:
            return args
        if 0 <= seconds < 1e-3 or 0.01 < seconds < 1e17:
            args[at] = b"0.001"
    return args


def comparable(args):
    """Changes a command, in a script or outside, so that Kiwi and Valkey can be expected to agree on it."""
    args = without_long_waits(args)
    # A short time to live may expire on only one of the servers.
    if args[0].lower() in (b"xclaim", b"xautoclaim") and len(args) > 4 and args[4].isdigit() and len(args[4]) < 9:
        args[4] = b"0"
    if args[0].lower() == b"xautoclaim":  # Valkey allocates for as many as COUNT says
        args = [b"2" if arg[:4] == b"9223" else arg for arg in args]
    if args[0].lower() == b"lset" and len(args) > 2 and len(args[2]) > 9:  # Valkey cuts the index to 32 bits.
        args[2] = b"999999999"
    # These would fill the machine's memory, or end the test.
    if args[0].lower() in (b"hrandfield", b"srandmember", b"zrandmember") and len(args) > 2 and args[2][:2] == b"-9":
        args[2] = b"-9"
    if args[0].lower() in (b"setbit", b"bitfield"):
        args = [b"7" if arg == b"2147483648" or arg.startswith(b"-92233") else arg for arg in args]
    # String commands may have corrupted the value. Valkey then keeps the elements that came before the error.
    if args[0].lower() == b"pfadd" and len(args) > 3 and args[1] not in COUNTED_KEYS:
        del args[3:]
    # With one key Valkey stores the answer in the value; with that key twice it does not.
    if args[0].lower() == b"pfcount" and len(args) == 2 and args[1] not in COUNTED_KEYS:
        args.append(args[1])
    # Pops all members, because each server would otherwise keep different ones.
    if args[0].lower() == b"spop" and (len(args) == 2 or len(args) == 3 and args[2].isdigit()):
        args[2:] = [b"1000"]
    return args


class Generator:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.started_ms = int(time.time() * 1000)
        self.stream_ms = 1  # Stream ids ascend from here, so that most are accepted.
        self.stream_ids = [b"1-1"]

    def one(self, *choices):
        return self.random.choice(choices)

    def chance(self, p):
        return self.random.random() < p

    def key(self, favourites=KEYS):
        return self.random.choice(favourites if self.chance(0.9) else KEYS)

    def field(self):
        return self.random.choice(FIELDS)

    def integer(self):
        return self.random.choice(ODD_NUMBERS if self.chance(0.08) else NUMBERS)

    def floating(self):
        return self.random.choice(ODD_FLOATS if self.chance(0.12) else FLOATS)

    def value(self):
        r = self.random.random()
        if r < 0.35:
            return self.random.choice(NUMBERS)
        if r < 0.45:
            return self.random.choice(FLOATS + ODD_FLOATS + ODD_NUMBERS)
        if r < 0.5:
            return bytes(self.random.randrange(256) for _ in range(self.random.randrange(100)))
        if r < 0.53:
            return self.random.choice([b"x" * 44, b"x" * 45, b"y" * 64, b"y" * 65, b"z" * 2000])
        return bytes(self.random.choice(b"abc") for _ in range(self.random.randrange(12)))

    # Far in the future or in the past, so that the time between the two servers does not matter.
    # Relative times hardly ever meet one another or an absolute one, because whether GT and LT see
    # them as equal would depend on a millisecond.
    def expire_value(self, milliseconds, absolute):
        if self.chance(0.12):
            return self.random.choice(ODD_NUMBERS + [b"0", b"-1"])
        if not absolute:
            seconds = 1500 + 1000 * self.random.randrange(10000)
        elif self.chance(0.1):
            seconds = 1
        else:
            seconds = self.started_ms // 1000 + self.one(1000, 2000, 50000, 1000000)
        return b"%d" % (seconds * 1000 if milliseconds else seconds)

    def expire_option(self):
        unit, ms, absolute = self.one((b"EX", 0, 0), (b"PX", 1, 0), (b"EXAT", 0, 1), (b"PXAT", 1, 1))
        return [unit, self.expire_value(ms, absolute)]

    def set_options(self):
        options = []
        while self.chance(0.45):
            options += self.one([b"NX"], [b"XX"], [b"GET"], [b"KEEPTTL"], self.expire_option(),
                                self.expire_option())
        return options

    def expire_flags(self):
        flags = []
        while self.chance(0.3):
            flags.append(self.one(b"NX", b"XX", b"GT", b"LT"))
        return flags

    def some(self, make, most=4):
        return [make() for _ in range(self.random.randrange(1, most + 1))]

    def pairs(self, first, second, most=3):
        return [x for _ in range(self.random.randrange(1, most + 1)) for x in (first(), second())]

    def strings(self):
        k, v, n = lambda: self.key(STRING_KEYS), self.value, self.integer
        return self.one(
            lambda: [b"SET", k(), v()],
            lambda: [b"SET", k(), v()] + self.set_options(),
            lambda: [b"SET", k(), v()] + self.set_options(),
            lambda: [b"SETEX", k(), self.expire_value(0, 0), v()],
            lambda: [b"PSETEX", k(), self.expire_value(1, 0), v()],
            lambda: [b"SETNX", k(), v()],
            lambda: [b"GET", k()],
            lambda: [b"GETSET", k(), v()],
            lambda: [b"GETDEL", k()],
            lambda: [b"GETEX", k()] + self.one([], [b"PERSIST"], self.expire_option(),
                                               self.expire_option() + [b"PERSIST"]),
            lambda: [self.one(b"GETRANGE", b"SUBSTR"), k(), n(), n()],
            lambda: [b"SETRANGE", k(), self.one(b"0", b"1", b"5", b"20", b"600000000", n()), v()],
            lambda: [b"APPEND", k(), v()],
            lambda: [b"STRLEN", k()],
            lambda: [self.one(b"INCR", b"DECR"), k()],
            lambda: [self.one(b"INCRBY", b"DECRBY"), k(), n()],
            lambda: [b"INCRBYFLOAT", k(), self.floating()],
            lambda: [b"MGET"] + self.some(k),
            lambda: [b"MSET"] + self.pairs(k, v),
            lambda: [b"MSETNX"] + self.pairs(k, v, 2),
            lambda: [b"LCS", k(), k()] + self.one([], [], [b"LEN"], [b"IDX"], [b"IDX", b"WITHMATCHLEN"],
                                                  [b"IDX", b"MINMATCHLEN", n()],
                                                  [b"MINMATCHLEN", n()], [b"LEN", b"IDX"]),
        )()

    def bit_offset(self):
        if self.chance(0.06):  # not those that would make the string very long
            return self.one(b"4294967296", b"9223372036854775807", b"-1", b"x", b"", b"01", b"#1")
        return b"%d" % self.random.randrange(self.one(10, 100, 100, 1000, 30000))

    def field_operations(self, may_write):
        def offset():
            return b"#%d" % self.random.randrange(20) if self.chance(0.3) else self.bit_offset()
        # Not near -2^63, which Valkey's SET with OVERFLOW SAT treats as too large.

        def value():
            return self.one(self.random.choice(NUMBERS), b"9223372036854775807", b"-4611686018427387904",
                            b"%d" % self.random.randrange(-300, 300))
        operations = []
        while self.chance(0.7):
            place = [self.random.choice(ODD_FIELD_TYPES if self.chance(0.03) else FIELD_TYPES), offset()]
            operations += self.one([b"GET"] + place, *([
                [b"SET"] + place + [value()], [b"INCRBY"] + place + [value()],
                [b"OVERFLOW", self.one(b"WRAP", b"SAT", b"sat", b"FAIL", b"FAIL")]] if may_write or self.chance(0.1)
                else []))
        return operations

    def bits(self):
        def k():
            return self.key(HLL_KEYS if self.chance(0.05) else STRING_KEYS)

        def n():
            return self.one(self.integer(), b"%d" % self.random.randrange(-50, 50))

        def unit():
            return self.one([], [b"BIT"], [b"byte"], [b"bit"], [b"x"] if self.chance(0.1) else [])
        return self.one(
            lambda: [b"SETBIT", k(), self.bit_offset(),
                     self.one(b"0", b"1", b"1", b"1", b"2" if self.chance(0.1) else b"0")],
            lambda: [b"SETBIT", k(), self.bit_offset(), b"1"],
            lambda: [b"GETBIT", k(), self.bit_offset()],
            lambda: [b"BITCOUNT", k()] + self.one([], [n(), n()] + unit(), [n(), n()] + unit()),
            lambda: [b"BITPOS", k(), self.one(b"0", b"1", n())] + self.one([], [n()], [n(), n()] + unit()),
            lambda: [b"BITOP", self.one(b"AND", b"or", b"XOR"), k()] + self.some(k),
            lambda: [b"BITOP", b"NOT", k(), k()],
            lambda: [b"BITFIELD", k()] + self.field_operations(True),
            lambda: [b"BITFIELD", k()] + self.field_operations(True),
            lambda: [b"BITFIELD_RO", k()] + self.field_operations(False),
        )()

    def hyperloglogs(self):
        k, c = lambda: self.key(HLL_KEYS), lambda: self.random.choice(COUNTED_KEYS)

        def e():
            return self.one(self.value(), b"%d" % self.random.randrange(100000))

        def many():
            return [b"%d" % self.random.randrange(1000000) for _ in range(self.random.randrange(1500))]
        return self.one(
            lambda: [b"PFADD", k(), e()],
            lambda: [b"PFADD", k(), e()],
            lambda: [b"PFADD", c()] + (many() if self.chance(0.1) else self.some(e, 6)),
            lambda: [b"PFADD", c()] + self.some(e, 6),
            lambda: [b"PFDEBUG", self.one(b"encoding", b"decode"), c()],
            lambda: [b"PFCOUNT", c()],
            lambda: [b"PFCOUNT", k()] + self.some(k),
            lambda: [b"PFMERGE", k()] + self.some(k),
            lambda: [b"PFMERGE", k()] + self.some(c),
            lambda: [b"PFDEBUG", self.one(b"encoding", b"DECODE", b"x"), k()],
            lambda: [b"PFDEBUG", self.one(b"getreg", b"todense"), k()] if self.chance(0.2) else [b"STRLEN", k()],
            lambda: [b"GET", k()],
            lambda: [b"DEL", k()],
            lambda: [b"SETRANGE", k(), b"%d" % self.random.randrange(30), self.value()[:3]] if self.chance(0.1)
            else [b"PFADD", k()],
            lambda: [b"APPEND", k(), b"\x05"] if self.chance(0.1) else [b"GETRANGE", k(), b"0", b"100"],
        )()

    def hashes(self):
        k, f, v, n = lambda: self.key(HASH_KEYS), self.field, self.value, self.integer
        return self.one(
            lambda: [b"HSET", k()] + self.pairs(f, v, 4),
            lambda: [b"HSET", k()] + self.pairs(f, v, 4),
            lambda: [b"HMSET", k()] + self.pairs(f, v, 4),
            lambda: [b"HSETNX", k(), f(), v()],
            lambda: [b"HGET", k(), f()],
            lambda: [b"HMGET", k()] + self.some(f),
            lambda: [b"HINCRBY", k(), f(), n()],
            lambda: [b"HINCRBYFLOAT", k(), f(), self.floating()],
            lambda: [b"HDEL", k()] + self.some(f),
            lambda: [b"HLEN", k()],
            lambda: [b"HSTRLEN", k(), f()],
            lambda: [b"HKEYS", k()],
            lambda: [b"HVALS", k()],
            lambda: [b"HGETALL", k()],
            lambda: [b"HEXISTS", k(), f()],
            lambda: [b"HRANDFIELD", k()] + self.one([], [n()], [n(), b"WITHVALUES"]),
            lambda: [b"HSCAN", k(), b"0"] + self.scan_options(False),
            lambda: [b"HSET", k()] + [x for i in range(600) for x in (b"n%d" % i, b"%d" % i)]
            if self.chance(0.05) else [b"HLEN", k()],
        )()

    def member(self):
        return self.one(self.field, self.integer, self.integer, self.value)()

    def sets(self):
        k, m, n = lambda: self.key(SET_KEYS), self.member, self.integer
        algebra = self.one(b"SINTER", b"SUNION", b"SDIFF")
        return self.one(
            lambda: [b"SADD", k()] + self.some(m, 6),
            lambda: [b"SADD", k()] + self.some(m, 6),
            lambda: [b"SADD", k()] + self.some(n, 6),
            lambda: [b"SREM", k()] + self.some(m),
            lambda: [b"SMOVE", k(), k(), m()],
            lambda: [b"SCARD", k()],
            lambda: [b"SISMEMBER", k(), m()],
            lambda: [b"SMISMEMBER", k()] + self.some(m),
            lambda: [b"SMEMBERS", k()],
            lambda: [b"SRANDMEMBER", k()] + self.one([], [n()]),
            lambda: [b"SSCAN", k(), b"0"] + self.scan_options(False),
            lambda: [algebra] + self.some(k),
            lambda: [algebra + b"STORE", k()] + self.some(k),
            lambda: [b"SINTERCARD", self.one(b"1", b"2", n()), k(), k()] + self.one([], [b"LIMIT", n()]),
            # Takes all members, so that both servers keep the same ones.
            lambda: [b"SPOP", k(), self.one(b"1000", b"0", b"-1", b"x")],
            lambda: [b"SADD", k()] + [b"%d" % (i * 7) for i in range(600)] if self.chance(0.05) else [b"SCARD", k()],
        )()

    def range_options(self):
        options = []
        while self.chance(0.4):
            # A negative offset selects nothing in Redis, but counts from the end in Valkey's skip list.
            limit = [b"LIMIT", self.integer().lstrip(b"-"), self.integer()]
            options += self.one([b"WITHSCORES"], limit, [b"BYSCORE"], [b"BYLEX"], [b"REV"])
        return options

    def zsets(self):
        k, m, n = lambda: self.key(ZSET_KEYS), self.field, self.integer

        def same():
            return self.random.choice(LEX_KEYS)

        def score():
            return self.one(self.integer, self.floating)()

        def bound():
            return self.one(b"-inf", b"+inf", score(), b"(" + score())

        def lex():
            return self.one(b"-", b"+", b"[" + m(), b"(" + m())

        def source():
            return self.key(self.one(ZSET_KEYS, ZSET_KEYS, SET_KEYS))

        def flags():
            return self.some(lambda: self.one(b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"),
                             2) if self.chance(0.4) else []

        def combine():
            return [b"2", source(), source()] + self.one(
                [], [b"WEIGHTS", score(), score()], [b"AGGREGATE", self.one(b"SUM", b"MIN", b"max", b"x")])
        what = self.one(b"ZUNION", b"ZINTER", b"ZDIFF")
        return self.one(
            lambda: [b"ZADD", k()] + flags() + self.pairs(score, m, 5),
            lambda: [b"ZADD", k()] + flags() + self.pairs(score, m, 5),
            lambda: [b"ZADD", k()] + self.pairs(score, m, 5),
            lambda: [b"ZINCRBY", k(), score(), m()],
            lambda: [b"ZREM", k()] + self.some(m),
            lambda: [b"ZCARD", k()],
            lambda: [b"ZSCORE", k(), m()],
            lambda: [b"ZMSCORE", k()] + self.some(m),
            lambda: [self.one(b"ZRANK", b"ZREVRANK"), k(), m()],
            lambda: [b"ZCOUNT", k(), bound(), bound()],
            lambda: [b"ZLEXCOUNT", same(), lex(), lex()],
            lambda: [self.one(b"ZRANGE", b"ZREVRANGE"), k(), n(), n()] + self.range_options(),
            lambda: [b"ZRANGE", k(), bound(), bound(), b"BYSCORE"] + self.range_options(),
            lambda: [self.one(b"ZRANGEBYSCORE", b"ZREVRANGEBYSCORE"), k(), bound(), bound()] + self.range_options(),
            lambda: [self.one(b"ZRANGEBYLEX", b"ZREVRANGEBYLEX"), same(), lex(), lex()] + self.range_options(),
            lambda: [b"ZRANGESTORE", k(), k(), n(), n()] + self.range_options(),
            lambda: [b"ZRANGE", same(), lex(), lex(), b"BYLEX"] + self.range_options(),
            lambda: [b"ZADD", same()] + self.pairs(lambda: b"0", m, 5),
            lambda: [b"ZREMRANGEBYRANK", k(), n(), n()],
            lambda: [b"ZREMRANGEBYSCORE", k(), bound(), bound()],
            lambda: [b"ZREMRANGEBYLEX", same(), lex(), lex()],
            lambda: [self.one(b"ZPOPMIN", b"ZPOPMAX"), k()] + self.one([], [n()]),
            lambda: [b"ZMPOP", b"2", k(), k(), self.one(b"MIN", b"MAX")] + self.one([], [b"COUNT", n()]),
            lambda: [b"ZRANDMEMBER", k()] + self.one([], [n()], [n(), b"WITHSCORES"]),
            lambda: [b"ZSCAN", k(), b"0"] + self.scan_options(False),
            lambda: [what] + combine() + self.one([], [b"WITHSCORES"]),
            lambda: [what + b"STORE", k()] + combine(),
            lambda: [b"ZINTERCARD", b"2", source(), source()] + self.one([], [b"LIMIT", n()]),
            lambda: [b"ZADD", k()] + [x for i in range(200) for x in (b"%d" % (i % 17), b"n%d" % i)]
            if self.chance(0.05) else [b"ZCARD", k()],
        )()

    def place(self):
        if self.chance(0.05):
            return [self.random.choice(PLACES), self.random.choice(PLACES)]
        if self.chance(0.2):  # anywhere
            return [b"%.6f" % self.random.uniform(-180, 180), b"%.6f" % self.random.uniform(-85, 85)]
        return [b"%.6f" % self.random.gauss(14, 3), b"%.6f" % self.random.gauss(38, 2)]

    def distance(self):
        if self.chance(0.05):
            return self.random.choice(ODD_FLOATS + [b"0", b"-1"])
        return b"%.3f" % (10 ** self.random.uniform(0, 4.5))

    def geo(self):
        k, m = lambda: self.random.choice(GEO_KEYS), self.field

        def unit():
            return self.one(b"km", b"km", b"km", b"mi", b"M", b"ft", b"x") if self.chance(0.5) else b"km"

        def flags():
            return self.some(lambda: self.one(b"NX", b"XX", b"CH"), 2) if self.chance(0.3) else []

        def origin():
            return self.one([b"FROMMEMBER", m()], [b"FROMLONLAT"] + self.place())

        def shape():
            return self.one([b"BYRADIUS", self.distance(), unit()],
                            [b"BYBOX", self.distance(), self.distance(), unit()])

        def options(more=()):
            chosen = []
            while self.chance(0.4):
                chosen += self.one([b"ASC"], [b"DESC"], [b"COUNT", self.one(b"1", b"3", self.integer())], [b"ANY"],
                                   [b"WITHDIST"], [b"WITHCOORD"], [b"WITHHASH"], *more)
            return chosen

        store = [[b"STORE", k()], [b"STOREDIST", DISTANCES]] if self.chance(0.3) else []
        return self.one(
            lambda: [b"GEOADD", k()] + flags() +
            [x for _ in range(self.random.randrange(1, 6)) for x in self.place() + [m()]],
            lambda: [b"GEOADD", k()] + [x for i in range(200) for x in self.place() + [b"n%d" % i]]
            if self.chance(0.1) else [b"GEOPOS", k()] + self.some(m),
            lambda: [self.one(b"GEOPOS", b"GEOHASH"), k()] + self.some(m),
            lambda: [b"GEODIST", k(), m(), m()] + self.one([], [unit()]),
            lambda: [b"GEOSEARCH", k()] + origin() + shape() + options(),
            lambda: [b"GEOSEARCH", k()] + origin() + shape() + options(),
            lambda: [b"GEOSEARCHSTORE", k(), k()] + origin() + shape() + options(),
            lambda: [b"GEOSEARCHSTORE", DISTANCES, k()] + origin() + shape() + [b"STOREDIST"] + options(),
            lambda: [self.one(b"GEORADIUS", b"GEORADIUS", b"GEORADIUS_RO"), k()] + self.place() +
            [self.distance(), unit()] +
            options(store),
            lambda: [self.one(b"GEORADIUSBYMEMBER", b"GEORADIUSBYMEMBER_RO"), k(), m(), self.distance(), unit()] +
            options(store),
            lambda: [b"ZREM", k()] + self.some(m),
        )()

    def sort(self):
        def pattern():
            return self.one(b"k*", b"k*", b"k*->f1", b"*", b"#", b"nosuch", b"k*->", b"k4->*", self.value())
        args = [self.one(b"SORT", b"SORT", b"SORT_RO"), self.random.choice(SET_KEYS + LIST_KEYS + LEX_KEYS + [b"k5"])]
        while self.chance(0.6):
            args += self.one([b"ALPHA"], [b"ALPHA"], [b"ALPHA"], [b"ASC"], [b"DESC"],
                             [b"LIMIT", self.integer(), self.integer()],
                             [b"BY", pattern()], [b"GET", pattern()])
        # Not by number, because Valkey may mistake the errno of an earlier command for a parse error.
        stores = b"ALPHA" in args and b"BY" not in args and self.chance(0.5)
        return args + [b"STORE", self.random.choice(LIST_KEYS)] if stores else args

    def lists(self):
        k, v, n = lambda: self.key(LIST_KEYS), self.value, self.integer

        def end():
            return self.one(b"LEFT", b"RIGHT", b"left", b"x" if self.chance(0.1) else b"right")

        def timeout():
            return self.one(b"0.01", b"0.001", b"-1", b"x", b"1e-5", b"0x1p-9",
                            b"inf") if self.chance(0.1) else b"0.001"

        def position():
            return self.one(n, lambda: b"%d" % self.random.randrange(-900, 900))()

        def many():
            return [b"%d" % i if i % 3 else b"element %d " % i * (i % 11 + 1)
                    for i in range(self.random.randrange(400))]

        def search():
            return self.one([], [b"RANK", n()], [b"COUNT", n()], [b"MAXLEN", n()], [b"RANK", n(), b"COUNT", b"0"],
                            [b"count", b"2", b"rank", b"-1", b"maxlen", b"10"])
        return self.one(
            lambda: [self.one(b"LPUSH", b"RPUSH"), k()] + self.some(v, 6),
            lambda: [self.one(b"LPUSH", b"RPUSH"), k()] + self.some(v, 6),
            lambda: [self.one(b"LPUSH", b"RPUSH"), k()] + (many() if self.chance(0.2) else self.some(n, 9)),
            lambda: [self.one(b"LPUSHX", b"RPUSHX"), k()] + self.some(v),
            lambda: [self.one(b"LPOP", b"RPOP"), k()] + self.one([], [n()], [n()]),
            lambda: [b"LLEN", k()],
            lambda: [b"LINDEX", k(), position()],
            lambda: [b"LSET", k(), position(), self.one(v, v, lambda: b"L" * 5000)()],
            lambda: [b"LINSERT", k(), self.one(b"BEFORE", b"after", b"AFTER", b"x"), self.one(n, v)(), v()],
            lambda: [b"LRANGE", k(), position(), position()],
            lambda: [b"LRANGE", k(), b"0", b"-1"],
            lambda: [b"LTRIM", k(), self.one(b"0", b"1", b"-300", position()),
                     self.one(b"-1", b"-2", b"500", position())],
            lambda: [b"LREM", k(), n(), self.one(n, v)()],
            lambda: [b"LPOS", k(), self.one(n, v)()] + search(),
            lambda: [b"LMOVE", k(), k(), end(), end()],
            lambda: [b"RPOPLPUSH", k(), k()],
            lambda: [b"LMPOP", b"2", k(), k(), end()] + self.one([], [b"COUNT", n()]),
            lambda: [self.one(b"BLPOP", b"BRPOP")] + self.some(k) + [timeout()],
            lambda: [b"BLMOVE", k(), k(), end(), end(), timeout()],
            lambda: [b"BRPOPLPUSH", k(), k(), timeout()],
            lambda: [b"BLMPOP", timeout(), b"2", k(), k(), end()] + self.one([], [b"COUNT", n()]),
        )()

    def stream_id(self):
        """Returns an id that is likely to exist."""
        if self.chance(0.04):
            return self.one(b"0", b"0-0", b"18446744073709551615", b"x", b"1-x", b"-", b"+", b" 5-1", b"01-1", b"5--1",
                            b"18446744073709551616", b"18446744073709551615-18446744073709551615", b"", b"5-\x001")
        if self.chance(0.9):
            return self.random.choice(self.stream_ids[-self.one(5, 20, 100):])
        return b"%d" % max(self.stream_ms - self.random.randrange(self.one(4, 30, 300)), 0)

    def new_stream_id(self):
        if self.chance(0.1):
            return self.stream_id()
        self.stream_ms += self.random.randrange(3)
        self.stream_ids.append(b"%d-%d" % (self.stream_ms, self.random.randrange(4)))
        return b"%d-*" % self.stream_ms if self.chance(0.2) else self.stream_ids[-1]

    def trim_options(self):
        count, at = b"%d" % self.random.randrange(300), self.stream_id()
        return self.one([b"MAXLEN", count], [b"MAXLEN", b"=", count], [b"MINID", at], [b"MINID", b"=", at],
                        [b"MAXLEN", b"~", count], [b"MINID", b"~", at],
                        [b"MAXLEN", b"~", count, b"LIMIT", self.integer()],
                        [b"MINID", b"~", at, b"LIMIT", b"150"], [b"MAXLEN", count, b"LIMIT", b"10"])

    def interval(self):
        def ends(end):
            return self.one(end, end, self.stream_id(), self.stream_id(), b"(" + self.stream_id())
        return [ends(b"-"), ends(b"+")]

    def streams(self):
        k, i, n = lambda: self.key(STREAM_KEYS), self.stream_id, self.integer
        group, consumer = lambda: self.random.choice(GROUPS), lambda: self.random.choice(CONSUMERS)

        def count():
            return self.one([], [], [b"COUNT", self.one(b"1", b"2", b"5", n())])
        # Either far longer ago than a run takes, or just now.

        def idle():
            return self.one(b"0", b"0", b"100000000")
        names = self.one([b"f"], [b"f"], [b"f", b"1"], [self.field()])

        def entry():
            return [x for name in names for x in (name, self.value())]
        return self.one(
            lambda: [b"XADD", k(), self.new_stream_id()] + entry(),
            lambda: [b"XADD", k(), self.new_stream_id()] + entry(),
            lambda: [b"XADD", k(), self.new_stream_id()] + entry(),
            lambda: [b"XGROUP", b"CREATE", k(), group(), b"0", b"MKSTREAM"],
            lambda: [b"XREADGROUP", b"GROUP", group(), consumer(), b"COUNT", b"3", b"STREAMS", k(), b">"],
            lambda: [b"XREADGROUP", b"GROUP", group(), consumer(), b"STREAMS", k(), b">"],
            lambda: [b"XADD", k()] + self.one([], [b"NOMKSTREAM"], []) + self.trim_options() + [self.new_stream_id()] +
            entry(),
            lambda: [b"XLEN", k()],
            lambda: [b"XRANGE", k()] + self.interval() + count(),
            lambda: [b"XREVRANGE", k()] + self.interval()[::-1] + count(),
            lambda: [b"XDEL", k()] + self.some(i),
            lambda: [b"XTRIM", k()] + self.trim_options() if self.chance(0.3) else [b"XLEN", k()],
            # With "+", Valkey finds nothing if the newest entry was deleted.
            lambda: [b"XREAD"] + count() + [b"$" if arg == b"+" else arg for arg in self.one(
                [b"STREAMS", k(), i()], [b"STREAMS", k(), k(), i(), b"$"])],
            lambda: [b"XREADGROUP", b"GROUP", group(), consumer()] + count() + self.one([], [], [b"NOACK"]) +
            [b"STREAMS", k(), self.one(b">", b">", b">", b"0", i())],
            lambda: [b"XREADGROUP", b"GROUP", group(), consumer()] + count() + [b"STREAMS", k(), k(), b">", b">"],
            lambda: [b"XGROUP", b"CREATE", k(), group(), self.one(b"0", b"$", i())] +
            self.one([], [b"MKSTREAM"], [b"ENTRIESREAD", n()]),
            lambda: [b"XGROUP", b"SETID", k(), group(), self.one(b"0", b"$", i())] +
            self.one([], [b"ENTRIESREAD", n()]),
            lambda: [b"XGROUP", self.one(b"CREATECONSUMER", b"DELCONSUMER"), k(), group(), consumer()],
            lambda: [b"XGROUP", b"DESTROY", k(), group()] if self.chance(0.1) else [b"XLEN", k()],
            lambda: [b"XACK", k(), group()] + self.some(i),
            lambda: [b"XPENDING", k(), group()],
            lambda: [b"XPENDING", k(), group()] + self.one([], [b"IDLE", idle()]) + self.interval() +
            [self.one(b"10", b"3", n())] + self.one([], [consumer()]),
            lambda: [b"XCLAIM", k(), group(), consumer(), idle()] + self.some(i) +
            self.one([], [b"JUSTID"], [b"FORCE"], [b"IDLE", b"200000000"], [b"TIME", b"1000"],
                     [b"RETRYCOUNT", n()[:18]],  # Valkey lets the largest count overflow, but Redis and Kiwi do not.
                     [b"LASTID", i()], [b"FORCE", b"JUSTID"]),
            lambda: [b"XAUTOCLAIM", k(), group(), consumer(), idle(), self.one(b"-", i(), b"(" + i())] + count() +
            self.one([], [b"JUSTID"]),
            lambda: [b"XINFO", b"STREAM", k()] + self.one([], [b"FULL"], [b"FULL", b"COUNT", n()]),
            lambda: [b"XINFO", b"GROUPS", k()],
            lambda: [b"XINFO", b"CONSUMERS", k(), group()],
            lambda: [b"XSETID", k(), self.new_stream_id()] +
            self.one([], [b"ENTRIESADDED", n()], [b"MAXDELETEDID", i()]) if self.chance(0.1) else [b"XLEN", k()],
        )()

    def scan_options(self, with_type):
        options = []
        while self.chance(0.4):
            options += self.one([b"MATCH", self.random.choice(PATTERNS)],
                                [b"COUNT", self.one(b"1", b"10", b"1000", self.integer())],
                                [b"TYPE", self.one(b"string", b"HASH", b"list", b"x")]
                                if with_type or self.chance(0.1) else [])
        return options

    def generic(self):
        k, n = self.key, self.integer

        def db():
            return self.one(b"0", b"1", b"2", b"3", n())
        return self.one(
            lambda: [self.one(b"DEL", b"UNLINK")] + self.some(k, 2),
            lambda: [self.one(b"EXISTS", b"TOUCH")] + self.some(k),
            lambda: [b"TYPE", k()],
            lambda: [b"KEYS", self.random.choice(PATTERNS)],
            lambda: [b"SCAN", b"0"] + self.scan_options(True),
            lambda: [b"RANDOMKEY"],
            lambda: [self.one(b"RENAME", b"RENAMENX"), k(), k()],
            lambda: [b"COPY", k(), k()] + self.one([], [b"REPLACE"], [b"DB", db()],
                                                   [b"DB", db(), b"REPLACE"]),
            lambda: [b"MOVE", k(), db()],
            lambda: [b"SELECT", self.one(b"0", b"1", b"2")],
            lambda: [b"DBSIZE"],
            lambda: [b"EXPIRE", k(), self.expire_value(0, 0)] + self.expire_flags(),
            lambda: [b"PEXPIRE", k(), self.expire_value(1, 0)] + self.expire_flags(),
            lambda: [b"EXPIREAT", k(), self.expire_value(0, 1)] + self.expire_flags(),
            lambda: [b"PEXPIREAT", k(), self.expire_value(1, 1)] + self.expire_flags(),
            lambda: [self.one(b"TTL", b"PTTL", b"EXPIRETIME", b"PEXPIRETIME"), k()],
            lambda: [b"PERSIST", k()],
            lambda: [b"OBJECT", self.one(b"ENCODING", b"FREQ", b"REFCOUNT", b"IDLETIME", b"FOO"),
                     k()],
            lambda: [b"DUMP", k()],
            lambda: [b"RESTORE", k(), self.one(b"0", b"0", b"10000000", b"-1", b"x"),
                     self.value() if self.chance(0.1) else self.random.choice(PAYLOADS)] +
            self.one([], [b"REPLACE"], [b"REPLACE"], [b"REPLACE", b"ABSTTL"], [b"IDLETIME", n()],
                     [b"REPLACE", b"FREQ", n()]),
        )()

    # Commands whose replies have an order, called by a script.
    def scripts(self):
        args = self.one(self.strings, self.lists, self.zsets, self.bits)()
        # Their replies have no order, or differ in later versions.
        if args[0].lower() in (b"zrandmember", b"zscan", b"zrank", b"zrevrank", b"getex") or b"IDX" in args:
            args = [b"GET", self.key()]
        call = self.one(b"return redis.call(unpack(ARGV))", b"return redis.pcall(unpack(ARGV))",
                        b"local r = redis.pcall(unpack(ARGV)) return {type(r), r}",
                        b"redis.setresp(3) return redis.call(unpack(ARGV))",
                        b"return cjson.encode(redis.pcall(unpack(ARGV)))",
                        b"local n = redis.pcall('STRLEN', KEYS[1]) return {n, redis.call(unpack(ARGV))}")
        args = comparable(without_short_lives(args))
        return [b"EVAL", call, b"1", self.key(), *args]

    def malformed(self, args):
        args = list(args)
        what = self.random.randrange(6)
        at = self.random.randrange(len(args))
        if what == 0:
            del args[at]
        elif what == 1:
            args.insert(at, self.random.choice(args))
        elif what == 2:
            args[at] = self.value()
        elif what == 3:
            args.append(self.one(b"foo", b"NX", b"10", b"", b"a\r\nb", b"a\x00b", b"GET", b"COUNT"))
        elif what == 4:
            args = args[:1]
        else:
            args[0] = self.one(args[0] + b"x", b"x" * 200, b"", b"NO\r\nSUCH", b"OBJECT", b"object")
        return args or [b"GET"]

    def command(self):
        make = self.one(
            self.strings, self.strings, self.hashes, self.hashes, self.sets, self.sets, self.zsets, self.zsets,
            self.lists, self.lists, self.streams, self.streams, self.bits, self.bits, self.hyperloglogs,
            self.hyperloglogs, self.generic, self.geo, self.sort, self.scripts)
        args = make()
        # A malformed EVAL would shift the command inside it, which has been made comparable already.
        if self.chance(0.07) and not set(args) & {*LEX_KEYS, DISTANCES, b"EVAL"}:
            args = without_short_lives(self.malformed(args))
        if self.chance(0.2):
            args[0] = self.one(args[0].lower(), args[0].capitalize())
        return comparable(args)
