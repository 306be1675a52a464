"""Builds the image on a base from debootstrap, and runs it and the compose file. `make test-image` runs this file.

The image compiles Kiwi, with CMAKE_BUILD_TYPE if that is set. With PREBUILT=1, it takes the build under test instead.
"""
import contextlib
import json
import os
import pathlib
import secrets
import shutil
import signal
import types

import pytest

from containers import SECONDS, Container, Network
from testing import debian, paths
from testing.debian import run
from testing.wait import wait_until

pytestmark = pytest.mark.soak
COMPOSE = paths.ROOT / "utils" / "deploy" / "compose"
USER = 10001
NODES = ("kiwi1", "kiwi2", "kiwi3")
SECRETS = {name: secrets.token_hex(16) for name in ("CLIENT_PASSWORD", "RAFT_SECRET", "METRICS_TOKEN",
                                                    "GRAFANA_PASSWORD")}


def read_yaml(path):
    import yaml  # `make test` collects this file without the packages of `make test-image`.
    return yaml.safe_load(path.read_text())


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """The files and the configuration of the image. buildah keeps everything in a temporary folder."""
    folder = tmp_path_factory.mktemp("image")
    (folder / "storage.conf").write_text(
        f'[storage]\ndriver = "vfs"\ngraphroot = "{folder}/images"\nrunroot = "{folder}/run"\n')
    environment = os.environ | {"CONTAINERS_STORAGE_CONF": str(folder / "storage.conf"), "BUILDAH_ISOLATION": "chroot"}

    def buildah(*words):
        return run("buildah", *words, env=environment)
    base = buildah("from", "scratch")
    buildah("add", base, debian.minimal_root(), "/")
    buildah("commit", "--rm", base, "localhost/base")
    flags = "--pull-never"
    if os.environ.get("PREBUILT"):
        flags += f" --build-context package={debian.package().parent}"
    elif build_type := os.environ.get("CMAKE_BUILD_TYPE"):
        flags += f" --build-arg CMAKE_BUILD_TYPE={build_type}"
    run("make", "image", "IMAGE=kiwi", "BASE=localhost/base", f"ARGS={flags}", cwd=paths.ROOT, env=environment)
    config = json.loads(buildah("inspect", "--type", "image", "kiwi"))["Docker"]["config"]
    yield types.SimpleNamespace(root=pathlib.Path(buildah("mount", buildah("from", "kiwi"))), config=config)
    buildah("rm", "--all")
    buildah("rmi", "--all", "--force")


@pytest.fixture
def network(tmp_path):
    with contextlib.closing(Network(("client", "prometheus", *NODES), tmp_path / "hosts")) as created:
        yield created


@pytest.fixture
def start(image, network):
    """A function that starts a container on a host of the network, by default with the image's entrypoint."""
    with contextlib.ExitStack() as stack:
        def start_container(name, environment, mounts, command=None):
            container = Container(image, network, name, environment, mounts)
            container.start(command or image.config["Entrypoint"])
            stack.callback(container.stop, signal.SIGKILL)
            return container
        yield start_container


def volume(folder):
    folder.mkdir(exist_ok=True)
    os.chown(folder, USER, USER)
    return folder


def cli(network, name, *words):
    return run(*network.on("client"), paths.reference("redis-cli"), "--no-auth-warning", "-h", network.addresses[name],
               *words, check=False)


def wait_healthy(*containers):
    wait_until("the health checks pass", lambda: all(container.healthy() for container in containers), SECONDS, 0.5)


def test_the_image_has_no_build_tools_and_a_folder_for_its_user(image):
    assert image.config["User"] == f"{USER}:{USER}"
    assert list(image.config["Volumes"]) == ["/data"] and (image.root / "data").stat().st_uid == USER
    assert not (image.root / "usr/bin/g++").exists() and not (image.root / "kiwi").exists()


def test_a_container_serves_as_process_1_and_keeps_its_data(start, network, tmp_path):
    mounts = {"/data": volume(tmp_path / "data")}
    links = {"KIWI_PORT": "tcp://192.0.2.9:6379", "KIWI_SERVICE_HOST": "192.0.2.9"}
    container = start("kiwi1", links, mounts)
    wait_healthy(container)
    assert "DENIED" in cli(network, "kiwi1", "PING")
    assert container.stop() == 0

    container = start("kiwi1", {"KIWI_REQUIREPASS": "hush", "KIWI_MAXMEMORY": "1gb"}, mounts)
    wait_healthy(container)
    assert cli(network, "kiwi1", "-a", "hush", "SET", "greeting", "hello") == "OK"
    assert {"process_id:1", f"maxmemory:{1 << 30}"} <= set(cli(network, "kiwi1", "-a", "hush", "INFO").split())
    container.stop(signal.SIGKILL)

    container = start("kiwi1", {"KIWI_REQUIREPASS": "hush"}, mounts)
    wait_healthy(container)
    assert cli(network, "kiwi1", "-a", "hush", "GET", "greeting") == "hello"
    cli(network, "kiwi1", "-a", "hush", "SHUTDOWN")
    assert container.process.wait(SECONDS) == 0


def compose_config(variables, check=True):
    program = paths.ROOT / ".cache" / "compose" / "bin" / "docker-compose"
    return run(program, "--env-file", os.devnull, "config", "--format", "json", cwd=COMPOSE, env=variables, check=check)


@pytest.fixture(scope="module")
def project():
    return json.loads(compose_config(SECRETS))


def mounts_of(project, name, folder):
    """Returns the mounts of a service. Its volumes, its secrets and copies of its files go into `folder`."""
    mounts = {}
    for mount in project["services"][name]["volumes"]:
        if mount["type"] == "volume":
            mounts[mount["target"]] = volume(folder / mount["source"])
        else:
            source = pathlib.Path(mount["source"])
            copy = shutil.copytree if source.is_dir() else shutil.copy
            mounts[mount["target"]] = copy(source, folder / source.name)
    for secret in project["services"][name].get("secrets", ()):
        file = mounts[f"/run/secrets/{secret['source']}"] = folder / secret["source"]
        file.write_text(SECRETS[project["secrets"][secret["source"]]["environment"]])
    return mounts


@pytest.mark.parametrize("missing", SECRETS)
def test_compose_refuses_an_empty_secret(missing):
    assert f"required variable {missing}" in compose_config(SECRETS | {missing: ""}, check=False)


def test_grafana_finds_prometheus_and_the_dashboards(project, tmp_path):
    mounts = mounts_of(project, "grafana", tmp_path)
    source, = read_yaml(mounts["/etc/grafana/provisioning/datasources/kiwi.yml"])["datasources"]
    assert source["url"] == f"http://prometheus:{project['services']['prometheus']['ports'][0]['target']}"
    provider, = read_yaml(mounts["/etc/grafana/provisioning/dashboards/kiwi.yml"])["providers"]
    dashboards = [json.loads(file.read_text()) for file in mounts[provider["options"]["path"]].glob("*.json")]
    assert {"kiwi-raft", "kiwi-runtime", "kiwi-storage"} <= {dashboard["uid"] for dashboard in dashboards}


def test_the_services_form_a_cluster_that_prometheus_watches(project, start, network, tmp_path):
    services = project["services"]

    def start_node(name):
        return start(name, services[name]["environment"], mounts_of(project, name, tmp_path))

    def command(name, *words):
        return cli(network, name, "-a", SECRETS["CLIENT_PASSWORD"], *words)

    def ask_prometheus(path):
        return run(*network.on("prometheus"), "curl", "-s", "--noproxy", "*", f"127.0.0.1:9090/api/v1/{path}",
                   check=False)

    # The host's Prometheus stands in for that of the image.
    start("prometheus", {}, {"/usr": "/usr"} | mounts_of(project, "prometheus", tmp_path),
          ["prometheus", *services["prometheus"]["command"]])
    nodes = {name: start_node(name) for name in NODES}
    wait_healthy(*nodes.values())
    assert command("kiwi1", "SET", "greeting", "hello") == "OK"
    assert [command(name, "GET", "greeting") for name in NODES] == ["hello"] * 3
    assert "leader" in nodes["kiwi2"].run("kiwi-ctl", "status")
    wait_until("all targets are up", lambda: ask_prometheus("targets").count('"health":"up"') == 3, SECONDS, 0.5)
    assert "KiwiNoLeader" in ask_prometheus("rules")

    assert nodes["kiwi1"].stop() == 0
    wait_until("the others take writes", lambda: command("kiwi2", "SET", "greeting", "again") == "OK", SECONDS, 0.2)
    shutil.rmtree(tmp_path / "kiwi1")
    wait_healthy(start_node("kiwi1"))
    wait_until("the emptied node rejoins", lambda: command("kiwi1", "GET", "greeting") == "again", SECONDS, 0.2)
