"""Stretches the calls of every command, and builds values with the stretched calls.

A call is stretched by making arguments long or large, and by repeating them. No table says which arguments allow that:
a Probe tries every position on a server, at a small scale, and keeps what the server accepts.
"""
import dataclasses
import functools
import itertools
import random
import re
import string
import typing

from matrix import values
from matrix.commands import Value, derived_call, known_calls, quoted_like
from testing.resp import RespError, encode, ok

KEY = b"key0"
LARGE = b"100000000"
LONG_SERIES = 30  # A series that sends the long argument with every call has only this many calls.
DRAWS = 8  # The form of a set of options is the best of this many calls.
KINDS_OF_OTHER_TYPES = ("geo", "hyperloglog", "lexical")
# Calls name the same few elements, so that they meet the long ones. values.build makes "f1" and "1-1" long.
USUAL_WORDS = {rb"f\d+": b"f1", rb"c\d": b"c0", rb"g\d": b"g0", rb"\d-1": b"1-1"}


class Scale(typing.NamedTuple):
    """The one long argument, which cannot be compressed, and the number of elements and of repeats."""

    long: bytes
    many: int


FULL = Scale("".join(random.Random(0).choices(string.ascii_lowercase, k=512 << 10)).encode(), 3500)
TRIAL = Scale(FULL.long[:2000], 150)


def is_option(word):
    return word.isalpha() and word.isupper()


def nth(word, n):
    """Returns the nth word of the same sort. Most of them name an element of a value from values.build."""
    if is_option(word) or b"." in word:  # A fraction may be a timeout.
        return word
    if word.startswith(b'"'):
        return quoted_like(word, nth(word[1:-1], n))
    if re.fullmatch(rb"\d+-[\d*]+", word):
        return b"%d-1" % (int(word.split(b"-")[0]) + n)
    return b"%d" % (n % 80) if re.fullmatch(rb"-?\d+", word) else b"%s%d" % (word.rstrip(b"0123456789"), n)


class Repeat(typing.NamedTuple):
    """Repeats the arguments [start, end), and adds to the number at `counter` if there is one."""

    start: int
    end: int
    counter: int = 0
    apart: bool = False  # Gives "a a b b" instead of "a b a b".
    distinct: bool = False

    def apply(self, args, more):
        words = args[self.start:self.end]
        # Descending order is the worst for a table in which the last element fills the gap of a removed one.
        rows = [[nth(word, n) for word in words] if self.distinct else words for n in range(more + 1, 1, -1)] + [words]
        args = args[:self.start] + list(itertools.chain(*(zip(*rows) if self.apart else rows))) + args[self.end:]
        if self.counter:
            args[self.counter] = b"%d" % (int(args[self.counter]) + more)
        return args


@dataclasses.dataclass(frozen=True)
class Call:
    """A call and the way in which it is stretched. `sources` are the keys that must exist."""

    name: str
    words: tuple
    sources: tuple
    reads: bool = False
    long: tuple = ()  # Positions.
    repeat: Repeat = None
    series: int = None  # The whole call is made many times, with a distinct word at this position.

    def __str__(self):
        words = ["LONG" if i in self.long else repr(word[:12])[2:-1] for i, word in enumerate(self.words)]
        if self.repeat:
            words[self.repeat.start] = "[" + words[self.repeat.start]
            words[self.repeat.end - 1] += " distinct...]" if self.repeat.distinct else "...]"
        if self.series is not None:
            words[self.series] += "#"
        return " ".join(words)

    def but(self, **changes):
        return dataclasses.replace(self, **changes)

    def positions(self):
        return range(1 + self.name.count("|"), len(self.words))

    def is_large(self):
        return any(word.endswith(LARGE) for word in self.words)

    def is_plain(self):
        return not (self.long or self.repeat or self.is_large())

    def is_echo(self, i):
        """Returns true if the argument and its predecessor have occurred before, as at the end of "SADD k a a a"."""
        return self.words[i - 1:i + 1] in zip(self.words[:i], self.words[1:i])

    def free_positions(self):
        """Returns the positions of the arguments that are neither keys nor options."""
        return [i for i in self.positions()
                if not (self.words[i].startswith(b"key") or is_option(self.words[i]) or self.is_echo(i))]

    def keys(self, scale):
        """Returns the keys to fill. A call that needs none gets a long one, which it may come across."""
        return [scale.long if self.words.index(key) in self.long else key for key in self.sources] or [scale.long]

    def args(self, scale):
        args = [quoted_like(word, scale.long) if i in self.long else word for i, word in enumerate(self.words)]
        if not self.repeat:
            return args
        # Lua's unpack returns at most 8000 values.
        return self.repeat.apply(args, min(scale.many, 7500 // (self.repeat.end - self.repeat.start)))

    def requests(self, scale):
        args, at = self.args(scale), self.series
        if at is None:
            return [args]
        return [[*args[:at], nth(args[at], n), *args[at + 1:]] for n in range(LONG_SERIES if self.long else scale.many)]


@dataclasses.dataclass(frozen=True)
class Recipe:
    """Builds KEY: a value from values.build, to which `steps` are applied."""

    kind: str
    shape: str  # "packed", "many", or "long" for many elements of which one is long. Others begin without a value.
    steps: tuple = ()

    def __str__(self):
        last = f" + {self.steps[-1]}" if self.steps and (self.shape == "many" or self.steps[-1].series) else ""
        return f"{self.shape} {self.kind}{last}"

    def then(self, step):
        return Recipe(self.kind, self.shape, (*self.steps, step))

    def requests(self, scale):
        seed = []
        if self.kind in values.KEYS and self.shape in ("packed", "many", "long"):
            long = self.shape == "long"
            count = 100 if self.shape == "packed" else scale.many
            seed = values.build(self.kind, int(long), count, long)
        words = {"value": KEY, b"L": scale.long, b'"L"': b'"%s"' % scale.long}
        return [[words.get(word, word) for word in request] for request in seed] + \
            [request for step in self.steps for request in step.requests(scale)]


def silently(requests):
    """Encodes requests whose replies may be huge. Only one reply comes back, after all have run."""
    return b"".join(encode(*args) for args in [("CLIENT", "REPLY", "OFF"), *requests, ("CLIENT", "REPLY", "ON")])


class Trial(typing.NamedTuple):
    accepted: bool
    reply_size: int
    size: int  # Of the DUMP of KEY afterwards, which does not depend on how the server counts memory.
    growth: int


class Probe:
    """Finds the stretched calls and the recipes by trying them on a server."""

    def __init__(self, client, table, seed):
        self._client, self._seed = client, seed
        self.commands = {command.name: command for command in table if {"write", "readonly"} & set(command.flags) or
                         command.group == "scripting" or command.name.endswith("publish")}
        self._write_names = [name for name, command in self.commands.items() if "write" in command.flags]
        groups = {command.group for command in table if "write" in command.flags and command.key_specs}
        self.kinds = sorted(groups - {"generic", "bitmap", "server"} | {"lexical"})
        for method in ("_payload", "_plain_call", "forms", "long_recipe", "series_recipes", "calls"):
            setattr(self, method, functools.cache(getattr(self, method)))

    def _payload(self, recipe):
        self._client.send(silently([("FLUSHALL",), *recipe.requests(TRIAL)]))
        self._client.read()
        return ok(self._client.command("DUMP", KEY)) or b""

    def _try(self, call, recipe, scale=TRIAL):
        payload = self._payload(recipe)
        setup = [("FLUSHALL",), *(("RESTORE", key, 0, payload) for key in call.keys(scale))]
        *_, reply, dump = self._client.pipeline([*setup, *call.requests(scale), ("DUMP", KEY)])
        size = len(dump or b"")
        return Trial(not isinstance(reply, RespError), len(repr(reply)), size, size - len(payload))

    # --- calls ---

    def _kinds_of(self, command, keys):
        """Returns the kinds of values that a call is meant for."""
        if command.group == "generic" and keys:
            return set(self.kinds) - set(KINDS_OF_OTHER_TYPES)
        if command.group not in self.kinds:
            return {"string"}
        return {"lexical" if command.group == "sorted-set" and b"l0" in keys else command.group}

    def _plain_call(self, name, *args):
        """Returns the kinds of a call's values, and the call with the usual keys and words."""
        command, uses = self.commands[name], self._client.command("COMMAND", "GETKEYSANDFLAGS", *args)
        uses = uses if isinstance(uses, list) else []
        names = {key: b"key%d" % i for i, key in enumerate(dict.fromkeys(key for key, _ in uses))}
        sources = [names[key] for key, flags in uses if "OW" not in flags or len(uses) == 1]

        def usual(word):
            if word in names:
                return names[word]
            if isinstance(word, Value):
                return quoted_like(word, b"f1")
            if word.isalpha() and len(word) > 2:
                return word.upper()
            return next((new for old, new in USUAL_WORDS.items() if re.fullmatch(old, word)), word)
        may_store = any("OW" in spec[b"flags"] for spec in command.key_specs)
        reads = "readonly" in command.flags or may_store and all("RO" in flags for _, flags in uses)
        return self._kinds_of(command, names), Call(name, tuple(map(usual, args)), tuple(dict.fromkeys(sources)), reads)

    def forms(self, name, kind):
        """Returns calls that succeed on this kind of value, do much, and together use every option of the command."""
        command = self.commands[name]
        variants = known_calls(self._seed).get(name) or {frozenset(): [derived_call(command)]}
        forms, covered = [], {b"BLOCK"}
        for options in sorted(variants, key=lambda options: (len(options), sorted(options))):
            if b"BLOCK" in options or forms and options <= covered:
                continue
            calls = (self._plain_call(name, *args) for args in variants[options] if len(args) < 20)
            calls = dict.fromkeys(call for meant, call in itertools.islice(calls, DRAWS) if kind in meant)
            trials = {call: self._try(call, Recipe(kind, "many")) for call in calls}
            accepted = [call for call in calls if trials[call].accepted]
            if not accepted and command.group == kind:  # It may create something that the value already has.
                accepted = [call for call in calls if self._try(call.but(sources=()), Recipe(kind, "many")).accepted]
            if accepted:
                forms.append(max(accepted, key=lambda call: (
                    (trials[call].reply_size + abs(trials[call].growth)) // 100, len(call.sources), -len(call.words))))
                if self._try(forms[-1], Recipe(kind, "long")).accepted:  # SORT without ALPHA is not.
                    covered |= options
        return forms

    def _repeats(self, form, recipe):
        """Returns the shortest runs of arguments that the command accepts several times."""
        found, taken, positions = [], set(), form.positions()
        for width, start in itertools.product(range(1, 5), reversed(positions)):
            span = set(range(start, start + width))
            if start + width > len(form.words) or span & taken:
                continue
            counters = [0] + [i for i in reversed(positions) if i < start and form.words[i].isdigit()][:1]
            for counter, apart in itertools.product(counters, (False, True)[:1 + (width == 2)]):
                repeat = Repeat(start, start + width, counter, apart)
                if self._try(form.but(repeat=repeat), recipe, TRIAL._replace(many=7)).accepted:
                    found.append(repeat)
                    taken |= span
                    break
        return found

    def calls(self, name, kind):
        """Returns {stretched call: whether it succeeds on a value with long names}."""
        calls, seen = {}, set()
        for form in self.forms(name, kind):
            recipe = self.long_recipe(kind)
            longs = {i: self._try(form.but(long=(i,)), recipe).accepted
                     for i in form.positions() if not form.is_echo(i)}
            calls[form] = True
            calls |= {form.but(long=(i,)): accepted for i, accepted in longs.items()}
            for i, sign in itertools.product(form.positions(), (b"", b"-")):
                if form.words[i].lstrip(b"-").isdigit():
                    calls[form.but(words=(*form.words[:i], sign + LARGE, *form.words[i + 1:]))] = True
            for repeat in self._repeats(form, Recipe(kind, "many")):
                words = form.words[repeat.start:repeat.end]
                role = words if any(map(is_option, words)) else (form, words)
                if role in seen:
                    continue
                seen.add(role)
                others = [(i,) for i, accepted in longs.items() if accepted and not repeat.start <= i < repeat.end]
                for long, distinct in itertools.product([(), *others], {False, not all(map(is_option, words))}):
                    calls[form.but(long=long, repeat=repeat._replace(distinct=distinct))] = True
        return calls

    # --- recipes ---

    def _writes(self, kind):
        return [form for name in self._write_names for form in self.forms(name, kind)
                if form.sources == (KEY,) and not form.reads]

    def long_recipe(self, kind):
        """Returns the recipe of a value with many elements, and with the long argument wherever a write stores it."""
        recipe, roles = Recipe(kind, "long"), set()
        for form in self._writes(kind) * 2:  # A write may need a name that a later one creates.
            for i in form.free_positions():
                role, step = (form.name, *form.words[i - 1:i + 1]), form.but(long=(i,))
                if role not in roles and self._try(step, recipe).growth > TRIAL.many:
                    recipe = recipe.then(step)
                    roles.add(role)
        return recipe

    def long_step_recipes(self, kind):
        """Returns a recipe for each step of the long recipe, so that no long argument hides behind the others."""
        return [Recipe(kind, "many", (step,)) for step in self.long_recipe(kind).steps]

    def _distinct(self, recipe, steps, wanted):
        """Extends the recipe by each wanted step. Leaves out steps with about the same effect as an earlier one."""
        trials = ((step, self._try(step, recipe)) for step in steps)
        effects = {}
        for step, trial in trials:
            if trial.accepted and trial.size and wanted(trial.growth):
                effects.setdefault((step.name, bool(step.long), trial.growth // (4 * TRIAL.many)), recipe.then(step))
        return list(effects.values())

    def series_recipes(self, kind):
        """Returns recipes that add many small things to the long recipe: elements, groups, consumers and so on."""
        steps = [form.but(series=at, long=long) for form in self._writes(kind) for at in form.free_positions()
                 for long in [(), *((i,) for i in form.free_positions() if i != at)]
                 if not any(re.fullmatch(rb"-?[\d.]+", form.words[i]) for i in (at, *long))]
        return self._distinct(self.long_recipe(kind), steps, lambda growth: TRIAL.many < growth < 100 * TRIAL.many)

    def single_recipes(self, kind):
        """Returns recipes that apply one stretched write to a value with many elements."""
        steps = [call for name in self._write_names for call in self.calls(name, kind)
                 if call.keys(TRIAL) == [KEY] and not call.reads and (call.long or call.repeat)]
        return self._distinct(Recipe(kind, "many"), steps, lambda growth: TRIAL.many < abs(growth) < 100 * TRIAL.many)
