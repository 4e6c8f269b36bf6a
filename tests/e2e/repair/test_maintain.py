"""End-to-end tests of `quorate maintain`. More cases are covered by the unit tests in tests/unit/repair."""

import json
import time

import pytest

from quorate.client import BlockingClient
from quorate.client.errors import CompactedError, EtcdError
from tests.e2e.cluster.load import Load
from tests.e2e.repair.support import KINDS, quorate
from tests.support.cluster import cluster

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]

QUOTA = "--quota-backend-bytes=8388608"


def fill(client: BlockingClient) -> None:
    for _ in range(1000):
        try:
            client.put("filler", "x" * 100_000)
        except EtcdError as error:
            if "space exceeded" in error.text:
                return
            raise
        # Give the database time to commit, because only committed data counts toward the quota.
        time.sleep(0.01)
    raise AssertionError("the quota was not reached")


@pytest.mark.parametrize("kind", KINDS)
def test_maintain_recovers_cluster_from_nospace(kind: str) -> None:
    with cluster([kind] * 3, [QUOTA]) as made, BlockingClient(made.members[0].endpoint, timeout_s=20) as client:
        contact, leader = made.members[0], made.leader()
        client.put("kept", "yes")
        fill(client)
        assert "Would compact" in quorate(contact, "maintain", "--dry-run").stdout
        assert client.alarms()
        assert client.range("kept", revision=2).kvs

        report = json.loads(quorate(contact, "maintain", "-w", "json").stdout)
        defragmented = [each["member"] for each in report["events"] if each["action"] == "defragment"]
        assert sorted(defragmented) == ["m1", "m2", "m3"]
        assert defragmented[-1] == leader.name
        assert all(each["size_bytes"] < 0.8 * each["quota_bytes"] for each in report["members"])
        assert not client.alarms()
        revision = client.put("after", "yes").header.revision
        assert client.range("kept", revision=revision - 5).kvs  # recent revisions must not have been compacted
        quiet = quorate(contact, "maintain", "--quiet")
        assert quiet.stdout + quiet.stderr == ""


@pytest.mark.parametrize("kind", KINDS)
def test_maintain_keeps_nospace_alarm_while_live_keys_fill_the_quota(kind: str) -> None:
    with cluster([kind], [QUOTA]) as made, BlockingClient(made.members[0].endpoint, timeout_s=20) as client:
        for number in range(40):
            client.put(f"live/{number}", "x" * 100_000)
        made.members[0].stop()
        made.members[0].flags = ["--quota-backend-bytes=3000000"]
        made.members[0].start()
        # Wait for the client to reconnect after the restart. Unlike a put, a status call is retried automatically.
        client.status()
        fill(client)
        assert "Live keys fill the quota of m1" in quorate(made.members[0], "maintain", "--quiet", status=1).stderr
        assert client.alarms()
        assert client.range("live/", prefix=True, count_only=True).count == 40
        client.delete("live/", prefix=True)
        assert "Disarmed NOSPACE of m1" in quorate(made.members[0], "maintain").stdout
        client.put("after", "yes")


@pytest.mark.parametrize("kind", KINDS)
def test_defragmentation_waits_for_all_members_and_loses_no_write(kind: str) -> None:
    with cluster([kind] * 3, ["--quota-backend-bytes=200000000"]) as made, Load(made):
        contact, down = made.leader(), made.followers()[0]
        with BlockingClient(contact.endpoint, timeout_s=20) as client:
            for number in range(48):
                revision = client.put(f"k{number % 12}", "x" * 1_000_000).header.revision
            down.stop()
            done = quorate(contact, "maintain", "--keep-revisions=0", status=1)
            assert f"not all members are healthy: {down.name}" in done.stderr
            assert "Defragmented" not in done.stdout
            with pytest.raises(CompactedError):
                client.range("k0", revision=revision - 1)
        down.start()
        output = quorate(contact, "maintain", "--keep=5s").stdout
        assert output.count("Defragmented") == 3
        assert ("Moved leadership" in output) == (kind == "upstream")
        done = quorate(contact, "maintain", "--keep=1h", status=int(kind == "upstream"))
        assert "no revision of that age" in done.stdout + done.stderr
