"""The output of `quorate undo`."""

from typing import Final

from quorate.cli.framework.terminal import clean
from quorate.cli.quorate.shared.hints import plural, show_key
from quorate.cli.quorate.shared.plan_text import Report, groups_json, listed
from quorate.ops.backup.objects import show_time
from quorate.ops.backup.undo.deleted import DeletedKeysPlan
from quorate.ops.backup.undo.imports import ImportUndoPlan
from quorate.ops.backup.undo.plan import Plan
from quorate.ops.backup.undo.revert import RevertPlan
from quorate.ops.backup.undo.source import Origin, show_members
from quorate.ops.keys.writer import DELETE, RECREATE, RESET

_ACTIONS: Final = {
    RECREATE: "Recreate {} deleted since",
    RESET: "Reset {} changed since",
    DELETE: "Delete {} created since",
}
CHANGED_FILE_ADVICE: Final = (
    "use the file as it was imported, or import an earlier version of it with --source-prefix and --delete-missing"
)
_LEASE_WARNING: Final = (
    "some keys return with a lease that is still alive. If one is a lock that was released, other clients will wait "
    "for it until you delete the key, or its lease ends"
)


def undo_report(plan: Plan, origin: Origin) -> Report:
    """Describe what an undo will do."""
    groups = {**plan.actions, "lease_ended": plan.lease_ended, "made_permanent": plan.made_permanent}
    groups |= {"lease_taken": plan.lease_taken, "lease_alive": plan.lease_alive}
    shortfall = ""
    if isinstance(plan, ImportUndoPlan):
        groups["not_imported"] = plan.not_imported
        if count := plan.not_imported.count:
            shortfall = f"the revert left out {plural(count, 'key')}. If the file has changed, {CHANGED_FILE_ADVICE}"
    if isinstance(plan, RevertPlan):
        groups["other_writes"] = plan.other_writes
    if isinstance(plan, DeletedKeysPlan):
        groups |= {
            "changed_since": plan.changed_since,
            "created_since": plan.created_since,
            "gone_again": plan.gone_again,
        }
        if plan.scope.keys and plan.changed_since.count:
            shortfall = "the key exists with another value, so it was not brought back"
        elif not plan.has_keys:
            shortfall = "no key was brought back, because the selection has none"
    fields: dict[str, object] = {
        "revision": origin.revision,
        "source": origin.kind,
        "history": origin.history,
        "plan": {**groups_json(groups), "unchanged": plan.unchanged},
    }
    if file := origin.file:
        members = [{"id": f"{member:x}", "name": name} for member, name in file.member_names.items()]
        fields["snapshot"] = {"revision": file.revision, "members": members}
    lines = [*_heading(plan, origin), *_key_lines(plan), *_later_writes(plan, origin), *_ending(plan, shortfall)]
    warnings = [*origin.warnings, *[_LEASE_WARNING] * bool(plan.lease_alive.count)]
    summary = "Recreated {}, reset {} and deleted {}."
    return Report(lines, fields, warnings, {each: each for each in _ACTIONS}, summary, shortfall)


def _heading(plan: Plan, origin: Origin) -> list[str]:
    scope = plan.scope
    parts = [f"prefix {show_key(prefix)}" if prefix else "all keys" for prefix in scope.prefixes]
    parts += [f"namespace {name.decode()}" for name in scope.namespaces]
    parts += ["the imported keys"] if isinstance(plan, ImportUndoPlan) else [f"key {show_key(k)}" for k in scope.keys]
    if isinstance(plan, ImportUndoPlan) and scope.prefixes:
        parts = [f"the imported and deleted keys under {show_key(scope.prefixes[0])}"]
    when = f" ({show_time(origin.time_us)})" if origin.time_us else ""
    start = f"Plan: return {', '.join(parts)} to revision {origin.revision}{when}, from"
    if isinstance(plan, DeletedKeysPlan) and not scope.keys:
        start = f"Plan: bring back deleted keys of {', '.join(parts)}, as of revision {origin.revision}{when}, from"
    if file := origin.file:
        about = f"The snapshot has revision {file.revision}, and these members: {show_members(file)}."
        return [f"{start} the snapshot {clean(file.name)}.", clean(about)]
    return [f"{start} the archive's history {origin.history}." if origin.history else f"{start} the cluster's history."]


def _key_lines(plan: Plan) -> list[str]:
    actions = [RECREATE] if isinstance(plan, DeletedKeysPlan) else list(_ACTIONS)
    lines = [line for action in actions if plan.count for line in listed(_ACTIONS[action], plan.actions[action])]
    ended = "Leave out {} whose lease has ended (--lease-ttl puts such keys back)"
    if plan.lease_ttl_s:
        ended = f"Give a new lease of {plan.lease_ttl_s}s to {{}} whose lease has ended"
    taken = "Leave out {} that a lease has taken since, such as a lock (--include-leased undoes such keys)"
    if plan.includes_leased:
        taken = "Include {} that a lease has taken since, such as a lock"
    groups = [
        ("Remove the lease from {} that had none, and will no longer expire", plan.made_permanent),
        ("Put back {} with a lease that is still alive", plan.lease_alive),
        (taken, plan.lease_taken),
        (ended, plan.lease_ended),
    ]
    if isinstance(plan, ImportUndoPlan):
        groups.append(("Leave out {} with another value than in the file", plan.not_imported))
    if isinstance(plan, RevertPlan):
        groups.append(("Leave out {} written or deleted in other revisions", plan.other_writes))
    return lines + [line for title, keys in groups if keys.count for line in listed(title, keys)]


def _later_writes(plan: Plan, origin: Origin) -> list[str]:
    if not isinstance(plan, DeletedKeysPlan):
        return []
    groups = {
        "Leave out {} changed or created again since": plan.changed_since,
        "Leave out {} created since": plan.created_since,
    }
    lines = [line for title, keys in groups.items() if keys.count for line in listed(title, keys)]
    if lines:
        lines.append(f"To undo these writes too, replace --before-delete with --revision={origin.revision}.")
    if (gone := plan.gone_again).count:
        lines += [
            *listed("Leave out {} both created and deleted since", gone),
            "To bring one back, give it to --before-delete.",
        ]
    return lines


def _ending(plan: Plan, shortfall: str) -> list[str]:
    if plan.count:
        return [f"Keep {plural(plan.unchanged, 'key')} unchanged."]
    if shortfall and isinstance(plan, ImportUndoPlan):
        return ["Nothing was reverted. Check that the file has not changed since the import."]
    if plan.has_keys or isinstance(plan, ImportUndoPlan):
        return [f"Nothing to do: {plural(plan.unchanged, 'key')} unchanged."]
    if plan.scope.keys:
        return ["Nothing to do: the key did not exist then, and does not now.", "For a prefix, use --prefix."]
    return ["Nothing to do: no such keys existed then, and none exist now. Check the spelling."]
