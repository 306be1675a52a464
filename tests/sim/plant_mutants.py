#!/usr/bin/env python3
"""Copies sources, and plants the deliberate bugs (mutants) of a table in the copies.

A table is a TOML file with one section for each mutant:

    [kLeaseSurvivesTransfer]
    bug = "the lease is used after the transfer has begun"
    file = "src/raft/core/read_index.cc"
    edits = ['if (lease_void_ {+&& !MUTANT+}) return 0;']

An edit quotes the file, and inserts the text between `{+` and `+}`. The quoted code must occur exactly once, apart
from white space and comments. Edits only insert, so several mutants can change the same line. `MUTANT` is true while
the program runs with this mutant (mutant.h), and the copy must behave like the original while it is false.

The folder of the copies also gets mutants.cc, which lists the mutants.
"""
import argparse
import json
import pathlib
import re
import sys
import tomllib
from collections.abc import Iterator

INSERTION = re.compile(r"\{\+(.*?)\+\}", re.DOTALL)
TOKEN = re.compile(r'//.*|"(?:\\.|[^"\\\n])*"|\w+|\S')


class StaleEdit(Exception):
    """An edit does not fit the sources."""


def tokens(code: str) -> list[re.Match[str]]:
    return [token for token in TOKEN.finditer(code) if not token[0].startswith("//")]


def insertions(source: list[re.Match[str]], edit: str) -> Iterator[tuple[int, str]]:
    """Yields each text that `edit` inserts, with its offset in the source."""
    parts = INSERTION.split(edit)
    quotes = [[token[0] for token in tokens(part)] for part in parts[::2]]
    wanted, words = sum(quotes, []), [token[0] for token in source]
    starts = [i for i in range(len(words)) if words[i:i + len(wanted)] == wanted]
    if len(starts) != 1:
        raise StaleEdit(f"this edit matches {len(starts)} times instead of once:\n{edit}")
    position = starts[0]
    for quote, text in zip(quotes, parts[1::2]):
        position += len(quote)
        yield source[position].start() if position == starts[0] else source[position - 1].end(), text


def plant(table: pathlib.Path, sources: dict[str, str]) -> dict[str, str]:
    """Takes the text of each source by its path, and returns the same for the copies."""
    mutants = tomllib.loads(table.read_text())
    tokenized = {path: tokens(text) for path, text in sources.items()}
    planted: dict[str, list[tuple[int, str]]] = {path: [] for path in sources}
    problems = []
    for number, (name, mutant) in enumerate(mutants.items()):
        path, switch = mutant["file"], f"(::kiwi::sim::active_mutant == {number})"
        try:
            if path not in sources:
                raise StaleEdit("the simulator does not compile this file")
            for edit in mutant["edits"]:
                planted[path] += insertions(tokenized[path], edit.replace("MUTANT", switch))
        except StaleEdit as error:
            problems.append(f"{table}: error: {name} in {path}: {error}".replace(switch, "MUTANT"))
    if problems:
        sys.exit("\n".join([*problems, "Adapt the edits in the table to the changed code."]))

    copies = {}
    for path, text in sources.items():
        for offset, inserted in sorted(planted[path], reverse=True):
            text = f"{text[:offset]} {inserted} {text[offset:]}"
        copies[path] = text
    rows = "".join(f'    {{"{name}", {json.dumps(mutant["bug"])}}},\n' for name, mutant in mutants.items())
    copies["mutants.cc"] = (f"std::span<const kiwi::sim::Mutant> kiwi::sim::Mutants() {{\n"
                            f"  static constexpr Mutant kRows[] = {{\n{rows}  }};\n  return kRows;\n}}\n")
    return {path: f'#include "sim/mutant.h"\n{text}' for path, text in copies.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("table", type=pathlib.Path)
    parser.add_argument("folder", type=pathlib.Path, help="where the copies go")
    parser.add_argument("sources", nargs="+", help="paths relative to the working directory, as in the table")
    args = parser.parse_args()
    for path, text in plant(args.table, {path: pathlib.Path(path).read_text() for path in args.sources}).items():
        copy = args.folder / path
        copy.parent.mkdir(parents=True, exist_ok=True)
        if not copy.exists() or copy.read_text() != text:  # An unchanged copy is not compiled again.
            copy.write_text(text)


if __name__ == "__main__":
    main()
