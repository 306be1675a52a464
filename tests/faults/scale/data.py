"""Fills a deployment, keeps writing to it, and verifies what its nodes hold.

The data consists of numbered batches of pairs. The first batches are the fields of one large hash, and the others are
small keys that share a hash tag. A batch is a template in which only its number is replaced, and replies are compared
as raw bytes, so that gigabytes cost the client little processor time.

A write of the load overwrites a part of a batch, and adds a receipt, which is a new key or field with the write's
number. So the data hardly grows, a write can be repeated until it is acknowledged, and a lost one is noticed.
"""
import contextlib
import itertools
import random
import threading
import time

from faults.scale.deployment import FOREVER, PORT
from testing.resp import Client, RespError, encode, ok
from testing.wait import wait_until

LARGE_KEY = b"large"
PAIR_BYTES = 256  # A name and its value.
BATCH_PAIRS, WRITE_PAIRS = 1024, 50
BATCHES_PER_MB = (1 << 20) // (BATCH_PAIRS * PAIR_BYTES)
TEMPLATES = 61  # With this many, equal values are too far apart for LZ4.
TEMPLATE_TAG = b"{########}"
CONNECTIONS = 4
RETRY_SECONDS = 10  # A client tries another node after this long without a reply.


def _tag(batch):
    return b"{%08d}" % batch


def _bulks(words):
    return encode(*words).partition(b"\r\n")[2]


class Template:
    """The encoded names and values of a batch. Half of each value is random, so it compresses to about half."""

    def __init__(self, seed):
        chance = random.Random(seed)
        names = [b"%s:%05d" % (TEMPLATE_TAG, i) for i in range(BATCH_PAIRS)]
        size = PAIR_BYTES - len(names[0])
        values = [(TEMPLATE_TAG + chance.randbytes(size // 2 - len(TEMPLATE_TAG))).ljust(size, b".") for _ in names]
        self.names, self.values = _bulks(names), _bulks(values)
        self.pairs = _bulks(itertools.chain(*zip(names, values)))


class Sender:
    """A client that follows redirections, and repeats a command on the next node after any error."""

    def __init__(self, deployment, cancelled):
        self._deployment, self._cancelled = deployment, cancelled
        self._clients = {}

    def close(self):
        for client in self._clients.values():
            client.close()

    def send(self, raw, host):
        """Sends an encoded command, first to `host`. Returns the host that acknowledged it, or None if cancelled."""
        while not self._cancelled.is_set():
            try:
                if host not in self._clients:
                    self._clients[host] = Client(PORT, host, timeout=RETRY_SECONDS)
                self._clients[host].send(raw)
                reply = self._clients[host].read()
                if not isinstance(reply, RespError):
                    return host
                if reply.startswith("MOVED"):
                    host = reply.split()[2].rpartition(":")[0] or host
                    continue
            except OSError:
                if client := self._clients.pop(host, None):
                    client.close()
            hosts = [node.host for node in self._deployment.nodes]
            host = hosts[(hosts.index(host) + 1) % len(hosts)]
            time.sleep(0.02)
        return None


class Data:
    """The expected content of a deployment: `megabytes` of names and values, including those of the large hash."""

    def __init__(self, deployment, megabytes, large_megabytes):
        self._deployment = deployment
        self._batches, self._large_batches = megabytes * BATCHES_PER_MB, large_megabytes * BATCHES_PER_MB
        self._templates = [Template(seed) for seed in range(TEMPLATES)]
        self._lock = threading.Lock()
        # For each write of the load: True if its receipt must exist, False if it must not, and None if it may.
        self._receipts = []
        self._unacknowledged = set()
        self._waiting_since = {}  # By sender.
        self._longest_wait_seconds = 0

    @property
    def longest_wait_seconds(self):
        """The longest time from the first attempt of a write to its acknowledgement, in the latest fill() or load()."""
        with self._lock:
            return max([self._longest_wait_seconds, *(time.monotonic() - t for t in self._waiting_since.values())])

    @property
    def oldest_unacknowledged(self):
        """The number below which all writes of the load have been acknowledged."""
        with self._lock:
            return min(self._unacknowledged, default=self.writes)

    @property
    def writes(self):
        """The number of writes that the load has begun."""
        return len(self._receipts)

    def rolled_back(self, writes, certainly):
        """Records that a restore has discarded this range of writes, either certainly or possibly."""
        for number in writes:
            if self._receipts[number] is not False:
                self._receipts[number] = False if certainly else None

    def fill(self):
        locate = self._deployment.locator()
        leaders = {shard[0]: self._deployment.leader(shard) for shard in self._deployment.shards}

        def fill_share(sender, index):
            for batch in range(index, self._batches, CONNECTIONS):
                command = self._command(batch, b"MSET", b"HSET", 2 * BATCH_PAIRS, self._template(batch).pairs)
                if not self._send(sender, command, leaders[locate(self._key(batch))[0]].host):
                    return
        with self._clients(fill_share):
            pass

    @contextlib.contextmanager
    def load(self, keys_per_second):
        """Writes during a `with` block. Each connection has a write acknowledged before it and after it."""
        started, ending = threading.Semaphore(0), threading.Event()
        interval = CONNECTIONS * WRITE_PAIRS / keys_per_second

        def write(sender, index):
            nodes = self._deployment.nodes
            host = nodes[index % len(nodes)].host
            for count in itertools.count():
                due, last = time.monotonic() + interval, ending.is_set()
                host = self._write(sender, host)
                if count == 0:
                    started.release()
                if last or not host:
                    return
                time.sleep(max(0, due - time.monotonic()))
        with self._clients(write):
            for _ in range(CONNECTIONS):
                started.acquire()
            yield
            ending.set()

    def verify(self, share):
        """Checks on every node the numbers of keys and fields, all receipts, and this share of the batches.

        No load may run meanwhile.
        """
        locate = self._deployment.locator()
        kinds = range(self._large_batches), range(self._large_batches, self._batches)
        sample = [batch for kind in kinds for batch in random.sample(kind, max(1, round(share * len(kind))))]
        for shard in self._deployment.shards:
            batches = {batch for batch in range(self._batches) if locate(self._key(batch)) is shard}
            writes = [number for number in range(self.writes) if self._batch_of(number) in batches]
            for node in shard:
                with node.client() as client:
                    if self._deployment.sharded:
                        ok(client.command("READONLY"))
                    self._verify_receipts(node, client, writes)
                    self._verify_counts(node, client, batches, writes)
                    for batch in batches.intersection(sample):
                        self._verify_batch(node, client, batch)

    def _verify_receipts(self, node, client, writes):
        for start in range(0, len(writes), 1000):
            numbers = writes[start:start + 1000]
            replies = client.pipeline([("HEXISTS", LARGE_KEY, self._receipt(number))
                                       if self._is_large(self._batch_of(number)) else ("EXISTS", self._receipt(number))
                                       for number in numbers])
            for number, reply in zip(numbers, replies):
                exists = bool(ok(reply))
                if self._receipts[number] is None:
                    self._receipts[number] = exists
                assert exists or not self._receipts[number], f"{node} has lost the acknowledged write {number}"
                assert self._receipts[number] or not exists, f"{node} has the write {number}, which was rolled back"

    def _verify_counts(self, node, client, batches, writes):
        pairs = {True: 0, False: 0}
        for batch in batches:
            pairs[self._is_large(batch)] += BATCH_PAIRS
        for number in writes:
            pairs[self._is_large(self._batch_of(number))] += self._receipts[number]
        fields, keys = pairs[True], pairs[False] + bool(pairs[True])
        assert (found := client.command("DBSIZE")) == keys, f"{node} has {found} keys instead of {keys}"
        if fields:
            assert (found := client.command("HLEN", LARGE_KEY)) == fields, f"{node} has {found} of {fields} fields"

    def _verify_batch(self, node, client, batch):
        template = self._template(batch)
        client.send(self._command(batch, b"MGET", b"HMGET", BATCH_PAIRS, template.names))
        expected = b"*%d\r\n" % BATCH_PAIRS + template.values.replace(TEMPLATE_TAG, _tag(batch))
        while expected:
            received = client.sock.recv(len(expected))
            assert received and expected.startswith(received), f"{node} differs in batch {batch}: {received[:60]}"
            expected = expected[len(received):]

    @contextlib.contextmanager
    def _clients(self, work):
        """Runs work(sender, index) in each thread. The block's end waits for them, and an exception cancels them."""
        cancelled = threading.Event()
        self._longest_wait_seconds = 0

        def run(index):
            with contextlib.closing(Sender(self._deployment, cancelled)) as sender:
                work(sender, index)

        def ended():
            return all(node.check_alive() for node in self._deployment.nodes) and not any(t.is_alive() for t in threads)
        threads = [threading.Thread(target=run, args=(index,), daemon=True) for index in range(CONNECTIONS)]
        try:
            for thread in threads:
                thread.start()
            yield
            wait_until("all writes are acknowledged", ended, FOREVER, 0.05)
        finally:
            cancelled.set()

    def _send(self, sender, command, host):
        with self._lock:
            self._waiting_since[sender] = time.monotonic()
        host = sender.send(command, host)
        with self._lock:
            seconds = time.monotonic() - self._waiting_since.pop(sender)
            self._longest_wait_seconds = max(self._longest_wait_seconds, seconds)
        return host

    def _write(self, sender, host):
        with self._lock:
            number = self.writes
            self._receipts.append(True)
            self._unacknowledged.add(number)
        batch = self._batch_of(number)
        pairs = self._template(batch).pairs
        part = pairs[:len(pairs) // BATCH_PAIRS * WRITE_PAIRS] + _bulks([self._receipt(number), 1])
        host = self._send(sender, self._command(batch, b"MSET", b"HSET", 2 * WRITE_PAIRS + 2, part), host)
        with self._lock:
            self._unacknowledged.remove(number)
        return host

    def _command(self, batch, on_keys, on_fields, count, bulks):
        """Encodes the command that suits the batch, with `count` arguments that are already encoded."""
        head = [on_fields, LARGE_KEY] if self._is_large(batch) else [on_keys]
        return b"*%d\r\n" % (len(head) + count) + _bulks(head) + bulks.replace(TEMPLATE_TAG, _tag(batch))

    def _is_large(self, batch):
        return batch < self._large_batches

    def _key(self, batch):
        """Returns a key in the batch's hash slot."""
        return LARGE_KEY if self._is_large(batch) else _tag(batch)

    def _template(self, batch):
        return self._templates[batch % TEMPLATES]

    def _batch_of(self, write):
        return write * 1_000_003 % self._batches  # A prime spreads consecutive writes over all batches.

    def _receipt(self, write):
        return b"%s:write:%d" % (_tag(self._batch_of(write)), write)
