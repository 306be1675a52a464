"""Two ways to ask the same question must get the same answer, so these tests need neither a model nor a reference.

The random documents have mixed case, many ties and missing fields. Each exists as a hash and as JSON, and each of these
has a plain index and one whose fields are SORTABLE.
"""
import collections
import itertools
import json
import struct

import pytest

from testing.resp import as_dict, ok, pairs
from testing.suites import by_depth

TAGS = ("PAID", "paid", "Open", "new", "Zoo", "ÉTÉ", "été", "10", "9")
WORDS = ("kiwi", "Kiwi", "lemon", "MELON", "plum", "pear")
SCORERS = ("BM25STD", "BM25", "TFIDF")
# In JSON, `flag` is a boolean, and `tags` and `sizes` may be arrays.
FIELDS = {"id": "NUMERIC", "owner": "TAG", "state": "TAG", "title": "TEXT", "body": "TEXT", "n": "NUMERIC",
          "flag": "TAG", "tags": "TAG", "sizes": "NUMERIC"}
SCALARS = ("state", "title", "n", "flag")
COUNT = 48
ALL = f"LIMIT 0 {COUNT}"
ORIGIN = struct.pack("<f", 0)


class Corpus:
    """Fills a deployment through `send`, and asks it random questions."""

    def __init__(self, chance, send):
        self.chance, self.send = chance, send
        for on, sortable in itertools.product(("hash", "json"), ("", "SORTABLE")):
            path = "$." if on == "json" else ""
            schema = " ".join(f"{path}{name} AS {name} {kind} {sortable}" for name, kind in FIELDS.items())
            ok(send(*f"FT.CREATE {on}{sortable} ON {on} PREFIX 1 {on}: SCHEMA {schema} {path}v AS v "
                     "VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2".split()))
        ok(send(*"FT.CREATE joined PREFIX 1 hash: SCHEMA joined TEXT".split()))
        for number in chance.sample(range(COUNT), COUNT):
            self.store(number)

    def store(self, number):
        choice = self.chance.choice
        optional = {"state": choice(TAGS), "title": self.words(1, 3), "body": self.words(1, 5),
                    "n": choice((-1, 0, 2.5, 9, 10)), "flag": choice((True, False)),
                    "tags": choice((choice(TAGS), [], self.chance.sample(TAGS, 2))),
                    "sizes": choice((7, [], self.chance.sample(range(8, 12), 2)))}
        document = {name: value for name, value in optional.items() if self.chance.random() < 0.8}
        document |= {"id": number, "owner": choice(["all"] * 9 + ["me"]), "v": [self.chance.randrange(9)]}
        fields = {name: int(value) if name == "flag" else value
                  for name, value in document.items() if not isinstance(value, list)}
        fields |= {"v": struct.pack("<f", *document["v"]),
                   "joined": f"{document.get('title', '')} {document.get('body', '')}"}
        ok(self.send("JSON.SET", f"json:{number:02}", "$", json.dumps(document)))
        ok(self.send("DEL", f"hash:{number:02}"))
        ok(self.send("HSET", f"hash:{number:02}", *itertools.chain(*fields.items())))

    def words(self, least, most):
        return " ".join(self.chance.choices(WORDS, k=self.chance.randint(least, most)))

    def index(self):
        return self.chance.choice(("hash", "hashSORTABLE", "json", "jsonSORTABLE"))

    def direction(self):
        return self.chance.choice(("ASC", "DESC"))

    def condition(self):
        choice = self.chance.choice
        if self.chance.random() < 0.3:
            return f"({self.condition()}) {choice(('', '|', '-', '~'))}({self.condition()})"
        return choice((f"@state:{{{choice(TAGS)}}}", f"@tags:{{{choice(TAGS)}|p*}}", "@n:[(0 9]", "@n!=9",
                       "@sizes:[9 10]", self.words(1, 2), f'"{self.words(2, 2)}"', "@title:p*", "%melon%",
                       f"({self.words(2, 3)})=>{{$slop:1}}"))

    def query(self):
        return self.chance.choice(("*", self.condition()))

    def ask(self, command, index, query, options):
        return ok(self.send(command, index, query, *options.split(), "PARAMS", 2, "v", ORIGIN, "DIALECT", 2,
                            "TIMEOUT", 50_000))

    def found(self, index, query, options=ALL):
        """Returns the numbers of the documents that FT.SEARCH finds, in their order."""
        return [int(key[5:]) for key in self.ask("FT.SEARCH", index, query, f"NOCONTENT {options}")[1:]]

    def rows(self, index, query, steps):
        return [as_dict(row) for row in self.ask("FT.AGGREGATE", index, query, steps)[1:]]

    def ids(self, index, query, steps):
        return [int(pairs(row)[b"id"]) for row in self.ask("FT.AGGREGATE", index, query, f"LOAD 1 @id {steps}")[1:]]


def sortable_and_load_change_no_json_value(corpus):
    query, field = corpus.query(), corpus.chance.choice((*SCALARS, "tags", "sizes"))
    for steps in (f"GROUPBY 1 @{field} REDUCE COUNT 0", f"FILTER exists(@{field}) APPLY @{field} AS copy {ALL}",
                  f"FILTER exists(@{field})&&@{field}=='{corpus.chance.choice(TAGS)}' {ALL}"):
        stored = corpus.rows("json", query, f"LOAD 3 $.{field} AS {field} {steps}")
        for index, load in (("json", f"LOAD 1 @{field}"), ("jsonSORTABLE", f"LOAD 1 @{field}"), ("jsonSORTABLE", "")):
            assert corpus.rows(index, query, f"{load} {steps}") == stored, (index, query, load, steps)
    order = f"SORTBY {field} {corpus.direction()} {ALL}"
    assert corpus.found("jsonSORTABLE", query, order) == corpus.found("json", query, order), (query, order)


def a_later_load_changes_no_earlier_step(corpus):
    query, field = corpus.query(), corpus.chance.choice(("state", "title"))
    load = corpus.chance.choice(("LOAD *", f"LOAD 1 @{field}"))
    for index, steps in itertools.product(("hashSORTABLE", "jsonSORTABLE"), (
            f"SORTBY 2 @{field} {corpus.direction()}", f"FILTER exists(@{field})&&@{field}>'m' {ALL}")):
        assert corpus.ids(index, query, f"{steps} {load}") == corpus.ids(index, query, steps), (index, query, steps)


def a_filter_that_admits_all_changes_no_hybrid_ranking(corpus):
    choice = corpus.chance.choice
    index, scorer, fusion = corpus.index(), choice(SCORERS), choice(("RRF 2 WINDOW 9", "LINEAR 4 ALPHA 0.3 BETA 0.7"))
    text = choice(("(%s)", "~(%s)")) % corpus.words(1, 3).replace(" ", choice(" |"))

    def ranking(query, vector_filter):
        return as_dict(ok(corpus.send(
            "FT.HYBRID", index, "SEARCH", query, "SCORER", scorer, "VSIM", "@v", "$v", "FILTER", vector_filter,
            *f"COMBINE {fusion} {ALL} TIMEOUT 50000 PARAMS 2 v".split(), ORIGIN)))["results"]
    for admits in ("@owner:{all|me}", "(@owner:{al*} | -@owner:{all})", "@id:[0 +inf]", "-absent"):
        assert ranking(f"{text} {admits}", admits) == ranking(text, "*"), (index, scorer, text, admits)


def a_selected_row_comes_from_one_document(corpus):
    index, query, fields = corpus.index(), corpus.query(), ("id", "state", "title", "n")
    load = "LOAD 5 @owner " + " ".join(f"@{field}" for field in fields)
    documents = {row["id"]: row for row in corpus.rows(index, query, load)}
    for by in ("", f"BY @{corpus.chance.choice(SCALARS)} {corpus.direction()}"):
        steps = f"{load} GROUPBY 1 @owner " + " ".join(
            f"REDUCE FIRST_VALUE {4 if by else 1} @{field} {by} AS {field}" for field in fields)
        for row in corpus.rows(index, query, steps):
            assert {name: value for name, value in row.items() if value is not None} == documents[row["id"]], steps


def pages_add_up_to_the_whole(corpus):
    choice = corpus.chance.choice
    index, size = corpus.index(), corpus.chance.randint(7, 20)
    query = choice(("%s", "%s", "(%s)=>[KNN 30 @v $v]")) % corpus.query()
    order = f"@{choice(list(FIELDS))} {corpus.direction()}"
    groups = "GROUPBY 2 @state @n REDUCE COUNT 0 AS count SORTBY 1 @count"
    for ask, options in ((corpus.found, choice((f"SCORER {choice(SCORERS)}", f"SORTBY {order}"))),
                         (corpus.ids, f"SORTBY 2 {order}"), (corpus.rows, choice(("LOAD 1 @id", groups)))):
        pages = [ask(index, query, f"{options} LIMIT {offset} {size}") for offset in range(0, COUNT, size)]
        assert sum(pages, []) == ask(index, query, f"{options} {ALL}"), (index, query, options)


def a_cursor_adds_up_to_the_whole(corpus):
    index, query = corpus.index(), corpus.query()
    steps = corpus.chance.choice((f"LOAD 2 @id @title SORTBY 1 @n {ALL}", "GROUPBY 2 @state @n REDUCE COUNT 0"))
    (_, *rows), cursor = corpus.ask("FT.AGGREGATE", index, query, f"{steps} WITHCURSOR COUNT 7")
    while cursor:
        page, cursor = ok(corpus.send("FT.CURSOR", "READ", index, cursor, "COUNT", corpus.chance.randint(1, 20)))
        rows += page[1:]
    assert list(map(as_dict, rows)) == corpus.rows(index, query, steps), (index, query, steps)


def a_condition_and_its_negation_partition_the_matches(corpus):
    index, query, condition = corpus.index(), corpus.query(), corpus.condition()
    whole = sorted(corpus.found(index, query))
    parts = [corpus.found(index, f"({query}) {sign}({condition})") for sign in ("", "-")]
    assert sorted(sum(parts, [])) == whole, (index, query, condition)
    field, value = corpus.chance.choice((("n", 9), ("flag", 1), ("state", f"'{corpus.chance.choice(TAGS)}'")))
    tests = [f"exists(@{field})&&@{field}{operator}{value}"
             for operator in corpus.chance.choice((("==", "!="), ("<", ">="), (">", "<=")))]
    parts = [corpus.ids(index, query, f"LOAD 1 @{field} FILTER {test}") for test in (*tests, f"!exists(@{field})")]
    assert sorted(sum(parts, [])) == whole, (index, query, tests)


def slop_ignores_the_borders_of_fields(corpus):
    index, words = corpus.index(), corpus.words(2, 3)
    options = f"SLOP {corpus.chance.randrange(3)} {corpus.chance.choice(('', 'INORDER'))} {ALL}"
    assert set(corpus.found(index, words, options)) == set(corpus.found("joined", words, options)), (words, options)
    assert corpus.found(index, words, f"SLOP 8 {ALL}") == corpus.found(index, words), (index, words)


def a_search_and_an_aggregation_agree(corpus):
    """`FILTER 1` keeps the aggregation from handing its page to a search."""
    index, query, scorer = corpus.index(), corpus.query(), f"SCORER {corpus.chance.choice(SCORERS)}"
    order = f"@{corpus.chance.choice(SCALARS)} {corpus.direction()} {ALL}"
    for first in ("", "FILTER 1"):
        assert corpus.ids(index, query, f"{first} SORTBY 2 {order}") == corpus.found(
            index, query, f"SORTBY {order}"), (index, query, first, order)
    assert corpus.ids(index, query, f"{scorer} ADDSCORES SORTBY 2 @__score DESC {ALL}") == corpus.found(
        index, query, f"{scorer} {ALL}"), (index, query, scorer)


def groups_add_up_to_their_rows(corpus):
    index, query, field = corpus.index(), corpus.query(), corpus.chance.choice(list(FIELDS))
    load, members = f"LOAD 2 @id @{field}", collections.defaultdict(set)
    for row in corpus.ask("FT.AGGREGATE", index, query, f"{load} {ALL}")[1:]:
        members[pairs(row).get(field.encode())].add(pairs(row)[b"id"])
    groups = corpus.ask("FT.AGGREGATE", index, query, f"{load} GROUPBY 1 @{field} REDUCE TOLIST 1 @id")[1:]
    assert {value: set(ids) for _, value, _, ids in groups} == members, (index, query, field)


EQUIVALENCES = (sortable_and_load_change_no_json_value, a_later_load_changes_no_earlier_step,
                a_filter_that_admits_all_changes_no_hybrid_ranking, a_selected_row_comes_from_one_document,
                pages_add_up_to_the_whole, a_cursor_adds_up_to_the_whole,
                a_condition_and_its_negation_partition_the_matches, slop_ignores_the_borders_of_fields,
                a_search_and_an_aggregation_agree, groups_add_up_to_their_rows)


def check(corpus, equivalences, rounds):
    """Replaces a document in each round, so that the indexes have several segments and dead entries."""
    for _ in range(rounds):
        corpus.store(corpus.chance.randrange(COUNT))
        for equivalence in equivalences:
            equivalence(corpus)


@pytest.mark.parametrize("equivalence", EQUIVALENCES)
def test_on_one_node(client, chance, equivalence):
    check(Corpus(chance, client.command), [equivalence], rounds=15)


@pytest.mark.parametrize("long", [False, pytest.param(True, marks=pytest.mark.suite("compatibility"))])
def test_on_shards(start_shards, chance, long):
    shards = start_shards(shards=2, nodes=1)
    check(Corpus(chance, shards.command), EQUIVALENCES, rounds=by_depth(100, 1000) if long else 4)
