"""Runs the static pod with `podman kube play`. Each of three nodes is a network namespace."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from tests.containers.shell import sh
from tests.e2e.deploy.files import DEPLOY, certs, pod

NODES = {f"master{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")


@pytest.fixture(autouse=True)
def nodes(containers: None) -> Iterator[None]:
    sh("ip link add nodes up type bridge")
    for node, address in NODES.items():
        sh(f"""
            ip netns add {node}
            ip link add {node} up master nodes type veth peer name eth0 netns {node}
            ip -n {node} address add {address}/24 dev eth0
            ip -n {node} link set eth0 up
            ip -n {node} link set lo up
        """)
    yield
    for node in NODES:
        sh(f"ip link delete {node}; ip netns delete {node}")
    sh("ip link delete nodes")


def play(folder: Path, node: str, image: str) -> None:
    """Start a node's pod. The nodes share one Podman and one file system, so names and host paths must differ."""
    text = (DEPLOY / "kubernetes/etcd.yaml").read_text()
    manifest = yaml.safe_load(text.replace("NODE_NAME", node).replace("NODE_ADDRESS", NODES[node]))
    manifest["metadata"]["name"] = node
    manifest["spec"]["containers"][0]["image"] = f"localhost/{image}"
    for volume in manifest["spec"]["volumes"]:
        (folder / volume["name"]).mkdir(exist_ok=True)
        volume["hostPath"]["path"] = str(folder / volume["name"] / node)
    (folder / "pod.yaml").write_text(yaml.safe_dump(manifest))
    sh(f"nsenter --net=/run/netns/{node} podman kube play {folder}/pod.yaml")


def wait_for_probes(node: str) -> None:
    for kind in PROBES:
        url = "{scheme}://{host}:{port}{path}".format(**pod()["spec"]["containers"][0][kind]["httpGet"])
        sh(f"until nsenter --net=/run/netns/{node} curl -fs --noproxy '*' {url}; do sleep 0.5; done")


def etcdctl(node: str, args: str) -> str:
    tls = "--cacert=ca.crt --cert=healthcheck-client.crt --key=healthcheck-client.key"
    in_pod = f"podman exec --workdir=/etc/kubernetes/pki/etcd {node}-etcd"
    return sh(f"nsenter --net=/run/netns/{node} {in_pod} etcdctl --endpoints=https://127.0.0.1:2379 {tls} {args}")


def test_static_pods_form_a_cluster_and_roll_back_to_upstream(tmp_path: Path) -> None:
    certs(tmp_path / "etcd-certs", "--layout=kubeadm", *(f"{node}={address}" for node, address in NODES.items()))
    for node in NODES:
        play(tmp_path, node, "quorate:kubernetes")
    for node in NODES:
        wait_for_probes(node)
    etcdctl("master1", "put key value")
    for node in NODES:
        sh(f"podman pod stop --time=30 {node}")
        assert sh(f"podman inspect --format={{{{.State.ExitCode}}}} {node}-etcd") == "0"
        sh(f"podman pod rm {node}")
        play(tmp_path, node, "upstream-etcd")
        wait_for_probes(node)
        assert etcdctl(node, "get --print-value-only key") == "value"
