"""Finds this process's memory limit, from its cgroup or a small machine, and passes it to the server's configuration.

Source: the kernel's admin-guide/cgroup-v2.rst and cgroup-v1/memory.rst.
"""

import re
from pathlib import Path
from typing import Final

from quorate.interfaces import Log
from quorate.runtime.startup import cgroup
from quorate.sched.memory_limit import AGENT_BYTES, SMALL_MACHINE_BYTES, SMALLEST_BYTES
from quorate.server.shared.config import ServerConfig

_CALLER: Final = "etcdmain/etcd.go"
_UNLIMITED: Final = 1 << 62  # for no limit, cgroup v1 reports 2**63 less one page
# Above memory.high the kernel throttles a process instead of killing it, which makes a member miss its heartbeats.
_LIMIT_FILES: Final = ("memory.max", "memory.high", "memory.limit_in_bytes")
_INHERITED: Final = re.compile(r"^hierarchical_memory_limit (\d+)$", re.MULTILINE)


def follow_limit(config: ServerConfig, limit: int, machine: int, has_agent: bool, log: Log) -> None:
    """Size the member for its cgroup's `limit` (0: none) or a small `machine`, whichever is lower, and log the result.

    The machine does not count if --max-client-memory-bytes allows all of its memory. That is how an operator opts out.
    """
    source, remedy = "the cgroup's memory limit", "raise the limit"
    if config.max_client_memory_bytes < machine < SMALL_MACHINE_BYTES and (not limit or machine < limit):
        limit, source, remedy = machine, "the machine's memory", "add memory to the machine"
    if not limit:
        return
    agent = AGENT_BYTES if has_agent else 0
    config.memory_bytes = max(limit - agent, SMALLEST_BYTES)
    budgets = config.budgets()
    clients = budgets.total()
    fields = {"memory-limit-bytes": limit, "backup-agent-bytes": agent, "max-client-memory-bytes": clients}
    sizes = {"raft_log_bytes": config.raft_log_bytes, "memory-pool-bytes": budgets.pool.limit}
    log.info(_CALLER, f"following {source}", **fields, **sizes)
    if limit < agent + SMALLEST_BYTES:
        text = f"the memory limit is too low, so the kernel may kill this member; {remedy}"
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
    for folder in cgroup.folders(process, "memory"):
        values += [cgroup.read(folder / name).strip() for name in _LIMIT_FILES]
        values += _INHERITED.findall(cgroup.read(folder / "memory.stat"))  # v1 also reports unmounted ancestors
    return min((int(value) for value in values if value.isdecimal() and int(value) < _UNLIMITED), default=0)
