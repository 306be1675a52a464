"""The two sides of the comparison, Kiwi and the reference. Each runs a scenario and tells what could be observed."""
import re

from matrix.commands import ECHO_SCRIPT
from matrix.conditions import BALLAST
from testing import redis_diff, replication
from testing.cluster import STEADY, Cluster
from testing.contexts import LIBRARY, SCRIPT
from testing.ports import free_port
from testing.resp import as_dict, encode, info, ok
from testing.server import Reference
from testing.wait import wait_until

OPTIONS = {"notify-keyspace-events": "KAmn", "slowlog-log-slower-than": 0, "slowlog-max-len": 100_000}
KIWI_OPTIONS = STEADY | {"raft.fsync": "no"}
REFERENCE_OPTIONS = {"repl-diskless-sync-delay": 0, "enable-module-command": "yes"}
SENTINEL = b"{t}sentinel"  # A change of this stream tells every listener that a cell has ended.
FOLLOWER_SETBACK_MS = 50  # A late heartbeat sets a follower's clock back by up to half of the heartbeat interval.
TELL_THE_ROLE = ("hello", "info", "role")
ACL_LOG_FIELDS = ("context", "reason", "object", "username", "count")
END = b"end of the cell"  # A channel, and a key that does not exist.
MONITOR_LINE = re.compile(r"[\d.]+ \[(\d+) (\S+)\] (.*)", re.DOTALL)


def start_kiwi(condition, layout, reader):
    options = OPTIONS | KIWI_OPTIONS | condition.options | condition.kiwi_options
    cluster = Cluster(options, size=1 if layout == "standalone" else 3).start()
    leader = cluster.leader()
    node, other = cluster.followers() or (leader, None)
    replica = Reference()
    replication.follow(replica.start(), node)
    return Side(leader, node, condition, reader, replica, other if layout == "spread" else None)


def start_reference(condition, layout, reader):
    """In cluster mode a replica stands for Kiwi's follower. Otherwise a follower must behave like a master."""
    def start():
        bus = {"cluster-port": free_port()} if condition.needs_one_slot else {}
        return Reference(OPTIONS | condition.options | bus | REFERENCE_OPTIONS).start()

    master = node = start()
    if condition.needs_one_slot:
        ok(master.command("CLUSTER", "ADDSLOTSRANGE", 0, 16383))
        if layout == "follower":
            node = start()
            ok(node.command("CLUSTER", "MEET", "127.0.0.1", master.port, master.args["cluster-port"]))
            master_id = master.command("CLUSTER", "MYID")
            wait_until("the replica knows its master", lambda: node.command("CLUSTER", "REPLICATE", master_id) == "OK")
            wait_until("the replica has the data", lambda: info(node, "replication")["master_link_status"] == "up")
        for server in (master, node):
            wait_until("the cluster is up", lambda: b"state:ok" in server.command("CLUSTER", "INFO"))
    return Side(master, node, condition, reader, other=master if layout == "spread" else None)


class Side:
    """A `node` that gets the requests, the `leader` that loads its data, and a Valkey `replica` if the node is Kiwi.

    With an `other` node, the connections are spread. The listener and the operator, who pauses and unblocks clients,
    connect to that node, and the client that fills a key for a blocked one connects to the leader.
    """

    def __init__(self, leader, node, condition, reader, replica=None, other=None):
        self.is_kiwi = replica is not None
        self._spread, other, waker_node = (True, other, leader) if other else (False, node, node)
        self._node, self._nodes, self._condition, self._reader = node, {leader, node, other}, condition, reader
        self._loader, self.admin, self._monitor = leader.client(), node.client(), node.client()
        self._listener, self._operator = other.client(), other.client() if other is not node else self.admin
        # These connections reach each node on which a client of a cell may wait.
        self._watchers = [self.admin, *[self._loader] * (waker_node is not node)]
        self._replica = replica and replica.client()
        self._connect_actor()
        self._waker = redis_diff.Client(waker_node.port, 2)
        self._listener_id = self._listener.command("CLIENT", "ID")
        self._admin_address = "127.0.0.1:%d" % self.admin.sock.getsockname()[1]
        # MONITOR and SLOWLOG show one node, so both sides leave out a waker that Kiwi has on another node.
        self._waker_address = self._spread and "127.0.0.1:%d" % self._waker.socket.getsockname()[1]
        if self._spread:
            self._waker.call("CLIENT", "SETNAME", "admin")
        self._sentinels = 0
        self._replica_follows = True
        self.write(("CLIENT", "SETNAME", "admin"))
        self.control(("CLIENT", "SETNAME", "admin"), *[("READONLY",)] * condition.needs_one_slot)
        self._load_scripts()
        condition.install(self)

    def write(self, *commands):
        """Sends commands that must succeed to the leader."""
        return list(map(ok, self._loader.pipeline(commands)))

    def control(self, *commands):
        """Sends commands that must succeed to the node."""
        return list(map(ok, self.admin.pipeline(commands)))

    def configure(self, command):
        """Changes a local option on each node to which a client of a cell sends requests."""
        for client in self._watchers:
            ok(client.command(*command))

    def operate(self, command):
        """Sends a command that must act on the clients of all nodes."""
        ok(self._operator.command(*command))

    def on_every_node(self, *command):
        for node in self._nodes:
            ok(node.command(*command))

    def pass_time(self, ms):
        """Waits until the node's clock is `ms` beyond the present time of the leader."""
        def now_ms(client):
            seconds, micros = map(int, client.command("TIME"))
            return seconds * 1000 + micros / 1000

        until = now_ms(self._loader) + ms + (FOLLOWER_SETBACK_MS if len(self._nodes) > 1 else 0)
        wait_until("the time has passed on the node", lambda: now_ms(self.admin) > until, pause=0.001)

    def observe(self, scenario):
        """Runs a scenario, and returns what was seen of each aspect."""
        # Valkey 8.1 can hold neither documents nor fields that expire.
        group = scenario.command.group
        replica = self._replica_if(group != "json" and (scenario.in_reference or group != "hash"))
        self._prepare(scenario)
        self._listen(scenario)
        seen = self._run(scenario)
        slow, denied = self.control(("SLOWLOG", "GET", -1 if scenario.monitored else 0), ("ACL", "LOG", 100))
        seen["slowlog"] = [entry[3] for entry in slow[::-1] if entry[5] != b"admin" and entry[3][:1] != [b"REPLCONF"]]
        seen["acl_log"] = sorted([entry[field] for field in ACL_LOG_FIELDS] for entry in map(as_dict, denied))
        seen["tracked"] = [info(self.admin, "stats")["tracking_total_keys"]]
        seen["monitor"] = self._monitored() if scenario.monitored else []
        self._catch_up(replica)
        seen["events"], seen["invalidations"] = self._pushes()
        seen["data"] = self._reader.read(self.admin, SENTINEL)
        if replica:
            seen["replica"] = self._reader.read(replica, SENTINEL)
        for client in (self._listener, self._monitor):
            client.send(encode("RESET"))
            while client.read() != "RESET":
                pass
        name = scenario.command.name
        if name == "client|capa" or (self._condition.changes_role and name in TELL_THE_ROLE):
            # A capability outlives RESET.
            # A node that becomes writable soon disconnects the clients that know it as a replica.
            self._actor.file.close()
            self._actor.socket.close()
            wait_until("the client is gone", lambda: not self.admin.command("CLIENT", "LIST", "ID", self._actor_id))
            self._connect_actor()
        assert self._actor.call("RESET") == "+RESET", "there are more replies than requests"
        if group == "scripting":
            self._load_scripts()
        return seen

    def _connect_actor(self):
        self._actor = redis_diff.Client(self._node.port, 2)
        self._actor_id = self._actor.call("CLIENT", "ID")

    def _replica_if(self, wanted):
        """Connects or disconnects the replica, and returns it if it follows."""
        if self._replica and wanted != self._replica_follows:
            self._replica_follows = wanted
            self.write(("FLUSHALL",))
            self._catch_up()
            if wanted:
                replication.follow(self._replica, self._node)
            else:
                ok(self._replica.command("REPLICAOF", "NO", "ONE"))
        return self._replica if wanted else None

    def _load_scripts(self):
        self.write(("FUNCTION", "LOAD", "REPLACE", LIBRARY), ("EVAL", SCRIPT, 1, SENTINEL, "DEL", SENTINEL))
        (self.write if self.is_kiwi else self.control)(("SCRIPT", "LOAD", ECHO_SCRIPT))  # Valkey does not replicate it.

    def _prepare(self, scenario):
        self.write(("FLUSHALL",), *[("RESTORE", key, *value, "ABSTTL") for key, value in scenario.stored.items()])
        if scenario.command.group == "search":
            self.write(("FT.CREATE", "index", "PREFIX", 1, "k", "SCHEMA", "f1", "TAG", "f2", "TEXT"))
            wait_until("the index is built", lambda: as_dict(self.admin.command("FT.INFO", "index"))["indexing"] == 0)
        self._catch_up()
        self._condition.after_load(self, scenario)
        redirect = ("REDIRECT", self._listener_id) if scenario.tracking == "ON" else ()
        self._actor.send([("HELLO", scenario.protocol, "AUTH", scenario.user, "any"),
                          ("CLIENT", "TRACKING", scenario.tracking, *redirect)])
        assert [self._actor.read(), self._actor.read()][1] == "+OK"

    def _listen(self, scenario):
        self._listener.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST"), ("PSUBSCRIBE", "*")])
        if scenario.monitored:
            ok(self._monitor.command("MONITOR"))
        self.control(("ACL", "LOG", "RESET"), ("SLOWLOG", "RESET"))

    def _run(self, scenario):
        """Returns the replies, and whether the server made the client wait."""
        early, late = scenario.requests[:scenario.early], scenario.requests[scenario.early:]
        self._actor.send(early)
        if not scenario.context.woken:
            replies = [self._actor.read() for _ in early]
            self._condition.enter(self, scenario)
            self._actor.send(late)
            rest, waited = self._read(self._actor, len(late), 0)
            return {"replies": replies + rest, "waited": [waited]}
        blocked = self._waits(self._actor, 0)
        self._condition.enter(self, scenario)
        self._waker.send(scenario.waking)
        replies, waited = self._read(self._waker, len(scenario.waking), blocked)
        if self._spread:
            self.control(("DBSIZE",))  # The node has applied the waker's write once it answers a read.
        self.operate(("CLIENT", "UNBLOCK", self._actor_id))
        return {"replies": [self._actor.read(), *replies], "waited": [blocked, waited]}

    def _read(self, client, count, blocked_before):
        """Reads replies, and leaves the condition after the last one, or as soon as it makes the client wait."""
        replies = []
        while len(replies) < count and not (self._condition.holds_writes and self._waits(client, blocked_before)):
            replies.append(client.read())
        self._condition.leave(self)
        missing = count - len(replies)
        return replies + [client.read() for _ in range(missing)], missing > 0

    def _waits(self, client, blocked_before):
        wait_until("the client gets a reply or is blocked", pause=0.0002, condition=lambda: (
            client.has_reply()
            or sum(int(info(watcher, "clients")["blocked_clients"]) for watcher in self._watchers) > blocked_before))
        return not client.has_reply()

    def _catch_up(self, replica=None):
        """Writes the sentinel, and waits until the node and the replica have it."""
        self._sentinels += 1
        self.write(("XADD", SENTINEL, f"{self._sentinels}-1", "f", "v"))
        for client in filter(None, (len(self._nodes) > 1 and self.admin, replica)):
            assert ok(client.command("XREAD", "BLOCK", 50_000, "STREAMS", SENTINEL, f"{self._sentinels}-0"))

    def _monitored(self):
        self.control(("ECHO", SENTINEL))
        lines = []
        while True:
            db, source, text = MONITOR_LINE.match(self._monitor.read()).groups()
            if source not in (self._admin_address, self._waker_address):
                lines.append(f"{db} {'lua' if source == 'lua' else 'client'} {text}")
            elif text.startswith('"ECHO"'):
                return lines

    def _pushes(self):
        """Returns the messages in their order, and the set of invalidated keys, in which "*" stands for all.

        If the connections are spread, the events of writes come first, because they take another route than the rest.
        """
        messages, keys, ended, awaited = [], set(), False, set()
        if self._spread:
            # Messages pass through the log, but keymiss events go straight to the other node. Each route gets an end.
            assert self.control(("PUBLISH", END, ""), ("EXISTS", END)) == [1, 0]
            awaited = {b"", b"keymiss"}
        while not (ended and not awaited and SENTINEL in keys):
            kind, *parts = self._listener.read()
            if kind == b"invalidate":
                keys.update(parts[0] or [b"*"])
            elif parts[1].endswith(END):
                awaited.remove(parts[2])
            elif parts[1].endswith(SENTINEL):
                ended |= parts[2] == b"xadd"
            elif BALLAST not in parts[1]:
                messages.append(b"%s %s" % (parts[1].removeprefix(b"__keyspace@"), parts[2]))
        if self._spread:
            messages.sort(key=lambda message: not re.match(rb"\d+__:", message) or message.endswith(b" keymiss"))
        return messages, sorted(key for key in keys - {SENTINEL} if BALLAST not in key)
