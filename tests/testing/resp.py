"""A small RESP client: the standard library only, RESP2 and RESP3, pipelines, and raw bytes.

Every wait has a deadline. An error reply is returned as a RespError, not raised, so tests can check it.
A connection that ends or stalls raises ConnectionError or TimeoutError.
"""
import select
import socket

TIMEOUT_SECONDS = 60  # A healthy server answers within this time, even on a busy machine.


class RespError(str):
    """An error reply, without the leading '-'."""


class Push(list):
    """An out-of-band RESP3 push."""


def encode(*args):
    """Returns one command as RESP bytes. Numbers are sent in decimal, and text as UTF-8."""
    out = [b"*%d\r\n" % len(args)]
    for arg in args:
        raw = arg if isinstance(arg, bytes) else str(arg).encode()
        out.append(b"$%d\r\n%s\r\n" % (len(raw), raw))
    return b"".join(out)


class Client:
    def __init__(self, port=None, host="127.0.0.1", path=None, timeout=TIMEOUT_SECONDS, tls=None):
        """`tls` is an ssl.SSLContext, or None for a plain connection."""
        if path:
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.settimeout(timeout)
            self.sock.connect(path)
        else:
            self.sock = socket.create_connection((host, port), timeout=timeout)
            self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.sock = tls.wrap_socket(self.sock, server_hostname=host)
        self.buffer = b""
        self.at = 0

    def close(self):
        self.sock.close()

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.close()

    def send(self, raw):
        self.sock.sendall(raw)

    def command(self, *args):
        """Sends one command and returns its reply."""
        self.send(encode(*args))
        return self.read()

    def pipeline(self, commands):
        """Sends all the commands at once; returns the list of replies."""
        self.send(b"".join(encode(*c) for c in commands))
        return [self.read() for _ in commands]

    def read(self):
        return self._parse(self._line())

    def read_flat(self):
        """Returns a RESP2 reply of any depth as a flat list: each array is its header line, followed by its items."""
        items, remaining = [], 1
        while remaining:
            line = self._line()
            is_array = line.startswith(b"*")
            items.append(line if is_array else self._parse(line))
            remaining += max(int(line[1:]), 0) - 1 if is_array else -1
        return items

    def _parse(self, line):
        kind, rest = line[:1], line[1:]
        if kind == b"+":
            return rest.decode(errors="replace")
        if kind == b"-":
            return RespError(rest.decode(errors="replace"))
        if kind == b":":
            return int(rest)
        if kind in (b"$", b"=", b"!"):
            size = int(rest)
            if size < 0:
                return None
            body = self._exactly(size + 2)[:size]
            if kind == b"!":
                return RespError(body.decode(errors="replace"))
            return body[4:] if kind == b"=" else body
        if kind in (b"*", b"~", b">"):
            size = int(rest)
            items = None if size < 0 else [self.read() for _ in range(size)]
            return Push(items) if kind == b">" else items
        if kind == b"%":
            pairs = [(self.read(), self.read()) for _ in range(int(rest))]
            return {(tuple(k) if isinstance(k, list) else k): v for k, v in pairs}
        if kind == b"_":
            return None
        if kind == b"#":
            return rest == b"t"
        if kind == b",":
            return float(rest)
        if kind == b"(":
            return int(rest)
        raise ValueError(f"not RESP: {line[:80]!r}")

    def _fill(self):
        data = self.sock.recv(65536)
        if not data:
            raise ConnectionError("the server closed the connection")
        self.buffer = self.buffer[self.at:] + data
        self.at = 0

    def _line(self):
        while True:
            end = self.buffer.find(b"\r\n", self.at)
            if end >= 0:
                line = self.buffer[self.at:end]
                self.at = end + 2
                return line
            self._fill()

    def _exactly(self, size):
        if len(self.buffer) - self.at < size:
            parts = [self.buffer[self.at:]]
            have = len(parts[0])
            while have < size:
                data = self.sock.recv(min(1 << 20, max(65536, size - have)))
                if not data:
                    raise ConnectionError("the server closed the connection")
                parts.append(data)
                have += len(data)
            self.buffer = b"".join(parts)
            self.at = 0
        body = self.buffer[self.at:self.at + size]
        self.at += size
        return body


def ok(reply):
    """Asserts that the reply is not an error, and returns it."""
    assert not isinstance(reply, RespError), reply
    return reply


def error_of(reply):
    """Asserts that the reply is an error, and returns its text."""
    assert isinstance(reply, RespError), reply
    return str(reply)


def pairs(reply):
    """Returns a RESP2 map, in which names and values alternate, as a dict."""
    return dict(zip(reply[::2], reply[1::2]))


def as_dict(reply):
    """Returns a RESP2 map as a dict with decoded strings. Any other reply gives an empty dict."""
    if not isinstance(reply, list):
        return {}
    return pairs([part.decode() if isinstance(part, bytes) else part for part in reply])


def unanswered(client):
    """Returns true if the client has no reply to read right now."""
    poller = select.poll()
    poller.register(client.sock, select.POLLIN)
    return not client.buffer[client.at:] and not poller.poll(0)


def info(client, section="everything"):
    """Returns INFO as a dict of strings. A repeated name fails the test, because tools would keep only the last one."""
    reply = client.command("INFO", section)
    fields = [line.split(":", 1) for line in reply.decode(errors="replace").splitlines() if ":" in line]
    names = [name for name, _ in fields]
    twice = {name for name in names if names.count(name) > 1} - {"module"}  # As in Redis, each has a line.
    assert not twice, f"INFO names {twice} twice"
    return dict(fields)


def fetch_backup(client, path):
    """Downloads a backup in pieces to `path`, as `kiwi-ctl backup` does. Returns `path`."""
    with open(path, "wb") as file:
        while True:
            reply = client.command("RAFT.FETCH_BACKUP", file.tell())
            assert not isinstance(reply, RespError), reply
            piece = reply[reply.index(b"piece") + 1]
            if not piece:
                return path
            file.write(piece)
