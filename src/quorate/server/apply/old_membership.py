"""Corrects the membership that older versions of etcd have left in a database, before the member uses it.

etcd up to 3.5 runs on the membership in its v2 store. It writes a copy to the database, but never reads that, and the
copy can be wrong in every respect: 3.5.1 to 3.5.19 store no update or promotion, a restore with 3.4 keeps the old
cluster's members and removed IDs, `--force-new-cluster` can leave a removed member, and 3.4 stores a change before its
index.

    the database has        its membership
    ----------------------  --------------------------------------------------------------------------------------
    no storage version      is replaced by that of the snapshot's v2 store and the WAL, as of the database's index
    storage version 3.6     is what etcd lists; only members that Raft does not know, or has removed, are deleted
    storage version 3.7     is never corrected: etcd 3.7 takes Raft's configuration from it, so a member that the WAL
                            does not name may be a live voter

Under the first two rules, an ID that is still a member no longer counts as removed. The first rule also holds for a
database of any version that `etcdctl` 3.4 has just restored, because that writes the new members only to the v2 store.

If the WAL ends before the database's index, the missing entries may add members. The first rule then keeps the IDs that
only the database has, and `apply.membership` completes it when the rest has arrived. The second rule does nothing.

A correction is stored by the database's next commit. After a crash, the next start makes it again.
"""

from functools import partial
from typing import Final

from quorate.errors import LocalDamageError
from quorate.interfaces import Log, NullLog
from quorate.membership.cluster import Cluster
from quorate.membership.member import hex_id, member_json
from quorate.membership.v2store import Membership
from quorate.membership.version import V3_5, V3_7, Version, parse_version
from quorate.raft.types import ADD_LEARNER_NODE, ADD_NODE, ENTRY_NORMAL, Entry, Snapshot
from quorate.server.apply.shadow import Shadow, is_just_restored
from quorate.server.shared.raft_log import conf_changes, has_padding
from quorate.storage import schema
from quorate.storage.backend import Backend

_CALLER: Final = "server/apply/old_membership.py"


def stored_version(backend: Backend) -> Version:
    """Return the database's storage version; 3.5 stands for everything below 3.6. Raises CorruptError."""
    stored = backend.get(schema.META, schema.STORAGE_VERSION)
    try:
        return V3_5 if not stored else parse_version(stored.decode("latin-1"))
    except ValueError as error:
        raise LocalDamageError(backend.path, -1, f"bucket meta: storageVersion: {error}") from error


def has_true_members(backend: Backend, snapshot: Snapshot) -> bool:
    """Return whether the database's members define Raft's configuration, whatever the snapshot and the WAL name."""
    return stored_version(backend) >= V3_7 and not is_just_restored(snapshot, partial(backend.get, schema.META))


def correct_membership(
    cluster: Cluster, backend: Backend, index: int, term: int, snapshot: Snapshot, entries: list[Entry], log: Log
) -> None:
    """Correct a cluster that was loaded from `backend`, whose last entry has `index` and `term` (0: unknown).

    `entries` follow the snapshot. Raises CorruptError and OSError.
    """
    if has_true_members(backend, snapshot):
        return
    applied = [each for each in entries if each.index <= index]
    shadow = Shadow(NullLog(), snapshot, cluster, partial(backend.get, schema.META))
    shadow.replay(applied)
    known = [Entry(ENTRY_NORMAL, snapshot.term, snapshot.index, None), *applied]
    is_complete = known[-1].index >= index and (not applied or term in (0, known[-1].term))
    if shadow.is_authoritative:
        take_shadow(cluster, backend, shadow, log, is_complete)
    if shadow.is_authoritative or not is_complete:
        return
    state = snapshot.conf_state
    added = [change.node_id for change in conf_changes(entries) if change.type in (ADD_NODE, ADD_LEARNER_NODE)]
    named = {*state.voters, *state.learners, *added}
    if has_padding(known):  # a sole voter's start pads its WAL, and the lost entries may have added learners
        named |= {member.id for member in cluster.member_list() if member.is_learner}
    gone = shadow.cluster.removed & cluster.members.keys()
    members = {member.id: member for member in cluster.member_list() if member.id in named - gone}
    if members:  # `etcdctl backup` removes all configuration changes from the WAL
        _replace(cluster, backend, Membership(members, (cluster.removed | gone) - members.keys(), cluster.version), log)


def take_shadow(cluster: Cluster, backend: Backend, shadow: Shadow, log: Log, is_complete: bool = True) -> bool:
    """Give the cluster and its database the shadow's membership. Return whether that has changed them."""
    true = shadow.membership()
    if not is_complete:
        true.members |= {each.id: each for each in cluster.member_list() if not shadow.cluster.has_seen(each.id)}
        true.removed |= cluster.removed - true.members.keys()
    return _replace(cluster, backend, true, log)


def _replace(cluster: Cluster, backend: Backend, new: Membership, log: Log) -> bool:
    old = cluster.membership()
    corrections = [
        (hex_id(each), _describe(old, each), _describe(new, each))
        for each in sorted({*old.members, *old.removed, *new.members, *new.removed})
    ]
    corrections = [each for each in corrections if each[1] != each[2]]
    for member_id, before, after in corrections:
        fields = {"member-id": member_id, "stored": before, "corrected": after}
        log.warn(_CALLER, "corrected a member that an older etcd had stored in the database", **fields)
    if old.version != new.version:
        log.info(_CALLER, "took the cluster version from the v2 store", **{"cluster-version": str(new.version)})
    elif not corrections:
        return False
    cluster.replace(new, backend)
    return True


def _describe(membership: Membership, member_id: int) -> str:
    member = membership.members.get(member_id)
    states = [] if member is None else [member_json(member).decode()]
    states += ["removed"] if member_id in membership.removed else []
    return " and ".join(states) or "unknown"
