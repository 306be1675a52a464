#!/usr/bin/env python3
"""A restored backup is a new cluster: no member of the old one listens to it, nor it to them."""
import pathlib
import shutil
import sys
import tempfile

from cluster_group import Group
from resp import RespError, fetch_backup
from server import Server, wait_equal, wait_until
from stories import run_stories


def say(server, *command):
    """One command; an error is an exception here."""
    with server.client(60) as client:
        reply = client.command(*command)
    if isinstance(reply, RespError):
        raise RuntimeError(f"{command}: {reply}")
    return reply


def status(server):
    reply = say(server, "RAFT.STATUS")
    names = [name.decode() for name in reply[::2]]
    return dict(zip(names, reply[1::2]))


def all_serve(servers, key):
    """Each takes a write, and all come to the same data."""
    for i, server in enumerate(servers):
        server.wait_ready()
        def written():
            with server.client(60) as client:
                return client.command("SET", f"{key}{i}", "x") == "OK"
        wait_until(f"it takes writes: {server.log_tail()}", written, pause=0.1)
    wait_equal(servers)


def backup(group, path):
    say(group.servers[0], "SET", "saved", "yes")
    with group.servers[0].client(60) as client:
        fetch_backup(client, path)
    say(group.servers[0], "SET", "later", "yes")


def restored_on_one_member(binary):
    """The others go on without a leader that they lost meanwhile, and nobody is served old data."""
    with tempfile.TemporaryDirectory(prefix="kiwi-restore-") as folder, Group(binary) as group:
        file = pathlib.Path(folder) / "backup"
        backup(group, file)
        *healthy, third = group.servers
        third.stop()
        shutil.rmtree(third.folder)
        third.args["restore-from"] = file
        for server in healthy:
            server.stop()
        third.start()
        for server in healthy:
            server.start(wait=False)
        all_serve(healthy, "after")
        wait_until("they were told apart", lambda: "another cluster" in third.log_tail(100))
        for server in healthy:
            assert status(server)["part"] == b"voter"
            assert say(server, "GET", "later") == b"yes"
        with third.client(60) as client:
            reply = client.command("GET", "saved")
            assert isinstance(reply, RespError) and reply.startswith("CLUSTERDOWN"), reply


def restored_on_all_members(binary):
    """With raft.initial-members and the same backup they form one cluster, which restarts as any other."""
    with tempfile.TemporaryDirectory(prefix="kiwi-restore-") as folder, Group(binary) as group:
        file = pathlib.Path(folder) / "backup"
        backup(group, file)
        old = status(group.servers[0])["cluster_id"]
        for server in group.servers:
            server.stop()
            shutil.rmtree(server.folder)
            server.args["restore-from"] = file
            server.start(wait=False)
        all_serve(group.servers, "restored")
        assert {status(server)["cluster_id"] for server in group.servers} != {old}
        assert len({status(server)["cluster_id"] for server in group.servers}) == 1
        for server in group.servers:
            assert say(server, "MGET", "saved", "later") == [b"yes", None]
        for server in group.servers:
            server.kill()
        for server in group.servers:
            del server.args["restore-from"]
            server.start(wait=False)
        all_serve(group.servers, "restarted")


def restored_alone(binary):
    """Without raft.initial-members it serves at once, as a cluster of its own that others can join."""
    with tempfile.TemporaryDirectory(prefix="kiwi-restore-") as folder, Group(binary) as group:
        file = pathlib.Path(folder) / "backup"
        backup(group, file)
        third = group.servers[2]
        third.remove()
        options = {name: value for name, value in third.args.items() if name != "raft.initial-members"}
        with Server(binary, {**options, "restore-from": file}) as alone:
            assert say(alone, "MGET", "saved", "later") == [b"yes", None]
            assert say(alone, "SET", "mine", "yes") == "OK"
            assert status(alone)["cluster_id"] != status(group.servers[0])["cluster_id"]
            all_serve(group.servers[:2], "after")
            assert say(group.servers[0], "GET", "mine") is None


if __name__ == "__main__":
    sys.exit(run_stories([restored_on_one_member, restored_on_all_members, restored_alone], __doc__))
