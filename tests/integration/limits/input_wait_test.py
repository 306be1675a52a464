"""Input that waits for memory: its order, its circuits, and what it never waits for."""
import concurrent.futures
import contextlib
import selectors
import socket
import time

import pytest

from testing.cgroups import memory_cgroups
from testing.resp import encode, info, ok, unanswered
from testing.server import FAULTS, Server
from testing.wait import wait_until

MB = 1 << 20
CONTAINER_BYTES = 256 * MB  # Its loops work on 8 MB of input at a time.
WRITE = ("SET", "page", bytes(40_000))  # A socket takes it whole, so its end can be seen.
WRITERS = 300


def cap(node, size):
    ok(node.command("CONFIG", "SET", "runtime.memory-account-max", size))


def reserved_input(node):
    return int(info(node, "memory")["mem_input_reserved"])


def at_priority(node, level):
    client = node.client()
    ok(client.command("CLIENT", "PRIORITY", level))
    return client


@pytest.fixture
def contained():
    """A node in a container, whose log no circuit guards yet."""
    options = FAULTS | {"runtime.breaker.enabled": "no", "runtime.network-threads-max": 1}
    with memory_cgroups(1, CONTAINER_BYTES) as [group]:
        node = Server(options)
        node.launcher = group.launcher()
        with node:
            yield node
        assert group.kills() == 0


def hang_with_full_room(node, level="normal"):
    """Returns writers of which the first fill the room for input, and the others wait in their sockets."""
    writers = [at_priority(node, level) for _ in range(WRITERS)]
    node.command("FAULT.INJECT", "slow-disk", 60_000)
    for writer in writers:
        writer.send(encode(*WRITE))
    wait_until("the room is full", lambda: reserved_input(node) > 8 * MB)
    return writers


@pytest.mark.needs("root")
def test_smaller_and_more_urgent_requests_pass_a_full_room(contained):
    writers = hang_with_full_room(contained, "low")
    assert at_priority(contained, "low").command("MGET", *["key"] * 1000) == [None] * 1000
    assert at_priority(contained, "normal").command("EXISTS", bytes(100_000)) == 0
    assert reserved_input(contained) < 10 * MB and all(map(unanswered, writers))
    contained.command("FAULT.CLEAR")
    assert [writer.read() for writer in writers] == ["OK"] * WRITERS


@pytest.mark.needs("root")
def test_clients_that_leave_unread_count_as_failures(contained):
    def abandoned():
        return int(info(contained, "runtime")["breaker_normal_failures_abandoned"])

    writers = hang_with_full_room(contained)
    half_closed, *impatient = (contained.client() for _ in range(6))
    for client in (half_closed, *impatient):
        client.send(encode("RPUSH", "list", bytes(20_000)))
        if client is half_closed:
            client.sock.shutdown(socket.SHUT_WR)
    time.sleep(0.5)  # Their timeout.
    for client in impatient:
        client.close()
    wait_until("they are counted", lambda: abandoned() >= len(impatient))
    contained.command("FAULT.CLEAR")
    assert half_closed.read() >= 1 and writers[-1].read() == "OK"
    wait_until("their writes have run", lambda: contained.command("LLEN", "list") == 6)
    assert abandoned() == len(impatient)


@pytest.mark.needs("root")
def test_an_open_circuit_reaches_the_clients_that_wait_unread(contained):
    writers = hang_with_full_room(contained)
    ok(contained.command("CONFIG", "SET", "runtime.breaker.enabled", "yes"))
    assert writers[-1].read().startswith("TRYAGAIN")
    contained.command("FAULT.CLEAR")


@pytest.mark.needs("root")
def test_the_beginnings_of_waiting_requests_do_not_exhaust_the_container(contained):
    beginning = encode("EXISTS", bytes(2 * MB))[:60_000]
    operator = contained.client()
    with contextlib.ExitStack() as stack:
        for client in [stack.enter_context(contained.client()) for _ in range(5000)]:
            client.send(beginning)
            assert operator.command("PING") == "PONG"
        assert int(info(operator, "memory")["mem_input_refusals"]) > 0


@pytest.mark.needs("root")
@pytest.mark.parametrize("count, others_bytes", [(8, 2 * MB), (300, 1000)])
def test_writers_that_never_read_leave_room_for_others(contained, count, others_bytes):
    """The unread replies of very many take the room for large requests, until the node closes these clients."""
    ok(contained.command(*WRITE))
    stream = (encode("GET", "page") + encode("EXISTS", bytes(4000))) * 256
    with contextlib.ExitStack() as stack:
        other = stack.enter_context(contained.client())
        sent = {stack.enter_context(contained.client()).sock: 0 for _ in range(count)}
        with selectors.DefaultSelector() as writable:
            for sock in sent:
                sock.setblocking(False)
                writable.register(sock, selectors.EVENT_WRITE)
            while ready := writable.select(0.3):
                for key, _ in ready:
                    try:
                        sent[key.fileobj] += key.fileobj.send(stream[sent[key.fileobj] % len(stream):])
                    except ConnectionError:
                        writable.unregister(key.fileobj)
                assert other.command("EXISTS", bytes(others_bytes)) == 0
        assert sum(sent.values()) > CONTAINER_BYTES // 4
        wait_until("a large request fits", lambda: other.command("SET", "upload", bytes(2 * MB)) == "OK", pause=0.2)


def test_large_requests_go_by_priority_and_then_by_arrival(node):
    cap(node, 16 * MB)
    clients = [at_priority(node, level) for level in ("normal", "low", "normal", "normal", "high")]
    request = encode("EXISTS", bytes(3 * MB)) + encode("INCR", "order")  # Only one fits at a time.
    for number, client in enumerate(clients):
        client.send(request[:30_000 + number])
        wait_until("it has begun", lambda: b" qbuf=%d " % (30_000 + number) in node.command("CLIENT", "LIST"))
    with concurrent.futures.ThreadPoolExecutor(len(clients)) as pool:
        for number, client in enumerate(clients):
            pool.submit(client.send, request[30_000 + number:])
    assert [(client.read(), client.read()) for client in clients] == [(0, place) for place in (1, 5, 3, 4, 2)]


def test_requests_with_many_arguments_take_turns(node):
    cap(node, 64 * MB)
    request = ("EXISTS", *[bytes(4000)] * 1000)
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        assert list(pool.map(lambda _: node.command(*request), range(16))) == [0] * 16


def test_a_request_does_not_wait_for_an_open_transaction(node, client):
    cap(node, 32 * MB)
    value = bytes(MB)
    ok(client.command("MULTI"))
    client.sock.settimeout(2.5)  # Less than the longest wait for another request.
    for _ in range(11):
        assert client.command("SET", "key", value) == "QUEUED"
    assert node.command("EXISTS", value, timeout=2.5) == 0


@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
def test_several_clients_write_whole_pipelines_before_they_read(start_node, tls):
    node = start_node(tls=tls)
    key, count = bytes(50_000), 20
    ok(node.command("SET", key, key))
    clients = [node.client() for _ in range(3)]
    for _ in range(50):
        for client in clients:
            client.send(encode("GET", key) * count)
    for client in clients:
        assert all(client.read() == key for _ in range(50 * count))


def test_a_shortage_closes_the_large_holder_and_not_a_small_one(node):
    cap(node, 16 * MB)
    modest, stalled = node.client(), node.client()
    assert modest.pipeline([("MULTI",), ("SET", "key", bytes(30_000))]) == ["OK", "QUEUED"]
    request = ("EXISTS", bytes(6 * MB))
    stalled.send(encode(*request)[:-1])
    wait_until("its input counts", lambda: reserved_input(node) > 12 * MB)
    wait_until("another client gets the memory", lambda: node.command(*request) == 0, pause=0.2)
    assert modest.command("EXEC") == ["OK"]
