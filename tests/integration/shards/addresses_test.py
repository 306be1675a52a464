"""`kiwi-ctl address` reconnects nodes and shards that have moved, and needs no leader (docs/guides/operate.md)."""
import re
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from testing.cluster import STEADY, Cluster
from testing.ctl import ctl, on_raft_ports, recover, refusal, succeeded
from testing.ports import free_port
from testing.resp import ok
from testing.shards import await_state, key_slot, raft_address, start_uninitialized
from testing.suites import slow_except
from testing.wait import wait_until

pytestmark = pytest.mark.probed(writes=False)


def start(servers):
    for server in servers:
        server.start(wait=False)
    for server in servers:
        wait_until(f"{server} listens", lambda: server.check_alive() and server.ask("PING"))


def restart(servers, raft_ports=()):
    """Kills all servers, and then starts them again. The first ones get the `raft_ports`."""
    for server in servers:
        server.kill()
    for server, port in zip(servers, raft_ports):
        server.args["raft.port"] = port
    start(servers)


def move(servers):
    restart(servers, [free_port() for _ in servers])


def address(servers, *flags):
    words, env = on_raft_ports(servers, *flags, "address")
    return ctl(*words, env=env)


def listed(server):
    """Returns the raft ports of all nodes, as the server knows them."""
    return [int(port) for port in re.findall(r"@(\d+)", str(server.ask("CLUSTER", "NODES")))]


def have_met(shards):
    return all(listed(server) == [other.raft_port for other in shards.servers] for server in shards.servers)


def assert_whole(shards):
    """Asserts that all nodes list all present addresses, and that a slot can move."""
    assert have_met(shards)
    for server in shards.servers:
        server.wait_ready()
    shards.await_agreement()
    key = shards.key_on(1)
    ok(shards.command("SET", key, "kept"))
    shards.migrate(1, 0, key_slot(key), key_slot(key))
    assert shards.leader(0).command("GET", key) == b"kept"


def test_all_members_move_and_then_swap_their_addresses():
    """The cluster has TLS, a password and a secret. The new addresses survive a restart."""
    with Cluster({"raft.secret": "0123456789abcdef" * 4}, tls=True) as cluster:
        servers = cluster.servers
        ok(cluster.leader().command("CONFIG", "SET", "requirepass", "sesame"))
        fresh = [free_port() for _ in servers]
        for ports in (fresh, fresh[1:] + fresh[:1]):
            restart(servers, ports)
            assert f"node 3 of shard 1 is at {raft_address(servers[2])}" in succeeded(address(servers))
        with servers[0].client() as client:
            wait_until("it has the password", lambda: client.command("AUTH", "sesame") == "OK")
            ok(client.command("CONFIG", "SET", "requirepass", ""))
        restart(servers)
        cluster.wait_serving()
        assert cluster.leader().members("address") == {server.id: raft_address(server) for server in servers}


@pytest.mark.slow
def test_members_are_named_in_several_runs(start_cluster):
    cluster = start_cluster()
    first, second, third = cluster.servers
    move(cluster.servers)
    assert "has no leader" in refusal(address([first], "--timeout", 1))
    partial = address([first, second])
    assert "node 3 of shard 1 does not answer" in succeeded(partial) + partial.stderr
    assert succeeded(address([first, third])).count(" is at ") == 3
    cluster.wait_serving()


def test_a_named_node_may_miss_the_first_call(start_shards):
    [server] = start_shards(shards=1).servers
    server.kill()
    server.args["raft.port"] = free_port()
    with ThreadPoolExecutor() as pool:
        with socket.create_server(("127.0.0.1", server.raft_port)) as listener:
            listener.settimeout(60)
            command = pool.submit(address, [server])
            listener.accept()[0].close()
        start([server])
        assert f"is at {raft_address(server)}" in succeeded(command.result())


def test_single_address_is_accepted_with_and_without_a_leader(start_cluster):
    cluster = start_cluster()
    first, second, third = cluster.servers
    move(cluster.servers)
    succeeded(ctl("address", 2, raft_address(second), node=first))
    leader = wait_until("two nodes elect a leader", cluster.claimed_leader)
    follower = second if leader is first else first
    wait_until("the follower knows it", lambda: follower.members().get(leader.id) == "leader")
    succeeded(ctl("address", 3, raft_address(third), node=follower))
    cluster.wait_serving()


@pytest.mark.slow
def test_all_shards_move(start_shards):
    shards = start_shards(shards=2, args=STEADY)
    shards.add_shard(shards.new_cluster(3))
    move(shards.servers)
    succeeded(address(shards.servers))
    assert_whole(shards)
    restart(shards.servers)
    wait_until("all nodes have applied their logs", lambda: have_met(shards))
    assert_whole(shards)


def test_one_shard_moves_or_two_swap_their_addresses(start_shards):
    shards = start_shards()
    one, two = shards.servers
    for server in (two, one):
        move([server])
        wait_until("it names the command", lambda: "kiwi-ctl address" in str(server.ask("DBSIZE")))
        succeeded(address([server]))
        assert_whole(shards)
    restart([one, two], [two.raft_port, one.raft_port])
    succeeded(address([one, two]))
    assert_whole(shards)


def test_waiver_lets_moved_shards_meet(start_shards):
    shards = start_shards()
    move(shards.servers)
    for server in shards.servers:
        wait_until("it has tried to check in", lambda: "kiwi-ctl address" in str(server.ask("DBSIZE")))
    recover(shards.servers, "--shard", 1, "--waive")
    wait_until("the shards meet", lambda: have_met(shards))


def test_wrong_addresses_change_nothing(start_shards):
    shards, stranger = start_shards(), start_shards(shards=1).servers[0]
    one, two = shards.servers
    absent, blank, copy = (shards.new_cluster().servers[0] for _ in range(3))
    start_uninitialized([blank])
    two.kill()
    shutil.copytree(two.folder, copy.folder, dirs_exist_ok=True)
    before = listed(one)
    move([two])
    start([copy])
    for wrong, error in ((absent, "does not answer"), (blank, "belongs to no cluster"),
                         (stranger, "different clusters"), (copy, "one of them is a copy")):
        assert error in refusal(address([two, wrong]))
    copy.kill()
    two.args["raft.announce-raft-port"] = absent.raft_port
    restart([two])
    assert "correct its raft.announce-host" in refusal(address([two]))
    assert listed(one) == before
    await_state(two, "waiting")


@pytest.mark.parametrize("index", slow_except(1, [0, 1]))
def test_shard_that_moves_with_an_older_disk_does_not_serve(start_shards, tmp_path, index):
    shards = start_shards()
    older = shards.leader(index)
    slot = key_slot(shards.key_on(index))
    older.pause()
    shutil.copytree(older.folder, tmp_path / "disk")
    older.resume()
    shards.migrate(index, 1 - index, slot, slot)
    older.kill()
    shutil.rmtree(older.folder)
    shutil.copytree(tmp_path / "disk", older.folder)
    older.args["raft.port"] = free_port()
    start([older])
    assert "needs-recovery" in refusal(address([older]))
    await_state(older, "needs-recovery")
