"""Every data directory of an earlier version opens, has the same data, and accepts writes."""
import json
import shutil

import pytest

import golden_data
from testing import paths
from testing.server import Server

GOLDEN = sorted(path.parent for path in paths.ROOT.glob("tests/golden/*/*/expected.json"))


@pytest.mark.parametrize("golden", GOLDEN, ids=lambda path: f"{path.parent.name}-{path.name}")
def test_a_golden_directory_opens_and_accepts_writes(tmp_path, golden):
    engine = golden.name.split("-")[0]
    expected = json.loads((golden / "expected.json").read_text())
    folder = tmp_path / "data"
    shutil.copytree(golden / "data", folder)
    server = Server({"raft.log-engine": engine}, folder=folder)
    server.start()
    with server.client() as client:
        seen = golden_data.observe(client)
        different = {k: (v, seen.get(k)) for k, v in expected.items() if seen.get(k) != v}
        assert not different, f"differs (expected, found): {different}"
        assert client.command("SET", "written by", "a later build") == "OK"
    server.stop()
    server.start()
    with server.client() as client:
        assert client.command("GET", "written by") == b"a later build"
        assert client.command("DEL", "written by") == 1
        digest = golden_data.digest_of(client.command("DEBUG", "DIGEST"))
        assert digest == expected["digest"], "a restart changed the data"
