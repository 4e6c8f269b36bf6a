"""Validation of KV requests: what etcd refuses before it reads any key, in the same order and with the same errors.

Contract: the result depends only on the parsed request and the member's limits. `check_*` return the error or None. A
transaction is walked once for all checks, because accessing a nested message is slow. The walk is O(n log n) in the
number of operations, per nesting level.

Most requests never reach this module. `api.kv` first offers their bytes to the scanners in `server.kv.key_read` and
`server.kv.key_write`, which accept plain gets, plain puts and Kubernetes' transactions. If a new check can refuse one
of those, the shortcut in `api.kv` must return False for it, so that the request comes here.

Source: etcd's server/etcdserver/api/v3rpc/key.go.
"""

from collections.abc import Sequence
from typing import Final

from quorate import errors
from quorate.base.protowire import BYTES, FieldScanner
from quorate.errors import UNIMPLEMENTED, RpcError
from quorate.mvcc.select import ASCEND, KEY, NONE
from quorate.proto.rpc_pb2 import PutRequest, RangeRequest, RequestOp, TxnRequest
from quorate.sched.limit_table import TXN_DEPTH, TXN_OPERATIONS, Limit
from quorate.sched.limits import MAX_TXN_LEVELS, OPERATIONS_PER_TXN_OP, TXN_OPERATIONS_MAX
from quorate.server.kv.deleted_keys import KeyRanges
from quorate.server.kv.ranges import is_filtered
from quorate.server.shared.config import ServerConfig

_SORT_ORDERS: Final = 3
_SORT_TARGETS: Final = 5
_BRANCHES: Final = (TxnRequest.SUCCESS_FIELD_NUMBER, TxnRequest.FAILURE_FIELD_NUMBER)
_NESTED: Final = RequestOp.REQUEST_TXN_FIELD_NUMBER
_DISCARD_LEVELS: Final = 16  # DiscardUnknownFields silently stops at 64 messages, and a level is two

# etcd's client does not define these two, so they are not in `quorate.errors`.
NO_STREAM_SORTED: Final = RpcError(UNIMPLEMENTED, "RangeStream does not support custom sort orders")
NO_STREAM_FILTERED: Final = RpcError(UNIMPLEMENTED, "RangeStream does not support revision filters")


class Validator:
    """Validates requests against a member's configured limits."""

    def __init__(self, config: ServerConfig) -> None:
        self._max_txn_ops = config.max_txn_ops
        self._operations_max = max(TXN_OPERATIONS_MAX, OPERATIONS_PER_TXN_OP * config.max_txn_ops)

    def check_range(self, request: RangeRequest) -> RpcError | None:
        if not request.key:
            return errors.EMPTY_KEY
        if not (0 <= request.sort_order < _SORT_ORDERS and 0 <= request.sort_target < _SORT_TARGETS):
            return errors.INVALID_SORT_OPTION
        return None

    def check_range_stream(self, request: RangeRequest) -> RpcError | None:
        """Validate a RangeStream request. As in etcd, a sort target without a sort order is accepted."""
        error = self.check_range(request)
        if error is not None:
            return error
        if request.sort_order != NONE and (request.sort_target != KEY or request.sort_order != ASCEND):
            return NO_STREAM_SORTED
        return NO_STREAM_FILTERED if is_filtered(request) else None

    def check_put(self, request: PutRequest) -> RpcError | None:
        if not request.key:
            return errors.EMPTY_KEY
        if request.ignore_value and request.value:
            return errors.VALUE_PROVIDED
        if request.ignore_lease and request.lease:
            return errors.LEASE_PROVIDED
        return None

    def has_too_many_operations(self, raw: bytes) -> bool:
        """Return, without parsing, whether a transaction exceeds the limit on operations over all levels.

        Parsing a million operations would block the loop, and this scan stops at the limit. Each operation counts as
        two fields, one in the transaction and one in the operation. Unknown fields count too.
        """
        left = 2 * self._operations_max
        rest = [FieldScanner(raw)]  # alternating transactions and operations, the innermost last
        try:
            while rest:
                fields = rest[-1]
                if not fields.next():
                    rest.pop()
                    continue
                left -= 1
                if left < 0:
                    return True
                nests = fields.number in _BRANCHES if len(rest) % 2 else fields.number == _NESTED
                if nests and fields.wire == BYTES:
                    rest.append(FieldScanner(raw, fields.start, fields.end))
        except ValueError:
            pass  # the parser's error comes next
        return False

    def examine_txn(self, request: TxnRequest) -> TxnCheck:
        """Validate a whole transaction in one walk. A nested one may use the operations that its parents leave unused.

        Nesting is limited to MAX_TXN_LEVELS, because every member must be able to decode the entry. Each operation
        blocks the loop for some microseconds, so all levels together are limited too.

        Only one branch of a nested transaction runs, so both may put the same key. As in etcd, a nested put conflicts
        with the deletes of the enclosing levels and of earlier nested transactions.

        This also removes unknown fields from the levels that `api.check` does not reach, and then sets `is_deep`.
        """
        check = TxnCheck()
        check.left = self._operations_max
        self._examine(request, self._max_txn_ops, MAX_TXN_LEVELS, check)
        return check

    def _examine(self, request: TxnRequest, max_ops: int, levels: int, check: TxnCheck) -> _Txn:
        compares, success, failure = request.compare[:], request.success[:], request.failure[:]
        ops = max(len(compares), len(success), len(failure))
        check.left -= len(compares) + len(success) + len(failure)
        if ops > max_ops or levels == 0 or check.left < 0:
            check.error = errors.TOO_MANY_OPS
            if ops <= max_ops:
                check.exceeded = TXN_DEPTH if levels == 0 else TXN_OPERATIONS
            return _NO_TXN
        if levels < MAX_TXN_LEVELS and (MAX_TXN_LEVELS - levels) % _DISCARD_LEVELS == 0:
            request.DiscardUnknownFields()
            check.is_deep = True
        for compare in compares:
            if not compare.key:
                check.error = errors.EMPTY_KEY
                return _NO_TXN
        rest = max_ops - ops
        taken = self._examine_branch(success, rest, levels - 1, check) if success else _NOTHING
        if check.error is not None:
            return _NO_TXN
        return _Txn(taken, self._examine_branch(failure, rest, levels - 1, check) if failure else _NOTHING)

    def _examine_branch(self, ops: Sequence[RequestOp], max_ops: int, levels: int, check: TxnCheck) -> _Branch:
        branch = _Branch()
        puts: list[bytes] = []
        nested: list[_Txn] = []
        for op in ops:
            kind = op.WhichOneof("request")
            error: RpcError | None = None
            if kind == "request_put":
                put = op.request_put
                error = self.check_put(put)
                puts.append(put.key)
            elif kind == "request_range":
                error = self.check_range(op.request_range)
            elif kind == "request_delete_range":
                delete = op.request_delete_range
                key = delete.key
                error = None if key else errors.EMPTY_KEY
                branch.deletes.add(key, delete.range_end)
            elif kind == "request_txn":
                nested.append(self._examine(op.request_txn, max_ops, levels, check))
            else:
                error = errors.KEY_NOT_FOUND
            if error is not None:
                check.error = error
            if check.error is not None:
                return _NOTHING
        for txn in nested:
            _join(branch, txn, check)
        for key in puts:
            if key in branch.puts or branch.deletes.touch(key):
                check.duplicate = True
            branch.puts.add(key)
        return branch


class _Deletes:
    """The keys that some deletes touch."""

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self.ranges = KeyRanges()

    def add(self, key: bytes, end: bytes) -> None:
        """Add a delete. As in etcd, a range whose end is not after its key is ignored, even the open end "\\0"."""
        if not end:
            self.keys.add(key)
        elif end > key:
            self.ranges.add(key, end)

    def absorb(self, other: _Deletes) -> None:
        self.keys |= other.keys
        for index, start in enumerate(other.ranges.starts):
            self.ranges.add(start, other.ranges.ends[index])

    def touch(self, key: bytes) -> bool:
        """Return whether one of the deletes touches the key."""
        return key in self.keys or key in self.ranges


class TxnCheck:
    """The result of validating a transaction."""

    def __init__(self) -> None:
        self.error: RpcError | None = None  # the first structural error
        self.exceeded: Limit | None = None  # the limit that caused it, if etcd lacks that
        self.left = 0  # operations and compares that are still allowed
        self.duplicate = False  # a key is put twice, or put and deleted; valid only if there is no error
        self.is_deep = False  # the request may have lost unknown fields, which its received bytes still have


class _Branch:
    """The keys that one branch touches, nested ones included."""

    def __init__(self) -> None:
        self.puts: set[bytes] = set()
        self.deletes = _Deletes()


class _Txn:
    """Both branches of one transaction."""

    def __init__(self, success: _Branch, failure: _Branch) -> None:
        self.success = success
        self.failure = failure


_NOTHING: Final = _Branch()
_NO_TXN: Final = _Txn(_NOTHING, _NOTHING)


def _join(branch: _Branch, txn: _Txn, check: TxnCheck) -> None:
    """Add the keys of a nested transaction to the branch that it is in."""
    success, failure = txn.success, txn.failure
    for key in success.puts:
        if key in branch.puts or branch.deletes.touch(key):
            check.duplicate = True
    for key in failure.puts:
        if (key in branch.puts and key not in success.puts) or branch.deletes.touch(key):
            check.duplicate = True
    branch.puts |= success.puts
    branch.puts |= failure.puts
    branch.deletes.absorb(success.deletes)
    branch.deletes.absorb(failure.deletes)
