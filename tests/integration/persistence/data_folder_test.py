"""A node never mistakes missing, replaced or foreign data for a first start."""
import shutil

import pytest

from testing.ctl import recover
from testing.exposition import get
from testing.ports import free_port
from testing.resp import RespError
from testing.server import REPORT_UNKNOWN, Server
from testing.shards import await_state
from testing.wait import wait_until

KEYS = 1000


def fill(server):
    """Writes one key into the last checkpoint, and KEYS keys after it."""
    with server.client() as client:
        assert client.command("SET", "saved", "yes") == "OK"
        assert client.command("SAVE") == "OK"
        assert all(r == "OK" for r in client.pipeline([("SET", f"k{i}", i) for i in range(KEYS)]))


def keys(server):
    with server.client() as client:
        return client.command("DBSIZE")


def behind(server):
    """Starts a server that must refuse its clients, and returns their error."""
    return await_state(server.start(wait=False), "needs-recovery")


def test_a_node_without_its_log_folder_needs_recovery(tmp_path):
    """It serves nothing until the folder is back, or the operator recovers it."""
    log, moved = tmp_path / "log", tmp_path / "moved"
    server = Server({"raft.log-dir": log})
    fill(server.start())
    server.stop()
    log.rename(moved)
    log.mkdir()
    said = behind(server)
    assert str(log) in said and str(server.folder) in said, said
    server.stop()
    assert list(log.iterdir()) == [], "nothing is created below a mount point"
    server.args["raft.log-dir"] = ""
    assert f"was last in {log}" in behind(server)
    server.stop()

    server.args["raft.log-dir"] = moved  # The folder may move.
    assert keys(server.start()) == KEYS + 1
    server.kill()

    server.args["raft.log-dir"] = log
    behind(server)
    recover([server])
    assert keys(server) == 1
    server.kill()
    assert keys(server.start()) == 1, "the new log is not lost"
    server.kill()
    shutil.rmtree(log)
    behind(server)


def test_a_log_of_another_data_folder_is_refused(tmp_path):
    one = Server()
    other = Server()
    one.start().stop()
    other.start().stop()
    other.args["raft.log-dir"] = one.folder / "log"
    assert "does not belong" in other.refused_start()
    other.folder = tmp_path / "new"
    said = other.refused_start()
    assert "belongs to another data directory" in said and str(other.folder) in said, said


@pytest.mark.parametrize("old, others", [("segments", ("leveldb", "memory")), ("rocksdb", ("segments", "leveldb")),
                                         ("leveldb", ("rocksdb",))])
def test_a_changed_engine_is_refused(old, others):
    """The node names the engine and refuses before it opens anything. The old engine still works."""
    server = Server({"storage.backend": old})
    fill(server.start())
    server.stop()
    for other in others:
        server.args["storage.backend"] = other
        said = server.refused_start()
        assert f"the engine {old}" in said and f"storage.backend is {other}" in said, said
    server.args["storage.backend"] = old
    assert keys(server.start()) == KEYS + 1


def test_the_folder_of_another_node_is_refused():
    server = Server()
    server.start().stop()
    server.args["raft.node-id"] = 2
    assert "the data of node 1, and this is node 2" in server.refused_start()


def test_writes_fail_while_a_folder_is_missing(tmp_path):
    """Writes, SAVE and /health fail until the folder is back. Reads continue."""
    port = free_port()
    log = tmp_path / "log"
    server = Server({"raft.log-dir": log, "metrics.port": port, **REPORT_UNKNOWN})
    fill(server.start())
    for lost in (server.folder, log):
        moved = tmp_path / "moved"
        lost.rename(moved)
        with server.client() as client:
            def refused(*command):
                reply = client.command(*command)
                return isinstance(reply, RespError) and reply
            # A write that is in flight meanwhile has an unknown outcome.
            wait_until("writes are refused", lambda: str(refused("SET", "late", "1")).startswith("MISCONF"))
            assert refused("SAVE"), "SAVE"
            status, reason = get(port, "/health")
            assert status == 503 and str(lost) in reason, (status, reason)
            assert client.command("GET", "saved") == b"yes"
            lost.mkdir()  # A new folder does not count as the old one.
            assert refused("SAVE") and refused("SET", "late", "1")
            lost.rmdir()
            moved.rename(lost)
            wait_until("writes are taken again", lambda: client.command("SET", "late", "1") == "OK")
            wait_until("SAVE works again", lambda: client.command("SAVE") == "OK")
            assert get(port, "/health")[0] == 200
    server.kill()
    assert keys(server.start()) == KEYS + 2


def test_initial_members_do_not_replace_standalone_data():
    server = Server()
    fill(server.start())
    server.stop()
    ports = [free_port() for _ in range(3)]
    server.args.update({"raft.port": ports[0], "raft.initial-members":
                        ",".join(f"{i + 1}@127.0.0.1:{port}" for i, port in enumerate(ports))})
    assert keys(server.start()) == KEYS + 1
