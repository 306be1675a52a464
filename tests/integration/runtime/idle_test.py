"""The periodic threads of an idle node rest, and work wakes them."""
import pathlib
import re

from testing.resp import info, ok
from testing.wait import wait_until

RESTING = ("kiwi-tick", "kiwi-watch", "kiwi-scaler")


def sleeps(node):
    """Returns how often each thread has gone to sleep."""
    texts = [path.read_text() for path in pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/status")]
    return {text.split()[1]: int(re.search(r"^voluntary_ctxt_switches:\s+(\d+)", text, re.M)[1]) for text in texts}


def sleeps_in_a_round(node):
    """Counts over one or two periods of a thread that wakes once a second."""
    before = sleeps(node)
    wait_until("two periods begin", lambda: sleeps(node)["kiwi-measure"] >= before["kiwi-measure"] + 2)
    after = sleeps(node)
    return [after[name] - before[name] for name in RESTING]


def test_an_idle_node_rests_until_a_write(node, client):
    def a_write_wakes_all():
        ok(client.command("SET", "k", 1))
        return min(sleeps_in_a_round(node)) >= 15
    wait_until("the threads rest", lambda: max(sleeps_in_a_round(node)) <= 6)
    wait_until("they work", a_write_wakes_all)


def test_a_resting_cluster_keeps_its_leader_and_replaces_a_frozen_one(start_cluster):
    cluster = start_cluster({"raft.heartbeat-ms": 400, "raft.election-timeout-min-ms": 2000})
    leader = cluster.wait_serving()
    term = info(leader.client(), "raft")["raft_term"]
    for node in cluster.servers:
        wait_until("the threads rest", lambda: max(sleeps_in_a_round(node)) <= 9)
    assert info(leader.client(), "raft")["raft_term"] == term
    follower = cluster.followers()[0]
    leader.pause()
    wait_until("the others take writes", lambda: follower.command("SET", "k", 1) == "OK")
    leader.resume()
