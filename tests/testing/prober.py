"""Holds every report of a node's health against what a client of that node gets. See tests/README.md.

One thread for each node repeats a round: it sends a GET and a SET, and then asks for all reports. A report lags behind
the facts, so only a disagreement that lasts is a failure.
"""
import contextlib
import dataclasses
import functools
import http.client
import itertools
import os
import pathlib
import re
import subprocess
import threading
import time

from testing import certificates
from testing.ctl import ctl_command
from testing.exposition import get
from testing.resp import Client, RespError, as_dict, encode
from testing.shards import key_slot
from testing.wait import join_all, wait_until

ROUND_SECONDS = 1
REQUEST_SECONDS = 4  # A request that takes longer has failed.
CTL_SECONDS = 10  # kiwi-ctl is a process, so it runs this rarely while it agrees.
# A node takes up to 10 s to report a stall, or else raft.leader-wait-ms. The rest is a margin for a busy machine, on
# which a disagreement must also span several rounds.
PATIENCE_SECONDS = 20
PATIENCE_ROUNDS = 4

NO_ANSWER = RespError("no answer")
NO_ACCESS = ("NOAUTH", "WRONGPASS", "NOPERM")
# These refusals leave a node available, provided that it names the condition.
EXCUSES = {"maxmemory": "OOM", "read-only": "READONLY", "paused": NO_ANSWER, "maxclients": "ERR max number of clients",
           "overloaded": ("TRYAGAIN the circuit breaker", NO_ANSWER), "migration-stuck": "TRYAGAIN A hash slot",
           "database-full": "OOM"}

SPARE_READS = {"disk-stalled", "disputed", "log-full", "storage-failed", "too-few-replicas", "writes-stalled"}


@dataclasses.dataclass
class Disagreement:
    since: float
    rounds: int = 0


def both(first, second):
    """Returns the conjunction of two values that may be None, which means unknown."""
    return False if False in (first, second) else first and second


@functools.cache
def key_in(first, last):
    """Returns a key whose slot lies in the range."""
    return next(key for key in (f"prober:{i}" for i in itertools.count()) if first <= key_slot(key) <= last)


class Exchange:
    """Sends commands on a new connection, so that several exchanges can wait for their replies at the same time.

    `port` is the port that the server has redirected to.
    """

    def __init__(self, server, *commands, port=None):
        login = [("AUTH", server.args["requirepass"])] if "requirepass" in server.args else []
        self._logins, self._count, self._client = len(login), len(login) + len(commands), None
        with contextlib.suppress(OSError):
            self._client = Client(port or server.port, timeout=REQUEST_SECONDS,
                                  tls=certificates.client_context() if server.tls else None)
            self._client.send(b"".join(encode(*command) for command in (*login, *commands)))

    def replies(self):
        """Returns one reply for each command, and closes the connection."""
        replies = []
        if self._client:
            with contextlib.suppress(OSError), self._client:
                while len(replies) < self._count:
                    replies.append(self._client.read())
        return (replies + [NO_ANSWER] * (self._count - len(replies)))[self._logins:]

    def outcome(self):
        """Returns the first error, or else "OK"."""
        return next((reply for reply in self.replies() if isinstance(reply, RespError)), "OK")


class NodeProber(threading.Thread):
    """Probes one server, through all its restarts."""

    def __init__(self, prober, server):
        super().__init__(daemon=True)
        self.prober, self.server = prober, server
        self.wake = threading.Event()
        self.agreed_at = 0  # When the latest round began after which no disagreement was open.
        self._open = {}  # Disagreements by the name of the report.
        self._ctl_due = 0
        self.faultless_in = None  # The node's cluster and shard, if its last round has found no fault.

    def run(self):
        probed = None
        while not self.prober.stopping.is_set():
            began, process = time.monotonic(), self._running()
            verdicts, evidence = self._round() if process else ({}, "")
            if not verdicts:
                self.faultless_in = None
            if process is not probed or process is not self._running():
                self._open = {}
            probed = process
            self._record(verdicts, evidence)
            if not self._open:
                self.agreed_at = began
            self.wake.wait(ROUND_SECONDS)
            self.wake.clear()

    def _running(self):
        # Server.alive() would race with the test for the exit code.
        process = self.server.process
        return process if process and process.returncode is None and not self.server.paused else None

    def _record(self, verdicts, evidence):
        now = time.monotonic()
        patience = self.prober.patience_seconds + int(self.server.args.get("raft.leader-wait-ms", 0)) / 1000
        self._open = {name: self._open.get(name, Disagreement(now)) for name, (says, truth) in verdicts.items()
                      if None not in (says, truth) and says != truth}
        for name, disagreement in self._open.items():
            disagreement.rounds += 1
            if disagreement.rounds >= PATIENCE_ROUNDS and now - disagreement.since >= patience:
                lie = "is fine, but clients fail" if verdicts[name][0] else "is not fine, but clients succeed"
                self.prober.failures.setdefault(
                    (self.server, name), f"{name} says that {self.server} {lie}: {evidence}")

    def _round(self):
        """Returns a pair for each report, whether it says fine and whether it should, and a text with the evidence."""
        with self._status_command() as exit_code:
            read, write = self._act_as_client()
            name = self.server.args.get("network.sentinel-master-name", "mymaster")
            questions = [("RAFT.STATUS",), ("INFO", "health", "persistence"), ("PING",), ("SENTINEL", "MASTERS"),
                         ("SENTINEL", "REPLICAS", name)]
            status, info, ping, *sentinel = Exchange(self.server, *questions).replies()
            health, ready, metrics = map(self._fetch, ("/health", "/readyz", "/metrics/runtime"))
            code = exit_code()
        if any(str(reply).startswith(NO_ACCESS) for reply in (read, write, status)):
            return {}, ""

        status = as_dict(status)
        conditions = {each["name"]: each for each in map(as_dict, status.get("conditions", []))}
        names = set(conditions) | set(re.findall(r"^([a-z-]+): ", health[1] if health else "", re.M))

        def works(reply):
            if not isinstance(reply, RespError):
                return True
            return None if any(reply.startswith(EXCUSES[name]) for name in names & EXCUSES.keys()) else False
        reads = works(read)
        serves = both(reads, None if write is None else works(write))
        if "shutting-down" in names:
            serves = None  # The node serves its last clients, but wants no new ones.
        # A full disk leaves a node ready for reads and deletions. A node that does not vote yet holds up a rollout.
        is_full = "disk-full" in names or "tier-failed" in names
        should_be_ready = False if "not-voting" in names else None if is_full else serves
        # A node that answers reads yields only to a member without a fault.
        place = (status.get("cluster_id"), status.get("shard"))
        self.faultless_in = place if should_be_ready and "disk-stalled" not in names else None
        if reads and names & SPARE_READS and not names & {"not-voting", "shutting-down"}:
            should_be_ready = None if serves is None else not self.prober.finds_faultless(place)

        def has(line):
            return line in info.split() if isinstance(info, bytes) else None
        verdicts = {
            "PING": (ping == "PONG", reads),
            "RAFT.STATUS health": (status.get("health") in ("healthy", "degraded"), serves),
            "RAFT.STATUS ready": (status.get("ready") == "yes", should_be_ready),
            "RAFT.STATUS conditions":
                (bool(status) and all(each["severity"] != "unavailable" for each in conditions.values()), serves),
            "INFO health": (has(b"health:healthy") or has(b"health:degraded"), serves),
            "INFO loading": (False if has(b"loading:1") else None, reads),
            "SENTINEL": (self._sentinel_says_up(sentinel), reads),
            "/health": (health and health[0] == 200, serves),
            "/readyz": (ready and ready[0] == 200, should_be_ready),
            "kiwi_condition": (not re.search(r'^kiwi_condition\{.*"unavailable".*\} 1$', metrics[1], re.M)
                               if metrics and metrics[0] == 200 else None, serves),
            # A degraded cluster may or may not serve on this node.
            "kiwi-ctl status": ({0: True, 1: False}.get(code), serves),
        }
        messages = {name: each["message"] for name, each in conditions.items()}
        return verdicts, f"GET gives {read!r}, SET gives {write!r}, and the conditions are {messages}"

    # --- the client ---

    def _act_as_client(self):
        """Returns the outcomes of a linearizable read and of a write. The latter is None if there was no write."""
        prelude, key = [("CLIENT", "CONSISTENCY", "LINEARIZABLE")], "prober"
        if self.server.args.get("cluster-enabled") == "yes":
            prelude, key = [*prelude, ("READONLY",)], self._own_key()
        # The transaction goes through the log like any write, but leaves the data as they were.
        transaction = [("MULTI",), ("SET", key, 1), ("DEL", key), ("EXEC",)]
        reading = Exchange(self.server, *prelude, ("GET", key) if key else ("DBSIZE",))
        write = Exchange(self.server, *transaction).outcome() if key and self.prober.writes else None
        if moved := re.fullmatch(r"MOVED \d+ .*:(\d+)", str(write)):
            write = Exchange(self.server, *transaction, port=int(moved[1])).outcome()
        return reading.replies()[-1], write

    def _own_key(self):
        """Returns a key of the node's own shard, or None if the node lists no slot for itself."""
        ranges = Exchange(self.server, ("CLUSTER", "SLOTS")).replies()[0]
        return next((key_in(first, last) for first, last, *nodes in (ranges if isinstance(ranges, list) else [])
                     if any(node[1] == self.server.port for node in nodes)), None)

    # --- the reports ---

    def _sentinel_says_up(self, replies):
        instances = [as_dict(each) for reply in replies if isinstance(reply, list) for each in reply]
        return {int(each["port"]): "s_down" not in each["flags"] for each in instances}.get(self.server.port)

    def _fetch(self, path):
        """Returns the status and the body, or None if the endpoint is absent or turns the prober away."""
        args = self.server.args
        if "metrics.port" not in args or {"metrics.tls", "metrics.bind"} & args.keys():
            return None
        try:
            answer = get(args["metrics.port"], path, timeout=REQUEST_SECONDS)
        except (OSError, http.client.HTTPException):
            return 0, ""
        return None if answer[0] in (401, 429) else answer

    @contextlib.contextmanager
    def _status_command(self):
        """Runs `kiwi-ctl status` if it is due. Yields a function that returns its exit code, or None."""
        if time.monotonic() < self._ctl_due and "kiwi-ctl status" not in self._open:
            yield lambda: None
            return
        self._ctl_due = time.monotonic() + CTL_SECONDS
        password = self.server.args.get("requirepass")
        env = os.environ | ({"REDISCLI_AUTH": str(password)} if password else {})
        process = subprocess.Popen(ctl_command("status", "--local", "--timeout", REQUEST_SECONDS, node=self.server),
                                   stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
                                   env=env)

        def exit_code():
            with contextlib.suppress(subprocess.TimeoutExpired):
                return process.wait(REQUEST_SECONDS)
            return None
        try:
            yield exit_code
        finally:
            process.kill()
            process.wait()


class Prober:
    """Probes every kiwi-server in the list `servers`, which may grow, until finish() is called.

    Without `writes`, the prober only reads until then, and cannot tell whether a node that serves reads is available.
    """

    current = None  # The prober of the running test, if it has one.

    def __init__(self, servers, writes=True, patience_seconds=PATIENCE_SECONDS):
        self.writes, self.patience_seconds = writes, patience_seconds
        self.failures = {}  # A message for each pair of a server and the name of a report.
        self.stopping = threading.Event()
        self._servers, self._threads, self._lock = servers, {}, threading.Lock()
        self._watcher = threading.Thread(target=self._watch, daemon=True)
        self._watcher.start()

    def await_verdict(self):
        """Returns once the reports of each node have agreed with its clients in a new round, or a failure is known."""
        asked_at, threads = time.monotonic(), self._adopt()
        for thread in threads:
            thread.wake.set()
        wait_until("the prober has a verdict", lambda: self.failures or all(
            thread.agreed_at >= asked_at or not thread.is_alive() for thread in threads), 300)

    def finish(self):
        """Judges the present state too, stops probing, and returns the messages of all failures."""
        self.writes = True
        try:
            self.await_verdict()
        finally:
            self.stopping.set()
            join_all([self._watcher])
            for thread in self._threads.values():
                thread.wake.set()
            join_all(self._threads.values())
        return list(self.failures.values())

    def finds_faultless(self, place):
        """Returns true if a member of this pair of a cluster and a shard serves, and has no fault."""
        return any(thread.faultless_in == place for thread in self._adopt())

    def _watch(self):
        while not self.stopping.wait(ROUND_SECONDS / 2):
            self._adopt()

    def _adopt(self):
        """Starts a thread for each new server, and returns all threads."""
        with self._lock:
            for server in list(self._servers):
                if server not in self._threads and pathlib.Path(server.binary).name.startswith("kiwi-server"):
                    self._threads[server] = NodeProber(self, server)
                    self._threads[server].start()
            return list(self._threads.values())
