"""Replies, records and keys refer to large values instead of copying them, and no client can tell."""
import random

import pytest

from testing.cluster import wait_equal
from testing.contexts import in_multi
from testing.resp import encode
from testing.wait import wait_until

SIZE = 100_000
VALUE = random.Random(1).randbytes(SIZE)
# Each write in place, with the value that it makes of VALUE.
CHANGES = [(("SETRANGE", "key", 5, "new"), VALUE[:5] + b"new" + VALUE[8:]),
           (("APPEND", "key", VALUE), VALUE + VALUE),
           (("SETBIT", "key", 7, ~VALUE[0] & 1), bytes([VALUE[0] ^ 1]) + VALUE[1:]),
           (("BITFIELD", "key", "SET", "u8", 0, VALUE[0] ^ 255), bytes([VALUE[0] ^ 255]) + VALUE[1:])]


def test_a_write_does_not_change_an_earlier_reply(client):
    for change, changed in CHANGES:
        # The first change makes the key own its bytes, so that only the reply protects them.
        commands = [("SET", "key", VALUE), ("SETRANGE", "key", 0, VALUE[:1]), ("GET", "key"), change, ("GET", "key")]
        assert client.pipeline(commands)[2::2] == [VALUE, changed], change[0]
        assert client.pipeline(in_multi(*commands))[-1][2::2] == [VALUE, changed], change[0]
        assert client.command("SET", "key", VALUE) == "OK"
        client.command(*change)
        assert client.command("GETDEL", "key") == changed, change[0]


def test_a_kept_megabyte_can_be_changed_in_place(client):
    value = VALUE * 10
    assert client.command("SET", "key", value) == "OK"
    assert client.pipeline([("GET", "key"), ("SETRANGE", "key", 0, "new"), ("GET", "key")]) == \
        [value, len(value), b"new" + value[3:]]


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_an_unread_reply_keeps_the_old_value(start_node, tls):
    count = 400
    node = start_node(tls=tls)
    writer, reader = node.client(), node.client()
    assert writer.pipeline([("SET", "key", VALUE), ("SETRANGE", "key", 0, VALUE[:1])]) == ["OK", SIZE]
    reader_id = reader.command("CLIENT", "ID")
    reader.send(encode("MGET", *["key"] * count))

    def unsent_bytes():
        return int(writer.command("CLIENT", "LIST", "ID", reader_id).split(b" omem=")[1].split()[0])

    wait_until("the reply counts as output of its client", lambda: unsent_bytes() > count * SIZE // 4)
    assert writer.pipeline([("SETRANGE", "key", 0, bytes(SIZE)), ("FLUSHALL",)]) == [SIZE, "OK"]
    assert reader.read() == [VALUE] * count


def test_a_field_with_many_holders_outlives_its_deletion(node):
    """A field counts its holders in one byte, and hands out copies beyond that."""
    count, unread = 600, 300
    writer, reader = node.client(), node.client()
    assert writer.command("HSET", "hash", "field", VALUE) == 1
    reader.send(encode("HMGET", "hash", *["field"] * count))
    assert reader._line() == b"*%d" % count
    assert [reader.read() for _ in range(count - unread)] == [VALUE] * (count - unread)
    assert writer.pipeline([("DEL", "hash"), *(("HSET", i, "field", bytes(SIZE)) for i in range(50))]) == [1] * 51
    assert [reader.read() for _ in range(unread)] == [VALUE] * unread


def test_shared_values_keep_their_places(client):
    """Shared values mix with copied, deferred and skipped replies, inside and outside the applier."""
    huge = VALUE * 15
    assert client.pipeline([("MSET", "key", VALUE, "huge", huge), ("HSET", "hash", "field", VALUE)]) == ["OK", 1]
    reads = [(("GET", "key"), VALUE), (("PING",), "PONG"), (("HGET", "hash", "field"), VALUE),
             (("MGET", "key", "huge", "none", "key"), [VALUE, huge, None, VALUE]),
             (("GETRANGE", "key", 10, -10), VALUE[10:-9])] + [(("GET", "key"), VALUE)] * 12
    commands, replies = map(list, zip(*reads))
    for first in (("ECHO", "read"), ("SET", "other", 1)):
        assert client.pipeline([first, *commands])[1:] == replies
        *_, executed, after = client.pipeline([*in_multi(first, *commands), ("GETRANGE", "key", 1, -1)])
        assert executed[1:] == replies and after == VALUE[1:]
        skipping = [first, ("CLIENT", "REPLY", "SKIP"), ("GET", "key"), ("GETRANGE", "key", 1, -1)]
        client.send(b"".join(encode(*command) for command in skipping))
        assert [client.read(), client.read()][1] == VALUE[1:]


def test_shared_values_count_toward_the_output_limit(start_node):
    client = start_node({"client-output-buffer-limit": "normal 1mb 0 0"}).client()
    assert client.command("SET", "key", VALUE) == "OK"
    with pytest.raises(ConnectionError):
        client.command("MGET", *["key"] * 20)


def test_large_arguments_reach_every_node(cluster):
    """The node that receives a value keeps its input block, and the others copy it from the log."""
    for node in (cluster.leader(), cluster.followers()[0]):
        sizes = [511, 512, 4096, SIZE, SIZE, 1 << 17]
        with node.client() as client:
            for size in sizes:
                assert client.command("SET", f"{node.port}:{size}", (VALUE * 2)[:size], "EX", 1000) == "OK"
            assert client.pipeline([("SET", i, VALUE[i:]) for i in range(8)]) == ["OK"] * 8
            assert client.command("MGET", *range(8)) == [VALUE[i:] for i in range(8)]
    wait_equal(cluster.servers)
    assert len({node.command("MEMORY", "USAGE", 0) for node in cluster.servers}) == 1
