#!/usr/bin/env python3
"""The survivor of a lost majority becomes a new cluster from all that it has."""
import shutil
import sys

from cluster_group import Group
from resp import RespError
from server import wait_until
from stories import run_stories

KEYS = 200


def say(server, *command):
    """One command; an error is an exception here."""
    with server.client(60) as client:
        reply = client.command(*command)
    if isinstance(reply, RespError):
        raise RuntimeError(f"{command}: {reply}")
    return reply


def status(server):
    reply = say(server, "RAFT.STATUS")
    return {name.decode(): value for name, value in zip(reply[::2], reply[1::2])}


def name_of(server):
    state = status(server)
    return f"{state['node_id']}@{state['cluster_id'].decode()}"


def the_survivor_goes_on(binary):
    """With what was never committed, too; what is left of the old cluster is refused, and can join empty."""
    # So long the leader goes on appending after the others are gone.
    with Group(binary, {"raft.election-timeout-min-ms": 3000}) as group:
        survivor = group.leader(60)
        lost = [server for server in group.servers if server is not survivor]
        with survivor.client(60) as client:
            assert all(reply == "OK" for reply in client.pipeline([("SET", f"k{i}", i) for i in range(KEYS)]))
            # Whoever joins later must not get the old members out of this checkpoint.
            assert client.command("RAFT.SNAPSHOT") == "OK"
            for server in lost:
                server.process.kill()
            reply = client.command("SET", "never committed", "yes")
            assert isinstance(reply, RespError), reply
            for server in lost:
                server.kill()
        old = name_of(survivor)

        survivor.stop(60)
        survivor.args["recover-as-new-cluster"] = "9" + old
        survivor.start()
        assert name_of(survivor) == old, "another one was meant"
        survivor.kill()
        survivor.args["recover-as-new-cluster"] = old
        survivor.start()
        new = name_of(survivor)
        assert new != old and new.split("@")[0] == old.split("@")[0], (old, new)
        assert say(survivor, "GET", "never committed") == b"yes"
        assert say(survivor, "DBSIZE") == KEYS + 1
        assert say(survivor, "SET", "after", "yes") == "OK"
        survivor.kill()
        survivor.start()  # with the option still there, and raft.initial-members
        assert name_of(survivor) == new and say(survivor, "GET", "after") == b"yes"

        back = lost[0]
        back.start()
        wait_until("the old member is refused", lambda: "another cluster" in back.log_tail(100))
        assert say(survivor, "SET", "still", "alone") == "OK"
        back.stop(60)
        shutil.rmtree(back.folder)
        del back.args["raft.initial-members"]
        back.start()
        contact = f"127.0.0.1:{survivor.args['raft.port']}"
        assert say(back, "RAFT.CLUSTER", "JOIN", contact) == "OK"

        def joined():
            try:
                return say(back, "GET", "never committed") == b"yes" and status(back)["part"] == b"voter"
            except (OSError, RuntimeError):
                return False
        wait_until("it has joined", joined, 60, 0.1)


if __name__ == "__main__":
    sys.exit(run_stories([the_survivor_goes_on], __doc__))
