"""Tests of the Helm chart that only render it, and need no Kubernetes."""
import json
import re
import shutil
import subprocess

import pytest

import manifests
from manifests import CHART
from testing import paths
from testing.ctl import succeeded

with_helm = pytest.mark.suite("packaging", full=True)
ON = {"enabled": True}
EVERYTHING = {"shards": 2, **{name: {"existingSecret": name} for name in ("users", "tls", "encryption")},
              **dict.fromkeys(("backup", "archive", "serviceMonitor", "networkPolicy", "prometheusRule", "dashboards"),
                              ON)}


def helm(*words, values=None):
    return subprocess.run([manifests.TOOLS / "helm", *words, "--values=-"], input=json.dumps(values or {}),
                          capture_output=True, text=True)


def parse(text):
    import yaml  # `make test` collects this file without the package.
    return [item for item in yaml.safe_load_all(text) if item]


def render(values=None, *flags, release="kiwi", chart=CHART):
    """Returns the objects by their kinds and names."""
    items = parse(succeeded(helm("template", release, chart, *flags, values=values)))
    objects = {(item["kind"], item["metadata"]["name"]): item for item in items}
    assert len(objects) == len(items), "two objects have one name"
    return objects


def pods_of(objects):
    """Returns the pods and pod templates by their components."""
    pods = {}
    for item in objects.values():
        for level in ("jobTemplate", "template"):
            item = item.get("spec", {}).get(level, item)
        if "containers" in item.get("spec", {}):
            assert set(mounts_of(item).values()) ^ {volume["name"] for volume in item["spec"]["volumes"]} <= {"data"}
            pods[item["metadata"]["labels"]["app.kubernetes.io/component"]] = item
    return pods


def container_of(pod):
    return pod["spec"]["containers"][0]


def mounts_of(pod):
    return {mount["mountPath"]: mount["name"] for mount in container_of(pod)["volumeMounts"]}


def env_of(pod):
    return {variable["name"]: variable.get("value") for variable in container_of(pod)["env"]}


def claim_of(stateful_set):
    return stateful_set["spec"]["volumeClaimTemplates"][0]["spec"]


@pytest.mark.static
def test_the_generated_files_are_current():
    text = manifests.FILE.read_text()
    body = text[text.index("---"):]
    copies = {path.name: path.read_text() for path in manifests.GENERATED.iterdir()}
    assert text == manifests.header(body) + body and copies == manifests.copies(), "run `make docs-manifests`"


@with_helm
def test_the_chart_passes_lint_and_renders_the_manifests():
    for values in ({}, {"replicas": 1}, EVERYTHING, {"cache": True, "shards": 2}):
        succeeded(helm("lint", "--strict", CHART, values=values))
    assert manifests.FILE.read_text() == manifests.render(), "run `make docs-manifests`"


@with_helm
@pytest.mark.parametrize("values, maxmemory, volume", [
    ("replicas=3", ["1190mb"], "10Gi"), ("resources.limits.memory=21.5Gi", ["16550mb"], "115Gi"),
    ("resources.limits.memory=4G", ["2549mb"], "19Gi"), ("resources.limits.memory=4000000000", ["2549mb"], "19Gi"),
    ("resources.limits.memory=256Mi", ["64mb"], "10Gi"), ("resources.limits=null", [], "10Gi"),
    ("config.maxmemory=1gb,persistence.size=3Gi", ["1gb"], "3Gi"), ("config.maxmemory=0", ["0"], "10Gi"),
    ("cache=true", [], None), ("tiering=true", ["5120mb"], "46Gi"), ("tiering=true,cache=true", [], None)])
def test_maxmemory_and_the_volume_follow_the_memory_limit_unless_they_are_set(values, maxmemory, volume):
    text = succeeded(helm("template", CHART, "--set", values))
    assert re.findall(r"^ +maxmemory (.*)", text, re.M) == maxmemory
    assert re.findall(r"^ +storage: (.*)", text, re.M) == ([volume] if volume else [])
    assert re.findall(r"^ +storage.tier-memory (.*)", text, re.M) == (["1024mb"] if "tiering" in values else [])


@with_helm
def test_an_application_can_depend_on_two_clusters(tmp_path):
    shutil.copytree(CHART, tmp_path / "charts" / "kiwi")
    (tmp_path / "Chart.yaml").write_text(json.dumps({
        "apiVersion": "v2", "name": "shop", "version": "1.0.0",
        "dependencies": [{"name": "kiwi", "version": "*", "alias": name, "condition": f"{name}.enabled"}
                         for name in ("carts", "queue", "unused")]}))
    objects = render({
        "carts": ON | EVERYTHING | {"image": {"repository": "example.com/db/kiwi", "tag": "1", "pullSecrets": ["b"]}},
        "queue": ON | EVERYTHING, "unused": {"enabled": False},
        "global": {"imageRegistry": "mirror:5000", "imagePullSecrets": ["a", {"name": "b"}], "storageClass": "fast",
                   "other": 1}}, release="shop", chart=tmp_path)
    assert all(name.startswith(("shop-carts", "shop-queue")) for _, name in objects)
    carts, queue = objects["StatefulSet", "shop-carts"], objects["StatefulSet", "shop-queue"]
    assert carts["spec"]["selector"] != queue["spec"]["selector"] and claim_of(queue)["storageClassName"] == "fast"
    assert container_of(carts["spec"]["template"])["image"] == "mirror:5000/db/kiwi:1"
    assert carts["spec"]["template"]["spec"]["imagePullSecrets"] == [{"name": "a"}, {"name": "b"}]
    assert len(set(re.findall(r"kiwi/default/shop[\w/-]*", str(objects)))) == 4, "each shard is a job of Prometheus"


@with_helm
@pytest.mark.parametrize("values, name", [({"nameOverride": "db"}, "shop-db"), ({"fullnameOverride": "db"}, "db")])
def test_an_override_renames_every_object_and_host(values, name):
    objects = render(EVERYTHING | values, release="shop")
    assert all(each.startswith(name) for _, each in objects) and "shop-kiwi" not in str(objects)


@with_helm
def test_labels_reach_all_objects_and_no_immutable_field():
    objects = render(EVERYTHING | {"commonLabels": {"team": "shop"}, "podLabels": {"tier": "1"}})
    pods = pods_of(objects)
    assert all(item["metadata"]["labels"]["team"] == "shop" for item in [*objects.values(), *pods.values()])
    assert pods["server"]["metadata"]["labels"]["tier"] == "1"
    for kind, name, component in ("StatefulSet", "kiwi", "server"), ("Deployment", "kiwi-archive", "archive"):
        assert objects[kind, name]["spec"]["selector"] == {"matchLabels": {
            "app.kubernetes.io/name": "kiwi", "app.kubernetes.io/instance": "kiwi",
            "app.kubernetes.io/component": component}}
    assert objects["StatefulSet", "kiwi"]["spec"]["volumeClaimTemplates"] == [{
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}}]


@with_helm
def test_the_pods_get_the_digest_the_affinity_and_the_extras():
    required, digest = "requiredDuringSchedulingIgnoredDuringExecution", "sha256:" + "0a" * 32
    machines, apart = {required: {"nodeSelectorTerms": []}}, {"topologyKey": "rack"}
    pods = pods_of(render(EVERYTHING | {
        "image": {"digest": digest}, "affinity": {"nodeAffinity": machines, "podAntiAffinity": {required: [apart]}},
        "extraEnv": [{"name": "TZ", "value": "UTC"}], "extraVolumes": [{"name": "own", "emptyDir": {}}],
        "extraVolumeMounts": [{"name": "own", "mountPath": "/own"}]}))
    for name, pod in pods.items():
        assert container_of(pod)["image"] == f"kiwi@{digest}" and pod["spec"]["affinity"]["nodeAffinity"] == machines
        assert ("TZ" in env_of(pod)) == ("/own" in mounts_of(pod)) == name.startswith(("server", "backup", "archive"))
    assert pods["server-shard2"]["spec"]["affinity"]["podAntiAffinity"][required][1:] == [apart]


@with_helm
@pytest.mark.parametrize("account, name, of_hook", [
    ({}, "kiwi", None), ({"create": False}, "default", "default"), ({"create": False, "name": "own"}, "own", "own")])
def test_only_the_setup_job_gets_an_api_token(account, name, of_hook):
    objects = render(EVERYTHING | {"serviceAccount": account | {"annotations": {"role": "r"}}})
    accounts = {each: item["metadata"]["annotations"] for (kind, each), item in objects.items()
                if kind == "ServiceAccount"}
    assert accounts == dict.fromkeys(["kiwi-setup"] if account else ["kiwi-setup", "kiwi"], {"role": "r"})
    for component, pod in pods_of(objects).items():
        expected = {"setup": "kiwi-setup", "remove-shards": of_hook}.get(component, name)
        assert pod["spec"].get("serviceAccountName") == expected
        assert pod["spec"]["automountServiceAccountToken"] == (component == "setup")


@with_helm
def test_the_alerts_and_the_dashboards_are_those_of_the_guide():
    objects, docs = render(EVERYTHING), paths.ROOT / "docs"
    assert [objects["PrometheusRule", "kiwi"]["spec"]] == parse((docs / "alerts" / "kiwi.yml").read_text())
    for path in docs.glob("grafana/*.json"):
        config_map = objects["ConfigMap", f"kiwi-dashboard-{path.stem}"]
        assert config_map["metadata"]["labels"]["grafana_dashboard"] == "1"
        assert json.loads(config_map["data"][f"kiwi-{path.name}"]) == json.loads(path.read_text())


@with_helm
@pytest.mark.parametrize("credentials, variable", [
    ({"existingSecret": "aws", "caKey": "ca.crt"}, "AWS_CA_BUNDLE"), ({"roleArn": "r"}, "AWS_WEB_IDENTITY_TOKEN_FILE")])
def test_a_bucket_replaces_the_claims_and_the_ids_can_be_left_to_openshift(credentials, variable):
    objects = render({"s3": {"url": "s3://b/p/", "endpoint": "https://store"} | credentials, "archive": ON,
                      "backup": ON, "recover": {"generation": 1, "from": "archive"},
                      "podSecurityContext": dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"))})
    assert not re.search(r"'PersistentVolumeClaim'|\b10001\b|/backups", str(objects))
    pods = pods_of(objects)
    for name, location in [("archive", " s3://b/p/archive"), ("setup", "--from=s3://b/p/archive "),
                           ("backup", "prefix=s3://b/p/backup/kiwi-backup")]:
        assert location in container_of(pods[name])["command"][-1]
        assert {"/tmp", env_of(pods[name])[variable].rpartition("/")[0]} <= set(mounts_of(pods[name]))
        assert [key for key in env_of(pods[name]) if "ENDPOINT" in key] == ["AWS_ENDPOINT_URL_S3"], "not that of STS"
    assert variable not in env_of(pods["server"])


@with_helm
@pytest.mark.parametrize("values, reason", [
    ({"enabled": False}, "condition: kiwi.enabled"), ({"fullnameOverride": "x" * 45}, "too long"),
    ({"podLabels": {"app.kubernetes.io/name": "db"}}, "schema"), ({"image": {"digest": "latest"}}, "schema"),
    ({"s3": {"url": "s3://b"}, "backup": ON}, "needs credentials")])
def test_values_that_cannot_work_are_refused(values, reason):
    assert reason in helm("template", CHART, values=values).stderr
