"""Cuts the power in each scenario, and fills real file systems. See README.md."""
import contextlib
import errno
import itertools
import os
import shutil
import signal
import subprocess

import pytest

from faults.power import mounts
from faults.power.load import LostWrites
from faults.power.machine import IMAGES, STRICT, Machine, kill_servers
from faults.power.plugin import PROPERTY
from faults.power.scenarios import SCENARIOS, Steady, Valkey, await_reply
from faults.power.states import MODELS
from testing.keys import new_key, write_keys
from testing.resp import RespError, encode
from testing.server import LOG_ENGINES, REPORT_UNKNOWN, Server, Supervisor
from testing.suites import by_depth
from testing.wait import wait_until

pytestmark = [pytest.mark.suite("durability"), pytest.mark.needs("root", "fuse")]

DISKS = (STRICT, *IMAGES)


@pytest.fixture
def scratch(tmp_path):
    """A folder in memory."""
    mounts.enter_private_namespace()
    (tmp_path / "scratch").mkdir()
    with mounts.memory_at(tmp_path / "scratch"):
        yield tmp_path / "scratch"


@pytest.fixture
def machine(tmp_path, scratch, disk, chance):
    return Machine(tmp_path, scratch, disk, chance)


@pytest.fixture
def cuts(request, disk):
    """The cuts of one scenario. The strict disk allows more states than any real file system, so it gets more."""
    return request.config.option.cuts or (10 if disk == STRICT else 3)


def play(machine, kind, args, cuts, models=MODELS):
    with machine.recording() as trace:
        scenario = kind(machine, args)
        scenario.record()
    machine.cut_power(trace, scenario.check, cuts, models)


def scenario_cases():
    """At the default depth, each scenario runs in the default set-up, and in one of the others in turn."""
    usual, *others = itertools.product(LOG_ENGINES, ["plain", "encrypted"], DISKS)
    return [pytest.param(kind, *setup, id="-".join([kind.__name__.lower(), *setup]))
            for kind, other in zip(SCENARIOS, itertools.cycle(others)) for setup in [usual, *by_depth([other], others)]]


@pytest.mark.parametrize("kind, engine, encryption, disk", scenario_cases())
def test_scenario(machine, kind, engine, encryption, disk, cuts, monkeypatch, request):
    if encryption == "encrypted":
        Supervisor.current.key_file = write_keys(machine.scratch / "shared.keys", new_key())
        monkeypatch.setenv("KIWI_KEY_FILE", str(Supervisor.current.key_file))
    before = sum(os.times()[:4])
    try:
        play(machine, kind, {"storage.backend": engine}, cuts)
    finally:
        request.node.user_properties.append((PROPERTY, {"labels": [kind.__name__.lower(), engine, encryption, disk],
                                                        "cuts": dict(machine.cuts),
                                                        "seconds": sum(os.times()[:4]) - before}))


@pytest.mark.parametrize("disk", [STRICT])
@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_power_cuts_lose_no_acknowledged_write(machine, engine):
    play(machine, Steady, {"storage.backend": engine}, 8)


@pytest.mark.parametrize("disk, engine", itertools.product(DISKS, LOG_ENGINES))
def test_control_kiwi_loses_writes_without_syncs(machine, engine):
    with pytest.raises(LostWrites):
        play(machine, Steady, {"storage.backend": engine, "raft.fsync": "no"}, 20, ["synced"])


@pytest.mark.parametrize("disk", DISKS)
def test_control_valkey_loses_writes_with_a_sync_each_second(machine):
    with pytest.raises(LostWrites):
        play(machine, Valkey, {"appendfsync": "everysec"}, 20, ["synced"])


@pytest.mark.parametrize("disk", DISKS)
def test_control_valkey_loses_nothing_with_a_sync_for_each_write(machine):
    """Valkey refuses a file with torn writes, so the models keep no unsynced data."""
    play(machine, Valkey, {"appendfsync": "always"}, 10, ["synced", "names"])


# Stops the process within its next sync of the log, once the file KIWI_STOP_FILE exists. A write with O_DSYNC is split
# into the kernel's two steps.
STOP_AT_SYNC = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
int fdatasync(int fd) {
  if (unlink(getenv("KIWI_STOP_FILE")) == 0) raise(SIGSTOP);
  return syscall(SYS_fdatasync, fd);
}
ssize_t pwrite64(int fd, const void* bytes, size_t size, off_t offset) {
  if (!(fcntl(fd, F_GETFL) & O_DSYNC)) return syscall(SYS_pwrite64, fd, bytes, size, offset);
  char path[32];
  sprintf(path, "/proc/self/fd/%d", fd);
  const int plain = open(path, O_RDWR | O_DIRECT);
  const ssize_t written = syscall(SYS_pwrite64, plain, bytes, size, offset);
  close(plain);
  return fdatasync(fd) == 0 ? written : -1;
}
"""


@pytest.mark.parametrize("disk", ["ext4"])
@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_a_write_that_an_aborted_journal_may_drop_is_not_acknowledged(machine, engine, tmp_path):
    """Another file's failed sync aborts the journal, and ext4 then reports success for the sync of the log."""
    library, stop_file = tmp_path / "stop_at_sync.so", tmp_path / "stop"
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=STOP_AT_SYNC, text=True, check=True)
    with machine.recording():
        node = Server({"storage.backend": engine} | REPORT_UNKNOWN, folder=machine.root / "data")
        node.start(command=["env", f"LD_PRELOAD={library}", f"KIWI_STOP_FILE={stop_file}", *node.command_line()])
        await_reply(node, "SET", "kept", 1)
        machine.settle()
        with node.client() as client, open(machine.root / "other", "wb") as other:
            stop_file.touch()
            client.send(encode("SET", "dropped", 1))
            wait_until("the node stops", lambda: os.waitid(os.P_PID, node.process.pid, os.WSTOPPED | os.WNOHANG))
            machine.order("fail", 1)
            with pytest.raises(OSError):
                os.fsync(other.fileno())
            node.process.send_signal(signal.SIGCONT)
            assert isinstance(client.read(), RespError)


def fill(path, leave):
    """Lets a file take all space of its file system, except for about `leave` bytes."""
    with open(path, "ab") as file:
        for size in 1 << 20, 4096:
            try:
                while not leave or shutil.disk_usage(path).free > leave:
                    os.posix_fallocate(file.fileno(), path.stat().st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise


@pytest.mark.parametrize("leave", [pytest.param(0, id="by_other_files"), pytest.param(24 << 20, id="by_own_data")])
@pytest.mark.parametrize("file_system", IMAGES)
@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_a_node_restarts_on_a_full_file_system(tmp_path, scratch, engine, file_system, leave, chance):
    root = tmp_path / "disk"
    root.mkdir()
    mounts.format_image(scratch / "image", file_system)
    with mounts.image_at(root, scratch / "image", file_system), contextlib.ExitStack() as stack:
        stack.callback(kill_servers)
        node = Server({"storage.backend": engine} | REPORT_UNKNOWN, folder=root / "data").start()
        values = []
        while node.command("SET", len(values), value := chance.randbytes(100_000)) == "OK":
            values.append(value)
            if len(values) == 50:
                fill(root / "filler", leave)
        assert len(values) >= 50

        def check_values():
            assert await_reply(node, "MGET", *range(len(values))) == values, "acknowledged writes are lost"

        check_values()
        for end in node.kill, node.stop, node.stop:
            end()
            node.start()
            check_values()
        (root / "filler").unlink()
        await_reply(node, "SET", "again", 1)
        node.kill()
        node.start()
        check_values()
