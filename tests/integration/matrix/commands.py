"""Reads the command table of a running server, and makes calls of each command at each size.

The arguments come from the command generator or from EXAMPLES. A command that neither knows gets the arguments that
its arity, key specifications and group ask for.
"""
import collections
import dataclasses
import functools
import hashlib
import shlex

from matrix import values
from testing.command_generator import PAYLOADS, Generator
from testing.resp import pairs

ROUNDS = 100  # The generator makes this many calls of each form of a command.
ECHO_SCRIPT = "return {KEYS[1], redis.call('TYPE', KEYS[1]), ARGV[1]}"
ECHO_SHA = hashlib.sha1(ECHO_SCRIPT.encode()).hexdigest()
DIGEST = "0123456789abcdef"

LEFT_OUT = {
    "monitor", "psync", "quit", "sync",  # These end the exchange of one reply for each request.
    "bgrewriteaof", "pfselftest", "raft.checkpoint", "save",  # These take long and have their own tests.
    "hotkeys|start", "raft.top",  # These keep sampling during later cells.
    "raft.rotate_key",  # It needs a node with keys.
    "shard|init",  # It would turn the cluster into a shard for all later cells.
}
# These calls add to those of the generator. VALUE is the argument that can be large, TEXT is a JSON string that can be
# large, and PORT is another server's.
EXAMPLES = f"""
    BZPOPMIN z0 z1 0.001; BZPOPMAX z0 0.001; BZMPOP 0.001 2 z0 z1 MIN; BZMPOP 0.001 1 z0 MAX COUNT 1000
    XREAD BLOCK 1 STREAMS x0 0; XREADGROUP GROUP g0 c0 BLOCK 1 STREAMS x0 >; SPOP s0; SPOP s1 2
    SORT q0 STORE q1; SORT s0 DESC LIMIT 1 5000 STORE q1; SORT q0 BY nosort GET k* STORE q0
    HEXPIRE k4 9000000 FIELDS 2 f1 f2; HEXPIRE k5 0 NX FIELDS 1 f3; HPEXPIRE k5 9000000000 LT FIELDS 1 f1
    HEXPIREAT k4 4102444800 FIELDS 1 f3; HPEXPIREAT k5 4102444800000 FIELDS 2 f2 VALUE; HPERSIST k4 FIELDS 1 f1
    HTTL k4 FIELDS 1 f1; HPTTL k5 FIELDS 1 VALUE; HEXPIRETIME k4 FIELDS 1 f2; HPEXPIRETIME k5 FIELDS 2 f1 f2
    HGETEX k4 EX 9000000 FIELDS 1 f1; HGETEX k5 PERSIST FIELDS 1 f2; HGETDEL k4 FIELDS 2 f2 VALUE
    HSETEX k4 EX 9000000 FIELDS 1 f1 VALUE; HSETEX k5 FXX KEEPTTL FIELDS 1 f2 VALUE; HSETEX k4 PXAT 1 FIELDS 1 f3 1
    FLUSHALL; FLUSHALL ASYNC; FLUSHDB; FLUSHDB ASYNC; SWAPDB 0 1; MEMORY USAGE k0; WATCH k0 q0
    MIGRATE 127.0.0.1 PORT q0 1 60000 REPLACE; MIGRATE 127.0.0.1 PORT '' 1 60000 COPY REPLACE KEYS k0 z0
    EVAL "{ECHO_SCRIPT}" 1 k0 VALUE; EVAL_RO "{ECHO_SCRIPT}" 1 k0 VALUE
    EVALSHA {ECHO_SHA} 1 k0 VALUE; EVALSHA_RO {ECHO_SHA} 1 k0 VALUE; SCRIPT EXISTS {ECHO_SHA}; SCRIPT LOAD 'return 1'
    FCALL run 1 k0 APPEND k0 VALUE; FCALL_RO run_read_only 1 k0 GET k0
    FUNCTION DELETE contexts; PUBLISH news VALUE; SPUBLISH news VALUE; ECHO VALUE; PING; PING VALUE; HELLO 3
    WAIT 0 0; WAITAOF 0 0 0; CONFIG GET databases; COMMAND GETKEYS SET a b; CLIENT SETNAME name; CLIENT REPLY ON
    SET k0 VALUE IFEQ 10; SET k0 v IFNE VALUE GET EX 5000000; SET k0 VALUE IFDNE {DIGEST} KEEPTTL
    DELIFEQ k0 10; DELIFEQ k0 VALUE; DELEX q0; DELEX k0 IFNE VALUE; DELEX k0 IFDEQ {DIGEST}; DELEX k1 IFDNE {DIGEST}
    MSETEX 2 k0 VALUE k1 v EX 5000000; MSETEX 1 k0 VALUE XX KEEPTTL; MSETEX 2 k2 v q0 v PXAT 1; MSETEX 1 k2 v NX
    HSCAN k4 0 NOVALUES; ZSCAN z0 0 NOSCORES; SCRIPT SHOW {ECHO_SHA}; COMMANDLOG GET 1 large-reply; CLIENT CAPA redirect
    CLUSTERSCAN 0 COUNT 5 SLOT 1; CLUSTERSCAN 0 MATCH k* TYPE string
    GEOSEARCH g0 BYPOLYGON 3 12 36 16 36 13 39 ASC; GEOSEARCHSTORE g1 g0 BYPOLYGON 3 12 36 16 36 13 39 COUNT 5
    XDELEX x0 IDS 2 1-1 5-1; XDELEX x0 DELREF IDS 2 2-1 99-9; XDELEX x1 ACKED IDS 1 1-1; XTRIM x0 MAXLEN 2 DELREF
    XACKDEL x0 g0 IDS 2 1-1 5-1; XACKDEL x0 g0 DELREF IDS 1 2-1; XACKDEL x1 g0 ACKED IDS 1 3-1; XTRIM x0 MINID 4 ACKED
    XADD x0 DELREF MAXLEN 2 9000000-1 f VALUE; XADD x1 ACKED MINID 3 9000000-* f v; XTRIM x1 KEEPREF MAXLEN 1
    INCREX k0; INCREX k2 BYINT 5 UBOUND 3 SATURATE EX 5000000 ENX; INCREX k0 BYFLOAT 0.5 PERSIST; INCREX k1 PXAT 1
    BITOP DIFF k2 k0 k1; BITOP DIFF1 k0 k0 k1; BITOP ANDOR k2 k0 k1 k3; BITOP ONE k2 k0 k1 k3
    ZUNION 2 z0 z1 AGGREGATE COUNT WITHSCORES; ZINTERSTORE z1 2 z0 s0 WEIGHTS 2 3 AGGREGATE COUNT
    XADD x0 IDMP p VALUE * f v; XADD x1 IDMPAUTO p MAXLEN 2 * f VALUE; XCFGSET x0 IDMP-DURATION 5000 IDMP-MAXSIZE 2
    XIDMPRECORD x0 p VALUE 1-1; XNACK x0 g0 SILENT IDS 2 1-1 5-1; XNACK x1 g0 FATAL IDS 1 2-1 FORCE
    XREADGROUP GROUP g0 c1 CLAIM 0 STREAMS x0 >; XREADGROUP GROUP g0 c1 COUNT 2 CLAIM 9000000 NOACK STREAMS x1 >
    JSON.SET j0 $ TEXT; JSON.SET j0 $ '{{"f1":1,"t":true,"s":"","a":[[],1],"o":{{}}}}'; JSON.SET j0 VALUE TEXT NX
    JSON.SET j1 $..* TEXT XX; JSON.MSET j0 VALUE TEXT; JSON.MSET j0 $.a[*] TEXT j1 $.s TEXT
    JSON.MERGE j0 VALUE TEXT; JSON.MERGE j1 $..* '{{"f1":null,"m":[1]}}'; JSON.DEL j0 VALUE; JSON.DEL j1 $.a[?@>2]
    JSON.FORGET j0 $..f1; JSON.CLEAR j0 $.*; JSON.TOGGLE j0 $..t; JSON.NUMINCRBY j0 $..* 1; JSON.NUMMULTBY j1 f1 1.5
    JSON.STRAPPEND j0 $..s TEXT; JSON.ARRAPPEND j0 $.a TEXT; JSON.ARRINSERT j0 $..a 1 TEXT; JSON.ARRPOP j0 $.a 1
    JSON.ARRTRIM j0 $.a 1 -2; JSON.GET j0; JSON.GET j0 INDENT VALUE $..*; JSON.GET j1 NEWLINE VALUE $[?@==$.a] VALUE
    JSON.MGET j0 j1 $; JSON.TYPE j0 $..*; JSON.STRLEN j0 $.s; JSON.ARRLEN j0 $..a; JSON.ARRINDEX j0 $.a TEXT 1 -1
    JSON.OBJLEN j0; JSON.OBJKEYS j0 $; JSON.RESP j0 $..*; JSON.DEBUG MEMORY j0 $.*
    FT.CREATE new PREFIX 1 VALUE SCHEMA f1 TAG; FT.CREATE new ON JSON SCHEMA $.s AS s TEXT; FT.DROPINDEX index
    FT.SEARCH index * LIMIT 0 0; FT.SEARCH index VALUE RETURN 1 f1; FT.SEARCH index @f1:{{1}} SORTBY f1; FT.INFO index
    FT.AGGREGATE index * GROUPBY 1 @f1 REDUCE COUNT 0; FT.TAGVALS index f1; FT.EXPLAIN index VALUE
    FT.HYBRID index SEARCH * VSIM @f1 VALUE; FT.CONFIG GET VALUE; FT.ALTER index SCHEMA ADD VALUE TAG
    FT.ALIASADD VALUE index; FT.ALIASUPDATE VALUE index; FT.ALIASDEL VALUE; FT.CURSOR READ index 1
"""
# The reference has the commands that take these options, but not the options.
NEWER_OPTIONS = {b"IFNE", b"IFDEQ", b"IFDNE", b"BYPOLYGON", b"KEEPREF", b"DELREF", b"ACKED",
                 b"DIFF", b"DIFF1", b"ANDOR", b"ONE", b"IDMP", b"IDMPAUTO", b"CLAIM"}


def has_newer_option(args):
    return not NEWER_OPTIONS.isdisjoint(args) or (b"AGGREGATE", b"COUNT") in zip(args, args[1:])


class Value(bytes):
    """An argument that may have any length."""


PLACEHOLDERS = {"VALUE": Value(b"v"), "TEXT": Value(b'"v"')}


def quoted_like(word, content):
    """Returns a replacement for `word`, which is a JSON string if `word` is one."""
    return b'"%s"' % content if word.startswith(b'"') else content


class WellFormedGenerator(Generator):
    """Makes commands that mostly succeed on the keys of values.py. The model test covers the malformed ones."""

    def all_forms(self, seed):
        """Yields a call of each form of each family. Each begins with `seed`, so a new form changes no other call."""
        self._routes = [[]]
        while self._routes:
            self._route, self._depth = self._routes.pop(), 0
            self.random.seed(seed)
            yield self.command()

    def one(self, *choices):
        """Follows the route in the first two choices among functions, which are the family and the form."""
        if self._depth == 2 or not all(map(callable, choices)):
            return super().one(*choices)
        choices = list(dict.fromkeys(choices))
        if self._depth == len(self._route):
            self._routes += [[*self._route, i] for i in range(len(choices) - 1, 0, -1)]
            self._route.append(0)
        self._depth += 1
        return choices[self._route[self._depth - 1]]

    def chance(self, p):
        return p >= 0.9 or p > 0.12 and super().chance(p)

    def key(self, *favourites):
        return super().key(*favourites) or b"k4"  # In Redis, the pattern * of an ACL rule misses the empty key.

    def integer(self):
        return self.one(b"0", b"0", b"-1", b"1", b"2", b"5000", super().integer())

    def value(self):
        return Value(super().value())

    def field(self):
        return Value(super().field())

    def interval(self):
        return self.one([b"-", b"+"], super().interval())

    def stream_id(self):
        return b"%d-1" % self.random.randrange(8)

    def new_stream_id(self):
        return self.one(b"9000000-1", b"9000000-*")

    def scripts(self):
        return self.generic()  # Scripts are contexts here.


@dataclasses.dataclass
class Command:
    """A row of the command table. `name` is as in "client|list"."""

    name: str
    arity: int
    flags: list
    categories: list
    key_specs: list
    group: str
    in_reference: bool

    @property
    def uses_data(self):
        return bool(self.key_specs) or "@keyspace" in self.categories

    def keys(self, client, args):
        """Returns the distinct keys of a call, as the server of `client` finds them."""
        keys = client.command("COMMAND", "GETKEYS", *(arg[:100] for arg in args)) if self.key_specs else []
        return list(dict.fromkeys(keys)) if isinstance(keys, list) else []


def read_table(server, reference):
    """Returns the commands and subcommands of a server, sorted by name."""
    known = set(reference.command("COMMAND", "LIST"))
    docs = pairs(server.command("COMMAND", "DOCS"))
    table = []
    for entry in server.command("COMMAND"):
        group = pairs(docs[entry[0]])[b"group"].decode()
        for name, arity, flags, _, _, _, categories, _, specs, _ in entry[9] or [entry]:
            table.append(Command(name.decode(), arity, flags, categories, list(map(pairs, specs)), group,
                                 name in known))
    return sorted((command for command in table if command.name not in LEFT_OUT), key=lambda command: command.name)


def search(spec, part):
    """Returns the parameters of one part of a key specification: begin_search or find_keys."""
    return pairs(pairs(spec[part])[b"spec"])


def derived_call(command):
    """Returns the shortest call that the table allows. An administrative command gets a word that it rejects."""
    args = command.name.encode().split(b"|")
    count = abs(command.arity) + (command.arity < 0 and "admin" in command.flags)
    args += [b"1" if command.key_specs else b"x"] * (count - len(args))
    for spec, key in zip(command.key_specs, values.keys_of_group(command.group)):
        if index := search(spec, b"begin_search").get(b"index"):
            at = index + search(spec, b"find_keys").get(b"firstkey", 0)
            args[at:at + 1] = [key]
    return args


@functools.cache
def known_calls(seed):
    """Returns {first one or two words: {set of options: calls}}, so that a rare option is chosen as often as any."""
    generator = WellFormedGenerator(seed)
    calls = [args for i in range(ROUNDS) for args in generator.all_forms(seed * ROUNDS + i)]
    calls += [[PLACEHOLDERS.get(word, word.encode()) for word in shlex.split(example)]
              for line in EXAMPLES.strip().splitlines() for example in line.split(";")]
    calls.append([b"RESTORE-ASKING", b"k0", b"0", PAYLOADS[0], b"REPLACE"])
    by_name = collections.defaultdict(lambda: collections.defaultdict(list))
    for args in calls:
        options = frozenset(arg for arg in args[1:] if arg.isalpha() and arg.isupper())
        for name in {args[0], b"|".join(args[:2])}:
            by_name[name.lower().decode("latin1")][options].append(args)
    return by_name


class Calls:
    """The calls of one command."""

    def __init__(self, command, seed):
        self.command = command
        self._variants = list(known_calls(seed).get(command.name, {}).values()) or [[derived_call(command)]]
        self._with_value = self._select(lambda args: any(isinstance(arg, Value) for arg in args))

    def _select(self, wanted):
        return [chosen for calls in self._variants if (chosen := list(filter(wanted, calls)))]

    def has_size(self, size):
        """Returns true if the size makes a difference to the command."""
        if self.command.name == "lcs" and size.unit == "value_bytes":
            return size.amount < 2000  # Its work is quadratic.
        if "pubsub" in self.command.flags and size.unit != "argument_bytes":
            return not size.unit  # Each channel gets a reply of its own.
        return {"": True, "elements": self.command.uses_data, "value_bytes": bool(self.command.key_specs),
                "arguments": bool(self.command.key_specs) and self.command.arity < 0,
                "argument_bytes": bool(self._with_value), "commands": self.command.uses_data}[size.unit]

    def draw(self, size, blocking, chance):
        """Returns the arguments of a call. If `blocking`, the call waits without a timeout."""
        variants = self._with_value if size.unit == "argument_bytes" else self._variants
        args = list(chance.choice(chance.choice(variants)))
        if size.unit == "argument_bytes":
            at = chance.choice([i for i, arg in enumerate(args) if isinstance(arg, Value)])
            args[at] = quoted_like(args[at], b"A" * (size.amount - len(quoted_like(args[at], b""))))
        elif size.unit == "arguments":
            args = self._lengthen(args, size.amount)
        elif size.unit == "elements" and self.command.name.endswith("scan"):
            args += [b"COUNT", b"%d" % (20 * size.amount)]  # Only a whole walk can be compared.
        if blocking and b"STREAMS" in args:
            if b"CLAIM" in args:  # The reference lacks it, and a plain call would wait for ever.
                del args[args.index(b"CLAIM"):args.index(b"CLAIM") + 2]
            at = args.index(b"STREAMS")  # Only one stream gets entries.
            args[at:] = [b"BLOCK", b"0", b"STREAMS", args[at + 1], args[(at + 1 + len(args)) // 2]]
        return [b"0" if blocking and arg == b"0.001" else arg for arg in args]

    def _lengthen(self, args, count):
        """Repeats keys, or else the arguments after the first key, until the call has about `count` arguments."""
        spec = self.command.key_specs[-1]
        index, find = search(spec, b"begin_search").get(b"index"), search(spec, b"find_keys")
        missing = max(0, count - len(args))
        if b"STREAMS" in args:
            at = args.index(b"STREAMS") + 1
            return args[:at] + args[at:at + 1] * (missing // 2) + args[at:] + args[-1:] * (missing // 2)
        if b"FIELDS" in args:
            at = args.index(b"FIELDS") + 1
            times = 1 + -(-missing // len(args[at + 1:]))
            return args[:at] + [b"%d" % (int(args[at]) * times)] + args[at + 1:] * times
        if index and b"keynumidx" in find and args[index].isdigit():
            step = find[b"keystep"]
            keys = -(-missing // step)
            more = [b"%d" % (int(args[index]) + keys)] + args[index + 1:index + 1 + step] * keys
            return args[:index] + more + args[index + 1:]
        if index and find.get(b"lastkey", 0) < 0:
            return args[:index] + args[index:index + find[b"keystep"]] * -(-missing // find[b"keystep"]) + args[index:]
        tail = args[(index or 1) + 1:]
        return args + tail * -(-missing // len(tail)) if tail else args
