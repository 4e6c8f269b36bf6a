"""Draw the chart of the manual's home page from the main table of docs/concepts/performance.md."""

import re
from collections.abc import Iterator
from pathlib import Path

from generated import update

from bench.kubernetes.plot import STYLE

DOCS = Path(__file__).resolve().parent.parent / "docs"
ROWS = {
    "update, 64 in flight": "Updates, 64 in flight",
    "mixed, 64 in flight": "Mixed requests, 64 in flight",
    "get, 1 in flight": "Linearizable gets, one in flight",
}
WIDTH, LEFT, LONGEST_BAR, TOP, ROW_HEIGHT = 440, 76, 300, 76, 66  # narrow enough for a phone


def rates(page: str, row: str) -> list[int]:
    """Return Quorate's and etcd's requests per second."""
    (found,) = re.findall(rf"^\| 3 members, {row} \| ([\d,]+) / ([\d,]+) \|", page, re.MULTILINE)
    return [int(rate.replace(",", "")) for rate in found]


def elements(page: str) -> Iterator[str]:
    page = page.partition("<!-- END kubernetes -->")[0]  # the table with backups has the same form
    rows = {label: rates(page, row) for row, label in ROWS.items()}
    scale = LONGEST_BAR / max(map(max, rows.values()))
    height = TOP + ROW_HEIGHT * len(rows) - 10
    (cores,) = re.findall(r"^Medians of \d+ rounds, on (\d+) cores", page, re.MULTILINE)
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">'
    yield f"<style>{STYLE}</style>"
    yield '<rect width="100%" height="100%" rx="6" class="page grid"/>'
    yield '<text x="16" y="28" class="bold title">Requests per second</text>'
    yield f'<text x="16" y="48" class="note">Kubernetes\' workload, 3 members on {cores} shared cores</text>'
    for number, (label, pair) in enumerate(rows.items()):
        y = TOP + number * ROW_HEIGHT
        yield f'<text x="16" y="{y}" class="bold">{label}</text>'
        for (name, color), rate in zip((("Quorate", "rate"), ("etcd", "note")), pair, strict=True):
            y, length = y + 19, round(rate * scale)
            yield f'<text x="16" y="{y}">{name}</text>'
            yield f'<rect x="{LEFT}" y="{y - 12}" width="{length}" height="15" fill="currentColor" class="{color}"/>'
            yield f'<text x="{LEFT + length + 6}" y="{y}">{rate:,}</text>'
    yield "</svg>\n"


if __name__ == "__main__":
    update({DOCS / "pictures/throughput.svg": "\n".join(elements((DOCS / "concepts/performance.md").read_text()))})
