"""Planned changes lose no key and hardly interrupt writes, whichever tool makes them."""
import time

import pytest

from helm_release import ARCHIVE, KINDS, SECONDS, eventually
from testing.ctl import refusal, succeeded

pytestmark = pytest.mark.suite("helm", full=True)
both_kinds = pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)


@both_kinds
def test_helm_scales_and_reconfigures_in_one_upgrade(release, kind):
    release.install(kind, "--wait")
    release.settle()
    first = release.uids()
    with release.under_load("scaling to 5"):
        release.upgrade("replicas=5")
        release.settle(5)
    assert first < release.uids(), "scaling restarts no pod"
    with release.under_load("scaling to 3 with a new configuration"):
        release.upgrade("replicas=3,config.timeout=300")
        eventually("two pods are gone", lambda: not {"kiwi-3", "kiwi-4"} & release.pods().keys())
        roles = eventually("kiwi-0 answers", lambda: release.members(release.pods()["kiwi-0"])).values()
        assert sum(role != "learner" for role in roles) <= 3, "members leave before their pods"
        release.settle()
    assert not first & release.uids()


@both_kinds
def test_rendered_manifests_scale_but_cannot_leave_a_single_node(release, kind):
    values = f"{kind},{release.own_secret()}"
    succeeded(release.try_apply(f"{values},replicas=5"))
    release.settle(5)
    with release.under_load("applying 3 replicas with a new configuration"):
        succeeded(release.try_apply(f"{values},config.timeout=300"))
        release.settle()
    before = release.uids()
    with release.under_load("applying 1 replica"):
        assert "StatefulSet" in refusal(release.try_apply(f"{values},replicas=1"))
        # kubectl has applied the other objects. A pod must be able to start with them.
        release.api.delete("Pod", "kiwi-2")
        release.settle()
    assert len(release.uids() & before) == 2


@both_kinds
@pytest.mark.parametrize("tool", ["helm", "kubectl"])
def test_a_rollout_waits_while_a_pod_is_down(release, kind, tool):
    release.install(kind)
    before = release.settle()
    with release.under_load(f"a rollout by {tool} while kiwi-0 is down"):
        with release.api.unschedulable("kiwi-0"):
            release.api.delete("Pod", "kiwi-0")
            eventually("kiwi-0 is down", lambda: before["kiwi-0"].uid not in release.uids())
            # Both waits outlast Kubernetes's default grace period.
            if tool == "helm":
                refusal(release.try_upgrade("config.timeout=300", "--wait", "--timeout=40s"))
            else:
                release.restart()
                time.sleep(40)
            assert {before["kiwi-1"].uid, before["kiwi-2"].uid} < release.uids()
            assert "is down" in refusal(release.api.run("kubectl", "exec", "kiwi-1", "--", "kiwi-ctl", "ok-to-stop"))
            release.api.kubectl("delete", "pod", "kiwi-0", f"--timeout={SECONDS}s")
        release.settle()
    assert not {pod.uid for pod in before.values()} & release.uids()


@both_kinds
def test_a_mistake_reaches_only_one_pod_which_can_be_replaced(release, kind):
    release.install(kind)
    before = release.settle()
    with release.under_load("rolling out a mistake, and rolling it back"):
        release.upgrade("config.maxmemory=mistake")
        eventually("a pod crashes", lambda: any(pod.restarts for pod in release.pods().values()))
        succeeded(release.api.helm("rollback", "kiwi"))
        release.settle()
    assert {before["kiwi-0"].uid, before["kiwi-1"].uid} < release.uids()


@both_kinds
def test_the_last_release_upgrades_to_this_one(release, kind):
    release.install(kind, last_release=True)
    release.settle()
    before = release.uids()
    with release.under_load("upgrading the chart and the image"):
        # With this limit, a new release would get larger volumes. Those of a StatefulSet cannot change.
        release.upgrade("resources.limits.memory=8Gi")
        release.settle()
    assert not before & release.uids()
    succeeded(release.api.helm("test", "kiwi"))


def test_a_single_node_of_the_last_release_upgrades_with_its_old_values(release):
    release.install("replicas=1", last_release=True)
    release.settle(1)
    release.fill()
    release.upgrade("replicas=1", "--reuse-values")
    release.settle(1)
    release.verify()


@pytest.mark.parametrize("replicas", [1, 3])
def test_rendered_manifests_upgrade_the_last_release(release, replicas):
    values = f"replicas={replicas},{release.own_secret()}"
    succeeded(release.try_apply(values, last_release=True))
    release.settle(replicas)
    before = release.uids()
    with release.under_load("applying the new chart and image", planned=replicas > 1):
        succeeded(release.try_apply(values))
        release.settle(replicas)
    assert not before & release.uids()


def test_a_majority_leaves_in_one_step_and_returns_on_its_old_volumes(release):
    release.install("replicas=7")
    release.settle(7)
    for replicas in (3, 5):
        with release.under_load(f"scaling to {replicas}"):
            release.upgrade(f"replicas={replicas}")
            release.settle(replicas)
    with release.under_load("losing two of five volumes", planned=False):
        release.lose("kiwi-0", "kiwi-4")
        release.settle(5)


def test_a_release_with_tls_restarts_and_uninstalls(release):
    release.install(release.secured())
    release.settle()
    assert "kiwi-1" in release.api.kubectl("exec", "kiwi-0", "--", "kiwi-ctl", "status")
    succeeded(release.api.helm("test", "kiwi"))
    with release.under_load("kubectl rollout restart"):
        release.restart()
        release.settle()
    succeeded(release.api.helm("uninstall", "kiwi"))
    eventually("no pod waits for the others", lambda: not release.pods())


def change_secret(release, password):
    release.api.request("PATCH", "Secret", "/kiwi", {"stringData": {"password": password}})


def await_rejection(release, password):
    eventually("the old password fails", lambda: str(release.command("AUTH", password)).startswith("WRONGPASS"))


@both_kinds
def test_the_password_rotates_without_failed_requests(release, kind):
    release.install(kind)
    pods, old = release.settle(), release.password()
    with release.under_load("rotating the password") as errors:
        assert release.command("ACL", "SETUSER", "default", ">rotated") == "OK"
        change_secret(release, "rotated")
        release.client("log_in", "rotated")
        release.restart()
        release.settle()
        await_rejection(release, old)
    # Any restart closes the connections that clients keep open.
    assert errors.keys() <= {"pooled connection closed"}
    release.upgrade("replicas=3")
    assert release.password() == "rotated"
    release.lose(*pods, volumes=False)
    release.settle()
    assert (release.command("DBSIZE") == 0) == (kind == KINDS["cache"])


@pytest.mark.parametrize("values", [ARCHIVE, KINDS["cache"]], ids=KINDS)
def test_a_changed_secret_replaces_only_the_password_of_the_default_user(release, values):
    release.install(values)
    release.settle()
    old = release.password()
    assert release.command("ACL", "SETUSER", "app", "on", ">app", "~*", "+@all") == "OK"
    release.client("log_in", "app", "app")
    for archiver in release.pods("archive"):
        eventually("a backup is stored", lambda: "stored a backup" in release.api.log(archiver))
    restarts = {name: pod.restarts for name, pod in release.pods("archive").items()}
    with release.under_load("restarting with a changed Secret"):
        change_secret(release, "changed")
        release.restart()
        release.settle()
        await_rejection(release, old)
    assert release.command("AUTH", "changed") == release.command("SET", "afterwards", 1) == "OK"
    for archiver, count in restarts.items():
        search = ("exec", archiver, "--", "kiwi-ctl", "log", "/backups", "--match=afterwards")
        eventually("the archiver follows", lambda: "afterwards" in release.api.run("kubectl", *search).stdout)
        assert release.pods("archive")[archiver].restarts == count


def test_an_archiver_that_restarts_with_a_changed_secret_waits_for_the_servers(release):
    release.install(ARCHIVE)
    release.settle()
    (first,) = release.pods("archive")
    eventually("a backup is stored", lambda: "stored a backup" in release.api.log(first))
    change_secret(release, "changed")
    release.api.kubectl("delete", "pod", first)
    (archiver,) = eventually("another archiver starts", lambda: release.pods("archive").keys() - {first})
    eventually("the archiver complains", lambda: "WRONGPASS" in release.api.log(archiver))
    assert release.command("SET", "meanwhile", 1) == "OK"
    release.restart()
    search = ("exec", archiver, "--", "kiwi-ctl", "log", "/backups", "--match=meanwhile")
    eventually("the archiver follows", lambda: "meanwhile" in release.api.run("kubectl", *search).stdout)
    assert release.pods("archive")[archiver].restarts == 0


def test_a_full_cache_follows_a_lower_memory_limit(release):
    def maxmemory():
        return int(release.command("CONFIG", "GET", "maxmemory")[1])

    # Only the filler may be evicted, so the client can verify its keys.
    release.install("cache=true,resources.limits.memory=512Mi,config.maxmemory-policy=volatile-lru")
    release.settle()
    before = maxmemory()
    script = "for i = 1, 100 do redis.call('SET', ARGV[1] .. ':' .. i, string.rep('x', 20000), 'EX', 9999) end return 1"
    for batch in range(before // 2_000_000 + 5):
        eventually("the filler is written", lambda: release.command("EVAL", script, 0, batch) == 1)
    with release.under_load("lowering the memory limit"):
        release.upgrade("resources.limits.memory=256Mi")
        assert not any(pod.restarts for pod in release.settle().values())
    eventually("maxmemory follows", lambda: maxmemory() < before)
