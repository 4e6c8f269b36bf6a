"""The CPU quota of a member's cgroup, from imitations of /proc and /sys."""

from pathlib import Path

import pytest

from quorate.runtime.startup.cgroup import cpu_limits, cpu_quota

V2 = ("cgroup2 cgroup2 rw", "0::/a")
V1 = ("cgroup cgroup rw,cpu,cpuacct", "2:cpu,cpuacct:/a")


def imitate(version: tuple[str, str], files: dict[str, str], tmp_path: Path) -> None:
    kind, group = version
    (tmp_path / "cgroup").write_text(f"{group}\n")
    (tmp_path / "mountinfo").write_text(f"2 1 0:2 / {tmp_path} rw shared:1 - {kind}\n")
    (tmp_path / "a").mkdir()
    for name, value in files.items():
        (tmp_path / name).write_text(f"{value}\n")


@pytest.mark.parametrize(
    ("version", "files", "expected"),
    [
        (V2, {"a/cpu.max": "25000 100000"}, 0.25),
        (V2, {"a/cpu.max": "max 100000"}, 0),
        (V2, {"a/cpu.max": "200000 100000", "cpu.max": "25000 50000"}, 0.5),
        (V2, {"a/cpu.max": "1 0"}, 0),
        (V2, {}, 0),
        (V1, {"a/cpu.cfs_quota_us": "25000", "a/cpu.cfs_period_us": "100000"}, 0.25),
        (V1, {"a/cpu.cfs_quota_us": "-1", "a/cpu.cfs_period_us": "100000"}, 0),
    ],
)
def test_lowest_cpu_quota_counts(
    version: tuple[str, str], files: dict[str, str], expected: float, tmp_path: Path
) -> None:
    imitate(version, files, tmp_path)
    assert cpu_quota(tmp_path) == expected


@pytest.mark.parametrize(
    ("version", "files", "used_ns"),
    [
        (V2, {"cpu.max": "1 2", "cpu.stat": "usage_usec 7\nuser_usec 5", "a/cpu.stat": "usage_usec 3"}, 7000),
        (V1, {"cpu.cfs_quota_us": "1", "cpu.cfs_period_us": "2", "cpu.stat": "nr_periods 1", "cpuacct.usage": "7"}, 7),
        (V1, {"cpu.cfs_quota_us": "1", "cpu.cfs_period_us": "2"}, 0),
    ],
)
def test_cpu_time_is_that_of_the_cgroup_with_the_quota(
    version: tuple[str, str], files: dict[str, str], used_ns: int, tmp_path: Path
) -> None:
    imitate(version, files, tmp_path)
    assert cpu_limits(tmp_path) == {str(tmp_path): (0.5, used_ns)}
