"""Every command does what it does in Valkey: in every context, under every condition, at every size. See README.md."""
import os
import re
import shlex

import pytest

from matrix import cells, compare, sides
from matrix.commands import read_table
from matrix.conditions import CONDITIONS, Evicting
from matrix.data import DataReader
from matrix.differences import unintended
from matrix.sizes import all_sizes
from matrix.values import Values
from testing import paths
from testing.resp import info
from testing.server import Reference
from testing.suites import by_depth

SLICE_SEED = 1
CELLS_PER_TIMEOUT = 100

# Cluster clients know the nodes, so cluster mode has no spread layout.
PARTS = [(condition, layout) for condition in CONDITIONS for layout in ("standalone", "follower", "spread")
         if layout != "spread" or not CONDITIONS[condition].needs_one_slot]


class Matrix:
    """The servers for one condition, on which its cells run one after the other."""

    def __init__(self, condition, layout, seed):
        scratch = Reference().start()
        reader = DataReader(scratch)
        self._seed, self._values = seed, Values(scratch)
        self.kiwi = sides.start_kiwi(CONDITIONS[condition], layout, reader)
        self.reference = sides.start_reference(CONDITIONS[condition], layout, reader)

    def scenario(self, cell):
        return cells.Scenario(cell, self._seed, self._values, self.kiwi.admin)

    def mismatches(self, scenario):
        seen = self.kiwi.observe(scenario)
        if scenario.in_reference:
            return list(compare.with_reference(scenario, seen, self.reference.observe(scenario)))
        return list(compare.with_plain(scenario, seen, self.kiwi.observe(scenario.as_plain())))


def report(cell, layout, scenario, mismatches, seed):
    replay = ["/usr/bin/python3", "-m", "pytest", "tests/integration/matrix", "--suite=compatibility", f"--seed={seed}",
              f"--build-dir={paths.build_dir}", "-k", f"{cell.condition}-{layout}",
              f"--cell=^{re.escape(str(cell))}$"]
    lines = [f"{cell}: {compare.condensed(scenario.args)[:300]} as {scenario.user} in RESP{scenario.protocol}"]
    for aspect, *texts in mismatches:
        start = max(0, len(os.path.commonprefix(texts)) - 100)
        got, expected = (text[start:start + 400].replace("\n", "; ") for text in texts)
        lines += [f"  {aspect}:", f"    got      {got}", f"    expected {expected}"]
    return "\n".join([*lines, f"  replay: {shlex.join(replay)}"])


def run_cells(condition, layout, seed, pattern, count):
    matrix = Matrix(condition, layout, seed)
    table, sizes = read_table(matrix.kiwi.admin, matrix.reference.admin), all_sizes(matrix.kiwi.admin)
    chosen = [cell for cell in cells.choose(table, sizes, condition, seed, pattern, count)
              if (cell.context == "follower") == (layout == "follower")]
    failures = []
    for cell in chosen:
        scenario = matrix.scenario(cell)
        try:
            mismatches = list(unintended(cell, matrix.mismatches(scenario)))
        except Exception:
            print(*failures, report(cell, layout, scenario, [], seed), sep="\n")
            raise
        if mismatches:
            failures.append(report(cell, layout, scenario, mismatches, seed))
    evicts = isinstance(CONDITIONS[condition], Evicting)
    if evicts and not pattern and info(matrix.kiwi.admin, "stats")["evicted_keys"] == "0":
        failures.append("the cache has evicted nothing")
    if failures:
        pytest.fail("\n".join([f"{len(failures)} of {len(chosen)} cells differ", *failures]), pytrace=False)


def pytest_generate_tests(metafunc):
    """Parametrizes test_a_slice, whose timeout grows with --cells."""
    if metafunc.function is not test_a_slice:
        return
    config = metafunc.config
    timeout = pytest.mark.timeout(float(config.getini("timeout")) * max(1, config.option.cells / CELLS_PER_TIMEOUT))
    # Each condition runs on one node, and each layout without a condition.
    metafunc.parametrize("condition, layout", [
        pytest.param(condition, layout,
                     marks=[timeout] + [pytest.mark.slow] * (condition != "none" and layout != "standalone"))
        for condition, layout in PARTS])


def test_a_slice(pytestconfig, condition, layout):
    option = pytestconfig.option
    run_cells(condition, layout, SLICE_SEED if option.seed is None else option.seed, option.cell, option.cells)


@pytest.mark.suite("compatibility")
@pytest.mark.parametrize("condition, layout", PARTS)
def test_every_pair(pytestconfig, condition, layout, seed):
    pattern = pytestconfig.option.cell
    run_cells(condition, layout, seed, pattern, None if pattern else by_depth(500, None))
