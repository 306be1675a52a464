"""The files of every release open, and their logs replay to the same data."""
import contextlib
import shutil

import pytest

import golden_make
from golden_files import GOLDEN, RELEASES, assert_data, assert_opens, name_of
from testing.ctl import ctl, succeeded
from testing.resp import error_of, ok
from testing.server import UNFETCHED, Server


@pytest.mark.parametrize("folder", [
    pytest.param(data.parent, marks=[pytest.mark.smoke] * (release == RELEASES[-1] or "segments-killed" in data.parts))
    for release in RELEASES for data in sorted(release.glob("*/data"))], ids=name_of)
def test_a_golden_data_directory_opens(folder, start_node, tmp_path):
    assert_opens(folder, start_node, tmp_path)


@pytest.mark.parametrize("release", RELEASES, ids=name_of)
def test_a_golden_log_replays_with_everything_cold(release, start_node, tmp_path):
    folder = release / "segments-killed"
    assert_data(start_node(UNFETCHED, folder=shutil.copytree(folder / "data", tmp_path / "data")), folder)


@pytest.mark.parametrize("in_file, in_force", [("old", "manual"), ("new", "new")])
@pytest.mark.parametrize("folder", [pytest.param(None, id="current"),
                                    *sorted(GOLDEN.glob("*/password-file"))], ids=name_of)
def test_a_data_directory_remembers_its_password_file(folder, in_file, in_force, tmp_path):
    if folder is None:
        golden_make.override_password_file(folder := tmp_path / "current")
    (tmp_path / "password").write_text(in_file)
    node = Server({"requirepass-file": tmp_path / "password"}, folder=shutil.copytree(folder, tmp_path / "data"))
    with contextlib.closing(node), node.open_for("default", in_force) as client:
        assert client.command("DBSIZE") == 0


@pytest.mark.parametrize("release", RELEASES, ids=name_of)
def test_a_golden_archive_replays(release, start_node):
    succeeded(ctl("check", release / "saved" / "archive"))
    assert_data(start_node({"restore-from": release / "saved" / "archive"}), release / "saved")


@pytest.mark.parametrize("release", RELEASES[1:], ids=name_of)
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
        assert client.command("GET", "string:new") == b"written by a later build"
        if release != RELEASES[0]:  # Its backup has no users.
            ok(client.command("AUTH", "app", "secret"))
            assert client.command("GET", "string:new") == b"written by a later build"
            assert error_of(client.command("STRLEN", "string:new")).startswith("NOPERM")


@pytest.mark.parametrize("release", RELEASES, ids=name_of)
def test_the_tools_read_a_golden_data_directory(release, start_node, tmp_path):
    folder = shutil.copytree(release / "segments-killed" / "data", tmp_path / "data")
    for words in (("check", folder), ("log", folder), ("salvage", folder, tmp_path / "salvaged")):
        succeeded(ctl(*words))
    assert_data(start_node({"restore-from": tmp_path / "salvaged"}), release / "segments-killed")
