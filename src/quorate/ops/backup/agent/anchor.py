"""Notices that the store at a URL has become another one.

A bare mount point, an older copy of the volume and another cluster's archive all accept uploads. None of them has the
head that a writer has just written, so that head serves as an anchor: an upload counts only if the anchor is still
there after it. Device numbers cannot do this, because a remount changes them, and a rollback of the volume does not.

The store is checked before a deletion and after an upload. A directory is also checked before an upload, with each
listing, and if an object is missing. For a bucket, each check is a request, so a slow one is checked only every few
seconds. It may also serve a new head late, so the previous anchor counts until the new one has been read.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import IO, Final

from quorate.ops.backup.errors import MissingError, ReplacedError, StoreError
from quorate.ops.backup.journal import HEADS
from quorate.ops.backup.records import WRITERS
from quorate.ops.backup.store import Entry, Store

SLOW_S: Final = 0.25
SLOW_INTERVAL_S: Final = 15.0


class AnchoredStore(Store):
    """A store whose methods raise ReplacedError while it lacks the anchor. Each uploaded head becomes the anchor."""

    def __init__(self, store: Store, anchor: str = "") -> None:
        self.url, self.host, self.page_size = store.url, store.host, store.page_size
        self.anchor = anchor
        self._store = store
        self._found = anchor  # the newest anchor that has been read
        self._is_replaced = False
        self._check_at_s = 0.0  # 0 unless the bucket is slow

    def check(self) -> None:
        """Raise ReplacedError if the anchor is missing, or another StoreError if it cannot be read."""
        anchor, found = self.anchor, self._found
        if not anchor or self._store.exists(anchor):
            self._found, self._is_replaced = anchor, False
        elif self.page_size and found not in ("", anchor) and self._store.exists(found):
            self._is_replaced = False
        else:
            self._is_replaced = True
            raise ReplacedError(self.url, f"{anchor} is missing")

    def _check_if_needed(self) -> None:
        if not self.page_size or self._is_replaced:
            self.check()

    def put(self, name: str, file: IO[bytes]) -> None:
        self._check_if_needed()
        self._store.put(name, file)
        begun_s, is_head = self.host.monotonic(), name.split("/")[1] in (HEADS, WRITERS)
        if self._check_at_s and not (is_head and begun_s >= self._check_at_s):
            return
        try:
            self.check()
        except ReplacedError:
            with suppress(StoreError):
                self._store.delete([name])  # the caller still has the content
            raise
        except StoreError:  # a store that cannot be read must still get backups; the test restores report it
            is_head = False
        is_slow = self.page_size and self.host.monotonic() > begun_s + SLOW_S
        self._check_at_s = begun_s + SLOW_INTERVAL_S if is_slow else 0.0
        if is_head and self._found == self.anchor:
            self.anchor = name

    def read(self, name: str) -> Iterator[bytes]:
        try:
            yield from self._store.read(name)
        except MissingError:
            self._check_if_needed()
            raise

    def entries(self, folder: str, after: str = "") -> Iterator[Entry]:
        self._check_if_needed()
        yield from self._store.entries(folder, after)
        self._check_if_needed()

    def folders(self) -> list[str]:
        found = self._store.folders()
        self._check_if_needed()
        return found

    def delete(self, names: Sequence[str]) -> None:
        self.check()
        self._store.delete(names)
