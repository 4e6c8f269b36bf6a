"""What stands before members: a load balancer, with TLS or without."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress

from tests.support.oracle import Member


@asynccontextmanager
async def front(
    backends: Iterator[Member], *, port: int = 0, tls: ssl.SSLContext | None = None, seen: bytearray | None = None
) -> AsyncIterator[int]:
    """Lead each connection to the next of some members; give the port. `seen` gets what clients send."""

    async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, seen: bytearray | None = None) -> None:
        with suppress(OSError):
            while data := await reader.read(1 << 16):
                if seen is not None:
                    seen += data
                writer.write(data)
        writer.close()

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there, back = await asyncio.open_connection("127.0.0.1", next(backends).client_port)
        await asyncio.gather(copy(reader, back, seen), copy(there, writer))

    async with await asyncio.start_server(forward, "127.0.0.1", port, ssl=tls) as server:
        yield server.sockets[0].getsockname()[1]
