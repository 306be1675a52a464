"""Memory stays bounded when clients of a follower never read, and when a new member gets a very large value."""
import contextlib
import random
import select
import socket
import time

import pytest

from testing import paths
from testing.cluster import join
from testing.resp import as_dict, encode
from testing.wait import wait_until

# Uses real files, because the fault layer keeps unsynced data in memory.
# Twice the default election timeout. The stalls that this test guards against were longer than that, and a
# busy machine rarely stalls for so long.
OPTIONS = {"fault.enabled": "no", "fault.file-layer": "no", "raft.election-timeout-min-ms": 1000}


pytestmark = [pytest.mark.suite("stress"), pytest.mark.exclusive]


def room(megabytes):
    """Returns the memory limit in bytes. It is higher with a sanitizer, which retains freed memory."""
    return (megabytes << 20) * (4 if paths.is_sanitized() else 1)


class DeafClient:
    """Sends writes for as long as they are taken, and reads nothing."""

    def __init__(self, node, number, value):
        self.sock = socket.create_connection(("127.0.0.1", node.port), timeout=5)
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        self.sock.setblocking(False)
        # Each is answered with the value before it.
        self.raw = encode("SET", f"deaf{number}", value, "GET") * 8
        self.at = 0
        self.sent = 0

    def send(self):
        with contextlib.suppress(BlockingIOError):
            count = self.sock.send(memoryview(self.raw)[self.at:self.at + (1 << 20)])
            self.at = (self.at + count) % len(self.raw)
            self.sent += count


def test_writers_that_never_read_use_bounded_memory(start_cluster):
    """Backpressure stops these clients at their input limit. Neither the follower nor the leader buffers further
    requests, and both keep serving other clients.
    """
    cluster = start_cluster(OPTIONS | {"client-query-buffer-limit": "1mb"})
    leader = cluster.leader()
    follower = cluster.followers()[0]
    value = random.Random(5).randbytes(100_000)
    for number in range(50):  # Their keys exist beforehand.
        assert follower.ask("SET", f"deaf{number}", value) == "OK"
    for node in (leader, follower):
        node.forget_peak()
    before = {node.id: node.rss_bytes() for node in (leader, follower)}
    deaf = [DeafClient(follower, number, value) for number in range(50)]
    try:
        with leader.client() as one, follower.client() as other:
            others = 0
            quiet_since = time.monotonic()
            deadline = quiet_since + 60
            # Waits until the server reads from none of them.
            while time.monotonic() - quiet_since < 1:
                assert time.monotonic() < deadline, "writers that read nothing are served for ever"
                _, writable, _ = select.select([], [c.sock for c in deaf], [], 0.05)
                for client in deaf:
                    if client.sock in writable:
                        client.send()
                        quiet_since = time.monotonic()
                replies = [one.command("SET", "one", others), other.command("SET", "other", others),
                           one.command("GET", "other")]
                assert replies == ["OK", "OK", str(others).encode()], replies
                others += 1
        assert cluster.leader() is leader, cluster.describe()
        taken = sum(client.sent for client in deaf)
        assert taken > 50 * len(value), "they were to be heard first"
        for node in (leader, follower):
            grown = node.peak_bytes() - before[node.id]
            # A megabyte of replies, a buffer of requests and a batch under way for each.
            assert grown < room(250), f"node {node.id} grew by {grown >> 20} MB for {taken >> 20} MB of writes"
    finally:
        for client in deaf:
            client.sock.close()
    cluster.wait_serving()


def test_a_joiner_gets_a_large_value(start_cluster):
    """A key of 300 MB arrives in a snapshot. There is no election, and no node holds the value twice."""
    size = 300 << 20
    cluster = start_cluster(OPTIONS | {"raft.snapshot-bytes-per-second": 0})
    leader = cluster.leader()
    with leader.client(timeout=100) as client:
        assert client.command("SETRANGE", "large", size - 1, "x") == size
        for part in range(10):
            written = client.command("SETRANGE", "large", part * 30_000_000, random.Random(part).randbytes(1 << 20))
            assert written == size, written
        wait_until("a checkpoint", lambda: client.command("RAFT.CHECKPOINT") == "OK")
    for node in cluster.servers:
        wait_until("all have it", lambda n=node: n.ask("STRLEN", "large") == size, 60, 0.1)
    term = leader.status()["term"]
    before = leader.rss_bytes()
    leader.forget_peak()
    joiner = join(cluster.new_node(4), leader)

    def votes():
        members = map(as_dict, leader.status().get("members", []))
        return any(m["id"] == joiner.id and m["role"] == "voter" for m in members)
    wait_until("it votes and takes clients",
               lambda: votes() and joiner.answers(), 120, 0.1)
    assert leader.status()["term"] == term and leader.leads(), "an election"
    grown = leader.peak_bytes() - before
    assert grown < room(100), f"the leader took {grown >> 20} MB more to send it"
    held = joiner.peak_bytes()
    assert held < size + room(200), f"the joiner had {held >> 20} MB"
    digests = {str(n.ask("DEBUG", "DIGEST", timeout=60)) for n in (*cluster.servers, joiner)}
    assert len(digests) == 1 and "None" not in digests, digests
