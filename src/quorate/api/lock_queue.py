"""Keys by which callers stand in a queue: `<name>/<lease in hex>`, ordered by their create revision.

    | key                   | created | written |
    | jobs/694d77aa9e38260f | 17      | 17      |   has the lock, or leads
    | jobs/694d77aa9e382611 | 21      | 30      |   waits for the deletion of the one before

A client may give a call up and ask again with the same lease, here or at another member, while the first call is still
about to clean up. So every call writes the key, also where it finds it, and knows its claim by that revision:

- Who gives up deletes the key only if nobody has written it since.
- Who has waited has the place only if nobody has written the key since; else it claims the key once more.
- Who finds the key at the head of the queue may have got it by an earlier call. Given up before it could be told so, it
  leaves the key alone, unless that earlier call is known to have been given up, too.

Thousands may give up together. Nobody waits for what they leave to be cleaned up, so that is done by few requests at a
time, between those of others.

Source: etcd's client/v3/concurrency/mutex.go and election.go, which do not write a key that they find.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator
from functools import partial
from typing import Final

from quorate import errors
from quorate.api.kv import KVService
from quorate.api.procedures import (
    Abandoned,
    Behind,
    NextEvent,
    Procedure,
    Step,
    first_created,
    grant_lease,
    prefix_end,
    read_range,
    run_txn,
)
from quorate.errors import RpcError
from quorate.mvcc.watch.watcher import FILTER_NO_PUT
from quorate.proto import rpc_pb2 as pb
from quorate.sched.scheduler import CLIENT
from quorate.server.core import Server
from quorate.wire.rpc import ServerCall

CLEANING_MAX: Final = 16


class Claim:
    """A key as a call has written it, in a transaction that has also looked who is first."""

    def __init__(self, key: bytes, lease: int, response: pb.TxnResponse) -> None:
        put, found = response.responses
        before = put.response_put.prev_kv
        self.key = key
        self.lease = lease
        self.written = response.header.revision
        self.replaced = before.mod_revision  # 0: the key was not there
        self.created = before.create_revision or self.written
        self.first = found.response_range.kvs[0].create_revision == self.created
        self.header = response.header
        if self.replaced:
            self.header.revision -= 1  # etcd only reads the key then
        self.reached: pb.ResponseHeader = self.header  # when it was at the head of the queue


class Claims:
    """Has callers stand in queues."""

    def __init__(self, server: Server, kv: KVService) -> None:
        self._server = server
        self._kv = kv
        self._untold: dict[int, ServerCall] = {}  # by revision, claims by which nobody was told that he is first
        self._to_clean: deque[Callable[[], None]] = deque()  # what waits while CLEANING_MAX requests are under way
        self._cleaning = 0

    def wait(
        self, call: ServerCall, name: bytes, lease: int, value: bytes, gone: RpcError
    ) -> Generator[Step, None, Claim]:
        """Wait until the lease's key, with this value, is the first in the queue.

        Raises `gone` when the key is not there any more then. Without a lease the caller gets one, which nobody keeps
        alive, and which ends when he gives up.
        """
        if lease != 0:
            return (yield from self._wait(call, name + b"/", lease, value, gone))
        grant = grant_lease(self._server)
        yield grant
        try:
            return (yield from self._wait(call, name + b"/", grant.response.ID, value, gone))
        except (RpcError, Abandoned):
            self._clean(call, partial(self._revoke, call, grant.response.ID))
            raise

    def _wait(
        self, call: ServerCall, prefix: bytes, lease: int, value: bytes, gone: RpcError
    ) -> Generator[Step, None, Claim]:
        key = prefix + b"%x" % lease
        put = pb.PutRequest(key=key, value=value, lease=lease, prev_kv=True)
        request = pb.TxnRequest(
            success=[pb.RequestOp(request_put=put), pb.RequestOp(request_range=first_created(prefix))]
        )
        while True:
            written = run_txn(self._kv, request)
            try:
                yield written
            except Abandoned:
                if written.done:
                    claim = Claim(key, lease, written.response)
                    if not claim.first or self._is_given_up(claim.replaced):
                        self._give_up(call, claim)
                raise
            claim = Claim(key, lease, written.response)
            if claim.first:
                return claim
            self._untold[claim.written] = call
            check = read_range(self._server, pb.RangeRequest(key=key))
            try:
                yield from self._wait_deletes(call, prefix, claim.created - 1)
                yield check
            except (RpcError, Abandoned):
                self._give_up(call, claim)
                raise
            del self._untold[claim.written]
            if not check.response.kvs:
                raise gone
            if check.response.kvs[0].mod_revision == claim.written:
                claim.reached = check.response.header
                return claim

    def _is_given_up(self, revision: int) -> bool:
        """Tell whether there was no claim of that revision, or its caller is known to have given up."""
        call = self._untold.get(revision)
        return revision == 0 or (call is not None and call.ended)

    def _give_up(self, call: ServerCall, claim: Claim) -> None:
        """Delete the key unless it was written since. Where that fails, the lease ends its life."""
        self._untold[claim.written] = call
        self._clean(call, partial(self._delete, call, claim))

    def _delete(self, call: ServerCall, claim: Claim) -> None:
        unchanged = pb.Compare(
            result=pb.Compare.CompareResult.EQUAL,
            target=pb.Compare.CompareTarget.MOD,
            key=claim.key,
            mod_revision=claim.written,
        )
        deletion = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=claim.key))
        request = pb.TxnRequest(compare=[unchanged], success=[deletion])
        self._kv.txn(Behind(call, partial(self._deleted, claim)), request, request.SerializeToString())

    def _deleted(self, claim: Claim) -> None:
        del self._untold[claim.written]
        self._cleaned()

    def _revoke(self, call: ServerCall, lease: int) -> None:
        request = pb.LeaseRevokeRequest(ID=lease)
        self._server.leasing.revoke(request, request.SerializeToString(), Behind(call, self._cleaned))

    def _clean(self, call: ServerCall, start: Callable[[], None]) -> None:
        """Start a request that ends with `_cleaned`, as soon as there are few of them."""
        if self._cleaning < CLEANING_MAX:
            self._cleaning += 1
            start()
        else:
            self._to_clean.append(call.guarded(start))

    def _cleaned(self) -> None:
        """One is over: the next one starts when its turn comes."""
        if self._to_clean:
            self._server.loop.scheduler.submit(CLIENT, self._to_clean.popleft())
        else:
            self._cleaning -= 1

    def _wait_deletes(self, call: ServerCall, prefix: bytes, max_create_rev: int) -> Procedure:
        """Wait until no key under the prefix is left that was created at or before a revision, one after the other.

        It watches the youngest of them only, so that not all who wait wake up at each deletion.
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
