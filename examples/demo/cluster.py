"""Three nodes on this machine, which `kiwi-ctl cluster create` runs."""
import contextlib

import redis

from shell import PATIENCE_SECONDS, Background, Failure, run, wait_until

METRICS_PORT_OFFSET = 9000


class Node:
    def __init__(self, node_id, port):
        self.id = node_id
        self.port = port
        self.status_page = f"http://127.0.0.1:{port + METRICS_PORT_OFFSET}/"
        self.client = redis.from_url(f"redis://127.0.0.1:{port}", socket_timeout=PATIENCE_SECONDS,
                                     decode_responses=True)

    def cli(self, arguments):
        """Shows and runs redis-cli, which exits with 0 even after an error reply."""
        if run(f"redis-cli -p {self.port} {arguments}").startswith("ERR"):
            raise Failure(f"node {self.id} has rejected `{arguments}`")

    def raft_status(self):
        reply = self.client.execute_command("RAFT.STATUS")
        return dict(zip(reply[::2], reply[1::2]))

    def runtime(self):
        return self.client.info("runtime")

    def has_stepped_back(self, user):
        return any(row["name"] == user and row["heavy"] for row in self.client.info("userstats").values())

    def pools(self):
        """Returns the sizes of the thread pools as text."""
        runtime = self.runtime()
        loops, workers = runtime["network_threads"], runtime["storage_threads"]
        return f"{loops} event loop{'s' * (loops > 1)} and {workers} worker{'s' * (workers > 1)}"


class Cluster:
    def __init__(self, kiwi_ctl, ports):
        self.nodes = [Node(node_id, port) for node_id, port in enumerate(ports, 1)]  # Only those that run.
        self._kiwi_ctl = kiwi_ctl

    @contextlib.contextmanager
    def running(self, folder, backend):
        """Runs the nodes until the block ends. They keep their data and logs in `folder`."""
        ports = ",".join(str(node.port) for node in self.nodes)
        command = (f"{self._kiwi_ctl} cluster create --dir {folder} --ports {ports} -- "
                   f"--storage.backend {backend} --fault.enabled yes")
        with Background(command, folder / "kiwi-ctl.log") as kiwi_ctl:
            wait_until("the nodes run", lambda: kiwi_ctl.has_printed("nodes are running"))
            yield

    def leader(self):
        """Waits until a node leads, and returns it."""
        leaders = wait_until("a node leads",
                             lambda: [node for node in self.nodes if node.raft_status()["role"] == "leader"])
        return leaders[0]

    def followers(self):
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def show_status(self):
        """Shows the members as the leader sees them. A degraded cluster is no failure here."""
        run(f"{self._kiwi_ctl} --node 127.0.0.1:{self.leader().port} status", check=False)

    def kill(self, node):
        run(f"kill -9 {node.client.info('server')['process_id']}")
        self.nodes.remove(node)

    @contextlib.contextmanager
    def fault(self, nodes, fault):
        """Injects a fault into each of `nodes` until the block ends."""
        try:
            for node in nodes:
                node.cli(f"fault.inject {fault}")
            yield
        finally:
            for node in nodes:
                node.cli("fault.clear")
