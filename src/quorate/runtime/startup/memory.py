"""Reads the memory limit of this process's cgroup, and passes it to the server's configuration.

Source: the kernel's admin-guide/cgroup-v2.rst and cgroup-v1/memory.rst, cgroup_namespaces(7), proc_pid_mountinfo(5).
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from quorate.interfaces import Log
from quorate.sched.memory_limit import AGENT_BYTES, SMALLEST_BYTES
from quorate.server.shared.config import ServerConfig

_CALLER: Final = "etcdmain/etcd.go"
_UNLIMITED: Final = 1 << 62  # for no limit, cgroup v1 reports 2**63 less one page
# Above memory.high the kernel throttles a process instead of killing it, which makes a member miss its heartbeats.
_LIMIT_FILES: Final = ("memory.max", "memory.high", "memory.limit_in_bytes")
_MOUNT: Final = re.compile(r"^\S+ \S+ \S+ (\S+) (\S+) .* - (cgroup2?) \S* (\S+)$", re.MULTILINE)
_GROUP: Final = re.compile(r"^\d+:([^:\n]*):(.*)$", re.MULTILINE)
_INHERITED: Final = re.compile(r"^hierarchical_memory_limit (\d+)$", re.MULTILINE)


def follow_limit(config: ServerConfig, limit: int, has_agent: bool, log: Log) -> None:
    """Size the member for a memory limit, and log the result. A limit of 0 changes nothing."""
    if not limit:
        return
    agent = AGENT_BYTES if has_agent else 0
    config.memory_bytes = max(limit - agent, SMALLEST_BYTES)
    budgets = config.budgets()
    clients = budgets.total()
    fields = {"memory-limit-bytes": limit, "backup-agent-bytes": agent, "max-client-memory-bytes": clients}
    sizes = {"raft_log_bytes": config.raft_log_bytes, "memory-pool-bytes": budgets.pool.limit}
    log.info(_CALLER, "following the cgroup's memory limit", **fields, **sizes)
    if limit < agent + SMALLEST_BYTES:
        text = "the memory limit is too low, so the kernel may kill this member; raise the limit"
        log.warn(_CALLER, text, **fields, minimum_bytes=agent + SMALLEST_BYTES)
    elif clients >= config.memory_bytes:
        text = (
            "the memory budgets exceed the memory limit, so the kernel may kill this member; "
            "lower or remove --max-client-memory-bytes and --max-response-memory-bytes"
        )
        log.warn(_CALLER, text, **fields)


def cgroup_limit(process: Path = Path("/proc/self")) -> int:
    """Return the lowest memory limit of a process's cgroup and its ancestors; 0 if none can be read."""
    values: list[str] = []
    for folder in _cgroup_folders(process):
        values += [_read(folder / name).strip() for name in _LIMIT_FILES]
        values += _INHERITED.findall(_read(folder / "memory.stat"))  # v1 also reports ancestors that are not mounted
    return min((int(value) for value in values if value.isdecimal() and int(value) < _UNLIMITED), default=0)


def _cgroup_folders(process: Path) -> Iterator[Path]:
    """Yield the folders of the process's memory cgroup and of its ancestors, as far as they are mounted."""
    groups = {
        controller: Path(path)
        for controllers, path in _GROUP.findall(_read(process / "cgroup"))
        for controller in controllers.split(",")
    }
    for root, point, kind, options in _MOUNT.findall(_read(process / "mountinfo")):
        if kind == "cgroup" and "memory" not in options.split(","):
            continue
        # A container mounts only its own subtree, `root`. Both paths start at the root of the cgroup namespace.
        group = groups.get("memory" if kind == "cgroup" else "")
        if group is not None and group.is_relative_to(_unescape(root)):
            below = group.relative_to(_unescape(root))
            if ".." not in below.parts:  # otherwise the process is outside of that namespace
                yield from (_unescape(point) / each for each in (below, *below.parents))


def _unescape(field: str) -> Path:
    """Return a path from mountinfo, which writes spaces and backslashes in octal."""
    return Path(re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field))


def _read(path: Path) -> str:
    try:
        return os.fsdecode(path.read_bytes())
    except OSError:
        return ""
