"""The output of `quorate undo`: the plan and the result, as text and as JSON."""

from __future__ import annotations

import base64
from typing import Final

from quorate.cli.etcdctl.printers import lease_id
from quorate.cli.quorate.shared.hints import plural, show_key
from quorate.ops.backup.objects import show_time
from quorate.ops.backup.undo.apply import Applier
from quorate.ops.backup.undo.plan import Plan
from quorate.ops.backup.undo.source import Origin
from quorate.ops.keys.writer import CHANGED, DELETE, LEASE_ENDED, NAMED_KEYS, RECREATE, RESET, TOO_LARGE, Keys

SAMPLES: Final = 5
_ACTIONS: Final = {
    RECREATE: "Recreate {} deleted since",
    RESET: "Reset {} changed since",
    DELETE: "Delete {} created since",
}
_SKIPPED: Final = {
    CHANGED: "Skipped {} that changed after the plan was made",
    LEASE_ENDED: "Skipped {} whose lease ended after the plan was made",
    TOO_LARGE: "Skipped {} too large for a transaction under the members' --max-request-bytes",
}


def plan_text(plan: Plan, origin: Origin) -> str:
    """Describe what an undo will do."""
    scope = plan.scope
    parts = [f"prefix {show_key(prefix)}" if prefix else "all keys" for prefix in scope.prefixes]
    parts += [f"namespace {name.decode()}" for name in scope.namespaces]
    when = f" ({show_time(origin.time_us)})" if origin.time_us else ""
    source = f"the archive's history {origin.history}" if origin.history else "the cluster's history"
    lines = [f"Plan: return {', '.join(parts)} to revision {origin.revision}{when}, from {source}."]
    if plan.count:
        for action, title in _ACTIONS.items():
            lines += _listed(title, plan.actions[action], SAMPLES)
    if plan.made_permanent.count:
        lines += _listed(
            "Remove the lease from {} that had none, and will no longer expire", plan.made_permanent, SAMPLES
        )
    if plan.lease_ended.count:
        title = "Leave out {} whose lease has ended (--lease-ttl puts such keys back)"
        if plan.lease_ttl_s:
            title = f"Give a new lease of {plan.lease_ttl_s}s to {{}} whose lease has ended"
        lines += _listed(title, plan.lease_ended, SAMPLES)
    if plan.count:
        lines.append(f"Keep {plural(plan.unchanged, 'key')} unchanged.")
    elif plan.unchanged or plan.lease_ended.count:
        lines.append(f"Nothing to do: {plural(plan.unchanged, 'key')} unchanged.")
    else:
        lines.append("Nothing to do: no such keys existed then, and none exist now. Check the spelling.")
    return "".join(f"{line}\n" for line in lines)


def result_text(applier: Applier, revert: str) -> str:
    """Describe what an undo has done. `revert` is the command that reverts it."""
    done = applier.written
    lines = [f"Recreated {plural(done[RECREATE], 'key')}, reset {done[RESET]} and deleted {done[DELETE]}."]
    if not applier.has_written:
        lines = ["Nothing was changed."]
    if applier.in_doubt:
        lines.append("One more transaction was sent, and may have been applied.")
    if applier.lease and applier.has_written:
        lines.append(f"The new lease is {lease_id(applier.lease)}.")
    for reason, keys in applier.skipped.items():
        lines += _listed(_SKIPPED[reason], keys, NAMED_KEYS) if keys.count else []
    if revert:
        lines += ["To revert this undo:", f"  {revert}"]
    return "".join(f"{line}\n" for line in lines)


def _listed(title: str, keys: Keys, limit: int) -> list[str]:
    lines = [title.format(plural(keys.count, "key")) + (":" if keys.count else ".")]
    lines += [f"  {show_key(key)}" for key in keys.named[:limit]]
    return lines + [f"  ... and {keys.count - limit} more"] * (keys.count > limit)


def as_json(plan: Plan, origin: Origin, applier: Applier | None, revert: str) -> dict[str, object]:
    """Return the plan, and the result unless `applier` is None. Keys are base64, as in `etcdctl get -w json`."""
    groups = {**plan.actions, "lease_ended": plan.lease_ended, "made_permanent": plan.made_permanent}
    fields: dict[str, object] = {
        "revision": origin.revision,
        "source": "archive" if origin.history else "cluster",
        "history": origin.history,
        "plan": {**_groups(groups), "unchanged": plan.unchanged},
        "warnings": origin.warnings,
    }
    if applier is not None:
        fields["result"] = {
            "written": applier.written,
            "skipped": _groups(applier.skipped),
            "lease": applier.lease,
            "revision_before": applier.revision_before,
            "revert": revert,
        }
    return fields


def _groups(groups: dict[str, Keys]) -> dict[str, object]:
    return {
        name: {"count": keys.count, "keys": [base64.b64encode(key).decode() for key in keys.named]}
        for name, keys in groups.items()
    }
