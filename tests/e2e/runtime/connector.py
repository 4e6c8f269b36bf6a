"""Client connections over the member's `Socket` class, to test both roles of `wire`."""

from __future__ import annotations

from quorate.interfaces import NullLog
from quorate.runtime.loop import UvLoop
from quorate.runtime.sockets import Socket, SocketGroup
from quorate.sched.limits import Limits
from quorate.wire.client import ClientConnection


class Connector:
    """Opens connections in the client's role. A server's messages may be of any length."""

    def __init__(self, loop: UvLoop) -> None:
        self.loop = loop
        self.limits = Limits(max_receive_bytes=2**31 - 1)
        self.limits.max_assembly_bytes = 2**31 - 1
        self.limits.keepalive_ns = 0
        self.group = SocketGroup(loop, self.limits, NullLog())

    async def connect(self, host: str, port: int) -> ClientConnection:
        """Open one connection. Calls may be made at once; they leave when the server has greeted."""
        authority = f"{host}:{port}".encode()
        conn = ClientConnection(self.limits, self.loop.monotonic_ns, self.group.stats, authority, b"http")
        sock = ClientSocket(self.group, conn)
        await self.loop.aio.create_connection(lambda: sock, host, port)
        return conn

    def close(self) -> None:
        self.group.abort_all()


class ClientSocket(Socket):
    """The socket of a client connection."""

    def __init__(self, group: SocketGroup, endpoint: ClientConnection) -> None:
        super().__init__(group, endpoint)
        endpoint.deadline_set = self._deadline_set

    def _deadline_set(self) -> None:
        self.group.arm(self)
