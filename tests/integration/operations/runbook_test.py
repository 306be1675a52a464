"""Runs the procedures of operate.md, backup.md and recover.md one by one, and compares what their commands show."""
import re

import pytest

from testing import paths
from testing.cluster import wait_state
from testing.runbook import BACKUP, OPERATE, RECOVER, Machines, Page, example_conf, follow, procedure
from testing.wait import wait_until

EXAMPLE, QUORUM_LOSS, FULL_DISK, RESTORE = "Example cluster", "Quorum loss", "Full disk", "Restore from a backup"
SECTIONS = [(OPERATE, EXAMPLE), (OPERATE, "Restart a node"), (OPERATE, "Add a node"), (OPERATE, "Remove a node"),
            (OPERATE, "Replace a node"), (BACKUP, "Take a backup"), (OPERATE, FULL_DISK), (OPERATE, "Slow disk"),
            (RECOVER, QUORUM_LOSS), (BACKUP, RESTORE), (OPERATE, "Change a node's address")]
STEPS = [step for page, title in SECTIONS for step in procedure(page, title)]


def prepare(machines, section):
    """Creates the situation that a section of the page assumes."""
    key = f"before {section}"
    machines.ask(1, "SET", key, "yes")  # the cluster serves between all procedures
    wait_until("a new voter has opened to clients", lambda: machines.servers[3].ask("GET", key) == b"yes")
    if section == QUORUM_LOSS:
        machines.servers[1].kill()
        machines.servers[2].kill()
    if section == FULL_DISK:
        machines.ask(2, "FAULT.INJECT", "disk-full")
        # The log continues in its existing files.
        wait_until("the log is full", lambda: machines.ask(1, "SET", "fills", "x" * 1_000_000)
                   and "storage-failed" in machines.servers[2].conditions())


def test_the_runbook_shows_what_its_commands_print(tmp_path):
    machines = Machines(tmp_path, example_conf())
    before = EXAMPLE  # That section creates the cluster.
    for machine in (1, 2, 3):
        machines.start(machine)
    for machine in (1, 2, 3):
        wait_state(machines.servers[machine], "uninitialized")
    for section, machine, command, shown in STEPS:
        if section != before:
            print(f"--- {section}", flush=True)
            prepare(machines, section)
            if section == RESTORE:
                wait_until("a rejoined node has the survivor's data",
                           lambda: machines.servers[2].ask("GET", "before Quorum loss") == b"yes")
            before = section
        follow(machines, section, machine, command, shown)
        if command.startswith("df "):
            machines.ask(2, "FAULT.CLEAR")  # the operator frees space
    assert machines.ask(1, "GET", "before Take a backup") == b"yes"
    assert machines.ask(3, "GET", "before Slow disk") is None, "that was after the backup"


@pytest.mark.static
def test_every_procedure_is_run():
    """upgrade_test.py, archive_test.py, poison_test.py and salvage_test.py run those that SECTIONS lacks."""
    found = {(page, step[0]) for page in (OPERATE, BACKUP, RECOVER) for step in Page(page.read_text(), depth=3).steps}
    assert {title for _, title in found - set(SECTIONS)} == {
        "Prepare an upgrade", "Rolling upgrade", "Roll back", "Finalize the upgrade", "Blue-green upgrade",
        "Start the archiver", "Undo a command", "Skip the record manually", "Lift a ban",
        "1. Stop the nodes and copy their data", "2. Choose the newest data", "3. Drop the key",
        "4. Restore the result"}


@pytest.mark.static
def test_no_page_skips_a_confirmation():
    """An operator pastes commands, and would never see the plan of one with --yes."""
    pages = [paths.ROOT / "README.md", *paths.ROOT.glob("docs/**/*.md")]
    assert [line for page in pages for line in re.findall(r"kiwi-ctl [^`\n]*(?:--yes| -y)\b", page.read_text())] == []
