"""Watchers of large, quiet ranges catch up with one pass over the index, and get the events that a scan finds."""

import random

import pytest

from quorate.mvcc.watch.hub import WatchHub
from quorate.sched.budget import Budgets
from tests.unit.mvcc.fakes import Member, Sink

SPAN = 100  # revisions between two cuts


def write(member, keys):
    """Put each key, and return the revisions and keys."""
    written = []
    for key in keys:
        member.store.put(key, b"", 0, False)
        written.append((member.store.current_rev, key))
    return written


def catch_up(member, watches):
    """Watch each prefix from its revision on its own stream. Return their events, and the records and keys read."""
    sinks, before = [Sink() for _ in watches], member.backend.rows_read + member.store.index.looked
    for sink, (prefix, first) in zip(sinks, watches, strict=True):
        member.hub.open_stream(sink, "client").watch(prefix, prefix + b"\xff", first, 1, [], False)
    member.loop.run(1_000_000)
    assert member.hub.slow_watchers() == 0
    events = [[(fields[2], fields[0]) for _, fields, _ in sink.seen(1)] for sink in sinks]
    return events, member.backend.rows_read + member.store.index.looked - before


@pytest.mark.parametrize("keys", [SPAN // 4, 3 * SPAN])
def test_cost_of_a_quiet_range_depends_on_its_keys_and_not_on_the_lag(keys):
    member = Member(hub=WatchHub(Budgets(), SPAN))
    write(member, [b"quiet/%d" % number for number in range(keys)])
    first = member.store.current_rev + 1
    written = write(member, [b"quiet/0" if number % 1000 == 999 else b"busy" for number in range(40 * SPAN)])
    events, cost = catch_up(member, [(b"quiet/", first)])
    assert events == [[each for each in written if each[1] != b"busy"]]
    assert cost < 2 * keys + 2 * SPAN


@pytest.mark.tier("ci")
@pytest.mark.parametrize("every", [3, 50])
def test_watchers_of_one_range_share_their_batches_wherever_they_start(every):
    member = Member(hub=WatchHub(Budgets(), SPAN))
    write(member, [b"k/%d" % number for number in range(SPAN // 4)])
    written = write(member, [b"other" if number % every else b"k/0" for number in range(100 * SPAN)])
    starts = range(SPAN, 3 * SPAN, 4)
    events, cost = catch_up(member, [(b"k/", first) for first in starts])
    assert events == [[each for each in written if each[0] >= first and each[1] != b"other"] for first in starts]
    assert cost < 3 * len(written)  # each of the 50 watchers alone would read a tenth of that, or more


@pytest.mark.parametrize("seed", range(12))
def test_random_histories_give_the_events_of_a_plain_scan(seed):
    rng = random.Random(seed)
    member = Member(hub=WatchHub(Budgets(), rng.choice([7, 20, SPAN])))
    sizes = {b"a/": 15, b"b/": 60, b"c/": 400}
    written = write(member, [b"%b%d" % (prefix, number) for prefix, size in sizes.items() for number in range(size)])
    for _ in range(6):
        weights = [rng.choice([0, 1, 30, 300]) for _ in sizes]
        prefixes = rng.choices([*sizes, b"other/"], [*weights, 100], k=rng.randrange(400))
        written += write(member, [b"%b%d" % (each, rng.randrange(sizes.get(each, 1))) for each in prefixes])
    watches = [(rng.choice(list(sizes)), rng.randrange(2, member.store.current_rev)) for _ in range(10)]
    expected = [[each for each in written if each[0] >= rev and each[1].startswith(key)] for key, rev in watches]
    assert catch_up(member, watches)[0] == expected
