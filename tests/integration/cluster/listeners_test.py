"""The log orders every event, and a listener gets all of them or loses its connection."""
import collections

import pytest

from testing.cluster import ELECTION, STEADY
from testing.contexts import in_multi
from testing.resp import encode, info, ok, unanswered
from testing.server import FAULTS, NO_DISK, SHORT_LOG
from testing.wait import wait_until

# With these timeouts, a busy machine causes no election, fails no request and closes no listener.
PATIENT = {ELECTION: 20_000, **FAULTS, "raft.leader-wait-ms": 60_000}


@pytest.fixture
def nodes(start_cluster):
    """Three nodes without disks. The leader comes first."""
    return leader_first(start_cluster(PATIENT | NO_DISK))


@pytest.fixture
def forgetful_nodes(start_cluster):
    """Three nodes whose leader soon drops the entries that a silent follower lacks."""
    return leader_first(start_cluster(PATIENT | STEADY | NO_DISK | SHORT_LOG))


def leader_first(cluster):
    leader = cluster.wait_serving()
    return [leader, *(node for node in cluster.servers if node is not leader)]


def subscribe(node):
    client = node.client()
    assert client.command("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    return client


def messages(subscriber, publisher):
    """Publishes a last message, and returns those that the subscriber gets before it."""
    ok(publisher.command("PUBLISH", "news", "end"))
    return list(iter(lambda: subscriber.read()[2], b"end"))


def wait_blocked(node, count):
    with node.client() as client:
        wait_until(f"{node} has {count} blocked clients",
                   lambda: int(info(client, "clients")["blocked_clients"]) == count)


def block(node, *command, count=1):
    """Returns `count` clients that wait in the command. The node must have no other blocked clients."""
    clients = [node.client() for _ in range(count)]
    for client in clients:
        client.send(encode(*command))
    wait_blocked(node, count)
    return clients


def settle(node):
    """Waits until the node has applied all acknowledged writes, and then the pops that they made it propose."""
    for _ in range(2):
        ok(node.command("INCR", "settled"))


def drop_log(leader):
    """Writes until the leader has dropped its current entries."""
    last = leader.status()["last_index"]
    wait_until("the log is compacted",
               lambda: ok(leader.command("SET", "filler", "x" * 200_000)) and leader.status()["first_index"] > last,
               pause=0.05)


def assert_closed(client):
    with pytest.raises(ConnectionError):
        while True:
            client.read()


@pytest.mark.smoke
def test_frozen_follower_loses_no_job(forgetful_nodes):
    leader, follower, _ = forgetful_nodes
    workers = block(follower, "BLPOP", "jobs", 0, count=20)
    follower.pause()
    with leader.client() as producer:
        assert producer.command("RPUSH", "jobs", *range(20)) == 20
        # The follower finds the jobs and their commit in its socket, but the large values do not all fit.
        for value in [1] * 5 + ["x" * 1_000_000] * 18:
            ok(producer.command("SET", "filler", value))
    drop_log(leader)
    follower.resume()

    jobs = []
    for worker in workers:
        try:
            jobs.append(ok(worker.read())[1])
        except ConnectionError:
            pass
    settle(follower)
    assert sorted(map(int, jobs + leader.command("LRANGE", "jobs", 0, -1))) == list(range(20))


def test_snapshot_disconnects_subscribers(forgetful_nodes):
    leader, follower, _ = forgetful_nodes
    subscriber = subscribe(follower)
    ok(follower.command("FAULT.INJECT", "partition"))
    ok(leader.command("PUBLISH", "news", "missed"))
    drop_log(leader)
    ok(follower.command("FAULT.CLEAR"))
    wait_until("the follower has caught up", lambda: follower.ask("EXISTS", "filler") == 1)
    with pytest.raises(ConnectionError):
        messages(subscriber, follower)


def test_publish_survives_broken_link_between_followers(nodes):
    leader, one, other = nodes
    subscriber = subscribe(other)
    for source, target in ((one, other), (other, one)):
        ok(one.command("FAULT.INJECT", "partition", "from", source.id, "to", target.id))
    with subscribe(other):
        wait_until("the leader relays the count", lambda: one.command("PUBSUB", "NUMSUB", "news")[1] == 2)
        assert one.command("PUBLISH", "news", "across") == 2
    assert messages(subscriber, leader) == [b"across"]
    other.kill()
    wait_until("the count is forgotten", lambda: one.command("PUBLISH", "news", "unheard") == 0)


def test_transaction_publishes_though_its_node_dies(nodes):
    leader, follower, _ = nodes
    subscriber = subscribe(leader)
    with follower.client() as writer:
        ok(writer.command("GET", "order"))
        # The delay lets the follower die before it learns of the commit.
        ok(leader.command("FAULT.INJECT", "delay", 500, "from", leader.id, "to", follower.id))
        writer.send(b"".join(encode(*call) for call in in_multi(("SET", "order", 1), ("PUBLISH", "news", "stored"))))
        wait_until("the transaction is committed", lambda: leader.ask("EXISTS", "order") == 1)
        follower.kill()
    assert messages(subscriber, leader) == [b"stored"]


@pytest.mark.smoke
def test_subscribers_see_one_order(nodes):
    subscribers, publishers = [subscribe(node) for node in nodes], [node.client() for node in nodes]
    sent = []
    for _ in range(50):
        for publisher in publishers:
            sent.append(b"%d" % len(sent))
            publisher.send(encode("PUBLISH", "news", sent[-1]))
        for publisher in publishers:
            ok(publisher.read())
    first, *others = [[subscriber.read()[2] for _ in sent] for subscriber in subscribers]
    assert sorted(first, key=int) == sent
    assert others == [first, first]


def test_subscription_is_ordered_with_acknowledged_messages(nodes):
    leader, follower, _ = nodes
    ok(leader.command("FAULT.INJECT", "delay", 100, "from", leader.id, "to", follower.id))
    with follower.client() as subscriber:
        ok(subscriber.command("PING"))
        ok(leader.command("PUBLISH", "news", "before"))
        assert subscriber.command("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
        ok(leader.command("PUBLISH", "news", "during"))
        assert subscriber.command("UNSUBSCRIBE") == [b"message", b"news", b"during"]
        assert subscriber.read() == [b"unsubscribe", b"news", 0]


def test_replay_delivers_no_old_message(start_cluster):
    leader, follower, _ = leader_first(start_cluster(PATIENT))
    old = [("PUBLISH", "news", "old"), ("EVAL", "redis.call('INCR', 'n') redis.call('PUBLISH', 'news', 'old')", 0)]
    with leader.client() as publisher:
        publisher.pipeline(old * 100)
        settle(follower)
        follower.kill()
        publisher.pipeline(old * 100)
    ok(leader.command("FAULT.INJECT", "delay", 50, "from", leader.id, "to", follower.id))
    with follower.start().client() as subscriber:
        wait_until("the follower accepts a subscriber",
                   lambda: subscriber.command("SUBSCRIBE", "news") == [b"subscribe", b"news", 1])
        assert messages(subscriber, leader) == []


def test_failed_disk_disconnects_listeners(start_cluster):
    leader, follower, _ = leader_first(start_cluster(STEADY | FAULTS | {"raft.leader-wait-ms": 3000}))
    subscriber, cache = subscribe(follower), follower.client()
    for reply in cache.pipeline([("HELLO", 3), ("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "price")]):
        ok(reply)
    worker, = block(follower, "BLPOP", "jobs", 0)
    ok(follower.command("FAULT.INJECT", "fsync-error"))
    wait_until("the follower's disk has failed",
               lambda: leader.ask("INCR", "traffic") and follower.status().get("storage_error"))
    for client in (subscriber, cache, worker):
        assert_closed(client)


def test_consumer_group_wakes_with_few_commits(start_node):
    node, count = start_node(NO_DISK), 40
    ok(node.command("XGROUP", "CREATE", "jobs", "group", "$", "MKSTREAM"))

    def commits():
        consumers = block(node, "XREADGROUP", "GROUP", "group", "consumer", "COUNT", 1, "BLOCK", 0, "STREAMS", "jobs",
                          ">", count=count)
        before = node.status()["last_index"]
        with node.client() as producer:
            ids = producer.pipeline(in_multi(*[("XADD", "jobs", "*", "job", 1)] * count))[-1]
        assert sorted(consumer.read()[0][1][0][0] for consumer in consumers) == sorted(ids)
        return node.status()["last_index"] - before
    # Reads that are proposed together may still be spread over several entries, depending on the scheduler.
    wait_until("a burst takes far fewer commits than it has consumers", lambda: commits() <= count // 2)


class Race:
    """One worker on each of `nodes` waits for a job. The first node leads, so its worker would always be first."""

    def __init__(self, nodes):
        self.nodes = nodes
        ok(nodes[0].command("FAULT.INJECT", "delay", 5))
        self.workers = {node: block(node, "BLPOP", "jobs", 0)[0] for node in nodes}

    def run(self):
        """Pushes one job, and returns the node whose worker gets it. All workers then wait again."""
        ok(self.nodes[0].command("RPUSH", "jobs", "job"))
        winner, = wait_until("a worker has the job",
                             lambda: [node for node in self.nodes if not unanswered(self.workers[node])])
        assert self.workers[winner].read() == [b"jobs", b"job"]
        self.workers[winner].send(encode("BLPOP", "jobs", 0))
        for node in self.nodes:
            settle(node)
            wait_blocked(node, 1)
        return winner


def test_workers_on_all_nodes_take_turns(nodes):
    race, winners = Race(nodes), collections.deque(maxlen=6)

    def fair():
        winners.append(race.run())
        return all(winners.count(node) == 2 for node in nodes)
    # A node loses its turn if it is slow to take it, so a busy machine may need many rounds.
    wait_until("each worker has two of the last six jobs", fair, seconds=180, pause=0)


def test_turn_of_dead_node_costs_no_job(nodes):
    leader, follower, _ = nodes
    race = Race([leader, follower])
    wait_until("the follower has lost a race, and so has the next turn", lambda: race.run() is leader)
    follower.kill()
    ok(leader.command("RPUSH", "jobs", "next"))
    assert race.workers[leader].read() == [b"jobs", b"next"]


def test_blocked_move_gets_no_wrongtype(nodes):
    leader, follower, _ = nodes
    mover, = block(follower, "BLMOVE", "source", "target", "LEFT", "RIGHT", 0)
    # The delay lets the source become a string before the follower's move reaches the log.
    ok(leader.command("FAULT.INJECT", "delay", 50, "from", follower.id, "to", leader.id))
    push = ("RPUSH", "source", "job")
    with leader.client() as producer:
        ok(producer.command(*push))
        ok(producer.command("SET", "source", "closed"))
        settle(follower)
        producer.pipeline([("DEL", "source"), push])
    assert mover.read() == b"job"
