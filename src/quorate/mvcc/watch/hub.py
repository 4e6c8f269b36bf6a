"""The watch hub: delivers each watcher's events in order, exactly once (etcd: mvcc/watchable_store.go, watcher.go).

A watcher is in one of three states, and in at most one container:

    state      container          event                                               next state
    (new)                         created                                             UNSYNCED, or SYNCED if it starts
                                                                                      after the current revision
    SYNCED     the hub's group    a write in its range is sent                        SYNCED
                                  the write is not sent: the sink is full, the        UNSYNCED
                                  key has too many watchers, or the write is large
                                  or applied in chunks
                                  the sink does not permit the write's events         UNSYNCED
                                  a snapshot replaces the store                       UNSYNCED
    UNSYNCED   its stream's queue a batch from the history is sent                    UNSYNCED
                                  it has all revisions, and no write is in progress   SYNCED
                                  its next revision is compacted                      ENDED, after `sink.compacted`
    any                           canceled, or its stream is closed                   ENDED

Guarantees: all events of a revision come in one call of the sink. The revision in that call never names an undelivered
event. No sink is called from inside `watch`. Nothing is buffered for an unsynced watcher; it only has `min_rev`.

Between `hold` and `flush`, which enclose a batch of applied entries, the revisions of a synced watcher are merged into
one response, within the same limits as a batch from the history. etcd merges revisions only for unsynced watchers.
Its Go client spends about 8 microseconds on a response, so fewer responses are what makes a fan-out faster.

A stream with unsynced watchers is a job of its client, and pins the history that they need (see `pins`). They take
turns, one batch each (see `catch_up`). An unsynced watcher that its sink does not permit is *withheld*: it keeps its
place in the history, but takes no turn until `permissions_changed`.
"""

from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

from quorate.base.histogram import DISK_SECONDS, Histogram
from quorate.errors import DUPLICATE_WATCH_ID
from quorate.mvcc.pins import Pin
from quorate.mvcc.reader import StoreReader
from quorate.mvcc.watch.catch_up import Batch, Batches
from quorate.mvcc.watch.group import WatcherGroup
from quorate.mvcc.watch.watcher import (
    ENDED,
    FROM_KEY,
    ONE_KEY,
    SYNCED,
    UNSYNCED,
    EventJoiner,
    Watcher,
    WatchSink,
    encode_event,
)
from quorate.sched import limits
from quorate.sched.budget import Allocation, Budget, Budgets
from quorate.sched.limit_actions import CANCELED, DELAY_NS, DELAYED
from quorate.sched.limit_table import COMPACTION_WAIT
from quorate.sched.scheduler import BLOCKED, DONE, MORE, Job
from quorate.sched.thresholds import thresholds
from quorate.storage.bolt.residency import NotResidentError
from quorate.wire.pieces import Piece

EMPTY_RANGE: Final = "mvcc: watcher range is empty"

# The cost of work, in the units of limits.WATCH_STEP_COST.
_WATCHER_COST: Final = 10  # of a response, or of a change of state
_BYTES_PER_COST: Final = 1024

_EVENT_OVERHEAD: Final = 40  # an upper bound of an event's tags, lengths and revision

_COMPACTED: Final = -2  # the `min_rev` of a watcher that starts before the compact revision
_REPORTED: Final = -1  # the start of a wait that has been counted
_STALE: Final = -1  # a pin's revision when it has to be calculated again


class WatchError(Exception):
    """A watch that cannot be created; `text` is the cancel_reason."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


def _pending_bytes(watcher: Watcher) -> int:
    return sum([len(event) for event in watcher.pending])


class _Response:
    """Events of whole revisions, joined once for all the watchers that get them."""

    def __init__(self, events: list[bytes], part_bytes: int) -> None:
        parts = EventJoiner(part_bytes, Allocation(0))
        for event in events:
            parts.add(event)
        self.events = events
        self.parts = parts.join()
        self.cost = _WATCHER_COST + len(events) + parts.size // _BYTES_PER_COST  # for each watcher


class WatchHub:
    """All watchers of a member. `part_bytes` is the size of a fragment. `Store` attaches itself before any watch."""

    history: StoreReader
    batches: Batches

    def __init__(self, budgets: Budgets, step_cost: int = limits.WATCH_STEP_COST, part_bytes: int = 2 << 20) -> None:
        self.streams: dict[int, WatchStream] = {}  # by serial
        self.synced = WatcherGroup()
        self.serial = 0  # the last one given to a stream or watcher
        self.epoch = 0  # counts `permissions_changed`, after which a watcher is checked before its next event
        self.step_cost = step_cost
        self.deferring = False  # watchers will read the transaction in progress from the history
        self.events = 0  # sent so far
        self.responses = 0
        self.response_seconds = Histogram(DISK_SECONDS)
        self.event_seconds = Histogram(DISK_SECONDS)
        self.budgets = budgets
        self._part_bytes = part_bytes
        self._merged_bytes = min(thresholds().watch_batch_bytes, part_bytes)
        self._holding = False
        self._notified: list[Watcher] = []  # those with pending events,
        self._matches = 0  # the number of these events,
        self._bytes = 0  # their size, each counted once,
        self._sent_bytes = 0  # and counted for each watcher
        self._held_cost = 0  # of sending the pending events of earlier transactions; 0 if there are none
        self._measured = (0, 0)  # `responses` and `events` at the last measurement

    def attach(self, history: StoreReader) -> None:
        self.history = history
        self.batches = Batches(history, self.budgets, self.step_cost, self._part_bytes)

    def open_stream(self, sink: WatchSink, client: str) -> WatchStream:
        self.serial += 1
        stream = self.streams[self.serial] = WatchStream(self, self.serial, sink, client)
        return stream

    def watchers(self) -> int:
        return sum([len(stream.watchers) for stream in self.streams.values()])

    def slow_watchers(self) -> int:
        return sum([len(stream.unsynced) for stream in self.streams.values()])

    def permissions_changed(self) -> None:
        """Ask the sinks again whether they permit their watchers. No sink is called from here."""
        self.epoch += 1
        for stream in self.streams.values():
            if stream.withheld:
                stream.unsynced.update(stream.withheld)
                stream.withheld.clear()
                stream.wake()

    def previous(self, watchers: list[Watcher], key: bytes) -> bytes | None:
        """Return a key's record before the transaction in progress, if one of the key's watchers needs it now."""
        if not self.deferring:
            for watcher in watchers:
                if watcher.prev_kv:
                    try:
                        return self.history.record_at(key, self.history.current_rev)
                    except NotResidentError:
                        self.defer()
                        break
        return None

    def collect(self, watchers: list[Watcher], key: bytes, record: bytes | None, prev: bytes | None) -> None:
        """Take a put, or without `record` a deletion, of the transaction in progress for the key's synced watchers."""
        rev = self.history.current_rev + 1
        size = len(record or key) + len(prev or b"") + _EVENT_OVERHEAD
        self._matches += len(watchers)
        self._bytes += size
        self._sent_bytes += size * len(watchers)
        max_bytes = self._merged_bytes if self._held_cost else 2 * self._part_bytes
        if not self.deferring and (self._matches > 4 * self.step_cost or self._bytes > max_bytes):
            self.defer()
        if self.deferring:
            self._unsync(watchers, rev)
            return
        plain: bytes | None = None
        with_prev: bytes | None = None
        for watcher in watchers:
            if watcher.min_rev <= rev and not (watcher.no_delete if record is None else watcher.no_put):
                if not watcher.pending:
                    self._notified.append(watcher)
                    watcher.first_rev = rev
                watcher.last_rev = rev
                if watcher.prev_kv and prev is not None:
                    if with_prev is None:
                        with_prev = encode_event(key, record, rev, prev)
                    watcher.pending.append(with_prev)
                else:
                    if plain is None:
                        plain = encode_event(key, record, rev, None)
                    watcher.pending.append(plain)

    def defer(self) -> None:
        """Leave the transaction in progress to be read from the history, if it is large, pauses or needs the disk."""
        self.deferring = True
        rev = self.history.current_rev + 1
        self._unsync([watcher for watcher in self._notified if watcher.last_rev == rev], rev)

    def hold(self) -> None:
        """Merge the events of the following transactions. Call `flush` before any other work runs on the loop."""
        self._holding = True

    def flush(self) -> None:
        """Send the events that have been held back since `hold`."""
        self._holding = False
        if self._held_cost:
            self._send_pending()

    def publish(self) -> None:
        """Send or hold back the events of the transaction that has just become the current revision."""
        self.deferring = False
        if self._matches == 0:
            return
        if self._holding and self._bytes < self._merged_bytes // 4:  # the rest is for the next transaction
            cost = _WATCHER_COST * len(self._notified) + self._matches + self._sent_bytes // _BYTES_PER_COST
            revisions = self.history.current_rev + 1 - self._notified[0].first_rev if self._notified else 0
            if cost < self.step_cost and revisions < thresholds().watch_batch_revisions:
                self._held_cost = cost
                return
        self._send_pending()

    def _send_pending(self) -> None:
        """Send the pending events. The last transaction may add one step of work; further watchers become unsynced."""
        cost = -self._held_cost
        self._matches = self._bytes = self._sent_bytes = self._held_cost = 0
        if not self._notified:
            return
        notified, self._notified = self._notified, []
        started_ns = self.history.loop.monotonic_ns()
        # Most watchers get the same events, with or without `prev_kv`, so the last two responses are kept.
        last = other = _Response(notified[0].pending, self._part_bytes)
        for watcher in notified:
            if watcher.state != SYNCED:
                continue  # it is left to the history, or its sink has closed the stream
            stream = self.streams[watcher.stream]
            if (
                cost >= self.step_cost
                or (watcher.permitted_epoch != self.epoch and not stream.permits(watcher))
                or not (stream.sink.ready() or stream.sink.reserve(_pending_bytes(watcher)))
            ):
                self._unsync([watcher], watcher.first_rev)
                continue
            events, watcher.pending = watcher.pending, []
            if events != last.events:
                last, other = other if events == other.events else _Response(events, self._part_bytes), last
            cost += last.cost
            self.send(stream, watcher, watcher.last_rev, last.parts, len(events))
        self.measure(started_ns)

    def restored(self, rev: int) -> None:
        """Let all watchers catch up from a store that has replaced the one whose current revision was `rev`."""
        self._unsync(self.synced.members(), rev + 1)

    def _unsync(self, watchers: list[Watcher], rev: int) -> None:
        """Make synced watchers continue from the history: at their first pending event, or else at `rev`."""
        for watcher in watchers:
            if watcher.state == SYNCED:
                self.synced.remove(watcher)
                watcher.min_rev = watcher.first_rev if watcher.pending else max(watcher.min_rev, rev)
                watcher.pending = []
                self.streams[watcher.stream].enqueue(watcher)

    def send(self, stream: WatchStream, watcher: Watcher, rev: int, parts: list[Piece], events: int) -> None:
        self.responses += 1
        self.events += events
        stream.sink.events(watcher.watch_id, rev, parts)

    def measure(self, started_ns: int) -> None:
        """Record the average time of the responses that were sent since `started_ns`."""
        responses, events = self.responses - self._measured[0], self.events - self._measured[1]
        if responses:
            seconds = (self.history.loop.monotonic_ns() - started_ns) / 1e9
            self.response_seconds.observe(seconds / responses, responses)
            self.event_seconds.observe(seconds / events, responses)
            self._measured = (self.responses, self.events)


class WatchStream(Job):
    """The watchers of one Watch call, which deliver to one sink. Made by `WatchHub.open_stream`."""

    def __init__(self, hub: WatchHub, serial: int, sink: WatchSink, client: str) -> None:
        self.serial = serial
        self.client = client
        self.sink = sink
        self.watchers: dict[int, Watcher] = {}  # by watch id; compacted ones stay until they are canceled
        self.unsynced: OrderedDict[int, Watcher] = OrderedDict()  # by watch id, in turn
        self.withheld: dict[int, Watcher] = {}  # by watch id; unsynced too, but not in `unsynced`
        self.pin = _StreamPin(hub, sink, self.unsynced, self.withheld)
        self._hub = hub
        self._batch: Batch | None = None  # of the first unsynced watcher
        self._waiting = 0  # how many unsynced watchers in a row could not continue
        self._waiting_ns = 0  # since when they wait for the budget `unsent_responses`
        self._next_id = 0
        self._scheduled = False
        self._closed = False

    def watch(
        self, key: bytes, end: bytes, start_rev: int, watch_id: int, filters: Sequence[int], prev_kv: bool
    ) -> int:
        """Start a watcher of `key`, of [key, end), or with `end` b"\\0" of all keys from `key` on; return its id.

        `start_rev` 0 means from the next revision on; it is not negative. `watch_id` 0 takes the lowest free id at or
        above a counter. Raises WatchError.
        """
        if end != ONE_KEY and end != FROM_KEY and key >= end:
            raise WatchError(EMPTY_RANGE)
        if watch_id == 0:
            while self._next_id in self.watchers:
                self._next_id += 1
            watch_id = self._next_id
            self._next_id += 1
        elif watch_id in self.watchers:
            raise WatchError(DUPLICATE_WATCH_ID)
        hub = self._hub
        hub.serial += 1
        watcher = Watcher(hub.serial, self.serial, watch_id, key, end, start_rev, filters, prev_kv)
        self.watchers[watch_id] = watcher
        watcher.min_rev = start_rev or hub.history.current_rev + 1
        if watcher.min_rev < hub.history.compact_rev:
            watcher.min_rev = _COMPACTED
        if not self._sync(watcher):
            self.enqueue(watcher)
        return watch_id

    def cancel(self, watch_id: int) -> bool:
        """End a watcher; False if there is none with that id."""
        watcher = self.watchers.pop(watch_id, None)
        if watcher is not None:
            self._end(watcher)
        return watcher is not None

    def close(self) -> None:
        """End all watchers; very many end in later steps. Nothing is delivered from now on."""
        self._closed = True
        self.sink = self.pin.sink = WatchSink()
        if self._close_some() == MORE:
            self.wake()

    def in_sync(self, watch_id: int) -> bool:
        """Return whether a watcher has all events up to the current revision, and that revision is in its range."""
        watcher, current = self.watchers[watch_id], self._hub.history.current_rev
        return (watcher.state == SYNCED or watcher.min_rev > current) and watcher.start_rev <= current

    def next_revision(self, watch_id: int) -> int:
        """Return the revision from which a new watcher would get exactly the events that this one has yet to get."""
        if self.in_sync(watch_id):
            return self._hub.history.current_rev + 1
        watcher = self.watchers[watch_id]
        return max(watcher.min_rev, watcher.start_rev)

    def progress_all(self) -> bool:
        """Return whether there are watchers and all are in sync; the caller may then announce the current revision."""
        return bool(self.watchers) and all(self.in_sync(watch_id) for watch_id in self.watchers)

    def permits(self, watcher: Watcher) -> bool:
        """Return whether a watcher may get events."""
        if watcher.permitted_epoch != self._hub.epoch and not self.sink.permits(watcher):
            return False
        watcher.permitted_epoch = self._hub.epoch
        return True

    def wake(self) -> None:
        """Schedule the stream if it has work to do."""
        if not self._scheduled and (self.unsynced or (self._closed and self.watchers)):
            self._scheduled = True
            self._hub.history.loop.scheduler.add(self)

    # Transitions

    def enqueue(self, watcher: Watcher) -> None:
        """Make a watcher UNSYNCED."""
        watcher.state = UNSYNCED
        self.unsynced[watcher.watch_id] = watcher
        self.pin.renew()
        self.wake()

    def _sync(self, watcher: Watcher) -> bool:
        """Make a watcher SYNCED if it would miss nothing."""
        if watcher.min_rev <= self._hub.history.current_rev or self._hub.deferring:
            return False
        self._dequeue(watcher)
        watcher.state = SYNCED
        self._hub.synced.add(watcher)
        return True

    def _end(self, watcher: Watcher) -> None:
        """Make a watcher ENDED."""
        if watcher.state == SYNCED:
            self._hub.synced.remove(watcher)
        self._dequeue(watcher)
        watcher.state = ENDED

    def _dequeue(self, watcher: Watcher) -> None:
        if self._batch is not None and next(iter(self.unsynced)) == watcher.watch_id:
            self._drop_batch()
        queued = self.unsynced.pop(watcher.watch_id, None) or self.withheld.pop(watcher.watch_id, None)
        if queued is not None and not self.unsynced and not self.withheld:
            self._hub.history.pins.remove(self.pin)
            self.pin.lost = self.pin.was_withheld = False
            self._waiting_ns = 0

    def _withhold(self, watcher: Watcher) -> None:
        """Take the first unsynced watcher out of the queue."""
        self._drop_batch()
        self.withheld[watcher.watch_id] = self.unsynced.pop(watcher.watch_id)
        self.pin.was_withheld = True

    def _drop_batch(self) -> None:
        if self._batch is not None:
            self._batch.allocation.let_go()
            self._batch = None

    # Steps

    def step(self) -> int:
        started_ns = self._hub.history.loop.monotonic_ns()
        state = self._catch_up()
        self._hub.measure(started_ns)
        if self._closed:
            state = self._close_some()
        self._scheduled = state != DONE
        return state

    def _close_some(self) -> int:
        for _ in range(min(len(self.watchers), 1 + self._hub.step_cost // _WATCHER_COST)):
            self._end(self.watchers.popitem()[1])
        if self.watchers:
            return MORE
        self._hub.streams.pop(self.serial, None)
        return DONE

    def _catch_up(self) -> int:
        cost = 0
        while self.unsynced and not self._closed:
            if cost >= self._hub.step_cost:
                return MORE
            if self._waiting >= len(self.unsynced):
                self._waiting = 0
                return BLOCKED
            # A batch that was begun is finished and sent in any case. To drop it could starve its watcher.
            if self._batch is None and not self.sink.ready():
                unread = self.sink.waiting_bytes()
                if unread < limits.BACKLOG_BYTES:
                    self._waiting_ns = self._waits_for(self._hub.budgets.unsent, self._waiting_ns)
                return DONE if unread else BLOCKED
            if self._waiting_ns:
                self._waits_for(self._hub.budgets.unsent, self._waiting_ns)
                self._waiting_ns = 0
            self.pin.renew()
            if self._batch is not None and self._batch.waits_for_disk():
                return BLOCKED
            cost += _WATCHER_COST + self._advance(self.unsynced[next(iter(self.unsynced))])
        return DONE

    def _advance(self, watcher: Watcher) -> int:
        """Do the next piece of work for the first unsynced watcher and return its cost."""
        hub, history = self._hub, self._hub.history
        if watcher.min_rev < history.pins.deleted_rev:
            if self.pin.lost and watcher.min_rev != _COMPACTED:
                hub.budgets.actions.note(COMPACTION_WAIT, CANCELED, self.client)
            self._end(watcher)
            self.sink.compacted(watcher.watch_id, history.compact_rev)
            return 0
        if watcher.min_rev > history.current_rev:
            return 0 if self._sync(watcher) else self._skip(watcher)
        if not self.permits(watcher):
            self._withhold(watcher)
            return 0
        batch = self._batch = self._batch or hub.batches.open(watcher)
        cost = 0 if batch.next else hub.batches.read(batch)
        if cost < 0:
            watcher.waiting_ns = self._waits_for(hub.budgets.watch_revisions, watcher.waiting_ns)
            return self._skip(watcher)
        watcher.waiting_ns = 0
        if not batch.next:
            return cost
        self._waiting = 0
        self._batch = None
        watcher.min_rev, watcher.skipped = batch.next, batch.skipped
        if not self._sync(watcher):
            self.unsynced.move_to_end(watcher.watch_id)
        if batch.events:
            hub.send(self, watcher, batch.next - 1, batch.parts.join(), batch.events)
        batch.allocation.let_go()
        return cost + batch.events + batch.parts.size // _BYTES_PER_COST

    def _waits_for(self, budget: Budget, since_ns: int) -> int:
        """Count a long wait for an exhausted budget once. Take and return its start, which is 0 before it begins."""
        now_ns = self._hub.history.loop.monotonic_ns()
        if since_ns == 0:
            return max(now_ns, 1) if budget.exhausted() else 0
        if since_ns != _REPORTED and now_ns - since_ns > DELAY_NS:
            budget.actions.note(budget.declared, DELAYED, self.client)
            return _REPORTED
        return since_ns

    def _skip(self, watcher: Watcher) -> int:
        """Let a watcher that has to wait give its turn to the next one."""
        self._drop_batch()
        self._waiting += 1
        self.unsynced.move_to_end(watcher.watch_id)
        return 0


class _StreamPin(Pin):
    """Keeps what a stream's unsynced watchers need, previous values included, as long as the client keeps reading."""

    def __init__(
        self, hub: WatchHub, sink: WatchSink, unsynced: OrderedDict[int, Watcher], withheld: dict[int, Watcher]
    ) -> None:
        super().__init__(_STALE)
        self.for_backup = False  # the stream belongs to the member's backup agent
        self.was_withheld = False  # the member has made a watcher lag, and the stream has not caught up since
        self._hub = hub
        self.sink = sink
        self._unsynced = unsynced
        self._withheld = withheld
        self._waiting_bytes = 0  # in the sink when a compaction last asked,
        self._asked_ns = 0  # and when that was
        self._read_ns = 0  # when the client was last seen to read

    def on_urgent(self) -> bool:
        return self.for_backup or self.was_withheld

    def renew(self) -> None:
        self.rev = _STALE
        self._hub.history.pins.put(self)

    def on_compaction_waiting(self) -> None:
        history = self._hub.history
        if self.rev == _STALE:
            watchers = [*self._unsynced.values(), *self._withheld.values()]
            needed = [each.min_rev for each in watchers if each.min_rev >= history.pins.deleted_rev]
            self.rev = min(needed) - 1 if needed else history.current_rev
        now_ns, waiting = history.loop.monotonic_ns(), self.sink.waiting_bytes()
        if self.sink.ready() or waiting < self._waiting_bytes or now_ns - self._asked_ns > limits.STALLED_WATCH_NS:
            self._read_ns = now_ns
        self._asked_ns, self._waiting_bytes = now_ns, waiting
        if now_ns - self._read_ns > limits.STALLED_WATCH_NS:
            history.pins.remove(self)
            self.on_evicted()
