"""Finds the files of this process's cgroup, and reads its CPU quota and use.

Source: the kernel's admin-guide/cgroup-v2.rst and scheduler/sched-bwc.rst, cgroup_namespaces(7), proc_pid_mountinfo(5).
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_MOUNT: Final = re.compile(r"^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S* (\S+)$", re.MULTILINE)
_GROUP: Final = re.compile(r"^\d+:([^:\n]*):(.*)$", re.MULTILINE)
_QUOTA: Final = re.compile(r"([1-9]\d*)\s+([1-9]\d*)\s*")  # and its period; without a limit, the quota is "max" or -1
_USAGE: Final = re.compile(r"^usage_usec (\d+)$", re.MULTILINE)


def cpu_quota(process: Path = Path("/proc/self")) -> float:
    """Return the lowest CPU quota of a process's cgroup and its ancestors, in CPUs; 0 if none can be read."""
    return min(filter(None, map(_quota, folders(process, "cpu"))), default=0.0)


def cpu_limits(process: Path = Path("/proc/self")) -> dict[str, tuple[float, int]]:
    """Return the quota in CPUs and the CPU time in ns of a process's cgroup and its ancestors, if they have a quota."""
    return {str(folder): (quota, _used_ns(folder)) for folder in folders(process, "cpu") if (quota := _quota(folder))}


def _quota(folder: Path) -> float:
    text = read(folder / "cpu.max") or f"{read(folder / 'cpu.cfs_quota_us')} {read(folder / 'cpu.cfs_period_us')}"
    return int(found[1]) / int(found[2]) if (found := _QUOTA.fullmatch(text)) else 0.0


def _used_ns(folder: Path) -> int:
    """Return the CPU time of a cgroup with its descendants; 0 if unknown, as when version 1 mounts `cpuacct` apart."""
    if found := _USAGE.search(read(folder / "cpu.stat")):
        return int(found[1]) * 1000
    text = read(folder / "cpuacct.usage").strip()
    return int(text) if text.isdecimal() else 0


def folders(process: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of the process's cgroup for a controller and of its ancestors, as far as they are mounted."""
    groups = {
        name: Path(path)
        for controllers, path in _GROUP.findall(read(process / "cgroup"))
        for name in controllers.split(",")
    }
    for root, point, kind, options in _MOUNT.findall(read(process / "mountinfo")):
        if kind == "cgroup" and controller not in options.split(","):
            continue
        # A container mounts only its own subtree, `root`. Both paths start at the root of the cgroup namespace.
        group = groups.get(controller if kind == "cgroup" else "")
        if group is not None and group.is_relative_to(_unescape(root)):
            below = group.relative_to(_unescape(root))
            if ".." not in below.parts:  # otherwise the process is outside of that namespace
                yield from (_unescape(point) / each for each in (below, *below.parents))


def _unescape(field: str) -> Path:
    """Return a path from mountinfo, which writes spaces and backslashes in octal."""
    return Path(re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field))


def read(path: Path) -> str:
    """Return the text of a file, or "" if it cannot be read."""
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
