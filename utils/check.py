#!/usr/bin/env python3
"""Checks the sources without running a server. `make check` calls it.

format    clang-format agrees with every C++ file.
layers    Each folder includes only what utils/layers.txt allows.
readme    Each folder of src/ is described by a README.md.
links     Links and paths in documents and C++ comments exist.
hygiene   No file marks unfinished work or names a path of somebody's machine.
python    flake8 accepts every Python file.
types     mypy accepts every Python file outside the tests, except those that predate this check.
warnings  clang compiles every C++ file without a warning, including its thread-safety analysis.
includes  Each source file of src/ and examples/, and each header without one, compiles alone.
tidy      clang-tidy accepts every new line of C++; check_changes.py says which lines are new.

Results of the last three are cached. Where much is not cached, `includes` takes only the most recently changed files,
unless --all is given.
"""
import argparse
import functools
import re
import subprocess
import sys
import time

import check_changes
import check_clang
import check_layers
import check_links
import check_tidy
import check_types
from check_layers import ROOT

# This limit bounds the time of a run with an empty cache.
INCLUDES_SOURCES_MAX = 20
BUILD = ROOT / "build-asan"
# The words are split, so that this file passes its own check.
UNFINISHED = ["TO" "DO", "FIX" "ME", "XX" "X", "HA" "CK", "place" "holder", "not yet " "implemented",
              "not " "implemented"]
MACHINE = ["/wo" "rk/", "/ho" "me/[a-z]", "/ro" "ot/", "/Us" "ers/"]
HYGIENE = re.compile("|".join([rf"\b(?:{'|'.join(UNFINISHED)})\b"] + MACHINE))
FILE_CALLS = re.compile(r"<filesystem>|std::filesystem|"
                        r"(?<![\w.>])(?:mkdir|mkdtemp|mko?stemp|rename|rmdir|fsync)(?:at2?)?\(")
# The file layer itself writes to the log, so the log cannot use it.
FILE_LAYER = ("src/storage/fs/", "src/base/log_file.cc")


def run_tool(*command):
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    return [done.stdout + done.stderr] if done.returncode != 0 else []


def check_readme(sources):
    folders = {(ROOT / name).parent for name in sources if name.startswith("src/")}
    described = {readme.parent for readme in ROOT.glob("src/*/**/README.md")}
    return [f"{folder}: has no README.md" for folder in sorted(folders) if not described & {folder, *folder.parents}]


def find_all(pattern, names):
    return [f"{name}:{number}: {match[0]!r}" for name in names
            for number, line in enumerate((ROOT / name).read_text(errors="replace").splitlines(), 1)
            if (match := pattern.search(line))]


def check_hygiene(names):
    return find_all(HYGIENE, [name for name in names
                              if not name.startswith(("tests/golden/", "tests/fuzz/corpus/")) and name[-4:] != ".png"])


def check_file_layer(sources):
    outside = [name for name in sources if name.startswith("src/") and not name.startswith(FILE_LAYER)]
    return [found + ": use storage/fs/filesystem.h" for found in find_all(FILE_CALLS, outside)]


def check_new_lines(tree, jobs, everything):
    if not tree.has_history:
        print("This tree has no git history, so no line counts as new.")
        return []
    base = tree.base(everything)
    print(f"The new lines are those added after {tree.describe(base)}.")
    units = [unit for unit in check_clang.read_units(BUILD) if not unit.output.endswith(".pch")]
    return check_tidy.Tidy(ROOT, units, BUILD, check_clang.CACHE, jobs).check(tree.new_lines(base))


def paths(names):
    return [ROOT / name for name in names]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--only", nargs="+", default=[], metavar="CHECK", help="run only these checks")
    parser.add_argument("--all", action="store_true", help="also check older changes, however long it takes")
    args = parser.parse_args()

    tree = check_changes.Tree(ROOT)
    files = tree.files()
    cpp = [name for name in files if name.endswith((".cc", ".h"))]
    product = tree.newest_first([name for name in cpp if name.startswith(("src/", "examples/"))])
    clang = functools.cache(lambda: check_clang.Clang(BUILD, args.jobs))

    def includes():
        lone_headers = [name for name in product if name.endswith(".h") and name[:-1] + "cc" not in product]
        sources = [name for name in product if name.endswith(".cc")]
        return (clang().check_includes(paths(lone_headers)) +
                clang().check_includes(paths(sources), None if args.all else INCLUDES_SOURCES_MAX))

    checks = {
        "format": lambda: run_tool("clang-format-22", "--dry-run", "-Werror", "--ferror-limit=1", *cpp),
        "layers": lambda: check_layers.check(ROOT) + check_file_layer(cpp),
        "readme": lambda: check_readme(cpp),
        "links": lambda: check_links.check(ROOT, cpp + [name for name in files if name.endswith(".md")]),
        "hygiene": lambda: check_hygiene(files),
        "python": lambda: run_tool(sys.executable, "-m", "flake8", *(name for name in files if name.endswith(".py"))),
        "types": lambda: check_types.check(ROOT, files),
        "warnings": lambda: clang().check_warnings(paths(cpp)),
        "includes": includes,
        "tidy": lambda: check_new_lines(tree, args.jobs, args.all),
    }
    if unknown := set(args.only) - set(checks):
        parser.error(f"unknown check: {', '.join(sorted(unknown))}")
    failed = False
    for name in args.only or checks:
        start = time.monotonic()
        problems = checks[name]()
        print(f"{name:8} {'FAILED' if problems else 'ok':6} {time.monotonic() - start:6.1f} s", *problems,
              sep="\n", flush=True)
        failed |= bool(problems)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
