"""Cursors, aliases, FT.ALTER, FT.HYBRID, vector types and the small options. search_model.py covers the pipelines."""
import struct
import threading

import pytest

from testing.cluster import STEADY
from testing.resp import as_dict, error_of, ok, pairs
from testing.wait import join_all, wait_until

CREATE = ("FT.CREATE i PREFIX 1 d: SCHEMA t TEXT u TEXT g TAG n NUMERIC p GEO "
          "v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2").split()
DOCUMENTS = {"d:1": ("red running shoes", "hat", "Sport,sale", 1, "13.4,52.5", b"\1\0"),
             "d:2": ("shoes red", "boots", "sport", 2, "2.3,48.8", b"\2\0"),
             "d:3": ("red hat", "shoes", "fashion", 3, "13.5,52.5", b"\3\0")}


def fill(send):
    ok(send(*CREATE))
    for key, values in DOCUMENTS.items():
        ok(send("HSET", key, *(word for field in zip("tugnpv", values) for word in field)))


@pytest.fixture
def filled(client):
    fill(client.command)
    return client


def found(server, *query, index="i"):
    """Returns the numbers of the matching keys as one text."""
    return "".join(sorted(key.decode()[2:] for key in ok(server.command("FT.SEARCH", index, *query, "NOCONTENT"))[1:]))


def test_options_restrict_the_matches(filled):
    for query, options, wanted in (
            ("@t:red shoes", "", "12"), ("@t:red shoes", "DIALECT 2", "123"), ("-red boots", "", "13"),
            ("*", "FILTER n (1 +inf", "23"), ("*", "GEOFILTER p 13.4 52.5 20 km FILTER n 2 3", "3"),
            ("red", "INKEYS 2 d:1 d:9", "1"), ("shoes", "INFIELDS 1 u", "3"), ("@t:(red shoes)", "SLOP 0", "2"),
            ("@t:(red shoes)", "INORDER", "1"), ("@t:(red shoes)=>{$slop:0;$inorder:true}", "DIALECT 2", ""),
            ("w'b??t*'", "DIALECT 2", "2"), ("@g:{w's*e'}", "DIALECT 2", "1"), ("runs", "LANGUAGE english", "1")):
        assert found(filled, query, *options.split()) == wanted, (query, options)
    assert filled.command("FT.SEARCH", "i", "run", "RETURN", 1, "t", "HIGHLIGHT", "TAGS", "[", "]") == [
        1, b"d:1", [b"t", b"red [running] shoes"]]
    assert sorted(filled.command("FT.TAGVALS", "i", "g")) == [b"fashion", b"sale", b"sport"]
    assert filled.command("FT.EXPLAIN", "i", "-@n:[1 2]") == b"NOT {\n  @n:NUMERIC [1 2]\n}\n"
    assert filled.command("FT.CONFIG", "GET", "default_dialect") == [[b"DEFAULT_DIALECT", b"1"]]


@pytest.mark.parametrize("kind, blob", [
    ("FLOAT64", lambda *x: struct.pack("<2d", *x)), ("FLOAT16", lambda *x: struct.pack("<2e", *x)),
    ("BFLOAT16", lambda *x: b"".join(struct.pack("<f", each)[2:] for each in x)),
    ("INT8", lambda *x: struct.pack("2b", *x)), ("UINT8", lambda *x: bytes(each % 256 for each in x))])
def test_vector_types(client, kind, blob):
    ok(client.command("FT.CREATE", "i", "SCHEMA", "v", "VECTOR", "HNSW", 6, "TYPE", kind, "DIM", 2, "DISTANCE_METRIC",
                      "L2"))
    ok(client.command("HSET", "k", "v", blob(-3, 4)))
    knn = ("FT.SEARCH", "i", "*=>[KNN 1 @v $v AS d]", "RETURN", 1, "d", "DIALECT", 2, "PARAMS", 2, "v")
    assert client.command(*knn, blob(0, 0)) == [1, b"k", [b"d", b"64025" if kind == "UINT8" else b"25"]]
    assert "size" in error_of(client.command(*knn, b"abc"))


def check_hybrid(server):
    def ranking(*combine):
        reply = as_dict(ok(server.command("FT.HYBRID", "i", "SEARCH", "boots", "VSIM", "@v", "$v", "KNN", 2, "K", 2,
                                          *combine, "PARAMS", 2, "v", b"\0\0")))
        return [(row[b"__key"], pytest.approx(float(row[b"__score"]))) for row in map(pairs, reply["results"])]
    assert ranking() == [(b"d:2", 1 / 61 + 1 / 62), (b"d:1", 1 / 61)]
    assert ranking("COMBINE", "LINEAR", 4, "ALPHA", 0, "BETA", 1) == [(b"d:1", 1 / 2), (b"d:2", 1 / 5)]


def check_sorting_by_long_texts(send):
    ok(send("FT.CREATE", "long", "PREFIX", 1, "long:", "SCHEMA", "t", "TEXT"))
    texts = {b"long:%d" % n: "%s%02d" % ("ab"[n % 2] * 70, n * 37 % 60) for n in range(60)}
    for key, text in texts.items():
        ok(send("HSET", key, "t", text))
    keys = sorted(texts, key=texts.get)
    assert send("FT.SEARCH", "long", "*", "NOCONTENT", "SORTBY", "t", "LIMIT", 0, 2) == [60, *keys[:2]]
    assert send("FT.SEARCH", "long", "*", "SORTBY", "t", "DESC", "LIMIT", 31, 1) == [
        60, keys[28], [b"t", texts[keys[28]].encode()]]


def open_cursor(server):
    (_, first), cursor = ok(server.command("FT.AGGREGATE", "i", "*", "SORTBY", 1, "@n", "WITHCURSOR", "COUNT", 1))
    assert first == [b"n", b"1"]
    return cursor


def check_cursors(send, servers):
    for at, server in enumerate(servers):
        second, third = servers[at - 1], servers[at - 2]
        ok(send("HSET", "d:3", "n", 3))
        cursor = open_cursor(server)
        ok(send("HSET", "d:3", "n", 30))  # A cursor keeps its moment.
        assert second.command("FT.CURSOR", "READ", "i", cursor) == [[3, [b"n", b"2"]], cursor]
        assert third.command("FT.CURSOR", "READ", "i", cursor, "COUNT", 5) == [[3, [b"n", b"3"]], 0]
        assert server.command("FT.CURSOR", "READ", "i", cursor) == "Cursor not found"
        cursor = open_cursor(server)
        assert second.command("FT.CURSOR", "DEL", "i", cursor) == "OK"
        assert third.command("FT.CURSOR", "DEL", "i", cursor) == "Cursor does not exist"


def check_aliases(first, second):
    ok(first.command("FT.ALIASADD", "a", "i"))
    assert "already exists" in error_of(second.command("FT.ALIASADD", "a", "i"))
    ok(second.command("FT.ALTER", "a", "SCHEMA", "ADD", "u", "AS", "word", "TAG"))
    assert found(first, "@word:{boots}", index="a") == "2"
    ok(first.command("FT.CREATE", "j", "PREFIX", 1, "d:3", "SCHEMA", "t", "TEXT"))
    ok(first.command("FT.ALIASUPDATE", "a", "j"))
    assert found(second, "red", index="a") == "3" and second.command("FT._LIST") == [b"i", b"j"]
    ok(second.command("FT.DROPINDEX", "j"))
    assert first.command("FT.ALIASDEL", "a") == "Alias does not exist"


@pytest.mark.smoke
def test_three_nodes_act_as_one(start_cluster):
    cluster = start_cluster(STEADY)
    leader, (first, second) = cluster.leader(), cluster.followers()
    fill(first.command)
    check_hybrid(second)
    check_cursors(first.command, cluster.servers)
    check_aliases(first, second)
    check_sorting_by_long_texts(first.command)
    cursor = open_cursor(first)
    first.kill()
    assert leader.command("FT.CURSOR", "READ", "i", cursor) == "Cursor not found"


def test_shards_act_as_one(start_shards):
    shards = start_shards(shards=2, nodes=3)
    fill(shards.command)
    check_hybrid(shards.servers[-1])
    check_cursors(shards.command, shards.servers)
    check_aliases(shards.servers[1], shards.servers[-1])
    check_sorting_by_long_texts(shards.command)
    assert sorted(shards.servers[-1].command("FT.TAGVALS", "i", "g")) == [b"fashion", b"sale", b"sport"]


def test_a_cursor_belongs_to_its_user_and_ends_when_idle(node):
    fill(node.command)
    ok(node.command("ACL", "SETUSER", "other", "on", "nopass", "~*", "+@all"))
    ok(node.command("ACL", "SETUSER", "narrow", "on", "nopass", "~x:*", "+@all"))
    ok(node.command("FT.ALIASADD", "a", "i"))
    cursor = open_cursor(node)
    with node.client() as client:
        assert client.pipeline([("AUTH", "other", ""), ("FT.CURSOR", "READ", "i", cursor)])[1] == "Cursor not found"
        ok(client.command("AUTH", "narrow", ""))
        for command in (("FT.AGGREGATE", "a", "*"), ("FT.TAGVALS", "a", "g"), ("FT.ALIASDEL", "a"),
                        ("FT.DROPINDEX", "a"),
                        ("FT.ALTER", "a", "SCHEMA", "ADD", "x", "TAG"), ("FT.ALIASADD", "b", "i")):
            assert error_of(client.command(*command)).startswith("NOPERM"), command
    with node.client() as client:
        opening = ("FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 1)
        assert all(isinstance(reply, list) for reply in client.pipeline([opening] * 1022))
        ok(client.command(*opening, "MAXIDLE", 1))
        wait_until("the idle cursor makes room", lambda: isinstance(client.command(*opening), list))
        assert "1024 cursors" in error_of(client.command(*opening))


def test_pipelines_as_libraries_write_them(filled):
    def rows(*words):
        return ok(filled.command("FT.AGGREGATE", "i", *words))[1:]
    assert rows("red", "SCORER", "TFIDF", "TIMEOUT", "500.0", "LOAD", 1, "@n", "LIMIT", 1, 1) == [[b"n", b"2"]]
    assert "DISMAX" in error_of(filled.command("FT.AGGREGATE", "i", "red", "SCORER", "DISMAX", "ADDSCORES"))
    assert "parentheses" in error_of(filled.command("FT.SEARCH", "i", "@t:red|@u:hat"))
    assert error_of(filled.command("FT.ALTER", "i", "SCHEMA", "ADD", "INDEXMISSING", "x", "TAG"))
    ok(filled.command("FT.ALTER", "i", "SCHEMA", "ADD", "g", "AS", "s", "TEXT", "SORTABLE"))
    assert rows("@n:[1 1]", "SORTBY", 1, "@s", "LOAD", 1, "@s") == [[b"s", b"Sport,sale"]]


def test_tfidf_and_bm25_weigh_frequencies_and_distances(client):
    ok(client.command(*"FT.CREATE i SCHEMA t TEXT WEIGHT 2 u TEXT".split()))
    for key, t, u in (("near", "tea", "cup"), ("far", "cup pot", "pot pot tea"), ("other", "jug", "lid")):
        ok(client.command("HSET", key, "t", t, "u", u))

    def scores(query, scorer):
        reply = ok(client.command("FT.SEARCH", "i", query, "SCORER", scorer, "WITHSCORES", "NOCONTENT"))
        return pytest.approx({key.decode(): float(score) for key, score in pairs(reply[1:]).items()})
    assert scores("lid", "TFIDF") == {"other": 2 * 1 / 2}
    assert scores("tea", "TFIDF") == {"near": 2 / 2, "far": 1 / 4}
    both = 2 / (2 + 2.4) + 1 / (1 + 2.4)
    for query in ("tea cup", "tea|absent|cup", "tea ~cup"):  # In `far`, the words are 4 positions apart.
        assert scores(query, "TFIDF") == {"near": 3 / 2, "far": 3 / 4 / 4}
        assert scores(query, "BM25") == {"near": both, "far": both / 4}


@pytest.mark.parametrize("kind, value, clause", [("TEXT", "w%d", "w*"), ("TAG", "w%d", "{w1}"),
                                                 ("NUMERIC", "%d", "[0 9]"), ("GEO", "%d,1", "[1 1 900 km]")])
def test_a_noindex_field_sorts_but_never_matches(client, kind, value, clause):
    ok(client.command("FT.CREATE", "i", "SCHEMA", "f", kind, "SORTABLE", "NOINDEX"))
    client.pipeline([("HSET", "d:1", "f", value % 2), ("HSET", "d:2", "f", value % 1)])
    assert (found(client, f"@f:{clause}"), found(client, f"-@f:{clause}")) == ("", "12")
    assert client.command("FT.SEARCH", "i", "*", "NOCONTENT", "SORTBY", "f") == [2, b"d:2", b"d:1"]


def test_only_a_large_slop_reaches_across_the_texts_of_an_array(client):
    ok(client.command(*"FT.CREATE i ON JSON SCHEMA $[*] AS t TEXT".split()))
    ok(client.command("JSON.SET", "d:1", "$", '["red", "hat"]'))
    assert [found(client, "red hat", "SLOP", slop) for slop in (98, 99)] == ["", "1"]


def test_slop_takes_a_large_segment_in_parts(node):
    ok(node.command(*CREATE))
    with node.client() as client:
        client.pipeline([("HSET", f"d:{i}", "t", "aa " * 3000 + ("bb" if i % 3 else "cc bb")) for i in range(600)])
    assert node.command("FT.SEARCH", "i", "(%s) bb" % "|".join(["aa*"] * 60), "SLOP", 0, "LIMIT", 0, 0, "DIALECT", 2,
                        "TIMEOUT", 50_000) == [400]


def test_bad_pipelines_get_errors(start_node):
    node = start_node({"maxmemory-clients": "4mb"})
    fill(node.command)
    ok(node.command("HSET", "d:4", "g", "x" * 100_000))
    wide = ["LOAD", 1500, *(word for n in range(500) for word in ("@g", "AS", n)), "GROUPBY", 0]
    doubling = ["LOAD", 1, "@t", *["APPLY", "format('%s%s', @t, @t)", "AS", "t"] * 60]
    for steps in (["APPLY", "(" * 100_000, "AS", "x"], ["APPLY", "1" + "+1" * 100_000, "AS", "x"],
                  ["APPLY", "@t", "AS", "x"],
                  ["GROUPBY", 1, "@unknown"], ["GROUPBY", 0, "REDUCE", "QUANTILE", 2, "@n", 7], ["FILTER", "1"] * 300,
                  ["LOAD", 10**9], ["REDUCE", "COUNT", 0], doubling, wide):
        assert error_of(node.command("FT.AGGREGATE", "i", "*", *steps)), steps[:4]


@pytest.mark.parametrize("field", ["n", "unindexed"])
def test_transfers_never_change_a_sum(node, chance, field):
    count, done = 5000, threading.Event()
    ok(node.command(*CREATE))
    ok(node.command("EVAL", f"for i = 1, {count} do redis.call('HSET', 'd:' .. i, ARGV[1], 10) end return 1", 0, field))

    def transfer():
        with node.client() as client:
            while not done.is_set():
                a, b, c = (f"d:{chance.randint(1, count)}" for _ in range(3))
                client.pipeline([("MULTI",), ("HINCRBY", a, field, -1), ("HINCRBY", b, field, 1), ("EXEC",),
                                 ("EXPIRE", c, 1000)])
    thread = threading.Thread(target=transfer)
    thread.start()
    try:
        for _ in range(30):
            assert node.command("FT.AGGREGATE", "i", "*", "LOAD", 1, field, "GROUPBY", 0, "REDUCE", "SUM", 1,
                                f"@{field}",
                                "AS", "sum", "TIMEOUT", 50_000) == [1, [b"sum", b"%d" % (10 * count)]]
    finally:
        done.set()
        join_all([thread])
