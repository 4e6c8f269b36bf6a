"""Notices that the store at a URL has become another one.

A bare mount point, an older copy of the volume and another cluster's archive all accept uploads. None of them has the
head that a writer has just written, so that head serves as an anchor: an upload counts only if the anchor is still
there after it. Device numbers cannot do this, because a remount changes them, and a rollback of the volume does not.

A directory is checked before and after every operation. A bucket is checked only after an upload and before a deletion,
because each check is a request.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import IO

from quorate.ops.backup.errors import MissingError, ReplacedError, StoreError
from quorate.ops.backup.journal import HEADS
from quorate.ops.backup.records import WRITERS
from quorate.ops.backup.store import Entry, Store


class AnchoredStore(Store):
    """A store whose methods raise ReplacedError while it lacks the anchor. Each uploaded head becomes the anchor."""

    def __init__(self, store: Store, anchor: str = "") -> None:
        self.url, self.page_size = store.url, store.page_size
        self.anchor = anchor
        self._store = store
        self._is_replaced = False

    def check(self) -> None:
        """Raise ReplacedError if the anchor is missing, or another StoreError if it cannot be read."""
        anchor = self.anchor
        is_replaced = self._is_replaced = bool(anchor) and not self._store.exists(anchor)
        if is_replaced:
            raise ReplacedError(self.url, f"{anchor} is missing")

    def _check_if_needed(self) -> None:
        if not self.page_size or self._is_replaced:
            self.check()

    def put(self, name: str, file: IO[bytes]) -> None:
        self._check_if_needed()
        self._store.put(name, file)
        try:
            self.check()
        except ReplacedError:
            with suppress(StoreError):
                self._store.delete([name])  # the caller still has the content
            raise
        except StoreError:
            return  # a store that cannot be read must still get backups; the test restores report it
        if name.split("/")[1] in (HEADS, WRITERS):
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
