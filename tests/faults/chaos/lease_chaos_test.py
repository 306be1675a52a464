"""Reads stay linearizable while every kind of fault strikes the followers' read leases."""
import pytest

from runs import CACHE, LOSSLESS, Run, ShardedRun
from testing.suites import by_depth

LAYOUTS = {"three": (Run, {"nodes": 3}),
           "five": (Run, {"nodes": 5}),
           "shards": (ShardedRun, {"shards": 3, "nodes": 3}),
           "cache": (Run, {"nodes": 3, "faults": LOSSLESS, "options": CACHE})}


@pytest.mark.suite("consensus")
@pytest.mark.parametrize("layout", LAYOUTS)
def test_reads_under_leases_are_linearizable(tmp_path, seed, pytestconfig, layout):
    run, arguments = LAYOUTS[layout]
    run(tmp_path, seed, leases=True, **arguments).check(pytestconfig.option.seconds or by_depth(60, 600))
