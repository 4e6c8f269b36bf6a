"""Applies the entries that change the membership, the cluster version or the Raft configuration.

An entry that the database already contains is not executed again. If it is a configuration change, Raft must still
apply it, unless it was rejected the first time. A shadow membership decides that: it starts from the snapshot's data
and follows the entries. On reaching the database's index, the shadow completes the stored membership, because etcd up
to 3.5 stores it incompletely or too early. A snapshot without data has the database's configuration and needs no
shadow.

Source: etcd server/etcdserver/server.go (applyConfChange) and apply_v2.go.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, cast

from quorate.errors import MEMBER_NOT_FOUND, PEER_URL_EXIST, CorruptError, RpcError
from quorate.membership.cluster import Cluster
from quorate.membership.member import Member, parse_hex_id, parse_member_json
from quorate.membership.v2store import Membership, decode_v2store
from quorate.membership.version import Downgrade, parse_version
from quorate.proto import membership_pb2
from quorate.proto.etcdserver_pb2 import Request
from quorate.raft.codec import decode_conf_change
from quorate.raft.types import (
    ADD_LEARNER_NODE,
    ADD_NODE,
    ENTRY_CONF_CHANGE,
    ENTRY_NORMAL,
    NO_LIMIT,
    REMOVE_NODE,
    UPDATE_NODE,
    ConfState,
    Entry,
    Snapshot,
)
from quorate.server.audit.recorder import Recorder
from quorate.server.shared import entry as kinds
from quorate.server.shared.components import ServerComponents
from quorate.storage import schema

_CALLER: Final = "etcdserver/server.go"
_ATTRIBUTES_PREFIX: Final = "/0/members/"
_ATTRIBUTES_SUFFIX: Final = "/attributes"
_VERSION_PATH: Final = "/0/version"
_V2_ROOT: Final = b"/0/"  # occurs in every v2 API entry that has an effect


class MembershipApplier:
    """`conf_state` is Raft's configuration as of the last applied entry. `removed` is set once this member is out."""

    on_conf_change: Callable[[int, RpcError | None], None]
    """Called with the ID of a configuration change and its error, or None if it was applied."""

    on_version: Callable[[bool], None]
    """Called when the cluster version is set. The argument is True if the version was lowered."""

    def __init__(self, components: ServerComponents) -> None:
        self._log = components.log
        self._backend = components.backend
        self._node = components.node
        self._transport = components.transport
        self._cluster = components.cluster
        self._shadow = components.cluster
        self.conf_state = ConfState()
        self.removed = False

    def start(self, snapshot: Snapshot, seen: int, term: int) -> None:
        """Start after a snapshot. The database contains the entries up to `seen`, whose term is `term` (0: unknown)."""
        self.conf_state = snapshot.conf_state
        if snapshot.index > 0 and not snapshot.data:
            self._shadow = self._cluster
            self.note_removal()
            return
        self._shadow = Cluster.from_membership(self._log, membership_at(snapshot), NO_LIMIT)
        self._shadow.set_id(self._cluster.local_id, self._cluster.cluster_id)
        if snapshot.index == seen:
            self._complete(term)

    def note_removal(self) -> None:
        """Set `removed` if the loaded membership lists this member as removed."""
        self.removed = self.removed or self._cluster.local_id in self._cluster.removed

    # -- New entries

    def execute(self, kind: int, request: object, before: int) -> None:
        """Execute a membership or version request. `before` is the index of the previous entry."""
        cluster = self._cluster
        if kind == kinds.CLUSTER_VERSION_SET:
            self._set_version(cast(membership_pb2.ClusterVersionSetRequest, request).ver, cluster, before)
        elif kind == kinds.CLUSTER_MEMBER_ATTR_SET:
            published = cast(membership_pb2.ClusterMemberAttrSetRequest, request)
            attributes = published.member_attributes
            cluster.update_attributes(published.member_ID, attributes.name, list(attributes.client_urls))
        elif kind == kinds.DOWNGRADE_INFO_SET:
            info = cast(membership_pb2.DowngradeInfoSetRequest, request)
            cluster.set_downgrade(Downgrade(True, info.ver) if info.enabled else Downgrade())
        elif kind == kinds.V2:
            self._execute_v2(cast(Request, request), before + 1, cluster)
        elif kind != kinds.DOWNGRADE_VERSION_TEST:
            text = f"entry after {before} is a request of kind {kind}, which is not supported"
            raise CorruptError("raft log", -1, text)

    def _execute_v2(self, request: Request, index: int, cluster: Cluster) -> None:
        """Execute a v2 request that sets member attributes or the cluster version. Other ones do not affect v3."""
        path = request.Path
        if request.Method == "PUT" and path == _VERSION_PATH:
            self._set_version(request.Val, cluster, index - 1)
        elif request.Method == "PUT" and path.startswith(_ATTRIBUTES_PREFIX) and path.endswith(_ATTRIBUTES_SUFFIX):
            try:
                member_id = parse_hex_id(path[len(_ATTRIBUTES_PREFIX) : -len(_ATTRIBUTES_SUFFIX)])
                stored = parse_member_json(request.Val)[0]
            except (ValueError, RecursionError) as error:
                raise CorruptError("raft log", -1, f"entry {index}: member attributes: {error}") from error
            cluster.update_attributes(member_id, stored.name, stored.client_urls)
        else:
            fields = {"method": request.Method, "path": path}
            self._log.debug(_CALLER, "ignored an entry of the v2 API", **fields)

    def _set_version(self, text: str, cluster: Cluster, before: int) -> None:
        try:
            version = parse_version(text)
        except ValueError as error:
            raise CorruptError("raft log", -1, f"entry after {before}: cluster version: {error}") from error
        old = cluster.version
        cluster.set_version(version)
        self.on_version(old is not None and version < old)

    # -- Configuration changes, and entries that the database already contains

    def change(self, entry: Entry, new: bool, term: int, audit: Recorder | None = None) -> None:
        """Apply a configuration change. `new` is True if the database does not contain it. `term` is as in `start`."""
        if entry.type != ENTRY_CONF_CHANGE:
            raise CorruptError("raft log", -1, f"entry {entry.index}: unsupported type of configuration change")
        try:
            change = decode_conf_change(entry.data or b"")
        except ValueError as error:
            raise CorruptError("raft log", -1, f"entry {entry.index}: configuration change: {error}") from error
        kind, node_id, context = change.type, change.node_id, change.context or b""
        cluster = self._cluster if new else self._shadow
        # A database without a term may lack voters, which etcd 3.4 stored elsewhere.
        additions = (ADD_NODE, ADD_LEARNER_NODE) if term else (ADD_LEARNER_NODE,)
        known = not new and cluster is self._cluster  # already in the configuration that Raft started with
        # Raft treats member ID 0 as an empty change, but the client that requested it must get an error.
        refused = MEMBER_NOT_FOUND if node_id == 0 or known else cluster.validate(kind, node_id, context)
        if not new and refused is None and kind in additions and not self._cluster.has_seen(node_id):
            refused = PEER_URL_EXIST  # or too many learners; the shadow may no longer show the reason
        if new and audit is not None:
            audit.run(audit.conf_change, entry, change, refused)
        if refused is not None:
            change.node_id = 0
            self.conf_state = self._node.apply_conf_change(change)
        else:
            self.conf_state = self._node.apply_conf_change(change)
            cluster.apply(kind, node_id, context)
            if new:
                self._backend.put(schema.META, schema.CONF_STATE, schema.encode_conf_state(self.conf_state))
            self._update_transport(kind, node_id)
        if new:
            self.on_conf_change(change.id, refused)

    def follow(self, entry: Entry, seen: int, term: int) -> None:
        """Update the shadow from an entry that the database already contains. The arguments are as in `start`."""
        if self._shadow is self._cluster:
            return
        data = entry.data
        if entry.type == ENTRY_NORMAL and data and _V2_ROOT in data:
            parsed = kinds.parse_entry(data, entry.index)
            if parsed.kind == kinds.V2:
                self._execute_v2(cast(Request, parsed.request), entry.index, self._shadow)
        if entry.index == seen:
            self._complete(term)

    def _complete(self, term: int) -> None:
        """Complete the database's membership from the shadow, which has reached the database's index.

        etcd up to 3.4, which stores no term, writes membership changes before it writes the index of their entries.
        """
        if term == 0:
            self._cluster.replace(self._shadow.membership(), self._backend)
        else:
            self._cluster.adopt(self._shadow.membership())

    def _update_transport(self, kind: int, node_id: int) -> None:
        if node_id == self._cluster.local_id:
            self.removed = self.removed or kind == REMOVE_NODE
            return
        member = self._cluster.member(node_id)
        if kind == REMOVE_NODE:
            self._transport.remove_peer(node_id)
        elif member is not None and kind == UPDATE_NODE:
            self._transport.update_peer(node_id, member.peer_urls)
        elif member is not None:
            self._transport.add_peer(node_id, member.peer_urls)


def stored_membership(snapshot: Snapshot) -> Membership:
    """Return the membership in a snapshot's data, if it has any. Raises CorruptError if the data is invalid."""
    try:
        return decode_v2store(snapshot.data) if snapshot.data else Membership({}, set(), None)
    except ValueError as error:
        raise CorruptError("raft snapshot", snapshot.index, str(error)) from error


def membership_at(snapshot: Snapshot) -> Membership:
    """Return the membership as of a snapshot's index.

    The Raft configuration decides who is a member, because the data may come from a leader whose state was ahead of
    that index.
    """
    stored = stored_membership(snapshot)
    learners = snapshot.conf_state.learners
    members: dict[int, Member] = {}
    for member_id in [*snapshot.conf_state.voters, *learners]:
        known = stored.members.get(member_id)
        members[member_id] = Member(member_id, []) if known is None else known.clone()
        members[member_id].is_learner = member_id in learners
    return Membership(members, stored.removed - members.keys(), stored.version)
