"""Applies each committed entry exactly once, and returns its result to the client that proposed it.

Contract: `apply` takes entries in log order, each index once per process. It tracks two log positions:

    applied_index       the last entry processed; Raft's `conf_state` is as of this entry or of `consistent_index`
    consistent_index    the last entry whose effects (keys, leases, users, membership) are in the backend

The backend's before_commit hook stores `consistent_index` and `consistent_term` in the same transaction as the effects
of that entry. No commit can separate an entry from its index: either the entry is applied without yielding, or the
backend postpones its commits.

An entry that changes many keys is applied in chunks, and the loop does other work in between (`unfinished`, `resume`).
Later entries wait, and readers see the state before the entry.

Invariants:
- applied_index <= consistent_index. They differ only for a while after a start, or after a snapshot whose database is
  ahead of the snapshot's index, which a leader that has just started can send. The applier is then `behind`.
- An entry at or below `consistent_index` is never executed again, no matter which member proposed it.
  `apply.membership` still reads its membership and configuration changes.
- Such an entry produces no response, because its result is no longer known. Its client gets a timeout, as in etcd.
- No snapshot is taken while the applier is `behind`, because no single index would describe the state.

Responses are sent after the last entry of a batch, so that no callback runs while the state is changing. An RpcError
from an entry goes to the client that proposed it. Any other exception is fatal. While authentication is enabled, an
entry is executed as the user in its header (`machine.info`).

Source: etcd server/etcdserver/server.go (applyEntries) and apply/apply.go.
"""

from collections.abc import Callable
from typing import cast

from quorate.auth.store import AuthInfo, AuthStore
from quorate.errors import COMPACTED, NO_SPACE, CorruptError, LocalDamageError, RpcError
from quorate.interfaces import Completion
from quorate.membership.version import V3_6
from quorate.proto import rpc_pb2 as pb
from quorate.raft.types import ENTRY_NORMAL, Entry, Snapshot
from quorate.sched.limits import CONSENSUS_SLICE_NS
from quorate.sched.thresholds import thresholds
from quorate.server.apply.auth import AuthApplier
from quorate.server.apply.membership import MembershipApplier
from quorate.server.apply.pending import Pending
from quorate.server.apply.proposals import Proposals
from quorate.server.apply.state_machine import StateMachine
from quorate.server.audit.lines import Position
from quorate.server.audit.recorder import Recorder
from quorate.server.kv.key_write import EntryScanner, KeyWrite
from quorate.server.logs.slow_log import TRACE_NS, SlowLog
from quorate.server.shared import entry as kinds
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.encode import MessageBuilder
from quorate.storage import schema


class Applier:
    """Applies entries to the state of one member."""

    on_revoked: Callable[[int], None]
    """Called with the ID of a lease that has been revoked."""

    refuse_no_space: Callable[[Completion], None]
    """Responds to a write that has exceeded the quota."""

    def __init__(
        self,
        components: ServerComponents,
        machine: StateMachine,
        auth: AuthStore,
        auth_applier: AuthApplier,
        proposals: Proposals,
        slow: SlowLog,
        deliver: Callable[[Completion, MessageBuilder], None],
    ) -> None:
        """`deliver` sends a large response."""
        self._loop = components.loop
        self._backend = components.backend
        self._cluster = components.cluster
        self._store = components.store
        self._stats = components.stats
        self._auth = auth
        self._auth_applier = auth_applier
        self._proposals = proposals
        self._slow = slow
        self._deliver = deliver
        self._scanner = EntryScanner()
        self.machine = machine
        self.membership = MembershipApplier(components)
        self.audit: Recorder | None = None
        self.applied_index = 0
        self.applied_term = 0
        self.consistent_index = 0
        self.consistent_term = 0
        self.stored_index = 0  # the consistent index in the database's latest commit
        self._unsaved = 0  # bytes of the entries applied since the database's last commit began
        self._unsaved_max = components.config.buffer_bytes(thresholds().unsaved_bytes)
        self._unfinished: _Unfinished | None = None
        self._waiting: list[Entry] = []  # entries that wait for `resume`
        self._dones: list[Completion] = []
        self._answers: list[object] = []  # bytes, MessageBuilder or RpcError, for each of _dones

    def load(self, snapshot: Snapshot) -> None:
        """Take the position of a snapshot. The backend may already hold the effects of later entries."""
        self.applied_index = snapshot.index
        self.applied_term = snapshot.term
        try:
            self.consistent_index = schema.decode_u64(self._backend.get(schema.META, schema.CONSISTENT_INDEX))
            self.consistent_term = schema.decode_u64(self._backend.get(schema.META, schema.TERM))
        except ValueError as error:
            raise LocalDamageError("db", -1, f"bucket meta: {error}") from error
        if self.consistent_index == 0:  # never stored, as in a database that etcd 3.4 restored from a backup
            self.consistent_index = snapshot.index
        if self.consistent_index < snapshot.index:
            text = f"index {self.consistent_index} does not match with snapshot (index {snapshot.index})"
            raise LocalDamageError(self._backend.path, -1, text)
        self.stored_index = self.consistent_index
        self.membership.start(snapshot)
        self._auth.recover()

    def start_audit(self, audit: Recorder) -> None:
        """Record entries from now on, and add their origin to proposals. Call this before the first entry."""
        self.audit = audit
        self.machine.changes = audit.changes
        self._proposals.origins = audit.origins

    def position(self) -> Position:
        """Return the last entry whose effects are in the state."""
        return Position(self.consistent_term, self.consistent_index, self._store.current_rev)

    def behind(self) -> bool:
        """Return whether the backend already holds the effects of entries that are still to be delivered."""
        return self.applied_index < self.consistent_index

    def before_commit(self) -> None:
        """Put the consistent index into the backend's transaction that is about to be committed."""
        self._unsaved = 0
        if self.consistent_index == self.stored_index:
            return
        assert self.consistent_index > self.stored_index, "the consistent index would decrease"
        self.stored_index = self.consistent_index
        if self.audit is not None:
            self.audit.run(self.audit.before_commit)
        backend = self._backend
        backend.put(schema.META, schema.CONSISTENT_INDEX, schema.encode_u64(self.consistent_index))
        if self.consistent_term > 0:
            backend.put(schema.META, schema.TERM, schema.encode_u64(self.consistent_term))

    # -- The batch

    def apply(self, entries: list[Entry]) -> None:
        """Apply entries in order, up to a time slice and a maximum count. The rest wait for `resume`.

        Responses are held until `answer` is called. Raises CorruptError if the member must stop.
        """
        if self.unfinished() or self.backlogged():
            self._waiting += entries
            return
        proposals = self._proposals
        consistent = self.consistent_index
        started_ns = self._loop.monotonic_ns()
        deadline_ns = started_ns + CONSENSUS_SLICE_NS
        for place, entry in enumerate(entries):
            index = entry.index
            if index != self.applied_index + 1:
                raise CorruptError("raft log", -1, f"entry {index} follows applied entry {self.applied_index}")
            data = entry.data
            if entry.type != ENTRY_NORMAL:
                self.membership.change(entry, index > consistent, self.audit)
            elif data and index > consistent:
                pending = proposals.take(data)
                if pending is not None:
                    started_ns = self._apply_own(entry, data, pending, started_ns)
                else:
                    started_ns = self._apply_remote(entry, data, started_ns)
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
                self.membership.follow(entry, self.consistent_index)
            if started_ns > deadline_ns or place == self.machine.part_keys or self._unsaved > self._unsaved_max:
                self._waiting = entries[place + 1 :]
                break

    def unfinished(self) -> bool:
        """Return whether an entry is partly applied, or entries are waiting for `resume`."""
        return self._unfinished is not None or bool(self._waiting)

    def backlogged(self) -> bool:
        """Return whether applying must pause until the database has been committed. If so, request that commit."""
        if self._unsaved <= self._unsaved_max:
            return False
        self._backend.commit()
        return True

    def resume(self) -> bool:
        """Apply the next chunk of the unfinished entry, or the waiting entries. False if the entry needs more chunks.

        The loop runs an iteration between two calls, in which the backend can commit.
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
                write = self.machine.unfinished
                if self.audit is not None and write is not None and write.txn.changed:
                    self.audit.run(self.audit.progress, unfinished.kind, unfinished.request)
                return False
        except RpcError as error:
            error.__traceback__ = None
            answer = error
        self._unfinished = None
        entry, pending = unfinished.entry, unfinished.pending
        assert entry.index == self.applied_index + 1, "nothing is applied between the chunks of an entry"
        if pending is not None:
            self._dones.append(pending.done)
            self._answers.append(answer)
        if unfinished.kind == kinds.LEASE_REVOKE:
            self.on_revoked(cast(pb.LeaseRevokeRequest, unfinished.request).ID)
        data = entry.data or b""
        self._executed(unfinished.kind, unfinished.request, data, answer, pending, unfinished.started_ns)
        self._unsaved += len(data)
        self.applied_index = self.consistent_index = entry.index
        self.applied_term = self.consistent_term = entry.term
        return True

    def _executed(
        self, kind: int, request: object, data: bytes, answer: object, pending: Pending | None, started_ns: int
    ) -> int:
        """Record how long an entry took since `started_ns`, and return the current time."""
        audit = self.audit
        if audit is not None:
            try:
                if isinstance(answer, RpcError):
                    audit.applied(kind, request, answer)
                elif isinstance(request, KeyWrite) and request.stored:
                    audit.put(kind, request.key, request.lease)
                elif kind == kinds.PUT:
                    put = cast(pb.PutRequest, request)
                    audit.put(kind, put.key, put.lease)
                else:
                    audit.applied(kind, request, None)
            except Exception as error:
                audit.fail(error)
        ended_ns = self._loop.monotonic_ns()
        self._note(kind, request, data, answer, ended_ns - started_ns)
        if pending is not None:
            pending.done.runs(started_ns)
            pending.done.sends(ended_ns)
            self._stats.answered(kind, True, ended_ns - pending.arrived_ns)
            if ended_ns - pending.arrived_ns > TRACE_NS:
                self._slow.write(kind, request, answer, pending.arrived_ns, started_ns, ended_ns)
        return ended_ns

    def _note(self, kind: int, request: object, data: bytes, answer: object, took_ns: int) -> None:
        """Count an applied entry, and log it if it was slow or refused."""
        refused = isinstance(answer, RpcError)
        self._stats.applied(kind, not refused or answer is COMPACTED, took_ns)
        if refused or took_ns > self._slow.warning_ns:
            error = answer if isinstance(answer, RpcError) and answer is not COMPACTED else None
            self._slow.entry(kind, request, data, answer, error, took_ns)

    def _answer_of(self, kind: int, request: object) -> object:
        try:
            return self._execute(kind, request, True)
        except RpcError as error:
            # These are shared constants, which would otherwise collect a traceback each time they are raised.
            error.__traceback__ = None
            return error

    def answer(self) -> None:
        """Send the responses of the entries applied since the last call."""
        if not self._dones:
            return
        dones = self._dones
        answers = self._answers
        assert len(dones) == len(answers), "each client gets its own response"
        self._dones = []
        self._answers = []
        for place, done in enumerate(dones):
            answer = answers[place]
            if isinstance(answer, MessageBuilder):
                self._deliver(done, answer)
            elif answer is NO_SPACE:
                self.refuse_no_space(done)
            else:
                done.resolve(answer)

    def _compact(self, pending: Pending) -> object:
        """Compact for a client of this member. With `physical`, respond once the old revisions are deleted on disk."""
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

    def _apply_own(self, entry: Entry, data: bytes, pending: Pending, started_ns: int) -> int:
        """Apply an entry that this process proposed. Returns the time as `_apply_remote` does."""
        kind = pending.kind
        if self._auth.enabled or kind >= kinds.AUTH_FIRST:
            self.machine.info = pending.info
        if self.audit is not None:
            try:
                self.audit.begin(entry, pending.info.username, pending.origin, pending.unix_ms)
            except Exception as error:
                self.audit.fail(error)
        if kind == kinds.COMPACTION:
            answer = self._compact(pending)
        else:
            answer = self._answer_of(kind, pending.request)
            if self.machine.unfinished is not None:
                self._unfinished = _Unfinished(entry, kind, pending.request, pending, started_ns)
                return started_ns
            self._dones.append(pending.done)
            self._answers.append(answer)
        return self._executed(kind, pending.request, data, answer, pending, started_ns)

    def _apply_remote(self, entry: Entry, data: bytes, started_ns: int) -> int:
        """Apply an entry proposed by another member or before a restart. Its request has already been validated.

        Returns the time at which it finished, or `started_ns` if it is unfinished.
        """
        scanner, audit = self._scanner, self.audit
        write = scanner.scan(data)
        request: object = write
        if write is not None:
            kind, username, auth_revision = write.kind, scanner.username, scanner.auth_revision
            if audit is not None:
                try:
                    audit.begin(entry, username, audit.origins.of_header(scanner.origin), scanner.unix_ms)
                except Exception as bug:
                    audit.fail(bug)
        else:
            parsed = kinds.parse_entry(data, entry.index)
            kind, request, username, auth_revision = parsed.kind, parsed.request, parsed.username, parsed.auth_revision
            if audit is not None:
                try:
                    audit.begin_remote(entry, kind, username, parsed.header)
                except Exception as bug:
                    audit.fail(bug)
        if self._auth.enabled or kind >= kinds.AUTH_FIRST:
            self.machine.info = AuthInfo(username, auth_revision)
        answer: object = None
        try:
            self._execute(kind, request, False)
        except RpcError as error:
            error.__traceback__ = None
            answer = error
        if self.machine.unfinished is not None:
            self._unfinished = _Unfinished(entry, kind, request, None, started_ns)
            return started_ns
        return self._executed(kind, request, data, answer, None, started_ns)

    def _execute(self, kind: int, request: object, answer: bool) -> object:
        machine = self.machine
        if isinstance(request, KeyWrite):
            return machine.key_write(request, answer)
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
        self.membership.execute(kind, request, self.applied_index + 1)
        return b""

    def _revoke(self, request: pb.LeaseRevokeRequest) -> object:
        response = self.machine.lease_revoke(request)
        if self.machine.unfinished is None:
            self.on_revoked(request.ID)
        return response


class _Unfinished:
    """A partly applied entry. `pending` is its proposal, or None if this process did not propose it."""

    def __init__(self, entry: Entry, kind: int, request: object, pending: Pending | None, started_ns: int) -> None:
        self.entry = entry
        self.kind = kind
        self.request = request
        self.pending = pending
        self.started_ns = started_ns
