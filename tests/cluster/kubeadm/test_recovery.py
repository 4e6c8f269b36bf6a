"""Runs the procedures of docs/recover/kubeadm-recovery.md, and those to which it links."""

from datetime import UTC, datetime

import pytest

from tests.cluster import control_plane as plane
from tests.cluster.control_plane import RECOVERY, metric, on_all, operate
from tests.cluster.kubeadm.backups import install_credentials
from tests.cluster.nodes import MASTERS
from tests.cluster.shell import sh
from tests.e2e.deploy.page import commands
from tests.e2e.docs.samples import assert_sample
from tests.support.waiting import until


def replaced_since(before):
    now = plane.members()
    assert now.keys() == before.keys()
    return [name for name in now if now[name] != before[name]]


def active_agent():
    return until(lambda: [node for node in MASTERS if metric(node, "quorate_backup_active")], 60)[0]


def deploy(namespace):
    """Create a Deployment and its Service. This needs working controllers, a scheduler and a kubelet."""
    sh(f"""
        kubectl taint nodes --all node-role.kubernetes.io/control-plane- || true  # it may be gone
        kubectl create namespace {namespace}
        kubectl -n {namespace} create deployment web --image=localhost/kubernetes/pause:3.10.1
        kubectl -n {namespace} expose deployment web --port=80
        kubectl -n {namespace} rollout status deployment web --timeout=6m
    """)


@pytest.mark.compared
def test_reset_and_join(load, kind):
    before, node = plane.members(), active_agent() if kind == "quorate" else plane.leader()
    operate(node, f"etcdctl move-leader {before[node.name]:x}")
    with load.measure("kubeadm: reset the leader's node, and join it again", kind):
        plane.remove(node)
        if kind == "quorate":
            plane.wait_for_backup(plane.another(node))
        plane.join(node)
    assert replaced_since(before) == [node.name]
    install_credentials(node)  # later than the manual says, which must not stop the join
    if kind == "quorate":
        plane.assert_features_are_on()
        others = [each for each in MASTERS if each != node]
        for other in others:
            other.path(f"{plane.PKI}/backup.env").unlink()
        plane.wait_for_backup(node)  # only the new member can have made it
        for other in others:
            install_credentials(other)


@pytest.mark.compared
def test_replace_a_lost_node(load, kind):
    before, node = plane.members(), plane.leader()
    with load.measure("kubeadm: lose the leader's node, and replace it", kind):
        node.power_off()
        until(lambda: api_reports_lost(node), 180)
        plane.remove(node)
        plane.provision(node)
        install_credentials(node)
        plane.join(node)
    assert replaced_since(before) == [node.name]


def api_reports_lost(node):
    return "NotReady" in sh(f"sleep 2; kubectl get node {node.name} --request-timeout=5s || true")


@pytest.mark.compared
def test_replace_the_data_of_a_member(load, kind):
    before, node = plane.members(), MASTERS[0]
    (script,) = commands("Replace a member's data", RECOVERY)
    with load.measure("kubeadm: replace a member's data", kind):
        operate(node, "stop_member; rm -r $DATA_DIR/member")
        operate(node, "sed -i /--initial-cluster-state=/d $STOPPED/etcd.yaml")  # as kubeadm upgrade does
        assert "new, empty cluster" in operate(node, "start_member", fails=True)
        assert "master1 is stopped" in operate(node, script, fails=True)  # nobody confirms the plan
        printed = operate(node, "exec 2>&1\n" + script.replace("replace", "replace --yes"))
    assert_sample(printed, "Replace a member's data", RECOVERY)
    assert replaced_since(before) == ["master1"]


@pytest.mark.compared
def test_power_cut_of_all_nodes(load, kind):
    before = plane.members()
    with load.measure("kubeadm: power cut of all nodes", kind):
        for node in MASTERS:
            node.power_off()
        for node in MASTERS:
            node.start()
        printed = on_all(*commands("After a power cut", RECOVERY))
    assert_sample(printed[0], "After a power cut", RECOVERY)
    assert replaced_since(before) == []


def test_undo_brings_back_a_namespace(load, kind):
    def objects():
        return sh("kubectl -n shop get deployments,services,pods -o custom-columns=:metadata.uid,:spec.clusterIP")

    deploy("shop")
    before = objects()
    plane.wait_for_backup(MASTERS[0])
    instant = datetime.now(UTC).isoformat()
    sh("kubectl delete namespace shop")
    (undo,) = commands("Bring back a Kubernetes namespace", "recover/undo.md")
    undo = undo.replace("20 minutes ago", instant).replace("/var/backups/etcd", '"$ARCHIVE"')
    with load.measure("kubeadm: `quorate undo --namespace`", kind):
        on_all("pkill -f ^kube-controller-manager || true  # it may be restarting")
        operate(MASTERS[0], f"{undo.rstrip()} --identity=/shared/backup.key --yes")
    sh("until kubectl -n shop exec deployment/web -- true; do sleep 2; done")
    deploy("after-undo")  # the garbage collector runs again
    assert objects() == before


@pytest.mark.compared
def test_restore_a_snapshot(kind):
    verify, stop, restore, check = commands("Restore a snapshot", "recover/snapshots.md")
    if kind != "quorate":  # as the step says for upstream's etcdutl
        flags = "--bump-revision=1000000000 --mark-compacted --initial-cluster-token=restored"
        restore = restore.replace("backup.db", f"backup.db {flags}")
    with plane.api_load() as load:
        load.wait()
        saved = set(load.user.acknowledged)
        operate(MASTERS[0], "".join(commands("Take a snapshot", "recover/snapshots.md")) + "cp backup.db /shared")
        sh("kubectl create configmap after-the-snapshot")
        with load.measure("kubeadm: restore a snapshot", kind):
            for step in (f"cp /shared/backup.db .\n{verify}{stop}", restore, check):
                on_all(step)
        assert saved.isdisjoint(load.missing())
        assert "after-the-snapshot" not in load.user.stored()
    deploy("after-restore")
    if kind == "quorate":
        sh("kubectl create configmap after-the-restore")
        plane.wait_for_backup(MASTERS[0])


def test_restore_the_continuous_backup(kind):
    on_all("cp /shared/backup.key .")
    with plane.api_load() as load:
        verify, *steps = commands("Restore a cluster", "recover/restore.md")
        operate(MASTERS[0], verify)
        with load.measure("kubeadm: restore the continuous backup", kind):
            for step in steps:
                on_all(step)
        assert set(load.user.acknowledged) <= load.user.stored()
        plane.wait_for_backup(MASTERS[0])
