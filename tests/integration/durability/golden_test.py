"""A backup of version 0.10 restores. Its data directories and archives are refused, and stay as they are."""
import json
import shutil

import pytest

import golden_data
from testing import paths
from testing.ctl import ctl, refusal
from testing.resp import error_of, ok
from testing.server import Server

GOLDEN = paths.ROOT / "tests" / "golden" / "0.10.0"
STEPS = "An older version of Kiwi wrote this"


def contents(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


@pytest.fixture
def copy_of(tmp_path):
    """A function that copies a golden folder. The test fails if the copy changes."""
    copy, before = tmp_path / "copy", {}

    def make(name):
        shutil.copytree(GOLDEN / name, copy)
        before.update(contents(copy))
        return copy
    yield make
    after = contents(copy)
    assert not [path for path in before | after if before.get(path) != after.get(path)]


def test_a_golden_backup_restores(start_node):
    expected = json.loads((GOLDEN / "saved" / "expected.json").read_text())
    node = start_node({"restore-from": GOLDEN / "saved" / "backup"})
    with node.client() as client:
        assert golden_data.observe(client) == expected
        ok(client.command("SET", "string:new", "written by a later build"))
    node.kill()
    del node.args["restore-from"]
    with node.start().client() as client:
        ok(client.command("AUTH", "app", "secret"))
        assert client.command("GET", "string:new") == b"written by a later build"
        assert error_of(client.command("STRLEN", "string:new")).startswith("NOPERM")


@pytest.mark.parametrize("args", [{}, {"restore-from": GOLDEN / "saved" / "backup"}], ids=["start", "restore"])
def test_an_older_data_directory_is_refused(copy_of, args):
    output = Server(args, folder=copy_of("segments-killed/data")).refused_start()
    assert STEPS in output and "--restore-from FILE" in output


def test_the_tools_refuse_an_older_data_directory(copy_of, tmp_path):
    folder = copy_of("segments-killed/data")
    for words in (("check", folder), ("log", folder), ("salvage", folder, tmp_path / "salvaged")):
        assert STEPS in refusal(ctl(*words)), words


def test_an_older_archive_is_neither_restored_nor_continued(copy_of, node, tmp_path):
    archive = copy_of("saved/archive")
    assert STEPS in Server({"restore-from": archive}).refused_start()
    for words in (("archive", archive, "--once"), ("restore", archive, "--match", "*", "--yes")):
        assert STEPS in refusal(ctl(*words, node=node)), words
    for words in (("check", archive), ("log", archive)):
        assert STEPS in refusal(ctl(*words)), words
    assert node.command("DBSIZE") == 0
