"""A shard or node that is removed, silent or cut off does no harm to the others, nor to their clients."""
import pytest

from testing.cluster import STEADY
from testing.ctl import ctl, succeeded
from testing.resp import encode, error_of, ok, unanswered
from testing.server import FAULTS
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
        for change in (("ADD", address), ("BALANCER", "ON"), ("REMOVE", 2), ("SPARE", "REMOVE", address)):
            assert "nothing was changed" in error_of(former.command("SHARD", *change))
        first.command("PUBLISH", "news", "genuine")
        assert listener.read() == [b"message", b"news", b"genuine"]


def test_removed_member_cannot_act_for_a_deleted_user(start_shards):
    shards = start_shards(shards=1)
    second = shards.add_shard(shards.new_cluster(3))
    first, removed = shards.leader(0), second.followers()[0]
    ok(first.command("ACL", "SETUSER", "former", "on", ">secret", "+@all", "&*"))
    wait_until("the node has the user", lambda: removed.ask("AUTH", "former", "secret") == "OK")
    succeeded(ctl("remove", "--yes", removed.id, "force", node=second.leader()))
    wait_until("the node knows of its removal", lambda: "removed" in str(removed.ask("GET", "a")))
    assert first.command("ACL", "DELUSER", "former") == 1

    with removed.client() as former, first.client() as listener:
        ok(former.command("AUTH", "former", "secret"))
        listener.command("SUBSCRIBE", "news")
        assert "fenced" in error_of(former.command("SHARD", "DRAIN", 2))
        with pytest.raises(ConnectionError):  # Redis never refuses PUBLISH, so the node closes the connection.
            former.command("PUBLISH", "news", "forged")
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


@pytest.mark.slow
def test_deleted_admin_drains_no_shard_through_a_follower_that_is_cut_off(start_shards):
    shards = start_shards(shards=1, args=FAULTS | STEADY)
    first, second = shards.leader(0), shards.add_shard(shards.new_cluster(3))
    follower = second.followers()[0]
    ok(first.command("ACL", "SETUSER", "leaver", "on", ">secret", "+@all"))
    with follower.client() as leaver:
        wait_until("the user logs in", lambda: leaver.command("AUTH", "leaver", "secret") == "OK")
        for other in set(second.servers) - {follower}:
            assert follower.command("FAULT.INJECT", "partition", "to", other.id)
            assert other.command("FAULT.INJECT", "partition", "to", follower.id)
        assert first.command("ACL", "DELUSER", "leaver") == 1
        assert error_of(leaver.command("SHARD", "DRAIN", 2))
    assert not shard_status(first)["shards"][1]["draining"]
