"""The server copes with log rotation, signals, closed terminals, and slow or full disks."""
import os
import re
import signal
import subprocess

from testing import paths
from testing.exposition import scrape
from testing.ports import free_port
from testing.resp import info
from testing.server import FAULTS, Server
from testing.wait import wait_until


def test_renamed_log_is_replaced(node):
    """The log is reopened after a rotation, both without a signal and with the signals that logrotate sends."""
    log = node.folder / "logs" / "kiwi.log"
    node.stop()
    node.args["logfile"] = log
    node.start()
    for number in (signal.SIGHUP, signal.SIGUSR1):
        log.rename(log.with_suffix(f".{number}"))
        node.process.send_signal(number)
        wait_until("there is a new file", log.exists)
        wait_until("it says why", lambda n=number: f"signal={n:d}" in log.read_text())
        assert node.answers()
    log.rename(log.with_suffix(".last"))
    node.stop()
    assert log.read_text().rstrip().endswith("stopped")
    assert "stopped" not in log.with_suffix(".last").read_text()


def test_a_full_log_disk_does_not_stop_the_server(start_node):
    node = start_node({"logfile": "/dev/full", "loglevel": "debug"})
    assert node.answers()
    node.stop()


def test_a_closed_standard_error_does_no_harm():
    """Neither a closed nor a full standard error stops the server, or ends up in a file of the data."""
    server = Server({"loglevel": "debug"})
    read_end, write_end = os.pipe()
    try:
        for redirection in ("2>&-", f"2>&{write_end}"):
            server.start(command=["bash", "-c", f'exec "$@" {redirection}', "bash", *server.command_line()],
                         pass_fds=[write_end])
            for _ in range(1000):  # Each causes a log line, and together they exceed a pipe's capacity.
                assert server.answers()
            server.stop()
        for file in server.folder.rglob("*"):
            assert not file.is_file() or b"client closed" not in file.read_bytes(), file
    finally:
        os.close(read_end)
        os.close(write_end)


def test_a_slow_disk_is_reported(start_node):
    """The latency monitor, the log and the metrics all show it."""
    args = {**FAULTS, "latency-monitor-threshold": 100, "metrics.port": free_port()}
    node = start_node(args)
    client = node.client()
    assert client.command("FAULT.INJECT", "slow-disk", 250) >= 1
    assert client.command("SET", "a", 1) == "OK"
    wait_until("the monitor has it", lambda: any(
        event[0] == b"aof-fsync-always" and event[3] >= 250 for event in client.command("LATENCY", "LATEST")), 30)
    assert b"disk of the Raft log" in client.command("LATENCY", "DOCTOR")
    wait_until("the log has it", lambda: "the disk of the Raft log is slow" in node.log.read_text())
    storage = scrape(args["metrics.port"], "/metrics/storage")
    for folder in ("data", "log"):
        free, size = (storage[f"kiwi_disk_{what}_bytes"].samples[f"kiwi_disk_{what}_bytes", (("folder", folder),)]
                      for what in ("free", "size"))
        assert 0 <= free <= size and size > 0, (free, size)


def test_two_builds_can_be_told_apart(node):
    said = subprocess.run([paths.kiwi_server(), "--version"], capture_output=True, text=True, timeout=20,
                          check=True).stdout
    build = re.fullmatch(r"kiwi-server [\d.]+ build=([0-9a-f]{16})\n", said)
    assert build, said
    with node.client() as client:
        assert info(client, "server")["redis_build_id"] == build[1]
    assert f"build={build[1]}" in node.log.read_text()
