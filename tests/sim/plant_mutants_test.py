"""plant_mutants.py inserts each edit into a copy, and fails the build if an edit does not match exactly once."""
import pathlib
import subprocess
import sys

import pytest

SCRIPT = pathlib.Path(__file__).with_name("plant_mutants.py")
SOURCE = """bool MayVote() {
  if (voted_)  // if (voted_) return false;
    return false;
  if (has_voted_) return false;
  return true;
}
"""

pytestmark = pytest.mark.static


def plant(folder, *edits, file="vote.cc"):
    (folder / "vote.cc").write_text(SOURCE)
    (folder / "table").write_text("".join(f"[kBug{i}]\nbug = 'a bug'\nfile = '{file}'\nedits = ['{edit}']\n"
                                          for i, edit in enumerate(edits)))
    return subprocess.run([sys.executable, SCRIPT, "table", "out", "vote.cc"], cwd=folder, capture_output=True,
                          text=True)


def test_two_mutants_change_the_same_line_of_a_copy(tmp_path):
    result = plant(tmp_path, "if (voted_ {+&& !MUTANT+}) return false;", "{+if (MUTANT) return true;+} if (voted_)")
    assert result.returncode == 0, result.stderr
    copy = " ".join((tmp_path / "out/vote.cc").read_text().replace("::kiwi::sim::active_mutant", "m").split())
    assert "{ if ((m == 1)) return true; if (voted_ && !(m == 0) ) //" in copy
    assert (tmp_path / "vote.cc").read_text() == SOURCE


@pytest.mark.parametrize("file, edit, cause", [
    ("vote.cc", "if (granted_ {+&& !MUTANT+})", "matches 0 times"),
    ("vote.cc", "{+if (!MUTANT)+} return false;", "matches 2 times"),
    ("moved.cc", "if (voted_ {+&& !MUTANT+})", "does not compile this file"),
])
def test_a_stale_edit_fails(tmp_path, file, edit, cause):
    result = plant(tmp_path, edit, file=file)
    assert result.returncode != 0 and f"kBug0 in {file}" in result.stderr and cause in result.stderr
    assert not (tmp_path / "out").exists()
