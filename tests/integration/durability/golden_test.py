"""The data directories, backups and archives of every release open, have the same data, and accept writes."""
import json
import shutil

import pytest

import golden_data
from testing import paths
from testing.server import Server

GOLDEN = sorted(path.parent for path in paths.ROOT.glob("tests/golden/*/*/data"))
VERSIONS = sorted(path.name for path in paths.ROOT.glob("tests/golden/*"))


def assert_has(client, expected):
    seen = golden_data.observe(client)
    different = {k: (v, seen.get(k)) for k, v in expected.items() if seen.get(k) != v}
    assert not different, f"differs (expected, found): {different}"
    assert client.command("SET", "written by", "a later build") == "OK"


@pytest.mark.parametrize("source", ["backup", "archive"])
@pytest.mark.parametrize("version", VERSIONS)
def test_a_golden_backup_or_archive_restores(version, source):
    saved = paths.ROOT / "tests" / "golden" / version / "saved"
    with Server({"restore-from": saved / source}) as server, server.client() as client:
        assert_has(client, json.loads((saved / "expected.json").read_text()))


@pytest.mark.parametrize("golden", GOLDEN, ids=lambda path: f"{path.parent.name}-{path.name}")
def test_a_golden_directory_opens_and_accepts_writes(tmp_path, golden):
    engine = golden.name.split("-")[0]
    expected = json.loads((golden / "expected.json").read_text())
    folder = tmp_path / "data"
    shutil.copytree(golden / "data", folder)
    server = Server({"raft.log-engine": engine}, folder=folder)
    server.start()
    with server.client() as client:
        assert_has(client, expected)
    server.stop()
    server.start()
    with server.client() as client:
        assert client.command("GET", "written by") == b"a later build"
        assert client.command("DEL", "written by") == 1
        digest = golden_data.digest_of(client.command("DEBUG", "DIGEST"))
        assert digest == expected["digest"], "a restart changed the data"
