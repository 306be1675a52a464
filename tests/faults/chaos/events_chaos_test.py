"""Clients write keys while a nemesis injects faults. The stream of a rule must have each event exactly once, in order.

Each write creates a key of its own, so the final keys tell which writes with an unknown outcome have taken effect.
"""
import collections
import contextlib
import itertools
import random
import threading
import time

import pytest

from runs import chosen_faults, start_under_nemesis
from testing.events import add_rule, events_in
from testing.resp import RespError, ok
from testing.suites import by_depth, slow, smoke
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.probed

WRITERS = 6
PAUSE_SECONDS = 0.02


class WrongEvents(AssertionError):
    """An event is missing, repeated or out of order."""


def write_commands(writer, number):
    """The second key expires soon, and has the same fate as the first one."""
    key = f"{{{writer}}}k:{number}"
    if number % 2:
        return [("MULTI",), ("SET", key, 1), ("SET", f"{key}:brief", 1, "PX", 50), ("EXEC",)]
    return [("EVAL", "redis.call('SET', KEYS[1], 1) return redis.call('SET', KEYS[2], 1, 'PX', 50)", 2, key,
             f"{key}:brief")]


class EventsRun:
    def __init__(self, seed, shards, nodes, **faults):
        self.seed = seed
        self.nodes, self.nemesis, self.mover = start_under_nemesis(seed, shards, nodes, **faults)
        self.stop = self.mover.stop if self.mover else threading.Event()
        self.acknowledged = [[] for _ in range(WRITERS)]
        for writer in range(WRITERS):
            add_rule(self.send, f"{{{writer}}}log", f"{{{writer}}}k:", "set,expired")

    def send(self, *command):
        return (self.nodes.command if self.mover else self.nodes.wait_serving().command)(*command)

    def write(self, writer):
        chance, numbers, moved = random.Random(f"{self.seed}-{writer}"), itertools.count(), ""
        while not self.stop.wait(PAUSE_SECONDS):
            # A node is down, or a fault changes the members meanwhile.
            with contextlib.suppress(OSError, RuntimeError):
                servers = self.nodes.servers
                server = next((s for s in servers if moved.endswith(f":{s.port}")), chance.choice(servers))
                moved = ""
                with server.client(2) as client:
                    while not moved and not self.stop.wait(PAUSE_SECONDS):
                        replies = client.pipeline(write_commands(writer, number := next(numbers)))
                        moved = next((reply for reply in replies if isinstance(reply, RespError)), "")
                        if not moved:
                            self.acknowledged[writer].append(number)

    def judge(self, writer):
        def keys():
            script = "return redis.call('KEYS', ARGV[1])"
            found = [key.decode() for key in ok(self.send("EVAL_RO", script, 1, f"{{{writer}}}", f"{{{writer}}}k:*"))]
            return not any(key.endswith("brief") for key in found) and found
        kept = wait_until("the brief keys have expired", keys)
        stream = f"{{{writer}}}log"
        with contextlib.suppress(TimeoutError):  # The checks below say what is missing.
            wait_until("their events are there", lambda: self.send("XLEN", stream) >= 3 * len(kept), 5)
        events = events_in(self.send, stream)
        by_key = collections.defaultdict(list)
        for _, name, key in events:
            by_key[key].append(name)
        wanted = {key: ["set"] for key in kept} | {f"{key}:brief": ["set", "expired"] for key in kept}
        acknowledged = set(self.acknowledged[writer])
        order = [int(key.split(":")[1]) for _, _, key in events if not key.endswith("brief")]
        if by_key != wanted:
            raise WrongEvents({key: by_key.get(key) for key in {*wanted,
                                                                *by_key} if by_key.get(key) != wanted.get(key)})
        if [seq for seq, _, _ in events] != list(range(1, len(events) + 1)):
            raise WrongEvents(f"the sequence of {stream} has a gap")
        if [number for number in order if number in acknowledged] != self.acknowledged[writer]:
            raise WrongEvents(f"{stream} lacks acknowledged writes, or has them in another order")
        return len(events)

    def check(self, seconds, afterwards=lambda: None):
        threads = [threading.Thread(target=self.write, args=[writer]) for writer in range(WRITERS)]
        threads += [self.mover] if self.mover else []
        for thread in threads:
            thread.start()
        try:
            begin = time.monotonic()
            while time.monotonic() < begin + seconds:
                self.nemesis.round(lambda text: print(f"{time.monotonic() - begin:7.1f} s  {text}", flush=True))
            before = list(map(len, self.acknowledged))
            wait_until("all write again",
                       lambda: all(len(now) > then + 3 for now, then in zip(self.acknowledged, before)))
        finally:
            self.stop.set()
            join_all(threads)
        afterwards()
        print(f"events: {sum(map(self.judge, range(WRITERS)))}; faults: {dict(self.nemesis.count)}")
        assert not self.mover or "success" in self.mover.states.values()


@pytest.mark.parametrize("shards, nodes, seconds", [smoke(1, 3, 1), slow(1, 3, 15), slow(2, 3, 15)])
def test_each_event_is_there_once(seed, shards, nodes, seconds):
    EventsRun(seed, shards, nodes).check(seconds)


@pytest.mark.slow
def test_an_omission_is_noticed(seed):
    run = EventsRun(seed, shards=1, nodes=1)
    with pytest.raises(WrongEvents):
        run.check(0, lambda: run.send("XDEL", "{0}log", run.send("XRANGE", "{0}log", "-", "+")[2][0]))


@pytest.mark.suite("consensus")
def test_each_event_of_a_long_run_is_there_once(seed, pytestconfig):
    option = pytestconfig.option
    seconds = option.seconds or by_depth(45, 600)
    EventsRun(seed, option.shards, option.nodes, **chosen_faults(option)).check(seconds)
