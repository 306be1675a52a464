#!/usr/bin/env python3
"""Checks the sources without running a server. `make check` calls it.

format    clang-format agrees with every C++ file.
layers    Each folder includes only what utils/layers.txt allows.
readme    Each folder of src/ is described by a README.md.
links     Links and paths in documents and C++ comments exist.
hygiene   No file marks unfinished work or names a path of somebody's machine.
python    flake8 accepts every Python file.
warnings  clang compiles every C++ file without a warning, including its thread-safety analysis.
includes  Each header of src/ without a source file compiles alone. With --all, each source file does too.
tidy      clang-tidy accepts the changed files of src/ and examples/.
"""
import argparse
import functools
import re
import subprocess
import sys
import time

import check_clang
import check_layers
import check_links
from check_layers import ROOT

TIDY_FILES_MAX = 40
# The words are split, so that this file passes its own check.
UNFINISHED = ["TO" "DO", "FIX" "ME", "XX" "X", "HA" "CK", "place" "holder", "not yet " "implemented",
              "not " "implemented"]
MACHINE = ["/wo" "rk/", "/ho" "me/[a-z]", "/ro" "ot/", "/Us" "ers/"]
HYGIENE = re.compile("|".join([rf"\b(?:{'|'.join(UNFINISHED)})\b"] + MACHINE))


def git(*args):
    return subprocess.check_output(["git", *args], cwd=ROOT, text=True).splitlines()


def run_tool(*command):
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    return [done.stdout + done.stderr] if done.returncode != 0 else []


def check_readme(sources):
    folders = {(ROOT / name).parent for name in sources if name.startswith("src/")}
    described = {readme.parent for readme in ROOT.glob("src/*/**/README.md")}
    return [f"{folder}: has no README.md" for folder in sorted(folders) if not described & {folder, *folder.parents}]


def check_hygiene(names):
    return [f"{name}:{number}: {match[0]!r}"
            for name in names if not name.startswith(("tests/golden/", "tests/fuzz/corpus/")) and name[-4:] != ".png"
            for number, line in enumerate((ROOT / name).read_text(errors="replace").splitlines(), 1)
            if (match := HYGIENE.search(line))]


def changed_files(base):
    """Returns the files that changed since `base`, or else within a day before HEAD, with the newest first."""
    commits = f"{base}..HEAD" if base else f"--max-age={int(git('log', '-1', '--format=%ct')[0]) - 24 * 3600}"
    return list(dict.fromkeys(git("ls-files", "--others", "--exclude-standard") + git("diff", "--name-only", "HEAD") +
                              git("log", "--format=", "--name-only", commits)))


def limit_tidy(names):
    """Returns as many of the files as `make check` lints, and prints the names of the others."""
    if left_out := names[TIDY_FILES_MAX:]:
        print(f"clang-tidy leaves out {len(left_out)} changed files. Run `make lint-all` for:", *sorted(left_out))
    return names[:TIDY_FILES_MAX]


def paths(names):
    return [ROOT / name for name in names]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=2)
    parser.add_argument("--only", nargs="+", default=[], metavar="CHECK", help="run only these checks")
    parser.add_argument("--base", help="lint the changes since this commit (default: those of the last day)")
    parser.add_argument("--all", action="store_true", help="lint all files instead of the changed ones")
    args = parser.parse_args()

    files = [name for name in git("ls-files", "--cached", "--others", "--exclude-standard") if (ROOT / name).is_file()]
    cpp = [name for name in files if name.endswith((".cc", ".h"))]
    product = [name for name in cpp if name.startswith(("src/", "examples/"))]
    clang = functools.cache(lambda: check_clang.Clang(ROOT / "build-lint", args.jobs))

    def includes():
        lone_headers = [name for name in product if name.endswith(".h") and name[:-1] + "cc" not in product]
        sources = [name for name in product if name.endswith(".cc") and args.all]
        return clang().check_includes(paths(lone_headers + sources))

    def tidy():
        if args.all:
            return clang().tidy_units(paths(product))
        print(f"clang-tidy covers the changes since {args.base or 'one day before HEAD'}.")
        return clang().tidy(paths(limit_tidy([name for name in changed_files(args.base) if name in product])))

    checks = {
        "format": lambda: run_tool("clang-format-19", "--dry-run", "-Werror", "--ferror-limit=1", *cpp),
        "layers": lambda: check_layers.check(ROOT),
        "readme": lambda: check_readme(cpp),
        "links": lambda: check_links.check(ROOT, cpp + [name for name in files if name.endswith(".md")]),
        "hygiene": lambda: check_hygiene(files),
        "python": lambda: run_tool(sys.executable, "-m", "flake8", *(name for name in files if name.endswith(".py"))),
        "warnings": lambda: clang().check_warnings(paths(cpp)),
        "includes": includes,
        "tidy": tidy,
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
