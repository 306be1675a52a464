"""Unauthenticated connections can guess passwords only slowly, and displace nobody.

See "Failed logins" in src/base/README.md.
"""
import contextlib
import socket
import ssl
import time

import pytest

from testing import certificates
from testing.contexts import in_multi
from testing.ports import free_port
from testing.resp import Client, encode, error_of, ok
from testing.suites import slow_except
from testing.wait import wait_until

# Ten failures are free, and each further one costs 0.1 s. A busy machine only makes them slower.
GUESSES, SECONDS_MIN = 20, 0.8


@pytest.fixture
def node(start_node):
    node = start_node({"metrics.port": free_port(), "metrics.token": "right", "network.sentinel-port": free_port(),
                       "network.sentinel-password": "right"})
    ok(node.command("ACL", "SETUSER", "admin", "on", ">right", "~*", "+@all"))
    return node


@contextlib.contextmanager
def slowed():
    began = time.monotonic()
    yield
    assert time.monotonic() - began > SECONDS_MIN


@pytest.mark.parametrize("reconnects", [False, True], ids=["pipelined", "reconnecting"])
@pytest.mark.parametrize("login", [("AUTH",), ("HELLO", 2, "AUTH")], ids=["auth", "hello"])
@pytest.mark.parametrize("sentinel", slow_except(False, [False, True]), ids=["data", "sentinel"])
def test_guessed_passwords_are_slowed(node, sentinel, login, reconnects):
    port, user = (node.args["network.sentinel-port"], "default") if sentinel else (node.port, "admin")
    guesses = [(*login, user, f"guess{i}") for i in range(GUESSES)] + [(*login, user, "right")]
    replies = []
    with slowed():
        for part in [[guess] for guess in guesses] if reconnects else [guesses]:
            with Client(port) as client:
                replies += client.pipeline(part)
    assert all(error_of(reply).startswith("WRONGPASS") for reply in replies[:-1])
    ok(replies[-1])


def test_a_stale_password_delays_no_other_user(node):
    # While a login is delayed, even the right password fails in the same transaction. Two names may share a debt.
    names = [f"user{i}" for i in range(3)]
    accepted = []
    for name in names:
        ok(node.command("ACL", "SETUSER", name, "on", ">right", "+@all"))
    with node.client() as client:
        client.pipeline([("AUTH", "admin", "stale")] * GUESSES)
        for name in names:
            accepted.append(client.pipeline(in_multi(*[("AUTH", name, "right")] * 2))[-1] == ["OK", "OK"])
    assert any(accepted)


def test_a_transaction_cannot_keep_guessing(node, client):
    guesses = [("AUTH", "admin", f"guess{i}") for i in range(1000)] + [("AUTH", "admin", "right")]
    with slowed():
        replies = client.pipeline([("MULTI",), *guesses, ("EXEC",), ("ACL", "WHOAMI")])
    assert error_of(replies[-2][-1]).startswith("WRONGPASS") and replies[-1] == b"default"
    ok(client.command("AUTH", "admin", "right"))


def test_delayed_replies_move_with_their_connections(start_node):
    node = start_node({"runtime.network-threads-min": 3, "runtime.network-threads-max": 3})
    ok(node.command("ACL", "SETUSER", "admin", "on", ">right", "+@all"))
    clients = [node.client() for _ in range(30)]
    for client in clients:
        client.send(encode("AUTH", "admin", "guess") * 2 + encode("AUTH", "admin", "right") + encode("PING"))
    ok(node.command("CONFIG", "SET", "runtime.network-threads-min", 1, "runtime.network-threads-max", 1))
    for client in clients:
        assert [client.read()[:9] for _ in range(4)] == ["WRONGPASS", "WRONGPASS", "OK", "PONG"]


def test_a_server_stops_while_replies_are_delayed(node):
    clients = [node.client() for _ in range(20)]
    for client in clients:
        client.send(encode("AUTH", "admin", "guess") * 1000)
    requests = [send_request(node.metrics_port, "guess") for _ in range(25)]
    assert clients[0].read() and requests[0].recv(12)
    node.stop()


def send_request(port, token, tls=None):
    sock = Client(port, tls=tls).sock
    sock.sendall(f"GET /metrics/raft HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n".encode())
    return sock


@pytest.mark.parametrize("https", slow_except(False, [False, True]), ids=["http", "https"])
def test_guessed_tokens_are_slowed_and_lock_nobody_out(start_node, https):
    port, tls = free_port(), certificates.client_context() if https else None
    start_node({"metrics.port": port, "metrics.token": "right", "metrics.tls": "yes" if https else "no"}, tls=https)
    with slowed():
        assert {send_request(port, i, tls).recv(12) for i in range(GUESSES)} == {b"HTTP/1.1 401"}
    flood = [send_request(port, i, tls) for i in range(100)]
    scrape = send_request(port, "right", tls)
    flood += [send_request(port, i, tls) for i in range(100)]
    assert scrape.recv(12) == b"HTTP/1.1 200"


def flood_silently(port):
    """Opens more connections than any port keeps, and returns them once the server has closed some."""
    def is_closed(sock):
        with contextlib.suppress(BlockingIOError):
            return sock.recv(1, socket.MSG_DONTWAIT) == b""
        return False

    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(200)]
    wait_until("the server evicts connections", lambda: sum(map(is_closed, silent)) >= 130)
    return silent


def test_silent_connections_do_not_end_a_probe(node):
    with Client(node.metrics_port) as probe:
        probe.send(b"GET /livez HTTP/1.0\r\n")
        flood_silently(node.metrics_port)
        probe.send(b"\r\n")
        assert probe.sock.recv(12) == b"HTTP/1.1 200"


@pytest.mark.parametrize("option", ["metrics.port", "raft.port"])
def test_silent_connections_do_not_end_a_tls_handshake(start_node, option):
    # In TLS 1.2 the server has the last word, so a finished handshake shows that it has kept the connection.
    port = free_port()
    start_node({option: port, "raft.bootstrap": "yes", "metrics.tls": "yes", "tls-protocols": "TLSv1.2"}, tls=True)
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = certificates.node().context().wrap_bio(incoming, outgoing, server_hostname="localhost")
    silent = None
    with Client(port) as plain:
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return tls.do_handshake()
            plain.send(outgoing.read())
            assert incoming.write(plain.sock.recv(65536))
            silent = silent or flood_silently(port)
