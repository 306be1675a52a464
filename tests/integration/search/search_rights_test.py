"""The FT commands check a user's rights on the index that they use, when they use it (docs/guides/security.md)."""
import json

import pytest

from testing.cluster import STEADY
from testing.resp import encode, error_of, ok
from testing.server import FAULTS


def create(name, prefix):
    return "FT.CREATE", name, "PREFIX", 1, prefix, "SCHEMA", "t", "TAG"


def user_with(node, *rules):
    ok(node.command("ACL", "SETUSER", "app", "on", "nopass", "+@all", *rules))
    client = node.client()
    ok(client.command("AUTH", "app", "any"))
    return client


def test_dropping_an_index_is_dangerous_and_audited(start_node, tmp_path):
    audit = tmp_path / "audit.log"
    node = start_node({"log.audit-file": audit})
    for category, expected in (("dangerous", {b"ft.dropindex", b"ft.tagvals"}), ("admin", {b"ft._list", b"ft.config"})):
        names = node.command("ACL", "CAT", category)
        assert {name for name in names if name.startswith((b"ft.", b"json."))} == expected
    ok(node.command(*create("i", "d:")))
    assert error_of(user_with(node, "~*", "-@dangerous").command("FT.DROPINDEX", "i", "DD")).startswith("NOPERM")
    ok(node.command("FT.DROPINDEX", "i", "DD"))
    node.stop()
    denied, dropped = [json.loads(line) for line in audit.read_text().splitlines() if "ft.dropindex" in line]
    assert (denied["user"], denied["result"]) == ("app", "denied")
    assert (dropped["user"], dropped["names"]) == ("default", ["i", "DD"])


def test_a_logged_script_obeys_the_categories_of_search_commands(node):
    ok(node.command(*create("i", "d:")))
    user_with(node, "~*", "-@dangerous").command("EVAL", "redis.call('INCR', 'n') redis.call('FT.DROPINDEX', 'i')", 0)
    assert node.command("FT._LIST") == [b"i"]
    node.kill()
    assert node.start().command("FT._LIST") == [b"i"]


def test_dryrun_agrees_with_the_command(node, client):
    client.pipeline([create("own", "own:"), create("other", "other:"), ("FT.ALIASADD", "other-alias", "other")])
    user = user_with(node, "%R~own:*")
    for name in ("other", "own"):
        for line in ("FT.SEARCH {} *", "FT.AGGREGATE {} *", "FT.INFO {}", "FT.EXPLAIN {} *", "FT.TAGVALS {} t",
                     "FT.CURSOR READ {} 1", "FT.CREATE new PREFIX 1 {}: SCHEMA t TAG", "FT.ALTER {} SCHEMA ADD u TAG",
                     "FT.ALIASADD alias {}", "FT.ALIASUPDATE {}-alias own", "FT.ALIASDEL {}-alias",
                     "FT.DROPINDEX {} DD", "FT.DROPINDEX {}"):
            call = line.format(name).split()
            denied = name == "other" or "DD" in call
            assert client.command("ACL", "DRYRUN", "app", *call) == (
                b"User app has no permissions to access all keys of the index" if denied else "OK"), call
            reply = str(user.command(*call))
            assert ("NOPERM" in reply) == denied and "TRYAGAIN" not in reply, call
    rule = "EVENTS ADD own:events PREFIX other: ON * MAXLEN 1".split()
    assert client.command("ACL", "DRYRUN", "app", *rule).endswith(b"read all keys with the prefix")


def test_a_cursor_cannot_be_read_under_the_name_of_another_index(node, client):
    client.pipeline([create("own", "own:"), create("other", "other:")])
    client.pipeline([("HSET", f"other:{i}", "t", "secret") for i in range(4)])
    user = user_with(node, "~own:*", "~other:*")
    _, cursor = user.command("FT.AGGREGATE", "other", "*", "LOAD", 1, "t", "WITHCURSOR", "COUNT", 1)
    assert user.command("FT.CURSOR", "READ", "other", cursor)[1] == cursor
    ok(client.command("ACL", "SETUSER", "app", "resetkeys", "~own:*"))
    assert error_of(user.command("FT.CURSOR", "READ", "other", cursor)).startswith("NOPERM")
    assert user.command("FT.CURSOR", "READ", "own", cursor) == "Cursor not found"


@pytest.mark.parametrize("race", ["replaced", "revoked"])
def test_a_change_is_checked_at_its_position_in_the_log(start_cluster, race):
    cluster = start_cluster(STEADY | FAULTS)
    leader, follower = cluster.wait_serving(), cluster.followers()[0]
    admin = leader.client()
    admin.pipeline([create("i", "own:"), create("j", "own:")])
    calls = [("FT.DROPINDEX", "i"), ("FT.ALIASADD", "alias", "j")]
    users = [user_with(follower, "~own:*") for _ in calls]
    witness = follower.client()
    ok(witness.command("FAULT.INJECT", "delay", 400, "from", follower.id, "to", leader.id))
    for user, call in zip(users, calls):
        user.send(encode(*call))
    # After this read, the follower has most likely checked the calls, and their writes are under way.
    witness.command("DBSIZE")
    if race == "replaced":
        admin.pipeline([("MULTI",), ("FT.DROPINDEX", "i"), ("FT.DROPINDEX", "j"), create("i", "other:"),
                        create("j", "other:"), ("EXEC",)])
    else:
        ok(admin.command("ACL", "SETUSER", "app", "resetkeys"))
    queries = [("FT.SEARCH", name, "*") for name in ("i", "alias")]
    before = admin.pipeline(queries)
    replies = [user.read() for user in users]
    assert admin.pipeline(queries) == before, replies
