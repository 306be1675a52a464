"""Changed users and passwords in the files take effect, and nothing else does (docs/guides/security.md)."""
import contextlib

import pytest

from testing.cluster import STEADY, Cluster
from testing.ctl import ctl, recover, succeeded
from testing.resp import as_dict, error_of, ok
from testing.server import ConfiguredServer, Server
from testing.shards import Shards
from testing.upgrades import HOLD, RELEASED_LEVEL
from testing.wait import wait_until

ADMIN = "user admin on >admin ~* &* +@all\n"


def run(node, login, *command):
    """`login` is a password, or a user and a password."""
    with contextlib.suppress(ConnectionError), node.client() as client:
        accepted = client.command("AUTH", *login.split())
        return client.command(*command) if accepted == "OK" else accepted


def admin(node, *command):
    return run(node, "admin admin", *command)


def await_logins(nodes, works, fails=()):
    def settled(node):
        return (all(isinstance(run(node, login, "DBSIZE"), int) for login in works) and
                all(str(run(node, login, "DBSIZE")).startswith("WRONGPASS") for login in fails))
    wait_until(f"{works} work, and {fails} do not", lambda: all(map(settled, nodes)), pause=0.25)


def status(node):
    return as_dict(admin(node, "RAFT.STATUS"))


def report(node):
    """Returns the message of users-not-in-force, or an empty string."""
    return next((each["message"] for each in map(as_dict, status(node).get("conditions", []))
                 if each["name"] == "users-not-in-force"), "")


def restart(nodes, args=None):
    for node in nodes:
        node.stop()
        node.args |= args or {}
        node.start(wait=False)
        wait_until("the node is ready", lambda: status(node).get("ready") == "yes", pause=0.25)


def restart_and_settle(nodes, samples, args=None):
    """A leader acts on changed users before a changed setting, so that setting shows when it has done so."""
    restart(nodes, (args or {}) | {"maxmemory-samples": samples})
    wait_until("the setting is in force",
               lambda: admin(nodes[0], "CONFIG", "GET", "maxmemory-samples")[1] == b"%d" % samples, pause=0.25)


def await_agreement(nodes, user):
    """Waits until the cluster has recorded that the files of all voters hold a new definition of the user."""
    line = f"all voters have a new definition of an ACL user user={user}"
    wait_until("the voters agree", lambda: any(line in node.log.read_text() for node in nodes))
    ok(admin(nodes[0], "ACL", "SETUSER", "admin"))


@pytest.fixture
def file(tmp_path):
    (tmp_path / "users.acl").write_text(ADMIN + "user app on >old +@all\nuser leaver on >old +@all\n")
    return tmp_path / "users.acl"


def start(args):
    nodes = Cluster(args | STEADY).servers
    for node in nodes:
        node.start(wait=False)
    await_logins(nodes, ["admin admin"])
    return nodes


@pytest.mark.smoke
def test_a_change_waits_for_all_voters_and_undoes_no_other_command(file):
    unchanged = ADMIN + "user revoked on >old +@all\n"
    file.write_text(unchanged + "user app on >old ~* +@all\nuser leaver on >old +@all\n")
    nodes = start({"aclfile": file, "requirepass": "old"})
    for command in ("DELUSER revoked", "SETUSER manual on >old +@all", "SETUSER app -keys"):
        ok(admin(nodes[0], "ACL", *command.split()))
    file.write_text(unchanged + "user app on >new ~* +@all\nuser added on >new +@all\n")
    old, new = ["old", "app old", "leaver old"], ["new", "app new", "added new"]
    restart(nodes[:2], {"requirepass": "new"})
    wait_until("the last voter is named", lambda: "a restart of node 3 with" in report(nodes[0]))
    await_logins(nodes, old, new)
    restart(nodes[2:], {"requirepass": "new"})
    await_logins(nodes, new + ["manual old"], old + ["revoked old"])
    assert run(nodes[0], "app new", "KEYS", "*").startswith("NOPERM")


@pytest.mark.slow
def test_an_unchanged_or_removed_password_changes_nothing(file):
    nodes = start({"aclfile": file, "requirepass": "old"})
    ok(admin(nodes[0], "CONFIG", "SET", "requirepass", "manual"))
    for samples, password in enumerate(("old", ""), 6):
        restart_and_settle(nodes, samples, {"requirepass": password})
        await_logins(nodes, ["manual"], ["old"])
        assert report(nodes[0]).endswith("user default")


@pytest.mark.slow
def test_a_loaded_or_saved_file_is_not_undone_and_its_users_can_be_removed(file):
    nodes = start({"aclfile": file})
    file.write_text(ADMIN + "user app on >loaded +@all\nuser loaded on >old +@all\n")
    ok(admin(nodes[0], "ACL", "LOAD"))
    ok(admin(nodes[0], "ACL", "SETUSER", "saved", "on", ">old", "+@all"))
    ok(admin(nodes[1], "ACL", "SAVE"))
    ok(admin(nodes[0], "ACL", "SETUSER", "app", "resetpass", ">manual"))
    restart_and_settle(nodes, 6)
    await_logins(nodes, ["app manual", "loaded old", "saved old"], ["leaver old"])
    await_agreement(nodes, "saved")
    file.write_text("".join(line for line in file.read_text().splitlines(True) if "user saved" not in line))
    restart(nodes)
    await_logins(nodes, ["app manual", "loaded old"], ["saved old"])


def test_a_user_that_only_one_voter_has_saved_outlives_that_file(tmp_path):
    nodes = Cluster(STEADY).servers
    for node in nodes:
        node.args["aclfile"] = tmp_path / f"{node.id}.acl"
        node.args["aclfile"].write_text(ADMIN)
        node.start(wait=False)
    await_logins(nodes, ["admin admin"])
    ok(admin(nodes[0], "ACL", "SETUSER", "saved", "on", ">old", "+@all"))
    ok(admin(nodes[0], "ACL", "SAVE"))
    for node in nodes:  # The same write would add this user and delete the saved one.
        node.args["aclfile"].write_text(ADMIN + "user added on >new +@all\n")
    restart(nodes)
    await_logins(nodes, ["added new"])
    assert b"saved" in admin(nodes[0], "ACL", "USERS")


def test_reverting_the_files_of_all_voters_undoes_a_load(file):
    nodes, original = start({"aclfile": file}), file.read_text()
    file.write_text(ADMIN + "user app on >new +@all\nuser added on >new +@all\n")
    ok(admin(nodes[0], "ACL", "LOAD"))
    await_agreement(nodes, "app")
    file.write_text(original)
    restart(nodes)
    await_logins(nodes, ["app old", "leaver old"], ["app new", "added new"])


@pytest.mark.parametrize("users", ["lines", "aclfile"])
def test_reverting_the_file_undoes_a_rewritten_password(users, file):
    original = "requirepass old\n" + (ADMIN if users == "lines" else f"aclfile {file}\n")
    nodes = [ConfiguredServer(original, node.args) for node in Cluster(STEADY).servers]
    for node in nodes:
        node.start(wait=False)
    await_logins(nodes, ["old"])
    for node in nodes:
        ok(admin(node, "CONFIG", "SET", "requirepass", "new"))
        ok(admin(node, "CONFIG", "REWRITE"))
    await_agreement(nodes, "default")
    for node in nodes:
        node.file.write_text(original)
    restart(nodes)
    await_logins(nodes, ["old"], ["new"])


@pytest.mark.parametrize("command", ["LOAD", "SAVE"])
def test_a_user_that_another_shard_has_loaded_or_saved_can_be_removed(command, file):
    original = file.read_text()
    with Shards(args={"aclfile": file}) as shards:
        nodes = shards.servers
        if command == "LOAD":
            file.write_text(original + "user added on >new +@all\n")
        else:
            ok(admin(nodes[1], "ACL", "SETUSER", "added", "on", ">new", "+@all"))
        ok(admin(nodes[1], "ACL", command))
        await_agreement(nodes, "added")
        file.write_text(original)
        restart(nodes[:1])
        await_logins(nodes, ["app old"], ["added new"])


def test_a_save_that_cannot_be_recorded_fails(start_node, file):
    with start_node({"aclfile": file}).client() as client:
        ok(client.command("ACL", "SETUSER", "saved"))
        replies = client.pipeline([("MULTI",), ("ACL", "SAVE"), ("EXEC",)])
        assert "could not record its users" in error_of(replies[-1][0])
        ok(client.command("ACL", "SAVE"))


@pytest.mark.slow
def test_an_upgrade_applies_only_what_cannot_undo_a_command(file):
    nodes = start({"aclfile": file, "requirepass": "old", HOLD: RELEASED_LEVEL})
    ok(admin(nodes[0], "CONFIG", "SET", "requirepass", "manual"))
    file.write_text(ADMIN + "user app on >old +@all\nuser added on >new +@all\n")
    restart_and_settle(nodes, 6)
    await_logins(nodes, ["leaver old"], ["added new"])
    for node in nodes:
        del node.args[HOLD]
    restart(nodes)
    await_logins(nodes, ["manual", "app old", "added new"], ["old", "leaver old"])
    assert report(nodes[0]).endswith("user default")


def test_the_first_shard_changes_the_users_of_all(file):
    with Shards() as shards:
        nodes = [cluster.servers[0] for cluster in shards.clusters]
        restart(nodes[:1], {"aclfile": file})
        await_logins(nodes, ["app old", "leaver old"])
        file.write_text(ADMIN + "user app on >new +@all\n")
        restart(nodes[:1])
        await_logins(nodes, ["app new"], ["app old", "leaver old"])


@pytest.mark.parametrize("save", [("ACL", "SAVE"), ("CONFIG", "REWRITE")], ids=["aclfile", "lines"])
def test_a_single_node_drops_a_saved_user_that_has_left_its_file(save, file):
    file.write_text(ADMIN)
    node = ConfiguredServer(f"aclfile {file}\n" if "ACL" in save else ADMIN).start()
    ok(admin(node, "ACL", "SETUSER", "saved", "on", ">old", "+@all"))
    ok(admin(node, *save))
    ok(admin(node, "ACL", "SETUSER", "manual", "on", ">old", "+@all"))
    (file if "ACL" in save else node.file).write_text(ADMIN)
    restart([node])
    await_logins([node], ["manual old"], ["saved old"])


@pytest.mark.parametrize("line", ["requirepass old", "user default on >old +@all"])
def test_a_single_node_stays_closed_when_its_password_is_removed(line):
    node = ConfiguredServer(f"{ADMIN}{line}\n").start(wait=False)
    await_logins([node], ["old"])
    node.file.write_text(ADMIN)
    for _ in range(2):
        restart([node])
        assert node.command("DBSIZE").startswith("NOAUTH") and report(node).endswith("user default")
    ok(run(node, "old", "CONFIG", "SET", "requirepass", ""))
    restart([node])
    assert node.command("DBSIZE") == 0


def test_requirepass_closes_a_default_user_that_was_saved_without_a_password(start_node, file):
    node = start_node({"aclfile": file})
    ok(node.command("ACL", "SAVE"))
    restart([node], {"requirepass": "new"})
    await_logins([node], ["new"], ["other"])
    ok(admin(node, "ACL", "LOAD"))
    await_logins([node], ["new"], ["other"])


@pytest.fixture
def secret(tmp_path):
    (tmp_path / "password").write_text("old\n")
    return tmp_path / "password"


@pytest.mark.parametrize("size, rule", [(1, "-flushall"), (3, "-flushall"), (3, ">new")])
def test_a_rewritten_default_user_follows_the_password_file(size, rule, secret):
    text = f"requirepass-file {secret}\n{ADMIN}"
    nodes = [ConfiguredServer(text, node.args) for node in Cluster(STEADY, size=size).servers]
    for node in nodes:
        node.start(wait=False)
    await_logins(nodes, ["old"])
    ok(admin(nodes[0], "ACL", "SETUSER", "default", rule))
    await_logins(nodes, ["old"])
    for node in nodes:
        ok(admin(node, "CONFIG", "REWRITE"))
    secret.write_text("new\n")
    restart(nodes)
    await_logins(nodes, ["new"], ["old"])
    assert run(nodes[0], "new", "FLUSHALL").startswith("NOPERM") == (rule == "-flushall")


def test_a_listed_default_user_gets_its_rights_and_keeps_a_password_from_a_command(file, secret):
    file.write_text(ADMIN + "user default on ~* &* +@all -keys\n")
    node = Server({"aclfile": file, "requirepass-file": secret}).start(wait=False)
    await_logins([node], ["old"])
    ok(admin(node, "CONFIG", "SET", "requirepass", "manual"))
    file.write_text(ADMIN + "user default on ~* &* +@all\n")
    restart([node])
    await_logins([node], ["manual"], ["old"])
    assert run(node, "manual", "KEYS", "*") == []


def test_requirepass_replaces_a_password_that_acl_save_has_written(start_node, file):
    node = start_node({"aclfile": file})
    ok(admin(node, "CONFIG", "SET", "requirepass", "weak"))
    ok(admin(node, "ACL", "SAVE"))
    restart([node], {"requirepass": "new"})
    await_logins([node], ["new"], ["weak"])
    assert "requirepass replaces the passwords" in node.log.read_text()
    assert "other passwords than requirepass" in error_of(admin(node, "ACL", "LOAD"))
    ok(admin(node, "ACL", "SETUSER", "default", ">second"))
    ok(admin(node, "ACL", "SAVE"))
    ok(admin(node, "ACL", "LOAD"))
    await_logins([node], ["new", "second"], ["weak"])


def test_a_rewrite_drops_a_requirepass_that_a_command_has_revoked():
    node = ConfiguredServer(f"requirepass old\n{ADMIN}").start(wait=False)
    await_logins([node], ["old"])
    ok(admin(node, "ACL", "SETUSER", "default", "resetpass", ">new"))
    ok(admin(node, "CONFIG", "REWRITE"))
    restart([node])
    await_logins([node], ["new"], ["old"])


@pytest.fixture
def source(file):
    node = Server({"aclfile": file, "requirepass": "old"}).start(wait=False)
    await_logins([node], ["old"])
    return node


def save(source, tool, path):
    succeeded(ctl(*tool, path, node=source, env={"REDISCLI_AUTH": "old"}))
    return path


@pytest.mark.parametrize("tool", [["backup"], ["archive", "--once"]], ids=["backup", "archive"])
def test_a_clone_keeps_its_users_unless_it_has_others(source, tool, tmp_path):
    ok(run(source, "old", "ACL", "SETUSER", "commanded", "on", ">old", "+@all"))
    saved = save(source, tool, tmp_path / "saved")
    for args, works, fails in (({}, ["old", "app old"], []),
                               ({"user": "own on >new +@all"}, ["old", "own new"], ["app old"]),
                               ({"requirepass": "new"}, ["new"], ["old", "app old"])):
        with contextlib.closing(Server(args | {"restore-from": saved}).start(wait=False)) as clone:
            await_logins([clone], works + ["commanded old"], fails + ["other"])


@pytest.mark.parametrize("how", ["clone", "recover"])
@pytest.mark.parametrize("password", ["", pytest.param("new", marks=pytest.mark.slow)])
def test_a_restored_cluster_keeps_its_password_unless_it_has_another(source, how, password, tmp_path):
    saved = save(source, ["backup"], tmp_path / "saved")
    source.stop()
    args = {"restore-from": saved} if how == "clone" else {"raft.bootstrap": "no"}
    nodes = Cluster(args | {"requirepass": password}).servers
    for node in nodes:
        node.start(wait=False)
    if how == "recover":
        wait_until("all nodes answer", lambda: all(node.ask("PING") for node in nodes))
        recover(nodes, "--from", saved)
    if password:
        await_logins(nodes, ["new"], ["old", "app old"])
        return
    await_logins(nodes, ["old", "app old"], ["other"])
    for node in nodes:
        node.args.pop("restore-from", None)
    restart_and_settle(nodes, 6)
    await_logins(nodes, ["old", "app old"], ["other"])
