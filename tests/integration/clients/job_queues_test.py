"""Runs Sidekiq, Celery and RQ while the leader changes.

Each library has a producer and a worker, which find their servers in the environment variables MODE (plain or sentinel)
and PORTS, and an ACL user, if any, in APP_USER and APP_PASSWORD.
They append lines to files in their working directory: the numbers of jobs to `accepted` and `done`, and the
producer's exceptions to `errors`. So the verdict does not depend on the server under test.
"""
import collections
import contextlib
import itertools
import os
import pathlib
import signal
import subprocess

import pytest

from testing.cluster import Cluster
from testing.leader_changes import OPTIONS, WAYS, bring_back, depose
from testing.load_balancer import LoadBalancer, create_app_user
from testing.ports import free_port
from testing.resp import as_dict, info, ok
from testing.server import REAL_FAULTS, Reference, start_redis_sentinel
from testing.wait import wait_until

pytestmark = pytest.mark.suite("applications")

HERE = pathlib.Path(__file__).resolve().parent
PYTHON = ["/usr/bin/python3", "-B", HERE / "jobs.py"]
# Each entry has the command of the producer and that of the worker.
LIBRARIES = {"sidekiq": (["ruby", HERE / "jobs.rb"], ["sidekiq", "-c", "2", "-r", HERE / "jobs.rb"]),
             "celery": ([*PYTHON, "celery", "produce"], [*PYTHON, "celery", "work"]),
             "rq": ([*PYTHON, "rq", "produce"], [*PYTHON, "rq", "work"])}
CHANGES = 20
KILLS = 10
STALL_SECONDS = 60  # A worker that runs no new job for this long is stuck.
LATE_SECONDS = 10  # A job counts as lost if it has not run this long after the last one.


class JobQueue:
    """The producer and the worker of one library. A worker that exits is counted and started again."""

    def __init__(self, name, folder, mode, ports, variables):
        self.name, self.folder = name, folder
        self.environment = os.environ | variables | {"MODE": mode, "PORTS": ",".join(map(str, ports))}
        self.exits = 0
        self.producer, self.worker = map(self.spawn, LIBRARIES[name])

    def spawn(self, command):
        (self.folder / self.name).mkdir(exist_ok=True)
        with open(self.folder / f"{self.name}.log", "ab") as log:
            return subprocess.Popen(command, cwd=self.folder / self.name, env=self.environment, stdin=subprocess.PIPE,
                                    stdout=log, stderr=log, start_new_session=True)

    def close(self):
        for process in (self.producer, self.worker):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.communicate()

    def lines(self, name):
        path = self.folder / self.name / name
        return path.read_text().splitlines() if path.exists() else []

    def await_done(self, condition):
        def check():
            assert self.producer.poll() in (None, 0), f"the producer of {self.name} failed"
            if self.worker.poll() is not None:
                self.exits += 1
                self.worker = self.spawn(LIBRARIES[self.name][1])
            return condition(set(self.lines("done")))
        wait_until(f"{self.name} runs new jobs", check, STALL_SECONDS, pause=0.1)

    def await_progress(self):
        """Waits until a job has run that was offered after this call began."""
        offered = len(self.lines("accepted")) + 1
        self.await_done(lambda done: done.intersection(self.lines("accepted")[offered:]))

    def finish(self):
        """Stops the producer, lets the worker empty the queue, and returns the counts."""
        self.producer.communicate(timeout=STALL_SECONDS)
        accepted = self.lines("accepted")
        self.await_done(lambda done: accepted[-1] in done)
        with contextlib.suppress(TimeoutError):
            wait_until("all jobs have run", lambda: set(accepted) <= set(self.lines("done")), LATE_SECONDS, pause=0.1)
        runs = collections.Counter(self.lines("done"))
        return {"accepted": len(accepted), "lost": len(set(accepted) - set(runs)), "repeated": runs.total() - len(runs),
                "exits": self.exits, "errors": len(self.lines("errors"))}


def run_queues(folder, mode, ports, failovers, **variables):
    """Runs all libraries, and returns their counts. They must work after each step of the iterator `failovers`."""
    with contextlib.ExitStack() as stack:
        queues = [stack.enter_context(contextlib.closing(JobQueue(name, folder, mode, ports, variables)))
                  for name in LIBRARIES]
        for _ in itertools.chain([None], failovers, [None]):
            for queue in queues:
                queue.await_progress()
        counts = {queue.name: queue.finish() for queue in queues}
    print("", *(f"{name}: {count}" for name, count in counts.items()), sep="\n")
    return counts


def test_the_workers_of_a_surviving_node_notice_no_change_of_the_leader(start_cluster, tmp_path):
    cluster = start_cluster(OPTIONS)
    survivor = cluster.servers[0]

    def failovers():
        for how in itertools.islice(itertools.cycle(WAYS), CHANGES):
            if how != "transfer" and cluster.leader() is survivor:
                depose(survivor, cluster.followers(), "transfer")
            leader = cluster.leader()
            depose(leader, cluster.followers(), how)
            yield
            bring_back(leader, how)
            cluster.wait_serving()

    for name, counts in run_queues(tmp_path, "plain", [survivor.port], failovers()).items():
        assert counts == {"accepted": counts["accepted"], "lost": 0, "repeated": 0, "exits": 0, "errors": 0}, name


@pytest.mark.parametrize("how", ["transfer", "kill"])
def test_the_workers_continue_behind_a_load_balancer(start_cluster, tmp_path, pytestconfig, how):
    """A handover must not show. A crash may lose a job with its connection, or Celery's acknowledgement of one."""
    cluster = start_cluster(OPTIONS, metrics=True)

    def failovers():
        for node in cluster.servers * pytestconfig.option.rounds:
            if cluster.leader() is not node:
                depose(cluster.leader(), [node], "transfer")
            depose(node, [other for other in cluster.servers if other is not node], how)
            yield
            bring_back(node, how)
            balancer.wait_all_up()

    with LoadBalancer(cluster.servers) as balancer:
        results = run_queues(tmp_path, "plain", [balancer.port], failovers(), **create_app_user(cluster.leader()))
    for name, counts in results.items():
        unacknowledged = (tmp_path / f"{name}.log").read_text().count("Couldn't ack")  # Celery queues these again.
        assert counts["repeated"] <= unacknowledged, (name, counts)
        if how == "transfer":
            assert not any(counts[count] for count in ("lost", "repeated", "exits", "errors")), (name, counts)


def test_the_workers_survive_an_open_circuit_breaker(start_node, tmp_path):
    """The circuit is open most of the time, because each write counts as failed."""
    node = start_node({"runtime.breaker.min-failures": 1, "runtime.breaker.open-ms": 100, **REAL_FAULTS})
    operator = node.client()

    def openings():
        return int(info(operator, "runtime")["breaker_normal_opened"])

    def overloads():
        for _ in range(3):
            before = openings()
            ok(operator.command("CONFIG", "SET", "runtime.breaker.timeout-normal-ms", 1))
            ok(operator.command("FAULT.INJECT", "slow-disk", 20))
            wait_until("the circuit has opened often", lambda: openings() > before + 15)
            ok(operator.command("FAULT.CLEAR"))
            ok(operator.command("CONFIG", "SET", "runtime.breaker.timeout-normal-ms", 20_000))
            yield

    for name, counts in run_queues(tmp_path, "plain", [node.port], overloads()).items():
        # RQ runs each job on a new connection, so it moves the refused ones to its registry of failed jobs.
        assert not any(counts[count] for count in ("exits", "repeated")) and (name == "rq" or not counts["lost"]), name


class KiwiSentinels:
    """Three nodes with Sentinel ports."""

    def __init__(self):
        self.cluster = Cluster()
        self.ports = [node.args.setdefault("network.sentinel-port", free_port()) for node in self.cluster.servers]
        self.cluster.start()

    def failovers(self):
        for _ in range(KILLS):
            leader = self.cluster.leader()
            depose(leader, self.cluster.followers(), "kill")
            yield
            leader.start()
            self.cluster.wait_serving()


class RedisSentinels:
    """A primary, two replicas and three Sentinels, which give the primary up after a second."""

    def __init__(self):
        self.servers = [Reference({"repl-diskless-sync-delay": 0}) for _ in range(3)]
        self.primary = self.servers[0].start()
        for replica in self.servers[1:]:
            self.start_replica(replica)
        self.sentinels = [start_redis_sentinel(self.primary.port, "sentinel down-after-milliseconds mymaster 1000",
                                               "sentinel failover-timeout mymaster 5000") for _ in range(3)]
        self.ports = [sentinel.port for sentinel in self.sentinels]
        self.await_ready()

    def start_replica(self, server):
        server.start(command=[*server.command_line(), "--replicaof", "127.0.0.1", str(self.primary.port)])
        wait_until("the replica has the data", lambda: server.command("ROLE")[3] == b"connected")

    def await_ready(self):
        def ready(sentinel):
            master = as_dict(sentinel.command("SENTINEL", "MASTER", "mymaster"))
            replicas = [as_dict(replica)["flags"] for replica in sentinel.command("SENTINEL", "REPLICAS", "mymaster")]
            return (master["flags"], master["num-other-sentinels"], replicas) == ("master", "2", ["slave", "slave"])
        wait_until("the Sentinels know all servers", lambda: all(map(ready, self.sentinels)), pause=0.1)

    def named_primary(self):
        """Returns the running server that all Sentinels name, or None."""
        ports = {int(s.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1]) for s in self.sentinels}
        return next((server for server in self.servers if ports == {server.port} and server.alive()), None)

    def failovers(self):
        for _ in range(KILLS):
            old = wait_until("the Sentinels agree", self.named_primary)
            old.kill()
            self.primary = wait_until("the Sentinels name a new primary", self.named_primary, pause=0.1)
            yield
            self.start_replica(old)
            self.await_ready()


@pytest.mark.parametrize("deployment", [KiwiSentinels, RedisSentinels], ids=["kiwi", "redis"])
def test_the_workers_follow_the_sentinels_to_a_new_primary(tmp_path, deployment):
    """The counts are only printed: no server can save a job whose reply dies with the primary."""
    servers = deployment()
    run_queues(tmp_path, "sentinel", servers.ports, servers.failovers())
