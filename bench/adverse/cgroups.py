"""Limits of memory and CPU that the kernel enforces, in cgroups below the benchmark's own."""

import contextlib
import os
from collections.abc import Iterator, Mapping
from pathlib import Path

from bench.adverse.conditions import MIB, Condition, UnavailableError

CPU_PERIOD_US = 100_000  # the default of Kubernetes and Docker
EVICTION_PASSES = 5
NEGLIGIBLE_BYTES = 16 * MIB


def own_folder(controller: str, memberships: str, mounts: str) -> Path:
    """Return the folder of a process's cgroup, from its /proc/PID/cgroup and /proc/PID/mountinfo."""
    for _, controllers, own in (line.split(":", 2) for line in memberships.splitlines()):
        if controller not in controllers.split(","):
            continue
        for fields in map(str.split, mounts.splitlines()):
            root, mount_point, kind, options = fields[3], fields[4], fields[-3], fields[-1]
            if kind == "cgroup" and controller in options.split(",") and Path(own).is_relative_to(root):
                return mount_point / Path(own).relative_to(root)
    # In version 2, a cgroup that has processes, as the benchmark's own does, cannot give controllers to its children.
    raise UnavailableError(f"the {controller} controller of cgroup v1 is not mounted, and v2 is not supported")


class Cgroup:
    """A cgroup in one controller. `launcher` runs a command in it."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.launcher = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(folder / "cgroup.procs")]

    def evict(self) -> None:
        """Remove the pages that this cgroup is charged for from the page cache, even if other processes map them."""
        for _ in range(EVICTION_PASSES):
            (self.folder / "memory.force_empty").write_text("0")
            if (cached := self._statistic("memory.stat", "cache")) < NEGLIGIBLE_BYTES:
                return
        raise UnavailableError(f"cannot evict {cached} bytes from the page cache; is TMPDIR a tmpfs?")

    def limit_hits(self) -> int:
        """Return how often the limit has made the kernel reclaim memory or throttle."""
        if (failures := self.folder / "memory.failcnt").exists():
            return int(failures.read_text())
        return self._statistic("cpu.stat", "nr_throttled")

    def _statistic(self, file: str, name: str) -> int:
        return int(dict(map(str.split, (self.folder / file).read_text().splitlines()))[name])


def settings_of(condition: Condition) -> dict[str, dict[str, int]]:
    """Return the files to write, by controller."""
    settings = {}
    if condition.memory_mib:
        settings["memory"] = {"limit_in_bytes": condition.memory_mib * MIB, "swappiness": 0}
    if condition.cpus:
        settings["cpu"] = {"cfs_period_us": CPU_PERIOD_US, "cfs_quota_us": round(condition.cpus * CPU_PERIOD_US)}
    return settings


@contextlib.contextmanager
def cgroup(name: str, controller: str, settings: Mapping[str, int]) -> Iterator[Cgroup]:
    """Create a cgroup, and remove it at the end. Its processes must have exited by then."""
    parent = own_folder(controller, Path("/proc/self/cgroup").read_text(), Path("/proc/self/mountinfo").read_text())
    folder = parent / f"quorate-bench-{os.getpid()}-{name}"
    with contextlib.ExitStack() as cleanup:
        try:
            folder.mkdir()
            cleanup.callback(folder.rmdir)
            for file, value in settings.items():
                (folder / f"{controller}.{file}").write_text(str(value))
        except OSError as error:
            raise UnavailableError(f"cannot create a cgroup below {parent}: {error.strerror}") from None
        yield Cgroup(folder)
