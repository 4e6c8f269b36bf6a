"""A restore applies only the changes that descend from its snapshot, and needs a choice if a history is split."""

from dataclasses import replace

import pytest

from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import acknowledge, load_histories
from quorate.ops.backup.clock import Instant
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.backup.host import Host
from quorate.ops.backup.journal import write_split
from quorate.ops.backup.objects import DAY_US
from quorate.ops.backup.policy import parse_policy
from quorate.ops.backup.records import Split
from quorate.ops.backup.retention import prune
from quorate.ops.backup.summary import summarize
from quorate.ops.backup.target import Target, choose_history
from quorate.ops.doctor import backup as doctor
from tests.support.fakes.store import MemoryStore
from tests.unit.backup.uploader import HISTORY, OLD, ROLLED_BACK, START_US, Uploader, delete, problems, restored

FIRST_SNAPSHOT = "snapshots/0*1-"


class _Impatient(Host):
    def sleep(self, seconds):
        pass


def fork(cluster):
    """Return two writers that have both continued revision 4. The first has a snapshot of revision 7."""
    store = MemoryStore()
    parent = Uploader(store, "a", OLD, 0).snapshot().until(4)
    first = Uploader(store, "b", OLD, 10, parent.head).until(7).snapshot()
    return store, first, Uploader(store, "c", cluster, 20, parent.head)


def test_changes_of_a_copy_are_not_applied_to_a_later_snapshot_of_the_original():
    store, _, copy = fork(ROLLED_BACK)
    copy.until(9)
    with pytest.raises(ArchiveError, match="different changes at revision 5"):
        restored(store)
    delete(store, FIRST_SNAPSHOT)
    with pytest.raises(ArchiveError, match=r"nothing shows .* --revision 7"):
        restored(store)


@pytest.mark.parametrize("expired", ["^$", FIRST_SNAPSHOT, "changes/0*7-.*c{12}"], ids=["none", "snapshot", "overlap"])
def test_agent_that_overlapped_in_a_takeover_continues_the_snapshot_of_the_other(expired):
    store, _, second = fork(OLD)
    second.until(9)
    delete(store, expired)
    assert restored(store) == OLD[:8]


def test_writer_is_admitted_by_an_overlap_that_is_read_after_its_own_segment():
    store = MemoryStore()
    Uploader(store, "a", OLD, 1).snapshot().until(2)
    Uploader(store, "b", OLD, 0).until(4, step=3)
    assert restored(store) == OLD[:3]


def test_writer_that_names_only_a_lost_snapshot_is_linked_by_the_first_heads():
    store = MemoryStore()
    first = Uploader(store, "a", OLD, 0).snapshot().until(4)
    second = Uploader(store, "b", OLD, 10, first.head).snapshot()
    third = Uploader(store, "c", OLD, 20, second.head).snapshot().until(6)
    delete(store, f"{FIRST_SNAPSHOT}|changes/.*a{{12}}|{third.head.snapshot}")
    assert restored(store) == OLD[:5]


def split(copy_until=9, copy_has_snapshot=False):
    """The original has revision 8, from two writers. The copy began from the first of them."""
    store = MemoryStore()
    original = Uploader(store, "a", OLD, 0).snapshot().until(4)
    copy = Uploader(store, "c", ROLLED_BACK, 10, replace(original.head)).until(copy_until)
    if copy_has_snapshot:
        copy.snapshot()
    original.until(6).snapshot()
    write_split(store, HISTORY, [original.head.writer, copy.head.writer], Split())
    Uploader(store, "b", OLD, 30, original.head).until(8)
    return store


@pytest.mark.parametrize(("copy_until", "copy_has_snapshot"), [(4, False), (4, True), (6, False), (9, True)])
def test_split_needs_a_choice_and_each_side_restores_its_own_keys(copy_until, copy_has_snapshot):
    store = split(copy_until, copy_has_snapshot)
    with pytest.raises(ArchiveError, match="is split") as refusal:
        restored(store)
    for writer, cluster, last in [("a" * 12, OLD, 8), ("c" * 12, ROLLED_BACK, copy_until)]:
        label = f"{HISTORY}/{writer}"
        assert f"`quorate restore memory --history={label}` for revisions 1 to {last} " in str(refusal.value)
        assert restored(store, history=label) == cluster[: last - 1]
        assert all(restored(store, each, history=label) == cluster[: each - 1] for each in range(1, last))


def test_split_still_needs_a_choice_if_the_heads_of_one_side_are_lost():
    store = split(copy_has_snapshot=True)
    delete(store, r"(heads|writers)/.*c{12}")
    with pytest.raises(ArchiveError, match="is split"):
        restored(store)
    assert restored(store, history=f"{HISTORY}/{'c' * 12}") == ROLLED_BACK[:8]


def test_split_is_reported_and_kept_until_a_side_is_chosen():
    store, later = split(), Instant(START_US + 9 * DAY_US, START_US + 9 * DAY_US)
    before, store.host = dict(store.objects), _Impatient()
    with pytest.raises(ArchiveError, match=r"nothing is deleted .* `quorate backup acknowledge memory --history="):
        prune(Archive(store), load_histories(store)[0], parse_policy("all:1h"), later)
    assert not acknowledge(load_histories(store)[0])
    assert store.objects == before
    assert "is split" in problems(store)[0]
    assert [advice for _, _, advice in doctor._contents(summarize(store)["histories"])] == [doctor.SPLIT]

    assert acknowledge(choose_history(load_histories(store), Target(history=f"1/{'b' * 12}")))
    assert restored(store) == OLD[:7]
    assert restored(store, history=f"1/{'c' * 12}") == ROLLED_BACK[:8]
    assert not problems(store)
    assert not list(doctor._contents(summarize(store)["histories"]))
    assert acknowledge(choose_history(load_histories(store), Target(history=f"1/{'c' * 12}")))
    assert restored(store) == ROLLED_BACK[:8]
