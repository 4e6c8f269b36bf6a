"""The agents' view of the store: a path, at which another store can appear between any two operations."""

from collections import Counter

from quorate.ops.backup.store import Store

HANG_POLL_S = 0.25


class Mount:
    """What the path leads to, on all machines."""

    def __init__(self, store):
        self.page_size = store.page_size
        self.store = self._next = store
        self._operations_left = 0

    def switch(self, store, after=0):
        """Show another store after a number of operations."""
        self._next, self._operations_left = store, after
        self.store = self.store if after else store

    def current(self):
        """Return the store for one operation."""
        if self._operations_left <= 0:
            self.store = self._next
        self._operations_left -= 1
        return self.store


class View(Store):
    """The path on one machine."""

    url = "memory"

    def __init__(self, world, machine):
        self.host, self.page_size = machine, world.mount.page_size
        self.hangs = False  # operations block until this is false again; only for a `ThreadedMachine`
        self.requests = Counter()
        self._world = world

    def _reach(self, request):
        self.requests[request] += 1
        while self.hangs:
            self.host.sleep(HANG_POLL_S)
        self._world.requester = self.host
        return self._world.mount.current()

    def put(self, name, file):
        self._reach("put").put(name, file)

    def read(self, name):
        return self._reach("read").read(name)

    def entries(self, folder, after=""):
        return self._reach("list").entries(folder, after)

    def folders(self):
        return self._reach("list").folders()

    def delete(self, names):
        self._reach("delete").delete(names)
