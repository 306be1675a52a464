"""The harness turns a run red for every kind of failure that it promises to notice."""
import datetime
import os
import re
import subprocess
import sys
import types
from xml.etree import ElementTree

import pytest

from testing import paths, suites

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

TESTS_OF_SUITES = '''
import pytest

def test_quick(): pass

@pytest.mark.slow
def test_slow(): pass

@pytest.mark.slow
@pytest.mark.suite("stress")
def test_long(): pass

@pytest.mark.suite("stress", full=True)
def test_full(): pass
'''

NEEDY_TESTS = '''
import pytest
from testing import needs

needs.PROBES["fuse"] = lambda: False

@pytest.mark.needs("fuse")
def test_declared(): assert False

def test_forgotten(): needs.assert_declared("fuse")
'''

DISTURBED_TEST = '''
import pathlib
from testing.wait import wait_until

def test_one(node):
    process = pathlib.Path(f"/proc/{node.process.pid}")
    assert "slow_sync" in (process / "maps").read_text()
    wait_until("the node is frozen", lambda: "(stopped)" in (process / "status").read_text())
    assert node.command("SET", "a", 1) == "OK"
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


@pytest.mark.parametrize("arguments, expected", [("--suite=regular", ["quick"]), ("--suite=slow", ["slow"]),
                                                 ("--suite=stress", ["long"]),
                                                 ("--suite=stress --depth=full", ["long", "full"])])
def test_each_test_belongs_to_one_suite(run_pytest, arguments, expected):
    assert re.findall(r"::test_(\w+)", run_pytest(TESTS_OF_SUITES, "--co", "-q", *arguments.split()).stdout) == expected


def test_each_test_is_due_once_in_ten_days():
    tests = [types.SimpleNamespace(nodeid=f"test_one[{number}]") for number in range(100)]
    days = [[test.nodeid for test in tests if suites.is_due(test, datetime.date(2027, 3, day))] for day in range(5, 15)]
    assert sorted(sum(days, [])) == sorted(test.nodeid for test in tests) and max(map(len, days)) < 20


def test_an_unknown_suite_fails_every_run(run_pytest):
    result = run_pytest(TESTS_OF_SUITES.replace("stress", "typo"), "--suite=regular")
    assert result.returncode == pytest.ExitCode.USAGE_ERROR and "typo" in result.stderr, result


def test_an_unmet_need_is_named_and_a_forgotten_one_fails(run_pytest):
    output = run_pytest(NEEDY_TESTS).stdout
    assert "needs fuse: planted_test.py::test_declared" in output and "1 failed, 1 skipped" in output


def test_seeds_are_fixed_and_a_rerun_takes_only_the_failures(run_pytest):
    source = "def test_one(seed, request): assert request.node.name == 'test_one[1]'"
    first, second = (re.findall(r"--seed=(\d+)", run_pytest(source, "-s", "--repeat=3", "--passed-file=passed").stdout)
                     for _ in range(2))
    assert len(set(first)) == 3 and second == first[::2]


def test_a_disturbed_server_is_frozen_and_continues(run_pytest, tmp_path):
    (tmp_path / "tests").symlink_to(paths.build_dir / "tests")
    result = run_pytest(DISTURBED_TEST, "--disturb")
    assert result.returncode == pytest.ExitCode.OK, result
