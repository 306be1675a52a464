"""The variants of the chart that Kubernetes accepts, and the changes that the chart refuses."""
import re

import pytest

import manifests
from helm_release import eventually
from testing.ctl import refusal, succeeded

pytestmark = pytest.mark.suite("helm", full=True)
PENDING = "nodeSelector.machine=none"  # For tests that need no running pods.
VARIANTS = {
    "bucket": "s3.url=s3://bucket/kiwi,s3.existingSecret=aws,s3.region=eu-west-1",
    "role": "s3.url=s3://bucket/kiwi,s3.roleArn=role,dashboards.enabled=true",
    "secrets": "existingSecret=own,backup.existingClaim=own,recover.generation=4,recover.from=backup",
    "placement": "tolerations[0].operator=Exists,image.pullSecrets={registry},service.type=NodePort,ipv6=true,"
                 "persistence.storageClass=fast,networkPolicy.enabled=true,"
                 "networkPolicy.monitors[0].podSelector.matchLabels.app=prometheus"}


@pytest.mark.parametrize("values", VARIANTS.values(), ids=VARIANTS)
def test_the_api_server_admits_the_pods_of_a_variant(release, values):
    release.install(f"{PENDING},backup.enabled=true,{values}")
    release.start_backup()
    eventually("three servers and both jobs are admitted", lambda: len(release.api.list("Pod")) == 5)


def test_the_service_of_the_clients_can_prefer_their_zone(release):
    release.install(f"{PENDING},service.trafficDistribution=PreferClose")
    assert {name: service["spec"].get("trafficDistribution") for name, service in release.api.list("Service").items()
            } == {"kiwi": "PreferClose", "kiwi-nodes": None}


@pytest.mark.parametrize("installed, refused", [
    ("replicas=3", {"replicas=1": "between a single node and a cluster", "replicas=2": "schema", "replica=5": "schema",
                    "cache=true": "the value cache", "fullnameOverride=x": "cannot change its names",
                    "recover.from=empty": "recover.generation", "shards=2": "config.cluster-enabled=true first",
                    "recover.generation=1,recover.backup=monday": "recover.from=backup"}),
    ("replicas=1", {"replicas=3": "between a single node and a cluster"}),
    ("shards=2", {"shards=0": "set shards=1", "config.cluster-enabled=false": "remove config.cluster-enabled"})])
def test_unsafe_values_are_refused(release, installed, refused):
    release.install(f"{PENDING},{installed}")
    for values, reason in refused.items():
        assert reason in refusal(release.try_upgrade(values))
    assert release.api.get("StatefulSet", "kiwi")["metadata"]["generation"] == 1


def test_a_rendered_chart_cannot_give_up_its_shards(release):
    values = f"{PENDING},{release.own_secret()}"
    succeeded(release.try_apply(f"{values},shards=2"))
    assert "kiwi-sharded" in refusal(release.try_apply(values))


def test_a_rendered_chart_cannot_replace_the_secrets(release):
    succeeded(release.try_apply(PENDING))
    password = release.password()
    assert "immutable" in refusal(release.try_apply(PENDING))
    assert release.password() == password


def test_the_plain_manifests_form_a_cluster(release):
    release.own_secret()
    text, namespace = manifests.FILE.read_text(), release.api.name
    for pattern, replacement in [(r"(namespace: |namespaces/)kiwi\b", rf"\1{namespace}"),
                                 (r"\.kiwi\.svc", f".{namespace}.svc"), ("image: .*", f"image: {release.image()}")]:
        text = re.sub(pattern, replacement, text)
    release.api.kubectl("apply", "--filename=-", text=text)
    release.settle()
    release.fill()
    release.api.kubectl("exec", "kiwi-0", "--", "kiwi-ctl", "status")
