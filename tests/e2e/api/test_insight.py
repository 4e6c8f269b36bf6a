"""Quorate's extensions to etcd's API, such as space usage and the revision at a given time."""

import asyncio
from types import SimpleNamespace

import pytest
from google.protobuf.message import Message

from quorate import errors
from quorate.client import Client, PermissionDeniedError, aio
from quorate.client.methods import Method
from quorate.ops.keys.space import Usage, measure
from quorate.proto.insight_pb2 import (
    RevisionAtRequest,
    RevisionAtResponse,
    SpaceRequest,
    SpaceResponse,
    TimesOfRequest,
    TimesOfResponse,
)
from quorate.server.maintenance.revision_times import APART_NS, RevisionTimes
from tests.support.oracle import running
from tests.support.ports import free_port
from tests.unit.api.fakes import ApiHarness

INSIGHT = "/quorate.Insight/"


def test_space_reports_key_count_and_size_by_prefix() -> None:
    api = ApiHarness()
    for key, value in ((b"a/b/1", b"x"), (b"a/b/2", b"xyz"), (b"a/c", b""), (b"d", b"1234")):
        api.put(key, value)

    def space(prefix: bytes, depth: int) -> list[tuple[bytes, int, int, int]]:
        call = api.call(INSIGHT + "Space", SpaceRequest(prefix=prefix, depth=depth))
        api.turns()
        found = SpaceResponse.FromString(call.messages[0])
        assert found.header.revision == api.server.store.current_rev
        return [(each.name, each.keys, each.size, each.largest) for each in found.levels]

    assert space(b"", 1) == [(b"", 4, 22, 4), (b"a/", 3, 17, 3)]
    assert space(b"", 2) == [(b"", 4, 22, 4), (b"a/", 3, 17, 3), (b"a/b/", 2, 14, 3)]
    assert space(b"x/", 1) == [(b"x/", 0, 0, 0)]
    api.delete(b"a/b/2")
    assert space(b"a/", 1) == [(b"a/", 2, 9, 1), (b"a/b/", 1, 6, 1)]
    assert api.error(INSIGHT + "Space", SpaceRequest(prefix=b"a"))[0] == errors.INVALID_ARGUMENT


def test_space_returns_only_the_total_if_there_are_too_many_prefixes() -> None:
    api = ApiHarness()
    for number in range(10_001):
        api.put(b"%05d/x" % number, b"")
    call = api.call(INSIGHT + "Space", SpaceRequest(depth=3))
    api.turns(1000)
    assert [(each.name, each.keys) for each in SpaceResponse.FromString(call.messages[0]).levels] == [(b"", 10_001)]


def test_space_returns_only_the_total_if_prefix_names_are_too_large() -> None:
    api = ApiHarness()
    for number in range(2500):
        api.put(b"%04d" % number + b"x" * 1000 + b"/", b"")
    call = api.call(INSIGHT + "Space", SpaceRequest(depth=3))
    api.turns(1000)
    assert [(each.name, each.keys) for each in SpaceResponse.FromString(call.messages[0]).levels] == [(b"", 2500)]


def test_revision_at_and_times_of_map_between_times_and_revisions() -> None:
    api = ApiHarness()
    api.server.times.note(5 * APART_NS, 7)
    found = api.answer(INSIGHT + "RevisionAt", RevisionAtRequest(unix_nanos=7 * APART_NS), RevisionAtResponse)
    assert (found.revision, found.noted_nanos) == (7, 5 * APART_NS)
    api.server.times.note(8 * APART_NS, 9)
    times = api.answer(INSIGHT + "TimesOf", TimesOfRequest(revisions=[7, 8, 9, 10]), TimesOfResponse)
    assert list(times.unix_nanos) == [0, 8 * APART_NS, 8 * APART_NS, 0]


@pytest.mark.parametrize("ahead_s", [0, 40, -40])
@pytest.mark.parametrize("login_s", [0, 3])
def test_revision_times_are_converted_to_the_clock_of_the_client(
    ahead_s: int, login_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client corrects for the member's clock skew, and must not mistake its own login time for skew."""
    api = ApiHarness()
    member_ns = api.server.loop.time_ns()
    for second in (5, 8):
        api.server.times.note(member_ns + second * APART_NS, second)
    client_clock = SimpleNamespace(now_ns=member_ns - (ahead_s + login_s) * APART_NS)
    started_ns = member_ns - ahead_s * APART_NS

    async def unary(method: Method[Message], request: Message, *_: object) -> Message:
        client_clock.now_ns = started_ns
        return method.decode(api.call(method.path.decode(), request).messages[0])

    async def work() -> None:
        async with Client(f"127.0.0.1:{free_port()}") as client:
            monkeypatch.setattr(client.channel, "unary", unary)
            found = await client.revision_at(started_ns / 1e9 + 6)
            assert (found.revision, found.noted_nanos) == (5, started_ns + 5 * APART_NS)
            client_clock.now_ns -= login_s * APART_NS
            assert list((await client.times_of([8, 9])).unix_nanos) == [started_ns + 8 * APART_NS, 0]

    monkeypatch.setattr(aio, "time", SimpleNamespace(time_ns=lambda: client_clock.now_ns))
    asyncio.run(work())


def test_revision_times_are_exact_for_recent_revisions_and_coarser_for_old_ones() -> None:
    times = RevisionTimes(notes_max=100)
    assert times.at(10**18) == (0, 0)
    for tenth in range(3000):
        times.note(tenth * APART_NS // 10, tenth // 20)  # the revision increases every two seconds
    assert times.at(0) == (0, 0)
    assert times.at(299 * APART_NS) == (149, 298 * APART_NS)
    assert times.at(297 * APART_NS) == (148, 296 * APART_NS)
    revision, noted_ns = times.at(20 * APART_NS)
    assert 0 < revision <= 10
    assert noted_ns == revision * 2 * APART_NS
    times.note(100 * APART_NS, 150)  # simulate a system clock that jumps back from second 299 to second 100
    assert times.at(101 * APART_NS) == (150, 100 * APART_NS)


def test_times_of_infrequent_writes_survive_a_later_burst_of_writes() -> None:
    times = RevisionTimes(notes_max=200)
    written = {revision: revision * 3600 * APART_NS for revision in range(1, 11)}
    for revision, time_ns in written.items():
        for second in range(0, 3600, 2):
            times.note(time_ns + second * APART_NS, revision)
    day_ns = 11 * 3600 * APART_NS
    for second in range(1000):
        times.note(day_ns + second * APART_NS, 11 + second)
    assert [times.of(revision) for revision in list(written)[1:]] == list(written.values())[1:]
    for revision, time_ns in written.items():
        assert times.at(time_ns + 1800 * APART_NS) == (revision, time_ns)
    for second in range(1000):
        late = times.of(11 + second) // APART_NS - 11 * 3600 - second
        assert 0 <= late <= (1000 - second) // 4


def test_revisions_written_while_member_was_down_have_no_time() -> None:
    times = RevisionTimes(notes_max=8)
    for second, revision in ((1, 5), (2, 6), (3, 6), (30, 9), (31, 10), (32, 10), (60, 10)):
        times.note(second * APART_NS, revision)
    assert [times.of(revision) // APART_NS for revision in (5, 6, 7, 9, 10, 11)] == [0, 2, 0, 0, 31, 0]
    assert [times.at(second * APART_NS)[0] for second in (1, 3, 4, 29, 30, 45, 62, 70)] == [5, 6, 0, 0, 9, 10, 10, 0]
    for second in range(61, 70):
        times.note(second * APART_NS, second)
    # Second 20 is in the member's downtime. It must map to no revision even after old samples were dropped.
    assert times.at(20 * APART_NS) == (0, 0)


@pytest.mark.process
def test_space_requires_read_permission_on_the_prefix() -> None:
    async def work(endpoint: str) -> None:
        async with Client(endpoint) as client:
            for key in ("a/1", "b/1"):
                await client.put(key, "x")
            for name in ("root", "bob"):
                await client.user_add(name, "p")
                await client.role_add(name)
                await client.user_grant_role(name, name)
            await client.role_grant("bob", "read", "a/", prefix=True)
            await client.auth_enable()
        async with Client(endpoint, user="bob", password="p") as client:
            usage = Usage(b"a/")
            await measure(client, usage, 1)
            assert usage.top.keys == 1
            for prefix in (b"", b"b/"):
                with pytest.raises(PermissionDeniedError):
                    await measure(client, Usage(prefix), 1)

    with running("quorate", flags=["--bcrypt-cost=4"]) as member:
        asyncio.run(work(member.endpoint))
