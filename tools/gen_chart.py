"""Write the headline figures of bench/results.md into the home page's chart, the README and the manual."""

import re
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path

from generated import filled, split, update

from bench.kubernetes.plot import STYLE

ROOT = Path(__file__).resolve().parent.parent
LABELS = {
    "3 members, update, 64 in flight": "Updates, 64 in flight",
    "3 members via follower, update, 64 in flight": "Updates via a follower, 64 in flight",
    "3 members, mixed, 64 in flight": "Mixed requests, 64 in flight",
    "3 members via follower, mixed, 64 in flight": "Mixed requests via a follower, 64 in flight",
    "3 members, update, 1 in flight": "Updates, one in flight",
    "3 members, get, 1 in flight": "Linearizable gets, one in flight",
}
CHART_ROWS = ("3 members, update, 64 in flight", "3 members, mixed, 64 in flight", "3 members, get, 1 in flight")
LEADER_CHANGES = ("Rolling restart with SIGTERM", "The leader is killed", "The leader hangs")
CPU, MEMORY = "CPU of all members and agents, cores", "Anonymous memory of a member, MB"
WRITES = "p99 of a write before the kill, ms"
SIZING_ROWS = (
    *(CPU, "Busiest event loop, cores", MEMORY, WRITES),
    *(f"p99 of a write during a {work}, ms" for work in ("compaction", "backup")),
)
TEXT_WIDTH = 120
WIDTH, LEFT, LONGEST_BAR, TOP, ROW_HEIGHT = 440, 76, 300, 76, 66  # narrow enough for a phone


def cells(table: str, row: str) -> list[str]:
    """Return the cells that follow a row's title."""
    found = re.search(rf"^\| {re.escape(row)} \| (.*) \|$", table, re.MULTILINE)
    if not found:
        raise SystemExit(f'a table of bench/results.md lacks the row "{row}"; measure it as bench/README.md describes')
    return found[1].split(" | ")


def rates(table: str, row: str) -> list[int]:
    """Return Quorate's and etcd's requests per second."""
    return [round(float(rate.replace(",", ""))) for rate in cells(table, row)[0].split(" / ")]


def factors(table: str, rows: Iterable[str]) -> str:
    """Return the range of Quorate's rate divided by etcd's, so that a reader can check it against the rates."""
    values = [quorate / etcd for quorate, etcd in (rates(table, row) for row in rows)]
    low, high = f"{min(values):.1f}", f"{max(values):.1f}"
    return low if low == high else f"{low} to {high}"


def cores(table: str) -> int:
    (count,) = re.findall(r"^Medians of .* rounds, on (\d+) cores", table, re.MULTILINE)
    return int(count)


def headline(table: str) -> list[str]:
    cpu, memory = (float(quorate) / float(etcd) for quorate, etcd in (cells(table, row) for row in (CPU, MEMORY)))
    quorate_ms, etcd_ms = cells(table, WRITES)
    backup_ms, _ = cells(table, "p99 of a write during a backup, ms")
    quorate_times, etcd_times = cells(table, "Highest multiple of the real rates")
    return textwrap.wrap(
        "At the request rates of Kubernetes' largest supported cluster, with 5,000 nodes and 150,000 pods, the p99 of "
        f"a write is {quorate_ms} ms, and {backup_ms} ms during a backup. That of a tuned etcd 3.7.4 is {etcd_ms} ms. "
        f"Quorate carries {quorate_times} times these rates, and etcd {etcd_times} times. With continuous backup, "
        f"Quorate needs {cpu:.0%} of the CPU time and {memory:.0%} of the anonymous memory of etcd without.",
        TEXT_WIDTH,
    )


def sizing(table: str) -> Iterator[str]:
    yield from (
        "| At 5,000 nodes and 150,000 pods | Quorate, with backups | etcd, with one snapshot |",
        "|---|--:|--:|",
    )
    for row in SIZING_ROWS:
        yield f"| {row.replace(' before the kill', '')} | {' | '.join(cells(table, row))} |"


def throughput(table: str) -> Iterator[str]:
    many, one = (factors(table, (row for row in LABELS if f", {count} in flight" in row)) for count in (64, 1))
    yield from textwrap.wrap(
        f"On the Kubernetes requests below, Quorate has {many} times the throughput of a tuned etcd 3.7.4 with 64 "
        f"concurrent requests, and {one} times with one request at a time. Three members and their clients share "
        f"{cores(table)} cores, and backups are off.",
        TEXT_WIDTH,
    )
    yield from ("", "| Requests per second | Quorate | etcd | p99 ms, Quorate / etcd |", "|---|--:|--:|--:|")
    for row, label in LABELS.items():
        quorate, etcd = rates(table, row)
        yield f"| {label} | {quorate:,} | {etcd:,} | {cells(table, row)[3]} |"


def backups(table: str) -> list[str]:
    many, one = (factors(table, [f"3 members via follower, update, {count} in flight"]) for count in (64, 1))
    return textwrap.wrap(
        f"With continuous backup, updates via a follower reach {many} times the throughput of an etcd without backups "
        f"with 64 in flight, and {one} times with one.",
        TEXT_WIDTH,
    )


def leader_changes(results: str) -> Iterator[str]:
    yield from ("| Failed requests of 32 workers, and the longest wait | Quorate | etcd |", "|---|--:|--:|")
    for row in LEADER_CHANGES:
        quorate, _, etcd = (cell.replace(", ", " failed, ") for cell in cells(results, row))
        yield f"| {row} | {quorate} | {etcd} |"


def chart(table: str) -> Iterator[str]:
    rows = {LABELS[row]: rates(table, row) for row in CHART_ROWS}
    scale = LONGEST_BAR / max(map(max, rows.values()))
    height = TOP + ROW_HEIGHT * len(rows) - 10
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">'
    yield f"<style>{STYLE}</style>"
    yield '<rect width="100%" height="100%" rx="6" class="page grid"/>'
    yield '<text x="16" y="28" class="bold title">Requests per second</text>'
    yield f'<text x="16" y="48" class="note">Kubernetes\' workload, 3 members on {cores(table)} shared cores</text>'
    for number, (label, pair) in enumerate(rows.items()):
        y = TOP + number * ROW_HEIGHT
        yield f'<text x="16" y="{y}" class="bold">{label}</text>'
        for (name, color), rate in zip((("Quorate", "rate"), ("etcd", "note")), pair, strict=True):
            y, length = y + 19, round(rate * scale)
            yield f'<text x="16" y="{y}">{name}</text>'
            yield f'<rect x="{LEFT}" y="{y - 12}" width="{length}" height="15" fill="currentColor" class="{color}"/>'
            yield f'<text x="{LEFT + length + 6}" y="{y}">{rate:,}</text>'
    yield "</svg>\n"


def main() -> None:
    results = (ROOT / "bench/results.md").read_text(encoding="utf-8")
    plain, with_backups, cluster = (split(results, name)[1] for name in ("kubernetes", "kubernetes-backups", "cluster"))
    shared = {"leader-changes": list(leader_changes(results))}
    details = {"throughput": list(throughput(plain)), "backups": backups(with_backups)}
    readme, page, guide = ROOT / "README.md", ROOT / "docs/concepts/performance.md", ROOT / "docs/deploy/sizing.md"
    update(
        {
            ROOT / "docs/pictures/throughput.svg": "\n".join(chart(plain)),
            readme: filled(readme, {**shared, "headline": headline(cluster)}, "\n"),
            guide: filled(guide, {"cluster": sizing(cluster)}, "\n"),
            page: filled(page, {**shared, **details}, "\n"),
        }
    )


if __name__ == "__main__":
    main()
