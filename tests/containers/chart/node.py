"""Runs the pods of an API server in Podman, with their volumes, names and HTTP probes.

It supports what the chart uses: one container, and volumes from claims, Secrets and emptyDir. A claim is a directory,
and DNS is one hosts file, written from the EndpointSlices. It must run inside tests.containers.sandbox.
"""

import base64
import itertools
import json
import os
import re
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from http.client import HTTPException

from tests.containers.shell import sh

SUBNET = "198.51.100"
HOST = "203.0.113.1"  # the address at which pods reach servers of the test
POLL_S = 0.3


class Node:
    def __init__(self, plane, folder):
        self.plane = plane
        self.folder = folder
        self.hosts = folder / "hosts"
        self.pods = {}  # by UID, including those that have ended
        self._addresses = itertools.cycle(f"{SUBNET}.{n}" for n in range(2, 255))
        self.closing = threading.Event()
        self._threads = ThreadPoolExecutor(64)
        self._tasks = []

    def __enter__(self):
        sh(f"podman network create --disable-dns --subnet={SUBNET}.0/24 pods")
        sh(f"ip address replace {HOST} dev lo")
        self.hosts.write_text("127.0.0.1 localhost\n")
        sh(f"mount --bind {self.hosts} /etc/hosts")
        self.plane.api("POST", "/api/v1/nodes", {"metadata": {"name": "node"}})
        self._tasks.append(self._threads.submit(self._run))
        return self

    def __exit__(self, *_):
        self.closing.set()
        self._threads.shutdown()
        sh("umount /etc/hosts")
        sh("podman network rm --force pods")
        for task in self._tasks:
            task.result()

    def _run(self):
        while not self.closing.wait(POLL_S):
            listed = {pod["metadata"]["uid"]: pod for pod in self.plane.api("GET", "/api/v1/pods")["items"]}
            for uid in listed.keys() - self.pods.keys():
                self.pods[uid] = Pod(self, listed[uid], next(self._addresses))
                self._tasks.append(self._threads.submit(self.pods[uid].run))
            for uid, pod in self.pods.items():
                if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                    pod.deleted.set()
            self._publish_names()

    def _publish_names(self):
        lines = ["127.0.0.1 localhost"]
        for found in self.plane.api("GET", "/apis/discovery.k8s.io/v1/endpointslices")["items"]:
            metadata = found["metadata"]
            service = f"{metadata['labels']['kubernetes.io/service-name']}.{metadata['namespace']}.svc.cluster.local"
            for endpoint in found.get("endpoints") or []:
                if endpoint["conditions"]["ready"]:
                    own = f"{endpoint['hostname']}.{service}" if "hostname" in endpoint else ""
                    lines.append(f"{endpoint['addresses'][0]} {own} {service}")
        with self.hosts.open("r+") as file:  # in place, because the file is mounted
            file.write("\n".join(lines) + "\n")
            file.truncate()


class Pod:
    def __init__(self, node, manifest, address):
        self.node = node
        self.address = address
        self.metadata = manifest["metadata"]
        self.spec = manifest["spec"]
        (self.container,) = self.spec["containers"]
        self.security = self.spec["securityContext"] | self.container.get("securityContext", {})
        self.name = f"{self.metadata['namespace']}.{self.metadata['name']}"
        self.log = node.folder / f"{self.name}.log"
        self.deleted = threading.Event()
        self.restarts = 0
        self.frozen = False  # a test sets this to keep a killed container from restarting
        self._path = f"pods/{self.metadata['name']}"

    def _api(self, method, path, body=None):
        """Return the object, or None if the request was refused."""
        answer = self.node.plane.api(method, f"/api/v1/namespaces/{self.metadata['namespace']}/{path}", body, None)
        return None if answer.get("status") == "Failure" else answer

    def _lives(self, after_s=POLL_S):
        return not (self.deleted.wait(after_s) or self.node.closing.is_set())

    def run(self):
        volumes = {}
        while self._lives() and not (volumes and all(volumes.values())):
            volumes = {volume["name"]: self._volume(volume) for volume in self.spec["volumes"]}
        identity = {"name": self.metadata["name"], "uid": self.metadata["uid"]}
        self._api("POST", f"{self._path}/binding", {"metadata": identity, "target": {"name": "node"}})
        while self._lives():
            if not self.frozen:
                self._run_container(volumes)
        self._api("DELETE", self._path, {"gracePeriodSeconds": 0, "preconditions": {"uid": identity["uid"]}})

    def _run_container(self, volumes):
        self._report(ready=False)
        with self.log.open("ab") as log:
            process = subprocess.Popen(["podman", "run", *self._arguments(volumes)], stdout=log, stderr=log)
        try:
            self._watch(process)
        finally:
            while process.poll() is None:  # the container may not exist yet
                grace = f"--time={self.spec['terminationGracePeriodSeconds']}"
                subprocess.run(["podman", "stop", grace, self.name], capture_output=True, check=False)
                time.sleep(POLL_S)
        self.restarts += self._lives(0) and not self.frozen

    def _watch(self, process):
        """Return when the container has exited, or must stop."""
        startup, liveness, readiness = (Probe(self, kind) for kind in ("startup", "liveness", "readiness"))
        running = ready = False
        while self._lives() and process.poll() is None and False not in (startup.result, liveness.result):
            running = running or self.name in sh("podman ps --format={{.Names}}").split()
            if running and (startup.result or startup.poll()):
                liveness.poll()
                if bool(readiness.poll()) != ready:
                    ready = not ready
                    self._report(ready)

    def _report(self, ready):
        now = datetime.now(UTC).strftime("%FT%TZ")
        condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": now}
        status = {"phase": "Running", "podIP": self.address, "conditions": [condition]}
        while (pod := self._api("GET", self._path)) and pod["metadata"]["uid"] == self.metadata["uid"]:
            pod["status"] |= status
            if self._api("PUT", f"{self._path}/status", pod) or not self._lives():
                return

    def _volume(self, volume):
        """Return the volume's directory, or None if its source does not exist yet."""
        folder, files = self.node.folder / self.metadata["uid"] / volume["name"], {}
        if source := volume.get("persistentVolumeClaim"):
            claim = self._api("GET", f"persistentvolumeclaims/{source['claimName']}")
            if not claim or "deletionTimestamp" in claim["metadata"]:
                return None
            folder = self.node.folder / claim["metadata"]["uid"]
            (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
        elif source := volume.get("secret"):
            files = self._data("secret", source["secretName"])
            if not files and not source.get("optional"):
                return None
        else:
            assert "emptyDir" in volume, volume
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, self.security["fsGroup"])
        folder.chmod(0o2775)
        for name, text in files.items():
            (folder / name).write_text(text)
        return folder

    def _data(self, kind, name):
        data = (self._api("GET", f"{kind.lower()}s/{name}") or {}).get("data", {})
        return {key: base64.b64decode(value).decode() if kind == "secret" else value for key, value in data.items()}

    def _environment(self):
        env = {}
        for source in self.container.get("envFrom", []):
            ((kind, reference),) = source.items()
            env |= self._data(kind.removesuffix("Ref"), reference["name"])
        for variable in self.container["env"]:
            value = re.sub(r"\$\((\w+)\)", lambda found: env.get(found[1], found[0]), variable.get("value", ""))
            for kind, reference in variable.get("valueFrom", {}).items():
                if kind == "fieldRef":
                    value = self.metadata[reference["fieldPath"].removeprefix("metadata.")]
                else:
                    value = self._data(kind.removesuffix("KeyRef"), reference["name"])[reference["key"]]
            env[variable["name"]] = value
        return env

    def _arguments(self, volumes):
        security = self.security
        yield from ("--rm", f"--name={self.name}", f"--hostname={self.spec['hostname']}", "--image-volume=ignore")
        yield from ("--network=pods", f"--ip={self.address}", "--no-hosts", f"--volume={self.node.hosts}:/etc/hosts:ro")
        yield from (f"--user={security['runAsUser']}:{security['runAsGroup']}", f"--group-add={security['fsGroup']}")
        yield from (f"--read-only={security.get('readOnlyRootFilesystem', False)}", "--read-only-tmpfs=false")
        yield "--passwd=false"
        yield from (f"--cap-drop={name}" for name in security["capabilities"]["drop"])
        if not security["allowPrivilegeEscalation"]:
            yield "--security-opt=no-new-privileges"
        if memory := self.container["resources"].get("limits", {}).get("memory"):
            yield f"--memory={memory.removesuffix('i')}"
        for mount in self.container["volumeMounts"]:
            yield f"--volume={volumes[mount['name']]}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
        yield from (f"--env={name}={value}" for name, value in self._environment().items())
        if "command" in self.container:
            yield f"--entrypoint={json.dumps(self.container['command'])}"
        yield self.container["image"]


class Probe:
    """`result` is None at first, True after a success, and False after too many failures. An absent probe succeeds."""

    def __init__(self, pod, kind):
        self._pod = pod
        self._spec = pod.container.get(f"{kind}Probe")
        self.result = None if self._spec else True
        self._failures = 0
        self._due = 0

    def poll(self):
        if self._spec and time.monotonic() >= self._due:
            self._due = time.monotonic() + self._spec["periodSeconds"]
            request = self._spec["httpGet"]
            port = next(
                port["containerPort"] for port in self._pod.container["ports"] if port["name"] == request["port"]
            )
            url = f"http://{self._pod.address}:{port}{request['path']}"
            try:
                with urllib.request.urlopen(url, timeout=self._spec["timeoutSeconds"]):
                    self.result, self._failures = True, 0
            except (OSError, HTTPException):
                self._failures += 1
                if self._failures >= self._spec["failureThreshold"]:
                    self.result = False
        return self.result
