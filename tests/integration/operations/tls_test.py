"""TLS on one node: clients, certificates, and the Sentinel and metrics ports. See docs/guides/security.md."""
import contextlib
import hmac
import json
import shutil
import signal
import socket
import ssl
import struct
import time
import urllib.request

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from testing import certificates, exposition
from testing.ports import free_port
from testing.replication import follow
from testing.resp import Client, as_dict, encode, error_of, info, ok
from testing.server import Server
from testing.wait import wait_until


@pytest.fixture
def node(start_node):
    return start_node({"metrics.port": free_port()}, tls=True)


def is_served(port, context):
    with contextlib.suppress(ConnectionError, ssl.SSLError), Client(port, tls=context) as client:
        return client.command("PING") == "PONG"
    return False


def anonymous():
    return ssl.create_default_context(cafile=certificates.shared_ca().file)


def shown_name(node):
    with node.client() as client:
        return client.sock.getpeercert()["subject"][0][0][1]


def metric(node, name, **labels):
    return exposition.value(exposition.scrape(node.metrics_port), name, **labels)


@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
@pytest.mark.smoke
def test_values_of_all_sizes_pass_in_one_pipeline(start_node, chance, protocol):
    sizes = [0, 1, 4095, 16383, 16384, 16385, 65536, 100_000, 5_000_000, *(chance.randrange(70_000) for _ in range(50))]
    values = [chance.randbytes(size) for size in sizes]
    with start_node({"tls-protocols": protocol}, tls=True).client() as client:
        assert client.sock.version() == protocol
        replies = client.pipeline([c for value in values for c in (("SET", "k", value), ("GET", "k"))])
    assert replies[1::2] == values


def test_requests_that_arrive_while_a_client_is_blocked_are_answered(node, client):
    # Small records leave several requests inside OpenSSL after one read of the socket.
    client.send(encode("BLPOP", "list", 0))
    for i in range(2000):
        client.send(encode("ECHO", i))
    node.command("LPUSH", "list", "x")
    assert [client.read() for _ in range(2001)][1:] == [b"%d" % i for i in range(2000)]


def test_a_client_that_has_closed_its_side_gets_all_replies(client):
    value = b"v" * 3_000_000
    client.send(encode("SET", "k", value) + encode("GET", "k") * 5)
    socket.socket.shutdown(client.sock, socket.SHUT_WR)  # The method of SSLSocket would stop decrypting.
    assert [client.read() for _ in range(6)] == ["OK", *[value] * 5]


def shake_hands(plain, context):
    """Returns the TLS object, the buffer with its further output, and all bytes that the server has sent."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing, server_hostname="localhost")
    received = b""
    while True:
        with contextlib.suppress(ssl.SSLWantReadError):
            tls.do_handshake()
            plain.send(outgoing.read())
            return tls, outgoing, received
        plain.send(outgoing.read())
        chunk = plain.sock.recv(65536)
        assert chunk
        incoming.write(chunk)
        received += chunk


def renegotiation(secrets, server_hello):
    """Returns a record of TLS 1.2 with an empty ClientHello."""
    client_random, master = secrets["CLIENT_RANDOM"]
    seed = b"key expansion" + server_hello[11:43] + client_random
    first = hmac.digest(master, seed, "sha256")
    keys = b"".join(hmac.digest(master, a + seed, "sha256") for a in (first, hmac.digest(master, first, "sha256")))
    number = struct.pack(">Q", 1)
    body = AESGCM(keys[:16]).encrypt(keys[32:36] + number, b"\1\0\0\0", number + b"\x16\3\3\0\4")
    return b"\x16\3\3\0\x1c" + number + body


def key_updates(secrets, _):
    """Returns many records of TLS 1.3, each of which asks the server to change its key."""
    def expand(label, size):
        return hmac.digest(secret, struct.pack(">HB", size, 6 + len(label)) + b"tls13 " + label + b"\0\1", "sha256")

    secret, header, records = secrets["CLIENT_TRAFFIC_SECRET_0"][1], b"\x17\3\3\0\x16", b""
    for _ in range(3000):
        cipher = AESGCM(expand(b"key", 16)[:16])
        records += header + cipher.encrypt(expand(b"iv", 12)[:12], b"\x18\0\0\1\1\x16", header)
        secret = expand(b"traffic upd", 32)
    return records


@pytest.mark.parametrize("protocol, forge", [("TLSv1.2", renegotiation), ("TLSv1.3", key_updates)])
def test_a_client_cannot_pile_up_tls_protocol_replies(start_node, tmp_path, protocol, forge):
    node = start_node({"tls-protocols": protocol, "tls-ciphers": "ECDHE-ECDSA-AES128-GCM-SHA256",
                       "tls-ciphersuites": "TLS_AES_128_GCM_SHA256"}, tls=True)
    context, log = certificates.client().context(), tmp_path / "secrets"
    context.keylog_filename = log
    with Client(node.port) as plain:
        received = shake_hands(plain, context)[2]
        lines = [line.split() for line in log.read_text().splitlines() if not line.startswith("#")]
        secrets = {name: [bytes.fromhex(value) for value in values] for name, *values in lines}
        with contextlib.suppress(ConnectionError):
            plain.send(forge(secrets, received))
            while plain.sock.recv(65536):
                pass
    assert node.command("PING") == "PONG"


def test_a_close_notify_directly_after_a_request_ends_the_connection(node):
    with Client(node.port) as plain:
        tls, outgoing, _ = shake_hands(plain, certificates.client_context())
        tls.write(encode("SET", "k", "v"))
        with contextlib.suppress(ssl.SSLWantReadError):
            tls.unwrap()
        plain.send(outgoing.read())
        while plain.sock.recv(65536):
            pass
    assert node.command("GET", "k") == b"v"


def test_only_valid_certificates_are_served(node, tmp_path):
    expired = certificates.shared_ca().issue("expired-client", days=-1).context()
    foreign = anonymous()
    outsider = certificates.CA(tmp_path, "other").issue("outsider")
    foreign.load_cert_chain(outsider.cert, outsider.key)
    clients = {"valid": certificates.client_context(), "anonymous": anonymous(), "expired": expired,
               "foreign": foreign, "plain": None}
    for mode, served in (("yes", {"valid"}), ("optional", {"valid", "anonymous"}), ("no", set(clients) - {"plain"})):
        ok(node.command("CONFIG", "SET", "tls-auth-clients", mode, "tls.handshake-timeout-ms", 600_000))
        assert {name for name, context in clients.items() if is_served(node.port, context)} == served, mode
    wait_until("the failures are counted", lambda: metric(node, "kiwi_tls_failed_handshakes_total") == 8)


def test_the_chain_is_completed_from_the_ca_file(start_node, tmp_path):
    root = certificates.shared_ca()
    middle = certificates.CA(tmp_path, "middle", parent=root)
    bundle = tmp_path / "bundle.crt"
    bundle.write_text(middle.file.read_text() + root.file.read_text())
    node = start_node(tls=True)
    args = middle.issue("leaf").server_args() | {"tls-ca-cert-file": bundle}
    ok(node.command("CONFIG", "SET", *(word for pair in args.items() for word in pair)))
    assert shown_name(node) == "leaf"


@pytest.mark.parametrize("field, user", [("CN", "anna"), ("uri", "spiffe://kiwi/anna")])
def test_a_certificate_logs_its_user_in(start_node, tmp_path, field, user):
    node = start_node({"log.audit-file": tmp_path / "audit"}, tls=True)
    context = certificates.shared_ca().issue("anna", ("spiffe://kiwi/off", "spiffe://kiwi/anna")).context()
    admin = node.client()
    ok(admin.command("ACL", "SETUSER", "spiffe://kiwi/off", "off", "+@all"))
    ok(admin.command("ACL", "SETUSER", user, "on", "~own", "+@all"))
    ok(admin.command("CONFIG", "SET", "requirepass", "pw"))
    assert error_of(Client(node.port, tls=context).command("PING")).startswith("NOAUTH")

    ok(admin.command("CONFIG", "SET", "tls-auth-clients-user", field))
    assert admin.command("CONFIG", "GET", "tls-auth-clients-user")[1] == field.upper().encode()
    first, second = Client(node.port, tls=context), Client(node.port, tls=context)
    assert first.pipeline([("SET", "own", "x" * 100_000), ("ACL", "WHOAMI")]) == ["OK", user.encode()]
    assert error_of(second.command("GET", "other")).startswith("NOPERM")
    assert error_of(second.pipeline([("RESET",), ("PING",)])[1]).startswith("NOAUTH")

    for revocation in ("SETUSER", user, "off"), ("DELUSER", user):
        ok(admin.command("ACL", *revocation))
        late = Client(node.port, tls=context)
        assert error_of(late.command("PING")).startswith("NOAUTH") and late.command("AUTH", "pw") == "OK"
    with pytest.raises(OSError):
        first.command("PING")
    entry = as_dict(admin.command("ACL", "LOG")[0])
    assert (entry["reason"], entry["username"], entry["count"]) == ("tls-cert", user, 2)
    assert info(admin)["acl_access_denied_tls_cert"] == "2"
    node.stop()
    lines = map(json.loads, (tmp_path / "audit").read_text().splitlines())
    logins = [(line["user"], line["result"]) for line in lines if line.get("method") == "certificate"]
    assert logins == [(user, "ok")] * 2 + [(user, "denied")] * 2


def test_a_session_without_a_certificate_is_not_resumed_where_one_is_needed(start_node):
    node = start_node({"metrics.port": free_port(), "metrics.tls": "yes"}, tls=True)
    context = anonymous()

    def ask(port, request, session=None):
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port), 60), server_hostname="localhost",
                                 session=session) as connection:
            connection.sendall(request)
            return connection.recv(100), connection.session, connection.session_reused

    session = ask(node.metrics_port, b"GET /health HTTP/1.0\r\n\r\n")[1]
    assert ask(node.metrics_port, b"GET /health HTTP/1.0\r\n\r\n", session)[2]
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        assert ask(node.port, encode("PING"), session)[0] == b""


def test_stalled_handshakes_count_as_clients_and_end(node, client):
    ok(client.command("CONFIG", "SET", "maxclients", 3, "tls.handshake-timeout-ms", 600_000))
    with contextlib.ExitStack() as stack:
        def is_full():
            stack.enter_context(Client(node.port))
            return not is_served(node.port, certificates.client_context())
        wait_until("silent clients fill the server", is_full)
    ok(client.command("CONFIG", "SET", "maxclients", 100, "tls.handshake-timeout-ms", 100))
    with Client(node.port) as stalled:
        stalled.send(b"\x16\x03\x01")
        assert stalled.sock.recv(100) == b""


def test_config_set_replaces_the_certificate_or_changes_nothing(node, client):
    issue = certificates.shared_ca().issue
    good, expired = issue("good", password="word"), issue("expired", days=-1)
    for bad in (("tls-cert-file", good.cert), ("tls-cert-file", "/missing"), ("tls-protocols", "TLSv1"),
                ("tls-cert-file", expired.cert, "tls-key-file", expired.key), ("tls-ciphers", "none-such"),
                ("tls-cert-file", good.cert, "tls-key-file", good.key), ("tls-ca-cert-dir", "/missing")):
        assert "Unable to update TLS configuration" in error_of(client.command("CONFIG", "SET", *bad))
        assert shown_name(node) == "node"
    ok(client.command("CONFIG", "SET", "tls-cert-file", good.cert, "tls-key-file", good.key,
                      "tls-key-file-pass", "word"))
    assert shown_name(node) == "good"
    assert client.command("PING") == "PONG"


def test_only_an_expired_ca_in_use_raises_a_condition(start_node, tmp_path):
    ca, unrelated = certificates.shared_ca(), certificates.CA(tmp_path, "unrelated", days=-1)
    bundle, fresh = tmp_path / "bundle.crt", ca.issue("fresh", days=300)
    bundle.write_bytes(ca.file.read_bytes() + unrelated.file.read_bytes())
    node = start_node(fresh.server_args() | {"tls-ca-cert-file": bundle, "tls-port": free_port()})

    def use(certificate):
        ok(node.command("CONFIG", "SET", "tls-cert-file", certificate.cert, "tls-key-file", certificate.key))

    def says(text):
        return wait_until(f"the node says: {text}", lambda: text in str(node.command("RAFT.STATUS")))
    with node.client() as client:
        assert int(info(client)["tls_ca_cert_expires_in_seconds"]) > 3000 * 86400
    use(ca.issue("due", days=3))
    says("the server certificate expires in 71 hours'")
    use(unrelated.issue("orphan", days=3))
    says("the server certificate expires in 71 hours, and the ca certificate has expired")
    use(fresh)
    wait_until("the condition ends", lambda: "certificate-expiring" not in str(node.command("RAFT.STATUS")))


def test_an_expired_root_counts_if_it_has_issued_an_intermediate_ca_in_use(start_node, tmp_path):
    root = certificates.CA(tmp_path, "root", days=-1)
    intermediate, bundle = certificates.CA(tmp_path, "intermediate", parent=root), tmp_path / "bundle.crt"
    bundle.write_bytes(root.file.read_bytes() + intermediate.file.read_bytes())
    files = intermediate.issue("leaf", days=300).server_args()
    node = start_node(files | {"tls-ca-cert-file": bundle, "tls-port": free_port()}, tls=False)
    wait_until("the node says so", lambda: "the ca certificate has expired" in str(node.command("RAFT.STATUS")))


def test_changed_files_are_loaded_unless_they_are_bad(start_node):
    live, renewed = certificates.shared_ca().issue("live", days=3), certificates.shared_ca().issue("renewed", days=90)
    node = start_node(live.server_args() | {"metrics.port": free_port()}, tls=True)

    def days_left():
        return round((metric(node, "kiwi_tls_certificate_expiry_time_seconds", certificate="server") - time.time())
                     / 86400)

    shutil.copyfile(renewed.cert, live.cert)
    wait_until("the key is found not to match", lambda: metric(node, "kiwi_tls_reload_failed") == 1)
    assert (shown_name(node), days_left()) == ("live", 3)
    shutil.copyfile(renewed.key, live.key)
    wait_until("the new certificate is in use", lambda: "reloaded the TLS" in node.log.read_text())
    assert (shown_name(node), days_left(), metric(node, "kiwi_tls_reload_failed")) == ("renewed", 90, 0)
    reloads = node.log.read_text().count("reloaded the TLS")
    node.process.send_signal(signal.SIGHUP)
    wait_until("the signal causes a reload", lambda: node.log.read_text().count("reloaded the TLS") > reloads)


def test_a_start_without_usable_certificates_says_why():
    assert "tls-cert-file" in Server({"tls-port": free_port()}, tls=False).refused_start()
    expired = certificates.shared_ca().issue("expired", days=-1)
    assert "has expired" in Server(expired.server_args(), tls=True).refused_start()


def test_a_running_node_changes_its_port_to_tls(start_node):
    node = start_node(tls=False)
    options = [word for pair in certificates.node().server_args().items() for word in pair]
    ok(node.command("CONFIG", "SET", *options, "tls-port", node.port, "port", 0))
    node.tls = True
    with node.client() as client:
        assert info(client, "server")["tcp_port"] == str(node.port)


def test_metrics_are_served_over_https(start_node):
    port = start_node({"metrics.port": free_port(), "metrics.tls": "mutual"}, tls=True).metrics_port
    url = f"https://localhost:{port}/metrics"
    with urllib.request.urlopen(url, timeout=60, context=certificates.client_context()) as answer:
        assert "kiwi_tls_reload_failed" in exposition.parse(answer.read().decode())
    with pytest.raises(OSError):
        urllib.request.urlopen(url, timeout=60, context=anonymous())
    with pytest.raises(OSError):
        urllib.request.urlopen(url.replace("https", "http"), timeout=60)


def test_redis_replicates_and_receives_keys_over_tls(node, client, start_reference):
    with start_reference({"tls-replication": "yes"}, tls=True).client() as redis:
        port = info(redis, "server")["tcp_port"]
        ok(client.command("MSET", "moved", "m" * 100_000, "kept", "k" * 100_000))
        # The certificate does not name this address of the same machine.
        ok(redis.command("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"))
        assert error_of(client.command("MIGRATE", "127.0.0.2", port, "moved", 0, 60_000)).startswith("IOERR")
        assert client.command("MIGRATE", "127.0.0.1", port, "moved", 0, 60_000) == "OK"
        assert redis.command("STRLEN", "moved") == 100_000
        follow(redis, node)
        ok(client.command("APPEND", "kept", "!"))
        wait_until("the replica has the write", lambda: redis.command("STRLEN", "kept") == 100_001)
