"""Runs the clients of chaos_test.py against a cache, whose nodes lose their data whenever they stop."""
import time

import pytest

import workload
from runs import CACHE, LOSSLESS, ONE_AT_A_TIME, Run, ShardedRun, chosen_faults
from testing.suites import by_depth, slow, smoke


def allow_emptying(run):
    """Adds deletions of all keys, with unknown outcomes, to the history of each round of faults, and returns `run`.

    The checker then accepts a key that has vanished, but still no value that was overwritten or deleted.
    """
    play = run.nemesis.round

    def play_and_record(log):
        start = workload.now_us()
        play(log)
        with open(run.folder / "history.emptied", "a") as history:
            for key, _ in workload.all_keys(time.monotonic() - run.begin):
                # A round may kill its victims again, and so empty the cache twice.
                history.write(f"0 {start} - {key} DEL -> ?\n" * 2)
    run.nemesis.round = play_and_record
    return run


@pytest.mark.slow
def test_a_cache_is_linearizable_with_one_node_down_at_a_time(tmp_path, seed):
    Run(tmp_path, seed, nodes=3, faults=ONE_AT_A_TIME, options=CACHE).check(seconds=30)


@pytest.mark.parametrize("nodes, seconds", [smoke(3, 1), slow(3, 25), slow(5, 25)])
def test_a_cache_returns_from_quorum_losses_and_is_never_stale(tmp_path, seed, nodes, seconds):
    allow_emptying(Run(tmp_path, seed, nodes, faults=["kill-majority"], options=CACHE)).check(seconds)


@pytest.mark.slow
def test_a_sharded_cache_is_never_stale_while_slots_migrate(tmp_path, seed):
    run = ShardedRun(tmp_path, seed, shards=2, nodes=3, faults=["kill-majority"], options=CACHE)
    allow_emptying(run).check(seconds=25)


@pytest.mark.suite("consensus")
def test_a_long_run_of_a_cache_is_linearizable(tmp_path, seed, pytestconfig):
    option = pytestconfig.option
    seconds = option.seconds or by_depth(30, 120)
    chosen = chosen_faults(option)
    chosen |= {"faults": chosen["faults"] or LOSSLESS, "options": CACHE | chosen["options"]}
    Run(tmp_path, seed, option.nodes, leases=option.leases, **chosen).check(seconds)
