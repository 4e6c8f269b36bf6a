"""The output of `quorate import`."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.shared.export_file import file_name, is_saved
from quorate.cli.quorate.shared.hints import plural
from quorate.cli.quorate.shared.plan_text import Report, groups_json, listed
from quorate.ops.backup.undo.imports import ImportPlan
from quorate.ops.keys.export import Export
from quorate.ops.keys.writer import RECREATE, RESET


def import_report(plan: ImportPlan, export: Export, path: str, endpoints: Sequence[str]) -> Report:
    """Describe what an import will do."""
    groups = [
        ("create", "Create {}", plan.actions[RECREATE]),
        ("overwrite", "Overwrite {}", plan.actions[RESET]),
        ("emptied", "Of those, overwrite {} with an empty value", plan.emptied),
        ("made_binary", "Of those, replace the text of {} with binary data (check its base64)", plan.made_binary),
        ("leased_in_file", "Skip {} with a lease in the file", export.leased),
        ("leased_in_cluster", "Skip {} with a lease in the cluster", plan.leased),
        ("outside_prefix", "Skip {} outside --source-prefix", export.outside),
    ]
    lines = [clean(f"Plan: import {file_name(path)} into {','.join(endpoints)}.")]
    lines += [line for _, title, keys in groups if keys.count for line in listed(title, keys)]
    if export.values or export.leased.count:
        lines.append(f"{'Keep' if plan.count else 'Nothing to do:'} {plural(plan.unchanged, 'key')} unchanged.")
    else:
        lines.append("Nothing to do: the file has no keys. Check the prefix that was exported.")
    warnings = []
    if plan.nears_quota:
        warnings.append(
            "this import may bring the database near its quota, or above it. All writes can then be refused, and a "
            "compaction can delete the history that a revert needs; consider raising --quota-backend-bytes first"
        )
    if plan.count and not is_saved(path):
        warnings.append("the input is not a saved file, and reverting this import will need the same input again")
    fields = {**groups_json({name: keys for name, _, keys in groups}), "unchanged": plan.unchanged}
    actions = {RECREATE: "create", RESET: "overwrite"}
    return Report(lines, {"plan": fields}, warnings, actions, "Created {} and overwrote {}.")
