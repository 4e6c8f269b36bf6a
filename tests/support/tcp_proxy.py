"""A TCP proxy that can close, reset, stall or refuse connections, to inject network faults.

It also serves as a load balancer in front of members, and can terminate TLS.
"""

import asyncio
import contextlib
import socket
import ssl
import struct
from collections.abc import AsyncIterator, Iterator
from itertools import repeat

from tests.support.oracle import Member


class Proxy:
    """Forwards connections to a local port, or each to the next of several ports, and injects faults on request.

    `seen` collects what clients send.
    """

    def __init__(self, target: int | Iterator[int], seen: bytearray | None = None) -> None:
        self._targets = repeat(target) if isinstance(target, int) else target
        self._seen = seen
        self.refusing = False
        self.connections = 0
        self._pairs: set[tuple[asyncio.StreamWriter, asyncio.StreamWriter]] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._answering = asyncio.Event()
        self._answering.set()

    async def start(self, port: int = 0, tls: ssl.SSLContext | None = None) -> Proxy:
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", port, ssl=tls)
        self.port = self._server.sockets[0].getsockname()[1]
        return self

    @property
    def endpoint(self) -> str:
        return f"127.0.0.1:{self.port}"

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if self.refusing:
            writer.transport.abort()
            return
        self.connections += 1
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", next(self._targets))
        except OSError:
            writer.transport.abort()
            return
        pair = (writer, far_writer)
        self._pairs.add(pair)
        up = asyncio.create_task(self._pump(reader, far_writer, from_client=True))
        down = asyncio.create_task(self._pump(far_reader, writer, from_client=False))
        self._tasks |= {up, down}
        await asyncio.wait({up, down}, return_when=asyncio.FIRST_COMPLETED)
        for each in pair:
            each.close()
        self._pairs.discard(pair)

    async def _pump(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, from_client: bool) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(65536):
                if not from_client:
                    await self._answering.wait()
                elif self._seen is not None:
                    self._seen += data
                writer.write(data)
                await writer.drain()

    def cut(self, reset: bool = False) -> None:
        """Close all connections, with FIN or with RST."""
        for pair in list(self._pairs):
            for writer in pair:
                if reset:
                    sock = writer.get_extra_info("socket")
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    writer.transport.abort()
                else:
                    writer.close()

    def hold_responses(self, hold: bool) -> None:
        """Start or stop holding back the data that the server sends."""
        if hold:
            self._answering.clear()
        else:
            self._answering.set()

    async def close(self) -> None:
        self._server.close()
        self.cut()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


@contextlib.asynccontextmanager
async def load_balancer(
    backends: Iterator[Member], *, port: int = 0, tls: ssl.SSLContext | None = None, seen: bytearray | None = None
) -> AsyncIterator[int]:
    """Forward each connection to the next backend, and yield the listening port."""
    proxy = await Proxy((each.client_port for each in backends), seen).start(port, tls)
    try:
        yield proxy.port
    finally:
        await proxy.close()
