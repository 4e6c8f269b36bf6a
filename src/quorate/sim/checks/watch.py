"""Check that each watcher receives exactly the events of its range: in order, once, and in complete revisions.

The log determines what each watcher should receive from its first revision on. What it received must be a prefix of
that (ordered, unique, atomic, reliable, filtered). The header of an event response or progress notification must not
name a revision with undelivered events (bookmarkable). A watcher whose stream is open at the end must have received
everything. A resumed watch starts after the last header and is checked as a watcher of its own (resumable). The
previous value may be missing only if it had been compacted.
"""

from itertools import groupby

from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.rpc_pb2 import WatchCreateRequest
from quorate.sim.auth_model import within
from quorate.sim.history import ClientRecords, Received, Watched
from quorate.sim.model import Model
from quorate.sim.workload.watchers import Stream


def check_watches(model: Model, history: ClientRecords, streams: list[Stream], members: list[str]) -> list[str]:
    """Return the problems found. Watches on removed members need not have received every event."""
    problems = []
    for watched in history.watches:
        replay = _Replay(model, watched)
        problem = replay.run() or (replay.rest() if watched.node in members else "")
        if problem:
            problems.append(f"{problem}: {watched!r}")
    for stream in streams:
        if stream.node.name in members and not stream.over and not stream.rpc.broken and stream.waiting():
            problems.append(f"a watch of {stream.client.name}@{stream.node.name} was never created")
    return problems


class _Replay:
    """Compares one watcher's responses with the log."""

    def __init__(self, model: Model, watched: Watched) -> None:
        self.model = model
        self.watched = watched
        self.next = 0  # place in `expected`
        self.expected = self._expected() if watched.start_rev else []

    def _expected(self) -> list[tuple[int, list[Event]]]:
        request = self.watched.request
        found = []
        for rev in range(max(2, self.watched.start_rev), self.model.rev + 1):
            events = [event for event in self.model.events[rev] if wanted(request, event)]
            if events:
                found.append((rev, events))
        return found

    def run(self) -> str:
        for received in self.watched.received:
            problem = self._events(received) if received.events else self._announced(received)
            if problem:
                return problem
        return self._ending()

    def _events(self, received: Received) -> str:
        for rev, events in groupby(received.events, lambda event: event.kv.mod_revision):
            if self.next >= len(self.expected):
                return f"events at {rev} after the last expected event"
            due, wanted_events = self.expected[self.next]
            if rev != due:
                return f"events at {rev} instead of {due}"
            self.next += 1
            problem = self._compare(rev, [*events], wanted_events, received.when_ns)
            if problem:
                return problem
        last = received.events[-1].kv.mod_revision
        if received.rev < last:
            return f"header revision {received.rev} is lower than its events at {last}"
        if self.next < len(self.expected) and self.expected[self.next][0] <= received.rev:
            return f"header revision {received.rev} was sent before the events at {self.expected[self.next][0]}"
        return ""

    def _compare(self, rev: int, events: list[Event], expected: list[Event], when_ns: int) -> str:
        if len(events) != len(expected):
            return f"{len(events)} events at {rev}, should be {len(expected)}"
        if self.model.by_rev[rev].when_ns > when_ns:
            return f"events at {rev} before they happened"
        for event, other in zip(events, expected, strict=True):
            if event.type != other.type or event.kv != other.kv:
                return f"event {_line(event)}, should be {_line(other)}"
            problem = self._compare_previous(event, other, rev, when_ns)
            if problem:
                return problem
        return ""

    def _compare_previous(self, event: Event, other: Event, rev: int, when_ns: int) -> str:
        if not event.HasField("prev_kv"):
            if not self.watched.request.prev_kv or not other.HasField("prev_kv"):
                return ""
            gone = any(compacted >= rev - 1 and at_ns <= when_ns for compacted, at_ns in self.model.compactions)
            return "" if gone else f"no previous value at {rev}"
        if not self.watched.request.prev_kv:
            return f"a previous value at {rev} that was not requested"
        expected = other.prev_kv if other.HasField("prev_kv") else KeyValue()
        return "" if event.prev_kv == expected else f"the previous value at {rev} should be {expected}"

    def _announced(self, received: Received) -> str:
        if self.next < len(self.expected) and self.expected[self.next][0] <= received.rev:
            return f"progress notification {received.rev} was sent before the events at {self.expected[self.next][0]}"
        if self.next and received.rev < self.expected[self.next - 1][0]:
            return (
                f"progress notification {received.rev} was sent after the events at {self.expected[self.next - 1][0]}"
            )
        if received.rev < self.watched.request.start_revision:
            return f"progress notification {received.rev} was sent before the watch's start revision"
        return ""

    def _ending(self) -> str:
        watched = self.watched
        if watched.compacted:
            times = [at_ns for rev, at_ns in self.model.compactions if rev == watched.compacted]
            if not times or times[0] > watched.compacted_ns:
                return f"canceled by a compaction at {watched.compacted} that had not happened"
            if watched.compacted <= watched.start_rev:
                return f"canceled by a compaction at {watched.compacted}, which is not after its start revision"
        return ""

    def rest(self) -> str:
        """Return a problem if the watcher is still open and lacks events at the end of the run, or else ""."""
        if self.watched.alive and self.next < len(self.expected):
            return f"never received the events from revision {self.expected[self.next][0]} on"
        return ""


def wanted(request: WatchCreateRequest, event: Event) -> bool:
    """Return whether an event is in a watcher's range and passes its filters."""
    if not within(event.kv.key, request.key, request.range_end):
        return False
    dropped = WatchCreateRequest.NOPUT if event.type == Event.PUT else WatchCreateRequest.NODELETE
    return dropped not in request.filters


def _line(event: Event) -> str:
    return " ".join(str(event).split())
