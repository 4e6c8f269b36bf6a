"""Creates a Kubernetes cluster with kubeadm. As a program, it creates the cluster of the Helm tests."""

import base64
import functools
import json
import resource
import shutil
import ssl
import uuid
from concurrent.futures import ThreadPoolExecutor
from shlex import quote
from urllib.request import urlopen

import yaml

from tests.cluster import images
from tests.cluster.nodes import MASTERS, SERVICE_NETWORK, STATE, WORKERS, WORKSTATION, Node
from tests.cluster.shell import sh
from tests.e2e.deploy.page import commands
from tests.support.oracle import ROOT

KUBEADM = "deploy/kubeadm.md"
ENDPOINT = f"{WORKSTATION}:6443"
# These checks need the configuration of the host's kernel, the original pause image, and CoreDNS.
IGNORED_CHECKS = "--ignore-preflight-errors=SystemVerification,CreateJob,CoreDNSUnsupportedPlugins,CoreDNSMigration"
VOLUMES = 60

KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "cgroupDriver": "cgroupfs",
    "failSwapOn": False,
    "oomScoreAdj": 0,
    "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
    "imageGCHighThresholdPercent": 100,  # no image could be pulled again
    "evictionHard": {"nodefs.available": "1Gi"},
}
KUBE_PROXY = {
    "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
    "kind": "KubeProxyConfiguration",
    "conntrack": {"maxPerCore": 0},  # the limit belongs to the host
    "iptables": {"masqueradeAll": True},  # responses to the workstation must return through the same node
}
# The checks have HAProxy's default interval of 2 s. A refused connection goes to another server.
HAPROXY = f"""
global
    maxconn 1000
listen api
    bind {ENDPOINT}
    timeout connect 2s
    timeout check 10s
    timeout client 1h
    timeout server 1h
    option redispatch 1
    option httpchk GET /readyz
    default-server check check-ssl verify none
""" + "".join(f"    server {node.name} {node.address}:6443\n" for node in MASTERS)
# kubeadm's own Corefile had this cache before 1.32.
COREFILE = ".:53 {\n errors\n health\n ready\n kubernetes cluster.local in-addr.arpa {\n ttl 30\n }\n cache 30\n}\n"


@functools.cache
def admin_tls() -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=STATE / "ca.crt")
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.load_cert_chain(STATE / "admin.pem")
    return context


def api(path: str) -> dict:
    """Get a resource, at a fraction of kubectl's CPU time."""
    with urlopen(f"https://{ENDPOINT}{path}", context=admin_tls(), timeout=30) as response:
        return json.load(response)


def shipped_configuration() -> dict:
    return yaml.safe_load((ROOT / "deploy/kubernetes/kubeadm.yaml").read_text())


def start_load_balancer() -> None:
    """Start the HAProxy of the nodes' system on the workstation, unless it runs."""
    file = STATE / "haproxy.cfg"
    if not file.exists():
        file.write_text(HAPROXY)
        script = f"mount --bind {STATE} mnt; chroot . haproxy -D -f /mnt/{file.name}"
        sh(script, cwd=images.system(), prefix=["unshare", "--mount"])


def install_probe_patch(node: Node) -> None:
    shutil.copytree(ROOT / "deploy/kubernetes", node.path("/root/kubernetes"), dirs_exist_ok=True)
    node.run(*commands("Install the probe patch", KUBEADM))


def init(configuration: dict, version: str = images.KUBERNETES) -> None:
    """Complete a ClusterConfiguration as kubeadm.yaml on the running master1, and create the cluster."""
    start_load_balancer()
    site = {
        "kubernetesVersion": f"v{version}",
        "imageRepository": "localhost/kubernetes",
        "controlPlaneEndpoint": ENDPOINT,
        "networking": {"serviceSubnet": f"{SERVICE_NETWORK}.0/24"},
        "dns": {"imageTag": f"v{images.COREDNS}", **configuration.get("dns", {})},
    }
    node = MASTERS[0]
    install_probe_patch(node)
    (patches,) = commands("Create a cluster", KUBEADM, "yaml")
    documents = yaml.safe_dump_all([configuration | site, KUBELET, KUBE_PROXY])
    node.path("/root/kubeadm.yaml").write_text(documents + patches)
    (script,) = commands("Create a cluster", KUBEADM)
    node.run(f"{script.rstrip()} {IGNORED_CHECKS}")
    for file in ("admin.conf", "pki/ca.crt"):
        shutil.copy(node.path(f"/etc/kubernetes/{file}"), STATE)
    user = yaml.safe_load((STATE / "admin.conf").read_text())["users"][0]["user"]
    (STATE / "admin.pem").write_bytes(b"".join(map(base64.b64decode, user.values())))
    admin_tls.cache_clear()


def add_worker(node: Node) -> None:
    """Start an erased node, and join it. Each claim gets an unused volume, as from a storage driver."""
    node.start()
    node.run(f"{MASTERS[0].run('kubeadm token create --print-join-command').strip()} {IGNORED_CHECKS}")
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}]}
    volumes = []
    for _ in range(VOLUMES):
        name = f"{node.name}-{uuid.uuid4().hex[:8]}"
        node.path(f"/var/lib/volumes/{name}").mkdir(parents=True)
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "16Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/var/lib/volumes/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        }
        volumes.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    create(*volumes)
    sh(f"kubectl wait --for=condition=Ready node {node.name} --timeout=5m")


def create(*objects: dict) -> None:
    sh('kubectl create --validate=false -f - <<<"$OBJECTS"', env={"OBJECTS": "\n".join(map(json.dumps, objects))})


def cluster_with_workers() -> None:
    """Create a cluster with one control plane node, three workers, cluster DNS and a default storage class."""
    MASTERS[0].start()
    init(shipped_configuration())
    one_server = {"spec": {"replicas": 1, "template": {"spec": {"nodeName": MASTERS[0].name}}}}
    for kind, patch in (("configmap", {"data": {"Corefile": COREFILE}}), ("deployment", one_server)):
        sh(f"kubectl -n kube-system patch {kind} coredns --patch={quote(json.dumps(patch))}")
    create(
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
            "provisioner": "kubernetes.io/no-provisioner",
            "volumeBindingMode": "WaitForFirstConsumer",
        }
    )
    with ThreadPoolExecutor() as pool:
        list(pool.map(add_worker, WORKERS))
    sh("kubectl -n kube-system wait --for=jsonpath={.status.readyReplicas}=1 deployment coredns --timeout=5m")


if __name__ == "__main__":
    cluster_with_workers()
