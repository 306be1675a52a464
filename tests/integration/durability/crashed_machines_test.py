#!/usr/bin/env python3
"""Machines crash, and take with them what was not synced: who votes then, and what an operator can do."""
import sys
import time

from operated_cluster import Running, done, tool
from server import wait_until
from stories import run_stories

LAX = {"raft.fsync": "everysec", "fault.boot-id": "one"}
TOLD = "RAFT.ACCEPT_LOSS"


def crash_machine(node, boot_id):
    """Its file layer keeps what is not synced in memory: a kill takes that along."""
    node.kill()
    node.server.args["fault.boot-id"] = boot_id
    node.server.start(wait=False)


def part(node):
    return node.status().get("part")


def a_killed_process_is_trusted(binary):
    """raft.fsync everysec: what a process has written outlives it."""
    with Running(binary, {**LAX, "fault.file-layer": "no"}) as cluster:
        follower = next(n for n in cluster.nodes.values() if not n.leads())
        for i in range(50):
            assert follower.ask("SET", f"key{i}", i) == "OK"
        follower.kill()
        follower.server.start(wait=False)
        cluster.wait_serving()
        assert TOLD not in follower.server.log_tail(100)
        assert follower.server.stop() == 0
        follower.server.args["fault.boot-id"] = "two"
        follower.server.start(wait=False)
        cluster.wait_serving()
        assert TOLD not in follower.server.log_tail(100), "it had ended in order"


def a_machine_crashes(binary):
    """raft.fsync everysec: a node whose machine has crashed lacks what it acknowledged. It takes no part in
    elections until a leader has caught it up."""
    with Running(binary, LAX) as cluster:
        leader = cluster.leader()
        first, second = [n for n in cluster.nodes.values() if n is not leader]
        for i in range(200):
            assert leader.ask("SET", f"key{i}", i) == "OK"
        crash_machine(first, "two")
        wait_until(f"caught up; {cluster.describe()}", lambda: part(first) == "voter", 20)
        wait_until("all is there", lambda: first.ask("DBSIZE") == 201, 10)
        assert "this node has caught up with the leader" in first.server.log_tail(100)

        for i in range(200):
            assert leader.ask("SET", f"more{i}", i) == "OK"
        leader.pause()
        crash_machine(first, "three")
        wait_until("distrusted", lambda: part(first) == "distrusted", 20)
        wait_until(f"the operator is told; {first.server.log_tail()}",
                   lambda: TOLD in first.server.log_tail(100), 20)
        assert first.ask("SET", "x", "y", timeout=10).startswith("CLUSTERDOWN")
        assert not second.leads(), "a candidate without the acknowledged writes could win as well"
        # It does not forget that by a restart of its process.
        first.kill()
        first.server.start(wait=False)
        wait_until("still distrusted", lambda: part(first) == "distrusted", 20)
        leader.resume()
        cluster.wait_serving()
        wait_until("trusted again", lambda: part(first) == "voter", 20)
        assert first.ask("GET", "more199") == b"199"


def all_machines_crash(binary):
    """A majority may have lost writes: an operator decides, node by node."""
    with Running(binary, LAX) as cluster:
        leader = cluster.leader()
        assert leader.ask("SET", "kept", "yes") == "OK"
        syncs = {n.id: n.status()["log_syncs"] for n in cluster.nodes.values()}

        def synced():
            leader.ask("SET", "tick", "tock")  # else there is nothing to sync
            return all(n.status()["log_syncs"] >= syncs[n.id] + 2 for n in cluster.nodes.values())
        wait_until("every node has synced it", synced, 20, 0.1)
        for node in cluster.nodes.values():
            node.kill()
        for node in cluster.nodes.values():
            crash_machine(node, "two")
        nodes = list(cluster.nodes.values())
        for node in nodes:
            wait_until("distrusted", lambda: part(node) == "distrusted", 20)
        time.sleep(2)  # several election timeouts
        assert not any(n.status().get("leader_id") for n in nodes), cluster.describe()
        done(tool(binary, nodes[0], "accept-loss"))
        done(tool(binary, nodes[1], "accept-loss"))
        cluster.wait_serving()
        wait_until("the third is caught up", lambda: part(nodes[2]) == "voter", 20)
        assert nodes[2].ask("GET", "kept") == b"yes"


def who_kept_more_than_the_cluster(binary):
    """Two machines lose acknowledged writes, and an operator accepts that. The third still has them, and gives them up."""
    for compacted in (False, True):
        gives_up(binary, compacted)


def gives_up(binary, compacted):
    with Running(binary, LAX) as cluster:
        keeper, *others = cluster.nodes.values()
        assert keeper.server.stop() == 0
        keeper.server.args["fault.file-layer"] = "no"  # what the process has written outlives it
        keeper.server.start(wait=False)
        cluster.wait_serving()
        for node in others:
            assert node.ask("FAULT.DISK", "lie-all-syncs", 1) == "OK"
        for i in range(100):
            assert keeper.ask("SET", f"lost{i}", i) == "OK"
        wait_until("the third knows that all is committed", lambda: keeper.status()["applied_index"] > 100, 20, 0.05)
        if compacted:
            assert keeper.ask("RAFT.SNAPSHOT", timeout=30) == "OK"
        keeper.kill()
        for node in others:
            crash_machine(node, "two")
        for node in others:
            wait_until("distrusted", lambda n=node: part(n) == "distrusted", 20)
            done(tool(binary, node, "accept-loss"))
        wait_until("the two go on", lambda: others[0].ask("SET", "after", "yes") == "OK", 30)
        assert others[0].ask("GET", "lost99") is None

        keeper.server.start(wait=False)
        wait_until(f"it is caught up; {cluster.describe()}", lambda: keeper.ask("GET", "after") == b"yes", 30, 0.1)
        assert keeper.ask("GET", "lost99") is None
        assert "an operator accepted their loss" in keeper.server.log_tail(100)
        others[0].kill()
        assert wait_until("it counts again", lambda: keeper.ask("SET", "with", "two") == "OK", 30)


if __name__ == "__main__":
    sys.exit(run_stories((a_killed_process_is_trusted, a_machine_crashes, all_machines_crash,
                          who_kept_more_than_the_cluster), __doc__))
