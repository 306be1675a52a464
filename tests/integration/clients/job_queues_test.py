"""Runs Sidekiq, Celery and RQ while the leader changes."""
import contextlib
import itertools

import pytest

from clients.programs import LIBRARIES, JobQueue
from testing.cluster import Cluster
from testing.leader_changes import OPTIONS, WAYS, bring_back, depose
from testing.load_balancer import LoadBalancer, create_app_user
from testing.ports import free_port
from testing.resp import as_dict, info, ok
from testing.server import REAL_FAULTS, Reference, start_redis_sentinel
from testing.wait import wait_until

pytestmark = pytest.mark.suite("applications")

CHANGES = 20
KILLS = 10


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
        assert not any(counts[count] for count in ("lost", "repeated", "exits", "errors")), (name, counts)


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
