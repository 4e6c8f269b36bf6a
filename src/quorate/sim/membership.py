"""A simple reference model of etcd's membership rules, driven only by committed entries.

It shares no code with the server's membership package. A change that is invalid in the current state has no effect,
because a conflicting change was committed first.
"""

import json
from bisect import bisect_right

from quorate.raft.codec import decode_conf_change
from quorate.raft.types import ADD_LEARNER_NODE, REMOVE_NODE, UPDATE_NODE

Configuration = tuple[tuple[int, ...], tuple[int, ...]]
"""The ids of the voters and of the learners, ascending."""


class Membership:
    """The current membership and the membership at every earlier index."""

    def __init__(self, max_learners: int) -> None:
        self.urls: dict[int, list[str]] = {}
        self.learners: set[int] = set()
        self.removed: set[int] = set()
        self.changes = 0
        self._max_learners = max_learners
        self._indexes = [0]
        self._configurations: list[Configuration] = [((), ())]

    def apply(self, index: int, data: bytes) -> None:
        change = decode_conf_change(data)
        if not self._change(change.type, change.node_id, json.loads(change.context or b"{}")):
            return
        voters = tuple(sorted(self.urls.keys() - self.learners))
        self.changes += 1
        self._indexes.append(index)
        self._configurations.append((voters, tuple(sorted(self.learners))))

    def _change(self, kind: int, member_id: int, context: dict[str, object]) -> bool:
        """Apply a change. Return False if it is invalid in the current state."""
        known = member_id in self.urls
        if member_id == 0 or member_id in self.removed:
            return False
        if kind == REMOVE_NODE:
            if self.urls.keys() - self.learners == {member_id}:
                return False  # Raft needs a voter
            if known:
                del self.urls[member_id]
                self.learners.discard(member_id)
                self.removed.add(member_id)
            return known
        if context.get("isPromote"):
            fits = known and member_id in self.learners
            self.learners.discard(member_id)
            return fits
        urls = context["peerURLs"]
        assert isinstance(urls, list)
        taken = {url for other, theirs in self.urls.items() if other != member_id for url in theirs}
        if known != (kind == UPDATE_NODE) or taken & set(urls):
            return False
        if kind == ADD_LEARNER_NODE:
            if len(self.learners) >= self._max_learners:
                return False
            self.learners.add(member_id)
        self.urls[member_id] = urls
        return True

    def at(self, index: int) -> Configuration:
        """Return the voters and learners after the entry at `index`."""
        return self._configurations[bisect_right(self._indexes, index) - 1]

    def has(self, url: str) -> bool:
        """Return whether there is a member with this URL."""
        return any(url in urls for urls in self.urls.values())
