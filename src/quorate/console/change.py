"""What a browser may change in a cluster: always in a transaction, and only if nobody else was faster."""

from __future__ import annotations

import time
from asyncio import Lock, gather
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from quorate.client import Client, CompactedError, EtcdError, KeyValue, LeaseLostError, PermissionDeniedError
from quorate.client.ops import create_revision, mod_revision, nested
from quorate.console.browse import Ranges
from quorate.console.past import Past
from quorate.errors import FAILED_PRECONDITION, OUT_OF_RANGE, REQUEST_TOO_LARGE, TOO_MANY_OPS
from quorate.ops.keys.space import behind, next_limit
from quorate.proto import rpc_pb2 as pb

NAMED = 100  # keys that are shown of those that will go
PATIENCE_S = 60.0  # with what goes through many keys
FIRST_KEYS = 100  # that are read of a deletion, before their size is known
AHEAD_BYTES = 128 << 20  # which are read before they are written
BATCH_KEYS, BATCH_BYTES = 100, 1 << 20  # written together: most servers take 128 operations and 1.5 MiB
BATCHES = 8  # on their way at once
STEP_S = 1.0  # how long keys are brought back until somebody is told how many


class ConflictError(Exception):
    """Somebody else has changed what was to be changed; `current` is what there is now, None when it is gone."""

    def __init__(self, current: KeyValue | None = None) -> None:
        super().__init__("somebody else has changed this meanwhile")
        self.current = current


@dataclass(frozen=True)
class Doomed:
    """What a deletion of all in some ranges would take, as of some moment."""

    ranges: Ranges
    keys: list[bytes]  # the first ones
    count: int
    past: Past


async def save(client: Client, key: bytes, value: bytes, seen: int) -> int:
    """Write a key that has the mod_revision `seen`, 0 for none; return the new one. Raises ConflictError, EtcdError."""
    request = pb.PutRequest(key=key, value=value, ignore_lease=seen > 0)
    return await _replace(client, request, seen)


async def fate(client: Client, key: bytes, seen: int) -> str:
    """Return what became of a key that had the mod_revision `seen` and is gone. Raises EtcdError."""
    with suppress(CompactedError, PermissionDeniedError):  # the lease may have keys that are not this user's to read
        old = await client.get(key, revision=seen)
        if old is not None and old.lease and not await _lives(client, old.lease):
            return "the lease of this key has ended, and the key with it: created anew, it would stay for ever"
    return "somebody has deleted this key meanwhile"


async def _replace(client: Client, request: pb.PutRequest, seen: int) -> int:
    read = pb.RequestOp(request_range=pb.RangeRequest(key=request.key))
    answer = await client.txn([mod_revision(request.key, "=", seen)], [pb.RequestOp(request_put=request)], [read])
    if not answer.succeeded:
        kvs = answer.responses[0].response_range.kvs
        raise ConflictError(kvs[0] if kvs else None)
    return answer.header.revision


async def look(client: Client, ranges: Ranges) -> Doomed:
    """Return what there is in some ranges. Raises EtcdError."""
    now = await client.status()
    found = [await client.range(start, end, limit=NAMED, keys_only=True) for start, end in ranges]
    keys = [pair.key for each in found for pair in each.kvs]
    past = Past(now.header.cluster_id, now.raftAppliedIndex, found[0].header.revision)
    return Doomed(ranges, keys[:NAMED], sum(each.count for each in found), past)


@dataclass
class Deletion:
    """A deletion that was asked for, and how much of it was undone."""

    key: bytes  # that was named, or how all that were meant begin
    ranges: Ranges  # that may go
    past: Past  # nothing that was written after it may go
    time: float
    revision: int = 0  # that deleted; 0 as long as no answer has told it
    count: int = 0  # likewise
    pages: deque[pb.RangeResponse] = field(default_factory=deque)  # what was read of it, and not written yet,
    ahead: int = 0  # and how many bytes that is
    limit: int = FIRST_KEYS  # of the next page
    last: bytes = b""  # the last key that was read
    rest: Ranges = field(init=False)  # to be read
    lost: bool = False  # those behind it are compacted
    written: int = 0
    away: int = 0  # keys that stay away: their lease has ended or is not this user's, or no request has room for them
    names: list[bytes] = field(default_factory=list)  # the first of them
    lock: Lock = field(default_factory=Lock)  # of who brings it back

    def __post_init__(self) -> None:
        self.rest = self.ranges


async def delete(client: Client, what: Deletion) -> None:
    """Delete what nobody has changed meanwhile, and note what has gone. Raises ConflictError, EtcdError."""
    unchanged, requests = [], []
    for start, end in what.ranges:
        compare = pb.Compare(target=pb.Compare.MOD, result=pb.Compare.LESS, key=start, range_end=end)
        compare.mod_revision = what.past.revision + 1
        unchanged.append(compare)
        requests.append(pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=start, range_end=end)))
    answer = await client.txn(unchanged, requests, timeout_s=PATIENCE_S)
    if not answer.succeeded:
        raise ConflictError
    what.count = sum(each.response_delete_range.deleted for each in answer.responses)
    what.revision = answer.header.revision


async def find(client: Client, what: Deletion) -> int:
    """Return the revision of a deletion whose answer was lost; 0 when it has not happened. Raises EtcdError.

    It took all that was left of what had been seen. So it is looked for where the last of that goes, by halves. Raises
    CompactedError when the revision before it is forgotten.
    """

    async def any_left(revision: int = 0, since: int = 0, until: int = 0) -> tuple[bool, int]:
        """Tell whether there was a key that had been written then, and the revision now."""
        for start, end in what.ranges:
            found = await client.range(
                start,
                end,
                limit=1,
                revision=revision,
                keys_only=True,
                min_mod_revision=since,
                max_mod_revision=until,
                timeout_s=PATIENCE_S,
            )
            if found.kvs:
                break
        return bool(found.kvs), found.header.revision

    left, gone = await any_left(until=what.past.revision)
    before = what.past.revision
    if left or before == gone:
        return 0
    while gone - before > 1:
        middle = (before + gone) // 2
        try:
            later, _ = await any_left(middle, until=what.past.revision)
        except CompactedError:  # if it was not later, the last read fails alike
            later = True
        if later:
            before = middle
        else:
            gone = middle
    overtaken = (await any_left(gone))[0] or (await any_left(before, since=what.past.revision + 1))[0]
    return 0 if overtaken else gone


async def restore(client: Client, key: bytes, revision: int, seen: int) -> int:
    """Give a key with the mod_revision `seen` the value it had at an earlier revision; return the new one.

    A key that there is keeps its lease. Raises ConflictError, EtcdError.
    """
    old = await client.get(key, revision=revision)
    if old is None:
        raise EtcdError(OUT_OF_RANGE, f"there was no such key at revision {revision}")
    if seen:
        return await save(client, key, old.value, seen)
    if old.lease and not await _lives(client, old.lease):
        raise EtcdError(FAILED_PRECONDITION, "the lease of this key has ended: without one it would stay for ever")
    return await _replace(client, pb.PutRequest(key=key, value=old.value, lease=old.lease), 0)


async def bring_back(client: Client, what: Deletion) -> bool:
    """Write again what a deletion took and is not there now, for a moment; return whether that was all.

    Much is read before it is written, for what was read no compaction takes. Raises EtcdError; CompactedError once all
    is back that could be read.
    """
    async with what.lock:
        until_s = time.monotonic() + STEP_S
        while what.pages or what.rest:
            if what.rest and what.ahead < AHEAD_BYTES:
                await _read(client, what)
            else:
                await _write_page(client, what, list(what.pages[0].kvs))
                what.ahead -= what.pages.popleft().ByteSize()
            if time.monotonic() > until_s:
                break
        if what.pages or what.rest:
            return False
        if what.lost:
            raise CompactedError(0)
        return True


async def _read(client: Client, what: Deletion) -> None:
    """Read the next page of what a deletion took."""
    (start, end), *others = what.rest
    try:
        page = await client.range(start, end, limit=what.limit, revision=what.revision - 1, timeout_s=PATIENCE_S)
    except CompactedError:
        what.rest, what.lost = [], True
        return
    what.pages.append(page)
    what.ahead += page.ByteSize()
    if page.kvs:
        what.last = page.kvs[-1].key
    what.rest = [*behind(page, end), *others]
    if page.more:
        what.limit = next_limit(what.limit, page)


async def _write_page(client: Client, what: Deletion, pairs: list[KeyValue]) -> None:
    batches = [*_batches(pairs)]
    away: list[bytes] = []
    for at in range(0, len(batches), BATCHES):
        for names in await gather(*[_write(client, what, batch) for batch in batches[at : at + BATCHES]]):
            away += names
    what.away += len(away)
    what.names += away[: NAMED - len(what.names)]


async def _write(client: Client, what: Deletion, pairs: list[KeyValue]) -> list[bytes]:
    """Write those keys that are not there; return those that stay away."""
    usable = {0}
    for lease in {pair.lease for pair in pairs} - usable:
        with suppress(PermissionDeniedError):
            if await _lives(client, lease):
                usable.add(lease)
    away = [pair.key for pair in pairs if pair.lease not in usable]
    pairs = [pair for pair in pairs if pair.lease in usable]
    if not pairs:
        return away
    puts = [pb.PutRequest(key=pair.key, value=pair.value, lease=pair.lease) for pair in pairs]
    steps = [nested([create_revision(put.key, "=", 0)], [pb.RequestOp(request_put=put)]) for put in puts]
    try:
        answer = await client.txn([], steps, timeout_s=PATIENCE_S)
    except EtcdError as error:
        if not _lies_in_some(error, pairs):
            raise
        if len(pairs) == 1:
            return [*away, pairs[0].key]
        half = len(pairs) // 2
        return [*away, *await _write(client, what, pairs[:half]), *await _write(client, what, pairs[half:])]
    what.written += sum(each.response_txn.succeeded for each in answer.responses)
    return away


def _lies_in_some(error: EtcdError, pairs: list[KeyValue]) -> bool:
    """Tell whether some of the keys, or their number, are why they could not be written together."""
    if isinstance(error, PermissionDeniedError):
        return any(pair.lease for pair in pairs)
    too_much = error.text in (TOO_MANY_OPS.text, REQUEST_TOO_LARGE.text) or "message larger than max" in error.text
    return too_much or isinstance(error, LeaseLostError)


def _batches(pairs: list[KeyValue]) -> Iterator[list[KeyValue]]:
    batch: list[KeyValue] = []
    size = 0
    for pair in pairs:
        pair_size = 2 * len(pair.key) + len(pair.value)
        if batch and (size + pair_size > BATCH_BYTES or len(batch) == BATCH_KEYS):
            yield batch
            batch, size = [], 0
        batch.append(pair)
        size += pair_size
    if batch:
        yield batch


async def _lives(client: Client, lease: int) -> bool:
    """Tell whether a lease has not ended. Raises PermissionDeniedError when it has keys that this user may not read."""
    return (await client.lease_time_to_live(lease)).TTL > 0
