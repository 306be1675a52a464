"""Compares the output of commands with the output that a document shows."""
import re


def pattern(line):
    """Returns a pattern for a whole line. `…` stands for any text, including none."""
    parts = [r"\s+".join(map(re.escape, part.split())) for part in line.split("…")]
    return r"^\s*" + r".*".join(parts) + r"\s*$"
