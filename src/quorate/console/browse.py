"""Keys as a tree, of which one level is read at a time, whatever lies below it.

A level's name ends in the first slash behind that of the level above, or after NAME_BYTES. Below a level that was found
nothing is read: the search goes on behind it. Where much is left there, it is cut into ranges of which one transaction
asks for many, so that also a cluster that is far away has a tree soon.

Real etcd counts all keys of a range for each answer, however few keys it gives, and holds up its writers meanwhile: so
few answers matter there, too. Until 3.7 it also reads the values where only names are asked, so the larger these are,
the fewer keys it is asked for at once. And a member before 3.5.7 ends when a transaction that only reads is cancelled,
so where there may be one, the ranges are read side by side, which is slower.
"""

from __future__ import annotations

import time
from asyncio import Task, as_completed, create_task, gather, timeout
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from quorate.client import Client, CompactedError, EtcdError, PermissionDeniedError
from quorate.client.ops import range_request
from quorate.client.ranges import prefix_end, span
from quorate.errors import NOT_SUPPORTED_FOR_LEARNER, OUT_OF_RANGE, TOO_MANY_OPS
from quorate.ops.keys.space import behind
from quorate.ops.probe.cluster import agrees
from quorate.proto import rpc_pb2 as pb

T = TypeVar("T")
ANSWER_S = 0.8  # a cluster that takes longer does not answer, as far as who looks at it is concerned
PAGE = 200
NAME_BYTES = 1000  # names may have a megabyte
FIRST_KEYS, MORE_KEYS = 50, 4
FEW = 1000  # keys that are left in a range: read at once, not cut
RANGES_MAX = 120  # in one transaction; servers take 128
SIDE_BY_SIDE = 16  # ranges that are read at the same time without one
NEAR = 10  # bytes that may come next in a name, as there are digits
READ_KEYS_MIN, READ_KEYS = 20, 2000  # that a request asks for
READ_BYTES = 8 << 20  # of values that a member reads for it, on average
SEARCH_S = 0.5
MATCHES = 100
NO_END = b"\0"

Ranges = list[tuple[bytes, bytes]]
"""Keys, each time from the first one on and before the second one."""

EVERYTHING: Ranges = [(b"\0", NO_END)]


@dataclass(frozen=True)
class Entry:
    """A key, or how all keys of a level begin."""

    name: bytes
    is_level: bool = False


@dataclass(frozen=True)
class Page:
    """Some entries in their order; `next` is where the others begin, b"" when there are none."""

    entries: list[Entry]
    next: bytes = b""


@dataclass(frozen=True)
class _Range:
    """Keys that were not looked at yet; all between `start` and `end` begin with `shared`."""

    start: bytes
    end: bytes
    shared: bytes
    limit: int

    def parts(self, start: bytes) -> Iterator[_Range]:
        """Cut what there is from `start` on: by how much names share with it, then by the byte behind `shared`."""
        at = len(self.shared)
        alike = [start[:length] for length in range(len(start) - 1, at, -1)[:RANGES_MAX]]
        for shared in [*alike, *[self.shared + bytes([byte]) for byte in range(start[at], 256)[:NEAR]]]:
            end = prefix_end(shared)
            if start < end and _order(end) <= _order(self.end):
                if start < shared:
                    yield _Range(start, shared, self.shared, MORE_KEYS)
                yield _Range(max(start, shared), end, shared, MORE_KEYS)
                start = end
        if start != self.end:
            yield _Range(start, self.end, self.shared, MORE_KEYS)


def entry(prefix: bytes, key: bytes) -> Entry:
    """Return what stands for a key in the level that a prefix names."""
    most = len(prefix) + NAME_BYTES
    slash = key.find(b"/", len(prefix) + 1, most)
    if slash < 0 and len(key) < most:
        return Entry(key)
    return Entry(key[: most if slash < 0 else slash + 1], is_level=True)


def found_entry(key: bytes) -> Entry:
    """Return what stands for a key that a search has found: itself, or all that begin as a long name does."""
    return Entry(key) if len(key) < NAME_BYTES else Entry(key[:NAME_BYTES], is_level=True)


def _from(start: bytes) -> bytes:
    """Return how a search is told to go on: behind all that `found_entry` stands for; b"" where nothing is."""
    if len(start) <= NAME_BYTES:
        return start
    end = prefix_end(start[:NAME_BYTES])
    return b"" if end == NO_END else end


@dataclass(frozen=True)
class Manner:
    """How to ask members so that others do not notice."""

    at_once: int = READ_KEYS  # so many keys
    together: bool = False  # none of them ends when a transaction that only reads is cancelled


async def manner_for(client: Client) -> Manner:
    """Find out how to ask a cluster. Raises EtcdError."""
    status = await client.status()
    together = are_new(status)
    if _since(status.version, 7):
        return Manner(together=together)
    try:
        count = (await client.range(b"\0", from_key=True, count_only=True, serializable=True)).count
    except PermissionDeniedError:
        count = 0
    fitting = READ_BYTES * count // max(status.dbSizeInUse, 1)
    return Manner(at_once=min(max(fitting, READ_KEYS_MIN), READ_KEYS), together=together)


def are_new(status: pb.StatusResponse) -> bool:
    """Tell whether all members are 3.6 or newer, and stay so: only then is the storage's version that new."""
    return _since(status.storageVersion, 6) and not status.downgradeInfo.enabled


def _since(version: str, minor: int) -> bool:
    """Tell whether a version is 3.`minor` or newer; "" is not."""
    return [int(part) for part in version.split(".")[:2] if part] >= [3, minor]


def _order(end: bytes) -> tuple[bool, bytes]:
    """Return by what ends of ranges are compared."""
    return end == NO_END, end


def joined(ranges: Iterable[tuple[bytes, bytes]]) -> Ranges:
    """Return ranges in their order, those that touch each other as one."""
    found: Ranges = []
    for start, end in sorted(ranges):
        if found and _order(found[-1][1]) >= (False, start):
            start, before = found.pop()
            end = max(before, end, key=_order)
        found.append((start, end))
    return found


def cut(ranges: Ranges, start: bytes, end: bytes) -> Ranges:
    """Return what ranges have in common with another one."""
    found = [(max(first, start), min(last, end, key=_order)) for first, last in ranges]
    return [(first, last) for first, last in found if _order(last) > (False, first)]


async def from_quorum(client: Client, read: Callable[[], Coroutine[Any, Any, T]]) -> tuple[T, bool]:
    """Return what a member says whom the others hear, and True; if nobody finds one, what any member says, and False.

    Reads here are serializable, which members answer that were cut off long ago. Raises EtcdError.
    """
    channel = client.channel
    reads: list[Task[T]] = []
    try:
        for _ in channel.targets:
            patience_s = ANSWER_S if channel.present() else 2 * ANSWER_S  # who comes anew may have to log in first
            try:
                async with timeout(channel.timeout_s):
                    link = await channel.link()
            except TimeoutError:
                raise channel.unreachable() from None
            reads.append(create_task(read()))
            if await agrees(client, patience_s):
                return await reads[-1], True
            channel.leave(link)
        for answer in as_completed(reads):
            with suppress(EtcdError):
                return await answer, False
        return await reads[-1], False
    finally:
        for each in reads:
            each.cancel()
        await gather(*reads, return_exceptions=True)


async def read_level(
    client: Client,
    manner: Manner,
    prefix: bytes,
    start: bytes = b"",
    wanted: int = PAGE,
    permitted: Ranges = EVERYTHING,
) -> Page:
    """Return what is directly below a prefix, from `start` on. Raises EtcdError."""
    first, end = span(prefix, None, prefix=True)
    found: list[Entry | _Range] = [_Range(*each, prefix, FIRST_KEYS) for each in cut(permitted, start or first, end)]
    while True:
        whole = next((at for at, each in enumerate(found) if isinstance(each, _Range)), len(found))
        if whole >= wanted or whole == len(found):
            break
        answers = await _ask(client, found, manner)
        found = _without_known(
            entry
            for each in found
            for entry in (
                _read(prefix, each, answers[each]) if isinstance(each, _Range) and each in answers else [each]
            )
        )
    entries = [each for each in found[:whole] if isinstance(each, Entry)]
    if len(entries) > wanted:
        return Page(entries[:wanted], entries[wanted].name)
    rest = found[whole] if whole < len(found) else None
    return Page(entries, rest.start if isinstance(rest, _Range) else b"")


def _without_known(found: Iterable[Entry | _Range]) -> list[Entry | _Range]:
    """Leave out what lies in a level that was found before: permissions may cut it into many ranges."""
    kept: list[Entry | _Range] = []
    end = b""  # of the last level
    for each in found:
        if isinstance(each, _Range):
            if _order(end) >= _order(each.end):
                continue
            kept.append(replace(each, start=max(each.start, end)))
        elif _order(end) <= (False, each.name):
            kept.append(each)
            end = prefix_end(each.name) if each.is_level else end
    return kept


async def _ask(client: Client, found: list[Entry | _Range], manner: Manner) -> dict[_Range, pb.RangeResponse]:
    """Read the beginnings of the first ranges."""
    asked = [each for each in found if isinstance(each, _Range)][: min(RANGES_MAX, manner.at_once)]
    wanted = max(sum([each.limit for each in asked]), manner.at_once)
    requests = [
        range_request(
            each.start,
            each.end,
            limit=max(each.limit * manner.at_once // wanted, 1),
            keys_only=True,
            serializable=True,
        )
        for each in asked
    ]
    if manner.together:
        try:
            answer = await client.txn([], [pb.RequestOp(request_range=request) for request in requests])
            return dict(zip(asked, [each.response_range for each in answer.responses], strict=True))
        except EtcdError as error:
            if error.text not in (TOO_MANY_OPS.text, NOT_SUPPORTED_FOR_LEARNER.text):  # some take fewer than usual
                raise
    return dict(zip(asked, await _side_by_side(client, requests), strict=True))


async def _side_by_side(client: Client, requests: list[pb.RangeRequest]) -> list[pb.RangeResponse]:
    """Read ranges as of one revision, if whoever answers has it."""
    revision = 0

    async def read(request: pb.RangeRequest) -> pb.RangeResponse:
        start, end, limit = request.key, request.range_end, request.limit
        try:
            return await client.range(start, end, limit=limit, revision=revision, keys_only=True, serializable=True)
        except EtcdError as error:
            if not revision or error.code != OUT_OF_RANGE:  # compacted, or another member answers that is behind
                raise
        return await client.range(start, end, limit=limit, keys_only=True, serializable=True)

    answers = [await read(requests[0])]
    revision = answers[0].header.revision
    for at in range(1, len(requests), SIDE_BY_SIDE):
        answers += await gather(*[read(each) for each in requests[at : at + SIDE_BY_SIDE]])
    return answers


def _read(prefix: bytes, asked: _Range, got: pb.RangeResponse) -> list[Entry | _Range]:
    """Return what stands in a range's place now that its beginning is known."""
    entries = list(dict.fromkeys([entry(prefix, pair.key) for pair in got.kvs]))
    if not got.more:
        return [*entries]
    last = entries[-1]
    start = prefix_end(last.name) if last.is_level else last.name + b"\0"
    if start == NO_END or (asked.end != NO_END and start >= asked.end):
        return [*entries]
    if len(entries) == len(got.kvs):  # keys in a row, which no cut would set apart
        return [*entries, replace(asked, start=start, limit=min(4 * asked.limit, PAGE))]
    if got.count <= FEW:
        return [*entries, replace(asked, start=start, limit=FEW)]
    return [*entries, *asked.parts(start)]


@dataclass(frozen=True)
class Matches:
    """Keys that hold a text; `next` is where to go on, b"" at the end, `searched` how many keys were looked at."""

    keys: list[bytes]
    next: bytes
    searched: int
    revision: int


async def search(
    client: Client,
    manner: Manner,
    text: bytes,
    start: bytes = b"",
    revision: int = 0,
    permitted: Ranges = EVERYTHING,
) -> Matches:
    """Look for a text, in whatever case, in the names of keys from `start` on, for a moment.

    All as of one revision, or of a later one when that is compacted meanwhile. Raises EtcdError.
    """
    text = text.lower()
    found: list[bytes] = []
    searched = 0
    until_s = time.monotonic() + SEARCH_S
    rest = cut(permitted, start, NO_END)
    while rest:
        at, end = rest[0]
        try:
            answer = await client.range(
                at, end, limit=manner.at_once, revision=revision, keys_only=True, serializable=True
            )
        except CompactedError:
            revision = 0
            continue
        revision = revision or answer.header.revision
        for pair in answer.kvs:
            searched += 1
            if text in pair.key.lower():
                found.append(pair.key)
                if len(found) == MATCHES:
                    return Matches(found, _from(pair.key + b"\0"), searched, revision)
        rest = [*behind(answer, end), *rest[1:]]
        if rest and time.monotonic() > until_s:
            return Matches(found, _from(rest[0][0]), searched, revision)
    return Matches(found, b"", searched, revision)
