"""The files of the last release still open, and their logs replay to the same data.

Of older versions, only the backups restore. Their data directories and archives are refused.
"""
import contextlib
import shutil

import pytest

import golden_make
from golden_files import FROZEN, OUTDATED, RELEASES, UNPUBLISHED, assert_data, assert_opens, name_of
from testing.ctl import ctl, refusal, succeeded
from testing.resp import error_of, ok
from testing.server import UNFETCHED, Server

STEPS = "An older version of Kiwi wrote this"


def contents(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


@pytest.fixture
def copy_of(tmp_path):
    """A function that copies a folder of 0.10. The test fails if the copy changes."""
    copy, before = tmp_path / "copy", {}

    def make(name):
        shutil.copytree(UNPUBLISHED / name, copy)
        before.update(contents(copy))
        return copy
    yield make
    after = contents(copy)
    assert not [path for path in before | after if before.get(path) != after.get(path)]


@pytest.mark.parametrize("folder", sorted(data.parent for release in FROZEN for data in release.glob("*/data")),
                         ids=name_of)
@pytest.mark.smoke
def test_a_golden_data_directory_opens(folder, start_node, tmp_path):
    assert_opens(folder, start_node, tmp_path)


@pytest.mark.parametrize("release", FROZEN, ids=name_of)
def test_a_golden_log_replays_with_everything_cold(release, start_node, tmp_path):
    folder = release / "segments-killed"
    assert_data(start_node(UNFETCHED, folder=shutil.copytree(folder / "data", tmp_path / "data")), folder)


@pytest.mark.parametrize("in_file, in_force", [("old", "manual"), ("new", "new")])
@pytest.mark.parametrize("folder", [pytest.param(None, id="current"),
                                    *sorted(UNPUBLISHED.parent.glob("*/password-file"))], ids=name_of)
def test_a_data_directory_remembers_its_password_file(folder, in_file, in_force, tmp_path):
    if folder is None:
        golden_make.override_password_file(folder := tmp_path / "current")
    (tmp_path / "password").write_text(in_file)
    node = Server({"requirepass-file": tmp_path / "password"}, folder=shutil.copytree(folder, tmp_path / "data"))
    with contextlib.closing(node), node.open_for("default", in_force) as client:
        assert client.command("DBSIZE") == 0


@pytest.mark.parametrize("release", FROZEN, ids=name_of)
def test_a_golden_archive_replays(release, start_node):
    succeeded(ctl("check", release / "saved" / "archive"))
    assert_data(start_node({"restore-from": release / "saved" / "archive"}), release / "saved")


@pytest.mark.parametrize("release", [OUTDATED, *FROZEN], ids=name_of)
def test_golden_indexes_can_be_altered(release, start_node):
    """FT.ALTER fails unless this build prints a stored definition exactly as its author did."""
    node = start_node({"restore-from": release / "saved" / "backup"})
    for index in ("hashes", "documents"):
        before = ok(node.command("FT.SEARCH", index, "*", "NOCONTENT"))
        ok(node.command("FT.ALTER", index, "SCHEMA", "ADD", "$.added", "AS", "added", "TAG", "SORTABLE"))
        assert node.command("FT.SEARCH", index, "-@added:{x}", "NOCONTENT") == before


@pytest.mark.parametrize("release", RELEASES, ids=name_of)
def test_a_golden_backup_restores(release, start_node):
    node = start_node({"restore-from": release / "saved" / "backup"})
    assert_data(node, release / "saved")
    with node.client() as client:
        ok(client.command("SET", "string:new", "written by a later build"))
    node.kill()
    del node.args["restore-from"]
    with node.start().client() as client:
        ok(client.command("AUTH", "app", "secret"))
        assert client.command("GET", "string:new") == b"written by a later build"
        assert error_of(client.command("STRLEN", "string:new")).startswith("NOPERM")


@pytest.mark.parametrize("args", [{}, {"restore-from": UNPUBLISHED / "saved" / "backup"}], ids=["start", "restore"])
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


def test_data_of_version_0_11_are_sent_through_0_12(tmp_path):
    advice = "Upgrade every node to 0.12 first"
    folder = shutil.copytree(OUTDATED / "segments-killed" / "data", tmp_path / "data")
    assert advice in refusal(ctl("salvage", folder, tmp_path / "salvaged"))
    assert advice in Server(folder=folder).refused_start()
    assert advice in Server({"restore-from": OUTDATED / "saved" / "archive"}).refused_start()
