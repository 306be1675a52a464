"""One thing that goes wrong during a chaos run."""
HEAL_SECONDS = 60  # a healed cluster serves again at the latest after this


class Fault:
    """start() returns what it did, for the log; heal() undoes it."""
    alone = False
    least_nodes = 1

    def __init__(self, cluster, chance, settings):
        self.cluster = cluster
        self.chance = chance
        self.settings = settings

    def some(self, leader_too=0.4):
        """A random node; the leader more often than by chance, as it is the one that matters. None that another
        fault has paused, where an order would wait until after the healing; so there may be none."""
        leader = self.cluster.claimed_leader()
        if leader and self.chance.random() < leader_too:
            return leader
        awake = sorted((n for n in self.cluster.servers if not n.paused), key=lambda n: n.id)
        return self.chance.choice(awake) if awake else None

    def several(self):
        """A node, a minority, or now and then all."""
        nodes = sorted(self.cluster.servers, key=lambda n: n.id)
        draw = self.chance.random()
        if draw < 0.6 or len(nodes) < 3:
            return [node for node in [self.some()] if node]
        return nodes if draw < 0.75 else self.chance.sample(nodes, self.chance.randint(1, len(nodes) - 1))

    def name_of(self, nodes):
        leader = self.cluster.claimed_leader()
        return " ".join(f"{n.id}{' (leader)' if n is leader else ''}" for n in nodes)

    def heal(self):
        pass
