"""Finds the open streams whose user may no longer read their keys. It has no clock and does no I/O.

The rule: for open streams, a revoked grant stays valid for GRACE_NS. When it expires, the streams of its user are
compared with the grants that are left. Tokens and passwords play no part, and neither does the delivery of events.

A gRPC proxy serves several users from one stream. It first opens a stream for each of them, and gives all of these the
same secret ID. They form a group, whose streams stay open while one of its users may read their keys. A client gains
nothing by sending such an ID, because only an accepted watch with a user's credentials adds that user to the group.
"""

from collections import deque
from collections.abc import Iterator
from typing import Final

from quorate.auth.ranges import KeyRange, RangeSet
from quorate.auth.store import AuthStore
from quorate.base.units import SECOND

GRACE_NS: Final = 8 * SECOND  # the manual promises more than 5 s, and less than 15 s until the stream has ended


class Group:
    """All streams of one user, or those with one ID of a proxy. Each stream has the ranges that it reads, by any ID."""

    def __init__(self, name: str | bytes) -> None:
        self.name = name
        self.users: dict[str, None] = {}
        self.streams: dict[object, dict[int, KeyRange]] = {}


class Revocations:
    """The streams that were opened by a user, and the grants that these users have lost recently."""

    def __init__(self, auth: AuthStore) -> None:
        self._auth = auth
        self._groups: dict[str | bytes, Group] = {}
        self._group_of: dict[object, Group] = {}  # by stream
        self._groups_of: dict[str, dict[Group, None]] = {}  # by user
        self._revoked: dict[str, deque[list[KeyRange]]] = {}  # by user, oldest first
        self._expiries: deque[tuple[int, str]] = deque()  # the time and user of each item in `_revoked`

    def add(self, stream: object, user: str, shared_id: bytes | None, range_id: int, keys: KeyRange) -> None:
        """Record that a stream reads a range with the permission of `user`."""
        name: str | bytes = shared_id or user
        group = self._groups.get(name)
        if group is None:
            group = self._groups[name] = Group(name)
        if user not in group.users:
            group.users[user] = None
            self._groups_of.setdefault(user, {})[group] = None
        self._group_of[stream] = group
        group.streams.setdefault(stream, {})[range_id] = keys

    def cancel(self, stream: object, range_id: int) -> None:
        """Forget one range of a stream, if it was recorded."""
        group = self._group_of.get(stream)
        if group is not None:
            group.streams[stream].pop(range_id, None)

    def close(self, stream: object) -> None:
        """Forget a stream, if it was recorded."""
        group = self._group_of.pop(stream, None)
        if group is None:
            return
        del group.streams[stream]
        if not group.streams:
            del self._groups[group.name]
            for user in list(group.users):
                self._leave(group, user)

    def _leave(self, group: Group, user: str) -> None:
        del group.users[user]
        del self._groups_of[user][group]
        if not self._groups_of[user]:
            del self._groups_of[user]

    def revoke(self, now_ns: int, user: str, grants: list[KeyRange]) -> None:
        """Record that a user has lost these read grants. It may still have them through another role."""
        if grants and user in self._groups_of:
            self._expire_later(now_ns, user, grants)

    def recheck(self, now_ns: int) -> None:
        """Check all streams after GRACE_NS, because revocations end nothing while authentication is disabled."""
        for user in self._groups_of:
            self._expire_later(now_ns, user, [])

    def _expire_later(self, now_ns: int, user: str, grants: list[KeyRange]) -> None:
        self._revoked.setdefault(user, deque()).append(grants)
        self._expiries.append((now_ns + GRACE_NS, user))

    def is_due(self, now_ns: int) -> bool:
        """Return whether `sweep` has work to do now."""
        return bool(self._expiries) and self._expiries[0][0] <= now_ns

    def is_pending(self) -> bool:
        """Return whether a later `sweep` has work to do."""
        return bool(self._expiries)

    def ranges(self, stream: object) -> dict[int, KeyRange]:
        """Return the ranges of a stream by ID. The result follows later changes, and must not be changed."""
        group = self._group_of.get(stream)
        return {} if group is None else group.streams[stream]

    def readable(self, user: str) -> Readable:
        """Return what the open streams of a user may read."""
        return Readable(self._auth, user, self._revoked)

    def sweep(self, now_ns: int) -> Iterator[object]:
        """Expire grants, and yield each stream that has a denied range. The caller must `cancel` that, or `close` it.

        Yields None after each small unit of work. The other methods may be called at every yield.
        """
        users: dict[str, None] = {}
        while self.is_due(now_ns):
            user = self._expiries.popleft()[1]
            users[user] = None
            self._revoked[user].popleft()
            if not self._revoked[user]:
                del self._revoked[user]
            yield None
        while users:
            user = users.popitem()[0]
            readable = self.readable(user)
            for group in list(self._groups_of.get(user, {})):
                for stream in list(group.streams):
                    ranges = group.streams.get(stream, {})
                    yield None
                    for range_id in list(ranges):
                        if stream not in group.streams or user not in group.users:
                            break
                        if range_id not in ranges or readable.covers(ranges[range_id]):
                            yield None
                        elif len(group.users) > 1:
                            self._leave(group, user)
                            users[next(iter(group.users))] = None  # this user may have joined with other keys
                        else:
                            yield stream


class Readable:
    """What a user may read with its grants and those in `revoked`. It follows changes during a sweep."""

    def __init__(self, auth: AuthStore, user: str, revoked: dict[str, deque[list[KeyRange]]]) -> None:
        self._auth = auth
        self._user = user
        self._revoked = revoked
        self._ranges = RangeSet([])
        self._revision = 0

    def covers(self, keys: KeyRange) -> bool:
        if not self._auth.enabled or self._ranges.covers(keys[0], keys[1]):
            return True
        if self._revision != self._auth.revision:
            grants = set(self._auth.read_grants(self._user))
            for revoked in self._revoked.get(self._user, deque()):
                grants.update(revoked)
            self._ranges, self._revision = RangeSet(grants), self._auth.revision
        return self._ranges.covers(keys[0], keys[1])
