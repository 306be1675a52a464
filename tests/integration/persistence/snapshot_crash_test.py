"""kill -9 in the middle of snapshots, again and again, at both ends.

Each round a follower is left behind the leader's log, gets a snapshot, and somebody dies at a moment of it:

  chunks      the receiver, while chunks arrive
  staged      the receiver, between the last chunk and the log's batch (slow syncs make that long)
  installed   the receiver, once the snapshot took the place of its state
  checkpoint  the receiver, within its first checkpoint after that
  sender      the leader, while it streams
  both        both of them
  leadership  nobody, but the leadership goes elsewhere while it streams

A receiver that died is started among paused nodes first: it has the old state or the new one, and no
folder of another. Then all nodes must agree again: equal digests, every acknowledged write there.
"""
import itertools
import random
import time

import pytest

from testing.load import Torn, Writer
from testing.resp import as_dict, ok
from testing.server import FAULTS, LOG_ENGINES, REPORT_UNKNOWN
from testing.suites import by_depth
from testing.wait import join_all, wait_until

MOMENTS = ("chunks", "staged", "installed", "checkpoint", "staged", "sender", "both", "leadership")
KEYS, VALUE_BYTES = 500, 20_000
BYTES_PER_SECOND = 16 << 20  # About 600 ms in total.
SLOW_SYNC_MS = 100
REFUSED = r"^(UNKNOWN|LOADING|NOTLEADER)"


def states(node):
    return sorted(p.name for p in node.folder.iterdir() if p.name.startswith("state"))


def local_state(node):
    """Returns the node's local (applied index, digest), without asking a leader."""
    with node.client(timeout=10) as client:
        assert client.command("CLIENT", "CONSISTENCY", "ANY") == "OK"
        return as_dict(client.command("RAFT.STATUS"))["applied_index"], str(client.command("DEBUG", "DIGEST"))


def equal_everywhere(cluster):
    """Waits for one applied index and one digest; returns them."""
    def one():
        try:
            found = {local_state(n) for n in cluster.servers}
        except (OSError, KeyError):
            return None
        return found.pop() if len(found) == 1 else None
    return wait_until("equal digests", one, 60, 0.05)


class Lines:
    """Follows a node's log from its current end."""

    def __init__(self, node):
        self.path = node.log
        self.begin = self.path.stat().st_size

    def have(self, text):
        with open(self.path, "rb") as log:
            log.seek(self.begin)
            return text.encode() in log.read()

    def wait(self, text, seconds=60):
        wait_until(f"the log says '{text}'", lambda: self.have(text), seconds, 0.002)


class Rounds:
    def __init__(self, cluster, seed):
        self.cluster = cluster
        self.seed = seed
        self.chance = random.Random(seed)
        self.writers = []
        self.acked = 0
        self.found = {"old": 0, "new": 0}

    def one(self, moment):
        leader = self.cluster.wait_serving(60)
        receiver = self.chance.choice([n for n in self.cluster.servers if n is not leader])
        old = self.leave_behind(leader, receiver)
        quiet = moment in ("chunks", "staged", "installed", "checkpoint")
        new = local_state(leader)
        if not quiet:
            self.begin_load(leader)
        lines = Lines(receiver)
        # With the file layer, a kill acts as a power cut. Without it, the timing is realistic.
        layer = moment in ("staged", "checkpoint") or self.chance.random() < 0.5
        receiver.args["fault.file-layer"] = "yes" if layer else "no"
        # The receiver would let no client in before a transfer as short as this one has ended.
        ok(leader.command("CONFIG", "SET", "raft.snapshot-bytes-per-second", BYTES_PER_SECOND // 16))
        receiver.start(wait=False)
        killed = self.strike(moment, leader, receiver, lines, layer)
        if quiet:
            self.check_alone(receiver, old, new)
        for node in killed:
            if not node.alive():
                node.start(wait=False)
        self.cluster.wait_serving(60)
        if not quiet:
            self.judge_load()
        for node in self.cluster.servers:
            ok(node.command("FAULT.CLEAR"))
        equal_everywhere(self.cluster)
        for node in self.cluster.servers:
            wait_until(f"one state on node {node.id}: {states(node)}", lambda n=node: len(states(n)) == 1)

    def leave_behind(self, leader, receiver):
        """Leaves the receiver with a checkpoint, and compacts the other nodes' logs beyond it."""
        equal_everywhere(self.cluster)
        wait_until("a checkpoint", lambda: receiver.ask("RAFT.CHECKPOINT") == "OK")
        old = equal_everywhere(self.cluster)
        # Without its peers, the receiver may not know that later entries are committed.
        checkpointed = receiver.status()["checkpoint_index"]
        receiver.kill()
        with leader.client() as client:
            for i in range(0, KEYS, 50):
                replies = client.pipeline([("SET", f"bulk{k}", self.chance.randbytes(VALUE_BYTES))
                                           for k in range(i, i + 50)])
                assert replies == ["OK"] * 50, replies
        self.begin_load(leader)
        wait_until("some load", lambda: all(w.acked - w.first > 50 for w in self.writers))
        self.judge_load()
        self.cluster.compact_logs()
        return checkpointed, old[1]

    def strike(self, moment, leader, receiver, lines, layer):
        """Waits for the moment; returns who was killed."""
        chance = self.chance
        wait_until("the receiver answers", lambda: receiver.ask("PING"), 30, 0.002)
        if layer and moment in ("staged", "checkpoint"):
            ok(receiver.command("FAULT.INJECT", "slow-disk", SLOW_SYNC_MS))
        ok(leader.command("CONFIG", "SET", "raft.snapshot-bytes-per-second", BYTES_PER_SECOND))
        if moment in ("chunks", "sender", "both", "leadership"):
            lines.wait("receiving a snapshot")
            part = chance.uniform(0, 0.9)
            wait_until("so many chunks", lambda: self.received(receiver) >= part * KEYS * VALUE_BYTES or
                       lines.have("snapshot checked"), 60, 0.002)
        elif moment == "staged":
            lines.wait("checking it")
            time.sleep(chance.uniform(0, 6 * SLOW_SYNC_MS / 1000))
        else:
            lines.wait("snapshot installed")
            if moment == "checkpoint":
                receiver.ask("BGREWRITEAOF")
            time.sleep(chance.uniform(0, 3 * SLOW_SYNC_MS / 1000 if moment == "checkpoint" else 0.05))
        if moment == "leadership":
            third = next(n for n in self.cluster.servers if n not in (leader, receiver))

            def handed_over():  # A transfer is given up after an election timeout.
                leader.ask("RAFT.TRANSFER_LEADER", third.id)
                return self.cluster.claimed_leader() not in (None, leader)
            wait_until("another node leads", handed_over)
            return []
        killed = {"sender": [leader], "both": [leader, receiver]}.get(moment, [receiver])
        for node in killed:
            node.kill()
        return killed

    @staticmethod
    def received(receiver):
        for snapshot in map(as_dict, receiver.status().get("snapshots", [])):
            if snapshot["direction"] == "receiving":
                return snapshot["bytes_done"]
        return 0

    def check_alone(self, receiver, old, new):
        """Starts the receiver while its peers are paused, and checks the state that the crash has left."""
        others = [n for n in self.cluster.servers if n is not receiver]
        for node in others:
            node.pause()
        try:
            receiver.start()
            applied, digest = local_state(receiver)
            which = {old[1]: "old", new[1]: "new"}.get(digest)
            if which is None or applied < old[0]:
                raise Torn(f"behind the crash node {receiver.id} has {applied} {digest}, which is neither the old "
                           f"state, from {old[0]} on, {old[1]}, nor the new one {new}")
            if len(states(receiver)) != 1:
                raise Torn(f"folders that do not count stay: {states(receiver)}")
            self.found[which] += 1
        finally:
            for node in others:
                node.resume()

    def begin_load(self, leader):
        self.writers = [w.clone(leader) for w in self.writers] or [
            Writer(f"w{i}", leader, depth=8, seed=self.seed) for i in range(2)]
        for writer in self.writers:
            writer.tolerate = REFUSED
            writer.start()

    def judge_load(self):
        for writer in self.writers:
            writer.stopping = True
        join_all(self.writers)
        node = self.chance.choice([n for n in self.cluster.servers if n.alive()])
        with node.client() as client:
            for writer in self.writers:
                writer.check(client)
                writer.check_kept(client)
        self.acked += sum(w.acked - w.first + 1 for w in self.writers)


@pytest.mark.suite("durability")
@pytest.mark.parametrize("engine, kills", [("segments", by_depth(16, 80)),
                                           *((engine, by_depth(4, 24)) for engine in LOG_ENGINES[1:])])
@pytest.mark.heavy
def test_interrupted_snapshots_leave_the_old_state_or_the_new(start_cluster, engine, kills, seed):
    options = {"raft.snapshot-bytes-per-second": BYTES_PER_SECOND, "storage.backend": engine}
    rounds = Rounds(start_cluster(FAULTS | REPORT_UNKNOWN | options), seed)
    for moment in itertools.islice(itertools.cycle(MOMENTS), kills):
        print(f"next moment: {moment}; {rounds.acked} writes were acknowledged so far", flush=True)
        rounds.one(moment)
    assert kills < len(MOMENTS) or all(rounds.found.values()), "all crashes left the same kind of state"
