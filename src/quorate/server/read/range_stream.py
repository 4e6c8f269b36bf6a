"""KV.RangeStream: a range in messages, each with some of its records; the last one has header, count and `more`.

The first message has 10 records. Each later one has twice as many as the one before if that was shorter than half of
what a request may have, and half as many if it was longer than twice that. Merged, they are what Range answers. With a
sort target but no order, each message is sorted by itself.

All of it is of one revision, which is pinned: a compaction waits for the stream as it does for a long range, and may
end it. The next message is made while the client reads the one before, and no further. What is long needs some of the
memory for all long responses; where there is none, a message ends with what it has.

However long a message becomes, with a negative limit it has everything, each step reads, sorts or sends a part of it.

Source: etcd server/etcdserver/v3_server.go, rangeStream.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import chain
from operator import itemgetter
from typing import Final

from quorate.base.protowire import varint
from quorate.errors import RpcError
from quorate.mvcc.index_cursor import IndexCursor
from quorate.mvcc.record import only_key_and_revisions, without_value
from quorate.mvcc.select import KEY, VALUE, Row, Selection
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.sched.limits import KEPT_RANGE_BYTES, SHORT_RESPONSE_BYTES
from quorate.sched.scheduler import BLOCKED, DONE, MORE, Job
from quorate.server.read.reads import Reads
from quorate.server.read.responses import Responses
from quorate.server.shared.encode import kvs_fields, kvs_length, portions, range_end_fields, revision_header
from quorate.wire.rpc import ServerCall

FIRST_RECORDS: Final = 10
_ALL: Final = 1 << 62


class _Records:
    """The records of a message: encoded as they come, or sorted in runs, which are merged while they leave."""

    def __init__(self, selection: Selection) -> None:
        self.number = 0
        self.size = 0  # of what is held for them
        self.length = 0  # of their fields
        self._selection = selection
        self._parts: deque[bytes] = deque()
        self._runs: list[list[Row]] = []

    def add(self, records: list[bytes]) -> None:
        selection = self._selection
        length = kvs_length(records)
        self.number += len(records)
        self.size += length
        if selection.target == KEY:
            self._parts.append(kvs_fields(records))
        else:
            run = selection.sort([], records)
            if selection.keys_only:
                run = [(row[0], without_value(row[1])) for row in run]
                length = kvs_length([row[1] for row in run])
            self._runs.append(run)
        self.length += length

    def short(self) -> bool:
        """Tell whether they came all at once."""
        return len(self._parts) + len(self._runs) <= 1

    def fields(self) -> Iterator[bytes]:
        while self._parts:
            yield self._parts.popleft()
        for records in portions(map(itemgetter(1), self._selection.merge(self._runs))):
            yield kvs_fields(records)

    def throw_away(self, shared: Responses) -> None:
        shared.throw_away(self._parts)
        shared.throw_away(self._runs)


class RangeStream(Job):
    """One call. `target` is the length that messages should have, about."""

    def __init__(self, reads: Reads, request: RangeRequest, call: ServerCall, target: int) -> None:
        self.client = call.peer()
        self._reads = reads
        self._shared = reads.responses
        self._request = request
        self._call = call
        self._target = target
        by_value = request.sort_target == VALUE
        self._bare = request.keys_only and not by_value
        self._selection = Selection(0, 0, int(request.sort_target), request.keys_only and by_value, 0, 0, 0, 0)
        self._walk: IndexCursor | None = None
        self._auth_rev = 0
        self._start_ns = 0  # when the first record of the next message was read
        self._left = request.limit if request.limit > 0 else _ALL  # records that may still be sent
        # Records in the next message; 0 when none is to follow.
        self._wanted = min(FIRST_RECORDS, self._left) if request.limit >= 0 else _ALL
        self._records = _Records(self._selection)  # for it
        self._behind: list[bytes] = []  # the record behind them, if there is one
        self._held = 0  # what of their size is beyond SHORT_RESPONSE_BYTES, of the budget
        self._full = False  # they are enough
        self._read = 0  # keys that the walk has passed
        self._sent = 0
        self._total = -1  # keys in the range, when that is known
        self._pieces: Iterator[bytes] | None = None  # of a message that is being sent
        self._waiting = False  # for the client to read

    def start(self) -> None:
        """Read as soon as that is safe."""
        if self._request.serializable:
            self._begin(None)
        else:
            self._reads.linearizable(self._call.guarded(self._begin))

    def _begin(self, error: RpcError | None) -> None:
        call, request, reads = self._call, self._request, self._reads
        if error is None:
            error = reads.authorizer.read_error(call, request.key, request.range_end)
        if error is not None:
            call.fail(error)
            return
        self._auth_rev = reads.authorizer.revision()
        self._start_ns = self._shared.loop.monotonic_ns()
        try:
            walk = IndexCursor(reads.store, request.key, request.range_end, request.revision)
        except RpcError as refused:
            self._fail(refused)
            return
        walk.pause()
        self._walk = walk
        self._total = walk.count()
        call.on_drain = self._drained
        call.on_end = self.close
        if self.step() != DONE:
            self._shared.loop.scheduler.add(self)

    def close(self) -> None:
        if self._walk is not None:
            self._walk.close()
        self._release()

    def on_exception(self, error: Exception) -> None:
        self.close()
        self._call.on_exception(error)

    def step(self) -> int:
        """Read some records, or send a message or a piece of one."""
        call, walk = self._call, self._walk
        if call.ended or walk is None:
            self.close()
            return DONE
        if self._pieces is not None:
            return self._send_piece(self._pieces)
        if call.backpressured():
            return BLOCKED
        try:
            if not self._gather(walk):
                return MORE
        except RpcError as error:
            self._fail(error)
            return DONE
        if call.queued_bytes() > 0:
            self._waiting = True
            return DONE
        return self._send(walk)

    def _drained(self) -> None:
        """The client has read the message before."""
        if self._waiting:
            self._waiting = False
            self._shared.loop.scheduler.add(self)

    def _fail(self, error: RpcError) -> None:
        error.__traceback__ = None
        shared = self._shared
        shared.stats.failed_range_seconds.observe((shared.loop.monotonic_ns() - self._start_ns) / 1e9)
        self.close()
        self._call.fail(error)

    # Reading

    def _gather(self, walk: IndexCursor) -> bool:
        """Read on; True when the next message is complete."""
        if self._request.count_only:
            return self._count(walk)
        if not self._full:
            self._read_on(walk)
        if walk.finished or self._records.number == self._wanted == self._left:
            return self._count(walk)
        return self._full

    def _read_on(self, walk: IndexCursor) -> None:
        """Read some records, and keep one behind the message: it tells that there are more."""
        message, rows = self._records, self._reads.part_rows
        records = self._behind
        if not walk.finished:
            read = walk.step(min(rows, self._wanted + 1 - message.number - len(records)), part=rows)
            self._read += len(read)
            if self._bare:
                read = [only_key_and_revisions(record) for record in read]
            records = records + read
        self._behind = []
        if not walk.finished or message.number + len(records) > self._wanted:
            self._behind = records[-1:]
            records = records[:-1]
        if records:
            message.add(records)
        self._full = walk.finished or message.number == self._wanted or not self._hold(message.size)

    def _count(self, walk: IndexCursor) -> bool:
        """Find how many keys the range has, when nothing else is to be read; False: not yet."""
        if self._total < 0:
            if not walk.finished:
                self._read += walk.skip(self._reads.part_rows)
            if not walk.finished:
                return False
            self._total = self._read
        walk.close()
        return True

    def _hold(self, size: int) -> bool:
        """Take memory for the message; False when it should end with what it has."""
        more = max(0, size - SHORT_RESPONSE_BYTES) - self._held
        if more <= 0:
            return True
        memory = self._shared.memory
        if size > KEPT_RANGE_BYTES or not memory.take(self.client, more, memory.limit // 2):
            return False
        self._held += more
        return True

    def _release(self) -> None:
        """Let go of the message."""
        self._records.throw_away(self._shared)
        self._records = _Records(self._selection)
        self._pieces = None
        self._full = False
        if self._held > 0:
            self._shared.memory.release(self.client, self._held)
        self._held = 0

    # Sending

    def _send(self, walk: IndexCursor) -> int:
        """Send a message, or begin to if it is long."""
        reads, shared, call, records = self._reads, self._shared, self._call, self._records
        more = len(self._behind) > 0
        end = range_end_fields(more, max(0, self._total - self._sent))
        size = len(revision_header(walk.now)) + records.length + len(end)  # as long as Range's answer would be
        self._sent += records.number
        self._left -= records.number
        shared.stats.range_seconds.observe((shared.loop.monotonic_ns() - self._start_ns) / 1e9)
        reads.store.counts.ranges += 1
        if more and self._left > 0:
            self._wanted = min(self._left, self._next(size))
            head = end = b""
        else:
            self._wanted = 0
            head = reads.headers.header(walk.now)
            end = range_end_fields(more, self._total)
        length = len(head) + records.length + len(end)
        tag = b"\n" + varint(length)
        pieces = chain((tag + head,), records.fields(), (end,))
        if records.short():
            call.send(b"".join(pieces))
            return self._sent_all()
        call.start_response(len(tag) + length)
        self._pieces = pieces
        return MORE

    def _send_piece(self, pieces: Iterator[bytes]) -> int:
        """Send a piece of a long message, unless the client has enough to read."""
        call = self._call
        if call.queued_bytes() >= call.portion():
            self._waiting = True
            return DONE
        piece = next(pieces, None)
        if piece is None:
            return self._sent_all()
        call.send_part(piece)
        return MORE

    def _sent_all(self) -> int:
        """Go on with the next message, or end the call."""
        self._release()
        if self._wanted > 0:
            self._start_ns = self._shared.loop.monotonic_ns()
            return MORE
        self.close()
        changed = self._reads.authorizer.changed(self._auth_rev)
        if changed is not None:
            self._call.fail(changed)
        else:
            self._call.finish()
        return DONE

    def _next(self, size: int) -> int:
        """Return how many records should follow a message of this size."""
        if size < self._target // 2:
            return self._wanted * 2
        if size > self._target * 2:
            return max(1, self._wanted // 2)
        return self._wanted
