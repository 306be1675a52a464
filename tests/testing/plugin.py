"""The options, fixtures and hooks that all Python tests share. See tests/README.md."""
import contextlib
import fcntl
import os
import pathlib
import random
import re
import resource
import shutil
import signal
import threading
import zlib

import pytest

from testing import paths
from testing.cluster import STEADY, Cluster
from testing.keys import rotating_keys
from testing.prober import Prober
from testing.server import Reference, Server, Supervisor, tail
from testing.shards import Shards

SUPERVISOR = pytest.StashKey[Supervisor]()
FAILED = pytest.StashKey[bool]()
CELLS = 100
ROTATION_SLICES = 10


def pytest_addoption(parser):
    add = parser.getgroup("kiwi").addoption
    add("--build-dir", type=pathlib.Path, default=paths.build_dir, help="the build to test (default: build)")
    add("--seed", type=int, help="the seed of randomized tests (default: a new one for each test)")
    add("--fail-on-skip", action="store_true", help="treat a skipped test or module as a failure")
    add("--soak", action="store_true", help="run the tests marked soak instead of the others")
    add("--rotation", type=int, help="do not count this slice of the repetitions as slow; any number names a slice")
    add("--repetitions", action="store_true", help="do not count any repetition as slow")
    add("--encrypt", action="store_true", help="encrypt the data of all servers, and keep rotating their keys")
    add("--probe", action="store_true", help="run the prober in all tests, although it disturbs some")
    add("--tls", action="store_true", help="let servers use TLS, for clients and between nodes")
    add("--seconds", type=float, default=60, help="the duration of a soak test that runs by the clock")
    add("--rounds", type=int, default=2, help="the number of failovers in a soak test of client programs")
    add("--megabytes", type=int, default=50, help="the size of the data, in the tests that can vary it")
    add("--keys", type=int, default=100_000, help="the number of keys in the test of an import's pause")
    add("--rate", type=int, default=5000, help="the writes per second in the test of an import's pause")
    add("--suites", type=pathlib.Path, help="the folder of the public test suites of JSON and search")
    add("--cells", type=int, default=CELLS, help="the matrix test runs about this many cells under each condition")
    add("--cell", default="", help="run only the cells of the matrix whose names match this regular expression")


def pytest_configure(config):
    paths.build_dir = config.option.build_dir.resolve()
    Server.tls_by_default = config.option.tls
    # A shell starts background jobs with SIGINT ignored, and nohup ignores SIGHUP. The programs under test would
    # inherit that.
    if threading.current_thread() is threading.main_thread():
        signal.signal(signal.SIGHUP, signal.SIG_DFL)
        signal.signal(signal.SIGINT, signal.default_int_handler)
    # Some tests open more connections than the usual soft limit of 1024 descriptors allows.
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 16384)), hard))


def is_repetition(item):
    """Returns true if a parameter differs from the value that a marker `representative` gives it."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    for marker in item.iter_markers("representative"):
        for name, value in marker.kwargs.items():
            if name not in parameters:
                raise pytest.UsageError(f"{item.nodeid} has no parameter {name}")
            if parameters[name] != value:
                return True
    return False


def mark_repetitions_slow(items, rotation):
    for item in filter(is_repetition, items):
        if rotation is None or (zlib.crc32(item.nodeid.encode()) + rotation) % ROTATION_SLICES != 0:
            item.add_marker(pytest.mark.slow)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if not config.option.repetitions:
        mark_repetitions_slow(items, config.option.rotation)
    unwanted = [item for item in items if bool(item.get_closest_marker("soak")) != config.option.soak]
    config.hook.pytest_deselected(items=unwanted)
    items[:] = [item for item in items if item not in unwanted]
    # Exclusive tests come last, so that the workers drain only once.
    items.sort(key=lambda item: bool(item.get_closest_marker("exclusive")))
    if config.option.soak:
        for item in items:
            item.add_marker(pytest.mark.timeout(0), append=False)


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
    """Shows and keeps the logs of a test that failed, and removes the files of a test that passed."""
    report = (yield).get_result()
    fail_on_skip(item.config, report)
    supervisor = item.stash.get(SUPERVISOR, None)
    if supervisor is None:
        return
    kept = paths.build_dir / "test-logs" / re.sub(r"[^\w.-]+", "-", f"{item.path.stem}.{item.name}").strip("-")
    if report.failed:
        item.stash[FAILED] = True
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
    with rotating_keys(supervisor, monkeypatch) if request.config.option.encrypt else contextlib.nullcontext():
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
    value = request.config.option.seed
    if value is None:
        value = random.SystemRandom().randrange(1 << 31)
    print(f"to replay {request.node.nodeid}, add --seed={value}")
    return value


@pytest.fixture
def chance(seed):
    """A random number generator that starts from `seed`."""
    return random.Random(seed)
