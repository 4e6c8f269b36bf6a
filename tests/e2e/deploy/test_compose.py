"""Run the container commands of docs/deploying.md with Podman, on a test machine.

This needs Podman and podman-compose, and debootstrap if the base image cannot be pulled. `make slow` runs it. The image
is built without mypyc (QUORATE_PURE=1), because compiling takes minutes and tests nothing more.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.deploy.files import pod
from tests.e2e.deploy.machines import Machine, Site, unsupported_reason
from tests.e2e.deploy.page import commands, healthy
from tests.support.oracle import ROOT

pytestmark = [pytest.mark.process, pytest.mark.slow]

CLIENT_URLS = [f"https://etcd{number}:2379" for number in (1, 2, 3)]
BASE = "docker.io/library/python:3.11-slim"
CA_BUNDLE = "etc/ssl/certs/ca-certificates.crt"

# Podman settings that work even where root cannot raise ulimits or create cgroups.
PODMAN_SETTINGS = """
[containers]
cgroups = "disabled"
default_sysctls = []
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
[engine]
events_logger = "file"
[network]
network_backend = "netavark"
"""


def podman(*words: str, timeout_s: float = 1200) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["podman", *words], capture_output=True, text=True, timeout=timeout_s, check=False, cwd=ROOT)


def ensure_base_image(folder: Path) -> None:
    """Pull python:3.11-slim, or else build a substitute from Debian 12 and the host's CA certificates."""
    if podman("image", "exists", BASE).returncode == 0 or podman("pull", BASE, timeout_s=300).returncode == 0:
        return
    if shutil.which("debootstrap") is None:
        pytest.skip(f"{BASE} cannot be pulled, and debootstrap is not installed")
    packages = "--include=python3,python3-venv,python3-dev,ca-certificates"
    mirror = "http://deb.debian.org/debian"
    subprocess.run(["debootstrap", "--variant=minbase", packages, "bookworm", str(folder), mirror], check=True)
    (folder / "usr/local/bin/python").symlink_to("/usr/bin/python3")
    shutil.copy(f"/{CA_BUNDLE}", folder / CA_BUNDLE)
    (folder / "etc/pip.conf").write_text(f"[global]\ncert = /{CA_BUNDLE}\n")
    archive = folder.with_suffix(".tar")
    subprocess.run(["tar", "-C", str(folder), "--exclude=./dev", "-cf", str(archive), "."], check=True)
    shutil.rmtree(folder)
    done = podman("import", str(archive), BASE)
    archive.unlink()
    assert done.returncode == 0, done.stderr


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    """A machine with Podman and no images."""
    absent = [name for name in ("podman", "podman-compose") if shutil.which(name) is None]
    if reason := unsupported_reason() or ", ".join(absent):
        pytest.skip(f"missing prerequisite: {reason}")
    site = Site(tmp_path, {"box": "192.0.2.1"})
    made = site.machines["box"]
    made.run(f"mkdir -p /etc/containers; cat > /etc/containers/containers.conf <<'END'\n{PODMAN_SETTINGS}END")
    yield made
    site.close()


def test_images_build_and_compose_cluster_survives_a_rolling_restart(machine: Machine, tmp_path: Path) -> None:
    build, start, restart = commands("Containers")
    ensure_base_image(tmp_path / "base")
    words = build.split()
    assert words[:2] == ["podman", "build"]
    # Build the image on the host, because test machines cannot reach a package index. Use chroot isolation, because it
    # needs the fewest privileges of Podman's isolation modes.
    done = podman("build", "--isolation=chroot", "--env=QUORATE_PURE=1", *words[2:])
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    assert podman("save", "-o", str(machine.home / "image"), "quorate").returncode == 0
    machine.run("podman load -q -i image; rm image", 300)

    assert machine.run("podman run --rm quorate id -u") == "10001\n"
    for command in ("etcd --version", "etcdctl version", "etcdutl version"):
        assert "3.7" in machine.run(f"podman run --rm quorate /usr/local/bin/{command}")
    assert "doctor" in machine.run("podman run --rm quorate /usr/local/bin/quorate --help")
    machine.run("podman run --rm quorate python -c 'import starlette, uvicorn, opentelemetry.sdk'")
    # The image for Kubernetes static pods is another build target of the same Containerfile.
    image, _ = commands("Build the image")
    words = image.splitlines()[0].split()
    done = podman("build", "--isolation=chroot", "--env=QUORATE_PURE=1", *words[2:])
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    assert podman("image", "inspect", pod()["spec"]["containers"][0]["image"], "--format={{.User}}").stdout == "\n"
    machine.run("podman run -d --name=alone quorate; until podman exec alone etcdctl endpoint health; do sleep 1; done")
    machine.run("podman stop -t 30 alone")
    assert machine.run("podman inspect alone --format={{.State.ExitCode}}") == "0\n"

    shutil.copytree(ROOT / "deploy" / "compose", machine.home / "compose")
    machine.run(f"cd compose\n{start}", 300)
    assert healthy(machine.run(f"cd compose\n{restart}\n{start.splitlines()[-1]}", 300)) == CLIENT_URLS
