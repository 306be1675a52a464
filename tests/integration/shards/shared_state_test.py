"""Users, functions and settings hold on all shards."""
import json
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.cluster

from testing.cluster import STEADY
from testing.resp import RespError, as_dict, error_of, ok
from testing.shards import start_uninitialized
from testing.wait import wait_until


def library(name, result=1):
    return f"#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"


def shared_state(client):
    return (client.command("ACL", "LIST"), client.command("FUNCTION", "LIST", "WITHCODE"),
            client.command("CONFIG", "GET", "maxmemory", "hash-max-listpack-entries"))


def assert_all_equal(servers):
    first, *others = [shared_state(server) for server in servers]
    assert others == [first] * len(others)


def user_names(server):
    return [name.decode() for name in server.command("ACL", "USERS")]


def logged_in(server, *credentials):
    client = server.client()
    ok(client.command("AUTH", *credentials))
    return client


def is_closed(client):
    try:
        client.command("PING")
    except ConnectionError:
        return True
    return False


def test_changes_through_any_shard_hold_everywhere(start_shards, tmp_path):
    shards = start_shards(shards=1, balanced=False)
    first = shards.leader(0)
    ok(first.command("ACL", "SETUSER", "early", "on", ">secret", "+@all"))
    assert first.command("FUNCTION", "LOAD", library("early")) == b"early"
    users, audit = tmp_path / "users.acl", tmp_path / "audit.log"
    users.write_text("user own on >secret +@all\nuser early on >other +@all\n")
    joining = shards.new_cluster(args={"aclfile": users, "log.audit-file": audit, "maxmemory": "1gb"})
    second = shards.add_shard(joining).leader()
    assert shared_state(second) == shared_state(first)
    third = shards.add_shard().leader()

    with logged_in(first, "early", "secret") as kept:
        for number, server in enumerate(shards.servers):
            ok(server.command("ACL", "SETUSER", f"user{number}", "on", ">secret", "+@all", "&*"))
            assert server.command("FUNCTION", "LOAD", library(f"lib{number}", number)) == b"lib%d" % number
            ok(server.command("CONFIG", "SET", "maxmemory", 10**9 + number, "hash-max-listpack-entries", number))
            assert_all_equal(shards.servers)
            assert third.command("FCALL", f"lib{number}", 0) == number
        assert not is_closed(kept)

    with logged_in(third, "user0", "secret") as deleted, logged_in(third, "user1", "secret") as listener, \
            logged_in(third, "user2", "secret") as kept:
        listener.command("SUBSCRIBE", "news")
        assert second.command("ACL", "DELUSER", "user0", "nobody") == 1
        ok(second.command("ACL", "SETUSER", "user1", "resetchannels"))
        assert is_closed(deleted) and is_closed(listener) and not is_closed(kept)
        assert kept.command("ACL", "DELUSER", "user2") == 1
        assert is_closed(kept)

    for server in (first, second):
        with server.client() as client:
            replies = client.pipeline([("MULTI",), ("FUNCTION", "LOAD", library("queued")), ("EXEC",)])
            assert "inside a transaction" in error_of(replies[2][0])
    assert "already exists" in error_of(second.command("FUNCTION", "LOAD", library("early", 2)))
    assert "not found" in error_of(second.command("FUNCTION", "DELETE", "never"))

    ok(second.command("ACL", "LOAD"))
    assert user_names(third) == ["default", "early", "own"]
    assert_all_equal(shards.servers)
    wait_until("the audit log has the last call", lambda: "acl|load" in audit.read_text())
    commands = [json.loads(line).get("command") for line in audit.read_text().splitlines()]
    assert (commands.count("acl|deluser"), commands.count("acl|load")) == (1, 1)

    # The only node of a shard does not apply its configuration again.
    assert first.command("ACL", "DELUSER", "own") == 1
    for server in (first, second):
        server.stop()
        server.start()
    ok(third.command("ACL", "SETUSER", "late"))
    assert user_names(second) == ["default", "early", "late"]
    assert as_dict(second.command("CONFIG", "GET", "maxmemory")) == {"maxmemory": str(10**9 + 2)}
    assert_all_equal(shards.servers)


def test_new_shard_has_the_password_from_its_birth(start_shards):
    shards = start_shards(shards=2, balanced=False)
    first, second = shards.servers
    third = shards.new_cluster().servers[0]
    ok(second.command("CONFIG", "SET", "requirepass", "secret"))
    assert error_of(first.command("DBSIZE")).startswith("NOAUTH")
    with logged_in(first, "secret") as admin:
        assert admin.command("SHARD", "ADD", *start_uninitialized([third])) == 3
    wait_until("it has the password", lambda: third.ask("AUTH", "secret") == "OK")
    assert error_of(third.command("DBSIZE")).startswith("NOAUTH")
    with logged_in(third, "secret") as admin:
        wait_until("it serves", lambda: admin.command("PING") == "PONG")
        ok(admin.command("CONFIG", "SET", "requirepass", ""))
    assert first.command("DBSIZE") == 0


def test_cluster_client_repeats_changes_on_every_master(start_shards):
    shards = start_shards(shards=2)
    with redis.cluster.RedisCluster("127.0.0.1", shards.leader(0).port, decode_responses=True) as client:
        assert list(client.function_load(library("one")).values()) == ["one", "one"]
        assert [client.fcall("one", 1, shards.key_on(i)) for i in (0, 1)] == [1, 1]
        with redis.Redis(port=shards.leader(1).port) as plain:
            payload = plain.function_dump()
        client.function_delete("one")
        assert shards.leader(1).command("FUNCTION", "LIST") == []
        client.function_restore(payload)
        assert client.fcall("one", 1, shards.key_on(1)) == 1
        client.function_flush()
        client.acl_setuser("app", enabled=True, passwords=["+secret"], commands=["+@all"], keys=["*"],
                           target_nodes="all")
        assert client.config_set("maxmemory", 10**9, target_nodes="all")
    with redis.cluster.RedisCluster("127.0.0.1", shards.leader(0).port, username="app", password="secret") as client:
        assert all(client.set(shards.key_on(i), "x") for i in (0, 1))
    with ThreadPoolExecutor() as pool:
        assert set(pool.map(lambda s: s.command("FUNCTION", "LOAD", library("two")), shards.servers * 4)) == {b"two"}
    assert_all_equal(shards.servers)


def test_clients_that_follow_the_tips_get_no_errors(start_shards):
    shards = start_shards(shards=1, args=STEADY)
    shards.add_shard(shards.new_cluster(nodes=3))
    leaders = [shards.leader(0), shards.leader(1)]
    for command in [("ACL", "SETUSER", "app", "on", ">old", ">new", "~a*", "allkeys", "(+get ~b)"),
                    ("ACL", "SETUSER", "app", "<old"), ("ACL", "DELUSER", "nobody"),
                    ("FUNCTION", "LOAD", library("one")), ("FUNCTION", "DELETE", "one"), ("FUNCTION", "FLUSH"),
                    ("SCRIPT", "LOAD", "return 1"), ("SCRIPT", "FLUSH"), ("CONFIG", "SET", "maxmemory", 10**9),
                    ("CONFIG", "RESETSTAT"), ("SLOWLOG", "RESET"), ("MEMORY", "PURGE"), ("FLUSHALL",)]:
        tips = leaders[0].command("COMMAND", "INFO", "|".join(command[:2]))[0][7]
        targets = (shards.servers if b"request_policy:all_nodes" in tips else
                   leaders if b"request_policy:all_shards" in tips else leaders[1:])
        for server in targets:
            ok(server.command(*command))
    user = as_dict(leaders[0].command("ACL", "GETUSER", "app"))
    assert (len(user["passwords"]), len(user["selectors"])) == (1, 1)


def test_changes_while_shards_are_down(start_shards):
    shards = start_shards(shards=3, balanced=False)
    first, second, third = shards.servers
    assert second.command("FUNCTION", "LOAD", library("one")) == b"one"
    for name in ("kept", "reborn"):
        ok(second.command("ACL", "SETUSER", name, "on", ">secret", "+@all"))

    with logged_in(third, "kept", "secret") as kept, logged_in(third, "reborn", "secret") as reborn:
        third.pause()
        with ThreadPoolExecutor() as pool:
            replies = [pool.submit(first.command, "ACL", "DELUSER", "reborn")]
            wait_until("the user is deleted", lambda: "reborn" not in user_names(second))
            replies.append(pool.submit(second.command, "ACL", "SETUSER", "reborn", "on", ">secret", "+@all"))
            replies.append(pool.submit(second.command, "CONFIG", "SET", "maxmemory", 10**9))
        for reply in replies:
            assert "is stored" in error_of(reply.result()) and reply.result().endswith("shard 3")
        third.resume()
        wait_until("the shard has caught up", lambda: shared_state(third) == shared_state(first))
        assert as_dict(third.command("CONFIG", "GET", "maxmemory")) == {"maxmemory": str(10**9)}
        assert is_closed(reborn) and not is_closed(kept)

    first.kill()
    assert "nothing was changed" in error_of(second.command("ACL", "SETUSER", "lost"))
    with logged_in(second, "kept", "secret") as client:
        assert client.command("FCALL", "one", 0) == 1
    first.start()
    ok(second.command("ACL", "SETUSER", "found"))
    assert user_names(third) == ["default", "found", "kept", "reborn"]


@pytest.mark.slow
def test_changes_through_followers_and_failovers(start_shards):
    shards = start_shards(shards=2, nodes=3, balanced=False)
    for number in range(6):
        cluster = shards.clusters[number % 2]
        leader = cluster.leader()
        leader.kill()
        follower = shards.clusters[1].alive()[-1]
        wait_until("the change succeeds", lambda: not isinstance(
            follower.command("ACL", "SETUSER", f"user{number}", "on", ">secret", "+@all"), RespError))
        leader.start()
        cluster.wait_serving()
        for server in shards.servers:
            logged_in(server, f"user{number}", "secret").close()
        ok(cluster.followers()[0].command("CONFIG", "SET", "maxmemory", 10**9 + number))
        assert_all_equal(shards.servers)


def test_a_setting_in_the_files_of_the_first_shard_holds_everywhere(start_shards):
    shards = start_shards(shards=2, balanced=False)
    first = shards.leader(0)
    first.stop()
    first.args["maxmemory-policy"] = "allkeys-lru"
    first.start()
    wait_until("all shards have the policy", lambda: all(
        server.command("CONFIG", "GET", "maxmemory-policy")[1] == b"allkeys-lru" for server in shards.servers))
