"""Follows the pods of a namespace, and remembers those that are gone."""

import math
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from tests.cluster.bootstrap import api
from tests.cluster.shell import sh

POLL_S = 0.5
MIN_READY_S = 35


class Pod:
    def __init__(self, manifest):
        metadata, spec, status = (manifest[part] for part in ("metadata", "spec", "status"))
        (container,) = status.get("containerStatuses", [{}])
        conditions = {each["type"]: each["status"] for each in status.get("conditions", [])}
        self.name = metadata["name"]
        self.uid = metadata["uid"]
        self.node = spec.get("nodeName")
        self.image = spec["containers"][0]["image"]
        self.address = status.get("podIP")
        self.deleted = "deletionTimestamp" in metadata
        self.ready = conditions.get("Ready") == "True" and not self.deleted
        self.container = container.get("containerID", "").removeprefix("containerd://")
        self.created = metadata["creationTimestamp"]
        self.started = container.get("state", {}).get("running", {}).get("startedAt")
        self.restarts = container.get("restartCount", 0)


class Pods:
    def __init__(self, namespace):
        self.current = {}  # by name
        self.history = {}  # by UID, the oldest first
        self._namespace = namespace
        self._available_at = {}  # by UID
        self._lock = threading.Lock()
        self._closing = threading.Event()
        self._task = ThreadPoolExecutor(1).submit(self._follow)

    def close(self):
        self._closing.set()
        self._task.result()

    def _follow(self):
        while not self._closing.wait(POLL_S):
            with suppress(OSError):  # the API server of a busy machine can be unavailable for a moment
                self.refresh()
            self._wake_controller()

    def _wake_controller(self):
        """Change each pod as soon as it is available, to get the fastest rollout that minReadySeconds allows.

        Without an event, the StatefulSet controller of Kubernetes 1.34 often waits twice as long.
        """
        now = time.monotonic()
        for pod in self.current.values():
            if pod.ready and now > self._available_at.setdefault(pod.uid, now + MIN_READY_S):
                self._available_at[pod.uid] = math.inf
                sh(f"kubectl -n {self._namespace} annotate pod {pod.name} available=true || true")  # it may be gone

    def refresh(self):
        with self._lock:
            pods = [Pod(manifest) for manifest in api(f"/api/v1/namespaces/{self._namespace}/pods")["items"]]
            # New dictionaries, because other threads iterate over the old ones.
            self.current = {pod.name: pod for pod in pods}
            self.history = self.history | {pod.uid: pod for pod in pods}

    def forget_deleted(self):
        with self._lock:
            self.history = {}
        self.refresh()

    def readiness(self):
        return [pod.ready for pod in self.current.values()]

    def images(self):
        return {pod.image for pod in self.current.values()}

    def restarted(self):
        return [pod.name for pod in self.history.values() if pod.restarts and "upstream" not in pod.image]
