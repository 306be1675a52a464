#!/usr/bin/env python3
"""WAITAOF: clients wait until their writes are on the disks of one or more nodes."""
import sys
import threading

from cluster_group import Group
from resp import encode, info
from server import Server, wait_until
from stories import run_stories


def expect(reply, wanted, what):
    assert reply == wanted, f"{what}: {reply} instead of {wanted}"


def write_unsynced(client, *wait):
    """A write that no sync has covered yet: sometimes one comes just behind it."""
    wait_until("a write is not synced at once", lambda: client.pipeline(
        [("INCR", "n"), ("WAITAOF", *wait)])[1] == [0, 0], 30)


def the_next_sync_ends_it(binary):
    for mode in "everysec", "no":
        with Server(binary, {"raft.fsync": mode}) as server, server.client() as client:
            for _ in range(2):
                before = int(info(client, "raft")["raft_log_syncs"])
                write_unsynced(client, 0, 0, 0)
                expect(client.command("WAITAOF", 1, 0, 0), [1, 0], f"WAITAOF with raft.fsync {mode}")
                assert int(info(client, "raft")["raft_log_syncs"]) > before, "it did not wait for a sync"
            write_unsynced(client, 1, 0, 1)  # its time is up
            write_unsynced(client, 0, 0, 0)
            number = client.command("CLIENT", "ID")
            client.send(encode("INCR", "n") + encode("WAITAOF", 1, 1, 0))
            with server.client() as other:
                wait_until("it waits", lambda: other.command("CLIENT", "UNBLOCK", number) == 1)
            client.read()
            assert client.read()[1] == 0, "CLIENT UNBLOCK ends it as its time would"


def acknowledged_writes_are_synced(binary):
    with Server(binary) as server, server.client() as client:
        client.command("SET", "a", 1)
        expect(client.command("WAITAOF", 0, 0, 0), [1, 0], "with raft.fsync always")
        expect(client.command("WAITAOF", 1, 1, 50), [1, 0], "there is no other node")


def nothing_is_on_disk_without_one(binary):
    with Server(binary, {"raft.log-engine": "memory"}) as server, server.client() as client:
        client.command("SET", "a", 1)
        expect(client.command("WAITAOF", 0, 0, 0), [0, 0], "a log in memory")
        expect(client.command("WAITAOF", 1, 0, 0),
               "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.", "a log in memory")


def every_node_counts_the_others(binary):
    for mode in "always", "everysec":
        with Group(binary, {"raft.fsync": mode}) as group:
            leader, (follower, gone) = group.leader(), group.followers()
            for server in leader, follower:
                with server.client(timeout=60) as client:
                    client.command("SET", "a", mode)
                    expect(client.command("WAITAOF", 1, 2, 0), [1, 2], "all nodes")
            gone.kill()
            for server in leader, follower:
                with server.client(timeout=60) as client:
                    client.command("SET", "a", 2)
                    expect(client.command("WAITAOF", 1, 1, 0), [1, 1], "the nodes that are left")
                    expect(client.command("WAITAOF", 1, 2, 300), [1, 1], "a node is gone")
            with follower.client(timeout=60) as client:
                client.command("SET", "a", 3)
                replies = []
                waiting = threading.Thread(target=lambda c=client, r=replies: r.append(c.command("WAITAOF", 1, 2, 0)))
                waiting.start()
                gone.start()
                waiting.join(60)
                expect(replies, [[1, 2]], "the node is back")


STORIES = [the_next_sync_ends_it, acknowledged_writes_are_synced, nothing_is_on_disk_without_one,
           every_node_counts_the_others]

if __name__ == "__main__":
    sys.exit(run_stories(STORIES, __doc__))
