#!/usr/bin/env python3
"""Tests of what surrounds the server: log rotation, signals, closed terminals, slow and full disks."""
import os
import re
import signal
import subprocess
import sys

from exposition import scrape
from resp import info
from server import Server, free_port, wait_until
from stories import run_stories


def answers(server):
    with server.client() as client:
        return client.command("PING") == "PONG"


def renamed_log_is_replaced(binary):
    """Log rotation without a signal, and with the signals that its rules send."""
    with Server(binary) as server:
        log = server.folder / "logs" / "kiwi.log"
        server.stop()
        server.args["logfile"] = log
        server.start()
        for number in (signal.SIGHUP, signal.SIGUSR1):
            log.rename(log.with_suffix(f".{number}"))
            server.process.send_signal(number)
            wait_until("there is a new file", log.exists, 30)
            wait_until("it says why", lambda n=number: f"signal={n:d}" in log.read_text(), 30)
            assert answers(server)
        log.rename(log.with_suffix(".last"))
        assert server.stop() == 0
        assert log.read_text().rstrip().endswith("stopped")
        assert "stopped" not in log.with_suffix(".last").read_text()


def full_log_disk(binary):
    with Server(binary, {"logfile": "/dev/full", "loglevel": "debug"}) as server:
        assert answers(server)
        assert server.stop() == 0


def closed_standard_error(binary):
    """Neither a closed nor a full standard error stops the server, or ends up in a file of the data."""
    server = Server(binary, {"loglevel": "debug"})
    read_end, write_end = os.pipe()
    try:
        for redirection in ("2>&-", f"2>&{write_end}"):
            server.process = subprocess.Popen(
                ["sh", "-c", f'exec "$@" {redirection}', "sh", *server.command_line()], stdout=subprocess.DEVNULL,
                stdin=subprocess.DEVNULL, pass_fds=[write_end], start_new_session=True)
            server.wait_ready()
            for _ in range(1000):  # a line of the log each: more than a pipe holds
                assert answers(server)
            assert server.stop() == 0
        for file in server.folder.rglob("*"):
            assert not file.is_file() or b"client closed" not in file.read_bytes(), file
    finally:
        os.close(read_end)
        os.close(write_end)
        server.remove()


def slow_disk_is_told_of(binary):
    """Where people look first: the latency monitor, the log, the metrics."""
    args = {"fault.enabled": "yes", "latency-monitor-threshold": 100, "metrics.port": free_port()}
    with Server(binary, args) as server, server.client(60) as client:
        assert client.command("FAULT.INJECT", "slow-disk", 250) >= 1
        assert client.command("SET", "a", 1) == "OK"
        wait_until("the monitor has it", lambda: any(
            event[0] == b"aof-fsync-always" and event[3] >= 250 for event in client.command("LATENCY", "LATEST")), 30)
        assert b"disk of the Raft log" in client.command("LATENCY", "DOCTOR")
        wait_until("the log has it", lambda: "the disk of the Raft log is slow" in server.log.read_text(), 30)
        storage = scrape(args["metrics.port"], "/metrics/storage")
        for folder in ("data", "log"):
            free, size = (storage[f"kiwi_disk_{what}_bytes"].samples[f"kiwi_disk_{what}_bytes", (("folder", folder),)]
                          for what in ("free", "size"))
            assert 0 <= free <= size and size > 0, (free, size)


def two_builds_can_be_told_apart(binary):
    said = subprocess.run([binary, "--version"], capture_output=True, text=True, timeout=20, check=True).stdout
    build = re.fullmatch(r"kiwi-server [\d.]+ build=([0-9a-f]{16})\n", said)
    assert build, said
    with Server(binary) as server:
        with server.client() as client:
            assert info(client, "server")["redis_build_id"] == build[1]
        assert f"build={build[1]}" in server.log.read_text()


STORIES = (renamed_log_is_replaced, full_log_disk, closed_standard_error, slow_disk_is_told_of,
           two_builds_can_be_told_apart)

if __name__ == "__main__":
    sys.exit(run_stories(STORIES, __doc__))
