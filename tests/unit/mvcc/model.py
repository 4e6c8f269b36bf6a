"""A reference model of the store. It keeps a list of all changes, and scans that list for every lookup."""

from typing import NamedTuple

from tests.unit.mvcc.fakes import Fields, ParsedEvent


class Event(NamedTuple):
    main: int
    sub: int
    key: bytes
    fields: Fields | None  # None if the key was deleted


class RefusedError(Exception):
    """Raised for a request that etcd would reject. The message says whether the revision is "future" or "compacted"."""


def in_range(key: bytes, start: bytes, end: bytes) -> bool:
    if end == b"":
        return key == start
    if end == b"\x00":
        return key >= start
    return start <= key < end


class Model:
    def __init__(self) -> None:
        self.log: list[Event] = []
        self.rev = 1
        self.compact_rev = -1
        self.sub = 0  # next sub-revision of the current transaction
        self.leases: dict[bytes, int] = {}
        self._watch_events: list[ParsedEvent] = []  # caches the entries of `self.log`, converted to watch events

    def get(self, key: bytes, rev: int) -> Fields | None:
        return next((event.fields for event in reversed(self.log) if event.key == key and event.main <= rev), None)

    def state(self, rev: int) -> dict[bytes, Fields]:
        state: dict[bytes, Fields] = {}
        for event in self.log:
            if event.main <= rev:
                if event.fields is None:
                    state.pop(event.key)
                else:
                    state[event.key] = event.fields
        return dict(sorted(state.items()))

    def now(self) -> int:
        return self.rev + (self.sub > 0)

    def range(self, key: bytes, end: bytes, rev: int, limit: int) -> tuple[list[Fields], int, int]:
        if rev > self.now():
            raise RefusedError("future")
        if rev <= 0:
            rev = self.now()
        if rev < self.compact_rev:
            raise RefusedError("compacted")
        found = [fields for name, fields in self.state(rev).items() if in_range(name, key, end)]
        return (found[:limit] if limit > 0 else found), len(found), self.now()

    def put(self, key: bytes, value: bytes, lease: int) -> Fields | None:
        before = self.get(key, self.now())
        main = self.rev + 1
        create, version = (before[1], before[3] + 1) if before else (main, 1)
        self.log.append(Event(main, self.sub, key, (key, create, main, version, value, lease)))
        self.sub += 1
        self.leases.pop(key, None)
        if lease:
            self.leases[key] = lease
        return before

    def delete_range(self, key: bytes, end: bytes) -> list[Fields]:
        found = self.range(key, end, 0, 0)[0]
        for fields in found:
            self.log.append(Event(self.rev + 1, self.sub, fields[0], None))
            self.sub += 1
            self.leases.pop(fields[0], None)
        return found

    def end(self) -> None:
        self.rev += self.sub > 0
        self.sub = 0

    def compact(self, rev: int) -> None:
        if rev <= self.compact_rev:
            raise RefusedError("compacted")
        if rev > self.rev:
            raise RefusedError("future")
        self.compact_rev = rev

    def kept(self) -> list[Event]:
        """Return the events that remain after the compaction has finished."""
        latest: dict[bytes, Event] = {}
        for event in self.log:
            if event.main <= self.compact_rev:
                latest[event.key] = event
        kept = {
            (event.main, event.sub)
            for event in latest.values()
            if event.fields is not None or event.main == self.compact_rev
        }
        deleted: set[bytes] = set()  # at the compact revision
        for event in self.log:
            if event.main == self.compact_rev and (event.fields is None or event.key in deleted):
                deleted.add(event.key)
                kept.add((event.main, event.sub))
        return [event for event in self.log if event.main > self.compact_rev or (event.main, event.sub) in kept]

    def events(self, key: bytes, end: bytes, start: int) -> list[ParsedEvent]:
        """Return the events for a watch from revision `start`, with previous KeyValues. Compaction is ignored."""
        self._watch_events += map(self._watch_event, self.log[len(self._watch_events) :])
        return [event for event in self._watch_events if event[1][2] >= start and in_range(event[1][0], key, end)]

    def _watch_event(self, event: Event) -> ParsedEvent:
        prev = self.get(event.key, event.main - 1)
        if event.fields is None:
            return "delete", (event.key, 0, event.main, 0, b"", 0), prev
        created = event.fields[1] == event.main
        return "put", event.fields, None if created else prev
