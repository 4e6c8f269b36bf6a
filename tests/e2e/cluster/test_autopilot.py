"""End-to-end tests of autopilot, which compacts and defragments members automatically.

The rules that decide when autopilot acts are tested in tests/sim/test_autopilot.py.
"""

import asyncio
import time

import pytest

from quorate.client import Client
from quorate.ops.probe.autopilot import AutopilotReport
from tests.support.autopilot import fetch_autopilot
from tests.support.cluster import Cluster, cluster
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("ci")]

QUOTA = "--quota-backend-bytes=20000000"


def report(members: list[Member]) -> AutopilotReport:
    async def fetch() -> AutopilotReport:
        clients = [Client(each.endpoint) for each in members]
        try:
            return await fetch_autopilot(clients)
        finally:
            await asyncio.gather(*[each.close() for each in clients])

    return asyncio.run(fetch())


def defragmented(members: list[Member]) -> list[int]:
    """Return the IDs of the members that autopilot has defragmented, earliest first."""
    actions = reversed(report(members).actions)
    return [each.member_id for each in actions if (each.action, each.outcome) == ("defragment", "done")]


def fragment(made: Cluster, member: Member) -> None:
    made.puts(member, ["key"] * 30, "v" * 100_000)
    made.ctl(member, "compact", "31")


def test_defragmentation_is_reported_logged_and_counted_in_metrics() -> None:
    with cluster(["quorate"], ["--autopilot", QUOTA]) as made:
        (member,) = made.members
        fragment(made, member)
        until(lambda: defragmented([member]))
        status = made.status(member)
        assert status["dbSize"] < 1_000_000
        assert report([member, member]).enabled == defragmented([member, member]) == [status["header"]["member_id"]]
        assert b'quorate_autopilot_actions_total{action="defragment",reason="fragmented"} 1\n' in member.get("/metrics")
        member.wait_for_log('"action":"defragment","reason":"fragmented"')


@pytest.mark.tier("release")
def test_autopilot_compacts_upstream_members_but_does_not_defragment_them() -> None:
    made = Cluster(["quorate", "quorate", "upstream"], [QUOTA])
    leader, follower, upstream = made.members
    upstream.flags = []

    def actions():
        return report([leader]).actions

    for member in made.members:
        # Set the variable for the upstream member too, as if it were left over after a rollback from Quorate to etcd.
        member.env["ETCD_AUTOPILOT"] = "true"
    try:
        made.start()
        ids = {member.name: int(made.id_of(member), 16) for member in made.members}
        made.ctl(made.leader(), "move-leader", made.id_of(leader))
        until(lambda: report([leader]).warnings)
        fragment(made, leader)
        until(lambda: len(defragmented(made.members)) == 2, 60)
        assert defragmented(made.members) == [ids[follower.name], ids[leader.name]]
        assert made.status(upstream)["dbSize"] > 3_000_000
        assert [(each.kind, each.member_id) for each in report(made.members).warnings] == [
            ("not-enabled", ids[upstream.name])
        ]
        assert leader.log().count("quorate maintain") == 1

        # Fill the leader's database toward its quota until autopilot compacts. The upstream member, which has the
        # larger default quota, must apply that compaction too. Free pages cause only a defragmentation.
        made.puts(leader, ["key"] * 140, "v" * 100_000)
        while made.raft_status(leader).dbSizeInUse < 18_200_000 and "compact" not in [a.action for a in actions()]:
            made.puts(leader, ["key"], "v" * 100_000)
            time.sleep(0.25)  # the quota must hold about 10 s of writes
        until(
            lambda: ("compact", "done") in [(each.action, each.outcome) for each in actions()],
            60,
            lambda: report([leader]),
        )
        made.agree()
    finally:
        made.close()
