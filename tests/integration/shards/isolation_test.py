"""A shard that is removed, silent or wiped does no harm to the others, nor to their clients."""
import shutil

from testing.ctl import ctl, succeeded
from testing.ports import free_port
from testing.resp import encode, error_of, ok, unanswered
from testing.shards import raft_address, shard_status
from testing.wait import wait_until


def test_removed_shard_cannot_act_for_a_deleted_user(start_shards):
    shards = start_shards(shards=2, balanced=False)
    first, removed = shards.servers
    ok(first.command("ACL", "SETUSER", "former", "on", ">secret", "+@all", "&*"))
    ok(shards.admin("SHARD", "REMOVE", 2, index=1))
    assert first.command("ACL", "DELUSER", "former") == 1

    with removed.client() as former, first.client() as listener:
        ok(former.command("AUTH", "former", "secret"))
        listener.command("SUBSCRIBE", "news")
        former.command("PUBLISH", "news", "forged")
        address = raft_address(removed)
        for change in (("ADD", address), ("BALANCER", "ON"), ("REMOVE", 3), ("SPARE", "ADD", address),
                       ("ISOLATE", 5)):
            assert "no longer part" in error_of(former.command("SHARD", *change))
        ok(former.command("SHARD", "REMOVE", 2))
        first.command("PUBLISH", "news", "genuine")
        assert listener.read() == [b"message", b"news", b"genuine"]


def test_removed_member_cannot_act_for_a_deleted_user(start_shards):
    shards = start_shards(shards=1)
    second = shards.add_shard(shards.new_cluster(3).start())
    first, removed = shards.leader(0), second.followers()[0]
    ok(first.command("ACL", "SETUSER", "former", "on", ">secret", "+@all", "&*"))
    wait_until("the node has the user", lambda: removed.ask("AUTH", "former", "secret") == "OK")
    succeeded(ctl("remove", removed.id, "force", node=second.leader()))
    wait_until("the node knows of its removal", lambda: "removed" in str(removed.ask("GET", "a")))
    assert first.command("ACL", "DELUSER", "former") == 1

    with removed.client() as former, first.client() as listener:
        ok(former.command("AUTH", "former", "secret"))
        listener.command("SUBSCRIBE", "news")
        former.command("PUBLISH", "news", "forged")
        assert "this node was removed" in error_of(former.command("SHARD", "DRAIN", 2))
        first.command("PUBLISH", "news", "genuine")
        assert listener.read() == [b"message", b"news", b"genuine"]


def test_commands_that_wait_for_the_first_shard_leave_a_worker_free(start_shards):
    shards = start_shards(shards=2, args={"runtime.storage-threads-max": 1})
    first, second = shards.servers
    key = shards.key_on(1)
    first.pause()
    with (second.client() as config, second.client() as queued_config, second.client() as health,
          second.client() as balancer):
        config.send(encode("CONFIG", "SET", "maxmemory", "1gb"))
        queued_config.send(encode("CONFIG", "SET", "maxmemory", "2gb"))
        health.send(encode("SHARD", "HEALTH"))
        balancer.send(encode("SHARD", "BALANCER", "OFF"))
        for number in range(1, 21):
            assert second.command("EVAL", "return redis.call('INCR', KEYS[1])", 1, key) == number
        assert unanswered(config) and unanswered(queued_config)
        assert unanswered(health) and unanswered(balancer)
        second.stop()
    first.resume()


def test_wiped_shard_serves_nothing(start_shards):
    shards = start_shards(shards=2, args={"shard.required": "yes"})
    first, wiped = shards.servers
    key = shards.key_on(0)
    first.pause()
    wiped.kill()
    shutil.rmtree(wiped.folder)
    wiped.folder.mkdir()
    wiped.start()
    for command in (("SET", key, "lost"), ("GET", key), ("EVAL", f"redis.call('SET', '{key}', 'lost')", 0)):
        assert error_of(wiped.command(*command)) == "CLUSTERDOWN Hash slot not served"
    assert wiped.command("CLUSTER", "SLOTS") == [] and b"cluster_state:fail" in wiped.command("CLUSTER", "INFO")
    assert error_of(wiped.command("PSYNC", "?", -1)).startswith("NOMASTERLINK")
    assert "not yet a shard" in error_of(wiped.command("RAFT.FETCH_BACKUP", 0))

    # The calls of another shard protect it even without the option.
    first.resume()
    wiped.stop()
    del wiped.args["shard.required"]
    wiped.start(wait=False)
    wait_until("the node refuses clients", lambda: "lacks the data of its shard" in str(wiped.ask("GET", key)))
    assert error_of(wiped.command("SHARD", "INIT")) and shard_status(wiped)["shard"] == 0
    ok(first.command("SET", key, "value"))
    assert "shard 2 is missing" in succeeded(ctl("shard", "reconnect", "--forget-missing", "--accept-loss", node=first))


def test_wiped_first_shard_cannot_add_its_former_shard(start_shards):
    """The Helm chart adds all shards at each upgrade."""
    shards = start_shards(shards=2, args={"shard.required": "yes"})
    wiped, second = shards.servers
    second.pause()
    wiped.kill()
    shutil.rmtree(wiped.folder)
    wiped.folder.mkdir()
    wiped.start()
    assert error_of(wiped.command("SHARD", "ADD", raft_address(second)))
    second.resume()
    assert error_of(wiped.command("SHARD", "ADD", raft_address(second)))
    assert shard_status(wiped)["shard"] == 0


def test_cluster_with_keys_serves_until_it_becomes_the_first_shard(start_node):
    node = start_node({"cluster-enabled": "yes"})
    ok(node.command("SET", "key", 1))
    node.stop()
    node.args["shard.required"] = "yes"
    assert "a shard needs" in node.refused_start()
    node.args["raft.port"] = free_port()
    assert node.start().command("INCR", "key") == 2
