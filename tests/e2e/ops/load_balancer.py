"""A TCP load balancer in front of members, which can terminate TLS."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

from tests.support.oracle import Member


@asynccontextmanager
async def load_balancer(
    backends: Iterator[Member], *, port: int = 0, tls: ssl.SSLContext | None = None, seen: bytearray | None = None
) -> AsyncIterator[int]:
    """Forward each connection to the next backend, and yield the listening port. `seen` collects what clients send."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seen: bytearray | None = None) -> None:
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                if seen is not None:
                    seen += data
                writer.write(data)
        writer.close()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        backend_reader, backend_writer = await asyncio.open_connection("127.0.0.1", next(backends).client_port)
        await asyncio.gather(copy(reader, backend_writer, seen), copy(backend_reader, writer))

    async with await asyncio.start_server(forward, "127.0.0.1", port, ssl=tls) as server:
        yield server.sockets[0].getsockname()[1]
