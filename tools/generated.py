"""The command line that the page generators share."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from pathlib import Path


def update(pages: Mapping[Path, str]) -> None:
    """Write the pages that are out of date. With --check, write nothing, and exit with status 1 if there are any."""
    stale = [path for path, text in pages.items() if not path.exists() or path.read_text(encoding="utf-8") != text]
    if stale and "--check" in sys.argv[1:]:
        sys.exit(f"out of date: {', '.join(path.name for path in stale)}; run `make docs`")
    for path in stale:
        path.write_text(pages[path], encoding="utf-8")
