"""The nodes' operating system and container images. No registry is used.

Kubernetes and CoreDNS are conda-forge's builds, and everything else is Debian's. Quorate's images come from the
Containerfile, which the private Podman of tests/containers builds.
"""

import re
import runpy
import shutil
import sys
from pathlib import Path

from quorate.version import IMAGE_TAG as TAG
from tests.containers import sandbox
from tests.containers.sandbox import build_on_base, cached, run
from tests.support.oracle import ROOT, upstream_release

KUBERNETES, OLD_KUBERNETES, COREDNS = "1.34.3", "1.34.0", "1.8.4"
NEXT_TAG = f"{TAG}.1"  # the same build; kubeadm accepts only a higher version
OLD_ETCD_TAG = "3.6.17-0"
NODE_PACKAGES = "containerd runc containernetworking-plugins iptables iproute2 procps curl tini haproxy"
STORE = ROOT / "build/cluster/containerd"
"""A containerd root directory with all images, which each node gets as hard links."""

IMPORT = """
mount --rbind /proc "$1/proc"; mount --rbind /dev "$1/dev"; mount -t tmpfs tmpfs "$1/run"
mount --bind "$2" "$1/var/lib/containerd"
printf 'version = 2\\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]' >"$1/run/config.toml"
chroot "$1" containerd --config=/run/config.toml &
trap 'kill $!; wait' EXIT
until chroot "$1" ctr version >/dev/null; do kill -0 $!; sleep 0.2; done  # ctr does not retry a refused connection
podman save --multi-image-archive "${@:3}" | chroot "$1" ctr --namespace=k8s.io images import -
"""


def programs(version: str = KUBERNETES) -> Path:
    """Return the folder with the programs of a Kubernetes version."""

    def install(folder: Path, *packages: str) -> None:
        run("micromamba", "create", "-y", "-p", folder / "env", "-c", "conda-forge", *packages)

    packages = (f"kubernetes-server={version}", f"kubernetes-client={KUBERNETES}", f"coredns={COREDNS}")
    return cached("kubernetes", install, *packages) / "env/bin"


def system() -> Path:
    """Return the root file system of a node."""

    def install(folder: Path, base: str, kubernetes: str, *packages: str) -> None:
        run("tar", "-C", folder, "-xf", f"{base}/base.tar")
        shutil.copy("/etc/hosts", folder / "etc")
        (folder / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")  # packages start no service
        (folder / "usr/sbin/policy-rc.d").chmod(0o755)
        run("chroot", folder, "/usr/bin/apt-get", "update")
        run("chroot", folder, "/usr/bin/apt-get", "install", "-y", "--no-install-recommends", *packages)
        (folder / "var/lib/containerd").mkdir(exist_ok=True)
        for name in ("kubeadm", "kubelet", "kubectl"):
            shutil.copy(f"{kubernetes}/{name}", folder / "usr/local/bin")

    return cached("node", install, str(sandbox.downloads()[0]), str(programs()), *NODE_PACKAGES.split())


def released_checkout() -> Path:
    """Return the source tree of the last release."""

    def extract(folder: Path, commit: str) -> None:
        run("bash", "-eo", "pipefail", "-c", 'git -C "$0" archive "$1" | tar -C "$2" -x', ROOT, commit, folder)

    return cached("release", extract, *re.findall(r"LAST_RELEASE := (\w+)", (ROOT / "Makefile").read_text()))


def released_tag() -> str:
    return runpy.run_path(str(released_checkout() / "src/quorate/version.py"))["IMAGE_TAG"]


def prepare() -> int:
    """Bring the cache and STORE up to date, and return an exit status."""
    system()
    programs(OLD_KUBERNETES)
    sandbox.downloads(released_checkout())
    return sandbox.main([sys.executable, "-m", __name__])


def _build() -> list[str]:
    """Build the images that the sandbox does not have, and return the names of all that the nodes need."""
    names = []

    def build(name: str, context: Path, *steps: str, base: str = sandbox.BASE) -> None:
        names.append(f"localhost/{name}")
        build_on_base(names[-1], context, *steps, base=base)

    sandbox.build_checkout("released", released_checkout(), "--build-arg=PGO=0")
    for repository, for_chart, for_kubeadm, tags in (
        ("quorate", "quorate", "quorate:kubernetes", (TAG, NEXT_TAG)),
        ("released", "released", "released:kubernetes", (released_tag(),)),
        ("upstream", "upstream-etcd", "upstream-etcd", (TAG, NEXT_TAG)),
    ):
        for tag in tags:
            for name, image in ((f"{repository}:{tag}", for_chart), (f"{repository}/etcd:{tag}", for_kubeadm)):
                build(name, ROOT, f"LABEL name={name}", base=image)  # containerd reports one name for equal images
    build(f"upstream/etcd:{OLD_ETCD_TAG}", Path(upstream_release("3.6", "etcd")).parent, *sandbox.UPSTREAM_STEPS)
    build("kubernetes/pause:3.10.1", system() / "usr/bin", "COPY tini /", 'ENTRYPOINT ["/tini", "sleep", "infinity"]')
    build(f"kubernetes/coredns:v{COREDNS}", programs(), "COPY coredns /", 'ENTRYPOINT ["/coredns"]')
    build_on_base(
        "node", system(), "COPY usr/sbin /usr/sbin", "COPY usr/lib /usr/lib", "COPY etc/alternatives /etc/alternatives"
    )
    for version in (OLD_KUBERNETES, KUBERNETES):
        for program in ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"):
            base = "node" if program == "kube-proxy" else sandbox.BASE  # it needs iptables
            build(f"kubernetes/{program}:v{version}", programs(version), f"COPY {program} /usr/local/bin/", base=base)
    return names


def _import(names: list[str]) -> None:
    contents = repr(names) + run("podman", "image", "inspect", "--format={{.Id}}", *names)
    stamp = STORE / "contents"
    if not stamp.exists() or stamp.read_text() != contents:
        shutil.rmtree(STORE, ignore_errors=True)
        STORE.mkdir(parents=True)
        run("unshare", "--mount", "bash", "-eo", "pipefail", "-c", IMPORT, "-", system(), STORE, *names)
        stamp.write_text(contents)


if __name__ == "__main__":
    _import(_build())
