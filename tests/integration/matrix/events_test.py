"""Each context meets each event of a cluster. A client that follows MOVED sees no error, and commands run once."""
import concurrent.futures
import contextlib
import threading

import pytest

from testing import leader_changes
from testing.cluster import STEADY
from testing.resp import Client, RespError, ok
from testing.shards import key_slot
from testing.wait import wait_until

LIBRARY = "#!lua name=counter\nredis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)"
# The leader may change between the admission of this script and its write.
SLOW_SCRIPT = "for i = 1, 200 do redis.call('GET', KEYS[1]) end return redis.call('INCR', KEYS[1])"

# Each context gives a pipeline whose last command adds 1 to the counter, which is `n`.
CONTEXTS = {
    "plain": lambda key, n: [("INCR", key)],
    "pipeline": lambda key, n: [("GET", key), ("SET", key + "x", n), ("INCR", key)],
    "multi": lambda key, n: [("MULTI",), ("INCR", key), ("EXEC",)],
    "script": lambda key, n: [("EVAL", SLOW_SCRIPT, 1, key)],
    "script in multi": lambda key, n: [("MULTI",), ("EVAL", SLOW_SCRIPT, 1, key), ("EXEC",)],
    "function": lambda key, n: [("FCALL", "count", 1, key)],
    "once": lambda key, n: [("ONCE", f"{key}:{n}", 600, "INCR", key)],
    "blocked": lambda key, n: [("BLPOP", key + "q", 0.01), ("INCR", key)],
}


class Counter:
    """Counts in one context, as a cluster client does."""

    def __init__(self, shards, name):
        self.shards, self.name, self.key = shards, name, "{k}" + name
        self.count, self.broken = 0, 0
        self.client = shards.leader(0).client()

    def send(self, commands):
        """Returns the last reply, or None if the connection broke."""
        try:
            while True:
                replies = self.client.pipeline(commands)
                errors = [reply for reply in replies if isinstance(reply, RespError)]
                assert all(error.startswith(("MOVED", "EXECABORT")) for error in errors), (self.name, errors)
                if not isinstance(replies[-1], RespError):
                    return replies[-1]
                self.connect(int(errors[0].rpartition(":")[2]))
        except OSError:
            self.broken += 1
            with contextlib.suppress(OSError):
                self.connect(self.shards.clusters[0].alive()[0].port)
            return None

    def connect(self, port):
        self.client.close()
        self.client = Client(port)

    def run(self, ended):
        while not ended.is_set():
            reply = self.send(CONTEXTS[self.name](self.key, self.count))
            if reply is None:
                read = [("MULTI",), ("INCRBY", self.key, 0), ("EXEC",)]
                value, = wait_until("a node answers", lambda: self.send(read))
                assert value in (self.count, self.count + 1), self.name
                self.count = value
            else:
                self.count += 1
                assert reply in (self.count, [self.count]), self.name


def handover(shards):
    cluster = shards.clusters[0]
    for _ in range(5):
        leader_changes.depose(cluster.leader(), cluster.followers(), "transfer")


def crash(shards):
    cluster = shards.clusters[0]
    leader = cluster.leader()
    leader_changes.depose(leader, cluster.followers(), "kill")
    leader.start()


def restart(shards):
    """Restarts a follower, which knows all slots as soon as it answers."""
    follower = shards.clusters[0].followers()[0]
    follower.stop()
    follower.start(wait=False)
    slots = wait_until("it listens", lambda: follower.ask("CLUSTER", "SLOTS"), pause=0.001)
    assert sum(last - first + 1 for first, last, *_ in ok(slots)) == 16384
    assert follower.command("GET", "{k}").startswith(("MOVED", "LOADING"))
    follower.wait_ready()


def migration(shards):
    shards.migrate(0, 1, key_slot("k"), key_slot("k"))
    shards.migrate(1, 0, key_slot("k"), key_slot("k"))


@pytest.mark.parametrize("event, rounds", [
    (handover, 1), (restart, 1), (migration, 1),
    *(pytest.param(event, 3, marks=pytest.mark.slow) for event in (handover, restart, migration, crash))])
@pytest.mark.smoke
def test_an_event_during_a_command_causes_no_error(start_shards, event, rounds):
    shards = start_shards(1, 3, args=STEADY | leader_changes.OPTIONS)
    shards.add_shard(shards.new_cluster(nodes=1))
    ok(shards.admin("FUNCTION", "LOAD", LIBRARY))
    counters, ended = [Counter(shards, name) for name in CONTEXTS], threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(counters)) as pool:
        runs = [pool.submit(counter.run, ended) for counter in counters]
        try:
            for _ in range(rounds):
                event(shards)
                before = [counter.count for counter in counters]
                wait_until("all count on", lambda: all(run.done() or counter.count > count + 1
                                                       for run, counter, count in zip(runs, counters, before)))
        finally:
            ended.set()
    for run, counter in zip(runs, counters):
        run.result()
        assert event is crash or counter.broken == 0, counter.name
        assert int(shards.command("GET", counter.key)) == counter.count, counter.name
