"""Maps revisions to the times at which they were written.

The Raft log has no timestamps, so a running member samples its current revision once per second. A sample ("note") is a
time and a revision; seconds without a write have none. When the list is full, samples that are close together relative
to their age are dropped. Old times are therefore less exact, but their error stays a small fraction of their age. A
member takes no samples while it may be out of date, and reports such periods as unknown.
"""

from bisect import bisect_left, bisect_right
from typing import Final

from quorate.base.units import SECOND
from quorate.errors import RpcError
from quorate.interfaces import Callback
from quorate.server.consensus.raft_loop import RaftLoop
from quorate.server.read.reads import Reads
from quorate.server.shared.components import ServerComponents

APART_NS: Final = 1 * SECOND
NOTES_MAX: Final = 20_000
SHARE_MIN: Final = 8  # the smallest tolerated error of a time, in units of its age / NOTES_MAX
GAP_NS: Final = 3 * SECOND  # a longer interval between two observations is an unknown period


class RevisionTimes:
    """The samples, in ascending order."""

    def __init__(self, notes_max: int = NOTES_MAX) -> None:
        self._notes_max = notes_max
        self.clear()

    def clear(self) -> None:
        self._times_ns: list[int] = []  # since 1970
        self._revisions: list[int] = []
        self._looked_ns = 0  # when the current revision was last observed
        self._gaps: dict[int, int] = {}  # the start of each unknown period, by the first revision sampled after it

    def note(self, now_ns: int, revision: int) -> None:
        """Add a sample, unless there already is one for this second or this revision."""
        times_ns, revisions = self._times_ns, self._revisions
        while times_ns and times_ns[-1] > now_ns:  # the clock was set back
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
        """Drop at least half of the samples, using the smallest tolerance that achieves this."""
        share = SHARE_MIN
        while len(self._times_ns) > self._notes_max // 2:
            self._keep_apart(share)
            share *= 2

    def _keep_apart(self, share: int) -> None:
        """Drop each sample whose neighbors are at most its age * `share` / `notes_max` apart."""
        times_ns, revisions = self._times_ns, self._revisions
        end = 1  # the number of samples kept so far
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
        """Return the last revision sampled by `time_ns` and the time of that sample, or zeros if unknown."""
        place = bisect_right(self._times_ns, time_ns) - 1
        if place < 0:
            return 0, 0
        if place + 1 < len(self._revisions):
            known = time_ns <= self._gaps.get(self._revisions[place + 1], time_ns)
        else:
            known = time_ns <= self._looked_ns + GAP_NS
        return (self._revisions[place], self._times_ns[place]) if known else (0, 0)

    def of(self, revision: int) -> int:
        """Return when a revision was first observed, or 0 if that is unknown or in the future."""
        place = bisect_left(self._revisions, revision)
        if place == len(self._revisions) or self._revisions[place] in self._gaps:
            return 0
        return self._times_ns[place]


class RevisionNotes:
    """Samples revisions while the member is up to date. A read index confirms that after any interruption."""

    def __init__(self, components: ServerComponents, raft: RaftLoop, reads: Reads) -> None:
        self.times = RevisionTimes()
        self.part = components.loop.supervisor.part("diagnostics", self.times.clear, self.pause)
        self._loop = components.loop
        self._member_id = components.member_id
        self._store = components.store
        self._transport = components.transport
        self._raft = raft
        self._state = components.state
        self._reads = reads
        self._up_to_date = False
        self._asked: Callback | None = None  # the callback of the read index in flight

    def tick(self, late_ns: int) -> None:
        """Sample the current revision. `late_ns` is the time since the previous tick."""
        leader = self._raft.leader
        connected = leader != 0 and (leader == self._member_id or self._transport.active_since_ns(leader) != 0)
        if late_ns > SECOND or not connected:
            self._up_to_date = False
        if self._up_to_date:
            self.times.note(self._loop.time_ns(), self._store.current_rev)
        elif connected and self._asked is None and not self._state.is_stopping():
            self._asked = self._caught_up
            self._reads.linearizable(self._asked)

    def _caught_up(self, error: RpcError | None) -> None:
        self._asked = None
        self._up_to_date = error is None

    def pause(self) -> None:
        """Stop sampling until a new read index succeeds, and cancel the one in flight."""
        self._up_to_date = False
        if self._asked is not None:
            self._raft.reads.withdraw(self._asked)
            self._asked = None
