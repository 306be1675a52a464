"""Events that strike the whole Kubernetes cluster. Each test has a durable release and a cache side by side."""
import concurrent.futures
import contextlib
import statistics
import time

import pytest

from helm_release import KINDS, SECONDS, eventually
from testing.resp import as_dict, ok

pytestmark = [pytest.mark.suite("helm", full=True), pytest.mark.exclusive]


def install_both(new_release, values):
    releases = [new_release() for _ in KINDS]
    for release, kind in zip(releases, KINDS.values()):
        release.install(f"{kind},{values}")
    for release in releases:
        release.settle()
    return releases


@contextlib.contextmanager
def under_load(releases, what, planned=True):
    with contextlib.ExitStack() as stack:
        for release in releases:
            stack.enter_context(release.under_load(what, planned))
        yield
        for release in releases:
            release.settle()


def move_leader(release, machine):
    statuses = {pod: as_dict(release.ask(pod, "RAFT.STATUS")) for pod in release.pods().values()}
    (leader,) = (pod for pod in statuses if statuses[pod]["role"] == "leader")
    (target,) = (pod for pod in statuses if pod.machine == machine)
    if target is not leader:
        ok(release.ask(leader, "RAFT.TRANSFER_LEADER", statuses[target]["node_id"]))


def test_machines_are_drained_one_after_the_other(kubernetes, new_release):
    releases = install_both(new_release, "antiAffinity=preferred")
    kubectl = releases[0].api.kubectl
    with under_load(releases, "draining two machines"):
        for machine in kubernetes.machines()[1:3]:
            try:
                kubectl("drain", machine, "--ignore-daemonsets", "--delete-emptydir-data", f"--timeout={SECONDS}s")
            finally:
                kubectl("uncordon", machine)


def test_the_machine_of_the_leaders_dies(kubernetes, new_release):
    releases = install_both(new_release, "antiAffinity=required")
    shared = set.intersection(*({pod.machine for pod in release.pods().values()} for release in releases))
    # A rollout begins with kiwi-2. It endangers the quorum only if another pod is the dead one.
    first = [release.pods()["kiwi-2"].machine for release in releases]
    machine = min(shared - {kubernetes.machines()[0]}, key=first.count)
    for release in releases:
        move_leader(release, machine)
    with under_load(releases, "crashing a machine, and upgrading meanwhile", planned=False):
        kubernetes.drive("crash", machine)
        try:
            for release in releases:
                release.await_writes()
                # Kubernetes still takes the dead pod to be ready.
                release.upgrade("config.timeout=300")
            for release in releases:
                eventually("Kubernetes notices the failure",
                           lambda: not any(pod.ready for pod in release.pods().values() if pod.machine == machine))
                release.await_writes()
        finally:
            kubernetes.drive("start", machine)


def test_a_dns_cache_hardly_slows_a_rollout(kubernetes, new_release):
    def time_rollout(release):
        with release.under_load("kubectl rollout restart"):
            begin = time.monotonic()
            release.restart()
            release.settle()
            return time.monotonic() - begin

    def time_rollouts(release):
        """Kubernetes sometimes waits for minReadySeconds twice, so one sample would not do."""
        return statistics.median(time_rollout(release) for _ in range(3))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        try:
            kubernetes.drive("dns", 0)
            releases = install_both(new_release, "replicas=3")
            uncached = list(pool.map(time_rollouts, releases))
        finally:
            kubernetes.drive("dns", 30)
        for release in releases:
            release.settle()
        cached = list(pool.map(time_rollouts, releases))
    print(f"seconds for {list(KINDS)}: {cached} with the DNS cache, {uncached} without")
    assert all(slow <= 1.2 * fast for slow, fast in zip(cached, uncached))
