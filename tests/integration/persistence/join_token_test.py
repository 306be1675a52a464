"""A start applies a join token. No kill, full disk or operator error loses the donor's data or bootstraps twice."""
import contextlib
import itertools
import shutil
import signal
import socket
import subprocess
import time

import pytest

from testing.cluster import STEADY, Cluster, create, wait_equal
from testing.ctl import ctl, on_raft_ports, recover, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.ports import free_port
from testing.resp import ok
from testing.server import LOG_ENGINES, ConfiguredServer, Server
from testing.shards import await_state
from testing.suites import slow_except
from testing.wait import wait_until

# With this library preloaded, the process kills itself at the sync with the number KIWI_FATAL_SYNC.
FATAL_SYNC = r"""
#include <signal.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static _Atomic int syncs;
int fsync(int fd) {
  if (++syncs == atoi(getenv("KIWI_FATAL_SYNC"))) kill(getpid(), SIGKILL);
  return syscall(SYS_fsync, fd);
}
int fdatasync(int fd) { return fsync(fd); }
"""


def fill(node):
    """Leaves one key in the checkpoint, and one only in the log."""
    ok(node.command("SET", "saved", 1))
    ok(node.command("RAFT.CHECKPOINT"))
    ok(node.command("INCR", "logged"))


def data(node):
    return wait_until(f"{node} serves", lambda: isinstance(got := node.ask("MGET", "saved", "logged"), list) and got)


@contextlib.contextmanager
def failed_restart(node):
    """Lets the restart of a ConfiguredServer fail at a port that is in use."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        node.file.write_text(f"metrics.port {taken.getsockname()[1]}\n")
        yield
        node.expect_exit(1)
    node.file.write_text("")


def leave_token_pending(node, *flags):
    words, env = on_raft_ports([node], "--timeout", 1, "recover", "--yes", *flags)
    with failed_restart(node):
        assert "has begun" in ctl(*words, env=env).stderr


def kill_at_each_sync(node, tmp_path):
    """Starts the node again and again, and kills each run one sync later, until it gets to serve."""
    library = tmp_path / "fatal_sync.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=FATAL_SYNC, text=True, check=True)
    for sync in itertools.count(1):
        node.start(wait=False, command=["env", f"LD_PRELOAD={library}", f"KIWI_FATAL_SYNC={sync}",
                                        "ASAN_OPTIONS=verify_asan_link_order=0", *node.command_line()])
        wait_until("the node serves or is killed", lambda: not node.alive() or node.answers(), pause=0.005)
        served = node.alive()
        node.process.kill()
        node.expect_exit(-signal.SIGKILL)
        if served:
            return


@pytest.mark.parametrize("source", slow_except("own log", ["own log", "own checkpoint", "backup"]))
@pytest.mark.parametrize("engine", slow_except("segments", LOG_ENGINES))
def test_a_recovery_survives_a_kill_at_each_sync(tmp_path, engine, source):
    old_key, log = new_key(), tmp_path / "log"
    keys = write_keys(tmp_path / "keys", old_key)
    node = ConfiguredServer("", {"storage.backend": engine, "raft.log-dir": log, KEY_FILE: keys}).start()
    fill(node)
    cluster_id = node.status()["cluster_id"]
    flags = ["--from-node", 1]
    if source == "backup":
        succeeded(ctl("backup", tmp_path / "backup", node=node))
        ok(node.command("INCR", "logged"))
        flags = ["--from", tmp_path / "backup"]
    elif source == "own checkpoint":
        node.stop()
        shutil.rmtree(log)
        await_state(node.start(wait=False), "needs-recovery")
    leave_token_pending(node, *flags)
    write_keys(keys, new_key(), old_key)
    kill_at_each_sync(node, tmp_path)

    assert data(node.start()) == [b"1", None if source == "own checkpoint" else b"1"]
    assert (node.status()["cluster_id"], node.status()["generation"]) == (cluster_id, 2)
    assert bool(list(node.folder.glob("quarantine/*/state/checkpoint"))) == (source != "own log")
    assert not (node.folder / "staged").exists()


def test_the_data_that_a_join_token_has_replaced_can_be_salvaged(start_node, tmp_path):
    node = start_node({"raft.log-dir": tmp_path / "log"})
    fill(node)
    recover([node], "--empty")
    assert data(node) == [None, None]
    succeeded(ctl("salvage", node.folder / "quarantine/1", tmp_path / "salvaged"))
    recover([node], "--from", tmp_path / "salvaged")
    assert data(node) == [b"1", b"1"]


@pytest.mark.parametrize("size", [1, 3])
def test_a_recovery_keeps_the_data_of_the_engine_memory(start_cluster, size):
    cluster = start_cluster({"storage.backend": "memory"}, size)
    fill(cluster.leader())
    recover(cluster.servers, "--from-node", cluster.leader().id)
    for node in cluster.servers:
        assert data(node) == [b"1", b"1"]
        assert not list(node.folder.iterdir())


def test_a_donor_with_a_full_disk_stays_up_and_continues_once_there_is_space(tmp_path, start_node, chance):
    source = start_node()
    fill(source)
    ok(source.command("SET", "large", chance.randbytes(4 << 20)))
    succeeded(ctl("backup", tmp_path / "backup", node=source))
    node = ConfiguredServer("", {"raft.checkpoint-bytes": "4mb"}).start()  # Segments then have 1 MB.
    leave_token_pending(node, "--from", tmp_path / "backup")
    node.start(wait=False, command=["prlimit", f"--fsize={2 << 20}", *node.command_line()])
    assert "File too large" in await_state(node, "needs-recovery")
    node.stop()
    assert data(node.start()) == [b"1", b"1"]


def test_a_backup_is_not_ignored_beside_a_join_token(tmp_path):
    node = ConfiguredServer("").start()
    succeeded(ctl("backup", tmp_path / "backup", node=node))
    leave_token_pending(node, "--empty")
    assert "empty data directory" in node.refused_start([*node.command_line(), "--restore-from", tmp_path / "backup"])


def test_an_initial_member_does_not_take_the_log_folder_of_another(tmp_path):
    cluster = Cluster({"raft.bootstrap": "no"})
    first, second, third = cluster.servers
    first.args["raft.log-dir"] = tmp_path / "log"
    slip = ConfiguredServer("", second.args)
    for node in first, slip, third:
        await_state(node.start(wait=False), "uninitialized")
    with failed_restart(slip):
        ok(first.command("RAFT.CLUSTER", "INIT"))
    first.wait_ready()
    slip.args["raft.log-dir"] = tmp_path / "log"
    assert "belongs to another data directory" in slip.refused_start()
    wait_until("the others take a write", lambda: first.ask("SET", "a", 1) == "OK")


@pytest.mark.parametrize("slip", ["no-such-option yes", "raft.node-id 7", "metrics.tls yes\ntls-cert-file /dev/null"])
def test_an_uninitialized_node_refuses_a_join_token_that_it_could_not_use(slip):
    first = create([Server({"raft.port": free_port()}).start(wait=False)])
    node = ConfiguredServer("", {"raft.port": free_port()})
    await_state(node.start(wait=False), "uninitialized")
    node.file.write_text(slip + "\n")
    assert "could not start again" in node.command("RAFT.CLUSTER", "INIT")
    assert "could not start again" in node.command("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{first.raft_port}")
    assert len(first.status()["members"]) == 1
    node.file.write_text("")
    ok(node.command("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{first.raft_port}"))
    node.wait_ready()


def lose_identity(node, damaged):
    node.stop()
    for file in list(node.folder.glob("identity*")):
        file.write_text("damage") if damaged else file.unlink()


@pytest.mark.parametrize("damaged", [False, True])
def test_a_member_without_its_identity_needs_recovery_until_it_is_replaced(start_cluster, damaged):
    cluster = start_cluster(STEADY)
    leader, node = cluster.leader(), cluster.followers()[0]
    fill(leader)
    lose_identity(node, damaged)
    assert "storage.backend is" in node.refused_start([*node.command_line(), "--storage.backend", "leveldb"])
    assert "identity" in await_state(node.start(wait=False), "needs-recovery")
    succeeded(ctl("replace", "--yes", node.id, node=leader))
    wait_equal(cluster.servers)


def test_a_single_node_without_its_identity_is_salvaged(tmp_path):
    node = Server().start()
    fill(node)
    lose_identity(node, damaged=False)
    succeeded(ctl("salvage", node.folder, tmp_path / "salvaged"))
    await_state(node.start(wait=False), "needs-recovery")
    recover([node], "--from", tmp_path / "salvaged")
    assert data(node) == [b"1", b"1"]


def test_a_single_node_with_a_damaged_label_is_recovered(start_node):
    node = start_node()
    fill(node)
    node.stop()
    for file in node.folder.glob("data-label*"):
        file.write_text("damage")
    assert "data-label" in await_state(node.start(wait=False), "needs-recovery")
    recover([node])
    assert data(node)[0] == b"1"
    assert list(node.folder.glob("quarantine/1/log/*.segment"))


def test_a_client_that_connects_before_the_bootstrap_keeps_its_connection():
    def connect():
        with contextlib.suppress(ConnectionError):
            return server.client()
    begin = time.monotonic()
    server = Server({"raft.port": free_port(), "raft.bootstrap": "yes"}).start(wait=False)
    with wait_until("it listens", connect) as client:
        try:
            wait_until("it serves", lambda: client.command("SET", "key", 1) == "OK")
        except ConnectionError:
            assert time.monotonic() - begin > 3, "only a bootstrap that takes longer may cut clients off"
