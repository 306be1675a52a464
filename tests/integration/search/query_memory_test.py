"""Queries and cursors reserve their memory from the node's account."""
import pytest

from testing.cgroups import memory_cgroups
from testing.resp import RespError, error_of, info, ok
from testing.server import FAULTS, Server
from testing.wait import wait_until

CREATE = ("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "t", "TEXT", "g", "TAG", "n", "NUMERIC")
PATIENT = ("TIMEOUT", 50_000)
BODY = b"x" * 40_000
MANY_CLAUSES = "|".join(["*"] * 10_000)


def cap(node, size):
    ok(node.command("CONFIG", "SET", "runtime.memory-account-max", size))


def reserved(node, kind):
    return int(info(node, "memory")[f"mem_{kind}_reserved"])


def is_refused(reply):
    return isinstance(reply, RespError) and reply.startswith("OOM") and "simplify the query" in reply


def await_indexer(node):
    def is_idle():
        stats = info(node, "search")
        return stats["search_queued_keys"] == stats["search_building_indexes"] == "0"
    wait_until("the indexer is idle", is_idle)


def fill(node):
    ok(node.command(*CREATE))
    for n in range(60):
        ok(node.command("HSET", f"d:{{a}}{n}", "n", n, "body", BODY))
    await_indexer(node)


def aliases(source, count):
    return 3 * count, *(word for n in range(count) for word in (source, "AS", f"a{n}"))


def export(client, body, count):
    """Follows the advice of the refusal, and returns the number of distinct documents."""
    refusal = client.command("FT.AGGREGATE", "i", "*", "LOAD", "*", "WITHCURSOR", *PATIENT)
    assert is_refused(refusal)
    advised = [{"index": "i", "query": "*"}.get(word, word) for word in refusal.split("`")[1].split()]
    page, cursor = ok(client.command(*advised, "COUNT", count, *PATIENT))
    keys = set()
    while True:
        assert all(body in fields for fields in client.pipeline([("HGETALL", key) for _, key in page[1:]]))
        keys.update(key for _, key in page[1:])
        if cursor == 0:
            return len(keys)
        page, cursor = ok(client.command("FT.CURSOR", "READ", "i", cursor))


def test_each_part_of_a_query_needs_room(client):
    fill(client)
    client.pipeline([("FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$.n", "NUMERIC"),
                     ("JSON.SET", "j:1", "$", b'{"body":"%s"}' % BODY),
                     ("HSET", "d:words", "t", "aa " * 30_000 + "bb"),
                     *(("HSET", f"d:tag{n}", "g", b"%d%s" % (n, BODY)) for n in range(30))])
    await_indexer(client)
    one = ("FT.AGGREGATE", "i", "@n:[1 1]", "LOAD", 1, "body")
    queries = {
        "clauses": ("FT.EXPLAIN", "i", MANY_CLAUSES),
        "expressions": (*one, "FILTER", "||".join("1" * 10_000)),
        "positions": ("FT.SEARCH", "i", "aa bb", "SLOP", 0, "NOCONTENT"),
        "hits": ("FT.SEARCH", "i", "*", "SORTBY", "g", "NOCONTENT", "LIMIT", 29, 1),
        "documents": ("FT.SEARCH", "i", "@n:[0 60]", "LIMIT", 0, 60),
        "fields": ("FT.SEARCH", "i", "@n:[1 1]", "RETURN", *aliases("body", 60)),
        "paths": ("FT.SEARCH", "j", "*", "RETURN", *aliases("$.body", 60)),
        "copies": ("FT.AGGREGATE", "i", "*", "LOAD", 1, "body", "GROUPBY", 0),
        "reducers": ("FT.AGGREGATE", "i", "*", "GROUPBY", 0, "REDUCE", "COUNT_DISTINCT", 1, "@g"),
        "computed": (*one, *["APPLY", "format('%s%s', @body, @body)", "AS", "body"] * 6, "GROUPBY", 0)}
    queries = {part: query + PATIENT for part, query in queries.items()} | {"tags": ("FT.TAGVALS", "i", "g")}
    cap(client, "2mb")
    assert [part for part, query in queries.items() if not is_refused(client.command(*query))] == []
    assert len(client.command("FT.SEARCH", "i", "@n:[0 1]")) == 5
    cap(client, 0)
    for query in queries.values():
        ok(client.command(*query))
    assert reserved(client, "queries") == 0


def test_the_refusal_of_an_export_names_one_that_works(client):
    fill(client)
    cap(client, "2mb")
    assert export(client, BODY, count=5) == 60


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
def test_a_cursor_exports_a_cache_that_is_two_thirds_full():
    body, documents = b"x" * 2000, 0
    with memory_cgroups(1, 256 << 20) as [group]:
        node = Server({"storage.backend": "memory"})
        node.launcher = group.launcher()
        with node, node.client() as client:
            ok(client.command(*CREATE))
            while int((memory := info(client, "memory"))["used_memory_dataset"]) < int(memory["maxmemory"]) * 2 // 3:
                client.pipeline([("HSET", f"d:{documents + n}", "n", n, "body", body) for n in range(240)])
                documents += 240
            assert export(client, body, count=1000) == documents


def test_cursors_hold_their_rows_in_the_account(client):
    fill(client)
    cap(client, "4mb")
    opening = ("FT.AGGREGATE", "i", "@n:[1 10]", "LOAD", "*", "WITHCURSOR", "COUNT", 1)
    replies = [client.command(*opening) for _ in range(12)]
    cap(client, 0)
    assert any(map(is_refused, replies))
    first, *others = [reply[1] for reply in replies if not is_refused(reply)]
    assert reserved(client, "cursors") > (1 + len(others)) * 9 * len(BODY)
    assert client.command("FT.CURSOR", "READ", "i", first, "COUNT", 9)[1] == 0
    client.pipeline([*(("FT.CURSOR", "DEL", "i", cursor) for cursor in others), (*opening, "MAXIDLE", 1)])
    wait_until("the rows are released", lambda: reserved(client, "cursors") == 0)


def test_a_cursor_does_not_skip_a_page_whose_reply_was_refused(client):
    client.pipeline([CREATE, *(("HSET", f"d:{n}", "body", BODY * 20) for n in range(3))])
    _, cursor = client.command("FT.AGGREGATE", "i", "*", "LOAD", "*", "WITHCURSOR", "COUNT", 1, *PATIENT)
    read = ("FT.CURSOR", "READ", "i", cursor)
    cap(client, "3mb")
    assert error_of(client.command(*read)).startswith("OOM")
    cap(client, 0)
    assert client.command(*read) == "Cursor not found"


@pytest.mark.suite("stress")
def test_an_idle_cursor_gives_way(client):
    fill(client)
    _, cursor = client.command("FT.AGGREGATE", "i", "*", "LOAD", "*", "WITHCURSOR", "COUNT", 1)
    cap(client, "2mb")
    wait_until("the cursor is dropped", lambda: reserved(client, "cursors") == 0)
    assert client.command("FT.CURSOR", "READ", "i", cursor) == "Cursor not found"


def test_a_query_leaves_a_document_that_does_not_fit_to_the_indexer(start_node):
    node = start_node(FAULTS)
    ok(node.command("FT.CREATE", "i", "SCHEMA", *(word for n in range(100) for word in ("t", "AS", f"f{n}", "TAG"))))
    await_indexer(node)
    ok(node.command("FAULT.INJECT", "stalled-indexer"))
    ok(node.command("HSET", "d:1", "t", "x," * 1200))
    cap(node, "2mb")
    wait_until("the query is refused", lambda: "has caught up" in error_of(
        node.command("FT.SEARCH", "i", "*", "NOCONTENT", "TIMEOUT", 50)))
    cap(node, 0)
    assert node.command("FT.SEARCH", "i", "*", "NOCONTENT", *PATIENT) == [1, b"d:1"]


@pytest.mark.parametrize("command", ["FT.EXPLAIN", "FT.SEARCH", "FT.AGGREGATE"])
def test_the_deadline_covers_parsing(client, command):
    ok(client.command(*CREATE))
    # The parser does not get as far as the syntax error.
    assert client.command(command, "i", "jumping " * 60_000 + ")", "TIMEOUT", 1) == "Timeout limit was reached"


def test_the_answers_of_shards_need_room_on_both_sides(start_shards):
    shards = start_shards()
    merging, answering = shards.leader(0), shards.leader(1)
    fill(answering)  # The tag {a} belongs to this shard.
    queries = [("FT.SEARCH", "i", "*", "LIMIT", 0, 60, *PATIENT), ("FT.AGGREGATE", "i", "*", "LOAD", "*", *PATIENT)]
    for node in (merging, answering):
        cap(node, "2mb")
        assert all(is_refused(merging.command(*query)) for query in queries)
        cap(node, 0)
    assert [merging.command(*query)[0] for query in queries] == [60, 60]
    wait_until("all is released", lambda: reserved(merging, "queries") == reserved(answering, "queries") == 0)
