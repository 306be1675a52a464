"""The base class of the faults in a chaos run."""
HEAL_SECONDS = 60  # A healed cluster must serve again within this time.


class Fault:
    """start() injects the fault and returns a description for the log. heal() undoes it."""
    alone = False
    least_nodes = 1
    took_effect = True  # start() clears it if it finds no victim, or if the cluster refuses the change.
    victims = None  # The nodes that the fault stops, cuts off or deprives of their disks. None if it may be any node.

    def __init__(self, cluster, chance, settings):
        self.cluster = cluster
        self.chance = chance
        self.settings = settings

    def some(self, leader_too=0.4):
        """Returns a random node, with a bias for the leader, or None.

        It skips paused nodes, because they would receive a command only after the healing.
        """
        leader = self.cluster.claimed_leader()
        if leader and self.chance.random() < leader_too:
            return leader
        awake = sorted((n for n in self.cluster.servers if not n.paused), key=lambda n: n.id)
        return self.chance.choice(awake) if awake else None

    def several(self):
        """Returns one node, a minority, or occasionally all nodes."""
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
