"""The reads that wait for the budget `responses`.

A response's size is known only once it is built, so half-built responses can fill the budget. If they all waited with
their parts, none would finish. Therefore only one read, the *first*, waits with its part, and takes memory as it
becomes free. Any other read that finds the budget full frees its part, and starts again when it is the first. Until
then it holds neither memory nor a revision.

The next first read is the oldest one of the client that holds the least. The first read gives way only to a client that
holds less than its own client's other responses. Those are on their way out, so every read gets its turn.

The first read thus waits only for responses that are being sent. If their client has stalled, they are canceled.
That wait can be long, so under a memory limit small responses get a spare part beyond the pool. Large reads cannot
leave that part free instead: one that fits would then wait, cancel others, or starve.
"""

from collections import deque
from typing import Final

from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.interfaces import Loop
from quorate.sched.budget import Budget
from quorate.sched.limit_actions import CANCELED, DELAY_NS, DELAYED
from quorate.sched.limits import RESPONSES_SHARES, RESPONSES_SPARE, Limits
from quorate.sched.scheduler import Job
from quorate.wire.rpc import ServerCall

_TICK_NS: Final = SECOND


class WaitingRead(Job):
    """A job that builds a response. After `ResponseQueue.add`, its next step must start from the beginning."""

    since_ns: int = 0  # when it began to wait
    counted: bool = False  # as delayed

    def is_canceled(self) -> bool:
        """Return whether the client no longer waits for the response."""
        raise NotImplementedError

    def is_backpressured(self) -> bool:
        """Return whether the client must read earlier responses first."""
        return False


class _Receiver:
    """A client whose responses hold memory while they are sent."""

    def __init__(self, now_ns: int) -> None:
        self.calls: dict[ServerCall, int] = {}  # with the result of `_taken` at the last tick
        self.read_ns = now_ns  # when the client was last seen to read enough,
        self.read_bytes = 0  # and how much it has read since


def _taken(call: ServerCall) -> int:
    """Return a number that changes by about as much as the client reads."""
    return call.sent_bytes - call.queued_bytes()


class ResponseQueue:
    """Decides which read gets the budget `memory` while that is exhausted."""

    def __init__(self, loop: Loop, memory: Budget) -> None:
        self.first: WaitingRead | None = None
        self._loop = loop
        self.memory = memory
        self._limits = Limits()
        self._waiting: dict[str, deque[WaitingRead]] = {}  # by client, in turn
        self._receivers: dict[str, _Receiver] = {}
        self._stalled: list[str] = []  # of the receivers, at the last tick
        self._hopeful_ns = 0  # when the first read last got memory, or had a response to wait for
        self._ticking = False

    def take(self, client: str, size: int) -> bool:
        """Charge a read's bytes if they are free. The share matters only when another client has borrowed the pool."""
        memory = self.memory
        return memory.take(client, size, memory.limit) or self.borrow(client, size, memory.limit // RESPONSES_SHARES)

    def borrow(self, client: str, size: int, share: int) -> bool:
        """Like `Budget.borrow`. Small responses may also exceed the pool while another client's read waits with it."""
        memory, first = self.memory, self.first
        if memory.borrow(client, size, share):
            return True
        if first is None or first.client == client or memory.pool is None:
            return False
        spare = memory.limit // RESPONSES_SPARE
        if self._held(client) + size > spare or not memory.pool.lends(size - spare):
            return False
        memory.release(client, -size)
        return True

    def check_size(self, client: str, size: int) -> None:
        """Raise RpcError if a read that needs `size` bytes cannot fit even alone."""
        memory = self.memory
        if size > max(memory.limit, 0 if memory.pool is None else memory.pool.limit):
            raise memory.reject(client)

    def retake(self, read: WaitingRead, size: int, held: int) -> bool:
        """Like `take`, for a read that holds `held` bytes, and has found the budget full.

        After False, the read tries again later if it is `first`. Otherwise it frees its part and calls `add`. Raises
        RpcError if the read cannot fit alone, or if other budgets keep the pool that it needs.
        """
        now_ns = self._loop.monotonic_ns()
        if self.take(read.client, size):
            if self.first is read:
                self._hopeful_ns = now_ns
            return True
        self.check_size(read.client, held + size)
        self._note_wait(read)
        if self.first is None:
            self.first, self._hopeful_ns = read, now_ns
        if self.first is not read:
            return False
        if self._receivers:
            self._hopeful_ns = now_ns
        elif now_ns - self._hopeful_ns > self._limits.stall_ns:
            raise self.memory.reject(read.client)
        self._cancel_stalled()
        rival = self._next_client()
        if rival is not None and self._held(rival) < self._held(read.client) - held:
            self.leave(read)
        return False

    def add(self, read: WaitingRead) -> None:
        """Queue a read that holds nothing. It is scheduled again when it is the first, or is canceled."""
        self._note_wait(read)
        reads = self._waiting.setdefault(read.client, deque())
        if reads and read.since_ns < reads[0].since_ns:
            reads.appendleft(read)
        else:
            reads.append(read)
        self._keep_ticking()
        if self.first is None:
            self._loop.soon(self._choose_first)

    def leave(self, read: WaitingRead) -> None:
        """Note that a read needs no further memory."""
        if self.first is read:
            self.first = None
            self._loop.soon(self._choose_first)

    def sending(self, client: str, call: ServerCall) -> None:
        """Note that a response holds memory until its client reads it. `sent` must follow."""
        receiver = self._receivers.get(client)
        if receiver is None:
            receiver = self._receivers[client] = _Receiver(self._loop.monotonic_ns())
            self._keep_ticking()
        if call not in receiver.calls:
            receiver.calls[call] = _taken(call)

    def sent(self, client: str, call: ServerCall) -> None:
        """Note that a response holds no memory any longer."""
        receiver = self._receivers.get(client)
        if receiver is not None:
            receiver.calls.pop(call, None)
            if not receiver.calls:
                del self._receivers[client]
                if client in self._stalled:
                    self._stalled.remove(client)

    def _note_wait(self, read: WaitingRead) -> None:
        now_ns = self._loop.monotonic_ns()
        read.since_ns = read.since_ns or now_ns
        if not read.counted and now_ns - read.since_ns > DELAY_NS:
            read.counted = True
            self.memory.actions.note(self.memory.declared, DELAYED, read.client)

    def _held(self, client: str) -> int:
        return self.memory.clients.get(client, 0)

    def _next_client(self) -> str | None:
        ready = [client for client, reads in self._waiting.items() if not reads[0].is_backpressured()]
        return min(ready, key=self._held) if ready else None

    def _choose_first(self) -> None:
        client = self._next_client() if self.first is None else None
        if client is None:
            return
        reads = self._waiting.pop(client)
        read = reads.popleft()
        self._note_wait(read)
        if reads:
            self._waiting[client] = reads
        self.first, self._hopeful_ns = read, self._loop.monotonic_ns()
        self._loop.scheduler.add(read)

    def _cancel_stalled(self) -> None:
        """Cancel the oldest response of the stalled client that holds the most."""
        if self._stalled:
            client = max(self._stalled, key=self._held)
            call = next(iter(self._receivers[client].calls))
            self.sent(client, call)
            error = self.memory.reject(client, CANCELED)
            text = f"{error.text}; the client is not reading its responses, and any write was applied"
            call.guarded(call.abort)(RpcError(error.code, text))

    def _keep_ticking(self) -> None:
        if not self._ticking and (self._waiting or self._receivers):
            self._ticking = True
            self._loop.later(_TICK_NS, self._tick)

    def _tick(self) -> None:
        self._ticking = False
        now_ns = self._loop.monotonic_ns()
        self._stalled = [client for client, receiver in self._receivers.items() if self._stalls(receiver, now_ns)]
        waiting, self._waiting = self._waiting, {}
        for client, reads in waiting.items():
            for read in reads:
                self._note_wait(read)
                if read.is_canceled():
                    self._loop.scheduler.add(read)
                else:
                    self._waiting.setdefault(client, deque()).append(read)
        self._choose_first()
        self._keep_ticking()

    def _stalls(self, receiver: _Receiver, now_ns: int) -> bool:
        unread = False
        for call, before in list(receiver.calls.items()):
            taken = _taken(call)
            receiver.calls[call] = taken
            receiver.read_bytes += abs(taken - before)
            unread = unread or call.queued_bytes() > 0 or call.backpressured()
        if not unread or receiver.read_bytes >= self._limits.stall_bytes:
            receiver.read_ns, receiver.read_bytes = now_ns, 0
        return now_ns - receiver.read_ns > self._limits.stall_ns
