"""Sampled requests leave as OpenTelemetry spans, and no collector can harm a node."""
import subprocess
import time

import pytest

from testing import certificates, paths
from testing.cluster import STEADY
from testing.collector import Collector
from testing.exposition import scrape, value
from testing.ports import free_port
from testing.resp import RespError, ok
from testing.server import Server
from testing.wait import wait_until

TRACE, CALLER = "0af7651916cd43dd8448eb211c80319c", "00f067aa0ba902b7"
TRACEPARENT = f"00-{TRACE}-{CALLER}-01"
SERVER = 2  # The kind of a request's span.
SECRET = "HUSHHUSH"


@pytest.fixture
def collector():
    with Collector() as running:
        yield running


def exporting(url, one_in=0, **more):
    return {"tracing.endpoint": url, "tracing.sample-one-in": one_in, "metrics.port": free_port(),
            "metrics.rate-limit": 0} | {f"tracing.{name.replace('_', '-')}": text for name, text in more.items()}


def figure(node, name, **labels):
    return value(scrape(node.metrics_port, "/metrics/runtime"), f"kiwi_spans_{name}", **labels)


def wait_dropped(node, reason):
    return wait_until(f"spans are dropped by {reason}", lambda: figure(node, "dropped_total", reason=reason), pause=0.1)


def traced(node, *commands):
    with node.client() as client:
        ok(client.command("CLIENT", "TRACE", TRACEPARENT))
        return [client.command(*command) for command in commands]


def test_a_write_through_a_follower_is_one_trace(collector, start_cluster):
    cluster = start_cluster(STEADY | exporting(collector.url, service_name="orders"), metrics=True)
    leader, (follower, other) = cluster.leader(), cluster.followers()
    before = time.time_ns()
    assert traced(follower, ("SET", "a", 1)) == ["OK"]

    [request] = collector.wait_for(kind=SERVER)
    assert (request.name, request.parent, request.node, request.failed) == ("SET", CALLER, follower.id, False)
    assert request.attributes.items() >= {
        "db.system.name": "redis", "db.operation.name": "SET", "db.namespace": "0", "client.address": "127.0.0.1",
        "server.address": "127.0.0.1", "server.port": follower.port}.items()
    assert request.resource["service.name"] == "orders"
    assert request.resource.keys() == {"service.name", "service.version", "service.instance.id", "host.name"}
    assert before <= request.start < request.end

    [lead] = collector.wait_for(name="raft lead")
    assert (lead.node, lead.parent) == (leader.id, request.id)
    follows = collector.wait_for(2, name="raft follow")
    assert {(span.node, span.parent) for span in follows} == {(follower.id, lead.id), (other.id, lead.id)}
    stages = collector.find(parent=request.id, node=follower.id)
    assert {span.name for span in stages} == {"queue", "propose", "commit", "apply", "reply"}
    assert all(request.start <= span.start <= span.end <= request.end for span in stages)
    assert all(span.start < span.end for span in stages if span.name == "queue")

    # A restart replays the entry, and a stop sends all spans that are left.
    other.stop()
    other.start().stop()
    assert {span.trace for span in collector.spans} == {TRACE}
    assert len({span.id for span in collector.spans}) == len(collector.spans) == 9


def test_the_caller_or_the_node_decides_what_is_sampled(collector, start_node):
    node = start_node(exporting(collector.url))
    with node.client() as client:
        ok(client.command("SET", "a", 1))
        ok(client.command("CLIENT", "TRACE", TRACEPARENT[:-1] + "0"))
        ok(client.command("CONFIG", "SET", "tracing.sample-one-in", 1))
        ok(client.command("SET", "a", 2))
        ok(client.command("CLIENT", "TRACE", "order-17"))
        ok(client.command("SET", "a", 3))
        ok(client.command("CLIENT", "TRACE", "OFF"))
        ok(client.command("GET", "a"))
        client.pipeline([("INCR", "a")] * 3)
    [pipeline] = collector.wait_for(name="PIPELINE INCR")
    assert pipeline.attributes["db.operation.batch.size"] == 3
    roots = collector.find(kind=SERVER)
    assert [(span.name, span.parent) for span in roots] == [("GET", None), ("PIPELINE INCR", None)]
    assert roots[0].trace != roots[1].trace
    node.kill()
    log = node.start().log.read_text()  # The replay includes sampled writes.
    assert "trace=order-17" in log and "trace=00-" not in log


def test_spans_show_errors_but_no_data(collector, start_node):
    node = start_node(exporting(collector.url))
    replies = traced(node, ("SET", SECRET, SECRET), ("HGET", SECRET, SECRET), (SECRET,), ("AUTH", SECRET, SECRET),
                     ("EVAL", "return redis.error_reply(redis.call('GET', KEYS[1]) .. ' x')", 1, SECRET),
                     ("CLIENT", "SETNAME", SECRET), ("GET", SECRET))
    assert isinstance(replies[4], RespError) and SECRET in replies[4]
    spans = collector.wait_for(len(replies), kind=SERVER)
    assert [(span.name, span.attributes.get("error.type")) for span in spans] == [
        ("SET", None), ("HGET", "WRONGTYPE"), ("UNKNOWN", "ERR"), ("AUTH", "WRONGPASS"), ("EVAL", "_OTHER"),
        ("CLIENT SETNAME", None), ("GET", None)]
    assert all(span.failed == ("error.type" in span.attributes) for span in spans)
    assert not any(SECRET.encode() in body for _, _, body in collector.requests)


def test_https_needs_a_trusted_certificate_and_sends_the_headers(start_node):
    with Collector(tls=True) as collector:
        headers = f"Authorization=Bearer%20{SECRET}, x-tenant=a=b"
        wary = start_node(exporting(collector.url, 1, headers=headers))
        wait_dropped(wary, "export")
        assert not collector.requests

        node = start_node(exporting(collector.url, headers=headers, ca_cert_file=certificates.shared_ca().file))
        traced(node, ("PING",))
        wait_until("the export is counted", lambda: figure(node, "exported_total"), pause=0.1)
        path, sent, _ = collector.requests[0]
        assert (path, sent["Content-Type"]) == ("/v1/traces", "application/json")
        assert (sent["Authorization"], sent["x-tenant"]) == (f"Bearer {SECRET}", "a=b")
        assert SECRET not in f"{node.command('CONFIG', 'GET', 'tracing.*')}{node.log.read_text()}{wary.log.read_text()}"
        assert isinstance(node.command("CONFIG", "SET", "tracing.endpoint", "http://127.0.0.1:1"), RespError)


def test_the_exporter_waits_as_long_as_the_collector_asks(collector, start_node):
    arrivals = []

    def throttle(request):
        arrivals.append(time.monotonic())
        return collector.accept(request) if arrivals[1:] else request.reply(429, headers={"Retry-After": 2})
    collector.answer = throttle
    traced(start_node(exporting(collector.url)), ("PING",))
    collector.wait_for(kind=SERVER)
    assert arrivals[1] - arrivals[0] >= 2


def test_a_hanging_collector_delays_neither_requests_nor_the_stop(collector, start_node):
    collector.answer = lambda request: collector.closing.wait()
    node = start_node(exporting(collector.url, 1))
    with node.client() as client:
        for _ in range(2500):  # Each request has four spans.
            assert client.command("PING") == "PONG"
    wait_dropped(node, "overflow")
    assert figure(node, "queued") <= 8192
    node.stop()


@pytest.mark.smoke
def test_refused_spans_are_counted_and_the_export_recovers(collector, start_node):
    node = start_node(exporting(collector.url))
    elsewhere = {"Location": f"{collector.url}/elsewhere"}
    for answer in ((400,), (307, b"", elsewhere), (200, b"[" * 1_000_000),
                   (200, b'{"partialSuccess": {"rejectedSpans": "18446744073709551615"}}')):
        collector.answer = lambda request: (
            request.reply(*answer) if request.path == "/v1/traces" else collector.accept(request))
        wanted = figure(node, "dropped_total", reason="export") + 4
        traced(node, ("PING",))
        wait_until(f"the spans are dropped after {answer[0]}",
                   lambda: figure(node, "dropped_total", reason="export") == wanted, pause=0.05)

    def busy_once(request):
        collector.answer = collector.accept
        request.reply(503)
    collector.answer = busy_once
    traced(node, ("ECHO", "x"))
    wait_until("the spans are exported", lambda: figure(node, "exported_total") == 4, pause=0.05)
    assert [span.name for span in collector.find(kind=SERVER)] == ["ECHO"]


@pytest.mark.parametrize("url, more, message", [
    ("file:///etc/passwd", {}, "must be a URL"),
    (f"http://anna:{SECRET}@127.0.0.1", {}, "put the credentials into tracing.headers"),
    ("http://127.0.0.1", {"headers": f"a={SECRET}%0d%0ab: c"}, "must have the form"),
    ("https://127.0.0.1", {"ca_cert_file": "/nowhere"}, "cannot read tracing.ca-cert-file")])
def test_a_malformed_target_stops_the_start(url, more, message):
    output = Server(exporting(url, **more)).refused_start()
    assert message in output and SECRET not in output


@pytest.mark.slow
@pytest.mark.heavy
def test_opentelemetry_decodes_the_spans(collector, start_cluster):
    """`make verify SUITE=slow` installs OpenTelemetry's own decoder, which Debian lacks."""
    cluster = start_cluster(STEADY | exporting(collector.url, 1), metrics=True)
    traced(cluster.followers()[0], ("SET", "a", 1), ("HGET", "a", "b"))
    with cluster.leader().client() as client:
        client.pipeline([("SET", "a", 2), ("GET", "a")])
    collector.wait_for(4, name="raft follow")
    cluster.close()
    decoder = [paths.ROOT / ".cache/otlp/bin/python", paths.ROOT / "tests/integration/monitoring/decode_otlp.py"]
    bodies = b"\n".join(body for _, _, body in collector.requests)
    decoded = subprocess.run(decoder, input=bodies, stdout=subprocess.PIPE, check=True, timeout=120).stdout
    assert decoded.decode().splitlines() == [
        f"{span.trace} {span.id} {span.name}" for span in sorted(collector.spans, key=lambda span: span.id)]
    print(f"opentelemetry-proto has decoded {len(collector.spans)} spans")
