"""python-etcd3's locks: a key that holds the owner's UUID, attached to a lease that is not renewed automatically.

They exclude holders that use python-etcd3, and expire after their TTL unless they are refreshed. The locks of
`quorate.client` renew themselves, queue their waiters and report when they are lost.
"""

import uuid
from contextlib import suppress

from quorate._clock import monotonic
from quorate.client.fork import notice_fork, reset_after_fork
from quorate.client.ranges import Data, as_bytes
from quorate.compat.etcd3.exceptions import LockTimeoutError, RevisionCompactedError, WatchTimedOut
from quorate.compat.etcd3.keys import KeyClient
from quorate.compat.etcd3.leases import Lease, LeaseClient
from quorate.compat.etcd3.watch import WatchClient
from quorate.proto import rpc_pb2 as pb


class Lock:
    """A named lock that lasts `ttl` seconds from its acquisition or last refresh. It is a context manager."""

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
        reset_after_fork(self)

    def _after_fork(self) -> None:
        """Become another owner, so that a child cannot release the lock of its parent or of another child."""
        self.lease = None
        self.uuid = uuid.uuid4().bytes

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
            return None
        lease.revoke()
        (_, held), *_ = answers[0]
        revision: int = held.response_header.revision
        return revision

    def release(self) -> bool:
        """Release the lock. Return whether this object held it."""
        notice_fork()
        client = self.etcd_client
        released, _ = client.transaction(
            compare=[client.transactions.value(self.key) == self.uuid],
            success=[client.transactions.delete(self.key)],
            failure=[],
        )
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
        return self

    def __exit__(self, *_: object) -> None:
        self.release()


class LockClient(KeyClient, LeaseClient, WatchClient):
    """The client's lock method."""

    def lock(self, name: Data, ttl: int = 60) -> Lock:
        """Return a lock that is not acquired yet."""
        return Lock(name, ttl, etcd_client=self)
