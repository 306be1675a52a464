#!/usr/bin/env python3
"""maxmemory holds for what is on its way: in pipelines, transactions, from many clients, through followers."""
import sys
import threading

from cluster_group import Group
from resp import RespError, info
from server import Server, wait_until
from stories import run_stories

MB = 1_000_000
LIMIT = 100 * MB
LIMITED = {"maxmemory": LIMIT}
VALUE = 28 * MB  # three fit
KEYS = [f"k{i}" for i in range(10)]


def refused(reply):
    assert reply is None or not isinstance(reply, RespError) or "OOM " in reply, reply
    return isinstance(reply, RespError)


def stored(client):
    """Bytes of the values; the limit holds."""
    total = sum(client.command("STRLEN", key) for key in client.command("KEYS", "*"))
    assert total <= LIMIT, total
    return total


def fill(client):
    return client.pipeline([("SETRANGE", key, VALUE - 1, "x") for key in KEYS])


def a_pipeline(binary):
    with Server(binary, LIMITED) as server, server.client(timeout=60) as client:
        replies = client.pipeline([("SETRANGE", key, 500 * MB, "x") for key in KEYS])
        assert all(refused(reply) for reply in replies), replies
        replies = fill(client)
        assert [refused(reply) for reply in replies] == 3 * [False] + 7 * [True], replies
        assert stored(client) == 3 * VALUE
        assert client.command("SETRANGE", "k0", VALUE - 2, "yy") == VALUE, "it does not grow"
        replies = client.pipeline([("DEL", "k0"), ("COPY", "k1", "c1"), ("COPY", "k1", "c2"), ("SET", "s", "small"),
                                   ("APPEND", "k1", "x" * 5 * MB), ("APPEND", "k1", "x" * 5 * MB),
                                   ("APPEND", "k1", "x" * 5 * MB)])
        assert replies[:2] == [1, 1] and refused(replies[2]) and replies[3] == "OK", replies
        assert refused(replies[-1]), replies
        stored(client)
        digest = client.command("DEBUG", "DIGEST")
        server.kill()
        server.start()
        with server.client() as again:
            assert again.command("DEBUG", "DIGEST") == digest


def a_transaction(binary):
    with Server(binary, LIMITED) as server, server.client(timeout=60) as client:
        for commands in ([("SETRANGE", key, VALUE - 1, "x") for key in KEYS],
                         [("SETRANGE", "k", VALUE - 1, "x"), *[("COPY", "k", key) for key in KEYS]]):
            *_, made = client.pipeline([("MULTI",), *commands, ("EXEC",)])
            assert refused(made) and made.startswith("EXECABORT"), made
            assert client.command("DBSIZE") == 0
        *_, made = client.pipeline([("MULTI",), ("SET", "a", 1), ("COPY", "a", "b"), ("EXEC",)])
        assert made == ["OK", 1], made


def fill_from_all(servers):
    """Many clients at once; returns how many were refused."""
    counts = []

    def run(server, key):
        with server.client(timeout=60) as client:
            counts.append(refused(client.command("SETRANGE", key, VALUE - 1, "x")))

    threads = [threading.Thread(target=run, args=(servers[i % len(servers)], key)) for i, key in enumerate(KEYS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert len(counts) == len(KEYS), "a client failed"
    return sum(counts)


def many_clients(binary):
    with Server(binary, LIMITED) as server:
        assert fill_from_all([server]) >= 7
        with server.client(timeout=60) as client:
            stored(client)


def through_followers(binary):
    with Group(binary, LIMITED) as group:
        follower = group.followers()[0]
        for server in group.servers:
            with server.client() as client:  # the first leader tells the others
                wait_until("the limit is known",
                           lambda: client.command("CONFIG", "GET", "maxmemory")[1] == str(LIMIT).encode())
        with follower.client(timeout=60) as client:
            # More, if the leader still counts what the follower has applied already.
            assert 7 <= sum(map(refused, fill(client))) < len(KEYS)
            stored(client)
            assert client.command("FLUSHALL") == "OK"
        assert fill_from_all(group.servers) >= 7
        with follower.client(timeout=60) as client:
            stored(client)
            assert info(client, "memory")["maxmemory"] == str(LIMIT)


if __name__ == "__main__":
    sys.exit(run_stories([a_pipeline, a_transaction, many_clients, through_followers], __doc__))
