"""A small OpenTelemetry collector, which keeps the spans that it gets over OTLP/HTTP."""
import dataclasses
import http.server
import json
import ssl
import threading

from testing import certificates
from testing.wait import join_all, wait_until


@dataclasses.dataclass
class Span:
    trace: str
    id: str
    parent: str
    name: str
    kind: int
    start: int
    end: int
    failed: bool
    attributes: dict
    resource: dict

    @property
    def node(self):
        return int(self.resource["service.instance.id"])


def attributes_of(owner):
    return {item["key"]: int(item["value"]["intValue"]) if "intValue" in item["value"] else item["value"]["stringValue"]
            for item in owner["attributes"]}


def spans_of(body):
    return [Span(span["traceId"], span["spanId"], span.get("parentSpanId"), span["name"], span["kind"],
                 int(span["startTimeUnixNano"]), int(span["endTimeUnixNano"]), span.get("status") == {"code": 2},
                 attributes_of(span), attributes_of(node["resource"]))
            for node in json.loads(body)["resourceSpans"] for scope in node["scopeSpans"] for span in scope["spans"]]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.body = self.rfile.read(int(self.headers["Content-Length"]))
        if len(self.body) == int(self.headers["Content-Length"]):
            self.server.collector.answer(self)

    def reply(self, status, body=b"{}", headers=None):
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *unused):
        pass


class Collector:
    """Runs during a `with` block. A test may replace `answer`, which gets the Handler of each request."""

    def __init__(self, tls=False):
        self.spans, self.requests = [], []
        self.closing = threading.Event()
        self.answer = self.accept
        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self._server.collector = self
        self._server.handle_error = lambda *unused: None  # Nodes hang up when they stop or give up.
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificates.node().cert, certificates.node().key)
            self._server.socket = context.wrap_socket(self._server.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self._server.server_port}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.05,))

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *unused):
        self.closing.set()
        self._server.shutdown()
        self._server.server_close()
        join_all([self._thread])

    def accept(self, request):
        self.requests.append((request.path, request.headers, request.body))
        self.spans.extend(spans_of(request.body))
        request.reply(200)

    def find(self, **wanted):
        return [span for span in self.spans if all(getattr(span, name) == value for name, value in wanted.items())]

    def wait_for(self, count=1, **wanted):
        """Returns the spans that have the wanted fields, once there are at least `count`."""
        return wait_until(f"{count} spans with {wanted} have arrived",
                          lambda: len(found := self.find(**wanted)) >= count and found)
