"""Runs the planned procedures of docs/deploy/kubeadm.md and static-pods.md."""

import json
import re

import pytest

from tests.cluster import control_plane as plane
from tests.cluster import images
from tests.cluster.bootstrap import IGNORED_CHECKS, api
from tests.cluster.control_plane import IS_READY, KUBEADM, STATIC_PODS, metric, operate
from tests.cluster.nodes import MASTERS
from tests.e2e.backup import s3
from tests.e2e.deploy.page import commands, healthy
from tests.support.waiting import until


def test_new_cluster_is_healthy_and_publishes_no_credential(load):
    printed = MASTERS[2].run("exec 2>&1\n" + commands("Check the cluster", STATIC_PODS)[0])
    assert healthy(printed) == [f"https://{node.address}:2379" for node in MASTERS]
    for resource in ("configmaps", "pods"):
        published = json.dumps(api(f"/api/v1/namespaces/kube-system/{resource}"))
        assert "ETCD_BACKUP_URL" in published
        assert s3.SECRET not in published
    plane.assert_features_are_on()


def test_member_that_starts_without_quorum_passes_the_startup_probe():
    def probed_paths():
        metrics = node.run("sleep 1; curl -s 127.0.0.1:2381/metrics || true")
        return set(re.findall(r'^etcd_server_healthchecks_total.*type="(\w+)".* [1-9]', metrics, re.MULTILINE))

    node = MASTERS[2]
    partition = "INPUT -p tcp -m multiport --ports 2380 -j DROP"
    operate(node, f"stop_member; iptables -I {partition}; start_member")
    try:
        # The kubelet requests a second path only after the startup probe has passed.
        until(lambda: probed_paths() == {"livez", "readyz"}, 180)
        assert "503" in node.run(IS_READY, fails=True)
    finally:
        operate(node, f"iptables -D {partition}; wait_member")


@pytest.mark.compared
def test_kubeadm_upgrade_keeps_the_settings(load, kind):
    first, others = commands("Upgrade Kubernetes", KUBEADM)
    plane.configure(imageTag=images.NEXT_TAG)
    with load.measure("kubeadm: `kubeadm upgrade`", kind) as result:
        for node, script in zip(MASTERS, (first, others, others), strict=True):
            script = script.replace(" && wait_member", f" {IGNORED_CHECKS} && {IS_READY} && wait_member")
            node.run(f"VERSION=v{images.KUBERNETES}\n{script}")
    assert api("/version")["gitVersion"].startswith(f"v{images.KUBERNETES}")
    assert plane.running_images() == [f"localhost/{kind}/etcd:{images.NEXT_TAG}"] * 3
    if kind == "quorate":
        assert result.member_pause_s <= 2
        plane.assert_features_are_on()


@pytest.mark.compared
def test_image_change_keeps_the_quorum(load, kind):
    tag = images.TAG if plane.running_images()[0].endswith(images.NEXT_TAG) else images.NEXT_TAG
    with load.measure("kubeadm: change the image", kind) as result:
        plane.change_image(f"localhost/{kind}/etcd:{tag}")
        plane.configure(imageTag=tag)
    assert kind == "upstream" or result.member_pause_s <= 2


@pytest.mark.compared
def test_members_use_renewed_certificates_without_a_restart(load, kind):
    def served_serials():
        connect = "openssl s_client -connect $HOSTNAME:$port </dev/null 2>/dev/null"
        script = f"for port in 2379 2380; do {connect} | openssl x509 -noout -serial; done"
        return {serial for node in MASTERS for serial in node.run(script).split()}

    before, started = served_serials(), [metric(node, "process_start_time_seconds") for node in MASTERS]
    with load.measure("kubeadm: renew the certificates", kind):
        for node in MASTERS:
            node.run(*commands("Renew the certificates", KUBEADM))
    assert len(served_serials() - before) == 6
    assert [metric(node, "process_start_time_seconds") for node in MASTERS] == pytest.approx(started, abs=2)


def test_operator_shell_refuses_bad_input_before_it_stops_the_member():
    node, on_copies = MASTERS[0], "cd $(mktemp -d); cp $MANIFESTS/* .; MANIFESTS=$PWD"
    for script, error in (
        ('change_image "$UNSET"', "usage"),
        ("change_image 'a|b'", "usage"),
        ("change_image localhost/quorate/etcd:typo", "has no image"),
        (f"{on_copies}; cp etcd.yaml etcd.yaml.bak; stop_member", "etcd.yaml.bak"),
        (f"{on_copies}; sed -i s/data-dir/datadir/ etcd.yaml; stop_member", "--data-dir="),
        ("echo 'ETCD_NAME=\"master1\"' | join_member", "incomplete"),
        ("ETCDCTL_ENDPOINTS=$CLIENT_URL etcdctl snapshot save /usr/lost.db", "read-only"),
    ):
        assert error in operate(node, script, fails=True).lower()
    assert len(list(node.path("/etc/kubernetes/manifests").glob("*.yaml"))) == 4
