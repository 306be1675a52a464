"""Runs the recipe for cache-aside in docs/guides/cache.md on three nodes, with redis-py."""
import concurrent.futures
import functools
import re
import threading

import pytest
import redis

from testing import paths
from testing.resp import TIMEOUT_SECONDS

GUIDE = paths.ROOT / "docs" / "guides" / "cache.md"
# The recipe answers every error with a load, so an election on a busy machine must cause none.
OPTIONS = {"storage.backend": "memory", "raft.leader-wait-ms": 60_000}
MISSERS = 12


@pytest.fixture
def fetch():
    names = {}
    exec(re.search(r"```python\n(.*?)```", GUIDE.read_text(), re.S)[1], names)
    return functools.partial(names["fetch"], token_ms=TIMEOUT_SECONDS * 1000)


@pytest.fixture
def caches(start_cluster):
    return [redis.Redis(port=node.port, socket_timeout=TIMEOUT_SECONDS) for node in start_cluster(OPTIONS).servers]


def test_one_of_many_clients_that_miss_loads_the_value(fetch, caches):
    all_have_missed, loads = threading.Barrier(MISSERS, timeout=TIMEOUT_SECONDS), []

    class Misser(redis.Redis):
        def get(self, key):
            if (found := super().get(key)) is None:
                all_have_missed.wait()
            return found

    def read(i):
        cache = Misser(connection_pool=caches[i % len(caches)].connection_pool)
        return fetch(cache, "key", lambda: loads.append(i) or b"value")

    with concurrent.futures.ThreadPoolExecutor(MISSERS) as pool:
        assert list(pool.map(read, range(MISSERS))) == [b"value"] * MISSERS
    assert len(loads) == 1


def test_a_fill_that_raced_with_an_invalidation_is_refused(fetch, caches):
    slow, writer, other = caches

    def load_old():
        writer.delete("key")
        assert fetch(other, "key", lambda: b"new") == b"new"
        return b"old"

    assert fetch(slow, "key", load_old) == b"old"
    assert other.get("key") == b"new"


def test_the_token_of_a_crashed_loader_expires(fetch, caches):
    with pytest.raises(ZeroDivisionError):
        fetch(caches[0], "key", lambda: 1 / 0, token_ms=200)
    assert fetch(caches[1], "key", lambda: b"value") == b"value"
    assert caches[2].get("key") == b"value"


def test_without_quorum_the_value_comes_from_the_database(fetch, start_cluster):
    survivor, *others = start_cluster(OPTIONS | {"raft.leader-wait-ms": 100}).servers
    for node in others:
        node.kill()
    assert fetch(redis.Redis(port=survivor.port), "key", lambda: b"value") == b"value"
