"""The state that all parts of a run share: the plan, clock, network, random streams, event log, history and models."""

import random
from collections import deque
from typing import Final

from quorate.server.shared.state import PHASES
from quorate.sim.clock import Clock
from quorate.sim.history import ClientRecords
from quorate.sim.membership import Membership
from quorate.sim.model import Model
from quorate.sim.network import Network
from quorate.sim.plan import MAX_LEARNERS, Plan

_LINES: Final = 400
_COMMON: Final = ("trace[", "apply request took", "failed to apply request", "waiting for ReadIndex", "slow fdatasync")


class Violation(Exception):  # noqa: N818
    """A safety or liveness guarantee was violated."""


class Environment:
    """The shared state. The first member to apply an entry feeds it to `model` and `membership`."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.clock = Clock()
        self.lines: deque[str] = deque(maxlen=_LINES)
        self.network = Network(self.clock, self.stream("network"))
        self.network.faults = plan.links
        self.history = ClientRecords()
        self.model = Model(plan.server_config("").min_lease_ttl_s)
        self.membership = Membership(MAX_LEARNERS)
        self.phases: set[int] = set()  # that any member has been in
        self.listening: dict[str, str] = {}
        """The name of the node that listens at each URL."""

    def phase_counts(self) -> dict[str, int]:
        """Return statistics that are 1 for each phase that the run has reached, and 0 for the others."""
        return {f"runs with {name}": int(phase in self.phases) for phase, name in enumerate(PHASES)}

    def stream(self, name: str) -> random.Random:
        """Return an independent random stream derived from the seed and `name`."""
        return random.Random(f"{self.plan.seed}/{name}")

    def say(self, text: str) -> None:
        """Log a simulator event. The text is part of the trace hash, so rewording it changes every seed's hash."""
        self.lines.append(f"{self._time()} {text}")
        self.clock.note(text.encode())

    def log_line(self, name: str, level: str, msg: str, fields: dict[str, object]) -> None:
        """Record a line of a member's server log."""
        if not msg.startswith(_COMMON):
            self.lines.append(f"{self._time()} {name} {level} {msg} {fields if fields else ''}")

    def _time(self) -> str:
        return f"{self.clock.now_ns / 1e9:12.6f}"
