"""Keeps `make verify SUITE=endurance/scale DEPTH=full` working, with a few megabytes."""
import contextlib
import os
import pathlib
import signal
import subprocess
import sys

import pytest

from faults.scale.run import LAYOUTS
from testing import paths
from testing.wait import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.needs("root")]


def processes_that_use(scratch):
    """Returns the ids of the processes whose TMPDIR is in `scratch`, which all descendants of a run inherit."""
    found = []
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"TMPDIR={scratch}".encode() in (process / "environ").read_bytes():
                found.append(int(process.name))
    return found


@pytest.fixture
def scratch(tmp_path):
    folder = tmp_path / "scratch"
    folder.mkdir()
    return folder


@pytest.fixture
def start_run(tmp_path, scratch):
    """A function that starts a run with these arguments. None of its processes may outlive it."""
    runs = []

    def start(*words, program=("-m", "faults.scale.run")):
        command = [sys.executable, *program, "--large-key=2", f"--build-dir={paths.build_dir}",
                   f"--output={tmp_path / 'output'}", *words]
        env = os.environ | {"TMPDIR": str(scratch), "PYTHONPATH": str(paths.ROOT / "tests")}
        runs.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=env))
        return runs[-1]
    yield start
    for run in runs:
        run.kill()
        run.communicate()
    wait_until("all processes of the run have ended", lambda: not processes_that_use(scratch))


def results(run):
    """Waits for the end of the run, and returns the result of each step by its name."""
    rows = [line.strip("| \n").split(" | ") for line in run.stdout][2:]
    run.wait()
    return {row[1]: row[-1] for row in rows}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_every_step_passes(start_run, scratch, layout):
    run = start_run(f"{layout}=8")
    assert results(run) == dict.fromkeys(LAYOUTS[layout].steps, "ok")
    assert run.returncode == 0
    assert not list(scratch.iterdir())


@pytest.mark.parametrize("damage, reason", [
    ("'FLUSHALL'", "has lost the acknowledged write"),
    ("'DEL', '{00000009}:01000'", "keys instead of"),
    ("'HSET', 'large', '{00000001}:01000', 'other'", "differs in batch 1"),
])
def test_damaged_data_fails_the_step(start_run, damage, reason):
    program = f"""from faults.scale import run
run.SAMPLE = 1
run.SINGLE_STEPS["restart"] = lambda self: self.deployment.nodes[0].command({damage})
raise SystemExit(run.main())"""
    run = start_run("single=4", program=("-c", program))
    fill, restart, *others = results(run).values()
    assert fill == "ok" and restart.startswith("**failed**") and reason in restart
    assert set(others) == {"not run"}
    assert run.returncode == 1


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL], ids=lambda number: number.name)
def test_an_interrupted_run_cleans_up(start_run, scratch, number):
    run = start_run("cluster=4")
    assert any("| fill |" in line for line in run.stdout)
    assert len(processes_that_use(scratch)) > 1
    run.send_signal(number)
    assert run.wait() != 0
    assert number == signal.SIGKILL or not list(scratch.iterdir())
