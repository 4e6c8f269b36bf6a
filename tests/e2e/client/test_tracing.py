"""The client creates OpenTelemetry spans for its calls.

The test runs the client in a subprocess, because OpenTelemetry's global tracer provider cannot be unset afterwards.
"""

import json
import subprocess
import sys

from quorate.testing import EmbeddedMember
from tests.support.oracle import ROOT

PROGRAM = """
import json, sys
from quorate.client import BlockingClient, EtcdError

client = BlockingClient(sys.argv[1])
client.put("secret", "v")
assert "opentelemetry" not in sys.modules

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

spans = InMemorySpanExporter()
provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(spans))
trace.set_tracer_provider(provider)
with trace.get_tracer("program").start_as_current_span("outer"):
    client.get("secret")
    try:
        client.compact(10**9)
    except EtcdError:
        pass
client.close()
print(json.dumps([json.loads(span.to_json()) for span in spans.get_finished_spans()]))
"""


def test_calls_create_spans_when_program_uses_opentelemetry() -> None:
    with EmbeddedMember() as member:
        command = [sys.executable, "-c", PROGRAM, member.endpoint]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env={"PYTHONPATH": f"{ROOT}/src"})
    assert done.returncode == 0, done.stderr
    read, compact, outer = json.loads(done.stdout)
    server = {"server.address": "127.0.0.1", "server.port": member.client_port}
    assert read["attributes"] == {"db.system.name": "etcd", "db.operation.name": "Range", **server}
    assert (read["name"], read["kind"]) == (f"Range {member.endpoint}", "SpanKind.CLIENT")
    assert read["parent_id"] == compact["parent_id"] == outer["context"]["span_id"]
    assert read["status"] == {"status_code": "UNSET"}
    assert compact["status"] == {
        "status_code": "ERROR",
        "description": "etcdserver: mvcc: required revision is a future revision",
    }
    assert compact["attributes"]["error.type"] == compact["attributes"]["db.response.status_code"] == "OutOfRange"
