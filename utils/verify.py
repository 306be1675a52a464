#!/usr/bin/env python3
"""Runs the suites of tests/suites.toml, continues after a failure, and ends with a table. `make verify` calls it.

Each step that has not passed leaves a folder in .cache/verify, from which the name `failed` repeats it: with the same
depth and seed, and without the Python tests that passed.
"""
import argparse
import collections
import contextlib
import ctypes
import json
import os
import pathlib
import random
import shutil
import signal
import sys
import time
import tomllib

ROOT = pathlib.Path(__file__).resolve().parents[1]
TABLE = tomllib.loads((ROOT / "tests/suites.toml").read_text())
UNFINISHED = pathlib.Path(".cache/verify")
# The limit of one step. It leaves room for a cold build on a slow machine.
LIMIT_MINUTES = {"default": 90, "full": 330}
PR_SET_CHILD_SUBREAPER = 36


def steps_at(depth):
    """Returns the script of each step by its name, which has the form "suite/step"."""
    return {f"{suite}/{step}": script for suite, own in TABLE["suite"].items()
            for step, script in (own | (own.get("full", {}) if depth == "full" else {})).items() if step != "full"}


def signal_descendants(signal_number):
    children = collections.defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError):
            parent = pathlib.Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1]
            children[int(parent)].append(int(pid))
    pending = children.pop(os.getpid(), [])
    while pending:
        pid = pending.pop()
        pending += children.pop(pid, [])
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, signal_number)


def wait_for_all(seconds, signal_number=None):
    """Waits until no descendant is left or the time is over, and meanwhile keeps sending them the signal."""
    deadline = time.monotonic() + seconds
    with contextlib.suppress(ChildProcessError):
        while time.monotonic() < deadline:
            if signal_number:
                signal_descendants(signal_number)
            if os.waitpid(-1, os.WNOHANG)[0] == 0:
                time.sleep(0.05)


class Stop(Exception):
    """Raised by SIGALRM, SIGTERM and SIGHUP, with the result of the step as its message."""


def raise_stop(signal_number, _):
    raise Stop("TIMED OUT" if signal_number == signal.SIGALRM else "INTERRUPTED")


def execute(script, environment, limit_seconds, grace_seconds=30):
    """Runs a bash script and returns its result. None of its processes survives.

    Test servers have their own sessions, so killing a process group would miss them. As a subreaper, this process
    adopts all orphans instead. The script stays in our process group, where sudo can ask for a password.
    """
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    for number in (signal.SIGALRM, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, raise_stop)
    try:
        signal.alarm(limit_seconds)
        shell = os.posix_spawnp("bash", ["bash", "-ec", script], environment, setsigdef=[signal.SIGINT, signal.SIGPIPE])
        while (ended := os.wait())[0] != shell:
            pass
        return "passed" if ended[1] == 0 else "FAILED"
    except (Stop, KeyboardInterrupt) as stop:
        signal.alarm(0)
        # SIGINT lets pytest report and clean up. After Ctrl-C, the terminal has already sent it.
        if isinstance(stop, Stop):
            signal_descendants(signal.SIGINT)
        with contextlib.suppress(Stop, KeyboardInterrupt):
            wait_for_all(grace_seconds)
        return str(stop) or "INTERRUPTED"
    finally:
        signal.alarm(0)
        wait_for_all(10, signal.SIGKILL)


def plan(names, variables):
    """Returns the steps that `names` select, and records each as unfinished together with its variables."""
    if names == ["failed"]:
        return [step for step in steps_at("full") if (UNFINISHED / step).exists()] or sys.exit("No step has failed.")
    known = steps_at(variables["DEPTH"])
    for name in set(names) - {*known, *map(os.path.dirname, known)}:
        sys.exit(f"There is no suite or step '{name}' at this depth. The steps are: {', '.join(known)}.\n"
                 f"DEPTH=full adds: {', '.join(step for step in steps_at('full') if step not in steps_at('default'))}.")
    steps = [step for step in known if not names or {step, os.path.dirname(step)} & set(names)]
    for step in steps:
        shutil.rmtree(UNFINISHED / step, ignore_errors=True)
        (UNFINISHED / step).mkdir(parents=True)
        (UNFINISHED / step / "variables").write_text(json.dumps(variables))
    return steps


def run(step):
    """Runs a planned step, and returns its result and the rest of its row in the table."""
    print(f"=== {step}", flush=True)
    folder, start = UNFINISHED / step, time.monotonic()
    variables = json.loads((folder / "variables").read_text())
    options = f"{os.environ.get('PYTEST_ADDOPTS', '')} --passed-file={folder}/passed"
    environment = os.environ | variables | {"SUITE": os.path.dirname(step), "PYTEST_ADDOPTS": options}
    result = execute(TABLE["prelude"] + steps_at("full")[step], environment, 60 * LIMIT_MINUTES[variables["DEPTH"]])
    if result == "passed":
        shutil.rmtree(folder)
    given = " ".join(f"{name}={value}" for name, value in variables.items() if value)
    return result, f"{(time.monotonic() - start) / 60:5.1f} min  {given}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="suites or steps, such as consensus/chaos, or `failed` (default: all)")
    parser.add_argument("--depth", choices=LIMIT_MINUTES, default="default")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 31))
    args = parser.parse_args()
    os.chdir(ROOT)

    inherited = {name: os.environ.get(name, "") for name in ("ARGS", "TLS")}
    rows = dict.fromkeys(plan(args.names, {"DEPTH": args.depth, "SEED": str(args.seed)} | inherited), ("not run", ""))
    for step in rows:
        rows[step] = run(step)
        if rows[step][0] == "INTERRUPTED":
            break

    print("", *(f"{step:30}{result:12}{rest}" for step, (result, rest) in rows.items()), sep="\n")
    for step, (variable, data) in TABLE.get("optional", {}).items():
        if step in rows and not os.environ.get(variable):
            print(f"{step} left out {data}; {variable}=FOLDER adds them.")
    if any(result != "passed" for result, _ in rows.values()):
        sys.exit("`make verify SUITE=failed` repeats what has not passed.")


if __name__ == "__main__":
    main()
