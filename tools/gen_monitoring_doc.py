"""Write the generated sections of docs/monitoring.md. With --check, only report whether they are up to date.

Each section is between `<!-- BEGIN name -->` and `<!-- END name -->`. The rest of the page is edited by hand.
"""

from __future__ import annotations

import re
import sys
import textwrap
from collections.abc import Sequence
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

from quorate.http.collect import FAMILIES  # noqa: E402
from quorate.ops.backup.status import METRICS  # noqa: E402
from quorate.ops.doctor.runbooks import RUNBOOKS  # noqa: E402
from quorate.ops.doctor.runbooks.model import CONVENTIONS, Step  # noqa: E402
from quorate.ops.doctor.runbooks.text import wrap  # noqa: E402
from quorate.runtime.audit import sink as audit  # noqa: E402

PAGE = ROOT / "docs" / "monitoring.md"
ALERTS = ROOT / "deploy" / "prometheus" / "etcd-alerts.yaml"
WIDTH = 120
PROCEDURES = {each.title: each for runbook in RUNBOOKS.values() for each in runbook.procedures}


def paragraph(text: str, head: str = "") -> str:
    """Wrap text, and turn its references to runbooks and procedures into links."""
    text = re.sub(r"`quorate doctor --explain ([a-z-]+)`", r"[`\1`](#\1)", text)
    for title in PROCEDURES:
        text = text.replace(f'"{title}"', f"[{title}](#{title.lower().replace(' ', '-')})")
    return wrap(text, WIDTH, head)


def numbered(steps: Sequence[Step]) -> str:
    parts = []
    for number, step in enumerate(steps, 1):
        parts.append(paragraph(step.text, f"{number}. "))
        if step.commands:
            parts.append(textwrap.indent("\n".join(["```sh", *step.commands, "```"]), "   "))
    return "\n".join(parts)


def metrics() -> list[str]:
    families = {**FAMILIES, **audit.FAMILIES, **{name: (kind, text) for _, name, kind, text in METRICS}}
    own = sorted(name for name in families if name.startswith("quorate_"))
    rows = [f"| `{name}` | {' | '.join(families[name])} |" for name in own]
    return ["\n".join(["| Metric | Type | Meaning |", "|---|---|---|", *rows])]


def alerts() -> list[str]:
    parts = []
    for group in yaml.safe_load(ALERTS.read_text())["groups"]:
        for rule in group["rules"]:
            notes = rule["annotations"]
            facts = f"Severity: {rule['labels']['severity']}. Fires after {rule['for']}."
            parts += [f"### {rule['alert']}", paragraph(f"{notes['summary']} {facts}"), paragraph(notes["runbook"])]
    return parts


def checks() -> list[str]:
    rows = [f"| [`{check}`](#{check}) | {runbook.summary} |" for check, runbook in RUNBOOKS.items()]
    parts = ["\n".join(["| Check | Finding |", "|---|---|", *rows]), paragraph(CONVENTIONS)]
    for check, runbook in RUNBOOKS.items():
        parts += [f"### {check}", paragraph(f"**{runbook.summary}.** {runbook.meaning}")]
        parts.append(paragraph(f"**Impact.** {runbook.impact}"))
        parts += ["**Confirm**", numbered(runbook.confirm), "**Fix**", numbered(runbook.fix)]
    return parts


def procedures() -> list[str]:
    return [part for title, each in PROCEDURES.items() for part in (f"### {title}", numbered(each.steps))]


def page() -> str:
    text = PAGE.read_text()
    for section in (metrics, alerts, checks, procedures):
        begin, end = f"<!-- BEGIN {section.__name__} -->", f"<!-- END {section.__name__} -->"
        text = "\n\n".join([text[: text.index(begin) + len(begin)], *section(), text[text.index(end) :]])
    return text


def main() -> int:
    text = page()
    if "--check" not in sys.argv[1:]:
        PAGE.write_text(text)
    elif PAGE.read_text() != text:
        print(f"{PAGE.name} is out of date: run python tools/gen_monitoring_doc.py", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
