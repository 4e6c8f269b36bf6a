"""Finding a time in the segments of several writers."""

from quorate.ops.backup.catalog import load_history
from quorate.ops.backup.objects import SECOND_US, segment_name
from quorate.ops.backup.timeline import matches
from tests.support.fakes.store import MemoryStore
from tests.unit.backup.uploader import HISTORY, OLD, START_US, Uploader


def test_segment_that_spans_a_pause_does_not_hide_those_of_another_writer():
    store = MemoryStore()
    Uploader(store, "a", OLD, 0).snapshot().until(5)  # revision 3 at 2 s
    paused = segment_name(HISTORY, (2, 5), (START_US + SECOND_US, START_US + 9 * SECOND_US), f"{'b' * 12}-{'0' * 16}")
    store.add(paused, b"")
    (match,) = matches(load_history(store, HISTORY), START_US + 2 * SECOND_US)
    assert [(each.first, each.last) for each in match.straddling] == [(2, 5), (3, 3)]
