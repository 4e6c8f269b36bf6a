"""The parts of a transaction. Comparisons are written with Python's operators:

client.transactions.value("key") == "old"        client.transactions.version("key") > 0
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Self

from quorate.client.ranges import Data, as_bytes, compared_key
from quorate.compat.etcd3.leases import Lease
from quorate.proto import rpc_pb2 as pb

_OPERATORS = {
    pb.Compare.EQUAL: "==",
    pb.Compare.NOT_EQUAL: "!=",
    pb.Compare.LESS: "<",
    pb.Compare.GREATER: ">",
}


class BaseCompare:
    """A comparison on a key, or on every key in [key, range_end). Applying an operator completes it."""

    target: pb.Compare.CompareTarget
    field: str

    def __init__(self, key: Data, range_end: Data | None = None) -> None:
        self.key = key
        self.range_end = range_end
        self.value: object = None
        self.op: pb.Compare.CompareResult | None = None

    def __eq__(self, other: object) -> Self:  # type: ignore[override]
        return self._with(pb.Compare.EQUAL, other)

    def __ne__(self, other: object) -> Self:  # type: ignore[override]
        return self._with(pb.Compare.NOT_EQUAL, other)

    def __lt__(self, other: object) -> Self:
        return self._with(pb.Compare.LESS, other)

    def __gt__(self, other: object) -> Self:
        return self._with(pb.Compare.GREATER, other)

    __hash__ = None  # type: ignore[assignment]

    def _with(self, op: pb.Compare.CompareResult, value: object) -> Self:
        self.op = op
        self.value = value
        return self

    def __repr__(self) -> str:
        keys = self.key if self.range_end is None else f"[{self.key!r}, {self.range_end!r})"
        return f"{type(self)}: {keys!r} {_OPERATORS.get(self.op) if self.op is not None else None} {self.value!r}"

    def build_message(self) -> pb.Compare:
        """Return the comparison as a protobuf message. Raises ValueError if it has no operator."""
        if self.op is None:
            raise ValueError("op must be one of =, !=, < or >")
        end = b"" if self.range_end is None else as_bytes(self.range_end, "range_end")
        compare = pb.Compare(key=compared_key(self.key), range_end=end, result=self.op)
        self.build_compare(compare)
        return compare

    def build_compare(self, compare: pb.Compare) -> None:
        compare.target = self.target
        value: Any = self.value
        setattr(compare, self.field, as_bytes(value, "value") if self.field == "value" else int(value))


class Value(BaseCompare):
    """The value."""

    target, field = pb.Compare.VALUE, "value"


class Version(BaseCompare):
    """The number of writes since the key's creation, or 0 if it does not exist."""

    target, field = pb.Compare.VERSION, "version"


class Create(BaseCompare):
    """The revision that created the key, or 0 if it does not exist."""

    target, field = pb.Compare.CREATE, "create_revision"


class Mod(BaseCompare):
    """The revision of the last write."""

    target, field = pb.Compare.MOD, "mod_revision"


@dataclass(eq=False)
class Put:
    """Write a key."""

    key: Data
    value: Data
    lease: Lease | int | None = None
    prev_kv: bool = False


@dataclass(eq=False)
class Get:
    """Read a key or a range."""

    key: Data
    range_end: Data | None = None


@dataclass(eq=False)
class Delete:
    """Delete a key or a range."""

    key: Data
    range_end: Data | None = None
    prev_kv: bool = False


@dataclass(eq=False)
class Txn:
    """A nested transaction."""

    compare: Sequence[BaseCompare]
    success: Sequence[Op] | None = None
    failure: Sequence[Op] | None = None


Op = Put | Get | Delete | Txn
