"""Faults in which members join, leave, restart or lose their disks."""
import random
import shutil
import time

from fault import HEAL_SECONDS, Fault
from testing.disk_damage import BLOCK, damage_file, segments, used_bytes
from testing.resp import RespError, fetch_backup
from testing.wait import wait_until


def set_contacts(node, cluster):
    """Configures the node to join through the current members."""
    node.args["raft.join"] = ",".join(f"127.0.0.1:{other.raft_port}" for other in cluster.servers if other is not node)


class Restart(Fault):
    """Stops some or all members in turn, sometimes after a checkpoint, and starts them in a different order."""

    def start(self):
        nodes = self.chance.sample(sorted(self.cluster.servers, key=lambda n: n.id), len(self.cluster.nodes))
        saved = [n for n in nodes if self.chance.random() < 0.3]
        for node in saved:
            node.ask("RAFT.CHECKPOINT")
        self.victims = nodes if self.chance.random() < 0.5 else nodes[:max(1, len(nodes) // 2)]
        what = f"restart {self.name_of(self.victims)}, checkpoints on {[n.id for n in saved]}"
        for node in self.victims:
            node.stop() if self.chance.random() < 0.5 else node.kill()
        return what

    def heal(self):
        for node in self.chance.sample(self.victims, len(self.victims)):
            if not node.alive():
                node.start(wait=False)


class EmptiedDisk(Fault):
    """Restarts a member with its old configuration and an empty disk. It must not vote, and must rejoin by itself."""
    alone = True
    least_nodes = 3
    victims = property(lambda self: [self.victim])

    def start(self):
        self.victim = self.some()
        if not self.victim:
            return None
        what = f"empty the disk of {self.name_of([self.victim])}"
        self.victim.kill()
        shutil.rmtree(self.victim.folder)
        self.victim.folder.mkdir()
        if sum("raft.initial-members" in node.args for node in self.cluster.servers) == 1:
            self.victim.args.pop("raft.initial-members", None)  # All peers that it lists have been replaced.
        if "raft.initial-members" not in self.victim.args:
            set_contacts(self.victim, self.cluster)
        if self.chance.random() < 0.5:
            self.victim.start(wait=False)  # Concurrently with the healing of other faults, or later.
        return what

    def heal(self):
        victim = self.victim
        if not victim.alive():
            victim.start(wait=False)
        wait_until(f"{victim.id} votes again after it has lost its disk; {self.cluster.describe()}",
                   lambda: victim.id in self.cluster.voters() and victim.answers(), HEAL_SECONDS, 0.1)


class DamagedDisk(Fault):
    """A member is killed and a random one of its files is damaged. It must repair itself without an operator."""
    alone = True
    least_nodes = 3
    victims = property(lambda self: [self.victim])

    def start(self):
        self.victim = victim = self.some()
        if not victim:
            return None
        name = self.name_of([victim])
        victim.kill()
        folder = victim.folder
        small = (path for path in folder.iterdir() if path.is_file() and path.stat().st_size > 1)
        path = self.chance.choice(sorted([*small, *folder.glob("state*/checkpoint")]) + 2 * segments(folder))
        damage = self.chance.choice(("flipped bit", "zeroed block", "cut short", "deleted"))
        if damage == "zeroed block" and path.suffix == ".segment" and used_bytes(path) < 16 * BLOCK:
            damage = "cut short"  # Zeros in place of the last writes look like a crash.
        damage_file(victim, path, damage, random.Random(self.chance.random()))
        victim.start(wait=False)
        return f"{damage} in {path.relative_to(folder)} of {name}"

    def heal(self):
        wait_until(f"{self.victim.id} votes again after its disk was damaged; {self.cluster.describe()}",
                   lambda: self.victim.check_alive() and self.victim.status().get("part") == "voter", HEAL_SECONDS, 0.1)


class RestoredBackup(EmptiedDisk):
    """One member is emptied and started with a backup. It rejoins and drops the file, and does not bootstrap."""

    def start(self):
        voters = self.cluster.voters()
        known = [n for i, n in sorted(self.cluster.nodes.items()) if i in voters and "raft.initial-members" in n.args]
        if len(known) < 2:  # The victim must list a peer that is still a member.
            return None
        self.victim = victim = self.chance.choice(known)
        file = victim.folder.with_name(f"backup-{time.monotonic_ns()}")
        try:
            with victim.client(timeout=60) as client:
                fetch_backup(client, file)
        except (OSError, AssertionError):  # The node is down, or refuses because it has no leader.
            file.unlink(missing_ok=True)
            return None
        victim.kill()
        shutil.rmtree(victim.folder)
        victim.folder.mkdir()
        victim.args["restore-from"] = file
        victim.start(wait=False)
        return f"restore a backup on {self.name_of([victim])}"

    def heal(self):
        super().heal()
        del self.victim.args["restore-from"]


class Replacement(Fault):
    """A member is removed, and a new node of a fresh id and an empty folder takes its place."""
    alone = True
    least_nodes = 3

    def start(self):
        leader = self.cluster.claimed_leader()
        if not leader:
            return None
        victim = self.some(0.25)
        reply = leader.ask("RAFT.NODE", "REMOVE", victim.id)
        self.victim, self.took_effect = victim, reply == "OK"
        self.certain = reply == "OK" or (isinstance(reply, RespError) and not reply.startswith("UNKNOWN"))
        return f"remove {victim.id}: {reply}"

    def heal(self):
        cluster, victim = self.cluster, self.victim
        if not self.certain:
            time.sleep(5.0)  # The change may still take effect.
        still = wait_until(f"a leader after the removal of {victim.id}; {cluster.describe()}", cluster.voters,
                           HEAL_SECONDS, 0.1)
        if victim.id in still:
            return  # the removal was refused
        victim.kill()
        del cluster.nodes[victim.id]
        self.settings["members_changed"]()
        node = cluster.new_node()
        set_contacts(node, cluster)
        cluster.nodes[node.id] = node.start(wait=False)
        wait_until(f"{node.id} is a voter; {cluster.describe()}", lambda: node.id in cluster.voters(), HEAL_SECONDS,
                   0.1)
        self.settings["members_changed"]()
        # The membership must survive a restart of the members, which would empty a cache.
        if self.chance.random() < 0.6 and node.args.get("storage.backend") != "memory":
            restart = Restart(cluster, self.chance, self.settings)
            restart.start()
            restart.heal()
