"""Each tool that copies a cluster carries every kind of state (src/keyspace/state_kinds.h), or names what it leaves."""
import re

import pytest

from testing import paths
from testing.cluster import wait_condition
from testing.ctl import ctl, recover, succeeded
from testing.replication import LIBRARY
from testing.resp import RespError, ok
from testing.shards import key_slot, start_uninitialized
from testing.wait import wait_until

SOURCES = paths.ROOT / "src"
KINDS = re.findall(r'{StateKind::\w+, "(.*?)"}', (SOURCES / "keyspace/state_kinds.h").read_text())
# For each kind: the command that creates a sample, the one that shows it, a part of that reply, and the removal.
SAMPLES = {
    "keys": ("SET {t}key value EX 100000", "GET {t}key", "value", "DEL {t}key"),
    "functions": (("FUNCTION", "LOAD", LIBRARY), "FUNCTION LIST", "answer", "FUNCTION FLUSH"),
    "users": ("ACL SETUSER app on >secret ~app:* +get", "ACL LIST", "~app:*", "ACL DELUSER app"),
    "settings": ("CONFIG SET lfu-log-factor 77", "CONFIG GET lfu-log-factor", "77", "CONFIG SET lfu-log-factor 1"),
    "search indexes": ("FT.CREATE books PREFIX 1 book: SCHEMA title TEXT", "FT._LIST", "books", "FT.DROPINDEX books"),
    "index aliases": ("FT.ALIASADD shelf books", "FT.INFO shelf", "books", "FT.ALIASDEL shelf"),
    "event rules": ("EVENTS ADD {t}ended PREFIX {t}session: ON expired MAXLEN 9 VALUES", "EVENTS LIST",
                    "b'{t}session:', b'on', b'expired', b'maxlen', 9, b'values', 1", "EVENTS DEL {t}ended"),
}
# The metadata items that hold a kind, and those that describe only the cluster that has written them.
ITEMS_OF_KINDS = "user.*|index:|events:|configured-settings"
OWN_ITEMS = "shard:.*|backups|bans|events-lost:|import|salvage|script-(overruns|runaways|time)|subscribers"


def fill(node):
    for kind in KINDS:
        create = SAMPLES[kind][0]
        ok(node.command(*(create.split() if isinstance(create, str) else create)))
    return node


def clear(node):
    for kind in reversed(KINDS):
        ok(node.command(*SAMPLES[kind][3].split()))


def expect_all_but(node, left):
    """Waits until the node lacks exactly the kinds that the text `left` names."""
    for kind in KINDS:
        _, show, part, _ = SAMPLES[kind]

        def as_reported():
            reply = node.ask(*show.split())
            return (not isinstance(reply, RespError) and part in str(reply)) == (kind not in left)
        wait_until(f"the {kind} agree with the report '{left}'", as_reported)


def left_behind(done):
    return re.search("left behind: (.*)", succeeded(done) + done.stderr)[1]


def not_rolled_back(plan):
    return " ".join(re.findall("(.*) keep the newest version", plan))


def test_every_metadata_item_is_classified():
    """A new metadata item belongs to a kind, which may have to be added to the list, or stays with its cluster."""
    names = {name for path in SOURCES.rglob("*.[ch]*") if path.suffix in (".cc", ".h")
             for name in re.findall(r'string_view k\w*Items? =\s+"(.*?)"', path.read_text())}
    assert "index:" in names and set(KINDS) == set(SAMPLES)
    assert not [name for name in names if not re.fullmatch(f"{ITEMS_OF_KINDS}|{OWN_ITEMS}", name)]


@pytest.mark.parametrize("tool", [["backup"], ["archive", "--once"]], ids=["backup", "archive"])
def test_restores(tool, node, start_node, tmp_path):
    saved = tmp_path / "saved"
    if "archive" in tool:
        succeeded(ctl(*tool, saved, node=node))  # The samples are then replayed.
    succeeded(ctl(*tool, saved, node=fill(node)))
    expect_all_but(start_node({"restore-from": saved}), "")
    clear(node)
    expect_all_but(node, left_behind(ctl("restore", saved, "--match", "*key", node=node)))
    expect_all_but(node, not_rolled_back(recover([node], "--from", saved)))


@pytest.mark.parametrize("flags", [[], ["--cutover", "--no-watch"]], ids=["copy", "cutover"])
def test_import_of_a_server(flags, node, start_node):
    source = fill(start_node())
    ok(source.command(*SAMPLES["event rules"][0].split(), db=15))
    left = left_behind(ctl("import", *flags, f"redis://127.0.0.1:{source.port}", node=node))
    expect_all_but(node, left)
    assert len(node.command("EVENTS", "LIST", db=15)) == 1


def test_import_of_a_file(node, start_node):
    source = fill(start_node())
    ok(source.command("SAVE"))
    expect_all_but(node, left_behind(ctl("import", source.folder / "dump.rdb", node=node)))


def test_healing(start_cluster):
    cluster = start_cluster({"storage.backend": "memory"})
    survivor = fill(cluster.wait_serving())
    lost = [node for node in cluster.servers if node is not survivor]
    for node in lost:
        node.kill()
    start_uninitialized(lost)
    wait_condition(survivor, "cache-emptied")
    expect_all_but(lost[0], re.search("without (.*) after", survivor.conditions()["cache-emptied"])[1])


def test_migration_to_a_new_shard_and_a_restore_of_shards(start_shards, tmp_path):
    shards = start_shards(1)
    fill(shards.leader(0))
    shards.add_shard()
    shards.migrate(0, 1, key_slot("t"), key_slot("t"))
    added = shards.leader(1)
    expect_all_but(added, "")
    succeeded(ctl("backup", tmp_path / "backup", node=added))
    clear(added)
    expect_all_but(added, not_rolled_back(recover(shards.servers, "--from", tmp_path / "backup")))
