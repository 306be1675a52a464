"""An index that does not fit fails visibly, frees its memory, and recovers."""
import contextlib

import pytest

from testing.cgroups import memory_cgroups
from testing.cluster import wait_condition
from testing.resp import RespError, error_of, info, ok
from testing.server import Server
from testing.wait import wait_until

MB = 1 << 20
STOPWORDS = ("STOPWORDS", 2000, *range(2000), "SCHEMA", "t", "TEXT")


def copies(count, *kind, field="t"):
    """Returns a schema that indexes one field many times."""
    return "SCHEMA", *(word for n in range(count) for word in (field, "AS", f"f{n}", *kind))


def cap(node, size):
    ok(node.command("CONFIG", "SET", "runtime.memory-account-max", size))


def figure(node, name):
    return int(info(node)[name])


def count(node, index="i"):
    return node.command("FT.SEARCH", index, "*", "LIMIT", 0, 0, "TIMEOUT", 60000)


def await_recovery(node):
    wait_until("the index has recovered", lambda: "index-failed" not in node.conditions())


@pytest.mark.parametrize("moment", ["build", "write", "restart"])
def test_an_index_fails_without_memory_and_recovers(start_node, moment):
    node = start_node({"runtime.memory-account-max": 4 * MB})
    steps = [("FT.CREATE", "i", *copies(20, "TAG")), ("HSET", "large", "t", "x" * 50_000)]
    ok(node.command("FT.CREATE", "other", "SCHEMA", "n", "NUMERIC"))
    for step in reversed(steps) if moment == "build" else steps:
        ok(node.command(*step))
        wait_until("the scans have ended", lambda: moment != "write" or "HSET" in step or
                   figure(node, "search_building_indexes") == 0)
    if moment == "restart":
        node.stop()
        node.start()
    wait_condition(node, "index-failed")
    assert error_of(count(node)).startswith("OOM the index i does not fit into the free memory")
    assert "does not fit" in str(node.command("FT.INFO", "i"))
    wait_until("the node is ready", lambda: node.status()["ready"] == "yes")
    ok(node.command("HSET", "small", "t", "a"))
    assert count(node, "other") == [2]
    cap(node, 0)
    await_recovery(node)
    assert count(node) == [2]
    wait_until("nothing stays reserved", lambda: figure(node, "mem_indexer_reserved") == 0)


@pytest.mark.parametrize("remedy", [("DEL", "large"), ("FT.DROPINDEX", "i")], ids=["delete", "drop"])
def test_a_small_write_cannot_grow_an_index_far_beyond_maxmemory(start_node, remedy):
    node = start_node({"maxmemory": MB})
    ok(node.command("FT.CREATE", "i", *copies(100, "TAG", "CASESENSITIVE")))
    wait_until("the index is built", lambda: figure(node, "search_building_indexes") == 0)
    ok(node.command("HSET", "large", "t", "x" * 50_000))
    wait_condition(node, "index-failed")
    assert error_of(count(node)).startswith("OOM the index i does not fit into maxmemory")
    wait_until("the memory is free", lambda: figure(node, "search_used_memory_indexes") == 0)
    wait_until("writes succeed", lambda: node.command("SET", "k", 1) == "OK")
    ok(node.command(*remedy))
    await_recovery(node)


@pytest.mark.suite("stress")
def test_a_cache_stops_evicting_for_an_index_that_never_fits(start_node):
    def await_attempt():
        indexed = figure(node, "search_indexed_documents")
        wait_until("a rebuild has failed", lambda: figure(node, "search_indexed_documents") > indexed and
                   figure(node, "search_used_memory_indexes") == 0)

    node = start_node({"maxmemory": MB, "maxmemory-policy": "volatile-random"})
    for n in range(20):
        ok(node.command("HSET", n, "t", "x" * 10_000 + str(n)))
    ok(node.command("FT.CREATE", "i", *copies(20, "TAG")))
    wait_condition(node, "index-failed")
    await_attempt()
    wait_until("writes succeed", lambda: node.command("SET", "cached", 1, "EX", 1000) == "OK")
    await_attempt()
    assert node.command("EXISTS", "cached") == 1


def test_repeated_words_reserve_less_than_distinct_ones(start_node):
    node = start_node({"runtime.memory-account-max": 8 * MB})
    ok(node.command("FT.CREATE", "i", "SCHEMA", "t", "TEXT"))
    for distinct, outcome in ((100, "search_documents"), (100_000, "mem_indexer_refusals")):
        assert figure(node, outcome) == 0
        ok(node.command("HSET", "k", "t", " ".join(f"w{n % distinct}" for n in range(100_000))))
        wait_until(outcome, lambda: figure(node, outcome) > 0)


def test_postponed_documents_are_indexed_once(node, client):
    ok(client.command("FT.CREATE", "i", "SCHEMA", "t", "TAG"))
    for tag in ("old", "new"):
        cap(node, 250_000)
        refusals = figure(node, "mem_indexer_refusals")
        list(map(ok, client.pipeline([("HSET", n, "t", tag) for n in range(50)])))
        wait_until("the indexer is refused", lambda: figure(node, "mem_indexer_refusals") > refusals)
        cap(node, 0)
        wait_until("all are indexed", lambda: figure(node, "search_queued_keys") == 0 and
                   figure(node, "search_documents") == 50 and
                   node.command("FT.SEARCH", "i", f"@t:{{{tag}}}", "LIMIT", 0, 0) == [50])


def test_a_definition_needs_room_but_its_removal_does_not(node):
    ok(node.command("FT.CREATE", "i", "SCHEMA", "t", "TAG"))
    ok(node.command("FT.ALIASADD", "a", "i"))
    cap(node, 250_000)
    for command in (("FT.CREATE", "j", "SCHEMA", "t", "TAG"), ("FT.ALTER", "i", "SCHEMA", "ADD", "u", "TAG"),
                    ("FT.ALIASADD", "b", "i")):
        assert error_of(node.command(*command)).startswith("OOM")
    ok(node.command("FT.ALIASDEL", "a"))
    ok(node.command("FT.DROPINDEX", "i"))
    assert not node.command("FT._LIST")


def test_definitions_count_towards_maxmemory(start_node):
    node = start_node({"maxmemory": MB})
    with node.client() as client:
        replies = client.pipeline([("FT.CREATE", n, *STOPWORDS) for n in range(8)])
    assert replies.count("OK") == 4 and error_of(replies[-1]).startswith("OOM")
    for name in node.command("FT._LIST"):
        ok(node.command("FT.DROPINDEX", name))
    wait_until("there is room again", lambda: node.command("FT.CREATE", "i", *STOPWORDS) == "OK")


def test_definitions_count_towards_the_budget_of_a_script(start_node):
    node = start_node({"apply-growth-limit": MB})
    script = "for n = 1, 8 do redis.call('FT.CREATE', n, unpack(ARGV)) end"
    assert "exceeded the limit" in error_of(node.command("EVAL", script, 0, *STOPWORDS))


HUGE_VECTOR = ("VECTOR", "HNSW", 10, "TYPE", "INT8", "DIM", 32768, "DISTANCE_METRIC", "L2", "M", 512,
               "INITIAL_CAP", 1 << 40)
AMPLIFIERS = {
    "tags": (copies(100, "TAG"), ("HSET", "k", "t", "x" * 80_000)),
    "text": (copies(100, "TEXT"), ("HSET", "k", "t", " ".join(map("{:x}".format, range(17_000))))),
    "vectors": (copies(60, *HUGE_VECTOR), ("HSET", "k", "t", "x" * 32768)),
    "paths": (("ON", "JSON", *copies(100, "TAG", field="$..t")), ("JSON.SET", "k", "$", '{"t":"%s"}' % ("x" * 80_000))),
    "keys": (copies(1, "TAG"), ("HSET", "k" * 7 * MB, "t", "x")),
}


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.parametrize("kind", AMPLIFIERS)
def test_one_write_to_many_indexes_kills_no_node(kind):
    definition, write = AMPLIFIERS[kind]
    with memory_cgroups(1, 256 * MB) as (group,), contextlib.closing(Server({"raft.fsync": "no"})) as node:
        node.launcher = group.launcher()
        node.start()
        for n in range(50):
            ok(node.command("FT.CREATE", n, *definition))
        ok(node.command(*write))
        wait_condition(node, "index-failed")
        node.stop()
        node.start()
        wait_condition(node, "index-failed")
        for n in range(50):
            ok(node.command("FT.DROPINDEX", n))
        await_recovery(node)
        wait_until("writes succeed", lambda: not isinstance(node.command("SET", "a", 1), RespError))
        assert not group.kills()
