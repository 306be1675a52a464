"""`make verify SUITE=compatibility PUBLIC_DATA=FOLDER`: replays recorded queries, and groups the differences.

The folder holds search-replies.jsonl.xz, which has the replies of Redis Stack that the compatibility tests of
https://github.com/valkey-io/valkey-search record. A line with "setup" has the commands that fill an empty server. Each
line after it has a "command", and its "reply" in RESP2 or an "error". Strings are bytes, written as Latin-1.
"""
import collections
import json
import lzma
import math

import pytest

from testing.resp import RespError, ok

pytestmark = pytest.mark.suite("compatibility")


def recordings(path, name):
    """Yields each setup with its cases of a command."""
    setup, cases = None, []
    with lzma.open(path) as lines:
        for line in map(json.loads, lines):
            if "setup" in line:
                if cases:
                    yield setup, cases
                setup, cases = line["setup"], []
            elif line["command"][0].upper() == name:
                cases.append(line)
    yield setup, cases


def as_bytes(value):
    if isinstance(value, list):
        return [as_bytes(item) for item in value]
    return value.encode("latin-1") if isinstance(value, str) else value


def hits_of(command, reply):
    """Returns the key, the sort key and the fields of each hit. Without SORTBY, their order is no part of the reply."""
    width = 3 if "WITHSORTKEYS" in command else 2
    hits = [(*reply[at:at + width - 1], dict(zip(reply[at + width - 1][::2], reply[at + width - 1][1::2])))
            for at in range(1, len(reply), width)]
    return hits if "SORTBY" in command else sorted(hits, key=lambda hit: hit[0])


def same_fields(ours, theirs):
    """Distances may differ in their last bits, which depend on the order of the additions."""
    return ours.keys() == theirs.keys() and all(
        value == theirs[name] or
        name.endswith(b"_score") and math.isclose(float(value), float(theirs[name]), abs_tol=1e-6)
        for name, value in ours.items())


def rows_of(reply):
    """Returns the rows of an aggregation in one order. The number before them is unreliable in Redis."""
    def cell(name, value):
        if isinstance(value, list):
            return str(sorted(map(str, value)))
        return str(round(float(value), 4) + 0.0) if name.endswith(b"_score") else str(value).replace("-nan", "nan")
    return sorted(sorted((name, cell(name, value)) for name, value in zip(row[::2], row[1::2])) for row in reply[1:])


def matches(case, reply):
    if "error" in case or isinstance(reply, RespError):
        return "error" in case and isinstance(reply, RespError)
    if case["command"][0].upper() == "FT.AGGREGATE":
        return rows_of(reply) == rows_of(as_bytes(case["reply"]))
    ours, theirs = hits_of(case["command"], reply), hits_of(case["command"], as_bytes(case["reply"]))
    return (reply[0], len(ours)) == (case["reply"][0], len(theirs)) and all(
        a[:-1] == b[:-1] and same_fields(a[-1], b[-1]) for a, b in zip(ours, theirs))


def cause_of(case, reply):
    """Returns the deliberate difference that explains a mismatch, or None."""
    if case["command"][2].count("'") > 1 and not isinstance(reply, RespError):
        return "two apostrophes are a syntax error in Redis, and separate words in Kiwi"
    return None


@pytest.mark.parametrize("name, count", [("FT.SEARCH", 30866), ("FT.AGGREGATE", 15460)])
def test_recorded_replies_match(client, public_data, name, count):
    total, mismatches = 0, collections.defaultdict(list)
    for setup, cases in recordings(public_data / "search-replies.jsonl.xz", name):
        ok(client.command("FLUSHALL"))
        for reply in client.pipeline(as_bytes(setup)):
            ok(reply)
        for case, reply in zip(cases, client.pipeline([as_bytes(case["command"]) for case in cases])):
            total += 1
            if not matches(case, reply):
                mismatches[cause_of(case, reply)].append((case, reply))
    differing = sum(map(len, mismatches.values()))
    print(f"\n{total - differing} of {total} replies match")
    for cause, examples in mismatches.items():
        print(f"{len(examples):6} {cause or 'unexplained'}, as in {examples[0][0]['command']}")
    assert total == count
    assert not mismatches[None][:3]
    assert differing <= total // 100
