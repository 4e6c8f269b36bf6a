"""Decides when open streams are compared with their user's grants, and with which. It has no clock and does no I/O.

A stream gets no events that its user may not read. But it stays open for GRACE_NS after a revocation, in case the
permission returns. For this decision only, a revoked grant is valid until then.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from quorate.auth.ranges import FROM_KEY, KeyRange, RangeSet
from quorate.auth.store import AuthStore
from quorate.base.units import SECOND

GRACE_NS: Final = 8 * SECOND  # the manual promises more than 5 s, and less than 15 s until the stream has ended


class Revocations:
    """The open streams by user, and the grants that these users have lost recently. "" stands for no user."""

    def __init__(self, auth: AuthStore) -> None:
        self._auth = auth
        self._streams: dict[str, dict[object, None]] = {}  # by user
        self._revoked: dict[str, deque[list[KeyRange]]] = {}  # by user, oldest first
        self._expiries: deque[tuple[int, str]] = deque()  # the time and user of each item in `_revoked`
        self._due: dict[str, None] = {}  # the users whose streams the next sweep yields

    def add(self, stream: object, user: str) -> None:
        """Record that a stream reads with the permissions of `user`."""
        self._streams.setdefault(user, {})[stream] = None

    def remove(self, stream: object, user: str) -> None:
        """Forget a stream, if it was recorded for this user."""
        streams = self._streams.get(user)
        if streams is not None:
            streams.pop(stream, None)
            if not streams:
                del self._streams[user]

    def streams(self, user: str) -> list[object]:
        return list(self._streams.get(user, {}))

    def revoke(self, now_ns: int, user: str, grants: list[KeyRange]) -> None:
        """Record that a user has lost these read grants. It may still have them through another role."""
        if grants and user in self._streams:
            self._revoked.setdefault(user, deque()).append(grants)
            self._expiries.append((now_ns + GRACE_NS, user))

    def revoke_all(self, now_ns: int) -> None:
        """Record that authentication was enabled. Until then, every stream could read every key."""
        for user in self._streams:
            self.revoke(now_ns, user, [(FROM_KEY, FROM_KEY)])

    def recheck(self, user: str) -> None:
        """Make the next sweep yield the streams of a user."""
        if user in self._streams:
            self._due[user] = None

    def is_due(self, now_ns: int) -> bool:
        """Return whether `sweep` has work to do now."""
        return bool(self._due) or self._has_expired(now_ns)

    def _has_expired(self, now_ns: int) -> bool:
        return bool(self._expiries) and self._expiries[0][0] <= now_ns

    def is_pending(self) -> bool:
        """Return whether a later `sweep` has work to do."""
        return bool(self._due or self._expiries)

    def sweep(self, now_ns: int) -> Iterator[tuple[object, Readable] | None]:
        """Expire grants, and yield each stream to be checked, with the keys for which it may stay open.

        Yields None after each other unit of work. The other methods may be called at every yield.
        """
        while self._has_expired(now_ns):
            user = self._expiries.popleft()[1]
            self._due[user] = None
            self._revoked[user].popleft()
            if not self._revoked[user]:
                del self._revoked[user]
            yield None
        users, self._due = self._due, {}
        for user in users:
            readable = Readable(self._auth, user, self._revoked)
            for stream in self.streams(user):
                yield (stream, readable) if stream in self._streams.get(user, {}) else None


class Readable:
    """What a user may read with its grants and those in `revoked`. It follows changes during a sweep."""

    def __init__(self, auth: AuthStore, user: str, revoked: dict[str, deque[list[KeyRange]]]) -> None:
        self._auth = auth
        self._user = user
        self._revoked = revoked
        self._ranges = RangeSet([])
        self._version = (0, 0)  # the auth revision and the number of revocations from which `_ranges` was built

    def covers(self, keys: KeyRange) -> bool:
        if not self._auth.enabled or self._ranges.covers(keys[0], keys[1]):
            return True
        recent = self._revoked.get(self._user, deque())
        version = (self._auth.revision, len(recent))  # enabling authentication does not change the revision
        if self._version != version:
            grants = set(self._auth.read_grants(self._user))
            for revoked in recent:
                grants.update(revoked)
            self._ranges, self._version = RangeSet(grants), version
        return self._ranges.covers(keys[0], keys[1])
