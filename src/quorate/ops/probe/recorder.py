"""A cluster over time: all members are asked every few seconds, and what they said is kept for an hour at most.

    async with Recorder(access) as recorder:
        moment = await recorder.next()
        moment = await recorder.next(moment)
        latencies = recorder.series("request_p99_s", moment.members[0].endpoint)

Each member is asked by itself, and again only once it has answered: one that hangs is shown as such and holds up
nobody. Who belongs to the cluster, the members say. A moment has numbers only, so an hour of five members takes a few
megabytes, whatever the cluster holds.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, replace

from quorate.ops.probe.access import Access, find_endpoints
from quorate.ops.probe.metrics import Growth
from quorate.ops.probe.quorum import find_down, has_started, spare_voters
from quorate.ops.probe.sampler import Reading, Sampler
from quorate.proto import rpc_pb2 as pb

INTERVAL_S = 5.0
KEPT_S = 3600.0
MOMENTS_MAX = 1800  # kept for less time where they are many
SOON_S = 1.0  # the second look comes no later: only two tell what happens in between
PATIENCE_S = 1.0  # what a moment waits for its members
ELECTIONS_MAX = 1000


@dataclass(frozen=True)
class Moment:
    """All members at one time, by name."""

    at: float  # seconds since 1970
    members: tuple[Reading, ...]

    @property
    def term(self) -> int:
        """The latest term that a member knows."""
        return max([each.term for each in self.members], default=0)

    @property
    def leader(self) -> Reading | None:
        """The leader of the latest term; None while there is none, or none that is known here."""
        return next((each for each in self.members if each.id == self._leader_id > 0), None)

    @property
    def leader_name(self) -> str:
        """The leader's name, or its id where nobody tells more, as learners and proxies; "" while there is none."""
        known = self.leader.name if self.leader else ""
        return known or (f"{self._leader_id:x}" if self._leader_id else "")

    @property
    def _leader_id(self) -> int:
        return max([each.leader for each in self.members if each.term == self.term], default=0)

    @property
    def voters(self) -> list[Reading]:
        """Who has a vote; nobody while nobody tells."""
        return [each for each in self.members if each.id and not each.learner and not each.proxy]

    @property
    def margin(self) -> int | None:
        """How many more voting members may fail before nothing can be written; negative when that has happened.

        None while nobody tells who has a vote. Who answers and knows no leader is cut off from the others, and who gets
        no read done while others do has a disk that hangs.
        """
        asked = [each for each in self.members if not each.error and not each.learner]
        has_quorum = any(each.read_s is not None for each in asked) if asked else None
        stuck = [each for each in asked if has_quorum and each.read_s is None]
        running = sum(not each.down if each.error else each.leader > 0 and each not in stuck for each in self.voters)
        return spare_voters(len(self.voters), running, has_quorum) if self.voters else None

    def lag(self, member: Reading) -> int:
        """Return how many entries of the log others have executed and this member has not."""
        return max([each.applied for each in self.members]) - member.applied


@dataclass(frozen=True)
class Election:
    """Another leader than before, or the same one in a new term."""

    at: float  # seconds since 1970, when it was first seen
    term: int
    leader: str  # its name


class Recorder:
    """Asks and keeps. It works for the length of its `with` block, in one event loop."""

    def __init__(self, access: Access, *, interval_s: float = INTERVAL_S, kept_s: float = KEPT_S) -> None:
        self.interval_s = interval_s
        self.moments: deque[Moment] = deque(maxlen=min(max(int(kept_s / interval_s), 1), MOMENTS_MAX))
        self.elections: deque[Election] = deque(maxlen=ELECTIONS_MAX)
        self._access = access
        self._samplers = [Sampler(access, endpoint) for endpoint in access.endpoints]
        self._listed: list[pb.Member] = []
        self._endpoints: dict[int, str] = {}  # by which to ask the listed members
        self._term = 0  # the last one that had a leader
        self._recorded = asyncio.Event()  # another one for each moment
        self._task: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Recorder:
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(lambda _: self._recorded.set())
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._task is not None, "entered first"
        self._task.cancel()
        await asyncio.wait({self._task})
        await asyncio.gather(*[each.close() for each in self._samplers])

    async def next(self, after: Moment | None = None) -> Moment:
        """Return the latest moment, once there is another one than `after`. Raises what has ended the recorder."""
        while not self.moments or self.moments[-1] is after:
            if self._task is not None and self._task.done():
                self._task.result()
            await self._recorded.wait()
        return self.moments[-1]

    def series(self, name: str, endpoint: str) -> list[tuple[float, float | None]]:
        """Return one number of a member (a field of Reading) over time; None while it was silent or did not tell."""
        found: list[tuple[float, float | None]] = []
        for moment in self.moments:
            reading = next((each for each in moment.members if each.endpoint == endpoint and not each.error), None)
            found.append((moment.at, getattr(reading, name, None)))
        return found

    def growth(self, endpoint: str) -> Growth | None:
        """Return how a member's database grows, None as long as nobody can say.

        It is judged by its highest points, for compactions let it go up and down, and by the slower half of the time:
        what was loaded at once does not go on.
        """
        sizes = [(at, size) for at, size in self.series("in_use", endpoint) if size]
        third = len(sizes) // 3
        if not third:
            return None
        parts = sizes[:third], sizes[third:-third], sizes[-third:]
        first, middle, last = [max(size for _, size in part) for part in parts]
        return Growth(2 * int(min(middle - first, last - middle)), parts[2][0][0] - parts[0][0][0])

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        pause_s = min(self.interval_s, SOON_S)
        while True:
            begun_s = loop.time()
            await self._ask(self._samplers)
            known = [*self._samplers]
            await self._follow_list()
            await self._ask([each for each in self._samplers if each not in known])
            self._record()
            self._recorded.set()
            self._recorded = asyncio.Event()
            await asyncio.sleep(max(begun_s + pause_s - loop.time(), 0))
            pause_s = self.interval_s

    async def _ask(self, samplers: list[Sampler]) -> None:
        """Ask members; go on without those that take too long."""
        if samplers:
            await asyncio.wait([each.ask() for each in samplers], timeout=PATIENCE_S)

    async def _follow_list(self) -> None:
        """Ask whom the members list from now on."""
        answering = [each for each in self._samplers if each.answered_by]
        telling = [each for each in answering if each.members]
        if not telling:
            return
        listed = max(telling, key=lambda each: each.latest().applied).members
        if listed != self._listed or any(each.answered_by != each.member.ID for each in answering):
            reached = {each.answered_by: each.endpoint for each in sorted(answering, key=_is_at_home)}
            self._listed, self._endpoints = listed, await find_endpoints(self._access, listed, reached)
        left, self._samplers = self._samplers, []
        for member in listed:
            if endpoint := self._endpoints.get(member.ID):
                known = next((each for each in left if each.endpoint == endpoint), None)
                if known is not None:
                    left.remove(known)
                self._samplers.append(known or Sampler(self._access, endpoint))
                self._samplers[-1].member = member
        await asyncio.gather(*[each.close() for each in left])

    def _record(self) -> None:
        told = [(each, each.latest()) for each in sorted(self._samplers, key=_is_at_home)]
        answers = {reading.id: reading for _, reading in told if not reading.error}
        latest = [(each, _of_member(each.member, reading, answers)) for each, reading in told]
        peers = [each.peers for each, reading in told if not reading.error and each.peers is not None]
        # Where another one answers, only the others' word counts.
        silent = {
            reading.id: each.hung for each, reading in latest if reading.error and (peers or not each.answered_by)
        }
        has_quorum = any(reading.read_s is not None for _, reading in latest if not reading.error)
        down = find_down(silent, peers, self._listed, has_quorum)
        known = [
            replace(reading, down=bool(reading.error) and reading.id in down and not each.is_closed)
            for each, reading in latest
        ]
        readings = [*known, *[_unlisted(each, peers) for each in self._listed if each.ID not in self._endpoints]]
        moment = Moment(
            time.time(), tuple(sorted(readings, key=lambda each: (not each.name, each.name, each.endpoint)))
        )
        self.moments.append(moment)
        leader = moment.leader
        if leader is not None and moment.term > self._term:
            if self._term:
                self.elections.append(Election(moment.at, moment.term, leader.name))
            self._term = moment.term


def _is_at_home(sampler: Sampler) -> bool:
    """Tell whether the member answers that was looked for: it comes last, to overrule where it was met by chance."""
    return sampler.answered_by == sampler.member.ID


def _of_member(member: pb.Member, reading: Reading, answers: Mapping[int, Reading]) -> Reading:
    """Return what a listed member has said, wherever it was reached: behind its address there may be another one.

    `reading` is what was said there, and `answers` what everybody has said, by id.
    """
    if member.ID in answers:
        reading = answers[member.ID]
    elif member.ID and not reading.error:
        reading = Reading(reading.endpoint, f"another member answers there: {reading.id:x}")
    learner = reading.learner or member.isLearner
    return replace(reading, id=reading.id or member.ID, name=member.name, learner=learner)


def _unlisted(member: pb.Member, peers: list[set[str]]) -> Reading:
    """Return what there is to say of a member that cannot be asked, for it has no client URL."""
    runs = has_started(member, peers)
    error = "its client URLs are not listed" if runs else "has never started"
    return Reading("", error, down=not runs, id=member.ID, name=member.name, learner=member.isLearner)
