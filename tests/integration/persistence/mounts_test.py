"""Backups work on a FUSE mount, which has neither hard links nor RENAME_NOREPLACE (docs/guides/backup.md)."""
import os
import subprocess

import pytest

from testing.ctl import ctl, recover, refusal, succeeded
from testing.resp import ok
from testing.server import PROCESS_SECONDS
from testing.wait import wait_until

pytestmark = [pytest.mark.suite("durability"), pytest.mark.heavy, pytest.mark.needs("root", "fuse")]


@pytest.fixture(params=["off", "writes"])
def mount(request, tmp_path):
    """Yields the point at which rclone has mounted a local folder. With a cache, no upload begins during the test."""
    store, point = tmp_path / "store", tmp_path / "mount"
    store.mkdir()
    point.mkdir()
    rclone = subprocess.Popen(["rclone", "mount", store, point, "--config", os.devnull,
                               "--cache-dir", tmp_path / "cache", "--vfs-cache-mode", request.param,
                               "--vfs-write-back", "1h"])
    try:
        wait_until("the folder is mounted", point.is_mount)
        yield point
    finally:
        rclone.terminate()  # rclone unmounts the folder.
        rclone.wait(PROCESS_SECONDS)


def test_backups_of_a_node_and_of_shards_are_restored(start_shards, mount):
    shards = start_shards(2)
    values = {shards.key_on(i): os.urandom(3 << 20) for i in range(2)}
    for key, value in values.items():
        ok(shards.command("SET", key, value))
    for words in (["--local", mount / "one"], [mount / "all"]):
        succeeded(ctl("backup", *words, node=shards.leader(0)))
        assert "exists" in refusal(ctl("backup", *words, node=shards.leader(0)))
        succeeded(ctl("check", words[-1]))
    assert sorted(os.listdir(mount)) == ["all", "one"]
    for key in values:
        ok(shards.command("DEL", key))
    recover(shards.servers, "--from", mount / "all")
    assert all(shards.command("GET", key) == value for key, value in values.items())
