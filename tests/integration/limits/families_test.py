"""No command gets a node with default options killed in a container of 256 MB. families.py lists the forms.

A node may refuse a form or disconnect its client. Run with -s to see the time and the first reply of each form.
"""
import collections
import concurrent.futures
import contextlib
import json
import re
import selectors
import threading
import time

import pytest

from limits.families import COPY, FAMILIES, MB, MEMBERS, Data, Form, call
from testing.cgroups import memory_cgroups
from testing.cluster import STEADY, Cluster
from testing.resp import RespError, info, ok
from testing.server import REPORT_UNKNOWN, ServerFailure
from testing.suites import by_depth
from testing.wait import wait_until

LIMIT_BYTES = 256 * MB
CLIENTS = 50
MODES = ("alone", "pipelined", "in MULTI", f"from {CLIENTS} clients")
DEADLINE_SECONDS = 300
WORK_LIMIT = "storage.apply-work-limit"
# The error for an unknown command repeats its name, also in a transaction or to a subscriber.
END = b"end-of-the-form"
CACHE = {"storage.backend": "memory"}
MEMBERS_OF_2KB = [f"{i:049}" for i in range(40)]


def test_each_command_is_in_one_family(node):
    table = collections.Counter(row[0].decode() for entry in node.command("COMMAND") for row in entry[9] or [entry])
    assigned = collections.Counter(name for names in MEMBERS.values() for name in names)
    assert not table - assigned, "add these commands to families.py, with their most expensive forms"
    assert not assigned - table, "these commands are unknown, or in several families"


def test_the_forms_are_valid(node):
    for family in FAMILIES.values():
        for item in family(lambda size: min(size, 3)):
            is_form = isinstance(item, Form)
            with node.client() as client:
                client.send(b"".join(item.calls) + (is_form and item.undo or b"") + call("", END))
                errors = []
                while END.decode() not in str(reply := client.read()):
                    errors += [reply] if isinstance(reply, RespError) else []
            assert [error.split()[0] for error in errors] == ([item.error] if is_form and item.error else []), errors
        ok(node.command("FLUSHALL"))


def copy_of(request, number):
    return request.replace(COPY.encode(), b"%04d" % number)


class Sender:
    """A connection that sends its requests without blocking, and discards the replies."""

    scratch = memoryview(bytearray(MB))

    def __init__(self, node, requests, unfinished):
        self.sock = node.client().sock
        self.sock.setblocking(False)
        self.unsent = collections.deque(map(memoryview, requests))
        self.unsent.append(self.unsent.pop()[:-3] if unfinished else call("", END))
        self.head = self.tail = b""

    def step(self, events):
        """Returns false once the node has answered everything, or has closed the connection."""
        try:
            if events & selectors.EVENT_READ:
                data = self.scratch[:self.sock.recv_into(self.scratch)]
                # Invalidations may follow the end.
                ended = END in self.tail + data[:200] or self.scratch.obj.find(END, 0, len(data)) >= 0
                self.head, self.tail = self.head or bytes(data[:60]), (self.tail + data[-200:])[-200:]
                return bool(data) and not ended
            if rest := self.unsent[0][self.sock.send(self.unsent[0]):]:
                self.unsent[0] = rest
            else:
                self.unsent.popleft()
        except BlockingIOError:
            pass
        except ConnectionError:
            return False
        return True


def send_all(node, connections, unfinished):
    """Sends each list of requests on its own connection. All stay open to the end. Returns the start of one reply."""
    with selectors.DefaultSelector() as selector, contextlib.ExitStack() as stack:
        senders = [Sender(node, requests, unfinished) for requests in connections]
        for sender in senders:
            selector.register(stack.enter_context(sender.sock), selectors.EVENT_READ | selectors.EVENT_WRITE, sender)

        def done():
            ready = selector.select(0.3)
            for key, events in ready:
                if not key.data.step(events):
                    selector.unregister(key.fileobj)
                elif not key.data.unsent:
                    selector.modify(key.fileobj, selectors.EVENT_READ, key.data)
            return not selector.get_map() or (unfinished and not ready)
        wait_until("each client is answered or disconnected", done, DEADLINE_SECONDS, pause=0)
        return senders[0].head


@contextlib.contextmanager
def bystander(node):
    """Reads during the block. The client may have to wait for a long command, but gets no OOM and stays connected."""
    done = threading.Event()

    def is_served():
        reply = client.command("GET", "bystander")
        assert reply is None or reply.startswith(("BUSY", "LOADING")), f"another client got {reply}"
        return reply is None

    def keep_reading():
        while not done.wait(0.02):
            wait_until("another client is served", is_served)

    with node.client() as client, concurrent.futures.ThreadPoolExecutor(1) as pool:
        reading = pool.submit(keep_reading)
        try:
            yield
        finally:
            done.set()
        reading.result()


def insist(node, requests, db=0):
    """Sends each request until the node has room for it."""
    def accepted(request):
        client.send(request)
        return not str(client.read()).startswith(("OOM", "LOADING", "BUSY "))

    with node.client() as client:
        ok(client.command("SELECT", db))
        for request in requests:
            wait_until(f"the node accepts {request[:60]}", lambda: accepted(request))


def prepare(node, data, share, chance):
    """Creates the missing data, and fills another database until the node holds `share` of a cache's maxmemory."""
    for item in data:
        if node.command("TOUCH", item.key) != 1:
            insist(node, item.calls)
            assert node.command("EXISTS", item.key) == 1, f"{item.key} was refused"
    memory = info(node, "memory")
    missing = int(share * (int(memory["maxmemory"]) or LIMIT_BYTES // 2)) - int(memory["used_memory_dataset"])
    insist(node, (call("MSET", *(chance.randbytes(size) for size in (8, 4000) * 50))
                  for _ in range(missing // (50 * 4200))), db=1)


@contextlib.contextmanager
def smaller_work_limit(node, divisor):
    limit = int(node.command("CONFIG", "GET", WORK_LIMIT)[1])
    ok(node.command("CONFIG", "SET", WORK_LIMIT, limit // divisor))
    yield
    insist(node, [call("CONFIG SET", WORK_LIMIT, limit)])


def attack(node, form, mode):
    """Sends the form, and removes what it has stored. Returns the start of one reply."""
    count = dict(zip(MODES, (1, by_depth(4, 50), by_depth(10, 50), CLIENTS)))[mode]
    request = b"".join(form.calls)
    copies = [copy_of(request, number) for number in range(count)] if COPY.encode() in request else [request] * count
    if mode == "in MULTI":
        copies = [call("MULTI"), *copies] + ([] if form.unfinished else [call("EXEC")])
    with contextlib.ExitStack() as stack:
        if form.runaway and count > 1:  # Each copy would take seconds.
            stack.enter_context(smaller_work_limit(node, by_depth(250, 10)))
        for subscription in form.listeners:
            listener = stack.enter_context(node.client())
            listener.send(subscription)
            listener.sock.recv(1)
        stack.enter_context(bystander(node))
        head = send_all(node, [[copy] for copy in copies] if mode == MODES[-1] else [copies], form.unfinished)
    insist(node, [copy_of(form.undo, number) for number in range(count) if form.undo] + [call("DEL out")])
    return head


def reserved_bytes(node):
    return sum(int(value) for name, value in info(node, "memory").items()
               if name.startswith("mem_") and name.endswith("_reserved"))


@contextlib.contextmanager
def step(name, cluster, groups):
    """Names the step in its failure. Ends the nodes then, so that no report of their exit takes its place."""
    try:
        yield
        assert not any(group.kills() for group in groups)
    except Exception as error:
        for server in cluster.servers:
            with contextlib.suppress(ServerFailure):
                server.kill()
        cause = "the kernel has killed a node" if any(group.kills() for group in groups) else repr(error)
        raise AssertionError(f"{name}: {cause}") from error


FULL_DEPTH = pytest.mark.suite("stress", full=True)


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.exclusive
@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("options, nodes, share", [
    pytest.param(CACHE, 1, 2 / 3, id="cache"),
    pytest.param({}, 1, 1, id="durable"),
    pytest.param(CACHE, 1, 1, id="full", marks=FULL_DEPTH),
    pytest.param(CACHE | STEADY, 3, 2 / 3, id="follower", marks=FULL_DEPTH)])
def test_a_node_survives(family, options, nodes, share, chance):
    items = list(FAMILIES[family](lambda size: size))
    data = [item for item in items if isinstance(item, Data)]
    modes = MODES if options else by_depth(MODES[:-1], MODES)  # The many clients take most of the time.
    options = options | REPORT_UNKNOWN  # A node without a leader then keeps its connections.
    with memory_cgroups(nodes, LIMIT_BYTES) as groups, contextlib.closing(Cluster(options, nodes)) as cluster:
        for server, group in zip(cluster.servers, groups):
            server.launcher = group.launcher()
        node = (cluster.start().followers() or cluster.servers)[0]
        for form, mode in ((item, mode) for item in items if isinstance(item, Form) for mode in modes):
            with step(f"{form.name}, {mode}", cluster, groups):
                prepare(node, data, share, chance)
                begin = time.monotonic()
                head = attack(node, form, mode)
                # Idle connections and the definitions of indexes keep a little.
                wait_until("the reservations are released", lambda: max(map(reserved_bytes, cluster.servers)) < MB)
                insist(node, [call("SET served 1")])
                print(f"{time.monotonic() - begin:5.1f} s  {form.name}, {mode}: {head}")
        with step("the next start", cluster, groups):
            node.kill()
            node.start()
            cluster.wait_serving(DEADLINE_SECONDS)


@contextlib.contextmanager
def contained_node():
    with memory_cgroups(1, LIMIT_BYTES) as groups, contextlib.closing(Cluster({}, 1)) as cluster:
        node = cluster.servers[0]
        node.launcher = groups[0].launcher()
        cluster.start()
        with step("the scripts", cluster, groups):
            yield node


def fill(node, client, free_megabytes, chance):
    """Stores strings of 128 KB up to `free_megabytes` below the point at which writes stop. Returns their keys."""
    count = 0
    while client.command("SET", count, chance.randbytes(MB // 8)) == "OK":
        count += 1
    client.command("DEL", *range(8 * free_megabytes))
    insist(node, [call("SET served 1")])
    return range(8 * free_megabytes, count)


# Holds ARGV[1] megabytes in its heap, and stores them.
GREEDY = """local held = {}
    for i = 1, 10 * ARGV[1] do held[i] = string.rep('x', 1e5 + i) redis.call('RPUSH', KEYS[1], held[i]) end
    redis.call('SET', 'ran', 1)"""


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.parametrize("clients, free_megabytes", [(CLIENTS, 80), (1, 4)])
def test_modest_scripts_turn_greedy(clients, free_megabytes, chance):
    """The scripts differ, so none predicts another."""
    scripts = [f"local {'a' * (1 + i)} {GREEDY}" for i in range(clients)]
    with contained_node() as node, node.client() as client:
        insist(node, [call("EVAL", script, 1, "k", 0) for script in scripts * 3])
        fill(node, client, free_megabytes, chance)
        send_all(node, [[call("EVAL", script, 1, f"k{i}", 15)] for i, script in enumerate(scripts)], False)
        assert client.command("KEYS", "k*"), "no script has run"


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
def test_a_pipeline_of_scripts_that_create_many_small_streams():
    script = "for i = 1, ARGV[1] do redis.call('XADD', KEYS[1] .. i, '*', 'a', 'b') end"
    with contained_node() as node, node.client() as client:
        insist(node, [call("EVAL", script, 1, "modest", 1)] * 3)
        replies = client.pipeline([("EVAL", script, 1, f"{i}:", 25_000) for i in range(30)])
        assert replies[0] is None and replies[-1].startswith(("BUSY", "OOM", "ERR Script exceeded"))


def write_to_each(node, mode, command, keys, value):
    calls = [call(command, key, value) for key in keys]
    if mode == "in a script":
        script = "for i = 3, #ARGV do redis.call(ARGV[1], ARGV[i], ARGV[2]) end"
        calls = [call("EVAL", script, 0, command, value, *keys)]
    elif mode == "in MULTI":
        calls = [call("MULTI"), *calls, call("EXEC")]
    count = CLIENTS if mode == MODES[-1] else 1
    return send_all(node, [[b"".join(calls[i::count])] for i in range(count)], False)


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.parametrize("mode", ["in a script", *MODES[1:]])
@pytest.mark.parametrize("command", ["APPEND", "SADD"])
def test_short_writes_expand_many_values(command, mode, chance):
    sets = [f"set{i}" for i in range(5000)]
    with contained_node() as node, node.client() as client:
        client.pipeline([("SADD", "set", *range(512))] + [("COPY", "set", key) for key in sets])
        strings = fill(node, client, 4, chance)
        write_to_each(node, mode, command, sets if command == "SADD" else strings, "x")
        assert client.command("DEL", "set") == 1


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.parametrize("write, calls, args", [
    pytest.param("'XREADGROUP', 'GROUP', 'g', KEYS[1] .. i, 'STREAMS', 's', '>'", 40, [60_000], id="consumers"),
    pytest.param("'RPUSH', KEYS[1], string.rep('x', 1000)", 40, [60_000], id="elements"),
    pytest.param("'SET', KEYS[1], ARGV[2]", 2000, [1, "x" * 30_000], id="arguments")])
def test_scripts_that_are_never_refused_stop_growing(write, calls, args, chance):
    script = f"local n = redis.call('DEL', KEYS[1]) for i = 1, ARGV[1] do redis.call({write}) end return n"
    with contained_node() as node, node.client() as client:
        ok(client.command("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"))
        fill(node, client, 4, chance)
        for i in range(calls):
            client.command("EVAL", script, 1, f"k{i}:", *args)
        assert client.command("EVAL", script, 1, "s", 0) == 1


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
def test_a_script_moves_many_chunks_to_the_next_size_class(chance):
    push = "for i = ARGV[1], ARGV[2] do redis.call('RPUSH', 'list' .. i, unpack(ARGV, 3)) end"
    with contained_node() as node, node.client() as client:
        insist(node, [call("EVAL", push, 0, i, i + 499, *["x" * 49] * 40) for i in range(0, 60_000, 500)])
        fill(node, client, 4, chance)
        assert "exceeded the limit" in client.command("EVAL", push, 0, 0, 60_000, "x" * 60)


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.parametrize("mode", ["in a script", *MODES[1:]])
@pytest.mark.parametrize("create, content, command, argument", [
    pytest.param("RPUSH", ["x" * 49] * 40, "RPUSH", "y" * 60, id="list-grows"),
    pytest.param("APPEND", ["x" * 2000], "APPEND", "y" * 60, id="string-grows"),
    pytest.param("SADD", MEMBERS_OF_2KB, "SADD", "y" * 60, id="set-grows"),
    pytest.param("RPUSH", ["x" * 49] * 41, "LPOP", 1, id="list-shrinks"),
    pytest.param("SADD", [*MEMBERS_OF_2KB, "y" * 60], "SREM", "y" * 60, id="set-shrinks")])
@pytest.mark.parametrize("free_megabytes", [8, pytest.param(40, marks=FULL_DEPTH)])
def test_values_that_move_leave_holes(create, content, command, argument, mode, free_megabytes, chance):
    """Only every second value changes its size class, so the pages of the old class stay in use."""
    script = "for i = ARGV[2], ARGV[2] + 499 do redis.call(ARGV[1], 'k' .. i, unpack(ARGV, 3)) end"
    with contained_node() as node, node.client() as client:
        insist(node, [call("EVAL", script, 0, create, i, *content) for i in range(0, 40_000, 500)])
        fill(node, client, free_megabytes, chance)
        write_to_each(node, mode, command, [f"k{i}" for i in range(0, 40_000, 2)], argument)
        assert client.command("DEL", "k0") == 1
        digest = client.command("DEBUG", "DIGEST")
        node.kill()
        assert node.start().command("DEBUG", "DIGEST") == digest


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.parametrize("mode, free_megabytes", [("in a script", 8), (MODES[-1], 1)])
def test_writes_wait_for_defragmentation_ever_more_rarely(mode, free_megabytes, chance):
    """The pops leave holes in a quarter of the container, which has room for a tenth."""
    script = "for i = ARGV[1], ARGV[1] + 499 do redis.call('RPUSH', 'k' .. i, unpack(ARGV, 2)) end"
    with contained_node() as node, node.client() as client:
        insist(node, [call("EVAL", script, 0, i, *["x" * 49] * 41) for i in range(0, 60_000, 500)])
        ok(client.command("RAFT.CHECKPOINT"))  # One that began later would take a part of that room.
        fill(node, client, free_megabytes, chance)
        write_to_each(node, mode, "LPOP", [f"k{i}" for i in range(0, 60_000, 2)], 1)
        walks = re.findall(r"waited for defragmentation.*before=(\d+) wasted_bytes=(\d+)", node.log.read_text())
        gains = [int(before) - int(after) for before, after in walks]
        assert gains and sum(gain < LIMIT_BYTES / 32 for gain in gains) <= 2


@pytest.mark.suite("stress")
@pytest.mark.needs("root")
@pytest.mark.parametrize("mode", ["in a script", "pipelined"])
@pytest.mark.parametrize("create, keys, write", [
    pytest.param(("RPUSH", *["x" * 49] * 41), 60_000, ("LPOP", 1), id="small lists"),
    pytest.param(("HSET", *(f"{i // 2:049}" for i in range(800))), 2500, ("HDEL", "0" * 49), id="hashes of 40 KB"),
    pytest.param(("JSON.SET", "$", json.dumps({f"a{i}": "x" * 100 for i in range(20_000)})), 50, ("JSON.DEL", "$.a0"),
                 id="documents of 2 MB")])
def test_a_checkpoint_keeps_few_old_values_in_memory(create, keys, write, mode, chance):
    """The checkpoint needs the old values of the written keys, which fill a quarter of the container."""
    names = [f"k{i}" for i in range(keys)]
    with contained_node() as node, node.client() as client:
        ok(client.command(create[0], "model", *create[1:]))
        for first in range(0, keys, 200):
            assert set(client.pipeline([("COPY", "model", name) for name in names[first:first + 200]])) == {1}
        ok(client.command("RAFT.CHECKPOINT"))
        fill(node, client, 8, chance)
        ok(client.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", "16mb"))
        ok(client.command("BGREWRITEAOF"))
        wait_until("the checkpoint runs", lambda: node.status()["checkpoint_running"] == "yes")
        reply = write_to_each(node, mode, write[0], names[::2], write[1])
        assert not reply.startswith(b"-")
        written, untouched, model = client.command("DEBUG", "DIGEST-VALUE", names[0], names[1], "model")
        assert written != untouched == model
        ok(client.command("CONFIG", "SET", "storage.checkpoint-bytes-per-second", 0))
        wait_until("the checkpoint ends", lambda: node.status()["checkpoint_running"] == "no")
        assert node.status()["checkpoint_ok"] == "yes"
        digest = client.command("DEBUG", "DIGEST")
        node.kill()
        assert node.start().command("DEBUG", "DIGEST") == digest
