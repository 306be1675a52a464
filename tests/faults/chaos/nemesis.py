"""The faults of a chaos run, drawn from one seed. Each fault begins, lasts for a while, and is healed."""
import collections
import contextlib
import itertools
import time

from fault import HEAL_SECONDS, Fault
from member_faults import DamagedDisk, EmptiedDisk, Replacement, Restart, RestoredBackup
from testing.disk_damage import lose_log_summary
from testing.prober import Prober
from testing.resp import ok
from testing.wait import wait_until
from workload import now_us

COMMANDS = {
    "partition": "FAULT.INJECT partition from {a} to {b}",
    "isolation": "FAULT.INJECT partition",
    "drop": "FAULT.INJECT drop from {a} to {b} probability {p}",
    "delay": "FAULT.INJECT delay {ms} from {a} to {b}",
    "duplicate": "FAULT.INJECT duplicate from {a} to {b} probability {p}",
    "reorder": "FAULT.INJECT reorder {ms} from {a} to {b} probability {p}",
    "clock-skew": "FAULT.INJECT clock-skew {ms}",
    "clock-drift": "FAULT.INJECT clock-drift {percent}",
    "fsync-error": "FAULT.INJECT fsync-error",
    "disk-full": "FAULT.INJECT disk-full",
    "slow-disk": "FAULT.INJECT slow-disk {ms}",
    "lying-disk": "FAULT.DISK lie-all-syncs 1",
}


def inject(node, fault, **values):
    """Injects a fault of COMMANDS. The node may be down, but it must not refuse the command."""
    ok(node.ask(*COMMANDS[fault].format(**values).split()))


def clear(node):
    """Clears all faults of a running node. It repeats, because an injection may arrive late."""
    def cleared():
        node.ask("FAULT.CLEAR")
        return not node.alive() or node.ask("FAULT.CLEAR") == 0
    wait_until(f"node {node.id} has no faults", cleared, pause=0.05)


class Kill(Fault):
    def start(self):
        self.victims = self.several()
        self.took_effect = bool(self.victims)
        what = f"kill -9 {self.name_of(self.victims)}"
        for node in self.victims:
            node.kill()
        return what

    def heal(self):
        for node in self.victims:
            if node.id in self.cluster.nodes and not node.alive():
                node.start(wait=False)
                # Sometimes a second kill interrupts the recovery.
                if self.chance.random() < 0.15:
                    time.sleep(self.chance.uniform(0.0, 0.2))
                    node.kill()
                    node.start(wait=False)


class KillOne(Kill):
    """Kills one node, and only while all are ready, so that a cache must lose nothing."""

    def several(self):
        ready = all(list(node.members("ready").values()) == ["yes"] * len(self.cluster.nodes)
                    for node in self.cluster.servers)
        return [self.some()] if ready else []


class KillMajority(Kill):
    alone = True

    def several(self):
        nodes = sorted(self.cluster.servers, key=lambda n: n.id)
        # After the loss of every node, a cache bootstraps again only if all its initial members are back.
        initial = str(nodes[0].args.get("raft.initial-members", ""))
        replaced = bool(initial) and any(f"{node.id}@" not in initial for node in nodes)
        return self.chance.sample(nodes, self.chance.randint(len(nodes) // 2 + 1, len(nodes) - replaced))


class Pause(Fault):
    def start(self):
        self.victims = self.several()
        what = f"pause {self.name_of(self.victims)}"
        for node in self.victims:
            node.pause()
        return what

    def heal(self):
        for node in self.victims:
            node.resume()


class Snapshot(Pause):
    """Pauses a follower until the leader has compacted its log, so that the follower needs a snapshot."""
    alone = True
    least_nodes = 3
    SILENCE_SECONDS = 2  # The leader keeps the log for a follower that was active recently.

    def several(self):
        self.since = time.monotonic()
        leader = self.cluster.claimed_leader()
        return [self.chance.choice([node for _, node in sorted(self.cluster.nodes.items()) if node is not leader])]

    def heal(self):
        time.sleep(max(0, self.since + self.SILENCE_SECONDS - time.monotonic()))
        if leader := self.cluster.claimed_leader():
            last, numbers = leader.status().get("last_index", 0), itertools.count()

            def compacted():
                if leader.args.get("storage.backend") == "memory":  # A cache keeps the log up to its limit.
                    leader.ask("SET", f"filler:{next(numbers)}", bytes(1 << 19), "PX", 1)
                return leader.ask("RAFT.CHECKPOINT") == "OK" and leader.status().get("first_index", 0) > last
            with contextlib.suppress(TimeoutError):
                wait_until("the leader has compacted its log", compacted, 10, 0.05)
        super().heal()


class LinkFault(Fault):
    """Injects rules for directed links at both ends, so that they hold while either node is up."""
    least_nodes = 2

    def inject(self, what, pairs, **words):
        for a, b in pairs:
            for node_id in (a, b):
                node = self.cluster.nodes.get(node_id)
                if node and node.alive() and not node.paused:
                    inject(node, what, a=a, b=b, **words)

    def heal(self):
        for node in self.cluster.servers:
            if node.alive() and not node.paused:
                clear(node)

    def ids(self):
        return sorted(self.cluster.nodes)

    def shuffled(self):
        return self.chance.sample(self.ids(), len(self.cluster.nodes))


def both_ways(left, right):
    return [(a, b) for x in left for y in right for a, b in ((x, y), (y, x))]


class Halves(LinkFault):
    def start(self):
        ids = self.shuffled()
        cut = self.chance.randint(1, len(ids) - 1)
        self.inject("partition", both_ways(ids[:cut], ids[cut:]))
        self.victims = [self.cluster.nodes[i] for i in min(ids[:cut], ids[cut:], key=len)]
        return f"partition {ids[:cut]} | {ids[cut:]}"


class IsolatedLeader(LinkFault):
    def start(self):
        node = self.cluster.claimed_leader() or self.some()
        if not node:
            return None
        self.inject("partition", both_ways([node.id], [i for i in self.ids() if i != node.id]))
        self.victims = [node]
        return f"isolate {node.id} (leader)"


class OneWay(LinkFault):
    def start(self):
        node = self.some(0.7)
        if not node:
            return None
        others = [i for i in self.ids() if i != node.id]
        others = self.chance.sample(others, self.chance.randint(1, len(others)))
        if self.chance.random() < 0.5:
            self.inject("partition", [(node.id, i) for i in others])
            return f"one way: nothing from {node.id} to {others}"
        self.inject("partition", [(i, node.id) for i in others])
        return f"one way: nothing from {others} to {node.id}"


class Bridge(LinkFault):
    """Splits the cluster into two halves, and leaves one node connected to both."""
    least_nodes = 3

    def start(self):
        ids = self.shuffled()
        middle = (len(ids) - 1) // 2
        self.inject("partition", both_ways(ids[:middle], ids[middle + 1:]))
        return f"bridge {ids[:middle]} - {ids[middle]} - {ids[middle + 1:]}"


class BadLinks(LinkFault):
    """Drops, delays, duplicates and reorders messages on all links."""

    def start(self):
        pairs = [(a, b) for a in self.ids() for b in self.ids() if a != b]
        chosen = self.chance.sample(("drop", "delay", "duplicate", "reorder"), self.chance.randint(1, 4))
        words = {"p": round(self.chance.uniform(0.02, 0.3), 2), "ms": self.chance.randint(5, 80)}
        for what in chosen:
            self.inject(what, pairs, **words)
        return f"bad links: {', '.join(chosen)} {words}"


class OnNode(LinkFault):
    """A fault of one node that FAULT.CLEAR ends."""
    least_nodes = 1
    victims = property(lambda self: [self.node])

    def tell(self, what, **words):
        self.node = self.some()
        if not self.node:
            return None
        text = f"{what} on {self.name_of([self.node])} {words or ''}"
        inject(self.node, what, **words)
        return text


class ClockSkew(OnNode):
    victims = ()

    def start(self):
        limit = self.settings["skew_ms"]
        return self.tell("clock-skew", ms=self.chance.randint(-limit, limit))


class ClockDrift(OnNode):
    """Makes a clock run fast or slow, within the drift that leases tolerate (raft.clock-drift-percent)."""
    victims = ()

    def start(self):
        limit = self.settings["drift_percent"]
        return self.tell("clock-drift", percent=self.chance.choice((-1, 1)) * self.chance.randint(1, limit))


class Crash(Kill):
    """Makes the process kill itself in the middle of its work."""

    def start(self):
        self.node = self.some()
        if not self.node:
            return None
        self.victims = [self.node]
        self.process = self.node.process
        what = f"crash {self.name_of(self.victims)}"
        self.node.crash()
        return what

    def heal(self):
        # The command may arrive late. If another fault has restarted the node meanwhile, the old process is gone.
        if not self.node.paused:
            wait_until(f"node {self.node.id} crashes", lambda: self.process.poll() is not None, HEAL_SECONDS)
        super().heal()


class SlowDisk(OnNode):
    def start(self):
        return self.tell("slow-disk", ms=self.chance.randint(5, 300))


class DiskFull(OnNode):
    def start(self):
        return self.tell("disk-full")


class FsyncError(OnNode):
    """Makes syncs fail. A node must never treat a retried sync as successful, so it restarts."""

    def start(self):
        return self.tell("fsync-error")

    def heal(self):
        super().heal()
        self.node.kill()
        self.node.start(wait=False)


class LyingDisk(Fault):
    """A control: syncs do nothing, and then all nodes die. The run must detect the loss, or it proves nothing."""
    alone = True

    def start(self):
        for node in self.cluster.servers:
            inject(node, "lying-disk")
        first = int(node.status()["applied_index"])
        wait_until("there are writes to lose", lambda: int(node.status()["applied_index"]) > first + 100)
        return "all disks lie"

    def heal(self):
        for node in self.cluster.servers:
            node.kill()
            lose_log_summary(node)
        for node in self.cluster.servers:
            node.start(wait=False)


class Checkpoint(Fault):
    victims = ()

    def start(self):
        node = self.some(0.3)
        if not node:
            return None
        node.ask("RAFT.CHECKPOINT")
        return f"checkpoint on {node.id}"


class Transfer(Fault):
    least_nodes = 2
    victims = ()

    def start(self):
        leader = self.cluster.claimed_leader()
        if not leader:
            return None
        target = self.chance.choice([i for i in sorted(self.cluster.nodes) if i != leader.id])
        reply = leader.ask("RAFT.TRANSFER_LEADER", target)
        self.took_effect = reply == "OK"
        return f"transfer from {leader.id} to {target}: {reply}"


class Resize(Fault):
    """Resizes the thread pools of all nodes twice, which moves connections between net loops."""
    victims = ()

    def start(self):
        sizes = {pool: self.chance.randint(1, 4) for pool in ("network", "storage")}
        words = [word for pool, size in sizes.items() for end in ("min", "max")
                 for word in (f"runtime.{pool}-threads-{end}", size)]
        replies = [node.ask("CONFIG", "SET", *words) for node in self.cluster.servers if not node.paused]
        self.took_effect = "OK" in replies
        return f"resize the pools to {sizes}: {replies}"

    def heal(self):
        self.start()


FAULTS = {
    "kill": (Kill, 5), "pause": (Pause, 4), "halves": (Halves, 4), "isolated-leader": (IsolatedLeader, 3),
    "one-way": (OneWay, 4), "bridge": (Bridge, 2), "bad-links": (BadLinks, 3), "clock-skew": (ClockSkew, 3),
    "clock-drift": (ClockDrift, 2), "crash": (Crash, 1),
    "slow-disk": (SlowDisk, 2), "disk-full": (DiskFull, 2), "fsync-error": (FsyncError, 2),
    "checkpoint": (Checkpoint, 1), "transfer": (Transfer, 3), "membership": (Replacement, 2),
    "restart": (Restart, 2), "emptied-disk": (EmptiedDisk, 2),
    "restored-backup": (RestoredBackup, 2), "damaged-disk": (DamagedDisk, 3),
    "lying-disk": (LyingDisk, 1), "kill-one": (KillOne, 20), "kill-majority": (KillMajority, 1),
    "snapshot": (Snapshot, 8), "resize": (Resize, 5),
}
ONLY_IF_NAMED = ("lying-disk", "kill-one", "kill-majority", "snapshot", "resize")

# One round of faults, in microseconds of workload.now_us(). All its `faults` had begun when it `struck`. `ports` are
# the client ports of the victims, or of all members unless a majority was spared. `frozen` is true if the victims are a
# minority that was only paused.
Outage = collections.namedtuple("Outage", "start struck end faults ports frozen")


class Strikes:
    """Counts, by name, the faults that began while all followers of their cluster held read leases."""

    def __init__(self, renewer):
        self.renewer = renewer
        self.count = collections.Counter()
        self.wanted = set()

    def missing(self):
        return self.wanted - set(self.count)

    def await_leases(self, cluster, seconds):
        """Returns true as soon as all followers hold leases, and false after `seconds`."""
        with contextlib.suppress(TimeoutError):
            return wait_until("leases", lambda: self.renewer.all_followers_hold(cluster), seconds, 0.005)
        return False


class Nemesis:
    def __init__(self, cluster, chance, settings, only, without):
        self.cluster = cluster
        self.chance = chance
        self.settings = settings
        self.count = {}
        self.slowest_heal = 0.0
        self.outages = []
        self.shares = {}
        assert {*only, *without} <= set(FAULTS), f"the known faults are {list(FAULTS)}"
        for name, (kind, share) in FAULTS.items():
            if (kind.least_nodes <= len(cluster.nodes) and name not in without and
                    (name in only if only else name not in ONLY_IF_NAMED)):
                self.shares[name] = share
        self.strikes = settings.get("strikes")
        if self.strikes:
            self.strikes.wanted = set(self.shares)

    def draw(self):
        # By chance alone, even a long run would miss some of the rare faults.
        missing = self.strikes.missing() if self.strikes else ()
        shares = {name: share for name, share in self.shares.items() if name in missing or not missing}
        names = [self.chance.choices(list(shares), list(shares.values()))[0]]
        if self.chance.random() < 0.35 and not FAULTS[names[0]][0].alone:
            more = {n: s for n, s in self.shares.items() if n not in names and not FAULTS[n][0].alone}
            if more:
                names.append(self.chance.choices(list(more), list(more.values()))[0])
        return names

    def round(self, log):
        """Runs a calm period, one or two faults, and the healing. Raises if the cluster does not recover."""
        time.sleep(self.chance.uniform(0.3, 2.0))
        begun, members = {}, self.cluster.servers
        start = struck = now_us()
        for name in self.draw():
            fault = FAULTS[name][0](self.cluster, self.chance, self.settings)
            leased = self.strikes and self.strikes.await_leases(self.cluster, 0 if begun else 5)
            told = fault.start()
            if told:
                log(told)
                if leased and fault.took_effect:
                    self.strikes.count[name] += 1
                begun[name], struck = fault, now_us()
                self.count[name] = self.count.get(name, 0) + 1
                time.sleep(self.chance.uniform(0.0, 0.5))
        if not begun:
            return
        seconds = self.chance.choice((0.2, 1.0, 2.5, 5.0)) * self.chance.uniform(0.5, 1.5)
        end = time.monotonic() + seconds
        # No fault outlasts the prober's patience by itself, so the longer ones stay until the nodes report them.
        if seconds > 3 and Prober.current:
            Prober.current.await_verdict()
        time.sleep(max(0, end - time.monotonic()))
        # Resume paused nodes first, so that they receive the commands that heal the other faults.
        for fault in sorted(begun.values(), key=lambda f: (not isinstance(f, Pause), f.alone)):
            fault.heal()
        healed = time.monotonic()
        leader = self.cluster.wait_serving(HEAL_SECONDS)
        self.slowest_heal = max(self.slowest_heal, time.monotonic() - healed)
        log(f"healed after {time.monotonic() - healed:.1f} s, leader {leader.id}")
        self.outages.append(Outage(start, struck, now_us(), list(begun), *self.harm(begun.values(), members)))

    def harm(self, faults, members):
        """Returns the `ports` and `frozen` of an Outage. `members` are those from before the faults."""
        victims = {node for fault in faults for node in (members if fault.victims is None else fault.victims)}
        if 2 * len(victims) >= len(members):
            return [node.port for node in {*members, *self.cluster.servers}], False
        return [node.port for node in victims], all(isinstance(fault, Pause) for fault in faults if fault.victims)
