"""The output of `quorate import`."""

from collections.abc import Sequence
from typing import Final

from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.shared.export_file import file_name, is_saved
from quorate.cli.quorate.shared.hints import plural, show_key
from quorate.cli.quorate.shared.plan_text import SAMPLES, Report, groups_json, listed
from quorate.client.ranges import shared_length
from quorate.ops.backup.undo.imports import ImportPlan
from quorate.ops.keys.export import Export
from quorate.ops.keys.writer import DELETE, NAMED_KEYS, RECREATE, RESET, Keys

_NAMES: Final = {RECREATE: "create", RESET: "overwrite", DELETE: "delete"}


def import_report(plan: ImportPlan, export: Export, path: str, endpoints: Sequence[str], is_dry_run: bool) -> Report:
    """Describe what an import will do."""
    groups = [
        ("create", "Create {}", plan.actions[RECREATE]),
        ("overwrite", "Overwrite {}", plan.actions[RESET]),
        ("emptied", "Of those, overwrite {} with an empty value", plan.emptied),
        ("made_binary", "Of those, replace the text of {} with binary data (check its base64)", plan.made_binary),
        ("leased_in_file", "Skip {} with a lease in the file", export.leased),
        ("leased_in_cluster", "Skip {} with a lease in the cluster", plan.leased),
        ("leased_different", "Of those, leave {} with a value that differs from the file", plan.leased_different),
        ("outside_prefix", "Skip {} outside --source-prefix", export.outside),
    ]
    if plan.delete_under:
        groups.insert(0, ("delete", "Delete {} that the file lacks", plan.actions[DELETE]))
        groups.append(("leased_missing", "Keep {} with a lease that the file lacks", plan.leased_missing))
    shown = _all_changes(plan) if plan.delete_under and is_dry_run else {}
    lines = [clean(f"Plan: import {file_name(path)} into {','.join(endpoints)}.")]
    for name, title, keys in groups:
        if name in shown:
            lines += listed(title, shown[name], keys.count)
        elif keys.count:
            lines += listed(title, keys, NAMED_KEYS if name == "delete" else SAMPLES)
    shortfall = _shortfall(plan.leased_different)
    if export.values or export.leased.count:
        lines.append(
            f"{'Keep' if plan.count or shortfall else 'Nothing to do:'} {plural(plan.unchanged, 'key')} unchanged."
        )
    else:
        lines.append("Nothing to do: the file has no keys. Check the prefix that was exported.")
    warnings = _narrower_file(plan, export)
    if plan.nears_quota:
        warnings.append(
            "this import may bring the database near its quota, or above it. All writes can then be refused, and a "
            "compaction can delete the history that a revert needs; consider raising --quota-backend-bytes first"
        )
    if plan.count and not is_saved(path):
        warnings.append("the input is not a saved file, and reverting this import will need the same input again")
    fields = {**groups_json({name: keys for name, _, keys in groups}), "unchanged": plan.unchanged}
    actions = {action: name for action, name in _NAMES.items() if action != DELETE or plan.delete_under}
    summary = "Created {}, overwrote {} and deleted {}." if plan.delete_under else "Created {} and overwrote {}."
    return Report(lines, {"plan": fields}, warnings, actions, summary, shortfall)


def _shortfall(different: Keys) -> str:
    if not different.count:
        return ""
    return (
        f"the cluster still differs from the file in {plural(different.count, 'key')} with a lease, such as "
        f"{show_key(different.named[0])}; remove such keys from the file, or stop their owner, delete them, and "
        "import again"
    )


def _all_changes(plan: ImportPlan) -> dict[str, Keys]:
    changes: dict[str, Keys] = {}
    for step in plan.steps():
        changes.setdefault(_NAMES[step.action], Keys(plan.actions[step.action].count)).named.append(step.key)
    return changes


def _narrower_file(plan: ImportPlan, export: Export) -> list[str]:
    """Warn if a file without a header seems to cover only a part of the prefix under which keys are deleted."""
    if export.exported or not plan.actions[DELETE].count:
        return []
    keys = [*export.values, *export.leased_destinations] or [b""]
    shared = keys[0][: shared_length(min(keys), max(keys))]
    shared = shared[: shared.rfind(b"/") + 1]
    if all(step.key.startswith(shared) for step in plan.steps()):
        return []
    return [f"all keys of the file go under {show_key(shared)}, but others will be deleted; check --source-prefix"]
