"""A backup taken under load is a consistent snapshot with all acknowledged writes, and restores as a new server.

A restore refuses a file that is not a backup, and a directory that is not empty.
"""
import threading

import pytest

from testing.cluster import STEADY
from testing.ctl import ctl, succeeded
from testing.resp import RespError, error_of, fetch_backup, ok
from testing.server import FAULTS, LOG_ENGINES, Server
from testing.suites import slow_except
from testing.wait import wait_until

WRITERS = 4


class Load:
    """Writers that each count up, and write the key of each number in the same transaction."""

    def __init__(self, server):
        self.server = server
        self.acknowledged = [0] * WRITERS
        self.stop = threading.Event()
        self.threads = [threading.Thread(target=self._write, args=(i,), daemon=True) for i in range(WRITERS)]

    def _write(self, writer):
        with self.server.client() as client:
            while not self.stop.is_set():
                n = self.acknowledged[writer] + 1
                client.command("MULTI")
                client.command("SET", f"count:{writer}", n)
                client.command("SET", f"key:{writer}:{n}", "v" * (n % 2000))
                client.command("HSET", f"hash:{writer}", f"field {n}", n)
                reply = client.command("EXEC")
                assert not isinstance(reply, RespError), reply
                self.acknowledged[writer] = n

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *unused):
        self.stop.set()
        for thread in self.threads:
            thread.join()


def backup(server, path):
    with server.client() as client:
        return fetch_backup(client, path)


def check_moment(client, at_least):
    """Checks that each writer has exactly the keys up to its count."""
    keys = 0
    for writer in range(WRITERS):
        count = int(client.command("GET", f"count:{writer}") or 0)
        assert count >= at_least[writer], f"writer {writer}: {count} < {at_least[writer]} acknowledged"
        assert client.command("HLEN", f"hash:{writer}") == count
        for n in range(1, count + 1):
            assert client.command("STRLEN", f"key:{writer}:{n}") == n % 2000, f"key:{writer}:{n}"
        keys += count + 2
    assert client.command("DBSIZE") == keys + 1, "nothing from behind the moment"


@pytest.fixture(params=LOG_ENGINES)
def args(request):
    return {"storage.backend": request.param}


@pytest.mark.parametrize("args", slow_except("segments", LOG_ENGINES), indirect=True)
@pytest.mark.smoke
def test_a_backup_under_load_is_consistent_and_restores(start_node, tmp_path, args):
    with Server(args, folder=tmp_path / "first") as node:
        with node.client() as client:
            client.command("SET", "large", "L" * 3_000_000)
        with Load(node) as load:
            wait_until("writes flow", lambda: min(load.acknowledged) > 200)
            before = list(load.acknowledged)
            file = backup(node, tmp_path / "monday")
            wait_until("writes continue", lambda: min(
                a - b for a, b in zip(load.acknowledged, before)) > 50, 60)
        # The load has ended, so the next backup must equal the server's data.
        second = tmp_path / "tuesday"
        succeeded(ctl("backup", second, node=node))
        with node.client() as client:
            digest = client.command("DEBUG", "DIGEST")
            refused = client.command("RAFT.FETCH_BACKUP", 5)
            assert isinstance(refused, RespError) and "start again at 0" in str(refused), refused
            fetch_backup(client, tmp_path / "fetched")

    with Server({"restore-from": file, **args}, folder=tmp_path / "of monday") as node:
        with node.client() as client:
            check_moment(client, before)
    with Server({"restore-from": tmp_path / "fetched", **args}, folder=tmp_path / "fetched one") as node, \
            node.client() as client:
        assert client.command("DEBUG", "DIGEST") == digest
    node = start_node({"restore-from": second, **args}, folder=tmp_path / "of tuesday")
    with node.client() as client:
        assert client.command("DEBUG", "DIGEST") == digest
        assert client.command("SET", "written", "afterwards") == "OK"
    # A second start with the option would restore over existing data.
    node.stop()
    assert "empty data directory" in node.refused_start()
    del node.args["restore-from"]
    node.start()
    node.kill()
    node.start()
    with node.client() as client:
        assert client.command("GET", "written") == b"afterwards"
        client.command("DEL", "written")
        assert client.command("DEBUG", "DIGEST") == digest


def test_a_damaged_or_missing_backup_is_refused(tmp_path, start_node, args):
    node = start_node(args)
    assert node.command("DEBUG", "POPULATE", 10_000, "key", 300) == "OK"
    content = bytearray(backup(node, tmp_path / "monday").read_bytes())
    (tmp_path / "cut").write_bytes(content[:-1])
    content[len(content) // 2] ^= 1
    (tmp_path / "damaged").write_bytes(content)
    for name in ("damaged", "cut", "missing"):
        refusing = Server({"restore-from": tmp_path / name, **args})
        assert str(tmp_path / name) in refusing.refused_start()
        assert [file.name for file in refusing.folder.iterdir()] in ([], ["kiwi.lock"])


def test_a_backup_of_a_lagging_follower_holds_all_acknowledged_writes(start_cluster, start_node, tmp_path):
    cluster = start_cluster(STEADY | {**FAULTS, "raft.leader-wait-ms": 30_000})
    leader, follower = cluster.leader(), cluster.followers()[0]
    ok(follower.command("FAULT.INJECT", "delay", 300, "from", leader.id))
    ok(leader.command("SET", "acknowledged", 1))
    file = backup(follower, tmp_path / "monday")
    assert start_node({"restore-from": file}).command("GET", "acknowledged") == b"1"


@pytest.mark.slow
@pytest.mark.parametrize("role", ["follower", "leader"])
def test_an_isolated_node_saves_its_data_only_on_request(start_cluster, start_node, tmp_path, role):
    cluster = start_cluster(STEADY | {**FAULTS, "raft.leader-wait-ms": 200})
    leader = cluster.wait_serving()
    isolated = leader if role == "leader" else cluster.followers()[0]
    other = next(node for node in cluster.servers if node is not isolated)
    wait_until("the node has the first write", lambda: isolated.ask("EXISTS", "serving") == 1)
    ok(isolated.command("FAULT.INJECT", "partition"))
    wait_until("the majority takes a write", lambda: other.ask("SET", "acknowledged", 1) == "OK")

    for command, code in [(("RAFT.FETCH_BACKUP", 0), "TRYAGAIN"),
                          (("SYNC",), "NOMASTERLINK"), (("PSYNC", "?", -1), "NOMASTERLINK"),
                          (("SAVE",), "ERR cannot save"), (("BGSAVE",), "ERR cannot save")]:
        assert error_of(isolated.command(*command)).startswith(code), command
    file = tmp_path / "backup"
    assert ctl("--timeout", 1, "backup", file, node=isolated).returncode != 0 and not file.exists()

    succeeded(ctl("backup", "--stale", file, node=isolated))
    assert start_node({"restore-from": file}).command("KEYS", "*") == [b"serving"]
