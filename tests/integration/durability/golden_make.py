#!/usr/bin/env python3
"""Writes tests/golden/<version>/<engine>-<ending>/: once for each released version and log engine.

`clean` was ended by SIGTERM, `killed` by kill -9 with writes after the last checkpoint.
Run it with PYTHONPATH=tests.
"""
import argparse
import json
import shutil
import sys

import golden_data
from testing import paths
from testing.resp import RespError
from testing.server import LOG_ENGINES, Server
from testing.wait import wait_until


def send(client, commands):
    for command in commands:
        reply = client.command(*command)
        if isinstance(reply, RespError):
            raise RuntimeError(f"{command[:2]}: {reply}")


def make(args, engine, ending):
    target = paths.ROOT / "tests" / "golden" / args.version / f"{engine}-{ending}"
    if target.exists():
        print(f"{target} is there already; a golden directory never changes")
        return 1
    server = Server({"raft.log-engine": engine, "raft.fsync": "always", "raft.snapshot-bytes": "1mb"},
                    binary=args.server)
    with server:
        with server.client() as client:
            send(client, golden_data.before_checkpoint())
            send(client, [("BGSAVE",)])
            wait_until("the checkpoint is done", lambda: "rdb_bgsave_in_progress:0" in
                       client.command("INFO", "persistence").decode())
            send(client, golden_data.behind_checkpoint())
            seen = golden_data.observe(client)
        server.stop() if ending == "clean" else server.kill()
        # Text logs and option dumps are not part of the format.
        shutil.copytree(server.folder, target / "data", ignore=shutil.ignore_patterns(
            "LOG", "LOG.old*", "OPTIONS-*", "LOCK", "kiwi.lock"))
        (target / "expected.json").write_text(json.dumps(seen, indent=1) + "\n")
    size = sum(f.stat().st_size for f in target.rglob("*") if f.is_file())
    print(f"{target.relative_to(paths.ROOT)}: {size >> 10} KiB")
    return 0


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--server", default=str(paths.kiwi_server()))
    parser.add_argument("--version", required=True, help="the version that writes it, such as 0.1.0")
    args = parser.parse_args()
    return max(make(args, engine, ending) for engine in LOG_ENGINES
               for ending in ("clean", "killed"))


if __name__ == "__main__":
    sys.exit(main())
