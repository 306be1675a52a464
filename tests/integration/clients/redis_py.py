#!/usr/bin/python3
"""redis-py (Debian's python3-redis) writes fields and reads each back. In Sentinel mode it reads from a replica, which
is as new as the master. It talks to clients_test.py as program.js does."""
import json
import os
import sys
import threading
import time
from collections import Counter

import redis
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

GIVE_UP_SECONDS = 60
KEYS = [f"writer:{i}" for i in range(16)]
RETRYABLE = (redis.ConnectionError, redis.TimeoutError, redis.ReadOnlyError)  # Sentinel's errors derive from these.
RETRYABLE_REPLIES = ("LOADING",)


class Writer:
    """Another program overrides step() and check_all()."""

    repeats = 250  # "work" waits for this many steps.

    def __init__(self, mode, ports):
        options = {"socket_timeout": 3}
        if "TLS_CA" in os.environ:
            options |= {"ssl": True, "ssl_ca_certs": os.environ["TLS_CA"], "ssl_certfile": os.environ["TLS_CERT"],
                        "ssl_keyfile": os.environ["TLS_KEY"]}
        if mode == "defaults":
            self.master = self.replica = RedisCluster("127.0.0.1", ports[0])
        elif mode == "cluster":
            self.master = self.replica = RedisCluster("127.0.0.1", ports[0], **options)
        elif mode == "plain":
            options |= {"username": os.environ.get("APP_USER"), "password": os.environ.get("APP_PASSWORD")}
            self.master, self.replica = (redis.Redis("127.0.0.1", ports[0], **options) for _ in range(2))
        else:
            sentinel = Sentinel([("127.0.0.1", port) for port in ports], sentinel_kwargs=options)
            self.master = sentinel.master_for("mymaster", **options)
            self.replica = sentinel.slave_for("mymaster", **options)
        self.acknowledged, self.faults, self.unexpected = [], [], []
        self.errors = Counter()
        self.pause_seconds = 0.0
        self.ended = False
        self.thread = threading.Thread(target=self.write)

    def note(self, error):
        while not isinstance(error, redis.RedisError) and error.__cause__:  # RedisVL wraps errors.
            error = error.__cause__
        text = str(error)
        self.errors[text[:60]] += 1
        if not isinstance(error, RETRYABLE) and not text.startswith(RETRYABLE_REPLIES):
            self.unexpected.append(f"{type(error).__name__}: {text}")

    def persist(self, ask):
        deadline = time.monotonic() + GIVE_UP_SECONDS
        while True:
            try:
                return ask()
            except Exception as error:  # The errors of RedisCluster have no common base.
                self.note(error)
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)

    def write(self):
        n = 0
        while not self.ended:
            begin = time.monotonic()
            self.step(n)
            self.pause_seconds = max(self.pause_seconds, time.monotonic() - begin)
            n += 1

    def step(self, n):
        key, field = KEYS[n % len(KEYS)], str(n)
        self.persist(lambda: self.master.hset(key, field, 1))  # Idempotent, so a retry is harmless.
        self.acknowledged.append(field)
        if not self.persist(lambda: self.replica.hexists(key, field)):
            self.faults.append(f"stale read of {field}")

    def check_all(self):
        found = {field.decode() for key in KEYS for field in self.persist(lambda: self.master.hkeys(key))}
        self.faults += [f"lost {field}" for field in self.acknowledged if field not in found]

    def work_again(self):
        wanted = len(self.acknowledged) + self.repeats
        deadline = time.monotonic() + GIVE_UP_SECONDS
        while len(self.acknowledged) < wanted:
            if time.monotonic() > deadline or not self.thread.is_alive():
                raise TimeoutError(f"no more writes; errors: {dict(self.errors)}")
            time.sleep(0.01)

    def verdict(self):
        self.ended = True
        self.thread.join()
        self.check_all()
        return {"done": {"write": len(self.acknowledged)}, "pauseMs": round(self.pause_seconds * 1000),
                "faults": self.faults[:20], "unexpected": self.unexpected[:20], "errors": self.errors}


def main(program):
    try:
        writer = program(sys.argv[2], [int(port) for port in sys.argv[3].split(",")])
        writer.thread.daemon = True
        writer.thread.start()
        for line in sys.stdin:
            if line.strip() == "end":
                break
            writer.work_again()
            print("{}", flush=True)
        print(json.dumps(writer.verdict()), flush=True)
    except Exception as failure:  # The test prints it.
        print(json.dumps({"failed": repr(failure)}), flush=True)
        sys.exit(1)


if __name__ == "__main__":
    main(Writer)
