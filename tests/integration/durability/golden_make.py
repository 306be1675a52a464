#!/usr/bin/env python3
"""Writes tests/golden/<version>/, once for each release.

<engine>-clean is a data directory that was stopped by SIGTERM, and <engine>-killed one that got kill -9 after its last
checkpoint. `saved` has a backup, and an archive whose log continues after its backup.
Run it with PYTHONPATH=tests.
"""
import argparse
import json
import shutil
import sys

import golden_data
from testing import paths
from testing.ctl import ctl, succeeded
from testing.resp import RespError
from testing.server import LOG_ENGINES, Server
from testing.wait import wait_until

FIRST_COMMANDS = (*golden_data.before_checkpoint(), *golden_data.documents_before_checkpoint(),
                  *golden_data.shared_state())


def send(client, commands):
    for command in commands:
        reply = client.command(*command)
        if isinstance(reply, RespError):
            raise RuntimeError(f"{command[:2]}: {reply}")


def make(args, target, engine, ending):
    server = Server({"raft.log-engine": engine, "raft.fsync": "always", "raft.checkpoint-bytes": "1mb"},
                    binary=args.server)
    with server:
        with server.client() as client:
            send(client, FIRST_COMMANDS)
            send(client, [("BGREWRITEAOF",)])
            wait_until("the checkpoint is done", lambda: server.status()["checkpoint_running"] == "no")
            send(client, golden_data.after_checkpoint())
            seen = golden_data.observe(client)
        server.stop() if ending == "clean" else server.kill()
        # Text logs and option dumps are not part of the format.
        shutil.copytree(server.folder, target / "data", ignore=shutil.ignore_patterns(
            "LOG", "LOG.old*", "OPTIONS-*", "LOCK", "kiwi.lock"))
        (target / "expected.json").write_text(json.dumps(seen, indent=1) + "\n")


def save(args, target):
    target.mkdir()
    with Server(binary=args.server) as server, server.client() as client:
        for commands in (FIRST_COMMANDS, golden_data.after_checkpoint()):
            send(client, commands)
            succeeded(ctl("archive", target / "archive", "--once", node=server))
        (target / "archive" / "kiwi.lock").unlink()
        succeeded(ctl("backup", target / "backup", node=server))
        (target / "expected.json").write_text(json.dumps(golden_data.observe(client), indent=1) + "\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--server", default=str(paths.kiwi_server()))
    parser.add_argument("--version", required=True, help="the version that writes it, such as 0.11.0")
    args = parser.parse_args()
    folder = paths.ROOT / "tests" / "golden" / args.version
    if folder.exists():
        return f"{folder} exists already, and golden files never change"
    for engine in LOG_ENGINES:
        for ending in ("clean", "killed"):
            make(args, folder / f"{engine}-{ending}", engine, ending)
    save(args, folder / "saved")
    return 0


if __name__ == "__main__":
    sys.exit(main())
