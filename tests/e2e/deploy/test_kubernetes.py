"""Run the static pod commands of docs/deploy/static-pods.md on three machines, each with a fake kubelet.

The fake kubelet runs the manifest's command as the image's user, with the host files that the volumes name, and calls
the probes. It uses no container; tests/containers runs the manifest with the image.
"""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.e2e.deploy.files import image_user
from tests.e2e.deploy.machines import Machine, Site, unsupported_reason
from tests.e2e.deploy.page import commands, healthy
from tests.support.oracle import ROOT

pytestmark = pytest.mark.process

HOSTS = {f"master{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
CLIENT_URLS = [f"https://{address}:2379" for address in HOSTS.values()]
MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
READY_S = 60


class Kubelet:
    """Runs the one static pod of a machine."""

    def __init__(self, machine: Machine, images: dict[str, str]) -> None:
        """`images` maps each image name to the user that it runs as."""
        self._machine = machine
        self._images = images
        self._manifest = ""
        self._process: subprocess.Popen[bytes] | None = None
        self.container: dict[str, Any] = {}

    def sync(self) -> bool:
        """Start or restart the pod if its manifest has changed. Return whether the manifest changed."""
        manifest = self._machine.run(f"cat {MANIFEST}")
        if manifest == self._manifest:
            return False
        self.stop()
        self._manifest = manifest
        spec = yaml.safe_load(manifest)["spec"]
        assert spec["hostNetwork"]
        (self.container,) = spec["containers"]
        assert "runAsUser" not in self.container["securityContext"], "kubeadm's manifest sets no runAsUser"
        assert self.container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
        host_paths = {volume["name"]: volume["hostPath"] for volume in spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            host_path = host_paths[mount["name"]]
            assert (host_path["path"], host_path["type"]) == (mount["mountPath"], "DirectoryOrCreate")
            self._machine.run(f"mkdir -p {host_path['path']}")
        user = self._images[self.container["image"]]
        drop_privileges = (
            f"setpriv --reuid={user} --regid={user} --clear-groups --inh-caps=-all --bounding-set=-all".split()
        )
        variables = [f"{each['name']}={each['value']}" for each in self.container["env"]]
        env = ["env", "PATH=/opt/quorate/bin:/usr/bin:/bin", *variables]
        words = self._machine.command([*drop_privileges, *env, *self.container["command"]])
        with open(self._machine.home / "pod.log", "ab") as log:
            self._process = subprocess.Popen(words, cwd="/", stdout=log, stderr=log)
        return True

    def stop(self) -> None:
        """Send SIGTERM, as a container engine does; the pod must exit within its grace period of 30 s."""
        if self._process is not None:
            self._machine.run("pkill -TERM -f -- --name=$HOSTNAME")
            self._process.wait(30)
            self._process = None

    def wait(self, kind: str) -> None:
        """Poll one of the pod's HTTP probes until it succeeds."""
        probe = self.container[kind]["httpGet"]
        url = f"{probe['scheme'].lower()}://{probe['host']}:{probe['port']}{probe['path']}"
        deadline = time.monotonic() + READY_S
        words = self._machine.command(["curl", "-fs", "--noproxy", "*", "--max-time", "15", url])
        while subprocess.run(words, cwd="/", stdout=subprocess.DEVNULL, check=False).returncode != 0:
            assert self._process is not None
            assert self._process.poll() is None, self.log()
            assert time.monotonic() < deadline, self.log()
            time.sleep(0.1)

    def log(self) -> str:
        """Return the end of the pod's log."""
        return (self._machine.home / "pod.log").read_text()[-4000:]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    """Three test machines that act as Kubernetes nodes. The first also has the repository's deploy/ directory."""
    if reason := unsupported_reason():
        pytest.skip(reason)
    made = Site(tmp_path, HOSTS)
    made.machines["master1"].run(f"ln -s {ROOT}/deploy deploy")
    yield made
    made.close()


def test_static_pods_form_a_cluster_and_survive_a_rolling_image_update(site: Site) -> None:
    image, _ = commands("Build the image", "deploy/static-pods.md")
    prepare, install, check_health, update = commands("Without kubeadm", "deploy/static-pods.md")
    target, name = re.findall(r"podman build --target=(\w+) -t (\S+)", image)[0]
    new = name.partition(":")[0] + ":next"
    images = dict.fromkeys((name, new), image_user(target))
    machines = list(site.machines.values())
    machines[0].run(prepare)
    kubelets = [Kubelet(machine, images) for machine in machines]
    for machine, kubelet in zip(machines, kubelets, strict=True):
        machine.run(install)
        assert kubelet.sync()
    for kubelet in kubelets:
        for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
            kubelet.wait(kind)
    assert healthy(machines[1].run(check_health)) == CLIENT_URLS

    for machine, kubelet in zip(machines, kubelets, strict=True):
        machine.run(f"TAG=next\n{update}")
        assert kubelet.sync()
        assert kubelet.container["image"] == new
        kubelet.wait("readinessProbe")
    assert healthy(machines[2].run(check_health)) == CLIENT_URLS

    peer = (
        "openssl s_client -connect master2:2380 -cert {0}.crt -key {0}.key -quiet <<< $'GET /members HTTP/1.0\\r\\n\\r'"
    )
    folder = "cd /etc/kubernetes/pki/etcd; "
    assert "master3" in machines[0].run(folder + peer.format("peer") + " 2>/dev/null || true")
    assert machines[0].run(folder + peer.format("healthcheck-client") + " 2>/dev/null || true") == ""
