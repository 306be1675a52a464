#!/usr/bin/env python3
"""Writes tests/golden/<version>/, once for each release. Run it with PYTHONPATH=tests.

<engine>-killed is a data directory whose server got kill -9 with commands in its log, and segments-clean one whose
server got SIGTERM. segments-random adds random commands to that log, and `encrypted` comes with its key. `saved` has a
backup, and an archive whose log continues after its backup. `password-file` is a data directory whose password came
from a file, and was then changed by a command.
"""
import argparse
import contextlib
import json
import pathlib
import shutil
import subprocess
import sys
import tempfile

import golden_data
from testing import paths
from testing.ctl import ctl, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import ok
from testing.server import LOG_ENGINES, Server
from testing.wait import wait_until

SMALL_SEGMENTS = {"raft.checkpoint-bytes": "1mb"}


def copy_directory(source, target):
    # Text logs and option dumps are not part of the format.
    ignored = shutil.ignore_patterns("LOG", "LOG.old*", "OPTIONS-*", "LOCK", "kiwi.lock")
    shutil.copytree(source, target, ignore=ignored)


def make(target, options, end, more=()):
    with Server(SMALL_SEGMENTS | options) as server:
        with server.client() as client, server.client() as subscriber:
            golden_data.send(subscriber, golden_data.subscriptions("early"))
            golden_data.send(client, (*golden_data.first_commands(), golden_data.COUNT_RECEIVERS, ("BGREWRITEAOF",)))
            wait_until("the checkpoint is done", lambda: server.status()["checkpoint_running"] == "no")
            golden_data.send(client, golden_data.after_checkpoint())
            for commands in (golden_data.subscriptions("late"), [("UNSUBSCRIBE", "early:1")]):
                golden_data.send(subscriber, commands)
                ok(client.command(*golden_data.COUNT_RECEIVERS))
            golden_data.send(client, more)
            seen = golden_data.observe(client)
        end(server)
        copy_directory(server.folder, target / "data")
        (target / "expected.json").write_text(json.dumps(seen, indent=1) + "\n")


def override_password_file(target):
    with tempfile.NamedTemporaryFile("w") as file, contextlib.closing(Server(SMALL_SEGMENTS)) as node:
        node.args["requirepass-file"] = file.name
        print("old", file=file, flush=True)
        with node.open_for("default", "old") as client:
            ok(client.command("CONFIG", "SET", "requirepass", "manual"))
        node.kill()
        copy_directory(node.folder, target)


def save(target):
    # The files record the archive's path, which should not be that of somebody's checkout.
    with tempfile.TemporaryDirectory() as archive, Server() as server, server.client() as client:
        for commands in (golden_data.first_commands(), golden_data.after_checkpoint()):
            golden_data.send(client, commands)
            succeeded(ctl("archive", archive, "--once", node=server))
        copy_directory(archive, target / "archive")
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
    make(folder / "segments-random", {"raft.checkpoint-bytes": "8mb"}, Server.kill,
         (*golden_data.random_commands(), *golden_data.overdrafts()))
    (folder / "encrypted").mkdir()
    make(folder / "encrypted", {KEY_FILE: write_keys(folder / "encrypted" / "key", new_key())}, Server.kill)
    override_password_file(folder / "password-file")
    save(folder / "saved")
    return 0


if __name__ == "__main__":
    sys.exit(main())
