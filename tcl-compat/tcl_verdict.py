"""Holds the output of Valkey's Tcl suite against expectations.toml. Nothing here starts a process."""
import dataclasses
import json
import pathlib
import re
import tomllib
import warnings

REFERENCE_SUITE = "8.1"
SUITES = (REFERENCE_SUITE, "9.1")
KIWI_MODES = ("standalone", "cluster-enabled", "leader", "follower", "balanced")
MODES = (*KIWI_MODES, "valkey")
VARIANTS = ("cold", "sanitized")
OWN_SERVER_MODES = ("standalone", "valkey")
ATTEMPTS_MAX = 3
LISTS = ("fails", "skipped", "unreached", "timing")

# The output of a test may lack its newline, so a result can begin in the middle of a line.
RESULT = re.compile(r"\[(ok|err|skip)\]: (.*?)(?: \(\d+ ms\)| in tests/\S+\.tcl)?$", re.MULTILINE)
END = re.compile(r"\[1/1 done\]: .*^ +The End$", re.MULTILINE | re.DOTALL)


@dataclasses.dataclass
class Expectation:
    """The expected result of one unit in one mode. expectations.toml explains the fields."""

    tests: int
    slow: bool = False
    fails: set[str] = dataclasses.field(default_factory=set)
    skipped: set[str] = dataclasses.field(default_factory=set)
    unreached: set[str] = dataclasses.field(default_factory=set)
    timing: set[str] = dataclasses.field(default_factory=set)
    own_servers: bool = False
    ignore_encoding: bool = False
    synced: bool = False


def load_expectations(suite, mode, path=pathlib.Path(__file__).with_name("expectations.toml"), variants=()):
    """Returns the Expectation of each unit by its name. Raises ValueError if the file is malformed.

    `variants` names those of VARIANTS that describe the server.
    """
    lists = tomllib.loads(path.read_text())
    tables, units = lists.pop("units"), {}
    for name, unit in tables[suite].items():
        cluster_skip = unit.pop("cluster_skip", 0)
        units[name] = Expectation(**unit)
        units[name].tests -= cluster_skip if mode == "cluster-enabled" else 0
    for kind, entries in lists.items():
        for entry in entries:
            modes = entry.get("modes", MODES if kind == "timing" else KIWI_MODES)
            with_unit = {name for name, table in tables.items() if entry["unit"] in table}
            suites = {entry["suite"]} & with_unit if "suite" in entry else with_unit
            variant = entry.get("variant")
            if (kind not in LISTS or not suites or set(modes) - set(MODES) or variant not in (None, *VARIANTS)
                    or not entry.get("reason")):
                raise ValueError(f"{path}: an unknown name, or no reason, in [[{kind}]] {entry}")
            if variant and variant not in variants:
                continue
            # Behind the load balancer, a test may reach a follower with any of its connections, or with none.
            by_chance = mode == "balanced" and "standalone" not in modes and not {mode, "follower"}.isdisjoint(modes)
            if suite in suites and (mode in modes or by_chance):
                getattr(units[entry["unit"]], kind).update(entry["tests"])
                if by_chance and kind == "fails":
                    units[entry["unit"]].timing.update(entry["tests"])
    return {name: unit for name, unit in units.items() if mode in OWN_SERVER_MODES or not unit.own_servers}


def read_results(output):
    """Returns the status and the name of each test in a run, and whether the run has reached its end."""
    end = END.search(output)
    return RESULT.findall(output[:end.end()] if end else output), bool(end)  # The summary repeats the failures.


def count_passes(output):
    return sum(status == "ok" for status, _ in read_results(output)[0])


def draft_entry(unit, mode, output, expected):
    """Returns an entry for expectations.toml that lists the unexpected failures of a run, or "" if there are none."""
    failed = {name: None for status, name in read_results(output)[0] if status == "err" and name not in expected.fails}
    tests = "".join(f"    {json.dumps(name)},\n" for name in failed)
    return tests and f'[[fails]]\nunit = "{unit}"\nmodes = ["{mode}"]\nreason = ""\ntests = [\n{tests}]\n'


def compare(output, expected):
    """Judges one run. Returns two sets of messages: the final problems, and those of tests that depend on timing."""
    results, ended = read_results(output)
    final, timing = set(), set()
    for status, name in results:
        if status == "ok" and name in expected.fails & expected.timing:
            continue  # A known failure that depends on timing may pass by chance.
        wanted = "skip" if name in expected.skipped else "err" if name in expected.fails else "ok"
        if status != wanted:
            outcome = {"ok": "pass", "err": "failure", "skip": "skip"}[status]
            (timing if name in expected.timing else final).add(f"unexpected {outcome}: {name}")
    if not ended:
        return final | {f"the unit ended early, after {len(results)} of {expected.tests} tests"}, timing
    if len(results) != (reachable := expected.tests - len(expected.unreached)):
        final.add(f"the unit reported {len(results)} tests instead of {reachable}")
    absent = (expected.fails | expected.skipped | expected.timing) - expected.unreached - {name for _, name in results}
    return final | {f"listed, but not in the unit: {name}" for name in absent}, timing


def judge(run, expected):
    """Returns the sorted problems of a unit. `run()` runs it on a fresh server and returns the output.

    A test that depends on timing must give its expected result in one of ATTEMPTS_MAX runs. The whole unit runs again
    for it, because tests build on the data of earlier ones. All other tests must give their result in every run.
    """
    final, pending = compare(run(), expected)
    for _ in range(ATTEMPTS_MAX - 1):
        if final or not pending:
            break
        warnings.warn(f"retrying tests that depend on timing: {sorted(pending)}")
        final, timing = compare(run(), expected)
        pending &= timing
    return sorted(final | pending)
