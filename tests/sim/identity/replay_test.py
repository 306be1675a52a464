"""Plays traces of the simulator on real servers. After each action, they must reach the states that it predicts."""
import re
import shutil
import subprocess

import pytest

from testing import paths
from testing.ctl import ctl, succeeded
from testing.wait import wait_until

pytestmark = pytest.mark.suite("consensus")

TRACES = [
    "wipe:0 wipe:1 create",
    "crash:0 crash:1 recover:2 start:0 recover:0 replace:2:1",
    "snapshot:2 replace:-1:3 put-back:2 replace:-1:3",
    "backup crash:2 wipe:0 wipe:1 recover:0:1 start:2",
    "crash:0 wipe:1 wipe:2 start:0 recover:1",
]


def predict(trace):
    """Returns the state, the generation and the id of each machine, after each action."""
    program = paths.build_dir / "tests" / "sim" / "identity" / "kiwi-identity-sim"
    out = succeeded(subprocess.run([program, "--replay", "files", "1", *trace], capture_output=True, text=True,
                                   check=False))
    return [[(state, int(generation), int(node)) if state != "down" else None
             for state, generation, node in re.findall(r"\| ([a-z]+)\S* g(\d+) n(\d+)", line)]
            for line in out.splitlines()[:len(trace)]]


def observe(node):
    if not node.alive():
        return None
    status = node.status()
    state = status.get("state")
    if state in ("serving", "waiting"):
        # The simulator admits and promotes a node in one step.
        votes = status.get("leader_id") and status.get("part") == "voter"
        state = "serving" if votes and node.ask("SET", "probe", 1, timeout=1) == "OK" else "waiting"
    return state, status.get("generation"), status.get("node_id")


class Player:
    def __init__(self, cluster, folder):
        self.cluster, self.nodes, self.folder = cluster, cluster.servers, folder

    def play(self, action):
        verb, *numbers = action.split(":")
        getattr(self, verb.replace("-", "_"))(*map(int, numbers))

    def crash(self, machine):
        self.nodes[machine].kill()

    def start(self, machine):
        self.nodes[machine].start(wait=False)

    def wipe(self, machine):
        self.crash(machine)
        shutil.rmtree(self.nodes[machine].folder)
        self.nodes[machine].folder.mkdir()
        self.start(machine)

    def snapshot(self, machine):
        self.nodes[machine].stop()
        shutil.copytree(self.nodes[machine].folder, self.folder / "shelf")
        self.start(machine)

    def put_back(self, machine):
        self.crash(machine)
        shutil.rmtree(self.nodes[machine].folder)
        shutil.copytree(self.folder / "shelf", self.nodes[machine].folder)
        self.start(machine)

    def backup(self):
        succeeded(ctl("backup", self.folder / "backup", node=self.cluster.leader()))

    def create(self):
        succeeded(ctl("create", *(f"127.0.0.1:{node.raft_port}" for node in self.nodes)))

    def replace(self, machine, node_id):
        succeeded(ctl("replace", "--yes", node_id, node=self.nodes[max(machine, 0)]))

    def recover(self, machine, from_backup=0):
        source = ["--from", self.folder / "backup"] if from_backup else []
        succeeded(ctl("recover", f"127.0.0.1:{self.nodes[machine].raft_port}", *source, "--yes"))


@pytest.mark.parametrize("trace", TRACES)
def test_real_servers_follow_the_simulator(cluster, tmp_path, trace):
    player = Player(cluster, tmp_path)
    for action, predicted in zip(trace.split(), predict(trace.split()), strict=True):
        player.play(action)
        try:
            wait_until(action, lambda wanted=predicted: list(map(observe, player.nodes)) == wanted)
        except TimeoutError:
            assert list(map(observe, player.nodes)) == predicted, action
