"""Executes a RangeRequest in one step and encodes the fields of its response.

The store returns encoded KeyValue messages in key order, and a plain request splices them unchanged. `mvcc.select`
handles requests that filter, sort or ask for keys only. Ranges that may be large use `range_scan` instead.

Source: etcd server/etcdserver/txn/txn.go, executeRange.
"""

from quorate.mvcc.select import Selection
from quorate.mvcc.store import Store, WriteTxn
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.server.shared.encode import Headers, range_fields

Reader = Store | WriteTxn


class RangeAnswer:
    """The fields of a RangeResponse after its header, and the revision for the header."""

    def __init__(self, fields: bytes, rev: int) -> None:
        self.fields = fields
        self.rev = rev


def run_range(reader: Reader, request: RangeRequest) -> RangeAnswer:
    """Execute a range request. Raises COMPACTED or FUTURE_REV."""
    if request.sort_order != 0 or request.sort_target != 0 or request.keys_only or is_filtered(request):
        return _run_selected(reader, request)
    limit = request.limit
    count_only = request.count_only
    found = reader.range(request.key, request.range_end, request.revision, limit + 1 if limit > 0 else 0, count_only)
    kvs = found.kvs
    more = False
    if 0 < limit < len(kvs):
        more = True
        kvs = kvs[:limit]
    return RangeAnswer(range_fields(kvs, more, found.count), found.rev)


def run_get(store: Store, headers: Headers, request: RangeRequest, key: bytes) -> bytes:
    """Return the whole response to a request for the single key `key`. Raises COMPACTED or FUTURE_REV.

    A limit and a sort order do not affect one key. For its current record this copies the value once instead of twice.
    Kubernetes' gets come this way, because they have a limit, which `key_read` does not scan.
    """
    if store.paused or request.revision > 0 or request.keys_only or request.count_only or is_filtered(request):
        answer = run_range(store, request)
        return headers.header(answer.rev) + answer.fields
    store.counts.ranges += 1
    return headers.get_response(store.current_rev, store.current_record(key))


def is_filtered(request: RangeRequest) -> bool:
    """Return whether a request filters by create or mod revision."""
    return (
        request.min_mod_revision != 0
        or request.max_mod_revision != 0
        or request.min_create_revision != 0
        or request.max_create_revision != 0
    )


def _run_selected(reader: Reader, request: RangeRequest) -> RangeAnswer:
    selection = selection_of(request)
    fetch = selection.fetch_limit()
    found = reader.range(request.key, request.range_end, request.revision, fetch, request.count_only)
    kvs, more = selection.select(found.kvs)
    return RangeAnswer(range_fields(kvs, more, found.count), found.rev)


def selection_of(request: RangeRequest) -> Selection:
    """Return a request's limit, sort order and filters."""
    return Selection(
        request.limit,
        int(request.sort_order),
        int(request.sort_target),
        request.keys_only,
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    )
