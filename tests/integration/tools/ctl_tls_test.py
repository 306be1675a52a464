"""kiwi-ctl speaks TLS to Kiwi and to the source of an import, and verifies the servers."""
import re
import shlex
import signal
import subprocess

import pytest

from testing import certificates
from testing.ctl import LocalCluster, ctl, ctl_command, succeeded
from testing.resp import Client, ok
from testing.server import PROCESS_SECONDS, Server
from testing.wait import wait_until


def test_a_local_cluster_creates_certificates_and_every_command_uses_them(tmp_path):
    with LocalCluster(tmp_path, tls=True) as cluster:
        flags = shlex.split(re.search(r"Try: redis-cli -p \d+ (.*)", cluster.said())[1])
        own = certificates.Certificate(*(flags[flags.index(name) + 1] for name in ("--cert", "--key", "--cacert")))
        with Client(cluster.ports[0], tls=own.context()) as client:
            assert client.pipeline([("CLIENT", "TRACE", "t1"), ("SET", "a", 1)]) == [b"t1", "OK"]

        def run(port, *words):
            return ctl("--node", f"localhost:{port}", *flags, *words)
        for port in cluster.ports:
            wait_until("it finds the leader", lambda: re.search(
                '"role": ?"leader"', run(port, "status", "--json").stdout.partition('"members"')[0]))
        for command in (["trace", "t1"], ["backup", tmp_path / "backup"], ["checkpoint"]):
            succeeded(run(cluster.ports[1], *command))
        # A user who wants the whole backup back is led to the command, and then to the certificate that it needs.
        assert "run kiwi-ctl recover --from" in run(cluster.ports[1], "restore", tmp_path / "backup").stderr
        refused = run(cluster.ports[1], "recover", "--from", tmp_path / "backup", "--yes")
        assert refused.returncode == 1 and "pass a node's certificate" in refused.stderr, refused


@pytest.mark.parametrize("flags, error", [
    ([], None),
    (["--sni", "localhost"], None),
    (["--sni", "other.example"], "hostname mismatch"),
    (["--sni", "other.example", "--insecure"], None),
    (["--cacert", "{outsider.ca}"], "bad certificate"),
    (["--cert", "{outsider.cert}", "--key", "{outsider.key}"], "unknown ca"),
    (["--cert", ""], "certificate required"),
])
def test_certificates_are_verified(start_node, tmp_path, flags, error):
    outsider = certificates.CA(tmp_path / "other", "other").issue("outsider")
    result = ctl(*(flag.format(outsider=outsider) for flag in flags), "checkpoint", node=start_node(tls=True))
    assert result.returncode == bool(error) and (error or "") in result.stderr, result


def test_an_unknown_ca_names_the_flag(start_node, tmp_path):
    node = start_node(tls=True)
    outsider = certificates.CA(tmp_path / "other", "other").issue("outsider")
    assert "pass the node's CA with --cacert" in ctl("--cacert", outsider.ca, "checkpoint", node=node).stderr
    assert "pass the node's CA" not in ctl("--sni", "other.example", "checkpoint", node=node).stderr


@pytest.mark.parametrize("scheme", ["rediss", "valkeys"])
def test_the_scheme_of_a_url_turns_tls_on(start_node, scheme):
    own = certificates.client()
    succeeded(ctl("--node", f"{scheme}://localhost:{start_node(tls=True).port}", "--cacert", own.ca, "--cert", own.cert,
                  "--key", own.key, "checkpoint"))


def test_a_certificate_without_tls_is_refused():
    for words in (["--cacert", "ca.crt", "status"], ["import", "--source-cacert", "ca.crt", "redis://127.0.0.1:1"]):
        refused = ctl(*words)
        assert refused.returncode == 1 and " need " in refused.stderr, refused


def test_an_import_follows_a_tls_source_into_a_tls_node(start_node):
    node = start_node(tls=True)
    values = {f"key:{size}": b"v" * size for size in (*range(1, 40_000, 397), 3 << 20)}
    with Server(tls=True) as source, source.client() as writer:
        writer.pipeline([("SET", key, value) for key, value in values.items()])
        command = ctl_command("import", "--follow", f"rediss://localhost:{source.port}", node=node)
        with subprocess.Popen(command) as tool:
            try:
                wait_until("the keys have arrived", lambda: node.command("DBSIZE") == len(values))
                writer.pipeline([("APPEND", key, value) for key, value in values.items()])
                ok(writer.command("SET", "last", 1))
                wait_until("the changes have arrived", lambda: node.command("EXISTS", "last") == 1)
                tool.send_signal(signal.SIGINT)
                assert tool.wait(PROCESS_SECONDS) == 0
            finally:
                tool.kill()
    assert node.command("MGET", *values) == [2 * value for value in values.values()]


def test_the_source_has_its_own_flags(node):
    own = certificates.client()
    with Server(tls=True) as source:
        ok(source.command("SET", "a", 1))
        words = ["import", f"rediss://127.0.0.1:{source.port}", "--source-cert", own.cert, "--source-key", own.key]
        assert "bad certificate" in ctl(*words, node=node).stderr
        succeeded(ctl(*words, "--source-cacert", own.ca, node=node))
    assert node.command("GET", "a") == b"1"
