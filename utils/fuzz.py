#!/usr/bin/env python3
"""Runs each fuzz target of a build for a bounded time; a finding is copied where it can be replayed.

Seeds lie in tests/fuzz/corpus/<target>/ (inputs that once broke something stay there for ever).
"""
import argparse
import concurrent.futures
import pathlib
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent


def fuzz(target, seconds):
    """Runs one fuzzer, prints its verdict, and returns whether it found nothing."""
    work = target.parent / "corpus" / target.name
    work.mkdir(parents=True, exist_ok=True)
    command = [target, f"-max_total_time={seconds}", "-timeout=10", "-rss_limit_mb=2048", "-max_len=65536",
               "-print_final_stats=1", f"-artifact_prefix={target}-", work]
    if (seeds := ROOT / "tests" / "fuzz" / "corpus" / target.name).is_dir():
        command.append(seeds)
    if (dictionary := ROOT / "tests" / "fuzz" / f"{target.name}.dict").is_file():
        command.append(f"-dict={dictionary}")
    # libFuzzer bounds each input. It replays the whole corpus first, even if that takes longer than `seconds`.
    done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
    runs = [line.split(":")[-1].strip() for line in done.stderr.splitlines() if "number_of_executed" in line]
    verdict = f"{target.name:24} {'ok' if done.returncode == 0 else 'FAILED':6} {runs[0] if runs else '?'} inputs"
    if done.returncode != 0:
        verdict += f"\n{done.stderr[-4000:]}\nreplay: {target} <the file that artifact_prefix names above>"
    print(verdict, flush=True)
    return done.returncode == 0


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--build", default="build-fuzz")
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--only", default="*_fuzz", help="the name of one target")
    args = parser.parse_args()
    folder = (ROOT / args.build / "tests" / "fuzz").resolve()
    targets = sorted(p for p in folder.glob(args.only) if p.is_file())
    if not targets:
        print(f"no fuzz targets in {folder}")
        return 1
    with concurrent.futures.ThreadPoolExecutor(args.jobs) as pool:
        passed = list(pool.map(lambda target: fuzz(target, args.seconds), targets))
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
