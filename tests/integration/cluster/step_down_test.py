"""A leader that shuts down waits only for a successor that is running."""
import pytest

from testing.cluster import wait_equal

TIMED_OUT = "no other node took over the leadership in time"


@pytest.mark.parametrize("stopped", [[0], [1], [0, 1]], ids=["first", "second", "both"])
def test_a_stopped_follower_is_no_successor(cluster, stopped):
    leader, followers = cluster.leader(), cluster.followers()
    wait_equal(cluster.servers)
    for index in stopped:
        followers[index].stop()
    leader.stop()
    assert TIMED_OUT not in leader.log.read_text()
