"""Property tests of backup retention. The archived objects have valid names and checksums, but dummy content."""

import hashlib
import io
from contextlib import suppress

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from quorate.ops.backup.archive import Archive
from quorate.ops.backup.catalog import load_history
from quorate.ops.backup.clock import Instant
from quorate.ops.backup.errors import ArchiveError, FullError, StoreError
from quorate.ops.backup.objects import SECOND_US, segment_name, snapshot_name, to_datetime
from quorate.ops.backup.policy import DEFAULT_POLICY, changed_policy, combine_policies, parse_policy
from quorate.ops.backup.records import Horizon, encode_record, horizon_name
from quorate.ops.backup.retention import LATE_US, prune
from tests.support.fakes.store import MemoryStore

HISTORY = "0001-00000000000000aa"
TAIL = f"0123456789ab-{hashlib.sha256(b'content').hexdigest()[:16]}"
START_US = 1_800_000_000 * SECOND_US
HOUR_US = 3600 * SECOND_US
FOREIGN = ["notes.txt", f"{HISTORY}/snapshots/mine.db", f"{HISTORY}/changes/0-1.log.zst", f"{HISTORY}/writers/x.json"]
# For each retention rule, the length of the ISO timestamp prefix that identifies a period ("2027-01" for a month).
PERIODS = {"hourly": 13, "daily": 10, "monthly": 7, "yearly": 4}


steps = st.lists(
    st.tuples(
        st.sampled_from(["changes", "changes", "snapshot", "snapshot", "corrupt snapshot", "gap"]),
        st.sampled_from([1, 60, 1800, 3600, 40_000, 90_000, 3_000_000]),  # seconds since the previous step
        st.integers(0, 3),  # the number of revisions that this step adds
    ),
    max_size=40,
)
policies = st.dictionaries(
    st.sampled_from(["all", "hourly", "daily", "weekly", "monthly", "yearly"]),
    st.sampled_from(["1h", "5h", "2d", "3w", "2mo", "1y", "forever"]),
    min_size=1,
).map(lambda rules: parse_policy(",".join(f"{rule}:{age}" for rule, age in rules.items())))


def build(steps):
    """Return a store, the time of its last object, and the names of its corrupt snapshots."""
    store, time_us, revision, corrupt = MemoryStore(), START_US, 1, set()
    for name in FOREIGN:
        store.add(name, b"foreign")
    store.add(horizon_name(HISTORY), encode_record(Horizon()))
    for kind, seconds, count in [("snapshot", 0, 0), *steps]:
        time_us += seconds * SECOND_US
        if kind == "changes":
            name = segment_name(HISTORY, (revision + 1, revision + count), (time_us, time_us), TAIL)
            revision += count
        else:
            revision += 5 * (kind == "gap")
            name = snapshot_name(HISTORY, revision, time_us, "gap" if kind == "gap" else "age", TAIL)
        store.put(name, io.BytesIO(b"corrupt" if kind == "corrupt snapshot" else b"content"))
        corrupt |= {name} if kind == "corrupt snapshot" else set()
    return store, time_us, corrupt


def listed(store):
    """Return the history with its segments as they are now."""
    return load_history(store, HISTORY).without([])


def prune_at(store, policy, time_us, dry_run=False):
    return prune(Archive(store), load_history(store, HISTORY), policy, Instant(time_us, time_us), dry_run)


def restorable(history, corrupt):
    """Return the revisions that can be restored, computed independently of the production code in `History.windows`."""
    found = {each.revision for each in history.snapshots if each.name not in corrupt}
    for segment in history.segments():
        if segment.first - 1 in found:
            found |= set(range(segment.first, segment.last + 1))
    return found


def precedes_a_late_snapshot(segment, before, after):
    """Return whether a segment follows a kept snapshot, and the next snapshot came late after the first change."""
    earlier = max(each for each in before.snapshots if each.revision < segment.first)
    later = min(each for each in before.snapshots if each > earlier)
    first = next(before.segments(earlier.revision + 1, later.revision))
    return earlier in after.snapshots and later.time_us - first.start_us > before.head.snapshot_interval_us + LATE_US


@pytest.mark.tier("release")
@seed(29)
@settings(max_examples=300)
@given(steps, policies, st.sampled_from([0, 1, 50, 10_000]))
def test_prune_keeps_what_the_policy_and_a_restore_need(steps, policy, idle_h):
    store, time_us, corrupt = build(steps)
    now_us, before, objects = time_us + idle_h * HOUR_US, listed(store), dict(store.objects)
    planned = prune_at(store, policy, dry_run=True, time_us=now_us)
    assert store.objects == objects
    assert prune_at(store, policy, time_us=now_us) == planned
    after = listed(store)
    assert len(objects.keys() - store.objects.keys()) == planned.snapshots + planned.segments
    assert [store.objects[name] for name in FOREIGN] == [b"foreign"] * len(FOREIGN)

    could, can = restorable(before, corrupt), restorable(after, corrupt)
    assert max(can) == max(could)
    since_us = now_us - policy.get("all", 0)
    times = [(each.time_us, each.revision) for each in before.snapshots] + [
        (s.end_us, s.last) for s in before.segments()
    ]
    current_then = max([revision for time_us, revision in times if time_us <= since_us], default=0)
    assert {revision for revision in could if revision >= current_then} <= can

    def periods(snapshots, rule):
        young = [each for each in snapshots if each.time_us >= now_us - policy[rule] and each.name not in corrupt]
        return {to_datetime(each.time_us).isoformat()[: PERIODS[rule]] for each in young}

    for rule in PERIODS.keys() & policy.keys() if not corrupt else ():
        assert periods(after.snapshots, rule) == periods(before.snapshots, rule)
    # Check that pruning deletes enough: at most one snapshot may be older than the longest retention period.
    if not corrupt:
        assert len([each for each in after.snapshots if each.time_us < now_us - max(policy.values())]) <= 1
        if len(after.snapshots) < len(before.snapshots):
            older = [each for each in after.segments() if each.end_us < planned.base.time_us]
            assert all(precedes_a_late_snapshot(each, before, after) for each in older)

    left = dict(store.objects)
    prune_at(store, policy, time_us=now_us)
    assert store.objects.keys() == left.keys()


@pytest.mark.tier("ci")
@seed(29)
@settings(max_examples=100)
@given(steps, policies, policies, st.integers(0, 20))
def test_interrupted_prune_deletes_only_objects_that_it_recorded_as_expired(steps, first, second, deletions):
    store, time_us, corrupt = build(steps)
    before = listed(store)
    for policy, store.changes_left in ((first, deletions), (second, 10**9)):
        with suppress(StoreError):
            prune_at(store, policy, time_us=time_us)
        after = listed(store)
        for item in [*before.snapshots, *before.segments()]:
            assert item.name in store.objects or after.horizon.expires(item)
        assert max(restorable(after, corrupt)) == max(restorable(before, corrupt))
    assert not any(after.horizon.expires(item) for item in [*after.snapshots, *after.segments()])


def test_default_policy_can_restore_the_state_before_a_mistake_that_follows_an_idle_week():
    # The last good write creates revision 2, on the same day as the archive's first snapshot.
    finish = [("changes", 3 * 3600, 1), ("snapshot", 1, 0)]
    mistake = [("changes", 7 * 86400, 1), ("snapshot", 1, 0)]
    store, time_us, _ = build([*finish, *mistake])
    prune_at(store, parse_policy(DEFAULT_POLICY), time_us=time_us + 72 * HOUR_US)
    assert restorable(listed(store), set()) == {2, 3}


@pytest.mark.tier("ci")
@seed(41)
@given(steps, st.lists(st.integers(0, 400), min_size=1, max_size=4))
def test_repeated_prunes_keep_the_snapshot_that_was_newest_at_each_midnight(steps, pauses_h):
    store, now_us, _ = build([step for step in steps if step[0] != "corrupt snapshot"])
    snapshots, day_us = listed(store).snapshots, 24 * HOUR_US
    for pause_h in pauses_h:
        now_us += pause_h * HOUR_US
        prune_at(store, parse_policy("daily:30d"), time_us=now_us)
        for days_ago in range(30):
            earlier = [each for each in snapshots if each.time_us < (now_us // day_us - days_ago) * day_us]
            assert not earlier or earlier[-1].name in store.objects


@pytest.mark.tier("ci")
@seed(43)
@given(steps, policies, st.sampled_from([0, 50, 1000]))
def test_prune_of_a_store_that_stays_full_loses_nothing_that_its_record_needs(steps, policy, idle_h):
    steps = [step for step in steps if step[0] != "corrupt snapshot"]
    (usual, time_us, _), (full, _, _) = build(steps), build(steps)
    now_us = time_us + idle_h * HOUR_US
    prune_at(usual, policy, now_us)
    for full.is_full in (True, True, False):
        with suppress(FullError):
            prune_at(full, policy, now_us)
    assert listed(full).windows() == listed(usual).windows()


def test_prune_frees_space_in_a_full_store():
    store, time_us, _ = build([("changes", 60, 1), ("snapshot", 60, 0)] * 3)
    store.is_full = True
    with pytest.raises(FullError):
        prune_at(store, parse_policy("all:1h"), time_us + 2 * HOUR_US)
    assert restorable(listed(store), set()) == {4}


def test_policy_ignores_case_spaces_and_a_trailing_comma():
    assert parse_policy(" ALL: 2d, Hourly:7D ,daily:30 d,monthly:1y,") == parse_policy(DEFAULT_POLICY)


@pytest.mark.parametrize("text", ["", "2d", "all", "all:2", "all:-1d", "all:1d,all:2d", "daily:7m", "all:6M", "day:1d"])
def test_invalid_retention_policy_is_refused(text):
    with pytest.raises(ArchiveError, match="invalid retention rule"):
        parse_policy(text)


def test_history_with_a_gap_lists_its_last_segment_even_if_that_has_no_revisions():
    store, _, _ = build([("changes", 1, 3), ("snapshot", 1, 0), ("changes", 1, 0)])
    first, last = listed(store).segments()
    store.delete([first.name])
    assert list(listed(store).segments()) == [last]


@pytest.mark.parametrize(
    ("name", "faulty"),
    [
        ("quorate.ops.backup.retention._with_ends", lambda *_: Horizon(snapshot_name(HISTORY, 9, 0, "age", TAIL))),
        ("quorate.ops.backup.objects.Segment.follows", lambda *_: False),
    ],
)
def test_faulty_decision_cannot_delete_the_newest_state(name, faulty, monkeypatch):
    store, time_us, _ = build([("changes", 60, 1), ("snapshot", 60, 0), ("changes", 60, 1)])
    monkeypatch.setattr(name, faulty)
    with pytest.raises(AssertionError, match="retention would delete"):
        prune_at(store, parse_policy("all:1h"), time_us + 2 * HOUR_US)
    assert restorable(listed(store), set()) == {1, 2, 3}


def test_combined_policy_has_the_longest_age_of_each_rule():
    assert (
        combine_policies("all:2d, daily:5w,", "", "all:36h,daily:forever,yearly:1y") == "all:2d,daily:forever,yearly:1y"
    )


@pytest.mark.parametrize(
    ("recorded", "changes", "result"),
    [
        ("", "", DEFAULT_POLICY),
        ("", "monthly:3y", "all:2d,hourly:7d,daily:30d,monthly:3y"),
        ("all:9d, Daily: 1y,", "yearly:forever,daily:2y", "all:9d,daily:2y,yearly:forever"),
        ("all:9d,daily:1y", "daily: OFF ,weekly:off", "all:9d"),
        ("daily:1y", "daily:off", "all:0s"),
    ],
)
def test_a_rule_that_is_not_named_keeps_its_age(recorded, changes, result):
    parse_policy(changes or result)
    assert changed_policy(recorded, changes) == changed_policy(result, changes) == result
