"""Write the metrics, alerts and runbooks into their reference pages, and copy doctor's procedures into the guides.

Each section is between `<!-- BEGIN name -->` and `<!-- END name -->`. The rest of a page is edited by hand, and so is
the sample output of a procedure: a `text` block directly after a step's commands.
With --check, only report whether the pages are up to date.
"""

import re
import sys
import textwrap
from collections.abc import Sequence
from functools import cache
from pathlib import Path

import yaml
from generated import WIDTH, filled, table, update

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

from quorate.base.backup_status import METRICS  # noqa: E402
from quorate.http.collect import FAMILIES  # noqa: E402
from quorate.ops.doctor.runbooks import RUNBOOKS  # noqa: E402
from quorate.ops.doctor.runbooks.model import CONVENTIONS, Runbook, Step  # noqa: E402
from quorate.ops.doctor.runbooks.text import wrap  # noqa: E402
from quorate.runtime.audit import sink as audit  # noqa: E402

REFERENCE = ROOT / "docs/reference"
ALERTS = ROOT / "deploy" / "prometheus" / "etcd-alerts.yaml"
EXPLAIN = re.compile(r"`quorate doctor --explain ([a-z-]+)`")
PROCEDURES = {each.title: each for runbook in RUNBOOKS.values() for each in runbook.procedures}


def marker_name(title: str) -> str:
    return f'"{title}" from src/quorate/ops/doctor/runbooks/procedures.py'


@cache
def location(title: str) -> tuple[Path, str]:
    """Return the page that has a procedure's markers, and the anchor of the heading above them."""
    begin = f"<!-- BEGIN {marker_name(title)} -->"
    paths = [path for path in ROOT.glob("docs/*/*.md") if begin in path.read_text()]
    if len(paths) != 1:
        raise SystemExit(f"exactly one page in docs/ must contain {begin}, but {len(paths)} do")
    heading = re.findall(r"^#+ (.*)", paths[0].read_text().partition(begin)[0], re.MULTILINE)[-1]
    return paths[0], heading.lower().replace(" ", "-")


def link(title: str) -> str:
    """Return a link to a procedure, for a page in any folder of the manual."""
    path, anchor = location(title)
    return f"[{title}](../{path.parent.name}/{path.name}#{anchor})"


def paragraph(text: str, head: str = "", runbooks: str = "") -> str:
    """Wrap text, and turn its references to procedures, and to the runbooks on the page `runbooks`, into links."""
    text = EXPLAIN.sub(rf"[`\1`]({runbooks}#\1)", text)
    for title in PROCEDURES:
        text = text.replace(f'"{title}"', link(title))
    return wrap(text, WIDTH, head)


def numbered(steps: Sequence[Step], page: str = "") -> str:
    """Format steps as a list. Keep the sample output that follows the same commands in `page`."""
    parts = []
    for number, step in enumerate(steps, 1):
        parts.append(paragraph(step.text, f"{number}. "))
        if step.commands:
            block = textwrap.indent("\n".join(["```sh", *step.commands, "```"]), "   ")
            with_sample = re.search(re.escape(block) + r"\n   ```text\n.*?```", page, re.DOTALL)
            parts.append(with_sample[0] if with_sample else block)
    return "\n".join(parts)


def metric_row(name: str, kind: str, text: str) -> tuple[str, str, str]:
    text = text.removeprefix("The total number of ")  # the type `counter` says that
    return f"`{name}`", kind, text[0].upper() + text[1:]


def metrics() -> list[str]:
    families = {**FAMILIES, **audit.FAMILIES, **{name: (kind, text) for _, name, kind, text in METRICS}}
    own = sorted(name for name in families if name.startswith("quorate_"))
    return [table(("Metric", "Type", "Meaning"), (metric_row(name, *families[name]) for name in own))]


def alerts() -> list[str]:
    parts = []
    for group in yaml.safe_load(ALERTS.read_text())["groups"]:
        for rule in group["rules"]:
            notes = rule["annotations"]
            facts = f"{rule['labels']['severity'].capitalize()} after {rule['for']}."
            # The annotation is repeated only if it tells the reader which of several runbooks applies.
            first, *others = (each[0] for each in EXPLAIN.finditer(notes["runbook"]))
            text = f"{notes['summary']} {facts} {notes['runbook'] if others else f'See {first}.'}"
            parts += [f"## {rule['alert']}", paragraph(text, runbooks="runbooks.md")]
    return parts


def with_link(step: Step) -> Step:
    """Replace a command that only prints another runbook with a link to that runbook."""
    command = f"`{' '.join(step.commands)}`"
    return Step(f"{step.text} See {command}.", []) if EXPLAIN.fullmatch(command) else step


def introduction(runbook: Runbook) -> str:
    """Return a check's summary and meaning. If it has only one severity, put that beside the summary."""
    if found := re.search(r" This is an? (warning|error)\.", runbook.meaning):
        return f"**{runbook.summary}** ({found[1]}). {runbook.meaning.replace(found[0], '')}"
    return f"**{runbook.summary}.** {runbook.meaning}"


def checks() -> list[str]:
    parts = [paragraph(CONVENTIONS)]
    for check, runbook in RUNBOOKS.items():
        parts += [f"## {check}", paragraph(introduction(runbook))]
        parts.append(paragraph(f"**Impact.** {runbook.impact}"))
        parts += ["**Confirm**", numbered(runbook.confirm), "**Fix**", numbered([*map(with_link, runbook.fix)])]
    return parts


def pages() -> dict[Path, str]:
    """Return the up-to-date text of every page that has a generated section."""
    sections = {
        REFERENCE / "metrics.md": {"metrics": metrics()},
        REFERENCE / "alerts.md": {"alerts": alerts()},
        REFERENCE / "runbooks.md": {"checks": checks()},
    }
    for title, procedure in PROCEDURES.items():
        path, _ = location(title)
        sections.setdefault(path, {})[marker_name(title)] = [numbered(procedure.steps, path.read_text())]
    return {path: filled(path, each) for path, each in sections.items()}


if __name__ == "__main__":
    update(pages())
