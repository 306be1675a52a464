"""A model of the JSON commands on Python's trees, with random documents, paths and calls.

A path is generated together with the function that evaluates it, so the model shares no parser with the server. A
location is the tuple of names and indexes that leads to a value.
"""
import copy
import json
import operator
import random

from testing.resp import RespError

NAMES = ("a", "b", "c", "é", "x-y")
NOTHING = object()


class Refused(Exception):
    """The server must reply with an error that contains this text, and change nothing."""


def text(value):
    """Keeps the order of members, and tells 1 from 1.0 and from true."""
    return json.dumps(value, ensure_ascii=False)


def is_number(value):
    return type(value) in (int, float)


def steps_of(value):
    return list(value) if isinstance(value, dict) else list(range(len(value))) if isinstance(value, list) else []


def at(value, location):
    for step in location:
        value = value[step]
    return value


def equal(a, b, same_kind=False):
    if is_number(a) and is_number(b) and not same_kind:
        return a == b
    if type(a) is not type(b):
        return False
    if isinstance(a, (dict, list)):
        return sorted(steps_of(a)) == sorted(steps_of(b)) and all(equal(a[s], b[s], same_kind) for s in steps_of(a))
    return a == b


def less(a, b):
    return (is_number(a) and is_number(b) or type(a) is type(b) is str) and a < b


COMPARISONS = {"==": equal, "!=": lambda a, b: not equal(a, b), "<": less, ">": lambda a, b: less(b, a),
               "<=": lambda a, b: less(a, b) or equal(a, b), ">=": lambda a, b: less(b, a) or equal(a, b)}


def with_descendants(root, location):
    yield location
    for step in steps_of(at(root, location)):
        yield from with_descendants(root, (*location, step))


def merged(target, changes):
    if not isinstance(changes, dict):
        return changes
    target = dict(target) if isinstance(target, dict) else {}
    for name, change in changes.items():
        if change is None:
            target.pop(name, None)
        else:
            target[name] = merged(target.get(name), change)
    return target


def outermost(locations):
    locations = set(locations)
    return [place for place in locations if not any(place[:n] in locations for n in range(len(place)))]


class Path:
    """`segments` are (descends, selectors). A selector maps the root and a value to the steps that it selects."""

    def __init__(self, tail, segments, last_step):
        """`last_step` is the name or index at the end of a singular path, and otherwise None."""
        self.tail, self.segments, self.last_step, self.legacy = tail, segments, last_step, False

    def __str__(self):
        return self.tail or "." if self.legacy else "$" + self.tail

    def select(self, root, start=NOTHING, segments=None):
        start, found = root if start is NOTHING else start, [()]
        for descends, selectors in self.segments if segments is None else segments:
            if descends:
                found = [below for place in found for below in with_descendants(start, place)]
            found = [(*place, step) for place in found for selector in selectors
                     for step in selector(root, at(start, place))]
        return found


class Source:
    """Draws values and paths that often meet each other."""

    def __init__(self, seed):
        self.random = random.Random(seed)

    def one(self, *choices):
        return self.random.choice(choices)

    def number(self):
        return self.one(0, 1, 1, 2, -1, 127, 128, -129, 1.0, 2.5, -0.125, 2 ** 63 - 1, -2 ** 63, 2 ** 64 - 1, 1e300)

    def scalar(self):
        return self.one(self.number(), self.number(), None, True, False, "", "a", 'q"\\\n\1é😀',
                        "s" * self.one(5, 126, 127, 128, 900))

    def value(self, depth=3):
        kind, count = self.random.random(), self.random.randrange(5)
        if depth == 0 or kind < 0.25:
            return self.scalar()
        if kind < 0.6:
            return [self.value(depth - 1) for _ in range(count)]
        return {name: self.value(depth - 1) for name in self.random.sample(NAMES, count)}

    def single(self):
        """Returns the text, the function and the step of a selector with at most one match."""
        if self.random.random() < 0.6:
            name = self.one(*NAMES)
            return (self.one(f"'{name}'", json.dumps(name)),
                    lambda _, value: [name] if isinstance(value, dict) and name in value else [], name)
        index = self.random.randrange(-3, 4)
        return (str(index), lambda _, value: [index % len(value)]
                if isinstance(value, list) and -len(value) <= index < len(value) else [], index)

    def selector(self, depth):
        kind = self.random.random()
        if kind < 0.3:
            return self.single()[:2]
        if kind < 0.6 or depth == 0:
            return "*", lambda _, value: steps_of(value)
        if kind < 0.75:
            bounds = [self.one(None, self.random.randrange(-4, 5)) for _ in range(3)]
            return (":".join("" if bound is None else str(bound) for bound in bounds),
                    lambda _, value: steps_of(value)[slice(*bounds)] if type(value) is list and bounds[2] != 0 else [])
        shown, holds = self.test(depth - 1)
        return f"?{shown}", lambda root, value: [step for step in steps_of(value) if holds(root, value[step])]

    def path(self, singular=False, depth=2):
        tail, segments, last_step = "", [], ""
        for _ in range(self.one(0, 1, 1, 1, 2, 2, 3)):
            if singular or self.random.random() < 0.4:
                shown, selector, step = self.single()
                tail += f".{step}" if isinstance(step, str) and self.one(True, False) else f"[{shown}]"
                segments.append((False, [selector]))
                last_step = None if last_step is None else step
                continue
            chosen = [self.selector(depth) for _ in range(self.one(1, 1, 2))]
            descends = self.random.random() < 0.4 or len(chosen) == 1 and chosen[0][0][0] in "'\"-0123" and \
                ":" not in chosen[0][0]
            tail += ".." * descends + "[" + self.one(",", " , ").join(shown for shown, _ in chosen) + "]"
            segments.append((descends, [selector for _, selector in chosen]))
            last_step = None
        return Path(tail, segments, last_step)

    def query(self, singular, depth):
        path, relative = self.path(singular, depth), self.random.random() < 0.85

        def values(root, current):
            start = current if relative else root
            return [at(start, place) for place in path.select(root, start)]
        return "$@"[relative] + path.tail, values

    def operand(self, depth):
        kind = self.one("literal", "literal", "query", "query", "query", "length", "count", "value")
        if kind == "literal":
            literal = self.scalar()
            return text(literal), lambda *_: literal
        shown, values = self.query(kind in ("query", "length"), depth)

        def evaluate(root, current):
            found = values(root, current)
            only = found[0] if len(found) == 1 else NOTHING
            if kind == "length":
                return len(only) if isinstance(only, (str, list, dict)) else NOTHING
            return len(found) if kind == "count" else only
        return shown if kind == "query" else f"{kind}({shown})", evaluate

    def test(self, depth):
        kind = self.random.random()
        if kind < 0.25:
            shown, values = self.query(False, depth)
            return shown, lambda *nodes: bool(values(*nodes))
        if kind < 0.75 or depth == 0:
            (left, first), (right, second), sign = self.operand(depth), self.operand(depth), self.one(*COMPARISONS)
            return f"{left} {sign} {right}", lambda *nodes: COMPARISONS[sign](first(*nodes), second(*nodes))
        (left, first), (right, second) = self.test(depth - 1), self.test(depth - 1)
        return self.one((f"({left} && {right})", lambda *nodes: first(*nodes) and second(*nodes)),
                        (f"({left}||{right})", lambda *nodes: first(*nodes) or second(*nodes)),
                        (f"!({left})", lambda *nodes: not first(*nodes)))


class Model:
    """Holds documents, and draws calls together with their replies in RESP2. JSON text in a reply is a `Text`."""

    class Text(str):
        pass

    def __init__(self, seed, keys):
        self.source, self.keys, self.documents = Source(seed), keys, {}

    def draw(self):
        """Returns the arguments of a call and its reply, and applies it."""
        source = self.source
        key, path = source.one(*self.keys), source.path(source.random.random() < 0.3)
        path.legacy = source.random.random() < 0.25
        if key not in self.documents or source.random.random() < 0.08 or len(text(self.documents[key])) > 20_000:
            # The padding moves some documents out of their objects, where they are changed in place.
            document = {**{name: source.value() for name in NAMES[:3]}, "pad": "p" * source.one(0, 1300, 3000)}
            self.documents[key] = source.one(document, list(document.values()))
            return ("JSON.SET", key, "$", text(self.documents[key])), "OK"
        name = source.one("get", "get", "set", "set", "merge", "merge", "del", "clear", "toggle", "numincrby",
                          "nummultby", "strappend", "arrappend", "arrinsert", "arrpop", "arrtrim", "arrindex")
        self._key, self._path, self._root = key, path, self.documents[key]
        self._found = path.select(self._root)
        args, run = getattr(self, "_" + name)()
        try:
            reply = run()
        except Refused as refusal:
            reply = refusal
        return (f"JSON.{name.upper()}", key, str(path), *args), reply

    @classmethod
    def agrees(cls, reply, expected):
        if isinstance(expected, Refused):
            return isinstance(reply, RespError) and str(expected) in reply
        if isinstance(expected, cls.Text):
            return isinstance(reply, bytes) and text(json.loads(reply)) == expected
        if isinstance(expected, list):
            return isinstance(reply, list) and len(reply) == len(expected) and all(map(cls.agrees, reply, expected))
        return reply == expected and not isinstance(reply, RespError)

    def read_all(self):
        return [(("JSON.GET", key), self.Text(text(self.documents[key])) if key in self.documents else None)
                for key in self.keys]

    # --- Each command returns its further arguments, and a function that runs it. ---

    def _rewrite(self, locations, change):
        """Replaces each distinct location once, from the inside out. NOTHING removes it."""
        holder = [copy.deepcopy(self._root)]
        for place in sorted(set(locations), key=lambda place: (len(place), str(place[-1:]).zfill(12)), reverse=True):
            *parents, step = (0, *place)
            new = change(at(holder, (*parents, step)))
            if new is NOTHING:
                del at(holder, parents)[step]
            else:
                at(holder, parents)[step] = copy.deepcopy(new)
        self.documents[self._key] = holder[0]

    def _each(self, accepts, change, none):
        """`change` maps a value to the new value and the result."""
        wanted = [place for place in self._found if accepts(at(self._root, place))]
        results = {place: change(at(self._root, place))[1] for place in wanted}
        if self._path.legacy and not wanted:
            raise Refused(none)
        self._rewrite(wanted, lambda value: change(value)[0])
        return results[wanted[-1]] if self._path.legacy else [results.get(place) for place in self._found]

    def _arrays(self, change):
        return lambda: self._each(lambda value: isinstance(value, list), change, "not an array")

    def _first(self):
        if not self._found:
            raise Refused("Path does not exist")
        return at(self._root, self._found[0])

    def _get(self):
        return (), lambda: self.Text(text(self._first() if self._path.legacy else
                                          [at(self._root, place) for place in self._found]))

    def _add(self, value):
        path = self._path
        if path.last_step is None:
            raise Refused("wrong static path")
        if self._found:
            return None
        if isinstance(path.last_step, int):
            raise Refused("index out of range")
        parents = [place for place in path.select(self._root, segments=path.segments[:-1])
                   if isinstance(at(self._root, place), dict)]
        self._rewrite(parents, lambda parent: {**parent, path.last_step: value})
        return "OK" if parents else None

    def _set(self):
        value, condition = self.source.value(2), self.source.one((), (), ("NX",), ("XX",))

        def run():
            if condition == ("NX",) or not condition and not self._found:
                return self._add(value)
            self._rewrite(self._found, lambda _: value)
            return "OK" if self._found else None
        return (text(value), *condition), run

    def _merge(self):
        changes = self.source.value(2)

        def run():
            if not self._found:
                return self._add(changes)
            self._rewrite(self._found, lambda value: merged(value, changes))
            return "OK"
        return (text(changes),), run

    def _del(self):
        def run():
            if self._found != [()]:
                self._rewrite(self._found, lambda _: NOTHING)
            if self._found == [()] or self._found and not self.documents[self._key]:
                del self.documents[self._key]
            return len(outermost(self._found))
        return (), run

    def _clear(self):
        def run():
            values = {place: at(self._root, place) for place in self._found}
            wanted = outermost(place for place, value in values.items() if type(value) in (int, float, list, dict)
                               and value)
            self._rewrite(wanted, lambda value: 0 if is_number(value) else type(value)())
            return len(wanted)
        return (), run

    def _toggle(self):
        def change(value):
            return not value, text(not value).encode() if self._path.legacy else int(not value)
        return (), lambda: self._each(lambda value: isinstance(value, bool), change, "not a bool")

    def _arithmetic(self, calculate):
        operand = self.source.number()

        def change(value):
            result = calculate(value, operand)
            if not -2 ** 63 <= result < 2 ** 64 or isinstance(result, float):
                result = calculate(float(value), float(operand))
            if abs(result) == float("inf"):
                raise Refused("not a number")
            return result, result
        return (text(operand),), lambda: self.Text(text(self._each(is_number, change, "a number")))

    def _numincrby(self):
        return self._arithmetic(operator.add)

    def _nummultby(self):
        return self._arithmetic(operator.mul)

    def _strappend(self):
        suffix = self.source.one("", "é", "t" * 125)
        return (text(suffix),), lambda: self._each(
            lambda value: isinstance(value, str), lambda value: (value + suffix, len((value + suffix).encode())),
            "not a string")

    def _arrappend(self):
        values = [self.source.value(1) for _ in range(self.source.one(1, 2))]
        return map(text, values), self._arrays(lambda array: (array + values, len(array) + len(values)))

    def _arrinsert(self):
        index, value = self.source.one(0, 0, 1, 2, -1, -2), self.source.value(1)

        def change(array):
            if abs(index) > len(array):
                raise Refused("out of bounds")
            return array[:index] + [value] + array[index:], len(array) + 1
        return (index, text(value)), self._arrays(change)

    def _arrpop(self):
        index = self.source.random.randrange(-5, 6)

        def change(array):
            if not array:
                return array, None
            i = min(max(index + len(array) * (index < 0), 0), len(array) - 1)
            return array[:i] + array[i + 1:], self.Text(text(array[i]))
        return (index,), self._arrays(change)

    def _arrtrim(self):
        start, stop = (self.source.random.randrange(-5, 6) for _ in range(2))

        def change(array):
            kept = array[start:max(stop + len(array) * (stop < 0), 0) + 1]
            return kept, len(kept)
        return (start, stop), self._arrays(change)

    def _arrindex(self):
        wanted = self.source.one(self.source.scalar(), [], {})

        def index(array):
            if isinstance(array, list):
                return next((i for i, element in enumerate(array) if equal(element, wanted, True)), -1)
            if self._path.legacy:
                raise Refused("expected array")
            return None
        return (text(wanted),), lambda: index(self._first()) if self._path.legacy else \
            [index(at(self._root, place)) for place in self._found]


def check_calls(client, model, count):
    """Sends `count` random calls, and compares their replies and then all documents with the model."""
    calls = [model.draw() for _ in range(count)] + model.read_all()
    for (args, expected), reply in zip(calls, client.pipeline([args for args, _ in calls])):
        assert model.agrees(reply, expected), f"{args}: got {reply!r}, expected {expected!r}"
