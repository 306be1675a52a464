"""The demo's application: a steady load from an ordinary Redis client, which records the outcome of each request."""
import collections
import concurrent.futures
import contextlib
import itertools
import threading
import time

import redis

CLIENTS = 6  # This many clients write, and as many read.
PAUSE_SECONDS = 0.03
TIMEOUT_SECONDS = 1

# The outcome is "ok", "refused" (an error reply) or "unanswered" (a timeout, or no usable connection).
Request = collections.namedtuple("Request", "command outcome start end")


class Application:
    """Writes a new order with each SET, and reads prices. The clients start on different nodes."""

    def __init__(self, ports):
        self.requests = []  # In the order in which they ended.
        self.acknowledged = {}  # The keys and values of the SETs that were answered with OK.
        self._ports = ports
        self._order_numbers = itertools.count(1)
        self._stopping = threading.Event()

    @contextlib.contextmanager
    def running(self):
        """Runs the clients until the block ends."""
        with concurrent.futures.ThreadPoolExecutor(2 * CLIENTS) as threads:
            try:
                clients = [threads.submit(self._run_client, number, command, send) for number in range(CLIENTS)
                           for command, send in (("GET", self._read_price), ("SET", self._write_order))]
                yield
            finally:
                self._stopping.set()
        for client in clients:
            client.result()  # Raises the exception of a client that has crashed.

    def missing_writes(self, kiwi):
        """Returns the keys of the acknowledged writes that the connection `kiwi` does not find with their values."""
        found = kiwi.mget(list(self.acknowledged))
        return [key for (key, value), stored in zip(self.acknowledged.items(), found) if stored != value]

    def _read_price(self, kiwi):
        kiwi.get("price:tea")

    def _write_order(self, kiwi):
        number = next(self._order_numbers)
        key, value = f"order:{number}", f"{number} cups of tea"
        kiwi.set(key, value)
        self.acknowledged[key] = value

    def _run_client(self, number, command, send):
        nodes = collections.deque(redis.from_url(f"redis://127.0.0.1:{port}", socket_timeout=TIMEOUT_SECONDS,
                                                 socket_connect_timeout=TIMEOUT_SECONDS) for port in self._ports)
        nodes.rotate(number)
        while not self._stopping.wait(PAUSE_SECONDS):
            start = time.monotonic()
            try:
                send(nodes[0])
                outcome = "ok"
            except redis.ResponseError:
                outcome = "refused"
            except redis.BusyLoadingError:  # The node has no leader, or lags.
                outcome = "refused"
                nodes.rotate()
            except (redis.ConnectionError, redis.TimeoutError):
                outcome = "unanswered"
                nodes.rotate()
            self.requests.append(Request(command, outcome, start, time.monotonic()))
