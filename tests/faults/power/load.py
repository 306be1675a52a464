"""A load that remembers when each write was acknowledged, so that it can judge a cut at any earlier time."""
import bisect
import contextlib
import hashlib
import itertools
import threading
import time

from testing.wait import join_all, wait_until

KEYS = 24
PIPELINE_DEPTHS = (1, 1, 4)  # One for each writer.


class LostWrites(AssertionError):
    """An acknowledged write is missing."""


class Load:
    """Each writer sets its own keys in turn. A value holds the number of its write, and bytes that follow from that.

    With `waitaof`, a write counts as acknowledged only when WAITAOF has confirmed it.
    """

    def __init__(self, sizes=(20, 300, 3000, 20000), waitaof=False):
        self.failures = 0
        self._sizes, self._waitaof = sizes, waitaof
        self._acknowledged = [[] for _ in PIPELINE_DEPTHS]  # The time of each write, by writer.

    @contextlib.contextmanager
    def running(self, *servers, pause=0.001):
        """Writes during the block. After a failure, a writer repeats its writes on the next server."""
        stopping = threading.Event()
        threads = [threading.Thread(target=self._write, args=(writer, servers, pause, stopping), daemon=True)
                   for writer in range(len(PIPELINE_DEPTHS))]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stopping.set()
            join_all(threads)

    def count(self):
        return sum(map(len, self._acknowledged))

    def await_more(self, count):
        goal = self.count() + count
        wait_until(f"{count} more writes are acknowledged", lambda: self.count() >= goal, pause=0.005)

    def run(self, count, *servers):
        with self.running(*servers):
            self.await_more(count)

    def check(self, server, when):
        """Raises LostWrites unless the server has all writes that were acknowledged before the time `when`."""
        for writer, times in enumerate(self._acknowledged):
            command = "MGET", *(f"{writer}:{key}" for key in range(KEYS))
            values = wait_until(f"{server} serves reads", lambda: isinstance(reply := server.command(*command), list)
                                and reply)
            done = bisect.bisect_left(times, when)
            for number in range(max(0, done - KEYS), done):
                value = values[number % KEYS]
                found = int(value.split(b":")[0]) if value else -1
                if found < number:
                    raise LostWrites(f"{server} lacks write {number} of writer {writer}, of {done} acknowledged ones")
                assert value == self._value(writer, found), f"write {found} of writer {writer} has a wrong value"

    def _value(self, writer, number):
        size = self._sizes[(number + number // KEYS + writer) % len(self._sizes)]
        return b"%d:" % number + hashlib.shake_128(b"%d %d" % (writer, number)).digest(size)

    def _write(self, writer, servers, pause, stopping):
        for server in itertools.islice(itertools.cycle(servers), writer, None):
            with contextlib.suppress(OSError), server.client() as client:
                while self._write_batch(writer, client):
                    if stopping.wait(pause):
                        return
            self.failures += 1
            if stopping.wait(0.02):
                return

    def _write_batch(self, writer, client):
        times = self._acknowledged[writer]
        numbers = range(len(times), len(times) + PIPELINE_DEPTHS[writer])
        replies = client.pipeline([("SET", f"{writer}:{n % KEYS}", self._value(writer, n)) for n in numbers])
        if set(replies) != {"OK"} or (self._waitaof and client.command("WAITAOF", 1, 0, 0)[0] != 1):
            return False
        times += [time.monotonic()] * len(numbers)
        return True
