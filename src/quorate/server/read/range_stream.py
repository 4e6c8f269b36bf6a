"""KV.RangeStream: sends a range as several messages. The last one carries the header, the count and `more`.

The first message has 10 records. The number doubles after a message shorter than half of --max-request-bytes, and
halves after one longer than twice that size. Merged, the messages equal the response of Range. With a sort target but
no sort order, each message is sorted separately.

All records are read at one pinned revision. As with a large range, a compaction waits for the stream for a limited time
and then ends it. Only one message is prepared ahead of the client. A large message is charged to the budget
`responses`, and ends early if that is exhausted.

Each step reads, sorts or sends only a chunk, even with a negative limit, which puts all records in one message.

Source: etcd server/etcdserver/v3_server.go, rangeStream.
"""

from collections import deque
from collections.abc import Iterator
from functools import partial
from itertools import chain
from operator import itemgetter
from typing import Final

from quorate.base.protowire import varint
from quorate.errors import COMPACTED, RpcError
from quorate.mvcc.index_cursor import IndexCursor
from quorate.mvcc.record import only_key_and_revisions, without_value
from quorate.mvcc.select import KEY, VALUE, Row, Selection
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.sched.limits import RESPONSES_SHARES, SHORT_RESPONSE_BYTES
from quorate.sched.scheduler import BLOCKED, DONE, MORE, Job
from quorate.sched.thresholds import thresholds
from quorate.server.read.reads import Reads
from quorate.server.read.responses import ReadPin, Responses
from quorate.server.shared.encode import kvs_fields, kvs_length, portions, range_end_fields, revision_header
from quorate.wire.rpc import ServerCall

FIRST_RECORDS: Final = 10
_ALL: Final = 1 << 62


class _Records:
    """The records of one message. They are encoded as they are read, or sorted in runs and merged while sending."""

    def __init__(self, selection: Selection) -> None:
        self.number = 0
        self.size = 0  # bytes held in memory
        self.length = 0  # bytes of the encoded fields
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
        """Return whether all records were read in one chunk."""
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
    """One RangeStream call. `target` is the desired length of a message in bytes."""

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
        self._cursor: IndexCursor | None = None
        self._auth_rev = 0
        self._start_ns = 0  # when the first record of the next message was read
        self._left = request.limit if request.limit > 0 else _ALL  # records that may still be sent
        # Records in the next message; 0 when none is to follow.
        self._wanted = min(FIRST_RECORDS, self._left) if request.limit >= 0 else _ALL
        self._records = _Records(self._selection)  # the next message
        self._lookahead: list[bytes] = []  # the record after that message, if there is one
        self._held = 0  # bytes charged to the budget: the size beyond SHORT_RESPONSE_BYTES
        self._full = False  # the message has enough records
        self._read = 0  # keys that the cursor has passed
        self._sent = 0
        self._total = -1  # keys in the range, when that is known
        self._pieces: Iterator[bytes] | None = None  # of a message that is being sent
        self._waiting = False  # for the client to read

    def start(self) -> None:
        """Start reading, after a read index unless the request is serializable."""
        if self._request.serializable:
            self._begin(None)
        else:
            self._call.waits(self._shared.loop.monotonic_ns())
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
        call.runs(self._start_ns)
        try:
            cursor = IndexCursor(reads.store, request.key, request.range_end, request.revision)
        except RpcError as refused:
            self._fail(refused)
            return
        cursor.pause(ReadPin(cursor.rev, self._shared, self.client))
        self._cursor = cursor
        self._total = cursor.count()
        call.on_drain = self._drained
        call.on_end = self.close
        if self.step() != DONE:
            self._shared.loop.scheduler.add(self)

    def close(self) -> None:
        if self._cursor is not None:
            self._cursor.close()
        self._release()

    def on_exception(self, error: Exception) -> None:
        self.close()
        self._call.on_exception(error)

    def step(self) -> int:
        """Read some records, or send a message or a piece of one."""
        call, cursor = self._call, self._cursor
        if call.ended or cursor is None:
            self.close()
            return DONE
        if self._pieces is not None:
            return self._send_piece(self._pieces)
        if call.backpressured():
            call.sends(self._shared.loop.monotonic_ns())
            return BLOCKED
        call.runs(self._shared.loop.monotonic_ns())
        try:
            if not self._gather(cursor):
                if not cursor.prefetcher.stalls:
                    return MORE
                cursor.prefetcher.prefetch(partial(self._shared.loop.scheduler.add, self))
                return DONE
        except RpcError as error:
            if error is COMPACTED:
                self._shared.outlived(self.client)
            self._fail(error)
            return DONE
        call.sends(self._shared.loop.monotonic_ns())
        if call.queued_bytes() > 0:
            self._waiting = True
            return DONE
        return self._send(cursor)

    def _drained(self) -> None:
        """Resume after the client has read what was sent."""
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

    def _gather(self, cursor: IndexCursor) -> bool:
        """Read the next chunk. Return True when the next message is complete."""
        if self._request.count_only:
            return self._count(cursor)
        if not self._full:
            self._read_on(cursor)
        if cursor.finished or self._records.number == self._wanted == self._left:
            return self._count(cursor)
        return self._full

    def _read_on(self, cursor: IndexCursor) -> None:
        """Read some records, plus one after the message to find out whether there are more."""
        message, rows = self._records, self._reads.part_rows
        records = self._lookahead
        if not cursor.finished:
            read = cursor.step(min(rows, self._wanted + 1 - message.number - len(records)), part=rows)
            self._read += len(read)
            if self._bare:
                read = [only_key_and_revisions(record) for record in read]
            records = records + read
        self._lookahead = []
        if not cursor.finished or message.number + len(records) > self._wanted:
            self._lookahead = records[-1:]
            records = records[:-1]
        if records:
            message.add(records)
        self._full = cursor.finished or message.number == self._wanted or not self._try_charge(message.size)

    def _count(self, cursor: IndexCursor) -> bool:
        """Count the rest of the range after the last record was read. Returns False if more steps are needed."""
        if self._total < 0:
            if not cursor.finished:
                self._read += cursor.skip(self._reads.part_rows)
            if not cursor.finished:
                return False
            self._total = self._read
        cursor.close()
        return True

    def _try_charge(self, size: int) -> bool:
        """Charge the message to the budget. Returns False if the message must end here."""
        more = max(0, size - SHORT_RESPONSE_BYTES) - self._held
        if more <= 0:
            return True
        memory = self._shared.memory
        if size > thresholds().range_kept_bytes or not memory.take(self.client, more, memory.limit // RESPONSES_SHARES):
            return False
        self._shared.queue.sending(self.client, self._call)
        self._held += more
        return True

    def _release(self) -> None:
        """Free the message."""
        self._records.throw_away(self._shared)
        self._records = _Records(self._selection)
        self._pieces = None
        self._full = False
        if self._held > 0:
            self._shared.memory.release(self.client, self._held)
            self._shared.queue.sent(self.client, self._call)
        self._held = 0

    # Sending

    def _send(self, cursor: IndexCursor) -> int:
        """Send a message, or start sending it if it is large."""
        reads, shared, call, records = self._reads, self._shared, self._call, self._records
        more = len(self._lookahead) > 0
        end = range_end_fields(more, max(0, self._total - self._sent))
        size = (
            len(revision_header(cursor.now)) + records.length + len(end)
        )  # the length that Range's response would have
        self._sent += records.number
        self._left -= records.number
        shared.stats.range_seconds.observe((shared.loop.monotonic_ns() - self._start_ns) / 1e9)
        reads.store.counts.ranges += 1
        if more and self._left > 0:
            self._wanted = min(self._left, self._next(size))
            head = end = b""
        else:
            self._wanted = 0
            head = reads.headers.header(cursor.now)
            end = call.summary = range_end_fields(more, self._total)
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
        """Send a piece of a large message, unless the client has too much unread data."""
        call = self._call
        if call.queued_bytes() >= self._shared.unsent.backlog(call.portion()):
            self._waiting = True
            return DONE
        piece = next(pieces, None)
        if piece is None:
            return self._sent_all()
        call.send_part(piece)
        return MORE

    def _sent_all(self) -> int:
        """Continue with the next message, or end the call."""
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
