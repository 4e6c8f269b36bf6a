"""Tracks this member's proposals from the time they are queued until they are applied or fail.

A proposal is looked up by the last bytes of its entry (see `shared.entry`), so an entry proposed here is never parsed.
The whole entry is compared too, so that another member, or a client that guesses request IDs, cannot complete a
proposal with a different entry.

Invariant: a proposal is in `_pending` from `add` until it is applied, times out or fails. `queue` holds the entries
that `admission` has passed and Raft has not accepted yet. `leading` holds those that only the leader of the current
term may propose, such as lease expiries. They bypass admission, and so do the member's own alarms. Dicts keep insertion
order, so the oldest proposal is first in `_pending`.

A write whose call has ended is not passed to Raft, as in etcd. Its client may since have written a newer value.

A proposal is repeated only with proof that its latest attempt is lost, so it is applied at most once:

- The attempt can be in the log only with the term `Pending.term`. This member has appended it as the leader of that
  term, or has sent it with that mark (`raft.types.Message.is_marked`).
- Terms ascend along the log. If this member applies an entry of a later term and has not found the proposal, no
  committed entry has it or will have it.
- There is no proof after an unmarked send, which any later leader may append, or after a snapshot, which may contain
  the write. Leader-only proposals are not repeated, because the decision behind them ends with the term.
"""

from collections.abc import Callable

from quorate.auth.store import NOBODY, AuthInfo
from quorate.errors import LEADER_CHANGED, NEVER_PROPOSED, RpcError
from quorate.interfaces import Completion, Loop
from quorate.raft.core import ProposalDropped
from quorate.raft.node import RawNode
from quorate.sched.budget import Budget
from quorate.sched.limits import PENDING_WRITE_BYTES
from quorate.sched.thresholds import thresholds
from quorate.server.apply.admission import ENTRY_COST, Admission
from quorate.server.apply.pending import Pending
from quorate.server.audit.origin import Origin, Origins
from quorate.server.shared.entry import ALARM, RequestIds, entry_data
from quorate.server.shared.stats import ServerStats
from quorate.server.shared.timeouts import Ticks


class Proposals:
    """All proposals of this member."""

    def __init__(
        self, loop: Loop, ids: RequestIds, ticks: Ticks, budget: Budget, stats: ServerStats, fair: bool = True
    ) -> None:
        self.budget = budget  # holds the entries of all pending proposals
        self._loop = loop
        self._ids = ids
        self._stats = stats
        self._ticks = ticks
        self._suffix_bytes = ids.suffix_bytes
        self._pending: dict[bytes, Pending] = {}
        self.admission = Admission(loop, budget, fair)
        self._window = self.admission.window
        self.queue: list[bytes] = []
        self.leading: list[bytes] = []
        self.origins: Origins | None = None  # set if the member has an audit log

    def __len__(self) -> int:
        return len(self._pending)

    def full(self, has_leader: bool) -> bool:
        """Return whether new writes must be refused. With a leader, they can wait in borrowed memory."""
        return self.budget.exhausted() and not (has_leader and self.budget.can_borrow())

    def offer(self, node: RawNode, forwards: bool, marked: bool) -> bool:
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
        if wanted:
            self._window.proposed(wanted[-1].position, self._loop.monotonic_ns(), forwards)
        if canceled:  # do this last, because it can add to the queue
            self._stats.proposals_failed_total += len(canceled)
            self.fail(canceled, NEVER_PROPOSED)
        return True

    def unproposed(self) -> list[Pending]:
        """Return the proposals that wait for Raft or for admission."""
        return self._find(self.queue) + [pending for pending in self._pending.values() if pending.waits]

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
            try:
                origins.update_time(arrived_ns)
                origin, unix_ms = origins.of_call(done), origins.unix_ms
                who, when = origin.header, origins.time_header
            except Exception as error:
                origins.fail(error)
        data = entry_data(kind, raw, header, who, when)
        if len(data) - len(who) - len(when) > max_bytes:
            return False
        pending = self._pending[suffix] = Pending(kind, request, done, data, self._ticks.now, info, arrived_ns)
        pending.origin, pending.unix_ms = origin, unix_ms
        done.waits(arrived_ns)
        if leading:
            self.budget.used += len(data) + PENDING_WRITE_BYTES
            self.leading.append(data)
        elif (kind == ALARM and not done.peer()) or self.admission.enter(pending):
            self._enqueue(pending)
        return True

    def _enqueue(self, pending: Pending) -> None:
        self.budget.used += len(pending.data) + PENDING_WRITE_BYTES
        self.queue.append(pending.data)

    def admit(self) -> None:
        """Queue the waiting proposals that are overdue, or for which the window has capacity."""
        while pending := self.admission.admit_next():
            self._enqueue(pending)

    def _remove(self, pending: Pending) -> None:
        del self._pending[pending.data[-self._suffix_bytes :]]
        if pending.waits:
            self.admission.remove(pending)
        else:
            self.budget.used -= len(pending.data) + PENDING_WRITE_BYTES

    def fail(self, pendings: list[Pending], error: RpcError) -> None:
        """Fail proposals that are in neither `queue` nor `leading`."""
        for pending in pendings:
            self._remove(pending)
        self.admit()
        for pending in pendings:
            pending.done.resolve(error)

    def withdraw(self, error: RpcError) -> None:
        """Fail the leader-only proposals that Raft has not accepted."""
        withdrawn, self.leading = self._find(self.leading), []
        self.fail(withdrawn, error)

    def _find(self, entries: list[bytes]) -> list[Pending]:
        suffixes = [data[-self._suffix_bytes :] for data in entries]
        return [self._pending[suffix] for suffix in suffixes if suffix in self._pending]

    def take(self, data: bytes) -> Pending | None:
        """Remove and return the proposal of this entry, or None if it was not proposed here."""
        if not self._pending:
            return None
        suffix = data[-self._suffix_bytes :]
        pending = self._pending.get(suffix)
        if pending is None or pending.waits or pending.data != data:
            self._window.note_foreign(len(data) + ENTRY_COST)
            return None
        del self._pending[suffix]
        self.budget.used -= len(data) + PENDING_WRITE_BYTES
        if self._window.acknowledge(pending.position):
            self._window.end_round(self._loop.monotonic_ns())
        if self.admission.contended:
            self.admit()
        return pending

    def tick(self, max_ticks: int, reason: Callable[[int], RpcError]) -> None:
        """Fail proposals older than `max_ticks`. `reason` maps a start tick to an error."""
        old: list[Pending] = []
        for pending in self._pending.values():
            if self._ticks.now - pending.tick < max_ticks:
                break
            old.append(pending)
        failed = self._expire(old, reason) if old else []
        if self.admission.contended:
            self.admission.forget_idle()
            self.admit()
        # Do this last, because a callback may propose again immediately.
        for pending, error in failed:
            pending.done.resolve(error)

    def _expire(self, old: list[Pending], reason: Callable[[int], RpcError]) -> list[tuple[Pending, RpcError]]:
        self._stats.proposals_failed_total += len(old)
        queued = {*self.queue, *self.leading}
        failed: list[tuple[Pending, RpcError]] = []
        for pending in old:
            if pending.waits or pending.data in queued:
                queued.discard(pending.data)
                failed.append((pending, NEVER_PROPOSED))
            else:
                failed.append((pending, reason(pending.tick)))
            self._remove(pending)
        self.queue = [data for data in self.queue if data in queued]
        self.leading = [data for data in self.leading if data in queued]
        return failed

    def fail_all(self, error: RpcError) -> None:
        self.queue = []
        self.leading = []
        self.fail(list(self._pending.values()), error)
