"""DEBUG RELOAD replaces the keyspace of a running node. ThreadSanitizer checks that it excludes the applier."""
import threading

import pytest

from testing.resp import ok
from testing.wait import join_all

pytestmark = pytest.mark.smoke


def test_a_reload_beside_the_applier_loses_nothing(node, client):
    done = threading.Event()

    def write():
        """Keeps the applier at work with entries that change no key, so that a reload can succeed."""
        with node.client() as writer:
            while not done.wait(0.001):
                assert writer.command("SET", "n", 0, "NX") is None

    ok(client.command("SET", "n", 0))
    thread = threading.Thread(target=write)
    thread.start()
    try:
        for count in range(1, 11):
            ok(client.command("DEBUG", "RELOAD"))
            assert client.command("INCR", "n") == count
    finally:
        done.set()
        join_all([thread])
