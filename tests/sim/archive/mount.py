"""The agents' view of the store: a path, at which another store can appear between any two operations."""

from __future__ import annotations

from quorate.ops.backup.store import Store


class Mount(Store):
    url = "memory"

    def __init__(self, store):
        self.page_size = store.page_size
        self.store = self._next = store
        self._operations_left = 0

    def switch(self, store, after=0):
        """Show another store after a number of operations."""
        self._next, self._operations_left = store, after
        self.store = self.store if after else store

    def _current(self):
        if self._operations_left <= 0:
            self.store = self._next
        self._operations_left -= 1
        return self.store

    def put(self, name, file):
        self._current().put(name, file)

    def read(self, name):
        return self._current().read(name)

    def entries(self, folder, after=""):
        return self._current().entries(folder, after)

    def folders(self):
        return self._current().folders()

    def delete(self, names):
        self._current().delete(names)
