"""The lessor: which leases exist, which keys hang on them, and, on the leader, when they end.

Contract: sans-IO. Grant, revoke, checkpoint, attach and detach are effects of log entries and happen alike on every
member; what is stored of a lease (bucket `lease`: 8 bytes big-endian ID -> leasepb.Lease) goes to the backend in the
transaction of the entry. Expiry is the leader's business alone: only the primary lessor has a clock, which comes in as
`now_ns`, and it revokes nothing by itself: `expired` tells the server what to propose.

Invariants:
- `_lease_by_key[key] == id` if and only if `key in _leases[id].keys`.
- A lease's times count for one reign, from a promotion to the demotion: those of another one mean nothing. So both are
  over at once however many leases there are. After a promotion `settle` gives them their times little by little, and
  `lookup` to whoever is asked for before its turn; until then a lease does not end.
- Primary: every settled lease is in the queue of expiries, at `scan_ns`, never later than it ends. A renewal moves
  only the lease's expiry, which is noticed when the old time comes: so renewing costs nothing there.
- Primary, with checkpoints: every settled lease that can outlive CHECKPOINT_INTERVAL_NS is in their queue, at
  `checkpoint_ns`. So no renewal and no checkpoint that fails ends them.

Source: etcd server/lease/lessor.go.
"""

from __future__ import annotations

from typing import Final

from mypy_extensions import mypyc_attr

from quorate.base.histogram import Histogram, exponential
from quorate.base.units import SECOND
from quorate.errors import LEASE_EXIST, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE, CorruptError
from quorate.lease.lease_queue import LeaseQueue
from quorate.mvcc.key_leases import KeyLeases
from quorate.storage import schema
from quorate.storage.backend import Backend
from quorate.storage.view import ReadView

FOREVER: Final = 1 << 62
MAX_TTL_S: Final = 9_000_000_000

# Expiries that a leader schedules into one second when many leases fall together (etcd: 3/4 of leaseRevokeRate).
EXPIRIES_PER_SECOND: Final = 750
SPREAD_FROM_LEASES: Final = 1_000

CHECKPOINT_INTERVAL_NS: Final = 300 * SECOND

_LOADED: Final = 1_000  # leases at a time
_ADDED_MAX: Final = 1_000
_LOOKS: Final = 2_000  # at leases in a queue, at a time


class KeyCheck:
    """What was found when a user's rights to all keys of a lease were looked at."""

    def __init__(self, revision: int, seen: int, denied: bytes) -> None:
        self.revision = revision  # of users and roles
        self.seen = seen  # how many of the lease's `added` were there
        self.denied = denied  # a key without the right, empty when there was none


class Lease:
    """One lease. `remaining_ttl_s` is the last checkpoint, 0 when there is none since the last renewal."""

    def __init__(self, lease_id: int, ttl_s: int, remaining_ttl_s: int) -> None:
        self.id = lease_id
        self.ttl_s = ttl_s
        self.remaining_ttl_s = remaining_ttl_s
        self.reign = 0  # in which the following times were set
        self.expiry_ns = FOREVER
        self.scan_ns = FOREVER  # where it is in the queue of expiries
        self.checkpoint_ns = FOREVER  # where it is in the queue of checkpoints
        self.checkpointed = False  # a checkpoint was sent, and may still be on its way, to undo the next renewal
        self.keys: set[bytes] = set()
        self.checks: dict[tuple[str, bool], KeyCheck] = {}  # by user, and whether he wants to write
        self.added: list[bytes] = []  # keys that came since the first of them, some of which may have gone

    def attach(self, key: bytes) -> None:
        self.keys.add(key)
        if self.checks:
            self.added.append(key)
            if len(self.added) > _ADDED_MAX:
                self.forget_checks()

    def forget_checks(self) -> None:
        self.checks.clear()
        self.added.clear()

    def remaining_ns(self, now_ns: int) -> int:
        """Return how long the lease has to live; below zero when it should be revoked already."""
        return self.expiry_ns - now_ns

    def refresh(self, now_ns: int, extend_ns: int) -> None:
        """Let the lease live its TTL (or what the checkpoint left of it) and `extend_ns` from now on."""
        self.expiry_ns = now_ns + extend_ns + (self.remaining_ttl_s or self.ttl_s) * SECOND


@mypyc_attr(allow_interpreted_subclasses=True)
class LeaseTable(KeyLeases):
    """Which leases exist, and which keys hang on them (asked by mvcc)."""

    def __init__(self, min_ttl_s: int) -> None:
        self._min_ttl_s = min_ttl_s
        self._leases: dict[int, Lease] = {}
        self._lease_by_key: dict[bytes, int] = {}

    def exists(self, lease_id: int) -> bool:
        """Tell whether the lease is there (expired ones are, until they are revoked)."""
        return lease_id in self._leases

    def lease_of(self, key: bytes) -> int:
        """Return the lease a key hangs on, 0 for none."""
        return self._lease_by_key.get(key, 0)

    def attach(self, lease_id: int, key: bytes) -> None:
        """Hang a key on a lease, taking it from another one. An unknown lease is ignored (only old data has such)."""
        lease = self._leases.get(lease_id)
        if lease is None:
            return
        before = self._lease_by_key.get(key, 0)
        if before == lease_id:
            return
        if before != 0:
            self._leases[before].keys.discard(key)
        lease.attach(key)
        self._lease_by_key[key] = lease_id

    def detach(self, lease_id: int, key: bytes) -> None:
        """Take a key from the lease; harmless when it does not hang there."""
        if self._lease_by_key.get(key, 0) != lease_id:
            return
        del self._lease_by_key[key]
        self._leases[lease_id].keys.discard(key)

    def load(self, source: Backend | ReadView, start: bytes, limit: int) -> bytes:
        """Add up to `limit` stored leases, without their keys, from `start` on; return where the rest begins.

        That is b"" when there is none. Raises CorruptError.
        """
        rows, rest = source.part(schema.LEASE, start, b"\xff" * 9, limit)
        for key, value in rows:
            try:
                lease_id, ttl_s, remaining_ttl_s = schema.decode_lease(value)
            except ValueError as error:
                raise CorruptError("db", -1, f"bucket lease, key {key.hex()}: {error}") from error
            if schema.lease_key(lease_id) != key:
                raise CorruptError("db", -1, f"bucket lease, key {key.hex()}: holds lease {lease_id:x}")
            self._leases[lease_id] = Lease(lease_id, max(ttl_s, self._min_ttl_s), remaining_ttl_s)
        return rest

    def shrink(self, limit: int) -> bool:
        """Drop some `limit` keys and leases of a table that nobody needs any more; False when none are left."""
        for _ in range(min(limit, len(self._lease_by_key))):
            self._lease_by_key.popitem()
        for _ in range(min(limit, len(self._leases))):
            self._leases.popitem()
        return bool(self._lease_by_key or self._leases)


@mypyc_attr(allow_interpreted_subclasses=True)
class Lessor(LeaseTable):
    """All leases of a member."""

    def __init__(
        self, backend: Backend, min_ttl_s: int, retry_ns: int, checkpoints: bool = False, persist: bool = False
    ) -> None:
        """Make an empty lessor.

        `retry_ns`: an expired lease that was not revoked is reported again after this. `checkpoints`: schedule them;
        `persist`: store the remaining TTL that a checkpoint brings, whatever the cluster's version.
        """
        super().__init__(min_ttl_s)
        self._backend = backend
        self._retry_ns = retry_ns
        self._schedules_checkpoints = checkpoints
        self._persist_checkpoints = persist
        self._primary = False
        self._reign = 0
        self._promoted_ns = 0
        self._extend_ns = 0
        self._unsettled: list[Lease] = []
        self._crowds: dict[int, int] = {}  # how many leases settling has put into which second
        self._after_full: dict[int, int] = {}  # a full second -> a later one that may have room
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
            del self._lease_by_key[key]
        self._backend.delete(schema.LEASE, schema.lease_key(lease_id))
        self.revoked_total += 1
        if self._primary and lease.reign == self._reign:
            self.expiries.drop(lease.id, lease.scan_ns)
            self.checkpoints.drop(lease.id, lease.checkpoint_ns)

    def checkpoint(self, lease_id: int, remaining_ttl_s: int, persist: bool = False) -> None:
        """Note what the leader says is left of a lease, and store it if asked to; unknown leases are ignored."""
        lease = self._leases.get(lease_id)
        if lease is None:
            return
        lease.remaining_ttl_s = remaining_ttl_s
        if persist or self._persist_checkpoints or remaining_ttl_s == 0:  # what is cleared must not come back
            self._persist(lease)

    def _persist(self, lease: Lease) -> None:
        record = schema.encode_lease(lease.id, lease.ttl_s, lease.remaining_ttl_s)
        self._backend.put(schema.LEASE, schema.lease_key(lease.id), record)

    # -- The leader's side

    def promote(self, extend_ns: int, now_ns: int) -> None:
        """Become primary: every lease lives on for its remaining TTL and `extend_ns`. `settle` must be called then."""
        self.demote()
        self._primary = True
        self._reign += 1
        self._promoted_ns = now_ns
        self._extend_ns = extend_ns
        self._unsettled = list(self._leases.values())

    def settle(self, limit: int) -> bool:
        """Give up to `limit` leases their times after a promotion; False when all have them."""
        for lease in self._unsettled[-limit:]:
            if self._leases.get(lease.id) is lease and lease.reign != self._reign:
                self._settle(lease)
        del self._unsettled[-limit:]
        if self._unsettled:
            return True
        self._crowds = {}
        self._after_full = {}
        return False

    def _settle(self, lease: Lease) -> None:
        lease.refresh(self._promoted_ns, self._extend_ns)
        if len(self._leases) >= SPREAD_FROM_LEASES:
            second = lease.expiry_ns // SECOND
            lease.expiry_ns += (self._second_with_room(second) - second) * SECOND
        self._begin(lease, self._promoted_ns)

    def _second_with_room(self, wanted: int) -> int:
        """Return the first second from the wanted one on that fewer than EXPIRIES_PER_SECOND leases were put into.

        So clients that renewed at a leader that is gone have more time, and the log never has all revocations at once.
        """
        second = wanted
        while second in self._after_full:
            second = self._after_full[second]
        while wanted != second:  # the next one finds it at once
            following = self._after_full[wanted]
            self._after_full[wanted] = second
            wanted = following
        crowd = self._crowds.get(second, 0) + 1
        self._crowds[second] = crowd
        if crowd == EXPIRIES_PER_SECOND:
            self._after_full[second] = second + 1
        return second

    def _begin(self, lease: Lease, now_ns: int) -> None:
        """Put a lease that has an expiry into the queues."""
        lease.reign = self._reign
        lease.scan_ns = lease.expiry_ns
        self.expiries.add(lease.id, lease.scan_ns)
        self._schedule_checkpoint(lease, now_ns)

    def demote(self) -> None:
        """Stop being primary: no lease ends here any more."""
        self._primary = False
        self._unsettled = []
        self._crowds = {}
        self._after_full = {}
        self.expiries = LeaseQueue()
        self.checkpoints = LeaseQueue()

    def is_primary(self) -> bool:
        """Tell whether expiry runs here."""
        return self._primary

    def renew(self, lease_id: int, now_ns: int) -> int:
        """Give a lease its full TTL again and return it. Raises LEASE_NOT_FOUND.

        The caller has made sure that this lessor is primary and that the lease has not expired.
        """
        lease = self.lookup(lease_id)
        if lease is None:
            raise LEASE_NOT_FOUND
        lease.remaining_ttl_s = 0
        lease.refresh(now_ns, 0)
        self.renewed_total += 1
        return lease.ttl_s

    def expired(self, now_ns: int, limit: int) -> list[int]:
        """Return up to `limit` leases to revoke. Each is reported again after the retry time if it is still there.

        Looks at a bounded number: there may be more as long as `behind`.
        """
        found: list[int] = []
        for lease_id in self.expiries.due(now_ns, _LOOKS):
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
        """Tell whether `expired` has left any that it should have looked at."""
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
        """Return up to `limit` pairs (lease, remaining TTL in seconds, rounded up) to be told to all members."""
        due: list[tuple[int, int]] = []
        for lease_id in self.checkpoints.due(now_ns, _LOOKS):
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

    # -- Looking

    def lookup(self, lease_id: int) -> Lease | None:
        """Return a lease, or None. On the primary its times count."""
        lease = self._leases.get(lease_id)
        if lease is not None and self._primary and lease.reign != self._reign:
            self._settle(lease)
        return lease

    def leases(self) -> list[Lease]:
        """Return all leases, in the order in which they were granted or loaded."""
        return list(self._leases.values())

    def recover(self) -> None:
        """Load all leases from the backend, without keys: the store attaches those when it restores."""
        loaded = LeaseTable(self._min_ttl_s)
        start = loaded.load(self._backend, b"", _LOADED)
        while start:
            start = loaded.load(self._backend, start, _LOADED)
        self.replace(loaded)

    def replace(self, loaded: LeaseTable) -> LeaseTable:
        """Go on with the leases of another database, not primary; return the old ones, which nobody needs any more."""
        old = LeaseTable(self._min_ttl_s)
        old._leases, old._lease_by_key = self._leases, self._lease_by_key
        self._leases, self._lease_by_key = loaded._leases, loaded._lease_by_key
        self.demote()
        return old
