"""Simulated clients of the key space: puts, ranges, deletions, transactions and compactions."""

from collections.abc import Callable

from google.protobuf.message import Message

from quorate.base.units import SECOND
from quorate.proto.rpc_pb2 import (
    CompactionRequest,
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
)
from quorate.sim.clients import PREFIX, PREFIX_END, Client, Script


def put_op(key: bytes, value: bytes, lease: int = 0) -> RequestOp:
    """Return a put within a transaction."""
    return RequestOp(request_put=PutRequest(key=key, value=value, lease=lease))


def get_op(key: bytes, end: bytes = b"") -> RequestOp:
    """Return a read within a transaction."""
    return RequestOp(request_range=RangeRequest(key=key, range_end=end))


def kv_script(client: Client) -> Script:
    """Put, read, list, delete, compare and swap, for ever."""
    rng, world = client.rng, client.world
    mods: dict[bytes, int] = {}
    requests: list[tuple[int, Callable[[], Message]]] = [
        (rng.randrange(1, 40), lambda: client.put(client.key())),
        (rng.randrange(0, 12), lambda: client.delete(client.key())),
        (rng.randrange(0, 3), lambda: client.delete(PREFIX, PREFIX_END)),
        (rng.randrange(1, 20), lambda: _one(client)),
        (rng.randrange(0, 10), lambda: _list(client)),
        (rng.randrange(0, 4), lambda: _old(client)),
        (rng.randrange(0, 15), lambda: _swap(client, mods)),
        (rng.randrange(0, 8), lambda: _several(client)),
        (rng.randrange(0, 4), lambda: _look(client)),
        (rng.randrange(0, 6), lambda: _touch(client, client.key())),
        (rng.randrange(0, 8), lambda: _nested(client, sorted({client.key() for _ in range(8)}), 3)),
        (rng.randrange(0, 2), lambda: _replace_all(client)),
    ]
    weights = [weight for weight, _ in requests]
    while world.active:
        op = client.call(rng.choices(requests, weights)[0][1]())
        yield op
        if isinstance(op.response, RangeResponse):
            mods.update((kv.key, kv.mod_revision) for kv in op.response.kvs)
        yield 1 + int(rng.expovariate(1 / world.plan.think_ns))


def _one(client: Client) -> RangeRequest:
    return RangeRequest(key=client.key(), serializable=client.rng.random() < 0.3)


def _list(client: Client) -> RangeRequest:
    rng = client.rng
    form = rng.randrange(4)
    sorts = rng.random() < 0.3
    return RangeRequest(
        key=PREFIX,
        range_end=PREFIX_END,
        serializable=rng.random() < 0.3,
        limit=rng.randrange(1, 5) if form == 1 else 0,
        keys_only=form == 2,
        count_only=form == 3,
        sort_order=rng.choice(("ASCEND", "DESCEND")) if sorts else "NONE",
        sort_target=rng.choice(("KEY", "MOD", "VALUE")) if sorts else "KEY",
    )


def _old(client: Client) -> RangeRequest:
    rev = max(1, client.seen_rev - client.rng.randrange(-2, 60))
    return RangeRequest(key=PREFIX, range_end=PREFIX_END, revision=rev, limit=5, serializable=client.rng.random() < 0.5)


def _swap(client: Client, mods: dict[bytes, int]) -> TxnRequest:
    key = client.key()
    compare = Compare(key=key, target=Compare.MOD, result=Compare.EQUAL, mod_revision=mods.get(key, 0))
    return TxnRequest(compare=[compare], success=[put_op(key, client.value())], failure=[get_op(key)])


def _several(client: Client) -> TxnRequest:
    rng = client.rng
    keys = sorted({client.key() for _ in range(4)})
    ops = [put_op(key, client.value()) for key in keys]
    extra = RequestOp(request_delete_range=DeleteRangeRequest(key=PREFIX + b"~", range_end=PREFIX_END))
    compare = Compare(key=client.key(), target=Compare.VERSION, result=Compare.GREATER, version=rng.randrange(3))
    other = RequestOp(request_delete_range=DeleteRangeRequest(key=client.key(), prev_kv=True))
    return TxnRequest(
        compare=[compare],
        success=[*ops, get_op(PREFIX, PREFIX_END), extra],
        failure=[get_op(client.key()), other, put_op(PREFIX + b"~", client.value())],
    )


def _look(client: Client) -> TxnRequest:
    compare = Compare(key=client.key(), target=Compare.CREATE, result=Compare.LESS, create_revision=client.seen_rev)
    return TxnRequest(compare=[compare], success=[get_op(client.key())], failure=[get_op(PREFIX, PREFIX_END)])


def _touch(client: Client, key: bytes) -> PutRequest:
    """Return a put that keeps the key's value, its lease, or both."""
    ignore_value, ignore_lease = client.rng.choice(((True, False), (False, True), (True, True)))
    value = b"" if ignore_value else client.value()
    return PutRequest(key=key, value=value, ignore_value=ignore_value, ignore_lease=ignore_lease)


def _nested(client: Client, keys: list[bytes], levels: int) -> TxnRequest:
    """Return a transaction of up to so many levels. Each branch writes each of the keys at most once."""
    rng = client.rng

    def branch() -> list[RequestOp]:
        left, ops = rng.sample(keys, rng.randrange(len(keys) + 1)), []
        while left:
            form = rng.randrange(10)
            if form < 3 and levels > 1:
                ops.append(RequestOp(request_txn=_nested(client, left[:3], levels - 1)))
                del left[:3]
            elif form < 6:
                ops.append(put_op(left.pop(), client.value()))
            elif form == 6:
                ops.append(RequestOp(request_put=_touch(client, left.pop())))
            elif form == 7:
                ops.append(RequestOp(request_delete_range=client.delete(left.pop())))
            else:
                ops.append(get_op(client.key(), rng.choice((b"", PREFIX_END))))
        return ops

    compare = Compare(key=client.key(), target=Compare.VERSION, result=Compare.GREATER, version=rng.randrange(4))
    return TxnRequest(compare=[compare], success=branch(), failure=branch())


def _replace_all(client: Client) -> TxnRequest:
    """Return a transaction that puts keys which it has deleted. etcd allows that only with an open-ended range."""
    puts = [put_op(key, client.value()) for key in sorted({client.key() for _ in range(3)})]
    return TxnRequest(success=[RequestOp(request_delete_range=client.delete(PREFIX, b"\0")), *puts])


def compact_script(client: Client) -> Script:
    """Compact at random intervals, sometimes at a compacted or future revision."""
    rng, world = client.rng, client.world
    last = 1
    while world.active:
        yield int(rng.uniform(0.2, 2.0) * SECOND)
        yield client.call(RangeRequest(key=PREFIX, count_only=True))
        rev = rng.randrange(last, max(last + 1, client.seen_rev + 3))
        op = client.call(CompactionRequest(revision=rev, physical=rng.random() < 0.3))
        yield op
        if op.response is not None:
            last = rev
