"""An import notices what has changed behind its back: by another source, an earlier import, or a cluster."""
import pytest

from testing.ctl import RunningImport, ctl, refusal, succeeded
from testing.migration import managed_url, start_valkey_cluster
from testing.replication import NO_DELAY, follow, source_url
from testing.resp import ok
from testing.shards import key_slot, set_slot
from testing.wait import wait_until

pytestmark = pytest.mark.usefixtures("journals")


@pytest.fixture
def sources(start_reference):
    servers = [start_reference(NO_DELAY) for _ in range(2)]
    for server in servers:
        ok(server.command("SET", server.port, 1))
    return servers


def merge(source, node):
    return ctl("import", "--only-this-node", "--cutover", "--no-watch", source_url(source), node=node)


def load_library(server, name, *functions):
    code = "".join(f"redis.register_function('{function}', function() return 1 end)\n" for function in functions)
    assert server.command("FUNCTION", "LOAD", "REPLACE", f"#!lua name={name}\n{code}") == name.encode()


def test_a_resumed_merge_lists_the_keys_that_its_source_has_deleted(node, sources, tmp_path):
    for source in sources:
        with RunningImport(tmp_path, node, "--only-this-node", "--follow", "--cutover", source_url(source)) as running:
            running.await_line("starts the cutover")
            assert running.finish() == 2
    succeeded(merge(sources[0], node))
    assert sources[1].command("DEL", sources[1].port) == 1
    said = refusal(merge(sources[1], node))
    assert f"{sources[1].port} in database 0: only Kiwi has it" in said and said.count("only Kiwi") == 1


def test_a_merge_lists_the_keys_deleted_since_its_rehearsal(node, sources):
    succeeded(merge(sources[0], node))
    succeeded(ctl("import", "--only-this-node", source_url(sources[1]), node=node))
    assert sources[1].command("DEL", sources[1].port) == 1
    assert "only Kiwi has it" in refusal(merge(sources[1], node))
    assert node.command("DEL", sources[1].port) == 1
    succeeded(merge(sources[1], node))


def test_a_source_that_counts_its_replicas_is_warned(node, sources, tmp_path):
    ok(sources[0].command("CONFIG", "SET", "min-replicas-to-write", 1))
    with RunningImport(tmp_path, node, "--follow", source_url(sources[0])) as running:
        running.await_line("raise min-replicas-to-write")


def test_a_replica_that_attached_late_is_not_merged(node, sources, tmp_path):
    master, replica = sources
    with RunningImport(tmp_path, node, "--follow", "--cutover", "--no-watch", source_url(master)) as running:
        running.await_line("starts the cutover")
        follow(replica, master)
        running.start_cutover()
        assert running.wait() == 0
    assert "has finished" in refusal(ctl("import", "--only-this-node", source_url(replica), node=node))


@pytest.mark.parametrize("password, code", [(">leaked", 0), (">other", 1)])
def test_a_merge_brings_no_revoked_user_back(password, code, node, sources):
    for source, rule in zip(sources, (">leaked", password)):
        ok(source.command("ACL", "SETUSER", "alice", "on", rule))
    succeeded(merge(sources[0], node))
    assert node.command("ACL", "DELUSER", "alice") == 1
    done = merge(sources[1], node)
    assert done.returncode == code and "alice" in done.stderr and node.command("ACL", "USERS") == [b"default"], done


@pytest.mark.parametrize("revocation", ["<old", "-keys"])
def test_a_revocation_since_the_rehearsal_is_reported(revocation, node, sources):
    """The second server stands for the master after a failover."""
    login = {"KIWI_IMPORT_AUTH": "new"}
    ok(sources[0].command("ACL", "SETUSER", "default", "resetpass", ">old", ">new"))
    ok(sources[1].command("ACL", "SETUSER", "default", "resetpass", ">old", ">new", revocation))
    succeeded(ctl("import", source_url(sources[0]), node=node, env=login))
    again = ("import", "--flush", "--yes", source_url(sources[1]))
    for rule in (">own", revocation):
        assert "a change of the user default" in refusal(ctl(*again, node=node, env=login))
        assert node.client().pipeline([("AUTH", "new"), ("ACL", "SETUSER", "default", rule)]) == ["OK", "OK"]
    succeeded(ctl(*again, node=node, env=login))


@pytest.mark.parametrize("change", [("SETUSER", "admin", "resetpass", ">new"), ("DELUSER", "admin")])
def test_a_change_of_the_user_that_the_import_logs_in_as_is_reported(change, node, sources):
    ok(sources[0].command("ACL", "SETUSER", "admin", "on", ">old", "~*", "&*", "+@all"))
    succeeded(ctl("import", source_url(sources[0]), node=node))
    sources[0].command("ACL", *change)
    said = refusal(ctl("--user", "admin", "import", "--flush", "--yes", source_url(sources[0]), node=node,
                       env={"REDISCLI_AUTH": "old"}))
    assert "of the user admin" in said


@pytest.mark.parametrize("restriction", ["-keys", "resetchannels"])
def test_other_restrictions_of_anonymous_clients_are_reported(restriction, node, sources):
    ok(node.command("ACL", "SETUSER", "default", restriction))
    ok(sources[0].command("ACL", "SETUSER", "default", "-get"))
    assert "the restrictions of the user default" in refusal(ctl("import", source_url(sources[0]), node=node))


def test_a_restriction_that_returns_counts_as_new(node, sources):
    again = ("import", "--flush", "--yes", source_url(sources[0]))
    ok(sources[0].command("ACL", "SETUSER", "default", "-keys", "-sort"))
    succeeded(ctl(*again, node=node))
    for server in (node, sources[0]):
        ok(server.command("ACL", "SETUSER", "default", "+@all", "-keys"))
    succeeded(ctl(*again, node=node))
    ok(sources[0].command("ACL", "SETUSER", "default", "-sort"))
    assert "the restrictions of the user default" in refusal(ctl(*again, node=node))


def test_a_merge_replaces_no_library_that_another_source_shares(node, sources):
    for source in sources:
        load_library(source, "lib", "f")
    succeeded(ctl("import", source_url(sources[0]), node=node))
    succeeded(merge(sources[1], node))
    load_library(sources[0], "lib", "g")
    assert "not imported: the library lib" in refusal(merge(sources[0], node))
    assert node.command("FCALL", "f", 0) == 1


def test_a_function_may_move_between_libraries(node, start_reference):
    source = start_reference(NO_DELAY)
    load_library(source, "z", "f", "g")
    succeeded(ctl("import", source_url(source), node=node))
    load_library(source, "z", "g")
    load_library(source, "a", "f")
    succeeded(ctl("import", "--cutover", "--no-watch", source_url(source), node=node))


def test_a_refused_library_leaves_the_others_and_its_old_version_in_kiwi(node, start_reference):
    source = start_reference(NO_DELAY)
    load_library(source, "a", "f")
    load_library(source, "z", "g")
    succeeded(ctl("import", source_url(source), node=node))
    load_library(node, "own", "taken")
    load_library(source, "a", "f", "taken")
    load_library(source, "z", "g", "h")
    assert "not imported: the library a" in refusal(ctl("import", source_url(source), node=node))
    assert [node.command("FCALL", function, 0) for function in "fgh"] == [1, 1, 1]


def test_an_old_version_that_cannot_return_is_reported(node, start_reference):
    source = start_reference(NO_DELAY)
    load_library(source, "z", "g", "moved")
    succeeded(ctl("import", source_url(source), node=node))
    load_library(node, "own", "taken")
    load_library(source, "z", "g", "taken")
    load_library(source, "a", "moved")
    said = refusal(ctl("import", source_url(source), node=node))
    assert "the library z: its old version could not be restored either" in said


def test_a_missing_right_to_libraries_stops_the_import_before_it_copies(node, sources):
    ok(node.command("ACL", "SETUSER", "default", "-function"))
    assert "Kiwi refuses FUNCTION LIST" in refusal(merge(sources[0], node)) and node.command("DBSIZE") == 0


@pytest.mark.slow
def test_evictions_are_unknown_after_a_failover(cluster, start_reference, tmp_path):
    leader, source = cluster.leader(), start_reference(NO_DELAY)
    ok(leader.command("CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru"))
    with RunningImport(tmp_path, cluster.followers()[0], "--follow", "--skip-compare", source_url(source)) as running:
        running.await_line("stop the writers")
        leader.kill()
        cluster.leader(other_than=leader)
        assert running.finish() == 1 and "may have evicted" in running.said()


@pytest.mark.parametrize("is_kiwi", [False, True])
def test_a_slot_that_moves_away_and_back_fails_the_import(is_kiwi, node, start_reference, start_shards, tmp_path):
    shards = start_shards(2) if is_kiwi else None
    servers = [shards.leader(0), shards.leader(1)] if is_kiwi else start_valkey_cluster(start_reference)
    slot = key_slot("b")
    with RunningImport(tmp_path, node, "--follow", managed_url(servers)) as running:
        running.await_line("stop the writers")
        for old, new in (0, 1), (1, 0):
            if is_kiwi:
                shards.migrate(old, new, slot, slot)
                continue
            old_id, new_id = (servers[i].command("CLUSTER", "MYID") for i in (old, new))
            set_slot(servers[new], slot, "IMPORTING", old_id)
            for i in new, old:
                set_slot(servers[i], slot, "NODE", new_id)
        assert running.finish() != 0 and "the source is migrating slots" in running.said()


def test_a_password_that_kiwi_gets_during_the_import_stays(node, sources, tmp_path):
    ok(sources[0].command("ACL", "SETUSER", "default", "-flushall"))
    with RunningImport(tmp_path, node, "--follow", source_url(sources[0])) as running:
        running.await_line("press Ctrl-C")
        ok(node.command("ACL", "SETUSER", "default", ">strong"))
        assert running.finish() == 0
    assert node.client().command("GET", "k").startswith("NOAUTH")


@pytest.mark.slow
def test_a_kill_while_users_are_copied_loses_no_later_removal(node, sources, tmp_path):
    names = [f"user{number}" for number in range(50)]
    admin, again = sources[0].client(), ("--flush", "--yes", source_url(sources[0]))
    for _ in range(10):
        admin.pipeline([("ACL", "SETUSER", name, "on", ">secret", "+@all", "-keys") for name in names])
        with RunningImport(tmp_path, node, *again) as running:
            wait_until("it copies users", lambda: len(node.command("ACL", "USERS")) > 5, pause=0)
            running.process.kill()
        assert admin.command("ACL", "DELUSER", *names) == len(names)
        succeeded(ctl("import", *again, node=node))
        assert node.command("ACL", "USERS") == [b"default"]


def test_finish_names_the_user_that_was_put_off(node, sources, tmp_path):
    ok(sources[0].command("ACL", "SETUSER", "default", "-keys"))
    with RunningImport(tmp_path, node, "--follow", source_url(sources[0])) as running:
        running.await_line("press Ctrl-C")
        running.process.kill()
    assert "not imported: the user default" in refusal(ctl("import", "--finish", node=node))
    succeeded(ctl("import", "--finish", node=node))


def test_a_resumed_import_holds_the_times_of_the_keys_that_had_arrived(node, sources, tmp_path):
    """Otherwise such a key could expire in Kiwi although the source renews it."""
    source = sources[0]
    ok(source.command("SET", "session", 1, "EX", 600))
    succeeded(ctl("import", "--only-this-node", source_url(source), node=node))
    with RunningImport(tmp_path, node, "--only-this-node", "--follow", source_url(source)) as running:
        running.await_line("press Ctrl-C")
        assert node.command("TTL", "session") > 1000
        assert running.finish() == 0
    assert node.command("PEXPIRETIME", "session") == source.command("PEXPIRETIME", "session")


def test_a_merge_neither_skips_nor_overwrites_a_key_that_expires_soon(node, sources):
    ok(sources[0].command("DEBUG", "SET-ACTIVE-EXPIRE", 0))
    ok(sources[0].command("SET", "lock", "theirs", "PX", 4900))
    ok(node.command("SET", "lock", "ours", "PX", 4900))
    done = merge(sources[0], node)
    assert node.command("GET", "lock") in (b"ours", None)
    assert "the key lock" in done.stderr or node.command("GET", "lock") is None


def test_a_source_that_changes_a_shared_user_still_shares_it(node, sources):
    for source in sources:
        ok(source.command("ACL", "SETUSER", "alice", "on", ">secret"))
        succeeded(ctl("import", "--only-this-node", source_url(source), node=node))
    ok(sources[1].command("ACL", "SETUSER", "alice", "+get"))
    assert sources[0].command("ACL", "DELUSER", "alice") == 1
    for source in reversed(sources):
        assert "the user alice" in refusal(ctl("import", "--only-this-node", source_url(source), node=node))
    assert b"alice" in node.command("ACL", "USERS")
