"""Finds the files that earlier releases wrote, and compares a server's data with theirs."""
import json
import shutil

import golden_data
from testing import paths
from testing.keys import KEY_FILE
from testing.resp import ok

RELEASES = sorted((paths.ROOT / "tests" / "golden").iterdir())
UNPUBLISHED = paths.ROOT / "tests" / "golden" / "0.10.0"
OUTDATED = paths.ROOT / "tests" / "golden" / "0.11.0"
FROZEN = [release for release in RELEASES if release not in (UNPUBLISHED, OUTDATED)]


def name_of(path):
    return str(path.relative_to(UNPUBLISHED.parent))


def assert_data(node, folder):
    with node.client() as client:
        assert golden_data.observe(client) == json.loads((folder / "expected.json").read_text())


def assert_opens(folder, start_node, tmp_path):
    """Starts a node on a copy of a golden data directory, and again on its own checkpoint."""
    engine = folder.name.partition("-")[0]
    args = {KEY_FILE: folder / "key"} if folder.name == "encrypted" else {"raft.log-engine": engine}
    node = start_node(args, folder=shutil.copytree(folder / "data", tmp_path / "data"))
    assert_data(node, folder)
    ok(node.command("RAFT.CHECKPOINT"))
    node.kill()
    assert_data(node.start(), folder)
