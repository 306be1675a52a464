"""Finds the files that earlier releases wrote, and compares a server's data with theirs."""
import json
import shutil

import golden_data
from testing import paths
from testing.keys import KEY_FILE
from testing.resp import ok

GOLDEN = paths.ROOT / "tests" / "golden"
RELEASES = sorted(GOLDEN.iterdir(), key=lambda release: [int(part) for part in release.name.split(".")])


def name_of(path):
    return str(path.relative_to(GOLDEN))


def assert_data(node, folder):
    """The record of a release before 0.12 lacks what later ones have added to `observe`."""
    expected = json.loads((folder / "expected.json").read_text())
    with node.client() as client:
        seen = golden_data.observe(client)
    if any(release in folder.parents for release in RELEASES[:3]):
        seen = {name: seen.get(name) for name in expected}
    assert seen == expected


def assert_opens(folder, start_node, tmp_path):
    """Starts a node on a copy of a golden data directory, and again on its own checkpoint."""
    engine = folder.name.partition("-")[0]
    args = {KEY_FILE: folder / "key"} if folder.name == "encrypted" else {"raft.log-engine": engine}
    node = start_node(args, folder=shutil.copytree(folder / "data", tmp_path / "data"))
    assert_data(node, folder)
    ok(node.command("RAFT.CHECKPOINT"))
    node.kill()
    assert_data(node.start(), folder)
