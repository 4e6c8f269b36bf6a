"""The Cluster, Maintenance, Auth and Health gRPC services."""

import hashlib

import pytest

from quorate import errors
from quorate.api.snapshot import BLOB_BYTES, LARGE_BYTES
from quorate.membership.version import Downgrade
from quorate.proto import health_pb2
from quorate.proto import rpc_pb2 as pb
from quorate.sched.limits import SNAPSHOT_STALL_NS
from quorate.sched.pacing import PACED_HEADER
from quorate.server.shared.state import CLOSING, DIVERGED, SERVING, STARTING
from tests.unit.api.fakes import CONNECTION_BYTES, ApiHarness, text_of

CLUSTER, MAINTENANCE = "/etcdserverpb.Cluster/", "/etcdserverpb.Maintenance/"
AUTH, HEALTH = "/etcdserverpb.Auth/", "/grpc.health.v1.Health/"


@pytest.fixture
def api():
    return ApiHarness()


# Tests of the Cluster service


def test_member_list_returns_members_and_needs_quorum_only_if_linearizable(api):
    response = api.answer(CLUSTER + "MemberList", pb.MemberListRequest(linearizable=True), pb.MemberListResponse)
    assert (response.header.cluster_id, response.header.member_id, response.header.revision) == (99, 7, 0)
    (member,) = response.members
    assert (member.ID, member.name, member.isLearner) == (7, "m1", False)
    assert (list(member.peerURLs), list(member.clientURLs)) == (["http://p:1"], ["http://c:1"])
    api.server.read_error = errors.TIMEOUT
    assert api.error(CLUSTER + "MemberList", pb.MemberListRequest(linearizable=True)) == text_of(errors.TIMEOUT)
    assert api.call(CLUSTER + "MemberList", pb.MemberListRequest()).error is None


def test_member_add_sorts_peer_urls_and_returns_the_new_member(api):
    request = pb.MemberAddRequest(peerURLs=["http://b:1", "http://a:1"], isLearner=True)
    response = api.answer(CLUSTER + "MemberAdd", request, pb.MemberAddResponse)
    assert api.server.cluster_requests == [("add", ["http://a:1", "http://b:1"], True)]
    assert (response.member.ID, list(response.member.peerURLs)) == (8, ["http://a:1", "http://b:1"])
    assert response.member.isLearner
    assert [member.ID for member in response.members] == [7, 8]
    api.server.outcome = errors.TOO_MANY_LEARNERS
    assert api.error(CLUSTER + "MemberAdd", request) == text_of(errors.TOO_MANY_LEARNERS)


LONG_URL = "http://a:1?" + 10_000 * "x"


@pytest.mark.parametrize("urls", [[], [""], ["http://a:1/x"], ["a:1"], ["http://a"], 1000 * ["http://a:1"], [LONG_URL]])
def test_member_add_and_update_reject_invalid_peer_urls(api, urls):
    assert api.error(CLUSTER + "MemberAdd", pb.MemberAddRequest(peerURLs=urls)) == text_of(errors.MEMBER_BAD_URLS)
    update = pb.MemberUpdateRequest(ID=7, peerURLs=urls)
    assert api.error(CLUSTER + "MemberUpdate", update) == text_of(errors.MEMBER_BAD_URLS)
    assert api.server.cluster_requests == []


@pytest.mark.parametrize(
    "url",
    [
        "http://[10.0.0.1]:2380", "http://[host]:2380", "http://[]:2380", "http://[::1%25]:2380", "http://a[b:2380",
        "http://a]:2380", "http://u%zz@a:2380", "http://a:2380#%", "unix:///run/100%", "\x1chttp://a:2380",
    ],
)  # fmt: skip
def test_peer_url_that_would_crash_upstream_members_is_rejected(api, url):
    assert api.error(CLUSTER + "MemberAdd", pb.MemberAddRequest(peerURLs=[url])) == text_of(errors.MEMBER_BAD_URLS)
    update = pb.MemberUpdateRequest(ID=7, peerURLs=["http://b:1", url])
    assert api.error(CLUSTER + "MemberUpdate", update) == text_of(errors.MEMBER_BAD_URLS)
    assert api.server.cluster_requests == []


def test_peer_urls_with_ipv6_addresses_or_socket_paths_are_accepted(api):
    urls = ["http://[::1]:1", "http://[::ffff:10.0.0.1]:1", "https://[fe80::1%25eth0.7]:1", "unix:///run/a[1]%20b"]
    api.answer(CLUSTER + "MemberAdd", pb.MemberAddRequest(peerURLs=urls), pb.MemberAddResponse)
    assert api.server.cluster_requests == [("add", urls, False)]


@pytest.mark.parametrize(
    ("name", "request_", "expected"),
    [
        ("MemberRemove", pb.MemberRemoveRequest(ID=7), ("remove", 7)),
        (
            "MemberUpdate",
            pb.MemberUpdateRequest(ID=7, peerURLs=["http://b:1", "http://a:1"]),
            ("update", 7, ["http://b:1", "http://a:1"]),
        ),
        ("MemberPromote", pb.MemberPromoteRequest(ID=7), ("promote", 7)),
    ],
)
def test_member_remove_update_and_promote_return_member_list_or_error(api, name, request_, expected):
    response = api.answer(CLUSTER + name, request_, pb.MemberListResponse)
    assert [member.ID for member in response.members] == [7]
    assert api.server.cluster_requests == [expected]
    api.server.outcome = errors.MEMBER_NOT_FOUND
    assert api.error(CLUSTER + name, request_) == text_of(errors.MEMBER_NOT_FOUND)


# Tests of the Maintenance service


def test_status_reports_versions_raft_indexes_and_database_sizes(api):
    api.server.backend.put(b"meta", b"storageVersion", b"3.6.0")
    response = api.answer(MAINTENANCE + "Status", pb.StatusRequest(), pb.StatusResponse)
    assert (response.version, response.storageVersion, response.leader) == ("3.7.4", "3.6.0", 7)
    assert (response.raftIndex, response.raftTerm, response.raftAppliedIndex) == (12, 2, 11)
    assert (response.dbSize, response.dbSizeInUse, response.dbSizeQuota) == (20480, 16384, 2147483648)
    assert response.HasField("downgradeInfo")
    assert not response.downgradeInfo.enabled
    assert (response.header.revision, list(response.errors)) == (1, [])


def test_status_infers_storage_version_if_database_does_not_record_it(api):
    assert api.answer(MAINTENANCE + "Status", pb.StatusRequest(), pb.StatusResponse).storageVersion == ""
    api.server.backend.put(b"meta", b"term", bytes(7) + b"\2")
    assert api.answer(MAINTENANCE + "Status", pb.StatusRequest(), pb.StatusResponse).storageVersion == "3.5.0"


def test_status_reports_missing_leader_alarms_and_downgrade(api):
    api.server.lead = 0
    api.server.alarms.activate(2, 77)
    api.server.alarms.activate(1, 0)
    api.server.cluster.downgrade = Downgrade(True, "3.5.0")
    response = api.answer(MAINTENANCE + "Status", pb.StatusRequest(), pb.StatusResponse)
    assert list(response.errors) == ["etcdserver: no leader", "alarm:NOSPACE", "memberID:77 alarm:CORRUPT"]
    assert (response.downgradeInfo.enabled, response.downgradeInfo.targetVersion) == (True, "3.5.0")


def test_alarm_is_activated_and_invalid_alarm_requests_are_rejected(api):
    activate = pb.AlarmRequest(action=1, memberID=77, alarm=1)
    response = api.answer(MAINTENANCE + "Alarm", activate, pb.AlarmResponse)
    assert [(alarm.memberID, alarm.alarm) for alarm in response.alarms] == [(77, 1)]
    for request in (pb.AlarmRequest(action=7), pb.AlarmRequest(action=1, alarm=9), pb.AlarmRequest(action=-1)):
        assert api.error(MAINTENANCE + "Alarm", request)[0] == errors.INVALID_ARGUMENT
    assert len(api.server.logged) == 1


def test_alarm_of_an_undefined_type_can_be_listed_and_disarmed(api):
    for action in (pb.AlarmRequest.GET, pb.AlarmRequest.DEACTIVATE):
        api.answer(MAINTENANCE + "Alarm", pb.AlarmRequest(action=action, memberID=77, alarm=9), pb.AlarmResponse)
    assert len(api.server.logged) == 2


def test_hash_and_hashkv_return_hash_and_revision(api):
    call = api.call(MAINTENANCE + "Hash", pb.HashRequest())
    api.turns()
    (response,) = call.take(pb.HashResponse)
    assert (response.hash, response.header.revision) == (4242, 1)
    api.put(b"k")
    call = api.call(MAINTENANCE + "HashKV", pb.HashKVRequest())
    api.turns()
    (response,) = call.take(pb.HashKVResponse)
    assert (response.hash_revision, response.compact_revision, response.header.revision) == (2, -1, 2)
    assert response.hash != 0
    assert api.error(MAINTENANCE + "HashKV", pb.HashKVRequest(revision=9)) == text_of(errors.FUTURE_REV)


@pytest.mark.parametrize("metadata", [{}, {PACED_HEADER: b"true"}])
def test_only_an_awaited_hash_counts_toward_the_latency(api, metadata):
    call = api.call(MAINTENANCE + "HashKV", pb.HashKVRequest(), metadata)
    call.arrived_ns = -1
    api.turns()
    assert call.take(pb.HashKVResponse)
    assert call.arrived_ns == (api.server.loop.monotonic_ns() if metadata else -1)


def test_defragment_responds_when_finished_and_reports_disk_errors(api):
    call = api.call(MAINTENANCE + "Defragment", pb.DefragmentRequest())
    assert not call.ended
    api.turns()
    assert call.messages == [b""]
    api.server.backend.defragmentation = OSError("no space left on device")
    call = api.call(MAINTENANCE + "Defragment", pb.DefragmentRequest())
    api.turns()
    assert (call.error.code, call.error.text) == (errors.UNKNOWN, "no space left on device")


def test_move_leader_fails_on_follower_or_with_invalid_target(api):
    request = pb.MoveLeaderRequest(targetID=8)
    api.server.outcome = errors.BAD_LEADER_TRANSFEREE
    assert api.error(MAINTENANCE + "MoveLeader", request) == text_of(errors.BAD_LEADER_TRANSFEREE)
    api.server.outcome = None
    assert api.call(MAINTENANCE + "MoveLeader", request).messages == [b""]
    api.server.lead = 8
    assert api.error(MAINTENANCE + "MoveLeader", request) == text_of(errors.NOT_LEADER)


def test_downgrade_normalizes_version_and_rejects_invalid_requests(api):
    for version in ("3.5", "3.5.0", "3.5.7"):
        request = pb.DowngradeRequest(action=0, version=version)
        assert api.answer(MAINTENANCE + "Downgrade", request, pb.DowngradeResponse).version == "3.6"
    assert api.server.cluster_requests == [("downgrade", 0, "3.5.0")] * 3
    assert api.answer(MAINTENANCE + "Downgrade", pb.DowngradeRequest(action=2), pb.DowngradeResponse).version == "3.6"
    wrong = text_of(errors.WRONG_DOWNGRADE_VERSION_FORMAT)
    assert api.error(MAINTENANCE + "Downgrade", pb.DowngradeRequest(action=1, version="x")) == wrong
    assert api.error(MAINTENANCE + "Downgrade", pb.DowngradeRequest(action=9)) == text_of(errors.UNKNOWN_METHOD)
    api.server.outcome = errors.DOWNGRADE_IN_PROCESS
    request = pb.DowngradeRequest(action=1, version="3.5")
    assert api.error(MAINTENANCE + "Downgrade", request) == text_of(errors.DOWNGRADE_IN_PROCESS)


@pytest.fixture
def snapshots(api):
    api.server.backend.put(b"meta", b"storageVersion", b"3.6.0")
    api.server.backend.snapshot_view = api.server.backend.file_view
    return api


@pytest.mark.parametrize("size", [1, BLOB_BYTES, 8 * BLOB_BYTES, 20 * BLOB_BYTES + 4096])
def test_snapshot_streams_database_in_chunks_followed_by_sha256(snapshots, size):
    backend = snapshots.server.backend
    backend.file = bytes(range(256)) * (size // 256) + b"x" * (size % 256)
    call = snapshots.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest())
    snapshots.turns(200)
    assert call.finished
    *blobs, last = call.take(pb.SnapshotResponse)
    assert b"".join(response.blob for response in blobs) == backend.file
    assert {len(response.blob) for response in blobs[:-1]} <= {BLOB_BYTES}
    rest = size
    for response in blobs:
        rest -= len(response.blob)
        assert (response.remaining_bytes, response.version) == (rest, "3.6.0")
    assert (last.blob, last.remaining_bytes) == (hashlib.sha256(backend.file).digest(), 0)
    assert not last.HasField("header")
    assert backend.views[0].closed


@pytest.mark.tier("ci")
def test_large_snapshot_has_larger_blobs(snapshots):
    content = snapshots.server.backend.file = bytes(LARGE_BYTES) + b"end"
    call = snapshots.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest())
    snapshots.turns(1000)
    *blobs, last = call.take(pb.SnapshotResponse)
    assert [len(each.blob) for each in blobs] == [512 << 10] * 128 + [3]
    assert [each.remaining_bytes for each in blobs[-2:]] == [3, 0]
    assert last.blob == hashlib.sha256(content).digest()


def test_snapshot_waits_for_a_slow_client(snapshots):
    backend = snapshots.server.backend
    backend.file = b"x" * (100 * BLOB_BYTES)
    call = snapshots.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest())
    call.slow = True
    peak = 0
    for _ in range(1000):
        snapshots.turns(50)
        peak = max(peak, call.waiting)
        if call.ended:
            break
        call.drain()
    assert call.finished
    assert peak < 30 * BLOB_BYTES
    assert len(call.messages) == 101


def test_unread_snapshot_streams_stay_within_connection_buffer_limit(snapshots):
    snapshots.server.backend.file = b"x" * (20 * BLOB_BYTES)
    calls = [snapshots.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest()) for _ in range(40)]
    for call in calls:
        call.connection = calls
        call.slow = True
    snapshots.turns(1000)
    assert CONNECTION_BYTES < sum(call.waiting for call in calls) < CONNECTION_BYTES + 20 * BLOB_BYTES
    while not all(call.ended for call in calls):
        for call in calls:
            call.drain()
        snapshots.server.loop.turn()
    assert {(call.finished, len(call.messages)) for call in calls} == {(True, 21)}


def test_snapshot_times_out_if_client_stops_reading(snapshots):
    backend = snapshots.server.backend
    backend.file = b"x" * (100 * BLOB_BYTES)
    call = snapshots.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest())
    call.slow = True
    snapshots.turns(200)
    assert not backend.views[0].closed
    started_ns = snapshots.server.loop.monotonic_ns()
    snapshots.server.loop.turn()  # Advance the clock to the next timer.
    assert backend.views[0].closed
    assert call.error.code == errors.DEADLINE_EXCEEDED
    assert snapshots.server.loop.monotonic_ns() - started_ns >= SNAPSHOT_STALL_NS


@pytest.mark.parametrize("turns", [0, 1, 2, 3])
def test_snapshot_releases_database_view_when_client_disconnects(snapshots, turns):
    backend = snapshots.server.backend
    backend.file = b"x" * (100 * BLOB_BYTES)
    call = snapshots.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest())
    snapshots.turns(turns)
    call.reset()
    snapshots.turns(200)
    assert backend.views[0].closed


def test_snapshot_fails_if_database_file_cannot_be_read(snapshots):
    snapshots.server.backend.file = b"x" * BLOB_BYTES
    call = snapshots.stream(MAINTENANCE + "Snapshot", pb.SnapshotRequest())
    snapshots.server.loop.turn()
    snapshots.server.backend.views[0].closed = True
    snapshots.turns()
    assert call.error.code == errors.UNKNOWN


def test_auth_service_responds_while_authentication_is_disabled(api):
    response = api.answer(AUTH + "AuthStatus", pb.AuthStatusRequest(), pb.AuthStatusResponse)
    assert (response.enabled, response.authRevision, response.header.revision) == (False, 1, 1)
    request = pb.AuthenticateRequest(name="root", password="x")
    assert api.error(AUTH + "Authenticate", request) == text_of(errors.AUTH_NOT_ENABLED)
    assert api.answer(AUTH + "AuthDisable", b"", pb.AuthDisableResponse).header.revision == 1
    api.server.read_error = errors.TIMEOUT
    for name in ("AuthStatus", "Authenticate", "UserList"):
        assert api.error(AUTH + name, b"") == text_of(errors.TIMEOUT)


def test_all_etcd_and_quorate_rpcs_are_registered(api):
    services = {
        "etcdserverpb.KV": ["Range", "RangeStream", "Put", "DeleteRange", "Txn", "Compact"],
        "etcdserverpb.Watch": ["Watch"],
        "etcdserverpb.Lease": ["LeaseGrant", "LeaseRevoke", "LeaseKeepAlive", "LeaseTimeToLive", "LeaseLeases"],
        "etcdserverpb.Cluster": ["MemberAdd", "MemberRemove", "MemberUpdate", "MemberList", "MemberPromote"],
        "etcdserverpb.Maintenance": [
            "Alarm", "Status", "Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader", "Downgrade",
        ],
        "etcdserverpb.Auth": [
            "AuthEnable", "AuthDisable", "AuthStatus", "Authenticate", "UserAdd", "UserGet", "UserList", "UserDelete",
            "UserChangePassword", "UserGrantRole", "UserRevokeRole", "RoleAdd", "RoleGet", "RoleList", "RoleDelete",
            "RoleGrantPermission", "RoleRevokePermission",
        ],
        "v3lockpb.Lock": ["Lock", "Unlock"],
        "v3electionpb.Election": ["Campaign", "Proclaim", "Leader", "Observe", "Resign"],
        "grpc.health.v1.Health": ["Check", "List", "Watch"],
        "quorate.Insight": ["Space", "RevisionAt", "TimesOf", "History"],
        "quorate.Autopilot": ["AutopilotStatus"],
        "quorate.Audit": ["Search"],
        "quorate.Clients": ["List", "Slow"],
    }  # fmt: skip
    expected = {f"/{service}/{method}".encode() for service, methods in services.items() for method in methods}
    assert set(api.router.methods) == expected


# Tests of the Health service


def test_health_watch_reports_each_change_once(api):
    call, state = api.stream(HEALTH + "Watch", b""), api.server.state
    for reason in ("it differs", "it still differs", ""):
        state.set_fault(DIVERGED, reason)
    for phase in (STARTING, SERVING, CLOSING):
        state.enter(phase)
    assert [response.status for response in call.take(health_pb2.HealthCheckResponse)] == [1, 2, 1, 2]
    assert api.answer(HEALTH + "Check", b"", health_pb2.HealthCheckResponse).status == 2


def test_health_service_reports_serving_and_rejects_unknown_service(api):
    serving = health_pb2.HealthCheckResponse
    assert api.answer(HEALTH + "Check", b"", serving).status == 1
    request = health_pb2.HealthCheckRequest(service="x")
    assert api.error(HEALTH + "Check", request) == (errors.NOT_FOUND, "unknown service")
    known = api.answer(HEALTH + "List", b"", health_pb2.HealthListResponse).statuses
    assert {name: response.status for name, response in known.items()} == {"": 1}
    call = api.stream(HEALTH + "Watch", b"")
    assert [response.status for response in call.take(serving)] == [1]
    call.half_close()
    assert not call.ended
    call = api.stream(HEALTH + "Watch", request)
    assert [response.status for response in call.take(serving)] == [3]
