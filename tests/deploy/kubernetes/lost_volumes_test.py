"""Lost pods and volumes, and the disaster recovery of docs/guides/kubernetes.md."""
import pytest

from helm_release import ARCHIVE, eventually
from testing.ctl import succeeded

pytestmark = pytest.mark.suite("helm", full=True)


def test_a_single_node_that_has_lost_its_volume_waits_for_a_recovery(release):
    release.install("replicas=1,config.maxmemory=1000000000,config.latency-tracking=false,extraArgs={--timeout=77}")
    release.settle(1)
    assert release.command("CONFIG", "GET", "maxmemory") == [b"maxmemory", b"1000000000"]
    assert release.command("CONFIG", "GET", "timeout") == [b"timeout", b"77"]
    release.lose("kiwi-0")
    release.await_uninitialized("kiwi-0")
    release.upgrade("recover.generation=1,recover.from=empty")
    release.settle(1)
    release.fill()


def test_only_the_loss_of_a_majority_of_the_volumes_needs_a_recovery(release):
    release.install("replicas=3")
    pods = release.settle()
    with release.under_load("killing all pods", planned=False):
        release.lose(*pods, volumes=False)
        release.settle()
    release.lose("kiwi-0", "kiwi-1")
    release.await_uninitialized("kiwi-0", "kiwi-1")
    release.upgrade("recover.generation=1")
    release.await_setup()
    ids = release.members(release.settle()["kiwi-0"]).keys()
    with release.under_load("losing one more volume", planned=False):
        release.lose("kiwi-2")
        assert release.members(release.settle()["kiwi-2"]).keys() == ids


def test_a_release_that_has_lost_all_volumes_stays_uninitialized_until_it_is_recovered(release):
    values = f"{release.secured()},backup.enabled=true"
    release.install(f"{values},backup.keep=2")
    pods = release.settle()
    release.fill()
    assert release.command("ACL", "SETUSER", "app", "on", ">app") == "OK"
    ages = {"oldest.kiwi": 41, "old.kiwi": 40, "killed.kiwi.partial": 1}
    release.in_backups(";".join(f"touch -d '{days} days ago' kiwi-backup-{name}" for name, days in ages.items()))
    release.back_up()
    backups = release.in_backups("ls kiwi-*")
    assert backups[1:] == ["kiwi-backup-old.kiwi"]

    release.say("recovering from a damaged backup")
    release.upgrade("recover.generation=1,recover.from=backup,recover.backup=kiwi-backup-old.kiwi")
    release.await_setup("Failed")
    release.verify()

    release.say("installing again without the volumes")
    succeeded(release.api.helm("uninstall", "kiwi"))
    release.api.kubectl("delete", "pvc", *(f"data-{name}" for name in pods))
    release.install(f"{values},backup.keep=1")
    assert "was created before" in release.await_setup("Failed")
    release.await_uninitialized(*pods)
    release.back_up("Failed")
    assert release.in_backups("ls kiwi-*") == backups
    release.upgrade("recover.generation=1,recover.from=backup")
    release.await_setup()
    release.settle()
    release.verify()
    assert b"app" in release.command("ACL", "USERS")

    release.say("keeping the value")
    with release.under_load("upgrading after the recovery"):
        release.upgrade("backup.keep=3")
        release.await_setup()
    release.lose(*pods)
    release.upgrade("backup.keep=4")
    release.await_setup()
    release.await_uninitialized(*pods)


def test_the_archive_undoes_a_flush(release):
    release.install(f"{release.secured()},{ARCHIVE}")
    release.settle()
    assert release.command("CONFIG", "GET", "maxmemory") == [b"maxmemory", b"%d" % (1190 << 20)]
    (archiver,) = release.pods("archive")
    volumes = release.api.get("Pod", archiver)["spec"]["volumes"]
    assert not any("emptyDir" in volume for volume in volumes), "it would stop kubectl drain"
    eventually("a backup is stored", lambda: "stored a backup" in release.api.log(archiver))
    release.fill()
    assert release.command("FLUSHALL") == "OK"
    search = ("exec", archiver, "--", "kiwi-ctl", "log", "/backups", "--match=flushall")
    position = eventually("the flush is archived", lambda: release.api.run("kubectl", *search).stdout.split())[0]
    release.upgrade(f"recover.generation=1,recover.from=archive,recover.args={{--until-index={position}}}")
    release.await_setup()
    release.settle()
    release.verify()


def test_a_pod_that_is_not_ready_may_be_evicted(release):
    release.install("config.maxmemory=mistake")
    pod = eventually("a pod crashes", lambda: [pod for pod in release.pods().values() if pod.restarts])[0]
    release.api.request("POST", "Pod", f"/{pod.name}/eviction",
                        {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}})
    eventually("the pod is gone", lambda: pod.uid not in release.uids())
