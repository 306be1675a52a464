"""CLIENT TRACKING: a client that caches its reads is told of every change, on any node."""
import random
import threading
import time

import pytest

from testing.resp import Push, RespError, encode, info
from testing.wait import wait_until

pytestmark = pytest.mark.smoke


def tracking(server, *options, timeout=20):
    client = server.client(timeout=timeout)
    client.command("HELLO", 3)
    assert client.command("CLIENT", "TRACKING", "ON", *options) == "OK"
    return client


def invalidated(client):
    push = client.read()
    assert isinstance(push, Push) and push[0] == b"invalidate", push
    return push[1]


def test_a_key_that_was_read_is_invalidated_once(node):
    other = node.client()
    other.pipeline([("SET", "a", 1), ("SET", "b", 1), ("HSET", "h", "f", 1)])
    client = tracking(node)
    assert client.pipeline([("GET", "a"), ("HGETALL", "h"), ("GET", "none")])[0] == b"1"
    other.pipeline([("SET", "b", 2), ("SET", "a", 2), ("SET", "a", 3), ("HDEL", "h", "f"), ("SET", "none", 1)])
    assert [invalidated(client) for _ in range(3)] == [[b"a"], [b"h"], [b"none"]], "each once"
    # The invalidation for its own change follows the reply.
    assert client.command("GET", "a") == b"3"
    assert client.command("INCR", "a") == 4
    assert invalidated(client) == [b"a"]
    # Reads inside a transaction count.
    assert client.pipeline([("MULTI",), ("GET", "a"), ("GET", "b"), ("EXEC",)])[-1] == [b"4", b"2"]
    other.command("PEXPIRE", "b", 20)
    assert invalidated(client) == [b"b"]
    assert client.command("GET", "b") in (b"2", None)
    other.command("FLUSHALL")
    while (keys := invalidated(client)) is not None:
        assert keys == [b"b"], keys  # it had expired before


def test_a_reply_does_not_overtake_an_earlier_invalidation(node):
    client, other = tracking(node), node.client()
    client.command("MGET", "a", "b")
    # The client's loop is notified only after the sleep, unless the machine is busy.
    other.send(b"CONFIG SET tracking-table-max-keys 1\r\nCONFIG SET timeout 999\r\nDEBUG SLEEP 1\r\n")
    wait_until("a key is invalidated", lambda: node.command("CONFIG", "GET", "timeout")[1] == b"999")
    client.send(b"PING\r\n")
    assert invalidated(client) in ([b"a"], [b"b"]) and client.read() == "PONG"


def test_a_blocked_client_gets_pending_invalidations(node):
    other = node.client()
    client = tracking(node)
    slow = ("EVAL", "for i = 1, 1e8 do end return 1", 0)
    client.command(*slow)  # from now on, a worker runs it
    client.command("GET", "a")
    client.send(encode(*slow) + encode("BLPOP", "none", 0))
    other.command("SET", "a", 1)  # while the script runs, unless the machine is busy
    assert sorted([client.read(), client.read()], key=str) == [1, [b"invalidate", [b"a"]]]


def test_a_script_tracks_what_it_reads_after_its_own_write(node):
    client = tracking(node, "NOLOOP")
    client.command("EVAL", "redis.call('SET', 'a', 1) redis.call('GET', 'a')", 0)
    node.command("SET", "a", 2)
    assert invalidated(client) == [b"a"]


def test_optin_optout_and_bcast_select_keys(node):
    other = node.client()
    client = tracking(node, "OPTIN")
    client.command("GET", "a")
    assert client.pipeline([("CLIENT", "CACHING", "YES"), ("GET", "b"), ("GET", "c")])[0] == "OK"
    other.pipeline([("SET", key, 1) for key in "abc"])
    assert invalidated(client) == [b"b"]
    client = tracking(node, "OPTOUT", "NOLOOP")
    client.pipeline([("CLIENT", "CACHING", "NO"), ("GET", "a"), ("GET", "b"), ("GET", "c")])
    client.command("SET", "b", 2)
    other.pipeline([("SET", key, 2) for key in "abc"])
    assert invalidated(client) == [b"c"], "neither what it left out nor what it changed itself"
    client = tracking(node, "BCAST", "PREFIX", "user:", "PREFIX", "item:")
    other.pipeline([("MSET", "user:1", 1, "user:2", 1, "other", 1), ("SET", "item:1", 1)])
    got = [invalidated(client)]
    while sum(map(len, got)) < 3:
        got.append(invalidated(client))
    assert sorted(sum(got, [])) == [b"item:1", b"user:1", b"user:2"], got
    refused = client.command("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user:1")
    assert isinstance(refused, RespError) and "overlaps with an existing prefix 'user:'" in refused, refused


def test_another_connection_gets_the_messages(node, client):
    other = node.client()
    reader = node.client()
    number = reader.command("CLIENT", "ID")
    assert reader.command("SUBSCRIBE", "__redis__:invalidate")[0] == b"subscribe"
    assert client.command("CLIENT", "TRACKING", "ON", "REDIRECT", number) == "OK"
    assert client.command("CLIENT", "GETREDIR") == number
    client.command("GET", "a")
    other.command("SET", "a", 1)
    assert reader.read() == [b"message", b"__redis__:invalidate", [b"a"]]
    client.command("HELLO", 3)
    client.command("GET", "a")
    reader.close()
    wait_until("it has left", lambda: b"id=%d " % number not in other.command("CLIENT", "LIST"))
    other.command("SET", "a", 2)
    push = client.read()
    assert push == [b"tracking-redir-broken", number], push


def test_the_table_is_limited(start_node):
    node = start_node({"tracking-table-max-keys": 10})
    other = node.client()
    client = tracking(node)
    client.send(b"".join(encode("GET", f"k{i}") for i in range(100)))
    told = sum(isinstance(client.read(), Push) for _ in range(190))
    assert told == 90, told
    assert b"tracking_total_keys:10\r\n" in other.command("INFO", "stats")
    # A lower limit takes effect at once, not at the next cron run.
    assert other.command("DEBUG", "PAUSE-CRON", 1) == "OK"
    other.command("CONFIG", "SET", "tracking-table-max-keys", 4)
    assert b"tracking_total_keys:4\r\n" in other.command("INFO", "stats")
    assert len([invalidated(client) for _ in range(6)]) == 6


@pytest.mark.slow
def test_caches_stay_right_on_all_nodes(cluster):
    """Each client caches its reads until they are invalidated. In the end, all caches are correct."""
    keys = [f"k{i}" for i in range(20)]
    stop = threading.Event()
    caches = []

    def write(server, seed):
        draw = random.Random(seed)
        with server.client() as client:
            while not stop.is_set():
                client.command("INCR", draw.choice(keys))

    def read(server, seed):
        draw = random.Random(seed)
        client, cache = tracking(server, timeout=30), {}

        def ask(*command):
            client.send(encode(*command))
            while isinstance(reply := client.read(), Push):
                cache.clear() if reply[1] is None else [cache.pop(k, None) for k in reply[1]]
            return reply

        caches.append((ask, cache))
        while not stop.is_set():
            key = draw.choice(keys).encode()
            if key not in cache:
                cache[key] = ask("GET", key)

    threads = [threading.Thread(target=work, args=(server, i), daemon=True)
               for i, server in enumerate(cluster.servers) for work in (write, read)]
    for thread in threads:
        thread.start()
    time.sleep(3)  # the length of the load
    stop.set()
    for thread in threads:
        thread.join()
    with cluster.leader().client() as client:
        truth = dict(zip((k.encode() for k in keys), client.command("MGET", *keys)))

    def right():
        for ask, _ in caches:
            ask("PING")
        return all(truth[key] == value for _, cache in caches for key, value in cache.items())

    assert len(caches) == 3
    wait_until("the last messages arrive, and every cache is right", right)


def entries_of(client, commands):
    """Returns the replies to a pipeline that the server reads at once, and the number of log entries that it took."""
    before = int(info(client, "raft")["raft_last_index"])
    replies = client.pipeline(commands)
    return replies, int(info(client, "raft")["raft_last_index"]) - before


def test_cached_reads_do_not_split_a_commit(node):
    """rueidis sends each cached read in this way."""
    client, commands, expected = tracking(node, "OPTIN"), [], []
    for i in range(30):
        commands += [("SET", f"k{i}", i), ("SET", f"plain{i}", i), ("CLIENT", "CACHING", "YES"), ("MULTI",),
                     ("GET", f"k{i}"), ("EXEC",), ("GET", f"plain{i}")]
        expected += ["OK", "OK", "OK", "OK", "QUEUED", [b"%d" % i], b"%d" % i]
    replies, entries = entries_of(client, commands)
    assert replies == expected and entries <= 5
    node.command("MSET", "plain7", "new", "k7", "new")
    assert invalidated(client) == [b"k7"]


def test_only_commands_that_change_the_connection_split_a_commit(node):
    def splits(command):
        with node.client() as client:
            return entries_of(client, [("INCR", "n"), command.split()] * 20)[1] >= 20
    harmless = ["CLIENT ID", "CLIENT GETNAME", "CLIENT GETREDIR", "CLIENT TRACKINGINFO", "CLIENT SETINFO lib-name x",
                "CLIENT CAPA redirect", "CLIENT NO-EVICT on", "CLIENT CONSISTENCY linearizable", "CLIENT REPLY on",
                "ROLE", "PING", "SELECT 0"]
    changing = ["AUTH default x", "HELLO 2", "RESET", "UNSUBSCRIBE", "CLIENT NO-TOUCH on", "CLIENT SETNAME x"]
    assert list(filter(splits, harmless + changing)) == changing


def test_skipped_replies_of_one_commit_are_the_right_ones(client):
    skipped = encode("CLIENT", "REPLY", "SKIP") + encode("INCR", "n")
    client.send((encode("INCR", "n") + skipped) * 3 + encode("CLIENT", "REPLY", "OFF") + encode("INCR", "n") +
                encode("CLIENT", "REPLY", "ON") + encode("INCR", "n"))
    assert [client.read() for _ in range(5)] == [1, 3, 5, "OK", 8]
