"""A trusted load balancer names its clients with the PROXY protocol (docs/guides/install.md)."""
import contextlib
import socket
import struct

import pytest

from testing import certificates
from testing.load_balancer import LoadBalancer
from testing.ports import free_port
from testing.resp import Client, ok
from testing.server import PROCESS_SECONDS, Server

TRUSTING = {"network.trusted-proxies": "192.0.2.1 127.0.0.0/31"}
SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
TEXT = b"PROXY TCP4 203.0.113.9 10.0.0.1 4711 6379\r\n"


def binary(command, family, payload):
    return SIGNATURE + struct.pack(">BBH", command, family, len(payload)) + payload


def answer(port, header, source="127.0.0.1"):
    """Returns all that the node says to CLIENT INFO after the header."""
    with socket.create_connection(("127.0.0.1", port), PROCESS_SECONDS, (source, 0)) as client:
        client.sendall(header + b"CLIENT INFO\r\nQUIT\r\n")
        with contextlib.suppress(ConnectionResetError):
            return client.makefile("rb").read().decode()
    return ""


def test_only_a_trusted_proxy_names_the_client(start_node):
    port = start_node(TRUSTING | {"protected-mode": "no"}, tls=False).port
    v4 = bytes([203, 0, 113, 9, 10, 0, 0, 1]) + struct.pack(">HH", 4711, 6379)
    v6 = socket.inet_pton(socket.AF_INET6, "2001:db8::9") * 2 + struct.pack(">HH", 4711, 6379)
    for header, address in [
            (TEXT, "203.0.113.9:4711"), (b"PROXY TCP6 2001:db8::9 ::1 1 2\r\n", "[2001:db8::9]:1"),
            (b"PROXY TCP6 ::ffff:203.0.113.9 ::1 1 2\r\n", "203.0.113.9:1"),
            (binary(0x21, 0x11, v4 + b"\x04\x00\x01x"), "203.0.113.9:4711"),
            (binary(0x21, 0x21, v6), "[2001:db8::9]:4711"),
            (binary(0x20, 0, b""), "127.0.0.1:"), (b"PROXY UNKNOWN\r\n", "127.0.0.1:"), (b"", "127.0.0.1:"),
            (TEXT + b"PROXY TCP4 127.0.0.1 127.0.0.1 1 2\r\n", "203.0.113.9:4711")]:
        assert f" addr={address}" in answer(port, header), header
    for header in (b"PROXY TCP4 nowhere 10.0.0.1 1 2\r\n", b"PROXY TCP4 1.1.1.1 1.1.1.1 65536 2\r\n",
                   b"PROXY " + b"x" * 200, binary(0x21, 0x11, v4[:11]), binary(0x31, 0x11, v4),
                   SIGNATURE + b"!\x11\xff\xff"):
        assert answer(port, header) == "", header
    said = answer(port, TEXT, source="127.0.0.2")
    assert said.startswith("-ERR unknown command") and " addr=127.0.0.2:" in said


def test_protected_mode_sees_through_a_local_proxy(start_node):
    node = start_node(TRUSTING, tls=False)
    assert "addr=203" not in answer(node.port, TEXT)
    assert " addr=127.0.0.9:1 " in answer(node.port, b"PROXY TCP4 127.0.0.9 127.0.0.1 1 2\r\n")


def test_a_container_without_a_password_serves_only_private_addresses(start_node):
    node = start_node(TRUSTING | {"runtime.container": "yes"}, tls=False)

    def serves(host):
        family, own = ("TCP6", "::1") if ":" in host else ("TCP4", "10.0.0.1")
        return " addr=" in answer(node.port, f"PROXY {family} {host} {own} 1 2\r\n".encode())

    private = ["10.1.2.3", "172.16.0.1", "172.31.255.1", "192.168.1.1", "100.64.0.1", "169.254.0.9", "fd00::1"]
    public = ["203.0.113.9", "172.32.0.1", "100.128.0.1", "2001:db8::9"]
    assert [host for host in private + public if serves(host)] == private
    ok(node.command("CONFIG", "SET", "protected-mode", "no"))
    assert all(map(serves, public))


def test_a_malformed_network_prevents_the_start():
    assert "10.0.0.0/33 is no numeric address" in Server({"network.trusted-proxies": "10.0.0.0/33"}).refused_start()


@pytest.mark.parametrize("tls", [False, True])
def test_haproxy_names_its_client(start_node, tls):
    node = start_node(TRUSTING | {"metrics.port": free_port(), "metrics.tls": "no"}, tls=tls)
    context = certificates.client_context() if tls else None
    with LoadBalancer([node], names_clients=True) as balancer, Client(balancer.port, tls=context) as client:
        assert b" addr=127.0.0.1:%d " % client.sock.getsockname()[1] in ok(client.command("CLIENT", "INFO"))
