"""OpenTelemetry tracing: one span per RPC, which is a child of the client's span if the call has a `traceparent`.

    --enable-distributed-tracing --distributed-tracing-address=collector:4317
    --distributed-tracing-sampling-rate=1000      samples 1000 per million of the calls that have no parent span

Needs the `tracing` extra. The SDK's threads export the spans in batches.

Source: etcd's server/embed/config_tracing.go; otelgrpc for the attributes.
"""

import re
import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from quorate.base.start_error import StartError
from quorate.errors import CODE_NAMES
from quorate.sched.supervisor import Supervisor
from quorate.wire.rpc import CallObserver, Method, ServerCall

if TYPE_CHECKING:
    from opentelemetry.trace import Span, Tracer

MILLION: Final = 1_000_000
FLUSH_S: Final = 2.0

_MISSING: Final = (
    "distributed tracing needs two more packages: pip install opentelemetry-sdk opentelemetry-exporter-otlp-proto-grpc"
)
_CARRIED: Final = ("traceparent", "tracestate", "baggage")

# The codes for which a server's span is an error, by OpenTelemetry's conventions for gRPC.
_ERRORS: Final = frozenset([2, 4, 12, 13, 14, 15])


@dataclass
class TracingSettings:
    """The collector's address, the service's identity, and the sampling rate per million calls."""

    address: str
    service_name: str
    service_instance_id: str
    sampling_rate: int


class Tracing(CallObserver):
    """Creates the spans. Reports of slow calls are forwarded to the observer in `then`."""

    def __init__(self, tracer: Tracer, provider: Any, propagator: Any, supervisor: Supervisor) -> None:
        self._tracer = tracer
        self._provider = provider
        self._propagator = propagator
        self._spans: dict[ServerCall, Span] = {}
        self.then: CallObserver | None = None
        self._part = supervisor.part("diagnostics", self._spans.clear)

    def began(self, call: ServerCall, method: Method) -> None:
        self._part.run(self._start_span, call, method)

    def _start_span(self, call: ServerCall, method: Method) -> None:
        from opentelemetry.trace import SpanKind

        carrier = {}
        for name in _CARRIED:
            value = call.metadata(name.encode())
            if value is not None:
                carrier[name] = value.decode("latin-1")
        name = method.path.decode()[1:]
        attributes: dict[str, str | int] = {"rpc.system.name": "grpc", "rpc.method": name}
        host, _, port = (call.metadata(b":authority") or b"").decode("latin-1").rpartition(":")
        if port.isdecimal() and len(port) <= 5:
            attributes |= {"server.address": host, "server.port": int(port)}
        span = self._tracer.start_span(name, self._propagator.extract(carrier), SpanKind.SERVER, attributes)
        if span.is_recording():
            self._spans[call] = span

    def ended(self, call: ServerCall, method: Method, code: int, took_ns: int) -> None:  # noqa: ARG002
        self._part.run(self._end_span, call, code)

    def _end_span(self, call: ServerCall, code: int) -> None:
        from opentelemetry.trace import Status, StatusCode

        span = self._spans.pop(call, None)
        if span is not None:
            span.set_attribute("rpc.response.status_code", _status_name(code))
            if code in _ERRORS:
                span.set_status(Status(StatusCode.ERROR))
            span.end()

    def slow(self, call: ServerCall, method: Method, request: bytes, response: bytes | None, took_ns: int) -> None:
        if self.then is not None:
            self.then.slow(call, method, request, response, took_ns)

    def close(self) -> None:
        """Export the remaining spans, waiting at most FLUSH_S."""
        sender = threading.Thread(target=self._provider.shutdown, name="tracing", daemon=True)
        sender.start()
        sender.join(FLUSH_S)


def _status_name(code: int) -> str:
    """Return OpenTelemetry's name for a status code, such as OUT_OF_RANGE."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", CODE_NAMES[code]).upper() if code < len(CODE_NAMES) else str(code)


def start_tracing(settings: TracingSettings, supervisor: Supervisor) -> Tracing:
    """Return the observer that creates spans. Raises StartError if OpenTelemetry is not installed."""
    try:
        from opentelemetry.baggage.propagation import W3CBaggagePropagator
        from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
        from opentelemetry.propagators.composite import CompositePropagator
        from opentelemetry.sdk.resources import Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor
        from opentelemetry.sdk.trace.sampling import ALWAYS_OFF, ParentBased, TraceIdRatioBased
        from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
    except ImportError:
        raise StartError(_MISSING) from None
    named = {"service.name": settings.service_name}
    if settings.service_instance_id:
        named["service.instance.id"] = settings.service_instance_id
    rate = settings.sampling_rate / MILLION
    sampler = ParentBased(TraceIdRatioBased(rate) if rate > 0 else ALWAYS_OFF)
    provider = TracerProvider(sampler=sampler, resource=Resource(named), shutdown_on_exit=False)
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(settings.address, insecure=True)))
    propagator = CompositePropagator([TraceContextTextMapPropagator(), W3CBaggagePropagator()])
    return Tracing(provider.get_tracer("quorate"), provider, propagator, supervisor)
