"""Each way in which a client waits (a parked batch, and BLPOP), against each way in which a wait can end."""
import re

import pytest

from testing import leader_changes
from testing.cluster import STEADY, Cluster
from testing.resp import as_dict, encode, info, ok, unanswered
from testing.server import FIXED_POOLS, PROCESS_SECONDS, Server
from testing.shards import Shards, key_slot
from testing.wait import wait_until

# A test gives up on a process long before this timeout, so a wait that delays the shutdown fails the test.
OPTIONS = {"shutdown-timeout": 10 * PROCESS_SECONDS, **STEADY, **FIXED_POOLS, **leader_changes.OPTIONS,
           "fault.file-layer": "no"}


class Wait:
    """A server on which `command` waits, from hold() until release(). Each subclass is a row of the table."""

    command = ()
    released = ""  # The reply after release(), as a pattern for its str().
    timed = None  # The command with a short timeout, unless its timeout is fixed.
    timed_out = ""  # The reply at the timeout, as a pattern.
    counts_as_blocked = True
    on_follower = False

    def __init__(self, needs_followers):
        self.leader, self.followers = self.start(needs_followers)
        self.server = self.followers[1] if self.on_follower and self.followers else self.leader
        self.control, self.client = self.server.client(), self.server.client()
        self.id = self.client.command("CLIENT", "ID")
        self.hold()

    def start(self, needs_followers):
        """Returns the leader, and its followers."""
        if not needs_followers:
            return Server(OPTIONS).start(), []
        cluster = Cluster(OPTIONS).start()
        return cluster.leader(), cluster.followers()

    def hold(self):
        pass

    def release(self):
        pass

    def begin(self):
        self.client.send(encode(*self.command))
        wait_until("the client waits", self.has_begun)

    def has_begun(self):
        if self.counts_as_blocked:
            return self.blocked() == 1
        # On a busy machine, a fixed timeout may expire before the test has seen the request.
        return " argv-mem=0 " not in self.listed() or not unanswered(self.client)

    def has_ended(self):
        """Returns true once the server is done with the command, even if its client has left."""
        return f"cmdstat_{self.name()}" in info(self.control, "commandstats")

    def name(self):
        return self.command[0].lower()

    def blocked(self):
        return int(info(self.control, "clients")["blocked_clients"])

    def listed(self):
        return ok(self.control.command("CLIENT", "LIST", "ID", self.id)).decode()


class Blpop(Wait):
    command, released = ("BLPOP", "q", 0), r"\[b'q', b'x'\]"
    timed, timed_out = ("BLPOP", "q", 0.05), "None"

    def release(self):
        ok(self.control.command("RPUSH", "q", "x"))

    def has_ended(self):
        return info(self.control, "clients")["total_blocking_keys"] == "0"


class Replicas(Wait):
    command, released = ("WAIT", 2, 0), "2"
    timed, timed_out = ("WAIT", 2, 50), "0"

    def hold(self):
        for follower in self.followers[1:]:
            follower.pause()
        ok(self.client.command("INCR", "n"))

    def release(self):
        for follower in self.followers:
            follower.resume()


class SyncedReplicas(Replicas):
    command, released = ("WAITAOF", 1, 2, 0), r"\[1, 2\]"
    timed, timed_out = ("WAITAOF", 1, 2, 50), r"\[1, 0\]"


class Query(Wait):
    command, released = ("FT.SEARCH", "i", "*", "LIMIT", 0, 0, "TIMEOUT", 0), r"\[5000\]"
    timed, timed_out = ("FT.SEARCH", "i", "*", "TIMEOUT", 50), "LOADING the index i is being .*"

    def hold(self):
        # A query does not index this many keys itself.
        ok(self.control.command("EVAL", "for i = 1, 5000 do redis.call('hset', i, 'n', i) end", 0))
        ok(self.control.command("FAULT.INJECT", "stalled-indexer"))
        ok(self.control.command("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC"))

    def release(self):
        ok(self.control.command("FAULT.CLEAR"))


class Upload(Wait):
    command, released = ("SET", "large", b"x" * (3 << 20)), "OK"
    on_follower = True  # The remaining pieces then go to another leader.

    def hold(self):
        """Stalls the applier with a write whose stripe a reader holds."""
        self.reader, self.writer = self.server.client(), self.server.client()
        self.reader.send(encode("DEBUG", "HOLD-STRIPES", 600, "held"))
        wait_until("the stripe is held", lambda: self.control.command("DEBUG", "STRIPE-HOLDERS") == 1)
        before = self.log_bytes()
        self.writer.send(encode("INCR", "held"))
        wait_until("the write is logged", lambda: self.log_bytes() > before)

    def release(self):
        ok(self.control.command("DEBUG", "RELEASE-STRIPES"))

    def has_begun(self):
        return self.log_bytes() > 100_000

    def log_bytes(self):
        return as_dict(self.control.command("RAFT.STATUS"))["log_bytes"]


class FrozenSlot(Wait):
    """The wait lasts five seconds, and the server notices a disconnect only then."""

    command, released = ("INCR", "frozen"), "MOVED .*"  # A new leader aborts the migration.
    timed_out = "TRYAGAIN .*"
    counts_as_blocked = False

    def start(self, needs_followers):
        self.shards = Shards(1, 3 if needs_followers else 1, args=OPTIONS).start()
        self.shards.add_shard(self.shards.new_cluster(1))
        return self.shards.leader(0), self.shards.clusters[0].followers()

    def hold(self):
        self.shards.hold_migration(key_slot("frozen"), "frozen")


class ScriptLookup(Wait):
    command = ("EVALSHA", "0" * 40, 0)
    timed_out = "NOSCRIPT .*"
    counts_as_blocked = False

    def start(self, needs_followers):
        return super().start(needs_followers=True)

    def hold(self):
        # A lookup waits only for members that have greeted this node, and only those list their clients to it.
        with self.followers[1].client() as probe:
            number = probe.command("CLIENT", "ID")
            wait_until("the members are linked", lambda: f"id={number} " in str(self.control.command("CLIENT", "LIST")))
        self.followers[1].pause()


class RedirectLookup(ScriptLookup):
    command = ("CLIENT", "TRACKING", "ON", "REDIRECT", 1)
    timed_out = "ERR The client ID you want redirect to does not exist, or belongs to .*"

    def name(self):
        return "client|tracking"


def timeout(wait):
    assert re.fullmatch(wait.timed_out, reply := str(wait.client.command(*wait.timed or wait.command))), reply
    assert wait.blocked() == 0 and wait.client.command("PING") == "PONG"


def disconnect(wait):
    wait.begin()
    wait.client.close()
    assert_gone(wait)


def kill(wait):
    wait.begin()
    assert wait.control.command("CLIENT", "KILL", "ID", wait.id) == 1
    assert_closed(wait.client)
    assert_gone(wait)


def leader_change(wait):
    """The client keeps its connection, and gets its reply there."""
    wait.begin()
    leader_changes.depose(wait.leader, wait.followers[:1], "transfer")
    wait.release()
    assert re.fullmatch(wait.released, reply := str(wait.client.read())), reply
    assert wait.blocked() == 0 and wait.client.command("PING") == "PONG"


def shutdown(wait):
    wait.begin()
    wait.server.stop()
    assert_closed(wait.client)


def assert_closed(client):
    """Reads until the connection ends. A wait may have been answered first."""
    with pytest.raises(ConnectionError):
        while True:
            client.read()


def assert_gone(wait):
    if isinstance(wait, Upload):
        wait.release()  # An upload uses the client's input, so nothing interrupts it.
    wait_until("the client is gone", lambda: not wait.listed() and wait.blocked() == 0)
    wait_until("the wait has ended", wait.has_ended)


RUNS, SLOW = "runs", "slow"  # Any other text is the reason why the cell has no test.
NO_TIMEOUT = "An upload has no timeout. It ends once its pieces are applied or have failed."
NO_LEADER = "A lookup asks all members, whichever of them leads."
ENDINGS = (timeout, disconnect, kill, leader_change, shutdown)
TABLE = {
    Blpop: (RUNS, RUNS, RUNS, RUNS, RUNS),
    Replicas: (RUNS, RUNS, RUNS, RUNS, RUNS),
    SyncedReplicas: (RUNS, RUNS, RUNS, SLOW, RUNS),
    Query: (RUNS, RUNS, RUNS, SLOW, RUNS),
    Upload: (NO_TIMEOUT, RUNS, RUNS, RUNS, RUNS),
    FrozenSlot: (SLOW, SLOW, RUNS, RUNS, RUNS),
    ScriptLookup: (SLOW, RUNS, SLOW, NO_LEADER, SLOW),
    RedirectLookup: (RUNS, SLOW, SLOW, NO_LEADER, SLOW),
}


@pytest.mark.parametrize("kind, ending", [
    pytest.param(kind, ending, marks=[pytest.mark.slow] if cell == SLOW else [])
    for kind, row in TABLE.items() for ending, cell in zip(ENDINGS, row, strict=True) if cell in (RUNS, SLOW)])
def test_a_wait_ends(kind, ending):
    wait = kind(needs_followers=ending is leader_change)
    with wait.control, wait.client:
        ending(wait)
        wait.server.stop()
