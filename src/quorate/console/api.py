"""Handlers of the JSON API that the pages call. `app` maps routes to them.

Values are rendered and diffed in worker threads, so that a large value does not delay other requests.
"""

import itertools
import time
from asyncio import to_thread
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import Any
from urllib.parse import unquote_to_bytes

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from quorate.client import Client, CompactedError, EtcdError, KeyValue, PermissionDeniedError
from quorate.client.paging import Ranges
from quorate.client.ranges import span
from quorate.console import audit, browse, change, clients, denial, download, leases, versions
from quorate.console import users as accounts
from quorate.console.backups import Backups
from quorate.console.browse import EVERYTHING, Entry
from quorate.console.change import ConflictError
from quorate.console.display import (
    DIFF_LINES,
    compare,
    is_text,
    json_warning,
    kind_of,
    metadata,
    review,
    shorten_key,
    shown,
)
from quorate.console.health import Health
from quorate.console.live import Feeds
from quorate.console.past import Past
from quorate.console.security import Session
from quorate.console.space import SpaceScans
from quorate.console.urls import query, quote_key
from quorate.errors import OUT_OF_RANGE
from quorate.ops.doctor.runbooks import RUNBOOKS
from quorate.ops.doctor.runbooks.text import as_dict
from quorate.ops.keys.times import times_of
from quorate.ops.keys.writer import Keys
from quorate.proto.kv_pb2 import Event

EVENT_LINES = 200  # of a diff on the Live page
CHANGED = "another client has modified this key since you opened it; saving applies the diff below"
EXISTS = "this key exists; saving replaces its value as the diff below shows"
HISTORY_CHANGED = "the cluster has been restored from a backup or replaced"
_numbers = itertools.count(1)  # deletion IDs
DIFF_BUDGET_S = 0.5  # time for the diffs of one response; later events are listed without a diff
PERMISSIONS_TTL_S = 10.0  # how long a user's readable ranges are cached
FUTURE = (1 << 63) - 1  # a revision that no cluster has reached


def client_of(request: Request) -> Client:
    """Return the etcd client of the request's session."""
    session: Session = request.state.session
    return session.client


def number(text: bytes | None) -> int:
    """Parse an integer query parameter; return 0 if it is absent. Raises HTTPException."""
    if text and not text.isdigit():
        raise HTTPException(400, f"invalid query parameter: expected a number, got {quote_key(text)}")
    return int(text or b"0")


async def strategy_for(session: Session) -> browse.QueryStrategy:
    """Return the session's query strategy. It stops using transactions once a downgrade has begun."""
    if session.strategy is None:
        session.strategy = await browse.strategy_for(session.client)
    elif session.strategy.use_txn:
        use_txn = browse.supports_read_txn(await session.client.status())
        session.strategy = replace(session.strategy, use_txn=use_txn)
    return session.strategy


# -- Reading


async def _permitted[T](session: Session, start: bytes, end: bytes, read: Callable[[Ranges], Awaitable[T]]) -> T:
    """Call `read` on a range or, if that is denied, on the parts that the user may read. Raises EtcdError.

    The readable ranges are cached briefly, because upstream etcd writes user and role lookups to its Raft log.
    """
    try:
        return await read([(start, end)])
    except PermissionDeniedError:
        until_s, readable = session.readable
        known = browse.cut(readable, start, end)
        if known and time.monotonic() < until_s:
            with suppress(PermissionDeniedError):  # a permission was revoked after it was cached
                return await read(known)
        readable = await accounts.readable(session.client, session.access)
        session.readable = time.monotonic() + PERMISSIONS_TTL_S, readable
        known = browse.cut(readable, start, end)
        if not known:
            raise
    return await read(known)


async def _check_permission(client: Client, prefix: bytes) -> None:
    """Raise PermissionDeniedError unless the user may read the whole prefix. No key is read."""
    try:
        await client.range(prefix, prefix=True, revision=FUTURE, serializable=True)
    except EtcdError as error:
        if error.code != OUT_OF_RANGE:
            raise


async def _read_level(session: Session, prefix: bytes, start: bytes) -> browse.Page:
    """Return the direct children of a prefix that the user may read. Raises EtcdError."""
    client, strategy = session.client, await strategy_for(session)
    return await _permitted(
        session,
        *span(prefix, None, prefix=True),
        lambda ranges: browse.read_level(client, strategy, prefix, start, permitted=ranges),
    )


def _display_key(key: bytes) -> str:
    """Encode a key for display only, shortening it if it is long."""
    return quote_key(shorten_key(key, browse.NAME_BYTES))


def _entries_json(entries: list[Entry]) -> list[dict[str, Any]]:
    return [each.as_json() for each in entries]


async def level(request: Request) -> Response:
    """List the direct children of a prefix. `sure` is false if no quorum confirmed that the data is current."""
    params = query(request)
    session: Session = request.state.session
    page, sure = await browse.from_quorum(
        session.client, lambda: _read_level(session, params.get("in", b""), params.get("from", b""))
    )
    return JSONResponse({"entries": _entries_json(page.entries), "next": quote_key(page.next), "sure": sure})


async def search(request: Request) -> Response:
    """List the readable entries that start with the search text, then the keys that contain it."""
    params = query(request)
    session: Session = request.state.session
    client, strategy = session.client, await strategy_for(session)
    text, start, at = params.get("text", b""), params.get("from", b""), number(params.get("at"))

    async def read() -> tuple[list[Entry], browse.Matches]:
        begins: list[Entry] = []
        if not start:
            level = text[: text.rfind(b"/", 1) + 1]
            with suppress(PermissionDeniedError):  # the user may read nothing at that level
                begins = (await _read_level(session, level, text)).entries
        found = await _permitted(
            session, *EVERYTHING[0], lambda ranges: browse.search(client, strategy, text, start, at, ranges)
        )
        return [each for each in begins if each.name.startswith(text)], found

    (begins, found), sure = await browse.from_quorum(client, read)
    entries = _entries_json([*dict.fromkeys([*begins, *[browse.found_entry(key) for key in found.keys]])])
    payload = {"next": quote_key(found.next), "searched": found.searched, "at": found.revision, "sure": sure}
    return JSONResponse({"entries": entries, **payload})


async def value(request: Request) -> Response:
    """Return a key's metadata and rendered value, at the current or a given revision."""
    params = query(request)
    client = client_of(request)
    key, at = params["key"], number(params.get("at"))
    sure = await browse.has_quorum(client)
    try:
        response = await client.range(key, revision=at, serializable=not sure)
    except CompactedError:
        return JSONResponse({"missing": True, "compacted": True, "sure": sure})
    state = {"revision": response.header.revision, "sure": sure}
    if not response.kvs:
        return JSONResponse({"missing": True, **state})
    pair = response.kvs[0]
    read = await to_thread(shown, pair, "reveal" in params, "whole" in params)
    payload = {**metadata(pair), **read, **state}
    if pair.lease and sure and not (at or request.app.state.backup):  # only the leader knows its TTL
        with suppress(PermissionDeniedError):  # the lease may have keys that the user cannot read
            lease = await client.lease_time_to_live(pair.lease, keys=True)
            payload["ttl"], payload["lease_keys"] = lease.TTL, len(lease.keys)
    return JSONResponse(payload)


async def count(request: Request) -> Response:
    """Count the readable keys under a prefix."""
    session: Session = request.state.session
    client, (start, end) = session.client, span(query(request)["in"], None, prefix=True)
    sure = await browse.has_quorum(client)

    async def read(ranges: Ranges) -> int:
        return sum([(await client.range(*each, count_only=True, serializable=not sure)).count for each in ranges])

    return JSONResponse({"count": await _permitted(session, start, end, read), "sure": sure})


async def raw(request: Request) -> Response:
    """Return a value as plain text for editing."""
    pair = await client_of(request).get(query(request)["key"])
    if pair is None:
        return JSONResponse({"text": "", "mod": 0})
    if not is_text(pair.value):
        raise HTTPException(415, "this value cannot be edited as plain text; use etcdctl put")
    return JSONResponse({"text": pair.value.decode(), "mod": pair.mod_revision})


async def download_part(request: Request) -> Response:
    """Return a part of a prefix's export, in which secrets are not masked."""
    params = query(request)
    position = params.get("from", b""), number(params.get("at")), number(params.get("offset"))
    return JSONResponse(await download.read_part(client_of(request), params["in"], *position))


async def revisions(request: Request) -> Response:
    """List a page of a key's retained versions, newest first, each with a diff and its time."""
    params = query(request)
    client, key, until = client_of(request), params["key"], number(params.get("until"))
    sure = await browse.has_quorum(client)
    payload = await versions.page(client, key, until, reveal="reveal" in params, serializable=not sure)
    if sure:
        times = await times_of(client, [each["mod"] for each in payload["revisions"]])
        payload["revisions"] = [{**each, "at": at} for each, at in zip(payload["revisions"], times, strict=True)]
    return JSONResponse({**payload, "sure": sure})


async def live(request: Request) -> Response:
    """Return the events under a prefix since the page's previous poll."""
    params = query(request)
    feeds: Feeds = request.app.state.feeds
    client = client_of(request)
    position = number(params.get("feed")), params.get("in", b""), number(params.get("after"))
    name, feed = await feeds.get(client, *position)
    responding = await feed.check_cluster()
    taken = feed.take()
    state = {
        "feed": name,
        "after": feed.delivered,
        "ready": responding and feed.ready.is_set(),
        **_problem_json(feed.problem, "changes"),
    }
    try:
        if taken.events:  # permissions may have been revoked since the watch started
            await _check_permission(client, params.get("in", b""))
        rendered = await to_thread(_events, taken.events)
    except BaseException:
        feed.close()  # the page retries, and a new feed starts at the same revision as this response
        raise
    missing = {"dropped": taken.dropped, "dropped_from": taken.dropped_from, "lost": taken.lost}
    return JSONResponse({**state, "events": rendered, **missing})


def _problem_json(error: EtcdError | None, route: str) -> dict[str, Any]:
    """Return the JSON fields for a background task's error. `denied` makes the page offer to sign in."""
    fields = denial.explain(error, route) if error else {"error": "", "denied": False}
    return {"problem": fields.pop("error"), **fields}


def _events(events: Iterable[Event]) -> list[dict[str, Any]]:
    """Return watch events for JSON."""
    until_s = time.monotonic() + DIFF_BUDGET_S
    found = []
    for event in events:
        pair, is_deleted, diff = event.kv, event.type == event.DELETE, []
        if not is_deleted and time.monotonic() < until_s:
            diff = compare(pair.key, event.prev_kv.value, pair.value, reveal=False, limit=EVENT_LINES)["diff"]
        kind = kind_of(is_deleted, pair.version)
        found.append({"key": quote_key(pair.key), "kind": kind, "mod": pair.mod_revision, "diff": diff})
    return found


async def space(request: Request) -> Response:
    """Return the space usage under a prefix as measured so far. The first request starts the scan."""
    params = query(request)
    scans: SpaceScans = request.app.state.scans
    client, prefix = client_of(request), params.get("in", b"")
    scan = scans.get(client, prefix, "again" in params)
    if scan.done and scan.problem is None:  # permissions may have been revoked since the scan
        await _check_permission(client, prefix)
    allowed: list[bytes] = []
    if isinstance(scan.problem, PermissionDeniedError):
        with suppress(EtcdError):  # the prefixes are only a suggestion
            allowed = await accounts.readable_prefixes(client, request.state.session.access)
    return JSONResponse(
        {**scan.as_json(), **_problem_json(scan.problem, "space"), "allowed": [*map(quote_key, allowed)]}
    )


async def findings(request: Request) -> Response:
    """Return the findings of the `doctor` checks."""
    health: Health = request.state.session.health
    return JSONResponse(await health.findings("again" in query(request)))


async def runbook(request: Request) -> Response:
    """Return the runbook of a check, as `quorate doctor --explain CHECK -w json` does."""
    check = query(request)["check"].decode()
    if check not in RUNBOOKS:
        raise HTTPException(404, f"no check is named {check!r}")
    return JSONResponse(as_dict(check, RUNBOOKS[check]))


async def member_metrics(request: Request) -> Response:
    """Return each member's status and its metrics for the last hour."""
    health: Health = request.state.session.health
    return JSONResponse(await health.member_metrics())


async def member(request: Request) -> Response:
    health: Health = request.state.session.health
    return JSONResponse(await health.member(query(request)["id"].decode()))


async def outage(request: Request) -> Response:
    """Return the members that are down, for the banner on every page."""
    health: Health = request.state.session.health
    return JSONResponse(await health.outage())


async def autopilot(request: Request) -> Response:
    health: Health = request.state.session.health
    return JSONResponse(await health.autopilot())


async def connections(request: Request) -> Response:
    order = query(request).get("order", b"sent").decode()
    return JSONResponse(await clients.connections(request.state.session.health.pool(), order))


async def slow_requests(request: Request) -> Response:
    return JSONResponse(await clients.slow_requests(request.state.session.health.pool()))


async def audit_records(request: Request) -> Response:
    return JSONResponse(await audit.page(request.state.session.health.pool(), query(request)))


async def lease_list(request: Request) -> Response:
    """Return the lease `id`, or a page of all leases that starts at `from`."""
    params = query(request)
    if params.get("id"):
        return JSONResponse(await leases.one(client_of(request), leases.parse_id(params["id"])))
    return JSONResponse(await leases.page(client_of(request), leases.parse_id(params.get("from") or b"0")))


async def users(request: Request) -> Response:
    return JSONResponse(await accounts.list_all(client_of(request)))


async def backups(request: Request) -> Response:
    """Return what can be restored from the continuous backup."""
    source: Backups = request.app.state.backups
    session: Session = request.state.session
    return JSONResponse(await source.as_json(session.client, session.health, "again" in query(request)))


async def delete_preview(request: Request) -> Response:
    """List the readable keys that a deletion would remove. `what` is the request body that deletes exactly those."""
    params = query(request)
    session: Session = request.state.session
    user, client, key, prefix = session.access.name(), session.client, params["key"], "prefix" in params
    start, end = span(key, None, prefix) if prefix else (key, key + b"\0")
    found = await _permitted(session, start, end, lambda ranges: change.preview_delete(client, ranges))
    edges = [[quote_key(edge) for edge in each] for each in found.ranges]
    past = {**vars(found.past), "cluster": f"{found.past.cluster:x}"}  # the ID is too large for a JavaScript number
    what = {"key": quote_key(key), "ranges": edges, "past": past, "user": user}
    return JSONResponse({"keys": [_display_key(key) for key in found.keys], "count": found.count, "what": what})


async def deletions(request: Request) -> Response:
    """List the deletions that this user can undo in this browser, newest first.

    `sure` is false if the response to the deletion was lost, so that its outcome is unknown.
    """
    session: Session = request.state.session
    payload = [
        {"id": number, "key": _display_key(each.key), "prefix": each.ranges != [(each.key, each.key + b"\0")]}
        | {"time": each.time, "count": each.count, "sure": each.revision > 0}
        for number, each in reversed(session.deletions.items())
    ]
    return JSONResponse(payload)


# -- Writing


async def preview(request: Request) -> Response:
    """Return the diff that saving a text would apply, and any conflicting change since the key was read.

    The response has a `warning` only if the text would replace valid JSON with invalid JSON.
    """
    params = await request.json()
    client, key, seen = client_of(request), unquote_to_bytes(params["key"]), int(params["mod"])
    pair = await client.get(key)
    old = "" if pair is None else pair.value.decode(errors="backslashreplace")
    payload = await to_thread(review, old, params["text"], DIFF_LINES)
    payload |= await _outcome(client, key, pair, params["text"].encode(), seen)
    if warning := await to_thread(json_warning, old, params["text"]):
        payload["warning"] = warning
    return JSONResponse(payload)


async def _outcome(client: Client, key: bytes, pair: KeyValue | None, new: bytes, seen: int) -> dict[str, Any]:
    """Return what a review says besides its diff. `pair` is the key now, and `seen` the mod_revision that was shown."""
    if pair is None:
        return {"same": False, "mod": 0, "problem": await change.explain_missing(client, key, seen) if seen else ""}
    same, problem = pair.value == new, ""
    if pair.mod_revision != seen:  # also by this page, if the response to its write was lost
        problem = "the key already has this value" if same else CHANGED if seen else EXISTS
    return {"same": same, "mod": pair.mod_revision, "problem": problem}


async def preview_restore(request: Request) -> Response:
    """Like `preview`, for restoring the version at the revision `at`. Secrets are masked unless `reveal` is set."""
    params = await request.json()
    client, key = client_of(request), unquote_to_bytes(params["key"])
    old, pair = await change.version_at(client, key, int(params["at"])), await client.get(key)
    reveal = bool(params.get("reveal"))
    payload = await to_thread(compare, key, pair.value if pair else b"", old.value, reveal, DIFF_LINES)
    payload |= await _outcome(client, key, pair, old.value, int(params["mod"]))
    return JSONResponse({**payload, "lease": await change.lease_after_restore(client, old, pair)})


async def save(request: Request) -> Response:
    """Write a key, unless it has been modified since it was read."""
    params = await request.json()
    key = unquote_to_bytes(params["key"])
    revision = await change.save(client_of(request), key, params["text"].encode(), int(params["mod"]))
    return JSONResponse({"revision": revision})


async def delete(request: Request) -> Response:
    """Delete the keys that `delete_preview` listed. Record the deletion first, because its response may be lost."""
    params = await request.json()
    session: Session = request.state.session
    deletions = session.deletions  # fetched now, because the browser may sign in as another user during the request
    if params["user"] != session.access.name():
        raise HTTPException(409, "the signed-in user has changed; review the keys again")
    ranges = [(unquote_to_bytes(start), unquote_to_bytes(end)) for start, end in params["ranges"]]
    seen = params["past"]
    past = Past(int(seen["cluster"], 16), int(seen["index"]), int(seen["revision"]))
    if not past.leads_to(await session.client.status()):
        raise HTTPException(409, HISTORY_CHANGED)
    what = change.Deletion(unquote_to_bytes(params["key"]), ranges, past, time.time())
    number = next(_numbers)
    deletions[number] = what
    try:
        await change.delete(session.client, what)
    except (ConflictError, EtcdError) as error:
        if isinstance(error, ConflictError) or not error.maybe_applied:
            deletions.pop(number, None)
        raise
    if not what.count:
        deletions.pop(number, None)
    return JSONResponse({"id": number, "count": what.count, "revision": what.revision})


async def restore(request: Request) -> Response:
    params = await request.json()
    key = unquote_to_bytes(params["key"])
    revision = await change.restore(client_of(request), key, int(params["at"]), int(params["mod"]))
    return JSONResponse({"revision": revision})


async def preview_undo(request: Request) -> Response:
    """List the keys that undoing a deletion would recreate."""
    session: Session = request.state.session
    async with _undoing(session, (await request.json())["id"]) as what:
        if not what.reviewed.count:  # kept, because an interrupted undo can go on after a compaction
            found = await change.preview_delete(session.client, what.ranges, what.revision - 1)
            what.reviewed = Keys(found.count, found.keys)
    return JSONResponse(_keys_json(what.reviewed))


async def undelete(request: Request) -> Response:
    """Undo one of this browser's deletions. A large undo takes several calls: if `more` is true, call again."""
    number = (await request.json())["id"]
    session: Session = request.state.session
    deletions = session.deletions
    async with _undoing(session, number) as what:
        done = await change.undelete(session.client, what)
    if done:
        deletions.pop(number, None)
    skipped = {"away": _keys_json(what.skipped), "recreated": _keys_json(what.recreated)}
    return JSONResponse({"written": what.written, "more": not done, **skipped})


@asynccontextmanager
async def _undoing(session: Session, number: int) -> AsyncIterator[change.Deletion]:
    """Yield a deletion that was applied and can be undone, and explain a compaction. Raises HTTPException."""
    deletions = session.deletions
    what = deletions.get(number)
    if what is None:
        raise HTTPException(410, "this deletion has already been undone")
    if not await what.past.still_holds(session.client):
        deletions.pop(number, None)
        raise HTTPException(410, f"cannot undo this deletion: {HISTORY_CHANGED}")
    try:
        what.revision = what.revision or await change.find(session.client, what)
        if not what.revision:
            raise HTTPException(409, "nothing to undo: this deletion was not applied")
        yield what
    except CompactedError:
        rest = "this deletion cannot be undone"
        if what.last:
            name = shorten_key(what.last, browse.NAME_BYTES).decode(errors="backslashreplace")
            rest = f"{what.written:,} keys were restored, but not those after {name}"
        raise HTTPException(410, f"the history has been compacted: {rest}") from None


def _keys_json(keys: Keys) -> dict[str, Any]:
    return {"keys": [_display_key(key) for key in keys.named], "count": keys.count}
