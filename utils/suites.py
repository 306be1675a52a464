#!/usr/bin/env python3
"""Lists or runs the long suites of tests/suites.toml. `make suite` and `make nightly` call it.

Parameters come from the environment. A run is whole if it has no parameters and the machine meets the suite's needs. A
skipped test fails a whole run, and its pass is recorded if the tree was clean and at the same commit before and after.
"""
import argparse
import collections
import contextlib
import ctypes
import os
import pathlib
import shlex
import shutil
import signal
import subprocess
import sys
import time
import tomllib

ROOT = pathlib.Path(__file__).resolve().parents[1]
TABLE = "tests/suites.toml"
RECORD = "tests/suites_passed.txt"
RECORD_HEADER = "# The last whole pass of each suite: name, time in UTC, commit. utils/suites.py writes this file.\n"
PR_SET_CHILD_SUBREAPER = 36
# An older pass counts as a change. Otherwise the suites that cover all sources would use up every budget.
PASS_VALID_DAYS = 14

Suite = collections.namedtuple("Suite", "name purpose covers minutes needs parameters commands")
Pass = collections.namedtuple("Pass", "time commit")


def read_suites():
    table = tomllib.loads((ROOT / TABLE).read_text())
    suites = {}
    for name, own in table["suite"].items():
        base = table["suite"][own["like"]] if "like" in own else {}
        fields = {"name": name, "needs": []} | base | own
        fields.pop("like", None)
        fields["parameters"] = table["parameters"] | base.get("parameters", {}) | own.get("parameters", {})
        fields["commands"] = table["prelude"] + "\n" + fields["commands"]
        suites[name] = Suite(**fields)
    return suites


def read_record():
    """Returns the last pass of each suite. The latest line wins, so two records can be merged by concatenation."""
    lines = sorted(line.split() for line in (ROOT / RECORD).read_text().splitlines() if line and line[0] != "#")
    return {name: Pass(when, commit) for name, when, commit in lines}


def timestamp(days_ago=0):
    return time.strftime("%Y-%m-%dT%H:%M", time.gmtime(time.time() - days_ago * 24 * 3600))


def record_pass(name, commit):
    record = read_record() | {name: Pass(timestamp(), commit)}
    lines = [f"{name} {last.time} {last.commit}\n" for name, last in sorted(record.items())]
    (ROOT / RECORD).write_text(RECORD_HEADER + "".join(lines))


def git(*words):
    """Returns the output, or None if git fails or is not installed."""
    try:
        return subprocess.check_output(["git", *words], cwd=ROOT, text=True, stderr=subprocess.DEVNULL).strip()
    except (OSError, subprocess.CalledProcessError):
        return None


def clean_commit():
    """Returns the current commit if nothing but the record differs from it, and otherwise None."""
    clean = git("status", "--porcelain", "--", ".", f":!{RECORD}") == ""
    return git("rev-parse", "--short=12", "HEAD") if clean else None


def most_overdue_first(suites):
    """Sorts by the last pass, but puts first the suites whose folders have changed since then, or may have."""
    record = read_record()

    def rank(suite):
        last = record.get(suite.name)
        valid = bool(last) and last.time > timestamp(PASS_VALID_DAYS)
        unchanged = valid and git("diff", "--name-only", last.commit, "HEAD", "--", *suite.covers) == ""
        return unchanged, last.time if last else "", suite.minutes
    return sorted(suites, key=rank)


def missing_needs(suite):
    def is_met(need):
        if need.startswith("$"):
            return os.path.isdir(os.environ.get(need[1:], ""))
        return os.geteuid() == 0 if need == "root" else shutil.which(need)
    return " and ".join(need for need in suite.needs if not is_met(need))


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
    """Raised by SIGALRM, SIGTERM and SIGHUP, with the result of the suite as its message."""


def raise_stop(signal_number, _):
    raise Stop("TIMED OUT" if signal_number == signal.SIGALRM else "INTERRUPTED")


def execute(script, environment, limit_seconds, grace_seconds=30):
    """Runs a bash script and returns its result. None of its processes survives. A limit of 0 means no limit.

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


def run(suite, always_limited=False):
    """Runs a suite, records a whole pass, and returns the result."""
    given = {name: os.environ[name] for name in suite.parameters if name in os.environ}
    pytest_options = set(os.environ.get("PYTEST_ADDOPTS", "").split()) - {"--fail-on-skip"}
    whole = not (given or pytest_options or missing_needs(suite))
    # SECONDS is a clock in bash until it is unset.
    script = [f"cd {shlex.quote(str(ROOT))}", "unset SECONDS",
              *(f"{name}={shlex.quote(str(value))}" for name, value in (suite.parameters | given).items())]
    environment = os.environ | ({"PYTEST_ADDOPTS": "--fail-on-skip"} if whole else {})
    # The limit leaves room for a slow machine and a cold build. Parameters can make a run arbitrarily long.
    limit_minutes = 2 * suite.minutes + 30 if whole or always_limited else 0

    print(f"=== {suite.name}: {suite.purpose}", flush=True)
    commit = clean_commit()
    result = execute("\n".join([*script, suite.commands]), environment, 60 * limit_minutes)
    if result == "passed":
        if whole and commit and commit == clean_commit():
            record_pass(suite.name, commit)
        else:
            reason = "the tree is not a clean checkout" if whole else "the run had parameters or unmet needs"
            print(f"The pass is not recorded, because {reason}.")
    return result


def print_table(*rows):
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows)]
    for row in rows:
        print("  ".join(str(cell).ljust(width) for cell, width in zip(row, widths)).rstrip())


def minutes_since(start):
    return round((time.monotonic() - start) / 60)


def nightly(suites, budget_minutes):
    """Runs suites while their expected time fits the rest of the budget. Returns false if one did not pass."""
    start = time.monotonic()
    results, notes = {}, {}
    for suite in most_overdue_first(suites):
        if missing := missing_needs(suite):
            notes[suite.name] = f"skipped: needs {missing}"
        elif "INTERRUPTED" in results.values():
            notes[suite.name] = "skipped: interrupted"
        elif minutes_since(start) + suite.minutes > budget_minutes:
            notes[suite.name] = f"skipped: takes {suite.minutes} min"
        else:
            suite_start = time.monotonic()
            results[suite.name] = run(suite, always_limited=True)
            notes[suite.name] = f"{results[suite.name]} after {minutes_since(suite_start)} min"
    record = read_record()
    print()
    print_table(("suite", "today", "last passed (UTC)", "commit"),
                *((suite.name, notes[suite.name], *record.get(suite.name, ("never", ""))) for suite in suites))
    return set(results.values()) <= {"passed"}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", nargs="?", help="the suite to run; without it, all suites are listed")
    parser.add_argument("--minutes", type=int, help="run the most overdue suites that fit this budget")
    args = parser.parse_args()
    suites = read_suites()

    if args.minutes is not None:
        return int(not nightly(suites.values(), args.minutes))
    if not args.name:
        print_table(("suite", "minutes", "needs", "purpose"),
                    *((suite.name, suite.minutes, " ".join(suite.needs), suite.purpose) for suite in suites.values()))
        print(f"\n`make suite NAME=tsan` runs one of them. {TABLE} has their folders and parameters.")
        return 0
    if args.name not in suites:
        return f"There is no suite '{args.name}'. The suites are: {', '.join(sorted(suites))}."
    # The suite may still work, for example with sudo or with programs that micromamba installed earlier.
    if missing := missing_needs(suites[args.name]):
        print(f"This suite needs {missing}, so it may fail or skip tests.", file=sys.stderr)
    result = run(suites[args.name])
    print(f"=== {args.name}: {result}")
    return int(result != "passed")


if __name__ == "__main__":
    sys.exit(main())
