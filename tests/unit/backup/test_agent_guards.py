"""The cases of the anchor, the listing lag and the snapshot limit that the archive's model does not reach."""

import io
import math
from types import SimpleNamespace

import pytest

from quorate.interfaces import NullLog
from quorate.ops.backup.agent import admission, listing_lag
from quorate.ops.backup.agent.anchor import AnchoredStore
from quorate.ops.backup.agent.continuity import Fit, Position
from quorate.ops.backup.agent.settings import AgentSettings
from quorate.ops.backup.agent.snapshot_limit import SnapshotLimit, auth_due_us, count_auth
from quorate.ops.backup.agent.standby import Standby
from quorate.ops.backup.agent.start import Starter, Tip
from quorate.ops.backup.catalog import ArchiveHistory
from quorate.ops.backup.errors import ReplacedError, StoreError
from quorate.ops.backup.journal import write_record
from quorate.ops.backup.objects import SECOND_US, history_name
from quorate.ops.backup.records import Head, head_name
from tests.support.fakes.store import MemoryStore


@pytest.fixture
def bucket():
    store = MemoryStore()
    store.page_size = 1000
    return store


def test_bucket_that_cannot_be_read_gets_uploads_but_no_deletions(bucket):
    def deny(_name):
        raise StoreError("access denied")

    store, bucket.read = AnchoredStore(bucket, "h/heads/1"), deny
    store.put("h/heads/2", io.BytesIO())
    with pytest.raises(StoreError, match="denied"):
        store.delete(["h/heads/2"])
    assert (list(bucket.objects), store.anchor) == (["h/heads/2"], "h/heads/1")


def test_locked_bucket_in_the_archives_place_gets_only_one_object(bucket):
    store, bucket.locked_s = AnchoredStore(bucket, "h/heads/1"), 60
    for name in ("h/heads/2", "h/heads/3"):
        with pytest.raises(ReplacedError, match="h/heads/1 is missing"):
            store.put(name, io.BytesIO())
    assert list(bucket.objects) == ["h/heads/2"]


def test_object_that_is_never_listed_is_an_error_and_a_deleted_one_is_not(bucket, monkeypatch):
    monkeypatch.setattr(listing_lag, "LAG_MAX_S", 0)
    bucket.lag_s = lambda: math.inf
    bucket.add("h/changes/2", b"")
    listing_lag.wait_until_listed(bucket, ["h/changes/1"])
    with pytest.raises(StoreError, match="has not listed h/changes/2"):
        listing_lag.wait_until_listed(bucket, ["h/changes/1", "h/changes/2"])


def test_bucket_that_serves_new_heads_late_keeps_its_uploads_and_is_still_checked(bucket):
    bucket.add("h/heads/1", b"")
    store, served = AnchoredStore(bucket, "h/heads/1"), {"h/heads/1"}
    bucket.exists = served.__contains__
    for name in ("h/heads/2", "h/changes/1", "h/heads/3"):
        store.put(name, io.BytesIO())
    assert len(bucket.objects) == 4
    served.clear()
    with pytest.raises(ReplacedError):
        store.put("h/heads/4", io.BytesIO())


@pytest.mark.parametrize(("read_s", "checks"), [(0.2, 20), (0.3, 2)])
def test_slow_bucket_is_checked_less_often(bucket, monkeypatch, read_s, checks):
    reads = []
    bucket.host = SimpleNamespace(monotonic=lambda: len(bucket.objects) + sum(reads))
    bucket.exists = lambda _: reads.append(read_s) or len(bucket.objects) <= 20
    store = AnchoredStore(bucket, "h/heads/first")
    for number in range(20):
        store.put(f"h/heads/{number}", io.BytesIO())
    assert len(reads) == checks
    with pytest.raises(ReplacedError):
        [store.put(f"h/heads/{number}", io.BytesIO()) for number in range(20, 36)]


def add_head(store, revision, steady_s):
    head = Head("0123456789ab", revision=revision, steady_us=steady_s * SECOND_US)
    write_record(store, head_name(history_name(1, 7), head.writer), head)
    return head


@pytest.mark.parametrize(("steady_s", "at_once"), [(5, False), (62, True)])
def test_paused_agent_applies_at_once_if_another_one_may_have_pruned_its_anchor(bucket, steady_s, at_once):
    add_head(bucket, 9, steady_s)
    writer = SimpleNamespace(history=history_name(1, 7), written=Head(revision=9, steady_us=SECOND_US))
    assert Starter(None, bucket, AgentSettings(""), NullLog()).may_replace(writer) == at_once


def test_agent_that_stood_by_does_not_take_over_in_an_older_store_at_once(bucket):
    standby, starter = Standby(None, bucket, NullLog()), Starter(None, bucket, AgentSettings(""), NullLog())
    for revision in (9, 5):
        head = add_head(bucket, revision, revision)
        standby._read_tip(7, "")
    with pytest.raises(ReplacedError, match="revision 9"):
        starter._wait_if_absent(Tip(standby.history, standby.tip), {standby.history: head})


def test_history_without_heads_inherits_no_policy_below_the_default(bucket):
    own = ArchiveHistory(bucket, history_name(1, 7))
    other = ArchiveHistory(bucket, history_name(2, 7), heads=[Head(keep="all:1h,daily:90d", time_us=1)])
    assert (
        admission._inherited_policy(own, [own, other], {other.name: Fit()}) == "all:2d,hourly:7d,daily:90d,monthly:1y"
    )


@pytest.mark.parametrize(("later_address", "is_refused"), [("a", True), ("b", False)])
def test_cluster_continues_an_empty_history_only_if_its_address_has_no_later_one(bucket, later_address, is_refused):
    empty = ArchiveHistory(bucket, history_name(1, 7), heads=[Head(revision=1, addresses=["a"], time_us=1)])
    later = ArchiveHistory(bucket, history_name(2, 7), heads=[Head(revision=9, addresses=[later_address], time_us=2)])
    fits = {empty.name: Fit(is_proven=True), later.name: Fit("it is behind")}
    choice = admission.choose([empty, later], admission.Applicant(Position(7, 8, 2, 20, "", "a", ["a"]), fits, {}))
    assert choice == (
        admission.Choice(later, objection="it is behind") if is_refused else admission.Choice(empty, True)
    )


def test_pause_between_repeated_snapshots_doubles_until_a_quiet_time():
    limit, now_s, pauses_s = SnapshotLimit(), 0, []
    for quiet_s in [0] * 11 + [300]:
        now_s += limit.wait_s("gap", now_s) + quiet_s
        limit.count("gap", now_s, now_s)
        pauses_s.append(limit.wait_s("gap", now_s))
    assert pauses_s == [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 1]
    assert limit.wait_s("auth", now_s) == 0


@pytest.mark.parametrize(("mebibytes", "burst"), [(1, 30), (256, 4), (600, 1), (8000, 1)])
def test_larger_database_gets_a_shorter_burst_of_snapshots_for_users(mebibytes, burst):
    head, pauses_s = Head(database_bytes=mebibytes << 20), []
    for _ in range(40):
        count_auth(head, auth_due_us(head))
        pauses_s.append((auth_due_us(head) - head.auth_snapshot_us) // 1_000_000)
    assert pauses_s.count(5) == burst - 1
    assert set(pauses_s[burst:]) == {300}
