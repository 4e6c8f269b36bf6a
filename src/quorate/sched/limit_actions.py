"""Counts what each declared limit does to clients, for the server log, /metrics and `quorate doctor`.

`note` needs no clock and writes nothing, so a flood makes it no more expensive. The owner calls `report` regularly.
"""

from quorate._typing import Callable, Final
from quorate.base.units import SECOND
from quorate.sched.limit_table import Limit

REFUSED: Final = "refused"  # a call, a watch or a new connection
CANCELED: Final = "canceled"  # a call or a watch that had begun
CLOSED: Final = "closed"  # a connection
DELAYED: Final = "delayed"  # for longer than DELAY_NS

DELAY_NS: Final = SECOND
LOG_INTERVAL_NS: Final = 10 * SECOND  # between two lines about the same action of the same limit
MESSAGE: Final = "a limit acted on a client"


class Action:
    """How often one limit has acted in one way."""

    def __init__(self, limit: Limit, name: str) -> None:
        self.limit = limit
        self.name = name
        self.count = 0
        self.client = ""  # the address of the latest one
        self.seen = 0  # the count at the latest `report`
        self.seen_ns = 0  # when a `report` last found it changed
        self.logged = 0
        self.logged_ns = 0

    def age_ns(self, now_ns: int) -> int:
        """Return the time since the latest action."""
        return now_ns - self.seen_ns if self.seen == self.count else 0


class LimitActions:
    """The actions of all limits of one member or proxy."""

    def __init__(self) -> None:
        self.all: dict[tuple[str, str], Action] = {}  # by the names of the limit and of the action

    def note(self, limit: Limit, name: str, client: str, count: int = 1) -> None:
        """Count an action on the client with this address."""
        action = self.all.get((limit.name, name))
        if action is None:
            action = self.all[limit.name, name] = Action(limit, name)
        action.count += count
        action.client = client

    def waited(self, limit: Limit, client: str, waited_ns: int) -> None:
        """Count a wait if it was long. Call this once for each wait."""
        if waited_ns > DELAY_NS:
            self.note(limit, DELAYED, client)

    def report(self, now_ns: int, warn: Callable[..., None]) -> None:
        """Date the new actions, and log them with `interfaces.Log.warn`, at a bounded rate."""
        for action in self.all.values():
            if action.seen != action.count:
                action.seen, action.seen_ns = action.count, now_ns
            new = action.count - action.logged
            if new and (action.logged == 0 or now_ns - action.logged_ns >= LOG_INTERVAL_NS):
                action.logged, action.logged_ns = action.count, now_ns
                limit = action.limit
                warn(
                    "sched/limit_actions.py",
                    MESSAGE,
                    limit=limit.name,
                    action=action.name,
                    count=new,
                    last_client=action.client,
                    advice=limit.remedy,
                )
