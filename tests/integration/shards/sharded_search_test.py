"""Search indexes are shared by all shards, and a query covers every slot exactly once."""
import contextlib
import itertools
import struct
import threading

import pytest

from testing.cluster import STEADY
from testing.ctl import ctl, recover, succeeded
from testing.paths import is_sanitized
from testing.resp import RespError, as_dict, error_of, info, ok, unanswered
from testing.server import FAULTS
from testing.shards import SLOTS, Shards, await_migration, key_slot, migrate_command
from testing.wait import join_all, wait_until

CREATE = ("FT.CREATE", "docs", "PREFIX", 1, "doc:", "SCHEMA", "n", "NUMERIC", "tag", "TAG",
          "v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")
ALL = ("FT.SEARCH", "docs", "*", "NOCONTENT", "SORTBY", "n", "LIMIT", 0, 10_000, "TIMEOUT", 50_000)


def vector(x):
    return struct.pack("<f", x)


def document(n):
    return "HSET", f"doc:{n}", "n", n, "tag", "odd" if n % 2 else "even", "v", vector(n)


def fill(shards, commands):
    """Sends each command to the shard of its key."""
    for first, last, index in shards.owners():
        with shards.leader(index).client() as client:
            replies = client.pipeline([command for command in commands if first <= key_slot(command[1]) <= last])
        assert not any(isinstance(reply, RespError) for reply in replies), replies


def start_filled(start_shards, count, **options):
    shards = start_shards(**options)
    ok(shards.leader(0).command(*CREATE))
    fill(shards, [document(n) for n in range(count)])
    return shards


def all_of(count):
    return [count, *(b"doc:%d" % n for n in range(count))]


def count_documents(server):
    return as_dict(server.command("FT.INFO", "docs"))["num_docs"]


@contextlib.contextmanager
def querying(servers, expected):
    """Queries the servers in turn during the block, and checks every reply."""
    done = threading.Event()

    def query():
        while not done.is_set():
            for server in servers:
                assert server.command(*ALL) == expected
                assert count_documents(server) == expected[0]

    thread = threading.Thread(target=query)
    thread.start()
    try:
        yield
    finally:
        done.set()
        join_all([thread])


def test_every_node_answers_like_a_single_server(start_shards, node):
    shards = start_shards(2)
    shards.add_shard(shards.new_cluster(nodes=3, args=STEADY))
    shards.migrate(0, 2, 0, 3000)
    for number, server in enumerate(shards.servers):
        ok(server.command("FT.CREATE", f"index{number}", "SCHEMA", "unused", "TAG"))
        assert all(other.command("FT.SEARCH", f"index{number}", "*") == [0] for other in shards.servers)
        assert error_of(server.command("FT.CREATE", "index0", "SCHEMA", "n", "TAG")) == "Index already exists"
    for number, server in enumerate(reversed(shards.servers)):
        ok(server.command("FT.DROPINDEX", f"index{number}"))
    assert all(server.command("FT._LIST") == [] for server in shards.servers)

    documents = [document(n) for n in range(60)]
    fill(shards, documents)
    node.client().pipeline(documents)
    ok(node.command(*CREATE))
    ok(shards.leader(1).command(*CREATE))
    nearest = ("PARAMS", 2, "v", vector(30.25), "DIALECT", 2)
    for query in (["@tag:{odd}", "SORTBY", "n", "DESC", "LIMIT", 7, 5, "WITHSORTKEYS"],
                  ["@n:[10 40]", "LIMIT", 0, 0],
                  ["@n:[10 20]", "RETURN", 1, "tag", "LIMIT", 2, 100],
                  ["@n:[100 200]"],
                  ["@tag:{even}=>[KNN 7 @v $v AS d]", "RETURN", 1, "d", *nearest],
                  ["*=>[KNN 9 @v $v]", "SORTBY", "n", "DESC", "LIMIT", 2, 3, "NOCONTENT", *nearest],
                  ["@n:[1"]):
        expected = node.command("FT.SEARCH", "docs", *query)
        assert all(server.command("FT.SEARCH", "docs", *query) == expected for server in shards.servers), query
    assert [count_documents(server) for server in shards.servers] == [60] * 5
    deep = ("FT.SEARCH", "docs", "*", "LIMIT", 10_001, 1)
    assert "OFFSET exceeds maximum" in error_of(shards.leader(1).command(*deep))
    assert shards.leader(1).command(*deep, "NOCONTENT") == [60]

    client = shards.leader(1).client()
    for command in (("FT.SEARCH", "docs", "*"), ("FT.INFO", "docs"), ("FT.DROPINDEX", "docs"), CREATE):
        refusal, = client.pipeline([["MULTI"], command, ["EXEC"]])[-1]
        assert "with shards" in error_of(refusal)
    assert "with shards" in error_of(client.command("EVAL_RO", "return redis.call('FT.SEARCH', 'docs', '*')", 0))

    # No entry follows the expiry, so only the query can advance the shard's clock.
    for server in shards.servers:
        ok(server.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
    assert shards.command("PEXPIRE", "doc:59", 50) == 1
    wait_until("the document expires", lambda: client.command(*ALL) == all_of(59))

    shards.command("DEL", "doc:59")
    ok(shards.leader(0).command("FLUSHALL"))
    assert client.command(*ALL)[0] == shards.count_keys() > 0


def test_an_index_is_said_to_exist_only_once_all_shards_have_it(start_shards):
    first, second, third = start_shards(3, balanced=False).servers
    creator, rival = third.client(), first.client()
    for count, (question, answer) in enumerate([(b"FT._LIST", [b"i1"]),
                                                (b"FT.CREATE i2 SCHEMA n TAG", "Index already exists")], 1):
        second.pause()
        creator.send(b"FT.CREATE i%d SCHEMA n TAG\r\n" % count)
        wait_until("shard 1 has the index", lambda: int(info(first, "modules")["search_number_of_indexes"]) == count)
        rival.send(question + b"\r\n")
        assert unanswered(rival)
        second.resume()
        assert rival.read() == answer
        assert second.command("FT.SEARCH", f"i{count}", "*") == [0]
        creator.read()


@pytest.mark.parametrize("restored", [("--shard", 1), ("--shard", 2), ()], ids=["shard 1", "shard 2", "all"])
def test_a_restore_leaves_all_shards_with_the_newest_definitions(start_shards, tmp_path, restored):
    shards = start_filled(start_shards, 20)
    first = shards.leader(0)
    succeeded(ctl("backup", tmp_path / "backup", node=first))
    ok(first.command("FT.DROPINDEX", "docs"))
    ok(first.command("FT.CREATE", "new", "SCHEMA", "n", "NUMERIC"))
    recover(shards.servers, *restored, "--from", tmp_path / "backup", "--generation", 1)
    shards.await_agreement()
    for server in shards.servers:
        assert server.command("FT._LIST") == [b"new"]
        assert server.command("FT.SEARCH", "new", "*", "LIMIT", 0, 0) == [20]


@pytest.mark.slow
def test_another_layout_gets_the_indexes_of_a_backup(start_shards, tmp_path):
    succeeded(ctl("backup", tmp_path / "backup", node=start_filled(start_shards, 20).leader(0)))
    copy = start_shards(3)
    ok(copy.leader(0).command("FT.CREATE", "docs", "SCHEMA", "other", "TAG"))
    recover(copy.servers[:1], "--from", tmp_path / "backup")
    copy.await_agreement()
    assert [server.command(*ALL) for server in copy.servers] == [all_of(20)] * 3


@pytest.mark.smoke
def test_permissions_hold_on_all_shards(start_shards):
    shards = start_filled(start_shards, 20)
    server = shards.leader(1)
    client = server.client()
    ok(server.command("ACL", "SETUSER", "app", "on", "nopass", "+@all", "~doc:1*"))
    ok(client.command("AUTH", "app", ""))
    assert error_of(client.command(*ALL)).startswith("NOPERM")
    ok(server.command("ACL", "SETUSER", "app", "%R~doc:*"))
    assert client.command(*ALL) == all_of(20)
    assert error_of(client.command("FT.DROPINDEX", "docs", "DD")).startswith("NOPERM")

    # The query waits for a frozen slot, and meanwhile loses its permission.
    ok(shards.leader(0).command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    ok(shards.admin(*migrate_command(server, 0, 100)))
    await_migration(shards.leader(0), "frozen")
    client.send(b" ".join(str(word).encode() for word in ALL) + b"\r\n")
    assert unanswered(client)
    ok(server.command("ACL", "SETUSER", "app", "resetkeys"))
    ok(shards.leader(0).command("DEBUG", "SLOTMIGRATION", "RESUME"))
    assert error_of(client.read()).startswith("NOPERM")


def test_a_removed_shard_does_not_search_for_users_that_have_changed(start_shards):
    shards = start_filled(start_shards, 20, balanced=False)
    kept, removed = shards.servers
    ok(kept.command("ACL", "SETUSER", "app", "on", "nopass", "+@all", "~*"))
    succeeded(ctl("shard", "remove", "--yes", 2, node=kept))
    ok(kept.command("ACL", "DELUSER", "app"))
    with kept.client() as admin, removed.client() as default, removed.client() as app:
        ok(admin.command("CONFIG", "SET", "requirepass", "new"))
        ok(app.command("AUTH", "app", ""))
        for client in (default, app):
            assert error_of(client.command("FT.SEARCH", "docs", "*", "TIMEOUT", 1000)).startswith("TRYAGAIN")


def test_a_query_does_not_touch_keys_for_a_client_that_forbids_it(start_shards):
    shards = start_filled(start_shards, 20, args={"maxmemory-policy": "allkeys-lfu"})
    key = shards.key_on(1, "doc:")
    with shards.leader(0).client() as client:
        ok(client.command("CLIENT", "NO-TOUCH", "ON"))
        ok(shards.command("HSET", key, "n", 100))
        before = shards.leader(1).command("OBJECT", "FREQ", key)
        assert client.pipeline([("FT.SEARCH", "docs", "@n:[100 100]")] * 50)[-1][0] == 1
        assert shards.leader(1).command("OBJECT", "FREQ", key) <= before


def test_a_read_after_a_query_does_not_go_back_in_time(start_shards):
    """The query runs on the leader, and the reads of its pipeline on a follower that lags."""
    shards = start_filled(start_shards, 0, nodes=3, args=STEADY | FAULTS)
    leader, follower, key = shards.leader(0), shards.clusters[0].followers()[0], shards.key_on(0, "doc:")
    leader.command("HSET", key, "n", 0)
    leader.command("FAULT.INJECT", "delay", 30, "to", follower.id)
    done = threading.Event()

    def count():
        with leader.client() as client:
            while not done.is_set():
                client.command("HINCRBY", key, "n", 1)

    writer = threading.Thread(target=count)
    writer.start()
    try:
        reader, read = follower.client(), ("HGET", key, "n")
        ok(reader.command("READONLY"))
        for _ in range(10):
            _, found, later = reader.pipeline([read, ("FT.SEARCH", "docs", "*"), read])
            assert int(later) >= int(found[2][1])
            _, rows, later = reader.pipeline([read, ("FT.AGGREGATE", "docs", "*", "LOAD", 1, "@n"), read])
            assert int(later) >= int(rows[1][1])
    finally:
        done.set()
        join_all([writer])


def test_a_query_has_the_priority_of_its_user_on_all_shards(start_shards):
    shards = start_filled(start_shards, 20, args=STEADY)
    ok(shards.leader(0).command("ACL", "SETUSER", "batch", "on", "nopass", "~*", "+@all", "priority=low"))
    with shards.leader(0).client() as client, shards.leader(1).client() as other:
        ok(client.command("AUTH", "batch", ""))
        before = int(info(other, "runtime")["requests_low"])
        assert client.pipeline([ALL] * 50) == [all_of(20)] * 50
        assert int(info(other, "runtime")["requests_low"]) >= before + 50


def test_queries_are_complete_while_a_cluster_grows_into_shards():
    shards = Shards()
    shards.clusters.append(shards.new_cluster().start())
    first = shards.leader(0)
    ok(first.command(*CREATE))
    first.client().pipeline([document(n) for n in range(300)])
    with querying([first], all_of(300)):
        ok(shards.admin("SHARD", "BALANCER", "OFF"))
        second = shards.add_shard().leader()
    assert second.command(*ALL) == all_of(300)
    with querying(shards.servers, all_of(300)):
        for _ in range(3):
            shards.migrate(0, 1, 0, SLOTS // 2)
            shards.migrate(1, 0, 0, SLOTS // 2)

    # Neither shard serves a frozen slot.
    ok(first.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    ok(shards.admin(*migrate_command(second, 0, SLOTS // 2)))
    await_migration(first, "frozen")
    assert error_of(second.command(*ALL[:-1], 200)).startswith("TRYAGAIN the result would be incomplete")
    ok(first.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    assert second.command(*ALL) == all_of(300)


def test_a_shard_that_is_down_fails_the_query_only_if_it_has_slots(start_shards):
    shards = start_filled(start_shards, 20)
    first, second = shards.servers
    empty = shards.add_shard().leader()
    empty.pause()
    assert first.command(*ALL) == all_of(20)
    empty.resume()

    second.kill()
    error = error_of(first.command(*ALL[:-1], 100))
    assert error.startswith("TRYAGAIN the result would be incomplete, because shard 2 has not answered in time")
    waiting, stopped = first.client(), empty.client()
    for server, client in ((first, waiting), (empty, stopped)):
        client.send(b" ".join(str(word).encode() for word in ALL) + b"\r\n")
        wait_until("the query waits", lambda: int(info(server, "clients")["blocked_clients"]) == 1)
    empty.stop()
    assert error_of(stopped.read()) == "TRYAGAIN this node is shutting down"
    second.start()
    assert waiting.read() == all_of(20)


def test_dropping_an_index_deletes_its_documents_while_slots_move(start_shards):
    shards = start_filled(start_shards, 6000)
    fill(shards, [("HSET", f"other:{n}", "n", n) for n in range(50)] + [("SET", "doc:text", 1)])
    first, second = shards.servers
    ok(first.command("DEBUG", "SLOTMIGRATION", "PAUSE", "copying"))
    ok(shards.admin(*migrate_command(second, 0, 4000)))
    await_migration(first, "copying")
    client = second.client()
    client.send(b"FT.DROPINDEX docs DD\r\n")
    ok(first.command("DEBUG", "SLOTMIGRATION", "RESUME"))
    ok(client.read())
    await_migration(first, "success")
    assert shards.count_keys() == 51
    assert error_of(first.command(*ALL)) == "docs: no such index"


def test_dd_respects_a_shard_that_takes_no_writes(start_shards):
    shards = start_filled(start_shards, 20)
    first, second = shards.servers
    keys = second.command("DBSIZE")
    ok(second.command("CONFIG", "SET", "read-only", "yes"))
    assert error_of(first.command("FT.DROPINDEX", "docs", "DD")).startswith("READONLY")
    ok(second.command("CONFIG", "SET", "read-only", "no"))
    ok(second.command("CLIENT", "PAUSE", 600_000, "WRITE"))
    assert "a pause" in error_of(first.command("FT.DROPINDEX", "docs", "DD"))
    assert second.command("DBSIZE") == keys > 0
    ok(second.command("CLIENT", "UNPAUSE"))
    assert first.command("FT.DROPINDEX", "docs", "DD") == "OK" and shards.count_keys() == 0


def test_an_answer_above_the_output_limit_closes_the_connection(start_shards):
    shards = start_filled(start_shards, 50)
    fill(shards, [("HSET", f"doc:{n}", "padding", "x" * 100_000) for n in range(50)])
    with shards.leader(0).client() as client:
        ok(client.command("CONFIG", "SET", "client-output-buffer-limit", "normal 4mb 0 0"))
        assert client.command("FT.SEARCH", "docs", "*")[0] == 50
        with pytest.raises(ConnectionError):
            client.command("FT.SEARCH", "docs", "*", "LIMIT", 0, 50)


def test_a_large_answer_is_reserved_before_it_is_sent(start_shards):
    shards = start_filled(start_shards, 0)
    first, second = shards.leader(0), shards.leader(1)
    padding = b"x" * (16 << 20)
    ok(second.command("HSET", "doc:{a}", "padding", padding))
    ok(first.command("CONFIG", "SET", "runtime.memory-account-max", "4mb"))
    peak = first.peak_bytes()
    assert error_of(first.command("FT.SEARCH", "docs", "*", "TIMEOUT", 50_000)).startswith("OOM")
    assert first.peak_bytes() - peak < len(padding) or is_sanitized()
    wait_until("the answer is freed", lambda: info(second)["mem_queries_reserved"] == "0")
    ok(first.command("CONFIG", "SET", "runtime.memory-account-max", 0))
    assert first.command("FT.SEARCH", "docs", "*", "TIMEOUT", 50_000) == [1, b"doc:{a}", [b"padding", padding]]


def test_a_definition_must_fit_all_shards(start_shards):
    shards, names = start_shards(), itertools.count()  # A node that answers late has no say.
    ok(shards.leader(1).command("CONFIG", "SET", "runtime.memory-account-max", 250_000))
    wait_until("a definition is refused",
               lambda: shards.leader(0).command("FT.CREATE", next(names), *CREATE[2:]).startswith("OOM a node"))


def test_dd_spares_an_index_that_has_replaced_its_own(start_shards):
    shards = start_filled(start_shards, 20)
    first, second = shards.servers
    fill(shards, [("HSET", f"other:{n}", "n", n) for n in range(30)])
    ok(first.command("DEBUG", "SLOTMIGRATION", "PAUSE", "frozen"))
    ok(shards.admin(*migrate_command(second, 0, 100)))
    await_migration(first, "frozen")
    with second.client() as client, first.client() as other:
        client.send(b"FT.DROPINDEX docs DD\r\n")
        wait_until("the deletion has begun", lambda: second.command("KEYS", "doc:*") == [])
        other.pipeline([("FT.DROPINDEX", "docs"), ("FT.CREATE", "docs", "PREFIX", 1, "other:", "SCHEMA", "n", "TAG")])
        ok(first.command("DEBUG", "SLOTMIGRATION", "RESUME"))
        error = error_of(client.read())  # The deletion may look for its index between the two commands.
        assert "another index has replaced this one" in error or error == "Unknown index name"
    wait_until("the new index is built, with all its documents", lambda: count_documents(first) == 30)


def test_dd_says_that_the_documents_are_gone_if_the_index_stays(start_shards):
    shards = start_shards()
    first, second = shards.servers
    shards.migrate(0, 1, 0, SLOTS // 2 - 1)
    ok(first.command(*CREATE))
    fill(shards, [document(n) for n in range(20)])
    first.kill()
    outcome, _, cause = error_of(second.command("FT.DROPINDEX", "docs", "DD")).partition("failed with: ")
    assert "the documents are deleted" in outcome and "shard" in cause
    assert second.command("DBSIZE") == 0


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_queries_outlast_the_loss_of_a_leader(start_shards, fault):
    shards = start_filled(start_shards, 100, nodes=3)
    for index in (1, 0):
        leader = shards.leader(index)
        others = [server for server in shards.servers if server is not leader]
        getattr(leader, fault)()
        assert all(server.command(*ALL) == all_of(100) for server in others)
        leader.start() if fault == "kill" else leader.resume()
        shards.await_agreement()
