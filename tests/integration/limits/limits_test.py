"""No client can stop the server by exhausting its descriptors, CPU time or memory, or by disconnecting."""
import signal
import socket

import pytest

from testing.resp import Client, encode, info
from testing.server import FAULTS, Server
from testing.wait import wait_until

MB = 1 << 20
PATIENCE = 120


class FewFiles(Server):
    """A server that may open only so many files, and cannot raise that."""
    files = 1024

    def command_line(self):
        return ["bash", "-c", f'ulimit -n {self.files}; exec "$0" "$@"', *super().command_line()]


def field_of_client(client, name, field):
    """Returns a field of the named client in CLIENT LIST, or None if it is not listed."""
    for line in client.command("CLIENT", "LIST").decode().splitlines():
        fields = dict(pair.split("=", 1) for pair in line.split(" "))
        if fields["name"] == name:
            return int(fields[field])
    return None


def test_clients_leave_descriptors_to_storage():
    """With few descriptors maxclients is lowered, surplus clients are told so, and writes continue."""
    with FewFiles() as server:
        writer = server.client(PATIENCE)
        lowered = int(writer.command("CONFIG", "GET", "maxclients")[1])
        assert 100 < lowered < 1000, lowered
        assert "maxclients has been reduced" in server.log.read_text()
        refused = writer.command("CONFIG", "SET", "maxclients", 10000)
        assert f"try with {lowered}" in str(refused), refused
        crowd = [socket.create_connection(("127.0.0.1", server.port), timeout=PATIENCE)
                 for _ in range(1010)]
        value = b"x" * 20000
        for i in range(20):
            assert writer.pipeline([("SET", f"k{i}", value)] * 100) == ["OK"] * 100
            assert writer.command("BGSAVE") in ("Background saving started",
                                                "ERR Background save already in progress")
        assert crowd[-1].recv(100) == b"-ERR max number of clients reached\r\n"
        for sock in crowd:
            sock.close()
        wait_until("there is room again", lambda: Client(server.port).command("PING") == "PONG")
        writer.close()


def test_too_few_descriptors_are_an_error():
    server = FewFiles()
    server.files = 120
    server.start(wait=False)
    server.expect_exit(1)
    assert "ulimit -n" in server.log_tail()


@pytest.mark.slow
def test_many_arguments_take_linear_time(node):
    """Each of these once took minutes, because every argument was compared with every other."""
    names = [f"name{i}" for i in range(300_000)]
    pairs = [word for name in names for word in (name, "1")]
    ids = range(1_000_000, 1_300_000)
    client = node.client(PATIENCE)
    crowd = [node.client() for _ in range(200)]
    assert client.command("CONFIG", "SET", *pairs).startswith("ERR Unknown option")
    assert client.command("CONFIG", "GET", "port", *names) == [b"port", str(node.port).encode()]
    assert client.command("WATCH", *names) == "OK"
    assert client.pipeline([("MULTI",), ("SET", "a", 1), ("EXEC",)]) == ["OK", "QUEUED", ["OK"]]
    assert client.command("CLIENT", "LIST", "ID", *ids) == b""
    assert client.command("LATENCY", "HISTOGRAM", *names) == []
    for other in crowd:
        other.close()


def test_a_transaction_waits_for_nothing(node):
    """A command that would wait for the stripes that EXEC holds is refused, or runs on another thread."""
    client = node.client(PATIENCE)
    assert client.command("SET", "x", 1) == "OK"
    for first in (("GET", "x"), ("SET", "x", 1)):
        for waits, answer in ((("BGSAVE",), "Background saving started"),
                              (("CONFIG", "SET", "hash-max-listpack-entries", 100), "OK"),
                              (("CONFIG", "REWRITE"), "ERR "),
                              (("DEBUG", "POPULATE", 10), "ERR ")):
            wait_until("no checkpoint runs",
                       lambda: info(client, "persistence")["rdb_bgsave_in_progress"] == "0")
            replies = client.pipeline([("MULTI",), first, waits, ("EXEC",)])[-1]
            assert str(replies[1]).startswith(answer), (waits, replies)
            assert client.command("INCR", "y") > 0
    for refused in (("SAVE",), ("RAFT.CHECKPOINT",), ("SHUTDOWN",)):
        replies = client.pipeline([("MULTI",), refused, ("EXEC",)])
        assert replies[1] == f"ERR Command '{refused[0].lower()}' not allowed inside a transaction", replies
        assert replies[2].startswith("EXECABORT"), replies


def test_replies_of_all_sizes_keep_their_order(node):
    """After a write and inside EXEC, some replies are copied at once, and others when the client reads."""
    sizes = [10, 4000, 100_000, 3 * MB]
    values = {f"k{size}": bytes([65 + i]) * size for i, size in enumerate(sizes)}
    keys = [f"k{sizes[i * 7 % 4 if i % 3 else 1]}" for i in range(120)]
    reads = [("GET", key) for key in keys]
    client = node.client(PATIENCE)
    for key, value in values.items():
        assert client.command("SET", key, value) == "OK"
    for commands in ([("SET", "a", 1), *reads], [("MULTI",), *reads, ("EXEC",)],
                     [("MULTI",), ("SET", "a", 1), *reads, ("EXEC",)], reads):
        replies = client.pipeline(commands)
        replies = replies[-1] if commands[-1] == ("EXEC",) else replies
        assert replies[-len(keys):] == [values[key] for key in keys], commands[0]


def test_large_replies_keep_their_place_beside_skipped_ones(node):
    """Regression test: CLIENT REPLY SKIP dropped the large reply before it."""
    value = b"x" * (3 * MB)
    client = node.client(PATIENCE)
    assert client.command("SET", "big", value) == "OK"
    client.send(encode("SET", "a", 1) + encode("GET", "big") + encode("CLIENT", "REPLY", "SKIP") +
                encode("GET", "big") +
                encode("ECHO", "end"))
    assert [client.read(), client.read(), client.read()] == ["OK", value, b"end"]


@pytest.mark.slow
def test_costly_commands_hold_up_nobody(node):
    """A batch of costly commands yields after each one, and costly patterns are matched without locks."""
    other = node.client(PATIENCE)
    for i in range(100):
        assert other.command("SET", f"{'a' * 9000}{i}", 1) == "OK"
    assert other.command("MSET", "x", "ab" * 4000, "y", "ba" * 4000) == "OK"
    pattern = "*" + "a" * 5000 + "b"
    crowd = [node.client(PATIENCE) for _ in range(6)]
    for client in crowd[:3]:
        client.send(encode("LCS", "x", "y", "LEN") * 100)
    crowd[3].send(encode("SCAN", 0, "MATCH", pattern, "COUNT", 1000))
    crowd[4].send(encode("KEYS", pattern))
    wait_until("they are at work", lambda: other.command("SET", "b", 1) == "OK")
    for _ in range(20):
        assert other.command("SET", "b", 1) == "OK"
        assert other.command("GET", "b") == b"1"
    for client in crowd[:3]:
        client.sock.settimeout(0.01)
        try:
            for _ in range(100):
                client.read()
            raise AssertionError("they had ended: nothing was shown")
        except TimeoutError:
            pass
    for client in crowd:
        client.close()
    node.kill()  # The remaining commands could outlast shutdown-timeout.


@pytest.mark.slow
def test_replies_are_built_as_they_are_read(node):
    """Forty large replies of a pipeline, or of one EXEC, are never in memory together."""
    size, count = 20 * MB, 40
    value = bytes(range(256)) * (size // 256)
    reads = [("GET", "big")] * count
    client = node.client(PATIENCE)
    assert client.command("SET", "big", value) == "OK"
    for commands in ([("SET", "a", 1), *reads], [("MULTI",), *reads, ("EXEC",)],
                     [("MULTI",), ("SET", "a", 1), *reads, ("DEL", "big"), ("EXEC",)],
                     [("SET", "big", value), *[("GETEX", "big")] * count]):
        node.forget_peak()
        before = node.peak_bytes()
        replies = client.pipeline(commands)
        replies = replies[-1] if commands[-1] == ("EXEC",) else replies
        assert sum(reply == value for reply in replies) == count
        grown = node.peak_bytes() - before
        assert grown < 12 * size, f"{commands[0]}: {grown >> 20} MB more for {count * size >> 20}"


def test_a_client_over_its_output_limit_is_closed_early(start_node):
    """The limit holds while the replies grow, not afterwards."""
    size = 20 * MB
    options = {"client-output-buffer-limit": "normal 10mb 0 0"}
    node = start_node(options)
    client = node.client(PATIENCE)
    assert client.command("SET", "big", b"x" * size) == "OK"
    reads = encode("GET", "big") * 40
    for request in (encode("SET", "a", 1) + reads, encode("MULTI") + reads + encode("EXEC"),
                    encode("MGET", *["big"] * 40)):
        node.forget_peak()
        before = node.peak_bytes()
        with node.client(PATIENCE) as greedy:
            greedy.send(request)
            received = 0
            try:
                while data := greedy.sock.recv(MB):
                    received += len(data)
            except ConnectionError:
                pass
        assert received < 2 * size, received
        grown = node.peak_bytes() - before
        assert grown < 6 * size, f"{grown >> 20} MB more"


@pytest.mark.slow
def test_followers_build_no_replies(cluster):
    """No client reads the reply of a write that a follower applies."""
    size = 60 * MB
    follower = cluster.followers()[0]
    with cluster.leader().client(PATIENCE) as client, follower.client(PATIENCE) as reader:
        assert client.command("SET", "big", b"x" * size) == "OK"
        assert client.command("SET", "a", 0) == "OK"
        assert reader.command("STRLEN", "big") == size
        # The memory of the SET itself, until the log's backend has flushed it.
        wait_until("the value is there once", lambda: follower.rss_bytes() < 2 * size)
        follower.forget_peak()
        before = follower.peak_bytes()
        for _ in range(3):
            assert len(client.command("GETEX", "big", "PERSIST")) == size
        assert client.command("SET", "a", 1) == "OK"
        assert reader.command("GET", "a") == b"1"
        grown = follower.peak_bytes() - before
        assert grown < size // 2, f"{grown >> 20} MB more"


def test_queued_commands_count_as_input(start_node):
    node = start_node({"client-query-buffer-limit": "4mb"})
    for commands in ([("MULTI",), *[("SET", "k", b"v" * 100_000)] * 60],
                     [("WATCH", *(f"{i}{'k' * 100}" for i in range(j, j + 1000)))
                      for j in range(0, 60_000, 1000)]):
        with node.client(PATIENCE) as client:
            try:
                replies = client.pipeline(commands)
            except (ConnectionError, BrokenPipeError):
                replies = None
            assert replies is None, "what waits for EXEC has no limit"
    assert "client-query-buffer-limit" in node.log.read_text()


@pytest.mark.slow
def test_client_memory_statistics_rise_and_fall(node):
    """CLIENT LIST shows the clients with large input or output buffers, and both figures fall afterwards."""
    def total():
        return int(info(admin, "memory")["mem_clients_normal"])

    admin = node.client(PATIENCE)
    client = node.client(PATIENCE)
    idle = total()
    assert client.command("CLIENT", "SETNAME", "greedy") == "OK"
    value = b"x" * (50 * MB)
    request = encode("SET", "big", value)
    client.send(request[:-10 * MB])
    wait_until("the half-received value shows",
               lambda: field_of_client(admin, "greedy", "tot-mem") > 30 * MB)
    client.send(request[-10 * MB:])
    assert client.read() == "OK"
    client.send(encode("GET", "big"))
    wait_until("the unread reply shows", lambda: field_of_client(admin, "greedy", "omem") > 30 * MB)
    assert total() > 30 * MB
    assert client.read() == value
    wait_until("nothing is held any more", lambda: total() < idle + MB)
    assert field_of_client(admin, "greedy", "omem") == 0
    assert client.command("SET", "middle", b"x" * 20_000) == "OK"
    wait_until("the largest reply shows", lambda: client.command("GET", "middle") and
               field_of_client(admin, "greedy", "rbp") > 20_000)
    wait_until("it is forgotten after seconds", lambda: field_of_client(admin, "greedy", "rbp") < 20_000)


def test_a_client_may_send_everything_before_it_reads(node):
    """As redis-py and phpredis send pipelines: the client reads nothing until all is written."""
    count, value = 200_000, b"x" * 1000
    client = node.client(PATIENCE)
    assert client.command("SET", "big", value) == "OK"
    client.send(b"GET big\r\n" * count + encode("SET", "large", b"y" * 3 * MB) + encode("PING"))
    for i in range(count):
        assert client.read() == value, i
    assert [client.read(), client.read()] == ["OK", "PONG"]


@pytest.mark.slow
def test_a_client_that_neither_reads_nor_can_write_is_closed(start_node):
    node = start_node({"client-query-buffer-limit": "1mb"})
    client = node.client(PATIENCE)
    assert client.command("SET", "big", b"x" * 1000) == "OK"
    try:
        client.send(b"GET big\r\n" * 10_000_000)
        raise AssertionError("all was taken")
    except (ConnectionError, BrokenPipeError):
        pass


def test_clients_that_leave_while_they_wait_are_freed(node):
    def connected():
        return int(info(admin, "clients")["connected_clients"])

    admin = node.client(PATIENCE)
    for before, request in (((), ("WAIT", 1, 0)), (("CLIENT", "PAUSE", 1_000_000, "WRITE"), ("SET", "a", 1))):
        assert not before or admin.command(*before) == "OK"
        crowd = [node.client() for _ in range(20)]
        for i, client in enumerate(crowd):
            client.send(encode(*request) + encode("PING") * (1 if i % 2 else 50_000))
        wait_until("they wait", lambda: int(info(admin, "clients")["blocked_clients"]) == 20)
        for client in crowd:
            client.close()
        wait_until(f"they are gone from {request[0]}", lambda: connected() == 1)


def test_a_long_pattern_does_not_occupy_a_worker(node):
    """Regression test: matching took time proportional to the product of both lengths, which was hours."""
    client = node.client(PATIENCE)
    assert client.command("SET", "a" * MB, 1) == "OK"
    assert client.command("KEYS", "*" + "a" * (MB // 2) + "b") == []
    assert client.command("KEYS", "*aaaa*a") == [b"a" * MB]


@pytest.mark.slow
def test_shutdown_ends_despite_a_hanging_disk(start_node):
    """Shuts down under writes, during a checkpoint, and with a disk that hangs."""
    node = start_node({**FAULTS, "shutdown-timeout": 3})
    with node.client(PATIENCE) as client:
        assert client.command("SET", "a", 1) == "OK"
        assert client.command("DEBUG", "POPULATE", 200_000, "key", 100) == "OK"
        assert client.command("FAULT.INJECT", "slow-disk", 60_000) is not None
        client.send(encode("BGSAVE") + encode("SET", "b", 1))
        with node.client(PATIENCE) as other:
            wait_until("the disk holds up the write", lambda: (state := info(other, "raft"))[
                "raft_last_index"] != state["raft_commit_index"])
        node.process.send_signal(signal.SIGTERM)
        node.expect_exit(1)
    assert "exiting with work unfinished" in node.log_tail(), node.log_tail()
    node.start()
    with node.client(PATIENCE) as client:
        assert client.command("GET", "a") == b"1"
