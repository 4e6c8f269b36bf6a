"""One HTTP GET from a member, usually of /metrics. The response also reveals its clock and its certificates."""

import asyncio
import email.utils
import http
import ssl
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from quorate.client.target import Target, TlsOptions
from quorate.ops.probe.access import Access
from quorate.ops.probe.ports import connect, server_chain


@dataclass(frozen=True)
class Scrape:
    """An HTTP response. `clock_s` is how far the member's clock is ahead of the local one (±0.5 s; 0 if unknown)."""

    status: int
    reason: str
    text: str
    clock_s: float
    chain: Sequence[bytes]  # the server's certificates, in DER


async def scrape_member(access: Access, endpoint: str, member_id: int, path: str = "/metrics") -> Scrape:
    """Like `scrape`. If the endpoint serves only gRPC, use that of `access.metrics_urls` which has the member's ID."""
    try:
        found = await scrape(access.target(endpoint), access.tls, path)
    except ValueError, ssl.SSLError, ConnectionResetError:
        if other := await _scrape_listed(access, member_id, path):
            return other
        raise
    return found if found.status == http.HTTPStatus.OK else await _scrape_listed(access, member_id, path) or found


async def _scrape_listed(access: Access, member_id: int, path: str) -> Scrape | None:
    """Ask all URLs at once, so that one that hangs delays only its own member."""

    async def ask(target: Target) -> Scrape | None:
        with suppress(OSError, ValueError):
            found = await scrape(target, access.tls)
            if f'etcd_server_id{{server_id="{member_id:x}"}}' in found.text:
                return found if path == "/metrics" else await scrape(target, access.tls, path)
        return None

    tasks = [asyncio.create_task(ask(access.target(url))) for url in access.metrics_urls if member_id]
    try:
        for task in asyncio.as_completed(tasks):
            if found := await task:
                return found
        return None
    finally:
        for each in tasks:
            each.cancel()


async def scrape(target: Target, tls: TlsOptions | None, path: str = "/metrics") -> Scrape:
    """GET a path. Raises OSError if the connection fails or times out, and ValueError if the reply is not HTTP."""
    context = None
    if target.tls:
        context = target.tls_context(tls or TlsOptions())
        context.set_alpn_protocols(["http/1.1"])
    name = ((tls and tls.server_name) or target.full_host) if target.tls else None
    reader, writer = await connect(target, context, name)
    try:
        # With HTTP/1.0 the body is not chunked, and ends when the connection closes.
        writer.write(b"GET %b HTTP/1.0\r\nHost: %b\r\n\r\n" % (path.encode(), target.authority))
        begun_s = time.time()
        head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
        midpoint_s = (begun_s + time.time()) / 2
        body = await reader.read()
        chain = server_chain(writer)
    except (asyncio.IncompleteReadError, asyncio.LimitOverrunError, ConnectionError, ssl.SSLError) as error:
        raise ValueError(f"invalid HTTP response: {error}") from None
    finally:
        writer.transport.abort()
    first, *lines = head.split("\r\n")
    protocol, status, reason = [*first.split(" ", 2), "", ""][:3]
    if not protocol.startswith("HTTP/") or not status.isdigit():
        raise ValueError(f"invalid HTTP response: {first[:80]}")
    date = next((value for name, _, value in [line.partition(":") for line in lines] if name.lower() == "date"), "")
    return Scrape(
        int(status),
        reason,
        body.decode(errors="replace"),
        # The Date header is truncated to whole seconds, so add half a second.
        email.utils.parsedate_to_datetime(date.strip()).timestamp() + 0.5 - midpoint_s if date else 0.0,
        chain,
    )
