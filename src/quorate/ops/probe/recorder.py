"""Record a cluster over time: sample all members every few seconds, and keep the samples for up to an hour.

    async with Recorder(access) as recorder:
        moment = await recorder.next()
        moment = await recorder.next(moment)
        latencies = recorder.series("request_p99_s", moment.members[0].endpoint)

Each member is sampled independently, with at most one sample in flight, so a hung member does not delay the others. The
recorder follows changes of the member list. A moment holds no keys or values, so an hour of five members takes a few
megabytes regardless of the size of the database.

Reading /metrics is most of the cost. So while the recorder is `unwatched`, it first asks only for the members' status.
If none has changed since the last two samples, it repeats the previous moment, at most REPEATS_MAX times in a row.
"""

import asyncio
import time
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from quorate.ops.probe.access import Access, find_endpoints
from quorate.ops.probe.metrics import Growth
from quorate.ops.probe.quorum import find_down, has_started, quorum_lost, spare_voters
from quorate.ops.probe.sampler import Reading, Sampler
from quorate.ops.probe.serving import NOT_VOTING
from quorate.proto import rpc_pb2 as pb

INTERVAL_S = 5.0
KEPT_S = 3600.0
MOMENTS_MAX = 1800  # with a short interval, this limits the history to less than KEPT_S
SOON_S = 1.0  # the longest delay before the second sample, because rates need two, and while a member is loading
MAX_WAIT_S = 1.0  # how long a moment waits for slow members
ELECTIONS_MAX = 1000
REPEATS_MAX = 3  # leaves one sample for each point of the console's charts when they cover an hour


@dataclass(frozen=True)
class Moment:
    """The samples of all members at one time, sorted by name."""

    at: float  # Unix time
    members: tuple[Reading, ...]

    @property
    def loading(self) -> bool:
        """Whether the first sample of any member is still in flight."""
        return any(each.loading for each in self.members)

    @property
    def term(self) -> int:
        """The highest term that any member reports."""
        return max([each.term for each in self.members], default=0)

    @property
    def leader(self) -> Reading | None:
        """The leader of the highest term; None if there is none or it was not sampled."""
        return next((each for each in self.members if each.id == self._leader_id > 0), None)

    @property
    def leader_name(self) -> str:
        """The leader's name, or its ID if only learners or proxies respond; "" if there is no leader."""
        known = self.leader.name if self.leader else ""
        return known or (f"{self._leader_id:x}" if self._leader_id else "")

    @property
    def _leader_id(self) -> int:
        # A learner never campaigns, so it keeps naming a leader that is gone.
        asked = [each for each in self.voters if not each.error] or list(self.members)
        return max([each.leader for each in asked if each.term == self.term], default=0)

    @property
    def voters(self) -> list[Reading]:
        """The voters; empty if the member list is unknown."""
        return [each for each in self.members if each.id and not each.learner and not each.proxy]

    @property
    def margin(self) -> int | None:
        """How many more voters can fail before quorum is lost; negative if it is lost; None if the voters are unknown.

        Three kinds of running member count as failed: one without a leader (partitioned), one whose linearizable read
        fails while it succeeds on another member (stalled disk), and one whose state excludes it from Raft.
        """
        asked = [each for each in self.members if not each.error and not each.learner]
        has_quorum = any(each.read_s is not None for each in asked) if asked else None
        stuck = [each for each in asked if has_quorum and each.read_s is None]
        voting = [each for each in self.voters if each.state not in NOT_VOTING]
        running = sum(not each.down if each.error else each.leader > 0 and each not in stuck for each in voting)
        return spare_voters(len(self.voters), running, has_quorum) if self.voters else None

    @property
    def quorum_lost(self) -> str:
        """The text "quorum lost: 1 of 3 members up" or the like, or ""; see `quorum.quorum_lost`."""
        return quorum_lost(len(self.voters), sum(not each.down for each in self.voters), self.margin)

    def lag(self, member: Reading) -> int:
        """Return how many entries the member's applied index is behind the highest one."""
        return max([each.applied for each in self.members]) - member.applied


@dataclass(frozen=True)
class Election:
    """A new leader, or the same leader in a new term."""

    at: float  # Unix time at which it was first seen
    term: int
    leader: str  # its name


class Recorder:
    """Samples a cluster and keeps the history. It runs during its `async with` block, in one event loop."""

    def __init__(self, access: Access, *, interval_s: float = INTERVAL_S, kept_s: float = KEPT_S) -> None:
        self.interval_s = interval_s
        self.unwatched = False  # set by the owner while nobody looks at the latest moment
        self.moments: deque[Moment] = deque(maxlen=min(max(int(kept_s / interval_s), 1), MOMENTS_MAX))
        self.elections: deque[Election] = deque(maxlen=ELECTIONS_MAX)
        self._access = access
        self._samplers = [Sampler(access, endpoint) for endpoint in access.endpoints]
        self._listed: list[pb.Member] = []
        self._endpoints: dict[int, str] = {}  # the endpoint of each listed member, by ID
        self._term = 0  # the last term that had a leader
        self._recorded = asyncio.Event()  # replaced for each moment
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
        """Return the latest moment, waiting until it is not `after`. Raises the exception that stopped the recorder."""
        while not self.moments or self.moments[-1] is after:
            if self._task is not None and self._task.done():
                self._task.result()
            await self._recorded.wait()
        return self.moments[-1]

    def clusters(self) -> dict[str, int]:
        """Return the cluster ID at each endpoint where a voter responds, or 0 where the user is denied."""
        found = {each.endpoint: each.cluster for each in self._samplers if not each.is_silent()}
        return {endpoint: cluster for endpoint, cluster in found.items() if cluster is not None}

    def include(self, endpoints: Iterable[str]) -> None:
        """Also sample these endpoints, unless the member list is known."""
        known = {each.endpoint for each in self._samplers}
        if not self._listed:
            self._samplers += [Sampler(self._access, each) for each in endpoints if each not in known]

    def series(self, name: str, endpoint: str) -> list[tuple[float, float | None]]:
        """Return one field of a member's `Reading` over time, with None where the value is missing."""
        found: list[tuple[float, float | None]] = []
        for moment in self.moments:
            reading = next((each for each in moment.members if each.endpoint == endpoint and not each.error), None)
            found.append((moment.at, getattr(reading, name, None)))
        return found

    def growth(self, endpoint: str) -> Growth | None:
        """Return the growth of a member's database, or None if there are too few samples.

        The samples are split into thirds. Their peaks are compared, because compaction makes the size go up and down.
        The smaller of the two increases is used, so that a one-time bulk load does not count as a trend.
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
        first = True
        repeats_left = 0
        while True:
            begun_s = loop.time()
            if repeats_left and await self._may_repeat():
                repeats_left -= 1
                self.moments.append(replace(self.moments[-1], at=time.time()))
            else:
                await self._ask(self._samplers)
                known = [*self._samplers]
                await self._follow_list()
                await self._ask([each for each in self._samplers if each not in known])
                self._record()
                repeats_left = REPEATS_MAX if all(each.steady for each in self._samplers) else 0
            self._recorded.set()
            self._recorded = asyncio.Event()
            pause_s = min(self.interval_s, SOON_S) if first or self.moments[-1].loading else self.interval_s
            first = False
            await asyncio.sleep(max(begun_s + pause_s - loop.time(), 0))

    async def _may_repeat(self) -> bool:
        return self.unwatched and all(await asyncio.gather(*[each.is_unchanged() for each in self._samplers]))

    async def _ask(self, samplers: list[Sampler]) -> None:
        """Sample the members, and stop waiting for slow ones after MAX_WAIT_S."""
        if samplers:
            await asyncio.wait([each.ask() for each in samplers], timeout=MAX_WAIT_S)

    async def _follow_list(self) -> None:
        """Update the samplers to match the current member list."""
        answering = [each for each in self._samplers if each.answered_by]
        listing = [each for each in answering if each.members]
        if not listing:
            return
        listed = max(listing, key=lambda each: each.latest().applied).members
        if listed != self._listed or any(each.answered_by != each.member.ID for each in answering):
            reached = {each.answered_by: each.endpoint for each in sorted(answering, key=_is_expected_member)}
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
        samples = [(each, each.latest()) for each in sorted(self._samplers, key=_is_expected_member)]
        answers = {reading.id: reading for _, reading in samples if not reading.error}
        latest = [(each, _of_member(each.member, reading, answers)) for each, reading in samples]
        peers = [each.peers for each, reading in samples if not reading.error and each.peers is not None]
        # If a different member responds at the endpoint, only peer connections can show that this one is down.
        failed = {each: reading for each, reading in latest if reading.error and not reading.loading}
        silent = {reading.id: each.hung for each, reading in failed.items() if peers or not each.answered_by}
        has_quorum = any(reading.read_s is not None for _, reading in latest if not reading.error)
        down = find_down(silent, peers, self._listed, has_quorum)
        known = [
            replace(reading, down=each in failed and reading.id in down and not each.metrics_only)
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


def _is_expected_member(sampler: Sampler) -> bool:
    """Return whether the expected member responded. As a sort key, this lets that sample override a chance one."""
    return sampler.answered_by == sampler.member.ID


def _of_member(member: pb.Member, reading: Reading, answers: Mapping[int, Reading]) -> Reading:
    """Return a listed member's sample from whichever endpoint reached it. Its own may have led to another member.

    `reading` is the sample from the member's own endpoint. `answers` has all successful samples by member ID.
    """
    if member.ID in answers:
        reading = answers[member.ID]
    elif member.ID and not reading.error:
        reading = Reading(reading.endpoint, f"a different member ({reading.id:x}) responds at this endpoint")
    learner = reading.learner or member.isLearner
    return replace(reading, id=reading.id or member.ID, name=member.name, learner=learner)


def _unlisted(member: pb.Member, peers: list[set[str]]) -> Reading:
    """Return a placeholder for a member that cannot be sampled because it has no client URL."""
    runs = has_started(member, peers)
    error = "its client URLs are not listed" if runs else "has never started"
    return Reading("", error, down=not runs, id=member.ID, name=member.name, learner=member.isLearner)
