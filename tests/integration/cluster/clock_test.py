#!/usr/bin/env python3
"""Wall clocks that are wrong for a while: times to live go on, absolute times mean the corrected clock."""
import random
import sys
import time

from cluster_group import Group
from resp import RespError, encode
from server import Server, wait_until
from stories import run_stories

DAY_MS = 86_400_000
FAULTS = {"fault.enabled": "yes", "fault.file-layer": "no"}


def set_clock(client, ahead_ms):
    reply = client.command("FAULT.INJECT", "clock-skew", ahead_ms)
    assert not isinstance(reply, RespError), reply


def expiry_works(client, ahead_ms=0):
    """Both kinds of expiry, on a server whose wall clock is so much ahead of this test's."""
    now_s = lambda: time.time() + ahead_ms / 1000
    assert client.command("SET", "lock", "me", "PX", 300) == "OK"
    assert 0 <= client.command("PTTL", "lock") <= 300
    wait_until("the lock expires", lambda: client.command("GET", "lock") is None, 20)
    at_s = int(now_s()) + 3600
    assert client.command("SET", "session", "x", "EXAT", at_s) == "OK"
    assert client.command("EXPIRETIME", "session") == at_s
    assert client.command("GET", "session") == b"x"
    assert 3000 < client.command("TTL", "session") <= 3601
    seconds, _ = client.command("TIME")
    assert abs(int(seconds) - now_s()) < 600, seconds
    at_ms = int(now_s() * 1000) + 300
    assert client.command("SET", "soon", "x", "PXAT", at_ms) == "OK"
    wait_until("it expires", lambda: client.command("EXISTS", "soon") == 0, 20)


def one_write_while_the_clock_was_ahead(binary):
    for days in (1, -1):
        with Server(binary, FAULTS) as server:
            with server.client() as client:
                client.command("SET", "lives", "v", "PX", 2 * DAY_MS)
                set_clock(client, days * DAY_MS)
                client.command("SET", "anything", 1)
                expiry_works(client, days * DAY_MS)
                set_clock(client, 0)
                expiry_works(client)
                assert client.command("PTTL", "lives") > 1.9 * DAY_MS, "setting the clock cost it time"


def a_restart_with_the_clock_set_right(binary):
    with Server(binary, FAULTS) as server:
        with server.client() as client:
            set_clock(client, DAY_MS)
            client.command("SET", "anything", 1)
        assert server.stop() == 0
        server.start()
        with server.client() as client:
            expiry_works(client)


def an_idle_server_learns_that_its_clock_was_set(binary):
    """Else a restart would take the difference for time that has passed."""
    with Server(binary, FAULTS) as server:
        with server.client() as client:
            set_clock(client, -DAY_MS)
            client.command("SET", "lives", "v", "PX", DAY_MS // 2)
            set_clock(client, 0)
            wait_until("it says what time it is",
                       lambda: abs(int(client.command("TIME")[0]) - time.time()) < 600, 20)
        server.kill()
        server.start()
        with server.client() as client:
            assert client.command("GET", "lives") == b"v"


def leaders_whose_clocks_differ(binary):
    with Group(binary, FAULTS) as group:
        leader = group.leader()
        with leader.client() as client:
            set_clock(client, DAY_MS)
            client.command("SET", "lives", "v", "PX", DAY_MS // 2)
            expiry_works(client, DAY_MS)
        leader.kill()
        with group.leader(other_than=leader).client() as client:
            wait_until("the new leader takes writes", lambda: client.command("SET", "anything", 2) == "OK")
            expiry_works(client)
            assert client.command("PTTL", "lives") > 0.4 * DAY_MS


def expired_keys_stay_gone_while_the_leader_changes(binary):
    """No entry tells the time between the key's end and the reads: they have it deleted, and the next leader may have to."""
    chance, end = random.Random(), time.monotonic() + 10
    with Group(binary) as group:
        group.leader()
        admins = [server.client() for server in group.servers]
        readers = [server.client() for server in group.servers for _ in range(8)]
        keys = [f"key:{i}" for i in range(len(readers))]
        while time.monotonic() < end:
            if set(readers[0].pipeline([("SET", key, "v", "PX", 5) for key in keys])) != {"OK"}:
                continue
            time.sleep(0.025)  # longer than they live, by any leader's clock
            for admin in admins:
                admin.send(encode("RAFT.TRANSFER_LEADER"))
            time.sleep(chance.uniform(0, 0.02))  # at any moment of the change
            for reader, key in zip(readers, keys):
                reader.send(encode("GET", key))
            replies = [reader.read() for reader in readers]
            assert b"v" not in replies, replies
            for admin in admins:
                admin.read()


if __name__ == "__main__":
    sys.exit(run_stories([one_write_while_the_clock_was_ahead, a_restart_with_the_clock_set_right,
                          an_idle_server_learns_that_its_clock_was_set, leaders_whose_clocks_differ,
                          expired_keys_stay_gone_while_the_leader_changes], __doc__))
