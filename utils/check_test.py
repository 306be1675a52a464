"""Each check of `make check` notices the fault that it exists for."""
import subprocess

import pytest

import check
import check_clang
import check_layers
import check_links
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
    [found] = layer_problems("request/session/a_part.cc", "request/apply/b.h")
    assert "b -> a -> b" in found


def test_a_new_cycle_of_folders_is_named(layer_problems):
    assert not layer_problems("search/node/a.h")
    assert not layer_problems("search/shards/b.h", "search/node/a.h")
    [found] = layer_problems("search/node/c.cc", "search/shards/b.h")
    assert found.endswith("in a cycle: search/node search/shards")


def test_a_known_cycle_of_folders_may_only_shrink():
    known = [{"a", "b"}]
    assert not check_layers.cycle_problems({"a": {"b"}, "b": {"a"}, "c": {"a"}}, known)
    [grown] = check_layers.cycle_problems({"a": {"b"}, "b": {"c"}, "c": {"a"}}, known)
    assert grown.endswith("in a cycle: a b c")
    [gone] = check_layers.cycle_problems({"a": {"b"}, "b": set()}, known)
    assert "must shrink" in gone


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
