"""Lay out the screen of `quorate top`: turn recorded samples into lines that fit a terminal of any size."""

import math
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from quorate.cli.framework.terminal import BOLD, CYAN, DIM, GREEN, PLAIN, RED, YELLOW, clean
from quorate.cli.quorate.top.screen import Line, Span, cut, width
from quorate.ops.doctor.thresholds import COMMIT_S, LAG_ENTRIES, QUOTA_ERROR, QUOTA_WARNING, SYNC_S
from quorate.ops.keys.writes import Written
from quorate.ops.probe.quorum import QUORUM_ADVICE
from quorate.ops.probe.recorder import Election, Moment
from quorate.ops.probe.sampler import Reading

GAP = 2
NARROW_COLUMNS = 100  # on a narrower terminal, the member table has gaps of one cell
NAME_CELLS = (6, 24)
LABEL_CELLS = 18
CHART_ROWS = 4
BLOCKS, ASCII_BLOCKS = " ▁▂▃▄▅▆▇█", " .:-=+*%#"
_QUORUM_ADVICE = QUORUM_ADVICE.replace(". ", ".\n").splitlines()  # one sentence per line fits 80 columns


# -- Compact numbers


def short_count(number: float | None) -> str:
    """Format a number in at most four characters: 0.4, 12, 1.2k, 83M. None is "-"."""
    if number is None:
        return "-"
    unit = ""
    for larger in "kMGTP":
        if number < 999.5:
            break
        number, unit = number / 1000, larger
    return f"{number:.1f}{unit}" if 0 < number < 9.95 and not float(number).is_integer() else f"{number:.0f}{unit}"


def short_time(seconds: float | None) -> str:
    """Format a duration in at most five characters: 0.4ms, 59ms, 1.2s. None is "-"."""
    if seconds is None:
        return "-"
    return f"{short_count(seconds * 1000)}ms" if seconds < 0.9995 else f"{short_count(seconds)}s"


# -- Members


class Column(NamedTuple):
    """A column of the member table. On a narrow terminal, columns with a higher rank are dropped first."""

    title: str
    rank: int
    cell: Callable[[Moment, Reading], Span]
    left: bool = False  # the alignment


def _limit(value: float | None, text: str, warning: float, error: float = math.inf) -> Span:
    """Color a value that has reached a threshold."""
    if value is None or value < warning:
        return text, PLAIN
    return text, RED if value >= error else YELLOW


def _role(moment: Moment, member: Reading) -> Span:
    if member.learner:
        return "learner", PLAIN
    return ("leader", GREEN) if member == moment.leader else ("follower", PLAIN)


def _server(_: Moment, member: Reading) -> Span:
    """Quorate's status has etcd's version, so only the member's own metrics tell the two apart."""
    if member.proxy or member.quorate_version is None:
        return "-", PLAIN
    return "Quorate" if member.quorate_version else "etcd", PLAIN


def _version(_: Moment, member: Reading) -> Span:
    return member.version if member.proxy else member.quorate_version or member.version, PLAIN


def _full(_: Moment, member: Reading) -> Span:
    share = member.size / member.quota if member.quota else None
    return _limit(share, "-" if share is None else f"{share:.0%}", QUOTA_WARNING, QUOTA_ERROR)


COLUMNS = (
    Column("ROLE", 0, _role, left=True),
    Column("SERVER", 2, _server, left=True),
    Column("VERSION", 7, _version, left=True),
    Column("LAG", 1, lambda moment, each: _limit(moment.lag(each), short_count(moment.lag(each)), LAG_ENTRIES)),
    Column("REQ/S", 1, lambda _, each: (short_count(each.requests_s), PLAIN)),
    Column("P50", 8, lambda _, each: (short_time(each.request_p50_s), PLAIN)),
    Column("P99", 1, lambda _, each: (short_time(each.request_p99_s), PLAIN)),
    Column("FSYNC", 1, lambda _, each: _limit(each.sync_p99_s, short_time(each.sync_p99_s), SYNC_S)),
    Column("COMMIT", 1, lambda _, each: _limit(each.commit_p99_s, short_time(each.commit_p99_s), COMMIT_S)),
    Column("SIZE", 1, lambda _, each: (short_count(each.size), PLAIN)),
    Column("USED", 3, lambda _, each: (short_count(each.in_use), PLAIN)),
    Column("QUOTA", 1, _full),
    Column("MEM", 2, lambda _, each: (short_count(each.memory), PLAIN)),
    Column("CPU", 5, lambda _, each: ("-" if each.cores is None else f"{each.cores:.0%}", PLAIN)),
    Column("WATCH", 2, lambda _, each: (short_count(each.watchers), PLAIN)),
    Column("READ", 6, lambda _, each: (short_time(each.read_s), PLAIN)),
    Column("ENDPOINT", 9, lambda _, each: (each.endpoint.rpartition("//")[2], PLAIN), left=True),
)


def names(moment: Moment) -> list[str]:
    """Return the members' display names, without the domain if they stay unique."""
    whole = [clean(each.name or each.endpoint or f"{each.id:x}") for each in moment.members]
    hosts = [each.partition(".")[0] if not each[:1].isdigit() else each for each in whole]
    return hosts if len(set(hosts)) == len(hosts) else whole


def members(moment: Moment, columns: int) -> list[Line]:
    """Return the member table: a header and one line per member."""
    called = names(moment)
    first = min(max(width(each) for each in ["MEMBER", *called]), NAME_CELLS[1])
    gap = 1 if columns < NARROW_COLUMNS else GAP
    chosen = list(COLUMNS)
    cells = {each.title: [each.cell(moment, member) for member in moment.members] for each in chosen}
    shown = [number for number, member in enumerate(moment.members) if not member.error]
    widths = {
        title: max(width(text) for text in [title, *[spans[number][0] for number in shown]])
        for title, spans in cells.items()
    }
    while (missing := first + sum(widths[each.title] + gap for each in chosen) - columns) > 0:
        highest = max(each.rank for each in chosen)
        spare = first - NAME_CELLS[0]
        if highest <= 2 and spare > 0:
            first -= min(missing, spare)
        elif highest > 0:
            chosen.remove([each for each in chosen if each.rank == highest][-1])
        else:
            break
    if len({cut(each, first) for each in called}) < len(called):  # the names differ only at their ends
        called = [cut(each[::-1], first)[::-1] for each in called]

    def row(name: Span, spans: list[Span]) -> Line:
        line = [_aligned(name, first, left=True)]
        for column, span in zip(chosen, spans, strict=True):
            line += [(" " * gap, PLAIN), _aligned(span, widths[column.title], column.left)]
        return line

    lines = [row(("MEMBER", DIM), [(each.title, DIM) for each in chosen])]
    for number, member in enumerate(moment.members):
        if member.loading:
            lines.append([_aligned((called[number], BOLD), first, left=True), ("  connecting", DIM)])
        elif member.error:
            why = ("  down  ", RED) if member.down else ("  not reachable from here  ", YELLOW)
            lines.append([_aligned((called[number], BOLD), first, left=True), why, (member.error, PLAIN)])
        else:
            lines.append(row((called[number], BOLD), [cells[each.title][number] for each in chosen]))
    return lines


def _aligned(span: Span, cells: int, left: bool = False) -> Span:
    text = cut(span[0], cells)
    space = " " * (cells - width(text))
    return (text + space if left else space + text), span[1]


# -- The cluster as a whole


def head(moment: Moment, before: Moment | None) -> list[Line]:
    """Return two summary lines about the cluster, and a third if members report alarms or errors."""
    answering = [each for each in moment.members if not each.error]
    count = f"{len(moment.members)} member{'s' * (len(moment.members) != 1)}"
    state: list[Span] = [(count, BOLD)]
    if not answering and moment.loading:
        return [[("connecting to the cluster", DIM)], []]
    if not answering:
        return [[*state, ("  no member responds", RED)], []]
    if moment.quorum_lost:
        return [[(moment.quorum_lost, RED), ("  all writes fail", RED)], *[[(each, PLAIN)] for each in _QUORUM_ADVICE]]
    leader = clean(moment.leader_name)
    state += [("  leader ", DIM), (leader, PLAIN)] if leader else [("  no leader", RED)]
    state += [("  term ", DIM), (str(moment.term), PLAIN)]
    if moment.loading and (moment.margin is None or moment.margin >= 0):
        state.append(("  connecting", DIM))
    elif moment.margin is None:
        is_proxy = any(each.proxy for each in answering)
        reason = "no member list (gRPC proxy)" if is_proxy else "only learners respond"
        state.append((f"  {reason}", YELLOW))
    elif moment.margin < 0:
        state.append(("  no quorum: all writes fail", RED))
    elif len(answering) < len(moment.members) and moment.margin == 0:
        state.append(("  one more failure will lose quorum", YELLOW))
    elif len(moment.voters) > 1:
        state += [("  failures tolerated ", DIM), (str(moment.margin), PLAIN)]
    revision = max(each.revision for each in answering)
    numbers: list[Span] = [("revision ", DIM), (str(revision), PLAIN)]
    if before is not None and any(each.revision for each in before.members):
        written = revision - max(each.revision for each in before.members)
        numbers += [("  writes/s ", DIM), (short_count(max(written, 0) / (moment.at - before.at)), PLAIN)]
    asked = [each.requests_s for each in answering if each.requests_s is not None]
    if asked:
        numbers += [("  requests/s ", DIM), (short_count(sum(asked)), PLAIN)]
    alarms = sorted({clean(alarm).strip() for each in answering for alarm in each.alarms})
    return [state, numbers, *([[("; ".join(alarms) + "  (run `quorate doctor`)", RED)]] if alarms else [])]


# -- Lists


class Slow(NamedTuple):
    """A long event-loop step, as a Quorate member reports it."""

    took_s: float
    at: datetime
    member: str
    what: str


def prefixes(busiest: Sequence[Written]) -> list[Line]:
    """Return the table of the prefixes with the most writes."""
    if not busiest:
        return [[("no recent writes", DIM)]]
    rows = [("PUTS/S", "DELETES/S", "BYTES/S", "PREFIX")]
    for each in busiest:
        name = each.name.decode(errors="backslashreplace")
        rows.append((short_count(each.puts), short_count(each.deletes), short_count(each.size), name))
    return table(rows, ">>><")


def calls(moment: Moment) -> list[Line]:
    """Return the table of gRPC methods, summed over all members, busiest first."""
    found: dict[str, tuple[float, float]] = {}
    for member in moment.members:
        for each in member.calls:
            received, sent = found.get(each.method, (0.0, 0.0))
            found[each.method] = received + each.received_s, sent + each.sent_s
    if not found:
        return [[("no client requests", DIM)]]
    busiest = sorted(found.items(), key=lambda item: (-sum(item[1]), item[0]))
    rows = [(name, short_count(received), short_count(sent)) for name, (received, sent) in busiest]
    return table([("METHOD", "RECEIVED/S", "SENT/S"), *rows], "<>>")


def slow(found: Sequence[Slow], moment: Moment) -> list[Line]:
    """Return the longest event-loop steps. If no member reports them, return the counts of slow requests."""
    if found:
        rows = [(each.member, short_time(each.took_s), f"{each.at:%H:%M:%S}", each.what) for each in found]
        return table([("MEMBER", "TOOK", "AT", "WORK THAT DELAYED OTHER REQUESTS"), *rows], "<><<")
    counts = [(each.name, "-" if each.slow is None else str(each.slow)) for each in moment.members if not each.error]
    why: Line = [("Slow requests since each member started (details are in the server log):", DIM)]
    return [why, *table([("MEMBER", "SLOW"), *counts], "<>")]


def elections(found: Sequence[Election]) -> list[Line]:
    """Return the table of elections seen since top started, newest first."""
    if not found:
        return [[("no elections since top started", DIM)]]
    rows = [(time.strftime("%H:%M:%S", time.localtime(each.at)), str(each.term), each.leader) for each in found]
    return table([("SEEN", "TERM", "LEADER"), *rows[::-1]], "<><")


# -- Graphs


@dataclass(frozen=True)
class Graph:
    """One number over time."""

    title: str
    values: Sequence[float | None]
    show: Callable[[float | None], str]


def graphs(moments: Sequence[Moment]) -> list[Graph]:
    """Return the graphs: requests summed over all members, and the maximum over all members for the rest."""

    def over(name: str, add: Callable[[list[float]], float]) -> list[float | None]:
        found = [[getattr(each, name) for each in moment.members if not each.error] for moment in moments]
        reported = [[value for value in values if value is not None] for values in found]
        return [add(values) if values else None for values in reported]

    return [
        Graph("requests/s", over("requests_s", sum), short_count),
        Graph("request p99", over("request_p99_s", max), short_time),
        Graph("fsync p99", over("sync_p99_s", max), short_time),
        Graph("database", over("size", max), short_count),
    ]


def drawn(graph: Graph, columns: int, rows: int, blocks: str = BLOCKS) -> list[Line]:
    """Draw a graph with the newest value on the right. The label has its title, latest value and maximum."""
    values = list(graph.values)[-(columns - LABEL_CELLS) :]
    highest = max([value for value in values if value is not None], default=0.0)
    eighths = [0 if not value or not highest else max(round(value / highest * rows * 8), 1) for value in values]
    latest = graph.show(values[-1] if values else None)
    labels: list[Line] = [[(f"{graph.title:11} ", DIM), (f"{latest:>5} ", BOLD)]]
    if rows > 1:
        labels.append([(f"{'max':11} {graph.show(highest if values else None):>5} ", DIM)])
    lines: list[Line] = []
    for row in range(rows):
        below = (rows - 1 - row) * 8
        bar = "".join([blocks[min(max(value - below, 0), 8)] for value in eighths])
        label = labels[row] if row < len(labels) else [(" " * LABEL_CELLS, PLAIN)]
        lines.append([*label, (bar.rjust(columns - LABEL_CELLS), CYAN)])
    return lines


def charts(moments: Sequence[Moment], columns: int, rows: int, blocks: str = BLOCKS) -> list[Line]:
    """Return as many graphs as fit in `rows`, and a line with the period that they cover."""
    if rows <= 1 or columns <= LABEL_CELLS:
        return []
    shown = list(moments)[-(columns - LABEL_CELLS) :]
    found = graphs(shown)[: rows - 1]
    height = min((rows - len(found)) // len(found), CHART_ROWS)
    lines: list[Line] = []
    for graph in found:
        lines += [*drawn(graph, columns, max(height, 1), blocks), *([[]] if height > 1 else [])]
    span_s = shown[-1].at - shown[0].at
    since = f"last {span_s / 60:.0f} min" if span_s >= 90 else f"last {span_s:.0f} s"
    return [*lines[: rows - 1], [(since.rjust(columns), DIM)]]


def table(rows: Sequence[Sequence[str]], sides: str) -> list[Line]:
    """Return the lines of a table whose first row is the header. `sides` aligns each column with "<" or ">"."""
    widths = [max(width(row[column]) for row in rows) for column in range(len(sides))]
    lines: list[Line] = []
    for number, row in enumerate(rows):
        style = PLAIN if number else DIM
        spans = [
            _aligned((cell, style), cells, side == "<") for cell, cells, side in zip(row, widths, sides, strict=True)
        ]
        lines.append([part for span in spans for part in (span, (" " * GAP, PLAIN))])
    return lines
