#!/usr/bin/env python3
"""Data that are missing, replaced or somebody else's are never taken for a first start."""
import contextlib
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

from exposition import get
from resp import RespError
from server import Server, free_port, wait_until
from stories import run_stories

KEYS = 1000


@contextlib.contextmanager
def scratch():
    folder = pathlib.Path(tempfile.mkdtemp(prefix="kiwi-folder-"))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


@contextlib.contextmanager
def server_in(binary, folder, **args):
    """A server with data in folder/data, not started; ended in any case."""
    server = Server(binary, {k.replace("__", ".").replace("_", "-"): v for k, v in args.items()},
                    folder=folder / "data")
    try:
        yield server
    finally:
        server.remove()


def refusal(server, *more):
    """What a start says that must be refused."""
    done = subprocess.run([*server.command_line(), *more], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 1, f"it ended with {done.returncode}: {done.stderr}"
    return done.stderr


def fill(server):
    """KEYS keys that no checkpoint holds, and one that the last checkpoint does."""
    with server.client(60) as client:
        assert client.command("SET", "saved", "yes") == "OK"
        assert client.command("SAVE") == "OK"
        assert all(r == "OK" for r in client.pipeline([("SET", f"k{i}", i) for i in range(KEYS)]))


def keys(server):
    with server.client(60) as client:
        return client.command("DBSIZE")


def a_log_folder_that_is_not_mounted(binary):
    """The start is refused until the folder is back, or the operator accepts this very loss."""
    with scratch() as folder:
        log, away = folder / "log", folder / "away"
        with server_in(binary, folder, raft__log_dir=log) as server:
            fill(server.start())
            server.stop()
            log.rename(away)
            log.mkdir()
            said = refusal(server)
            assert str(log) in said and str(server.folder) in said, said
            assert list(log.iterdir()) == [], "nothing is created below a mount point"
            server.args["raft.log-dir"] = ""
            assert f"was last in {log}" in refusal(server)

            server.args["raft.log-dir"] = away  # it may move
            assert keys(server.start()) == KEYS + 1
            server.kill()

            server.args["raft.log-dir"] = log
            lost = re.search(r"--accept-lost-log (\w+)", refusal(server)).group(1)
            assert "--accept-lost-log" in refusal(server, "--accept-lost-log", "1"), "another one"
            server.args["accept-lost-log"] = lost
            assert keys(server.start()) == 1
            server.kill()
            assert keys(server.start()) == 1, "the loss is accepted, the new log is not lost"
            server.kill()
            shutil.rmtree(log)
            assert "--accept-lost-log" in refusal(server), "it was accepted once"


def a_log_of_other_data(binary):
    with scratch() as folder, server_in(binary, folder / "a") as one, server_in(binary, folder / "b") as other:
        one.start().stop()
        other.start().stop()
        other.args["raft.log-dir"] = one.folder / "log"
        assert "does not belong" in refusal(other)
        other.folder = folder / "new"
        said = refusal(other)
        assert "belongs to another data directory" in said and str(other.folder) in said, said


def a_changed_log_engine(binary):
    """It is refused by name before anything is opened, and the old one goes on."""
    for old, others in (("segments", ("leveldb", "memory")), ("rocksdb", ("segments",))):
        with scratch() as folder, server_in(binary, folder, raft__log_engine=old) as server:
            fill(server.start())
            server.stop()
            for other in others:
                server.args["raft.log-engine"] = other
                said = refusal(server)
                assert f"the engine {old}" in said and f"raft.log-engine is {other}" in said, said
            server.args["raft.log-engine"] = old
            assert keys(server.start()) == KEYS + 1


def the_folder_of_another_node(binary):
    with scratch() as folder, server_in(binary, folder) as server:
        server.start().stop()
        server.args["raft.node-id"] = 2
        assert "the data of node 1, and this is node 2" in refusal(server)


def a_folder_deleted_under_a_running_server(binary):
    """Writes, SAVE and /health fail until it is back; reads go on."""
    with scratch() as folder:
        port = free_port()
        log = folder / "log"
        with server_in(binary, folder, raft__log_dir=log, metrics__port=port) as server:
            fill(server.start())
            for lost in (server.folder, log):
                away = folder / "away"
                lost.rename(away)
                with server.client(60) as client:
                    def refused(*command):
                        reply = client.command(*command)
                        return isinstance(reply, RespError) and reply
                    # One that is under way meanwhile has an unknown outcome.
                    wait_until("writes are refused", lambda: str(refused("SET", "late", "1")).startswith("MISCONF"))
                    assert refused("SAVE"), "SAVE"
                    status, reason = get(port, "/health")
                    assert status == 503 and str(lost) in reason, (status, reason)
                    assert client.command("GET", "saved") == b"yes"
                    lost.mkdir()  # a new one is not the old one
                    assert refused("SAVE") and refused("SET", "late", "1")
                    lost.rmdir()
                    away.rename(lost)
                    wait_until("writes are taken again", lambda: client.command("SET", "late", "1") == "OK")
                    wait_until("SAVE works again", lambda: client.command("SAVE") == "OK")
                    assert get(port, "/health")[0] == 200
            server.kill()
            assert keys(server.start()) == KEYS + 2


def initial_members_over_a_lone_nodes_data(binary):
    with scratch() as folder, server_in(binary, folder) as server:
        fill(server.start())
        server.stop()
        ports = [free_port() for _ in range(3)]
        server.args.update({"raft.port": ports[0], "raft.initial-members":
                            ",".join(f"{i + 1}@127.0.0.1:{port}" for i, port in enumerate(ports))})
        assert "the data of a single node" in refusal(server)
        del server.args["raft.initial-members"]
        assert keys(server.start()) == KEYS + 1


if __name__ == "__main__":
    sys.exit(run_stories([a_log_folder_that_is_not_mounted, a_log_of_other_data, a_changed_log_engine,
                          the_folder_of_another_node, a_folder_deleted_under_a_running_server,
                          initial_members_over_a_lone_nodes_data], __doc__))
