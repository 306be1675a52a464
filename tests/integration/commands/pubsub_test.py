"""Channels: which messages subscribers get and in which order, on one node and on three, and when they are closed."""
import random
import re
import threading

import pytest

from testing.resp import Push, RespError, encode
from testing.server import FAULTS
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.smoke


def subscriber(server, *names, command="SUBSCRIBE", resp=2, timeout=20):
    client = server.client(timeout=timeout)
    if resp == 3:
        client.command("HELLO", 3)
    client.send(encode(command, *names))
    for i, name in enumerate(names):
        reply = client.read()
        assert reply == [command.lower().encode(), name.encode(), i + 1], reply
        assert isinstance(reply, Push) == (resp == 3)
    return client


def message(channel, text):
    return [b"message", channel.encode(), str(text).encode()]


def test_subscriptions_work_in_resp2_and_resp3(node, client):
    old, new = subscriber(node, "a", "b"), subscriber(node, "a", resp=3)
    by_pattern = subscriber(node, "[ab]*", command="PSUBSCRIBE", resp=3)
    assert client.command("PUBLISH", "a", "x") == 3
    assert client.command("PUBLISH", "nobody", "x") == 0
    assert old.read() == message("a", "x")
    got = new.read()
    assert got == message("a", "x") and isinstance(got, Push)
    assert by_pattern.read() == [b"pmessage", b"[ab]*", b"a", b"x"]
    # A subscribed RESP2 client may run only a few commands, and a RESP3 client all of them.
    refused = old.command("GET", "k")
    assert isinstance(refused, RespError) and "allowed in this context" in refused, refused
    assert old.command("PING", "x") == [b"pong", b"x"]
    assert new.command("SET", "k", "v") == "OK" and new.command("PING") == "PONG"
    assert client.command("PUBSUB", "NUMSUB", "a", "b", "c") == [b"a", 2, b"b", 1, b"c", 0]
    assert client.command("PUBSUB", "CHANNELS") == [b"a", b"b"]
    assert client.command("PUBSUB", "NUMPAT") == 1
    listed = client.command("CLIENT", "LIST", "TYPE", "pubsub").decode()
    assert listed.count("flags=P") == 3 and "sub=2 psub=0" in listed and "psub=1" in listed, listed
    # No message of a channel follows the reply that ends its subscription.
    assert old.command("UNSUBSCRIBE", "a") == [b"unsubscribe", b"a", 1]
    assert old.command("RESET") == "RESET"
    assert old.command("GET", "k") == b"v"
    assert client.command("PUBLISH", "b", "x") == 1  # Only the pattern matches.
    for each in (old, new, by_pattern):
        each.close()
    wait_until("nobody listens", lambda: client.command("PUBSUB", "CHANNELS") == [])


def test_a_message_follows_the_writes_before_it(start_node):
    """A subscriber sees the write that a message announces, also from a transaction, and replies keep their order."""
    faults = {"raft.fsync": "always", **FAULTS}
    node = start_node(faults)
    client = node.client()
    # Otherwise a write would be applied before the subscriber could read.
    client.command("FAULT.INJECT", "slow-disk", 20)
    listener, reader = subscriber(node, "c"), node.client()
    for i in range(50):
        client.send(b"".join(encode(*c) for c in [("SET", "k", i), ("PUBLISH", "c", i), ("GET", "k")]))
        assert listener.read() == message("c", i)
        assert int(reader.command("GET", "k")) == i
        assert [client.read() for _ in range(3)] == ["OK", 1, str(i).encode()]
    replies = client.pipeline([("MULTI",), ("SET", "k", "m"), ("PUBLISH", "c", "m"), ("EXEC",)])
    assert replies[-1] == ["OK", 1], replies
    assert listener.read() == message("c", "m")
    replies = client.pipeline([("MULTI",), ("SUBSCRIBE", "d"), ("SSUBSCRIBE", "d"), ("EXEC",)])
    assert replies[-1][0] == [b"subscribe", b"d", 1] and isinstance(replies[-1][1], RespError), replies
    client.command("RESET")
    # A client that subscribes with replies off still gets messages.
    silent = node.client()
    silent.send(encode("CLIENT", "REPLY", "OFF") + encode("SUBSCRIBE", "c"))
    assert silent.read() == [b"subscribe", b"c", 1]
    client.command("PUBLISH", "c", "x")
    assert silent.read() == message("c", "x")


def test_patterns_match_like_those_of_the_reference(cluster, reference, chance):
    def words(letters, count):
        return sorted({"".join(chance.choices(letters, k=chance.randint(1, 5))) for _ in range(count)})
    patterns = words("aaabbb**?[]\\", 200)
    calls = [("PUBLISH", channel, "") for channel in words("aaabbb*]", 60)]
    listeners = [subscriber(server, *patterns, command="PSUBSCRIBE") for server in (reference, cluster.servers[0])]
    for _ in range(2):
        expected = reference.client().pipeline(calls)
        for server in cluster.servers[:2]:
            wait_until(f"{server} counts the same receivers", lambda: server.client().pipeline(calls) == expected)
        for listener in listeners:
            listener.send(encode("PUNSUBSCRIBE", *patterns[::2]))
        wait_until("half of the patterns remain", lambda: reference.command("PUBSUB", "NUMPAT") == len(patterns) // 2)


def test_the_arguments_of_a_script_are_not_matched_against_all_patterns(node, client):
    def cost():
        before = node.processor_seconds()
        script = "redis.call('INCR', 'n') return redis.call('PUBLISH', ARGV[1], '')"
        assert client.pipeline([("EVAL", script, 0, *range(10**9, 10**9 + 1000))] * 20) == [0] * 20
        return node.processor_seconds() - before
    patterns = [pattern for i in range(2000) for pattern in (f"user.{i}.*", f"*.user.{i}", f"*.u{i}.*", f"1*u{i}.*")]
    with subscriber(node, *patterns[::199], command="PSUBSCRIBE"):
        with_few = cost()
        with subscriber(node, *patterns, command="PSUBSCRIBE"):
            assert cost() < 10 * with_few + 0.3


def test_publishers_keep_their_order(node):
    """While many publishers and subscribers come and go, each subscriber gets each publisher's messages in order."""
    publishers, count = 6, 600
    listeners = [subscriber(node, "c", resp=2 + i % 2, timeout=60) for i in range(6)]
    done = threading.Event()

    def come_and_go():
        while not done.is_set():
            with node.client() as client:
                client.send(encode("SUBSCRIBE", "c", "d") + encode("PSUBSCRIBE", "*"))
                client.read()
                if random.random() < 0.5:
                    client.send(encode("UNSUBSCRIBE"))

    def publish(number):
        with node.client() as client:
            for begin in range(0, count, 100):
                client.pipeline([("PUBLISH", "c", f"{number} {i}") for i in range(begin, begin + 100)])

    threads = [threading.Thread(target=publish, args=(n,), daemon=True) for n in range(publishers)]
    guests = [threading.Thread(target=come_and_go, daemon=True) for _ in range(2)]
    for thread in threads + guests:
        thread.start()
    for listener in listeners:
        next_of = [0] * publishers
        for _ in range(publishers * count):
            number, i = map(int, listener.read()[2].split())
            assert i == next_of[number], f"publisher {number}: {i} instead of {next_of[number]}"
            next_of[number] += 1
    done.set()
    for thread in threads + guests:
        thread.join()


def test_a_slow_subscriber_is_closed(start_node):
    limits = "normal 0 0 0 pubsub 4mb 1mb 60"
    node = start_node({"client-output-buffer-limit": limits})
    client = node.client()
    slow, quick = subscriber(node, "c"), subscriber(node, "c")
    monitor = node.client()
    assert monitor.command("MONITOR") == "OK"
    text = "x" * 20000
    heard = []
    listener = threading.Thread(target=lambda: [heard.append(quick.read()) for _ in range(2000)], daemon=True)
    listener.start()
    for i in range(2000):
        assert client.command("PUBLISH", "c", text) >= 1
        # It is quick enough for the limit however busy the machine is.
        wait_until("the quick subscriber hears them", lambda i=i: len(heard) > i - 50, 30, 0.001)
    join_all([listener], 30)
    wait_until("the slow subscriber is closed",
               lambda: client.command("PUBSUB", "NUMSUB", "c") == [b"c", 1])
    listed = client.command("CLIENT", "LIST").decode()
    assert "flags=O" not in listed, "a monitor that does not read is kept"
    slow.close()


def test_messages_reach_subscribers_on_all_nodes(cluster):
    servers = cluster.servers
    listeners = [subscriber(s, "c", resp=2 + i % 2) for i, s in enumerate(servers)]
    listeners.append(subscriber(servers[0], "c?", command="PSUBSCRIBE"))
    sharded = subscriber(servers[1], "s", command="SSUBSCRIBE")
    clients = [s.client() for s in servers]
    for client in clients:
        wait_until("the others' subscribers are counted",
                   lambda c=client: c.command("PUBSUB", "NUMSUB", "c") == [b"c", 3])
        assert client.command("PUBSUB", "CHANNELS") == [b"c"]
        assert client.command("PUBSUB", "SHARDNUMSUB", "s") == [b"s", 1]
        assert client.command("PUBLISH", "c", "first") == 3
        assert client.command("SPUBLISH", "s", "x") == 1
        assert sharded.read() == [b"smessage", b"s", b"x"]
        for listener in listeners[:3]:
            assert listener.read() == message("c", "first")
    for i in range(0, 2000, 100):
        clients[i // 100 % 3].pipeline([("PUBLISH", "c", j) for j in range(i, i + 100)])
        for listener in listeners[:3]:
            assert [int(listener.read()[2]) for _ in range(100)] == list(range(i, i + 100))
    # A publisher on any node reaches a new subscriber of another node at once.
    for i in range(100):
        late = subscriber(servers[i % 3], f"new{i}")
        clients[(i + 1) % 3].command("PUBLISH", f"new{i}", "x")
        assert late.read() == message(f"new{i}", "x")
        late.close()
    # A stopped node no longer counts, until it returns and has subscribers again.
    lost = cluster.followers()[0]
    at = servers.index(lost)
    rest = [c for i, c in enumerate(clients) if i != at]
    lost.kill()
    for client in rest:
        wait_until("its subscribers are not counted",
                   lambda c=client: c.command("PUBSUB", "NUMSUB", "c") == [b"c", 2])
        assert client.command("PUBLISH", "c", "second") == 2
    for i in (j for j in range(3) if j != at):
        assert [listeners[i].read() for _ in rest] == [message("c", "second")] * 2
    lost.start()
    again = subscriber(lost, "c")
    with lost.client() as client:
        wait_until("a node that has come back knows the others' counts",
                   lambda: client.command("PUBSUB", "NUMSUB", "c") == [b"c", 3])
    for client in rest:
        wait_until("and they know its own",
                   lambda c=client: c.command("PUBSUB", "NUMSUB", "c") == [b"c", 3])
    rest[0].command("PUBLISH", "c", "third")
    assert again.read() == message("c", "third")


def test_monitors_see_commands(node, client):
    monitor = node.client()
    assert monitor.command("MONITOR") == "OK"
    client.command("SET", "k", b'a"\\\n\x00\xff')
    line = monitor.read()
    address = f"127.0.0.1:{client.sock.getsockname()[1]}"
    expected = r'\d+\.\d{6} \[0 ' + re.escape(address) + r'\] "SET" "k" ' + re.escape(r'"a\"\\\n\x00\xff"')
    assert re.fullmatch(expected, line), line
    client.pipeline([("MULTI",), ("GET", "k"), ("INCR", "n"), ("EXEC",), ("CONFIG", "GET", "port")])
    client.command("AUTH", "user", "word")
    lines = [monitor.read().split("] ")[1] for _ in range(5)]
    assert lines == ['"MULTI"', '"GET" "k"', '"INCR" "n"', '"EXEC"', '"AUTH" "(redacted)" "(redacted)"'], lines
    assert isinstance(monitor.command("GET", "k"), RespError)
    assert monitor.command("RESET") == "RESET"
    client.command("SET", "k", "v")
    assert monitor.command("GET", "k") == b"v"
