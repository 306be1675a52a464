"""Makes followers hold read leases, and tells from their counters whether they do."""
import collections
import contextlib
import itertools
import re
import threading
import time

from testing.resp import RespError, encode, ok
from testing.wait import join_all, wait_until

READS_FOR_LEASE = 20  # A follower asks for a lease after this many reads within 200 ms.


class Holder:
    """Connections to a follower, each of which begins with the commands `greeting`. A `with` block closes them.

    `local` and `fallback` are the numbers of reads that the follower has served in each way since the previous read().
    """

    def __init__(self, server, *greeting, key="unwritten", timeout=60):
        self.server, self.key = server, key
        self.local = self.fallback = 0
        self._totals = (0, 0)
        with contextlib.ExitStack() as stack:
            self._clients = [stack.enter_context(server.client(timeout)) for _ in range(READS_FOR_LEASE)]
            for client in self._clients:
                for reply in client.pipeline(greeting):
                    ok(reply)
            self.read()
            self._stack = stack.pop_all()

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self._stack.close()

    def read(self, *commands):
        """Sends a pipeline and returns its replies."""
        replies = self._clients[0].pipeline(commands)
        stats = ok(self._clients[0].command("INFO", "stats"))
        totals = [int(re.search(rb"follower_reads_%s:(\d+)" % name, stats)[1]) for name in (b"local", b"fallback")]
        self.local, self.fallback = (now - before for now, before in zip(totals, self._totals))
        self._totals = totals
        return replies

    def probe(self):
        """Reads `key` and returns the reply. If the read asks the leader, so many follow that a lease is due."""
        reply, *_ = self.read(*[("GET", self.key)] * 5)
        if self.fallback and not self.local:
            # Only the first read of a pipeline would count, and consecutive reads may be too slow.
            for client in self._clients:
                client.send(encode("GET", self.key))
            for client in self._clients:
                client.read()
            self.read()
            reply, = self.read(("GET", self.key))
        return reply

    def await_lease(self):
        """Returns right after a local read. The lease may end at any time afterwards."""
        wait_until(f"{self.server} reads locally", lambda: not isinstance(self.probe(), RespError) and self.local,
                   pause=0.005)


class Renewer:
    """Keeps reading from all of `servers()`, through any fault, while its `with` block runs."""

    def __init__(self, servers):
        self.probes = collections.Counter()  # The probes of followers, by whether they read locally.
        self._servers = servers
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._follow_members, daemon=True)
        self._local_at = {}  # For each server, a time after which it has read locally.

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *unused):
        self._stop.set()
        join_all([self._thread])

    def all_followers_hold(self, cluster, seconds=0.1):
        """Returns true if all members but one, which is the leader, have read locally in the last `seconds`."""
        since = time.monotonic() - seconds
        return sum(self._local_at.get(server, 0) > since for server in cluster.servers) >= len(cluster.servers) - 1

    def _follow_members(self):
        threads = {}
        while not self._stop.wait(0.1):
            for server in set(self._servers()) - set(threads):
                threads[server] = threading.Thread(target=self._renew, args=(server,), daemon=True)
                threads[server].start()
        join_all(threads.values())

    def _renew(self, server):
        keys = (f"unwritten:{number}" for number in itertools.count())
        while not self._stop.wait(0.1) and server in self._servers():
            # A node that is starting may refuse READONLY or INFO.
            with contextlib.suppress(OSError, AssertionError), Holder(server, ("READONLY",), timeout=5) as holder:
                previous = 0
                while not self._stop.wait(0.02) and server in self._servers():
                    began = time.monotonic()
                    if isinstance(holder.probe(), RespError):
                        holder.key = next(keys)  # Another shard may have the key.
                    if holder.local or holder.fallback:
                        self.probes[holder.local > 0] += 1
                    if holder.local:
                        self._local_at[server] = previous
                    previous = began
