"""A recovery keeps the last copy of the data and the newest users, whatever else is lost."""
import shutil

import pytest

from testing.cluster import Cluster
from testing.ctl import ctl, recover, refusal, succeeded, try_recover
from testing.resp import RespError, ok
from testing.server import Server
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)

WAIT_FOR_CREATE = {"raft.bootstrap": "no"}


def await_states(servers, state):
    wait_until(f"{servers} are {state}", lambda: all(server.status().get("state") == state for server in servers))


def save_everywhere(cluster):
    ok(cluster.wait_serving().command("SET", "key", "precious"))
    for server in cluster.servers:
        assert server.command("GET", "key") == b"precious"
        ok(server.command("RAFT.CHECKPOINT"))


def back_up(cluster, folder):
    succeeded(ctl("backup", folder / "backup", node=cluster.leader()))
    return folder / "backup"


@pytest.mark.slow
def test_nobody_gives_up_its_data_for_a_donor_that_cannot_load_its_own(cluster):
    save_everywhere(cluster)
    donor, other, lost = cluster.servers
    lost.stop()
    next(donor.folder.glob("state*/checkpoint")).write_bytes(b"damaged")
    assert try_recover([donor], "--yes", "--from-node", donor.id, "--timeout", 2).returncode != 0
    await_states([donor], "needs-recovery")
    recover([donor, other])
    assert donor.command("GET", "key") == b"precious"


def test_the_last_survivor_continues_from_the_checkpoint_in_its_quarantine(cluster):
    save_everywhere(cluster)
    for server in cluster.servers:
        server.stop()
    survivor = cluster.servers[0]
    shutil.rmtree(survivor.folder / "log")
    survivor.start(wait=False)
    await_states([survivor], "waiting")
    assert "its log is damaged" in recover([survivor])
    assert survivor.command("GET", "key") == b"precious"


def test_a_survivor_at_the_address_of_another_member_keeps_its_id(cluster):
    save_everywhere(cluster)
    for server in cluster.servers:
        server.stop()
    lost, _, survivor = cluster.servers
    del survivor.args["raft.initial-members"]
    survivor.args["raft.port"] = lost.raft_port
    survivor.start(wait=False)
    wait_until("it answers", survivor.status)
    recover([survivor], "--from-node", str(survivor.id))
    assert (survivor.status()["node_id"], survivor.command("GET", "key")) == (survivor.id, b"precious")


def test_a_restore_keeps_a_deletion_that_only_the_end_of_the_log_has(cluster, tmp_path):
    survivor = cluster.wait_serving()
    ok(survivor.command("ACL", "SETUSER", "leaver", "on", ">secret"))
    backup = back_up(cluster, tmp_path)
    assert survivor.command("ACL", "DELUSER", "leaver") == 1
    for server in cluster.servers:
        server.kill()
    survivor.start(wait=False)
    wait_until("it answers", survivor.status)
    recover([survivor], "--from", backup)
    assert survivor.command("ACL", "USERS") == [b"default"]


@pytest.mark.slow
def test_a_new_cluster_does_not_lift_the_password_of_a_backup(node, cluster, tmp_path):
    ok(node.command("ACL", "SETUSER", "default", ">secret"))
    succeeded(ctl("--password", "secret", "backup", tmp_path / "backup", node=node))
    recover(cluster.servers, "--from", tmp_path / "backup")
    assert isinstance(cluster.servers[0].command("DBSIZE"), RespError)


@pytest.mark.slow
def test_a_restore_outranks_generations_that_it_knows_nothing_of(cluster, tmp_path):
    backup = back_up(cluster, tmp_path)
    for _ in range(2):
        recover(cluster.servers, "--from-node", 1)
    *wiped, old = cluster.servers
    for server in cluster.servers:
        server.stop()
    for server in wiped:
        shutil.rmtree(server.folder)
        server.start(wait=False)
    await_states(wiped, "uninitialized")
    recover(wiped, "--from", backup)
    old.start(wait=False)
    await_states([old], "fenced")
    ok(wiped[0].command("SET", "key", 1))


@pytest.mark.slow
def test_a_restore_at_new_addresses_fences_the_original(cluster, tmp_path):
    backup = back_up(cluster, tmp_path)
    for server in cluster.servers:
        server.stop()
    moved = Cluster(WAIT_FOR_CREATE)
    for server in moved.servers:
        server.start(wait=False)
    await_states(moved.servers, "uninitialized")
    plan = recover(moved.servers, "--from", backup)
    for server in cluster.servers:
        assert f"at 127.0.0.1:{server.raft_port}, which does not answer" in plan
        server.start(wait=False)
    await_states(cluster.servers, "fenced")


def test_a_damaged_node_demands_the_password_of_its_checkpoint(node):
    ok(node.command("ACL", "SETUSER", "default", ">secret"))
    with node.client() as client:
        ok(client.command("AUTH", "secret"))
        ok(client.command("RAFT.CHECKPOINT"))
    node.stop()
    shutil.rmtree(node.folder / "log")
    (node.folder / "log-summary").unlink(missing_ok=True)
    node.start(wait=False)
    assert wait_until("it answers", lambda: node.ask("RAFT.STATUS")).startswith("NOAUTH")


def test_a_single_node_takes_its_password_only_from_its_configuration(tmp_path):
    node = Server({"requirepass": "stolen"}).start(wait=False)
    wait_until("it answers", lambda: node.ask("PING"))
    (tmp_path / "password").write_text("new")
    assert "set the new password there" in refusal(
        try_recover([node], "--yes", "--set-password-file", tmp_path / "password"))
