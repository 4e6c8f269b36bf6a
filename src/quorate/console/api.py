"""What the pages ask, as JSON. Values are read and compared in threads: a long one holds up nobody else."""

from __future__ import annotations

import itertools
import json
import re
import time
from asyncio import to_thread
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from typing import Any, TypeVar
from unicodedata import category
from urllib.parse import unquote_to_bytes

from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from quorate.client import Client, CompactedError, EtcdError, KeyValue, PermissionDeniedError
from quorate.client.ranges import span
from quorate.console import browse, change
from quorate.console import users as accounts
from quorate.console.browse import EVERYTHING, Entry, Ranges
from quorate.console.change import ConflictError
from quorate.console.health import Health
from quorate.console.live import Feeds
from quorate.console.past import Past
from quorate.console.redact import masked, redact, with_repeated
from quorate.console.security import Session
from quorate.console.space import Reports
from quorate.console.urls import query, quote_key
from quorate.errors import OUT_OF_RANGE
from quorate.ops.keys.history import DELETE, history
from quorate.ops.keys.kubernetes import ENCRYPTED, read_json
from quorate.ops.keys.linediff import changes
from quorate.ops.keys.rendering import HEX, JSON, TEXT, Rendered, hex_lines, in_order, render
from quorate.ops.keys.times import times_of
from quorate.proto.kv_pb2 import Event

T = TypeVar("T")
SHOWN_CHARACTERS = 200_000  # of a value, unless all of it is asked for
DIFF_LINES, EVENT_LINES = 5000, 200  # that are shown of a change, of one key and as it happens
CONTEXT_LINES = 2
CHANGED = "somebody else has changed this key meanwhile; saving would do this to it"
ANOTHER = "the cluster has another history now"
_numbers = itertools.count(1)  # of deletions
PILED = 100  # marks on one letter: a browser takes seconds to draw some ten thousand
_PERHAPS_PILED = re.compile(rf"[^\w\s\0-\x7f]{{{PILED},}}")
COMPARING_S = 0.5  # for the changes of one answer: the others are only named
RIGHTS_S = 10.0  # for which is believed what a user may read
FUTURE = (1 << 63) - 1  # a revision that no cluster has


def client_of(request: Request) -> Client:
    """Return the client by which this browser asks."""
    session: Session = request.state.session
    return session.client


def number(text: bytes | None) -> int:
    """Return a revision that was asked for; 0 for none. Raises HTTPException."""
    if text and not text.isdigit():
        raise HTTPException(400, "a number is missing")
    return int(text or b"0")


async def manner_for(session: Session) -> browse.Manner:
    """Return how to ask for many keys: by transactions only as long as no downgrade has begun."""
    if session.manner is None:
        session.manner = await browse.manner_for(session.client)
    elif session.manner.together:
        together = browse.are_new(await session.client.status())
        session.manner = replace(session.manner, together=together)
    return session.manner


# -- Reading


async def _permitted(session: Session, start: bytes, end: bytes, read: Callable[[Ranges], Awaitable[T]]) -> T:
    """Return what is read of a range, or of as much of it as this user may read. Raises EtcdError.

    How much that is is kept for some seconds, for real etcd writes such questions into its log.
    """
    try:
        return await read([(start, end)])
    except PermissionDeniedError:
        until_s, readable = session.readable
        known = browse.cut(readable, start, end)
        if known and time.monotonic() < until_s:
            with suppress(PermissionDeniedError):  # some of it was taken since
                return await read(known)
        readable = await accounts.readable(session.client, session.access)
        session.readable = time.monotonic() + RIGHTS_S, readable
        known = browse.cut(readable, start, end)
        if not known:
            raise
    return await read(known)


async def _check_rights(client: Client, prefix: bytes) -> None:
    """Raise PermissionDeniedError unless all that begins so may be read; no key is looked at for that."""
    try:
        await client.range(prefix, prefix=True, revision=FUTURE, serializable=True)
    except EtcdError as error:
        if error.code != OUT_OF_RANGE:
            raise


async def _read_level(session: Session, prefix: bytes, start: bytes) -> browse.Page:
    """Return what is directly below a prefix, of all that this user may read. Raises EtcdError."""
    client, manner = session.client, await manner_for(session)
    return await _permitted(
        session,
        *span(prefix, None, prefix=True),
        lambda ranges: browse.read_level(client, manner, prefix, start, permitted=ranges),
    )


def _named(key: bytes) -> str:
    """Return a name that is only read: a long one need not be whole."""
    return quote_key(key if len(key) <= browse.NAME_BYTES else key[: browse.NAME_BYTES] + b"...")


def _told(entries: list[Entry]) -> list[dict[str, Any]]:
    return [{"name": quote_key(each.name), "level": each.is_level} for each in entries]


async def level(request: Request) -> Response:
    """Give what is directly below a prefix; `sure`: the cluster has answered, not only one member."""
    given = query(request)
    session: Session = request.state.session
    page, sure = await browse.from_quorum(
        session.client, lambda: _read_level(session, given.get("in", b""), given.get("from", b""))
    )
    return JSONResponse({"entries": _told(page.entries), "next": quote_key(page.next), "sure": sure})


async def search(request: Request) -> Response:
    """Give what begins with a text, then keys whose names hold it, of all that this user may read."""
    given = query(request)
    session: Session = request.state.session
    client, manner = session.client, await manner_for(session)
    text, start, at = given.get("text", b""), given.get("from", b""), number(given.get("at"))

    async def read() -> tuple[list[Entry], browse.Matches]:
        begins: list[Entry] = []
        if not start:
            level = text[: text.rfind(b"/", 1) + 1]
            with suppress(PermissionDeniedError):  # nothing there is this user's to read
                begins = (await _read_level(session, level, text)).entries
        found = await _permitted(
            session, *EVERYTHING[0], lambda ranges: browse.search(client, manner, text, start, at, ranges)
        )
        return [each for each in begins if each.name.startswith(text)], found

    (begins, found), sure = await browse.from_quorum(client, read)
    entries = _told([*dict.fromkeys([*begins, *[browse.found_entry(key) for key in found.keys]])])
    told = {"next": quote_key(found.next), "searched": found.searched, "at": found.revision, "sure": sure}
    return JSONResponse({"entries": entries, **told})


async def value(request: Request) -> Response:
    """Give a key with its value as people read it, now or at a revision."""
    given = query(request)
    client = client_of(request)
    answer = await client.range(given["key"], revision=number(given.get("at")))
    if not answer.kvs:
        return JSONResponse({"missing": True, "revision": answer.header.revision})
    pair = answer.kvs[0]
    read = await to_thread(shown, pair, "reveal" in given, "whole" in given)
    told = {**about(pair), **read, "revision": answer.header.revision}
    if pair.lease:
        with suppress(PermissionDeniedError):  # it may have keys that are not this user's to read
            lease = await client.lease_time_to_live(pair.lease, keys=True)
            told["ttl"], told["lease_keys"] = lease.TTL, len(lease.keys)
    return JSONResponse(told)


async def raw(request: Request) -> Response:
    """Give a value as text that can be changed."""
    pair = await client_of(request).get(query(request)["key"])
    if pair is None:
        return JSONResponse({"text": "", "mod": 0})
    if not is_text(pair.value):
        raise HTTPException(415, "only text can be changed here")
    return JSONResponse({"text": pair.value.decode(), "mod": pair.mod_revision})


async def revisions(request: Request) -> Response:
    """Give all revisions of a key that are left, newest first, each with what it changed; `now`: its mod_revision."""
    given = query(request)
    found = await history(client_of(request), given["key"], limit=30)
    texts = [(await to_thread(_text, given["key"], each.value, "reveal" in given)).text for each in found.revisions]
    times = await times_of(client_of(request), [each.mod_revision for each in found.revisions])
    told = []
    for at, each in enumerate(found.revisions):
        compared = each.kind != DELETE and at + 1 < len(texts)
        told.append(
            {
                "kind": _kind(each.kind == DELETE, each.version),
                "at": times[at],
                "mod": each.mod_revision,
                "size": len(each.value),
                "diff": await to_thread(difference, texts[at + 1], texts[at], DIFF_LINES) if compared else None,
            }
        )
    if found.more:
        before = "there are older ones"
    elif found.searched:
        before = f"deletions before revision {found.searched:,} were not looked for"
    else:
        before = "what was before is compacted, or never was"
    last = found.revisions[0].mod_revision if told and found.revisions[0].kind != DELETE else 0
    return JSONResponse({"revisions": told, "before": before, "now": last})


def about(pair: KeyValue) -> dict[str, Any]:
    """Return what the server tells of a key besides its value."""
    return {
        "key": quote_key(pair.key),
        "size": len(pair.value),
        "version": pair.version,
        "created": pair.create_revision,
        "mod": pair.mod_revision,
        "lease": f"{pair.lease & (1 << 64) - 1:x}" if pair.lease else "",
    }


def _text(key: bytes, data: bytes, reveal: bool) -> Rendered:
    """Return a value as people read it; one that cannot be shown, for whatever reason, keeps no other from it."""
    try:
        found = _readable(key, data, reveal)
        return replace(found, text=_unpiled(found.text))
    except Exception as error:
        note = f"this value cannot be shown as what it is: {type(error).__name__}"
        return Rendered(HEX, hex_lines(data), note) if reveal else Rendered(TEXT, masked(data) + "\n", note)


def _unpiled(text: str) -> str:
    """Return a text with escapes for what would be drawn above one letter, where that is much."""

    def escape(found: re.Match[str]) -> str:
        parts = [(mark, "".join(part)) for mark, part in groupby(found[0], lambda each: category(each) in ("Mn", "Me"))]
        return "".join([ascii(part)[1:-1] if mark and len(part) >= PILED else part for mark, part in parts])

    return _PERHAPS_PILED.sub(escape, text)


def _readable(key: bytes, data: bytes, reveal: bool) -> Rendered:
    def hide(found: Any) -> Any:
        return found if reveal else redact(found, key.decode(errors="replace"))

    found = render(data, hide)
    if found.note and not reveal and not data.startswith(ENCRYPTED):  # nobody can tell what is secret in it
        return Rendered(TEXT, masked(data) + "\n", found.note)
    plain = render(data).text
    if found.form != JSON or _exact(data.decode()) == _exact(plain):
        return found
    every = read_json(data.decode(), with_repeated)
    if found.text == plain and hide(every) == every:
        return Rendered(JSON, in_order(data.decode().strip()) + "\n")
    return replace(found, note="numbers or repeated fields look different here as long as secrets are hidden")


def _exact(text: str) -> Any:
    """Return what JSON holds, with numbers as they are written, and repeated fields."""
    return json.loads(text, parse_int=str, parse_float=str, parse_constant=str, object_pairs_hook=tuple)


def shown(pair: KeyValue, reveal: bool, whole: bool) -> dict[str, Any]:
    """Return a value as people read it, without its secrets unless they are asked for."""
    found = _text(pair.key, pair.value, reveal)
    return {
        "form": found.form,
        "text": found.text if whole else found.text[:SHOWN_CHARACTERS],
        "cut": not whole and len(found.text) > SHOWN_CHARACTERS,
        "note": found.note,
        "veiled": not reveal and found.text != _text(pair.key, pair.value, reveal=True).text,
        "editable": is_text(pair.value),
    }


def is_text(data: bytes) -> bool:
    """Tell whether a browser's text field gives a value back as it was, and soon."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return False
    return "\r" not in text and "\0" not in text and _unpiled(text) == text


def difference(old: str, new: str, limit: int) -> list[str]:
    """Return what has changed, as the lines of a unified diff without its head; of those beyond a limit the number."""
    lines = changes(old, new, CONTEXT_LINES)
    return lines if len(lines) <= limit else [*lines[:limit], f" ... and {len(lines) - limit} more lines"]


async def live(request: Request) -> Response:
    """Give what has changed below a prefix since a page has asked for it before."""
    given = query(request)
    feeds: Feeds = request.app.state.feeds
    client = client_of(request)
    asked = number(given.get("feed")), given.get("in", b""), number(given.get("after"))
    name, feed = await feeds.get(client, *asked)
    answers = await feed.answers()
    events, others, lost = feed.take()
    state = {"feed": name, "after": feed.told, "ready": answers and feed.ready.is_set(), **told(feed.problem)}
    try:
        if events:  # rights may have been taken since the watch began
            await _check_rights(client, given.get("in", b""))
        until_s = time.monotonic() + COMPARING_S
        shown = [await to_thread(_event, each, time.monotonic() < until_s) for each in events]
    except BaseException:
        feed.close()  # the page asks again, and a new one begins where this answer would have
        raise
    return JSONResponse({**state, "events": shown, "others": others, "lost": lost})


def told(error: EtcdError | None) -> dict[str, Any]:
    """Return what a page says of the error that ended a job, perhaps after it has asked who is there."""
    return {"problem": error.text if error else "", "denied": isinstance(error, PermissionDeniedError)}


def _kind(deleted: bool, version: int) -> str:
    """Return what became of a key."""
    return "deleted" if deleted else "changed" if version > 1 else "created"


def _event(event: Event, compare: bool) -> dict[str, Any]:
    """Return what has happened to a key, and, if there is time to `compare`, what that changed."""
    kind = _kind(event.type == event.DELETE, event.kv.version)
    told = {"key": quote_key(event.kv.key), "kind": kind, "diff": []}
    if compare:
        old, new = [_text(event.kv.key, each.value, reveal=False).text for each in (event.prev_kv, event.kv)]
        told["diff"] = difference(old, new, EVENT_LINES)
    return told


async def space(request: Request) -> Response:
    """Give what takes the space below a prefix, as far as it is known; the first question begins the survey."""
    given = query(request)
    reports: Reports = request.app.state.reports
    client, prefix = client_of(request), given.get("in", b"")
    report = reports.get(client, prefix, "again" in given)
    if report.done and report.problem is None:  # rights may have been taken since
        await _check_rights(client, prefix)
    return JSONResponse({**report.as_json(), **told(report.problem)})


async def findings(request: Request) -> Response:
    """Give what is wrong with the cluster."""
    health: Health = request.state.session.health
    return JSONResponse(await health.findings("again" in query(request)))


async def pulse(request: Request) -> Response:
    """Give the members, and their last hour."""
    health: Health = request.state.session.health
    return JSONResponse(await health.pulse())


async def users(request: Request) -> Response:
    return JSONResponse(await accounts.list_all(client_of(request)))


async def doomed(request: Request) -> Response:
    """Give what a deletion would take, as far as this user may read it; `what`: how to ask for exactly that."""
    given = query(request)
    session: Session = request.state.session
    user, client, key, prefix = session.access.name(), session.client, given["key"], "prefix" in given
    start, end = span(key, None, prefix) if prefix else (key, key + b"\0")
    found = await _permitted(session, start, end, lambda ranges: change.look(client, ranges))
    edges = [[quote_key(edge) for edge in each] for each in found.ranges]
    past = {**vars(found.past), "cluster": f"{found.past.cluster:x}"}  # too large a number for a browser
    what = {"key": quote_key(key), "ranges": edges, "past": past, "user": user}
    return JSONResponse({"keys": [_named(key) for key in found.keys], "count": found.count, "what": what})


async def deletions(request: Request) -> Response:
    """Give this user's deletions in this browser that can be undone, the latest first; `sure`: they have happened."""
    session: Session = request.state.session
    told = [
        {"id": number, "key": _named(each.key), "prefix": each.ranges != [(each.key, each.key + b"\0")]}
        | {"time": each.time, "count": each.count, "sure": each.revision > 0}
        for number, each in reversed(session.deletions.items())
    ]
    return JSONResponse(told)


# -- Writing


async def preview(request: Request) -> Response:
    """Give what saving a text would change, and what others have done since the key was read."""
    given = await request.json()
    client, key, seen = client_of(request), unquote_to_bytes(given["key"]), int(given["mod"])
    pair = await client.get(key)
    old, now = ("", 0) if pair is None else (pair.value.decode(errors="backslashreplace"), pair.mod_revision)
    problem = ""
    if now != seen:
        problem = CHANGED if now else await change.fate(client, key, seen)
    lines = await to_thread(difference, *_escaped(old, given["text"]), DIFF_LINES)
    same = pair is not None and pair.value == given["text"].encode()
    return JSONResponse({"lines": lines, "same": same, "mod": now, "problem": problem})


def _escaped(old: str, new: str) -> tuple[str, str]:
    """Return texts with escapes for what Python alone takes for the end of a line, or what turns the direction."""

    def escape(text: str) -> str:
        text = re.sub("[\v\f\x1c-\x1e\x85\u2028\u2029]", lambda found: ascii(found[0])[1:-1], text)
        return in_order(_unpiled(text))

    escaped = escape(old), escape(new)
    if escaped == (old, new):
        return escaped
    return escape(old.replace("\\", r"\\")), escape(new.replace("\\", r"\\"))  # which no escape looks like


async def save(request: Request) -> Response:
    """Write a key that nobody else has changed since it was read."""
    given = await request.json()
    key = unquote_to_bytes(given["key"])
    revision = await change.save(client_of(request), key, given["text"].encode(), int(given["mod"]))
    return JSONResponse({"revision": revision})


async def delete(request: Request) -> Response:
    """Delete `what` this user was shown. It is noted before, for its answer may get lost."""
    given = await request.json()
    session: Session = request.state.session
    deletions = session.deletions  # of who asks, also when this browser signs in meanwhile
    if given["user"] != session.access.name():
        raise HTTPException(409, "somebody else has signed in meanwhile")
    ranges = [(unquote_to_bytes(start), unquote_to_bytes(end)) for start, end in given["ranges"]]
    seen = given["past"]
    past = Past(int(seen["cluster"], 16), int(seen["index"]), int(seen["revision"]))
    if not past.leads_to(await session.client.status()):
        raise HTTPException(409, ANOTHER)
    what = change.Deletion(unquote_to_bytes(given["key"]), ranges, past, time.time())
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
    given = await request.json()
    key = unquote_to_bytes(given["key"])
    revision = await change.restore(client_of(request), key, int(given["at"]), int(given["mod"]))
    return JSONResponse({"revision": revision})


async def bring_back(request: Request) -> Response:
    """Undo a deletion of this browser, once, or a part of it when it is long: `more` tells to ask again."""
    number = (await request.json())["id"]
    session: Session = request.state.session
    deletions = session.deletions
    what = deletions.get(number)
    if what is None:
        raise HTTPException(410, "this has been undone already")
    if not await what.past.lasts(session.client):
        deletions.pop(number, None)
        raise HTTPException(410, f"{ANOTHER}, without this deletion")
    try:
        what.revision = what.revision or await change.find(session.client, what)
        if not what.revision:
            raise HTTPException(409, "this deletion has not happened")
        done = await change.bring_back(session.client, what)
    except CompactedError:
        rest = "this cannot be undone"
        if what.last:
            name = what.last[: browse.NAME_BYTES].decode(errors="backslashreplace")
            rest = f"{what.written:,} keys are back, those behind {name} are not"
        raise HTTPException(410, f"the cluster has compacted its history since: {rest}") from None
    if done:
        deletions.pop(number, None)
    away = {"keys": [_named(key) for key in what.names], "count": what.away}
    return JSONResponse({"written": what.written, "more": not done, "away": away})
