"""The conditions, the cgroup lookup and the table of `python -m bench.adverse`."""

from pathlib import Path

import pytest

from bench.adverse.cgroups import own_folder
from bench.adverse.conditions import CONDITIONS, MIB, UnavailableError, select
from bench.adverse.table import losses, markdown, rate_noise
from bench.kubernetes.results import Results, Row

MOUNTS = """\
30 25 0:26 / /sys/fs/cgroup/unified rw shared:4 - cgroup2 cgroup2 rw
31 25 0:27 / /sys/fs/cgroup/cpuset rw shared:5 - cgroup cgroup rw,cpuset
32 25 0:28 / /sys/fs/cgroup/cpu,cpuacct rw shared:6 - cgroup cgroup rw,cpu,cpuacct
33 25 0:29 /docker/abc /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
"""
EFFECTIVE = {"fastest_write_ms": 201, "fsyncs_over_1s": 1, "limit_hits": 1, "read_mb": 1, "snapshots": 1, "behind": 0}


def make_row(**metrics: tuple[list[float], list[float]]) -> Row:
    """Return a row from each metric's values for Quorate and for etcd."""
    row = Row("healthy", "adverse", "Healthy")
    for side, server in enumerate(("Quorate", "etcd")):
        for values in zip(*(pair[side] for pair in metrics.values()), strict=True):
            row.add(server, dict(zip(metrics, values, strict=True)))
    return row


def lines_of(row: Row) -> list[str]:
    return markdown(Results(rows={row.name: row})).splitlines()[2:4]


def test_conditions_are_selected_by_name_or_part() -> None:
    assert select([]) == list(CONDITIONS)
    assert select(["snapshot"]) == ["snapshot"]
    assert select(["256m", "fsync"]) == ["fsync-10ms", "fsync-200ms", "memory-256m", "snapshot-256m"]
    with pytest.raises(ValueError, match="unknown condition 'fs'"):
        select(["fs"])


@pytest.mark.parametrize(
    ("name", "change"),
    [
        ("fsync-200ms", {"fastest_write_ms": 199}),
        ("latency-50ms", {"fastest_write_ms": 26}),
        ("pause-all", {"fsyncs_over_1s": 0}),
        ("memory-256m", {"limit_hits": 0}),
        ("memory-256m", {"read_mb": 0}),
        ("cpu-quarter", {"limit_hits": 0}),
        ("snapshot", {"snapshots": 0}),
    ],
)
def test_condition_without_effect_is_detected(name: str, change: dict[str, float]) -> None:
    assert not CONDITIONS[name].missing_effect(EFFECTIVE, 400 * MIB)
    assert CONDITIONS[name].missing_effect(EFFECTIVE | change, 400 * MIB)


def test_database_must_exceed_the_memory_limit() -> None:
    assert "fits" in CONDITIONS["memory-1g"].missing_effect(EFFECTIVE, 400 * MIB)


def test_own_cgroup_is_found_below_the_root_of_its_mount() -> None:
    memberships = "4:memory:/docker/abc/job\n3:cpuset:/other\n2:cpu,cpuacct:/user\n0::/\n"
    assert own_folder("memory", memberships, MOUNTS) == Path("/sys/fs/cgroup/memory/job")
    assert own_folder("cpu", memberships, MOUNTS) == Path("/sys/fs/cgroup/cpu,cpuacct/user")


@pytest.mark.parametrize("memberships", ["0::/user.slice\n", "4:memory:/outside\n"])
def test_no_other_cgroup_is_used_if_the_own_one_is_not_mounted(memberships: str) -> None:
    with pytest.raises(UnavailableError, match="memory controller"):
        own_folder("memory", memberships, MOUNTS)


@pytest.mark.parametrize(
    ("metric", "quorate", "etcd", "expected"),
    [
        ("failed", [0, 9, 9], [0, 0, 9], []),
        ("failed", [0, 10, 10], [0, 0, 9], ["failed requests"]),
        ("elections", [1, 1, 1], [0, 0, 0], ["elections"]),
        ("snapshots", [5], [1], ["snapshots"]),
        ("rate", [91, 91, 91], [100, 200, 200], []),
        ("rate", [89, 89, 300], [100, 200, 200], ["rate"]),
        ("killed", [0, 0, 1], [0, 0, 0], ["killed"]),
        ("killed", [0, 0, 3], [1, 0, 0], []),
        ("behind", [1, 0, 0], [0, 0, 0], ["catching up"]),
    ],
)
def test_loss_must_exceed_the_noise(metric: str, quorate: list[float], etcd: list[float], expected: list[str]) -> None:
    assert losses(make_row(**{metric: (quorate, etcd)}), "Quorate", noise=0.1) == expected


def test_noise_of_the_rate_comes_from_the_healthy_row() -> None:
    assert rate_noise(Results()) == 0.05
    assert rate_noise(Results(rows={"healthy": make_row(rate=([99, 100, 101], [80, 100, 120]))})) == 0.2


def test_table_shows_medians_ranges_and_losses() -> None:
    row = make_row(failed=([0, 7, 1234], [0, 0, 0]), behind=([1, 1, 1], [0, 0, 0]), snapshots=([5, 5, 5], [1, 1, 1]))
    quorate, etcd = lines_of(row)
    assert quorate.startswith("| Healthy | Quorate | 7 (0-1,234) | - |")
    assert "**Loses**: failed requests, snapshots, catching up. Snapshots: 5. Did not catch up in 3 of 3" in quorate
    assert etcd.startswith("|  | etcd | 0 | - |")
    assert "Loses" not in etcd


def test_table_reports_runs_without_a_result() -> None:
    row = Row("healthy", "adverse", "Healthy", {"Quorate": [{"skipped": "no cgroup"}] * 2, "etcd": [{"error": "a\nb"}]})
    quorate, etcd = lines_of(row)
    assert quorate.endswith("| - | **Skipped**: no cgroup |")
    assert etcd.endswith("| - | **Error**: a |")
