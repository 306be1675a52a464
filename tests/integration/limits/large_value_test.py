"""A value of 512 MB, the largest possible, passes through a cluster without causing an election."""
import random
import re
import time

import pytest

from testing.processes import SPAWN
from testing.resp import Client
from testing.wait import join_all, wait_until

MB = 1 << 20
SIZE = 512 * MB
PATIENCE = 240  # for a disk that takes a few megabytes a second
# Twice the default. The stalls that this test guards against were longer, and a busy machine's rarely are.
OPTIONS = {"raft.election-timeout-min-ms": 1000}


pytestmark = [pytest.mark.suite("stress"), pytest.mark.exclusive]


def send_value(client, key, chunk):
    """Sends a SET whose value repeats the chunk up to 512 MB. The caller reads the reply."""
    client.send(b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n" % (len(key), key, SIZE))
    for _ in range(SIZE // len(chunk)):
        client.send(chunk)
    client.send(b"\r\n")


def elections(cluster):
    """Returns each node's term and leader, which change in an election."""
    found = {}
    for server in cluster.alive():
        with server.client(PATIENCE) as client:
            info = client.command("INFO", "raft").decode()
        fields = dict(line.split(":", 1) for line in info.splitlines() if ":" in line)
        found[server.port] = (fields["raft_term"], fields["raft_leader_id"])
    return found


def lost_leaders(cluster):
    return sum(s.log.read_text(errors="replace").count("leader changed leader=0 ") for s in cluster.servers)


def check_everywhere(cluster, key, probe):
    """Checks that all nodes have the same value."""
    digests = set()
    for server in cluster.servers:
        with server.client(PATIENCE) as client:
            assert client.command("STRLEN", key) == SIZE, server.log_tail()
            offset, part = probe
            assert client.command("GETRANGE", key, offset, offset + len(part) - 1) == part
            digests.add(str(client.command("DEBUG", "DIGEST")))
    assert len(digests) == 1, digests


def ask(port, command, over, result):
    """A client that sends one command all the time, and notes the longest answer and the replies."""
    with Client(port, timeout=PATIENCE) as client:
        replies, longest_s = [], 0.0
        while not over.is_set():
            begin = time.monotonic()
            replies.append(client.command(command, *(["beside"] if command == "INCR" else [])))
            longest_s = max(longest_s, time.monotonic() - begin)
            time.sleep(0.002)
        result.send((replies, longest_s))


class Beside:
    """Runs clients that write and PING in processes of their own. They must see no error."""

    def __init__(self, server):
        self.over = SPAWN.Event()
        self.clients = {}
        self.longest_ms = {}
        for command in ("INCR", "PING"):
            result, end = SPAWN.Pipe(duplex=False)
            process = SPAWN.Process(target=ask, args=(server.port, command, self.over, end))
            self.clients[command] = (process, result)

    def __enter__(self):
        for process, _ in self.clients.values():
            process.start()
        return self

    def __exit__(self, kind, *unused):
        self.over.set()
        replies = {}
        for command, (process, result) in self.clients.items():
            if result.poll(PATIENCE):
                replies[command], longest_s = result.recv()
                self.longest_ms[command] = round(longest_s * 1000)
            join_all([process], PATIENCE)
        if kind is None:
            assert set(replies["PING"]) == {"PONG"}, set(replies["PING"])
            first = replies["INCR"][0]
            assert replies["INCR"] == list(range(first, first + len(replies["INCR"]))), replies["INCR"][:3]


def used(server):
    """Returns the size of the server's dataset in bytes."""
    with server.client(PATIENCE) as client:
        return int(re.search(r"used_memory_dataset:(\d+)", client.command("INFO", "memory").decode())[1])


def value_of(seed, size=MB):
    return random.Random(seed).randbytes(size)


def test_a_large_value_replicates_without_an_election(start_cluster):
    """Writes a compressible value through the leader, and a random one through a follower."""
    cluster = start_cluster(OPTIONS)
    leader = cluster.leader()
    for through, chunk in ((leader, b"x" * MB), (cluster.followers()[0], value_of(1))):
        before, lost = elections(cluster), lost_leaders(cluster)
        with Beside(leader) as beside, through.client(PATIENCE) as client:
            send_value(client, b"big", chunk)
            begin = time.monotonic()
            reply = client.read()
            took_s = time.monotonic() - begin
        assert reply == "OK", (reply, through.log_tail())
        # On a quiet machine, 50 and 10 ms.
        longest = beside.longest_ms
        assert longest["INCR"] < 3000 and longest["PING"] < 1000, longest
        peaks = [server.peak_bytes() / SIZE for server in cluster.servers]
        print(f"{SIZE >> 20} MB through the {'leader' if through is leader else 'follower'}: answered "
              f"{took_s:.1f} s after its last byte; another client's write waited {longest['INCR']} ms, its PING "
              f"{longest['PING']} ms; peak memory {max(peaks):.1f} times the value's size")
        assert max(peaks) < 3, peaks  # While the second value arrives, the first one is still there.
        check_everywhere(cluster, "big", (SIZE - 100, chunk[-100:]))
        assert elections(cluster) == before, (before, elections(cluster))
        assert lost_leaders(cluster) == lost, [s.log_tail() for s in cluster.servers]


def test_a_follower_catches_up_on_a_large_value(start_cluster):
    """The follower was down, so the leader reads the value back from its log, and stays the leader."""
    # Otherwise the follower would get a snapshot instead of the log.
    options = {**OPTIONS, "raft.checkpoint-bytes": "4gb", "raft.log-max-bytes": "8gb"}
    cluster = start_cluster(options)
    leader, down = cluster.leader(), cluster.followers()[1]
    down.stop()
    chunk = value_of(2)
    with leader.client(PATIENCE) as client:
        send_value(client, b"big", chunk)
        assert client.read() == "OK"
        for i in range(200):  # Only the last entries are still in the leader's memory.
            assert client.command("SET", f"after{i}", "v" * 100_000) == "OK"
    before = elections(cluster)
    lost = lost_leaders(cluster)
    with Beside(leader):
        down.start()

        def caught_up():
            with down.client(PATIENCE) as client:
                return client.command("GET", "after199") == b"v" * 100_000
        wait_until("the follower has caught up", caught_up, PATIENCE, 0.2)
    check_everywhere(cluster, "big", (SIZE - 100, chunk[-100:]))
    after = elections(cluster)
    assert before.items() <= after.items(), (before, after)
    assert lost_leaders(cluster) == lost, [s.log_tail() for s in cluster.servers]


def half_way(server, before):
    """Waits until the server has stored a large part of an upload. An entry holds at most a megabyte of it."""
    wait_until("an upload is under way", lambda: server.status().get("applied_index", 0) > before + SIZE // MB // 2,
               PATIENCE, 0.01)


def check_outcome(cluster, reply, old, chunk):
    """An acknowledged value must be on all nodes. Any other value is either complete or absent."""
    with cluster.leader().client(PATIENCE) as client:
        size = client.command("STRLEN", "big")
    assert size == SIZE or (reply != "OK" and size == len(old)), (reply, size)
    probe = chunk[-100:] if size == SIZE else old

    def same():
        digests = set()
        for server in cluster.servers:
            with server.client(PATIENCE) as client:
                if client.command("GETRANGE", "big", size - len(probe), size - 1) != probe:
                    return False
                digests.add(str(client.command("DEBUG", "DIGEST")))
        return len(digests) == 1
    wait_until("all nodes hold the same", same, PATIENCE, 0.2)


def test_a_large_value_stays_atomic_through_kills(start_cluster):
    """Kills a receiving node, the leader, and the forwarding node, each in the middle of an upload."""
    # Checkpoints and snapshots are small enough to be written meanwhile.
    options = {**OPTIONS, "raft.checkpoint-bytes": "8mb", "raft.log-max-bytes": "64mb"}
    cluster = start_cluster(options)
    replies = {}
    for victim in ("receiver", "leader", "sender"):
        leader = cluster.leader()
        through, other = cluster.followers()
        if victim == "receiver":
            through, other = leader, through
        killed = {"receiver": other, "leader": leader, "sender": through}[victim]
        with leader.client(PATIENCE) as client:
            assert client.command("SET", "big", victim) == "OK"
        watched = other if killed is not other else leader
        wait_until("the last value is gone", lambda: used(watched) < SIZE // 8, PATIENCE, 0.1)
        before = watched.status()["applied_index"]
        chunk = value_of(victim)
        with through.client(PATIENCE) as client:
            send_value(client, b"big", chunk)
            half_way(watched, before)
            killed.kill()
            killed.start()
            try:
                replies[victim] = client.read()
            except ConnectionError as error:
                replies[victim] = repr(error)
        check_outcome(cluster, replies[victim], victim.encode(), chunk)
    print(replies)
    assert replies["receiver"] == "OK" and replies["sender"] != "OK", replies
    # Nobody sends the rest of the last one.
    for server in cluster.servers:
        wait_until("the rest of the upload is dropped", lambda s=server: used(s) < SIZE // 8, PATIENCE, 0.5)
