"""Nodes with default options on hosts of their own, the operator's kiwi-ctl, and a meter of their memory and disk."""
import contextlib
import os
import pathlib
import re
import secrets
import shutil
import subprocess
import threading
import time

from testing.ctl import ctl_command
from testing.network import address
from testing.resp import ok
from testing.server import Server, tail
from testing.shards import SLOTS, key_slot
from testing.wait import wait_until

PORT, RAFT_PORT = 6379, 16379
DIES_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]
FOREVER = float("inf")  # The time limit of the step ends these waits.


class Node(Server):
    def __init__(self, network, host, folder, args):
        self.host = address(host)
        self.raft_address = f"{self.host}:{RAFT_PORT}"
        self._enter = network.enter(host)
        super().__init__({"protected-mode": "no", "raft.bind": self.host, "raft.port": RAFT_PORT,
                          "raft.bootstrap": "no", **args}, folder=folder / self.host, port=PORT)
        self.log = self.log.rename(self.log.with_name(f"{self.host}.log"))

    def __repr__(self):
        return f"node {self.host}"

    def command_line(self):
        return [*self._enter, *DIES_WITH_PARENT, *super().command_line()]

    def launch(self):
        """Starts the node, and waits until it listens."""
        self.start(wait=False)
        wait_until(f"{self} listens", lambda: self.check_alive() and self.ask("PING"), FOREVER, 0.05)

    def lose(self):
        """Kills the node and empties its disk."""
        self.kill()
        shutil.rmtree(self.folder)
        self.folder.mkdir()


class Deployment:
    """The nodes of one layout. `shards` has a list of nodes for each shard. All files but the logs are in `folder`."""

    def __init__(self, network, folder, logs, sharded):
        self.folder, self.sharded, self.shards = folder, sharded, []
        self.tool = None  # The latest process of kiwi-ctl.
        self._network, self._logs = network, logs
        self._secret = folder / "secret"
        self._secret.touch(0o600)
        self._secret.write_text(secrets.token_hex(32))

    @property
    def nodes(self):
        return [node for shard in self.shards for node in shard]

    def add_shard(self, size):
        """Starts `size` nodes, which bootstrap the cluster or become its next shard."""
        args = {"raft.secret-file": self._secret, "cluster-enabled": "yes" if self.sharded else "no"}
        nodes = [Node(self._network, len(self.nodes) + 1 + i, self.folder, args) for i in range(size)]
        self.shards.append(nodes)
        for node in nodes:
            node.launch()
        if len(self.shards) == 1:
            self.ctl("create", *(node.raft_address for node in nodes))
        else:
            self.ctl("shard", "add", *(node.raft_address for node in nodes))
        self.await_health()

    def ctl(self, *words, node=None):
        """Runs kiwi-ctl with its default timeouts. Fails if it does, or if a running node exits meanwhile."""
        running = [each for each in self.nodes if each.alive()]
        command = ctl_command("--node", (node or running[0]).host, "--yes", *words)
        log = self._logs / "kiwi-ctl.log"
        with open(log, "a") as output:
            print(time.strftime("%T $"), *command[1:], file=output, flush=True)
            self.tool = subprocess.Popen(
                [*DIES_WITH_PARENT, *command], stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                env=os.environ | {"KIWI_RAFT_SECRET_FILE": str(self._secret), "TMPDIR": str(self.folder)})
        try:
            wait_until("kiwi-ctl exits", lambda: all(map(Node.check_alive, running)) and self.tool.poll() is not None,
                       FOREVER, 0.05)
        finally:
            self.tool.kill()
            code = self.tool.wait()
        assert code == 0, f"kiwi-ctl {words[0]} exited with {code}: {tail(log, 1)}"

    def await_health(self):
        """Waits as the runbooks do, and then until every node is a ready voter."""
        for node in self.nodes:
            node.check_alive()
        self.ctl("status", "--wait")

        def ready(node):
            status = node.check_alive() and node.status()
            return status.get("ready") == "yes" and status["role"] in ("leader", "follower")
        wait_until("all nodes are ready", lambda: all(map(ready, self.nodes)), FOREVER, 0.1)

    def leader(self, shard):
        return wait_until("the shard has a leader", lambda: next(filter(Node.leads, shard), None), FOREVER, 0.1)

    def locator(self):
        """Returns a function from a key to the nodes that hold it now."""
        owners = [self.shards[0]] * SLOTS
        if self.sharded:
            shards = {node.host.encode(): shard for shard in self.shards for node in shard}
            for first, last, (host, *_), *_ in ok(self.nodes[0].command("CLUSTER", "SLOTS")):
                owners[first:last + 1] = [shards[host]] * (last + 1 - first)
        return lambda key: owners[key_slot(key)]


class Meter:
    """Samples the peaks of memory and disk space, in bytes, during a `with` block."""

    def __init__(self, deployment):
        self.node_memory = self.tool_memory = self.node_disk = self.total_disk = 0
        self._deployment = deployment
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self):
        for node in filter(Node.alive, self._deployment.nodes):
            node.forget_peak()
        self._thread.start()
        return self

    def __exit__(self, *unused):
        self._ended.set()
        self._thread.join()
        self._sample()

    def _run(self):
        while not self._ended.wait(0.25):
            self._sample()

    def _sample(self):
        nodes = self._deployment.nodes
        self.node_memory = max([self.node_memory, *(_peak_memory(node.process) for node in nodes)])
        self.tool_memory = max(self.tool_memory, _peak_memory(self._deployment.tool))
        disks = {path: _disk_space(path) for path in self._deployment.folder.iterdir()}
        self.node_disk = max([self.node_disk, *(disks.get(node.folder, 0) for node in nodes)])
        self.total_disk = max(self.total_disk, sum(disks.values()))


def _peak_memory(process):
    """Returns 0 if the process has ended."""
    with contextlib.suppress(OSError):
        if process and process.returncode is None:
            peak = re.search(r"VmHWM:\s+(\d+) kB", pathlib.Path(f"/proc/{process.pid}/status").read_text())
            return int(peak[1]) << 10 if peak else 0
    return 0


def _disk_space(path):
    """Returns the allocated bytes of a file or a tree, in which files may vanish meanwhile."""
    blocks = {}  # By inode, because of hard links.
    for file in [path, *(os.path.join(folder, name) for folder, _, names in os.walk(path) for name in names)]:
        with contextlib.suppress(FileNotFoundError):
            status = os.lstat(file)
            blocks[status.st_ino] = status.st_blocks
    return 512 * sum(blocks.values())
