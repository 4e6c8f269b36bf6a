"""The console's Starlette application: routes, the session check, and the mapping of exceptions to responses."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import asdict, dataclass
from http import HTTPStatus
from pathlib import Path

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, RedirectResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from quorate.client import EtcdError, PermissionDeniedError
from quorate.console import api, denial, display, users
from quorate.console.backups import Backups
from quorate.console.change import ConflictError
from quorate.console.live import Feeds
from quorate.console.security import Guard, Sessions, Unauthenticated, cookie_name
from quorate.console.space import SpaceScans

STATIC = Path(__file__).parent / "static"
READ_ONLY = "this console is read-only; to make changes, start one with `quorate console --write`"

Endpoint = Callable[[Request], Awaitable[Response]]


@dataclass(frozen=True)
class Backup:
    """What the pages say about the backup that they show."""

    name: str
    revision: int
    time: float  # when an agent saw that revision, or 0 for a file
    warnings: list[str]


async def session(request: Request) -> Response:
    """Return the session's user and endpoints, and whether writes are allowed."""
    state, own = request.app.state, request.state.session
    payload = {"write": state.write, "command": state.command, "endpoints": list(own.access.given_endpoints())}
    payload["backup"] = state.backup and asdict(state.backup)
    user = await users.name(own.client, own.access)
    return JSONResponse({**payload, "user": user, "signed_in": state.sessions.has_signed_in(own)})


async def sign_in(request: Request) -> Response:
    """Switch the session to another etcd user. The user "" signs out."""
    body = await request.json()
    await request.app.state.sessions.sign_in(request.state.session, str(body["user"]), str(body["password"]))
    return JSONResponse({})


async def index(request: Request) -> Response:
    """Serve the page, or exchange a valid `token` for a session.

    The session consists of a cookie and a key. The key is passed in the URL fragment, which only the page can read.
    """
    token = request.query_params.get("token")
    if token is None:
        return FileResponse(STATIC / "index.html")
    entered = request.app.state.sessions.enter(token, request.cookies.get(cookie_name(request), ""))
    if entered is None:
        return RedirectResponse("/", HTTPStatus.SEE_OTHER)
    cookie, key = entered
    response = RedirectResponse(f"/#key={key}", HTTPStatus.SEE_OTHER)
    secure = request.url.scheme == "https"
    response.set_cookie(cookie_name(request), cookie, httponly=True, samesite="strict", secure=secure)
    return response


READS: dict[str, Endpoint] = {
    "session": session,
    "level": api.level,
    "search": api.search,
    "value": api.value,
    "download": api.download_part,
    "raw": api.raw,
    "count": api.count,
    "history": api.revisions,
    "changes": api.live,
    "space": api.space,
    "findings": api.findings,
    "runbook": api.runbook,
    "pulse": api.member_metrics,
    "member": api.member,
    "outage": api.outage,
    "autopilot": api.autopilot,
    "clients": api.connections,
    "slow": api.slow_requests,
    "audit": api.audit_records,
    "leases": api.lease_list,
    "users": api.users,
    "backups": api.backups,
    "doomed": api.delete_preview,
    "deletions": api.deletions,
}
BACKUP_READS = ("session", "level", "search", "value", "download", "count", "history", "space")
WRITES: dict[str, Endpoint] = {
    "preview": api.preview,
    "save": api.save,
    "delete": api.delete,
    "preview-restore": api.preview_restore,
    "restore": api.restore,
    "preview-undo": api.preview_undo,
    "bring-back": api.undelete,
}


def make_app(
    sessions: Sessions,
    unauthenticated: Unauthenticated,
    listen_host: str,
    write: bool,
    command: str,
    backup_url: str = "",
    backup: Backup | None = None,
) -> Starlette:
    """Create the application.

    `write` allows changes to the cluster. `command` is the prefix of the commands that users copy, or with `backup`
    their flags. A connection is
    removed from `unauthenticated` when it makes an authenticated request. `backup_url` is the archive that the
    Backups page shows; no request can name another. With `backup`, only the routes of the Keys and Space pages exist.
    """

    @asynccontextmanager
    async def lifespan(app: Starlette) -> AsyncIterator[None]:
        app.state.scans, app.state.feeds = SpaceScans(), Feeds()
        yield
        app.state.scans.close()
        app.state.feeds.close()
        await sessions.close()

    posted = {"sign-in": sign_in, **{path: endpoint if write else _refuse for path, endpoint in WRITES.items()}}
    reads = READS
    if backup:
        reads, posted = {path: READS[path] for path in BACKUP_READS}, {}
    app = Starlette(
        routes=[
            Route("/", index),
            *[Route(f"/api/{path}", _require_session(endpoint), methods=["GET"]) for path, endpoint in reads.items()],
            *[Route(f"/api/{path}", _require_session(endpoint), methods=["POST"]) for path, endpoint in posted.items()],
            Mount("/", StaticFiles(directory=STATIC)),
        ],
        middleware=[Middleware(Guard, listen_host=listen_host), Middleware(GZipMiddleware, minimum_size=1000)],
        exception_handlers={
            EtcdError: _etcd_error,
            OSError: _os_error,
            ConflictError: _conflict,
            HTTPException: _http_error,
            KeyError: _bad_request,
            ValueError: _bad_request,
        },
        lifespan=lifespan,
    )
    app.state.sessions, app.state.unauthenticated = sessions, unauthenticated
    app.state.write, app.state.command, app.state.backup = write, command, backup
    app.state.backups = Backups(backup_url)
    return app


def _require_session(endpoint: Endpoint) -> Endpoint:
    """Wrap an endpoint so that it requires a session."""

    async def checked(request: Request) -> Response:
        session = request.app.state.sessions.of(request)
        if session is None:
            return JSONResponse({"error": "not signed in", "locked": True}, HTTPStatus.UNAUTHORIZED)
        request.app.state.unauthenticated.pop(request.client, None)
        request.state.session = session
        return await endpoint(request)

    return checked


async def _refuse(_: Request) -> Response:
    return JSONResponse({"error": READ_ONLY}, HTTPStatus.FORBIDDEN)


def _etcd_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, EtcdError), error
    if isinstance(error, PermissionDeniedError):
        return JSONResponse(denial.explain(error, request.url.path.rpartition("/")[2]), HTTPStatus.FORBIDDEN)
    caveat = ". The change may still have been applied" if error.maybe_applied else ""
    return JSONResponse({"error": f"{error.text}{caveat}"}, HTTPStatus.BAD_GATEWAY)


def _os_error(_: Request, error: Exception) -> Response:
    """Report a local failure to connect, such as a certificate that does not match its key during renewal."""
    return JSONResponse({"error": str(error)}, HTTPStatus.BAD_GATEWAY)


def _conflict(_: Request, error: Exception) -> Response:
    assert isinstance(error, ConflictError), error
    current = error.current
    payload = {} if current is None else display.metadata(current)
    return JSONResponse({"error": str(error), "current": payload}, HTTPStatus.CONFLICT)


def _http_error(_: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException), error
    return JSONResponse({"error": error.detail}, error.status_code)


def _bad_request(_: Request, error: Exception) -> Response:
    return JSONResponse({"error": f"missing or invalid request field: {error}"}, HTTPStatus.BAD_REQUEST)
