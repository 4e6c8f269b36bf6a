"""Keys and transactions."""

from collections.abc import Iterator, Sequence
from typing import Any, Literal, TypedDict, Unpack, overload

from quorate.client.ops import ORDERS, TARGETS
from quorate.client.ranges import Data, as_bytes, deleted_span, span
from quorate.compat.etcd3 import transactions
from quorate.compat.etcd3.base import BaseClient
from quorate.compat.etcd3.leases import Lease
from quorate.compat.etcd3.transactions import BaseCompare, Op
from quorate.compat.etcd3.utils import lease_to_id
from quorate.proto import kv_pb2
from quorate.proto import rpc_pb2 as pb

Found = tuple[bytes, "KVMetadata"]


class RangeOptions(TypedDict, total=False):
    """The options of a range read."""

    limit: int | None
    revision: int | None
    sort_order: str | None
    sort_target: str | None
    serializable: bool
    keys_only: bool
    count_only: bool | None
    min_mod_revision: int | None
    max_mod_revision: int | None
    min_create_revision: int | None
    max_create_revision: int | None


class Transactions:
    """The builders of a transaction, available as `client.transactions`.

    The comparisons are `value`, `version`, `create` and `mod`. The operations are `put`, `get`, `delete` and `txn`.
    """

    def __init__(self) -> None:
        self.value = transactions.Value
        self.version = transactions.Version
        self.create = transactions.Create
        self.mod = transactions.Mod
        self.put = transactions.Put
        self.get = transactions.Get
        self.delete = transactions.Delete
        self.txn = transactions.Txn


class KVMetadata:
    """A key's `key`, `create_revision`, `mod_revision`, `version`, `lease_id` and `response_header`."""

    def __init__(self, keyvalue: kv_pb2.KeyValue, header: pb.ResponseHeader) -> None:
        self.key = keyvalue.key
        self.create_revision = keyvalue.create_revision
        self.mod_revision = keyvalue.mod_revision
        self.version = keyvalue.version
        self.lease_id = keyvalue.lease
        self.response_header = header


class KeyClient(BaseClient):
    """Reads, writes and transactions."""

    transactions = Transactions()

    def _build_get_range_request(
        self,
        key: Data,
        range_end: Data | None = None,
        limit: int | None = None,
        revision: int | None = None,
        sort_order: str | None = None,
        sort_target: str | None = "key",
        serializable: bool = False,
        keys_only: bool = False,
        count_only: bool | None = None,
        min_mod_revision: int | None = None,
        max_mod_revision: int | None = None,
        min_create_revision: int | None = None,
        max_create_revision: int | None = None,
    ) -> pb.RangeRequest:
        if sort_order not in (None, "ascend", "descend"):
            raise ValueError(f'unknown sort order: "{sort_order}"')
        if sort_target is not None and sort_target not in TARGETS:
            raise ValueError('sort_target must be one of "key", "version", "create", "mod" or "value"')
        return pb.RangeRequest(
            key=as_bytes(key),
            range_end=b"" if range_end is None else as_bytes(range_end, "range_end"),
            limit=limit or 0,
            revision=revision or 0,
            sort_order=ORDERS[sort_order or "none"],
            sort_target=TARGETS[sort_target or "key"],
            serializable=serializable,
            keys_only=keys_only,
            count_only=bool(count_only),
            min_mod_revision=min_mod_revision or 0,
            max_mod_revision=max_mod_revision or 0,
            min_create_revision=min_create_revision or 0,
            max_create_revision=max_create_revision or 0,
        )

    def get_response(self, key: Data, serializable: bool = False) -> pb.RangeResponse:
        """Like `get`, but return the full response."""
        return self._call(self.kvstub.Range, self._build_get_range_request(key, serializable=serializable))

    def get(self, key: Data, serializable: bool = False) -> Found | tuple[None, None]:
        """Return a key's value and metadata, or (None, None). A `serializable` read may be stale."""
        response = self.get_response(key, serializable)
        return next(_found(response), (None, None))

    def get_prefix_response(self, key_prefix: Data, **options: Unpack[RangeOptions]) -> pb.RangeResponse:
        """Like `get_prefix`, but return the full response."""
        if {"key", "range_end"} & options.keys():
            raise TypeError("Don't use key or range_end with prefix")
        return self.get_range_response(*span(key_prefix, None, True), **options)

    def get_prefix(self, key_prefix: Data, **options: Unpack[RangeOptions]) -> Iterator[Found]:
        """Return value and metadata of all keys with a prefix."""
        return _found(self.get_prefix_response(key_prefix, **options))

    def get_range_response(
        self, range_start: Data, range_end: Data, **options: Unpack[RangeOptions]
    ) -> pb.RangeResponse:
        """Like `get_range`, but return the full response."""
        return self._call(self.kvstub.Range, self._build_get_range_request(range_start, range_end, **options))

    def get_range(self, range_start: Data, range_end: Data, **options: Unpack[RangeOptions]) -> Iterator[Found]:
        """Return value and metadata of the keys of [range_start, range_end)."""
        return _found(self.get_range_response(range_start, range_end, **options))

    def get_all_response(self, **options: Unpack[RangeOptions]) -> pb.RangeResponse:
        """Like `get_all`, but return the full response."""
        return self.get_range_response(b"\0", b"\0", **options)

    def get_all(self, **options: Unpack[RangeOptions]) -> Iterator[Found]:
        """Return value and metadata of all keys."""
        return _found(self.get_all_response(**options))

    def _build_put_request(
        self, key: Data, value: Data, lease: Lease | int | None = None, prev_kv: bool = False
    ) -> pb.PutRequest:
        return pb.PutRequest(
            key=as_bytes(key), value=as_bytes(value, "value"), lease=lease_to_id(lease), prev_kv=prev_kv
        )

    def put(self, key: Data, value: Data, lease: Lease | int | None = None, prev_kv: bool = False) -> pb.PutResponse:
        """Write a key. With `prev_kv`, the response includes the previous KeyValue."""
        return self._call(self.kvstub.Put, self._build_put_request(key, value, lease, prev_kv))

    def put_if_not_exists(self, key: Data, value: Data, lease: Lease | int | None = None) -> bool:
        """Write a key unless it exists. Return whether it was written."""
        done, _ = self.transaction(
            compare=[self.transactions.create(key) == 0],
            success=[self.transactions.put(key, value, lease=lease)],
            failure=[],
        )
        return done

    def replace(self, key: Data, initial_value: Data, new_value: Data) -> bool:
        """Write a key if it has this value; return whether it was written."""
        done, _ = self.transaction(
            compare=[self.transactions.value(key) == initial_value],
            success=[self.transactions.put(key, new_value)],
            failure=[],
        )
        return done

    def _build_delete_request(
        self, key: Data, range_end: Data | None = None, prev_kv: bool = False
    ) -> pb.DeleteRangeRequest:
        end = b"" if range_end is None else as_bytes(range_end, "range_end")
        start, end = deleted_span(key, end, False, r'transactions.delete("\0", "\0")')
        return pb.DeleteRangeRequest(key=start, range_end=end, prev_kv=prev_kv)

    @overload
    def delete(self, key: Data, prev_kv: bool = False, return_response: Literal[False] = False) -> bool: ...

    @overload
    def delete(self, key: Data, prev_kv: bool = False, *, return_response: Literal[True]) -> pb.DeleteRangeResponse: ...

    def delete(self, key: Data, prev_kv: bool = False, return_response: bool = False) -> bool | pb.DeleteRangeResponse:
        """Delete a key. Return whether it existed, or with `return_response` the full response."""
        response = self._call(self.kvstub.DeleteRange, self._build_delete_request(key, prev_kv=prev_kv))
        return response if return_response else response.deleted >= 1

    def delete_prefix(self, prefix: Data) -> pb.DeleteRangeResponse:
        """Delete all keys with a prefix. Raises ValueError if the prefix is empty."""
        start, end = deleted_span(prefix, None, True, 'client.channel.delete("", from_key=True)')
        return self._call(self.kvstub.DeleteRange, self._build_delete_request(start, end))

    def compact(self, revision: int, physical: bool = False) -> None:
        """Discard the history before `revision`. With `physical`, wait until it is removed from the database."""
        self._call(self.kvstub.Compact, pb.CompactionRequest(revision=revision, physical=physical))

    def _ops_to_requests(self, ops: Sequence[Op]) -> list[pb.RequestOp]:
        return [self._request_op(op) for op in ops]

    def _request_op(self, op: Op) -> pb.RequestOp:
        match op:
            case transactions.Put():
                return pb.RequestOp(request_put=self._build_put_request(op.key, op.value, op.lease, op.prev_kv))
            case transactions.Get():
                return pb.RequestOp(request_range=self._build_get_range_request(op.key, op.range_end))
            case transactions.Delete():
                request = self._build_delete_request(op.key, op.range_end, op.prev_kv)
                return pb.RequestOp(request_delete_range=request)
            case transactions.Txn():
                return pb.RequestOp(request_txn=self._txn_request(op.compare, op.success, op.failure))
        raise TypeError(f"Unknown request class {type(op)}")

    def _txn_request(
        self,
        compare: Sequence[BaseCompare],
        success: Sequence[Op] | None,
        failure: Sequence[Op] | None,
    ) -> pb.TxnRequest:
        return pb.TxnRequest(
            compare=[each.build_message() for each in compare],
            success=self._ops_to_requests(() if success is None else success),
            failure=self._ops_to_requests(() if failure is None else failure),
        )

    def transaction(
        self,
        compare: Sequence[BaseCompare],
        success: Sequence[Op] | None = None,
        failure: Sequence[Op] | None = None,
    ) -> tuple[bool, list[Any]]:
        """Run `success` if all comparisons hold, and `failure` otherwise. Return whether they held, and the responses.

        The response of a read is a list of (value, metadata). The others are etcdrpc.ResponseOp.
        """
        response = self._call(self.kvstub.Txn, self._txn_request(compare, success, failure))
        answers: list[Any] = []
        for each in response.responses:
            if each.HasField("response_range"):
                answers.append([(kv.value, KVMetadata(kv, response.header)) for kv in each.response_range.kvs])
            else:
                answers.append(each)
        return response.succeeded, answers


def _found(response: pb.RangeResponse) -> Iterator[Found]:
    return iter([(kv.value, KVMetadata(kv, response.header)) for kv in response.kvs])
