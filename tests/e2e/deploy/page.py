"""Extract the shell commands from the operator's manual."""

import re
import textwrap

from tests.support.oracle import ROOT


def commands(heading: str, page: str = "deploy/deploying.md", language: str = "sh") -> list[str]:
    """Return the code blocks between a heading and the next heading of any level."""
    text = (ROOT / "docs" / page).read_text()
    section = text.split(f"# {heading}\n")[1].split("\n##")[0]
    blocks = re.findall(rf"^ *```{language}\n(.*?)^ *```$", section, re.MULTILINE | re.DOTALL)
    return [textwrap.dedent(block) for block in blocks]


def healthy(printed: str) -> list[str]:
    """Return the non-loopback URLs that `etcdctl endpoint health` reported as healthy."""
    found = re.findall(r"^(https://\S+) is healthy: successfully committed proposal", printed, re.MULTILINE)
    return sorted({url for url in found if "127.0.0.1" not in url})
