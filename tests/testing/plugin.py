"""The options, fixtures and hooks that all Python tests share. See tests/README.md."""
import collections
import contextlib
import datetime
import fcntl
import gc
import os
import pathlib
import random
import re
import resource
import shutil
import signal
import threading
import time
import zlib

import pytest

from testing import needs, paths, suites
from testing.cluster import STEADY, Cluster
from testing.disturbance import disturbed
from testing.keys import rotating_keys
from testing.prober import Prober
from testing.server import COLD, UNFETCHED, Reference, Server, Supervisor, tail
from testing.shards import Shards

SUPERVISOR = pytest.StashKey[Supervisor]()
FAILED = pytest.StashKey[bool]()
STARTED = pytest.StashKey[float]()  # The value of processor_seconds() before the test.
CLOCK_OFFSET = pytest.StashKey[float]()  # The value of wall_clock_offset() before the test.
LONG_TEST_SECONDS = 1200


def pytest_addoption(parser):
    add = parser.getgroup("kiwi").addoption
    add("--build-dir", type=pathlib.Path, default=paths.build_dir, help="the build to test (default: build)")
    add("--seed", type=int, help="the seed of randomized tests (default: derived from each test's name)")
    add("--fail-on-skip", action="store_true", help="treat a skipped test or module as a failure")
    add("--suite", default=suites.REGULAR, help="the suites to run, such as regular,slow (default: regular)")
    add("--rotation", type=datetime.date.fromisoformat, help="run only the tenth of the tests that is due on this date")
    add("--depth", choices=["default", "full"], default="default", help="the depth of the suites")
    add("--passed-file", type=pathlib.Path, help="leave out the tests that this file lists, and add those that pass")
    add("--repeat", type=int, default=1, help="run each test this many times; the default seed varies")
    add("--disturb", action="store_true", help="slow the syncs of servers, and freeze them now and then")
    add("--dearest", type=int, default=10, help="show the processor time of this many tests")
    add("--encrypt", action="store_true", help="encrypt the data of all servers, and keep rotating their keys")
    add("--cold", nargs="?", const="fetched", choices=["fetched", "unfetched"],
        help="let servers move every value to their cold store after each entry")
    add("--probe", action="store_true", help="run the prober in all tests, although it disturbs some")
    add("--tls", action="store_true", help="let servers use TLS, for clients and between nodes")
    add("--seconds", type=float, help="the duration of a long test that runs by the clock (default: by depth)")
    add("--rounds", type=int, default=2, help="the number of failovers in a long test of client programs")
    add("--megabytes", type=int, help="the size of the data, in the tests that can vary it")
    add("--keys", type=int, default=100_000, help="the number of keys in the test of an import's pause")
    add("--rate", type=int, default=5000, help="the writes per second in the test of an import's pause")
    add("--public-data", type=pathlib.Path, help="the folder of the public test suites of JSON and search")
    add("--kubeconfig", type=pathlib.Path, help="the disposable cluster on which the suite helm runs")
    add("--cluster-driver", type=pathlib.Path, help="the script that loads images into it and crashes its nodes")
    add("--registry", default="localhost", help="the registry in the names of those images")
    add("--cells", type=int, default=40, help="the matrix test runs about this many cells under each condition")
    add("--cell", default="", help="run only the cells of the matrix whose names match this regular expression")


def pytest_configure(config):
    paths.build_dir = config.option.build_dir.resolve()
    os.environ["PATH"] = f"{paths.ROOT}/.cache/bin:{os.environ['PATH']}"  # The tools of deps/toolchain.sh.
    suites.depth = config.option.depth
    Server.tls_by_default = config.option.tls
    Server.cold_args = {"fetched": COLD, "unfetched": UNFETCHED}.get(config.option.cold, {})
    # A shell starts background jobs with SIGINT ignored, and nohup ignores SIGHUP. The programs under test would
    # inherit that.
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGHUP, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # Some tests open more connections than the usual soft limit of 1024 descriptors allows.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 16384)), hard))


@pytest.hookimpl(trylast=True)
def pytest_generate_tests(metafunc):
    if metafunc.config.option.repeat > 1:
        metafunc.fixturenames.append("repetition")
        metafunc.parametrize("repetition", range(metafunc.config.option.repeat))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    option = config.option
    names = [suites.checked(name) for name in option.suite.split(",")]
    file = option.passed_file
    passed = set(file.read_text().splitlines() if file and file.exists() else ())

    def is_wanted(item):
        lacks_data = "public_data" in item.fixturenames and not option.public_data
        is_due = not option.rotation or suites.is_due(item, option.rotation)
        return suites.is_selected(item, names) and is_due and item.nodeid not in passed and not lacks_data

    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)
    if hasattr(config, "workerinput"):
        # A worker gets runs of consecutive tests, and long tests tend to be neighbours.
        items.sort(key=lambda item: zlib.crc32(item.nodeid.encode()))
    # Exclusive tests come last, so that the workers drain only once.
    items.sort(key=lambda item: bool(item.get_closest_marker("exclusive")))
    unlimited = option.depth == "full" or option.seconds or option.megabytes
    for item in items:
        if suites.suite_of(item) != suites.REGULAR:
            item.add_marker(pytest.mark.timeout(0 if unlimited else LONG_TEST_SECONDS))


def pytest_collection_finish():
    gc.freeze()  # Each full garbage collection would otherwise visit all modules and collected tests.


def wall_clock_offset():
    return time.time() - time.monotonic()


def processor_seconds():
    """Returns the time of this process and of its children that have ended."""
    return sum(os.times()[:4])


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    item.stash[STARTED] = processor_seconds()
    item.stash[CLOCK_OFFSET] = wall_clock_offset()
    random.seed(seed_of(item))
    needs.declared = {need for marker in item.iter_markers("needs") for need in marker.args}
    if missing := " and ".join(sorted(need for need in needs.declared if not needs.is_met(need))):
        item.user_properties.append(("lacks", missing))
        pytest.skip(f"needs {missing}")


def seed_of(item):
    given = item.config.option.seed
    return zlib.crc32(item.nodeid.encode()) >> 1 if given is None else given


def pytest_terminal_summary(terminalreporter, config):
    ended = {report.nodeid: dict(report.user_properties) for reports in terminalreporter.stats.values()
             for report in reports if getattr(report, "when", None) == "teardown"}
    seconds = collections.Counter({test: facts["processor_seconds"] for test, facts in ended.items()})
    if seconds and config.option.dearest:
        terminalreporter.section(f"the dearest tests, of {seconds.total():.0f} processor seconds in all")
    for test, spent in seconds.most_common(config.option.dearest):
        terminalreporter.line(f"{spent:6.1f} s  {test}")
    if left_out := sorted((facts["lacks"], test) for test, facts in ended.items() if "lacks" in facts):
        terminalreporter.section(f"left out on this machine: {len(left_out)}")
        terminalreporter.line("\n".join(f"needs {need}: {test}" for need, test in left_out))


@pytest.hookimpl(hookwrapper=True, tryfirst=True)
def pytest_runtest_protocol(item):
    """Holds a readers-writer lock among the xdist workers. Waiting for it does not count against the timeout."""
    if not hasattr(item.config, "workerinput"):
        yield
        return
    shared = pathlib.Path(item.config.option.basetemp).parent
    with open(shared / "machine.lock", "a+") as machine:
        # The turnstile keeps other tests from overtaking an exclusive test that waits.
        with open(shared / "turnstile.lock", "a+") as turnstile:
            fcntl.lockf(turnstile, fcntl.LOCK_EX)
            fcntl.lockf(machine, fcntl.LOCK_EX if item.get_closest_marker("exclusive") else fcntl.LOCK_SH)
        yield


def fail_on_skip(config, report):
    if config.option.fail_on_skip and report.skipped:
        report.outcome = "failed"
        report.longrepr = f"--fail-on-skip forbids this skip: {report.longrepr}"


@pytest.hookimpl(hookwrapper=True)
def pytest_make_collect_report(collector):
    fail_on_skip(collector.config, (yield).get_result())


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    report = (yield).get_result()
    fail_on_skip(item.config, report)
    if report.failed:
        item.stash[FAILED] = True
        if abs(jump := wall_clock_offset() - item.stash.get(CLOCK_OFFSET, wall_clock_offset())) > 0.1:
            report.sections.append(("wall clock", f"The clock jumped by {jump:+.1f} s during this test. A jump shifts "
                                                  "expiry times, and can end a migration or an import."))
    if report.when == "teardown":
        spent = processor_seconds() - item.stash.get(STARTED, processor_seconds())
        report.user_properties.append(("processor_seconds", spent))
        if item.config.option.passed_file and FAILED not in item.stash:
            with open(item.config.option.passed_file, "a") as passed:
                passed.write(item.nodeid + "\n")
    keep_logs_of_failure(item, report)


def keep_logs_of_failure(item, report):
    """Shows and keeps the logs of a test that failed, and removes the files of a test that passed."""
    supervisor = item.stash.get(SUPERVISOR, None)
    if supervisor is None:
        return
    kept = paths.build_dir / "test-logs" / re.sub(r"[^\w.-]+", "-", f"{item.path.stem}.{item.name}").strip("-")
    if report.failed:
        report.sections += [(str(kept / log.name), tail(log, 20)) for log in supervisor.logs()]
    if report.when != "teardown":
        return
    if FAILED in item.stash:
        shutil.rmtree(kept, ignore_errors=True)
        kept.mkdir(parents=True)
        for log in supervisor.logs():
            shutil.copyfile(log, kept / log.name)
    else:
        shutil.rmtree(supervisor.folder)


@pytest.fixture(autouse=True)
def supervise_servers(request, tmp_path, monkeypatch):
    """Stops every server of the test, and fails on an unexpected exit or a sanitizer report."""
    # Reports go to files, so that they are also found for processes whose output nobody reads.
    for name in ("ASAN_OPTIONS", "TSAN_OPTIONS", "UBSAN_OPTIONS"):
        monkeypatch.setenv(name, f"{os.environ.get(name, '')} log_path={tmp_path}/sanitizer.log")
    supervisor = request.node.stash[SUPERVISOR] = Supervisor(tmp_path)
    with contextlib.ExitStack() as stack:
        if request.config.option.encrypt:
            stack.enter_context(rotating_keys(supervisor, monkeypatch))
        if request.config.option.disturb:
            stack.enter_context(disturbed(supervisor))
        yield
    if failures := supervisor.finish():
        pytest.fail("\n\n".join(failures), pytrace=False)


@pytest.fixture(autouse=True)
def probe_servers(request, supervise_servers):
    """Runs the prober in a test with the marker `probed`, and fails if a report of health contradicts it."""
    marker = request.node.get_closest_marker("probed")
    if not (marker or request.config.option.probe):
        yield
        return
    prober = Prober.current = Prober(request.node.stash[SUPERVISOR].servers, **(marker.kwargs if marker else {}))
    yield
    Prober.current = None
    if failures := prober.finish():
        pytest.fail("\n".join(failures), pytrace=False)


@pytest.fixture
def start_node():
    """A function that takes the arguments of Server and returns a running server."""
    return lambda *args, **kwargs: Server(*args, **kwargs).start()


@pytest.fixture
def start_cluster():
    """A function that takes the arguments of Cluster and returns a running cluster."""
    return lambda *args, **kwargs: Cluster(*args, **kwargs).start()


@pytest.fixture
def start_shards():
    """A function that takes the arguments of Shards and returns a running sharded cluster."""
    return lambda *args, **kwargs: Shards(*args, **kwargs).start()


@pytest.fixture
def start_reference():
    """A function that takes the arguments of Reference and returns a running valkey-server."""
    return lambda *args, **kwargs: Reference(*args, **kwargs).start()


@pytest.fixture
def node(start_node):
    """A standalone server with default options."""
    return start_node()


@pytest.fixture
def client(node):
    """A connection to `node`."""
    with node.client() as connection:
        yield connection


@pytest.fixture
def cluster(start_cluster):
    """Three nodes that keep their leader on a busy machine."""
    return start_cluster(STEADY)


@pytest.fixture
def reference(start_reference):
    """The valkey-server to compare with."""
    return start_reference()


@pytest.fixture
def seed(request):
    """The seed of a randomized test. A failure shows how to replay it."""
    value = seed_of(request.node)
    print(f"to replay {request.node.nodeid}, add --seed={value}")
    return value


@pytest.fixture
def chance(seed):
    """A random number generator that starts from `seed`."""
    return random.Random(seed)


@pytest.fixture
def public_data(pytestconfig):
    """The folder of --public-data. Without that option, the test is not selected."""
    return pytestconfig.option.public_data
