"""Programs behind the guide's HAProxy, with TLS and a password, live through one outage after another."""
import contextlib
import dataclasses
import itertools
import re
import threading
import time

import pytest

from clients.programs import HERE, JobQueue, Program, Script, tls_variables
from testing import npm, paths
from testing.load_balancer import LoadBalancer, create_app_user
from testing.resp import RespError, info, ok
from testing.server import REAL_FAULTS
from testing.wait import join_all, wait_until

# An outage lasts at least this long, so that the nodes, their breakers and HAProxy have all reacted to it.
OUTAGE_SECONDS = 5
WEB_TIMEOUT_SECONDS = 0.5
PAUSE_SECONDS = 0.1
# A Celery worker holds this many jobs that it has popped and not run.
JOBS_IN_HAND = 5


# --- the outages ---

@contextlib.contextmanager
def stopped(servers):
    for server in servers:
        server.kill()
    yield
    for server in servers:
        server.start(wait=False)


@contextlib.contextmanager
def paused(servers):
    servers[0].pause()
    yield
    servers[0].resume()


def injected(*fault):
    @contextlib.contextmanager
    def inject(servers):
        for server in servers:
            ok(server.command("FAULT.INJECT", *fault))
        yield
        for server in servers:
            ok(server.command("FAULT.CLEAR"))
    return inject


@dataclasses.dataclass
class Outage:
    cause: object  # Makes a context manager of the servers that fail, the leader first.
    nodes: int
    reads: bool = True  # Reads go on during the outage.
    writes: bool = True
    takes_node: bool = True  # Connections break in the middle of requests, as they would with Redis.


hung = injected("slow-disk", 60_000)
OUTAGES = {
    "kill": Outage(stopped, 1),
    "pause": Outage(paused, 1),
    "partition": Outage(injected("partition"), 1),
    "lost quorum": Outage(stopped, 2, reads=False, writes=False),
    "one hung disk": Outage(hung, 1, takes_node=False),
    "two hung disks": Outage(hung, 2, writes=False, takes_node=False),
    "three hung disks": Outage(hung, 3, writes=False, takes_node=False),
}


# --- the programs ---

class Loop(threading.Thread):
    """Connects as ioredis does, and repeats `step`. It reconnects after a timeout or a broken connection."""

    def __init__(self, balancer, login, step, timeout=60):
        super().__init__(daemon=True)
        self.balancer, self.login, self.step, self.timeout = balancer, login, step, timeout
        self.steps, self.ended = 0, threading.Event()
        self.start()

    def run(self):
        while not self.ended.wait(PAUSE_SECONDS):
            with contextlib.suppress(OSError), self.balancer.client(self.timeout) as client:
                if client.command("AUTH", *self.login.values()) != "OK" or info(client, "default")["loading"] != "0":
                    continue
                for _ in self.step(client):
                    self.steps += 1
                    if self.ended.wait(PAUSE_SECONDS):
                        return

    def work(self):
        wanted = self.steps + 3
        wait_until(f"{self.step.__name__} goes on", lambda: self.steps >= wanted or not self.is_alive())
        assert self.is_alive(), f"{self.step.__name__} has exited"

    def close(self):
        self.ended.set()
        join_all([self])


class Web:
    """Pages that read and then write, with a short timeout. It survives errors, but no stale read."""

    def __init__(self):
        self.visits = self.reads = 0

    def page(self, client):
        while True:
            known = self.visits
            assert int(ok(client.command("GET", "visits")) or 0) >= known
            self.reads += 1
            if not isinstance(visits := client.command("INCR", "visits"), RespError):
                self.visits = max(self.visits, visits)
                yield

    def read_on(self):
        wanted = self.reads + 6
        wait_until("the pages read", lambda: self.reads >= wanted, 15)


def publisher(client):
    while True:
        ok(client.command("PUBLISH", "ticks", time.monotonic()))
        yield


def subscriber(client):
    ok(client.command("SUBSCRIBE", "ticks"))
    while True:
        since = time.monotonic()
        while float(ok(client.read())[2]) < since:  # Only a new message shows that it still hears.
            pass
        yield


def worker(client):
    while True:
        ok(client.command("LPUSH", "waiting", "job"))
        ok(client.command("BLMOVE", "waiting", "running", "RIGHT", "LEFT", 1))
        ok(client.command("DEL", "running"))
        yield


class Jobs(JobQueue):
    """Judges the jobs and the exits of each outage."""

    # Each library has its own Python, with newer versions than Debian's.
    libraries = {name: [[paths.ROOT / ".cache" / name / "bin" / "python", "-B", HERE / "jobs.py", name, role]
                        for role in ("produce", "work")]
                 for name in ("celery", "rq")}
    judged = 0

    def work(self):
        self.await_progress()

    def judge(self, name, takes_node):
        """Call this after work(). It judges the jobs up to the newest one that has run."""
        accepted, done = self.lines("accepted"), set(self.lines("done"))
        end = max(index for index, job in enumerate(accepted) if job in done) + 1
        new, self.judged = set(accepted[self.judged:end]), end
        if not takes_node:
            self.await_done(new.issubset)
        lost = len(new - set(self.lines("done")))
        print(f"{name}: {self.name} lost {lost} of {len(new)} jobs")
        assert lost <= JOBS_IN_HAND
        assert self.exits == 0
        log = (self.folder / f"{self.name}.log").read_text()
        assert not re.search(r"ResponseError|ExecAbortError", log + "".join(self.lines("errors")))


# --- the day ---

class GameDay(contextlib.ExitStack):
    def __init__(self, cluster):
        super().__init__()
        self.cluster, self.login, self.web = cluster, create_app_user(cluster.leader()), Web()
        self.programs, self.queues = [], []

    def __enter__(self):
        self.balancer = self.enter_context(LoadBalancer(self.cluster.servers))
        # An error reply ends the last three. There are enough of them to reach every node.
        steps = [(self.web.page, WEB_TIMEOUT_SECONDS), (subscriber, 5), (publisher,), (worker,)]
        for step in itertools.chain.from_iterable(itertools.repeat(each, 3) for each in steps):
            self.add(contextlib.closing(Loop(self.balancer, self.login, *step)))
        return self

    def add(self, manager):
        self.programs.append(self.enter_context(manager))
        return self.programs[-1]

    def work(self):
        for program in self.programs:
            program.work()

    def recover(self, name, takes_node):
        self.cluster.wait_serving()
        self.balancer.wait_all_up()
        self.work()
        for queue in self.queues:
            queue.judge(name, takes_node)

    def endure(self, name):
        outage = OUTAGES[name]
        with outage.cause([self.cluster.leader(), *self.cluster.followers()][:outage.nodes]):
            time.sleep(OUTAGE_SECONDS)
            if outage.reads:
                self.web.read_on()
            if outage.writes:
                self.work()
        self.recover(name, outage.takes_node)

    def restart_all(self):
        for server in self.cluster.servers:
            server.stop()
            self.work()
            server.start()
            self.balancer.wait_all_up()
        self.recover("rolling restart", takes_node=False)


@pytest.fixture
def day(start_cluster):
    with GameDay(start_cluster(REAL_FAULTS, metrics=True, tls=True)) as day:
        yield day


def test_a_short_game_day(day):
    day.work()
    day.endure("partition")
    day.endure("three hung disks")
    day.restart_all()


@pytest.mark.suite("applications")
@pytest.mark.heavy
def test_real_programs_live_through_the_game_day(day, tmp_path):
    ports, modules = [day.balancer.port], npm.install_client_packages()
    variables = day.login | tls_variables() | {"UNGUARDED": "1", "PAUSE_MS": "100", "QUEUED_MAX": "1", "ADVISED": "1"}
    scripts = [day.add(Script(Program(name, "ioredis", "plain"), modules, ports, **variables))
               for name in ("bullmq.js", "messages.js")]
    day.queues = [day.add(contextlib.closing(Jobs(name, tmp_path, "plain", ports, variables)))
                  for name in Jobs.libraries]
    day.work()
    for name in OUTAGES:
        day.endure(name)
    day.restart_all()
    for script in scripts:
        script.finish()
