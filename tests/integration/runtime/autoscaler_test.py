"""Tests of a server whose pools grow and shrink while clients are busy."""
import contextlib
import os
import random
import selectors
import socket
import threading
import time

import pytest

from testing.cluster import STEADY, Cluster
from testing.resp import encode, info, ok, unanswered
from testing.server import FAULTS, Server, start_after
from testing.suites import slow_except
from testing.wait import join_all, wait_until

# The pool cannot grow, as during the cooldown after a failed growth.
ONE_WORKER = FAULTS | STEADY | {"runtime.storage-threads-max": 1, "runtime.storage-reserve": "no"}


class Talker:
    """A connection that keeps a pipeline of commands under way and checks every reply, byte by byte."""

    def __init__(self, port, name, seed):
        self.sock = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.sock.setblocking(False)
        self.name = name
        self.random = random.Random(f"{seed}-{name}")
        self.counter = 0
        self.to_send = b""
        self.expected = b""
        self.received = b""
        self.rounds = 0

    def next_round(self):
        """Builds a pipeline of reads and writes on this client's keys, sometimes with a slow command."""
        commands, replies = [], []
        for _ in range(self.random.randint(1, 40)):
            self.counter += 1
            n = self.counter
            text = str(n).encode()
            for command, reply in ((("SET", self.name, n), b"+OK\r\n"),
                                   (("GET", self.name), b"$%d\r\n%s\r\n" % (len(text), text)),
                                   (("INCR", self.name + ":n"), b":%d\r\n" % n)):
                commands.append(command)
                replies.append(reply)
        kind = self.random.random()
        if kind < 0.05:
            commands.append(("KEYS", self.name))
            key = self.name.encode()
            replies.append(b"*1\r\n$%d\r\n%s\r\n" % (len(key), key))
        elif kind < 0.07:
            commands.append(("DEBUG", "SLEEP", "0.003"))
            replies.append(b"+OK\r\n")
        elif kind < 0.17:
            commands += [("MULTI",), ("GET", self.name), ("EXEC",)]
            replies.append(b"+OK\r\n+QUEUED\r\n*1\r\n$%d\r\n%s\r\n" % (len(text), text))
        self.to_send = b"".join(encode(*c) for c in commands)
        self.expected = b"".join(replies)
        self.received = b""
        self.rounds += 1

    def send_some(self):
        # Splits at a random byte, so that a move between loops meets half a command.
        size = min(len(self.to_send), self.random.choice((7, 500, 1 << 16)))
        with contextlib.suppress(BlockingIOError):
            self.to_send = self.to_send[self.sock.send(self.to_send[:size]):]

    def receive(self):
        data = self.sock.recv(1 << 16)
        if not data:
            raise ConnectionError(f"{self.name} was dropped")
        self.received += data
        if not self.expected.startswith(self.received):
            raise AssertionError(f"{self.name}: expected {self.expected[:200]!r}, got {self.received[:200]!r}")
        return len(self.received) == len(self.expected)


class Crowd(threading.Thread):
    """Many talkers, driven by one thread."""

    def __init__(self, port, names, seed):
        super().__init__(daemon=True)
        self.talkers = [Talker(port, name, seed) for name in names]
        self.failure = None
        self.stopping = False

    def run(self):
        try:
            self.talk()
        except Exception as error:  # reported by check()
            self.failure = f"{type(error).__name__}: {error}"

    def talk(self):
        selector = selectors.DefaultSelector()
        both = selectors.EVENT_READ | selectors.EVENT_WRITE
        for talker in self.talkers:
            talker.next_round()
            selector.register(talker.sock, both, talker)
        active = len(self.talkers)
        silent_since = time.monotonic()
        while active:
            events = selector.select(5)
            if events:
                silent_since = time.monotonic()
            elif time.monotonic() - silent_since > 60:
                raise TimeoutError(f"{active} clients wait for replies")
            for key, mask in events:
                talker = key.data
                if mask & selectors.EVENT_WRITE:
                    talker.send_some()
                    if not talker.to_send:
                        selector.modify(talker.sock, selectors.EVENT_READ, talker)
                if mask & selectors.EVENT_READ and talker.receive():
                    if self.stopping:
                        selector.unregister(talker.sock)
                        active -= 1
                    else:
                        talker.next_round()
                        selector.modify(talker.sock, both, talker)

    def check(self):
        assert self.failure is None, self.failure

    def rounds(self):
        return sum(t.rounds for t in self.talkers)

    def finish(self):
        self.stopping = True
        join_all([self], 120)
        self.check()
        for talker in self.talkers:
            talker.sock.close()


def runtime(client):
    return info(client, "runtime")


def set_loops(client, count):
    # The minimum first when growing, the maximum first when shrinking: one CONFIG SET does both.
    assert client.command("CONFIG", "SET", "runtime.network-threads-min", count,
                          "runtime.network-threads-max", count) == "OK"


def loops_are(client, count):
    figures = runtime(client)
    return int(figures["network_threads"]) == count and int(figures["network_threads_alive"]) == count


def victims_are_killed(server, control, rounds):
    """Checks that CLIENT KILL closes idle clients, and only those that it names."""
    for _ in range(rounds):
        with server.client() as victim:
            victim_id = victim.command("CLIENT", "ID")
            assert control.command("CLIENT", "KILL", "ID", victim_id) == 1
            try:
                raise AssertionError(f"a killed client got {victim.command('PING')!r}")
            except (ConnectionError, BrokenPipeError):
                pass


@pytest.mark.smoke
def test_loops_come_and_go_under_pipelines(start_node, clients=300, swings=12):
    """The pool swings between 1 and 4 loops. All replies are correct and in order, and no client is dropped."""
    options = {"runtime.priority.queue-normal": 16, "runtime.priority.queue-low": 16, "raft.fsync": "no"}
    node = start_node(options)
    control = node.client()
    crowds = [Crowd(node.port, [f"c{j}-{i}" for i in range(clients // 3)], 1) for j in range(3)]
    for crowd in crowds:
        crowd.start()
    assert control.command("CLIENT", "PRIORITY", "HIGH") == "OK"
    for swing in range(swings):
        count = (4, 1, 3, 2)[swing % 4]
        # Without inline execution, the clients overfill the workers' queue, and move while they are paused.
        fills = swing % 3 == 1
        ok(control.command("CONFIG", "SET", "runtime.inline-execution", "no" if fills else "yes"))
        if fills:
            wait_until("the queue is full", lambda: int(runtime(control)["backpressure_waiting_clients"]) > 0, 60, 0.02)
        set_loops(control, count)
        victims_are_killed(node, control, 5)
        listed = control.command("CLIENT", "LIST").decode().splitlines()
        assert len(listed) >= clients, len(listed)
        wait_until(f"{count} loops run", lambda: loops_are(control, count), 60, 0.02)
        before = [crowd.rounds() for crowd in crowds]
        wait_until("all continue", lambda: all(c.failure or c.rounds() > b + 50
                                               for c, b in zip(crowds, before)), 60)
        for crowd in crowds:
            crowd.check()
    for crowd in crowds:
        crowd.finish()
    figures = runtime(control)
    assert int(figures["network_moves"]) > clients, figures
    assert int(figures["refused_normal"]) > 0, figures
    assert int(figures["backpressure_waiting_clients"]) == 0, figures
    assert float(figures["network_thread_seconds"]) > 0
    set_loops(control, 1)
    wait_until("one loop is left", lambda: loops_are(control, 1), 60, 0.02)


def test_paused_clients_wait_and_move(node):
    """Clients that wait in CLIENT PAUSE count as blocked, move between loops, and continue afterwards."""
    control = node.client()
    waiting = [node.client() for _ in range(20)]
    assert control.command("CLIENT", "PAUSE", 600000, "WRITE") == "OK"
    for i, client in enumerate(waiting):
        client.send(encode("SET", f"k{i}", i) + encode("GET", f"k{i}"))
    wait_until("all are blocked", lambda: info(control, "clients")["blocked_clients"] == "20")
    for count in (4, 1):
        set_loops(control, count)
        wait_until(f"{count} loops", lambda: loops_are(control, count), 30, 0.02)
        # A client in transit between two loops is counted in neither.
        wait_until("all wait again", lambda: info(control, "clients")["blocked_clients"] == "20")
    killed = waiting.pop()
    address = "{}:{}".format(*killed.sock.getsockname())
    assert control.command("CLIENT", "KILL", "ADDR", address) == 1
    wait_until("one fewer", lambda: info(control, "clients")["blocked_clients"] == "19")
    assert control.command("CLIENT", "UNPAUSE") == "OK"
    for i, client in enumerate(waiting):
        assert [client.read(), client.read()] == ["OK", str(i).encode()]
        client.close()
    wait_until("none waits", lambda: info(control, "clients")["blocked_clients"] == "0")


@contextlib.contextmanager
def flood(server, clients=24):
    """Clients that only sleep on a worker, so that more workers help on any number of cores."""
    stop = threading.Event()

    def sleep_on():
        with contextlib.suppress(OSError), server.client() as client:
            while not stop.is_set():
                client.pipeline([("DEBUG", "SLEEP", "0.02")] * 4)

    threads = [threading.Thread(target=sleep_on, daemon=True) for _ in range(clients)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        join_all(threads)


FLOOD_OPTIONS = {"runtime.scaling.storage-queue-high": 4, "runtime.scaling.storage-queue-low": 1,
                 "runtime.scaling.storage-response-high-us": 10**9, "raft.fsync": "no"}


@pytest.mark.smoke
def test_workers_follow_the_queue(start_node):
    """A flood of slow commands makes the storage pool grow, and its end makes it shrink."""
    node = start_node(FLOOD_OPTIONS | {"runtime.scaling.shrink-sustain-ms": 200})
    with node.client() as control:
        assert runtime(control)["storage_threads"] == "1"
        with flood(node):
            wait_until("the pool grows", lambda: int(runtime(control)["storage_threads"]) >= 4, 60, 0.05)
        wait_until("it shrinks", lambda: runtime(control)["storage_threads"] == "1", 60, 0.05)
        wait_until("threads end", lambda: runtime(control)["storage_threads_alive"] == "1", 60, 0.05)
        figures = runtime(control)
        assert int(figures["storage_grown"]) >= 3 and int(figures["storage_shrunk"]) >= 3, figures
        assert "cause=low-pressure" in figures["storage_resize_0"], figures


def test_a_failed_growth_is_reverted(start_node):
    """The required gain is unreachable, so each growth is reverted, and not retried soon."""
    vain = {"runtime.storage-threads-min": 2, "runtime.scaling.min-gain-percent": 1000}
    node = start_node(FLOOD_OPTIONS | vain)
    control = node.client()
    with flood(node):
        wait_until("a growth is taken back",
                   lambda: runtime(control)["storage_failed_growths"] == "1", 30, 0.05)
        figures = runtime(control)
        assert int(figures["storage_cooldown_ms"]) > 0, figures
        assert "cause=failed-growth" in figures["storage_resize_0"], figures


def test_a_slow_disk_adds_no_workers(start_node):
    node = start_node(FAULTS | {"runtime.scaling.storage-response-high-us": 1000})
    client = node.client()
    ok(client.command("FAULT.INJECT", "slow-disk", 200))
    for i in range(3):
        ok(client.command("SET", "k", i))
    assert runtime(client)["storage_grown"] == "0"


def test_workers_shrink_only_below_the_threshold(start_node):
    node = start_node({"runtime.storage-threads-min": 2, "runtime.scaling.shrink-sustain-ms": 0,
                       "runtime.scaling.shrink-busy-percent": 10})
    control = node.client()
    with flood(node, clients=1):
        wait_until("one of two workers is busy", lambda: int(runtime(control)["storage_busy_percent"]) >= 30)
        ok(control.command("CONFIG", "SET", "runtime.storage-threads-min", 1))
        wait_until("the scaler has looked again", lambda: int(runtime(control)["storage_busy_percent"]) >= 40)
        assert runtime(control)["storage_shrunk"] == "0"
        ok(control.command("CONFIG", "SET", "runtime.scaling.shrink-busy-percent", 79))
        wait_until("the pool shrinks", lambda: runtime(control)["storage_shrunk"] != "0")


@pytest.mark.needs("namespaces")
def test_busy_loops_grow_only_while_a_core_is_idle(tmp_path):
    """The server reads a prepared /proc/stat. If that is empty, all time that the server does not use is idle."""
    if len(os.sched_getaffinity(0)) < 2:
        return
    stat = tmp_path / "stat"
    never_idle = "cpu\n" + "".join(f"cpu{core} 1 1 1 1 1\n" for core in os.sched_getaffinity(0))
    stat.write_text(never_idle)
    node = Server({"runtime.scaling.grow-busy-percent": 1, "runtime.scaling.shrink-busy-percent": 0})
    control = start_after(node, f"mount --bind {stat} /proc/stat").client()

    def grown_after_work():
        control.pipeline([("GET", "k")] * 1000)
        return runtime(control)["network_grown"] != "0"

    def stays():
        end = time.monotonic() + 0.5  # The scaler takes 20 samples meanwhile.
        while time.monotonic() < end:
            if grown_after_work():
                return False
        return True

    assert stays(), "no core is idle"
    ok(control.command("CONFIG", "SET", "runtime.scaling.grow-busy-percent", 100))
    stat.write_text("")
    assert stays(), "the loop is not busy enough"
    ok(control.command("CONFIG", "SET", "runtime.scaling.grow-busy-percent", 1))
    wait_until("the loops grow", grown_after_work, 20, 0.001)


def test_one_long_task_holds_up_nobody(node, client):
    """MIGRATE occupies the only worker while it waits for a server that does not answer."""
    other = node.client()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        client.pipeline([("SET", "a", 1), ("SET", "b", 1)])
        move = ("MIGRATE", "127.0.0.1", silent.getsockname()[1], "a", 0, 15000)
        mover = threading.Thread(target=client.command, args=move, daemon=True)
        mover.start()
        with silent.accept()[0]:
            assert other.command("DEL", "b") == 1
            assert mover.is_alive(), "DEL had to wait for it"
        join_all([mover])


def test_the_loops_are_limited_to_the_usable_cores():
    cores = sorted(os.sched_getaffinity(0))
    node = Server()
    node.start(command=["taskset", "--cpu-list", str(cores[0]), *node.command_line()])
    assert runtime(node.client())["network_threads_max"] == "1"


@pytest.mark.needs("namespaces")
def test_the_loops_are_limited_to_the_processor_quota():
    node = Server()
    start_after(node, "mount -t tmpfs none /sys/fs/cgroup; (cd /sys/fs/cgroup; echo 50000 100000 > cpu.max; mkdir cpu; "
                      "echo 50000 > cpu/cpu.cfs_quota_us; echo 100000 > cpu/cpu.cfs_period_us)")
    assert runtime(node.client())["network_threads_max"] == "1"


@pytest.mark.parametrize("command", ["RAFT.FETCH_BACKUP 0", "RAFT.CHECKPOINT", "SAVE"])
@pytest.mark.parametrize("role", slow_except("standalone", ["standalone", "follower"]))
def test_a_wait_for_a_checkpoint_does_not_occupy_the_only_worker(start_node, start_cluster, role, command):
    node = start_node(ONE_WORKER) if role == "standalone" else start_cluster(ONE_WORKER).followers()[0]
    waiting, other = node.client(), node.client()
    ok(other.command("SET", "a", 1))
    ok(other.command("FAULT.INJECT", "slow-disk", 60_000))
    waiting.send(encode(*command.split()))
    wait_until("the checkpoint begins", lambda: info(other)["aof_rewrite_in_progress"] == "1")
    assert other.command("KEYS", "*") == [b"a"]
    assert unanswered(waiting)
    node.kill()


@pytest.mark.parametrize("command", ["RAFT.TRANSFER_LEADER", "RAFT.NODE REPLACE"])
def test_a_wait_for_a_silent_node_does_not_occupy_the_only_worker(command):
    def overtaken():
        """May fail on a busy machine, because the command gives up after a few seconds."""
        with Cluster(ONE_WORKER) as cluster:
            leader, silent = cluster.leader(), cluster.followers()[0]
            waiting, other = leader.client(), leader.client()
            silent.pause()
            waiting.send(encode(*command.split(), silent.id))
            for _ in range(20):
                assert other.command("KEYS", "*") == []
            still_waits = unanswered(waiting)
            silent.kill()
            return still_waits
    wait_until("other requests overtake the command", overtaken)
