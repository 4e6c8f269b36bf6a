"""Extracts the Python blocks of a Markdown page, with the output that their comments document."""

import re
from pathlib import Path

from tests.support.oracle import ROOT

_BLOCK = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_PRINT = re.compile(r"^\s*print\(.*\)  # (.*)$", re.MULTILINE)
_HEADING = re.compile(r"^#+ (.*)$", re.MULTILINE)


class Block:
    """One code block: its page and heading, its text, and the lines that it must print."""

    def __init__(self, page: str, name: str, text: str) -> None:
        self.page = page
        self.name = name
        self.text = text
        self.prints = [line for comment in _PRINT.findall(text) for line in comment.split(" / ")]


def blocks(page: str) -> list[Block]:
    """Return a page's blocks, named after their headings."""
    text = Path(ROOT / "docs" / page).read_text()
    found: list[Block] = []
    for match in _BLOCK.finditer(text):
        heading = _HEADING.findall(text[: match.start()])[-1].lower().replace(" ", "-")
        same = sum(each.name.startswith(heading) for each in found)
        found.append(Block(page, f"{heading}-{same + 1}", match[1]))
    return found
