"""Blocked clients: the order in which they are served, which node serves them, and what ends their wait."""
import contextlib
import re
import threading
import time

import pytest

from testing import leader_changes
from testing.cluster import STEADY
from testing.resp import RespError, encode, info, ok
from testing.server import FAULTS, REPORT_UNKNOWN
from testing.wait import wait_until

pytestmark = pytest.mark.smoke


def blocked(server):
    return int(info(server, "clients")["blocked_clients"])


def wait_blocked(server, count):
    wait_until(f"{count} blocked clients", lambda: blocked(server) == count)


def waiting(server, *command):
    """A client whose command has begun to wait."""
    before = blocked(server)
    client = server.client()
    client.send(encode(*command))
    wait_blocked(server, before + 1)
    return client


def test_blocked_clients_are_served_in_order(node, client):
    for push, pop in ((("RPUSH", "q", "a", "b", "c"), ("BLPOP", "q", 0)),
                      (("ZADD", "q", 1, "a", 2, "b", 3, "c"), ("BZPOPMIN", "q", 0))):
        clients = [waiting(node, *pop) for _ in range(4)]
        client.command(*push)
        assert [c.read()[1] for c in clients[:3]] == [b"a", b"b", b"c"]
        client.command(push[0], "q", *push[2:-1][-1:] if push[0] == "RPUSH" else (1, "d"))
        assert clients[3].read()[0] == b"q"
        assert client.command("EXISTS", "q") == 0


def test_a_new_consumer_does_not_overtake_a_waiting_one(node, client):
    client.pipeline([("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM"), ("XGROUP", "CREATECONSUMER", "s", "g", "old")])
    workers = [waiting(node, "XREADGROUP", "GROUP", "g", name, "BLOCK", 0, "COUNT", 1, "STREAMS", "s", ">")
               for name in ("old", "new")]
    client.pipeline([("XADD", "s", "1-1", "job", 1), ("XADD", "s", "1-2", "job", 2)])
    assert [worker.read()[0][1][0][0] for worker in workers] == [b"1-1", b"1-2"]


def test_leftover_elements_go_to_the_next_blocked_client(node, client):
    """The next client gets the elements that a woken one leaves. A client that gets none still times out."""
    first, second = waiting(node, "BLPOP", "k1", "k2", 0), waiting(node, "BLPOP", "k2", 0)
    client.pipeline([("MULTI",), ("RPUSH", "k2", "x"), ("RPUSH", "k1", "y"), ("EXEC",)])
    assert first.read() == [b"k1", b"y"], "the first of its keys serves, as in Valkey"
    assert second.read() == [b"k2", b"x"]
    client.command("SET", "text", "t")
    refused, served = waiting(node, "BLMOVE", "q", "text", "LEFT", "LEFT", 0), waiting(node, "BLPOP", "q", 0)
    client.command("RPUSH", "q", "x")
    assert isinstance(refused.read(), RespError) and served.read() == [b"q", b"x"]
    rivals = [node.client() for _ in range(8)]
    for _ in range(20):
        client.command("RPUSH", "q", "x")
        for rival in rivals:
            rival.send(encode("BLPOP", "q", "0.02"))
        assert sorted(map(str, (rival.read() for rival in rivals)))[:-1] == ["None"] * 7


def test_a_push_replies_after_blocked_clients_are_served(node, client):
    """The push's reply waits for the woken clients, also through chains of lists."""
    for _ in range(50):
        mover = waiting(node, "BLMOVE", "a", "b", "LEFT", "RIGHT", 0)
        taker = waiting(node, "BLPOP", "b", 0)
        client.command("RPUSH", "a", "x")
        assert client.command("EXISTS", "a", "b") == 0
        assert mover.read() == b"x" and taker.read() == [b"b", b"x"]


def test_a_value_of_another_type_serves_nobody(node, client):
    client.command("SET", "text", "t")
    with waiting(node, "BLMOVE", "q", "text", "LEFT", "LEFT", 0) as refused:
        client.command("RPUSH", "q", "x")
        assert isinstance(refused.read(), RespError)
    client.command("DEL", "q")
    waits = [waiting(node, *pop.split()) for pop in ("BLPOP q 0", "BLMOVE q r LEFT LEFT 0", "BZPOPMIN q 0")]
    client.command("HSET", "q", "f", "v")
    for push in (("RPUSH", "q", "x"), ("ZADD", "q", 1, "x")):
        assert isinstance(client.command(*push), RespError)
    assert blocked(node) == 3
    client.command("DEL", "q")
    client.command("RPUSH", "q", "x", "y")
    assert waits[0].read() == [b"q", b"x"] and waits[1].read() == b"y"
    client.command("ZADD", "q", 1, "x")
    assert waits[2].read() == [b"q", b"x", b"1"]


def test_a_woken_client_that_fails_leaves_the_element_to_the_next(node, client):
    with waiting(node, "BLPOP", "text", "q", 0), waiting(node, "BLPOP", "q", 0) as second:
        client.command("SET", "text", "t")
        client.command("RPUSH", "q", "x")
        assert second.read() == [b"q", b"x"]


def test_a_woken_client_moves_its_element_even_if_memory_is_full(node, client):
    with waiting(node, "BLMOVE", "q", "r", "LEFT", "LEFT", 0) as mover:
        client.pipeline([("RPUSH", "p", "x"), ("CONFIG", "SET", "maxmemory", 1), ("RENAME", "p", "q"),
                         ("CONFIG", "SET", "maxmemory", 0)])
        assert mover.read() == b"x"


def test_a_blocked_group_read_creates_its_consumer(node, client):
    client.command("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
    with waiting(node, *"XREADGROUP GROUP g c BLOCK 0 STREAMS s >".split()) as reader, waiting(node, "BLPOP", "q", 0):
        assert client.command("XGROUP", "CREATECONSUMER", "s", "g", "c") == 0
        counts = ("total_blocking_keys", "total_blocking_keys_on_nokey")
        wait_until("both keys count", lambda: [info(client, "clients")[name] for name in counts] == ["2", "1"])
        client.command("XADD", "s", "1-0", "f", "v")
        assert reader.read() == [[b"s", [[b"1-0", [b"f", b"v"]]]]]


def test_a_failed_push_affects_no_blocked_client(start_node):
    options = {"raft.fsync": "always", **FAULTS, **REPORT_UNKNOWN}
    node = start_node(options)
    client = node.client()
    clients = [waiting(node, "BLPOP", "q", 0) for _ in range(5)]
    client.command("FAULT.DISK", "fail-all-syncs", 1)
    assert isinstance(client.command("RPUSH", "q", "lost"), RespError)
    assert blocked(node) == 5
    client.command("FAULT.DISK", "clear", "")
    wait_until("writes are taken again", lambda: client.command("SET", "probe", 1) == "OK")
    client.command("RPUSH", "q", *range(5))
    replies = [c.read() for c in clients]
    assert not any(isinstance(reply, RespError) for reply in replies), replies


THREADS = {"runtime.network-threads-min": 4, "runtime.network-threads-max": 4}
ONE_THREAD = dict.fromkeys(THREADS, 1)


def resize(client, threads):
    words = (word for end in ("min", "max") for word in (f"runtime.network-threads-{end}", threads))
    assert client.command("CONFIG", "SET", *words) == "OK"


def test_blocked_clients_outlast_disk_errors_and_full_memory(start_node):
    """Neither a failed disk nor full memory ends a wait, even if the connection moves to another network thread."""
    options = {"raft.fsync": "always", **FAULTS, **REPORT_UNKNOWN, **THREADS}
    node = start_node(options)
    client = node.client()
    clients = [waiting(node, "BLMOVE", "q", "r", "LEFT", "LEFT", 0) for _ in range(8)]
    client.command("FAULT.DISK", "fail-all-syncs", 1)
    assert isinstance(client.command("SET", "lost", 1), RespError)
    client.command("CONFIG", "SET", "maxmemory", 1)
    resize(client, 1)
    wait_until("the threads have ended", lambda: info(client, "runtime")["network_threads_alive"] == "1")
    assert blocked(node) == len(clients), f"{blocked(node)} of them still wait"
    client.command("FAULT.DISK", "clear", "")
    client.command("CONFIG", "SET", "maxmemory", 0)
    wait_until("writes are taken again", lambda: client.command("SET", "probe", 1) == "OK")
    client.command("RPUSH", "q", *range(len(clients)))
    assert [c.read() for c in clients] == [str(i).encode() for i in range(len(clients))]


def test_a_killed_client_takes_nothing(start_node):
    """This holds even before its connection is closed."""
    node = start_node(THREADS)
    client = node.client()
    for kill in (lambda number: ("CLIENT", "KILL", "ID", number), lambda _: ("ACL", "DELUSER", "worker")) * 25:
        client.command("ACL", "SETUSER", "worker", "on", "nopass", "allkeys", "allcommands")
        with node.client() as waits:
            waits.command("AUTH", "worker", "any")
            number = waits.command("CLIENT", "ID")
            waits.send(encode("BLPOP", "q", 0))
            wait_blocked(node, 1)
            assert client.command(*kill(number)) == 1
            client.command("RPUSH", "q", "x")
            wait_blocked(node, 0)
            assert client.command("LPOP", "q") == b"x"


def test_client_unblock_works_during_a_pause(start_node):
    """A blocked client is released even if its connection moves to another loop during CLIENT PAUSE."""
    node = start_node(THREADS)
    client = node.client()
    clients = [waiting(node, "BLPOP", "q", 0) for _ in range(8)]
    numbers = [line.split()[0][3:]
               for line in client.command("CLIENT", "LIST").decode().splitlines() if "blpop" in line]
    client.command("CLIENT", "PAUSE", 600_000, "WRITE")
    resize(client, 1)
    wait_until("the threads have ended", lambda: info(client, "runtime")["network_threads_alive"] == "1")
    assert [client.command("CLIENT", "UNBLOCK", number) for number in numbers] == [1] * 8
    assert [c.read() for c in clients] == [None] * 8


@pytest.mark.slow
def test_waiters_move_between_threads(start_node):
    """Each job is delivered once while connections keep moving between loops."""
    jobs, popped, done = 4000, [], threading.Event()
    node = start_node(THREADS)
    client = node.client()
    admin = node.client()

    def work():
        with node.client() as worker:
            while not done.is_set():
                reply = worker.command("BLPOP", "urgent", "jobs", "0.2")
                popped.extend(reply[1:] if reply else ())

    workers = [threading.Thread(target=work, daemon=True) for _ in range(16)]
    for worker in workers:
        worker.start()
    for job in range(jobs):
        if job % 100 == 0:
            resize(admin, 1 if job % 200 else 4)
        client.command("RPUSH", "jobs", job)
    wait_until("the queue is empty", lambda: client.command("LLEN", "jobs") == 0)
    done.set()
    for worker in workers:
        worker.join()
    assert sorted(map(int, popped)) == list(range(jobs)), f"{len(popped)} given, {len(set(popped))} different ones"


def moments(server):
    """Returns the replies that blocked clients get in situations that Redis also supports."""
    with server.client() as client:
        def told(wait, *commands):
            client.command("FLUSHALL")
            with waiting(server, *wait.split()) as waits:
                return [client.command(*command.split()) for command in commands], waits.read()

        # The commands after a push see that the blocked client was served.
        yield told("BLPOP q 0", "RPUSH q x", "LPOP q")
        yield told("BLPOP q 0", "RPUSH q x", "LLEN q", "EXISTS q")
        yield told("BZPOPMAX q 0", "ZADD q 1 x 2 y", "ZCARD q")
        yield told("BLPOP q 0", "MULTI", "RPUSH q x", "EXEC", "LLEN q")
        yield told("BLPOP q 0", "RPUSH q x", "SETNX q text", "GET q")
        yield told("BLPOP q 0", "SELECT 1", "RPUSH q x", "MOVE q 0", "SELECT 0", "LLEN q")
        # A woken command looks at its keys in order, and fails at one of another type.
        yield told("BLPOP a b 0", "SET a text", "RPUSH b x")
        yield told("BZPOPMIN a b 0", "RPUSH a x", "ZADD b 1 x")
        yield told("BLMPOP 0 3 a b c LEFT", "SET a text", "RPUSH c x")
        yield told("BLPOP a b 0", "MULTI", "RPUSH b x", "RPUSH a y", "EXEC")
        # Streams and groups that are deleted.
        for gone in ("DEL s", "PEXPIRE s 20", "XGROUP DESTROY s g", "SET s text"):
            client.command("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM")
            with waiting(server, *"XREADGROUP GROUP g c BLOCK 0 STREAMS s >".split()) as waits:
                client.command(*gone.split())
                yield gone, waits.read()
            client.command("DEL", "s")
        with server.client() as waits:
            for wait in ("BLMOVE q r LEFT LEFT 0.01", "BRPOPLPUSH q r 0.01", "BLPOP q 0.01"):
                waits.send(encode(*wait.split()))
                yield wait, waits.sock.recv(100)


def test_blocked_clients_get_the_same_replies_as_from_redis(node, reference):
    for ours, theirs in zip(moments(node), moments(reference), strict=True):
        assert ours == theirs, f"{ours}, and Redis {theirs}"


def test_a_change_of_one_group_wakes_only_its_consumers(node, client):
    names = ["", "g", "g\0", "g\0p", "gp"]  # They resemble the names of each other's queues.
    client.command("XADD", "s", "1-1", "f", "v")
    with contextlib.ExitStack() as stack:
        consumers = []
        for name in names:
            ok(client.command("XGROUP", "CREATE", "s", name, "$"))
            consumers.append(stack.enter_context(
                waiting(node, "XREADGROUP", "GROUP", name, "c", "BLOCK", 0, "STREAMS", "s", ">")))
        for done, (name, consumer) in enumerate(zip(names, consumers), 1):
            ok(client.command("XGROUP", "SETID", "s", name, 0))
            assert consumer.read() == [[b"s", [[b"1-1", [b"f", b"v"]]]]]
            assert int(info(client, "clients")["blocked_clients"]) == len(names) - done


def test_timeout_unblock_and_disconnect_end_a_wait(node, client):
    with node.client() as waits:
        assert waits.command("BLPOP", "q", "0.05") is None
        assert waits.command("BLMOVE", "q", "r", "LEFT", "LEFT", "0.05") is None
        assert isinstance(waits.command("BLPOP", "q", -1), RespError)
        number = waits.command("CLIENT", "ID")
        for how, reply in (("TIMEOUT", None), ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")):
            waits.send(encode("BLPOP", "q", 0))
            wait_blocked(node, 1)
            assert client.command("CLIENT", "UNBLOCK", number, how) == 1
            assert waits.read() == reply
        # A value of another type does not end the wait.
        waits.send(encode("BLPOP", "q", 0))
        wait_blocked(node, 1)
        client.command("SET", "q", 1)
        client.command("DEL", "q")
        client.command("RPUSH", "q", "x")
        assert waits.read() == [b"q", b"x"]
    # A disconnected client takes nothing.
    waiting(node, "BLPOP", "q", 0).close()
    wait_blocked(node, 0)
    client.command("RPUSH", "q", "y")
    assert client.command("LLEN", "q") == 1
    assert client.pipeline([("MULTI",), ("BLPOP", "none", 0), ("EXEC",)])[-1] == [None]


def test_swapdb_move_and_rename_wake_blocked_clients(node, client):
    waits = waiting(node, "BLPOP", "q", 0)
    client.command("SELECT", 1)
    client.command("RPUSH", "q", "x")
    client.command("SWAPDB", 0, 1)
    assert waits.read() == [b"q", b"x"]
    waits = waiting(node, "BLPOP", "q", 0)
    client.command("FLUSHALL")
    client.command("RPUSH", "p", "y")
    client.command("MOVE", "p", 0)
    client.command("SELECT", 0)
    client.command("RENAME", "p", "q")
    assert waits.read() == [b"q", b"y"]


@pytest.mark.parametrize("count", [("LLEN", "q"), ("DBSIZE",)], ids=lambda command: command[0])
def test_swapdb_replies_after_blocked_clients_are_served(start_node, count):
    node = start_node(ONE_THREAD)
    node.command("RPUSH", "q", *range(20), db=1)
    clients = [waiting(node, "BLPOP", "q", 0) for _ in range(20)]
    operator = node.client()
    assert [operator.command("SWAPDB", 0, 1), operator.command(*count)] == ["OK", 0]
    assert [int(client.read()[1]) for client in clients] == list(range(20))


def test_rebalancing_leaves_blocked_clients_in_their_queue(start_node):
    """In each round, a push races with the start of another network thread."""
    node = start_node(ONE_THREAD)
    for threads in range(2, 9):
        clients = [waiting(node, "BLPOP", "q", 0) for _ in range(40)]
        grow = ("CONFIG", "SET", *(word for option in THREADS for word in (option, threads)))
        assert node.client().pipeline([grow, ("RPUSH", "q", *range(40))]) == ["OK", 40]
        assert [int(client.read()[1]) for client in clients] == list(range(40))


def test_blocked_clients_keep_their_order_while_the_pool_shrinks(node, client):
    def resize(threads):
        return ("CONFIG", "SET", *(word for option in THREADS for word in (option, threads)))
    for _ in range(40):
        ok(client.command(*resize(4)))
        workers = [waiting(node, "BLPOP", "q", 0) for _ in range(12)]
        assert client.pipeline([resize(1), ("RPUSH", "q", *range(12))]) == ["OK", 12]
        assert [int(worker.read()[1]) for worker in workers] == list(range(12))


def test_swapdb_serves_clients_of_several_keys_in_order(node):
    keys = [f"q{i}" for i in range(20)]
    node.command("RPUSH", "shared", *range(20), db=1)
    for key in keys:
        node.command("RPUSH", key, "unused", db=1)
    workers = [waiting(node, "BLPOP", "shared", key, 0) for key in keys]
    ok(node.command("SWAPDB", 0, 1))
    assert [int(worker.read()[1]) for worker in workers] == list(range(20))


def test_swapdb_serves_a_consumer_group_in_order(start_node):
    node = start_node(THREADS)
    for db in (0, 1):
        ok(node.command("XGROUP", "CREATE", "s", "g", 0, "MKSTREAM", db=db))
    ids = [node.command("XADD", "s", "*", "f", "v", db=1) for _ in range(20)]
    workers = [waiting(node, "XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "COUNT", 1, "STREAMS", "s", ">") for _ in ids]
    operator = node.client()
    ok(operator.command("SWAPDB", 0, 1))
    assert operator.command("XPENDING", "s", "g")[0] == len(ids)
    assert [worker.read()[0][1][0][0] for worker in workers] == ids


def test_a_client_keeps_its_turn_when_a_pipelined_script_takes_the_element(node, client):
    first, second = (waiting(node, "BLPOP", "q", 0) for _ in range(2))
    _, taken = client.pipeline([("RPUSH", "q", "a"), ("EVAL", "return redis.call('LPOP', 'q')", 0)])
    client.command("RPUSH", "q", "b", "c")
    assert first.read()[1] + second.read()[1] == (b"bc" if taken else b"ab")


def test_a_snapshot_serves_the_blocked_clients_of_a_follower(start_cluster):
    cluster = start_cluster(STEADY | FAULTS | {"raft.leader-wait-ms": 60_000})
    leader, follower = cluster.leader(), cluster.followers()[0]
    waits = waiting(follower, "BLPOP", "q", 0)
    ok(follower.command("FAULT.INJECT", "partition", "from", leader.id, "to", follower.id))
    leader.command("RPUSH", "q", "x")
    last = leader.status()["last_index"]
    wait_until("the leader has compacted its log",
               lambda: leader.ask("RAFT.CHECKPOINT") == "OK" and leader.status()["first_index"] > last)
    ok(follower.command("FAULT.CLEAR"))
    assert waits.read() == [b"q", b"x"]


def test_earlier_replies_leave_before_a_follower_blocks(cluster):
    with cluster.followers()[0].client() as client:
        client.send(encode("ECHO", "first") + encode("BLPOP", "q", 0))
        assert client.read() == b"first"


def test_a_handover_redirects_the_blocked_clients_of_cluster_mode(start_cluster):
    cluster = start_cluster({"cluster-enabled": "yes", **STEADY, **leader_changes.OPTIONS})
    old, followers = cluster.leader(), cluster.followers()
    ok(old.command("XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"))
    redirected = [waiting(old, *command) for command in [
        ("BLPOP", "q", 0), ("XREAD", "BLOCK", 0, "STREAMS", "s", "$"),
        ("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">")]]
    with old.client() as reader:
        ok(reader.command("READONLY"))
        reader.send(encode("XREAD", "BLOCK", 0, "STREAMS", "s", "$"))
        wait_blocked(old, 4)
        leader_changes.depose(old, followers, "transfer")
        for client in redirected:
            assert re.fullmatch(rf"MOVED \d+ 127.0.0.1:{followers[0].port}", client.read())
        ok(followers[0].command("XADD", "s", "1-1", "f", "v"))
        assert reader.read() == [[b"s", [[b"1-1", [b"f", b"v"]]]]], "a replica keeps serving reads"


@pytest.mark.slow
def test_a_node_that_is_cut_off_releases_its_blocked_clients(start_cluster):
    follower = start_cluster(FAULTS).followers()[0]
    waits = waiting(follower, "BLPOP", "q", 0)
    ok(follower.command("FAULT.INJECT", "partition"))
    with pytest.raises(ConnectionError):
        waits.read()


def test_a_wait_begins_before_later_commands(start_node):
    """This holds even while the only worker is busy."""
    node = start_node({"runtime.storage-threads-max": 1})
    client = node.client()
    sleeper = node.client()
    for removal in (("DEL", "s"), ("FLUSHALL",)) * 3:
        client.pipeline([("XADD", "s", "1-0", "f", "v"), ("XGROUP", "CREATE", "s", "g", "$")])
        with node.client() as reader:
            reader.command("PING")
            sleeper.send(encode("DEBUG", "SLEEP", "0.1"))
            reader.send(encode("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", "s", ">"))
            client.command(*removal)
            assert "NOGROUP" in str(reader.read()), removal
        assert sleeper.read() == "OK"


def test_clients_block_on_any_node_and_through_a_failover(cluster):
    leader = cluster.leader()
    follower, other = cluster.followers()
    for server in (leader, follower):
        waits = waiting(server, "BLPOP", "q", 0)
        with other.client() as client:
            client.command("RPUSH", "q", "x")
        assert waits.read() == [b"q", b"x"]
    waits = waiting(follower, "BLPOP", "q", 0)
    leader.kill()
    cluster.leader(other_than=leader)
    with other.client() as client:
        client.command("RPUSH", "q", "y")
    assert waits.read() == [b"q", b"y"]


@pytest.mark.slow
def test_no_job_is_delivered_twice(cluster):
    """Workers pop what producers push, while each node is killed in turn."""
    jobs, popped, in_doubt = 3000, [], []
    done = threading.Event()

    def work(server):
        while not done.is_set():
            try:
                with server.client(timeout=5) as client:
                    while not done.is_set():
                        reply = client.command("BLPOP", "jobs", "0.5")
                        if isinstance(reply, RespError):
                            in_doubt.append(reply)
                        elif reply is not None:
                            popped.append(int(reply[1]))
            except OSError as error:  # the reply to its pop may be lost
                in_doubt.append(error)
                time.sleep(0.05)

    workers = [threading.Thread(target=work, args=(s,), daemon=True) for s in cluster.servers for _ in range(8)]
    for worker in workers:
        worker.start()
    pushed = 0
    for server in cluster.servers * 2:
        with cluster.leader().client() as client:
            for _ in range(jobs // 6):
                assert not isinstance(client.command("RPUSH", "jobs", pushed), RespError)
                pushed += 1
        server.kill()
        cluster.leader(other_than=server)
        server.start()
    with cluster.leader().client() as client:
        wait_until("the queue is empty", lambda: client.command("LLEN", "jobs") == 0)
    time.sleep(0.6)
    done.set()
    for worker in workers:
        worker.join()
    assert len(popped) == len(set(popped)), "a job was given twice"
    missing = set(range(pushed)) - set(popped)
    assert len(missing) <= len(in_doubt), f"{len(missing)} jobs are missing"
