"""Compares the earlier state of a scope with the current one, and lists the writes that undo the difference.

A key gets its earlier lease back. If that lease has ended, the key is left as it is: without a lease it would never
expire, and it may be the lock or the registration of a client that is gone. On request it gets a new lease instead.

A key that a lease has taken since may be a running client's lock. Deleting it would admit a second holder, and
resetting it would hand the lock to its former holder. So it is left as it is too, unless it was permanent.
"""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Final

from quorate.client.aio import Client
from quorate.client.errors import PermissionDeniedError
from quorate.ops.backup.progress import Progress
from quorate.ops.backup.reading.scope import Scan, Scope
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.undo.sorter import Sorter
from quorate.ops.backup.undo.source import OldKey
from quorate.ops.keys.writer import ACTIONS, DELETE, RECREATE, RESET, Keys, Step
from quorate.proto.kv_pb2 import KeyValue

LEASES_CACHED: Final = 100_000
PENDING_KEYS, PENDING_BYTES = 200, 4 << 20  # of keys that wait until their leases are looked up together
_FIRST, _PUTS, _DELETES, _LAST = range(4)

Change = tuple[bytes, str, bytes | None, bytes | None]
"""A key, its action, its current value and its planned value. The value of an absent key is None."""


class Plan:
    """The steps of an undo.

    If `lease_ttl_s` is set, keys whose lease has ended get a new lease with that TTL. With `includes_leased`, keys that
    a lease has taken are undone like any others.
    """

    def __init__(self, scope: Scope, scratch: Scratch, lease_ttl_s: int = 0, includes_leased: bool = False) -> None:
        self.scope = scope
        self.lease_ttl_s = lease_ttl_s
        self.includes_leased = includes_leased
        self.keeps_changes = False  # set this before `fill` to use `changes`
        self.cluster_id = 0
        self.revision = 0  # the current revision when the plan was made
        self.actions = {action: Keys() for action in ACTIONS}
        self.lease_ended = Keys()  # in `actions` only with `lease_ttl_s`
        self.lease_alive = Keys()  # they get a lease back that has not ended
        self.lease_taken = Keys()  # in `actions` only with `includes_leased`
        self.made_permanent = Keys()  # they have a lease now, and had none
        self.takes_keys = False  # a step has `takes_key`
        self.has_keys = False  # a selected key existed then, or exists now
        self.unchanged = 0
        self.size = 0
        self._steps: Sorter[tuple[int, int, tuple[bytes, str, int, bytes, int, bool, bool]]] = Sorter(scratch)
        self._changes: Sorter[Change] = Sorter(scratch)
        self._alive: dict[int, bool] = {}
        self._pending: list[tuple[OldKey, KeyValue | None]] = []
        self._pending_bytes = 0

    @property
    def count(self) -> int:
        """The number of steps."""
        return sum(keys.count for keys in self.actions.values())

    def steps(self) -> Iterator[Step]:
        """Iterate over the steps in the order in which they must be written."""
        return (Step(*row[2]) for row in self._steps)

    def changes(self) -> Iterator[Change]:
        """Iterate over the steps with their values, in the order of their keys."""
        return iter(self._changes)

    def close(self) -> None:
        """Delete the temporary files."""
        self._steps.close()
        self._changes.close()

    async def fill(self, client: Client, earlier: Iterable[OldKey], progress: Progress) -> None:
        """Compare the earlier keys, in ascending order, with the cluster's. Raises EtcdError and ArchiveError."""
        header = (await client.range(self.scope.probe, count_only=True)).header
        self.cluster_id, self.revision = header.cluster_id, header.revision
        olds = iter(earlier)
        old = next(olds, None)
        self.has_keys = old is not None
        async for page in Scan(client, self.scope, self.revision, follow=True).pages("Comparing", progress):
            self.has_keys |= bool(page)
            for pair in page:
                key = pair.key
                while old is not None and old[0] < key:
                    await self._compare(client, old, None)
                    old = next(olds, None)
                if old is not None and old[0] == key:
                    await self._compare(client, old, pair)
                    old = next(olds, None)
                else:
                    self._delete(pair)
        while old is not None:
            await self._compare(client, old, None)
            old = next(olds, None)
        await self._check_leases(client)

    async def _compare(self, client: Client, old: OldKey, now: KeyValue | None) -> None:
        key, value, lease, _ = old
        if now is not None and now.lease == lease and now.value == value:
            self.unchanged += 1
        elif lease:
            if now is not None and _has_other_holder(old, now) and self._leaves_out(key):
                return
            # A copy, because `now` would keep its whole page in memory.
            self._pending.append((old, now and KeyValue.FromString(now.SerializeToString())))
            self._pending_bytes += len(value) + (now.ByteSize() if now else 0)
            if len(self._pending) >= PENDING_KEYS or self._pending_bytes >= PENDING_BYTES:
                await self._check_leases(client)
        else:
            if now is not None and now.lease:
                self.made_permanent.add(key)
            self._put(old, now)

    async def _check_leases(self, client: Client) -> None:
        if len(self._alive) > LEASES_CACHED:
            self._alive.clear()
        unknown = list({old[2] for old, _ in self._pending} - self._alive.keys())
        self._alive.update(
            zip(unknown, await asyncio.gather(*[_is_alive(client, each) for each in unknown]), strict=True)
        )
        for old, now in self._pending:
            key, value, lease, _ = old
            if self._alive[lease]:
                if now is None or now.lease != lease:
                    self.lease_alive.add(key)
                self._put(old, now)
            elif now is not None and now.lease and now.value == value:  # written again with a newer lease
                self.unchanged += 1
            else:
                self.lease_ended.add(key)
                if self.lease_ttl_s:
                    self._put(old, now, needs_lease=True)
        self._pending, self._pending_bytes = [], 0

    def _put(self, old: OldKey, now: KeyValue | None, needs_lease: bool = False) -> None:
        key, value, lease, created = old
        action, seen = (RECREATE, 0) if now is None else (RESET, now.mod_revision)
        takes_key = bool(lease) and (now is None or _has_other_holder(old, now))
        self._add(Step(key, action, seen, value, lease, needs_lease, takes_key), created, now)

    def _delete(self, now: KeyValue) -> None:
        if not (now.lease and self._leaves_out(now.key)):
            self._add(Step(now.key, DELETE, now.mod_revision), 0, now)

    def _leaves_out(self, key: bytes) -> bool:
        """List a key that a lease has taken, and return whether it stays as it is."""
        self.lease_taken.add(key)
        return not self.includes_leased

    def _add(self, step: Step, created: int, now: KeyValue | None) -> None:
        """Add a step. The order matters if the plan needs several transactions.

        Keys are written in the order of their creation, or Kubernetes would collect objects whose owner is not back
        yet. Deletions follow, so that a full database stops the undo before it has removed anything. A deleted
        namespace comes last, because controllers cannot create objects in it until then. A namespace that still exists
        comes first, because it may be terminating.
        """
        phase = _DELETES if step.action == DELETE else _PUTS
        if self.scope.is_namespace(step.key):
            phase = _FIRST if step.action == RESET else _LAST
        self.actions[step.action].add(step.key)
        self.takes_keys |= step.takes_key
        self.size += step.size
        self._steps.add((phase, created, step[:]), step.size)
        if self.keeps_changes:
            current, planned = None if now is None else now.value, None if step.action == DELETE else step.value
            self._changes.add((step.key, step.action, current, planned), step.size + len(current or b""))


def _has_other_holder(old: OldKey, now: KeyValue) -> bool:
    """Return whether a key that had a lease now has another lease and another value."""
    _, value, lease, _ = old
    return now.lease not in (0, lease) and now.value != value


async def _is_alive(client: Client, lease: int) -> bool:
    try:
        return (await client.lease_time_to_live(lease)).TTL >= 0
    except PermissionDeniedError:  # it has keys that the user may not read
        return True
