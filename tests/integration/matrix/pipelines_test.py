"""The commits of a pipeline do not grow with its length, whoever listens.

A cell is a pair of commands in one context. The first command gives the listeners something to hear, and the second
comes from the command table. The test repeats the pair in one pipeline, and counts the entries that the log gains.
"""
import contextlib
import random

import pytest

from matrix.cells import fraction
from matrix.commands import ECHO_SCRIPT, Calls, read_table
from matrix.sizes import SMALL
from matrix.values import Values
from testing.contexts import LIBRARY, SCRIPT, in_multi
from testing.resp import encode, info, ok, unanswered
from testing.server import NO_DISK
from testing.wait import wait_until

SHORT, LONG = 8, 64
WAITERS = 16  # More than SHORT, so that only the long pipeline serves them all.
# A long pipeline may arrive in several reads, and a waiter may find nothing and try again.
SLACK = 4
# A busy machine can only add commits, for example by ending a pass that has run for too long. A fault adds them always.
ATTEMPTS = 20
SAMPLE = 50  # Cells for each kind of listener.
CALL_BYTES_MAX = 150
CONTEXTS = ("plain", "multi", "script")

PUSH, ADD, SET = ("RPUSH", "q0", 1), ("XADD", "x0", "*", "f", 1), ("SET", "k0", 1)
# Each kind has the first command of the pair, the key that must begin empty, and the blocking command.
WAITING = {
    "list": (PUSH, b"q0", ("BLPOP", "q0", 0)),
    "move": (PUSH, b"q0", ("BLMOVE", "q0", "q1", "LEFT", "RIGHT", 0)),
    "sorted_set": (("ZINCRBY", "z0", 1, "f1"), b"z0", ("BZPOPMIN", "z0", 0)),
    "stream": (ADD, b"x0", ("XREAD", "BLOCK", 0, "STREAMS", "x0", "$")),
    "group": (ADD, b"x0", ("XREADGROUP", "GROUP", "g0", "waiter", "COUNT", 1, "BLOCK", 0, "STREAMS", "x0", ">")),
    "idle": (PUSH, b"other", ("BLPOP", "other", 0)),
}
# Each kind has the first command of the pair, and the commands that begin to listen.
NOTIFIED = {
    "nobody": (SET, []),
    "subscriber": (("PUBLISH", "news", 1), [("SUBSCRIBE", "news"), ("SSUBSCRIBE", "news")]),
    "keyspace_events": (SET, [("CONFIG", "SET", "notify-keyspace-events", "KEA"), ("PSUBSCRIBE", "__key*")]),
    "tracking": (SET, [("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST")]),
}

# Each exception has a reason, the contexts in which it holds, and the commands.
EXCEPTIONS = [
    ("A read of the whole keyspace or of an index would delay the applier, so it waits for the writes before it.",
     ["plain"], "clusterscan keys randomkey scan ft._list ft.aggregate ft.config ft.cursor ft.explain ft.hybrid "
                "ft.info ft.search ft.tagvals"),
    ("A scan of the keyspace is slow work, so a transaction that contains one does not share its pass.",
     ["multi"], "keys scan"),
    ("These commands run detached on a worker, and propose their own writes.", ["plain"],
     "ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.create ft.dropindex"),
    ("The admission of a later XREADGROUP must see how many entries it will deliver.",
     ["plain", "multi"], "xgroup|setid"),
]


def is_exception(command, context):
    if context == "plain" and "blocking" in command.flags:
        return True  # A blocking command may have to wait, so it has a pass of its own.
    return any(context in contexts and command.name in names.split() for _, contexts, names in EXCEPTIONS)


def uses_log(command):
    """Returns true for the commands that read data, write data or publish. MIGRATE would need a second server."""
    if command.name == "migrate" or "admin" in command.flags:
        return False
    return bool({"write", "readonly"} & set(command.flags)) or command.name in (
        "publish", "spublish", "eval", "evalsha", "fcall", "ping")


def short_call(command):
    """Returns a call that is short if the command has one. SORT with GET and STORE could grow a list exponentially."""
    calls, chance = Calls(command, seed=1), random.Random(command.name)
    drawn = [calls.draw(SMALL, False, chance) for _ in range(20)]
    return min(drawn, key=lambda args: (b"GET" in args and b"STORE" in args, len(encode(*args)) > CALL_BYTES_MAX))


class Producer:
    """Sends pipelines to `node`, beside one kind of listener."""

    def __init__(self, node, kind):
        self.node, self.client, self.values = node, node.client(), Values(node)
        self.first, self.awaited, self.blocking = WAITING.get(kind) or (NOTIFIED[kind][0], None, None)
        self.greeting = NOTIFIED[kind][1] if kind in NOTIFIED else []
        waiters = [node.client() for _ in range(WAITERS if self.blocking else 0)]
        # The scheduler decides how many pops share an entry, so these entries must not count.
        self.poppers = 0 if kind in ("stream", "idle") else len(waiters)
        self.waiters = {waiter.command("CLIENT", "ID"): waiter for waiter in waiters}

    def growth(self, command, context):
        """Returns None, or the commits of both pipelines if the long one takes more in every attempt."""
        args = short_call(command)
        keys = command.keys(self.client, args)
        unit = [self.first, args]
        if context == "multi":
            unit = in_multi(*unit)
        elif context == "script":
            # The server remembers how each script behaves, so each command gets its own.
            unit = [("EVAL", f"{SCRIPT} -- {command.name} {i}", 0, *call) for i, call in enumerate(unit)]
        for _ in range(ATTEMPTS):
            long = self._commits(keys, unit, LONG)
            if long <= SLACK or long <= (short := self._commits(keys, unit, SHORT)) + SLACK:
                return None
        return short, long

    def _commits(self, keys, unit, repeats):
        """Returns the entries that the pipeline adds to the log, less one for each waiter that may pop."""
        stored = {key: self.values.payload(key, SMALL) for key in keys if key != self.awaited}
        if self.awaited == b"x0":
            stored[b"x0"] = self.values.empty_stream()
        setup = [("FLUSHALL",), ("FUNCTION", "LOAD", "REPLACE", LIBRARY), ("SCRIPT", "LOAD", ECHO_SCRIPT)]
        for reply in self.client.pipeline(setup + [("RESTORE", key, 0, value) for key, value in stored.items()]):
            ok(reply)
        with self._listeners():
            before = self._last_index()
            self.client.pipeline(unit * repeats)
            return max(1, self._last_index() - before - min(repeats, self.poppers))

    def _last_index(self):
        status = self.client.command("RAFT.STATUS")
        return status[status.index(b"last_index") + 1]

    @contextlib.contextmanager
    def _listeners(self):
        with self.node.client() as listener:
            for command in self.greeting:
                ok(listener.command(*command))
            for waiter in self.waiters.values():
                waiter.send(encode(*self.blocking))
            wait_until("all waiters are blocked",
                       lambda: int(info(self.client, "clients")["blocked_clients"]) == len(self.waiters), pause=0.001)
            yield
        wait_until("all waiters have a reply", self._unblock, pause=0.001)
        for waiter in self.waiters.values():
            waiter.read()

    def _unblock(self):
        waiting = [client_id for client_id, waiter in self.waiters.items() if unanswered(waiter)]
        self.client.pipeline([("CLIENT", "UNBLOCK", client_id) for client_id in waiting])
        return not waiting


@pytest.mark.parametrize("count", [SAMPLE, pytest.param(None, marks=pytest.mark.slow)], ids=["sample", "all"])
@pytest.mark.parametrize("kind", [*WAITING, *NOTIFIED])
def test_commits_do_not_grow_with_pipeline(start_node, kind, count):
    producer = Producer(start_node(NO_DISK), kind)
    table = list(filter(uses_log, read_table(producer.client, producer.client)))
    assert {name for _, _, names in EXCEPTIONS for name in names.split()} <= {command.name for command in table}
    cells = [(command, context) for command in table for context in CONTEXTS if not is_exception(command, context)]
    cells.sort(key=lambda cell: fraction(kind, cell[0].name, cell[1]))
    growing = {f"{command.name}/{context}": commits for command, context in cells[:count]
               if (commits := producer.growth(command, context))}
    assert not growing, f"commits for {SHORT} and {LONG} pairs: {sorted(growing.items())}"
