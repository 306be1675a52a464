"""A steady load of sessions, counters, locks, queues, scripts and cache traffic, which notices lost writes.

Each client has one connection and sends requests at fixed intervals. A request fails if it gets an error, loses its
connection, or has no reply after DEADLINE_SECONDS. All requests that became due while it waited count as failed, too,
since an application would have sent them to the same node. The client then moves to the next node, and repeats nothing.
The data stay within a fixed size.
"""
import collections
import contextlib
import random
import threading
import time

from testing.resp import RespError, ok
from testing.wait import join_all, wait_until

DEADLINE_SECONDS = 1
SESSIONS = 1000
REQUESTS_PER_CONNECTION = 200
TEMPORARY_ERRORS = ("LOADING", "MISCONF", "TRYAGAIN", "EXECABORT", "UNKNOWN", "BUSY")
LIBRARY = "#!lua name=load\nredis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)"
# Every node runs this script, so nodes whose builds compute it differently raise a divergence alarm.
COUNT = """redis.call('SET', KEYS[2], cjson.encode({math.random(), math.log(ARGV[1]), redis.call('TIME')}))
           return redis.call('INCR', KEYS[1])"""
UNLOCK = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"


class Failed(Exception):
    """The request has no result. A write may still take effect."""


class _Client(threading.Thread):
    def __init__(self, load, number, seed):
        super().__init__(name=f"client{number}", daemon=True)
        self.load, self.number, self.chance = load, number, random.Random(f"{seed}-{number}")
        self.connection, self.node = None, number
        self.successes = self.failures = 0
        self.longest_wait = 0.0
        self.counter = self.counts_acknowledged = self.counts_sent = 0
        self.sessions = {}
        self.doubtful_sessions = collections.defaultdict(set)
        self.jobs_sent = self.doubtful_pops = 0
        self.jobs, self.doubtful_jobs = set(), set()

    def run(self):
        operations = [self.count, self.write_session, self.read_session, self.read_session, self.queue, self.other]
        interval = self.load.interval_seconds
        while not self.load.done.wait(interval - time.monotonic() % interval):
            begin = time.monotonic()
            try:
                self.chance.choice(operations)()
                self.successes += 1
                if self.successes % REQUESTS_PER_CONNECTION == 0:
                    self.disconnect()
            except Failed:
                self.failures += 1 + int((time.monotonic() - begin) / interval)
                self.node += 1
                self.disconnect()
            self.longest_wait = max(self.longest_wait, time.monotonic() - begin)
        self.disconnect()

    def disconnect(self):
        if self.connection:
            self.connection.close()
        self.connection = None

    def send(self, *commands):
        """Sends the commands as one request, and returns the last reply."""
        try:
            servers = self.load.servers
            self.connection = self.connection or servers[self.node % len(servers)].client(DEADLINE_SECONDS)
            reply = self.connection.pipeline(commands)[-1]
        except OSError as error:
            raise Failed from error
        if isinstance(reply, RespError) and reply.startswith(TEMPORARY_ERRORS):
            raise Failed
        return ok(reply)

    def count(self):
        key = f"{self.name}:counter"
        self.counts_sent += 1
        reply = self.send(*self.chance.choice((
            [("INCR", key)], [("MULTI",), ("INCR", key), ("EXEC",)], [("FCALL", "count", 1, key)],
            [("EVAL", COUNT, 2, key, f"{self.name}:note", self.counts_sent)])))
        counter = reply[0] if isinstance(reply, list) else reply
        self.counts_acknowledged += 1
        assert self.counter < counter <= self.counts_sent, f"{key} went from {self.counter} to {counter}"
        self.counter = counter

    def write_session(self):
        key = f"{self.name}:session:{self.chance.randrange(SESSIONS)}"
        value = self.chance.randbytes(self.chance.randint(100, 4000))
        try:
            self.send(("SET", key, value, "EX", 86400))
        except Failed:
            self.doubtful_sessions[key].add(value)
            raise
        self.sessions[key] = value

    def read_session(self):
        key = f"{self.name}:session:{self.chance.randrange(SESSIONS)}"
        self.check_session(key, self.send(("GET", key)))

    def check_session(self, key, value):
        if value in self.doubtful_sessions.get(key, ()):  # The write has taken effect, and cannot do so again.
            self.doubtful_sessions[key].remove(value)
            self.sessions[key] = value
        assert value == self.sessions.get(key), f"{key} lost a write"

    def queue(self):
        key = f"{self.name}:jobs"
        if len(self.jobs) - self.doubtful_pops < 20:
            self.jobs_sent += 1
            self.doubtful_jobs.add(self.jobs_sent)
            self.send(("RPUSH", key, self.jobs_sent))
            self.doubtful_jobs.remove(self.jobs_sent)
            self.jobs.add(self.jobs_sent)
        else:
            self.doubtful_pops += 1
            reply = self.send(("BLPOP", key, 0.1))
            self.doubtful_pops -= 1
            assert reply, f"{key} lost its jobs"
            self.take_job(int(reply[1]))

    def take_job(self, job):
        assert job in self.jobs or job in self.doubtful_jobs, f"{self.name} got the job {job} twice"
        self.jobs.discard(job)
        self.doubtful_jobs.discard(job)

    def other(self):
        """Sends a request whose effect is not checked, except by the comparison of the nodes."""
        item, value = self.chance.randrange(1000), self.chance.randbytes(200)
        self.send(*self.chance.choice((
            [("SET", f"lock:{item}", self.name, "NX", "PX", 500), ("EVAL", UNLOCK, 1, f"lock:{item}", self.name)],
            [("SET", f"cache:{item}", value, "PX", 5000)], [("MGET", *(f"cache:{item + i}" for i in range(10)))],
            [("HSETEX", "tokens", "PX", 5000, "FIELDS", 1, item, value)], [("ZINCRBY", "scores", 1.5, item)],
            [("ZRANGE", "scores", 0, 20)], [("XADD", "events", "MAXLEN", "~", 1000, "*", "value", value)],
            [("PUBLISH", "news", value)], [("SCAN", 0, "COUNT", 100)])))

    def check(self, client):
        counter = int(ok(client.command("GET", f"{self.name}:counter")) or 0)
        assert max(self.counter, self.counts_acknowledged) <= counter <= self.counts_sent, f"{self.name} lost counts"
        for key, value in zip(self.sessions, client.pipeline([("GET", key) for key in self.sessions])):
            self.check_session(key, value)
        for job in ok(client.command("LRANGE", f"{self.name}:jobs", 0, -1)):
            self.take_job(int(job))
        assert len(self.jobs) <= self.doubtful_pops, f"{self.name} lost some of the jobs {self.jobs}"


class MixedLoad:
    """Runs the clients during a `with` block, on nodes or a load balancer. The block's end checks the data."""

    def __init__(self, servers, seed, clients=3, requests_per_second=300):
        self.servers = servers
        self.interval_seconds = clients / requests_per_second
        self.done = threading.Event()
        self._clients = [_Client(self, number, seed) for number in range(clients)]

    def __enter__(self):
        def load_library():
            with contextlib.suppress(OSError), self.servers[0].client() as connection:
                return connection.command("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"load"
        wait_until("the cluster serves", load_library)
        for client in self._clients:
            client.start()
        return self

    def __exit__(self, error_type, *unused):
        failed = [client.name for client in self._clients if not client.is_alive()]
        self.done.set()
        join_all(self._clients)
        if not error_type:
            assert not failed, f"the checks of {failed} have failed"
            with self.servers[0].client() as connection:
                for client in self._clients:
                    client.check(connection)

    def await_progress(self):
        """Waits until each client has had some more writes acknowledged."""
        goals = [(client, client.counts_acknowledged + 5) for client in self._clients]
        wait_until("all clients make progress",
                   lambda: all(client.counts_acknowledged >= goal or not client.is_alive() for client, goal in goals))

    def await_failures(self):
        """Waits until each client has seen one more request fail."""
        goals = [(client, client.failures + 1) for client in self._clients]
        wait_until("all clients fail", lambda: all(client.failures >= goal for client, goal in goals))

    @property
    def requests(self):
        return sum(client.successes + client.failures for client in self._clients)

    @property
    def failures(self):
        return sum(client.failures for client in self._clients)

    @property
    def longest_wait_seconds(self):
        return max(client.longest_wait for client in self._clients)
