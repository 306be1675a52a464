"""A rolling restart that trusts one report of health fails no write.

`--megabytes` sets the size of the data, and -s shows the longest wait of a write next to that during a plain handover.
"""
import contextlib
import itertools
import threading
import time

import pytest

from testing import paths
from testing.cluster import STEADY, wait_equal
from testing.ctl import ctl, succeeded
from testing.exposition import probe
from testing.resp import ok
from testing.upgrades import next_build
from testing.wait import join_all, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(3600)]


class Writer(threading.Thread):
    def __init__(self, node):
        super().__init__()
        self.node, self.done = node, threading.Event()
        self.longest_seconds = 0

    def run(self):
        with self.node.client() as client:
            for number in itertools.count():
                began = time.monotonic()
                assert client.command("SET", f"writer:{self.node.id}:{number % 1000}", "v" * 1000) == "OK"
                self.longest_seconds = max(self.longest_seconds, time.monotonic() - began)
                if self.done.wait(0.001):
                    return


@contextlib.contextmanager
def writing(servers, waits):
    """Writes through each server during the block, and then appends the longest wait of each to `waits`."""
    writers = [Writer(node) for node in servers]
    for writer in writers:
        writer.start()
    try:
        yield
    finally:
        for writer in writers:
            writer.done.set()
        join_all(writers)
    waits += [writer.longest_seconds for writer in writers]


def await_status(node):
    succeeded(ctl("status", "--wait", node=node, timeout=1200))


def await_readyz(node):
    wait_until(f"{node} is ready", lambda: node.check_alive() and probe(node, "/readyz")[0] == 200, 1200)


def fill(cluster, megabytes, chance):
    with cluster.wait_serving().client() as client:
        for megabyte in range(megabytes):
            for reply in client.pipeline([("SET", f"{megabyte}:{i}", chance.randbytes(1000)) for i in range(1000)]):
                ok(reply)


def roll(cluster, gate, binary):
    """Restarts each node with `binary`, the leader last. Clients use the other two nodes meanwhile."""
    handover, restarts = [], []
    with writing(cluster.servers, handover):
        succeeded(ctl("transfer", cluster.followers()[0].id, node=cluster.leader()))
    for node in [*cluster.followers(), cluster.leader()]:
        with writing([other for other in cluster.servers if other is not node], restarts):
            node.stop()
            node.binary = binary
            gate(node.start(wait=False))
    with writing(cluster.servers, restarts):
        pass  # The last node must serve at once, too.
    print(f"\nthe longest wait of a write: {max(restarts):.3f} s, and {max(handover):.3f} s during a plain handover")
    wait_equal(cluster.servers)


@pytest.mark.parametrize("gate", [await_status, await_readyz])
def test_a_rolling_restart_fails_no_write(start_cluster, pytestconfig, chance, gate):
    cluster = start_cluster(STEADY, metrics=True)
    fill(cluster, pytestconfig.option.megabytes or 50, chance)
    roll(cluster, gate, paths.kiwi_server())


def test_status_gates_a_rolling_upgrade(start_cluster, pytestconfig, chance):
    cluster = start_cluster(STEADY)
    fill(cluster, pytestconfig.option.megabytes or 50, chance)
    roll(cluster, await_status, next_build())
