"""The prober notices a report of health that contradicts the clients, in either direction."""
import contextlib
import copy

import pytest

from testing import prober
from testing.ports import free_port
from testing.prober import Prober
from testing.relay import Relay
from testing.resp import ok


class Liar(Relay):
    """Relays to a server, and replaces some bytes in both directions."""

    def __init__(self, target, replacements):
        self.replacements = replacements
        super().__init__(target)

    def rewrite(self, data):
        for old, new in self.replacements.items():
            data = data.replace(old, new)
        return data


def reports_that_disagree(node, replacements):
    with contextlib.closing(Liar(node.port, replacements)) as liar:
        disguised = copy.copy(node)
        disguised.port = liar.port
        return {failure.partition(": ")[0].replace(f" says that {node}", "")
                for failure in Prober([disguised], patience_seconds=0).finish()}


@pytest.fixture
def node(start_node):
    """A relay cannot read TLS."""
    return start_node({"metrics.port": free_port(), "metrics.rate-limit": 0}, tls=False)


@pytest.fixture(autouse=True)
def quick_rounds(monkeypatch):
    monkeypatch.setattr(prober, "ROUND_SECONDS", 0.02)
    monkeypatch.setattr(prober, "CTL_SECONDS", 0)


def test_an_honest_node_passes_and_keeps_its_data(node):
    ok(node.command("SET", "key", 1))
    digest, index = node.command("DEBUG", "DIGEST"), node.status()["last_index"]
    assert Prober([node]).finish() == []
    assert node.command("DEBUG", "DIGEST") == digest and node.status()["last_index"] > index


def test_reports_that_hide_failing_writes_are_caught(node):
    reports = {"RAFT.STATUS health", "RAFT.STATUS ready", "RAFT.STATUS conditions", "INFO health", "/health", "/readyz",
               "kiwi_condition", "kiwi-ctl status"}
    assert reports_that_disagree(node, {b"\r\nSET\r\n": b"\r\nXXX\r\n"}) == {
        f"{report} is fine, but clients fail" for report in reports}


def test_reports_that_hide_failing_reads_are_caught(node):
    assert reports_that_disagree(node, {b"\r\nGET\r\n": b"\r\nXXX\r\n"}) >= {
        "PING is fine, but clients fail", "RAFT.STATUS health is fine, but clients fail"}


def test_false_alarms_are_caught(node):
    assert reports_that_disagree(node, {b"+PONG": b"-LOADING", b"loading:0": b"loading:1"}) == {
        "PING is not fine, but clients succeed", "INFO loading is not fine, but clients succeed"}


def test_a_refusal_that_the_operator_asked_for_must_be_named(start_node):
    node = start_node({"network.read-only": "yes"}, tls=False)
    assert reports_that_disagree(node, {}) == set()
    assert "RAFT.STATUS health is fine, but clients fail" in reports_that_disagree(node, {b"read-only": b"something"})
