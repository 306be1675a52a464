"""An urgent request waits for about one slice of a flood, and no priority starves (docs/guides/sharing.md)."""
import pytest

from testing.resp import encode, info, ok
from testing.wait import wait_until
from testing.workers import busy_worker

# Returns whether the urgent write came first.
SLOW = "redis.call('INCR', KEYS[1]) for i = 1, 500000 do end return redis.call('EXISTS', KEYS[2])"


def connect(node, priority):
    client = node.client()
    ok(client.command("CLIENT", "PRIORITY", priority))
    return client


@pytest.mark.parametrize("connections", [1, 60])
@pytest.mark.parametrize("size, flood_on, victim_on", [(1, 0, 0), (3, 0, 1), (3, 1, 0)],
                         ids=["single", "flood-on-leader", "flood-on-follower"])
def test_a_write_waits_for_few_slow_scripts(start_node, start_cluster, connections, size, flood_on, victim_on):
    if size == 1:
        nodes = [start_node()]
    else:
        cluster = start_cluster()
        nodes = [cluster.wait_serving(), cluster.followers()[0]]
    victim = nodes[victim_on].client()
    clients = [connect(nodes[flood_on], "low") for _ in range(connections)]
    call = ("EVALSHA", victim.command("SCRIPT", "LOAD", SLOW), 2, "job", "order")
    assert clients[0].command(*call) == 0
    for client in clients:
        client.send(encode(*call) * (60 // connections))
    wait_until("the job has begun", lambda: int(victim.command("GET", "job")) > 1, pause=0)
    urgent = "redis.call('SET', KEYS[1], 1) return redis.call('GET', KEYS[2])"
    before = victim.command("EVAL", urgent, 2, "order", "job")
    replies = [client.read() for client in clients for _ in range(60 // connections)]
    assert replies.count(0) == int(before) - 1 < 40


def test_scan_is_served_while_other_commands_occupy_all_workers(start_node):
    node = start_node({"runtime.storage-threads-max": 1})
    sleepers, scanner = [node.client() for _ in range(100)], node.client()
    for client in sleepers:
        client.send(encode("DEBUG", "SLEEP", 0.01))
    operator = connect(node, "high")
    wait_until("they are queued", lambda: int(info(operator, "runtime")["queue_normal"]) > 50, pause=0)
    assert scanner.command("SCAN", 0) == [b"0", []]
    assert int(info(operator, "runtime")["queue_normal"]) > 0


@pytest.mark.smoke
def test_without_inline_execution_workers_run_every_command(start_node):
    node = start_node({"runtime.inline-execution": "no", "runtime.storage-threads-max": 1})
    client = node.client()
    assert client.pipeline([("SET", "k", 1), ("GET", "k"), ("PING",)]) == ["OK", b"1", "PONG"]
    with busy_worker(node) as operator:
        client.send(encode("PING"))
        wait_until("it waits for the worker", lambda: info(operator, "runtime")["queue_normal"] == "1")
        ok(operator.command("CONFIG", "SET", "runtime.inline-execution", "yes"))
        assert node.command("GET", "k") == b"1"
    assert client.read() == "PONG"


def test_a_push_does_not_wait_for_the_priority_of_the_client_that_it_wakes(start_node):
    node = start_node()
    victim, consumer = node.client(), connect(node, "low")
    consumer.send(encode("BLPOP", "queue", 0))
    wait_until("it blocks", lambda: info(victim, "clients")["blocked_clients"] == "1")
    clients = [connect(node, "low") for _ in range(100)]
    script = victim.command("SCRIPT", "LOAD", SLOW)
    for client in clients:
        client.send(encode("EVALSHA", script, 2, "job", "order"))
    wait_until("the job has begun", lambda: int(victim.command("GET", "job") or 0) > 2, pause=0)
    assert victim.command("LPUSH", "queue", "x") == 1
    assert int(victim.command("GET", "job")) < 70
    assert consumer.read() == [b"queue", b"x"]
