"""The first start after an upgrade checks its replay against the log's checksums, and is safe to interrupt."""
import itertools
import shutil

import pytest

from golden_files import RELEASES, assert_data, name_of
from testing import paths
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import ok
from testing.server import LOG_ENGINES, Server
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.upgrades import HOLD, LEVEL, RELEASED_LEVEL, feature_level, released, restart_with
from testing.wait import wait_until

COPY = "upgrade-check.partial"


def contents(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


def killed_after_a_checksum(start_node, args, diverges):
    """Returns a stopped node at the level of the last release. With `diverges`, no build can repeat its writes."""
    node = start_node({HOLD: RELEASED_LEVEL, "raft.checksum-interval-ms": 50} | args)
    ok(node.command("SET", "key", "in the checkpoint"))
    ok(node.command("RAFT.CHECKPOINT"))
    if diverges:
        ok(node.command("DEBUG", "DIVERGE"))
    ok(node.command("MSET", "key", "in the log", "other", 1))
    last = node.status()["last_index"]
    ok(node.command("DEL", "other"))
    wait_until("the log has a checksum", lambda: node.status()["applied_index"] > last + 1)
    node.kill()
    del node.args[HOLD]
    return node


@pytest.mark.parametrize("engine, encrypted", [*itertools.product(LOG_ENGINES, [False]),
                                               pytest.param("segments", True, marks=pytest.mark.smoke)])
@pytest.mark.parametrize("diverges", [False, True], ids=["equal", "different"])
def test_a_replay_that_differs_from_its_checksum_is_refused(engine, encrypted, diverges, start_node, tmp_path):
    keys = {KEY_FILE: write_keys(tmp_path / "key", new_key())} if encrypted else {}
    node = killed_after_a_checksum(start_node, {"storage.backend": engine} | keys, diverges)
    if diverges:
        before = contents(node.folder)
        assert "the replayed writes differ from the checksum" in node.refused_start()
        assert contents(node.folder) == before
    else:
        assert node.start().command("GET", "key") == b"in the log"
        assert "checking the replay" in node.log.read_text() and not (node.folder / COPY).exists()


@pytest.mark.parametrize("engine", LOG_ENGINES)
def test_an_unreadable_file_beside_the_log_does_not_stop_an_upgrade(engine, start_node):
    node = killed_after_a_checksum(start_node, {"storage.backend": engine}, diverges=False)
    (node.folder / "log" / "redis-server.log").symlink_to("redis-server.log")  # Not even root can read it.
    assert node.start().command("GET", "key") == b"in the log"
    assert "checking the replay" in node.log.read_text()


@pytest.mark.parametrize("folder", [RELEASES[0] / "rocksdb-killed", RELEASES[1] / "segments-killed",
                                    RELEASES[2] / "leveldb-killed"], ids=name_of)
def test_an_upgrade_survives_a_kill_at_each_step(folder, tmp_path):
    node = Server({"storage.backend": folder.name.partition("-")[0]},
                  folder=shutil.copytree(folder / "data", tmp_path / "data"))

    def logs(text):
        offset = len(node.log.read_text())
        return lambda: text in node.log.read_text()[offset:]

    for step in ((node.folder / COPY / "log").exists, (node.folder / "kiwi.lock").exists, logs("state loaded"),
                 logs("feature level")):
        node.start(wait=False)
        wait_until("the step is reached", lambda: step() or node.ask("PING") == "PONG", pause=0.0005)
        node.kill()
    assert_data(node.start(), folder)
    wait_until("the level has risen", lambda: feature_level(node) == LEVEL)
    assert not (node.folder / COPY).exists()


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("folder", [RELEASES[0] / "segments-killed", RELEASES[1] / "rocksdb-killed"], ids=name_of)
def test_an_upgrade_on_a_full_disk_changes_nothing(folder):
    disk = SmallDisk(64)
    node = SmallDiskServer(disk, {"storage.backend": folder.name.partition("-")[0]})
    data = shutil.copytree(folder / "data", disk.inside("data"), dirs_exist_ok=True)
    before = contents(data)
    disk.fill()
    assert "needs space for a copy of the log" in node.refused_start()
    assert contents(data) == before
    disk.give_back()
    assert_data(node.start(), folder)


@pytest.mark.suite("durability")
@pytest.mark.heavy
def test_a_rolling_upgrade_from_0_11_is_refused_and_can_be_completed(start_cluster):
    cluster = start_cluster(binary=released("0.11"))
    leader = cluster.leader()
    ok(leader.command("SET", "key", 1))
    first = cluster.followers()[0]
    restart_with(first, paths.kiwi_server())
    wait_until("the node refuses its peers", lambda: "version 0.11 cannot share a cluster" in first.log.read_text())
    ok(leader.command("INCR", "key"))
    for node in cluster.servers:
        restart_with(node, paths.kiwi_server())
    cluster.wait_serving()
    assert first.command("GET", "key") == b"2"


@pytest.mark.suite("durability")
@pytest.mark.parametrize("version", ["0.10", "0.11"])
@pytest.mark.heavy
def test_an_rdb_file_that_an_old_release_has_saved_is_the_nodes_own(version, start_node):
    node = start_node(binary=released(version))
    ok(node.command("SET", "key", 1))
    ok(node.command("SAVE"))
    ok(node.command("DEL", "key"))
    ok(node.command("RAFT.CHECKPOINT"))
    restart_with(node, paths.kiwi_server())
    assert node.command("DBSIZE") == 0 and not node.conditions()


@pytest.mark.suite("durability")
@pytest.mark.heavy
def test_a_script_of_0_10_that_published_to_another_node_replays(start_cluster):
    """Only such a script has a barrier in its record."""
    cluster = start_cluster(binary=released("0.10"))
    leader = cluster.leader()
    with cluster.followers()[0].client() as subscriber:
        ok(subscriber.command("SUBSCRIBE", "news"))
        wait_until("the leader knows the subscriber", lambda: leader.command("PUBLISH", "news", "first") == 1)
        ok(leader.command("EVAL", "redis.call('PUBLISH', 'news', 'second') return redis.call('INCR', 'key')", 0))
    for node in cluster.servers:
        node.kill()
    for node in cluster.servers:
        restart_with(node, paths.kiwi_server())
    cluster.wait_serving()
    assert [node.command("GET", "key") for node in cluster.servers] == [b"1"] * 3


def test_the_copy_of_a_separate_log_stays_on_its_volume(start_node, tmp_path):
    node = killed_after_a_checksum(start_node, {"raft.log-dir": tmp_path / "log"}, diverges=False)
    (leftover := tmp_path / "log" / COPY / "log").mkdir(parents=True)
    assert node.start().command("GET", "key") == b"in the log"
    assert "checking the replay" in node.log.read_text() and not leftover.parent.exists()
