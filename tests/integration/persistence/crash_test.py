"""Kills a server at random moments under pipelined writes, including during recovery and checkpoints.

After each restart, every acknowledged write must be there. Writes in flight may be missing, but none may be torn or out
of order (testing/load.py). tests/faults/power also takes the page cache away.
"""
import random
import re
import time

import pytest

from testing import paths
from testing.load import Writer
from testing.resp import ok
from testing.server import LOG_ENGINES
from testing.suites import by_depth
from testing.wait import join_all

pytestmark = pytest.mark.probed

LONG = pytest.mark.suite("durability")
LONG_RUNS = [pytest.param(engine, by_depth(25, 50) if engine == "segments" else 10, marks=LONG)
             for engine in LOG_ENGINES]
EXAMPLE_ENGINES = [name for path in sorted(paths.ROOT.glob("examples/*/CMakeLists.txt"))
                   for name in re.findall(r"kiwi_storage_example\((\w+)", path.read_text())]


def one_life(server, writers, chance):
    """Runs the writers against the server until it is killed."""
    for writer in writers:
        writer.start()
    until = time.monotonic() + chance.uniform(0.05, 1.2)
    while time.monotonic() < until:
        if chance.random() < 0.1:
            server.command("BGREWRITEAOF")
        time.sleep(0.02)
    server.kill()
    join_all(writers, 30)


def restart(server, chance):
    """Starts the server again, sometimes after a kill in recovery."""
    if chance.random() < 0.25:
        server.start(wait=False)
        time.sleep(chance.uniform(0.0, 0.15))
        server.kill()
    server.start()


def crash_repeatedly(server, kills, seed):
    """Raises Torn if data are lost."""
    chance = random.Random(seed)
    writers = [Writer(f"w{i}", server, depth=32, seed=seed) for i in range(4)]
    for kill in range(1, kills + 1):
        one_life(server, writers, chance)
        restart(server, chance)
        with server.client() as client:
            for writer in writers:
                writer.check(client)
                if kill % 10 == 0 or kill == kills:
                    writer.check_kept(client)
        writers = [writer.clone() for writer in writers]
    digest = ok(server.command("DEBUG", "DIGEST"))
    server.stop()
    assert server.start().command("DEBUG", "DIGEST") == digest, "a clean restart changed the data"


def options(engine):
    return {"raft.log-engine": engine, "raft.fsync": "always"}


@pytest.mark.parametrize("engine, kills", [("segments", 3), *LONG_RUNS])
@pytest.mark.smoke
def test_kills_lose_no_acknowledged_write(start_node, engine, kills, seed):
    crash_repeatedly(start_node(options(engine)), kills, seed)


@pytest.mark.parametrize("kills", [5, pytest.param(by_depth(10, 80), marks=LONG)])
@pytest.mark.parametrize("engine", EXAMPLE_ENGINES)
def test_an_example_backend_loses_no_acknowledged_write(start_node, engine, kills, seed):
    node = start_node(options(engine), binary=paths.kiwi_server().with_name(f"kiwi-server-{engine}"))
    crash_repeatedly(node, kills, seed)
