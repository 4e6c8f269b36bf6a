"""Tests the recorder, which polls a cluster for `top` and the console.

Its samples hold request rates and latencies, and show which member is the leader and which members are down.
"""

import asyncio
import itertools
import math
import signal
import time
from dataclasses import replace
from pathlib import Path

import pytest

from quorate.client import Client, TlsOptions
from quorate.console.health import Health
from quorate.ops.probe import recorder, sampler
from quorate.ops.probe.access import Access, find_endpoints
from quorate.ops.probe.cluster import fetch_state
from quorate.ops.probe.metrics import Growth, Histogram, Metrics
from quorate.ops.probe.recorder import Moment, Recorder, _unlisted
from quorate.ops.probe.sampler import Reading, Sampler
from quorate.proto import rpc_pb2 as pb
from quorate.testing import EmbeddedMember
from tests.e2e.ops.recording import settled
from tests.support.certificates import Authority
from tests.support.cluster import cluster
from tests.support.ports import free_port
from tests.support.tcp_proxy import load_balancer
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import pause


def test_histogram_quantile_is_interpolated_within_its_bucket() -> None:
    found = Histogram({1: 0, 2: 50, 4: 100, math.inf: 100})
    assert (found.quantile(0.25), found.quantile(0.5), found.quantile(0.75), found.quantile(1)) == (1.5, 2, 3, 4)
    assert Histogram({1: 1, math.inf: 10}).quantile(0.99) == 1
    assert Histogram({1: 0, math.inf: 0}).quantile(0.99) is None
    later = Histogram({1: 0, 2: 50, 4: 120, math.inf: 120})
    assert later.since(found).quantile(0.5) == 3
    # If the counts have decreased, the member has restarted, so `since` returns the new counts without subtracting.
    assert found.since(later).count == 100


def test_metric_values_are_summed_over_labels() -> None:
    text = 'a{x="1",y="2"} 3\na{x="1",y="3"} 4\nb 1e+06\nh_bucket{x="1",le="1"} 2\nh_bucket{x="2",le="+Inf"} 3\n'
    found = Metrics(text)
    assert (found.value("a"), found.value("b"), found.value("c")) == (7, 1e6, 0)
    assert (found.histogram("h").count, found.histogram("h", 'x="1"').count) == (3, 0)


def test_metrics_are_matched_to_a_member_by_server_id() -> None:
    found = Metrics('etcd_server_id{server_id="8e9e05c52164694d"} 1\n')
    assert (found.is_from(0x8E9E05C52164694D), found.is_from(1), Metrics("").is_from(1)) == (True, False, True)


def test_only_the_first_sampling_interval_is_shortened(monkeypatch: pytest.MonkeyPatch) -> None:
    """Later intervals must have their full length even if the recorder keeps no earlier samples (kept_s=0)."""
    pauses = []
    original_sleep = asyncio.sleep

    async def sleep(seconds: float) -> None:
        pauses.append(seconds)
        await original_sleep(0)

    monkeypatch.setattr(recorder.asyncio, "sleep", sleep)

    async def work() -> None:
        async with Recorder(Access([]), interval_s=1000, kept_s=0) as recording:
            moment = None
            while len(pauses) < 3:
                moment = await recording.next(moment)

    asyncio.run(work())
    assert pauses[0] <= recorder.SOON_S < min(pauses[1:])


def test_member_is_shown_as_loading_until_its_first_request_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    async def never(_: Sampler) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(Sampler, "_ask", never)
    monkeypatch.setattr(sampler, "FIRST_SILENT_S", math.inf)
    monkeypatch.setattr(recorder, "MAX_WAIT_S", 0.01)
    monkeypatch.setattr(recorder, "SOON_S", 0.01)

    async def work() -> None:
        health = Health(Access(["a:1"]))
        try:
            autopilot = asyncio.create_task(health.autopilot())
            metrics, outage = await health.member_metrics(), (await health.outage())["outage"]
            assert (metrics["loading"], metrics["members"][0]["down"]) == (True, False)
            assert (outage["down"], outage["silent"], autopilot.done()) == ([], False, False)
            monkeypatch.setattr(sampler, "FIRST_SILENT_S", 0)
            assert (await autopilot)["state"] == "unknown"
            metrics, outage = await health.member_metrics(), (await health.outage())["outage"]
            assert (metrics["loading"], metrics["members"][0]["down"], outage["silent"]) == (False, True, True)
        finally:
            await health.close()

    asyncio.run(asyncio.wait_for(work(), 30))


def test_waiting_for_the_next_sample_works_after_the_clock_is_set_back(monkeypatch: pytest.MonkeyPatch) -> None:
    times = itertools.count(1e9, -3600)
    monkeypatch.setattr(recorder.time, "time", lambda: next(times))

    async def work() -> None:
        async with Recorder(Access([]), interval_s=0.001) as recording:
            first = await recording.next()
            assert (await recording.next(first)).at < first.at

    asyncio.run(asyncio.wait_for(work(), 5))


def test_recorder_exception_is_raised_to_the_caller_waiting_for_a_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(_: Recorder) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr(Recorder, "_follow_list", fail)

    async def work() -> None:
        async with Recorder(Access([])) as recording:
            await recording.next()

    with pytest.raises(ZeroDivisionError):
        asyncio.run(asyncio.wait_for(work(), 5))


def test_sampler_recovers_from_a_half_renewed_certificate(etcd: EmbeddedMember, tmp_path: Path) -> None:
    """Polling starts in the middle of a renewal: the client certificate file is new, but the key file is still old."""
    authority = Authority(tmp_path)
    old, new = authority.issue("old"), authority.issue("new")
    endpoint = f"http://{etcd.endpoint}"
    access = Access([endpoint], TlsOptions(cert_file=str(new.cert), key_file=str(old.key)))
    member = pb.Member(ID=1, clientURLs=["http://127.0.0.1:1"])

    async def work() -> None:
        assert await find_endpoints(access, [member], {1: endpoint}) == {1: endpoint}
        poller = Sampler(access, endpoint)
        errors = []
        for _ in range(2):
            await poller.ask()
            errors.append(poller.latest().error)
            old.key.write_bytes(new.key.read_bytes())
        assert errors == [f"{new.cert}, {old.key}: tls: private key does not match public key", ""]
        await poller.close()

    asyncio.run(work())


def test_number_of_retained_samples_is_capped_for_short_intervals() -> None:
    kept = [Recorder(Access([]), interval_s=interval_s).moments.maxlen for interval_s in (5, 2, 0.1)]
    assert kept == [720, 1800, 1800]


def test_member_without_client_urls_counts_as_started_if_peers_are_connected_to_it() -> None:
    lost = pb.Member(ID=0xA, name="m1")
    known, unknown = _unlisted(lost, [{"a"}]), _unlisted(lost, [{"b"}])
    assert (known.down, known.error) == (False, "its client URLs are not listed")
    assert (unknown.down, unknown.error) == (True, "has never started")


def test_partitioned_member_does_not_count_toward_quorum() -> None:
    healthy = [Reading("", id=number, leader=1, read_s=0.001) for number in (1, 2, 3)]
    assert Moment(0, tuple(healthy)).margin == 1
    # If no member can serve a linearizable read, quorum is lost, which a margin of -1 indicates.
    assert Moment(0, tuple([replace(each, read_s=None) for each in healthy])).margin == -1
    assert Moment(0, (*healthy[:2], Reading("", id=3))).margin == 0
    # Member 3 reports a leader but serves no reads, as with a hung disk, so no further member may fail (margin 0).
    assert Moment(0, (*healthy[:2], Reading("", id=3, leader=1))).margin == 0
    assert Moment(0, (*healthy[:2], Reading("", "refused", id=3))).margin == 1
    assert Moment(0, (*healthy[:2], Reading("", "refused", down=True, id=3))).margin == 0


def test_database_growth_is_measured_across_compactions() -> None:
    recorder = Recorder(Access(["a:1"]))
    assert recorder.growth("a:1") is None
    for minute in range(60):  # a compaction every five minutes leaves a net growth of 100 bytes per minute
        reading = Reading("a:1", in_use=10_000 + 100 * minute + 1000 * (minute % 5))
        recorder.moments.append(Moment(60.0 * minute, (reading,)))
    assert recorder.growth("a:1") == Growth(4000, 2400)


def test_single_bulk_load_does_not_count_as_growth() -> None:
    recorder = Recorder(Access(["a:1"]))
    for minute in range(60):
        recorder.moments.append(Moment(60.0 * minute, (Reading("a:1", in_use=1 + 10_000_000 * (minute > 10)),)))
        growth = recorder.growth("a:1")
        assert (growth is None) == (minute < 2)
        assert growth is None or growth.size == 0


@pytest.mark.process
@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", ["quorate", "3.7", pytest.param("3.5", marks=pytest.mark.tier("release"))])
def test_recorder_tracks_writes_a_paused_member_a_leader_change_and_a_crash(kind: str) -> None:
    with cluster([kind] * 3) as made:
        first = made.leader()
        second, third = made.followers()

        async def work() -> None:
            access = Access([second.endpoint])
            async with Recorder(access, interval_s=0.5, kept_s=2) as recorder, Client(first.endpoint) as client:
                moment = await settled(recorder, 3)
                assert [each.name for each in moment.members] == ["m1", "m2", "m3"]
                assert not any(each.error for each in moment.members)
                assert (moment.margin, moment.leader and moment.leader.name) == (1, first.name)

                for number in range(200):
                    await client.put("a", b"%d" % number)
                written_s = time.time()
                while moment.at < written_s + 0.5:
                    moment = await recorder.next(moment)
                leader = moment.leader
                assert leader is not None
                assert leader.requests_s is not None
                assert leader.revision == 201
                assert None not in (leader.sync_p99_s, leader.commit_p99_s, leader.read_s, leader.memory, leader.quota)
                assert max(value or 0 for _, value in recorder.series("requests_s", leader.endpoint)) > 1

                assert third.process is not None
                pause(third.process.pid)
                started_s = time.monotonic()
                while not moment.members[int(third.name[1]) - 1].down:  # wait until the paused member counts as down
                    moment = await recorder.next(moment)
                assert time.monotonic() - started_s < 12
                assert moment.margin == 0
                assert sum(bool(each.error) for each in moment.members) == 1
                third.process.send_signal(signal.SIGCONT)

                await client.move_leader(next(each.id for each in moment.members if each.name == second.name))
                while not recorder.elections:
                    moment = await recorder.next(moment)
                assert recorder.elections[-1].leader == second.name
                assert len(recorder.moments) <= 4

                first.kill()
                while not moment.members[int(first.name[1]) - 1].error:
                    moment = await recorder.next(moment)
                assert "refused" in moment.members[int(first.name[1]) - 1].error

        asyncio.run(asyncio.wait_for(work(), 60))


@pytest.mark.process
@pytest.mark.tier("ci")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_advertised_urls_are_used_instead_of_a_load_balancer(kind: str) -> None:
    """A load balancer may send each connection to a different member, whereas an advertised URL reaches one member."""
    with cluster([kind] * 3) as made:

        async def work() -> None:
            backends = itertools.cycle(made.members)
            async with (
                load_balancer(backends) as port,
                Recorder(Access([f"127.0.0.1:{port}"]), interval_s=0.5) as recording,
            ):
                moment = await settled(recording, 3)
                assert [each.endpoint for each in moment.members] == [each.url for each in made.members]

        asyncio.run(asyncio.wait_for(work(), 60))


@pytest.mark.process
@pytest.mark.tier("release")
@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_members_that_share_an_advertised_url_are_not_reported_as_down(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Behind one Kubernetes Service, a connection may reach any member, and some members may never be reached."""
    port = free_port()
    url = f"http://127.0.0.1:{port}"

    async def no_metrics(*_: object) -> None:
        raise ValueError

    with cluster([kind] * 3, [f"--advertise-client-urls={url}"]) as made:

        async def work() -> None:
            # Each connection reaches a different member than intended, and the third member is never reached.
            first, second, third = sorted(made.members, key=lambda each: int(made.id_of(each), 16))
            for scrape in (sampler.scrape_member, no_metrics):
                with monkeypatch.context() as patch:
                    patch.setattr(sampler, "scrape_member", scrape)
                    backends = itertools.chain([second, second], itertools.repeat(first))
                    async with load_balancer(backends, port=port), Recorder(Access([url]), interval_s=0.1) as recording:
                        moment = await settled(recording, 3)
                assert (moment.margin, [each.down for each in moment.members]) == (1, [False] * 3)
                assert [each.name for each in moment.members if each.error] == [third.name]

            direct = Access([each.url for each in made.members])
            async with load_balancer(itertools.repeat(first), port=port):
                async with Recorder(direct, interval_s=0.1) as recording:
                    moment = await settled(recording, 3)
                assert [(each.endpoint, each.error) for each in moment.members] == [
                    (url, "") for url in direct.endpoints
                ]
                third.kill()
                state = await fetch_state(direct)
                assert [each.endpoint for each in state.members if each.down] == [third.url]

        asyncio.run(asyncio.wait_for(work(), 60))


def test_leader_that_a_learner_names_counts_only_if_no_voter_responds() -> None:
    learner = Reading("", id=3, leader=2, learner=True)
    assert Moment(0, (Reading("", id=1), learner)).leader_name == ""
    assert Moment(0, (Reading("", "refused", id=1), learner)).leader_name == "2"
