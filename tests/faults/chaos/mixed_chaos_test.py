"""The chaos run in the middle of an upgrade: some nodes run the last release, and the others this build."""
import pytest

from runs import Run
from testing.suites import by_depth
from testing.upgrades import HOLD, RELEASED, RELEASED_LEVEL


@pytest.mark.suite("consensus")
@pytest.mark.parametrize("old_nodes, leases", [(1, False), (2, False), (1, True)])
def test_a_cluster_of_two_releases_is_linearizable(tmp_path, seed, pytestconfig, old_nodes, leases):
    # Replacing members would end the mixture.
    run = Run(tmp_path, seed, nodes=3, leases=leases, without=["membership"], options={HOLD: RELEASED_LEVEL})
    for node in run.servers()[:old_nodes]:
        node.binary = RELEASED
    run.check(pytestconfig.option.seconds or by_depth(40, 300))
