"""A Kubernetes control plane without nodes: an API server and optional controllers, on a test's etcd.

`make kubernetes` builds the binaries once, and names their directory in $QUORATE_KUBERNETES.
"""

import json
import os
import signal
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Sequence
from http import HTTPStatus
from pathlib import Path
from ssl import _create_unverified_context as unverified
from typing import Any

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.support.oracle import CACHE
from tests.support.ports import free_port

VERSION = "1.38"
TOKEN = "a-token-of-the-tests"


def command(name: str) -> str:
    """Return the path of a Kubernetes binary. Skips the test if it is not installed."""
    found = Path(os.environ.get("QUORATE_KUBERNETES") or CACHE / f"kubernetes-{VERSION}", name)
    if not found.exists():
        pytest.skip("Kubernetes is not installed (make kubernetes builds it, which needs Go)")
    return str(found)


class ControlPlane:
    """A context manager that runs a Kubernetes API server on the given etcd endpoints.

    Requests that carry the bearer token TOKEN have admin permissions.
    """

    # This admission plugin needs default service accounts, which exist only if the controllers run.
    disabled_admission = "ServiceAccount"
    timeout_s = 120  # of the API server's start, and of a request

    def __init__(self, endpoints: str, *flags: str, controllers: bool = False) -> None:
        self.url = f"https://127.0.0.1:{free_port()}"
        self.folder = Path(tempfile.mkdtemp(prefix="quorate-kubernetes-"))
        self._endpoints = endpoints
        self._flags = flags
        self._controllers = controllers
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> ControlPlane:
        key = rsa.generate_private_key(65537, 2048)
        private = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
        )
        (self.folder / "sa.key").write_bytes(private)
        (self.folder / "tokens.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
        (self.folder / "config").write_text(CONFIG % (self.url, TOKEN))
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
        subprocess.run(["rm", "-r", self.folder], check=True)

    def start(self) -> None:
        """Start the API server, wait until it is ready, and start the controllers if they were requested."""
        self._run(
            "kube-apiserver",
            f"--etcd-servers={self._endpoints}",
            f"--secure-port={self.url.rpartition(':')[2]}",
            "--bind-address=127.0.0.1",
            f"--cert-dir={self.folder}",
            f"--token-auth-file={self.folder}/tokens.csv",
            f"--service-account-key-file={self.folder}/sa.key",
            f"--service-account-signing-key-file={self.folder}/sa.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.0.0.0/16",
            "--authorization-mode=RBAC",
            f"--disable-admission-plugins={self.disabled_admission}",
            "--endpoint-reconciler-type=none",
            *self._flags,
        )
        self._wait_ready()
        if self._controllers:
            self.start_controllers()

    def start_controllers(self, *flags: str) -> None:
        """Start kube-controller-manager."""
        self._run(
            "kube-controller-manager",
            f"--kubeconfig={self.folder}/config",
            f"--service-account-private-key-file={self.folder}/sa.key",
            "--use-service-account-credentials=false",
            "--leader-elect=false",
            "--node-startup-grace-period=24h",  # no kubelet sends heartbeats
            "--bind-address=127.0.0.1",
            f"--secure-port={free_port()}",
            f"--cert-dir={self.folder}",
            *flags,
        )

    def restart_controllers(self) -> None:
        """Restart kube-controller-manager, while the API server keeps running."""
        self.kill("kube-controller-manager")
        self.start_controllers()

    def kill(self, name: str) -> None:
        """Stop a component with SIGKILL."""
        process = self.running.pop(name)
        process.kill()
        process.wait()

    def stop(self, sig: int = signal.SIGTERM) -> None:
        """Stop all processes, the API server last."""
        while self.running:
            _, process = self.running.popitem()
            process.send_signal(sig)
            try:
                process.wait(20)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _run(self, name: str, *flags: str) -> None:
        with open(self.folder / f"{name}.log", "ab") as log:
            self.running[name] = subprocess.Popen([*self.command(name), *flags], stdout=log, stderr=log)

    def command(self, name: str) -> list[str]:
        """Return the words that start a component."""
        return [command(name)]

    def log(self, name: str = "kube-apiserver") -> str:
        """Return the log of a Kubernetes component."""
        return (self.folder / f"{name}.log").read_text(errors="replace")

    def _wait_ready(self) -> None:
        deadline = time.monotonic() + self.timeout_s
        request = urllib.request.Request(f"{self.url}/readyz", headers={"Authorization": f"Bearer {TOKEN}"})
        while True:
            assert self.running["kube-apiserver"].poll() is None, self.log()[-4000:]
            assert time.monotonic() < deadline, self.log()[-4000:]
            try:
                with urllib.request.urlopen(request, timeout=5, context=unverified()):
                    return
            except OSError:  # OSError includes the HTTPError that is raised while the API server is not ready.
                time.sleep(0.1)

    def text(self, method: str, path: str, body: Any = None, status: int | None = HTTPStatus.OK) -> str:
        """Send a request to the API server and return the body. If `status` is None, any status is accepted."""
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}{path}", data, headers, method=method)
        try:
            with urllib.request.urlopen(request, timeout=self.timeout_s, context=unverified()) as answer:
                found, text = answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            found, text = error.code, error.read().decode()
        assert status is None or found == status or (status == HTTPStatus.OK and found == HTTPStatus.CREATED), text
        return text

    def api(self, method: str, path: str, body: Any = None, status: int | None = HTTPStatus.OK) -> Any:
        """Send a request to the API server and return the parsed JSON body."""
        return json.loads(self.text(method, path, body, status))

    def kubectl(self, *words: str, stdin: str | None = None, status: int = 0) -> str:
        """Run kubectl and return what it prints."""
        args = [command("kubectl"), f"--kubeconfig={self.folder}/config", f"--cache-dir={self.folder}/cache", *words]
        done = subprocess.run(args, input=stdin, capture_output=True, text=True, check=False)
        assert done.returncode == status, f"kubectl {' '.join(words)}: {done.stderr}"
        return done.stdout

    def create(self, manifests: Sequence[str]) -> None:
        """Create objects from YAML documents."""
        self.kubectl("create", "--validate=strict", "-f", "-", stdin="\n---\n".join(manifests))


CONFIG = """
apiVersion: v1
kind: Config
current-context: test
clusters: [{name: test, cluster: {server: "%s", insecure-skip-tls-verify: true}}]
users: [{name: test, user: {token: "%s"}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
"""
