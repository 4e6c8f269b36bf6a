"""The cluster version, which the leader decides; the storage version, which follows it on each member; downgrades.

Source: etcd server/etcdserver/version/monitor.go.
"""

from typing import Final

from quorate import errors
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.membership.version import (
    SERVER_VERSION,
    V3_5,
    V3_6,
    Version,
    allowed_downgrade,
    decide_cluster_version,
    parse_downgrade_target,
    parse_version,
    storage_steps,
)
from quorate.proto.membership_pb2 import ClusterVersionSetRequest, DowngradeInfoSetRequest
from quorate.server.consensus.proposer import Proposer
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.consensus.snapshots import Snapshots
from quorate.server.read.reads import Reads
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.entry import CLUSTER_VERSION_SET, DOWNGRADE_INFO_SET
from quorate.storage import schema
from quorate.version import ETCD_VERSION
from quorate.wire.rpc import ServerCall

MONITOR_NS: Final = 4 * SECOND

_CALLER: Final = "etcdserver/server.go"
_MONITOR: Final = "version/monitor.go"


class Versions:
    """Keeps the cluster version and the storage version up to date."""

    def __init__(
        self,
        components: ServerComponents,
        raft: RaftLoop,
        snapshots: Snapshots,
        proposer: Proposer,
        reads: Reads,
    ) -> None:
        self._log = components.log
        self._cluster = components.cluster
        self._backend = components.backend
        self._transport = components.transport
        self._raft = raft
        self._snapshots = snapshots
        self._proposer = proposer
        self._reads = reads
        self._setting = False

    def changed(self, lower: bool) -> None:
        """Handle a new cluster version."""
        self._follow()
        if lower:
            self._snapshots.wanted = True  # older members must be able to read the data directory

    def monitor(self) -> None:
        """Decide the cluster version if this member leads. Called every MONITOR_NS and at the start of its term."""
        self._follow()
        if not self._raft.term_begun or self._setting:
            return
        try:
            version = decide_cluster_version(self._cluster.version, self._server_versions(), self._cluster.downgrade)
        except ValueError as error:
            self._log.error(_MONITOR, "failed to decide the cluster version", error=str(error))
            return
        if version is not None:
            self._setting = True
            request = ClusterVersionSetRequest(ver=str(version))
            self._proposer.propose(CLUSTER_VERSION_SET, request, self._set)

    def _set(self, _error: RpcError | None) -> None:
        """If it could not be set, the monitor tries again."""
        self._setting = False

    def _server_versions(self) -> list[Version | None]:
        local_id = self._cluster.local_id
        return [
            SERVER_VERSION if member.id == local_id else self._transport.server_version(member.id)
            for member in self._cluster.member_list()
        ]

    def _follow(self) -> None:
        """Update the database's storage version to the cluster version. Below 3.6 the key must be absent."""
        version = self._cluster.version
        stored = self._backend.get(schema.META, schema.STORAGE_VERSION)
        if version is None or (str(version).encode() == stored if version >= V3_6 else stored is None):
            return
        current = V3_5 if stored is None else parse_version(stored.decode("latin-1"))
        fields = {"cluster-version": str(version), "storage-version": str(current)}
        self._log.info(_MONITOR, "cluster version differs from storage version.", **fields)
        for step in storage_steps(current, max(version, V3_5, key=Version._order)):
            if step < V3_6:
                self._backend.delete(schema.META, schema.STORAGE_VERSION)
            else:
                self._backend.put(schema.META, schema.STORAGE_VERSION, str(step).encode())
            self._log.info("schema/migration.go", "updated storage version", **{"new-storage-version": str(step)})
        if self._cluster.downgrade.enabled:
            target = self._cluster.downgrade.target_version
            versions = {"target-version": target, "server-version": ETCD_VERSION}
            self._log.info(_MONITOR, "The server is ready to downgrade", **versions)

    def end_downgrade(self) -> None:
        """End a downgrade that is complete; called every `downgrade_check_ns` (etcd: version/monitor.go)."""
        downgrade = self._cluster.downgrade
        if not downgrade.enabled or not self._raft.term_begun:
            return
        target = parse_version(downgrade.target_version).minor_version()
        if all(version is not None and version.minor_version() == target for version in self._server_versions()):
            fields = {"cluster-version": downgrade.target_version}
            self._log.info(_MONITOR, "the cluster has been downgraded", **fields)
            self._proposer.propose(DOWNGRADE_INFO_SET, DowngradeInfoSetRequest(enabled=False))

    def downgrade(self, action: int, text: str, then: Callback, call: ServerCall | None = None) -> None:
        """Validate (0), enable (1) or cancel (2) a downgrade."""
        self._reads.when_current(lambda: self._downgrade(action, text, then, call), then)

    def _downgrade(self, action: int, text: str, then: Callback, call: ServerCall | None) -> None:
        cluster = self._cluster
        if action == 2:
            if not cluster.downgrade.enabled:
                error = errors.NO_INFLIGHT_DOWNGRADE.text
                self._log.warn(_CALLER, "failed to cancel downgrade", error=error)
                then(None)
                return
            self._proposer.propose(DOWNGRADE_INFO_SET, DowngradeInfoSetRequest(enabled=False), then, call)
            return
        if action not in (0, 1):
            then(errors.UNKNOWN_METHOD)
            return
        try:
            target = parse_downgrade_target(text)
        except ValueError:
            then(errors.WRONG_DOWNGRADE_VERSION_FORMAT)
            return
        if cluster.version is None:
            then(errors.CLUSTER_VERSION_UNAVAILABLE)
        elif target != allowed_downgrade(cluster.version):
            then(errors.INVALID_DOWNGRADE_TARGET_VERSION)
        elif cluster.downgrade.enabled:
            then(errors.DOWNGRADE_IN_PROCESS)
        elif action == 0:
            then(None)
        else:
            request = DowngradeInfoSetRequest(enabled=True, ver=str(target))
            self._proposer.propose(DOWNGRADE_INFO_SET, request, then, call)
