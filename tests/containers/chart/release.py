"""A release named etcd in its own namespace, a shell for the manual's commands, and a client that keeps writing."""

import base64
import itertools
import json
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from quorate.client import BlockingClient, EtcdError, TlsOptions
from tests.compat.kubernetes.plane import command
from tests.e2e.deploy.helm import helm_path
from tests.e2e.deploy.page import commands
from tests.support.oracle import ROOT, environment
from tests.support.waiting import until

# `kubectl exec` needs a kubelet, so it goes to Podman.
PRELUDE = """
set -e
kubectl() {
    if [ "$1" = -n ]; then test "$2" = "$NAMESPACE"; shift 2; fi
    if [ "$1" = exec ]; then podman exec "$NAMESPACE.$2" "${@:4}"; else timeout 240 kubectl -n "$NAMESPACE" "$@"; fi
}
"""
PASSWORD = "a: $(password) 'of' \"root\""
SECURE = "tls.existingSecret=etcd-tls,auth.rbac.existingSecret=root"
UPGRADE = "helm upgrade etcd deploy/helm/etcd --reuse-values"


def manual(heading, page="deploy/helm.md"):
    return commands(heading, page)


class Release:
    def __init__(self, node, namespace, folder):
        self.node = node
        self.namespace = namespace
        self.folder = folder
        (folder / "deploy").symlink_to(ROOT / "deploy")
        programs = (helm_path(), command("kubectl"), sys.executable)
        self._env = environment(
            {
                "PATH": ":".join([*(str(Path(program).parent) for program in programs), os.environ["PATH"]]),
                "KUBECONFIG": str(node.plane.folder / "config"),
                "KUBECACHEDIR": str(node.plane.folder / "cache"),
                "NAMESPACE": namespace,
                "HELM_NAMESPACE": namespace,
                "REPOSITORY": "localhost/quorate",
                "PASSWORD": PASSWORD,
            }
        )
        metadata = {"name": namespace, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}
        node.plane.api("POST", "/api/v1/namespaces", {"metadata": metadata})
        self.run(*manual("TLS"))
        self.run('kubectl create secret generic root --from-literal=etcd-root-password="$PASSWORD"')

    def close(self):
        self.run("kubectl delete statefulsets,pods --all --cascade=foreground")

    def run(self, script, *, fails=False):
        """Run shell commands, and return their output, or their errors if they are expected to fail."""
        done = subprocess.run(
            ["bash", "-c", PRELUDE + script],
            cwd=self.folder,
            env=self._env,
            capture_output=True,
            text=True,
            check=False,
        )
        assert bool(done.returncode) == fails, (
            f"{script}\n{done.stdout}{done.stderr}\nThe logs are in {self.node.folder}."
        )
        return done.stderr if fails else done.stdout

    def install(self, *values):
        (script,) = manual("Install")
        return self.run(script.replace("$REPOSITORY", " --set ".join(["$REPOSITORY", *values])))

    def pods(self):
        """Return all pods that the release has ever had."""
        return [pod for pod in list(self.node.pods.values()) if pod.metadata["namespace"] == self.namespace]

    def secret(self, name, key):
        return base64.b64decode(json.loads(self.run(f"kubectl get secret {name} -o json"))["data"][key]).decode()

    def host(self, ordinal):
        return f"etcd-{ordinal}.etcd-headless.{self.namespace}.svc.cluster.local"

    def client(self, *ordinals, user="root", password=PASSWORD):
        urls = [f"https://{self.host(ordinal)}:2379" for ordinal in ordinals]
        return BlockingClient(
            urls, tls=TlsOptions(ca_file=f"{self.folder}/pki/etcd/ca.pem"), user=user, password=password
        )

    def wait(self, count):
        """Wait until there are that many pods, all of them ready, and return the IDs of as many voters by name."""

        def ready():
            pods = self.node.plane.api("GET", f"/api/v1/namespaces/{self.namespace}/pods")["items"]
            states = [{each["type"]: each["status"] for each in pod["status"].get("conditions", [])} for pod in pods]
            return [state.get("Ready") for state in states] == ["True"] * count

        until(ready, 240, f"The pods are not ready. The logs are in {self.node.folder}.")
        members = json.loads(self.run("kubectl exec etcd-0 -- etcdctl member list -w json"))["members"]
        assert [member.get("isLearner") for member in members] == [None] * count
        return {member["name"]: member["ID"] for member in members}


class Writer:
    """Puts distinct keys through the first three members, and records when each was acknowledged."""

    def __init__(self, release, **login):
        self._release = release
        self._login = login
        self.acknowledged = {}

    @contextmanager
    def running(self):
        stop = threading.Event()
        with ThreadPoolExecutor(1) as pool:
            task = pool.submit(self._write, stop)
            try:
                yield self
            finally:
                stop.set()
                task.result()

    def _write(self, stop):
        numbers = itertools.count()
        with self._release.client(0, 1, 2, **self._login) as client:
            while not stop.wait(0.02):
                key = b"load/%d" % next(numbers)
                with suppress(EtcdError):
                    client.put(key, "x", timeout_s=2)
                    self.acknowledged[key] = time.monotonic()

    def missing(self, ordinal):
        """Return the acknowledged keys that a member lacks."""
        expected = set(self.acknowledged)
        with self._release.client(ordinal, **self._login) as client:
            return expected - {kv.key for kv in client.range("load/", prefix=True, timeout_s=30).kvs}

    def check(self, count):
        """Check that writes go on, and that each of that many members has all of them. Returns the members' IDs."""
        members = self._release.wait(count)
        before = len(self.acknowledged)
        until(lambda: len(self.acknowledged) > before + 20, 60, "writes have stopped")
        for ordinal in range(count):
            assert self.missing(ordinal) == set()
        return members
