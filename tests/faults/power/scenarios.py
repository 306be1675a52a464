"""What happens before the power is cut, and what must hold afterwards.

The constructor of a scenario creates its servers. record() runs once. check(when) runs on the files that a cut at the
time `when` has left. It must succeed without an operator, except that an interrupted command may be repeated.
"""
import contextlib
import math
import re
import shutil
import signal
import time

from faults.power.load import Load
from testing.cluster import ELECTION, Cluster
from testing.ctl import ctl, recover, succeeded
from testing.keys import KEY_FILE, NONE, key_id, new_key, write_keys
from testing.ports import free_port
from testing.resp import RespError, encode, ok
from testing.server import ConfiguredServer, Reference, Server, Supervisor
from testing.shards import SLOTS, Shards, await_state, raft_address
from testing.wait import wait_until

# Small limits bring rolled segments and checkpoints into a short run. The fault options only replace the boot id.
OPTIONS = {"raft.checkpoint-bytes": "1mb", "raft.log-write-buffer-bytes": "1mb", "raft.heartbeat-ms": 30, ELECTION: 150,
           "fault.enabled": "yes", "fault.file-layer": "no"}
LARGE_VALUES = (100, 60_000, 150_000)
# A cut between the two copies of a small file is reported as damage, but costs nothing.
DAMAGE = re.compile(r"^(?!.*(its other copy|as expected after a crash)).*damage.*", re.M)


def await_reply(server, *command):
    """Repeats the command until the server answers without an error, and returns the reply."""
    def answered():
        reply = server.check_alive() and server.ask(*command)
        return reply is not None and not isinstance(reply, RespError) and [reply]
    return wait_until(f"{server} accepts {command}", answered)[0]


def serve(*servers):
    """Starts those of the servers that are down, and waits until each takes a write."""
    for server in servers:
        if not server.alive():
            server.start(wait=False)
    for server in servers:
        await_reply(server, "SET", "probe", 1)


class Scenario:
    options = {}

    def __init__(self, machine, args):
        self.machine, self.root, self.chance = machine, machine.root, machine.chance
        self.args = OPTIONS | {"fault.boot-id": machine.boot_id} | self.options | args
        self.encrypted = bool(Supervisor.current.key_file)
        self.load = Load()
        self._began, self._finished = {}, {}

    def new_node(self, folder="node1/data", args=None):
        return Server(self.args | (args or {}), folder=self.root / folder)

    def new_folder(self, name):
        (self.root / name).mkdir(parents=True)
        return self.root / name

    @contextlib.contextmanager
    def step(self, name):
        """Remembers when the block began, and when it reported success."""
        self._began[name] = time.monotonic()
        yield
        self._finished[name] = time.monotonic()

    def began(self, name):
        return self._began.get(name, math.inf)

    def finished(self, name):
        return self._finished.get(name, math.inf)

    def check_undamaged(self, *servers):
        for server in servers:
            report = DAMAGE.search(self.machine.log_since_boot(server))
            assert not report, f"{server} takes the power cut for damage: {report[0]}"

    def check_servers(self, when, *servers):
        serve(*servers)
        for server in servers:
            self.load.check(server, when)
        self.check_undamaged(*servers)


class OneNode(Scenario):
    def __init__(self, machine, args):
        super().__init__(machine, args)
        self.node = self.create_node()

    def create_node(self):
        return self.new_node()

    def check(self, when):
        self.check_servers(when, self.node)


class Valkey(OneNode):
    """A control, with the options of Valkey in `args`."""

    def __init__(self, machine, args):
        self._valkey_args = args
        super().__init__(machine, {})

    def create_node(self):
        return Reference({"appendonly": "yes", **self._valkey_args}, folder=self.root / "node1")

    def record(self):
        serve(self.node)
        self.machine.settle()
        self.load.run(200, self.node)


class First(OneNode):
    """The first start, in a folder that exists."""

    def record(self):
        self.machine.settle()
        serve(self.node)
        self.load.run(10, self.node)


class Fresh(First):
    """The first start creates its folder and that folder's parent."""

    def create_node(self):
        node = self.new_node("node1/kiwi/data")
        shutil.rmtree(node.folder.parent)
        return node


class LogDir(First):
    """The log has a disk of its own, on which the first start creates its folder."""

    def create_node(self):
        return self.new_node(args={"raft.log-dir": self.new_folder("fast") / "log"})


class Steady(OneNode):
    """Writes, with rolled and recycled segments, checkpoints and compaction, a large value, and a restart."""

    def record(self):
        serve(self.node)
        self.machine.settle()
        self.load.run(600, self.node)
        ok(self.node.command("SET", "large", self.chance.randbytes(2 << 20)))
        self.load.run(60, self.node)
        self.node.stop()
        serve(self.node)
        self.load.run(100, self.node)


class WaitAof(OneNode):
    """Without a sync for each write, those writes survive that WAITAOF has confirmed."""

    options = {"raft.fsync": "everysec"}

    def record(self):
        self.load = Load(LARGE_VALUES, waitaof=True)
        serve(self.node)
        self.machine.settle()
        self.load.run(12, self.node)


class Killed(OneNode):
    """The process dies at a sync, again and again, and restarts from the page cache."""

    def record(self):
        self.load = Load(LARGE_VALUES)
        self.machine.settle()
        with self.load.running(self.node):
            for _ in range(8):
                self.node.start(wait=False)
                self.machine.order("kill", self.chance.randint(1, 45), self.node.process.pid)
                self.node.expect_exit(-signal.SIGKILL)


class SyncFails(OneNode):
    """Syncs fail. On an image only one does, since a file system may refuse all writes after a failed flush."""

    options = {"raft.storage-retry-ms": 20}

    def record(self):
        self.load = Load(LARGE_VALUES)
        serve(self.node)
        self.machine.settle()
        with self.load.running(self.node):
            for _ in range(1 if self.machine.has_image else 8):
                self.load.await_more(20)
                self.machine.order("fail", self.chance.randint(1, 10))
            goal, failures = self.load.count() + 40, self.load.failures + 10
            wait_until("writes continue, or keep failing",
                       lambda: self.load.count() >= goal or self.machine.has_image and self.load.failures >= failures)


class Config(OneNode):
    """CONFIG REWRITE and ACL SAVE."""

    def create_node(self):
        self.users = self.new_folder("etc") / "users.acl"
        self.users.write_text("user default on nopass ~* &* +@all\n")
        return ConfiguredServer(f"slowlog-max-len 100\naclfile {self.users}\n", self.args,
                                folder=self.root / "node1/data", file=self.root / "etc/kiwi.conf")

    def record(self):
        serve(self.node)
        self.machine.settle()
        for turn in 1, 2:
            ok(self.node.command("CONFIG", "SET", "slowlog-max-len", 100 + turn))
            with self.step(f"rewrite{turn}"):
                ok(self.node.command("CONFIG", "REWRITE"))
            ok(self.node.command("ACL", "SETUSER", f"user{turn}", "on", ">secret", "+get"))
            with self.step(f"save{turn}"):
                ok(self.node.command("ACL", "SAVE"))

    def check(self, when):
        super().check(when)
        for turn in 1, 2:
            if self.finished(f"rewrite{turn}") < when:
                assert int(self.node.command("CONFIG", "GET", "slowlog-max-len")[1]) >= 100 + turn
                assert int(re.search(r"^slowlog-max-len\W+(\d+)", self.node.file.read_text(), re.M)[1]) >= 100 + turn
            if self.finished(f"save{turn}") < when:
                assert f"user{turn}" in self.users.read_text()
                assert ok(self.node.command("ACL", "GETUSER", f"user{turn}"))


class Rotate(OneNode):
    """Two rotations under load. The source of the keys forgets an old key as soon as its rotation has succeeded."""

    def create_node(self):
        self.keys = [new_key() if self.encrypted else NONE, new_key(), new_key()]
        self.key_file = write_keys(self.machine.scratch / "keys", self.keys[0])
        return self.new_node(args={KEY_FILE: self.key_file})

    def record(self):
        serve(self.node)
        ok(self.node.command("ACL", "SETUSER", "anna", "on", ">secret", "+@all"))
        self.load.run(200, self.node)
        self.machine.settle()
        with self.load.running(self.node, pause=0.01):
            for turn in 1, 2:
                write_keys(self.key_file, self.keys[turn], self.keys[turn - 1])
                with self.step(turn):
                    succeeded(ctl("rotate-key", node=self.node))
                self.load.await_more(20)

    def check(self, when):
        oldest = sum(self.finished(turn) < when for turn in (1, 2))
        newest = sum(self.began(turn) < when for turn in (1, 2))
        write_keys(self.key_file, *reversed(self.keys[oldest:newest + 1]))
        super().check(when)


class WithKeyFile(OneNode):
    """A node whose key file loses its power as well. The steps are those of docs/guides/security.md."""

    def create_node(self):
        self.key_file = self.new_folder("node1/etc") / "keys"
        return self.new_node(args={KEY_FILE: self.key_file})

    def key(self, command, *arguments):
        return succeeded(ctl("key", command, self.key_file, *arguments, node=self.node))

    def rotate_and_retire(self):
        with self.load.running(self.node, pause=0.05):
            succeeded(ctl("rotate-key", node=self.node))
            self.key("retire")
            self.load.await_more(6)


class NewKey(WithKeyFile):
    """A new node gets a key file. In the plain case, a node with unencrypted data gets one."""

    def create_file(self):
        self.key("create")
        if not self.encrypted:
            self.key("add", NONE, "--decrypt-only")

    def record(self):
        if not self.encrypted:
            del self.node.args[KEY_FILE]
            serve(self.node)
            self.load.run(30, self.node)
            self.node.stop()
            self.node.args[KEY_FILE] = self.key_file
        self.machine.settle()
        with self.step("create"):
            self.create_file()
        serve(self.node)
        self.load.run(10, self.node)
        if not self.encrypted:
            self.rotate_and_retire()

    def check(self, when):
        if when <= self.finished("create"):
            self.create_file()
        super().check(when)


class RetireKey(WithKeyFile):
    """A key is replaced by a new one, or in the plain case by none. The old key must stay available for backups."""

    def record(self):
        self.old_key = new_key()
        write_keys(self.key_file, self.old_key)
        serve(self.node)
        self.load.run(30, self.node)
        self.machine.settle()
        self.key("add", *[NONE] * (not self.encrypted))
        self.rotate_and_retire()

    def check(self, when):
        super().check(when)
        assert key_id(self.old_key) in self.key("list")


class UnsyncedKey(WithKeyFile):
    """Another program writes the key file for a first start, or in the plain case for a rotation, and never syncs it.

    The node cannot protect the file before it has read it, so a cut that comes earlier finds the file written again.
    """

    def record(self):
        self.keys = [new_key()]
        if not self.encrypted:
            self.keys.append(NONE)
            write_keys(self.key_file, NONE)
            serve(self.node)
        self.machine.settle()
        with self.step("use"):
            write_keys(self.key_file, *self.keys)
            serve(self.node)
            if not self.encrypted:
                succeeded(ctl("rotate-key", node=self.node))
        self.load.run(30, self.node)

    def check(self, when):
        if when <= self.finished("use"):
            write_keys(self.key_file, *self.keys)
        super().check(when)


class Exporting(OneNode):
    """A node whose data are copied to another disk, `store`."""

    def __init__(self, machine, args):
        super().__init__(machine, args)
        self.store = self.new_folder("store")
        self._restored = Server(self.args, folder=machine.scratch / "restored")

    @contextlib.contextmanager
    def restored(self, source):
        shutil.rmtree(self._restored.folder)
        self._restored.args["restore-from"] = source
        await_reply(self._restored.start(wait=False), "DBSIZE")
        yield self._restored
        self._restored.kill()


class Backup(Exporting):
    """A backup that kiwi-ctl has reported must restore."""

    def record(self):
        self.backup = self.store / "file"
        serve(self.node)
        self.machine.settle()
        self.load.run(6, self.node)
        with self.step(self.backup):
            succeeded(ctl("backup", self.backup, node=self.node))
        self.load.run(6, self.node)

    def check(self, when):
        if self.finished(self.backup) < when:
            with self.restored(self.backup) as restored:
                self.load.check(restored, self.began(self.backup))
        super().check(when)


class Archive(Exporting):
    """An archive begins, grows, and drops its oldest files. It restores what it has reported, and can be continued."""

    def catch_up(self, *flags):
        succeeded(ctl("archive", self.store / "archive", "--once", *flags, node=self.node))

    def record(self):
        serve(self.node)
        self.machine.settle()
        for turn in range(4):
            self.load.run(6, self.node)
            time.sleep(1.1 if turn > 1 else 0)  # A backup becomes due, and an older one expires.
            with self.step(turn):
                self.catch_up(*["--backup-every", "1s", "--retain", "1s"] * (turn > 1))

    def check(self, when):
        if reported := [turn for turn in range(4) if self.finished(turn) < when]:
            with self.restored(self.store / "archive") as restored:
                self.load.check(restored, self.began(reported[-1]))
        super().check(when)
        self.check_continued()

    def check_continued(self):
        self.catch_up()
        succeeded(ctl("check", self.store / "archive"))


class LaxArchive(Archive):
    """A node may lose its last writes, but its archive must not be ahead of it then."""

    options = {"raft.fsync": "everysec"}

    def record(self):
        serve(self.node)
        self.machine.settle()
        for _ in range(4):
            self.load.run(12, self.node)
            self.catch_up()

    def check(self, when):
        serve(self.node)
        self.check_undamaged(self.node)
        self.check_continued()
        with self.restored(self.store / "archive") as restored:
            assert ok(restored.command("DEBUG", "DIGEST")) == self.node.command("DEBUG", "DIGEST")


class Restore(Exporting):
    """A restore. If it has not reported success, it is repeated. It may refuse that only if it was complete."""

    def record(self):
        source = self.new_node("source/data")
        serve(source)
        self.load.run(100, source)
        succeeded(ctl("backup", self.store / "file", node=source))
        source.kill()
        self.machine.settle()
        with self.step("restore"):
            self.restore()
            await_reply(self.node, "DBSIZE")
        self.load.run(10, self.node)

    def restore(self):
        self.node.start(wait=False, command=[*self.node.command_line(), "--restore-from", self.store / "file"])

    def check(self, when):
        if when <= self.finished("restore"):
            self.restore()
            wait_until("the restore ends", lambda: not self.node.alive() or self.node.answers())
            if not self.node.alive():
                self.node.expect_exit(1)
        super().check(when)


class ThreeNodes(Scenario):
    """All nodes lose their power at once."""

    def __init__(self, machine, args):
        super().__init__(machine, args)
        self.cluster = Cluster(self.args, folder=self.root)
        self.nodes = self.cluster.servers

    def form(self):
        with self.step("form"):
            serve(*self.nodes)

    def check(self, when):
        """Once the cluster has formed, any two nodes must have all writes. The third one comes later."""
        if self.finished("form") < when:
            self.check_servers(when, *self.chance.sample(self.nodes, 2))
        self.check_servers(when, *self.nodes)


class Failover(ThreeNodes):
    """The first start of a cluster, writes, and elections."""

    def record(self):
        self.machine.settle()
        self.form()
        with self.load.running(*self.nodes):
            for _ in range(2):
                self.load.await_more(80)
                leader = self.cluster.leader()
                leader.kill()
                self.load.await_more(20)
                serve(leader)


class Votes(ThreeNodes):
    """Once a node leads in a term, a majority has that term on its disks. Each node restarts alone to show its term."""

    options = {ELECTION: 500}  # An election takes several slow syncs.

    def record(self):
        self.form()
        self.machine.settle()
        self.machine.order("sync-delay", 0.02)
        self.led_since = {}
        for _ in range(6):
            leader = self.cluster.leader()
            term, target = leader.status()["term"], self.nodes[leader.id % 3]
            with leader.client() as client:
                client.send(encode("RAFT.TRANSFER_LEADER", target.id))
                with contextlib.suppress(TimeoutError):  # A busy machine may make a transfer fail.
                    status = wait_until("the target leads", lambda: (now := target.status())["role"] == "leader" and
                                        now["term"] > term and now, 5, 0.002)
                    self.led_since[status["term"]] = time.monotonic()
        assert self.led_since, "no transfer succeeded"

    def check(self, when):
        terms = []
        for node in self.nodes:
            node.start(wait=False)
            terms.append(wait_until(f"{node} reports its term", lambda: node.check_alive() and node.status())["term"])
            node.kill()
        assert sorted(terms)[1] >= max((term for term, since in self.led_since.items() if since < when), default=0)
        self.check_undamaged(*self.nodes)


class Snapshot(ThreeNodes):
    """A follower that was down installs a snapshot."""

    def record(self):
        self.form()
        self.load.run(30, *self.nodes)
        stopped = self.cluster.followers()[0]
        stopped.kill()
        self.load.run(150, *self.cluster.alive())
        self.cluster.compact_logs()
        self.machine.settle()
        with self.load.running(*self.cluster.alive(), pause=0.05):
            serve(stopped)
            wait_until("a snapshot is installed", lambda: "snapshot installed" in stopped.log.read_text())
            self.load.await_more(6)


class Repair(ThreeNodes):
    """A follower finds damage, sets its files aside and is repaired."""

    def record(self):
        self.form()
        self.load.run(100, *self.nodes)
        self.damaged = self.cluster.followers()[0]
        await_reply(self.damaged, "RAFT.CHECKPOINT")
        self.damaged.stop()
        for checkpoint in self.damaged.folder.glob("state*/checkpoint"):
            with open(checkpoint, "r+b") as file:
                file.seek(checkpoint.stat().st_size // 2)
                file.write(b"damage")
        self.machine.settle()
        with self.load.running(*self.cluster.alive(), pause=0.05):
            serve(self.damaged)
            self.await_repair()
            self.load.await_more(6)
        assert (self.damaged.folder / "quarantine").exists()

    def await_repair(self):
        wait_until("the node votes again", lambda: self.damaged.status().get("part") == "voter")

    def check_undamaged(self, *servers):
        super().check_undamaged(*(server for server in servers if server is not self.damaged))

    def check(self, when):
        self.check_servers(when, *self.nodes)
        self.await_repair()


class Bootstrap(ThreeNodes):
    """Three uninitialized nodes bootstrap a cluster. Once a node has shown its id, there is never another one."""

    def record(self):
        self.machine.settle()
        for node in self.nodes:
            node.start(wait=False)
        with self.step("found"):
            self.cluster_id = wait_until("a node has a cluster", lambda: any(ids := self.ids()) and max(ids))
        self.form()
        self.load.run(6, *self.nodes)

    def ids(self):
        return {int(node.status().get("cluster_id", 0)) for node in self.nodes}

    def check(self, when):
        super().check(when)
        (cluster_id,) = self.ids()
        assert cluster_id == self.cluster_id or when <= self.finished("found")


class Replace(ThreeNodes):
    """A follower with data is replaced. If that has not reported success, it is repeated. Logs have their own disks."""

    def record(self):
        for node in self.nodes:
            node.args["raft.log-dir"] = self.new_folder(f"log{node.id}/log")
        self.form()
        self.load.run(30, *self.nodes)
        self.replaced = self.cluster.followers()[0]
        self.others = [node for node in self.nodes if node is not self.replaced]
        self.machine.settle()
        with self.load.running(*self.others, pause=0.05), self.step("replace"):
            self.replace()

    def replace(self):
        succeeded(ctl("replace", "--yes", self.replaced.id, node=self.others[0]))

    def check(self, when):
        self.check_servers(when, *self.others)
        await_reply(self.replaced.start(wait=False), "RAFT.STATUS")
        if when <= self.finished("replace"):
            self.replace()
        self.check_servers(when, *self.nodes)


class Recover(ThreeNodes):
    """All nodes are recovered from one's log. The command names its generation, so that it can be repeated."""

    def source(self):
        return "--from-node", self.cluster.leader().id

    def record(self):
        self.form()
        self.load.run(30, *self.nodes)
        self.flags = "--generation", 1, *self.source()
        self.machine.settle()
        with self.step("recover"):
            recover(self.nodes, *self.flags)
        self.load.run(6, *self.nodes)

    def check(self, when):
        for node in self.nodes:
            node.start(wait=False)
        for node in self.nodes:
            await_reply(node, "RAFT.STATUS")
        if when <= self.finished("recover"):
            recover(self.nodes, *self.flags)
        self.check_servers(when, *self.nodes)


class RecoverBackup(Recover):
    """All nodes are recovered from a backup, which has all writes."""

    def source(self):
        succeeded(ctl("backup", self.machine.scratch / "backup", node=self.nodes[0]))
        return "--from", self.machine.scratch / "backup"


class Deposed(ThreeNodes):
    """A former leader that does not sync its log replaces its uncommitted entries, and writes a checkpoint."""

    options = {"raft.checksum-interval-ms": 0}

    def record(self):
        old, *others = self.nodes
        old.args["raft.fsync"] = "no"
        self.cluster.start()  # A later change of the members' records would sync the log.
        wait_until("the node leads", lambda: self.cluster.leader().ask("RAFT.TRANSFER_LEADER", old.id) and old.leads())
        self.load.run(10, *others)
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(old.client()) for _ in range(30)]
            ok(old.command("FAULT.INJECT", "partition"))
            for client in clients:
                client.send(encode("SET", "uncommitted", 1))
                time.sleep(0.002)  # Each write gets an entry of its own.
            await_reply(others[0], "SET", "committed", 1)
            for client in clients:
                with contextlib.suppress(ConnectionError):
                    client.read()  # The node gives the write up, and so does not forward it later.
        self.machine.settle()
        ok(old.command("FAULT.CLEAR"))
        await_reply(old, "GET", "committed")
        await_reply(old, "RAFT.CHECKPOINT")

    def check(self, when):
        self.check_servers(when, *self.nodes)
        assert [await_reply(node, "EXISTS", "committed") for node in self.nodes] == [1, 1, 1]


class Join(Scenario):
    """A single node grows into a cluster of three."""

    def __init__(self, machine, args):
        super().__init__(machine, args)
        self.nodes = [self.new_node(f"node{number}/data", {"raft.port": free_port()}) for number in (1, 2, 3)]
        self.nodes[0].args["raft.bootstrap"] = "yes"
        for node in self.nodes[1:]:
            node.args["raft.join"] = raft_address(self.nodes[0])

    def record(self):
        first, *others = self.nodes
        serve(first)
        self.load.run(100, first)
        self.machine.settle()
        with self.load.running(first, pause=0.05):
            for size, node in enumerate(others, 2):
                serve(node)
                wait_until(f"{size} nodes vote", lambda: len(re.findall(r"\d+", str(first.status()["voters"]))) == size)

    def check(self, when):
        self.check_servers(when, *self.nodes)


class ToldToJoin(Scenario):
    """An uninitialized node is told to join. Its log has a disk of its own."""

    def __init__(self, machine, args):
        super().__init__(machine, args)
        self.host, self.guest = (
            self.new_node(f"node{n}/data", {"raft.port": free_port(), "raft.log-dir": self.new_folder(f"log{n}/log")})
            for n in (1, 2))
        self.host.args["raft.bootstrap"] = "yes"

    def record(self):
        serve(self.host)
        self.load.run(100, self.host)
        await_state(self.guest.start(wait=False), "uninitialized")
        self.machine.settle()
        with self.step("join"):
            ok(self.guest.command("RAFT.CLUSTER", "JOIN", raft_address(self.host)))
        await_reply(self.guest, "GET", "probe")
        self.load.run(6, self.guest)

    def check(self, when):
        self.host.start(wait=False)
        await_reply(self.guest.start(wait=False), "RAFT.STATUS")
        self.check_servers(when, self.host, *[self.guest] * (self.finished("join") < when))
        self.check_undamaged(self.guest)


class Migration(Scenario):
    """A second shard is added, and slots migrate to it. Afterwards exactly one shard must serve each key."""

    KEYS, VALUE_BYTES = [f"key{number}" for number in range(100)], 3000

    def record(self):
        shards = Shards(1, args=self.args, folder=self.root).start()
        second = shards.new_cluster()
        self.nodes = shards.servers + second.servers
        for key in self.KEYS:
            await_reply(self.nodes[0], "SET", key, "x" * self.VALUE_BYTES)
        ok(self.nodes[0].command("RAFT.CHECKPOINT"))
        self.machine.settle()
        shards.add_shard(second)
        shards.migrate(0, 1, SLOTS // 2, SLOTS - 1)
        wait_until("the source has dropped the keys", lambda: shards.count_keys() == len(self.KEYS))

    def check(self, when):
        def lengths(node):
            with node.client() as client:
                return client.pipeline([("STRLEN", key) for key in self.KEYS])

        def each_key_is_served_once():
            served = [[reply for reply in replies if not isinstance(reply, RespError)]
                      for replies in zip(*map(lengths, self.nodes))]
            assert all(0 not in replies for replies in served), "a shard serves a slot without its keys"
            return all(replies == [self.VALUE_BYTES] for replies in served)

        for node in self.nodes:
            node.start(wait=False)
        for node in self.nodes:
            await_reply(node, "RAFT.STATUS")
        wait_until("exactly one shard serves each key", each_key_is_served_once, pause=0.05)
        self.check_undamaged(*self.nodes)


SCENARIOS = [First, Fresh, LogDir, Steady, WaitAof, Killed, SyncFails, Config, Rotate, NewKey, RetireKey, UnsyncedKey,
             Backup, Archive, LaxArchive, Restore, Failover, Votes, Snapshot, Repair, Bootstrap, Replace, Recover,
             RecoverBackup, Deposed, Join, ToldToJoin, Migration]
