"""Tests how the gRPC proxy serves several client watches from one shared watch on the cluster. The cluster is fake."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from itertools import pairwise
from typing import Any, cast
from unittest.mock import Mock

import pytest

from quorate import errors
from quorate.base.protowire import bytes_field
from quorate.errors import RpcError
from quorate.proto.kv_pb2 import Event, KeyValue
from quorate.proto.rpc_pb2 import ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse
from quorate.proxy import broadcast
from quorate.proxy.broadcast import WatchHub
from quorate.proxy.namespace import Namespace
from quorate.proxy.receiver import FRAGMENT_BYTES, Update
from quorate.proxy.upstream import Upstream
from quorate.proxy.watch import WatchStream
from quorate.wire.headers import Field
from quorate.wire.rpc import LOGIN_ID_FIELD, SHARED_WATCH, ServerCall
from tests.e2e.proxy.fakes import Call

EXPIRED = errors.rpc_text(errors.INVALID_AUTH_TOKEN)


def response(present: int, *revisions: int, value: bytes = b"", **fields: Any) -> bytes:
    """Return a watch response from the cluster, with `present` as its header revision."""
    events = [Event(kv=KeyValue(mod_revision=revision, value=value)) for revision in revisions]
    return WatchResponse(header=ResponseHeader(revision=present), events=events, **fields).SerializeToString()


class MemberStream:
    """The proxy's stream to a member, as the member sees it."""

    ended = has_unsent = False
    link = Mock()

    def __init__(self, fields: list[Field]) -> None:
        self.token = dict(fields).get(b"token")
        self.shared_id = dict(fields).get(SHARED_WATCH)
        self.requests: list[WatchRequest] = []
        self.responses: asyncio.Queue[bytes | RpcError | None] = asyncio.Queue()  # None: the stream breaks

    @property
    def start_revision(self) -> int:
        return self.requests[0].create_request.start_revision

    def send(self, raw: bytes) -> None:
        self.requests.append(WatchRequest.FromString(raw))


class Client(Call):
    """A fake client's stream, which records its responses."""

    def __init__(self, **metadata: bytes) -> None:
        super().__init__(**metadata)
        self.responses: list[WatchResponse] = []

    @property
    def seen(self) -> list[int]:
        return [event.kv.mod_revision for each in self.responses for event in each.events]

    @property
    def progress(self) -> list[tuple[int, int]]:
        """The watch ID and revision of each progress notification."""
        plain = [each for each in self.responses if not (each.created or each.canceled or each.events)]
        return [(each.watch_id, each.header.revision) for each in plain]

    def send(self, raw: bytes) -> None:
        self.responses.append(WatchResponse.FromString(raw))


class Cluster:
    """Takes the place of the proxy's `Upstream`. Each method runs the event loop until the proxy is idle."""

    channel = Mock(targets=[])

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.spawn = loop.create_task
        self.streams: list[MemberStream] = []  # the open ones
        self.hub = WatchHub(cast(Upstream, self), Namespace(b""))

    async def keep_stream(
        self, _: bytes, fields: list[Field], __: object, begin: Callable, received: Callable[[bytes], Coroutine]
    ) -> RpcError:
        while True:
            stream = MemberStream(fields)
            self.streams.append(stream)
            try:
                begin(stream)
                while isinstance(item := await stream.responses.get(), bytes):
                    await received(item)
                if item is not None:
                    return item
            finally:
                self.streams.remove(stream)

    def step(self) -> None:
        self.loop.call_soon(self.loop.stop)
        self.loop.run_forever()

    def settle(self) -> None:
        for _ in range(50):
            self.step()

    def deliver(self, stream: MemberStream, item: bytes | RpcError | None) -> None:
        stream.responses.put_nowait(item)
        self.settle()

    def connect(self, **metadata: bytes) -> Client:
        client = Client(**metadata)
        WatchStream(self.hub, cast(ServerCall, client))
        return client

    def request(self, client: Client, **request: Any) -> None:
        client.on_message(WatchRequest(**request).SerializeToString())
        self.settle()

    def watch(self, present: int, start: int = 0, client: Client | None = None, **options: Any) -> Client:
        """Create a watch while the cluster is at revision `present`."""
        client = client or self.connect()
        self.request(client, create_request=WatchCreateRequest(**{"key": b"k", "start_revision": start, **options}))
        self.deliver(self.streams[-1], response(present, created=True))
        assert client.responses[-1].created
        return client


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    monkeypatch.setattr(broadcast, "QUIET_S", 3600)
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        yield Cluster(runner.get_loop())


def test_up_to_date_watch_is_not_delayed_by_watch_that_is_catching_up(cluster: Cluster) -> None:
    current, late = cluster.watch(50), cluster.watch(50, 2)
    present, past = cluster.streams
    cluster.deliver(past, response(50, 2, 3, 4))
    cluster.deliver(present, response(51, 51))
    assert current.seen == [51]
    cluster.deliver(past, response(51, 5, 50, 51))
    (shared,) = cluster.streams
    cluster.deliver(shared, response(52, 52))
    assert current.seen == [51, 52]
    assert late.seen == [2, 3, 4, 5, 50, 51, 52]


def test_watch_does_not_join_shared_watch_that_starts_at_later_revision(cluster: Cluster) -> None:
    cluster.watch(50, 100)
    cluster.watch(51, 100)
    assert len(cluster.streams) == 1
    cluster.watch(51, 60)
    assert [each.start_revision for each in cluster.streams] == [100, 60]


def test_stalled_client_delays_no_other_client_and_misses_no_events(cluster: Cluster) -> None:
    slow, quick = cluster.watch(9, 2), cluster.watch(9, 2)
    (shared,) = cluster.streams
    slow.unread = broadcast.LAG_BYTES
    cluster.deliver(shared, response(9, 2, 3))
    slow.unread += 1
    cluster.deliver(shared, response(9, 4, 9))
    assert (slow.seen, quick.seen) == ([2, 3], [2, 3, 4, 9])
    slow.unread = 0
    slow.on_drain()
    cluster.settle()
    own = cluster.streams[1]
    assert own.start_revision == 4
    cluster.deliver(own, response(9, created=True))
    cluster.deliver(own, response(9, 4, 9))
    assert slow.seen == quick.seen
    assert len(cluster.streams) == 1


def test_proxy_closes_its_watch_while_its_only_client_is_stalled(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(broadcast, "STALLED_S", 0)
    client = cluster.watch(9, 2)
    client.unread = 1 << 30
    cluster.deliver(cluster.streams[0], response(9, 2, 3))
    assert not cluster.streams
    client.unread = 0
    client.on_drain()
    cluster.settle()
    cluster.deliver(cluster.streams[0], response(9, created=True))
    cluster.deliver(cluster.streams[0], response(9, 2, 3))
    assert client.seen == [2, 3]


def test_member_decides_whether_a_client_may_join_a_shared_watch(cluster: Cluster) -> None:
    cluster.watch(9, client=cluster.connect(token=b"root"))
    denied = cluster.connect(token=b"user")
    cluster.request(denied, create_request=WatchCreateRequest(key=b"k", start_revision=10))
    shared, own = cluster.streams
    assert own.token == b"user"
    cluster.deliver(shared, response(10, 10))
    refusal = response(10, watch_id=-1, created=True, canceled=True, cancel_reason="permission denied")
    cluster.deliver(own, refusal)
    assert (denied.responses, denied.ended) == ([WatchResponse.FromString(refusal)], False)
    assert cluster.watch(10, client=denied, key=b"other").responses[-1].watch_id == 0


def test_without_a_login_id_only_watches_with_the_same_token_are_merged(cluster: Cluster) -> None:
    for token in (b"a", b"b", b"a"):
        cluster.watch(9, client=cluster.connect(token=token))
    first, second = cluster.streams
    assert first.shared_id != second.shared_id  # a member of 0.6.0 would let one user's permission cover both


def test_only_watches_with_the_same_login_id_are_merged(cluster: Cluster) -> None:
    clients = []
    for token, login_id in ((b"", b""), (b"1", b"alice"), (b"2", b"bob"), (b"3", b"alice")):
        clients.append(cluster.connect(token=token))
        cluster.request(clients[-1], create_request=WatchCreateRequest(key=b"k"))
        cluster.deliver(cluster.streams[-1], response(9, created=True) + bytes_field(LOGIN_ID_FIELD, login_id))
        assert clients[-1].responses[0].SerializeToString() == response(9, created=True)
    _, alice, _ = cluster.streams
    cluster.deliver(alice, response(10, 10))
    assert [each.seen for each in clients] == [[], [10], [], [10]]


def test_client_that_must_log_in_again_learns_where_to_resume(cluster: Cluster) -> None:
    client = cluster.watch(9, client=cluster.connect(token=b"old"))
    cluster.deliver(cluster.streams[0], response(20))
    cluster.deliver(cluster.streams[0], None)
    cluster.deliver(cluster.streams[0], response(25, watch_id=-1, created=True, canceled=True, cancel_reason=EXPIRED))
    assert (client.progress, client.sent.get_nowait().code) == ([(0, 20)], errors.UNAVAILABLE)


def test_clients_resume_with_their_own_tokens(cluster: Cluster) -> None:
    login = bytes_field(LOGIN_ID_FIELD, b"one user")
    expired, *valid = clients = [cluster.connect(token=token) for token in (b"old", b"a", b"b", b"b")]
    for client in clients:
        cluster.request(client, create_request=WatchCreateRequest(key=b"k"))
        cluster.deliver(cluster.streams[-1], response(9, created=True) + login)
    (shared,) = cluster.streams
    cluster.deliver(shared, response(10, 10))
    cluster.deliver(shared, None)
    streams = {each.token: each for each in cluster.streams}
    assert [(each.token, each.start_revision) for each in cluster.streams] == [(b"old", 11), (b"a", 11), (b"b", 11)]
    cluster.deliver(streams.pop(b"old"), response(10, watch_id=-1, created=True, canceled=True, cancel_reason=EXPIRED))
    assert expired.sent.get_nowait().code == errors.UNAVAILABLE
    assert not any(each.canceled for each in expired.responses)
    for stream in streams.values():
        cluster.deliver(stream, response(10, created=True) + login)
    (shared,) = cluster.streams
    cluster.deliver(shared, response(11, 11))
    assert [(each.seen, len(each.responses)) for each in valid] == [([10, 11], 3)] * 3


def test_only_clients_that_need_a_compacted_revision_are_canceled(cluster: Cluster) -> None:
    early, late = cluster.watch(9), cluster.watch(30)
    (shared,) = cluster.streams
    cluster.deliver(shared, None)
    cluster.deliver(cluster.streams[0], response(40, created=True))
    cluster.deliver(cluster.streams[0], response(0, canceled=True, compact_revision=31))
    assert (early.responses[-1].canceled, early.responses[-1].compact_revision) == (True, 31)
    assert [each.start_revision for each in cluster.streams] == [31]
    assert len(late.responses) == 1


def test_half_closed_stream_ends_after_its_last_request_if_it_has_no_watch(cluster: Cluster) -> None:
    client = cluster.connect()
    client.on_message(WatchRequest(create_request=WatchCreateRequest(key=b"k")).SerializeToString())
    client.on_message(WatchRequest(cancel_request={"watch_id": 0}).SerializeToString())
    client.on_half_close()
    cluster.settle()
    assert not client.ended
    cluster.deliver(cluster.streams[0], response(9, created=True))
    assert [each.canceled for each in client.responses] == [False, True]
    assert (client.ended, cluster.streams) == (True, [])


def test_half_closed_stream_ends_when_its_last_watch_is_compacted(cluster: Cluster) -> None:
    client = cluster.watch(9, client=cluster.watch(9), key=b"other")
    client.on_half_close()
    first, second = cluster.streams
    cluster.deliver(first, response(0, canceled=True, compact_revision=31))
    cluster.deliver(second, response(40, 40))
    assert (client.seen, client.ended) == ([40], False)
    cluster.deliver(second, response(0, canceled=True, compact_revision=50))
    assert (client.responses[-1].compact_revision, client.ended, cluster.streams) == (50, True, [])


def test_lost_leader_ends_only_the_streams_that_require_one(cluster: Cluster) -> None:
    plain, *requiring = (cluster.watch(9, client=cluster.connect(hasleader=each)) for each in (b"", b"true", b"true"))
    _, shared = cluster.streams
    cluster.deliver(shared, errors.NO_LEADER)
    assert [each.sent.get_nowait() for each in requiring] == [errors.NO_LEADER] * 2
    assert (plain.ended, len(cluster.streams)) == (False, 1)


def test_requested_progress_advances_the_revision_at_which_a_watch_resumes(cluster: Cluster) -> None:
    client = cluster.watch(9)
    cluster.request(client, progress_request=WatchProgressRequest())
    assert cluster.streams[0].requests[-1].HasField("progress_request")
    cluster.deliver(cluster.streams[0], response(20, watch_id=-1))
    assert client.progress == [(-1, 20)]
    cluster.deliver(cluster.streams[0], None)
    assert cluster.streams[0].start_revision == 21


def test_progress_report_ahead_of_past_events_does_not_skip_them(cluster: Cluster) -> None:
    """Old servers respond to a progress request at once."""
    cluster.watch(50)
    late = cluster.watch(50, 2)
    past = cluster.streams[1]
    cluster.request(late, progress_request=WatchProgressRequest())
    cluster.deliver(past, response(50, watch_id=-1))
    cluster.deliver(past, response(50, 2, 3))
    assert late.seen == [2, 3]


def test_progress_is_never_reported_before_an_event_that_was_sent(cluster: Cluster) -> None:
    """Clients resume after the revision of a progress notification, and would get such an event twice."""
    client = cluster.watch(9, client=cluster.watch(9), key=b"other")
    first, second = cluster.streams
    cluster.request(client, progress_request=WatchProgressRequest())
    cluster.deliver(first, response(20, watch_id=-1))
    cluster.deliver(second, response(21, 21))
    cluster.deliver(second, response(21, watch_id=-1))
    assert client.progress == [(0, 20), (1, 21)]
    cluster.request(client, progress_request=WatchProgressRequest())
    cluster.deliver(first, response(30, watch_id=-1))
    cluster.deliver(second, response(31, watch_id=-1))
    assert client.progress[2:] == [(-1, 30)]


def test_periodic_progress_is_not_reported_before_a_watch_starts(cluster: Cluster) -> None:
    early, late = cluster.watch(9, progress_notify=True), cluster.watch(9, 30, progress_notify=True)
    unwanted = cluster.watch(9)
    (shared,) = cluster.streams
    cluster.deliver(shared, response(20))
    assert (early.progress, late.progress, unwanted.progress) == ([(0, 20)], [], [])


def test_proxy_fragments_large_responses_for_clients_that_allow_it(cluster: Cluster) -> None:
    """The proxy does not pass the option on, because upstream etcd needs quadratic time to split up a response."""
    allowing, other = cluster.watch(1, fragment=True), cluster.watch(1)
    (shared,) = cluster.streams
    assert not shared.requests[0].create_request.fragment
    cluster.deliver(shared, response(3, 3, 3, value=b"v" * (FRAGMENT_BYTES // 4)))
    cluster.deliver(shared, response(4, 4, 4, 4, value=b"v" * (FRAGMENT_BYTES // 2)))
    assert allowing.seen == other.seen == [3, 3, 4, 4, 4]
    assert [each.fragment for each in allowing.responses[1:]] == [False, True, True, False]
    assert [each.fragment for each in other.responses[1:]] == [False, False]


def test_large_response_is_divided_only_between_revisions(cluster: Cluster) -> None:
    client = cluster.watch(9, 2)
    cluster.deliver(cluster.streams[0], response(9, 2, 3, 3, 4, value=b"v" * broadcast.PART_BYTES))
    assert [[event.kv.mod_revision for event in each.events] for each in client.responses] == [[], [2], [3, 3], [4]]


def test_watch_does_not_join_one_that_gets_no_progress_reports(cluster: Cluster) -> None:
    """A member reports none while the start revision is in the future."""
    cluster.watch(9, 10)
    cluster.watch(9)
    assert [each.start_revision for each in cluster.streams] == [10, 0]
    for stream in list(cluster.streams):
        cluster.deliver(stream, response(10, 10))
    assert len(cluster.streams) == 1


def test_quiet_watch_requests_progress_regularly(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broadcast, "REFRESH_S", 0)
    client = cluster.watch(9)
    assert cluster.streams[0].requests[-1].HasField("progress_request")
    cluster.deliver(cluster.streams[0], response(20, watch_id=-1))
    cluster.deliver(cluster.streams[0], None)
    assert (cluster.streams[0].start_revision, client.progress) == (21, [])


@pytest.mark.parametrize(("member_id", "ends"), [(1, False), (2, True)])
def test_stream_ends_if_only_a_new_member_refuses_its_token(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, member_id: int, ends: bool
) -> None:
    monkeypatch.setattr("quorate.proxy.watch.PROGRESS_S", 0)  # the first watch never reports progress
    client = cluster.connect(token=b"simple")
    cluster.request(client, create_request=WatchCreateRequest(key=b"first"))
    created = WatchResponse(header=ResponseHeader(member_id=1, revision=9), created=True)
    cluster.deliver(cluster.streams[0], created.SerializeToString())
    cluster.request(client, create_request=WatchCreateRequest(key=b"second"))
    refusal = WatchResponse(watch_id=-1, created=True, canceled=True, cancel_reason=EXPIRED)
    refusal.header.member_id = member_id
    cluster.deliver(cluster.streams[1], refusal.SerializeToString())
    assert (client.ended, client.responses) == (ends, [created] if ends else [created, refusal])


def test_other_watches_report_progress_before_a_refusal_ends_their_stream(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quorate.proxy.watch.PROGRESS_S", 3600)
    client = cluster.watch(9)
    cluster.request(client, create_request=WatchCreateRequest(key=b"refused"))
    cluster.deliver(cluster.streams[1], response(9, created=True))
    cluster.deliver(cluster.streams[1], None)
    cluster.deliver(cluster.streams[1], response(20, watch_id=-1, created=True, canceled=True, cancel_reason=EXPIRED))
    assert not client.ended
    assert cluster.streams[0].requests[-1].HasField("progress_request")
    cluster.deliver(cluster.streams[0], response(20, watch_id=-1))
    assert (client.ended, client.progress) == (True, [(0, 20)])


def test_events_are_encoded_once_for_clients_with_same_options() -> None:
    events = [Event(kv=KeyValue(mod_revision=revision), prev_kv=KeyValue(value=b"v")) for revision in (5, 6)]
    update = Update(ResponseHeader(), [WatchResponse(events=events)])

    def encoded(since: int, prev_kv: bool) -> bytes:
        return asyncio.run(update.events(since, frozenset(), prev_kv))[0]

    assert encoded(5, False) is encoded(2, False)
    assert not WatchResponse.FromString(encoded(2, False)).events[0].HasField("prev_kv")
    assert list(WatchResponse.FromString(encoded(6, True)).events) == events[1:]


@pytest.mark.tier("release")
def test_large_watch_response_does_not_block_event_loop(cluster: Cluster) -> None:
    """The proxy decodes and encodes a large watch response in chunks, and yields to the event loop after each chunk."""
    client = cluster.watch(9, 2)
    revisions = [9] * 140_000
    raw = response(9, *revisions)
    cluster.streams[0].responses.put_nowait(raw)
    for _ in range(2 * len(raw) // broadcast.PART_BYTES - 1):
        cluster.step()
    assert not client.seen
    cluster.settle()
    assert (client.seen, len(client.responses)) == (revisions, 2)


def test_sending_large_event_to_many_clients_does_not_block_event_loop(cluster: Cluster) -> None:
    clients = [cluster.watch(9, 2) for _ in range(20)]
    (shared,) = cluster.streams
    shared.responses.put_nowait(response(9, 2, value=b"v" * 1_000_000))
    served = [0]  # after each event-loop iteration
    for _ in range(2 * len(clients)):
        cluster.step()
        served.append(sum(bool(client.seen) for client in clients))
    assert served[-1] == len(clients)
    assert max(after - before for before, after in pairwise(served)) <= 2
