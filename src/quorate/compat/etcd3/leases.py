"""Leases. They are not renewed automatically: the program must call `refresh`."""

from collections.abc import Iterator

from quorate.client.ranges import AnyLease
from quorate.compat.etcd3.base import BaseClient, translated
from quorate.compat.etcd3.bound import Bound
from quorate.proto import rpc_pb2 as pb


class Lease(Bound, AnyLease):
    """A lease: `id`, and `ttl` in seconds as granted."""

    _client_attribute = "etcd_client"

    def __init__(self, lease_id: int, ttl: int, etcd_client: LeaseClient) -> None:
        self.id = lease_id
        self.ttl = ttl
        self.etcd_client = etcd_client

    def revoke(self) -> None:
        """Revoke the lease and delete its keys."""
        self.etcd_client.revoke_lease(self.id)

    def refresh(self) -> list[pb.LeaseKeepAliveResponse]:
        """Renew the lease. A TTL of 0 in the response means that it has expired."""
        return list(self.etcd_client.refresh_lease(self.id))

    @property
    def remaining_ttl(self) -> int:
        """The remaining seconds, or -1 if the lease has expired."""
        return self.etcd_client.get_lease_info(self.id).TTL

    @property
    def granted_ttl(self) -> int:
        """The granted TTL, in seconds."""
        return self.etcd_client.get_lease_info(self.id).grantedTTL

    @property
    def keys(self) -> list[bytes]:
        """The keys that are attached to the lease."""
        return list(self.etcd_client.get_lease_info(self.id).keys)


class LeaseClient(BaseClient):
    """The client's lease methods."""

    def lease(self, ttl: int, lease_id: int | None = None) -> Lease:
        """Grant a lease for `ttl` seconds. It is not renewed automatically."""
        granted = self._call(self.leasestub.LeaseGrant, pb.LeaseGrantRequest(TTL=ttl, ID=lease_id))
        return Lease(granted.ID, granted.TTL, self)

    def revoke_lease(self, lease_id: int) -> None:
        """Revoke a lease and delete its keys."""
        self._call(self.leasestub.LeaseRevoke, pb.LeaseRevokeRequest(ID=lease_id))

    def refresh_lease(self, lease_id: int) -> Iterator[pb.LeaseKeepAliveResponse]:
        """Renew a lease once."""
        with translated():
            yield from self.leasestub.LeaseKeepAlive([pb.LeaseKeepAliveRequest(ID=lease_id)], self.timeout)

    def get_lease_info(self, lease_id: int) -> pb.LeaseTimeToLiveResponse:
        """Return a lease's remaining TTL and its keys."""
        return self._call(self.leasestub.LeaseTimeToLive, pb.LeaseTimeToLiveRequest(ID=lease_id, keys=True))
