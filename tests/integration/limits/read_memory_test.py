"""Reads reserve their working memory from the node's account, unless a logged script calls them."""
import pytest

from testing.resp import error_of, info, ok
from testing.wait import wait_until

CAP = "runtime.memory-account-max"
MEMBERS = range(20_000)
STRINGS = ("MSET", "k", "x" * 600_000, "short", "x")
LIST = ("RPUSH", "k", *[1] * 80_000)
SET = ("SADD", "k", *MEMBERS)
PLACES = ("GEOADD", "k", *(word for member in MEMBERS for word in (1, 1, member)))
DOCUMENT = ("JSON.SET", "k", "$", "[" * 80 + "]" * 80)
ESCAPES = ("JSON.SET", "k", "$", '"' + "\\u0001" * 200_000 + '"')
# Each read needs more than a megabyte. Scripts can call those before None.
READS = {
    "string": (STRINGS, "LCS short k LEN", None, "DUMP k"),
    "list": (LIST, "SORT_RO k BY nosort", "LPOS k 1 COUNT 0", None),
    "set": (SET, "SUNION k k", "SORT k BY w* LIMIT 0 1", "ZDIFF 3 k k none", None, "SRANDMEMBER k -5000"),
    "zset": (PLACES, "ZUNION 1 k", "GEOSEARCH k FROMLONLAT 1 1 BYRADIUS 1 km COUNT 1", None, "ZRANDMEMBER k -5000"),
    "paths": (DOCUMENT, "JSON.GET k $..*..*..*.x", "JSON.GET k INDENT " + "x" * 200, None),
    "text": (ESCAPES, "JSON.GET k", None),
}


@pytest.mark.parametrize("name", READS)
def test_a_read_without_room_is_refused(client, name):
    write, *reads = READS[name]
    calls = [read.split() for read in reads if read]
    ok(client.command(*write))
    ok(client.command("CONFIG", "SET", CAP, "1mb"))
    for call in calls:
        before = int(info(client, "memory")["mem_reads_refusals"])
        assert error_of(client.command(*call)).startswith("OOM"), call
        assert int(info(client, "memory")["mem_reads_refusals"]) > before, call
        written, read = client.pipeline([["MULTI"], ["SET", "other", 1], call, ["EXEC"]])[-1]
        assert written == "OK" and error_of(read).startswith("OOM"), call
    for call in calls[:reads.index(None)]:
        ok(client.command("EVAL", "redis.call('DEL', 'other') redis.call(unpack(ARGV))", 0, *call))
    ok(client.command("CONFIG", "SET", CAP, 0))
    for call in calls:
        ok(client.command(*call))
    wait_until("all is released", lambda: info(client, "memory")["mem_reads_reserved"] == "0")


def test_migrate_without_room_keeps_the_key(client):
    ok(client.command(*STRINGS))
    ok(client.command("CONFIG", "SET", CAP, "1mb"))
    assert error_of(client.command("MIGRATE", "127.0.0.1", 0, "k", 0, 1000)).startswith("OOM")
    assert client.command("EXISTS", "k") == 1


def test_the_deferred_reads_of_a_transaction_add_up(client):
    ok(client.command(*SET))
    ok(client.command("CONFIG", "SET", CAP, "1mb"))
    scan = ["SSCAN", "k", 0, "COUNT", 15_000, "MATCH", "none"]
    replies = client.pipeline([["MULTI"], *[scan] * 8, ["EXEC"]])[-1]
    assert replies[0][1] == [] and error_of(replies[-1]).startswith("OOM")
