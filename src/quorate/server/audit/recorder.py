"""Turns applied entries and refused calls into lines of the audit log, and passes them to a `Sink` in batches.

Contract: a line has at most one key or range, so a transaction or a lease revocation gives several lines, numbered by
`part`. (index, part) therefore names a line on every member. After a restart, the lines that the file already has are
not made again.

Callers use `run`, or on the hot path pass an exception to `fail`. A bug then costs one entry's lines, and a gap line
takes their place. There is no backoff, because a client that can cause the bug could hide its next writes in it.

A member that joins may find the file of the member that it replaces, or one from before a restore. It records nothing
until it has reached the file's newest entry, and compares that entry. If its own first request comes earlier in the
Raft log, the file is of another history.
"""

from collections.abc import Callable
from typing import Final

from librt.strings import BytesWriter
from mypy_extensions import mypyc_attr

from quorate import errors
from quorate.auth.access import Access
from quorate.auth.store import AuthStore
from quorate.base.units import MILLISECOND
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.proto.audit_pb2 import AuditSearchRequest
from quorate.proto.raft_internal_pb2 import InternalAuthenticateRequest, RequestHeader
from quorate.raft.types import ConfChange, Entry
from quorate.server.audit import describe, lines
from quorate.server.audit.lines import Clock, Position, is_plain, key_field, lease_field, text_field
from quorate.server.audit.origin import Origin, Origins
from quorate.server.audit.rules import Rule, is_selected
from quorate.server.kv.writes import Change
from quorate.server.shared import entry as kinds
from quorate.server.shared.components import ServerComponents
from quorate.wire.rpc import ServerCall

FLUSH_NS: Final = 100 * MILLISECOND
BATCH_BYTES: Final = 256 << 10
ALL_PARTS: Final = 1 << 60
UNTRUSTED_MAX: Final = 1024  # a refused request's key or name is cut to this length, so that it cannot flush the log

_UNIX_MS_MAX: Final = 1 << 47
_PUT: Final = b',"method":"Put","op":"put","key":"'
_TXN_PUT: Final = b',"method":"Txn","op":"put","key":"'
_PUT_END: Final = b'","outcome":"ok"}\n'
_OK: Final = b',"outcome":"ok"'
_AUTOMATIC: Final = (kinds.LEASE_REVOKE, kinds.COMPACTION, kinds.ALARM, kinds.DOWNGRADE_INFO_SET)
_DENIALS: Final = (errors.PERMISSION_DENIED_ERROR, errors.USER_EMPTY, errors.INVALID_AUTH_TOKEN, errors.AUTH_FAILED)


class Batch:
    """`count` lines, about the revisions from `first_revision` up to `last`."""

    def __init__(self, data: bytes, count: int, first_revision: int, last: Position) -> None:
        self.data = data
        self.count = count
        self.first_revision = first_revision
        self.last = last


@mypyc_attr(allow_interpreted_subclasses=True)
class Sink:
    """Stores the lines. No method blocks or raises."""

    def write(self, batch: Batch) -> None:
        raise NotImplementedError

    def before_commit(self) -> None:
        """Try to store the batches so far before the database's next commit, after which no replay makes them again."""
        raise NotImplementedError

    def search(self, request: AuditSearchRequest, done: Callable[[object], None]) -> None:
        """Search all batches so far, and call `done` on the loop with an AuditSearchResponse or an RpcError."""
        raise NotImplementedError


class Recorder:
    """The audit log of one member. For each entry, the applier calls `begin`, maybe `progress`, and then `applied`."""

    def __init__(
        self,
        components: ServerComponents,
        auth: AuthStore,
        access: Access,
        position: Callable[[], Position],
        rules: list[Rule],
        sink: Sink,
    ) -> None:
        """`position` returns the last entry whose effects are in the state."""
        self.origins = Origins(components.loop, components.member_id)
        self.rules = rules
        self.sink = sink
        self.changes: list[Change] = []  # the state machine adds to this list
        self._loop = components.loop
        self._store = components.store
        self._raft_storage = components.raft_storage
        self._auth = auth
        self._access = access
        self._position = position
        self._buffer = BytesWriter()
        self._count = 0
        self._first_revision = 0  # of the buffered lines
        self._lost_revision = 0  # a bug has lost lines from this revision on, and no gap line says so yet
        self._timer_set = False
        self._recorded_index = 0  # the file has the lines up to this entry and part
        self._recorded_part = 0
        self._member_id = components.member_id
        own = components.cluster.member(components.member_id)
        unpublished = not components.first_peers and (own is None or not own.name)
        self._joining = unpublished or components.raft_storage.last_index() == 0
        self._inherited: Position | None = None  # the file's newest record, until this member can compare histories
        self._clock = Clock()
        # The current entry, or the last one.
        self._term = 0
        self._index = 0
        self._revision = components.store.current_rev
        self._before = self._revision  # the revision before the entry
        self._part = 0
        self._user = ""
        self._origin = self.origins.unknown
        self._unix_ms = 0
        self._failed = False  # the fields above may be those of another entry

    # -- Bugs

    def run[**P](self, call: Callable[P, None], *args: P.args, **kwargs: P.kwargs) -> None:
        """Call a method of the recorder, and confine a bug in it."""
        try:
            call(*args, **kwargs)
        except Exception as error:
            self.fail(error)

    def fail(self, error: Exception) -> None:
        """Report a bug, and record a gap instead of the rest of the current entry."""
        self._failed, self._clock = True, Clock()
        if self.origins.fail(error):
            self._record_gap()

    def _record_gap(self) -> None:
        self.changes.clear()
        self._lost_revision = self._lost_revision or min(self._before + 1, self._revision)
        try:
            self.flush()
        except Exception as error:
            self.origins.fail(error)
            if self._count:
                self._lost_revision = min(self._lost_revision, self._first_revision)
            self._buffer.truncate(0)
            self._count = 0

    # -- The log as a whole

    def start(self, last: Position | None, part: int) -> None:
        """Continue a file whose newest record is `part` of the entry `last`, or begin an empty one."""
        now = self._position()
        if last is not None and self._joining and last.index > now.index:
            self._inherited, self._recorded_index, self._recorded_part = last, last.index, part
        elif last is not None and not self._is_own(last):
            self._add(lines.event_line(self._now_ms(), now, lines.NEW_HISTORY))
        elif last is not None:
            self._recorded_index, self._recorded_part = last.index, part
            if last.revision < now.revision:
                self._add(lines.gap_line(self._now_ms(), last.revision + 1, now, lines.NOT_RECORDING))
        self._add(lines.event_line(self._now_ms(), now, lines.START, bool(self.rules)))

    def _is_own(self, last: Position) -> bool:
        """Return whether an entry belongs to this member's history. An entry is in the WAL before it is recorded."""
        storage = self._raft_storage
        if last.index > storage.last_index():
            return False
        if last.index < storage.first_index():
            return last.term <= storage.snapshot().term and last.revision <= self._store.current_rev
        return last.term in (0, storage.term(last.index))

    def _inherit(self, same_history: bool) -> None:
        """Continue the file that a joining member has found. A `new_history` line also covers the skipped entries."""
        self._inherited = None
        if not same_history:
            self._recorded_index = self._recorded_part = 0
            before = Position(self._term, self._index, self._store.current_rev)
            self._add(lines.event_line(self._now_ms(), before, lines.NEW_HISTORY, bool(self.rules)))

    def snapshot_installed(self) -> None:
        """Record that a snapshot has replaced entries, which this member therefore never applies."""
        now, last, first = self._position(), self._inherited, self._revision + 1
        self._term, self._index, self._revision = now.term, now.index, now.revision
        if last is not None:
            if now.index < last.index:
                return
            self._inherit(self._is_own(last))
            first = last.revision + 1
        if last is None or (self._recorded_index and first <= now.revision):
            self._add(lines.gap_line(self._now_ms(), first, now, "the member received them in a snapshot"))

    def stop(self) -> None:
        self._add(lines.event_line(self._now_ms(), self._position(), lines.STOP, bool(self.rules)))
        self.flush()

    def before_commit(self) -> None:
        self.flush()
        self.sink.before_commit()

    def flush(self) -> None:
        """Pass the buffered lines to the sink."""
        lost = self._lost_revision
        if self._count or lost:
            last = self._position()
            last.revision = max(last.revision, self._revision)  # includes an entry that is partly applied
            if self._count:
                self.sink.write(Batch(self._buffer.getvalue(), self._count, self._first_revision, last))
                self._buffer.truncate(0)
                self._count = 0
            if lost:
                self.sink.write(Batch(lines.gap_line(self._now_ms(), lost, last, lines.BUG), 1, lost, last))
                self._lost_revision = 0

    def _on_timer(self) -> None:
        self._timer_set = False
        self.run(self.flush)

    def _add(self, line: bytes) -> None:
        self._buffer.write(line)
        self._added()

    def _added(self) -> None:
        """Count a line that has been added to the buffer."""
        if self._count == 0:
            self._first_revision = self._revision
            if not self._timer_set:
                self._timer_set = True
                self._loop.later(FLUSH_NS, self._on_timer)
        self._count += 1
        if len(self._buffer) >= BATCH_BYTES:
            self.flush()

    def _now_ms(self) -> int:
        self.origins.update_time(self._loop.monotonic_ns())
        return self.origins.unix_ms

    # -- Entries

    def begin(self, entry: Entry, user: str, origin: Origin | None, unix_ms: int) -> None:
        """Note who proposed the entry that is applied next, and when."""
        last = self._inherited
        if last is not None:
            if entry.index > last.index:
                self._inherit(self._is_own(last) and last.revision == self._store.current_rev)
            elif origin is not None and origin.member == self._member_id:
                self._inherit(False)
        self._term = entry.term
        self._index = entry.index
        self._before = self._store.current_rev
        self._part = 0
        self._user = user
        self._origin = self.origins.unknown if origin is None else origin
        self._unix_ms = unix_ms if 0 < unix_ms < _UNIX_MS_MAX else self._now_ms()
        self._failed = False

    def begin_remote(self, entry: Entry, kind: int, user: str, header: RequestHeader | None) -> None:
        """Like `begin`, for an entry that this process did not propose."""
        if header is None:
            self.begin(entry, user, None, 0)
        else:
            self.begin(entry, user, self.origins.of_header(header.quorate_origin), header.quorate_unix_ms)
        if user == "root" and not self._origin.member and kind in _AUTOMATIC:
            self._user = ""  # a member makes these requests as root, so this does not show that root did it

    def put(self, kind: int, key: bytes, lease: int) -> None:
        """Record a successful Put or Txn whose only change is this put. It is faster than `applied`."""
        method = "Put" if kind == kinds.PUT else "Txn"
        self._revision = self._store.current_rev
        if self._failed:
            self._record_gap()
            return
        if self._index <= self._recorded_index:
            return
        if self.rules and not self._is_wanted(method, key, b""):
            return
        if not is_plain(key):
            self._add(self._head() + _fields(method, Change(key, b"", lease, -1), True) + _OK + lines.END)
            return
        end = b'"' + lease_field(lease) + _OK + lines.END if lease else _PUT_END
        buffer = self._buffer
        buffer.write(self._head())
        buffer.write(_PUT if kind == kinds.PUT else _TXN_PUT)
        buffer.write(key)
        buffer.write(end)
        self._added()

    def progress(self, kind: int, request: object) -> None:
        """Record the changes so far of an entry that is applied in chunks, and that will make a new revision."""
        self._revision = self._before + 1
        if self._failed:
            self.changes.clear()
        else:
            self._record_changes(self._method(kind, request), _OK)

    def applied(self, kind: int, request: object, refusal: RpcError | None) -> None:
        """Record an entry that has been executed or refused."""
        self._revision = self._store.current_rev
        if self._failed:
            self._record_gap()
        else:
            self._record(kind, request, refusal)

    def _record(self, kind: int, request: object, error: RpcError | None) -> None:
        method = self._method(kind, request)
        if not method:
            return
        # A write that exceeds the quota is executed, although its client gets an error.
        ran = error is None or self._revision > self._before
        outcome = _outcome(error, ran)
        if kind == kinds.PUT or not ran:
            self.changes[:] = describe.attempts_of(request)
        if self.changes or self._part:
            self._record_changes(method, outcome, ran)
        elif kind != kinds.TXN:
            if isinstance(request, InternalAuthenticateRequest):
                self._user = request.name
            fields = lease_field(describe.lease_of(request)) + _target(describe.target_of(kind, request), ran)
            self._record_keyless(method, fields + outcome)

    def _method(self, kind: int, request: object) -> str:
        if kind == kinds.TXN:
            return "Txn"
        if kind == kinds.LEASE_REVOKE and self._origin.internal:
            return describe.LEASE_EXPIRE
        if kind == kinds.LEASE_REVOKE and not self._origin.member:
            return describe.LEASE_END
        return describe.method_of(kind, request)

    def _record_changes(self, method: str, outcome: bytes, ran: bool = True) -> None:
        head = self._head()
        for change in self.changes:
            if self._is_wanted(method, change.key, change.end):
                part = b',"part":%d' % self._part if self._part else b""
                self._add(b"".join([head, part, _fields(method, change, ran), outcome, lines.END]))
            self._part += 1
        self.changes.clear()

    def _record_keyless(self, method: str, fields: bytes) -> None:
        if self._is_wanted(method, b"", b""):
            self._add(self._head() + text_field("method", method) + fields + lines.END)

    def _is_wanted(self, method: str, key: bytes, end: bytes) -> bool:
        if self._index <= self._recorded_index and (
            self._index < self._recorded_index or self._part <= self._recorded_part
        ):
            return False
        user = "" if self._origin.internal else self._user
        return not self.rules or is_selected(self.rules, method, user, self._origin.cert, key, end)

    def _head(self) -> bytes:
        position = b',"term":%d,"index":%d,"revision":%d' % (self._term, self._index, self._revision)
        return self._clock.stamp(self._unix_ms) + self._origin.who(self._user) + position

    def conf_change(self, entry: Entry, change: ConfChange, error: RpcError | None) -> None:
        """Record an applied configuration change. Its entry has no header, so the caller is not known."""
        self.begin(entry, "", None, 0)
        method, target = describe.describe_change(change)
        self._record_keyless(method, text_field("target", target) + _outcome(error, error is None))

    # -- Calls that only this member knows of

    def refused(self, done: Completion, kind: int, request: object, error: RpcError) -> None:
        """Record a request that was refused before it reached the Raft log."""
        method = describe.method_of(kind, request)
        attempts = describe.attempts_of(request)
        for change in attempts:
            fields = _fields(method, change, False) + _outcome(error, False)
            self._record_local(self.origins.of_call(done), self._user_of(done), method, change, fields)
        if method and not attempts:
            self.call(done, method, describe.target_of(kind, request), error)

    def refused_call(self, done: Completion, request: object, error: RpcError) -> None:
        """Record a call that lacks a user or the root role, if its method is one that is recorded."""
        method = done.path.decode().rpartition("/")[2] if isinstance(done, ServerCall) else ""
        if method in describe.METHODS:
            self.call(done, method, describe.target_of_call(method, request), error)

    def failed_login(self, done: Completion, name: str, error: RpcError) -> None:
        self._record_login(self.origins.of_call(done), name, _outcome(error, False))

    def repeated_logins(self, name: str, client: str, cert: str | None, count: int) -> None:
        """Record in one line that `count` logins repeated a wrong password. The last one came from `client`."""
        origin = Origin(self._member_id, client, cert, False)
        self._record_login(origin, name, _outcome(errors.AUTH_FAILED, False) + b',"count":%d' % count)

    def _record_login(self, origin: Origin, name: str, outcome: bytes) -> None:
        cut = b',"truncated":true' if len(name) > UNTRUSTED_MAX else b""
        fields = text_field("method", "Authenticate") + cut + outcome
        self._record_local(origin, name[:UNTRUSTED_MAX], "Authenticate", None, fields)

    def call(self, done: Completion, method: str, target: str, error: RpcError | None) -> None:
        """Record the outcome of a call without a key."""
        fields = text_field("method", method) + _target(target, error is None) + _outcome(error, error is None)
        self._record_local(self.origins.of_call(done), self._user_of(done), method, None, fields)

    def _user_of(self, done: Completion) -> str:
        user = self._access.authenticated_user(done) if self._auth.enabled else None
        return "" if user is None or isinstance(user, RpcError) else user.username

    def _record_local(self, origin: Origin, user: str, method: str, change: Change | None, fields: bytes) -> None:
        key, end = (b"", b"") if change is None else (change.key, change.end)
        if is_selected(self.rules, method, user, origin.cert, key, end):
            self._add(lines.local_line(self._now_ms(), origin.who(user), self._position(), fields))


def _fields(method: str, change: Change, ran: bool) -> bytes:
    """Encode the method and one operation."""
    key, end, rest = change.key, change.end, lease_field(change.lease)
    if not ran and max(len(key), len(end)) > UNTRUSTED_MAX:
        key, end, rest = key[:UNTRUSTED_MAX], end[:UNTRUSTED_MAX], rest + b',"truncated":true'
    if ran and change.deleted >= 0:
        rest += b',"deleted":%d' % change.deleted
    op = b'","op":"put"' if change.deleted < 0 else b'","op":"delete"'
    span = key_field("key", key) + key_field("range_end", end) if end else key_field("key", key)
    return b"".join([b',"method":"', method.encode(), op, span, rest])


def _target(target: str, ran: bool) -> bytes:
    if ran or len(target) <= UNTRUSTED_MAX:
        return text_field("target", target)
    return text_field("target", target[:UNTRUSTED_MAX]) + b',"truncated":true'


def _outcome(error: RpcError | None, ran: bool) -> bytes:
    if error is None:
        return _OK
    outcome = lines.OK if ran else lines.DENIED if error in _DENIALS else lines.FAILED
    return text_field("outcome", outcome) + text_field("error", error.text)
