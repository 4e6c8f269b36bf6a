"""The plans that import keys from a file, and that undo such an import. Both read only the file's keys."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.client.aio import Client
from quorate.client.errors import PermissionDeniedError
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.undo.plan import Plan
from quorate.ops.backup.undo.scope import Scope
from quorate.ops.backup.undo.source import OldKey, UndoError
from quorate.ops.keys.writer import Keys
from quorate.proto.kv_pb2 import KeyValue

PAGE_OVERHEAD: Final = 2  # pages can be half empty
NEAR_QUOTA: Final = 0.8  # prefix limits and autopilot's compactions begin soon above this share


def _is_text(value: bytes) -> bool:
    return value.decode(errors="replace").encode() == value


class ImportPlan(Plan):
    """Creates and overwrites keys. It skips a key with a lease, because a put would detach it from its owner."""

    def __init__(self, values: Mapping[bytes, bytes], scratch: Scratch) -> None:
        super().__init__(Scope(keys=frozenset(values)), scratch)
        self.leased = Keys()
        self.emptied = Keys()  # overwritten with an empty value
        self.made_binary = Keys()  # a word such as "true" is valid base64, so an edit can cause this by mistake
        self.nears_quota = False

    async def check_space(self, client: Client) -> None:
        """Set `nears_quota`. Raises UndoError if the plan cannot fit, because NOSPACE stops all clients' writes."""
        if not self.count:
            return
        try:
            status = await client.status()
        except PermissionDeniedError:
            return
        if status.dbSizeQuota <= 0:  # etcd 3.5 does not report its quota
            return
        free = max(status.dbSizeQuota - status.dbSizeInUse, 0)
        if self.size > free:
            raise UndoError(
                f"the import needs about {self.size:,} bytes, but only {free:,} of the database's quota are free; "
                "raise --quota-backend-bytes, free space, or import fewer keys"
            )
        self.nears_quota = status.dbSizeInUse + PAGE_OVERHEAD * self.size > NEAR_QUOTA * status.dbSizeQuota

    async def _compare(self, client: Client, old: OldKey, now: KeyValue | None) -> None:
        if now is not None and now.lease:
            self.leased.add(now.key)
            return
        if now is not None and now.value and not old[1]:
            self.emptied.add(now.key)
        if now is not None and _is_text(now.value) and not _is_text(old[1]):
            self.made_binary.add(now.key)
        await super()._compare(client, old, now)

    def _delete(self, now: KeyValue) -> None:
        raise AssertionError(f"an import must not delete {now.key!r}")


class ImportUndoPlan(Plan):
    """Puts back only the keys that still have their imported value.

    It needs no record of what the import wrote, so it also works if that process was killed.
    """

    def __init__(self, values: Mapping[bytes, bytes], scratch: Scratch) -> None:
        super().__init__(Scope(keys=frozenset(values)), scratch)
        self.not_imported = Keys()  # they have changed, but not to the file's value
        self._values = values

    async def _compare(self, client: Client, old: OldKey, now: KeyValue | None) -> None:
        key, value, lease, _ = old
        if now is not None and ((now.value, now.lease) == (value, lease) or (not lease and self._is_imported(now))):
            await super()._compare(client, old, now)
        else:
            self.not_imported.add(key)

    def _delete(self, now: KeyValue) -> None:
        if self._is_imported(now):
            super()._delete(now)
        else:
            self.not_imported.add(now.key)

    def _is_imported(self, now: KeyValue) -> bool:
        return not now.lease and now.value == self._values[now.key]
