"""`quorate doctor`: check a cluster's health and suggest fixes, or print the runbook for a check."""

import asyncio
import io
import json
import re
import shutil
import sys
import tarfile
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from difflib import get_close_matches

from google.protobuf import json_format

from quorate.cli.framework.program import ERROR, ExitError, bad_args
from quorate.cli.framework.terminal import BOLD, RED, YELLOW, clean, is_ansi_terminal, paint
from quorate.cli.quorate.shared.hints import plural
from quorate.cli.shared.access import access_of, simple_or_json
from quorate.cli.shared.context import Context
from quorate.client.errors import EtcdError, PermissionDeniedError
from quorate.errors import path_error
from quorate.ops.backup.errors import ArchiveError
from quorate.ops.doctor import finding as found
from quorate.ops.doctor.backup import is_encrypted, list_archive, own_history
from quorate.ops.doctor.checks import CHECKS, run_checks
from quorate.ops.doctor.features import feature_lines, features, recent_restore
from quorate.ops.doctor.limit_notes import limit_notes, recent_cases
from quorate.ops.doctor.patch_releases import patch_release_notes
from quorate.ops.doctor.runbooks import RUNBOOKS
from quorate.ops.doctor.runbooks import text as runbook_text
from quorate.ops.doctor.security import authority_certificate, client_certificate
from quorate.ops.doctor.unprotected import unprotected_notes
from quorate.ops.probe.access import Access
from quorate.ops.probe.cluster import fetch_state, read_local_certificates
from quorate.ops.probe.metrics import software
from quorate.ops.probe.serving import refuses_clients
from quorate.ops.probe.state import ClusterState, MemberState
lazy from quorate.cli.quorate.shared.archive import ProgressLine
lazy from quorate.client.process import in_thread
lazy from quorate.ops.backup.store import Store, open_store

EXIT_ERRORS = 2  # exit status for errors, or if no endpoint responds
MAX_WIDTH = 100  # of wrapped text
# Words that an operator may try with --explain or --ignore, and the check to suggest for each.
TOPICS = {
    "quorum-loss": "members-down",
    "quorum": "members-down",
    "replace-member": "members-down",
    "divergence": "corrupt",
    "auth-revision": "corrupt",
    "split-brain": "clusters-differ",
    "disk-full": "volume-space",
    "fsync": "slow-sync",
    "defrag": "fragmented",
    "standby": "learners",
}


async def _fetch_with_archive(access: Access, store: Store) -> ClusterState:
    """List the archive while the members are being sampled."""
    progress = ProgressLine()
    try:
        state, listing = await asyncio.gather(fetch_state(access), in_thread(list_archive, store, progress.show))
    finally:
        progress.clear()
    state.archive = listing
    return state


def run(context: Context) -> None:
    """Check the cluster. The exit status is 0 without findings, 1 for warnings, and 2 for errors."""
    context.expect(0, "doctor accepts no arguments; use --endpoints URL or --explain CHECK")
    wants_json = simple_or_json(context)
    accepted = [each.strip() for each in context.strings("ignore") if each.strip()]
    for name in accepted:
        _require_check(name, " in --ignore")
    if check := context.text("explain"):
        context.print(explain(check, wants_json))
        return
    store = store_of(context)
    access = access_of(context)
    try:
        state = asyncio.run(fetch_state(access) if store is None else _fetch_with_archive(access, store))
    except EtcdError as error:
        text = f"failed to get the member list from {','.join(access.endpoints)}: {error}{_hint(access, error)}"
        raise ExitError(EXIT_ERRORS, text) from None
    results = run_checks(state)
    findings = [each for each in results if each.check not in accepted]
    ignored = [each for each in results if each.check in accepted]
    if context.text("bundle"):
        pack(context.text("bundle"), _without_keys(state))
    context.print(as_json(state, findings, ignored) if wants_json else as_text(state, findings, ignored))
    if findings:
        raise ExitError(EXIT_ERRORS if findings[0].severity == found.ERROR else ERROR)


def store_of(context: Context) -> Store | None:
    """Return the store for --backup-url, if the flag is given, without accessing it. Raises ExitError."""
    if "backup-url" not in context.changed and not context.text("backup-url"):
        return None
    try:
        return open_store(context.text("backup-url"))
    except ArchiveError as error:
        raise bad_args(f"invalid --backup-url: {clean(str(error))}") from None


def _hint(access: Access, error: EtcdError) -> str:
    """Return what to try when no endpoint responds, unless the error already says so."""
    if isinstance(error, PermissionDeniedError) or "--explain" in str(error):
        return ""
    state = ClusterState([MemberState(access.endpoints[0], error=str(error))])
    read_local_certificates(access, state)
    findings = run_checks(state, [client_certificate, authority_certificate])
    if expired := [each for each in findings if " expired on " in each.text]:
        return "".join([f"\nCause: {clean(each.text)}. See `{each.runbook}`." for each in expired])
    if state.members[0].has_expired():
        return "\nA certificate has expired. See `quorate doctor --explain member-certificate`."
    return (
        "\nCheck --endpoints and the TLS flags. If the members are down, see `quorate doctor --explain members-down`. "
        "If they run but close new connections, see `quorate doctor --explain descriptors`."
    )


def _require_check(check: str, where: str = "") -> None:
    """Raise ExitError, with a list of all checks, if there is no such check."""
    if check not in RUNBOOKS:
        nearest = get_close_matches(check.lower()[:100], [*RUNBOOKS, *TOPICS], 1, 0.5)
        suggestion = f'; did you mean "{TOPICS.get(nearest[0], nearest[0])}"?' if nearest else ""
        listing = "\n".join([f"  {name:23}{runbook.summary}" for name, runbook in sorted(RUNBOOKS.items())])
        raise bad_args(f'unknown check "{clean(check)}"{where}{suggestion}\n\nAvailable checks:\n{listing}')


def explain(check: str, wants_json: bool) -> str:
    """Return the runbook for a check. Raises ExitError if there is no such check."""
    _require_check(check)
    if wants_json:
        return json.dumps(runbook_text.as_dict(check, RUNBOOKS[check])) + "\n"
    return runbook_text.as_text(check, RUNBOOKS[check], _width(), lambda title: paint(title, BOLD, sys.stdout))


def _width() -> int:
    return min(shutil.get_terminal_size().columns, MAX_WIDTH)


def _field(label: str, text: str) -> str:
    """Return one labeled part of a finding. It is wrapped only on a terminal, so that grep sees whole findings."""
    head = f"  {label:9}"
    return runbook_text.wrap(text, _width(), head) if is_ansi_terminal(sys.stdout) else head + text


def _grouped(title: str, values: list[tuple[str, str]]) -> str:
    """Return a line that lists each value with the names of the members that have it."""
    names: dict[str, list[str]] = {}
    for name, value in values:
        names.setdefault(value, []).append(name)
    return clean(f"{title}: " + ", ".join([f"{each} ({', '.join(names[each])})" for each in names])) + "\n"


def _feature_lines(state: ClusterState) -> list[str]:
    """Return the lines that say what is on, and that mention a recent automatic restore."""
    restore = recent_restore(state)
    lines = [*([f"automatic restore: {restore.text()}"] if restore else []), *feature_lines(features(state))]
    width = _width() if is_ansi_terminal(sys.stdout) else sys.maxsize
    return [textwrap.fill(clean(each), width, subsequent_indent="  ", break_on_hyphens=False) + "\n" for each in lines]


def _backup_line(state: ClusterState) -> str:
    """Return the line that says whether the backup is encrypted, or "" if that is not known."""
    encrypted, history = is_encrypted(state), own_history(state)
    if encrypted is None:
        return ""
    if encrypted and not (history and history["snapshots"]):
        return "backup: the newest snapshot is encrypted\n"  # the metrics say nothing about older objects
    if encrypted and history and (count := history["unencrypted_objects"]):
        return f"backup: encrypted, except for {plural(count, 'object')}\n"
    return f"backup: {'encrypted' if encrypted else 'not encrypted'}\n"


def _notes(state: ClusterState) -> list[found.Note]:
    return [*patch_release_notes(state), *unprotected_notes(state)]


def as_text(state: ClusterState, findings: list[found.Finding], ignored: Sequence[found.Finding] = ()) -> str:
    lines = []
    for finding in findings:
        color = RED if finding.severity == found.ERROR else YELLOW
        title = paint(finding.severity, color, sys.stdout), paint(finding.check, BOLD, sys.stdout)
        fields = {"Problem:": clean(finding.text), "Fix:": finding.advice, "Runbook:": finding.runbook}
        lines += [": ".join(title) + "\n", *[_field(*each) + "\n" for each in fields.items()], "\n"]
    for note in limit_notes(state):
        lines.append(f"note: the limit {paint(clean(note.limit), BOLD, sys.stdout)} has acted\n")
        lines += [_field("Case:", clean(text)) + "\n" for text in note.texts]
        lines += [_field("Remedy:", clean(note.remedy)) + "\n" if note.remedy else "", "\n"]
    for each in _notes(state):
        lines.append(f"note: {paint(each.check, BOLD, sys.stdout)}\n")
        lines += [_field("Problem:", clean(each.text)) + "\n", _field("Fix:", each.advice) + "\n", "\n"]
    lines += [f"ignored: {each.check} ({each.severity}): {clean(each.text)}\n" for each in ignored]
    lines += [f"not checked: {each}\n" for each in state.not_checked()]
    if any(refuses_clients(each) for _, each in states(state)):
        lines.append(_grouped("states", states(state)))
    lines += [*_feature_lines(state), _backup_line(state)]
    if running := versions(state):
        lines.append(_grouped("versions", running))
    counts = [sum(finding.severity == each for finding in findings) for each in (found.ERROR, found.WARNING)]
    outcome = ", ".join(
        [f"{n} {name}{'s' * (n > 1)}" for n, name in zip(counts, ("error", "warning"), strict=True) if n]
    )
    seen = f"{len(state.members)} {'member' if state.listed() else 'endpoint'}{'s' * (len(state.members) != 1)}"
    if not outcome:
        outcome = "incomplete; see what was not checked above" if state.not_checked() else "no problems found"
    if ignored:
        outcome += f" ({len(ignored)} ignored)"
    lines.append(f"{seen}, {len(CHECKS)} checks: {outcome}\n")
    return "".join(lines)


def as_json(state: ClusterState, findings: list[found.Finding], ignored: Sequence[found.Finding] = ()) -> str:
    report = {"members": len(state.members), "checks": len(CHECKS), "findings": [asdict(each) for each in findings]}
    report["ignored"] = [asdict(each) for each in ignored]
    report["limit_actions"] = [asdict(each) for each in recent_cases(state)]
    report["notes"] = [asdict(each) for each in _notes(state)]
    running = [{"member": name, "version": version} for name, version in versions(state)]
    serving = [{"member": name, "state": each} for name, each in states(state)]
    facts = {"versions": running, "states": serving, "backup_encrypted": is_encrypted(state)}
    restore = recent_restore(state)
    enabled = {name: asdict(each) for name, each in features(state).items()}
    automatic = {"features": enabled, "automatic_restore": asdict(restore) if restore else None}
    return json.dumps({**report, "unknown": state.not_checked(), **facts, **automatic}) + "\n"


def states(state: ClusterState) -> list[tuple[str, str]]:
    """Return the name and the state of each member that reports one."""
    return sorted((each.label, each.serving_state) for each in state.members + state.outside if each.serving_state)


def versions(state: ClusterState) -> list[tuple[str, str]]:
    """Return the name of each member that responds, and the server that it runs, such as "Quorate 0.6.0"."""
    names = {each.ID: each.name for each in state.listed()}
    return sorted(
        (names.get(each.id) or each.endpoint, software(each.status.version, each.quorate_version()))
        for each in state.answering()
        if not each.is_proxy
    )


def _without_keys(state: ClusterState) -> ClusterState:
    """Return a copy of the state without the names of keys and users."""
    members = [replace(each, clients=each.clients and each.clients.anonymous()) for each in state.members]
    for each in members:
        each.metrics_text = re.sub(r'(?<=[{,]prefix=")(?:[^"\\]|\\.)*', "(omitted)", each.metrics_text)
    return replace(
        state, hot_key=b"(key name omitted)", prefix_warning=None, members=members, auth=state.auth.anonymous()
    )


def pack(path: str, state: ClusterState) -> None:
    """Write the collected state to an archive for a bug report, without keys or values. Raises ExitError."""
    try:
        with tarfile.open(path, "w:gz") as archive:
            for name, text in _files(state):
                entry = tarfile.TarInfo(f"etcd-doctor/{name}")
                data = text.encode()
                entry.size, entry.mtime = len(data), int(state.now.timestamp())
                archive.addfile(entry, io.BytesIO(data))
    except OSError as error:
        raise ExitError(ERROR, path_error("open", path, error)) from None


def _files(state: ClusterState) -> Iterator[tuple[str, str]]:
    yield "findings.json", as_json(state, run_checks(state))
    yield "members.json", json.dumps([json_format.MessageToDict(each) for each in state.listed()], indent=2)
    yield "alarms.json", json.dumps([json_format.MessageToDict(each) for each in state.alarms], indent=2)
    for number, member in enumerate(state.members, 1):
        about = {"endpoint": member.endpoint, "error": member.error, "clock_s": round(member.clock_s, 1)}
        hashed = json_format.MessageToDict(member.hashed) if member.hashed is not None else None
        status = json_format.MessageToDict(member.status)
        yield f"member-{number}.json", json.dumps({**about, "status": status, "hash": hashed}, indent=2)
        yield f"member-{number}-metrics.txt", member.metrics_text
