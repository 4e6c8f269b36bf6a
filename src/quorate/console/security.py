"""Who may talk to the console: a browser that was let in, on a page that we served, under a name that we know.

Whoever brings the token of the printed address gets a cookie and a key, once; then the next address is printed. A
browser sends the cookie to whatever else listens on this machine, so our pages show the key, too: they alone have it.
It begins with a name of this run of the console. By that a page that is still open knows the key of a later console at
the same address, which may show another cluster, and asks nothing there.
Other pages in the same browser could send requests here, too, or make a name of theirs lead here (DNS rebinding). So
each request must name a host that no stranger can own, and come from no page but ours; that holds for reads as well.
The pages themselves hold no data and need no cookie: one that was opened from elsewhere asks again as our own.
"""

from __future__ import annotations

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
from quorate.console.browse import Manner, Ranges
from quorate.console.change import Deletion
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

Strangers = dict[tuple[str, int], socket.socket]
"""Connections on which nobody who was let in has asked yet, by address, the oldest first."""


@dataclass
class Session:
    """A browser that was let in, and as whom it asks the cluster."""

    access: Access
    client: Client
    health: Health
    key: str = ""
    """What its pages show beside the cookie."""

    manner: Manner | None = None
    """How to ask for many keys; None until somebody does."""

    readable: tuple[float, Ranges] = (0.0, [])
    """Until when is believed what this user may read, and what that is, where it is not all."""

    deleted: dict[str, dict[int, Deletion]] = field(default_factory=dict)
    """What each user of this browser has deleted."""

    @property
    def deletions(self) -> dict[int, Deletion]:
        """What this user can undo, by number, the latest last."""
        return self.deleted.setdefault(self.access.name(), {})

    async def close(self) -> None:
        await self.health.close()
        await self.client.close()


class Sessions:
    """Lets browsers in."""

    def __init__(self, access: Access, announce: Callable[[str], None]) -> None:
        """`announce` gets the token that lets a browser in from now on, "" when none does."""
        self._own = Session(access, access.client(), Health(access, lasting=True))
        self._announce = announce
        self._sessions: dict[str, Session] = {}
        self._token = ""
        self._run = secrets.token_hex(8)

    def start(self) -> None:
        """Open, and begin to watch over the cluster."""
        self._own.health.wake()
        self._open()

    def _open(self) -> None:
        """Make a token, and tell it."""
        self._token = secrets.token_urlsafe(24)
        self._announce(self._token)

    def enter(self, token: str, cookie: str) -> tuple[str, str] | None:
        """Return a new cookie's value and its key for the token that opens, once; None for another one.

        A browser that was in already, as its cookie tells, can still undo what it has deleted.
        """
        if not hmac.compare_digest(token.encode(), self._token.encode()):
            return None
        name, key = secrets.token_urlsafe(32), f"{self._run}.{secrets.token_urlsafe(32)}"
        known = self._sessions.get(cookie)
        self._sessions[name] = replace(self._own, key=key, deleted=known.deleted if known else {})
        self._open()
        return name, key

    def of(self, request: Request) -> Session | None:
        """Return who sent a request; None for one that was not let in."""
        session = self._sessions.get(request.cookies.get(cookie_name(request), ""))
        key = request.headers.get(KEY_HEADER, "").encode()
        return session if session is not None and hmac.compare_digest(key, session.key.encode()) else None

    async def sign_in(self, session: Session, user: str, password: str) -> None:
        """Let a browser ask the cluster as this user from now on; "": as the command was told. Raises EtcdError."""
        new = self._own
        if user:
            access = replace(self._own.access, user=user, password=password, token="")
            new = Session(access, access.client(), Health(access))
            try:
                await _check_user(new.client)
            except EtcdError:
                await new.client.close()
                raise
        old = replace(session)
        session.access, session.client, session.health = new.access, new.client, new.health
        session.readable = new.readable
        if old.client is not self._own.client:
            await old.close()

    async def close(self) -> None:
        self._announce("")
        signed_in = [each for each in self._sessions.values() if each.client is not self._own.client]
        await asyncio.gather(*[each.close() for each in [self._own, *signed_in]])


async def _check_user(client: Client) -> None:
    """Raise EtcdError unless the cluster knows the client's user."""
    try:
        await client.get("\0")
    except PermissionDeniedError as error:
        if error.code != PERMISSION_DENIED:
            raise
        return  # who may not read that key is known nevertheless
    if not await asks_for_users(client):
        raise EtcdError(FAILED_PRECONDITION, "nobody needs to sign in: this cluster's authentication is off")


def cookie_name(request: Request) -> str:
    """Return a name of this console's own: cookies of one machine are the same for all its ports."""
    return f"quorate_console_{request.url.port or 80}"


def _parts(url: str) -> SplitResult:
    """Return the parts of an address; none for what is no address."""
    try:
        found = urlsplit(url)
        _ = found.port  # which is looked at only when somebody asks
    except ValueError:
        return urlsplit("")
    return found


class Guard:
    """Refuses requests from strangers' pages, and tells browsers what ours may do."""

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
                if "etag" in headers:  # a file, which a browser may keep if it asks whether that has changed
                    headers["Cache-Control"] = "no-cache"
            await send(message)

        refusal = self._refusal(scope["method"], scope["path"], Headers(scope=scope))
        answer = JSONResponse({"error": refusal}, HTTPStatus.FORBIDDEN) if refusal else self._app
        await answer(scope, receive, send_guarded)

    def _refusal(self, method: str, path: str, headers: Headers) -> str:
        """Return why a request is refused; "" for one that is not."""
        host = headers.get("host", "")
        if not self._is_ours(host):
            return f"this console is not called {host}: use the address that was printed, or name it with --listen"
        origin = headers.get("origin")
        if origin is None:
            if method not in ("GET", "HEAD"):
                return "only the console's own pages may change something"
        elif _parts(origin).netloc.lower() != host.lower():
            return "only the console's own pages may ask"
        if path.startswith(DATA) and headers.get("sec-fetch-site", "none") not in ("same-origin", "none"):
            return "only the console's own pages may ask"
        return ""

    def _is_ours(self, host: str) -> bool:
        """Tell whether nobody else can own a name: addresses are nobody's in the DNS."""
        name = _parts(f"//{host}").hostname or ""
        if name in self._own_names:
            return True
        try:
            ipaddress.ip_address(name)
        except ValueError:
            return False
        return True
