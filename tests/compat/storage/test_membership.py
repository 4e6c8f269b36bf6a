"""Quorate reads upstream etcd's Raft snapshots, and upstream starts from Quorate's."""

from pathlib import Path

import google_crc32c
import pytest

from quorate.client import BlockingClient
from quorate.interfaces import NullLog
from quorate.membership.cluster import Cluster
from quorate.membership.v2store import decode_v2store, encode_v2store
from quorate.membership.version import V3_7
from quorate.proto import snap_pb2
from quorate.proto.raft_pb2 import Snapshot
from tests.compat.members import SingleMember

pytestmark = [pytest.mark.tier("ci"), pytest.mark.process]

FLAGS = ["--snapshot-count=10"]


def snap_file(data_dir: str) -> Path:
    return sorted((Path(data_dir) / "member" / "snap").glob("*.snap"))[-1]


def test_upstream_starts_from_raft_snapshot_encoded_by_quorate():
    member = SingleMember("upstream", flags=FLAGS)
    try:
        member.start()
        added = member.etcdctl("member", "add", "later", "--learner", "--peer-urls=http://127.0.0.1:1")
        assert added.returncode == 0, added.stderr
        learner = added.stdout.split()[1]
        removed = member.etcdctl("member", "remove", learner)
        assert removed.returncode == 0, removed.stderr
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            for number in range(15):
                client.put(f"k{number}", "v")
        member.stop()

        path = snap_file(member.data_dir)
        outer = snap_pb2.snapshot.FromString(path.read_bytes())
        inner = Snapshot.FromString(outer.data)
        found = decode_v2store(inner.data)
        (known,) = found.members.values()
        assert (known.name, known.client_urls) == ("m1", [member.url])
        assert (found.removed, found.version, found.user_keys) == ({int(learner, 16)}, V3_7, [])

        # Add a removed member ID, so that the rewritten snapshot differs from the original.
        cluster = Cluster.from_membership(NullLog(), found)
        cluster.removed.add(0x1234)
        inner.data = encode_v2store(cluster.membership())
        outer.data = inner.SerializeToString()
        outer.crc = google_crc32c.value(outer.data)
        path.write_bytes(outer.SerializeToString())

        member.start()
        listed = member.etcdctl("member", "list")
        assert f"{known.id:x}, started, m1" in listed.stdout
        assert member.etcdctl("get", "k3", "--print-value-only").stdout == "v\n"
        with BlockingClient(member.endpoint, timeout_s=30) as client:
            for number in range(15):
                client.put(f"k{number}", "w")
        member.stop()
        again = decode_v2store(
            Snapshot.FromString(snap_pb2.snapshot.FromString(snap_file(member.data_dir).read_bytes()).data).data
        )
        # The extra removed-member ID that the test wrote into the snapshot is gone, because etcd 3.7 reads the
        # membership from the database and not from the snapshot.
        assert again.removed == {int(learner, 16)}
        assert again.members == found.members
        assert again.version == V3_7
    finally:
        member.close()
