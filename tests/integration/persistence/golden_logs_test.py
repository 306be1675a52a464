"""The logs of every release replay as they did in that release, also where today's commands have other results."""
import json
import tarfile

import pytest

from golden_logs import GOLDEN, LOGS, observe
from testing.ctl import ctl, succeeded
from testing.ports import free_port
from testing.resp import ok
from testing.server import Server
from testing.shards import raft_address
from testing.upgrades import VERSIONS


@pytest.mark.parametrize("name", LOGS)
@pytest.mark.parametrize("version", VERSIONS)
def test_a_golden_log_replays(version, name, tmp_path):
    record = GOLDEN / f"{version}.0" / "logs" / f"{name}.json"
    with tarfile.open(record.with_suffix(".tar.xz")) as archive:
        archive.extractall(tmp_path)
    records = json.loads(record.read_text())
    nodes = [Server(each["args"], folder=tmp_path / str(number)) for number, each in enumerate(records)]
    if len(nodes) > 1:
        for node in nodes:
            node.args["raft.port"] = free_port()
            node.start(wait=False)
        succeeded(ctl("address", *map(raft_address, nodes)))
    else:
        nodes[0].start()
    for node, each in zip(nodes, records):
        node.wait_ready()
        assert observe(node) == each["seen"]
        ok(node.command("RAFT.CHECKPOINT"))
        node.kill()
        assert observe(node.start()) == each["seen"]
