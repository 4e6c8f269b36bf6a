"""Applies the entries that change the membership, the cluster version or the Raft configuration.

An entry that the database already contains is not executed again. If it is a configuration change, Raft must still
apply it, unless the `shadow` finds that it was rejected the first time. A snapshot with a configuration but without
data has the database's configuration, and needs no shadow.

Source: etcd server/etcdserver/server.go (applyConfChange).
"""

from collections.abc import Callable
from functools import partial
from typing import Final, cast

from quorate.errors import MEMBER_NOT_FOUND, CorruptError, RpcError
from quorate.membership.version import Downgrade
from quorate.proto import membership_pb2
from quorate.raft.types import REMOVE_NODE, UPDATE_NODE, ConfChange, ConfState, Entry, Snapshot
from quorate.server.apply.old_membership import take_shadow
from quorate.server.apply.shadow import Shadow, version_of
from quorate.server.apply.v2_entries import as_v3, note_v2_keys, writes_v2_key
from quorate.server.audit.recorder import Recorder
from quorate.server.shared import entry as kinds
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.raft_log import conf_change
from quorate.storage import schema

_CALLER: Final = "etcdserver/server.go"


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
        self._loop = components.loop
        self._note_v2_keys = partial(note_v2_keys, components.disk, components.config.member_dir)
        self._shadow: Shadow | None = None
        self._has_warned_of_v2 = False
        self.conf_state = ConfState()
        self.removed = False

    def start(self, snapshot: Snapshot) -> None:
        """Start after a snapshot. The database may contain later entries."""
        self.conf_state = snapshot.conf_state
        if snapshot.conf_state.voters and not snapshot.data:
            self._shadow = None
            self.note_removal()
            return
        self._shadow = Shadow(self._log, snapshot, self._cluster, partial(self._backend.get, schema.META))
        if self._shadow.v2_keys:
            self._warn_of_v2("a Raft snapshot")

    def note_removal(self) -> None:
        """Set `removed` if the loaded membership lists this member as removed."""
        self.removed = self.removed or self._cluster.local_id in self._cluster.removed

    # -- New entries

    def execute(self, kind: int, request: object, index: int) -> None:
        """Execute the membership or version request of the entry at `index`."""
        cluster = self._cluster
        request = as_v3(request, index)
        if isinstance(request, membership_pb2.ClusterVersionSetRequest):
            old, version = cluster.version, version_of(request, index)
            cluster.set_version(version)
            self.on_version(old is not None and version < old)
        elif isinstance(request, membership_pb2.ClusterMemberAttrSetRequest):
            attributes = request.member_attributes
            cluster.update_attributes(request.member_ID, attributes.name, list(attributes.client_urls))
        elif kind == kinds.DOWNGRADE_INFO_SET:
            info = cast(membership_pb2.DowngradeInfoSetRequest, request)
            cluster.set_downgrade(Downgrade(True, info.ver) if info.enabled else Downgrade())
        elif writes_v2_key(request):
            self._warn_of_v2("the Raft log")
        elif kind not in (kinds.V2, kinds.DOWNGRADE_VERSION_TEST):
            raise CorruptError("raft log", -1, f"entry {index} is a request of kind {kind}, which is not supported")

    def _warn_of_v2(self, source: str) -> None:
        if not self._has_warned_of_v2:
            self._has_warned_of_v2 = True
            advice = "Quorate does not serve them, and its next Raft snapshot lacks them; copy what you need to v3"
            self._log.warn(_CALLER, f"ignoring v2 keys in {source}", advice=advice)
            self._loop.work(self._note_v2_keys, lambda _result, _error: None)  # without it, a start may need a flag

    # -- Configuration changes, and entries that the database already contains

    def change(self, entry: Entry, new: bool, audit: Recorder | None = None) -> None:
        """Apply a configuration change. `new` is True if the database does not contain it."""
        change, shadow = conf_change(entry), self._shadow
        if not new:
            # Without a shadow, the change is already in the configuration that Raft started with.
            self._configure(change, shadow is not None and shadow.change(change))
            return
        kind, node_id, context = change.type, change.node_id, change.context or b""
        # Raft treats member ID 0 as an empty change, but the client that requested it must get an error.
        refused = MEMBER_NOT_FOUND if node_id == 0 else self._cluster.validate(kind, node_id, context)
        if audit is not None:
            audit.run(audit.conf_change, entry, change, refused)
        if refused is None:
            self._cluster.apply(kind, node_id, context)
        self._configure(change, refused is None)
        if refused is None:
            self._backend.put(schema.META, schema.CONF_STATE, schema.encode_conf_state(self.conf_state))
        self.on_conf_change(change.id, refused)

    def _configure(self, change: ConfChange, is_accepted: bool) -> None:
        """Pass a configuration change to Raft and the transport."""
        if not is_accepted:
            change.node_id = 0
        self.conf_state = self._node.apply_conf_change(change)
        if is_accepted:
            self._update_transport(change.type, change.node_id)

    def follow(self, entry: Entry, seen: int) -> None:
        """Take note of an entry that the database already contains. `seen` is the index of the database's last one."""
        shadow = self._shadow
        if shadow is None or not shadow.is_authoritative:
            return
        if writes_v2_key(shadow.follow(entry)):
            self._warn_of_v2("the Raft log")
        if entry.index == seen and take_shadow(self._cluster, self._backend, shadow, self._log):
            self._transport.reset_peers(self._cluster.peer_urls())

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
