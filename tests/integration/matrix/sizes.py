"""The sizes of the matrix: just below and just above each threshold of the server."""
import re
import typing

from testing import paths

HEADER = paths.ROOT / "src" / "base" / "thresholds.h"
UNITS = ("elements", "value_bytes", "arguments", "argument_bytes", "commands")
# The limits of the compact encodings are options. This maps patterns of their names to their units.
OPTIONS = {"*-max-listpack-entries": "elements", "*-max-intset-entries": "elements",
           "stream-node-max-entries": "elements", "*-max-listpack-value": "value_bytes"}


class Size(typing.NamedTuple):
    """An amount of one unit. Everything else in a cell is small."""

    unit: str
    amount: int

    def __str__(self):
        return f"{self.amount}_{self.unit}" if self.unit else "small"

    def of(self, unit, otherwise=0):
        return self.amount if self.unit == unit else otherwise


SMALL = Size("", 0)


def header_thresholds():
    unit = None
    for line in HEADER.read_text().splitlines():
        if heading := re.match(r"// --- (\w+):", line):
            unit = heading[1]
        elif line.startswith("inline"):
            constant = re.search(r"(\w+) = (\d+)(?: << (\d+))?;", line)
            assert constant and unit in UNITS, f"{HEADER}: cannot read {line!r}"
            yield constant[1], Size(unit, int(constant[2]) << int(constant[3] or 0))


THRESHOLDS = dict(header_thresholds())
UPLOADED = Size("argument_bytes", THRESHOLDS["kUploadBytesMin"].amount + 1)


def all_sizes(server):
    """Returns the sizes in a fixed order. A command that adds to a value crosses the threshold from below."""
    thresholds = set(THRESHOLDS.values())
    for pattern, unit in OPTIONS.items():
        thresholds |= {Size(unit, int(value)) for value in server.command("CONFIG", "GET", pattern)[1::2]}
    return [SMALL] + [Size(unit, amount + side) for unit, amount in sorted(thresholds) for side in (-1, 1)]
