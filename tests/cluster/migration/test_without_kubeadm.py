"""Runs deploy/kubernetes/etcd.yaml under kubelets that have no API server."""

import yaml

from tests.cluster import control_plane as plane
from tests.cluster import images
from tests.cluster.bootstrap import KUBELET
from tests.cluster.load import Load
from tests.cluster.nodes import MASTERS
from tests.e2e.deploy.page import commands
from tests.support.waiting import until

STANDALONE = KUBELET | {
    "staticPodPath": "/etc/kubernetes/manifests",
    "authentication": {"webhook": {"enabled": False}, "anonymous": {"enabled": True}},
    "authorization": {"mode": "AlwaysAllow"},
}


def passes_probes(node):
    return '"ready":true' in node.run("sleep 1; curl -fsSk https://127.0.0.1:10250/pods")


def test_static_pods_form_a_cluster_and_change_images():
    copy, install, wait = commands("Without kubeadm", plane.STATIC_PODS)
    plane.provision(*MASTERS)
    plane.in_checkout(copy)
    for node in MASTERS:
        folder = node.path("/var/lib/kubelet")
        folder.mkdir()
        (folder / "kubeadm-flags.env").write_text("KUBELET_KUBEADM_ARGS='--kubeconfig= --bootstrap-kubeconfig='")
        (folder / "config.yaml").write_text(yaml.safe_dump(STANDALONE))
        node.run(install)
    for node in MASTERS:
        node.run(wait)
    until(lambda: all(map(passes_probes, MASTERS)), 120)

    peer_request = (
        f"cd {plane.PKI}; curl -sS --cacert ca.crt --cert $NAME.crt --key $NAME.key https://master2:2380/members"
    )
    assert "master3" in MASTERS[0].run(f"NAME=peer; {peer_request}")
    MASTERS[0].run(f"NAME=healthcheck-client; {peer_request}", fails=True)

    with Load(plane.member_writer(MASTERS[0]), [plane.member_writer(node) for node in MASTERS]) as load:
        for image in (f"released/etcd:{images.released_tag()}", f"quorate/etcd:{images.TAG}"):
            with load.observe() as result:
                plane.change_image(f"localhost/{image}")
            assert result.member_pause_s <= 2
        plane.change_image(f"localhost/upstream/etcd:{images.TAG}")
        load.wait()
        assert load.missing() == set()
