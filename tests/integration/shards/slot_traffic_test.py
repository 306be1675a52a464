"""Checks the figures that cluster-slot-stats-enabled adds to CLUSTER SLOT-STATS."""
from testing.resp import as_dict, error_of, ok
from testing.shards import key_slot

SLOT = key_slot("b")
OPTION = ("CONFIG", "SET", "cluster-slot-stats-enabled")

# Commands with their bytes in and out. Valkey 9.1 counts the same for those that are not marked.
TRAFFIC = [
    (["SET b v"], 27, 5),
    (["GET b"], 20, 7),
    (["LPUSH b x"], 29, 68),
    (["GET b b", "MGET b a", "PUBLISH b x", "PING"], 0, 0),
    (["WATCH b", "UNWATCH"], 22, 5),
    (["SPUBLISH b hello"], 36, 40),
    (["MULTI", "SET b v", "PING", "GET b", "EXEC"], 76, 23),  # Valkey counts the replies repeatedly.
    (["EVAL return(redis.call('get',KEYS[1])) 1 b"], 68, 7),  # Valkey counts no request.
]


def test_traffic_is_counted_by_slot_until_it_is_reset(start_shards):
    shards = start_shards(2)
    server = shards.leader(0)
    client, subscriber = server.client(), server.client()

    def stats():
        return as_dict(client.command("CLUSTER", "SLOT-STATS", "SLOTSRANGE", SLOT, SLOT)[0][1])

    def traffic():
        return tuple(stats()[name] for name in ("cpu-usec", "network-bytes-in", "network-bytes-out"))

    def top(metric):
        return client.command("CLUSTER", "SLOT-STATS", "ORDERBY", metric, "LIMIT", 1)

    subscriber.command("SSUBSCRIBE", "b")
    assert list(stats()) == ["key-count", "memory-bytes"]
    assert error_of(top("cpu-usec")).startswith("ERR Unrecognized sort metric")
    ok(client.command(*OPTION, "yes"))
    for commands, bytes_in, bytes_out in TRAFFIC:
        assert traffic() == (0, 0, 0)
        client.pipeline([command.split() for command in commands])
        assert traffic()[1:] == (bytes_in, bytes_out), commands
        ok(client.command("CONFIG", "RESETSTAT"))

    ok(client.command("SET", "c", "x" * 1000))
    ok(client.command("SET", "b", "v"))
    client.pipeline([("GET", "c")] + [("EVAL", "return 1", 1, "b")] * 50)
    assert top("network-bytes-in")[0][0] == SLOT and top("network-bytes-out")[0][0] == key_slot("c")
    assert top("cpu-usec")[0][0] in (SLOT, key_slot("c"))
    counted = traffic()
    assert counted[0] > 0

    client.pipeline([(*OPTION, "no"), ("GET", "b"), (*OPTION, "yes")])
    assert traffic() == counted
    shards.migrate(0, 1, SLOT, SLOT)
    shards.migrate(1, 0, SLOT, SLOT)
    assert traffic() == (0, 0, 0) and top("network-bytes-in")[0][0] == key_slot("c")
