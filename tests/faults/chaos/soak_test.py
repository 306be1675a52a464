"""Runs three nodes as in production, under a mixed load with six evenly spaced faults.

The clients use TLS and connect through HAProxy, and an archiver runs. A kill and a rolling upgrade come first. All
processes then live to the end, so that a restart cannot hide a leak. Memory levels off after about ten minutes, so a
run needs half an hour to pass.
"""
import collections
import contextlib
import os
import pathlib
import statistics
import time

import pytest

from nemesis import clear, inject
from testing.cluster import wait_equal
from testing.ctl import Background, ctl
from testing.events import add_rule
from testing.load_balancer import LoadBalancer
from testing.mixed_load import MixedLoad
from testing.server import FAULTS, Server
from testing.upgrades import HOLD, LEVEL, next_build, restart_with
from testing.wait import wait_until

pytestmark = pytest.mark.probed

REQUESTS_PER_SECOND = 600
# The requests that a failing client cannot send count too, so this is an outage of 2.5 s. Runs show up to 1.3 s.
FAILURES_PER_FAULT_MAX = 2.5 * REQUESTS_PER_SECOND
Usage = collections.namedtuple("Usage", "memory_mb descriptors threads disk_mb")


@contextlib.contextmanager
def injected(node, fault, **values):
    inject(node, fault, **values)
    yield
    clear(node)


@contextlib.contextmanager
def leader_killed(cluster):
    leader = cluster.leader()
    leader.kill()
    yield
    leader.start()


def leader_cut_off(cluster):
    return injected(cluster.leader(), "isolation")


@contextlib.contextmanager
def follower_frozen(cluster):
    follower = cluster.followers()[0]
    follower.pause()
    yield
    follower.resume()


def leader_on_a_slow_disk(cluster):
    return injected(cluster.leader(), "slow-disk", ms=200)


def leader_on_a_full_disk(cluster):
    return injected(cluster.leader(), "disk-full")


def leader_losing_messages(cluster):
    return injected(cluster.leader(), "drop", a=cluster.leader().id, b=cluster.followers()[0].id, p=0.05)


SCHEDULE = (leader_killed, leader_cut_off, follower_frozen, leader_on_a_slow_disk, leader_on_a_full_disk,
            leader_losing_messages)


def upgrade(cluster, balancer, load):
    for node in cluster.servers:
        restart_with(node, next_build())
        cluster.wait_serving()
        balancer.wait_all_up()
        load.await_progress()


def usage_of(process, folder):
    proc, disk_bytes = pathlib.Path(f"/proc/{process.pid}"), 0
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            disk_bytes += path.stat().st_blocks * 512
    resident_bytes = int((proc / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    return Usage(resident_bytes >> 20, len(os.listdir(proc / "fd")), len(os.listdir(proc / "task")), disk_bytes >> 20)


def watch(programs, until):
    """Returns the median Usage of each (process, folder) from now to the time `until`."""
    samples = []
    while not samples or time.monotonic() < until:
        samples.append([usage_of(*program) for program in programs])
        time.sleep(0.5)
    return [Usage(*map(statistics.median_low, zip(*series))) for series in zip(*samples)]


def assert_level(earlier, last):
    """Compares a program's last Usage with its highest earlier one, since the leader's role moves between nodes."""
    before = Usage(*map(max, zip(*earlier)))
    assert last.memory_mb <= before.memory_mb * 1.1 and last.disk_mb <= before.disk_mb * 1.25, (before, last)
    assert last.descriptors <= before.descriptors + 4 and last.threads <= before.threads + 2, (before, last)


def assert_restores(leader, archive):
    wait_until("the short-lived keys have expired",
               lambda: not any(leader.command("KEYS", pattern) for pattern in ("cache:*", "lock:*", "tokens")))
    ended_ms = (int(leader.command("TIME")[0]) + 1) * 1000
    wait_until("the archive is complete", lambda: leader.status()["archive_restores_until_unix_ms"] > ended_ms, 90)
    with Server({"restore-from": archive}) as clone:
        assert clone.command("DEBUG", "DIGEST") == leader.command("DEBUG", "DIGEST")


@pytest.mark.suite("endurance", full=True)
def test_a_cluster_serves_for_a_long_time(start_cluster, seed, pytestconfig, tmp_path):
    period = (pytestconfig.option.seconds or 1800) / len(SCHEDULE)
    # The level is pinned, because there is no kiwi-ctl of the next level.
    cluster = start_cluster({**FAULTS, HOLD: LEVEL}, metrics=True, tls=True)
    add_rule(cluster.wait_serving().command, "changes", "cache:", "set,expired", 1000, "VALUES")
    archive, often, usage = tmp_path / "archive", f"{period / 4:.0f}s", []
    with LoadBalancer(cluster.servers) as balancer, Background(
            tmp_path, balancer, "archive", archive, "--backup-every", often, "--retain", often,
            "--drill-every", often) as archiver:
        with MixedLoad([balancer], seed, clients=12, requests_per_second=REQUESTS_PER_SECOND) as load:
            begin = time.monotonic()
            for number, fault in enumerate(SCHEDULE, 1):
                load.await_progress()
                failures_before = load.failures
                with fault(cluster):
                    time.sleep(period / 10)
                cluster.wait_serving()
                if number == 1:
                    upgrade(cluster, balancer, load)
                programs = [*((node.process, node.folder) for node in cluster.servers), (archiver.process, archive)]
                usage.append(watch(programs, begin + number * period))
                print(f"\n{fault.__name__}: {load.requests} requests, {load.failures} failed, longest wait "
                      f"{load.longest_wait_seconds:.2f} s. The nodes and the archiver:", *usage[-1], sep="\n  ")
                assert load.failures - failures_before <= FAILURES_PER_FAULT_MAX
        assert_restores(cluster.leader(), archive)
        wait_equal(cluster.servers)
        wait_until("the cluster is healthy", lambda: ctl("status", node=balancer).returncode == 0, pause=0.5)
    print(f"{1 - load.failures / load.requests:.4%} of the requests succeeded, and no acknowledged write was lost")
    # In the first period, the data grow to their full size, as do the log files that the fault layer keeps in memory.
    for _, second, third, *_, last in zip(*usage):
        assert_level((second, third), last)
