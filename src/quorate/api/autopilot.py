"""quorate.Autopilot: this member's actions and warnings. It needs the root role, because warnings can name keys."""

from quorate.api.check import LEARNER_ALWAYS, Guard, add_unary
from quorate.auth.needs import NEEDS_ROOT
from quorate.proto.autopilot_pb2 import AutopilotStatusRequest, AutopilotStatusResponse
from quorate.server.core import Server
from quorate.wire.rpc import Router, ServerCall


class AutopilotService:
    """The Autopilot service over a server."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def register(self, router: Router, guard: Guard) -> None:
        path = "/quorate.Autopilot/AutopilotStatus"
        add_unary(router, guard, path, AutopilotStatusRequest, self.status, LEARNER_ALWAYS, need=NEEDS_ROOT)

    def status(self, call: ServerCall, _: AutopilotStatusRequest) -> None:
        autopilot = self._server.autopilot
        response = AutopilotStatusResponse(
            enabled=autopilot.enabled,
            actions=list(autopilot.journal.actions),
            warnings=list(autopilot.journal.warnings.values()),
        )
        call.complete(self._server.current_header() + response.SerializeToString())
