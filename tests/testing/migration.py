"""Sets up the sources of a migration, and interrupts imports from them under writes."""
import contextlib
import pathlib
import signal
import socket
import threading
import time

from testing.ctl import RunningImport, ctl, succeeded
from testing.ports import free_port
from testing.replication import NO_DELAY, down_after_ms, follow, source_url, start_sentinels
from testing.resp import as_dict, info, ok
from testing.shards import SLOTS, form_valkey_cluster, key_slot
from testing.wait import join_all, wait_until

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGKILL)


def managed_url(servers, *forbidden):
    """Returns the URL of the first server, with a login that is restricted as in a managed service."""
    for server in servers:
        ok(server.command("ACL", "SETUSER", "tenant", "on", ">secret", "~*", "&*", "+@all", "-psync", "-sync",
                          "-replconf", "-config", *(f"-{command}" for command in forbidden)))
    return source_url(servers[0]).replace("//", "//tenant:secret@")


def unread_bytes(server):
    """Returns how many bytes wait in the kernel for the server's connections."""
    rows = [line.split() for line in pathlib.Path("/proc/net/tcp").read_text().splitlines()[1:]]
    return sum(int(queues.split(":")[1], 16) for _, local, _, state, queues, *_ in rows
               if local.endswith(f":{server.port:04X}") and state == "01")


def as_importer(node):
    """Returns a connection that may write during the running import."""
    client = node.client()
    ok(client.command("IMPORT", "ATTACH", as_dict(client.command("IMPORT", "STATUS"))["id"]))
    return client


def stall_under_pause(running, node):
    """Starts the cutover of an idle source, and keeps it in its last comparison until `node` is resumed."""
    running.await_line("starts the cutover")
    node.pause()
    running.start_cutover()
    running.await_line("writes on the source are paused")
    wait_until("it waits for Kiwi", lambda: unread_bytes(node) > 0)


class Counter(threading.Thread):
    """Increments a key on one server until move() or finish(). `acknowledged` counts the replies."""

    def __init__(self, server, key):
        super().__init__(daemon=True)
        self.key, self.acknowledged, self.client = key, 0, server.client(timeout=600)
        self.finishing = False
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            while not self.finishing and self.client.command("INCR", self.key) == self.acknowledged + 1:
                self.acknowledged += 1
                time.sleep(0.002)

    def await_progress(self):
        before = self.acknowledged
        wait_until("the source takes writes", lambda: self.acknowledged > before + 1, 20)

    def finish(self):
        """Stops after the next reply."""
        self.finishing = True
        join_all([self])

    def move(self):
        """Hangs up on a paused source."""
        self.client.sock.shutdown(socket.SHUT_RDWR)
        join_all([self])


def start_counters(master_of, keys):
    """Adds `keys` keys and a Counter to each half of the slots. master_of(half) returns the server."""
    counters = []
    for tag in "ab":
        master = master_of(key_slot(tag) * 2 // SLOTS)
        master.client().pipeline([("SET", f"{{{tag}}}{i}", i, "EX", 3600) for i in range(keys)])
        counters.append(Counter(master, tag))
    return counters


def expect_all_writes(node, counters):
    assert [int(node.command("GET", counter.key)) for counter in counters] == [c.acknowledged for c in counters]


def start_valkey_cluster(start):
    """Returns two masters with half of the slots each, a replica of the first one, and a master without slots."""
    servers = [start({"cluster-enabled": "yes", "cluster-port": free_port(), **NO_DELAY}) for _ in range(4)]
    form_valkey_cluster(servers, [(0, SLOTS // 2 - 1), (SLOTS // 2, SLOTS - 1)])
    ok(servers[2].command("CLUSTER", "REPLICATE", servers[0].command("CLUSTER", "MYID")))
    wait_until("the replica follows", lambda: info(servers[2], "replication").get("master_link_status") == "up")
    return servers


def interrupt_cutovers(start, node, chance, folder, *, rounds, keys, cluster=False, down_after=None,
                       psync=True):
    """Sends a signal to `rounds` cutovers at random moments, and lets a last one finish.

    start(args) starts one server of the source. `down_after` adds Sentinels, and is in milliseconds.
    """
    if cluster:
        servers = start_valkey_cluster(start)
    else:
        servers = [start(NO_DELAY) for _ in range(3)]
        for replica in servers[1:]:
            follow(replica, servers[0])
    sentinels = start_sentinels(servers[0], 3, down_after) if down_after else []
    url = source_url(servers[0]) if psync else managed_url(servers)
    counters = start_counters(lambda half: servers[half if cluster else 0], keys)
    words = ("--cutover", "--flush", "--yes", "--widen-users", url)  # The rounds change a user's rights.

    for _ in range(rounds):
        if not psync:
            tracking = chance.choice("+-") + "client|tracking"
            for server in servers:
                ok(server.command("ACL", "SETUSER", "tenant", tracking))
        with RunningImport(folder, node, *words) as running:
            # Each phase gets its share of the signals, however short it is.
            phase, seconds = chance.choice([("", 2), ("waiting for the source", 2), ("imported in", 2),
                                            ("are paused", 0.1), ("keys compared", 0.05), ("pausing the source", 0.02)])
            running.await_line(phase)
            time.sleep(chance.uniform(0, seconds))
            running.process.send_signal(chance.choice(SIGNALS))
            code = running.wait()
            if code == 0 or "clients can move" in running.said():
                expect_all_writes(node, counters)
            if "--unpause URL undoes" in running.said():  # The signal came too late to prevent the cutover.
                succeeded(ctl("import", "--unpause", url))
                node.command("FLUSHALL")  # Otherwise Kiwi refuses to repeat a migration.
        for counter in counters:
            counter.await_progress()
        assert all(down_after_ms(sentinel) == down_after for sentinel in sentinels)

    with RunningImport(folder, node, *words) as running:
        running.await_line("waiting for the clients to move")
        for counter in counters:
            counter.move()
        assert running.wait() == 0 and psync != ("scans its keys" in running.said())
    expect_all_writes(node, counters)
    assert node.command("DBSIZE") == 2 * keys + 2
    assert all(b"paused_actions:none" not in server.command("INFO", "clients") for server in servers)
    assert not any("+odown" in sentinel.log.read_text() for sentinel in sentinels)
