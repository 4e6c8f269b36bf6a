"""Detect that a cluster has been restored from a backup or replaced since the console last read from it."""

from contextlib import suppress
from dataclasses import dataclass

from quorate.client import Client, PermissionDeniedError
from quorate.proto import rpc_pb2 as pb


@dataclass(frozen=True)
class Past:
    """A point in a cluster's history.

    Each Raft entry creates at most one revision, so the Raft index minus the revision never decreases. A restore breaks
    this rule, because it keeps the backup's revisions but starts a new Raft log.
    """

    cluster: int
    index: int  # the index of an applied Raft entry
    revision: int  # the revision after that entry, or a later one

    def leads_to(self, status: pb.StatusResponse) -> bool:
        """Return whether `status` can follow from this point. It must come from a member that has caught up to it."""
        others = status.raftIndex - status.header.revision
        same = status.header.cluster_id == self.cluster
        return same and status.raftIndex >= self.index and others >= self.index - self.revision

    async def still_holds(self, client: Client) -> bool:
        """Return whether the cluster's history still includes this point. Raises EtcdError."""
        with suppress(PermissionDeniedError):
            await client.range("health", count_only=True)  # a linearizable read, so that the member has caught up
        return self.leads_to(await client.status())
