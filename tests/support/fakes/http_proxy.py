"""A proxy for HTTP CONNECT, HTTP forwarding and SOCKS5. It connects to loopback, whatever host is requested."""

import asyncio
import base64
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from urllib.parse import urlsplit


@dataclass(frozen=True)
class Seen:
    """One request to the proxy. `method` is an HTTP method or "SOCKS5"."""

    method: str
    target: str
    credentials: str


class ProxyServer:
    """A fake proxy server. `ports` maps each port that clients may request to the loopback port that serves it.

    A request for any other port gets status 403.
    """

    def __init__(self, ports: dict[int, int]) -> None:
        self.ports = ports
        self.seen: list[Seen] = []
        self.address = ""
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._run()), daemon=True)
        self._thread.start()
        self._ready.wait()

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()

    async def _run(self) -> None:
        self._loop, self._stop = asyncio.get_running_loop(), asyncio.Event()
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        self._ready.set()
        await self._stop.wait()
        server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError, EOFError, asyncio.CancelledError):
            first = await reader.readexactly(1)
            seen, head = await (_socks5(reader, writer) if first == b"\x05" else _request(reader, first))
            self.seen.append(seen)
            port = urlsplit(seen.target if "://" in seen.target else f"//{seen.target}").port
            if port not in self.ports:
                writer.write(b"\x05\x02\x00\x01" + bytes(6) if first == b"\x05" else b"HTTP/1.1 403 Forbidden\r\n\r\n")
            else:
                await self._relay(seen, head, reader, writer, self.ports[port])
        writer.close()

    async def _relay(
        self, seen: Seen, head: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, port: int
    ) -> None:
        back, out = await asyncio.open_connection("127.0.0.1", port)
        try:
            if seen.method == "SOCKS5":
                writer.write(b"\x05\x00\x00\x03\x05proxy\x00\x00")
            elif seen.method == "CONNECT":
                writer.write(b"HTTP/1.1 200 Connection established\r\nVia: test\r\n\r\n")
            else:
                out.write(head)
            await asyncio.gather(_copy(reader, out), _copy(back, writer))
        finally:
            out.close()


async def _request(reader: asyncio.StreamReader, first: bytes) -> tuple[Seen, bytes]:
    """Read an HTTP proxy request. Return a record of it, and the request line and headers to forward.

    The forwarded headers ask the origin server to close the connection after one response.
    """
    line, *headers = (first + await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
    method, target, version = line.split()
    encoded = "".join(each.split()[-1] for each in headers if each.startswith("Proxy-Authorization: Basic "))
    path = "/" + target.partition("://")[2].partition("/")[2]
    kept = [each for each in headers if not each.startswith("Proxy-")]
    head = "\r\n".join([f"{method} {path} {version}", "Connection: close", *kept])
    return Seen(method, target, base64.b64decode(encoded).decode()), head.encode()


async def _socks5(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> tuple[Seen, bytes]:
    async def read_length_prefixed() -> bytes:
        return await reader.readexactly((await reader.readexactly(1))[0])

    credentials = ""
    if 2 in await read_length_prefixed():
        writer.write(b"\x05\x02")
        await reader.readexactly(1)
        credentials = (await read_length_prefixed() + b":" + await read_length_prefixed()).decode()
        writer.write(b"\x01\x00")
    else:
        writer.write(b"\x05\x00")
    is_name = (await reader.readexactly(4))[3] == 3
    host = (await read_length_prefixed()).decode() if is_name else ".".join(map(str, await reader.readexactly(4)))
    return Seen("SOCKS5", f"{host}:{int.from_bytes(await reader.readexactly(2), 'big')}", credentials), b""


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
    writer.close()


@contextmanager
def proxy_server(ports: dict[int, int]) -> Iterator[ProxyServer]:
    server = ProxyServer(ports)
    try:
        yield server
    finally:
        server.close()
