"""TLS between nodes, and the addresses that TLS clients are told. See docs/guides/security.md."""
import contextlib
import functools
import re
import shlex
import shutil
import socket
import ssl
import subprocess

import pytest

from testing import certificates, paths
from testing.cluster import STEADY, Cluster, wait_equal, wait_state
from testing.ctl import ctl, refusal, succeeded
from testing.documents import section
from testing.ports import free_port
from testing.relay import Relay
from testing.resp import Client, as_dict, info, ok
from testing.server import Server
from testing.suites import slow_except
from testing.wait import wait_until

TURN_ON = section(paths.ROOT / "docs" / "guides" / "security.md", "Turn TLS on in a running cluster")


class Recorder(Relay):
    def __init__(self, target):
        self.seen = []
        super().__init__(target)

    def passes(self, data):
        self.seen.append(data)
        return True


def terms(cluster):
    return [node.status()["term"] for node in cluster.servers]


@pytest.mark.parametrize("tls", slow_except(True, [False, True]))
def test_a_recording_shows_data_only_without_tls(tls):
    cluster = Cluster(STEADY, tls=tls)
    newcomer = cluster.new_node()
    context = certificates.client_context() if tls else None
    with contextlib.ExitStack() as stack:
        def record(port):
            return stack.enter_context(contextlib.closing(Recorder(port)))

        links = {node.id: record(node.raft_port) for node in (*cluster.servers, newcomer)}
        cluster.route_through(links)
        stack.enter_context(cluster).wait_serving()
        front = record(cluster.followers()[0].port)
        with Client(front.port, tls=context) as client, cluster.leader().client() as subscriber:
            ok(subscriber.command("SUBSCRIBE", "news"))
            ok(client.command("SET", "Key-8f3a", "Value-c71d"))
            wait_until("the subscriber is known", lambda: client.command("PUBLISH", "news", "Message-5be2"))
            assert subscriber.read()[2] == b"Message-5be2"
        cluster.compact_logs()
        newcomer.args["raft.join"] = f"127.0.0.1:{links[1].port}"
        newcomer.start()
        wait_until("the new node has the snapshot", lambda: newcomer.ask("GET", "Key-8f3a") == b"Value-c71d")
        recordings = {"client": [front], "nodes": [links[i] for i in cluster.nodes]}
        for name, recorders in recordings.items():
            traffic = b"".join(data for recorder in recorders for data in recorder.seen)
            assert [word in traffic for word in (b"Key-8f3a", b"Value-c71d", b"Message-5be2")] == [not tls] * 3, name
        assert (b"Value-c71d" in b"".join(links[newcomer.id].seen)) != tls


@pytest.mark.smoke
def test_each_client_is_sent_to_a_port_of_its_kind():
    cluster = Cluster(STEADY | certificates.node().server_args() | {"cluster-enabled": "yes"}, tls=False)
    for node in cluster.servers:
        node.args |= {"tls-port": free_port(), "network.sentinel-tls-port": free_port()}
    with cluster, contextlib.ExitStack() as stack:
        def connect(port):
            return stack.enter_context(Client(port, tls=certificates.client_context()))

        leader, follower = cluster.leader(), cluster.followers()[0]
        plain, secure = stack.enter_context(follower.client()), connect(follower.args["tls-port"])
        sentinel = connect(follower.args["network.sentinel-tls-port"])
        for client, port in ((plain, leader.port), (secure, leader.args["tls-port"])):
            assert client.command("GET", "a") == f"MOVED 15495 127.0.0.1:{port}"
            assert client.command("CLUSTER", "SLOTS")[0][2][1] == client.command("ROLE")[2] == port
            assert f":{port}@" in client.command("CLUSTER", "NODES").decode()
            assert info(client, "replication")["master_port"] == str(port)
            assert client.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1] == b"%d" % port
            assert f"leader_address:127.0.0.1:{port}" in client.command("RAFT.STATUS", "TEXT").decode()
        shard = as_dict(as_dict(secure.command("CLUSTER", "SHARDS")[0])["nodes"][0])
        assert (shard["port"], shard["tls-port"]) == (leader.port, leader.args["tls-port"])
        assert int(sentinel.command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")[1]) == leader.args["tls-port"]

        for client in (plain, secure, sentinel):
            ok(client.command("SUBSCRIBE", "+switch-master"))

        def announcement():
            # A node announces a change only if it has noticed the previous leader.
            cluster.leader().command("FAILOVER")
            with contextlib.suppress(TimeoutError):
                return plain.read()

        plain.sock.settimeout(2)
        new_port = int(wait_until("a change is announced", announcement)[2].split()[-1])
        successor = next(node for node in cluster.servers if node.port == new_port)
        assert [int(client.read()[2].split()[-1]) for client in (secure, sentinel)] == [successor.args["tls-port"]] * 2


def test_redis_cli_follows_a_failover(start_cluster):
    cluster = start_cluster({"cluster-enabled": "yes"}, tls=True)

    def cli(*command):
        port = cluster.followers()[0].port
        return subprocess.run([paths.reference("redis-cli"), *certificates.client().cli_args(), "-c", "-p", str(port),
                               *command], capture_output=True, text=True, timeout=60).stdout.strip()

    wait_until("the write is acknowledged", lambda: cli("SET", "k", "before") == "OK")
    cluster.leader().kill()
    wait_until("the next leader has the write", lambda: cli("GET", "k") == "before")


@contextlib.contextmanager
def listening_as_member(tls):
    """Yields a running node, and a socket that listens at the address of another member."""
    cluster = Cluster(tls=tls)
    with socket.create_server(("127.0.0.1", cluster.nodes[2].raft_port)) as listener, contextlib.closing(cluster):
        listener.settimeout(60)
        yield cluster.nodes[1].start(wait=False), listener


@functools.cache
def hello_of_a_node():
    """Returns the first frame that a node sends to another one."""
    with listening_as_member(tls=False) as (_, listener), listener.accept()[0] as connection:
        return connection.recv(1000)


def answers_on_raft_port(node, context):
    """Returns true if the node speaks the protocol between nodes with this peer."""
    hello = hello_of_a_node()
    with contextlib.suppress(ConnectionError, ssl.SSLError), Client(node.raft_port, tls=context) as peer:
        peer.send(hello)
        return peer.sock.recv(100) != b""
    return False


def test_only_certificates_of_nodes_pass_the_raft_port(start_node, tmp_path):
    issue = certificates.shared_ca().issue
    foreign = certificates.CA(tmp_path, "other").issue("foreign")
    peers = {"node": certificates.node().context(), "client": certificates.client_context(), "plain": None,
             "web": issue("web", ["web.example.com"]).context(), "expired": issue("old", days=-1).context(),
             "subject": issue("kiwi.example.com", hosts=()).context(),
             "foreign": certificates.Certificate(foreign.cert, foreign.key, certificates.shared_ca().file).context(),
             "anonymous": ssl.create_default_context(cafile=certificates.shared_ca().file)}
    node = start_node({"raft.port": free_port(), "raft.bootstrap": "yes", "tls-auth-clients": "no"}, tls=True)
    for names, accepted in (("127.0.0.1", {"node"}), (".example.com", {"web"})):
        ok(node.command("CONFIG", "SET", "tls.node-names", names))
        assert {name for name, context in peers.items() if answers_on_raft_port(node, context)} == accepted
    assert "needs raft.secret or tls.node-names" in node.command("CONFIG", "SET", "tls.node-names", "")


SECRET = "the-secret-of-the-nodes"


def machine(number, args=None):
    """Returns a server, not started yet, with a raft host and a certificate of its own."""
    host = f"127.0.0.{number + 1}"
    certificate = certificates.shared_ca().issue(host, [host, *certificates.LOOPBACK])
    own = {"raft.node-id": number, "raft.bind": host, "raft.port": free_port(), "raft.secret": SECRET}
    return Server(own | certificate.server_args() | (args or {}), tls=True)


def address(node):
    return f"{node.args['raft.bind']}:{node.raft_port}"


def initial_member(args=None):
    node = machine(1, {"raft.bootstrap": "yes"} | (args or {})).start()
    ok(node.command("SET", "key", "kept"))
    return node


def wait_member(node):
    wait_until(f"{node} votes and has the data",
               lambda: node.status().get("part") == "voter" and node.ask("GET", "key") == b"kept")


def test_a_client_certificate_without_the_secret_opens_nothing():
    node = initial_member()
    result = ctl("--timeout", 1, *certificates.client().cli_args(), "recover", address(node))
    assert "another raft.secret" in refusal(result)


def test_a_missing_secret_names_the_flag(tmp_path):
    node = initial_member()
    (tmp_path / "wrong").write_text("not-the-secret-of-this-cluster")
    words = ("--timeout", 1, *certificates.client().cli_args(), "recover", address(node))
    assert "pass --secret-file" in refusal(ctl(*words))
    assert "pass --secret-file" not in refusal(ctl(*words, "--secret-file", tmp_path / "wrong"))


def test_unknown_hosts_join_and_a_wiped_initial_member_rejoins():
    first = initial_member()
    joined = machine(2, {"raft.join": address(first)}).start(wait=False)
    wait_member(joined)
    added = machine(3).start(wait=False)
    succeeded(ctl("add", 3, address(added), node=first))
    wait_member(added)
    first.kill()
    shutil.rmtree(first.folder)
    wait_member(first.start(wait=False))


def test_a_removed_host_joins_again_with_its_certificate():
    first = initial_member()
    node = machine(2, {"raft.join": address(first)}).start(wait=False)
    wait_member(node)
    succeeded(ctl("remove", "--yes", 2, node=first))
    node.kill()
    shutil.rmtree(node.folder)
    wait_until("it has the data", lambda n=node.start(wait=False): n.ask("GET", "key") == b"kept")


@pytest.mark.parametrize("args, reason", [({}, "still has a node"),
                                          ({"tls.node-names": "localhost.example"}, "may still run"),
                                          ({"raft.secret": "another"}, "may still run")])
def test_a_restore_elsewhere_notices_the_running_original(tmp_path, args, reason):
    succeeded(ctl("backup", tmp_path / "backup", node=initial_member(args)))
    uninitialized = machine(2).start(wait=False)
    wait_state(uninitialized, "uninitialized")
    certificate = certificates.shared_ca().issue("operator", [uninitialized.args["raft.bind"]])
    words = ["recover", "--yes", "--from", tmp_path / "backup", address(uninitialized)]
    assert reason in refusal(ctl(*certificate.cli_args(), *words, env={"KIWI_RAFT_SECRET": SECRET}))


@pytest.mark.parametrize("fault, reason", [("name", "IP address mismatch"), ("expired", "certificate has expired"),
                                           ("foreign", "unable to get local issuer")])
def test_a_node_tells_nothing_to_an_impostor(tmp_path, fault, reason):
    ca = certificates.CA(tmp_path, "other") if fault == "foreign" else certificates.shared_ca()
    shown = ca.issue("impostor", ["127.0.0.9" if fault == "name" else "127.0.0.1"],
                     days=-1 if fault == "expired" else 1)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(shown.cert, shown.key)
    with listening_as_member(tls=True) as (node, listener):
        def is_refused():
            with listener.accept()[0] as connection, pytest.raises(OSError):
                connection.settimeout(60)
                context.wrap_socket(connection, server_side=True)
            return reason in node.log.read_text()

        wait_until("the node says why it refuses", is_refused)


def test_a_node_refuses_an_own_certificate_that_other_nodes_would_refuse():
    misnamed = certificates.shared_ca().issue("misnamed", ["elsewhere.example.com"])
    output = Server(misnamed.server_args() | {"raft.port": free_port()}, tls=True).refused_start()
    assert "lack this node's host 127.0.0.1" in output


@pytest.mark.slow
def test_a_thousand_stalled_handshakes_cause_no_election(start_cluster):
    cluster = start_cluster(STEADY, tls=True)
    leader = cluster.wait_serving()
    before = terms(cluster)
    outgoing = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        certificates.client_context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    hello = outgoing.read()  # The server answers it with a signature, which is its costliest step.
    with contextlib.ExitStack() as stack:
        for port in (leader.port, leader.raft_port, cluster.followers()[0].raft_port):
            for i in range(1000):
                with contextlib.suppress(ConnectionError):
                    stack.enter_context(Client(port)).send(hello[:(len(hello), 20, 0)[i % 3]])
        assert cluster.wait_serving() is leader
        assert terms(cluster) == before
        restarted = cluster.followers()[0]
        restarted.stop()
        restarted.start()
        cluster.wait_serving()


def test_a_running_cluster_turns_tls_on_as_the_guide_says(start_cluster):
    files = re.findall(r"```ini\n(.*?)```", TURN_ON, re.S)
    first, last = (dict(re.findall(r"^(\S+) = (.*)$", text, re.M)) for text in files)
    commands = [shlex.split(line) for line in re.findall(r"`(CONFIG SET .*?)`", TURN_ON)]
    assert len(commands) == 2
    cluster = start_cluster(STEADY | {"raft.secret": SECRET}, tls=False)
    acknowledged = []

    def node_by_node(change):
        for node in cluster.servers:
            change(node)
            key = f"key{len(acknowledged)}"
            cluster.wait_serving()
            wait_until("a write is acknowledged", lambda: node.ask("SET", key, 1) == "OK")
            acknowledged.append(key)

    def add_certificates(node):
        node.stop()
        node.args |= first | certificates.node().server_args() | {"tls-port": free_port()}
        node.start()

    def configure(node, command):
        ok(node.command(*command))
        node.args[command[2]] = command[3]

    def close_plain_port(node):
        node.stop()
        node.args |= last
        node.start()

    node_by_node(add_certificates)
    for command in commands:
        node_by_node(lambda node: configure(node, command))
    assert not any(answers_on_raft_port(node, None) for node in cluster.servers)
    for node in cluster.servers:  # The clients move.
        node.port, node.tls = node.args["tls-port"], True
    node_by_node(close_plain_port)
    wait_equal(cluster.servers)
    assert cluster.leader().command("EXISTS", *acknowledged) == len(acknowledged)
