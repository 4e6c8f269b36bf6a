"""Access control for the console: sessions, and checks of each request's host and origin.

Sessions. The console prints a URL with a single-use token. A browser exchanges the token for a cookie and a key, and
the console then prints a new URL. The cookie is not enough, because browsers send it to every port of the same host.
API requests must therefore also carry the key, which only the console's pages can read.

The key starts with an ID of this console process. A page that was left open uses the ID to recognize a later console at
the same address, which may show another cluster, and reloads instead of sending requests to it.

Host and origin. Another website in the same browser could send requests to the console, or point one of its own host
names at it (DNS rebinding). Every request, including a read, must therefore name a host that an attacker cannot
control, and must come from the console's own pages.

The static files contain no data and need no cookie. If a link from another site opens the page, its API requests are
still same-origin.
"""

import asyncio
import hmac
import ipaddress
import secrets
import socket
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Final
from urllib.parse import SplitResult, urlsplit

from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import Request
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from quorate.client import Client, EtcdError, PermissionDeniedError
from quorate.client.paging import Ranges
from quorate.console.browse import QueryStrategy
from quorate.console.change import Deletion
from quorate.console.fallback import Fallback
from quorate.console.health import Health
from quorate.errors import FAILED_PRECONDITION, PERMISSION_DENIED
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import asks_for_users

HEADERS: Final = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; form-action 'none'; base-uri 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'; trusted-types 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
}
DATA: Final = "/api/"
KEY_HEADER: Final = "x-console-key"

Unauthenticated = dict[tuple[str, int], socket.socket]
"""Connections that have not made an authenticated request yet, by remote address, oldest first."""


@dataclass
class Session:
    """A signed-in browser, and the etcd credentials that it uses."""

    access: Access
    client: Client
    health: Health
    key: str = ""
    """The key that its pages send in addition to the cookie."""

    strategy: QueryStrategy | None = None
    """How to read many keys; None until it is first needed."""

    readable: tuple[float, Ranges] = (0.0, [])
    """The expiry time and the cached readable ranges, for a user who cannot read everything."""

    deleted: dict[str, dict[int, Deletion]] = field(default_factory=dict)
    """The deletions made in this browser, by etcd user."""

    @property
    def deletions(self) -> dict[int, Deletion]:
        """The deletions that the current user can undo, by ID, oldest first."""
        return self.deleted.setdefault(self.access.name(), {})

    async def close(self) -> None:
        await self.health.close()
        await self.client.close()


class Sessions:
    """Issues tokens, and keeps the sessions."""

    def __init__(self, access: Access, announce: Callable[[str], None]) -> None:
        """`announce` is called with each new token, and with "" at shutdown."""
        self._fallback = Fallback()
        self._own = self._open(access, lasting=True)
        self._announce = announce
        self._sessions: dict[str, Session] = {}
        self._token = ""
        self._run = secrets.token_hex(8)

    def _open(self, access: Access, *, lasting: bool = False) -> Session:
        client = access.client()
        return Session(access, client, Health(access, client, self._fallback, lasting=lasting))

    def start(self, monitors: bool = True) -> None:
        """Start monitoring the cluster, if there is one, and issue the first token."""
        if monitors:
            self._own.health.start()
        self._issue_token()

    def _issue_token(self) -> None:
        """Issue and announce a new token."""
        self._token = secrets.token_urlsafe(24)
        self._announce(self._token)

    def enter(self, token: str, cookie: str) -> tuple[str, str] | None:
        """Exchange the current token for a new cookie value and key. Return None for any other token.

        If `cookie` belongs to an existing session, the new session can still undo that session's deletions.
        """
        if not hmac.compare_digest(token.encode(), self._token.encode()):
            return None
        name, key = secrets.token_urlsafe(32), f"{self._run}.{secrets.token_urlsafe(32)}"
        known = self._sessions.get(cookie)
        self._sessions[name] = replace(self._own, key=key, deleted=known.deleted if known else {})
        self._issue_token()
        return name, key

    def of(self, request: Request) -> Session | None:
        """Return the request's session, or None if its cookie or key is not valid."""
        session = self._sessions.get(request.cookies.get(cookie_name(request), ""))
        key = request.headers.get(KEY_HEADER, "").encode()
        return session if session is not None and hmac.compare_digest(key, session.key.encode()) else None

    def has_signed_in(self, session: Session) -> bool:
        """Return whether a session has its own etcd user, and not the console's credentials."""
        return session.client is not self._own.client

    async def sign_in(self, session: Session, user: str, password: str) -> None:
        """Switch a session to an etcd user; "" selects the console's own credentials. Raises EtcdError."""
        new = self._own
        if user:
            access = replace(self._own.access, user=user, password=password, token="")
            new = self._open(access.with_members(self._own.health.access.endpoints))
            try:
                await _check_user(new.client)
            except EtcdError:
                await new.client.close()
                raise
        old = replace(session)
        session.access, session.client, session.health = new.access, new.client, new.health
        session.readable = new.readable
        if self.has_signed_in(old):
            await old.close()

    async def close(self) -> None:
        self._announce("")
        signed_in = filter(self.has_signed_in, self._sessions.values())
        await asyncio.gather(*[each.close() for each in [self._own, *signed_in]])


async def _check_user(client: Client) -> None:
    """Raise EtcdError unless the cluster authenticates the client's user."""
    try:
        await client.get("\0")
    except PermissionDeniedError as error:
        if error.code != PERMISSION_DENIED:
            raise
        return  # authenticated, although not permitted to read that key
    if not await asks_for_users(client):
        raise EtcdError(FAILED_PRECONDITION, "no need to sign in: authentication is not enabled on this cluster")


def cookie_name(request: Request) -> str:
    """Return a cookie name that includes the port, because all ports of a host share their cookies."""
    return f"quorate_console_{request.url.port or 80}"


def _parts(url: str) -> SplitResult:
    """Split a URL. If it is invalid, all parts are empty."""
    try:
        found = urlsplit(url)
        _ = found.port  # the port is validated only on access
    except ValueError:
        return urlsplit("")
    return found


class Guard:
    """Middleware that rejects cross-origin requests and unknown hosts, and adds the security headers."""

    def __init__(self, app: ASGIApp, listen_host: str) -> None:
        self._app = app
        self._own_names = {"localhost", listen_host.lower()}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return

        async def send_guarded(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                if "etag" in headers:  # a static file, which the browser may cache if it revalidates
                    headers["Cache-Control"] = "no-cache"
            await send(message)

        refusal = self._refusal(scope["method"], scope["path"], Headers(scope=scope))
        responder = JSONResponse({"error": refusal}, HTTPStatus.FORBIDDEN) if refusal else self._app
        await responder(scope, receive, send_guarded)

    def _refusal(self, method: str, path: str, headers: Headers) -> str:
        """Return the reason to reject a request, or "" to accept it."""
        host = headers.get("host", "")
        if not self._is_trusted_host(host):
            return f"host {host} is not allowed: use the URL that the console printed, or pass this host to --listen"
        origin = headers.get("origin")
        if origin is None:
            if method not in ("GET", "HEAD"):
                return "request rejected: the Origin header is missing"
        elif _parts(origin).netloc.lower() != host.lower():
            return "cross-origin request rejected: only the console's own pages may call its API"
        if path.startswith(DATA) and headers.get("sec-fetch-site", "none") not in ("same-origin", "none"):
            return "cross-origin request rejected: only the console's own pages may call its API"
        return ""

    def _is_trusted_host(self, host: str) -> bool:
        """Return whether a host is safe from DNS rebinding: localhost, the listen host, or an IP address."""
        name = _parts(f"//{host}").hostname or ""
        if name in self._own_names:
            return True
        try:
            ipaddress.ip_address(name)
        except ValueError:
            return False
        return True
