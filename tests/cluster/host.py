"""What the cluster needs from the host, and the cgroups of its nodes."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests import containers

CGROUPS = Path("/sys/fs/cgroup")
CONTROLLERS = {"cpu", "cpuset", "memory", "pids"}  # the kubelet requires these
PROGRAMS = (*containers.PROGRAMS, "go", "unshare", "nsenter", "setpriv")
MEMORY_GIB = 8
INOTIFY_INSTANCES = 512


def memory_gib() -> float:
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30


def unsupported_reason() -> str:
    """Return why this host cannot run the cluster, or ""."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "it needs root on Linux"
    if missing := [name for name in PROGRAMS if not shutil.which(name)]:
        return f"these programs are missing: {', '.join(missing)}; see docs/develop/testing.md"
    if len(os.sched_getaffinity(0)) < 2 or memory_gib() < MEMORY_GIB:
        return f"it needs 2 cores and {MEMORY_GIB} GiB of memory"
    if int(Path("/proc/sys/fs/inotify/max_user_instances").read_text()) < INOTIFY_INSTANCES:
        return f"the sysctl fs.inotify.max_user_instances is below {INOTIFY_INSTANCES}"
    probe = ["unshare", "--mount", "--net", "--cgroup", "sh", "-ec", "ip link add type bridge; ip link add type veth"]
    done = subprocess.run(probe, capture_output=True, text=True, check=False)
    if done.returncode:
        return f"cannot create namespaces with a bridge and a veth pair: {' '.join(done.stderr.split())}"
    parents = cgroup_parents()
    if not parents or not all(os.access(parent, os.W_OK) for parent in parents):
        return f"no writable cgroup offers the controllers {', '.join(sorted(CONTROLLERS))}"
    return ""


def cgroup_parents(root: Path = CGROUPS, own: Path = Path("/proc/self/cgroup")) -> list[Path]:
    """Return the cgroup below which nodes can be created in each hierarchy, or nothing if a controller is missing."""
    paths = dict(line.split(":", 2)[1:] for line in own.read_text().splitlines())
    if (root / "cgroup.controllers").exists():
        # In cgroup v2, a group with processes cannot pass controllers on, so use the nearest ancestor that does.
        path = Path(paths[""].lstrip("/"))
        groups = [root / each for each in (path, *path.parents)]
        return [each for each in groups if CONTROLLERS.issubset(_words(each / "cgroup.subtree_control"))][:1]
    if not CONTROLLERS.issubset(",".join(paths).split(",")):
        return []
    return [root / name.removeprefix("name=") / path.lstrip("/") for name, path in paths.items() if name]


def create_cgroup(group: Path) -> None:
    group.mkdir()
    for file in (group / "cpuset.cpus", group / "cpuset.mems"):
        if file.exists() and (group / "tasks").exists():  # cgroup v1 does not inherit these
            file.write_text((group.parent / file.name).read_text())


def remove_cgroup(group: Path) -> bool:
    """Remove a cgroup with its descendants. Returns False if some still have processes."""
    subprocess.run(["find", group, "-depth", "-type", "d", "-delete"], stderr=subprocess.DEVNULL, check=False)
    return not group.exists()


def _words(file: Path) -> list[str]:
    return file.read_text().split()


if __name__ == "__main__":
    sys.exit(f"This host cannot run the cluster: {reason}" if (reason := unsupported_reason()) else 0)
