"""One GET of a member's /metrics, and what comes with it: its clock and its certificate. And how a stranger fares."""

from __future__ import annotations

import asyncio
import email.utils
import ssl
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING

from quorate.client.target import Target, TlsOptions
from quorate.tls import TlsError

if TYPE_CHECKING:
    from quorate.tls.certificate import Certificate

WORD_S = 1.0  # within which a process that does not hang says something
FOUND_S = 2.0  # the same with TLS


@dataclass(frozen=True)
class Validity:
    """From when until when a certificate holds, with the authorities between it and those that others trust."""

    begin: datetime
    end: datetime
    authority: str = ""  # the one of those with which all ends, unless the certificate itself ends first
    chain: tuple[Certificate, ...] = field(default=(), compare=False, repr=False)

    @classmethod
    def of(cls, *chain: Certificate) -> Validity:
        """Return that of a certificate and what is shown with it. A root there counts for nobody."""
        first = min([chain[0], *_without_roots(chain[1:])], key=lambda each: each.not_after)
        name = "" if first is chain[0] else first.subject_text()
        return cls(first.not_before, first.not_after, name, chain)

    @classmethod
    def of_der(cls, chain: Sequence[bytes]) -> Validity | None:
        """Return that of the certificates that a server has sent; None if there are none, or if one is malformed."""
        if not chain:
            return None
        from quorate.tls.certificate import Certificate

        try:
            return cls.of(*map(Certificate, chain))
        except TlsError:
            return None

    @classmethod
    def of_file(cls, path: str) -> Validity | None:
        """Return that of a file's certificates; None when they cannot be read."""
        chain = _certificates_in(path)
        return cls.of(*chain) if chain else None

    def is_for_clients(self) -> bool:
        """Tell whether the certificate and its CAs allow client authentication."""
        from quorate.tls.certificate import CLIENT_AUTH

        return all(each.allows(CLIENT_AUTH) for each in self.chain)


def _certificates_in(path: str) -> list[Certificate]:
    from quorate.tls.pem import certificates_in, read_file

    try:
        return certificates_in(read_file(path))
    except (OSError, TlsError):
        return []


def _without_roots(chain: Sequence[Certificate]) -> list[Certificate]:
    return [each for each in chain if each.issuer != each.subject]


def authorities(path: str, shown: Sequence[Validity | None]) -> dict[str, Validity]:
    """Return the authorities of a file that have signed what was shown, by name.

    The file may have others, that nobody needs any more or yet. Where none has signed, as behind an intermediate one
    that is not shown, the only one counts.
    """
    from quorate.tls.signature import signature_problem

    known = _certificates_in(path)
    chains = [each.chain for each in shown if each is not None and each.chain]
    signed = [one for chain in chains for one in (chain[0], *_without_roots(chain[1:]))]
    leaves = [chain[0] for chain in chains]
    known = sorted([each for each in known if each not in leaves], key=lambda each: each.not_after)
    needed = []
    for below in signed:
        needed += [each for each in known if each.subject == below.issuer and not signature_problem(below, each)][-1:]
    needed = needed or (known if len(known) == 1 else [])
    return {each.subject_text(): Validity.of(each) for each in sorted(needed, key=known.index, reverse=True)}


@dataclass(frozen=True)
class Scrape:
    """An answer. `clock_s` is how far the member's clock is ahead of ours, to half a second; 0 if it does not say."""

    status: int
    reason: str
    text: str
    clock_s: float
    chain: Sequence[bytes]  # the certificates that it shows, in DER


@dataclass(frozen=True)
class Door:
    """A port that should have TLS, as somebody finds it who shows no certificate."""

    certificate: Validity | None = None
    is_open: bool = False
    in_clear: bool = False  # whether it answers without TLS, and only so


async def _connect(
    target: Target, context: ssl.SSLContext | None = None, name: str | None = None
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if target.path:
        return await asyncio.open_unix_connection(target.path, ssl=context, server_hostname=name)
    if (proxy := target.proxy()) is not None:  # the same route as gRPC, so that both work or fail together
        tunnel = await proxy.connect_async((target.host, target.dialled_port()))
        return await asyncio.open_connection(sock=tunnel, ssl=context, server_hostname=name)
    try:
        return await asyncio.open_connection(target.host, target.dialled_port(), ssl=context, server_hostname=name)
    except UnicodeError:
        raise OSError(f"lookup {target.host}: no such host") from None


def _shown(writer: asyncio.StreamWriter) -> list[bytes]:
    """Return the certificates that the other side has shown, verified or not; none without TLS."""
    session = writer.get_extra_info("ssl_object")
    if session is None:
        return []
    from quorate.tls.client import sent_certificates

    return sent_certificates(session)


async def takes_connections(target: Target) -> bool:
    """Tell whether somebody is there, even if he never says a word."""
    try:
        async with asyncio.timeout(WORD_S):
            _, writer = await _connect(target)
    except OSError:
        return False
    writer.transport.abort()
    return True


async def ask_in_clear(target: Target) -> bytes | None:
    """Return how the answer to a request without TLS begins.

    It is empty where nobody is, and None where somebody takes the connection and says nothing.
    """
    writer = None
    try:
        async with asyncio.timeout(WORD_S):
            reader, writer = await _connect(target)
            writer.write(b"GET /version HTTP/1.0\r\n\r\n")
            return await reader.read(20)
    except TimeoutError:
        return b"" if writer is None else None
    except OSError:
        return b""
    finally:
        if writer is not None:
            writer.transport.abort()


async def hangs(target: Target) -> bool:
    """Tell whether somebody takes a connection there and says nothing, not even that a request without TLS is wrong."""
    return await ask_in_clear(target) is None


async def knock(target: Target) -> Door:
    """Come to a port with TLS without a certificate. The member may log that it has refused somebody."""
    door = await _knock(target)
    return door if door.certificate else Door(in_clear=b" 200 " in (await ask_in_clear(target) or b""))


async def _knock(target: Target) -> Door:
    writer = None
    shown: list[bytes] = []
    try:
        context = TlsOptions(skip_verify=True).context()
        context.set_alpn_protocols(["http/1.1"])
        async with asyncio.timeout(FOUND_S):
            reader, writer = await _connect(target, context, target.tls_name)
            shown = _shown(writer)
            writer.write(b"GET /version HTTP/1.0\r\n\r\n")
            return Door(Validity.of_der(shown), bool(await reader.read(1)))
    except OSError:
        return Door(Validity.of_der(shown))
    finally:
        if writer is not None:
            writer.transport.abort()


async def scrape(target: Target, tls: TlsOptions | None, path: str = "/metrics") -> Scrape:
    """Ask a member. Raises OSError (TimeoutError is one) where nobody is, ValueError for what is not an HTTP server."""
    context = None
    if target.tls:
        context = (tls or TlsOptions()).context()
        context.set_alpn_protocols(["http/1.1"])
    name = ((tls and tls.server_name) or target.tls_name) if target.tls else None
    reader, writer = await _connect(target, context, name)
    try:
        # By HTTP/1.0 the body comes as it is, and ends with the connection.
        writer.write(b"GET %b HTTP/1.0\r\nHost: %b\r\n\r\n" % (path.encode(), target.authority))
        begun_s = time.time()
        head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
        asked_s = (begun_s + time.time()) / 2
        body = await reader.read()
        chain = _shown(writer)
    except (asyncio.IncompleteReadError, asyncio.LimitOverrunError, ConnectionError, ssl.SSLError) as error:
        raise ValueError(f"no answer in HTTP: {error}") from None
    finally:
        writer.transport.abort()
    first, *lines = head.split("\r\n")
    protocol, status, reason = [*first.split(" ", 2), "", ""][:3]
    if not protocol.startswith("HTTP/") or not status.isdigit():
        raise ValueError(f"no answer in HTTP: {first[:80]}")
    date = next((value for name, _, value in [line.partition(":") for line in lines] if name.lower() == "date"), "")
    return Scrape(
        int(status),
        reason,
        body.decode(errors="replace"),
        # The header has whole seconds, so half of one is added.
        email.utils.parsedate_to_datetime(date.strip()).timestamp() + 0.5 - asked_s if date else 0.0,
        chain,
    )
