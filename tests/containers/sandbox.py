"""Runs a command with a private Podman that has the images: `python -m tests.containers.sandbox COMMAND...`.

The command runs in network, mount and PID namespaces of its own, with QUORATE_SANDBOX=1. It finds these images:

- `quorate` and `quorate:kubernetes`: the two targets of the Containerfile. QUORATE_PURE=1 skips compilation,
  QUORATE_PGO=0 skips profile-guided optimization, and QUORATE_WHEEL=1 installs the wheel in dist/.
- `upstream-etcd`: upstream's commands, laid out as in upstream's image.

No registry is used. A Debian system with conda-forge's Python stands in for the base image, and the build installs
packages that were downloaded beforehand. The images stay in build/containers. docs/develop/testing.md lists the
requirements.
"""

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Callable
from pathlib import Path

from tests.containers import PROGRAMS
from tests.support.oracle import CACHE, ROOT, upstream_binary

STORAGE = ROOT / "build/containers"
CONTAINERFILE = "deploy/container/Containerfile"
DEBIAN, PYTHON = "bookworm", "3.15"
BASE = f"python:{PYTHON}-slim-{DEBIAN}"
BASE_PACKAGES = "ca-certificates,netbase"
ULIMITS = ["nofile=4096:4096", "nproc=4096:4096"]  # Podman's defaults can exceed the hard limits

CONTAINERS_CONF = f"""
[containers]
default_ulimits = {ULIMITS}
log_driver = "k8s-file"
http_proxy = false
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
pull_policy = "never"
[network]
network_backend = "netavark"
network_config_dir = "/run/networks"
"""
STORAGE_CONF = f"""
[storage]
driver = "overlay"
graphroot = "{STORAGE}/storage"
runroot = "/run/containers/storage"
"""
UPSTREAM_STEPS = ("COPY etcd etcdctl etcdutl /usr/local/bin/", "WORKDIR /var/lib/etcd", 'CMD ["/usr/local/bin/etcd"]')
BUILD = ("podman", "build", "--pull=never", "--network=none", *(f"--ulimit={limit}" for limit in ULIMITS))


def run(*command: str | Path) -> str:
    """Return a command's output. If it fails, exit with what it printed."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"{done.stdout}{done.stderr}sandbox: failed: {' '.join(map(str, command))}")
    return done.stdout


def cached(name: str, fill: Callable[..., None], *inputs: str) -> Path:
    """Return the cache's folder for these inputs. If it is missing, `fill(folder, *inputs)` creates it."""
    folder = CACHE / f"container-{name}-{hashlib.sha256(repr(inputs).encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "container.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            print(f"sandbox: preparing {folder}", file=sys.stderr)
            partial = folder.with_suffix(".new")
            shutil.rmtree(partial, ignore_errors=True)
            partial.mkdir()
            fill(partial, *inputs)
            partial.rename(folder)
    return folder


def download_base(folder: Path, release: str, python: str, installed: str, *wanted: str) -> None:
    """Write the base system to base.tar, and the `wanted` Debian packages to archives/."""
    mirrors = run("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian").split()
    if not mirrors:
        sys.exit("sandbox: apt knows no Debian mirror; run apt-get update")
    root = folder / "root"
    run("unshare", "--mount", "debootstrap", "--variant=minbase", f"--include={installed}", release, root, mirrors[0])
    prefix = [f"--prefix={root}/opt/python", "--relocate-prefix=/opt/python"]
    run("micromamba", "create", "-y", *prefix, "-c", "conda-forge", f"python={python}")
    for name in ("python", "python3"):
        (root / "usr/local/bin" / name).symlink_to(f"/opt/python/bin/{name}")
    shutil.copy("/etc/hosts", root / "etc")
    run("chroot", root, "apt-get", "clean")
    run("chroot", root, "apt-get", "install", "-y", "--download-only", "--no-install-recommends", *wanted)
    (root / "var/cache/apt/archives").rename(folder / "archives")
    offline_apt = root / "usr/local/bin/apt-get"
    offline_apt.write_text('#!/bin/sh\n[ "$1" = update ] || exec /usr/bin/apt-get "$@"\n')
    offline_apt.chmod(0o755)
    # The official image has no bytecode either.
    unwanted = ["*.pyc", "./etc/hosts", "./var/cache/apt/*", "./usr/share/doc/*", "./usr/share/locale/*"]
    run("tar", "-C", root, "-cf", folder / "base.tar", *(f"--exclude={pattern}" for pattern in unwanted), ".")
    shutil.rmtree(root)


def download_wheels(folder: Path, version: str, lock: str, *wanted: str) -> None:
    (folder / "lock").write_text(lock)
    options = [f"--python-version={version}", "--only-binary=:all:", f"--constraint={folder}/lock", f"--dest={folder}"]
    run(sys.executable, "-m", "pip", "download", *options, *wanted)


def downloads(checkout: Path = ROOT) -> tuple[Path, Path]:
    """Return the folders with the base system and with the wheels. Only the first call needs the network."""
    packages = " ".join(re.findall(r"--no-install-recommends ([\w -]+)", (checkout / CONTAINERFILE).read_text()))
    pyproject = tomllib.loads((checkout / "pyproject.toml").read_text())
    requirements = [
        *pyproject["build-system"]["requires"],
        *pyproject["dependency-groups"]["compile"],
        *pyproject["project"]["dependencies"],
        *pyproject["project"]["optional-dependencies"]["tracing"],
    ]
    return (
        cached("base", download_base, DEBIAN, PYTHON, BASE_PACKAGES, *packages.split()),
        cached("wheels", download_wheels, PYTHON, (checkout / "requirements.lock").read_text(), *requirements),
    )


def configure() -> None:
    """Hide the host's Podman and name server, and configure the private Podman."""
    run("ip", "link", "set", "lo", "up")
    resolver = Path("/etc/resolv.conf").resolve()
    for folder in ("/run", "/dev/shm", "/var/lib/containers"):
        run("mount", "--mkdir", "-t", "tmpfs", "-o", "mode=755", "tmpfs", folder)
    if not resolver.exists():  # it was in /run
        resolver.parent.mkdir(parents=True, exist_ok=True)
        resolver.touch()
    Path("/run/resolv.conf").write_text("nameserver 127.0.0.1\n")
    run("mount", "--bind", "/run/resolv.conf", resolver)
    for variable, text in (("CONTAINERS_CONF", CONTAINERS_CONF), ("CONTAINERS_STORAGE_CONF", STORAGE_CONF)):
        os.environ[variable] = f"/run/{variable.lower()}"
        Path(os.environ[variable]).write_text(text)
    os.environ["QUORATE_SANDBOX"] = "1"


def wheel_options() -> list[str]:
    """Return the options that make a build install the wheel in dist/, or none if it must compile the source."""
    if os.environ.get("QUORATE_WHEEL") != "1":
        return []
    (wheel,) = ROOT.glob("dist/quorate_etcd-*.whl")
    # Podman's layer cache sees the arguments of a build, but not the contents of its volumes.
    folder = f"/dist-{hashlib.sha256(wheel.read_bytes()).hexdigest()[:12]}"
    return [f"--volume={wheel.parent}:{folder}:ro", "--build-arg=PGO=0", f"--build-arg=PACKAGE={folder}/{wheel.name}"]


def build_on_base(name: str, context: Path, *steps: str, base: str = BASE) -> None:
    Path("/run/Containerfile").write_text("\n".join([f"FROM {base}", *steps]))
    run(*BUILD, "-t", name, "-f", "/run/Containerfile", context)


def build_checkout(name: str, checkout: Path, *options: str) -> None:
    """Build the images NAME and NAME:kubernetes from a checkout's Containerfile."""
    base, wheels = downloads(checkout)
    pure = int(os.environ.get("QUORATE_PURE") == "1")
    stand_in = f"localhost/{base.name}:{'interpreted' if pure else 'compiled'}"
    if stand_in not in run("podman", "images", "--format={{.Repository}}:{{.Tag}}").split():
        variables = [
            "PATH=/usr/local/bin:/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin",
            "LANG=C.UTF-8",
            "PIP_NO_INDEX=1",
            "PIP_FIND_LINKS=/wheels",
            f"QUORATE_PURE={pure}",
        ]
        changes = [f"--change=ENV {variable}" for variable in variables]
        # Podman's layer cache tells base images apart by their history, but not by their variables.
        run("podman", "import", f"--message={stand_in}", *changes, base / "base.tar", stand_in)
    file = checkout / CONTAINERFILE
    run("podman", "tag", stand_in, BASE)
    offline = [f"--volume={wheels}:/wheels:ro", f"--volume={base}/archives:/var/cache/apt/archives:O"]
    offline.append(f"--build-arg=BASE={BASE}")  # the stand-in cannot match a digest
    # The build stage has a tag so that pruning keeps its layers.
    for target in ("build", "kubernetes"):
        run(*BUILD, *offline, *options, f"--target={target}", "-t", f"{name}:{target}", "-f", file, checkout)
    run(*BUILD, *offline, *options, "-t", name, "-f", file, checkout)


def build_images() -> None:
    print("sandbox: building the images; this takes minutes if the source has changed", file=sys.stderr)
    optimized = os.environ.get("QUORATE_PURE") != "1" and os.environ.get("QUORATE_PGO") != "0"
    build_checkout("quorate", ROOT, *(wheel_options() or [f"--build-arg=PGO={optimized:d}"]))
    build_on_base("upstream-etcd", Path(upstream_binary("etcd")).parent, *UPSTREAM_STEPS)
    run("podman", "image", "prune", "--force")


def remove_containers() -> None:
    """Remove all of the sandbox's pods, containers and volumes."""
    assert os.environ.get("QUORATE_SANDBOX") == "1", "this is the host's Podman"
    run("podman", "pod", "rm", "--all", "--force", "--time=0")
    run("podman", "rm", "--all", "--force", "--time=0")
    run("podman", "volume", "rm", "--all", "--force")


def inside(*command: str) -> int:
    """Prepare the new namespaces, and return the command's exit status."""
    configure()
    remove_containers()  # those of a run that was killed
    build_images()
    try:
        return subprocess.call(command)
    finally:
        remove_containers()


def main(command: list[str]) -> int:
    if not command:
        sys.exit(__doc__)
    if os.geteuid() != 0 or not all(map(shutil.which, PROGRAMS)):
        sys.exit(f"sandbox: needs root, and these programs: {', '.join(PROGRAMS)}")
    downloads()
    STORAGE.mkdir(parents=True, exist_ok=True)
    with (STORAGE / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"sandbox: another one is using {STORAGE}")
        unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child", "catatonit", "--"]
        code = "import sys; from tests.containers.sandbox import inside; sys.exit(inside(*sys.argv[1:]))"
        return subprocess.call([*unshare, sys.executable, "-c", code, *command])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
