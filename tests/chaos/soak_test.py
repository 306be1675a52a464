"""Runs three nodes under a mixed load, with six evenly spaced faults and a rolling upgrade (`make suite NAME=soak`).

The kill and the upgrade come first. All processes then live to the end, so that a restart cannot hide a leak.
"""
import contextlib
import os
import statistics
import time

import pytest

from nemesis import clear, inject
from testing.cluster import wait_equal
from testing.mixed_load import MixedLoad
from testing.upgrades import next_build, restart_with

pytestmark = pytest.mark.probed

SUCCESS_MIN = 0.999
MEMORY_GROWTH_MAX = 1.1
DESCRIPTOR_GROWTH_MAX = 4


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


def upgrade(cluster, load):
    for node in cluster.servers:
        restart_with(node, next_build())
        cluster.wait_serving()
        load.spread()
        load.await_progress()


def descriptors(node):
    return len(os.listdir(f"/proc/{node.process.pid}/fd"))


def watch(cluster, until):
    """Returns each node's median memory in MB and median number of descriptors from now to the time `until`."""
    samples = []
    while not samples or time.monotonic() < until:
        samples.append([(node.rss_bytes() >> 20, descriptors(node)) for node in cluster.servers])
        time.sleep(0.5)
    return [tuple(map(statistics.median_low, zip(*series))) for series in zip(*samples)]


@pytest.mark.soak
def test_a_cluster_serves_for_a_long_time(start_cluster, seed, pytestconfig):
    period = pytestconfig.option.seconds / len(SCHEDULE)
    cluster = start_cluster({"fault.enabled": "yes"})
    usage = []
    with MixedLoad(cluster.servers, seed, clients=12, requests_per_second=600) as load:
        begin = time.monotonic()
        for number, fault in enumerate(SCHEDULE, 1):
            load.await_progress()
            with fault(cluster):
                time.sleep(period / 10)
            cluster.wait_serving()
            load.spread()
            if number == 1:
                upgrade(cluster, load)
            usage.append(watch(cluster, begin + number * period))
            print(f"\n{fault.__name__:23} {load.requests:8} requests, {load.failures:5} failed, longest wait "
                  f"{load.longest_wait_seconds:.2f} s; MB and descriptors of the nodes: {usage[-1]}", end="")
    wait_equal(cluster.servers)
    success = 1 - load.failures / load.requests
    print(f"\n{success:.4%} of the requests succeeded, and no acknowledged write was lost")
    assert success >= SUCCESS_MIN
    # In the first period, the data grow to their full size, as do the log files that the fault layer keeps in memory.
    for (memory_before, descriptors_before), (memory, descriptors_now) in zip(usage[1], usage[-1]):
        assert memory <= memory_before * MEMORY_GROWTH_MAX
        assert descriptors_now <= descriptors_before + DESCRIPTOR_GROWTH_MAX
