"""Records the writers' requests and responses, and checks them against the store's history.

Every put has a unique value, so each event in the history belongs to one request. The rules:

- An acknowledged write appears exactly once, at the revision in its response.
- A write without a response appears at most once, at any time after it was sent.
- The history contains nothing else, and no write precedes one that was acknowledged before it was sent.
- A read sees the state at its revision, which includes every write acknowledged before the read was sent.
- The state of the store equals the result of replaying the events.
"""

from dataclasses import dataclass, field

from quorate.proto.kv_pb2 import Event, KeyValue

NOTHING_DELETED = -1


@dataclass
class Write:
    """A recorded put or delete request.

    A put sets all `keys` to a value made of the unique `tag` and `size` filler bytes. A delete has an empty `tag`.
    """

    keys: tuple[bytes, ...]
    tag: bytes
    size: int
    lease: int
    floor: int
    """The highest revision that had been acknowledged to any writer when this request was sent."""
    revision: int = 0
    """The revision in the response: 0 if there was no response, or NOTHING_DELETED if the key did not exist."""
    seen: int = 0
    """The revision at which this write appears in the watch events."""

    @property
    def value(self) -> bytes:
        return self.tag + b" " + b"x" * self.size


@dataclass
class Read:
    """One linearizable read of one key."""

    revision: int
    floor: int
    key: bytes
    found: KeyValue | None


@dataclass
class Record:
    """The requests and responses of all writers. Writers only append to the lists, and never share keys."""

    writes: list[Write] = field(default_factory=list)
    reads: list[Read] = field(default_factory=list)
    leases: list[int] = field(default_factory=list)
    revision: int = 1
    """The highest revision that has been acknowledged to any writer."""

    def note_revision(self, revision: int) -> None:
        """Record the revision of a response."""
        self.revision = max(self.revision, revision)


class History:
    """The verified part of the store's history, and the key-value state that results from it."""

    def __init__(self) -> None:
        self.revision = 1
        self.state: dict[bytes, KeyValue] = {}
        self.leases: set[int] = set()
        self.acknowledged = 0
        self._puts: dict[bytes, Write] = {}
        self._deletions: dict[bytes, list[Write]] = {}
        self._unverified: list[Write] = []
        self._reads: list[Read] = []

    def add_record(self, record: Record) -> None:
        """Move the requests and responses from `record` into this history. Stop the writer threads first."""
        for write in record.writes:
            if write.tag:
                self._puts[write.tag] = write
            else:
                self._deletions.setdefault(write.keys[0], []).append(write)
        self._unverified += [write for write in record.writes if write.revision > 0]
        self.acknowledged += len(self._unverified) + len(record.leases)
        self._reads += record.reads
        self.leases.update(record.leases)
        record.writes, record.reads, record.leases = [], [], []

    def replay(self, events: list[Event], revision: int) -> None:
        """Check and apply all events after `self.revision`, up to and including `revision`."""
        reads = sorted(self._reads, key=lambda read: read.revision, reverse=True)
        for event in events:
            at = event.kv.mod_revision
            assert self.revision <= at <= revision, f"event out of order at {at}, after {self.revision}"
            while reads and reads[-1].revision < at:
                self._check_read(reads.pop())
            self.revision = at
            self._apply(event)
        while reads and reads[-1].revision <= revision:
            self._check_read(reads.pop())
        self._reads = reads
        self.revision = revision
        for write in self._unverified:
            assert write.seen == write.revision, f"acknowledged, and not in the history: {write}"
        self._unverified = []

    def _apply(self, event: Event) -> None:
        kv = event.kv
        before = self.state.get(kv.key)
        if event.type == Event.DELETE:
            write = self._deletion(kv)
            assert before is not None, f"{kv.key!r} deleted at {kv.mod_revision} was not there"
            del self.state[kv.key]
        else:
            found = self._puts.get(kv.value.split(b" ", 1)[0])
            assert found is not None, f"a value that was never written: {kv}"
            write = found
            assert kv.key in write.keys, f"{kv} is not {write}"
            assert (kv.value, kv.lease) == (write.value, write.lease), f"{kv} is not {write}"
            created, version = (before.create_revision, before.version + 1) if before else (kv.mod_revision, 1)
            assert (kv.create_revision, kv.version) == (created, version), f"{kv} follows {before}"
            self.state[kv.key] = kv
        assert write.seen in (0, kv.mod_revision), f"applied twice, at {write.seen} and {kv.mod_revision}: {write}"
        assert write.revision in (0, kv.mod_revision), f"found at {kv.mod_revision}: {write}"
        assert kv.mod_revision > write.floor, f"found at {kv.mod_revision}, before others: {write}"
        write.seen = kv.mod_revision

    def _deletion(self, kv: KeyValue) -> Write:
        """Return the delete request that caused a delete event.

        The request either was acknowledged at the event's revision, or never got a response.
        """
        candidates = self._deletions.get(kv.key, [])
        for revision in (kv.mod_revision, 0):
            for write in candidates:
                if write.revision == revision and not write.seen:
                    return write
        raise AssertionError(f"{kv.key!r} was deleted at {kv.mod_revision}, without a delete request: {candidates}")

    def _check_read(self, read: Read) -> None:
        assert read.revision >= read.floor, f"a stale read: {read}"
        assert self.state.get(read.key) == read.found, f"{read} of {self.state.get(read.key)}"
