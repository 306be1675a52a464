"""Runs a cluster of servers on loopback."""
import re

from testing.ports import free_port
from testing.resp import RespError
from testing.server import Server, close_all
from testing.wait import wait_until

ELECTION = "raft.election-timeout-min-ms"
# With this timeout, a busy machine causes no election. Tests that count terms or rely on one leader need it.
STEADY = {ELECTION: 1500}


class Cluster:
    """Servers that share the options `args`. A `with` block starts and closes them.

    `nodes` maps the ids of the members to their servers; a test that changes the membership updates it.
    A cluster of size 1 is a standalone server, which bootstraps at the first start even if it has a raft.port.
    With `metrics`, each node gets a metrics port. `hosts` gives the members other addresses than loopback.
    """

    def __init__(self, args=None, size=3, *, metrics=False, binary=None, folder=None, tls=None, hosts=()):
        self._tls = tls
        self._args, self._metrics, self._binary, self._folder = args or {}, metrics, binary, folder
        self._created = []
        self.nodes = {i: self.new_node(i) for i in range(1, size + 1)}
        for node, host in zip(self.servers, hosts):
            node.host = node.args["raft.bind"] = host
        members = ",".join(f"{node.id}@{node.host}:{node.raft_port}" for node in self.servers)
        for node in self.servers:
            if size == 1:
                del node.args["raft.port"]
            else:
                node.args["raft.initial-members"] = members

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    def __exit__(self, *unused):
        self.close()

    @property
    def servers(self):
        return list(self.nodes.values())

    def new_node(self, node_id=None):
        """Returns a server with the cluster's options, neither started nor a member. The default id is unused."""
        node_id = node_id or max(node.id for node in self._created) + 1
        args = {"raft.node-id": node_id, "raft.port": free_port(), **self._args}
        if self._metrics:
            args["metrics.port"] = free_port()
        folder = self._folder and self._folder / f"node{node_id}"
        self._created.append(Server(args, binary=self._binary, folder=folder, tls=self._tls))
        return self._created[-1]

    def route_through(self, relays):
        """Makes the nodes reach each other through `relays`, which maps their ids to Relays. Call it before start()."""
        for node in self._created:
            node.args["raft.announce-raft-port"] = relays[node.id].port
        for node in self.servers:
            node.args["raft.initial-members"] = ",".join(f"{i}@127.0.0.1:{relays[i].port}" for i in self.nodes)

    def start(self):
        """Starts all members, waits until they are ready and know that of each other, and returns self."""
        for node in self.servers:
            node.start(wait=False)
        if len(self.nodes) == 1 or self.servers[0].args.get("raft.bootstrap", "yes") != "yes":
            create(self.servers)
        for node in self.servers:
            node.wait_ready()
        self.leader()
        if len(self.nodes) > 1:
            self._wait("all nodes know each other's client addresses",
                       lambda: all(all(node.members("client_address").values()) for node in self.servers))
            self._wait("all nodes know each other to be ready",
                       lambda: not any({"no", ""} & set(node.members("ready").values()) for node in self.servers))
        return self

    def close(self):
        close_all(self._created)

    def alive(self):
        return [node for node in self.servers if node.alive()]

    def leader(self, other_than=None):
        """Waits until all running members name the same leader, and returns it."""
        return self._wait("all nodes know one leader",
                          lambda: (leader := self.agreed_leader()) is not other_than and leader)

    def followers(self):
        leader = self.leader()
        return [node for node in self.alive() if node is not leader]

    def agreed_leader(self):
        """Returns the running leader that all running members name right now, or None."""
        ports = {named_leader_port(node) for node in self.alive()}
        return next((node for node in self.alive() if ports == {node.port}), None)

    def claimed_leader(self):
        """Returns the node that claims to lead in the highest term right now, or None."""
        states = {node: node.status() for node in self.alive() if not node.paused}
        leaders = [node for node, state in states.items() if state.get("role") == "leader"]
        return max(leaders, key=lambda node: states[node]["term"], default=None)

    def voters(self):
        """Returns the ids of the voters as the leader knows them; the set is empty without a leader."""
        leader = self.claimed_leader()
        return {int(i) for i in re.findall(r"\d+", str(leader.status().get("voters", "")))} if leader else set()

    def wait_serving(self, seconds=60):
        """Waits until every member knows the leader and accepts a write to the key "serving". Returns the leader.

        In cluster mode, the members must answer a linearizable read instead.
        """
        def serves(node):
            if self._args.get("cluster-enabled") == "yes":
                return isinstance(node.ask("DBSIZE"), int)
            return node.ask("SET", "serving", node.id) == "OK"

        def serving():
            leader = all(node.check_alive() for node in self.servers) and self.agreed_leader()
            return leader and all(map(serves, self.servers)) and leader
        return self._wait("every node knows the leader and accepts writes", serving, seconds)

    def compact_logs(self, seconds=60):
        """Makes all running members drop their current log entries. A member that missed one then needs a snapshot."""
        last = self.leader().status()["last_index"]
        for node in self.alive():
            # This takes several attempts, since a leader keeps entries for a follower that was active recently.
            self._wait(f"node {node.id} has compacted its log up to index {last}",
                       lambda: node.ask("RAFT.CHECKPOINT", timeout=seconds) == "OK" and
                       node.status()["first_index"] > last, seconds)

    def describe(self):
        """Returns the Raft state of all members in one line."""
        fields = ("role", "leader_id", "term", "commit_index", "applied_index", "last_index", "voters", "storage_error")
        states = {node.id: node.status() for node in self.servers}
        return str({i: {f: state[f] for f in fields if state.get(f)} or "no answer" for i, state in states.items()})

    def _wait(self, what, condition, seconds=60):
        try:
            return wait_until(what, condition, seconds, 0.03)
        except TimeoutError as error:
            raise TimeoutError(f"{error}; {self.describe()}") from None


def named_leader_port(node):
    """Returns the port of the leader that a node names, or None. A node that refuses clients names its last one."""
    role = node.ask("ROLE")
    if not isinstance(role, list):
        return None
    if role[0] == b"slave":
        return role[2]
    status = node.status()
    if status.get("role") == "leader":
        return node.port
    return int(status.get("leader_address", "").rpartition(":")[2] or 0) or None


def create(servers):
    """Bootstraps a cluster from started, uninitialized servers, and waits until they answer. Leaves members alone."""
    first, *others = servers
    addresses = [f"127.0.0.1:{server.raft_port}" for server in others]

    def created():
        reply = all(server.check_alive() for server in servers) and first.ask("RAFT.CLUSTER", "INIT", *addresses)
        return isinstance(reply, (list, dict))
    wait_until("the cluster exists", created, pause=0.03)
    for server in servers:
        server.wait_ready()
    return first


def join(server, contact):
    """Starts an uninitialized server, and returns it once the cluster of `contact` has admitted it."""
    wait_state(server.start(wait=False), "uninitialized")
    assert server.command("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{contact.raft_port}", timeout=60) == "OK"
    return server


def wait_state(server, state, reason=""):
    """Waits until RAFT.STATUS names this state, and a fault that contains `reason`."""
    def reached():
        status = server.check_alive() and server.status()
        return status.get("state") == state and reason in status["write_fault"]
    try:
        wait_until(f"{server} is {state}: {reason}", reached, pause=0.03)
    except TimeoutError as error:
        raise TimeoutError(f"{error}; it reports {server.status().get('write_fault')!r}") from None


def wait_condition(server, name):
    """Waits until RAFT.STATUS lists the condition."""
    try:
        wait_until(f"{server} reports {name}", lambda: name in server.conditions(), pause=0.03)
    except TimeoutError as error:
        raise TimeoutError(f"{error}; it reports {server.conditions()}") from None


def wait_equal(servers):
    """Waits until all servers have the same applied index and the same data."""
    states = []

    def equal():
        # All indexes come first, because even an idle cluster appends entries during a slow digest.
        indexes = [server.status().get("applied_index") for server in servers]
        states[:] = zip(indexes, [server.ask("DEBUG", "DIGEST") for server in servers])
        first, *others = states
        return None not in first and not isinstance(first[1], RespError) and all(other == first for other in others)
    try:
        wait_until("all nodes have the same data", equal, pause=0.05)
    except TimeoutError as error:
        raise TimeoutError(f"{error}; their indexes and digests are {states}") from None
