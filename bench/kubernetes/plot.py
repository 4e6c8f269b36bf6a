"""Draws the ratios as an SVG picture: a marker for the median and a bar for the range, on a logarithmic axis."""

import math
from collections.abc import Iterator
from html import escape
from itertools import groupby
from typing import NamedTuple

from bench.kubernetes.results import Results, Spread

WIDTH, LEFT, RIGHT, TOP, ROW_HEIGHT = 880, 290, 760, 104, 24
TICKS = (1 / 64, 1 / 32, 1 / 16, 0.125, 0.25, 0.5, 0.7, 1, 1.5, 2, 3, 4, 6, 8, 12, 16, 32, 64)
SERIES = {"rate": "throughput", "cpu": "CPU per operation", "other": "time or memory"}
# The picture has its own background, because a page's theme can differ from the browser's color scheme.
STYLE = """
text { font: 13px system-ui, -apple-system, "Segoe UI", Helvetica, Arial, sans-serif; fill: #1f2328 }
.bold { font-weight: 600 } .title { font-size: 16px } .end { text-anchor: end } .middle { text-anchor: middle }
.page { fill: #fff } .band { fill: #f3f5f7 } .grid { stroke: #d1d9e0 } .parity { stroke: #1f2328; stroke-width: 1.5 }
.note { fill: #59636e } .rate { color: #0969da } .cpu { color: #bc4c00 } .other { color: #8250df }
.series * { fill: currentColor } .series line { stroke: currentColor; stroke-width: 2 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .page { fill: #0d1117 } .band { fill: #171d26 } .grid { stroke: #3d444d }
  .parity { stroke: #e6edf3 } .note { fill: #9198a1 } .rate { color: #58a6ff } .cpu { color: #f0883e }
  .other { color: #bc8cff }
}
"""


class Line(NamedTuple):
    """One line of the plot, with its ratios by series."""

    section: str
    label: str
    ratios: dict[str, Spread]


def lines_of(results: Results) -> Iterator[Line]:
    """Yield the throughput rows, and then memory, start time and the pause of the largest growth stage."""
    for row in results.of_kind("load"):
        rate, cpu = row.ratio("rate"), row.ratio("cpu_us")
        if rate and cpu:
            section, _, label = row.title.partition(", ")
            yield Line(section, label, {"rate": rate, "cpu": cpu})
    others = (
        ("resident memory", "rss_mb", results.of_kind("memory")),
        ("start", "start_s", results.of_kind("start") + results.of_kind("growth")[-1:]),
        ("pause", "pause_ms", results.of_kind("pause")[-1:]),
    )
    for what, metric, rows in others:
        for row in rows:
            if ratio := row.ratio(metric):
                label = f"{what}, {row.title.removeprefix('1 member, ')}"
                yield Line("1 member: memory, start and pauses", label, {"other": ratio})


class Axis:
    """Maps ratios to x coordinates. It covers all ratios, and at least 0.5 to 2."""

    def __init__(self, spreads: list[Spread]) -> None:
        self.low = min(0.5, *(spread.low for spread in spreads)) / 1.08
        self.high = max(2, *(spread.high for spread in spreads)) * 1.08

    def x(self, ratio: float) -> float:
        """Return the position of a ratio."""
        return round(LEFT + (RIGHT - LEFT) * math.log(ratio / self.low) / math.log(self.high / self.low), 1)


def _text(x: float, y: float, text: str, classes: str = "") -> str:
    return f'<text x="{x}" y="{y}" class="{classes}">{escape(text)}</text>'


def _marker(series: str, x: float, y: float) -> str:
    """Return a different shape for each series, so that the plot does not depend on color."""
    if series == "rate":
        return f'<circle cx="{x}" cy="{y}" r="4.5"/>'
    if series == "cpu":
        return f'<path d="M{x} {y}m-4-4h8v8h-8z"/>'
    return f'<path d="M{x} {y}m0-6l6 6l-6 6l-6-6z"/>'


def _heading(axis: Axis) -> Iterator[str]:
    yield _text(16, 28, "Quorate compared with etcd on Kubernetes' workload", "bold title")
    yield _text(WIDTH - 16, 28, "median ratio and range of the rounds", "note end")
    for x, (series, label) in zip((22, 132, 290), SERIES.items(), strict=True):
        yield f'<g class="series {series}">{_marker(series, x, 49)}{_text(x + 12, 53, label)}</g>'
    yield _text(axis.x(1) - 8, TOP - 26, "← etcd is better", "note end")
    yield _text(axis.x(1) + 8, TOP - 26, "Quorate is better →", "note")


def _grid(axis: Axis, bottom: int) -> Iterator[str]:
    previous = -math.inf
    for tick in (tick for tick in TICKS if axis.low <= tick <= axis.high):
        x = axis.x(tick)
        if tick != 1 and min(x - previous, abs(x - axis.x(1))) < 34:  # the labels would overlap
            continue
        previous = x
        yield f'<line x1="{x}" x2="{x}" y1="{TOP}" y2="{bottom}" class="{"parity" if tick == 1 else "grid"}"/>'
        for y in (TOP - 6, bottom + 16):
            yield _text(x, y, f"{tick:.2g}×", "middle bold" if tick == 1 else "middle note")


def _ratios(axis: Axis, line: Line, middle: int) -> Iterator[str]:
    for series, spread in line.ratios.items():
        y = middle + {"rate": -5, "cpu": 5, "other": 0}[series]
        bar = f'<line x1="{axis.x(spread.low)}" x2="{axis.x(spread.high)}" y1="{y}" y2="{y}"/>'
        figure = _text(WIDTH - (20 if series == "cpu" else 68), middle + 4, f"{spread.median:.2f}", "end")
        yield f'<g class="series {series}">{bar}{_marker(series, axis.x(spread.median), y)}{figure}</g>'


def svg(results: Results) -> str:
    """Return the picture. Raises ValueError if the results have no ratio."""
    lines = list(lines_of(results))
    if not lines:
        raise ValueError("the results have no ratio to plot")
    axis = Axis([spread for line in lines for spread in line.ratios.values()])
    bands, content, y = [], [], TOP
    for section, members in groupby(lines, key=lambda line: line.section):
        content.append(_text(16, y + 17, section, "bold"))
        y += ROW_HEIGHT
        for number, line in enumerate(members):
            if number % 2 == 0:
                bands.append(f'<rect x="8" y="{y}" width="{WIDTH - 16}" height="{ROW_HEIGHT}" class="band"/>')
            content += [_text(28, y + 16, line.label), *_ratios(axis, line, y + ROW_HEIGHT // 2)]
            y += ROW_HEIGHT
    height = y + 30
    size = f'width="{WIDTH}" height="{height}"'
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {height}">',
            "<title>Ratios of Quorate to etcd; above 1 favors Quorate</title>",
            f"<style>{STYLE}</style>",
            f'<rect {size} rx="6" class="page"/>',
            *bands,
            *_heading(axis),
            *_grid(axis, y),
            *content,
            "</svg>\n",
        ]
    )
