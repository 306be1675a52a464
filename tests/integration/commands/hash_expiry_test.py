"""Fields of hashes expire on all nodes. The expected events and replicated commands are those of Valkey 9.1."""
import socket

import pytest

from testing.cluster import wait_equal
from testing.resp import Client, info, ok
from testing.wait import wait_until

pytestmark = pytest.mark.smoke

FAR = 4102444800000  # In the year 2100.


def run(client, lines):
    return [ok(client.command(*line.split())) for line in lines.split(";")]


def expire_unremoved(client, *fields):
    """Lets fields of the hash h expire while the server removes none."""
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
    ok(client.command("HPEXPIRE", "h", 1, "FIELDS", len(fields), *fields))
    wait_until("the fields have expired", lambda: not any(client.command("HMGET", "h", *fields)))


def remove_expired(client):
    before = info(client, "stats")["expired_fields"]
    ok(client.command("DEBUG", "SET-ACTIVE-EXPIRE", 1))
    wait_until("the fields are removed", lambda: info(client, "stats")["expired_fields"] != before)
    client.command("EXISTS", "h")  # This waits until the removal has released the key.


def test_all_nodes_remove_the_same_fields(cluster):
    fields = [f"f{i}" for i in range(3000)]
    with cluster.followers()[0].client() as client:
        for key, expiring in ("h", fields[1:]), ("whole", fields):
            ok(client.command("HSET", key, *(part for field in fields for part in (field, "v"))))
            ok(client.command("HPEXPIRE", key, 50, "FIELDS", len(expiring), *expiring))
        run(client, f"HSETEX kept PXAT {FAR} FIELDS 1 a 1")
    for server in cluster.servers:
        wait_until("all are removed", lambda s=server: info(s, "stats")["expired_fields"] == "5999")
        assert server.command("HLEN", "h") == 1
        assert info(server, "stats")["expired_keys"] == "0"
        assert info(server, "keyspace")["db0"] == "keys=2,expires=0,avg_ttl=0,keys_with_volatile_items=1"
    wait_equal(cluster.servers)


def test_fields_expire_after_a_restart_from_a_checkpoint(node):
    with node.client() as client:
        run(client, f"HSET h a 1 b 2; HSETEX h PXAT {FAR} FIELDS 1 c 3")
        expire_unremoved(client, "a")
        assert client.command("HLEN", "h") == 3
        ok(client.command("SAVE"))
    node.kill()
    node.start()
    assert node.command("HPEXPIRETIME", "h", "FIELDS", 3, "a", "b", "c") == [-2, -1, FAR]
    wait_until("the field is removed", lambda: node.command("HLEN", "h") == 2)


def test_reads_see_a_field_expire_while_nobody_writes(start_node):
    client = start_node({"raft.checksum-interval-ms": 0}).client()
    run(client, "DEBUG SET-ACTIVE-EXPIRE 0; HSET h stays 1; RPUSH l h")
    for read in ("HGET h f", "HGETALL h", "HSCAN h 0", "HRANDFIELD h 2 WITHVALUES", "MULTI; HGET h f; EXEC",
                 "SORT l BY nosort GET *->f", "MULTI; SORT l BY nosort GET *->f; EXEC"):
        run(client, "HSETEX h PX 20 FIELDS 1 f secret")
        wait_until(f"{read} misses the field", lambda r=read: "secret" not in str(run(client, r)))


def test_events(start_node):
    node = start_node({"notify-keyspace-events": "KA"})
    client, listener = node.client(), node.client()
    listener.command("SUBSCRIBE", "__keyspace@0__:h")

    def events():
        client.command("PUBLISH", "__keyspace@0__:h", "end")
        return b" ".join(iter(lambda: listener.read()[2], b"end")).decode()

    for line, expected in [
            ("HSETEX h FIELDS 5 a 1 b 2 c 3 d 4 e 5", "hset"), ("HSETEX h EX 999 FIELDS 1 a 1", "hset hexpire"),
            ("HSETEX h KEEPTTL FIELDS 1 a 2", "hset"), ("HEXPIRE h 999 NX FIELDS 2 a none", ""),
            ("HEXPIRE h 999 FIELDS 2 a b", "hexpire"), ("HPERSIST h FIELDS 1 a", "hpersist"),
            ("HGETEX h PERSIST FIELDS 1 b", "hpersist"), ("HGETEX h EX 999 FIELDS 1 b", "hexpire"),
            ("HGETEX h FIELDS 1 b", ""), ("HGETEX h EX 0 FIELDS 1 b", "hexpired"), ("HGETDEL h FIELDS 1 c", "hdel"),
            ("HSETEX h EX 0 FIELDS 1 d 1", "hset hexpire hexpired"), ("HEXPIRE h 0 FIELDS 2 a e", "hexpired del"),
            ("HSET h a 1 b 2", "hset")]:
        run(client, line)
        assert events() == expected, line
    expire_unremoved(client, "a")
    run(client, "HINCRBY h a 1")
    assert events() == "hexpire hexpired hincrby"
    expire_unremoved(client, "a")
    remove_expired(client)
    assert events() == "hexpire hexpired"
    run(client, "HPEXPIRE h 1 FIELDS 1 b")
    wait_until("the hash is removed", lambda: client.command("DBSIZE") == 0)
    assert events() == "hexpire hexpired del"


def test_the_removal_of_a_field_ends_watches_and_invalidates(node, client):
    run(client, "HSET h a 1 b 2")
    expire_unremoved(client, "a")
    reader, watcher = node.client(), node.client()
    run(reader, "HELLO 3; CLIENT TRACKING ON; HGET h b")
    run(watcher, "WATCH h; MULTI; HGET h b")
    remove_expired(client)
    assert reader.read() == [b"invalidate", [b"h"]]
    assert watcher.command("EXEC") is None


def data_file_header(node):
    with socket.create_connection(("127.0.0.1", node.port), 60) as replica, replica.makefile("rb") as stream:
        replica.sendall(b"SYNC\r\n")
        next(line for line in stream if line.strip())
        return stream.read(9)


def test_the_data_file_needs_valkey_only_while_a_field_has_a_time(node, client):
    run(client, "HSETEX h EX 999 FIELDS 1 a 1")
    assert data_file_header(node) == b"VALKEY080"
    run(client, "HPERSIST h FIELDS 1 a")
    assert data_file_header(node) == b"REDIS0010"


class Replica(Client):
    """Receives the changes of a node."""

    def __init__(self, node):
        super().__init__(node.port)
        self.send(b"SYNC\r\n")
        self._exactly(int(next(filter(None, iter(self._line, None))).strip(b"\n$")))

    def changes(self, client):
        """Returns the commands since the last call, without those that only frame others."""
        client.command("PUBLISH", "end", "")
        commands = iter(self.read, [b"publish", b"end", b""])
        return "; ".join(b" ".join(command).decode() for command in commands
                         if command[0].lower() not in (b"select", b"ping", b"multi", b"exec"))


def test_replicas_get_absolute_times_and_deletions(node, client):
    replica = Replica(node)
    for line, expected in [
            ("HSETEX h FNX KEEPTTL FIELDS 5 a 1 b 2 c 3 d 4 e 5", "hset h a 1 b 2 c 3 d 4 e 5"),
            ("HGETDEL h FIELDS 2 e none", "hdel h e"),
            (f"HSETEX h FXX EXAT {FAR // 1000} FIELDS 1 a 1", f"hsetex h PXAT {FAR} FIELDS 1 a 1"),
            ("HINCRBYFLOAT h a 0.5", "hsetex h KEEPTTL FIELDS 1 a 1.5"),
            (f"HEXPIREAT h {FAR // 1000} NX FIELDS 2 a b", f"hpexpireat h {FAR} FIELDS 1 b"),
            ("HGETEX h PERSIST FIELDS 2 b c", "hpersist h FIELDS 1 b"), ("HEXPIRE h 0 FIELDS 1 d", "hdel h d")]:
        run(client, line)
        assert replica.changes(client) == expected, line
    expire_unremoved(client, "a", "b")
    replica.changes(client)
    run(client, "MULTI; RENAME h g; HSETNX g a 7; RENAME g h; EXEC")
    assert replica.changes(client) == "RENAME h g; hdel g a; HSETNX g a 7; RENAME g h"
    remove_expired(client)
    run(client, "HDEL h none a")
    assert replica.changes(client) == "hdel h b; HDEL h none a"
    run(client, "HSET h a 1")
    expire_unremoved(client, "a")
    replica.changes(client)
    run(client, "HDEL h c")
    assert replica.changes(client) == "unlink h; HDEL h c"
