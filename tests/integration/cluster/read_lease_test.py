"""Followers with read leases serve linearizable reads locally, and net loop 0 replicates without risking elections.

A lease lasts less than 0.1 s, so on a busy machine it may end at any moment. Every attempt therefore checks the
replies, and the tests repeat their attempts until the counters show that one has met a live lease.
"""
import contextlib
import ctypes
import itertools
import os
import pathlib
import re
import select
import signal
import time

import pytest

from testing.cluster import STEADY, join
from testing.exposition import get, scrape, value
from testing.leases import Holder, Renewer
from testing.resp import encode, error_of, ok, unanswered
from testing.server import FAULTS
from testing.shards import ENDED, key_slot, migrate_command, migrations
from testing.wait import wait_until

LEASES = "raft.follower-leases"
BACKOFF = "raft.lease-backoff-ms"
# A busy machine must not cause a back-off, nor a refusal of a request.
DURABLE = STEADY | {BACKOFF: 0, "raft.leader-wait-ms": 30_000, "runtime.breaker.enabled": "no"}
CACHE = DURABLE | {"storage.backend": "memory", "fault.enabled": "yes", "fault.file-layer": "no"}
LEASE_SECONDS = 0.1
ATTEMPTS = itertools.count()


def delay(leader, follower):
    """Makes appends and commit notices late, but leaves enough of a lease for a write and a read."""
    ok(leader.command("FAULT.INJECT", "delay", 15, "to", follower.id))


def repeat(what, attempt, times=1):
    """Calls attempt() with new keys until it has returned true `times` times. Two keys may share a slot."""
    for _ in range(times):
        wait_until(what, lambda: attempt(f"key:{next(ATTEMPTS)}"), pause=0)


def backoffs(leader):
    return value(scrape(leader.metrics_port, "/metrics/raft"), "kiwi_raft_lease_backoffs_total", node=str(leader.id))


def assert_no_lease(holder):
    time.sleep(LEASE_SECONDS)
    for _ in range(3):
        assert holder.probe() is None
        assert holder.fallback and not holder.local


def test_a_follower_has_leases_unless_it_or_the_leader_declines(start_cluster):
    cluster = start_cluster(DURABLE)
    leader, follower = cluster.leader(), cluster.followers()[0]
    options = [(LEASES, "no", "yes"), ("raft.read-mode", "readindex", "lease")]
    with Holder(follower) as holder:
        for node, (option, off, on) in itertools.product((leader, follower), options):
            holder.await_lease()
            ok(node.command("CONFIG", "SET", option, off))
            assert_no_lease(holder)
            ok(node.command("CONFIG", "SET", option, on))
        holder.await_lease()


def test_a_durable_cluster_has_leases(start_cluster):
    cluster = start_cluster(DURABLE, metrics=True)
    leader, follower = cluster.leader(), cluster.followers()[0]
    with Holder(follower) as holder:
        holder.await_lease()
        ok(leader.command("SET", "key", "new"))
        assert holder.read(("GET", "key")) == [b"new"]
    families = scrape(follower.metrics_port)
    assert all(value(families, "kiwi_follower_reads_total", result=result) for result in ("local", "fallback"))


# Each case has the writes that change the key from "old", the reads, the last reply, and whether the writes leave other
# slots unmarked. The scripts do not declare their key.
GET, SET = ["GET {}"], ["SET {} new"]
CASES = {
    "a plain read": (SET, GET, b"new", True),
    "the second key of a read": (SET, ["MGET unwritten {}"], [None, b"new"], True),
    "a read in a transaction": (SET, ["MULTI", *GET, "EXEC"], [b"new"], True),
    "a read in a script": (SET, ["EVAL_RO return(redis.call('GET',ARGV[1])) 0 {}"], b"new", True),
    "a read without keys": (["DEL {}"], ["KEYS {}"], [], True),
    "the second key of a write": (["MSET {}:first 1 {} new"], GET, b"new", True),
    "the second write of a pipeline": (["SET {}:first 1", *SET], GET, b"new", True),
    "a write in a transaction": (["MULTI", *SET, "EXEC"], GET, b"new", True),
    "the second write of a transaction": (["MULTI", "SET {}:first 1", *SET, "EXEC"], GET, b"new", True),
    "the target of a write": (["SET {}:first new", "RENAME {}:first {}"], GET, b"new", True),
    "a key after an option": (["SORT unwritten:list STORE {}"], GET, None, True),
    "a key that a read does not name": (SET, ["SORT_RO blank BY nosort GET *{}"], [b"new"], True),
    "a write that is too large to scan": (["MSET {}:first " + "x" * 70_000 + " {} new"], GET, b"new", True),
    "a write in a script": (["EVAL redis.call('SET',ARGV[1],'new') 0 {}"], GET, b"new", False),
    "FLUSHALL": (["FLUSHALL"], GET, None, False),
    "SWAPDB": (["SWAPDB 0 1"], GET, None, False),
}


def for_key(key, lines):
    return [line.replace("{}", key).split() for line in lines]


@pytest.mark.smoke
def test_a_holder_sees_every_acknowledged_write(start_cluster):
    """Each pipeline begins with an unmarked key, whose local read must not vouch for the reads after it."""
    cluster = start_cluster(CACHE)
    leader, (follower, other) = cluster.leader(), cluster.followers()

    def attempt(key):
        ok(writer.pipeline([("SADD", "blank", ""), ("SET", key, "old")])[-1])
        assert holder.read(("GET", key)) == [b"old"], name
        holder.await_lease()
        ok(writer.pipeline(for_key(key, writes))[-1])
        assert holder.read(("GET", "unwritten"), *for_key(key, reads))[-1] == expected, name
        return not late or (holder.fallback and (holder.local or not narrow))

    with Holder(follower) as holder:
        for late in (False, True):
            if late:
                delay(leader, follower)
            for node, (name, (writes, reads, expected, narrow)) in itertools.product((leader, other), CASES.items()):
                with node.client() as writer:
                    repeat(f"{name} meets a lease and a mark", attempt)


def neighbour(key):
    """Returns a key of another slot in the same stripe."""
    return next(other for other in map(str, itertools.count()) if 0 < key_slot(other) ^ key_slot(key) < 256)


def test_a_write_leaves_the_other_slots_of_its_stripe_readable(start_cluster):
    cluster = start_cluster(CACHE)
    leader, follower = cluster.leader(), cluster.followers()[0]
    delay(leader, follower)

    def attempt(key):
        near = neighbour(key)
        holder.await_lease()
        ok(writer.command("SET", key, "new"))
        assert holder.read(("GET", near), ("EXISTS", "unwritten", near), ("GET", key)) == [None, 0, b"new"]
        return (holder.local, holder.fallback) == (2, 1)

    with Holder(follower) as holder, leader.client() as writer:
        repeat("only the read of the written key asks the leader", attempt)


def test_a_leader_that_lags_behind_its_commits_reads_unmarked_keys(start_cluster):
    """The write is committed at once, but takes long to apply."""
    leader = start_cluster(DURABLE).leader()
    members = 50_000
    assert leader.command("SADD", "large", *(f"m{i}" for i in range(members))) == members

    def attempt(key):
        with leader.client() as writer, leader.client() as reader:
            last_index = leader.status()["last_index"]
            writer.send(encode("ZUNIONSTORE", key, 1, "large"))
            wait_until("the write is committed", lambda: leader.status()["commit_index"] > last_index, pause=0)
            assert reader.command("GET", "unwritten:" + key) is None
            overtaken = unanswered(writer)
            assert reader.command("ZCARD", key) == members and writer.read() == members
        return overtaken

    repeat("the first read has not waited for the write", attempt)


def test_a_write_does_not_wait_for_a_holders_disk(start_cluster):
    cluster = start_cluster(DURABLE | FAULTS, metrics=True)
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(follower.command("FAULT.INJECT", "slow-disk", 300))

    def attempt(key):
        holder.await_lease()
        ok(writer.command("SET", key, "new"))
        assert holder.read(("GET", "unwritten"), ("GET", key)) == [None, b"new"]
        return holder.local

    with Holder(follower) as holder, leader.client() as writer:
        repeat("the write is acknowledged before the lease ends", attempt)
    assert re.search(r'type="receipt",direction="out"} [1-9]', get(follower.metrics_port, "/metrics/raft")[1])
    ok(follower.command("FAULT.CLEAR"))


def test_a_holder_sees_the_event_of_an_acknowledged_write(start_cluster):
    """The write marks only the slot of its key."""
    cluster = start_cluster(CACHE)
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(leader.command("EVENTS", "ADD", "log", "PREFIX", "key:", "ON", "set", "MAXLEN", 1))
    delay(leader, follower)

    def attempt(key):
        holder.await_lease()
        ok(writer.command("SET", key, 1))
        assert holder.read(("GET", "unwritten"), ("XRANGE", "log", "-", "+"))[1][0][1][-1] == key.encode()
        return holder.local and holder.fallback

    with Holder(follower) as holder, leader.client() as writer:
        repeat("a read of the stream meets a lease", attempt, times=3)


# Each case has the time to live, and the write that follows after 100 ms. No key expires in the background.
ENDS = {
    "a read deletes the expired key": (100, None),
    "a write to another stripe advances the clock": (100, "INCR {}:other"),
    "the key is evicted": (3_600_000, "CONFIG SET maxmemory 1"),
}


def test_a_holder_never_returns_a_key_that_the_leader_has_reported_gone(start_cluster):
    """The holder's clock is slow, so that the key has not expired by its own reckoning."""
    cluster = start_cluster(CACHE | {"maxmemory-policy": "volatile-lru", "raft.clock-drift-percent": 50})
    leader, follower = cluster.leader(), cluster.followers()[0]
    delay(leader, follower)
    ok(follower.command("FAULT.INJECT", "clock-drift", -45))
    ok(leader.command("DEBUG", "SET-ACTIVE-EXPIRE", 0))

    def renew_until(what, condition):
        wait_until(what, lambda: holder.await_lease() or condition(), pause=0.005)

    def attempt(key):
        ok(writer.command("CONFIG", "SET", "maxmemory", 0))
        ok(writer.command("SET", key, "old", "PX", life_ms))
        end = time.monotonic() + 0.1
        renew_until("100 ms have passed", lambda: time.monotonic() > end)
        if write:
            ok(writer.command(*write.format(key).split()))
        if writer.command("EXISTS", key):
            renew_until("the leader reports the key gone", lambda: writer.command("EXISTS", key) == 0)
        assert holder.read(("GET", "unwritten"), ("GET", key)) == [None, None], name
        return holder.local

    with Holder(follower) as holder, leader.client() as writer:
        for name, (life_ms, write) in ENDS.items():
            repeat(f"the read meets a lease after {name}", attempt, times=3)


def test_a_revocation_stops_the_next_read_on_a_holder_with_tls_and_passwords(start_cluster):
    cluster = start_cluster(CACHE | {"raft.secret": "0123456789abcdef" * 4}, tls=True)
    leader, follower = cluster.leader(), cluster.followers()[0]
    delay(leader, follower)

    def attempt(key):
        ok(admin.command("ACL", "SETUSER", "app", "allkeys", "+@all"))
        holder.await_lease()
        ok(admin.command("SET", key, "secret"))
        assert holder.read(("GET", key)) == [b"secret"]
        holder.await_lease()
        ok(admin.command("ACL", "SETUSER", "app", *revocation))
        assert error_of(holder.read(("GET", key))[0]).startswith("NOPERM")
        return holder.fallback  # The follower had not applied the revocation when the read arrived.

    with leader.client() as admin:
        ok(admin.command("ACL", "SETUSER", "app", "on", ">pw", "allkeys", "+@all"))
        ok(admin.command("CONFIG", "SET", "requirepass", "admin"))
        with Holder(follower, ("AUTH", "app", "pw")) as holder:
            for revocation in (["-get"], ["resetkeys", "~unwritten"]):
                repeat("the read meets the mark of the revocation", attempt, times=2)


def test_a_readonly_connection_reads_locally_until_its_slot_moves(start_shards):
    shards = start_shards(1, 1, args=CACHE)
    cluster = shards.add_shard(shards.new_cluster(3))
    slot = key_slot("tag")
    shards.migrate(0, 1, slot, slot)
    leader, follower = cluster.leader(), cluster.followers()[0]
    delay(leader, follower)

    def attempt(key):
        holder.await_lease()
        ok(leader.command("SET", "{tag}" + key, "new"))
        assert holder.read(("GET", "{tag}" + key)) == [b"new"]
        return holder.fallback

    def accepted():
        holder.probe()
        return owner.command("SET", holder.key, "new") == "OK"

    with Holder(follower, ("READONLY",), key="{tag}unwritten") as holder:
        repeat("the read meets a mark", attempt, times=3)
        assert error_of(follower.command("GET", holder.key)).startswith("MOVED")
        wait_until("the first migration has ended", lambda: migrations(leader)[0]["state"] in ENDED)
        with shards.leader(0).client() as owner:
            ok(shards.admin(*migrate_command(shards.leader(0), slot, slot), index=1))
            wait_until("the new owner accepts a write", accepted, pause=0.002)
        assert error_of(holder.read(("GET", holder.key))[0]).startswith("MOVED")


def test_a_paused_holder_does_not_stop_writes_and_is_refused_for_a_while(start_cluster):
    backoff_seconds = 1
    cluster = start_cluster(CACHE | {BACKOFF: 1000 * backoff_seconds}, metrics=True)
    leader, follower = cluster.leader(), cluster.followers()[0]

    def attempt(key):
        began, before = time.monotonic(), backoffs(leader)
        holder.await_lease()
        follower.pause()
        # The follower misses the entry and its mark, so only its clock can prevent a stale read.
        ok(writer.command("FAULT.INJECT", "drop", "to", follower.id))
        ok(writer.command("SET", key, "new"))
        ok(writer.command("FAULT.CLEAR"))
        reader.send(encode("GET", key))
        follower.resume()
        assert reader.read() == b"new"
        if backoffs(leader) == before:
            return False
        time.sleep(LEASE_SECONDS)
        holder.read()
        for _ in range(3):
            holder.probe()
            assert not holder.local or time.monotonic() > began + backoff_seconds
        return True

    with Holder(follower) as holder, follower.client() as reader, leader.client() as writer:
        repeat("a write waits until the lease has expired", attempt)
        holder.await_lease()
    assert value(scrape(leader.metrics_port), "kiwi_raft_lease_held_seconds_total", node=str(leader.id)) > 0


def test_a_distant_follower_gets_no_lease_although_nobody_writes(start_cluster):
    """The other follower is as near as in another zone."""
    cluster = start_cluster(CACHE | {BACKOFF: 1000})
    leader, (distant, near) = cluster.leader(), cluster.followers()
    ok(leader.command("FAULT.INJECT", "delay", 1, "to", near.id))
    ok(distant.command("FAULT.INJECT", "delay", 20, "to", leader.id))
    wait_until("the leader has noticed", lambda: f"later than the quorum node={distant.id}" in leader.log.read_text())
    with Holder(distant) as refused, Holder(near) as holder:
        assert_no_lease(refused)
        holder.await_lease()
        ok(distant.command("FAULT.CLEAR"))
        refused.await_lease()


def test_a_pause_of_the_leader_is_not_charged_to_a_holder(start_cluster):
    """The leader stops while a commit waits for the holder, and runs again after the lease has expired."""
    cluster = start_cluster(CACHE, metrics=True)
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(follower.command("FAULT.INJECT", "delay", 30, "to", leader.id))

    def attempt(key):
        before = backoffs(leader)
        holder.await_lease()
        writer.send(encode("SET", key, "new"))
        time.sleep(0.01)
        leader.pause()
        held = not select.select([writer.sock], [], [], 2 * LEASE_SECONDS)[0]
        leader.resume()
        ok(writer.read())
        charged.append(backoffs(leader) != before)
        return held

    charged = []
    with Holder(follower) as holder, leader.client() as writer:
        repeat("the pause meets a held commit", attempt, times=6)
    assert sum(charged) < 3  # On a busy machine, the holder may really be late.


def test_an_orderly_restart_of_a_holder_causes_no_backoff(start_cluster):
    """A busy machine may cause a back-off in some attempts. A holder that left at once would cause one in each."""
    cluster = start_cluster(CACHE, metrics=True)
    leader, follower = cluster.leader(), cluster.followers()[0]

    def attempt(key):
        before = backoffs(leader)
        with Holder(follower) as holder:
            holder.await_lease()
            follower.process.send_signal(signal.SIGTERM)
        wait_until("the follower exits", lambda: ok(writer.command("INCR", key)) and not follower.alive(), pause=0.02)
        follower.expect_exit(0)
        follower.start()
        return backoffs(leader) == before

    with leader.client() as writer:
        repeat("a restart causes no back-off", attempt)
    with Holder(follower) as holder:
        holder.await_lease()


def test_transfers_and_membership_changes_succeed_while_leases_are_renewed(start_cluster):
    cluster = start_cluster(CACHE)

    def change(what, command, done):
        wait_until("all followers hold leases", lambda: renewer.all_followers_hold(cluster, seconds=1))
        wait_until(what, lambda: command() and done())

    with Renewer(lambda: cluster.servers) as renewer:
        target, removed = cluster.followers()
        change("the target leads", lambda: cluster.leader().command("RAFT.TRANSFER_LEADER", target.id), target.leads)
        new = cluster.new_node()
        change("the new node votes", lambda: new.alive() or join(new, target), lambda: new.id in cluster.voters())
        cluster.nodes[new.id] = new
        change("the member is removed", lambda: target.command("RAFT.NODE", "REMOVE", removed.id),
               lambda: cluster.voters() == set(cluster.nodes) - {removed.id})
        cluster.nodes.pop(removed.id).kill()
        wait_until("all followers hold leases again", lambda: renewer.all_followers_hold(cluster, seconds=1))


def test_a_sparse_write_reaches_weak_readers_before_the_next_heartbeat(start_cluster):
    cluster = start_cluster(CACHE, metrics=True)

    def received():
        text = get(follower.metrics_port, "/metrics/raft")[1]
        counts = dict(re.findall(r'messages_total.*type="(\w+)",direction="in"} (\d+)', text))
        return int(counts["heartbeat"]), int(counts["append"])

    def attempt(key):
        heartbeats, appends = received()
        ok(writer.command("SET", key, "new"))
        wait_until("the write is visible", lambda: reader.command("GET", key) == b"new", pause=0.002)
        return received() == (heartbeats, appends + 1)

    for follower in cluster.followers():
        with follower.client() as reader, cluster.leader().client() as writer:
            ok(reader.command("CLIENT", "CONSISTENCY", "ANY"))
            repeat("only the commit notice can have revealed the write", attempt, times=2)


@contextlib.contextmanager
def stalled_first_loop(node):
    """Stops net loop 0 with ptrace, at a moment when it waits for events and so holds no lock."""
    seize, interrupt, detach, wait_for_threads = 0x4206, 0x4207, 17, 0x40000000
    epoll_waits = {"232", "281", "22", "441"}  # The numbers of the system calls on x86-64 and on ARM64.
    tasks = {}
    for task in pathlib.Path(f"/proc/{node.process.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
            tasks[(task / "comm").read_text().strip()] = task
    task = tasks["kiwi-net-0"]
    libc = ctypes.CDLL(None, use_errno=True)

    def ptrace(request):
        assert libc.ptrace(request, int(task.name), None, None) == 0, os.strerror(ctypes.get_errno())

    def stopped_while_idle():
        ptrace(seize)
        ptrace(interrupt)
        os.waitpid(int(task.name), wait_for_threads)
        return (task / "syscall").read_text().split()[0] in epoll_waits or ptrace(detach)

    wait_until("the loop is stopped", stopped_while_idle)
    try:
        yield
    finally:
        ptrace(detach)


@pytest.mark.parametrize("role, seconds", [("leader", 3.2), ("follower", 6.5)])
@pytest.mark.needs("ptrace")
def test_a_stalled_net_loop_causes_no_election(start_cluster, role, seconds):
    """The stall outlasts the longest election timeout. After 5 s the data links close, which does depose a leader."""
    cluster = start_cluster(CACHE)
    leader, (follower, other) = cluster.leader(), cluster.followers()
    term = leader.status()["term"]
    with Holder(follower) as holder, other.client() as writer:
        holder.await_lease()
        with stalled_first_loop(leader if role == "leader" else follower):
            writer.send(encode("INCR", "key"))
            if role == "follower":
                assert writer.read() == 1
            time.sleep(seconds)
        assert cluster.wait_serving() is leader
        holder.await_lease()
    assert [node.status()["term"] for node in cluster.servers] == [term] * 3
