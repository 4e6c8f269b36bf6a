"""What the client and metrics ports answer while a member waits to start: it is alive, not ready, and says why."""

from typing import Final

from quorate.base.gotext import to_json
from quorate.errors import UNAVAILABLE
from quorate.server.shared.state import ServingState
from quorate.wire.web import Field, HttpHandler, HttpReply, HttpRequest

_JSON: Final[list[Field]] = [(b"Content-Type", b"application/json")]
_TEXT: Final[list[Field]] = [(b"Content-Type", b"text/plain; charset=utf-8")]


class Waiting(HttpHandler):
    """Answers HTTP requests. `api.served_calls` answers gRPC calls."""

    def __init__(self, state: ServingState) -> None:
        self.state = state

    def handle(self, request: HttpRequest, reply: HttpReply) -> None:
        path, text = request.path(), self.state.waiting_error().text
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
