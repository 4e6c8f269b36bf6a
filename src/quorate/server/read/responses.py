"""Large responses: built in steps, and sent while they are built, as fast as the client reads.

    gather    records are encoded and buffered, up to `range_kept_bytes` per client and half of the budget in total
    measure   the rest is only measured, because a gRPC message begins with its length
    send      first the buffered part, then the rest, which is read again; pauses while the client has unread data

A range of any length therefore costs little memory. Transactions and sorted ranges must be buffered completely. They
are charged to the budget `responses`, and wait in `shared.response_queue` while it is exhausted. Short responses are
not charged. If a compaction cannot wait any longer for a range that is being sent, the rest is buffered too.
"""

from collections import deque
from collections.abc import Collection
from functools import partial
from io import BytesIO
from itertools import islice
from typing import Final

from quorate.errors import COMPACTED, RESOURCE_EXHAUSTED, RpcError
from quorate.interfaces import Completion
from quorate.mvcc.pins import Pin
from quorate.mvcc.prefetcher import Prefetcher
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.sched.limit_actions import CANCELED, DELAYED
from quorate.sched.limit_table import COMPACTION_WAIT
from quorate.sched.limits import COMPACTION_WAIT_NS, QUEUED_READS_BYTES, RETRY_NS, SHORT_RESPONSE_BYTES, STEP_NS
from quorate.sched.scheduler import BACKGROUND, BLOCKED, DONE, MORE
from quorate.sched.thresholds import thresholds
from quorate.server.logs.slow_log import TRACE_NS, SlowLog
from quorate.server.shared.components import ServerComponents
from quorate.server.shared.encode import MESSAGE_MAX, MessageBuilder
from quorate.server.shared.entry import RANGE
from quorate.server.shared.response_queue import ResponseQueue, WaitingRead
from quorate.server.shared.stats import READONLY_TXN
from quorate.wire.rpc import ServerCall

INLINE_STEPS: Final = 4  # bounds `begin` if the clock stands still, as in the simulator
_ALL: Final = 1 << 62

# The states of a `_Wait`.
_RUNS: Final = 0
_OWES: Final = 1  # the last step has read more than the budget had free
_QUEUED: Final = 2


class Responses:
    """The state that all responses of a member share."""

    def __init__(self, components: ServerComponents, slow: SlowLog) -> None:
        self.loop = components.loop
        self.stats = components.stats
        self.slow = slow
        self.slow_ns = min(components.config.warning_apply_ns, TRACE_NS)  # a slower read is logged
        self.memory = components.budgets.responses
        self.queue = ResponseQueue(self.loop, self.memory)
        self.unsent = components.budgets.unsent
        self._waste: list[object] = []

    def answered(self, request: object, success: bool, arrived_ns: int) -> None:
        """Record the latency of a read that arrived at `arrived_ns`."""
        kind = RANGE if isinstance(request, RangeRequest) else READONLY_TXN
        self.stats.answered(kind, success, self.loop.monotonic_ns() - arrived_ns)

    def outlived(self, client: str) -> None:
        """Count a read that fails because a compaction has stopped waiting for it."""
        self.memory.actions.note(COMPACTION_WAIT, CANCELED, client)

    def keep(self, call: ServerCall, client: str, size: int) -> None:
        """Charge a complete response to the budget for as long as its call is still sending it."""
        if not call.ended and self.memory.borrow(client, size, self.memory.limit):
            self.queue.sending(client, call)
            self.loop.later(RETRY_NS, lambda: self._poll(call, client, size))
        else:
            self.queue.sent(client, call)

    def _poll(self, call: ServerCall, client: str, size: int) -> None:
        self.memory.release(client, size)
        self.keep(call, client, size)

    def throw_away(self, parts: Collection[object]) -> None:
        """Free unsent parts in steps, because many clients with large responses may disconnect at once."""
        if len(parts) > thresholds().response_free_parts:
            if not self._waste:
                self.loop.scheduler.submit(BACKGROUND, self._free)
            self._waste += parts

    def _free(self) -> None:
        del self._waste[-thresholds().response_free_parts :]
        if self._waste:
            self.loop.scheduler.submit(BACKGROUND, self._free)

    def deliver(self, done: Completion, response: MessageBuilder) -> None:
        """Send the large response of a write that has been applied."""
        _ReadyResponse(self, done, response, written=True).begin()

    def send(self, done: Completion, fields: list[bytes]) -> None:
        """Send a response, possibly a large one, whose fields are already encoded."""
        response = MessageBuilder(MESSAGE_MAX)
        for part in fields:
            response.add(part)
        _ReadyResponse(self, done, response, written=False).begin()


class ReadPin(Pin):
    """The revision of a response that is being sent. It counts once that it delays an urgent compaction."""

    def __init__(self, rev: int, shared: Responses, client: str) -> None:
        super().__init__(rev)
        self.counted = False
        self._actions = shared.memory.actions
        self._client = client

    def on_urgent(self) -> bool:
        if not self.counted:
            self.counted = True
            self._actions.note(COMPACTION_WAIT, DELAYED, self._client)
        return True


class _Wait:
    """The state of a read that has had to wait."""

    def __init__(self) -> None:
        self.state = _RUNS
        self.gathered = False  # the result of the step that it owes for
        self.outlived = False  # it has started again, because a compaction stopped waiting for it


class Response(WaitingRead):
    """A response being built. `gather` runs until the response is complete or can start to be sent."""

    def __init__(self, shared: Responses, request: object, done: Completion, arrived_ns: int, started_ns: int) -> None:
        self.client = done.peer() if isinstance(done, ServerCall) else ""
        self.shared = shared
        self.request = request
        self.done = done
        self.arrived_ns = arrived_ns
        self.started_ns = started_ns
        self.call = done if isinstance(done, ServerCall) and done.portion() > 0 else None  # set if it can stream
        self.portion = self.call.portion() if self.call is not None else _ALL
        self.parts: deque[bytes] = deque()
        self.length = 0  # of the whole response, as far as it is known
        self.length_max = MESSAGE_MAX
        self.short = min(self.portion, SHORT_RESPONSE_BYTES)
        self.needed = 0  # bytes in memory
        self.held = 0  # bytes charged to the budget: `needed` beyond `short`
        self.whole = True  # everything was buffered; valid once `gather` has finished
        self.sending = False
        self._backpressured = False  # gathering waits until the client reads earlier responses
        self._unlogged_ns = 0  # when a slow read began to be sent, if its length was not known then
        self._joined: BytesIO | None = None  # the joined parts of a response that cannot be streamed
        self._wait: _Wait | None = None  # set once the read has had to wait

    def begin(self) -> None:
        """Run the first steps immediately, for up to STEP_NS, and schedule the rest.

        If other jobs are waiting, only one step runs now, because many clients may request large ranges at once.
        What it has read is not charged yet, so a read that must wait behind many others of its client drops it.
        """
        deadline_ns = self.started_ns + STEP_NS
        try:
            for _ in range(1 if self.shared.loop.scheduler.busy() else INLINE_STEPS):
                state = self.step()
                if state == DONE:
                    return
                if state == BLOCKED or self.shared.loop.monotonic_ns() >= deadline_ns:
                    break
        except Exception as error:
            if self.shared.loop.supervisor.is_fatal(error):
                raise
            self.on_exception(error)
            return
        scheduler = self.shared.loop.scheduler
        can_restart = self.request is not None and not self.sending and self._joined is None and self._wait is None
        if can_restart and self.needed * scheduler.queued(self.client) > QUEUED_READS_BYTES:
            self.close()
            self._waited().state = _QUEUED
        else:
            self.pause()
        scheduler.add(self)

    def step(self) -> int:
        """Gather, join or send the next chunk."""
        call = self.call
        if call is not None and call.ended:
            self.close()
            return DONE
        try:
            if self._joined is not None:
                return self._join(self._joined)
            if self.sending and call is not None:
                return self._send(call)
            if self._wait is not None and self._wait.state != _RUNS:
                return self._end_wait(self._wait)
            if call is not None and call.backpressured() and self.shared.queue.first is not self:
                return self._await_client(call)
            if self._backpressured:
                self._backpressured = False
                self.done.runs(self.shared.loop.monotonic_ns())
            gathered = self.gather()
            if self._wait is not None and self._wait.state != _RUNS:
                self._wait.gathered = gathered
                return self._end_wait(self._wait)
            return self._answer() if gathered else self._continue()
        except RpcError as error:
            error.__traceback__ = None
            return self._fail(error)

    def _await_client(self, call: ServerCall) -> int:
        """Return the state while the client must read earlier responses first."""
        if self.held > 0 and self.request is None:
            self.shared.queue.sending(self.client, call)
        elif self.held > 0 and self.shared.queue.first is not None:
            return self._give_way()
        self.done.sends(self.shared.loop.monotonic_ns())
        self._backpressured = True
        return BLOCKED

    def _fail(self, error: RpcError) -> int:
        if error is COMPACTED and self.shared.loop.monotonic_ns() - self.started_ns >= COMPACTION_WAIT_NS:
            wait = self._waited()
            if not self.sending and not wait.outlived:
                wait.outlived = True
                return self._give_way()
            self.shared.outlived(self.client)
        if self.request is not None:
            self.shared.answered(self.request, False, self.arrived_ns)
        self.close()
        self.done.fail(error)
        return DONE

    def is_canceled(self) -> bool:
        return self.done.is_canceled()

    def is_backpressured(self) -> bool:
        return self.call is not None and self.call.backpressured()

    def _waited(self) -> _Wait:
        if self._wait is None:
            self._wait = _Wait()
        return self._wait

    def _end_wait(self, wait: _Wait) -> int:
        """Start again after a wait in the queue, or try to charge what the last step has read."""
        queue = self.shared.queue
        if self.is_canceled():
            self.close()
            return DONE
        if wait.state == _QUEUED:
            wait.state = _RUNS
            self.length = 0
            self.restart()
            self.pause()
            return MORE
        owed = max(0, self.needed - self.short) - self.held
        if not queue.retake(self, owed, self.held):
            return BLOCKED if queue.first is self else self._give_way()
        self.held += owed
        wait.state = _RUNS
        return self._answer() if wait.gathered else self._continue()

    def _give_way(self) -> int:
        """Free all that was read, and wait in the queue."""
        if self.request is None:
            raise self.shared.memory.reject(self.client)  # a list that is already complete cannot be read again
        self.close()
        self._waited().state = _QUEUED
        self.shared.queue.add(self)
        return DONE

    def restart(self) -> None:
        """Begin again after `close`, as if the request had just arrived. Raises RpcError."""
        raise NotImplementedError

    def _continue(self) -> int:
        """Return the state after a read. If it needs pages from the disk, the job is added again when they are read."""
        prefetcher = self.prefetcher()
        if prefetcher is None or not prefetcher.stalls:
            return MORE
        self.pause()
        prefetcher.prefetch(partial(self.shared.loop.scheduler.add, self))
        return DONE

    def prefetcher(self) -> Prefetcher | None:
        """Return the prefetcher of the range that is being read, if any."""
        return None

    def on_exception(self, error: Exception) -> None:
        self.close()
        self.done.on_exception(error)

    def pause(self) -> None:
        """Pin the revision, so that reading can continue later."""
        raise NotImplementedError

    def charge(self, size: int) -> None:
        """Charge `size` bytes to the budget. If they are not free, the read waits after this step. Raises RpcError."""
        self.needed += size
        more = self.needed - self.short - self.held
        if more > 0:
            if self.shared.queue.take(self.client, more):
                self.held += more
            else:
                self.shared.queue.check_size(self.client, self.held + more)
                self._waited().state = _OWES

    def try_charge(self, size: int, share: int, borrow: bool = False) -> bool:
        """Charge `size` bytes to the budget. Returns False if that would exceed the budget or the client's `share`."""
        more = max(0, self.needed + size - self.short) - self.held
        if more > 0:
            queue = self.shared.queue
            if not (queue.borrow(self.client, more, share) if borrow else queue.memory.take(self.client, more, share)):
                return False
        self.needed += size
        self.held += more
        return True

    def release(self, size: int) -> None:
        """Return bytes to the budget after they were sent or discarded."""
        self.needed = max(0, self.needed - size)
        less = self.held - max(0, self.needed - self.short)
        if less > 0:
            self.held -= less
            self.shared.memory.release(self.client, less)

    def close(self) -> None:
        """Free the response and return its bytes to the budget."""
        if self._unlogged_ns and self.call is not None:
            self.shared.slow.read(
                self.request, self.call.sent_bytes, self.arrived_ns, self.started_ns, self._unlogged_ns
            )
            self._unlogged_ns = 0
        if (self.sending or self.request is None) and self.call is not None:
            self.shared.queue.sent(self.client, self.call)
        if self._wait is not None:
            self.shared.queue.leave(self)
        self.release(self.needed)
        self.shared.throw_away(self.parts)
        self.parts.clear()

    def gather(self) -> bool:
        """Read a chunk. Return True when the response can be sent."""
        raise NotImplementedError

    def rest(self) -> bytes | None:
        """Return the next part after the buffered ones, which may be empty, or None at the end."""
        return None

    def read_ahead(self, call: ServerCall) -> bool:  # noqa: ARG002
        """Buffer more of the rest if that cannot wait until the client reads. Return whether to go on with that."""
        return False

    def summary(self) -> bytes:
        """Return the fields of the response that the log needs, such as a count. Called before and after sending."""
        # The header comes first, followed by `succeeded` or `deleted`, which is field 2 of both responses.
        first = list(islice(self.parts, 2))
        return b"".join(first if len(first) == 2 and first[1].startswith(b"\x10") else first[:1])

    def add(self, part: bytes) -> None:
        """Buffer a part of the response."""
        self.parts.append(part)
        self.length += len(part)

    def note(self, now_ns: int) -> None:
        """Record the read's latency, and log it if it was slow."""
        shared = self.shared
        shared.answered(self.request, True, self.arrived_ns)
        if now_ns - self.arrived_ns <= shared.slow_ns:
            return
        if self.call is not None and not self.call.wants_length() and self.length > self.portion:
            self._unlogged_ns = now_ns
        else:
            shared.slow.read(self.request, self.length, self.arrived_ns, self.started_ns, now_ns)

    def _answer(self) -> int:
        """Send the response if it is short. Otherwise start streaming or joining it."""
        now_ns = self.shared.loop.monotonic_ns()
        self.note(now_ns)
        self.done.sends(now_ns)
        if self._wait is not None:
            self.shared.queue.leave(self)
        if self.length > self.length_max:
            text = f"grpc: trying to send message larger than max ({self.length} vs. {self.length_max})"
            if self.length_max < MESSAGE_MAX:  # only a write's response has a lower limit
                text = (
                    f"etcdserver: the write was applied, but its response of {self.length} bytes exceeds "
                    f'the memory budget "responses" ({self.length_max} bytes); read the keys separately, with a limit'
                )
            raise RpcError(RESOURCE_EXHAUSTED, text)
        if self.call is None or (self.whole and self.length <= self.portion):
            if self.length > thresholds().response_join_bytes:
                self._joined = BytesIO()
                return MORE
            self._complete(b"".join(self.parts))
            return DONE
        self.sending = True
        self.pause()
        self.call.summary = self.summary()
        self.call.start_response(self.length)
        if self.held > 0:
            self.shared.queue.sending(self.client, self.call)
        return MORE

    def _join(self, joined: BytesIO) -> int:
        """Join some parts, and send the response after the last one."""
        size = 0
        while self.parts and size < thresholds().response_join_bytes:
            part = self.parts.popleft()
            size += len(part)
            joined.write(part)
        if self.parts:
            return MORE
        self._complete(joined.getvalue())
        return DONE

    def _complete(self, response: bytes) -> None:
        held = self.held
        self.close()
        self.done.complete(response)
        if held > 0 and isinstance(self.done, ServerCall):
            self.shared.keep(self.done, self.client, held)

    def _send(self, call: ServerCall) -> int:
        """Send a part, unless the client has too much unread data."""
        if call.queued_bytes() >= self.shared.unsent.backlog(self.portion):
            if self.read_ahead(call):
                return self._continue()
            if self.held == 0:
                self.shared.queue.sent(self.client, call)
            call.on_drain = self.resume
            call.on_end = self.close
            return DONE
        size = 0
        small: list[bytes] = []
        while self.parts and size < self.portion:
            part = self.parts.popleft()
            size += len(part)
            if len(part) < thresholds().response_copy_bytes or not call.wants_length():
                small.append(part)
                continue
            if small:
                call.send_part(b"".join(small))
                small = []
            call.send_part(part)
        if small:
            call.send_part(b"".join(small))
        self.release(size)
        if size == 0:
            call.runs(self.shared.loop.monotonic_ns())
            rest = self.rest()
            call.sends(self.shared.loop.monotonic_ns())
            if rest is None:
                call.summary = self.summary() or call.summary
                self.close()
                call.end_response()
                return DONE
            call.send_part(rest)
            return self._continue()
        return MORE

    def resume(self) -> None:
        """Continue, if the response waits for its client to read."""
        call = self.call
        if call is not None and call.on_drain is not None:
            call.on_drain = None
            call.on_end = None
            self.shared.loop.scheduler.add(self)


class _ReadyResponse(Response):
    """A large response that is already complete."""

    def __init__(self, shared: Responses, done: Completion, response: MessageBuilder, written: bool) -> None:
        now_ns = shared.loop.monotonic_ns()
        super().__init__(shared, None, done, now_ns, now_ns)
        self.parts.extend(response.parts)
        self.length = response.length
        self.length_max = response.length_max
        self._written = written
        self._fits = self.try_charge(response.length, shared.memory.limit, borrow=True)

    def note(self, now_ns: int) -> None:
        """Record nothing, because this is not a range or a read-only transaction."""

    def pause(self) -> None:
        """Pin nothing, because everything has been read."""

    def gather(self) -> bool:
        """If the response did not fit the budget, let a read wait, and fail a write."""
        if not self._fits:
            if self._written:
                error = self.shared.memory.reject(self.client)
                raise RpcError(error.code, f"{error.text}; the write was applied")
            self.charge(self.length)
        return True
