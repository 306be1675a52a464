"""Fills real disks: of a single node, a follower, the leader, and the receiver of a snapshot.

In disk_test.py the server's file layer refuses writes; here the kernel does. Writes are refused or go to another node,
and no acknowledged write is lost. Once there is space again, the node recovers by itself.
"""
import random
import re

import pytest

from testing.cluster import STEADY, Cluster, wait_equal
from testing.ctl import ctl, recover, refusal, succeeded, try_recover
from testing.keys import KEY_FILE, new_key, write_keys
from testing.load import Writer
from testing.resp import as_dict, error_of
from testing.server import REPORT_UNKNOWN, Server
from testing.small_disk import SmallDisk, SmallDiskServer
from testing.suites import slow_except
from testing.wait import join_all, wait_until

pytestmark = [pytest.mark.probed, pytest.mark.needs("namespaces")]

REFUSED = r"^(MISCONF|UNKNOWN|EXECABORT|LOADING|NOTLEADER)"
DISK_MB = 64
BACKENDS = ["segments", "rocksdb", "leveldb"]
OPTIONS = {"raft.log-write-buffer-bytes": "4mb",
           "raft.checkpoint-bytes": "8mb", "raft.log-max-bytes": "16mb", **REPORT_UNKNOWN}


def lone_node(options):
    return SmallDiskServer(SmallDisk(DISK_MB), options | REPORT_UNKNOWN).start()


@pytest.fixture
def cluster(request):
    """Three nodes, of which the third has the small disk."""
    cluster = Cluster(OPTIONS | STEADY | {"storage.backend": getattr(request, "param", "segments")})
    cluster.nodes[3] = SmallDiskServer(SmallDisk(DISK_MB), cluster.nodes[3].args)
    return cluster.start()


def lead(cluster, node, wanted):
    """Makes this node the leader, or else a follower."""
    def moved():
        leader = cluster.agreed_leader()
        if leader is None:
            return None
        if (leader is node) == wanted:
            return leader
        leader.ask("RAFT.TRANSFER_LEADER", *([node.id] if wanted else []))
        return None
    return wait_until("leadership", moved, 30, 0.05)


def writers_at(*nodes):
    writers = [Writer(f"w{i}", node, depth=8, seed=7) for i, node in enumerate(nodes)]
    for writer in writers:
        writer.tolerate = REFUSED
        writer.start()
    wait_until("the load runs", lambda: all(w.acked > 200 for w in writers))
    return writers


def continues(writers, count=300):
    """Waits until writes are accepted again after being refused."""
    def taken():
        return [w.acked - len(w.skipped) for w in writers]
    before = taken()
    wait_until("the load continues", lambda: all(now > was + count for now, was in zip(taken(), before)), 40)


def judge(writers, node):
    for writer in writers:
        writer.stopping = True
    join_all(writers, 40)
    with node.client() as client:
        for writer in writers:
            writer.check(client)


def value(number):
    """Returns twelve kilobytes that do not compress."""
    return random.Random(number).randbytes(12000)


def write_state(node):
    """Fills the log's reserved space in a few dozen calls. Small writes would take too long on a busy machine."""
    return str(node.ask("SET", "probe", random.randbytes(200_000)))


@pytest.mark.slow
def test_checkpoints_resume_when_space_returns(tmp_path):
    """Checkpoints fail on their full disk, so the log on another disk reaches its limit and writes are refused.

    Once there is space, the node recovers without an operator.
    """
    options = {"raft.log-dir": tmp_path / "log", "raft.checkpoint-bytes": "1mb", "raft.log-max-bytes": "8mb",
               "raft.log-write-buffer-bytes": "1mb"}
    if Server.cold_args:  # Otherwise the cold store would fail before the first checkpoint.
        options["storage.tier-dir"] = tmp_path / "cold"
    server = lone_node(options)
    with server.client() as client:
        def write(count, kind):
            replies = [client.command("SET", f"key{i % 200}", value(i + kind)) for i in range(count)]
            return "OK" if replies.count("OK") == count else next(r for r in replies if r != "OK")
        assert write(400, 0) == "OK"
        server.disk.fill()
        refused = wait_until("writes are refused", lambda: re.match("MISCONF", write(200, 1)), 30, 0.1)
        assert refused and "cannot write a checkpoint" in server.log_tail(1000)
        assert error_of(client.command("RAFT.CHECKPOINT"))
        assert len(client.command("GET", "key1")) == 12000
        server.disk.give_back()
        wait_until("writes are taken again", lambda: client.command("SET", "key0", "z") == "OK", 20, 0.05)
        assert write(2000, 2) == "OK", "three times the log's limit"
        assert client.command("RAFT.CHECKPOINT") == "OK"
        digest = client.command("DEBUG", "DIGEST")
        assert as_dict(client.command("RAFT.STATUS"))["log_bytes"] < 8 << 20
    server.kill()
    server.start()
    with server.client() as client:
        assert client.command("DEBUG", "DIGEST") == digest


@pytest.mark.parametrize("rounds", slow_except(1, [1, 3]))
def test_a_full_standalone_node_refuses_writes_and_recovers(rounds):
    """State and log share one disk. Writes are refused while it is full, and no accepted write is lost."""
    server = lone_node({**OPTIONS, "raft.checkpoint-bytes": "1mb"})

    def write_state():
        with server.client() as client:
            return str(client.command("SET", "probe", "x" * 100))
    writers = [Writer(f"w{i}", server, depth=8, seed=3) for i in range(3)]
    for writer in writers:
        writer.tolerate = REFUSED
        writer.start()
    wait_until("the load runs", lambda: all(w.acked > 500 for w in writers))
    for _ in range(rounds):
        server.disk.fill()
        wait_until("writes are refused", lambda: write_state().startswith("MISCONF"), 20, 0.01)
        server.disk.give_back()
        wait_until("writes are taken again", lambda: write_state() == "OK", 20, 0.01)
        continues(writers)
    with server.client() as client:
        wait_until("a checkpoint is written", lambda: client.command("RAFT.CHECKPOINT") == "OK", 20, 0.1)
    server.kill()
    join_all(writers, 30)
    server.start()
    with server.client() as client:
        for writer in writers:
            writer.check(client)


def write_until_refused(node, key_of, size=200_000):
    """Returns how many writes were acknowledged."""
    for count in range(2000):
        if node.ask("SET", key_of(count), random.randbytes(size)) != "OK":
            return count
    raise AssertionError("the disk never became full")


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize("fsync, encrypted", [("always", False),
                                              pytest.param("everysec", True, marks=pytest.mark.slow)])
def test_a_single_node_starts_without_any_space(tmp_path, backend, fsync, encrypted):
    keys = {KEY_FILE: write_keys(tmp_path / "keys", new_key())} if encrypted else {}
    node = lone_node({"storage.backend": backend, "raft.fsync": fsync, **keys})
    assert node.command("SET", "saved", 1) == node.command("RAFT.CHECKPOINT") == "OK"
    assert node.command("SET", "logged", 2) == "OK"
    node.disk.fill()
    count = write_until_refused(node, lambda number: number)
    for end in (node.kill, node.stop, node.kill):
        end()
        node.disk.fill()
        node.start()
        assert node.command("MGET", "saved", "logged") == [b"1", b"2"]
        assert node.command("EXISTS", "saved", *range(count)) == count + 1
        assert node.command("SET", "refused", 3).startswith("MISCONF")
        assert "enlarge it" in node.status()["storage_error"]
    node.disk.give_back()
    wait_until("writes are taken again", lambda: node.ask("SET", "later", 4) == "OK")
    node.kill()
    node.start()
    assert node.command("MGET", "saved", "logged", "refused", "later") == [b"1", b"2", None, b"4"]


def test_a_first_password_holds_although_the_full_disk_cannot_store_it():
    node = lone_node({})
    assert node.command("SET", "kept", 1) == "OK"
    node.disk.fill()
    write_until_refused(node, lambda number: number)
    node.kill()
    node.disk.fill()
    node.args["requirepass"] = "secret"
    node.start(wait=False)
    wait_until("the node takes the password", lambda: node.check_alive() and node.ask("AUTH", "secret") == "OK")
    assert node.command("GET", "kept").startswith("NOAUTH")


@pytest.mark.parametrize("backend", slow_except("segments", BACKENDS))
def test_a_node_frees_the_log_that_fills_its_disk(backend):
    node = lone_node({"storage.backend": backend, "raft.checkpoint-bytes": "100mb"})
    for _ in range(2):
        write_until_refused(node, lambda number: "same")
        wait_until("writes are taken again", lambda: node.ask("SET", "small", 1) == "OK")


@pytest.mark.parametrize("backend", ["rocksdb", "leveldb"])
def test_a_backend_preallocates_nothing_that_the_reserve_would_have_to_cover(backend):
    node = lone_node({"storage.backend": backend})
    assert node.command("SET", "k", 1) == node.command("RAFT.CHECKPOINT") == "OK"
    node.kill()
    assert sum(file.stat().st_blocks * 512 for file in node.disk.inside().rglob("*")) < 1 << 20


@pytest.mark.parametrize("backend", slow_except("segments", BACKENDS))
@pytest.mark.parametrize("restart", slow_except(True, [False, True]))
def test_deleting_keys_frees_a_disk_that_they_fill(backend, restart):
    node = lone_node({"storage.backend": backend})

    def only_deletions_are_taken():
        write_until_refused(node, lambda number: random.randbytes(8))
        return isinstance(node.ask("DEL", "none"), int) and node.ask("SET", "small", 1) != "OK"
    wait_until("only deletions are taken", only_deletions_are_taken, 60)
    if restart:
        node.kill()
        node.start()
    wait_until("FLUSHALL is taken", lambda: node.ask("FLUSHALL") == "OK")
    wait_until("writes are taken again", lambda: node.ask("SET", "small", 1) == "OK")


def test_leveldb_removes_the_tables_of_a_failed_compaction_before_it_needs_space():
    node = lone_node({"storage.backend": "leveldb"})
    assert node.command("SET", "kept", 1) == "OK"
    node.kill()
    (log,) = node.disk.inside().rglob("log")
    with pytest.raises(OSError), open(log / "000999.ldb", "wb") as table:
        table.write(bytes(DISK_MB << 20))
    node.start()
    wait_until("writes are taken", lambda: node.ask("SET", "small", 1) == "OK")
    assert node.command("GET", "kept") == b"1"


@pytest.mark.slow
@pytest.mark.parametrize("size", [90_000, 2_000_000])
def test_leveldb_frees_a_disk_on_which_its_compactions_fail(size):
    node = SmallDiskServer(SmallDisk(128), {"storage.backend": "leveldb"} | REPORT_UNKNOWN).start()

    def only_deletions_are_taken():
        write_until_refused(node, lambda number: random.randbytes(8), size)
        return isinstance(node.ask("DEL", "none"), int) and node.ask("SET", "small", 1) != "OK"
    wait_until("only deletions are taken", only_deletions_are_taken, 90)
    wait_until("FLUSHALL is taken", lambda: node.ask("FLUSHALL") == "OK")
    wait_until("writes are taken again", lambda: node.ask("SET", "small", 1) == "OK", 60, 0.05)


@pytest.mark.slow
def test_a_full_follower_refuses_writes_and_catches_up(cluster):
    """The follower refuses its own clients' writes while the other nodes continue. Afterwards it catches up."""
    node = cluster.nodes[3]
    leader = lead(cluster, node, False)
    writers = writers_at(leader, node)
    node.disk.fill()
    refused = wait_until("its clients are refused", lambda: re.match("MISCONF.*", write_state(node)), 30, 0.05)
    assert len(refused[0]) > 30, f"not a clear error: {refused[0]}"
    continues(writers[:1])
    assert cluster.leader() is leader
    wait_until("its status says why",
               lambda: "space" in node.status().get("storage_error", "").lower(), 30, 0.05)
    node.disk.give_back()
    wait_until("it takes writes again", lambda: write_state(node) == "OK", 30, 0.05)
    continues(writers)
    judge(writers, leader)
    wait_equal(cluster.servers)


@pytest.mark.slow
def test_a_full_leader_hands_over(cluster):
    """The leader hands over to a node with a healthy disk, and returns as a follower."""
    node = cluster.nodes[3]
    lead(cluster, node, True)
    others = [n for n in cluster.servers if n is not node]
    writers = writers_at(node, others[0])
    node.disk.fill()
    wait_until("another leads",
               lambda: write_state(others[0]) == "OK" and any(n.leads() for n in others), 30, 0.05)
    continues(writers[1:])
    node.disk.give_back()
    wait_until("it takes writes again", lambda: write_state(node) == "OK", 30, 0.05)
    continues(writers)
    judge(writers, others[0])
    wait_equal(cluster.servers)


def test_a_full_follower_stops_a_recovery_before_anything_is_fenced(cluster, tmp_path):
    node, source = cluster.nodes[3], ("--from", tmp_path / "backup")
    leader = lead(cluster, node, False)
    succeeded(ctl("backup", source[1], node=leader))
    node.disk.fill()
    assert "is full" in refusal(try_recover(cluster.servers, "--yes", *source))
    assert "is full" in refusal(ctl("replace", "--yes", node.id, node=leader))
    assert leader.command("SET", "later", 1) == "OK"
    node.disk.give_back()
    recover(cluster.servers, *source)


def test_a_leader_without_its_reserve_hands_over(cluster):
    node = cluster.nodes[3]
    lead(cluster, node, False)
    node.stop()
    node.disk.fill(leave=6 << 20)  # The log has room, and the reserve has not.
    node.start()

    def has_handed_over():
        # A node that gets the lead back keeps it for a while, so stop offering it after the first handover.
        leader = cluster.leader()
        if "disk=full" in node.log_tail(100):
            return True
        leader.ask("RAFT.TRANSFER_LEADER", node.id)
        return False
    wait_until("it hands over because of its disk", has_handed_over, pause=0.1)
    wait_until("another leads", lambda: cluster.leader() is not node)


@pytest.mark.parametrize("cluster, rounds", [
    ("segments", 1), *(pytest.param(backend, 3, marks=pytest.mark.slow) for backend in BACKENDS)], indirect=["cluster"])
def test_a_node_killed_on_a_full_disk_loses_nothing(cluster, rounds):
    """A member starts on a full disk, follows, and catches up when there is space."""
    node = cluster.nodes[3]
    leader = lead(cluster, node, False)
    writers = writers_at(leader)
    for _ in range(rounds):
        node.disk.fill()
        wait_until("its clients are refused", lambda: re.match("MISCONF", write_state(node)), 30, 0.05)
        node.kill()
        node.disk.fill()
        node.start()
        wait_until("it follows", lambda: node.status().get("leader_id") == leader.id, 30, 0.05)
        node.disk.give_back()
        wait_until("it takes writes", lambda: write_state(node) == "OK", 30, 0.05)
    judge(writers, node)
    wait_equal(cluster.servers)


@pytest.mark.slow
def test_a_snapshot_is_retried_until_it_fits(cluster):
    """Each failed attempt leaves no files, and the transfer succeeds once there is space."""
    node = cluster.nodes[3]
    leader = lead(cluster, node, False)
    node.kill()
    with leader.client() as client:
        for i in range(0, 2000, 50):
            client.pipeline([("SET", f"key{k}", value(k)) for k in range(i, i + 50)])
    cluster.compact_logs()
    node.disk.fill(leave=6 << 20)
    node.start(wait=False)

    def refusals():
        return node.log_tail(10000).count("cannot receive a snapshot")
    wait_until("it does not fit", lambda: refusals() >= 2, 40, 0.05)

    def nothing_fits():  # Once the running stage has ended, not even the start of the next one fits.
        node.disk.fill()
        return leader.log_tail(10000).count("bytes=0 error=") >= 2
    wait_until("it is refused at once", nothing_fits, 60, 0.05)
    assert node.states() == ["state"], node.states()
    assert write_state(leader) == "OK"
    node.disk.give_back()
    wait_until("it catches up", lambda: write_state(node) == "OK", 60, 0.05)
    wait_equal(cluster.servers)
    wait_until(f"one state; {node.states()}", lambda: len(node.states()) == 1, 20, 0.05)
    assert node.ask("GET", "key1999") == value(1999)
