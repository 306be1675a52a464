"""Reads the streams of durable events."""
from testing.resp import ok, pairs


def add_rule(send, stream, prefix, names="*", length=1_000_000, *more):
    ok(send("EVENTS", "ADD", stream, "PREFIX", prefix, "ON", names, "MAXLEN", length, *more))


def events_in(send, stream):
    """Returns (seq, event, key) for each entry."""
    return [(int(entry[b"seq"]), entry[b"event"].decode(), entry[b"key"].decode("latin-1"))
            for entry in (pairs(fields) for _, fields in ok(send("XRANGE", stream, "-", "+")))]
