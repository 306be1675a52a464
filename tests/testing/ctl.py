"""A cluster that an operator runs with kiwi-ctl."""
import pathlib
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent.parent / "chaos"))
from group import Cluster, as_dict  # noqa: E402

# Where a story keeps to a leader or counts terms: a busy machine elects nobody by itself.
ELECTION = "raft.election-timeout-min-ms"
STEADY = {ELECTION: 1500}


def tool(binary, node, *words, timeout=60):
    """kiwi-ctl beside the server, told of one node."""
    path = pathlib.Path(binary).with_name("kiwi-ctl")
    command = [path, "--node", f"127.0.0.1:{node.port}", *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False)


def done(result):
    assert result.returncode == 0, result
    return result.stdout


def members(node):
    return {m["id"]: m["role"] for m in map(as_dict, node.status().get("members", []))}


class Running:
    """`with Running(binary) as cluster`; the nodes' logs are shown when a story fails."""

    def __init__(self, binary, options=None):
        self.cluster = Cluster(3, binary, options)

    def __enter__(self):
        try:
            return self.cluster.start()
        except BaseException as error:
            self.__exit__(type(error))
            raise

    def __exit__(self, kind, *unused):
        if kind:
            for node in [*self.cluster.nodes.values(), *self.cluster.removed]:
                print(f"--- node {node.id}\n{node.server.log_tail(20)}", file=sys.stderr)
        self.cluster.remove()
