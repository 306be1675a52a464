"""Runs clang and clang-tidy with the compile commands of the CMake preset "lint".

A pass is remembered under a hash of the command, the tool's version and all project files that the source includes.
"""
import concurrent.futures
import functools
import hashlib
import json
import pathlib
import shlex
import subprocess

from check_layers import INCLUDE, ROOT

CLANG = "clang++-19"
CLANG_TIDY = "clang-tidy-19"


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

    def __init__(self, folder, jobs, salt=""):
        folder.mkdir(parents=True, exist_ok=True)
        self.folder, self.jobs, self.salt = folder, jobs, salt

    def run(self, tasks):
        """Takes pairs of a source and a command, and returns the output of each command that fails."""
        with concurrent.futures.ThreadPoolExecutor(self.jobs) as pool:
            return [problem for problem in pool.map(lambda task: self._run_one(*task), tasks) if problem]

    def _run_one(self, source, command):
        inputs = [self.salt, *map(str, command), *(path.read_text() for path in sorted(with_includes(source)))]
        passed = self.folder / hashlib.sha256("\0".join(inputs).encode()).hexdigest()
        if not passed.exists():
            done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
            if done.returncode != 0:
                return f"{source}:\n{done.stdout}{done.stderr}"
            passed.touch()
        return None


class Clang:
    """The checks that need a compiler. Each takes absolute paths and returns a list of problems."""

    def __init__(self, build, jobs):
        version = subprocess.check_output([CLANG_TIDY, "--version"], text=True)
        self.runner = CachedRunner(build / "passed", jobs, version + (ROOT / ".clang-tidy").read_text())
        self.units = []  # Each is a translation unit and its flags. Most units include several sources.
        for entry in json.loads((build / "compile_commands.json").read_text()):
            words = shlex.split(entry["command"])
            output = words.index("-o")
            if words[output + 1].endswith(".pch"):
                subprocess.run(["ninja", "--quiet", words[output + 1]], cwd=build, check=True)
            else:
                self.units.append((pathlib.Path(entry["file"]).resolve(), words[1:output]))
        self.flags = {path: flags for unit, flags in reversed(self.units) for path in with_includes(unit)}

    def check_warnings(self, files):
        """Compiles every unit with the thread-safety analysis, and reports `files` that belong to no unit."""
        unused = [f"{path}: no target compiles this file" for path in files if path not in self.flags]
        return unused + self._compile(self.units)

    def check_includes(self, files):
        """Compiles each file alone, because a unity build hides missing includes."""
        return self._compile(self._alone(files))

    def tidy(self, files):
        return self._tidy(self._alone(files))

    def tidy_units(self, sources):
        """Lints the units that contain `sources`. For many files this is much faster than tidy()."""
        left, units = set(sources), []
        for unit, flags in self.units:
            if left & with_includes(unit):
                left -= with_includes(unit)
                units.append((unit, flags))
        return self._tidy(units)

    def _alone(self, files):
        return [(path, self.flags[path] + ["-xc++-header"] * (path.suffix == ".h"))
                for path in files if path in self.flags]

    def _compile(self, units):
        return self.runner.run((path, [CLANG, "-fsyntax-only", "-Werror", *flags, path]) for path, flags in units)

    def _tidy(self, units):
        return self.runner.run((path, [CLANG_TIDY, "--quiet", path, "--", *flags]) for path, flags in units)
