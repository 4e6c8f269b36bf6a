"""Entries that say who is in the cluster, which version it has, and how raft is configured.

An entry that the database has seen already is not executed again, but a configuration change among such ones still
counts for raft, unless it was refused. A shadow of the membership tells: it begins with a snapshot's data and follows
the entries. At the database's index it completes the membership there, of which etcd up to 3.5 does not write
everything, or writes it too early. A snapshot without data has the database's configuration, and needs no shadow.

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
from quorate.server.shared import entry as kinds
from quorate.server.shared.parts import ServerParts
from quorate.storage import schema

_CALLER: Final = "etcdserver/server.go"
_ATTRIBUTES_PREFIX: Final = "/0/members/"
_ATTRIBUTES_SUFFIX: Final = "/attributes"
_VERSION_PATH: Final = "/0/version"
_V2_ROOT: Final = b"/0/"  # in every entry of the v2 API that counts


class MembershipApplier:
    """`conf_state` is raft's configuration as of the last applied entry; `removed`: this member is out of it."""

    on_conf_change: Callable[[int, RpcError | None], None]
    """A configuration change was applied or refused, by its id."""

    on_version: Callable[[bool], None]
    """The cluster has another version; True: a lower one."""

    def __init__(self, parts: ServerParts) -> None:
        self._log = parts.log
        self._backend = parts.backend
        self._node = parts.node
        self._transport = parts.transport
        self._cluster = parts.cluster
        self._shadow = parts.cluster
        self.conf_state = ConfState()
        self.removed = False

    def start(self, snapshot: Snapshot, seen: int, term: int) -> None:
        """Begin behind a snapshot; the database has seen entries up to `seen`, of that term (0: it does not say)."""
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
        """See whether the cluster that was loaded has removed this member."""
        self.removed = self.removed or self._cluster.local_id in self._cluster.removed

    # -- New entries

    def execute(self, kind: int, request: object, before: int) -> None:
        """Execute a request that concerns members or versions; `before`: the index of the entry before it."""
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
        """Execute a v2 request: attributes of a member, or the cluster version; other ones had no part in v3."""
        path = request.Path
        if request.Method == "PUT" and path == _VERSION_PATH:
            self._set_version(request.Val, cluster, index - 1)
        elif request.Method == "PUT" and path.startswith(_ATTRIBUTES_PREFIX) and path.endswith(_ATTRIBUTES_SUFFIX):
            try:
                member_id = parse_hex_id(path[len(_ATTRIBUTES_PREFIX) : -len(_ATTRIBUTES_SUFFIX)])
                told = parse_member_json(request.Val)[0]
            except (ValueError, RecursionError) as error:
                raise CorruptError("raft log", -1, f"entry {index}: member attributes: {error}") from error
            cluster.update_attributes(member_id, told.name, told.client_urls)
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

    # -- Configuration changes, and what the database has seen

    def change(self, entry: Entry, new: bool, term: int) -> None:
        """Apply a configuration change; `new`: the database has not seen it. `term` is as for `start`."""
        if entry.type != ENTRY_CONF_CHANGE:
            raise CorruptError("raft log", -1, f"entry {entry.index}: a configuration change of an unknown form")
        try:
            change = decode_conf_change(entry.data or b"")
        except ValueError as error:
            raise CorruptError("raft log", -1, f"entry {entry.index}: configuration change: {error}") from error
        kind, node_id, context = change.type, change.node_id, change.context or b""
        cluster = self._cluster if new else self._shadow
        # Databases without a term may lack voters that etcd 3.4 kept elsewhere.
        additions = (ADD_NODE, ADD_LEARNER_NODE) if term else (ADD_LEARNER_NODE,)
        known = not new and cluster is self._cluster  # in raft's configuration from the start
        # 0 names nobody: raft takes such a change for an empty one, and a client has asked for it.
        refused = MEMBER_NOT_FOUND if node_id == 0 or known else cluster.validate(kind, node_id, context)
        if not new and refused is None and kind in additions and not self._cluster.has_seen(node_id):
            refused = PEER_URL_EXIST  # or too many learners: for a reason that the shadow may not see any more
        if refused is not None:
            change.node_id = 0
            self.conf_state = self._node.apply_conf_change(change)
        else:
            self.conf_state = self._node.apply_conf_change(change)
            cluster.apply(kind, node_id, context)
            if new:
                self._backend.put(schema.META, schema.CONF_STATE, schema.encode_conf_state(self.conf_state))
            self._tell_transport(kind, node_id)
        if new:
            self.on_conf_change(change.id, refused)

    def follow(self, entry: Entry, seen: int, term: int) -> None:
        """Take from an entry that the database has seen what it says of members and version; as for `start`."""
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
        """Complete the database's membership as of its index by what the log has told.

        etcd up to 3.4, which stores no term, writes changes of the membership before the index of their entries.
        """
        if term == 0:
            self._cluster.replace(self._shadow.membership(), self._backend)
        else:
            self._cluster.adopt(self._shadow.membership())

    def _tell_transport(self, kind: int, node_id: int) -> None:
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


def told_by(snapshot: Snapshot) -> Membership:
    """Return what a snapshot's data say of the membership, if there are any. CorruptError when they make no sense."""
    try:
        return decode_v2store(snapshot.data) if snapshot.data else Membership({}, set(), None)
    except ValueError as error:
        raise CorruptError("raft snapshot", snapshot.index, str(error)) from error


def membership_at(snapshot: Snapshot) -> Membership:
    """Return the membership as of a snapshot's index.

    The configuration tells who is in it: the data may come from a leader whose state was further than that index.
    """
    told = told_by(snapshot)
    learners = snapshot.conf_state.learners
    members: dict[int, Member] = {}
    for member_id in [*snapshot.conf_state.voters, *learners]:
        known = told.members.get(member_id)
        members[member_id] = Member(member_id, []) if known is None else known.clone()
        members[member_id].is_learner = member_id in learners
    return Membership(members, told.removed - members.keys(), told.version)
