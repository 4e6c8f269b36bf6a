"""The lessor: tracks leases and their attached keys and, on the leader, when they expire.

It does no I/O of its own. Grant, revoke, checkpoint, attach and detach are effects of Raft entries, and are identical
on every member. A lease is written to the backend (bucket `lease`: 8-byte big-endian ID -> leasepb.Lease) in the
entry's transaction. Only the primary lessor, on the leader, tracks expiry, using the `now_ns` that it is given. It
never revokes a lease itself: `expired` returns the leases whose revocation the server should propose.

Invariants:
- `_lease_by_key[key] == id` if and only if `key in _leases[id].keys`.
- A lease's times are valid for one epoch, which lasts from a promotion to the next demotion. Neither transition has to
  update each lease. After a promotion, `settle` sets the times in steps, and `lookup` sets them on demand. A lease
  cannot expire until its times are set.
- On the primary, every settled lease is in the expiry queue at `scan_ns`, which is never after its expiry. A renewal
  changes only the lease's expiry, and does not touch the queue. The lease is rescheduled when its old time arrives.
- On the primary with checkpoints enabled, every settled lease that can outlive CHECKPOINT_INTERVAL_NS is in the
  checkpoint queue at `checkpoint_ns`. Checkpoints therefore continue after a renewal or a failed checkpoint.

Source: etcd server/lease/lessor.go.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.histogram import Histogram, exponential
from quorate.base.units import SECOND
from quorate.errors import LEASE_EXIST, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE, LocalDamageError
from quorate.lease.lease_queue import LeaseQueue
from quorate.mvcc.key_leases import KeyLeases
from quorate.mvcc.key_map import KeyMap, KeySet
from quorate.mvcc.untracked import untracked
from quorate.sched.thresholds import thresholds
from quorate.storage import schema
from quorate.storage.backend import Backend
from quorate.storage.view import ReadView

FOREVER: Final = 1 << 62
MAX_TTL_S: Final = 9_000_000_000


CHECKPOINT_INTERVAL_NS: Final = 300 * SECOND


class KeyCheck:
    """The cached result of checking a user's permissions on all keys of a lease."""

    def __init__(self, revision: int, seen: int, denied: bytes) -> None:
        self.revision = revision  # the auth revision
        self.seen = seen  # how many keys of the lease's `added` were checked
        self.denied = denied  # a key that the user may not access; empty if there is none


@mypyc_attr(acyclic=True)
class Lease:
    """One lease. `remaining_ttl_s` is the last checkpoint, 0 when there is none since the last renewal."""

    def __init__(self, lease_id: int, ttl_s: int, remaining_ttl_s: int) -> None:
        self.id = lease_id
        self.ttl_s = ttl_s
        self.remaining_ttl_s = remaining_ttl_s
        self.epoch = 0  # the epoch in which the following times were set
        self.expiry_ns = FOREVER
        self.scan_ns = FOREVER  # its time in the expiry queue
        self.checkpoint_ns = FOREVER  # its time in the checkpoint queue
        self.checkpointed = False  # a checkpoint was proposed; if it is still in flight, it could undo the next renewal
        self.keys = KeySet()
        self.checks: dict[tuple[str, bool], KeyCheck] = {}  # by user name and whether it is a write
        self.added: list[bytes] = untracked([])  # keys attached since the first cached check; some may be detached

    def attach(self, key: bytes) -> None:
        self.keys.add(key)
        if self.checks:
            self.added.append(key)
            if len(self.added) > thresholds().lease_check_added_keys:
                self.forget_checks()

    def forget_checks(self) -> None:
        self.checks.clear()
        self.added.clear()

    def remaining_ns(self, now_ns: int) -> int:
        """Return the time until the lease expires, which is negative if it has expired."""
        return self.expiry_ns - now_ns

    def refresh(self, now_ns: int, extend_ns: int) -> None:
        """Set the expiry to now plus `extend_ns` plus the TTL, or the checkpointed remaining TTL if there is one."""
        self.expiry_ns = now_ns + extend_ns + (self.remaining_ttl_s or self.ttl_s) * SECOND

    def prolong(self, now_ns: int) -> None:
        """Let the lease last for its TTL from now. A later expiry stays, because a deposed leader may promise it."""
        self.expiry_ns = max(self.expiry_ns, now_ns + self.ttl_s * SECOND)


@mypyc_attr(allow_interpreted_subclasses=True)
class LeaseTable(KeyLeases):
    """The leases and their attached keys, as the MVCC store sees them."""

    def __init__(self, min_ttl_s: int) -> None:
        self._min_ttl_s = min_ttl_s
        self._leases: dict[int, Lease] = {}
        self._lease_by_key: KeyMap[int] = KeyMap()

    def exists(self, lease_id: int) -> bool:
        """Return whether the lease exists. An expired lease exists until it is revoked."""
        return lease_id in self._leases

    def lease_of(self, key: bytes) -> int:
        """Return the lease that a key is attached to, or 0."""
        return self._lease_by_key.shard(key).get(key, 0) if self._leases else 0

    def attach(self, lease_id: int, key: bytes) -> None:
        """Attach a key to a lease, detaching it from any other. Ignores an unknown lease, which only old data has."""
        lease = self._leases.get(lease_id)
        if lease is None:
            return
        shard = self._lease_by_key.shard(key)
        before = shard.get(key, 0)
        if before == lease_id:
            return
        if before != 0:
            self._leases[before].keys.discard(key)
        lease.attach(key)
        shard[key] = lease_id

    def detach(self, lease_id: int, key: bytes) -> None:
        """Detach a key from the lease. Does nothing if it is not attached to that lease."""
        shard = self._lease_by_key.shard(key)
        if shard.get(key, 0) != lease_id:
            return
        del shard[key]
        self._leases[lease_id].keys.discard(key)

    def load(self, source: Backend | ReadView, start: bytes, limit: int) -> bytes:
        """Load up to `limit` stored leases, without their keys, from `start` on. Raises CorruptError.

        Return the key to resume at, or b"" at the end.
        """
        rows, rest = source.part(schema.LEASE, start, b"\xff" * 9, limit)
        for key, value in rows:
            try:
                lease_id, ttl_s, remaining_ttl_s = schema.decode_lease(value)
            except ValueError as error:
                raise LocalDamageError("db", -1, f"bucket lease, key {key.hex()}: {error}") from error
            if schema.lease_key(lease_id) != key:
                text = f"key does not match the lease ID {lease_id:x} in the value"
                raise LocalDamageError("db", -1, f"bucket lease, key {key.hex()}: {text}")
            self._leases[lease_id] = Lease(lease_id, max(ttl_s, self._min_ttl_s), remaining_ttl_s)
        return rest

    def shrink(self, limit: int) -> bool:
        """Free up to `limit` keys and leases of a discarded table. Return False when none are left."""
        self._lease_by_key.pop_some(limit)
        for _ in range(min(limit, len(self._leases))):
            self._leases.popitem()
        return len(self._lease_by_key) + len(self._leases) > 0


@mypyc_attr(allow_interpreted_subclasses=True)
class Lessor(LeaseTable):
    """All leases of a member."""

    def __init__(
        self, backend: Backend, min_ttl_s: int, retry_ns: int, checkpoints: bool = False, persist: bool = False
    ) -> None:
        """Create an empty lessor.

        An expired lease that has not been revoked is reported again after `retry_ns`. `checkpoints` enables scheduling
        of checkpoints. `persist` stores a checkpoint's remaining TTL regardless of the cluster version.
        """
        super().__init__(min_ttl_s)
        self._backend = backend
        self._retry_ns = retry_ns
        self._schedules_checkpoints = checkpoints
        self._persist_checkpoints = persist
        self._primary = False
        self._epoch = 0
        self._promoted_ns = 0
        self._extend_ns = 0
        self._unsettled: list[Lease] = []
        self._expiries_by_second: dict[int, int] = {}  # how many expiries `settle` has put into each second
        self._after_full: dict[int, int] = {}  # a full second -> a later one that may not be full
        self.expiries = LeaseQueue()
        self.checkpoints = LeaseQueue()
        self.granted_total = 0
        self.revoked_total = 0
        self.renewed_total = 0
        self.ttl_seconds = Histogram(exponential(1, 2, 24))

    # -- Effects of log entries

    def grant(self, lease_id: int, ttl_s: int, now_ns: int) -> Lease:
        """Create and store a lease; a TTL below the minimum is raised to it.

        Raises LEASE_TTL_TOO_LARGE, LEASE_EXIST, and LEASE_NOT_FOUND for ID 0, which means "no lease".
        """
        if lease_id == 0:
            raise LEASE_NOT_FOUND
        if ttl_s > MAX_TTL_S:
            raise LEASE_TTL_TOO_LARGE
        if lease_id in self._leases:
            raise LEASE_EXIST
        lease = Lease(lease_id, max(ttl_s, self._min_ttl_s), 0)
        self._leases[lease_id] = lease
        self._persist(lease)
        if self._primary:
            lease.refresh(now_ns, 0)
            self._begin(lease, now_ns)
        self.granted_total += 1
        self.ttl_seconds.observe(lease.ttl_s)
        return lease

    def revoke(self, lease_id: int) -> None:
        """Remove a lease, whose keys the caller deletes in the same transaction. Raises LEASE_NOT_FOUND."""
        lease = self._leases.pop(lease_id, None)
        if lease is None:
            raise LEASE_NOT_FOUND
        for key in lease.keys:
            del self._lease_by_key.shard(key)[key]
        self._backend.delete(schema.LEASE, schema.lease_key(lease_id))
        self.revoked_total += 1
        if self._primary and lease.epoch == self._epoch:
            self.expiries.drop(lease.id, lease.scan_ns)
            self.checkpoints.drop(lease.id, lease.checkpoint_ns)

    def checkpoint(self, lease_id: int, remaining_ttl_s: int, persist: bool = False) -> None:
        """Set a lease's remaining TTL as reported by the leader, and store it if `persist`. Ignores unknown leases."""
        lease = self._leases.get(lease_id)
        if lease is None:
            return
        lease.remaining_ttl_s = remaining_ttl_s
        # a cleared checkpoint must not reappear after a restart
        if persist or self._persist_checkpoints or remaining_ttl_s == 0:
            self._persist(lease)

    def _persist(self, lease: Lease) -> None:
        record = schema.encode_lease(lease.id, lease.ttl_s, lease.remaining_ttl_s)
        self._backend.put(schema.LEASE, schema.lease_key(lease.id), record)

    # -- The leader's side

    def promote(self, extend_ns: int, now_ns: int) -> None:
        """Become primary: each lease expires after its remaining TTL plus `extend_ns`. Call `settle` afterwards."""
        self.demote()
        self._primary = True
        self._epoch += 1
        self._promoted_ns = now_ns
        self._extend_ns = extend_ns
        self._unsettled = list(self._leases.values())

    def settle(self, limit: int) -> bool:
        """Set the times of up to `limit` leases after a promotion. Return False when all are set."""
        for lease in self._unsettled[-limit:]:
            if self._leases.get(lease.id) is lease and lease.epoch != self._epoch:
                self._settle(lease)
        del self._unsettled[-limit:]
        if self._unsettled:
            return True
        self._expiries_by_second = {}
        self._after_full = {}
        return False

    def _settle(self, lease: Lease) -> None:
        lease.refresh(self._promoted_ns, self._extend_ns)
        if len(self._leases) >= thresholds().lease_spread_leases:
            second = lease.expiry_ns // SECOND
            lease.expiry_ns += (self._second_with_capacity(second) - second) * SECOND
        self._begin(lease, self._promoted_ns)

    def _second_with_capacity(self, wanted: int) -> int:
        """Return the first second, from `wanted` on, that has fewer than `lease_expiries_per_second` expiries.

        This gives clients of the previous leader more time, and keeps all revocations from entering the Raft log at
        once.
        """
        second = wanted
        while second in self._after_full:
            second = self._after_full[second]
        while wanted != second:  # path compression, for the next search
            following = self._after_full[wanted]
            self._after_full[wanted] = second
            wanted = following
        count = self._expiries_by_second.get(second, 0) + 1
        self._expiries_by_second[second] = count
        if count == thresholds().lease_expiries_per_second:
            self._after_full[second] = second + 1
        return second

    def _begin(self, lease: Lease, now_ns: int) -> None:
        """Put a lease that has an expiry into the queues."""
        lease.epoch = self._epoch
        lease.scan_ns = lease.expiry_ns
        self.expiries.add(lease.id, lease.scan_ns)
        self._schedule_checkpoint(lease, now_ns)

    def demote(self) -> None:
        """Stop being primary. No lease expires on this member from now on."""
        self._primary = False
        self._unsettled = []
        self._expiries_by_second = {}
        self._after_full = {}
        self.expiries = LeaseQueue()
        self.checkpoints = LeaseQueue()

    def is_primary(self) -> bool:
        """Return whether this lessor tracks expiry."""
        return self._primary

    def renew(self, lease_id: int, now_ns: int) -> int:
        """Give a lease its full TTL again and return it. Raises LEASE_NOT_FOUND.

        The caller has made sure that this lessor is primary and that the lease has not expired.
        """
        lease = self.lookup(lease_id)
        if lease is None:
            raise LEASE_NOT_FOUND
        lease.remaining_ttl_s = 0
        lease.prolong(now_ns)
        self.renewed_total += 1
        return lease.ttl_s

    def expired(self, now_ns: int, limit: int) -> list[int]:
        """Return up to `limit` leases to revoke. Each is reported again after the retry time if it still exists.

        Each call examines a limited number of leases. There may be more while `behind` returns True.
        """
        found: list[int] = []
        for lease_id in self.expiries.due(now_ns, thresholds().lease_scan_step):
            lease = self._leases[lease_id]
            if lease.expiry_ns > now_ns:
                self._scan_at(lease, lease.expiry_ns)
            else:
                found.append(lease_id)
                self._scan_at(lease, now_ns + self._retry_ns)
                if len(found) == limit:
                    break
        return found

    def behind(self, now_ns: int) -> bool:
        """Return whether `expired` has left overdue leases unexamined."""
        return self.expiries.behind(now_ns)

    def _scan_at(self, lease: Lease, at_ns: int) -> None:
        self.expiries.drop(lease.id, lease.scan_ns)
        lease.scan_ns = at_ns
        self.expiries.add(lease.id, at_ns)

    def _schedule_checkpoint(self, lease: Lease, now_ns: int) -> None:
        if self._schedules_checkpoints and lease.ttl_s * SECOND > CHECKPOINT_INTERVAL_NS:
            lease.checkpoint_ns = now_ns + CHECKPOINT_INTERVAL_NS
            self.checkpoints.add(lease.id, lease.checkpoint_ns)

    def due_checkpoints(self, now_ns: int, limit: int) -> list[tuple[int, int]]:
        """Return up to `limit` checkpoints to propose, as (lease ID, remaining TTL in seconds, rounded up)."""
        due: list[tuple[int, int]] = []
        for lease_id in self.checkpoints.due(now_ns, thresholds().lease_scan_step):
            lease = self._leases[lease_id]
            if lease.checkpoint_ns > now_ns:
                continue
            self.checkpoints.drop(lease.id, lease.checkpoint_ns)
            self._schedule_checkpoint(lease, now_ns)
            remaining_s = -(-lease.remaining_ns(now_ns) // SECOND)
            if 0 < remaining_s < lease.ttl_s:
                lease.checkpointed = True
                due.append((lease_id, remaining_s))
                if len(due) == limit:
                    break
        return due

    # -- Lookup and recovery

    def lookup(self, lease_id: int) -> Lease | None:
        """Return a lease, or None. On the primary, this sets the lease's times if `settle` has not yet."""
        lease = self._leases.get(lease_id)
        if lease is not None and self._primary and lease.epoch != self._epoch:
            self._settle(lease)
        return lease

    def leases(self) -> list[Lease]:
        """Return all leases, in the order in which they were granted or loaded."""
        return list(self._leases.values())

    def recover(self) -> None:
        """Load all leases from the backend, without keys: the store attaches those when it restores."""
        loaded = LeaseTable(self._min_ttl_s)
        start = loaded.load(self._backend, b"", thresholds().lease_load_step)
        while start:
            start = loaded.load(self._backend, start, thresholds().lease_load_step)
        self.replace(loaded)

    def replace(self, loaded: LeaseTable) -> LeaseTable:
        """Switch to the leases of another database, and demote. Return the old table, for the caller to free."""
        old = LeaseTable(self._min_ttl_s)
        old._leases, old._lease_by_key = self._leases, self._lease_by_key
        self._leases, self._lease_by_key = loaded._leases, loaded._lease_by_key
        self.demote()
        return old
