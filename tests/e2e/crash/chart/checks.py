"""Checks that the cluster heals without an operator, and that a restore of its archive equals it."""

import time
from contextlib import closing
from pathlib import Path

import grpc

from quorate.proto import rpc_pb2 as pb
from tests.e2e.cluster.automatic import readiness
from tests.e2e.crash.chart.fleet import ChartFleet
from tests.e2e.crash.chart.pod import PASSWORD, Pod
from tests.e2e.crash.checks import check_state, common_revision
from tests.e2e.crash.history import History
from tests.e2e.crash.writers import Client
from tests.support.oracle import QUORATE, Member, run
from tests.support.waiting import until

HEAL_S = 150.0
"""The time limit for healing. It is generous, because the machine may be busy."""
POLL_S = 0.25


def wait_until_healed(fleet: ChartFleet, history: History, limit_s: float = HEAL_S) -> None:
    """Wait until every member is a ready voter that requires authentication, has no alarm, and accepts a write."""
    deadline_s = time.monotonic() + limit_s
    is_restored = not fleet.ids
    for pod in fleet.members:
        while problem := _problem(fleet, pod):
            fleet.check_running()
            assert time.monotonic() < deadline_s, f"{pod.name} has not healed: {problem}\n{pod.log_tail()}"
            time.sleep(POLL_S)
    fleet.record_new_ids()
    if is_restored:
        history.revision = common_revision(fleet)  # a restore raises the revision, and keeps no events


def _problem(fleet: ChartFleet, pod: Pod) -> str:
    if (ready := readiness(pod)) != "ok\n":
        return f"/readyz: {ready}"
    try:
        with fleet.client(pod) as client:
            status = client.call("Maintenance/Status", pb.StatusRequest())
            if status.errors or status.isLearner:
                return f"its status is {status}"
            assert client.call("Auth/AuthStatus", pb.AuthStatusRequest()).enabled, f"{pod.name} has no authentication"
            client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=1))  # a write that makes no revision
    except grpc.RpcError as error:
        return f"a request fails: {error.details()}"
    return ""


def wait_for_archive(fleet: ChartFleet) -> None:
    """Wait until a backup agent reports that all writes up to now can be restored."""
    now_s = time.time()

    def is_current() -> bool:
        time.sleep(2 * POLL_S)
        return any(pod.metric("quorate_backup_last_upload_timestamp_seconds") > now_s for pod in fleet.members)

    until(is_current, HEAL_S, lambda: f"the backup has not resumed: {fleet.leader().log_tail()}")
    for pod in fleet.members:
        for name in ("quorate_backup_disagreements", "quorate_backup_verification_failed"):
            assert not pod.metric(name), f"{pod.name} reports {name}: {pod.log_tail()}"


def check_restore(archive: Path, identity: Path, history: History) -> None:
    """Restore the archive's newest state, and check with upstream etcd that it has the cluster's keys and leases."""
    with closing(Member("upstream", name="restored")) as member:
        flags = [f"--identity={identity}", f"--data-dir={member.data_dir}", f"--name={member.name}"]
        flags.append(f"--initial-cluster={member.name}={member.peer_url}")
        done = run(*QUORATE, "restore", str(archive), *flags, timeout=HEAL_S)
        assert done.returncode == 0, f"the restore has failed: {done.stderr}"
        with Client(member.start().endpoint, password=PASSWORD) as client:
            check_state("the restore", client, history, revision=0)
