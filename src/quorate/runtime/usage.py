"""Process metrics: memory, CPU time, file descriptors and garbage collection. Some are available only on Linux.

The go_* families describe Go's runtime. Those with a counterpart in CPython report that value, so that existing
dashboards stay meaningful. The others are 0.

    go_goroutines                        asyncio tasks plus threads
    go_gc_duration_seconds, last_gc_..   pauses of the cyclic collector (the last 256 for the quantiles)
    go_memstats_{,heap_}alloc_bytes      anonymous resident memory
    go_sched_gomaxprocs_threads          1, because one thread at a time runs Python
    go_gc_gogc_percent, gomemlimit_bytes Go's defaults; they cannot be set
    go_memstats_heap_objects             blocks allocated by Python's allocator
    go_memstats_sys, heap_sys, stack_*   sizes of the data and stack segments

The names are those of the Prometheus client library for Go. The values come from /proc/self.
"""

import asyncio
import gc
import os
import resource
import sys
import time
from collections import deque
from contextlib import suppress
from typing import Final

PROC: Final = "/proc"

_PAGE: Final = os.sysconf("SC_PAGE_SIZE")
_TICKS: Final = os.sysconf("SC_CLK_TCK")
_UNLIMITED: Final = float((1 << 64) - 1)
_PAUSES_KEPT: Final = 256
_NOT_IN_PYTHON: Final = (
    "alloc_bytes_total", "buck_hash_sys_bytes", "frees_total", "gc_sys_bytes", "mallocs_total",
    "mcache_inuse_bytes", "mcache_sys_bytes", "mspan_inuse_bytes", "mspan_sys_bytes", "next_gc_bytes",
    "other_sys_bytes",
)  # fmt: skip


class GcPauses:
    """The pauses of the cyclic garbage collector. The process has one collector, so it has one instance of this."""

    def __init__(self) -> None:
        self.count = 0
        self.total_s = 0.0
        self.last_time_s = 0.0
        self.recent: deque[float] = deque(maxlen=_PAUSES_KEPT)
        self._began = 0.0
        self._began_process = time.monotonic()

    def watch(self) -> None:
        """Start measuring. Repeated calls have no effect."""
        if self._on_gc not in gc.callbacks:
            gc.callbacks.append(self._on_gc)

    def _on_gc(self, phase: str, _info: dict[str, int]) -> None:
        now = time.monotonic()
        if phase == "start":
            self._began = now
        elif self._began:
            self.count += 1
            self.total_s += now - self._began
            self.last_time_s = time.time()
            self.recent.append(now - self._began)

    def summary(self) -> tuple[list[tuple[float, float]], float, int]:
        """Return (quantile, seconds) pairs, the sum and the count."""
        ordered = sorted(self.recent) or [0.0]
        last = len(ordered) - 1
        return [(at, ordered[round(at * last)]) for at in (0.0, 0.25, 0.5, 0.75, 1.0)], self.total_s, self.count

    def fraction(self) -> float:
        """Return the fraction of time spent in garbage collection."""
        return self.total_s / max(time.monotonic() - self._began_process, 1e-9)


PAUSES: Final = GcPauses()


def _limit(which: int) -> float:
    soft = resource.getrlimit(which)[0]
    return _UNLIMITED if soft in (resource.RLIM_INFINITY, -1) else float(soft)


def _proc(name: str) -> str:
    """Return the text of a file in /proc; empty if it is absent or hidden (macOS, ProcSubset=pid, gVisor)."""
    try:
        with open(f"{PROC}/{name}", encoding="latin-1") as file:
            return file.read()
    except OSError:
        return ""


def _rows(name: str, label: str) -> list[list[str]]:
    """Return the words after the label, for each line of a file in /proc that starts with it."""
    return [words[1:] for words in map(str.split, _proc(name).splitlines()) if words[:1] == [label]]


def _status() -> dict[str, float]:
    """Return the numbers of /proc/self/status, in bytes where the kernel gives kB."""
    found: dict[str, float] = {}
    for line in _proc("self/status").splitlines():
        name, _, value = line.partition(":")
        words = value.split()
        if words and words[0].isdecimal():
            found[name] = float(words[0]) * (1024 if words[-1] == "kB" else 1)
    return found


def _proc_usage() -> dict[str, float]:
    """Return the families that come from /proc. As in Go's collector, what cannot be read is left out."""
    usage: dict[str, float] = {}
    # The second field is the command in parentheses, and may contain any character.
    fields = _proc("self/stat").rpartition(")")[2].split()
    with suppress(IndexError, ValueError):
        usage["go_threads"] = float(fields[17])
        usage["process_virtual_memory_bytes"] = float(fields[20])
        usage["process_resident_memory_bytes"] = float(fields[21]) * _PAGE
        usage["process_start_time_seconds"] = float(_rows("stat", "btime")[0][0]) + float(fields[19]) / _TICKS
    with suppress(KeyError, ValueError):
        # These count the whole network namespace.
        names, numbers = _rows("self/net/netstat", "IpExt:")
        octets = dict(zip(names, numbers, strict=True))
        usage["process_network_receive_bytes_total"] = float(octets["InOctets"])
        usage["process_network_transmit_bytes_total"] = float(octets["OutOctets"])
    with suppress(OSError):
        usage["process_open_fds"] = usage["os_fd_used"] = float(len(os.listdir(f"{PROC}/self/fd")))
    return usage


def running_tasks() -> set[asyncio.Task[object]]:
    """Return asyncio's tasks, or an empty set if no loop is running."""
    try:
        return asyncio.all_tasks()
    except RuntimeError:
        return set()


def memory_usage() -> dict[str, float]:
    """Return the go_memstats_* values, keyed without that prefix. The module docstring explains their meaning."""
    usage = dict.fromkeys(_NOT_IN_PYTHON, 0.0)
    status = _status()
    in_use, data, stack = status.get("RssAnon", 0.0), status.get("VmData", 0.0), status.get("VmStk", 0.0)
    usage["alloc_bytes"] = usage["heap_alloc_bytes"] = usage["heap_inuse_bytes"] = in_use
    usage["heap_sys_bytes"] = data
    usage["heap_idle_bytes"] = usage["heap_released_bytes"] = max(data - in_use, 0.0)
    usage["heap_objects"] = float(sys.getallocatedblocks())
    usage["stack_inuse_bytes"] = usage["stack_sys_bytes"] = stack
    usage["sys_bytes"] = data + stack
    usage["last_gc_time_seconds"] = PAUSES.last_time_s
    return usage


def process_usage() -> dict[str, float]:
    """Return the value of each family by its name."""
    usage = {
        "process_max_fds": _limit(resource.RLIMIT_NOFILE),
        "process_virtual_memory_max_bytes": _limit(resource.RLIMIT_AS),
    }
    usage["os_fd_limit"] = usage["process_max_fds"]
    times = os.times()
    usage["process_cpu_seconds_total"] = round(times.user + times.system, 2)
    usage.update({f"go_memstats_{name}": value for name, value in memory_usage().items()})
    usage["go_goroutines"] = float(len(running_tasks()))
    usage["go_sched_gomaxprocs_threads"] = 1
    usage["go_gc_gogc_percent"] = 100
    usage["go_gc_gomemlimit_bytes"] = float((1 << 63) - 1)
    usage.update(_proc_usage())
    usage["go_goroutines"] += usage.get("go_threads", 0.0)
    return usage


def go_memory_stats() -> dict[str, object]:
    """Return the memory statistics for /debug/vars, with the field names of Go's runtime.MemStats."""
    usage = memory_usage()
    stats: dict[str, object] = {
        "".join(part.capitalize() for part in name.removesuffix("_bytes").split("_")): int(value)
        for name, value in usage.items()
        if name not in ("last_gc_time_seconds", "next_gc_bytes")
        and not name.endswith("_total")
        and not name.startswith(("mspan", "mcache"))
    }
    for name in ("TotalAlloc", "Lookups", "Mallocs", "Frees", "MSpanInuse", "MSpanSys", "MCacheInuse", "MCacheSys"):
        stats[name] = 0
    stats["GCSys"] = stats.pop("GcSys")
    stats["NextGC"] = 0
    stats["LastGC"] = int(PAUSES.last_time_s * 1e9)
    stats["PauseTotalNs"] = int(PAUSES.total_s * 1e9)
    stats["PauseNs"] = [int(pause * 1e9) for pause in reversed(PAUSES.recent)]
    stats["PauseEnd"] = []
    stats["NumGC"] = PAUSES.count
    stats["NumForcedGC"] = 0
    stats["GCCPUFraction"] = PAUSES.fraction()
    stats["EnableGC"] = gc.isenabled()
    stats["DebugGC"] = bool(gc.get_debug())
    stats["BySize"] = []
    return stats


def descriptor_limit() -> int:
    """Return how many files the process may have open."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]
