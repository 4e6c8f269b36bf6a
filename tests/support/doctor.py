"""Runs doctor, and builds cluster states for its checks."""

import subprocess
from datetime import UTC, datetime, timedelta
from unittest.mock import patch

from quorate.ops.probe import cluster as cluster_module
from quorate.ops.probe.metrics import Growth, Metrics
from quorate.ops.probe.state import ClusterState, MemberState
from quorate.proto import rpc_pb2 as pb
from quorate.tls.validity import Validity
from tests.support.in_process import inspect
from tests.support.oracle import Member

NOW = datetime(2026, 6, 1, 12, tzinfo=UTC)
DAY = timedelta(days=1)
HEALTHY_METRICS = """
etcd_server_leader_changes_seen_total 1
process_start_time_seconds 1780000000
process_open_fds 100
process_max_fds 1000
etcd_server_proposals_applied_total 100000
etcd_disk_wal_fsync_duration_seconds_bucket{le="0.008"} 999
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 1000
etcd_disk_wal_fsync_duration_seconds_count 1000
"""


def healthy() -> ClusterState:
    """Return the state of three healthy members on separate hosts, with TLS."""
    listed = [
        pb.Member(ID=n, name=f"m{n}", clientURLs=[f"https://10.0.0.{n}:2379"], peerURLs=[f"https://10.0.0.{n}:2380"])
        for n in (1, 2, 3)
    ]
    members = []
    for number in (1, 2, 3):
        status = pb.StatusResponse(version="3.7.4", leader=1, raftIndex=9000, raftAppliedIndex=9000, dbSize=1 << 20)
        status.dbSizeInUse, status.dbSizeQuota = 1 << 20, 2 << 30
        status.header.cluster_id, status.header.revision = 7, 100
        member = MemberState(
            f"https://10.0.0.{number}:2379", number, status=status, members=listed, metrics=Metrics(HEALTHY_METRICS)
        )
        member.name = f"m{number}"
        member.hashed = pb.HashKVResponse(hash=5, hash_revision=100)
        member.certificate = Validity(NOW - 65 * DAY, NOW + 300 * DAY)
        member.growth = Growth(1000, 3600.0)
        members.append(member)
    certificate = Validity(NOW - 65 * DAY, NOW + 300 * DAY)
    return ClusterState(members, has_quorum=True, auth_enabled=False, client_certificate=certificate, now=NOW)


def doctor(member: Member, *args: str) -> subprocess.CompletedProcess[str]:
    """Run doctor with a short sampling period."""
    with patch.multiple(cluster_module, WATCHED_S=0.1, MAX_SAMPLING_S=0.3):
        return inspect(member, "doctor", *args)
