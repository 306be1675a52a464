"""Search on one node: every way in which a document changes, transactions, users, builds, memory and crashes."""
import math
import os
import pathlib
import signal
import struct
import threading

import pytest

from testing import replication
from testing.cluster import wait_condition
from testing.ctl import ctl, succeeded
from testing.exposition import probe
from testing.migration import as_importer
from testing.paths import is_sanitized
from testing.ports import free_port
from testing.resp import as_dict, encode, error_of, info, ok, pairs, unanswered
from testing.server import NO_DISK
from testing.wait import join_all, wait_until

OPTIONS = {"fault.enabled": "yes", "fault.file-layer": "no"}
CREATE = ("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "t", "TAG", "n", "NUMERIC", "x", "TEXT")
MANY = 5000  # A query does not index this many keys itself.


@pytest.fixture
def node(start_node):
    return start_node(OPTIONS)


def found(client, query="*", *options):
    """Returns the keys that match, as strings."""
    total, *keys = ok(client.command("FT.SEARCH", "i", query, "NOCONTENT", "LIMIT", 0, 10000, *options))
    assert total == len(keys)
    return [key.decode() for key in keys]


def count(client, query="*"):
    return ok(client.command("FT.SEARCH", "i", query, "LIMIT", 0, 0, "TIMEOUT", 60000))[0]


def stat(client, name):
    return int(info(client, "modules")[f"search_{name}"])


def settle(client):
    """Waits until the segments hold every document."""
    wait_until("the indexer is idle", lambda: stat(client, "queued_keys") == stat(client, "building_indexes") == 0)


def stall(client):
    ok(client.command("FAULT.INJECT", "stalled-indexer"))


def fill(client, documents, size=1):
    for begin in range(0, documents, 1000):
        list(map(ok, client.pipeline([("HSET", f"d:{i}", "t", "a", "n", i, "x", f"{i:0{size}}")
                                      for i in range(begin, min(begin + 1000, documents))])))


def search_threads(node):
    names = []
    for task in pathlib.Path(f"/proc/{node.process.pid}/task").iterdir():
        try:
            names.append((task / "comm").read_text().strip())
        except OSError:
            pass  # The thread has just ended.
    return {"kiwi-indexer", "kiwi-merger"}.intersection(names)


# --- changes ---

# Each row begins with d:1 and d:2, whose tag is "a", and lists the keys that have this tag afterwards.
CHANGES = [
    ("HSET d:1 t b", "d:2"),
    ("HSET d:3 t a; HSET other t a", "d:1 d:2 d:3"),
    ("HDEL d:1 t", "d:2"),
    ("DEL d:1; UNLINK d:2", ""),
    ("SET d:1 text", "d:2"),
    ("DEL d:1; JSON.SET d:1 $ {\"t\":\"a\"}", "d:2"),
    ("SADD set 1; SUNIONSTORE d:1 set", "d:2"),
    ("RENAME d:1 d:3", "d:2 d:3"),
    ("RENAME d:1 outside", "d:2"),
    ("SET outside 1; RENAME outside d:1", "d:2"),
    ("COPY d:1 d:3; COPY d:1 d:4 DB 1", "d:1 d:2 d:3"),
    ("MOVE d:1 1", "d:2"),
    ("SELECT 1; HSET d:3 t a; MOVE d:3 0; HSET d:4 t a; SELECT 0", "d:1 d:2 d:3"),
    ("SELECT 1; HSET d:3 t a; SELECT 0; SWAPDB 0 1", "d:3"),
    ("SELECT 1; FLUSHDB; SELECT 0", "d:1 d:2"),
    ("PEXPIRE d:1 0", "d:2"),
    ("HPEXPIRE d:1 0 FIELDS 1 t", "d:2"),
    ("HSET d:1 n malformed", "d:2"),
    ("HSET d:1 n malformed; HSET d:1 n 5", "d:1 d:2"),
    ("EVAL redis.call('HSET','d:3','t','a') 0", "d:1 d:2 d:3"),
    ("HSET d:3 t a; DEBUG RELOAD", "d:1 d:2 d:3"),
]


@pytest.mark.parametrize("storage", [{}, NO_DISK], ids=["disk", "no-disk"])
def test_a_query_sees_every_change_before_and_after_the_indexer(start_node, storage):
    with start_node(OPTIONS | storage).client() as client:
        for change, expected in CHANGES:
            if storage and "RELOAD" in change:
                continue
            client.pipeline([("FLUSHALL",), CREATE, ("HSET", "d:1", "t", "a", "n", 1), ("HSET", "d:2", "t", "a")])
            settle(client)
            stall(client)
            for command in change.split("; "):
                ok(client.command(*command.split()))
            assert found(client, "@t:{a}") == expected.split(), change
            client.command("FAULT.CLEAR")
            settle(client)
            assert found(client, "@t:{a}") == expected.split(), change


def test_a_planted_stale_index_gives_a_wrong_answer(client):
    client.pipeline([CREATE, ("HSET", "d:1", "t", "a")])
    settle(client)
    client.pipeline([("FAULT.INJECT", "stale-index"), ("SET", "d:1", "text")])
    assert client.command("FT.SEARCH", "i", "@t:{a}") == [1, b"d:1", []]


def test_restored_keys_and_json_documents_are_indexed(client):
    client.pipeline([("FT.CREATE", "i", "ON", "JSON", "PREFIX", 2, "d:", "d:1", "SCHEMA", "$.t", "AS", "t", "TAG"),
                     ("JSON.SET", "d:1", "$", '{"t":"a"}'), ("HSET", "d:hash", "t", "a")])
    settle(client)
    client.pipeline([("RESTORE", "d:2", 0, client.command("DUMP", "d:1")), ("JSON.SET", "d:1", "$.t", '"b"')])
    assert client.command("FT.SEARCH", "i", "@t:{a}") == [1, b"d:2", [b"$", b'{"t":"a"}']]


def test_each_index_gets_the_keys_of_its_prefixes(client):
    prefixes = ["", "a", "aa", "ab", "abc", "b", "ba"]
    keys = ["", "a", "aab", "ab", "abb", "abd", "ac", "b", "bb", "c"]
    client.pipeline([("FT.CREATE", f"i{prefix}", "PREFIX", 1, prefix, "SCHEMA", "t", "TAG") for prefix in prefixes])
    settle(client)
    client.pipeline([("HSET", key, "t", "a") for key in keys])
    for prefix in prefixes:
        assert client.command("FT.SEARCH", f"i{prefix}", "*", "NOCONTENT")[1:] == [
            key.encode() for key in keys if key.startswith(prefix)]


def test_expired_keys_and_fields_vanish_before_they_are_removed(client):
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
    client.pipeline([CREATE, *[("HSET", f"d:{i}", "t", "a", "n", i) for i in range(4)], ("HSET", "d:3", "n", "bad")])
    settle(client)
    client.pipeline([("PEXPIRE", "d:0", 300), ("HPEXPIRE", "d:1", 300, "FIELDS", 1, "t"),
                     ("HPEXPIRE", "d:2", 300, "FIELDS", 2, "t", "n"), ("HPEXPIRE", "d:3", 300, "FIELDS", 1, "n")])
    settle(client)
    stall(client)
    # Nothing else reads or writes, so the query itself must move the replicated clock.
    wait_until("they have expired", lambda: found(client, "@t:{a}") == ["d:3"])
    assert client.command("FT.SEARCH", "i", "*") == [2, b"d:1", [b"n", b"1"], b"d:3", [b"t", b"a"]]


def test_many_expired_keys_do_not_make_a_query_wait(client):
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
    ok(client.command(*CREATE))
    fill(client, MANY)
    client.pipeline([("HSETEX", "d:stays", "EX", 600, "FIELDS", 1, "t", "a"),
                     ("EVAL", "for i = 0, ARGV[1] - 1 do redis.call('PEXPIRE', 'd:' .. i, 500) end", 0, MANY)])
    settle(client)
    wait_until("they have expired", lambda: found(client) == ["d:stays"])


def test_nothing_expires_from_an_index_in_import_mode(node, client):
    client.pipeline([CREATE, ("IMPORT", "BEGIN", 7)])
    settle(client)
    stall(client)
    with as_importer(node) as importer:
        list(map(ok, importer.pipeline([("HSET", "d:1", "t", "a"), ("PEXPIREAT", "d:1", 10**12),
                                        ("HSET", "d:2", "n", 2),
                                        ("HSETEX", "d:2", "PXAT", 10**12, "FIELDS", 1, "t", "a")])))
    expected = [2, b"d:1", [b"t", b"a"], b"d:2", [b"t", b"a"]]
    assert client.command("FT.SEARCH", "i", "@t:{a}", "RETURN", 1, "t") == expected
    client.command("FAULT.CLEAR")
    settle(client)
    assert client.command("FT.SEARCH", "i", "@t:{a}", "RETURN", 1, "t") == expected
    client.pipeline([("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("IMPORT", "END", 7)])
    assert found(client, "@t:{a}") == [] and client.command("FT.SEARCH", "i", "*") == [1, b"d:2", [b"n", b"2"]]


def test_pages_and_scores_do_not_depend_on_the_indexer(client):
    ok(client.command(*CREATE))
    client.pipeline([("HSET", f"d:{i}", "n", i, "x", "word " * (i % 5 + 1)) for i in range(40)])
    settle(client)
    stall(client)
    client.pipeline([("HSET", f"d:{i}", "n", 60 - i, "x", "word other") for i in range(0, 60, 4)] + [("DEL", "d:1")])
    queries = [("FT.SEARCH", "i", "word", "WITHSCORES", *order, "LIMIT", offset, 5)
               for order in ((), ("SORTBY", "n")) for offset in range(0, 50, 5)]
    queued = client.pipeline(queries)
    client.command("FAULT.CLEAR")
    settle(client)
    assert queued == client.pipeline(queries) and queued[0][0] == 44


def test_scores_are_bm25_over_the_live_documents(client, chance):
    def bm25(word, words):
        having = sum(word in other for other in texts.values())
        idf = math.log(1 + (len(texts) - having + 0.5) / (having + 0.5))
        length = len(words) * len(texts) / sum(map(len, texts.values()))
        return idf * words.count(word) * 2.2 / (words.count(word) + 1.2 * (0.25 + 0.75 * length))

    texts, vocabulary = {}, ["cat", "dog", "bird", "fish", "frog"]
    ok(client.command(*CREATE))
    for step in range(30):
        if step == 20:
            stall(client)  # Some documents are now in segments, and others in the queue.
        for key in (f"d:{chance.randrange(60)}" for _ in range(8)):
            texts[key] = chance.choices(vocabulary, k=chance.randrange(6))
            ok(client.command("HSET", key, "x", " ".join(texts[key])) if texts[key] else client.command("DEL", key))
            if not texts[key]:
                del texts[key]
        asked = chance.sample(vocabulary, 2)
        _, *hits = ok(client.command("FT.SEARCH", "i", "|".join(asked), "WITHSCORES", "NOCONTENT", "LIMIT", 0, 60))
        assert {key.decode(): float(score) for key, score in zip(hits[::2], hits[1::2])} == pytest.approx(
            {key: sum(bm25(word, words) for word in asked) for key, words in texts.items() if {*asked} & {*words}})


def test_deep_pages_have_their_documents(client, chance):
    def write(keys):
        for key in keys:
            numbers[key] = chance.randrange(500)
        client.pipeline([("HSET", key, "n", numbers[key]) for key in keys])

    numbers = {}
    ok(client.command(*CREATE))
    for documents in (900, 200, 40, 8):  # The sizes are too unequal to be merged at once.
        write([b"d:%d" % (len(numbers) + i) for i in range(documents)])
        settle(client)
    stall(client)
    for changed in (0, 30):
        write(chance.sample(sorted(numbers), changed))
        ranked = sorted(numbers, key=lambda key: (numbers[key], key))
        for offset in (0, 1, 29, 31, 500, 777, len(ranked) - 3, len(ranked), 990_000):
            page = [part for key in ranked[offset:offset + 7] for part in (key, [b"n", b"%d" % numbers[key]])]
            assert client.command("FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT", offset, 7) == [len(ranked), *page]


def test_large_documents_are_returned_whole(client):
    large = b"v" * (3 << 20)
    client.pipeline([CREATE, ("HSET", "d:1", "t", "a", "large", large), ("HSET", "d:2", "t", "a", "large", large),
                     ("FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$.t", "AS", "t", "TAG"),
                     ("JSON.SET", "j:1", "$", b'{"t":"a","large":"%s"}' % large)])
    queries = [("FT.SEARCH", "i", "@t:{a}", "RETURN", 1, "large"), ("FT.SEARCH", "j", "*", "RETURN", 1, "$.large")]
    expected = [[2, b"d:1", [b"large", large], b"d:2", [b"large", large]], [1, b"j:1", [b"$.large", large]]]
    assert client.pipeline(queries) == expected
    for query, reply in zip(queries, expected):
        assert client.pipeline([("MULTI",), query, ("EXEC",)])[-1] == [reply]
    if not is_sanitized():  # Such a build spends the transaction's one second for queries on the first reply.
        assert client.pipeline([("MULTI",), *queries, ("EXEC",)])[-1] == expected


def test_a_query_sees_whole_transactions_while_segments_come_and_go(node, client):
    ok(client.command(*CREATE))
    fill(client, 300)
    ok(client.command("HSET", "d:0", "t", "token"))

    def move_token():
        with node.client() as writer:
            for i in range(600):
                writer.pipeline([("MULTI",), ("HSET", f"d:{i % 300}", "t", "a"),
                                 ("HSET", f"d:{(i + 1) % 300}", "t", "token"), ("EXEC",)])
    mover = threading.Thread(target=move_token)
    mover.start()
    try:
        while mover.is_alive():
            total, *hits = client.command("FT.SEARCH", "i", "@t:{token}", "RETURN", 1, "t")
            assert (total, hits[1:]) == (1, [[b"t", b"token"]])
            assert count(client) == 300
    finally:
        join_all([mover])
    assert stat(client, "merges") > 0
    wait_until("the idle index is merged", lambda: as_dict(client.command("FT.INFO", "i"))["pending_graphs"] == 0)
    assert stat(client, "segments") <= 2 and stat(client, "documents") == 300


# --- commands ---


def test_errors_are_those_that_programs_match(client):
    assert client.command("FT.SEARCH", "i", "*") == "i: no such index"
    assert client.command("FT.INFO", "i") == client.command("FT.DROPINDEX", "i") == "Unknown index name"
    assert client.command("FT.DROPINDEX", "i", "DD") == "Unknown index name"
    assert client.pipeline([CREATE, CREATE]) == ["OK", "Index already exists"]
    assert "syntax" in error_of(client.command("FT.DROPINDEX", "i", "ALL"))
    assert "'FT.SUGGET': this search command is not supported" in error_of(client.command("FT.SUGGET", "i", "a"))
    assert "db != 0" in error_of(client.pipeline([("SELECT", 1), ("FT.CREATE", "j", "SCHEMA", "t", "TAG")])[1])
    assert client.command("FT._LIST") == [b"i"]


def test_replies_have_the_shapes_of_redisearch(client):
    client.pipeline([CREATE, ("HSET", "d:1", "t", "a"), ("HSET", "d:2", "n", "bad")])
    settle(client)
    reply = client.command("FT.INFO", "i")
    assert reply[:10:2] == ["index_name", "index_options", "index_definition", "attributes", "num_docs"]
    assert reply[44:48:2] == ["gc_stats", "cursor_stats"] and reply[9] == 1
    errors = pairs(pairs(reply)["Index Errors"])
    assert (errors["indexing failures"], errors["last indexing error key"]) == (1, b"d:2")
    client.command("HELLO", 3)
    assert client.command("FT.INFO", "i")["attributes"][0] == {
        "identifier": b"t", "attribute": b"t", "type": b"TAG", "SEPARATOR": b",", "flags": []}
    assert client.command("FT.SEARCH", "i", "@t:{a}", "WITHSCORES") == {
        "attributes": [], "format": "STRING", "total_results": 1, "warning": [],
        "results": [{"id": b"d:1", "score": pytest.approx(0.487, abs=0.001), "extra_attributes": {b"t": b"a"},
                     "values": []}]}


def test_transactions_and_reading_scripts_can_search(client):
    query = ("FT.SEARCH", "i", "@t:{a}", "NOCONTENT")
    replies = client.pipeline([("MULTI",), CREATE, ("HSET", "d:1", "t", "a"), query, ("DEL", "d:1"), query,
                               ("HSET", "d:2", "t", "a"), ("FT.DROPINDEX", "i", "DD"), ("EXEC",)])[-1]
    assert replies[:-1] == ["OK", 1, [1, b"d:1"], 1, [0], 1] and "DD is not allowed" in replies[-1]
    assert client.command("EVAL", "return redis.call(unpack(ARGV))", 0, *query) == [1, b"d:2"]
    writing = "redis.call('SET', 'k', 1) return redis.call(unpack(ARGV))"
    assert "differs between nodes" in error_of(client.command("EVAL", writing, 0, *query))


@pytest.mark.parametrize("first", [("PING",), ("SET", "k", 1)], ids=["reading", "writing"])
def test_the_queries_of_a_transaction_share_one_second(client, first):
    query = ("FT.SEARCH", "i", "*")
    ok(client.command(*CREATE))
    replies = client.pipeline([("MULTI",), first, query, ("DEBUG", "SLEEP", 1), query, ("EXEC",)])[-1]
    assert replies[1:] == [[0], "OK", "Timeout limit was reached"]
    assert client.pipeline([("MULTI",), first, query, ("EXEC",)])[-1][1] == [0]


def test_a_user_needs_every_key_of_the_index(node, client):
    client.pipeline([CREATE, ("HSET", "d:1", "t", "a")])
    for rules, reads, deletes in [("~d:1", False, False), ("~d:", False, False), ("~d:1*", False, False),
                                  ("~d:\\*", False, False), ("~d[:*", False, False), ("~* -@search", False, False),
                                  ("~* db=1", False, False), ("(~d:* +get)", False, False),
                                  ("%R~d:*", True, False), ("%R~?:*", True, False), ("~d*", True, True)]:
        rules = [rules] if rules.startswith("(") else rules.split()
        ok(client.command("ACL", "SETUSER", "u", "reset", "on", "nopass", "+@all", *rules))
        with node.client() as user:
            ok(user.command("AUTH", "u", "any"))
            for call in (("FT.SEARCH", "i", "*"), ("FT.INFO", "i")):
                replies = [user.command(*call), user.command("EVAL", "return redis.call(unpack(ARGV))", 0, *call),
                           user.pipeline([("MULTI",), call, ("EXEC",)])[-1]]
                assert [b"d:" in str(reply).encode() for reply in replies] == [reads] * 3, (rules, replies)
            assert (user.command("FT.DROPINDEX", "i", "DD") == "OK") == deletes, rules
        assert client.command("EXISTS", "d:1") == (not deletes)


@pytest.mark.parametrize("rules, alone, logged", [("~other:*", False, False), ("%W~*", False, False),
                                                  ("~* db=1", False, False), ("~d:*", True, False), ("~*", True, True)])
def test_a_user_changes_and_queries_only_indexes_of_its_keys(node, client, rules, alone, logged):
    ok(client.command("ACL", "SETUSER", "u", "on", "nopass", "+@all", *rules.split()))
    with node.client() as user:
        user.pipeline([("AUTH", "u", "any"), ("SELECT", int("db=1" in rules))])
        ways = [(alone, lambda call: user.command(*call)),
                (logged, lambda call: user.pipeline([("MULTI",), call, ("EXEC",)])),
                (logged, lambda call: user.command("EVAL", "return redis.call(unpack(ARGV))", 0, *call))]
        for allowed, run in ways:
            run(CREATE)
            assert (client.command(*CREATE) != "OK") == allowed
            assert (user.command("FT.SEARCH", "i", "*") == [0]) == alone
            run(("FT.DROPINDEX", "i"))
            assert (client.command("FT.DROPINDEX", "i") != "OK") == allowed


def test_a_denied_index_is_logged_and_counted(start_node, tmp_path):
    audit = tmp_path / "audit.log"
    node, call = start_node({"log.audit-file": audit}), ("FT.SEARCH", "i", "*")
    with node.client() as client, node.client() as user:
        client.pipeline([CREATE, ("ACL", "SETUSER", "u", "on", "nopass", "+@all", "~other:*")])
        user.pipeline([("AUTH", "u", "any"), call, ("MULTI",), call, ("EXEC",),
                       ("EVAL", "return redis.call(unpack(ARGV))", 0, *call)])
        assert user.command("FT.SEARCH", "NOPERM ", "*") == "NOPERM : no such index"
        entries = [as_dict(entry) for entry in client.command("ACL", "LOG")]
        assert [(entry["reason"], entry["object"], entry["context"]) for entry in entries] == [
            ("key", "i", context) for context in ("lua", "multi", "toplevel")]
        assert int(info(client, "stats")["acl_access_denied_key"]) == 3
    wait_until("the audit log has them", lambda: audit.read_text().count('"denied"') >= 3)


def test_dd_deletes_the_documents_also_on_a_redis_replica(node, client, reference):
    replication.follow(reference, node)
    client.pipeline([CREATE, ("SET", "d:string", 1), ("HSET", "other", "t", "a")])
    fill(client, MANY)
    assert client.pipeline([("FT.DROPINDEX", "i", "DD"), ("FT._LIST",), ("SET", "last", 1)]) == ["OK", [], "OK"]
    wait_until("the replica has caught up", lambda: reference.command("EXISTS", "last"))
    assert sorted(client.command("KEYS", "*")) == sorted(reference.command("KEYS", "*")) == [
        b"d:string", b"last", b"other"]
    assert not [name for name in info(reference, "errorstats") if name.startswith("errorstat_")]


def test_the_log_shows_where_dd_began(node, client, tmp_path):
    client.pipeline([CREATE, ("HSET", "d:1", "t", "a")])
    succeeded(ctl("archive", tmp_path / "archive", "--once", node=node))
    ok(client.command("FT.DROPINDEX", "i", "DD"))
    succeeded(ctl("archive", tmp_path / "archive", "--once", node=node))
    assert "_dropindex-dd i 0 " in succeeded(ctl("log", tmp_path / "archive", "--match", "dropindex")).lower()


def test_threads_start_with_the_first_index_and_a_drop_frees_its_memory(node, client):
    assert not search_threads(node)
    for drop in (("FT.DROPINDEX", "i"), ("FT.DROPINDEX", "i", ""), ("FLUSHDB",), ("FLUSHALL",)):
        client.pipeline([CREATE, ("HSET", "d:1", "t", "a")])
        settle(client)
        assert len(search_threads(node)) == 2 and stat(client, "used_memory_indexes") > 0
        assert client.pipeline([drop, ("FT._LIST",)]) == ["OK", []]
        wait_until("the memory is freed", lambda: stat(client, "used_memory_indexes") == 0)


# --- builds ---


def test_queries_wait_for_a_build(node, client):
    fill(client, MANY)
    stall(client)
    ok(client.command(*CREATE))
    assert error_of(client.command("FT.SEARCH", "i", "*", "TIMEOUT", 50)).startswith("LOADING the index i is being")
    assert client.pipeline([("MULTI",), ("FT.SEARCH", "i", "*"), ("EXEC",)])[-1][0].startswith("LOADING")
    assert as_dict(client.command("FT.INFO", "i"))["indexing"] == 1
    wait_condition(node, "index-building")
    assert node.status()["ready"] == "yes"

    with node.client() as waiter:
        def begin_waiting():
            waiter.send(encode("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", 0))
            assert client.command("PING") == "PONG" and unanswered(waiter)

        begin_waiting()
        ok(client.command("FT.DROPINDEX", "i"))
        assert waiter.read() == "i: no such index"
        ok(client.command(*CREATE))
        begin_waiting()
        client.pipeline([("DEL", "d:0"), ("FAULT.CLEAR",)])
        assert waiter.read() == [MANY - 1]

        stall(client)
        ok(client.command("DEBUG", "RELOAD"))
        wait_condition(node, "index-loading")
        assert node.status()["ready"] == "no"
        begin_waiting()
        node.stop()  # The wait must not hold up the shutdown.

    node.args["metrics.port"] = free_port()
    node.start()
    wait_until("the node is ready", lambda: probe(node, "/readyz")[0] == 200)
    assert as_dict(node.command("FT.INFO", "i"))["indexing"] == 0 and count(node) == MANY - 1


def test_one_scan_builds_all_indexes(client):
    fill(client, 1000)
    # This document does not fit into one batch for all the indexes that cover it.
    ok(client.command("HSET", "d:1", "t", "a" * (1 << 20)))
    prefixes = ["", "d", "d:", *(f"d:{i}" for i in range(10))]
    stall(client)
    list(map(ok, client.pipeline([("FT.CREATE", f"i{prefix}", "PREFIX", 2, prefix, prefix + "1", "SCHEMA", "t", "TAG")
                                  for prefix in prefixes])))
    client.command("FAULT.CLEAR")
    settle(client)
    assert stat(client, "scanned_keys") == 1000
    for prefix in prefixes:
        assert client.command("FT.SEARCH", f"i{prefix}", "*", "LIMIT", 0, 0) == [
            sum(f"d:{i}".startswith(prefix) for i in range(1000))]


def test_a_build_keeps_up_with_writes(client):
    fill(client, MANY)
    client.pipeline([CREATE, *[("HSET", f"d:{i}", "t", "b") if i % 2 else ("DEL", f"d:{i}") for i in range(2000)]])
    assert [count(client, query) for query in ("@t:{a}", "@t:{b}")] == [MANY - 2000, 1000]


@pytest.mark.slow
def test_large_merges_and_graphs_run_beside_writes(client, chance):
    def write(number):
        vectors[number] = struct.pack("256f", *(chance.random() for _ in range(256)))
        return "HSET", f"d:{number}", "v", vectors[number]

    def nearest(number):
        return found(client, "*=>[KNN 1 @v $v EF_RUNTIME 500]", "PARAMS", 2, "v", vectors[number], "TIMEOUT", 0)

    def described():
        return as_dict(client.command("FT.INFO", "i"))

    vectors, documents = {}, 20000
    ok(client.command("FT.CREATE", "i", "SCHEMA", "v", "VECTOR", "HNSW", 10, "TYPE", "FLOAT32", "DIM", 256,
                      "DISTANCE_METRIC", "L2", "M", 8, "EF_CONSTRUCTION", 16))
    for begin in range(0, documents, 500):
        client.pipeline([write(number) for number in range(begin, begin + 500)])
    for _ in range(100):
        numbers = chance.sample(range(documents), 50)
        client.pipeline([write(number) for number in numbers])
        assert count(client) == documents and described()["segments"] < 40
    wait_until("the graphs are built", lambda: described()["pending_graphs"] == 0, seconds=300, pause=0.1)
    assert stat(client, "documents") == documents and described()["segments"] <= 4
    assert sum(nearest(number) == [f"d:{number}"] for number in numbers) > 25


def test_a_stuck_indexer_delays_writes_once_and_never_gives_a_partial_answer(client):
    ok(client.command(*CREATE))
    settle(client)
    stall(client)
    fill(client, MANY)
    assert 0 < stat(client, "write_wait_us") < 10_000_000 and stat(client, "queued_keys") == MANY
    assert "lacks too many changes" in error_of(client.command("FT.SEARCH", "i", "*", "TIMEOUT", 50))
    client.command("FAULT.CLEAR")
    assert count(client) == MANY


def test_a_few_large_documents_are_a_backlog_too(client):
    ok(client.command(*CREATE))
    settle(client)
    client.pipeline([("HSET", f"d:{i}", "t", "a" * 100_000) for i in range(20)])
    settle(client)
    stall(client)
    waited = stat(client, "write_wait_us")
    client.pipeline([("HSET", f"d:{i}", "t", "b" * 100_000) for i in range(20)])
    ok(client.command("SET", "uncovered", 1))
    assert stat(client, "queued_keys") == 20
    ok(client.command("HSET", "d:0", "t", "c"))
    assert stat(client, "write_wait_us") > waited


def test_a_query_waits_for_large_documents_and_is_not_starved_by_them(node, client):
    def rewrite(writer):
        list(map(ok, writer.pipeline([("COPY", "large", f"d:{i}", "REPLACE") for i in range(64)])))

    def keep_rewriting():
        with node.client() as writer:
            while not done.is_set():
                rewrite(writer)

    # A document must take less time to index than a write may wait.
    client.pipeline([CREATE, ("HSET", "large", "t", "a" * (256 << 10 if is_sanitized() else 1 << 20))])
    settle(client)
    stall(client)
    rewrite(client)
    (refusal,) = client.pipeline([("MULTI",), ("FT.SEARCH", "i", "*"), ("EXEC",)])[-1]
    assert "lacks too many changes" in error_of(refusal)
    done, writers = threading.Event(), [threading.Thread(target=keep_rewriting) for _ in range(2)]
    for thread in writers:
        thread.start()
    try:
        client.command("FAULT.CLEAR")
        timeout_ms = 55000 if is_sanitized() else 20000
        assert client.command("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", timeout_ms) == [64]
    finally:
        done.set()
        join_all(writers)


@pytest.mark.slow
def test_an_index_whose_queue_overflows_is_built_again(node, client):
    ok(client.command(*CREATE))
    settle(client)
    stall(client)
    ok(client.command("CONFIG", "SET", "runtime.memory-account-max", "16mb"))
    for i in range(66):
        ok(client.command("HSET", f"d:{i}".ljust(100_000, "k"), "t", "a"))
    wait_until("the queue overflows", lambda: "too many keys have changed" in node.log.read_text())
    assert stat(client, "queued_keys") == 0
    ok(client.command("CONFIG", "SET", "runtime.memory-account-max", 0))
    client.command("FAULT.CLEAR")
    settle(client)
    assert count(client) == 66


def test_indexes_count_for_maxmemory(node, client):
    fill(client, MANY, size=100)
    keys = int(info(client, "memory")["used_memory_dataset"])
    client.pipeline([("CONFIG", "SET", "maxmemory", keys + 20_000), CREATE])
    wait_condition(node, "index-failed")
    refusal = error_of(client.command("FT.SEARCH", "i", "*"))
    assert refusal.startswith("OOM the index i does not fit into maxmemory") and refusal.endswith("or raise maxmemory")
    wait_until("the failed index is no longer charged", lambda: client.command("SET", "k", 1) == "OK")
    ok(client.command("CONFIG", "SET", "maxmemory-policy", "allkeys-random"))
    wait_until("eviction makes room", lambda: client.command("SET", "k", 1) == "OK" and
               stat(client, "building_indexes") == 0 and client.command("DBSIZE") < MANY and
               int(info(client, "memory")["used_memory_dataset"]) + stat(client, "used_memory_indexes") < keys * 1.1)
    wait_until("the index has recovered", lambda: "index-failed" not in node.conditions())
    documents, (total,) = client.pipeline([("MULTI",), ("KEYS", "d:*"), ("FT.SEARCH", "i", "*", "LIMIT", 0, 0),
                                           ("EXEC",)])[-1]
    assert 0 < len(documents) == total


@pytest.mark.parametrize("checkpoint", [False, True], ids=["log", "checkpoint"])
def test_a_restart_builds_the_indexes_beyond_maxmemory(node, checkpoint):
    with node.client() as client:
        fill(client, MANY, size=100)
        ok(client.command(*CREATE))
        node.args["maxmemory"] = int(info(client, "memory")["used_memory_dataset"])
        if checkpoint:
            ok(client.command("RAFT.CHECKPOINT"))
    node.stop()
    node.start()
    assert count(node) == MANY
    wait_until("writes fail instead", lambda: "OOM" in node.command("SET", "k", 1))


def test_a_graph_is_charged_before_it_is_built(client):
    vectors, links = 1000, 2 * 64
    client.pipeline([("HSET", f"d:{i}", "v", struct.pack("2f", i, 1)) for i in range(vectors)])
    ok(client.command("FT.CREATE", "i", "SCHEMA", "v", "VECTOR", "HNSW", 8, "TYPE", "FLOAT32", "DIM", 2,
                      "DISTANCE_METRIC", "L2", "M", links // 2))
    settle(client)
    assert stat(client, "used_memory_indexes") > vectors * links * 4


def test_a_returned_document_counts_as_used(client):
    client.pipeline([("CONFIG", "SET", "maxmemory-policy", "allkeys-lfu", "lfu-log-factor", 0), CREATE,
                     ("HSET", "d:1", "t", "a"), ("HSET", "d:2", "t", "b")])
    settle(client)
    client.pipeline([("FT.SEARCH", "i", "@t:{a}")] * 20)
    assert client.command("OBJECT", "FREQ", "d:1") > client.command("OBJECT", "FREQ", "d:2") + 10


def test_a_crash_of_the_indexer_disables_only_its_index(start_node, monkeypatch):
    for name in ("ASAN_OPTIONS", "TSAN_OPTIONS"):  # A sanitizer would report the intended crash.
        monkeypatch.setenv(name, f"{os.environ[name]} handle_segv=0")
    node = start_node(OPTIONS | {"fault.poison": "yes"})
    ok(node.command("HSET", "index-poison:segfault", "t", "a"))
    ok(node.command("FT.CREATE", "other", "PREFIX", 1, "d:", "SCHEMA", "t", "TAG"))
    node.ask("FT.CREATE", "i", "SCHEMA", "t", "TAG")
    node.expect_exit(-signal.SIGSEGV)
    node.start()
    wait_condition(node, "index-failed")
    assert "crashed while indexing it" in error_of(node.command("FT.SEARCH", "i", "*"))
    assert node.command("FT.SEARCH", "other", "*") == [0] and node.command("DEL", "index-poison:segfault") == 1
    node.stop()
    node.start()
    assert node.command("FT.SEARCH", "i", "*") == [0]
