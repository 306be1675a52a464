"""The priority of an ACL user is the default and the ceiling of its requests."""
import re

import pytest

from testing.cluster import STEADY
from testing.exposition import scrape, value
from testing.ports import free_port
from testing.resp import encode, error_of, ok
from testing.server import ConfiguredServer
from testing.upgrades import BASE_LEVEL, HOLD
from testing.wait import wait_until

BATCH = ("batch", "on", ">pw", "~*", "+@all")
AUTH = ("AUTH", "batch", "pw")
GETS = [("GET", "k")] * 20


@pytest.fixture
def metered(start_node):
    return start_node({"metrics.port": free_port(), "metrics.rate-limit": 0, "runtime.priority.high-commands": "get"})


def served_as(node, client, commands=GETS):
    """Sends a pipeline, and returns the priority of most of its requests."""
    before = scrape(node.metrics_port)
    client.pipeline(commands)
    after = scrape(node.metrics_port)
    return max(("high", "normal", "low"), key=lambda name: value(after, "kiwi_requests_total", priority=name)
               - value(before, "kiwi_requests_total", priority=name))


def listed(node, client_id):
    return re.search(r"\bpriority=(\w+)", node.command("CLIENT", "LIST", "ID", client_id).decode())[1]


def priority_of_batch(node):
    with node.client() as client:
        return client.pipeline([AUTH, ("CLIENT", "PRIORITY")])[1]


@pytest.mark.smoke
def test_a_low_user_cannot_raise_itself(metered):
    ok(metered.command("ACL", "SETUSER", *BATCH, "priority=low"))
    job = metered.client()
    ok(job.command(*AUTH))
    for _ in ("by default", "after CLIENT PRIORITY"):
        assert served_as(metered, job) == "low"
        assert job.command("CLIENT", "PRIORITY") == b"low"
        assert listed(metered, job.command("CLIENT", "ID")) == "low"
        ok(job.command("CLIENT", "PRIORITY", "high"))


@pytest.mark.parametrize("login", [AUTH, ("HELLO", 2, *AUTH)])
def test_the_ceiling_applies_from_the_login_on(metered, login):
    ok(metered.command("ACL", "SETUSER", *BATCH, "priority=low"))
    job = metered.client()
    ok(job.command("CLIENT", "PRIORITY", "high"))
    assert served_as(metered, job, [login, *GETS]) == "low"
    assert served_as(metered, job, [("RESET",), *GETS]) == "high"


def test_open_connections_follow_their_user(metered):
    ok(metered.command("ACL", "SETUSER", *BATCH, "priority=high"))
    job = metered.client()
    ok(job.command(*AUTH))
    job_id = job.command("CLIENT", "ID")
    assert served_as(metered, job, [("PING",)] * 20) == "high"
    ok(metered.command("ACL", "SETUSER", "batch", "priority=normal"))
    wait_until("the idle client shows the new priority", lambda: listed(metered, job_id) == "normal")
    assert served_as(metered, job) == "normal"
    ok(job.command("CLIENT", "PRIORITY", "low"))
    assert served_as(metered, job) == "low"


def test_priorities_can_be_turned_off(metered):
    ok(metered.command("ACL", "SETUSER", *BATCH, "priority=low"))
    ok(metered.command("CONFIG", "SET", "runtime.priority.enabled", "no"))
    for first in (("PING",), AUTH, ("CLIENT", "PRIORITY", "high")):
        with metered.client() as client:
            assert served_as(metered, client, [first, *GETS]) == "normal"
            assert client.command("CLIENT", "PRIORITY") == b"normal"


def test_the_rule_is_shown_and_saved_only_if_it_is_set(start_node, tmp_path):
    file = tmp_path / "users.acl"
    file.touch()
    node = start_node({"aclfile": file})
    ok(node.command("ACL", "SETUSER", *BATCH, "(+get ~a)"))
    fields, line = node.command("ACL", "GETUSER", "batch"), node.command("ACL", "LIST")[0]
    assert b"priority" not in fields and b"priority" not in line
    for wrong in ("priority=critical", "priority=", "(priority=low)"):
        assert "Syntax error" in error_of(node.command("ACL", "SETUSER", "batch", wrong))

    ok(node.command("ACL", "SETUSER", "batch", "PRIORITY=Low"))
    assert node.command("ACL", "GETUSER", "batch") == [*fields, b"priority", b"low"]
    assert node.command("ACL", "LIST")[0] == line + b" priority=low"
    ok(node.command("ACL", "SAVE"))
    ok(node.command("ACL", "SETUSER", "batch", "reset"))
    assert b"priority" not in node.command("ACL", "GETUSER", "batch")
    ok(node.command("ACL", "LOAD"))
    assert priority_of_batch(node) == b"low"


def test_the_priority_is_replicated(start_cluster):
    cluster = start_cluster(STEADY | {"user": " ".join(BATCH) + " priority=low"})
    one, other = cluster.followers()
    wait_until("the configured priority applies", lambda: priority_of_batch(other) == b"low")
    ok(one.command("ACL", "SETUSER", "batch", "priority=high"))
    other.stop()
    other.start()
    wait_until("the new priority applies", lambda: priority_of_batch(other) == b"high")


def test_the_rule_waits_for_its_feature_level(tmp_path):
    file = tmp_path / "users.acl"
    file.write_text(f"user {' '.join(BATCH)} priority=low\n")
    node = ConfiguredServer(f"aclfile {file}\n", {HOLD: BASE_LEVEL}).start()
    assert priority_of_batch(node) == b"normal"
    wait_until("the node reports it", lambda: "users-not-in-force" in node.conditions())
    for command in (("SETUSER", "batch", "priority=low"), ("SETUSER", "batch", "resetpriority"), ("LOAD",)):
        assert "needs feature level 4" in error_of(node.command("ACL", *command))
    node.stop()
    del node.args[HOLD]
    assert priority_of_batch(node.start()) == b"low"


@pytest.mark.parametrize("options, commands", [
    ({"runtime.storage-substitutes-max": 0}, [("SORT", "list")]),
    ({}, [("KEYS", "*"), ("INFO",)]),
    ({"runtime.inline-execution": "no"}, [("SORT", "list"), ("KEYS", "*"), ("INFO",)]),
], ids=["on-the-loop", "on-a-substitute", "all-on-a-substitute"])
def test_a_low_user_can_kill_its_own_runaway_script(start_node, options, commands):
    """The script has the only worker, and on two cores also the only place for a command of its priority."""
    node = start_node({"busy-reply-threshold": 10, "runtime.storage-threads-max": 1,
                       "storage.apply-work-limit": 1 << 60, **options})
    ok(node.command("ACL", "SETUSER", *BATCH, "priority=low"))
    runaway, other = node.client(), node.client()
    for client in (runaway, other):
        ok(client.command(*AUTH))
    runaway.send(encode("EVAL", "while true do end", 0))
    try:
        wait_until("the node is busy", lambda: other.command("PING").startswith("BUSY"))
        for command in commands:
            assert error_of(other.command(*command)).startswith("BUSY")
    finally:
        ok(other.command("SCRIPT", "KILL"))
    assert "killed" in error_of(runaway.read())
