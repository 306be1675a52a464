"""What a query may take from a node: workers, time and memory."""
import contextlib
import os

import pytest

from testing.paths import is_sanitized
from testing.resp import encode, error_of, info, ok, unanswered
from testing.wait import wait_until

CREATE = ("FT.CREATE", "i", "PREFIX", 1, "d:", "SCHEMA", "x", "TEXT", "n", "NUMERIC")
CLIENTS = 48  # More than a node has permits, on any machine.
FOREVER = ("TIMEOUT", 0)


@pytest.fixture
def word(chance):
    return lambda: "".join(chance.choices("abcdefgh", k=9))


@pytest.fixture
def slow(word):
    """A query that compares each of its words with every word of the index."""
    return "FT.SEARCH", "i", "|".join(f"%%%{word()}%%%" for _ in range(600)), "LIMIT", 0, 0


def fill(client, word):
    ok(client.command(*CREATE))
    for n in range(20):
        ok(client.command("HSET", f"d:{{a}}{n}", "n", n, "x", " ".join(word() for _ in range(2000))))
    wait_until("the indexer is idle", lambda: info(client, "search")["search_documents"] == "20")


@contextlib.contextmanager
def sent(node, query, count=CLIENTS):
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(node.client()) for _ in range(count)]
        for client in clients:
            client.send(encode(*query))
        yield clients


def clients_stat(client, name):
    return int(info(client, "clients")[f"{name}_clients"])


def test_slow_queries_hold_up_nobody_and_end_with_their_clients(node, client, word, slow):
    fill(client, word)
    with sent(node, slow + FOREVER) as waiters:
        wait_until("queries wait", lambda: clients_stat(client, "blocked") >= CLIENTS - 32)
        assert client.command("EVAL", "return 1", 0) == 1
        assert client.command("FT.SEARCH", "i", "@n:[1 1]", "NOCONTENT") == [1, b"d:{a}1"]
        assert client.command(*slow, "TIMEOUT", 300) == "Timeout limit was reached"
        assert any(map(unanswered, waiters))
        assert client.command("CLIENT", "KILL", "TYPE", "normal") == CLIENTS
    # This needs a permit too.
    assert client.command("FT.SEARCH", "i", f"%%%{word()}%%%|@n:[0 20]", "LIMIT", 0, 0, "TIMEOUT", 20000) == [20]
    with sent(node, slow + FOREVER):
        wait_until("queries wait", lambda: clients_stat(client, "blocked") > 0)
    wait_until("the connections are gone", lambda: clients_stat(client, "connected") == 1)


def test_waiting_queries_get_their_turn(node, client, word):
    fill(client, word)
    query = ("FT.SEARCH", "i", f"%%%{word()}%%%|@n:[0 20]", "LIMIT", 0, 0, *FOREVER)
    with sent(node, query) as waiters:
        assert [waiter.read() for waiter in waiters] == [[20]] * CLIENTS
    assert clients_stat(client, "blocked") == 0


def test_slow_queries_hold_up_no_shard_and_end_with_their_clients(start_shards, word, slow):
    # Shards cap TIMEOUT at a minute, and under a sanitizer each query works for up to a second before it needs a
    # permit. A node has a permit for each core.
    count = min(CLIENTS, os.cpu_count() + 14) if is_sanitized() else CLIENTS
    shards = start_shards()
    first, second = shards.leader(0), shards.leader(1)
    with second.client() as client:
        fill(client, word)  # The tag {a} belongs to this shard.
        with sent(first, slow + ("TIMEOUT", 60000), count) as waiters:
            wait_until("queries wait", lambda: clients_stat(first, "blocked") > count - 8)
            assert client.command("EVAL", "return 1", 0) == 1
            assert first.command("FT.SEARCH", "i", "@n:[1 1]", "NOCONTENT") == [1, b"d:{a}1"]
            assert any(map(unanswered, waiters))
            ok(first.command("CLIENT", "KILL", "TYPE", "normal"))
            wait_until("the other shard has ended the queries", lambda: info(client)["mem_queries_reserved"] == "0",
                       seconds=40)  # Before their TIMEOUT.


@pytest.mark.parametrize("limit", [("maxmemory-clients", "4mb"), ("client-output-buffer-limit", "normal 4mb 0 0")])
def test_an_answer_obeys_the_limits_of_its_client(client, limit):
    client.pipeline([CREATE, *(("HSET", f"d:{n}", "p", "x" * 100_000) for n in range(50))])
    ok(client.command("CONFIG", "SET", *limit))
    aliases = [part for n in range(50) for part in ("p", "AS", f"a{n}")]
    assert error_of(client.command("FT.SEARCH", "i", "*", "LIMIT", 0, 50)).startswith("ERR the documents exceed")
    assert error_of(client.command("FT.SEARCH", "i", "*", "LIMIT", 0, 1, "RETURN", len(aliases), *aliases))
    assert len(client.command("FT.SEARCH", "i", "*")) == 21
    with pytest.raises(ConnectionError):
        client.pipeline([("MULTI",), ("FT.SEARCH", "i", "*", "LIMIT", 0, 50), ("EXEC",)])
