"""Runs clang-tidy on some files, and reports its findings in some of their lines.

clang-tidy matches its checks against every declaration that a unit includes, so the library headers cost more than a
source does. The files of one unit of the build are therefore linted together, without the unit's other sources, and
without its precompiled header, which has more than they need. They are concatenated rather than included, because
some checks look only at the main file.

The findings of each file are cached, whichever lines they are in. A file is thus linted again only if it changes, or a
header that it includes.
"""
import bisect
import concurrent.futures
import hashlib
import json
import re
import subprocess
import tempfile
from pathlib import Path
from typing import NamedTuple

from check_clang import CLANG_TIDY, Unit, with_includes
from check_layers import INCLUDE

FINDING = re.compile(r"^(?=\S.*?:\d+:\d+: (?:warning|error): )", re.MULTILINE)
PLACE = re.compile(r"(.*?):(\d+):\d+: ")
MARGIN = re.compile(r"^ *\d* \|", re.MULTILINE)
COMPILE_ERROR = "[clang-diagnostic-error]"
# readability-duplicate-include forgets the earlier includes at this line.
SEPARATOR = "#undef KIWI_NEXT_SOURCE"


class Finding(NamedTuple):
    name: str  # Relative to the root, like the paths in `text`.
    line: int
    text: str


class LintError(Exception):
    """clang-tidy could not judge the files."""


class Tidy:
    """Lints files below `root`. `scratch` is a folder below it, for the generated units."""

    def __init__(self, root: Path, units: list[Unit], scratch: Path, cache: Path, jobs: int) -> None:
        cache.mkdir(parents=True, exist_ok=True)
        self.root, self.units, self.scratch, self.cache, self.jobs = root, units, scratch, cache, jobs
        self.contents: dict[Path, set[Path]] = {unit.path: with_includes(unit.path) for unit in units}
        version = subprocess.check_output([CLANG_TIDY, "--version"], text=True)
        self.salt = [version, *(path.read_text() for path in (Path("/etc/os-release"), Path(__file__)))]

    def check(self, lines: dict[str, set[int]]) -> list[str]:
        """Takes the numbers of the lines that count, by file name, and returns the problems."""
        findings: list[Finding] = []
        pending = []
        for path in (self.root / name for name in sorted(lines)):
            if not self._units_with(path):
                continue  # The check of warnings reports such a file.
            if (entry := self._entry(path)).exists():
                findings += [Finding(*row) for row in json.loads(entry.read_text())]
            else:
                pending.append(path)
        groups = self._group(pending)
        print(f"Linting {len(pending)} of {len(lines)} changed files in {len(groups)} units.", flush=True)
        problems = []
        with concurrent.futures.ThreadPoolExecutor(self.jobs) as pool:
            for task in [pool.submit(self._lint_group, *group) for group in groups]:
                try:
                    findings += task.result()
                except LintError as error:
                    problems.append(str(error))
        return problems + [text for name, line, text in sorted(findings) if line in lines[name]]

    def _units_with(self, path: Path) -> list[Unit]:
        return [unit for unit in self.units if path in self.contents[unit.path]]

    def _settings(self, path: Path) -> list[Path]:
        """Returns the .clang-tidy files that apply to `path`, the closest first."""
        return [file for folder in path.parents
                if folder.is_relative_to(self.root) and (file := folder / ".clang-tidy").exists()]

    def _entry(self, path: Path) -> Path:
        files = [*self._settings(path), *sorted(with_includes(path))]
        inputs = [*self.salt, str(path), *self._units_with(path)[0].flags, *(file.read_text() for file in files)]
        return self.cache / hashlib.sha256("\0".join(inputs).replace(str(self.root), "").encode()).hexdigest()

    def _group(self, paths: list[Path]) -> list[tuple[Unit, list[Path]]]:
        """Assigns each file to a unit. The largest groups go first, so that they do not end the run alone."""
        groups: dict[tuple[Path, Path], tuple[Unit, list[Path]]] = {}
        for path in sorted(paths, key=lambda path: path.suffix == ".h"):
            settings, units = self._settings(path)[0], self._units_with(path)
            if path.suffix == ".h":  # A header costs nothing in a unit that is linted anyway.
                units = [unit for unit in units if (unit.path, settings) in groups] or units
            groups.setdefault((units[0].path, settings), (units[0], []))[1].append(path)
        return sorted(groups.values(), key=lambda group: -len(group[1]))

    def _lint_group(self, unit: Unit, paths: list[Path]) -> list[Finding]:
        entries = [self._entry(path) for path in paths]
        # CMake puts the flags of the precompiled header last.
        end = unit.flags.index("-Winvalid-pch") if "-Winvalid-pch" in unit.flags else len(unit.flags)
        flags = [flag for flag in unit.flags[:end] if flag != "-Werror"]
        settings = self._settings(paths[0])[0]
        try:
            findings = self._lint(paths, flags, settings)
        except LintError:
            # Nothing makes a test compile alone, so it may rely on the includes of the rest of its unit.
            flags += [f"-include{flag.removesuffix('.pch')}" for flag in unit.flags[end:] if flag.endswith(".pch")]
            findings = self._lint(sources_of(unit), flags, settings)
        kept = []
        for path, entry in zip(paths, entries):
            own = [finding for finding in findings if self.root / finding.name == path]
            kept += own
            if entry == self._entry(path):  # Nobody has edited the sources meanwhile.
                with tempfile.NamedTemporaryFile("w", dir=self.cache, delete=False) as partial:
                    json.dump(own, partial)
                Path(partial.name).replace(entry)
        return kept

    def _lint(self, paths: list[Path], flags: list[str], settings: Path) -> list[Finding]:
        text, starts = "", []
        for path in paths:
            text += SEPARATOR + "\n"
            starts.append(text.count("\n"))
            text += (f'#include "{path}"' if path.suffix == ".h" else path.read_text()) + "\n"
        folders = [f"-iquote{folder}" for folder in dict.fromkeys(path.parent for path in paths)]
        with tempfile.NamedTemporaryFile("w", dir=self.scratch, suffix=".cc") as generated:
            generated.write(text)
            generated.flush()
            done = subprocess.run([CLANG_TIDY, "--quiet", f"--config-file={settings}", generated.name, "--", *flags,
                                   *folders], capture_output=True, text=True)

        def original_place(match: re.Match[str]) -> str:
            index = max(bisect.bisect_left(starts, int(match[1])) - 1, 0)
            return f"{paths[index]}:{int(match[1]) - starts[index]}"

        output = re.sub(re.escape(generated.name) + r":(\d+)", original_place, done.stdout).replace(f"{self.root}/", "")
        output = MARGIN.sub("  |", output)  # The margin of a quoted line has its number in the generated unit.
        findings = [Finding(place[1], int(place[2]), block.rstrip())
                    for block in FINDING.split(output) if (place := PLACE.match(block))]
        if COMPILE_ERROR in output or done.returncode not in ((0, 1) if findings else (0,)):
            raise LintError(f"clang-tidy failed on {paths[0]} and its unit:\n{output}{done.stderr}")
        return findings


def sources_of(unit: Unit) -> list[Path]:
    if unit.path.suffix == ".cc":
        return [unit.path]
    return [Path(match[1]).resolve() for match in map(INCLUDE.match, unit.path.read_text().splitlines()) if match]
