"""The membership as of each entry that a database already contains, from a snapshot's v2 store and the later entries.

Raft must apply such a configuration change again, unless it was rejected the first time. The shadow decides that. For a
database without a storage version it is also the true membership; see `old_membership`.
"""

from __future__ import annotations

from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import Log
from quorate.membership.cluster import Cluster
from quorate.membership.member import Member
from quorate.membership.v2store import Membership, decode_v2store
from quorate.membership.version import Version, parse_version
from quorate.proto import membership_pb2
from quorate.raft.types import ADD_LEARNER_NODE, ADD_NODE, ENTRY_NORMAL, NO_LIMIT, ConfChange, Entry, Snapshot
from quorate.server.apply.v2_entries import as_v3
from quorate.server.shared.entry import parse_entry

# An entry is parsed only if it has one of these: the method of a v2 write, or the tag of a v3 request for the
# membership (CLUSTER_VERSION_SET or CLUSTER_MEMBER_ATTR_SET).
_MARKS: Final = (b"\x12\x03PUT", b"\x12\x04POST", b"\xa2\x51", b"\xaa\x51")


class Shadow:
    """`cluster` is the membership as of the last entry that was passed in."""

    def __init__(self, log: Log, snapshot: Snapshot, stored: Cluster, is_authoritative: bool) -> None:
        """`stored` is the database's membership. Raises CorruptError if the snapshot's data is invalid."""
        start = stored_membership(snapshot)
        self.v2_keys = start.user_keys
        self.cluster = Cluster.from_membership(log, _at_index(start, snapshot), NO_LIMIT)
        self.cluster.set_id(stored.local_id, stored.cluster_id)
        self.is_authoritative = is_authoritative
        self._stored = stored

    def change(self, change: ConfChange) -> bool:
        """Apply a configuration change. Return False if it was rejected the first time. Raises CorruptError."""
        kind, node_id, context = change.type, change.node_id, change.context or b""
        if node_id == 0 or self.cluster.validate(kind, node_id, context) is not None:
            return False
        if self._may_miss_rejection(kind) and not self._stored.has_seen(node_id):
            return False
        self.cluster.apply(kind, node_id, context)
        return True

    def _may_miss_rejection(self, kind: int) -> bool:
        """Return whether only the database shows that a change of this kind was accepted.

        The limit on learners may have changed since. And from 3.6 on, a snapshot's data may be ahead of its index, so
        that a peer URL looks free. An older database can lack members, so it is asked only if nothing else can tell.
        """
        if not self.is_authoritative:
            return kind in (ADD_NODE, ADD_LEARNER_NODE)
        return kind == ADD_LEARNER_NODE and len(self.cluster.voters()) < len(self.cluster.members)

    def follow(self, entry: Entry) -> object:
        """Take a member's attributes or the cluster version from an entry. Return its request, if it was parsed."""
        data = entry.data
        if entry.type != ENTRY_NORMAL or not data or not any(mark in data for mark in _MARKS):
            return None
        request = as_v3(parse_entry(data, entry.index).request, entry.index)
        if isinstance(request, membership_pb2.ClusterVersionSetRequest):
            self.cluster.version = version_of(request, entry.index)
        elif isinstance(request, membership_pb2.ClusterMemberAttrSetRequest):
            member = self.cluster.member(request.member_ID)
            if member is not None:
                member.name = request.member_attributes.name
                member.client_urls = list(request.member_attributes.client_urls)
        return request


def version_of(request: membership_pb2.ClusterVersionSetRequest, index: int) -> Version:
    """Return the cluster version that the entry at `index` sets. Raises CorruptError."""
    try:
        return parse_version(request.ver)
    except ValueError as error:
        raise CorruptError("raft log", -1, f"entry {index}: cluster version: {error}") from error


def stored_membership(snapshot: Snapshot) -> Membership:
    """Return the membership in a snapshot's data, if it has any. Raises CorruptError if the data is invalid."""
    try:
        return decode_v2store(snapshot.data) if snapshot.data else Membership({}, set(), None)
    except ValueError as error:
        raise CorruptError("raft snapshot", snapshot.index, str(error)) from error


def _at_index(stored: Membership, snapshot: Snapshot) -> Membership:
    """Return the membership as of a snapshot's index.

    The Raft configuration decides who is a member, because the data may come from a leader whose state was ahead of
    that index. It also decides who is a learner: before 3.5.31, `member update` stores a learner as a voter.
    """
    learners = snapshot.conf_state.learners
    members: dict[int, Member] = {}
    for member_id in [*snapshot.conf_state.voters, *learners]:
        known = stored.members.get(member_id)
        members[member_id] = Member(member_id, []) if known is None else known.clone()
        members[member_id].is_learner = member_id in learners
    return Membership(members, stored.removed - members.keys(), stored.version)
