"""python-etcd3's locks: a key that holds the owner's UUID, attached to a lease.

They exclude holders that use python-etcd3. A `with` block renews its lock. After a plain `acquire`, the lock expires
unless the program refreshes it, as in python-etcd3.
"""

import threading
import uuid
from contextlib import suppress
from typing import Final

from quorate._clock import monotonic
from quorate.client.fork import notice_fork, reset_after_fork
from quorate.client.ranges import Data, as_bytes
from quorate.compat.etcd3.exceptions import (
    LockLostError,
    LockTimeoutError,
    RevisionCompactedError,
    RpcError,
    WatchTimedOut,
)
from quorate.compat.etcd3.keys import KeyClient
from quorate.compat.etcd3.leases import Lease, LeaseClient
from quorate.compat.etcd3.watch import WatchClient
from quorate.proto import rpc_pb2 as pb

RETRY_S: Final = 0.2
RENEWAL_MAX_S: Final = 60.0


class _Block:
    """An open `with` block, which renews its lease in a thread. Threads that share a lock each have their own block.

    Unlike a lease of `quorate.client`, it keeps trying after a whole TTL without a response. The block cannot be
    stopped, and a cluster that restarts gives its leases a new TTL.
    """

    def __init__(self, lease: Lease | None, ttl: int) -> None:
        self.thread = threading.current_thread()
        self.lease = lease  # None while the block is known not to hold the lock
        self.lost = False
        self.ended = threading.Event()
        period_s = min(max(ttl or 0, 1) / 3, RENEWAL_MAX_S)
        threading.Thread(target=self._renew, args=(period_s,), name="etcd3-lock", daemon=True).start()

    def supersede(self, lease: Lease | None) -> None:
        """Continue with another lease, or with none. If the block has not released its old one, that was lost."""
        self.lost |= self.lease is not None
        self.lease = lease

    def _renew(self, period_s: float) -> None:
        pause_s = period_s
        while not self.ended.wait(pause_s):
            pause_s = period_s
            if (lease := self.lease) is not None:
                try:
                    next(lease.etcd_client.leasestub.LeaseKeepAlive([pb.LeaseKeepAliveRequest(ID=lease.id)], period_s))
                except RpcError:
                    pause_s = RETRY_S


class Lock:
    """A named lock that lasts `ttl` seconds from its acquisition or last refresh.

    A `with` block refreshes it in the background, and raises LockLostError on exit if it was lost anyway.
    """

    lock_prefix = "/locks/"

    def __init__(self, name: Data, ttl: int = 60, *, etcd_client: LockClient) -> None:
        self.name = name
        self.ttl = ttl
        self.etcd_client = etcd_client
        self.key: Data = (
            self.lock_prefix + name if isinstance(name, str) else self.lock_prefix.encode() + as_bytes(name, "name")
        )
        self.lease: Lease | None = None
        self.uuid = uuid.uuid1().bytes
        self._blocks: list[_Block] = []
        reset_after_fork(self)

    def _after_fork(self) -> None:
        """Become another owner, so that a child cannot release the lock of its parent or of another child."""
        self.lease = None
        self.uuid = uuid.uuid4().bytes
        for block in self._blocks:
            block.lease, block.lost = None, False  # the block is still the parent's
            block.ended = threading.Event()  # the parent's renewing thread may have held its lock

    def acquire(self, timeout: float | None = 10) -> bool:
        """Wait up to `timeout` seconds (None: indefinitely) for the lock. Return whether it was acquired."""
        until = None if timeout is None else monotonic() + timeout
        while True:
            revision = self._try()
            if revision is None:
                return True
            left = None if until is None else until - monotonic()
            if left is not None and left <= 0:
                return False
            # Watch from the revision after the attempt, so that no release is missed. On a timeout, try once more.
            with suppress(WatchTimedOut, RevisionCompactedError):
                self.etcd_client.watch_once(
                    self.key, left, start_revision=revision + 1, filters=[pb.WatchCreateRequest.NOPUT]
                )

    def _try(self) -> int | None:
        """Try to take the lock. Return None on success, or else the revision at which it was found held."""
        client = self.etcd_client
        lease = client.lease(self.ttl)
        try:
            taken, answers = client.transaction(
                compare=[client.transactions.create(self.key) == 0],
                success=[client.transactions.put(self.key, self.uuid, lease=lease)],
                failure=[client.transactions.get(self.key)],
            )
        except BaseException:
            with suppress(Exception):
                lease.revoke()  # the key may have been written, and is deleted with the lease
            raise
        if taken:
            self.lease = lease
            for block in self._blocks.copy():
                block.supersede(lease if block.thread is threading.current_thread() else None)
            return None
        lease.revoke()
        (_, held), *_ = answers[0]
        revision: int = held.response_header.revision
        return revision

    def release(self) -> bool:
        """Release the lock. Return whether this object held it."""
        notice_fork()
        client = self.etcd_client
        holders = [block for block in self._blocks.copy() if block.lease is not None]
        for block in holders:
            block.lease = None  # before another thread can acquire the lock
        released, _ = client.transaction(
            compare=[client.transactions.value(self.key) == self.uuid],
            success=[client.transactions.delete(self.key)],
            failure=[],
        )
        for block in holders:
            block.lost |= not released
        return released

    def refresh(self) -> list[pb.LeaseKeepAliveResponse]:
        """Renew the lock's lease. A TTL of 0 means that the lock is lost. Raises ValueError before `acquire`."""
        notice_fork()
        if self.lease is None:
            raise ValueError("No lease associated with this lock - have you acquired the lock yet?")
        return self.lease.refresh()

    def is_acquired(self) -> bool:
        """Ask the cluster whether this object holds the lock now."""
        found, _ = self.etcd_client.get(self.key)
        return found == self.uuid

    def __enter__(self) -> Lock:
        if not self.acquire():
            raise LockTimeoutError(f"timed out waiting for lock {self.name!r}: another client holds it")
        self._blocks.append(_Block(self.lease, self.ttl))
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        notice_fork()
        blocks = self._blocks.copy()
        if not blocks:  # after `acquire`, as with ExitStack.push
            self.release()
            return
        # A generator may leave its block in another thread.
        block = next((each for each in reversed(blocks) if each.thread is threading.current_thread()), blocks[0])
        try:
            if all(other is block or other.lease is None for other in blocks):  # all blocks have the same UUID
                self.release()
        finally:
            block.ended.set()
            self._blocks.remove(block)
        if block.lost and kind is None:
            raise LockLostError(f"lock {self.name!r} was lost during its block, so another client may have held it")


class LockClient(KeyClient, LeaseClient, WatchClient):
    """The client's lock method."""

    def lock(self, name: Data, ttl: int = 60) -> Lock:
        """Return a lock that is not acquired yet."""
        return Lock(name, ttl, etcd_client=self)
