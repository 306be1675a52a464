"""Each check of `make check` notices the fault that it exists for."""
import os
import shutil
import subprocess

import pytest

import check
import check_changes
import check_clang
import check_layers
import check_links
import check_tidy
import check_types
from testing import paths


@pytest.fixture
def write(tmp_path):
    def write_file(name, text=""):
        path = tmp_path / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path
    return write_file


@pytest.fixture
def layer_problems(tmp_path, write):
    """Adds a file to a small tree, and returns the problems of the tree."""
    write("utils/layers.txt", (check.ROOT / "utils/layers.txt").read_text())
    for header in ("base/status.h", "keyspace/types/hash_value.h", "net/loop.h", "raft/core/types.h"):
        write(f"src/{header}")

    def add(name, *includes):
        write(f"src/{name}", "".join(f'#include "{header}"\n' for header in includes))
        return check_layers.check(tmp_path)
    return add


def test_allowed_includes_pass(layer_problems):
    assert not layer_problems("commands/a.cc", "base/status.h", "keyspace/types/hash_value.h")
    assert not layer_problems("raft/node/a.cc", "raft/core/types.h")
    assert not layer_problems("server/a.cc", "net/loop.h")


@pytest.mark.parametrize("name, include, problem", [
    ("commands/a.cc", "net/loop.h", "src/commands/a.cc:1: commands may not include net/loop.h"),
    ("base/a.cc", "nowhere/a.h", "names no folder"),
    ("base/a.cc", "base/gone.h", "there is no"),
    ("extra/a.cc", "base/status.h", "has no row"),
])
def test_a_wrong_include_is_named(layer_problems, name, include, problem):
    [found] = layer_problems(name, include)
    assert problem in found


def test_a_cycle_of_modules_is_named(layer_problems):
    assert not layer_problems("request/session/a.h")
    assert not layer_problems("request/apply/b.h", "request/session/a.h")
    [modules, *folders] = layer_problems("request/session/a_part.cc", "request/apply/b.h")
    assert "b -> a -> b" in modules and len(folders) == 2


def test_a_new_cycle_of_folders_is_named(layer_problems):
    assert not layer_problems("search/node/a.h")
    assert not layer_problems("search/shards/b.h", "search/node/a.h")
    assert layer_problems("search/node/c.cc", "search/shards/b.h") == [
        "src/search/node: its include of search/shards is part of a cycle of folders",
        "src/search/shards: its include of search/node is part of a cycle of folders"]


def test_a_known_cycle_of_folders_may_only_shrink():
    known = {"a": {"b", "c"}, "b": {"a"}, "c": {"a"}}
    assert not check_layers.cycle_problems(known | {"d": {"a"}}, known)
    [grown] = check_layers.cycle_problems(known | {"b": {"a", "c"}}, known)
    assert grown.startswith("src/b: its include of c ")
    gone = check_layers.cycle_problems(known | {"c": set()}, known)
    assert len(gone) == 2 and all("remove it from KNOWN_CYCLES" in problem for problem in gone)


def test_a_rule_that_points_upward_is_named():
    assert not list(check_layers.upward_rules({"net": [], "request": ["net/resp"]}))
    [found] = check_layers.upward_rules({"net": [], "request": [], "net/resp": ["request"]})
    assert "net/resp may not depend on request" in found


def test_unfinished_work_and_paths_of_a_machine_are_found():
    for bad in ("// TO" "DO: later", "see /ho" "me/somebody/notes"):
        assert check.HYGIENE.search(bad)
    for good in ("a HOME directory", "replaces holders", "/var/lib/kiwi"):
        assert not check.HYGIENE.search(good)


def test_broken_links_anchors_and_paths_are_named(tmp_path, write):
    write("docs/b.md", "## Use `RAFT.STATUS` first\n```\n# comment\n```")
    write("docs/a.md", "[ok](b.md#use-raftstatus-first) [web](https://example.com) `f[0](x)` docs/b.md\n"
                       "[file](c.md) [anchor](b.md#comment) `src/gone.h`")
    assert check_links.check(tmp_path, ["docs/a.md"]) == [
        f"docs/a.md: {link} does not exist" for link in ("b.md#comment", "c.md", "src/gone.h")]


def test_a_pass_is_remembered_until_an_included_file_changes(tmp_path, write):
    write("a.h")
    verdict = write("passes")
    tasks = [(write("a.cc", '#include "a.h"'), ["test", "-e", verdict])]
    runner = check_clang.CachedRunner(tmp_path / "cache", jobs=1)
    assert not runner.run(tasks)
    verdict.unlink()
    assert not runner.run(tasks)
    write("a.h", "changed")
    assert runner.run(tasks)
    assert runner.run(tasks), "a failure was remembered as a pass"


def test_checkouts_share_their_passes(tmp_path, write):
    def run(checkout):
        source = write(f"{checkout}/a.cc")
        runner = check_clang.CachedRunner(tmp_path / "cache", jobs=1, root=source.parent)
        return runner.run([(source, ["test", "-e", source.parent / "passes"])])
    assert run("second")
    write("first/passes")
    assert not run("first")
    assert not run("second")


def test_the_limit_counts_only_commands_that_have_not_passed(tmp_path, write, capsys):
    tasks = [(write("a.cc"), command) for command in (["true"], ["true", "again"], ["false"])]
    runner = check_clang.CachedRunner(tmp_path / "cache", jobs=1)
    assert not runner.run(tasks, limit=2)
    assert "leaves out the 1 inputs" in capsys.readouterr().out
    assert runner.run(tasks, limit=2)


@pytest.fixture
def git(tmp_path):
    def run(*args, date="2030-01-01T12:00:00Z"):
        subprocess.run(["git", "-c", "user.name=A", "-c", "user.email=a@example.com", *args], cwd=tmp_path, check=True,
                       capture_output=True, env=os.environ | {"GIT_COMMITTER_DATE": date})
    run("init")
    return run


@pytest.fixture
def commit(git, write):
    def commit_file(name, text="int x;\n", **options):
        write(name, text)
        git("add", "-A")
        git("commit", "-m", name, **options)
    return commit_file


def new_lines(root, everything=False):
    tree = check_changes.Tree(root)
    return tree.new_lines(tree.base(everything))


def test_added_lines_are_new_unless_they_have_only_moved(tmp_path, write, commit):
    moved = "int FunctionThatMovesToAnotherFile();\n"
    commit("before.cc", "int a;\n" + moved)
    commit(check_changes.FIRST_MARKER)
    assert not new_lines(tmp_path)
    commit("before.cc", "int a;\n++ b;\n")
    write("tests/untracked file.h", f"int c;\n  {moved}int d;\n{moved}")
    assert new_lines(tmp_path) == {"before.cc": {2}, "tests/untracked file.h": {1, 3, 4}}


def test_old_lines_stay_old_after_history_is_rewritten(tmp_path, git, commit):
    commit("before.cc")
    commit(check_changes.FIRST_MARKER)
    git("commit", "--amend", "-m", "Another subject", date="2031-01-01T12:00:00Z")
    commit("after.cc", date="2020-01-01T12:00:00Z")
    assert new_lines(tmp_path) == {"after.cc": {1}}


def test_recent_commits_are_the_last_day_a_minimum_and_the_unmerged_ones(tmp_path, git, commit, monkeypatch):
    commit(check_changes.FIRST_MARKER)
    for name, day in zip("abcde", (1, 3, 5, 7, 7)):
        commit(f"{name}.cc", date=f"2030-02-0{day}T12:00:00Z")

    def seen(commits_min, everything=False):
        monkeypatch.setattr(check_changes, "RECENT_COMMITS", commits_min)
        return "".join(sorted(name[0] for name in new_lines(tmp_path, everything)))
    assert (seen(1), seen(3), seen(1, everything=True)) == ("de", "cde", "abcde")
    git("update-ref", check_changes.UPSTREAM, "HEAD~4")
    assert seen(1) == "bcde"


def test_a_shallow_clone_sees_the_commits_that_it_has(tmp_path, git, commit):
    for name in (check_changes.FIRST_MARKER, "a.cc", "b.cc"):
        commit(name)
    git("clone", "--depth=2", tmp_path.as_uri(), "shallow")
    assert new_lines(tmp_path / "shallow") == {"b.cc": {1}}


def test_a_tree_without_git_has_files_but_no_new_lines(tmp_path, write, capsys):
    write(".gitignore", "/build/\n")
    write("build/a.cc")
    write("src/a.cc")
    tree = check_changes.Tree(tmp_path)
    assert tree.newest_first(tree.files()) == [".gitignore", "src/a.cc"]
    assert not check.check_new_lines(tree, jobs=1, everything=False)
    assert "no git history" in capsys.readouterr().out


@pytest.fixture
def tidy(tmp_path, write):
    """Lints lines of a unit that has the sources tests/a.cc and tests/b.cc. Returns the first line of each problem."""
    for name in (".clang-tidy", "tests/.clang-tidy"):
        write(name, (check.ROOT / name).read_text())
    unit = write("build/unity.cxx", "".join(f'#include "{write(f"tests/{name}.cc")}"\n' for name in "ab"))

    def run(lines):
        check_clang.includes.cache_clear()
        units = [check_clang.Unit(unit, ["-std=c++23"], "unity.o")]
        problems = check_tidy.Tidy(tmp_path, units, unit.parent, tmp_path / "cache", jobs=1).check(lines)
        return [problem.splitlines()[0] for problem in problems]
    return run


@pytest.mark.needs("linters")
def test_only_findings_in_new_lines_count_and_they_are_cached(tidy, write, capsys):
    write("tests/a.h", "#pragma once\ninline int* in_header = 0;\n")
    write("tests/a.cc", '#include "a.h"\nint* old_line = 0;\nnamespace n { void Unused(); }')
    write("tests/b.cc", '#include "a.h"\nint* new_line = 0;\nnamespace n { void Unused(); }\nusing n::Unused;\n')
    lines = {"tests/a.cc": {1}, "tests/a.h": {2}, "tests/b.cc": {1, 2, 4}}
    found = tidy(lines)
    assert [problem.split(": ")[0] for problem in found] == ["tests/a.h:2:25", "tests/b.cc:2:17", "tests/b.cc:4:10"]
    assert "3 of 3 changed files in 1 units" in capsys.readouterr().out
    assert tidy(lines) == found
    assert "use nullptr" in tidy({"tests/a.cc": {2}})[0]
    assert capsys.readouterr().out.count("Linting 0 of") == 2
    write("tests/a.h", "#pragma once\ninline int* in_header = nullptr;\n")
    assert tidy(lines) == found[1:]


@pytest.mark.needs("linters")
def test_a_source_that_relies_on_its_unit_is_linted_with_it(tidy, write):
    write("tests/a.cc", "struct Helper {};\n")
    write("tests/b.cc", "Helper* helper = 0;\n")
    [found] = tidy({"tests/b.cc": {1}})
    assert found.startswith("tests/b.cc:1:18: error: use nullptr")
    write("tests/b.cc", "Missing* old_line;\nint new_line;\n")
    assert "clang-tidy failed" in tidy({"tests/b.cc": {2}})[0]


@pytest.mark.needs("linters")
def test_only_new_scripts_need_correct_types(tmp_path, write):
    shutil.copy(check.ROOT / "pyproject.toml", tmp_path)
    wrong = "count: int = 'text'\n\n\ndef untyped(x):\n    return x\n"
    files = dict.fromkeys(["utils/verify.py", "utils/new_test.py", "tests/new.py", "utils/bad.py"], wrong)
    files["utils/good.py"] = "import verify\n\n\ndef typed() -> int:\n    return verify.untyped(1)\n"
    for name, text in files.items():
        write(name, text)
    [found] = check_types.check(tmp_path, list(files))
    assert [line.split(": ")[0] for line in found.splitlines()[:-1]] == ["utils/bad.py:1", "utils/bad.py:4"]


def test_no_library_needs_a_symbol_from_a_later_one():
    """The includes cannot show a function that one folder declares and a later folder defines."""
    def symbols(folder, flag, kinds):
        listing = subprocess.check_output(["nm", "--portability", flag, paths.build_dir / f"src/libkiwi_{folder}.a"],
                                          text=True)
        return {words[0] for words in map(str.split, listing.splitlines()) if len(words) > 1 and words[1] in kinds}

    later = set()
    for folder in reversed(check_layers.top_folders(check_layers.read_layers(check.ROOT / "utils/layers.txt"))):
        assert not symbols(folder, "--undefined-only", "U") & later, f"{folder} depends on a later library"
        later |= symbols(folder, "--defined-only", "BDRT")
    assert later
