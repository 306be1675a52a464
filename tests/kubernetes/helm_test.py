"""The Helm chart against a real API server and real controllers. kubelet.py runs the pods."""
import base64
import contextlib
import itertools
import os
import random
import re
import ssl
import subprocess
import threading
import time

import pytest

import manifests
from control_plane import ApiError, ControlPlane
from kubelet import DOMAIN, Kubelet, create_network
from manifests import CHART
from testing import certificates
from testing.ctl import ctl, succeeded
from testing.resp import Client, as_dict
from testing.server import Supervisor
from testing.wait import join_all, wait_until

on_kubernetes = pytest.mark.suite("deploy", full=True)
SECONDS = 300
KEYS = range(100)
SECRETS = {"password": "p4ss", "raft-secret": "r" * 64, "metrics-token": "t0ken"}
EVERYTHING = ("users.existingSecret=users,"
              "tls.existingSecret=tls,tls.authClients=true,encryption.existingSecret=keys,backup.enabled=true,"
              "serviceMonitor.enabled=true,networkPolicy.enabled=true")
ARCHIVE = "archive.enabled=true,archive.args={--poll-ms=100}"
SERVICE_MONITORS = {
    "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
    "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced",
             "names": {"plural": "servicemonitors", "kind": "ServiceMonitor"},
             "versions": [{"name": "v1", "served": True, "storage": True, "schema": {
                 "openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}}]}}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    create_network()
    with ControlPlane(tmp_path_factory.mktemp("control-plane")) as running:
        running.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", SERVICE_MONITORS)
        yield running


def helm_set(api, values):
    return api.helm("upgrade", "--install", "--reuse-values", "kiwi", CHART, "--set", values)


def create_job(api, cron_job):
    """Does what `kubectl create job --from` does, and returns the name of the job."""
    name, spec = f"{cron_job}-{len(api.list('Job'))}", api.get("CronJob", cron_job)["spec"]["jobTemplate"]["spec"]
    api.create({"kind": "Job", "metadata": {"name": name}, "spec": spec | {"backoffLimit": 0}})
    return name


class Release:
    """The release "kiwi" with its running pods."""

    def __init__(self, kubelet, tls=None):
        self.kubelet, self.api, self._tls = kubelet, kubelet.api, tls
        secret = self.api.get("Secret", "kiwi")
        self.password = base64.b64decode(secret["data"]["password"]) if secret else SECRETS["password"]

    def ask(self, pod, *command):
        """Returns None if the pod does not answer."""
        with contextlib.suppress(OSError), Client(6379, pod.address, timeout=10, tls=self._tls) as client:
            return client.pipeline([("AUTH", self.password), command])[1]
        return None

    def members(self, pod):
        """Returns the roles of the members that this pod knows, by their ids."""
        members = as_dict(self.ask(pod, "RAFT.STATUS")).get("members", [])
        return {member["id"]: member["role"] for member in map(as_dict, members)}

    def settle(self, size, without=()):
        """Waits until `size` pods are ready and up to date, vote, and are none of `without`. Returns them by name."""
        def settled():
            stateful_set, pods = self.api.get("StatefulSet", "kiwi"), self.kubelet.servers()
            status = stateful_set["status"]
            if (status.get("observedGeneration"), status.get("updatedReplicas"), status.get("readyReplicas"),
                    len(pods)) != (stateful_set["metadata"]["generation"], size, size, size):
                return None
            views = [list(self.members(pod).values()) for pod in pods.values() if pod.ready and pod not in without]
            return len(views) == size and all(len(v) == size and "learner" not in v for v in views) and pods
        return wait_until(f"{size} pods are ready and vote", settled, SECONDS, 1)

    def volume(self, claim):
        return self.kubelet.folder / self.api.get("PersistentVolumeClaim", claim)["metadata"]["uid"]

    def await_job(self, name, phase):
        """Waits until an attempt of the job has ended in `phase`, and returns its output."""
        def ended():
            return [pod["metadata"]["name"] for pod in self.api.list("Pod")
                    if pod["metadata"]["labels"].get("job-name") == name and pod["status"]["phase"] == phase]
        return self.kubelet.log_of(wait_until(f"the job {name} has {phase}", ended, SECONDS, 1)[0])

    def back_up(self, phase="Succeeded"):
        return self.await_job(create_job(self.api, "kiwi-backup"), phase)

    def upgrade(self, values, phase="Succeeded"):
        """Returns the output of the new revision's setup job."""
        succeeded(helm_set(self.api, values))
        job = re.search(r"name: (kiwi-setup-\w+)", succeeded(self.api.helm("get", "manifest", "kiwi")))[1]
        return self.await_job(job, phase)

    def lose(self, *names):
        """Deletes pods with their volumes, and waits until they have stopped."""
        pods = [self.kubelet.servers()[name] for name in names]
        # No new pod may meet an old one, which would give it the data.
        with self.kubelet.starting:
            for name in names:
                self.api.delete("PersistentVolumeClaim", f"data-{name}")
                self.api.delete("Pod", name)
            for pod in pods:
                pod.deleted.set()
            join_all(pods)

    def await_uninitialized(self, *names):
        def uninitialized():
            pods = self.kubelet.servers()
            return all(name in pods and not pods[name].ready
                       and str(self.ask(pods[name], "GET", "key")).startswith("LOADING uninitialized")
                       for name in names)
        wait_until(f"{names} are uninitialized", uninitialized, SECONDS, 1)


class Load(threading.Thread):
    """Writes new keys through ready pods during a `with` block, and remembers the acknowledged ones."""

    def __init__(self, release):
        super().__init__()
        self._release, self._stopping, self.acknowledged = release, threading.Event(), []

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *unused):
        self._stopping.set()
        join_all([self])

    def run(self):
        for key in itertools.takewhile(lambda _: not self._stopping.wait(0.1), itertools.count()):
            ready = [pod for pod in self._release.kubelet.servers().values() if pod.ready]
            if ready and self._release.ask(random.choice(ready), "SET", key, key) == "OK":
                self.acknowledged.append(key)

    def check(self, pods):
        """Waits for further writes, and checks that each pod has all that were acknowledged. Returns `pods`."""
        count = len(self.acknowledged)
        wait_until("writes are acknowledged", lambda: len(self.acknowledged) > count + 5)
        keys = list(self.acknowledged)
        for pod in pods.values():
            assert self._release.ask(pod, "MGET", *keys) == [b"%d" % key for key in keys], pod.name
        return pods


def kubelet_of(api, folder, ipv6=False):
    return Kubelet(api, folder, Supervisor.current.folder, ipv6)


def test_the_manifests_belong_to_this_chart():
    text = manifests.FILE.read_text()
    body = text[text.index("---"):]
    assert text == manifests.header(body) + body, "run `make docs NAME=manifests`"


@on_kubernetes
def test_the_chart_passes_lint_and_renders_the_manifests():
    for values in ("replicas=3", "replicas=1", EVERYTHING, f"shards=3,{EVERYTHING},{ARCHIVE}", "cache=true,shards=2"):
        subprocess.run([manifests.TOOLS / "helm", "lint", "--strict", CHART, "--set", values], check=True)
    assert manifests.FILE.read_text() == manifests.render(), "run `make docs NAME=manifests`"


@on_kubernetes
@pytest.mark.parametrize("values, expected", [
    ("replicas=3", ["1190mb"]), ("resources.limits.memory=21.5Gi", ["16550mb"]),
    ("resources.limits.memory=4G", ["2549mb"]), ("resources.limits.memory=4000000000", ["2549mb"]),
    ("resources.limits.memory=256Mi", ["64mb"]), ("resources.limits=null", []),
    ("config.maxmemory=1gb", ["1gb"]), ("config.maxmemory=0", ["0"]), ("cache=true", [])])
def test_maxmemory_follows_the_memory_limit_unless_it_is_set(values, expected):
    text = subprocess.check_output([manifests.TOOLS / "helm", "template", CHART, "--set", values], text=True)
    assert re.findall(r"^ +maxmemory (.*)", text, re.M) == expected


@on_kubernetes
def test_a_bucket_replaces_the_claims_and_the_ids_can_be_left_to_openshift():
    import yaml  # `make test` collects this file without the package.
    values = ("s3.url=s3://b/p/,s3.existingSecret=aws,s3.endpoint=https://s3:9000,s3.caKey=ca.crt,archive.enabled=true,"
              "backup.enabled=true,recover.generation=1,recover.from=archive,podSecurityContext.runAsUser=null,"
              "podSecurityContext.runAsGroup=null,podSecurityContext.fsGroup=null")
    text = subprocess.check_output([manifests.TOOLS / "helm", "template", "kiwi", CHART, "--set", values], text=True)
    specs = {item["kind"]: item.get("spec") for item in yaml.safe_load_all(text) if item}
    assert "PersistentVolumeClaim" not in specs and "10001" not in text and "/backups" not in text
    for spec, location in [(specs["Deployment"], " s3://b/p/archive"), (specs["Job"], "--from=s3://b/p/archive "),
                           (specs["CronJob"]["jobTemplate"]["spec"], "prefix=s3://b/p/backup/kiwi-backup")]:
        pod = spec["template"]["spec"]
        (container,) = pod["containers"]
        mounts = {mount["mountPath"]: mount["name"] for mount in container["volumeMounts"]}
        assert location in container["command"][-1] and {"/tmp", "/etc/kiwi/s3"} <= set(mounts)
        assert sorted(mounts.values()) == sorted(volume["name"] for volume in pod["volumes"])
        assert {"name": "AWS_CA_BUNDLE", "value": "/etc/kiwi/s3/ca.crt"} in container["env"]


@on_kubernetes
@pytest.mark.parametrize("name, values", [
    ("bucket", "s3.url=s3://bucket/kiwi,s3.existingSecret=aws,s3.region=eu-west-1,backup.enabled=true"),
    ("tls", "tls.existingSecret=tls,backup.enabled=true,serviceMonitor.enabled=true"),
    ("secrets", "existingSecret=own,backup.enabled=true,backup.existingClaim=own,serviceMonitor.enabled=true,"
                "recover.generation=4,recover.from=backup"),
    ("placement", "antiAffinity=preferred,nodeSelector.disk=ssd,tolerations[0].operator=Exists,backup.enabled=true,"
                  "image.pullSecrets={registry},service.type=LoadBalancer,persistence.storageClass=fast,"
                  "networkPolicy.enabled=true,networkPolicy.monitors[0].podSelector.matchLabels.app=prometheus")])
def test_the_api_server_admits_the_pods_of_a_variant(plane, name, values):
    api = plane.namespace(name)
    succeeded(helm_set(api, values))
    create_job(api, "kiwi-backup")
    wait_until("three servers and both jobs are admitted", lambda: len(api.list("Pod")) == 5, SECONDS, 0.5)
    assert len(api.list("ServiceMonitor")) == ("serviceMonitor" in values)


@on_kubernetes
def test_the_service_of_the_clients_can_prefer_their_zone(plane):
    api = plane.namespace("zones")
    for values, expected in (("replicas=3", None), ("service.trafficDistribution=PreferClose", "PreferClose")):
        succeeded(helm_set(api, values))
        assert api.get("Service", "kiwi")["spec"].get("trafficDistribution") == expected
    assert "trafficDistribution" not in api.get("Service", "kiwi-nodes")["spec"]


@on_kubernetes
def test_unsafe_values_are_refused(plane):
    api = plane.namespace("refusals")
    succeeded(helm_set(api, "replicas=7"))
    for values, reason in [("replicas=3", "Scale to 4 first"), ("replicas=1", "between a single node and a cluster"),
                           ("replicas=2", "schema"), ("replica=5", "schema"), ("cache=true", "the value cache"),
                           ("recover.from=empty", "recover.generation"),
                           ("recover.generation=1,recover.backup=monday", "recover.from=backup")]:
        assert reason in helm_set(api, values).stderr
    assert api.get("StatefulSet", "kiwi")["spec"]["replicas"] == 7


@on_kubernetes
def test_a_rendered_chart_cannot_replace_the_secrets(plane):
    api = plane.namespace("rendered")
    succeeded(helm_set(api, "replicas=3"))
    succeeded(helm_set(api, "replicas=5"))
    with pytest.raises(ApiError, match="immutable"):
        api.request("PATCH", "Secret", "/kiwi", {"stringData": {"raft-secret": "drawn again"}})


@on_kubernetes
def test_a_single_node_serves_and_cannot_grow(plane, tmp_path):
    api = plane.namespace("single")
    succeeded(helm_set(api, "replicas=1,config.maxmemory=3000000000,config.latency-tracking=false,"
                            "extraArgs={--timeout=77}"))
    with kubelet_of(api, tmp_path) as kubelet:
        release = Release(kubelet)
        pod = release.settle(1)["kiwi-0"]
        assert release.ask(pod, "CONFIG", "GET", "maxmemory") == [b"maxmemory", b"3000000000"]
        assert release.ask(pod, "CONFIG", "GET", "timeout") == [b"timeout", b"77"]
        assert "between a single node and a cluster" in helm_set(api, "replicas=3").stderr

        release.lose("kiwi-0")
        release.await_uninitialized("kiwi-0")
        release.upgrade("recover.generation=1,recover.from=empty")
        assert release.ask(release.settle(1)["kiwi-0"], "SET", "key", 1) == "OK"


@on_kubernetes
def test_the_plain_manifests_form_a_cluster(plane, tmp_path):
    import yaml  # `make test` collects this file without the package.
    api = plane.namespace("kiwi")
    api.create_secret("kiwi-secrets", SECRETS)
    for manifest in yaml.safe_load_all(manifests.FILE.read_text()):
        api.create(manifest)
    with kubelet_of(api, tmp_path) as kubelet, Load(release := Release(kubelet)) as load:
        load.check(release.settle(3))


@on_kubernetes
def test_five_pods_form_a_cluster_over_ipv6(plane, tmp_path):
    api = plane.namespace("ipv6")
    succeeded(helm_set(api, "replicas=5,ipv6=true"))
    with kubelet_of(api, tmp_path, ipv6=True) as kubelet, Load(release := Release(kubelet)) as load:
        load.check(release.settle(5))


def install_everything(api, *values):
    """Installs the chart with all features, and returns a context for its clients."""
    names = [f"{name}.{api.name}.{DOMAIN}"
             for name in ("*.kiwi-nodes", "*.kiwi-shard2-nodes", "*.kiwi-shard3-nodes", "kiwi")]
    own = certificates.shared_ca().issue("pods", names)
    api.create_secret("tls", {"tls.crt": own.cert.read_text(), "tls.key": own.key.read_text(),
                              "ca.crt": own.ca.read_text()})
    api.create_secret("users", {"users.acl": "user reader on >reader ~* +get\n"})
    api.create_secret("keys", {"keys": os.urandom(32).hex() + "\n"})
    succeeded(helm_set(api, ",".join([EVERYTHING, *values])))
    context = certificates.client().context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_REQUIRED
    return context


@on_kubernetes
def test_a_release_that_has_lost_all_volumes_stays_uninitialized_until_it_is_recovered(plane, tmp_path):
    api = plane.namespace("restore")
    tls = install_everything(api, "backup.keep=2")
    with kubelet_of(api, tmp_path) as kubelet:
        release = Release(kubelet, tls)
        with Load(release) as load:
            pods = load.check(release.settle(3))
        assert release.ask(pods["kiwi-0"], "ACL", "SETUSER", "app", "on", ">app") == "OK"

        volume = release.volume("kiwi-backup")
        volume.mkdir()
        for name, days in [("oldest.kiwi", 41), ("old.kiwi", 40), ("killed.kiwi.partial", 1)]:
            (volume / f"kiwi-backup-{name}").touch()
            os.utime(volume / f"kiwi-backup-{name}", (time.time() - days * 86400,) * 2)
        release.back_up()
        backups = sorted(volume.glob("kiwi-*"))
        assert [path.name for path in backups][1:] == ["kiwi-backup-old.kiwi"]

        print("recovering from a damaged backup")
        release.upgrade("recover.generation=1,recover.from=backup,recover.backup=kiwi-backup-old.kiwi", "Failed")
        assert release.ask(pods["kiwi-0"], "EXISTS", *load.acknowledged) == len(load.acknowledged)

        print("installing again without the volumes")
        succeeded(api.helm("uninstall", "kiwi"))
        for name in pods:
            api.delete("PersistentVolumeClaim", f"data-{name}")
        wait_until("only the backups are left", lambda: len(api.list("PersistentVolumeClaim")) == 1, SECONDS, 1)
        assert "was created before" in release.upgrade(f"{EVERYTHING},backup.keep=1", "Failed")
        release.await_uninitialized(*pods)
        release.back_up("Failed")
        assert sorted(volume.glob("kiwi-*")) == backups

        release.upgrade("recover.generation=1,recover.from=backup")
        pod = release.settle(3)["kiwi-0"]
        assert release.ask(pod, "EXISTS", *load.acknowledged) == len(load.acknowledged)
        assert b"app" in release.ask(pod, "ACL", "USERS")

        print("keeping the value")
        assert release.ask(pod, "SET", "later", 1) == "OK"
        release.upgrade("backup.keep=3")
        assert release.ask(pod, "EXISTS", "later") == 1
        release.lose(*pods)
        release.await_uninitialized(*pods)
        release.upgrade("backup.keep=4")
        release.await_uninitialized(*pods)


@on_kubernetes
def test_one_value_recovers_from_the_loss_of_a_majority(plane, tmp_path):
    api = plane.namespace("majority")
    with kubelet_of(api, tmp_path) as kubelet:
        succeeded(api.helm("install", "kiwi", CHART, "--wait"))
        release = Release(kubelet)
        with Load(release) as load:
            load.check(release.settle(3))
        release.lose("kiwi-0", "kiwi-1")
        release.await_uninitialized("kiwi-0", "kiwi-1")
        release.upgrade("recover.generation=1")
        for pod in release.settle(3).values():
            assert release.ask(pod, "EXISTS", *load.acknowledged) == len(load.acknowledged)

        print("losing one more volume")
        release.lose("kiwi-2")
        assert release.ask(release.settle(3)["kiwi-2"], "EXISTS", *load.acknowledged) == len(load.acknowledged)


@on_kubernetes
def test_the_archive_undoes_a_flush(plane, tmp_path):
    api = plane.namespace("archive")
    tls = install_everything(api, ARCHIVE)
    with kubelet_of(api, tmp_path) as kubelet:
        release = Release(kubelet, tls)
        pod = release.settle(3)["kiwi-0"]
        assert release.ask(pod, "CONFIG", "GET", "maxmemory") == [b"maxmemory", b"%d" % (1190 << 20)]
        (archiver,) = (found for found in api.list("Pod") if found["metadata"]["name"].startswith("kiwi-archive"))
        assert not any("emptyDir" in volume for volume in archiver["spec"]["volumes"]), "it would stop kubectl drain"
        wait_until("a backup is stored", lambda: "stored a backup" in kubelet.log_of(archiver["metadata"]["name"]))
        assert release.ask(pod, "SET", "key", 1) == release.ask(pod, "FLUSHALL") == "OK"

        (tmp_path / "keys").write_bytes(base64.b64decode(api.get("Secret", "keys")["data"]["keys"]))
        archive = release.volume("kiwi-archive")
        search = ("log", archive, "--key-file", tmp_path / "keys", "--match=flushall")
        position = wait_until("the flush is archived", lambda: ctl(*search).stdout.split(), SECONDS, 0.5)[0]
        release.upgrade(f"recover.generation=1,recover.from=archive,recover.args={{--until-index={position}}}")
        assert release.ask(release.settle(3)["kiwi-0"], "GET", "key") == b"1"


@on_kubernetes
def test_a_pod_that_is_not_ready_may_be_evicted(plane):
    api = plane.namespace("drain")
    succeeded(helm_set(api, "replicas=3"))
    pod = wait_until("a pod exists", lambda: api.get("Pod", "kiwi-0"), SECONDS, 0.5)
    # Kubernetes evicts a pending pod whatever its budget says.
    api.request("PATCH", "Pod", "/kiwi-0/status", {"status": {"phase": "Running"}})
    api.request("POST", "Pod", "/kiwi-0/eviction",
                {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "kiwi-0"}})
    assert (api.get("Pod", "kiwi-0") or {}).get("metadata", {}).get("uid") != pod["metadata"]["uid"]


@on_kubernetes
def test_a_mistake_in_the_configuration_reaches_only_one_pod(plane):
    api = plane.namespace("mistake")
    succeeded(helm_set(api, "replicas=3"))
    wait_until("the pods exist", lambda: all(api.get("Pod", f"kiwi-{number}") for number in range(3)), SECONDS, 0.5)
    succeeded(helm_set(api, "config.maxmemory=mistake"))

    def mistaken():
        return [pod["metadata"]["name"] for pod in api.list("Pod")
                if "maxmemory mistake" in pod["metadata"].get("annotations", {}).get("kiwi.conf", "")]
    assert wait_until("a pod is replaced", mistaken, SECONDS, 0.5) == ["kiwi-2"]


@on_kubernetes
def test_a_release_keeps_every_write_through_its_life(plane, tmp_path):
    api = plane.namespace("life")
    tls = install_everything(api)
    with kubelet_of(api, tmp_path) as kubelet, Load(release := Release(kubelet, tls)) as load:
        first = load.check(release.settle(3))
        wait_until("one pod may be evicted",
                   lambda: api.get("PodDisruptionBudget", "kiwi")["status"]["disruptionsAllowed"] == 1)

        # The second growth finds the volumes that the first one has left.
        for size in (5, 3, 5):
            print(f"scaling to {size}")
            succeeded(helm_set(api, f"replicas={size}"))
            pods = load.check(release.settle(size))
            assert pods.items() >= first.items(), "scaling restarts no pod"
        ids = release.members(pods["kiwi-0"]).keys()

        print("losing the volumes of pods 0 and 4")
        release.lose("kiwi-0", "kiwi-4")
        pods = load.check(release.settle(5))

        print("rolling out a new configuration")
        succeeded(helm_set(api, "config.timeout=3600"))
        pods = load.check(release.settle(5, without=pods.values()))
        assert release.members(pods["kiwi-0"]).keys() == ids, "no member was removed"

        print("scaling to 3, and restarting all pods with new addresses")
        succeeded(helm_set(api, "replicas=3"))
        pods = load.check(release.settle(3))
        for name in pods:
            api.delete("Pod", name)
        load.check(release.settle(3, without=pods.values()))


@on_kubernetes
def test_unsafe_sharding_is_refused(plane):
    api = plane.namespace("unsharded")
    succeeded(helm_set(api, "replicas=3"))
    assert "config.cluster-enabled=true first" in helm_set(api, "shards=2").stderr
    api = plane.namespace("sharded")
    succeeded(api.helm("install", "--no-hooks", "kiwi", CHART, "--set", "shards=2"))
    assert "set shards=1" in helm_set(api, "shards=0").stderr
    assert "remove config.cluster-enabled" in helm_set(api, "config.cluster-enabled=false").stderr


class ShardedRelease(Release):
    def follow(self, *command):
        """Starts at the first shard, and follows MOVED by the pods' host names. Returns None without an answer."""
        pods = self.kubelet.servers()
        pod = pods.get("kiwi-0")
        for _ in range(4):
            reply = pod and self.ask(pod, *command)
            if not str(reply).startswith("MOVED"):
                return reply
            pod = next((pod for pod in pods.values() if str(reply).endswith(f" {pod.host}:6379")), None)
        return None

    def await_shards(self, ids, pods):
        """Waits until exactly the shards `ids` hold keys, no slots move, and so many pods are ready."""
        def settled():
            status = self.follow("SHARD", "STATUS")
            shards = [as_dict(shard) for shard in as_dict(status).get("shards", [])]
            sets = self.api.list("StatefulSet")
            # A cluster lists no shards until it has had a second one.
            return (isinstance(status, list) and ([shard["id"] for shard in shards] or [1]) == ids
                    and all(shard["keys"] and not shard["migrating"] for shard in shards)
                    and all(s["status"].get("updatedReplicas") == s["spec"]["replicas"] for s in sets)
                    and [pod.ready for pod in self.kubelet.servers().values()] == [True] * pods)
        wait_until(f"the shards {ids} hold the keys", settled, SECONDS, 1)

    def fill(self):
        for key in KEYS:
            wait_until("a key is written", lambda: self.follow("SET", key, key) == "OK", SECONDS)

    def check(self, ids, replicas):
        """Waits until the shards `ids` have settled, and serve the keys of `fill`."""
        self.await_shards(ids, len(ids) * replicas)
        for key in KEYS:
            wait_until(f"the key {key} is read", lambda: self.follow("GET", key) == b"%d" % key)


@on_kubernetes
@pytest.mark.parametrize("replicas", [1, 3])
def test_a_release_gains_and_loses_a_shard(plane, tmp_path, replicas):
    api = plane.namespace(f"shards-of-{replicas}")
    tls = install_everything(api, f"replicas={replicas},config.cluster-enabled=true,config.shard\\.rest-ms=500")
    with kubelet_of(api, tmp_path) as kubelet:
        release = ShardedRelease(kubelet, tls)
        release.settle(replicas)
        release.fill()

        def scale(ids):
            print(f"scaling to the shards {ids}")
            succeeded(helm_set(api, f"shards={len(ids)}"))
            release.check(ids, replicas)

        scale([1])
        first = kubelet.servers()
        scale([1, 2])
        release.back_up()
        assert sorted(path.name for path in release.volume("kiwi-backup").glob("*.kiwi/shard-*")) == [
            "shard-1", "shard-2"]
        scale([1])

        print("growing on the volumes of the removed shard")
        scale([1, 2])
        succeeded(api.helm("rollback", "kiwi"))
        release.check([1], replicas)

        print("growing on new volumes, which gives the second StatefulSet the number 3")
        for number in range(replicas):
            api.delete("PersistentVolumeClaim", f"data-kiwi-shard2-{number}")
        scale([1, 3])

        print("failing to remove a shard")
        assert release.follow("ACL", "SETUSER", "default", "-shard|drain") == "OK"
        assert "remove-shards" in helm_set(api, "shards=1").stderr
        release.check([1, 3], replicas)
        assert release.follow("ACL", "SETUSER", "default", "+@all") == "OK"
        scale([1])
        assert kubelet.servers() == first, "scaling restarts no pod of the first shard"


@on_kubernetes
@pytest.mark.parametrize("replicas", [1, 3])
def test_a_backup_recovers_one_shard_or_all(plane, tmp_path, replicas):
    api = plane.namespace(f"recover-shards-of-{replicas}")
    tls = install_everything(api, f"replicas={replicas},config.shard\\.rest-ms=500,shards=2")
    with kubelet_of(api, tmp_path) as kubelet:
        release = ShardedRelease(kubelet, tls)
        release.fill()
        release.check([1, 2], replicas)
        assert release.follow("ACL", "SETUSER", "app", "on", ">app") == "OK"
        release.back_up()

        second = [f"kiwi-shard2-{number}" for number in range(replicas)]
        release.lose(*second)
        release.await_uninitialized(*second)
        release.upgrade("recover.shard=2,recover.generation=1,recover.from=backup")
        release.check([1, 2], replicas)
        release.back_up()
        assert release.follow("SET", "later", 1) == "OK"

        print("losing all volumes")
        release.lose(*kubelet.servers())
        release.upgrade("recover.shard=0,recover.generation=2")
        release.check([1, 2], replicas)
        assert release.follow("EXISTS", "later") == 0
        assert b"app" in release.ask(kubelet.servers()["kiwi-shard2-0"], "ACL", "USERS")


@on_kubernetes
def test_helm_can_wait_for_new_shards(plane, tmp_path):
    api = plane.namespace("waiting")
    with kubelet_of(api, tmp_path) as kubelet:
        succeeded(api.helm("install", "kiwi", CHART, "--wait", "--wait-for-jobs", "--set=replicas=1,shards=2"))
        assert len(as_dict(ShardedRelease(kubelet).follow("SHARD", "STATUS"))["shards"]) == 2


@on_kubernetes
@pytest.mark.parametrize("replicas", [1, 3])
def test_a_rollback_brings_back_shards_that_were_deleted_with_their_slots(plane, tmp_path, replicas):
    api = plane.namespace(f"deleted-shards-of-{replicas}")
    succeeded(helm_set(api, f"replicas={replicas},config.shard\\.rest-ms=500"))
    with kubelet_of(api, tmp_path) as kubelet:
        release = ShardedRelease(kubelet)
        release.settle(replicas)
        release.fill()
        succeeded(helm_set(api, "config.cluster-enabled=true"))
        release.settle(replicas)
        succeeded(helm_set(api, "shards=2"))
        release.check([1, 2], replicas)

        def refuses(pod):
            """A node without cluster mode exits if it knows at its start that it belongs to a shard."""
            if pod.exited:
                return "belongs to a shard" in pod.log.read_text()
            return "lacks cluster-enabled" in str(release.ask(pod, "GET", 0))

        kubelet.tolerates_exits = True
        # Revision 2 has no shards, and revision 1 has no cluster mode either.
        for mistake in [("upgrade", "kiwi", CHART, "--reuse-values", "--no-hooks", "--set=shards=1"),
                        ("rollback", "kiwi", "2"), ("rollback", "kiwi", "1")]:
            print("making the mistake", *mistake)
            succeeded(api.helm(*mistake))
            wait_until("the second shard is gone", lambda: len(kubelet.servers()) == replicas, SECONDS, 1)
            if mistake[-1] == "1":
                wait_until("a pod refuses to serve", lambda: any(map(refuses, kubelet.servers().values())), SECONDS, 1)
            succeeded(api.helm("rollback", "kiwi"))
            release.check([1, 2], replicas)


@on_kubernetes
@pytest.mark.parametrize("shards, replicas", [(0, 3), (2, 1)])
def test_a_cache_needs_no_volumes_and_returns_from_the_loss_of_all_pods(plane, tmp_path, shards, replicas):
    api = plane.namespace(f"cache-{shards}")
    succeeded(helm_set(api, f"cache=true,shards={shards},replicas={replicas}"))
    with kubelet_of(api, tmp_path) as kubelet:
        release = ShardedRelease(kubelet)

        def await_pods(without=()):
            def ready():
                pods = kubelet.servers().values()
                return [pod.ready and pod not in without for pod in pods] == [True] * max(1, shards) * replicas
            wait_until("all pods are ready", ready, SECONDS, 1)

        await_pods()
        release.fill()
        assert not api.list("PersistentVolumeClaim") and not api.list("Job")
        if not shards:
            old = list(kubelet.servers().values())
            succeeded(helm_set(api, "config.timeout=77"))
            release.settle(replicas, without=old)
            assert release.follow("GET", KEYS[1]) == b"1", "a rolling update keeps the keys"

        old = list(kubelet.servers().values())
        with kubelet.starting:
            for pod in old:
                api.delete("Pod", pod.name)
                pod.deleted.set()
            join_all(old)
        await_pods(without=old)
        wait_until("the cache serves without keys", lambda: release.follow("EXISTS", KEYS[1]) == 0, SECONDS)
