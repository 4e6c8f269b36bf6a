"""The plans that import keys from a file, and that undo such an import.

Both read only the file's keys, unless the import deletes the keys under a prefix that the file lacks.
"""

from typing import Final

from quorate.client.aio import Client
from quorate.client.errors import PermissionDeniedError
from quorate.ops.backup.reading.scope import Scope
from quorate.ops.backup.scratch import Scratch
from quorate.ops.backup.undo.plan import Plan
from quorate.ops.backup.undo.source import OldKey, UndoError
from quorate.ops.keys.export import Export
from quorate.ops.keys.writer import Keys
from quorate.proto.kv_pb2 import KeyValue

PAGE_OVERHEAD: Final = 2  # pages can be half empty
NEAR_QUOTA: Final = 0.8  # prefix limits and autopilot's compactions begin soon above this share


def _is_text(value: bytes) -> bool:
    return value.decode(errors="replace").encode() == value


def _scope_of(export: Export, delete_under: bytes) -> Scope:
    return Scope((delete_under,)) if delete_under else Scope(keys=frozenset(export.values))


class ImportPlan(Plan):
    """Creates and overwrites keys. It skips a key with a lease, because a put would detach it from its owner.

    Unless `delete_under` is empty, it also deletes the keys with that prefix that the file lacks and have no lease.
    """

    def __init__(self, export: Export, scratch: Scratch, delete_under: bytes = b"") -> None:
        super().__init__(_scope_of(export, delete_under), scratch)
        self.delete_under = delete_under
        self.leased = Keys()
        self.leased_different = Keys()  # of `leased`; their value is not the file's
        self.leased_missing = Keys()  # the file lacks them, but they stay
        self.emptied = Keys()  # overwritten with an empty value
        self.made_binary = Keys()  # a word such as "true" is valid base64, so an edit can cause this by mistake
        self.nears_quota = False
        self._export = export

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
            if now.value != old[1]:
                self.leased_different.add(now.key)
            return
        if now is not None and now.value and not old[1]:
            self.emptied.add(now.key)
        if now is not None and _is_text(now.value) and not _is_text(old[1]):
            self.made_binary.add(now.key)
        await super()._compare(client, old, now)

    def _delete(self, now: KeyValue) -> None:
        if not self.delete_under or not now.key.startswith(self.delete_under):
            raise AssertionError(f"this import must not delete {now.key!r}")
        if now.key in self._export.leased_destinations:
            return
        if now.lease:
            self.leased_missing.add(now.key)
        else:
            super()._delete(now)


class ImportUndoPlan(Plan):
    """Puts back only the keys that still have their imported value, or that the import deleted and are still absent.

    It needs no record of what the import wrote, so it also works if that process was killed.
    """

    def __init__(self, export: Export, scratch: Scratch, delete_under: bytes = b"") -> None:
        super().__init__(_scope_of(export, delete_under), scratch)
        self.not_imported = Keys()  # they have changed, but not to the file's value
        self._export = export

    async def _compare(self, client: Client, old: OldKey, now: KeyValue | None) -> None:
        key, value, lease, _ = old
        is_missing = key not in self._export.values
        if is_missing and (lease or key in self._export.leased_destinations):  # the import did not delete it
            return
        is_unchanged = now is not None and (now.value, now.lease) == (value, lease)
        if is_unchanged or (is_missing if now is None else not lease and self._is_imported(now)):
            await super()._compare(client, old, now)
        elif not lease:  # the import has skipped a key with a lease
            self.not_imported.add(key)

    def _delete(self, now: KeyValue) -> None:
        if self._is_imported(now):
            super()._delete(now)
        elif now.key in self._export.values:
            self.not_imported.add(now.key)

    def _is_imported(self, now: KeyValue) -> bool:
        return not now.lease and now.value == self._export.values.get(now.key)
