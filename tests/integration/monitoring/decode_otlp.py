"""Decodes one OTLP request per line of input with OpenTelemetry's own schema, and lists the spans by id.

An unknown field or a wrong type is an error. `make verify SUITE=slow` runs this with a Python that has
opentelemetry-proto.
"""
import base64
import json
import sys

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


def ids_to_base64(fields):
    """OTLP writes ids in hexadecimal, where protobuf's own JSON mapping has base64."""
    for name in fields.keys() & {"traceId", "spanId", "parentSpanId"}:
        fields[name] = base64.b64encode(bytes.fromhex(fields[name])).decode()
    return fields


def main():
    spans = []
    for line in sys.stdin:
        request = json_format.ParseDict(json.loads(line, object_hook=ids_to_base64), ExportTraceServiceRequest())
        spans += [span for node in request.resource_spans for scope in node.scope_spans for span in scope.spans]
    for span in sorted(spans, key=lambda span: span.span_id):
        assert len(span.trace_id) == 16 and any(span.trace_id), span
        assert len(span.span_id) == 8 and any(span.span_id) and len(span.parent_span_id) in (0, 8), span
        assert span.kind in (span.SPAN_KIND_INTERNAL, span.SPAN_KIND_SERVER), span
        assert 0 < span.start_time_unix_nano <= span.end_time_unix_nano, span
        assert len({attribute.key for attribute in span.attributes}) == len(span.attributes), span
        print(span.trace_id.hex(), span.span_id.hex(), span.name)


if __name__ == "__main__":
    main()
