"""Queues under faults: a thousand workers wait in three ways while nodes are killed.

BLPOP delivers no job twice, and a job is missing only if the reply to its pop was lost. Workers that take jobs
with BLMOVE, or with XREADGROUP and claim what was left, miss none.
"""
import asyncio
import random
import time

import pytest

from testing.cluster import Cluster
from testing.resp import RespError, encode
from testing.suites import by_depth
from testing.wait import wait_until

pytestmark = pytest.mark.probed

JOBS_A_SECOND = 300  # for each queue
DRAIN_SECONDS = 60


class Connection:
    """Sends one request at a time to a running node."""

    def __init__(self, ports):
        self.ports = ports
        self.writer = None

    async def call(self, *command, timeout=30):
        """The reply; raises OSError before anything was sent, ConnectionError if it is not known what was done."""
        if self.writer is None:
            port = random.choice(self.ports())
            self.reader, self.writer = await asyncio.wait_for(asyncio.open_connection("127.0.0.1", port), 5)
        try:
            self.writer.write(encode(*command))
            return await asyncio.wait_for(self.read(), timeout)
        except (OSError, EOFError, asyncio.TimeoutError, asyncio.IncompleteReadError) as error:
            self.close()
            raise Unanswered from error

    async def read(self):
        line = (await self.reader.readuntil(b"\r\n"))[:-2]
        kind, rest = line[:1], line[1:]
        if kind == b"-":
            return RespError(rest.decode())
        if kind == b"+":
            return rest.decode()
        if kind == b":":
            return int(rest)
        if int(rest) < 0:
            return None
        if kind == b"$":
            return (await self.reader.readexactly(int(rest) + 2))[:-2]
        return [await self.read() for _ in range(int(rest))]

    def close(self):
        if self.writer is not None:
            self.writer.close()
        self.writer = None


class Unanswered(Exception):
    """The connection broke after a request was sent."""


class Queue:
    """Records the jobs that were pushed and those that workers received."""

    def __init__(self, name):
        self.name = name
        self.added = set()
        self.got = {}  # Deliveries by job.
        self.lost_replies = 0

    def take(self, job):
        self.got[job] = self.got.get(job, 0) + 1

    def missing(self):
        return self.added - set(self.got)


class Run:
    def __init__(self, cluster, workers):
        self.cluster = cluster
        self.workers = workers
        self.producing = True
        self.working = True
        self.popped, self.moved, self.read = (Queue(name) for name in ("popped", "moved", "read"))

    def ports(self):
        return [server.port for server in self.cluster.alive()]

    async def again(self, step, while_true):
        """Repeats a step of a worker through all faults."""
        connection = Connection(self.ports)
        while while_true():
            try:
                await step(connection)
            except (OSError, IndexError, asyncio.TimeoutError):
                connection.close()  # nothing was sent
                await asyncio.sleep(0.05)
            except Unanswered:
                await asyncio.sleep(0.01)
        connection.close()

    async def produce(self, queue, command):
        number = 0

        async def add(connection):
            nonlocal number
            number += 1
            job = f"{queue.name}:{number}"
            if not isinstance(await connection.call(*command, job), RespError):
                queue.added.add(job.encode())
            await asyncio.sleep(1 / JOBS_A_SECOND)
        await self.again(add, lambda: self.producing)

    async def pop(self):
        async def once(connection):
            try:
                reply = await connection.call("BLPOP", "popped", 1)
            except Unanswered:
                self.popped.lost_replies += 1
                raise
            if isinstance(reply, list):
                self.popped.take(reply[1])
            elif isinstance(reply, RespError) and reply.startswith("UNKNOWN"):
                self.popped.lost_replies += 1
        await self.again(once, lambda: self.working)

    async def move(self, worker):
        mine = f"moved:{worker}"

        async def once(connection):
            left = await connection.call("LRANGE", mine, 0, -1)  # Left over from a lost reply.
            jobs = left if isinstance(left, list) and left else [await connection.call(
                "BLMOVE", "moved", mine, "LEFT", "RIGHT", 1)]
            for job in jobs:
                if isinstance(job, bytes):
                    self.moved.take(job)
                    await connection.call("LREM", mine, 1, job)
        await self.again(once, lambda: self.working)

    async def read_group(self, worker):
        async def once(connection):
            claimed = await connection.call("XAUTOCLAIM", "read", "group", worker, 3000, "0", "COUNT", 10)
            entries = claimed[1] if isinstance(claimed, list) else []
            if not entries:
                reply = await connection.call("XREADGROUP", "GROUP", "group", worker, "COUNT", 1, "BLOCK", 1000,
                                              "STREAMS", "read", ">")
                entries = reply[0][1] if isinstance(reply, list) else []
            for entry, fields in entries:
                self.read.take(fields[1])
                await connection.call("XACK", "read", "group", entry)
        await self.again(once, lambda: self.working)

    async def break_nodes(self, seconds):
        until = time.monotonic() + seconds
        kills = 0
        while time.monotonic() < until:
            await asyncio.sleep(random.uniform(1, 3))
            server = random.choice(self.cluster.servers)
            server.kill()
            kills += 1
            await asyncio.sleep(random.uniform(0.5, 2))
            server.start(wait=False)
            await asyncio.to_thread(server.wait_ready)
        return kills

    async def all(self, seconds):
        share = self.workers // 3
        tasks = [asyncio.create_task(work) for work in (
            self.produce(self.popped, ("RPUSH", "popped")), self.produce(self.moved, ("RPUSH", "moved")),
            self.produce(self.read, ("XADD", "read", "*", "job")),
            *(self.pop() for _ in range(share)), *(self.move(i) for i in range(share)),
            *(self.read_group(i) for i in range(share)))]
        kills = await self.break_nodes(seconds)
        self.producing = False
        deadline = time.monotonic() + DRAIN_SECONDS
        while time.monotonic() < deadline and (self.moved.missing() or self.read.missing() or
                                               len(self.popped.missing()) > self.popped.lost_replies):
            await asyncio.sleep(0.2)
        self.working = False
        await asyncio.gather(*tasks)
        return kills


def check_queues(workers, seconds):
    with Cluster() as cluster:
        with cluster.leader().client() as client:
            assert client.command("XGROUP", "CREATE", "read", "group", "0", "MKSTREAM") == "OK"
        wait_until("all nodes serve", lambda: len(cluster.followers()) == 2)
        run = Run(cluster, workers)
        kills = asyncio.run(run.all(seconds))
    twice = [job for job, times in run.popped.got.items() if times > 1]
    for queue in (run.popped, run.moved, run.read):
        print(f"{queue.name}: {len(queue.added)} jobs, {len(queue.got)} done, {len(queue.missing())} missing, "
              f"{queue.lost_replies} replies lost")
    print(f"{workers} workers, {kills} nodes killed")
    assert not twice, "BLPOP delivered jobs twice"
    assert len(run.popped.missing()) <= run.popped.lost_replies, "BLPOP lost jobs whose replies arrived"
    assert not run.moved.missing() and not run.read.missing()
    assert run.popped.got and run.moved.got and run.read.got


@pytest.mark.slow
def test_no_job_is_lost_while_nodes_are_killed():
    check_queues(workers=300, seconds=10)


@pytest.mark.suite("consensus")
def test_a_thousand_workers_lose_no_job(pytestconfig):
    check_queues(workers=1000, seconds=pytestconfig.option.seconds or by_depth(30, 60))
