"""Servers that share one configuration (raft.host-pattern), as the pods of a StatefulSet do."""
import shutil

from testing.cluster import STEADY
from testing.ports import free_port
from testing.resp import as_dict
from testing.server import Server
from testing.wait import wait_until

PATTERN = "127.0.0.1*"  # Node 0 is at 127.0.0.10.


class NodeSet:
    """`count` servers that are not started yet."""

    def __init__(self, folder, size, args=None, count=5):
        self.file = folder / "size"
        self.resize(size)
        shared = {"raft.host-pattern": PATTERN, "raft.size-file": self.file, "raft.port": free_port(), **STEADY}
        shared |= args or {}
        self.nodes = [Server(shared | {"raft.bind": host, "raft.announce-host": host}, tls=False)
                      for host in (PATTERN.replace("*", str(number)) for number in range(count))]

    def resize(self, size):
        self.file.with_suffix(".new").write_text(f"{size}\n")
        self.file.with_suffix(".new").replace(self.file)

    def start(self, *numbers):
        for number in numbers:
            self.nodes[number].start(wait=False)

    def create(self, *numbers):
        """Starts these nodes, and bootstraps a cluster of the first three."""
        self.start(*numbers)
        others = [f"{PATTERN.replace('*', str(number))}:{self.nodes[0].raft_port}" for number in (1, 2)]
        wait_until("the cluster exists", lambda: isinstance(self.nodes[0].ask("RAFT.CLUSTER", "INIT", *others), list))

    def kill(self, *numbers, lose_disk=False):
        for number in numbers:
            self.nodes[number].kill()
            if lose_disk:
                shutil.rmtree(self.nodes[number].folder)

    def settle(self, size):
        """Waits until exactly the first `size` nodes vote and serve, and returns their ids."""
        def settled(node):
            status = node.check_alive() and node.status()
            roles = [as_dict(member)["role"] for member in status.get("members", [])]
            return (status.get("part") == "voter" and len(roles) == size and "learner" not in roles
                    and node.ask("SET", "serving", 1) == "OK")
        wait_until(f"{size} nodes vote", lambda: all(map(settled, self.nodes[:size])), 120, 0.1)
        return [node.status()["node_id"] for node in self.nodes[:size]]

    def write(self):
        wait_until("a write succeeds", lambda: self.nodes[0].ask("SET", "key", "kept") == "OK")

    def check(self, size):
        for node in self.nodes[:size]:
            assert wait_until("a read succeeds", lambda: read(node))[0] == b"kept"

    def wait_log(self, number, text):
        node = self.nodes[number]
        wait_until(f"node {number} logs {text!r}", lambda: node.check_alive() and text in node.log.read_text())


def read(node):
    reply = node.ask("MGET", "key")
    return isinstance(reply, list) and reply
