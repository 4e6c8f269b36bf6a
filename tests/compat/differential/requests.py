"""Hypothesis strategies for random valid and invalid requests.

A request is a function of the run's `State` (the current revision and the granted leases), so a strategy yields
sensible revisions wherever it is used. These cases are not generated, because upstream crashes on them, loses
data, or accepts what Quorate refuses (see docs/reference/compatibility.md):

- Undefined alarm types and actions.
- A put that ignores the value or lease, after a delete of its key. The duplicate key check lets this through if the
  delete's range_end is "\\0".
- Compaction at the revision of a transaction, which may have deleted a key and put it again.
- HashKV at the revision of a compaction, which returns the hash that the compaction has computed.
"""

import functools
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from hypothesis import strategies as st

from quorate.proto import rpc_pb2 as pb

MAX_TXN_OPS = 128
INT64_MAX = (1 << 63) - 1
INT64_MIN = -(1 << 63)
EXTREME = 99  # A marker for extreme revisions: `State.rev` turns EXTREME into INT64_MAX, and -EXTREME into INT64_MIN.


@dataclass
class State:
    """The revisions of the run so far, which are equal on both servers."""

    base: int = 1
    revision: int = 1
    compacted: set[int] = field(default_factory=set)
    transactions: set[int] = field(default_factory=set)

    def rev(self, pick: int) -> int:
        """Convert a small generated number to a revision for a request.

        The revision is usually readable. Sometimes it is compacted, in the future, zero or negative.
        """
        if abs(pick) == EXTREME:
            return INT64_MAX if pick > 0 else INT64_MIN
        if pick < -2:
            return pick
        if pick <= 0:
            return 0
        return max(self.base - 2, self.revision - pick + 3)


Build = Callable[[State], object]

keys = st.sampled_from(
    [b"a", b"a1", b"a2", b"ab", b"b", b"b/1", b"b/2", b"c", b"d\xff", b"\xff", b"\xff\xff", b"\0", b"e\0"]
)
maybe_key = st.one_of(keys, keys, keys, keys, st.just(b""))
ends = st.sampled_from([b"", b"", b"", b"\0", b"b", b"c", b"a2", b"a", b"zz", b"\xff", b"d", b"\0\0"])
values = st.sampled_from([b"", b"v", b"w", b"value", b"\0\xff", b"x" * 300])
lease_ids = st.sampled_from([0, 0, 0, 0, 1, 2, 3, 77, -5])
rev_picks = st.sampled_from([0, 0, 0, 0, 1, 2, 3, 4, 5, 6, 8, 12, 20, -1, -7, EXTREME, -EXTREME])
limits = st.sampled_from([0, 0, 0, 0, 1, 1, 2, 3, 100, -1, INT64_MAX, INT64_MIN])
flags = st.sampled_from([False, False, False, True])


@functools.cache
def ranges() -> st.SearchStrategy[Build]:
    """Generate Range requests with every option."""
    return st.builds(
        lambda key, end, limit, pick, order, target, ser, ko, co, bounds: (
            lambda s: pb.RangeRequest(
                key=key,
                range_end=end,
                limit=limit,
                revision=s.rev(pick),
                sort_order=order,
                sort_target=target,
                serializable=ser,
                keys_only=ko,
                count_only=co,
                min_mod_revision=s.rev(bounds[0]),
                max_mod_revision=s.rev(bounds[1]),
                min_create_revision=s.rev(bounds[2]),
                max_create_revision=s.rev(bounds[3]),
            )
        ),
        maybe_key,
        ends,
        limits,
        rev_picks,
        st.sampled_from([0, 0, 0, 1, 2] * 4 + [3, -1]),
        st.sampled_from([0, 0, 0, 1, 2, 3, 4] * 4 + [5, -1]),
        flags,
        flags,
        flags,
        st.one_of(
            st.just((0, 0, 0, 0)),
            st.tuples(*[st.sampled_from([0] * 8 + [1, 3, 5, 9])] * 4),
            st.tuples(*[st.sampled_from([4, 5, 9, 12, 20, EXTREME, -EXTREME])] * 4),
        ),
    )


@functools.cache
def puts() -> st.SearchStrategy[Build]:
    """Generate Put requests with every option."""
    return st.builds(
        lambda key, value, lease, prev, iv, il: (
            lambda s: pb.PutRequest(key=key, value=value, lease=lease, prev_kv=prev, ignore_value=iv, ignore_lease=il)
        ),
        maybe_key,
        values,
        lease_ids,
        flags,
        st.sampled_from([False] * 7 + [True]),
        st.sampled_from([False] * 7 + [True]),
    )


@functools.cache
def deletes() -> st.SearchStrategy[Build]:
    """Generate DeleteRange requests."""
    return st.builds(
        lambda key, end, prev: lambda s: pb.DeleteRangeRequest(key=key, range_end=end, prev_kv=prev),
        maybe_key,
        ends,
        flags,
    )


@functools.cache
def compares() -> st.SearchStrategy[Build]:
    """Generate Compare messages. In some, the value field does not match the compare target."""

    def build(key: bytes, end: bytes, result: int, target: int, union: str, pick: int, value: bytes) -> Build:
        def make(s: State) -> pb.Compare:
            compare = pb.Compare(key=key, range_end=end, result=result, target=target)
            if union == "value":
                compare.value = value
            elif union == "version":
                compare.version = pick
            elif union == "lease":
                compare.lease = pick
            elif union:
                setattr(compare, union, s.rev(pick))
            return compare

        return make

    unions = st.sampled_from(["version", "create_revision", "mod_revision", "value", "lease", ""])
    fitting = ["version", "create_revision", "mod_revision", "value", "lease"]
    fit = st.builds(
        lambda key, end, result, target, pick, value: build(key, end, result, target, fitting[target], pick, value),
        maybe_key,
        ends,
        st.integers(0, 3),
        st.integers(0, 4),
        st.sampled_from([0, 1, 2, 3, 5]),
        values,
    )
    misfit = st.builds(
        build, maybe_key, ends, st.integers(0, 5), st.integers(0, 6), unions, st.sampled_from([0, 1, 3]), values
    )
    return st.one_of(fit, fit, fit, misfit)


def _op(kind: str, inner: Build) -> Build:
    return lambda s: pb.RequestOp(**{kind: inner(s)})


@functools.cache
def ops(depth: int) -> st.SearchStrategy[Build]:
    """Generate RequestOp messages, with transactions nested up to `depth` levels."""
    choices = [
        st.builds(lambda b: _op("request_put", b), puts()),
        st.builds(lambda b: _op("request_put", b), puts()),
        st.builds(lambda b: _op("request_range", b), ranges()),
        st.builds(lambda b: _op("request_delete_range", b), deletes()),
    ]
    if depth > 0:
        choices.append(st.builds(lambda b: _op("request_txn", b), txns(depth - 1)))
        choices.append(st.just(lambda s: pb.RequestOp()) if depth == 1 else choices[0])
    return st.one_of(*choices)


@functools.cache
def txns(depth: int = 3) -> st.SearchStrategy[Build]:
    """Generate Txn requests that are nested up to `depth` levels."""

    def build(compare: list[Build], success: list[Build], failure: list[Build]) -> Build:
        def make(s: State) -> pb.TxnRequest:
            txn = pb.TxnRequest(
                compare=[x(s) for x in compare], success=[x(s) for x in success], failure=[x(s) for x in failure]
            )
            return avoid_upstream_crash(txn)

        return make

    return st.builds(
        build, st.lists(compares(), max_size=2), st.lists(ops(depth), max_size=3), st.lists(ops(depth), max_size=2)
    )


def chains() -> st.SearchStrategy[Build]:
    """Generate deeply nested Txn requests with one operation on each level."""

    def build(depth: int, compare: Build, inner: Build) -> Build:
        def make(s: State) -> pb.TxnRequest:
            txn = pb.TxnRequest(compare=[compare(s)], success=[inner(s)], failure=[inner(s)])
            for level in range(depth):
                op = pb.RequestOp(request_txn=txn)
                txn = pb.TxnRequest(success=[op], failure=[op]) if level == 0 else pb.TxnRequest(success=[op])
            return txn

        return make

    return st.builds(build, st.integers(2, 12), compares(), ops(0))


def _inner_ops(txn: pb.TxnRequest) -> Iterator[pb.RequestOp]:
    for op in (*txn.success, *txn.failure):
        yield op
        if op.HasField("request_txn"):
            yield from _inner_ops(op.request_txn)


def avoid_upstream_crash(txn: pb.TxnRequest) -> pb.TxnRequest:
    """Clear `ignore_value` and `ignore_lease` in a transaction that has an open-ended deletion, and return it."""
    if any(op.request_delete_range.range_end == b"\0" for op in _inner_ops(txn)):
        for op in _inner_ops(txn):
            if op.HasField("request_put"):
                op.request_put.ignore_value = op.request_put.ignore_lease = False
    return txn


def oversized_txns() -> st.SearchStrategy[Build]:
    """Generate Txn requests at and just above the limit on operations. Nested operations count toward the limit."""

    def build(outer: int, nested: int) -> Build:
        def make(s: State) -> pb.TxnRequest:
            txn = pb.TxnRequest(success=[_put_number(b"n", i) for i in range(outer - (nested > 0))])
            if nested:
                inner = pb.TxnRequest(failure=[_put_number(b"m", i) for i in range(nested)])
                txn.success.append(pb.RequestOp(request_txn=inner))
            return txn

        return make

    sizes = [(MAX_TXN_OPS, 0), (MAX_TXN_OPS + 1, 0), (100, 28), (100, 29), (MAX_TXN_OPS, 1)]
    return st.sampled_from(sizes).map(lambda size: build(*size))


def large_txns() -> st.SearchStrategy[Build]:
    """Generate Txn requests that put hundreds or thousands of keys, which later requests read, delete or revoke."""

    def build(groups: int, lease: int) -> Build:
        def make(s: State) -> pb.TxnRequest:
            txn, size = pb.TxnRequest(), MAX_TXN_OPS // 2
            for group in range(groups):
                inner = txn.success.add().request_txn
                for number in range(size):
                    inner.success.add(request_put=pb.PutRequest(key=b"b/%d/%d" % (group, number), lease=lease))
            return txn

        return make

    return st.builds(build, st.sampled_from([2, 5, 17, 33]), st.sampled_from([0, 1, 2]))


def _put_number(prefix: bytes, number: int) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=prefix + b"%d" % number, value=b"v"))


def compactions() -> st.SearchStrategy[Build]:
    """Generate Compact requests, avoiding the revisions of transactions."""

    def build(pick: int, physical: bool) -> Build:
        def make(s: State) -> pb.CompactionRequest:
            rev = s.rev(pick)
            while rev in s.transactions:
                rev -= 1
            return pb.CompactionRequest(revision=rev, physical=physical)

        return make

    return st.builds(build, st.sampled_from([1, 4, 6, 9, 15, 20, 0, -7, EXTREME, -EXTREME]), st.just(True))


watch_keys = st.tuples(maybe_key, ends)


def watch_creates() -> st.SearchStrategy[Build]:
    """Generate watch create requests."""
    return st.builds(
        lambda span, pick, prev, filters, wid, frag: (
            lambda s: pb.WatchRequest(
                create_request=pb.WatchCreateRequest(
                    key=span[0],
                    range_end=span[1],
                    start_revision=s.rev(pick),
                    prev_kv=prev,
                    filters=filters,
                    watch_id=wid,
                    fragment=frag,
                )
            )
        ),
        watch_keys,
        rev_picks,
        flags,
        st.sampled_from([[], [], [], [0], [1], [0, 1]]),
        st.sampled_from([0, 0, 0, 0, 1, 2, 9]),
        flags,
    )


# Unknown fields that a server must ignore: a varint, an empty string and a group.
UNKNOWN_FIELDS = [b"\xf8\x01\x05", b"\xfa\x01\x00", b"\xfb\x01\xfc\x01"]


def with_unknown_field(strategy: st.SearchStrategy[Build]) -> st.SearchStrategy[Build]:
    """Generate serialized requests with an unknown field appended."""

    def build(inner: Build, unknown: bytes) -> Build:
        return lambda s: inner(s).SerializeToString() + unknown

    return st.builds(build, strategy, st.sampled_from(UNKNOWN_FIELDS))


# Invalid protobuf messages to send on a stream.
MALFORMED = [b"\x0a", b"\x0a\x05ab", b"\x0f", b"\x00\x00", b"\xff" * 11, b"\x08\x01\x0a", b"\x0c"]
