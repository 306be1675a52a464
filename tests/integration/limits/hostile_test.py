"""Malicious and broken clients do not keep the server from answering others."""
import socket
import struct
import time

import pytest

from testing.resp import encode, info
from testing.wait import wait_until

IDLE_CLIENTS = 1000


@pytest.fixture
def node(node):
    """A server that must answer a new client at the end of the test."""
    yield node
    assert node.answers()


def closed_or_error(port, raw, seconds=20):
    """Sends raw bytes, and returns the response. The server must close the connection."""
    with socket.create_connection(("127.0.0.1", port), timeout=seconds) as sock:
        try:
            sock.sendall(raw)
        except OSError:
            return b""
        out = b""
        try:
            while len(out) < 100000:
                data = sock.recv(65536)
                if not data:
                    break
                out += data
        except OSError:
            pass
        return out


def send_and_leave(port, raw):
    with socket.create_connection(("127.0.0.1", port), timeout=60) as sock:
        try:
            sock.sendall(raw)
        except OSError:
            pass


@pytest.mark.smoke
def test_random_bytes_do_no_harm(node, chance):
    for _ in range(200):
        send_and_leave(node.port, chance.randbytes(chance.randint(1, 3000)))


def test_protocol_errors_match_redis(node):
    """Sends invalid frames, and compares the errors with those of Redis where they are known."""
    answers = {
        b"*1\r\n$-5\r\n": b"-ERR Protocol error: invalid bulk length",
        b"*1\r\n$99999999999999\r\n": b"-ERR Protocol error: invalid bulk length",
        b"*99999999999\r\n": b"-ERR Protocol error: invalid multibulk length",
        b"*2147483648\r\n": b"-ERR Protocol error: invalid multibulk length",
        b"*1\r\n+PING\r\n": b"-ERR Protocol error: expected '$', got '+'",
        b"*a\r\n": b"-ERR Protocol error: invalid multibulk length",
        b"*1\r\n$abc\r\n": b"-ERR Protocol error: invalid bulk length",
        b"SET 'unbalanced\r\n": b"-ERR Protocol error: unbalanced quotes in request",
        b"x" * 70000: b"-ERR Protocol error: too big inline request",
        b"*" + b"1" * 70000: b"-ERR Protocol error: too big mbulk count string",
        b"*1\r\n$" + b"1" * 70000: b"-ERR Protocol error: too big bulk count string",
    }
    for raw, expected in answers.items():
        got = closed_or_error(node.port, raw)
        assert got.startswith(expected), f"{raw[:40]!r}: {got[:120]!r}, not {expected!r}"
    for raw in (b"*0\r\n", b"*-1\r\n", b"\r\n\r\n"):
        with node.client() as client:
            client.send(raw + encode("PING"))
            assert client.read() == "PONG", raw


def test_http_runs_no_commands(node):
    """A web page can make a browser send such requests: their bodies must not be executed."""
    attack = encode("SET", "hacked", 1) + b"SET hacked 1\r\n"
    for raw in (b"POST / HTTP/1.1\r\nHost: x\r\n\r\n", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"host: x\r\n",
                encode("post", "/")):
        closed_or_error(node.port, raw + attack)
        with node.client() as client:
            assert client.command("GET", "hacked") is None, raw
    assert node.log.read_text().count("possible attack") == 1, "one warning a minute"


def test_announced_sizes_reserve_no_memory(node):
    """Many clients that announce huge arguments and send nothing cost next to nothing."""
    before = node.rss_bytes()
    socks = []
    for _ in range(100):
        sock = socket.create_connection(("127.0.0.1", node.port), timeout=60)
        sock.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$536870912\r\nx")
        socks.append(sock)
    for _ in range(100):
        sock = socket.create_connection(("127.0.0.1", node.port), timeout=60)
        sock.sendall(b"*1000000\r\n$3\r\nDEL\r\n$1\r\nx\r\n")
        socks.append(sock)
    assert node.answers()
    grown = node.rss_bytes() - before
    for sock in socks:
        sock.close()
    assert grown < 200 << 20, f"200 announcements cost {grown >> 20} MB"


def test_commands_may_arrive_byte_by_byte(node):
    with node.client() as client:
        raw = encode("SET", "slow", "v" * 50) + encode("GET", "slow") + b"PING\r\n"
        for i in range(len(raw)):
            client.send(raw[i:i + 1])
        assert [client.read(), client.read(), client.read()] == ["OK", b"v" * 50, "PONG"]


def test_a_pipeline_may_be_split_anywhere(node, chance):
    """A pipeline of big and small arguments, cut at random places."""
    big = chance.randbytes(300000)
    raw = b"".join(encode("SET", f"cut:{i}", big if i % 7 == 0 else i) + encode("GET", f"cut:{i}")
                   for i in range(50))
    with node.client() as client:
        at = 0
        got = []
        while at < len(raw):
            step = chance.choice((1, 2, 3, 100, 65536, 1 << 20))
            client.send(raw[at:at + step])
            at += step
        for i in range(50):
            got = [client.read(), client.read()]
            want = big if i % 7 == 0 else str(i).encode()
            assert got[0] == "OK" and got[1] == want, f"cut:{i}"


def test_a_client_that_never_reads_uses_bounded_memory(node):
    """A client that requests gigabytes and reads nothing is stopped, and its replies are not buffered."""
    with node.client() as client:
        assert client.command("SET", "large", b"x" * (1 << 20)) == "OK"
    before = node.rss_bytes()
    sock = socket.create_connection(("127.0.0.1", node.port), timeout=60)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    sock.settimeout(1)
    request = encode("GET", "large") * 100
    try:
        for _ in range(50):
            sock.sendall(request)
    except OSError:
        pass  # The server may stop reading or close the connection.
    for _ in range(20):
        assert node.answers()
        time.sleep(0.05)
    grown = node.rss_bytes() - before
    sock.close()
    assert grown < 200 << 20, f"a client that does not read costs {grown >> 20} MB"


def test_connection_resets_do_no_harm(node, chance):
    """Connections that are reset with replies under way."""
    for _ in range(200):
        sock = socket.create_connection(("127.0.0.1", node.port), timeout=60)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.sendall(encode("SET", "r", "x" * 1000) * chance.randint(1, 50) + encode("GET", "r") * 20)
        sock.close()


def test_idle_connections_do_not_block_new_ones(node):
    """A new client is served beside a thousand idle connections, some of them in the middle of a command."""
    socks = []
    for i in range(IDLE_CLIENTS):
        sock = socket.create_connection(("127.0.0.1", node.port), timeout=10)
        if i % 3 == 0:
            sock.sendall(b"*3\r\n$3\r\nSE")
        socks.append(sock)
    assert node.answers()
    wait_until("each loop has counted its clients",
               lambda: int(info(node, "clients")["connected_clients"]) >= IDLE_CLIENTS)
    for sock in socks:
        sock.close()


def test_clients_beyond_maxclients_are_refused(node):
    """A client beyond maxclients gets an error. New clients are served again once others have left."""
    with node.client() as admin:
        assert admin.command("CONFIG", "SET", "maxclients", "50") == "OK"
        crowd = [socket.create_connection(("127.0.0.1", node.port), timeout=60) for _ in range(60)]
        refused = 0
        for sock in crowd:
            sock.settimeout(20)
            try:
                sock.sendall(encode("PING"))
                data = sock.recv(200)
            except OSError:
                data = b""
            refused += data.startswith(b"-ERR max number of clients reached") or data == b""
        assert refused >= 10, f"only {refused} of 60 were refused with maxclients 50"
        for sock in crowd:
            sock.close()
        assert admin.command("CONFIG", "SET", "maxclients", "10000") == "OK"


def test_a_deep_pipeline_is_answered_completely(node):
    """The client sends a hundred thousand commands before it reads the first reply."""
    with node.client() as client:
        count = 100000
        raw = encode("INCR", "deep") * count
        client.sock.setblocking(False)
        at, got = 0, b""
        deadline = time.monotonic() + 60
        while len(got) == 0 or got.count(b"\r\n") < count:
            assert time.monotonic() < deadline, "a deep pipeline stalled"
            try:
                if at < len(raw):
                    at += client.sock.send(raw[at:at + 65536])
            except BlockingIOError:
                pass
            try:
                got += client.sock.recv(1 << 20)
            except BlockingIOError:
                time.sleep(0.001)
        assert got.endswith(b":%d\r\n" % count), got[-40:]
