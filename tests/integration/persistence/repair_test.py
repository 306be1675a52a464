"""Damage to one disk loses no acknowledged write: a member repairs itself, and a single node has all data or refuses.

`make verify SUITE=durability` runs every kind of damage on every kind of file (docs/guides/recover.md).
"""
import re
import shutil

import pytest

from testing.cluster import Cluster, create, wait_condition, wait_equal
from testing.ctl import ctl, recover, succeeded
from testing.disk_damage import BLOCK, DAMAGES, allow_read_errors, damage_file, find_file, segments, used_bytes
from testing.resp import RespError
from testing.server import FAULTS
from testing.shards import await_state
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)

OPTIONS = {"raft.checkpoint-bytes": "4mb", "raft.log-cache-bytes": "64kb"}  # Segments then have 1 MB.
SCRUB = {"storage.scrub-interval-ms": 100, "storage.scrub-bytes-per-second": "1gb"}
# The kinds of files, each with the options that make it exist.
KINDS = {"newest segment": {}, "older segment": {}, "checkpoint": {}, "data-label": {}, "identity": {},
         "log-summary": {}, "run-mark": {"raft.fsync": "everysec"},
         "rocksdb write-ahead log": {"raft.log-engine": "rocksdb"}, "rocksdb manifest": {"raft.log-engine": "rocksdb"},
         "leveldb write-ahead log": {"raft.log-engine": "leveldb"},
         "rocksdb checkpoint table": {"storage.backend": "rocksdb"},
         "leveldb checkpoint table": {"storage.backend": "leveldb"}}
SITUATIONS = ("leader", "follower", "leader with lag", "follower with lag", "single", "running leader",
              "running single")


class Data:
    """Writes keys, and remembers the values that were acknowledged."""

    def __init__(self, chance):
        self.chance, self.values = chance, {}

    def write(self, server, prefix, count):
        batch = {f"{prefix}:{i}": self.chance.randbytes(10_000) for i in range(count)}
        with server.client() as client:
            for key, value in batch.items():
                wait_until("the write is acknowledged", lambda: client.command("SET", key, value) == "OK")
        self.values |= batch

    def fill(self, writer, victim, kind):
        """Leaves data in the victim's checkpoint, and newer data in its log."""
        self.write(writer, "saved", 5)
        self.check(victim)
        assert victim.command("RAFT.CHECKPOINT") == "OK"
        self.write(writer, "logged", 110 if kind == "older segment" else 5)
        self.check(victim)
        while kind == "newest segment" and used_bytes(segments(victim.folder)[-1]) < 4 * BLOCK:
            self.write(writer, "more", 2)
            self.check(victim)

    def check(self, server):
        found = []
        wait_until("the node serves reads",
                   lambda: found.append(server.ask("MGET", *self.values)) or isinstance(found[-1], list))
        assert [key for key, value in zip(self.values, found[-1]) if value != self.values[key]] == []


def wait_healed(server):
    wait_until("the node is healed",
               lambda: (status := server.status()).get("repairing") == 0 and status["part"] == "voter")


def start_members(size, args, joined):
    """Returns a running cluster. If `joined`, the first node begins alone."""
    cluster = Cluster(args, size=size)
    if not joined:
        return cluster.start()
    first, *others = cluster.servers
    for node in cluster.servers:
        del node.args["raft.initial-members"]
    for node in others:
        node.args["raft.join"] = f"127.0.0.1:{first.raft_port}"
    create([first.start(wait=False)])
    for node in others:
        node.start()
    wait_until("all nodes vote", lambda: len(cluster.voters()) == size)
    return cluster


def make_leader(cluster, node):
    def leads():
        cluster.leader().ask("RAFT.TRANSFER_LEADER", node.status()["node_id"])
        return node.leads()
    wait_until("the chosen node leads", leads, pause=0.1)


def cast(cluster, situation):
    """Returns the leader, the victim and a third member. The victim is never the first node of several."""
    if len(cluster.servers) == 1:
        return cluster.servers[0], cluster.servers[0], None
    first, victim, third = cluster.servers
    leader = victim if "leader" in situation else first
    make_leader(cluster, leader)
    return leader, victim, third


def damage_while_running(victim, damage):
    damage()
    passes = victim.status()["scrubs"]
    wait_until("a whole scrub has run", lambda: victim.status().get("scrubs", 0) >= passes + 2)
    wait_healed(victim)
    victim.kill()
    victim.start()
    assert not (victim.folder / "quarantine").exists(), "the start found damage that the scrub had left"


def damage_single_node(victim, damage, tmp_path):
    """Checks a refusal, and then undoes the damage."""
    shutil.copytree(victim.folder, tmp_path / "intact", dirs_exist_ok=True)
    damage()
    victim.start(wait=False)
    reply = wait_until("the node serves, or reports damage", lambda: victim.check_alive() and re.match(
        r"PONG|LOADING needs-recovery: .*", str(victim.ask("PING"))))[0]
    if reply != "PONG":
        assert "kiwi-ctl recover" in reply
        victim.stop()
        assert not (victim.folder / "quarantine").exists()
        shutil.rmtree(victim.folder)
        shutil.copytree(tmp_path / "intact", victim.folder)
        victim.start()
        print("outcome: refused")


def run_table(kind, situation, damages, chance, tmp_path):
    args = OPTIONS | KINDS[kind] | (SCRUB if "running" in situation else {})
    size = 1 if "single" in situation else 3
    cluster = start_members(size, args, joined=kind == "identity" and size > 1)
    if "read error" in damages:
        victim = cast(cluster, situation)[1]
        allow_read_errors(victim)
        victim.stop()
        victim.start()
    data = Data(chance)
    for name in damages:
        cluster.wait_serving()
        leader, victim, third = cast(cluster, situation)
        if "lag" in situation:
            third.kill()
        data.fill(leader, victim, kind)

        def damage():
            damage_file(victim, find_file(victim.folder, re.sub(r"^\w+db ", "", kind)), name, chance)

        if "running" in situation:
            damage_while_running(victim, damage)
        else:
            # Only the log summary shows that a write-ahead log has lost its end, and it lags after a crash.
            victim.stop() if "write-ahead" in kind else victim.kill()
            if situation == "single":
                damage_single_node(victim, damage, tmp_path)
            else:
                damage()
                victim.start(wait=False)
        if "lag" in situation:
            third.start()
        for node in cluster.servers:
            data.check(node)
        wait_healed(victim)
    wait_equal(cluster.servers)


@pytest.mark.parametrize("kind, situation, damages", [
    ("newest segment", "leader with lag", ["cut short"]),
    ("checkpoint", "follower", ["flipped bit"]),
    pytest.param("rocksdb checkpoint table", "follower", ["flipped bit"], marks=pytest.mark.slow),
    ("leveldb checkpoint table", "running single", ["deleted"]),
    ("identity", "follower", ["deleted"]),
    ("newest segment", "single", ["deleted", "zeroed block"]),
    ("rocksdb write-ahead log", "single", ["cut short"]),
    ("newest segment", "running single", ["deleted"]),
    ("checkpoint", "running single", ["zeroed block"])])
def test_sample_of_the_table(kind, situation, damages, chance, tmp_path):
    run_table(kind, situation, damages, chance, tmp_path)


def is_in_table(kind, situation):
    # The scrub reads neither write-ahead logs nor manifests.
    return not (kind.endswith(("write-ahead log", "manifest")) and "running" in situation)


@pytest.mark.suite("durability")
@pytest.mark.parametrize("kind, situation", [(k, s) for k in KINDS for s in SITUATIONS if is_in_table(k, s)])
def test_whole_table(kind, situation, chance, tmp_path):
    run_table(kind, situation, DAMAGES, chance, tmp_path)


def test_a_damaged_member_waits_for_an_intact_majority(start_cluster, chance):
    """Only the stopped leader has the writes, so the other two must not elect anybody, even after restarts."""
    cluster = start_cluster(OPTIONS | FAULTS)
    leader = cluster.wait_serving()
    damaged, behind = cluster.followers()
    behind.kill()
    data = Data(chance)
    data.write(leader, "key", 5)
    leader.kill()
    damaged.kill()
    shutil.rmtree(damaged.folder / "log")
    behind.start()
    for _ in range(2):
        damaged.kill()
        damaged.start(wait=False)
        wait_until("the node says why it waits", lambda: "has lost data" in damaged.status().get("write_fault", ""))
        assert isinstance(behind.command("SET", "lost", 1), RespError)
    for name in ("repairing", "not-voting"):
        wait_condition(damaged, name)
    assert "is missing" in (damaged.folder / "quarantine/1/reason").read_text()
    damaged.kill()
    check = ctl("check", damaged.folder)
    assert check.returncode == 1 and "may lack acknowledged writes" in check.stderr
    damaged.start(wait=False)
    leader.start()
    for node in cluster.servers:
        data.check(node)
    wait_healed(damaged)
    cluster.leader().kill()
    data.write(cluster.leader(), "with its vote", 1)


def test_a_log_folder_that_is_not_mounted_is_no_damage(start_cluster, tmp_path):
    cluster = start_cluster(OPTIONS)
    cluster.wait_serving()
    node = cluster.followers()[0]
    node.kill()
    log = node.folder / "log"
    log.rename(tmp_path / "disk")
    log.symlink_to(tmp_path / "mount")
    for prepare in (lambda: None, (tmp_path / "mount").mkdir, (tmp_path / "mount/NOT_MOUNTED").touch):
        prepare()
        assert "mount that folder" in await_state(node.start(wait=False), "needs-recovery")
        node.stop()
    log.unlink()
    log.symlink_to(tmp_path / "disk")
    node.start()
    assert not (node.folder / "quarantine").exists()


def test_a_member_with_a_wiped_log_folder_needs_recovery_until_it_is_replaced(tmp_path):
    cluster = Cluster(OPTIONS)
    for node in cluster.servers:
        node.args["raft.log-dir"] = tmp_path / f"log{node.id}"
    leader = cluster.start().wait_serving()
    node = cluster.followers()[0]
    node.kill()
    shutil.rmtree(node.args["raft.log-dir"])
    await_state(node.start(wait=False), "needs-recovery")
    succeeded(ctl("replace", "--yes", node.id, node=leader))
    cluster.wait_serving()
    wait_equal(cluster.servers)


def damage_last_node(cluster, node):
    """Stops all nodes, and starts one with a damaged log. It then waits for a repair."""
    node.stop()
    for other in cluster.alive():
        other.kill()
    segments(node.folder)[-1].unlink()
    node.start(wait=False)
    wait_until("the node has set its data aside",
               lambda: node.check_alive() and "its files were damaged" in node.log.read_text())


def test_a_node_under_repair_demands_the_password_of_its_cluster(start_cluster):
    cluster = start_cluster(OPTIONS)
    node = cluster.wait_serving()
    assert node.command("CONFIG", "SET", "requirepass", "secret") == "OK"
    damage_last_node(cluster, node)
    with node.client() as client:
        assert "NOAUTH" in str(client.command("RAFT.STATUS"))
        assert client.command("AUTH", "secret") == "OK"
        assert isinstance(client.command("RAFT.STATUS"), list)


def test_the_last_node_continues_from_its_quarantine(start_cluster, tmp_path):
    cluster = start_cluster(OPTIONS)
    node = cluster.wait_serving()
    node.command("SET", "saved", 1)
    assert node.command("RAFT.CHECKPOINT") == "OK"
    damage_last_node(cluster, node)
    node.kill()
    check, salvage = ctl("check", node.folder), ctl("salvage", node.folder, tmp_path / "backup")
    assert check.returncode == 1 and "may have lost acknowledged writes" in check.stdout
    assert salvage.returncode == 1 and "holds no data" in salvage.stderr

    await_state(node.start(wait=False), "waiting")
    assert "all later writes, because its log is damaged" in recover([node])
    assert node.command("GET", "saved") == b"1"
    joiner = cluster.new_node()
    joiner.args["raft.join"] = f"127.0.0.1:{node.raft_port}"
    joiner.start(wait=False)
    wait_until("a new member has the data", lambda: joiner.ask("GET", "saved") == b"1")


def test_a_damaged_initial_member_does_not_take_itself_for_a_single_node(chance):
    """All checkpoints are from the time when the first node was alone. It is also killed during its repair."""
    cluster = start_members(3, OPTIONS, joined=True)
    initial_member, other, _ = cluster.servers
    data = Data(chance)
    data.write(initial_member, "key", 5)
    wait_until("the log summary names the others", lambda: (
        (initial_member.folder / "log-summary").read_bytes().count(b"127.0.0.1") == 6))
    initial_member.kill()
    segments(initial_member.folder)[-1].unlink()
    data.write(other, "later", 1)
    for step in ("found damage", "snapshot installed"):
        initial_member.start(wait=False)
        wait_until(step, lambda: initial_member.check_alive() and step in initial_member.log.read_text(), pause=0.001)
        initial_member.kill()
    data.check(initial_member.start())
    wait_healed(initial_member)
    wait_equal(cluster.servers)


@pytest.mark.parametrize("kind", ["older segment", "checkpoint"])
def test_a_leader_heals_damage_that_it_finds_for_a_follower(start_cluster, chance, kind):
    """The third member is down, so no other node can take over."""
    cluster = start_cluster(OPTIONS)
    leader = cluster.wait_serving()
    behind, other = cluster.followers()
    behind.kill()
    data = Data(chance)
    # The leader keeps its last megabyte of entries in memory, and the damage must lie before them.
    data.write(leader, "key", 180 if kind == "older segment" else 5)
    if kind == "checkpoint":
        cluster.compact_logs()
    damage_file(leader, find_file(leader.folder, kind), "cut short", chance)
    other.kill()
    behind.start()
    data.check(behind)
    assert leader.status()["damage_found"] >= 1
    wait_healed(leader)


def test_a_single_node_continues_from_its_checkpoint_once_it_is_recovered(start_node, chance):
    node = start_node(OPTIONS)
    node.command("SET", "saved", 1)
    node.command("RAFT.CHECKPOINT")
    Data(chance).write(node, "logged", 5)
    node.kill()
    damage_file(node, segments(node.folder)[-1], "cut short", chance)

    def files():
        return {path: path.read_bytes() for path in node.folder.rglob("*") if path.is_file() and path.suffix != ".lock"}
    before = files()
    await_state(node.start(wait=False), "needs-recovery")
    assert files() == before
    assert "all later writes" in recover([node])
    assert node.command("KEYS", "*") == [b"saved"]
    assert list(node.folder.glob("quarantine/1/log/*.segment"))


@pytest.mark.parametrize("args", [{}, {"raft.fsync": "everysec"}, {"raft.log-engine": "leveldb"}], ids=str)
def test_the_scrub_raises_no_false_alarm_under_writes(start_node, chance, args):
    node = start_node(OPTIONS | SCRUB | args)
    data = Data(chance)
    wait_until("scrubs have run beside writes and checkpoints", lambda: data.write(node, "key", 50) or (
        (status := node.status())["scrubs"] >= 5 and status["checkpoints"] >= 1))
    assert node.status()["damage_found"] == 0
