"""Under overload, circuit breakers open from Low upward and close by themselves, and weights starve nobody."""
import contextlib
import threading
import time

import pytest

from testing.cluster import wait_condition
from testing.resp import RespError, encode, info
from testing.server import FAULTS
from testing.wait import join_all, wait_until

# Thresholds that a test reaches within a second or two.
BREAKER = {
    "runtime.breaker.window-ms": 4000, "runtime.breaker.min-failures": 8,
    "runtime.breaker.open-ms": 600, "runtime.breaker.probe-count": 3,
    "runtime.breaker.timeout-high-ms": 60000, "runtime.breaker.queue-deadline-high-ms": 60000,
    "runtime.breaker.timeout-normal-ms": 60000, "runtime.breaker.queue-deadline-normal-ms": 60000,
    "runtime.breaker.timeout-low-ms": 60000, "runtime.breaker.queue-deadline-low-ms": 60000,
}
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
    """The storage pool grows without gain and shrinks again. Low opens first and then Normal, while High and the
    operator continue. All breakers close once the disk recovers.
    """
    # Each threshold is out of reach until its step, so that a busy machine cannot change the order.
    options = BREAKER | FAULTS | {
        "runtime.breaker.window-ms": 1000,
        "runtime.scaling.storage-response-high-us": 60_000_000, "runtime.scaling.storage-response-low-us": 20000,
        "runtime.scaling.min-gain-percent": 1000, "runtime.scaling.cooldown-ms": 1000,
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
        wait_until("storage grows", lambda: runtime(operator)["storage_grown"] != before["storage_grown"])
        wait_until("the growth is taken back", lambda: any(
            name.startswith("storage_resize_") and "failed-growth" in line for name, line in runtime(operator).items()))
        assert runtime(operator)["storage_failed_growths"] != before["storage_failed_growths"]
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
            wait_until("low refuses", lambda: refused(low.command("GET", "k"), "low"))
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
def test_an_open_breaker_refuses_data_commands_only(start_node):
    """An open level refuses data commands at once without running them, and aborts EXEC. Connection commands and other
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
    for i in (0, 1, 2, 4, 7):
        assert refused(keys[i], "low"), (i, keys[i])
    assert keys[3] == "PONG" and keys[5] == b"hi" and isinstance(keys[6], int) and keys[8] == "OK"
    assert keys[9].startswith("ERR unknown command"), keys[9]
    assert low.command("SET", "a").startswith("ERR wrong number"), "an error of its own comes first"

    replies = low.pipeline([("MULTI",), ("SET", "a", 1), ("PING",), ("EXEC",), ("DISCARD",)])
    assert replies[0] == "OK" and refused(replies[1], "low") and replies[2] == "QUEUED", replies
    assert replies[3].startswith("EXECABORT") and replies[4].startswith("ERR DISCARD without"), replies
    aborted = queued.command("EXEC")
    assert aborted.startswith("EXECABORT Transaction discarded because of: TRYAGAIN"), aborted
    assert queued.command("EXEC").startswith("ERR EXEC without"), "the transaction is over"
    assert operator.command("DEBUG", "DIGEST") == digest, "nothing of it was done"

    assert operator.command("SET", "b", 1) == "OK", "other levels do not notice"
    figures = runtime(operator)
    assert int(figures["breaker_low_refused"]) >= 7 and figures["breaker_normal_refused"] == "0", figures
    assert operator.command("CONFIG", "SET", "runtime.breaker.enabled", "no") == "OK"
    assert low.command("SET", "a", 1) == "OK"
    assert transitions(operator)[-1] == ("low", "open", "closed", "switched-off"), transitions(operator)
    low.close()
    queued.close()


@pytest.mark.slow
def test_intentional_waits_are_not_failures(start_node):
    """WAIT, DEBUG SLEEP and CLIENT PAUSE exceed every timeout, and open no breaker."""
    # The concurrent writes must stay far below the limits, and the three commands far above them.
    options = BREAKER | {"runtime.breaker.timeout-normal-ms": 500, "runtime.breaker.queue-deadline-normal-ms": 500,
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
        for kind in ("storage", "timeout", "queue"):
            assert runtime(operator)[f"breaker_{level}_failures_{kind}"] == "0", (level, kind)


def test_missed_queue_deadlines_open_the_breaker(start_node):
    """Low work that misses its deadline while it waits for a busy worker opens Low, but is still answered."""
    options = BREAKER | {"runtime.breaker.queue-deadline-low-ms": 100, "runtime.storage-threads-max": 1}
    node = start_node(options)
    operator = node.client()
    sleeper = node.client()
    low = [at_priority(node, "low") for _ in range(10)]
    sleeper.send(b"DEBUG SLEEP 0.5\r\n")
    assert operator.command("PING") == "PONG", "answered by the loop, which has read the sleeper's socket"
    for client in low:
        client.send(b"KEYS none\r\n")
    for client in low:
        reply = client.read()
        assert reply == [] or refused(reply, "low"), reply
    wait_until("low opens", lambda: runtime(operator)["breaker_low_opened"] == "1")
    assert int(runtime(operator)["breaker_low_failures_queue"]) >= 8, runtime(operator)
    assert states(operator)[:2] == ("closed", "closed")
    for client in low:
        client.close()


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
        assert refused(normal.command("GET", "k"), "normal")
        assert transitions(operator)[:3] == [("high", "closed", "open", "failures"),
                                             ("normal", "closed", "open", "level-above"),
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


@pytest.mark.slow
def test_weights_starve_nobody(start_node):
    """With one worker and too much High work, Low gets almost nothing until the policy is set to weighted."""
    options = {"runtime.storage-threads-max": 1, "raft.fsync": "no"}
    node = start_node(options)
    operator = node.client()
    operator.command("CLIENT", "PRIORITY", "high")
    # The queued work must last while this process, which refills the queues, is descheduled.
    sleep = ("DEBUG", "SLEEP", "0.004")
    high, low = Repeater(node, "high", 48, sleep), Repeater(node, "low", 48, sleep)

    def share_of_low():
        wait_until("high runs", lambda: high.failure or high.done > 50)
        begin = high.done, low.done
        wait_until("high continues", lambda: high.failure or high.done > begin[0] + 400)
        return (low.done - begin[1]) / (high.done - begin[0])

    strict = share_of_low()
    assert operator.command("CONFIG", "SET", "runtime.priority.scheduling", "weighted") == "OK"
    weighted = share_of_low()
    assert operator.command("CONFIG", "SET", "runtime.priority.weight-low", 3) == "OK"
    even = share_of_low()
    high.finish()
    low.finish()
    # First a third by weight, and then an equal share.
    assert strict < 0.1 < 0.2 < weighted < 0.6 < even, (strict, weighted, even)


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
    """user-priorities sets the level of all the user's commands, even high ones. CLIENT PRIORITY still overrides it."""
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
    wrong = operator.command("CONFIG", "SET", "runtime.priority.user-priorities", "default")
    assert "needs pairs" in wrong, wrong
    wrong = operator.command("CONFIG", "SET", "runtime.priority.user-priorities", "default fast")
    assert "the priority fast is not" in wrong, wrong
    assert operator.command("CONFIG", "SET", "runtime.priority.user-priorities", "default low") == "OK"
    assert levels_of("GET", "k") == ["low"] and levels_of("SET", "k", 1) == ["low"]
    assert client.command("CLIENT", "PRIORITY", "high") == "OK"
    assert levels_of("SET", "k", 1) == ["high"]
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
