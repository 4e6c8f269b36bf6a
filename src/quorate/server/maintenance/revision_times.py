"""When revisions were written: the log does not say it, so a running member takes notes, a second apart.

A note is a time and the revision that was current then; there is none for seconds without a write. A full list loses
notes that are close together for their age, so that what is long ago is known less exactly, but never wrong by more
than a small share of that time. While a member does not know what is current it is not asked to take notes, and for
such times it does not answer.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from typing import Final

from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.read.reads import Reads
from quorate.server.shared.parts import ServerParts

APART_NS: Final = 1 * SECOND
NOTES_MAX: Final = 20_000
SHARE_MIN: Final = 8  # of NOTES_MAX parts of its age, by which a time may be wrong
GAP_NS: Final = 3 * SECOND  # without a look at what is current, after which it is not known


class RevisionTimes:
    """The notes, in ascending order."""

    def __init__(self, notes_max: int = NOTES_MAX) -> None:
        self._notes_max = notes_max
        self._times_ns: list[int] = []  # since 1970
        self._revisions: list[int] = []
        self._looked_ns = 0  # when the last revision was still current
        self._gaps: dict[int, int] = {}  # since when nothing was known, by the revision that was noted then

    def note(self, now_ns: int, revision: int) -> None:
        """Take a note of what is current, unless there is one of this second or of this revision."""
        times_ns, revisions = self._times_ns, self._revisions
        while times_ns and times_ns[-1] > now_ns:  # somebody has set the clock back
            times_ns.pop()
            self._gaps.pop(revisions.pop(), None)
        if not times_ns or revisions[-1] != revision:
            if not times_ns or now_ns - self._looked_ns > GAP_NS:
                self._gaps[revision] = self._looked_ns
            elif now_ns - times_ns[-1] < APART_NS:
                return
            times_ns.append(now_ns)
            revisions.append(revision)
            if len(times_ns) > self._notes_max:
                self._thin()
        self._looked_ns = now_ns

    def _thin(self) -> None:
        """Leave half of the notes at most, with the smallest share of their age between them that does."""
        share = SHARE_MIN
        while len(self._times_ns) > self._notes_max // 2:
            self._keep_apart(share)
            share *= 2

    def _keep_apart(self, share: int) -> None:
        """Drop notes between two that are no further apart than a share of their age, in parts of all notes."""
        times_ns, revisions = self._times_ns, self._revisions
        end = 1  # of those that stay
        for place in range(1, len(times_ns) - 1):
            age_ns = times_ns[-1] - times_ns[place]
            if times_ns[place + 1] - times_ns[end - 1] <= age_ns * share // self._notes_max:
                since_ns = self._gaps.pop(revisions[place], -1)
                if since_ns >= 0:
                    self._gaps[revisions[place + 1]] = since_ns
            else:
                times_ns[end] = times_ns[place]
                revisions[end] = revisions[place]
                end += 1
        del times_ns[end:-1]
        del revisions[end:-1]

    def at(self, time_ns: int) -> tuple[int, int]:
        """Return the last revision that was noted by a time, and when that was; zeros when that is not known."""
        place = bisect_right(self._times_ns, time_ns) - 1
        if place < 0:
            return 0, 0
        if place + 1 < len(self._revisions):
            known = time_ns <= self._gaps.get(self._revisions[place + 1], time_ns)
        else:
            known = time_ns <= self._looked_ns + GAP_NS
        return (self._revisions[place], self._times_ns[place]) if known else (0, 0)

    def of(self, revision: int) -> int:
        """Return when a revision was first seen; 0 when that is not known, or is still to come."""
        place = bisect_left(self._revisions, revision)
        if place == len(self._revisions) or self._revisions[place] in self._gaps:
            return 0
        return self._times_ns[place]


class RevisionNotes:
    """A member's notes, taken while its revision is the cluster's: who was cut off, stopped or restarted asks first."""

    def __init__(self, parts: ServerParts, raft: RaftLoop, reads: Reads) -> None:
        self.times = RevisionTimes()
        self._loop = parts.loop
        self._member_id = parts.member_id
        self._store = parts.store
        self._transport = parts.transport
        self._raft = raft
        self._reads = reads
        self._up_to_date = False
        self._asked: Callback | None = None  # the leader, whether it is

    def tick(self, late_ns: int) -> None:
        """Note what is current; the tick before was so long ago."""
        leader = self._raft.leader
        in_touch = leader != 0 and (leader == self._member_id or self._transport.active_since_ns(leader) != 0)
        if late_ns > SECOND or not in_touch:
            self._up_to_date = False
        if self._up_to_date:
            self.times.note(self._loop.time_ns(), self._store.current_rev)
        elif in_touch and self._asked is None and not self._raft.stopping:
            self._asked = self._caught_up
            self._reads.linearizable(self._asked)

    def _caught_up(self, error: RpcError | None) -> None:
        self._asked = None
        self._up_to_date = error is None

    def pause(self) -> None:
        """Take our revision for an old one until the leader says otherwise; nobody waits for its word."""
        self._up_to_date = False
        if self._asked is not None:
            self._raft.reads.withdraw(self._asked)
            self._asked = None
