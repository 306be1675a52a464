#!/usr/bin/env python3
"""Random commands of all families, one seed after the other, until the time is up or something differs.

With each seed, redis-server must give the same replies and hold the same data (redis_diff.py), and three nodes must
agree, of which one has its data from the log and one from a snapshot (agreement_test.py).
"""
import argparse
import itertools
import pathlib
import subprocess
import sys
import time

from agreement_test import random_writes_have_one_result
from server import KIWI

DIFF = pathlib.Path(__file__).with_name("redis_diff.py")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--server", default=str(KIWI))
    parser.add_argument("--seed", type=int, default=int(time.time()), help="the first one")
    parser.add_argument("--seconds", type=float, default=float("inf"))
    parser.add_argument("--count", type=int, default=50_000, help="how many commands a seed")
    args = parser.parse_args()
    end = time.monotonic() + args.seconds
    for seed in itertools.count(args.seed):
        subprocess.run([DIFF, "--server", args.server, "--seed", str(seed), "--count", str(args.count)], check=True)
        random_writes_have_one_result(args.server, seed)
        print(f"seed {seed}: three nodes agree", flush=True)
        if time.monotonic() > end:
            return


if __name__ == "__main__":
    sys.exit(main())
