"""A user who is denied a command of Redis does not get its access through Kiwi's own commands."""
import re
import subprocess

import pytest

from testing import paths
from testing.ctl import ctl, refusal, succeeded
from testing.resp import ok

pytestmark = pytest.mark.smoke

DENY_LIST = ("-acl -config -sync -psync -replicaof -slaveof -failover -shutdown -debug -monitor -save -bgsave "
             "-bgrewriteaof -info")
# These concern only the connection, wrap a command that is checked, or show what CLUSTER SHARDS does.
HARMLESS = {"client consistency", "client priority", "client trace", "once", "shard status"}


def own_commands():
    text = (paths.ROOT / "docs" / "reference" / "commands.md").read_text()
    return {name.lower() for name in re.findall(r"^## (.*)", text, re.M)} - {"debug"} - HARMLESS


def allowed(client, rules):
    """Returns those of Kiwi's own commands that the rules allow."""
    ok(client.command("ACL", "SETUSER", "tested", "reset", "~*", *rules.split()))

    def allows(name):
        arity = abs(client.command("COMMAND", "INFO", name.replace(" ", "|"))[0][1])
        return ok(client.command("ACL", "DRYRUN", "tested", *(name.split() + ["0"] * arity)[:arity])) == "OK"
    return set(filter(allows, own_commands()))


def test_each_command_needs_its_counterparts_or_a_rule_that_names_it(node):
    client, everything = node.client(), own_commands()
    assert allowed(client, "+@all -flushdb -keys") == everything
    assert allowed(client, "+@all " + DENY_LIST) == allowed(client, f"(~* +@admin {DENY_LIST})") == set()
    assert allowed(client, f"+@all +raft.top {DENY_LIST} +raft.archive +events|list") == {
        "raft.top", "raft.archive fetch", "raft.archive forget", "raft.archive report", "events list"}
    assert "raft.top" not in allowed(client, "+raft.top -@admin +@dangerous -monitor")
    for denied, lost, kept in (("sync", "raft.fetch_backup", "raft.checkpoint"),
                               ("psync", "raft.archive fetch", "fault.list"),
                               ("acl", "raft.fetch_backup", "raft.transfer_leader"),
                               ("acl|setuser", "raft.call", "raft.fetch_backup"),
                               ("config|set", "events add", "events list"),
                               ("debug", "fault.inject", "raft.node add"),
                               ("shutdown", "raft.node remove", "raft.fetch_backup"),
                               ("replicaof", "raft.cluster join", "raft.status"),
                               ("failover", "raft.transfer_leader", "raft.node add"),
                               ("save", "raft.checkpoint", "raft.fetch_backup"),
                               ("client|pause", "import begin", "import status"),
                               ("cluster", "shard drain", "raft.checkpoint")):
        assert {lost, kept} & allowed(client, "+@all -" + denied) == {kept}, denied


def test_a_user_of_a_file_needs_a_grant_for_backups(start_node, tmp_path):
    file = tmp_path / "users.acl"
    file.write_text("user app on >pw ~app:* +@all -sync -psync\nuser plain on >pw +@all -@dangerous\n")
    said = subprocess.check_output([paths.kiwi_server(), "--check-config", "--aclfile", file, "--dir", tmp_path],
                                   text=True)
    assert re.findall(r"the user (\w+) .* raft.fetch_backup", said) == ["app"]
    node = start_node({"aclfile": file})

    def back_up():
        return ctl("--user", "app", "backup", tmp_path / "backup", node=node, env={"REDISCLI_AUTH": "pw"})
    assert "raft.fetch_backup" in refusal(back_up())
    ok(node.command("ACL", "SETUSER", "app", "+raft.fetch_backup"))
    succeeded(back_up())
