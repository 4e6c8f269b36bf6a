"""The queue of a lock or election: one key `<name>/<lease in hex>` per caller, ordered by create revision.

    | key                   | created | written |
    | jobs/694d77aa9e38260f | 17      | 17      |   holds the lock, or leads
    | jobs/694d77aa9e382611 | 21      | 30      |   waits for the deletion of the previous key

A client may cancel a call and retry with the same lease, on any member, before the first call has cleaned up. Every
call therefore writes the key, even if it exists, and identifies its own entry by the revision of that write:

- When the last of this member's calls for a key fails or is canceled, the member deletes the key, unless a call through
  another member has written it since.
- A call that has waited succeeds only if no other call has written the key since. Otherwise it writes the key again.
- If a call finds its key already at the head of the queue, an earlier call may hold the lock. The key then stays,
  unless this member knows that the earlier call was not granted the lock.

The deletion is the member's own request, like that of an expired lease, because the caller's token may no longer be
valid. It removes only a revision of the key that the caller was permitted to write.

Thousands of calls may be canceled at once. No client waits for their cleanup, so at most CLEANING_MAX cleanup requests
are in flight.

Source: etcd's client/v3/concurrency/mutex.go and election.go, which do not rewrite an existing key.
"""

from collections import deque
from collections.abc import Callable, Generator
from functools import partial
from typing import Final

from quorate import errors
from quorate.api.kv import KVService
from quorate.api.procedures import (
    Abandoned,
    Detached,
    NextEvent,
    Procedure,
    Step,
    first_created,
    grant_lease,
    read_range,
    run_txn,
)
from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.mvcc.watch.group import prefix_end
from quorate.mvcc.watch.watcher import FILTER_NO_PUT
from quorate.proto import rpc_pb2 as pb
from quorate.sched.scheduler import CLIENT
from quorate.server.core import Server
from quorate.server.shared.entry import TXN
from quorate.wire.rpc import ServerCall

CLEANING_MAX: Final = 16
CLEANING_RETRY_NS: Final = SECOND


class QueueEntry:
    """A key as one call wrote it, in a transaction that also read the head of the queue."""

    def __init__(self, key: bytes, lease: int, response: pb.TxnResponse) -> None:
        put, found = response.responses
        before = put.response_put.prev_kv
        self.key = key
        self.lease = lease
        self.written = response.header.revision
        self.replaced = before.mod_revision  # 0: the key did not exist
        self.created = before.create_revision or self.written
        self.first = found.response_range.kvs[0].create_revision == self.created
        self.header = response.header
        if self.replaced:
            self.header.revision -= 1  # etcd only reads the key then
        self.reached: pb.ResponseHeader = self.header  # from when the key was at the head of the queue


class _KeyState:
    """What this member's calls for one key have in common."""

    def __init__(self, key: bytes, lease: int) -> None:
        self.key = key
        self.lease = lease
        self.users = 0  # calls in progress, and the deletion if there is one
        self.not_granted = 0  # the revision of their last write, if no caller holds the lock with it; otherwise 0

    def record(self, entry: QueueEntry) -> None:
        """Note a write of the key."""
        if not entry.first or entry.replaced in (0, self.not_granted):
            self.not_granted = entry.written


class LockQueue:
    """Queues the callers of one service."""

    def __init__(self, server: Server, kv: KVService) -> None:
        self._server = server
        self._kv = kv
        self._keys: dict[bytes, _KeyState] = {}
        self._to_clean: deque[Callable[[], None]] = deque()  # cleanups beyond CLEANING_MAX
        self._cleaning = 0

    def wait(
        self, call: ServerCall, name: bytes, lease: int, value: bytes, gone: RpcError
    ) -> Generator[Step, None, QueueEntry]:
        """Put the lease's key with this value, and wait until it is first in the queue.

        Raises `gone` if the key no longer exists by then. A caller without a lease gets one, which is not renewed, and
        is revoked with the caller's credentials if the call fails or is canceled.
        """
        if lease != 0:
            return (yield from self._wait(call, name + b"/", lease, value, gone))
        grant = grant_lease(self._server)
        yield grant
        try:
            return (yield from self._wait(call, name + b"/", grant.response.ID, value, gone))
        except RpcError, Abandoned:
            self._clean(call, partial(self._revoke, call, grant.response.ID))
            raise

    def _wait(
        self, call: ServerCall, prefix: bytes, lease: int, value: bytes, gone: RpcError
    ) -> Generator[Step, None, QueueEntry]:
        key = prefix + b"%x" % lease
        state = self._keys.setdefault(key, _KeyState(key, lease))
        state.users += 1
        try:
            entry = yield from self._reach_head(call, prefix, state, value, gone)
        except RpcError, Abandoned:
            self._leave(call, state)
            raise
        state.not_granted = 0
        self._leave(call, state)
        return entry

    def _reach_head(
        self, call: ServerCall, prefix: bytes, state: _KeyState, value: bytes, gone: RpcError
    ) -> Generator[Step, None, QueueEntry]:
        put = pb.PutRequest(key=state.key, value=value, lease=state.lease, prev_kv=True)
        request = pb.TxnRequest(
            success=[pb.RequestOp(request_put=put), pb.RequestOp(request_range=first_created(prefix))]
        )
        while True:
            written = run_txn(self._kv, request)
            try:
                yield written
            except Abandoned:
                if written.done:
                    state.record(QueueEntry(state.key, state.lease, written.response))
                raise
            entry = QueueEntry(state.key, state.lease, written.response)
            state.record(entry)
            if entry.first:
                return entry
            yield from self._wait_deletes(call, prefix, entry.created - 1)
            check = read_range(self._server, pb.RangeRequest(key=state.key))
            yield check
            if not check.response.kvs:
                raise gone
            if check.response.kvs[0].mod_revision == entry.written:
                entry.reached = check.response.header
                return entry

    def _leave(self, call: ServerCall, state: _KeyState) -> None:
        """End one use of a key. After the last one, delete the key if nobody was granted the lock with it."""
        if state.users > 1:
            state.users -= 1
        elif state.not_granted and self._server.lessor.exists(state.lease):
            self._clean(call, partial(self._delete, call, state, state.not_granted))
        else:
            del self._keys[state.key]

    def _delete(self, call: ServerCall, state: _KeyState, written: int) -> None:
        """Delete the key unless it was written after this revision."""
        unchanged = pb.Compare(
            result=pb.Compare.CompareResult.EQUAL,
            target=pb.Compare.CompareTarget.MOD,
            key=state.key,
            mod_revision=written,
        )
        deletion = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=state.key))
        request = pb.TxnRequest(compare=[unchanged], success=[deletion])
        self._server.proposer.propose(TXN, request, call.guarded(partial(self._deleted, call, state, written)))

    def _deleted(self, call: ServerCall, state: _KeyState, written: int, error: RpcError | None) -> None:
        """Finish a deletion, or retry it. It fails without quorum, or if an auth change is applied just before it."""
        self._cleaned()
        if error is not None:
            self._server.loop.later(CLEANING_RETRY_NS, call.guarded(partial(self._leave, call, state)))
            return
        if state.not_granted == written:
            state.not_granted = 0
        self._leave(call, state)

    def _revoke(self, call: ServerCall, lease: int) -> None:
        request = pb.LeaseRevokeRequest(ID=lease)
        self._server.leasing.revoke(request, request.SerializeToString(), Detached(call, self._cleaned))

    def _clean(self, call: ServerCall, start: Callable[[], None]) -> None:
        """Start a cleanup request once fewer than CLEANING_MAX are in flight. It must call `_cleaned` at its end."""
        if self._cleaning < CLEANING_MAX:
            self._cleaning += 1
            start()
        else:
            self._to_clean.append(call.guarded(start))

    def _cleaned(self) -> None:
        """Finish one cleanup and schedule the next."""
        if self._to_clean:
            self._server.loop.scheduler.submit(CLIENT, self._to_clean.popleft())
        else:
            self._cleaning -= 1

    def _wait_deletes(self, call: ServerCall, prefix: bytes, max_create_rev: int) -> Procedure:
        """Wait until all keys under the prefix that were created at or before a revision are deleted.

        Only the newest of them is watched, so that a deletion wakes one waiter instead of all.
        """
        request = pb.RangeRequest(
            key=prefix,
            range_end=prefix_end(prefix),
            sort_target=pb.RangeRequest.SortTarget.CREATE,
            sort_order=pb.RangeRequest.SortOrder.DESCEND,
            limit=1,
            max_create_revision=max_create_rev,
        )
        while True:
            youngest = read_range(self._server, request)
            yield youngest
            if not youngest.response.kvs:
                return
            key, rev = youngest.response.kvs[0].key, youngest.response.header.revision
            deleted = NextEvent(self._server, call, key, b"", rev + 1, (FILTER_NO_PUT,))
            try:
                yield deleted
            except RpcError as error:
                if error is not errors.COMPACTED:
                    raise
            finally:
                deleted.close()
