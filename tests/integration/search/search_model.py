"""A brute-force model of FT.SEARCH and FT.AGGREGATE: random documents and queries, and the right replies.

The model has no index. A query is a text for the server together with a Python predicate, which is applied to every
document. The vocabulary is small and its stems are listed, so the model needs no text analysis either.
"""
import collections
import json
import math
import struct
from dataclasses import dataclass
from typing import Callable

import pytest

from testing.resp import ok, pairs

DIMENSIONS = 4
METRICS = ("L2", "IP", "COSINE")
TAGS = ("red", "Red", "green", "dark green", "blue-grey", "the", "7", "grün")
PLAIN_WORDS = ("kiwi", "kiln", "lemon", "melon", "plum", "pear", "peat", "café")
STEMS = {"run": "run", "runs": "run", "running": "run", "jump": "jump", "jumped": "jump", "jumping": "jump"}
WORDS = (*PLAIN_WORDS, *STEMS)
METERS = {"m": 1, "km": 1000, "mi": 1609.34, "ft": 0.3048}
EARTH_RADIUS_METERS = 6372797.560856
FIELDS = {"tag": "TAG", "code": "TAG CASESENSITIVE", "n": "NUMERIC SORTABLE INDEXMISSING", "m": "NUMERIC",
          "title": "TEXT NOSTEM WEIGHT 2", "body": "TEXT", "place": "GEO"}
LISTS = ("tag", "m")  # In JSON, these fields are arrays.
NOT_A_NUMBER = "many"  # A document with this value in `n` cannot be indexed.


class Borderline(Exception):
    """A document lies so close to the edge of a radius that rounding decides. The query is not judged."""


def random_vector(chance):
    """Returns a vector that is not zero, and that FLOAT32 holds exactly."""
    return [chance.choice((-1, 1)) * chance.randint(1, 40) / 8 for _ in range(DIMENSIONS)]


def random_point(chance):
    """Returns (longitude, latitude), near one of three places. One is on the date line."""
    longitude, latitude = chance.choice(((13.4, 52.5), (179.9, -16.8), (-0.1, 0.1)))
    return round((longitude + chance.uniform(-1, 1) + 180) % 360 - 180, 4), round(latitude + chance.uniform(-1, 1), 4)


def random_number(chance):
    return chance.randint(-20, 20) / chance.choice((1, 1, 4))


def random_value(chance, field):
    """Returns the value of a field as it is in JSON."""
    def text():
        words = chance.choices(WORDS, k=chance.randint(1, 6))
        return "".join(chance.choice((word, word.title())) + chance.choice((" ", " ", ", ", "-")) for word in words)
    return {"tag": lambda: chance.sample(TAGS, chance.randint(1, 3)), "code": lambda: chance.choice(TAGS),
            "n": lambda: NOT_A_NUMBER if chance.random() < 0.03 else random_number(chance),
            "m": lambda: [random_number(chance) for _ in range(chance.randint(1, 3))], "title": text, "body": text,
            "place": lambda: "%s,%s" % random_point(chance), "v": lambda: random_vector(chance)}[field]()


def random_document(chance):
    return {field: random_value(chance, field) for field in (*FIELDS, "v") if chance.random() < 0.85} or {"other": 1}


def blob(vector):
    return struct.pack(f"<{DIMENSIONS}f", *vector)


def hash_words(document):
    """Returns the arguments of HSET for the fields of a JSON document."""
    forms = {"tag": ", ".join, "m": lambda numbers: numbers[0], "v": blob}
    return [word for field, value in document.items() for word in (field, forms.get(field, str)(value))]


def from_hash(fields):
    """Reverses hash_words() for the reply to HGETALL, as a dict."""
    forms = {"tag": lambda text: text.decode().split(", "), "m": lambda text: [float(text)],
             "n": lambda text: NOT_A_NUMBER if text.decode() == NOT_A_NUMBER else float(text),
             "v": lambda text: struct.unpack(f"<{DIMENSIONS}f", text)}
    return {field.decode(): forms.get(field.decode(), bytes.decode)(value) for field, value in fields.items()}


@dataclass
class Stored:
    """The value of a key. `content` is what FT.SEARCH must return for it, and `document` its fields as in JSON."""
    on: str
    content: dict
    document: dict

    @staticmethod
    def of(hash_reply, json_reply):
        """Takes the replies to HGETALL and JSON.GET. Returns None if the key is neither a hash nor a document."""
        if isinstance(hash_reply, list) and hash_reply:
            return Stored("HASH", pairs(hash_reply), from_hash(pairs(hash_reply)))
        if isinstance(json_reply, bytes):
            content = json.loads(json_reply)  # A JSON.MERGE that creates the key may leave a null, which is no value.
            return Stored("JSON", content, {field: value for field, value in content.items() if value is not None})
        return None


@dataclass
class Index:
    name: str
    on: str
    prefixes: tuple
    metric: str

    def create_command(self):
        schema = []
        for field, kind in (FIELDS | {"v": f"VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC"}).items():
            path = [f"$.{field}{'[*]' if field in LISTS else ''}", "AS"] if self.on == "JSON" else []
            schema += [*path, field, *kind.split()]
        return ("FT.CREATE", self.name, "ON", self.on, "PREFIX", len(self.prefixes), *self.prefixes, "SCHEMA", *schema,
                self.metric)

    def documents(self, data):
        return {key: stored.document for key, stored in data.items()
                if stored.on == self.on and key.startswith(self.prefixes) and stored.document.get("n") != NOT_A_NUMBER}

    def distance(self, a, b):
        product = sum(x * y for x, y in zip(a, b))
        if self.metric == "L2":
            return math.dist(a, b) ** 2
        return 1 - (product if self.metric == "IP" else product / math.hypot(*a) / math.hypot(*b))


def words_of(document, field):
    return document.get(field, "").lower().replace(",", " ").replace("-", " ").split()


def meters_between(a, b):
    (lon1, lat1), (lon2, lat2) = (map(math.radians, point) for point in (a, b))
    haversine = math.sin((lat2 - lat1) / 2) ** 2 + math.cos(lat1) * math.cos(lat2) * math.sin((lon2 - lon1) / 2) ** 2
    return 2 * EARTH_RADIUS_METERS * math.asin(min(1, math.sqrt(haversine)))


def within(distance, radius, tolerance):
    if abs(distance - radius) < tolerance:
        raise Borderline
    return distance < radius


def one_edit_apart(a, b):
    """Returns true if the Levenshtein distance is at most 1."""
    while a and b and a[0] == b[0]:
        a, b = a[1:], b[1:]
    return a[1:] in (b, b[1:]) or a == b[1:]


@dataclass
class Filter:
    text: str
    matches: Callable[[dict], bool]


class Query:
    """A random FT.SEARCH. `command` is its request, and judge() checks the reply."""

    def __init__(self, chance, index):
        self.chance, self.index, self.params = chance, index, []
        self.k = chance.choice((None, None, None, 1, 5, 40))
        self.dialect = 2
        self.filter = Filter("*", lambda _: True) if chance.random() < 0.1 else self.expression(
            chance.randint(0, 3), ranges=not self.k)
        if not self.k and chance.random() < 0.1:
            self.filter, self.dialect = self.dialect_1(), 1
        text = self.filter.text
        if self.k:
            self.vector = random_vector(chance)
            text = f"({text})=>[KNN {self.k} @v {self.param(blob(self.vector))} AS distance]"
        self.sort = chance.choice((None, "distance") if self.k else (None, "n", "n", "code"))
        self.descending = self.sort in FIELDS and chance.random() < 0.5
        self.offset, self.limit = chance.choice(((0, 10), (0, 0), (0, 1), (3, 5), (20, 30), (0, 1000)))
        self.with_content = bool(self.k) or chance.random() < 0.6
        self.command = ["FT.SEARCH", index.name, text, *([] if self.with_content else ["NOCONTENT"]),
                        *(["SORTBY", self.sort, "DESC" if self.descending else "ASC"] if self.sort else []),
                        "LIMIT", self.offset, self.limit, "TIMEOUT", 50_000,
                        *(["PARAMS", len(self.params), *self.params] if self.params else []), "DIALECT", self.dialect]

    def param(self, value):
        self.params += [f"p{len(self.params)}", value]
        return f"${self.params[-2]}"

    def expression(self, depth, ranges):
        """`ranges` allows one VECTOR_RANGE."""
        if depth == 0:
            leaves = [self.tags, self.tags, self.numbers, self.numbers, self.word, self.word, self.phrase,
                      self.pattern, self.radius, self.missing]
            return self.chance.choice(leaves + [self.vector_range] * ranges)()
        a = self.expression(depth - 1, ranges)
        operator = self.chance.choice(("not", "and", "and", "or", "or", "optional"))
        if operator == "not":
            return Filter(f"(-({a.text}))", lambda d: not a.matches(d))
        b = self.expression(self.chance.randrange(depth), ranges=False)
        return {"and": Filter(f"({a.text} {b.text})", lambda d: a.matches(d) and b.matches(d)),
                "or": Filter(f"(({a.text}) | ({b.text}))", lambda d: a.matches(d) or b.matches(d)),
                "optional": Filter(f"({a.text} ~({b.text}))", a.matches)}[operator]

    def dialect_1(self):
        """Its operators reach further than those of dialect 2."""
        a, b = self.chance.sample(PLAIN_WORDS, 2)
        return self.chance.choice((
            Filter(f"@title:{a} {b}", lambda d: {a, b} <= set(words_of(d, "title"))),
            Filter(f"@title:{a}|{b}", lambda d: bool({a, b} & set(words_of(d, "title")))),
            Filter(f"-{a} {b}", lambda d: not {a, b} <= {*words_of(d, "title"), *words_of(d, "body")})))

    def tags(self):
        wanted = self.chance.sample(TAGS, self.chance.randint(1, 3))
        text = " | ".join(tag.replace(" ", "\\ ").replace("-", "\\-") for tag in wanted)
        if self.chance.random() < 0.3:
            return Filter(f"@code:{{{text}}}", lambda d: d.get("code") in wanted)
        if self.chance.random() < 0.1:
            return Filter("@tag:{gr*}", lambda d: any(tag.startswith("gr") for tag in d.get("tag", ())))
        folded = {tag.lower() for tag in wanted}
        return Filter(f"@tag:{{{text}}}", lambda d: any(tag.lower() in folded for tag in d.get("tag", ())))

    def numbers(self):
        field = self.chance.choice("nm")
        low, high = sorted(self.chance.choice((infinity, *[random_number(self.chance)] * 5))
                           for infinity in (-math.inf, math.inf))
        open_low, open_high = (math.isfinite(bound) and self.chance.random() < 0.3 for bound in (low, high))

        def matches(document):
            values = document.get("m", ()) if field == "m" else [document["n"]] if "n" in document else ()
            return any((low < v if open_low else low <= v) and (v < high if open_high else v <= high) for v in values)
        return Filter(f"@{field}:[{'(' * open_low}{low} {'(' * open_high}{high}]", matches)

    def missing(self):
        return Filter("ismissing(@n)", lambda d: "n" not in d)

    def in_text(self, text, matches):
        """Applies `matches` to the words of one text field, or of either."""
        fields = self.chance.choice((["title"], ["body"], ["title", "body"]))
        return Filter(f"@{fields[0]}:({text})" if len(fields) == 1 else text,
                      lambda d: any(matches(words_of(d, field)) for field in fields))

    def word(self):
        word = self.chance.choice(WORDS)
        if word in PLAIN_WORDS:
            return self.in_text(self.chance.choice((word, word.upper())), lambda words: word in words)
        if self.chance.random() < 0.3:
            return Filter(f"@title:{word}", lambda d: word in words_of(d, "title"))
        return Filter(f"@body:{word}", lambda d: STEMS[word] in map(STEMS.get, words_of(d, "body")))

    def phrase(self):
        wanted = tuple(self.chance.choices(PLAIN_WORDS, k=2))
        return self.in_text('"%s %s"' % wanted, lambda words: wanted in zip(words, words[1:]))

    def pattern(self):
        word = self.chance.choice(WORDS)
        size = self.chance.randint(2, len(word))
        text, fits = self.chance.choice(((f"{word[:size]}*", lambda other: other.startswith(word[:size])),
                                         (f"*{word[-size:]}", lambda other: other.endswith(word[-size:])),
                                         (f"%{word}%", lambda other: one_edit_apart(word, other))))
        return self.in_text(text, lambda words: any(map(fits, words)))

    def radius(self):
        centre, unit = random_point(self.chance), self.chance.choice(list(METERS))
        size = round(self.chance.uniform(10_000, 150_000) / METERS[unit], 2)
        return Filter(f"@place:[{centre[0]} {centre[1]} {size} {unit}]", lambda d: "place" in d and within(
            meters_between(centre, map(float, d["place"].split(","))), size * METERS[unit], tolerance=2))

    def vector_range(self):
        centre = random_vector(self.chance)
        radius = round(self.chance.uniform(0, {"L2": 60, "IP": 10, "COSINE": 1}[self.index.metric]), 4)
        return Filter(f"@v:[VECTOR_RANGE {radius} {self.param(blob(centre))}]",
                      lambda d: "v" in d and within(self.index.distance(centre, d["v"]), radius, tolerance=1e-5))

    def judge(self, reply, data):
        """Fails unless `reply` is right for `data`, which maps keys to Stored. Returns the number of matches."""
        try:
            matches = {key: d for key, d in self.index.documents(data).items() if self.filter.matches(d)}
        except Borderline:
            return 0
        total, *rest = ok(reply)
        keys = [key.decode() for key in (rest[::2] if self.with_content else rest)]
        contents = [pairs(content) for content in rest[1::2]] if self.with_content else []
        strangers = {key: data.get(key) for key in keys if key not in matches}
        assert not strangers, "these keys do not match"
        assert len(set(keys)) == len(keys), "a key is returned twice"
        page = slice(self.offset, self.offset + self.limit)
        if self.k:
            distances = {key: self.index.distance(self.vector, d["v"]) for key, d in matches.items() if "v" in d}
            nearest = sorted(distances.values())[:self.k]
            returned = pytest.approx([float(content.pop(b"distance")) for content in contents], abs=1e-4, rel=1e-4)
            assert (total, nearest[page], [distances[key] for key in keys]) == (len(nearest), returned, returned)
        else:
            assert (total, len(keys)) == (len(matches), len(list(matches)[page]))
            if self.sort:
                assert keys == self.in_order(matches)[page]
        for key, content in zip(keys, contents):
            assert (json.loads(content[b"$"]) if self.index.on == "JSON" else content) == data[key].content
        return total

    def in_order(self, matches):
        """Documents without a value come last in both directions, and equal ones are in the order of their keys."""
        keys = sorted(matches)
        return (sorted((key for key in keys if self.sort in matches[key]), key=lambda key: matches[key][self.sort],
                       reverse=self.descending) + [key for key in keys if self.sort not in matches[key]])


class Aggregation(Query):
    """A random FT.AGGREGATE. In a hash, `code` comes from the index, and in JSON from the documents, as `body` does."""

    def __init__(self, chance, index):
        self.chance, self.index, self.params = chance, index, []
        self.filter = self.expression(chance.randint(0, 2), ranges=False)
        self.least = random_number(chance)
        self.grouped = chance.random() < 0.6
        self.page = slice(offset := chance.choice((0, 3)), offset + chance.choice((2, 1000)))
        steps = ("GROUPBY 1 @code REDUCE COUNT 0 AS count REDUCE SUM 1 @twice AS sum REDUCE MAX 1 @twice AS max "
                 "REDUCE COUNT_DISTINCT 1 @n AS distinct SORTBY 4 @sum DESC @code ASC" if self.grouped else
                 "LOAD 2 @__key @body SORTBY 4 @twice DESC @__key ASC")
        self.command = ["FT.AGGREGATE", index.name, self.filter.text, "LOAD", 2, "@n", "@code",
                        "FILTER", "exists(@n) && exists(@code)", "APPLY", "2 * @n", "AS", "twice",
                        "FILTER", f"@n >= {self.least}", *steps.split(), "LIMIT", offset, self.page.stop - offset,
                        "TIMEOUT", 50_000, "DIALECT", 2]

    def rows(self, matches):
        kept = {key: d for key, d in matches.items() if "code" in d and d.get("n", -math.inf) >= self.least}
        if not self.grouped:
            return [{"__key": key, "twice": 2 * d["n"], **{f: d[f] for f in ("n", "code", "body") if f in d}}
                    for key, d in sorted(kept.items(), key=lambda each: (-each[1]["n"], each[0]))]
        groups = collections.defaultdict(list)
        for document in kept.values():
            groups[document["code"]].append(2 * document["n"])
        return sorted(({"code": code, "count": len(each), "sum": sum(each), "max": max(each),
                        "distinct": len(set(each))}
                       for code, each in groups.items()), key=lambda row: (-row["sum"], row["code"]))

    def judge(self, reply, data):
        try:
            rows = self.rows({key: d for key, d in self.index.documents(data).items() if self.filter.matches(d)})
        except Borderline:
            return 0
        texts = (b"__key", b"code", b"body")
        assert [{name.decode(): value.decode() if name in texts else float(value) for name, value in pairs(row).items()}
                for row in ok(reply)[1:]] == rows[self.page]
        assert reply[0] == len(rows)
        return len(rows)
