"""The output that `undo` and `import` share: lists of keys and the result, as text and as JSON."""

import base64
from dataclasses import dataclass
from typing import Final

from quorate.cli.quorate.shared.hints import plural, show_key
from quorate.cli.shared.formats import lease_id
from quorate.ops.backup.undo.apply import Applier
from quorate.ops.keys.writer import CHANGED, LEASE_ENDED, NAMED_KEYS, TOO_LARGE, Keys

SAMPLES: Final = 5
_SKIPPED: Final = {
    CHANGED: "Skipped {} that changed after the plan was made",
    LEASE_ENDED: "Skipped {} whose lease ended after the plan was made",
    TOO_LARGE: "Skipped {} too large for a transaction under the members' --max-request-bytes",
}


@dataclass(frozen=True)
class Report:
    """How a command describes its plan and its result."""

    lines: list[str]  # the plan as text
    fields: dict[str, object]  # the plan for JSON
    warnings: list[str]
    actions: dict[str, str]  # the actions that the plan can have, and their names in JSON
    summary: str  # of the result, with {} for the count of each action
    shortfall: str = ""  # why the command fails even if it writes the whole plan


def result_text(report: Report, applier: Applier, command: str, revert: str) -> str:
    """Describe what a command has done. `revert` is the command line that reverts it."""
    first, *others = (applier.written[action] for action in report.actions)
    lines = [report.summary.format(plural(first, "key"), *others)]
    if not applier.has_written:
        lines = ["Nothing was changed."]
    if applier.in_doubt:
        lines.append("One more transaction was sent, and may have been applied.")
    if applier.lease and applier.has_written:
        lines.append(f"The new lease is {lease_id(applier.lease)}.")
    for reason, keys in applier.skipped.items():
        lines += listed(_SKIPPED[reason], keys, NAMED_KEYS) if keys.count else []
    if revert:
        lines += [f"To revert this {command}:", f"  {revert}"]
    return "".join(f"{line}\n" for line in lines)


def listed(title: str, keys: Keys, limit: int = SAMPLES) -> list[str]:
    """Return a title, with the number of keys in place of {}, and the first keys."""
    lines = [title.format(plural(keys.count, "key")) + (":" if keys.count else ".")]
    lines += [f"  {show_key(key)}" for key in keys.named[:limit]]
    return lines + [f"  ... and {keys.count - limit} more"] * (keys.count > limit)


def as_json(report: Report, applier: Applier | None, revert: str) -> dict[str, object]:
    """Return the plan, and the result unless `applier` is None."""
    fields = {**report.fields, "warnings": report.warnings}
    if applier is not None:
        fields["result"] = {
            "written": {name: applier.written[action] for action, name in report.actions.items()},
            "skipped": groups_json(applier.skipped),
            "lease": applier.lease,
            "revision_before": applier.revision_before,
            "revert": revert,
        }
    return fields


def groups_json(groups: dict[str, Keys]) -> dict[str, object]:
    """Return lists of keys for JSON. Keys are base64, as in `etcdctl get -w json`."""
    return {
        name: {"count": keys.count, "keys": [base64.b64encode(key).decode() for key in keys.named]}
        for name, keys in groups.items()
    }
