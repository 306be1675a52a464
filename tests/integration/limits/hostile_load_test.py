"""Runs several kinds of hostile clients in turn, beside one well-behaved client.

After each kind, the test records the server's memory and descriptors, and the quiet client's waiting time. These must
stay flat over the rounds, because an attacker could use any growth to stop the server.
"""
import itertools
import os
import random
import re
import socket
import statistics
import time

import pytest

from testing.processes import SPAWN
from testing.resp import Client, RespError, encode
from testing.server import Server
from testing.suites import by_depth
from testing.wait import wait_until

OPTIONS = {"maxmemory": "256mb", "client-output-buffer-limit": "normal 256mb 0 0"}
ANSWER_SECONDS = 30  # The quiet client must always get its reply within this time.
ROUNDS_TO_WARM = 2  # These allocate memory that later rounds reuse.
GROWTH_MAX = 64 << 20
# These commands stop the server or its writes, end the request-reply exchange, or change the measurements.
LEFT_OUT = re.compile(r"^(shutdown|debug|monitor|config\|(set|rewrite|resetstat)|client\|(pause|kill|reply)|"
                      r"import\|begin|raft\..*|fault\..*|save|quit|.*subscribe)\b")
EXTREMES = [b"", b"0", b"-1", b"1", b"536870911", b"536870912", b"4294967296", b"9223372036854775807",
            b"-9223372036854775808", b"9223372036854775808", b"1e400", b"nan", b"-inf", b"0.1", b"*", b"*a*a*a*b", b"[",
            b"\\", b"\x00\r\n$-1\r\n", b"\xff" * 300, b"x" * 100_000, b"EX", b"PX", b"KEEPTTL", b"GET", b"COUNT",
            b"MATCH", b"LIMIT", b"ID", b"TYPE", b"normal", b"REPLACE", b"BY", b"WITHVALUES"]
KEYS = [b"key%d" % i for i in range(8)]


def until(seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        yield


def extreme_arguments(port, seconds, chance):
    """Sends every command with unexpected arguments."""
    with Client(port) as client:
        names = [name.decode() for name in client.command("COMMAND", "LIST")]
    names = [name for name in names if not LEFT_OUT.match(name)]
    client = None
    for _ in until(seconds):
        words = [word.encode() for word in chance.choice(names).split("|")]
        for _ in range(chance.choice((0, 1, 2, 2, 3, 4, 5, 20, 2000))):
            words.append(chance.choice(KEYS if chance.random() < 0.4 else EXTREMES))
        try:
            client = client or Client(port, timeout=2)
            client.command(*words)
        except (OSError, ValueError, UnicodeDecodeError):  # The connection was closed, or blocks forever.
            if client:
                client.close()
            client = None


def slow_readers(port, seconds, chance):
    """Requests large replies, and reads them in small pieces or disconnects."""
    with Client(port) as client:
        client.command("SET", "large", b"x" * (4 << 20))
    for _ in until(seconds):
        crowd = [socket.create_connection(("127.0.0.1", port), timeout=5) for _ in range(20)]
        for sock in crowd:
            sock.setblocking(False)
            try:
                sock.send(encode("GET", "large") * 1000)
            except OSError:
                pass
        for _ in range(50):
            for sock in crowd:
                try:
                    sock.recv(chance.choice((1, 1000, 65536)))
                except OSError:
                    pass
            time.sleep(0.01)
        for sock in crowd:
            sock.close()


def idle_floods(port, seconds, chance):
    """Opens hundreds of connections that send nothing, or half a command."""
    for _ in until(seconds):
        crowd = []
        for _ in range(500):
            crowd.append(socket.create_connection(("127.0.0.1", port), timeout=5))
            crowd[-1].send(chance.choice((b"", b"*3\r\n$3\r\nSE", b"*2\r\n$3\r\nGET\r\n$536870912\r\n", b"GET /",
                                          b"MULTI\r\n")))
        time.sleep(0.5)
        for sock in crowd:
            sock.close()


def huge_pipelines(port, seconds, chance):
    """Sends all requests before reading a reply, with or without a transaction."""
    for _ in until(seconds):
        count = chance.choice((1000, 50_000, 200_000))
        words = chance.choice((("SET", "key", "v"), ("GET", "key"), ("INCR", "counter"), ("WATCH", "key"),
                               ("KEYS", "*")))
        request = encode(*words) * (count if words[0] != "KEYS" else 1000)
        if chance.random() < 0.3:
            request = encode("MULTI") + request + encode("EXEC")
        try:
            with Client(port, timeout=ANSWER_SECONDS) as client:
                client.send(request + encode("ECHO", "the end"))
                while client.read() != b"the end":
                    pass
        except ConnectionError:  # over a limit
            pass


KINDS = [extreme_arguments, slow_readers, idle_floods, huge_pipelines]


def run_kind(kind, port, seconds, seed):
    os.nice(10)  # The server and the quiet client get the CPU first.
    kind(port, seconds, random.Random(seed))


def milliseconds_of_quiet_client(client, processes):
    """Returns the quiet client's waiting time for each reply, until the hostile clients have ended."""
    waits = []
    while any(process.is_alive() for process in processes):
        for words in (("SET", "quiet", len(waits)), ("GET", "quiet")):
            begin = time.monotonic()
            reply = client.command(*words)
            waits.append((time.monotonic() - begin) * 1000)
            assert not isinstance(reply, RespError) or reply.startswith("OOM"), reply
        time.sleep(0.01)
    return waits


def rest_of(server, client):
    """Returns the server's memory and descriptors after the hostile clients have left."""
    wait_until("the clients that have left are forgotten",
               lambda: b"connected_clients:1\r" in client.command("INFO", "clients"))
    assert client.command("FLUSHALL") == "OK"
    descriptors = len(os.listdir(f"/proc/{server.process.pid}/fd"))
    threads = len(os.listdir(f"/proc/{server.process.pid}/task"))
    return server.rss_bytes(), descriptors, threads


def attack(seconds, seconds_each, chance, rounds_min=1):
    """Runs rounds of all kinds of clients until `seconds` have passed, but at least `rounds_min`."""
    print("round kind                 memory MB  descriptors  threads  quiet client ms: median   p99    max")
    rests = []
    with Server(OPTIONS) as server, server.client(ANSWER_SECONDS) as client:
        for number, _ in enumerate(itertools.zip_longest(until(seconds), range(rounds_min)), 1):
            for kind in KINDS:
                processes = [SPAWN.Process(target=run_kind, args=(kind, server.port, seconds_each, chance.random()))
                             for _ in range(2)]
                for process in processes:
                    process.start()
                waits = sorted(milliseconds_of_quiet_client(client, processes))
                assert all(process.exitcode == 0 for process in processes), f"{kind.__name__} failed"
                memory, descriptors, threads = rest_of(server, client)
                print(f"{number:5} {kind.__name__:20} {memory >> 20:9} {descriptors:12} {threads:8} "
                      f"{statistics.median(waits):24.2f} {waits[len(waits) * 99 // 100]:5.1f} {waits[-1]:6.1f}",
                      flush=True)
                rests.append((number, memory, descriptors))
    warm = [rest for rest in rests if rest[0] <= ROUNDS_TO_WARM]
    memory_max, descriptors_max = (max(rest[i] for rest in warm) for i in (1, 2))
    for number, memory, descriptors in rests:
        assert memory <= memory_max + GROWTH_MAX, f"memory grows: {memory >> 20} MB in round {number}"
        assert descriptors <= descriptors_max + 8, f"descriptors leak: {descriptors} in round {number}"


@pytest.mark.slow
def test_a_quiet_client_is_served_beside_hostile_ones(chance):
    attack(1, 4, chance)


@pytest.mark.suite("stress")
def test_memory_and_descriptors_stay_flat(chance, pytestconfig):
    attack(pytestconfig.option.seconds or by_depth(180, 1800), by_depth(6, 20), chance, rounds_min=ROUNDS_TO_WARM + 1)
