"""Large reads (KEYS, HGETALL, a large GET) return a consistent snapshot, and do not block writes.

DEBUG PAUSE-READS stops such a read between two steps, until the test resumes it. So any reply that arrives earlier was
sent while the read was running.
"""
import threading

import pytest

from testing.cluster import wait_equal
from testing.contexts import CONTEXTS, in_every_context
from testing.resp import encode, pairs, unanswered
from testing.server import FIXED_POOLS
from testing.suites import slow_except
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

KEYS = 10_000
FIELDS = 10_000
LARGE = bytes(range(256)) * (3 << 12)  # 3 MiB


def fill(client):
    for i in range(0, KEYS, 500):
        assert client.command("MSET", *(v for k in range(i, i + 500) for v in (f"k{k}", "v"))) == "OK"
        assert client.command("HSET", "hash", *(v for f in range(i, i + 500) for v in (f"f{f}", "old"))) == 500
    assert client.command("SET", "large", LARGE) == "OK"


def test_writes_proceed_during_large_reads(start_node):
    """Writes of all kinds complete while the reads are paused, and the reads return the earlier data."""
    node = start_node(FIXED_POOLS)
    control = node.client()
    writer = node.client()
    fill(writer)
    reads = [("KEYS", "k*"), ("HGETALL", "hash"), ("GET", "large")]
    readers = [node.client() for _ in reads]
    assert control.command("DEBUG", "PAUSE-READS", 1) == "OK"
    for reader, read in zip(readers, reads):
        reader.send(encode(*read))
    wait_until("the reads are under way", lambda: control.command("DEBUG", "PAUSED-READS") == len(reads))
    for command, want in [(("SET", "k-new", "v"), "OK"), (("DEL", "k1"), 1), (("RENAME", "k2", "k-other"), "OK"),
                          (("EXPIRE", "k3", 0), 1), (("DEL", "k4"), 1), (("SET", "k4", "again"), "OK"),
                          (("HSET", "hash", "f1", "new", "more", "new"), 1), (("HDEL", "hash", "f2"), 1),
                          (("SETRANGE", "large", 1 << 20, "changed"), len(LARGE)),
                          (("APPEND", "large", "more"), len(LARGE) + 4),
                          (("RENAME", "hash", "elsewhere"), "OK"), (("SET", "large", "small"), "OK"),
                          (("FLUSHALL",), "OK"), (("SET", "k5", "fresh"), "OK")]:
        got = writer.command(*command)
        assert got == want, (command, got)
    assert writer.command("DBSIZE") == 1
    assert all(unanswered(reader) for reader in readers)
    assert control.command("DEBUG", "PAUSE-READS", 0) == "OK"
    keys, fields, large = [reader.read() for reader in readers]
    assert sorted(keys) == sorted(b"k%d" % k for k in range(KEYS))
    assert len(fields) == 2 * FIELDS and pairs(fields) == {b"f%d" % f: b"old" for f in range(FIELDS)}
    assert large == LARGE
    assert control.command("KEYS", "*") == [b"k5"]
    for reader in readers:
        reader.close()


def test_a_large_read_keeps_its_place_in_the_pipeline(start_node):
    """The read has writes and small replies before and after it in its pipeline."""
    node = start_node(FIXED_POOLS)
    client = node.client()
    fill(client)
    for turn in range(10):
        letters = [bytes([65 + turn]), bytes([97 + turn])]
        batch = [("SETRANGE", "large", 0, letters[0]), ("GET", "large"), ("INCR", "n"), ("GET", "n"),
                 ("SETRANGE", "large", 0, letters[1]), ("MGET", "n", "large", "missing"), ("GET", "large"),
                 ("HGETALL", "hash"), ("INCR", "n")]
        got = client.pipeline(batch)
        first, second = (letter + LARGE[1:] for letter in letters)
        n = 2 * turn + 1
        fields = got.pop(7)
        assert pairs(fields) == {b"f%d" % f: b"old" for f in range(FIELDS)}
        assert got == [len(LARGE), first, n, b"%d" % n, len(LARGE), [b"%d" % n, second, None], second, n + 1]
        # A skipped reply leaves no state behind.
        client.send(b"".join(encode(*c) for c in [("INCR", "m"), ("CLIENT", "REPLY", "SKIP"), ("GET", "large"),
                                                  ("GET", "m")]))
        assert [client.read(), client.read()] == [turn + 1, b"%d" % (turn + 1)]


def test_long_reads_give_way_to_higher_levels(start_node):
    """The only worker runs a long read of a Low client, and still serves the requests of other clients."""
    pools = {**FIXED_POOLS, "runtime.storage-threads-min": 1, "runtime.storage-threads-max": 1}
    node = start_node(pools)
    control = node.client()
    high = node.client()
    fill(control)
    assert high.command("CLIENT", "PRIORITY", "high") == "OK"
    assert control.command("DEBUG", "PAUSE-READS", 1) == "OK"
    reader = node.client()
    assert reader.command("CLIENT", "PRIORITY", "low") == "OK"
    reader.send(encode("KEYS", "*"))
    # Once the read has begun, the worker must run the next commands in the middle of it.
    wait_until("the worker reads", lambda: control.command("DEBUG", "PAUSED-READS") == 1)
    for turn in range(20):
        assert high.command("SCAN", 0, "COUNT", 1)[0] != b"0"
        assert high.command("HSET", f"small{turn}", "f", "v") == 1
        assert high.command("HGETALL", f"small{turn}") == [b"f", b"v"]
        assert control.command("HKEYS", f"small{turn}") == [b"f"]
    assert unanswered(reader)
    assert control.command("DEBUG", "PAUSE-READS", 0) == "OK"
    assert len(reader.read()) == KEYS + 2, "the keys of its beginning"


@pytest.mark.slow
def test_a_large_read_sees_a_consistent_state(start_node):
    """A writer keeps exactly one key of each pair, and some fields of a hash equal. Every read must see that."""
    stop = threading.Event()

    def write(node):
        with node.client() as client:
            for n in range(1, 1 << 30):
                if stop.is_set():
                    return
                here, there = ("a", "b") if n % 2 else ("b", "a")
                batch = [("MULTI",)]
                batch += [("RENAME", f"{here}{i}", f"{there}{i}") for i in range(40)]
                batch += [("HSET", "hash", *(v for f in range(0, FIELDS, 500) for v in (f"f{f}", n)))]
                got = client.pipeline(batch + [("EXEC",)])
                assert got[-1] == ["OK"] * 40 + [0], got[-1]

    def read(node, rounds):
        with node.client() as client:
            for _ in range(rounds):
                keys = client.command("KEYS", "[ab]*")
                assert sorted(key[1:] for key in keys) == sorted(b"%d" % i for i in range(40)), keys
                assert len({key[:1] for key in keys}) == 1, keys
                fields = pairs(client.command("HGETALL", "hash"))
                assert len(fields) == FIELDS
                assert len({fields[b"f%d" % f] for f in range(0, FIELDS, 500)}) == 1

    node = start_node(FIXED_POOLS)
    setup = node.client()
    fill(setup)
    assert setup.command("MSET", *(v for i in range(40) for v in (f"a{i}", "v"))) == "OK"
    writer = threading.Thread(target=write, args=(node,), daemon=True)
    readers = [threading.Thread(target=read, args=(node, 60), daemon=True) for _ in range(3)]
    for thread in [writer, *readers]:
        thread.start()
    for thread in readers:
        thread.join()
    stop.set()
    writer.join()


@pytest.mark.parametrize("run", slow_except(CONTEXTS["plain"], CONTEXTS.values()), ids=list(CONTEXTS))
def test_sort_stores_a_large_result(cluster, run):
    with cluster.followers()[0].client() as client:
        for size in (4096, 4097):
            client.command("RPUSH", f"source{size}", *reversed(range(size)))
            assert run(client, "SORT", f"source{size}", "STORE", "target") == size
            assert client.command("LRANGE", "target", 0, -1) == [b"%d" % i for i in range(size)]
    wait_equal(cluster.servers)


@pytest.mark.parametrize("count", [10, 700])
@pytest.mark.parametrize("scan, add", [("SSCAN", "SADD"), ("HSCAN", "HSET"), ("ZSCAN", "ZADD")])
def test_a_scan_survives_a_collection_that_is_stored_anew(client, chance, scan, add, count):
    names = [b"%d.5" % i for i in range(2000)]

    def store():
        chance.shuffle(names)
        words = names if add == "SADD" else [name for name in names for _ in range(2)]
        client.pipeline([(add, "new", *words), ("RENAME", "new", "k")])

    cursor, seen = None, []
    while cursor != b"0":
        if len(seen) < 1500:
            store()
        cursor, page = client.command(scan, "k", cursor or 0, "COUNT", count)
        seen += page if add == "SADD" else page[::2]
    assert sorted(seen) == sorted(names)
    assert client.command(scan, "k", 0, "COUNT", len(names))[0] == b"0"


def test_a_script_can_sample_all_elements(client):
    client.command("RPUSH", "list", *"abcde", *["x" * 1000] * 100)
    usage = "redis.call('INCR', 'n') return redis.call('MEMORY', 'USAGE', 'list', unpack(ARGV))"
    assert client.command("EVAL", usage, 0) < 2000 and client.command("EVAL", usage, 0, "SAMPLES", 0) > 100_000


def test_a_script_can_print_a_cursor_as_a_number(client):
    client.pipeline([("SADD", "set", *(f"m{i}" for i in range(300))), *(("SET", i, 1) for i in range(299))])
    for scan in ("'SSCAN', 'set'", "'SCAN'"):
        assert client.command("EVAL", f"""local cursor, seen = 0, 0
            repeat
              local page = redis.call({scan}, tostring(cursor))
              cursor, seen = tonumber(page[1]), seen + #page[2]
            until cursor == 0
            return seen""", 0) == 300


@in_every_context
def test_a_large_scan_keeps_its_pattern(client, run):
    prefix = b"member-with-a-long-prefix:"
    names = [prefix + b"%d" % i for i in range(5000)]
    client.command("SADD", "set", *names)
    client.command("HSET", "hash", *(word for name in names for word in (name, name)))
    for command in (("SSCAN", "set"), ("HSCAN", "hash")):
        cursor, found = run(client, *command, 0, "MATCH", prefix + b"1*", "COUNT", 20_000)
        assert cursor == b"0"
        assert set(found) == {name for name in names if name.startswith(prefix + b"1")}
