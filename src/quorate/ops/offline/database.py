"""Verifies the database of a stopped member: its pages, its buckets, and every key and value that etcd stores."""

import json
from collections.abc import Callable
from typing import Final

from google.protobuf.message import DecodeError

from quorate.errors import CorruptError
from quorate.interfaces import Log
from quorate.membership.member import parse_member_json
from quorate.membership.version import parse_version
from quorate.mvcc.revision import check_key
from quorate.ops.offline.files import leaves, meta_value, page_offset
from quorate.ops.offline.findings import BAD, NOTE, VerifyReport
from quorate.ops.offline.records import RecordCheck
from quorate.proto.auth_pb2 import Role, User
from quorate.storage import schema
from quorate.storage.bolt.db import Db
from quorate.storage.bolt.tree import Tree
from quorate.storage.bolt.tx import ReadTx

_INT32: Final = range(-(1 << 31), 1 << 31)  # etcd also stores alarm types that its API does not define
_PAGE_PROBLEMS_MAX: Final = 20
Rule = Callable[[bytes, bytes], None]


class _MetaPageWarnings(Log):
    """Adds the warnings about invalid meta pages, which are logged when a database is opened, to a report."""

    def __init__(self, report: VerifyReport, path: str) -> None:
        self._report = report
        self._path = path

    def warn(self, caller: str, msg: str, **fields: object) -> None:  # noqa: ARG002
        """Add the warning as a note."""
        advice = (
            "use the file as it is; the other meta page is valid, and a member replays any later writes from its WAL "
            "(a crash during a commit can cause this)"
        )
        self._report.add(NOTE, self._path, -1, f"{msg}: page {fields.get('page')}: {fields.get('error')}", advice)


def check_database(report: VerifyReport, path: str, advice: str, history_advice: str = "") -> int:
    """Check a database; return its consistent index, -1 when it cannot be read. Raises OSError.

    `history_advice` replaces `advice` for a record that only does not fit its key's history.
    """
    try:
        db = Db.open(report.disk, path, _MetaPageWarnings(report, path), read_only=True, wait=False)
    except BlockingIOError:
        report.add(BAD, path, -1, "database is locked by a running process", "stop the member first, then verify again")
        return -1
    except CorruptError as error:
        report.add_error(error, path, advice)
        return -1
    try:
        return _check(report, db, path, advice, history_advice or advice)
    except CorruptError as error:
        report.add_error(error, path, advice)
        return -1
    finally:
        db.close()


def _check(report: VerifyReport, db: Db, path: str, advice: str, history_advice: str) -> int:
    count = 0
    for problem in db.check():
        count += 1
        if count <= _PAGE_PROBLEMS_MAX:
            report.add(BAD, path, page_offset(db, problem), problem, advice)
    if count:
        return -1
    tx = db.begin_read()
    report.fact("database", f"{path}: {tx.size} bytes, transaction {tx.txid}")
    for name in schema.BUCKETS:
        if name != schema.KEY:
            _check_bucket(report, tx.bucket(name), name, path, advice)
    for name, _ in tx.buckets():
        if name not in schema.BUCKETS:
            report.add(NOTE, path, -1, f"unknown bucket {name!r}", "leave it; etcd does not use this bucket")
    _check_records(report, tx, path, advice, history_advice)
    try:
        index = schema.decode_u64(meta_value(tx, schema.CONSISTENT_INDEX))
    except ValueError:
        index = -1  # reported above
    tx.close()
    return index


def _check_records(report: VerifyReport, tx: ReadTx, path: str, advice: str, history_advice: str) -> None:
    tree = tx.bucket(schema.KEY)
    if tree is None:
        report.add(BAD, path, -1, "bucket key is missing", advice)
        return
    check = RecordCheck.of(tx)
    found = 0
    for scan in leaves(tree):
        check.add(scan.keys, scan.values)
        problems = check.malformed + check.problems
        for problem in problems[found:]:
            report.add(BAD, path, scan.base, problem, history_advice if problem in check.of_histories else advice)
        found = len(problems)
    if check.more:
        report.add(BAD, path, -1, f"{check.more} more invalid records are not listed", advice)
    report.fact("history", f"revision {check.revision}, {len(check.live)} keys")
    leases = tx.bucket(schema.LEASE)
    for name, lease in sorted(check.leases.items()):
        if leases is None or leases.get(schema.lease_key(lease)) is None:
            text = f"key {name!r} is attached to lease {lease:x}, which does not exist"
            report.add(
                BAD, path, -1, text, "put the key again with a valid lease, or delete it; otherwise it never expires"
            )


def _check_bucket(report: VerifyReport, tree: Tree | None, name: bytes, path: str, advice: str) -> None:
    if tree is None:
        if name in (schema.META, schema.MEMBERS):
            report.add(BAD, path, -1, f"bucket {name.decode()} is missing", advice)
        return
    rule = _RULES[name]
    for scan in leaves(tree):
        for key, value in zip(scan.keys, scan.values, strict=True):
            try:
                rule(key, value)
            except (ValueError, DecodeError, CorruptError) as error:
                text = f"bucket {name.decode()}, key {key!r}: {error}"
                report.add(BAD, path, scan.base, text, advice)


def _meta(key: bytes, value: bytes) -> None:
    if key in (schema.CONSISTENT_INDEX, schema.TERM):
        schema.decode_u64(value)
    elif key in (schema.SCHEDULED_COMPACT_REV, schema.FINISHED_COMPACT_REV):
        check_key(value)
    elif key == schema.CONF_STATE:
        json.loads(value)
    elif key == schema.STORAGE_VERSION:
        parse_version(value.decode())
    else:
        raise ValueError("unknown key")


def _cluster(key: bytes, value: bytes) -> None:
    if key == schema.CLUSTER_VERSION:
        parse_version(value.decode())
    elif key == schema.DOWNGRADE:
        json.loads(value)
    else:
        raise ValueError("unknown key")


def _member(key: bytes, value: bytes) -> None:
    member, _ = parse_member_json(value)
    if schema.member_key(member.id) != key:
        raise ValueError(f"key does not match the member ID {member.id:x} in the value")


def _removed(key: bytes, value: bytes) -> None:
    schema.parse_member_key(key)
    if value != schema.MEMBER_REMOVED:
        raise ValueError(f"unexpected value {value!r}")


def _lease(key: bytes, value: bytes) -> None:
    lease_id, ttl_s, remaining_s = schema.decode_lease(value)
    if schema.lease_key(lease_id) != key:
        raise ValueError(f"key does not match the lease ID {lease_id:x} in the value")
    if ttl_s <= 0 or not 0 <= remaining_s <= ttl_s:
        raise ValueError(f"invalid TTL {ttl_s} s or remaining TTL {remaining_s} s")
    if schema.encode_lease(lease_id, ttl_s, remaining_s) != value:
        raise ValueError("lease is not in etcd's encoding")


def _alarm(key: bytes, value: bytes) -> None:
    member_id, alarm = schema.decode_alarm(key)
    if alarm == 0 or alarm not in _INT32 or value or schema.encode_alarm(member_id, alarm) != key:
        raise ValueError("invalid alarm record")


def _auth(key: bytes, value: bytes) -> None:
    if key == b"authEnabled":
        if value not in (b"\0", b"\1"):
            raise ValueError(f"unexpected value {value!r}")
    elif key == b"authRevision":
        schema.decode_u64(value)
    else:
        raise ValueError("unknown key")


def _user(key: bytes, value: bytes) -> None:
    if User.FromString(value).name != key:
        raise ValueError("key does not match the user name in the value")


def _role(key: bytes, value: bytes) -> None:
    if Role.FromString(value).name != key:
        raise ValueError("key does not match the role name in the value")


_RULES: Final[dict[bytes, Rule]] = {
    schema.META: _meta,
    schema.CLUSTER: _cluster,
    schema.MEMBERS: _member,
    schema.MEMBERS_REMOVED: _removed,
    schema.LEASE: _lease,
    schema.ALARM: _alarm,
    schema.AUTH: _auth,
    schema.AUTH_USERS: _user,
    schema.AUTH_ROLES: _role,
}
