"""The questions that a backup answers directly. A cluster needs a search for them, or cannot answer them."""

from abc import ABC, abstractmethod
from collections.abc import Iterator

from quorate.client.aio import Client


class IndexedClient(Client, ABC):
    """A client that has an index of every record, including deletions. `ops.backup.reading.view` implements it."""

    @abstractmethod
    def last_deletion(self, key: bytes, until: int) -> int:
        """Return the last revision up to `until` that deleted a key, or 0."""

    @abstractmethod
    def changes(self, prefix: bytes, first: int) -> Iterator[tuple[int, bytes, bool]]:
        """Yield the revision, the key and whether it was deleted, newest first, back to the revision `first`."""

    @abstractmethod
    def sizes(self, prefix: bytes) -> Iterator[tuple[bytes, int, int, int]]:
        """Yield each key, its value's bytes (-1 if it is deleted), and the bytes and number of its other records."""
