"""The clients of listener_chaos_test.py. Each records events as lines of JSON, which listener_checks.py describes.

A role takes its connections from a client of workload.py, so it moves between the nodes and follows the slots in the
same way. Elements, messages and lock tokens are numbers that no client uses twice.
"""
import json
import select
import time

from testing.resp import TIMEOUT_SECONDS, Push, RespError, as_dict, encode, unanswered
from workload import Unanswered, least_life_us, now_us, outcome_of

TAGS = "abcd"  # The hash tags of shard channels, cached keys and locks.
EVENTS = "__keyspace@0__:"
OPTIONS = {"notify-keyspace-events": "K$"}
# Runs the commands that ARGV holds as JSON, and returns their replies.
SCRIPT = """local replies = {}
for i, command in ipairs(cjson.decode(ARGV[1])) do replies[i] = redis.call(unpack(command)) end
return replies"""
IF_OWNER = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3)) or 0"


def numbers(words):
    return [int(word) for word in words]


def queue_names(epoch, lanes=("one", "two", "lone")):
    """The queues of the lane "lone" last for six epochs, because their workers wait long."""
    return [f"{{{kind}:{epoch // 6 if lane == 'lone' else epoch}:{lane}}}"
            for kind in ("list", "zset", "stream") for lane in lanes]


def list_groups(epoch):
    return [f"lists:{epoch}:{group}" for group in range(2)]


class Role:
    """step() does one operation, or lives through one subscription. It raises OSError only if it has sent nothing."""

    def __init__(self, client, stop):
        self.client, self.stop = client, stop
        self.chance, self.settings = client.chance, client.settings
        self.sharded = self.settings.get("sharded", False)
        self.serial = 0
        self.port = self.start = self.end = None  # The node and the times of the latest request.

    def fresh(self):
        self.serial += 1
        return self.serial * 100 + self.client.recorder.client_id

    def connect(self, key, reads=False, patient=False):
        """A patient client outlasts every fault, because a client that leaves is promised nothing."""
        self.client.connect(key, reads)
        self.port = self.client.connection.sock.getpeername()[1]
        if patient:
            self.client.connection.sock.settimeout(TIMEOUT_SECONDS)

    def send(self, *commands):
        """Sends a pipeline, and returns (outcome, reply) for each command."""
        self.start = now_us()
        try:
            replies = self.client.exchange(*commands)
        except Unanswered:
            return [("unknown", None)] * len(commands)
        finally:
            self.end = now_us()
        return [(outcome_of(self.client.result(reply, lambda _: "OK")), reply) for reply in replies]

    def transaction(self, commands):
        """Returns the outcome of EXEC and its reply. A refused MULTI must not let the commands run by themselves."""
        if self.send(("MULTI",))[0][0] != "answered":
            return "refused", None
        outcome, replies = self.send(*commands, ("EXEC",))[-1]
        if outcome != "answered":
            self.client.abandon()
        return outcome, replies

    def atomically(self, keys, commands):
        """Runs the commands in a transaction or a script, and returns the outcome and their replies."""
        if self.chance.random() < 0.6:
            return self.transaction(commands)
        return self.send(("EVAL", SCRIPT, len(keys), *keys, json.dumps([list(map(str, c)) for c in commands])))[0]

    def send_somehow(self, key, commands):
        """Sends the commands as a pipeline or atomically, and returns the outcome of each."""
        if self.chance.random() < 0.5:
            return [outcome for outcome, _ in self.send(*commands)]
        outcome, replies = self.atomically([key], commands)
        if outcome == "refused" and "@user_script" in str(replies):
            outcome = "unknown"  # A script is not rolled back, so it may have published before a write was refused.
        if outcome != "answered":
            return [outcome] * len(commands)
        return ["refused" if isinstance(reply, RespError) else outcome for reply in replies]

    def record(self, kind, key, outcome, **fields):
        """Records the latest request, and returns true if it was answered."""
        event = {"kind": kind, "key": key, "outcome": outcome, "port": self.port, "start": self.start, "end": self.end}
        self.client.recorder.out.write(json.dumps(event | fields) + "\n")
        if not self.stop.is_set():  # The last waits would look like a gap in the service.
            self.client.recorder.count(outcome, self.end)
        return outcome == "answered"


class Producer(Role):
    """Fills the queues. A queue of lists or sorted sets has two keys, and moves go to a third one."""

    def step(self):
        if self.chance.random() < 0.05:
            return self.inspect(self.chance.choice(queue_names(max(0, self.client.epoch() - 1))))
        queue = self.chance.choice(queue_names(self.client.epoch()))
        elements = [self.fresh() for _ in range(self.chance.randint(1, 3))]
        key = queue if "stream" in queue else queue + self.chance.choice("ab")
        push = (("XADD", key, "*", "job") if "stream" in queue else
                ("ZADD", key, self.chance.randrange(9)) if "zset" in queue else ("RPUSH", key))
        self.connect(queue)
        for element, outcome in zip(elements, self.send_somehow(key, [(*push, element) for element in elements])):
            self.record("push", queue, outcome, element=element)

    def inspect(self, queue):
        """Records the elements that wait in the queue, and those that it holds for workers."""
        self.connect(queue, reads=True)
        if "stream" in queue:
            outcome, replies = self.transaction([("XRANGE", queue, "-", "+"), ("XINFO", "GROUPS", queue),
                                                 ("XPENDING", queue, "group", "-", "+", 1_000_000)])
        else:
            read = "ZRANGE" if "zset" in queue else "LRANGE"
            outcome, replies = self.transaction([(read, queue + part, 0, -1) for part in ("a", "b", "moved")])
        if outcome != "answered" or isinstance(replies[0], RespError):
            return False
        waiting, held = self.split_stream(*replies) if "stream" in queue else (replies[0] + replies[1], replies[2])
        return self.record("contents", queue, outcome, waiting=numbers(waiting), held=numbers(held))

    def split_stream(self, entries, groups, pending):
        jobs = {entry: fields[1] for entry, fields in entries}
        if isinstance(pending, RespError):  # No worker has created the group.
            return jobs.values(), []
        last = numbers(as_dict(groups[0])["last-delivered-id"].split("-"))
        return ([job for entry, job in jobs.items() if numbers(entry.split(b"-")) > last],
                [jobs[entry] for entry, *_ in pending])


class Worker(Role):
    SECONDS = (0.02, 0.3, 1)

    def queue(self):
        return self.chance.choice(queue_names(self.client.epoch(), ("one", "two")))

    def step(self):
        queue = self.queue()
        command, count, holds, parse = self.chance.choice(self.pops(queue))
        self.connect(queue, patient=True)
        (outcome, reply), = self.send(command)
        elements = numbers(parse(reply)) if outcome == "answered" and reply else []
        self.record("pop", queue, outcome, command=command[0], count=count, holds=holds, elements=elements)
        if outcome == "refused" and reply.startswith("NOGROUP"):
            self.send(("XGROUP", "CREATE", queue, "group", 0, "MKSTREAM"))

    def pops(self, queue):
        """Returns (command, most elements, whether the server keeps them, parser of the reply) for each kind."""
        keys = self.chance.sample([queue + "a", queue + "b"], 2)
        seconds, count = self.chance.choice(self.SECONDS), self.chance.randint(1, 4)
        if "stream" in queue:
            read = ("XREADGROUP", "GROUP", "group", self.client.recorder.client_id, "COUNT", count,
                    "BLOCK", int(seconds * 1000))
            return [((*read, *noack, "STREAMS", queue, ">"), count, not noack,
                     lambda reply: [fields[1] for _, fields in reply[0][1]]) for noack in ([], ["NOACK"])]
        if "zset" in queue:
            return [*(((name, *keys, seconds), 1, False, lambda reply: reply[1:2])
                      for name in ("BZPOPMIN", "BZPOPMAX")),
                    (("BZMPOP", seconds, 2, *keys, self.chance.choice(("MIN", "MAX")), "COUNT", count), count, False,
                     lambda reply: [member for member, _ in reply[1]])]
        side, move = self.chance.choice(("LEFT", "RIGHT")), (keys[0], queue + "moved")
        return [*(((name, *keys, seconds), 1, False, lambda reply: reply[1:]) for name in ("BLPOP", "BRPOP")),
                (("BLMPOP", seconds, 2, *keys, side, "COUNT", count), count, False, lambda reply: reply[1]),
                *((command, 1, True, lambda reply: [reply])
                  for command in (("BLMOVE", *move, side, "LEFT", seconds), ("BRPOPLPUSH", *move, seconds)))]


class LoneWorker(Worker):
    """Has a queue to itself and outwaits a pause. So its node wakes up to a backlog, and pops while it still lags."""
    SECONDS = (8,)

    def queue(self):
        queues = queue_names(self.client.epoch(), ["lone"])
        return queues[self.client.recorder.client_id % len(queues)]

    def pops(self, queue):
        return [(command, count, holds, parse) for command, count, holds, parse in super().pops(queue) if not holds]


class Publisher(Role):
    def step(self):
        tag = f"{{{self.chance.choice(TAGS)}}}"
        messages = {self.fresh(): self.chance.choice(("news", "events", tag)) for _ in range(self.chance.randint(1, 4))}
        commands = [("PUBLISH", route, number) if route == "news" else ("SPUBLISH", route, number) if route == tag else
                    ("SET", f"event:{tag}:{number}", 1, "PX", 1000) for number, route in messages.items()]
        self.connect(tag)
        previous = {}
        for (number, route), outcome in zip(messages.items(), self.send_somehow(tag, commands)):
            if self.record("message", route, outcome, number=number, after=previous.get(route)):
                previous[route] = number


class Listener(Role):
    """Keeps one connection for a while. on_push() gets its pushes, and returns false for those that are replies."""

    def listen(self, key, session):
        self.connect(key, reads=True, patient=True)
        self.until = time.monotonic() + self.chance.choice(self.SECONDS) * self.chance.uniform(0.5, 1.5)
        try:
            session()
        except TimeoutError as error:
            raise AssertionError(f"port {self.port} neither answers a listener nor closes its connection") from error
        except OSError:
            self.client.recorder.error("closed")
        finally:
            self.client.disconnect()

    def stays(self):
        return time.monotonic() < self.until and not self.stop.is_set()

    def call(self, *command):
        self.client.connection.send(encode(*command))
        while self.on_push(reply := self.client.connection.read()):
            pass
        if isinstance(reply, RespError):
            self.client.result(reply, None)
        return reply

    def prepare(self, *commands):
        return not any(isinstance(self.call(*command), RespError) for command in commands)

    def wait(self, seconds):
        connection, end = self.client.connection, time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            if not unanswered(connection) or select.select([connection.sock], [], [], left)[0]:
                if not self.on_push(push := connection.read()):
                    assert self.sharded and push[0] == b"sunsubscribe", push
                    raise ConnectionError("the slot has migrated")


class Subscriber(Listener):
    SECONDS = (0.3, 3, 20)
    PROMPT_US = 1_000_000  # Less than raft.leader-wait-ms.

    def step(self):
        tag = f"{{{self.chance.choice(TAGS)}}}"
        routes = {"news": ("", "news"), "events": ("P", f"{EVENTS}event:*"), tag: ("S", tag)}
        # A migration ends only the shard channel, and other messages may overtake the notice of that.
        choices = [[tag], ["news", "events"]] if self.sharded else [list(routes), self.chance.sample(list(routes), 2)]
        routes = {route: routes[route] for route in self.chance.choice(choices)}
        self.received, self.fields = [], {}
        self.listen(tag, lambda: self.session(routes))
        if self.fields:
            self.end = now_us()
            self.record("subscription", list(routes), "answered", received=self.received,
                        **{"whole": len(self.received), "drained": 0, **self.fields})

    def session(self, routes):
        if not self.prepare(("HELLO", self.chance.choice((2, 3))), ("READONLY",)):
            return
        self.start = now_us()
        if not self.prepare(*((f"{prefix}SUBSCRIBE", name) for prefix, name in routes.values())):
            return
        self.fields["confirmed"] = now_us()
        while self.stays():
            self.wait(0.1)
        if self.sharded and len(routes) == 1:
            return
        self.fields["whole"], leaving = len(self.received), now_us()
        # UNSUBSCRIBE proceeds even if the node cannot catch up. It is then slow, or the node refuses reads.
        if (self.prepare(*((f"{prefix}UNSUBSCRIBE",) for prefix, _ in routes.values()), ("DBSIZE",)) and
                now_us() - leaving < self.PROMPT_US):
            self.fields["drained"] = leaving

    def on_push(self, push):
        if not (isinstance(push, list) and push[0] in (b"message", b"smessage", b"pmessage")):
            return False
        self.received.append(int(push[2].rpartition(b":")[2] if push[0] == b"pmessage" else push[2]))
        return True


class Changer(Role):
    """Changes each cached key only every few seconds, so that the next change does not hide a lost invalidation."""
    KEYS = 40

    def step(self):
        key = f"cached:{{{self.chance.choice(TAGS)}}}:{self.chance.randrange(self.KEYS)}"
        self.connect(key)
        (outcome, version), = self.send(("INCR", key))
        self.record("change", key, outcome, version=version)


class Cache(Listener):
    SECONDS = (8, 30)

    def step(self):
        prefix = f"cached:{{{self.chance.choice(TAGS)}}}:"
        self.cached, self.reads, self.syncs = {}, [], []
        self.listen(prefix, lambda: self.session(prefix))
        if self.reads:
            self.start, self.end = self.reads[0]["start"], now_us()
            self.record("cache", prefix, "answered", reads=self.reads, syncs=self.syncs)

    def session(self, prefix):
        mode = self.chance.choice(((), ("BCAST", "PREFIX", prefix)))
        if not self.prepare(("HELLO", 3), ("READONLY",), ("CLIENT", "TRACKING", "ON", *mode)):
            return
        while self.stays():
            for key in (f"{prefix}{i}" for i in range(Changer.KEYS)):
                start = now_us()
                if key in self.cached:
                    continue
                if isinstance(reply := self.call("GET", key), RespError):
                    break
                self.cached[key] = {"key": key, "version": int(reply or 0), "start": start, "end": now_us(),
                                    "dropped": None}
                self.reads.append(self.cached[key])
            start = now_us()
            reply = self.call("EXISTS", prefix)
            if reply == 0 or reply.startswith("MOVED"):  # A node flushes the caches when it gives a slot up.
                self.syncs.append((start, now_us()))
            self.wait(0.5)

    def on_push(self, push):
        if not isinstance(push, Push):
            return False
        for key in list(self.cached) if push[1] is None else map(bytes.decode, push[1]):
            self.cached.pop(key, {})["dropped"] = now_us()
        return True


class Locker(Role):
    """Takes a lock, may renew it, and then releases it or lets it expire."""

    def step(self):
        key, token = f"lock:{{{self.chance.choice(TAGS[:2])}}}", self.fresh()
        life_ms = self.chance.randint(200, 2000)
        life_us = least_life_us(life_ms, self.settings["expiry_slack_ms"])
        self.connect(key)
        if self.send(("SET", key, token, "NX", "PX", life_ms))[0] != ("answered", "OK"):
            return
        held = {"port": self.port, "start": self.start, "end": self.end, "until": self.start + life_us}
        try:
            time.sleep(self.chance.uniform(0, 0.2))
            self.connect(key)
            renewal = ("EVAL", IF_OWNER, 1, key, token, "PEXPIRE", life_ms)
            if self.chance.random() < 0.3 and self.send(renewal)[0] == ("answered", 1):
                held["until"] = self.start + life_us
            if self.chance.random() < 0.7:
                self.connect(key)
                held["until"] = min(held["until"], now_us())
                self.send(("EVAL", IF_OWNER, 1, key, token, "DEL"))
        finally:
            self.record("lock", key, "answered", **held)


class Appender(Role):
    """Runs transactions on a group of lists. Without shards, the lists are in different slots and stripes."""
    LISTS = 5

    def step(self):
        appends = self.chance.choice((0, 0.6, 0.6))
        self.run(self.chance.choice(list_groups(self.client.epoch())),
                 [(self.chance.randrange(self.LISTS), self.fresh() if self.chance.random() < appends else None)
                  for _ in range(self.chance.randint(2, 5))])

    def inspect(self, group):
        return self.run(group, [(i, None) for i in range(self.LISTS)])

    def run(self, group, steps):
        """A step is the number of a list, and an element to append or None to read it."""
        keys = [f"{{{group}}}:{i}" if self.sharded else f"{group}:{i}" for i, _ in steps]
        self.connect(keys[0], reads=not any(element for _, element in steps))
        outcome, replies = self.atomically(keys, [("RPUSH", key, element) if element else ("LRANGE", key, 0, -1)
                                                  for key, (_, element) in zip(keys, steps)])
        if outcome == "answered":
            assert not any(isinstance(reply, RespError) for reply in replies), f"a transaction ran in part: {replies}"
            results = [reply if isinstance(reply, int) else numbers(reply) for reply in replies]
        else:
            results = [None] * len(steps)
        return self.record("transaction", group, outcome, steps=[(*step, it) for step, it in zip(steps, results)])


# The client processes get equal shares of these.
ROLES = [*[Worker] * 11, *[LoneWorker] * 3, *[Producer] * 2, *[Publisher] * 3, *[Subscriber] * 6, Changer,
         *[Cache] * 3, *[Locker] * 3, *[Appender] * 4]
