"""Drills replay every period of an archive, and a cluster has only one archive (docs/guides/backup.md)."""
import contextlib
import re

import pytest

from testing.ctl import Background, ctl, refusal, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import ok
from testing.wait import wait_until


def catch_up(node, archive, *options):
    return ctl("archive", archive, "--once", *options, node=node)


def archiver(node, archive, *options):
    return Background(archive.parent, node, "archive", archive, "--poll-ms", 50, *options)


@pytest.fixture
def archive(node, tmp_path):
    """Returns an archive with three periods. The first two hold a write of their name."""
    path = tmp_path / "archive"
    succeeded(catch_up(node, path))
    for name in ("first", "second"):
        ok(node.command("SET", name, 1))
        wait_until("a backup is due",
                   lambda: "stored a backup" in succeeded(catch_up(node, path, "--backup-every", "1s")), pause=0.5)
    return path


def rewrite(archive, old, new):
    (log,) = (log for log in archive.glob("log-*") if old in log.read_bytes())
    log.write_bytes(log.read_bytes().replace(old, new))


def finding(node):
    return node.conditions().get("archive-failed")


def test_a_finding_in_an_older_period_stays_until_it_is_repaired(node, archive):
    rewrite(archive, b"first", b"f1rst")
    with archiver(node, archive, "--drill-every", "1s") as running:
        wait_until("later drills fail too", lambda: running.said().count("drill has failed for the writes from") > 1)
        assert "replayed the writes" in running.said() and "drill has passed" not in running.said()
    succeeded(catch_up(node, archive, "--drill-every", "0s"))
    assert "drill has failed" in finding(node) and "not verified" in ctl("status", node=node).stdout
    rewrite(archive, b"f1rst", b"first")
    with archiver(node, archive):
        wait_until("the finding ends", lambda: not finding(node))
    assert "verified until" in ctl("status", node=node).stdout


def test_verified_periods_are_checked_in_turn_and_a_finding_expires(node, archive):
    with archiver(node, archive, "--drill-every", "1s") as running:
        running.await_line("drill has passed")
        first, second, third = re.findall(r"backup_index=(\d+) last=(\d+)", running.said())[:3]
        assert first[1] == second[0] and second[1] == third[0]
        rewrite(archive, b"second", b"sec0nd")
        wait_until("the period has had its turn", lambda: finding(node))
        assert node.status()["archive_verified_unix_ms"] < node.status()["backup_unix_ms"]
    wait_until("the period expires", lambda: catch_up(node, archive, "--retain", "1s", "--backup-every", "1s")
               and not finding(node), pause=0.5)


def test_a_drill_that_cannot_run_is_reported(start_node, tmp_path):
    keys = write_keys(tmp_path / "keys", new_key())
    node = start_node({KEY_FILE: keys})
    with archiver(node, tmp_path / "archive"):
        assert "cannot run a restore drill" in wait_until("it is reported", lambda: finding(node))
    with archiver(node, tmp_path / "archive", "--key-file", keys):
        wait_until("a drill passes", lambda: node.status()["archive_verified_unix_ms"] and not finding(node))


def test_a_second_archive_is_refused_and_costs_the_first_no_entries(node, tmp_path):
    first, second, aside = (tmp_path / name for name in ("first", "second", "aside"))
    succeeded(catch_up(node, first))
    for _ in range(5):
        ok(node.command("INCR", "counter"))
    assert f"in {first}," in refusal(ctl("archive", second, node=node))
    first.rename(aside)  # Another machine has nothing at that path.
    assert "another archiver" in refusal(catch_up(node, first))
    ok(node.command("RAFT.CHECKPOINT"))
    assert not finding(node) and "gap" not in succeeded(catch_up(node, aside))
    assert node.status()["archive_location"] == str(aside)

    ok(node.command("RAFT.ARCHIVE", "FORGET"))
    succeeded(catch_up(node, second))
    assert f"in {second}," in refusal(catch_up(node, aside))


def test_one_of_three_archivers_that_start_together_survives(node, tmp_path):
    with contextlib.ExitStack() as stack:
        for name in "abc":
            (tmp_path / name).mkdir()
        started = [stack.enter_context(archiver(node, tmp_path / name / "archive")) for name in "abc"]
        wait_until("two are refused", lambda: [one.process.poll() for one in started].count(1) == 2)
        next(one for one in started if one.process.poll() is None).await_line("drill has passed")
