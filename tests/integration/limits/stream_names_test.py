"""A long name in a stream is counted, and is handled once instead of once for each pending entry."""
import pytest

from testing.replication import follow
from testing.resp import error_of, info, ok
from testing.wait import wait_until

MB = 1 << 20
LONG = "n" * MB
ENTRIES = 50_000


def fill(client, group="g", entries=ENTRIES):
    client.command("EVAL", "for i = 1, ARGV[1] do redis.call('XADD', 's', i, 'f', 'v') end", 1, "s", entries)
    ok(client.command("XGROUP", "CREATE", "s", group, 0))


def test_a_replica_gets_a_long_name_for_many_entries_at_once(node, client, reference):
    follow(reference, node)
    fill(client, LONG, 500)
    client.command("XREADGROUP", "GROUP", LONG, LONG, "STREAMS", "s", ">")
    assert client.command("XTRIM", "s", "MAXLEN", 10, "DELREF") == 490
    wait_until("the replica has trimmed", lambda: reference.command("XLEN", "s") == 10
               and reference.command("XPENDING", "s", LONG) == client.command("XPENDING", "s", LONG))
    assert int(info(client)["sync_full"]) == 1
    assert int(info(client)["master_repl_offset"]) < 30 * MB


def test_the_output_limit_of_replicas_applies_while_effects_grow(node, client, reference):
    fill(client, entries=1000)
    # Neighbours have different delivery counts, so each entry needs an XCLAIM of its own.
    client.command("XREADGROUP", "GROUP", "g", "c", "COUNT", 1000, "STREAMS", "s", ">")
    client.command("XCLAIM", "s", "g", "c", 0, *range(1, 1000, 2))
    follow(reference, node)
    ok(client.command("CONFIG", "SET", "client-output-buffer-limit", "replica 8mb 0 0"))
    client.command("XAUTOCLAIM", "s", "g", LONG, 0, 0, "COUNT", 1000, "JUSTID")
    assert node.peak_bytes() < 300 * MB
    wait_until("the replica has synchronized again",
               lambda: reference.command("XPENDING", "s", "g") == client.command("XPENDING", "s", "g"))


def test_a_long_consumer_name_costs_nothing_per_pending_entry(node, client):
    # Each step would take minutes if it read a name of 16 MB for each entry.
    first, second = 16 * LONG + "1", 16 * LONG + "2"
    fill(client)
    client.command("XREADGROUP", "GROUP", "g", first, "STREAMS", "s", ">")
    client.command("XAUTOCLAIM", "s", "g", second, 0, 0, "COUNT", ENTRIES // 2, "JUSTID")
    digest = client.command("DEBUG", "DIGEST")
    ok(client.command("RAFT.CHECKPOINT"))
    node.kill()
    node.start()
    assert node.command("DEBUG", "DIGEST") == digest
    assert node.command("XPENDING", "s", "g", "-", "+", 2)[1][:2] == [b"2-0", second.encode()]
    for call in ("XPENDING", "s", "g", "-", "+", ENTRIES), ("XINFO", "STREAM", "s", "FULL", "COUNT", 0):
        assert "the reply would exceed" in error_of(node.command(*call))
    assert node.peak_bytes() < 600 * MB
    assert node.command("XACK", "s", "g", *range(1, ENTRIES + 1)) == ENTRIES


@pytest.mark.parametrize("call", [("XGROUP", "CREATE", "s", 4 * LONG, 0),
                                  ("XGROUP", "CREATECONSUMER", "s", "g", 4 * LONG),
                                  ("XADD", "s", "IDMP", "p", 4 * LONG, "*", "f", "v")],
                         ids=["group", "consumer", "message"])
def test_names_count_towards_maxmemory(client, call):
    ok(client.command("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"))
    client.command(*call)
    assert client.command("MEMORY", "USAGE", "s") > 4 * MB
    payload = client.command("DUMP", "s")
    ok(client.command("CONFIG", "SET", "maxmemory", "8mb"))
    for copy in ("COPY", "s", "copy"), ("RESTORE", "copy", 0, payload):
        assert error_of(client.command(*copy)).startswith("OOM")
    ok(client.command("CONFIG", "SET", "maxmemory", "32mb"))
    ok(client.command("RESTORE", "copy", 0, payload))
    assert client.command("MEMORY", "USAGE", "copy") > 4 * MB
