"""Runs clang and clang-tidy with the compile commands of the CMake preset "asan".

A pass is remembered in the user's cache folder, under a hash of the command, the tool's version and all project files
that the source includes. The hash leaves out the path of the checkout, so all checkouts share their passes.
"""
import concurrent.futures
import functools
import hashlib
import json
import os
import pathlib
import re
import shlex
import subprocess
import typing

from check_layers import INCLUDE, ROOT

CLANG = "clang++-22"
CLANG_TIDY = "clang-tidy-22"
CACHE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "kiwi" / "lint"
# The gate needs these targets anyway, so building them is the cheapest way to get their warnings.
BUILT = ["kiwi-server", "kiwi-ctl"]
USING = re.compile(r"^ *(using [\w:]+;|namespace \w+ =)", re.MULTILINE)


@functools.cache
def includes(path):
    """Returns the project files that `path` includes directly."""
    names = [match[1] for match in map(INCLUDE.match, path.read_text().splitlines()) if match]
    folders = (path.parent, ROOT / "src", ROOT / "tests")
    return {(folder / name).resolve() for name in names for folder in folders if (folder / name).is_file()}


def with_includes(path):
    found, queue = set(), [path]
    while queue:
        if (file := queue.pop()) not in found:
            found.add(file)
            queue += includes(file)
    return found


class CachedRunner:
    """Runs commands in parallel, except those that have passed on the same sources and `salt`."""

    def __init__(self, folder, jobs, salt="", root=ROOT):
        folder.mkdir(parents=True, exist_ok=True)
        self.folder, self.jobs, self.salt, self.root = folder, jobs, salt, root

    def run(self, tasks, limit=None):
        """Takes pairs of a source and a command, and returns the output of each command that fails.

        Runs only the first `limit` of the commands that have not passed yet, and says how many it left out.
        """
        pending = [task for task in tasks if not self._marker(*task).exists()]
        if limit is not None and len(pending) > limit:
            print(f"The next check leaves out the {len(pending) - limit} inputs that changed least recently. "
                  "`make check-all` checks them.", flush=True)
        with concurrent.futures.ThreadPoolExecutor(self.jobs) as pool:
            return [problem for problem in pool.map(lambda task: self._run_one(*task), pending[:limit]) if problem]

    def _marker(self, source, command):
        inputs = [self.salt, *map(str, command), *(path.read_text() for path in sorted(with_includes(source)))]
        return self.folder / hashlib.sha256("\0".join(inputs).replace(str(self.root), "").encode()).hexdigest()

    def _run_one(self, source, command):
        marker = self._marker(source, command)
        done = subprocess.run(command, cwd=self.root, capture_output=True, text=True)
        if done.returncode != 0:
            return f"{source}:\n{done.stdout}{done.stderr}"
        if marker == self._marker(source, command):  # Nobody has edited the sources meanwhile.
            marker.touch()
        return None


class Unit(typing.NamedTuple):
    """A translation unit. Most units include several sources."""
    path: pathlib.Path
    flags: list
    output: str


def read_units(build):
    """Yields the units of a configured build, including those that precompile a header."""
    for entry in json.loads((build / "compile_commands.json").read_text()):
        words = shlex.split(entry["command"])
        end = words.index("-o")
        yield Unit(pathlib.Path(entry["file"]).resolve(), words[1:end], words[end + 1])


class Clang:
    """The checks that need a compiler. Each takes absolute paths and returns a list of problems."""

    def __init__(self, build, jobs):
        version = subprocess.check_output([CLANG_TIDY, "--version"], text=True)
        settings = [ROOT / ".clang-tidy", pathlib.Path("/etc/os-release"), *sorted(build.rglob("cmake_pch.hxx"))]
        self.runner = CachedRunner(CACHE, jobs, version + "".join(path.read_text() for path in settings))
        self.ninja = ["ninja", "--quiet", f"-j{jobs}", "-C", build]
        self.units = []
        for unit in read_units(build):
            if unit.output.endswith(".pch"):
                subprocess.run([*self.ninja, unit.output], check=True)
            else:
                self.units.append(unit)
        self.unit_of = {path: unit for unit in reversed(self.units) for path in with_includes(unit.path)}

    def check_warnings(self, files):
        """Compiles every unit with the thread-safety analysis, and reports `files` that belong to no unit."""
        problems = [f"{path}: no target compiles this file" for path in files if path not in self.unit_of]
        build = subprocess.run([*self.ninja, "-k0", *BUILT], capture_output=True, text=True)
        if build.returncode != 0:
            problems.append(build.stdout + build.stderr)
        built = set(subprocess.check_output([*self.ninja, "-t", "inputs", *BUILT], text=True).splitlines())
        return problems + self.runner.run(_parse(unit.path, unit) for unit in self.units if unit.output not in built)

    def check_includes(self, files, limit=None):
        """Compiles each file alone, because a unity build hides missing includes and unused using-declarations."""
        return self.runner.run((_alone(path, self.unit_of[path]) for path in files if path in self.unit_of), limit)


def _parse(path, unit):
    return path, [CLANG, "-fsyntax-only", *unit.flags, *["-xc++-header"] * (path.suffix == ".h"), path]


def _alone(path, unit):
    # The precompiled header of the upper libraries contains Kiwi's own headers, and would hide their absence.
    flags = [flag.replace("/kiwi_cluster.dir/", "/kiwi_base.dir/") for flag in unit.flags]
    if flags != unit.flags:
        unit = unit._replace(flags=[flag for flag in flags if flag != "-O0"])  # The header of base is optimised.
    if path.suffix == ".cc" and USING.search(path.read_text()):
        return path, [CLANG_TIDY, "--quiet", "--checks=-*,misc-unused-*-decls", path, "--", *unit.flags]
    return _parse(path, unit)
