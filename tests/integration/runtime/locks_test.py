"""Checks which work continues while a long reader holds the whole keyspace.

DEBUG HOLD-STRIPES is the long reader, and it ends only when the test says so. So any reply that arrives before
RELEASE-STRIPES was sent while the stripes were held.
"""
import threading

import pytest

from testing.resp import RespError, encode, info, unanswered
from testing.server import FIXED_POOLS
from testing.wait import wait_until

FOREVER = 600  # Seconds. No test takes that long.


class Holder:
    """A connection whose DEBUG HOLD-STRIPES is under way, and one that ends it."""

    def __init__(self, server, *keys):  # Holds the stripes of `keys`, or else all stripes.
        self.keys = keys
        self.reader, self.control = server.client(), server.client()

    def __enter__(self):
        self.reader.send(encode("DEBUG", "HOLD-STRIPES", FOREVER, *self.keys))
        wait_until("a command holds the stripe locks", lambda: self.holders() == 1)
        return self

    def holders(self):
        return self.control.command("DEBUG", "STRIPE-HOLDERS")

    def release(self):
        assert self.holders() == 1, "the holder ended by itself"
        assert self.control.command("DEBUG", "RELEASE-STRIPES") == "OK"
        assert self.reader.read() == "OK"

    def __exit__(self, *unused):
        self.control.command("DEBUG", "RELEASE-STRIPES")
        self.reader.close()
        self.control.close()


def test_readers_continue_beside_a_waiting_write(start_node):
    """A write waits for the long reader; PING, new connections, and reads of any stripe do not."""
    node = start_node(FIXED_POOLS)
    setup = node.client()
    writer = node.client()
    keys = [f"k{i}" for i in range(300)]  # Every stripe gets some keys.
    assert setup.pipeline([("SET", key, "old") for key in keys]) == ["OK"] * len(keys)
    with Holder(node) as holder:
        writer.send(b"".join(encode("SET", key, "new") for key in keys))
        for _ in range(50):
            with node.client() as fresh:  # the loop accepts, reads and answers
                assert fresh.command("PING") == "PONG"
                assert fresh.pipeline([("GET", key) for key in keys]) == [b"old"] * len(keys)
                assert fresh.command("MGET", *keys[:50]) == [b"old"] * 50
                assert fresh.command("DBSIZE") == len(keys)
        transaction = [("WATCH", "k1"), ("MULTI",), ("GET", "k1"), ("GET", "k2"), ("EXEC",)]
        assert setup.pipeline(transaction) == ["OK", "OK", "QUEUED", "QUEUED", [b"old", b"old"]]
        assert unanswered(writer)
        holder.release()
    assert [writer.read() for _ in keys] == ["OK"] * len(keys)
    assert setup.pipeline([("GET", key) for key in keys]) == [b"new"] * len(keys)


def test_a_batch_resumes_where_a_lock_stopped_it(start_node):
    """Applying stops at any request that needs the reader's stripe. Each request takes effect once, and in order."""
    batch = [("INCR", "{w}n"), ("GET", "{w}n"), ("INCR", "{held}n"), ("GET", "{held}n"), ("APPEND", "{w}s", "ab"),
             ("PING",), ("MULTI",), ("INCR", "{w}n"), ("INCR", "{held}m"), ("GET", "{w}n"), ("EXEC",),
             ("STRLEN", "{w}s"), ("SET", "{held}g", "w"), ("MGET", "{w}n", "{held}m")]
    node = start_node({**FIXED_POOLS, "raft.checkpoint-entries": 2})
    for turn in range(12):
        writers = {str(w): node.client() for w in range(8)}
        with Holder(node, *(f"{{held{w}}}" for w in writers if int(w) % 2 == turn % 2)) as holder:
            for w, writer in writers.items():
                writer.send(b"".join(encode(*(a.replace("{held}", f"{{held{w}}}").replace("{w}", f"{{{w}}}")
                                              for a in command)) for command in batch))
            with node.client() as reader:
                assert reader.pipeline([("GET", "{held0}n"), ("PING",)])[1] == "PONG"
            holder.release()
        for writer in writers.values():
            n, half = 2 * turn + 2, 2 * turn + 1
            want = [half, b"%d" % half, turn + 1, b"%d" % (turn + 1), n, "PONG", "OK", "QUEUED", "QUEUED",
                    "QUEUED", [n, turn + 1, b"%d" % n], n, "OK", [b"%d" % n, b"%d" % (turn + 1)]]
            got = [writer.read() for _ in batch]
            assert got == want, (got, want)
        for writer in writers.values():
            writer.close()
        with node.client() as client:  # A checkpoint that became due meanwhile contains only whole entries.
            wait_until("no checkpoint runs", lambda: info(client, "raft")["raft_checkpoint_running"] == "no")
            digest = client.command("DEBUG", "DIGEST")
        node.kill()
        node.start()
        with node.client() as client:
            assert client.command("DEBUG", "DIGEST") == digest, "the replay of the log differs"


def test_checkpoints_and_expiry_do_not_block_the_network_loop(start_node):
    """A due checkpoint and expired keys also need the stripes, but the loop keeps running."""
    args = {**FIXED_POOLS, "raft.checkpoint-entries": 5}
    node = start_node(args)
    setup = node.client()
    for i in range(200):
        assert setup.command("SET", f"mortal:{i}", "x", "PX", 50) == "OK"
    for _ in range(20):
        with Holder(node) as holder, node.client() as writer:
            writer.send(encode("SET", "a", 1))
            for _ in range(20):
                assert setup.command("PING") == "PONG"
            holder.release()
            assert writer.read() == "OK"
    wait_until("the mortal keys are gone", lambda: setup.command("DBSIZE") == 1)
    wait_until("checkpoints were written", lambda: int(info(setup, "raft")["raft_checkpoints"]) > 1)


@pytest.mark.slow
def test_writes_stay_ordered_beside_long_readers(start_node):
    """Writers increment counters, and readers must never see one decrease, while long readers come and go."""

    def count(node, who):
        with node.client() as client:
            for i in range(0, 3000, 10):
                got = client.pipeline([c for _ in range(10) for c in (("INCR", who), ("GET", who))])
                want = [v for j in range(i + 1, i + 11) for v in (j, str(j).encode())]
                assert got == want, (got, want)

    node = start_node({**FIXED_POOLS, "runtime.network-threads-max": 4, "runtime.network-threads-min": 2})
    threads = [threading.Thread(target=count, args=(node, f"c{i}"), daemon=True) for i in range(6)]
    for thread in threads:
        thread.start()
    with node.client() as client:
        while any(thread.is_alive() for thread in threads):
            assert client.command("DEBUG", "HOLD-STRIPES", "0.01") == "OK"
            assert len(client.command("KEYS", "c*")) <= 6


def test_the_record_of_a_backup_does_not_wait_for_a_reader(node):
    """An archiver changes it every second, so it would stop the applier behind any slow read."""
    with Holder(node, "{a}"):
        assert node.command("RAFT.FETCH_BACKUP", "STORED", "/backups/monday") == "OK"


def test_large_values_are_freed_in_the_background(client):
    """Every command that drops a large value hands it to the lazy-free thread, whose count returns to zero."""
    fields = [v for i in range(2000) for v in (f"f{i}", "v")]
    dropping = [("DEL", "a"), ("UNLINK", "a"), ("SET", "a", "small"), ("RENAME", "b", "a"), ("PEXPIRE", "a", -1)]
    done = 0
    for fill in (("SET", "a", b"x" * (4 << 20)), ("HSET", "a", *fields)):
        for drop in dropping:
            assert client.pipeline([("DEL", "a"), ("SET", "b", "small")])[1] == "OK"
            assert not isinstance(client.command(*fill), RespError)
            assert not isinstance(client.command(*drop), RespError)
            done += 1
            wait_until(f"{fill[0]} {drop[0]}: freed in the background", lambda: lazyfree(client) == (0, done))


def test_a_megabyte_is_freed_at_once(client):
    assert client.pipeline([("SET", "a", b"x" * 1_000_000), ("DEL", "a")]) == ["OK", 1]
    assert lazyfree(client) == (0, 0)


def test_flushall_frees_only_the_used_databases_in_the_background(client):
    assert client.pipeline([("SET", "a", 1), ("SELECT", 3), ("SET", "a", 1), ("FLUSHALL",)]) == ["OK"] * 4
    wait_until("both databases are freed", lambda: lazyfree(client) == (0, 2))


def lazyfree(client):
    figures = info(client, "memory")
    return int(figures["lazyfree_pending_objects"]), int(figures["lazyfreed_objects"])
