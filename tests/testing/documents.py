"""Compares the output of commands with the output that a document shows."""
import re


def pattern(line):
    """A whole line; … stands for anything, also for nothing."""
    parts = [r"\s+".join(map(re.escape, part.split())) for part in line.split("…")]
    return r"^\s*" + r".*".join(parts) + r"\s*$"
