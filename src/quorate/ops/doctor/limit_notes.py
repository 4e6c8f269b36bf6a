"""The limits that have recently acted on clients. They are not findings, because a limit that acts does its job.

Names and remedies come from the members, so a limit of a newer Quorate is shown too.
"""

from dataclasses import dataclass

from quorate.base.units import SECOND
from quorate.ops.doctor import thresholds
from quorate.ops.probe.state import ClusterState
from quorate.sched.limit_actions import CANCELED, CLOSED, DELAYED, REFUSED
from quorate.sched.limit_table import CONNECTIONS

_OBJECTS = {REFUSED: "a request", CANCELED: "a call", CLOSED: "a connection", DELAYED: "a request"}


@dataclass(frozen=True)
class Case:
    """The latest case in which a limit of one member has acted in one way."""

    member: str
    limit: str
    action: str
    count: int  # of all cases since the member started
    age_seconds: int
    last_client: str
    remedy: str

    def text(self) -> str:
        what = "a connection" if self.limit == CONNECTIONS.name else _OBJECTS.get(self.action, "a request")
        client = f" of client {self.last_client}" if self.last_client else ""
        age = f"{self.age_seconds} s" if self.age_seconds < 120 else f"{self.age_seconds // 60} min"
        times = "once" if self.count == 1 else f"{self.count:,} times"
        return f"{self.member} {self.action} {what}{client}, {age} ago ({times} since the member started)"


@dataclass(frozen=True)
class Note:
    """The cases of one limit, on all members."""

    limit: str
    texts: list[str]
    remedy: str


def recent_cases(state: ClusterState) -> list[Case]:
    """Return the recent cases, the latest first."""
    cases = [
        Case(member.label, each.limit, each.action, each.count, each.age_nanos // SECOND, each.last_client, each.remedy)
        for member in state.answering()
        for each in (member.clients.limit_actions if member.clients else ())
        if each.age_nanos < thresholds.RECENT_LIMIT_ACTION_S * SECOND
    ]
    return sorted(cases, key=lambda case: case.age_seconds)


def limit_notes(state: ClusterState) -> list[Note]:
    """Return the recent cases by limit, so that each remedy is shown once."""
    texts: dict[tuple[str, str], list[str]] = {}
    for case in recent_cases(state):
        texts.setdefault((case.limit, case.remedy), []).append(case.text())
    return [Note(limit, cases, remedy) for (limit, remedy), cases in texts.items()]
