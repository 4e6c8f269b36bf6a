"""Formats results for the terminal and as Markdown."""

from collections.abc import Iterable, Iterator, Sequence

from bench.kubernetes.results import LABELS, METRICS, SERVERS, Results, Row, format_number, format_spread

NAME_WIDTH, SERVER_WIDTH = 21, 7
WIDTHS = (27, 22, 21, 22)  # 120 columns in all


def _line(name: str, server: str, cells: Iterable[str]) -> str:
    columns = "".join(f" {cell}".rjust(width) for cell, width in zip(cells, WIDTHS, strict=False))
    return f"{name:{NAME_WIDTH}}{server:{SERVER_WIDTH}}{columns}"


def terminal_header(kind: str) -> str:
    return _line("", "", (LABELS[metric] for metric in METRICS[kind]))


def terminal_row(row: Row) -> str:
    """Return a line for each server, and one for the ratios."""
    metrics = METRICS[row.kind]
    if row.kind == "floor":
        return _line(row.name, "", (format_spread(row.spread("floor", metric)) for metric in metrics))
    lines = [
        _line(name, label, (format_spread(row.spread(server, metric)) for metric in metrics))
        for name, (server, label) in zip((row.name, ""), SERVERS.items(), strict=True)
    ]
    return "\n".join([*lines, _line("", "ratio", (format_spread(row.ratio(metric), True) for metric in metrics))])


class Terminal:
    """Prints rows as they arrive, with a header whenever the columns change."""

    def __init__(self) -> None:
        self.kind = ""

    def show(self, row: Row) -> None:
        """Print one row."""
        if row.kind != self.kind:
            self.kind = row.kind
            print(f"\n{terminal_header(row.kind)}")
        print(terminal_row(row), flush=True)


def _table(heading: str, metrics: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    header = [heading, *(LABELS[metric] for metric in metrics)]
    lines = [f"| {' | '.join(cells)} |" for cells in (header, *rows)]
    return "\n".join([lines[0], "|---|" + "--:|" * len(metrics), *lines[1:]])


def _medians(row: Row, metric: str) -> str:
    spreads = (row.spread(server, metric) for server in SERVERS)
    return " / ".join(format_number(spread.median) if spread else "-" for spread in spreads)


def _markdown_tables(kind: str, rows: Sequence[Row]) -> Iterator[str]:
    metrics = METRICS[kind]
    if kind == "floor":
        cells = ([row.title, *(format_spread(row.spread("floor", metric)) for metric in metrics)] for row in rows)
        yield _table("Floor", metrics, cells)
        return
    compared = [metric for metric in metrics if any(row.ratio(metric) for row in rows)]
    ratios = ([row.title, *(format_spread(row.ratio(metric), True) for metric in compared)] for row in rows)
    yield _table(f"{kind.capitalize()}: ratio", compared, ratios)
    medians = ([row.title, *(_medians(row, metric) for metric in metrics)] for row in rows)
    yield _table(f"{kind.capitalize()}: Quorate / etcd", metrics, medians)


def _losses(results: Results) -> Iterator[str]:
    for row in results.rows.values():
        ratios = ((metric, row.ratio(metric)) for metric in METRICS[row.kind])
        lost = [f"{LABELS[metric]} {ratio.median:.2f}" for metric, ratio in ratios if ratio and ratio.median < 0.995]
        if lost:
            yield f"| {row.title} | {', '.join(lost)} |"


def summary(results: Results) -> str:
    """Return the load and delay tables of bench/results.md. Raises ValueError if there is no load row."""
    rows = results.of_kind("load")
    if not rows:
        raise ValueError("the results have no throughput row")
    rounds = " or ".join(map(str, sorted({len(row.values("quorate", "rate")) for row in rows})))
    machine = f", on {results.about['cores']} cores of {results.about['cpu']}" if "cpu" in results.about else ""
    servers = ["Quorate on {python}, and {etcd}.".format_map(results.about)] if "python" in results.about else []
    lines = ["| Load | per second | ratio (range) | CPU ratio | p99 ms | resident MB |", "|---|--:|--:|--:|--:|--:|"]
    for row in rows:
        rate, p99, memory = (_medians(row, metric) for metric in ("rate", "p99_ms", "rss_mb"))
        cpu = f"{ratio.median:.2f}" if (ratio := row.ratio("cpu_us")) else "-"
        lines.append(f"| {row.title} | {rate} | {format_spread(row.ratio('rate'), True)} | {cpu} | {p99} | {memory} |")
    if delays := results.of_kind("delay"):
        for table in _markdown_tables("delay", delays):
            lines += ["", table]
    return "\n".join([f"Medians of {rounds} rounds{machine}.", *servers, "", *lines])


def markdown(results: Results) -> str:
    """Return the ratios and the medians of each kind of row, and then where etcd is better."""
    tables = [table for kind in METRICS if (rows := results.of_kind(kind)) for table in _markdown_tables(kind, rows)]
    if cores := [(row.title, spread) for row in results.of_kind("load") if (spread := row.break_even_cores())]:
        lines = (f"| {title} | {format_spread(spread)} |" for title, spread in cores)
        tables.append("\n".join(["| Load | Cores above which etcd overtakes (calculated) |", "|---|--:|", *lines]))
    if losses := list(_losses(results)):
        tables.append("\n".join(["| Where etcd wins | Ratio |", "|---|---|", *losses]))
    return "\n\n".join(tables)
