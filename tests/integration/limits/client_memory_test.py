"""Input, replies and messages reserve from the node's account of memory, which these tests make small."""
import pytest

from testing.cluster import wait_equal
from testing.contexts import in_multi
from testing.resp import encode, info, ok
from testing.wait import wait_until

MB = 1 << 20
ELEMENTS = [b"%04d" % number * 1000 for number in range(750)]


def cap(node, size=2 * MB):
    ok(node.command("CONFIG", "SET", "runtime.memory-account-max", size))


def is_oom(reply):
    return isinstance(reply, str) and reply.startswith("OOM this node")


def reserved(node, kind):
    return int(info(node, "memory")[f"mem_{kind}_reserved"])


def wait_released(node):
    wait_until("all is released", lambda: reserved(node, "input") + reserved(node, "replies") == 0)


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_a_request_that_does_not_fit_is_skipped(start_node, tls):
    node = start_node(tls=tls)
    client = node.client()
    cap(node)
    for large in (("SET", "key", encode("FLUSHALL") * 300_000), ("DEL", *["key"] * 200_000)):
        before, refused, after = client.pipeline([("SET", "key", 1), large, ("GET", "key")])
        assert (before, after) == ("OK", b"1") and is_oom(refused)
        assert client.pipeline(in_multi(("DEL", "key"), large))[-1].startswith("EXECABORT")
    assert int(info(node, "memory")["mem_input_refusals"]) == 4
    wait_released(node)


def test_large_requests_take_turns(node):
    cap(node, 16 * MB)
    first, second = node.client(), node.client()
    first.send(encode("EXISTS", bytes(4 * MB))[:-1])
    wait_until("its input counts", lambda: reserved(node, "input") > 8 * MB)
    request = encode("EXISTS", bytes(4 * MB))
    second.send(request[:30_000])
    wait_until("the second request has begun", lambda: b" qbuf=30000 " in node.command("CLIENT", "LIST"))
    first.send(b"\n")
    second.send(request[30_000:])
    assert (first.read(), second.read()) == (0, 0)


def test_a_stalled_sender_gives_way(node):
    cap(node, 16 * MB)
    request = ("EXISTS", bytes(6 * MB))
    stalled = node.client()
    stalled.send(encode(*request)[:-1])
    wait_until("its input counts", lambda: reserved(node, "input") > 12 * MB)
    assert node.command("SET", "small", 1) == "OK"
    wait_until("the other client gets the memory", lambda: node.command(*request) == 0, pause=0.2)
    with pytest.raises(ConnectionError):
        stalled.read()


@pytest.mark.parametrize("first, command", [(("MULTI",), ("GET",)), (("PING",), ("WATCH",)),
                                            (("PING",), ("SUBSCRIBE",)),
                                            (("PING",), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX"))],
                         ids=["queue", "watches", "subscriptions", "prefixes"])
def test_what_a_connection_keeps_is_bounded(node, client, first, command):
    cap(node)
    replies = client.pipeline([first, *((*command, element) for element in ELEMENTS)])
    assert not is_oom(replies[1]) and any(map(is_oom, replies))
    assert client.command("RESET") == "RESET"
    wait_released(node)


def test_a_read_whose_reply_does_not_fit_gets_oom(node, client):
    ok(client.command("RPUSH", "list", *ELEMENTS))
    ok(client.command("SET", "key", ELEMENTS[0]))
    cap(node)
    repeated = ("MGET", *["key"] * 1000)
    for read in (("LRANGE", "list", 0, -1), repeated, ("EVAL_RO", "return #redis.call('lrange', 'list', 0, -1)", 0)):
        before, refused, after = client.pipeline([("PING",), read, ("LRANGE", "list", 0, 99)])
        assert (before, after) == ("PONG", ELEMENTS[:100]) and is_oom(refused)
    count, refused, value = client.pipeline(in_multi(("INCR", "count"), repeated, ("GET", "count")))[-1]
    assert (count, value) == (1, b"1") and is_oom(refused)
    wait_released(node)


def test_a_write_takes_effect_although_its_reply_does_not_fit(cluster):
    follower = cluster.followers()[0]
    cap(follower)
    pop = ("LPOP", "list", len(ELEMENTS))
    failing = ("EVAL", "redis.call('incr', 'count') return redis.error_reply('ERR planned')", 0)
    for commands in ([pop], in_multi(pop, failing), [("ONCE", "receipt", 1000, *pop)]):
        ok(cluster.leader().command("RPUSH", "list", *ELEMENTS))
        with pytest.raises(ConnectionError):
            follower.client().pipeline(commands)
        assert follower.command("EXISTS", "list") == 0
    assert follower.command("GET", "count") == b"1"
    wait_equal(cluster.servers)
    wait_released(follower)


def test_a_subscriber_that_reads_nothing_is_closed(start_node):
    node = start_node({"client-output-buffer-limit": "pubsub 0 0 0"})
    subscriber, publisher = node.client(), node.client()
    subscriber.command("SUBSCRIBE", "channel")
    cap(node)
    assert any(0 in publisher.pipeline([("PUBLISH", "channel", ELEMENTS[0])] * 100) for _ in range(200))
    wait_released(node)


def test_the_table_of_tracked_keys_gives_way(node, client):
    cap(node)
    ok(client.command("CLIENT", "TRACKING", "ON"))
    client.pipeline([("GET", element) for element in ELEMENTS])
    wait_until("the table is small", lambda: int(info(node, "stats")["tracking_total_keys"]) < len(ELEMENTS) / 4)
