"""Admits proposals to the Raft log fairly between connections, and each connection's in order.

While the `Window` is full, proposals wait in a queue for each connection, and the queues are served by deficit round
robin. A connection that has nothing waiting may spend its quantum at once, from the window's reserve. So, as in
FQ-CoDel, a quiet connection does not wait at all. The wait counts toward a proposal's timeout.

The window is only an estimate, so its harm is bounded: a proposal that is `overdue` is admitted although the window is
full, after the earlier ones of its connection. With --fair-admission=false, every proposal is overdue when it arrives.

The budget for proposals always bounds those that are admitted. Further ones wait in memory that is borrowed from the
pool, or from the budget for requests. Only then is their connection slowed (`wire.server.grant_connection`),
which delays its reads.
"""

from collections import OrderedDict
from typing import Final

from quorate.interfaces import Loop
from quorate.sched.budget import Budget
from quorate.sched.limit_table import ADMISSION, PROPOSALS, Limit
from quorate.sched.limits import ADMISSION_WAIT_NS, COUNTED_REQUEST_BYTES, PENDING_WRITE_BYTES, QUANTUM_BYTES
from quorate.sched.thresholds import thresholds
from quorate.server.apply.overdue import Overdue
from quorate.server.apply.pending import Pending
from quorate.server.apply.window import Window
from quorate.server.kv.key_write import KeyWrite
from quorate.server.shared.entry import PUT, TXN, parse_entry
from quorate.wire.rpc import NEVER_NS

ENTRY_COST: Final = 512  # an entry takes about as long as this many more bytes would


class _Flow:
    """One connection's waiting proposals, oldest first, each with its charge and the limit that it waits for."""

    def __init__(self, client: str) -> None:
        self.client = client
        self.waiting: OrderedDict[Pending, tuple[int, Limit]] = OrderedDict()
        self.cost = 0  # of all of them
        self.deficit = QUANTUM_BYTES

    def first(self) -> Pending:
        return next(iter(self.waiting))


def _cost(pending: Pending) -> int:
    return len(pending.data) + ENTRY_COST


def _proposed_cost(pending: Pending) -> int:
    return 0 if pending.done.is_canceled() else _cost(pending)  # such a write is never proposed


class Admission:
    """Charges the budget only for waiting proposals. The member's own requests count as one connection."""

    def __init__(self, loop: Loop, budget: Budget, fair: bool) -> None:
        self.window = Window(thresholds().admission_bytes)
        self.contended = False  # there are flows
        self.overdue = Overdue(loop, ADMISSION_WAIT_NS if fair else 0)
        self._fair = fair
        self._loop = loop
        self._budget = budget
        self._flows: OrderedDict[str, _Flow] = OrderedDict()  # in the order of their turns
        self._waiting_bytes = 0  # their part of `budget.used`
        self._last_client = ""

    def _has_capacity(self, overdue: bool) -> bool:
        # The budget still counts lost proposals, and the window those that have failed.
        admitted = min(self._budget.used - self._waiting_bytes, self.window.in_flight())
        return admitted == 0 or (admitted < self._budget.limit and (overdue or self.window.is_open()))

    def enter(self, pending: Pending) -> bool:
        """Return whether a new proposal is admitted at once. Otherwise it waits for `admit_next` or `remove`."""
        cost, client = _cost(pending), pending.done.peer()
        if client != self._last_client:
            self._last_client = client
            self.window.note_other_client()
        if not self.contended and self._has_capacity(not self._fair):
            pending.position = self.window.admit(cost)
            return True
        flow = self._flows.get(client)
        if flow is None:
            flow = self._flows[client] = _Flow(client)
            self.contended = True
        if flow.cost == 0 and cost <= flow.deficit and self._fair and self.window.use_reserve(cost):
            flow.deficit -= cost
            pending.position = self.window.position
            return True
        size, is_full = len(pending.data) + PENDING_WRITE_BYTES, self._budget.used >= self._budget.limit
        if is_full:
            # The call keeps the request too, and has charged it to the budget for requests only if it is long.
            size += 0 if len(pending.data) >= COUNTED_REQUEST_BYTES else len(pending.data)
            if pending.kind in (PUT, TXN) and not isinstance(pending.request, KeyWrite):
                pending.request = None  # it can be many times larger than its bytes, so it is parsed again
        flow.waiting[pending] = (size, PROPOSALS if is_full or not self._fair else ADMISSION)
        flow.cost += cost
        self._waiting_bytes += size
        self._budget.release(client, -size)
        self.overdue.add(pending)
        pending.waits = True
        pending.done.admitted(NEVER_NS)
        return False

    def admit_next(self) -> Pending | None:
        """Return an overdue proposal, or the one whose turn it is, if there is capacity."""
        overdue = self.overdue.first()
        if overdue is not None and self._has_capacity(True):
            self.window.note_overdue()
            pending = self._flows[overdue.done.peer()].first()
            return self._admit(pending, _proposed_cost(pending))
        while self.contended and self._has_capacity(not self._fair):
            flow = self._flows[next(iter(self._flows))]
            if flow.cost == 0:
                del self._flows[flow.client]
                self.contended = len(self._flows) > 0
                continue
            pending = flow.first()
            cost = _proposed_cost(pending)
            if cost <= flow.deficit:
                flow.deficit -= cost
                return self._admit(pending, cost)
            flow.deficit += QUANTUM_BYTES
            self._flows.move_to_end(flow.client)
        return None

    def _admit(self, pending: Pending, cost: int) -> Pending:
        self.remove(pending)
        pending.position = self.window.admit(cost)
        if pending.request is None and cost:
            pending.request = parse_entry(pending.data, 0).request
        return pending

    def remove(self, pending: Pending) -> None:
        """End a proposal's wait."""
        flow = self._flows[pending.done.peer()]
        size, limit = flow.waiting.pop(pending)
        flow.cost -= _cost(pending)
        budget, now_ns = self._budget, self._loop.monotonic_ns()
        if flow.client:
            budget.actions.waited(limit, flow.client, now_ns - pending.arrived_ns)
        self._waiting_bytes -= size
        budget.release(flow.client, size)
        self.overdue.remove(pending)
        pending.waits = False
        pending.done.admitted(now_ns)

    def forget_idle(self) -> None:
        """Drop the flows that have nothing waiting. While the window is closed, they get no turn that would."""
        for client in [flow.client for flow in self._flows.values() if flow.cost == 0]:
            del self._flows[client]
        self.contended = len(self._flows) > 0

    def displaced_by(self, client: str, size: int) -> list[Pending]:
        """Return the largest holder's newest proposals that free `size` bytes, or none if `client` would hold more."""
        own = self._flows.get(client)
        most = size + ENTRY_COST + (0 if own is None else own.cost)
        largest: _Flow | None = None
        for flow in self._flows.values():
            if flow.cost > most:
                most, largest = flow.cost, flow
        displaced: list[Pending] = []
        if largest is not None:
            for pending in reversed(largest.waiting):
                displaced.append(pending)
                size -= len(pending.data)
                if size <= 0:
                    return displaced
        return []
