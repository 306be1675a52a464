"""Flips bits in the files of a data directory. The node serves all acknowledged writes, or refuses and names the file.

No checksum can distinguish damage in the last record of the newest log from a crash: it looks like a torn write, and is
cut off (docs/formats.md). So the test ends with marker writes, of which a suffix may be lost.
"""
import itertools
import re
import shutil

import pytest

from testing.resp import RespError
from testing.server import LOG_ENGINES, Server
from testing.suites import slow_except
from testing.wait import wait_until

KEYS = 2000
TAIL = 50
NAMES_THE_DAMAGE = r"\d{6}\.(log|sst|ldb|segment)|MANIFEST|CURRENT|data-label|state/checkpoint|file|offset|index"


def value_of(i):
    return f"value {i} ".encode() * (1 + i % 20)


def fill(server):
    """Writes KEYS keys into a checkpoint, as many into the log after it, and then the markers."""
    with server.client() as client:
        for part in range(2):
            for start in range(0, KEYS, 500):
                replies = client.pipeline([("SET", f"k:{part}:{i}", value_of(i))
                                           for i in range(start, start + 500)])
                assert all(r == "OK" and not isinstance(r, RespError) for r in replies), replies[0]
            if part == 0:
                client.command("BGREWRITEAOF")
                wait_until("the checkpoint is done", lambda: "aof_rewrite_in_progress:0" in
                           client.command("INFO", "persistence").decode())
        for i in range(TAIL):
            assert client.command("SET", f"tail:{i}", value_of(i)) == "OK"


def victims(folder):
    """Returns the files that hold data, without the engines' text logs, locks and option dumps."""
    skip = re.compile(r"(LOG|LOCK|IDENTITY|OPTIONS|kiwi\.)")
    files = [p for p in sorted(folder.rglob("*")) if p.is_file() and not skip.match(p.name)]
    return [p for p in files if p.stat().st_size > 0]


def flip(path, chance):
    raw = bytearray(path.read_bytes())
    used = len(raw.rstrip(b"\0")) or 1  # preallocated zeros hold nothing
    at = chance.randrange(used)
    raw[at] ^= 1 << chance.randrange(8)
    path.write_bytes(raw)
    return at


def check_served(server):
    """Asserts that the server either serves the right data or answers with an error."""
    for part, start in itertools.product(range(2), range(0, KEYS, 500)):
        span = range(start, start + 500)
        values = server.command("MGET", *(f"k:{part}:{i}" for i in span))
        if isinstance(values, RespError):
            return
        assert values == [value_of(i) for i in span]
    markers = server.command("MGET", *(f"tail:{i}" for i in range(TAIL)))
    lost = markers.count(None)
    assert markers == [value_of(i) for i in range(TAIL - lost)] + [None] * lost


@pytest.mark.parametrize("engine", slow_except("segments", LOG_ENGINES))
@pytest.mark.smoke
def test_a_flipped_bit_is_harmless_or_refused(start_node, engine, chance):
    original = start_node({"raft.log-engine": engine, "raft.fsync": "always"})
    fill(original)
    original.kill()
    for _ in range(10):
        copy = Server(original.args)
        shutil.copytree(original.folder, copy.folder, dirs_exist_ok=True)
        victim = chance.choice(victims(copy.folder))
        print(f"flipped a bit of {victim} at offset {flip(victim, chance)}")
        copy.start(wait=False)
        reply = wait_until("the node serves, or reports damage", lambda: copy.check_alive() and re.match(
            r"PONG|LOADING needs-recovery: .*", str(copy.ask("PING"))))[0]
        if reply == "PONG":
            check_served(copy)
        else:
            assert re.search(NAMES_THE_DAMAGE, reply)
        copy.close()
