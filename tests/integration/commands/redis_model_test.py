"""Sends the same random commands on streams and hash fields to Kiwi and to Redis 8.8.

After each command, the test compares the reply, the events, the blocked clients that were served, and the data.
The functions below accept the deliberate differences, which docs/decisions/096-one-primary.md explains.
"""
import random
import re

import pytest

from testing import paths, redis_diff, replication
from testing.command_generator import CONSUMERS, GROUPS, STREAM_KEYS, Generator
from testing.redis_diff import Client, Error
from testing.wait import wait_until

pytestmark = pytest.mark.suite("compatibility")

OPTIONS = {"notify-keyspace-events": "KSAn", "stream-node-max-entries": 7}
FUTURE_S = 4102444800
HASH_KEYS = ["h0", "h1"]
FIELDS = "abcd"
WAITERS = 3
ROUNDS, STEPS = 20, 500


class Side:
    """One server, with a client for commands, a subscriber, and clients that block."""

    def __init__(self, server):
        self.server = server
        self.client, self.listener, *self.waiters = (Client(server.port, 2) for _ in range(2 + WAITERS))
        self.listener.call("PSUBSCRIBE", "*")
        self.waiter_ids = [waiter.call("CLIENT", "ID") for waiter in self.waiters]

    def events(self):
        """Returns the channel and the text of each event since the last call."""
        self.client.call("PUBLISH", "end", "")
        messages = iter(lambda: self.listener.read()[2:], [b"end", b""])
        return [(channel.decode(), text.decode()) for channel, text in messages]

    def blocked(self):
        return int(re.search(rb"blocked_clients:(\d+)", self.client.call("INFO", "clients"))[1])


def stream_command(generator):
    one, some, entry = generator.one, generator.some, generator.stream_id
    key, group, consumer = one(*STREAM_KEYS), one(*GROUPS), one(*CONSUMERS)
    ids = some(entry)
    listed, references = [b"IDS", b"%d" % len(ids), *ids], one([], [b"KEEPREF"], [b"DELREF"], [b"ACKED"])
    if generator.chance(0.75):
        args = generator.streams()
        # For XAUTOCLAIM, Redis allocates as much as COUNT says, and fails.
        return [b"2" if args[0] == b"XAUTOCLAIM" and arg.startswith(b"9223") else arg for arg in args]
    # With ACKED, Redis stops after the first block that the limit does not cover entirely. Kiwi is exact.
    length = 0 if references == [b"ACKED"] else generator.random.randrange(20)
    claim = [b"COUNT", b"2", b"CLAIM", b"900000000"]
    return one([b"XNACK", key, group, one(b"SILENT", b"FAIL", b"FATAL"), *listed, *one([], [b"FORCE"])],
               [b"XDELEX", key, *references, *listed], [b"XACKDEL", key, group, *references, *listed],
               [b"XTRIM", key, b"MAXLEN", b"%d" % length, *references], [b"XREAD", b"STREAMS", key, b"+"],
               [b"XREADGROUP", b"GROUP", group, consumer, *claim, b"STREAMS", key, b">"])


def in_one_order(args, step):
    """CLAIM returns entries with equal delivery times by id in Kiwi, and in the order of their delivery in Redis.

    So an XCLAIM with TIME gets a time of its own, before all earlier ones, and ascending ids.
    """
    if args[0] != b"XCLAIM" or args[-2] != b"TIME":
        return args
    ids = sorted(args[5:-2], key=lambda entry: [int(number) for number in re.findall(rb"\d+", entry)])
    return [*args[:5], *ids, b"TIME", b"%d" % (ROUNDS * STEPS - step)]


def blocking_command(chance, claim):
    """Most clients wait for the same group, so that their order matters."""
    key, group, consumer = (chance.choice(names).decode() for names in (STREAM_KEYS[:3], GROUPS, CONSUMERS))
    options = chance.choice(["", "COUNT 1", "NOACK"]) + (" CLAIM 900000000" if claim else "")
    grouped = f"XREADGROUP GROUP {group} {consumer} BLOCK 0 {options} STREAMS {key} >"
    return (grouped if chance.random() < 0.9 else f"XREAD BLOCK 0 STREAMS {key} $").encode().split()


def field_command(chance):
    def one(*choices):
        return chance.choice(choices)
    key, names = one(*HASH_KEYS), chance.sample(FIELDS, chance.randint(1, 3))
    fields = f"FIELDS {len(names)} {' '.join(names)}"
    pairs = " ".join(f"{name} {chance.randrange(9)}" for name in names)
    at = one(1, *range(FUTURE_S, FUTURE_S + 4))
    return one(f"HSET {key} {pairs}", f"HSETNX {key} {names[0]} 1", f"HDEL {key} {' '.join(names)}", f"HLEN {key}",
               f"HINCRBY {key} {names[0]} 2", f"HINCRBYFLOAT {key} {names[0]} 1", f"HPERSIST {key} {fields}",
               *[f"HEXPIREAT {key} {at} {one('', 'NX', 'XX', 'GT', 'LT')} {fields}"] * 3, f"HGETDEL {key} {fields}",
               f"HGETEX {key} {one('', 'PERSIST', f'EXAT {at}')} {fields}", f"HEXPIRETIME {key} {fields}",
               f"HSETEX {key} {one('', 'FNX', 'FXX')} {one('', 'KEEPTTL', f'EXAT {at}')} FIELDS {len(names)} {pairs}",
               f"COPY {key} {one(*HASH_KEYS)} REPLACE", f"RENAME {key} {one(*HASH_KEYS)}").encode().split()


def comparable(args, reply):
    if isinstance(reply, Error):
        return reply.split()[0]  # Kiwi has the wording of Valkey.
    if args[0] == b"XPENDING" and reply and isinstance(reply[0], list):
        return [row[:2] + row[3:] for row in reply]
    if args[0] == b"XINFO":
        reply = replication.without_fields(reply, b"nacked-count", *replication.PRODUCER_FIELDS)
    return redis_diff.without_times(reply)


def with_bounded_lag(ours, theirs, length, before=None):
    """Returns Redis's reply, with Kiwi's lag wherever that of Redis is negative or exceeds the stream's length."""
    if isinstance(ours, list) and isinstance(theirs, list) and len(ours) == len(theirs):
        return [with_bounded_lag(ours[i], part, length, i and theirs[i - 1]) for i, part in enumerate(theirs)]
    impossible = before == b"lag" and theirs is not None and not 0 <= theirs <= length
    return ours if impossible and ours in (None, 0, length) else theirs


def comparable_events(args, events):
    """For a time in the past, Kiwi raises hexpired as Valkey does, and no `new` for a key that never shows."""
    if args[0] == b"HSETEX" and b"EXAT 1 " in b" ".join(args):
        events = [event for event in events if event[1].partition("|")[0] not in ("hexpire", "new")]
    return [(channel, text.replace("hexpired", "hdel")) for channel, text in events]


class Model:
    def __init__(self, kiwi, redis, seed):
        self.sides = self.kiwi, self.redis = Side(kiwi), Side(redis)
        self.chance, self.generator = random.Random(seed), Generator(seed)
        self.waiting = {}  # The command of each blocked client, by its number.
        self.history = []

    def check(self, what, ours, theirs):
        assert ours == theirs, f"{what} differs after {self.history[-8:]}"

    def call(self, *args):
        ours, theirs = (comparable(args, side.client.call(*args)) for side in self.sides)
        if args[0] == b"XINFO" and ours != theirs:
            theirs = with_bounded_lag(ours, theirs, self.redis.client.call("XLEN", args[2]))
        self.check(args, ours, theirs)

    def align_deleted_id(self, key):
        """A trim with ACKED can leave gaps. Only Kiwi records them in max-deleted-entry-id, as XDEL does."""
        if not isinstance(reply := self.kiwi.client.call("XINFO", "STREAM", key), Error):
            stream = redis_diff.fields(reply)
            self.call(b"XSETID", key, stream[b"last-generated-id"], "MAXDELETEDID", stream[b"max-deleted-entry-id"])

    def block(self, number, args):
        self.waiting[number] = args
        for side in self.sides:
            side.waiters[number].send([args])
            wait_until("it waits or has its reply",
                       lambda: side.waiters[number].has_reply() or side.blocked() == len(self.waiting), pause=0.001)

    def compare_waiters(self):
        # Redis serves blocked clients before it reads the next command.
        left = self.redis.blocked()
        wait_until("Redis has replied",
                   lambda: sum(not self.redis.waiters[i].has_reply() for i in self.waiting) == left)
        for number in [number for number in self.waiting if self.redis.waiters[number].has_reply()]:
            args = self.waiting.pop(number)
            theirs = comparable(args, self.redis.waiters[number].read())
            wait_until(f"Kiwi answers {args} with {theirs} after {self.history[-8:]}",
                       self.kiwi.waiters[number].has_reply, pause=0.001)
            self.check(args, comparable(args, self.kiwi.waiters[number].read()), theirs)
        self.check("the number of blocked clients", self.kiwi.blocked(), left)

    def compare_events(self):
        self.check("the list of events", *(comparable_events(self.history[-1], side.events()) for side in self.sides))

    def compare_data(self):
        for key in sorted(set(STREAM_KEYS)):
            self.call(b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0")
        for key in HASH_KEYS:
            self.call(b"HMGET", key, *FIELDS)
            self.call(b"HPEXPIRETIME", key, "FIELDS", len(FIELDS), *FIELDS)

    def expire_fields(self):
        """Lets fields expire, and waits until each server has removed them by itself."""
        key, names = self.chance.choice(HASH_KEYS), self.chance.sample(FIELDS, self.chance.randint(1, 4))
        self.history.append([b"HPEXPIRE", key, 10, "FIELDS", len(names), *names])
        events = []
        for side in self.sides:
            expiring = 1 in side.client.call(*self.history[-1])
            seen = side.events()
            wait_until("the fields expire",
                       lambda: seen.extend(side.events()) or not expiring or "hexpired" in str(seen))
            side.client.call("EXISTS", key)  # This waits until the removal has raised all its events.
            events.append([(channel, sorted(re.split("[|,]", text))) for channel, text in seen + side.events()])
        self.check("the list of events", *events)

    def unblock_all(self):
        for side in self.sides:
            for number in self.waiting:
                side.client.call("CLIENT", "UNBLOCK", side.waiter_ids[number])
        self.compare_waiters()

    def step(self):
        idle = [number for number in range(WAITERS) if number not in self.waiting]
        dice = self.chance.random()
        if dice < 0.1 and idle:
            # Kiwi keeps no order between clients that wait with CLAIM and those that wait without it.
            claim = any(b"CLAIM" in args for args in self.waiting.values()) if self.waiting else dice < 0.05
            self.history.append(blocking_command(self.chance, claim))
            self.block(idle[0], self.history[-1])
        elif dice > 0.995:
            self.expire_fields()
        else:
            args = field_command(self.chance) if dice < 0.35 else stream_command(self.generator)
            args = in_one_order(args, len(self.history))
            # Redis's blocked clients notice these changes whenever the key is next signalled. Kiwi's notice a new
            # position at once, and an aged entry or their deleted consumer only when they are woken.
            if args[1] in (b"SETID", b"DELCONSUMER") or args[0] == b"XCLAIM" and {b"IDLE", b"TIME"} & set(args):
                self.unblock_all()
            self.history.append(args)
            self.call(*args)
            if args[0] == b"XTRIM" and b"ACKED" in args:
                self.align_deleted_id(args[1])
        self.compare_waiters()
        self.compare_events()
        self.compare_data()


def test_streams_and_hash_fields_agree_with_redis(start_node, start_reference, seed):
    redis = start_reference(OPTIONS, binary=paths.peer("redis"))
    model = Model(start_node(OPTIONS | {"raft.fsync": "no"}), redis, seed)
    for _ in range(ROUNDS):
        for _ in range(STEPS):
            model.step()
        model.call(b"FLUSHALL")
        model.compare_waiters()
