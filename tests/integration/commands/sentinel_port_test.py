"""The Sentinel port answers like a Redis Sentinel, and gives no access to the data or the server."""
import threading

import pytest

from testing.ports import free_port
from testing.resp import Client, RespError, as_dict, encode
from testing.server import start_redis_sentinel
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.smoke

OFFERED = {"auth", "client|getname", "client|id", "client|setname", "hello", "info", "ping", "psubscribe",
           "punsubscribe", "quit", "role", "subscribe", "unsubscribe"}
DIALOGUE = """
    PING; ROLE; SET a 1; ROLE x; HELLO; HELLO 4; HELLO 3 AUTH default wrong; AUTH wrong; AUTH other own; AUTH a b c
    SUBSCRIBE a; SENTINEL MYID x; AUTH own; AUTH wrong; ROLE; PING; PING a; PING a b; GET a; SELECT 0; ECHO a; MONITOR
    INFO keyspace; SENTINEL; SENTINEL NOTHING; SENTINEL MASTER other; SENTINEL GET-MASTER-ADDR-BY-NAME mymaster
    CLIENT GETNAME; CLIENT SETNAME me; CLIENT GETNAME; UNSUBSCRIBE; SUBSCRIBE a; SUBSCRIBE a; PSUBSCRIBE *; PING; ROLE
    UNSUBSCRIBE b; UNSUBSCRIBE; PUNSUBSCRIBE; ROLE; HELLO 3 SETNAME you; CLIENT GETNAME; SUBSCRIBE a; PING; ROLE
"""


@pytest.fixture
def port():
    return free_port()


def test_the_replies_are_those_of_redis_sentinel(start_node, port):
    node = start_node({"network.sentinel-port": port, "network.sentinel-password": "own"})
    redis = start_redis_sentinel(node.port)
    assert redis.command("ACL", "SETUSER", "default", ">own") == "OK"
    with Client(port) as ours, redis.client() as theirs:
        for request in DIALOGUE.strip().replace("\n", ";").split(";"):
            replies = [client.command(*request.split()) for client in (ours, theirs)]
            for reply in replies:
                if isinstance(reply, dict):
                    del reply[b"id"], reply[b"server"], reply[b"version"]
            assert replies[0] == replies[1], request
        assert b"\r\nredis_mode:sentinel\r\n" in ours.command("INFO")


def test_the_passwords_of_the_two_ports_are_separate(start_node, port):
    node = start_node({"network.sentinel-port": port, "network.sentinel-password": "own"})
    with node.client() as data, Client(port) as sentinel:
        assert data.command("CONFIG", "SET", "requirepass", "data") == "OK"
        assert data.command("AUTH", "own").startswith("WRONGPASS")
        assert sentinel.command("AUTH", "data").startswith("WRONGPASS")
        assert data.command("CONFIG", "GET", "network.sentinel-password") == [b"network.sentinel-password", b""]


def test_no_other_command_is_known(start_node, port):
    node = start_node({"network.sentinel-port": port})
    names = [name.decode() for name in node.command("COMMAND", "LIST")]
    with Client(port) as sentinel:
        for name in names:
            if name not in OFFERED and not name.startswith("sentinel"):
                assert sentinel.command(*name.split("|")).startswith("ERR unknown "), name


def test_subscribers_hear_nothing_of_the_data(start_node, port):
    node = start_node({"network.sentinel-port": port, "notify-keyspace-events": "KEA"})
    with node.client() as data, Client(port) as sentinel:
        assert data.command("CONFIG", "SET", "requirepass", "data") == "OK"
        assert sentinel.command("PSUBSCRIBE", "*") == [b"psubscribe", b"*", 1]
        assert data.pipeline([("SET", "a", 1), ("PUBLISH", "+switch-master", "forged")]) == ["OK", 0]
        assert sentinel.command("PING") == [b"pong", b""]


def test_a_client_holds_little_memory(start_node, port):
    start_node({"network.sentinel-port": port})
    with Client(port) as client:
        replies = client.pipeline([("SUBSCRIBE", number) for number in range(100)])
        assert isinstance(replies[-1], RespError)
        client.send(b"*2\r\n$4\r\nPING\r\n$1000000\r\n")
        assert client.read() == "ERR Protocol error: invalid bulk length"
    with Client(port) as client:
        count = 5000  # The replies exceed the backlog many times.
        writer = threading.Thread(target=client.send, args=[encode("SENTINEL", "MASTER", "mymaster") * count])
        writer.start()
        assert all(as_dict(client.read())["name"] == "mymaster" for _ in range(count))
        join_all([writer])


def test_sentinel_clients_count_against_maxclients(start_node, port):
    def ping():
        with Client(port) as client:
            return client.command("PING")

    with start_node({"network.sentinel-port": port}).client() as data:
        assert data.command("CONFIG", "SET", "maxclients", 1) == "OK"
        with Client(port) as refused:
            assert refused.read() == "ERR max number of clients reached"
        assert data.command("CONFIG", "SET", "maxclients", 2) == "OK"
        for _ in range(3):
            wait_until("the last client's slot is free", lambda: ping() == "PONG")
