"""The membership as of each entry that a database already contains, from a snapshot's v2 store and the later entries.

Raft must apply such a configuration change again, unless it was rejected the first time. The shadow decides that. For a
database without a storage version, or one that was just restored, it is also authoritative; see `old_membership`.
"""

from collections.abc import Callable
from typing import Final

from quorate.errors import CorruptError
from quorate.interfaces import Log
from quorate.membership.cluster import Cluster
from quorate.membership.member import Member
from quorate.membership.v2store import Membership, decode_v2store
from quorate.membership.version import Version, parse_version
from quorate.proto import membership_pb2
from quorate.raft.types import (
    ADD_LEARNER_NODE,
    ADD_NODE,
    ENTRY_NORMAL,
    NO_LIMIT,
    UPDATE_NODE,
    ConfChange,
    Entry,
    Snapshot,
)
from quorate.server.apply.v2_entries import as_v3
from quorate.server.shared.entry import parse_entry
from quorate.server.shared.raft_log import conf_change, loaded
from quorate.storage import schema

# An entry is parsed only if it has one of these: the method of a v2 write, or the tag of a v3 request for the
# membership (CLUSTER_VERSION_SET or CLUSTER_MEMBER_ATTR_SET).
_MARKS: Final = (b"\x12\x03PUT", b"\x12\x04POST", b"\xa2\x51", b"\xaa\x51")

ReadMeta = Callable[[bytes], bytes | None]
"""Returns the value of a key in a database's bucket `meta`."""


class Shadow:
    """`cluster` is the membership as of the last entry that was passed in."""

    def __init__(self, log: Log, snapshot: Snapshot, stored: Cluster, meta: ReadMeta) -> None:
        """`stored` is the database's membership. Raises CorruptError if the snapshot's data is invalid."""
        start = stored_membership(snapshot)
        self.v2_keys = start.user_keys
        self.cluster = Cluster.from_membership(log, _at_index(start, snapshot), NO_LIMIT)
        self.cluster.set_id(stored.local_id, stored.cluster_id)
        is_old = not meta(schema.STORAGE_VERSION) and (snapshot.index == 0 or bool(snapshot.data))
        self.is_authoritative = is_old or is_just_restored(snapshot, meta)
        self._stored = stored
        # A database without a term may lack voters, which etcd 3.4 stored elsewhere.
        self._additions = [ADD_NODE, ADD_LEARNER_NODE] if meta(schema.TERM) else [ADD_LEARNER_NODE]
        self._last_learners = set(schema.decode_learners(meta(schema.CONF_STATE)))
        if not self.is_authoritative:  # a voter of the database stays one
            self._last_learners -= {each.id for each in stored.voters()}
        listed_voters = {each.id for each in start.members.values() if not each.is_learner}
        self._updated = listed_voters & set(snapshot.conf_state.learners)

    def change(self, change: ConfChange) -> bool:
        """Apply a configuration change. Return False if it was rejected the first time. Raises CorruptError."""
        kind, node_id, context = change.type, change.node_id, change.context or b""
        if node_id == 0 or self.cluster.validate(kind, node_id, context) is not None:
            return False
        # The shadow may not show the reason: a peer URL that was taken, or the limit on learners at that time.
        if kind in self._additions and not self._stored.has_seen(node_id):
            return False
        # Before 3.5.31, etcd takes an updated learner for a voter, and rejects its promotion. Only the Raft
        # configuration that the database has recorded shows whether that happened.
        if kind == ADD_NODE and node_id in self._updated and node_id in self._last_learners:
            return False
        if kind == UPDATE_NODE:
            self._updated.add(node_id)
        self.cluster.apply(kind, node_id, context)
        return True

    def replay(self, entries: list[Entry]) -> None:
        """Pass in entries that the database contains. Raises CorruptError and OSError."""
        for entry in entries:
            if entry.type != ENTRY_NORMAL:
                self.change(conf_change(entry))
            elif self.is_authoritative:
                self.follow(loaded(entry))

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

    def membership(self) -> Membership:
        """Return a copy of the membership. The database adds what a restore leaves out of the v2 store."""
        members = {member.id: member.clone() for member in self.cluster.member_list()}
        for member in members.values():
            stored = self._stored.member(member.id)
            if not member.name and stored is not None:
                member.name = stored.name
        return Membership(members, set(self.cluster.removed), self.cluster.version or self._stored.version)


def is_just_restored(snapshot: Snapshot, meta: ReadMeta) -> bool:
    """Return whether a restore wrote this snapshot and its v2 store, and the database has applied nothing since."""
    is_at_snapshot = meta(schema.CONSISTENT_INDEX) == schema.encode_u64(snapshot.index)
    return snapshot.term == 1 and bool(snapshot.data) and is_at_snapshot  # elected leaders have later terms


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
