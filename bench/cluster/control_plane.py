"""The first part: a real control plane builds a cluster, changes it, and loses a member and its API server."""

import math
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil

from bench.cluster import recording
from bench.cluster.dataset import PODS_PER_NAMESPACE, RECORDING, SNAPSHOT
from bench.cluster.plane import API_SERVER, CONFLICT, ERRORS, REPLICAS, REQUESTS, SimulatedCluster, deployment, node
from bench.cluster.store import Store
from bench.kubernetes.processes import BenchmarkError, tree_cpu_seconds
from bench.kubernetes.results import Sample

DEPLOYMENTS_PER_NAMESPACE = PODS_PER_NAMESPACE // REPLICAS
AT_ONCE = 4  # Deployments that are created or rolled at the same time
FREE_MEMORY_MIN = 0.12  # of the machine's; the later phases need some
STALL_S = 900
OUTAGE_S = 10
LEADER_LOSS = "roll, and kill the leader"


def namespace_of(number: int) -> str:
    return f"team-{number // DEPLOYMENTS_PER_NAMESPACE}"


def deployments_in(namespace: str) -> str:
    return f"/apis/apps/v1/namespaces/{namespace}/deployments"


def path_of(number: int) -> str:
    return f"{deployments_in(namespace_of(number))}/app-{number}"


class Phases:
    """The phases of one run. Each returns when the control plane has finished its work."""

    def __init__(self, store: Store, plane: SimulatedCluster) -> None:
        self.store, self.plane = store, plane
        self.deployments = 0

    def wait(self, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + STALL_S
        while not condition():
            self.plane.check_running()
            if time.monotonic() > deadline:
                raise BenchmarkError(f"the control plane has made no progress for {STALL_S} s")
            time.sleep(1)

    def is_ready(self, path: str) -> bool:
        """Return whether a Deployment has finished its rollout. The response comes from the API server's cache."""
        found = self.plane.api("GET", f"{path}?resourceVersion=0", status=None)
        if (
            found["kind"] != "Deployment"
            or found["status"].get("observedGeneration") != found["metadata"]["generation"]
        ):
            return False
        return {found["status"].get(field) for field in ("replicas", "updatedReplicas", "readyReplicas")} == {REPLICAS}

    def is_empty(self, path: str) -> bool:
        return not self.plane.api("GET", f"{path}?resourceVersion=0")["items"]

    def add_nodes(self, count: int) -> None:
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda number: self.plane.text("POST", "/api/v1/nodes", node(number)), range(count)))
        for number in range(count):  # the node controller removes this taint from a node that is ready
            self.wait(
                lambda n=number: "not-ready" not in self.plane.text("GET", f"/api/v1/nodes/node-{n}?resourceVersion=0")
            )

    def add_namespace(self, name: str) -> None:
        self.plane.text("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        self.wait(lambda: self.plane.exists(f"/api/v1/namespaces/{name}/serviceaccounts/default"))

    def one_life(self) -> None:
        """Create a Deployment, and scale it to zero when its pods are ready. Then delete it."""
        path = deployments_in(recording.NAMESPACE)
        self.add_namespace(recording.NAMESPACE)
        self.plane.text("POST", path, deployment("app"))
        self.wait(lambda: self.is_ready(f"{path}/app"))
        self.plane.text("PUT", f"{path}/app/scale", {"metadata": {"name": "app"}, "spec": {"replicas": 0}})
        self.wait(lambda: self.is_empty(f"/api/v1/namespaces/{recording.NAMESPACE}/pods"))
        self.plane.text("DELETE", f"{path}/app")
        self.wait(lambda: self.is_empty(f"/apis/apps/v1/namespaces/{recording.NAMESPACE}/replicasets"))

    def add_pods(self, count: int, deadline_s: float) -> None:
        """Create Deployments until they have that many pods, or until time or memory runs out."""
        pending: list[str] = []

        def fewer_than(limit: int) -> bool:
            pending[:] = [path for path in pending if not self.is_ready(path)]
            return len(pending) < limit

        for number in range(math.ceil(count / REPLICAS)):
            if number % DEPLOYMENTS_PER_NAMESPACE == 0:
                memory = psutil.virtual_memory()
                if number and (time.monotonic() > deadline_s or memory.available < memory.total * FREE_MEMORY_MIN):
                    break
                self.add_namespace(namespace_of(number))
            self.plane.text("POST", deployments_in(namespace_of(number)), deployment(f"app-{number}"))
            self.deployments += 1
            pending.append(path_of(number))
            self.wait(lambda: fewer_than(AT_ONCE))
        self.wait(lambda: fewer_than(1))

    def roll(self, meanwhile: Callable[[], None] = lambda: None) -> None:
        """Replace the pods of some Deployments."""
        paths = [path_of(number) for number in range(min(AT_ONCE, self.deployments))]
        for path in paths:
            found = self.plane.api("GET", path)
            found["spec"]["template"]["metadata"]["annotations"] = {"restarted": str(time.time())}
            del found["metadata"]["resourceVersion"]
            self.plane.text("PUT", path, found)
        time.sleep(3)  # until the rollouts are in progress
        meanwhile()
        self.wait(lambda: all(map(self.is_ready, paths)))

    def lose_leader(self) -> None:
        leader = self.store.leader()
        self.store.kill(leader)
        time.sleep(OUTAGE_S)
        self.store.restart(leader)

    def delete_namespace(self) -> None:
        path = f"/api/v1/namespaces/{namespace_of(self.deployments - 1)}"
        self.plane.text("DELETE", path)
        self.wait(lambda: not self.plane.exists(path))

    def restart_api_server(self) -> None:
        self.plane.kill(API_SERVER)
        self.plane.start()
        self.wait(
            lambda: "items" in self.plane.api("GET", "/api/v1/pods?resourceVersion=0&labelSelector=none", status=None)
        )

    def measure(self, action: Callable[[], None]) -> Sample:
        """Run a phase. Requests and errors are those that the API server has counted."""

        def totals() -> list[float]:
            errors, pid = self.plane.counters(ERRORS, "reason"), self.plane.running[API_SERVER].pid
            return [self.plane.counters(REQUESTS).total(), errors.total() - errors[CONFLICT,], tree_cpu_seconds(pid)]

        server, before, start = self.plane.running[API_SERVER], totals(), self.store.usage()
        action()
        usage = self.store.since(start)
        if server is not self.plane.running[API_SERVER]:
            before = [0, 0, 0]
        requests, failed, api_cpu_s = (end - begin for begin, end in zip(before, totals(), strict=True))
        return {
            "seconds": usage[-1].time_s - start.time_s,
            "requests": requests,
            "failed": failed,
            "cpu_s": usage[-1].cpu_s - start.cpu_s,
            "api_cpu_s": api_cpu_s,
            "anon_mb": max(each.anon_mb for each in usage),
            "database_mb": self.store.members[0].metric("etcd_mvcc_db_total_size_in_bytes") / 1e6,
        }


def run(store: Store, nodes: int, pods: int, minutes: float, data: Path) -> Iterator[tuple[str, Sample]]:
    """Yield the name and the figures of each phase. Write the recording and a snapshot into `data`."""
    deadline_s = time.monotonic() + minutes * 60
    with SimulatedCluster(store) as plane:
        plane.start_clients(nodes)
        phases = Phases(store, plane)
        yield f"add {nodes:,} nodes", phases.measure(lambda: phases.add_nodes(nodes))
        recording.record(store, plane, phases.one_life, data / RECORDING)
        figures = phases.measure(lambda: phases.add_pods(pods, deadline_s))
        yield f"add {phases.deployments * REPLICAS:,} pods", figures
        with store.client() as client:
            client.snapshot(data / SNAPSHOT)
        yield "roll Deployments", phases.measure(phases.roll)
        yield LEADER_LOSS, phases.measure(lambda: phases.roll(phases.lose_leader))
        yield "delete a namespace", phases.measure(phases.delete_namespace)
        yield "restart the API server", phases.measure(phases.restart_api_server)
