"""An agent asks an idle cluster only whether something has changed, and still notices every change."""

import pytest

from quorate.client import BlockingClient
from quorate.interfaces import NullLog
from quorate.ops.offline.files import reading
from quorate.ops.probe.metrics import Metrics
from quorate.runtime.disk import OsDisk
from tests.e2e.backup.harness import (
    backing_up,
    compact_revision,
    content_of_cluster,
    content_of_file,
    open_archive,
    restore,
)
from tests.support.oracle import running
from tests.support.tiers import BOTH_KINDS
from tests.support.waiting import until

pytestmark = [pytest.mark.process, pytest.mark.tier("release")]


def calls(member):
    return Metrics(member.get("/metrics").decode()).parts("grpc_server_started_total", "grpc_method")


def polls_without_listing(member):
    before = calls(member)
    until(lambda: calls(member)["Status"] >= before["Status"] + 4)
    return all(calls(member)[name] == before[name] for name in ("LeaseLeases", "MemberList"))


@pytest.mark.parametrize("kind", BOTH_KINDS)
def test_changes_without_a_revision_are_archived_after_an_idle_time(kind, tmp_path):
    with running(kind) as member, BlockingClient(member.endpoint) as client:
        revision = [client.put("key", value).header.revision for value in "ab"][-1]
        changes = [
            lambda: client.lease_grant(600, lease_id=7),
            lambda: client.compact(revision, physical=True),
            lambda: client.lease_revoke(7),
        ]
        with backing_up(tmp_path / "archive", member.endpoint) as agent:
            for number, change in enumerate(changes):
                until(lambda: polls_without_listing(member))
                change()
                agent.settle()
                restore(open_archive(tmp_path / "archive"), path := tmp_path / f"{number}.db")
                assert content_of_file(path) == content_of_cluster(client)
                with reading(OsDisk(), str(path), NullLog()) as (_, tx):
                    assert compact_revision(tx) == (revision if number else 0)
