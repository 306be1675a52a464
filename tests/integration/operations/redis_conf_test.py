"""Starts Kiwi the way that people start Redis: with its files, its flags and its service managers."""
import grp
import os
import pathlib
import re
import signal
import socket
import subprocess

import pytest

from testing import paths
from testing.ports import free_port
from testing.resp import Client, as_dict, error_of, ok
from testing.server import PROCESS_SECONDS, ConfiguredServer, Server, refused_start
from testing.wait import wait_until


def run(*arguments, **options):
    return subprocess.run([paths.kiwi_server(), *map(str, arguments)], text=True, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, timeout=PROCESS_SECONDS, check=False, **options)


@pytest.mark.smoke
def test_the_stock_file_starts_a_durable_server_and_stays_a_redis_conf(tmp_path, start_reference):
    local = {"daemonize": "no", "logfile": "", "pidfile": tmp_path / "pid"}
    stock = paths.REFERENCE / "valkey.conf"
    server = ConfiguredServer(stock.read_text(), local | {"bind": "localhost"}).start()
    listed, = re.findall(r'have no effect.*raft.fsync=always options="(.*)"', server.log.read_text())
    assert {"appendonly", "hz"} <= set(listed.split()) and "port" not in listed.split()
    ok(server.command("CONFIG", "SET", "maxmemory", "10mb"))
    ok(server.command("CONFIG", "REWRITE"))
    ok(server.command("SET", "a", 1))
    server.kill()
    assert server.start().command("GET", "a") == b"1"
    server.stop()

    redis = start_reference()
    redis.stop()
    redis.start(command=[redis.binary, server.file, *redis.command_line()[1:]])
    assert redis.command("CONFIG", "GET", "maxmemory")[1] == b"10485760"


def test_every_option_of_the_reference_is_known(node, reference):
    theirs = set(as_dict(reference.command("CONFIG", "GET", "*")))
    assert theirs - set(as_dict(node.command("CONFIG", "GET", "*"))) == set()


def test_check_config_writes_nothing(tmp_path):
    text = f"dir {tmp_path}/data\nlogfile {tmp_path}/log/kiwi.log\npidfile {tmp_path}/pid\ndaemonize yes\nhz 20\n"
    done = run("--check-config", "-", input=text)
    assert done.returncode == 0 and 'options="hz"' in done.stdout
    for line, named in (("user a +nothing", "+nothing"), ("rename-command NOTHING x", "NOTHING"),
                        ("rename-command GET set", "another command"), ("aclfile /nonexistent", "/nonexistent"),
                        ("dir /dev/null/data", "cannot be written")):
        done = run("--check-config", "-", input=text + line)
        assert done.returncode == 1 and named in done.stdout, done.stdout
    assert not any((tmp_path / name).exists() for name in ("data", "log", "pid"))


@pytest.mark.parametrize("flags", [["--check-config"], []])
def test_one_run_names_all_errors(tmp_path, flags):
    more, main = tmp_path / "more.ini", tmp_path / "redis.conf"
    more.write_text("[raft]\nnonsense\ncheckpoint-precent = 1\nfsync = maybe\n"
                    "[log\nformat = json\n[log]\nlevels = x=debug\n")
    main.write_text(f"prot 1\ninclude {more}\nimport-mode yes\nreplicaof 192.0.2.1 1\ntls-port 1\n"
                    "tls-cert-file /nonexistent\ntls-auth-clients no\nuser a +nothing\ndir /dev/null/data\n")
    done = run(main, "--timeout", "x", *flags, env=os.environ | {"KIWI_MAXCLIENTS": "x"})
    errors = [line for line in done.stdout.splitlines() if line.startswith("kiwi-server: ")]
    expected = ("redis.conf:1: prot", "more.ini:2: neither", "more.ini:5: neither", 'did you mean "checkpoint-percent"',
                "more.ini:4: [raft] fsync", "x=debug names an unknown module", "redis.conf:3: import-mode",
                "replicates by Raft", "is needed for tls-port", "/nonexistent: cannot be read", "+nothing",
                "cannot be written", "command line: --timeout", "variable KIWI_MAXCLIENTS")
    assert done.returncode == 1 and len(errors) == len(expected), done.stdout
    assert [part for part in expected if part not in done.stdout] == [], done.stdout


def test_one_run_names_all_conflicts_within_a_group():
    done = run("--check-config", "-", input="""
        port 7000
        raft.port 7000
        raft.bind *
        bind ""
        raft.heartbeat-ms 500
        raft.election-timeout-min-ms 600
        raft.election-timeout-max-ms 700
        raft.initial-members nonsense
        raft.replication-factor 2
        storage.backend memory
        save 1 1
        appendonly yes
        runtime.priority.low-commands one two
        """)
    expected = ("clients connect to this port", "names no address", "two heartbeats", "one heartbeat above",
                "initial-members = nonsense", "two voters", "save = 1 1", "appendonly = yes", "'one'", "'two'")
    assert [part for part in expected if part not in done.stdout] == [], done.stdout


def test_systemd_hears_of_the_start_and_the_stop(tmp_path, monkeypatch):
    name = f"kiwi-test-{os.getpid()}"
    monkeypatch.setenv("NOTIFY_SOCKET", "@" + name)
    pidfile = tmp_path / "pid"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("\0" + name)
        systemd.settimeout(PROCESS_SECONDS)
        server = Server({"supervised": "systemd", "daemonize": "yes", "pidfile": pidfile}).start()
        while (message := systemd.recv(100)) != b"READY=1":
            assert message.startswith(b"EXTEND_TIMEOUT_USEC=")
        assert int(pidfile.read_text()) == server.process.pid
        server.stop()
        assert systemd.recv(100) == b"STOPPING=1"
    assert not pidfile.exists()


def test_a_daemon_returns_once_it_is_ready_or_has_failed(tmp_path):
    port, pidfile = free_port(), tmp_path / "kiwi.pid"
    text = f"daemonize yes\nport {port}\ndir {tmp_path}\npidfile kiwi.pid\nlogfile daemon.txt\n"
    assert run("-", input=text).returncode == 0
    pid = int(pidfile.read_text())
    try:
        with Client(port) as client:
            assert client.command("PING") == "PONG"
        second = run("-", input=text)
        assert second.returncode == 1 and str(tmp_path) in second.stdout
        assert int(pidfile.read_text()) == pid
    finally:
        os.kill(pid, signal.SIGTERM)
        wait_until("the daemon has stopped", lambda: not pidfile.exists(), PROCESS_SECONDS)


def test_the_unix_socket_gets_its_group(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # The path of a socket must be short.
    group = grp.getgrgid(1 if os.getuid() == 0 else os.getgid())
    server = Server({"unixsocket": "socket", "unixsocketgroup": group.gr_name}).start()
    wait_until("the socket has its group", lambda: pathlib.Path("socket").stat().st_gid == group.gr_gid)
    server.stop()
    assert "no such group" in refused_start("--check-config", "--unixsocket", "s", "--unixsocketgroup", "no such")


@pytest.fixture
def renamed():
    return ConfiguredServer('rename-command FLUSHALL ""\nrename-command CONFIG tune\nrename-command DEL Remove\n'
                            "rename-command EVAL lua\nrename-command KEYS ''\n").start()


def test_a_renamed_command_has_only_its_new_name(renamed):
    with renamed.client() as client:
        for command in (["flushall"], ["CONFIG", "GET", "port"], ["DEL", "a"], ["ONCE", "r", 9, "DEL", "a"]):
            assert "unknown command" in error_of(client.command(*command))
        assert "unknown subcommand" in error_of(client.command("TUNE", "nothing"))
        assert client.command("TUNE", "GET", "rename-command") == [b"rename-command", b""]
        assert client.command("COMMAND", "INFO", "flushall") == [None]
        assert client.pipeline([("MSET", "a", 1, "b", 1), ("ONCE", "r", 9, "remove", "a"), ("MULTI",),
                                ("REMOVE", "b"), ("EXEC",)]) == ["OK", 1, "OK", "QUEUED", [1]]
        assert error_of(client.pipeline([("MULTI",), ("FLUSHALL",), ("EXEC",)])[2]).startswith("EXECABORT")
        for script in ("redis.call('keys', '*')", "redis.call('set', 'c', 1) redis.call('flushall')"):
            assert "Unknown" in error_of(client.command("LUA", script, 0))
        assert "Unknown" in error_of(client.pipeline([("MULTI",), ("LUA", script, 0), ("EXEC",)])[2][0])
        assert client.command("LUA", "return redis.call('remove', 'c')", 0) == 1


def test_a_script_is_replayed_with_the_renames_of_its_node(renamed):
    renamed.command("LUA", "redis.call('mset', 'a', 1, 'b', 1) redis.pcall('del', 'a') redis.call('remove', 'b')", 0)
    renamed.kill()
    renamed.file.write_text("")
    assert renamed.start().command("MGET", "a", "b") == [b"1", None]
