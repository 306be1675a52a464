"""Imports a Valkey cluster, a single server and a sharded Kiwi into a sharded cluster."""
import collections
import contextlib
import itertools
import shutil
import threading

import pytest

from testing.ctl import RunningImport, ctl, succeeded
from testing.ports import free_port
from testing.replication import NO_DELAY, source_url
from testing.resp import RespError, error_of, info, ok, unanswered
from testing.shards import SLOTS, await_state, form_valkey_cluster, key_slot
from testing.wait import wait_until

LIBRARY = "#!lua name=lib\nredis.register_function('echo', function(keys) return keys[1] end)"
LATE_LIBRARY = LIBRARY.replace("lib", "late").replace("echo", "e")
HOUR_S = 3600


@pytest.fixture
def masters(start_reference):
    """Three masters of a Valkey cluster, with a third of the slots each."""
    servers = [start_reference({"cluster-enabled": "yes", "cluster-port": free_port(), **NO_DELAY}) for _ in range(3)]
    form_valkey_cluster(servers, [(SLOTS * i // 3, SLOTS * (i + 1) // 3 - 1) for i in range(3)])
    return servers


def master_of(masters, key):
    return next(server for i, server in enumerate(masters) if key_slot(key) < SLOTS * (i + 1) // 3)


@contextlib.contextmanager
def counting(server_of):
    """Increments counters until the block ends, and yields their values. A repeated or lost INCR would show."""
    counts, stop = collections.Counter(), threading.Event()

    def run():
        clients = {}
        for key in itertools.cycle(f"counter{i}" for i in range(50)):
            if stop.wait(0.001):
                return
            server = server_of(key)
            if server not in clients:
                clients[server] = server.client()
            counts[key] = clients[server].command("INCR", key)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield counts
    finally:
        stop.set()
        thread.join()


def test_cutover_from_a_cluster_while_slots_migrate(start_shards, masters, tmp_path):
    shards = start_shards(2)
    keys = [f"key{i}" for i in range(100)]
    for key in keys:
        ok(master_of(masters, key).command("SET", key, key, "EX", HOUR_S))
    for server in masters:
        ok(server.command("ACL", "SETUSER", "reports", "on", ">secret", "~*", "+@read"))
        assert server.command("FUNCTION", "LOAD", LIBRARY) == b"lib"
    words = ("--follow", "--cutover", "--no-watch", source_url(masters[1]))
    with RunningImport(tmp_path, shards.leader(1), *words) as running:
        with counting(lambda key: master_of(masters, key)) as counts:
            running.await_line("Kiwi has caught up")
            for server in masters:
                assert server.command("FUNCTION", "LOAD", LATE_LIBRARY) == b"late"
            shards.migrate(0, 1, 0, 6000)
            shards.migrate(1, 0, 3000, 5000)
            running.await_line("MOVED")
        running.start_cutover()
        assert running.wait() == 0
        running.await_line(f"{len(keys) + len(counts)} keys compared, 0 differences")
    assert {key: int(shards.command("GET", key)) for key in counts} == counts
    assert all(0 < shards.command("TTL", key) <= HOUR_S for key in keys)
    assert shards.count_keys() == len(keys) + len(counts)
    for index in (0, 1):
        ok(shards.leader(index).command("AUTH", "reports", "secret"))
        assert shards.command("FCALL", "e", 1, shards.key_on(index)) == shards.key_on(index).encode()
    for server in masters:
        with server.client() as client:
            client.send(b"SET %s 1\r\n" % next(key for key in keys if master_of(masters, key) is server).encode())
            wait_until("the write waits", lambda: int(info(server.client())["blocked_clients"]) == 1)
            assert unanswered(client)
        ok(server.command("CLIENT", "UNPAUSE"))

    # A source that moves a slot is refused, before anything is deleted.
    ok(masters[0].command("CLUSTER", "SETSLOT", 5, "MIGRATING", masters[1].command("CLUSTER", "MYID")))
    refused = ctl("import", "--flush", source_url(masters[2]), node=shards.leader(0))
    assert refused.returncode == 1 and "Kiwi is unchanged: the source is migrating slots" in refused.stderr


def test_single_server_is_spread_over_the_shards(start_shards, start_reference, start_node, tmp_path):
    shards, source = start_shards(2), start_reference(NO_DELAY)
    here, there = shards.key_on(0), shards.key_on(1)
    ok(source.command("MSET", here, 0, there, 0))
    ok(source.command("SET", "elsewhere", 1, db=3))
    refused = ctl("import", source_url(source), node=shards.leader(0))
    assert refused.returncode == 1 and "Kiwi is unchanged: Kiwi has no database 3" in refused.stderr
    assert shards.count_keys() == 0
    ok(source.command("FLUSHDB", db=3))

    ok(shards.command("SET", shards.key_on(1, "old"), 1))
    many = [f"many{i}" for i in range(20)]
    words = ("--flush", "--yes", "--follow", source_url(source))
    with RunningImport(tmp_path, shards.leader(0), *words) as running, source.client() as client:
        running.await_line("Kiwi has caught up")
        assert shards.count_keys() == 2
        assert all("import mode" in shards.command("SET", key, 1) for key in (here, there))
        replies = client.pipeline([
            ("MSET", *(word for key in many for word in ("gone" + key, 1))), ("FLUSHALL",),
            ("MSET", *(word for key in many for word in (key, 1))), ("DEL", *many[:10]),
            ("MULTI",), ("INCR", here), ("INCRBY", there, 2), ("EXPIRE", there, HOUR_S), ("EXEC",)])
        assert not any(isinstance(reply, RespError) for reply in replies)
        assert running.finish() == 0
        running.await_line("12 keys compared, 0 differences")
    assert (shards.command("GET", here), shards.command("GET", there), shards.count_keys()) == (b"1", b"2", 12)

    # All shards of Kiwi serve as a source, too.
    single = start_node()
    succeeded(ctl("import", source_url(shards.leader(1)), node=single))
    assert single.command("DBSIZE") == 12

    for index in range(2):
        ok(shards.leader(index).command("FLUSHALL"))
    with RunningImport(tmp_path, shards.leader(0), *words) as running:
        running.await_line("Kiwi has caught up")
        ok(source.command("RENAME", here, there))
        running.await_line("CROSSSLOT")
        assert running.process.wait(60) == 1


@pytest.mark.slow
def test_change_of_leader_repeats_no_write(start_shards, masters, tmp_path):
    shards = start_shards(2, nodes=3)
    with RunningImport(tmp_path, shards.leader(0), "--follow", source_url(masters[0])) as running:
        with counting(lambda key: master_of(masters, key)) as counts:
            running.await_line("Kiwi has caught up")
            for index in (1, 0):
                leader = shards.leader(index)
                ok(leader.command("RAFT.TRANSFER_LEADER"))
                shards.clusters[index].leader(other_than=leader)
                shards.await_agreement()
        if running.finish() != 0:  # The import must then admit that it does not know.
            assert "it is not known which of the last commands" in running.log.read_text()
            return
    assert {key: int(shards.command("GET", key)) for key in counts} == counts


@pytest.mark.slow
def test_end_of_one_master_fails_the_import(start_shards, masters, tmp_path):
    shards = start_shards(2)
    with RunningImport(tmp_path, shards.leader(0), "--follow", source_url(masters[0])) as running:
        running.await_line("Kiwi has caught up")
        masters[2].stop()
        assert running.process.wait(60) == 2
        running.await_line("may lack its last writes")


@pytest.mark.slow
def test_large_file_arrives_while_slots_migrate(start_shards, reference, tmp_path):
    shards, keys = start_shards(2), 200_000
    ok(reference.command("DEBUG", "POPULATE", keys))
    ok(reference.command("SAVE"))
    with RunningImport(tmp_path, shards.leader(0), reference.folder / "dump.rdb") as running:
        wait_until("keys arrive", lambda: shards.count_keys() > 0)
        shards.migrate(0, 1, 0, 1000)
        shards.migrate(1, 0, 9000, 10000)
        assert running.process.wait(240) == 0
        running.await_line("MOVED")
        running.await_line(f"{keys} keys (")
    assert shards.count_keys() == keys


def test_a_shard_is_not_imported_into_its_own_cluster(start_shards):
    shards = start_shards(2)
    key = shards.key_on(1)
    ok(shards.command("SET", key, "kept"))
    refused = ctl("import", "--flush", source_url(shards.leader(1)), node=shards.leader(0))
    assert refused.returncode != 0 and "this cluster itself" in refused.stderr, refused
    assert shards.command("GET", key) == b"kept"


def test_a_wiped_shard_is_not_imported_as_empty(start_shards, node):
    shards = start_shards(2)
    serving, wiped = shards.servers
    wiped.stop()
    shutil.rmtree(wiped.folder)
    await_state(wiped.start(wait=False), "uninitialized")
    for source in (serving, wiped):
        assert ctl("--timeout", 2, "import", source_url(source), node=node).returncode != 0
    assert error_of(wiped.command("PSYNC", "?", -1)).startswith("LOADING uninitialized")


def test_a_slot_that_leaves_the_only_master_fails_the_import(start_reference, node, tmp_path):
    source = start_reference({"cluster-enabled": "yes", "cluster-port": free_port(), **NO_DELAY})
    ok(source.command("CLUSTER", "ADDSLOTSRANGE", 0, SLOTS - 1))
    with RunningImport(tmp_path, node, "--follow", "--cutover", source_url(source)) as running:
        running.await_line("less than a second")
        ok(source.command("CLUSTER", "DELSLOTS", 0))
        running.start_cutover()
        assert running.wait() != 0
        running.await_line("the source is migrating slots")


def test_all_shards_are_found_without_info(start_shards, node):
    shards = start_shards(2)
    for index in range(2):
        ok(shards.command("SET", shards.key_on(index), "value"))
    source = shards.leader(0)
    ok(source.command("ACL", "SETUSER", "importer", "on", ">secret", "~*", "+@all", "-info"))
    succeeded(ctl("import", "--skip-users", source_url(source).replace("//", "//importer:secret@"), node=node))
    assert node.command("DBSIZE") == 2


@pytest.mark.slow
def test_a_replica_of_any_follower_is_not_imported_into_its_own_cluster(start_shards, start_reference):
    shards = start_shards(1)
    follower = shards.add_shard(shards.new_cluster(3)).followers()[0]
    replica = start_reference(NO_DELAY)
    ok(replica.command("REPLICAOF", "127.0.0.1", follower.port))
    wait_until("the replica follows", lambda: b"master_link_status:up" in replica.command("INFO", "replication"))
    refused = ctl("import", "--flush", source_url(replica), node=shards.leader(0))
    assert refused.returncode != 0 and "a replica of it" in refused.stderr, refused


@pytest.mark.slow
def test_a_shard_that_is_added_meanwhile_fails_the_import(start_shards, start_reference, tmp_path):
    shards, source = start_shards(1), start_reference(NO_DELAY)
    with RunningImport(tmp_path, shards.leader(0), "--follow", source_url(source)) as running:
        running.await_line("Kiwi has caught up")
        shards.add_shard()
        shards.migrate(0, 1, key_slot("k"), key_slot("k"))
        ok(source.command("SET", "k", 1))
        assert running.wait() != 0 and "its shard was added later" in running.said()
    succeeded(ctl("import", "--finish", node=shards.leader(1)))
    ok(shards.command("SET", "other", 1))
