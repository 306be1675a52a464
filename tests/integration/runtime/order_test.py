"""Requests of one priority run in the order of their arrival, on several net loops and through a full queue."""
import pytest

from testing.resp import encode, info, ok
from testing.wait import wait_until
from testing.workers import busy_worker

CAPACITY = 16
OPTIONS = {"runtime.storage-threads-max": 1, "runtime.network-threads-min": 2, "runtime.breaker.enabled": "no",
           "runtime.priority.queue-low": CAPACITY, "slowlog-log-slower-than": 0, "slowlog-max-len": 100_000}


def pending(operator):
    figures = info(operator, "runtime")
    return int(figures["queue_low"]), int(figures["backpressure_waiting_clients"])


def queue_up(operator, clients):
    for i, client in enumerate(clients):
        client.send(encode("KEYS", i))
        expected = (i + 1, max(i + 1 - CAPACITY, 0))
        wait_until(f"request {i} has arrived", lambda: pending(operator) == expected)


def executed(operator):
    return [entry[3][1].decode() for entry in reversed(operator.command("SLOWLOG", "GET", -1))
            if entry[3][0] == b"KEYS"]


@pytest.mark.parametrize("count", [CAPACITY // 2, 3 * CAPACITY])
@pytest.mark.smoke
def test_no_request_passes_an_earlier_one(start_node, count):
    node = start_node(OPTIONS)
    clients = [node.client() for _ in range(count)]
    with busy_worker(node) as operator:
        queue_up(operator, clients)
        for client in clients:
            client.send(encode("KEYS", "again"))
    assert all([client.read(), client.read()] == [[], []] for client in clients)
    assert executed(operator) == [str(i) for i in range(count)] + ["again"] * count


def test_a_slow_request_does_not_pass_a_fast_one(start_node):
    node = start_node({"runtime.network-threads-max": 1, "runtime.storage-threads-max": 1})
    # The PINGs keep the loop busy, which would give the worker the time to run INFO before GET.
    pings = 50 * [300 * [("PING",)]]
    pipelines = [*pings, [("GET", "a")], *pings, [("INFO", "commandstats")]]
    clients = [node.client() for _ in pipelines]

    def get_runs_first():
        # The kernel may report the connection that was read last before all others, so that must be the first.
        for client in reversed(clients):
            ok(client.command("CONFIG", "RESETSTAT"))
        node.pause()  # The loop then reads all requests in one iteration.
        for client, pipeline in zip(clients, pipelines):
            client.send(b"".join(encode(*request) for request in pipeline))
        node.resume()
        replies = [client.read() for client, pipeline in zip(clients, pipelines) for _ in pipeline]
        return b"cmdstat_get:" in replies[-1]
    # Only the starts are in order: a thread may lose the processor after it has popped the GET.
    assert sum(get_runs_first() for _ in range(9)) >= 5


def test_the_read_of_a_killed_client_is_dropped(start_node):
    node = start_node(OPTIONS)
    clients = [node.client() for _ in range(CAPACITY + 2)]
    victim = clients[CAPACITY].command("CLIENT", "ID")
    with busy_worker(node) as operator:
        queue_up(operator, clients)
        assert operator.command("CLIENT", "KILL", "ID", victim) == 1
        wait_until("it is closed", lambda: operator.command("CLIENT", "LIST", "ID", victim) == b"")
    assert clients[-1].read() == []
    assert executed(operator) == [str(i) for i in range(CAPACITY + 2) if i != CAPACITY]
