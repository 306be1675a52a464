#!/usr/bin/python3
"""Keeps an SQLite table equal to the hashes with a prefix, through their durable events (docs/guides/events.md)."""
import argparse
import json
import re
import sqlite3

import redis


def copy_key(kiwi, db, key):
    name = key.encode(errors="surrogateescape").decode(errors="backslashreplace")  # A key need not be UTF-8.
    db.execute("DELETE FROM hashes WHERE key = ?", [name])
    kind, fields = kiwi.pipeline().type(key).hgetall(key).execute(raise_on_error=False)
    if kind == "hash":
        db.execute("INSERT INTO hashes VALUES (?, ?)", [name, json.dumps(fields)])


def copy_all(kiwi, db, prefix):
    db.execute("DELETE FROM hashes")
    for key in kiwi.scan_iter(re.sub(r"[][*?\\]", r"\\\g<0>", prefix) + "*", count=1000):
        copy_key(kiwi, db, key)


def mirror(kiwi, db, prefix):
    stream = f"changes:{prefix}"
    # The rule comes before the first copy, so a change is in the copy or in the stream.
    kiwi.execute_command("EVENTS", "ADD", stream, "PREFIX", prefix, "ON", "*", "MAXLEN", 10_000)
    db.execute("CREATE TABLE IF NOT EXISTS hashes (key TEXT PRIMARY KEY, fields TEXT)")
    db.execute("CREATE TABLE IF NOT EXISTS position (id TEXT, seq INTEGER)")
    with db:
        position = db.execute("SELECT id FROM position").fetchone()
        # If the last entry is gone, the cluster may have been rolled back to an earlier moment.
        if not position or not kiwi.xrange(stream, position[0], position[0]):
            copy_all(kiwi, db, prefix)
            db.execute("DELETE FROM position")
            db.execute("INSERT INTO position VALUES ('0-0', 0)")
    while True:
        last_id, seq = db.execute("SELECT * FROM position").fetchone()
        with db:
            for entry_id, entry in kiwi.xread({stream: last_id}, count=1000, block=0)[0][1]:
                if int(entry["seq"]) != seq + 1 or not entry["key"] or "truncated" in entry:
                    copy_all(kiwi, db, prefix)
                else:
                    copy_key(kiwi, db, entry["key"])
                seq = int(entry["seq"])
                db.execute("UPDATE position SET id = ?, seq = ?", [entry_id, seq])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--url", default="redis://127.0.0.1:6379")
    parser.add_argument("prefix")
    parser.add_argument("file")
    args = parser.parse_args()
    kiwi = redis.from_url(args.url, decode_responses=True, encoding_errors="surrogateescape")
    mirror(kiwi, sqlite3.connect(args.file), args.prefix)
