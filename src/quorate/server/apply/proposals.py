"""Requests on their way through the log: those that wait for the next turn, and those that raft has taken.

A proposal is found again by the last bytes of its entry (server.entry), so an entry that was proposed here is never
parsed. `data` is compared as well: another member, or a client that knows our IDs, cannot make us answer for it.

Invariant: a proposal is in `_pending` from `add` until it is applied, timed out or failed; `queue` holds the data of
those that raft has not taken yet, oldest first; `leading` the data of those that only the leader of the present term
may propose. Python's dicts keep insertion order, so the oldest is at the front.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from quorate.auth.store import NOBODY, AuthInfo
from quorate.errors import DEADLINE_EXCEEDED, LEADER_CHANGED, RpcError
from quorate.interfaces import Completion
from quorate.raft.core import ProposalDropped
from quorate.raft.node import RawNode
from quorate.sched.budget import Budget
from quorate.sched.limits import PROPOSALS_MAX
from quorate.server.shared.entry import RequestIds, entry_data
from quorate.server.shared.timeouts import Ticks

# A proposal that no leader ever took ends as if the client's own deadline had come (etcd: parseProposeCtxErr).
NEVER_PROPOSED: Final = RpcError(DEADLINE_EXCEEDED, "context deadline exceeded")

PROPOSED_MAX: Final = 2_000  # entries at once
PROPOSED_BYTES: Final = 8 << 20  # at once, unless one has more


class Pending:
    """One proposal: its parsed request, who waits for it, and whose it is."""

    def __init__(
        self,
        kind: int,
        request: object,
        done: Completion,
        data: bytes,
        tick: int,
        info: AuthInfo,
        begun_ns: int,
    ) -> None:
        self.kind = kind
        self.request = request
        self.done = done
        self.data = data
        self.tick = tick
        self.info = info
        self.begun_ns = begun_ns


class Proposals:
    """All proposals of this member."""

    def __init__(self, ids: RequestIds, ticks: Ticks, budget: Budget) -> None:
        self.budget = budget  # holds the entries of all pending proposals
        self._ids = ids
        self._ticks = ticks
        self._suffix_bytes = ids.suffix_bytes
        self._pending: dict[bytes, Pending] = {}
        self.queue: list[bytes] = []
        self.leading: list[bytes] = []

    def __len__(self) -> int:
        return len(self._pending)

    def full(self) -> bool:
        """Tell whether so much waits that clients must be refused: without a leader nothing else would stop them."""
        return len(self._pending) >= PROPOSALS_MAX or self.budget.exhausted()

    def offer(self, node: RawNode) -> bool:
        """Let raft take the front of the queue; False when it takes nothing now, for a transfer of leadership, say."""
        batch = self._batch()
        try:
            node.propose(batch)
        except ProposalDropped:
            return False
        self.queue = self.queue[len(batch) :]
        return True

    def offer_leading(self, node: RawNode, leads: bool) -> None:
        """Let raft take what only the leader may propose, or fail that."""
        if leads:
            try:
                node.propose(self.leading)
            except ProposalDropped:
                leads = False
        if leads:
            self.leading = []
        else:
            self.withdraw(LEADER_CHANGED)

    def _batch(self) -> list[bytes]:
        """Return the front of the queue, which is to be proposed at once: at least one, if there are any."""
        queue = self.queue
        if self.budget.used <= PROPOSED_BYTES:
            return queue[:PROPOSED_MAX]
        count = size = 0
        for data in queue:
            size += len(data)
            if count > 0 and (count == PROPOSED_MAX or size > PROPOSED_BYTES):
                break
            count += 1
        return queue[:count]

    def add(
        self,
        kind: int,
        request: object,
        raw: bytes,
        done: Completion,
        max_bytes: int,
        info: AuthInfo,
        begun_ns: int,
        leading: bool = False,
    ) -> bool:
        """Queue a proposal. False, and nothing is queued, when the entry would be longer than `max_bytes`.

        `leading`: it is right only while this member leads, and never forwarded to another leader.
        """
        suffix = self._ids.next_suffix()
        data = entry_data(kind, raw, suffix if info is NOBODY else info.header + suffix)
        if len(data) > max_bytes:
            return False
        self._pending[suffix] = Pending(kind, request, done, data, self._ticks.now, info, begun_ns)
        self.budget.used += len(data)
        if leading:
            self.leading.append(data)
        else:
            self.queue.append(data)
        return True

    def withdraw(self, error: RpcError) -> None:
        """Fail the leader's own proposals that raft has not taken."""
        withdrawn = self.leading
        self.leading = []
        for data in withdrawn:
            pending = self._pending.pop(data[-self._suffix_bytes :], None)
            if pending is not None:
                self.budget.used -= len(pending.data)
                pending.done.resolve(error)

    def take(self, data: bytes) -> Pending | None:
        """Return and forget the proposal that made this entry, None when it is not ours."""
        suffix = data[-self._suffix_bytes :]
        pending = self._pending.pop(suffix, None)
        if pending is None:
            return None
        if pending.data is data or pending.data == data:
            self.budget.used -= len(data)
            return pending
        self._pending[suffix] = pending
        return None

    def expire(self, max_ticks: int, reason: Callable[[int], RpcError]) -> int:
        """Fail proposals older than `max_ticks` and return how many; `reason` gives the error by a proposal's tick."""
        old: list[bytes] = []
        for suffix, pending in self._pending.items():
            if self._ticks.now - pending.tick < max_ticks:
                break
            old.append(suffix)
        if not old:
            return 0
        queued = {*self.queue, *self.leading}
        failed: list[tuple[Pending, RpcError]] = []
        for suffix in old:
            pending = self._pending.pop(suffix)
            self.budget.used -= len(pending.data)
            if pending.data in queued:
                queued.discard(pending.data)
                failed.append((pending, NEVER_PROPOSED))
            else:
                failed.append((pending, reason(pending.tick)))
        self.queue = [data for data in self.queue if data in queued]
        self.leading = [data for data in self.leading if data in queued]
        # Last of all: whoever fails may propose anew at once.
        for pending, error in failed:
            pending.done.resolve(error)
        return len(old)

    def fail_all(self, error: RpcError) -> None:
        pendings = list(self._pending.values())
        self._pending = {}
        self.budget.used = 0
        self.queue = []
        self.leading = []
        for pending in pendings:
            pending.done.resolve(error)
