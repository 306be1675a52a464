"""Finds the aspects in which two observations of one scenario differ."""
import itertools
import re
import typing

from testing import redis_diff
from testing.redis_diff import Error, shorten
from testing.replication import without_redis_8

EXPIRY_SLACK_MS = 60_000  # The reference runs a cell at most this long after Kiwi.


class Mismatch(typing.NamedTuple):
    """Holds what each side showed of an aspect, one item in each line."""

    aspect: str
    got: str
    expected: str


def flat_replies(scenario, seen):
    """Returns the replies, with those of a transaction in the place of EXEC's."""
    *others, last = seen["replies"]
    return [*others, *last] if scenario.context.multi and isinstance(last, list) else seen["replies"]


def same_reply(args, got, expected):
    if isinstance(got, Error) and isinstance(expected, Error) and got.startswith("MOVED"):
        return got.rpartition(":")[0] == expected.rpartition(":")[0]  # The ports differ.
    return got == expected or redis_diff.same(args, got, expected)


def reply_mismatches(scenario, got, expected):
    for ours, theirs in itertools.zip_longest(flat_replies(scenario, got), flat_replies(scenario, expected)):
        if not same_reply(scenario.args, ours, theirs):
            aspect = "error" if isinstance(ours, Error) or isinstance(theirs, Error) else "reply"
            yield Mismatch(aspect, shorten(ours), shorten(theirs))


def same_value(ours, theirs):
    """A stream that uses features of Redis 8 has no digest, and is compared in the form that a replica gets."""
    if ours[0] == theirs[0] == "+stream" and None in (ours[2], theirs[2]):
        return without_redis_8(ours[1]) == without_redis_8(theirs[1])
    return ours == theirs


def data_mismatches(aspect, got, expected, slack_ms):
    for place in sorted(got.keys() | expected.keys()):
        ours, theirs = got.get(place), expected.get(place)
        if not (ours and theirs and same_value(ours[0], theirs[0]) and redis_diff.close(ours[1], theirs[1], slack_ms)):
            yield Mismatch(aspect, f"{place}: {shorten(ours, 1000)}", f"{place}: {shorten(theirs, 1000)}")
            return


def condensed(value):
    """Shows a value with each long run of one letter as its length."""
    return re.sub("A{100,}|L{100,}", lambda run: f"<{len(run[0])} {run[0][0]}>", repr(value))


def as_lines(items):
    return "".join(condensed(item).removeprefix("b").strip("'") + "\n" for item in items)


def with_reference(scenario, got, expected):
    """Yields the mismatches between Kiwi and its replica, and between Kiwi and the reference."""
    yield from data_mismatches("replica", got["replica"], got["data"], redis_diff.TIME_SLACK_MS)
    if any(event.endswith(b" evicted") for event in got["events"]):
        return  # Eviction only samples, so now and then it takes a key of the cell instead of ballast.
    for mismatch in reply_mismatches(scenario, got, expected):
        yield mismatch
        if mismatch.aspect == "error":
            return  # Whatever else differs follows from that.
    yield from data_mismatches("data", got["data"], expected["data"], EXPIRY_SLACK_MS)
    for aspect in ("waited", "events", "invalidations", "tracked", "monitor", "slowlog", "acl_log"):
        if got[aspect] != expected[aspect]:
            yield Mismatch(aspect, as_lines(got[aspect]), as_lines(expected[aspect]))


def with_plain(scenario, got, plain):
    """Yields the mismatches of a call that the reference lacks: with Kiwi's replica, and with the call on its own."""
    if "replica" in got:
        yield from data_mismatches("replica", got["replica"], got["data"], redis_diff.TIME_SLACK_MS)
    context, flags = scenario.context, scenario.command.flags
    replies = got["replies"][-1] if context.multi else got["replies"]
    reply = replies[scenario.position] if isinstance(replies, list) else got["replies"][1 + scenario.position]
    if reply == "+QUEUED":
        reply = replies  # EXEC was refused as a whole.
    if context.function and isinstance(reply, Error) and reply.startswith("OOM"):
        return  # A full node refuses every function that may write.
    if (context.script or context.function) and "noscript" in flags or context.multi and "no_multi" in flags:
        if not isinstance(reply, Error):
            yield Mismatch("error", shorten(reply), "an error, because of the command's flags")
    elif isinstance(reply, Error) != isinstance(plain["replies"][0], Error):
        yield Mismatch("error", shorten(reply), shorten(plain["replies"][0]))
