"""What happens to the requests of a client that leaves, and which clients the option `timeout` closes."""
import select
import socket
import struct
import time

import pytest

from testing.resp import encode, info, ok
from testing.wait import wait_until

LARGE_BYTES = 16 << 20


def reset(client):
    client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


def is_connected(node, name):
    return f"name={name} ".encode() in node.command("CLIENT", "LIST")


def named(node, name):
    client = node.client()
    ok(client.command("CLIENT", "SETNAME", name))
    return client


@pytest.mark.parametrize("tls", [False, True])
def test_commands_that_precede_a_reset_run(start_node, tls):
    node = start_node(tls=tls)
    client = named(node, "leaver")
    node.pause()
    client.send(encode("INCR", "n") * 100 + encode("MULTI") + encode("GET", "n") + encode("INCR", "n") + encode("EXEC")
                + encode("MULTI") + encode("INCR", "n"))
    reset(client)
    node.resume()
    wait_until("the client is gone", lambda: not is_connected(node, "leaver"))
    assert node.command("GET", "n") == b"101"


def test_a_reset_skips_waiting_reads_but_not_the_writes_after_them(node):
    ok(node.command("SET", "large", bytes(LARGE_BYTES)))
    client, reads = named(node, "leaver"), 20_000
    client.send(encode("GET", "large") * reads + encode("INCR", "n"))
    total = reads * len(encode("GET", "large"))
    with node.client() as observer:
        wait_until("all has arrived", lambda: int(info(observer)["total_net_input_bytes"]) > LARGE_BYTES + total)
    assert select.select([client.sock], [], [], 60)[0]
    reset(client)
    wait_until("the client is gone", lambda: not is_connected(node, "leaver"))
    assert node.command("GET", "n") == b"1"
    with node.client() as observer:
        assert int(info(observer)["keyspace_hits"]) < reads


def test_a_blocked_client_takes_nothing_after_its_reset(node):
    client = named(node, "leaver")
    client.send(encode("BLPOP", "jobs", 0))
    with node.client() as observer:
        wait_until("the client is blocked", lambda: info(observer)["blocked_clients"] == "1")
    reset(client)
    wait_until("the client is gone", lambda: not is_connected(node, "leaver"))
    assert node.command("RPUSH", "jobs", "job") == node.command("LLEN", "jobs") == 1


def test_the_timeout_spares_a_download_and_begins_after_a_blocking_command(node):
    ok(node.command("SET", "large", bytes(LARGE_BYTES)))
    worker, reader, stalled = (named(node, name) for name in ("worker", "reader", "stalled"))
    worker.send(encode("BLPOP", "jobs", 0))
    for client in (reader, stalled):
        client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        client.send(encode("GET", "large"))
    ok(node.command("CONFIG", "SET", "timeout", 3))
    wait_until("the stalled client is closed",
               lambda: reader.sock.recv(64 << 10) and not is_connected(node, "stalled"), pause=0.1)
    assert is_connected(node, "reader")

    pushed = time.monotonic()
    node.command("RPUSH", "jobs", "job")
    assert worker.read() == [b"jobs", b"job"]
    wait_until("the worker is closed", lambda: not is_connected(node, "worker"), pause=0.1)
    assert time.monotonic() - pushed >= 3
