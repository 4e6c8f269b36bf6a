"""A request on its way through the Raft log."""

from quorate.auth.store import AuthInfo
from quorate.interfaces import Completion
from quorate.server.audit.origin import Origin


class Pending:
    """One proposal: its parsed request, its completion and its authenticated user."""

    def __init__(
        self,
        kind: int,
        request: object,
        done: Completion,
        data: bytes,
        tick: int,
        info: AuthInfo,
        arrived_ns: int,
    ) -> None:
        self.kind = kind
        self.request = request
        self.done = done
        self.data = data
        self.tick = tick
        self.info = info
        self.arrived_ns = arrived_ns
        self.term = 0  # the only term in which its attempt can be appended; 0 if it is queued, or that is unknown
        self.origin: Origin | None = None  # with `unix_ms`, set if the member has an audit log
        self.unix_ms = 0
        self.waits = False  # for admission
        self.due_ns = 0  # when that wait must end
        self.position = 0  # in the window; 0 if it has bypassed that
