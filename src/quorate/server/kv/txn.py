"""Executes transactions in three passes: compare, check, execute.

The passes make a transaction atomic and identical on every member. etcd issues 14110, 18667 and 18799 show what happens
without them.

1. `Planning` evaluates all compares, including those of nested transactions in the taken branches, against the state
before the transaction. The result is the list of operations to execute.
2. `Check` validates those operations in order. A range may ask for an unavailable revision, and a put may need a lease
or a previous value. The first failure fails the whole transaction. Every member runs this pass, even a member that has
no client to respond to and so skips the ranges in pass 3.
3. `Execution` cannot fail.

Each pass can run in chunks. Nothing here is recursive, because entries from upstream etcd can nest transactions 4,999
levels deep. Repeated fields are sliced into lists first: iterating over the field itself ends with an exception, which
costs more than the compares of a short transaction.

Source: etcd server/etcdserver/txn/txn.go.
"""

from typing import Final

from quorate.base.protowire import message_field, varint_field
from quorate.errors import COMPACTED, FUTURE_REV, KEY_NOT_FOUND, LEASE_NOT_FOUND, RpcError
from quorate.lease.lessor import Lessor
from quorate.mvcc.index_cursor import BYTES_A_RECORD, IndexCursor
from quorate.mvcc.prefetcher import Prefetcher
from quorate.mvcc.record import key_value_fields
from quorate.mvcc.store import Deletion, Store, WriteTxn
from quorate.proto.rpc_pb2 import Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest
from quorate.sched.thresholds import thresholds
from quorate.server.kv.deleted_keys import DeletedKeys
from quorate.server.kv.range_scan import RangeScan
from quorate.server.kv.ranges import run_range
from quorate.server.kv.writes import Change, Write
from quorate.server.shared.encode import kvs_fields, put_fields, range_end_fields, revision_header

_EQUAL: Final = 0
_GREATER: Final = 1
_LESS: Final = 2
_NOT_EQUAL: Final = 3

_VERSION: Final = 0
_CREATE: Final = 1
_MOD: Final = 2
_VALUE: Final = 3
_LEASE: Final = 4

# Kinds of operation. Integers are faster to compare than field names.
_OP_EMPTY: Final = 0
_OP_RANGE: Final = 1
_OP_PUT: Final = 2
_OP_DELETE: Final = 3
_OP_TXN: Final = 4
_OP_END: Final = 5  # of a nested transaction

# Whether a compare is true.
_FAILS: Final = 0
_HOLDS: Final = 1
_UNKNOWN: Final = 2  # not decided yet

_RECORD_BYTES: Final = 256  # this many bytes of a response or a put cost about as much as changing one key

_ABSENT: Final = (b"", 0, 0, 0, b"", 0)


def is_read_only(request: TxnRequest) -> bool:
    """Return whether every operation of both branches is a range, so that no Raft entry is needed."""
    return _only_ranges(request.success[:]) and _only_ranges(request.failure[:])


def _only_ranges(ops: list[RequestOp]) -> bool:
    return all(op.HasField("request_range") for op in ops)


def is_serializable(request: TxnRequest) -> bool:
    """Return whether every operation is a serializable range. Also true if there are no operations."""
    ops = request.success[:] + request.failure[:]
    return all(op.HasField("request_range") and op.request_range.serializable for op in ops)


class Steps:
    """The operations of the branches that a transaction takes, in order, with their kinds.

    The operations of a nested transaction lie between its _OP_TXN and its _OP_END.
    """

    def __init__(self) -> None:
        self.kinds: list[int] = []
        self.ops: list[RequestOp] = []
        self.succeeded: list[bool] = []  # whether the compares held: of the transaction, then of each _OP_TXN


class Planning:
    """Pass 1, for a writing or read-only transaction. `steps` is complete when `step` returns 0."""

    def __init__(self, store: Store, request: TxnRequest, writing: bool) -> None:
        self.steps = Steps()
        self.rev = store.current_rev  # of the state that is compared
        self.paused = False
        self._store = store
        self._writing = writing
        self._branch: list[RequestOp] = []
        self._place = 0
        self._around: list[tuple[list[RequestOp], int]] = []  # enclosing branches, and where each continues
        self._request: TxnRequest | None = request  # the transaction whose compares are being evaluated
        self._compares = request.compare[:]
        self._compared = 0
        self._cursor: IndexCursor | None = None  # for range compares; once it exists, all compares use it
        self._reading = False
        self._empty = False

    def step(self, limit: int) -> int:
        """Process about `limit` keys or operations. Return 0 when done, otherwise a positive number."""
        while True:
            request = self._request
            if request is not None:
                limit = self._take_branch(request, limit)
                if limit <= 0 and self._request is not None:
                    return 1 + len(self._compares) - self._compared
            elif self._place < len(self._branch):
                if limit <= 0:
                    return 1
                limit -= 1
                self._take_op()
            elif self._around:
                self._branch, self._place = self._around.pop()
                self.steps.kinds.append(_OP_END)
                self.steps.ops.append(self._branch[self._place - 1])
            else:
                return 0

    def pause(self) -> None:
        """Pin the compared revision while other writes continue. The caller must call `close` later."""
        self.paused = True
        if self._cursor is None:
            self._cursor = IndexCursor(self._store, b"", b"", 0)
        self._cursor.pause()

    def prefetcher(self) -> Prefetcher | None:
        return None if self._cursor is None else self._cursor.prefetcher

    def check(self) -> None:
        """Raise COMPACTED if the pinned revision has been compacted."""
        if self._cursor is not None:
            self._cursor.check()

    def close(self) -> None:
        if self._cursor is not None:
            self._cursor.close()

    def _take_op(self) -> None:
        op = self._branch[self._place]
        self._place += 1
        kind = _kind(op)
        self.steps.kinds.append(kind)
        self.steps.ops.append(op)
        if kind == _OP_TXN:
            self._around.append((self._branch, self._place))
            self._request = op.request_txn
            self._compares = op.request_txn.compare[:]
            self._compared = 0

    def _take_branch(self, request: TxnRequest, limit: int) -> int:
        """Evaluate compares until the branch is decided or the limit is used up. Return the remaining limit."""
        outcome = _HOLDS
        while outcome == _HOLDS and self._compared < len(self._compares):
            if limit <= 0:
                return 0
            compare = self._compares[self._compared]
            if compare.range_end or self._cursor is not None:
                outcome, limit = self._compare_range(compare, limit)
                if outcome == _UNKNOWN:
                    return 0
            else:
                found = self._store.range(compare.key, b"", 0, 1, False).kvs
                limit -= 1 + (len(found[0]) // BYTES_A_RECORD if found else 0)
                outcome = _holds(compare, found) if found else _holds_of_none(compare)
            self._compared += 1
        self.steps.succeeded.append(outcome == _HOLDS)
        self._branch = (request.success if outcome == _HOLDS else request.failure)[:]
        self._place = 0
        self._request = None
        return limit

    def _compare_range(self, compare: Compare, limit: int) -> tuple[int, int]:
        """Continue a range compare. Return the outcome and the remaining limit."""
        cursor = self._cursor
        if cursor is None:
            cursor = self._cursor = IndexCursor(self._store, compare.key, compare.range_end, 0, self.rev, self._writing)
        elif not self._reading:
            cursor.go_to(compare.key, compare.range_end)
        if not self._reading:
            self._store.counts.ranges += 1
            self._reading = self._empty = True
        outcome = _HOLDS
        while outcome == _HOLDS and not cursor.finished:
            if limit <= 0:
                return _UNKNOWN, 0
            records = cursor.step(min(limit, thresholds().range_rows))
            if cursor.prefetcher.stalls:
                return _UNKNOWN, 0
            limit -= min(limit, thresholds().range_rows)
            if records:
                self._empty = False
                outcome = _holds(compare, records)
        self._reading = False
        return _holds_of_none(compare) if self._empty else outcome, limit


def _kind(op: RequestOp) -> int:
    if op.HasField("request_put"):
        return _OP_PUT
    if op.HasField("request_range"):
        return _OP_RANGE
    if op.HasField("request_delete_range"):
        return _OP_DELETE
    if op.HasField("request_txn"):
        return _OP_TXN
    return _OP_EMPTY


def _holds(compare: Compare, records: list[bytes]) -> int:
    """Return whether a compare holds for every record."""
    for record in records:
        if not _holds_of(compare, key_value_fields(record)):
            return _FAILS
    return _HOLDS


def _holds_of_none(compare: Compare) -> int:
    """Evaluate a compare that matches no key, as if on a key that was never written.

    A compare on the value of a missing key always fails, even with NOT_EQUAL.
    """
    return _HOLDS if int(compare.target) != _VALUE and _holds_of(compare, _ABSENT) else _FAILS


def _holds_of(compare: Compare, fields: tuple[bytes, int, int, int, bytes, int]) -> bool:
    _, create, mod, version, value, lease = fields
    # An unset field of the union reads as zero or empty, as in etcd if the field does not match the target.
    target = int(compare.target)
    if target == _MOD:
        order = _order(mod, compare.mod_revision)
    elif target == _CREATE:
        order = _order(create, compare.create_revision)
    elif target == _VERSION:
        order = _order(version, compare.version)
    elif target == _VALUE:
        wanted = compare.value
        order = 0 if value == wanted else 1 if value > wanted else -1
    elif target == _LEASE:
        order = _order(lease, compare.lease)
    else:
        order = 0
    result = int(compare.result)
    if result == _EQUAL:
        return order == 0
    if result == _GREATER:
        return order > 0
    if result == _LESS:
        return order < 0
    return result != _NOT_EQUAL or order != 0


def _order(left: int, right: int) -> int:
    return 0 if left == right else 1 if left > right else -1


class Check:
    """Pass 2: validates the taken operations. Call `step` until it returns 0.

    Operations are checked against the state before the transaction, with one exception. A put that reuses the previous
    value or lease fails if an earlier operation deletes its key. Upstream etcd misses this case, and all its members
    crash. This class therefore tracks deletions and the puts after them.
    """

    def __init__(self, store: Store, lessor: Lessor) -> None:
        self._store = store
        self._lessor = lessor
        self._deleted: DeletedKeys | None = None  # created at the first deletion
        self._at = 0

    def step(self, steps: Steps, limit: int) -> int:
        """Check the next operations and return how many are left. Raises the error of the first invalid one."""
        first = self._at
        self._at = min(first + limit, len(steps.kinds))
        for index in range(first, self._at):
            kind = steps.kinds[index]
            error: RpcError | None = None
            if kind == _OP_PUT:
                error = self._of_put(steps.ops[index].request_put)
            elif kind == _OP_RANGE:
                error = _check_range(self._store, steps.ops[index].request_range)
            elif kind == _OP_DELETE:
                deletion = steps.ops[index].request_delete_range
                if self._deleted is None:
                    self._deleted = DeletedKeys()
                self._deleted.delete(deletion.key, deletion.range_end)
            if error is not None:
                raise error
        return len(steps.kinds) - self._at

    def _of_put(self, request: PutRequest) -> RpcError | None:
        lease = request.lease
        if lease != 0 and not self._lessor.exists(lease):
            return LEASE_NOT_FOUND
        if (request.ignore_value or request.ignore_lease) and not self._exists(request.key):
            return KEY_NOT_FOUND
        if self._deleted is not None:
            self._deleted.put(request.key)
        return None

    def _exists(self, key: bytes) -> bool:
        if self._deleted is not None and key in self._deleted:
            return False
        return self._store.range(key, b"", 0, 1, True).count > 0


def _check_range(store: Store, request: RangeRequest) -> RpcError | None:
    rev = request.revision
    if rev == 0:
        return None
    if rev > store.current_rev:
        return FUTURE_REV
    if rev < store.compact_rev:
        return COMPACTED
    return None


def put_in(txn: WriteTxn, request: PutRequest) -> bytes | None:
    """Execute a put, and return the previous KeyValue if it was requested. Raises KEY_NOT_FOUND."""
    key = request.key
    value = request.value
    lease = request.lease
    want_prev = request.prev_kv
    if request.ignore_value or request.ignore_lease:
        found = txn.range(key, b"", 0, 1, False)
        if not found.kvs:
            raise KEY_NOT_FOUND
        _, _, _, _, value_before, lease_before = key_value_fields(found.kvs[0])
        if request.ignore_value:
            value = value_before
        if request.ignore_lease:
            lease = lease_before
    return txn.put(key, value, lease, want_prev)


class Execution(Write):
    """All three passes of a writing transaction. If `answer` is False, no response is built."""

    def __init__(
        self, store: Store, lessor: Lessor, txn: WriteTxn, request: TxnRequest, answer: bool, response_max: int
    ) -> None:
        super().__init__(response_max)
        self._store = store
        self._txn = txn
        self._answer = answer
        self._before = txn.rev  # the revision before the transaction; its own writes are at the next one
        self._planning: Planning | None = Planning(store, request, True)
        self._steps = self._planning.steps
        self._check: Check | None = Check(store, lessor)
        self._at = 0  # the next step
        self._deletion: Deletion | None = None  # set while that step is a partly executed deletion
        self._scan: RangeScan | None = None  # set while that step is a partly read range
        self._nested = 0

    def step(self, limit: int) -> int:
        """Compare and check, which may raise an RpcError, then execute. Return how many steps are left."""
        if self._planning is not None:
            if self._planning.step(limit):
                return 1
            self._planning = None
        if self._check is not None:
            if self._check.step(self._steps, limit):
                return 1
            self._check = None
            if self._answer and self._steps.succeeded[0]:
                self.response.add(b"\x10\x01")
        kinds = self._steps.kinds
        while self._at < len(kinds) and limit > 0:
            limit = self._execute(kinds[self._at], self._steps.ops[self._at], limit)
            if self._deletion is None and self._scan is None:
                self._at += 1
        return len(kinds) - self._at

    def _execute(self, kind: int, op: RequestOp, limit: int) -> int:
        """Execute an operation, or a chunk of it. Return the remaining limit."""
        if kind == _OP_PUT:
            before = self._txn.size
            put = op.request_put
            prev = put_in(self._txn, put)
            if self.changes is not None:
                self.changes.append(Change(put.key, b"", put.lease, -1))
            if self._answer:
                self._respond(message_field(2, revision_header(self._before + 1) + put_fields(prev)))
            return limit - 1 - (self._txn.size - before) // _RECORD_BYTES
        if kind == _OP_DELETE:
            return self._delete(op.request_delete_range, limit)
        if not self._answer:
            return limit
        response = self.response
        if kind == _OP_RANGE:
            return self._range(op.request_range, limit)
        if kind == _OP_TXN:
            self._nested += 1
            response.begin(3)
            response.begin(4)
            response.add(b"\n\x00\x10\x01" if self._steps.succeeded[self._nested] else b"\n\x00")
        elif kind == _OP_END:
            response.end()
            response.end()
        else:
            self._respond(b"")
        return limit

    def _respond(self, body: bytes) -> None:
        self.response.add(message_field(3, body))

    def _range(self, request: RangeRequest, limit: int) -> int:
        """Read a part of a range."""
        response = self.response
        if not request.range_end:
            before = self._txn.size
            found = run_range(self._txn, request)
            self._respond(message_field(1, revision_header(found.rev) + found.fields))
            read = self._txn.size - before
            return limit - 1 - max(len(found.fields) // _RECORD_BYTES, read // BYTES_A_RECORD)
        scan = self._scan
        if scan is None:
            rows = min(limit, thresholds().range_rows)
            self._scan = scan = RangeScan(self._store, request, rows, self._txn.count_cursor_read(), True)
            response.begin(3)
            response.begin(1)
            response.add(revision_header(scan.rev))
        while not scan.finished:
            if limit <= 0:
                return 0
            worked = scan.work()
            records = scan.step()
            if scan.prefetcher.stalls:
                return 0
            fields = kvs_fields(records)
            response.add(fields)
            limit -= 1 + max(len(records), len(fields) // _RECORD_BYTES, scan.work() - worked)
        response.add(range_end_fields(scan.more, scan.count))
        response.end()
        response.end()
        self._scan = None
        return limit

    def _delete(self, request: DeleteRangeRequest, limit: int) -> int:
        """Delete `limit` keys at most."""
        deletion = self._deletion
        if deletion is None:
            deletion = self._txn.deletion(request.key, request.range_end, request.prev_kv and self._answer)
            if self.changes is not None:
                self.changes.append(Change(request.key, request.range_end, 0, deletion.count))
            if self._answer:
                changes = self._txn.changed or deletion.count > 0
                self.response.begin(3)
                self.response.begin(3)
                self.response.add(revision_header(self._before + 1 if changes else self._before))
                self.response.add(varint_field(2, deletion.count))
        if self.delete(deletion, limit):
            self._deletion = deletion
            return 0
        self._deletion = None
        if self._answer:
            self.response.end()
            self.response.end()
        return limit - 1 - deletion.count
