"""The watch hub: who hears of which change, and how those catch up who come late or read slowly.

(etcd: server/storage/mvcc/watchable_store.go, watcher.go.) Contract, for each watcher:
- events come in revision order, each once; all events of one revision come in one call of the sink;
- a synced watcher gets one call for each revision, during the transaction's end or, behind many others, soon after;
- one that is behind gets calls of up to 1,000 revisions, with the last revision that they cover as the header;
- what happens between `watch` and the first delivery is not lost, and no sink is called from inside `watch`;
- when its next revision was compacted before it came it gets `compacted`, once, and nothing after.

Synced watchers stand in a `WatcherGroup` and are told by `notify`: as many as a step may take, and the rest in further
steps, in which they count as behind. Those who are behind stand in a queue and read history from the store. A sink that
is not ready makes its watcher join the queue at the revision it missed: nothing is buffered here for anyone, however
slow, so memory stays bounded. (etcd calls these victims, and keeps the batch that it could not send.)

A compaction waits with deleting what those who are behind still have to read, as for other long reads (see `pins`), but
no longer than STUCK_NS for one that takes nothing. Who has not read it by then is told `compacted`.

Those whose sinks are ready read in sweeps (see `sweep`), each with all who need about the same part of the history, so
that many cost little more than one. Up to eight sweeps take turns, and one far back does not hold up those who are
close. The hub does a step at a time, on the loop.
"""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import Final

from quorate.errors import CorruptError
from quorate.mvcc.pins import Pin
from quorate.mvcc.reader import StoreReader
from quorate.mvcc.sweep import Sweep
from quorate.mvcc.watch_arrivals import CLOSE, Arrivals
from quorate.mvcc.watch_group import WatcherGroup
from quorate.mvcc.watch_stats import Sending, WatchStats
from quorate.mvcc.watcher import BEHIND, CANCELLED, ENDED, NEVER, POSTPONED, SYNCED, Change, Watcher
from quorate.ports import Loop

SWEEPS_MAX: Final = 8
NEAR_WINDOWS: Final = 10  # so far back a sweep may be for who joins it, or as far as the present is ahead
# What it costs to send, in events: a response wakes a connection, and bytes are copied on their way out. To find that a
# sink is not ready costs as much as a response.
_RESPONSE_COST: Final = 10
_BYTES_AN_EVENT: Final = 1024
_MATCHES_AT_ONCE: Final = 20_000  # of changes with watchers that want them
STUCK_NS: Final = 2_000_000_000
_COUNT_NS: Final = 50_000_000  # between two looks for the one who is furthest behind
_RETRY_NS: Final = 10_000_000
_RETRY_MAX_NS: Final = 80_000_000


class _Needed(Pin):
    """The history that watchers who are behind have to read."""

    def __init__(self, hub: WatchHub) -> None:
        super().__init__(0)
        self.hurried_ns = 0  # when a compaction asked last,
        self.waited_ns = 0  # and since when it has waited
        self._hub = hub

    def hurry(self) -> None:
        self._hub.hurry()

    def lose(self) -> None:
        self._hub.overtaken()


class WatchHub:
    """All watchers of the member. `Store` attaches itself; until then nothing can be watched."""

    history: StoreReader
    _loop: Loop

    def __init__(self, window_records: int = 1000, at_once: int = 500, sent_at_once: int = 5_000) -> None:
        """`window_records` of the history are read at once for who is behind, and `at_once` watchers are looked at.

        In one step is sent what costs as much as `sent_at_once` small events, and a response more at most; and so many
        watchers are postponed.
        """
        self.streams = 0
        self.watchers = 0
        self.sent = WatchStats()
        self.synced = WatcherGroup()
        self._window_records = window_records
        self._at_once = at_once
        self._sent_at_once = sent_at_once
        self._spent = 0  # on what was sent so far
        # Those who are behind, by serial: new, to be looked at, or with a sink that was not ready, or in a sweep.
        self._arrived: dict[int, Watcher] = {}
        self._new = Arrivals(self._arrived, self._schedule)
        self._stalled: dict[int, Watcher] = {}
        self._retried: dict[int, Watcher] = {}  # were stalled, and are to be looked at again
        self._sweep_of: dict[int, Sweep] = {}
        self._sweeps: deque[Sweep] = deque()  # in turn
        self._postponed = 0  # watchers that sweeps have not taken in
        self._late: list[Watcher] | None = None  # synced since the transaction under way was paused first
        self._serial = 0
        self._scheduled = False
        self._retrying = False
        self._retry_ns = _RETRY_NS  # how long to wait for sinks that are not ready; grows while none gets ready
        self._sent_before = 0  # events, when that began
        self._needed = _Needed(self)
        self.pinned = False  # history, for them
        self._gone_rev = -1  # what was before may have been deleted, whoever needed it
        self._counted_ns = 0  # when was seen last for what a compaction waits

    def attach(self, history: StoreReader, loop: Loop) -> None:
        """Take the store to read from and the loop to run on."""
        self.history = history
        self._loop = loop

    def slow_watchers(self) -> int:
        """Return how many watchers are not synced."""
        behind = sum(map(len, (self._new.waiting, self._arrived, self._stalled, self._retried)))
        return behind + len(self._sweep_of) + self._postponed

    # What the store calls

    def notify(self, rev: int, changes: list[Change]) -> None:
        """Tell the synced watchers of a transaction, after the store has made `rev` its current revision."""
        if len(changes) == 1:
            change = changes[0]
            wanting: list[Watcher] = []
            for watcher in self.synced.match(change.key):
                if watcher.wants(change):
                    watcher.batch.append(change.event(watcher.prev_kv))
                    wanting.append(watcher)
            if wanting:
                self._tell(rev, wanting)
            return
        told: dict[int, Watcher] = {}
        self.prepare(changes, told)
        self.tell(rev, told)

    def keys_at_once(self, keys: list[bytes]) -> int:
        """Return how many of some keys a transaction should change before it pauses: not all if many watch them."""
        left = _MATCHES_AT_ONCE
        if len(keys) * self.synced.size > left:
            for place, key in enumerate(keys):
                left -= len(self.synced.match(key))
                if left < 0:
                    return max(place, 1)
        return len(keys)

    def prepare(self, changes: list[Change], told: dict[int, Watcher]) -> None:
        """Put changes of a transaction into the batches of the synced watchers that want them; `told` are these."""
        for change in changes:
            for watcher in self.synced.match(change.key):
                if watcher.wants(change):
                    watcher.batch.append(change.event(watcher.prev_kv))
                    told[watcher.serial] = watcher

    def tell(self, rev: int, told: dict[int, Watcher]) -> None:
        """Send what was prepared, after the store has made `rev` its current revision."""
        late, self._late = self._late, None
        for watcher in late or ():
            if watcher.state == SYNCED:
                self._fall_behind(watcher)  # it has missed the first parts, and reads them in the history
        if told:
            self._tell(rev, list(told.values()))

    def _tell(self, rev: int, watchers: list[Watcher]) -> None:
        """Send what synced watchers have in their batches, events of one revision: now to some, soon to the others."""
        measured = Sending(self.sent, self._loop)
        end = self._spent + self._sent_at_once
        rest: list[Watcher] = []
        for watcher in watchers:
            if self._spent < end:
                self._deliver(watcher, rev)
            elif watcher.state == SYNCED:
                rest.append(watcher)
        measured.end()
        if rest:
            self._postpone(rest, rev)

    def _postpone(self, watchers: list[Watcher], rev: int) -> None:
        """Send in the next steps what these have in their batches."""
        for watcher in watchers:
            watcher.state = POSTPONED
            watcher.min_rev = NEVER
        self._postponed += len(watchers)
        sweep = Sweep(self.history, rev, self._window_records)
        sweep.postponed = watchers
        self._take_in(sweep, self._sent_at_once)
        self._need(rev)
        sweep.next = rev + 1
        sweep.complete = True
        self._sweeps.append(sweep)
        self._schedule()

    def _take_in(self, sweep: Sweep, count: int) -> None:
        """Make members of so many who were postponed, the last ones first."""
        some = sweep.postponed[-count:]
        del sweep.postponed[-count:]
        for watcher in some:
            if watcher.state == POSTPONED:
                self._postponed -= 1
                self.synced.remove(watcher)
                watcher.state = BEHIND
                watcher.min_rev = sweep.first
                self._join(watcher, sweep)
                sweep.told[watcher.serial] = watcher

    def paused(self) -> None:
        """Take note that a transaction is prepared in parts from now on; `tell` ends it."""
        if self._late is None:
            self._late = []

    def restored(self, rev: int) -> None:
        """Let all watchers catch up from a store that was replaced; `rev` was current before, and they have seen it."""
        self._late = None
        for sweep in self._sweeps:
            self._dissolve(sweep)
        self._sweeps.clear()
        self.overtaken()
        for watcher in self.synced.members():
            watcher.min_rev = max(watcher.min_rev, rev + 1)
            self._fall_behind(watcher)

    # What compactions ask

    def hurry(self) -> None:
        """Say from where on the history is needed by those who take something."""
        now_ns = self._loop.monotonic_ns()
        if now_ns - self._needed.hurried_ns > STUCK_NS:
            self._needed.waited_ns = now_ns
        self._needed.hurried_ns = now_ns
        if now_ns - self._counted_ns < _COUNT_NS:
            return
        self._counted_ns = now_ns
        for waiting in (self._new.waiting, self._arrived, self._stalled, self._retried):
            for watcher in waiting.values():
                if watcher.stalled_ns:
                    self._look_at(watcher, now_ns)
        self._pin()

    def _look_at(self, watcher: Watcher, now_ns: int) -> None:
        """Give a stalled watcher up if its client takes nothing while a compaction waits."""
        waiting = watcher.sink.waiting_bytes()
        if waiting < watcher.waiting_bytes:
            watcher.stalled_ns = now_ns
        watcher.waiting_bytes = waiting
        if now_ns - max(watcher.stalled_ns, self._needed.waited_ns) > STUCK_NS:
            watcher.too_late = watcher.min_rev < self.history.compact_rev

    def overtaken(self) -> None:
        """Take note that what is compacted may be deleted. Who needs it will be told."""
        self._gone_rev = self.history.compact_rev
        self._pin()
        self._schedule()

    def _pin(self) -> None:
        """Pin what those need who are behind, as far as it is there, and no more."""
        self.history.pins.remove(self._needed)
        self.pinned = False
        for waiting in (self._new.waiting, self._arrived, self._stalled, self._retried):
            for watcher in waiting.values():
                if watcher.min_rev >= self._gone_rev and not watcher.too_late:
                    self._need(watcher.min_rev)
        for sweep in self._sweeps:
            self._need(max(sweep.first, self._gone_rev))

    def _need(self, rev: int) -> None:
        """Have the history kept from a revision on."""
        needed = self._needed
        if not self.pinned:
            self.pinned = True
            needed.rev = rev
            self.history.pins.put(needed)
        elif rev < needed.rev:
            needed.rev = rev

    def _release(self) -> None:
        """Let the history go when nobody is behind."""
        if self.pinned and not self.slow_watchers():
            self._pin()

    def _kept_from(self) -> int:
        """Return the first revision that those who are behind can still read."""
        compact_rev = self.history.compact_rev
        return min(self._needed.rev, compact_rev) if self.pinned else compact_rev

    # Catching up

    def sync_some(self) -> bool:
        """Do a step for those who are behind. Return True when another one would find something to do now."""
        for waiting in (self._arrived, self._retried):
            for serial in list(islice(waiting, self._at_once)):
                watcher = waiting.pop(serial, None)
                if watcher is not None:
                    self._receive(watcher)
        if self._sweeps:
            sweep = self._sweeps.popleft()
            if self._advance(sweep):
                self._sweeps.append(sweep)
        if self._stalled and not self._retrying:
            self._retrying = True
            self._loop.later(self._retry_ns, self._retry)
        return bool(self._sweeps or self._arrived or self._retried)

    def _receive(self, watcher: Watcher) -> None:
        """Find out what a watcher needs that is behind."""
        if watcher.min_rev > self.history.current_rev:
            self._synchronize(watcher)
        elif not watcher.sink.ready():
            self._stall(watcher)
        elif watcher.too_late or watcher.min_rev < self._kept_from():
            watcher.state = ENDED
            watcher.sink.compacted(watcher.watch_id, self.history.compact_rev)
        else:
            watcher.stalled_ns = 0
            sweep = self._sweep_for(watcher.min_rev)
            if sweep is None:
                self._arrived[watcher.serial] = watcher
            else:
                self._join(watcher, sweep)

    def _sweep_for(self, rev: int) -> Sweep | None:
        """Return the sweep that comes to a revision soonest, perhaps a new one; None: wait until there are fewer."""
        nearest: Sweep | None = None
        for sweep in self._sweeps:
            if sweep.open_from() <= rev and (nearest is None or sweep.next > nearest.next):
                nearest = sweep
        near = max(NEAR_WINDOWS * self._window_records, self.history.current_rev - rev)
        if nearest is not None and rev - nearest.next <= near:
            return nearest
        if len(self._sweeps) >= SWEEPS_MAX:
            return nearest
        sweep = Sweep(self.history, rev, self._window_records)
        self._sweeps.append(sweep)
        return sweep

    def _advance(self, sweep: Sweep) -> bool:
        """Read on, send what was found, and let those go who have seen everything; False when nobody is left."""
        if not sweep.complete:
            if sweep.first < self._kept_from():
                self._dissolve(sweep)
                return False
            if sweep.next <= self.history.current_rev and not sweep.read():
                return bool(sweep.members)
        if sweep.postponed:
            self._take_in(sweep, self._sent_at_once)
        self._serve(sweep)
        if sweep.told or sweep.postponed:
            return True
        sweep.go_on()
        if sweep.next > self.history.current_rev:
            for watcher in list(islice(sweep.members.values(), self._at_once)):
                self._leave(watcher, sweep)
                self._synchronize(watcher)
        return bool(sweep.members)

    def _serve(self, sweep: Sweep) -> None:
        """Send events, as many as a step may, or those of one watcher."""
        end = self._spent + self._sent_at_once
        measured = Sending(self.sent, self._loop)
        while sweep.told and self._spent < end:
            _, watcher = sweep.told.popitem()  # the last one: to find the first costs as much as many are gone
            if watcher.sink.ready():
                watcher.min_rev = sweep.next
                self._send(watcher, sweep.next - 1)
            else:
                self._spent += _RESPONSE_COST
                self._leave(watcher, sweep)
                self._stall(watcher)
        measured.end()

    def _stall(self, watcher: Watcher) -> None:
        """Let it wait for its sink."""
        watcher.stalled_ns = watcher.stalled_ns or self._loop.monotonic_ns()
        self._stalled[watcher.serial] = watcher

    def _join(self, watcher: Watcher, sweep: Sweep) -> None:
        sweep.add(watcher)
        self._sweep_of[watcher.serial] = sweep

    def _leave(self, watcher: Watcher, sweep: Sweep) -> None:
        sweep.remove(watcher)
        del self._sweep_of[watcher.serial]

    def _dissolve(self, sweep: Sweep) -> None:
        """Look at all of its members anew."""
        self._take_in(sweep, len(sweep.postponed))
        for watcher in list(sweep.members.values()):
            self._leave(watcher, sweep)
            self._arrived[watcher.serial] = watcher

    def _retry(self) -> None:
        """Look again at those whose sinks were not ready."""
        self._retrying = False
        self._retry_ns = _RETRY_NS if self.sent.events > self._sent_before else min(2 * self._retry_ns, _RETRY_MAX_NS)
        self._sent_before = self.sent.events
        if self._stalled and not self._retried:
            self._retried = self._stalled
            self._stalled = {}
            self._schedule()

    # Inside

    def add(self, watcher: Watcher) -> None:
        self.watchers += 1
        current = self.history.current_rev
        if watcher.start_rev == 0 or watcher.start_rev > current:
            watcher.min_rev = max(watcher.start_rev, current + 1)
            self._synchronize(watcher)
        elif current - watcher.start_rev < CLOSE:
            self._arrive(watcher)
        else:
            self._keep_for(watcher)
            self._new.add(watcher, self._loop)

    def cancel(self, watcher: Watcher) -> None:
        self.watchers -= 1
        if watcher.state == SYNCED:
            self.synced.remove(watcher)
        elif watcher.state == POSTPONED:
            self.synced.remove(watcher)
            self._postponed -= 1
        elif watcher.state == BEHIND:
            sweep = self._sweep_of.get(watcher.serial)
            if sweep is not None:
                self._leave(watcher, sweep)
            else:
                for waiting in (self._new.waiting, self._arrived, self._stalled, self._retried):
                    waiting.pop(watcher.serial, None)
        watcher.state = CANCELLED
        self._release()

    def next_serial(self) -> int:
        """Return a number that no other watcher has."""
        self._serial += 1
        return self._serial

    def _deliver(self, watcher: Watcher, rev: int) -> None:
        """Send a synced watcher's batch, or let it fall behind."""
        if watcher.state != SYNCED:
            watcher.batch = []  # its stream was closed while another watcher was told
        elif watcher.sink.ready():
            watcher.min_rev = rev + 1
            self._send(watcher, rev)
        else:
            self._spent += _RESPONSE_COST
            watcher.min_rev = rev
            self._fall_behind(watcher)

    def _send(self, watcher: Watcher, rev: int) -> None:
        batch = watcher.batch
        watcher.batch = []
        watcher.stalled_ns = 0
        self.sent.responses += 1
        self.sent.events += len(batch)
        size = 0
        for event in batch:
            size += len(event)
        self._spent += _RESPONSE_COST + len(batch) + size // _BYTES_AN_EVENT
        watcher.sink.events(watcher.watch_id, rev, batch)

    def _synchronize(self, watcher: Watcher) -> None:
        """Let it hear of changes from now on."""
        watcher.state = SYNCED
        self.synced.add(watcher)
        if self._late is not None:
            self._late.append(watcher)

    def _fall_behind(self, watcher: Watcher) -> None:
        self.synced.remove(watcher)
        watcher.state = BEHIND
        watcher.batch = []
        watcher.stalled_ns = 0
        self._arrive(watcher)

    def _arrive(self, watcher: Watcher) -> None:
        """Have it looked at, and what it needs kept until then."""
        self._keep_for(watcher)
        self._arrived[watcher.serial] = watcher
        self._schedule()

    def _keep_for(self, watcher: Watcher) -> None:
        """Keep what a watcher needs, if it is still there."""
        watcher.too_late = watcher.min_rev < self.history.compact_rev
        if not watcher.too_late:
            self._need(watcher.min_rev)

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._loop.soon(self._run)

    def _run(self) -> None:
        self._scheduled = False
        try:
            more = self.sync_some()
        except CorruptError as error:
            self._loop.fatal(error)
            return
        if more:
            self._schedule()
        self._release()
