"""history: what a key was before, and what has changed from one revision to another."""

from __future__ import annotations

import base64
import json
import re
import sys
from collections.abc import Sequence

from quorate.base.gotext import encode
from quorate.base.units import human_bytes
from quorate.cli.etcdctl.access import ask, simple_or_json
from quorate.cli.etcdctl.context import Context
from quorate.cli.etcdctl.printers import lease_id
from quorate.cli.etcdctl.timespec import show_time
from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import CYAN, GREEN, RED, columns, paint
from quorate.client.aio import Client
from quorate.client.errors import CompactedError
from quorate.ops.keys.history import DELETE, History, Revision, history
from quorate.ops.keys.rendering import difference
from quorate.ops.keys.times import times_of


def run(context: Context) -> None:
    """Show the revisions of a key, or the difference between two."""
    context.expect(1, "history command needs one argument as key")
    limit, since = context.number("limit"), context.number("since")
    if limit < 1 or since < 0:
        raise bad_args("--limit must be at least 1, and --since no less than 0")
    wanted = context.text("diff")
    span = _span(wanted) if wanted else None
    as_program = simple_or_json(context)
    if span and as_program:
        raise bad_args("--diff is for people: with `-w json` take the values")
    key = encode(context.args[0])

    async def look(client: Client) -> str:
        if span:
            return await _difference(client, key, *span)
        found = await history(client, key, limit=limit, since=since)
        times = await times_of(client, [step.mod_revision for step in found.revisions])
        return as_json(key, found, times) if as_program else as_text(found, times)

    context.print(ask(context, look))


def _span(wanted: str) -> tuple[int, int]:
    """Return the revisions that --diff names; 0 for the one before the other's change."""
    match = re.fullmatch(r"(?:(\d+)\.\.)?(\d+)", wanted)
    if match is None or not int(match[2]):
        raise bad_args(f"--diff wants two revisions (8..12), or one to see what it changed, not {wanted!r}")
    return int(match[1] or 0), int(match[2])


async def _difference(client: Client, key: bytes, old: int, new: int) -> str:
    """Return what has changed in a key between two revisions, in colours."""
    values = []
    for revision in (old or new - 1, new):
        try:
            pair = await client.get(key, revision=revision) if revision else None
        except CompactedError:
            text = f"revision {revision} is compacted; `etcdctl history KEY` shows what is left"
            raise ExitError(ERROR, text) from None
        values.append(pair.value if pair else b"")
    lines = difference(values[0], values[1], f"revision {old or new - 1}", f"revision {new}")
    return "".join([paint(line, _COLOURS.get(line[:1], ""), sys.stdout) + "\n" for line in lines])


_COLOURS = {"+": GREEN, "-": RED, "@": CYAN}


def as_text(found: History, times: Sequence[float | None]) -> str:
    """Return a line for each revision, newest first, with how many lines it added to the value and removed.

    `times`: when they were written, if anybody knows.
    """
    if not found.revisions and not found.searched:
        return "nothing is kept of this key\n"
    rows = [("REVISION", "WRITTEN", "VERSION", "CHANGE", "SIZE", "LINES", "LEASE")]
    for number, step in enumerate(found.revisions):
        older = found.revisions[number + 1] if number + 1 < len(found.revisions) else None
        size, version = ("", "") if step.kind == DELETE else (human_bytes(len(step.value)), str(step.version))
        lease = lease_id(step.lease) if step.lease else ""
        time_s = times[number]
        written = "-" if time_s is None else show_time(time_s)
        rows.append((str(step.mod_revision), written, version, step.kind, size, _lines(older, step), lease))
    end = "there may be more: --limit shows further ones\n" if found.more else ""
    if found.searched:
        end = f"deleted keys of this name were looked for since revision {found.searched}: --since goes further back\n"
    return columns(rows, "><><>><") + end


def _lines(older: Revision | None, step: Revision) -> str:
    """Return how many lines of a value are new, and how many gone; "" where the value before is not known."""
    if step.kind == DELETE or (older is None and step.version > 1):
        return ""
    changed = difference(older.value if older else b"", step.value)[2:]
    return f"+{sum(line[0] == '+' for line in changed)} -{sum(line[0] == '-' for line in changed)}"


def as_json(key: bytes, found: History, times: Sequence[float | None]) -> str:
    """Return the same for programs, with the names of `get -w json`: keys and values are base64."""
    told = []
    for step, time_s in zip(found.revisions, times, strict=True):
        about: dict[str, str | int | float] = {"type": step.kind.upper(), "mod_revision": step.mod_revision}
        if time_s is not None:
            about["written"] = round(time_s, 1)
        if step.kind != DELETE:
            about |= {"create_revision": step.create_revision, "version": step.version}
            about |= {"lease": step.lease, "value": base64.b64encode(step.value).decode()}
        told.append(about)
    whole = {"key": base64.b64encode(key).decode(), "revision": found.revision, "history": told}
    return json.dumps({**whole, "more": found.more, "searched_since": found.searched}) + "\n"
