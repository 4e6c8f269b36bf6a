"""Compares the replicated state of all members."""

from quorate.proto import rpc_pb2 as pb
from tests.compat.differential.runner import DifferenceError
from tests.compat.mixed.session import Session

ALL_KEYS = {"key": b"\0", "range_end": b"\0"}


def compare_state(session: Session) -> None:
    """Compare the revision, auth revision, keys, HashKV, leases, users, roles and alarms."""
    session.catch_up()
    session.confirmed(lambda: _compare_keys_and_leases(session))
    session.confirmed(lambda: _compare_users_and_roles(session))
    session.agreed("Maintenance/Alarm", pb.AlarmRequest())
    session.reached["comparisons of the state"] += 1


def _compare_keys_and_leases(session: Session) -> None:
    kvs = session.agreed("KV/Range", pb.RangeRequest(**ALL_KEYS)).kvs
    session.reached["stores above 2,048 keys"] += len(kvs) > 2048
    session.agreed("Maintenance/HashKV", pb.HashKVRequest())
    attached: dict[int, list[bytes]] = {}
    for kv in kvs:
        attached.setdefault(kv.lease, []).append(kv.key)
    attached.pop(0, None)
    for lease in session.agreed("Lease/LeaseLeases", pb.LeaseLeasesRequest()).leases:
        # Only the leader reports a lease's keys. Another member's list shows when it leads, or deletes those keys.
        keys = session.agreed("Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=lease.ID, keys=True)).keys
        if wrong := set(keys) ^ set(attached.pop(lease.ID, [])):
            raise DifferenceError(f"lease {lease.ID} and the store disagree about the keys {sorted(wrong)[:20]}")
        session.reached["leases above 100 keys"] += len(keys) > 100
    if attached:
        raise DifferenceError(f"keys are attached to the missing leases {sorted(attached)}")


def _compare_users_and_roles(session: Session) -> None:
    for name in session.agreed("Auth/UserList", pb.AuthUserListRequest()).users:
        session.agreed("Auth/UserGet", pb.AuthUserGetRequest(name=name))
    for name in session.agreed("Auth/RoleList", pb.AuthRoleListRequest()).roles:
        permissions = session.agreed("Auth/RoleGet", pb.AuthRoleGetRequest(role=name)).perm
        ties = len(permissions) - len({permission.key for permission in permissions})
        # Go's sort changes its algorithm above 12 elements, and its choice of a pivot at 50.
        session.reached["roles above 12 permissions with equal keys"] += len(permissions) > 12 and ties > 0
        session.reached["roles above 50 permissions"] += len(permissions) > 50
