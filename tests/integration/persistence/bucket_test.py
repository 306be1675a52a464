"""Backups and archives work in an S3 bucket, and its failures are reported (docs/guides/backup.md)."""
import contextlib
import itertools
import os
import re
import subprocess

import pytest

from testing.ctl import ctl, ctl_command, recover, refusal, succeeded, try_recover
from testing.keys import KEY_FILE, new_key, write_keys
from testing.load import Writer
from testing.object_store import KEY_ID, ROLE, SECRET, URL, Ceph, FakeS3, Refusal, SeaweedFS
from testing.resp import ok
from testing.server import PROCESS_SECONDS, Server
from testing.wait import join_all, wait_until

BACKUP, ARCHIVE = f"{URL}/a b+c&ü/monday", f"{URL}/archive"
LARGE_BYTES = 9 << 20  # Two parts of an upload, and two chunks of a download.


def use(store, monkeypatch):
    for name, value in store.env.items():
        monkeypatch.setenv(name, value)
    return store


@pytest.fixture
def store(monkeypatch):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", "2")
    with FakeS3() as fake:
        yield use(fake, monkeypatch)


@pytest.fixture
def seaweedfs(tmp_path, monkeypatch):
    with SeaweedFS(tmp_path / "seaweedfs") as server:
        yield use(server, monkeypatch)


@pytest.fixture
def ceph(tmp_path, monkeypatch):
    with Ceph(tmp_path / "ceph") as cluster:
        yield use(cluster, monkeypatch)


def refusing(method, pattern, status=503, code="SlowDown"):
    """Returns a value for FakeS3.before that refuses the requests whose URL matches."""
    def before(request):
        if re.fullmatch(method, request.command) and re.search(pattern, request.path):
            raise Refusal(status, code)
    return before


def working(unused_request):
    pass


class Archiver:
    """A running `kiwi-ctl archive`. The end of a `with` block kills it."""

    def __init__(self, node, log, poll_ms=1):
        self.log = log
        with open(log, "w") as out:
            self.process = subprocess.Popen(ctl_command("archive", ARCHIVE, "--poll-ms", poll_ms, node=node),
                                            stdout=out, stderr=out)

    def __enter__(self):
        return self

    def __exit__(self, *unused):
        self.process.kill()
        self.process.wait(PROCESS_SECONDS)
        print(self.log.read_text())

    def wait_until(self, what, condition):
        wait_until(what, lambda: condition() or self.process.poll() is not None)
        assert self.process.poll() is None

    def await_line(self, text):
        self.wait_until(f"the archiver says {text}", lambda: text in self.log.read_text())

    def await_write(self, node, key, *options):
        ok(node.command("SET", key, 1))
        self.wait_until(f"{key} is archived", lambda: key in ctl("log", ARCHIVE, "--match", key, *options).stdout)


def catch_up(node):
    succeeded(ctl("archive", ARCHIVE, "--once", node=node))


def digest(node):
    return ok(node.command("DEBUG", "DIGEST"))


def restored_digest(source, args=None):
    with Server({"restore-from": source, **(args or {})}) as server:
        return digest(server)


def test_an_encrypted_backup_is_uploaded_in_parts_and_restored(start_node, store, tmp_path):
    keys = {KEY_FILE: write_keys(tmp_path / "keys", new_key())}
    node, large = start_node(keys), os.urandom(LARGE_BYTES)
    ok(node.command("SET", "large", large))
    succeeded(ctl("backup", BACKUP, node=node))
    (stored,) = store.objects.values()
    assert store.keys() == ["a b+c&ü/monday"] and large[1000:1032] not in stored
    assert "exists already" in refusal(ctl("backup", BACKUP, node=node))
    assert "exists already" in refusal(ctl("archive", BACKUP, "--once", node=node))
    assert "keys=1" in succeeded(ctl("check", BACKUP, "--key-file", keys[KEY_FILE]))
    expected = digest(node)
    assert restored_digest(BACKUP, keys) == expected
    ok(node.command("FLUSHALL"))
    recover([node], "--from", BACKUP)
    assert digest(node) == expected

    store.objects[store.keys()[0]] = stored[:-5000] + bytes([stored[-5000] ^ 1]) + stored[-4999:]
    assert BACKUP in refusal(ctl("check", BACKUP, "--key-file", keys[KEY_FILE]))


def test_a_failed_upload_leaves_no_backup_and_a_lost_reply_is_harmless(node, store):
    ok(node.command("SET", "large", os.urandom(LARGE_BYTES)))
    for failure in (refusing("PUT", "partNumber=2"), refusing("POST", "uploadId", 200, "InternalError")):
        store.before = failure
        assert "cannot upload the backup" in refusal(ctl("backup", BACKUP, node=node))
        assert not store.objects and not store.uploads

    seen = set()

    def lose_first_reply(request):
        request.loses_reply = (request.command, request.path) not in seen
        seen.add((request.command, request.path))
    store.before = lose_first_reply
    succeeded(ctl("backup", BACKUP, node=node))
    catch_up(node)
    assert restored_digest(BACKUP) == digest(node)


def test_a_conflict_begins_a_new_upload(node, store):
    ok(node.command("SET", "large", os.urandom(LARGE_BYTES)))
    completed = []

    def refuse_first_upload(request):
        if request.command == "POST" and "uploadId" in request.query:
            completed.append(request.query["uploadId"])
            if completed[-1] == completed[0]:
                raise Refusal(409, "ConditionalRequestConflict")
    store.before = refuse_first_upload
    succeeded(ctl("backup", BACKUP, node=node))
    assert len(completed) == 2 and not store.uploads
    assert restored_digest(BACKUP) == digest(node)


@pytest.mark.slow
def test_the_blanks_of_a_slow_completion_are_progress(node, store):
    ok(node.command("SET", "large", os.urandom(LARGE_BYTES)))
    completions = []

    def delay(request):
        if request.command == "POST" and "uploadId" in request.query:
            completions.append(request)
            request.blanks = 8  # They take longer than the limit for a stall.
    store.before = delay
    succeeded(ctl("backup", BACKUP, node=node))
    assert len(completions) == 1 and store.keys()


@pytest.mark.parametrize("status", [200, 404, 412, 416])
def test_the_page_of_a_proxy_says_nothing_about_the_archive(node, store, tmp_path, status):
    with Archiver(node, tmp_path / "archiver.log") as archiver:
        archiver.await_line("stored a backup")
        store.before = refusing(".*", "/manifest", status, None)
        ok(node.command("SET", "during", 1))
        message = "not that of an S3 server" if status == 200 else f"HTTP {status}"
        archiver.await_line(message)
        assert message in refusal(ctl("check", ARCHIVE))
        store.before = working
        archiver.await_write(node, "after")
    assert restored_digest(ARCHIVE) == digest(node)


def test_wrong_settings_are_named(node, store, monkeypatch, tmp_path):
    for name, value, message in [
            ("AWS_SECRET_ACCESS_KEY", "wrong", "SignatureDoesNotMatch"), ("AWS_ACCESS_KEY_ID", "", "no credentials"),
            ("AWS_CA_BUNDLE", "", "AWS_CA_BUNDLE"), ("AWS_ENDPOINT_URL", "http://127.0.0.1:1", "cannot reach")]:
        with monkeypatch.context() as changed:
            for variable, text in {name: value, "HOME": str(tmp_path), "AWS_MAX_ATTEMPTS": "1"}.items():
                changed.setenv(variable, text)
            for words in (["backup", BACKUP], ["archive", ARCHIVE], ["check", BACKUP], ["log", ARCHIVE],
                          ["recover", "--yes", "--from", ARCHIVE]):
                assert message in refusal(ctl(*words, node=node)), words
    assert "NoSuchBucket" in refusal(ctl("backup", "s3://other/name", node=node))
    assert "name the backup" in refusal(ctl("backup", URL, node=node))
    assert "No such file" in refusal(ctl("check", BACKUP))
    monkeypatch.chdir(tmp_path)
    for mistyped in ("gs://bucket/archive", "s3:/bucket/archive"):
        assert "expected a directory" in refusal(ctl("archive", mistyped, "--once", node=node))
    assert not store.objects


def test_a_backup_of_shards_is_complete_only_with_its_manifest(start_shards, store):
    shards = start_shards(2)
    keys = [shards.key_on(0), shards.key_on(1)]
    for key in keys:
        ok(shards.command("SET", key, 1))
    succeeded(ctl("backup", "--local", f"{URL}/by-hand/shard-1", node=shards.leader(0)))
    assert "exists already" in refusal(ctl("backup", f"{URL}/by-hand", node=shards.leader(0)))
    store.before = refusing("PUT", "/shards$")
    assert "cannot upload" in refusal(ctl("backup", BACKUP, node=shards.leader(0)))
    assert "shards is missing" in refusal(ctl("check", BACKUP))
    store.before = working
    succeeded(ctl("backup", BACKUP, node=shards.leader(0)))
    assert "exists already" in refusal(ctl("backup", BACKUP, node=shards.leader(0)))
    catch_up(shards.leader(0))
    for source in (BACKUP, ARCHIVE):
        succeeded(ctl("check", source))
        for key in keys:
            ok(shards.command("DEL", key))
        recover(shards.servers, "--from", source)
        assert [shards.command("GET", key) for key in keys] == [b"1", b"1"]


@pytest.mark.smoke
def test_an_archive_restores_a_point_and_keeps_earlier_generations(node, store, tmp_path):
    catch_up(node)
    ok(node.command("SET", "key", 1))
    expected = digest(node)
    ok(node.command("FLUSHALL"))
    catch_up(node)
    position = succeeded(ctl("log", ARCHIVE, "--match", "flushall")).split()[0]
    recover([node], "--from", ARCHIVE, "--until-index", position)
    assert digest(node) == expected
    (earlier,) = {key.rpartition("/")[0] for key in store.keys("/generation-")}
    catch_up(node)
    assert restored_digest(ARCHIVE) == restored_digest(f"{URL}/{earlier}", {"until-index": position}) == expected

    for key, data in store.objects.items():
        (tmp_path / key).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / key).write_bytes(data)
    assert restored_digest(tmp_path / "archive") == expected
    assert "copied" in refusal(ctl("archive", tmp_path / "archive", "--once", node=node))


def test_a_damaged_or_unreachable_archive_restores_nothing(node, store):
    catch_up(node)
    ok(node.command("SET", "needle", 1))
    catch_up(node)
    ok(node.command("SET", "later", 1))
    (log,) = [key for key in store.keys("/log-") if b"needle" in store.objects[key]]
    intact = dict(store.objects)
    for key, data, message in [
            (log, intact[log].replace(b"needle", b"noodle"), "damaged"), (log, intact[log][:-1], "cut short"),
            (log, b"", "cut short"), (log, None, "is missing"), ("archive/manifest", b"junk", "damaged"),
            ("archive/manifest", None, "lost its manifest")]:
        store.objects = {name: value for name, value in (intact | {key: data}).items() if value is not None}
        assert message in refusal(ctl("check", ARCHIVE))
        assert message in refusal(try_recover([node], "--yes", "--from", ARCHIVE))
    assert "lost its manifest" in refusal(ctl("archive", ARCHIVE, "--once", node=node))
    store.objects, store.before = intact, refusing("GET", log)
    said = refusal(try_recover([node], "--yes", "--from", ARCHIVE))
    assert "SlowDown" in said and "--until-index" not in said
    assert node.command("GET", "later") == b"1"


def test_a_log_that_is_deleted_during_its_download_is_not_the_end_of_the_archive(node, store):
    catch_up(node)
    for i in range(4):  # Enough for a merged object, which has several chunks.
        ok(node.command("SET", f"large{i}", os.urandom(LARGE_BYTES)))
    catch_up(node)

    def delete_after_first_chunk(request):
        if "/log-" in request.key and not request.headers["range"].startswith("bytes=0-"):
            raise Refusal(404, "NoSuchKey")
    store.before = delete_after_first_chunk
    assert "during the download" in refusal(try_recover([node], "--yes", "--from", ARCHIVE))


def test_the_archiver_outlasts_an_outage_and_a_change_of_credentials(node, store, monkeypatch, tmp_path):
    file = tmp_path / "credentials"
    file.write_text(f"[other]\naws_access_key_id=X\n[kiwi]\naws_access_key_id={KEY_ID}\naws_secret_access_key={SECRET}")
    for name, value in {"AWS_ACCESS_KEY_ID": "", "AWS_PROFILE": "kiwi", "AWS_SHARED_CREDENTIALS_FILE": file}.items():
        monkeypatch.setenv(name, str(value))
    with Archiver(node, tmp_path / "archiver.log") as archiver:
        archiver.await_line("stored a backup")
        store.before = refusing("PUT", "/manifest")
        ok(node.command("SET", "during", 1))
        archiver.await_line("SlowDown")
        store.before, store.credentials = working, {"NEW": ("secret", "t" * 1000 + "=")}
        archiver.await_line("InvalidAccessKeyId")
        file.write_text("[kiwi]\naws_access_key_id = NEW\naws_secret_access_key = secret\n"
                        f"aws_session_token = {store.credentials['NEW'][1]}\n")
        archiver.await_write(node, "after")
    assert restored_digest(ARCHIVE) == digest(node)


@pytest.fixture
def token_file(store, monkeypatch, tmp_path):
    """Replaces the keys of the store with a web identity."""
    file = tmp_path / "token"
    file.write_text(store.web_token + "\n")
    store.credentials = {}
    for name, value in {"AWS_ACCESS_KEY_ID": "", "AWS_ROLE_ARN": ROLE, "AWS_WEB_IDENTITY_TOKEN_FILE": file}.items():
        monkeypatch.setenv(name, str(value))
    return file


def test_a_web_identity_needs_one_key_and_its_failures_are_named(node, store, token_file):
    succeeded(ctl("backup", BACKUP, node=node))
    assert len(store.credentials) == 1
    store.web_token = "another.token"
    assert "InvalidIdentityToken" in refusal(ctl("check", BACKUP))
    store.before = refusing("POST", "^/$", 404, "NotFound")
    assert "STS answers HTTP 404" in refusal(ctl("check", BACKUP)), "the backup must not seem to be missing"
    token_file.unlink()
    assert str(token_file) in refusal(ctl("check", BACKUP))


def test_the_archiver_renews_the_key_of_its_web_identity(node, store, token_file, tmp_path):
    with Archiver(node, tmp_path / "archiver.log") as archiver:
        archiver.await_line("stored a backup")
        store.before = refusing("POST|PUT", "", 403, "AccessDenied")
        ok(node.command("SET", "refused", 1))
        archiver.await_line("AccessDenied")
        store.before = refusing("POST", "^/$")
        key_id, (secret, token) = next(iter(store.credentials.items()))
        reader = {"AWS_ACCESS_KEY_ID": key_id, "AWS_SECRET_ACCESS_KEY": secret, "AWS_SESSION_TOKEN": token}
        archiver.wait_until("it works while STS is down", lambda: "refused" in ctl("log", ARCHIVE, env=reader).stdout)

        token_file.write_text("second.token")
        with store.lock:
            store.before, store.web_token, store.credentials, store.key_seconds = working, "second.token", {}, 1
        archiver.await_write(node, "after a revocation")
        issued = len(store.credentials)
        wait_until("the key is renewed unasked", lambda: node.command("INCR", "n") and len(store.credentials) > issued)


def test_one_of_two_archivers_stops(node, store, tmp_path):
    with Archiver(node, tmp_path / "first.log") as first:
        first.await_line("stored a backup")
        with Archiver(node, tmp_path / "second.log") as second:
            def stopped():
                ok(node.command("INCR", "counter"))
                return [one for one in (first, second) if one.process.poll() is not None]
            (loser,) = wait_until("one archiver stops", stopped)
            assert "another archiver" in loser.log.read_text()
            (first if loser is second else second).await_write(node, "after")
    assert restored_digest(ARCHIVE) == digest(node)


def test_pieces_are_merged_under_a_running_restore_and_expire(node, store, tmp_path):
    with Archiver(node, tmp_path / "archiver.log") as archiver:
        archiver.await_line("stored a backup")
        archiver.wait_until("the listing has pages", lambda: node.command("INCR", "n") and len(store.keys()) > 60)
        archiver.await_write(node, "marker")
        expected, stale, pieces = digest(node), [store.objects["archive/manifest"]], store.keys("/log-")
        archiver.wait_until("pieces are merged", lambda: node.command("INCR", "n") and pieces[-9] not in store.objects)
        archiver.await_write(node, "last")
    assert restored_digest(ARCHIVE) == digest(node)
    current = store.objects["archive/manifest"]

    def serve_stale_manifest_first(request):
        if request.key == "archive/manifest":
            store.objects[request.key] = stale[0] if stale else current
        elif "/backup-" in request.key:
            stale.clear()
    store.before = serve_stale_manifest_first
    assert restored_digest(ARCHIVE) == expected
    store.before, store.objects["archive/manifest"] = working, current

    def expired():
        succeeded(ctl("archive", ARCHIVE, "--once", "--backup-every", "1s", "--retain", "1s", node=node))
        return len(store.keys()) < 20
    wait_until("the pieces have expired", expired, pause=0.2)
    assert restored_digest(ARCHIVE) == digest(node)


@pytest.mark.suite("durability")
@pytest.mark.heavy
def test_seaweedfs_stores_backups_and_refuses_a_wrong_key(start_shards, seaweedfs):
    shards = start_shards(2)
    values = {shards.key_on(i): os.urandom(3 * LARGE_BYTES) for i in range(2)}
    for key, value in values.items():
        ok(shards.command("SET", key, value))
    leader = shards.leader(0)
    assert "SignatureDoesNotMatch" in refusal(ctl("backup", BACKUP, node=leader, env={"AWS_SECRET_ACCESS_KEY": "x"}))
    succeeded(ctl("backup", BACKUP, node=leader))
    assert "exists already" in refusal(ctl("backup", BACKUP, node=leader))
    for key in values:
        ok(shards.command("DEL", key))
    recover(shards.servers, "--from", BACKUP)
    assert all(shards.command("GET", key) == value for key, value in values.items())

    single = f"{URL}/single"
    succeeded(ctl("backup", "--local", single, node=shards.leader(0)))
    stored = seaweedfs.request("GET", "/single")[1]
    assert seaweedfs.request("PUT", "/single", stored[:LARGE_BYTES] + bytes(16) + stored[LARGE_BYTES + 16:])[0] == 200
    assert single in refusal(ctl("check", single))
    seaweedfs.kill()
    assert "cannot reach the object store" in refusal(ctl("backup", f"{URL}/other", node=shards.leader(0)))


@pytest.mark.suite("durability")
@pytest.mark.heavy
def test_ceph_stores_backups_and_archives_and_fences_a_second_archiver(node, ceph, tmp_path):
    ok(node.command("SET", "large", os.urandom(2 * LARGE_BYTES)))
    assert "SignatureDoesNotMatch" in refusal(ctl("backup", BACKUP, node=node, env={"AWS_SECRET_ACCESS_KEY": "x"}))
    succeeded(ctl("backup", BACKUP, node=node))
    assert "exists already" in refusal(ctl("backup", BACKUP, node=node))
    assert restored_digest(BACKUP) == digest(node)
    test_one_of_two_archivers_stops(node, ceph, tmp_path)

    expected = digest(node)
    ok(node.command("FLUSHALL"))
    catch_up(node)
    position = succeeded(ctl("log", ARCHIVE, "--match", "flushall")).split()[0]
    recover([node], "--from", ARCHIVE, "--until-index", position)
    assert digest(node) == expected
    with Archiver(node, tmp_path / "last.log") as archiver:
        archiver.await_line("stored a backup")
        ceph.delete("archive/manifest")
        wait_until("the archiver stops", lambda: node.command("INCR", "n") and archiver.process.poll() is not None)
        assert "has been deleted" in archiver.log.read_text()


@pytest.mark.suite("durability")
@pytest.mark.heavy
def test_seaweedfs_fences_a_second_archiver(node, seaweedfs, tmp_path):
    test_one_of_two_archivers_stops(node, seaweedfs, tmp_path)


@pytest.mark.suite("durability")
@pytest.mark.heavy
def test_a_point_is_restored_after_the_archiver_and_seaweedfs_were_killed(start_cluster, seaweedfs, tmp_path):
    key_file = write_keys(tmp_path / "keys", new_key())
    cluster = start_cluster({KEY_FILE: key_file}, tls=True)
    node, with_key = cluster.leader(), ("--key-file", key_file)
    ok(node.command("SET", "large", os.urandom(2 * LARGE_BYTES)))
    logs = (tmp_path / f"archiver-{i}.log" for i in itertools.count())

    def archiver():
        return Archiver(node, next(logs), poll_ms=20)

    @contextlib.contextmanager
    def load():
        writers = [Writer(f"writer{i}", node, depth=4) for i in range(2)]
        for writer in writers:
            writer.start()
        yield
        for writer in writers:
            writer.stopping = True
        join_all(writers)
        assert all(writer.acked > 0 for writer in writers)

    with load():
        with archiver() as running:
            running.await_line("stored a backup")
            running.await_write(node, "first-marker", *with_key)
        with archiver() as running:
            running.await_write(node, "second-marker", *with_key)
            seaweedfs.kill()
            running.await_line("cannot reach the object store")
            seaweedfs.start()
            running.await_write(node, "third-marker", *with_key)
            seaweedfs.kill()
        seaweedfs.start()
    expected = digest(node)
    ok(node.command("FLUSHALL"))
    with archiver() as running:
        running.await_write(node, "last-marker", *with_key)
    assert "no damage found" in succeeded(ctl("check", ARCHIVE, *with_key))
    assert "encrypted" in refusal(ctl("log", ARCHIVE))
    position = succeeded(ctl("log", ARCHIVE, "--match", "flushall", *with_key)).split()[0]
    recover(cluster.servers, "--from", ARCHIVE, "--until-index", position)
    assert digest(cluster.leader()) == expected
