"""Builds the image on a base from debootstrap, and runs it and the compose file.

The image compiles the release build. With PREBUILT=1, it takes the build under test instead.
"""
import json
import os
import pathlib
import re
import secrets
import shutil

import pytest

from containers import LIMITS, SECONDS, Podman
from testing import debian, first_app, paths
from testing.debian import run
from testing.documents import shows, steps
from testing.resp import ok
from testing.server import Reference
from testing.wait import wait_until

pytestmark = pytest.mark.suite("packaging", full=True)
ENGINE = [paths.ROOT / ".cache/compose/bin/docker-compose", "--env-file", os.devnull]
COMPOSE = [*ENGINE, "--file", paths.ROOT / "utils/deploy/compose/compose.yaml"]
DROP_IN = pathlib.Path(__file__).with_name("drop_in") / "compose.yaml"
USER = 999
NODES = {"kiwi1": 7001, "kiwi2": 7002, "kiwi3": 7003}
SECRETS = {name: secrets.token_hex(16) for name in ("CLIENT_PASSWORD", "RAFT_SECRET", "METRICS_TOKEN",
                                                    "GRAFANA_PASSWORD")}


def read_yaml(path):
    import yaml  # `make test` collects this file without the package.
    return yaml.safe_load(path.read_text())


def compose_config(variables, check=True):
    return run(*COMPOSE, "config", "--format", "json", env=variables, check=check)


@pytest.fixture(scope="module")
def services():
    return json.loads(compose_config(SECRETS))["services"]


@pytest.fixture(scope="module")
def podman(tmp_path_factory, services):
    """An engine with the image kiwi. Programs of the host and an idle process stand in for the other images."""
    folder = tmp_path_factory.mktemp("podman")
    engine = Podman(folder)

    def derive(name, base, files, *settings):
        container = run("buildah", "from", base, env=engine.environment)
        for words in (*(("add", container, *file) for file in files), ("config", *settings, container),
                      ("commit", "--rm", container, name)):
            run("buildah", *words, env=engine.environment)
    derive("localhost/base", "scratch", [(debian.minimal_root(), "/")])
    derive("docker.io/mambaorg/micromamba:2", "scratch", [(shutil.which("micromamba"), "/bin/")])
    derive(f"docker.io/{services['prometheus']['image']}", "localhost/base",
           [(shutil.which("prometheus"), "/usr/bin/")], '--entrypoint=["prometheus"]', "--user=65534")
    derive(f"docker.io/{services['grafana']['image']}", "localhost/base", [],
           '--entrypoint=["sh", "-c", "trap exit TERM; sleep infinity & wait"]')
    flags = "--pull-never"
    if os.environ.get("PREBUILT"):
        flags += f" --build-context package={debian.package().parent}"
    run("make", "image", "IMAGE=kiwi", "BASE=localhost/base", f"ARGS={flags}", cwd=paths.ROOT, env=engine.environment)
    with engine:
        yield engine
    shutil.rmtree(folder)


def cli(podman, port, *words):
    return podman.beside(paths.reference("redis-cli"), "--no-auth-warning", "-p", port, *words, check=False)


def test_a_release_has_a_package_an_image_and_a_chart(podman, tmp_path):
    version, dist = run(paths.kiwi_server(), "--version").split()[1], tmp_path / "dist"
    for entry in paths.build_dir.iterdir():  # A real release in that folder must stay.
        if not entry.name.startswith(("dist", "package")):
            (tmp_path / entry.name).symlink_to(entry)
    script = [paths.ROOT / "utils/deploy/dist.sh", tmp_path, "--pull-never"]
    assert "the tag is v0.1.0" in run(*script, env=os.environ | {"TAG": "v0.1.0"}, check=False)
    run(*script, env=podman.environment | {"BASE": "localhost/base"})
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=dist).count(": OK") == len(os.listdir(dist)) - 1 == 3
    assert run("dpkg-deb", "--field", *dist.glob("*.deb"), "Version") == f"{version}-1"
    run("tar", "-xf", dist / f"kiwi-{version}.tgz", "-C", tmp_path)
    run("diff", "--recursive", tmp_path / "kiwi", paths.ROOT / "utils/deploy/helm/kiwi")
    podman("rmi", f"kiwi:{version}")
    podman("load", "--input", *dist.glob("kiwi-image_*.tar"))
    assert version in podman("run", "--rm", f"kiwi:{version}", "kiwi-server", "--version")


def test_the_image_has_no_build_tools(podman):
    podman("run", "--rm", "kiwi", "sh", "-ec", "test ! -e /usr/bin/g++; test ! -e /kiwi")


def test_a_container_serves_as_process_1_and_keeps_its_data(podman):
    def start(*variables):
        podman("run", "--detach", "--replace", "--name=single", "--read-only", "--volume=single:/data",
               "--publish=127.0.0.1:6379:6379", *(f"--env={variable}" for variable in variables), "kiwi")
        wait_until("it is ready", lambda: "ready to accept" in podman("logs", "single"), SECONDS, 0.5)
        return "no password is set" in podman("logs", "single")

    assert start("KIWI_PORT=tcp://192.0.2.9:6379", "KIWI_SERVICE_HOST=192.0.2.9")
    assert cli(podman, 6379, "PING") == "PONG"
    podman("stop", "--time=30", "single")
    assert podman("wait", "single") == "0"

    assert not start("KIWI_REQUIREPASS=hush", "KIWI_MAXMEMORY=1gb")
    assert cli(podman, 6379, "-a", "hush", "SET", "greeting", "hello") == "OK"
    assert {"process_id:1", f"maxmemory:{1 << 30}"} <= set(cli(podman, 6379, "-a", "hush", "INFO").split())
    podman("kill", "single")

    start("KIWI_REQUIREPASS=hush")
    assert cli(podman, 6379, "-a", "hush", "GET", "greeting") == "hello"
    cli(podman, 6379, "-a", "hush", "SHUTDOWN")
    assert podman("wait", "single") == "0"


def test_a_server_that_cannot_leave_root_does_not_start(podman):
    assert "does not run as root" in podman("run", "--rm", "--cap-drop=ALL", "kiwi", check=False)


def leave_valkey_volume(volume, owner, with_aof):
    """Lets Valkey write a key into the folder. With an AOF, the key is only in its increment."""
    with Reference({"dir": volume, "appendonly": "yes" if with_aof else "no"}) as valkey:
        ok(valkey.command("SAVE"))
        ok(valkey.command("SET", "old", "kept"))
        if not with_aof:
            ok(valkey.command("SAVE"))
    run("chown", "-R", f"{owner}:{owner}", volume)
    run("chmod", "-R", "go-rwx", volume)


@pytest.mark.parametrize("name", re.findall(r"^  ([a-z0-9-]+):$", DROP_IN.read_text(), re.MULTILINE))
def test_a_service_that_was_written_for_redis_or_valkey_works(podman, tmp_path, name):
    service = read_yaml(DROP_IN)["services"][name]
    expected = {"owner": USER, "aof": False, "persists": True, "password": None, "port": 6379}
    expected |= service.get("x-test", {})
    volume = tmp_path / "volume"
    volume.mkdir()
    leave_valkey_volume(volume, expected["owner"], expected["aof"])
    override = tmp_path / "override.json"
    override.write_text(json.dumps({"services": {name: {"image": "kiwi", "ulimits": LIMITS}}}))
    variables = {"VOLUME": str(volume), "REDIS_PASSWORD": "hush"}

    def compose(*words):
        return podman.beside(*ENGINE, "--file", DROP_IN, "--file", override, *words, variables=variables)

    def remote(*words):
        login = ("--no-auth-warning", "-a", expected["password"]) if expected["password"] else ()
        return podman("run", "--rm", "--network=drop-in_default", "kiwi", "redis-cli", "-h", name,
                      "-p", expected["port"], *login, *words, check=False)
    container = f"drop-in-{name}-1"
    try:
        for turn in ("first", "second"):
            compose("up", "--detach", "--force-recreate", name)
            wait_until("it serves", lambda: remote("PING") == "PONG", SECONDS, 0.2)
            assert "healthcheck" not in service or podman.healthy(container)
            assert remote("GET", "old") == "kept"
            assert remote("INCR", "starts") == ("2" if expected["persists"] and turn == "second" else "1")
        process = re.search(r"process_id:(\d+)", remote("INFO", "server"))[1]
        assert podman("exec", container, "grep", "^Uid:", f"/proc/{process}/status").split()[1] != "0"
    finally:
        (tmp_path / "container.log").write_text(podman("logs", container, check=False))
        compose("down", "--timeout=1")


@pytest.mark.parametrize("missing", SECRETS)
def test_compose_refuses_an_empty_secret(missing):
    assert f"required variable {missing}" in compose_config(SECRETS | {missing: ""}, check=False)


def test_grafana_finds_prometheus_and_the_dashboards(services):
    mounts = {mount["target"]: pathlib.Path(mount["source"]) for mount in services["grafana"]["volumes"]}
    source, = read_yaml(mounts["/etc/grafana/provisioning/datasources/kiwi.yml"])["datasources"]
    assert source["url"] == f"http://prometheus:{services['prometheus']['ports'][0]['target']}"
    provider, = read_yaml(mounts["/etc/grafana/provisioning/dashboards/kiwi.yml"])["providers"]
    dashboards = [json.loads(file.read_text()) for file in mounts[provider["options"]["path"]].glob("*.json")]
    assert {"kiwi-raft", "kiwi-runtime", "kiwi-storage"} <= {dashboard["uid"] for dashboard in dashboards}


class Project:
    """The compose file on the engine."""

    def __init__(self, podman, folder):
        self._podman, self._limits = podman, folder / "limits.json"
        self._limits.write_text(json.dumps({"services": {name: {"ulimits": LIMITS} for name in (*NODES, "create")}}))

    def compose(self, *words, check=True):
        return self._podman.beside(*COMPOSE, "--file", self._limits, *words, variables=SECRETS, check=check)

    def up(self):
        with self._podman.health_checks([f"kiwi-{name}-1" for name in NODES]):
            self.compose("up", "--detach", "--no-recreate", "--wait")

    def lose(self, *names):
        self.compose("rm", "--stop", "--force", *names)
        self._podman("volume", "rm", *(f"kiwi_{name}" for name in names))

    def command(self, name, *words):
        return cli(self._podman, NODES[name], "-a", SECRETS["CLIENT_PASSWORD"], *words)

    def await_reply(self, text, *words):
        for name in NODES:
            wait_until(f"{name} answers {text}", lambda: text in self.command(name, *words), SECONDS, 0.2)

    def prometheus(self, path):
        return self._podman.beside("curl", "-s", "--noproxy", "*", f"127.0.0.1:9090/api/v1/{path}", check=False)


@pytest.fixture
def project(podman, tmp_path):
    created = Project(podman, tmp_path)
    try:
        created.up()
        assert created.command("kiwi1", "SET", "greeting", "hello") == "OK"
        yield created
    finally:
        (tmp_path / "compose.log").write_text(created.compose("logs", check=False))
        created.compose("down", "--volumes")


def test_the_services_form_a_cluster_that_prometheus_watches(project):
    assert [project.command(name, "GET", "greeting") for name in NODES] == ["hello"] * 3
    assert "leader" in project.compose("exec", "-T", "kiwi2", "kiwi-ctl", "status")
    wait_until("all targets are up", lambda: project.prometheus("targets").count('"health":"up"') == 3, SECONDS, 0.5)
    assert "KiwiClusterDown" in project.prometheus("rules")

    project.lose("kiwi1")
    wait_until("the others take writes", lambda: project.command("kiwi2", "SET", "greeting", "again") == "OK", SECONDS)
    project.up()
    assert project.command("kiwi1", "GET", "greeting") == "again"

    project.compose("down")
    project.up()
    project.await_reply("again", "GET", "greeting")


def test_lost_volumes_bootstrap_no_second_cluster_and_recover_brings_the_data_back(project, tmp_path):
    backups = tmp_path / "backups"
    backups.mkdir()
    os.chown(backups, USER, USER)

    def ctl(*words, check=True):
        return project.compose("run", "--rm", "--no-deps", "-T", f"--volume={backups}:/backups",
                               "--entrypoint=kiwi-ctl", "--env=REDISCLI_AUTH=" + SECRETS["CLIENT_PASSWORD"], "create",
                               "--node=kiwi1:6379", *words, check=check)
    ctl("backup", "/backups/monday")

    project.lose("kiwi1", "kiwi2")
    project.compose("up", "--detach", "kiwi1", "kiwi2")
    project.await_reply("LOADING", "GET", "greeting")
    project.compose("exec", "-T", "kiwi3", "kiwi-ctl", "recover", "--yes")
    project.await_reply("hello", "GET", "greeting")

    project.lose(*NODES)
    project.compose("up", "--detach", "--no-recreate")
    wait_until("the job refuses", lambda: "was created before" in project.compose("logs", "create"), SECONDS, 1)
    project.await_reply("LOADING uninitialized", "GET", "greeting")
    assert "uninitialized" in ctl("backup", "/backups/tuesday", check=False) and not (backups / "tuesday").exists()
    ctl("recover", "--from=/backups/monday", "--yes")
    project.up()
    project.await_reply("hello", "GET", "greeting")


def test_the_guide_to_the_first_application_works_in_containers(podman, tmp_path):
    limits, log = tmp_path / "limits.json", tmp_path / "shop.out"
    limits.write_text(json.dumps({"services": {name: {"ulimits": LIMITS} for name in (*NODES, "create")}}))

    def shell(command):
        command = command.replace("docker compose", f"{ENGINE[0]} --file compose.yaml --file {limits}")
        return podman.beside("bash", "-c", f"cd {first_app.FOLDER}; {command}", check=False)

    def await_shop(*lines):
        wait_until(f"the shop prints {lines}", lambda: log.exists() and shows(log.read_text(), lines), SECONDS)
    try:
        for _, command, shown in steps(first_app.TUTORIAL):
            if command.startswith("./shop.py"):
                pid = shell(f"source .env; {command} &>{log} & echo $!")
                await_shop(*shown)
            else:
                command = command.replace("redis-cli", "redis-cli --no-raw")  # The reader has a terminal.
                wait_until(f"`{command}` prints {shown}", lambda: shows(shell(command), shown), SECONDS, 0.5)
        await_shop("127.0.0.1:7001 is unavailable…")
        shell(f"kill -INT {pid}")
        await_shop("orders placed: …")
        assert re.search(r"placed: (\d+), shipped: \1$", log.read_text())
    finally:
        shell("docker compose down --volumes")
