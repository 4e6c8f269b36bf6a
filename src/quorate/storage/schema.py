"""The names and encodings of the backend's buckets, keys and values (etcd: server/storage/schema).

| bucket | key | value |
|---|---|---|
| key | revision, 17 bytes (18 for a tombstone); see mvcc | mvccpb.KeyValue |
| meta | consistent_index, term | u64 big-endian |
| meta | confState | JSON of a raftpb.ConfState; informational only |
| meta | scheduledCompactRev, finishedCompactRev | revision, 17 bytes |
| meta | storageVersion | "3.7.0", as the cluster version; absent below 3.6 |
| lease | lease id, i64 big-endian | leasepb.Lease {1 ID, 2 TTL, 3 RemainingTTL} |
| alarm | etcdserverpb.AlarmMember {1 memberID, 2 alarm} | empty |
| cluster | clusterVersion, downgrade | "3.7.0", JSON |
| members, members_removed | member id in hex, unpadded | JSON, "removed" |
| auth, authUsers, authRoles | see auth | |

Example: lease 0x10 with 60 seconds is stored at 0000000000000010 as 0810 103c.
"""

import json
from typing import Final

from quorate.base.protowire import FieldScanner, signed, varint_field
from quorate.raft.types import ConfState

ALARM: Final = b"alarm"
AUTH: Final = b"auth"
AUTH_ROLES: Final = b"authRoles"
AUTH_USERS: Final = b"authUsers"
CLUSTER: Final = b"cluster"
KEY: Final = b"key"
LEASE: Final = b"lease"
MEMBERS: Final = b"members"
MEMBERS_REMOVED: Final = b"members_removed"
META: Final = b"meta"

BUCKETS: Final = (ALARM, AUTH, AUTH_ROLES, AUTH_USERS, CLUSTER, KEY, LEASE, MEMBERS, MEMBERS_REMOVED, META)

CONSISTENT_INDEX: Final = b"consistent_index"
TERM: Final = b"term"
CONF_STATE: Final = b"confState"
SCHEDULED_COMPACT_REV: Final = b"scheduledCompactRev"
FINISHED_COMPACT_REV: Final = b"finishedCompactRev"
STORAGE_VERSION: Final = b"storageVersion"
# Keys of `meta` that may differ between members with the same data. Maintenance.Hash skips them.
VOLATILE_META: Final = (CONSISTENT_INDEX, TERM, STORAGE_VERSION)

CLUSTER_VERSION: Final = b"clusterVersion"
DOWNGRADE: Final = b"downgrade"
MEMBER_REMOVED: Final = b"removed"


def encode_u64(value: int) -> bytes:
    """Return a consistent index or term as it is stored."""
    return value.to_bytes(8, "big")


def decode_u64(value: bytes | None) -> int:
    """Return a stored consistent index or term; 0 when it is absent. Raises ValueError."""
    if not value:
        return 0
    if len(value) != 8:
        raise ValueError(f"malformed integer of {len(value)} bytes")
    return int.from_bytes(value, "big")


def layout_version(stored: bytes | None, term: bytes | None) -> str:
    """Return a file's storage version: `storageVersion` if set, else 3.5.0 if it has a `term`, else "" (older)."""
    if stored:
        return stored.decode("utf-8", "replace")
    return "3.5.0" if term else ""


def encode_conf_state(state: ConfState) -> bytes:
    """Return the JSON of a configuration."""
    fields: dict[str, object] = {}
    if state.voters:
        fields["voters"] = state.voters
    if state.learners:
        fields["learners"] = state.learners
    if state.voters_outgoing:
        fields["voters_outgoing"] = state.voters_outgoing
    if state.learners_next:
        fields["learners_next"] = state.learners_next
    fields["auto_leave"] = state.auto_leave
    return json.dumps(fields, separators=(",", ":")).encode()


def decode_learners(value: bytes | None) -> list[int]:
    """Return the learners of a stored configuration; none if it is absent or malformed, because etcd never reads it."""
    try:
        return [int(each) for each in json.loads(value or b"")["learners"]]
    except ValueError, KeyError, TypeError:
        return []


def member_key(member_id: int) -> bytes:
    """Return the key of a member."""
    return b"%x" % member_id


def parse_member_key(key: bytes) -> int:
    """Return the member's id. Raises ValueError."""
    return int(key, 16)


def lease_key(lease_id: int) -> bytes:
    """Return the key of a lease; ids are signed."""
    return lease_id.to_bytes(8, "big", signed=True)


def parse_lease_key(key: bytes) -> int:
    """Return the lease's id. Raises ValueError."""
    if len(key) != 8:
        raise ValueError(f"malformed lease key of {len(key)} bytes")
    return int.from_bytes(key, "big", signed=True)


def encode_lease(lease_id: int, ttl_s: int, remaining_ttl_s: int) -> bytes:
    """Return leasepb.Lease."""
    return varint_field(1, lease_id) + varint_field(2, ttl_s) + varint_field(3, remaining_ttl_s)


def decode_lease(value: bytes) -> tuple[int, int, int]:
    """Return id, TTL and remaining TTL in seconds. Raises ValueError."""
    scanner = FieldScanner(value)
    fields = [0, 0, 0]
    while scanner.next():
        if scanner.number <= 3:
            fields[scanner.number - 1] = signed(scanner.unsigned())
    return fields[0], fields[1], fields[2]


def encode_alarm(member_id: int, alarm: int) -> bytes:
    """Return etcdserverpb.AlarmMember, the key of an alarm."""
    return varint_field(1, member_id) + varint_field(2, alarm)


def decode_alarm(key: bytes) -> tuple[int, int]:
    """Return the member and the alarm's type. Raises ValueError."""
    fields = FieldScanner(key)
    member_id = 0
    alarm = 0
    while fields.next():
        if fields.number == 1:
            member_id = fields.unsigned()
        elif fields.number == 2:
            alarm = signed(fields.unsigned())
    return member_id, alarm
