"""Chooses the cells of the matrix, and turns each into the data and the requests that both servers get."""
import copy
import dataclasses
import hashlib
import random
import re
import time

from matrix.commands import Calls, has_newer_option
from matrix.conditions import CONDITIONS
from matrix.sizes import SMALL, UPLOADED, Size
from matrix.values import kind_of
from testing.contexts import ALL_CONTEXTS, SCRIPT, in_multi

TAG = b"{t}"  # Keys with this prefix share a slot.
COUNTER = TAG + b"counter"
STAGED = TAG + b"staged"
FAR_AHEAD_MS = int(time.time() + 10**6) * 1000
NOMINAL_CELLS = 8000  # A condition has about this many cells. Another number would change the slices.
UPLOADS = 3  # A slice has at least this many forwarded uploads that add data, and as many that add none.


@dataclasses.dataclass(frozen=True)
class Cell:
    calls: Calls
    context: str
    condition: str
    size: Size

    def __str__(self):
        return f"{self.calls.command.name}/{self.context}/{self.condition}/{self.size}"

    @property
    def forwards_upload(self):
        return self.context == "follower" and self.size == UPLOADED and "write" in self.calls.command.flags


def fraction(*names):
    """Returns a number in [0, 1) that seems random, but depends only on the names."""
    return int.from_bytes(hashlib.sha1(" ".join(map(str, names)).encode()).digest()[:6], "big") / 2**48


def pairwise(calls, sizes, condition, seed):
    """Returns one command's cells under one condition. With the other conditions, they contain every pair.

    Each size is run once under each condition, and its context rotates from one condition to the next. The contexts
    that remain get a small cell. Uploads through a follower have code of their own, so they meet every condition.
    """
    contexts = [name for name in ALL_CONTEXTS if name != "woken" or "blocking" in calls.command.flags]
    assert len(CONDITIONS) >= len(contexts)
    cells = []
    for size in filter(calls.has_size, sizes):
        turn = int(fraction(seed, calls.command.name, size) * len(contexts)) + list(CONDITIONS).index(condition)
        cells.append(Cell(calls, contexts[turn % len(contexts)], condition, size))
    used = {cell.context for cell in cells}
    cells += [Cell(calls, context, condition, SMALL) for context in contexts if context not in used]
    upload = Cell(calls, "follower", condition, UPLOADED)
    return cells + [upload] * (upload.forwards_upload and calls.has_size(UPLOADED) and upload not in cells)


def choose(table, sizes, condition, seed, pattern, count):
    """Returns the cells of a condition whose names match: all, or about `count` that touch every context and size.

    A cell's name decides whether it is in a slice, so a new command or size does not exchange the other cells.
    """
    cells = [cell for command in table for cell in pairwise(Calls(command, seed), sizes, condition, seed)]
    if count is None or pattern:
        return [cell for cell in cells if re.search(pattern, str(cell))]
    cells.sort(key=lambda cell: fraction(seed, cell))
    compared = [cell for cell in reversed(cells) if cell.calls.command.in_reference]
    needed = {*{cell.size: cell for cell in compared}.values(), *{cell.context: cell for cell in compared}.values()}
    uploads = [cell for cell in reversed(compared) if cell.forwards_upload]
    for adds_data in (True, False):
        needed.update([cell for cell in uploads if ("denyoom" in cell.calls.command.flags) == adds_data][:UPLOADS])
    return [cell for cell in cells if cell in needed or fraction(seed, cell) < count / NOMINAL_CELLS]


class Scenario:
    """What happens in a cell. The cell's name and the seed decide everything that is chosen at random.

    `stored` maps keys to the arguments of their RESTORE. The client sends `requests`, of which the one at `position`
    runs the command `args` on `keys`. The first `early` requests come before the condition is entered. In the context
    `woken`, another client then sends `waking`.
    """

    def __init__(self, cell, seed, values, kiwi):
        self.command, self.size = cell.calls.command, cell.size
        self.context, self.condition = ALL_CONTEXTS[cell.context], CONDITIONS[cell.condition]
        chance = random.Random(f"{seed} {cell}")
        self.protocol, self.tracking = chance.choice((2, 3)), chance.choice(("ON", "OFF"))
        # A monitor makes Kiwi keep a stricter order, so only some cells have one and read the slow log.
        self.monitored = chance.random() < 0.5 and cell.size.of("commands") < 1000
        self.user = chance.choice(self.condition.users)
        args = cell.calls.draw(cell.size, self.context.woken, chance)
        args = [b"%d" % values.port if arg == b"PORT" else arg for arg in args]
        self.in_reference = self.command.in_reference and not has_newer_option(args)
        keys = self.command.keys(kiwi, args)
        tag = TAG if self.condition.needs_one_slot and chance.random() < 0.9 else b""
        self.args = args[:1] + [tag + arg if arg in keys else arg for arg in args[1:]]
        self.keys = [tag + key for key in keys]
        self._choose_data({tag + key: key for key in keys}, values, chance)
        self._choose_requests(str(cell), chance)

    def as_plain(self):
        """Returns the same scenario with the command on its own."""
        plain = copy.copy(self)
        plain.context, plain.requests, plain.position, plain.early = ALL_CONTEXTS["plain"], [self.args], 0, 0
        return plain

    def _choose_data(self, names, values, chance):
        self.stored = {b"k1": (0, values.payload(b"k1", SMALL))}  # SORT BY and KEYS find a key that nobody named.
        self.waking = []
        for i, (key, name) in enumerate(names.items()):
            expiry = (FAR_AHEAD_MS if chance.random() < 0.3 else 0)
            if self.context.woken:
                self.stored.pop(key, None)
                if kind_of(name)[0] == "stream":
                    self.stored[key] = (0, values.empty_stream())
                if i == 0:
                    self.stored[STAGED] = (expiry, values.payload(name, self.size))
                    self.waking = [("RENAME", STAGED, key)]
            elif chance.random() < (0.9 if self.size.unit not in ("elements", "value_bytes") or i else 1):
                self.stored[key] = (expiry, values.payload(name, self.size))
        if not self.command.key_specs:
            small = self.stored[b"k1"]
            self.stored |= {b"k%d" % i: small for i in range(self.size.of("elements"))}
        self.expiring = [key for key in self.stored if chance.random() < 0.7]

    def _choose_requests(self, name, chance):
        compared = self.in_reference  # Otherwise nothing around the command may be refused.
        read_only = "write" not in self.command.flags and (not compared or chance.random() < 0.5)
        # A script that has never written begins as a read. SCRIPT itself has written before.
        script = f"{SCRIPT} -- {name}" if read_only or chance.random() < 0.5 else SCRIPT
        declared = self.keys if self.condition.needs_one_slot or chance.random() < 0.5 and compared else []
        request = self.context.wrap(self.args, declared, script, "run_read_only" if read_only else "run")

        before, behind = [], []
        shared = self.context.pipelined or self.context.multi and chance.random() < 0.5
        if self.size.unit == "commands" and not self.context.woken or shared:
            before = [("INCR" if compared else "ECHO", COUNTER)]
            filler = chance.choice([("GET", COUNTER), ("SMEMBERS", TAG)]) if compared else before[0]
            before += [filler] * (self.size.of("commands", 2) - 2)
            behind = [before[0]]
        requests = [*before, request, *behind]
        self.requests = in_multi(*requests) if self.context.multi else requests
        self.position = len(before)
        late_condition = self.context.multi and chance.random() >= 0.5
        self.early = 1 if self.context.woken else len(self.requests) - 1 if late_condition else 0
