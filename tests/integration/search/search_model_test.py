"""Random queries must agree with the brute-force model in search_model.py, whatever has happened to the keys.

Each step writes, queries at once, and only then reads the written keys with HGETALL and JSON.GET to update the model.
So the indexer gets no time to catch up, and the model need not know what a write does.
"""
import collections
import json
import time

import pytest

from search_model import FIELDS, METRICS, Aggregation, Index, Query, Stored, hash_words, random_document, random_value
from testing.cluster import STEADY, Cluster
from testing.resp import RespError, ok
from testing.server import FAULTS, REPORT_UNKNOWN
from testing.shards import ENDED, Shards, key_slot, migrate_command, migrations
from testing.suites import by_depth
from testing.wait import wait_until

GROUPS = 12  # The keys of a group share a slot, so that one command or transaction may use several of them.
PREFIXES = ("hash:", "json:", "both:", "none:")
OPTIONS = STEADY | {**FAULTS, **REPORT_UNKNOWN, "maxmemory-policy": "volatile-random"}
REFUSALS = ("LOADING", "TRYAGAIN", "CLUSTERDOWN")  # A command with such an error had no effect.
STEPS_BETWEEN_EVENTS = 15
SCRIPT = "for i = 1, #KEYS do redis.pcall('HSET', KEYS[i], 'code', ARGV[1]) end"


def refused(reply):
    return isinstance(reply, RespError) and reply.startswith(REFUSALS)


class Run:
    """The only client of `shards` clusters of `nodes` servers, which it fills with up to `keys` keys."""

    def __init__(self, chance, shards, nodes, keys):
        self.chance = chance
        self.shards = Shards(shards, nodes, args=OPTIONS).start() if shards > 1 else None
        self.clusters = self.shards.clusters if self.shards else [Cluster(OPTIONS, nodes).start()]
        self.servers = [server for cluster in self.clusters for server in cluster.servers]
        self.groups = [[f"{PREFIXES[n % len(PREFIXES)]}{{{group}}}{n}" for n in range(keys // GROUPS)]
                       for group in range(GROUPS)]
        self.indexes = [Index("hashes", "HASH", ("hash:", "both:"), chance.choice(METRICS)),
                        Index("documents", "JSON", ("json:", "both:"), chance.choice(METRICS))]
        self.data, self.connections, self.homes = {}, {}, {}
        self.counts = collections.Counter()
        self.events = [self.flood, self.expire, self.evict, self.redefine, self.restart, self.flush,
                       *([self.migrate] * 2 if self.shards else [self.swap_databases]),
                       *([self.send_snapshot] if nodes > 1 else [])]
        for index in self.indexes:
            ok(self.call(self.servers[0], *index.create_command()))

    def connection(self, server):
        if server not in self.connections:
            self.connections[server] = server.client()
        return self.connections[server]

    def disconnect(self):
        while self.connections:
            self.connections.popitem()[1].close()

    def call(self, server, *command):
        """Repeats a command without keys until it is not refused."""
        return wait_until(f"{server} accepts {command}",
                          lambda: not refused(reply := self.connection(server).command(*command)) and [reply])[0]

    def send(self, group, commands):
        """Sends a pipeline with keys of one group to a node that serves them. Repeats all of it after a refusal."""
        def attempt():
            server = self.homes.get(group[0]) or self.chance.choice(self.servers)
            replies = self.connection(server).pipeline(commands)
            for reply in replies:
                if isinstance(reply, RespError) and reply.startswith("MOVED"):
                    self.homes[group[0]] = next(s for s in self.servers if reply.endswith(f":{s.port}"))
                    return None
            return not any(map(refused, replies)) and replies
        return wait_until(f"{commands[0]} is accepted", attempt)

    def read(self, group, keys):
        replies = self.send(group, [(name, key) for key in keys for name in ("HGETALL", "JSON.GET")])
        for key, *both in zip(keys, replies[::2], replies[1::2]):
            self.data.pop(key, None)
            if stored := Stored.of(*both):
                self.data[key] = stored

    def new_query(self):
        return self.chance.choice((Query, Query, Query, Aggregation))(self.chance, self.chance.choice(self.indexes))

    def judge(self, query, reply, where):
        try:
            self.counts["queries with matches" if query.judge(reply, self.data) else "other queries"] += 1
        except AssertionError as error:
            raise AssertionError(f"{where} answers {query.command} on {query.index} wrongly: {error}") from error

    def check(self, changed, servers=None):
        """Queries each of `servers`, and judges the replies. `changed` has (group, keys) for what may have changed."""
        asked = [(query := self.new_query(), self.call(server, *query.command), server)
                 for server in servers or [self.chance.choice(self.servers)] for _ in range(3)]
        for group, keys in changed:
            self.read(group, keys)
        for each in asked:
            self.judge(*each)

    def check_all(self):
        """Judges queries on every node, and the number of documents, after any key may have changed."""
        self.check([(group, group) for group in self.groups], self.servers)
        for server in self.servers:
            for index in self.indexes:
                total = self.call(server, "FT.SEARCH", index.name, "*", "LIMIT", 0, 0)
                assert total == [len(index.documents(self.data))], f"{server} answers wrongly how many {index} has"

    def replacement(self, key):
        """Returns commands that give a key a new value, which is mostly of the type that its prefix suggests."""
        document = random_document(self.chance)
        if self.chance.random() < {"hash:": 0.9, "json:": 0.1}.get(key[:5], 0.5):
            return [("DEL", key), ("HSET", key, *hash_words(document))]
        return [("UNLINK", key), ("JSON.SET", key, "$", json.dumps(document))]

    def write(self, key, other):
        """Returns commands that change `key`, and maybe `other`. They may fail, for example with WRONGTYPE."""
        field = self.chance.choice((*FIELDS, "v"))
        value = random_value(self.chance, field)
        if key not in self.data or self.chance.random() < 0.15:
            return self.replacement(key)
        if self.chance.random() < 0.3:
            return [self.chance.choice((
                ("DEL", key), ("SET", key, "text"), ("RENAME", key, other), ("RENAMENX", key, other),
                ("COPY", key, other, "REPLACE"), ("EXPIRE", key, 100_000), ("PERSIST", key), ("PEXPIREAT", key, 1),
                ("EVAL", SCRIPT, 2, key, other, "green"), ("DEL", other) if self.shards else ("MOVE", key, 1)))]
        if self.data[key].on == "HASH":
            return [self.chance.choice((
                *[("HSET", key, *hash_words({field: value}))] * 3, ("HSETNX", key, *hash_words({field: value})),
                ("HDEL", key, field), ("HINCRBYFLOAT", key, "n", 0.5), ("HGETDEL", key, "FIELDS", 1, field),
                ("HEXPIRE", key, 100_000, "FIELDS", 1, field), ("HPEXPIREAT", key, 1, "FIELDS", 1, field)))]
        return [self.chance.choice((
            *[("JSON.SET", key, f"$.{field}", json.dumps(value))] * 3, ("JSON.DEL", key, f"$.{field}"),
            ("JSON.MERGE", key, "$", json.dumps({field: value, "code": None})), ("JSON.NUMINCRBY", key, "$.n", 0.5),
            ("JSON.ARRAPPEND", key, "$.tag", '"red"'), ("JSON.ARRPOP", key, "$.m"), ("JSON.CLEAR", key, "$.tag")))]

    def step(self):
        group = self.chance.choice(self.groups)
        keys = self.chance.sample(group, self.chance.randint(2, 5))
        commands = [command for key, other in zip(keys, keys[1:]) for command in self.write(key, other)]
        way = self.chance.choice(("alone", "transaction", "pipeline", *([] if self.shards else ["inside"])))
        query = self.new_query()
        reply = self.send(group, {"alone": commands, "transaction": [("MULTI",), *commands, ("EXEC",)],
                                  "pipeline": [*commands, query.command],
                                  "inside": [("MULTI",), *commands, query.command, ("EXEC",)]}[way])[-1]
        self.check([(group, keys)])
        if way == "pipeline":
            self.judge(query, reply, "a pipeline")
        elif way == "inside" and not refused(ok(reply)[-1]):
            self.judge(query, reply[-1], "a transaction")

    def flood(self):
        """Replaces most keys in a few transactions, which is faster than the indexer."""
        for group in self.groups:
            keys = self.chance.sample(group, len(group) * 4 // 5)
            self.send(group, [("MULTI",), *(command for key in keys for command in self.replacement(key)), ("EXEC",)])

    def expire(self):
        """Lets keys and fields expire, half of the time without anything that removes them before the queries."""
        self.on_all("DEBUG", "SET-ACTIVE-EXPIRE", self.chance.randrange(2))
        for group in self.chance.sample(self.groups, 4):
            commands = [self.chance.choice((("PEXPIRE", key, 20),
                                            ("HPEXPIRE", key, 20, "FIELDS", 2, *self.chance.sample(list(FIELDS), 2))))
                        for key in self.chance.sample(group, 6)]
            clock = f"{group[0]}:clock"  # This key expires last.
            self.send(group, [*commands, ("SET", clock, 1, "PX", 20)])
            wait_until("the time has passed", lambda: self.send(group, [("EXISTS", clock)]) == [0])
            self.check([(group, group)], self.servers)
        self.on_all("DEBUG", "SET-ACTIVE-EXPIRE", 1)

    def evict(self):
        """Lowers maxmemory until all keys with a time to live are gone."""
        for group in self.groups:
            self.send(group, [("EXPIRE", key, 100_000) for key in self.chance.sample(group, 2)])
        self.on_all("CONFIG", "SET", "maxmemory", 1)

        def evicted():
            for group in self.groups:
                self.send(group, [("SET", f"{group[0]}:pressure", 1)])
            return all(self.send(group, [("TTL", key) for key in group]).count(-1) ==
                       self.send(group, [("EXISTS", *group)])[0] for group in self.groups)
        wait_until("the keys are evicted", evicted)
        self.on_all("CONFIG", "SET", "maxmemory", 0)
        for server in self.servers:  # A node may have stopped a build, which it now repeats.
            for index in self.indexes:
                wait_until("queries work again", lambda: isinstance(
                    self.call(server, "FT.SEARCH", index.name, "*", "LIMIT", 0, 0), list))

    def on_all(self, *command):
        for server in self.servers:
            ok(self.call(server, *command))

    def redefine(self):
        index = self.chance.choice(self.indexes)
        doomed = index.documents(self.data) if self.chance.random() < 0.3 else {}
        ok(self.call(self.chance.choice(self.servers), "FT.DROPINDEX", index.name, *(["DD"] if doomed else [])))
        index.metric = self.chance.choice(METRICS)
        ok(self.call(self.chance.choice(self.servers), *index.create_command()))
        if doomed:
            others = {key for key, stored in self.data.items()
                      if stored.on != index.on or not key.startswith(index.prefixes)}
            self.check_all()
            assert not doomed.keys() & self.data.keys() and others <= self.data.keys()
            self.flood()

    def flush(self):
        self.await_migrations()
        for cluster in self.clusters:
            ok(self.call(cluster.leader(), "FLUSHALL"))
        for index in [] if self.shards else self.indexes:  # Shards keep their definitions.
            ok(self.call(self.servers[0], *index.create_command()))
        self.check_all()
        self.flood()

    def swap_databases(self):
        ok(self.call(self.servers[0], "SWAPDB", 0, 1))
        self.check_all()
        ok(self.call(self.servers[0], "SWAPDB", 0, 1))

    def restart(self):
        cluster = self.chance.choice(self.clusters)
        server = self.chance.choice(cluster.servers)
        self.disconnect()
        self.chance.choice((server.kill, server.stop))()
        server.start()
        cluster.wait_serving()

    def send_snapshot(self):
        """A running follower misses writes and a new definition, and then gets them as a snapshot."""
        cluster = self.chance.choice(self.clusters)
        leader, follower = cluster.leader(), self.chance.choice(cluster.followers())
        self.await_migrations()
        ok(follower.command("FAULT.INJECT", "partition"))
        self.servers.remove(follower)
        self.redefine()
        self.flood()
        last = leader.status()["last_index"]
        wait_until("the leader has dropped the entries",
                   lambda: leader.ask("RAFT.CHECKPOINT") == "OK" and leader.status()["first_index"] > last, pause=0.1)
        self.disconnect()
        ok(follower.command("FAULT.CLEAR"))
        self.servers.append(follower)
        cluster.wait_serving()

    def await_migrations(self):
        for cluster in self.clusters if self.shards else ():
            wait_until("the migrations have ended",
                       lambda: all(entry["state"] in ENDED for entry in migrations(cluster.leader())))

    def migrate(self):
        """Moves the slot of a group to another shard, and takes steps until it has arrived."""
        self.await_migrations()
        self.shards.await_agreement()
        key = self.chance.choice(self.groups)[0]
        source = self.shards.owner(key)
        target = self.chance.choice([i for i in range(len(self.clusters)) if i != source])
        ok(self.shards.admin(*migrate_command(self.shards.leader(target), key_slot(key), key_slot(key)), index=source))
        wait_until("the slot has moved", lambda: self.step() or self.shards.owner(key) == target, pause=0.05)

    def play(self, seconds=0):
        """Runs every event once, in a random order, and repeats that until `seconds` have passed."""
        end = time.monotonic() + seconds
        self.flood()
        self.check_all()
        while True:
            for event in self.chance.sample(self.events, len(self.events)):
                print(event.__name__, end=" ", flush=True)
                event()
                self.check_all()
                for _ in range(STEPS_BETWEEN_EVENTS):
                    self.step()
            if time.monotonic() > end:
                break
        self.disconnect()
        print(dict(self.counts))
        assert self.counts["queries with matches"] > self.counts["other queries"]


@pytest.mark.parametrize("shards, nodes", [(1, 1), (3, 1), pytest.param(1, 3, marks=pytest.mark.slow),
                                           pytest.param(2, 3, marks=pytest.mark.slow)])
def test_queries_agree_with_the_model(chance, shards, nodes):
    Run(chance, shards, nodes, keys=180).play()


@pytest.mark.slow
def test_the_model_notices_a_stale_index(chance):
    run = Run(chance, shards=1, nodes=1, keys=180)
    run.flood()
    run.check_all()
    ok(run.servers[0].command("FAULT.INJECT", "stale-index"))
    with pytest.raises(AssertionError, match="wrongly"):
        for _ in range(500):
            run.step()


@pytest.mark.suite("consensus")
@pytest.mark.parametrize("keys", [180, 12_000])  # With the larger number, a flood exceeds what a query takes on itself.
@pytest.mark.parametrize("shards, nodes", [(1, 1), (1, 3), (3, 3)])
def test_queries_agree_with_the_model_for_long(chance, pytestconfig, shards, nodes, keys):
    Run(chance, shards, nodes, keys).play(pytestconfig.option.seconds or by_depth(15, 60))
