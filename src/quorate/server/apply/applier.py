"""Committed entries become state: which entry does what, once, and who gets the answer.

Contract: `apply` takes entries in the order of the log, each index once a run. There are two positions in the log:

    applied_index       raft's configuration (`conf_state`) is as of this entry, or already as of the other one
    consistent_index    everything in the backend is: keys, leases, users, membership

`consistent_index` and `consistent_term` are stored by the backend's before_commit hook in the transaction of the
effects that they name. No commit comes between an entry and its index: an entry is applied in one go on the loop, or
the backend is told to wait with commits.

An entry that changes many keys is applied in parts, between which the loop does other things (`unfinished`, `resume`).
Those behind it wait, and readers see the state before it.

Invariants:
- applied_index <= consistent_index. They are equal but for a while behind a start, or behind a snapshot whose database
  was further than its index, as a leader may send that has just started. Then this member is `behind`.
- An entry at or below `consistent_index` is never executed again, whoever proposed it. What it says of members and of
  raft's configuration is for `apply_membership`.
- Such an entry answers nobody, as its outcome is not known any more. Who waits for it hears that the request timed out,
  as from etcd.
- No snapshot is taken while the member is `behind`: no index would name its state.

Answers are given after the last entry of the batch, so that nobody is called while the state is in motion.

An error in an entry that its request explains (RpcError) goes to whoever proposed it. Anything else is fatal.
While authentication is enabled an entry is executed as the user that its header names (machine.info).

Source: etcd server/etcdserver/server.go (applyEntries) and apply/apply.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

from quorate.auth.store import AuthInfo, AuthStore
from quorate.errors import COMPACTED, CorruptError, RpcError
from quorate.interfaces import Completion
from quorate.membership.version import V3_6
from quorate.proto import rpc_pb2 as pb
from quorate.raft.types import ENTRY_NORMAL, Entry, Snapshot
from quorate.sched.limits import CONSENSUS_SLICE_NS, UNSAVED_BYTES
from quorate.server.apply.auth import AuthApplier
from quorate.server.apply.membership import MembershipApplier
from quorate.server.apply.proposals import Pending, Proposals
from quorate.server.apply.state_machine import StateMachine
from quorate.server.logs.slow_log import TRACE_NS, SlowLog
from quorate.server.shared import entry as kinds
from quorate.server.shared.encode import Parts
from quorate.server.shared.parts import ServerParts
from quorate.storage import schema


class Applier:
    """Applies entries to the state of one member."""

    on_revoked: Callable[[int], None]
    """A lease is gone, by its ID."""

    def __init__(
        self,
        parts: ServerParts,
        machine: StateMachine,
        auth: AuthStore,
        auth_applier: AuthApplier,
        proposals: Proposals,
        slow: SlowLog,
        deliver: Callable[[Completion, Parts], None],
    ) -> None:
        """`deliver` gives a long response."""
        self._loop = parts.loop
        self._backend = parts.backend
        self._cluster = parts.cluster
        self._stats = parts.stats
        self._auth = auth
        self._auth_applier = auth_applier
        self._proposals = proposals
        self._slow = slow
        self._deliver = deliver
        self.machine = machine
        self.membership = MembershipApplier(parts)
        self.applied_index = 0
        self.applied_term = 0
        self.consistent_index = 0
        self.consistent_term = 0
        self._stored_index = 0
        self._unsaved = 0  # bytes of the entries applied since the database's last commit began
        self._unfinished: _Unfinished | None = None
        self._waiting: list[Entry] = []  # behind that one
        self._dones: list[Completion] = []
        self._answers: list[object] = []  # bytes, Parts or RpcError, for each of _dones

    def start(self, snapshot: Snapshot) -> None:
        """Begin behind a snapshot: entries come from there, effects are in the backend up to its consistent index."""
        self.applied_index = snapshot.index
        self.applied_term = snapshot.term
        try:
            self.consistent_index = schema.decode_u64(self._backend.get(schema.META, schema.CONSISTENT_INDEX))
            self.consistent_term = schema.decode_u64(self._backend.get(schema.META, schema.TERM))
        except ValueError as error:
            raise CorruptError("db", -1, f"bucket meta: {error}") from error
        if self.consistent_index == 0:  # never saved, as in what etcd 3.4 restores from a backup
            self.consistent_index = snapshot.index
        if self.consistent_index < snapshot.index:
            text = f"index {self.consistent_index} does not match with snapshot (index {snapshot.index})"
            raise CorruptError(self._backend.path, -1, text)
        self._stored_index = self.consistent_index
        self.membership.start(snapshot, self.consistent_index, self.consistent_term)
        self._auth.recover()

    def behind(self) -> bool:
        """Tell whether the backend has seen entries that are still to come."""
        return self.applied_index < self.consistent_index

    def before_commit(self) -> None:
        """Put the consistent index into the backend's transaction that is about to be committed."""
        self._unsaved = 0
        if self.consistent_index == self._stored_index:
            return
        self._stored_index = self.consistent_index
        backend = self._backend
        backend.put(schema.META, schema.CONSISTENT_INDEX, schema.encode_u64(self.consistent_index))
        if self.consistent_term > 0:
            backend.put(schema.META, schema.TERM, schema.encode_u64(self.consistent_term))

    # -- The batch

    def apply(self, entries: list[Entry]) -> None:
        """Apply entries in order, for one time slice, and a bounded number; the others wait for `resume`.

        Their answers wait for `answer`. CorruptError: the member must stop.
        """
        if self.unfinished() or self.backlogged():
            self._waiting += entries
            return
        proposals = self._proposals
        consistent = self.consistent_index
        begin_ns = self._loop.monotonic_ns()
        end_ns = begin_ns + CONSENSUS_SLICE_NS
        for place, entry in enumerate(entries):
            index = entry.index
            if index != self.applied_index + 1:
                raise CorruptError("raft log", -1, f"entry {index} follows applied entry {self.applied_index}")
            data = entry.data
            if entry.type != ENTRY_NORMAL:
                self.membership.change(entry, index > consistent, self.consistent_term)
            elif data and index > consistent:
                pending = proposals.take(data)
                if pending is not None:
                    kind = pending.kind
                    if self._auth.enabled or kind >= kinds.AUTH_FIRST:
                        self.machine.info = pending.info
                    if kind == kinds.COMPACTION:
                        answer = self._compact(pending)
                    else:
                        answer = self._answer_of(kind, pending.request)
                        if self.machine.unfinished is not None:
                            self._unfinished = _Unfinished(entry, kind, pending.request, pending, begin_ns)
                            self._waiting = entries[place + 1 :]
                            break
                        self._dones.append(pending.done)
                        self._answers.append(answer)
                    begin_ns = self._executed(kind, pending.request, data, answer, pending, begin_ns)
                else:
                    begin_ns = self._apply_foreign(entry, data, begin_ns)
                    if self._unfinished is not None:
                        self._waiting = entries[place + 1 :]
                        break
            self.applied_index = index
            self.applied_term = entry.term
            if data:
                self._unsaved += len(data)
            if index > consistent:
                self.consistent_index = index
                self.consistent_term = entry.term
            else:
                self.membership.follow(entry, self.consistent_index, self.consistent_term)
            if begin_ns > end_ns or place == self.machine.part_keys or self._unsaved > UNSAVED_BYTES:
                self._waiting = entries[place + 1 :]
                break

    def unfinished(self) -> bool:
        """Tell whether an entry is applied in part, or others wait that came behind such a one."""
        return self._unfinished is not None or bool(self._waiting)

    def backlogged(self) -> bool:
        """Tell whether so much waits for the database's disk that nothing more should be applied until it has that."""
        if self._unsaved <= UNSAVED_BYTES:
            return False
        self._backend.commit()
        return True

    def resume(self) -> bool:
        """Do the next part of the entry that is unfinished, False when it is not over; or apply what waits behind it.

        In between the loop has a turn, in which the backend can commit.
        """
        unfinished = self._unfinished
        if unfinished is None:
            waiting, self._waiting = self._waiting, []
            self.apply(waiting)
            return True
        answer: object = None
        try:
            answer = self.machine.resume()
            if answer is None:
                return False
        except RpcError as error:
            error.__traceback__ = None
            answer = error
        self._unfinished = None
        entry, pending = unfinished.entry, unfinished.pending
        if pending is not None:
            self._dones.append(pending.done)
            self._answers.append(answer)
        if unfinished.kind == kinds.LEASE_REVOKE:
            self.on_revoked(cast(pb.LeaseRevokeRequest, unfinished.request).ID)
        data = entry.data or b""
        self._executed(unfinished.kind, unfinished.request, data, answer, pending, unfinished.begin_ns)
        self._unsaved += len(data)
        self.applied_index = self.consistent_index = entry.index
        self.applied_term = self.consistent_term = entry.term
        return True

    def _executed(
        self, kind: int, request: object, data: bytes, answer: object, pending: Pending | None, begin_ns: int
    ) -> int:
        """Note how long an entry took since `begin_ns`; return when it was over."""
        end_ns = self._loop.monotonic_ns()
        self._note(kind, request, data, answer, end_ns - begin_ns)
        if pending is not None:
            self._stats.answered(kind, True, end_ns - pending.begun_ns)
            if end_ns - pending.begun_ns > TRACE_NS:
                self._slow.write(kind, request, answer, pending.begun_ns, begin_ns, end_ns)
        return end_ns

    def _note(self, kind: int, request: object, data: bytes, answer: object, took_ns: int) -> None:
        """Count an applied entry; one that was slow or refused is said."""
        refused = isinstance(answer, RpcError)
        self._stats.applied(kind, not refused or answer is COMPACTED, took_ns)
        if refused or took_ns > self._slow.warning_ns:
            error = answer if isinstance(answer, RpcError) and answer is not COMPACTED else None
            self._slow.entry(kind, request, data, answer if isinstance(answer, bytes) else b"", error, took_ns)

    def _answer_of(self, kind: int, request: object) -> object:
        try:
            if kind == kinds.PUT:
                return self.machine.put(cast(pb.PutRequest, request))
            return self._execute(kind, request, True)
        except RpcError as error:
            # These are shared constants, which would otherwise collect a traceback each time they are raised.
            error.__traceback__ = None
            return error

    def answer(self) -> None:
        """Give the answers of the entries applied since the last call."""
        if not self._dones:
            return
        dones = self._dones
        answers = self._answers
        self._dones = []
        self._answers = []
        for place, done in enumerate(dones):
            answer = answers[place]
            if isinstance(answer, Parts):
                self._deliver(done, answer)
            else:
                done.resolve(answer)

    def _compact(self, pending: Pending) -> object:
        """Compact for our own client; a physical answer waits until the old revisions are gone from the disk."""
        request = cast(pb.CompactionRequest, pending.request)
        header = self.machine.current_header()

        def deleted() -> None:
            self._backend.commit(lambda: pending.done.resolve(header))

        answer: object
        try:
            answer = self.machine.compact(request, deleted if request.physical else None)
            if request.physical:
                return b""
        except RpcError as error:
            error.__traceback__ = None
            answer = error
        self._dones.append(pending.done)
        self._answers.append(answer)
        return answer

    def _apply_foreign(self, entry: Entry, data: bytes, begin_ns: int) -> int:
        """Apply an entry of another member, or of an earlier run; its request has passed every check that is ours.

        Returns when it was done, unless it is unfinished.
        """
        parsed = kinds.parse_entry(data, entry.index)
        answer: object = None
        if self._auth.enabled or parsed.kind >= kinds.AUTH_FIRST:
            self.machine.info = AuthInfo(parsed.username, parsed.auth_revision)
        try:
            self._execute(parsed.kind, parsed.request, False)
        except RpcError as error:
            error.__traceback__ = None
            answer = error
        if self.machine.unfinished is not None:
            self._unfinished = _Unfinished(entry, parsed.kind, parsed.request, None, begin_ns)
            return begin_ns
        return self._executed(parsed.kind, parsed.request, data, answer, None, begin_ns)

    def _execute(self, kind: int, request: object, answer: bool) -> object:
        machine = self.machine
        if kind == kinds.PUT:
            return machine.put(cast(pb.PutRequest, request))
        if kind == kinds.TXN:
            return machine.txn(cast(pb.TxnRequest, request), answer)
        if kind == kinds.DELETE_RANGE:
            return machine.delete_range(cast(pb.DeleteRangeRequest, request))
        if kind == kinds.LEASE_GRANT:
            return machine.lease_grant(cast(pb.LeaseGrantRequest, request))
        if kind == kinds.LEASE_REVOKE:
            return self._revoke(cast(pb.LeaseRevokeRequest, request))
        if kind == kinds.LEASE_CHECKPOINT:
            version = self._cluster.version
            persist = version is not None and version >= V3_6
            return machine.lease_checkpoint(cast(pb.LeaseCheckpointRequest, request), persist)
        if kind == kinds.COMPACTION:
            return machine.compact(cast(pb.CompactionRequest, request), None)
        if kind == kinds.ALARM:
            return machine.alarm(cast(pb.AlarmRequest, request))
        if kind == kinds.RANGE:
            return machine.range(cast(pb.RangeRequest, request))
        if kinds.AUTH_FIRST <= kind <= kinds.AUTH_LAST:
            return self._auth_applier.execute(kind, request, machine.info, self.applied_index + 1, answer)
        self.membership.execute(kind, request, self.applied_index)
        return b""

    def _revoke(self, request: pb.LeaseRevokeRequest) -> object:
        response = self.machine.lease_revoke(request)
        if self.machine.unfinished is None:
            self.on_revoked(request.ID)
        return response


class _Unfinished:
    """An entry that is applied in part. `pending`: who waits for it, None when it is somebody else's."""

    def __init__(self, entry: Entry, kind: int, request: object, pending: Pending | None, begin_ns: int) -> None:
        self.entry = entry
        self.kind = kind
        self.request = request
        self.pending = pending
        self.begin_ns = begin_ns
