"""OpenTelemetry spans for calls, following the semantic conventions for databases.

Spans are created only if the program has imported `opentelemetry.trace`, so other programs pay nothing. A span names
the operation and the server, never keys or values. Streams (watches, keepalives, snapshots) have no spans.
"""

import sys
from collections.abc import Coroutine
from functools import cache
from typing import TYPE_CHECKING, Any

from quorate.client.channel import Channel
from quorate.client.errors import EtcdError
from quorate.client.method import Message, Method
from quorate.client.target import parse_target
from quorate.errors import CODE_NAMES
from quorate.version import VERSION

if TYPE_CHECKING:
    from opentelemetry.trace import Tracer


class TracedChannel(Channel):
    """A channel that creates a span for each unary call."""

    def unary[Answer](
        self, method: Method[Answer], request: Message, timeout_s: float | None = None, endpoint: str | None = None
    ) -> Coroutine[Any, Any, Answer]:
        """Make a call as Channel does, within a span."""
        call = super().unary(method, request, timeout_s, endpoint)
        return call if "opentelemetry.trace" not in sys.modules else self._traced(method, endpoint, call)

    async def _traced[Answer](
        self, method: Method[Answer], endpoint: str | None, call: Coroutine[Any, Any, Answer]
    ) -> Answer:
        from opentelemetry.trace import SpanKind, StatusCode

        operation = method.path.rpartition(b"/")[2].decode()
        server = _server(endpoint or self.endpoint)
        with _tracer().start_as_current_span(
            f"{operation} {server['server.address']}:{server['server.port']}",
            kind=SpanKind.CLIENT,
            attributes={"db.system.name": "etcd", "db.operation.name": operation, **server},
            record_exception=False,
            set_status_on_exception=False,
        ) as span:
            try:
                return await call
            except EtcdError as error:
                code = CODE_NAMES[error.code]
                span.set_attributes({"db.response.status_code": code, "error.type": code})
                span.set_status(StatusCode.ERROR, error.text)
                raise
            finally:
                span.set_attributes(_server(endpoint or self.endpoint))  # the call may have failed over


@cache
def _tracer() -> Tracer:
    from opentelemetry.trace import get_tracer

    return get_tracer("quorate.client", VERSION)


@cache
def _server(endpoint: str) -> dict[str, str | int]:
    target = parse_target(endpoint, with_tls=False)
    return {"server.address": target.path or target.host, "server.port": target.port}
