"""kiwi-ctl key edits key files durably, and loses no key (docs/guides/security.md)."""
import os
import re
import subprocess

import pytest

from testing.cluster import STEADY
from testing.ctl import ctl, ctl_command, succeeded, traced
from testing.keys import KEY_FILE, NONE, key_id, new_key, write_keys
from testing.resp import ok

OLD, NEW = new_key(), new_key()


@pytest.fixture
def keys(tmp_path):
    (tmp_path / "etc").mkdir()
    return write_keys(tmp_path / "etc" / "keys", OLD)


def refusal(*words, node=None):
    result = ctl("key", *words, node=node)
    assert result.returncode == 1, result.stdout
    return result.stderr


def test_create_never_overwrites(tmp_path):
    keys = tmp_path / "keys"
    assert "see kiwi-ctl key create" in refusal("add", keys)
    shown = succeeded(ctl("key", "create", keys))
    key, = keys.read_text().split()
    assert shown.split() == [key_id(key), "encrypts"]
    assert keys.stat().st_mode & 0o777 == 0o600
    succeeded(ctl("key", "create", keys))
    assert keys.read_text().split() == [key]
    keys.write_text(key[:-1])
    assert "key 1 is invalid" in refusal("create", keys)
    assert keys.read_text() == key[:-1]


def test_add_keeps_keys_comments_links_owner_and_mode(tmp_path, keys):
    keys.write_text(f"# since March\n{OLD}")
    keys.chmod(0o640)
    if os.geteuid() == 0:
        os.chown(keys, 12, 34)
    before = keys.stat()
    link = tmp_path / "link"
    link.symlink_to(keys)
    for _ in range(2):
        succeeded(ctl("key", "add", link, "--from", write_keys(tmp_path / "other", NEW)))
        succeeded(ctl("key", "add", link, NONE, "--decrypt-only"))
        assert keys.read_text() == f"{NEW}\n# since March\n{OLD}\nnone\n"
    succeeded(ctl("key", "add", link, key_id(OLD)))
    assert succeeded(ctl("key", "list", link)).split()[::2] == [key_id(OLD), key_id(NEW), NONE]
    after = keys.stat()
    assert (after.st_uid, after.st_gid, after.st_mode) == (before.st_uid, before.st_gid, before.st_mode)


def test_concurrent_adds_lose_no_key(keys):
    adds = [subprocess.Popen(ctl_command("key", "add", keys), stdout=subprocess.DEVNULL) for _ in range(8)]
    assert [add.wait(60) for add in adds] == [0] * 8
    assert len(set(keys.read_text().split())) == 9


@pytest.mark.needs("ptrace")
def test_retire_survives_a_kill_at_each_sync(tmp_path, keys, start_node):
    node = start_node({KEY_FILE: write_keys(keys, NEW, OLD)})
    retired, trace = keys.with_name("keys.retired"), tmp_path / "trace"
    for step in range(1, 20):
        write_keys(keys, NEW, OLD)
        retired.unlink(missing_ok=True)
        killed = traced(trace, ctl_command("key", "retire", keys, node=node), "-e", "trace=fsync,/rename",
                        "-e", f"inject=fsync:signal=KILL:when={step}").returncode != 0
        succeeded(ctl("key", "retire", keys, key_id(OLD), node=node))
        assert (keys.read_text().split(), retired.read_text().split()) == ([NEW], [OLD])
        assert sorted(keys.parent.iterdir()) == [keys, retired]
        if not killed:
            break
    steps = re.findall(r"^\d+ +(fsync|rename).*/([\w.]+)[>\"]", trace.read_text(), re.M)
    assert steps[-6:] == [("fsync", "keys.retired.partial"), ("rename", "keys.retired"), ("fsync", "etc"),
                          ("fsync", "keys.partial"), ("rename", "keys"), ("fsync", "etc")]


@pytest.mark.parametrize("error, starts", [("EROFS", True), ("EINVAL", True), ("EIO", False)])
@pytest.mark.needs("ptrace")
def test_the_server_syncs_its_key_file_where_it_can(tmp_path, keys, start_node, error, starts):
    node = start_node({KEY_FILE: keys})  # It holds the directory, so a second server ends once it has its keys.
    for path in (keys, keys.parent):
        traced_run = traced(tmp_path / "trace", node.command_line(), "-P", path, "-e", f"inject=fsync:error={error}")
        assert "INJECTED" in (tmp_path / "trace").read_text()
        assert (b"cannot sync" not in traced_run.stdout + traced_run.stderr) == starts


def test_retire_waits_for_every_member(keys, start_cluster):
    cluster = start_cluster(STEADY | {KEY_FILE: keys})
    leader, (first, last) = cluster.leader(), cluster.followers()
    write_keys(keys, NEW, OLD)
    for node in (leader, first):
        succeeded(ctl("rotate-key", node=node))
    assert "encrypts new data" in refusal("retire", keys, key_id(NEW), node=leader)
    assert OLD not in refusal("retire", keys, OLD, node=leader)
    assert f"node {last.id} still needs the key {key_id(OLD)}" in refusal("retire", keys, node=leader)
    last.stop()
    assert "cannot ask all nodes" in refusal("retire", keys, node=leader)
    assert keys.read_text().split() == [NEW, OLD]

    last.start()
    cluster.wait_serving()
    succeeded(ctl("rotate-key", node=last))
    assert f"{key_id(OLD)}  retired" in succeeded(ctl("key", "retire", keys, node=leader))


def test_retire_asks_all_shards_and_no_unrelated_cluster(keys, start_shards, node):
    first, second = start_shards(2, args={KEY_FILE: keys}).servers
    write_keys(keys, NEW, OLD)
    succeeded(ctl("rotate-key", node=first))
    assert "no node of this cluster uses" in refusal("retire", keys, node=node)
    assert f":{second.port} rotate-key" in refusal("retire", keys, node=first)
    succeeded(ctl("rotate-key", node=second))
    succeeded(ctl("key", "retire", keys, node=first))


def test_old_backups_keep_a_key_or_get_it_back(tmp_path, keys, start_node):
    node, stopped = start_node({KEY_FILE: keys}), start_node({KEY_FILE: keys})
    stopped.stop()
    ok(node.command("SET", "a", 1))
    succeeded(ctl("backup", tmp_path / "old", node=node))
    succeeded(ctl("archive", tmp_path / "archive", "--once", node=node))
    succeeded(ctl("key", "add", keys))
    succeeded(ctl("rotate-key", node=node))
    succeeded(ctl("backup", tmp_path / "new", node=node))
    for path in (tmp_path / "old", tmp_path / "archive", stopped.folder):
        assert f"encrypted with the key {key_id(OLD)}" in refusal("retire", keys, "--keep-for", path, node=node)
    succeeded(ctl("key", "retire", keys, "--keep-for", tmp_path / "new", node=node))
    assert OLD not in keys.read_text()

    succeeded(ctl("key", "add", keys, "--from", f"{keys}.retired", "--decrypt-only"))
    assert start_node({KEY_FILE: keys, "restore-from": tmp_path / "old"}).command("GET", "a") == b"1"

    succeeded(ctl("key", "add", keys, "none"))
    assert refusal("retire", keys, "--keep-for", tmp_path / "new", node=node).endswith(": it is encrypted\n")
