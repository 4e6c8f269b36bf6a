"""What the page generators share.

A page is edited by hand, except for its generated sections, each between `<!-- BEGIN name -->` and `<!-- END name -->`.
"""

import sys
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

WIDTH = 120


def split(page: str, name: str) -> tuple[str, str, str]:
    """Return the text before, between and after the two markers of a section. The outer parts include the markers."""
    begin, end = f"<!-- BEGIN {name} -->", f"<!-- END {name} -->"
    if page.count(begin) != 1 or page.count(end) != 1 or page.index(end) < page.index(begin):
        sys.exit(f"a page must contain {begin} and then {end}, once each")
    start, stop = page.index(begin) + len(begin), page.index(end)
    return page[:start], page[start:stop], page[stop:]


def filled(path: Path, sections: Mapping[str, Iterable[str]], separator: str = "\n\n") -> str:
    """Return a page with new content in these sections. By default, each part of a section is a paragraph."""
    page = path.read_text(encoding="utf-8")
    for name, parts in sections.items():
        before, _, after = split(page, name)
        page = "\n\n".join([before, separator.join(parts), after])
    return page


def table(heading: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table."""
    lines = [
        "| " + " | ".join(" ".join(cell.split()).replace("|", "\\|") for cell in row) + " |" for row in (heading, *rows)
    ]
    return "\n".join([lines[0], "|---" * len(heading) + "|", *lines[1:]])


def wrap(text: str) -> str:
    return textwrap.fill(text, WIDTH, break_long_words=False, break_on_hyphens=False)


def update(pages: Mapping[Path, str]) -> None:
    """Write the pages that are out of date. With --check, write nothing, and exit with status 1 if there are any."""
    stale = [path for path, text in pages.items() if not path.exists() or path.read_text(encoding="utf-8") != text]
    if stale and "--check" in sys.argv[1:]:
        sys.exit(f"out of date: {', '.join(path.name for path in stale)}; run `make docs`")
    for path in stale:
        path.write_text(pages[path], encoding="utf-8")
