"""Test helper that opens HTTP/2 client connections (`quorate.wire`) with the same `Socket` class that a member uses."""

from quorate.runtime.loop import UvLoop
from quorate.runtime.sockets import Socket, SocketGroup
from quorate.sched.limits import Limits
from quorate.wire.client import ClientConnection


class Connector:
    """Opens HTTP/2 client connections that accept responses of any size."""

    def __init__(self, loop: UvLoop) -> None:
        self.loop = loop
        self.limits = Limits(max_receive_bytes=2**31 - 1)
        self.limits.keepalive_ns = 0
        self.group = SocketGroup(loop, self.limits)

    async def connect(self, host: str, port: int) -> ClientConnection:
        """Open a connection. Calls can be made at once, and are sent when the server's preface has arrived."""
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
