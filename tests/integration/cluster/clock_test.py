"""While a wall clock is wrong, times to live keep running. Absolute times refer to the corrected clock."""
import time

import pytest

from testing.cluster import STEADY, wait_equal
from testing.ctl import ctl, succeeded
from testing.leader_changes import depose
from testing.resp import RespError, encode, ok
from testing.suites import slow, smoke
from testing.wait import wait_until

DAY_MS = 86_400_000
CLOCK_FAULTS = {"fault.enabled": "yes", "fault.file-layer": "no"}


def set_clock(client, ahead_ms):
    reply = client.command("FAULT.INJECT", "clock-skew", ahead_ms)
    assert not isinstance(reply, RespError), reply


def expiry_works(client, ahead_ms=0):
    """Checks relative and absolute expiry on a server whose wall clock is ahead of the test's."""
    def now_s():
        return time.time() + ahead_ms / 1000
    *_, (stored, left_ms) = client.pipeline([("MULTI",), ("SET", "lock", "me", "PX", 300), ("PTTL", "lock"), ("EXEC",)])
    assert stored == "OK" and 0 <= left_ms <= 300
    wait_until("the lock expires", lambda: client.command("GET", "lock") is None)
    at_s = int(now_s()) + 3600
    assert client.command("SET", "session", "x", "EXAT", at_s) == "OK"
    assert client.command("EXPIRETIME", "session") == at_s
    assert client.command("GET", "session") == b"x"
    assert 3000 < client.command("TTL", "session") <= 3601
    seconds, _ = client.command("TIME")
    assert abs(int(seconds) - now_s()) < 600, seconds
    at_ms = int(now_s() * 1000) + 300
    assert client.command("SET", "soon", "x", "PXAT", at_ms) == "OK"
    wait_until("it expires", lambda: client.command("EXISTS", "soon") == 0)


def test_entries_that_were_delivered_in_the_future_can_be_claimed(start_node):
    source, target = start_node(CLOCK_FAULTS), start_node()
    set_clock(source, DAY_MS)
    with source.client() as client:
        *_, dump = client.pipeline([("XADD", "x", "1-1", "f", "v"), ("XGROUP", "CREATE", "x", "g", 0),
                                    ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">"), ("DUMP", "x")])
    for key in "xy":
        ok(target.command("RESTORE", key, 0, dump))
    assert target.command("XPENDING", "x", "g", "-", "+", 1) == [[b"1-1", b"c", 0, 1]]
    assert target.command("XCLAIM", "x", "g", "d", 1, "1-1", "JUSTID") == []
    assert target.command("XCLAIM", "x", "g", "d", 0, "1-1", "JUSTID") == [b"1-1"]
    assert target.command("XAUTOCLAIM", "y", "g", "d", 0, "-", "JUSTID")[1] == [b"1-1"]


@pytest.mark.parametrize("days", [1, -1])
def test_expiry_works_after_the_clock_is_corrected(days, start_node):
    node = start_node(CLOCK_FAULTS)
    with node.client() as client:
        client.command("SET", "lives", "v", "PX", 2 * DAY_MS)
        set_clock(client, days * DAY_MS)
        client.command("SET", "anything", 1)
        expiry_works(client, days * DAY_MS)
        set_clock(client, 0)
        expiry_works(client)
        assert client.command("PTTL", "lives") > 1.9 * DAY_MS, "setting the clock cost it time"


def test_expiry_works_after_a_restart_with_a_corrected_clock(start_node):
    node = start_node(CLOCK_FAULTS)
    with node.client() as client:
        set_clock(client, DAY_MS)
        client.command("SET", "anything", 1)
    node.stop()
    node.start()
    with node.client() as client:
        expiry_works(client)


def test_a_restarted_leader_continues_the_clock_of_its_voter(start_cluster):
    cluster = start_cluster(CLOCK_FAULTS | {"raft.election-timeout-min-ms": 3000})
    leader, (restarted, survivor) = cluster.leader(), cluster.followers()
    ok(leader.command("SET", "lock", "held", "EX", 3600))
    wait_equal(cluster.servers)
    # The partition lasts until the clock is wrong, and the short timeout decides who wins the election.
    survivor.command("FAULT.INJECT", "partition")
    leader.kill()
    restarted.kill()
    restarted.args["raft.election-timeout-min-ms"] = 200
    restarted.start(wait=False)
    wait_until("the clock is wrong", lambda: isinstance(restarted.ask("FAULT.INJECT", "clock-skew", DAY_MS), int))
    wait_until("the survivor knows no leader", lambda: survivor.status()["role"] not in ("follower", "leader"))
    survivor.command("FAULT.CLEAR")
    wait_until("the nodes serve", lambda: survivor.ask("SET", "other", 1) == "OK")
    assert survivor.command("GET", "lock") == b"held"


def test_an_idle_server_learns_that_its_clock_was_set(start_node):
    """Otherwise a restart would count the correction as elapsed time."""
    node = start_node(CLOCK_FAULTS)
    with node.client() as client:
        set_clock(client, -DAY_MS)
        client.command("SET", "lives", "v", "PX", DAY_MS // 2)
        set_clock(client, 0)
        wait_until("it says what time it is",
                   lambda: abs(int(client.command("TIME")[0]) - time.time()) < 600, 20)
    node.kill()
    node.start()
    with node.client() as client:
        assert client.command("GET", "lives") == b"v"


def test_a_recovery_keeps_a_correction_that_came_after_the_checkpoint(start_node):
    node = start_node(CLOCK_FAULTS)
    with node.client() as client:
        set_clock(client, -DAY_MS)
        ok(client.command("SET", "anything", 1))
        ok(client.command("RAFT.CHECKPOINT"))
        set_clock(client, 0)
        ok(client.command("SET", "lives", "v", "PX", DAY_MS // 2))
    succeeded(ctl("recover", "--from-node", 1, "--yes", node=node))
    wait_until("it has begun a generation", lambda: node.status().get("generation") == 2 and node.answers())
    ok(node.command("SET", "anything", 2))
    assert node.command("PTTL", "lives") > 0.4 * DAY_MS


def test_expiry_works_across_leaders_with_different_clocks(start_cluster):
    cluster = start_cluster(STEADY | CLOCK_FAULTS)
    leader = cluster.leader()
    with leader.client() as client:
        set_clock(client, DAY_MS)
        client.command("SET", "lives", "v", "PX", DAY_MS // 2)
        expiry_works(client, DAY_MS)
    leader.kill()
    with cluster.leader(other_than=leader).client() as client:
        wait_until("the new leader takes writes", lambda: client.command("SET", "anything", 2) == "OK")
        expiry_works(client)
        assert client.command("PTTL", "lives") > 0.4 * DAY_MS


@pytest.mark.parametrize("changes", [smoke(3), slow(50)])
def test_expired_keys_stay_gone_while_the_leader_changes(cluster, chance, changes):
    """No entry advances the time before the reads, so they trigger the deletion, possibly under the next leader.

    A node's estimate of the time may lag, so a read may still find a key. But once it was gone, no node may show it.
    """
    cluster.leader()
    admins = [server.client() for server in cluster.servers]
    readers = [server.client() for server in cluster.servers for _ in range(8)]
    keys = [f"key:{i}" for i in range(len(readers))]
    rounds = 0

    def enough_keys_expired():
        nonlocal rounds
        if set(readers[0].pipeline([("SET", key, "v", "PX", chance.randint(5, 45)) for key in keys])) != {"OK"}:
            return False
        time.sleep(0.025)
        for admin in admins:
            admin.send(encode("RAFT.TRANSFER_LEADER"))
        time.sleep(chance.uniform(0, 0.02))  # at any moment of the change
        for reader, key in zip(readers, keys):
            reader.send(encode("GET", key))
        gone = [key for reader, key in zip(readers, keys) if reader.read() is None]
        for reader in readers[::8]:
            assert b"v" not in reader.pipeline([("GET", key) for key in gone])
        for admin in admins:
            admin.read()
            wait_until("all keys are gone", lambda: admin.command("EXISTS", *keys) == 0)
        rounds += bool(gone)
        return rounds == changes

    wait_until(f"keys have expired during {changes} requests for a change", enough_keys_expired, seconds=500)


def test_a_node_that_leads_just_after_its_start_continues_the_replicated_clock(start_cluster):
    cluster = start_cluster(CLOCK_FAULTS | STEADY)
    for _ in range(3):  # In any one round, the leader's periodic message may arrive in time.
        leader, heir = cluster.leader(), cluster.followers()[0]
        set_clock(leader, -DAY_MS)
        ok(leader.command("SET", "lives", "v", "PX", DAY_MS // 2))
        heir.stop()
        heir.start()
        depose(leader, [heir], "transfer")
        assert heir.command("GET", "lives") == b"v"
        set_clock(leader, 0)
