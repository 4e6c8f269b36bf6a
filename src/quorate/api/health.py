"""grpc.health.v1.Health: the service "" is SERVING while the member accepts calls. Other names are unknown.

Watch sends the current state and stays open. For an unknown name that state is SERVICE_UNKNOWN.

Source: google.golang.org/grpc/health and etcd's server/etcdserver/api/v3rpc/health.go.
"""

from __future__ import annotations

from typing import Final

from quorate.api.check import Guard, add_server_stream, add_unary
from quorate.auth.access import ANONYMOUS
from quorate.base.protowire import varint_field
from quorate.errors import NOT_FOUND, RpcError
from quorate.proto import health_pb2
from quorate.wire.rpc import Router, ServerCall

_SERVING: Final = varint_field(1, 1)
_SERVICE_UNKNOWN: Final = varint_field(1, 3)
_UNKNOWN_SERVICE: Final = RpcError(NOT_FOUND, "unknown service")


class HealthService:
    """The Health service."""

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/grpc.health.v1.Health/"
        add_unary(router, guard, prefix + "Check", health_pb2.HealthCheckRequest, self.check, need=ANONYMOUS)
        add_unary(router, guard, prefix + "List", health_pb2.HealthListRequest, self.list, need=ANONYMOUS)
        add_server_stream(router, guard, prefix + "Watch", health_pb2.HealthCheckRequest, self.watch, need=ANONYMOUS)

    def check(self, call: ServerCall, request: health_pb2.HealthCheckRequest) -> None:
        if request.service:
            call.fail(_UNKNOWN_SERVICE)
        else:
            call.complete(_SERVING)

    def list(self, call: ServerCall, _: health_pb2.HealthListRequest) -> None:
        serving = health_pb2.HealthCheckResponse(status=health_pb2.HealthCheckResponse.SERVING)
        call.complete(health_pb2.HealthListResponse(statuses={"": serving}).SerializeToString())

    def watch(self, call: ServerCall, request: health_pb2.HealthCheckRequest) -> None:
        call.send(_SERVICE_UNKNOWN if request.service else _SERVING)
