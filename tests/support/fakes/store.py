"""A backup store in memory, which can be immutable, full, failing, or late to list."""

import math
from collections import defaultdict

from quorate.ops.backup.errors import FullError, LockedError, MissingError, StoreError
from quorate.ops.backup.store import Entry, Store


class MemoryStore(Store):
    url = "memory"

    def __init__(self, clock_s=lambda: 0.0):
        self.objects = {}
        self.locked_s = 0  # how long a new object can be neither deleted nor overwritten
        self.is_full = False
        self.changes_left = math.inf  # how many objects can be written or deleted before all changes fail
        self.on_put = lambda name: None
        self.lag_s = lambda: 0  # how long it takes until a new object is listed
        self._listed_at_s = {}
        self._clock_s = clock_s
        self._folders = defaultdict(dict)

    def copy(self):
        """Return a store with the same objects, and no faults."""
        other = MemoryStore(self._clock_s)
        other.host = self.host
        for name, content in self.objects.items():
            other.add(name, content)
        return other

    def add(self, name, content):
        """Store an object, regardless of faults."""
        self.objects[name] = content
        self._folder_of(name)[name] = Entry(name, len(content), self._clock_s())
        self._listed_at_s[name] = self._clock_s() + self.lag_s()
        self.on_put(name)

    def remove(self, name):
        """Delete an object, regardless of faults."""
        self.objects.pop(name, None)
        self._folder_of(name).pop(name, None)

    def put(self, name, file):
        if self.is_full:
            raise FullError("the store is full")
        file.seek(0)
        if self.objects.get(name) != (content := file.read()):  # a retry succeeds even in a locked bucket
            self._check_change(name)
            self.add(name, content)

    def read(self, name):
        if name not in self.objects:
            raise MissingError(name)
        yield self.objects[name]

    def entries(self, folder, after=""):
        start, now_s = f"{folder}/{after}", self._clock_s()
        found = [each for name, each in self._folders[folder].items() if name > start]
        return iter(sorted([each for each in found if self._listed_at_s[each.name] <= now_s]))

    def folders(self):
        return sorted({name.partition("/")[0] for name, entries in self._folders.items() if name and entries})

    def delete(self, names):
        for name in names:
            self._check_change(name)
            self.remove(name)

    def _folder_of(self, name):
        return self._folders[name.rpartition("/")[0]]

    def _check_change(self, name):
        if not self.changes_left:
            raise StoreError("the store is failing")
        self.changes_left -= 1
        if (entry := self._folder_of(name).get(name)) and self._clock_s() < entry.modified_s + self.locked_s:
            raise LockedError(f"{name} is locked")
