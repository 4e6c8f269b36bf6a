"""Randomized tests in which watch clients stop reading for seconds or minutes.

Meanwhile the store runs compactions, paused transactions and snapshot installs. Each watcher must receive every event
once and in order, or be canceled because its revision was compacted.
"""

import random
from functools import cache
from itertools import pairwise

import pytest

from quorate.mvcc.store import StoreOptions, WriteTxn
from quorate.mvcc.watch.hub import WatchHub
from quorate.sched.budget import Budgets
from tests.unit.mvcc.fakes import Member, Sink, parse_event
from tests.unit.mvcc.model import Model
from tests.unit.mvcc.watches import WatchSpec, compact, content

KEYS = (b"a", b"aa", b"ab", b"b", b"b\xff", b"c")
SECOND = 10**9
SEEDS = 300


class Client:
    """A watch stream, and the parameters of its watches."""

    def __init__(self, member: Member, number: int) -> None:
        self.sink = Sink()
        self.stream = member.hub.open_stream(self.sink, str(number))
        self.watched: dict[int, WatchSpec] = {}


class History:
    """A random sequence of writes, watches, stalls and compactions, determined by a seed."""

    def __init__(self, seed: int, batches: bool) -> None:
        self.rng = random.Random(seed)
        self.batches = batches
        self.budgets = Budgets()
        self.budgets.watch_revisions.limit = self.rng.choice((1, 1 << 20))
        part_bytes = (300, 1000, 1 << 20) if batches else (10, 60, 1 << 20)
        hub = WatchHub(self.budgets, self.rng.choice((1, 4, 30, 5000)), self.rng.choice(part_bytes))
        self.member = Member(StoreOptions(compaction_batch_limit=3, cache_bytes=500), hub=hub)
        self.model = Model()
        self.clients = [Client(self.member, number) for number in range(3)]
        self.next_id = 1
        # Cache the parsed events, because the test checks all received events again after every step.
        self.parse_event = cache(parse_event)

    def run(self) -> None:
        steps = [
            self.write,
            self.watch,
            self.cancel,
            self.set_capacity,
            self.turn,
            self.sleep,
            self.compact,
            self.receive,
        ]
        weights = [45, 15, 3, 13, 10, 5, 8, 1]
        if self.batches:
            steps.append(self.write_batch)
            weights.append(30)
        for step in self.rng.choices(steps, weights, k=self.rng.randrange(10, 80)):
            step()
            self.check(complete=False)
        for client in self.clients:
            client.sink.capacity = -1
        self.member.loop.run()
        self.check(complete=True)
        assert not len(self.member.store.pins)
        assert not any(budget.used for budget in self.budgets.all)
        assert self.member.hub.slow_watchers() == 0

    def write(self) -> None:
        txn = self.member.store.begin()
        for _ in range(self.rng.choice((1, 1, 1, 3, 5))):
            self.change(txn)
            if self.rng.random() < 0.12:
                txn.pause()
                for _ in range(self.rng.randrange(3)):
                    self.member.loop.turn()
                if self.rng.random() < 0.5:
                    self.watch()
        txn.end()
        self.model.end()

    def write_batch(self) -> None:
        """Apply a batch of writes, as the Raft loop does. The batch ends early if one of its transactions pauses."""
        hub = self.member.hub
        hub.hold()
        for _ in range(self.rng.randrange(1, 7)):
            txn = self.member.store.begin()
            for _ in range(self.rng.choice((1, 1, 1, 3, 9))):
                self.change(txn)
            if self.rng.random() < 0.1:
                txn.pause()
                hub.flush()
                self.turn()
                hub.hold()
                self.change(txn)
            txn.end()
            self.model.end()
            if self.rng.random() < 0.05:
                self.compact()
        hub.flush()

    def change(self, txn: WriteTxn) -> None:
        key = self.rng.choice(KEYS)
        if self.rng.random() < 0.75:
            value = bytes((self.rng.randrange(9),))
            txn.put(key, value, 0, False)
            self.model.put(key, value, 0)
        else:
            end = self.rng.choice((b"", b"", b"\0"))
            txn.delete_range(key, end, False)
            self.model.delete_range(key, end)

    def watch(self) -> None:
        client, key, end = self.rng.choice(self.clients), self.rng.choice(KEYS), self.rng.choice((b"", b"\0"))
        now = self.member.store.current_rev
        start = self.rng.choice((0, max(1, now - self.rng.randrange(12)), now + 1, now + 2))
        prev_kv = self.rng.random() < 0.5
        client.stream.watch(key, end, start, self.next_id, [], prev_kv)
        client.watched[self.next_id] = WatchSpec(key, end, start or now + 1, prev_kv, set())
        self.next_id += 1

    def cancel(self) -> None:
        client = self.rng.choice(self.clients)
        if client.watched:
            watch_id = self.rng.choice(list(client.watched))
            client.stream.cancel(watch_id)
            del client.watched[watch_id]

    def set_capacity(self) -> None:
        self.rng.choice(self.clients).sink.capacity = self.rng.choice((0, 0, 1, 2, -1))

    def turn(self) -> None:
        for _ in range(self.rng.randrange(1, 5)):
            self.member.loop.turn()

    def sleep(self) -> None:
        loop = self.member.loop
        until_ns = loop.now_ns + self.rng.choice((1, 3, 61)) * SECOND
        coarse_from_ns = loop.now_ns + 3 * SECOND
        while loop.now_ns < until_ns and loop.turn():
            if loop.now_ns > coarse_from_ns and not loop.ready:
                # Advance the clock in large steps, so that a long sleep does not run every poll of the blocked streams.
                loop.now_ns += SECOND // 2
        loop.now_ns = max(loop.now_ns, until_ns)

    def compact(self) -> None:
        compact(self.member, self.model, self.member.store.current_rev - self.rng.randrange(5))

    def receive(self) -> None:
        self.member.receive(content(self.member))

    def check(self, complete: bool) -> None:
        for client in self.clients:
            ended = dict(client.sink.ended)
            assert len(ended) == len(client.sink.ended)
            for watch_id, watched in client.watched.items():
                got = [
                    self.parse_event(event) for call in client.sink.calls if call[0] == watch_id for event in call[2]
                ]
                wanted = watched.expected(self.model)
                assert [event[:2] for event in got] == [event[:2] for event in wanted[: len(got)]]
                headers = [call[1] for call in client.sink.calls if call[0] == watch_id]
                assert not headers or all(event[1][2] > headers[-1] for event in wanted[len(got) :])
                revs = [
                    [self.parse_event(event)[1][2] for event in call[2]]
                    for call in client.sink.calls
                    if call[0] == watch_id
                ]
                assert all(before[-1] < after[0] for before, after in pairwise(revs)), "a revision is never split"
                assert all(each[-1] <= header for each, header in zip(revs, headers, strict=True))
                if complete and watch_id not in ended:
                    assert len(got) == len(wanted)


@pytest.mark.tier("ci")
@pytest.mark.parametrize("first", range(0, SEEDS, 50))
@pytest.mark.parametrize("batches", [False, True])
def test_watchers_get_every_event_or_are_canceled_as_compacted(first: int, batches: bool) -> None:
    for seed in range(first, first + (20 if batches else 50)):
        try:
            History(seed, batches).run()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}") from error
