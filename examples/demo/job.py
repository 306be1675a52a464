"""The demo's batch job, which redis-benchmark plays."""
import contextlib

from shell import Background, wait_until

# The arguments of redis-benchmark for each part of the job, by the command that the part sends.
PARTS = {"sort": "-c 100 sort sales limit 0 1",
         "hset": "-c 100 -P 100 -r 100000 hset row:__rand_int__ price 4"}
SALES = 50_000  # The length of the list that the job sorts.


class Job(contextlib.ExitStack):
    """Floods `node` as the user "batch", until the end of a `with` block. Its output goes into `folder`."""

    def __init__(self, node, folder):
        super().__init__()
        self._node = node
        self._folder = folder
        self._parts = {}
        node.cli(f"rpush sales $(shuf -i 1-{SALES})")
        node.cli("acl setuser batch on '>secret' '~*' +@all")

    def start(self, name):
        """Starts one of PARTS, and waits until it makes progress."""
        command = f"redis-benchmark -p {self._node.port} --user batch -a secret -q -n 1000000000 {PARTS[name]}"
        self._parts[name] = self.enter_context(Background(command, self._folder / f"{name}.log"))
        wait_until("the job makes progress", lambda: self.progress()[name])

    def progress(self):
        """Returns how many commands of each started part the node has run. Raises Failure if a part has exited."""
        for part in self._parts.values():
            part.check_running()
        stats = self._node.client.info("commandstats")
        return {name: stats.get(f"cmdstat_{name}", {}).get("calls", 0) for name in self._parts}
