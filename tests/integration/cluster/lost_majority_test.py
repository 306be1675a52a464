"""The survivor of a lost majority becomes a new cluster from all that it has."""
import shutil

import pytest

from testing.resp import ok
from testing.wait import wait_until

KEYS = 200


def name_of(server):
    state = server.status()
    return f"{state['node_id']}@{state['cluster_id']}"


def test_the_survivor_recovers_as_a_new_cluster(start_cluster):
    """With what was never committed, too; what is left of the old cluster is refused, and can join empty."""
    # So long the leader goes on appending after the others are gone.
    cluster = start_cluster({"raft.election-timeout-min-ms": 3000})
    survivor = cluster.leader()
    lost = [server for server in cluster.servers if server is not survivor]
    with survivor.client() as client:
        assert all(reply == "OK" for reply in client.pipeline([("SET", f"k{i}", i) for i in range(KEYS)]))
        # Whoever joins later must not get the old members out of this checkpoint.
        assert client.command("RAFT.SNAPSHOT") == "OK"
        for server in lost:
            server.kill()
        with pytest.raises(ConnectionError):  # The outcome is unknown.
            client.command("SET", "never committed", "yes")
    old = name_of(survivor)

    survivor.stop()
    survivor.args["recover-as-new-cluster"] = "9" + old
    survivor.start()
    assert name_of(survivor) == old, "another one was meant"
    survivor.kill()
    survivor.args["recover-as-new-cluster"] = old
    survivor.start()
    new = name_of(survivor)
    assert new != old and new.split("@")[0] == old.split("@")[0], (old, new)
    assert survivor.command("GET", "never committed") == b"yes"
    assert survivor.command("DBSIZE") == KEYS + 1
    assert survivor.command("SET", "after", "yes") == "OK"
    survivor.kill()
    survivor.start()  # with the option still there, and raft.initial-members
    assert name_of(survivor) == new and ok(survivor.command("GET", "after")) == b"yes"

    back = lost[0]
    back.start()
    wait_until("the old member is refused", lambda: "another cluster" in back.log_tail(100))
    assert survivor.command("SET", "still", "alone") == "OK"
    back.stop()
    shutil.rmtree(back.folder)
    del back.args["raft.initial-members"]
    back.start()
    contact = f"127.0.0.1:{survivor.args['raft.port']}"
    assert back.command("RAFT.CLUSTER", "JOIN", contact) == "OK"

    wait_until("it has joined",
               lambda: back.ask("GET", "never committed") == b"yes" and back.status().get("part") == "voter")


def test_a_node_without_data_refuses_to_recover(start_cluster):
    """The emptied node has the old cluster's id again, and would serve as a second, empty cluster."""
    node = start_cluster().servers[0]
    old = name_of(node)
    node.kill()
    shutil.rmtree(node.folder)
    node.args["recover-as-new-cluster"] = old
    for _ in range(2):  # The second start finds the files of the first.
        assert "nothing to recover" in node.refused_start()
    del node.args["recover-as-new-cluster"]
    node.start(wait=False)
    wait_until("it has rejoined", lambda: node.ask("SET", "key", 1) == "OK")
