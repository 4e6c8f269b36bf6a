"""Bring a release back after the loss of its quorum or of all its volumes, with the commands of the manual."""

import time

import pytest

from tests.containers.chart.node import HOST
from tests.containers.chart.release import SECURE, Writer, manual
from tests.containers.shell import sh
from tests.e2e.backup import s3
from tests.support.waiting import until

STOP, START = manual("Work on stopped members", "recover/helm-recovery.md")
MOVE_ASIDE, RESTORE = manual("Restore", "recover/helm-recovery.md")


@pytest.fixture
def backed_up(release, tmp_path):
    with s3.running_minio(tmp_path, HOST) as store:
        keys = f"--from-literal=AWS_ACCESS_KEY_ID={s3.KEY_ID} --from-literal=AWS_SECRET_ACCESS_KEY={s3.SECRET}"
        release.run(f"kubectl create secret generic s3 {keys}")
        release.install(SECURE, f"backup.url='{store.url(store.new_bucket())}'", "backup.existingSecret=s3")
        wait_for_backup(release, 1)
        yield release


def wait_for_backup(release, histories):
    listing = "kubectl exec etcd-0 -- sh -c 'quorate backup list \"$ETCD_BACKUP_URL\" || true'"
    until(lambda: release.run(listing).count("Last upload") == histories, 120, lambda: release.run(listing))


def destroy(release, *names):
    """Kill the pods without a shutdown, and delete them and their volumes."""
    victims = [pod for pod in release.pods() if pod.metadata["name"] in names and not pod.deleted.is_set()]
    for pod in victims:
        pod.frozen = True
    sh("podman kill " + " ".join(pod.name for pod in victims))
    release.run("kubectl delete " + " ".join(f"pvc/data-{name} pod/{name}" for name in names))


@pytest.mark.parametrize("killed", [True, False])
def test_the_cluster_restores_itself_after_all_pods_and_volumes_are_deleted(backed_up, killed):
    with Writer(backed_up).running() as writer:
        members = writer.check(3)
        if killed:
            destroy(backed_up, *members)
        else:
            backed_up.run("kubectl delete pvc,pods --all")
        deleted = time.monotonic()
        assert set(backed_up.wait(3).values()).isdisjoint(members.values())
        last = max(at for at in list(writer.acknowledged.values()) if at < deleted)
        lost = [last - writer.acknowledged.pop(key) for key in writer.missing(0)]
        print(f"lost {len(lost)} writes of the last {max(lost, default=0):.2f} s")
        assert all(0 <= age <= 2 for age in lost)
        writer.check(3)
    wait_for_backup(backed_up, 2)


def test_restore_of_an_earlier_revision(backed_up):
    with backed_up.client(0) as client:
        revision = client.put("key", "good").header.revision
        client.put("key", "bad")
    backed_up.run(f"REVISION={revision}\n{STOP}{MOVE_ASIDE}{RESTORE}{START}")
    backed_up.wait(3)
    with backed_up.client(2) as client:
        assert client.get("key").value == b"good"
    wait_for_backup(backed_up, 2)


def test_recovery_after_two_of_three_volumes_are_lost(release):
    release.install(SECURE)
    with Writer(release).running() as writer:
        writer.check(3)
    assert writer.missing(2) == set()
    destroy(release, "etcd-0", "etcd-1")
    time.sleep(80)  # longer than the liveness probe allows; the fixture checks that no container restarts
    assert "True" not in release.run("kubectl get pods -o jsonpath='{..conditions[*].status}'")
    release.run(STOP + manual("Recover from quorum loss", "recover/helm-recovery.md")[0] + START)
    release.wait(3)
    assert writer.missing(0) == set()


def test_tls_can_be_turned_on_later_with_a_snapshot(release):
    release.install("auth.rbac.existingSecret=root")
    release.run(manual("Connect")[0] + "kubectl exec etcd-0 -- etcdctl snapshot save saved.db")
    restore = RESTORE.replace('"$ETCD_BACKUP_URL"', "saved.db").replace("--revision=$REVISION", "")
    release.run(STOP.replace("--set ", f"--set {SECURE},") + MOVE_ASIDE + restore + START)
    release.wait(3)
    with release.client(2) as client:
        assert client.get("greeting").value == b"hello"
