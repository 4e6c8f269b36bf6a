"""`get --at`: finding the revision that was current at a given time."""

import asyncio
import json
import re
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from unittest.mock import AsyncMock

import pytest

from quorate.cli.framework.program import ExitError
from quorate.cli.shared.timespec import parse_time_flag, parse_when, show_time
from quorate.client import Client, EtcdError
from quorate.errors import INVALID_ARGUMENT
from quorate.ops.keys.times import TimedRevision, UnknownTimeError, revision_at, times_of
from quorate.proto import rpc_pb2 as pb
from quorate.proto.insight_pb2 import RevisionAtResponse, TimesOfResponse
from quorate.server.maintenance.revision_times import RevisionTimes
from tests.support.in_process import etcdctl, inspect
from tests.support.oracle import running
from tests.support.tiers import BOTH_KINDS

NOW = datetime(2026, 6, 2, 12, 30, 5).astimezone()


@pytest.mark.parametrize(
    ("text", "when"),
    [
        ("10 minutes ago", NOW - timedelta(minutes=10)),
        ("1 hour 5 minutes ago", NOW - timedelta(minutes=65)),
        ("90m", NOW - timedelta(minutes=90)),
        ("1h30m", NOW - timedelta(minutes=90)),
        ("2 days ago", NOW - timedelta(days=2)),
        ("12:05", NOW.replace(minute=5, second=0)),
        ("12:30", NOW.replace(second=0)),
        ("12:30:05", NOW),
        ("13:05:30", NOW.replace(day=1, hour=13, minute=5, second=30)),
        ("2026-06-01 08:00", NOW.replace(day=1, hour=8, minute=0, second=0)),
        ("2026-06-01 08:00:00.5", NOW.replace(day=1, hour=8, minute=0, second=0, microsecond=500_000)),
        ("2026-06-01T08:00:00+02:00", datetime(2026, 6, 1, 6, tzinfo=UTC)),
        ("2026-06-02 12:31", NOW.replace(minute=31, second=0)),
    ],
)
def test_relative_and_absolute_times_are_parsed(text: str, when: datetime) -> None:
    assert parse_when(text, NOW) == when


@pytest.mark.parametrize("text", ["2026-12-21 07:08:05 UTC", "2026-12-21T07:08:05z", "07:08:05Z", "7:08:05 GMT"])
def test_times_with_a_utc_suffix_are_parsed(text: str) -> None:
    now = datetime.fromisoformat("2026-12-21T23:00:00+05:00")
    assert parse_when(text, now) == datetime.fromisoformat("2026-12-21T07:08:05Z")


@pytest.fixture
def berlin(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("berlin")
def test_times_before_a_daylight_saving_change_use_the_old_offset() -> None:
    now = datetime(2026, 3, 29, 4, 0).astimezone()
    before = datetime(2026, 3, 29, 0, 30, tzinfo=UTC)
    assert [parse_when(text, now) for text in ("01:30", "2026-03-29 01:30")] == [before] * 2
    assert parse_when("05:00", now) == datetime(2026, 3, 28, 4, 0, tzinfo=UTC)


@pytest.mark.usefixtures("berlin")
@pytest.mark.parametrize(
    ("text", "choices"),
    [
        ("14.05", "write 14:05; for a date"),
        ("9-05", "write 09:05;"),
        ("2026-03-02 14.05", "write 2026-03-02T14:05"),
        ("2026-03-02 14:05.30", "write 2026-03-02T14:05:30"),
        ("2026-03-02_14-05-30Z", "write 2026-03-02T14:05:30Z"),
        ("2026-03-02T14-05", "2026-03-02T14:05; for the time zone UTC-05, write 2026-03-02T14:00-05:00"),
        ("2026-03-02 14.5", "expected a time"),
        ("2026-03-02+02:00", "expected a time"),
        ("02:30", "go back; write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00"),
        ("2025-10-26 02:00", "go back; write 2025-10-26T02:00:00+02:00 or 2025-10-26T02:00:00+01:00"),
        ("2026-03-29 02:30", "go forward; write 2026-03-29T01:30:00+01:00 or 2026-03-29T03:30:00+02:00"),
    ],
)
def test_ambiguous_time_is_refused_with_the_choices(text: str, choices: str) -> None:
    with pytest.raises(ExitError) as refused:
        parse_time_flag("to", text, datetime(2026, 10, 26, 1).astimezone())
    assert choices in refused.value.text


@pytest.mark.usefixtures("berlin")
def test_repeated_hour_is_accepted_as_printed_and_before_it_repeats() -> None:
    first, second = (datetime(2026, 10, 25, hour, 30, tzinfo=UTC) for hour in (0, 1))
    assert parse_when("02:30", first + timedelta(minutes=1)) == first
    for when in (first, second):
        assert parse_when(show_time(when.timestamp()), second) == when


@pytest.mark.parametrize("text", ["", "soon", "10", "ago", "25:00", "10 parsecs ago", "5mm"])
def test_invalid_time_is_rejected(text: str) -> None:
    with pytest.raises(ValueError):
        parse_when(text, NOW)


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_revisions_are_dated_by_kubernetes_lease_renewals(kind: str) -> None:
    """A Kubernetes Lease object is renewed every 10 seconds, with other writes in between."""

    async def work(endpoint: str) -> None:
        async with Client(endpoint) as client:
            with pytest.raises(UnknownTimeError):
                await revision_at(client, NOW.timestamp())
            renewals = []
            for tick in range(40):
                when = NOW + timedelta(seconds=10 * tick)
                lease = {
                    "apiVersion": "coordination.k8s.io/v1",
                    "kind": "Lease",
                    "spec": {"renewTime": when.isoformat()},
                }
                put = await client.put("/registry/leases/kube-system/kube-scheduler", json.dumps(lease))
                renewals.append((when.timestamp(), put.header.revision))
                for _ in range(tick % 4):
                    await client.put("/registry/pods/a", "x")
            for at, revision in renewals[:-1]:
                for later_s in (0, 9.9):
                    found = await revision_at(client, at + later_s)
                    assert (found.revision, found.at) == (revision, at)
            # Check this only on upstream etcd. A Quorate member returns the write times that it recorded, instead of
            # estimates from Lease renewals.
            if kind == "upstream":
                (at, revision), (next_at, _) = renewals[3:5]
                assert await times_of(client, [revision, revision + 2]) == [(at, at), (at, next_at)]
                words = ("history", "/registry/pods/a", "--limit=4")
                shown = f"{show_time(renewals[38][0])}..{show_time(renewals[39][0])[11:]}"
                assert shown in (await asyncio.to_thread(inspect, member, *words)).stdout.splitlines()[4]
                step = json.loads((await asyncio.to_thread(inspect, member, *words, "-w", "json")).stdout)["history"][3]
                assert (step["written_between"], "written" in step) == ([renewals[38][0], renewals[39][0]], False)
            await client.compact(renewals[20][1])
            with pytest.raises(UnknownTimeError):
                await revision_at(client, renewals[10][0])
            assert (await revision_at(client, renewals[30][0])).revision == renewals[30][1]

    with running(kind) as member:
        asyncio.run(work(member.endpoint))


@pytest.mark.process
@pytest.mark.tier("ci")
def test_stale_kubernetes_lease_is_not_used_to_date_revisions() -> None:
    async def work(endpoint: str) -> None:
        async with Client(endpoint) as client:

            async def renew(name: str, time_s: float) -> None:
                spec = {"renewTime": datetime.fromtimestamp(time_s, UTC).isoformat()}
                await client.put(f"/registry/leases/{name}", json.dumps({"kind": "Lease", "spec": spec}))

            now_s = float(int(time.time()))
            written = []
            for age_s in (5000, 4990, 4980):
                await renew("kube-system/kube-scheduler", now_s - age_s)
                written.append((await client.put("a", "")).header.revision)
            for age_s in (1000, 990):
                await renew("kube-node-lease/node", now_s - age_s)
                written.append((await client.put("a", "")).header.revision)
            assert await times_of(client, written) == [None, None, None, (now_s - 1000, now_s - 990), None]
            assert (await revision_at(client, now_s - 995)).revision == written[3] - 1
            with pytest.raises(UnknownTimeError, match="renewed"):
                await revision_at(client, now_s - 900)
            await renew("kube-node-lease/node", now_s)
            written.append((await client.put("a", "")).header.revision)
            *earlier, last = await times_of(client, written[3:])
            assert earlier == [(now_s - 1000, now_s - 990), None]
            assert last.earliest == now_s < last.latest <= time.time()

    with running("upstream") as member:
        asyncio.run(work(member.endpoint))


@pytest.mark.process
@pytest.mark.tier("ci")
def test_lease_of_a_node_with_a_wrong_clock_is_not_used_to_date_revisions() -> None:
    """The Kubernetes node with the wrong clock must be ignored even if it was the last to renew its Lease.

    The stale Leases of nodes that were all shut down at the same time must not be used either.
    """

    async def work(endpoint: str) -> None:
        async with Client(endpoint) as client:

            async def renew(name: str, time_s: float) -> None:
                spec = {"renewTime": datetime.fromtimestamp(time_s, UTC).isoformat()}
                await client.put(f"/registry/leases/kube-node-lease/{name}", json.dumps({"spec": spec}))

            now_s = float(int(time.time()))
            for node in range(4):
                await renew(f"off{node}", now_s - 5000)
            written = {}
            for age_s in range(200, -1, -10):
                for node, ahead_s in enumerate((0, 0, 0, 3600)):
                    await renew(f"node{node}", now_s - age_s + ahead_s)
                written[now_s - age_s] = (await client.put("a", "")).header.revision
            for last in ("node3", "node0"):
                await renew(last, now_s + 3600 * (last == "node3"))
                times = await times_of(client, list(written.values()))
                assert times[:-1] == [(each, each + 10) for each in list(written)[:-1]]
                assert (await revision_at(client, now_s - 95)).at == now_s - 100
                for (earliest, latest), revision in zip(times[:-1], written.values(), strict=False):
                    assert (await revision_at(client, earliest)).revision < revision
                    assert (await revision_at(client, latest)).revision > revision

    with running("upstream") as member:
        asyncio.run(work(member.endpoint))


@pytest.mark.process
@pytest.mark.tier("release")
def test_get_at_uses_the_write_times_that_a_quorate_member_records() -> None:
    with running("quorate") as member:
        time.sleep(1.5)
        etcdctl(member, "put", "a", "old")
        time.sleep(2.5)
        between_s = time.time()
        time.sleep(1)
        etcdctl(member, "put", "a", "new")
        time.sleep(1.5)
        found = etcdctl(member, "get", "a", f"--at={datetime.fromtimestamp(between_s).isoformat()}")
        assert (found.returncode, found.stdout) == (0, "a\nold\n")
        assert re.fullmatch(r"revision 2, written at [-\d]+ [:\d]+ \(according to a member\)\n", found.stderr)
        assert etcdctl(member, "get", "a", "--at", "0s").stdout == "a\nnew\n"
        assert etcdctl(member, "get", "a", "--at", "1 hour ago").returncode == 1
        assert etcdctl(member, "get", "a", "--at", "soon").returncode == 128
        assert etcdctl(member, "get", "a", "--at", "1m", "--rev=2").returncode == 128
        day, clock = inspect(member, "history", "a").stdout.splitlines()[1].split()[1:3]
        assert re.fullmatch(r"\d\d:\d\d:\d\d", clock)
        assert etcdctl(member, "get", "a", f"--at={day} {clock}").stdout == "a\nold\n"  # the start of that second
        assert "--at" not in etcdctl(member, "get", "--help").stdout


@pytest.mark.process
@pytest.mark.tier("ci")
def test_times_from_another_cluster_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    """From this host, the member's advertised URL leads to another cluster."""

    async def write_timed_revision(endpoint: str) -> TimedRevision:
        async with Client(endpoint) as client:
            while True:
                revision = (await client.put("a", "")).header.revision
                await asyncio.sleep(0.1)
                (written,) = await times_of(client, [revision - 1])
                if written is not None:
                    return TimedRevision(revision - 1, written.latest, "")

    async def work(endpoint: str, timed: TimedRevision) -> None:
        async with Client(endpoint) as client:
            (own,) = await client.members()
            assert own.clientURLs == [other_cluster.url]
            for listed in ([own], [own, pb.Member(ID=1, clientURLs=[other_cluster.url])]):
                monkeypatch.setattr(client, "members", AsyncMock(return_value=listed))
                assert await times_of(client, [timed.revision]) == [None]
                with pytest.raises(UnknownTimeError):
                    await revision_at(client, timed.at)

    with running("quorate") as other_cluster:
        timed = asyncio.run(asyncio.wait_for(write_timed_revision(other_cluster.endpoint), 60))
        with running("quorate", flags=[f"--advertise-client-urls={other_cluster.url}"]) as member:
            asyncio.run(asyncio.wait_for(work(member.endpoint, timed), 60))


@pytest.mark.parametrize(("user", "asked"), [("", 2), ("root", 1)])
def test_plaintext_urls_are_queried_for_times_only_without_credentials(
    user: str, asked: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A local endpoint may be a tunnel, so credentials must not leave this host in plaintext."""
    urls = ["https://10.0.0.1:2379", "http://10.0.0.1:2379"]
    query = AsyncMock(return_value=TimesOfResponse(unix_nanos=[0]))

    async def work() -> None:
        async with Client("127.0.0.1:1", user=user) as client:
            monkeypatch.setattr(client, "members", AsyncMock(return_value=[pb.Member(ID=1, clientURLs=urls)]))
            monkeypatch.setattr(client, "range", AsyncMock(return_value=pb.RangeResponse()))
            monkeypatch.setattr(client, "times_of", query)
            await times_of(client, [1])

    asyncio.run(work())
    assert {each.args[1] for each in query.await_args_list[1:]} == set(urls[:asked])


def test_time_of_an_old_revision_covers_the_records_that_a_member_has_dropped() -> None:
    start_s, records = int(time.time()) - 200_000, RevisionTimes()
    for revision in range(1, 200_000):
        records.note((start_s + revision) * 10**9, revision)

    async def at(time_s: float) -> RevisionAtResponse:
        revision, noted_ns = records.at(int(time_s * 1e9))
        return RevisionAtResponse(revision=revision, noted_nanos=noted_ns)

    revisions = range(1000, 199_000, 997)
    client = AsyncMock(revision_at=at)
    client.times_of.return_value = TimesOfResponse(unix_nanos=map(records.of, revisions))
    for revision, (earliest, latest) in zip(revisions, asyncio.run(times_of(client, revisions)), strict=True):
        assert earliest - 1 <= start_s + revision <= latest < earliest + 300


@pytest.mark.process
def test_times_of_many_revisions_are_requested_in_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    """A member limits the number of revisions per request, because other clients wait while it serves the request."""

    async def work(endpoint: str) -> None:
        async with Client(endpoint) as client:
            assert len((await client.times_of([1] * 10_000)).unix_nanos) == 10_000
            with pytest.raises(EtcdError, match="too many revisions in a request") as caught:
                await client.times_of([1] * 10_001)
            assert caught.value.code == INVALID_ARGUMENT
            responses = []
            query = client.times_of

            async def recording(revisions: list[int], *where: str, **options: float) -> TimesOfResponse:
                responses.append(await query(revisions, *where, **options))
                return responses[-1]

            monkeypatch.setattr(client, "times_of", recording)
            assert len(await times_of(client, [1] * 25_000)) == 25_000
            assert [len(each.unix_nanos) for each in responses] == [10_000, 10_000, 5_000]

    with running("quorate") as member:
        asyncio.run(work(member.endpoint))


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_history_works_without_permission_to_read_leases(kind: str) -> None:
    """Without recorded write times, `history` tries to date revisions from Kubernetes' Lease objects.

    The test restarts the member to discard the recorded times, and runs `history` as a user who may not read Leases.
    """
    with running(kind, flags=["--bcrypt-cost=4"]) as member:
        for args in (
            "put /app/a 1", "put /app/a 2", "user add root:r", "user grant-role root root",
            "user add ada:a", "role add app",
            "role grant-permission app read /app/ --prefix", "user grant-role ada app", "auth enable",
        ):  # fmt: skip
            assert etcdctl(member, *args.split()).returncode == 0, args
        member.stop()
        member.start()
        shown = inspect(member, "--user=ada:a", "history", "/app/a")
        assert [line.split()[:2] for line in shown.stdout.splitlines()[1:]] == [["3", "-"], ["2", "-"]], shown
        at = etcdctl(member, "--user=ada:a", "get", "/app/a", "--at=1h")
        assert (at.returncode, "no revision is recorded" in at.stderr) == (1, True), at
