"""Prints each server's rows as they are measured, and then the figures of both side by side."""

from collections.abc import Iterable, Iterator, Mapping

from bench.cluster.rates import BACKUP, BEFORE_KILL, COMPACTION, QUIET, VERIFICATION, WHOLE_RUN
from bench.kubernetes.results import SERVERS, Sample, format_number

NAME_WIDTH, GOAL_WIDTH = 28, 48
TOTAL = "total"

# The heading of each metric's column.
PHASES = {
    "seconds": "seconds",
    "requests": "requests",
    "failed": "failed",
    "cpu_s": "CPU s",
    "api_cpu_s": "API CPU s",
    "anon_mb": "anon MB",
    "database_mb": "database MB",
}
_LATENCIES = {"failed": "failed", "write_p50_ms": "write p50", "write_p99_ms": "write p99", "event_p99_ms": "event p99"}
WINDOWS = {
    "seconds": "seconds",
    "requests": "requests",
    **_LATENCIES,
    "write_max_ms": "write max",
    "late_p99_ms": "timer p99",
}
MULTIPLES = {"rate": "requests/s", **_LATENCIES, "cores": "cores", "loop": "loop", "machine": "machine"}

# The row and the metric of each line of a comparison.
PHASE_GOALS = {
    "Requests": (TOTAL, "requests"),
    "Failed requests": (TOTAL, "failed"),
    "CPU time of all members and agents, s": (TOTAL, "cpu_s"),
    "Anonymous memory of a member, MB": (TOTAL, "anon_mb"),
}
RATE_GOALS = {
    "Requests per second": (WHOLE_RUN, "rate"),
    "Failed requests": (WHOLE_RUN, "failed"),
    "CPU of all members and agents, cores": (WHOLE_RUN, "cores"),
    "Anonymous memory of a member, MB": (WHOLE_RUN, "anon_mb"),
    "The same with its agent and test restore, MB": (WHOLE_RUN, "anon_with_agent_mb"),
    "Peak size of the database, MB": (WHOLE_RUN, "database_mb"),
    "Busiest event loop, cores": (WHOLE_RUN, "loop"),
    "Busiest event loop in 10 s, cores": (WHOLE_RUN, "loop_peak"),
    **{
        f"p99 of {what} {when}, ms": (row, f"{kind}_p99_ms")
        for row, when in (
            (BEFORE_KILL, BEFORE_KILL),
            (QUIET, "in quiet times"),
            (COMPACTION, "during a compaction"),
            (VERIFICATION, "during a verification"),
            ("cache fill", "during a cache fill"),
            (BACKUP, "during a backup"),
        )
        for kind, what in (("write", "a write"), ("event", "an event"))
    },
}

Rows = Iterable[tuple[str, Sample]]
Results = Mapping[str, Mapping[str, Sample]]  # by server and row


def _line(name: str, width: int, cells: Iterable[str]) -> None:
    print(f"{name:{width}}" + "".join(f" {cell:>10}" for cell in cells), flush=True)


def _cell(value: float | None) -> str:
    return "-" if value is None else f"{value:,}" if isinstance(value, int) else format_number(value)


def show(columns: Mapping[str, str], rows: Rows) -> dict[str, Sample]:
    """Print the rows, with the errors of the first one that has any, and return them by name."""
    _line("", NAME_WIDTH, columns.values())
    shown: dict[str, Sample] = {}
    for name, figures in rows:
        shown[name] = figures
        _line(name, NAME_WIDTH, (_cell(figures.get(metric)) for metric in columns))
    for text, count in next((each["errors"] for each in shown.values() if each.get("errors")), {}).items():
        print(f"  failed {count} times: {text}")
    return shown


def with_total(phases: Rows) -> Iterator[tuple[str, Sample]]:
    """Add a row with the sums of the phases, and the peaks of their sizes."""
    samples = []
    for name, figures in phases:
        samples.append(figures)
        yield name, figures
    yield TOTAL, {metric: (max if "_mb" in metric else sum)(each[metric] for each in samples) for metric in PHASES}


def compare(lines: Mapping[str, tuple[str, str]], results: Results) -> None:
    """Print both servers' figures, and Quorate's as a share of etcd's."""
    print()
    _line("", GOAL_WIDTH, [*SERVERS.values(), "share"])
    for label, (row, metric) in lines.items():
        quorate, etcd = (results.get(server, {}).get(row, {}).get(metric) for server in SERVERS)
        share = f"{quorate / etcd:.2f}" if quorate is not None and etcd else "-"
        _line(label, GOAL_WIDTH, [_cell(quorate), _cell(etcd), share])
