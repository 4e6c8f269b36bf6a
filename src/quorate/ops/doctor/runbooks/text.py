"""Format a runbook as plain text or as JSON."""

import re
import textwrap
from collections.abc import Callable, Sequence

from quorate.ops.doctor.runbooks.model import CONVENTIONS, Runbook, Step
from quorate.ops.doctor.runbooks.procedures import SHELL_SETUP


def wrap(text: str, width: int, head: str) -> str:
    """Wrap text after `head`, with a hanging indent. Code in backticks stays on one line, so that it can be copied."""
    protected = re.sub(r"`[^`]*`", lambda code: code[0].replace(" ", "\0"), text)
    wrapper = textwrap.TextWrapper(max(width, 1), head, " " * len(head), break_long_words=False, break_on_hyphens=False)
    return wrapper.fill(protected).replace("\0", " ")


def _needs_shell_setup(runbook: Runbook) -> bool:
    """Return whether the runbook's procedures use a variable or function of the operator shell."""
    commands = [command for each in runbook.procedures for step in each.steps for command in step.commands]
    return any(re.search(r"\$(?!ARCHIVE)|_member\b", command) for command in commands)


def as_text(check: str, runbook: Runbook, width: int, heading: Callable[[str], str]) -> str:
    """Return the runbook for a terminal. Commands are never wrapped. `heading` styles the titles."""

    def numbered(steps: Sequence[Step]) -> str:
        lines = []
        for number, step in enumerate(steps, 1):
            lines.append(wrap(step.text, width, f"  {number}. "))
            lines += [textwrap.indent(command, " " * 9) for command in step.commands]
        return "\n".join(lines)

    sections = {
        "Meaning": wrap(runbook.meaning, width, "  "),
        "Impact": wrap(runbook.impact, width, "  "),
        "Before you start": wrap(CONVENTIONS, width, "  "),
        "Confirm": numbered(runbook.confirm),
        "Fix": numbered(runbook.fix),
        **({"Shell setup": numbered(SHELL_SETUP)} if _needs_shell_setup(runbook) else {}),
        **{f"Procedure: {each.title}": numbered(each.steps) for each in runbook.procedures},
    }
    parts = [heading(f"{check}: {runbook.summary}"), *[f"{heading(title)}\n{body}" for title, body in sections.items()]]
    return "\n\n".join(parts) + "\n"


def as_dict(check: str, runbook: Runbook) -> dict[str, object]:
    """Return the runbook for `-w json`. Each step has `text` and `commands`."""

    def listed(steps: Sequence[Step]) -> list[dict[str, object]]:
        return [step._asdict() for step in steps]

    return {
        "check": check,
        "summary": runbook.summary,
        "meaning": runbook.meaning,
        "impact": runbook.impact,
        "conventions": CONVENTIONS,
        "confirm": listed(runbook.confirm),
        "fix": listed(runbook.fix),
        "shell_setup": listed(SHELL_SETUP) if _needs_shell_setup(runbook) else [],
        "procedures": [{"title": each.title, "steps": listed(each.steps)} for each in runbook.procedures],
    }
