"""Under overload, circuit breakers open from Low upward and close by themselves, and stay closed on an ordinary day."""
import collections
import contextlib
import socket
import ssl
import struct
import threading
import time

import pytest

from testing.cluster import wait_condition
from testing.resp import Client, RespError, encode, info, ok
from testing.server import FAULTS, REAL_FAULTS
from testing.wait import join_all, wait_until
from testing.workers import busy_worker

# Thresholds that a test reaches within a second or two.
BREAKER = {
    "runtime.breaker.window-ms": 4000, "runtime.breaker.min-failures": 8,
    "runtime.breaker.open-ms": 600, "runtime.breaker.probe-count": 3,
    "runtime.breaker.timeout-high-ms": 60000,
    "runtime.breaker.timeout-normal-ms": 60000,
    "runtime.breaker.timeout-low-ms": 60000,
}
PATIENCE = 0.4  # Seconds after which a client that leaves counts against the log, however fast that has been.
SHORT_TIMEOUT = 0.1
# The memory that forty floods may use. They request far more. This includes room for a sanitizer's tables.
FLAT_BYTES = 600 << 20


def runtime(client):
    return info(client, "runtime")


def states(client):
    figures = runtime(client)
    return tuple(figures[f"breaker_{level}"] for level in ("high", "normal", "low"))


def transitions(client):
    """Returns the transitions in order, as (level, from, to, cause)."""
    figures = runtime(client)
    lines = [figures[f"breaker_transition_{i}"] for i in range(12) if f"breaker_transition_{i}" in figures]
    fields = [dict(part.split("=") for part in line.split(",")) for line in reversed(lines)]
    return [(f["level"], f["from"], f["to"], f["cause"]) for f in fields]


def at_priority(server, level):
    client = server.client()
    assert client.command("CLIENT", "PRIORITY", level) == "OK"
    return client


def refused(reply, level):
    return isinstance(reply, RespError) and reply.startswith(f"TRYAGAIN the circuit breaker of priority {level}")


class Load:
    """Clients of one level that write as fast as possible, and count their replies by kind."""

    def __init__(self, server, level, clients):
        self.level = level
        self.acked = self.refusals = 0
        self.strange = []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.run, args=(server, i), daemon=True)
                        for i in range(clients)]
        for thread in self.threads:
            thread.start()

    def run(self, server, number):
        with contextlib.suppress(OSError), at_priority(server, self.level) as client:
            while not self.stopping.is_set():
                reply = client.command("SET", f"{self.level}:{number}", "x")
                if reply == "OK":
                    self.acked += 1
                elif refused(reply, self.level):
                    self.refusals += 1
                    time.sleep(0.02)  # Backs off, as a client should after this error.
                else:
                    self.strange.append(reply)

    def finish(self):
        self.stopping.set()
        join_all(self.threads)
        assert not self.strange, self.strange[:3]


@contextlib.contextmanager
def under_load(server, **clients):
    loads = {level: Load(server, level, count) for level, count in clients.items()}
    try:
        yield loads
    finally:
        for load in loads.values():
            load.finish()


@pytest.mark.slow
def test_a_slow_disk_opens_breakers_from_low_upward(start_node):
    """The network pool may not grow. Low opens first and then Normal, while High and the
    operator continue. All breakers close once the disk recovers.
    """
    # Each threshold is out of reach until its step, so that a busy machine cannot change the order.
    options = BREAKER | FAULTS | {
        "runtime.breaker.window-ms": 1000,
        "runtime.scaling.storage-response-high-us": 60_000_000,
    }
    node = start_node(options)
    operator = node.client()

    def configure(name, value):
        assert operator.command("CONFIG", "SET", f"runtime.{name}", value) == "OK"

    with under_load(node, low=12, normal=12, high=2) as loads:
        wait_until("all write", lambda: all(load.acked > 20 for load in loads.values()))
        before = runtime(operator)
        assert states(operator) == ("closed",) * 3, before
        applied = int(info(operator, "raft")["raft_applied_index"])
        fault = operator.command("FAULT.INJECT", "slow-disk", 1500)
        assert not isinstance(fault, RespError), fault

        configure("scaling.storage-response-high-us", 40000)
        wait_until("storage comes first", lambda: runtime(operator)["scaling_storage_first"] == "1")

        configure("breaker.timeout-low-ms", 250)
        seen = wait_until("a breaker opens", lambda: transitions(operator))
        assert seen[0] == ("low", "closed", "open", "failures"), seen
        assert states(operator)[:2] == ("closed", "closed")
        assert int(runtime(operator)["breaker_low_failures_timeout"]) >= 8
        configure("breaker.timeout-normal-ms", 250)
        wait_until("then normal opens", lambda: runtime(operator)["breaker_normal_opened"] != "0")
        wait_until("low and normal are refused",
                   lambda: loads["low"].refusals > 0 and loads["normal"].refusals > 0, 60)

        # High continues, and so does Critical work: its writes are committed and applied.
        acked = loads["high"].acked
        wait_until("high writes continue", lambda: loads["high"].acked > acked + 3)
        assert int(info(operator, "raft")["raft_applied_index"]) > applied
        assert loads["high"].refusals == 0 and states(operator)[0] == "closed"
        # An operator can connect and act although the breaker of that level is open.
        with at_priority(node, "low") as low:
            wait_until("low refuses", lambda: refused(low.command("SET", "k", 1), "low"))
            assert low.command("PING") == "PONG"
            assert isinstance(low.command("CONFIG", "GET", "port"), list)
            assert low.command("CLIENT", "PRIORITY", "high") == "OK"
            assert low.command("GET", "no such key") is None

        assert operator.command("FAULT.CLEAR") == 1
        configure("breaker.timeout-low-ms", 60000)
        configure("breaker.timeout-normal-ms", 60000)
        wait_until("all close", lambda: states(operator) == ("closed",) * 3)
        counts = {level: load.acked for level, load in loads.items()}
        wait_until("all write again", lambda: all(load.acked > counts[level] + 20
                                                  for level, load in loads.items()), 60)
        causes = [cause for level, _, _, cause in transitions(operator) if level == "low"]
        assert causes[-1] == "probes-passed", transitions(operator)
        assert runtime(operator)["breaker_high_opened"] == "0"


def open_low(server, operator):
    """Opens Low with eight connections whose commands exceed a small timeout."""
    assert operator.command("CONFIG", "SET", "runtime.breaker.timeout-low-ms", 1) == "OK"
    assert operator.command("FAULT.INJECT", "slow-disk", 100)
    clients = [at_priority(server, "low") for _ in range(10)]
    deadline = time.monotonic() + 30
    while states(operator)[2] == "closed":
        assert time.monotonic() < deadline, runtime(operator)
        for client in clients:
            client.send(b"SET k v\r\n")
        for client in clients:
            client.read()
    for client in clients:
        client.close()
    assert operator.command("FAULT.CLEAR") == 1


@pytest.mark.smoke
def test_an_open_log_circuit_refuses_only_writes(start_node):
    """An open level refuses writes at once without running them, and aborts EXEC. Reads, connection commands and other
    levels still work, and CONFIG SET closes the breaker.
    """
    options = BREAKER | FAULTS | {"runtime.breaker.open-ms": 3600000}
    node = start_node(options)
    operator = node.client()
    low = at_priority(node, "low")
    queued = at_priority(node, "low")
    assert queued.pipeline([("MULTI",), ("SET", "later", 1)]) == ["OK", "QUEUED"]
    open_low(node, operator)
    assert states(operator) == ("closed", "closed", "open")
    digest = operator.command("DEBUG", "DIGEST")
    keys = low.pipeline([("SET", "a", 1), ("GET", "a"), ("KEYS", "*"), ("PING",), ("INCR", "a"),
                         ("ECHO", "hi"), ("CLIENT", "ID"), ("WATCH", "a"), ("SELECT", 0), ("NOSUCH",)])
    assert refused(keys[0], "low") and refused(keys[4], "low"), keys
    assert (keys[1], keys[2], keys[7]) == (None, [b"k"], "OK")
    assert refused(low.command("EVAL", "redis.call('SET', 'a', 1)", 0), "low")
    assert refused(low.command("ONCE", "id", 60, "INCR", "a"), "low")
    assert keys[3] == "PONG" and keys[5] == b"hi" and isinstance(keys[6], int) and keys[8] == "OK"
    assert keys[9].startswith("ERR unknown command"), keys[9]
    assert low.command("SET", "a").startswith("ERR wrong number"), "an error of its own comes first"

    replies = low.pipeline([("MULTI",), ("SET", "a", 1), ("PING",), ("EXEC",), ("DISCARD",)])
    assert replies[:3] == ["OK", "QUEUED", "QUEUED"], replies
    assert replies[3].startswith("EXECABORT") and replies[4].startswith("ERR DISCARD without"), replies
    aborted = queued.command("EXEC")
    assert aborted.startswith("EXECABORT Transaction discarded because of: TRYAGAIN"), aborted
    assert queued.command("EXEC").startswith("ERR EXEC without"), "the transaction is over"
    assert operator.command("DEBUG", "DIGEST") == digest, "nothing of it was done"

    assert operator.command("SET", "b", 1) == "OK", "other levels do not notice"
    figures = runtime(operator)
    assert int(figures["breaker_low_refused"]) >= 6 and figures["breaker_normal_refused"] == "0", figures
    assert operator.command("CONFIG", "SET", "runtime.breaker.enabled", "no") == "OK"
    assert low.command("SET", "a", 1) == "OK"
    assert transitions(operator)[-1] == ("low", "open", "closed", "switched-off"), transitions(operator)
    low.close()
    queued.close()


def test_intentional_waits_are_not_failures(start_node):
    """WAIT, DEBUG SLEEP and CLIENT PAUSE exceed every timeout, and open no breaker."""
    # The concurrent writes must stay far below the limits, and the three commands far above them.
    options = BREAKER | {"runtime.breaker.timeout-normal-ms": 500,
                         "runtime.breaker.min-failures": 1, "raft.fsync": "no"}
    node = start_node(options)
    operator = node.client()
    assert operator.command("CLIENT", "PRIORITY", "high") == "OK"
    clients = [node.client() for _ in range(4)]
    for client in clients:
        client.send(encode("SET", "k", 1) + encode("WAIT", 1, 1500))
    for client in clients:
        assert [client.read(), client.read()] == ["OK", 0]
    for client in clients:  # One at a time, because waiting for another client's sleep would count as a failure.
        assert client.pipeline([("SET", "k", 1), ("DEBUG", "SLEEP", 1.5)]) == ["OK", "OK"]
    assert operator.command("CLIENT", "PAUSE", 1500, "WRITE") == "OK"
    for client in clients:
        client.send(b"SET k v\r\n")
    for client in clients:
        assert client.read() == "OK"
    assert states(operator) == ("closed",) * 3, transitions(operator)
    for level in ("high", "normal", "low"):
        for kind in ("storage", "timeout", "abandoned"):
            assert runtime(operator)[f"breaker_{level}_failures_{kind}"] == "0", (level, kind)


def test_long_waits_for_a_worker_open_only_that_circuit(start_node):
    node = start_node(BREAKER | {"runtime.breaker.timeout-low-ms": 50, "runtime.breaker.open-ms": 3600000,
                                 "runtime.storage-threads-max": 1})
    low = [at_priority(node, "low") for _ in range(10)]
    ok(node.command("RPUSH", "list", *range(5000)))
    with busy_worker(node) as operator:
        for client in low:
            client.send(b"KEYS none\r\n")
        wait_until("low opens", lambda: runtime(operator)["breaker_low_workers"] == "open")
        assert states(operator)[:2] == ("closed", "closed")
        with at_priority(node, "low") as other:
            assert refused(other.command("KEYS", "*"), "low") and refused(other.command("SORT", "list"), "low")
            assert other.pipeline([("SET", "k", 1), ("GET", "k")]) == ["OK", b"1"]
    assert all(client.read() == [] for client in low), "those that had begun to wait are answered"


def test_workers_drop_the_reads_of_clients_that_have_left(start_node):
    node = start_node({"runtime.storage-threads-max": 1})
    left, half_closed, writer = node.client(), node.client(), node.client()
    with busy_worker(node) as operator:
        half_closed.send(b"KEYS none\r\n")
        half_closed.sock.shutdown(socket.SHUT_WR)
        left.send(b"KEYS none\r\n" * 3)
        writer.send(encode("MSET", *range(20_000)))
        wait_until("all wait", lambda: [runtime(operator)[f"queue_{p}"] for p in ("low", "normal")] == ["2", "1"])
        time.sleep(SHORT_TIMEOUT)
        left.close()
        writer.close()
        wait_until("both are counted", lambda: [runtime(operator)[f"breaker_{p}_failures_abandoned"]
                                                for p in ("low", "normal")] == ["1", "1"])
    assert half_closed.read() == []
    wait_until("the write has run", lambda: node.command("EXISTS", 0))
    wait_until("the queue is empty", lambda: runtime(operator)["queue_low"] == "0")
    assert info(operator, "commandstats")["cmdstat_keys"].startswith("calls=1,")


def test_a_node_that_reads_late_tells_a_half_close_from_a_timeout(start_node):
    """The requests and the ends of input arrive while the node is paused. The Low reads then wait for their turn."""
    node = start_node({"runtime.storage-threads-max": 1})
    left, half_closed, writer = node.client(), node.client(), node.client()
    with busy_worker(node) as operator:
        node.pause()
        half_closed.send(b"KEYS none\r\n")
        half_closed.sock.shutdown(socket.SHUT_WR)
        writer.send(encode("MSET", *range(2000)))
        writer.close()
        left.send(b"KEYS none\r\n")
        time.sleep(SHORT_TIMEOUT)
        left.close()
        time.sleep(PATIENCE)
        node.resume()
        wait_until("both reads wait", lambda: runtime(operator)["queue_low"] == "2")
        at_priority(node, "low").command("PING")
    assert half_closed.read() == []
    wait_until("the write has run", lambda: node.command("EXISTS", 0))
    wait_until("the queue is empty", lambda: runtime(operator)["queue_low"] == "0")
    assert info(operator, "commandstats")["cmdstat_keys"].startswith("calls=1,")


@pytest.mark.parametrize("kind", ["reset", "tls", "unix"])
def test_every_way_of_leaving_differs_from_a_half_close(start_node, tmp_path, kind):
    path = str(tmp_path / "s")
    node = start_node({"runtime.storage-threads-max": 1, "unixsocket": path}, tls=kind == "tls")
    left, half_closed = (Client(path=path) if kind == "unix" else node.client() for _ in range(2))
    with busy_worker(node) as operator:
        half_closed.send(b"KEYS none\r\n")
        socket.socket.shutdown(half_closed.sock, socket.SHUT_WR)  # The method of SSLSocket would stop decrypting.
        left.send(b"KEYS none\r\n")
        wait_until("both wait", lambda: runtime(operator)["queue_low"] == "2")
        time.sleep(SHORT_TIMEOUT)
        if kind == "reset":
            left.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif kind == "tls":
            left.sock.setblocking(False)
            with pytest.raises(ssl.SSLWantReadError):
                left.sock.unwrap()  # Sends the closing alert.
        left.close()
        wait_until("it is counted", lambda: runtime(operator)["breaker_low_failures_abandoned"] == "1")
    assert half_closed.read() == []
    wait_until("the queue is empty", lambda: runtime(operator)["queue_low"] == "0")
    assert info(operator, "commandstats")["cmdstat_keys"].startswith("calls=1,")


def test_a_skipped_read_gets_an_error_and_the_other_requests_run(start_node):
    node = start_node({"runtime.storage-threads-max": 1})
    late = at_priority(node, "low")
    with busy_worker(node) as operator:
        late.send(b"KEYS none\r\nCLIENT REPLY ON\r\nSELECT 1\r\nWATCH k\r\nGET k\r\n"
                  b"MULTI\r\nINCR k\r\nGET k\r\nEXEC\r\n")
        wait_until("it waits", lambda: runtime(operator)["queue_low"] == "1")
        time.sleep(SHORT_TIMEOUT)
        late.sock.shutdown(socket.SHUT_WR)
        wait_until("it is counted", lambda: runtime(operator)["breaker_low_failures_abandoned"] == "1")
    skipped, *replies = (late.read() for _ in range(9))
    assert skipped.startswith("TRYAGAIN the read was skipped")
    assert replies == ["OK", "OK", "OK", skipped, "OK", "QUEUED", "QUEUED", [1, b"1"]]
    assert node.client().pipeline([("GET", "k"), ("SELECT", 1), ("GET", "k")]) == [None, "OK", b"1"]


def test_a_late_half_close_loses_no_reply_without_a_queue(node):
    client = node.client()
    ok(client.command("SET", "a", 1))
    with socket.create_server(("127.0.0.1", 0)) as target:
        target.settimeout(60)
        client.send(encode("MIGRATE", *target.getsockname(), "a", 0, 600_000) + encode("GET", "a"))
        with target.accept()[0]:  # The command runs for as long as its target stays silent.
            time.sleep(SHORT_TIMEOUT)
            client.sock.shutdown(socket.SHUT_WR)
            time.sleep(SHORT_TIMEOUT)
    assert client.read().startswith("IOERR") and client.read() == b"1"


def flood_the_loop(node):
    """Keeps the loop busy with Normal requests. Returns a function that tells whether that has ended."""
    flood, operator = node.client(), node.client()
    flood.send(b"BLPOP start 0\r\nCLIENT REPLY OFF\r\n")  # The node reads ahead while its client is blocked.
    flood.send(encode("EXISTS", *["k"] * 30) * 50_000 + b"SET done 1\r\n")
    operator.command("RPUSH", "start", 1)
    flood.read()
    return lambda: flood and operator.command("EXISTS", "done")


def test_a_loop_drops_the_reads_of_clients_that_left_before_their_turn(start_node):
    node = start_node({"runtime.priority.floor-percent": 0, "runtime.network-threads-max": 1})
    left, half_closed = at_priority(node, "low"), at_priority(node, "low")
    operator = node.client()
    ended = flood_the_loop(node)
    node.pause()  # This outlasts the timeout on any machine, and the flood then keeps the turn.
    half_closed.send(b"GET k\r\n")
    half_closed.sock.shutdown(socket.SHUT_WR)
    left.send(b"GET k\r\n")
    time.sleep(SHORT_TIMEOUT)
    left.close()
    node.resume()
    for _ in range(2):  # The loop has polled, and must not give Low its turn for a timeout.
        operator.command("PING")
    node.freeze(SHORT_TIMEOUT)
    wait_until("the flood ends", ended)
    assert half_closed.read() is None
    wait_until("both have gone", lambda: "cmd=get" not in operator.command("CLIENT", "LIST").decode())
    assert info(operator, "commandstats")["cmdstat_get"].startswith("calls=1,")


def abandon_writes(servers, until, priority="normal", patience=PATIENCE):
    """Sends 200 writes a second, each on a connection that is closed if no reply comes within `patience`."""
    waiting = collections.deque()

    def step():
        for server in servers:
            with contextlib.suppress(OSError):
                connection = socket.create_connection(("127.0.0.1", server.port))
                connection.sendall(encode("CLIENT", "PRIORITY", priority) + encode("INCR", "n"))
                waiting.append((time.monotonic(), connection))
        while waiting and time.monotonic() - waiting[0][0] > patience:
            waiting.popleft()[1].close()
        return until()
    try:
        wait_until("the writers are done", step, pause=0.005)
    finally:
        for _, connection in waiting:
            connection.close()


def test_impatient_clients_open_the_default_breaker_when_writes_hang(start_node):
    node = start_node(REAL_FAULTS)
    operator = node.client()
    ok(operator.command("SET", "k", 1))
    fault = operator.command("FAULT.INJECT", "slow-disk", 1500)
    abandon_writes([node], lambda: runtime(operator)["breaker_normal_opened"] != "0")
    assert transitions(operator)[0][3] == "failures" and operator.command("GET", "k") == b"1"
    assert operator.command("FAULT.CLEAR", fault) == 1
    wait_until("it closes", lambda: operator.command("SET", "k", 2) == "OK" and states(operator)[1] == "closed")


def test_a_half_open_circuit_admits_a_part_of_the_load_and_then_all(start_node):
    node = start_node(BREAKER | FAULTS | {"runtime.breaker.window-ms": 3600000})
    operator = node.client()
    open_low(node, operator)
    ok(operator.command("CONFIG", "SET", "runtime.breaker.timeout-low-ms", 60000))
    wait_until("it is half open", lambda: states(operator)[2] == "half-open")
    operator.command("FAULT.INJECT", "slow-disk", 300)
    clients = [at_priority(node, "low") for _ in range(10)]

    def admitted():
        node.pause()
        for client in clients:
            client.send(b"SET k v\r\n")
        node.resume()
        return [client.read() for client in clients].count("OK")
    assert [admitted() for _ in range(3)] == [3, 3, 3], "a few probes do not close it"
    operator.command("FAULT.CLEAR")
    wait_until("all are admitted", lambda: admitted() == len(clients))
    ok(operator.command("CONFIG", "SET", "runtime.breaker.window-ms", 100))
    wait_until("it closes", lambda: states(operator)[2] == "closed")


def test_the_first_stalled_sync_delays_only_writes(start_node):
    node = start_node(FAULTS)
    reader, writer = node.client(), node.client()
    for _ in range(50):
        ok(writer.command("SET", "k", 1))
    fault = reader.command("FAULT.INJECT", "slow-disk", 60_000)
    writer.send(encode("SET", "other", 1))
    wait_condition(node, "disk-stalled")
    assert reader.command("GET", "k") == b"1"
    assert reader.command("FAULT.CLEAR", fault) == 1
    ok(writer.read())


def test_a_hung_periodic_sync_is_reported_but_refuses_no_write_that_can_pass_it(start_node):
    node = start_node(REAL_FAULTS | {"raft.fsync": "everysec"})
    client = node.client()
    client.command("FAULT.INJECT", "slow-disk", 60_000)
    ok(client.command("SET", "k", 1))
    wait_condition(node, "disk-stalled")
    ok(client.command("SET", "k", 2))
    assert runtime(client)["breaker_normal_opened"] == "0"
    client.command("FAULT.CLEAR")


def test_an_open_log_circuit_refuses_reads_that_must_delete_an_expired_key(start_node):
    node = start_node(FAULTS)
    client = node.client()
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
    assert client.pipeline([("SET", "k", 1), ("SET", "session", 1, "PX", 1500)]) == ["OK", "OK"]
    fault = client.command("FAULT.INJECT", "slow-disk", 60_000)
    node.client().send(encode("SET", "other", 1))
    wait_until("the circuit is open", lambda: states(client)[1] == "open")
    for command in [("GET", "session"), ("WATCH", "session"), ("EVAL_RO", "return redis.call('GET', 'session')", 0)]:
        assert refused(client.command(*command), "normal"), command
    assert client.command("GET", "k") == b"1"
    assert client.command("FAULT.CLEAR", fault) == 1
    wait_until("the key is gone", lambda: client.command("GET", "session") is None)


@pytest.mark.parametrize("event", ["kill", "pause", "stop"])
def test_a_failover_opens_no_breaker(start_cluster, event):
    cluster = start_cluster({"raft.election-timeout-min-ms": 1500, "raft.election-timeout-max-ms": 2000})
    leader, followers = cluster.wait_serving(), cluster.followers()
    getattr(leader, event)()
    abandon_writes(followers, lambda: any(info(node.client(), "raft")["raft_role"] == "leader" for node in followers))
    for node in followers:
        wait_until("it takes writes", lambda: node.command("SET", "k", 1) == "OK")
        assert runtime(node.client())["breaker_low_opened"] == "0"
    if event == "pause":
        leader.resume()


@pytest.mark.slow
def test_checkpoints_and_a_rolling_restart_open_no_breaker(start_cluster):
    # Other tests can slow the machine's disk so much that a breaker should open.
    cluster = start_cluster({"raft.fsync": "no"})
    ok(cluster.wait_serving().command("DEBUG", "POPULATE", 200_000, "k", 100))
    done = threading.Event()
    writers = threading.Thread(target=abandon_writes, args=(cluster.servers, done.is_set, "normal", 1), daemon=True)
    writers.start()
    try:
        for node in cluster.servers:
            ok(node.command("RAFT.CHECKPOINT"))
            assert runtime(node.client())["breaker_low_opened"] == "0"
            node.stop()
            node.start()
            cluster.wait_serving()
    finally:
        done.set()
        join_all([writers])
    for node in cluster.servers:
        assert runtime(node.client())["breaker_low_opened"] == runtime(node.client())["breaker_normal_opened"] == "0"


def test_a_killed_job_and_timeouts_of_blpop_open_no_breaker(start_node):
    node = start_node({"runtime.storage-threads-max": 1})
    job, blocked = [node.client() for _ in range(30)], [node.client() for _ in range(30)]
    with busy_worker(node) as operator:
        for reader, popper in zip(job, blocked):
            reader.send(b"KEYS none\r\n")
            popper.send(b"BLPOP none 0\r\n")
        wait_until("all wait", lambda: runtime(operator)["queue_low"] == "30")
        time.sleep(PATIENCE)
        node.pause()  # A killed process closes all its connections at once.
        for reader in job:
            reader.close()
        node.resume()
        for popper in blocked:
            popper.close()
            time.sleep(0.015)
        wait_until("the job is counted", lambda: runtime(operator)["breaker_low_failures_abandoned"] == "30")
        wait_until("the others have left", lambda: info(operator, "clients")["blocked_clients"] == "0")
        assert runtime(operator)["breaker_low_opened"] == runtime(operator)["breaker_normal_failures_abandoned"] == "0"


def test_failures_of_high_open_all(start_node):
    options = BREAKER | FAULTS | {"runtime.breaker.timeout-high-ms": 150, "runtime.breaker.open-ms": 3600000}
    node = start_node(options)
    operator = node.client()
    normal = node.client()
    assert normal.command("SET", "k", 1) == "OK"
    with under_load(node, high=10) as loads:
        assert operator.command("FAULT.INJECT", "slow-disk", 500)
        wait_until("all open", lambda: states(operator) == ("open",) * 3)
        wait_condition(node, "overloaded")
        wait_until("high is refused", lambda: loads["high"].refusals > 0)
        assert refused(normal.command("SET", "k", 2), "normal") and normal.command("GET", "k") == b"1"
        assert transitions(operator)[:4] == [("high", "closed", "open", "failures"),
                                             ("normal", "closed", "open", "level-above"),
                                             ("heavy", "closed", "open", "level-above"),
                                             ("low", "closed", "open", "level-above")], transitions(operator)
        # The operator can connect, see the state, and end it.
        assert operator.command("FAULT.CLEAR") == 1
        assert operator.command("CONFIG", "SET", "runtime.breaker.enabled", "no") == "OK"
        assert states(operator) == ("closed",) * 3
    assert normal.command("GET", "k") == b"1"
    normal.close()


class Repeater:
    """Clients of one level that send one command over and over; `done` counts the replies."""

    def __init__(self, server, level, clients, command):
        self.done = 0
        self.failure = None
        self.stopping = threading.Event()
        self.lock = threading.Lock()
        self.threads = [threading.Thread(target=self.run, args=(server, level, command), daemon=True)
                        for _ in range(clients)]
        for thread in self.threads:
            thread.start()

    def run(self, server, level, command):
        try:
            with at_priority(server, level) as client:
                while not self.stopping.is_set():
                    reply = client.command(*command)
                    if isinstance(reply, RespError):
                        raise AssertionError(reply)
                    with self.lock:
                        self.done += 1
        except Exception as error:
            self.failure = error

    def finish(self):
        self.stopping.set()
        join_all(self.threads)
        assert self.failure is None, self.failure


@pytest.mark.parametrize("scheduling, most", [("strict", 3000), ("weighted", 600)])
def test_a_read_in_steps_does_not_pay_for_the_work_that_interrupts_it(start_node, scheduling, most):
    """Between its steps, a Low KEYS runs Normal commands. If it paid for them, three times `most` would pass it."""
    node = start_node({"runtime.storage-threads-max": 1, "runtime.priority.scheduling": scheduling})
    ok(node.command("DEBUG", "POPULATE", 20_000))
    normal = Repeater(node, "normal", 16, ("DEBUG", "SLEEP", "0.004"))
    wait_until("normal runs", lambda: normal.failure or normal.done > 50)
    with at_priority(node, "low") as low:
        begin = normal.done
        for _ in range(3):
            assert low.command("KEYS", "*none") == []
        passed = normal.done - begin
    normal.finish()
    assert passed < most


def test_a_client_that_sends_one_request_after_the_other_keeps_its_floor(start_node):
    """If each call waited out the grace period of 50 ms, ten Normal commands would pass it."""
    node = start_node({"runtime.storage-threads-max": 1})
    normal = Repeater(node, "normal", 16, ("DEBUG", "SLEEP", "0.005"))
    wait_until("normal runs", lambda: normal.failure or normal.done > 20)
    passed = []
    with at_priority(node, "low") as low:
        for _ in range(20):
            time.sleep(0.01)  # The worker takes a Normal command meanwhile.
            begin = normal.done
            assert low.command("KEYS", "*") == []
            passed.append(normal.done - begin)
    normal.finish()
    assert sorted(passed)[5] < 5, passed


@pytest.mark.slow
def test_weights_starve_nobody(start_node):
    """With one worker and too much Normal work, Low gets its floor, and then its weight."""
    options = {"runtime.storage-threads-max": 1, "raft.fsync": "no", "runtime.priority.weight-normal": 3}
    node = start_node(options)
    operator = node.client()
    operator.command("CLIENT", "PRIORITY", "high")
    # The queued work must last while this process, which refills the queues, is descheduled.
    sleep = ("DEBUG", "SLEEP", "0.004")
    high, low = Repeater(node, "normal", 48, sleep), Repeater(node, "low", 48, sleep)

    def share_of_low():
        wait_until("high runs", lambda: high.failure or high.done > 50)
        begin = high.done, low.done
        wait_until("high continues", lambda: high.failure or high.done > begin[0] + 400)
        return (low.done - begin[1]) / (high.done - begin[0])

    assert operator.command("CONFIG", "SET", "runtime.priority.scheduling", "strict") == "OK"
    strict = share_of_low()
    assert operator.command("CONFIG", "SET", "runtime.priority.scheduling", "weighted") == "OK"
    weighted = share_of_low()
    assert operator.command("CONFIG", "SET", "runtime.priority.weight-low", 3) == "OK"
    even = share_of_low()
    high.finish()
    low.finish()
    # First a third by weight, and then an equal share.
    assert 0.03 < strict < 0.1 < 0.2 < weighted < 0.6 < even, (strict, weighted, even)


@pytest.mark.smoke
def test_backpressure_is_reported(start_node):
    """A queue that is shortened at run time fills up. Sockets are paused, and the statistics show it."""
    options = {"runtime.storage-threads-max": 1, "raft.fsync": "no", "runtime.breaker.enabled": "no"}
    node = start_node(options)
    operator = node.client()
    operator.command("CLIENT", "PRIORITY", "high")
    for begin in range(0, 4000, 1000):
        operator.pipeline([("SET", f"k{i}", i) for i in range(begin, begin + 1000)])
    keys = Repeater(node, "low", 48, ("KEYS", "none*"))
    wait_until("low works", lambda: keys.failure or keys.done > 100)
    assert runtime(operator)["backpressure_events"] == "0", "there was room for all of them"
    assert operator.command("CONFIG", "SET", "runtime.priority.queue-low", 16) == "OK"
    wait_until("clients wait", lambda: int(runtime(operator)["backpressure_waiting_clients"]) > 0)
    wait_until("their time is told", lambda: int(runtime(operator)["backpressure_waiting_ms"]) > 0)
    wait_until("a pause was long enough to show", lambda: int(runtime(operator)["backpressure_longest_ms"]) > 0)
    wait_until("some have waited", lambda: int(runtime(operator)["backpressure_delayed_batches"]) > 20)
    assert operator.command("CONFIG", "SET", "runtime.priority.queue-low", 16384) == "OK"
    wait_until("nobody waits", lambda: runtime(operator)["backpressure_waiting_clients"] == "0")
    keys.finish()
    figures = runtime(operator)
    events = int(figures["backpressure_events"])
    pauses = dict(part.split("=") for part in figures["backpressure_pauses_by_ms"].split(","))
    assert sum(int(n) for n in pauses.values()) == events > 0, figures
    assert int(figures["backpressure_waited_ms"]) >= int(figures["backpressure_longest_ms"]) > 0, figures
    assert int(figures["backpressure_delayed_mean_us"]) > 0 and int(figures["backpressure_others_mean_us"]) > 0, figures
    assert figures["backpressure_waiting_ms"] == "0", figures


@pytest.mark.smoke
def test_user_priority_overrides_command_priority(start_node):
    """The rule priority= sets the level of all the user's commands, even high ones, and limits CLIENT PRIORITY."""
    node = start_node({"runtime.priority.high-commands": "get"})
    operator = node.client()
    operator.command("CLIENT", "PRIORITY", "normal")
    assert operator.command("CONFIG", "SET", "requirepass", "secret") == "OK"
    client = node.client()
    assert client.command("AUTH", "secret") == "OK"

    def levels_of(*command):
        before = runtime(operator)
        for _ in range(20):
            client.command(*command)
        after = runtime(operator)
        return [level for level in ("high", "normal", "low")
                if int(after[f"requests_{level}"]) - int(before[f"requests_{level}"]) >= 20]

    assert levels_of("GET", "k") == ["high"] and levels_of("SET", "k", 1) == ["normal"]
    assert operator.command("ACL", "SETUSER", "default", "priority=low") == "OK"
    assert levels_of("GET", "k") == ["low"] and levels_of("SET", "k", 1) == ["low"]
    assert client.command("CLIENT", "PRIORITY", "high") == "OK"
    assert levels_of("SET", "k", 1) == ["low"]
    client.close()


@pytest.mark.slow
def test_memory_stays_flat(start_node):
    """Clients send as much as they can and read nothing, while the disk is very slow."""
    node = start_node(FAULTS)
    operator = node.client()
    assert operator.command("FAULT.INJECT", "slow-disk", 300)
    before = node.rss_bytes()
    raw = encode("SET", "k", b"x" * 16384) * 64 + encode("GET", "k") * 64
    floods = [node.client() for _ in range(40)]
    offsets = dict.fromkeys(floods, 0)

    def send_more(flood):
        """Continues after a partial send, so that the stream stays valid and reaches its GETs."""
        count = flood.sock.send(memoryview(raw)[offsets[flood]:])
        offsets[flood] = (offsets[flood] + count) % len(raw)
        return count

    sent, blocked = 0, 0
    deadline = time.monotonic() + 60
    for flood in floods:
        flood.sock.setblocking(False)
    while blocked < 20 * len(floods):
        assert time.monotonic() < deadline, f"they are never stopped: {sent >> 20} MB"
        for flood in floods:
            try:
                sent += send_more(flood)
            except BlockingIOError:
                blocked += 1
        time.sleep(0.05)
        grown = node.rss_bytes() - before
        assert grown < FLAT_BYTES, f"{grown >> 20} MB for {sent >> 20} MB that were sent"
    assert operator.command("PING") == "PONG"
    assert operator.command("FAULT.CLEAR") == 1

    def told_apart():
        for flood in floods:  # Until the kernel's buffers for their replies are full.
            with contextlib.suppress(BlockingIOError):
                send_more(flood)
        return int(runtime(operator)["unread_replies_clients"]) > 0
    wait_until("those who do not read are told apart", told_apart)
    grown = node.rss_bytes() - before
    assert grown < FLAT_BYTES, f"{grown >> 20} MB"
    for flood in floods:
        flood.close()
    wait_until("none is left", lambda: runtime(operator)["unread_replies_clients"] == "0")
    assert operator.command("SET", "k", 1) == "OK"
