"""Runs a sharded cluster on loopback."""
import binascii
import itertools

from testing.cluster import Cluster
from testing.ports import free_port
from testing.resp import RespError, as_dict, ok
from testing.server import close_all
from testing.wait import wait_until

SLOTS = 16384
ENDED = ("success", "failed", "cancelled")  # The final states of a migration.
PAUSED = "DEBUG SLOTMIGRATION has paused a migration"


def key_slot(key):
    key = key if isinstance(key, bytes) else str(key).encode()
    tag, closed, _ = key.partition(b"{")[2].partition(b"}")
    return binascii.crc_hqx(tag if tag and closed else key, 0) % SLOTS


def shard_status(server):
    """Returns SHARD STATUS with dicts for the shards and their nodes. It is empty if the server does not answer."""
    status = as_dict(server.ask("SHARD", "STATUS"))
    if status:
        status["shards"] = [as_dict(shard) for shard in status["shards"]]
        for shard in status["shards"]:
            shard["nodes"] = [as_dict(node) for node in shard["nodes"]]
    return status


def raft_address(server):
    return f"{server.host}:{server.raft_port}"


def start_uninitialized(servers):
    """Starts those of the servers that do not run, waits until they answer, and returns their raft addresses."""
    for server in servers:
        if not server.alive():
            server.start(wait=False)
    for server in servers:
        wait_until(f"{server} listens", lambda: server.check_alive() and server.status())
    return [raft_address(server) for server in servers]


def await_state(server, state):
    """Waits until the server refuses clients in this state, and returns its error."""
    return wait_until(f"{server} is {state}",
                      lambda: str(reply := server.ask("DBSIZE")).startswith(f"LOADING {state}: ") and reply)


def slot_counts(server):
    """Returns the number of slots for the id of each shard."""
    return {shard["id"]: shard["slot-count"] for shard in shard_status(server)["shards"]}


def migrations(server):
    """Returns the entries of CLUSTER GETSLOTMIGRATIONS as dicts, the newest first."""
    return [as_dict(entry) for entry in server.command("CLUSTER", "GETSLOTMIGRATIONS")]


def migrate_command(target, first, last):
    """Returns the command that moves the slots from `first` to `last` to the shard of the server `target`."""
    return "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", first, last, "NODE", target.command("CLUSTER", "MYID")


def await_migration(server, *states):
    """Waits until the newest migration is in one of the states, and returns it. Fails if it ends in another one."""
    newest = wait_until(f"the migration reaches one of {states}",
                        lambda: (entry := migrations(server)[0])["state"] in states + ENDED and entry)
    assert newest["state"] in states, newest
    return newest


def set_slot(server, slot, *state):
    """Runs CLUSTER SETSLOT on Valkey, which by default gives its replicas only 2 s to acknowledge it."""
    ok(server.command("CLUSTER", "SETSLOT", slot, *state, "TIMEOUT", 50_000))


def form_valkey_cluster(servers, ranges):
    """Joins Valkey servers that have a cluster-port. The first ones get a range (first, last) of slots each."""
    for server, slots in zip(servers, ranges):
        ok(server.command("CLUSTER", "ADDSLOTSRANGE", *slots))
    for i, server in enumerate(servers):
        ok(server.command("CLUSTER", "SET-CONFIG-EPOCH", i + 1))  # Equal epochs would change later.
        for other in servers[:i]:
            ok(server.command("CLUSTER", "MEET", "127.0.0.1", other.port, other.args["cluster-port"]))
    wait_until("the cluster serves", lambda: all(b"cluster_state:ok" in s.command("CLUSTER", "INFO") for s in servers))


class Shards:
    """`shards` clusters of `nodes` servers each. A `with` block starts and closes them.

    Methods name a shard by its index in `clusters`, so index 0 is shard 1. With `balanced`, the shards get equal
    ranges of slots in their order; otherwise the first one has all. The balancer is off. `args` and `options` are
    those of Cluster.
    """

    def __init__(self, shards=2, nodes=1, balanced=True, args=None, **options):
        self._count, self._nodes, self._balanced = shards, nodes, balanced
        self._args, self._options = {"cluster-enabled": "yes", "raft.bootstrap": "no", **(args or {})}, options
        self._created = []
        self.clusters = []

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
        return [server for cluster in self.clusters for server in cluster.servers]

    def new_cluster(self, nodes=None, args=None):
        """Returns a cluster with the options of the shards, which is not started. Pass it to add_shard."""
        options = dict(self._options)
        if options.get("folder"):
            options["folder"] /= f"shard{len(self._created) + 1}"
        cluster = Cluster(self._args | (args or {}), nodes or self._nodes, **options)
        for server in cluster.servers:
            server.args.setdefault("raft.port", free_port())
        self._created.append(cluster)
        return cluster

    def start(self):
        """Starts the shards, waits until all nodes agree on the slots, and returns self."""
        self.clusters.append(self.new_cluster().start())
        ok(self.admin("SHARD", "BALANCER", "OFF"))
        for _ in range(1, self._count):
            self.add_shard()
        if self._balanced:
            for i in range(1, self._count):
                self.migrate(0, i, SLOTS * i // self._count, SLOTS * (i + 1) // self._count - 1)
        return self

    def close(self):
        close_all(self._created)

    def leader(self, index):
        return self.clusters[index].leader()

    def admin(self, *command, index=0):
        """Sends a command to a shard's leader, repeats it while the reply is TRYAGAIN, and returns the reply."""
        def attempt():
            reply = self.leader(index).command(*command)
            return not (isinstance(reply, RespError) and reply.startswith("TRYAGAIN")) and [reply]
        return wait_until(f"{command} is accepted", attempt, pause=0.05)[0]

    def add_shard(self, cluster=None):
        """Adds a shard without slots on the uninitialized nodes of a cluster, or of a new one. Returns the cluster."""
        cluster = cluster or self.new_cluster()
        number = self.admin("SHARD", "ADD", *start_uninitialized(cluster.servers))
        assert isinstance(number, int), number
        self.clusters.append(cluster)
        for server in cluster.servers:
            server.wait_ready()
        self.await_agreement()
        return cluster

    def migrate(self, source, target, first, last):
        """Moves the slots from `first` to `last`, and waits until all nodes know their new owner."""
        def ended(index):
            return all(entry["state"] in ENDED for entry in migrations(self.leader(index)))

        wait_until("earlier migrations have ended", lambda: ended(source) and ended(target))
        ok(self.admin(*migrate_command(self.leader(target), first, last), index=source))
        wait_until("the migration has ended", lambda: ended(source))
        newest = next(entry for entry in migrations(self.leader(source)) if entry["operation"] == "EXPORT")
        assert newest["state"] == "success", newest["message"]
        self.await_agreement()

    def hold_migration(self, slot, phase):
        """Begins to move a slot from the first shard to the second, and holds the migration in the phase."""
        source = self.leader(0)
        # A late change of the directory would wait for all stripes, and hold up the copy if a test holds one.
        wait_until("the directory has all addresses",
                   lambda: all(node["port"] for shard in shard_status(source)["shards"] for node in shard["nodes"]))
        ok(source.command("DEBUG", "SLOTMIGRATION", "PAUSE", phase))
        pauses = source.log.read_text().count(PAUSED)
        ok(self.admin(*migrate_command(self.leader(1), slot, slot)))
        await_migration(source, phase)
        # The phase begins before its work, which waits for all stripes.
        wait_until("the migration pauses", lambda: source.log.read_text().count(PAUSED) > pauses)
        ok(source.command("DBSIZE"))  # It waits for the stripes, so the slot states have followed the phase.

    def await_agreement(self, seconds=60):
        """Waits until all running nodes name the same shards, members and slots, and each shard's leader.

        A shard without a running majority needs no leader.
        """
        def running(cluster):
            return [server for server in cluster.alive() if not server.paused]

        def agreed():
            views = {server: shard_status(server) for cluster in self.clusters for server in running(cluster)}
            if not all(view.get("shard") for view in views.values()):
                return False
            layouts = {str([(shard["id"], shard["slots"], [node["id"] for node in shard["nodes"]])
                            for shard in view["shards"]]) for view in views.values()}
            return len(layouts) == 1 and all(leader_is_known(cluster, views) for cluster in self.clusters)

        def leader_is_known(cluster, views):
            if 2 * len(running(cluster)) <= len(cluster.servers):
                return True
            leader = cluster.claimed_leader()
            return leader and all(any((shard["id"], shard["leader"]) == (views[leader]["shard"], leader.id)
                                      for shard in view["shards"]) for view in views.values())

        wait_until("all nodes agree on the shards", agreed, seconds, 0.03)

    def count_keys(self):
        return sum(cluster.leader().command("DBSIZE") for cluster in self.clusters)

    def owners(self):
        """Returns the ranges of slots as (first, last, index), as the first running node knows them."""
        indexes = {server.port: i for i, cluster in enumerate(self.clusters) for server in cluster.servers}
        return [(first, last, indexes[master[1]])
                for first, last, master, *_ in self._any_server().command("CLUSTER", "SLOTS")]

    def owner(self, key):
        """Returns the index of the shard that owns the key."""
        return next(index for first, last, index in self.owners() if first <= key_slot(key) <= last)

    def key_on(self, index, prefix="key"):
        """Returns a key that begins with `prefix` and belongs to the shard."""
        ranges = [(first, last) for first, last, owner in self.owners() if owner == index]
        assert ranges, f"the shard at index {index} has no slots"
        keys = (f"{prefix}{number}" for number in itertools.count())
        return next(key for key in keys if any(first <= key_slot(key) <= last for first, last in ranges))

    def command(self, *command):
        """Sends a command to the first running node, follows MOVED, and returns the reply."""
        server = self._any_server()

        def attempt():
            nonlocal server
            reply = server.command(*command)
            if not (isinstance(reply, RespError) and reply.startswith("MOVED")):
                return [reply]
            port = int(reply.rpartition(":")[2])
            server = next((other for other in self.servers if other.port == port and other.alive()), server)
            return None
        return wait_until(f"{command} reaches its shard", attempt)[0]

    def _any_server(self):
        return next(server for server in self.servers if server.alive() and not server.paused)
