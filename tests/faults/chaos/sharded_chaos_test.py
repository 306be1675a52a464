"""Runs the clients and faults of chaos_test.py against several shards, while slots migrate all the time."""
import pytest

from runs import ShardedRun, chosen_faults
from testing.suites import by_depth, slow, smoke

pytestmark = pytest.mark.probed


@pytest.mark.parametrize("nodes, seconds", [smoke(1, 1), slow(3, 20)])
def test_shards_are_linearizable_while_slots_migrate(tmp_path, seed, nodes, seconds):
    ShardedRun(tmp_path, seed, shards=2, nodes=nodes).check(seconds)


@pytest.mark.suite("consensus")
def test_a_long_run_is_linearizable_while_slots_migrate(tmp_path, seed, pytestconfig):
    option = pytestconfig.option
    seconds = option.seconds or by_depth(60, 120)
    chosen = chosen_faults(option)
    ShardedRun(tmp_path, seed, option.shards, option.nodes, leases=option.leases, **chosen).check(seconds)
