"""A Kubernetes control plane with a scheduler, whose nodes and pods KWOK simulates."""

import json
import re
from collections import Counter
from http import HTTPStatus
from typing import Any

import psutil

from bench.cluster.store import Store
from bench.kubernetes.processes import BenchmarkError
from tests.compat.kubernetes.plane import ControlPlane, command
from tests.support.oracle import CACHE

KWOK = CACHE / "kwok-0.8.0"
API_SERVER = "kube-apiserver"
REQUESTS, ERRORS = "etcd_requests_total", "etcd_request_errors_total"
CONFLICT = "Conflict"  # the reason of an error that is only a failed comparison
REPLICAS = 250  # of each Deployment; the largest size in Kubernetes' scalability tests
LEASE_RENEWALS_PER_S = 20  # of all nodes together. Two cores cannot carry an API server at the real 500.
CLIENT_QPS = 400
COMPACTION_INTERVAL = "90s"  # instead of 5 minutes, so that a short run has several
MEMORY_SHARES = {API_SERVER: 0.40, "kube-controller-manager": 0.16, "kube-scheduler": 0.14, "kwok": 0.14}


class SimulatedCluster(ControlPlane):
    """The API server uses all members of the store."""

    disabled_admission = ""  # so that pods get the volume of their service account
    timeout_s = 900

    def __init__(self, store: Store) -> None:
        authority, pair = store.testbed.authority, store.testbed.pair
        super().__init__(
            ",".join(member.url for member in store.members),
            *(f"--etcd-cafile={authority.cert}", f"--etcd-certfile={pair.cert}", f"--etcd-keyfile={pair.key}"),
            f"--etcd-compaction-interval={COMPACTION_INTERVAL}",
        )

    def command(self, name: str) -> list[str]:
        """Collect garbage less often, which saves CPU time, but stay within a share of the machine's memory."""
        limit = int(psutil.virtual_memory().total * MEMORY_SHARES[name])
        program = str(KWOK / name) if name == "kwok" else command(name)
        return ["env", "GOGC=200", f"GOMEMLIMIT={limit}", f"KWOK_WORKDIR={self.folder}", program]

    def start_clients(self, nodes: int) -> None:
        """Start the controllers, the scheduler and KWOK."""
        config = f"{self.folder}/config"
        rate = (f"--kube-api-qps={CLIENT_QPS}", f"--kube-api-burst={CLIENT_QPS}")
        self.start_controllers(*rate, "--node-monitor-grace-period=1h")
        scheduler = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": config, "qps": CLIENT_QPS, "burst": CLIENT_QPS},
            "leaderElection": {"leaderElect": False},
            # These save the scheduler's CPU time, and do not change its requests.
            "percentageOfNodesToScore": 1,
            "profiles": [{"plugins": {"multiPoint": {"disabled": [{"name": "PodTopologySpread"}]}}}],
        }
        (self.folder / "scheduler.json").write_text(json.dumps(scheduler))
        self._run("kube-scheduler", f"--config={self.folder}/scheduler.json", "--secure-port=0")
        duration_s = max(40, 4 * nodes // LEASE_RENEWALS_PER_S)  # a lease is renewed four times in its duration
        self._run(
            "kwok",
            *(f"--config={stage}" for stage in sorted(KWOK.glob("*.yaml"))),
            *(f"--kubeconfig={config}", "--manage-all-nodes", "--cidr=10.128.0.1/9"),
            f"--node-lease-duration-seconds={duration_s}",
        )

    def check_running(self) -> None:
        for name, process in self.running.items():
            if process.poll() is not None:
                raise BenchmarkError(f"{name} exited with status {process.returncode}:\n{self.log(name)[-2000:]}")

    def exists(self, path: str) -> bool:
        return self.api("GET", path, status=None).get("code") != HTTPStatus.NOT_FOUND

    def counters(self, name: str, *labels: str) -> Counter[tuple[str, ...]]:
        """Return the sums of one of the API server's metrics, by the values of some labels."""
        sums: Counter[tuple[str, ...]] = Counter()
        for text, value in re.findall(rf"^{name}\{{(.*)\}} (\S+)$", self.text("GET", "/metrics"), re.MULTILINE):
            values = dict(re.findall(r'(\w+)="(.*?)"', text))
            sums[tuple(values[label] for label in labels)] += int(float(value))
        return sums


def node(number: int) -> dict[str, Any]:
    """Return a node. Its list of images makes it as large as a real one."""
    name, capacity = f"node-{number}", {"cpu": "64", "memory": "256Gi", "pods": "110"}
    images = [
        {"names": [f"example.com/team/image-{n}@sha256:{n:064x}", f"example.com/team/image-{n}:v1"], "sizeBytes": 10**8}
        for n in range(25)
    ]
    return {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "status": {"capacity": capacity, "allocatable": capacity, "images": images},
    }


def deployment(name: str) -> dict[str, Any]:
    labels = {"app": name}
    container = {
        "name": "main",
        "image": "example.com/team/app:v1",
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "env": [{"name": f"SETTING_{n}", "value": f"{name}-value-{n}"} for n in range(12)],
    }
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}
    return {"metadata": {"name": name}, "spec": spec}
