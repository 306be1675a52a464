"""A changed requirepass-file replaces the default user's password, and nothing else (docs/guides/security.md)."""
import contextlib

import pytest

from testing.ctl import ctl, recover, succeeded
from testing.resp import as_dict, ok
from testing.server import Server
from testing.shards import Shards
from testing.wait import wait_until


@pytest.fixture
def file(tmp_path):
    (tmp_path / "password").write_text("old\n")
    return tmp_path / "password"


def run(node, password, *command):
    with contextlib.suppress(ConnectionError), node.client() as client:
        return client.pipeline([("AUTH", password), command])[1]


def accepted(node):
    """Returns the passwords with which a linearizable read succeeds."""
    return {word for word in ("old", "new", "manual") if isinstance(run(node, word, "DBSIZE"), int)}


def await_accepted(nodes, *words):
    wait_until(f"only {words} work", lambda: all(accepted(node) == set(words) for node in nodes), pause=0.25)


def restart(nodes, args=None):
    for node in nodes:
        node.stop()
        node.args |= args or {}
        node.start(wait=False)
        wait_until("the node is ready", lambda: any(as_dict(run(node, word, "RAFT.STATUS")).get("ready") == "yes"
                                                    for word in accepted(node)), pause=0.25)


def restart_and_settle(nodes, args, samples):
    """A leader acts on the password file before a changed setting, so that setting shows when it has done so."""
    restart(nodes, args | {"maxmemory-samples": samples})
    wait_until("the setting is in force", lambda: any(b"%d" % samples == run(
        nodes[0], word, "CONFIG", "GET", "maxmemory-samples")[1] for word in accepted(nodes[0])), pause=0.25)


@pytest.mark.parametrize("backend", ["segments", pytest.param("memory", marks=pytest.mark.slow)])
def test_a_rotation_refuses_no_client(start_cluster, file, backend):
    nodes = start_cluster({"storage.backend": backend}).servers
    restart_and_settle(nodes, {"requirepass-file": file}, 7)
    ok(run(nodes[0], "old", "ACL", "SETUSER", "anna"))
    ok(run(nodes[0], "old", "ACL", "SETUSER", "default", ">new", "-keys"))
    file.write_text("new")
    for node in nodes:
        await_accepted(nodes, "old", "new")
        restart([node])
        assert all(run(each, "new", "ACL", "WHOAMI") == b"default" for each in nodes)
    await_accepted(nodes, "new")
    assert run(nodes[1], "new", "KEYS", "*").startswith("NOPERM")
    assert b"anna" in run(nodes[1], "new", "ACL", "USERS")


@pytest.mark.slow
def test_only_a_changed_file_undoes_config_set(start_cluster, file):
    nodes = start_cluster().servers
    restart_and_settle(nodes, {"requirepass-file": file}, 6)
    ok(run(nodes[0], "old", "CONFIG", "SET", "requirepass", "manual"))
    unchanged, absent = {}, {"requirepass-file": ""}
    for samples, args in enumerate((unchanged, absent), 7):
        restart_and_settle(nodes, args, samples)
        await_accepted(nodes, "manual")
    file.write_text("new")
    restart(nodes, {"requirepass-file": file})
    await_accepted(nodes, "new")


def test_a_single_node_follows_only_a_change(file):
    with contextlib.closing(Server({"requirepass-file": file}).start(wait=False)) as node:
        await_accepted([node], "old")
        ok(run(node, "old", "CONFIG", "SET", "requirepass", "manual"))
        unchanged, absent = {}, {"requirepass-file": ""}
        for args in unchanged, absent, absent, {"requirepass-file": file}:
            restart([node], args)
            assert accepted(node) == {"manual"}
        ok(run(node, "manual", "ACL", "SETUSER", "default", "reset", "on", ">manual", "~*", "+@all", "-keys"))
        file.write_text("new")
        restart([node])
        assert accepted(node) == {"new"}
        assert run(node, "new", "KEYS", "*").startswith("NOPERM")
        restart([node], absent)
        assert accepted(node) == {"new"}


@pytest.mark.slow
def test_a_recovery_keeps_the_password_that_it_sets(start_cluster, file, tmp_path):
    nodes = start_cluster().servers
    succeeded(ctl("backup", tmp_path / "backup", node=nodes[0]))
    restart_and_settle(nodes, {"requirepass-file": file}, 7)
    (tmp_path / "manual").write_text("manual")
    recover(nodes, "--from", tmp_path / "backup", "--set-password-file", tmp_path / "manual")
    restart_and_settle(nodes, {}, 6)
    await_accepted(nodes, "manual")


def test_the_first_shard_changes_the_password_of_all(file):
    with Shards() as shards:
        nodes = [cluster.servers[0] for cluster in shards.clusters]
        restart_and_settle(nodes[:1], {}, 6)
        restart(nodes[:1], {"requirepass-file": file})
        await_accepted(nodes, "old")
