"""Every node knows whether the archive restores, however it was broken (docs/guides/backup.md).

`make verify SUITE=durability` also runs these tests against SeaweedFS.
"""
import contextlib
import os
import subprocess
import time

import pytest

from testing.cluster import STEADY
from testing.ctl import ctl, ctl_command, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.object_store import URL, FakeS3, Refusal, SeaweedFS
from testing.resp import ok
from testing.server import PROCESS_SECONDS, Server
from testing.suites import slow_except
from testing.wait import wait_until

ARCHIVE = f"{URL}/archive"
SECONDS = 90  # A node waits 30 s for a silent archiver.


@pytest.fixture(params=["fake", pytest.param("seaweedfs", marks=[pytest.mark.suite("durability"), pytest.mark.heavy])])
def store(request, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "2")
    with FakeS3() if request.param == "fake" else SeaweedFS(tmp_path / "seaweedfs") as server:
        for name, value in server.env.items():
            monkeypatch.setenv(name, value)
        yield server


class Site:
    """An encrypted cluster of three nodes, and its archiver."""

    def __init__(self, start_cluster, folder, stack):
        self.folder, self.stack, self.key = folder, stack, new_key()
        self.keys = write_keys(folder / "keys", self.key)
        self.archivers_keys = write_keys(folder / "archivers-keys", self.key)
        self.cluster = start_cluster(STEADY | {KEY_FILE: self.keys})
        self.leader = self.cluster.wait_serving()
        self.set_password("first")
        (folder / "password").write_text("first")
        self.write()
        self.start_archiver()
        self.await_restore()

    def set_password(self, password):
        ok(self.leader.command("ACL", "SETUSER", "archiver", "reset", "on", f">{password}", "+@admin", "+raft.status"))

    def start_archiver(self, drill_every="1h"):
        command = ctl_command("--user", "archiver", "--password-file", self.folder / "password", "archive", ARCHIVE,
                              "--poll-ms", 20, "--drill-every", drill_every, "--key-file", self.archivers_keys,
                              node=self.leader)
        self.archiver = self.stack.enter_context(subprocess.Popen(command))
        self.stack.callback(self.archiver.kill)

    def restart_archiver(self, drill_every="1h"):
        self.archiver.kill()
        self.archiver.wait(PROCESS_SECONDS)
        self.start_archiver(drill_every)

    def write(self):
        """Returns a time, in Unix milliseconds, after the write."""
        ok(self.leader.command("SET", os.urandom(8).hex(), os.urandom(64)))
        return time.time_ns() // 1_000_000 + 1  # The archive follows the wall clock, and TIME may lag by 100 ms.

    def await_condition(self, name, text=""):
        def holds(node):
            conditions = node.conditions()
            return name in conditions and text in conditions[name]
        wait_until(f"all nodes report {name}", lambda: all(map(holds, self.cluster.alive())), SECONDS, 0.1)
        assert ctl("status", node=self.leader).returncode == 3

    def await_restore(self):
        """Writes until the cluster claims that the archive restores all earlier writes, and checks that claim."""
        written_ms = self.write()

        def claimed():
            status = self.leader.status()
            return status["archive_restores_until_unix_ms"] >= written_ms and status["archive_verified_unix_ms"]
        wait_until("the archive restores the write", claimed, SECONDS, 0.1)
        with Server({"restore-from": ARCHIVE, KEY_FILE: self.keys}) as clone:
            assert clone.command("DEBUG", "DIGEST") == self.leader.command("DEBUG", "DIGEST")

    def await_healthy(self):
        wait_until("the cluster is healthy", lambda: ctl("status", node=self.leader).returncode == 0, SECONDS, 0.2)


@pytest.fixture
def site(start_cluster, store, tmp_path):
    with contextlib.ExitStack() as stack:
        yield Site(start_cluster, tmp_path, stack)


def test_reports_cause_no_uploads(site, store):
    assert f"archive: {ARCHIVE} restores all writes until 2" in succeeded(ctl("status", node=site.leader))

    def await_heartbeat():
        until_ms = site.leader.status()["archive_restores_until_unix_ms"]
        wait_until("the archiver reports again",
                   lambda: site.leader.status()["archive_restores_until_unix_ms"] > until_ms, SECONDS, 0.2)
        return store.keys()
    # The leader logs a checksum soon after the last write.
    wait_until("two reports in a row upload nothing", lambda: store.keys() == await_heartbeat(), SECONDS)


@pytest.mark.parametrize("kind", slow_except("log-", ["backup-", "log-"]))
def test_a_deleted_object_is_reported_and_followed_by_a_backup(site, store, kind):
    name = store.keys(f"/{kind}")[-1]
    stored = store.get(name)
    store.delete(name)
    site.await_condition("archive-failed", f"{name} is missing")
    site.await_restore()
    store.put(name, stored)
    site.await_healthy()


@pytest.mark.parametrize("kind", slow_except("backup-", ["backup-", "log-"]))
@pytest.mark.parametrize("damage", ["flipped", pytest.param("cut", marks=pytest.mark.slow)])
@pytest.mark.smoke
def test_a_drill_finds_a_damaged_object(site, store, kind, damage):
    name = store.keys(f"/{kind}")[-1]
    intact = store.get(name)
    stored = bytearray(intact)
    stored[len(stored) // 2] ^= 1
    store.put(name, bytes(stored if damage == "flipped" else stored[:len(stored) // 2]))
    site.restart_archiver(drill_every="1s")
    site.await_condition("archive-failed", "the restore drill has failed")
    store.put(name, intact)
    site.restart_archiver()
    site.await_restore()
    site.await_healthy()


# SeaweedFS keeps listing an emptied folder, so an archiver refuses to begin there.
def await_no_claim(site, reason):
    wait_until("the archive restores nothing", lambda: site.write() and
               site.leader.status()["archive_restores_until_unix_ms"] == 0, SECONDS, 0.1)
    site.await_condition("archive-failed", reason)


@pytest.mark.parametrize("store", ["fake"], indirect=True)
@pytest.mark.parametrize("answer", [None, (404, "NoSuchKey"), (503, "SlowDown")], ids=["412", "404", "outage"])
def test_an_emptied_location_claims_nothing_of_the_old_archive(site, store, answer):
    """The bucket is emptied just before a conditional write of the manifest, so no check of the files comes first."""
    def empty_bucket(request):
        if "if-match" in request.headers:
            store.objects.clear()
            if answer:
                raise Refusal(*answer)
    working, store.before = store.before, empty_bucket
    await_no_claim(site, "has been deleted")
    assert site.archiver.wait(PROCESS_SECONDS) != 0
    store.before = working
    site.start_archiver(drill_every="0s")
    site.await_healthy()
    assert "not verified" in succeeded(ctl("status", node=site.leader))


@pytest.mark.parametrize("store", ["fake"], indirect=True)
def test_a_missing_bucket_claims_nothing_until_it_returns(site, store):
    def deny_bucket(request):
        raise Refusal(404, "NoSuchBucket")
    working, store.before = store.before, deny_bucket
    await_no_claim(site, "NoSuchBucket")
    store.before = working
    site.await_restore()
    site.await_healthy()


def test_a_drill_notices_a_retired_key(site):
    site.restart_archiver(drill_every="1s")
    write_keys(site.archivers_keys, new_key())
    site.await_condition("archive-failed", "cannot take a backup")
    site.await_condition("archive-failed", "the restore drill has failed")
    write_keys(site.archivers_keys, site.key)
    site.await_healthy()


def test_an_outage_of_the_store_is_reported(site, store):
    def refuse(request):
        if request.command == "PUT":
            raise Refusal(403, "AccessDenied")
    fake = isinstance(store, FakeS3)
    if fake:
        working, store.before = store.before, refuse
    else:
        store.kill()
    written_ms = site.write()
    site.await_condition("archive-failed", f"cannot archive into {ARCHIVE}")
    assert site.leader.status()["archive_restores_until_unix_ms"] < written_ms
    if fake:
        store.before = working
    else:
        store.start()
    site.await_restore()
    site.await_healthy()


@pytest.mark.slow
def test_a_dead_archiver_is_reported(site):
    site.archiver.kill()
    site.await_condition("archive-behind", ARCHIVE)
    site.restart_archiver()
    site.await_restore()
    site.await_healthy()


@pytest.mark.slow
def test_a_locked_out_archiver_is_reported_until_its_password_file_is_right(site):
    site.set_password("second")
    assert site.leader.command("CLIENT", "KILL", "USER", "archiver") > 0
    site.await_condition("archive-behind")
    (site.folder / "password").write_text("second")
    site.await_restore()
    site.await_healthy()


@pytest.mark.slow
@pytest.mark.heavy
def test_an_archiver_without_its_rights_is_reported_and_exits(site):
    ok(site.leader.command("ACL", "SETUSER", "archiver", "nocommands"))
    site.await_condition("archive-behind")
    assert site.archiver.wait(SECONDS) == 1
