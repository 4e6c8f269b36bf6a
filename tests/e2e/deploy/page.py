"""The commands of docs/deploying.md, and of other pages for operators."""

from __future__ import annotations

import re

from tests.support.oracle import ROOT

_BLOCK = re.compile(r"([^\n]*)\n\n```sh\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def commands(heading: str, page: str = "deploying.md") -> list[tuple[str, str]]:
    """Return the blocks of a section, each with the line before it, which says where they are typed."""
    text = (ROOT / "docs" / page).read_text()
    section = text.split(f"# {heading}\n")[1].split("\n## ")[0]
    return [(where, block) for where, block in _BLOCK.findall(section)]


def healthy(printed: str) -> list[str]:
    """Return the URLs of other than loopback addresses that `etcdctl endpoint health` has found healthy."""
    found = re.findall(r"^(https://\S+) is healthy: successfully committed proposal", printed, re.MULTILINE)
    return sorted({url for url in found if "127.0.0.1" not in url})
