"""Reads an audit log backward: for a search, and to find where it ends.

This runs in a thread, but shares the interpreter with the event loop. So lines are first selected by a search for
substrings, few are parsed, and the thread pauses after each block. Lines that cannot be parsed are skipped.
"""

import base64
import json
import re
import time
from collections.abc import Iterator
from datetime import datetime
from itertools import islice, takewhile
from typing import Any, Final

from quorate.base.permissions import overlap
from quorate.errors import INVALID_ARGUMENT, RpcError
from quorate.proto.audit_pb2 import AuditRecord, AuditSearchRequest, AuditSearchResponse
from quorate.runtime.audit.files import AuditFiles
from quorate.server.audit.lines import GAP, NEW_HISTORY, VERSION, Position, is_plain, text_field
from quorate.server.audit.recorder import ALL_PARTS

# The limits of one call.
RECORDS_DEFAULT, RECORDS_MAX = 100, 1_000
SCANNED_BYTES = 32 << 20
PARSED_LINES = 10_000
RESPONSE_BYTES = 1 << 20

_PAUSE_S: Final = 0.0002
_LINES_PER_PAUSE: Final = 50
_TAIL_BLOCKS: Final = 2
_NEEDLE_MAX: Final = 256
_CURSOR: Final = re.compile(r"([0-9]{1,9}):([0-9]{1,18}):([0-9]{1,9})")
_BAD_CURSOR: Final = RpcError(INVALID_ARGUMENT, "quorate: invalid cursor; pass one that this member has returned")
_TEXTS: Final = ("user", "cert", "client", "member", "method", "op", "lease", "target", "outcome", "error")
_AS_THEY_ARE: Final = ("revision", "deleted", "term", "index", "part", "local", "truncated", "count")
_MALFORMED: Final = (ValueError, TypeError, KeyError, AttributeError, RecursionError)


def _parse(line: bytes) -> dict[str, Any] | None:
    """Return the fields of a line, or None if it is corrupt or of another version."""
    try:
        fields: dict[str, Any] = json.loads(line)
        if fields["v"] == VERSION and all(type(fields[name]) is int for name in ("term", "index", "revision")):
            return fields
    except _MALFORMED:
        pass
    return None


def newest(files: AuditFiles) -> tuple[Position | None, int]:
    """Return the last entry that the log has recorded, and the last part of it. Raises OSError.

    The last line is not enough: after a crash, lines about the start have an earlier position than those before them.
    """
    lines = [line for _, _, block in islice(files.blocks(), _TAIL_BLOCKS) for line in reversed(block.splitlines())]
    found = []
    for fields in filter(None, map(_parse, lines)):
        part = ALL_PARTS if fields.get("local") else fields.get("part", 0)
        found.append((fields["index"], part, fields["revision"], fields["term"]))
        if fields.get("event") == NEW_HISTORY:
            break
    if not found:
        return None, 0
    index, part, revision, term = max(found)
    return Position(term, index, revision), part


def _key_of(fields: dict[str, Any], name: str) -> bytes:
    encoded = fields.get(f"{name}_base64")
    return bytes(fields.get(name, "").encode()) if encoded is None else base64.b64decode(encoded)


def _record_of(fields: dict[str, Any]) -> AuditRecord:
    values: dict[str, Any] = {
        name: fields[name].encode(errors="backslashreplace").decode() for name in _TEXTS if name in fields
    }
    values |= {name: fields[name] for name in _AS_THEY_ARE if name in fields}
    unix_nanos = round(datetime.fromisoformat(fields["time"]).timestamp() * 1000) * 1_000_000
    key, end = _key_of(fields, "key"), _key_of(fields, "range_end")
    return AuditRecord(unix_nanos=unix_nanos, key=key, range_end=end, **values)


def _needles(request: AuditSearchRequest) -> list[bytes]:
    """Return substrings of which every line of interest contains at least one."""
    key, end = request.key, request.range_end
    last = end or key
    same = takewhile(
        lambda at: key[at : at + 1] == last[at : at + 1] and is_plain(key[at : at + 1]), range(_NEEDLE_MAX)
    )
    plain = key[: len(list(same))]  # every key in the range begins with this
    if plain:
        whole = b'"' if not end and plain == key else b""
        needles = [b'"key":"' + plain + whole, b'"range_end', *([] if whole else [b'"key_base64"'])]
    elif request.user:
        needles = [text_field("user", request.user), text_field("cert", request.user)]
    else:
        needles = [text_field("method", request.method) or b'{"v":']
    return [*needles, b'"event":']


def _lines_with(block: bytes, needles: list[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the offset and the text of each line that contains a needle, last line first."""
    starts = set()
    for needle in needles:
        at = block.find(needle)
        while at >= 0:
            starts.add(block.rfind(b"\n", 0, at) + 1)
            at = block.find(needle, block.index(b"\n", at))
    for start in sorted(starts, reverse=True):
        yield start, block[start : block.index(b"\n", start)]


class _Search:
    """One call."""

    def __init__(self, request: AuditSearchRequest, history: int) -> None:
        self.response = AuditSearchResponse()
        self._request = request
        self._history = history
        self._limit = min(request.limit, RECORDS_MAX) if request.limit > 0 else RECORDS_DEFAULT
        self._parsed = 0
        self._size = 0

    def run(self, blocks: Iterator[tuple[int, int, bytes]]) -> None:
        needles, response = _needles(self._request), self.response
        scanned, oldest = 0, b""
        for number, offset, block in blocks:
            if len(response.records) >= self._limit or scanned >= SCANNED_BYTES:
                response.cursor = f"{number}:{offset + len(block)}:{self._history}"
                return
            for start, line in _lines_with(block, needles):
                if self._is_full():
                    response.cursor = f"{number}:{offset + start + len(line) + 1}:{self._history}"
                    return
                self._take(line, f"{number}:{offset + start}:{self._history}")
            scanned += len(block)
            oldest = block
            time.sleep(_PAUSE_S)
        first = next(filter(None, map(_parse, oldest.splitlines())), None)
        if first is not None:
            # Any other line may come after lost records of its revision.
            is_write = first.get("outcome") == "ok" and (first.get("op") == "put" or first.get("deleted"))
            begins_revision = bool(is_write) and not first.get("part")
            self._add_gap(2, first["revision"] - begins_revision, "the log does not go back that far")

    def _is_full(self) -> bool:
        return len(self.response.records) >= self._limit or self._parsed >= PARSED_LINES or self._size >= RESPONSE_BYTES

    def _take(self, line: bytes, cursor: str) -> None:
        self._parsed += 1
        if self._parsed % _LINES_PER_PAUSE == 0:
            time.sleep(_PAUSE_S)
        fields = _parse(line)
        if fields is None:
            return
        try:
            event = fields.get("event")
            if fields.get("has_rules") and self._history == 0:
                self.response.has_rules = True
            if event == GAP:
                self._add_gap(fields["first_revision"], fields["revision"], fields["reason"])
            elif event == NEW_HISTORY:
                self._add_gap(2, fields["revision"], "the member started from a backup or from other data")
                self._history += 1
            elif event is None and self._matches(fields):
                record = _record_of(fields)
                record.history, record.cursor = self._history, cursor
                self.response.records.append(record)
                self._size += record.ByteSize()
        except _MALFORMED:
            pass

    def _add_gap(self, first: int, last: int, reason: str) -> None:
        first = max(first, 2)  # revision 1 is the empty store
        if self._history == 0 and first <= last:
            self.response.gaps.add(first_revision=first, last_revision=last, reason=reason)

    def _matches(self, fields: dict[str, Any]) -> bool:
        request = self._request
        if request.method and fields["method"] != request.method:
            return False
        if request.user and request.user not in (fields.get("user"), fields.get("cert")):
            return False
        if not request.key:
            return True
        key = _key_of(fields, "key")
        return bool(key) and overlap((key, _key_of(fields, "range_end")), (request.key, request.range_end))


def search(files: AuditFiles, request: AuditSearchRequest) -> AuditSearchResponse | RpcError:
    """Return the records and gaps of one call, and the cursor for the next. Raises OSError."""
    cursor = _CURSOR.fullmatch(request.cursor)
    if request.cursor and cursor is None:
        return _BAD_CURSOR
    found = _Search(request, int(cursor[3]) if cursor else 0)
    found.run(files.blocks((int(cursor[1]), int(cursor[2])) if cursor else None))
    return found.response
