"""Quorate exports the same OpenTelemetry spans for RPCs as upstream etcd does."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent import futures
from contextlib import closing
from typing import Any

import grpc
import pytest
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc
from opentelemetry.proto.trace.v1 import trace_pb2

from quorate.proto.rpc_pb2 import PutRequest, RangeRequest
from tests.support.oracle import ROOT, Member, quorate_command, running
from tests.support.rpc import unary
from tests.support.waiting import until

pytestmark = pytest.mark.process

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PARENT = "00f067aa0ba902b7"


class Collector(trace_service_pb2_grpc.TraceServiceServicer):  # type: ignore[misc]
    """An OTLP collector that stores the spans it receives."""

    def __init__(self) -> None:
        self.spans: list[tuple[dict[str, str], Any]] = []

    def Export(self, request: Any, context: object) -> Any:  # noqa: N802
        for group in request.resource_spans:
            resource = {one.key: one.value.string_value for one in group.resource.attributes}
            self.spans += [(resource, span) for scope in group.scope_spans for span in scope.spans]
        return trace_service_pb2.ExportTraceServiceResponse()


@pytest.fixture
def collector() -> Iterator[tuple[Collector, str]]:
    server = grpc.server(futures.ThreadPoolExecutor(2))
    received = Collector()
    trace_service_pb2_grpc.add_TraceServiceServicer_to_server(received, server)
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield received, f"127.0.0.1:{port}"
    server.stop(None)


def make_traced_calls(member: Member) -> None:
    sampled = (("traceparent", f"00-{TRACE}-{PARENT}-01"),)
    unsampled = (("traceparent", f"00-{TRACE}-{PARENT}-00"),)
    with grpc.insecure_channel(member.endpoint) as channel:
        put = unary(channel, "KV/Put")
        get = unary(channel, "KV/Range")
        put(PutRequest(key=b"a"), metadata=sampled, timeout=10)
        put(PutRequest(key=b"b"), metadata=unsampled, timeout=10)
        with pytest.raises(grpc.RpcError):
            get(RangeRequest(key=b"a", revision=99), metadata=sampled, timeout=10)


def spans(collector: Collector) -> list[dict[str, Any]]:
    """Return the server spans of the traced calls, without upstream etcd's additional internal spans."""
    found = []
    for resource, span in collector.spans:
        if span.trace_id.hex() != TRACE or span.kind != trace_pb2.Span.SPAN_KIND_SERVER:
            continue
        attributes = {one.key: one.value.string_value or one.value.int_value for one in span.attributes}
        found.append(
            {
                "name": span.name,
                "kind": span.kind,
                "parent": span.parent_span_id.hex(),
                "resource": {name: resource.get(name) for name in ("service.name", "service.instance.id")},
                "attributes": {**attributes, "server.port": "server.port" in attributes},
            }
        )
    return sorted(found, key=lambda span: str(span["name"]))


@pytest.mark.tier("ci")
def test_rpc_spans_match_upstream(collector: tuple[Collector, str]) -> None:
    received, address = collector
    exported = {}
    for kind in ("upstream", "quorate"):
        received.spans.clear()
        flags = [
            "--enable-distributed-tracing",
            f"--distributed-tracing-address={address}",
            "--distributed-tracing-service-name=store",
            "--distributed-tracing-instance-id=one",
        ]
        with closing(Member(kind, flags=flags)) as member:
            if kind == "upstream":
                member.env["OTEL_BSP_SCHEDULE_DELAY"] = "50"  # export spans every 50 ms instead of every 5 s
            member.start()
            make_traced_calls(member)
            if kind == "quorate":
                member.stop(signal.SIGTERM)  # shutdown flushes the buffered spans
            until(lambda: len(spans(received)) >= 2, 30, member.log_tail)
        exported[kind] = spans(received)
    assert [span["name"] for span in exported["quorate"]] == ["etcdserverpb.KV/Put", "etcdserverpb.KV/Range"]
    assert {span["parent"] for span in exported["quorate"]} == {PARENT}
    assert exported["quorate"] == exported["upstream"]


@pytest.mark.tier("ci")
def test_sampling_rate_applies_to_calls_without_parent_span(collector: tuple[Collector, str]) -> None:
    received, address = collector
    for rate, seen in (("0", False), ("1000000", True)):
        received.spans.clear()
        flags = ["--enable-distributed-tracing", f"--distributed-tracing-address={address}"]
        with running("quorate", flags=[*flags, f"--distributed-tracing-sampling-rate={rate}"]) as member:
            assert member.etcdctl("put", "a", "b").returncode == 0
            member.stop(signal.SIGTERM)
        names = {span.name for _, span in received.spans}
        assert ("etcdserverpb.KV/Put" in names) is seen
        assert {resource["service.name"] for resource, _ in received.spans} == ({"etcd"} if seen else set())


def test_tracing_without_opentelemetry_fails_with_install_hint(tmp_path: Any) -> None:
    """A stub package at the front of PYTHONPATH hides the installed opentelemetry."""
    hidden = tmp_path / "opentelemetry"
    hidden.mkdir()
    (hidden / "__init__.py").write_text("raise ImportError('hidden')\n")
    command = (
        quorate_command() if quorate_command()[0] == sys.executable else [sys.executable, "-m", "quorate.cli.etcd"]
    )
    done = subprocess.run(
        [
            *command,
            "--enable-distributed-tracing",
            f"--data-dir={tmp_path}/data",
            "--listen-peer-urls=http://127.0.0.1:0",
            "--listen-client-urls=http://127.0.0.1:0",
            "--advertise-client-urls=http://127.0.0.1:0",
        ],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        cwd=tmp_path,
        env={"PYTHONPATH": f"{tmp_path}:{ROOT / 'src'}", "PATH": "/usr/bin:/bin"},
    )
    assert done.returncode == 1
    assert "distributed tracing needs two more packages: pip install opentelemetry-sdk" in done.stderr
