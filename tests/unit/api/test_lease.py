"""The Lease service: grants, lookups and the keepalive stream."""

import random

import pytest

from quorate import errors
from quorate.api import lease
from quorate.api.lease import scan_keep_alive
from quorate.lease.lessor import Lease
from quorate.proto import rpc_pb2 as pb
from quorate.server.shared.lease_lists import key_fields
from tests.unit.api.fakes import ApiHarness, text_of

PREFIX = "/etcdserverpb.Lease/"
KEEP_ALIVE = PREFIX + "LeaseKeepAlive"


@pytest.fixture
def api():
    return ApiHarness()


def grant(api, lease_id=5, ttl=60):
    request = pb.LeaseGrantRequest(ID=lease_id, TTL=ttl)
    return api.answer(PREFIX + "LeaseGrant", request, pb.LeaseGrantResponse)


def keep_alive(lease_id):
    return pb.LeaseKeepAliveRequest(ID=lease_id)


def take(call):
    return [(response.ID, response.TTL) for response in call.take(pb.LeaseKeepAliveResponse)]


def test_grant_enforces_ttl_limits_unique_id_and_quota(api):
    response = grant(api, 5, 1)
    assert (response.ID, response.TTL, response.header.revision) == (5, 2, 1)
    assert grant(api, 0).ID != 0
    request = pb.LeaseGrantRequest(ID=5, TTL=60)
    assert api.error(PREFIX + "LeaseGrant", request) == text_of(errors.LEASE_EXIST)
    request = pb.LeaseGrantRequest(TTL=9_000_000_001)
    assert api.error(PREFIX + "LeaseGrant", request) == text_of(errors.LEASE_TTL_TOO_LARGE)
    api.server.has_space = False
    assert api.error(PREFIX + "LeaseGrant", pb.LeaseGrantRequest(TTL=5)) == text_of(errors.NO_SPACE)


def test_revoke_deletes_keys(api):
    grant(api)
    api.put(b"k", lease=5)
    request = pb.LeaseRevokeRequest(ID=5)
    assert api.answer(PREFIX + "LeaseRevoke", request, pb.LeaseRevokeResponse).header.revision == 3
    assert api.get(b"k") is None
    assert api.error(PREFIX + "LeaseRevoke", request) == text_of(errors.LEASE_NOT_FOUND)


def test_time_to_live_returns_remaining_ttl_and_sorted_keys(api):
    grant(api)
    api.put(b"b", lease=5)
    api.put(b"a", lease=5)
    api.server.loop.now_ns += 10_500_000_000
    response = api.answer(
        PREFIX + "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=5, keys=True), pb.LeaseTimeToLiveResponse
    )
    assert (response.ID, response.TTL, response.grantedTTL, list(response.keys)) == (5, 49, 60, [b"a", b"b"])
    assert response.header.revision == 3
    response = api.answer(PREFIX + "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=5), pb.LeaseTimeToLiveResponse)
    assert list(response.keys) == []
    response = api.answer(
        PREFIX + "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=6, keys=True), pb.LeaseTimeToLiveResponse
    )
    assert (response.ID, response.TTL, response.grantedTTL) == (6, -1, 0)
    api.server.outcome = errors.LEADER_CHANGED
    assert api.error(PREFIX + "LeaseTimeToLive", pb.LeaseTimeToLiveRequest(ID=5)) == text_of(errors.LEADER_CHANGED)


def test_leases_are_listed_in_order_of_expiry(api):
    grant(api, 5, 60)
    grant(api, 6, 30)
    response = api.answer(PREFIX + "LeaseLeases", pb.LeaseLeasesRequest(), pb.LeaseLeasesResponse)
    assert [status.ID for status in response.leases] == [6, 5]


def test_listing_many_leases_spans_several_loop_iterations(api):
    for lease_id in range(1, 10_001):
        api.server.lessor.grant(lease_id, 20_000 - lease_id, 0)
    call = api.call(PREFIX + "LeaseLeases", pb.LeaseLeasesRequest())
    turns = 0
    while not call.ended:
        api.server.loop.turn()
        turns += 1
    assert turns > 1
    (response,) = call.take(pb.LeaseLeasesResponse)
    assert [status.ID for status in response.leases] == list(range(10_000, 0, -1))


def test_many_keys_of_a_lease_are_listed_in_order():
    lease = Lease(1, 60, 0)
    for number in range(5_500):
        lease.attach(b"%d" % number)
    parts = list(key_fields(lease))
    assert len(parts) == 12
    assert list(pb.LeaseTimeToLiveResponse.FromString(b"".join(parts)).keys) == sorted(lease.keys)


def test_long_keys_of_a_lease_are_listed_a_few_at_a_time():
    lease = Lease(1, 60, 0)
    for number in range(30):
        lease.attach(b"%03d" % number + bytes(100_000))
    parts = [part for part in key_fields(lease) if part]
    assert max(map(len, parts)) < 400_000
    assert list(pb.LeaseTimeToLiveResponse.FromString(b"".join(parts)).keys) == sorted(lease.keys)


def test_keep_alive_answers_each_request(api):
    grant(api)
    call = api.stream(KEEP_ALIVE, keep_alive(5), keep_alive(6), keep_alive(5))
    assert take(call) == [(5, 60), (6, 0), (5, 60)]
    call.half_close()
    assert call.finished


@pytest.mark.parametrize("lease_id", [0, 1, 128, 1 << 62, (1 << 63) - 1, -1, -(1 << 63)])
def test_keep_alive_response_is_encoded_like_protobuf(api, lease_id):
    if lease_id:
        grant(api, lease_id)
    (raw,) = api.stream(KEEP_ALIVE, keep_alive(lease_id)).messages
    header = pb.LeaseKeepAliveResponse.FromString(raw).header
    assert raw == pb.LeaseKeepAliveResponse(header=header, ID=lease_id, TTL=60 if lease_id else 0).SerializeToString()


def test_scanned_keep_alive_has_the_id_that_protobuf_parses():
    rng = random.Random(1)
    scanned = 0
    for _ in range(5000):
        raw = bytearray(keep_alive(rng.getrandbits(rng.randrange(1, 64))).SerializeToString())
        at = rng.randrange(len(raw) + 1)
        raw[at : at + rng.randrange(2)] = rng.choices([0, 1, 0x08, 0x10, 0x7F, 0x80, 0xFF], k=rng.randrange(3))
        if lease_id := scan_keep_alive(bytes(raw)):
            scanned += 1
            assert lease_id == pb.LeaseKeepAliveRequest.FromString(bytes(raw)).ID
    assert 500 < scanned < 4500


def test_keep_alive_responses_are_ordered_and_carry_the_revision_before_renewal(api):
    grant(api)
    api.server.hold = True
    call = api.stream(KEEP_ALIVE, keep_alive(5), keep_alive(6))
    call.half_close()
    api.server.hold = False
    api.put(b"k")
    api.server.release()
    first, second = call.take(pb.LeaseKeepAliveResponse)
    assert (first.ID, first.header.revision, second.ID, second.header.revision) == (5, 1, 6, 2)
    assert call.finished


def test_keep_alive_stream_fails_on_timeout_but_not_on_unknown_lease(api):
    api.server.outcome = errors.TIMEOUT
    call = api.stream(KEEP_ALIVE, keep_alive(5), keep_alive(6))
    assert call.error is errors.TIMEOUT
    api.server.outcome = errors.LEASE_NOT_FOUND
    call = api.stream(KEEP_ALIVE, keep_alive(5))
    assert take(call) == [(5, 0)]


def test_keep_alive_sends_nothing_after_client_disconnects(api):
    api.server.hold = True
    call = api.stream(KEEP_ALIVE, keep_alive(5), keep_alive(6))
    call.reset()
    api.server.release()
    assert call.messages == []


def test_keep_alive_waits_for_a_slow_client(api):
    grant(api)
    call = api.stream(KEEP_ALIVE)
    call.waiting = 2 << 20
    for _ in range(10):
        call.receive(keep_alive(5))
    assert take(call) == []
    call.drain()
    assert len(take(call)) == 10


@pytest.mark.parametrize("pausable", [True, False])
def test_many_queued_keep_alives_pause_the_stream_or_else_end_it(api, monkeypatch, pausable):
    monkeypatch.setattr(lease, "KEEPALIVES_MAX", 100)
    grant(api)
    call, loop = api.stream(KEEP_ALIVE), api.server.loop
    call.waiting, call.pausable = 2 << 20, pausable
    for _ in range(250):
        call.receive(keep_alive(5))
    loop.run_until(lambda: api.server.budgets.actions.all)
    assert list(api.server.budgets.actions.all) == [("queued_keepalives", "delayed" if pausable else "canceled")]
    if pausable:
        assert len(call.paused_requests) == 150
        call.drain()
        loop.run_until(lambda: len(call.messages) == 250)
        assert (call.error, call.paused_requests) == (None, None)
    else:
        assert call.error.code == errors.RESOURCE_EXHAUSTED


def test_burst_of_keep_alives_is_processed_in_batches_without_recursion(api):
    grant(api)
    api.server.hold = True
    call = api.stream(KEEP_ALIVE, *[keep_alive(5) for _ in range(5000)])
    api.server.hold = False
    api.server.release()
    answers = take(call)
    assert 0 < len(answers) < 500, "the stream must yield to other work between batches"
    api.server.loop.run()
    assert len(answers + take(call)) == 5000


def test_slow_keep_alives_yield_to_the_event_loop(api):
    grant(api)
    renew = api.server.renew

    def slowly(lease_id, then):
        api.server.loop.now_ns += 2_000_000
        renew(lease_id, then)

    api.server.renew = slowly
    api.server.hold = True
    call = api.stream(KEEP_ALIVE, *[keep_alive(5) for _ in range(5)])
    api.server.hold = False
    api.server.release()
    for answered in (2, 1, 1, 1):
        assert len(take(call)) == answered
        api.server.loop.turn()
