"""Long responses: built in steps, and sent while they are built, as fast as the client reads.

    gather    records become the response's fields; a client keeps KEPT_RANGE_BYTES, all clients half of the budget
    measure   the rest is only counted, because a gRPC message begins with its length
    send      what was gathered, then the rest, read again; this pauses while the client has unread data

A range of any length therefore costs little memory. Transactions and sorted ranges must be gathered completely. They
are charged to the budget `responses`, of which one client may use half. Short responses are not charged.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection
from io import BytesIO
from typing import Final

from quorate.errors import RESOURCE_EXHAUSTED, RpcError, is_fatal
from quorate.interfaces import Completion
from quorate.proto.rpc_pb2 import RangeRequest
from quorate.sched.limits import RETRY_NS, SHORT_RESPONSE_BYTES, STEP_NS
from quorate.sched.scheduler import BACKGROUND, BLOCKED, DONE, MORE, Job
from quorate.server.logs.slow_log import TRACE_NS, SlowLog
from quorate.server.shared.encode import MESSAGE_MAX, Parts
from quorate.server.shared.entry import RANGE
from quorate.server.shared.parts import ServerParts
from quorate.server.shared.stats import READONLY_TXN
from quorate.wire.rpc import ServerCall

AT_ONCE_STEPS: Final = 4  # where no time passes, as in a simulation
JOINED_BYTES: Final = 1 << 20  # of a response, at once
FREED_PARTS: Final = 16  # at a time: some megabytes, which take the system as many tenths of a millisecond
_ALL: Final = 1 << 62


class Responses:
    """What the responses of a member share."""

    def __init__(self, parts: ServerParts, slow: SlowLog) -> None:
        self.loop = parts.loop
        self.stats = parts.stats
        self.slow = slow
        self.slow_ns = min(parts.config.warning_apply_ns, TRACE_NS)  # from when on a read is logged
        self.memory = parts.budgets.responses
        self._waste: list[object] = []

    def answered(self, request: object, success: bool, begun_ns: int) -> None:
        """Count a read that came at `begun_ns`."""
        kind = RANGE if isinstance(request, RangeRequest) else READONLY_TXN
        self.stats.answered(kind, success, self.loop.monotonic_ns() - begun_ns)

    def keep(self, call: ServerCall, client: str, size: int) -> None:
        """Hold memory for a whole response as long as its call is still writing it."""
        if not call.ended and self.memory.take(client, size, self.memory.limit):
            self.loop.later(RETRY_NS, lambda: self._glance(call, client, size))

    def _glance(self, call: ServerCall, client: str, size: int) -> None:
        self.memory.release(client, size)
        self.keep(call, client, size)

    def throw_away(self, parts: Collection[object]) -> None:
        """Free what nobody will read, in slices: many clients may go at once, and each leave much."""
        if len(parts) > FREED_PARTS:
            if not self._waste:
                self.loop.scheduler.submit(BACKGROUND, self._free)
            self._waste += parts

    def _free(self) -> None:
        del self._waste[-FREED_PARTS:]
        if self._waste:
            self.loop.scheduler.submit(BACKGROUND, self._free)

    def deliver(self, done: Completion, response: Parts) -> None:
        """Give the long response to a write, which has been done."""
        _ReadyResponse(self, done, response, written=True).begin()

    def send(self, done: Completion, fields: list[bytes]) -> None:
        """Give a response, perhaps a long one, whose fields are there."""
        response = Parts(MESSAGE_MAX)
        for part in fields:
            response.add(part)
        _ReadyResponse(self, done, response, written=False).begin()


class Response(Job):
    """A response in the making: `gather` until it is whole or may begin to leave, then send it."""

    def __init__(self, shared: Responses, request: object, done: Completion, begun_ns: int, start_ns: int) -> None:
        self.client = done.peer() if isinstance(done, ServerCall) else ""
        self.shared = shared
        self.request = request
        self.done = done
        self.begun_ns = begun_ns
        self.start_ns = start_ns
        self.call = done if isinstance(done, ServerCall) and done.portion() > 0 else None  # takes it in parts
        self.portion = self.call.portion() if self.call is not None else _ALL
        self.parts: deque[bytes] = deque()
        self.length = 0  # of the whole response, as far as it is known
        self.length_max = MESSAGE_MAX
        self.short = min(self.portion, SHORT_RESPONSE_BYTES)
        self.needed = 0  # bytes
        self.held = 0  # what is `needed` beyond `short`, of the memory for all
        self.whole = True  # what was gathered is all of it, when `gather` has come to the end
        self.sending = False
        self._joined: BytesIO | None = None  # of a response that must be whole, as far as it is

    def begin(self) -> None:
        """Do the first steps now, for STEP_NS, and the others when their turn comes.

        While there are jobs one step must do: many clients may ask for much together.
        """
        end_ns = self.start_ns + STEP_NS
        try:
            for _ in range(1 if self.shared.loop.scheduler.busy() else AT_ONCE_STEPS):
                state = self.step()
                if state == DONE:
                    return
                if state == BLOCKED or self.shared.loop.monotonic_ns() >= end_ns:
                    break
        except Exception as error:
            if is_fatal(error):
                raise
            self.on_exception(error)
            return
        self.pause()
        self.shared.loop.scheduler.add(self)

    def step(self) -> int:
        """Go on."""
        call = self.call
        if call is not None and call.ended:
            self.close()
            return DONE
        try:
            if self._joined is not None:
                return self._join(self._joined)
            if self.sending and call is not None:
                return self._send(call)
            if call is not None and call.backpressured():
                return BLOCKED
            if not self.gather():
                return MORE
            return self._answer()
        except RpcError as error:
            error.__traceback__ = None
            if self.request is not None:
                self.shared.answered(self.request, False, self.begun_ns)
            self.close()
            self.done.fail(error)
            return DONE

    def on_exception(self, error: Exception) -> None:
        self.close()
        self.done.on_exception(error)

    def pause(self) -> None:
        """Keep what is still to be read."""
        raise NotImplementedError

    def take(self, size: int) -> None:
        """Hold so much memory. Raises RpcError when there is none."""
        if not self.hold(size, self.shared.memory.limit // 2):
            raise self.shared.memory.reject()

    def hold(self, size: int, share: int) -> bool:
        """Hold so much memory if there is room, and the client stays within its share."""
        more = max(0, self.needed + size - self.short) - self.held
        if more > 0 and not self.shared.memory.take(self.client, more, share):
            return False
        self.needed += size
        self.held += more
        return True

    def release(self, size: int) -> None:
        """Give back memory for what has been sent, or is not needed any more."""
        self.needed = max(0, self.needed - size)
        less = self.held - max(0, self.needed - self.short)
        if less > 0:
            self.held -= less
            self.shared.memory.release(self.client, less)

    def close(self) -> None:
        """Let go of everything."""
        self.release(self.needed)
        self.shared.throw_away(self.parts)
        self.parts.clear()

    def gather(self) -> bool:
        """Read a part; True when the response may be given."""
        raise NotImplementedError

    def rest(self) -> bytes | None:
        """Return the next part behind those that were gathered, perhaps an empty one; None at the end."""
        return None

    def add(self, part: bytes) -> None:
        """Keep a part of the response."""
        self.parts.append(part)
        self.length += len(part)

    def note(self) -> None:
        """Count the answer, and say if it was slow."""
        shared = self.shared
        shared.answered(self.request, True, self.begun_ns)
        if shared.loop.monotonic_ns() - self.begun_ns > shared.slow_ns:
            shared.slow.read(self.request, self.length, self.begun_ns, self.start_ns)

    def _answer(self) -> int:
        """Give the response if it is short, or begin to send it, or to put it together."""
        self.note()
        if self.length > self.length_max:
            text = f"grpc: trying to send message larger than max ({self.length} vs. {self.length_max})"
            if self.length_max < MESSAGE_MAX:  # only of a write's response
                text = (
                    f"etcdserver: the write is done, but its response of {self.length} bytes is longer than "
                    f'the memory budget "responses" ({self.length_max} bytes); read in ranges with a limit'
                )
            raise RpcError(RESOURCE_EXHAUSTED, text)
        if self.call is None or (self.whole and self.length <= self.portion):
            if self.length > JOINED_BYTES:
                self._joined = BytesIO()
                return MORE
            self._complete(b"".join(self.parts))
            return DONE
        self.sending = True
        self.pause()
        self.call.start_response(self.length)
        return MORE

    def _join(self, joined: BytesIO) -> int:
        """Put some parts together, and give the response behind the last one."""
        size = 0
        while self.parts and size < JOINED_BYTES:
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
        """Send a part, unless the client has enough to read."""
        if call.queued_bytes() >= self.portion:
            call.on_drain = self._resume
            call.on_end = self.close
            return DONE
        size = 0
        parts: list[bytes] = []
        while self.parts and size < self.portion:
            part = self.parts.popleft()
            parts.append(part)
            size += len(part)
        if parts:
            call.send_part(b"".join(parts))
        self.release(size)
        if size == 0:
            rest = self.rest()
            if rest is None:
                self.close()
                call.end_response()
                return DONE
            call.send_part(rest)
        return MORE

    def _resume(self) -> None:
        """The client has read."""
        call = self.call
        if call is not None:
            call.on_drain = None
            call.on_end = None
            self.shared.loop.scheduler.add(self)


class _ReadyResponse(Response):
    """A long response that is complete from the beginning."""

    def __init__(self, shared: Responses, done: Completion, response: Parts, written: bool) -> None:
        now_ns = shared.loop.monotonic_ns()
        super().__init__(shared, None, done, now_ns, now_ns)
        self.parts.extend(response.parts)
        self.length = response.length
        self.length_max = response.length_max
        self._written = written
        self._fits = self.hold(response.length, shared.memory.limit)

    def note(self) -> None:
        """It is no read, or not one that counts."""

    def pause(self) -> None:
        """Nothing is still to be read."""

    def gather(self) -> bool:
        """There is nothing to gather."""
        if not self._fits:
            error = self.shared.memory.reject()
            raise RpcError(error.code, f"{error.text}; the write is done") if self._written else error
        return True
