"""Writes that change nothing are answered like reads: they need no entry in the log."""
import pytest

from testing.resp import info
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

SETUP = (("SADD", "set", "a", "b"), ("SET", "lock", "mine"), ("PFADD", "hll", "a", "b"),
         ("XADD", "stream", "1-0", "f", "v"),
         ("XGROUP", "CREATE", "stream", "group", "0"),
         ("SETBIT", "bits", 9, 1), ("ZADD", "zset", 5, "a"), ("GEOADD", "places", 13, 38, "a"))
NO_OPS = {("SADD", "set", "b", "a"): 0, ("SREM", "set", "x"): 0, ("SETNX", "lock", "yours"): 0, ("DEL", "none"): 0,
          ("SET", "lock", "yours", "NX", "PX", 1000): None, ("SET", "none", "v", "XX"): None,
          ("UNLINK", "none", "other"): 0,
          ("PFADD", "hll", "b"): 0, ("XACK", "stream", "group", "1-0"): 0, ("XACK", "stream", "none", "1-0"): 0,
          ("SETBIT", "bits", 9, 1): 1, ("SETBIT", "bits", 3, 0): 0, ("GEOADD", "places", 13, 38, "a"): 0,
          ("ZADD", "zset", "GT", 4, "a"): 0, ("ZADD", "zset", "XX", "CH", 5, "a", 1, "b"): 0, ("ZREM", "none", "a"): 0,
          ("ZREMRANGEBYSCORE", "zset", 0, 4): 0, ("ZREMRANGEBYRANK", "zset", 1, -1): 0, ("ZPOPMIN", "none"): [],
          ("LPOP", "none"): None, ("RPOP", "none", 2): None, ("RPOPLPUSH", "none", "other"): None,
          ("SPOP", "none"): None, ("LMOVE", "none", "other", "LEFT", "RIGHT"): None, ("LREM", "none", 0, "a"): 0,
          ("LTRIM", "none", 0, 9): "OK", ("RPUSHX", "none", "a"): 0, ("HDEL", "none", "f"): 0,
          ("EXPIRE", "none", 100): 0}


def applied(client):
    return int(info(client, "raft")["raft_applied_index"])


def test_noop_writes_are_not_logged(client):
    client.command("CONFIG", "SET", "raft.checksum-interval-ms", 0)  # A check would be an entry, too.
    client.pipeline(SETUP)
    before = applied(client)
    for command, reply in NO_OPS.items():
        assert [client.command(*command) for _ in range(3)] == [reply] * 3, command
        assert applied(client) == before, f"{command} was logged"
    assert client.command("SADD", "set", "c") == 1 and applied(client) > before
    assert client.command("GET", "lock") == b"mine"


def test_a_polling_consumer_is_logged_only_now_and_then(client):
    client.command("CONFIG", "SET", "raft.checksum-interval-ms", 0)
    client.command("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")

    def poll_is_free():
        before = applied(client)
        assert client.command("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">") is None
        return applied(client) == before

    assert not poll_is_free()
    wait_until("a poll is not logged", poll_is_free)


def test_noop_writes_see_earlier_writes_of_their_pipeline(client):
    commands = [("SADD", "s", "x"), ("SADD", "s", "x"), ("DEL", "s"), ("DEL", "s"), ("SADD", "s", "x"),
                ("SADD", "s", "x")]
    for _ in range(50):
        assert client.pipeline(commands) == [1, 0, 1, 0, 1, 0]
        assert client.pipeline([("SADD", "s", "x"), ("DEL", "s")]) == [0, 1]


def test_a_lock_can_be_taken_once_it_has_expired(client):
    for i in range(5):
        assert client.command("SET", "lock", i, "NX", "PX", 600_000) == "OK"
        assert client.command("SET", "lock", "x", "NX", "PX", 50) is None
        assert client.command("PEXPIRE", "lock", 50) == 1
        wait_until("the lock expires", lambda: client.command("SETNX", "lock", "next") == 1, 10, 0.005)
        client.command("DEL", "lock")


@pytest.mark.slow
def test_noop_writes_work_on_every_node(cluster):
    for server in cluster.servers:
        with server.client() as client:
            client.command("FLUSHALL")
            client.pipeline(SETUP)
            for command, reply in NO_OPS.items():
                assert client.command(*command) == reply, command
