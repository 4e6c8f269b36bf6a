"""Tests of the lessor (the lease manager), with virtual time and a dictionary in place of the database."""

import random

import pytest

from quorate.errors import LEASE_EXIST, LEASE_NOT_FOUND, LEASE_TTL_TOO_LARGE, CorruptError, RpcError
from quorate.lease.lessor import CHECKPOINT_INTERVAL_NS, FOREVER, SECOND, Lessor
from quorate.sched.thresholds import thresholds
from quorate.storage import schema
from quorate.storage.backend import Backend


class DictBackend(Backend):
    def __init__(self) -> None:
        self.data: dict[tuple[bytes, bytes], bytes] = {}

    def put(self, bucket: bytes, key: bytes, value: bytes) -> None:
        self.data[bucket, key] = value

    def delete(self, bucket: bytes, key: bytes) -> None:
        self.data.pop((bucket, key), None)

    def get(self, bucket: bytes, key: bytes) -> bytes | None:
        return self.data.get((bucket, key))

    def part(self, bucket: bytes, start: bytes, end: bytes, limit: int) -> tuple[list[tuple[bytes, bytes]], bytes]:
        rows = sorted((k, v) for (b, k), v in self.data.items() if b == bucket and start <= k < end)[:limit]
        return rows, rows[-1][0] + b"\x00" if len(rows) == limit else b""


def make(checkpoints: bool = False, persist: bool = False) -> tuple[Lessor, DictBackend]:
    backend = DictBackend()
    return Lessor(backend, 2, 7 * SECOND, checkpoints, persist), backend


def promote(lessor: Lessor, extend_ns: int, now_ns: int) -> None:
    lessor.promote(extend_ns, now_ns)
    while lessor.settle(7):
        pass


def raises(error: RpcError, call: object, *args: object) -> None:
    with pytest.raises(RpcError) as caught:
        call(*args)  # type: ignore[operator]
    assert caught.value is error


def test_grant_enforces_ttl_limits_and_unique_id_and_persists_the_lease() -> None:
    lessor, backend = make()
    assert lessor.grant(1, 60, 0).ttl_s == 60
    assert lessor.grant(2, 0, 0).ttl_s == 2
    assert lessor.grant(-5, -1, 0).ttl_s == 2
    assert lessor.grant(3, 9_000_000_000, 0).ttl_s == 9_000_000_000
    raises(LEASE_TTL_TOO_LARGE, lessor.grant, 4, 9_000_000_001, 0)
    raises(LEASE_EXIST, lessor.grant, 1, 60, 0)
    raises(LEASE_NOT_FOUND, lessor.grant, 0, 60, 0)
    assert backend.data[b"lease", bytes.fromhex("0000000000000001")] == bytes.fromhex("0801103c")
    assert backend.data[b"lease", bytes.fromhex("fffffffffffffffb")] == bytes.fromhex("08fbffffffffffffffff011002")
    assert lessor.granted_total == 4


def test_revoked_leases_do_not_accumulate_in_the_expiry_queue() -> None:
    lessor, _ = make()
    lessor.promote(0, 0)
    lessor.grant(1, 60, 0)
    for _ in range(10_000):
        lessor.grant(2, 1_000_000_000, 0)
        lessor.revoke(2)
    assert len(lessor.expiries._order) < 2_000
    assert len(lessor.expiries) == 1
    assert lessor.expired(60 * SECOND, 9) == [1]


def test_recover_loads_stored_leases_and_detects_corrupt_records() -> None:
    lessor, backend = make()
    lessor.grant(7, 30, 0)
    lessor.grant(-7, 31, 0)
    again = Lessor(backend, 2, 7 * SECOND)
    again.recover()
    assert [(lease.id, lease.ttl_s) for lease in again.leases()] == [(7, 30), (-7, 31)]
    assert all(lease.expiry_ns == FOREVER for lease in again.leases())
    backend.data[b"lease", schema.lease_key(9)] = schema.encode_lease(8, 1, 0)
    with pytest.raises(CorruptError, match="does not match the lease ID 8"):
        again.recover()
    backend.data[b"lease", schema.lease_key(9)] = b"\xff"
    with pytest.raises(CorruptError, match="bucket lease"):
        again.recover()


def test_keys_move_between_leases_and_are_detached_on_revoke() -> None:
    lessor, backend = make()
    lessor.grant(1, 60, 0)
    lessor.grant(2, 60, 0)
    for key in (b"b", b"a", b"c"):
        lessor.attach(1, key)
    lessor.attach(2, b"b")
    lessor.attach(99, b"z")
    assert (lessor.lease_of(b"a"), lessor.lease_of(b"b"), lessor.lease_of(b"z")) == (1, 2, 0)
    lessor.detach(1, b"b")
    assert lessor.lease_of(b"b") == 2
    lessor.revoke(1)
    assert lessor.lease_of(b"a") == 0
    assert not lessor.exists(1)
    raises(LEASE_NOT_FOUND, lessor.revoke, 1)
    assert set(backend.data) == {(b"lease", schema.lease_key(2))}


def test_leases_expire_only_on_the_primary_lessor() -> None:
    lessor, _ = make()
    lessor.grant(1, 5, 0)
    assert lessor.expired(10**18, 500) == []
    promote(lessor, 1 * SECOND, 100 * SECOND)
    assert lessor.expired(106 * SECOND - 1, 500) == []
    assert lessor.expired(106 * SECOND, 500) == [1]
    # An expired lease is reported again if it was not revoked within the retry interval.
    assert lessor.expired(107 * SECOND, 500) == []
    assert lessor.expired(113 * SECOND, 500) == [1]
    lessor.demote()
    assert lessor.expired(10**18, 500) == []


def test_renewal_extends_expiry_without_reordering_the_expiry_queue() -> None:
    lessor, _ = make()
    lessor.promote(0, 0)
    lessor.grant(1, 5, 0)
    lease = lessor.lookup(1)
    assert lease is not None
    scan_ns = lease.scan_ns
    for second in range(1, 20):
        assert lessor.renew(1, second * SECOND) == 5
        assert second > 4 or lease.scan_ns == scan_ns
        assert lessor.expired(second * SECOND, 500) == []
    assert lessor.expired(24 * SECOND - 1, 500) == []
    assert lessor.expired(24 * SECOND, 500) == [1]
    raises(LEASE_NOT_FOUND, lessor.renew, 2, 0)


def test_expired_leases_are_returned_oldest_first_up_to_the_limit() -> None:
    lessor, _ = make()
    lessor.promote(0, 0)
    for lease_id in range(1, 11):
        lessor.grant(lease_id, 20 - lease_id, 0)
    assert lessor.expired(100 * SECOND, 4) == [10, 9, 8, 7]
    assert lessor.expired(100 * SECOND, 4) == [6, 5, 4, 3]
    assert lessor.expired(100 * SECOND, 4) == [2, 1]


def test_new_leader_spreads_out_simultaneous_lease_expiries() -> None:
    lessor, _ = make()
    for lease_id in range(1, 5_001):
        lessor.grant(lease_id, 10, 0)
    promote(lessor, SECOND, 0)
    seconds: dict[int, int] = {}
    for lease in lessor.leases():
        assert lease.expiry_ns >= 11 * SECOND
        second = lease.expiry_ns // SECOND
        seconds[second] = seconds.get(second, 0) + 1
    assert max(seconds.values()) <= thresholds().lease_expiries_per_second
    assert len(seconds) == 7
    few, _ = make()
    for lease_id in range(1, 900):
        few.grant(lease_id, 10, 0)
    promote(few, SECOND, 0)
    assert {lease.expiry_ns for lease in few.leases()} == {11 * SECOND}


def test_new_leader_assigns_lease_expiry_times_incrementally() -> None:
    lessor, _ = make()
    for lease_id in range(1, 101):
        lessor.grant(lease_id, 10, 0)
    lessor.promote(0, 0)
    assert lessor.settle(40)
    assert len(lessor.expired(20 * SECOND, 500)) == 40, "leases without an expiry time must not expire yet"
    # A lease that is looked up or renewed gets its expiry time immediately.
    assert lessor.lookup(1).expiry_ns == 10 * SECOND  # type: ignore[union-attr]
    assert lessor.renew(2, 5 * SECOND) == 10
    lessor.revoke(3)
    lessor.grant(3, 60, 0)
    while lessor.settle(40):
        pass
    assert len(lessor.expired(20 * SECOND, 500)) == 60 - 1
    assert len(lessor.expiries) == 100
    # Leadership changes again before all leases have been given an expiry time.
    lessor.promote(0, 100 * SECOND)
    lessor.settle(40)
    lessor.demote()
    promote(lessor, 0, 200 * SECOND)
    assert lessor.expired(210 * SECOND - 1, 500) == []
    assert len(lessor.expired(210 * SECOND, 500)) == 99


def test_expiry_and_checkpoint_scans_work_in_bounded_batches() -> None:
    lessor, _ = make(checkpoints=True)
    lessor.promote(0, 0)
    for lease_id in range(1, 10_001):
        lessor.grant(lease_id, 1000, 0)
        lessor.renew(lease_id, 900 * SECOND)
    # At 1001 s the original expiry times have passed, so the scan must visit every lease to find that it was renewed.
    rounds = 0
    while lessor.behind(1001 * SECOND):
        assert lessor.expired(1001 * SECOND, 500) == []
        rounds += 1
    assert rounds == 5
    assert len(lessor.due_checkpoints(1001 * SECOND, 1000)) == 1000


def test_checkpoints_preserve_remaining_ttl_across_leader_change_and_restart() -> None:
    lessor, backend = make(checkpoints=True, persist=True)
    lessor.promote(0, 0)
    lessor.grant(1, 1000, 0)
    lessor.grant(2, 200, 0)
    assert lessor.due_checkpoints(CHECKPOINT_INTERVAL_NS - 1, 1000) == []
    assert lessor.due_checkpoints(CHECKPOINT_INTERVAL_NS, 1000) == [(1, 700)]
    lessor.checkpoint(1, 700)
    lessor.checkpoint(3, 5)
    assert backend.data[b"lease", schema.lease_key(1)] == schema.encode_lease(1, 1000, 700)
    assert lessor.due_checkpoints(2 * CHECKPOINT_INTERVAL_NS, 1000) == [(1, 400)]
    # A new leader counts down from the checkpointed TTL.
    lessor.demote()
    lessor.promote(10 * SECOND, 0)
    assert lessor.lookup(1).expiry_ns == 710 * SECOND  # type: ignore[union-attr]
    again = Lessor(backend, 2, 7 * SECOND)
    again.recover()
    assert again.lookup(1).remaining_ttl_s == 700  # type: ignore[union-attr]
    assert lessor.renew(1, 0) == 1000
    assert lessor.lookup(1).expiry_ns == 1000 * SECOND  # type: ignore[union-attr]


def test_checkpoints_continue_after_a_dropped_proposal_or_a_renewal() -> None:
    lessor, _ = make(checkpoints=True)
    lessor.promote(0, 0)
    lessor.grant(1, 1000, 0)
    interval_s = CHECKPOINT_INTERVAL_NS // SECOND
    seen = []
    for now_s in range(5 * interval_s):
        for _, remaining_ttl_s in lessor.due_checkpoints(now_s * SECOND, 10):
            seen.append((now_s, remaining_ttl_s))
            if now_s != 2 * interval_s:  # Simulate the loss of the second checkpoint proposal by skipping it.
                lessor.checkpoint(1, remaining_ttl_s)
        if now_s == 950:  # Renew the lease with less than one checkpoint interval left.
            lessor.checkpoint(1, 0)
            lessor.renew(1, now_s * SECOND)
    assert seen == [(300, 700), (600, 400), (900, 100), (1200, 750)]


def test_checkpoint_is_stored_only_if_persistence_is_enabled() -> None:
    lessor, backend = make()
    lessor.grant(1, 1000, 0)
    lessor.checkpoint(1, 700)
    assert backend.data[b"lease", schema.lease_key(1)] == schema.encode_lease(1, 1000, 0)
    lessor.checkpoint(1, 600, persist=True)
    assert backend.data[b"lease", schema.lease_key(1)] == schema.encode_lease(1, 1000, 600)
    # A remaining TTL of 0 clears the checkpoint. This updates the database even without `persist=True`.
    lessor.checkpoint(1, 0)
    assert backend.data[b"lease", schema.lease_key(1)] == schema.encode_lease(1, 1000, 0)


@pytest.mark.parametrize("seed", range(20))
def test_lease_expiry_matches_reference_model(seed: int) -> None:
    """Compare random grants, renewals, revocations and expiry scans with a dictionary of expiry times."""
    rng = random.Random(seed)
    lessor, _ = make()
    lessor.promote(0, 0)
    now = 0
    expiry: dict[int, int] = {}
    for _ in range(400):
        now += rng.randrange(2 * SECOND)
        choice = rng.randrange(4)
        lease_id = rng.randrange(1, 30)
        if choice == 0 and lease_id not in expiry:
            ttl = rng.randrange(1, 20)
            lessor.grant(lease_id, ttl, now)
            expiry[lease_id] = now + max(ttl, 2) * SECOND
        elif choice == 1 and expiry.get(lease_id, 0) > now:
            expiry[lease_id] = now + lessor.renew(lease_id, now) * SECOND
        elif choice == 2 and lease_id in expiry:
            lessor.revoke(lease_id)
            del expiry[lease_id]
        else:
            found = lessor.expired(now, 500)
            assert sorted(found) == sorted(key for key, at in expiry.items() if at <= now)
            for key in found:
                lessor.revoke(key)
                del expiry[key]
