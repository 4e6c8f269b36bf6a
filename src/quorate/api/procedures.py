"""Multi-request procedures, which the Lock and Election services run on behalf of a client.

A procedure is a generator. It yields a `Step`, and is resumed when that step has finished:

    lease = grant_lease(server)
    yield lease                     # raises RpcError here if the lease cannot be granted
    put = run_txn(kv, request)
    yield put
    if put.response.succeeded: ...

A `Task` runs the procedure on the loop, and fails the call if the procedure raises an RpcError. If the client cancels,
`Abandoned` is raised at the current step. A step that waits for an event is interrupted promptly. A request in flight
finishes first, so that the procedure knows what to clean up. Cleanup requests are `Detached` from the call.

Contract: errors reach the client with their text and the code Unknown, as in upstream etcd, which runs an embedded
client for these services. Cancellation and deadline errors keep their codes.
"""

from collections import deque
from collections.abc import Callable, Generator, Sequence
from typing import Final

from google.protobuf.message import Message

from quorate import errors
from quorate.api.kv import KVService
from quorate.api.permit import Permit
from quorate.base.protowire import FieldScanner
from quorate.errors import RpcError
from quorate.interfaces import Completion
from quorate.mvcc.watch.group import prefix_end
from quorate.mvcc.watch.watcher import Watcher, WatchSink
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limits import BACKLOG_BYTES, LONG_KEYS_SHARES, SHORT_KEY_BYTES
from quorate.sched.scheduler import BLOCKED, DONE
from quorate.server.audit.origin import OnBehalf
from quorate.server.core import Server
from quorate.server.kv.quota import LEASE_COST
from quorate.wire.pieces import Piece
from quorate.wire.rpc import CallJob, ServerCall

_SESSION_TTL_S: Final = 60
_QUEUED_MAX: Final = 4  # watch responses that a procedure has not consumed


class Abandoned(Exception):  # noqa: N818 (control flow, not a failure)
    """The client has canceled or disconnected. The procedure should clean up."""


class Step:
    """Something that a procedure waits for."""

    def start(self, task: Task) -> None:
        """Start the step. It must call `task.resume` exactly once, now or later."""
        raise NotImplementedError

    def stop(self) -> None:
        """Handle a canceled call: resume the task soon if the step might otherwise never finish."""


Procedure = Generator[Step]


class Task:
    """A procedure that runs for a call."""

    def __init__(self, call: ServerCall, procedure: Procedure) -> None:
        self._call = call
        self._procedure = procedure
        self._waiting: Step | None = None
        self._running = False
        self._resumed = False
        self._error: Exception | None = None
        self._abandoned = False
        call.on_end = self._abandon
        self._run()

    @property
    def call(self) -> ServerCall:
        """The call on whose behalf requests are made."""
        return self._call

    def resume(self, error: RpcError | None = None) -> None:
        """Continue the procedure, raising `error` in it if one is given."""
        self._waiting = None
        self._resumed = True
        self._error = error
        if self._abandoned:
            self._abandoned = False
            self._error = Abandoned()
        if not self._running:
            self._run()

    def _abandon(self) -> None:
        self._abandoned = True
        if self._waiting is not None:
            self._waiting.stop()

    def _run(self) -> None:
        self._running = True
        try:
            self._go()
        except StopIteration:
            pass
        except Abandoned:
            pass
        except RpcError as error:
            error.__traceback__ = None
            self._call.fail(as_client_error(error))
        finally:
            self._running = False

    def _go(self) -> None:
        while True:
            self._resumed = False
            error = self._error
            self._error = None
            if error is None:
                step = next(self._procedure)
            else:
                # Most errors are shared constants, whose tracebacks would otherwise grow and keep frames alive.
                error.__traceback__ = None
                try:
                    step = self._procedure.throw(error)
                finally:
                    del error  # breaks the cycle: a raised error refers to this frame
            self._waiting = step
            step.start(self)
            if not self._resumed:
                return


def counted(server: Server, call: ServerCall, request: Message, procedure: Procedure) -> Procedure:
    """Run a procedure that may wait indefinitely, and charge its request to the budget `long_keys` meanwhile."""
    budget, held = server.budgets.long_keys, max(0, request.ByteSize() - SHORT_KEY_BYTES)
    if not budget.take(call.peer(), held, budget.limit // LONG_KEYS_SHARES):
        raise budget.reject(call.peer())
    try:
        yield from procedure
    finally:
        budget.release(call.peer(), held)


def as_client_error(error: RpcError) -> RpcError:
    """Return the error as the client of a Lock or Election call sees it."""
    # Always a new error: `NEVER_PROPOSED` promises that the call had no effect, but an earlier step may have had one.
    keeps_code = error.code in (errors.CANCELED, errors.DEADLINE_EXCEEDED)
    return RpcError(error.code if keeps_code else errors.UNKNOWN, error.text)


class Detached(OnBehalf):
    """Completes a request that uses a call's credentials but does not respond to it. Calls `then` on any outcome."""

    def __init__(self, call: ServerCall, then: Callable[[], None]) -> None:
        super().__init__(call)
        self._then = then

    def is_canceled(self) -> bool:
        """Return False, because a cleanup must run although its call has ended."""
        return False

    def complete(self, response: bytes) -> None:  # noqa: ARG002
        self._then()

    def fail(self, error: RpcError) -> None:  # noqa: ARG002
        self._then()


class Ask[M: Message](Step):
    """A step that makes a request by calling `begin`. On success, `done` is True and `response` is set."""

    def __init__(self, message: type[M], begin: Callable[[Completion], None], as_root: bool = False) -> None:
        self.response = message()
        self.done = False
        self._message = message
        self._begin = begin
        self._as_root = as_root

    def start(self, task: Task) -> None:
        self._begin(_Answer(task, self._take, self._as_root))

    def _take(self, response: bytes) -> None:
        self.response = self._message.FromString(response)
        self.done = True


class _Answer(OnBehalf):
    """Completes a request that a task waits for."""

    def __init__(self, task: Task, take: Callable[[bytes], None], as_root: bool) -> None:
        super().__init__(task.call)
        self._take = take
        self._task = task
        self._as_root = as_root

    def as_root(self) -> bool:
        return self._as_root

    def complete(self, response: bytes) -> None:
        self._take(response)
        self._task.resume()

    def fail(self, error: RpcError) -> None:
        self._task.resume(error)


def grant_lease(server: Server) -> Ask[pb.LeaseGrantResponse]:
    """Grant a lease to a caller who has none."""

    def begin(done: Completion) -> None:
        request = pb.LeaseGrantRequest(TTL=_SESSION_TTL_S)
        if not server.proposer.has_capacity(LEASE_COST):
            server.proposer.refuse_no_space(done)
        else:
            server.leasing.grant(request, request.SerializeToString(), done)

    return Ask(pb.LeaseGrantResponse, begin)


def run_txn(kv: KVService, request: pb.TxnRequest) -> Ask[pb.TxnResponse]:
    """Run a transaction."""
    return Ask(pb.TxnResponse, lambda done: kv.txn(done, request, request.SerializeToString()))


def read_range(server: Server, request: pb.RangeRequest, permitted: bool = False) -> Ask[pb.RangeResponse]:
    """Read a range. With `permitted`, the procedure has checked the caller's permission already."""
    return Ask(pb.RangeResponse, lambda done: server.reads.range(request, done), permitted)


class Current(Step):
    """Waits until a serializable read on this member sees everything that was acknowledged before."""

    def __init__(self, server: Server) -> None:
        self._server = server

    def start(self, task: Task) -> None:
        self._server.reads.linearizable(task.call.guarded(task.resume))


class NextEvent(Step, WatchSink):
    """Watches a key or a range. Each time it is yielded, the procedure resumes with the next event.

    `event` is the encoded event and `rev` the revision of its response. The procedure must call `close` at the end. It
    resumes in a separate callback, because the watch hub is not re-entrant. With a `permit`, the procedure has checked
    the caller's permission already, and events are withheld while the permit does not allow them.
    """

    def __init__(
        self,
        server: Server,
        call: ServerCall,
        key: bytes,
        end: bytes,
        start_rev: int,
        filters: Sequence[int],
        permit: Permit | None = None,
    ) -> None:
        self.event = b""
        self.rev = 0
        self._server = server
        self._call = call
        self._queue: deque[tuple[int, FieldScanner]] = deque()  # each scanner is at its next event
        self._permit = permit
        self._error = server.authorizer.read_error(call, key, end) if permit is None else None
        self._task: Task | None = None
        self._woken = False
        self._stream = server.watch_hub.open_stream(self, call.peer())
        if self._error is None:
            self._stream.watch(key, end, start_rev, 0, filters, False)

    def start(self, task: Task) -> None:
        self.event = b""
        self._task = task
        self._wake()

    def stop(self) -> None:
        """Stop waiting. This goes through the scheduler, because thousands of a client's calls may end at once."""
        task, self._task = self._task, None
        if task is not None:
            self._server.loop.scheduler.add(_Continuation(self._call, task.resume))

    def close(self) -> None:
        self._task = None
        self._stream.close()

    def ready(self) -> bool:
        """Return whether the procedure and its client can take more events."""
        call = self._call
        return len(self._queue) < _QUEUED_MAX and call.queued_bytes() < BACKLOG_BYTES and not call.backpressured()

    def permits(self, watcher: Watcher) -> bool:
        return self._permit is None or self._permit.allows((watcher.key, watcher.end))

    def events(self, watch_id: int, rev: int, parts: list[Piece]) -> None:  # noqa: ARG002
        for part in parts:
            events = FieldScanner(part.data)
            events.next()
            self._queue.append((rev, events))  # the bytes stay shared with other watchers until they are needed
        self._wake()

    def compacted(self, watch_id: int, compact_rev: int) -> None:  # noqa: ARG002
        self._error = errors.COMPACTED
        self._wake()

    def _wake(self) -> None:
        """Resume the procedure if it is waiting and there is an event or an error."""
        if self._task is not None and not self._woken and (self._queue or self._error is not None):
            self._woken = True
            self._soon()

    def _soon(self) -> None:
        """Schedule `_next`."""
        self._server.loop.soon(self._call.guarded(self._next))

    def _next(self) -> None:
        self._woken = False
        task, self._task = self._task, None
        if task is None:
            return
        if not self._queue:
            task.resume(self._error)
            return
        self.rev, events = self._queue[0]
        self.event = events.content()
        if not events.next():
            self._queue.popleft()
        task.resume()


class _Continuation(CallJob):
    """Continues a procedure as one of its client's jobs, once the call is not backpressured."""

    def __init__(self, call: ServerCall, then: Callable[[], None]) -> None:
        super().__init__(call)
        self._then = then

    def step(self) -> int:
        if not self._call.ended and self._call.backpressured():
            return BLOCKED
        self._then()
        return DONE


class Scheduled(Step):
    """Waits until the client is scheduled and not backpressured. Use it before a potentially large read or send."""

    def __init__(self, server: Server, call: ServerCall) -> None:
        self._server = server
        self._call = call

    def start(self, task: Task) -> None:
        self._server.loop.scheduler.add(_Continuation(self._call, task.resume))


class Pause(Step):
    """Waits for a time, also if the call is canceled."""

    def __init__(self, server: Server, delay_ns: int) -> None:
        self._server = server
        self._delay_ns = delay_ns

    def start(self, task: Task) -> None:
        self._server.loop.later(self._delay_ns, task.call.guarded(task.resume))


class NextSentEvent(NextEvent):
    """Like `NextEvent`, for events that are sent to the client: each one also waits like `Scheduled`."""

    def _soon(self) -> None:
        self._server.loop.scheduler.add(_Continuation(self._call, self._next))


def first_created(prefix: bytes) -> pb.RangeRequest:
    """Return the request for the key under a prefix that was created first: the owner, or the leader."""
    return pb.RangeRequest(
        key=prefix,
        range_end=prefix_end(prefix),
        sort_target=pb.RangeRequest.SortTarget.CREATE,
        sort_order=pb.RangeRequest.SortOrder.ASCEND,
        limit=1,
    )
