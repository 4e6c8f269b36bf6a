"""Tracks this member's proposals from the time they are queued until they are applied or fail.

A proposal is looked up by the last bytes of its entry (see `shared.entry`), so an entry proposed here is never parsed.
The whole entry is compared too, so that another member, or a client that guesses request IDs, cannot complete a
proposal with a different entry.

Invariant: a proposal is in `_pending` from `add` until it is applied, times out or fails. `queue` holds the entries
that Raft has not accepted yet, oldest first. `leading` holds those that only the leader of the current term may
propose. Dicts keep insertion order, so the oldest proposal is first in `_pending`.

A write whose call has ended is not passed to Raft, as in etcd. Its client may since have written a newer value.

A proposal is repeated only with proof that its latest attempt is lost, so it is applied at most once:

- The attempt can be in the log only with the term `Pending.term`. This member has appended it as the leader of that
  term, or has sent it with that mark (`raft.types.Message.is_marked`).
- Terms ascend along the log. If this member applies an entry of a later term and has not found the proposal, no
  committed entry has it or will have it.
- There is no proof after an unmarked send, which any later leader may append, or after a snapshot, which may contain
  the write. Leader-only proposals are not repeated, because the decision behind them ends with the term.

Under a memory limit, the budget's own size is a window: it bounds what this member adds to the Raft logs and the
network buffers of the whole cluster. Further proposals wait in `_waiting`, in memory borrowed from the pool, and enter
`queue` in order. The wait counts toward their timeout. It also slows their client (`wire.server.grant_connection`).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from quorate.auth.store import NOBODY, AuthInfo
from quorate.errors import DEADLINE_EXCEEDED, LEADER_CHANGED, RpcError
from quorate.interfaces import Completion
from quorate.raft.core import ProposalDropped
from quorate.raft.node import RawNode
from quorate.sched.budget import Budget
from quorate.sched.limits import COUNTED_REQUEST_BYTES, PROPOSALS_MAX, WAITING_WRITE_BYTES
from quorate.sched.thresholds import thresholds
from quorate.server.audit.origin import Origin, Origins
from quorate.server.kv.key_write import KeyWrite
from quorate.server.shared.entry import PUT, TXN, RequestIds, entry_data, parse_entry
from quorate.server.shared.stats import ServerStats
from quorate.server.shared.timeouts import Ticks
from quorate.wire.rpc import ServerCall

# A proposal that no leader accepted fails as if the client's deadline had passed (etcd: parseProposeCtxErr).
NEVER_PROPOSED: Final = RpcError(DEADLINE_EXCEEDED, "context deadline exceeded")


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


class _Waiting:
    """A proposal that waits for the window, and the bytes that its client is charged meanwhile."""

    def __init__(self, pending: Pending) -> None:
        self.pending = pending
        self.client = pending.done.peer() if isinstance(pending.done, ServerCall) else ""
        # The call keeps the request too, and has charged it to the budget for requests only if it is long.
        size = len(pending.data)
        self.size = WAITING_WRITE_BYTES + (size if size >= COUNTED_REQUEST_BYTES else 2 * size)
        # A parsed request can be many times larger than its bytes, so it is parsed again after the wait.
        self.unparsed = pending.kind in (PUT, TXN) and not isinstance(pending.request, KeyWrite)
        if self.unparsed:
            pending.request = None


class Proposals:
    """All proposals of this member."""

    def __init__(self, ids: RequestIds, ticks: Ticks, budget: Budget, stats: ServerStats) -> None:
        self.budget = budget  # holds the entries of all pending proposals
        self._ids = ids
        self._stats = stats
        self._ticks = ticks
        self._suffix_bytes = ids.suffix_bytes
        self._pending: dict[bytes, Pending] = {}
        self._waiting: OrderedDict[bytes, _Waiting] = OrderedDict()
        self._waiting_bytes = 0  # their part of `budget.used`
        self.queue: list[bytes] = []
        self.leading: list[bytes] = []
        self.origins: Origins | None = None  # set if the member has an audit log

    def __len__(self) -> int:
        return len(self._pending)

    def full(self) -> bool:
        """Return whether new writes must be refused. Without a leader, nothing else would limit them."""
        return len(self._pending) >= PROPOSALS_MAX or self.budget.exhausted()

    def offer(self, node: RawNode, marked: bool) -> bool:
        """Propose the front of the queue. False if Raft drops it, for example during a leadership transfer.

        `marked` says that this member is the leader, or that the leader obeys marks.
        """
        batch = self._batch()
        entries: list[bytes] = []
        wanted: list[Pending] = []
        canceled: list[Pending] = []
        for data in batch:
            pending = self._pending.get(data[-self._suffix_bytes :])
            if pending is None:
                continue
            if pending.done.is_canceled():
                canceled.append(pending)
            else:
                wanted.append(pending)
                entries.append(data)
        try:
            node.propose(entries, marked)
        except ProposalDropped:
            return False
        self.queue = self.queue[len(batch) :]
        if marked:
            term = node.raft.term
            for pending in wanted:
                pending.term = term
        # Do this last, because it can add to the queue.
        for pending in canceled:
            if self.take(pending.data) is not None:
                self._stats.proposals_failed_total += 1
                pending.done.resolve(NEVER_PROPOSED)
        return True

    def unproposed(self) -> list[Pending]:
        """Return the proposals that wait for Raft or for the window."""
        suffixes = [data[-self._suffix_bytes :] for data in self.queue] + list(self._waiting)
        return [self._pending[suffix] for suffix in suffixes if suffix in self._pending]

    def repeat_lost(self, applied_term: int) -> None:
        """Queue the proposals again that an applied entry of this term proves to be lost."""
        lost = [pending for pending in self._pending.values() if 0 < pending.term < applied_term]
        for pending in lost:
            pending.term = 0
        self.queue = [pending.data for pending in lost] + self.queue
        self._stats.proposals_repeated_total += sum(not pending.done.is_canceled() for pending in lost)

    def snapshot_accepted(self) -> None:
        """Never repeat the proposals in flight, because the snapshot may contain them."""
        for pending in self._pending.values():
            pending.term = 0

    def offer_leading(self, node: RawNode, leads: bool) -> None:
        """Propose the leader-only entries, or fail them if this member cannot."""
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
        """Return the next batch from the front of the queue. It is empty only if the queue is."""
        queue = self.queue
        if self.budget.used <= thresholds().proposed_bytes:
            return queue[: thresholds().proposed_entries]
        count = size = 0
        for data in queue:
            size += len(data)
            if count > 0 and (count == thresholds().proposed_entries or size > thresholds().proposed_bytes):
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
        arrived_ns: int,
        leading: bool = False,
    ) -> bool:
        """Queue a proposal. Returns False, and queues nothing, if the entry would be longer than `max_bytes`.

        A `leading` proposal is valid only while this member is the leader, and is never forwarded to another leader.
        The origin does not count toward `max_bytes`, so that an audit log does not change which requests fit.
        """
        suffix = self._ids.next_suffix()
        header = suffix if info is NOBODY else info.header + suffix
        origins = self.origins
        origin: Origin | None = None
        who, when, unix_ms = b"", b"", 0
        if origins is not None:
            origins.update_time(arrived_ns)
            origin, unix_ms = origins.of_call(done), origins.unix_ms
            who, when = origin.header, origins.time_header
        data = entry_data(kind, raw, header, who, when)
        if len(data) - len(who) - len(when) > max_bytes:
            return False
        pending = self._pending[suffix] = Pending(kind, request, done, data, self._ticks.now, info, arrived_ns)
        pending.origin, pending.unix_ms = origin, unix_ms
        done.waits(arrived_ns)
        budget = self.budget
        if budget.pool is not None and not leading and (self._waiting_bytes > 0 or budget.used >= budget.limit):
            waiting = self._waiting[suffix] = _Waiting(pending)
            self._waiting_bytes += waiting.size
            budget.release(waiting.client, -waiting.size)
            return True
        budget.used += len(data)
        if leading:
            self.leading.append(data)
        else:
            self.queue.append(data)
        return True

    def _admit(self) -> None:
        """Queue waiting proposals while the window has capacity."""
        while self._waiting_bytes > 0 and self.budget.used - self._waiting_bytes < self.budget.limit:
            self.queue.append(self._end_wait(next(iter(self._waiting))))

    def _end_wait(self, suffix: bytes, expired: bool = False) -> bytes:
        """Make a waiting proposal like any other, and return its entry."""
        waiting = self._waiting.pop(suffix)
        pending = waiting.pending
        self._waiting_bytes -= waiting.size
        self.budget.release(waiting.client, waiting.size)
        self.budget.used += len(pending.data)
        if waiting.unparsed and not expired:
            pending.request = parse_entry(pending.data, 0).request
        return pending.data

    def withdraw(self, error: RpcError) -> None:
        """Fail the leader-only proposals that Raft has not accepted."""
        withdrawn = self.leading
        self.leading = []
        for data in withdrawn:
            pending = self._pending.pop(data[-self._suffix_bytes :], None)
            if pending is not None:
                self.budget.used -= len(pending.data)
                pending.done.resolve(error)
        self._admit()

    def take(self, data: bytes) -> Pending | None:
        """Remove and return the proposal of this entry, or None if it was not proposed here."""
        if not self._pending:
            return None
        suffix = data[-self._suffix_bytes :]
        pending = self._pending.get(suffix)
        if pending is None or pending.data != data:
            return None
        del self._pending[suffix]
        self.budget.used -= len(data)
        if self._waiting_bytes > 0:
            if suffix in self._waiting:  # another member has proposed the same bytes
                self._end_wait(suffix)
            self._admit()
        return pending

    def expire(self, max_ticks: int, reason: Callable[[int], RpcError]) -> None:
        """Fail proposals older than `max_ticks`. `reason` maps a start tick to the error."""
        old: list[bytes] = []
        for suffix, pending in self._pending.items():
            if self._ticks.now - pending.tick < max_ticks:
                break
            old.append(suffix)
        if not old:
            return
        self._stats.proposals_failed_total += len(old)
        queued = {*self.queue, *self.leading}
        failed: list[tuple[Pending, RpcError]] = []
        for suffix in old:
            pending = self._pending.pop(suffix)
            if suffix in self._waiting:
                queued.add(self._end_wait(suffix, expired=True))
            self.budget.used -= len(pending.data)
            if pending.data in queued:
                queued.discard(pending.data)
                failed.append((pending, NEVER_PROPOSED))
            else:
                failed.append((pending, reason(pending.tick)))
        self.queue = [data for data in self.queue if data in queued]
        self.leading = [data for data in self.leading if data in queued]
        self._admit()
        # Do this last, because a callback may propose again immediately.
        for pending, error in failed:
            pending.done.resolve(error)

    def fail_all(self, error: RpcError) -> None:
        pendings = list(self._pending.values())
        self._pending = {}
        self._waiting.clear()
        self.budget.clients.clear()
        self.budget.used = self._waiting_bytes = 0
        self.queue = []
        self.leading = []
        for pending in pendings:
            pending.done.resolve(error)
