"""Check that members admit each connection's writes in order, and that no connection starves.

The checks of the history hold under any fault, because they count bytes instead of time. A wait also ends when its
write fails, so only a write that has succeeded counts as admitted.

- Order: when a write is admitted, no earlier write of its connection still waits.
- Fairness: while a write is the first of its connection to wait, no other connection gets much more than its size.
  Overdue writes are exempt, and so are the earlier writes of their connections.

After the faults, all flooding clients send a burst to one member. Every write must succeed, in the order of its burst.
"""

import math
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final

from quorate.base.units import SECOND
from quorate.sched.limits import QUANTUM_BYTES
from quorate.server.apply.overdue import SLOT_NS
from quorate.sim.clients import Client
from quorate.sim.environment import Violation
from quorate.sim.history import ClientRecords, Write
from quorate.sim.workload.floods import burst
from quorate.sim.world import World

_SLACK_BYTES: Final = 3 * QUANTUM_BYTES  # for a turn in progress, for rounding up to turns, and for an entry's overhead
_BURST_PUTS: Final = 5
_BURST_VALUE_BYTES: Final = 2_000  # all bursts fit the smallest memory limit
_BURST_NS: Final = 60 * SECOND


def check_admission(history: ClientRecords) -> list[str]:
    """Return the problems found."""
    return [f"{name}: {problem}" for (name, _), writes in history.writes.items() for problem in _problems(writes)]


def _admitted_in_turn(writes: list[Write]) -> Iterator[Write]:
    """Yield the writes that have waited, and were admitted before they or later ones of their connection were due."""
    due_ns = defaultdict[str, float](lambda: math.inf)  # by client
    for write in reversed(writes):
        if write.waited:
            quarter_ns = (write.deadline_ns - write.arrived_ns) // 4 if write.deadline_ns else math.inf
            own_ns = write.arrived_ns + min(2 * SECOND, quarter_ns) - SLOT_NS
            due_ns[write.client] = min(due_ns[write.client], own_ns)
            if write.succeeded and write.left_ns < due_ns[write.client]:
                yield write


def _problems(writes: list[Write]) -> Iterator[str]:
    """Check the writes of one process, which are in the order of their arrival."""
    turns = sorted(_admitted_in_turn(writes), key=lambda write: write.left)
    steps = [write.left for write in turns]
    largest = max(write.size for write in writes)  # a connection may have saved this much in earlier turns
    latest = defaultdict[str, float](float)  # by client: when the last of its writes so far stopped waiting
    for write in writes:
        if write.succeeded and write.left < latest[write.client]:
            yield f"a write overtook an earlier one of its connection: {write}"
        first_since = max(write.arrived, latest[write.client])
        latest[write.client] = max(write.left, latest[write.client])
        admitted = Counter[str]()
        for other in turns[bisect_left(steps, first_since + 1) : bisect_left(steps, write.left)]:
            admitted[other.client] += other.size
        for client, size in admitted.items():
            if size > write.size + largest + _SLACK_BYTES:
                yield f"a connection starved while {client} got {size} bytes admitted: {write}"


def check_bursts(world: World, clients: list[Client]) -> None:
    """Send a burst from each client to one member of a healthy cluster. Raises Violation."""
    node = world.stream("bursts").choice(world.voters())
    bursts = [burst(client, node, _BURST_PUTS, _BURST_VALUE_BYTES, _BURST_NS) for client in clients]
    world.wait(_BURST_NS, lambda: all(op.done for ops in bursts for op in ops))
    for ops in bursts:
        if failed := [op for op in ops if op.response is None]:
            raise Violation(f"a write of a burst failed in a healthy cluster: {failed[0]!r}")
        if (revisions := [op.rev for op in ops]) != sorted(revisions):
            raise Violation(f"a burst of {ops[0].client} was applied out of order: revisions {revisions}")
