"""A full disk and a failing fsync under load, injected into the real files and into the file layer.

No acknowledged write is lost, and no refused write appears (load.py checks both). Reads continue, the error is clear,
and writes resume when the disk recovers.
"""
import random
import re
import time

import pytest

from testing.load import Writer
from testing.server import FAULTS, LOG_ENGINES, REAL_FAULTS, REPORT_UNKNOWN
from testing.suites import slow_except
from testing.wait import join_all, wait_until

pytestmark = pytest.mark.probed

REFUSED = r"^(MISCONF|UNKNOWN|EXECABORT)"


@pytest.fixture(params=[pytest.param(REAL_FAULTS, id="real"), pytest.param(FAULTS, id="layer")])
def faults(request):
    return request.param


@pytest.fixture(params=LOG_ENGINES)
def node(request, start_node, faults):
    return start_node({"raft.log-engine": request.param, "raft.fsync": "always", **faults, **REPORT_UNKNOWN})


@pytest.fixture
def writers(node, seed):
    return [Writer(f"w{i}", node, depth=8, seed=seed) for i in range(3)]


def refusal(node):
    """Returns the definite error. A write that is in flight when the fault begins may get UNKNOWN first."""
    text = write_state(node)
    assert text == "OK" or re.search(REFUSED, text), text
    return text if text.startswith("MISCONF") else ""


def inject(node, fault, value):
    with node.client() as client:
        reply = client.command("FAULT.DISK", fault, value)
        assert reply == "OK", f"FAULT.DISK {fault} {value}: {reply}"


def write_state(node):
    """Returns the reply to one SET. The value is large, so that the space reserved by the log is soon full."""
    with node.client() as client:
        return str(client.command("SET", "probe", random.randbytes(500_000)))


def reads_continue(node):
    with node.client(timeout=5) as client:
        reply = client.command("GET", "kept")
        assert reply == b"from before", f"a read during the fault: {reply!r}"


@pytest.mark.parametrize("begin, end", [pytest.param(("space-left", 50000), ("space-left", "off"), id="full"),
                                        pytest.param(("fail-all-syncs", 1), ("clear", ""), id="failing-syncs")])
@pytest.mark.parametrize("node", slow_except("segments", LOG_ENGINES), indirect=True)
@pytest.mark.smoke
def test_a_disk_fault_refuses_writes_and_loses_none(node, writers, begin, end):
    with node.client() as client:
        assert client.command("SET", "kept", "from before") == "OK"
    for writer in writers:
        writer.tolerate = REFUSED
        writer.start()
    wait_until("the load runs", lambda: all(w.acked > 200 for w in writers))
    inject(node, *begin)
    text = wait_until("writes are refused", lambda: refusal(node), 20, 0.005)
    assert len(text) > 30, f"not a clear error: {text}"
    for _ in range(20):
        reads_continue(node)
    inject(node, *end)
    wait_until("writes are taken again", lambda: write_state(node) == "OK", 20, 0.05)
    mark = [w.acked for w in writers]
    wait_until("the load continues", lambda: all(w.acked > m + 500 for w, m in zip(writers, mark)))
    node.kill()
    join_all(writers, 30)
    node.start()
    with node.client() as client:
        for writer in writers:
            writer.check(client)
    refused = sum(len(w.skipped) for w in writers)
    assert refused > 0, "no writer saw the fault"


@pytest.mark.slow
def test_a_single_failed_sync_loses_no_write(node, writers):
    """The node recovers from a single failure by itself, and does not acknowledge the writes of the failed sync."""
    for writer in writers:
        writer.tolerate = REFUSED
        writer.start()
    wait_until("the load runs", lambda: all(w.acked > 200 for w in writers))
    for _ in range(5):
        inject(node, "fail-sync", 2)
        time.sleep(0.3)
        wait_until("writes are taken again", lambda: write_state(node) == "OK", 20, 0.02)
    node.kill()
    join_all(writers, 30)
    node.start()
    with node.client() as client:
        for writer in writers:
            writer.check(client)
