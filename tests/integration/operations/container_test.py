"""A container keeps the password of the image that it replaces, and derived defaults yield (docs/guides/install.md)."""
import pathlib

import pytest

from testing.cgroups import memory_cgroups
from testing.cluster import Cluster
from testing.resp import error_of, ok
from testing.server import ConfiguredServer, Server
from testing.wait import wait_until


@pytest.fixture
def container(tmp_path, monkeypatch):
    """Returns a function that makes a server, whose working directory has some files with secrets."""
    monkeypatch.chdir(tmp_path)
    for name, text in {"secret": "hush", "empty": "", "default.acl": "user default on >hush ~* +@all",
                       "other.acl": "user anna on >x", "key": "ab" * 32}.items():
        (tmp_path / name).write_text(text + "\n")
        (tmp_path / name).chmod(0o600)

    def make(variables, args):
        server = Server({"runtime.container": "yes"} | args)
        server.launcher = ["env", *variables]
        return server
    return make


@pytest.mark.parametrize("variables, args, logged", [
    (["REDIS_ARGS=--save 60 1 --requirepass hush", "REDIS_PASSWORD=wrong"], {}, "elsewhere name=REDIS_PASSWORD"),
    (["REDIS_EXTRA_FLAGS=--requirepass wrong --user a on"], {"requirepass": "hush", "user": "a on"}, ""),
    (["REDIS_PASSWORD=", "VALKEY_PASSWORD=hush"], {"requirepass": ""}, "variable name=VALKEY_PASSWORD"),
    (["REDIS_PASSWORD=wrong", "REDIS_PASSWORD_FILE=secret"], {}, "variable name=REDIS_PASSWORD_FILE"),
    (["REDIS_PASSWORD=wrong"], {"requirepass-file": "secret"}, "elsewhere"),
    (["REDIS_PASSWORD=wrong"], {"user": "default on >hush ~* +@all"}, "elsewhere"),
    (["REDIS_PASSWORD=wrong", "REDIS_ACLFILE=default.acl"], {}, "elsewhere"),
    (["REDIS_PASSWORD=hush"], {"aclfile": "other.acl"}, "variable name=REDIS_PASSWORD")])
def test_the_password_is_demanded(container, variables, args, logged):
    server = container(variables, args).start(wait=False)
    wait_until("the password is accepted", lambda: server.check_alive() and server.ask("AUTH", "hush") == "OK")
    assert "NOAUTH" in error_of(server.command("GET", "k"))
    assert "WRONGPASS" in error_of(server.command("AUTH", "wrong"))
    assert b"hush" not in pathlib.Path(f"/proc/{server.process.pid}/environ").read_bytes()
    server.stop()
    assert logged in server.log.read_text() and "hush" not in server.log.read_text()


@pytest.mark.parametrize("variable", ["REDIS_PASSWORD_FILE=missing", "VALKEY_PASSWORD_FILE=empty",
                                      "REDIS_ARGS=--requirepas hush", "REDIS_ARGS=requirepass hush"])
def test_a_password_that_cannot_be_read_stops_the_start(container, variable):
    output = container([variable], {}).refused_start()
    assert variable.partition("=")[0] in output and "hush" not in output


def test_a_password_that_an_open_user_would_overrule_stops_the_start(container):
    assert "nopass" in container(["REDIS_PASSWORD=hush"], {"user": "default on nopass ~* +@all"}).refused_start()


def test_the_key_file_of_kiwi_ctl_does_not_pass_for_encryption(container):
    assert "would encrypt nothing" in container(["KIWI_KEY_FILE=key"], {}).refused_start()
    assert container(["KIWI_KEY_FILE=key"], {"storage.encryption-key-file": "key"}).start().command("PING") == "PONG"


def test_a_rewrite_leaves_the_defaults_of_the_image_out_of_the_file():
    server = ConfiguredServer("maxclients 100\n")
    server.launcher = ["env", "KIWI_RUNTIME_CONTAINER=yes"]
    with server:
        assert server.command("CONFIG", "GET", "protected-mode")[1] == b"private"
        ok(server.command("CONFIG", "REWRITE"))
        assert "protected-mode" not in server.file.read_text()
        ok(server.command("CONFIG", "SET", "protected-mode", "no"))
        ok(server.command("CONFIG", "REWRITE"))
        assert "protected-mode no" in server.file.read_text()


def test_the_variables_mean_nothing_outside_a_container(container):
    server = container(["REDIS_PASSWORD=hush", "REDIS_ARGS=nonsense"], {"runtime.container": "no"}).start()
    ok(server.command("SET", "k", 1))


@pytest.mark.parametrize("args, option, value", [
    ({"storage.encryption-key-file": "key"}, "save", b""),
    ({"save": "", "appendonly": "no", "shutdown-on-sigterm": "save"}, "storage.backend", b"segments")])
def test_a_derived_default_yields_to_a_conflicting_option(container, args, option, value):
    assert container([], args).start().command("CONFIG", "GET", option)[1] == value


@pytest.mark.needs("root")
@pytest.mark.suite("stress")
def test_the_smallest_container_decides_the_growth_limit_unless_the_operator_has():
    option = "storage.apply-growth-limit"

    def restart_in(node, cgroup):
        node.stop()
        node.launcher = cgroup.launcher()
        node.start()
        cluster.wait_serving()

    def in_force(name, value):
        return all(node.ask("CONFIG", "GET", name)[1] == b"%d" % value for node in cluster.servers)

    with memory_cgroups(3, 512 << 20) as cgroups, Cluster() as cluster:
        restart_in(cluster.followers()[0], cgroups[0])
        wait_until("the limit fits the small node", lambda: in_force(option, 32 << 20))
        wait_until("no node complains", lambda: not any(node.conditions() for node in cluster.servers))
        ok(cluster.leader().command("CONFIG", "SET", option, 20 << 20))
        for node, cgroup in zip(cluster.servers, cgroups):
            cgroup.set_limit(256 << 20)
            node.args["maxmemory-samples"] = 7
            restart_in(node, cgroup)
        wait_until("the new configuration applies", lambda: in_force("maxmemory-samples", 7))
        assert in_force(option, 20 << 20)
