"""doctor: what is wrong with a cluster, or soon will be, and what mends it."""

from __future__ import annotations

import asyncio
import io
import json
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import asdict, replace

from google.protobuf import json_format

from quorate.cli.etcdctl.access import access_of, simple_or_json
from quorate.cli.etcdctl.context import Context
from quorate.cli.framework.program import ERROR, ExitError
from quorate.cli.framework.terminal import BOLD, RED, YELLOW, clean, paint
from quorate.client.errors import EtcdError
from quorate.errors import path_error
from quorate.ops.doctor import finding as found
from quorate.ops.doctor.checks import CHECKS, run_checks
from quorate.ops.probe.cluster import ClusterState, fetch_state

SICK = 2  # the exit status when something is broken; ERROR when something will be, or nobody answers


def run(context: Context) -> None:
    """Examine the cluster; the exit status is 0, or 1 for warnings, or 2 for errors."""
    as_program = simple_or_json(context)
    access = access_of(context)
    try:
        state = asyncio.run(fetch_state(access))
    except EtcdError as error:
        raise ExitError(SICK, f"no member tells who belongs to the cluster: {error}") from None
    findings = run_checks(state)
    if context.text("bundle"):
        pack(context.text("bundle"), replace(state, hot_key=b"(its name is left out)"))
    context.print(as_json(state, findings) if as_program else as_text(state, findings))
    if findings:
        raise ExitError(SICK if findings[0].severity == found.ERROR else ERROR)


def as_text(state: ClusterState, findings: list[found.Finding]) -> str:
    lines = []
    for finding in findings:
        colour = RED if finding.severity == found.ERROR else YELLOW
        title = paint(finding.severity, colour, sys.stdout), paint(finding.check, BOLD, sys.stdout)
        lines.append(f"{': '.join(title)}\n  {clean(finding.text)}\n  Try: {finding.advice}\n\n")
    lines += [f"not known: {each}\n" for each in unknown(state)]
    counts = [sum(finding.severity == each for finding in findings) for each in (found.ERROR, found.WARNING)]
    outcome = ", ".join(
        [f"{n} {name}{'s' * (n > 1)}" for n, name in zip(counts, ("error", "warning"), strict=True) if n]
    )
    seen = f"{len(state.members)} {'member' if state.listed() else 'endpoint'}{'s' * (len(state.members) != 1)}"
    lines.append(f"{seen}, {len(CHECKS)} checks: {outcome or 'nothing found'}\n")
    return "".join(lines)


def as_json(state: ClusterState, findings: list[found.Finding]) -> str:
    told = {"members": len(state.members), "checks": len(CHECKS), "findings": [asdict(each) for each in findings]}
    return json.dumps({**told, "unknown": unknown(state)}) + "\n"


def unknown(state: ClusterState) -> list[str]:
    """Return what could not be looked at."""
    missing = [each for each in state.answering() if each.metrics is None and not each.is_proxy]
    return [
        *state.unknown,
        *[f"metrics of {each.endpoint}: {each.metrics_text.strip('# ').strip()}" for each in missing],
    ]


def pack(path: str, state: ClusterState) -> None:
    """Write everything that was seen, for a bug report: no keys, no values. Raises ExitError."""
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
