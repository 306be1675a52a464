"""One cluster is linearizable under faults. See README.md."""
import pytest

from runs import NotLinearizable, Run, chosen_faults
from testing import paths
from testing.server import COLD
from testing.suites import by_depth, smoke

pytestmark = pytest.mark.probed


@pytest.mark.slow
def test_one_node_is_linearizable(tmp_path, seed):
    Run(tmp_path, seed, nodes=1).check(seconds=10)


# These runs leave restores to restore_test.py and to `make chaos`.
@pytest.mark.parametrize("seconds", [smoke(4), pytest.param(75, marks=[pytest.mark.slow, pytest.mark.heavy])])
def test_three_nodes_are_linearizable(tmp_path, seed, seconds):
    Run(tmp_path, seed, nodes=3, without=["restored-backup"]).check(seconds)


@pytest.mark.slow
def test_five_nodes_are_linearizable_without_leases(tmp_path, seed):
    Run(tmp_path, seed, nodes=5, without=["restored-backup"], readindex=True).check(seconds=45)


@pytest.mark.slow
def test_writes_lost_by_a_lying_disk_are_noticed(tmp_path, seed):
    # A checkpoint that was never synced would make the node refuse to start, and leave no history to check.
    options = {"raft.checkpoint-entries": 1_000_000, "raft.checkpoint-bytes": "480mb"}
    run = Run(tmp_path, seed, nodes=1, faults=["lying-disk"], options=options)
    with pytest.raises(NotLinearizable):
        run.check(seconds=4)


@pytest.mark.suite("consensus")
@pytest.mark.timeout(1200)
def test_a_cold_a_tiered_and_an_untiered_node_agree(tmp_path, seed, pytestconfig):
    run = Run(tmp_path, seed, nodes=3, without=["restored-backup", "membership"])  # New nodes would have no tier.
    run.cluster.nodes[1].args |= COLD
    run.cluster.nodes[2].args["storage.tier-memory"] = "16mb"
    if paths.is_sanitized():
        run.settings["pace"] = 10  # At the usual pace, the cold node would hardly catch up after a restart.
    run.start()
    # Only values that exceed its limit make the tiered node spill, and then those of the clients leave as well.
    with run.cluster.leader().client() as client:
        client.pipeline([("SETRANGE", f"ballast:{i}", 4000, "x") for i in range(5000)])
    run.disturb(pytestconfig.option.seconds or by_depth(60, 600))
    run.verify()


@pytest.mark.suite("consensus")
def test_a_long_run_is_linearizable(tmp_path, seed, pytestconfig):
    option = pytestconfig.option
    run = Run(tmp_path, seed, option.nodes, readindex=option.readindex, leases=option.leases, **chosen_faults(option))
    run.check(option.seconds or by_depth(90, 120))
