"""Describes an archive as JSON, for `backup list`, `doctor` and the console. Times are RFC 3339 in UTC, or null."""

from __future__ import annotations

from typing import Any

from quorate.ops.backup.catalog import GAP_REASONS, Gap, History, Window, load_histories
from quorate.ops.backup.errors import MissingError
from quorate.ops.backup.objects import ENCRYPTED, Segment, Snapshot, history_cluster, json_time
from quorate.ops.backup.store import Store


def summarize(store: Store) -> dict[str, Any]:
    """List an archive. Raises ArchiveError."""
    return {"url": store.url, "histories": [_history(each) for each in load_histories(store)]}


def _history(history: History) -> dict[str, Any]:
    head, windows = history.head, history.windows()
    objects: list[Snapshot | Segment] = [*history.snapshots, *history.segments]
    lost = [MissingError(name) for name in {head.snapshot} - {"", *[each.name for each in history.snapshots]}]
    verified = max([head, *history.heads], key=lambda each: each.verified_us)
    return {
        "name": history.name,
        "cluster_id": f"{history_cluster(history.name):x}",
        "agent": head.agent,
        "encrypted": any(each.name.endswith(ENCRYPTED) for each in history.snapshots[-1:]),
        "unencrypted_objects": sum(not each.name.endswith(ENCRYPTED) for each in objects),
        "recipients": head.recipients,
        "earlier_recipients": _earlier_recipients(history, objects),
        "keep": head.keep,
        "windows": [_span(each) for each in windows],
        "gaps": [
            {**_span(each), "reason": each.reason, "explanation": GAP_REASONS[each.reason]}
            for each in history.gaps(windows)
        ],
        "unobserved": [
            {"start": _time(start_us), "end": _time(end_us)}
            for start_us, end_us in head.unobserved_us
            if any(each.first < each.last and each.start_us <= end_us <= each.end_us for each in windows)
        ],
        "snapshots": [
            {"revision": s.revision, "time": _time(s.time_us), "reason": s.reason, "size_bytes": s.size, "name": s.name}
            for s in history.snapshots
        ],
        "segments": len(history.segments),
        "snapshot_bytes": sum(each.size for each in history.snapshots),
        "segment_bytes": sum(each.size for each in history.segments),
        "last_upload": _time(windows[-1].end_us if windows else 0),
        "last_verification": _time(verified.verified_us),
        "verified_revision": verified.verified_revision,
        "verification_error": head.verify_error,
        "problems": [str(each) for each in [*history.damaged, *lost]],
    }


def _earlier_recipients(history: History, objects: list[Snapshot | Segment]) -> list[dict[str, Any]]:
    """Describe the objects that none of the current keys can decrypt."""
    current = set(history.head.recipients)
    keys = {h.writer: tuple(h.recipients) for h in history.heads if h.recipients and current.isdisjoint(h.recipients)}
    revisions: dict[tuple[str, ...], list[int]] = {}
    for each in objects:
        if each.writer in keys:
            revisions.setdefault(keys[each.writer], []).append(
                each.last if isinstance(each, Segment) else each.revision
            )
    return [
        {"recipients": list(recipients), "first_revision": min(found), "last_revision": max(found)}
        for recipients, found in revisions.items()
    ]


def _span(span: Window | Gap) -> dict[str, Any]:
    revisions = {"first_revision": span.first, "last_revision": span.last}
    return {**revisions, "start": _time(span.start_us), "end": _time(span.end_us)}


def _time(time_us: int) -> str | None:
    return json_time(time_us) if time_us else None
