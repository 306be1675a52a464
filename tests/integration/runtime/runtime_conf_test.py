"""conf/runtime.conf loads, and its keys have their effects. autoscaler_test.py covers the two thresholds."""
import re

from testing import paths
from testing.exposition import get
from testing.ports import free_port
from testing.resp import error_of, info, ok
from testing.server import ConfiguredServer
from testing.wait import wait_until

TEXT = (paths.ROOT / "conf" / "runtime.conf").read_text()


def option(node, name):
    return node.command("CONFIG", "GET", name)[1].decode()


def test_the_keys_set_their_options():
    node = ConfiguredServer(TEXT.replace("= 80", "= 81").replace("_weight = ", "_weight = 1")).start()
    expected = {"network-threads-max": "16", "storage-threads-max": "32", "scaling.grow-busy-percent": "81",
                "scaling.shrink-busy-percent": "20", "scaling.interval-ms": "1000", "priority.scheduling": "weighted",
                "priority.weight-high": "13", "priority.weight-normal": "12", "priority.weight-low": "11"}
    assert {name: option(node, f"runtime.{name}") for name in expected} == expected
    assert (option(node, "metrics.interval-ms"), option(node, "metrics.retention-seconds")) == ("100", "3600")
    client = node.client()
    figures = info(client, "runtime")
    assert (figures["scaling"], figures["network_threads"], figures["storage_threads"]) == ("yes", "2", "4")
    wait_until("the history fills", lambda: len(client.command("RAFT.STATUS", "HISTORY")) >= 3)
    assert "fault.enabled" in error_of(client.command("FAULT.INJECT", "slow-disk", 1))


def test_the_switches_can_be_reversed():
    text = re.sub(r"^enabled = (\w+)", lambda m: f"enabled = {m[1] == 'false'}", TEXT, flags=re.M)
    node = ConfiguredServer(text, {"metrics.port": free_port()}).start()
    client = node.client()
    assert info(client, "runtime")["scaling"] == "no"
    assert client.pipeline([("CLIENT", "PRIORITY", "high"), ("CLIENT", "PRIORITY")]) == ["OK", b"normal"]
    assert [get(node.metrics_port, path)[0] for path in ("/metrics", "/", "/livez")] == [404, 404, 200]
    assert client.command("RAFT.STATUS", "HISTORY") == []
    assert client.command("FAULT.LIST") == []


def test_a_rewrite_keeps_the_aliases_and_an_explicit_scheduling():
    node = ConfiguredServer(TEXT).start()
    ok(node.command("CONFIG", "SET", "runtime.priority.scheduling", "strict", "metrics.interval-ms", 200))
    ok(node.command("CONFIG", "REWRITE"))
    assert "collection_interval_ms = 200" in node.file.read_text()
    node.stop()
    assert option(node.start(), "runtime.priority.scheduling") == "strict"


def test_a_mistyped_key_is_not_blamed_on_its_section():
    refusal = ConfiguredServer(TEXT.replace("retention_period_sec =", "retention =")).refused_start()
    assert "[raft.metrics] retention: unknown key" in refusal
