"""The harness turns a run red for every kind of failure that it promises to notice."""
import os
import re
import subprocess
import sys
from xml.etree import ElementTree

import pytest

from testing import paths

PLANTED_FAILURES = '''
import contextlib, os, threading
from testing.server import Server

def die(node):
    node.process.kill()
    node.process.wait()

def test_clean(node):
    node.kill()
    node.start().stop()
    node.start(wait=False)

def test_exit(node):
    node.ask("SHUTDOWN")
    node.process.wait()

def test_dead_before_kill(node):
    die(node)
    node.kill()

def test_dead_before_restart(node):
    die(node)
    with contextlib.suppress(Exception):
        node.start()
    node.start()

def test_crash_at_shutdown():
    server = Server()
    script = """trap 'kill $!; wait; exit 134' TERM; "$@" & wait"""
    server.start(command=["sh", "-c", script, "sh", *server.command_line()])

def test_report_in_log(node):
    with open(node.log, "a") as log:
        log.write("a.cc:1:2: runtime error: signed integer overflow")

def test_report_of_another_process():
    with open(os.environ["ASAN_OPTIONS"].rpartition("log_path=")[2] + ".7", "w") as log:
        log.write("==7==ERROR: AddressSanitizer: heap-use-after-free")

def test_thread():
    thread = threading.Thread(target=lambda: 1 / 0)
    thread.start()
    thread.join()
'''

OVERLAPPING_TESTS = '''
import pathlib, time, pytest

@pytest.mark.parametrize("name", ["a", "b", "c", pytest.param("alone", marks=pytest.mark.exclusive)])
def test_overlap(name):
    mine = pathlib.Path(name + ".running")
    mine.touch()
    time.sleep(0.2)
    running = {path.stem for path in pathlib.Path().glob("*.running")}
    mine.unlink()
    assert "alone" not in running or running == {"alone"}
'''

REPEATED_TEST = '''
import pytest

@pytest.mark.representative(size=7)
@pytest.mark.parametrize("size", range(100))
def test_one(size):
    pass
'''


@pytest.fixture
def run_pytest(tmp_path):
    """A function that runs the given tests with the project's configuration and tmp_path as the build folder."""
    (tmp_path / "src").symlink_to(paths.kiwi_server().parent)

    def run(source, *arguments):
        (tmp_path / "planted_test.py").write_text(source)
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-c", paths.ROOT / "pyproject.toml", "-p", "testing.plugin",
             f"--rootdir={tmp_path}", "--build-dir=.", "--basetemp=temp", "planted_test.py", *arguments],
            cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(paths.ROOT / "tests"), "PYTEST_ADDOPTS": ""},
            capture_output=True, text=True, check=False)
    return run


def test_planted_failures_are_reported_and_their_logs_kept(run_pytest, tmp_path):
    result = run_pytest(PLANTED_FAILURES, "--junitxml=results.xml")
    assert result.returncode == pytest.ExitCode.TESTS_FAILED, result
    cases = ElementTree.parse(tmp_path / "results.xml").iter("testcase")
    problems = {case.get("name"): "".join(case.itertext()) for case in cases}
    assert problems["test_clean"] == ""
    assert "exited unexpectedly with 0" in problems["test_exit"]
    assert "exited unexpectedly with -9" in problems["test_dead_before_kill"]
    assert "exited unexpectedly with -9" in problems["test_dead_before_restart"]
    assert "exited unexpectedly with 134" in problems["test_crash_at_shutdown"]
    assert "signed integer overflow" in problems["test_report_in_log"]
    assert "heap-use-after-free" in problems["test_report_of_another_process"]
    assert "ZeroDivisionError" in problems["test_thread"]

    [log] = (tmp_path / "test-logs" / "planted_test.test_exit").iterdir()
    assert str(log) in result.stdout and log.read_text().splitlines()[-1] in result.stdout
    assert not (tmp_path / "test-logs" / "planted_test.test_clean").exists()


def test_a_selection_that_matches_nothing_fails(run_pytest):
    result = run_pytest("def test_one(): pass", "-n", "1", "-k", "typo")
    assert result.returncode == pytest.ExitCode.NO_TESTS_COLLECTED, result


def test_an_unknown_marker_fails(run_pytest):
    result = run_pytest("import pytest\n@pytest.mark.slwo\ndef test_one(): pass")
    assert result.returncode == pytest.ExitCode.INTERRUPTED and "slwo" in result.stdout, result


@pytest.mark.parametrize("source", ["def test_one(): pytest.skip('planted reason')",
                                    "pytest.skip('planted reason', allow_module_level=True)"], ids=["test", "module"])
def test_a_skip_fails_on_request(run_pytest, source):
    result = run_pytest(f"import pytest\n{source}", "--fail-on-skip", "--continue-on-collection-errors")
    assert result.returncode == pytest.ExitCode.TESTS_FAILED and "planted reason" in result.stdout, result


def test_an_exclusive_test_runs_alone(run_pytest):
    result = run_pytest(OVERLAPPING_TESTS, "-n", "2")
    assert result.returncode == pytest.ExitCode.OK, result


def test_repetitions_are_slow_except_for_the_slice_of_a_rotation(run_pytest):
    def selected(*arguments):
        result = run_pytest(REPEATED_TEST, "--collect-only", "-q", "-m", "not slow", *arguments)
        return set(re.findall(r"test_one\[(\d+)]", result.stdout))
    assert selected() == {"7"}
    first, second = selected("--rotation=1870"), selected("--rotation=1871")
    assert first & second == {"7"} and len(first) > 1 and len(second) > 1
