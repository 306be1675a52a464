"""Releases with shards."""
import pytest

from helm_release import eventually
from testing.ctl import refusal, succeeded
from testing.resp import as_dict

pytestmark = pytest.mark.suite("helm", full=True)
QUICK_BALANCER = "config.shard\\.rest-ms=500"


def await_shards(release, ids, replicas):
    """Waits until exactly the shards `ids` hold keys and no slots move, and verifies the keys."""
    def balanced():
        status = release.command("SHARD", "STATUS")
        shards = [as_dict(shard) for shard in as_dict(status).get("shards", [])]
        # A cluster lists no shards until it has had a second one.
        return (isinstance(status, list) and ([shard["id"] for shard in shards] or [1]) == ids
                and all(shard["keys"] and not shard["migrating"] for shard in shards))
    release.settle(replicas, len(ids))
    eventually(f"the shards {ids} hold the keys", balanced)
    release.verify()


def scale(release, ids, replicas):
    with release.under_load(f"scaling to the shards {ids}"):
        release.upgrade(f"shards={len(ids)}")
        await_shards(release, ids, replicas)


def test_a_release_with_tls_gains_a_shard_restarts_and_loses_the_shard(release):
    release.install(f"{release.secured()},shards=1,{QUICK_BALANCER}")
    release.settle()
    scale(release, [1, 2], 3)
    with release.under_load("restarting both shards"):
        release.restart()
        release.settle(3, 2)
    before = release.uids()
    scale(release, [1], 3)
    assert release.uids() < before, "scaling restarts no pod of the first shard"


def test_shards_survive_rollbacks_and_mistakes(release):
    release.install(f"replicas=1,{QUICK_BALANCER}")
    release.settle(1)
    release.fill()
    for values in ("config.cluster-enabled=true", "shards=1"):
        release.upgrade(values)
        release.settle(1)
    scale(release, [1, 2], 1)
    succeeded(release.api.helm("rollback", "kiwi"))
    await_shards(release, [1], 1)

    release.say("growing on the volume of the removed shard")
    scale(release, [1, 2], 1)
    scale(release, [1], 1)

    release.say("growing on a new volume, which gives the second StatefulSet the number 3")
    release.api.kubectl("delete", "pvc", "data-kiwi-shard2-0")
    scale(release, [1, 3], 1)

    release.say("deleting a shard with its slots")
    release.upgrade("shards=1", "--no-hooks")
    eventually("the second shard is gone", lambda: len(release.pods()) == 1)
    succeeded(release.api.helm("rollback", "kiwi"))
    await_shards(release, [1, 3], 1)

    release.say("failing to remove a shard")
    assert release.command("ACL", "SETUSER", "default", "-shard|drain") == "OK"
    assert "remove-shards" in refusal(release.try_upgrade("shards=1"))
    await_shards(release, [1, 3], 1)

    release.say("rolling back to a revision without shards and cluster mode")
    release.upgrade("shards=2")
    assert "immutable" in refusal(release.api.helm("rollback", "kiwi", 1))
    succeeded(release.api.helm("rollback", "kiwi"))
    await_shards(release, [1, 3], 1)


@pytest.mark.parametrize("replicas", [1, 3])
def test_a_backup_recovers_one_shard_or_all(release, replicas):
    release.install(f"{release.secured()},replicas={replicas},shards=2,{QUICK_BALANCER}", "--wait", "--wait-for-jobs")
    release.upgrade("backup.enabled=true")
    release.fill()
    await_shards(release, [1, 2], replicas)
    assert release.command("ACL", "SETUSER", "app", "on", ">app") == "OK"
    release.back_up()

    second = release.pods("server-shard2")
    release.lose(*second)
    release.await_uninitialized(*second)
    release.upgrade("recover.shard=2,recover.generation=1,recover.from=backup")
    release.await_setup()
    await_shards(release, [1, 2], replicas)
    release.back_up()
    assert release.command("SET", "later", 1) == "OK"

    release.say("losing all volumes")
    release.lose(*release.pods())
    release.upgrade("recover.shard=0,recover.generation=2")
    release.await_setup()
    await_shards(release, [1, 2], replicas)
    assert release.command("EXISTS", "later") == 0
    assert b"app" in release.ask(release.pods()["kiwi-shard2-0"], "ACL", "USERS")


def test_a_sharded_cache_needs_no_volumes_and_returns_from_the_loss_of_all_pods(release):
    release.install("cache=true,shards=2,replicas=1")
    pods = release.settle(1, 2)
    eventually("the cache serves", lambda: release.command("SET", "key", 1) == "OK")
    assert not release.api.list("PersistentVolumeClaim") and not release.api.list("Job")
    release.lose(*pods)
    release.settle(1, 2)
    eventually("the cache serves without keys", lambda: release.command("EXISTS", "key") == 0)
