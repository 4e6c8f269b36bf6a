"""Random KV requests over thousands of keys.

A key is an area and a number, such as `a/0017`. User `u0` may always read and write area `a`, `u1` area `b`, and so on.
Most requests stay in one area and among its first keys, so that they are permitted and meet each other.
"""

import random
from collections.abc import Callable

from quorate.proto import rpc_pb2 as pb
from tests.compat.differential.requests import INT64_MAX, INT64_MIN, MAX_TXN_OPS, avoid_upstream_crash

AREAS = [b"a/", b"b/", b"c/", b"d/"]
AREA_KEYS = 3000
ODD_KEYS = [b"\0", b"\0\0", b"a", b"a/", b"a0", b"b/\xff", b"c/" + b"k" * 300, b"\xff", b"\xff\xff", b""]
LEASES = [1, -5, INT64_MAX, INT64_MIN]  # one for each area
LARGE_LEASE = 77  # has thousands of keys, or does not exist
EXTREMES = [INT64_MAX, INT64_MIN, -1, 1 << 31, 1 << 32]
UNKNOWN_ENUMS = [5, 99, -1, (1 << 31) - 1]
COMPARED_FIELDS = ["version", "create_revision", "mod_revision", "value", "lease"]


def numbered(area: bytes, number: int) -> bytes:
    return b"%s%04d" % (area, number)


def area_end(area: bytes) -> bytes:
    return area[:-1] + b"0"


def put_op(key: bytes, value: bytes, lease: int = 0) -> pb.RequestOp:
    return pb.RequestOp(request_put=pb.PutRequest(key=key, value=value, lease=lease))


def packed(ops: list[pb.RequestOp]) -> list[pb.RequestOp]:
    """Nest up to 4,096 operations so that no level exceeds --max-txn-ops."""
    size = MAX_TXN_OPS // 2
    return [pb.RequestOp(request_txn=pb.TxnRequest(success=ops[n : n + size])) for n in range(0, len(ops), size)]


class Requests:
    """Generates requests that mostly concern one area. `revision` is the store's current revision."""

    def __init__(self, rng: random.Random, area: bytes, revision: int) -> None:
        self.rng = rng
        self.area = area
        self.revision = revision

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def key(self) -> bytes:
        if self.chance(0.03):
            return self.rng.choice(ODD_KEYS)
        area = self.rng.choice(AREAS) if self.chance(0.1) else self.area
        return numbered(area, self.rng.randrange(self.rng.choice([8, 40, 40, AREA_KEYS])))

    def span(self, wide: float) -> dict[str, bytes]:
        """Return a key and a range end. With probability `wide`, the range can hold thousands of keys."""
        key = self.key()
        if self.chance(wide):
            return {"key": key, "range_end": self.rng.choice([area_end(self.area), area_end(self.area), b"\0", b"c"])}
        if self.chance(0.5) or not key[2:].isdigit():
            return {"key": key}
        # Some of these ranges are empty or reversed.
        return {"key": key, "range_end": numbered(key[:2], max(0, int(key[2:]) + self.rng.randrange(-2, 20)))}

    def value(self) -> bytes:
        return self.rng.choice([b"", b"v", b"w", b"\0\xff", b"x" * 300, b"%d" % self.revision])

    def lease(self) -> int:
        return LEASES[AREAS.index(self.area)] if self.chance(0.8) else self.rng.choice([*LEASES, LARGE_LEASE])

    def some_revision(self) -> int:
        if self.chance(0.15):
            return self.rng.choice(EXTREMES)
        return self.revision + 1 - self.rng.randrange(self.rng.choice([4, 30, 300]))

    def enum(self, count: int) -> int:
        return self.rng.choice(UNKNOWN_ENUMS) if self.chance(0.03) else self.rng.randrange(count)

    def put(self) -> pb.PutRequest:
        request = pb.PutRequest(key=self.key(), prev_kv=self.chance(0.3))
        request.ignore_value, request.ignore_lease = self.chance(0.1), self.chance(0.1)
        if not request.ignore_value or self.chance(0.05):
            request.value = self.value()
        if self.chance(0.02 if request.ignore_lease else 0.3):
            request.lease = self.lease()
        return request

    def delete(self) -> pb.DeleteRangeRequest:
        return pb.DeleteRangeRequest(**self.span(0.01), prev_kv=self.chance(0.3))

    def range(self, wide: float = 0.15) -> pb.RangeRequest:
        request = pb.RangeRequest(**self.span(wide), serializable=self.chance(0.3))
        request.keys_only, request.count_only = self.chance(0.2), self.chance(0.1)
        if self.chance(0.5):
            request.limit = self.rng.choice([1, 2, 10, 100, 1024, 1025, *EXTREMES])
        if self.chance(0.25):
            request.revision = self.some_revision()
        if self.chance(0.25):
            request.sort_order, request.sort_target = self.enum(3), self.enum(5)
        for bound in ("min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"):
            if self.chance(0.05):
                setattr(request, bound, self.some_revision())
        return request

    def compare(self) -> pb.Compare:
        compare = pb.Compare(**self.span(0.15), result=self.enum(4), target=self.enum(5))
        fits = 0 <= compare.target < len(COMPARED_FIELDS) and self.chance(0.9)
        field = COMPARED_FIELDS[compare.target] if fits else self.rng.choice(COMPARED_FIELDS)
        operands = {"value": self.value, "lease": self.lease, "version": lambda: self.rng.choice([1, 2, *EXTREMES])}
        if self.chance(0.8):
            setattr(compare, field, operands.get(field, self.some_revision)())
        return compare

    def txn(self, depth: int = 3, read_only: bool = False) -> pb.TxnRequest:
        def op() -> pb.RequestOp:
            pick = self.rng.random()
            if read_only or pick < 0.2:
                return pb.RequestOp(request_range=self.range(0.05))
            if pick < 0.4 and depth:
                return pb.RequestOp(request_txn=self.txn(depth - 1))
            if pick < 0.85:
                return pb.RequestOp(request_put=self.put())
            return pb.RequestOp(request_delete_range=self.delete())

        txn = pb.TxnRequest(compare=self._few(self.compare, 2), success=self._few(op, 3), failure=self._few(op, 2))
        return avoid_upstream_crash(txn)

    def _few(self, make: Callable[[], object], most: int) -> list[object]:
        return [make() for _ in range(self.rng.randint(0, most))]

    def guarded_write(self) -> pb.TxnRequest:
        """Return a transaction of the form that Kubernetes sends, for which Quorate has a fast path."""
        key = self.key()
        expected = self.rng.choice([0, 0, self.some_revision()])
        compare = pb.Compare(key=key, target=pb.Compare.MOD, mod_revision=expected)
        write = put_op(key, self.value(), self.lease() if self.chance(0.3) else 0)
        if self.chance(0.2):
            write = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key))
        get = pb.RequestOp(request_range=pb.RangeRequest(key=key))
        return pb.TxnRequest(compare=[compare], success=[write], failure=[get])

    def puts(self, count: int, lease: int = 0) -> list[pb.RequestOp]:
        """Return puts of different keys in the area."""
        numbers = self.rng.sample(range(min(AREA_KEYS, 2 * count)), count)
        return [put_op(numbered(self.area, number), b"%d" % self.revision, lease) for number in numbers]

    def txn_at_limit(self, excess: int) -> pb.TxnRequest:
        """Return a transaction with --max-txn-ops operations plus `excess`, on one level or on two."""
        ops = self.puts(MAX_TXN_OPS + excess, self.lease() if self.chance(0.1) else 0)
        if self.chance(0.5):
            outer = self.rng.randrange(1, MAX_TXN_OPS)
            inner = pb.TxnRequest(success=ops[outer:])
            return pb.TxnRequest(success=[*ops[: outer - 1], pb.RequestOp(request_txn=inner)])
        key = numbered(self.area, 0)
        compares = [pb.Compare(key=key, result=pb.Compare.GREATER, version=-n) for n in range(MAX_TXN_OPS)]
        return pb.TxnRequest(compare=compares, success=ops, failure=ops[::-1])
