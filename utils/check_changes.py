"""Asks git which files the tree has, and which lines of C++ are new.

New lines are those that the recent commits and the working tree have added, except lines that have only moved. Each
line is therefore linted by many runs of the gate, and no run needs a record of an earlier one. Nothing here depends
on a commit id or on the machine's clock, so commits may be rebased, and squashed after the one that added FIRST_MARKER.
"""
import collections
import os
import pathlib
import re
import shutil
import subprocess
import tempfile

# The lines of the commit that added this file, and all earlier lines, predate the linting of every line.
FIRST_MARKER = "src/engine/engine.h"
# A commit is recent if it is among this many, or was made this long before the last one, or is not yet on UPSTREAM.
RECENT_COMMITS = 100
RECENT_SECONDS = 24 * 3600
UPSTREAM = "refs/remotes/origin/main"
CPP = ["*.cc", "*.h"]

HUNK = re.compile(r"@@ -\S+ \+(\d+)")
COLOUR = re.compile(r"\x1b\[[\d;]*m")
GREEN = "\x1b[32m"


class Tree:
    """A checkout, or a copy of one without its history. All names are relative to `root`."""

    def __init__(self, root: pathlib.Path) -> None:
        self.root = root
        self.has_history = (root / ".git").exists() and bool(self._git("rev-list", "-1", "--ignore-missing", "HEAD"))

    def files(self) -> list[str]:
        """Returns the files that git does not ignore, committed or not."""
        with tempfile.TemporaryDirectory() as scratch:
            # Without a repository, an empty one lets git apply .gitignore.
            env = {} if self.has_history else {"GIT_DIR": scratch, "GIT_WORK_TREE": str(self.root)}
            if env:
                self._git("init", "--quiet", **env)
            names = self._git("ls-files", "--cached", "--others", "--exclude-standard", **env)
        return [name for name in names if (self.root / name).is_file()]

    def base(self, everything: bool = False) -> str:
        """Returns the last commit whose lines are old. With `everything`, all commits since the marker are recent."""
        commits = [line.split() for line in self._git("log", "--first-parent", "--format=%H %ct")]
        # In a shallow clone, the oldest commit appears to have added the marker.
        marked = self._git("log", "--first-parent", "--format=%H", "--no-patch", "--diff-filter=A", "--", FIRST_MARKER)
        ids = [commit for commit, _ in commits]
        oldest = ids.index(marked[-1]) if marked else len(ids) - 1
        if everything:
            return ids[oldest]
        last_day = sum(int(time) > int(commits[0][1]) - RECENT_SECONDS for _, time in commits)
        unmerged = 0
        if self._git("for-each-ref", UPSTREAM):
            unmerged = len(self._git("rev-list", "--first-parent", f"{UPSTREAM}..HEAD"))
        return ids[min(oldest, max(RECENT_COMMITS, last_day, unmerged))]

    def describe(self, commit: str) -> str:
        shallow = self._git("rev-parse", "--is-shallow-repository") == ["true"]
        return self._git("log", "-1", '--format=%h "%s"', commit)[0] + " in this shallow clone" * shallow

    def newest_first(self, names: list[str]) -> list[str]:
        """Sorts files by their last change. Those without a recent one go last."""
        if not self.has_history:
            return names
        changed = (self._git("ls-files", "--others", "--exclude-standard") + self._git("diff", "--name-only", "HEAD") +
                   self._git("log", "--format=", "--name-only", "--no-renames", f"-{RECENT_COMMITS}"))
        order = {name: position for position, name in enumerate(dict.fromkeys(changed))}
        return sorted(names, key=lambda name: order.get(name, len(order)))

    def new_lines(self, base: str) -> dict[str, set[int]]:
        """Returns the numbers of the lines that are new since the commit `base`, for each C++ file that has any."""
        found: dict[str, set[int]] = {}
        name, number, in_header = "", 0, False
        diff = [(coloured, COLOUR.sub("", coloured)) for coloured in self._diff(base)]
        # git takes every copy of a deleted line for a move, but only one of them can be.
        deleted = collections.Counter("".join(line[1:].split()) for _, line in diff if line.startswith("-"))
        for coloured, line in diff:
            if line.startswith("diff "):
                in_header = True
            elif hunk := HUNK.match(line):
                number, in_header = int(hunk[1]), False
            elif in_header:
                name = line.removeprefix("+++ b/").rstrip("\t")  # The last line of a header names the file.
            elif line.startswith(("+", " ")):
                text = "".join(line[1:].split())
                moved = line.startswith("+") and not coloured.startswith(GREEN)
                deleted[text] -= moved
                if text and (coloured.startswith(GREEN) or (moved and deleted[text] < 0)):
                    found.setdefault(name, set()).add(number)
                number += 1
        return found

    def _diff(self, base: str) -> list[str]:
        """Returns a diff in which only new lines are green. git tells moved lines apart by nothing but their colour."""
        with tempfile.TemporaryDirectory() as scratch:
            # A copy of the index brings untracked files into the diff, and leaves the user's own index alone.
            index = shutil.copy2(self.root / self._git("rev-parse", "--git-path", "index")[0], scratch)
            if untracked := self._git("ls-files", "--others", "--exclude-standard", "--", *CPP):
                self._git("add", "--intent-to-add", "--", *untracked, GIT_INDEX_FILE=index)
            return self._git("-c", "color.diff.new=green", "-c", "color.diff.newMoved=cyan", "diff", "--color=always",
                             "--color-moved=blocks", "--color-moved-ws=ignore-all-space", "--find-renames", "-U0",
                             "--no-ext-diff", "--dst-prefix=b/", base, "--", *CPP, GIT_INDEX_FILE=index)

    def _git(self, *args: str, **env: str) -> list[str]:
        output = subprocess.check_output(["git", "-c", "core.quotePath=false", *args], cwd=self.root,
                                         env=os.environ | env)
        return output.decode(errors="replace").split("\n")[:-1]
