"""Service stubs with the interface of grpcio's generated ones, built on `quorate.client`.

    KVStub(channel).Range(request, timeout) -> RangeResponse        channel: quorate.client.BlockingClient

A failed call raises `exceptions.RpcError`.
"""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Final

from quorate import errors
from quorate.client import BlockingClient, EtcdError, methods
from quorate.client.blocking import BlockingWatcher
from quorate.client.method import Message, Method
from quorate.client.watch import Watcher
from quorate.compat.etcd3.exceptions import RpcError, new_rpc_error
from quorate.proto import rpc_pb2 as pb

CONNECT_S: Final = 3.0
"""A call fails after this long without a connection. Once it is sent, only the caller's timeout applies."""

UNLIMITED_S: Final = 86_400.0
HASH: Final = Method("/etcdserverpb.Maintenance/Hash", pb.HashResponse.FromString, read=True)


def rpc_error(error: EtcdError) -> RpcError:
    """Convert an EtcdError to the error that grpcio would raise."""
    converted = new_rpc_error(error.code, error.text, error.maybe_applied)
    converted.args = error.args  # the message may name the endpoints, but `details` does not
    return converted


class Rpc[Answer]:
    """A unary method."""

    def __init__(self, channel: BlockingClient, method: Method[Answer]) -> None:
        self._channel = channel
        self._method = method

    def __call__(self, request: Message, timeout: float | None = None, **_: object) -> Answer:
        """Make the call. `credentials` and `metadata` are ignored, because the channel logs in. Raises RpcError."""
        try:
            work = _unary(self._channel, self._method, request, timeout)
            return self._channel._runner.run(work, None, UNLIMITED_S if timeout is None else timeout)
        except EtcdError as error:
            raise rpc_error(error) from None


async def _unary[Answer](
    client: BlockingClient, method: Method[Answer], request: Message, timeout: float | None
) -> Answer:
    channel = client._inner.channel
    limit_s = UNLIMITED_S if timeout is None else timeout
    try:
        async with asyncio.timeout(min(CONNECT_S, limit_s)):
            await channel.link()
    except TimeoutError:
        raise channel.naming(EtcdError(errors.UNAVAILABLE, "failed to connect to all addresses")) from None
    return await channel.unary(method, request, limit_s)


class KVStub:
    """Keys."""

    def __init__(self, channel: BlockingClient) -> None:
        self.Range = Rpc(channel, methods.RANGE)
        self.Put = Rpc(channel, methods.PUT)
        self.DeleteRange = Rpc(channel, methods.DELETE_RANGE)
        self.Txn = Rpc(channel, methods.TXN)
        self.Compact = Rpc(channel, methods.COMPACT)


class WatchStub:
    """Watches."""

    def __init__(self, channel: BlockingClient) -> None:
        self._channel = channel

    def Watch(self, request: pb.WatchCreateRequest) -> BlockingWatcher:  # noqa: N802
        """Return a watcher. Unlike grpcio's stream, it carries a single watch and survives reconnects."""
        return BlockingWatcher(self._channel._runner, Watcher(self._channel._inner.channel, request))


class LeaseStub:
    """Leases."""

    def __init__(self, channel: BlockingClient) -> None:
        self.LeaseGrant = Rpc(channel, methods.LEASE_GRANT)
        self.LeaseRevoke = Rpc(channel, methods.LEASE_REVOKE)
        self.LeaseTimeToLive = Rpc(channel, methods.LEASE_TIME_TO_LIVE)
        self.LeaseLeases = Rpc(channel, methods.LEASE_LEASES)
        self._keep_alive = Rpc(channel, methods.LEASE_KEEP_ALIVE)

    def LeaseKeepAlive(  # noqa: N802
        self, requests: Iterable[pb.LeaseKeepAliveRequest], timeout: float | None = None, **_: object
    ) -> Iterator[pb.LeaseKeepAliveResponse]:
        """Yield one response per request."""
        for request in requests:
            yield self._keep_alive(request, timeout)


class ClusterStub:
    """Members."""

    def __init__(self, channel: BlockingClient) -> None:
        self.MemberAdd = Rpc(channel, methods.MEMBER_ADD)
        self.MemberRemove = Rpc(channel, methods.MEMBER_REMOVE)
        self.MemberUpdate = Rpc(channel, methods.MEMBER_UPDATE)
        self.MemberList = Rpc(channel, methods.MEMBER_LIST)
        self.MemberPromote = Rpc(channel, methods.MEMBER_PROMOTE)


class MaintenanceStub:
    """Maintenance, without snapshots."""

    def __init__(self, channel: BlockingClient) -> None:
        self.Alarm = Rpc(channel, methods.ALARM)
        self.Status = Rpc(channel, methods.STATUS)
        self.Defragment = Rpc(channel, methods.DEFRAGMENT)
        self.Hash = Rpc(channel, HASH)
        self.HashKV = Rpc(channel, methods.HASH_KV)
        self.MoveLeader = Rpc(channel, methods.MOVE_LEADER)


class AuthStub:
    """Login, and enabling or disabling authentication. To manage users and roles, use `quorate.client`."""

    def __init__(self, channel: BlockingClient) -> None:
        self.Authenticate = Rpc(channel, methods.AUTHENTICATE)
        self.AuthEnable = Rpc(channel, methods.AUTH_ENABLE)
        self.AuthDisable = Rpc(channel, methods.AUTH_DISABLE)
