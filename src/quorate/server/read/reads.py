"""Serves ranges and read-only transactions.

A linearizable read waits in `consensus.read_index` until this member has applied everything that was acknowledged
before the read arrived, unless that is already certain. Each read sees one revision, however long it takes. A short
read is answered immediately, and a long one continues as a job (see `responses`).
"""

from collections import deque
from collections.abc import Callable
from typing import Final, cast

from quorate.base.protowire import varint
from quorate.errors import COMPACTED, RpcError, is_fatal
from quorate.interfaces import Callback, Completion
from quorate.mvcc.index_cursor import IndexCursor
from quorate.mvcc.prefetcher import Prefetcher
from quorate.proto.rpc_pb2 import RangeRequest, TxnRequest
from quorate.sched.limits import CLIENT_SLICE_NS
from quorate.sched.scheduler import CLIENT
from quorate.sched.thresholds import thresholds
from quorate.server.apply.applier import Applier
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.consensus.read_index import Read
from quorate.server.kv.authorizer import Authorizer
from quorate.server.kv.key_read import KeyRead, scan_range
from quorate.server.kv.range_scan import Position, RangeScan
from quorate.server.kv.ranges import run_get
from quorate.server.kv.txn import Check, Planning, is_serializable
from quorate.server.read.responses import ReadPin, Response, Responses
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.encode import (
    Headers,
    kvs_fields,
    kvs_length,
    range_end_fields,
    range_fields,
    revision_header,
)
from quorate.server.shared.entry import RANGE
from quorate.wire.rpc import ServerCall

JSON_COST_FACTOR: Final = 10  # a record takes this many times longer to send as JSON


class Reads:
    """Answers reads from the store."""

    def __init__(
        self,
        components: ServerComponents,
        raft: RaftLoop,
        applier: Applier,
        headers: Headers,
        authorizer: Authorizer,
        responses: Responses,
    ) -> None:
        self.store = components.store
        self.headers = headers
        self.authorizer = authorizer
        self.responses = responses
        self.part_rows = components.config.range_part_rows
        self._loop = components.loop
        self._stats = components.stats
        self._ticks = components.ticks
        self.lessor = components.lessor
        self._raft = raft
        self._state = components.state
        self._waiting = raft.reads
        self._applier = applier
        self._slow_ns = responses.slow_ns

    # -- For the gRPC services

    def range(self, request: RangeRequest, done: Completion) -> None:
        """Read a range. The caller has checked the key and the sort options."""
        if request.serializable or self._safe_now():
            self._range(request, done, 0)
        else:
            self.wait(request, done, None)

    def get(self, request: KeyRead, done: Completion) -> None:
        """Like `range`, for a scanned read of one key."""
        if request.serializable or self._safe_now():
            self._get(request, done, 0)
        else:
            self.wait(request, done, None)

    def txn(self, request: TxnRequest, done: Completion) -> None:
        """Answer a transaction that only reads."""
        if is_serializable(request) or self._safe_now():
            self._txn(request, done, 0)
        else:
            self.wait(request, done, None)

    def linearizable(self, then: Callback) -> None:
        """Call back once a local read sees everything that was acknowledged before now, or with the error."""
        if self._safe_now():
            then(None)
        else:
            self.wait(None, None, then)

    def when_current(self, resume: Callable[[], None], fail: Callable[[RpcError], None]) -> None:
        """Like `linearizable`, with separate callbacks for success and failure."""

        def then(error: RpcError | None) -> None:
            if error is None:
                resume()
            else:
                fail(error)

        self.linearizable(then)

    def _safe_now(self) -> bool:
        raft = self._raft
        return raft.can_read_locally and self._applier.applied_index == raft.committed_index

    def wait(self, request: object, done: Completion | None, then: Callback | None) -> None:
        """Let a request with its completion, or a callback, wait for the next read index."""
        read = Read(request, done, then, self._ticks.now, self._loop.monotonic_ns())
        if done is not None:
            done.waits(read.arrived_ns)
        if self._state.is_stopping():
            read.fail(self._state.stop_error())
            return
        self._waiting.gathered.append(read)
        self._raft.schedule()

    # -- Answering

    def run(self, reads: list[Read]) -> None:
        """Run confirmed reads for one time slice, and leave the rest for the next iteration."""
        ended_ns = self._loop.scheduler.slice_end(CLIENT, CLIENT_SLICE_NS)
        for place, read in enumerate(reads):
            if place & 7 == 7 and self._loop.monotonic_ns() > ended_ns:
                self._waiting.put_back(reads[place:])
                self._raft.schedule()
                return
            then = read.then
            done = read.done
            if then is not None:
                then(None)
            elif done is not None:
                try:
                    if isinstance(read.request, KeyRead):
                        self._get(read.request, done, read.arrived_ns)
                    elif isinstance(read.request, RangeRequest):
                        self._range(read.request, done, read.arrived_ns)
                    else:
                        self._txn(cast(TxnRequest, read.request), done, read.arrived_ns)
                except Exception as error:
                    if is_fatal(error):
                        raise
                    done.on_exception(error)

    def _range(self, request: RangeRequest, done: Completion, arrived_ns: int) -> None:
        """Serve a range. `arrived_ns` is its arrival time if it has waited, otherwise 0."""
        key, end = request.key, request.range_end
        refused = self.authorizer.read_error(done, key, end)
        if refused is not None:
            done.fail(refused)
            return
        started_ns = self._loop.monotonic_ns()
        done.runs(started_ns)
        try:
            if end:
                rows = self.part_rows
                if isinstance(done, ServerCall) and not done.wants_length():
                    rows = max(1, rows // JSON_COST_FACTOR)
                scan = RangeScan(self.store, request, rows)
                if self._loop.scheduler.busy():
                    scan.begin_short()
                _RangeJob(self, request, done, arrived_ns or started_ns, started_ns, scan).begin()
                return
            response = run_get(self.store, self.headers, request, key)
        except RpcError as error:
            error.__traceback__ = None
            self._stats.failed_range_seconds.observe((self._loop.monotonic_ns() - started_ns) / 1e9)
            self.responses.answered(request, False, arrived_ns or started_ns)
            done.fail(error)
            return
        self._respond(request, done, response, arrived_ns, started_ns)

    def _get(self, request: KeyRead, done: Completion, arrived_ns: int) -> None:
        refused = self.authorizer.read_error(done, request.key, b"")
        if refused is not None:
            done.fail(refused)
            return
        started_ns = self._loop.monotonic_ns()
        done.runs(started_ns)
        found = self.store.range(request.key, b"", 0, 0, False)
        response = self.headers.get_response(found.rev, found.kvs[0] if found.kvs else None)
        self._respond(request, done, response, arrived_ns, started_ns)

    def _respond(self, request: object, done: Completion, response: bytes, arrived_ns: int, started_ns: int) -> None:
        """Record the duration of a read of one key, and send its response."""
        ended_ns = self._loop.monotonic_ns()
        self._stats.range_seconds.observe((ended_ns - started_ns) / 1e9)
        self._stats.answered(RANGE, True, ended_ns - (arrived_ns or started_ns))
        if ended_ns - (arrived_ns or started_ns) > self._slow_ns:
            self.responses.slow.read(request, len(response), arrived_ns or started_ns, started_ns)
        done.sends(ended_ns)
        done.complete(response)

    def _txn(self, request: TxnRequest, done: Completion, arrived_ns: int) -> None:
        refused = self.authorizer.txn_error(done, request)
        if refused is not None:
            done.fail(refused)
            return
        started_ns = self._loop.monotonic_ns()
        done.runs(started_ns)
        job = _TxnJob(self, request, done, arrived_ns or started_ns, started_ns, Check(self.store, self.lessor))
        try:
            job.plan()
        except RpcError as error:
            error.__traceback__ = None
            self.responses.answered(request, False, arrived_ns or started_ns)
            done.fail(error)
            return
        job.begin()


class _RestPin(ReadPin):
    """Tells a range that waits for its client when a compaction is urgent, or cannot wait any longer."""

    def __init__(self, rev: int, job: Response) -> None:
        super().__init__(rev, job.shared, job.client)
        self.hurried = False  # from the first `on_urgent` until the range has found that its rest does not fit
        self.overdue = False
        self._job = job

    def on_urgent(self) -> bool:
        if not self.counted:
            self.hurried = True
            self._job.resume()
        return super().on_urgent()

    def on_overdue(self) -> bool:
        self.overdue = True
        self._job.resume()
        return True


class _RangeJob(Response):
    """Builds the response to a range."""

    def __init__(
        self,
        reads: Reads,
        request: RangeRequest,
        done: Completion,
        arrived_ns: int,
        started_ns: int,
        scan: RangeScan,
    ) -> None:
        super().__init__(reads.responses, request, done, arrived_ns, started_ns)
        self._reads = reads
        self._scan = scan
        self._pin: _RestPin | None = None
        self._left: Position | None = None  # where the buffered records end, if the rest must be read again
        self.add(reads.headers.header(scan.rev))

    def prefetcher(self) -> Prefetcher | None:
        return self._scan.prefetcher

    def pause(self) -> None:
        if not self._scan.finished:
            self._scan.pause()

    def close(self) -> None:
        super().close()
        self._close_scan()

    def _close_scan(self) -> None:
        self._scan.close()
        if self._pin is not None:
            self._reads.store.pins.remove(self._pin)
            self._pin = None

    def restart(self) -> None:
        reads, request = self._reads, cast(RangeRequest, self.request)
        refused = reads.authorizer.read_error(self.done, request.key, request.range_end)
        if refused is not None:
            raise refused
        self._scan = RangeScan(reads.store, request, self._scan.part_rows)
        self._left = None
        self.whole = True
        self.add(reads.headers.header(self._scan.rev))

    def gather(self) -> bool:
        scan = self._scan
        if not scan.finished:
            place = scan.place()
            records = scan.step()
            if self._left is None and records and not self._kept(records):
                self._left = place
            if self._left is not None:
                self.length += kvs_length(records)
            self.charge(scan.grown(self.shared.memory.pool is not None))
        if not scan.finished:
            return self.length > self.portion and self.call is not None and not self.call.wants_length()
        shared = self.shared
        shared.stats.range_seconds.observe((shared.loop.monotonic_ns() - self.started_ns) / 1e9)
        self.release(scan.held)
        end = range_end_fields(scan.more, scan.count)
        if self._left is None:
            self.add(end)
            if self.length > self.portion:
                scan.close()  # a client that reads the response slowly must not delay a compaction
        else:
            self.length += len(end)
            self.whole = False
            scan.go_back(self._left)
        return True

    def _kept(self, records: list[bytes]) -> bool:
        """Buffer records for the response. Returns False if they must be read again later instead."""
        fields = kvs_fields(records)
        call = self.call
        if call is None or not self._scan.in_key_order:
            self.charge(len(fields))
        elif call.wants_length():
            memory = self.shared.memory
            kept_bytes = thresholds().range_kept_bytes if memory.used <= memory.limit // 2 else 0
            if not self.try_charge(len(fields), kept_bytes):
                return False
        self.add(fields)
        return True

    def summary(self) -> bytes:
        return range_end_fields(self._scan.more, self._scan.count)

    def rest(self) -> bytes | None:
        """Return the next records after the buffered ones."""
        scan = self._scan
        if scan.finished:
            return None
        fields = kvs_fields(scan.step())
        if scan.finished:
            fields += range_end_fields(scan.more, scan.count)
            self._close_scan()
        return fields

    def read_ahead(self, call: ServerCall) -> bool:
        """Buffer the next records for a compaction. Raises COMPACTED if it is overdue, and they do not fit."""
        pin = self._pin
        if self._scan.finished:
            self._close_scan()
            return False
        if pin is None:
            pin = self._pin = _RestPin(self._scan.read_rev(), self)
            self._reads.store.pins.put(pin)
        if not pin.overdue and not pin.hurried:
            return False
        fields, memory = self.rest() or b"", self.shared.memory
        fits = self.try_charge(len(fields), memory.limit, borrow=True)
        if pin.overdue and not fits:
            raise COMPACTED.with_traceback(None)
        pin.hurried = fits and memory.used <= memory.limit // 2  # as in `_kept`
        self.parts.append(fields)
        self.shared.queue.sending(self.client, call)
        return True


class _TxnJob(Response):
    """Builds the response to a read-only transaction."""

    def __init__(
        self,
        reads: Reads,
        request: TxnRequest,
        done: Completion,
        arrived_ns: int,
        started_ns: int,
        check: Check,
    ) -> None:
        super().__init__(reads.responses, request, done, arrived_ns, started_ns)
        self._reads = reads
        self._check = check
        self._planning: Planning | None = Planning(reads.store, request, False)
        self._ranges: deque[RangeScan | KeyRead] = deque()  # not read completely yet
        self._cursor = IndexCursor(reads.store, b"", b"", 0)  # serves each KeyRead, which needs no scan of its own
        self._range_header = revision_header(self._cursor.rev)
        self._fields: list[bytes] = []  # of the current scan

    def prefetcher(self) -> Prefetcher | None:
        if self._planning is not None:
            return self._planning.prefetcher()
        return self._reader(self._ranges[0]).prefetcher if self._ranges else None

    def _reader(self, read: RangeScan | KeyRead) -> RangeScan | IndexCursor:
        return read if isinstance(read, RangeScan) else self._cursor

    def pause(self) -> None:
        if self._planning is not None:
            self._planning.pause()
        for read in self._ranges:
            self._reader(read).pause()

    def close(self) -> None:
        super().close()
        if self._planning is not None:
            self._planning.close()
        self._cursor.close()
        for read in self._ranges:
            self._reader(read).close()
        self._ranges.clear()
        self._fields = []

    def restart(self) -> None:
        reads, request = self._reads, cast(TxnRequest, self.request)
        refused = reads.authorizer.txn_error(self.done, request)
        if refused is not None:
            raise refused
        self._check = Check(reads.store, reads.lessor)
        self._planning = Planning(reads.store, request, False)
        self._cursor = IndexCursor(reads.store, b"", b"", 0)
        self._range_header = revision_header(self._cursor.rev)

    def gather(self) -> bool:
        """Evaluate the compares, then read one chunk, which may span several short ranges."""
        if not self.plan():
            return False
        rows = 0
        while self._ranges:
            read = self._ranges[0]
            rows += 1 + (self._step_scan(read) if isinstance(read, RangeScan) else self._step_get(read))
            if rows >= self._reads.part_rows or self.needed > self.portion or self._reader(read).prefetcher.stalls:
                break
        if self._ranges:
            return False
        self._cursor.close()  # a client that reads the response slowly must not delay a compaction
        return True

    def plan(self) -> bool:
        """Evaluate the compares. Return True once the ranges to read are known."""
        planning = self._planning
        if planning is None:
            return True
        planning.check()
        if planning.step(self._reads.part_rows):
            return False
        steps, reads = planning.steps, self._reads
        if self._check.step(steps, reads.part_rows):
            return False
        for op in steps.ops:
            request = op.request_range
            get = scan_range(request.SerializeToString())  # faster than reading each field
            if get is None:
                self._ranges.append(RangeScan(reads.store, request, reads.part_rows, planning.rev))
            else:
                reads.store.counts.ranges += 1
                self._ranges.append(get)
        self.add(reads.headers.header(planning.rev) + (b"\x10\x01" if steps.succeeded[0] else b""))
        planning.close()
        self._planning = None
        if planning.paused:
            self.pause()
        return True

    def _step_get(self, get: KeyRead) -> int:
        """Read one key, unless the read stalls. Return the work, in units of one record read."""
        cursor = self._cursor
        before = cursor.work
        records = cursor.get(get.key)
        if not cursor.prefetcher.stalls:
            self.charge(kvs_length(records))
            self._end_range([range_fields(records, False, len(records))])
        return cursor.work - before

    def _step_scan(self, scan: RangeScan) -> int:
        """Read a chunk of a range. Return the work, in units of one record read."""
        before = scan.work()
        records = scan.step()
        fields = kvs_fields(records)
        self.charge(len(fields) + scan.grown(self.shared.memory.pool is not None))
        self._fields.append(fields)
        if scan.finished:
            scan.close()
            self.release(scan.held)
            self._end_range([*self._fields, range_end_fields(scan.more, scan.count)])
            self._fields = []
        return max(len(records), scan.work() - before)

    def _end_range(self, parts: list[bytes]) -> None:
        """Append the first range's response to the transaction's, as two nested length-prefixed messages."""
        self._ranges.popleft()
        size = len(self._range_header)
        for part in parts:
            size += len(part)
        length = varint(size)
        self.add(b"\x1a%b\n%b%b" % (varint(1 + len(length) + size), length, self._range_header))
        for part in parts:
            self.add(part)
