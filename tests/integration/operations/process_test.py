"""The server as a process: startup, shutdown, configuration, full memory and heavy load."""
import socket
import threading

import pytest

from testing import paths
from testing.load import Writer
from testing.ports import free_port
from testing.resp import Client, RespError, encode, info
from testing.server import Server, refused_start
from testing.wait import join_all, wait_until


def test_a_write_survives_a_kill(node):
    """The README's promise: set, kill -9, start, get."""
    with node.client() as client:
        assert client.command("SET", "a", 1) == "OK"
    node.kill()
    node.start()
    with node.client() as client:
        assert client.command("GET", "a") == b"1"


def test_a_stop_under_load_loses_no_write(node):
    """After SIGTERM under writes, the exit code is 0 and all acknowledged writes are there."""
    writers = [Writer(f"w{i}", node) for i in range(3)]
    for writer in writers:
        writer.tolerate = "."  # Any error of a stopping server is acceptable.
        writer.start()
    wait_until("the load runs", lambda: all(w.acked > 300 for w in writers))
    node.stop()
    join_all(writers, 30)
    node.start()
    with node.client() as client:
        for writer in writers:
            writer.check(client)


def test_a_second_server_on_one_folder_is_refused(start_node):
    """A second server on the same folder is refused, says why, and does no harm."""
    first = start_node()
    with first.client() as client:
        client.command("SET", "mine", "yes")
    assert str(first.folder) in Server(folder=first.folder).refused_start()
    with first.client() as client:
        assert client.command("GET", "mine") == b"yes"


@pytest.mark.smoke
def test_a_bad_configuration_stops_the_start(tmp_path):
    """The error names the file, the line, the key, the value, and the allowed values."""
    path = tmp_path / "bad.conf"
    for text, words in (
            ("[network]\nport = 70000\n", [str(path), "2", "port", "70000", "65535"]),
            ("[raft]\n\nfsync = sometimes\n", [str(path), "3", "fsync", "sometimes", "everysec"]),
            ("[network]\nprot = 1\n", [str(path), "2", "prot", "port"]),
            ("[raft]\nheartbeat-ms = 500\nelection-timeout-min-ms = 600\n", ["heartbeat", "600"])):
        path.write_text(text)
        said = refused_start(path, "--dir", tmp_path / "data")
        missing = [w for w in words if w not in said]
        assert not missing, f"{text!r}: {missing} is not in: {said}"
    assert "port" in refused_start("--port", "none")


@pytest.mark.smoke
def test_a_rewritten_configuration_is_loaded(tmp_path):
    """A server starts from the file that CONFIG SET and CONFIG REWRITE have produced."""
    path, port = tmp_path / "kiwi.conf", free_port()
    path.write_text(f"# kept\n[network]\nport = {port}\n[storage]\ndir = {tmp_path}/data\n")
    for expected in (b"0", b"77"):
        node = Server(port=port).start(command=[paths.kiwi_server(), path])
        assert node.command("CONFIG", "GET", "timeout") == [b"timeout", expected]
        assert node.command("CONFIG", "SET", "timeout", 77) == "OK"
        assert node.command("CONFIG", "REWRITE") == "OK"
        node.stop()
    assert "# kept" in path.read_text()


def answers(port):
    try:
        with Client(port, timeout=5) as client:
            return client.command("PING") == "PONG"
    except OSError:
        return False


def test_the_port_changes_while_it_runs(start_node):
    with Server() as node, node.client() as client, socket.socket() as taken:
        taken.bind(("127.0.0.1", free_port()))
        taken.listen()
        options = ("timeout", "port", "maxclients")
        before = [client.command("CONFIG", "GET", name) for name in options]
        refused = client.command("CONFIG", "SET", "timeout", 77, "port", taken.getsockname()[1], "maxclients", 50)
        assert "(possibly related to argument 'port') - Unable to listen on this port" in str(refused), refused
        assert [client.command("CONFIG", "GET", name) for name in options] == before, "all or nothing"
        assert answers(node.port)
        port = free_port()
        assert client.command("CONFIG", "SET", "port", port) == "OK"
        assert answers(port) and not answers(node.port)
        assert client.command("PING") == "PONG", "who is connected stays"
        assert info(client, "server")["tcp_port"] == str(port)
    node = start_node({"raft.port": free_port(), "raft.bootstrap": "yes"})
    client = node.client()
    refused = client.command("CONFIG", "SET", "port", free_port())
    assert "the other nodes send clients to the old port" in str(refused), refused


def test_clients_connect_through_a_unix_socket(start_node, tmp_path):
    path = f"{tmp_path}/kiwi.sock"
    start_node({"unixsocket": path, "unixsocketperm": "700"})
    with Client(path=path) as client:
        assert client.pipeline([("SET", "u", 1), ("GET", "u")]) == ["OK", b"1"]


@pytest.mark.slow
def test_compaction_bounds_disk_usage(start_node):
    """Overwriting a few keys keeps the folder small, because the log is compacted."""
    args = {"raft.checkpoint-entries": 200, "raft.checkpoint-bytes": "1mb", "raft.log-write-buffer-bytes": "2mb",
            "raft.fsync": "no"}
    node = start_node(args)
    value = b"v" * 1000
    with node.client() as client:
        for _ in range(600):  # 180 MB of writes
            replies = client.pipeline([("SET", f"k{i}", value) for i in range(300)])
            assert replies == ["OK"] * 300, replies[0]
    wait_until("the folder is small", lambda: folder_bytes(node.folder) < 60 << 20, 30, 0.2)
    node.kill()
    node.start()
    with node.client() as client:
        assert client.command("DBSIZE") == 300


def folder_bytes(folder):
    total = 0
    for path in folder.rglob("*"):
        try:
            total += path.stat().st_blocks * 512
        except FileNotFoundError:
            pass
    return total


def test_full_memory_refuses_only_writes(node):
    """With maxmemory and no eviction, only the writes that need memory are refused."""
    with node.client() as client:
        assert client.command("SET", "kept", "x") == "OK"
        used = int(info(client, "memory")["used_memory"])
        assert client.command("CONFIG", "SET", "maxmemory", used + (8 << 20)) == "OK"
        refused = None
        for i in range(2000):
            reply = client.command("SET", f"big:{i}", b"x" * 65536)
            if isinstance(reply, RespError):
                refused = reply
                break
        assert refused and refused.startswith("OOM command not allowed"), refused
        assert client.command("GET", "kept") == b"x"
        assert client.command("DEL", *(f"big:{j}" for j in range(i))) == i
        wait_until("there is memory again", lambda: client.command("SET", "again", 1) == "OK", 10, 0.05)


def test_pipelines_keep_their_order(node):
    """Several connections alternate reads and writes in deep pipelines, and each reply is in its place."""
    def talk(node, who):
        with node.client() as client:
            for start in range(0, 3000, 300):
                commands, expected = [], []
                for i in range(start, start + 300):
                    commands += [("SET", who, i), ("GET", who), ("INCR", f"{who}:n"), ("STRLEN", who),
                                 ("HSET", f"{who}:h", i, i), ("HGET", f"{who}:h", i), ("PING", i)]
                    text = str(i).encode()
                    expected += ["OK", text, i + 1, len(text), 1, text, text]
                assert client.pipeline(commands) == expected

    threads = [threading.Thread(target=talk, args=(node, f"c{i}"), daemon=True) for i in range(6)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


@pytest.mark.slow
def test_a_large_value_survives_a_kill(node):
    """Values far larger than any buffer are written, read, and found again after a restart."""
    value = bytes(range(256)) * (64 << 12)  # 64 MiB
    with node.client() as client:
        assert client.command("SET", "large", value) == "OK"
        assert client.command("GET", "large") == value
        assert client.command("SETRANGE", "large", len(value), "end") == len(value) + 3
        assert client.command("GETRANGE", "large", -5, -1) == value[-2:] + b"end"
    node.kill()
    node.start()
    with node.client() as client:
        assert client.command("STRLEN", "large") == len(value) + 3
        assert client.command("GET", "large") == value + b"end"


def test_a_large_reply_taken_at_once_does_not_stop_its_connection(client):
    """A reply above reply-backlog-bytes pauses its connection, which resumes once the socket has taken the reply."""
    for megabytes in (2, 4, 8):
        value = b"v" * (megabytes << 20)
        assert client.command("SET", "large", value) == "OK"
        for i in range(5):
            assert client.command("GET", "large") == value
            assert client.command("SET", f"after:{i}", "x" * 50000) == "OK"


def test_several_passwords_are_valid_during_rotation(node):
    admin = node.client()

    def valid():
        with node.client() as client:
            return [password for password in ("old", "new", "third") if client.command("AUTH", password) == "OK"]

    assert admin.command("CONFIG", "SET", "requirepass", "old") == "OK"
    assert admin.command("ACL", "SETUSER", "default", ">new") == "OK"
    assert valid() == ["old", "new"]
    assert admin.command("ACL", "SETUSER", "default", "<old") == "OK"
    assert valid() == ["new"]
    assert admin.command("CONFIG", "SET", "requirepass", "third") == "OK"
    assert valid() == ["third"]


def test_priorities_for_unknown_commands_are_refused(client):
    refused = client.command("CONFIG", "SET", "high-commands", "get gte")
    assert "no command 'gte'" in refused, refused
    assert client.command("CONFIG", "SET", "high-commands", "get config config|get") == "OK"
    said = refused_start("--low-commands", "keyz")
    assert "low-commands" in said and "'keyz'" in said


def test_clients_are_limited_before_auth(node):
    with node.client() as client:
        assert client.command("CONFIG", "SET", "requirepass", "secret") == "OK"
    with node.client() as client:
        assert client.command("GET", "a").startswith("NOAUTH")
        client.send(b"*100\r\n")
        assert client.read().startswith("ERR Protocol error: unauthenticated multibulk length")
    with node.client() as client:
        assert client.pipeline([("AUTH", "secret"), ("PING",)]) == ["OK", "PONG"]
        assert isinstance(client.command("HELLO", 3, "AUTH", "default", "secret"), dict)
        client.send(encode("CONFIG", "SET", "requirepass", ""))
        assert client.read() == "OK"
