"""Runs short forms of `make demo`. Its figures depend on the machine, so the tests check the order of events."""
import contextlib
import os
import pathlib
import re
import runpy

import pytest

from testing import paths
from testing.demo import Demo
from testing.documents import section
from testing.ports import free_ctl_ports
from testing.resp import Client, ok
from testing.wait import wait_until

GUIDE = section(paths.ROOT / "docs" / "guides" / "start.md", "Watch the demo")
SHORT = ("--seconds", "0.2")
EVENTS = [
    r"Open the leader's status page in a browser: http://127\.0\.0\.1:\d+/",
    r"\$ redis-cli -p \d+ rpush sales .*\s+50000",
    r"\$ redis-benchmark .* sort ",
    r"storage_resize_\d:.*cause=high-pressure",
    r"\$ redis-benchmark .* hset ",
    r"name=batch,.*heavy=1",
    r"\$ redis-cli -p \d+ acl setuser batch priority=low\s+OK",
    r"\$ redis-cli -p \d+ fault.inject slow-disk",
    r"set greeting hello\s+TRYAGAIN the circuit breaker",
    r"The breakers have closed",
    r"set greeting hello\s+OK",
    r"\$ redis-cli -p \d+ fault.inject partition",
    r"Node \d has caught up",
    r"\$ kill -9 \d+",
    r"Node \d has replaced node \d as the leader",
    r"Node \d has all ([1-9][\d,]*) acknowledged writes.\nNode \d has all \1 acknowledged writes",
]


def processes_in(folder):
    """Returns the ids of the processes whose working directory is `folder` or lies below it."""
    found = []
    for cwd in pathlib.Path("/proc").glob("[0-9]*/cwd"):
        with contextlib.suppress(OSError):
            if cwd.readlink().is_relative_to(folder.resolve()):
                found.append(int(cwd.parent.name))
    return found


def titles_of_summary(text):
    """Returns the titles of the rows of the last table in `text`."""
    rows = text.rpartition("unanswered\n")[2]
    return re.findall(r"^ *(\S.*?)  .* [\d,]+ +[\d,]+$", rows, re.M)


def test_the_demo_takes_its_steps_in_order_and_leaves_nothing_behind(tmp_path):
    with Demo(tmp_path, *SHORT) as demo:
        assert demo.wait() == 0
    rest = demo.said()
    for event in EVENTS:
        assert (found := re.search(event, rest)), event
        rest = rest[found.end():]
    assert titles_of_summary(demo.said()) == titles_of_summary(GUIDE) != []
    assert processes_in(demo.cwd) == list(demo.cwd.iterdir()) == []


@pytest.mark.parametrize("backend, damage", [("rocksdb", "DEL"),
                                             pytest.param("leveldb", "APPEND !", marks=pytest.mark.slow)])
def test_the_demo_fails_if_an_acknowledged_write_is_missing(tmp_path, backend, damage):
    with Demo(tmp_path, *SHORT, "--backend", backend) as demo:
        demo.await_text("2. An application runs")
        with Client(demo.ports[0]) as client:
            assert client.command("CONFIG", "GET", "storage.backend")[1] == backend.encode()
            # On a busy machine, the application may have given up on any single order, but hardly on all.
            wait_until("there are orders", lambda: client.command("DBSIZE") >= 20)
            orders = client.command("KEYS", "order:*")
            command, *arguments = damage.split()
            client.pipeline([(command, key, *arguments) for key in orders])
        assert demo.wait() == 1
    lacking, = re.findall(r"The demo has failed: node \d lacks (\d+) of [\d,]+ acknowledged writes", demo.said())
    assert 0 < int(lacking) <= len(orders)
    assert processes_in(demo.cwd) == []
    assert len(list(demo.cwd.glob("kiwi-demo-*/node?.log"))) == 3, "the logs of a failure remain"


def test_the_job_tries_again_after_a_breaker_has_refused_it(start_node, tmp_path, monkeypatch, capsys):
    folder = paths.ROOT / "examples" / "demo"
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setenv("PATH", str(paths.reference("redis-cli").parent), prepend=os.pathsep)
    demo = runpy.run_path(folder / "cluster.py") | runpy.run_path(folder / "job.py")
    node = start_node({"runtime.breaker.min-failures": 1, "runtime.breaker.failure-percent": 1})
    with demo["Job"](demo["Node"](1, node.port), tmp_path) as job:
        job.start("sort")
        ok(node.command("CONFIG", "SET", "runtime.breaker.timeout-normal-ms", 1))
        wait_until("the job is refused", lambda: job.run_for(0.1) or "A circuit breaker" in capsys.readouterr().out)
        ok(node.command("CONFIG", "SET", "runtime.breaker.enabled", "no"))
        ok(node.command("LTRIM", "sales", 0, 9))
        before = job.progress()["sort"]
        job.run_until("more SORTs have run than could have waited", lambda: job.progress()["sort"] > before + 200)


@pytest.mark.parametrize("moment", ["cluster create", "sort sales", pytest.param("has opened", marks=pytest.mark.slow)])
def test_ctrl_c_leaves_nothing_behind(tmp_path, moment):
    with Demo(tmp_path, *SHORT) as demo:
        demo.await_text(moment)
        demo.press_ctrl_c()
        assert demo.wait() == 130
    assert "Traceback" not in demo.said()
    assert processes_in(demo.cwd) == list(demo.cwd.iterdir()) == []


def test_the_demo_leaves_another_server_on_its_ports_alone(node, tmp_path):
    with Demo(tmp_path, *SHORT, ports=[*free_ctl_ports(2), node.port]) as demo:
        assert demo.wait() == 1
    assert f"Port {node.port} is in use" in demo.said()
    assert node.command("DBSIZE") == 0
