"""The client that runs in a pod, so that it meets Services and cluster DNS as an application does.

It reads pickled calls of Application's methods from its input, and writes their pickled results to its output.
"""
import collections
import contextlib
import itertools
import os
import pickle
import ssl
import sys
import threading
import time

from testing.resp import Client, RespError

# Three writers reconnect well within the preStop delay of a pod. The fourth keeps its connection until it fails, as a
# connection pool does.
POOLED = sys.maxsize
WRITES_PER_CONNECTION = (10, 10, 10, POOLED)


class Session(contextlib.ExitStack):
    """Connections that start at one host, and follow redirects to other shards."""

    def __init__(self, application, host, timeout):
        super().__init__()
        self._application, self._host, self._timeout, self._clients = application, host, timeout, {}

    def command(self, *command):
        host, prefix = self._host, []
        for _ in range(5):
            if host not in self._clients:
                client = self.enter_context(Client(6379, host, timeout=self._timeout, tls=self._application.tls))
                if (reply := client.command("AUTH", *self._application.login)) != "OK":
                    return reply
                self._clients[host] = client
            reply = self._clients[host].pipeline([*prefix, command])[-1]
            if not (isinstance(reply, RespError) and reply.startswith(("MOVED ", "ASK "))):
                break
            host, prefix = reply.split()[2].rpartition(":")[0], [["ASKING"]] * reply.startswith("ASK ")
        return reply


class Application:
    def __init__(self):
        self.login, self.tls = (), None
        if os.path.exists("/tls/ca.crt"):
            self.tls = ssl.create_default_context(cafile="/tls/ca.crt")
            self.tls.load_cert_chain("/tls/tls.crt", "/tls/tls.key")
            self.tls.check_hostname = False  # The tests also reach pods by their addresses.
        self._numbers, self._acknowledged = itertools.count(), []
        self._stopping, self._writers, self._times, self._errors = threading.Event(), [], [], []

    def log_in(self, *login):
        """Sets the arguments of AUTH for new connections."""
        self.login = login

    def ask(self, host, *command):
        """Returns the reply, or None if the host does not answer."""
        with contextlib.suppress(OSError), Session(self, host, 10) as session:
            return session.command(*command)
        return None

    def start_writing(self, host):
        self._stopping.clear()
        self._times, self._errors = [[time.monotonic()] for _ in WRITES_PER_CONNECTION], []
        self._writers = [threading.Thread(target=self._write, args=[host, times, writes], daemon=True)
                         for times, writes in zip(self._times, WRITES_PER_CONNECTION)]
        for writer in self._writers:
            writer.start()

    def stop_writing(self):
        """Returns the most seconds that any writer went without an acknowledgement, the time of day, and the errors."""
        gaps = [gap for times in self._times for gap in itertools.pairwise([*times, time.monotonic()])]
        self._stopping.set()
        for writer in self._writers:
            writer.join()
        pause, begin = max((after - before, before) for before, after in gaps)
        clock = time.strftime("%T", time.gmtime(begin + time.time() - time.monotonic()))
        return pause, clock, dict(collections.Counter(self._errors))

    def count_writes(self):
        return len(self._acknowledged)

    def count_missing(self, host):
        """Returns how many of all acknowledged keys the host lacks, or None if it cannot tell."""
        by_tag = collections.defaultdict(list)
        for key in list(self._acknowledged):
            by_tag[key.partition("}")[0]].append(key)
        with contextlib.suppress(OSError), Session(self, host, 10) as session:
            counts = [session.command("EXISTS", *keys) for keys in by_tag.values()]
            if all(isinstance(count, int) for count in counts):
                return sum(map(len, by_tag.values())) - sum(counts)
        return None

    def _note_error(self, error):
        self._errors.append(error)
        print(time.strftime("%T", time.gmtime()), threading.current_thread().name, error, file=sys.stderr, flush=True)

    def _write(self, host, times, writes_per_connection):
        """A failed write is retried, so that one shard that is down stops the writer."""
        number = next(self._numbers)
        while not self._stopping.is_set():
            before = len(times)
            try:
                with Session(self, host, 2) as session:
                    for _ in range(writes_per_connection):
                        if self._stopping.wait(0.1) or not self._write_key(session, f"{{{number % 16}}}{number}"):
                            break
                        times.append(time.monotonic())
                        number = next(self._numbers)
            except OSError as error:
                closed = writes_per_connection == POOLED and len(times) > before and isinstance(error, ConnectionError)
                self._note_error("pooled connection closed" if closed else f"connection: {error}")

    def _write_key(self, session, key):
        """Reads the last key of any writer, and writes a new one. Returns false after an error reply."""
        read = session.command("EXISTS", self._acknowledged[-1]) if self._acknowledged else 1
        if read == 0:
            self._note_error("stale read")
        reply = read if isinstance(read, RespError) else session.command("SET", key, 1)
        if reply != "OK":
            self._note_error(str(reply)[:100])
            return False
        self._acknowledged.append(key)
        return True


def main():
    application = Application()
    while sys.stdin.buffer.peek():
        method, args = pickle.load(sys.stdin.buffer)
        pickle.dump(getattr(application, method)(*args), sys.stdout.buffer)
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    main()
