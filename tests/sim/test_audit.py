"""A member that joins a cluster and finds the audit log of an earlier member."""

import json
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from quorate.proto import rpc_pb2 as pb
from quorate.proto.audit_pb2 import AuditSearchRequest
from quorate.runtime.audit.files import AuditFiles
from quorate.runtime.audit.search import newest, search
from quorate.server.audit.recorder import Recorder
from quorate.server.shared.entry import ALARM
from quorate.sim.node import Node
from tests.sim.cluster import Cluster
from tests.unit.audit.harness import DirectSink

pytestmark = pytest.mark.tier("ci")


@contextmanager
def recording(node: Node, path: Path) -> Iterator[None]:
    server, components = node.member()
    with closing(AuditFiles(str(path), 1 << 30)) as files:
        files.open()
        recorder = Recorder(components, server.auth, server.access, server.applier.position, [], DirectSink(files))
        recorder.start(*newest(files))
        server.applier.start_audit(recorder)
        yield
        recorder.stop()
        node.kill()


def put(cluster: Cluster, count: int) -> list[int]:
    revisions = [cluster.call(pb.PutRequest(key=b"k")).rev for _ in range(count)]
    cluster.run(1)
    return revisions


@pytest.mark.parametrize("restored", [False, True])
@pytest.mark.parametrize("snapshot", [False, True])
def test_joining_member_tells_a_replacement_from_a_restore(tmp_path: Path, restored: bool, snapshot: bool) -> None:
    cluster, path = Cluster(), tmp_path / "log"
    with recording(cluster.followers[0], path):
        old = put(cluster, 20)
    if restored:
        cluster = Cluster()
    if snapshot:
        cluster.server.config.snapshot_count = cluster.server.config.snapshot_catchup_entries = 1
    node = cluster.world.new_node()
    node.joining = True
    cluster.call(pb.MemberAddRequest(peerURLs=[node.url], isLearner=True))
    between = put(cluster, 5)
    node.start()
    with recording(node, path):
        cluster.run(5)
        # A real member records from before it publishes its name. Here, another request stands in for that one.
        proposer = node.member()[0].proposer
        node.loop.call(lambda: proposer.propose(ALARM, pb.AlarmRequest()))
        cluster.run(1)
        new = put(cluster, 2)
    events = [json.loads(line).get("event") for line in path.read_text().splitlines()]
    assert ("new_history" in events, "gap" in events) == (restored, snapshot and not restored)
    found = search(AuditFiles(str(path), 1 << 30), AuditSearchRequest(key=b"k"))
    recorded = [each.revision for each in found.records if not each.history]
    missing = [revision for gap in found.gaps for revision in range(gap.first_revision, gap.last_revision + 1)]
    assert sorted(recorded + missing) == ([] if restored else old) + between + new
    assert set(missing) <= set(between)
