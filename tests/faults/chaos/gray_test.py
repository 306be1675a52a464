"""A node with a gray failure must neither break linearizability nor slow the other nodes' clients. See README.md."""
import contextlib
import fcntl
import functools
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import workload
from runs import Run, chosen_faults
from testing.cluster import Cluster
from testing.disturbance import simulated_disk
from testing.leases import Renewer
from testing.network import PRIORITY, Network, address
from testing.wait import wait_until

pytestmark = pytest.mark.needs("root")

RECOVERY_SECONDS, WARM_UP_SECONDS, MEASURED_SECONDS = 15, 2, 6
RATE_SHARE_MIN = 0.8
ROUND_TRIP_MS = 2
# The pause keeps the machine from limiting the rate. A stall still costs a writer its whole duration.
WRITER_PAUSE_SECONDS = 0.01
LARGE_VALUE = os.urandom(3000)
GIVES_WAY = "giving up the leadership"
HOSTS, CONTROL_HOSTS = (1, 2, 3), (4, 5, 6)


@contextlib.contextmanager
def running(*tasks):
    """Runs each task(stop) in a thread, and sets the event `stop` at the end of the block."""
    stop = threading.Event()
    with ThreadPoolExecutor(len(tasks)) as pool:
        futures = [pool.submit(task, stop) for task in tasks]
        try:
            yield
        finally:
            stop.set()
    for future in futures:
        future.result()


def bad_links(*, outbound=False, inbound=False, **impairment):
    """Returns a failure of the links to a node's peers. Clients still reach the node, and would see its stale reads."""
    def fail(network, node, stop):
        peers = [host for host in HOSTS if host != node.id]
        links = [(node.id, peer) for peer in peers if outbound] + [(peer, node.id) for peer in peers if inbound]
        network.impair(links, **impairment)
        stop.wait()
        network.impair(links)
    return fail


def throttle(_network, node, stop):
    """Stops the node as the kernel stops a container that has used its quota of 45 ms in a period of 100 ms."""
    while not stop.wait(0.045):
        node.freeze(0.055)


def stall_file(node):
    return node.folder.with_suffix(".stall")


def stall_disk(_network, node, stop):
    while not stop.wait(0.5):
        with open(stall_file(node), "w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            stop.wait(0.5)


FAILURES = {"large-out": bad_links(outbound=True, bytes_max=1400),
            "large-in": bad_links(inbound=True, bytes_max=1400),
            "loss-out": bad_links(outbound=True, loss=0.3),
            "loss-in": bad_links(inbound=True, loss=0.3),
            "mute": bad_links(outbound=True, loss=1),
            "jitter": bad_links(outbound=True, inbound=True, jitter_ms=50),
            "quota": throttle,
            "disk": stall_disk}


class HostedRun(Run):
    """A run whose three nodes have hosts of their own. The test injects the fault, instead of the nemesis."""

    def __init__(self, folder, seed, network, hosts, options):
        folder.mkdir()
        options = {"protected-mode": "no", "raft.secret": os.urandom(32).hex(), **options}
        cluster = Cluster(options, hosts=[address(host) for host in hosts], tls=False)
        for host, node in zip(hosts, cluster.servers):
            node.launcher = [*PRIORITY, *network.enter(host), *simulated_disk(stall_file=stall_file(node))]
        super().__init__(folder, seed, len(hosts), cluster=cluster)
        # A node that hardly commits also expires keys late.
        self.settings |= {"pace": 15, "expiry_slack_ms": None,
                          "hosts": {node.port: node.host for node in cluster.servers}}
        self.renewer = Renewer(self.servers)
        self.writes = 0

    @contextlib.contextmanager
    def clients(self):
        """Records a history on all nodes, and keeps the followers asking for read leases."""
        self.publish_ports()
        self.begin = self.settings["begin"] = time.monotonic()
        record = functools.partial(workload.run_threads, 0, self.clients_per_process, self.ports, self.settings)
        with self.renewer, running(record):
            yield
        self.ran = time.monotonic() - self.begin

    def writers(self, victim):
        """Returns a context in which `writes` counts the SETs of one client on each node but `victim`."""
        def write(node, stop):
            while not stop.wait(WRITER_PAUSE_SECONDS):
                with contextlib.suppress(OSError), node.client(workload.TIMEOUT_SECONDS) as client:
                    while not stop.wait(WRITER_PAUSE_SECONDS):
                        if client.command("SET", f"large:{node.id}", LARGE_VALUE) == "OK":
                            self.writes += 1
        return running(*(functools.partial(write, node) for node in self.servers() if node is not victim))


def check_failure(folder, seed, failure, role, options):
    with contextlib.ExitStack() as stack:
        stack.callback(os.setpriority, os.PRIO_PROCESS, 0, os.nice(0))
        os.nice(-15)  # Other tests would otherwise delay the clients more than the failure does.
        network = stack.enter_context(contextlib.closing(Network(len(HOSTS + CONTROL_HOSTS), ROUND_TRIP_MS)))
        run = HostedRun(folder / "gray", seed, network, HOSTS, options)
        control = HostedRun(folder / "control", seed, network, CONTROL_HOSTS, options)
        for each in (run, control):
            stack.callback(each.cluster.close)
            each.start()
        stopped = control.cluster.followers()[0]
        stopped.stop()
        with run.clients():
            wait_until("the followers hold leases", lambda: run.renewer.all_followers_hold(run.cluster, 0.5), 120)
            victim = run.cluster.leader() if role == "leader" else run.cluster.followers()[0]
            with run.writers(victim), running(functools.partial(FAILURES[failure], network, victim)):
                time.sleep(RECOVERY_SECONDS - WARM_UP_SECONDS)
                with control.clients(), control.writers(stopped):
                    time.sleep(WARM_UP_SECONDS)
                    run.writes = control.writes = 0
                    time.sleep(MEASURED_SECONDS)
                    writes, expected = run.writes, control.writes
                print(f"{failure} on {role} {victim.id}: {writes} writes, and {expected} with a stopped node;",
                      run.cluster.describe())
            run.cluster.wait_serving()
        run.verify()
    assert writes >= RATE_SHARE_MIN * expected > 0
    assert not [node for node in run.servers() if node is not victim and GIVES_WAY in node.log.read_text()]


@pytest.mark.suite("consensus")
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("failure", FAILURES)
def test_a_sick_durable_node_slows_nobody(tmp_path, seed, pytestconfig, failure, role):
    check_failure(tmp_path, seed, failure, role, chosen_faults(pytestconfig.option)["options"])


@pytest.mark.suite("consensus", full=True)
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("failure", [name for name in FAILURES if name != "disk"])
def test_a_sick_cache_node_slows_nobody(tmp_path, seed, failure, role):
    check_failure(tmp_path, seed, failure, role, {"storage.backend": "memory"})
