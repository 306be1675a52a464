"""Changes the leader under load. Clients of the nodes that stay in the majority must notice nothing.

Clients of the old leader use ONCE, and send the same bytes again to another node.
"""
import collections
import contextlib
import itertools
import threading

import pytest

from testing.cluster import wait_equal
from testing.leader_changes import OPTIONS, WAYS, bring_back, depose
from testing.resp import RespError, ok
from testing.suites import by_depth
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.probed

INCREMENT = "return redis.call('INCR', KEYS[1])"
DEPTH = 8
PATIENCE_SECONDS = 2  # A client with ONCE tries another node after this time.


class Worker(threading.Thread):
    """Calls `step` on its own connection until `done` is set."""

    def __init__(self, server, name, done):
        super().__init__(name=name, daemon=True)
        self.server, self.done = server, done
        self.steps = 0

    def run(self):
        with self.server.client() as client:
            while not self.done.is_set():
                self.step(client)
                self.steps += 1


class Producer(Worker):
    """Counts in three ways and adds jobs. Each reply shows that nothing was lost or repeated so far."""

    def step(self, client):
        numbers = range(self.steps * DEPTH, (self.steps + 1) * DEPTH)
        replies = client.pipeline([request for number in numbers for request in (
            ("INCR", self.name), ("MULTI",), ("INCR", self.name), ("EXEC",), ("EVAL", INCREMENT, 1, self.name),
            ("RPUSH", "jobs", f"{self.name}:{number}"))])
        for number, at in zip(numbers, range(0, len(replies), 6)):
            assert replies[at:at + 5] == [3 * number + 1, "OK", "QUEUED", [3 * number + 2], 3 * number + 3]
            assert isinstance(replies[at + 5], int), replies[at + 5]

    def jobs(self):
        return [f"{self.name}:{number}".encode() for number in range(self.steps * DEPTH)]


class Consumer(Worker):
    def __init__(self, *args):
        super().__init__(*args)
        self.jobs = []

    def step(self, client):
        if (reply := client.command("BRPOP", "jobs", 0.05)) is not None:
            assert isinstance(reply, list), reply
            self.jobs.append(reply[1])


class Retrier(Worker):
    """Starts on the first of `servers`, and moves to the next one whenever a pipeline gets no answer."""

    def __init__(self, servers, name, done):
        super().__init__(None, name, done)
        self.servers = itertools.cycle(servers)
        self.in_doubt = False

    def run(self):
        while not self.done.is_set() or self.in_doubt:
            with contextlib.suppress(OSError), next(self.servers).client(timeout=PATIENCE_SECONDS) as client:
                while not self.done.is_set() or self.in_doubt:
                    self.in_doubt = True
                    self.step(client)
                    self.in_doubt = False
                    self.steps += 1

    def step(self, client):
        numbers = range(self.steps * DEPTH, (self.steps + 1) * DEPTH)
        replies = client.pipeline([("ONCE", f"{self.name}:{number}:{write[0]}", 600, *write) for number in numbers
                                   for write in (("INCR", f"{self.name}:incr"), ("RPUSH", f"{self.name}:list", number),
                                                 ("EVAL", INCREMENT, 1, f"{self.name}:eval"))])
        if any(isinstance(reply, RespError) and reply.startswith("LOADING") for reply in replies):
            raise ConnectionError("the node has no leader")
        # A write that was refused at first may run after later ones of its pipeline.
        assert sorted(map(ok, replies)) == [number + 1 for number in numbers for _ in range(3)]

    def check(self, server):
        count = self.steps * DEPTH
        assert server.command("MGET", f"{self.name}:incr", f"{self.name}:eval") == [b"%d" % count] * 2
        assert sorted(map(int, server.command("LRANGE", f"{self.name}:list", 0, -1))) == list(range(count))


def await_progress(workers):
    before = [worker.steps for worker in workers]
    wait_until("all clients make progress",
               lambda: all(worker.steps > steps + 1 or not worker.is_alive() for worker, steps in zip(workers, before)))


def change_leader(cluster, how, number):
    leader, followers = cluster.leader(), cluster.followers()
    done = threading.Event()
    staying = cluster.servers if how == "transfer" else followers
    producers = [Producer(server, f"producer{number}:{server.id}", done) for server in staying]
    consumers = [Consumer(server, "consumer", done) for server in staying for _ in range(2)]
    retriers = [Retrier([leader, *followers], f"retrier{number}:{i}", done) for i in range(2)]
    workers = producers + consumers + retriers
    for worker in workers:
        worker.start()
    try:
        await_progress(workers)
        depose(leader, followers, how)
        await_progress(workers)
    finally:
        done.set()
        join_all(workers)

    bring_back(leader, how)
    left, _ = followers[0].client().pipeline([("LRANGE", "jobs", 0, -1), ("DEL", "jobs")])
    assert (collections.Counter(itertools.chain(left, *(consumer.jobs for consumer in consumers))) ==
            collections.Counter(job for producer in producers for job in producer.jobs()))
    cluster.wait_serving()
    for retrier in retriers:
        retrier.check(leader)


@pytest.mark.parametrize("changes", [4, pytest.param(by_depth(32, 200), marks=pytest.mark.suite("consensus"))])
def test_clients_of_the_majority_notice_no_change_of_the_leader(start_cluster, changes):
    cluster = start_cluster(OPTIONS)
    for number, how in zip(range(changes), itertools.cycle(WAYS)):
        change_leader(cluster, how, number)
    wait_equal(cluster.servers)
