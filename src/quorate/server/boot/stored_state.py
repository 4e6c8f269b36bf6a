"""Reads and checks a database without using it: its position in the Raft log, and whether a member can load it."""

from dataclasses import dataclass

from google.protobuf.message import DecodeError

from quorate.errors import LocalDamageError
from quorate.lease.lessor import LeaseTable
from quorate.membership.member import parse_hex_id, parse_member_json
from quorate.membership.v2store import Membership
from quorate.mvcc.loading import Loading
from quorate.proto.auth_pb2 import Role, User
from quorate.sched.thresholds import thresholds
from quorate.storage import schema
from quorate.storage.bolt.tx import ReadTx
from quorate.storage.view import ReadView


@dataclass(frozen=True)
class StoredState:
    """The last entry that a database has applied, and the members after it. `term` is 0 if it is unknown."""

    index: int
    term: int
    membership: Membership


def view_of(tx: ReadTx) -> ReadView:
    """Return a view that is valid as long as the transaction, and needs no closing."""
    return ReadView(tx, lambda: None)


def read_state(tx: ReadTx) -> StoredState:
    """Raises CorruptError."""
    view = view_of(tx)
    try:
        members = [parse_member_json(value)[0] for _, value in view.range(schema.MEMBERS, b"", b"")]
        removed = {parse_hex_id(key.decode()) for key, _ in view.range(schema.MEMBERS_REMOVED, b"", b"")}
        index, term = (schema.decode_u64(view.get(schema.META, key)) for key in (schema.CONSISTENT_INDEX, schema.TERM))
    except ValueError as error:
        raise LocalDamageError(tx.pages.path, -1, f"buckets meta, members, members_removed: {error}") from error
    return StoredState(index, term, Membership({each.id: each for each in members}, removed, None))


def verify_small_buckets(tx: ReadTx) -> None:
    """Read all buckets but the keys and leases, so that a start verifies the whole database. Raises CorruptError."""
    for name, tree in tx.buckets():
        if name not in (schema.KEY, schema.LEASE):
            tree.range(b"", None)


def check_loads(tx: ReadTx) -> None:
    """Read a whole database as a starting member does, and discard the result. Raises CorruptError."""
    tx.check_top_level()
    view, leases = view_of(tx), LeaseTable(0)
    try:
        start = leases.load(view, b"", thresholds().lease_load_step)
        while start:
            start = leases.load(view, start, thresholds().lease_load_step)
        loading = Loading(view, leases)
        while loading.step(thresholds().load_step_records):
            pass
        for key, _ in view.range(schema.ALARM, b"", b""):
            schema.decode_alarm(key)
        for bucket, message in ((schema.AUTH_USERS, User), (schema.AUTH_ROLES, Role)):
            for _, value in view.range(bucket, b"", b""):
                message.FromString(value)
    except (ValueError, DecodeError) as error:
        raise LocalDamageError(tx.pages.path, -1, str(error)) from error
