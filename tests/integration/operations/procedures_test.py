"""Runs the procedures for operators in random order on one cluster, with passwords, TLS and encryption."""
import itertools
import shutil

import pytest

from testing.ctl import ctl, on_raft_ports, recover, succeeded
from testing.keys import KEY_FILE, new_key, write_keys
from testing.resp import ok
from testing.server import Server
from testing.suites import slow_except
from testing.wait import wait_until

PASSWORD = "a password"


@pytest.fixture
def secure(tmp_path, monkeypatch):
    """Returns the options of all nodes, and makes the test's clients log in."""
    connect = Server.client

    def client(server, *args):
        connection = connect(server, *args)
        connection.command("AUTH", PASSWORD)
        return connection
    monkeypatch.setattr(Server, "client", client)
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    return {"requirepass": PASSWORD, "raft.secret": new_key(), KEY_FILE: write_keys(tmp_path / "keys", new_key())}


class Operator:
    """Does one procedure after the other to one of `clusters`, which are shards if there are several."""

    def __init__(self, clusters, keys, folder, chance):
        self.clusters, self.keys, self.chance = clusters, keys, chance
        self.paths = (folder / f"saved{number}" for number in itertools.count())
        self.values = itertools.count()
        self.expected = None

    def follow(self, procedures):
        for procedure in self.chance.sample(procedures, len(procedures)):
            index = self.chance.randrange(len(self.clusters))
            print(procedure.__name__, index, flush=True)
            self.shard = ["--shard", index + 1] if len(self.clusters) > 1 else []
            self.expected = self.write()
            procedure(self, self.clusters[index])
            for cluster, key in zip(self.clusters, self.keys):
                wait_until(f"{key} has its value", lambda: cluster.leader().ask("GET", key) == self.expected)
                wait_until("all members vote", lambda: cluster.voters() == set(cluster.nodes))

    def write(self):
        value = b"%d" % next(self.values)
        for cluster, key in zip(self.clusters, self.keys):
            wait_until(f"{key} is written", lambda: cluster.leader().ask("SET", key, value) == "OK")
        return value

    def ctl(self, server, *words):
        return succeeded(ctl(*words, node=server, env=on_raft_ports([server])[1]))

    def back_up(self):
        path = next(self.paths)
        self.ctl(self.clusters[0].leader(), "backup", path)
        return path

    def wipe(self, servers):
        for server in servers:
            server.kill()
        for server in servers:
            shutil.rmtree(server.folder)
            server.start(wait=False)
        wait_until("they answer", lambda: all(server.status() for server in servers))

    def restore(self, cluster):
        backup = self.back_up()
        self.write()
        recover(cluster.servers, "--from", backup)

    def lose_all_disks(self, cluster):
        backup = self.back_up()
        self.wipe(cluster.servers)
        if not self.shard:
            cluster.wait_serving()  # The nodes have bootstrapped an empty cluster.
        recover([server for each in self.clusters for server in each.servers], *self.shard, "--from", backup)

    def undo_flush(self, cluster):
        archive, leader = next(self.paths), cluster.leader()
        self.ctl(leader, "archive", archive, "--once")
        assert leader.command("FLUSHALL") == "OK"
        self.ctl(leader, "archive", archive, "--once")
        if self.shard:
            archive /= f"shard-{self.shard[1]}"
        position = self.ctl(leader, "log", archive, "--match", "flushall").split()[0]
        recover([leader], "--from", archive, "--until-index", position)

    def damage_log(self, cluster):
        (server,) = cluster.servers
        ok(server.command("RAFT.CHECKPOINT"))
        server.kill()
        shutil.rmtree(server.folder / "log")
        server.start(wait=False)
        wait_until("it needs recovery", lambda: server.status().get("state") == "needs-recovery")
        recover([server], *self.shard)

    def lose_disk(self, cluster):
        self.wipe([self.chance.choice(cluster.servers)])
        cluster.wait_serving()

    def replace(self, cluster):
        self.ctl(cluster.leader(), "replace", "--yes", cluster.followers()[0].id)

    def lose_quorum(self, cluster):
        survivor, (wiped, old) = cluster.leader(), cluster.followers()
        old.kill()
        self.wipe([wiped])
        recover([survivor], *self.shard)
        old.start(wait=False)
        wait_until("the old disk is fenced", lambda: old.status().get("state") == "fenced")
        self.ctl(survivor, "replace", "--yes", old.id)


ANY = [Operator.restore, Operator.lose_all_disks, Operator.undo_flush]
OF_ONE = [*ANY, Operator.damage_log]
OF_THREE = [*ANY, Operator.lose_disk, Operator.replace, Operator.lose_quorum]


@pytest.mark.parametrize("size", slow_except(1, [1, 3]))
def test_a_cluster_outlasts_all_procedures(start_cluster, secure, tmp_path, chance, size):
    cluster = start_cluster(secure, size, tls=True)
    Operator([cluster], ["key"], tmp_path, chance).follow(OF_ONE if size == 1 else OF_THREE)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_three_shards_outlast_all_procedures(start_shards, secure, tmp_path, chance, size):
    shards = start_shards(3, nodes=size, args=secure, tls=True)
    keys = [shards.key_on(index) for index in range(3)]
    Operator(shards.clusters, keys, tmp_path, chance).follow(OF_ONE if size == 1 else OF_THREE)
