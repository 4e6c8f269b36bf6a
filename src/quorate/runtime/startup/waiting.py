"""What the client and metrics ports answer while a member waits to start: it is alive, not ready, and says why."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.api.check import failover_error
from quorate.base.gotext import to_json
from quorate.errors import UNAVAILABLE, WAITING, RpcError
from quorate.proto import rpc_pb2, v3election_pb2, v3lock_pb2
from quorate.wire.rpc import Router, ServerCall
from quorate.wire.web import Field, HttpHandler, HttpReply, HttpRequest

_STATUS: Final = "/etcdserverpb.Maintenance/Status"
_JSON: Final[list[Field]] = [(b"Content-Type", b"application/json")]
_TEXT: Final[list[Field]] = [(b"Content-Type", b"text/plain; charset=utf-8")]


class Waiting(HttpHandler):
    """Answers HTTP requests. `router` answers gRPC calls."""

    def __init__(self, reason: Callable[[], str]) -> None:
        self._reason = reason
        self.router = Router()
        for module in (rpc_pb2, v3election_pb2, v3lock_pb2):
            for service in module.DESCRIPTOR.services_by_name.values():
                for method in service.methods:
                    path = f"/{service.full_name}/{method.name}"
                    self.router.stream(path, "bidi_stream", self._explain if path == _STATUS else self._refuse)

    def _error(self) -> RpcError:
        return RpcError(UNAVAILABLE, WAITING + self._reason())

    def _explain(self, call: ServerCall) -> None:
        call.fail(self._error())

    def _refuse(self, call: ServerCall) -> None:
        call.fail(failover_error(call, self._error()))

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        path, text = request.path(), self._error().text
        if path == b"/livez" or path.startswith(b"/livez/"):
            reply.respond(200, _TEXT, b"ok\n")
        elif path == b"/health":
            alive = b"serializable=true" in request.target  # the liveness probe of charts that predate /livez
            body = to_json({"health": "true" if alive else "false", "reason": text})
            reply.respond(200 if alive else 503, _JSON, body.encode())
        elif path.startswith(b"/v3"):
            reply.respond(503, _JSON, to_json({"code": UNAVAILABLE, "message": text}).encode())
        else:
            reply.error(503, text)
