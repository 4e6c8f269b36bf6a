"""Why a running member refuses its clients. The services, the health checks and the backup agent all follow this.

    cause            set by                      what the member still serves
    ---------------  --------------------------  ----------------------------------------------
    OTHER_HISTORY    `history.guard`             nothing
    FILES_GONE       `maintenance.lost_files`    whatever needs no Raft, which refuses the rest
    DIVERGED         `autopilot.standing`        serializable reads, and administration
    NOT_COMPARED     `autopilot.standing`        its status

If there are several causes, the first applies.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.errors import RpcError

OTHER_HISTORY: Final = 1
FILES_GONE: Final = 2
DIVERGED: Final = 3
NOT_COMPARED: Final = 4


class Refusals:
    """The causes that hold now. Other classes only read `cause` and `error`."""

    def __init__(self) -> None:
        self.cause = 0  # 0 while the member serves
        self.error: RpcError | None = None  # the response to a refused call
        self.on_change: list[Callable[[], None]] = []
        self._errors: dict[int, RpcError] = {}

    def set(self, cause: int, error: RpcError | None) -> None:
        """Begin to refuse calls with `error`, or end that cause if it is None."""
        if error is not None:
            self._errors[cause] = error
        elif self._errors.pop(cause, None) is None:
            return
        self.cause = min(self._errors, default=0)
        self.error = self._errors.get(self.cause)
        for call in self.on_change:
            call()
