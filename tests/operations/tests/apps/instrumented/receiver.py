"""Stands in for the servers of the libraries: `receiver.py [CERTIFICATE KEY]`.

It prints its port, then a line of JSON for each span, error and log record, without times and process ids.
"""

import gzip
import json
import re
import socket
import ssl
import sys
import threading
import zlib
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

#: Parts of the names of attributes that differ between two runs.
VARYING = ("time", "duration", "latency", "eta", "reply_to", "celery.origin", "process", "thread", "runtime", "_dd.")
PRINTING = threading.Lock()


def record(name, attributes, span=None, parent=None):
    kept = {key: value for key, value in attributes.items() if not any(part in key.lower() for part in VARYING)}
    line = json.dumps({"name": name, "span": span, "parent": parent, "is": kept}, sort_keys=True)
    with PRINTING:
        print(re.sub(r"gen\d+@", "gen@", line))


def opentelemetry(body):
    from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

    for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
        for span in (span for scope in resource.scope_spans for span in scope.spans):
            attributes = {pair.key: str(pair.value.ListFields()[0][1]) for pair in span.attributes}
            attributes.update(kind=span.kind, status=span.status.code, trace=span.trace_id.hex())
            attributes.update(events=[event.name for event in span.events])
            record(span.name, attributes, span.span_id.hex(), span.parent_span_id.hex())


def datadog(body):
    import msgpack

    for span in (span for trace in msgpack.unpackb(body) for span in trace):
        if span["name"].startswith("celery"):
            attributes = {**span["meta"], **span.get("metrics", {}), "error.stack": None}
            attributes.update(service=span["service"], error=span.get("error"), trace=span["trace_id"])
            record(f"{span['name']} {span['resource']}", attributes, span["span_id"], span.get("parent_id"))


def sentry(body):
    _, *lines = map(json.loads, body.splitlines())
    for header, item in zip(lines[::2], lines[1::2]):
        if header["type"] == "event":
            error = item["exception"]["values"][-1]
            attributes = {"tags": item.get("tags"), "job": item["extra"].get("celery-job"), **error["mechanism"]}
            record(error["type"], attributes, parent=item["contexts"]["trace"]["span_id"])
        for span in item["items"] if header["type"] == "span" else ():
            attributes = {key: value["value"] for key, value in span["attributes"].items()}
            attributes.update({"status": span["status"], "trace": span["trace_id"], "sentry.segment.id": None})
            record(span["name"], attributes, span["span_id"], span.get("parent_span_id"))


def newrelic(path, body):
    if "method=preconnect" in path:
        return {"redirect_host": "127.0.0.1"}
    if "method=connect" in path:
        return {"agent_run_id": "1", "account_id": "1", "trusted_account_key": "1", "primary_application_id": "1"}
    if "method=analytic_event_data" in path or "method=error_event_data" in path:
        for event, *_ in json.loads(body)[2]:
            keys = ("type", "error", "error.message", "transactionName", "parent.transportType")
            record(event.get("error.class") or event["name"], {key: event.get(key) for key in keys})
    return []


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body, answer = self.body(), {}
        if self.path == "/v1/traces":
            opentelemetry(body)
        elif self.path == "/v0.4/traces":
            datadog(body)
        elif self.path == "/api/1/envelope/":
            sentry(body)
        elif self.path.startswith("/agent_listener/"):
            answer = {"return_value": newrelic(self.path, body)}
        elif self.path == "/log":
            line = json.loads(body)
            record(line.pop("event"), line)
        self.send_response(200)
        self.send_header("Content-Length", len(json.dumps(answer)))
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    do_PUT = do_POST

    def body(self):
        import brotli

        decoders = {"gzip": gzip.decompress, "deflate": zlib.decompress, "br": brotli.decompress}
        decode = decoders.get(self.headers["Content-Encoding"], bytes)
        return decode(self.rfile.read(int(self.headers["Content-Length"])))


server = ThreadingTCPServer(("127.0.0.1", 0), Handler)
if sys.argv[1:]:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*sys.argv[1:])
    server.socket = context.wrap_socket(server.socket, server_side=True)
# ddtrace needs an address for StatsD, too.
statsd = socket.socket(type=socket.SOCK_DGRAM)
statsd.bind(("127.0.0.1", 0))
sys.stdout.write(f"ports {server.server_address[1]} {statsd.getsockname()[1]}\n")
server.serve_forever()
