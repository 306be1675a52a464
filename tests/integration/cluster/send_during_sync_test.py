"""A node passes writes on to its peers while its own log is syncing."""
import pytest

from testing.cluster import STEADY
from testing.resp import encode, ok
from testing.server import FAULTS
from testing.wait import wait_until


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_running_sync_does_not_hold_back_the_next_write(start_cluster, role):
    cluster = start_cluster(FAULTS | STEADY)
    leader, (follower, observer) = cluster.leader(), cluster.followers()
    stalled = leader if role == "leader" else follower
    writers = {key: stalled.client() for key in ("first", "second", "third")}
    ok(stalled.command("FAULT.INJECT", "slow-disk", 60_000))
    for key, writer in writers.items():
        writer.send(encode("SET", key, "new"))
        wait_until(f"the other nodes commit the {key} write", lambda: observer.command("GET", key) == b"new", 30)
    assert [writer.read() for writer in writers.values()] == ["OK"] * 3
    stalled.kill()
