"""The procedure of docs/guides/recover.md removes a key that no node can load."""
import re

import pytest

from testing.checkpoints import make_unloadable
from testing.resp import ok
from testing.runbook import RECOVER, Machines, Page, example_conf, follow
from testing.suites import slow_except
from testing.wait import wait_until


class Drill:
    """An operator who follows the guide on `size` machines."""

    def __init__(self, folder, size):
        conf = example_conf()
        if size == 1:
            conf = re.sub(r"^(initial-members.*|port = 16379)\n", "", conf, flags=re.M)
        self.machines = Machines(folder, conf)
        self.ids = range(1, size + 1)
        self.names = {}  # The placeholders of the guide have these values.
        self.machines.start_cluster(size)
        self.nodes = list(self.machines.servers.values())
        wait_until("the cluster takes writes", lambda: self.nodes[0].ask("SET", "kept", "yes") == "OK")

    def data(self, machine):
        return self.machines.root / str(machine) / "var" / "lib" / "kiwi"

    def follow(self, *sections):
        def fill(text):
            if len(self.ids) == 1 and text.startswith("uninitialized"):
                return "ok"
            return re.sub("NEWEST", lambda name: self.names[name[0]], text)
        for section, machine, command, shown in Page(RECOVER.read_text(), depth=3).steps:
            if section.startswith(sections) and machine in self.ids:
                follow(self.machines, section, machine, fill(command), list(map(fill, shown)))

    def copy_and_choose(self):
        self.follow("1.", "2.")

        def newest(machine):
            said = self.machines.run(machine, f"kiwi-ctl check /backup/node{machine}")
            return tuple(map(int, re.search(r"newest entry term=(\d+) index=(\d+)", said).groups()))
        chosen = max(self.ids, key=newest)
        self.names["NEWEST"] = f"node{chosen}"
        return chosen

    def expect_on_all_nodes(self, data):
        for node in self.nodes:
            wait_until(f"{node} has the data", lambda: node.ask("MGET", *data) == list(data.values()))


@pytest.mark.parametrize("size", slow_except(1, [1, 3]))
def test_the_guide_drops_one_key(tmp_path, size):
    drill = Drill(tmp_path, size)
    ok(drill.nodes[0].command("SET", "unloadable", 41))
    drill.expect_on_all_nodes({"unloadable": b"41"})
    for node in drill.nodes:
        ok(node.command("RAFT.CHECKPOINT"))
    wait_until("a write follows the checkpoint", lambda: drill.nodes[0].ask("SET", "later", "yes") == "OK")
    for machine, node in enumerate(drill.nodes, 1):
        node.stop()
        make_unloadable(next(drill.data(machine).glob("state*/checkpoint")), "unloadable")
    drill.machines.start(1)
    drill.nodes[0].expect_exit(1)
    assert "a malformed value, db=0 type=string key=unloadable" in drill.nodes[0].log_tail()

    drill.copy_and_choose()
    drill.follow("3.", "4.")
    drill.expect_on_all_nodes({"kept": b"yes", "unloadable": None, "later": b"yes"})
