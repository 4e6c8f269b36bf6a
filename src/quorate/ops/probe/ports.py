"""Probe a member's ports: whether one accepts connections, hangs, serves plaintext, or requires a certificate."""

import asyncio
import ssl
from dataclasses import dataclass

from quorate.client.target import Target, TlsOptions
from quorate.tls.validity import Validity

RESPONSE_TIMEOUT_S = 1.0  # a process that is not hung responds within this time
TLS_TIMEOUT_S = 2.0  # the same, including a TLS handshake


@dataclass(frozen=True)
class PortProbe:
    """What a client without a certificate finds at a port that should use TLS."""

    certificate: Validity | None = None
    is_open: bool = False  # the port responds without a client certificate
    plaintext: bool = False  # the port serves plaintext only


async def connect(
    target: Target, context: ssl.SSLContext | None = None, name: str | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if target.path:
        return await asyncio.open_unix_connection(target.path, ssl=context, server_hostname=name)
    if (proxy := target.proxy()) is not None:  # the same route as gRPC, so that both work or fail together
        tunnel = await proxy.connect_async((target.full_host, target.dialled_port()))
        return await asyncio.open_connection(sock=tunnel, ssl=context, server_hostname=name)
    address = target.lookup_name(), target.dialled_port()
    try:
        return await asyncio.open_connection(*address, ssl=context, server_hostname=name)
    except UnicodeError:
        raise OSError(f"lookup {target.host}: no such host") from None


def server_chain(writer: asyncio.StreamWriter) -> list[bytes]:
    """Return the certificates that the server sent, verified or not; an empty list without TLS."""
    session: ssl.SSLObject | None = writer.get_extra_info("ssl_object")
    return [] if session is None else session.get_unverified_chain()


async def accepts_connections(target: Target) -> bool:
    """Return whether the target accepts a connection, even if it never responds."""
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            _, writer = await connect(target)
    except OSError:
        return False
    writer.transport.abort()
    return True


async def request_plaintext(target: Target) -> bytes | None:
    """Send a plaintext HTTP request and return the first bytes of the response.

    Return b"" if the connection fails or is closed, and None if it is accepted but nothing comes back.
    """
    writer = None
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_S):
            reader, writer = await connect(target)
            writer.write(b"GET /version HTTP/1.0\r\n\r\n")
            return await reader.read(20)
    except TimeoutError:
        return b"" if writer is None else None
    except OSError:
        return b""
    finally:
        if writer is not None:
            writer.transport.abort()


def is_http_ok(response: bytes | None) -> bool:
    """Return whether the result of `request_plaintext` shows that the port serves without TLS."""
    return b" 200 " in (response or b"")


async def hangs(target: Target) -> bool:
    """Return whether the target accepts a connection but sends nothing, not even an error about a plaintext request."""
    return await request_plaintext(target) is None


async def probe_tls_port(target: Target) -> PortProbe:
    """Connect to a TLS port without a client certificate. The member may log a rejected connection."""
    probe = await _probe_handshake(target)
    return probe if probe.certificate else PortProbe(plaintext=is_http_ok(await request_plaintext(target)))


async def _probe_handshake(target: Target) -> PortProbe:
    writer = None
    shown: list[bytes] = []
    try:
        context = TlsOptions(skip_verify=True).context()
        context.set_alpn_protocols(["http/1.1"])
        async with asyncio.timeout(TLS_TIMEOUT_S):
            reader, writer = await connect(target, context, target.full_host)
            shown = server_chain(writer)
            writer.write(b"GET /version HTTP/1.0\r\n\r\n")
            return PortProbe(Validity.of_der(shown), bool(await reader.read(1)))
    except OSError:
        return PortProbe(Validity.of_der(shown))
    finally:
        if writer is not None:
            writer.transport.abort()
