#!/usr/bin/env python3
"""Writes tests/golden/<version>/, once for each release. Run it with PYTHONPATH=tests.

<engine>-killed is a data directory whose server got kill -9 with commands in its log, and segments-clean one whose
server got SIGTERM. segments-random adds random commands to that log, and `encrypted` comes with its key. `saved` has a
backup, and an archive whose log continues after its backup.
"""
import argparse
import json
import pathlib
import shutil
import subprocess
import sys

import golden_data
from testing import paths
from testing.ctl import ctl, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.server import LOG_ENGINES, Server
from testing.wait import wait_until


def make(target, options, end, more=()):
    with Server({"raft.checkpoint-bytes": "1mb"} | options) as server:
        with server.client() as client:
            golden_data.send(client, (*golden_data.first_commands(), ("BGREWRITEAOF",)))
            wait_until("the checkpoint is done", lambda: server.status()["checkpoint_running"] == "no")
            golden_data.send(client, (*golden_data.after_checkpoint(), *more))
            seen = golden_data.observe(client)
        end(server)
        # Text logs and option dumps are not part of the format.
        shutil.copytree(server.folder, target / "data", ignore=shutil.ignore_patterns(
            "LOG", "LOG.old*", "OPTIONS-*", "LOCK", "kiwi.lock"))
        (target / "expected.json").write_text(json.dumps(seen, indent=1) + "\n")


def save(target):
    target.mkdir()
    with Server() as server, server.client() as client:
        for commands in (golden_data.first_commands(), golden_data.after_checkpoint()):
            golden_data.send(client, commands)
            succeeded(ctl("archive", target / "archive", "--once", node=server))
        (target / "archive" / "kiwi.lock").unlink()
        succeeded(ctl("backup", target / "backup", node=server))
        (target / "expected.json").write_text(json.dumps(golden_data.observe(client), indent=1) + "\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--build-dir", type=pathlib.Path, default=paths.ROOT / "build-release")
    paths.build_dir = parser.parse_args().build_dir.resolve()
    version = subprocess.check_output([paths.kiwi_server(), "--version"], text=True).split()[1]
    folder = paths.ROOT / "tests" / "golden" / version
    if folder.exists():
        return f"{folder} exists already, and golden files never change"
    for engine in LOG_ENGINES:
        make(folder / f"{engine}-killed", {"raft.log-engine": engine}, Server.kill)
    make(folder / "segments-clean", {}, Server.stop)
    make(folder / "segments-random", {"raft.checkpoint-bytes": "8mb"}, Server.kill, golden_data.random_commands())
    (folder / "encrypted").mkdir()
    make(folder / "encrypted", {KEY_FILE: write_keys(folder / "encrypted" / "key", new_key())}, Server.kill)
    save(folder / "saved")
    return 0


if __name__ == "__main__":
    sys.exit(main())
