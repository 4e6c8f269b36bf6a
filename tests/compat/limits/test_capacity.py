"""Clients that come near to a capacity limit, or reach it, are served as by etcd. Beyond it, the limit is reported.

Where a case goes on after the limit has acted, it applies the remedy.
"""

import http.client
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import pytest

from quorate.base.units import SECOND
from quorate.proto import rpc_pb2 as pb
from quorate.sched import limit_table as table
from quorate.sched.limit_actions import CLOSED, DELAYED, REFUSED
from quorate.sched.limits import MIB, MIN_TOTAL_BYTES
from quorate.server.shared.config import ServerConfig
from tests.compat.limits.cases import LIMIT_S, acts, case, count, like_etcd, metric
from tests.compat.limits.clients import H2, OK, call, store
from tests.compat.limits.virtual import VirtualMember
from tests.support.oracle import Member, running
from tests.support.rpc import Client, parts
from tests.support.waiting import until
from tests.support.wire import grpc_message

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

KINDS = ["quorate", pytest.param("upstream", marks=pytest.mark.tier("ci"))]
GET = pb.RangeRequest(key=b"k")
SORTED = {"sort_target": pb.RangeRequest.MOD, "sort_order": pb.RangeRequest.DESCEND}


@pytest.fixture(scope="module")
def small() -> Iterator[Member]:
    """A member with the smallest budgets: 32 MiB for `requests` and for `responses`, and less for the others."""
    with running("quorate", flags=[f"--max-client-memory-bytes={MIN_TOTAL_BYTES}"]) as member:
        yield member


@pytest.fixture(scope="module")
def large() -> Iterator[Member]:
    """A member with the default budgets, for the remedy of raising them."""
    with running("quorate") as member:
        yield member


@pytest.fixture(scope="module")
def upstream() -> Iterator[Member]:
    with running("upstream") as member:
        yield member


@pytest.fixture(params=KINDS)
def either(request: pytest.FixtureRequest) -> Member:
    return request.getfixturevalue("small" if request.param == "quorate" else "upstream")


@pytest.fixture(autouse=True)
def _free_budgets(request: pytest.FixtureRequest) -> None:
    """Wait until the clients of the previous test have released their memory."""
    if {"small", "either"} & set(request.fixturenames):
        member = request.getfixturevalue("small")
        until(lambda: all(use(member, limit) < 0.1 for limit in (table.REQUESTS, table.RESPONSES, table.LONG_KEYS)))


def use(member: Member, limit: table.Limit) -> float:
    """Return the part of a budget that is in use."""
    used, size = (f'quorate_memory_budget_{name}_bytes{{budget="{limit.name}"}}' for name in ("used", "limit"))
    return metric(member, used) / metric(member, size)


def wait_for_use(member: Member, limit: table.Limit, share: float) -> None:
    if member.kind == "quorate":
        until(lambda: use(member, limit) >= share, LIMIT_S, lambda: f"{limit.name} is at {use(member, limit):.0%}")


def prefix(name: bytes) -> dict[str, bytes]:
    return {"key": name + b"/", "range_end": name + b"0"}


def put_all(keys: list[bytes], size: int) -> pb.TxnRequest:
    return pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=bytes(size))) for key in keys])


def begin_puts(client: H2, number: int, size: int) -> list[int]:
    """Send all but the last byte of these puts, so that the member holds them all at once."""
    streams = [client.start("KV/Put", end=False) for _ in range(number)]
    for stream in streams:
        client.send(stream, grpc_message(pb.PutRequest(key=b"put", value=bytes(size)).SerializeToString())[:-1], False)
    client.wait(lambda: not client.unsent)
    return streams


def finish_puts(client: H2, streams: list[int]) -> list[tuple[int, str]]:
    for stream in streams:
        client.send(stream, b"\0", True)
    return client.finish(streams)


def names_budget(status: tuple[int, str], limit: table.Limit) -> bool:
    return status[0] == 8 and f'memory budget "{limit.name}"' in status[1]


# Requests and writes


@like_etcd(table.REQUESTS)
def test_one_client_may_use_most_of_the_memory_for_half_received_requests(either, connect):
    client = H2(connect(either))
    streams = begin_puts(client, 28, MIB)
    wait_for_use(either, table.REQUESTS, 0.85)
    assert [finish_puts(client, [stream]) for stream in streams] == [[OK]] * 28


@like_etcd(table.PROPOSALS)
def test_concurrent_writes_of_twice_the_budget_succeed(either, connect):
    client = H2(connect(either))
    assert set(finish_puts(client, begin_puts(client, 16, MIB))) == {OK}


@pytest.mark.tier("release")
@case(table.REQUESTS)
def test_half_received_requests_beyond_the_budget_are_refused(small, large, connect):
    client = H2(connect(small))
    with acts(small, table.REQUESTS, REFUSED, client.address):
        streams = begin_puts(client, 40, MIB)
        until(lambda: count(small, table.REQUESTS, REFUSED))
        assert H2(connect(small)).call("KV/Put", pb.PutRequest(key=b"other")) == OK
        results = [finish_puts(client, [stream])[0] for stream in streams]
    assert results[0] == OK
    assert names_budget(results[-1], table.REQUESTS), results
    client = H2(connect(large))
    assert set(finish_puts(client, begin_puts(client, 40, MIB))) == {OK}


@like_etcd(table.ADMISSION)
def test_burst_of_writes_succeeds_beside_a_quiet_client(either, connect):
    busy, quiet = H2(connect(either)), H2(connect(either))
    streams = begin_puts(busy, 300, 50_000)  # more than the window of a new member
    with ThreadPoolExecutor() as pool:
        burst = pool.submit(finish_puts, busy, streams)
        assert quiet.call("KV/Put", pb.PutRequest(key=b"quiet")) == OK
        assert set(burst.result()) == {OK}


def write_during_slow_fsync(member: VirtualMember, limit: table.Limit, number: int, size: int) -> None:
    """Check that writes wait for a limit while the disk stalls for 3 s, and then succeed. Fewer writes do not wait."""
    client = H2(member.http2())
    streams = begin_puts(client, number, size)
    with acts(member, limit, DELAYED, client.address):
        member.stall_disk(3 * SECOND)
        assert set(finish_puts(client, streams)) == {OK}
    before, streams = count(member, limit, DELAYED), begin_puts(client, 1, size)
    member.stall_disk(3 * SECOND)
    assert (finish_puts(client, streams), count(member, limit, DELAYED)) == ([OK], before)


@case(table.ADMISSION)
def test_writes_wait_for_their_turn(virtual):
    write_during_slow_fsync(virtual, table.ADMISSION, 400, 50_000)


@case(table.PROPOSALS)
def test_writes_beyond_the_budget_wait():
    member = VirtualMember(ServerConfig(max_client_memory_bytes=MIN_TOTAL_BYTES, fair_admission=False))
    write_during_slow_fsync(member, table.PROPOSALS, 12, MIB)


@contextmanager
def authentication(member: Member) -> Iterator[str]:
    """Enable authentication for a with block, and yield a token of root."""
    if "root" not in call(member, "Auth/UserList", pb.AuthUserListRequest()).users:
        call(member, "Auth/UserAdd", pb.AuthUserAddRequest(name="root", password="secret"))
        call(member, "Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user="root", role="root"))
    call(member, "Auth/AuthEnable", pb.AuthEnableRequest())
    token = call(member, "Auth/Authenticate", pb.AuthenticateRequest(name="root", password="secret")).token
    try:
        yield token
    finally:
        call(member, "Auth/AuthDisable", pb.AuthDisableRequest(), metadata=[("token", token)])


def wait_with_later_token(member: Member, client: H2, number: int) -> list[tuple[int, str]]:
    """Make calls with a token that is newer than the member, as after a restore, and then let the member catch up."""
    with authentication(member) as token:
        index = call(member, "Maintenance/Status", pb.StatusRequest(), metadata=[("token", token)]).raftAppliedIndex
        streams = [client.start("KV/Range", GET, token=f"{'a' * 16}.{index + 2}") for _ in range(number)]
        assert client.call("KV/Range", GET, token=token) == OK
        for _ in range(4):
            assert client.call("KV/Put", pb.PutRequest(key=b"k"), token=token) == OK
        return client.finish(streams)


INVALID_TOKEN = (16, "etcdserver: invalid auth token")


@like_etcd(table.TOKEN_WAITS)
def test_calls_wait_until_their_token_can_be_checked(either, connect):
    assert set(wait_with_later_token(either, H2(connect(either)), 120)) == {INVALID_TOKEN}  # 127 fit


@case(table.TOKEN_WAITS)
def test_waiting_calls_beyond_the_budget_are_refused(small, large, connect):
    client = H2(connect(small))
    with acts(small, table.TOKEN_WAITS, REFUSED, client.address):
        results = wait_with_later_token(small, client, 140)
    assert results[0] == INVALID_TOKEN
    assert names_budget(results[-1], table.TOKEN_WAITS), results
    assert set(wait_with_later_token(large, H2(connect(large)), 140)) == {INVALID_TOKEN}


# Reads


def many_small_values(name: bytes) -> list[pb.TxnRequest]:
    """Return the transactions that store 4,000 values of 1 kB."""
    return [put_all([b"%s/%d/%d" % (name, part, number) for number in range(100)], 1000) for part in range(40)]


@like_etcd(table.RESPONSES)
def test_concurrent_sorted_lists_beyond_the_budget_succeed(either, connect):
    for request in many_small_values(b"sorted"):
        call(either, "KV/Txn", request)
    clients = [H2(connect(either), reading=False) for _ in range(12)]
    streams = [client.start("KV/Range", pb.RangeRequest(**prefix(b"sorted"), **SORTED)) for client in clients]
    for client in clients:
        client.flush()
    wait_for_use(either, table.RESPONSES, 0.5)

    def read(client: H2, stream: int) -> int:
        client.reading = True
        assert client.finish([stream]) == [OK]
        return len(pb.RangeResponse.FromString(client.responses[stream][0]).kvs)

    with ThreadPoolExecutor(len(clients)) as pool:
        assert set(pool.map(read, clients, streams)) == {4000}


def begin_sorted_lists(member: VirtualMember, name: bytes, number: int) -> list[H2]:
    """Let this many clients ask for a sorted list, on stream 1, without reading it."""
    clients = [H2(member.http2(), reading=False) for _ in range(number)]
    for client in clients:
        client.start("KV/Range", pb.RangeRequest(**prefix(name), **SORTED))
        client.flush()
    member.advance(3 * SECOND)
    return clients


@case(table.RESPONSES)
def test_sorted_lists_wait_until_others_have_been_read():
    member = VirtualMember(ServerConfig(max_response_memory_bytes=8 * MIB))
    for request in many_small_values(b"sorted"):
        member.node.txn(request)
    with acts(member, table.RESPONSES, DELAYED):
        clients = begin_sorted_lists(member, b"sorted", 4)
    for client in clients:
        client.reading = True
    for _ in range(1000):
        member.advance(SECOND // 20)
        for client in clients:
            if client.connection.has_data():
                client.receive()
                client.flush()
    assert {client.status.get(1) for client in clients} == {OK}


def test_small_responses_do_not_wait_behind_a_sorted_list_that_waits_for_the_pool():
    member = VirtualMember(ServerConfig(memory_bytes=128 * MIB))
    for number in range(180):
        member.node.put(b"large/%d" % number, bytes(100_000))
    for number in range(10):
        member.node.put(b"small/%d" % number, bytes(100_000))
    begin_sorted_lists(member, b"large", 2)
    assert member.node.server.reads.responses.queue.first is not None
    other, begun_ns = H2(member.http2()), member.loop.now_ns
    load = pb.RequestOp(request_range=pb.RangeRequest(**prefix(b"small")))
    assert other.call("KV/Txn", pb.TxnRequest(success=[load])) == OK
    assert other.call("KV/DeleteRange", pb.DeleteRangeRequest(**prefix(b"small"), prev_kv=True)) == OK
    assert member.loop.now_ns - begun_ns < 2 * SECOND


def test_sorted_list_that_just_fits_beside_a_paused_one_does_not_wait():
    member = VirtualMember(ServerConfig(max_response_memory_bytes=16 * MIB))
    for number in range(50):
        member.node.put(b"large/%d" % number, bytes(100_000))
    for _ in range(2):
        begin_sorted_lists(member, b"large", 1)
    assert member.node.server.reads.responses.queue.first is None
    assert count(member, table.RESPONSES, DELAYED) == 0


def test_unread_sorted_lists_of_large_values_stay_within_the_budgets():
    member = VirtualMember(ServerConfig(max_client_memory_bytes=MIN_TOTAL_BYTES))
    for number in range(100):
        member.node.put(b"large/%d" % number, bytes(100_000))
    clients = begin_sorted_lists(member, b"large", 12)
    budgets = member.node.server.budgets
    reserves = len(clients) * 2 * MIB  # each client may have 1 MiB unread, and one more part
    assert budgets.responses.used + budgets.unsent.used <= budgets.responses.limit + budgets.unsent.limit + reserves


@case(table.RESPONSES)
def test_sorted_list_that_cannot_fit_alone_is_refused(small, connect):
    store(small, [b"huge/%d" % number for number in range(34)], MIB)
    client = H2(connect(small))
    with acts(small, table.RESPONSES, REFUSED, client.address):
        assert names_budget(client.call("KV/Range", pb.RangeRequest(**prefix(b"huge"), **SORTED)), table.RESPONSES)
    assert len(call(small, "KV/Range", pb.RangeRequest(**prefix(b"huge"))).kvs) == 34
    assert len(call(small, "KV/Range", pb.RangeRequest(**prefix(b"huge"), **SORTED, limit=3)).kvs) == 3


# Watches


def watch_long_key(client: H2, size: int) -> str:
    """Try to create a watch. Return why it was refused, or ""."""
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k" * size))
    stream = client.start("Watch/Watch", request, end=False)
    client.wait(lambda: client.responses[stream])
    return pb.WatchResponse.FromString(client.responses[stream][0]).cancel_reason


@like_etcd(table.LONG_KEYS)
def test_watches_of_long_keys_may_fill_the_budget(either, connect):
    clients = [H2(connect(either)) for _ in range(4)]
    assert [watch_long_key(client, 1_000_000) for client in clients * 2] == [""] * 8
    wait_for_use(either, table.LONG_KEYS, 0.9)


@case(table.LONG_KEYS)
def test_watch_of_a_long_key_beyond_the_clients_share_is_refused(small, large, connect):
    client = H2(connect(small))
    with acts(small, table.LONG_KEYS, REFUSED, client.address):
        reasons = [watch_long_key(client, 1_000_000) for _ in range(3)]
    assert ['memory budget "long_keys"' in reason for reason in reasons] == [False, False, True]
    assert watch_long_key(client, 1000) == ""
    client = H2(connect(large))
    assert [watch_long_key(client, 1_000_000) for _ in range(3)] == [""] * 3


def read_events(clients: list[H2], streams: list[int], number: int) -> list[list]:
    with ThreadPoolExecutor(len(clients)) as pool:
        return list(pool.map(H2.events, clients, streams, [number] * len(clients)))


@pytest.mark.tier("release")
@like_etcd(table.UNSENT_RESPONSES)
def test_slow_watchers_get_all_events_although_their_backlog_exceeds_the_budget(either, connect):
    keys = [b"slow/%d" % number for number in range(20)]
    clients, writer = [H2(connect(either), reading=False) for _ in keys], H2(connect(either))
    streams = [client.watch(key) for client, key in zip(clients, keys, strict=True)]
    peak = 0.0
    for _ in range(12):
        for _ in range(4):
            assert writer.call("KV/Txn", put_all(keys, 40_000)) == OK
        if either.kind == "quorate":
            peak = max(peak, use(either, table.UNSENT_RESPONSES))
        for client in clients:  # slow, but not stalled
            client.receive()
            client.open_windows()
            client.flush()
    assert peak > 0.9 or either.kind == "upstream"
    for events in read_events(clients, streams, 48):
        assert [event.kv.version for event in events] == list(range(1, 49))


def stall_watchers(member: VirtualMember) -> list[H2]:
    keys = [b"stalled/%d" % number for number in range(20)]
    clients = [H2(member.http2(), reading=False) for _ in keys]
    for client, key in zip(clients, keys, strict=True):
        client.watch(key)
    for _ in range(30):
        member.node.txn(put_all(keys, 40_000))
    return clients


@case(table.UNSENT_RESPONSES)
def test_stalled_watchers_are_disconnected_from_an_exhausted_budget():
    member = VirtualMember(ServerConfig(max_client_memory_bytes=MIN_TOTAL_BYTES))
    with acts(member, table.UNSENT_RESPONSES, CLOSED):
        clients = stall_watchers(member)
        member.advance(8 * SECOND)
        assert not any(client.connection.endpoint.closed for client in clients)
        member.advance(5 * SECOND)
    assert any(client.connection.endpoint.closed for client in clients)
    assert use(member, table.UNSENT_RESPONSES) < 1
    member = VirtualMember()
    clients = stall_watchers(member)
    member.advance(30 * SECOND)
    assert not any(client.connection.endpoint.closed for client in clients)


def delete_watched_prefix(member: Member, connect, name: bytes) -> tuple[list[H2], list[int]]:
    """Delete 5 MiB under a prefix that 8 clients watch with different ranges, and with the previous values."""
    store(member, [b"%s/%d" % (name, number) for number in range(5)], MIB)
    clients = [H2(connect(member), reading=False) for _ in range(8)]
    streams = [each.watch(name, range_end=b"%s%d" % (name, n), prev_kv=True) for n, each in enumerate(clients)]
    call(member, "KV/DeleteRange", pb.DeleteRangeRequest(**prefix(name)))
    return clients, streams


@like_etcd(table.WATCH_REVISIONS)
def test_all_watchers_get_a_large_revision_although_its_copies_exceed_the_budget(either, connect):
    clients, streams = delete_watched_prefix(either, connect, b"deleted")
    wait_for_use(either, table.WATCH_REVISIONS, 0.75)
    for events in read_events(clients, streams, 5):
        assert [len(event.prev_kv.value) for event in events] == [MIB] * 5


@case(table.WATCH_REVISIONS)
def test_watchers_wait_for_a_large_revision_until_others_have_read_theirs(small, connect):
    before = count(small, table.WATCH_REVISIONS, DELAYED)
    with acts(small, table.WATCH_REVISIONS, DELAYED):
        clients, streams = delete_watched_prefix(small, connect, b"awaited")
        until(lambda: count(small, table.WATCH_REVISIONS, DELAYED) > before)
        assert {len(events) for events in read_events(clients, streams, 5)} == {5}


# Streams and connections


@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", ["quorate", pytest.param("upstream", marks=pytest.mark.tier("release"))])
@like_etcd(table.STREAMS)
def test_connection_serves_calls_beside_more_than_ten_thousand_watch_streams(kind, request):
    member = request.getfixturevalue("large" if kind == "quorate" else "upstream")
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"idle"))
    with Client(member.endpoint, [("grpc.use_local_subchannel_pool", 1)]) as client:
        watch, watches = client.channel.unary_stream(*parts("Watch/Watch")), []
        while len(watches) <= table.STREAMS.value.number:
            watches += (batch := [watch(create, timeout=10 * LIMIT_S) for _ in range(100)])
            assert all(next(each).created for each in batch)
        assert client.call("KV/Put", pb.PutRequest(key=b"k"), LIMIT_S).header.revision
    until(lambda: member.watchers() == 0, LIMIT_S)


@case(table.STREAMS)
def test_calls_beyond_max_concurrent_streams_wait_in_the_client():
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"idle"))
    with running("quorate", flags=["--max-concurrent-streams=10"]) as member, Client(member.endpoint) as client:
        with acts(member, table.STREAMS, DELAYED):
            watches = [client.channel.unary_stream(*parts("Watch/Watch"))(request, LIMIT_S) for _ in range(10)]
            assert all(next(each).created for each in watches)
            waiting = client.channel.unary_unary(*parts("KV/Range")).future(GET, LIMIT_S)
        assert not waiting.done()
        watches[0].cancel()
        assert waiting.result().header.revision


@contextmanager
def with_few_descriptors(kind: str) -> Iterator[Member]:
    """Run a member that has descriptors for 188 clients if it is Quorate, or for 250."""
    with closing(Member(kind)) as member:
        member.launcher = ["sh", "-c", 'ulimit -n 400 && exec "$@"', "sh"]
        yield member.start()


def get_version(connection: http.client.HTTPConnection) -> int:
    connection.request("GET", "/version")
    with connection.getresponse() as response:
        response.read()
        return response.status


def served_connections(stack: ExitStack, member: Member, number: int) -> list[http.client.HTTPConnection]:
    opened = [http.client.HTTPConnection(member.endpoint, timeout=LIMIT_S) for _ in range(number)]
    assert {get_version(stack.enter_context(closing(each))) for each in opened} == {200}
    return opened


@pytest.mark.parametrize("kind", KINDS)
@like_etcd(table.CONNECTIONS)
def test_idle_connections_stay_open_while_there_are_descriptors(kind):
    with with_few_descriptors(kind) as member, ExitStack() as stack:
        assert {get_version(each) for each in served_connections(stack, member, 180)} == {200}


@pytest.mark.tier("release")
@case(table.CONNECTIONS)
def test_idle_connection_is_closed_for_a_new_one(large):
    with with_few_descriptors("quorate") as member, ExitStack() as stack:
        with acts(member, table.CONNECTIONS, CLOSED):
            oldest = served_connections(stack, member, 200)[0]
        with pytest.raises(ConnectionError):
            get_version(oldest)
        assert {get_version(each) for each in served_connections(stack, large, 200)} == {200}
