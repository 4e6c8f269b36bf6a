"""Autopilot in members that run as processes. tests/sim/test_autopilot.py covers its rules."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from quorate.client import Client
from quorate.ops.probe.autopilot import AutopilotReport, fetch_autopilot
from tests.e2e.cluster.harness import Cluster, cluster
from tests.support.oracle import Member
from tests.support.waiting import until

pytestmark = pytest.mark.process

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
    """Return the IDs of the defragmented members, in order."""
    actions = reversed(report(members).actions)
    return [each.member_id for each in actions if (each.action, each.outcome) == ("defragment", "done")]


def fragment(made: Cluster, member: Member) -> None:
    made.puts(member, ["key"] * 30, "v" * 100_000)
    made.ctl(member, "compact", "31")


def test_defragmentation_is_reported_logged_and_counted() -> None:
    with cluster(["quorate"], ["--autopilot", QUOTA]) as made:
        (member,) = made.members
        fragment(made, member)
        until(lambda: defragmented([member]))
        status = made.status(member)
        assert status["dbSize"] < 1_000_000
        assert report([member, member]).enabled == defragmented([member, member]) == [status["header"]["member_id"]]
        assert b'quorate_autopilot_actions_total{action="defragment",reason="fragmented"} 1\n' in member.get("/metrics")
        until(lambda: '"action":"defragment","reason":"fragmented"' in member.log_tail(20_000))


@pytest.mark.slow
@pytest.mark.oracle
def test_upstream_members_follow_but_are_not_defragmented() -> None:
    made = Cluster(["quorate", "quorate", "upstream"], [QUOTA])
    leader, follower, upstream = made.members
    upstream.flags = []

    def actions():
        return report([leader]).actions

    for member in made.members:
        member.env["ETCD_AUTOPILOT"] = "true"  # upstream etcd gets the variable too, as it would after a rollback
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
        assert Path(leader.log_path).read_text().count("quorate maintain") == 1

        # Upstream applies autopilot's compaction. Only Quorate's members have the small quota.
        while made.status(leader)["dbSize"] < 18_000_000 and not any(each.action == "compact" for each in actions()):
            made.puts(leader, ["key"] * 8, "v" * 100_000)
        until(lambda: ("compact", "done") in [(each.action, each.outcome) for each in actions()], 60)
        made.agree()
    finally:
        made.close()
