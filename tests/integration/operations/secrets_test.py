"""Secrets stay out of the process list and the logs, files are private, and the programs are hardened."""
import contextlib
import json
import os
import pathlib
import re
import socket
import subprocess

import pytest

from testing import certificates, paths
from testing.ctl import LocalCluster, ctl, ctl_command, succeeded
from testing.ports import free_port
from testing.resp import error_of, ok
from testing.server import LOG_ENGINES, ConfiguredServer, Server
from testing.suites import slow_except
from testing.wait import wait_until

SECRET = "hush"  # Every secret of these tests contains this word.


def process_list_entry(pid):
    """Returns what `ps e` shows of a process."""
    return "".join(pathlib.Path(f"/proc/{pid}/{name}").read_text(errors="replace") for name in ("cmdline", "environ"))


def test_secrets_of_every_origin_work_and_stay_hidden(tmp_path, monkeypatch):
    (tmp_path / "password").write_text(f"{SECRET}1\n")
    monkeypatch.setenv("KIWI_RAFT_SECRET", f"{SECRET}2")
    server = ConfiguredServer(f"[network]\nrequirepass-file = {tmp_path}/password\n",
                              {"user": f"anna on >{SECRET}3 +@all", "loglevel": "debug", "slowlog-log-slower-than": 0})
    server.file.chmod(0o640)
    with server.open_for("default", f"{SECRET}1") as client:
        ok(client.command("AUTH", "anna", f"{SECRET}3"))
        ok(client.command("CONFIG", "REWRITE"))
        replies = client.pipeline([("SLOWLOG", "GET", -1), ("CLIENT", "LIST"), ("INFO", "everything"), ("ACL", "LIST")])
    for text in (process_list_entry(server.process.pid), server.log.read_text(), server.file.read_text(), str(replies)):
        assert SECRET not in text
    assert server.file.stat().st_mode & 0o777 == 0o640


def test_a_rewrite_hides_a_new_secret_from_other_users():
    server = ConfiguredServer("maxclients 100\n")
    server.file.chmod(0o644)
    with server, server.client() as client:
        for option, value, mode in (("timeout", 100, 0o644), ("requirepass", SECRET, 0o600)):
            ok(client.command("CONFIG", "SET", option, value))
            ok(client.command("CONFIG", "REWRITE"))
            assert f"{option} {value}" in server.file.read_text() and server.file.stat().st_mode & 0o777 == mode


def check_config(args):
    result = subprocess.run([*Server(args, tls=False).command_line(), "--check-config"], capture_output=True,
                            text=True, timeout=60, check=False)
    return result.stdout + result.stderr


@pytest.mark.parametrize("users", [{"requirepass": SECRET}, {"user": "default off"}, {"aclfile": "/dev/null"}])
def test_a_cluster_with_a_password_needs_a_raft_secret(users):
    member = {"raft.port": free_port(), "raft.insecure": "no"}
    assert "needs a raft.secret" in Server(member | users, tls=False).refused_start()
    assert "needs a raft.secret" in check_config(member | users)
    assert "is valid" in check_config(member | users | {"raft.secret": SECRET})


def test_a_cluster_without_a_raft_secret_takes_no_password_at_run_time(start_node):
    node = start_node({"raft.port": free_port(), "raft.insecure": "no", "raft.bootstrap": "yes"}, tls=False)
    for command in (("CONFIG", "SET", "requirepass", SECRET), ("ACL", "SETUSER", "default", f">{SECRET}")):
        assert "needs a raft.secret" in error_of(node.command(*command))
    assert node.command("PING") == "PONG"


def test_the_check_names_that_a_stored_password_would_stop_the_start():
    member = {"raft.port": free_port(), "raft.insecure": "no"}
    assert "the start will fail if" in check_config(member)
    for harmless in ({"raft.secret": SECRET}, {"raft.port": 0}, {"storage.backend": "memory"}):
        said = check_config(member | harmless)
        assert "is valid" in said and "will fail" not in said


@pytest.mark.parametrize("end", [Server.stop, Server.kill])
def test_a_stored_password_needs_a_raft_secret_too(start_node, end):
    node = start_node(tls=False)
    ok(node.command("CONFIG", "SET", "requirepass", SECRET))
    end(node)
    node.args |= {"raft.port": free_port(), "raft.insecure": "no"}
    assert "needs a raft.secret" in node.refused_start()
    node.args["raft.secret"] = SECRET
    node.start(wait=False)
    wait_until("the password is accepted", lambda: node.check_alive() and node.ask("AUTH", SECRET) == "OK")


def test_plain_text_between_machines_must_be_chosen_beside_tls_for_clients():
    member = {"raft.port": free_port(), "raft.bind": "10.0.0.1", "raft.secret": "s" * 32, "tls-port": free_port(),
              **certificates.node().server_args()}
    assert "plain text" in check_config(member)
    for choice in ({"tls-cluster": "no"}, {"tls-cluster": "yes"}, {"raft.bind": "127.0.0.1"}):
        assert "is valid" in check_config(member | choice)


@pytest.mark.parametrize("option", [None, "--include", "--requirepass-file", "--aclfile", "--tls-key-file"])
def test_a_pipe_is_refused_because_a_restart_would_find_it_empty(option):
    server = Server()
    program, *flags = server.command_line()
    words = [program, *flags, option, "/dev/stdin"] if option else [program, "/dev/stdin", *flags]
    result = subprocess.run([*words, "--check-config"], input="#\n", capture_output=True, text=True, timeout=60,
                            check=False)
    assert result.returncode == 1 and "is not a regular file" in result.stderr


def test_a_local_cluster_hides_its_secrets(tmp_path):
    with LocalCluster(tmp_path, f"--requirepass={SECRET}1", "--raft.secret", f"{SECRET}2") as cluster:
        assert cluster.say(0, "AUTH", f"{SECRET}1") == "OK"
        for pid in (cluster.process.pid, *(re.search(r" pid=(\d+)", cluster.log(i))[1] for i in range(3))):
            assert SECRET not in process_list_entry(pid)
    assert "To start it again" in cluster.said() and SECRET not in cluster.said()


def test_a_local_cluster_with_a_password_gets_a_raft_secret(tmp_path):
    with LocalCluster(tmp_path, "--requirepass", SECRET) as cluster:
        assert cluster.say(0, "AUTH", SECRET) == "OK"


def test_kiwi_ctl_hides_its_passwords():
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        command = ctl_command("--node", address, "--password", f"{SECRET}1", f"--password={SECRET}2",
                              "-a", f"{SECRET}5", f"-a{SECRET}6",
                              "import", f"redis://anna:{SECRET}3@{address}")
        with subprocess.Popen(command, env=os.environ | {"REDISCLI_AUTH": f"{SECRET}4"}) as tool:
            try:
                with silent.accept()[0]:
                    shown = process_list_entry(tool.pid)
            finally:
                tool.kill()
    assert "import" in shown and SECRET not in shown


def test_a_key_command_is_not_among_the_arguments_of_any_process(tmp_path):
    seen = tmp_path / "seen"
    command = f"cat /proc/$$/cmdline /proc/$PPID/cmdline > {seen}; echo none # {SECRET}"
    for option in (["--key-command", command], [f"--key-command={command}"]):
        ctl("check", tmp_path / "absent", *option)
        assert "absent" in seen.read_text() and SECRET not in seen.read_text()
        seen.unlink()


def test_an_odd_hello_shows_no_password(client):
    ok(client.command("CONFIG", "SET", "slowlog-log-slower-than", 0))
    client.pipeline([("HELLO", 2, "SETNAME", "auth", "AUTH", "default", SECRET), ("HELLO", 2, "AUTH", SECRET),
                     ("HELLO", "AUTH", "default", SECRET)])
    shown = str(client.command("SLOWLOG", "GET", -1))
    assert shown.count("HELLO") == 3 and SECRET not in shown


def test_kiwi_ctl_logs_in_as_an_acl_user(node, tmp_path):
    ok(node.command("ACL", "SETUSER", "admin", "on", f">{SECRET}", "+@all", "~*"))
    ok(node.command("ACL", "SETUSER", "default", "off"))
    (tmp_path / "password").write_text(f"{SECRET}\n")
    for command in (["status"], ["checkpoint"], ["backup", tmp_path / "backup"]):
        succeeded(ctl("--user", "admin", "--password-file", tmp_path / "password", *command, node=node))
    assert "WRONGPASS" in ctl("--user", "other", "--password", SECRET, "status", node=node).stderr


def test_an_outdated_requirepass_is_neither_shown_nor_revived(client):
    """A node's requirepass is out of date once the password was changed on another node, or with ACL SETUSER."""
    for outdated in ("", "old"):
        ok(client.command("CONFIG", "SET", "requirepass", outdated))
        ok(client.command("ACL", "SETUSER", "default", "resetpass", ">new"))
        before = client.command("ACL", "GETUSER", "default")
        assert client.command("CONFIG", "GET", "requirepass") == [b"requirepass", b""]
        assert "failed" in client.command("CONFIG", "SET", "requirepass", "x", "high-commands", "no-such-command")
        assert client.command("ACL", "GETUSER", "default") == before


@contextlib.contextmanager
def permissive_umask():
    before = os.umask(0)
    try:
        yield
    finally:
        os.umask(before)


@pytest.mark.parametrize("backend", slow_except("segments", LOG_ENGINES))
def test_files_are_private(backend, tmp_path):
    top = tmp_path / "files"
    top.mkdir()
    with permissive_umask():
        with Server({"storage.backend": backend, "dir": top / "data", "raft.log-dir": top / "log",
                     "raft.port": free_port(), "raft.bootstrap": "yes"}) as node:
            ok(node.command("SET", "a", 1))
            ok(node.command("SAVE"))
            succeeded(ctl("backup", top / "fetched", node=node))
        succeeded(ctl("salvage", top / "data", top / "salvaged", "--log-dir", top / "log"))
    assert {path: oct(path.stat().st_mode) for path in top.rglob("*") if path.stat().st_mode & 0o077} == {}


@pytest.mark.parametrize("program", [paths.kiwi_server, paths.kiwi_ctl])
def test_the_programs_are_hardened(program):
    elf = subprocess.run(["readelf", "--wide", "--segments", "--dynamic", "--dyn-syms", program()], check=True,
                         capture_output=True, text=True).stdout
    assert "GNU_RELRO" in elf and "BIND_NOW" in elf and re.search(r"GNU_STACK .* RW +0", elf)

    # Only an optimised build without a sanitizer gets the compiler's protections.
    units = json.loads((paths.build_dir / "compile_commands.json").read_text())
    commands = [set(unit["command"].split()) for unit in units]
    if not any(flag.startswith("-fsanitize") for flag in commands[0]) and commands[0] & {"-O2", "-O3", "-Os"}:
        assert re.search(r"Flags: .*PIE", elf) and "__stack_chk_fail" in elf and "printf_chk" in elf
        wanted = {"-fstack-protector-strong", "-fstack-clash-protection", "-Werror=format-security",
                  "-D_FORTIFY_SOURCE=2"}
        assert all(wanted <= command for command in commands)
