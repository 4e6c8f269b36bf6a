"""grpc.health.v1.Health: the service "" is SERVING while the member accepts calls. Other names are unknown.

Watch sends the current status, and then each change. For an unknown name, that status is SERVICE_UNKNOWN.

Source: google.golang.org/grpc/health and etcd's server/etcdserver/api/v3rpc/health.go.
"""

from functools import partial
from typing import Final

from quorate.api.check import Guard, add_server_stream, add_unary
from quorate.api.served_calls import state_error
from quorate.auth.needs import ANONYMOUS
from quorate.base.protowire import varint_field
from quorate.errors import NOT_FOUND, RpcError
from quorate.proto import health_pb2
from quorate.server.shared.state import FILES_GONE, SERVING, ServingState
from quorate.wire.rpc import Router, ServerCall

_CHECK: Final = b"/grpc.health.v1.Health/Check"
_SERVING: Final = varint_field(1, 1)
_NOT_SERVING: Final = varint_field(1, 2)
_SERVICE_UNKNOWN: Final = varint_field(1, 3)
_UNKNOWN_SERVICE: Final = RpcError(NOT_FOUND, "unknown service")


class HealthService:
    """The Health service."""

    def __init__(self, state: ServingState) -> None:
        self._state = state
        self._watchers: dict[ServerCall, bytes] = {}  # with the status that each has got last

    def register(self, router: Router, guard: Guard) -> None:
        prefix = "/grpc.health.v1.Health/"
        add_unary(router, guard, prefix + "Check", health_pb2.HealthCheckRequest, self.check, need=ANONYMOUS)
        add_unary(router, guard, prefix + "List", health_pb2.HealthListRequest, self.list, need=ANONYMOUS)
        add_server_stream(router, guard, prefix + "Watch", health_pb2.HealthCheckRequest, self.watch, need=ANONYMOUS)

    def check(self, call: ServerCall, request: health_pb2.HealthCheckRequest) -> None:
        if request.service:
            call.fail(_UNKNOWN_SERVICE)
        else:
            call.complete(self._status())

    def list(self, call: ServerCall, _: health_pb2.HealthListRequest) -> None:
        status = health_pb2.HealthCheckResponse.FromString(self._status())
        call.complete(health_pb2.HealthListResponse(statuses={"": status}).SerializeToString())

    def watch(self, call: ServerCall, request: health_pb2.HealthCheckRequest) -> None:
        if request.service:
            call.send(_SERVICE_UNKNOWN)
            return
        status = self._watchers[call] = self._status()
        call.on_end = partial(self._forget, call)
        call.send(status)

    def _forget(self, call: ServerCall) -> None:
        self._watchers.pop(call, None)

    def follow_state(self) -> None:
        """Send a change of the status to the watchers."""
        status = self._status()
        for call in [each for each, sent in self._watchers.items() if sent != status and not each.ended]:
            self._watchers[call] = status
            call.guarded(call.send)(status)

    def _status(self) -> bytes:
        state = self._state
        stops = state.phase > SERVING and state.phase != FILES_GONE
        return _NOT_SERVING if stops or state_error(state, _CHECK, None) is not None else _SERVING
